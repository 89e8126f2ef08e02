//! Counts the rows that a phase reads, without grouping them by subject.
//!
//! The counts show whether the table is complete. They also account for the outcomes of people outside the experiment,
//! which the sums leave out because grouping them would cost as much as the whole environment.

use std::collections::BTreeSet;

use pennon_analysis::sums::DAY_MS;

use super::select::Select;
use super::{is_counted, list, runs};
use crate::sinks::expected::days;
use crate::sinks::slot::{Rows, Slot};

/// In place of an event's number, for a day that is counted as a whole.
const WHOLE_DAY: u64 = 99;
const SLOTS_PER_DAY: u64 = 100;

/// The outcomes of one name.
#[derive(Clone, Copy, Default)]
pub(super) struct Periods {
    pub(super) all: u64,
    /// Before the [span](pennon_analysis::query::Onset::span) of the phase.
    pub(super) early: u64,
    pub(super) late: u64,
}

pub(super) struct Tally {
    /// How many of the required rows the table lacks.
    pub(super) absent: u64,
    /// In the order of the query's events. Empty unless it accounts for outcomes.
    pub(super) outcomes: Vec<Periods>,
}

/// What a statement reads, and so must count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Exposures,
    AllEvents,
}

impl Select<'_> {
    fn required_in(&self, scope: Scope) -> impl Iterator<Item = (&Slot, &u64)> {
        let slots = self.required.iter();
        slots.filter(move |(slot, _)| {
            scope == Scope::AllEvents || !matches!(slot.rows, Rows::Outcomes(_))
        })
    }

    fn accounted_events(&self, scope: Scope) -> usize {
        match scope == Scope::AllEvents && !self.query.is_for_guard {
            true => self.events.len(),
            false => 0,
        }
    }

    fn slot_number(&self, slot: &Slot) -> u64 {
        let number = match &slot.rows {
            Rows::All => WHOLE_DAY,
            Rows::Exposures(_) => 0,
            Rows::Outcomes(event) => self.event(event) as u64,
        };
        slot.day * SLOTS_PER_DAY + number
    }

    /// A value with the numbers of a [`Tally`]. ClickHouse evaluates it before the query around it.
    pub(super) fn tally(&self, scope: Scope) -> String {
        debug_assert!((self.events.len() as u64) < WHOLE_DAY);
        let query = self.query;
        let reads = days(query.reads(self.onset.begun_ms()));
        let mut counted_days =
            BTreeSet::from_iter(self.required_in(scope).map(|(slot, _)| slot.day));
        if self.accounted_events(scope) > 0 {
            counted_days.extend(reads.clone());
        }
        if counted_days.is_empty() {
            return "'0'".into();
        }

        let (slots, required): (Vec<_>, Vec<_>) = self
            .required_in(scope)
            .map(|(slot, rows)| (self.slot_number(slot), *rows))
            .chain([(u64::MAX, 0)])
            .unzip();
        let whole_days = self.required.keys().filter(|slot| slot.rows == Rows::All);
        let whole_days = Vec::from_iter(whole_days.map(|slot| slot.day));
        let is_whole_day = |day: &str| match whole_days.is_empty() {
            true => "0".into(),
            false => format!("has({whole_days:?}, {day})"),
        };
        let mut names = vec![self.is_of_experiment()];
        if scope == Scope::AllEvents {
            names.push(self.may_be_outcome());
        }
        if !whole_days.is_empty() {
            names.push(is_whole_day(&format!("intDiv(time_ms, {DAY_MS})")));
        }

        let span = self.onset.span(query);
        // Comparing the names of each row would cost as much as reading it, so that is done for the groups.
        let by_day_and_name = format!(
            "SELECT intDiv(time_ms, {DAY_MS}) AS day, metric, count() AS rows,
               countIf(time_ms < {since}) AS early, countIf(time_ms > {until}) AS late
             FROM {table} FINAL WHERE {is_counted} AND ({names}) GROUP BY day, metric",
            since = span.start(),
            until = span.end(),
            table = self.table,
            is_counted = is_counted(
                &query.environment,
                self.epoch,
                &runs(&counted_days),
                &query.erased
            ),
            names = names.join(" OR ")
        );
        let by_day_and_event = format!(
            "SELECT day, rows, early, late, indexOf([{events}], metric) AS event,
               day * {SLOTS_PER_DAY} + if({is_whole_day}, {WHOLE_DAY}, event) AS slot
             FROM ({by_day_and_name}) WHERE event > 0 OR metric = '' OR {is_whole_day}",
            events = list(self.events.iter().copied()),
            is_whole_day = is_whole_day("day")
        );
        let mut of_slot = String::new();
        let mut totals = format!(
            "toString(sum(least(slot_rows, toUInt64({required:?}[indexOf({slots:?}, slot)]))))"
        );
        for n in 1..=self.accounted_events(scope) {
            let is_read = format!(
                "event = {n} AND day >= {} AND day < {}",
                reads.start, reads.end
            );
            for column in ["rows", "early", "late"] {
                of_slot += &format!(", sumIf({column}, {is_read}) AS {column}{n}");
                totals += &format!(", toString(sum({column}{n}))");
            }
        }
        format!(
            "(SELECT arrayStringConcat([{totals}], ',') FROM (
               SELECT slot, sum(rows) AS slot_rows{of_slot} FROM ({by_day_and_event}) GROUP BY slot))"
        )
    }

    pub(super) fn read_tally(&self, text: &str, scope: Scope) -> Tally {
        // ClickHouse 18 can return NULL for an empty table.
        let mut numbers = text.split(',').map(|number| number.parse().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        let required: u64 = self.required_in(scope).map(|(_, rows)| rows).sum();
        let absent = required.saturating_sub(next());
        let outcomes = (0..self.accounted_events(scope)).map(|_| Periods {
            all: next(),
            early: next(),
            late: next(),
        });
        Tally {
            absent,
            outcomes: outcomes.collect(),
        }
    }
}
