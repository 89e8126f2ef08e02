//! Evaluates test subjects in two versions of one flag.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pennon_evaluator::document::{Flag, Policy, Rollout};
use pennon_evaluator::{Detail, NOW, Reason, SUBJECT_KEY, Snapshot, StateKey, Subject};
use pennon_raft_store::command::ObjectId;
use serde_json::{Map, Value, json};

use super::candidates::Candidate;
use super::input::{Choice, Input};
use super::lists::{Overlaps, UsedList};
use super::versions::Versions;
use crate::stored;

/// The work of building a subject, in units of one clause.
const SUBJECT_WORK: u64 = 120;
/// Even the smallest share of the work evaluates so many subjects.
pub(super) const EVALUATIONS_MIN: u64 = 100;

#[derive(Clone, Debug)]
pub(super) struct TestSubject<'a> {
    /// The key is among them if it matters.
    pub(super) attributes: BTreeMap<&'a str, &'a Candidate>,
    /// Decides its buckets.
    pub(super) number: u32,
}

impl TestSubject<'_> {
    pub(super) fn key(&self) -> String {
        match self.attributes.get(SUBJECT_KEY) {
            Some(key) => key.text(self.number),
            // It stands for any subject, so it must not look like a key that a list or a rule names.
            None => format!("anyone-{}", self.number),
        }
    }

    /// As an evaluation request.
    pub(super) fn request(&self) -> Value {
        let attributes = Map::from_iter(self.values().map(|(name, value)| (name.into(), value)));
        json!({"subject_key": self.key(), "attributes": attributes})
    }

    /// Without the key.
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, Value)> {
        let attributes = self
            .attributes
            .iter()
            .filter(|(name, _)| **name != SUBJECT_KEY);
        attributes.map(|(name, candidate)| (*name, candidate.value(self.number)))
    }
}

/// The part of a policy that decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    NotFound,
    Off,
    Prerequisite,
    /// A partial kill switch, by its position among those of the flag.
    PartlyOff(usize),
    Target,
    Rule(usize),
    Default,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Served<'a> {
    pub(super) place: Place,
    /// Whether the subject lacks what the split there buckets by.
    pub(super) is_unbucketed: bool,
    /// `None` is the default in the code.
    pub(super) variant: Option<&'a str>,
}

/// What the subjects of one group get before and after.
pub(super) type Group<'a> = [Served<'a>; 2];

pub(super) fn places(group: &Group<'_>) -> [(Place, bool); 2] {
    group.map(|side| (side.place, side.is_unbucketed))
}

/// Where subjects with the same attributes go, each as a fraction.
pub(super) struct Shares<'a> {
    pub(super) groups: BTreeMap<Group<'a>, f64>,
    pub(super) is_sampled: bool,
}

