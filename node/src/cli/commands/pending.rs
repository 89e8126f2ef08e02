//! `pennon pending`, `approval`, `schedule` and `rollout`: four views of pending changes.

mod print;
mod start;

use clap::{Args, Subcommand};
use pennon_client::Version;
use pennon_client::api::{Approval, Expected, Object, Operation, PendingWritten, ops};
use pennon_raft_store::command::ObjectKind;
use pennon_raft_store::values::{PendingChange, PendingState};

pub(crate) use self::print::{now_ms, report};
use self::start::StartArgs;

use crate::cli::failure::{Exit, Failure};
use crate::cli::input::values::EnvArgs;
use crate::cli::output::terminal::{agree, is_interactive};
use crate::cli::remote::connection::{Asking, decode};

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Include finished changes
    #[arg(long)]
    all: bool,
    /// Only those that affect this environment
    #[arg(short, long, env = "PENNON_ENV", value_name = "ENV")]
    env: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct IdArgs {
    /// ID of the pending change
    id: String,
}

#[derive(Args, Debug)]
pub(crate) struct FlagArgs {
    /// Key of the flag
    flag: String,
    #[command(flatten)]
    scope: EnvArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ActionArgs<T: Args> {
    #[command(flatten)]
    target: T,
    /// Reason to record in the timeline
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PendingVerb {
    /// List pending changes
    List(ListArgs),
    /// Show a change with its diff and timeline
    #[command(alias = "get")]
    Show(IdArgs),
    /// Cancel a change, or dismiss one that has lapsed
    Cancel(ActionArgs<IdArgs>),
    /// Hold back a change
    Pause(ActionArgs<IdArgs>),
    /// Resume a paused or suspended change
    Resume(ActionArgs<IdArgs>),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pennon env edit production --require-approval true
  pennon flag enable new-search --env production --request-approval
  pennon approval approve production-42      (as another person)")]
pub(crate) enum ApprovalCommand {
    /// List changes that await approval
    List(ListArgs),
    /// Show a change with its diff and timeline
    Show(IdArgs),
    /// Approve another person's change
    Approve {
        #[command(flatten)]
        action: ActionArgs<IdArgs>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        /// Fail unless the change is still at this version, which approval show prints
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Version>,
        /// As an admin, approve your own change; audited
        #[arg(long = "override", requires = "reason")]
        is_override: bool,
    },
    /// Reject a change
    Reject(ActionArgs<IdArgs>),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "Add --at to a command that writes:
  pennon flag enable new-search --env production --at 2027-01-05T09:00:00Z")]
pub(crate) enum ScheduleCommand {
    /// List scheduled changes
    List(ListArgs),
    /// Cancel a scheduled change
    Cancel(ActionArgs<IdArgs>),
    /// Resume a suspended change
    Resume(ActionArgs<IdArgs>),
}

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pennon rollout start new-search --env production --steps 1,5,25,50,100 --every 1h --guard search-ok
  pennon rollout start new-search --env production --steps 10,50,100 --every 15m \\
      --guard-query 'sum(rate(search_errors_total[5m]))' --guard-max 0.5 --failures 3
  pennon rollout start new-search --env production --steps 5,50,100 --every 1d --hold-max 3d \\
      --guard purchase --guard crashes --tolerate crashes=0.1pp
  pennon rollout status new-search --env production")]
pub(crate) enum RolloutCommand {
    /// Enable a flag and roll out a variant in steps
    Start(Box<StartArgs>),
    /// List rollouts
    List(ListArgs),
    /// Show the latest rollout of a flag
    Status(FlagArgs),
    /// Hold back further steps; the guard keeps watching
    Pause(ActionArgs<FlagArgs>),
    /// Resume a paused or suspended rollout
    Resume(ActionArgs<FlagArgs>),
    /// Stop a rollout and take it back
    Abort(ActionArgs<FlagArgs>),
}

/// The matching changes, oldest first.
pub(crate) async fn find(
    asking: &Asking,
    is_wanted: impl Fn(&PendingChange) -> bool,
) -> Result<Vec<(Object, PendingChange)>, Failure> {
    let mut found = Vec::new();
    let all = asking.list(ObjectKind::Pending, None).await?;
    for object in all.into_inner().items {
        let change = decode(&object.value)?;
        found.extend(is_wanted(&change).then_some((object, change)));
    }
    found.sort_by_key(|(_, change)| change.timeline.first().map(|created| created.version));
    Ok(found)
}

impl ListArgs {
    async fn run(
        &self,
        asking: &Asking,
        is_wanted: impl Fn(&PendingChange) -> bool,
    ) -> Result<(), Failure> {
        let is_here = |change: &PendingChange| {
            self.env.as_ref().is_none_or(|env| {
                change.environments.is_empty() || change.environments.contains(env)
            })
        };
        print::list(
            asking,
            &find(asking, |change| {
                (self.all || change.state.is_open() || change.obstacle(now_ms()).is_some())
                    && is_here(change)
                    && is_wanted(change)
            })
            .await?,
        )
    }
}

impl FlagArgs {
    /// The id of the flag's latest rollout.
    async fn rollout(&self, asking: &Asking) -> Result<String, Failure> {
        let (flag, env) = (&self.flag, &self.scope.env);
        let is_it = |change: &PendingChange| {
            change.rollout.is_some()
                && change
                    .writes
                    .iter()
                    .any(|write| write.key == *flag && write.environment.as_ref() == Some(env))
        };
        let latest = find(asking, is_it)
            .await?
            .pop()
            .map(|(object, _)| object.key);
        latest.ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("flag {flag} has no rollout in {env}"),
            )
        })
    }
}

async fn post(
    asking: &Asking,
    operation: impl Operation<Response = PendingWritten>,
) -> Result<(), Failure> {
    let written = asking.call(operation).await?;
    report(asking, &written.json(), &written).await
}

enum Action {
    Cancel,
    Pause,
    Resume,
}

impl<T: Args> ActionArgs<T> {
    async fn act(&self, asking: &Asking, id: &str, action: Action) -> Result<(), Failure> {
        let reason = self.reason.as_deref();
        match action {
            Action::Cancel => post(asking, ops::CancelPending::new(id).reason(reason)).await,
            Action::Pause => post(asking, ops::PausePending::new(id).reason(reason)).await,
            Action::Resume => post(asking, ops::ResumePending::new(id).reason(reason)).await,
        }
    }
}

impl ActionArgs<IdArgs> {
    async fn run(&self, asking: &Asking, action: Action) -> Result<(), Failure> {
        self.act(asking, &self.target.id, action).await
    }
}

impl ActionArgs<FlagArgs> {
    async fn run(&self, asking: &Asking, action: Action) -> Result<(), Failure> {
        let id = self.target.rollout(asking).await?;
        self.act(asking, &id, action).await
    }
}

impl PendingVerb {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::List(args) => args.run(asking, |_| true).await,
            Self::Show(IdArgs { id }) => print::show(asking, &id).await.map(drop),
            Self::Cancel(args) => args.run(asking, Action::Cancel).await,
            Self::Pause(args) => args.run(asking, Action::Pause).await,
            Self::Resume(args) => args.run(asking, Action::Resume).await,
        }
    }
}

