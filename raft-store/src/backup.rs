//! Backups, and clusters made anew from one or from what one node has left.
//!
//! A backup is a snapshot file with the history: one version, whole, every byte under a crc and the
//! state under a digest. Restoring it into a running cluster is an ordinary write of what differs
//! ([`differences`]), so versions keep rising (D1).
//!
//! [`recover`] makes the data directory of a *new* cluster of one node when the old one has lost its
//! quorum for good. What must hold: versions of the new cluster are past anything that the old one
//! can have issued, so evaluators move forward and never back (I2, I6); it has an id of its own, so a
//! node of the old one that turns up again is not taken for a member; whoever resumes with a version
//! of the old cluster gets everything; nothing is written where something was before.
//!
//! What cannot be promised: a node that had not received the newest writes does not have them, and
//! one that had received writes that were never committed has those, too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::{EntryPayload, Membership};
use pennon_evaluator::Version;

use crate::consensus::raft::Member;
use crate::consensus::state_machine::{
    apply_to, head_of, header_of, history_records, load_machine, membership_of, refill,
    write_records,
};
use crate::consensus::types::{StoredMembership, from_log, raft_log_id};
use crate::exposures::{ExposureOptions, Exposures, Loss, LossCause, UsagePart};
use crate::history::{History, HistoryOptions, Keep, MemoryHistory, spared};
use crate::machine::Machine;
use crate::model::command::{ClusterId, Expected, ObjectId};
use crate::model::level::{Features, TooOld};
use crate::model::values::{IssuerKeys, PendingChange, Predecessor, Webhook};
use crate::plan::{Operation, RequestedWrite};
use crate::storage::directory;
use crate::storage::disk::{Disk, MemoryDisk, Open, Space, read_whole};
use crate::storage::identity::Identity;
use crate::storage::log::{Flushing, LogOptions, LogStore};
use crate::storage::snapshot_file::{SnapshotError, SnapshotReader, SnapshotStore};

mod amendments;

pub use self::amendments::Amendments;
pub use crate::model::values::{VERSIONS_PER_MS, VERSIONS_SKIPPED};
pub use crate::storage::snapshot_file::MAGIC;

/// Payload bytes of the log read at once.
const LOG_READ_BYTES: usize = 8 << 20;

/// A backup, every byte of which was checked.
#[derive(Debug)]
pub struct Backup {
    reader: SnapshotReader,
    machine: Machine,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is damaged, or cannot be read.
    #[error("{}", of_file(.0))]
    File(#[from] SnapshotError),
    /// The bytes are those that were written, but not of a state that this release can load.
    #[error("{0}")]
    Content(String),
}

/// The file by its name alone: here it is no snapshot of a node.
fn of_file(why: &SnapshotError) -> String {
    let text = why.to_string();
    text.strip_prefix("snapshot ").unwrap_or(&text).to_owned()
}

fn unloadable(why: io::Error) -> BackupError {
    BackupError::Content(match why.downcast() {
        Ok(TooOld { found, known }) => format!(
            "the backup has feature level {found}, but this release supports up to {known}; \
             use the pennon binary of the cluster's release"
        ),
        Err(why) => why.to_string(),
    })
}

impl Backup {
    /// Opens a file and checks all of it: every crc, and the digest over the state.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn open(disk: &dyn Disk, path: &str) -> Result<Self, BackupError> {
        let reader = SnapshotReader::open(disk, path)?;
        let head = head_of(&reader).map_err(unloadable)?;
        let machine = load_machine(&head, &reader, Features::THIS).map_err(unloadable)?;
        Ok(Self { reader, machine })
    }

    /// The state.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Counts the lines of history in it.
    ///
    /// # Errors
    /// Whatever the disk says.
    pub fn history_len(&self) -> io::Result<usize> {
        let mut len = 0;
        for record in history_records(&self.reader) {
            len += usize::from(record?.version != spared::VERSION);
        }
        Ok(len)
    }

    /// The length of the file, in bytes.
    pub fn len_bytes(&self) -> u64 {
        self.reader.len_bytes()
    }
}

