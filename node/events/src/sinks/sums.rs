//! Sums a phase in ClickHouse, and says which of its events the table lacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::query::{Query, Silences};
use pennon_analysis::sums::{EVICTED_ROWS, EVICTED_UNSENT, Summed, describe};
use pennon_cluster::outbound::{attempt, explained};
use pennon_raft_store::exposures::Exposures;
use tokio::time::{Instant, sleep, timeout_at};

use super::clickhouse::{ClickHouse, SumsRequest};
use super::expected::Expected;
use super::ledger::Ledger;
use super::slot::{RowCounts, Rows};
use super::{CATCH_UP_MAX, PAUSE, SinkError, Sinks};

/// How often the queries are repeated for a replica that may only be behind.
const RETRIES: usize = 2;

/// A server that does not answer a trivial query in this time is not waited for. An idle warehouse needs time to wake.
fn probe_time(allowed: Duration) -> Duration {
    (allowed / 2).min(Duration::from_secs(15))
}

impl Sinks {
    /// Sums a phase in ClickHouse; `None` if the environment has no such sink.
    pub async fn sums(
        &self,
        store: &Arc<Exposures>,
        query: &Query,
        silences: &Silences,
        deadline: Instant,
    ) -> Option<Result<Summed, String>> {
        let (sink, server) = self.clickhouse(&query.environment)?;
        let allowed = deadline.saturating_duration_since(Instant::now());
        let summed = async {
            attempt(probe_time(allowed), server.probe()).await?;
            let summed = self.sum(
                server,
                sink.ledger(store, &query.environment),
                store,
                query,
                silences,
                deadline,
            );
            summed.await.map_err(|why| explained(&*why))
        };
        let summed = timeout_at(deadline, summed).await;
        let summed = summed.unwrap_or_else(|_| Err(format!("no result within {allowed:.0?}")));
        Some(summed.map_err(|why| format!("the ClickHouse sink {}: {why}", sink.name)))
    }

    async fn sum(
        &self,
        server: &ClickHouse,
        ledger: Ledger<'_>,
        store: &Arc<Exposures>,
        query: &Query,
        silences: &Silences,
        deadline: Instant,
    ) -> Result<Summed, SinkError> {
        let catch_up = CATCH_UP_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let environment = &query.environment;
        let mut counters = self.counters.lock().await;
        let end = store.end();
        let counter = counters.entry(environment.clone()).or_default();
        let counts = self
            .count(counter, store, environment, end, &query.erased)
            .await?;
        drop(counters);
        // Read before the wait, so that the table has had time for all of it.
        let mut expected = ledger.expected();
        expected.raise_to(&counts);
        let required = expected.needed_by(query);
        let required = required.map(|(slot, _)| (slot.clone(), expected.required(slot, &counts)));
        let request = SumsRequest {
            query,
            silences,
            epoch: store.epoch(environment),
            required: &RowCounts::from_iter(required),
            deadline,
        };
        let caught_up_by = Instant::now() + catch_up;
        let lag = || store.unread(environment, &ledger.checkpoint().cursor, end);
        while lag() > 0 && Instant::now() < caught_up_by {
            sleep(PAUSE / 10).await;
        }
        let lag = lag();
        let mut retries = 0..RETRIES;
        loop {
            let (mut summed, held) = server.sums(request).await?;
            let mut absent = Absent::find(ledger, held, request.required);
            let may_retry = Instant::now() < caught_up_by && retries.next().is_some();
            if absent.may_arrive && may_retry {
                sleep(PAUSE).await;
                continue;
            }
            absent.reasons.extend(lost(ledger, &expected, query));
            mark_incomplete(&mut summed, ledger, query, lag, absent);
            return Ok(summed);
        }
    }
}

/// The rows of a phase that a table lacks.
#[derive(Debug, Default)]
struct Absent {
    reasons: Vec<String>,
    /// Whether replication or a resend may still bring some.
    may_arrive: bool,
}

impl Absent {
    fn find(ledger: Ledger<'_>, held: u64, slots: &RowCounts) -> Self {
        let required: u64 = slots.values().sum();
        let reason = match missing_at_audit(ledger, slots) {
            _ if held < required => format!(
                "ClickHouse has {held} of the {required} events that the nodes counted in the experiment's days; \
                 it has lost rows, or its servers do not share the table"
            ),
            // Under load, rows that arrived after the nodes counted can hide a small loss. The leader's audit is exact.
            Some(missing) => format!(
                "ClickHouse lacked {missing} delivered events at the last check; see pennon events status"
            ),
            None => return Self::default(),
        };
        Self {
            reasons: vec![reason],
            may_arrive: true,
        }
    }
}

/// How many rows with the names of these slots the leader's last audit has missed.
fn missing_at_audit(ledger: Ledger<'_>, slots: &RowCounts) -> Option<u64> {
    let in_all = ledger.missing().nonzero()?;
    let names = BTreeSet::from_iter(slots.keys().map(|slot| &slot.rows));
    if names.contains(&Rows::All) {
        return Some(in_all);
    }
    let missing = ledger.expected().missing;
    let own = names.into_iter().filter_map(|rows| missing.get(rows));
    own.copied().reduce(|sum, count| sum + count)
}

