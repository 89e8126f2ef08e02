//! The processes of an environment at one moment, by service and host, and the patterns in their exits. Pure.

use std::collections::BTreeMap;

use pennon_fleet::protocol::sessions::{HostReads, Presence, Reader};

/// A client that closes its stream to change nodes is back within this time.
const RECONNECT_MS: u64 = 3_000;
/// A client needs longer to notice that its node is gone.
const FAILOVER_MS: u64 = 10_000;
/// The exits of one deploy on one host are no further apart.
const DEPLOY_MAX_MS: u64 = 5 * 60_000;
/// A wave is at least two hosts of a service, and this share of them.
const WAVE_ONE_IN: usize = 10;

/// The latest session of a process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) began_ms: u64,
    pub(super) seen_ms: u64,
    pub(super) presence: Presence,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Exit {
    began_ms: u64,
    pub(super) at_ms: u64,
    /// Whether its node was lost instead, and it has not come back at another.
    pub(super) is_node_lost: bool,
}

/// The processes of one service on one host.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) reads: HostReads,
    /// When its oldest stream began.
    pub(super) up_since_ms: Option<u64>,
    /// When a process last polled. The exit of such a process would not show.
    pub(super) polled_ms: Option<u64>,
    /// Whether a process is gone, but may be about to reconnect.
    pub(super) is_unsure: bool,
    /// Oldest first.
    exits: Vec<Exit>,
}

pub(super) struct Fleet {
    pub(super) now_ms: u64,
    /// By service and host.
    pub(super) services: BTreeMap<String, BTreeMap<String, Host>>,
}

impl Fleet {
    pub(super) fn new(now_ms: u64, readers: BTreeMap<Reader, HostReads>) -> Self {
        let mut fleet = Self {
            now_ms,
            services: BTreeMap::new(),
        };
        for (reader, reads) in readers {
            fleet.host(reader).reads = reads;
        }
        fleet
    }

    fn host(&mut self, Reader { service, host }: Reader) -> &mut Host {
        self.services
            .entry(service)
            .or_default()
            .entry(host)
            .or_default()
    }

    /// A goodbye is an exit like any other: some runtimes send one after an uncaught exception.
    pub(super) fn add(&mut self, reader: Reader, process: Process) {
        let Process {
            began_ms,
            seen_ms,
            presence,
        } = process;
        let silence_ms = self.now_ms.saturating_sub(seen_ms);
        let host = self.host(reader);
        let grace_ms = match presence {
            Presence::Remote => return,
            Presence::Polling => return host.polled_ms = host.polled_ms.max(Some(seen_ms)),
            Presence::Streaming | Presence::Silent => FAILOVER_MS,
            Presence::Closed => RECONNECT_MS,
            Presence::Left => 0,
        };
        let is_streaming = presence == Presence::Streaming;
        if silence_ms < grace_ms {
            host.up_since_ms = Some(host.up_since_ms.map_or(began_ms, |ms| ms.min(began_ms)));
            host.is_unsure |= !is_streaming || silence_ms >= RECONNECT_MS;
            return;
        }
        let place = host.exits.partition_point(|exit| exit.at_ms <= seen_ms);
        host.exits.insert(
            place,
            Exit {
                began_ms,
                at_ms: seen_ms,
                is_node_lost: is_streaming,
            },
        );
    }
}

impl Host {
    pub(super) fn is_up(&self) -> bool {
        self.up_since_ms.is_some()
    }

    /// Whether its latest report had a read with the wrong type.
    pub(super) fn is_mistyped(&self) -> bool {
        self.reads.wrong_type_ms >= self.reads.read_ms.max(1)
    }

    pub(super) fn exits_since(&self, from_ms: u64) -> &[Exit] {
        &self.exits[self.exits.partition_point(|exit| exit.at_ms < from_ms)..]
    }

    /// Whether it has been up since then, without an exit.
    pub(super) fn is_steady_since(&self, from_ms: u64) -> bool {
        self.up_since_ms.is_some_and(|ms| ms <= from_ms)
            && self.exits_since(from_ms).is_empty()
            && !self.is_unsure
    }

    /// The longest series of processes, each of which began after the previous one ended. One deploy counts once, however
    /// many workers the host has.
    pub(super) fn generations_since(&self, from_ms: u64) -> usize {
        let (mut generations, mut previous_ms) = (0, 0);
        for exit in self.exits_since(from_ms) {
            if !exit.is_node_lost && exit.began_ms >= previous_ms {
                generations += 1;
                previous_ms = exit.at_ms;
            }
        }
        generations
    }

    /// Whether its processes have ended on several occasions since then, and may go on doing so. A host that has been quiet
    /// for twice as long as those took had an incident, such as an earlier canary, and no routine.
    pub(super) fn is_recycled(&self, from_ms: u64, now_ms: u64) -> bool {
        let exits = self.exits_since(from_ms);
        let (Some(first), Some(last)) = (exits.first(), exits.last()) else {
            return false;
        };
        let span_ms = last.at_ms - first.at_ms;
        (self.generations_since(from_ms) > 1 || span_ms > DEPLOY_MAX_MS)
            && now_ms <= last.at_ms + 2 * span_ms
    }
}

/// How many of these hosts had an exit since then, if that is a wave.
pub(super) fn wave<'a>(hosts: impl Iterator<Item = &'a Host>, from_ms: u64) -> Option<usize> {
    let (mut hit, mut all) = (0, 0_usize);
    for host in hosts {
        let is_hit = !host.exits_since(from_ms).is_empty();
        hit += usize::from(is_hit);
        all += usize::from(is_hit || host.up_since_ms.is_some_and(|ms| ms <= from_ms));
    }
    let least = all.div_ceil(WAVE_ONE_IN).max(2).min(all);
    (hit > 0 && hit >= least).then_some(hit)
}
