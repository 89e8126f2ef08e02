//! Who has a version: what a write waited for, and what nodes say of an environment or a flag.
//!
//! What must hold: an answer that is not complete says so and names who is missing; a word that this
//! release does not know is kept, and counts as missing (I8).
//!
//! Left out: sending receipts, which is what [`crate::Client`] does by itself.

use std::time::Duration;

use pennon_evaluator::Version;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::Admin;
use crate::api::{self, Laggard, LaggardState, LastChange, NodePart, ops};
use crate::error::Error;

/// The longest time that a node lets a write wait.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// What a write waits for, beyond the commit that every write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// Every node that answers has applied it.
    Applied,
    /// Every connected client has sent a receipt. One that is reconnecting may still serve the old value as `FRESH`;
    /// [`Admin::with_ack_settled`] also waits for that.
    Delivered,
}

impl Ack {
    /// Returns what tells a node to wait, as part of a query; `timeout` is how long its caller waits.
    ///
    /// ```
    /// use std::time::Duration;
    /// use pennon_client::admin::Ack;
    /// assert_eq!(Ack::Applied.query(Duration::from_secs(10)), "ack=applied&timeout=9000ms");
    /// // Refused by nodes, and therefore not said: more than a minute.
    /// assert_eq!(Ack::Delivered.query(Duration::MAX), "ack=delivered&timeout=60000ms");
    /// ```
    pub fn query(self, timeout: Duration) -> String {
        let word = match self {
            Ack::Applied => "applied",
            Ack::Delivered => "delivered",
        };
        // The answer must be here before it is given up.
        let within = timeout.min(2 * WAIT_MAX).mul_f64(0.9).min(WAIT_MAX);
        format!("ack={word}&timeout={}ms", within.as_millis())
    }
}

/// Whether the answer to a write says that it was waited for somebody who does not have it yet.
pub(super) fn is_incomplete(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Complete {
        complete: bool,
    }
    #[derive(Deserialize)]
    struct Answer {
        delivery: Option<Complete>,
    }
    let answer: Result<Answer, _> = serde_json::from_slice(body);
    answer.is_ok_and(|answer| answer.delivery.is_some_and(|delivery| !delivery.complete))
}

/// The first response to a write, with the receipts of a later one. Only the first has the warnings about what the write changed.
pub(super) fn with_later_delivery(first: &[u8], later: &[u8]) -> Option<String> {
    let mut first: Map<String, Value> = serde_json::from_slice(first).ok()?;
    let mut later: Map<String, Value> = serde_json::from_slice(later).ok()?;
    first.insert("delivery".into(), later.remove("delivery")?);
    Some(Value::Object(first).to_string())
}

/// Who has a version.
///
/// ```
/// use pennon_client::serde_json;
/// use pennon_client::admin::{Delivery, LaggardState};
/// let said = r#"{"complete": false, "connected": 2, "acknowledged": 1, "unnamed": 0,
///     "laggards": [{"id": "cart-7", "environment": "production", "node": "n2", "version": 40,
///         "last_seen_ms": 900, "state": "connected", "fresh_for_ms": 4100}],
///     "laggards_total": 1, "settled_in_ms": 4100,
///     "nodes": [{"name": "n1", "answers": true, "applied": true, "connected": 2}]}"#;
/// let said: Delivery = serde_json::from_str(said)?;
/// assert!(!said.complete);
/// assert_eq!((said.laggards[0].id.as_str(), &said.laggards[0].state), ("cart-7", &LaggardState::Connected));
///
/// // Refused: a laggard without a name.
/// assert!(serde_json::from_str::<Delivery>(r#"{"complete": true, "laggards": [{}]}"#).is_err());
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "api::WriteDelivery")]
pub struct Delivery {
    /// Whether every node has applied it and everybody who is connected has said so. Of a write that
    /// waited for [`Ack::Applied`]: whether every node has applied it. After [`Admin::with_ack_settled`]: whether it
    /// is settled.
    pub complete: bool,
    /// How many evaluators with a name are connected.
    pub connected: u64,
    /// How many of those have acknowledged the version.
    pub acknowledged: u64,
    /// How many streams have no name; nothing is known of them.
    pub unnamed: u64,
    /// Who may still act on an older state, those who are connected first; a thousand at most.
    pub laggards: Vec<Laggard>,
    /// How many there are.
    pub laggards_total: u64,
    /// The members of the cluster.
    pub nodes: Vec<NodePart>,
    /// After so long nobody acts on an older state as if it were fresh. `None` when the write waited for
    /// nodes only.
    pub settled_in: Option<Duration>,
}

/// Who has a version of an environment.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "api::Receipts")]
pub struct Receipts {
    /// The environment.
    pub environment: String,
    /// The version that was asked about.
    pub version: Version,
    /// Who has it.
    pub delivery: Delivery,
}

