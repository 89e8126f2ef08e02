//! Writes the plan of `apply` or `sync`: now, or as a pending change.

use pennon_client::api::{LiveReview, Preview, SyncConflict};
use pennon_evaluator::{Code, EnvironmentKey};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::legacy::origin::APPLIED_REASON;
use serde_json::json;

use super::disables::{names, only_disables, switches, write_disables};
use super::plan::Plan;
use super::{SETTLE, print_markdown, records, requests, sync};
use crate::commands::change_sets::Posted;
use crate::commands::live::LiveArgs;
use crate::commands::write::submit::{Outcome, Proposal, Question, Submission, Submitted, submit};
use crate::commands::write::{DRY_RUN, WriteArgs};
use crate::commands::{delivery, pending};
use crate::failure::{Exit, Failure};
use crate::output::review::Review;
use crate::output::terminal::{SHOWN_MAX, Terminal, is_interactive};
use crate::output::warnings;
use crate::remote::connection::CliContext;

/// A plan, and its conflict if it would overwrite something.
pub(super) type Planned = (Plan, Option<Conflict>);

/// Why a plan cannot be written.
pub(super) enum Conflict {
    /// Those of `sync`.
    Whole(Vec<SyncConflict>),
    /// `apply` would overwrite manual changes or kill switches.
    Overwrite {
        /// The plan that keeps them. Only there is a file's own disable told from a file that is out of date.
        merged: Box<Plan>,
        /// Makes the refusal from the plan, and the words for what was not applied.
        refusal: fn(&Plan, &str) -> Failure,
    },
}

/// The files of a directory as a write.
pub(super) struct Run<'a, F> {
    /// Compares the files with the cluster.
    make_plan: F,
    live: &'a LiveArgs,
    is_markdown: bool,
    pub(super) plan: Plan,
    /// Whether a review has used the plan, so that the next needs a new one.
    is_reviewed: bool,
    /// The write of the disables that did not wait for the rest.
    disabled: Option<Posted>,
    /// Whether new plans leave out the approval settings, which a last change set writes.
    postpones_approval: bool,
    /// Whether a disable waits in the run's request for an approval.
    pub(super) has_requested_disables: bool,
}

impl<'a, F: AsyncFn() -> Result<Planned, Failure>> Run<'a, F> {
    pub(super) fn new(make_plan: F, live: &'a LiveArgs, is_markdown: bool) -> Self {
        Self {
            make_plan,
            live,
            is_markdown,
            plan: Plan::default(),
            is_reviewed: false,
            disabled: None,
            postpones_approval: false,
            has_requested_disables: false,
        }
    }

    /// Draws the plan and writes it, unless it has a conflict.
    pub(super) async fn run(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
    ) -> Result<(), Failure> {
        let args = args.beginning(APPLIED_REASON);
        let mut conflict = self.make_plan(context, &args).await?;
        if args.is_dry_run() && self.live.is_gate() && !self.plan.tried_before.is_empty() {
            let names = names(self.plan.tried_before.iter());
            context.terminal.note(format!(
                "note: the gate leaves out the edits of earlier runs, which still wait: {names}"
            ));
        }
        let writes_nothing = self.plan.is_empty() || args.is_dry_run();
        let can_write = !args.is_dry_run() && (args.yes || is_interactive());
        if can_write
            && self
                .disable_first(context, &args, conflict.as_ref())
                .await?
        {
            let planned = (self.make_plan)().await;
            (self.plan, conflict) = planned.map_err(|failure| self.with_disables(failure))?;
            let rest = names(self.plan.differences.iter().map(|one| &one.object));
            if !rest.is_empty() {
                context.terminal.note(format!("still to apply: {rest}"));
            }
        }
        let submitted = match conflict {
            Some(conflict) => Err(self.refusal(conflict)),
            None => self.submit_all(context, &args).await,
        };
        let is_unapplied = match &submitted {
            Ok(submitted) => {
                matches!(&submitted.outcome, Outcome::Written(one) if one.pending.is_some())
            }
            // Without --yes, it may be the user who has declined.
            Err(_) => args.yes,
        };
        self.has_requested_disables =
            is_unapplied && !args.is_scheduled() && self.waiting_disables().is_some();
        if can_write && is_unapplied {
            // Without these records, a later disable only waits as it would in a swap, and says so.
            drop(records::seed(context, &self.plan.tried).await);
        }
        let (review, failure) = match &submitted {
            Ok(submitted) => (Some(&submitted.review), None),
            Err(failure) => (failure.review(), Some(failure)),
        };
        let review = review.cloned().unwrap_or_default();
        if self.is_markdown {
            let counts = review.live.as_ref();
            print_markdown(context, &self.plan, self.live, counts, failure).await?;
        }
        // In JSON the plan comes last, because it lists the cancellations.
        if !context.terminal.is_table() && writes_nothing {
            self.plan.show(&context.terminal, &review)?;
        }
        // The check of a pull request must not keep a disable from its merge.
        if let Some(failure) = failure
            && args.is_dry_run()
            && self.plan.has_only_new_disables
            && !only_disables(&self.plan)
        {
            context
                .terminal
                .note(failure.text_as("earlier commits cannot be applied"));
            let names = names(self.plan.disables.iter());
            context
                .terminal
                .note(format!("This would still turn off at once: {names}."));
            return Ok(());
        }
        match submitted
            .map_err(|failure| self.with_disables(failure))?
            .outcome
        {
            Outcome::Written(posted) => self.report(context, posted, &review, &args).await,
            Outcome::DryRun => {
                context.terminal.note(DRY_RUN);
                Ok(())
            }
            Outcome::Pending(_) | Outcome::Unchanged => Ok(()),
        }
    }

