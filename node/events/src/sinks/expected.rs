//! How many rows a ClickHouse table should have for each day. It does no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pennon_analysis::query::Query;
use pennon_analysis::sums::DAY_MS;
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, StoredValue};
use serde::{Deserialize, Serialize};

use super::counts::Counts;

/// The latest days are always compared, so that a dropped table is noticed without an experiment.
const RECENT_DAYS: u64 = 2;
/// Other days are remembered for so long, in case an experiment looks back to them.
const REMEMBERED_DAYS: u64 = 100;
/// How many evicted rows of a day an erasure can account for. The nodes cannot count them.
const ERASED_ROWS_MAX: u64 = 10_000;

/// Every number is a lower bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Expected {
    /// By the number of days since 1970.
    pub(super) days: BTreeMap<u64, Day>,
    /// By experiment, the time of its earliest exposure.
    first_ms: BTreeMap<String, u64>,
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
        for (day, added) in &counts.added {
            let day = self.day(*day, counts);
            day.rows = day.rows.saturating_add_signed(*added);
        }
        self.raise_to(counts);
    }

    /// Raises the numbers to those of the events that the nodes retain.
    pub(super) fn raise_to(&mut self, counts: &Counts) {
        for number in counts.retained.keys() {
            let day = self.day(*number, counts);
            day.rows = day.rows.max(counts.retained(*number) + day.lost);
        }
        for (experiment, time_ms) in &counts.first_ms {
            let first_ms = self
                .first_ms
                .entry(experiment.to_string())
                .or_insert(*time_ms);
            *first_ms = (*time_ms).min(*first_ms);
        }
    }

    pub(super) fn day(&mut self, number: u64, counts: &Counts) -> &mut Day {
        let new = Day {
            erased: counts.erased,
            ..Day::default()
        };
        self.days.entry(number).or_insert(new)
    }

    /// How many rows of a day the table must have.
    pub(super) fn required(&self, number: u64, counts: &Counts) -> u64 {
        let day = self.days.get(&number).copied().unwrap_or_default();
        let erased = if day.erased == counts.erased {
            0
        } else {
            ERASED_ROWS_MAX
        };
        day.rows
            .saturating_sub(day.lost + erased)
            .max(counts.retained(number))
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

    /// The days that are compared: the latest ones, and those that a phase without final results needs. Forgets old ones.
    pub(super) fn cover(&mut self, queries: &[Query], now_ms: u64) -> BTreeSet<u64> {
        let today = now_ms / DAY_MS;
        let mut covered = BTreeSet::from_iter((today + 1).saturating_sub(RECENT_DAYS)..=today);
        covered.extend(queries.iter().flat_map(|query| days(self.needed_ms(query))));
        self.days
            .retain(|day, _| day + REMEMBERED_DAYS > today || covered.contains(day));
        self.first_ms
            .retain(|key, _| queries.iter().any(|query| query.experiment == *key));
        covered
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
    use crate::sinks::testing::{TIME_MS, query};

    const TODAY: u64 = TIME_MS / DAY_MS;

    #[test]
    fn only_the_latest_days_and_those_of_phases_are_compared() {
        let mut expected = Expected::default();
        assert_eq!(
            Vec::from_iter(expected.cover(&[], TIME_MS)),
            [TODAY - 1, TODAY]
        );
        let phase = query(TIME_MS - 3 * DAY_MS);
        assert_eq!(
            expected.cover(&[phase], TIME_MS).first(),
            Some(&(TODAY - 3))
        );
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
        let retained = [(TODAY - 400, 5), (TODAY - 50, 5)].into();
        expected.add(&Counts {
            retained,
            ..Counts::default()
        });
        expected.cover(&[], TIME_MS);
        assert_eq!(Vec::from_iter(expected.days.into_keys()), [TODAY - 50]);
    }

    #[test]
    fn the_stored_form_is_frozen() {
        let text = r#"{"days":{"19675":[10,4,999,7]},"first_ms":{"test":5}}"#;
        let expected: Expected = serde_json::from_str(text).unwrap();
        assert_eq!(
            expected.days[&19_675],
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
