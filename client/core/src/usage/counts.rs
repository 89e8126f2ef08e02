//! Counts reads by flag and result, and warns when an error gives the caller's default.
//!
//! Counters are found by a hash of names, so they do not depend on the snapshot that a read used.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use pennon_evaluator::{Decision, FirstFault, Freshness, Snapshot};
use serde::Serialize;
use smol_str::SmolStr;

use super::shortened;
use super::table::Table;
use crate::pins::StalePins;
use crate::platform::clock::Clock;
use crate::proposals::Proposals;
use crate::snapshot::held::ClientSnapshot;
use crate::stopped::{StaleWarning, StopCause};

const CAPACITY_MIN: usize = 1_024;
/// The most flags that are warned about.
const WARNED_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReadResult {
    Variant,
    Default,
    NotFound,
    WrongType,
    MissingAttribute,
    WrongAttributeType,
    Bulk,
}

impl ReadResult {
    /// An attribute is counted in addition to its read.
    pub(crate) fn is_read(self) -> bool {
        !matches!(self, Self::MissingAttribute | Self::WrongAttributeType)
    }

    /// Above the 16 bits of a variant's index.
    #[inline]
    fn hash(self) -> u64 {
        (self as u64) << 16
    }
}

/// Tells reads with different defaults apart, above the bits of [`ReadResult::hash`].
#[inline(always)]
fn default_hash(default: Option<bool>) -> u64 {
    default.map_or(0, |default| (1 + u64::from(default)) << 24)
}

/// An entry of a report, without its count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Key {
    pub(crate) flag: Arc<str>,
    pub(crate) result: ReadResult,
    #[serde(skip_serializing_if = "SmolStr::is_empty")]
    name: SmolStr,
    /// The caller's default, if it was a boolean read.
    #[serde(skip_serializing_if = "Option::is_none")]
    default: Option<bool>,
}

impl Key {
    pub(crate) fn new(flag: Arc<str>, result: ReadResult, name: &str) -> Key {
        Key {
            flag,
            result,
            name: name.into(),
            default: None,
        }
    }

    fn with_default(self, default: Option<bool>) -> Key {
        Key { default, ..self }
    }
}

/// The reads of one client that are not yet in a report.
#[derive(Default)]
pub struct Counts {
    pub(crate) proposals: Proposals,
    known: Table,
    /// Keys that were not in the snapshot. It does not grow, because an application can make up keys without end.
    unknown: Table,
    /// The same before the first snapshot. It is separate, so that valid keys leave room for mistyped ones.
    not_ready: Table,
    stale_warning: StaleWarning,
    pub(crate) stale_pins: StalePins,
    bulk: AtomicU64,
    lost: AtomicU64,
    warned: Mutex<BTreeSet<Arc<str>>>,
    warn: OnceLock<fn(&str)>,
}

impl Counts {
    /// Sets the function that logs a warning. It is called on the evaluating thread.
    pub fn warn_with(&self, warn: fn(&str)) {
        self.warn.get_or_init(|| warn);
    }

    /// Makes the next stale read warn that the client has stopped.
    pub fn mark_stopped(&self, cause: StopCause) {
        self.stale_warning.note_stop(cause);
    }

    /// Takes the freshness that the background task has just reported. A read warns of any later staleness.
    pub fn mark_reported(&self, freshness: Freshness) {
        self.stale_warning.note_report(freshness);
    }

    /// For a read that is stale or has no snapshot. The limit on warnings about flags does not apply.
    pub(crate) fn warn_if_unreported(&self, held: Option<&ClientSnapshot>, clock: &dyn Clock) {
        if let Some(warning) = self.stale_warning.take(held, clock)
            && let Some(warn) = self.warn.get()
        {
            warn(warning);
        }
    }

    pub(crate) fn warn_of_stale_pin(&self) {
        if let Some(warning) = self.stale_pins.take_warning()
            && let Some(warn) = self.warn.get()
        {
            warn(warning);
        }
    }

    /// `flag_hash` is that of `Snapshot::decide_for_counting`.
    #[inline(always)]
    pub(crate) fn read(
        &self,
        snapshot: &Snapshot,
        flag: &str,
        flag_hash: Option<u64>,
        decision: Decision,
        result: ReadResult,
        default: Option<bool>,
    ) {
        let Some(flag_hash) = flag_hash else {
            return self.add_unknown(&self.unknown, flag, result, default);
        };
        let variant = u64::from(decision.variant_index());
        let hash = flag_hash ^ result.hash() ^ default_hash(default) ^ variant;
        if !self.known.add_again(hash) {
            self.add_known(snapshot, decision, hash, result, None, default);
        }
    }

