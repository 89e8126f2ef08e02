//! A client for tests of applications: flags are set from code, and nothing is connected to.
//!
//! It is the real [`Client`], so types, defaults, staleness, `changes`, `flush` and `close` behave as in production.
//! A test says what each subject gets, or loads the real rules with [`TestClient::from_snapshot`].

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use pennon_client_core::exposures::CAPACITY_DEFAULT;
pub use pennon_client_core::testing::Read;
use pennon_client_core::testing::State;
use pennon_evaluator::FlagKey;
use serde_json::Value;

use crate::error::Error;
use crate::eval::evaluation::StalePolicy;
use crate::eval::flags::{Client, Shared};
use crate::eval::status::Report;
use crate::exposures::collected::Collected;
use crate::exposures::{ExposureEvent, Exposures, OutcomeEvent, Recorder};
use crate::net::endpoint::Endpoint;
use crate::platform::clock::Clock;
use crate::session::Counters;

/// A [`Client`] whose flags are set from code. It dereferences to one, and clones share everything.
///
/// ```
/// use pennon_client::testing::TestClient;
/// use pennon_client::{Client, Freshness, Subject};
///
/// fn greeting(flags: &Client, user: &Subject) -> String {
///     flags.string("greeting", user, "Hello")
/// }
///
/// let flags = TestClient::new().set("greeting", "Hi").set_for("anna", "greeting", "Moin");
/// let (anna, ben) = (Subject::new("anna"), Subject::new("ben"));
/// assert_eq!(greeting(&flags, &anna), "Moin");
/// assert_eq!(greeting(&flags, &ben), "Hi");
///
/// flags.remove("greeting");
/// assert_eq!(greeting(&flags, &anna), "Hello"); // the default of the code under test
/// flags.set("greeting", "Hi").set_stale(true);
/// assert_eq!(flags.evaluate("greeting", &ben).freshness(), Freshness::Stale);
/// ```
///
/// What no flag can be is refused where it is set:
///
/// ```should_panic
/// # use pennon_client::testing::TestClient;
/// TestClient::new().set("two words", true); // no key of a flag
/// ```
#[derive(Clone)]
pub struct TestClient {
    client: Client,
    shared: Arc<Shared>,
    state: Arc<Mutex<State>>,
}

/// The snapshot does not age. Rules that test `$now` get the real time.
#[derive(Debug)]
struct Still;

impl Clock for Still {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn time_of_day(&self) -> Option<SystemTime> {
        Some(SystemTime::now())
    }
}

impl Default for TestClient {
    fn default() -> TestClient {
        TestClient::new()
    }
}

impl TestClient {
    /// Makes a client without any flag, ready and fresh.
    pub fn new() -> TestClient {
        TestClient::with_policy(StalePolicy::default())
    }

    /// The same with what to answer beyond the staleness bound.
    pub fn with_policy(policy: StalePolicy) -> TestClient {
        let state = State {
            version: 1,
            ..State::default()
        };
        TestClient::with_state(state, policy)
    }

    /// Makes a fresh client with the flags and rules of a snapshot file, of any environment. It takes the same bytes as
    /// [`ClientBuilder::bootstrap`](crate::ClientBuilder::bootstrap). Setting a flag replaces the file's, with all its rules.
    ///
    /// # Errors
    /// `is_settings()` if the bytes are not a snapshot.
    pub fn from_snapshot(bytes: impl AsRef<[u8]>) -> Result<TestClient, Error> {
        TestClient::from_snapshot_with_policy(bytes, StalePolicy::default())
    }

    /// The same with what to return beyond the staleness bound.
    ///
    /// # Errors
    /// As [`TestClient::from_snapshot`].
    pub fn from_snapshot_with_policy(
        bytes: impl AsRef<[u8]>,
        policy: StalePolicy,
    ) -> Result<TestClient, Error> {
        let state = State::from_snapshot(bytes.as_ref())?;
        Ok(TestClient::with_state(state, policy))
    }

    fn with_state(state: State, policy: StalePolicy) -> TestClient {
        let (recorder, waiting) = Recorder::with_capacity(
            Exposures::Automatic,
            Arc::new(crate::platform::clock::BootClock),
            CAPACITY_DEFAULT,
        );
        recorder.log_reads();
        let first = Report {
            endpoint: Endpoint::nowhere(),
            connected_since: Some(Duration::ZERO),
            held: None,
            freshness: None,
            polling: false,
            acknowledged: None,
            last_error: None,
            token_rejected: false,
            cache: None,
            exposures: Arc::new(recorder),
            counters: Counters::default(),
        };
        let endpoints = Arc::new([Endpoint::nowhere()]);
        let mut shared = Shared::new(Arc::new(Still), endpoints, policy, first);
        shared.collected = Some(Mutex::new(Collected {
            waiting: Some(waiting),
            ..Collected::default()
        }));
        let shared = Arc::new(shared);
        // Nobody listens: there is no background task that could end.
        let test = TestClient {
            client: Client::new(Arc::clone(&shared), None),
            shared,
            state: Arc::new(Mutex::new(state.clone())),
        };
        test.publish(&state);
        test
    }

