//! Which part of a flag's subjects an experiment gets.

use pennon_editing::stored;
use pennon_evaluator::LAYER_SLOTS;
use pennon_evaluator::document::{Document, Rule};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::ExperimentConfig;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Audience {
    /// The fraction of the subjects that its layer lets in.
    pub traffic: f64,
    /// Whether conditions, a holdout or earlier rules keep out a further part, whose size is not known.
    pub is_narrowed: bool,
}

impl Audience {
    pub const EVERYONE: Self = Self {
        traffic: 1.0,
        is_narrowed: false,
    };

    /// `None` if none of a policy's rules has the experiment.
    pub fn in_rules(rules: &[Rule], experiment: &str) -> Option<Self> {
        let at = rules
            .iter()
            .position(|rule| rule.has_experiment(experiment))?;
        let own = rules[at].experiment()?;
        let slots = own.layer.as_ref().map(|layer| layer.end - layer.start);
        Some(Self {
            traffic: f64::from(slots.unwrap_or(LAYER_SLOTS)) / f64::from(LAYER_SLOTS),
            is_narrowed: at > 0 || !rules[at].when.is_empty() || own.holdout.is_some(),
        })
    }

    /// `None` if its rule was removed without a stop.
    pub fn of(view: &Machine, object: &ObjectId, config: &ExperimentConfig) -> Option<Self> {
        Self::in_rules(&rules(view, object, config), object.key())
    }

    /// Whether some of the flag's subjects are known to stay outside the experiment.
    pub fn is_partial(view: &Machine, object: &ObjectId, config: &ExperimentConfig) -> bool {
        Self::of(view, object, config).is_some_and(|audience| audience != Self::EVERYONE)
    }
}

/// The rules of an experiment's flag, with those that its stop has removed.
pub(crate) fn rules(view: &Machine, object: &ObjectId, config: &ExperimentConfig) -> Vec<Rule> {
    let Some(environment) = object.environment() else {
        return Vec::new();
    };
    let policy = ObjectId::policy(environment.clone(), config.flag.as_str());
    let mut rules = stored::served_policy(view, &policy).map_or(Vec::new(), |one| one.rules);
    for removed in &config.removed_rules {
        if let Ok(rule) = Rule::from_json(&removed.rule.clone().into()) {
            rules.insert(removed.index.min(rules.len()), rule);
        }
    }
    rules
}
