//! Reduces a subject to what puts it into its group.

use super::candidates::Candidate;
use super::comparison::{Comparison, Group, TestSubject};
use super::search::renumber;

/// Only the first clauses and values are tried. Those that changed come first.
const CHOICES_MAX: usize = 12;
const VALUES_MAX: usize = 4;
const LACKING_MAX: usize = 3;

pub(super) struct Example<'a> {
    pub(super) subject: TestSubject<'a>,
    /// The attributes with which it could get other variants.
    pub(super) lacking: Vec<&'a str>,
}

impl<'a> Example<'a> {
    /// Beyond `evaluations_max`, it no longer looks for a better subject.
    pub(super) fn of(
        comparison: &Comparison<'a>,
        group: &Group<'a>,
        mut subject: TestSubject<'a>,
        evaluations_max: u64,
    ) -> Self {
        let needless = |subject: &TestSubject<'a>| {
            subject.attributes.keys().copied().find(|name| {
                let mut without = subject.clone();
                without.attributes.remove(name);
                comparison.evaluate(&without) == *group
            })
        };
        while let Some(name) = needless(&subject) {
            subject.attributes.remove(name);
        }
        let number_max = subject.number.min(50);
        renumber(comparison, &mut subject, group, number_max);

        // If a rule drops a condition, the news is the subject who failed only that one.
        let mut best = Self::with_lacking(comparison, group, subject);
        for (name, value) in alternatives(comparison) {
            let mut other = best.subject.clone();
            let is_different = other
                .attributes
                .insert(name, value)
                .is_some_and(|own| own != value);
            if is_different
                && comparison.evaluations.get() < evaluations_max
                && comparison.evaluate(&other) == *group
            {
                let other = Self::with_lacking(comparison, group, other);
                if other.lacking.len() > best.lacking.len() {
                    best = other;
                }
            }
        }
        best
    }

    fn with_lacking(
        comparison: &Comparison<'a>,
        group: &Group<'a>,
        mut subject: TestSubject<'a>,
    ) -> Self {
        let variants = |group: &Group<'a>| group.map(|side| side.variant);
        let mut lacking = Vec::new();
        for (name, value) in alternatives(comparison) {
            if subject.attributes.contains_key(name)
                || lacking.contains(&name)
                || lacking.len() == LACKING_MAX
            {
                continue;
            }
            subject.attributes.insert(name, value);
            if variants(&comparison.evaluate(&subject)) != variants(group) {
                lacking.push(name);
            }
            subject.attributes.remove(name);
        }
        Self { subject, lacking }
    }
}

fn alternatives<'a>(comparison: &Comparison<'a>) -> impl Iterator<Item = (&'a str, &'a Candidate)> {
    let choices = comparison.attribute_choices();
    choices.take(CHOICES_MAX).flat_map(|choice| {
        choice
            .values()
            .take(VALUES_MAX)
            .map(|value| (choice.attribute.as_str(), value))
    })
}