    /// Makes and draws a new plan. Returns its conflict.
    async fn make_plan(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
    ) -> Result<Option<Conflict>, Failure> {
        let (plan, conflict) = (self.make_plan)().await?;
        self.plan = plan;
        if self.postpones_approval {
            self.plan.postpone_approval();
        }
        // Also what is not asked about is in the log of whoever did it.
        if context.terminal.is_table() && !self.is_markdown {
            self.plan.show(&context.terminal, &Review::default())?;
        } else if !args.yes && !args.is_dry_run() && !self.plan.is_empty() {
            self.plan.show(&Terminal::aside(), &Review::default())?;
        }
        Ok(conflict)
    }

    /// Writes the disables that the rest would hold up. Returns whether it did.
    async fn disable_first(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        conflict: Option<&Conflict>,
    ) -> Result<bool, Failure> {
        let plan = match conflict {
            Some(Conflict::Overwrite { merged, .. }) => merged,
            _ => &self.plan,
        };
        if args.is_scheduled() || plan.disables.is_empty() {
            return Ok(false);
        }
        if conflict.is_none() && (only_disables(plan) || !self.may_wait(context, args).await) {
            return Ok(false);
        }
        self.disabled = write_disables(context, args, plan).await?;
        Ok(self.disabled.is_some())
    }

    /// Whether the plan may be refused or delayed. Otherwise it stays one change set, which one undo takes back.
    async fn may_wait(&self, context: &CliContext, args: &WriteArgs) -> bool {
        let plan = &self.plan;
        let sets = plan.change_sets();
        let is_always_requested = args.request_approval && plan.directory.is_none();
        if self.live.is_gate()
            || is_always_requested
            || !plan.conflicts().is_empty()
            || !sets.is_atomic()
        {
            return true;
        }
        // If the rest is invalid, its own review says so after the disables.
        let Ok(preview) = sets.preview(context, false).await else {
            return true;
        };
        args.unrequested().lacks_approval(&preview)
            || preview.allowed != Some(true)
            || args.check_losses(&preview).is_err()
    }

    fn refusal(&self, conflict: Conflict) -> Failure {
        match conflict {
            Conflict::Whole(conflicts) => sync::refusal(&conflicts, self.not_applied()),
            Conflict::Overwrite { refusal, .. } => refusal(&self.plan, self.not_applied()),
        }
    }

