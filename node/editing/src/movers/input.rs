//! What both versions of a policy or segment test, as recipes for subjects that are likely to match.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Bucketing, Clause, Policy, Rule, SegmentRule};
use pennon_evaluator::{Op, SUBJECT_KEY, StateKey, StateKind, TARGETING_KEY};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::PartialKillSwitches;
use serde_json::{Value, json};
use similar::{Algorithm, DiffTag, capture_diff_slices};

use super::candidates::{self, Candidate, LISTED_MAX, VALUES_MAX};
use super::lists::{List, Overlaps, Values, text_of};
use super::versions::Versions;
use crate::present::sentence;
use crate::stored;

/// The values to try for one attribute.
#[derive(Clone)]
pub(super) struct Choice {
    pub(super) attribute: String,
    pub(super) candidates: Vec<Candidate>,
    pub(super) other: Option<Candidate>,
    pub(super) is_negated: bool,
}

/// How to build a subject for one rule or list.
#[derive(Clone, Default)]
pub(super) struct Recipe {
    pub(super) choices: Vec<Choice>,
    /// For each clause on segments, those that it names.
    pub(super) segments: Vec<Vec<StateKey>>,
}

pub(super) struct Input {
    pub(super) key: StateKey,
    /// Before and after, if it is a flag.
    pub(super) policies: [Option<Policy>; 2],
    /// The same for its partial kill switches.
    pub(super) partly_off: [PartialKillSwitches; 2],
    /// The variant that each of those serves, if the flag still has its value.
    pub(super) partly_off_variants: [Vec<Option<String>>; 2],
    pub(super) recipes: Vec<Recipe>,
    /// Those for what changes, here or in a segment.
    pub(super) aimed: Vec<Recipe>,
    pub(super) prerequisites: BTreeSet<StateKey>,
    /// By attribute: the subject keys that enter or leave a list, and the values of the long lists in changed rules.
    pub(super) changed: BTreeMap<String, Vec<Candidate>>,
    pub(super) has_changed_rules: bool,
    /// The segments that changed rules name.
    pub(super) newly_named: BTreeSet<StateKey>,
    pub(super) lists: Vec<List>,
    /// Of a flag: what its lists share with those of all that it uses.
    pub(super) overlaps: OnceCell<Overlaps>,
    /// A value for each attribute that is bucketed, except the key.
    pub(super) bucketed: Vec<(String, Candidate)>,
    pub(super) has_split: bool,
    pub(super) has_layer: bool,
}

/// A rule's text, by which the versions are aligned, and its clauses.
type Conditions = (String, Vec<Clause>);

impl Input {
    pub(super) fn read(versions: &Versions<'_>, key: &StateKey) -> Self {
        let mut input = Self {
            key: key.clone(),
            policies: Default::default(),
            partly_off: Default::default(),
            partly_off_variants: Default::default(),
            recipes: Vec::new(),
            aimed: Vec::new(),
            prerequisites: BTreeSet::new(),
            changed: BTreeMap::new(),
            has_changed_rules: false,
            newly_named: BTreeSet::new(),
            lists: Vec::new(),
            overlaps: OnceCell::new(),
            bucketed: Vec::new(),
            has_split: false,
            has_layer: false,
        };
        match key.kind() {
            StateKind::Flag => input.read_policies(versions, key),
            _ => input.read_segments(versions, key),
        }
        input
    }