/// Says how many events are lost for good, if the phase could use some of them.
fn lost(ledger: Ledger<'_>, expected: &Expected, query: &Query) -> Option<String> {
    let needed = expected.needed_ms(query);
    let by_day = expected
        .needed_by(query)
        .map(|(_, day)| (day.lost, day.lost_until_ms));
    let events = query.events().into_iter();
    let by_metric = events.map(|event| ledger.lost_by_name(event, ""));
    let relevant = by_day
        .chain(by_metric)
        .filter(|(_, until_ms)| *until_ms >= needed.start);
    let lost =
        relevant.map(|(lost, _)| lost).sum::<u64>() + ledger.lost_by_name("", &query.experiment).0;
    (lost > 0)
        .then(|| format!("ClickHouse lacks {lost} events of the experiment's days {EVICTED_ROWS}"))
}

fn mark_incomplete(
    summed: &mut Summed,
    ledger: Ledger<'_>,
    query: &Query,
    lag: u64,
    absent: Absent,
) {
    let first_ms = summed.sums.first_ms;
    let has_gap = ledger
        .checkpoint()
        .lost_until_ms
        .filter(|until_ms| until_ms >= query.span(first_ms).start())
        .is_some_and(|until_ms| query.lacks_events(ledger.store, first_ms, until_ms));
    let incomplete = &mut summed.sums.incomplete;
    if lag > 0 {
        incomplete.push(format!(
            "up to {lag} events have not reached ClickHouse yet"
        ));
    }
    incomplete.extend(query.losses(ledger.store).iter().map(describe));
    if has_gap {
        incomplete.push(EVICTED_UNSENT.into());
    } else if lag == 0 {
        incomplete.extend_from_slice(&absent.reasons);
    }
    summed.lacks_events = has_gap || lag == 0 && !absent.reasons.is_empty();
    summed.awaits_clickhouse = lag > 0 || absent.may_arrive;
}

#[cfg(test)]
mod tests {
    use pennon_analysis::sums::DAY_MS;

    use super::*;
    use crate::sinks::expected::Day;
    use crate::sinks::slot::Slot;
    use crate::sinks::testing::{TIME_MS, ledger, query, store};

    fn exposures_of(experiment: &str) -> Rows {
        Rows::Exposures(experiment.into())
    }

    fn ten_of(rows: Rows) -> RowCounts {
        [(Slot { day: 1, rows }, 10)].into()
    }

    #[test]
    fn missing_rows_are_noticed() {
        let store = store();
        let required = ten_of(exposures_of("test"));
        assert!(!Absent::find(ledger(&store), 10, &required).may_arrive);
        let absent = Absent::find(ledger(&store), 9, &required);
        assert!(
            absent.may_arrive && absent.reasons[0].starts_with("ClickHouse has 9 of the 10 events")
        );
    }

    #[test]
    fn new_rows_do_not_hide_what_the_audit_found_of_a_phase() {
        let store = store();
        let mut expected = Expected::default();
        expected.missing.insert(exposures_of("test"), 2);
        ledger(&store).set_expected(&expected);
        ledger(&store).missing().set(2);
        for (rows, is_absent) in [
            (exposures_of("test"), true),
            (exposures_of("other"), false),
            (Rows::All, true),
        ] {
            let reasons = Absent::find(ledger(&store), 10, &ten_of(rows)).reasons;
            assert_eq!(
                reasons
                    .concat()
                    .starts_with("ClickHouse lacked 2 delivered"),
                is_absent
            );
        }
    }

    #[test]
    fn lost_rows_spoil_only_the_phases_that_could_use_them() {
        let store = store();
        for (time_ms, rows, lost_until_ms, is_relevant) in [
            (TIME_MS - 400 * DAY_MS, Rows::All, TIME_MS, false),
            (TIME_MS, Rows::All, TIME_MS - 60_000, false),
            (TIME_MS, Rows::All, TIME_MS, true),
            (TIME_MS, exposures_of("test"), TIME_MS, true),
            (TIME_MS, exposures_of("finished"), TIME_MS, false),
        ] {
            let mut expected = Expected::default();
            let slot = Slot {
                day: time_ms / DAY_MS,
                rows,
            };
            expected
                .slots
                .insert(slot, Day::from([10, 4, lost_until_ms, 0]));
            assert_eq!(
                lost(ledger(&store), &expected, &query(TIME_MS)).is_some(),
                is_relevant
            );
        }
    }

    #[test]
    fn a_loss_that_an_older_release_found_still_holds() {
        let store = store();
        store.set_number("sink production 0 lost /test", 4);
        let reason = lost(ledger(&store), &Expected::default(), &query(TIME_MS));
        assert!(reason.unwrap().starts_with("ClickHouse lacks 4 events"));
    }
}
