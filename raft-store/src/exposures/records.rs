//! How exposures are written. Every value is `format u8, length u32, crc32 u32, bincode body` (`storage/codec.rs`).
//! ```text
//! "b" hash u128 BE        what is counted, and its count in periods that are not held any more
//! "c" name                a side record: a consumer's checkpoint, a number or a loss
//! "e" first u64 BE        a chunk: events in the order in which they came, all of one period
//! "m"                     what goes with every batch: newest period, next number, time open, starts
//! "n" key                 a part of the evaluation counts or of the roster of clients
//! "p" environment         the head of a partition
//! "r" node u64 BE         how far the store of that node was read
//! "u" environment         when each flag was last used
//! ```
//! Chunks are written in format 2 (`Event`). Those of format 1 are still read (`legacy/events.rs`).
//! A body repeats its key where that says something, so that a value in another's place is found.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use crate::legacy::events as legacy;
use crate::storage::codec;
use crate::storage::tail::Tail;

use super::index::{CHUNK_LEN_MAX, Counted, EventIndex};
use super::log::{Change, EventLog, Visit};
use super::partition::Head;
use super::side_records::SideRecord;
use super::{Event, Place};

pub(super) const FORMAT: u8 = 1;
const EVENT_FORMAT: u8 = 2;
const CHECKPOINT: u8 = b'c';
const USED: u8 = b'u';
pub(super) const USAGE_PART: u8 = b'n';
const HEAD: u8 = b'p';
const OLD: u8 = b'b';
const CHUNK: u8 = b'e';
const META: u8 = b'm';
const READER: u8 = b'r';

/// Events that came together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chunk<E = Event> {
    /// The number of the first; the others follow.
    pub(super) first: u64,
    pub(super) period: u64,
    /// How long the store had been open in its life.
    pub(super) ran_ms: u64,
    pub(super) events: Vec<E>,
}

/// What goes with every batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    pub(super) newest: u64,
    pub(super) next: u64,
    /// Nothing is forgotten from this number on.
    pub(super) kept_from: u64,
    pub(super) ran_ms: u64,
    /// Each start with the number at which it went on, the latest last.
    pub(super) runs: Vec<(u64, u64)>,
}

impl Chunk {
    /// The number after the last.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.events.len() as u64)
    }

    pub(super) fn record(self) -> io::Result<Change> {
        let value = codec::encode(EVENT_FORMAT, &self).map_err(io::Error::other)?;
        Ok((key(CHUNK, self.first), Some(value.into())))
    }

    fn decode(value: &[u8]) -> io::Result<Self> {
        if value.first() != Some(&legacy::CHUNK_FORMAT) {
            return codec::decode(EVENT_FORMAT, value).map_err(|why| damaged(&why.to_string()));
        }
        let old: Chunk<legacy::Exposure> = codec::decode(legacy::CHUNK_FORMAT, value)
            .map_err(|error| damaged(&error.to_string()))?;
        Ok(Self {
            first: old.first,
            period: old.period,
            ran_ms: old.ran_ms,
            events: old.events.into_iter().map(Event::from).collect(),
        })
    }

    pub(super) fn removal(first: u64) -> Change {
        (key(CHUNK, first), None)
    }
}

impl Meta {
    pub(super) fn record(&self) -> io::Result<Change> {
        Ok((vec![META], Some(encode(self)?)))
    }
}

pub(super) fn old_count(counted: &Counted, count: u64) -> io::Result<Change> {
    let mut key = vec![OLD];
    key.extend_from_slice(&counted.hash().to_be_bytes());
    Ok((
        key,
        (count > 0).then(|| encode(&(counted, count))).transpose()?,
    ))
}

pub(super) fn reader(node: u64, next: Place) -> io::Result<Change> {
    Ok((key(READER, node), Some(encode(&(node, next))?)))
}

pub(super) fn head(environment: &str, head: &Head) -> io::Result<Change> {
    Ok((
        [&[HEAD], environment.as_bytes()].concat(),
        Some(encode(&(environment, head))?),
    ))
}

pub(super) fn side_record(name: &str, record: &SideRecord) -> io::Result<Change> {
    named(CHECKPOINT, name, &record.checkpoint, &record.tail)
}

pub(super) fn last_used(
    environment: &str,
    used: &super::LastUsed,
    tail: &Tail,
) -> io::Result<Change> {
    named(USED, environment, used, tail)
}

fn named(kind: u8, name: &str, value: &impl Serialize, tail: &Tail) -> io::Result<Change> {
    let bytes = codec::encode_with_tail(FORMAT, &(name, value), tail).map_err(io::Error::other)?;
    Ok(([&[kind], name.as_bytes()].concat(), Some(bytes.into())))
}

