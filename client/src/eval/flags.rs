//! `Client`: deciding flags, and knowing what the decisions rest on.
//!
//! What must hold: an evaluation reads one state, takes no lock, allocates nothing, does no IO and
//! never fails; trouble is a reason. It is called FRESH only if the held proof says so at the very
//! moment of the evaluation (I5). Readers see states in the order of their versions (I6).
//!
//! Left out: where states come from (`session.rs`, `transport.rs`), what a flag evaluates to
//! (the evaluator).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use pennon_client_core::stopped::StopCause;
use pennon_evaluator::{Freshness, Subject, Version};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot, watch};

use crate::cache::CacheStatus;
use crate::error::Error;
use crate::eval::evaluation::{Evaluation, Page, StalePolicy, Terms};
use crate::eval::status::{Report, Status, StatusWatch};
use crate::eval::subject_flags::SubjectFlags;
use crate::eval::task::Task;
use crate::exposures::collected::Collected;
use crate::exposures::{Flushed, Recorder};
use crate::net::endpoint::Endpoint;
use crate::platform::clock::Clock;
use crate::platform::logging::emit;
use crate::session::Session;
use crate::snapshot::changes::Changes;
use crate::snapshot::current::Current;
use crate::snapshot::held::ClientSnapshot;

/// Asks the background task to report all counts. The task answers by dropping the request.
pub(crate) struct CountFlusher(pub(crate) mpsc::Sender<oneshot::Sender<()>>);

impl CountFlusher {
    pub(crate) async fn flush(&self) {
        let (request, done) = oneshot::channel();
        if self.0.send(request).await.is_ok() {
            let _ = done.await;
        }
    }
}

/// What the background task writes and everybody else reads.
pub(crate) struct Shared {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) endpoints: Arc<[Endpoint]>,
    policy: StalePolicy,
    pub(crate) exposures: Arc<Recorder>,
    /// Only an on-demand client has one.
    pub(crate) count_flusher: Option<CountFlusher>,
    /// Only a test client has this.
    pub(crate) collected: Option<std::sync::Mutex<Collected>>,
    late_outcome_warning: Once,
    current: Current,
    for_pins: Arc<SharedWithPins>,
    /// The state as it was when its version or content last changed; none before the first snapshot.
    changed: watch::Sender<Option<Arc<ClientSnapshot>>>,
    reports: watch::Sender<Report>,
    /// The basis of a status after a fork, where the lock of `reports` may be held for ever.
    initial: Report,
    /// Whether the background task has ended.
    ended: watch::Sender<bool>,
}

/// What pins need of their client. It is apart from [`Shared`], because a pin must not keep the client's channels open.
struct SharedWithPins {
    clock: Arc<dyn Clock>,
    policy: StalePolicy,
    exposures: Arc<Recorder>,
    current: ArcSwapOption<ClientSnapshot>,
}

/// Owned by the background task. Tells the clients when it ends, even by a panic or with its runtime.
pub(crate) struct TaskGuard(pub(crate) Weak<Shared>);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            shared.exposures.counts().mark_stopped(StopCause::TaskEnded);
            shared.show(|report| report.stop(Error::task_ended()));
            shared.ended.send_replace(true);
        }
    }
}

