//! Records the exposures of evaluations on this node. An evaluation never waits for it.

use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use foldhash::HashSet;
use pennon_client::EXPOSURE_WINDOW;
use pennon_cluster::clock::Clock;
use pennon_cluster::net::BoxFuture;
use pennon_editing::limits::EVENTS_MAX;
use pennon_evaluator::{Decision, Snapshot, Subject};
use pennon_raft_store::exposures::{Body, Context, Event};
use smol_str::format_smolstr;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::json::SUBJECT_LEN_MAX;
use super::sharing::Sharing;

const QUEUE_LEN_MAX: usize = 100_000;
/// The number of exposures that are remembered to suppress repeats.
const SEEN_MAX: usize = 200_000;
const GATHER_TIME: Duration = Duration::from_millis(200);
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// Where the exposures go.
pub trait EventSink: Send + Sync {
    /// The time of day.
    fn time_ms(&self) -> u64;

    /// Whether the browser tokens of an environment may cause one more.
    fn admits_browser(&self, environment: &str, now: Duration) -> bool;

    /// Returns how many were rejected; `None` if they must be sent again.
    fn store(&self, events: Vec<Event>, tried: Option<Duration>) -> BoxFuture<'_, Option<usize>>;
}

impl EventSink for Sharing {
    fn time_ms(&self) -> u64 {
        self.time_ms()
    }

    fn admits_browser(&self, environment: &str, now: Duration) -> bool {
        self.exposures.admit_browser(environment, 1, now).is_ok()
    }

    fn store(&self, events: Vec<Event>, tried: Option<Duration>) -> BoxFuture<'_, Option<usize>> {
        Box::pin(async move {
            let stored = self.take_exposures(events, tried, ATTEMPT_MAX).await.ok()?;
            Some(
                stored
                    .iter()
                    .filter(|one| !one.is_ok_and(|one| one.period().is_some()))
                    .count(),
            )
        })
    }
}

pub struct Recorder {
    sink: Arc<dyn EventSink>,
    clock: Arc<dyn Clock>,
    node: u64,
    /// Makes ids unique across restarts.
    run: u64,
    state: Mutex<State>,
    queued: Notify,
    /// Held while sending; the time at which the head of the queue was first sent, and how many events were.
    attempt: tokio::sync::Mutex<Option<(Instant, usize)>>,
}

#[derive(Default)]
struct State {
    queue: std::collections::VecDeque<Event>,
    seen: HashSet<u64>,
    seen_since: Duration,
    recorded: u64,
    dropped: u64,
}

impl State {
    fn count_drop(&mut self) {
        self.dropped += 1;
        if self.dropped.is_power_of_two() {
            tracing::warn!(
                total = self.dropped,
                "dropped exposures of evaluations on this node"
            );
        }
    }
}

impl Recorder {
    pub fn new(sink: Arc<dyn EventSink>, clock: Arc<dyn Clock>, node: u64, run: u64) -> Self {
        Self {
            sink,
            clock,
            node,
            run,
            state: Mutex::default(),
            queued: Notify::new(),
            attempt: tokio::sync::Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of exposures lost to a full queue, the browser rate limit or a rejection.
    pub fn dropped(&self) -> u64 {
        self.state().dropped
    }

    /// Queues the exposures that are due for a decision and its prerequisites. The subject must have its time set.
    pub fn record(
        &self,
        snapshot: &Snapshot,
        decision: Decision,
        subject: &Subject,
        from_browser: bool,
    ) {
        if subject.key().is_empty() {
            return;
        }
        let mut queue = |decision| self.queue(snapshot, decision, subject, from_browser);
        snapshot.prerequisite_exposures(decision, subject, &|| None, &mut queue);
        if decision.exposure_due() {
            queue(decision);
        }
    }

    /// Queues one exposure, unless it was recorded recently.
    fn queue(
        &self,
        snapshot: &Snapshot,
        decision: Decision,
        subject: &Subject,
        from_browser: bool,
    ) {
        let (environment, now) = (snapshot.environment().as_str(), self.clock.monotonic());
        let mut state = self.state();
        if state.seen.len() >= SEEN_MAX || now > state.seen_since + EXPOSURE_WINDOW {
            state.seen.clear();
            state.seen_since = now;
        }
        let hash = state
            .seen
            .hasher()
            .hash_one((environment, snapshot.exposure_hash(decision, subject)));
        if state.seen.contains(&hash) {
            return;
        }
        let Some(exposure) = snapshot.exposure(decision, subject) else {
            return;
        };
        let is_limited = from_browser && !self.sink.admits_browser(environment, now);
        if is_limited || state.queue.len() >= QUEUE_LEN_MAX || subject.key().len() > SUBJECT_LEN_MAX
        {
            return state.count_drop();
        }
        state.seen.insert(hash);
        state.recorded += 1;
        let id = format_smolstr!("{:x}-{:x}-{}", self.node, self.run, state.recorded);
        let mut event = Event {
            id,
            environment: environment.into(),
            subject_key: subject.key().into(),
            time_ms: self.sink.time_ms(),
            corrects: None,
            body: Body::Exposure {
                flag: exposure.flag.into(),
                variant: exposure.variant.into(),
                version: snapshot.version().get(),
                experiment: exposure.experiment.map(Into::into),
                at: None,
            },
        };
        if from_browser {
            event.set_from_browser();
        }
        let context = Context {
            unit: exposure.unit,
            attributes: exposure.attributes,
        };
        event.set_context(&context);
        state.queue.push_back(event);
        self.queued.notify_one();
    }

    /// Stores what is queued now, retrying until a majority holds it. Cancelling it loses nothing.
    pub async fn flush(&self) {
        let mut attempt = self.attempt.lock().await;
        let mut left = self.state().queue.len();
        while left > 0 {
            let tried = attempt.map(|(first, _)| first.elapsed());
            let (_, len) = *attempt.get_or_insert((Instant::now(), left.min(EVENTS_MAX)));
            let batch = self.state().queue.range(..len).cloned().collect();
            let Some(rejected) = self.sink.store(batch, tried).await else {
                sleep(GATHER_TIME).await;
                continue;
            };
            let mut state = self.state();
            state.queue.drain(..len);
            (0..rejected).for_each(|_| state.count_drop());
            (*attempt, left) = (None, left - len);
        }
    }

    pub async fn run(self: Arc<Self>) {
        loop {
            self.queued.notified().await;
            sleep(GATHER_TIME).await;
            self.flush().await;
        }
    }
}
