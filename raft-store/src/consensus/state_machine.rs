//! openraft's state machine traits over the pure [`Machine`], the snapshot files and the history.
//!
//! Order in `apply`: change the machine, queue the history, publish the view, then answer; so
//! whoever hears an answer finds at least that version in the view. A snapshot is taken from a
//! clone, on a blocking thread, and its file is durable before openraft hears of it, so the log is
//! never purged past what is on disk.

use std::any::Any;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bincode::Options;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::consensus::replay_cost;
use crate::consensus::types::{
    RaftEntry, RaftLogId, Response, SnapshotMeta, StoredMembership, TypeConfig, log_id, raft_log_id,
};
use crate::history::{History, HistoryRecord, Keep, spared};
use crate::machine::{
    Applied, Entry, Machine, MachineHead, MachineView, SnapshotRecord, is_costly, is_large,
};
use crate::model::command::{Change, ClusterId};
use crate::model::level::{Features, TooOld};
use crate::model::line::Line;
use crate::storage::codec;
use crate::storage::directory::{check_reach, newest_snapshot, not_loaded};
use crate::storage::disk::{Space, is_full, is_out_of_files};
use crate::storage::log::LogId;
use crate::storage::snapshot_file::{SnapshotEncoder, SnapshotReader, SnapshotStore};

const HEADER_FORMAT: u8 = 1;

/// Between two looks whether there is space for a snapshot.
const SPACE_PAUSE: Duration = Duration::from_secs(1);

/// Entries that are applied before readers see them, at most. A view shares what it holds with the machine, so the entry
/// behind it copies what it changes: with large change sets a third of their time.
const UNSEEN_MAX: u32 = 16;

/// Bytes copied at once from one snapshot file to another.
const COPY_LEN: usize = 1 << 20;

/// Where blocking work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocking {
    /// On tokio's blocking threads.
    Threads,
    /// At once, in the caller: for simulations over memory, where a second thread would race time.
    Inline,
}

type AnyResult = Box<dyn Any + Send>;

impl Blocking {
    /// Runs one piece of blocking work.
    ///
    /// # Errors
    /// When the work panics.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let result = self.run_boxed(Box::new(|| Box::new(work()))).await?;
        let Ok(result) = result.downcast() else {
            unreachable!("the work returns a T");
        };
        Ok(*result)
    }

    /// Not generic, because tokio compiles a whole task for each type of closure and result.
    async fn run_boxed(self, work: Box<dyn FnOnce() -> AnyResult + Send>) -> io::Result<AnyResult> {
        match self {
            Self::Inline => Ok(work()),
            Self::Threads => tokio::task::spawn_blocking(work)
                .await
                .map_err(io::Error::other),
        }
    }
}

pub(crate) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// A snapshot as openraft passes it around: a complete, durable file and where it is.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) store: SnapshotStore,
    pub(crate) version: u64,
}

impl SnapshotFile {
    pub(crate) fn open(&self) -> io::Result<SnapshotReader> {
        self.store
            .open_version(self.version)
            .map_err(io::Error::other)
    }
}

#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    head: MachineHead,
    membership: StoredMembership,
}

/// What the state machine and its snapshot builders share.
pub(crate) struct Shared {
    pub(crate) snapshots: SnapshotStore,
    pub(crate) history: Arc<dyn History>,
    pub(crate) blocking: Blocking,
    pub(crate) space: Space,
    views: watch::Sender<MachineView>,
    current: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
    /// Whether another one is being made in the place of a damaged one.
    is_remaking: AtomicBool,
    /// The size of the latest snapshot.
    snapshot_bytes: AtomicU64,
    /// The index up to which the log is no longer needed.
    pub(crate) purgeable: watch::Sender<u64>,
}

impl Shared {
    /// Does what needs space, as [`with_space`].
    async fn with_space<T: Send + 'static>(
        &self,
        what: &str,
        work: impl Fn() -> io::Result<T> + Clone + Send + 'static,
    ) -> io::Result<T> {
        with_space(self.blocking, &self.space, what, work).await
    }

    fn current(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }

    /// Has others get this snapshot, unless there is a newer one: a leader's can come while one is being built here,
    /// and then the log is purged up to that.
    fn set_current(&self, meta: SnapshotMeta, file: SnapshotFile) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let is_older = |(known, _): &(SnapshotMeta, _)| meta.last_log_id < known.last_log_id;
        if !current.as_ref().is_some_and(is_older) {
            *current = Some((meta, file));
        }
    }
}