impl Shared {
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        endpoints: Arc<[Endpoint]>,
        policy: StalePolicy,
        first: Report,
    ) -> Shared {
        // The Python client recognizes the target.
        let warn = |warning: &str| emit!(warn, target: "pennon_client::evaluation", "{warning}");
        first.exposures.counts().warn_with(warn);
        let for_pins = SharedWithPins {
            clock: Arc::clone(&clock),
            policy,
            exposures: Arc::clone(&first.exposures),
            current: ArcSwapOption::empty(),
        };
        Shared {
            clock,
            endpoints,
            policy,
            exposures: Arc::clone(&first.exposures),
            count_flusher: None,
            collected: None,
            late_outcome_warning: Once::new(),
            current: Current::default(),
            for_pins: Arc::new(for_pins),
            changed: watch::Sender::new(None),
            initial: first.clone(),
            ended: watch::Sender::new(false),
            reports: watch::Sender::new(first),
        }
    }

    /// Waits for an update, or fails once the background task has ended.
    async fn while_running<T, E>(
        &self,
        update: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        let mut ended = self.ended.subscribe();
        tokio::select! {
            biased;
            update = update => update.map_err(|_| Error::stopped()),
            _ = ended.wait_for(|ended| *ended) => Err(Error::task_ended()),
        }
    }

    /// The events of a test client so far.
    pub(crate) fn collect(&self) -> Option<MutexGuard<'_, Collected>> {
        let mut collected = self
            .collected
            .as_ref()?
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        collected.take_waiting();
        Some(collected)
    }

    /// What evaluations go by.
    #[inline]
    fn terms(&self) -> Terms<'_> {
        Terms {
            clock: &*self.clock,
            policy: self.policy,
            exposures: &self.exposures,
        }
    }

    /// Lets evaluations read a state, then tells those who wait for its version. Says whether its version or
    /// content is another one.
    pub(crate) fn publish(&self, held: Option<&Arc<ClientSnapshot>>) -> bool {
        // This comes first, so that no pin is newer than what it takes for the current snapshot.
        self.for_pins.current.store(held.cloned());
        self.current.replace(held.cloned());
        let mut held = held.cloned();
        let mut has_new_content = false;
        renew(&self.changed, |before| {
            let news = match (&*before, &held) {
                (Some(before), Some(held)) => !before.has_content_of(held),
                (before, held) => before.is_some() != held.is_some(),
            };
            let gains_host = before
                .as_ref()
                .zip(held.as_ref())
                .is_some_and(|(before, held)| held.confirms(before));
            if news || gains_host {
                std::mem::swap(before, &mut held);
            }
            has_new_content = news;
            news || gains_host
        });
        // What was there before is dropped here, where it holds nobody up.
        has_new_content
    }

    /// Changes what the status is made of, for who has no session.
    pub(crate) fn show(&self, change: impl FnOnce(&mut Report)) {
        self.reports.send_modify(change);
    }

    /// Publishes where the session is.
    pub(crate) fn report(&self, session: &Session, cache: Option<&CacheStatus>, now: Duration) {
        let Some(endpoint) = self.endpoints.get(session.endpoint()) else {
            return;
        };
        let mut before = None;
        renew(&self.reports, |report| {
            let changed = report.hold(session.held(), now);
            before = changed.before;
            // Not `||`: all of them are to be taken over.
            changed.is_news | report.be_at(endpoint) | report.follow(session) | report.keep(cache)
        });
        drop(before); // Here, where it holds nobody up.
    }
}

/// Changes a value, and returns whether that is news. Who follows it is told of news, if there is anybody:
/// telling nobody takes eight locks. Who begins to follow meanwhile reads the value behind the change.
fn renew<T>(value: &watch::Sender<T>, change: impl FnOnce(&mut T) -> bool) -> bool {
    let mut is_news = false;
    value.send_if_modified(|current| {
        is_news = change(current);
        is_news && value.receiver_count() > 0
    });
    is_news
}

/// Decides flags inside the application.
///
/// Cloning is cheap and clones share everything; the stream ends when the last one is dropped. It also ends at
/// [`Client::close`], with the Tokio runtime, and with the [`BlockingClient`](crate::BlockingClient) that a clone came from.
/// The first stale read after that logs a warning with the cause. A stale read also warns if the background task does not
/// run, such as after a fork or on a runtime that nothing drives.
///
/// A client inherited through `fork` reports STALE: create a new one in the child process, with
/// [`ClientBuilder::inherit`](crate::ClientBuilder::inherit).
///
/// ```no_run
/// use pennon_client::{Client, Subject};
/// # async fn example() -> Result<(), pennon_client::Error> {
/// let urls = ["http://127.0.0.1:7400", "http://127.0.0.1:7401"];
/// let flags = Client::builder(urls).environment("production").connect().await?;
/// let user = Subject::new("user-42").with("country", "DE");
/// if flags.is_enabled("checkout.new-ui", &user) {
///     let page = flags.pin(); // one version for one request
///     let color = page.string("checkout.color", &user, "blue");
///     # drop(color);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// None in a test client, and if the host runs the task.
    task: Option<Arc<Task>>,
}

