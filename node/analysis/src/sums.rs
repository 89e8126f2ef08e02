//! Assembles the sums of a phase from what a backend has added up. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use pennon_raft_store::exposures::{Loss, LossCause};
use pennon_raft_store::values::{BreakdownSums, CohortSums, OutcomeSums, PhaseSums};

use super::moments::pairs;
use super::query::{Awaited, Query, Silences};

pub const DAY_MS: u64 = 86_400_000;
/// Earlier days are merged into the first of these.
const DAYS_MAX: u32 = 366;
/// The values of an attribute that a breakdown shows.
const GROUPS_MAX: usize = 20;
/// The number of subject keys that a warning shows.
pub(crate) const SAMPLES_MAX: usize = 3;
/// In place of a variant's index.
pub(crate) const UNKNOWN: i32 = -1;
pub const MULTIPLE: i32 = -2;

/// The sums of a phase, and what is shown with them but never stored.
#[derive(Clone, Debug, Default)]
pub struct Summed {
    pub sums: PhaseSums,
    /// Some keys of the subjects.
    pub exposed_keys: Vec<String>,
    /// By metric, some keys of its unmatched outcomes, if `has_many_unmatched`.
    pub unmatched_keys: BTreeMap<String, Vec<String>>,
    /// By metric, the values of the outcomes that are used.
    pub values: BTreeMap<String, ValueCounts>,
    /// Whether events were evicted that the sums need.
    pub lacks_events: bool,
    /// Whether earlier outcomes were evicted that would make them more precise.
    pub lacks_history: bool,
    /// Whether ClickHouse is behind or unreachable, so that they may be more complete later.
    pub awaits_clickhouse: bool,
    /// Whether they cover only part of the events, because the complete sums did not arrive. They decide nothing.
    pub is_partial: bool,
    pub awaited: Option<Awaited>,
    /// By metric, the watermark of its outcomes.
    pub complete_ms: BTreeMap<String, u64>,
    pub arrivals: Arrivals,
    /// The sums of [`Query::so_far`], if [they are needed](Self::needs_sums_so_far).
    pub so_far: Option<PhaseSums>,
}

/// What the times of the outcomes that a node holds show.
#[derive(Clone, Debug, Default)]
pub struct Arrivals {
    pub silences: Silences,
    /// The warnings about those.
    pub stalled: Vec<String>,
    pub misdated: Vec<String>,
}

impl Summed {
    /// Takes what only a node's own events show.
    #[must_use]
    pub fn with_findings_of(self, local: Self) -> Self {
        Self {
            arrivals: local.arrivals,
            exposed_keys: local.exposed_keys,
            unmatched_keys: local.unmatched_keys,
            ..self
        }
    }

    /// Adds the sums of [all exposed subjects](Query::without_activation) to those of the activated ones.
    pub fn set_exposed(&mut self, exposed: PhaseSums) {
        self.sums.first_ms = exposed.first_ms;
        self.sums.exposed = exposed.cohorts;
        // An outcome shortly before the activation is ordinary, and no sign of a slow clock.
        for counts in self.sums.outcomes.values_mut() {
            counts.just_early = 0;
        }
    }

    pub(crate) fn has_open_windows(&self) -> bool {
        let mut cohorts = self.sums.cohorts.iter().chain(&self.sums.exposed);
        cohorts.any(|cohort| {
            let units = cohort.units.unwrap_or(cohort.subjects) as f64;
            cohort.moments.iter().any(|row| row[0] < units)
        })
    }

    /// The sums over all subjects lack denominators and units.
    pub fn needs_sums_so_far(&self) -> bool {
        let has_units = self
            .sums
            .cohorts
            .iter()
            .any(|cohort| cohort.units.is_some());
        self.has_open_windows() && (has_units || !self.sums.denominators.is_empty())
    }
}

// Stored sums record an eviction only among their reasons, so these parts of them are frozen.
pub(crate) const EVICTED: &str = "events of this experiment were evicted";
pub const EVICTED_UNSENT: &str = "events were evicted before ClickHouse received them";
pub const EVICTED_ROWS: &str = "that the nodes have evicted";

/// Whether sums lack events that were evicted. A later visit then passes for a first one, which can reverse a result.
pub fn is_after_eviction(sums: &PhaseSums) -> bool {
    sums.incomplete
        .iter()
        .any(|why| why.starts_with(EVICTED) || why == EVICTED_UNSENT || why.ends_with(EVICTED_ROWS))
}

/// All subjects of some sums, including the excluded ones.
pub fn subjects(sums: &PhaseSums) -> u64 {
    let served: u64 = sums.cohorts.iter().map(|one| one.subjects).sum();
    served + sums.multiple_variants + sums.unknown_variant
}

/// How many outcomes have which value.
#[derive(Clone, Copy, Debug, Default)]
pub struct ValueCounts {
    pub zeros: u64,
    pub ones: u64,
    pub others: u64,
}

impl From<PhaseSums> for Summed {
    fn from(sums: PhaseSums) -> Self {
        Self {
            sums,
            ..Self::default()
        }
    }
}

