//! What isolated stores exchange in order to converge: periods, missed events and consumers' checkpoints.
//!
//! Most batches reach every voter when they are accepted. So a store first offers fingerprints of its recent chunks,
//! and sends events only from the first chunk that the other store lacks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::Xxh3;

use super::partition::epoch;
use super::records::{self, Chunk};
use super::shelf::Change;
use super::{Counted, Cursor, Event, Exposures, PAGE_LEN_MAX, Place, lock};

/// The number of fingerprints that a store remembers, and that it offers at once.
const RECENT_MAX: usize = 16_384;
const OFFERED_MAX: usize = 2_048;

/// How far a consumer has processed an environment. Any checkpoint is safe to resume from; a later one repeats less.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Increases with every update. The highest one is kept.
    pub sequence: u64,
    /// Everything before it was processed.
    pub cursor: Cursor,
    /// Set if events were evicted unprocessed: the latest time that they can have.
    pub lost_until_ms: Option<u64>,
}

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
    pub(super) checkpoints: BTreeMap<String, Checkpoint>,
    unsaved: BTreeSet<String>,
}

impl State {
    pub(super) fn new(
        copied: BTreeMap<u64, Place>,
        checkpoints: BTreeMap<String, Checkpoint>,
    ) -> Self {
        Self {
            copied,
            checkpoints,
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

    pub(super) fn take_unsaved(&mut self) -> io::Result<Vec<Change>> {
        std::mem::take(&mut self.unsaved)
            .iter()
            .map(|name| records::checkpoint(name, &self.checkpoints[name]))
            .collect()
    }
}

impl Exposures {
    /// Describes what follows a place, starting with a page of events if `with_events` is set.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn offer(&self, from: Place, with_events: bool) -> io::Result<Offer> {
        let begin = self.resume(from).unwrap_or(0);
        let (events, at, _) = match with_events {
            true => self.read_from(begin, PAGE_LEN_MAX, |_, period, event| {
                Some((Some(period), event))
            })?,
            false => (Vec::new(), begin, false),
        };
        let (end, book, state) = (self.end(), lock(&self.book), lock(&self.exchange));
        let is_recent = state.recent.front().is_some_and(|(first, ..)| *first <= at);
        let following = state
            .recent
            .range(state.recent.partition_point(|(_, end, _)| *end <= at)..);
        let following = following
            .take_while(|(first, ..)| is_recent && *first < end)
            .take(OFFERED_MAX);
        let partitions = book.partitions.iter().map(|(environment, one)| Summary {
            environment: environment.clone(),
            newest: one.head.newest,
            has_evicted: one.evicted > 0,
            has_gap: begin < one.head.kept_from,
        });
        Ok(Offer {
            shared_newest: book.newest(),
            partitions: partitions.collect(),
            checkpoints: state.checkpoints.clone(),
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
        let book = lock(&self.book);
        let evicted = offer.partitions.iter().filter(|one| one.has_evicted);
        let lacking = evicted
            .filter(|one| one.has_gap || book.has_missed(Some(&one.environment), one.newest));
        lacking.map(|one| one.environment.to_string()).collect()
    }

    /// The counts of an environment's evicted events.
    pub fn evicted(&self, environment: &str) -> Evicted {
        let book = lock(&self.book);
        let head = book.partitions.get(environment).map(|one| &one.head);
        Evicted {
            environment: environment.into(),
            newest: head.map_or(0, |head| head.newest),
            until_ms: head.map_or(0, |head| head.evicted_until_ms),
            counts: book.old_counts(environment),
        }
    }

    /// Adopts the periods and checkpoints of an offer, and the counts that were [lacking](Exposures::lacks_counts).
    /// Returns where to continue in the other store once the offer's events are stored.
    ///
    /// # Errors
    /// As [`Exposures::store`].
    pub fn accept(&self, offer: &Offer, evicted: Vec<Evicted>, now: Duration) -> io::Result<Place> {
        for (name, checkpoint) in &offer.checkpoints {
            self.set_checkpoint(name, checkpoint);
        }
        self.update(now, |book, ran_ms| {
            book.rise(offer.shared_newest);
            for one in &offer.partitions {
                book.rise_one(&one.environment, one.newest, ran_ms);
            }
            for one in evicted {
                book.rise_one(&one.environment, one.newest, ran_ms);
                if epoch(one.newest) < epoch(book.partition(&one.environment).head.newest) {
                    continue;
                }
                book.merge(one.counts);
                let head = &mut book.partition(&one.environment).head;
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

    /// A consumer's latest checkpoint that this node knows.
    pub fn checkpoint(&self, name: &str) -> Checkpoint {
        lock(&self.exchange)
            .checkpoints
            .get(name)
            .cloned()
            .unwrap_or_default()
    }

    /// Keeps a checkpoint, unless a later one is known. It is saved with the next write.
    pub fn set_checkpoint(&self, name: &str, checkpoint: &Checkpoint) {
        let mut state = lock(&self.exchange);
        if state
            .checkpoints
            .get(name)
            .is_none_or(|known| known.sequence < checkpoint.sequence)
        {
            state.checkpoints.insert(name.into(), checkpoint.clone());
            state.unsaved.insert(name.into());
        }
    }
}
