//! Keeps one exposure per subject, unless the environment asks for all.
//!
//! The exposures that an analysis cannot tell apart get one id, so the store takes all but the first for duplicates.
//! Storing a repeat never changes results, so an exposure keeps its own id wherever it could matter.

use std::collections::BTreeMap;

use pennon_analysis::query::SKEW_MS;
use pennon_analysis::sums::DAY_MS;
use pennon_editing::{managed, stored};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{Erasure, ExperimentConfig, StoredValue};
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_128;

const PREFIX: &str = "pennon.first:";

/// Where the latest phase of an experiment begins.
#[derive(Clone, Copy)]
struct PhaseStart {
    version: u64,
    time_ms: u64,
    is_of_guard: bool,
}

/// Names the events of one request.
pub(super) struct Repeats<'a> {
    view: &'a Machine,
    has_erasures: bool,
    /// By environment and experiment. `None` if it keeps its repeats.
    phases: BTreeMap<(SmolStr, SmolStr), Option<PhaseStart>>,
    buffer: Vec<u8>,
}

impl<'a> Repeats<'a> {
    pub(super) fn new(view: &'a Machine) -> Self {
        Self {
            view,
            has_erasures: view.objects(Kind::Erasure, None, None).next().is_some(),
            phases: BTreeMap::new(),
            buffer: Vec::new(),
        }
    }

    /// Gives an exposure the id that its repeats share, if it has one. Returns its own id then.
    pub(super) fn rename(&mut self, event: &mut Event) -> Option<SmolStr> {
        // Anyone has a browser token, and must not be able to take the place of a server's exposure.
        if event.id.starts_with(PREFIX) && event.is_from_browser() {
            event.rename(&format!("{:032x}", xxh3_128(event.sent_id().as_bytes())));
        }
        let hash = self.identity(event)?;
        Some(event.rename(&format!("{PREFIX}{hash:032x}")))
    }

    /// Nodes of different releases must agree on this hash, or they store repeats.
    fn identity(&mut self, event: &Event) -> Option<u128> {
        let Body::Exposure {
            flag,
            variant,
            version,
            experiment: Some(experiment),
            ..
        } = &event.body
        else {
            return None;
        };
        let known = self
            .phases
            .entry((event.environment.clone(), experiment.clone()));
        let phase =
            (*known.or_insert_with(|| latest_phase(self.view, &event.environment, experiment)))?;
        // A version that this node does not have yet may begin another phase.
        let is_in_phase = (phase.version..=self.view.version().get()).contains(version)
            && event.time_ms >= phase.time_ms;
        // An outcome counts for the unit of its subject's latest visit.
        if !is_in_phase
            || event
                .context()
                .unit
                .is_some_and(|unit| unit != event.subject_key)
        {
            return None;
        }
        let numbers = [
            phase.version,
            self.earlier_erasure_ms(event).unwrap_or(0),
            event.is_from_browser().into(),
        ];
        self.buffer.clear();
        self.buffer
            .extend(numbers.map(u64::to_le_bytes).as_flattened());
        // After a loss or an eviction, a guard goes on with the subjects that come later. It must see them again.
        if phase.is_of_guard {
            self.buffer.extend((event.time_ms / DAY_MS).to_le_bytes());
        }
        let context = event.encoded_context().unwrap_or_default();
        for text in [
            flag.as_str(),
            experiment,
            variant,
            &event.subject_key,
            context,
        ] {
            self.buffer.extend(text.as_bytes());
            self.buffer.push(0xff); // Not in UTF-8.
        }
        Some(xxh3_128(&self.buffer))
    }

    /// A subject counts again after an erasure, which hides the exposure that is stored.
    fn earlier_erasure_ms(&self, event: &Event) -> Option<u64> {
        if !self.has_erasures {
            return None;
        }
        let id = ObjectId::new(Kind::Erasure, None, &Erasure::key(&event.subject_key)).ok()?;
        let erased_ms = self.view.object(&id)?.updated_ms;
        (erased_ms < event.time_ms).then_some(erased_ms)
    }
}

fn latest_phase(view: &Machine, environment: &str, experiment: &str) -> Option<PhaseStart> {
    let (retention, _) = view.event_retention(environment).unwrap_or_default();
    if retention.repeats == Some(true) {
        return None;
    }
    let object = ObjectId::experiment(environment.parse().ok()?, experiment);
    let config = ExperimentConfig::parse(&view.object(&object)?.value).ok()?;
    let is_of_guard = managed::is_of_rollout(view, &object, &config);
    if is_of_guard && !has_phase_per_step(view, &object, &config) {
        return None;
    }
    let phase = config.phases.last()?;
    Some(PhaseStart {
        version: phase.since_version,
        time_ms: if phase.number > 1 {
            phase.started_ms.saturating_sub(SKEW_MS)
        } else {
            0
        },
        is_of_guard,
    })
}

/// A guard samples the subjects that return at each step. The steps in a layer are one phase, and so are the attempts of a canary.
fn has_phase_per_step(view: &Machine, experiment: &ObjectId, config: &ExperimentConfig) -> bool {
    let Some(environment) = experiment.environment() else {
        return false;
    };
    let policy = ObjectId::policy(environment.clone(), config.flag.as_str());
    let mut rollouts = view.pending_on(&policy);
    if rollouts.any(|(_, change)| change.experiment_name(true) == experiment.key()) {
        return false;
    }
    let rules = stored::served_policy(view, &policy).map_or(Vec::new(), |one| one.rules);
    let mut used = rules.iter().filter_map(|rule| rule.experiment());
    used.any(|one| one.key.as_str() == experiment.key() && one.layer.is_none())
}
