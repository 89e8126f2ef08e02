//! A follower, with the test as its leader.

mod workers;

use super::*;
use crate::consensus::rpc::{SnapshotChunk, SnapshotReply};
use crate::consensus::state_machine::apply_to;
use crate::consensus::state_machine::write_records;
use crate::consensus::types::{StoredMembership, raft_log_id};
use crate::history::{HistoryOptions, MemoryHistory};
use crate::machine::Machine;
use crate::storage::disk::MemoryDisk;
use crate::storage::log::{Flushing, LogIdentity, LogOptions, SegmentLog};

const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;
const CLUSTER: u128 = 7;

struct Unreachable;

impl PeerTransport for Unreachable {
    fn call(
        &self,
        _: &Member,
        _: Rpc,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, CallError>> {
        Box::pin(async { Err(CallError::Unreachable("there are no peers".into())) })
    }
}

fn open_log(disk: &MemoryDisk) -> SegmentLog {
    let options = LogOptions {
        flushing: Flushing::Inline,
        segment_bytes: 64 << 10,
        ..LogOptions::default()
    };
    let identity = LogIdentity {
        cluster: CLUSTER,
        node: FOLLOWER,
    };
    SegmentLog::open(Arc::new(disk.clone()), options, identity).unwrap()
}

async fn follower(disk: &MemoryDisk) -> Raft {
    let parts = RaftParts {
        node: FOLLOWER,
        cluster: ClusterId::new(CLUSTER),
        options: RaftOptions::default(),
        log: Arc::new(open_log(disk)),
        snapshots: SnapshotStore::open(Arc::new(disk.clone())).unwrap(),
        history: Arc::new(MemoryHistory::new(HistoryOptions::default())),
        transport: Arc::new(Unreachable),
        blocking: Blocking::Inline,
        space: Space::unbounded(),
        features: Features::THIS,
    };
    Raft::start(parts).await.unwrap()
}

async fn send(raft: Raft, rpc: Rpc, message: impl Serialize) -> Bytes {
    let envelope = Envelope {
        cluster: ClusterId::new(CLUSTER),
        from: LEADER,
        to: FOLLOWER,
    };
    let body = encode(&(envelope, message)).unwrap();
    raft.serve(rpc, &body).await.unwrap()
}

/// The whole snapshot of a machine that has applied this entry.
fn snapshot_of(entry: &RaftEntry, vote: RaftVote) -> SnapshotChunk {
    let mut machine = Machine::new(ClusterId::new(CLUSTER));
    let history = MemoryHistory::new(HistoryOptions::default());
    apply_to(&mut machine, &history, entry).unwrap();
    let version = machine.version().get();
    let header = header_of(&machine, &StoredMembership::default()).unwrap();
    let mut out = SnapshotEncoder::new(Vec::new(), version, &header).unwrap();
    write_records(&machine, &history, &mut out).unwrap();
    SnapshotChunk {
        vote,
        version,
        offset: 0,
        bytes: out.finish().unwrap().0.into(),
        last: true,
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_snapshot_is_acknowledged_only_when_the_log_is_durable() {
    let disk = MemoryDisk::new();
    let raft = follower(&disk).await;
    let vote = RaftVote::new_committed(1, LEADER);
    let id = LogId { term: 1, index: 0 };
    let entry = RaftEntry {
        log_id: raft_log_id(id),
        payload: EntryPayload::Blank,
    };
    let append = |entries: Vec<RaftEntry>| wire::AppendRequest {
        vote,
        prev_log_id: None,
        leader_commit: entries.last().map(|entry| entry.log_id),
        entries,
    };
    // The vote is stored first, so that only the entry waits for the disk.
    send(raft.clone(), Rpc::Append, append(Vec::new())).await;
    disk.set_sync_time(Duration::from_millis(400));
    tokio::spawn(send(raft.clone(), Rpc::Append, append(vec![entry.clone()])));
    tokio::time::sleep(Duration::from_millis(10)).await;
    let durable = || open_log(&disk.crash_synced()).state().last;
    assert_eq!((raft.last_log(), durable()), (Some(id), None));

    let reply = send(raft.clone(), Rpc::Snapshot, snapshot_of(&entry, vote)).await;
    let reply: Result<SnapshotReply, String> = decode(&reply).unwrap();
    assert!(matches!(reply, Ok(SnapshotReply::Done(_))), "{reply:?}");
    assert_eq!(durable(), Some(id));
}
