//! What stays of trimmed lines: the value before an object's oldest retained change, and the
//! base of `apply`.
//!
//! Each object has at most one such record, at the version 0, which no change has. So snapshots and backups carry it like
//! a line, but no list, count or limit includes it. The record without an object is the [`Horizon`]. Nothing is spared
//! until that exists.
//!
//! That record is rewritten for each trimmed line. So from feature level 16, its older fingerprints are in a second record,
//! which is rewritten once for about thirty lines.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use pennon_evaluator::Version;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{History, HistoryRecord, Keep};
use crate::machine::{Machine, is_large};
use crate::model::command::{Change, Origin};
use crate::model::level::FEATURE_LEVEL;
use crate::model::line::Line;
use crate::storage::codec;

pub(crate) const VERSION: u64 = 0;
pub(crate) const HORIZON: &[u8] = b"";
const FORMAT: u8 = 1;
/// A node does not know which version was exported, so it keeps a few.
const LINES_MAX: usize = 8;
/// Those of about 500 values.
const FINGERPRINTS_MAX: usize = 4_096;
/// So many stay in an object's own record.
const RECENT_FINGERPRINTS_MAX: usize = 256;
/// Stands before an object in the key of its older fingerprints. Alone, it marks a history that may have such records.
///
/// It is lower than every object, so a snapshot reads these records last, and misses no fingerprint that moves meanwhile.
const OLDER: &[u8] = &[0; 5];

/// What stays of one object.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Spared {
    /// Oldest first. Each stands for all changes since its `previous`, and only the last can be resolved.
    pub lines: Vec<Line>,
    /// Of the manual values that the lines have absorbed, so that a file can still show which fields it has not edited.
    pub fingerprints: Vec<u32>,
}

/// Stored, so it must never change. `fact` is `[version]`, `[version, field]` or `[version, field, value]`.
pub fn fingerprint(mut fact: Value) -> u32 {
    fact.sort_all_objects();
    hash_of_sorted(&fact)
}

fn hash_of_sorted(fact: &impl Serialize) -> u32 {
    // Numbers, text and JSON values always serialize.
    let json = serde_json::to_vec(fact).unwrap_or_default();
    xxhash_rust::xxh3::xxh3_64(&json) as u32
}

/// The one for the version comes first, so that it is dropped first: it says that the others are complete.
fn fingerprints(change: &Change) -> Vec<u32> {
    // A large value is omitted.
    let Some(Ok(Value::Object(fields))) = change.value.as_deref().map(str::parse) else {
        return Vec::new();
    };
    let version = change.version.get();
    let mut all = vec![hash_of_sorted(&[version])];
    for (name, mut value) in fields {
        value.sort_all_objects();
        all.push(hash_of_sorted(&(version, &name)));
        all.push(hash_of_sorted(&(version, &name, value)));
    }
    all
}

fn keep_newest(fingerprints: &mut Vec<u32>) {
    fingerprints.drain(..fingerprints.len().saturating_sub(FINGERPRINTS_MAX));
}

/// What stays of an object, from both of its records.
pub(crate) fn read(history: &dyn History, object: &[u8]) -> io::Result<Spared> {
    let Some(body) = history.spared(object)? else {
        return Ok(Spared::default());
    };
    let mut spared: Spared = decode(&body)?;
    if let Some(older) = history.spared(&[OLDER, object].concat())? {
        spared.fingerprints.splice(..0, decode::<Vec<u32>>(&older)?);
    }
    Ok(spared)
}

/// No change after this one has been trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Horizon {
    /// The version of the change.
    pub version: Version,
    /// Its time, in Unix milliseconds.
    pub time_ms: u64,
}

pub(crate) fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> io::Result<T> {
    codec::decode(FORMAT, body).map_err(io::Error::other)
}

fn encode(value: &impl Serialize) -> io::Result<Bytes> {
    codec::encode(FORMAT, value).map_err(io::Error::other)
}

/// The records of an entry that raises the level: the values whose lines are gone, and the first time the horizon.
pub(crate) fn at_raise(
    machine: &Machine,
    history: &dyn History,
    is_first: bool,
) -> io::Result<Vec<HistoryRecord>> {
    let record = |object, body| HistoryRecord {
        object,
        version: VERSION,
        body,
    };
    let horizon = Horizon {
        version: machine.version(),
        time_ms: machine.time_ms(),
    };
    let mut records = Vec::new();
    if is_first {
        records.push(record(HORIZON.to_vec(), encode(&horizon)?));
    }
    if machine.level() >= FEATURE_LEVEL {
        records.push(record(OLDER.to_vec(), encode(&())?));
    }
    let since_ms = Keep::by(machine).since_ms;
    // A history that cannot be read is the node's health error, and must not stop it from applying entries.
    let Ok(extent) = history.extent(HORIZON) else {
        return Ok(records);
    };
    for (id, object) in machine.all_objects() {
        // Trimming takes the latest line of an object only as the oldest of all.
        let may_lack_line = extent
            .oldest
            .is_none_or(|oldest| object.version.get() <= oldest);
        let has_expired = is_first && object.updated_ms < since_ms;
        if id.kind() == crate::command::Kind::AppliedFile || !(may_lack_line || has_expired) {
            continue;
        }
        let key = id.history_key();
        let has_line = || {
            history
                .of_object(&key, None, 1)
                .map(|lines| !lines.is_empty())
        };
        if !matches!(history.spared(&key), Ok(None))
            || !has_expired && !matches!(has_line(), Ok(false))
        {
            continue;
        }
        let omits_value = is_large(&object.value);
        let change = Change {
            object: id.clone(),
            version: object.version,
            // What it replaced is unknown, and `None` would claim a creation.
            previous: Some(object.version),
            time_ms: object.updated_ms,
            origin: Origin::new(&object.updated_by, None),
            value: Some(if omits_value {
                "".into()
            } else {
                object.value.clone()
            }),
        };
        let mut spared = Spared::default();
        append(
            &mut spared,
            Line {
                change,
                omits_value,
                undo: None,
            },
        );
        records.push(record(key, encode(&spared)?));
    }
    Ok(records)
}

