//! `pennon export`, `sync`, `diff` and `apply`: flags in a repository.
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
//! `merge.rs` has the node compare the two, `plan.rs` draws the result and `apply.rs` writes it, `export.rs` goes the other way.

mod apply;
mod cluster;
mod disables;
pub mod export;
mod files;
pub mod import;
mod merge;
mod mirror;
mod plan;
mod records;
mod requests;
mod sync;
mod yaml;

use std::path::PathBuf;

use clap::Args;
use pennon_client::api::{LiveReview, Preview};
use pennon_evaluator::Code;

use self::apply::{Conflict, Run};
use self::export::export_to;
use self::merge::ManualChanges;
pub use self::mirror::{Mirror, SaveTimes};
use self::plan::Plan;
pub use self::sync::{SyncCommand, sync};
use crate::commands::live::LiveArgs;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::markdown::fenced;
use crate::output::review::{self, Review};
use crate::output::terminal::{SHOWN_MAX, counted};
use crate::output::warnings::Configuration;
use crate::remote::connection::CliContext;

/// Histories that are asked for at a time.
const ASKED_MAX: usize = 16;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  pennon export -f flags --name shop

Writes one JSON file per object, except tokens and previews. Exporting into the same directory again merges in
the cluster's changes, including deletions, and keeps local edits that have not been applied.
A field changed both locally and in the cluster is a conflict (exit code 4).")]
pub struct ExportCommand {
    #[command(flatten)]
    directory: DirectoryArgs,

    /// Name the directory, for pennon sync. Each directory needs a name of its own
    #[arg(long, value_parser = directory_name)]
    name: Option<String>,

    /// Only the flags, policies and segments of these projects. The directory remembers them; '' for everything
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    project: Option<Vec<String>>,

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

