//! Reads one environment's events: pages for exports and sinks, scans for results.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use super::partition::Extent;
use super::{Budget, Event, Exposures, Place, lock, records};

/// The maximum number of nodes that a cursor has a place for.
const PLACES_MAX: usize = 10;

/// A reader's position in one environment, valid on every node.
///
/// Each node orders events differently, so a cursor has a place per node, before which the reader has everything.
/// A reader that reaches the end of a store has all that this store copied from the others, which advances their
/// places. A node without a place starts at its oldest event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The oldest retained period when the last gap was reported, so that each gap is reported once.
    floor: u64,
    /// The place on the node that was read last comes first.
    places: Vec<Place>,
}

impl Cursor {
    /// Whether its reader is known to have, or to have been told of, all events that were evicted up to a
    /// [generation](Exposures::generation).
    pub fn covers(&self, generation: u64) -> bool {
        self.floor >= generation
    }

    /// Records that, after a read without a gap from a store that knew what it had missed. No node reports those as a gap then.
    pub fn cover(&mut self, generation: u64) {
        self.floor = self.floor.max(generation);
    }

    /// Parses the displayed form: `floor.run-at.run-at…` in hexadecimal.
    pub fn parse(text: &str) -> Option<Self> {
        let number = |text| u64::from_str_radix(text, 16).ok();
        let (floor, places) = text.split_once('.')?;
        let places = places.split('.').take(PLACES_MAX).map(|place| {
            let (run, at) = place.split_once('-')?;
            Some(Place {
                run: number(run)?,
                at: number(at)?,
            })
        });
        Some(Self {
            floor: number(floor)?,
            places: places.collect::<Option<_>>()?,
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.floor)?;
        self.places
            .iter()
            .try_for_each(|place| write!(f, ".{:x}-{:x}", place.run, place.at))
    }
}

/// The kinds of events to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Select {
    /// Exposures and outcomes.
    All,
    /// Exposures only.
    Exposures,
    /// Outcomes only.
    Outcomes,
}

impl Select {
    fn includes(self, is_outcome: bool) -> bool {
        self == Self::All || is_outcome == (self == Self::Outcomes)
    }

    fn count(self, chunk: &Extent) -> u64 {
        u64::from(match self {
            Self::All => chunk.exposures + chunk.outcomes,
            Self::Exposures => chunk.exposures,
            Self::Outcomes => chunk.outcomes,
        })
    }
}

/// Events in the order in which this node stored them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventPage {
    /// Each with the cursor that continues after it.
    pub events: Vec<(Cursor, Event)>,
    /// Where to continue.
    pub next: Cursor,
    /// Whether more events were available.
    pub more: bool,
    /// Whether events that the reader may not have were evicted.
    pub gap: bool,
}

/// How much of its budget an environment uses.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The number of retained events.
    pub retained: u64,
    /// The number of evicted events.
    pub evicted: u64,
    /// The latest time of an evicted event, or 0.
    pub evicted_until_ms: u64,
    /// The budget in force.
    pub budget: Budget,
}

impl Exposures {
    /// The sequence number at which a cursor continues here, if it has a place in this store.
    pub fn position(&self, cursor: &Cursor) -> Option<u64> {
        cursor.places.iter().find_map(|place| self.resume(*place))
    }

    /// Whether the page that gave a cursor came from this store.
    pub fn has_issued(&self, cursor: &Cursor) -> bool {
        let latest = cursor.places.first();
        latest.is_some_and(|place| self.resume(*place).is_some())
    }

    /// The sequence number after the last durable event.
    pub fn end(&self) -> u64 {
        self.readable.load(Ordering::Acquire)
    }

