//! Exposures on a node: taken from clients, stored beside Raft, never in its log (I10).
//!
//! What must hold:
//! - An event is called accepted only after a majority of the voters holds it durably (`exposures/sharing.rs`).
//! - However many come, configuration does not wait for them: what is read, queued and written at once is
//!   bounded, beyond that callers are told to come later, and the store rests as long as it worked.
//! - A node serves before its exposures are open, and without them.
//!
//! Left out: what the events are (`http/handlers/exposures.rs`), and how they are kept (`pennon_raft_store::exposures`).

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::disk::is_out_of_files;
use pennon_raft_store::exposures::{Exposures, Input, Stored};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::raft::Blocking;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

pub mod attributes;
pub mod calls;
pub mod catalog;
pub mod forecast;
pub mod json;
mod mending;
pub mod names;
pub mod progress;
mod quorum;
pub mod rate;
pub mod recorder;
mod refusals;
mod repeats;
pub mod retention;
pub mod reuse;
mod scrub;
pub mod sharing;

use attributes::KeptAttributes;
use rate::{Rate, Rates, Traffic};

/// Events taken from the clients of an environment a second, unless told otherwise.
pub const RATE_DEFAULT: u32 = 20_000;

/// Events held per environment, unless told otherwise.
pub const HELD_DEFAULT: u64 = 5_000_000;

/// The browser tokens of an environment, which are public, get this fraction of the rate.
pub const BROWSER_DIVISOR: u32 = 20;

/// Requests of clients that are worked on at once.
const REQUESTS_MAX: usize = 16;

/// Batches that wait for the store.
const QUEUE_LEN_MAX: usize = 64;

/// Events stored together, about.
const BATCH_LEN_MAX: usize = 4_000;

/// The longest rest between two batches.
const REST_MAX: Duration = Duration::from_millis(100);

/// Between two tries to open the store while no files can be opened.
const FILES_PAUSE: Duration = Duration::from_secs(1);

/// Why exposures are not taken now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExposureError {
    /// Too many come, and nothing of it was stored; worth another try after so long.
    #[error("this node is receiving too many exposures")]
    Busy(Duration),
    /// Too few voters hold them; some may.
    #[error("the exposures are not yet stored on a majority of voters")]
    NoMajority,
    /// The store is not open yet, or cannot be used.
    #[error("{0}")]
    Unusable(String),
}

type Answer = Result<(Input, Vec<Stored>), ExposureError>;

/// `None` while the store is being opened.
type Opened = Option<Result<Arc<Exposures>, String>>;

struct Waiting {
    batch: Input,
    /// The store whose place in a peer's events it continues. It must not go into one that was opened since.
    only_into: Option<Arc<Exposures>>,
    answer: oneshot::Sender<Answer>,
}

/// Takes exposures and knows how they are kept. Its tasks end with the node.
pub struct Collector {
    store: watch::Sender<Opened>,
    queue: mpsc::Sender<Waiting>,
    /// Events a second, for each environment.
    rate: u32,
    rates: Mutex<BTreeMap<String, Rates>>,
    browsers: Mutex<BTreeMap<String, Rate>>,
    requests: Semaphore,
    /// By environment, with the version for which they hold.
    attributes: Mutex<BTreeMap<EnvironmentKey, (Version, Arc<KeptAttributes>)>>,
    /// Whether a majority said which period it is.
    ready: watch::Sender<bool>,
    pub refusals: refusals::Refusals,
}