    /// Print the review as Markdown, for a comment on a pull request
    #[arg(long)]
    markdown: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon apply -f flags                 preview, confirm and apply
  pennon apply -f flags --yes --keep    merge with manual changes, and fail on a conflict

Up to 10,000 changes or 15 MiB are applied atomically; more need several change sets, which the
preview says. Overwriting a manual change made since the export is a conflict (exit code 4) unless
you pass --keep or --force. Changes made by an earlier apply never conflict, so apply revisions in order.
Only disables go ahead of a gate, an approval or a conflict, unless they came with
an edit that gives users another flag. --prune exits with 4 for an empty folder, unless pennon.json claims it:
{\"owns\": [\"flags\", \"environments/*/policies\"]}.
For a pipeline, prefer pennon sync.")]
pub struct ApplyCommand {
    #[command(flatten)]
    scope: ScopeArgs,

    /// Keep manual changes made in the cluster. Exits with 4 if an edit conflicts with one
    #[arg(long, conflicts_with = "force")]
    keep: bool,

    #[arg(long, hide = true)]
    strict: bool,

    /// Overwrite manual changes made in the cluster, except kill switches
    #[arg(long)]
    force: bool,

    /// Do not cancel the pending changes of earlier applies, unless this run writes their objects
    #[arg(long)]
    keep_pending: bool,

    #[arg(long, hide = true)]
    atomic: bool,

    /// With --dry-run, print the review as Markdown, for a comment on a pull request
    #[arg(long, requires = "dry_run")]
    markdown: bool,

    #[command(flatten)]
    why: WriteArgs,

    #[command(flatten)]
    live: LiveArgs,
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

    /// Also delete objects that have no file, if their folder has other files or pennon.json owns it. Never deletes
    /// environments. Use only if this directory is the sole source of configuration
    #[arg(long)]
    prune: bool,

    /// Only the flags, policies and segments of this project
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
}

fn directory_name(text: &str) -> Result<String, String> {
    pennon_raft_store::values::AppliedFile::check_name(text).map(|()| text.into())
}

/// What to do about one conflict.
const SETTLE: &str = "To settle a conflict, make the file's edit by hand, as with pennon flag enable. \
                      Or revert it, run pennon export, and make it again.";

/// `pennon export`.
pub async fn export(command: ExportCommand, context: CliContext) -> Result<(), Failure> {
    export_to(
        &context,
        &command.directory.path,
        command.name,
        command.project,
        command.force,
    )
    .await
}

/// `pennon diff`.
pub async fn compare(command: CompareCommand, context: CliContext) -> Result<(), Failure> {
    let choice = ManualChanges::Overwrite;
    let plan = plan(&context, &command.scope, choice, command.markdown).await?;
    if command.markdown {
        print_markdown(&context, &plan, &LiveArgs::default(), None, None).await?;
    } else {
        let review = Review::of(review_of(&context, &plan).await);
        plan.show(&context.terminal, &review)?;
        if context.terminal.is_table() {
            review::print_aside(&review.preview)?;
        }
    }
    plan.change_sets().announce(&context);
    match plan.is_empty() {
        true => Ok(()),
        false => Err(Failure::silent(Exit::CheckFailed)),
    }
}

/// The exit code of `diff` says only whether there are differences, so this never fails.
async fn review_of(context: &CliContext, plan: &Plan) -> Preview {
    let mut preview = match plan.change_sets().preview(context, true).await {
        Ok(preview) => preview,
        Err(failure) => {
            let text = plan.explained(failure).text_as("no review");
            context.terminal.note(text);
            return Preview::default();
        }
    };
    // The plan shows a warning beside its value, and the job that applies the files has its own token and options.
    preview.warnings.retain(|one| {
        one.pointer.is_empty() && !one.is(Code::Forbidden) && !one.is(Code::ApprovalRequired)
    });
    preview
}

async fn plan(
    context: &CliContext,
    scope: &ScopeArgs,
    choice: ManualChanges,
    is_markdown: bool,
) -> Result<Plan, Failure> {
    check_markdown(context, is_markdown)?;
    without_review(
        context,
        is_markdown,
        merge::under_shared_name(context, scope, choice).await,
    )
}

fn check_markdown(context: &CliContext, is_markdown: bool) -> Result<(), Failure> {
    match is_markdown && !context.terminal.is_table() {
        true => Err(Failure::usage(
            "--markdown cannot be combined with JSON or YAML output",
        )),
        false => Ok(()),
    }
}

/// Puts the failure to make a plan into the comment.
fn without_review<T>(
    context: &CliContext,
    is_markdown: bool,
    plan: Result<T, Failure>,
) -> Result<T, Failure> {
    if let (Err(failure), true) = (&plan, is_markdown) {
        context.terminal.line(format!(
            "## Pennon: no review\n\n{}",
            fenced("text", &failure.text())
        ))?;
    }
    plan
}

async fn print_markdown(
    context: &CliContext,
    plan: &Plan,
    gate: &LiveArgs,
    live: Option<&LiveReview>,
    failure: Option<&Failure>,
) -> Result<(), Failure> {
    let (mut review, refusal) = match plan.change_sets().preview(context, true).await {
        Ok(review) => (review, None),
        Err(refusal) => (Preview::default(), Some(plan.explained(refusal))),
    };
    // The job that merges has its own token.
    review.warnings.retain(|one| !one.is(Code::Forbidden));
    let passed = live.filter(|_| failure.is_none());
    let unjudged = passed.map_or_else(Vec::new, |live| gate.unjudged(live));
    context
        .terminal
        .line(plan.markdown(&review, live, unjudged, failure.or(refusal.as_ref())))
}

/// `pennon apply`.
pub async fn apply(command: ApplyCommand, context: CliContext) -> Result<(), Failure> {
    // Without --force, a plan that overwrites anything is only shown.
    let choice = match command.keep {
        true => ManualChanges::Keep,
        false => ManualChanges::Overwrite,
    };
    let make_plan = async || {
        let compare = |choice| plan(&context, &command.scope, choice, command.markdown);
        let mut plan = compare(choice).await?;
        plan.cancelled = Some(Vec::new());
        plan.keeps_pending = command.keep_pending;
        let refusal: fn(&Plan, &str) -> Failure = match command.force {
            true if !plan.conflicts().is_empty() => later_kill_switches,
            false if plan.overwrites() => Plan::manual_changes,
            _ => return Ok((plan, None)),
        };
        let merged = Box::new(compare(ManualChanges::Keep).await?);
        Ok((plan, Some(Conflict::Overwrite { merged, refusal })))
    };
    let mut run = Run::new(make_plan, &command.live, command.markdown);
    run.run(&context, &command.why).await?;
    // Conflicts have stopped the run, so these are the folders that --prune has left.
    match run.plan.not_applied.len() {
        0 => Ok(()),
        count => {
            let folders = counted(count, "empty folder");
            let text = format!("{folders} not pruned, as named above; the rest was applied");
            Err(Failure::new(Exit::Conflict, text))
        }
    }
}

/// The refusal of a plan that overwrites manual changes. Its only conflicts are kill switches.
fn later_kill_switches(plan: &Plan, outcome: &str) -> Failure {
    let text = format!("{outcome}, because a kill switch is newer than the files");
    let conflicts = plan.conflicts().iter().take(SHOWN_MAX);
    let failure = conflicts.fold(Failure::new(Exit::Conflict, text), Failure::hint);
    failure.hint("Run pennon export first, which merges the kill switch into the files.")
}

/// Reads everything that the token may see.
pub async fn configuration(context: &CliContext) -> Result<Configuration, Failure> {
    let cluster = cluster::Cluster::read(context, &files::Files::default()).await?;
    Ok(cluster.configuration())
}
