//! Shows the node's review of a write, and asks whether to go on.

use std::time::Duration;

use pennon_client::api::{DryRun, FlagEffect, Movers, ObjectName, Preview, WriteOperation};
use pennon_editing::present::movers::lines;
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;

use super::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::differ::print_diff;
use crate::output::terminal::{
    Paint, Terminal, agree, ask_reason, is_interactive, object_name, shown,
};
use crate::output::warnings;
use crate::remote::connection::Asking;

/// How long a command that does not ask waits for its review.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// What precedes a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Review {
    /// Nothing: the command has its own review, only creates something, or is a kill switch.
    #[default]
    None,
    /// The review, on stderr. Unless `yes`, an environment with `always_confirm` adds the question.
    Print { yes: bool },
    /// The review, however long it takes.
    PrintWhole,
    /// On a terminal, the review and, unless `yes`, the question.
    Ask { yes: bool },
}

impl Review {
    /// Counting the history that a setting deletes can take long, and must come before the loss.
    pub(super) fn of(object: &ObjectName, yes: bool) -> Self {
        if object.kind == Kind::Setting.as_str() {
            Self::PrintWhole
        } else {
            Self::Print { yes }
        }
    }

    /// Returns the options to write with.
    pub(super) async fn run<O: WriteOperation + Clone>(
        self,
        asking: &Asking,
        why: &WriteArgs,
        operation: &O,
    ) -> Result<WriteArgs, Failure> {
        let may_ask = self == Self::Print { yes: false }
            && is_interactive()
            && !why.is_dry_run()
            && any_always_confirms(asking).await?;
        let is_wanted = match self {
            Self::None => false,
            Self::Print { .. } | Self::PrintWhole => may_ask || asking.terminal.is_table(),
            Self::Ask { .. } => is_interactive(),
        };
        if !is_wanted || why.is_dry_run() {
            return Ok(why.clone());
        }
        let dry_run = asking.question(DryRun::new(why.on(operation.clone())));
        let (preview, yes) = if let Self::Ask { yes } = self {
            (dry_run.await?.into_inner(), yes)
        } else {
            let wait = if may_ask || self == Self::PrintWhole {
                Duration::MAX
            } else {
                WAIT_MAX
            };
            match tokio::time::timeout(wait, dry_run).await {
                Ok(Ok(preview)) if may_ask && preview.always_confirm == Some(true) => {
                    (preview.into_inner(), false)
                }
                // The write might succeed a moment later, without its question.
                Ok(Err(failure)) if may_ask && failure.exit() == Exit::Unreachable => {
                    return Err(failure);
                }
                Ok(Ok(preview)) if asking.terminal.is_table() => {
                    return print_aside(preview.into_inner()).map(|()| why.clone());
                }
                // After a refusal, the write fails in the same way, and says more.
                Ok(_) => return Ok(why.clone()),
                Err(_) => {
                    asking
                        .terminal
                        .note("note: the review took too long, and is left out");
                    return Ok(why.clone());
                }
            }
        };
        print_aside(preview.clone())?;
        let why = why
            .after_live(asking, operation.clone(), asks(why, &preview, yes, false))
            .await?;
        confirm(&why, &preview, yes, false)
    }
}

/// Only then must a write wait for its review, which says whether it touches such an environment.
async fn any_always_confirms(asking: &Asking) -> Result<bool, Failure> {
    match asking.list(Kind::Environment, None).await {
        Ok(all) => Ok(all
            .items
            .iter()
            .any(|one| one.value["always_confirm"] == true)),
        // Without a quorum, the write would fail in the same way.
        Err(failure) if failure.exit() == Exit::Unreachable => Err(failure),
        // The review decides for a token that cannot list them.
        Err(_) => Ok(true),
    }
}

fn print_aside(mut preview: Preview) -> Result<(), Failure> {
    preview.summary = None;
    preview
        .warnings
        .retain(|one| !one.is(Code::ApprovalRequired));
    // A webhook has a secret, which does not belong in the log of a job.
    preview
        .diffs
        .retain(|diff| !diff.object.kind.parse().is_ok_and(Kind::is_operational));
    print(&Terminal::aside(), &preview)
}

