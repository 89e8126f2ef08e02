//! A state machine that takes imports and local edits, so that the leader's planner checks every plan.

use std::collections::BTreeMap;

use pennon_evaluator::document::IMPORTED;
use pennon_evaluator::{Snapshot, Subject};
use pennon_import::Vendor;
use pennon_raft_store::codec;
use pennon_raft_store::command::{
    Batch, ClusterId, Command, Expected, Kind, ObjectId, Origin, Outcome,
};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use serde_json::Value;

use crate::edits::import::{Existing, Import, Options, Plan, Write};
use crate::stored;

pub(super) struct World {
    pub(super) machine: Machine,
    index: u64,
    /// Stands for the history.
    pub(super) last_imported: BTreeMap<ObjectId, Value>,
}

pub(super) fn policy(environment: &str, key: &str) -> ObjectId {
    ObjectId::policy(environment.parse().unwrap(), key)
}

pub(super) fn segment(environment: &str, key: &str) -> ObjectId {
    ObjectId::segment(environment.parse().unwrap(), key)
}

/// `line` is the environment, and then any of `force`, `prune`, `project`, `source=NAME` and `prefix=TEXT`.
pub(super) fn options(document: &Value, line: &str) -> Options {
    let words = Vec::from_iter(line.split(' '));
    let valued = |name: &str| {
        words
            .iter()
            .find_map(|word| word.strip_prefix(name))
            .map(String::from)
    };
    Options {
        vendor: match (document.get("features"), document.get("segments")) {
            (Some(_), _) => Vendor::Unleash,
            (None, Some(_)) => Vendor::Launchdarkly,
            (None, None) => Vendor::Flagd,
        },
        sdks: Vec::new(),
        environment: words[0].parse().unwrap(),
        from_environment: None,
        source: valued("source="),
        prefix: valued("prefix="),
        project: words.contains(&"project").then(|| "checkout".into()),
        force: words.contains(&"force"),
        prune: words.contains(&"prune"),
    }
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self {
            machine: Machine::new(ClusterId::new(1)),
            index: 0,
            last_imported: BTreeMap::new(),
        };
        world.apply(&Command::Raise(FEATURE_LEVEL));
        world
    }

    pub(super) fn apply(&mut self, command: &Command) {
        self.index += 1;
        let bytes = codec::encode(COMMAND_FORMAT, command).unwrap();
        let id = LogId {
            term: 1,
            index: self.index,
        };
        self.machine.apply(id, Entry::Command(&bytes));
    }

    fn commit(&mut self, writes: impl Iterator<Item = (ObjectId, Option<Value>)>) {
        let writes = writes.map(|(object, value)| {
            let operation = value.map_or(Operation::Delete, |value| {
                Operation::Put(value.to_string().into())
            });
            RequestedWrite::new(object, operation, Expected::Any)
        });
        let writes = Vec::from_iter(writes);
        if writes.is_empty() {
            return;
        }
        let origin = Origin::new("test", None);
        let mut draft = DraftBatch::on(&self.machine).at(1_000);
        match draft.plan(&Request::new(writes, origin)) {
            Planned::Batched(item, Outcome::Written { .. }) => {
                let base = self.machine.version();
                self.apply(&Command::Batch(Batch {
                    base,
                    time_ms: 1_000,
                    items: vec![item],
                }));
            }
            Planned::Answered(Outcome::Written { .. }) => {}
            Planned::Answered(outcome) | Planned::Batched(_, outcome) => panic!("{outcome:?}"),
            _ => panic!("the change set was not planned"),
        }
    }

    pub(super) fn write(&mut self, writes: &[Write]) {
        self.commit(
            writes
                .iter()
                .map(|write| (write.object.clone(), write.value.clone().map(Value::from))),
        );
    }

    pub(super) fn plan(&self, document: &Value, line: &str) -> Plan {
        let mut import = Import::read(&document.to_string(), options(document, line)).unwrap();
        let mut existing = Existing::of(&self.machine, import.environment());
        for object in import.unrecorded(&existing) {
            let value = self.last_imported.get(&object).cloned();
            existing
                .last_imported
                .extend(value.map(|value| (object, value)));
        }
        import.plan(&existing)
    }

    /// Imports, and checks that the same import again would write nothing.
    pub(super) fn import(&mut self, document: &Value, line: &str) -> Plan {
        let plan = self.plan(document, line);
        self.write(&plan.switches);
        self.write(&plan.writes);
        let written = plan
            .writes
            .iter()
            .filter_map(|write| Some((write.object.clone(), write.value.as_ref()?.value())));
        self.last_imported.extend(written);
        let again = self.plan(document, line).report();
        assert_eq!(again.changes, [], "the import does not converge");
        // Only the import that takes an object over can name the flags that it affects.
        let details = plan.verdicts.values().flat_map(|one| &one.details);
        if !Vec::from_iter(details)
            .iter()
            .any(|why| why.ends_with("overwrites"))
        {
            assert_eq!(again.in_sync, plan.report().in_sync, "{again:?}");
        }
        plan
    }

    /// As [`Self::import`]. Returns `KEY STATUS` for what is not exact, with `!` if it differs from the vendor.
    pub(super) fn named(&mut self, document: &Value, line: &str) -> String {
        let report = self.import(document, line).report();
        let all = report.flags.iter().chain(&report.segments);
        let named = all.filter(|one| one.status != "exact" || one.differs);
        let mark = |differs| if differs { "!" } else { "" };
        Vec::from_iter(named.map(|one| format!("{} {}{}", one.key, one.status, mark(one.differs))))
            .join(", ")
    }

    pub(super) fn value(&self, object: &ObjectId) -> Value {
        stored::value(&self.machine, object)
    }

    pub(super) fn put(&mut self, object: ObjectId, value: Value) {
        self.commit(std::iter::once((object, Some(value))));
    }

    /// Sets one field, as a user would.
    pub(super) fn edit(&mut self, object: ObjectId, field: &str, new: Value) {
        let mut value = self.value(&object);
        value[field] = new;
        self.put(object, value);
    }

    /// Leaves everything imported, but without records.
    pub(super) fn remove_records(&mut self) {
        for (object, mut value) in std::mem::take(&mut self.last_imported) {
            if object.kind() != Kind::Environment {
                value.as_object_mut().unwrap().shift_remove(IMPORTED);
                self.put(object.clone(), value.clone());
                self.last_imported.insert(object, value);
            }
        }
    }

    /// Null is the default in the code.
    pub(super) fn serves_to(&self, environment: &str, flag: &str, subject: &str) -> Value {
        let compiled = self.machine.config_snapshot(&environment.parse().unwrap());
        let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
        let subject = Subject::new(subject.to_owned()).with("kind", "user");
        let variant = snapshot.evaluate(flag, &subject).variant.map(String::from);
        variant.map_or(Value::Null, |name| {
            self.value(&ObjectId::flag(flag))["variants"][name].clone()
        })
    }

    pub(super) fn serves(&self, environment: &str, flag: &str) -> Value {
        self.serves_to(environment, flag, "anyone")
    }
}
