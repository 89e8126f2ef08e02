//! The processes of one service on one host, and the patterns in their exits and reports. Pure.

use std::ops::Range;

use pennon_fleet::exits::{Process, RECONNECT_MS};
use pennon_fleet::protocol::readers::ProcessReads;
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_fleet::protocol::sessions::Presence;
use pennon_raft_store::values::Canary;

use super::fleet::Fleet;

/// A host is up without a break if each worker is replaced within this time.
const REPLACEMENT_MS: u64 = 20_000;
/// A supervisor gets at least this long to restart a process.
pub(super) const RESTART_MIN_MS: u64 = 60_000;
/// A host recycles its workers if it has replaced some at the routine age on so many occasions within this time.
const RECYCLING_OCCASIONS: usize = 3;
const RECYCLING_HISTORY_MS: u64 = 3 * 3_600_000;
/// Deploys do not explain so many occasions within that time.
const FREQUENT_OCCASIONS: usize = 12;
/// A worker that has run for this share of the usual time was recycled. Without jitter, a host's workers all are at once.
pub(super) const FULL_LIFE: f64 = 0.8;
/// Chance explains a silence until the earlier rate would have given so many reads.
const MISSED_READS_MIN: u64 = 20;
/// How far back missed reports count.
const REPORTS_HISTORY_MS: u64 = 15 * 60_000;

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) reads: ProcessReads,
    /// All that stream or did so, by their start.
    pub(super) processes: Vec<Process>,
    /// Those that may have read the flag.
    pub(super) running: Vec<Process>,
    /// The same, oldest exit first.
    exits: Vec<Process>,
    /// The exits whose place another process took, oldest first.
    replaced: Vec<Process>,
    /// The periods in which it had a process without a break, oldest first.
    pub(super) uptimes: Vec<Range<u64>>,
    /// When a process last polled. The exit of such a process would not show.
    pub(super) polled_ms: Option<u64>,
    /// Since when a process is gone, but may be about to reconnect.
    pub(super) unsure_ms: Option<u64>,
}

impl Host {
    pub(super) fn new(fleet: &Fleet, reads: ProcessReads, mut processes: Vec<Process>) -> Self {
        let Fleet {
            now_ms,
            calm_ms,
            tracked_ms,
            ..
        } = *fleet;
        let mut host = Self::default();
        processes.sort_by_key(|process| process.started_ms);
        let has_read = |process: &Process| reads.last_of(process.id).is_some();
        let is_old =
            |process: &Process| process.started_ms <= tracked_ms && process.has_lived(calm_ms);
        let running = Vec::from_iter(processes.iter().filter(|one| !one.has_ended(now_ms)));
        let is_beside_worker = |process: &Process| {
            running
                .iter()
                .any(|other| has_read(other) || other.started_ms + calm_ms <= process.started_ms)
        };
        // A crash loses the reads since the last report. So a process without any is taken for a reader, unless it looks
        // like a job beside the host's workers. A goodbye comes with all reads, and leaves no doubt.
        let may_have_read = |process: &Process| {
            let is_cleared = process.presence == Presence::Left && process.seen_ms > tracked_ms;
            has_read(process) || !is_cleared && (is_old(process) || !is_beside_worker(process))
        };
        for process in processes.iter().copied().filter(may_have_read) {
            match process.presence {
                Presence::Remote => {}
                Presence::Polling => host.polled_ms = host.polled_ms.max(Some(process.seen_ms)),
                _ if process.has_ended(now_ms) => host.exits.push(process),
                _ => host.running.push(process),
            }
        }
        let unsure = host.running.iter().filter(|one| {
            one.presence != Presence::Streaming || one.seen_ms + RECONNECT_MS <= now_ms
        });
        host.unsure_ms = unsure.map(|one| one.seen_ms).min();
        host.exits.sort_by_key(|exit| exit.seen_ms);
        processes.retain(Process::streams);
        Self {
            replaced: replaced(&processes, now_ms),
            uptimes: uptimes(&processes),
            processes,
            reads,
            ..host
        }
    }

    pub(super) fn is_up(&self) -> bool {
        !self.running.is_empty()
    }

    /// Whether it is up, or its supervisor may be about to start a process.
    pub(super) fn is_present(&self, now_ms: u64) -> bool {
        self.uptimes
            .last()
            .is_some_and(|uptime| now_ms < uptime.end + RESTART_MIN_MS)
    }

    /// When its latest uptime began.
    pub(super) fn up_since_ms(&self) -> u64 {
        self.uptimes.last().map_or(u64::MAX, |uptime| uptime.start)
    }

    pub(super) fn has_run_since(&self, from_ms: u64) -> bool {
        self.running
            .iter()
            .any(|process| process.started_ms <= from_ms)
    }

    pub(super) fn is_reader(&self) -> bool {
        self.reads.times.read_ms > 0
    }

    /// Whether its latest report had a read with the wrong type.
    pub(super) fn is_mistyped(&self) -> bool {
        self.reads.times.wrong_type_ms >= self.reads.times.read_ms.max(1)
    }

    /// The latest start or reported read of the processes that it had at a time.
    pub(super) fn last_heard_ms(&self, at_ms: u64) -> Option<u64> {
        let processes = self.running.iter().chain(self.exits_since(at_ms));
        processes
            .filter(|process| process.started_ms <= at_ms)
            .map(|process| {
                process
                    .started_ms
                    .max(self.reads.last_of(process.id).unwrap_or(0))
            })
            .max()
    }

