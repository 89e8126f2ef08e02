//! Merges an ordered list, such as rules, by the identity of its items.
//!
//! Each side is aligned with the base by itself, as in diff3. Then the items merge one by one, and so does their order.

use pennon_evaluator::document::{Clause, Document, Rule};
use serde_json::Value;

use super::{merge_fields, one_sided};
use crate::model::values::Ramp;

/// Longer lists are not merged, because the cost is more than linear.
const ITEMS_MAX: usize = 1_000;

/// What becomes of an item that both sides changed differently.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OnClash {
    Fail,
    TakeEdited,
}

struct Item<'a> {
    value: &'a Value,
    /// Of an item of a policy's rules.
    rule: Option<Rule>,
    /// The index of the base's item in whose place it stands. `None` if it was added.
    origin: Option<usize>,
    /// Whether it is known to be that item. Otherwise it may be an edit of it, or another one.
    is_identified: bool,
}

impl<'a> Item<'a> {
    fn new(value: &'a Value) -> Self {
        Self {
            value,
            rule: Rule::from_json(value).ok(),
            origin: None,
            is_identified: false,
        }
    }

    fn id(&self) -> Option<&str> {
        id_of(self.value)
    }

    fn is_managed(&self) -> bool {
        self.rule
            .as_ref()
            .is_some_and(|rule| rule.experiment().is_some() || Ramp::has_written(rule))
    }

    /// Whether a rule that comes after it would miss subjects.
    fn stays_last(&self) -> bool {
        self.is_managed() || self.is_general()
    }

    fn is_general(&self) -> bool {
        self.rule.as_ref().is_some_and(|rule| rule.when.is_empty())
    }

    fn has_same_id(&self, other: &Self) -> bool {
        self.id().is_some() && self.id() == other.id()
    }

    fn is_equal(&self, other: &Self) -> bool {
        self.value == other.value
    }

    /// Both rules, unless their ids or an owner tell them apart.
    fn comparable<'s>(&'s self, other: &'s Self) -> Option<(&'s Rule, &'s Rule)> {
        if self.id().and(other.id()).is_some() || self.is_managed() || other.is_managed() {
            return None;
        }
        self.rule.as_ref().zip(other.rule.as_ref())
    }

    /// Whether it may be an edit of an item of the base that was not recognized. A rule that tests other attributes, or
    /// has another id and other values, is a new one.
    fn may_rewrite(&self, old: &Self) -> bool {
        let Some((new, was)) = self.rule.as_ref().zip(old.rule.as_ref()) else {
            return !self.is_identified;
        };
        let is_tested = |a: &Clause| was.when.iter().any(|b| a.attribute == b.attribute);
        let is_related = match self.id().and(old.id()) {
            Some(_) if new.when == was.when => true,
            Some(_) => share_values(new, was),
            None => new.when.is_empty() || was.when.is_empty() || new.when.iter().any(is_tested),
        };
        !self.is_identified && is_related
    }

    fn has_same_conditions(&self, other: &Self) -> bool {
        self.comparable(other)
            .is_some_and(|(one, other)| one.when == other.when)
    }

    fn has_similar_conditions(&self, other: &Self) -> bool {
        self.comparable(other)
            .is_some_and(|(one, other)| one.serve == other.serve && share_values(one, other))
    }
}

/// Whether two rules share a value for every attribute that both test. A rule for another country may be a new rule,
/// which must not get a percentage that was meant for the old one.
fn share_values(one: &Rule, other: &Rule) -> bool {
    let overlaps = |a: &Clause, b: &Clause| {
        let values = foldhash::HashSet::from_iter(&a.values);
        a == b
            || (a.op, a.negate) == (b.op, b.negate)
                && b.values.iter().any(|value| values.contains(value))
    };
    let on_attribute =
        |a: &Clause| Vec::from_iter(other.when.iter().filter(|b| a.attribute == b.attribute));
    let mut shared = one
        .when
        .iter()
        .filter(|a| !on_attribute(a).is_empty())
        .peekable();
    shared.peek().is_some() && shared.all(|a| on_attribute(a).iter().any(|b| overlaps(a, b)))
}

