//! Probes the members once a second, for metrics and autopilot.

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_raft_store::raft::MemberStatus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::membership::Membership;

/// The time between two rounds, and the longest wait for a response.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// One member in one round.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(crate) member: MemberStatus,
    /// How many versions it is behind this node; `None` if it is unreachable.
    pub(crate) lag: Option<u64>,
    pub(crate) has_health_error: bool,
}

/// Publishes each round until the node stops. A learner probes only voters, because learners can be many.
pub(crate) async fn probe(membership: Weak<Membership>, rounds: watch::Sender<Vec<Probe>>) {
    while let Some(here) = membership.upgrade() {
        let (deadline, members) = (Instant::now() + PROBE_INTERVAL, here.raft.status().members);
        let version = here.raft.view().version().get();
        let is_voter = members
            .iter()
            .any(|one| one.id == here.node && one.vote.counts());
        let probed = members
            .into_iter()
            .filter(|one| is_voter || one.vote.counts() || one.id == here.node);
        let probes = probed.map(async |member| {
            if member.id == here.node {
                return Probe {
                    member,
                    lag: Some(0),
                    has_health_error: false,
                };
            }
            let status = here.peers.status(&member, deadline).await;
            Probe {
                member,
                lag: status
                    .as_ref()
                    .map(|status| version.saturating_sub(status.version.get())),
                has_health_error: status.is_some_and(|status| status.complaint.is_some()),
            }
        });
        rounds.send_replace(join_all(probes).await);
        drop(here);
        sleep_until(deadline).await;
    }
}
