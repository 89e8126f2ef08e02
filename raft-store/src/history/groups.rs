//! Records that came together stand together: sled's cost is by the key, and much is written at a time.
//!
//! A *group* is some records that follow each other, by version and then by object, under the place of the first:
//! ```text
//! "v" version u64 BE, object of the first
//!     (version u64 LE, object length u32 LE, object, body length u32 LE, body) ...
//! ```
//! What must hold: groups do not overlap. So a record is in the last group that begins at or before it, or
//! nowhere; and a group that changes is written anew as a whole ([`Touched`]).

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Included, Unbounded};

use bytes::{Buf, Bytes};

use super::files::{damaged, trouble};
use super::store::{Id, Store, VERSIONS, decode_version_key, frame, unframe, version_key, weight};
use super::{HistoryRecord, spared};

/// A group is full at so many records or bytes: who reads one record reads its group.
const LEN_MAX: usize = 64;
/// Each of the 256 shards of sled's cache keeps a page of up to 16 groups, whatever the cache's capacity.
const BYTES_MAX: usize = 8 << 10;
/// One that is this long takes no further version: what is trimmed one by one has its group written anew.
const RUN_MAX: usize = 16;

/// Records by their places.
type Content = BTreeMap<Id, Bytes>;

/// The records of a group, in their order.
pub(super) fn decode_group(key: &[u8], value: &[u8]) -> io::Result<Vec<HistoryRecord>> {
    let first = decode_version_key(key)?;
    let bad = || {
        damaged(format!(
            "the records from version {} on are damaged (format, crc or length)",
            first.0
        ))
    };
    let mut rest = Bytes::copy_from_slice(unframe(key, value).ok_or_else(bad)?);
    let mut records: Vec<HistoryRecord> = Vec::new();
    while !rest.is_empty() {
        let version = rest.try_get_u64_le().map_err(|_| bad())?;
        let mut part = || {
            let length = rest.try_get_u32_le().ok()? as usize;
            (length <= rest.len()).then(|| rest.split_to(length))
        };
        let (object, body) = (part().ok_or_else(bad)?, part().ok_or_else(bad)?);
        records.push(HistoryRecord {
            object: object.to_vec(),
            version,
            body,
        });
    }
    let place = |record: &HistoryRecord| (record.version, record.object.clone());
    let begins = records.first().is_some_and(|record| place(record) == first);
    let rises = records.is_sorted_by(|a, b| (a.version, &a.object) < (b.version, &b.object));
    match begins && rises {
        true => Ok(records),
        false => Err(bad()),
    }
}

fn encode_groups(content: &Content) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut groups: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let (mut key, mut len, mut body) = (Vec::new(), 0, Vec::new());
    let mut records = content.iter().peekable();
    while let Some(((version, object), line)) = records.next() {
        if len == 0 {
            key = version_key(*version, object);
        }
        body.extend_from_slice(&version.to_le_bytes());
        for part in [object.as_slice(), line] {
            // Bounded by the size of an entry.
            body.extend_from_slice(&(part.len() as u32).to_le_bytes());
            body.extend_from_slice(part);
        }
        len += 1;
        let goes_on = records.peek().is_some_and(|((next, _), _)| {
            // A scan of the lines begins after the groups of spared records.
            let takes_other_version = len < RUN_MAX && *version != spared::VERSION;
            len < LEN_MAX && body.len() < BYTES_MAX && (takes_other_version || next == version)
        });
        if !goes_on {
            let value = frame(&key, &body);
            groups.push((std::mem::take(&mut key), value));
            (len, body) = (0, Vec::new());
        }
    }
    groups
}

/// The groups that a batch changes, with what they will hold.
pub(super) struct Touched<'a> {
    store: &'a Store,
    /// Nothing in the store is older or newer than these versions.
    span: Option<(u64, u64)>,
    /// By the place where each begins: up to the next one, here or in the store, all records are its own.
    groups: BTreeMap<Id, Content>,
    batch: sled::Batch,
    /// The sum over all records, as it changes.
    sum: u64,
}

impl<'a> Touched<'a> {
    pub(super) fn new(store: &'a Store, span: Option<(u64, u64)>, sum: u64) -> Self {
        Self {
            store,
            span,
            groups: BTreeMap::new(),
            batch: sled::Batch::default(),
            sum,
        }
    }

    /// Returns whether the place was empty.
    pub(super) fn insert(&mut self, id: Id, body: Bytes) -> io::Result<bool> {
        let added = weight(id.0, &id.1, &body);
        let group = self.group_of(&id)?;
        let replaced = group.get(&id).map(|old| weight(id.0, &id.1, old));
        group.insert(id, body);
        self.sum = self.sum.wrapping_add(added);
        self.sum = self.sum.wrapping_sub(replaced.unwrap_or(0));
        Ok(replaced.is_none())
    }