/// The tail of an environment's saved usage.
pub(super) fn last_used_tail(log: &EventLog, environment: &str) -> io::Result<Tail> {
    let key = [&[USED], environment.as_bytes()].concat();
    let end = [&key[..], &[0]].concat();
    let mut tail = Tail::default();
    log.scan(key, end, &mut |_, value| {
        tail = decode_with_tail::<(String, super::LastUsed)>(value)?.1;
        Ok(false)
    })?;
    Ok(tail)
}

pub(super) fn all_last_used(log: &EventLog) -> io::Result<Vec<(String, super::LastUsed)>> {
    let mut all = Vec::new();
    each(log, USED, 0, &mut |_, value| {
        all.push(decode_with_tail(value)?.0);
        Ok(true)
    })?;
    Ok(all)
}

pub(super) fn side_records(log: &EventLog) -> io::Result<BTreeMap<String, SideRecord>> {
    let mut all = BTreeMap::new();
    each(log, CHECKPOINT, 0, &mut |_, value| {
        let ((name, checkpoint), tail) = decode_with_tail(value)?;
        all.insert(name, SideRecord { checkpoint, tail });
        Ok(true)
    })?;
    Ok(all)
}

/// Reads a chunk, or the pieces that it was split into meanwhile.
pub(super) fn pieces(log: &EventLog, first: u64, end: u64) -> io::Result<Vec<Chunk>> {
    let mut found = Vec::new();
    log.scan(key(CHUNK, first), key(CHUNK, end), &mut |_, value| {
        found.push(Chunk::decode(value)?);
        Ok(true)
    })?;
    Ok(found)
}

/// Visits the events of [`pieces`] without copying their strings.
pub(super) fn visit(
    log: &EventLog,
    first: u64,
    end: u64,
    f: &mut dyn FnMut(u64, &[Event<&str>]),
) -> io::Result<()> {
    log.scan(key(CHUNK, first), key(CHUNK, end), &mut |_, value| {
        let converted = match value.first() {
            Some(&legacy::CHUNK_FORMAT) => Chunk::decode(value)?.record()?.1,
            _ => None,
        };
        let chunk = codec::decode_borrowed::<Chunk<Event<&str>>>(
            EVENT_FORMAT,
            converted.as_deref().unwrap_or(value),
        );
        let chunk = chunk.map_err(|why| damaged(&why.to_string()))?;
        f(chunk.first, &chunk.events);
        Ok(true)
    })
}

/// Fills an index from everything that was written; none in a new store.
pub(super) fn read(log: &EventLog, index: &mut EventIndex) -> io::Result<Option<Meta>> {
    let mut meta: Option<Meta> = None;
    each(log, META, 0, &mut |_, value| {
        meta = Some(decode(value)?);
        Ok(true)
    })?;
    if let Some(meta) = &meta {
        index.begin_at(meta.newest, meta.next, meta.kept_from);
    }
    let mut records = 0_u64;
    each(log, HEAD, 0, &mut |_, value| {
        let (environment, head): (String, Head) = decode(value)?;
        records += 1;
        index.put_head(&environment, head);
        Ok(true)
    })?;
    each(log, OLD, 0, &mut |key, value| {
        let (counted, count): (Counted, u64) = decode(value)?;
        if key[1..] != counted.hash().to_be_bytes() {
            return Err(damaged("a count is stored under the wrong key"));
        }
        records += 1;
        index.put_old(counted, count);
        Ok(true)
    })?;
    each(log, READER, 0, &mut |_, value| {
        let (node, next): (u64, Place) = decode(value)?;
        records += 1;
        index.read_up_to(node, next);
        Ok(true)
    })?;
    let mut end = 0;
    chunks(log, 0, &mut |chunk| {
        if chunk.first < end {
            return Err(damaged("two events have the same sequence number"));
        }
        records += 1;
        end = chunk.end();
        index.put_chunk(&chunk);
        Ok(true)
    })?;
    match &meta {
        None if records > 0 => Err(damaged("records exist but their metadata is missing")),
        Some(meta) if end > meta.next => Err(damaged("there are more events than were written")),
        _ => Ok(meta),
    }
}

/// Reads chunks on from the one that has the event `from`, until `f` says false.
pub(super) fn chunks(
    log: &EventLog,
    from: u64,
    f: &mut dyn FnMut(Chunk) -> io::Result<bool>,
) -> io::Result<()> {
    let first = from.saturating_sub(CHUNK_LEN_MAX as u64 - 1);
    each(log, CHUNK, first, &mut |at, value| {
        let chunk = Chunk::decode(value)?;
        if at != key(CHUNK, chunk.first) {
            return Err(damaged("a chunk is stored under the wrong key"));
        }
        match chunk.end() <= from {
            true => Ok(true),
            false => f(chunk),
        }
    })
}