    fn read_policies(&mut self, versions: &Versions<'_>, key: &StateKey) {
        let object = ObjectId::policy(versions.environment.clone(), key.key());
        let policies = versions
            .views
            .map(|view| stored::served_policy(view, &object));
        for policy in policies.iter().flatten() {
            self.prerequisites.extend(
                policy
                    .prerequisites
                    .iter()
                    .map(|one| StateKey::flag(&one.flag)),
            );
            for (_, split) in policy.rollouts() {
                self.add_split(&split.bucketing);
                self.has_layer |= split
                    .experiment
                    .as_ref()
                    .is_some_and(|one| one.layer.is_some());
            }
        }
        let targets = policies
            .each_ref()
            .map(|policy| policy.as_ref().map_or(&[][..], |one| &one.targets));
        for variant in BTreeSet::from_iter(targets.into_iter().flatten().map(|one| &one.variant)) {
            self.add_list(targets.map(|side| {
                let keys = side
                    .iter()
                    .filter(|one| one.variant == *variant)
                    .flat_map(|one| &one.subjects);
                BTreeSet::from_iter(keys.map(String::as_bytes)).into_iter()
            }));
        }
        for target in targets[1] {
            let keys = target.subjects.iter().map(|key| key.as_str().into());
            self.lists
                .push(List::of_keys(Values::Named(keys.collect()), false));
        }
        let conditions = |rule: &Rule| {
            let holdout = rule.experiment().and_then(|one| one.holdout.as_ref());
            let holdout =
                holdout.map(|key| Clause::new(None, Op::InSegment, vec![key.as_str().into()]));
            (
                json!(rule).to_string(),
                rule.when.iter().cloned().chain(holdout).collect(),
            )
        };
        let rules = policies.each_ref().map(|policy| {
            policy
                .iter()
                .flat_map(|one| &one.rules)
                .map(conditions)
                .collect()
        });
        self.add_rules(versions, rules);
        self.policies = policies;
        let partly_off = versions
            .views
            .map(|view| view.partial_kill_switches(&object));
        let switches = partly_off.each_ref().map(|all| {
            let each = all.0.iter();
            each.map(|(id, one)| (id.clone(), one.clauses())).collect()
        });
        self.add_rules(versions, switches);
        for side in [0, 1] {
            if !partly_off[side].0.is_empty()
                && let Some(flag) = stored::flag_of(versions.views[side], &object)
                && let Some(policy) = &self.policies[side]
            {
                let switches = partly_off[side].0.values();
                let variants = switches.map(|one| one.variant_in(&flag, policy));
                self.partly_off_variants[side] = variants.collect();
            }
        }
        self.partly_off = partly_off;
    }

    fn read_segments(&mut self, versions: &Versions<'_>, key: &StateKey) {
        let states = versions
            .snapshots
            .each_ref()
            .map(|snapshot| snapshot.state(key));
        if let [Some(old), Some(new)] = states
            && let Some(samples) = new.member_samples(old, LISTED_MAX)
        {
            samples
                .into_iter()
                .for_each(|sample| self.add_sample(sample));
        } else {
            let [old, new] =
                states.map(|state| state.and_then(|state| state.members()).unwrap_or_default());
            old.into_iter()
                .zip(new)
                .for_each(|lists| self.add_list(lists.into()));
        }
        if let Some(state) = states[1] {
            let lists = [0, 1].map(|at| List::of_keys(Values::Members(state.clone(), at), false));
            self.lists.extend(lists);
        }
        let object = ObjectId::segment(versions.environment.clone(), key.key());
        let rules = versions.views.map(|view| {
            let segment = view
                .object(&object)
                .and_then(|found| stored::segment_rules(&found.value));
            segment.map_or(Vec::new(), |segment| segment.rules)
        });
        for share in rules.iter().flatten().flat_map(|rule| &rule.rollout) {
            self.add_split(&share.bucketing);
        }
        let conditions = |rule: SegmentRule| (json!(rule).to_string(), rule.when);
        self.add_rules(
            versions,
            rules.map(|side| side.into_iter().map(conditions).collect()),
        );
    }

    fn add_split(&mut self, bucketing: &Bucketing) {
        self.has_split = true;
        let name = bucketing.attribute();
        if ![SUBJECT_KEY, TARGETING_KEY].contains(&name)
            && self.bucketed.iter().all(|(known, _)| known != name)
        {
            self.bucketed
                .push((name.into(), Candidate::numbered(&format!("{name}-"), "")));
        }
    }