    /// Reads up to `limit` events after a cursor. The next cursor also has places on the nodes `others`.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn events(
        &self,
        environment: &str,
        select: Select,
        after: &Cursor,
        limit: usize,
        others: &[u64],
    ) -> io::Result<EventPage> {
        // Read before the end, so that everything copied lies before the end.
        let copied = lock(&self.exchange).copied.clone();
        let (begin, end) = (self.position(after).unwrap_or(0), self.end());
        let mut events = Vec::new();
        for (first, chunk) in self.extents(environment, select, begin, end, limit.saturating_add(2))
        {
            for piece in records::pieces(&self.log, first, chunk.end)? {
                events.extend(
                    (piece.first + 1..)
                        .zip(piece.events)
                        .filter(|(next, event)| {
                            *next > begin
                                && event.environment == environment
                                && select.includes(event.is_outcome())
                        }),
                );
            }
            if events.len() > limit {
                break;
            }
        }
        let index = lock(&self.index);
        let floor = index.floor(environment).max(after.floor);
        let gap = floor > after.floor
            && index.partitions.get(environment).is_some_and(|one| {
                one.evicted > 0
                    && (begin == 0 || begin < one.head.kept_from.max(one.head.missed_before))
            });
        drop(index);
        // This node may not know yet that it missed events below its floor.
        let floor = if gap { floor } else { after.floor };
        // Chunks that were evicted during the read leave the page short although more follows.
        let more = events.len() > limit || gap;
        events.truncate(limit);
        let cursor = |at, others: &[Place]| Cursor {
            floor,
            places: [self.place(at)]
                .iter()
                .chain(others)
                .take(PLACES_MAX)
                .copied()
                .collect(),
        };
        let mut known = after.places.clone();
        known.retain(|place| self.resume(*place).is_none());
        let next = match more {
            true => cursor(events.last().map_or(begin, |(next, _)| *next), &known),
            false => cursor(
                end,
                &others
                    .iter()
                    .filter_map(|node| copied.get(node).copied())
                    .collect::<Vec<_>>(),
            ),
        };
        let events = events
            .into_iter()
            .map(|(next, event)| (cursor(next, &known), event))
            .collect();
        Ok(EventPage {
            events,
            next,
            more,
            gap,
        })
    }

    /// Visits the retained events before the sequence number `end`.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn scan(
        &self,
        environment: &str,
        select: Select,
        end: u64,
        mut visit: impl FnMut(&Event<&str>),
    ) -> io::Result<()> {
        self.scan_range(environment, select, 0..end, |_, event| visit(event))
    }

    /// Visits the retained events with these sequence numbers.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn scan_range(
        &self,
        environment: &str,
        select: Select,
        numbers: Range<u64>,
        mut visit: impl FnMut(u64, &Event<&str>),
    ) -> io::Result<()> {
        let chunks = self.extents(environment, select, numbers.start, numbers.end, usize::MAX);
        for (first, chunk) in chunks {
            records::visit(&self.log, first, chunk.end, &mut |first, events| {
                for (number, event) in (first..).zip(events) {
                    if numbers.contains(&number)
                        && event.environment == environment
                        && select.includes(event.is_outcome())
                    {
                        visit(number, event);
                    }
                }
            })?;
        }
        Ok(())
    }

    /// A number that changes whenever events of an environment are evicted.
    pub fn generation(&self, environment: &str) -> u64 {
        lock(&self.index).floor(environment)
    }

    /// Whether this event's id is stored with another subject, variant or value. One such case in 65,536 is missed.
    pub fn has_other_contents(&self, event: &Event) -> bool {
        let index = lock(&self.index);
        let held = index.partitions.get(&event.environment);
        held.and_then(|one| one.find(&event.id_hash()))
            .is_some_and(|(_, stamp)| !stamp.has_content_of(event.stamp()))
    }

    /// The number of events in an environment's two latest periods, and the uptime in which they arrived.
    pub fn recent_arrivals(&self, environment: &str, now: Duration) -> Option<(u64, Duration)> {
        let index = lock(&self.index);
        let partition = index.partitions.get(environment)?;
        let latest = || partition.periods.iter().rev().take(2);
        let since_ms = partition.head.starts.get(latest().next_back()?.0)?;
        Some((
            latest().map(|(_, period)| period.ids.len() as u64).sum(),
            Duration::from_millis(self.ran_ms(now).saturating_sub(*since_ms)),
        ))
    }

    /// The number of retained events between a cursor and the sequence number `end`.
    pub fn unread(&self, environment: &str, after: &Cursor, end: u64) -> u64 {
        let begin = self.position(after).unwrap_or(0);
        let chunks = self.extents(environment, Select::All, begin, end, usize::MAX);
        chunks
            .iter()
            .map(|(_, chunk)| Select::All.count(chunk).min(chunk.end - begin))
            .sum()
    }

    fn extents(
        &self,
        environment: &str,
        select: Select,
        begin: u64,
        end: u64,
        limit: usize,
    ) -> Vec<(u64, Extent)> {
        let index = lock(&self.index);
        let chunks = index
            .partitions
            .get(environment)
            .into_iter()
            .flat_map(|one| one.chunks_from(begin));
        chunks
            .filter(|(first, chunk)| *first < end && select.count(chunk) > 0)
            .take(limit)
            .collect()
    }

    /// The environments that have, or had, events.
    pub fn environments(&self) -> Vec<String> {
        lock(&self.index)
            .partitions
            .keys()
            .map(ToString::to_string)
            .collect()
    }

    /// An environment's retained and evicted events.
    pub fn usage(&self, environment: &str) -> Usage {
        let index = lock(&self.index);
        let partition = index.partitions.get(environment);
        Usage {
            retained: partition
                .iter()
                .flat_map(|one| one.periods.values())
                .map(|period| period.ids.len() as u64)
                .sum(),
            evicted: partition.map_or(0, |one| one.evicted),
            evicted_until_ms: partition.map_or(0, |one| one.head.evicted_until_ms),
            budget: index.budget(environment),
        }
    }
}
