//! A real follower that receives hand-made consensus messages.

use openraft::EntryPayload;

use super::*;
use crate::consensus::raft::{Change, Raft, RaftOptions, RaftParts, Role};
use crate::consensus::types::{Membership, Payload, RaftEntry, RaftLogId, raft_log_id};
use crate::history::{HistoryOptions, MemoryHistory};
use crate::model::level::Features;
use crate::storage::disk::{MemoryDisk, Space};
use crate::storage::log::{LogId, LogIdentity, LogOptions, SegmentLog};
use crate::storage::snapshot_file::SnapshotStore;

struct NoPeers;

impl PeerTransport for NoPeers {
    fn call(
        &self,
        _: &Member,
        _: Rpc,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, CallError>> {
        Box::pin(std::future::pending())
    }
}

/// Node 2 of cluster 1.
async fn follower() -> Raft {
    let cluster = ClusterId::new(1);
    let disk = Arc::new(MemoryDisk::new());
    Raft::start(RaftParts {
        node: 2,
        cluster,
        options: RaftOptions::default(),
        log: Arc::new(
            SegmentLog::open(
                disk.clone(),
                LogOptions::default(),
                LogIdentity {
                    cluster: 1,
                    node: 2,
                },
            )
            .unwrap(),
        ),
        snapshots: SnapshotStore::open(disk).unwrap(),
        history: Arc::new(MemoryHistory::new(HistoryOptions::default())),
        transport: Arc::new(NoPeers),
        blocking: Blocking::Inline,
        space: Space::unbounded(),
        features: Features::THIS,
    })
    .await
    .unwrap()
}

fn id(term: u64, index: u64) -> RaftLogId {
    raft_log_id(LogId { term, index })
}

/// Sends the log of node 1, which leads term 1.
async fn append(raft: &Raft, payloads: Vec<EntryPayload<Payload, Membership>>, commit: RaftLogId) {
    let entries = (0..).zip(payloads).map(|(index, payload)| RaftEntry {
        log_id: id(1, index),
        payload,
    });
    let request = wire::AppendRequest {
        vote: RaftVote::new_committed(1, 1),
        prev_log_id: None,
        entries: entries.collect(),
        leader_commit: Some(commit),
    };
    let envelope = Envelope {
        cluster: raft.cluster(),
        from: 1,
        to: 2,
    };
    let body = encode(&(envelope, request)).unwrap();
    raft.serve(Rpc::Append, &body).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
}

#[tokio::test(start_paused = true)]
async fn a_joint_configuration_that_an_older_leader_left_is_completed() {
    let raft = follower().await;
    // Alone on both sides, so that it can be elected.
    let sides = vec![[2].into(), [2].into()];
    let members = std::collections::BTreeMap::from([1, 2].map(|id| (id, Member::default())));
    let joint = EntryPayload::Membership(Membership::new(sides, members).unwrap());
    append(&raft, vec![EntryPayload::Blank, joint], id(1, 1)).await;
    // The log has a thread of its own, which a paused clock does not wait for.
    let mut statuses = raft.statuses();
    let leads = statuses.wait_for(|status| status.role == Role::Leader);
    drop(leads.await.unwrap());
    assert_eq!(raft.status().change, Change::Halfway);
    raft.finish_change(&raft.turn().await).await.unwrap();
    assert_eq!(raft.status().change, Change::Settled);
    raft.shutdown().await;
}

#[test]
fn a_transfer_ends_only_the_lease_of_the_term_before() {
    let request = |leadership_transfer| wire::VoteRequest {
        vote: RaftVote::new(4, 2),
        last_log_id: None,
        leadership_transfer,
    };
    for (is_transfer, own, is_authorized) in [
        (true, RaftVote::new_committed(3, 1), true),
        (false, RaftVote::new_committed(3, 1), false),
        (true, RaftVote::new(3, 1), false),
        (true, RaftVote::new_committed(2, 1), false),
        (true, RaftVote::new_committed(4, 3), false),
    ] {
        let from = request(is_transfer)
            .received_by(own)
            .leadership_transfer_from;
        assert_eq!(from, is_authorized.then_some(own), "{own}");
    }
}
