//! `pennon pending` names a pending change by its id, and `pennon rollout` by its flag.

mod start;

use std::collections::BTreeSet;

use clap::{Args, Subcommand, ValueEnum};
use pennon_client::Version;
use pennon_client::api::ops::{
    AdvanceRollout, ApprovePending, CancelPending, GetAgenda, KeepRollout, MovePending,
    PausePending, ResumePending, ReviewPending,
};
use pennon_client::api::{
    Approval, Expected, Object, ObjectName, Operation, PendingWritten, WriteOperation,
};
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::{PendingChange, PendingState};

use self::start::StartArgs;
use super::pending_output as print;
pub(crate) use super::pending_output::{now_ms, report};

use super::edit::PolicyArgs;
use super::write::consent::Review;
use super::write::{DryRunArgs, WriteArgs};
use crate::commands::live::{LiveArgs, LiveWaitArgs};
use crate::failure::{Exit, Failure};
use crate::input::values::future_time;
use crate::output::differ::print_diff;
use crate::output::terminal::{Terminal, agree, is_interactive, object_name};
use crate::remote::connection::{CliContext, decode};
use crate::remote::hints::with_nearest;

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Include finished changes
    #[arg(long)]
    all: bool,
    /// Only those that affect this environment
    #[arg(short, long, env = "PENNON_ENV", value_name = "ENV")]
    env: Option<String>,
    /// Only those that change this flag, its segments or its prerequisites
    #[arg(long, value_name = "FLAG", requires = "env")]
    flag: Option<String>,
}

#[derive(Args, Debug)]
pub struct IdArgs {
    /// ID of the pending change
    id: String,
}

#[derive(Args, Debug)]
pub struct ActionArgs<T: Args> {
    #[command(flatten)]
    target: T,
    /// Reason to record in the timeline
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    dry: DryRunArgs,
}

/// What a change waits for.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PendingKind {
    Approval,
    Schedule,
    Rollout,
}

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pennon flag enable new-search --env production --at +7d
  pennon flag enable new-search --env production --request-approval
  pennon pending approve production-42      (as another person)")]
