//! Reads at a stated freshness (I1, I5): which view a request is answered from.
//!
//! Source configuration is read linearizably unless asked otherwise. What applications act on (snapshots,
//! evaluations) is read *bounded* by default, because it must go on while the cluster has no
//! leader: from this node alone, if its proof of freshness is within the staleness bound.
//!
//! What must hold: the proof is read before the view it is to cover; a node never answers below
//! the version asked for; a node that may be behind does not deny the existence of an environment
//! it may not have seen yet, unless a stale answer was asked for.

use std::time::Duration;

use pennon_evaluator::{Environment, EnvironmentKey, Freshness, Version, judge};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::MachineView;
use tokio::time::Instant;

use super::answer::{Decided, millis_up};
use super::call::Call;
use super::problem::Problem;
use crate::broken::Broken;
use crate::core::Core;
use crate::plane::DataPlane;

/// What proving a read takes is not waited for freshness: also who waits for nothing gets so long.
const ROUND_MIN: Duration = Duration::from_millis(500);
/// A node that has not been fresh for this long does not follow a leader.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// The header that says how fresh an answer has to be.
pub(crate) const CONSISTENCY: &str = "Pennon-Consistency";

/// How fresh an answer has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consistency {
    /// It holds everything committed before the request.
    Linearizable,
    /// It lags behind by no more than the staleness bound.
    Bounded,
    /// As `Bounded`, but beyond the bound the last good state is served instead of an error.
    LastGood,
    /// Whatever this node has.
    Stale,
}

/// What a request is answered from.
#[derive(Clone)]
pub(crate) struct Read {
    pub(crate) view: MachineView,
    pub(crate) decided: Decided,
}

/// What a request of an environment is answered from.
#[derive(Clone)]
pub(crate) struct EnvironmentRead {
    pub(crate) view: MachineView,
    pub(crate) decided: Decided,
    pub(crate) key: EnvironmentKey,
    pub(crate) environment: Environment,
}

impl Read {
    fn new(
        plane: &DataPlane,
        view: MachineView,
        fresh_at: Option<Duration>,
        bound: Duration,
        how: Consistency,
    ) -> Result<Self, Problem> {
        let decided = Decided::at(view.version(), fresh_at);
        if how == Consistency::Bounded {
            let age = fresh_at.map(|at| plane.now().saturating_sub(at));
            if age.is_none_or(|age| judge(age, bound) == Freshness::Stale) {
                let problem = Problem::past_bound(millis_up(age), bound.as_millis() as u64); // I5
                return Err(problem.decided(decided));
            }
        }
        Ok(Self { view, decided })
    }
}

/// Reads what is not in an environment; its staleness bound is the default one.
pub(crate) async fn global(call: &Call, default: Consistency) -> Result<Read, Problem> {
    global_at(call, default, None).await
}

/// The same at `since` or later.
pub(crate) async fn global_at(
    call: &Call,
    default: Consistency,
    since: Option<Version>,
) -> Result<Read, Problem> {
    let (how, min_version) = (
        consistency(call, default)?,
        call.min_version()?.max(since.unwrap_or(Version::ZERO)),
    );
    let plane = call.plane()?;
    let (view, fresh_at) = fetch(call, how, min_version, call.wait()?).await?;
    Read::new(
        plane,
        view,
        fresh_at,
        Environment::default().staleness_bound(),
        how,
    )
}

/// Reads from an environment, at `since` or later.
pub(crate) async fn environment(
    call: &Call,
    default: Consistency,
    since: Option<Version>,
) -> Result<EnvironmentRead, Problem> {
    let key = call.environment()?;
    let (how, min_version) = (
        consistency(call, default)?,
        call.min_version()?.max(since.unwrap_or(Version::ZERO)),
    );
    let deadline = Instant::now() + call.wait()?;
    let left = || deadline.saturating_duration_since(Instant::now());
    let plane = call.plane()?;
    let (mut view, mut fresh_at) = fetch(call, how, min_version, left()).await?;
    if matches!(how, Consistency::Bounded | Consistency::LastGood) && view.compiled(&key).is_none()
    {
        (view, fresh_at) = fetch(call, Consistency::Linearizable, min_version, left()).await?;
    }
    let Some(environment) = Core::environment(&view, &key) else {
        let decided = Decided::at(view.version(), fresh_at);
        return Err(Problem::missing(&ObjectId::environment_object(key.shared())).decided(decided));
    };
    let Read { view, decided } =
        Read::new(plane, view, fresh_at, environment.staleness_bound(), how)?;
    Ok(EnvironmentRead {
        view,
        decided,
        key,
        environment,
    })
}

