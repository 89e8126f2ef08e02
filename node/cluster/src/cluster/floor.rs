//! Raises a cluster to the [`FLOOR`], below which this release plans nothing. Every new cluster starts below it too.
//!
//! The leader ignores holds and silent members, because every write waits for this raise, and a kill switch must work while a
//! member is down. A hold protects nobody here: the previous release reads the floor, whatever level it holds.
//!
//! A member of an earlier release would stop at the raise, and a majority of them would take the cluster down. So a node that
//! meets one exits instead, and the others keep serving.

use std::time::Duration;

use futures_util::future::join_all;
use pennon_raft_store::level::{FLOOR, FLOOR_RELEASE};
use pennon_raft_store::raft::Role;
use tokio::time::{Instant, sleep, timeout};

use super::membership::Membership;
use super::upgrade;
use crate::peer::messages::Hello;

/// The longest wait for a member's greeting. One that takes longer counts as silent.
pub const GREETING_MAX: Duration = Duration::from_secs(1);

/// How long a round of greetings permits a raise.
const ROUND_VALIDITY: Duration = Duration::from_secs(1);

/// The pause after a round that led to no raise.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A running member does not support the floor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} runs a release before {FLOOR_RELEASE}. Upgrade to {FLOOR_RELEASE} first, \
     or stop all nodes and upgrade them together"
)]
pub struct OldMember {
    name: String,
}

/// Whether this node says that its cluster has reached the floor.
pub fn is_reached(hello: &Hello) -> bool {
    hello.cluster_level.is_some_and(|level| level >= FLOOR)
}

/// Checks the greetings of the members of a cluster that is below the floor, as far as this node knows.
///
/// # Errors
/// One of them does not support the floor, and none says that the cluster has reached it.
pub fn check_members(hellos: &[Hello]) -> Result<(), OldMember> {
    // Then this node only lags, and the old member stops by itself when it learns of the raise.
    if hellos.iter().any(is_reached) {
        return Ok(());
    }
    match hellos.iter().find(|hello| hello.feature_level < FLOOR) {
        Some(old) => Err(OldMember {
            name: old.member.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Returns once this node has applied the floor. It proposes the raise if it leads.
///
/// # Errors
/// It has met a member that does not support the floor, and must stop.
pub async fn reach(membership: &Membership) -> Result<(), OldMember> {
    let mut views = membership.raft.views();
    let rounds = async {
        loop {
            if let Err(old) = greet_and_raise(membership).await {
                return old;
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        // This fails only when consensus has stopped, which ends the node.
        _ = views.wait_for(|view| view.level() >= FLOOR) => Ok(()),
        old = rounds => Err(old),
    }
}

/// Followers greet too, so that a new leader can raise the level at once, without waiting for a silent member.
async fn greet_and_raise(membership: &Membership) -> Result<(), OldMember> {
    let members = membership.raft.status().members;
    let deadline = Instant::now() + GREETING_MAX;
    let others = members.iter().filter(|member| member.id != membership.node);
    let greetings = others.map(|member| async move {
        let hello = membership.peers.hello(&member.member, deadline).await?;
        // Another node may listen at that address by now.
        (hello.node == member.id).then_some(hello)
    });
    let hellos: Vec<Hello> = join_all(greetings).await.into_iter().flatten().collect();
    check_members(&hellos)?;

    // The raise needs a majority anyway. Knowing their releases ensures that the cluster survives it, even if the greeting
    // of a running old member was lost.
    let mut voters = 0;
    let mut known_voters = 0;
    for member in members.iter().filter(|member| member.vote.counts()) {
        voters += 1;
        if member.id == membership.node || hellos.iter().any(|hello| hello.node == member.id) {
            known_voters += 1;
        }
    }
    if known_voters <= voters / 2 {
        return Ok(());
    }

    let mut statuses = membership.raft.statuses();
    let elected = statuses.wait_for(|status| status.role == Role::Leader);
    let leads = matches!(timeout(ROUND_VALIDITY, elected).await, Ok(Ok(_)));
    if !leads {
        return Ok(());
    }
    // A new cluster goes to its level in one step, so that its first write does not race with a second raise.
    let mut level = FLOOR;
    if hellos.len() + 1 == members.len()
        && let Some(known) = upgrade::known_to_all(membership, Instant::now() + GREETING_MAX).await
    {
        level = level.max(known);
    }
    upgrade::raise(membership, level).await;
    Ok(())
}