/// What differs between two states, seen from the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The object.
    pub object: ObjectId,
    /// The version and the value it has now, if it exists.
    pub now: Option<(Version, Arc<str>)>,
    /// The value it would have, if it would exist.
    pub then: Option<Arc<str>>,
}

impl Difference {
    /// The write that takes it away.
    pub fn to_write(&self) -> RequestedWrite {
        let operation = self.then.clone().map_or(Operation::Delete, Operation::Put);
        let expected = match &self.now {
            Some((version, _)) => Expected::At(*version),
            None => Expected::Absent,
        };
        RequestedWrite::new(self.object.clone(), operation, expected)
    }
}

/// What has to be written to make `now` hold exactly these objects, in the order of objects. Values
/// are compared as text without spaces. Tokens stay as they are now: one that was revoked since must not
/// come back to life (I12). So does autopilot, whose voter target is about the current machines.
pub fn differences(now: &Machine, then: &BTreeMap<ObjectId, Arc<str>>) -> Vec<Difference> {
    let ids = now.all_objects().map(|(id, _)| id);
    let ids: BTreeSet<&ObjectId> = ids.chain(then.keys()).collect();
    let ids = ids.into_iter();
    let ids = ids.filter(|id| !id.kind().is_operational());
    let both = ids.map(|id| Difference {
        object: id.clone(),
        now: (now.object(id)).map(|object| (object.version, object.value.clone())),
        then: then.get(id).cloned(),
    });
    both.filter(|one| one.now.as_ref().map(|(_, value)| value) != one.then.as_ref())
        .collect()
}

/// What a new cluster is made from.
pub enum Source<'a> {
    /// A backup.
    Backup(&'a Backup),
    /// The data directory of a node of the old cluster, stopped and locked by the caller.
    Node(&'a Arc<dyn Disk>),
}

/// The first node of a new cluster.
#[derive(Clone, Debug)]
pub struct FirstNode {
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The id of the node in it.
    pub node: u64,
    /// Its name and addresses.
    pub member: Member,
    /// The time of day, in milliseconds since 1970.
    pub unix_ms: u64,
}

/// What became of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Recovered {
    /// The old cluster.
    pub old_cluster: ClusterId,
    /// The last version that is known of it.
    pub old_version: Version,
    /// The first version of the new one.
    pub version: Version,
    /// Its open changes by key, oldest first.
    pub open_changes: Vec<(Arc<str>, Arc<PendingChange>)>,
}

/// Makes the data directory of a new cluster of one node. The identity comes last: a directory
/// without one was not finished. The second value says why a survivor's events, or some of them, could not be kept.
///
/// # Errors
/// The source cannot be read, the directory is not empty, or the versions are used up.
pub fn recover(
    source: &Source<'_>,
    to: &Arc<dyn Disk>,
    first: &FirstNode,
) -> io::Result<(Recovered, Option<String>)> {
    check_empty(to.as_ref())?;
    Remains::read(source)?.recover(to, first, &Amendments::default())
}

fn check_empty(disk: &dyn Disk) -> io::Result<()> {
    // Whoever asks has locked it.
    match disk
        .list("")?
        .iter()
        .find(|name| *name != crate::storage::identity::LOCK)
    {
        None => Ok(()),
        Some(name) => {
            let text = format!("the new data directory is not empty: it contains {name}");
            Err(io::Error::new(io::ErrorKind::AlreadyExists, text))
        }
    }
}

/// What a [`Source`] has of the old cluster.
pub struct Remains<'a> {
    source: &'a Source<'a>,
    machine: Machine,
    history: MemoryHistory,
    membership: StoredMembership,
    /// Later entries of a survivor may have been replaced by others.
    committed: Version,
}

