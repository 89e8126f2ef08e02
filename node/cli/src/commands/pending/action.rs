//! Approves, resumes or moves a pending change.

use pennon_client::admin::Response;
use pennon_client::api::{
    LiveReview, Operation, PendingWritten, Preview, Request, Spec, WriteOperation, ops,
};

use super::report_action;
use crate::commands::live::LiveArgs;
use crate::commands::pending_output as print;
use crate::commands::write::WriteArgs;
use crate::commands::write::single::Single;
use crate::commands::write::submit::{Outcome, Proposal, Question, Submission, submit};
use crate::failure::Failure;
use crate::output::differ::print_diff;
use crate::output::review::Review;
use crate::output::terminal::{Terminal, object_name};
use crate::output::warnings;
use crate::remote::connection::CliContext;

/// An action as a write. Of the options of a write, its command sets only those that its route takes.
#[derive(Clone)]
pub(super) struct AsWrite<O>(pub(super) O);

impl<O: Operation> Operation for AsWrite<O> {
    const SPEC: Spec = O::SPEC;
    type Response = O::Response;
}

impl<O: Operation> WriteOperation for AsWrite<O> {}

impl<O: Operation> From<AsWrite<O>> for Request {
    fn from(action: AsWrite<O>) -> Self {
        action.0.into()
    }
}

impl<O: Operation> AsMut<Request> for AsWrite<O> {
    fn as_mut(&mut self) -> &mut Request {
        self.0.as_mut()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verb {
    Approve,
    Resume,
    Move,
}

pub(super) struct Action<'a, O> {
    id: &'a str,
    verb: Verb,
    single: Single<AsWrite<O>>,
    /// The warnings of the whole change, if that is on the screen. It has more than the dry run of its approval.
    shown: Option<Review>,
}

impl<'a, O: Operation<Response = PendingWritten> + Clone> Action<'a, O> {
    pub(super) fn new(id: &'a str, verb: Verb, operation: O) -> Self {
        Self {
            id,
            verb,
            single: Single::new(AsWrite(operation)),
            shown: None,
        }
    }

    pub(super) async fn run(
        mut self,
        context: &CliContext,
        args: &WriteArgs,
        live: &LiveArgs,
    ) -> Result<(), Failure> {
        let submitted = submit(context, args, live, &mut self).await?;
        report_action(context, submitted.saved(context).await?).await
    }

    /// Prints how the change differs from what it showed. Returns whether it does.
    async fn show_differences(&self, context: &CliContext) -> Result<bool, Failure> {
        let review = context.call(ops::ReviewPending::new(self.id)).await?;
        let aside = Terminal::aside();
        if !review.differences.is_empty() {
            aside.line("This differs from what the change showed:")?;
        }
        for diff in &review.differences {
            print_diff(&aside, &object_name(&diff.object), &diff.lines)?;
        }
        Ok(!review.differences.is_empty())
    }
}

impl<O: Operation<Response = PendingWritten> + Clone> Submission for Action<'_, O> {
    type Written = Response<PendingWritten>;

    async fn propose(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        is_seen: bool,
    ) -> Result<Proposal, Failure> {
        // The fingerprint is taken first, so that it is no newer than anything that is shown.
        let mut proposal = self.single.propose(context, args, is_seen).await?;
        match self.verb {
            Verb::Approve => {
                proposal.question = Some(Question::OnTerminal("Approve?"));
                if context.terminal.is_table() && !args.is_dry_run() {
                    let mut shown = Review::default();
                    shown.preview.warnings = print::show_with(context, self.id, &shown).await?;
                    self.shown = Some(shown);
                    context.terminal.line("")?;
                }
            }
            Verb::Resume if self.show_differences(context).await? => {
                proposal.question = Some(Question::OnTerminal("Resume?"));
            }
            Verb::Resume | Verb::Move => {}
        }
        Ok(proposal)
    }

    fn draw(&self, context: &CliContext, preview: &Preview) -> Result<(), Failure> {
        let Some(shown) = &self.shown else {
            return self.single.draw(context, preview);
        };
        warnings::report(&context.terminal, &shown.unseen(&preview.warnings));
        Ok(())
    }

    async fn count_reads(
        &self,
        context: &CliContext,
        _: &WriteArgs,
        _: &Preview,
    ) -> Result<LiveReview, Failure> {
        let counted = context.question(ops::ReviewPendingLive::new(self.id));
        Ok(counted.await?.into_inner())
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<Self::Written>, Failure> {
        self.single.write(context, args, review).await
    }
}