/// Makes sure that there is an application.
pub(crate) async fn application(
    plane: &DataPlane,
    key: &str,
    within: Duration,
) -> Result<(), Problem> {
    exists(plane, &ObjectId::application(key), within).await
}

/// Makes sure that there is an object. A node that may be behind does not deny it.
pub(crate) async fn exists(
    plane: &DataPlane,
    object: &ObjectId,
    within: Duration,
) -> Result<(), Problem> {
    if plane.view().object(object).is_some() {
        return Ok(());
    }
    let began = plane.now();
    let view = plane.confirmed(within).await;
    let view = view.map_err(|why| Problem::read(&why))?;
    let decided = Decided::at(view.version(), Some(began));
    match view.object(object) {
        Some(_) => Ok(()),
        None => Err(Problem::missing(object).decided(decided)),
    }
}

fn consistency(call: &Call, default: Consistency) -> Result<Consistency, Problem> {
    let asked = match call.param("consistency") {
        Some(asked) => Some(asked),
        None => call.header(CONSISTENCY)?,
    };
    match asked {
        None => Ok(default),
        Some("linearizable") => Ok(Consistency::Linearizable),
        Some("bounded") => Ok(Consistency::Bounded),
        Some("stale") => Ok(Consistency::Stale),
        Some(_) => Err(Problem::in_header(
            CONSISTENCY,
            "must be linearizable, bounded or stale",
        )),
    }
}

/// Sends the caller to another node at once, if a hung disk keeps this one from following the cluster.
pub(crate) fn check_disk(call: &Call) -> Result<(), Problem> {
    let is_stale = call
        .plane()?
        .staleness()
        .is_none_or(|age| age > STUCK_AFTER);
    if is_stale
        && call
            .app
            .core()
            .is_some_and(|core| core.membership.disk_hung().is_some())
    {
        let why = "a write to this node's disk has hung; use another node";
        return Err(Problem::new(super::problem::Slug::NoQuorum, why).retry());
    }
    Ok(())
}

/// A view and the moment before which everything committed is in it.
async fn fetch(
    call: &Call,
    how: Consistency,
    min_version: Version,
    wait: Duration,
) -> Result<(MachineView, Option<Duration>), Problem> {
    let plane = call.plane()?;
    let deadline = Instant::now() + wait;
    let began = plane.now();
    let left = || deadline.saturating_duration_since(Instant::now());
    let failed = |why| Problem::read(&why);
    match how {
        Consistency::Linearizable => {
            check_disk(call)?;
            let within = left().max(ROUND_MIN);
            let view = match Broken::LocalReads.is(plane.broken) {
                true => plane.view(),
                false => plane.confirmed(within).await.map_err(failed)?, // I1
            };
            let view = match view.version() >= min_version {
                true => view,
                false => plane.at_least(min_version, left()).await.map_err(failed)?,
            };
            Ok((view, Some(began))) // I5
        }
        Consistency::Bounded | Consistency::LastGood | Consistency::Stale => {
            if how == Consistency::LastGood && plane.fresh_at().is_none() {
                plane.catch_up_briefly(left()).await;
            }
            if how == Consistency::Bounded && plane.fresh_at().is_none() {
                plane
                    .proved(left())
                    .await
                    .map_err(|_| Problem::unproved(plane.cluster()))?;
            }
            plane.at_least(min_version, left()).await.map_err(failed)?;
            // The proof before the view, so that it covers it. (I5)
            let fresh_at = plane.fresh_at();
            let view = plane.view();
            // Its empty state is no older state of the cluster, and would pass for one in a backup or a list.
            if how == Consistency::Stale && view.version() == Version::ZERO {
                let why = "this node has none of the cluster's data; use another node";
                return Err(Problem::new(super::problem::Slug::NotFreshEnough, why).retry());
            }
            Ok((view, fresh_at))
        }
    }
}
