//! `pennon export`, `diff` and `apply`: flags in a repository.
//!
//! ```text
//!  cluster ──export──► files ──review──► diff ──► apply ──► one change set
//! ```
//! What must hold: nothing is undone unseen. What somebody changed in the cluster by hand since the export, least of all a
//! flag that was switched off in an emergency, is a conflict when the files say otherwise; and what somebody wrote
//! into a file and did not apply yet is not overwritten by an export. Each write names the version that was looked
//! at (I2), and either everything is applied, at one version, or nothing.
//!
//! `files.rs` is what is where in the directory, `cluster.rs` reads what is in the cluster and what became of it,
//! `plan.rs` compares the two, `export.rs` goes the other way.

mod cluster;
mod export;
mod files;
mod plan;

use std::path::PathBuf;

use clap::Args;
use serde_json::Value;

use self::export::export_to;
use self::plan::Plan;
use super::connection::Asking;
use super::delivery;
use super::failure::{Exit, Failure};
use super::terminal::agree;
use super::warnings::Configuration;
use super::write::{self, ReasonArgs};

/// What the reason of a change begins with that came from files. What begins otherwise was done by hand.
const APPLIED: &str = "applied from files";

/// Lines shown at most of each kind; `-o json` gives all of them.
const SHOWN_MAX: usize = 50;

/// Histories that are asked for at a time.
const ASKED_MAX: usize = 16;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  pennon export -f flags

One JSON file for each flag, policy, segment, environment, application and setting; tokens are
not among them. A second export into the same directory brings what changed in the cluster since,
also what is gone there. What you wrote into the files and did not apply yet stays. Where both
changed the same that is a conflict (exit code 4).")]
pub(crate) struct ExportCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Replace what the files say otherwise than the cluster, also what was not applied yet
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Exit code 7 when something differs.")]
pub(crate) struct CompareCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon apply -f flags                 shows what differs, asks, and applies exactly that
  pennon apply -f flags --yes --keep    in a pipeline: what somebody switched by hand stays

Everything happens at once, at one version, or nothing does. What somebody changed in the cluster
by hand since the export, and the files say otherwise, is a conflict (exit code 4) unless you say
which of the two holds. What came from files is none: apply one state of the repository after the
other, never an older one.")]
pub(crate) struct ApplyCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    #[command(flatten)]
    scope: ScopeArgs,

    /// Leave what was changed by hand as it is, and apply the rest
    #[arg(long, conflicts_with = "force")]
    keep: bool,

    /// Undo what was changed by hand
    #[arg(long)]
    force: bool,

    /// Do not ask
    #[arg(short, long)]
    yes: bool,

    #[command(flatten)]
    why: ReasonArgs,
}

#[derive(Args, Debug)]
struct DirectoryArgs {
    /// Directory of the files
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    path: PathBuf,
}

#[derive(Args, Debug)]
struct ScopeArgs {
    /// Also delete what has no file, of the kinds that have files there; environments never. For when
    /// everything comes from this directory
    #[arg(long)]
    prune: bool,
}

/// `pennon export`.
pub(crate) async fn export(command: ExportCommand, asking: Asking) -> Result<(), Failure> {
    export_to(&asking, &command.directory.path, command.force).await
}

/// `pennon diff`.
pub(crate) async fn compare(command: CompareCommand, asking: Asking) -> Result<(), Failure> {
    let plan = Plan::make(&asking, &command.directory.path, command.scope.prune).await?;
    plan.show(&asking)?;
    match plan.is_empty() {
        true => Ok(()),
        false => Err(Failure::silent(Exit::CheckFailed)),
    }
}

/// `pennon apply`.
pub(crate) async fn apply(command: ApplyCommand, asking: Asking) -> Result<(), Failure> {
    let mut plan = Plan::make(&asking, &command.directory.path, command.scope.prune).await?;
    if command.keep {
        plan.keep();
    }
    // Also what is not asked about is in the log of whoever did it.
    let is_table = asking.terminal.is_table();
    if is_table || plan.is_empty() {
        plan.show(&asking)?;
    }
    if let (Some(conflict), false) = (plan.conflict(), command.force) {
        return Err(conflict);
    }
    if plan.is_empty() {
        return Ok(());
    }
    if !command.yes {
        agree("Apply?", "give --yes to apply, or look with pennon diff")?;
    }
    let why = command.why.beginning(APPLIED);
    let answer = write::post(&asking, &plan.writes(), &why).await;
    let answer = answer.map_err(|failure| plan.explained(failure))?;
    let body = answer.body();
    match is_table {
        false => {
            let mut body = body.clone();
            body["kept"] = plan.kept().into();
            asking.terminal.value(&body)?;
        }
        true => asking
            .terminal
            .line(format!("applied as version {}", body["version"]))?,
    }
    delivery::report(&asking, body)
}

/// Reads everything that the token may see.
pub(crate) async fn configuration(asking: &Asking) -> Result<Configuration, Failure> {
    Ok(cluster::Cluster::read(asking).await?.configuration())
}

/// Whether a change came from files.
fn is_applied(change: &Value) -> bool {
    let rest = change["reason"]
        .as_str()
        .and_then(|reason| reason.strip_prefix(APPLIED));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}