    #[inline(always)]
    pub(crate) fn attribute(
        &self,
        snapshot: &Snapshot,
        flag_hash: Option<u64>,
        decision: Decision,
        first: &FirstFault,
    ) {
        let (Some(fault_hash), Some(flag_hash)) = (first.hash(), flag_hash) else {
            return;
        };
        let hash = flag_hash ^ ReadResult::MissingAttribute.hash() ^ fault_hash;
        if !self.known.add_again(hash)
            && let Some(fault) = snapshot.name_fault(first)
        {
            let result = match fault.is_missing {
                true => ReadResult::MissingAttribute,
                false => ReadResult::WrongAttributeType,
            };
            self.add_known(snapshot, decision, hash, result, Some(fault.name), None);
        }
    }

    pub(crate) fn read_without_snapshot(&self, flag: &str, default: Option<bool>) {
        self.add_unknown(&self.not_ready, flag, ReadResult::Default, default);
    }

    pub(crate) fn bulk_read(&self) {
        self.bulk.fetch_add(1, Relaxed);
    }

    #[cold]
    fn add_known(
        &self,
        snapshot: &Snapshot,
        decision: Decision,
        hash: u64,
        result: ReadResult,
        attribute: Option<&str>,
        default: Option<bool>,
    ) {
        let capacity = || CAPACITY_MIN.max(3 * snapshot.flags().count());
        self.known.add(hash, &capacity, &|| {
            // A decision with a flag hash always has a key.
            let flag = snapshot.shared_key(decision).unwrap_or_default();
            let variant = snapshot
                .variant_of(decision)
                .filter(|_| result == ReadResult::Variant);
            let key = Key::new(flag, result, attribute.or(variant).unwrap_or(""));
            self.first_read(key.with_default(default))
        });
    }

    #[inline(never)]
    fn add_unknown(&self, table: &Table, flag: &str, result: ReadResult, default: Option<bool>) {
        let hash = Snapshot::key_hash(flag) ^ result.hash() ^ default_hash(default);
        if table.add_again(hash) {
            return;
        }
        let key = || {
            let key = Key::new(shortened(flag).into(), result, "");
            self.first_read(key.with_default(default))
        };
        if !table.try_add(hash, &|| CAPACITY_MIN, &key) {
            self.lost.fetch_add(1, Relaxed);
        }
    }

    /// Warns if the result is an error, once per flag.
    #[cold]
    fn first_read(&self, key: Key) -> Key {
        let problem = match key.result {
            ReadResult::NotFound => {
                "was not found (it is unknown, archived, or has no policy in this environment)"
            }
            ReadResult::WrongType => "has a value of another type than the getter reads",
            _ => return key,
        };
        let flag = &key.flag;
        self.warn_once(flag, || {
            format!("flag {flag:?} {problem}, so the caller's default applies")
        });
        key
    }

    pub(crate) fn warn_of_proposal(&self, why: &pennon_evaluator::DecodeError) {
        let warning = format!("cannot take part in a live review: {why}");
        self.warn_once(&warning, || warning.clone());
    }

    /// Logs a warning, unless one about the same name was logged.
    pub(crate) fn warn_once(&self, name: &str, warning: impl FnOnce() -> String) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.len() > WARNED_MAX || !warned.insert(name.into()) {
            return;
        }
        let warning = match warned.len() > WARNED_MAX {
            true => "further warnings about flags that give the caller's default are suppressed"
                .to_owned(),
            false => warning(),
        };
        // A logger may evaluate flags.
        drop(warned);
        if let Some(warn) = self.warn.get() {
            warn(&warning);
        }
    }

    /// Moves all counts to `totals`, and returns the number of reads that found no counter.
    pub(crate) fn drain(&self, totals: &mut BTreeMap<Key, u64>) -> u64 {
        let mut add = |key: &Key, count| *totals.entry(key.clone()).or_default() += count;
        for table in [&self.known, &self.unknown, &self.not_ready] {
            table.drain(&mut add);
        }
        let bulk = self.bulk.swap(0, Relaxed);
        if bulk > 0 {
            add(&Key::new("".into(), ReadResult::Bulk, ""), bulk);
        }
        self.lost.swap(0, Relaxed)
    }
}