/// How an environment is.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "api::EnvironmentStatus")]
pub struct EnvironmentStatus {
    /// The environment.
    pub environment: String,
    /// The version of the node that answers.
    pub version: Version,
    /// The version at which the environment last changed; the counts are about that.
    pub changed_at: Version,
    /// The digest of what is served.
    pub digest: String,
    /// How stale an answer may be that is called fresh.
    pub staleness_bound: Option<Duration>,
    /// Who has it; `complete` says nothing here.
    pub delivery: Delivery,
}

/// How a flag is in an environment.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "api::FlagStatus")]
pub struct FlagStatus {
    /// The flag.
    pub flag: String,
    /// The environment.
    pub environment: String,
    /// Whether it is switched on.
    pub enabled: bool,
    /// The version at which it last changed there; the counts are about that.
    pub config_version: Version,
    /// How often each variant was seen there, ever; `None` while the node cannot tell.
    pub exposures: Option<Vec<Seen>>,
    /// Who changed it last; `None` when the history has that no more.
    pub last_change: Option<LastChange>,
    /// Who has it; `complete` says nothing here.
    pub delivery: Delivery,
}

/// How often a variant was seen.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "api::ExposureCount")]
pub struct Seen {
    /// The variant.
    pub variant: String,
    /// The experiment that gave it, if one did.
    pub experiment: Option<String>,
    /// Accepted exposures, each counted once.
    pub count: u64,
}

impl Delivery {
    /// Returns the names of those who are connected, or may be, and do not have it. Who is disconnected is not
    /// among them: nobody can tell it anything, and `fresh_for` says how long it may not know that.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        let counts = |one: &&Laggard| one.state != LaggardState::Disconnected;
        self.laggards
            .iter()
            .filter(counts)
            .map(|one| one.id.as_str())
    }
}

impl Admin {
    /// Asks who has a version of an environment, the newest if none is named; waits for everybody at most for
    /// `wait`, which is a minute at most.
    ///
    /// # Errors
    /// `is_not_found()` when there is no such environment, or as [`Admin::request`].
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// use std::time::Duration;
    /// let written = admin.disable("production", "checkout.new-ui").await?;
    /// let wait = Duration::from_secs(5);
    /// let receipts = admin.receipts("production", Some(written.version), wait).await?;
    /// for missing in receipts.delivery.missing() {
    ///     println!("{missing} does not have it yet");
    /// }
    /// // Refused: there is no such environment.
    /// let refused = admin.receipts("prodction", None, Duration::ZERO).await;
    /// assert!(refused.is_err_and(|error| error.is_not_found()));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn receipts(
        &self,
        environment: &str,
        version: Option<Version>,
        wait: Duration,
    ) -> Result<Receipts, Error> {
        self.typed(
            ops::GetReceipts::new(environment)
                .wait(wait)
                .version(version),
        )
        .await
    }

    /// Asks how an environment is and who has its last change.
    ///
    /// # Errors
    /// `is_not_found()`, or as [`Admin::request`].
    pub async fn environment_status(&self, environment: &str) -> Result<EnvironmentStatus, Error> {
        self.typed(ops::GetStatus::new(environment)).await
    }

    /// Asks how a flag is in an environment, who changed it last, and who has that.
    ///
    /// # Errors
    /// `is_not_found()`, or as [`Admin::request`].
    pub async fn flag_status(&self, environment: &str, flag: &str) -> Result<FlagStatus, Error> {
        self.typed(ops::GetFlagStatus::new(environment, flag)).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_is_missing_is_named_but_not_who_cannot_be_told() {
        let laggard = |id: &str, state: &str| json!({"id": id, "state": state});
        let said = json!({"complete": false, "laggards": [laggard("a", "connected"),
            laggard("b", "disconnected"), laggard("c", "node-unreachable"), laggard("d", "asleep")]});
        let said = Delivery::deserialize(said).unwrap();
        assert_eq!(said.missing().collect::<Vec<_>>(), ["a", "c", "d"]);
        assert_eq!(said.laggards[3].state, LaggardState::Other("asleep".into()));
        assert_eq!((said.settled_in, said.laggards[0].fresh_for), (None, None));
        // Nothing said is nothing complete.
        assert!(!Delivery::deserialize(json!({})).unwrap().complete);
    }

    #[test]
    fn a_later_response_adds_its_receipts_and_drops_no_warning() {
        let first = br#"{"warnings":["w"],"delivery":{"complete":false}}"#;
        let later = br#"{"delivery":{"complete":true}}"#;
        assert_eq!(
            with_later_delivery(first, later).unwrap(),
            json!({"warnings": ["w"], "delivery": {"complete": true}}).to_string()
        );
    }
}
