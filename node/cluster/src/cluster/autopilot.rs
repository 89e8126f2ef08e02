//! Autopilot: on the leader, carries out what the `planner` decides after each round of probes.
//!
//! Changes take the same path as an operator's, with its quorum checks.

mod planner;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::raft::{Change, MemberChange, Role};
use pennon_raft_store::values::{AutopilotConfig, StoredValue};
use tokio::sync::watch;
use tokio::time::Instant;

use self::planner::{Goal, Observation, Planner};
use super::audit;
use super::health::{PROBE_INTERVAL, Probe};
use super::membership::{LAG_MAX, Membership};
use crate::store::writer::Writer;

const REMOVE_AFTER_SECONDS_DEFAULT: u32 = 600;
const CHANGE_MAX: Duration = Duration::from_secs(5);

fn object() -> Option<ObjectId> {
    ObjectId::new(Kind::Autopilot, None, AutopilotConfig::KEY).ok()
}

/// The stored goals, or the defaults.
pub fn config(view: &Machine) -> AutopilotConfig {
    let stored = object().and_then(|id| AutopilotConfig::parse(&view.object(&id)?.value).ok());
    stored.unwrap_or_default()
}

/// Runs until the node stops.
pub async fn run(
    membership: Weak<Membership>,
    writer: Writer,
    mut rounds: watch::Receiver<Vec<Probe>>,
) {
    let mut planner = Planner::default();
    while rounds.changed().await.is_ok() {
        let Some(here) = membership.upgrade() else {
            return;
        };
        let (status, view) = (here.raft.status(), here.raft.view());
        if status.role != Role::Leader {
            // What was seen before may have been this node's own partition.
            planner = Planner::default();
            continue;
        }
        let probes = rounds.borrow_and_update().clone();
        let probed = probes
            .iter()
            .map(|probe| (probe.member.id, probe.member.vote));
        if status.change != Change::Settled
            || !probed.eq(status.members.iter().map(|member| (member.id, member.vote)))
        {
            continue;
        }
        let config = config(&view);
        let voters = status
            .members
            .iter()
            .filter(|member| member.vote.counts())
            .count();
        let Some(target) = config.voters else {
            store_target(&writer, &view, config, voters).await;
            continue;
        };
        let goal = Goal {
            voters: target as usize,
            remove_after: Duration::from_secs(
                config
                    .remove_after_seconds
                    .unwrap_or(REMOVE_AFTER_SECONDS_DEFAULT)
                    .into(),
            ),
        };
        let needs_spare = voters < goal.voters
            || probes
                .iter()
                .any(|probe| probe.member.vote.counts() && probe.lag.is_none());
        let members = join_all(
            probes
                .iter()
                .map(|probe| observe(&here, probe, needs_spare)),
        )
        .await;
        let Some(action) = planner.on_round(goal, &members, PROBE_INTERVAL) else {
            continue;
        };
        let verb = match action.change {
            MemberChange::Promote => "promote",
            MemberChange::Demote => "demote",
            _ => "remove",
        };
        let (member, reason) = (&action.member.name, action.reason);
        match here
            .change_member_here(action.member.id, action.change.clone(), CHANGE_MAX)
            .await
        {
            Ok(()) => {
                tracing::info!(member, reason, "autopilot {verb}d a member");
                let origin = Origin::new("autopilot", Some(reason));
                if let Some(request) = audit::request(
                    &here.raft,
                    (action.member.id, member),
                    &action.change,
                    origin,
                ) {
                    writer
                        .enqueue(Arc::new(request), Instant::now() + CHANGE_MAX)
                        .await;
                }
            }
            Err(why) => tracing::warn!(member, reason, %why, "autopilot failed to {verb} a member"),
        }
    }
}

async fn observe(here: &Membership, probe: &Probe, needs_spare: bool) -> Observation {
    let member = &probe.member;
    let is_ready = probe.lag.is_some_and(|lag| lag <= LAG_MAX)
        && !probe.has_health_error
        && probe.obstacle().is_none();
    let may_vote = async {
        here.peers
            .hello(&member.member, Instant::now() + PROBE_INTERVAL)
            .await
            .is_some_and(|hello| !hello.learner)
    };
    Observation {
        id: member.id,
        name: member.member.name.clone(),
        is_voter: member.vote.counts(),
        is_reachable: probe.lag.is_some(),
        is_spare: needs_spare && !member.vote.counts() && is_ready && may_vote.await,
        has_successor: here.has_successor(member.id),
    }
}

async fn store_target(writer: &Writer, view: &Machine, mut config: AutopilotConfig, voters: usize) {
    let Some(object) = object() else {
        return;
    };
    config.voters = Some((voters | 1).min(9) as u32);
    let expected = view
        .object(&object)
        .map_or(Expected::Absent, |found| Expected::At(found.version));
    let operation = Operation::Put(serde_json::json!(config).to_string().into());
    let origin = Origin::new("autopilot", Some("keep the current number of voters"));
    let write = RequestedWrite::new(object, operation, expected);
    let request = Request::new(vec![write], origin);
    // The next round shows whether it was stored.
    writer
        .enqueue(Arc::new(request), Instant::now() + CHANGE_MAX)
        .await;
}
