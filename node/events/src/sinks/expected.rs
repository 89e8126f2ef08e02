//! How many rows a ClickHouse table should have for each day and name. It does no IO.

use std::collections::BTreeMap;
use std::ops::Range;

use pennon_analysis::query::Query;
use pennon_analysis::sums::DAY_MS;
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, StoredValue};
use serde::{Deserialize, Serialize};

use super::counts::Counts;
use super::coverage::Coverage;
use super::slot::{RowCounts, Rows, Slot};

/// Days that are not compared are remembered for so long, in case an experiment looks back to them.
const REMEMBERED_DAYS: u64 = 100;
/// How many evicted rows of a day an erasure can account for. The nodes cannot count them.
const ERASED_ROWS_MAX: u64 = 10_000;

/// Every number is a lower bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredExpected", into = "StoredExpected")]
pub(super) struct Expected {
    /// A day has either one slot for all its rows, or one for each name.
    pub(super) slots: BTreeMap<Slot, Day>,
    /// By experiment, the time of its earliest exposure.
    first_ms: BTreeMap<String, u64>,
    /// The rows that the table lacked at the last audit, and that are sent again.
    pub(super) missing: BTreeMap<Rows, u64>,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredExpected {
    days: BTreeMap<u64, Day>,
    first_ms: BTreeMap<String, u64>,
    /// By name and day. Nodes exchange this often, so the numbers of a [`Day`] are without the zeros at their end.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    names: BTreeMap<Rows, BTreeMap<u64, Vec<u64>>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    missing: BTreeMap<Rows, u64>,
}

impl From<StoredExpected> for Expected {
    fn from(stored: StoredExpected) -> Self {
        let whole = stored.days.into_iter();
        let mut slots = BTreeMap::from_iter(whole.map(|(day, counts)| (Slot::whole(day), counts)));
        for (rows, days) in stored.names {
            for (day, numbers) in days {
                let all: [u64; 4] = std::array::from_fn(|at| numbers.get(at).copied().unwrap_or(0));
                let rows = rows.clone();
                slots.insert(Slot { day, rows }, all.into());
            }
        }
        Self {
            slots,
            first_ms: stored.first_ms,
            missing: stored.missing,
        }
    }
}

impl From<Expected> for StoredExpected {
    fn from(expected: Expected) -> Self {
        let mut stored = Self {
            first_ms: expected.first_ms,
            missing: expected.missing,
            ..Self::default()
        };
        for (Slot { day, rows }, counts) in expected.slots {
            if rows == Rows::All {
                stored.days.insert(day, counts);
                continue;
            }
            let mut numbers = Vec::from(<[u64; 4]>::from(counts));
            while numbers.pop_if(|number| *number == 0).is_some() {}
            stored.names.entry(rows).or_default().insert(day, numbers);
        }
        stored
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 4]", into = "[u64; 4]")]
pub(super) struct Day {
    /// The rows that were delivered.
    pub(super) rows: u64,
    /// Those of them that neither the table nor the nodes have.
    pub(super) lost: u64,
    /// The latest time that those can have.
    pub(super) lost_until_ms: u64,
    /// The version of the latest erasure whose rows are not in `rows`.
    pub(super) erased: u64,
}

impl From<[u64; 4]> for Day {
    fn from([rows, lost, lost_until_ms, erased]: [u64; 4]) -> Self {
        Self {
            rows,
            lost,
            lost_until_ms,
            erased,
        }
    }
}

impl From<Day> for [u64; 4] {
    fn from(day: Day) -> Self {
        [day.rows, day.lost, day.lost_until_ms, day.erased]
    }
}

impl Expected {
    /// Takes in what the nodes have counted.
    pub(super) fn add(&mut self, counts: &Counts) {
        for (counted, added) in &counts.added {
            let slot = self.slot_for(counted, counts);
            let day = self.entry(slot, counts);
            day.rows = day.rows.saturating_add_signed(*added);
        }
        self.raise_to(counts);
    }

    /// The slot that has the rows of a day and name.
    fn slot_for(&self, counted: &Slot, counts: &Counts) -> Slot {
        let whole = Slot::whole(counted.day);
        if counts.may_store_names && !self.slots.contains_key(&whole) {
            return counted.clone();
        }
        whole
    }

    /// Raises the numbers to those of the events that the nodes retain.
    pub(super) fn raise_to(&mut self, counts: &Counts) {
        // A whole day whose events are all retained can be counted again by name.
        if counts.may_store_names {
            self.slots
                .retain(|slot, day| slot.rows != Rows::All || day.rows > counts.retained(slot));
        }
        for counted in counts.retained.keys() {
            let slot = self.slot_for(counted, counts);
            let retained = counts.retained(&slot);
            let day = self.entry(slot, counts);
            day.rows = day.rows.max(retained + day.lost);
        }
        for (experiment, time_ms) in &counts.first_ms {
            let first_ms = self
                .first_ms
                .entry(experiment.to_string())
                .or_insert(*time_ms);
            *first_ms = (*time_ms).min(*first_ms);
        }
    }

    pub(super) fn entry(&mut self, slot: Slot, counts: &Counts) -> &mut Day {
        let new = Day {
            erased: counts.erased,
            ..Day::default()
        };
        self.slots.entry(slot).or_insert(new)
    }

    /// How many rows of a slot the table must have.
    pub(super) fn required(&self, slot: &Slot, counts: &Counts) -> u64 {
        let day = self.slots.get(slot).copied().unwrap_or_default();
        let erased = if day.erased == counts.erased {
            0
        } else {
            ERASED_ROWS_MAX
        };
        day.rows
            .saturating_sub(day.lost + erased)
            .max(counts.retained(slot))
    }

