//! `pennon undo`.

use clap::Args;
use pennon_client::api::{Preview, PreviewRequest, UndoEdit, UndoSinceEdit, ops};
use pennon_evaluator::Code;

use super::ReviewArgs;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::input::values::past_time;
use crate::output::terminal::shown;
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
pub struct UndoCommand {
    /// Version of the change, from pennon audit
    #[arg(required_unless_present = "since")]
    version: Option<u64>,
    /// Only the objects with this key
    #[arg(long)]
    key: Option<String>,
    /// Only the objects in this environment. With --since, the default is PENNON_ENV
    #[arg(short, long)]
    env: Option<String>,
    #[arg(long, hide = true)]
    force: bool,
    /// Undo all changes to the environment's policies and segments after this time or version, such as 2h. Kill switches stay
    #[arg(long, value_name = "TIME", value_parser = past_time, conflicts_with_all = ["version", "key", "force"])]
    since: Option<String>,
    /// With --since, only the flags and segments of this project
    #[arg(
        long,
        value_name = "NAME",
        requires = "since",
        conflicts_with = "version"
    )]
    project: Option<String>,
    /// With --since, also undo value edits and archiving of flags that no other environment serves, and cancel the
    /// rollouts that began since. Exits with 7 if any change remains
    #[arg(long, requires = "since", conflicts_with_all = ["version", "at"])]
    all: bool,
    /// With --since, where the history is no longer retained, undo the rest and exit with 7
    #[arg(long, requires = "since", conflicts_with = "version")]
    partial: bool,
    #[command(flatten)]
    review: ReviewArgs,
}

/// What the undo of a period leaves alone.
#[derive(Default)]
pub(super) struct Remaining {
    pub(super) commands: Vec<String>,
    pub(super) has_lost_history: bool,
}

impl UndoCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let Some(since) = self.since else {
            let version = self.version.unwrap_or_default();
            let undo = build!(UndoEdit {
                version,
                key: self.key,
                environment: self.env
            });
            let request = build!(PreviewRequest { undo: Some(undo) });
            let summary = format!("undo version {version}");
            return self.review.save(context, request, &summary).await;
        };
        let version = since.parse().ok();
        let summary = match version {
            Some(version) => format!("undo all changes after version {version}"),
            None => format!(
                "undo all changes since {}Z",
                since.split(['.', 'Z']).next().unwrap_or_default()
            ),
        };
        // The variable must not narrow the undo of a version.
        let environment = self.env.or_else(|| std::env::var("PENNON_ENV").ok());
        let period = build!(UndoSinceEdit {
            environment: environment.ok_or_else(|| Failure::usage("--since needs --env ENV"))?,
            time: Some(since).filter(|_| version.is_none()),
            version,
            project: self.project,
            all: self.all.then_some(true),
            partial: self.partial.then_some(true)
        });
        let request = build!(PreviewRequest {
            undo_since: Some(period)
        });
        let mut remaining = Remaining::default();
        let saved = self
            .review
            .save_leaving(context, request, &summary, &[], &mut remaining)
            .await;
        let saved = match saved {
            Err(failure) if failure.is(Code::NotRetained) => {
                return Err(failure.hint("To undo all that is still retained, add --partial."));
            }
            Err(failure) if !failure.is_finished() => return Err(failure),
            _ if remaining.has_lost_history => Err(Failure::silent(Exit::CheckFailed)),
            saved => saved,
        };
        if remaining.commands.is_empty() {
            return saved;
        }
        context
            .terminal
            .note("Some changes remain. To undo them too, run:");
        for command in remaining.commands {
            context.terminal.note(format!("  {}", shown(&command)));
        }
        match self.all {
            true => Err(Failure::silent(Exit::CheckFailed)),
            false => {
                context.terminal.note(
                    "With --all, the undo also covers value edits, archiving and new rollouts.",
                );
                saved
            }
        }
    }
}

/// Cancels the rollouts that must end before the change set of a preview is posted.
pub(super) async fn cancel_rollouts(
    context: &CliContext,
    preview: &Preview,
    why: &WriteArgs,
) -> Result<(), Failure> {
    for key in preview.cancels.iter().flatten() {
        let cancel = ops::CancelPending::new(key).reason(why.reason.as_deref());
        let version = context.call(cancel).await?.version;
        context
            .terminal
            .note(shown(&format!("cancelled {key} at version {version}")));
    }
    Ok(())
}