impl Collector {
    /// Opens the store in the background, and takes up to `rate` events a second from then on. `open` is told how often it
    /// was called before.
    pub fn start(
        open: impl Fn(u64) -> io::Result<Exposures> + Clone + Send + 'static,
        rate: u32,
        blocking: Blocking,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Self {
        let (queue, mut waiting) = mpsc::channel(QUEUE_LEN_MAX);
        let store = watch::Sender::<Opened>::default();
        let current = store.clone();
        tokio::spawn(async move {
            for count in 0.. {
                let open = open.clone();
                let opened = open_patiently(move || open(count), blocking, &stop)
                    .await
                    .map(Arc::new);
                current.send_replace(Some(opened.clone()));
                let Ok(store) = opened else { return };
                let mut changes = current.subscribe();
                let reopens = async { changes.wait_for(Option::is_none).await.is_ok() };
                let goes_on = tokio::select! {
                    () = store_all(&store, &mut waiting, blocking, clock.clone()) => false,
                    reopens = reopens => reopens,
                    () = stop.cancelled() => false,
                };
                // Nothing is lost when the process ends before this does.
                let _ = blocking.run(move || store.close()).await;
                if !goes_on {
                    return;
                }
            }
        });
        Self {
            store,
            queue,
            rate,
            rates: Mutex::default(),
            browsers: Mutex::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            attributes: Mutex::default(),
            ready: watch::channel(false).0,
            refusals: Default::default(),
        }
    }

    /// The store.
    ///
    /// # Errors
    /// `Unusable` while it is being opened, and when it could not be.
    pub fn store(&self) -> Result<Arc<Exposures>, ExposureError> {
        match &*self.store.borrow() {
            Some(Ok(store)) => Ok(store.clone()),
            Some(Err(why)) => Err(ExposureError::Unusable(why.clone())),
            None => Err(ExposureError::Unusable(
                "this node's exposure store is still opening".to_owned(),
            )),
        }
    }

    /// Waits until the store is open, or has failed to open.
    pub async fn opened(&self) {
        // Fails only without a sender, and `self` is one.
        let _ = self.store.subscribe().wait_for(Option::is_some).await;
    }

    /// What is wrong with the store, in one sentence.
    pub fn complaint(&self) -> Option<String> {
        match self.store.borrow().as_ref()? {
            Ok(store) => store.failed().or_else(|| store.damage()),
            Err(why) => Some(why.clone()),
        }
    }

    /// Closes the store and opens it again, which sets damaged files aside.
    fn reopen(&self) {
        self.ready.send_replace(false);
        self.store.send_replace(None);
    }

    /// Lets a request of a client in, before anything is made of what it says.
    ///
    /// # Errors
    /// `Busy` when there are too many.
    pub fn admit(
        &self,
        environment: &str,
        traffic: Traffic,
        now: Duration,
    ) -> Result<SemaphorePermit<'_>, ExposureError> {
        self.with_rate(environment, |rates| rates.admit(traffic, now))
            .map_err(ExposureError::Busy)?;
        let permit = self.requests.try_acquire();
        permit.map_err(|_| ExposureError::Busy(Duration::ZERO))
    }

    /// Admits and counts events from the browser tokens of an environment.
    pub fn admit_browser(
        &self,
        environment: &str,
        events: usize,
        now: Duration,
    ) -> Result<(), ExposureError> {
        let mut browsers = self.browsers.lock().unwrap_or_else(PoisonError::into_inner);
        let rate = browsers
            .entry(environment.into())
            .or_insert_with(|| Rate::new(self.rate / BROWSER_DIVISOR));
        rate.admit(now).map_err(ExposureError::Busy)?;
        rate.count(events, now);
        Ok(())
    }

