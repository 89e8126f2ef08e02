//! openraft's log traits over our [`LogStore`]. It decides only which calls wait for the disk.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::consensus::campaigns::Campaigns;
use crate::consensus::state_machine::Blocking;
use crate::consensus::types::{
    RaftEntry, RaftLogId, RaftVote, TypeConfig, from_log, log_id, raft_log_id, to_log,
};
use crate::storage::disk::is_out_of_files;
use crate::storage::log::{Done, FILES_PAUSE, LogEntry, LogStore};
use crate::storage::vote::Vote;

/// Most bytes handed to openraft in one read, so that a follower far behind is fed in pieces.
const READ_BYTES_MAX: usize = 4 << 20;

/// The last entry of the log while all of it is committed.
pub(crate) type Settled = watch::Receiver<Option<RaftLogId>>;

/// The log as openraft sees it.
#[derive(Clone)]
pub(crate) struct LogAdapter {
    store: Arc<dyn LogStore>,
    blocking: Blocking,
    campaigns: Arc<Campaigns>,
    settled: watch::Sender<Option<RaftLogId>>,
}

impl LogAdapter {
    pub(crate) fn new(
        store: Arc<dyn LogStore>,
        blocking: Blocking,
        campaigns: Arc<Campaigns>,
    ) -> Self {
        let settled = watch::Sender::new(None);
        Self {
            store,
            blocking,
            campaigns,
            settled,
        }
    }

    pub(crate) fn settled(&self) -> Settled {
        self.settled.subscribe()
    }

    /// Marks the vote as committed again after a restart, if the log shows that its candidate has led.
    ///
    /// An entry is stored only after a vote for its leader. If that was this node, it still leads only after a new election.
    pub(crate) fn recall_leader(&self) {
        let state = self.store.state();
        if let (Some(vote), Some(last)) = (state.vote, state.last)
            && vote.term == last.term
        {
            self.store.set_vote_committed(true);
        }
    }

