//! Sums a phase from this node's events.
//!
//! It finds each subject's first exposure, and then adds the outcomes around it. So the arrival order does not matter.

mod activation;
mod arrivals;
mod expected;
mod subjects;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use foldhash::HashMap;
use pennon_editing::time::in_words;
use pennon_raft_store::exposures::{Context, Exposures, Select};
use pennon_raft_store::values::{Metric, MetricKind, OutcomeSums};

use super::checks;
use super::filters::FilterResult;
use super::index::{Index, Numbered, Outcome};
use super::moments::{Values, pairs};
use super::query::{Column, GRACE_MS, JUST_EARLY_MS, Measure, Onset, Query, Silences};
use super::sums::{self, Arrivals, Cell, DAY_MS, SAMPLES_MAX, Sum, Summed, ValueCounts};
use super::units::SharedKeys;

/// In place of a position.
const NONE: u32 = u32::MAX;

/// Sums a phase, and says what the store lacks of it.
pub fn summed(store: &Exposures, index: &Index, query: &Query) -> io::Result<Summed> {
    let phase = Phase::new(index, query);
    let mut summed = phase.summed();
    let keys = |subjects: Vec<u32>| {
        let mut keys = Vec::new();
        for number in subjects.into_iter().map(|one| index.origins[one as usize]) {
            store.scan_range(
                &query.environment,
                Select::All,
                number..number + 1,
                |_, event| keys.push(event.subject_key.to_owned()),
            )?;
        }
        io::Result::Ok(keys)
    };
    for measure in query.measures() {
        if summed
            .sums
            .outcomes
            .get(measure.key)
            .is_some_and(sums::has_many_unmatched)
        {
            let exposed = (0..)
                .zip(&phase.positions[..index.origins.len()])
                .filter(|(_, at)| **at != NONE);
            summed.exposed_keys = keys(
                exposed
                    .map(|(number, _)| number)
                    .take(SAMPLES_MAX)
                    .collect(),
            )?;
            summed
                .unmatched_keys
                .insert(measure.key.into(), keys(phase.unmatched(measure))?);
        }
    }
    // A guard chooses subjects whose events are all retained.
    summed.lacks_events =
        !query.is_for_guard && query.lacks_events(store, phase.first_ms, u64::MAX);
    summed.lacks_history = query.lacks_history(store, phase.onset.trusted_ms(query));
    let incomplete = &mut summed.sums.incomplete;
    if summed.lacks_events {
        let evicted = store.evicted(&query.environment);
        let own = evicted
            .counts
            .iter()
            .filter(|(counted, _)| counted.experiment.as_deref() == Some(&query.experiment));
        incomplete.push(format!(
            "{}: {} exposures, and outcomes up to {}; see pennon events status --env {}",
            sums::EVICTED,
            own.map(|(_, count)| count).sum::<u64>(),
            in_words(evicted.until_ms),
            query.environment
        ));
    }
    incomplete.extend(query.losses(store).iter().map(sums::describe));
    Ok(summed)
}

#[derive(Clone, Copy)]
struct Subject {
    first_ms: u64,
    variant: i32,
    /// The context of its first exposure.
    context: u32,
}

/// The subjects of a phase.
pub(super) struct Phase<'a> {
    index: &'a Index,
    query: &'a Query,
    contexts: &'a [Context],
    subjects: Vec<Subject>,
    shared_keys: SharedKeys<'a>,
    /// For each subject of the index and of `shared_keys`, its position here.
    positions: Vec<u32>,
    /// For each subject, the number of its unit, if it has one. Empty if the subjects are the units.
    units: Vec<u32>,
    unit_numbers: Numbered<()>,
    /// With means per unit: for each unit's number, the position of its one subject.
    unit_positions: Vec<u32>,
    /// For each subject of the index, whether the query excludes its key.
    is_left_out: Vec<bool>,
    first_ms: Option<u64>,
    onset: Onset,
    outdated_exposures: u64,
}

/// A division of the subjects into units, and of those into cells.
struct Grouping<K> {
    /// For each subject its unit, unless it is left out. Empty if the subjects are the units.
    units: Vec<u32>,
    /// For each unit its cell, unless it is left out.
    cells: Vec<u32>,
    keys: Vec<K>,
    totals: Vec<Cell>,
}