/// A rule's id, or a prerequisite's flag.
fn id_of(item: &Value) -> Option<&str> {
    item["id"].as_str().or(item["flag"].as_str())
}

fn position(side: &[Item<'_>], origin: usize) -> Option<usize> {
    side.iter().position(|item| item.origin == Some(origin))
}

fn align<'a>(base: &[Item<'a>], values: &'a [Value]) -> Vec<Item<'a>> {
    let mut side = Vec::from_iter(values.iter().map(Item::new));
    let mut missing = Vec::from_iter(0..base.len());
    // The strongest evidence comes first. Only among equal items does it not matter which is which.
    for is_same in [
        Item::has_same_id,
        Item::is_equal,
        Item::has_same_conditions,
        Item::has_similar_conditions,
    ] {
        for origin in missing.clone() {
            let old = &base[origin];
            let mut candidates = side
                .iter_mut()
                .filter(|item| item.origin.is_none() && is_same(old, item));
            let Some(item) = candidates.next() else {
                continue;
            };
            let mut rivals = missing
                .iter()
                .filter(|other| **other != origin && is_same(&base[**other], item));
            if old.is_equal(item) || candidates.next().is_none() && rivals.next().is_none() {
                item.origin = Some(origin);
                item.is_identified = true;
                missing.retain(|other| *other != origin);
            }
        }
    }
    // An item that stands where another is missing takes that place in the order.
    let mut next = 0;
    for item in &mut side {
        if item.origin.is_none()
            && missing.contains(&next)
            && base[next].is_general() == item.is_general()
        {
            item.origin = Some(next);
        }
        next = item.origin.map_or(next, |origin| origin + 1);
    }
    side
}

/// The index that a rule of `base` has among `edited`, if it is still there.
pub fn find_rule(base: &[Rule], index: usize, edited: &[Rule]) -> Option<usize> {
    let rule = base.get(index)?;
    if edited.get(index) == Some(rule) {
        return Some(index);
    }
    if base.len().max(edited.len()) > ITEMS_MAX {
        return edited.iter().position(|other| other == rule);
    }
    let [old, new] = [base, edited].map(|rules| Vec::from_iter(rules.iter().map(Rule::to_json)));
    let old = Vec::from_iter(old.iter().map(Item::new));
    let new = align(&old, &new);
    let is_same = |item: &Item<'_>| item.is_identified && item.origin == Some(index);
    // Failing that, the one new rule that may be an edit of it.
    new.iter().position(is_same).or_else(|| {
        let mut edits = (0..new.len()).filter(|at| new[*at].may_rewrite(&old[index]));
        edits.next().filter(|_| edits.next().is_none())
    })
}

/// A new rule that stands in the place of one that the other side removes is an addition, and no conflict.
fn release_places(base: &[Item<'_>], side: &mut [Item<'_>], other: &[Item<'_>]) {
    for item in side.iter_mut().filter(|item| !item.is_identified) {
        let stays = |at: &usize| item.may_rewrite(&base[*at]) || position(other, *at).is_some();
        item.origin = item.origin.filter(stays);
    }
}

/// What becomes of an item of the base; null if it is removed. `None` on a conflict.
fn merge_item(base: &[Item<'_>], origin: usize, sides: [&[Item<'_>]; 2]) -> Option<Value> {
    let old = &base[origin];
    let items = sides.map(|side| position(side, origin).map(|at| &side[at]));
    let [edited, current] = items.map(|item| item.map_or(&Value::Null, |item| item.value));
    match items {
        // One side may have rewritten and moved it, and then the removal would not happen.
        [None, None]
            if sides
                .into_iter()
                .flatten()
                .any(|item| item.may_rewrite(old)) =>
        {
            None
        }
        [Some(one), Some(other)]
            if one.is_identified && other.is_identified && old.rule.is_some() =>
        {
            merge_fields(old.value, edited, current, |_, base, edited, current| {
                one_sided(base, edited, current)
            })
        }
        _ => one_sided(old.value, edited, current),
    }
}

