//! Delivers events to external systems, at least once.
//!
//! The leader sends each environment from a checkpoint, which it advances after the destination has acknowledged.
//! Nodes exchange checkpoints together with events, outside Raft. Every checkpoint is safe, so an outdated one, or two
//! nodes that both believe they lead, only cause duplicates.

mod audit;
mod clickhouse;
pub mod config;
mod counts;
mod coverage;
mod delivery;
mod expected;
mod file;
#[cfg(any(test, feature = "kafka"))]
mod kafka;
mod ledger;
mod slot;
mod sums;
#[cfg(test)]
mod testing;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_analysis::erased::Erased;
use pennon_client::api;
use pennon_cluster::outbound::{OutboundError as SinkError, attempt};
use pennon_raft_store::exposures::{Checkpoint, Event, Exposures, LossCause};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::raft::Role;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::audit::Audit;
use self::clickhouse::ClickHouse;
use self::counts::{Counter, Counts};
use self::coverage::Coverage;
use self::delivery::Delivery;
use self::ledger::Ledger;
use crate::exposures::json;
use crate::exposures::sharing::Sharing;

const BATCH_LEN: usize = 10_000;
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// How often an audit counts again, a second later, before it takes rows for missing.
const RECOUNTS: usize = 3;
/// How long results wait for ClickHouse to receive the latest events.
const CATCH_UP_MAX: Duration = Duration::from_secs(6);

pub struct Sink {
    name: String,
    /// `None` for all.
    environments: Option<Vec<String>>,
    destination: Destination,
}

enum Destination {
    ClickHouse(Box<ClickHouse>),
    #[cfg(feature = "kafka")]
    Kafka(Box<kafka::Kafka>),
    File(file::Directory),
}

impl Sink {
    fn covers(&self, environment: &str) -> bool {
        self.environments
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| name == environment))
    }

    fn ledger<'a>(&'a self, store: &'a Exposures, environment: &'a str) -> Ledger<'a> {
        Ledger {
            store,
            sink: &self.name,
            environment,
        }
    }
}

/// What the leader keeps between two audits of an environment.
#[derive(Default)]
struct Auditor {
    /// In another term, another leader may have counted the same events.
    term: u64,
    epoch: u64,
    audit: Audit,
    counter: Counter,
    /// How long the running audit has waited for replicas, which costs the server nothing.
    waited: Duration,
    error: Option<String>,
}

/// What this node has observed of one checkpoint.
struct Progress {
    sequence: u64,
    since: Instant,
    error: Option<String>,
}

pub struct Sinks {
    sharing: Arc<Sharing>,
    sinks: Arc<[Sink]>,
    progress: Mutex<BTreeMap<String, Progress>>,
    /// For results, by environment.
    counters: tokio::sync::Mutex<BTreeMap<String, Counter>>,
}

impl Sinks {
    pub fn new(sharing: Arc<Sharing>, sinks: Arc<[Sink]>) -> Self {
        Self {
            sharing,
            sinks,
            progress: Mutex::default(),
            counters: tokio::sync::Mutex::default(),
        }
    }

    fn progress(&self) -> MutexGuard<'_, BTreeMap<String, Progress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs each sink on its own, so that one outage does not delay the others.
    pub async fn run(self: Arc<Self>) {
        join_all(self.sinks.iter().map(|sink| async {
            let mut auditors = BTreeMap::new();
            loop {
                sleep(self.round(sink, &mut auditors).await).await;
            }
        }))
        .await;
    }

    /// Sends one batch per environment, and returns how long to pause.
    async fn round(&self, sink: &Sink, auditors: &mut BTreeMap<String, Auditor>) -> Duration {
        let Ok(store) = self.sharing.store() else {
            return PAUSE;
        };
        let mut pause = PAUSE;
        for environment in store
            .environments()
            .into_iter()
            .filter(|name| sink.covers(name))
        {
            let status = self.sharing.raft.status();
            if !matches!(status.role, Role::Leader) {
                self.observe(sink, &store, &environment, None);
                continue;
            }
            let sent = attempt(ATTEMPT_MAX, self.send(sink, &store, &environment)).await;
            self.observe(sink, &store, &environment, sent.as_ref().err().cloned());
            let Ok(more) = sent else {
                pause = RETRY_PAUSE;
                continue;
            };
            let auditor = auditors.entry(environment.clone()).or_default();
            let (term, epoch) = (status.term, store.epoch(&environment));
            if (auditor.term, auditor.epoch) != (term, epoch) {
                *auditor = Auditor {
                    term,
                    epoch,
                    ..Auditor::default()
                };
            }
            match more {
                true => pause = Duration::ZERO,
                false => {
                    self.count_and_audit(sink, &store, &environment, auditor)
                        .await
                }
            }
        }
        pause
    }