pub(crate) fn has_many_unmatched(outcomes: &OutcomeSums) -> bool {
    outcomes.unmatched >= 10 && 4 * outcomes.unmatched > outcomes.in_window()
}

/// A sum with Neumaier's compensation, so that its rounding does not depend on the order of the subjects.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sum(f64, f64);

impl Sum {
    pub(crate) fn add(&mut self, value: f64) {
        let total = self.0 + value;
        self.1 += if self.0.abs() >= value.abs() {
            self.0 - total + value
        } else {
            value - total + self.0
        };
        self.0 = total;
    }

    pub(crate) fn get(self) -> f64 {
        self.0 + self.1
    }
}

/// The subjects of one variant that share a day, or a value of an attribute.
#[derive(Clone, Default)]
pub struct Cell {
    pub subjects: u64,
    pub units: u64,
    /// For each metric in turn: the sum of the subjects' values, that of their squares, and the moments.
    pub numbers: Vec<f64>,
}

impl Cell {
    fn add(&mut self, other: &Self) {
        self.subjects += other.subjects;
        self.units += other.units;
        self.numbers.resize(other.numbers.len(), 0.0);
        for (total, value) in self.numbers.iter_mut().zip(&other.numbers) {
            *total += value;
        }
    }

    fn into_cohort(self, query: &Query, day: u32, variant: usize) -> CohortSums {
        let mut numbers = self.numbers.into_iter();
        let mut cohort = build!(CohortSums {
            day,
            variant,
            subjects: self.subjects,
            units: query.design.unit.as_ref().map(|_| self.units)
        });
        for column in query.columns() {
            cohort
                .sums
                .push([(); 2].map(|()| numbers.next().unwrap_or_default()));
            let moments = numbers.by_ref().take(pairs(column.width).count());
            cohort.moments.push(moments.collect());
        }
        cohort
    }
}

/// `cells` are by day and variant index.
pub fn by_day(query: &Query, cells: BTreeMap<(u32, i32), Cell>) -> PhaseSums {
    let last_day = cells.keys().next_back().map_or(0, |(day, _)| *day);
    let mut merged = BTreeMap::<_, Cell>::new();
    for ((day, variant), cell) in &cells {
        let day = last_day.saturating_sub(DAYS_MAX).max(*day);
        merged.entry((day, *variant)).or_default().add(cell);
    }
    let (metrics, definitions) = query.metrics.iter().cloned().unzip();
    let mut all = build!(PhaseSums {
        metrics,
        definitions,
        denominators: query.denominators.clone()
    });
    for ((day, variant), cell) in merged {
        match usize::try_from(variant) {
            Ok(at) if at < query.variants.len() => {
                all.cohorts.push(cell.into_cohort(query, day, at))
            }
            _ if variant == MULTIPLE => all.multiple_variants += cell.subjects,
            _ => all.unknown_variant += cell.subjects,
        }
    }
    all
}

/// The values that a breakdown shows, given each with some of its subjects.
pub(crate) fn most_frequent<'a>(counts: impl Iterator<Item = (&'a str, u64)>) -> Vec<&'a str> {
    let mut totals = BTreeMap::<_, u64>::new();
    for (value, subjects) in counts {
        *totals.entry(value).or_default() += subjects;
    }
    let mut values = Vec::from_iter(totals);
    values.sort_by_key(|(_, subjects)| Reverse(*subjects));
    values
        .into_iter()
        .take(GROUPS_MAX)
        .map(|(value, _)| value)
        .collect()
}

/// `cells` are by value and variant index.
pub fn by_value(
    query: &Query,
    attribute: &str,
    cells: &BTreeMap<(String, usize), Cell>,
) -> Vec<BreakdownSums> {
    let counts = cells
        .iter()
        .map(|((value, _), cell)| (&**value, cell.subjects));
    let mut all = Vec::new();
    for value in most_frequent(counts) {
        let variants = (value.to_owned(), 0)..(value.to_owned(), query.variants.len());
        all.extend(cells.range(variants).map(|((_, variant), cell)| {
            build!(BreakdownSums {
                attribute: attribute.into(),
                value: value.into(),
                cohort: cell.clone().into_cohort(query, 0, *variant)
            })
        }));
    }
    all
}

/// A time in RFC 3339, to the second.
pub fn time(ms: u64) -> String {
    let time = jiff::Timestamp::from_second((ms / 1_000) as i64);
    time.map_or_else(|_| ms.to_string(), |time| time.to_string())
}

/// What a loss means for results.
pub fn describe(loss: &Loss) -> String {
    let span = match loss.since_ms {
        0 => format!("before {}", time(loss.until_ms)),
        since_ms => format!("from {} to {}", time(since_ms), time(loss.until_ms)),
    };
    let cause = match loss.cause {
        LossCause::Recovery => "the cluster was recovered",
        LossCause::Restore => "the experiment was restored from a backup",
        LossCause::BrowserBudget => "the budget for browser events was full",
        LossCause::Divergence => "a member diverged from the cluster",
        _ => "the event store was damaged",
    };
    format!("events {span} may be missing, because {cause}")
}