/// Asks in a protected environment, where an approval can be requested, or `always`. Returns the options to write with.
pub(super) fn confirm(
    why: &WriteArgs,
    preview: &Preview,
    yes: bool,
    always: bool,
) -> Result<WriteArgs, Failure> {
    let mut why = why.clone();
    // Without a terminal, `always` fails in `agree`.
    if !(asks(&why, preview, yes, always) || always && !yes && preview.allowed != Some(false)) {
        return Ok(why);
    }
    let is_protected = !preview.protected.is_empty() && is_interactive();
    let requests = lacks_approval(&why, preview) && is_interactive();
    let only_deletes = !preview.changes.is_empty()
        && preview
            .changes
            .iter()
            .all(|change| change["op"] == "delete");
    let mut question = if requests {
        "Request approval?"
    } else if only_deletes {
        "Delete?"
    } else {
        "Save?"
    }
    .to_owned();
    if is_protected {
        question = format!("{} is protected. {question}", preview.protected.join(", "));
    }
    agree(&question, "nothing was changed; use --yes to save")?;
    why.request_approval |= requests;
    match is_protected && why.reason.is_none() {
        true => Ok(why.or(ask_reason()?)),
        false => Ok(why),
    }
}

/// Whether [`confirm`] asks on a terminal. If the write is not allowed, it will say what is missing.
pub(super) fn asks(why: &WriteArgs, preview: &Preview, yes: bool, always: bool) -> bool {
    let has_question = always || !preview.protected.is_empty() || lacks_approval(why, preview);
    has_question && is_interactive() && !yes && !why.is_dry_run() && preview.allowed != Some(false)
}

/// Whether the write would be refused for lack of an approval.
pub(super) fn lacks_approval(why: &WriteArgs, preview: &Preview) -> bool {
    preview.needs_approval == Some(true) && !why.is_deferred() && !why.is_override
}

pub(super) fn print(terminal: &Terminal, preview: &Preview) -> Result<(), Failure> {
    if let Some(summary) = &preview.summary {
        terminal.line(shown(summary))?;
    }
    for diff in &preview.diffs {
        print_diff(terminal, &object_name(&diff.object), &diff.lines)?;
    }
    print_effects(terminal, preview.movers.as_ref(), &preview.effects)?;
    if let (None, more @ 1..) = (
        &preview.movers,
        preview.effects_total.saturating_sub(preview.effects.len()),
    ) {
        terminal.line(format!("{more} more flags are affected"))?;
    }
    warnings::report(terminal, &preview.warnings);
    Ok(())
}

pub(super) fn print_effects(
    terminal: &Terminal,
    movers: Option<&Movers>,
    effects: &[FlagEffect],
) -> Result<(), Failure> {
    let print = |text: &str| terminal.line(terminal.wrap(&shown(text)));
    if let Some(movers) = movers {
        for flag in &movers.flags {
            terminal.line(terminal.paint(shown(&flag.title), Paint::Bold))?;
            lines(flag, terminal.width())
                .iter()
                .try_for_each(|line| print(&format!("  {line}")))?;
        }
        movers.notes.iter().try_for_each(|note| print(note))?;
    }
    for effect in effects {
        // A node of 0.5.0 has only these lines.
        if movers.is_none() {
            print(&effect.lines.join("\n  "))?;
        } else if effects.len() > 1 && !effect.subjects.is_empty() {
            print(&format!(
                "test subjects of {} in {}",
                effect.flag, effect.environment
            ))?;
        }
        for one in &effect.subjects {
            let [before, after] = [&one.before, &one.after]
                .map(|variant| variant.as_deref().unwrap_or("default in code"));
            terminal.line(shown(&format!(
                "  {}: {before} -> {after}",
                one.subject_key
            )))?;
        }
    }
    Ok(())
}
