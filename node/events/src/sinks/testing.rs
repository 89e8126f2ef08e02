//! Events and a store for the tests of sinks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::query::Query;
use pennon_raft_store::command::{ClusterId, ObjectId};
use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::exposures::{Body, Event, ExposureOptions, Exposures, Input, PERIODS};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, ExperimentPhase};

use super::ledger::Ledger;
use super::slot::{Rows, Slot};

pub(super) const ENVIRONMENT: &str = "production";
pub(super) const TIME_MS: u64 = 1_700_000_000_000;

pub(super) fn store() -> Arc<Exposures> {
    let disk = Arc::new(MemoryDisk::new());
    let (store, _) = Exposures::open(disk, ExposureOptions::default(), Duration::ZERO).unwrap();
    Arc::new(store)
}

pub(super) fn ledger(store: &Exposures) -> Ledger<'_> {
    Ledger {
        store,
        sink: "sink",
        environment: ENVIRONMENT,
    }
}

/// The first phase of the experiment `test`, read at [`TIME_MS`].
pub(super) fn query(started_ms: u64) -> Query {
    let phase = build!(ExperimentPhase {
        number: 1,
        started_ms
    });
    let config = build!(ExperimentConfig {
        phases: vec![phase]
    });
    let object = ObjectId::experiment(ENVIRONMENT.try_into().unwrap(), "test");
    Query::new(
        &Machine::new(ClusterId::new(1)),
        &object,
        &config,
        0,
        TIME_MS,
    )
}

fn event(id: &str, body: Body) -> Event {
    Event {
        id: id.into(),
        environment: ENVIRONMENT.into(),
        subject_key: "subject".into(),
        time_ms: TIME_MS,
        corrects: None,
        body,
    }
}

/// The slot of a day's [`outcomes`].
pub(super) fn purchases(day: u64) -> Slot {
    let rows = Rows::Outcomes("buy".into());
    Slot { day, rows }
}

/// Outcomes of the metric `buy`, with these numbers as their ids.
pub(super) fn outcomes(ids: Range<usize>) -> Vec<Event> {
    let body = Body::Outcome {
        metric: "buy".into(),
        value: 1.0,
    };
    ids.map(|id| event(&id.to_string(), body.clone())).collect()
}

fn exposure(id: &str, experiment: &str) -> Event {
    let body = Body::Exposure {
        flag: "flag".into(),
        variant: "on".into(),
        version: 1,
        experiment: Some(experiment.into()),
        at: None,
    };
    event(id, body)
}

/// Stores events in the newest period, as if a peer had accepted them.
pub(super) fn add(store: &Exposures, events: Vec<Event>) {
    let generation = store.generation(ENVIRONMENT);
    add_to_period(store, events, generation + u64::from(generation > 0));
}

/// Evicts the stored events, and leaves one exposure of the experiment `filler`.
pub(super) fn evict_all(store: &Exposures) {
    let period = store.generation(ENVIRONMENT) + 3 * PERIODS;
    let filler = exposure(&format!("filler-{period}"), "filler");
    add_to_period(store, vec![filler], period);
}

fn add_to_period(store: &Exposures, events: Vec<Event>, period: u64) {
    let input = Input {
        events: Vec::from_iter(events.into_iter().map(|event| (Some(period), event))),
        ..Input::default()
    };
    store.ingest(&mut [input], Duration::ZERO).unwrap();
}