    /// The times of the events that a phase needs.
    pub(super) fn needed_ms(&self, query: &Query) -> Range<u64> {
        // An earlier experiment may have had the same key.
        let first_ms = self
            .first_ms
            .get(&query.experiment)
            .filter(|_| query.first_version == 0);
        query.needs(first_ms.copied())
    }

    /// The slots with the events that a phase needs.
    pub(super) fn needed_by<'a>(
        &'a self,
        query: &'a Query,
    ) -> impl Iterator<Item = (&'a Slot, &'a Day)> {
        let events = query.events();
        let slots = self.slots.range(Slot::of_days(days(self.needed_ms(query))));
        slots.filter(move |(slot, _)| slot.rows.are_read_by(query, &events))
    }

    /// Turns a table's counts by day and name into those of the slots that are compared.
    pub(super) fn compared(
        &self,
        counted: &RowCounts,
        coverage: &Coverage<'_>,
        counts: &Counts,
    ) -> RowCounts {
        let mut held = RowCounts::from_iter(self.slots.keys().map(|slot| (slot.clone(), 0)));
        for (slot, rows) in counted {
            *held.entry(self.slot_for(slot, counts)).or_default() += rows;
        }
        held.retain(|slot, _| coverage.has(slot));
        held
    }

    pub(super) fn forget_old(&mut self, coverage: &Coverage<'_>, queries: &[Query], now_ms: u64) {
        let today = now_ms / DAY_MS;
        self.slots
            .retain(|slot, _| slot.day + REMEMBERED_DAYS > today || coverage.has(slot));
        self.first_ms
            .retain(|key, _| queries.iter().any(|query| query.experiment == *key));
    }
}

/// The days that overlap some times.
pub(super) fn days(times: Range<u64>) -> Range<u64> {
    times.start / DAY_MS..times.end.div_ceil(DAY_MS)
}

/// The phases of an environment that have no final results.
pub(super) fn open_phases(view: &Machine, environment: &str, now_ms: u64) -> Vec<Query> {
    let Some(environment) = view.environments().find(|one| one.as_str() == environment) else {
        return Vec::new();
    };
    let mut queries = Vec::new();
    for (id, object) in view.objects(Kind::Experiment, Some(environment), None) {
        // An experiment that cannot be read, or that lacks a metric, has no results either.
        let Ok(config) = ExperimentConfig::parse(&object.value) else {
            continue;
        };
        let open = (0..config.phases.len()).filter(|at| config.phases[*at].final_sums().is_none());
        queries.extend(open.filter_map(|at| Query::of(view, id, &config, at, now_ms).ok()));
    }
    queries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sinks::testing::{TIME_MS, purchases, query};

    const TODAY: u64 = TIME_MS / DAY_MS;

    fn counts(retained: &[(Slot, i64)], may_store_names: bool) -> Counts {
        Counts {
            retained: retained.iter().cloned().collect(),
            may_store_names,
            ..Counts::default()
        }
    }

    #[test]
    fn a_day_from_below_the_level_is_split_by_name_only_while_all_its_events_are_retained() {
        for (retained, slot) in [(5, purchases(TODAY)), (4, Slot::whole(TODAY))] {
            let mut expected = Expected::default();
            expected.add(&counts(&[(purchases(TODAY), 5)], false));
            assert_eq!(Vec::from_iter(expected.slots.keys()), [&Slot::whole(TODAY)]);
            let later = counts(&[(purchases(TODAY), retained)], true);
            expected.add(&later);
            assert_eq!(Vec::from_iter(expected.slots.keys()), [&slot]);
            assert_eq!(expected.required(&slot, &later), 5);
        }
    }

    #[test]
    fn imported_history_belongs_to_the_first_phase_even_after_its_eviction() {
        let mut expected = Expected::default();
        let first_ms = [("test".into(), TIME_MS - 400 * DAY_MS)].into();
        expected.add(&Counts {
            first_ms,
            ..Counts::default()
        });
        expected.add(&Counts::default());
        let mut phase = query(TIME_MS);
        assert_eq!(days(expected.needed_ms(&phase)).start, TODAY - 400);
        phase.first_version = 7;
        assert_eq!(days(expected.needed_ms(&phase)).start, TODAY);
    }

    #[test]
    fn old_days_are_forgotten() {
        let mut expected = Expected::default();
        let [old, recent] = [400, 50].map(|age| purchases(TODAY - age));
        expected.add(&counts(&[(old, 5), (recent.clone(), 5)], true));
        expected.forget_old(&Coverage::new(&expected, &[], TIME_MS), &[], TIME_MS);
        assert_eq!(Vec::from_iter(expected.slots.into_keys()), [recent]);
    }

    #[test]
    fn the_stored_form_of_names_is_frozen() {
        let text = r#"{"days":{},"first_ms":{},"names":{"exposure ":{"7":[1,0,0,9]},"outcome buy":{"7":[10]}},"missing":{"all":2}}"#;
        let expected: Expected = serde_json::from_str(text).unwrap();
        assert_eq!(expected.slots[&purchases(7)], Day::from([10, 0, 0, 0]));
        assert_eq!(serde_json::to_string(&expected).unwrap(), text);
    }

    #[test]
    fn the_stored_form_is_frozen() {
        let text = r#"{"days":{"19675":[10,4,999,7]},"first_ms":{"test":5}}"#;
        let expected: Expected = serde_json::from_str(text).unwrap();
        assert_eq!(
            expected.slots[&Slot::whole(19_675)],
            Day {
                rows: 10,
                lost: 4,
                lost_until_ms: 999,
                erased: 7
            }
        );
        assert_eq!(serde_json::to_string(&expected).unwrap(), text);
    }
}