/// The edited side's version of an item of the base, with the other side's changes of its other fields.
fn edited_item(base: &[Item<'_>], origin: usize, sides: [&[Item<'_>]; 2]) -> Value {
    let [edited, current] = sides.map(|side| position(side, origin).map(|at| &side[at]));
    let Some(edited) = edited else {
        return Value::Null;
    };
    let settle = |_: &str, base: &Value, edited: &Value, current: &Value| {
        Some(one_sided(base, edited, current).unwrap_or_else(|| edited.clone()))
    };
    let same = current.filter(|other| other.is_identified && edited.is_identified);
    let merged =
        same.and_then(|other| merge_fields(base[origin].value, edited.value, other.value, settle));
    merged.unwrap_or_else(|| edited.value.clone())
}

/// `None` on a conflict.
pub(super) fn merge(lists: [&[Value]; 3], on_clash: OnClash) -> Option<Value> {
    if lists.iter().any(|side| side.len() > ITEMS_MAX) {
        return None;
    }
    let [base, edited, current] = lists;
    let base = Vec::from_iter(base.iter().map(Item::new));
    let [mut edited, mut current] = [edited, current].map(|side| align(&base, side));
    release_places(&base, &mut edited, &current);
    release_places(&base, &mut current, &edited);
    let mut values = Vec::new();
    for origin in 0..base.len() {
        let sides = [&edited[..], &current[..]];
        values.push(match merge_item(&base, origin, sides) {
            Some(value) => value,
            None if on_clash == OnClash::Fail => return None,
            None => edited_item(&base, origin, sides),
        });
    }
    // An edit of an item that the other side removed adds it again.
    for item in &mut edited {
        item.origin
            .take_if(|at| !values[*at].is_null() && position(&current, *at).is_none());
    }

    for side in [&mut edited, &mut current] {
        side.retain(|item| item.origin.is_none_or(|origin| !values[origin].is_null()));
    }
    // What both sides added is added once.
    let is_new_in = |side: &[Item<'_>], item: &Item<'_>| {
        side.iter()
            .any(|one| !one.is_identified && one.is_equal(item))
    };
    edited.retain(|item| item.origin.is_some() || !is_new_in(&current, item));
    current.retain(|item| item.origin.is_some() || !is_new_in(&edited, item));

    let [wanted, now] =
        [&edited, &current].map(|side| Vec::from_iter(side.iter().filter_map(|item| item.origin)));
    let merged = if wanted.is_sorted() || wanted == now {
        with_added(&current, &edited)?
    } else if now.is_sorted() || on_clash == OnClash::TakeEdited {
        with_added(&edited, &current)?
    } else {
        return None;
    };
    let value = |item: &&Item<'_>| {
        item.origin
            .map_or(item.value, |origin| &values[origin])
            .clone()
    };
    let merged = Vec::from_iter(merged.iter().map(value));
    // An item can have taken the id of one that the other side added.
    let mut ids = foldhash::HashSet::default();
    let are_unique = merged.iter().filter_map(id_of).all(|id| ids.insert(id));
    drop(ids);
    are_unique.then(|| merged.into())
}

/// The items of `first`, and those that `second` added, each between the items that surround it there.
fn with_added<'s, 'a>(first: &'s [Item<'a>], second: &'s [Item<'a>]) -> Option<Vec<&'s Item<'a>>> {
    let places = Vec::from_iter(second.iter().map(|item| position(first, item.origin?)));
    let mut merged = Vec::from_iter(first);
    let mut place = first.len();
    // From the last, so that the places stay valid.
    for (at, item) in second
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, item)| item.origin.is_none())
    {
        let from = places[..at]
            .iter()
            .flatten()
            .max()
            .map_or(0, |last| last + 1);
        let to = places[at..]
            .iter()
            .flatten()
            .min()
            .copied()
            .unwrap_or(first.len());
        // The range is reversed if a move has left it no place. Otherwise it has what arrived earlier.
        let earlier = first.get(from..to)?;
        let hides_others = item.rule.as_ref().is_some_and(Rule::matches_everyone);
        place = place.min(
            from + earlier
                .iter()
                .take_while(|one| hides_others || !one.stays_last())
                .count(),
        );
        merged.insert(place, item);
    }
    Some(merged)
}
