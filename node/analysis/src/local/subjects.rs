//! Finds the subjects of a phase, with their variants, units and first exposures.

use std::collections::BTreeMap;

use super::{NONE, Phase, Subject};
use crate::index::{Exposed, Exposure, Index, Numbered, Outcome};
use crate::query::{Onset, Query, SKEW_MS};
use crate::sums::{DAY_MS, MULTIPLE, UNKNOWN};
use crate::units::{SharedKeys, Visit};

impl<'a> Phase<'a> {
    pub(crate) fn new(index: &'a Index, query: &'a Query) -> Self {
        let mut phase = Self {
            index,
            query,
            contexts: &[],
            subjects: Vec::new(),
            positions: vec![NONE; index.origins.len()],
            units: Vec::new(),
            unit_numbers: Numbered::default(),
            unit_positions: Vec::new(),
            is_left_out: vec![false; index.origins.len()],
            first_ms: None,
            onset: Onset::default(),
            shared_keys: SharedKeys::default(),
            outdated_exposures: 0,
        };
        if let Some(exposed) = index.exposed(&query.experiment, &query.flag) {
            phase.enroll(exposed);
        }
        if query.is_per_unit {
            phase.merge_units();
        }
        if let Some(selection) = &query.selection {
            phase.retain(|subject| selection.first_ms.contains(&subject.first_ms));
        }
        phase.first_ms = phase.subjects.iter().map(|one| one.first_ms).min();
        if let Some(event) = &query.activation {
            phase.activate(event);
        }
        phase
    }

    /// For each unit, the time from which it counts.
    pub(crate) fn first_times_of_units(&self) -> Vec<u64> {
        let grouping = self.group(|_| Some(0), |first_ms, _, _| first_ms);
        let cells = grouping.cells.iter();
        cells.map(|cell| grouping.keys[*cell as usize]).collect()
    }

    /// The position of the subject that an outcome counts for.
    pub(super) fn position_of(&self, outcome: &Outcome) -> Option<usize> {
        let attribute = self.query.design.unit.as_ref();
        let unit = attribute.and_then(|name| self.index.attribute(outcome, name));
        // An order after a sign-in has another key than the exposure, but the same device.
        let of_unit = unit
            .filter(|_| self.query.is_per_unit && !self.is_left_out[outcome.subject as usize])
            .and_then(|unit| self.unit_numbers.find(unit));
        let position = match of_unit {
            Some(number) => self.unit_positions[number as usize],
            None => {
                self.positions[self
                    .shared_keys
                    .subject(outcome.subject, outcome.time_ms, unit)]
            }
        };
        (position != NONE).then_some(position as usize)
    }

    fn enroll(&mut self, exposed: &'a Exposed) {
        let query = self.query;
        self.contexts = &exposed.contexts.values;
        self.subjects
            .reserve(exposed.exposures.len().min(self.positions.len()));
        let variants = Vec::from_iter(exposed.variants.values.iter().map(|name| {
            let at = query.variants.iter().position(|one| one == name);
            at.map_or(UNKNOWN, |at| at as i32)
        }));
        let exposures = exposed.exposures.iter();
        let exposures = exposures.filter(|one| !(query.skips_browsers && one.is_from_browser));
        self.onset = onset(exposures.clone(), query);
        let reads = query.reads(self.onset.begun_ms());
        let exposures = exposures.filter(|one| reads.contains(&one.time_ms));
        let mut is_left_out = std::mem::take(&mut self.is_left_out);
        let excluded = query
            .selection
            .iter()
            .flat_map(|selection| &selection.excluded_keys);
        for subject in excluded.filter_map(|key| self.index.find(key)) {
            is_left_out[subject as usize] = true;
        }
        for exposure in exposures
            .clone()
            .filter(|one| one.version < query.versions.start)
        {
            is_left_out[exposure.subject as usize] |= query.skips_earlier_subjects;
            let late = query.started_ms + SKEW_MS..=*query.times.end();
            self.outdated_exposures += u64::from(late.contains(&exposure.time_ms));
        }
        let exposures =
            exposures.filter(|one| query.has_exposure(one) && !is_left_out[one.subject as usize]);
        let unit_of = |exposure: &Exposure| {
            query.design.unit.as_ref()?;
            exposed.contexts.values[exposure.context as usize]
                .unit
                .as_deref()
        };
        if query.design.unit.is_some() {
            let visits = exposures.clone().filter_map(|one| {
                Some(Visit {
                    key: one.subject,
                    time_ms: one.time_ms,
                    unit: unit_of(one)?,
                })
            });
            let keys = self.positions.len();
            self.shared_keys = SharedKeys::new(visits.collect(), keys);
            self.positions
                .resize(keys + self.shared_keys.subject_count(), NONE);
        }
        for exposure in exposures {
            let (time_ms, variant) = (exposure.time_ms, variants[exposure.variant as usize]);
            let unit = unit_of(exposure);
            let position =
                &mut self.positions[self.shared_keys.subject(exposure.subject, time_ms, unit)];
            if *position == NONE {
                *position = self.subjects.len() as u32;
                self.subjects.push(Subject {
                    first_ms: time_ms,
                    variant,
                    context: exposure.context,
                });
                self.units.extend(query.design.unit.as_ref().map(|_| NONE));
            }
            let subject = &mut self.subjects[*position as usize];
            if subject.variant != variant {
                subject.variant = MULTIPLE;
            }
            let context = |at: u32| &exposed.contexts.values[at as usize];
            if (time_ms, exposure.context) != (subject.first_ms, subject.context)
                && (time_ms, &context(exposure.context).attributes)
                    < (subject.first_ms, &context(subject.context).attributes)
            {
                (subject.first_ms, subject.context) = (time_ms, exposure.context);
            }
            if let Some(unit) = unit {
                self.units[*position as usize] = self.unit_numbers.number(unit, || ());
            }
        }
        self.is_left_out = is_left_out;
    }

