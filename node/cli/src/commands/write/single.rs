//! A write that is one request of the API, and whose review is that request's dry run.

use std::ops::Deref;

use pennon_client::admin::Response;
use pennon_client::api::{DryRun, LiveReview, Preview, WriteOperation};
use pennon_evaluator::lint::Warning;
use serde_json::Value;

use super::submit::{Outcome, Proposal, Question, Submission, Submitted, submit};
use super::{DRY_RUN, WriteArgs};
use crate::commands::live::LiveArgs;
use crate::commands::pending_output;
use crate::failure::Failure;
use crate::output::review::{self, Review};
use crate::output::warnings;
use crate::remote::connection::CliContext;

pub(crate) struct Single<O> {
    pub(crate) operation: O,
    is_dry_run: bool,
}

/// Disables, cancellations, pauses and revocations do not wait for a review. Only their dry run has one.
pub(crate) struct Stop<O>(pub(crate) Single<O>);

/// A request that `propose` can replace before each review.
pub(crate) struct Remade<O, F> {
    pub(crate) single: Single<O>,
    pub(crate) propose: F,
}

impl<O> Single<O> {
    pub(crate) fn new(operation: O) -> Self {
        Self {
            operation,
            is_dry_run: false,
        }
    }
}

impl<O: WriteOperation + Clone> Submission for Single<O> {
    type Written = Response<O::Response>;

    async fn propose(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        _: bool,
    ) -> Result<Proposal, Failure> {
        self.is_dry_run = args.is_dry_run();
        let dry_run = DryRun::new(args.on(self.operation.clone()));
        let preview = context.question(dry_run).await;
        Ok(Proposal {
            preview: preview.map_err(|one| one.with_option("at"))?.into_inner(),
            question: Some(Question::IfProtected),
        })
    }

    fn draw(&self, context: &CliContext, preview: &Preview) -> Result<(), Failure> {
        match self.is_dry_run {
            true => review::print(&context.terminal, preview),
            false => review::print_aside(preview),
        }
    }

    async fn count_reads(
        &self,
        context: &CliContext,
        args: &WriteArgs,
        preview: &Preview,
    ) -> Result<LiveReview, Failure> {
        count_reads(context, args, self.operation.clone(), preview).await
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<Self::Written>, Failure> {
        let operation = self.operation.clone().reviewed(review.fingerprint());
        Outcome::of(args.call(context, operation).await?)
    }
}

impl<O: WriteOperation + Clone> Submission for Stop<O> {
    type Written = Response<O::Response>;

    async fn propose(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        is_seen: bool,
    ) -> Result<Proposal, Failure> {
        let mut preview = Preview::default();
        if args.is_dry_run() {
            preview = self.0.propose(context, args, is_seen).await?.preview;
        }
        preview.only_stops = Some(true);
        let question = Some(Question::IfProtected);
        Ok(Proposal { preview, question })
    }

    fn draw(&self, context: &CliContext, preview: &Preview) -> Result<(), Failure> {
        self.0.draw(context, preview)
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<Self::Written>, Failure> {
        // Without a review that could fail the same way, a conflict would be repeated in vain.
        let written = self.0.write(context, args, review).await;
        written.map_err(Failure::for_good)
    }
}

impl<O, F> Submission for Remade<O, F>
where
    O: WriteOperation + Clone,
    F: AsyncFn(&mut Single<O>, &WriteArgs, bool) -> Result<Proposal, Failure>,
{
    type Written = Response<O::Response>;

    async fn propose(
        &mut self,
        _: &CliContext,
        args: &WriteArgs,
        is_seen: bool,
    ) -> Result<Proposal, Failure> {
        (self.propose)(&mut self.single, args, is_seen).await
    }

    fn draw(&self, context: &CliContext, preview: &Preview) -> Result<(), Failure> {
        self.single.draw(context, preview)
    }

    async fn count_reads(
        &self,
        context: &CliContext,
        args: &WriteArgs,
        preview: &Preview,
    ) -> Result<LiveReview, Failure> {
        self.single.count_reads(context, args, preview).await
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

/// Starts or continues the live review of an operation. It fails once the review is out of date.
pub(crate) async fn count_reads(
    context: &CliContext,
    args: &WriteArgs,
    operation: impl WriteOperation,
    preview: &Preview,
) -> Result<LiveReview, Failure> {
    let operation = args.on(operation).reviewed(preview.fingerprint.as_deref());
    let counted = context.question(DryRun::new(operation).live()).await?;
    let live = counted.into_inner().live;
    live.ok_or_else(|| Failure::other("the node returned no live review"))
}

/// A write that has happened, and its review.
pub(crate) struct Saved<T> {
    pub(crate) response: Response<T>,
    pub(crate) review: Review,
}

impl<T> Deref for Saved<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.response
    }
}

impl<T> Saved<T> {
    /// The response, with all that the table says of the review.
    pub(crate) fn json(&self) -> Value {
        self.review.added_to(self.response.json())
    }

    /// Prints those warnings of the response that the review did not have.
    pub(crate) fn report_new(&self, context: &CliContext, all: &[Warning]) {
        warnings::report(&context.terminal, &self.review.unseen(all));
    }
}

impl<T> Submitted<Response<T>> {
    /// The one document of `-o json`.
    pub(crate) fn json(&self) -> Value {
        match &self.outcome {
            Outcome::Written(response) => self.review.added_to(response.json()),
            Outcome::Pending(deferred) => self.review.added_to(deferred.json.clone()),
            Outcome::DryRun | Outcome::Unchanged => self.review.json(),
        }
    }

    /// Prints any outcome but a write, which the command describes itself.
    pub(crate) async fn saved(self, context: &CliContext) -> Result<Option<Saved<T>>, Failure> {
        let review = self.review;
        match self.outcome {
            Outcome::Written(response) => return Ok(Some(Saved { response, review })),
            Outcome::Pending(deferred) => {
                let json = review.added_to(deferred.json);
                pending_output::report(context, &json, &deferred.written, &review).await?;
            }
            Outcome::DryRun => context.terminal.result(&review.json(), DRY_RUN)?,
            Outcome::Unchanged => context
                .terminal
                .result(&review.json(), "nothing to change")?,
        }
        Ok(None)
    }
}

/// Submits an operation. `None` after a dry run or a new pending change, which this has printed.
pub(crate) async fn send<O: WriteOperation + Clone>(
    context: &CliContext,
    operation: O,
    args: &WriteArgs,
    live: &LiveArgs,
) -> Result<Option<Saved<O::Response>>, Failure> {
    let submitted = submit(context, args, live, &mut Single::new(operation)).await?;
    submitted.saved(context).await
}

/// The same for a disable, a cancellation, a pause or a revocation.
pub(crate) async fn stop<O: WriteOperation + Clone>(
    context: &CliContext,
    operation: O,
    args: &WriteArgs,
) -> Result<Option<Saved<O::Response>>, Failure> {
    let mut stop = Stop(Single::new(operation));
    let submitted = submit(context, args, &LiveArgs::default(), &mut stop).await?;
    submitted.saved(context).await
}
