//! What stores exchange in order to converge: periods, missed events and side records.
//!
//! Most batches reach every voter when they are accepted. So a store first offers fingerprints of its recent chunks,
//! and sends events only from the first chunk that the other store lacks.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::Xxh3;

use super::partition::epoch;
use super::records::Chunk;
use super::{Checkpoint, Counted, Event, Exposures, Place, lock};
use crate::storage::tail::Tail;

/// The number of fingerprints that a store remembers, and that it offers at once.
const RECENT_MAX: usize = 16_384;
const OFFERED_MAX: usize = 2_048;

/// What a store has after a place. The layout is part of the peer protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Offer {
    shared_newest: u64,
    partitions: Vec<Summary>,
    checkpoints: BTreeMap<String, Checkpoint>,
    /// The events before `next`, with their periods.
    pub events: Vec<(Option<u64>, Event)>,
    next: Place,
    /// The end and fingerprint of the chunks that follow `next`.
    fingerprints: Vec<(u64, u128)>,
    /// The sequence number after the store's last event.
    pub end: u64,
    /// Its tagged fields, which are encoded [after it](crate::codec::encode_with_tail).
    #[serde(skip)]
    pub tail: Tail,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Summary {
    environment: SmolStr,
    newest: u64,
    has_evicted: bool,
    /// Whether events after the requested place were evicted.
    has_gap: bool,
}

/// What remains of an environment's evicted events. The layout is part of the peer protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Evicted {
    environment: SmolStr,
    newest: u64,
    /// The latest time of an evicted event.
    pub until_ms: u64,
    /// Their counts. Outcomes have an empty flag and their metric as the variant.
    pub counts: Vec<(Counted, u64)>,
}

#[derive(Default)]
pub(super) struct State {
    /// How far the events of other nodes are durable here.
    pub(super) copied: BTreeMap<u64, Place>,
    /// The first number, end and fingerprint of the latest chunks.
    recent: VecDeque<(u64, u64, u128)>,
    known: foldhash::HashSet<u128>,
}

impl State {
    pub(super) fn new(copied: BTreeMap<u64, Place>) -> Self {
        Self {
            copied,
            ..Self::default()
        }
    }

    pub(super) fn remember(&mut self, chunk: &Chunk) {
        let mut hasher = Xxh3::with_seed(chunk.period);
        for event in &chunk.events {
            hasher.update(event.environment.as_bytes());
            hasher.update(&event.id_hash());
            hasher.update(&event.time_ms.to_le_bytes());
        }
        let fingerprint = hasher.digest128();
        self.known.insert(fingerprint);
        self.recent
            .push_back((chunk.first, chunk.end(), fingerprint));
        if self.recent.len() > RECENT_MAX
            && let Some((.., oldest)) = self.recent.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

impl Exposures {
    /// Describes what follows a place, starting with a page of events if `with_events` is set.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn offer(&self, from: Place, with_events: bool) -> io::Result<Offer> {
        let begin = self.resume(from).unwrap_or(0);
        let (events, at) = match with_events {
            true => self.read_from(begin)?,
            false => (Vec::new(), begin),
        };
        let (checkpoints, tail) = lock(&self.side_records).offer();
        let (end, index, state) = (self.end(), lock(&self.index), lock(&self.exchange));
        let is_recent = state.recent.front().is_some_and(|(first, ..)| *first <= at);
        let following = state
            .recent
            .range(state.recent.partition_point(|(_, end, _)| *end <= at)..);
        let following = following
            .take_while(|(first, ..)| is_recent && *first < end)
            .take(OFFERED_MAX);
        let partitions = index.partitions.iter().map(|(environment, one)| Summary {
            environment: environment.clone(),
            newest: one.head.newest,
            has_evicted: one.evicted > 0,
            has_gap: begin < one.head.kept_from,
        });
        Ok(Offer {
            shared_newest: index.newest(),
            partitions: partitions.collect(),
            checkpoints,
            tail,
            events,
            next: self.place(at),
            fingerprints: following
                .map(|(_, end, fingerprint)| (*end, *fingerprint))
                .collect(),
            end,
        })
    }

    /// The environments in which the offering store evicted events that may never have been here. Only their counts
    /// may be merged: two nodes can hold an event in two periods, and one of them evicts it first. (I10)
    pub fn lacks_counts(&self, offer: &Offer) -> Vec<String> {
        let index = lock(&self.index);
        let evicted = offer.partitions.iter().filter(|one| one.has_evicted);
        let lacking =
            evicted.filter(|one| one.has_gap || index.has_missed(&one.environment, one.newest));
        lacking.map(|one| one.environment.to_string()).collect()
    }

    /// The counts of an environment's evicted events.
    pub fn evicted(&self, environment: &str) -> Evicted {
        let index = lock(&self.index);
        let head = index.partitions.get(environment).map(|one| &one.head);
        Evicted {
            environment: environment.into(),
            newest: head.map_or(0, |head| head.newest),
            until_ms: head.map_or(0, |head| head.evicted_until_ms),
            counts: index.old_counts(environment),
        }
    }

    /// Adopts the periods and checkpoints of an offer, and the counts that were [lacking](Exposures::lacks_counts).
    /// Returns where to continue in the other store once the offer's events are stored.
    ///
    /// # Errors
    /// As [`Exposures::ingest`].
    pub fn accept(&self, offer: &Offer, evicted: Vec<Evicted>, now: Duration) -> io::Result<Place> {
        lock(&self.side_records).accept(&offer.checkpoints, &offer.tail);
        self.update(now, |index, ran_ms| {
            index.rise(offer.shared_newest);
            for one in &offer.partitions {
                index.rise_one(&one.environment, one.newest, ran_ms);
            }
            for one in evicted {
                index.rise_one(&one.environment, one.newest, ran_ms);
                if epoch(one.newest) < epoch(index.partition(&one.environment).head.newest) {
                    continue;
                }
                index.merge(one.counts);
                let head = &mut index.partition(&one.environment).head;
                head.evicted_until_ms = head.evicted_until_ms.max(one.until_ms);
            }
        })?;
        let state = lock(&self.exchange);
        let known = offer
            .fingerprints
            .iter()
            .take_while(|(_, fingerprint)| state.known.contains(fingerprint));
        Ok(Place {
            at: known.last().map_or(offer.next.at, |(end, _)| *end),
            ..offer.next
        })
    }
}
