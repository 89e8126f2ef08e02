//! The services that read a flag at one moment, with their hosts. Pure.

use std::collections::BTreeMap;

use pennon_fleet::exits::{Lifetimes, Process};
use pennon_fleet::protocol::readers::{ProcessReads, Reader};
use pennon_raft_store::values::Canary;

use super::host::Host;

/// A wave is at least two hosts of a service, and this share of them.
const WAVE_ONE_IN: usize = 10;
/// What runs for longer is a job only if it is idle most of the time.
const JOB_MAX_MS: u64 = 10 * 60_000;

pub(super) type Hosts = BTreeMap<String, Host>;

pub(super) struct Fleet {
    pub(super) now_ms: u64,
    pub(super) calm_ms: u64,
    /// Since when nodes note who reads the flag.
    pub(super) tracked_ms: u64,
    pub(super) services: BTreeMap<String, Hosts>,
}

impl Fleet {
    pub(super) fn new(now_ms: u64, tracked_ms: u64, every_ms: u64) -> Self {
        Self {
            now_ms,
            calm_ms: Canary::calm_ms(every_ms),
            tracked_ms,
            services: BTreeMap::new(),
        }
    }

    /// `known` are the services that have read the flag earlier. The processes of services that do not read it are left out.
    pub(super) fn with(
        mut self,
        known: impl IntoIterator<Item = String>,
        readers: BTreeMap<Reader, ProcessReads>,
        processes: impl IntoIterator<Item = (Reader, Vec<Process>)>,
    ) -> Self {
        let reporting = readers.keys().map(|reader| reader.service.clone());
        self.services = reporting
            .chain(known)
            .map(|name| (name, Hosts::new()))
            .collect();
        let mut all = BTreeMap::from_iter(
            readers
                .into_iter()
                .map(|(reader, reads)| (reader, (reads, Vec::new()))),
        );
        for (reader, own) in processes {
            if self.services.contains_key(&reader.service) {
                all.entry(reader).or_default().1.extend(own);
            }
        }
        for (reader, (reads, processes)) in all {
            let host = Host::new(&self, reads, processes);
            self.services
                .entry(reader.service)
                .or_default()
                .insert(reader.host, host);
        }
        self
    }

    pub(super) fn lifetimes<'a>(&self, hosts: impl IntoIterator<Item = &'a Host>) -> Lifetimes {
        Lifetimes::new(
            hosts.into_iter().flat_map(|host| &host.processes),
            self.now_ms,
        )
    }

    /// Whether a service runs again and again, and never for long. Its first runs look like a deploy.
    pub(super) fn is_job(&self, hosts: &Hosts) -> bool {
        let mut ended = Vec::new();
        let mut current = Vec::new();
        for host in hosts.values() {
            let mut uptimes = host.uptimes.iter();
            if host.is_up() {
                current.extend(uptimes.next_back());
            }
            ended.extend(uptimes);
        }
        let first_end_ms = ended.iter().map(|run| run.end).min().unwrap_or(u64::MAX);
        let mut lengths = Vec::from_iter(ended.iter().map(|run| run.end - run.start));
        lengths.sort_unstable();
        let Some(&longest_ms) = lengths.last() else {
            return false;
        };
        let is_regular = longest_ms <= 3 * lengths[(lengths.len() - 1) / 2];
        let is_mostly_idle =
            2 * lengths.iter().sum::<u64>() < self.now_ms.saturating_sub(first_end_ms);
        (longest_ms < JOB_MAX_MS || is_regular && is_mostly_idle)
            && ended.iter().any(|run| run.start > first_end_ms)
            && current
                .iter()
                .all(|run| run.start > first_end_ms && run.end - run.start <= 2 * longest_ms)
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
