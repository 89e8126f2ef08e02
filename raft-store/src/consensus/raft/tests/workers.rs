//! Nothing that an async worker calls waits for the disk. The thread of each test is its runtime's only worker.

use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use futures_util::FutureExt;
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2;
use openraft::storage::IOFlushed;
use openraft::{RaftLogReader, RaftNetworkFactory};

use super::*;
use crate::consensus::state_machine::SnapshotFile;
use crate::consensus::types::SnapshotMeta;
use crate::exposures::{Event, ExposureOptions, Exposures, Input};
use crate::history::SledHistory;
use crate::storage::disk::{Disk, DiskFile, Open};

const DEADLINE: Duration = Duration::from_secs(60);

/// Sees every call of a disk and its files.
#[derive(Default)]
struct Volume {
    worker: std::sync::OnceLock<ThreadId>,
    /// Locked for writing while the volume is frozen.
    freeze: RwLock<()>,
    calls: AtomicUsize,
}

impl Volume {
    fn disk(self: &Arc<Self>) -> Arc<dyn Disk> {
        Arc::new(Watched(self.clone(), MemoryDisk::new()))
    }

    /// From now on, a call on this thread panics.
    fn forbid_this_thread(&self) {
        self.worker.set(thread::current().id()).unwrap();
    }

    fn call(&self) {
        let is_worker = self.worker.get() == Some(&thread::current().id());
        assert!(!is_worker, "the worker called the disk");
        self.calls.fetch_add(1, Ordering::SeqCst);
        drop(self.freeze.read());
    }

    /// Freezes the volume, and returns what `check` gives while a call of `work` hangs on it.
    fn while_hanging<T: Send>(
        &self,
        work: impl FnOnce() + Send,
        check: impl FnOnce() -> T + Send,
    ) -> T {
        thread::scope(|scope| {
            let _frozen = self.freeze.write();
            let calls = self.calls.load(Ordering::SeqCst);
            scope.spawn(work);
            let began = std::time::Instant::now();
            while self.calls.load(Ordering::SeqCst) == calls {
                assert!(began.elapsed() < DEADLINE, "nothing called the disk");
                thread::sleep(Duration::from_millis(1));
            }
            let (sender, result) = std::sync::mpsc::channel();
            scope.spawn(move || drop(sender.send(check())));
            result
                .recv_timeout(DEADLINE)
                .expect("it waits for the disk")
        })
    }
}

struct Watched<T>(Arc<Volume>, T);

impl<T> Watched<T> {
    fn inner(&self) -> &T {
        self.0.call();
        &self.1
    }
}

impl Disk for Watched<MemoryDisk> {
    fn open(&self, path: &str, how: Open) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Watched(
            self.0.clone(),
            self.inner().open(path, how)?,
        )))
    }
    fn exists(&self, path: &str) -> io::Result<bool> {
        self.inner().exists(path)
    }
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.inner().list(dir)
    }
    fn remove(&self, path: &str) -> io::Result<()> {
        self.inner().remove(path)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner().rename(from, to)
    }
    fn create_dir_all(&self, dir: &str) -> io::Result<()> {
        self.inner().create_dir_all(dir)
    }
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.inner().sync_dir(dir)
    }
    fn free_bytes(&self) -> io::Result<Option<u64>> {
        self.inner().free_bytes()
    }
}

impl DiskFile for Watched<Box<dyn DiskFile>> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner().read_at(buf, offset)
    }
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.inner().write_at(bytes, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.inner().len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner().set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.inner().sync_data()
    }
    fn sync_all(&self) -> io::Result<()> {
        self.inner().sync_all()
    }
}

fn threaded_log(disk: Arc<dyn Disk>, options: LogOptions) -> Arc<SegmentLog> {
    let options = LogOptions {
        segment_bytes: 64 << 10,
        reserve_bytes: 0,
        ..options
    };
    let identity = LogIdentity {
        cluster: CLUSTER,
        node: FOLLOWER,
    };
    Arc::new(SegmentLog::open(disk, options, identity).unwrap())
}

fn threaded_adapter(disk: Arc<dyn Disk>, options: LogOptions) -> LogAdapter {
    let campaigns = Arc::new(Campaigns::new(FOLLOWER));
    LogAdapter::new(threaded_log(disk, options), Blocking::Threads, campaigns)
}

async fn threaded_follower(disk: Arc<dyn Disk>) -> Raft {
    let parts = RaftParts {
        node: FOLLOWER,
        cluster: ClusterId::new(CLUSTER),
        options: RaftOptions::default(),
        log: threaded_log(disk.clone(), LogOptions::default()),
        snapshots: SnapshotStore::open(disk.clone()).unwrap(),
        history: Arc::new(MemoryHistory::new(HistoryOptions::default())),
        transport: Arc::new(Unreachable),
        blocking: Blocking::Threads,
        space: Space::new(disk, 1 << 20),
        features: Features::THIS,
    };
    Raft::start(parts).await.unwrap()
}

fn blank(index: u64) -> RaftEntry {
    RaftEntry {
        log_id: raft_log_id(LogId { term: 1, index }),
        payload: EntryPayload::Blank,
    }
}