impl Client {
    pub(crate) fn new(shared: Arc<Shared>, task: Option<Arc<Task>>) -> Client {
        Client { shared, task }
    }

    /// Disconnects, writes the cache, sends the remaining events and counts, and says goodbye. It gives up after five
    /// seconds without progress, or after a minute. Call it before the runtime ends.
    ///
    /// All clones then keep the last snapshot, which turns stale, and the first stale read logs a warning. On a clone of a
    /// [`BlockingClient`](crate::BlockingClient), it closes that client too.
    pub async fn close(&self) {
        if let Some(mut collected) = self.shared.collect() {
            self.mark_closed();
            collected.waiting = None;
            drop(TaskGuard(Arc::downgrade(&self.shared)));
        }
        let Some(task) = &self.task else {
            return;
        };
        if task.stop(StopCause::Closed) {
            // The sender outlives this call. A panic of the task is reported by the status.
            let _ = self.shared.ended.subscribe().wait_for(|ended| *ended).await;
        }
    }

    /// Makes the first stale read warn of a close, for a host that stops the task itself. It takes no lock.
    #[doc(hidden)]
    pub fn mark_closed(&self) {
        self.shared
            .exposures
            .counts()
            .mark_stopped(StopCause::Closed);
    }

    pub(crate) fn unsent_events(&self) -> u64 {
        let exposures = &self.shared.exposures;
        exposures
            .counters()
            .recorded
            .saturating_sub(exposures.settled())
    }

    pub(crate) fn held(&self) -> Option<Arc<ClientSnapshot>> {
        self.shared.current.get()
    }

