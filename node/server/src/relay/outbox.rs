//! What a relay's clients have read and were exposed to, until the cluster has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::net::BoxFuture;
use pennon_cluster::peer::upstream::Upstream;
use pennon_evaluator::EnvironmentKey;
use pennon_events::exposures::rate::Rate;
use pennon_events::exposures::recorder::EventSink;
use pennon_events::exposures::{BROWSER_DIVISOR, RATE_DEFAULT};
use pennon_fleet::protocol::relays::{EVENTS_PATH, Reads, Record};
use pennon_fleet::usage::{ReadOrigin, UsageSink};
use pennon_fleet::usage_ledger::{ReadCount, ReadResult, Series};
use pennon_raft_store::exposures::Event;

/// The sums of one environment that wait for a report. Further ones are counted as lost.
const SUMS_MAX: usize = 20_000;
const RECORD_MAX: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Lost counts have no service of their own.
const SERVICE: &str = "relay";

/// A service and, for the flag of a canary, where it ran.
type Reporter = (String, Option<ReadOrigin>);

pub(super) struct Outbox {
    upstream: Arc<Upstream>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    environments: BTreeMap<EnvironmentKey, Waiting>,
    canaries: BTreeSet<(EnvironmentKey, String)>,
    browsers: BTreeMap<String, Rate>,
}

#[derive(Default)]
struct Waiting {
    flags: BTreeSet<String>,
    /// By service, host and series.
    sums: BTreeMap<(Reporter, Series), u64>,
    /// The clients that report no reads. Each one's stream keeps its name alive.
    unreporting: Vec<Weak<str>>,
    unreported: Option<String>,
}

impl Waiting {
    fn add(&mut self, reader: Reporter, series: Series, count: u64) {
        let mut key = (reader, series);
        if self.sums.len() >= SUMS_MAX && !self.sums.contains_key(&key) {
            key = lost();
        }
        let sum = self.sums.entry(key).or_default();
        *sum = sum.saturating_add(count);
    }
}

fn lost() -> (Reporter, Series) {
    (
        (SERVICE.into(), None),
        Series::without_flag(ReadResult::Lost),
    )
}

impl Outbox {
    pub(super) fn new(upstream: Arc<Upstream>, clock: Arc<dyn Clock>) -> Self {
        Self {
            upstream,
            clock,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_canaries(&self, canaries: BTreeSet<(EnvironmentKey, String)>) {
        self.state().canaries = canaries;
    }

    /// Takes everything that waits.
    pub(super) fn take(&self) -> Vec<(EnvironmentKey, Reads)> {
        let mut state = self.state();
        let all = state.environments.iter_mut().map(|(environment, waiting)| {
            let mut counts = BTreeMap::<_, Vec<_>>::new();
            for ((reader, series), count) in std::mem::take(&mut waiting.sums) {
                counts.entry(reader).or_default().push((series, count));
            }
            waiting.unreporting.retain(|name| name.strong_count() > 0);
            let streaming = || {
                Some(
                    waiting
                        .unreporting
                        .iter()
                        .find_map(Weak::upgrade)?
                        .to_string(),
                )
            };
            let unreported = waiting.unreported.take().or_else(streaming);
            (
                environment.clone(),
                Reads {
                    flags: std::mem::take(&mut waiting.flags),
                    processes: counts
                        .keys()
                        .map(|(_, origin)| origin.as_ref()?.process)
                        .collect(),
                    counts: counts
                        .into_iter()
                        .map(|((service, origin), counts)| {
                            ((service, origin.map(|origin| origin.host)), counts)
                        })
                        .collect(),
                    unreported,
                },
            )
        });
        all.collect()
    }

    /// Takes back a report that failed. If it may have arrived, its counts become a stated gap, because they must not count twice.
    pub(super) fn restore(&self, usage: Vec<(EnvironmentKey, Reads)>, may_have_arrived: bool) {
        let mut state = self.state();
        for (environment, reads) in usage {
            let waiting = state.environments.entry(environment).or_default();
            waiting.flags.extend(reads.flags);
            waiting.unreported = waiting.unreported.take().or(reads.unreported);
            let mut processes = reads.processes.into_iter();
            for ((service, host), counts) in reads.counts {
                let process = processes.next().flatten();
                let reader = (service, host.map(|host| ReadOrigin { host, process }));
                for (series, count) in counts {
                    if may_have_arrived {
                        let (reader, series) = lost();
                        waiting.add(reader, series, count);
                    }
                    // A count of 0 still marks the flag as used.
                    waiting.add(
                        reader.clone(),
                        series,
                        if may_have_arrived { 0 } else { count },
                    );
                }
            }
        }
    }
}

impl UsageSink for Outbox {
    fn note(&self, environment: &EnvironmentKey, flags: &[String]) {
        let mut state = self.state();
        let known = &mut state
            .environments
            .entry(environment.clone())
            .or_default()
            .flags;
        let room = SUMS_MAX.saturating_sub(known.len());
        known.extend(
            flags
                .iter()
                .take(room)
                .cloned()
                .map(pennon_fleet::usage::shortened),
        );
    }

    fn count_borrowed(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        host: Option<ReadOrigin>,
        reads: &[ReadCount<'_>],
    ) {
        let State {
            environments,
            canaries,
            ..
        } = &mut *self.state();
        let waiting = environments.entry(environment.clone()).or_default();
        for &(series, count) in reads {
            let has_canary = canaries
                .iter()
                .any(|(key, flag)| key == environment && *flag == series.flag);
            waiting.add(
                (service.into(), host.clone().filter(|_| has_canary)),
                series.convert(),
                count,
            );
        }
    }

    fn note_unreported(&self, environment: &EnvironmentKey, client: String) -> Arc<str> {
        let mut state = self.state();
        let waiting = state.environments.entry(environment.clone()).or_default();
        let name = Arc::from(client.as_str());
        waiting.unreporting.push(Arc::downgrade(&name));
        waiting.unreported = Some(client);
        name
    }
}

impl EventSink for Outbox {
    fn time_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    fn admits_browser(&self, environment: &str, now: Duration) -> bool {
        let mut state = self.state();
        let rate = state
            .browsers
            .entry(environment.into())
            .or_insert_with(|| Rate::new(RATE_DEFAULT / BROWSER_DIVISOR));
        rate.admit(now).map(|()| rate.count(1, now)).is_ok()
    }

    fn store(&self, events: Vec<Event>, tried: Option<Duration>) -> BoxFuture<'_, Option<usize>> {
        Box::pin(async move {
            let request = Record {
                events,
                tried_ms: tried.map(|tried| tried.as_millis() as u64),
            };
            // The follower logs why the cluster cannot be reached.
            let Ok(body) = self.upstream.post(EVENTS_PATH, &request, RECORD_MAX).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                return None;
            };
            serde_json::from_slice(&body).ok()
        })
    }
}
