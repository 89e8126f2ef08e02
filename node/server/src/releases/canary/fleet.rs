//! The processes that read a flag at one moment, by service and host, and the patterns in their exits and reports. Pure.

use std::collections::BTreeMap;

use pennon_fleet::protocol::readers::{ProcessReads, Reader};
use pennon_fleet::protocol::sessions::Presence;
use pennon_fleet::usage::REPORT_DELAY_MS;

/// A service is calm after this time without a wave, or after the interval if that is shorter. The exits of one deploy on
/// one host are no further apart.
const CALM_MAX_MS: u64 = 5 * 60_000;
/// A client that closes its stream to change nodes is back within this time.
const RECONNECT_MS: u64 = 3_000;
/// A client needs longer to notice that its node is gone.
const FAILOVER_MS: u64 = 10_000;
/// A wave is at least two hosts of a service, and this share of them.
const WAVE_ONE_IN: usize = 10;
/// Chance explains a silence until the earlier rate would have given so many reads.
const MISSED_READS_MIN: u64 = 20;

/// A process with its latest session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) id: u64,
    pub(super) started_ms: u64,
    /// When the session began.
    pub(super) began_ms: u64,
    pub(super) seen_ms: u64,
    pub(super) presence: Presence,
}

impl Process {
    /// A goodbye is an exit like any other: some runtimes send one after an uncaught exception.
    fn has_ended(&self, now_ms: u64) -> bool {
        let grace_ms = match self.presence {
            Presence::Left => 0,
            Presence::Closed => RECONNECT_MS,
            _ => FAILOVER_MS,
        };
        now_ms.saturating_sub(self.seen_ms) >= grace_ms
    }

    pub(super) fn has_lived(&self, ms: u64) -> bool {
        self.seen_ms >= self.started_ms + ms
    }

    /// Of an exit: whether its node was lost instead, and it has not come back at another.
    pub(super) fn is_node_lost(&self) -> bool {
        self.presence == Presence::Streaming
    }
}

/// The processes of one service on one host, without those that have not read the flag.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) reads: ProcessReads,
    pub(super) running: Vec<Process>,
    /// When a process last polled. The exit of such a process would not show.
    pub(super) polled_ms: Option<u64>,
    /// Whether a process is gone, but may be about to reconnect.
    pub(super) is_unsure: bool,
    /// Oldest first.
    exits: Vec<Process>,
}

pub(super) type Hosts = BTreeMap<String, Host>;

pub(super) struct Fleet {
    pub(super) now_ms: u64,
    pub(super) calm_ms: u64,
    /// Since when nodes note who reads the flag.
    tracked_ms: u64,
    pub(super) services: BTreeMap<String, Hosts>,
}

impl Fleet {
    pub(super) fn new(now_ms: u64, tracked_ms: u64, every_ms: u64) -> Self {
        Self {
            now_ms,
            calm_ms: every_ms.min(CALM_MAX_MS),
            tracked_ms,
            services: BTreeMap::new(),
        }
    }

    pub(super) fn with(
        mut self,
        readers: BTreeMap<Reader, ProcessReads>,
        processes: impl IntoIterator<Item = (Reader, Process)>,
    ) -> Self {
        let mut all = BTreeMap::from_iter(
            readers
                .into_iter()
                .map(|(reader, reads)| (reader, (reads, Vec::new()))),
        );
        for (reader, process) in processes {
            all.entry(reader).or_default().1.push(process);
        }
        for (reader, (reads, processes)) in all {
            let host = self.host(reads, &processes);
            self.services
                .entry(reader.service)
                .or_default()
                .insert(reader.host, host);
        }
        self
    }

    fn host(&self, reads: ProcessReads, processes: &[Process]) -> Host {
        let mut host = Host::default();
        let has_read = |process: &Process| reads.last_of(process.id).is_some();
        let is_old = |process: &Process| {
            process.started_ms <= self.tracked_ms && process.has_lived(self.calm_ms)
        };
        let is_beside_worker = |process: &Process| {
            let mut running = processes
                .iter()
                .filter(|other| !other.has_ended(self.now_ms));
            running.any(|other| {
                has_read(other) || other.started_ms + self.calm_ms <= process.started_ms
            })
        };
        // A crash loses the reads since the last report. So a process without any is taken for a reader, unless it looks
        // like a job beside the host's workers. A goodbye comes with all reads, and leaves no doubt.
        let may_have_read = |process: &Process| {
            let is_cleared =
                process.presence == Presence::Left && process.seen_ms > self.tracked_ms;
            has_read(process) || !is_cleared && (is_old(process) || !is_beside_worker(process))
        };
        for process in processes.iter().copied().filter(may_have_read) {
            match process.presence {
                Presence::Remote => {}
                Presence::Polling => host.polled_ms = host.polled_ms.max(Some(process.seen_ms)),
                _ if process.has_ended(self.now_ms) => host.exits.push(process),
                presence => {
                    host.is_unsure |= presence != Presence::Streaming
                        || process.seen_ms + RECONNECT_MS <= self.now_ms;
                    host.running.push(process);
                }
            }
        }
        host.exits.sort_by_key(|exit| exit.seen_ms);
        host.reads = reads;
        host
    }