    /// Sets what a flag gives everybody who was not given something else. A boolean, a number, a text
    /// or a JSON object.
    ///
    /// # Panics
    /// When the key is none that a flag can have, the value is of another type, or not of the type
    /// that the flag has for a subject.
    pub fn set(&self, flag: &str, value: impl Into<Value>) -> TestClient {
        let (flag, value) = (key(flag), value.into());
        self.change(move |state, at| {
            let flag = state.flags.entry(flag).or_default();
            (flag.value, flag.changed_at) = (Some(value), at);
        })
    }

    /// Sets what a flag gives one subject, by its key. If the flag was not set, everybody else gets
    /// `false`, 0, the empty text or the empty object.
    ///
    /// # Panics
    /// As [`TestClient::set`].
    pub fn set_for(&self, subject: &str, flag: &str, value: impl Into<Value>) -> TestClient {
        let (flag, value) = (key(flag), value.into());
        self.change(move |state, at| {
            let flag = state.flags.entry(flag).or_default();
            flag.by_subject.insert(subject.to_owned(), value);
            flag.changed_at = at;
        })
    }

    /// Has every evaluation of a flag ask for an exposure, as an experiment does, or `"track": true`.
    ///
    /// ```
    /// use pennon_client::testing::TestClient;
    /// use pennon_client::Subject;
    ///
    /// let flags = TestClient::new().set("similar-items", true).track("similar-items");
    /// let user = Subject::new("user-42").with("country", "DE");
    /// assert!(flags.is_enabled("similar-items", &user) && flags.is_enabled("similar-items", &user));
    /// let sent = flags.exposures(); // once, however often it is evaluated
    /// assert_eq!(sent.len(), 1);
    /// assert_eq!((sent[0].flag.as_str(), sent[0].subject_key.as_str()), ("similar-items", "user-42"));
    /// ```
    ///
    /// # Panics
    /// When the flag was not set.
    pub fn track(&self, flag: &str) -> TestClient {
        let flag = key(flag);
        self.change(move |state, at| match state.flags.get_mut(&flag) {
            Some(found) => (found.track, found.changed_at) = (true, at),
            None => panic!("{flag} was not set"),
        })
    }

    /// Returns the exposures that would have been sent to the nodes so far, oldest first. At most 8,192
    /// are kept between two calls.
    pub fn exposures(&self) -> Vec<ExposureEvent> {
        self.shared
            .collect()
            .map_or_else(Vec::new, |all| all.exposures.clone())
    }

    /// Returns the outcomes that were tracked so far, oldest first.
    pub fn outcomes(&self) -> Vec<OutcomeEvent> {
        self.shared
            .collect()
            .map_or_else(Vec::new, |all| all.outcomes.clone())
    }

    /// Returns the latest 10,000 reads, oldest first. Reads of all flags at once are not listed.
    ///
    /// ```
    /// use pennon_client::{Subject, testing::TestClient};
    /// let flags = TestClient::new();
    /// flags.is_enabled("new-search", &Subject::new("ada").with("country", "DE"));
    /// assert_eq!(flags.reads()[0].attributes["country"], "DE");
    /// ```
    pub fn reads(&self) -> Vec<Read> {
        self.shared.exposures.reads()
    }

    /// Removes a flag: it is evaluated as one that is not there.
    pub fn remove(&self, flag: &str) -> TestClient {
        self.change(|state, _| {
            // No flag has an invalid key.
            if let Ok(key) = FlagKey::try_from(flag) {
                state.flags.remove(&key);
                state.removed.insert(key);
            }
        })
    }

    /// Makes all answers STALE, or fresh again.
    pub fn set_stale(&self, stale: bool) -> TestClient {
        self.change(|state, _| state.stale = stale)
    }

    /// Returns the client, for code that wants one of its own.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Changes the flags at the next version and lets evaluations see it.
    fn change(&self, change: impl FnOnce(&mut State, u64)) -> TestClient {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.version += 1;
        let at = state.version;
        change(&mut state, at);
        self.publish(&state);
        drop(state);
        self.clone()
    }

    fn publish(&self, state: &State) {
        let held = match state.load() {
            Ok(snapshot) => Arc::new(state.hold(snapshot)),
            Err(why) => panic!("a flag cannot be set: {why}"),
        };
        self.shared.publish(Some(&held));
        self.shared.show(|report| {
            report.freshness = Some(held.freshness(Duration::ZERO).1);
            report.held = Some(held);
        });
    }
}

impl Deref for TestClient {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl std::fmt::Debug for TestClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TestClient").field(&self.client).finish()
    }
}

fn key(flag: &str) -> FlagKey {
    match FlagKey::try_from(flag) {
        Ok(key) => key,
        Err(why) => panic!("invalid flag key {flag:?}: {why}"),
    }
}