/// By object, the records that change when these lines are trimmed, each object's oldest first. `None` removes one.
pub(super) fn after_trimming(
    trimmed: &[Bytes],
    mut stored: impl FnMut(&[u8]) -> io::Result<Option<Bytes>>,
) -> io::Result<BTreeMap<Vec<u8>, Option<Bytes>>> {
    let mut records = BTreeMap::new();
    if trimmed.is_empty() {
        return Ok(records);
    }
    let Some(horizon) = stored(HORIZON)? else {
        return Ok(records);
    };
    let mut horizon: Horizon = decode(&horizon)?;
    let mut by_object = BTreeMap::<_, Vec<_>>::new();
    for body in trimmed {
        let line = Line::decode(body).map_err(io::Error::other)?;
        horizon = horizon.max(Horizon {
            version: line.change.version,
            time_ms: line.change.time_ms,
        });
        by_object
            .entry(line.change.object.history_key())
            .or_default()
            .push(line);
    }
    let has_older_records = stored(OLDER)?.is_some();
    for (object, newer) in by_object {
        let mut spared = stored(&object)?.map_or(Ok(Spared::default()), |body| decode(&body))?;
        newer.into_iter().for_each(|line| append(&mut spared, line));
        if has_older_records && spared.lines.is_empty() {
            records.insert([OLDER, &object].concat(), None);
        } else if has_older_records && spared.fingerprints.len() > RECENT_FINGERPRINTS_MAX {
            let key = [OLDER, &object].concat();
            let mut older = stored(&key)?.map_or(Ok(Vec::new()), |body| decode(&body))?;
            older.append(&mut spared.fingerprints);
            keep_newest(&mut older);
            records.insert(key, Some(encode(&older)?));
        }
        records.insert(
            object,
            (!spared.lines.is_empty())
                .then(|| encode(&spared))
                .transpose()?,
        );
    }
    records.insert(HORIZON.to_vec(), Some(encode(&horizon)?));
    Ok(records)
}

/// A line that absorbs the one before it takes over its `previous`. Both are from files, or both are manual.
fn append(spared: &mut Spared, mut line: Line) {
    let lines = &mut spared.lines;

    // A snapshot can hold a line and also the record that it was trimmed into.
    if lines
        .last()
        .is_some_and(|last| last.change.version >= line.change.version)
    {
        return;
    }
    let is_deleted = line.change.value.is_none();
    if is_deleted || line.change.object.kind().is_operational() {
        lines.clear();
    }
    if is_deleted {
        return;
    }
    if is_applied(&line)
        && let Some(last) =
            lines.pop_if(|last| is_applied(last) && last.change.origin.agreed.clone().is_none())
    {
        line.change.previous = last.change.previous;
    }
    line.undo = None;
    lines.push(line);
    if lines.len() > LINES_MAX {
        match lines
            .windows(2)
            .position(|pair| !pair.iter().any(is_applied))
        {
            Some(at) => {
                let absorbed = lines.remove(at).change;
                lines[at].change.previous = absorbed.previous;
                spared.fingerprints.extend(fingerprints(&absorbed));
                keep_newest(&mut spared.fingerprints);
            }
            None => drop(lines.remove(0)),
        }
    }
}