    /// Decides a flag for a subject.
    ///
    /// Takes no lock and allocates nothing, except on a thread's first evaluation, on the first
    /// error of a flag, and when a counter needs more room.
    pub fn evaluate(&self, flag: &str, subject: &Subject) -> Evaluation<'static> {
        let shared = &self.shared;
        let held = shared.current.guard();
        Evaluation::guarded(held, shared.terms(), flag, subject)
    }

    /// Evaluates every flag that is not archived, at one version; empty before the first snapshot. It records
    /// no exposures and counts as one bulk read. Call [`Client::record_exposure`] for what the subject then sees.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let flags = TestClient::new().set("dark", true).set_for("ada", "dark", false).set("rows", 20);
    /// let all = flags.all_flags(&Subject::new("ada"));
    /// assert_eq!(Vec::from_iter(all.keys()), ["dark", "rows"]);
    /// assert_eq!(all["dark"].value().and_then(|value| value.as_bool()), Some(false));
    /// ```
    pub fn all_flags(&self, subject: &Subject) -> BTreeMap<String, Evaluation<'static>> {
        Evaluation::all_guarded(self.held(), self.shared.terms(), subject)
    }

    /// Returns what a browser token would get for a subject, as JSON that is safe inside a `<script>` element. The web provider
    /// starts from it. `application` is that of the token.
    ///
    /// Server-only flags are left out. Until a node has said which those are, the result is `null`. It records nothing.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let flags = TestClient::new().set("banner", "</script>");
    /// let json = flags.browser_flags(&Subject::new("ada"), None);
    /// assert!(json.contains(r#""value":"\u003c/script\u003e""#));
    /// ```
    pub fn browser_flags(&self, subject: &Subject, application: Option<&str>) -> String {
        self.read(|page| page.browser_flags(subject, application))
    }

    /// Says whether a boolean flag is at a variant of value `true`; `false` when there is no such
    /// flag, when it has another type, and when the answer is the default for being stale.
    pub fn is_enabled(&self, flag: &str, subject: &Subject) -> bool {
        self.bool(flag, subject, false)
    }

    /// Returns the value of a boolean flag, or the default when there is none.
    pub fn bool(&self, flag: &str, subject: &Subject, default: bool) -> bool {
        self.read(|page| page.bool(flag, subject, default))
    }

    /// Returns the value of a number flag, or the default when there is none.
    pub fn number(&self, flag: &str, subject: &Subject, default: f64) -> f64 {
        self.read(|page| page.number(flag, subject, default))
    }

    /// Returns the value of a number flag that is whole, or the default when there is none.
    pub fn integer(&self, flag: &str, subject: &Subject, default: i64) -> i64 {
        self.read(|page| page.integer(flag, subject, default))
    }

    /// Returns the value of a string flag, or the default when there is none. Allocates the
    /// result; [`Client::evaluate`] and [`Page::str`] lend it.
    pub fn string(&self, flag: &str, subject: &Subject, default: &str) -> String {
        self.read(|page| page.string(flag, subject, default))
    }

    /// Returns the value of a flag of any type as JSON, or the default when there is none.
    pub fn json(
        &self,
        flag: &str,
        subject: &Subject,
        default: serde_json::Value,
    ) -> serde_json::Value {
        self.value(flag, subject, default)
    }

    /// Returns the value of a flag of any type, read as `T`, or the default when there is none or
    /// it has another shape.
    pub fn value<T: DeserializeOwned>(&self, flag: &str, subject: &Subject, default: T) -> T {
        self.read(|page| page.value(flag, subject, default))
    }

    /// Reads flags from the state of this moment: several see one version, and no reference is counted or
    /// lock taken, so this is the fastest way to decide.
    ///
    /// ```no_run
    /// # use pennon_client::{Client, Subject};
    /// # fn example(flags: &Client, user: &Subject) {
    /// let (new_ui, dark) = flags.read(|page| {
    ///     (page.is_enabled("checkout.new-ui", user), page.str("checkout.color", user, "blue") == "dark")
    /// });
    /// # drop((new_ui, dark));
    /// # }
    /// ```
    ///
    /// A page cannot leave the closure; [`Client::pin`] gives one that can be kept.
    #[inline]
    pub fn read<T>(&self, f: impl FnOnce(Page<'_>) -> T) -> T {
        let shared = &*self.shared;
        shared
            .current
            .with(|held| f(Page::new(held, shared.terms())))
    }

    /// Keeps the current snapshot, so that one request sees one version. Make a new pin for each request: a kill switch
    /// reaches a [`Pinned`] only after the staleness bound, and no other change reaches it at all.
    pub fn pin(&self) -> Pinned {
        Pinned {
            held: self.shared.current.get(),
            shared: Arc::clone(&self.shared.for_pins),
        }
    }

    /// Pins the current snapshot for one request, together with its subject.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let (flags, user) = (TestClient::new().set("new-search", true), Subject::new("user-42"));
    /// let request = flags.for_subject(&user);
    /// assert!(request.is_enabled("new-search"));
    /// request.track("searched", None);
    /// assert_eq!(flags.outcomes()[0].subject_key, "user-42");
    /// ```
    #[inline]
    pub fn for_subject<'a>(&'a self, subject: &'a Subject) -> SubjectFlags<'a> {
        SubjectFlags::new(self, self.shared.current.guard(), subject)
    }

    /// The page of a pin that borrows this client.
    #[inline(always)]
    pub(crate) fn pinned_page<'a>(&'a self, held: Option<&'a ClientSnapshot>) -> Page<'a> {
        Page::new(held, self.shared.terms()).pinned(&self.shared.for_pins.current)
    }

    /// Counts the waiting events as dropped, after the background task has died. Returns the losses since the last flush.
    #[doc(hidden)]
    pub fn abandon(&self) -> u64 {
        self.shared.exposures.abandon();
        self.shared.exposures.take_lost()
    }

    /// Returns a pin of the same state that records exposures in this client's queue.
    #[doc(hidden)]
    pub fn adopt(&self, pinned: &Pinned) -> Pinned {
        Pinned {
            held: pinned.held.clone(),
            ..self.pin()
        }
    }

    /// Returns the version held; none before the first snapshot.
    pub fn version(&self) -> Option<Version> {
        let held = self.shared.current.guard();
        held.as_ref().map(|held| held.snapshot.version())
    }

    /// Says whether there is a state to evaluate.
    pub fn is_ready(&self) -> bool {
        self.version().is_some()
    }

    /// Waits for the first snapshot.
    ///
    /// # Errors
    /// With what went wrong last, when it takes longer than that.
    pub async fn ready(&self, timeout: Duration) -> Result<(), Error> {
        let ready = self.wait_until(timeout, |have| have.is_some()).await;
        ready.map(|_| ()).map_err(|late| {
            let what = format!("no snapshot after {timeout:?}");
            let last = self.status().last_error;
            match late.is_timeout() {
                true => last.unwrap_or(late).during(&what),
                false => late,
            }
        })
    }

    /// Waits until the state is known to be within the staleness bound. After a start from the disk
    /// cache, or from bootstrap bytes, that is when a node has confirmed or replaced it.
    ///
    /// # Errors
    /// With what went wrong last, when it takes longer than that.
    pub async fn fresh(&self, timeout: Duration) -> Result<(), Error> {
        let mut reports = self.shared.reports.subscribe();
        let fresh = |report: &Report| report.at(self.shared.clock.now()).is_fresh();
        let what = format!("no fresh state after {timeout:?}");
        match tokio::time::timeout(timeout, self.shared.while_running(reports.wait_for(fresh)))
            .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(why)) => Err(why),
            Err(_) => {
                let last = self.status().last_error;
                Err(last.map_or_else(|| Error::timed_out(&what), |last| last.during(&what)))
            }
        }
    }

    /// Waits until the client has no state and is refused. One of several URLs could be wrong, so each gets a try.
    pub(crate) async fn refused(&self) -> Option<Error> {
        let mut reports = self.shared.reports.subscribe();
        let refused = reports.wait_for(|report| {
            let status = report.last_error.as_ref().and_then(Error::status);
            let has_tried_all = report.counters.failures >= self.shared.endpoints.len() as u64;
            report.held.is_none() && has_tried_all && matches!(status, Some(401 | 403 | 404))
        });
        refused.await.ok()?.last_error.clone()
    }

    /// Waits for a moment for a node, when the state held did not come from one: until the state is
    /// fresh, an attempt failed, or the time is over.
    pub(crate) async fn settled(&self, timeout: Duration) {
        let mut reports = self.shared.reports.subscribe();
        let settled = reports.wait_for(|report| {
            report.freshness == Some(Freshness::Fresh) || report.counters.failures > 0
        });
        // Which of these it was is in the status.
        let _ = tokio::time::timeout(timeout, settled).await;
    }

    /// Waits until this version, or a later one, is held: how to read one's own write.
    ///
    /// # Errors
    /// `is_timeout()` when it takes longer than that.
    pub async fn wait_for(&self, version: Version, timeout: Duration) -> Result<Version, Error> {
        let late = self.wait_until(timeout, |have| have >= Some(version)).await;
        match late {
            Ok(version) => Ok(version.unwrap_or_default()),
            Err(late) => Err(match (late.is_timeout(), self.version()) {
                (true, Some(have)) => Error::timed_out(format!(
                    "version {version} did not arrive within {timeout:?}; the client has {have}"
                )),
                (true, None) => late.during(&format!("version {version} did not arrive")),
                (false, _) => late,
            }),
        }
    }

    async fn wait_until(
        &self,
        timeout: Duration,
        enough: impl Fn(Option<Version>) -> bool,
    ) -> Result<Option<Version>, Error> {
        let version =
            |held: &Option<Arc<ClientSnapshot>>| held.as_ref().map(|held| held.snapshot.version());
        let mut changed = self.shared.changed.subscribe();
        let waiting = changed.wait_for(|held| enough(version(held)));
        match tokio::time::timeout(timeout, self.shared.while_running(waiting)).await {
            Ok(Ok(held)) => Ok(version(&held)),
            Ok(Err(why)) => Err(why),
            Err(_) => Err(Error::timed_out(format!(
                "nothing was received within {timeout:?}"
            ))),
        }
    }

    /// Returns where the client is connected, what it holds and how old that is.
    pub fn status(&self) -> Status {
        let now = self.shared.clock.now();
        if let Some(held) = self.shared.current.get().filter(|held| held.is_inherited()) {
            let mut report = self.shared.initial.clone();
            report.held = Some(held);
            report.stop(Error::forked());
            return report.at(now);
        }
        self.shared.reports.borrow().at(now)
    }

    /// Watches the status.
    pub fn status_watch(&self) -> StatusWatch {
        StatusWatch {
            reports: self.shared.reports.subscribe(),
            clock: Arc::clone(&self.shared.clock),
        }
    }

    /// Records that a subject saw what this evaluation gave, also when the flag does not ask for it: for
    /// clients that record [`Explicit`](crate::Exposures::Explicit) exposures, because what is decided is
    /// shown later, or perhaps never. The same one is recorded once in
    /// [`EXPOSURE_WINDOW`](crate::EXPOSURE_WINDOW). The subject must be the one it was made for. The experiments
    /// of the flag's prerequisites are recorded with it.
    ///
    /// ```
    /// use pennon_client::testing::TestClient;
    /// use pennon_client::Subject;
    /// let (flags, user) = (TestClient::new().set("color", "blue"), Subject::new("user-42"));
    /// let color = flags.evaluate("color", &user);
    /// assert_eq!(flags.exposures().len(), 0); // the flag does not ask for it
    /// flags.record_exposure(&color, &user);
    /// assert_eq!(flags.exposures()[0].subject_key, "user-42");
    ///
    /// // Where the caller's default holds there is no variant that somebody could have seen.
    /// flags.record_exposure(&flags.evaluate("no-such-flag", &user), &user);
    /// assert_eq!(flags.exposures().len(), 1);
    /// ```
    pub fn record_exposure(&self, evaluation: &Evaluation<'_>, subject: &Subject) {
        let Shared {
            exposures, clock, ..
        } = &*self.shared;
        if let Some((snapshot, decision)) = evaluation.seen() {
            exposures.record(snapshot, decision, subject, clock.now_at_latest());
        }
    }

    /// Records an outcome for experiments, such as a purchase. Sum metrics need a value; pass `None` otherwise.
    ///
    /// It never waits. Outcomes are queued, retried, deduplicated, flushed and counted together with exposures. An empty
    /// subject key, a value that is not finite or a full queue counts as dropped.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let (test, user) = (TestClient::new(), Subject::new("user-42"));
    /// let flags: &pennon_client::Client = &test;
    /// flags.track("purchase", &user, None);
    /// flags.track("revenue", &user, 19.99);
    /// flags.track("revenue", &user, f64::NAN);
    /// assert_eq!(test.outcomes()[1].value, Some(19.99));
    /// assert_eq!(flags.status().exposures.dropped, 1);
    /// ```
    pub fn track(&self, metric: &str, subject: &Subject, value: impl Into<Option<f64>>) {
        self.track_with(metric, subject, value, [("", ""); 0]);
    }

    /// Records an outcome with attributes: those that metrics filter by, and the unit that an experiment buckets by.
    ///
    /// The client asks a node which attributes it stores, and sends no others. The subject's own are not sent.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let (test, user) = (TestClient::new(), Subject::new("user-42"));
    /// let attributes = [("category", "shoes".to_owned()), ("quantity", 2.to_string())];
    /// test.track_with("purchase", &user, 49.9, attributes);
    /// assert_eq!(test.outcomes()[0].attributes["quantity"], "2");
    /// ```
    pub fn track_with(
        &self,
        metric: &str,
        subject: &Subject,
        value: impl Into<Option<f64>>,
        attributes: impl IntoIterator<Item = (impl Into<String>, impl ToString)>,
    ) {
        self.track_once_with(metric, subject, "", value, attributes);
    }

    /// Records an outcome that counts once, however often and from whichever process or page it is tracked with this id.
    ///
    /// Each metric has its own ids. A node rejects an id that comes again with another subject or value. An empty id is
    /// the same as none.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let (test, user) = (TestClient::new(), Subject::new("user-42"));
    /// test.track_once("purchase", &user, "order-1001", 49.9);
    /// assert_eq!(test.outcomes()[0].id.as_deref(), Some("order-1001"));
    /// ```
    pub fn track_once(
        &self,
        metric: &str,
        subject: &Subject,
        id: impl fmt::Display,
        value: impl Into<Option<f64>>,
    ) {
        self.track_once_with(metric, subject, id, value, [("", ""); 0]);
    }

    /// As [`Client::track_once`], with the attributes of [`Client::track_with`].
    pub fn track_once_with(
        &self,
        metric: &str,
        subject: &Subject,
        id: impl fmt::Display,
        value: impl Into<Option<f64>>,
        attributes: impl IntoIterator<Item = (impl Into<String>, impl ToString)>,
    ) {
        if *self.shared.ended.borrow() {
            self.shared.late_outcome_warning.call_once(|| {
                emit!(
                    warn,
                    metric = metric,
                    "outcomes are dropped, because the client has stopped"
                )
            });
        }
        let attributes = attributes
            .into_iter()
            .map(|(name, text)| (name.into(), text.to_string()));
        let id = id.to_string();
        self.shared
            .exposures
            .track_once(metric, subject, &id, value.into(), attributes.collect());
    }

    /// Sends the exposures and outcomes recorded so far, waits until nodes have accepted or rejected each, and
    /// reports how many were lost since the last flush. Dropping the last client sends them too, but only while
    /// its runtime goes on, so a program calls this or [`Client::close`] before it ends.
    ///
    /// An [on-demand](crate::ClientBuilder::on_demand) client also sends its evaluation counts. A failed report is no error.
    ///
    /// # Errors
    /// `is_timeout()` when it takes longer than that. What is left is sent later.
    ///
    /// ```
    /// use std::time::Duration;
    /// use pennon_client::{Client, Subject};
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// let flags = Client::builder(["http://127.0.0.1:1"]).environment("production").start()?;
    /// flags.track("revenue", &Subject::new("user-42"), f64::NAN); // invalid
    /// assert_eq!(flags.flush(Duration::from_secs(2)).await?.lost, 1);
    /// # Ok::<(), pennon_client::Error>(()) }).unwrap();
    /// ```
    pub async fn flush(&self, timeout: Duration) -> Result<Flushed, Error> {
        let exposures = &self.shared.exposures;
        if self.shared.collect().is_some() {
            return Ok(Flushed {
                lost: exposures.take_lost(),
            });
        }
        let recorded = exposures.counters().recorded;
        let sending = async {
            match &self.shared.count_flusher {
                Some(counts) => tokio::join!(exposures.flush(), counts.flush()).0,
                None => exposures.flush().await,
            }
        };
        let flushed = tokio::time::timeout(timeout, sending).await;
        let left = recorded.saturating_sub(exposures.settled());
        if flushed.is_err() && left > 0 {
            let why = format!("{left} exposures were not sent within {timeout:?}");
            return Err(Error::timed_out(why));
        }
        let lost = exposures.take_lost();
        Ok(Flushed { lost })
    }

    /// As [`Client::flush`], but losses are only logged.
    ///
    /// # Errors
    /// As [`Client::flush`].
    pub async fn flush_exposures(&self, timeout: Duration) -> Result<(), Error> {
        let lost = self.flush(timeout).await?.lost;
        if lost > 0 {
            emit!(
                warn,
                "{lost} exposures or outcomes were lost since the last flush"
            );
        }
        Ok(())
    }

    /// Watches for changes of flags, from what is held now on. Versions at which nothing changed in
    /// the environment are not reported.
    pub fn changes(&self) -> Changes {
        Changes::new(
            self.shared.changed.subscribe(),
            self.shared.ended.subscribe(),
        )
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("status", &self.status())
            .finish_non_exhaustive()
    }
}

