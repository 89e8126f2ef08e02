//! Above the [floor](super::floor), the feature level of the cluster follows the releases of its members.
//!
//! What must hold: the level is raised only after every member, with a vote or without, has said that
//! its release knows the new one; by a committed entry, so that it is the same everywhere. A member
//! that does not answer, or reports the level of `--max-feature-level`, holds it where it is, and everything but what is new goes on.
//!
//! Left out: members that come back with an older release, or come anew while the level is being raised.
//! They are refused when they join (`membership`), or stop when they find the level (`state_machine`).

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_raft_store::codec;
use pennon_raft_store::command::Command;
use pennon_raft_store::level::FLOOR;
use pennon_raft_store::machine::COMMAND_FORMAT;
use pennon_raft_store::raft::Role;
use tokio::time::{Instant, sleep, timeout_at};

use super::membership::Membership;

/// Between two looks at the releases of the members, while one of them is behind: a cluster that was just formed
/// is at the newest level as soon as all are there.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Longest wait for the members' answers, and then for the entry.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Raises the level whenever this node leads and every member knows a higher one. Ends when the
/// cluster is at the highest level that this node allows.
pub async fn watch(membership: Weak<Membership>) {
    let mut pause = PAUSE_FIRST;
    loop {
        let Some(here) = membership.upgrade() else {
            return;
        };
        let view = here.raft.view();
        if view.level().max(FLOOR) >= view.features().allowed_level() {
            return;
        }
        drop(view);
        let mut statuses = here.raft.statuses();
        let leads = statuses.wait_for(|status| status.role == Role::Leader);
        if leads.await.is_err() {
            return;
        }
        if let Some(level) = known_to_all(&here, Instant::now() + ANSWER_MAX).await
            && here.raft.view().level() >= FLOOR
        {
            raise(&here, level).await;
        }
        drop(here);
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Proposes a higher level once. A failure is logged, and the caller tries again.
pub(super) async fn raise(membership: &Membership, level: u32) {
    let before = membership.raft.view().level();
    if level <= before {
        return;
    }
    let Ok(command) = codec::encode(COMMAND_FORMAT, &Command::Raise(level)) else {
        return; // A number always fits.
    };
    match timeout_at(
        Instant::now() + ANSWER_MAX,
        membership.raft.propose(command),
    )
    .await
    {
        Ok(Ok(_)) => tracing::info!(
            before,
            feature_level = level,
            "raised the cluster's feature level"
        ),
        Ok(Err(why)) => {
            tracing::info!(%why, feature_level = level, "failed to raise the feature level; will retry")
        }
        Err(_) => tracing::info!(
            feature_level = level,
            "timed out raising the feature level; the outcome is unknown"
        ),
    }
}

/// The highest level that every member knows; `None` when one of them does not answer.
pub(super) async fn known_to_all(membership: &Membership, deadline: Instant) -> Option<u32> {
    let status = membership.raft.status();
    let asked = status.members.iter().map(|member| async move {
        match member.id == membership.node {
            true => Some(membership.raft.view().features().allowed_level()),
            false => {
                let said = membership.peers.status(member, deadline).await;
                said.map(|said| said.feature_level)
            }
        }
    });
    let known: Option<Vec<u32>> = join_all(asked).await.into_iter().collect();
    known?.into_iter().min()
}