fn is_applied(line: &Line) -> bool {
    let origin = &line.change.origin;
    origin.is_from_files()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{HistoryOptions, MemoryHistory, SledHistory};
    use crate::legacy::origin::APPLIED_REASON;
    use crate::model::command::{ClusterId, ObjectId};

    /// `kind` is `a` for an apply, `m` for a manual change and `d` for a deletion.
    fn record(flag: &str, version: u64, kind: char) -> HistoryRecord {
        let change = Change {
            object: ObjectId::flag(flag),
            version: Version::new(version).unwrap(),
            previous: Version::new(version - 1),
            time_ms: version,
            origin: Origin::new("ada", (kind == 'a').then_some(APPLIED_REASON)),
            value: (kind != 'd').then(|| "{}".into()),
        };
        HistoryRecord {
            object: change.object.history_key(),
            version,
            body: Line::encode(&change, false, None).unwrap(),
        }
    }

    #[test]
    fn the_last_apply_outlasts_any_number_of_manual_changes() {
        for (kinds, expected) in [
            ("maaa", &[(0, 1), (1, 4)][..]),
            ("aama", &[(0, 2), (2, 3), (3, 4)]),
            (
                "ammmmmmmmmm",
                &[
                    (0, 1),
                    (1, 5),
                    (5, 6),
                    (6, 7),
                    (7, 8),
                    (8, 9),
                    (9, 10),
                    (10, 11),
                ],
            ),
            ("amd", &[]),
        ] {
            let mut spared = Spared::default();
            for (kind, version) in kinds.chars().zip(1..) {
                append(
                    &mut spared,
                    Line::decode(&record("f", version, kind).body).unwrap(),
                );
            }
            let spans = spared.lines.iter().map(|line| {
                (
                    line.change.previous.unwrap().get(),
                    line.change.version.get(),
                )
            });
            assert_eq!(Vec::from_iter(spans), expected, "{kinds}");
        }
    }

    fn all(history: &dyn History) -> Vec<HistoryRecord> {
        let mut records = Vec::new();
        let mut collect = |record| {
            records.push(record);
            Ok(())
        };
        history.for_each_up_to(u64::MAX, &mut collect).unwrap();
        records
    }

    #[test]
    fn both_stores_spare_the_same_through_a_refill_and_a_restart_and_count_none_of_it() {
        for (per_object_max, total_max, age_ms) in [(1, 999, 999), (9, 30, 999), (9, 999, 50)] {
            let folder = tempfile::tempdir().unwrap();
            let open = || {
                SledHistory::open(folder.path(), HistoryOptions::default())
                    .unwrap()
                    .into_history()
            };
            let sled = open();
            let memory = MemoryHistory::new(HistoryOptions::default());
            let unraised = MemoryHistory::new(HistoryOptions::default());
            for history in [&sled as &dyn History, &memory] {
                history.record(
                    1,
                    at_raise(&Machine::new(ClusterId::new(1)), history, true).unwrap(),
                );
            }
            for version in 2..600 {
                let kind = ['a', 'a', 'm', 'a', 'm', 'm', 'd'][version as usize % 7];
                for history in [&sled as &dyn History, &memory, &unraised] {
                    history.keep(Keep {
                        per_object_max,
                        total_max,
                        since_ms: u64::saturating_sub(version, age_ms),
                    });
                    history.record(
                        version,
                        vec![record(&format!("f{}", version % 90), version, kind)],
                    );
                }
                if version == 300 {
                    sled.replace_all(version, &mut all(&sled).into_iter().map(Ok))
                        .unwrap();
                }
            }
            drop(sled);
            let sled = open();
            assert_eq!(all(&sled), all(&memory));
            assert!(all(&sled).len() > all(&unraised).len() + 64);
            for history in [&sled as &dyn History, &memory] {
                assert!(history.spared(HORIZON).unwrap().is_some());
                assert_eq!(history.latest(None, 999).unwrap(), all(&unraised));
                assert_eq!(
                    history.extent(HORIZON).unwrap(),
                    unraised.extent(HORIZON).unwrap()
                );
            }
        }
    }

    #[test]
    fn from_level_16_a_trimmed_line_rewrites_few_fingerprints_and_loses_none() {
        for (level, bytes_max) in [
            (FEATURE_LEVEL - 1, 6_000..20_000),
            (FEATURE_LEVEL, 0..3_000),
        ] {
            let mut machine = Machine::new(ClusterId::new(1));
            machine.raise(level);
            let history = MemoryHistory::new(HistoryOptions::default());
            history.record(1, at_raise(&machine, &history, true).unwrap());
            history.keep(Keep {
                per_object_max: 1,
                ..HistoryOptions::default().keep
            });
            for version in 2..2_000 {
                history.record(version, vec![record("f", version, 'm')]);
            }
            let object = ObjectId::flag("f").history_key();
            let bytes = history.spared(&object).unwrap().unwrap().len();
            assert!(bytes_max.contains(&bytes), "{bytes} at level {level}");
            let absorbed = (2..1_991).map(|version| fingerprint(serde_json::json!([version])));
            let spared = read(&history, &object).unwrap();
            assert_eq!(spared.fingerprints, Vec::from_iter(absorbed));

            history.record(2_000, vec![record("f", 2_000, 'd')]);
            history.record(2_001, vec![record("f", 2_001, 'm')]);
            assert_eq!(history.spared(&[OLDER, &object].concat()).unwrap(), None);
        }
    }

    #[test]
    fn raising_the_limit_per_object_from_its_default_is_counted_as_a_loss() {
        let history = MemoryHistory::new(HistoryOptions::default());
        history.record(
            1,
            (1..=801).map(|version| record("f", version, 'm')).collect(),
        );
        let keep = HistoryOptions::default().keep;
        assert_eq!(keep.losses(&history).unwrap(), (0, 801));
        assert_eq!(
            Keep {
                per_object_max: 500,
                ..keep
            }
            .losses(&history)
            .unwrap(),
            (301, 801)
        );
    }
}
