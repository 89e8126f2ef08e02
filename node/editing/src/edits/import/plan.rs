//! The outcome of planning: a verdict for each flag and segment, and the writes.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use xxhash_rust::xxh3::Xxh3;

use crate::compact::Compact;
use crate::present::named;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Exact,
    Approximated,
    /// It cannot be translated.
    Refused,
    /// A local edit stays, in it or in something that it uses.
    Held,
    /// It, or something that it uses, belongs to another source or was created in Pennon.
    Conflict,
    /// The vendor no longer has it.
    Dropped,
    /// The vendor no longer has it, and this import removes it.
    Pruned,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exact => "exact",
            Self::Approximated => "approximated",
            Self::Refused => "refused",
            Self::Held => "held",
            Self::Conflict => "conflict",
            Self::Dropped => "dropped",
            Self::Pruned => "pruned",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Verdict {
    pub status: Status,
    pub details: Vec<String>,
    /// Whether Pennon may serve something other than the vendor after the import.
    pub differs: bool,
}

impl Verdict {
    pub(super) fn new(status: Status, why: impl Into<String>) -> Self {
        Self {
            status,
            details: vec![why.into()],
            differs: matches!(status, Status::Held | Status::Conflict | Status::Dropped),
        }
    }

    pub(super) fn hold(&mut self, why: String) {
        self.status = Status::Held;
        self.differs = true;
        self.details.push(why);
    }
}

/// One conditional write.
#[derive(Clone, Debug)]
pub struct Write {
    pub object: ObjectId,
    /// The current version, or 0.
    pub version: u64,
    pub is_new: bool,
    /// `None` deletes.
    pub value: Option<Compact>,
    /// The value that it deletes.
    pub deleted: Option<Compact>,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub(super) source: String,
    /// By policy or segment.
    pub verdicts: BTreeMap<ObjectId, Verdict>,
    pub(crate) notes: Vec<String>,
    /// Set if the file says that it lacks flags.
    pub unread: Option<String>,
    /// Disable the flags that are off at the vendor. They need no approval, and are committed first so that a refusal
    /// of the other writes cannot hold them back.
    pub switches: Vec<Write>,
    /// Everything else. Call [`Plan::switched`] before sending them.
    pub writes: Vec<Write>,
    /// The policies and segments that use each one, after the import.
    pub(super) users: BTreeMap<ObjectId, Vec<ObjectId>>,
}

impl Plan {
    /// Makes the writes conditional on the versions that the switches got.
    pub fn switched(&mut self, version_of: impl Fn(&ObjectId) -> Option<u64>) {
        for write in &mut self.writes {
            write.version = version_of(&write.object).unwrap_or(write.version);
        }
    }

    /// Makes the switches part of the other writes, for an import that is scheduled as a whole.
    pub fn join(&mut self) {
        let written = BTreeSet::from_iter(self.writes.iter().map(|write| write.object.clone()));
        let switches = self.switches.drain(..);
        self.writes
            .extend(switches.filter(|write| !written.contains(&write.object)));
    }

    /// What a failure of the writes must add.
    pub fn switched_note(&self) -> Option<String> {
        let keys = Vec::from_iter(self.switches.iter().map(|write| write.object.key()));
        (!keys.is_empty()).then(|| {
            format!(
                "These flags are off at the vendor, and were disabled all the same: {}",
                keys.join(", ")
            )
        })
    }

    /// The object to which a JSON pointer into the list of writes leads.
    pub fn place(&self, pointer: &str) -> Option<String> {
        let at: usize = pointer.split('/').nth(1)?.parse().ok()?;
        Some(self.writes.get(at)?.object.to_string())
    }

    /// Replaces such pointers with the names of their objects.
    pub fn name_places(&self, warnings: &mut [Warning]) {
        for warning in warnings {
            warning.pointer = self.place(&warning.pointer).unwrap_or_default();
        }
    }