    /// Adds both versions of a sorted list of subject keys.
    fn add_list<'k>(&mut self, lists: [impl Iterator<Item = &'k [u8]>; 2]) {
        let [mut old, mut new] = lists.map(Iterator::peekable);
        let mut kept = Vec::new();
        let mut removed = Vec::new();
        let mut added = Vec::new();
        while let Some(&key) = old.peek().into_iter().chain(new.peek()).min() {
            let list = match (old.next_if_eq(&key), new.next_if_eq(&key)) {
                (Some(_), Some(_)) => &mut kept,
                (Some(_), None) => &mut removed,
                _ => &mut added,
            };
            if list.len() < LISTED_MAX {
                list.push(key);
            }
        }
        self.add_sample([kept, removed, added]);
    }

    fn add_sample(&mut self, [mut kept, removed, added]: [Vec<&[u8]>; 3]) {
        kept.truncate(VALUES_MAX);
        for (keys, is_changed) in [(kept, false), (removed, true), (added, true)] {
            if keys.is_empty() {
                continue;
            }
            let keys = Vec::from_iter(
                keys.into_iter()
                    .map(|key| Value::from(String::from_utf8_lossy(key))),
            );
            let candidates = Vec::from_iter(keys.iter().cloned().map(Candidate::Exact));
            if is_changed {
                self.changed
                    .entry(SUBJECT_KEY.into())
                    .or_default()
                    .extend_from_slice(&candidates);
                self.aimed.push(Recipe::of_keys(candidates.clone()));
                self.lists.push(List::of_keys(Values::Named(keys), true));
            }
            self.recipes.push(Recipe::of_keys(candidates));
        }
    }

    /// Notes the lists in the conditions of a rule.
    fn add_lists(&mut self, when: &[Clause], is_changed: bool) {
        // A sentence shows a short list whole, so its example says enough.
        let is_long =
            |clause: &&Clause| clause.op == Op::In && clause.values.len() > sentence::VALUES_MAX;
        for clause in when.iter().filter(is_long) {
            let Some(attribute) = attribute_of(clause) else {
                continue;
            };
            if is_changed {
                let changed = self.changed.entry(attribute.into()).or_default();
                let known = changed.iter().map(|one| one.text(0).into_bytes());
                let mut known = foldhash::HashSet::from_iter(known);
                let new = clause
                    .values
                    .iter()
                    .filter(|value| known.insert(text_of(value).into_owned()));
                changed.extend(new.cloned().map(Candidate::Exact));
            }
            self.lists.push(List {
                attribute: attribute.into(),
                is_aimed: is_changed,
                is_of_keys: false,
                values: Values::Named(clause.values.clone()),
            });
        }
    }

    fn add_rules(&mut self, versions: &Versions<'_>, [old, new]: [Vec<Conditions>; 2]) {
        let texts = [&old, &new].map(|side| Vec::from_iter(side.iter().map(|(text, _)| text)));
        for part in capture_diff_slices(Algorithm::Myers, &texts[0], &texts[1]) {
            let is_changed = part.tag() != DiffTag::Equal;
            let old = if is_changed {
                &old[part.old_range()]
            } else {
                &[]
            };
            let new = &new[part.new_range()];
            for (_, when) in old.iter().chain(new) {
                let recipe = Recipe::of_clauses(when, versions.now_ms);
                self.add_lists(when, is_changed);
                if is_changed {
                    self.has_changed_rules = true;
                    self.newly_named
                        .extend(recipe.segments.iter().flatten().cloned());
                }
                if is_changed
                    || recipe
                        .segments
                        .iter()
                        .flatten()
                        .any(|key| versions.changed.contains(key))
                {
                    self.aimed.push(recipe.clone());
                }
                self.recipes.push(recipe);
            }
            for ((_, old), (_, new)) in old.iter().zip(new) {
                let narrowed = narrowed(old, new).chain(narrowed(new, old));
                self.aimed
                    .extend(narrowed.map(|when| Recipe::of_clauses(&when, versions.now_ms)));
            }
        }
    }
}

/// The subject key has two names. A clause on segments has no attribute.
fn attribute_of(clause: &Clause) -> Option<&str> {
    if clause.is_on_key() {
        return Some(SUBJECT_KEY);
    }
    clause.attribute.as_deref()
}

/// For each edited list in a rule, that rule with only the values that its other version lacks.
fn narrowed<'c>(when: &'c [Clause], other: &'c [Clause]) -> impl Iterator<Item = Vec<Clause>> {
    when.iter().enumerate().filter_map(move |(at, clause)| {
        let same_test = other
            .iter()
            .filter(|one| one.attribute == clause.attribute && one.op == clause.op);
        let known = foldhash::HashSet::from_iter(same_test.flat_map(|one| &one.values));
        let values = Vec::from_iter(
            clause
                .values
                .iter()
                .filter(|value| !known.contains(value))
                .cloned(),
        );
        (1..clause.values.len()).contains(&values.len()).then(|| {
            let mut when = when.to_vec();
            when[at].values = values;
            when
        })
    })
}

impl Recipe {
    fn of_keys(candidates: Vec<Candidate>) -> Self {
        let choice = Choice {
            attribute: SUBJECT_KEY.into(),
            candidates,
            other: None,
            is_negated: false,
        };
        Self {
            choices: vec![choice],
            segments: Vec::new(),
        }
    }

    fn of_clauses(when: &[Clause], now_ms: u64) -> Self {
        let mut recipe = Self::default();
        for clause in when {
            match attribute_of(clause) {
                Some(name) => recipe.choices.push(Choice {
                    attribute: name.into(),
                    candidates: candidates::of_clause(clause, now_ms),
                    other: candidates::other(clause),
                    is_negated: clause.negate,
                }),
                None => recipe.segments.push(
                    clause
                        .segments()
                        .flat_map(|key| StateKey::new(StateKind::Segment, key))
                        .collect(),
                ),
            }
        }
        recipe
    }
}

impl Choice {
    pub(super) fn values(&self) -> impl Iterator<Item = &Candidate> + Clone {
        self.other.iter().chain(&self.candidates)
    }
}
