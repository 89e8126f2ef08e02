//! Takes the steps through the planner, and builds a guard's samples from single events, as a node does.

use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::index::Index;
use pennon_analysis::local;
use pennon_analysis::sums::{DAY_MS, time};
use pennon_raft_store::codec;
use pennon_raft_store::command::{
    Batch, ClusterId, Command, Expected, Kind, ObjectId, Origin, Outcome,
};
use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::exposures::{Body, Event, Exposures};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::{
    PendingAction, PendingChange, PendingOp, PendingWrite, Ramp, StoredValue,
};
use serde_json::{Value, json};

use super::traffic::{Look, START_MS};
use super::{Guard, STEPS, Scenario};
use crate::releases::guard::GuardVerdict;
use crate::releases::guard::watched::Watched;

pub(super) struct RealSamples {
    machine: Machine,
    entries: u64,
    /// The key of the rollout.
    key: String,
    index: Index,
    /// It stays empty, and so reports no loss.
    store: Exposures,
}

fn put(object: ObjectId, value: &Value) -> RequestedWrite {
    let operation = Operation::Put(value.to_string().into());
    RequestedWrite::new(object, operation, Expected::Any)
}

impl RealSamples {
    pub(super) fn new(scenario: Scenario) -> Self {
        let disk = Arc::new(MemoryDisk::new());
        let (store, _) = Exposures::open(disk, Default::default(), Duration::ZERO).unwrap();
        let mut node = Self {
            machine: Machine::new(ClusterId::new(1)),
            entries: 0,
            key: String::new(),
            index: Index::default(),
            store,
        };
        node.apply(&Command::Raise(FEATURE_LEVEL));
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let metric = json!({"kind": scenario.kind, "direction": scenario.direction()});
        node.commit(put(ObjectId::environment_object("e"), &json!({})), START_MS);
        node.commit(put(ObjectId::flag("f"), &flag), START_MS);
        node.commit(put(ObjectId::metric("m"), &metric), START_MS);

        let ramp = json!({"steps": STEPS, "every_seconds": DAY_MS / 1_000, "metric": "m"});
        let policy = ObjectId::policy("e".parse().unwrap(), "f");
        let change = build!(PendingChange {
            writes: vec![PendingWrite::new(&policy, PendingOp::Rollout, Value::Null)],
            rollout: Some(Ramp::parse(&ramp.to_string()).unwrap())
        });
        let creation = PendingAction::Create(change.into()).into_write("new", Expected::Any);
        node.commit(creation, START_MS);
        node.key = format!("e-{}", node.machine.version());
        node.take_step(START_MS);
        node
    }

    fn apply(&mut self, command: &Command) {
        self.entries += 1;
        let id = LogId {
            term: 1,
            index: self.entries,
        };
        let bytes = codec::encode(COMMAND_FORMAT, command).unwrap();
        self.machine.apply(id, Entry::Command(&bytes));
    }

    fn commit(&mut self, write: RequestedWrite, time_ms: u64) {
        let request = Request::new(vec![write], Origin::new("simulation", None));
        let items = match DraftBatch::on(&self.machine).at(time_ms).plan(&request) {
            Planned::Batched(item, Outcome::Written { .. }) => vec![item],
            Planned::Answered(Outcome::Written { .. }) => return,
            other => panic!("{other:?}"),
        };
        self.apply(&Command::Batch(Batch {
            base: self.machine.version(),
            time_ms,
            items,
        }));
    }

    fn record(&mut self, subject: usize, time_ms: u64, body: Body<&str>) {
        let event = Event {
            id: "",
            environment: "e",
            subject_key: &subject.to_string(),
            time_ms,
            corrects: None,
            body,
        };
        self.index.add(0, &event);
    }
}

impl Guard for RealSamples {
    fn read(&mut self, look: &Look) -> GuardVerdict {
        let change = self.machine.pending(&self.key).unwrap().clone();
        let experiment = change.experiment_name(false);
        for visit in &look.visits {
            let body = Body::Exposure {
                flag: "f",
                variant: ["off", "on"][visit.arm],
                version: self.machine.version().get(),
                experiment: Some(experiment.as_str()),
                at: None,
            };
            self.record(visit.subject, visit.time_ms, body);
        }
        for outcome in &look.outcomes {
            let body = Body::Outcome {
                metric: "m",
                value: outcome.value,
            };
            self.record(outcome.subject, outcome.time_ms, body);
        }
        if let Some(ms) = look.watermark_ms {
            let object = ObjectId::new(Kind::Watermark, "e".parse().ok(), "m").unwrap();
            self.commit(
                put(object, &json!({"complete_until": time(ms)})),
                look.now_ms,
            );
        }
        let ramp = change.rollout.as_ref().unwrap();
        let watched = Watched::new(&self.machine, &change, ramp, look.now_ms).unwrap();
        let queries = watched.queries(&ramp.metrics()).unwrap();
        let sum = |query| local::summed(&self.store, &self.index, query).unwrap();
        let evidence = watched.evidence(&queries, queries.iter().map(sum).collect(), false);
        watched.judge(&evidence, 0).verdict
    }

    fn take_step(&mut self, now_ms: u64) {
        let step = PendingAction::Apply(None).into_write(&self.key, Expected::Any);
        self.commit(step, now_ms);
    }
}