    /// Returns whether more events are waiting.
    async fn send(
        &self,
        sink: &Sink,
        store: &Arc<Exposures>,
        environment: &str,
    ) -> Result<bool, SinkError> {
        // A node that was away has not seen some evicted events, which the sink may have all the same. Its peers know that.
        let generation = store.generation(environment);
        let cursor = sink.ledger(store, environment).checkpoint().cursor;
        let is_informed = !cursor.covers(generation) && self.sharing.catch_up(CATCH_UP_MAX).await;
        let delivery = Delivery {
            blocking: self.sharing.blocking,
            node: self.sharing.node,
            voters: self.sharing.voters(),
            now_ms: self.sharing.time_ms(),
            informed: is_informed.then_some(generation),
            erased: Erased::of(&self.sharing.raft.view()),
        };
        let more = delivery.send(sink, store, environment).await?;
        // Until the checkpoint covers this eviction, a new leader that missed it would report a gap.
        Ok(more || store.generation(environment) != generation)
    }

    /// A failed audit does not stop delivery, which needs no permission to read.
    async fn count_and_audit(
        &self,
        sink: &Sink,
        store: &Arc<Exposures>,
        environment: &str,
        auditor: &mut Auditor,
    ) {
        let Destination::ClickHouse(server) = &sink.destination else {
            return;
        };
        let ledger = sink.ledger(store, environment);
        // The sink sends nothing meanwhile, so the table should have exactly the events before the checkpoint.
        let Some(end) = store.position(&ledger.checkpoint().cursor) else {
            return;
        };
        let erased = Erased::of(&self.sharing.raft.view());
        let counted = self
            .count(&mut auditor.counter, store, environment, end, &erased)
            .await;
        if let Ok(counts) = &counted
            && !counts.added.is_empty()
            && store.epoch(environment) == auditor.epoch
        {
            let mut expected = ledger.expected();
            expected.add(counts);
            ledger.set_expected(&expected);
        }
        if !auditor.audit.is_due(self.sharing.time_ms()) {
            return;
        }
        let started = Instant::now();
        let audit = async {
            self.audit(server, ledger, auditor, &counted?, &erased)
                .await
        };
        let error = attempt(ATTEMPT_MAX, audit).await.err();
        let waited = std::mem::take(&mut auditor.waited);
        let took = started.elapsed().saturating_sub(waited);
        auditor.audit.schedule(self.sharing.time_ms(), took);
        if let Some(why) = error.as_ref().filter(|_| error != auditor.error) {
            tracing::warn!(
                sink = sink.name,
                environment,
                why,
                "cannot check ClickHouse for missing rows"
            );
        }
        auditor.error = error;
    }

    async fn count(
        &self,
        counter: &mut Counter,
        store: &Arc<Exposures>,
        environment: &str,
        end: u64,
        erased: &Erased,
    ) -> Result<Counts, SinkError> {
        let mut taken = std::mem::take(counter);
        let (store, environment, erased) = (store.clone(), environment.to_owned(), erased.clone());
        let count = move || (taken.count(&store, &environment, end, &erased), taken);
        let (counts, taken) = self.sharing.blocking.run(count).await?;
        *counter = taken;
        Ok(Counts {
            may_store_names: self.sharing.raft.view().level() >= FEATURE_LEVEL,
            ..counts?
        })
    }