/// An adapter whose log has one durable entry.
async fn log_with_entry(volume: &Arc<Volume>, options: LogOptions) -> LogAdapter {
    let mut adapter = threaded_adapter(volume.disk(), options);
    volume.forbid_this_thread();
    adapter.append([blank(0)], IOFlushed::noop()).await.unwrap();
    // Calls are completed in order.
    adapter.truncate_after(Some(blank(0).log_id)).await.unwrap();
    adapter
}

#[tokio::test]
async fn free_space_is_measured_on_another_thread() {
    let volume = Arc::<Volume>::default();
    let memory = MemoryDisk::new();
    let raft = threaded_follower(Arc::new(Watched(volume.clone(), memory.clone()))).await;
    volume.forbid_this_thread();
    assert!(!raft.space().is_low());
    memory.set_capacity(Some(memory.used_bytes()));
    let began = Instant::now();
    while !raft.space().is_low() {
        assert!(began.elapsed() < DEADLINE, "the full disk was not noticed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn uncached_entries_are_read_on_another_thread() {
    let volume = Arc::<Volume>::default();
    let options = LogOptions {
        cache_bytes_max: 0,
        ..LogOptions::default()
    };
    let mut adapter = log_with_entry(&volume, options).await;
    let entries = adapter.try_get_log_entries(0..1).await.unwrap();
    assert_eq!(entries[0].log_id, blank(0).log_id);
}

#[test]
fn cached_entries_are_read_without_a_thread_switch() {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let volume = Arc::default();
    let log = log_with_entry(&volume, LogOptions::default());
    let mut adapter = runtime.unwrap().block_on(log);
    // Outside of a runtime, a blocking task would panic.
    let entries = adapter.try_get_log_entries(0..1).now_or_never();
    assert_eq!(entries.unwrap().unwrap().len(), 1);
}

#[test]
fn an_append_to_a_full_queue_yields_until_there_is_room() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let _context = runtime.enter();
    let volume = Arc::<Volume>::default();
    let options = LogOptions {
        queue_bytes_max: 0,
        ..LogOptions::default()
    };
    let mut adapter = threaded_adapter(volume.disk(), options);
    let frozen = volume.freeze.write();
    let first = adapter.append([blank(0)], IOFlushed::noop());
    first.now_or_never().unwrap().unwrap();
    let mut second = Box::pin(adapter.append([blank(1)], IOFlushed::noop()));
    assert!(second.as_mut().now_or_never().is_none());
    drop(frozen);
    runtime.block_on(second).unwrap();
}

impl PeerTransport for Raft {
    fn call(
        &self,
        _: &Member,
        rpc: Rpc,
        body: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, CallError>> {
        let raft = self.clone();
        Box::pin(async move { raft.serve(rpc, &body).await.map_err(CallError::Refused) })
    }
}

#[tokio::test]
async fn a_snapshot_is_sent_and_received_on_other_threads() {
    let volume = Arc::<Volume>::default();
    let follower = threaded_follower(volume.disk()).await;
    let vote = RaftVote::new_committed(1, LEADER);
    let store = SnapshotStore::open(volume.disk()).unwrap();
    let mut file = store.receive().unwrap();
    file.push(&snapshot_of(&blank(5), vote).bytes).unwrap();
    let version = file.finish().unwrap().version;
    let snapshot = openraft::Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: SnapshotFile { store, version },
    };
    let mut network = Network {
        cluster: follower.cluster(),
        node: LEADER,
        transport: Arc::new(follower.clone()),
        blocking: Blocking::Threads,
        settled: watch::channel(None).1,
        acknowledged: Arc::default(),
        campaigns: Arc::new(Campaigns::new(LEADER)),
    };
    let mut peer = network.new_client(FOLLOWER, &Member::default()).await;

    volume.forbid_this_thread();
    let sent = peer.full_snapshot(
        vote,
        snapshot,
        std::future::pending(),
        RPCOption::new(DEADLINE),
    );
    sent.await.unwrap();
    assert_eq!(follower.applied(5).await.unwrap().version().get(), version);
}

#[test]
fn the_history_takes_entries_while_its_thread_waits_for_the_disk() {
    let volume = Arc::<Volume>::default();
    let directory = tempfile::tempdir().unwrap();
    let options = HistoryOptions {
        space: Space::new(volume.disk(), 1),
        ..HistoryOptions::default()
    };
    let history = SledHistory::open(directory.path(), options)
        .unwrap()
        .into_history();
    let write = || {
        history.record(1, Vec::new());
        history.drain().unwrap();
    };
    volume.while_hanging(write, || history.record(2, Vec::new()));
    assert_eq!(history.drain().unwrap(), 2);
}

#[test]
fn the_event_store_reports_its_state_while_a_copied_event_waits_for_a_read() {
    let volume = Arc::<Volume>::default();
    let now = Duration::ZERO;
    let (store, _) = Exposures::open(volume.disk(), ExposureOptions::default(), now).unwrap();
    let copy = |period| {
        let batch = Input {
            events: vec![(Some(period), Event::exposure("id", "live", "on"))],
            ..Input::default()
        };
        store.ingest(&mut [batch], now).unwrap();
    };
    copy(1);
    // A copy from an earlier period makes the store read the event's chunk back.
    assert_eq!(
        volume.while_hanging(|| copy(0), || store.usage("live").retained),
        1
    );
}