impl<'a> Remains<'a> {
    /// Reads the state and its history.
    ///
    /// # Errors
    /// The source cannot be read.
    pub fn read(source: &'a Source<'a>) -> io::Result<Self> {
        let history = MemoryHistory::new(HistoryOptions::default());
        let (machine, membership, committed) = match source {
            Source::Backup(backup) => {
                let applied = backup.machine.applied().map_or(0, |id| id.index);
                history.keep(Keep::by(&backup.machine));
                refill(&history, applied, &backup.reader)?;
                (
                    backup.machine.clone(),
                    membership_of(&backup.reader)?,
                    backup.machine.version(),
                )
            }
            Source::Node(disk) => survivor(disk, &history)?,
        };
        Ok(Self {
            source,
            machine,
            history,
            membership,
            committed,
        })
    }

    /// The old state.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// The old members, voters first.
    pub fn members(&self) -> Vec<Member> {
        let membership = self.membership.membership();
        let ids = membership
            .voter_ids()
            .chain(membership.non_write_voter_ids());
        ids.filter_map(|id| membership.get_node(&id).cloned())
            .collect()
    }

    /// As [`recover`], with amendments. Nothing is written if one of them is refused.
    ///
    /// # Errors
    /// As there.
    pub fn recover(
        mut self,
        to: &Arc<dyn Disk>,
        first: &FirstNode,
        amendments: &Amendments,
    ) -> io::Result<(Recovered, Option<String>)> {
        check_empty(to.as_ref())?;
        let (old_cluster, old_version) = (self.machine.cluster(), self.machine.version());
        let used_up =
            || io::Error::other(format!("there are no versions left after {old_version}"));
        let old = Predecessor {
            version: old_version.get(),
            ..Predecessor::default()
        };
        self.machine
            .skip_to(old.next_version(first.unix_ms))
            .ok_or_else(used_up)?;
        self.amend(amendments, first.unix_ms)?;
        let Self {
            source,
            machine,
            history,
            ..
        } = self;
        let machine = machine
            .into_new_cluster(first.cluster)
            .ok_or_else(used_up)?;
        let members = BTreeMap::from([(first.node, first.member.clone())]);
        let membership = Membership::new(vec![BTreeSet::from([first.node])], members)
            .map_err(io::Error::other)?;
        let membership = StoredMembership::new(machine.applied().map(raft_log_id), membership);
        let version = machine.version();
        let snapshots = SnapshotStore::open(to.clone())?;
        let mut file = snapshots.create(version.get(), &header_of(&machine, &membership)?)?;
        write_records(&machine, &history, file.encoder())?;
        file.finish()?;
        let damage = recover_events(source, to, first)?;
        if let Source::Node(disk) = source {
            copy_directory(disk.as_ref(), to.as_ref(), Webhook::QUEUE_DIRECTORY)?;
            copy_directory(disk.as_ref(), to.as_ref(), IssuerKeys::DIRECTORY)?;
        }
        let identity = Identity::new(
            Some(first.cluster.get()),
            first.node,
            first.member.name.as_str(),
        );
        identity.save(to.as_ref()).map_err(io::Error::other)?;
        let open = machine.unfinished().filter(|(_, one)| one.state.is_open());
        let mut open_changes = Vec::from_iter(open.map(|(key, one)| (key.clone(), one.clone())));
        open_changes.sort_by_key(|(_, change)| change.created());
        let recovered = Recovered {
            open_changes,
            old_cluster,
            old_version,
            version,
        };
        Ok((recovered, damage))
    }
}

/// Keeps a survivor's events. It may lack some of any time, because events are copied apart from the log; a backup has none.
/// Returns what is wrong with its files.
fn recover_events(
    source: &Source<'_>,
    to: &Arc<dyn Disk>,
    first: &FirstNode,
) -> io::Result<Option<String>> {
    if let Source::Node(disk) = source {
        crate::exposures::copy_files(disk.as_ref(), to.as_ref())?;
    }
    let options = ExposureOptions {
        run: first.node,
        ..ExposureOptions::default()
    };
    let (store, damage) = Exposures::open(to.clone(), options, Duration::ZERO)?;
    if damage.is_some() {
        store.salvage(Duration::ZERO)?;
    }
    let shortened = || "some files were deleted or truncated".to_owned();
    let damage = damage.or_else(|| store.lacks_events().then(shortened));
    store.record_loss(&Loss::new(LossCause::Recovery, 0, first.unix_ms));
    if matches!(source, Source::Backup(_)) {
        let part = UsagePart::put(UsagePart::RECOVERY_KEY.to_vec(), &first.unix_ms)?;
        store.save_usage_parts(vec![part], Duration::ZERO)?;
    }
    store.save(Duration::ZERO)?;
    Ok(damage)
}

