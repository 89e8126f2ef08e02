//! How many values of a list, or subject keys, belong to a group.

use std::collections::BTreeSet;

use pennon_evaluator::SUBJECT_KEY;

use super::candidates::{Candidate, LISTED_MAX};
use super::comparison::{Comparison, Group, TestSubject};
use crate::present::words;

pub(super) struct Count<'a> {
    pub(super) attribute: &'a str,
    /// Those that were found to belong to the group.
    pub(super) values: BTreeSet<String>,
    /// Such as `30 values of tenant`.
    pub(super) text: String,
}

/// `None` unless the subject is in its group because of a list that changes, or because two long ones share its value.
pub(super) fn of<'a>(
    comparison: &Comparison<'a>,
    group: &Group<'a>,
    subject: &TestSubject<'a>,
    tries_max: usize,
) -> Option<Count<'a>> {
    let mut attributes = Vec::from_iter(subject.attributes.keys().copied());
    attributes.sort_by_key(|name| *name != SUBJECT_KEY);
    let counter = |attribute| Counter {
        comparison,
        group,
        subject,
        attribute,
    };
    attributes
        .into_iter()
        .find_map(|name| counter(name).count(tries_max))
}

struct Counter<'c, 'a> {
    comparison: &'c Comparison<'a>,
    group: &'c Group<'a>,
    subject: &'c TestSubject<'a>,
    attribute: &'a str,
}

impl<'a> Counter<'_, 'a> {
    fn group_with(&self, value: &Candidate) -> Group<'a> {
        let mut other: TestSubject<'_> = self.subject.clone();
        other.attributes.insert(self.attribute, value);
        self.comparison.evaluate(&other)
    }

    /// The values of which the group is a part, and whether they are those that change.
    fn candidates(&self) -> Option<(Vec<&'a Candidate>, bool)> {
        let own = self.subject.attributes[self.attribute];
        let inputs = self.comparison.inputs.iter();
        let changed = inputs
            .flat_map(|&input| input.changed.get(self.attribute))
            .flatten();
        let changed = Vec::from_iter(changed);
        if changed.contains(&own) {
            return Some((changed, true));
        }
        let classes = self.comparison.overlaps?.classes.get(self.attribute)?;
        // Of the values in only one list there is just a sample, so a group that has some cannot be counted.
        let mut unshared = classes.iter().filter(|class| !class.is_shared);
        if unshared.any(|class| self.group_with(&class.values[0]) == *self.group) {
            return None;
        }
        let shared = classes.iter().filter(|class| class.is_shared);
        let shared = Vec::from_iter(shared.flat_map(|class| &class.values));
        shared.contains(&own).then_some((shared, false))
    }

    fn count(&self, tries_max: usize) -> Option<Count<'a>> {
        let (candidates, are_changed) = self.candidates()?;
        let is_key = self.attribute == SUBJECT_KEY;
        // After a negation, the group is everyone outside the list.
        if !is_key && self.group_with(&Candidate::numbered("unlisted-", "")) == *self.group {
            return None;
        }
        let is_partial = candidates.len() > tries_max || candidates.len() >= LISTED_MAX;
        // With other attributes, a changed key that stays here could move too.
        let may_move =
            is_key && are_changed && self.comparison.attribute_choices().next().is_some();
        let mut values = BTreeSet::new();
        let mut unmoved = BTreeSet::new();
        let own = self.subject.attributes[self.attribute];
        for candidate in candidates.into_iter().take(tries_max).chain([own]) {
            let found = self.group_with(candidate);
            if found == *self.group {
                values.insert(candidate.text(self.subject.number));
            } else if may_move && !self.comparison.moves(&found) {
                unmoved.insert(candidate.text(self.subject.number));
            }
        }
        let (noun, of) = match is_key {
            true => ("subject", String::new()),
            false => ("value", format!(" of {}", words::name(self.attribute))),
        };
        let all = words::counted(values.len() + unmoved.len(), noun);
        let text = if is_partial {
            format!("{} or more {noun}s{of}", values.len())
        } else if is_key && !(unmoved.is_empty() && self.subject.attributes.len() == 1) {
            format!("up to {all}")
        } else {
            all + &of
        };
        Some(Count {
            attribute: self.attribute,
            values,
            text,
        })
    }
}
