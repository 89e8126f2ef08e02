//! What a sink has delivered and lost in one environment. Each entry is a side record of the event store.

use pennon_raft_store::exposures::{Checkpoint, Exposures};
use pennon_raft_store::tail::Field;

use super::expected::Expected;

const EXPECTED: Field<Expected> = Field::new("expected");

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

    pub(super) fn expected(self) -> Expected {
        let name = self.entry_of_epoch("expected").name;
        self.store.field(&name, &EXPECTED).unwrap_or_default()
    }

    pub(super) fn set_expected(self, expected: &Expected) {
        if *expected != self.expected() {
            let name = self.entry_of_epoch("expected").name;
            self.store.set_field(&name, &EXPECTED, expected);
        }
    }

    /// How many events were too large for the destination.
    pub(super) fn oversized(self) -> Entry<'a> {
        self.entry_of_epoch("oversized")
    }

    /// How many delivered events the destination lacks, apart from those that are lost.
    pub(super) fn missing(self) -> Entry<'a> {
        self.entry_of_epoch("missing")
    }

    /// 1 while several ClickHouse servers do not share the table.
    pub(super) fn unreplicated(self) -> Entry<'a> {
        self.entry("unreplicated")
    }

    /// The lost outcomes of a metric or exposures of an experiment, and the latest time of those. Only stored ledgers have these entries.
    pub(super) fn lost_by_name(self, metric: &str, experiment: &str) -> (u64, u64) {
        let get = |entry: &str| {
            self.entry_of_epoch(&format!("{entry} {metric}/{experiment}"))
                .get()
        };
        (get("lost"), get("until"))
    }

    /// How many events neither the destination nor the nodes have.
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
