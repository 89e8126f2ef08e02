//! Sums a phase in ClickHouse, and says which of its events the table lacks.

use std::sync::Arc;

use pennon_analysis::query::Query;
use pennon_analysis::sums::{Summed, describe};
use pennon_raft_store::exposures::Exposures;
use tokio::time::{Instant, sleep};

use super::clickhouse::RowCounts;
use super::counts::{Counts, Series};
use super::ledger::Ledger;
use super::{ATTEMPT_MAX, CATCH_UP_MAX, PAUSE, Sinks};
use crate::outbound::attempt;

/// How often the queries are repeated for a replica that may only be behind.
const RETRIES: usize = 2;

impl Sinks {
    /// Sums a phase in ClickHouse; `None` if the environment has no such sink.
    pub(crate) async fn sums(
        &self,
        store: &Arc<Exposures>,
        query: &Query,
    ) -> Option<Result<Summed, String>> {
        let environment = &query.environment;
        let (sink, server) = self.clickhouse(environment)?;
        let ledger = sink.ledger(store, environment);
        let summed = async {
            let (end, counts) = attempt(ATTEMPT_MAX, self.count_stored(store, environment)).await?;
            let deadline = Instant::now() + CATCH_UP_MAX;
            let lag = || store.unread(environment, &ledger.checkpoint().cursor, end);
            while lag() > 0 && Instant::now() < deadline {
                sleep(PAUSE / 10).await;
            }
            let lag = lag();
            let mut retries = 0..RETRIES;
            loop {
                let summed = server.sums(query, store.epoch(environment));
                let (mut summed, held) = attempt(ATTEMPT_MAX, summed).await?;
                let since_ms = *query.span(summed.sums.first_ms).start();
                let absent = Absent::find(ledger, &counts, &held, since_ms);
                let may_retry = Instant::now() < deadline && retries.next().is_some();
                if absent.may_arrive && may_retry {
                    sleep(PAUSE).await;
                    continue;
                }
                mark_incomplete(&mut summed, ledger, query, lag, absent);
                return Ok(summed);
            }
        };
        Some(summed.await)
    }

    /// The store's end, and the counts before it.
    async fn count_stored(
        &self,
        store: &Arc<Exposures>,
        environment: &str,
    ) -> Result<(u64, Counts), super::SinkError> {
        let mut counters = self.counters.clone().lock_owned().await;
        let end = store.end();
        let store = store.clone();
        let environment = environment.to_owned();
        let counts = self.sharing.blocking.run(move || {
            let counter = counters.entry(environment.clone()).or_default();
            counter.count(&store, &environment, end)
        });
        Ok((end, counts.await??))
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
    /// `since_ms` is the earliest time of an outcome that the phase can use.
    fn find(ledger: Ledger<'_>, counts: &Counts, held: &RowCounts, since_ms: u64) -> Self {
        let mut absent = Self::default();
        for (series, held) in held {
            let counted = counts.get(series).map_or(0, |count| count.total);
            let counted = counted + ledger.surplus(series).get();
            let lost = ledger.lost(series).get();
            let may_arrive = held + lost < counted;
            // Otherwise one old loss would spoil every later experiment with that metric.
            let is_loss_relevant = lost > 0
                && (series.metric.is_empty() || ledger.lost_until_ms(series).get() >= since_ms);
            let name = name(series);
            if may_arrive {
                absent.may_arrive = true;
                absent.reasons.push(format!(
                    "ClickHouse has {held} of the {counted} {name} that the nodes counted; \
                     it has lost rows, or its servers do not share the table"
                ));
            } else if is_loss_relevant {
                absent.reasons.push(format!(
                    "ClickHouse lacks {lost} {name} that the nodes have evicted"
                ));
            }
        }
        // Under load, rows that arrived after the nodes counted can hide a small loss. The leader's audit is exact.
        if let (false, Some(missing)) = (absent.may_arrive, ledger.missing().nonzero()) {
            absent.may_arrive = true;
            absent.reasons.push(format!(
                "ClickHouse lacked {missing} delivered events at the last check; \
                 see pennon events status"
            ));
        }
        absent
    }
}

fn name(series: &Series) -> String {
    match &*series.metric {
        "" => "exposures".into(),
        metric => format!("outcomes of {metric}"),
    }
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
        incomplete.push("events were evicted before ClickHouse received them".into());
    } else if lag == 0 {
        incomplete.extend_from_slice(&absent.reasons);
    }
    summed.lacks_events = has_gap || lag == 0 && !absent.reasons.is_empty();
    summed.awaits_clickhouse = lag > 0 || absent.may_arrive;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sinks::counts::Count;
    use crate::sinks::testing::{ledger, store};

    /// What is absent if the nodes counted 10 events of a series, and the phase began at 1,000.
    fn find(ledger: Ledger<'_>, series: &Series, held: u64) -> (bool, String) {
        let count = Count {
            total: 10,
            evicted: 4,
        };
        let counts = [(series.clone(), count)].into();
        let absent = Absent::find(ledger, &counts, &[(series.clone(), held)].into(), 1_000);
        (absent.may_arrive, absent.reasons.concat())
    }

    #[test]
    fn missing_outcomes_are_noticed() {
        let store = store();
        let buy = Series::outcomes("buy");
        assert_eq!(find(ledger(&store), &buy, 10), (false, String::new()));
        let (may_arrive, reason) = find(ledger(&store), &buy, 9);
        assert!(may_arrive && reason.starts_with("ClickHouse has 9 of the 10 outcomes of buy"));
    }

    #[test]
    fn lost_outcomes_spoil_only_the_phases_that_could_use_them() {
        let store = store();
        let ledger = ledger(&store);
        let buy = Series::outcomes("buy");
        ledger.lost(&buy).set(4);
        ledger.lost_until_ms(&buy).set(999);
        assert_eq!(find(ledger, &buy, 6), (false, String::new()));
        assert!(find(ledger, &buy, 5).0);
        ledger.lost_until_ms(&buy).set(1_000);
        let reason = "ClickHouse lacks 4 outcomes of buy that the nodes have evicted";
        assert_eq!(find(ledger, &buy, 6), (false, reason.into()));
    }

    #[test]
    fn lost_exposures_spoil_their_experiment_whatever_their_time() {
        let store = store();
        let exposures = Series::exposures("test");
        ledger(&store).lost(&exposures).set(4);
        let reason = "ClickHouse lacks 4 exposures that the nodes have evicted";
        assert_eq!(find(ledger(&store), &exposures, 6), (false, reason.into()));
    }

    #[test]
    fn new_rows_do_not_hide_what_the_audit_found() {
        let store = store();
        ledger(&store).missing().set(2);
        let (may_arrive, reason) = find(ledger(&store), &Series::outcomes("buy"), 12);
        assert!(may_arrive && reason.starts_with("ClickHouse lacked 2 delivered events"));
    }
}