/// The chunk that begins with an event.
pub(super) fn chunk(log: &EventLog, first: u64) -> io::Result<Option<Chunk>> {
    let mut found = None;
    log.scan(key(CHUNK, first), key(CHUNK, first + 1), &mut |_, value| {
        found = Some(Chunk::decode(value)?);
        Ok(false)
    })?;
    Ok(found)
}

fn each(log: &EventLog, kind: u8, from: u64, f: Visit<'_>) -> io::Result<()> {
    let from = if from == 0 {
        vec![kind]
    } else {
        key(kind, from)
    };
    log.scan(from, vec![kind + 1], f)
}

fn key(kind: u8, number: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(9);
    key.push(kind);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

pub(super) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let bytes = codec::encode(FORMAT, value).map_err(io::Error::other)?;
    Ok(bytes.to_vec())
}

fn decode<T: serde::de::DeserializeOwned>(value: &[u8]) -> io::Result<T> {
    codec::decode(FORMAT, value).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

pub(super) fn decode_with_tail<T: serde::de::DeserializeOwned>(
    value: &[u8],
) -> io::Result<(T, Tail)> {
    codec::decode_with_tail(FORMAT, value).map_err(|why| damaged(&why.to_string()))
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change here is a new format number: other releases read this, on disk and from each other.
    #[test]
    fn the_bytes_of_format_1_are_frozen() {
        let event = Event {
            body: crate::exposures::Body::Exposure {
                flag: "f".into(),
                variant: "v".into(),
                version: 2,
                experiment: Some("x".into()),
                at: None,
            },
            ..Event::exposure("i", "e", "v")
        };
        let chunk = Chunk {
            first: 258,
            period: 3,
            ran_ms: 4,
            events: vec![event],
        };
        // Nothing writes such a chunk any more, so this spells out its fields.
        let stored = ("i", "e", "f", "v", "s", 2_u64, Some("x"), None::<&str>);
        let value = encode(&(258_u64, 3_u64, 4_u64, vec![stored])).unwrap();
        let (key, _) = chunk.clone().record().unwrap();
        assert_eq!(key, b"e\0\0\0\0\0\0\x01\x02");
        assert_eq!(Chunk::decode(&value).unwrap(), chunk);
        assert_eq!((value[0], value.len()), (1, 9 + 32 + 5 * 9 + 8 + 10 + 1));
        let chunk_crc = crc32fast::hash(&value);
        let counted = Counted {
            environment: "e".into(),
            flag: "f".into(),
            variant: "v".into(),
            experiment: None,
        };
        let crc = |(key, value): Change| crc32fast::hash(&[key, value.unwrap()].concat());
        let count = old_count(&counted, 7).unwrap();
        let meta = Meta {
            newest: 1,
            next: 2,
            kept_from: 6,
            ran_ms: 3,
            runs: vec![(4, 5)],
        };
        let meta = meta.record().unwrap();
        assert_eq!([chunk_crc, crc(count), crc(meta)], CRCS);
    }

    #[test]
    fn the_bytes_of_format_2_are_frozen() {
        use crate::exposures::{Body, Checkpoint, Cursor};
        let bodies = [
            Body::Outcome {
                metric: "m".into(),
                value: 1.5,
            },
            Body::Exposure {
                flag: "f".into(),
                variant: "v".into(),
                version: 2,
                experiment: Some("x".into()),
                at: None,
            },
        ];
        let events = bodies.map(|body| Event {
            id: "i".into(),
            environment: "e".into(),
            subject_key: "s".into(),
            time_ms: 5,
            corrects: Some(6),
            body,
        });
        let chunk = Chunk {
            first: 258,
            period: 3,
            ran_ms: 4,
            events: events.into(),
        };
        let partition = Head {
            newest: 1,
            starts: [(2, 3)].into(),
            kept_from: 4,
            missed_before: 5,
            evicted_until_ms: 6,
        };
        let saved = Checkpoint {
            sequence: 1,
            cursor: Cursor::parse("2.3-4").unwrap(),
            lost_until_ms: Some(5),
        };
        let crc = |(key, value): Change| crc32fast::hash(&[key, value.unwrap()].concat());
        let records = [
            chunk.record(),
            head("e", &partition),
            side_record(
                "n",
                &SideRecord {
                    checkpoint: saved,
                    tail: Tail::default(),
                },
            ),
        ];
        assert_eq!(
            records.map(|record| crc(record.unwrap())),
            [1_836_014_643, 3_148_267_147, 3_661_944_341]
        );
    }

    const CRCS: [u32; 3] = [2_244_957_183, 898_526_584, 1_043_025_923];
}