    pub(super) fn remove(&mut self, id: &Id) -> io::Result<Option<Bytes>> {
        let removed = self.group_of(id)?.remove(id);
        if let Some(body) = &removed {
            self.sum = self.sum.wrapping_sub(weight(id.0, &id.1, body));
        }
        Ok(removed)
    }

    pub(super) fn get(&mut self, id: &Id) -> io::Result<Option<Bytes>> {
        Ok(self.group_of(id)?.get(id).cloned())
    }

    /// The group to which a place belongs.
    fn group_of(&mut self, id: &Id) -> io::Result<&mut Content> {
        let before = (Unbounded, Included(id));
        let known = self.groups.range::<Id, _>(before).next_back();
        let is_there = known.is_some_and(|(_, content)| content.contains_key(id));
        let known = known.map(|(begin, _)| begin.clone());
        let begin = match self.span {
            _ if is_there => known,
            // All that the store holds is between what is known there and this.
            Some((_, newest)) if id.0 > newest => known.filter(|begin| begin.0 > newest),
            Some((oldest, _)) if id.0 >= oldest => self.stored(id, known)?,
            _ => known,
        };
        Ok(self
            .groups
            .entry(begin.unwrap_or_else(|| id.clone()))
            .or_default())
    }

    /// Where the group begins to which a place belongs that may be in the store, `known` being the last one here.
    fn stored(&mut self, id: &Id, known: Option<Id>) -> io::Result<Option<Id>> {
        let before = vec![VERSIONS]..=version_key(id.0, &id.1);
        let Some(pair) = self.store.db()?.range(before).next_back() else {
            return Ok(known);
        };
        let (key, value) = pair.map_err(trouble)?;
        let begin = decode_version_key(&key)?;
        if known.as_ref().is_some_and(|known| *known >= begin) {
            return Ok(known);
        }
        let records = decode_group(&key, &value)?.into_iter();
        let records = records.map(|record| ((record.version, record.object), record.body));
        self.groups.insert(begin.clone(), records.collect());
        self.batch.remove(key);
        Ok(Some(begin))
    }

    /// The batch that makes it so, and the sum afterwards.
    pub(super) fn finish(mut self) -> (sled::Batch, u64) {
        for (key, value) in self.groups.values().flat_map(encode_groups) {
            self.batch.insert(key, value);
        }
        (self.batch, self.sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many records of each version, from version 7 on.
    fn content(versions: u64, objects: u32, length: usize) -> Content {
        let places =
            (7..7 + versions).flat_map(|version| (0..objects).map(move |at| (version, at)));
        let lines = places.map(|(version, at)| {
            let object = at.to_be_bytes().to_vec();
            ((version, object), vec![at as u8; length].into())
        });
        lines.collect()
    }

    #[test]
    fn groups_come_back_in_order_and_are_bounded() {
        for (versions, objects, length, groups) in [
            (0, 1, 1, 0),
            (1, 1, 0, 1),
            (1, 64, 5, 1),
            (1, 65, 5, 2),
            (1, 3, BYTES_MAX, 3),
            (16, 1, 5, 1),
            (17, 1, 5, 2),
            (2, 40, 5, 2),
            (9, 2, 5, 2),
        ] {
            let content = content(versions, objects, length);
            let encoded = encode_groups(&content);
            assert_eq!(encoded.len(), groups, "{versions}, {objects} of {length}");
            assert!(encoded.is_sorted_by(|a, b| a.0 < b.0));
            let decoded = encoded
                .iter()
                .flat_map(|(key, value)| decode_group(key, value).unwrap());
            let place = |record: &HistoryRecord| (record.version, record.object.clone());
            let decoded: Content = decoded.map(|line| (place(&line), line.body)).collect();
            assert_eq!(decoded, content);
        }
    }

    #[test]
    fn what_is_not_a_group_is_damage() {
        let (key, value) = encode_groups(&content(1, 2, 3)).remove(0);
        let body = unframe(&key, &value).unwrap();
        for end in 0..body.len() {
            if end != body.len() / 2 {
                let cut = frame(&key, &body[..end]);
                assert!(decode_group(&key, &cut).is_err(), "cut at {end}");
            }
        }
        let turned = [&body[body.len() / 2..], &body[..body.len() / 2]].concat();
        let second = version_key(7, &1u32.to_be_bytes());
        for (key, body, why) in [
            (&second, body, "another first object"),
            (
                &version_key(8, &0u32.to_be_bytes()),
                body,
                "another version",
            ),
            (&second, &turned, "the other way around"),
        ] {
            assert!(decode_group(key, &frame(key, body)).is_err(), "{why}");
        }
    }

    /// A change here is a new format number.
    #[test]
    fn the_bytes_of_a_group_are_frozen() {
        let (key, value) = encode_groups(&content(1, 1, 2)).remove(0);
        assert_eq!(key, b"v\0\0\0\0\0\0\0\x07\0\0\0\0");
        assert_eq!(
            unframe(&key, &value).unwrap(),
            b"\x07\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x02\0\0\0\0\0"
        );
    }
}
