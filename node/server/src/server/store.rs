//! The data directory of a node: opened, identified, and what is in it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::net::BoxFuture;
use pennon_events::exposures::sharing::Sharing;
use pennon_fleet::context::RecordStore;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::directory;
use pennon_raft_store::disk::{Disk, RealDisk, Space};
use pennon_raft_store::exposures::{ExposureOptions, Exposures};
use pennon_raft_store::history::{History, HistoryOptions, LateHistory, MemoryHistory};
use pennon_raft_store::identity::{DirectoryLock, Identity};
use pennon_raft_store::log::{Flushing, LogOptions, SegmentLog};
use pennon_raft_store::raft::Blocking;
use pennon_raft_store::snapshot_file::SnapshotStore;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;

use super::{NODE_ID_MAX, NodeError, Storage};
use crate::workloads::{SavedKeys, Workloads, WorkloadsFile};

/// What Raft needs, and the turn of whoever opened it: the last of them, as it ends when the others are dropped.
type Opened = (
    SegmentLog,
    SnapshotStore,
    Arc<dyn History>,
    Identity,
    OwnedMutexGuard<()>,
);

/// The file with a relay's state.
pub(crate) const RELAY_FILE: &str = "relay-state";

/// The data directory, opened.
pub(crate) struct Store {
    pub(crate) disk: Arc<dyn Disk>,
    directory: Option<PathBuf>,
    pub(crate) blocking: Blocking,
    #[expect(dead_code, reason = "held for its Drop")]
    lock: Option<DirectoryLock>,
}

impl Store {
    pub(crate) async fn open(storage: Storage) -> Result<Self, NodeError> {
        match storage {
            Storage::Memory(disk) => Ok(Self {
                disk,
                directory: None,
                blocking: Blocking::Inline,
                lock: None,
            }),
            Storage::Directory(directory) => {
                let opened = tokio::task::spawn_blocking(move || {
                    let unwritable = |why: std::io::Error| {
                        NodeError(format!(
                            "cannot use the data directory {}: {why}; set --data to a writable directory",
                            directory.display()
                        ))
                    };
                    pennon_raft_store::disk::create_private_dir(&directory).map_err(unwritable)?;
                    let lock = DirectoryLock::acquire(&directory).map_err(NodeError::new)?;
                    let disk = RealDisk::new(&directory).map_err(unwritable)?;
                    let disk: Arc<dyn Disk> = Arc::new(disk);
                    let blocking = Blocking::Threads;
                    Ok(Self {
                        disk,
                        directory: Some(directory),
                        blocking,
                        lock: Some(lock),
                    })
                });
                opened.await.map_err(NodeError::new)?
            }
        }
    }

    /// Begins to verify the JWTs of workloads, whose keys are saved here.
    pub(crate) async fn start_workloads(
        &self,
        file: Option<WorkloadsFile>,
        clock: Arc<dyn Clock>,
        stop: &CancellationToken,
    ) -> Option<Arc<Workloads>> {
        let saved = SavedKeys {
            disk: self.disk.clone(),
            blocking: self.blocking,
            clock,
        };
        Some(Workloads::start(file?, saved, stop.clone()).await)
    }

    /// Refuses the directory of a node to a relay, and the reverse. `file` is one that only `owner` writes.
    pub(crate) fn refuse_if_of(&self, owner: &str, file: &str) -> Result<(), NodeError> {
        match self
            .directory
            .as_ref()
            .filter(|directory| directory.join(file).exists())
        {
            Some(directory) => Err(NodeError(format!(
                "{} is the data directory of {owner}; set --data to another one",
                directory.display()
            ))),
            None => Ok(()),
        }
    }

    /// Opens what Raft needs. Whoever asks for it may give up while a slow disk is at it: `turn` stays with the
    /// work, so that nobody else begins before it is over.
    pub(super) async fn open_log(
        &self,
        turn: OwnedMutexGuard<()>,
        mut identity: Identity,
        log: LogOptions,
        space: Space,
        unusable: watch::Sender<Option<String>>,
    ) -> Result<Opened, String> {
        let (disk, in_files, blocking) = (self.disk.clone(), self.directory.clone(), self.blocking);
        let opened = blocking.run(move || {
            let flushing = match blocking {
                Blocking::Threads => Flushing::Thread,
                Blocking::Inline => Flushing::Inline,
            };
            let options = LogOptions { flushing, ..log };
            let (log, snapshots) = directory::open(&disk, &mut identity, options, space.clone())
                .map_err(|why| why.to_string())?;
            let options = HistoryOptions {
                cluster: identity.cluster.map(ClusterId::new),
                space,
                ..HistoryOptions::default()
            };
            let history = open_history(disk, in_files, options, unusable)?;
            Ok::<_, String>((log, snapshots, history, identity, turn))
        });
        opened.await.map_err(|why| why.to_string())?
    }
}

/// The history in `state/` is opened in the background; `unusable` hears why it cannot be.
fn open_history(
    disk: Arc<dyn Disk>,
    directory: Option<PathBuf>,
    options: HistoryOptions,
    unusable: watch::Sender<Option<String>>,
) -> Result<Arc<dyn History>, String> {
    let Some(directory) = directory else {
        return Ok(Arc::new(MemoryHistory::new(options).on(disk)));
    };
    let tell = move |why| drop(unusable.send_replace(Some(why)));
    let late = LateHistory::of_directory(disk, directory.join("state"), options, tell);
    Ok(Arc::new(late.map_err(|why| why.to_string())?))
}

/// Exposures that cannot be used are set aside.
pub(super) fn open_exposures(
    disk: Arc<dyn Disk>,
    options: ExposureOptions,
    now: Duration,
) -> std::io::Result<Exposures> {
    let (store, why) = Exposures::open(disk, options, now)?;
    if let Some(why) = &why {
        tracing::error!(%why, "this node's exposure store is unusable; restoring it from the other nodes");
        match store.salvage(now) {
            Ok(events) => tracing::info!(events, "kept the intact events of the damaged files"),
            Err(why) => tracing::error!(%why, "cannot keep the intact events of the damaged files"),
        }
    } else if store.lacks_events() {
        tracing::error!(
            "this node has lost files of its exposure store, or their end; restoring them from the other nodes"
        );
    }
    Ok(store)
}

/// Reads who this directory belongs to, or makes it this node's.
pub(super) async fn identify(
    store: &Store,
    name: &str,
    random: &mut StdRng,
) -> Result<Identity, NodeError> {
    let (disk, name) = (store.disk.clone(), name.to_owned());
    let fresh = random.random_range(1..NODE_ID_MAX);
    let found = store
        .blocking
        .run(move || directory::identify(disk.as_ref(), &name, fresh));
    found.await.map_err(NodeError::new)?.map_err(NodeError::new)
}

/// The roster and the counts are kept in the files of the events.
pub(super) struct EventStore(pub(super) Arc<Sharing>);

impl RecordStore for EventStore {
    fn get(&self) -> Option<Arc<Exposures>> {
        // A failure of the store is the node's health error.
        self.0.store().ok()
    }

    fn opened(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.exposures.opened())
    }
}
