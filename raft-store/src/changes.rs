//! The history as changes: what [`crate::history`] keeps as bytes, read back.
//!
//! What must hold: reading changes nothing, and a line that cannot be read is an error, never left
//! out.
//!
//! Left out: at which version a reader may look (the caller has a view), and filters.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use pennon_evaluator::{Patch, Retention, Version};
use tokio::sync::watch;

pub use crate::history::spared::{Horizon, Spared, fingerprint};
use crate::history::{Extent, History, HistoryRecord, Keep, spared};
use crate::machine::MachineView;
use crate::model::command::{Change, ObjectId};
pub use crate::model::line::Line;

/// Lines read at a time on the way back to a large value.
const WALK_LEN: usize = 32;
/// Lines read at each step of a bisection.
const PROBE_LEN: usize = 16;

/// Reads the history of a node. All calls may block.
#[derive(Clone)]
pub struct Changes {
    history: Arc<dyn History>,
    /// The machine has the newest version of each large value.
    views: watch::Receiver<MachineView>,
    /// The last large value that was resolved. Readers go from newer to older, so the next walk is short.
    resolved: Arc<Mutex<Option<Change>>>,
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Changes")
    }
}

impl Changes {
    pub(crate) fn new(history: Arc<dyn History>, views: watch::Receiver<MachineView>) -> Self {
        Self {
            history,
            views,
            resolved: Arc::default(),
        }
    }