    /// Notes that the writes have only become a pending change.
    pub fn deferred(&mut self, pending: &str) {
        let written = self
            .writes
            .iter()
            .map(|write| (write.object.kind(), write.object.key()));
        let written = BTreeSet::from_iter(written);
        for (object, verdict) in &mut self.verdicts {
            let is_defined =
                object.kind() == Kind::Policy && written.contains(&(Kind::Flag, object.key()));
            if is_defined || written.contains(&(object.kind(), object.key())) {
                verdict.differs = true;
                verdict
                    .details
                    .push(format!("waits in pending change {pending}"));
            }
        }
        self.spread_differences(None);
    }

    /// What uses an object that differs from the vendor's may differ too, and gets this status.
    pub(super) fn spread_differences(&mut self, status: Option<Status>) {
        let differing = self.verdicts.iter().filter(|(_, verdict)| verdict.differs);
        let mut queue = Vec::from_iter(differing.map(|(object, _)| object.clone()));
        while let Some(used) = queue.pop() {
            for user in self.users.get(&used).into_iter().flatten() {
                let verdict = self.verdicts.get_mut(user);
                let is_imported = |verdict: &&mut Verdict| {
                    matches!(verdict.status, Status::Exact | Status::Approximated)
                };
                if let Some(verdict) = verdict
                    .filter(is_imported)
                    .filter(|verdict| !verdict.differs)
                {
                    verdict.status = status.unwrap_or(verdict.status);
                    verdict.differs = true;
                    verdict.details.push(format!(
                        "uses {}, which differs from the vendor's",
                        short_name(&used)
                    ));
                    queue.push(user.clone());
                }
            }
        }
    }

    /// Identifies the writes and the versions that they replace.
    pub(crate) fn digest(&self) -> String {
        let mut hasher = Xxh3::new();
        for write in self.switches.iter().chain(&self.writes) {
            let value = write.value.as_deref().unwrap_or("null");
            hasher.update(format!("{} {} {value}\n", write.object, write.version).as_bytes());
        }
        format!("{:032x}", hasher.digest128())
    }

    /// Updates the verdicts in a report.
    pub fn judge(&self, report: &mut api::ImportReport) {
        let objects = |kind: Kind| {
            let verdicts = self
                .verdicts
                .iter()
                .filter(|(object, _)| object.kind() == kind);
            Vec::from_iter(verdicts.map(|(object, verdict)| {
                build!(api::ImportedObject {
                    key: object.key().into(),
                    status: verdict.status.as_str().into(),
                    details: verdict.details.clone(),
                    differs: verdict.differs,
                })
            }))
        };
        report.flags = objects(Kind::Policy);
        report.segments = objects(Kind::Segment);
        report.in_sync =
            self.unread.is_none() && self.verdicts.values().all(|verdict| !verdict.differs);
    }

    pub fn report(&self) -> api::ImportReport {
        let mut ops = BTreeMap::new();
        for write in &self.writes {
            let op = match write.value {
                None => "delete",
                Some(_) if write.is_new => "create",
                Some(_) => "update",
            };
            ops.insert(&write.object, op);
        }
        for write in &self.switches {
            let op = ops.entry(&write.object).or_insert("disable");
            if *op == "update" {
                *op = "disable";
            }
        }
        let count = |wanted: &str| ops.values().filter(|op| **op == wanted).count();
        let changes = ops.iter().map(|(object, op)| {
            build!(api::ImportChange {
                object: named(object),
                op: (*op).into()
            })
        });
        let mut report = build!(api::ImportReport {
            source: self.source.clone(),
            notes: self.notes.clone(),
            created: count("create"),
            updated: count("update") + count("disable"),
            deleted: count("delete"),
            changes: changes.collect(),
            plan: self.digest(),
        });
        self.judge(&mut report);
        report
    }
}

/// `flag f` or `segment s`.
pub(super) fn short_name(object: &ObjectId) -> String {
    match object.kind() {
        Kind::Segment => format!("segment {}", object.key()),
        _ => format!("flag {}", object.key()),
    }
}
