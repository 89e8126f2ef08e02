//! The share of each variant in an audience, after earlier rules and an experiment's traffic.
//!
//! Every percentage in a review's sentence, a status line or a title comes from here.

use std::collections::BTreeMap;

use pennon_evaluator::LAYER_SLOTS;
use pennon_evaluator::document::{Clause, Flag, Policy, Rule};
use pennon_raft_store::plan::RuleShare;

use super::words::slots;

/// Far below one bucket, and far above rounding errors.
const NOBODY: f64 = 1e-9;

/// Whether all subjects of `narrow` evidently match `wide`. A false result proves nothing.
pub(crate) fn covers(wide: &[Clause], narrow: &[Clause]) -> bool {
    // Older rules are strict, and new ones lenient. They differ only for values that arrive with another type.
    let options = |clause: &Clause| clause.options().filter(|name| *name != "lenient");
    let implies = |one: &Clause, other: &Clause| {
        let is_same_test = one.attribute == other.attribute
            && one.op == other.op
            && options(one).eq(options(other))
            && !one.negate
            && !other.negate;
        if !is_same_test {
            return one == other;
        }
        let values = foldhash::HashSet::from_iter(&other.values);
        one.values.iter().all(|value| values.contains(value))
    };
    wide.iter()
        .all(|clause| narrow.iter().any(|one| implies(one, clause)))
}

/// What an enabled policy serves to the subjects that match some conditions and pass its prerequisites.
#[derive(Default)]
pub(crate) struct Audience<'a> {
    /// By variant, the percentage of those for whom no exception decides.
    pub(crate) shares: BTreeMap<&'a str, f64>,
    /// By the index of a rule, the percentage of them that it takes.
    pub(crate) taken: BTreeMap<usize, f64>,
    /// The rules that may take a part of the audience first, each with its index.
    pub(crate) exceptions: Vec<(usize, &'a Rule)>,
    /// Whether a holdout keeps a part of it out of an experiment.
    pub(crate) has_holdout: bool,
}

impl<'a> Audience<'a> {
    /// Without conditions, the audience is everyone. `in_segments` are the percentages that an import keeps in segments.
    pub(crate) fn of(policy: &'a Policy, in_segments: &[RuleShare], when: &[Clause]) -> Self {
        let mut audience = Self::default();
        let mut left = 1.0;
        // The rules of one layer divide the subjects that reach the first of them.
        let mut layers = BTreeMap::new();
        let rules = policy.rules.iter().map(|rule| (Some(rule), &rule.serve));
        for (at, (rule, serve)) in rules.chain([(None, &policy.default)]).enumerate() {
            let experiment = rule.and_then(Rule::experiment);
            let in_segment = in_segments
                .iter()
                .find(|share| share.rule == at && share.is_general);
            let taken = match (in_segment, rule) {
                (Some(share), _) => left * share.percent() / 100.0,
                (None, Some(rule)) if !covers(&rule.when, when) => {
                    audience.exceptions.push((at, rule));
                    continue;
                }
                (None, _) => {
                    let reaching = match experiment.and_then(|one| one.layer.as_ref()) {
                        Some(layer) => *layers.entry(&layer.key).or_insert(left),
                        None => left,
                    };
                    let traffic = f64::from(slots(serve)) / f64::from(LAYER_SLOTS);
                    f64::min(left, reaching * traffic)
                }
            };
            if taken <= NOBODY {
                continue;
            }
            audience.has_holdout |= experiment.is_some_and(|one| one.holdout.is_some());
            audience.taken.insert(at, 100.0 * taken);
            for (variant, percent) in serve.percentages() {
                *audience.shares.entry(variant).or_default() += taken * percent;
            }
            left -= taken;
            if left <= NOBODY {
                break;
            }
        }
        audience
    }

    /// The variants that the exceptions serve.
    pub(crate) fn exceptional_variants(&self) -> impl Iterator<Item = &'a str> {
        let rules = self.exceptions.iter();
        rules.flat_map(|(_, rule)| rule.serve.percentages().into_keys())
    }

    /// Whether a subject who gets this variant gets something other than all the rest do.
    pub(crate) fn differs(&self, flag: &Flag, variant: &str) -> bool {
        let value = flag.variants.get(variant);
        let mut served = self.shares.keys();
        served.any(|other| flag.variants.get(*other) != value)
    }

    /// The percentage that gets true. `None` unless all get a boolean.
    pub(crate) fn true_percent(&self, flag: &Flag) -> Option<f64> {
        let parts = self.shares.iter().map(|(variant, percent)| {
            let is_true = flag.variants.get(*variant)?.as_bool()?;
            Some(if is_true { *percent } else { 0.0 })
        });
        parts.sum()
    }
}