pub(super) struct Comparison<'a> {
    pub(super) versions: &'a Versions<'a>,
    pub(super) key: &'a StateKey,
    /// The flag's own comes first.
    pub(super) inputs: Vec<&'a Input>,
    pub(super) choices: Vec<&'a Choice>,
    pub(super) flags: [Option<Flag>; 2],
    pub(super) overlaps: Option<&'a Overlaps>,
    pub(super) evaluations: Cell<u64>,
    snapshots: [&'a Snapshot; 2],
    /// The variants whose value changes.
    edited: BTreeSet<String>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        versions: &'a Versions<'a>,
        key: &'a StateKey,
        snapshots: [&'a Snapshot; 2],
    ) -> Self {
        let inputs = versions.inputs_of(key);
        let flags = [0, 1].map(|side| {
            let flag: Flag = stored::document(versions.views[side], &ObjectId::flag(key.key()))?;
            Some(flag.under(inputs[0].policies[side].as_ref()))
        });
        let mut edited = BTreeSet::new();
        if let [Some(old), Some(new)] = &flags {
            edited.extend(
                old.variants
                    .keys()
                    .filter(|name| old.variants.get(*name) != new.variants.get(*name))
                    .cloned(),
            );
        }
        let recipes = inputs
            .iter()
            .flat_map(|&input| input.aimed.iter().chain(&input.recipes));
        let choices = recipes.flat_map(|recipe| &recipe.choices).collect();
        Self {
            versions,
            key,
            inputs,
            choices,
            flags,
            overlaps: None,
            evaluations: Cell::new(0),
            snapshots,
            edited,
        }
    }

    /// Also aims subjects at the values that long lists share. That takes up to half of `work_max`.
    pub(super) fn with_overlaps(mut self, work_max: u64) -> Self {
        let is_named = |input: &Input| {
            self.inputs
                .iter()
                .any(|user| user.newly_named.contains(&input.key))
        };
        let lists = self.inputs.iter().enumerate().flat_map(|(owner, input)| {
            let is_named = is_named(input);
            input.lists.iter().map(move |list| UsedList {
                list,
                owner,
                is_aimed: is_named || list.is_aimed,
            })
        });
        let own: &'a Input = self.inputs[0];
        self.overlaps = Some(
            own.overlaps
                .get_or_init(|| Overlaps::of(lists, work_max / 2)),
        );
        self
    }

    /// The attributes whose lists were not intersected.
    pub(super) fn skipped_lists(&self) -> impl Iterator<Item = String> {
        self.overlaps
            .into_iter()
            .flat_map(|overlaps| overlaps.skipped.clone())
    }

    pub(super) fn evaluations_within(&self, work_max: u64) -> u64 {
        (work_max / self.work_per_subject()).max(EVALUATIONS_MIN)
    }

    /// The work so far.
    pub(super) fn work(&self) -> u64 {
        let of_lists = self.overlaps.map_or(0, |overlaps| overlaps.work);
        of_lists + self.evaluations.get() * self.work_per_subject()
    }

    pub(super) fn policy(&self, side: usize) -> Option<&'a Policy> {
        self.inputs[0].policies[side].as_ref()
    }

    /// Without those for the key and the time, which every subject has.
    pub(super) fn attribute_choices(&self) -> impl Iterator<Item = &'a Choice> {
        self.choices
            .iter()
            .copied()
            .filter(|choice| ![SUBJECT_KEY, NOW].contains(&choice.attribute.as_str()))
    }

    pub(super) fn work_per_subject(&self) -> u64 {
        let recipes: usize = self.inputs.iter().map(|input| input.recipes.len()).sum();
        SUBJECT_WORK + (recipes + self.choices.len()) as u64
    }

    /// A subject that has only the attributes that are bucketed.
    pub(super) fn plain_subject(&self, number: u32) -> TestSubject<'a> {
        let bucketed = self.inputs.iter().flat_map(|&input| &input.bucketed);
        let attributes = bucketed
            .map(|(name, value)| (name.as_str(), value))
            .collect();
        TestSubject { attributes, number }
    }

    pub(super) fn evaluate(&self, test: &TestSubject<'_>) -> Group<'a> {
        self.evaluations.update(|count| count + 1);
        let mut subject = Subject::new(test.key()).at(self.versions.now_ms);
        for (name, value) in test.values() {
            subject = match value {
                Value::String(text) => subject.with(name, text),
                Value::Bool(value) => subject.with(name, value),
                whole if whole.is_i64() => subject.with(name, whole.as_i64()),
                number => subject.with(name, number.as_f64()),
            };
        }
        [0, 1].map(|side| {
            let snapshot = self.snapshots[side];
            let decision = snapshot.decide_with_clock(self.key.key(), &subject, &|| None);
            let mut served = Served {
                place: match (decision.reason(), decision.rule()) {
                    (Reason::FlagNotFound, _) => Place::NotFound,
                    (Reason::Disabled, _) => Place::Off,
                    (Reason::PrerequisiteFailed, _) => Place::Prerequisite,
                    (Reason::TargetMatch, _) => Place::Target,
                    (_, Some(index)) => self.place_of_rule(side, index as usize),
                    (_, None) => Place::Default,
                },
                is_unbucketed: decision.detail() == Some(Detail::BucketingKeyMissing),
                variant: snapshot
                    .value_of(decision)
                    .and(snapshot.variant_of(decision)),
            };
            // The state may have that value under another name, for the sake of dependent flags.
            if let (Place::PartlyOff(index), Some(_)) = (served.place, served.variant)
                && let Some(Some(own)) = self.inputs[0].partly_off_variants[side].get(index)
            {
                served.variant = Some(own);
            }
            served
        })
    }

    /// What the rule of a compiled state stands for.
    fn place_of_rule(&self, side: usize, index: usize) -> Place {
        let switches = &self.inputs[0].partly_off[side];
        let added = self
            .policy(side)
            .map_or(0, |policy| switches.added_rules(policy));
        if index < switches.0.len() {
            Place::PartlyOff(index)
        } else if index < added {
            Place::Target
        } else {
            Place::Rule(index - added)
        }
    }

    /// The conditions of a partial kill switch, in words.
    pub(super) fn partly_off_audience(&self, side: usize, index: usize) -> Option<String> {
        let switch = self.inputs[0].partly_off[side].0.values().nth(index)?;
        Some(crate::present::partial_kill_switches::audience(
            &switch.when,
        ))
    }

    /// The default in the code is unknown, so it differs from every variant.
    pub(super) fn moves(&self, [before, after]: &Group<'_>) -> bool {
        // A kill switch keeps its value, whatever becomes of the variant that had it.
        if let [Place::PartlyOff(old), Place::PartlyOff(new)] = [before.place, after.place] {
            let [old_switches, new_switches] = &self.inputs[0].partly_off;
            let old = old_switches.0.values().nth(old).map(|one| &one.value);
            let new = new_switches.0.values().nth(new).map(|one| &one.value);
            return old != new;
        }
        before.variant != after.variant
            || after.variant.is_some_and(|name| self.edited.contains(name))
    }

    /// Whether a bucket can decide which rule a subject reaches.
    pub(super) fn has_indirect_split(&self) -> bool {
        self.inputs[0].has_layer || self.inputs[1..].iter().any(|input| input.has_split)
    }

    pub(super) fn shares(&self, subject: &TestSubject<'_>, sample_size: u32) -> Shares<'a> {
        let own = self.evaluate(subject);
        let mut groups = BTreeMap::new();
        if self.has_indirect_split() {
            let mut subject = subject.clone();
            for number in 1..=sample_size {
                subject.number = number;
                *groups.entry(self.evaluate(&subject)).or_default() += 1.0 / f64::from(sample_size);
            }
        }
        let is_sampled = groups.keys().any(|group| places(group) != places(&own));
        Shares {
            groups: if is_sampled {
                groups
            } else {
                self.exact_shares(&own)
            },
            is_sampled,
        }
    }

    /// Of the subjects who reach the same two places as a group.
    pub(super) fn exact_shares(&self, group: &Group<'a>) -> BTreeMap<Group<'a>, f64> {
        let [old_hash, new_hash] = [0, 1].map(|side| {
            let split = self.split(side, group[side].place)?;
            let bucketing = &split.bucketing;
            let salt = bucketing
                .salt
                .as_deref()
                .or(self.flags[side].as_ref()?.salt.as_deref());
            let modulus = bucketing.has_fixed_total().then(|| total(split));
            Some((
                bucketing.algorithm,
                bucketing.attribute(),
                salt.unwrap_or(self.key.key()),
                modulus,
            ))
        });
        let [old, new] = [0, 1].map(|side| self.ranges(side, group[side]));
        let mut shares = BTreeMap::new();
        for (before, old) in &old {
            for (after, new) in &new {
                let share = match old_hash == new_hash {
                    true => old.end.min(new.end) - old.start.max(new.start),
                    false => (old.end - old.start) * (new.end - new.start),
                };
                if share > 1e-12 {
                    *shares.entry([*before, *after]).or_default() += share;
                }
            }
        }
        shares
    }

    pub(super) fn split(&self, side: usize, place: Place) -> Option<&'a Rollout> {
        match place {
            Place::Rule(index) => self.policy(side)?.rules[index].serve.rollout(),
            Place::Default => self.policy(side)?.default.rollout(),
            _ => None,
        }
    }

    /// What each part of the buckets, from 0 to 1, gets at one place.
    fn ranges(&self, side: usize, served: Served<'a>) -> Vec<(Served<'a>, Range<f64>)> {
        let (Some(split), Some(flag), false) = (
            self.split(side, served.place),
            &self.flags[side],
            served.is_unbucketed,
        ) else {
            return vec![(served, 0.0..1.0)];
        };
        let total = total(split) as f64;
        let mut end = 0;
        let ranges = split.ranges().into_iter().map(|(name, length)| {
            end += length;
            let variant = (!flag.is_caller_default(name)).then_some(name);
            (
                Served { variant, ..served },
                (end - length) as f64 / total..end as f64 / total,
            )
        });
        ranges.collect()
    }
}

fn total(split: &Rollout) -> u64 {
    split.weights.iter().map(|one| u64::from(one.weight)).sum()
}
