//! Checks events against the configuration, and completes them.

use std::collections::BTreeMap;

use pennon_evaluator::state::FlagState;
use pennon_evaluator::{Code, EnvironmentKey};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::values::{ExperimentConfig, ExperimentPhase, StoredValue};
use smol_str::SmolStr;

use super::json::EventRejection;
use super::json::VERSION_BY_TIME;
use super::names;

/// What the events of one request may name.
pub struct Catalog<'a> {
    view: MachineView,
    environment: &'a EnvironmentKey,
    from_browser: bool,
    application: Option<&'a str>,
    /// By event name, whether the metric of that name needs a value.
    own: BTreeMap<SmolStr, Option<bool>>,
    /// By event name, whether every metric that reads it needs a value.
    needs: Option<BTreeMap<String, bool>>,
    awaited: BTreeMap<SmolStr, bool>,
    phases: BTreeMap<SmolStr, Vec<ExperimentPhase>>,
    flags: BTreeMap<SmolStr, Option<FlagState>>,
}

impl<'a> Catalog<'a> {
    pub fn new(
        view: MachineView,
        environment: &'a EnvironmentKey,
        from_browser: bool,
        application: Option<&'a str>,
    ) -> Self {
        Self {
            view,
            environment,
            from_browser,
            application,
            own: BTreeMap::new(),
            needs: None,
            awaited: BTreeMap::new(),
            phases: BTreeMap::new(),
            flags: BTreeMap::new(),
        }
    }

    /// Gives an event that has passed [`Catalog::check`] its defaults, and records whether it is from a browser.
    pub fn complete(&mut self, event: &mut Event) {
        if self.from_browser {
            event.set_from_browser();
        }
        match &mut event.body {
            Body::Outcome { value, .. } if value.is_nan() => *value = 1.0,
            Body::Exposure {
                version,
                experiment,
                ..
            } if *version == VERSION_BY_TIME => {
                let earlier = experiment
                    .as_ref()
                    .and_then(|key| self.last_version(key, event.time_ms));
                *version = earlier.unwrap_or(self.view.version().get());
            }
            _ => {}
        }
    }

    /// The last version of the phase that an experiment was in at a time, if another one has begun since.
    fn last_version(&mut self, experiment: &SmolStr, time_ms: u64) -> Option<u64> {
        let read = || {
            let object = ObjectId::experiment(self.environment.clone(), experiment.as_str());
            let config = ExperimentConfig::parse(&self.view.object(&object)?.value).ok()?;
            Some(config.phases)
        };
        let phases = self
            .phases
            .entry(experiment.clone())
            .or_insert_with(|| read().unwrap_or_default());
        let next = phases
            .iter()
            .find(|phase| phase.number > 1 && phase.started_ms > time_ms)?;
        Some(
            next.since_version
                .saturating_sub(1)
                .min(self.view.version().get()),
        )
    }

    /// Says why an event is rejected.
    pub fn check(&mut self, event: &Event) -> Result<(), EventRejection> {
        match &event.body {
            Body::Outcome {
                metric: name,
                value,
            } => {
                // Most events have a metric of their own name, which saves reading the others.
                let read =
                    || names::own_metric(&self.view, name).map(|one| names::needs_value(&one));
                let own = *self.own.entry(name.clone()).or_insert_with(read);
                let of_others = || {
                    let all = || names::needs_by_event(&self.view);
                    self.needs
                        .get_or_insert_with(all)
                        .get(name.as_str())
                        .copied()
                };
                match own.or_else(of_others) {
                    None => {
                        let is_awaited = || names::is_awaited(&self.view, self.environment, name);
                        if !*self.awaited.entry(name.clone()).or_insert_with(is_awaited) {
                            let why = names::unknown_event(&self.view, name);
                            return Err(EventRejection::new(Code::UnknownMetric, why));
                        }
                    }
                    Some(true) if value.is_nan() => {
                        return Err(
                            format!("value is required by the metric that reads {name}").into()
                        );
                    }
                    Some(_) => {}
                }
            }
            // The number of distinct names is limited, and anyone can read a browser token.
            Body::Exposure {
                flag,
                variant,
                experiment,
                ..
            } if self.from_browser => {
                // Other flags look like missing ones.
                let is_own = |app| self.view.tagged_for(app)(flag);
                let read = || {
                    let is_visible =
                        self.application.is_none_or(is_own) && !self.view.is_server_only(flag);
                    is_visible.then(|| names::flag_state(&self.view, self.environment, flag))?
                };
                let state = self.flags.entry(flag.clone()).or_insert_with(read).as_ref();
                let exists = |state: &FlagState| names::has(state, variant, experiment.as_deref());
                if !state.is_some_and(exists) {
                    let why =
                        "a browser token can report only existing flags, variants and experiments";
                    return Err(EventRejection::new(Code::NotFound, why));
                }
            }
            // The flag may have been deleted since.
            Body::Exposure { .. } => {}
        }
        Ok(())
    }
}
