//! Which rows of a ClickHouse table the audit compares. It does no IO.

use std::collections::BTreeSet;
use std::ops::Range;

use pennon_analysis::query::Query;
use pennon_analysis::sums::DAY_MS;

use super::expected::{Expected, days};
use super::slot::{Rows, Slot};

/// The latest days are always compared, so that a dropped table is noticed without an experiment.
const RECENT_DAYS: u64 = 2;

/// The latest days, and what the phases without final results need.
pub(super) struct Coverage<'a> {
    recent: Range<u64>,
    /// Each with its days and its event names.
    phases: Vec<(&'a Query, Range<u64>, Vec<&'a str>)>,
}

impl<'a> Coverage<'a> {
    pub(super) fn new(expected: &Expected, queries: &'a [Query], now_ms: u64) -> Self {
        let tomorrow = now_ms / DAY_MS + 1;
        let phases = queries
            .iter()
            .map(|query| (query, days(expected.needed_ms(query)), query.events()));
        Self {
            recent: tomorrow.saturating_sub(RECENT_DAYS)..tomorrow,
            phases: phases.collect(),
        }
    }

    pub(super) fn days(&self) -> BTreeSet<u64> {
        let of_phases = self.phases.iter().flat_map(|(_, days, _)| days.clone());
        self.recent.clone().chain(of_phases).collect()
    }

    pub(super) fn has(&self, slot: &Slot) -> bool {
        // The rows of a finished experiment may be removed at any time.
        let is_of_experiment = matches!(&slot.rows, Rows::Exposures(key) if !key.is_empty());
        if self.recent.contains(&slot.day) && !is_of_experiment {
            return true;
        }
        self.phases.iter().any(|(query, days, events)| {
            days.contains(&slot.day) && slot.rows.are_read_by(query, events)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sinks::testing::{TIME_MS, query};

    const TODAY: u64 = TIME_MS / DAY_MS;

    #[test]
    fn only_the_latest_days_and_the_rows_of_open_phases_are_compared() {
        let phases = [query(TIME_MS - 3 * DAY_MS)];
        let coverage = Coverage::new(&Expected::default(), &phases, TIME_MS);
        assert_eq!(coverage.days(), BTreeSet::from_iter(TODAY - 3..=TODAY));
        for (day, rows, is_compared) in [
            (TODAY - 3, Rows::Exposures("test".into()), true),
            (TODAY - 4, Rows::Exposures("test".into()), false),
            (TODAY, Rows::Exposures("finished".into()), false),
            (TODAY, Rows::Outcomes("unread".into()), true),
            (TODAY - 3, Rows::Outcomes("unread".into()), false),
            (TODAY - 3, Rows::All, true),
        ] {
            let slot = Slot { day, rows };
            assert_eq!(coverage.has(&slot), is_compared, "{slot:?}");
        }
    }
}