/// Copies the files of one directory, if it exists.
fn copy_directory(from: &dyn Disk, to: &dyn Disk, directory: &str) -> io::Result<()> {
    if !from.exists(directory)? {
        return Ok(());
    }
    to.create_dir_all(directory)?;
    for name in from.list(directory)? {
        let path = format!("{directory}/{name}");
        let file = from.open(&path, Open::Existing)?;
        let bytes = read_whole(&*file, file.len()?)?;
        let copy = to.open(&path, Open::CreateNew)?;
        copy.write_at(&bytes, 0)?;
        copy.sync_all()?;
    }
    to.sync_dir(directory)?;
    to.sync_dir("")
}

/// The highest feature level in the snapshot and the log of a stopped node. Changes nothing in its directory.
///
/// # Errors
/// The directory cannot be read, or has no state.
pub fn stored_level(disk: &dyn Disk, identity: &Identity) -> io::Result<u32> {
    // Opening a log repairs and extends it, so this opens a copy.
    let copy: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    for name in directory::WITH_DATA {
        copy_directory(disk, copy.as_ref(), name)?;
    }
    identity.save(copy.as_ref()).map_err(io::Error::other)?;
    let history = MemoryHistory::new(HistoryOptions::default());
    let (machine, _, _) = survivor(&copy, &history)?;
    Ok(machine.level())
}

/// The state of a stopped node: its newest snapshot and everything in its log after it. Also its members, and the last
/// version that it knows to be committed.
fn survivor(
    disk: &Arc<dyn Disk>,
    history: &dyn History,
) -> io::Result<(Machine, StoredMembership, Version)> {
    let identity = Identity::load(disk.as_ref()).map_err(io::Error::other)?;
    let mut identity =
        identity.ok_or_else(|| io::Error::other("the directory contains no node data"))?;
    let cluster = identity
        .cluster
        .ok_or_else(|| io::Error::other("the source node never belonged to a cluster"))?;
    let options = LogOptions {
        flushing: Flushing::Inline,
        ..LogOptions::default()
    };
    let opened = directory::open(disk, &mut identity, options, Space::unbounded());
    let (log, snapshots) = opened.map_err(io::Error::other)?;
    let mut membership = StoredMembership::default();
    let mut machine = match snapshots.newest()? {
        None => Machine::new(ClusterId::new(cluster)),
        Some(reader) => {
            let machine = load_machine(&head_of(&reader)?, &reader, Features::THIS)?;
            history.keep(Keep::by(&machine));
            refill(history, machine.applied().map_or(0, |id| id.index), &reader)?;
            membership = membership_of(&reader)?;
            machine
        }
    };
    let mut committed = machine.version();
    let last = log.state().last.map_or(0, |id| id.index);
    loop {
        let next = machine.applied().map_or(0, |id| id.index + 1);
        let entries = log.read(next, last + 1, LOG_READ_BYTES)?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            if entry.id.index != machine.applied().map_or(0, |id| id.index + 1) {
                let text = format!("the log has {} where {next} should be", entry.id);
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            let is_committed = Some(entry.id) <= log.state().committed;
            let entry = from_log(entry).map_err(io::Error::other)?;
            apply_to(&mut machine, history, &entry)?;
            if let EntryPayload::Membership(members) = entry.payload {
                membership = StoredMembership::new(Some(entry.log_id), members);
            }
            if is_committed {
                committed = machine.version();
            }
        }
    }
    log.close();
    match machine.applied() {
        Some(id) if id.index >= last => Ok((machine, membership, committed)),
        _ if last == 0 => Err(io::Error::other("the source node has no state yet")),
        _ => Err(io::Error::other(
            "there is a gap between the source node's snapshot and log",
        )),
    }
}