    fn not_applied(&self) -> &'static str {
        match self.disabled {
            Some(_) => "nothing else was applied",
            None => "nothing was applied",
        }
    }

    /// If the plan needs several change sets, its approval settings follow the others.
    async fn submit_all(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
    ) -> Result<Submitted<Posted>, Failure> {
        let is_split = !args.is_dry_run() && !self.plan.change_sets().is_atomic();
        if !is_split || !self.plan.postpone_approval() {
            return self.submit(context, args).await;
        }
        self.postpones_approval = true;
        let first = self.submit(context, args).await?;
        self.postpones_approval = false;
        let last = self.submit(context, &args.agreed()).await;
        let hint = "The objects were created, but the approval settings are missing. Run it again.";
        let last = last.map_err(|failure| failure.for_good().hint(hint))?;
        Ok(match last.outcome {
            Outcome::Written(_) => last,
            _ => first,
        })
    }

    async fn submit(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
    ) -> Result<Submitted<Posted>, Failure> {
        let live = self.live;
        let submitted = submit(context, args, live, self).await?;
        match submitted.outcome {
            Outcome::DryRun => drop(requests::replace(context, &mut self.plan, args, true).await?),
            // Files that change no object may still have overtaken a request, or lack their record.
            Outcome::Unchanged => {
                requests::replace(context, &mut self.plan, args, true).await?;
                if !args.is_dry_run() {
                    self.seed(context).await?;
                }
            }
            Outcome::Written(_) | Outcome::Pending(_) => {}
        }
        Ok(submitted)
    }

    /// Says in a failure what became of the disables.
    fn with_disables(&self, failure: Failure) -> Failure {
        if let Some(posted) = &self.disabled {
            let version = posted.written.version;
            return failure.beginning(format!(
                "the commit is only partly applied. Its disables are version {version}; \
                 to undo them: pennon undo {version}"
            ));
        }
        // After a timeout or a late receipt, they may have been written.
        let is_refused = failure.is(Code::ApprovalRequired)
            || matches!(failure.exit(), Exit::CheckFailed | Exit::Conflict);
        match self.waiting_disables().filter(|_| is_refused) {
            Some(waiting) => failure.hint(waiting),
            None => failure,
        }
    }

    fn waiting_disables(&self) -> Option<String> {
        let mut switches = switches(&self.plan);
        switches.retain(|policy, _| !self.plan.disables.contains(policy));
        if switches.is_empty() || only_disables(&self.plan) {
            return None;
        }
        Some(format!(
            "These disables wait for the rest: {}. They came with an edit that gives users another flag or off value. In an emergency, use pennon flag disable.",
            names(switches.keys())
        ))
    }

    /// Refuses a plan that cannot be written whole.
    fn check_whole(&self) -> Result<(), Failure> {
        let plan = &self.plan;
        plan.check_size()?;
        if plan.conflicts().is_empty() {
            return Ok(());
        }
        let outcome = self.not_applied();
        let text = format!("{outcome}, because these edits conflict with the cluster:");
        let conflicts = plan.conflicts().iter().take(SHOWN_MAX);
        let failure = conflicts.fold(Failure::new(Exit::Conflict, text), Failure::hint);
        Err(failure.hint(SETTLE))
    }

    /// A plan that the node could not review is requested, if it can be.
    fn needs_request(&self, preview: &Preview) -> bool {
        let is_requestable = || self.plan.change_sets().is_atomic();
        preview.needs_approval.unwrap_or_else(is_requestable)
    }

    /// Records the files that change no object.
    async fn seed(&mut self, context: &CliContext) -> Result<(), Failure> {
        for one in &self.plan.differences {
            self.plan.records.remove(&one.object);
        }
        let seeded = records::seed(context, &self.plan.records).await;
        seeded.map_err(|failure| {
            let hint = "Any changes were written, but some files are not recorded. Run it again.";
            failure.for_good().hint(hint)
        })
    }

    async fn report(
        &self,
        context: &CliContext,
        posted: Posted,
        review: &Review,
        args: &WriteArgs,
    ) -> Result<(), Failure> {
        let Posted {
            written,
            pending,
            json,
        } = posted;
        let terminal = &context.terminal;
        let mut json = review.added_to(json);
        json["cancelled"] = json!(self.plan.cancelled);
        json["kept"] = self.plan.kept.clone().into();
        json["not_applied"] = self.plan.not_applied.clone().into();
        if let Some(pending) = pending {
            pending::report(context, &json, &pending, review).await?;
            if let Some(waiting) = self.waiting_disables().filter(|_| !args.is_scheduled()) {
                terminal.note(waiting);
            }
            return Ok(());
        }
        if terminal.is_table() {
            terminal.line(format!("applied as version {}", written.version))?;
            warnings::report_general(terminal, &review.unseen(&written.warnings));
        } else {
            json.as_object_mut().map(|all| all.shift_remove("results"));
            terminal.list("results", &written.results, &json)?;
        }
        delivery::report(context, written.delivery)
    }
}