/// Does what needs space and files, again and again while there are none: openraft would take the
/// failure for the end of the storage. The log goes on in space of its own meanwhile.
async fn with_space<T: Send + 'static>(
    blocking: Blocking,
    space: &Space,
    what: &str,
    work: impl Fn() -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<T> {
    let mut told = false;
    loop {
        match blocking.run(work.clone()).await? {
            Err(error) if (is_full(&error) || is_out_of_files(&error)) && !space.has_ended() => {
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(%error, what, "waiting until the disk has space and files can be opened");
                }
                tokio::time::sleep(SPACE_PAUSE).await;
            }
            done => return done,
        }
    }
}

/// The state machine as openraft sees it.
pub(crate) struct StateMachine {
    /// The cost of the entries since the latest snapshot began.
    replay: Duration,
    /// Changes whenever that cost calls for another.
    pub(crate) snapshot_due: watch::Sender<()>,
    machine: Machine,
    membership: StoredMembership,
    shared: Arc<Shared>,
}

impl StateMachine {
    /// Loads the newest whole snapshot, or starts empty when the log was never purged, and brings the
    /// history in line with it.
    pub(crate) fn open(
        cluster: ClusterId,
        purged: Option<LogId>,
        snapshots: SnapshotStore,
        history: Arc<dyn History>,
        blocking: Blocking,
        space: Space,
        features: Features,
    ) -> io::Result<(Self, watch::Receiver<MachineView>)> {
        let newest = newest_snapshot(&snapshots, purged).map_err(io::Error::other)?;
        let (machine, membership, current) = match &newest {
            None => {
                let machine = Machine::new(cluster).with_features(features);
                (machine, StoredMembership::default(), None)
            }
            Some(reader) => {
                let (machine, membership) = load(cluster, reader, features)
                    .map_err(|e| io::Error::other(not_loaded(reader, &e)))?;
                let file = SnapshotFile {
                    store: snapshots.clone(),
                    version: reader.version(),
                };
                let meta = meta_of(&machine, &membership);
                (machine, membership, Some((meta, file)))
            }
        };
        check_reach(machine.applied(), purged).map_err(io::Error::other)?;
        let applied = machine.applied().map_or(0, |id| id.index);
        let snapshot_bytes = newest.as_ref().map_or(0, SnapshotReader::len_bytes).into();
        let keep = Keep::by(&machine);
        history.begin(
            applied,
            Box::new(move |history| match &newest {
                Some(reader) => {
                    history.keep(keep);
                    refill(history, applied, reader)
                }
                None => Ok(()),
            }),
        )?;
        let (views, receiver) = watch::channel(Arc::new(machine.clone()));
        let shared = Arc::new(Shared {
            snapshots,
            history,
            blocking,
            space,
            views,
            current: Mutex::new(current),
            is_remaking: AtomicBool::new(false),
            snapshot_bytes,
            purgeable: watch::Sender::default(),
        });
        Ok((
            Self {
                replay: Duration::ZERO,
                snapshot_due: watch::Sender::default(),
                machine,
                membership,
                shared,
            },
            receiver,
        ))
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    async fn apply_entry(&mut self, entry: RaftEntry) -> io::Result<(Response, Duration)> {
        if let Some(membership) = entry.payload.get_membership() {
            self.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
        if !matches!(&entry.payload, EntryPayload::Normal(payload) if is_costly(&payload.0)) {
            return apply_to(&mut self.machine, self.shared.history.as_ref(), &entry);
        }
        // On another thread, so that this node goes on acknowledging the next entry. After an error nothing more is
        // applied or published, so the empty machine is never seen.
        let empty = Machine::new(self.machine.cluster());
        let mut machine = std::mem::replace(&mut self.machine, empty);
        let history = self.shared.history.clone();
        let apply = move || (apply_to(&mut machine, history.as_ref(), &entry), machine);
        let response;
        (response, self.machine) = self.shared.blocking.run(apply).await?;
        response
    }

    fn publish(&self) {
        // One view is one version: whole change sets, never a part (I3).
        self.shared
            .views
            .send_replace(Arc::new(self.machine.clone()));
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        Ok((
            self.machine.applied().map(raft_log_id),
            self.membership.clone(),
        ))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut unseen = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if self.shared.history.is_full() {
                self.publish(); // That may take long.
                let history = self.shared.history.clone();
                let blocking = self.shared.blocking;
                blocking.run(move || history.wait_for_room()).await?;
                // A simulation has no thread that could wait.
                while matches!(blocking, Blocking::Inline) && self.shared.history.is_full() {
                    tokio::time::sleep(crate::storage::disk::FROZEN_PAUSE).await;
                }
            }
            let (response, cost) = self.apply_entry(entry).await?;
            self.replay += cost;
            unseen += 1;
            // Whoever is answered finds what the answer is about.
            if responder.is_some() || unseen >= UNSEEN_MAX {
                self.publish();
                unseen = 0;
            }
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        if unseen > 0 {
            self.publish();
        }
        if replay_cost::is_snapshot_due(
            self.replay,
            self.shared.snapshot_bytes.load(Ordering::Relaxed),
        ) {
            self.snapshot_due.send_replace(());
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.replay = Duration::ZERO;
        Builder {
            machine: self.machine.clone(),
            membership: self.membership.clone(),
            shared: self.shared.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: SnapshotFile,
    ) -> Result<(), io::Error> {
        let shared = self.shared.clone();
        let (cluster, features) = (self.machine.cluster(), self.machine.features());
        let install = {
            let (shared, file) = (shared.clone(), file.clone());
            move || {
                let reader = file.open()?;
                adopt(&shared.snapshots, &reader)?;
                shared
                    .snapshot_bytes
                    .store(reader.len_bytes(), Ordering::Relaxed);
                let loaded = load(cluster, &reader, features)?;
                let applied = loaded.0.applied().map_or(0, |id| id.index);
                shared.space.check_floor()?;
                shared.history.keep(Keep::by(&loaded.0));
                refill(shared.history.as_ref(), applied, &reader)?;
                io::Result::Ok(loaded)
            }
        };
        let (machine, membership) = shared.with_space("installing a snapshot", install).await?;
        (self.machine, self.membership) = (machine, membership);
        self.replay = Duration::ZERO;
        let file = SnapshotFile {
            store: shared.snapshots.clone(),
            ..file
        };
        shared.set_current(meta.clone(), file);
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        let Some((meta, snapshot)) = self.shared.current() else {
            return Ok(None);
        };
        // Somebody waits for it, and there is no other one for perhaps months. Until there is, sending this one fails and
        // is tried again. Apart, because nothing is applied while this is being answered.
        let shared = self.shared.clone();
        if snapshot.store.is_damaged(snapshot.version)
            && !shared.is_remaking.swap(true, Ordering::AcqRel)
        {
            tracing::warn!(
                version = snapshot.version,
                "the snapshot is damaged; creating a new one"
            );
            let mut builder = self.get_snapshot_builder().await;
            tokio::spawn(async move {
                if let Err(why) = builder.build_snapshot().await {
                    tracing::warn!(%why, "there is no other snapshot yet");
                }
                shared.is_remaking.store(false, Ordering::Release);
            });
        }
        Ok(Some(RaftSnapshot { meta, snapshot }))
    }
}

/// Writes one snapshot from a clone.
pub(crate) struct Builder {
    machine: Machine,
    membership: StoredMembership,
    shared: Arc<Shared>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let meta = meta_of(&self.machine, &self.membership);
        let (machine, membership) = (self.machine.clone(), self.membership.clone());
        let shared = self.shared.clone();
        let previous = self.shared.current();
        let (file, kept) = self
            .shared
            .with_space("taking a snapshot", move || {
                let file = write(&machine, &membership, &shared)?;
                Ok((file, shared.snapshots.list()?))
            })
            .await?;
        self.shared.set_current(meta.clone(), file.clone());
        // I9: if the new file turns out to be damaged, the previous one and the log after it have everything. A previous
        // one that was found damaged is gone, and the log must still reach the one before it.
        if let Some((previous, older)) = previous
            && let Some(last) = previous.last_log_id
            && older.version < file.version
            && kept.contains(&older.version)
        {
            self.shared.purgeable.send_replace(last.index);
        }
        Ok(RaftSnapshot {
            meta,
            snapshot: file,
        })
    }
}

/// Applies an entry to a machine and hands what it changed to the history. Also returns its estimated cost.
///
/// # Errors
/// The entry raised the feature level beyond what this release knows: what comes after it may be
/// unreadable here, so nothing more is applied.
pub(crate) fn apply_to(
    machine: &mut Machine,
    history: &dyn History,
    entry: &RaftEntry,
) -> io::Result<(Response, Duration)> {
    let id = log_id(&entry.log_id);
    let level = machine.level();
    let rules = machine.rules();
    let large = rules
        .patches_history
        .then(|| machine.large_values().clone());
    let Applied {
        version,
        answer,
        changes,
    } = match &entry.payload {
        EntryPayload::Normal(payload) => machine.apply(id, Entry::Command(&payload.0)),
        EntryPayload::Blank | EntryPayload::Membership(_) => machine.apply(id, Entry::Blank),
    };
    check_level(machine)?; // I4
    history.keep(Keep::by(machine));
    if id.index > history.applied() {
        let records = changes.iter().filter_map(|change| {
            let omits_value = large.is_some() && change.value.as_deref().is_some_and(is_large);
            let replaced = large.as_ref().and_then(|large| large.get(&change.object));
            history_record(change, omits_value, replaced.map(|value| &**value))
        });
        let mut records = Vec::from_iter(records);
        if level < machine.level() && machine.rules().spares_trimmed_values {
            let is_first = !rules.spares_trimmed_values;
            records.extend(spared::at_raise(machine, history, is_first)?);
        }
        history.record(id.index, records);
    }
    Ok((Response { version, answer }, replay_cost::of(&changes)))
}

/// Checks that this release knows the level that the cluster is at.
fn check_level(machine: &Machine) -> io::Result<()> {
    let known = machine.features().check(machine.level());
    known.map_err(|why: TooOld| io::Error::new(io::ErrorKind::Unsupported, why))
}

fn meta_of(machine: &Machine, membership: &StoredMembership) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: machine.applied().map(raft_log_id),
        last_membership: membership.clone(),
    }
}

/// The meta of a complete snapshot file.
pub(crate) fn read_meta(cluster: ClusterId, reader: &SnapshotReader) -> io::Result<SnapshotMeta> {
    let header = read_header(cluster, reader)?;
    Ok(SnapshotMeta {
        last_log_id: header.head.applied_id().map(raft_log_id),
        last_membership: header.membership,
    })
}

fn read_header(cluster: ClusterId, reader: &SnapshotReader) -> io::Result<SnapshotHeader> {
    let header = any_header(reader)?;
    if header.head.cluster != cluster {
        let found = header.head.cluster;
        let text = format!("the snapshot belongs to cluster {found}, this node to {cluster}");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(header)
}

fn write(
    machine: &Machine,
    membership: &StoredMembership,
    shared: &Shared,
) -> io::Result<SnapshotFile> {
    let version = machine.version().get();
    let header = header_of(machine, membership)?;
    let mut writer = shared.snapshots.create(version, &header)?;
    // First: when the history waits for space, all of this is done again.
    shared.history.drain()?;
    write_records(machine, shared.history.as_ref(), writer.encoder())?;
    shared
        .snapshot_bytes
        .store(writer.finish()?.bytes, Ordering::Relaxed);
    Ok(SnapshotFile {
        store: shared.snapshots.clone(),
        version,
    })
}

/// The header of a snapshot.
pub(crate) fn header_of(machine: &Machine, membership: &StoredMembership) -> io::Result<Bytes> {
    let header = SnapshotHeader {
        head: machine.head(),
        membership: membership.clone(),
    };
    codec::encode(HEADER_FORMAT, &header).map_err(io::Error::other)
}

/// The machine, then the history up to its version.
pub(crate) fn write_records<W: io::Write>(
    machine: &Machine,
    history: &dyn History,
    out: &mut SnapshotEncoder<W>,
) -> io::Result<()> {
    for record in machine.records() {
        out.push(&record_bytes(&record)?)?;
    }
    for deleted in &machine.deletions {
        out.push(
            &[
                DELETIONS_TAG,
                &codec::encode(1, &deleted).map_err(io::Error::other)?,
            ]
            .concat(),
        )?;
    }
    for creation in &machine.creations {
        let body = codec::encode(1, &creation).map_err(io::Error::other)?;
        out.push(&[CREATION_TAG, &body].concat())?;
    }
    history.for_each_up_to(machine.version().get(), &mut |line: HistoryRecord| {
        let body = match line.version {
            spared::VERSION => machine.rules().spares_trimmed_values.then_some(line.body),
            _ => Some(line.body),
        };
        let Some(body) = body else {
            return Ok(());
        };
        let line = SnapshotRecord::History(line.object, line.version, body);
        out.push(&record_bytes(&line)?)
    })
}

/// Copies a snapshot into this node's own store, unless it was received there.
fn adopt(own: &SnapshotStore, reader: &SnapshotReader) -> io::Result<()> {
    if own.list()?.contains(&reader.version()) {
        return Ok(());
    }
    let mut copy = own.receive()?;
    let mut offset = 0;
    let mut piece = vec![0; COPY_LEN];
    loop {
        let read = reader.read_raw(offset, &mut piece)?;
        if read == 0 {
            return copy.finish().map(drop).map_err(io::Error::other);
        }
        copy.push(&piece[..read])?;
        offset += read as u64;
    }
}

fn any_header(reader: &SnapshotReader) -> io::Result<SnapshotHeader> {
    parse_header(reader.header())
}

fn parse_header(bytes: &[u8]) -> io::Result<SnapshotHeader> {
    codec::decode(HEADER_FORMAT, bytes).map_err(io::Error::other)
}

/// What a header holds.
#[cfg(test)]
pub(crate) fn any_header_of(bytes: &[u8]) -> io::Result<(MachineHead, StoredMembership)> {
    let header = parse_header(bytes)?;
    Ok((header.head, header.membership))
}

fn load(
    cluster: ClusterId,
    reader: &SnapshotReader,
    features: Features,
) -> io::Result<(Machine, StoredMembership)> {
    let header = read_header(cluster, reader)?;
    let machine = load_machine(&header.head, reader, features)?;
    Ok((machine, header.membership))
}

/// The scalars of a snapshot, of whichever cluster.
pub(crate) fn head_of(reader: &SnapshotReader) -> io::Result<MachineHead> {
    Ok(any_header(reader)?.head)
}

/// The members in a snapshot, of whichever cluster.
pub(crate) fn membership_of(reader: &SnapshotReader) -> io::Result<StoredMembership> {
    Ok(any_header(reader)?.membership)
}

/// The machine of a snapshot, of whichever cluster.
pub(crate) fn load_machine(
    head: &MachineHead,
    reader: &SnapshotReader,
    features: Features,
) -> io::Result<Machine> {
    let mut machine = Machine::from_head(head).with_features(features);
    for record in reader.records() {
        match parse_record(&record.map_err(io::Error::other)?)? {
            Record::Untagged(SnapshotRecord::History(..)) => break, // The machine's records come first.
            Record::Untagged(record) => machine.load(record),
            Record::Deletions(environment, count) => {
                machine.deletions.insert(environment, count);
            }
            Record::Creation(flag, creation) => {
                machine.creations.insert(flag, creation);
            }
        }
        check_level(&machine)?; // Before what a release of that level may have put behind it.
    }
    machine.loaded(head).map_err(io::Error::other)
}

pub(crate) fn refill(
    history: &dyn History,
    applied: u64,
    reader: &SnapshotReader,
) -> io::Result<()> {
    history.replace_all(applied, &mut history_records(reader))
}

/// The history in a snapshot, read one block at a time.
pub(crate) fn history_records(
    reader: &SnapshotReader,
) -> impl Iterator<Item = io::Result<HistoryRecord>> {
    reader.records().filter_map(|record| {
        let record = record
            .map_err(io::Error::other)
            .and_then(|bytes| parse_record(&bytes));
        match record {
            Ok(Record::Untagged(SnapshotRecord::History(object, version, body))) => {
                Some(Ok(HistoryRecord {
                    object,
                    version,
                    body,
                }))
            }
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    })
}

fn record_bytes(record: &SnapshotRecord) -> io::Result<Vec<u8>> {
    codec::bincode_options(codec::BODY_LEN_MAX)
        .serialize(record)
        .map_err(io::Error::other)
}

/// A record of a snapshot. Two kinds are stored under a tag of their own, outside the variants of [`SnapshotRecord`].
enum Record {
    Untagged(SnapshotRecord),
    /// How often an environment was deleted.
    Deletions(pennon_evaluator::EnvironmentKey, u32),
    /// Who created a flag.
    Creation(Arc<str>, crate::machine::Creation),
}

/// Stands in place of the variant of a [`SnapshotRecord`].
const DELETIONS_TAG: &[u8] = &[0xff; 4];
const CREATION_TAG: &[u8] = &[0xfe; 4];

fn parse_record(bytes: &Bytes) -> io::Result<Record> {
    if let Some(body) = bytes.strip_prefix(DELETIONS_TAG) {
        let (environment, count) = codec::decode(1, body).map_err(io::Error::other)?;
        return Ok(Record::Deletions(environment, count));
    }
    if let Some(body) = bytes.strip_prefix(CREATION_TAG) {
        let (flag, creation) = codec::decode(1, body).map_err(io::Error::other)?;
        return Ok(Record::Creation(flag, creation));
    }
    codec::bincode_options(bytes.len())
        .deserialize(bytes)
        .map(Record::Untagged)
        .map_err(io::Error::other)
}

fn history_record(
    change: &Change,
    omits_value: bool,
    replaced: Option<&str>,
) -> Option<HistoryRecord> {
    // Encoding fails only above a length that no accepted write reaches.
    let body = Line::encode(change, omits_value, replaced).ok()?;
    Some(HistoryRecord {
        object: change.object.history_key(),
        version: change.version.get(),
        body,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use rustix::io::Errno;

    use super::*;
    use crate::history::{HistoryOptions, MemoryHistory};
    use crate::storage::disk::MemoryDisk;
    use crate::storage::snapshot_file::SnapshotError;

    /// A state machine in memory that has applied so many entries.
    fn at(index: u64) -> StateMachine {
        let snapshots = SnapshotStore::open(Arc::new(MemoryDisk::new())).unwrap();
        let history = Arc::new(MemoryHistory::new(HistoryOptions::default()));
        let (cluster, features) = (ClusterId::new(7), Features::THIS);
        let (inline, space) = (Blocking::Inline, Space::unbounded());
        let opened = StateMachine::open(cluster, None, snapshots, history, inline, space, features);
        let (mut machine, _) = opened.unwrap();
        for index in 0..index {
            let entry = RaftEntry {
                log_id: raft_log_id(LogId { term: 1, index }),
                payload: EntryPayload::Blank,
            };
            apply_to(
                &mut machine.machine,
                machine.shared.history.as_ref(),
                &entry,
            )
            .unwrap();
        }
        machine
    }

    #[tokio::test]
    async fn entries_that_come_together_are_seen_before_all_are_applied_and_all_in_the_end() {
        let mut machine = at(0);
        let views = machine.shared().views.subscribe();
        let seen = move || views.borrow().applied().map_or(0, |id| id.index);
        let blank = |index| RaftEntry {
            log_id: raft_log_id(LogId { term: 1, index }),
            payload: EntryPayload::Blank,
        };
        let unseen_max = u64::from(UNSEEN_MAX);
        let entries = (1..=3 * unseen_max + 1).map(|index| {
            assert!(seen() + unseen_max >= index, "{} at {index}", seen());
            Ok((blank(index), None))
        });
        machine
            .apply(futures_util::stream::iter(entries))
            .await
            .unwrap();
        let views = machine.shared().views.subscribe();
        assert_eq!(views.borrow().applied().unwrap().index, 3 * unseen_max + 1);
    }

    #[tokio::test]
    async fn a_snapshot_that_a_newer_one_overtook_is_not_given_to_others() {
        let (mut here, mut leader) = (at(5), at(9));
        let mut building = here.get_snapshot_builder().await;
        let mut leaders = leader.get_snapshot_builder().await;
        let newer = leaders.build_snapshot().await.unwrap();
        here.install_snapshot(&newer.meta, newer.snapshot)
            .await
            .unwrap();
        building.build_snapshot().await.unwrap();
        let given = here.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(given.meta.last_log_id, newer.meta.last_log_id);
        assert!(given.snapshot.open().is_ok());
    }

    /// As a file of a snapshot that cannot be opened.
    fn wrapped(errno: Errno) -> io::Error {
        let (file, source) = ("a.snap".to_owned(), errno.into());
        io::Error::other(SnapshotError::Io { file, source })
    }

    #[tokio::test(start_paused = true)]
    async fn what_lacks_space_or_files_is_done_when_they_are_there() {
        let space = Space::new(Arc::new(MemoryDisk::new()), 0);
        for (errno, waits) in [
            (Errno::NOSPC, true),
            (Errno::MFILE, true),
            (Errno::NFILE, true),
            (Errno::IO, false),
        ] {
            let tries = Arc::new(AtomicU32::new(0));
            let counted = tries.clone();
            let work = move || match counted.fetch_add(1, Ordering::Relaxed) {
                0 => Err(io::Error::from(errno)),
                1 => Err(wrapped(errno)),
                _ => Ok(()),
            };
            let done = with_space(Blocking::Inline, &space, "a test", work).await;
            assert_eq!(done.is_ok(), waits, "{errno}");
            assert_eq!(tries.load(Ordering::Relaxed), if waits { 3 } else { 1 });
        }
    }
}
