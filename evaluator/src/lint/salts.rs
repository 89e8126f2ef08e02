//! Finds a split whose audience was already selected by the same hash, which skews it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Documents, Warnings, rollout_pointer};
use crate::document::{Bucketing, Clause, Policy, Rollout, Rule, Segment, SegmentRule};
use crate::{Code, FlagConfig, FlagKey, SUBJECT_KEY, SegmentKey, StateKey, TARGETING_KEY};

/// A salt, the attribute hashed with it, and the algorithm.
type HashInput = (String, String, &'static str);

/// Two splits that hash the same input.
pub(super) struct Clash {
    /// The dependent split.
    owner: StateKey,
    pub(super) pointer: String,
    /// The split that selects its audience.
    other: StateKey,
    input: HashInput,
}

impl fmt::Display for Clash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Clash {
            owner,
            pointer,
            other,
            input: (salt, by, _),
        } = self;
        let fix = owner.to_string().replacen('/', "=", 1);
        write!(
            f,
            "{owner} and {other} both bucket {by:?} with salt {salt:?}, so the percentages of {owner} \
             will not hold; set \"salt\": {fix:?} at its {pointer} (this reassigns its subjects)"
        )
    }
}

/// The splits that decide who reaches a rule.
struct Upstream<'a> {
    lookup: &'a dyn Documents,
    seen: BTreeSet<StateKey>,
    splits: BTreeMap<HashInput, StateKey>,
}

impl<'a> Upstream<'a> {
    fn new(lookup: &'a dyn Documents) -> Self {
        Upstream {
            lookup,
            seen: BTreeSet::new(),
            splits: BTreeMap::new(),
        }
    }

    /// Adds states and everything they depend on.
    fn extend(&mut self, mut queue: Vec<StateKey>) {
        while let Some(key) = queue.pop() {
            if !self.seen.insert(key.clone()) {
                continue;
            }
            let mut inputs = Vec::new();
            if let Some(segment) = key.as_segment().and_then(|key| self.lookup.segment(&key)) {
                for rule in &segment.rules {
                    inputs.extend(share_input(key.key(), rule));
                    queue.extend(states(rule.when.iter().flat_map(Clause::segments)));
                }
            } else if let Some((config, policy)) =
                key.as_flag().and_then(|key| self.lookup.flag(&key))
            {
                inputs.extend(
                    policy
                        .rollouts()
                        .filter_map(|(_, rollout)| rollout_input(&config, rollout)),
                );
                queue.extend(dependencies(&policy, 0..policy.rules.len()));
            }
            self.splits
                .extend(inputs.into_iter().map(|input| (input, key.clone())));
        }
    }

    fn clash(&self, owner: StateKey, pointer: String, input: HashInput) -> Option<Clash> {
        let other = self.splits.get(&input)?.clone();
        Some(Clash {
            owner,
            pointer,
            other,
            input,
        })
    }
}

pub(super) fn of_flag(config: &FlagConfig, policy: &Policy, lookup: &dyn Documents) -> Vec<Clash> {
    let (mut upstream, mut start) = (Upstream::new(lookup), 0);
    let clashes = policy.rollouts().filter_map(|(rule, rollout)| {
        let input = rollout_input(config, rollout)?;
        // Earlier rules count too: they take their subjects away from this one.
        let end = rule.map_or(policy.rules.len(), |n| n + 1);
        upstream.extend(dependencies(policy, start..end));
        start = end;
        upstream.clash(StateKey::flag(&config.key), rollout_pointer(rule), input)
    });
    clashes.collect()
}

pub(super) fn check_segment(
    key: &SegmentKey,
    segment: &Segment,
    dependents: impl Iterator<Item = FlagKey>,
    lookup: &dyn Documents,
    warnings: &mut Warnings,
) {
    let mut pointers = BTreeMap::new();
    for (n, rule) in segment.rules.iter().enumerate() {
        let Some(input) = share_input(key.as_str(), rule) else {
            continue;
        };
        let pointer = format!("/rules/{n}/rollout");
        pointers.insert(input.clone(), pointer.clone());
        let mut upstream = Upstream::new(lookup);
        upstream.extend(states(rule.when.iter().flat_map(Clause::segments)).collect());
        if let Some(clash) = upstream.clash(StateKey::segment(key), pointer, input) {
            warnings.add(Code::SharedSalt, &clash.pointer, &clash);
        }
    }
    if pointers.is_empty() {
        return;
    }
    for (config, policy) in dependents.filter_map(|flag| lookup.flag(&flag)) {
        let mut inputs = policy
            .rollouts()
            .filter_map(|(_, rollout)| rollout_input(&config, rollout));
        if inputs.any(|input| pointers.contains_key(&input)) {
            for clash in of_flag(&config, &policy, lookup) {
                if let Some(pointer) = pointers.get(&clash.input) {
                    warnings.add(Code::SharedSalt, pointer, &clash);
                }
            }
        }
    }
}

/// The prerequisites of a policy, and the segments that some of its rules name.
fn dependencies(policy: &Policy, rules: std::ops::Range<usize>) -> Vec<StateKey> {
    let mut keys: Vec<_> = policy
        .prerequisites
        .iter()
        .map(|one| StateKey::flag(&one.flag))
        .collect();
    keys.extend(states(policy.rules[rules].iter().flat_map(Rule::segments)));
    keys
}

fn states<'a>(segments: impl Iterator<Item = &'a str>) -> impl Iterator<Item = StateKey> {
    segments.filter_map(|key| Some(StateKey::segment(&key.parse().ok()?)))
}

/// `None` when every subject gets the same variant.
fn rollout_input(config: &FlagConfig, rollout: &Rollout) -> Option<HashInput> {
    let mut served = rollout.weights.iter().filter(|share| share.weight > 0);
    let first = served.next()?;
    served
        .any(|share| share.variant != first.variant)
        .then(|| input(&rollout.bucketing, &config.salt))
}

/// `None` when the rule takes all subjects or none.
fn share_input(segment: &str, rule: &SegmentRule) -> Option<HashInput> {
    let share = rule.rollout.as_ref()?;
    (1..share.of)
        .contains(&share.share)
        .then(|| input(&share.bucketing, segment))
}

fn input(bucketing: &Bucketing, default_salt: &str) -> HashInput {
    let salt = bucketing.salt.as_deref().unwrap_or(default_salt);
    let by = match bucketing.attribute() {
        TARGETING_KEY => SUBJECT_KEY,
        other => other,
    };
    (salt.into(), by.into(), bucketing.algorithm.as_str())
}