    /// Reads the attributes that outcomes keep once for each version.
    pub fn kept_attributes(
        &self,
        view: &Machine,
        environment: &EnvironmentKey,
    ) -> Arc<KeptAttributes> {
        let known = || {
            self.attributes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if let Some((version, kept)) = known().get(environment)
            && *version == view.version()
        {
            return kept.clone();
        }
        let kept = Arc::new(KeptAttributes::of(view, environment));
        let mut all = known();
        all.retain(|_, (version, _)| *version >= view.version());
        all.insert(environment.clone(), (view.version(), kept.clone()));
        kept
    }

    /// Waits until this node can take events of clients.
    async fn ready(&self, deadline: Instant) -> Result<(), ExposureError> {
        let mut ready = self.ready.subscribe();
        let waited = timeout_at(deadline, ready.wait_for(|ready| *ready)).await;
        match waited {
            Ok(_) => Ok(()),
            Err(_) => self.store().and(Err(ExposureError::NoMajority)),
        }
    }

    fn set_ready(&self) {
        self.ready
            .send_if_modified(|ready| !std::mem::replace(ready, true));
    }

    /// Counts what was let in, whatever became of it.
    pub fn count(&self, environment: &str, traffic: Traffic, events: usize, now: Duration) {
        self.with_rate(environment, |rates| {
            rates.count(traffic, events.max(1), now)
        });
    }

    fn with_rate<T>(&self, environment: &str, work: impl FnOnce(&mut Rates) -> T) -> T {
        let mut rates = self.rates.lock().unwrap_or_else(PoisonError::into_inner);
        work(
            rates
                .entry(environment.into())
                .or_insert_with(|| Rates::new(self.rate)),
        )
    }

    /// Has a batch stored, if there is room for it.
    async fn submit(&self, batch: Input) -> Answer {
        let (answer, answered) = oneshot::channel();
        let full = |_| ExposureError::Busy(Duration::ZERO);
        self.queue
            .try_send(Waiting {
                batch,
                only_into: None,
                answer,
            })
            .map_err(full)?;
        answered.await.unwrap_or_else(|_| Err(stopping()))
    }

    /// Has a batch that was copied for this store stored, as soon as there is room.
    async fn submit_in_turn(&self, store: &Arc<Exposures>, batch: Input) -> Answer {
        let (answer, answered) = oneshot::channel();
        let sent = self
            .queue
            .send(Waiting {
                batch,
                only_into: Some(store.clone()),
                answer,
            })
            .await;
        sent.map_err(|_| stopping())?;
        answered.await.unwrap_or_else(|_| Err(stopping()))
    }
}

/// Opens a store, and waits while no more files can be opened.
async fn open_patiently<T: Send + 'static>(
    open: impl Fn() -> io::Result<T> + Clone + Send + 'static,
    blocking: Blocking,
    stop: &CancellationToken,
) -> Result<T, String> {
    loop {
        match blocking.run(open.clone()).await.flatten() {
            Err(why) if is_out_of_files(&why) && !stop.is_cancelled() => {
                tracing::warn!(%why, "cannot open the exposure store: too many open files; retrying");
                stop.run_until_cancelled(sleep(FILES_PAUSE)).await;
            }
            Err(why) => {
                tracing::error!(%why, "exposures cannot be stored on this node");
                return Err(format!("exposures: {why}"));
            }
            Ok(opened) => return Ok(opened),
        }
    }
}

/// Stores what waits, all that is there together: what a batch costs is mostly the same for few events as for many.
async fn store_all(
    store: &Arc<Exposures>,
    queue: &mut mpsc::Receiver<Waiting>,
    blocking: Blocking,
    clock: Arc<dyn Clock>,
) {
    let is_for_here = |waiting: &Waiting| {
        waiting
            .only_into
            .as_ref()
            .is_none_or(|wanted| Arc::ptr_eq(wanted, store))
    };
    while let Some(first) = queue.recv().await {
        if !is_for_here(&first) {
            continue;
        }
        let began = Instant::now();
        let mut len = first.batch.events.len();
        let (mut batches, mut answers) = (vec![first.batch], vec![first.answer]);
        while len < BATCH_LEN_MAX
            && let Ok(next) = queue.try_recv()
        {
            if !is_for_here(&next) {
                continue;
            }
            len += next.batch.events.len();
            batches.push(next.batch);
            answers.push(next.answer);
        }
        let (store, now) = (store.clone(), clock.monotonic());
        let stored = blocking
            .run(move || {
                store
                    .ingest(&mut batches, now)
                    .map(|said| batches.into_iter().zip(said))
            })
            .await;
        match stored.flatten() {
            Ok(said) => {
                for (answer, said) in answers.into_iter().zip(said) {
                    // Whoever gave up sends the same events again.
                    let _ = answer.send(Ok(said));
                }
            }
            Err(why) => {
                for answer in answers {
                    let _ = answer.send(Err(ExposureError::Unusable(why.to_string())));
                }
            }
        }
        // So a flood has half of one core and of the disk at most. (I10)
        let rest = began.elapsed().min(REST_MAX);
        if !rest.is_zero() {
            tokio::time::sleep(rest).await;
        }
    }
}

fn stopping() -> ExposureError {
    ExposureError::Unusable("this node is stopping".to_owned())
}
