//! The records of the event store, and what one store offers another.
//!
//! A record is a key's length, the key, a format and a body. It is appended to a store's file with valid checksums.
//! A store either reports damage, or can be read and written. It opens again after whatever it has accepted.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pennon_raft_store::codec::HEADER_LEN;
use pennon_raft_store::disk::{Disk, MemoryDisk, Open};
use pennon_raft_store::exposures::{
    Body, Checkpoint, Context, Cursor, Event, Evicted, ExposureOptions, Exposures, Input, LastUsed,
    Loss, LossCause, Offer, Place, Select,
};

use super::commands::sealed;
use crate::targets::snapshots::{positional, to_positional};
use crate::targets::{DECODING, Seen};

const NOW: Duration = Duration::from_secs(1);
const SECTOR_LEN: usize = 512;

fn open(disk: &MemoryDisk) -> (Exposures, Option<String>) {
    let options = ExposureOptions {
        events_max: 64,
        ..ExposureOptions::default()
    };
    Exposures::open(Arc::new(disk.clone()), options, NOW).unwrap()
}

fn input(number: u64) -> Input {
    let event = |body| Event {
        id: format!("id-{number}").into(),
        environment: "e".into(),
        subject_key: "ada".into(),
        time_ms: 1_000 + number,
        corrects: None,
        body,
    };
    let mut exposure = event(Body::Exposure {
        flag: "f".into(),
        variant: "on".into(),
        version: 7,
        experiment: Some("x".into()),
        at: None,
    });
    let mut context = Context::default();
    context.unit = Some("team".into());
    exposure.set_context(&context);
    let mut outcome = event(Body::Outcome {
        metric: "m".into(),
        value: 1.5,
    });
    context.attributes.insert("device".into(), "d1".into());
    outcome.set_context(&context);
    Input {
        events: vec![(None, exposure), (None, outcome)],
        tried: None,
        copied: Some((2, Place { run: 1, at: number })),
    }
}

/// A disk whose store has every kind of record, and has evicted events.
fn filled() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let (store, _) = open(&disk);
    let mut checkpoint = Checkpoint::default();
    checkpoint.sequence = 1;
    store.set_checkpoint("sink", &checkpoint);
    store.record_loss(&Loss::new(LossCause::Damage, 1, 2));
    for round in 0..8 {
        let mut inputs = Vec::from_iter((0..6).map(|n| input(round * 6 + n)));
        store.ingest(&mut inputs, NOW).unwrap();
    }
    assert!(store.usage("e").evicted > 0);
    let mut used = LastUsed::default();
    used.flags.insert("f".into(), 5);
    store.save_last_used("e", &used, NOW).unwrap();
    disk
}

/// The path and contents of the filled store's only file.
fn file() -> &'static (String, Vec<u8>) {
    static FILE: LazyLock<(String, Vec<u8>)> = LazyLock::new(|| {
        let disk = filled();
        let [name] = &disk.list("exposures").unwrap()[..] else {
            panic!("the store has several files");
        };
        let path = format!("exposures/{name}");
        let contents = disk.contents(&path).unwrap();
        (path, contents)
    });
    &FILE
}

fn disk_with(appended: &[u8]) -> MemoryDisk {
    let ((path, contents), disk) = (file(), MemoryDisk::new());
    disk.create_dir_all("exposures").unwrap();
    let file = disk.open(path, Open::CreateNew).unwrap();
    file.write_at(&[contents, appended].concat(), 0).unwrap();
    disk
}

/// Takes a field that follows its length. A removed value has none.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..len as usize)
}

/// The bodies of the file's batches: a number, then keys and values.
fn batches() -> impl Iterator<Item = &'static [u8]> {
    let mut rest = &file().1[..];
    std::iter::from_fn(move || {
        let len = field(&mut rest.get(1..)?)?.len();
        let batch = rest.split_off(..(HEADER_LEN + len).next_multiple_of(SECTOR_LEN))?;
        Some(&batch[HEADER_LEN..][..len])
    })
}

fn wrapped(format: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = [&[format; HEADER_LEN], body].concat();
    sealed(&mut bytes);
    bytes
}

pub(crate) fn event_record(mut input: &[u8], seen: &mut Seen) {
    let key = input.split_off_first().copied();
    let key = key.and_then(|len| input.split_off(..usize::from(len)));
    let (Some(key), Some((format, body))) = (key, input.split_first()) else {
        return;
    };
    let last = batches().last().and_then(<[u8]>::first_chunk).unwrap();
    let mut batch = (u64::from_le_bytes(*last) + 1).to_le_bytes().to_vec();
    for field in [key, &wrapped(*format, body)] {
        batch.extend((field.len() as u32).to_le_bytes().iter().chain(field));
    }
    let mut batch = wrapped(1, &batch);
    batch.resize(batch.len().next_multiple_of(SECTOR_LEN), 0);
    let (store, damage) = open(&disk_with(&batch));
    seen.note(if damage.is_some() { "damaged" } else { "read" });
    used(&store);
}

/// Reads and writes in every way. Errors are allowed: damage can show late.
fn used(store: &Exposures) {
    let _ = (store.last_used(), store.offer(Place::default(), true));
    for environment in store.environments() {
        let e = environment.as_str();
        let _ = (store.usage(e), store.evicted(e), store.losses(e, None));
        let _ = (store.counts(e, None), store.recent_arrivals(e, NOW));
        let _ = store.unread(e, &store.checkpoint("sink").cursor, store.end());
        let _ = store.events(e, Select::All, &Cursor::default(), 10, &[2]);
        let _ = store.scan(e, Select::All, store.end(), |event| drop(event.context()));
    }
    let _ = store.ingest(&mut Vec::from_iter((40..60).map(input)), NOW);
    let _ = store.maintain(Vec::new(), 100 * NOW);
}

pub(crate) fn event_records() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for mut changes in batches().map(|batch| &batch[8..]) {
        while let Some(key) = field(&mut changes) {
            if let Some(value) = field(&mut changes) {
                seeds.push([&[key.len() as u8], key, &value[..1], &value[HEADER_LEN..]].concat());
            }
        }
    }
    let mut seen = Seen::default();
    event_record(seeds.last().unwrap(), &mut seen);
    assert!(seen.0.contains_key("read"), "a valid record is damaged");
    seeds
}

pub(crate) fn offer(bytes: &[u8], seen: &mut Seen) {
    let read = || positional::<(Offer, Vec<Evicted>)>(bytes);
    let Ok((offer, evicted)) = DECODING.bounds_reading(bytes.len(), read) else {
        return seen.note("unreadable");
    };
    seen.note("offer");
    let disk = disk_with(&[]);
    let (store, _) = open(&disk);
    let _ = store.lacks_counts(&offer);
    let next = store.accept(&offer, evicted, NOW).unwrap();
    let input = Input {
        events: offer.events,
        tried: None,
        copied: Some((3, next)),
    };
    store.ingest(&mut [input], NOW).unwrap();
    used(&store);
    drop(store);
    assert_eq!(open(&disk).1, None);
}

pub(crate) fn offers() -> Vec<Vec<u8>> {
    let (store, _) = open(&disk_with(&[]));
    store.ingest(&mut [input(99)], NOW).unwrap();
    let offers = [false, true].map(|with_events| {
        let mut offer = store.offer(Place::default(), with_events).unwrap();
        offer.events.drain(..offer.events.len().saturating_sub(4));
        to_positional(&(offer, vec![store.evicted("e")]))
    });
    offers.to_vec()
}
