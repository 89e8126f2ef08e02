//! Watches the processes that read the flag of a rollout with a canary. `judge` decides, and the planner enforces the limits.

mod fleet;
mod host;
mod judge;
mod rivals;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_editing::stored::served_policy;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::unreached;
use pennon_raft_store::values::{
    Canary, CanaryAction, Evidence, PendingAction, PendingChange, PendingState, Ramp,
};
use serde_json::json;
use tokio::time::sleep;

use self::fleet::Fleet;
use self::judge::{CanaryVerdict, Situation};
use super::guard::{GuardVerdict, Reading};
use super::scheduler::Entry;
use crate::core::Core;

const ROUND: Duration = Duration::from_secs(1);
/// A reason to wait that has only changed its words is rewritten no more often.
const REWRITE_MS: u64 = 10_000;
/// A new reader shows in the reports of its hosts at once, so the list of earlier ones can be old.
const READERS_AGE_MAX: Duration = Duration::from_secs(60);

/// `None` unless the rollout has a canary and has started.
async fn judge_now(
    core: &Core,
    view: &Machine,
    key: &str,
    change: &PendingChange,
) -> Option<CanaryVerdict> {
    let (ramp, canary) = change.rollout.as_ref().zip(change.canary.as_ref())?;
    let policy = change.objects().next()?;
    let is_enabled = served_policy(view, &policy).is_some_and(|policy| policy.enabled);
    if !is_enabled || unreached(view, &policy).is_some() {
        return Some(CanaryVerdict::Unsure("no subject gets the flag".into()));
    }
    let environment = policy.environment()?;
    let (readers, known, census) = tokio::join!(
        core.usage.readers(key, ROUND),
        core.usage.recent_readers(environment, READERS_AGE_MAX),
        core.roster.read()
    );
    // The sessions of fewer missing members grow old, which makes the fleet unsure of just their hosts.
    if census.is_incomplete {
        return Some(CanaryVerdict::Unsure(format!(
            "the clients of {} are unknown",
            census.missing_names()
        )));
    }
    let stored = canary.services.iter().chain(canary.tested.iter().flatten());
    let known = known.of(policy.key()).chain(stored).cloned();
    let every_ms = u64::from(ramp.every_seconds) * 1_000;
    let fleet = Fleet::new(
        core.sharing.time_ms(),
        change.timeline.first()?.at_ms,
        every_ms,
    )
    .with(known, readers, census.processes_by_host(environment));
    let situation = Situation {
        canary,
        count: host_count(ramp),
        percentages_ms: percentages_ms(change).unwrap_or(canary.since_ms),
        due_ms: change.due_ms,
        is_canary_step: change.is_at_canary(),
        fleet: &fleet,
        rivals: &rivals::find(view, change, fleet.now_ms),
    };
    Some(situation.judge())
}

fn host_count(ramp: &Ramp) -> Option<usize> {
    if ramp.canary_each {
        None
    } else {
        ramp.canary.map(|count| count as usize)
    }
}

/// When the first percentage began, or a person last resumed the rollout.
fn percentages_ms(change: &PendingChange) -> Option<u64> {
    let first = change
        .timeline
        .iter()
        .filter(|one| one.event == "step")
        .nth(1)?;
    let resumed_ms = change.latest("resumed").map_or(0, |one| one.at_ms);
    Some(
        first
            .at_ms
            .max(resumed_ms)
            .min(change.canary.as_ref()?.since_ms),
    )
}

/// Names the readers that a new rollout's canary will probably not test.
pub(crate) async fn forecast(core: &Core, policy: &ObjectId, ramp: &Ramp) -> Option<String> {
    ramp.canary?;
    let environment = policy.environment()?;
    core.view().compiled(environment)?;
    let (known, census) = tokio::join!(
        core.usage.recent_readers(environment, Duration::ZERO),
        core.roster.read()
    );
    let now_ms = census.now_ms;
    let fleet = Fleet::new(now_ms, now_ms, u64::from(ramp.every_seconds) * 1_000).with(
        known.of(policy.key()).cloned(),
        BTreeMap::new(),
        census.processes_by_host(environment),
    );
    let situation = Situation {
        canary: &Canary::default(),
        count: host_count(ramp),
        due_ms: now_ms,
        is_canary_step: true,
        percentages_ms: now_ms,
        fleet: &fleet,
        // It would wait for them, so they leave no reader untested.
        rivals: &[],
    };
    situation.forecast()
}