/// One snapshot, for one request. It ages, so past the staleness bound its results are STALE.
///
/// A stale pin follows kill switches: if a flag or one of its prerequisites was disabled since, it returns what the
/// client returns for that flag. The first read of a stale pin of a fresh client logs a warning.
#[derive(Clone)]
pub struct Pinned {
    held: Option<Arc<ClientSnapshot>>,
    shared: Arc<SharedWithPins>,
}

impl Pinned {
    /// Returns the page: how flags are read.
    pub fn page(&self) -> Page<'_> {
        let shared = &*self.shared;
        let terms = Terms {
            clock: &*shared.clock,
            policy: shared.policy,
            exposures: &shared.exposures,
        };
        Page::new(self.held.as_deref(), terms).pinned(&shared.current)
    }

    /// Decides a flag for a subject, as [`Client::evaluate`].
    pub fn evaluate(&self, flag: &str, subject: &Subject) -> Evaluation<'_> {
        self.page().evaluate(flag, subject)
    }

    /// As [`Client::all_flags`].
    pub fn all_flags(&self, subject: &Subject) -> BTreeMap<String, Evaluation<'_>> {
        let all = self.page().all_flags(subject);
        all.map(|(flag, found)| (flag.to_owned(), found)).collect()
    }

    /// As [`Client::browser_flags`].
    pub fn browser_flags(&self, subject: &Subject, application: Option<&str>) -> String {
        self.page().browser_flags(subject, application)
    }

    /// As [`Client::is_enabled`].
    pub fn is_enabled(&self, flag: &str, subject: &Subject) -> bool {
        self.page().is_enabled(flag, subject)
    }

    /// As [`Client::bool`].
    pub fn bool(&self, flag: &str, subject: &Subject, default: bool) -> bool {
        self.page().bool(flag, subject, default)
    }

    /// As [`Client::number`].
    pub fn number(&self, flag: &str, subject: &Subject, default: f64) -> f64 {
        self.page().number(flag, subject, default)
    }

    /// As [`Client::integer`].
    pub fn integer(&self, flag: &str, subject: &Subject, default: i64) -> i64 {
        self.page().integer(flag, subject, default)
    }

    /// As [`Client::string`].
    pub fn string(&self, flag: &str, subject: &Subject, default: &str) -> String {
        self.page().string(flag, subject, default)
    }

    /// As [`Client::json`].
    pub fn json(
        &self,
        flag: &str,
        subject: &Subject,
        default: serde_json::Value,
    ) -> serde_json::Value {
        self.value(flag, subject, default)
    }

    /// As [`Client::value`].
    pub fn value<T: DeserializeOwned>(&self, flag: &str, subject: &Subject, default: T) -> T {
        self.page().value(flag, subject, default)
    }

    /// Returns the version; none when it was pinned before the first snapshot.
    pub fn version(&self) -> Option<Version> {
        self.page().version()
    }
}

impl fmt::Debug for Pinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pinned")
            .field("version", &self.version())
            .finish_non_exhaustive()
    }
}