pub enum PendingVerb {
    /// List pending changes
    List {
        #[command(flatten)]
        args: ListArgs,
        /// Only this kind of change
        #[arg(long)]
        kind: Option<PendingKind>,
    },
    /// Show a change with its diff and timeline
    Get {
        #[command(flatten)]
        target: IdArgs,

        #[command(flatten)]
        live: LiveArgs,
    },
    /// Approve another person's change
    Approve {
        #[command(flatten)]
        action: ActionArgs<IdArgs>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        /// Fail unless the change is still at this version, which pending get prints
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Version>,
        /// As an admin, approve your own change; audited
        #[arg(long = "override", requires = "reason")]
        is_override: bool,

        #[command(flatten)]
        live: LiveWaitArgs,
    },
    /// Cancel or reject a change, or dismiss one that has lapsed
    #[command(visible_alias = "reject")]
    Cancel(ActionArgs<IdArgs>),
    /// Move a change to another time. If it needs approval, it must be approved again
    #[command(after_help = "Example:\n  pennon pending move production-42 --at +10d")]
    Move {
        #[command(flatten)]
        action: ActionArgs<IdArgs>,
        /// The new time: relative to now, such as +7d, or with its time zone, as YYYY-MM-DDThh:mm+hh:mm
        #[arg(long, value_name = "TIME", value_parser = future_time)]
        at: String,
    },
    /// Pause a change
    Pause(ActionArgs<IdArgs>),
    /// Resume a paused or suspended change
    Resume(ResumeArgs<IdArgs>),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pennon rollout start new-search --env production --steps 1,5,25,50,100 --every 1h --guard search-ok
  pennon rollout start new-search --env production --steps 10,50,100 --every 15m \\
      --guard-query 'sum(rate(search_errors_total[5m]))' --guard-max 0.5 --failures 3
  pennon rollout start new-search --env production --steps 5,50,100 --every 1d --hold-max 3d \\
      --guard purchase --guard crashes --tolerate crashes=0.1pp
  pennon rollout get new-search --env production")]
pub enum RolloutCommand {
    /// Enable a flag and roll out a variant in timed steps. To set a percentage once, use flag rollout
    Start(Box<StartArgs>),
    /// List rollouts
    List(ListArgs),
    /// Show the latest rollout of a flag
    Get(PolicyArgs),
    /// Take no further steps; the guard keeps watching
    Pause(ActionArgs<PolicyArgs>),
    /// Resume a paused or suspended rollout
    Resume(ResumeArgs<PolicyArgs>),
    /// Take the next step now, whatever the guards say
    Advance {
        #[command(flatten)]
        target: PolicyArgs,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        why: WriteArgs,

        #[command(flatten)]
        live: LiveWaitArgs,
    },
    /// Stop a rollout and take it back
    Cancel(CancelArgs),
}

#[derive(Args, Debug)]
pub struct CancelArgs {
    #[command(flatten)]
    action: ActionArgs<PolicyArgs>,
    /// Keep the current percentage, without guards or further steps
    #[arg(long)]
    keep: bool,
    /// With --keep: end it once another person approves
    #[arg(long, requires = "keep", conflicts_with = "is_override")]
    request_approval: bool,
    /// With --keep: as an admin, skip a required approval; audited
    #[arg(long = "override", requires_all = ["keep", "reason"])]
    is_override: bool,
}

#[derive(Args, Debug)]
pub struct ResumeArgs<T: Args> {
    #[command(flatten)]
    action: ActionArgs<T>,
    /// Do not ask for confirmation if the change would now do something else
    #[arg(short, long)]
    yes: bool,
}

impl<T: Args> ResumeArgs<T> {
    /// Shows how the change differs from what it showed, and resumes it.
    async fn run(&self, context: &CliContext, id: &str) -> Result<(), Failure> {
        // If this fails, so does the action, which says more.
        let review = context.call(ReviewPending::new(id)).await;
        let differences = review
            .map(|review| review.into_inner().differences)
            .unwrap_or_default();
        if !differences.is_empty() {
            let aside = Terminal::aside();
            aside.line("This differs from what the change showed:")?;
            for diff in &differences {
                print_diff(&aside, &object_name(&diff.object), &diff.lines)?;
            }
            if is_interactive() && !self.yes && !self.action.dry.dry_run {
                agree("Resume?", "use --yes to resume")?;
            }
        }
        self.action.act(context, id, Action::Resume).await
    }
}

/// A change that has run, or cannot, moves nothing. That must not pass a gate.
async fn review_live(context: &CliContext, id: &str, live: &LiveArgs) -> Result<(), Failure> {
    live.of_pending(context, id, false).await?;
    if !live.is_gate() {
        return Ok(());
    }
    let name = ObjectName::new(Kind::Pending.as_str(), None, id);
    let change: PendingChange = decode(&context.get(&name).await?.value)?;
    match (change.state, change.step) {
        (PendingState::AwaitingApproval | PendingState::Active, 0) => Ok(()),
        (state, _) => live.skip(
            context,
            &format!("{id} is {}, and no longer waits to start", state.words()),
        ),
    }
}

/// Advances a rollout or ends it where it is, as a pending change of its own.
async fn take_shortcut(
    context: &CliContext,
    operation: impl WriteOperation<Response = PendingWritten> + Clone,
    why: &WriteArgs,
) -> Result<(), Failure> {
    why.refuse_settled()?;
    let written = why.send(context, operation).await?;
    report(context, &written.json(), &written).await?;
    if !context.terminal.is_table() {
        return Ok(());
    }
    let change: Option<PendingChange> = written.change.as_ref().map(decode).transpose()?;
    let applied = change.filter(|change| change.state == PendingState::Applied);
    match applied.and_then(|change| change.shortcut) {
        Some(shortcut) => print::status_of(context, &shortcut.rollout).await,
        None => Ok(()),
    }
}

/// The matching changes, oldest first.
pub(crate) async fn find(
    context: &CliContext,
    is_wanted: impl Fn(&PendingChange) -> bool,
) -> Result<Vec<(Object, PendingChange)>, Failure> {
    let mut found = Vec::new();
    let all = context.list(Kind::Pending, None).await?;
    for object in all.into_inner().items {
        let change = decode(&object.value)?;
        found.extend(is_wanted(&change).then_some((object, change)));
    }
    found.sort_by_key(|(_, change)| change.timeline.first().map(|created| created.version));
    Ok(found)
}

impl ListArgs {
    async fn run(&self, context: &CliContext, kind: Option<PendingKind>) -> Result<(), Failure> {
        let is_wanted = |change: &PendingChange| {
            let is_of_kind = kind.is_none_or(|kind| match kind {
                PendingKind::Approval => {
                    change.state == PendingState::AwaitingApproval
                        || (self.all && change.needs_approval)
                }
                PendingKind::Schedule => change.at_ms.is_some(),
                PendingKind::Rollout => change.rollout.is_some(),
            });
            let is_current = change.state.is_open() || change.obstacle(now_ms()).is_some();
            is_of_kind && (self.all || is_current)
        };
        let mut found = find(context, is_wanted).await?;
        if let Some(flag) = &self.flag {
            let agenda = GetAgenda::new().environment(self.env.as_deref());
            let agenda = context.call(agenda.flag(flag.as_str())).await?;
            let keys = BTreeSet::from_iter(agenda.items.iter().map(|item| &item.pending));
            found.retain(|(object, _)| keys.contains(&object.key));
            let name = ObjectName::new(Kind::Flag.as_str(), None, flag);
            // Not an error, because a script may ask about a flag that is still to be created.
            if keys.is_empty()
                && let Err(failure) = context.get(&name).await
            {
                let failure = with_nearest(context, &name, failure).await;
                context.terminal.note(failure.text_as("note"));
            }
        }
        let total = found.len();
        if let Some(env) = &self.env {
            found.retain(|(_, one)| one.environments.is_empty() || one.environments.contains(env));
        }
        print::list(context, &found).await?;
        if let (Some(env), more @ 1..) = (&self.env, total - found.len()) {
            context.terminal.note(format!(
                "{more} more in other environments; --env or PENNON_ENV limits this list to {env}"
            ));
        }
        Ok(())
    }
}

impl PolicyArgs {
    /// The id of the flag's latest rollout.
    async fn rollout(&self, context: &CliContext) -> Result<String, Failure> {
        let (flag, env) = (&self.flag, &self.scope.env);
        let is_it = |change: &PendingChange| {
            change.rollout.is_some()
                && change
                    .writes
                    .iter()
                    .any(|write| write.key == *flag && write.environment.as_ref() == Some(env))
        };
        let latest = find(context, is_it).await?.pop();
        let missing = format!("flag {flag} has no rollout in {env}");
        Ok(latest.ok_or(Failure::new(Exit::NotFound, missing))?.0.key)
    }
}

enum Action {
    Cancel,
    Pause,
    Resume,
}

impl<T: Args> ActionArgs<T> {
    async fn post(
        &self,
        context: &CliContext,
        operation: impl Operation<Response = PendingWritten>,
    ) -> Result<(), Failure> {
        let written = self.dry.call(context, operation).await?;
        report(context, &written.json(), &written).await
    }