impl<F: AsyncFn() -> Result<Planned, Failure>> Submission for Run<'_, F> {
    /// Also a pending change, which an earlier run may have made.
    type Written = Posted;

    async fn propose(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        _: bool,
    ) -> Result<Proposal, Failure> {
        if std::mem::replace(&mut self.is_reviewed, true)
            && let Some(conflict) = self.make_plan(context, args).await?
        {
            return Err(self.refusal(conflict));
        }
        self.check_whole()?;
        let plan = &self.plan;
        let sets = plan.change_sets();
        sets.announce(context);
        // Disables alone wait for no review.
        let mut preview = Preview::default();
        if args.is_dry_run() || !only_disables(plan) {
            // Several change sets cannot be requested, so they go ahead only if they need no approval.
            let is_optional = plan.directory.is_some() && !sets.is_atomic();
            let args = if is_optional {
                args.unrequested()
            } else {
                args.clone()
            };
            let reviewed = sets.review(context, &args).await;
            preview = reviewed.map_err(|failure| plan.explained(failure))?;
        }
        preview.only_stops = only_disables(plan).then_some(true);
        // The plan shows these beside their values.
        preview.warnings.retain(|one| one.pointer.is_empty());
        let question = Some(Question::Always("Apply?")).filter(|_| !plan.is_empty());
        Ok(Proposal { preview, question })
    }

    async fn count_reads(
        &self,
        context: &CliContext,
        args: &WriteArgs,
        preview: &Preview,
    ) -> Result<LiveReview, Failure> {
        let sets = self.plan.change_sets();
        let counted = sets.count_reads(context, args, preview).await;
        let mut counted = counted.map_err(|failure| self.plan.explained(failure))?;
        // A pull request must not fail for a commit that is merged already, and waits for its approval.
        if args.is_dry_run() {
            for environment in &mut counted.environments {
                let Ok(key) = environment.environment.parse::<EnvironmentKey>() else {
                    continue;
                };
                environment.flags.retain(|flag| {
                    let policy = ObjectId::policy(key.clone(), flag.flag.as_str());
                    !self.plan.tried_before.contains(&policy)
                });
            }
        }
        Ok(counted)
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        review: &Review,
    ) -> Result<Outcome<Posted>, Failure> {
        // They need no approval, so a request for one would only delay them.
        let is_stop = review.preview.only_stops == Some(true) && !args.is_scheduled();
        let args = &if is_stop {
            args.unapproved()
        } else if self.plan.directory.is_some() && !self.needs_request(&review.preview) {
            args.unrequested()
        } else {
            args.clone()
        };
        let mut environments = review.live.iter().flat_map(|live| &live.environments);
        let lacks_counts = environments.any(|one| one.state == "unavailable");
        // Only `sync` promises that a request which fails the gate does not stay pending.
        let judges_request = self.plan.directory.is_some() && self.live.is_gate() && lacks_counts;
        // A refusal must leave the earlier requests, so they are cancelled only once the gate has passed. (S3)
        let cancels_first = args.is_deferred() && !judges_request;
        let mut existing = None;
        if args.is_deferred() {
            existing = requests::replace(context, &mut self.plan, args, cancels_first).await?;
        }
        let is_new = existing.is_none();
        let posted = match existing {
            Some(existing) => existing,
            None => {
                let sets = self.plan.change_sets();
                let posted = sets.post(context, args, review.fingerprint()).await;
                posted.map_err(|failure| self.plan.explained(failure))?
            }
        };
        // Nothing waits any longer, whatever fails from here on.
        self.disabled = None;

        if let Some(request) = posted.pending.as_ref().filter(|_| judges_request) {
            requests::judge(context, self.live, &request.pending, is_new).await?;
        }
        if !cancels_first {
            requests::replace(context, &mut self.plan, args, true).await?;
        }
        self.seed(context).await?;
        Ok(Outcome::Written(posted))
    }
}
