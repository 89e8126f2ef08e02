//! Stops a node whose history differs from the cluster's, and keeps it stopped. (I4)
//!
//! Raft compares only the ids of entries. After a restart it could take the two histories for one, or elect this node.
//! So the reason stays in the data directory, which `pennon recover --survivor` still reads.

use std::time::Duration;

use pennon_cluster::cluster::health::Probe;
use pennon_raft_store::exposures::{Loss, LossCause};

use super::Shared;
use crate::core::Core;

const FILE: &str = "DIVERGED";
/// How long peers get to copy this node's events, and the record that some may be lost.
const HANDOVER: Duration = Duration::from_secs(3);
/// How long its peers then report it, which is longer than the usual scrape intervals.
const REPORTED_MS: u64 = 75_000;

/// Waits until this node has diverged, and says how that shows.
pub(super) async fn found(core: &Core) -> String {
    let mut rounds = core.probes.subscribe();
    tokio::select! {
        finding = core.raft.contradicted() => finding,
        Ok(_) = rounds.wait_for(|round| is_outvoted(round)) => {
            "a majority of the voters has another state at the same version, or lacks writes that this node has".into()
        }
    }
}

/// The members that differ from this node, or else 1 if one has just stopped for that. It stops between two scrapes.
pub(super) fn count(core: &Core) -> usize {
    let differing = core
        .probes
        .borrow()
        .iter()
        .filter(|probe| probe.is_diverged)
        .count();
    let is_recent = |loss: &Loss| {
        loss.cause == LossCause::Divergence && core.sharing.time_ms() < loss.until_ms + REPORTED_MS
    };
    let store = core.exposures().store();
    let has_stopped = store.is_ok_and(|store| store.losses("", None).iter().any(is_recent));
    differing.max(has_stopped.into())
}

/// One member that differs stops only itself, also if it leads.
fn is_outvoted(round: &[Probe]) -> bool {
    let voters = round.iter().filter(|probe| probe.member.vote.counts());
    voters.clone().filter(|probe| probe.is_diverged).count() > voters.count() / 2
}

impl Shared {
    /// Records the finding and stops consensus. Returns why the node stops.
    pub(super) async fn stop_diverged(&self, core: &Core, finding: String) -> String {
        self.write_marker(FILE, &finding).await;
        // An orderly shutdown takes long enough for an election.
        core.raft.shutdown().await;
        // The voter that forgot writes has also forgotten events, and this node may have their only copy.
        if let Ok(store) = core.exposures().store() {
            store.record_loss(&Loss::new(LossCause::Divergence, 0, core.sharing.time_ms()));
            core.draining.cancel();
            tokio::time::sleep(HANDOVER).await;
        }
        with_remedy(&finding)
    }

    /// Refuses a data directory that has diverged.
    pub(super) async fn check_not_diverged(&self) -> Result<(), String> {
        let finding = self.read_marker(FILE).await?;
        finding.map_or(Ok(()), |finding| Err(with_remedy(&finding)))
    }
}

fn with_remedy(finding: &str) -> String {
    format!(
        "this node has diverged from the cluster, probably because a member's data directory was restored from an \
         older copy: {finding}. To keep this node's state, stop all nodes and run pennon recover --survivor on its \
         directory; to accept the cluster's, replace this member, which loses the writes and events \
         that only it has"
    )
}