    /// Runs one log operation and waits until it is durable.
    pub(crate) async fn durable(&self, start: impl FnOnce(&dyn LogStore, Done)) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        start(
            self.store.as_ref(),
            Box::new(move |result| {
                let _ = tx.send(result);
            }),
        );
        rx.await
            .unwrap_or_else(|_| Err(io::Error::other("the log has stopped")))
    }

    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        // Every write reads its own entry back, so cached entries must not cost a thread switch.
        let entries = match self.store.read_cached(from, to, bytes_max) {
            Some(entries) => entries,
            None => self.read_files(from, to, bytes_max).await?,
        };
        entries
            .into_iter()
            .map(|entry| from_log(entry).map_err(io::Error::other))
            .collect()
    }

    /// Reads on a blocking thread, and retries while the process is out of file descriptors.
    async fn read_files(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        loop {
            let store = self.store.clone();
            let read = self.blocking.run(move || store.read(from, to, bytes_max));
            match read.await? {
                Err(why) if is_out_of_files(&why) => tokio::time::sleep(FILES_PAUSE).await,
                read => return read,
            }
        }
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(&index) => index,
        Bound::Excluded(&index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(&index) => index.saturating_add(1),
        Bound::Excluded(&index) => index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogAdapter {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        self.read(start, end, READ_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.store.state().vote.and_then(|vote| {
            let leader = vote.voted_for?;
            Some(match vote.committed {
                true => RaftVote::new_committed(vote.term, leader),
                false => RaftVote::new(vote.term, leader),
            })
        }))
    }
}

impl RaftLogStorage<TypeConfig> for LogAdapter {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.store.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(raft_log_id),
            last_log_id: state.last.map(raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let vote = Vote {
            term: vote.leader_id.term,
            voted_for: Some(vote.leader_id.voted_for),
            committed: vote.committed,
        };
        let stored = self.store.state().vote;
        self.campaigns.on_vote(stored, vote);
        // Raft needs the term and the candidate, and the call that stored them has waited for both slots. (I9)
        if stored.is_some_and(|old| (old.term, old.voted_for) == (vote.term, vote.voted_for)) {
            self.store.set_vote_committed(vote.committed);
            return Ok(());
        }
        let began = Instant::now();
        self.campaigns.on_vote_write_began();
        self.durable(|store, done| store.save_vote(vote, done))
            .await?;
        self.campaigns.on_vote_stored(vote.term, began);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        let id = committed.as_ref().map(log_id);
        self.store.save_committed(id);
        if self.store.state().last == id {
            self.settled.send_replace(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        let state = self.store.state();
        // The record of what is committed may be newer than a tail that was cut.
        Ok(state.committed.min(state.last).map(raft_log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Result<Vec<_>, _> = entries.into_iter().map(|entry| to_log(&entry)).collect();
        self.settled.send_if_modified(|settled| {
            *settled = None;
            // Nobody waits for that.
            false
        });
        // Only the Raft core appends, so the queue cannot fill up again between this wait and the call below.
        if self.store.is_queue_full() {
            let store = self.store.clone();
            self.blocking.run(move || store.wait_for_queue()).await?;
        }
        // I9: openraft counts this node towards the quorum only after the callback says Ok.
        let entries = entries.map_err(io::Error::other)?;
        let term = entries.last().map_or(0, |entry| entry.id.term);
        let campaigns = self.campaigns.clone();
        let done = move |result| {
            campaigns.on_entry_stored(term);
            callback.io_completed(result);
        };
        self.store.append(entries, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        let last = last_log_id.as_ref().map(log_id);
        self.durable(|store, done| store.truncate_after(last, done))
            .await
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        let upto = log_id(&upto);
        let last = self.store.state().last;
        // After a snapshot was installed, the log must begin behind it for good before anything builds on that.
        if last.is_none_or(|last| last.index < upto.index) {
            return self.durable(|store, done| store.purge(upto, done)).await;
        }
        // I16: the Raft core sends no heartbeat while it waits, and a purge takes four syncs, so on slow disks each one
        // could depose the leader. Nothing depends on this one: a crash only leaves entries that the snapshot covers.
        // A failure stops the log, which reports it and fails its next call.
        self.store.purge(upto, Box::new(|_| {}));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    //! openraft's own storage suite, over the real log, snapshot files and history.

    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};
    use tempfile::TempDir;

    use super::*;
    use crate::consensus::state_machine::StateMachine;
    use crate::history::{HistoryOptions, MemoryHistory};
    use crate::model::command::ClusterId;
    use crate::storage::disk::{Disk, Fault, FaultAt, MemoryDisk, RealDisk};
    use crate::storage::log::{Flushing, LogId, LogIdentity, LogOptions, SegmentLog};
    use crate::storage::snapshot_file::SnapshotStore;

    fn build(disk: Arc<dyn Disk>, flushing: Flushing) -> (LogAdapter, StateMachine) {
        let options = LogOptions {
            flushing,
            segment_bytes: 64 << 10,
            ..LogOptions::default()
        };
        let log = SegmentLog::open(
            disk.clone(),
            options,
            LogIdentity {
                cluster: 7,
                node: 0,
            },
        )
        .unwrap();
        let snapshots = SnapshotStore::open(disk).unwrap();
        let history = Arc::new(MemoryHistory::new(HistoryOptions::default()));
        let (machine, _) = StateMachine::open(
            ClusterId::new(7),
            None,
            snapshots,
            history,
            Blocking::Inline,
            crate::storage::disk::Space::unbounded(),
            crate::model::level::Features::THIS,
        )
        .unwrap();
        let campaigns = Arc::new(Campaigns::new(0));
        (
            LogAdapter::new(Arc::new(log), Blocking::Inline, campaigns),
            machine,
        )
    }

    /// How long a purge up to `index` holds the caller, on a slow disk whose log ends at index 2.
    async fn time_of_purge(index: u64) -> std::time::Duration {
        let disk = MemoryDisk::new();
        let (mut log, _) = build(Arc::new(disk.clone()), Flushing::Inline);
        let entries = (0..3).map(|index| LogEntry {
            id: LogId { term: 1, index },
            payload: vec![0].into(),
        });
        let append = |store: &dyn LogStore, done| store.append(entries.collect(), done);
        log.durable(append).await.unwrap();
        disk.set_sync_time(std::time::Duration::from_secs(2));
        let (upto, began) = (LogId { term: 1, index }, Instant::now());
        log.purge(raft_log_id(upto)).await.unwrap();
        assert_eq!(log.store.state().purged, Some(upto));
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_within_the_log_does_not_hold_up_heartbeats() {
        assert!(time_of_purge(2).await.is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_past_the_end_of_the_log_awaits_its_sync() {
        assert_eq!(time_of_purge(3).await.as_secs(), 2);
    }

    fn reopen(disk: MemoryDisk) -> LogAdapter {
        build(Arc::new(disk), Flushing::Inline).0
    }

    #[tokio::test(start_paused = true)]
    async fn learning_that_the_candidate_has_won_needs_no_sync() {
        let disk = MemoryDisk::new();
        let mut log = reopen(disk.clone());
        log.save_vote(&RaftVote::new(3, 2)).await.unwrap();
        disk.set_sync_time(std::time::Duration::from_secs(2));
        let began = Instant::now();
        log.save_vote(&RaftVote::new_committed(3, 2)).await.unwrap();
        assert!(began.elapsed().is_zero());
        assert!(log.store.state().vote.unwrap().committed);
    }

    #[tokio::test]
    async fn a_restart_recalls_the_leader_only_from_an_entry_of_its_term() {
        for (entry_term, candidate, expected) in [(3, 2, true), (2, 2, false), (3, 0, true)] {
            let disk = MemoryDisk::new();
            let mut log = reopen(disk.clone());
            log.save_vote(&RaftVote::new(3, candidate)).await.unwrap();
            let entry = LogEntry {
                id: LogId {
                    term: entry_term,
                    index: 0,
                },
                payload: vec![0].into(),
            };
            let append = |store: &dyn LogStore, done| store.append(vec![entry], done);
            log.durable(append).await.unwrap();
            let log = reopen(disk.crash_synced());
            log.recall_leader();
            assert_eq!(log.store.state().vote.unwrap().committed, expected);
        }
    }

    /// The power fails at each write and sync of three elections, and then either slot is damaged.
    #[tokio::test]
    async fn no_power_cut_and_no_damaged_slot_allows_a_second_vote() {
        let votes = [
            RaftVote::new(1, 0),
            RaftVote::new_committed(1, 0),
            RaftVote::new(2, 1),
            // Another candidate has won the same term.
            RaftVote::new_committed(2, 2),
            RaftVote::new(3, 1),
            RaftVote::new_committed(3, 1),
        ];
        let promise = |vote: &RaftVote| (vote.leader_id.term, vote.leader_id.voted_for);
        for cut in 1.. {
            let disk = MemoryDisk::new();
            let mut log = reopen(disk.clone());
            disk.fail(Fault {
                at: FaultAt::Any,
                nth: cut,
                errno: 5,
                sticky: true,
            });
            let mut acknowledged = 0_usize;
            while acknowledged < votes.len() && log.save_vote(&votes[acknowledged]).await.is_ok() {
                acknowledged += 1;
            }
            // The last one that was acknowledged, or the one that was being saved.
            let allowed = [acknowledged.checked_sub(1), Some(acknowledged)];
            let allowed = allowed.map(|place| votes.get(place?).map(promise));
            for damaged in ["hard/a", "hard/b"] {
                for image in [disk.crash_synced(), disk.copy()] {
                    image.overwrite(damaged, &[1; 128]);
                    let identity = LogIdentity {
                        cluster: 7,
                        node: 0,
                    };
                    let opened = SegmentLog::open(Arc::new(image), LogOptions::default(), identity);
                    let Ok(opened) = opened else {
                        // The cut has torn the other slot. A node that does not start casts no vote.
                        assert!(acknowledged < votes.len());
                        continue;
                    };
                    let found = opened.state().vote;
                    let found = found.map(|vote| (vote.term, vote.voted_for.unwrap()));
                    assert!(found.is_some() || acknowledged == 0, "cut {cut}");
                    assert!(allowed.contains(&found), "cut {cut}, {damaged}: {found:?}");
                }
            }
            if acknowledged == votes.len() {
                assert_eq!(cut, 17, "four promises, each written and synced twice");
                return;
            }
        }
    }

    struct OnDisk;

    impl StoreBuilder<TypeConfig, LogAdapter, StateMachine, TempDir> for OnDisk {
        async fn build(
            &self,
        ) -> Result<(TempDir, LogAdapter, StateMachine), StorageError<TypeConfig>> {
            let dir = tempfile::tempdir().unwrap();
            let (log, machine) = build(
                Arc::new(RealDisk::new(dir.path()).unwrap()),
                Flushing::Thread,
            );
            Ok((dir, log, machine))
        }
    }

    struct InMemory;

    impl StoreBuilder<TypeConfig, LogAdapter, StateMachine, ()> for InMemory {
        async fn build(&self) -> Result<((), LogAdapter, StateMachine), StorageError<TypeConfig>> {
            let (log, machine) = build(Arc::new(MemoryDisk::new()), Flushing::Inline);
            Ok(((), log, machine))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn openrafts_storage_suite_passes_on_disk() {
        Suite::test_all(OnDisk).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn openrafts_storage_suite_passes_in_memory() {
        Suite::test_all(InMemory).await.unwrap();
    }
}