impl Phase<'_> {
    /// Puts the subjects with one unit, variant and `label` together, and those units into cells by `key`, which gets their
    /// first exposure, variant and label. Subjects without a label are left out, and one without a unit is its own.
    fn group<K: Copy + Eq + std::hash::Hash>(
        &self,
        label: impl Fn(&Subject) -> Option<u32>,
        key: impl Fn(u64, i32, u32) -> K,
    ) -> Grouping<K> {
        let (mut keys, mut totals) = (Vec::new(), Vec::<Cell>::new());
        let mut numbers = HashMap::default();
        let mut place = |key: K, subjects: u64| {
            let cell = *numbers.entry(key).or_insert_with(|| {
                keys.push(key);
                totals.push(Cell::default());
                keys.len() - 1
            });
            totals[cell].subjects += subjects;
            totals[cell].units += 1;
            cell as u32
        };
        let (mut units, mut cells) = (Vec::new(), Vec::new());
        if self.query.design.unit.is_none() {
            cells.extend(self.subjects.iter().map(|one| {
                label(one).map_or(NONE, |label| {
                    place(key(one.first_ms, one.variant, label), 1)
                })
            }));
        } else {
            let (mut known, mut found) = (HashMap::default(), Vec::new());
            for (subject, unit) in self.subjects.iter().zip(&self.units) {
                let Some(label) = label(subject) else {
                    units.push(NONE);
                    continue;
                };
                let alone = (*unit == NONE).then_some(units.len());
                let at = *known
                    .entry((*unit, alone, subject.variant, label))
                    .or_insert(found.len());
                if at == found.len() {
                    found.push((subject.first_ms, subject.variant, label, 0));
                }
                found[at].0 = subject.first_ms.min(found[at].0);
                found[at].3 += 1;
                units.push(at as u32);
            }
            cells.extend(
                found
                    .into_iter()
                    .map(|(first_ms, variant, label, subjects)| {
                        place(key(first_ms, variant, label), subjects)
                    }),
            );
        }
        Grouping {
            units,
            cells,
            keys,
            totals,
        }
    }

    /// The outcomes with a name, each with its subject's position.
    fn outcomes(&self, event: &str) -> impl Iterator<Item = (&Outcome, Option<usize>)> {
        let outcomes = self.index.outcomes(event).iter();
        let reads = self.query.reads(self.onset.begun_ms());
        outcomes
            .filter(move |one| reads.contains(&one.time_ms))
            .filter(|one| !(self.query.skips_browsers && one.is_from_browser))
            .map(|one| (one, self.position_of(one)))
    }

    /// Each subject's value, and what became of the outcomes.
    fn values(&self, measure: Measure<'_>) -> (Vec<f64>, OutcomeSums, ValueCounts) {
        let (mut values, mut counts) = (vec![0.0; self.subjects.len()], OutcomeSums::default());
        let span = self.onset.span(self.query);
        let mut used = ValueCounts::default();
        for (outcome, position) in self.outcomes(measure.event) {
            let time_ms = outcome.time_ms;
            // A correction takes back an outcome that came before it, so no count falls below 0.
            let count =
                |total: &mut u64| *total = total.saturating_add_signed(outcome.times.into());
            let Some(position) = position else {
                count(match time_ms {
                    _ if time_ms < *span.start() => &mut counts.too_early,
                    _ if time_ms > *span.end() => &mut counts.too_late,
                    _ => &mut counts.unmatched,
                });
                continue;
            };
            let Subject {
                first_ms, variant, ..
            } = self.subjects[position];
            let query = self.query;
            let elapsed_ms = query.unpaused_ms(time_ms) as i64 - query.unpaused_ms(first_ms) as i64;
            if variant < 0 {
                count(&mut counts.excluded);
            } else if time_ms + GRACE_MS < first_ms || elapsed_ms < measure.opens_ms {
                count(&mut counts.too_early);
                if time_ms < first_ms && first_ms <= time_ms + JUST_EARLY_MS {
                    count(&mut counts.just_early);
                }
            } else if time_ms > measure.until_ms || elapsed_ms > measure.closes_ms as i64 {
                count(&mut counts.too_late);
            } else if !measure.counts_in_pauses
                && query.pauses.iter().any(|pause| pause.contains(&time_ms))
            {
                count(&mut counts.excluded);
            } else {
                match self.index.filter(measure.metric, outcome) {
                    FilterResult::LacksAttribute => count(&mut counts.without_attribute),
                    FilterResult::Rejected => count(&mut counts.filtered_out),
                    FilterResult::Passes => {
                        count(&mut counts.used);
                        count(match outcome.value {
                            0.0 => &mut used.zeros,
                            1.0 => &mut used.ones,
                            _ => &mut used.others,
                        });
                        values[position] += amount(measure.metric, outcome);
                    }
                }
            }
        }
        (limited(measure.metric, values), counts, used)
    }

    /// Each subject's value in CUPED's look-back.
    fn earlier_values(&self, measure: Measure<'_>, lookback: Range<u64>) -> Vec<f64> {
        let mut values = vec![0.0; self.subjects.len()];
        for (outcome, position) in self.outcomes(measure.event) {
            if let Some(position) = position.filter(|_| lookback.contains(&outcome.time_ms))
                && self.index.filter(measure.metric, outcome) == FilterResult::Passes
            {
                values[position] += amount(measure.metric, outcome);
            }
        }
        limited(measure.metric, values)
    }

    /// Some subjects of the index whose outcomes match no subject of the phase.
    fn unmatched(&self, measure: Measure<'_>) -> Vec<u32> {
        let (span, mut found) = (self.onset.span(self.query), Vec::new());
        for (outcome, position) in self.outcomes(measure.event) {
            if position.is_none()
                && span.contains(&outcome.time_ms)
                && found.len() < SAMPLES_MAX
                && !found.contains(&outcome.subject)
            {
                found.push(outcome.subject);
            }
        }
        found
    }

    /// Groups the subjects by the most frequent values of an attribute, and returns those values too.
    fn break_down(&self, attribute: &str) -> (Vec<&str>, Grouping<(u32, i32)>) {
        let values = Vec::from_iter(
            self.contexts
                .iter()
                .map(|one| one.attributes.get(attribute).map_or("", |text| text)),
        );
        let mut counts = vec![0; values.len()];
        for subject in self.subjects.iter().filter(|one| one.variant >= 0) {
            counts[subject.context as usize] += 1;
        }
        let shown = sums::most_frequent(values.iter().copied().zip(counts));
        let labels = Vec::from_iter(
            values
                .iter()
                .map(|value| shown.iter().position(|one| one == value)),
        );
        let grouping = self.group(
            |one| Some(labels[one.context as usize].filter(|_| one.variant >= 0)? as u32),
            |_, variant, label| (label, variant),
        );
        (shown, grouping)
    }

    pub(super) fn summed(&self) -> Summed {
        let mut arrivals = match self.query.ignores_silences {
            true => Arrivals::default(),
            false => self.arrivals(),
        };
        let mut summed = self.summed_without(&arrivals.silences);
        if let Some(query) = self.query.without_activation() {
            let exposed = Phase::new(self.index, &query);
            summed.set_exposed(exposed.summed_without(&arrivals.silences).sums);
            // Many outcomes may well come before the activation, but not before the exposure.
            arrivals.misdated = exposed.arrivals().misdated;
        }
        summed.arrivals = arrivals;
        summed
    }

    fn summed_without(&self, silences: &Silences) -> Summed {
        let query = self.query;
        let mut days = self.group(
            |_| Some(0),
            |first_ms, variant, _| ((first_ms / DAY_MS) as u32, variant),
        );
        let attributes = &query.design.breakdowns;
        let mut breakdowns = Vec::from_iter(attributes.iter().map(|name| self.break_down(name)));
        let (mut outcomes, mut used) = (BTreeMap::new(), BTreeMap::new());
        for column in query.columns() {
            let mut read = |measure: Measure<'_>| {
                let (values, counts, by_value) = self.values(measure);
                used.entry(measure.key.to_owned()).or_insert(by_value);
                outcomes.entry(measure.key.to_owned()).or_insert(counts);
                values
            };
            let earlier = |measure| {
                Some(self.earlier_values(measure, query.lookback(self.onset.trusted_ms(query))?))
            };
            let table = [
                Some(read(column.value)),
                column.denominator.map(read),
                earlier(column.value),
                column.denominator.and_then(earlier),
            ];
            let values = |at: usize| {
                table
                    .each_ref()
                    .map(|one| one.as_ref().map_or(1.0, |one| one[at]))
            };
            let unobserved = column.unobserved(query, silences);
            days.add(self, &column, &unobserved, values);
            for (_, grouping) in &mut breakdowns {
                grouping.add(self, &column, &unobserved, values);
            }
        }
        let mut all = sums::by_day(query, days.keys.into_iter().zip(days.totals).collect());
        for (attribute, (values, grouping)) in attributes.iter().zip(breakdowns) {
            let keys = grouping.keys.into_iter();
            let keys =
                keys.map(|(label, variant)| (values[label as usize].into(), variant as usize));
            all.breakdowns.extend(sums::by_value(
                query,
                attribute,
                &keys.zip(grouping.totals).collect(),
            ));
        }
        let units = self.subjects.iter().zip(&self.units);
        all.without_unit = units
            .filter(|(one, unit)| one.variant >= 0 && **unit == NONE)
            .count() as u64;
        all.first_ms = self.first_ms;
        if !query.is_for_guard {
            (all.outcomes, all.outdated_exposures) = (outcomes, self.outdated_exposures);
        }
        let mut summed = Summed {
            values: used,
            ..all.into()
        };

        checks::run(&mut summed, query);
        summed
    }
}

