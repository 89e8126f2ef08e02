//! Who reads the flag of a rollout with a canary, as members exchange it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A client reports every minute, so a read can arrive this late.
pub const REPORT_DELAY_MS: u64 = 65_000;

/// The processes of one service on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reader {
    pub service: String,
    pub host: String,
}

/// When a reader last reported a read of a rollout's flag, its variant and a wrong type. Zero means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReads {
    pub read_ms: u64,
    pub served_ms: u64,
    pub wrong_type_ms: u64,
}

impl HostReads {
    pub fn merge(&mut self, other: Self) {
        self.read_ms = self.read_ms.max(other.read_ms);
        self.served_ms = self.served_ms.max(other.served_ms);
        self.wrong_type_ms = self.wrong_type_ms.max(other.wrong_type_ms);
    }
}

/// The same with the number of reads, and the processes that reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReads {
    pub times: HostReads,
    /// When the first of `count` reads were reported.
    pub first_ms: u64,
    pub count: u64,
    /// A bit for each period of [`REPORT_DELAY_MS`] that had a report. The lowest is that of the last report.
    periods: u64,
    /// The last report of each process. One that names no process counts for all.
    processes: BTreeMap<Option<u64>, u64>,
}

impl ProcessReads {
    const PROCESSES_MAX: usize = 256;

    /// Of one report.
    pub fn new(times: HostReads, count: u64, process: Option<u64>) -> Self {
        Self {
            times,
            first_ms: times.read_ms,
            count,
            periods: 1,
            processes: BTreeMap::from([(process, times.read_ms)]),
        }
    }

    pub fn last_of(&self, process: u64) -> Option<u64> {
        self.processes
            .get(&Some(process))
            .max(self.processes.get(&None))
            .copied()
    }

    /// How many of the periods between two times had no report. It looks back for about an hour.
    pub fn gaps(&self, from_ms: u64, to_ms: u64) -> usize {
        let periods = self.periods_at(to_ms);
        let back = (to_ms / REPORT_DELAY_MS).saturating_sub(from_ms / REPORT_DELAY_MS);
        (1..back.min(u64::BITS.into()))
            .filter(|period| periods >> period & 1 == 0)
            .count()
    }

    /// The bits, with the lowest for the period of a time after the last report.
    fn periods_at(&self, at_ms: u64) -> u64 {
        let passed = (at_ms / REPORT_DELAY_MS).saturating_sub(self.times.read_ms / REPORT_DELAY_MS);
        self.periods
            .unbounded_shl(u32::try_from(passed).unwrap_or(u32::MAX))
    }

    pub fn merge(&mut self, other: Self) {
        self.periods = self.periods_at(other.times.read_ms) | other.periods_at(self.times.read_ms);
        if self.count == 0 || other.first_ms < self.first_ms {
            self.first_ms = other.first_ms;
        }
        self.times.merge(other.times);
        self.count = self.count.saturating_add(other.count);
        for (process, last_ms) in other.processes {
            let known_ms = self.processes.entry(process).or_default();
            *known_ms = last_ms.max(*known_ms);
        }
        if self.processes.len() > Self::PROCESSES_MAX {
            let oldest_ms = self.processes.values().copied().min();
            self.processes
                .retain(|_, last_ms| Some(*last_ms) > oldest_ms);
        }
    }
}