    /// Whether the processes that it had at a time had read steadily and stopped by then, for longer than chance or one lost report
    /// explains, and have not read since.
    pub(super) fn is_silent_at(&self, at_ms: u64, peers: &[&Host]) -> bool {
        let silence_ms = self
            .last_heard_ms(at_ms)
            .map_or(0, |ms| at_ms.saturating_sub(ms + 2 * REPORT_DELAY_MS));
        let span_ms = |host: &Host| host.reads.times.read_ms.saturating_sub(host.reads.first_ms);
        let missed = |host: &Host| {
            host.reads.count.saturating_mul(silence_ms) / (span_ms(host) + REPORT_DELAY_MS)
        };
        // Its first reports may have only a read or two, so until then the slowest of its peers gives the rate.
        let peers = peers
            .iter()
            .filter(|_| self.is_reader() && span_ms(self) < REPORT_DELAY_MS);
        let missed = peers
            .map(|peer| missed(peer))
            .min()
            .unwrap_or(0)
            .max(missed(self));
        self.has_reported_regularly(self.reads.times.read_ms) && missed >= MISSED_READS_MIN
    }

    /// Whether it has been reading since a time, and has missed at most one report. Reads often come in bursts, so their
    /// number alone does not show that.
    pub(super) fn reads_steadily(&self, since_ms: u64, now_ms: u64) -> bool {
        self.reads.first_ms.max(self.up_since_ms()) <= since_ms
            && self.reads.times.read_ms + REPORT_DELAY_MS >= now_ms
            && self.has_reported_regularly(now_ms)
    }

    fn has_reported_regularly(&self, until_ms: u64) -> bool {
        let from_ms = self.reads.first_ms.max(self.up_since_ms());
        self.reads.gaps(
            from_ms.max(until_ms.saturating_sub(REPORTS_HISTORY_MS)),
            until_ms,
        ) <= 1
    }

    pub(super) fn exits_since(&self, from_ms: u64) -> &[Process] {
        &self.exits[self.exits.partition_point(|exit| exit.seen_ms < from_ms)..]
    }

    /// Whether it has been up since then, without an exit.
    pub(super) fn is_steady_since(&self, from_ms: u64) -> bool {
        self.has_run_since(from_ms) && self.exits_since(from_ms).is_empty()
    }

    /// How long it was up in the period that shows recycling.
    pub(super) fn recent_uptime_ms(&self, at_ms: u64) -> u64 {
        let from_ms = at_ms.saturating_sub(RECYCLING_HISTORY_MS);
        let lengths = self
            .uptimes
            .iter()
            .map(|up| up.end.min(at_ms).saturating_sub(up.start.max(from_ms)));
        lengths.sum()
    }

    fn replaced_before(&self, at_ms: u64) -> &[Process] {
        let position = |ms| self.replaced.partition_point(|exit| exit.seen_ms < ms);
        &self.replaced[position(at_ms.saturating_sub(RECYCLING_HISTORY_MS))..position(at_ms)]
    }

    /// The age from which the end of a worker could be a routine at that time. Recycling limits a worker's life, while a
    /// deploy ends it at any age.
    pub(super) fn routine_age_ms(&self, at_ms: u64) -> u64 {
        let exits = self.replaced_before(at_ms);
        if has_occasions(exits.iter(), FREQUENT_OCCASIONS) {
            return 0;
        }
        let lives_ms = exits
            .iter()
            .map(|exit| exit.seen_ms.saturating_sub(exit.started_ms));
        (FULL_LIFE * lives_ms.max().unwrap_or(0) as f64) as u64
    }

    /// Whether it was replacing its workers as a routine at that time. A host that has been quiet for twice as long as its
    /// exits took had an incident, such as an earlier canary.
    pub(super) fn is_recycled_at(&self, at_ms: u64) -> bool {
        let exits = self.replaced_before(at_ms);
        let (Some(first), Some(last)) = (exits.first(), exits.last()) else {
            return false;
        };
        let age_ms = self.routine_age_ms(at_ms);
        let routine = exits.iter().filter(|exit| exit.has_lived(age_ms));
        has_occasions(routine, RECYCLING_OCCASIONS)
            && at_ms <= last.seen_ms + 2 * (last.seen_ms - first.seen_ms)
    }
}

/// One deploy is one occasion, however many workers the host has.
fn has_occasions<'a>(mut exits: impl Iterator<Item = &'a Process>, count: usize) -> bool {
    let mut occasions = std::iter::successors(exits.next(), |earlier| {
        exits.find(|exit| {
            exit.started_ms >= earlier.seen_ms
                || exit.seen_ms > earlier.seen_ms + Canary::CALM_MAX_MS
        })
    });
    occasions.nth(count - 1).is_some()
}

fn replaced(by_start: &[Process], now_ms: u64) -> Vec<Process> {
    let has_successor = |exit: &Process| {
        // A graceful restart starts the successor first.
        let from_ms = exit
            .seen_ms
            .saturating_sub(REPLACEMENT_MS)
            .max(exit.started_ms);
        let next = by_start.get(by_start.partition_point(|one| one.started_ms <= from_ms));
        next.is_some_and(|next| next.started_ms <= exit.seen_ms + RESTART_MIN_MS)
    };
    let exits = by_start.iter().copied().filter(|one| one.has_ended(now_ms));
    let mut exits = Vec::from_iter(exits.filter(has_successor));
    exits.sort_by_key(|exit| exit.seen_ms);
    exits
}

fn uptimes(by_start: &[Process]) -> Vec<Range<u64>> {
    let mut all = Vec::<Range<u64>>::new();
    for process in by_start {
        match all.last_mut() {
            Some(last) if process.started_ms <= last.end + REPLACEMENT_MS => {
                last.end = last.end.max(process.seen_ms)
            }
            _ => all.push(process.started_ms..process.seen_ms),
        }
    }
    all
}
