//! Long lists of values. A random draw would rarely hit a value that two of them share, so they are intersected.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use pennon_evaluator::{EncodedState, SUBJECT_KEY};
use serde_json::Value;

use super::candidates::{Candidate, LISTED_MAX, VALUES_MAX};

/// Random draws try every value of a shorter list.
const COMPARED_LEN_MIN: usize = 16;
/// The work of looking up one value, in units of one clause.
const VALUE_WORK: u64 = 3;

/// The values that a clause, a flag's targets or a segment name for one attribute.
pub(super) struct List {
    pub(super) attribute: String,
    /// Whether the change edits it, or a rule that tests it.
    pub(super) is_aimed: bool,
    /// Whether it is a part or a version of its owner's subject keys. Those need no comparison with each other.
    pub(super) is_of_keys: bool,
    pub(super) values: Values,
}

pub(super) enum Values {
    Named(Vec<Value>),
    /// A segment's included keys, or at index 1 its excluded ones.
    Members(EncodedState, usize),
}

/// A number and its digits are one value.
pub(super) fn text_of(value: &Value) -> Cow<'_, [u8]> {
    match value {
        Value::String(text) => text.as_bytes().into(),
        other => other.to_string().into_bytes().into(),
    }
}

impl List {
    pub(super) fn of_keys(values: Values, is_aimed: bool) -> Self {
        Self {
            attribute: SUBJECT_KEY.into(),
            is_aimed,
            is_of_keys: true,
            values,
        }
    }

    fn len(&self) -> usize {
        match &self.values {
            Values::Named(values) => values.len(),
            Values::Members(state, at) => state.members().map_or(0, |all| all[*at].clone().count()),
        }
    }

    /// Visits the text of each value, with the value itself unless it is a subject key.
    fn each<'l>(&'l self, mut visit: impl FnMut(Cow<'l, [u8]>, Option<&'l Value>)) {
        match &self.values {
            Values::Named(values) => values.iter().for_each(|one| visit(text_of(one), Some(one))),
            Values::Members(state, at) => {
                let keys = state.members().into_iter().flat_map(|all| all[*at].clone());
                keys.for_each(|key| visit(key.into(), None));
            }
        }
    }
}

/// The values that are in exactly the same lists.
pub(super) struct Class {
    pub(super) values: Vec<Candidate>,
    /// Whether those are several lists. Only then does it have all of its values, up to [`LISTED_MAX`].
    pub(super) is_shared: bool,
}

#[derive(Default)]
pub(super) struct Overlaps {
    /// By attribute.
    pub(super) classes: BTreeMap<String, Vec<Class>>,
    /// The attributes whose lists would take more work than there is.
    pub(super) skipped: Vec<String>,
    pub(super) work: u64,
}

/// A list among those of one flag.
pub(super) struct UsedList<'l> {
    pub(super) list: &'l List,
    /// The index of the policy or segment that has it.
    pub(super) owner: usize,
    pub(super) is_aimed: bool,
}

impl Overlaps {
    pub(super) fn of<'l>(all: impl Iterator<Item = UsedList<'l>>, work_max: u64) -> Self {
        let mut by_attribute = BTreeMap::<_, Vec<_>>::new();
        for used in all.filter(|used| used.list.len() >= COMPARED_LEN_MIN) {
            by_attribute
                .entry(&used.list.attribute)
                .or_default()
                .push(used);
        }
        let mut overlaps = Self::default();
        for (attribute, mut lists) in by_attribute {
            let owners = BTreeSet::from_iter(lists.iter().map(|used| used.owner));
            let is_alone = lists.len() == 1
                || owners.len() == 1 && lists.iter().all(|used| used.list.is_of_keys);
            if is_alone || !lists.iter().any(|used| used.is_aimed) {
                continue;
            }
            let work = VALUE_WORK * lists.iter().map(|used| used.list.len() as u64).sum::<u64>();
            if overlaps.work + work > work_max || lists.len() > u128::BITS as usize {
                overlaps.skipped.push(attribute.clone());
                continue;
            }
            overlaps.work += work;
            lists.sort_by_cached_key(|used| used.list.len());
            overlaps.classes.insert(attribute.clone(), classes(&lists));
        }
        overlaps
    }
}

/// Groups the values of the aimed lists by the lists that have them. The longest list comes last.
fn classes(lists: &[UsedList<'_>]) -> Vec<Class> {
    let last = lists.len() - 1;
    // The longest list can have a million keys, so it is only read. If it is aimed, the others are remembered instead.
    let is_remembered = |at: usize| at != last && (lists[at].is_aimed || lists[last].is_aimed);
    let mut positions = HashMap::default();
    let mut found = Vec::new();
    for at in (0..last).filter(|at| is_remembered(*at)) {
        lists[at].list.each(|text, value| {
            positions.entry(text.clone()).or_insert_with(|| {
                found.push((text, value, 0_u128));
                found.len() - 1
            });
        });
    }
    let remembered = found.len();
    for (at, used) in lists.iter().enumerate() {
        used.list.each(|text, value| match positions.get(&text) {
            Some(position) => found[*position].2 |= 1 << at,
            None if used.is_aimed && found.len() < remembered + VALUES_MAX => {
                debug_assert_eq!(at, last, "every other aimed list is remembered");
                found.push((text, value, 1 << at));
            }
            None => {}
        });
    }
    let mut classes = BTreeMap::new();
    for (text, value, lists) in found {
        let class = classes.entry(lists).or_insert(Class {
            values: Vec::new(),
            is_shared: lists.count_ones() > 1,
        });
        if class.values.len()
            < if class.is_shared {
                LISTED_MAX
            } else {
                VALUES_MAX
            }
        {
            let key = || String::from_utf8_lossy(&text).into();
            class
                .values
                .push(Candidate::Exact(value.cloned().unwrap_or_else(key)));
        }
    }
    classes.into_values().collect()
}
