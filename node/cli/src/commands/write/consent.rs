//! The one sequence before a write: show the node's review, count live reads, and ask.

use std::time::Duration;

use pennon_client::api::{DryRun, ObjectName, Preview, WriteOperation};
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;

use super::WriteArgs;
use crate::commands::live::LiveArgs;
use crate::failure::{Exit, Failure};
use crate::output::review;
use crate::output::terminal::{agree, ask_reason, is_interactive};
use crate::remote::connection::CliContext;
use crate::remote::scope;

/// How long a command that does not ask waits for its review.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// When a command asks. A dry run never does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    Never,
    /// On a terminal, in a protected environment or where an approval can be requested.
    IfGuarded,
    /// Everywhere, so that the command fails without a terminal.
    Always,
    /// The same with the command's own words, and how to agree beforehand. It asks for no reason and no approval.
    Own(&'static str, &'static str),
}

impl Question {
    pub(crate) fn unless(self, yes: bool) -> Self {
        if yes { Self::Never } else { self }
    }
}

/// Where a review is printed.
#[derive(Clone, Copy)]
pub(crate) enum Output {
    /// On stdout, as the command's result. JSON has it as fields instead.
    Result,
    Stderr,
    /// There is no review.
    None,
}

/// What clients are asked to evaluate.
pub(crate) enum LiveWrite<O> {
    Operation(O),
    /// It has no live review, for this reason. A gate then fails.
    Impossible(&'static str),
    /// It writes nothing, or nobody wants its counts.
    Empty,
}

/// A write that the node has reviewed.
pub(crate) struct Proposal<'a, O> {
    pub(crate) preview: &'a Preview,
    pub(crate) output: Output,
    pub(crate) write: LiveWrite<O>,
    pub(crate) question: Question,
}

impl<O: WriteOperation + Clone> Proposal<'_, O> {
    /// Returns the options to write with. Fails if the gate or the user refuses.
    pub(crate) async fn consent(
        self,
        context: &CliContext,
        why: &WriteArgs,
    ) -> Result<WriteArgs, Failure> {
        why.check_losses(self.preview)?;
        scope::of_review(&context.terminal, self.preview);
        match self.output {
            Output::Result if context.terminal.is_table() => {
                review::print(&context.terminal, self.preview)?
            }
            Output::Stderr => review::print_aside(self.preview)?,
            Output::Result | Output::None => {}
        }
        let asks = self.asks(why);
        let mut agreed = why.with_live(LiveArgs::default());
        match self.write {
            LiveWrite::Operation(operation) => {
                let operation = why.on(operation);
                let review = why
                    .live
                    .of_write(context, operation, asks && is_interactive())
                    .await?;
                if why.live.is_gate() {
                    agreed.reviewed = review.map(|review| review.fingerprint);
                }
            }
            LiveWrite::Impossible(cause) => why.live.skip(context, cause)?,
            LiveWrite::Empty => {}
        }
        match self.question {
            _ if !asks => Ok(agreed),
            Question::Own(question, beforehand) => agree(question, beforehand).map(|()| agreed),
            _ => confirm(agreed, self.preview),
        }
    }

    fn asks(&self, why: &WriteArgs) -> bool {
        let preview = self.preview;
        // A write that is not allowed says itself what is missing.
        let is_allowed = preview.allowed != Some(false);
        let is_guarded = !preview.protected.is_empty() || lacks_approval(why, preview);
        match self.question {
            _ if why.is_dry_run() => false,
            Question::Never => false,
            Question::IfGuarded => is_allowed && is_guarded && is_interactive(),
            Question::Always => is_allowed,
            Question::Own(..) => true,
        }
    }
}

/// Asks to save, or else to request an approval, and in a protected environment for a reason.
fn confirm(mut why: WriteArgs, preview: &Preview) -> Result<WriteArgs, Failure> {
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
    if requests {
        why = why.committed();
        why.request_approval = true;
    }
    match is_protected && why.reason.is_none() {
        true => Ok(why.or(ask_reason()?)),
        false => Ok(why),
    }
}

/// Whether the write would be refused for lack of an approval.
pub(crate) fn lacks_approval(why: &WriteArgs, preview: &Preview) -> bool {
    preview.needs_approval == Some(true) && !why.is_deferred() && !why.is_override
}

/// When a command that sends one operation has its dry run shown first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Review {
    /// Never: the command has its own review, only creates something, or is a kill switch.
    #[default]
    None,
    /// On stderr. Unless `yes`, an environment with `always_confirm` adds the question.
    Print { yes: bool },
    /// However long it takes.
    PrintWhole,
    /// On a terminal and, unless `yes`, with the question.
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

    /// Runs the sequence for an operation, and returns the options to write with.
    pub(super) async fn consent<O: WriteOperation + Clone>(
        self,
        context: &CliContext,
        why: &WriteArgs,
        operation: &O,
    ) -> Result<WriteArgs, Failure> {
        let fetched = self.fetch(context, why, operation).await?;
        let output = if fetched.is_some() {
            Output::Stderr
        } else {
            Output::None
        };
        let (mut preview, question) = fetched.unwrap_or((Preview::default(), Question::Never));
        // The question offers the request, or else the write fails with these words.
        preview
            .warnings
            .retain(|one| !one.is(Code::ApprovalRequired));
        let proposal = Proposal {
            preview: &preview,
            output,
            write: LiveWrite::Operation(operation.clone()),
            question,
        };
        proposal.consent(context, why).await
    }

    async fn fetch<O: WriteOperation + Clone>(
        self,
        context: &CliContext,
        why: &WriteArgs,
        operation: &O,
    ) -> Result<Option<(Preview, Question)>, Failure> {
        if why.is_dry_run() {
            return Ok(None);
        }
        let may_ask = self == Self::Print { yes: false }
            && is_interactive()
            && any_always_confirms(context).await?;
        let dry_run = || context.question(DryRun::new(why.on(operation.clone())));
        let wait = match self {
            Self::Ask { yes } if is_interactive() => {
                return Ok(Some((
                    dry_run().await?.into_inner(),
                    Question::IfGuarded.unless(yes),
                )));
            }
            Self::Print { .. } if may_ask => Duration::MAX,
            Self::Print { .. } if context.terminal.is_table() => WAIT_MAX,
            Self::PrintWhole if context.terminal.is_table() => Duration::MAX,
            _ => return Ok(None),
        };
        match tokio::time::timeout(wait, dry_run()).await {
            Ok(Ok(preview)) if may_ask && preview.always_confirm == Some(true) => {
                Ok(Some((preview.into_inner(), Question::IfGuarded)))
            }
            // The write might succeed a moment later, without its question.
            Ok(Err(failure)) if may_ask && failure.exit() == Exit::Unreachable => Err(failure),
            Ok(Ok(preview)) if context.terminal.is_table() => {
                Ok(Some((preview.into_inner(), Question::Never)))
            }
            // After a refusal, the write fails in the same way, and says more.
            Ok(_) => Ok(None),
            Err(_) => {
                context
                    .terminal
                    .note("note: the review took too long, and is left out");
                Ok(None)
            }
        }
    }
}

/// Only then must a write wait for its review, which says whether it touches such an environment.
async fn any_always_confirms(context: &CliContext) -> Result<bool, Failure> {
    match context.list(Kind::Environment, None).await {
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
