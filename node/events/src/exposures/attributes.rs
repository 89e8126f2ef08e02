//! The attributes that outcomes keep: those that a metric's filter or an experiment's unit names.
//!
//! Applications attach anything to an event, including personal data, so nothing is stored that no analysis reads.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::Kind;
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, Metric, StoredValue};

use super::names;

#[derive(Debug, Default)]
pub struct KeptAttributes {
    /// Any outcome keeps these.
    pub units: BTreeSet<String>,
    /// By event name.
    filtered: BTreeMap<String, BTreeSet<String>>,
}

impl KeptAttributes {
    pub fn of(view: &Machine, environment: &EnvironmentKey) -> Self {
        let mut kept = Self {
            units: names::unit_attributes(view, environment),
            ..Self::default()
        };
        // The planner stores no value that fails to parse.
        for (id, object) in view.objects(Kind::Metric, None, None) {
            if let Ok(metric) = Metric::parse(&object.value) {
                kept.add_filter(id.key(), &metric);
            }
        }
        // A rollout and a stopped test keep their own copies of their metrics.
        for (_, change) in view.unfinished() {
            for (key, metric) in &change.definitions {
                kept.add_filter(key, metric);
            }
        }
        for (_, object) in view.objects(Kind::Experiment, Some(environment), None) {
            if let Ok(config) = ExperimentConfig::parse(&object.value) {
                kept.add_open_phases(&config);
            }
        }
        kept
    }

    fn add_filter(&mut self, key: &str, metric: &Metric) {
        for condition in &metric.filter {
            let names = self.filtered.entry(metric.event(key).into()).or_default();
            names.insert(condition.attribute.clone());
        }
    }

    /// A phase whose rule is gone still takes late outcomes.
    fn add_open_phases(&mut self, config: &ExperimentConfig) {
        for phase in config
            .phases
            .iter()
            .filter(|one| one.final_sums().is_none())
        {
            self.units.extend(phase.design.unit.clone());
            let Some(sums) = &phase.sums else {
                continue;
            };
            for (key, metric) in sums
                .metrics
                .iter()
                .zip(&sums.definitions)
                .chain(&sums.denominators)
            {
                self.add_filter(key, metric);
            }
        }
    }

    /// Those that an outcome of any name keeps.
    pub fn names(&self) -> Vec<String> {
        let all = self.filtered.values().flatten().chain(&self.units);
        Vec::from_iter(BTreeSet::from_iter(all.cloned()))
    }

    fn has(&self, event: &str, attribute: &str) -> bool {
        self.units.contains(attribute)
            || self
                .filtered
                .get(event)
                .is_some_and(|names| names.contains(attribute))
    }

    /// Whether [`Self::apply`] would remove anything.
    pub fn drops_any_of(&self, event: &Event) -> bool {
        let Body::Outcome { metric, .. } = &event.body else {
            return false;
        };
        let attributes = event.context().attributes;
        attributes.keys().any(|name| !self.has(metric, name))
    }

    /// Removes the other attributes from an outcome.
    pub fn apply(&self, event: &mut Event) {
        let Body::Outcome { metric, .. } = &event.body else {
            return;
        };
        let mut context = event.context();
        context.attributes.retain(|name, _| self.has(metric, name));
        event.set_context(&context);
    }
}