/// The canary among the guards. It is read before every step, so that no step passes an exit that the watcher has not seen yet.
pub(super) async fn read(core: &Core, key: &str, change: &PendingChange) -> Option<Reading> {
    let (verdict, text) = match judge_now(core, &core.view(), key, change).await? {
        CanaryVerdict::Quiet(text) => (GuardVerdict::Safe, text),
        CanaryVerdict::Untested(text) => (GuardVerdict::Skipped, text),
        CanaryVerdict::Running(text) => (GuardVerdict::Running, text),
        CanaryVerdict::Unsure(text) => (GuardVerdict::Waiting, text),
        CanaryVerdict::Harm(text) => (GuardVerdict::Harm, text),
        CanaryVerdict::Act(action) => match action {
            CanaryAction::Withdraw(text)
            | CanaryAction::Wait(text)
            | CanaryAction::Proceed(text)
            | CanaryAction::Suspend(text) => (GuardVerdict::Waiting, text),
            _ if change.state == PendingState::Active => {
                (GuardVerdict::Running, "choosing hosts".into())
            }
            _ => (
                GuardVerdict::Waiting,
                "it goes on when the rollout is resumed".into(),
            ),
        },
    };
    Some(Reading::new(Canary::GUARD, verdict, text))
}

/// Checks every second, apart from the guards, whose queries may take long.
pub(super) async fn watch(core: &Core, key: &Arc<str>) {
    while let Some(entry) = Entry::read(&core.view(), key)
        && entry
            .change
            .rollout
            .as_ref()
            .is_some_and(|ramp| ramp.canary.is_some())
        && entry.change.state.is_open()
    {
        let view = core.view();
        let verdict = judge_now(core, &view, key, &entry.change).await;
        let may_rewrite = core.sharing.time_ms().abs_diff(entry.updated_ms) >= REWRITE_MS;
        if let Some(action) = verdict.and_then(|one| action_for(one, &entry.change, may_rewrite)) {
            let preconditions = match action {
                PendingAction::Canary(CanaryAction::Serve { .. } | CanaryAction::Cover { .. }) => {
                    rivals::preconditions(&view, &entry.change)
                }
                _ => Vec::new(),
            };
            entry.act_if(core, action, preconditions).await;
        }
        sleep(ROUND).await;
    }
}

/// A rollout that is paused or suspended only protects itself.
fn action_for(
    verdict: CanaryVerdict,
    change: &PendingChange,
    may_rewrite: bool,
) -> Option<PendingAction> {
    let action = match verdict {
        CanaryVerdict::Quiet(_)
        | CanaryVerdict::Untested(_)
        | CanaryVerdict::Running(_)
        | CanaryVerdict::Unsure(_) => {
            return None;
        }
        CanaryVerdict::Harm(why) => {
            return Some(PendingAction::RollBack(Evidence {
                summary: format!("{}: {why}", Canary::GUARD),
                details: json!({"guards": [{"guard": Canary::GUARD, "verdict": "regression", "text": why}]}),
            }));
        }
        CanaryVerdict::Act(action) => action,
    };
    let is_needed = match &action {
        CanaryAction::Watch(_) | CanaryAction::Withdraw(_) => true,
        _ if change.state != PendingState::Active => false,
        CanaryAction::Wait(why) => match (&change.held, change.canary.as_ref()?.is_waiting) {
            (Some(stored), true) => stored != why && may_rewrite,
            _ => true,
        },
        _ => true,
    };
    is_needed.then_some(PendingAction::Canary(action))
}
