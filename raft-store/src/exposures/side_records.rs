//! Small named records that are saved with the events and copied between nodes, outside Raft.
//!
//! Of two records with one name, the one with the higher sequence number holds, with all its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::log::Change;
use super::{Cursor, Exposures, lock, records};
use crate::legacy::events as legacy;
use crate::storage::tail::{Field, Tail};

const NUMBER: Field<u64> = Field::new("number");
/// In the tail of an offer: the tails of its records, by name.
const RECORD_TAILS: Field<BTreeMap<String, Tail>> = Field::new("records");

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

#[derive(Clone, Default)]
pub(super) struct SideRecord {
    pub(super) checkpoint: Checkpoint,
    pub(super) tail: Tail,
}

#[derive(Default)]
pub(super) struct SideRecords {
    records: BTreeMap<String, SideRecord>,
    unsaved: BTreeSet<String>,
}

impl SideRecords {
    pub(super) fn new(records: BTreeMap<String, SideRecord>) -> Self {
        Self {
            records,
            ..Self::default()
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &SideRecord)> {
        self.records.iter()
    }

    fn get(&self, name: &str) -> SideRecord {
        self.records.get(name).cloned().unwrap_or_default()
    }

    /// A copy of a record with a field set.
    pub(super) fn with_field<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        field: &Field<T>,
        value: &T,
    ) -> SideRecord {
        let mut record = self.get(name);
        record.tail.set(field, value);
        // The tail supersedes a legacy number.
        record.checkpoint.lost_until_ms = None;
        record
    }

    /// Keeps a record, unless a later one is known.
    pub(super) fn keep(&mut self, name: &str, record: SideRecord) {
        let known = self.records.get(name);
        if known.is_none_or(|known| known.checkpoint.sequence < record.checkpoint.sequence) {
            self.records.insert(name.into(), record);
            self.unsaved.insert(name.into());
        }
    }

    pub(super) fn take_unsaved(&mut self) -> io::Result<Vec<Change>> {
        std::mem::take(&mut self.unsaved)
            .iter()
            .map(|name| records::side_record(name, &self.records[name]))
            .collect()
    }

    /// All records, as an offer carries them.
    pub(super) fn offer(&self) -> (BTreeMap<String, Checkpoint>, Tail) {
        let mut checkpoints = BTreeMap::new();
        let mut tails = BTreeMap::new();
        for (name, record) in &self.records {
            checkpoints.insert(name.clone(), record.checkpoint.clone());
            if !record.tail.is_empty() {
                tails.insert(name.clone(), record.tail.clone());
            }
        }
        let mut tail = Tail::default();
        if !tails.is_empty() {
            tail.set(&RECORD_TAILS, &tails);
        }
        (checkpoints, tail)
    }

    pub(super) fn accept(&mut self, checkpoints: &BTreeMap<String, Checkpoint>, tail: &Tail) {
        let mut tails = tail.get(&RECORD_TAILS).unwrap_or_default();
        for (name, checkpoint) in checkpoints {
            let checkpoint = checkpoint.clone();
            let tail = tails.remove(name).unwrap_or_default();
            self.keep(name, SideRecord { checkpoint, tail });
        }
    }
}

impl Exposures {
    /// A consumer's latest checkpoint that this node knows.
    pub fn checkpoint(&self, name: &str) -> Checkpoint {
        lock(&self.side_records).get(name).checkpoint
    }

    /// Keeps a checkpoint, unless a later one is known. It is saved with the next write.
    pub fn set_checkpoint(&self, name: &str, checkpoint: &Checkpoint) {
        let mut side_records = lock(&self.side_records);
        let mut record = side_records.get(name);
        record.checkpoint = checkpoint.clone();
        side_records.keep(name, record);
    }

    /// A field of the latest record with this name that this node knows.
    pub fn field<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        field: &Field<T>,
    ) -> Option<T> {
        lock(&self.side_records).get(name).tail.get(field)
    }

    /// Replaces a field. It is saved with the next write, and copied by the other nodes.
    pub fn set_field<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        field: &Field<T>,
        value: &T,
    ) {
        let mut side_records = lock(&self.side_records);
        let mut record = side_records.with_field(name, field, value);
        record.checkpoint.sequence += 1;
        side_records.keep(name, record);
    }

    /// The latest number with this name that this node knows.
    pub fn number(&self, name: &str) -> Option<u64> {
        let record = lock(&self.side_records).get(name);
        let number = record.tail.get(&NUMBER);
        number.or_else(|| legacy::number(record.checkpoint.lost_until_ms))
    }

    /// Replaces a number, as [`Self::set_field`] does a field.
    pub fn set_number(&self, name: &str, number: u64) {
        self.set_field(name, &NUMBER, &number);
    }
}