    /// As [`Changes::of`] for an object, otherwise as [`Changes::latest`], but large values may be omitted.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn lines(
        &self,
        object: Option<&ObjectId>,
        before: Option<Version>,
        limit: usize,
    ) -> io::Result<Vec<Line>> {
        // A line is recorded before its view is published, and cannot be resolved until then.
        let end = self.views.borrow().version().get() + 1;
        let before = Some(before.map_or(end, |before| before.get().min(end)));
        let records = match object {
            Some(object) => self
                .history
                .of_object(&object.history_key(), before, limit)?,
            None => self.history.latest(before, limit)?,
        };
        records.iter().map(read).collect()
    }

    /// The objects with this key that have a retained change, also deleted ones.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn objects_with_key(&self, key: &str) -> io::Result<Vec<ObjectId>> {
        let mut objects = Vec::new();
        for object in self.history.objects_ending_with(key.as_bytes())? {
            for record in self.history.of_object(&object, None, 1)? {
                objects.push(read(&record)?.change.object);
            }
        }
        objects.retain(|object| object.key() == key);
        Ok(objects)
    }

    /// A version from which on no change before `below` is from before this time. It is found by bisection, and is a
    /// little too high.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn end_of_time(&self, time_ms: u64, below: Version) -> io::Result<Version> {
        let (mut low, mut high) = (0, below);
        let mut probe = below;
        while low + 1 < high.get() {
            // One line could be from a moment with a wrong clock, and would then hide the correct ones around it.
            let lines = self.lines(None, Some(probe), PROBE_LEN)?;
            let are_later = lines.iter().all(|line| line.change.time_ms >= time_ms);
            match lines.last() {
                Some(oldest) if are_later => high = oldest.change.version,
                _ if probe == below => break,
                _ => low = probe.get(),
            }
            probe = Version::new(low.midpoint(high.get())).unwrap_or(high);
        }
        Ok(high)
    }

    /// The change of a line, with its value.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn resolve(&self, line: Line) -> io::Result<Change> {
        let Line {
            mut change,
            omits_value,
            ..
        } = line;
        if omits_value {
            let mut resolved = self.resolved.lock().unwrap_or_else(PoisonError::into_inner);
            let start = match resolved
                .take()
                .filter(|last| last.object == change.object && last.version >= change.version)
            {
                Some(last) => (last.version, last.value),
                None => {
                    let view = self.views.borrow().clone();
                    (
                        view.version(),
                        view.object(&change.object)
                            .map(|object| object.value.clone()),
                    )
                }
            };
            change.value = Some(self.walk_back(&change, start)?);
            *resolved = Some(change.clone());
        }
        Ok(change)
    }

    /// Undoes the changes between `wanted` and a later version, at which the object had the value `base`.
    fn walk_back(
        &self,
        wanted: &Change,
        (version, mut base): (Version, Option<Arc<str>>),
    ) -> io::Result<Arc<str>> {
        let (mut before, mut patches) = (version.checked_add(1), Vec::new());
        let broken = || {
            io::Error::other(format!(
                "the history of {} lacks a change after version {}",
                wanted.object, wanted.version
            ))
        };
        loop {
            let mut lines = self.lines(Some(&wanted.object), before, WALK_LEN)?;
            if lines.is_empty() {
                lines.extend(self.line_before(&wanted.object, before)?);
            }
            before = Some(lines.last().ok_or_else(broken)?.change.version);
            for line in lines {
                if line.change.version <= wanted.version {
                    if patches.is_empty() {
                        return base.ok_or_else(broken);
                    }
                    let base = base.as_deref().unwrap_or_default().as_bytes();
                    let value =
                        Patch::chain(&Vec::from_iter(&patches)).and_then(|patch| patch.apply(base));
                    return value
                        .and_then(|value| String::from_utf8(value).ok())
                        .map(Arc::from)
                        .ok_or_else(broken);
                }
                if !line.omits_value {
                    (base, patches) = (line.change.value, Vec::new());
                }
                patches.extend(line.undo);
            }
        }
    }

    /// The newest changes of one object with a version below `before`, newest first, at most
    /// `limit`.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn of(
        &self,
        object: &ObjectId,
        before: Option<Version>,
        limit: usize,
    ) -> io::Result<Vec<Change>> {
        self.lines(Some(object), before, limit)?
            .into_iter()
            .map(|line| self.resolve(line))
            .collect()
    }

    /// The newest changes of all objects with a version below `before`, newest first; some `limit`
    /// of them, and all of the last version among them.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn latest(&self, before: Option<Version>, limit: usize) -> io::Result<Vec<Change>> {
        self.lines(None, before, limit)?
            .into_iter()
            .map(|line| self.resolve(line))
            .collect()
    }

    /// What a change replaced: the change that made the previous version of its object, if it made
    /// anything and is still kept.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn replaced_by(&self, change: &Change) -> io::Result<Option<Change>> {
        let Some(previous) = change.previous else {
            return Ok(None);
        };
        Ok(self
            .as_of(&change.object, previous)?
            .filter(|found| found.version == previous))
    }

    /// The last change of an object up to a version, if that is retained or is the last one that was trimmed.
    pub fn as_of(&self, object: &ObjectId, version: Version) -> io::Result<Option<Change>> {
        self.line_before(object, version.checked_add(1))?
            .map(|line| self.resolve(line))
            .transpose()
    }

    /// As [`Changes::as_of`], but below a version, and a large value may be omitted.
    pub fn line_before(
        &self,
        object: &ObjectId,
        before: Option<Version>,
    ) -> io::Result<Option<Line>> {
        match self.lines(Some(object), before, 1)?.pop() {
            None => Ok(self
                .spared(object)?
                .lines
                .pop()
                .filter(|line| before.is_none_or(|before| line.change.version < before))),
            retained => Ok(retained),
        }
    }

    /// What stays of an object's trimmed changes.
    pub fn spared(&self, object: &ObjectId) -> io::Result<Spared> {
        spared::read(&*self.history, &object.history_key())
    }

    /// `None` until the cluster is raised to the floor.
    pub fn horizon(&self) -> io::Result<Option<Horizon>> {
        self.history
            .spared(spared::HORIZON)?
            .map(|body| spared::decode(&body))
            .transpose()
    }

    /// How many changes a retention would trim now, and how many there are.
    pub fn losses(&self, retention: &Retention, now_ms: u64) -> io::Result<(u64, u64)> {
        Keep::of(retention, now_ms).losses(&*self.history)
    }

    /// Writes to the disk what is not durable yet, so that the end of a node does not wait for it. Nothing depends on
    /// it: what is missing after a crash comes again from the log.
    ///
    /// # Errors
    /// When `state/` cannot be written.
    pub fn settle(&self) -> io::Result<()> {
        self.history.drain().map(drop)
    }

    /// How much is kept, of one object and of all.
    ///
    /// # Errors
    /// When `state/` cannot be read.
    pub fn extent(&self, object: &ObjectId) -> io::Result<Extent> {
        self.history.extent(&object.history_key())
    }
}

fn read(line: &HistoryRecord) -> io::Result<Line> {
    Line::decode(&line.body).map_err(io::Error::other)
}