    /// How many of these hosts had an exit since then, if that is a wave. Jobs and brief extra hosts make none.
    pub(super) fn wave<'a>(
        &self,
        hosts: impl Iterator<Item = &'a Host>,
        from_ms: u64,
    ) -> Option<usize> {
        let (mut hit, mut all) = (0, 0_usize);
        for host in hosts {
            let is_hit = host
                .exits_since(from_ms)
                .iter()
                .any(|exit| exit.has_lived(self.calm_ms));
            hit += usize::from(is_hit);
            all += usize::from(is_hit || host.has_run_since(from_ms));
        }
        let least = all.div_ceil(WAVE_ONE_IN).max(2).min(all);
        (hit > 0 && hit >= least).then_some(hit)
    }
}

impl Host {
    pub(super) fn is_up(&self) -> bool {
        !self.running.is_empty()
    }

    /// When its oldest stream began.
    pub(super) fn up_since_ms(&self) -> Option<u64> {
        self.running.iter().map(|process| process.began_ms).min()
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

    /// Whether the processes that it had at a time had read steadily and stopped by then, for longer than chance or one lost report
    /// explains, and have not read since. A node takes its reports with it, so a new session starts the wait again.
    pub(super) fn is_silent_at(&self, at_ms: u64, peers: &[&Host]) -> bool {
        let processes = self.running.iter().chain(self.exits_since(at_ms));
        let heard = processes
            .filter(|process| process.started_ms <= at_ms)
            .map(|process| {
                process
                    .began_ms
                    .max(self.reads.last_of(process.id).unwrap_or(0))
            });
        let silence_ms = heard
            .max()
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
        let from_ms = self.reads.first_ms.max(self.up_since_ms().unwrap_or(at_ms));
        self.reads.gaps(from_ms, self.reads.times.read_ms) <= 1 && missed >= MISSED_READS_MIN
    }

    /// Whether it has been reading since a time, and has missed at most one report. Reads often come in bursts, so their
    /// number alone does not show that.
    pub(super) fn reads_steadily(&self, since_ms: u64, now_ms: u64) -> bool {
        let from_ms = self
            .reads
            .first_ms
            .max(self.up_since_ms().unwrap_or(now_ms));
        from_ms <= since_ms
            && self.reads.times.read_ms + REPORT_DELAY_MS >= now_ms
            && self.reads.gaps(from_ms, now_ms) <= 1
    }

    pub(super) fn exits_since(&self, from_ms: u64) -> &[Process] {
        &self.exits[self.exits.partition_point(|exit| exit.seen_ms < from_ms)..]
    }

    /// Whether it has been up since then, without an exit.
    pub(super) fn is_steady_since(&self, from_ms: u64) -> bool {
        self.up_since_ms().is_some_and(|ms| ms <= from_ms)
            && self.exits_since(from_ms).is_empty()
            && !self.is_unsure
    }

    /// Whether its processes have ended on several occasions since then, and may go on doing so. A host that has been quiet
    /// for twice as long as those took had an incident, such as an earlier canary, and no routine.
    pub(super) fn is_recycled(&self, from_ms: u64, now_ms: u64) -> bool {
        let exits = self.exits_since(from_ms);
        let (Some(first), Some(last)) = (exits.first(), exits.last()) else {
            return false;
        };
        let span_ms = last.seen_ms - first.seen_ms;
        // One deploy is one occasion, however many workers the host has.
        let has_successor = exits[1..]
            .iter()
            .any(|exit| !exit.is_node_lost() && exit.started_ms >= first.seen_ms);
        (has_successor || span_ms > CALM_MAX_MS) && now_ms <= last.seen_ms + 2 * span_ms
    }
}