    async fn audit(
        &self,
        server: &ClickHouse,
        ledger: Ledger<'_>,
        auditor: &mut Auditor,
        counts: &Counts,
        erased: &Erased,
    ) -> Result<(), SinkError> {
        let (environment, now_ms) = (ledger.environment, self.sharing.time_ms());
        // Only the leader asks the server, and the ledger tells the other nodes.
        let lacks_replication = server.lacks_replication().await?;
        ledger.unreplicated().set(lacks_replication.into());
        let mut expected = ledger.expected();
        expected.raise_to(counts);
        let phases = expected::open_phases(&self.sharing.raft.view(), environment, now_ms);
        let coverage = Coverage::new(&expected, &phases, now_ms);
        expected.forget_old(&coverage, &phases, now_ms);
        let days = coverage.days();
        let epoch = auditor.epoch;
        let deadline = Instant::now() + ATTEMPT_MAX;
        let count = || async {
            let counted = server
                .row_counts(environment, epoch, &days, erased, deadline)
                .await?;
            Ok::<_, SinkError>(
                counted.map(|counted| expected.compared(&counted, &coverage, counts)),
            )
        };
        let Some(mut held) = count().await? else {
            return Ok(());
        };
        // The last batch has just been sent, so a replica may not have it yet.
        for _ in 0..RECOUNTS {
            if held
                .iter()
                .all(|(slot, rows)| *rows >= expected.required(slot, counts))
            {
                break;
            }
            sleep(PAUSE).await;
            auditor.waited += PAUSE;
            held = count().await?.unwrap_or(held);
        }
        if ledger.store.epoch(environment) == epoch {
            ledger.set_expected(&expected);
            auditor
                .audit
                .on_counts(ledger, counts, held, self.sharing.time_ms());
        }
        Ok(())
    }

    fn observe(&self, sink: &Sink, store: &Exposures, environment: &str, error: Option<String>) {
        let (consumer, since) = (sink.ledger(store, environment).consumer(), Instant::now());
        let Checkpoint {
            sequence, cursor, ..
        } = store.checkpoint(&consumer);
        let mut all = self.progress();
        let seen = all.entry(consumer).or_insert(Progress {
            sequence,
            since,
            error: None,
        });
        if seen.sequence != sequence || store.unread(environment, &cursor, store.end()) == 0 {
            (seen.sequence, seen.since) = (sequence, since);
        }
        if let Some(why) = error.as_ref().filter(|_| error != seen.error) {
            tracing::warn!(
                sink = sink.name,
                environment,
                why,
                "cannot deliver events; retrying"
            );
        }
        seen.error = error;
    }

    pub fn status(&self, store: &Exposures, environment: &str) -> Vec<api::SinkStatus> {
        // Events that the nodes have lost may never have been delivered.
        let losses = store.losses(environment, None).into_iter();
        let losses = losses.filter(|loss| loss.cause != LossCause::BrowserBudget);
        let last_loss_ms = losses.map(|loss| loss.until_ms).max();
        let progress = self.progress();
        self.sinks
            .iter()
            .filter(|sink| sink.covers(environment))
            .map(|sink| {
                let ledger = sink.ledger(store, environment);
                let checkpoint = ledger.checkpoint();
                let seen = progress.get(&ledger.consumer());
                build!(api::SinkStatus {
                    name: sink.name.clone(),
                    lag: store.unread(environment, &checkpoint.cursor, store.end()),
                    stalled_seconds: seen.map_or(0, |seen| seen.since.elapsed().as_secs()),
                    gap: checkpoint.lost_until_ms.is_some()
                        || ledger.unsent().get() > 0
                        || ledger.lost_in_all().get() > 0,
                    last_gap_ms: ledger.last_gap_ms().nonzero().max(last_loss_ms),
                    oversized: ledger.oversized().nonzero(),
                    missing: ledger.missing().nonzero(),
                    unreplicated: ledger.unreplicated().nonzero().map(|_| true),
                    error: seen.and_then(|seen| seen.error.clone())
                })
            })
            .collect()
    }

    /// The environment's first ClickHouse sink.
    fn clickhouse(&self, environment: &str) -> Option<(&Sink, &ClickHouse)> {
        self.sinks.iter().find_map(|sink| match &sink.destination {
            Destination::ClickHouse(server) if sink.covers(environment) => Some((sink, &**server)),
            _ => None,
        })
    }

    pub fn has_clickhouse(&self, environment: &str) -> bool {
        self.clickhouse(environment).is_some()
    }
}

/// An event as one line of JSON, with its environment.
fn line(event: &Event) -> String {
    #[derive(Serialize)]
    struct Line<'a> {
        environment: &'a str,
        #[serde(flatten)]
        event: api::Event,
    }
    serde_json::to_string(&Line {
        environment: &event.environment,
        event: json::shown(event),
    })
    .unwrap_or_default()
}