    /// Makes the subjects of each unit one subject, whose window begins with the first of theirs.
    fn merge_units(&mut self) {
        self.unit_positions = vec![NONE; self.unit_numbers.values.len()];
        let mut merged = Vec::from_iter(0..self.subjects.len());
        for (at, unit) in self
            .units
            .iter()
            .enumerate()
            .filter(|(_, unit)| **unit != NONE)
        {
            let first = &mut self.unit_positions[*unit as usize];
            *first = (*first).min(at as u32);
            merged[at] = *first as usize;
            let (one, all) = (self.subjects[at], &mut self.subjects[merged[at]]);
            let order = |subject: &Subject| {
                (
                    subject.first_ms,
                    &self.contexts[subject.context as usize].attributes,
                )
            };
            let variant = if one.variant == all.variant {
                one.variant
            } else {
                MULTIPLE
            };
            *all = Subject {
                variant,
                ..if order(&one) < order(all) { one } else { *all }
            };
        }
        self.renumber(|at| Some(merged[at]));
    }

    fn retain(&mut self, keeps: impl Fn(&Subject) -> bool) {
        let kept = Vec::from_iter(self.subjects.iter().map(keeps));
        self.renumber(|at| kept[at].then_some(at));
    }

    /// Replaces each subject by itself or by an earlier one that stays, or leaves it out.
    pub(super) fn renumber(&mut self, replacement: impl Fn(usize) -> Option<usize>) {
        let (subjects, units) = (
            std::mem::take(&mut self.subjects),
            std::mem::take(&mut self.units),
        );
        let mut moved = vec![NONE; subjects.len()];
        for (at, subject) in subjects.into_iter().enumerate() {
            match replacement(at) {
                Some(other) if other != at => moved[at] = moved[other],
                Some(_) => {
                    moved[at] = self.subjects.len() as u32;
                    self.subjects.push(subject);
                    self.units.extend(units.get(at));
                }
                None => {}
            }
        }
        let positions = self.positions.iter_mut().chain(&mut self.unit_positions);
        for position in positions.filter(|position| **position != NONE) {
            *position = moved[*position as usize];
        }
    }
}

fn onset<'a>(exposures: impl Iterator<Item = &'a Exposure>, query: &Query) -> Onset {
    let mut days = BTreeMap::new();
    let mut phase_ms = None;
    for exposure in exposures.filter(|one| one.version >= query.first_version && one.time_ms > 0) {
        let time_ms = exposure.time_ms;
        let (first_ms, count) = days.entry(time_ms / DAY_MS).or_insert((time_ms, 0));
        *first_ms = time_ms.min(*first_ms);
        *count += 1;
        if phase_ms.is_none_or(|ms| time_ms < ms) && query.has_exposure(exposure) {
            phase_ms = Some(time_ms);
        }
    }
    Onset {
        days: days.into_values().collect(),
        phase_ms,
    }
}