    async fn act(&self, context: &CliContext, id: &str, action: Action) -> Result<(), Failure> {
        let why = self.reason.as_deref();
        match action {
            Action::Cancel => self.post(context, CancelPending::new(id).reason(why)).await,
            Action::Pause => self.post(context, PausePending::new(id).reason(why)).await,
            Action::Resume => self.post(context, ResumePending::new(id).reason(why)).await,
        }
    }
}

impl PendingVerb {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let (args, action) = match self {
            Self::Cancel(args) => (args, Action::Cancel),
            Self::Pause(args) => (args, Action::Pause),
            Self::Resume(args) => return args.run(context, &args.action.target.id).await,
            Self::Move { action, at } => {
                let request = MovePending::new(&action.target.id).at(at.as_str());
                return action
                    .post(context, request.reason(action.reason.as_deref()))
                    .await;
            }
            Self::List { args, kind } => return args.run(context, kind).await,
            Self::Get { target, live } if context.terminal.is_table() => {
                print::show(context, &target.id).await?;
                return review_live(context, &target.id, &live).await;
            }
            Self::Get { target, live } => {
                review_live(context, &target.id, &live).await?;
                return print::show(context, &target.id).await.map(drop);
            }
            Self::Approve {
                action,
                yes,
                if_version,
                is_override,
                live,
            } => {
                let (id, mut seen) = (&action.target.id, if_version);
                let is_shown = context.terminal.is_table() && !action.dry.dry_run;
                if is_shown {
                    seen = seen.or(Some(print::show(context, id).await?));
                    context.terminal.line("")?;
                }
                let asks = is_shown && !yes && is_interactive();
                LiveArgs::from(live).of_pending(context, id, asks).await?;
                if asks {
                    agree("Approve?", "use --yes to approve")?;
                }
                let mut approve = ApprovePending::new(id)
                    .reason(action.reason.as_deref())
                    .approval(is_override.then_some(Approval::Override));
                if let Some(version) = seen {
                    approve = approve.expecting(Expected::At(version));
                }
                return action.post(context, approve).await;
            }
        };
        args.act(context, &args.target.id, action).await
    }
}

impl RolloutCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let (args, action) = match self {
            Self::Cancel(args) if args.keep => {
                let ActionArgs {
                    target,
                    reason,
                    dry,
                } = args.action;
                let mut why = WriteArgs::immediate(reason, dry);
                why.request_approval = args.request_approval;
                why.is_override = args.is_override;
                return take_shortcut(
                    context,
                    KeepRollout::new(&target.scope.env, &target.flag),
                    &why,
                )
                .await;
            }
            Self::Advance {
                target,
                yes,
                why,
                live,
            } => {
                let advance = AdvanceRollout::new(&target.scope.env, &target.flag);
                return take_shortcut(
                    context,
                    advance,
                    &why.with_review(Review::Ask { yes }).with_live(live),
                )
                .await;
            }
            Self::Cancel(args) => (args.action, Action::Cancel),
            Self::Pause(args) => (args, Action::Pause),
            Self::Resume(args) => {
                return args
                    .run(context, &args.action.target.rollout(context).await?)
                    .await;
            }
            Self::Start(args) => return args.run(context).await,
            Self::List(args) => return args.run(context, Some(PendingKind::Rollout)).await,
            Self::Get(args) => {
                let id = args.rollout(context).await?;
                return print::show(context, &id).await.map(drop);
            }
        };
        let id = args.target.rollout(context).await?;
        args.act(context, &id, action).await
    }
}
