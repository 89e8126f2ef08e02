//! `pennon export`, `diff` and `apply`: flags in a repository.
//!
//! ```text
//!  cluster ──export──► files ──review──► diff ──► apply ──► one change set
//! ```
//! What must hold: nothing is undone unseen. What somebody changed in the cluster by hand since the export, least of all a
//! flag that was switched off in an emergency, is a conflict when the files say otherwise; and what somebody wrote
//! into a file and did not apply yet is not overwritten by an export. Each write names the version that was looked
//! at (I2), and what fits into one change set is applied at one version or not at all.
//!
//! `files.rs` is what is where in the directory, `cluster.rs` reads what is in the cluster and what became of it,
//! `plan.rs` compares the two, `export.rs` goes the other way.

mod cluster;
pub mod export;
mod files;
pub mod import;
mod plan;
mod yaml;

use std::path::PathBuf;

use clap::Args;
use pennon_client::api::Origin;
use pennon_raft_store::plan::has_applied_reason;

use self::export::export_to;
use self::plan::Plan;
use crate::commands::change_sets::Posted;
use crate::commands::delivery;
use crate::commands::write::{DRY_RUN, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::output::terminal::agree;
use crate::output::warnings::{self, Configuration};
use crate::remote::connection::Asking;

/// Histories that are asked for at a time.
const ASKED_MAX: usize = 16;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  pennon export -f flags

Writes one JSON file per object, except tokens. Exporting into the same directory again merges in
the cluster's changes, including deletions, and keeps local edits that have not been applied.
A field changed both locally and in the cluster is a conflict (exit code 4).")]
pub struct ExportCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Overwrite local files, discarding edits that have not been applied
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Exit code 7 if there are differences.")]
pub struct CompareCommand {
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon apply -f flags                 preview, confirm and apply
  pennon apply -f flags --yes --keep    in CI: apply, but keep manual changes

Up to 10,000 changes or 15 MiB are applied atomically; more need several change sets, which the
preview says. Overwriting a manual change made since the export is a conflict (exit code 4) unless
you pass --keep or --force. Changes made by an earlier apply never conflict, so apply revisions in order.")]
pub struct ApplyCommand {
    #[command(flatten)]
    scope: ScopeArgs,

    /// Keep manual changes made in the cluster, and apply the rest
    #[arg(long, conflicts_with = "force")]
    keep: bool,

    /// Overwrite manual changes made in the cluster
    #[arg(long)]
    force: bool,

    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,

    #[command(flatten)]
    why: WriteArgs,
}

#[derive(Args, Debug)]
struct DirectoryArgs {
    /// Configuration directory
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    path: PathBuf,
}

#[derive(Args, Debug)]
struct ScopeArgs {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Also delete objects that have no file, if their folder has other files. Never deletes
    /// environments. Use only if this directory is the sole source of configuration
    #[arg(long)]
    prune: bool,
}

/// `pennon export`.
pub async fn export(command: ExportCommand, asking: Asking) -> Result<(), Failure> {
    export_to(&asking, &command.directory.path, command.force).await
}

/// `pennon diff`.
pub async fn compare(command: CompareCommand, asking: Asking) -> Result<(), Failure> {
    let plan = Plan::make(&asking, &command.scope.directory.path, command.scope.prune).await?;
    plan.show(&asking)?;
    plan.change_sets().announce(&asking);
    match plan.is_empty() {
        true => Ok(()),
        false => Err(Failure::silent(Exit::CheckFailed)),
    }
}

/// `pennon apply`.
pub async fn apply(command: ApplyCommand, asking: Asking) -> Result<(), Failure> {
    let mut plan = Plan::make(&asking, &command.scope.directory.path, command.scope.prune).await?;
    if command.keep {
        plan.keep();
    }
    // Also what is not asked about is in the log of whoever did it.
    let is_table = asking.terminal.is_table();
    if is_table || plan.is_empty() || command.why.is_dry_run() {
        plan.show(&asking)?;
    }
    if let (Some(conflict), false) = (plan.conflict(), command.force) {
        return Err(conflict);
    }
    if plan.is_empty() {
        return Ok(());
    }
    let sets = plan.change_sets();
    sets.announce(&asking);
    let checked = sets.check(&asking, &command.why, command.yes).await;
    checked.map_err(|failure| plan.explained(failure))?;
    if command.why.is_dry_run() {
        asking.terminal.note(DRY_RUN);
        return Ok(());
    }
    if !command.yes {
        agree("Apply?", "use --yes to apply or pennon diff to preview")?;
    }
    let why = command.why.applying_files();
    let Posted {
        written,
        pending,
        mut json,
    } = sets
        .post(&asking, &why, false)
        .await
        .map_err(|failure| plan.explained(failure))?;
    if let Some(pending) = pending {
        return super::pending::report(&asking, &json, &pending).await;
    }
    if is_table {
        asking
            .terminal
            .line(format!("applied as version {}", written.version))?;
        warnings::report_general(&asking.terminal, &written.warnings);
    } else {
        json["kept"] = plan.kept.clone().into();
        json.as_object_mut().map(|all| all.shift_remove("results"));
        asking.terminal.list("results", &written.results, &json)?;
    }
    delivery::report(&asking, written.delivery)
}

/// Reads everything that the token may see.
pub async fn configuration(asking: &Asking) -> Result<Configuration, Failure> {
    let cluster = cluster::Cluster::read(asking, &files::Files::default()).await?;
    Ok(cluster.configuration())
}

/// Whether a change came from files.
fn is_applied(origin: &Origin) -> bool {
    origin
        .from_files
        .unwrap_or_else(|| has_applied_reason(origin.reason.as_deref()))
}
