//! Builds test subjects, aims them at what changed, and keeps one for each group that they fall into.

use std::collections::BTreeMap;

use pennon_evaluator::SUBJECT_KEY;
use xxhash_rust::xxh3::xxh3_64;

use super::comparison::{Comparison, Group, TestSubject, places};
use super::input::{Input, Recipe};

/// Bounds the work for one subject, however deeply segments and prerequisites are nested.
const RECIPES_PER_SUBJECT: u32 = 32;
/// Enough to find one bucket in 10,000.
const BUCKET_TRIES_MAX: f64 = 100_000.0;

/// How many subjects a flag needs.
pub(super) fn subjects_wanted(comparison: &Comparison<'_>) -> u64 {
    let aimed: usize = comparison
        .inputs
        .iter()
        .map(|input| input.aimed.len())
        .sum();
    let for_rules = (32 + 200 * comparison.choices.len()).min(4_000) + 8 * aimed;
    let for_buckets = if comparison.has_indirect_split() {
        3_000
    } else {
        0
    };
    let classes = comparison
        .overlaps
        .iter()
        .flat_map(|overlaps| overlaps.classes.values());
    let for_lists = (200 * classes.map(Vec::len).sum::<usize>()).min(4_000);
    (for_rules + for_buckets + for_lists) as u64
}

/// A smaller subject is a better example, and a listed key stands for nobody else.
pub(super) fn size(subject: &TestSubject<'_>) -> (bool, usize) {
    (
        subject.attributes.contains_key(SUBJECT_KEY),
        subject.attributes.len(),
    )
}

/// The groups, each with its smallest subject. Half of the evaluations are kept for the rare buckets that move.
pub(super) fn groups<'a>(
    comparison: &Comparison<'a>,
    evaluations_max: u64,
) -> BTreeMap<Group<'a>, TestSubject<'a>> {
    let mut found = BTreeMap::new();
    let mut builder = Builder {
        comparison,
        subject: comparison.plain_subject(1),
        draws: 0,
        recipes_left: 0,
    };
    for number in 0..subjects_wanted(comparison).min(evaluations_max / 2) {
        keep(
            &mut found,
            comparison.evaluate(&builder.subject),
            &builder.subject,
        );
        builder.build(number as u32 + 2);
    }
    // A small change of a percentage needs many keys, but only for the subjects that reach it.
    let mut by_places = BTreeMap::new();
    for (group, subject) in &found {
        keep(&mut by_places, places(group), subject);
    }
    for mut subject in by_places.into_values() {
        for (group, share) in comparison.exact_shares(&comparison.evaluate(&subject)) {
            if !comparison.moves(&group)
                || found
                    .get(&group)
                    .is_some_and(|known| size(known) <= size(&subject))
            {
                continue;
            }
            let left = evaluations_max.saturating_sub(comparison.evaluations.get());
            let tries = (30.0 / share).min(BUCKET_TRIES_MAX).min(left as f64 / 2.0);
            if renumber(comparison, &mut subject, &group, tries as u32) {
                found.insert(group, subject.clone());
            }
        }
    }
    found
}

fn keep<'a, K: Ord>(found: &mut BTreeMap<K, TestSubject<'a>>, key: K, subject: &TestSubject<'a>) {
    if found
        .get(&key)
        .is_none_or(|known| size(subject) < size(known))
    {
        found.insert(key, subject.clone());
    }
}

/// Gives a subject the lowest number that puts it into a group, if there is one.
pub(super) fn renumber(
    comparison: &Comparison<'_>,
    subject: &mut TestSubject<'_>,
    group: &Group<'_>,
    number_max: u32,
) -> bool {
    let own = subject.number;
    for number in 1..=number_max {
        subject.number = number;
        if comparison.evaluate(subject) == *group {
            return true;
        }
    }
    subject.number = own;
    false
}

struct Builder<'c, 'a> {
    comparison: &'c Comparison<'a>,
    subject: TestSubject<'a>,
    /// The state of the generator, so every review of one change has the same subjects.
    draws: u64,
    recipes_left: u32,
}

impl<'a> Builder<'_, 'a> {
    fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        (xxh3_64(&self.draws.to_le_bytes()) % bound.max(1) as u64) as usize
    }

    fn any<'i, T>(&mut self, items: &'i [T]) -> Option<&'i T> {
        items.get(self.below(items.len()))
    }

    /// Overlays up to three rules, because their overlaps move too. Half of the subjects then differ in one attribute.
    fn build(&mut self, number: u32) {
        let comparison = self.comparison;
        self.subject = comparison.plain_subject(number);
        self.recipes_left = RECIPES_PER_SUBJECT;
        for _ in 0..self.below(4).max(1) {
            self.enter(comparison.inputs[0]);
        }
        // Each class is as likely as any other, so one value that two lists share is tried as often as their thousands.
        for (name, classes) in comparison
            .overlaps
            .iter()
            .flat_map(|overlaps| &overlaps.classes)
        {
            if self.subject.attributes.contains_key(name.as_str())
                && self.below(3) > 0
                && let Some(class) = self.any(classes)
                && let Some(value) = self.any(&class.values)
            {
                self.subject.attributes.insert(name, value);
            }
        }
        match self.below(6) {
            0 => {
                let at = self.below(self.subject.attributes.len());
                if let Some(&name) = self.subject.attributes.keys().nth(at) {
                    self.subject.attributes.remove(name);
                }
            }
            kind @ (1 | 2) if let Some(&choice) = self.any(&comparison.choices) => {
                let value = if kind == 1 {
                    choice.other.as_ref()
                } else {
                    self.any(&choice.candidates)
                };
                self.subject
                    .attributes
                    .extend(value.map(|value| (choice.attribute.as_str(), value)));
            }
            _ => {}
        }
    }

    fn enter(&mut self, input: &'a Input) {
        // Some subjects stay outside, for negations and for the default.
        if self.recipes_left == 0 || self.below(5) == 0 {
            return;
        }
        self.recipes_left -= 1;
        for key in &input.prerequisites {
            self.enter(self.comparison.versions.input(key));
        }
        let recipes = match self.below(8) {
            0 if !input.prerequisites.is_empty() => return,
            0..5 if !input.aimed.is_empty() => &input.aimed,
            _ => &input.recipes,
        };
        if let Some(recipe) = self.any(recipes) {
            self.follow(recipe);
        }
    }

    fn follow(&mut self, recipe: &'a Recipe) {
        for keys in &recipe.segments {
            if let Some(key) = self.any(keys) {
                self.enter(self.comparison.versions.input(key));
            }
        }
        for choice in &recipe.choices {
            let name = choice.attribute.as_str();
            // Several clauses can test one attribute, as those of a range do.
            if self.subject.attributes.contains_key(name) && self.below(3) == 0 {
                continue;
            }
            let named = self.any(&choice.candidates);
            let value = match choice.is_negated && self.below(2) == 0 {
                // A negated `exists` names no value, and needs none.
                true => named.and(choice.other.as_ref().or(named)),
                false => named.or(choice.other.as_ref()),
            };
            self.subject
                .attributes
                .extend(value.map(|value| (name, value)));
        }
    }
}