impl ApprovalCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::List(args) => {
                args.run(asking, |change| {
                    change.state == PendingState::AwaitingApproval
                        || (args.all && change.needs_approval)
                })
                .await
            }
            Self::Show(args) => PendingVerb::Show(args).run(asking).await,
            Self::Reject(args) => args.run(asking, Action::Cancel).await,
            Self::Approve {
                action,
                yes,
                if_version,
                is_override,
            } => {
                let (id, mut seen) = (&action.target.id, if_version);
                if asking.terminal.is_table() {
                    seen = seen.or(Some(print::show(asking, id).await?));
                    asking.terminal.line("")?;
                    if !yes && is_interactive() {
                        agree("Approve?", "use --yes to approve")?;
                    }
                }
                let mut approve = ops::ApprovePending::new(id)
                    .reason(action.reason.as_deref())
                    .approval(is_override.then_some(Approval::Override));
                if let Some(version) = seen {
                    approve = approve.expecting(Expected::At(version));
                }
                post(asking, approve).await
            }
        }
    }
}

impl ScheduleCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::List(args) => args.run(asking, |change| change.at_ms.is_some()).await,
            Self::Cancel(args) => args.run(asking, Action::Cancel).await,
            Self::Resume(args) => args.run(asking, Action::Resume).await,
        }
    }
}

impl RolloutCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::Start(args) => args.run(asking).await,
            Self::List(args) => args.run(asking, |change| change.rollout.is_some()).await,
            Self::Status(args) => print::show(asking, &args.rollout(asking).await?)
                .await
                .map(drop),
            Self::Pause(args) => args.run(asking, Action::Pause).await,
            Self::Resume(args) => args.run(asking, Action::Resume).await,
            Self::Abort(args) => args.run(asking, Action::Cancel).await,
        }
    }
}