impl<K> Grouping<K> {
    /// Appends the numbers of one metric to each cell. `values` gives those of the subject at a position.
    fn add(
        &mut self,
        phase: &Phase<'_>,
        column: &Column<'_>,
        unobserved: &[Range<u64>],
        values: impl Fn(usize) -> Values,
    ) {
        let matured_ms = column.matured_ms();
        let pairs = Vec::from_iter(pairs(column.width));
        let mut totals = vec![vec![Sum::default(); 2 + pairs.len()]; self.keys.len()];
        let add_unit = |totals: &mut [Sum], [y, d, x, w]: Values| {
            let all = [1.0, y, d, x, w];
            for (total, (row, column)) in totals[2..].iter_mut().zip(&pairs) {
                total.add(all[*row] * all[*column]);
            }
        };
        let is_clustered = !self.units.is_empty();
        let mut units = vec![None::<Values>; if is_clustered { self.cells.len() } else { 0 }];
        for (at, subject) in phase.subjects.iter().enumerate() {
            let clock_ms = phase.query.unpaused_ms(subject.first_ms);
            let has_matured =
                clock_ms <= matured_ms && !unobserved.iter().any(|times| times.contains(&clock_ms));
            let unit = if is_clustered {
                self.units[at] as usize
            } else {
                at
            };
            let Some(totals) = self
                .cells
                .get(unit)
                .and_then(|cell| totals.get_mut(*cell as usize))
            else {
                continue;
            };
            let values = values(at);
            // Most subjects have no outcome, and then only their number changes.
            if values[0] == 0.0 && column.width == 1 {
                totals[2].add(f64::from(has_matured));
                continue;
            }
            totals[0].add(values[0]);
            totals[1].add(values[0] * values[0]);
            if !has_matured {
                continue;
            }
            match units.get_mut(unit) {
                None => add_unit(totals, values),
                Some(unit) => {
                    let before = unit.unwrap_or_default();
                    *unit = Some(std::array::from_fn(|at| before[at] + values[at]));
                }
            }
        }
        for (values, cell) in units.into_iter().zip(&self.cells) {
            if let Some(values) = values {
                add_unit(&mut totals[*cell as usize], values);
            }
        }
        for (cell, totals) in self.totals.iter_mut().zip(totals) {
            cell.numbers.extend(totals.into_iter().map(Sum::get));
        }
    }
}

pub(crate) fn amount(metric: &Metric, outcome: &Outcome) -> f64 {
    match metric.kind {
        _ if metric.above.is_some_and(|above| outcome.value <= above) => 0.0,
        MetricKind::Sum => f64::from(outcome.times) * outcome.value,
        _ => outcome.times.into(),
    }
}

pub(crate) fn limited(metric: &Metric, mut values: Vec<f64>) -> Vec<f64> {
    let least = metric.minimum().unwrap_or(f64::MIN);
    let most = metric.limit().unwrap_or(f64::MAX);
    // Zero is within every limit, and pages that are only read need no memory.
    for value in values.iter_mut().filter(|value| **value != 0.0) {
        *value = value.max(least).min(most);
    }
    values
}
