//! What a sink has lost in one environment. Each number is a side record of the event store.

use pennon_raft_store::exposures::{Checkpoint, Exposures};

use super::counts::Series;

#[derive(Clone, Copy)]
pub(super) struct Ledger<'a> {
    pub(super) store: &'a Exposures,
    pub(super) sink: &'a str,
    pub(super) environment: &'a str,
}

/// A stored number. 0 until it is set.
pub(super) struct Entry<'a> {
    store: &'a Exposures,
    name: String,
}

impl<'a> Ledger<'a> {
    /// The name of the checkpoint from which the sink continues.
    pub(super) fn consumer(self) -> String {
        format!("{} {}", self.sink, self.environment)
    }

    pub(super) fn checkpoint(self) -> Checkpoint {
        self.store.checkpoint(&self.consumer())
    }

    /// When a loss was last found.
    pub(super) fn last_gap_ms(self) -> Entry<'a> {
        self.entry("last-gap")
    }

    /// 1 once events were evicted unsent, even if the destination has not acknowledged anything since.
    pub(super) fn unsent(self) -> Entry<'a> {
        self.entry_of_epoch("unsent")
    }

    /// How many rows the destination has that the nodes never counted, such as those from before a recovery.
    pub(super) fn surplus(self, series: &Series) -> Entry<'a> {
        self.entry_of_epoch(&format!("surplus {}/{}", series.metric, series.experiment))
    }

    /// How many events were too large for the destination.
    pub(super) fn oversized(self) -> Entry<'a> {
        self.entry_of_epoch("oversized")
    }

    /// How many delivered events the destination lacks, apart from those that are [lost](Self::lost).
    pub(super) fn missing(self) -> Entry<'a> {
        self.entry_of_epoch("missing")
    }

    /// How many events neither the destination nor the nodes have.
    pub(super) fn lost(self, series: &Series) -> Entry<'a> {
        self.entry_of_epoch(&format!("lost {}/{}", series.metric, series.experiment))
    }

    /// The latest time that those can have.
    pub(super) fn lost_until_ms(self, series: &Series) -> Entry<'a> {
        self.entry_of_epoch(&format!("until {}/{}", series.metric, series.experiment))
    }

    /// The sum of [`Self::lost`].
    pub(super) fn lost_in_all(self) -> Entry<'a> {
        self.entry_of_epoch("lost")
    }

    /// An entry that starts at 0 again when the environment is deleted.
    fn entry_of_epoch(self, name: &str) -> Entry<'a> {
        self.entry(&format!("{} {name}", self.store.epoch(self.environment)))
    }

    fn entry(self, name: &str) -> Entry<'a> {
        Entry {
            store: self.store,
            name: format!("{} {name}", self.consumer()),
        }
    }
}

impl Entry<'_> {
    pub(super) fn get(&self) -> u64 {
        self.store.number(&self.name).unwrap_or(0)
    }

    pub(super) fn nonzero(&self) -> Option<u64> {
        Some(self.get()).filter(|value| *value > 0)
    }

    pub(super) fn set(&self, value: u64) {
        if value != self.get() {
            self.store.set_number(&self.name, value);
        }
    }
}
