//! Creates, changes and reads flags, targeting and other objects through the HTTP API.
//!
//! Use [`Admin`] in tools and scripts. To evaluate flags in a service, use [`Client`](crate::Client).
//!
//! # Create and enable a flag
//!
//! A flag has one definition, and a targeting policy in each environment. Both are JSON documents, which
//! `docs/reference/policies.md` describes. This program runs against `pennon dev`. It also needs the crates `serde_json`
//! and `tokio`, the latter with the features `macros` and `rt-multi-thread`.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use pennon_client::TcpConnector;
//! use pennon_client::admin::{Admin, Expected, Resource};
//! use pennon_client::serde_json::json;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), pennon_client::Error> {
//!     // With authentication on, pass a token with the editor role. The first request connects.
//!     let token = std::env::var("PENNON_TOKEN").ok();
//!     let admin = Admin::new(["http://127.0.0.1:7400"], token.as_deref(), Arc::new(TcpConnector))?;
//!
//!     let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
//!     match admin.put(&Resource::flag("dark-mode"), &flag, Expected::Absent).await {
//!         Ok(written) => println!("created at version {}", written.version),
//!         Err(error) if error.is_conflict() => println!("the flag already exists"),
//!         Err(error) => return Err(error),
//!     }
//!
//!     // Without targeting, an enabled boolean flag is true for everyone.
//!     let written = admin.enable("production", "dark-mode").await?;
//!     println!("enabled at version {}", written.version);
//!     Ok(())
//! }
//! ```
//!
//! List several nodes, so that requests go on when one fails. `https://` URLs need the feature `tls`.
//!
//! # Change targeting
//!
//! Read the policy, edit it, and write it back with the version that you read. The write fails with a conflict if
//! someone changed the policy in between.
//!
//! ```no_run
//! use pennon_client::serde_json;
//! # use pennon_client::admin::{Admin, Expected, Resource};
//! # async fn example(admin: Admin) -> Result<(), pennon_client::Error> {
//! let resource = Resource::policy("production", "dark-mode");
//! let mut policy = admin.get(&resource).await?;
//! let weights = serde_json::json!([{"variant": "on", "weight": 25}, {"variant": "off", "weight": 75}]);
//! policy.value["default"] = serde_json::json!({"rollout": {"weights": weights}});
//! admin.put(&resource, &policy.value, Expected::At(policy.version)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Handle errors
//!
//! [`Admin`] retries on other nodes for up to 15 seconds ([`Admin::with_timeout`]). Each write has an idempotency
//! key, so these retries never apply it twice. Membership changes are sent only once. If a node does not answer a
//! small read or write within a second, the next node gets it too.
//!
//! Check [`Error::outcome_unknown`] first: it is the only case in which a failed write may have been applied.
//!
//! ```no_run
//! # async fn example(admin: pennon_client::admin::Admin) {
//! match admin.enable("production", "dark-mode").await {
//!     Ok(written) => println!("enabled at version {}", written.version),
//!     Err(error) if error.outcome_unknown() => eprintln!("may be enabled; read the policy: {error}"),
//!     Err(error) if error.is_not_found() => eprintln!("no such flag or environment: {error}"),
//!     Err(error) if error.is_denied() => eprintln!("check the token: {error}"),
//!     Err(error) if error.is_retryable() => eprintln!("nothing changed; try again later: {error}"),
//!     Err(error) => eprintln!("failed with {:?}: {error}", error.code()),
//! }
//! # }
//! ```
//!
//! [`Error::is_invalid`] means that the node rejected the document, and [`Error::problem`] has the details.
//!
//! # Other tasks
//!
//! | To | Use |
//! |---|---|
//! | Turn a flag off, and wait until clients have the change | [`Admin::disable`] and [`Admin::with_ack`] |
//! | Write several objects atomically | [`Admin::changes`] |
//! | Give a reason, request approval, or send any other operation | [`Admin::call`] with a type from [`ops`] |
//! | Read a long list | [`Admin::call_all`], or [`Admin::call_pages`] for one page at a time |
//! | Name the author in the history | [`Admin::with_actor`] |
//! | Wait for a starting node, or wait out a rate limit | [`Admin::with_wait_for_node`], [`Admin::with_rate_limit_retries`] |
//! | Download a backup or metrics | [`Admin::download`] |

// Invariants: every write carries an idempotency key, so that sending it again is safe (I9); a response takes at
// most 160 times its length while it is read; nothing here is on the evaluation path.

mod attempts;
mod audit;
mod call;
mod cluster;
mod convert;
mod download;
mod evaluate;
mod history;
mod objects;
mod pages;
mod receipts;
mod settlement;
mod snapshot;
mod tokens;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, ETAG, HeaderName};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use pennon_evaluator::wire::{HEADER_NODE, HEADER_STALENESS_MS};
use pennon_evaluator::{Code, Version};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::attempts::{Limits, Pool, RawAnswer, Repeat};
use self::call::Accepted;
use crate::api::{Effect, Operation, ops};
use crate::error::Error;
use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::{self, Outgoing};

pub use self::audit::{Audit, AuditFilter, AuditLine, Moment};
pub use self::call::Response;
pub use self::evaluate::{Evaluation, EvaluationList, Explanation};
pub use self::history::{History, HistoryLine, Op};
pub use self::objects::{
    Change, ChangeWritten, ChangesWritten, Collection, Kind, Resource, Written,
};
pub use self::pages::{Page, Pages, Responses};
pub use self::receipts::{Ack, Delivery, EnvironmentStatus, FlagStatus, Receipts, Seen};
pub use self::snapshot::EnvironmentSnapshot;
pub use self::tokens::NewToken;
pub use crate::api::{
    Cluster, Expected, Laggard, LaggardState, LastChange, List, Member, MemberChanged, NodePart,
    Object, Replaced, Role, Trace,
};
#[doc(hidden)]
pub use crate::net::token::RenewedToken;

/// The header by which nodes recognize a retried write.
pub const HEADER_IDEMPOTENCY_KEY: &str = "Idempotency-Key";
/// The header by which a node says that no other attempt of a write can get another outcome or more warnings.
#[doc(hidden)]
pub const HEADER_FINAL: &str = "pennon-final";

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
/// The longest time that can be set; about a year, so that instants do not overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Paths of changes that no node knows again: they are not sent twice, or the second would be refused because
/// the first was done.
const NOT_REMEMBERED: [&str; 2] = ["/v1/cluster/members/", "/v1/cluster:transfer-leader"];

/// Reads and writes flags and other objects through any node. The [module](self) has a complete example.
///
/// It keeps connections open, goes to another node when one cannot be reached, and sends a write
/// again only where that is safe. Cloning is cheap; clones share the connections.
///
/// ```no_run
/// use std::sync::Arc;
/// use pennon_client::TcpConnector;
/// use pennon_client::admin::{Admin, Expected, Resource};
/// use pennon_client::serde_json::json;
/// # async fn example() -> Result<(), pennon_client::Error> {
/// let urls = ["http://127.0.0.1:7400", "http://127.0.0.1:7401"];
/// let admin = Admin::new(urls, None, Arc::new(TcpConnector))?;
/// let flag = json!({"key": "dark", "type": "boolean", "variants": {"on": true, "off": false},
///     "off_variant": "off"});
/// let first = admin.put(&Resource::flag("dark"), &flag, Expected::Absent).await?;
/// // Refused: it exists by now.
/// let refusal = admin.put(&Resource::flag("dark"), &flag, Expected::Absent).await.unwrap_err();
/// assert!(refusal.is_conflict() && !refusal.outcome_unknown());
/// admin.delete(&Resource::flag("dark"), Expected::At(first.version)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Admin {
    pool: Arc<Pool>,
    token: Option<HeaderValue>,
    renewed_token: Option<RenewedToken>,
    limits: Limits,
    ack: Option<Ack>,
    awaits_settlement: bool,
    stale: bool,
    actor: Option<HeaderValue>,
    retries_rate_limits: bool,
}

/// A successful response to [`Admin::request`].
#[derive(Clone, Debug)]
pub struct Answer {
    status: u16,
    headers: HeaderMap,
    version: Option<Version>,
    body: Value,
    endpoint: Option<Endpoint>,
}

impl Answer {
    /// Returns the status, below 400.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Returns the version at which the answer was decided (`Pennon-Version`).
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// Returns how stale the answering node was at most (`Pennon-Staleness-Ms`).
    pub fn staleness(&self) -> Option<Duration> {
        let ms = self.header(HEADER_STALENESS_MS)?.parse().ok()?;
        Some(Duration::from_millis(ms))
    }

    /// Returns the name of the answering node (`Pennon-Node`).
    pub fn node(&self) -> Option<&str> {
        self.header(HEADER_NODE)
    }

    /// Returns the entity tag, with its quotes.
    pub fn etag(&self) -> Option<&str> {
        self.header(ETAG.as_str())
    }

    /// Returns any header, by name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the endpoint that answered.
    pub fn endpoint(&self) -> Option<&Endpoint> {
        self.endpoint.as_ref()
    }

    /// Returns the body; `null` when there is none. A body that is not JSON is a string.
    pub fn body(&self) -> &Value {
        &self.body
    }

    /// Returns the body without copying it.
    pub fn into_body(self) -> Value {
        self.body
    }

    /// Reads the body as a type.
    ///
    /// # Errors
    /// When it has another shape.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.body).map_err(|e| unexpected(&e))
    }
}

impl Admin {
    /// Creates a client for these nodes. Nothing is sent yet.
    ///
    /// `token` can be `None` while authentication is off. For `connector`, pass [`TcpConnector`](crate::TcpConnector),
    /// or a [`ProxyConnector`](crate::ProxyConnector) to go through an HTTP proxy.
    ///
    /// # Errors
    /// When a URL or the token is malformed; see [`Endpoint::parse`].
    pub fn new<I>(
        urls: I,
        token: Option<&str>,
        connector: Arc<dyn Connector>,
    ) -> Result<Admin, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        let endpoints = Endpoint::parse_all(urls)?;
        let limits = Limits {
            timeout: TIMEOUT_DEFAULT,
            connect: CONNECT_TIMEOUT,
            attempts_max: None,
            allows_slow_body: false,
            allows_hedging: true,
            staleness_max: None,
        };
        let token = token.map(http1::bearer).transpose()?;
        let pool = Arc::new(Pool::new(endpoints, connector));
        Ok(Admin {
            pool,
            token,
            renewed_token: None,
            limits,
            ack: None,
            awaits_settlement: false,
            stale: false,
            actor: None,
            retries_rate_limits: false,
        })
    }

    /// Allows reads and evaluations from a node with any lag, for use while the cluster has no quorum.
    /// A request's own `consistency` parameter takes precedence. See [`Admin::staleness`].
    ///
    /// ```
    /// use std::sync::Arc;
    /// use pennon_client::{TcpConnector, admin::Admin};
    /// let admin = Admin::new(["http://127.0.0.1:7400"], None, Arc::new(TcpConnector))?;
    /// let admin = admin.with_stale_reads();
    /// assert_eq!(admin.staleness(), None); // Nothing was asked yet.
    /// # Ok::<(), pennon_client::Error>(())
    /// ```
    #[must_use]
    pub fn with_stale_reads(mut self) -> Admin {
        self.stale = true;
        self
    }

    /// How far any answer so far may have lagged behind the cluster, at most.
    pub fn staleness(&self) -> Option<Duration> {
        self.pool.staleness()
    }

    /// A node that follows its leader lags by less.
    #[doc(hidden)]
    pub const LAG_MAX: Duration = attempts::LAG_MAX;

    /// Whether any response came from a node that had lost its leader.
    #[doc(hidden)]
    pub fn has_lagged(&self) -> bool {
        self.staleness().is_some_and(|lag| lag > Self::LAG_MAX)
    }

    /// Trusts the certificates in this PEM text for `https://` nodes, in the place of those that the
    /// operating system trusts.
    ///
    /// # Errors
    /// When it holds no certificate.
    #[cfg(feature = "tls")]
    pub fn with_root_certificate(self, pem: &[u8]) -> Result<Admin, Error> {
        self.with_root_certificate_from(pem, None)
    }

    /// The same for the content of a file, which is read again after a failed handshake.
    #[cfg(feature = "tls")]
    #[doc(hidden)]
    pub fn with_root_certificate_from(
        self,
        pem: &[u8],
        file: Option<&std::path::Path>,
    ) -> Result<Admin, Error> {
        use crate::net::tls::{Roots, Tls};
        let tls = Tls::trusting(vec![Roots::new(pem.to_vec(), file)])?;
        let pool = Arc::new(self.pool.trusting(&tls));
        Ok(Admin { pool, ..self })
    }

    /// Makes every write wait until nodes or clients have it, up to the timeout and for at most a minute.
    /// The response's `delivery` has the result. The write stays applied even if the wait times out.
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// use pennon_client::admin::Ack;
    /// let waiting = admin.with_ack(Ack::Delivered);
    /// let written = waiting.disable("production", "checkout.new-ui").await?;
    /// match written.delivery {
    ///     Some(delivery) if delivery.complete => println!("everybody has version {}", written.version),
    ///     Some(delivery) => println!("missing: {:?}", delivery.missing().collect::<Vec<_>>()),
    ///     None => println!("the node did not say"),
    /// }
    /// // Refused as it would be without: there is no such flag.
    /// assert!(waiting.disable("production", "chekout").await.is_err_and(|error| error.is_not_found()));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_ack(mut self, ack: Ack) -> Admin {
        self.ack = Some(ack);
        self.awaits_settlement = false;
        self
    }

    /// Sets how long a request may take, all attempts together; 15 s unless set. A request that
    /// waits on the node (`?timeout=`, `?wait=`) needs more than it waits.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Admin {
        self.limits.timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Sets how many attempts a request gets, on all endpoints together; three per endpoint
    /// unless set, never less than one. Unless it is set, a kill switch that has reached a node is tried until the timeout.
    #[must_use]
    pub fn with_attempts_max(mut self, attempts_max: u32) -> Admin {
        self.limits.attempts_max = Some(attempts_max.max(1));
        self
    }

    /// Waits for a node that is still starting: a request is retried until the timeout, not for a number of attempts.
    #[must_use]
    pub fn with_wait_for_node(self) -> Admin {
        self.with_attempts_max(u32::MAX)
    }

    /// Makes idempotency keys and pauses repeatable, for simulations. Two clients with one seed
    /// would use the same keys.
    #[must_use]
    pub fn with_seed(self, seed: u64) -> Admin {
        self.pool.reseed(seed);
        self
    }

    /// Sends a request that has no type for [`Admin::call`]. `path` begins with a slash and may have a query; keys in it are encoded
    /// by the caller ([`Resource::path`] does). A write without an `Idempotency-Key` gets one. A change of
    /// members, which nodes do not know again, is sent once.
    ///
    /// # Errors
    /// Every answer of 400 and above, and no answer at all. See [`Error::outcome_unknown`].
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Option<&Value>,
    ) -> Result<Answer, Error> {
        let effect = if method.is_safe() {
            Effect::Read
        } else if NOT_REMEMBERED.iter().any(|begin| path.starts_with(begin)) {
            Effect::Membership
        } else {
            Effect::Action
        };
        let body = body.map(|body| body.to_string().into());
        let outgoing = self.outgoing(method, path, headers, body)?;
        Ok(self.answer(self.exchange(outgoing, effect).await?.raw))
    }

    /// Posts bytes once, with exactly these headers, and returns whatever a node answers. The timeout bounds silence.
    ///
    /// # Errors
    /// No answer. See [`Error::outcome_unknown`].
    #[doc(hidden)]
    pub async fn forward(
        &self,
        path: String,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Bytes), Error> {
        let outgoing = Outgoing {
            method: Method::POST,
            path,
            headers,
            body,
        };
        let raw = self
            .pool
            .send(
                &outgoing,
                Repeat::Never,
                Limits {
                    allows_slow_body: true,
                    ..self.limits
                },
            )
            .await?;
        Ok((raw.status, raw.headers, raw.body))
    }

    async fn exchange(&self, mut outgoing: Outgoing, effect: Effect) -> Result<Accepted, Error> {
        let remembered = matches!(effect, Effect::Write | Effect::Action);
        let keyed = outgoing.headers.contains_key(HEADER_IDEMPOTENCY_KEY);
        if remembered && !keyed {
            let key = self.pool.random_key();
            let key = HeaderValue::from_str(&key).map_err(|e| Error::settings(e.to_string()))?;
            let name = HeaderName::from_static("idempotency-key");
            outgoing.headers.insert(name, key); // I9: one key for all attempts
        }
        let key = outgoing.headers.get(HEADER_IDEMPOTENCY_KEY);
        let key = key.and_then(|key| key.to_str().ok());
        let repeat = match effect {
            Effect::Read => Repeat::Safe,
            _ => Repeat::of(&outgoing.method, key.is_some() && remembered),
        };
        let deadline = Instant::now() + self.limits.timeout;
        let result = match self.pool.send(&outgoing, repeat, self.limits).await {
            Ok(raw) if repeat == Repeat::Keyed => Ok(self.wait_on(&outgoing, raw, deadline).await),
            result => result,
        };
        let result = match result {
            Ok(raw) if self.awaits_settlement && effect == Effect::Write => {
                // Boxed, so that the future of every other request stays small.
                Ok(Box::pin(self.settle(&outgoing, raw)).await)
            }
            result => result,
        };
        match (result.and_then(|raw| self.accepted(raw)), key) {
            (Ok(raw), key) => Ok(Accepted::new(raw, repeat, key)),
            (Err(error), Some(key)) => Err(error.for_write(key)),
            (Err(error), None) => Err(error),
        }
    }

    /// A node has a part of the time, in case it is one that hangs. Where it did not see the end of what a write
    /// waits for in that, or was asked only for the commit, the same write asks again.
    async fn wait_on(
        &self,
        outgoing: &Outgoing,
        mut raw: RawAnswer,
        deadline: Instant,
    ) -> RawAnswer {
        let least = (self.limits.timeout / 10).max(attempts::ATTEMPT_MIN);
        if let Some(ack) = raw.skipped_ack.take()
            && raw.status == StatusCode::OK
        {
            let Some(next) = self.ask_again(outgoing, deadline).await else {
                // Without a `delivery`, the caller would take the wait for a success.
                let why = "no node responded to the wait";
                let failed =
                    json!({"delivery": {"for": ack, "complete": false, "unconfirmed": why}});
                raw.take_delivery(failed.to_string().as_bytes(), false);
                return raw;
            };
            raw.take_delivery(&next.body, next.out_of_time);
        }
        while raw.out_of_time
            && receipts::is_incomplete(&raw.body)
            && deadline.saturating_duration_since(Instant::now()) >= least
            // What was written stands, also if this fails.
            && let Some(next) = self.ask_again(outgoing, deadline).await
        {
            raw.take_delivery(&next.body, next.out_of_time);
        }
        raw
    }

    /// Repeats a committed write for its wait, which runs on one node at a time.
    async fn ask_again(&self, outgoing: &Outgoing, deadline: Instant) -> Option<RawAnswer> {
        let limits = Limits {
            timeout: deadline.saturating_duration_since(Instant::now()),
            allows_hedging: false,
            ..self.limits
        };
        let answer = self.pool.send(outgoing, Repeat::Keyed, limits).await;
        answer.ok().filter(|answer| answer.status.is_success())
    }

    fn outgoing(
        &self,
        method: Method,
        path: &str,
        mut headers: HeaderMap,
        body: Option<Bytes>,
    ) -> Result<Outgoing, Error> {
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        let renewed = self.renewed_token.as_ref().and_then(RenewedToken::current);
        let renewed = renewed.as_deref().map(http1::bearer).transpose()?;
        if let Some(token) = renewed.or_else(|| self.token.clone()) {
            headers.insert(AUTHORIZATION, token);
        }
        if self.stale {
            let name = HeaderName::from_static("pennon-consistency");
            headers.insert(name, HeaderValue::from_static("stale"));
        }
        if body.is_some() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let body = body.unwrap_or_default();
        let path = path.to_owned();
        Ok(Outgoing {
            method,
            path,
            headers,
            body,
        })
    }

    /// Turns a refusal into the error that it is.
    fn accepted(&self, raw: RawAnswer) -> Result<RawAnswer, Error> {
        match Error::unless_accepted(raw.status, &raw.headers, &raw.body) {
            Some(error) => Err(self.at(&raw, error)),
            None => Ok(raw),
        }
    }

    fn at(&self, raw: &RawAnswer, error: Error) -> Error {
        match self.pool.endpoint(raw.endpoint) {
            Some(endpoint) => error.at(endpoint),
            None => error,
        }
    }

    /// Reads a body as a type, without a tree of all of it in between.
    fn read<T: DeserializeOwned>(&self, raw: &RawAnswer) -> Result<T, Error> {
        let json: &[u8] = match raw.status {
            StatusCode::NOT_MODIFIED => b"null",
            _ => &raw.body,
        };
        serde_json::from_slice(json).map_err(|e| self.at(raw, unexpected(&e)))
    }

    fn answer(&self, raw: RawAnswer) -> Answer {
        let text = || Value::String(String::from_utf8_lossy(&raw.body).into_owned());
        let body = match raw.body.is_empty() {
            true => Value::Null,
            false => serde_json::from_slice(&raw.body).unwrap_or_else(|_| text()),
        };
        Answer {
            status: raw.status.as_u16(),
            version: http1::version_of(&raw.headers),
            headers: raw.headers,
            body,
            endpoint: self.pool.endpoint(raw.endpoint).cloned(),
        }
    }
}

impl RawAnswer {
    /// Takes the result of a later wait for the same write, and keeps the warnings.
    fn take_delivery(&mut self, later: &[u8], out_of_time: bool) {
        if let Some(body) = receipts::with_later_delivery(&self.body, later) {
            self.body = body.into();
        }
        self.out_of_time = out_of_time;
    }
}

fn unexpected(error: &serde_json::Error) -> Error {
    Error::protocol(format!("unexpected response format: {error}"))
        .with_code(Code::UnexpectedResponse)
}

/// The most common requests.
impl Admin {
    /// Reads one object, linearizably.
    ///
    /// # Errors
    /// `is_not_found()`, or as [`Admin::request`].
    pub async fn get(&self, resource: &Resource) -> Result<Object, Error> {
        self.typed(ops::GetObject::new(&resource.into())).await
    }

    /// Lists objects by key: the first thousand. [`Admin::pages`] goes on from there.
    ///
    /// # Errors
    /// As [`Admin::request`].
    pub async fn list(&self, collection: &Collection) -> Result<List, Error> {
        self.typed(collection.list()).await
    }

    /// Creates or replaces an object.
    ///
    /// # Errors
    /// `is_conflict()` when the expectation does not hold, `is_invalid()` when the value does not,
    /// or as [`Admin::request`].
    pub async fn put(
        &self,
        resource: &Resource,
        value: &Value,
        expected: Expected,
    ) -> Result<Written, Error> {
        self.typed(ops::PutObject::new(&resource.into(), value).expecting(expected))
            .await
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// `is_conflict()` when the expectation does not hold, `is_invalid()` when it is still in use,
    /// or as [`Admin::request`].
    pub async fn delete(&self, resource: &Resource, expected: Expected) -> Result<Written, Error> {
        self.typed(ops::DeleteObject::new(&resource.into()).expecting(expected))
            .await
    }

    /// Switches a flag on in an environment.
    ///
    /// # Errors
    /// `is_not_found()`, or as [`Admin::request`].
    pub async fn enable(&self, environment: &str, flag: &str) -> Result<Written, Error> {
        self.typed(ops::EnableFlag::new(environment, flag)).await
    }

    /// Switches a flag off in an environment: the kill switch.
    ///
    /// # Errors
    /// `is_not_found()`, or as [`Admin::request`].
    pub async fn disable(&self, environment: &str, flag: &str) -> Result<Written, Error> {
        self.typed(ops::DisableFlag::new(environment, flag)).await
    }

    /// Makes changes that happen together or not at all, in several environments if need be.
    ///
    /// # Errors
    /// `is_conflict()` when one of the expectations does not hold, `is_not_found()` when something is
    /// to be deleted that is not there, `is_invalid()` when a value is not valid or the list is empty,
    /// or as [`Admin::request`]. Nothing of it happened then.
    ///
    /// ```no_run
    /// use pennon_client::serde_json;
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// use pennon_client::Version;
    /// use pennon_client::admin::{Change, Resource};
    /// let on = serde_json::json!({"enabled": true, "default": {"variant": "on"}});
    /// let put = |environment: &str| Change::put(Resource::policy(environment, "dark"), on.clone());
    /// let written = admin.changes(&[put("staging"), put("production")]).await?;
    /// println!("both at version {}", written.version);
    /// // Refused, both: one of them exists by now.
    /// let again = [put("staging"), put("production").expecting(Version::ZERO)];
    /// assert!(admin.changes(&again).await.is_err_and(|error| error.is_conflict()));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn changes(&self, changes: &[Change]) -> Result<ChangesWritten, Error> {
        let body = Value::Array(changes.iter().map(Change::to_json).collect());
        self.typed(ops::PostChanges::new(&body)).await
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Bodies that take the most memory for their length.
    fn swollen() -> Vec<String> {
        const LEN: usize = 64 << 10;
        let nested = |open: &str, close: &str| open.repeat(120) + "0" + &close.repeat(120);
        let parts = [
            "0".to_owned(),
            "[0]".to_owned(),
            r#"{"":0}"#.to_owned(),
            nested("[", "]"),
            nested(r#"{"":"#, "}"),
        ];
        let list = |part: String| vec![part.as_str(); LEN / (part.len() + 1)].join(",");
        parts.map(|part| format!("[{}]", list(part))).into()
    }

    /// Reads an answer, which takes no more than the head of this file says.
    #[track_caller]
    fn bounded(raw: &RawAnswer, read: impl FnOnce(RawAnswer)) {
        let (answer, len) = (raw.clone(), raw.body.len() as u64);
        let held = allocation_counter::measure(|| read(answer)).bytes_max;
        let held_max = 160 * len + (8 << 10);
        let head = String::from_utf8_lossy(&raw.body[..64]);
        assert!(held <= held_max, "{held} bytes, not {held_max}: {head}");
    }

    #[test]
    fn a_read_answer_takes_a_multiple_of_its_length() {
        let admin = Admin::new(["http://n1:1"], None, Arc::new(crate::TcpConnector)).unwrap();
        let decided = r#""updated_at":"t","updated_by":"a""#;
        for value in swollen() {
            let object = format!(r#"{{"key":"f","version":7,"value":{value}}}"#);
            let line = format!(
                r#"{{"kind":"flag","key":"f","version":7,{decided},"before":{value},"value":{value},
                    "after":{value}}}"#
            );
            let evaluation = format!(
                r#"{{"flag":"f","enabled":true,"value":{value},"config_version":7,"reason":"SPLIT",
                    "detail":{value}}}"#
            );
            let list = |item: &str| format!(r#"{{"items":[{item}],"version":7}}"#);
            let problem = format!(r#"{{"detail":"d","current":{value}}}"#);
            bounded_as::<Object>(&admin, 200, &object);
            bounded_as::<List>(&admin, 200, &list(&object));
            bounded_as::<History>(&admin, 200, &list(&line));
            bounded_as::<Audit>(&admin, 200, &list(&line));
            bounded_as::<Evaluation>(&admin, 200, &evaluation);
            bounded_as::<EvaluationList>(&admin, 200, &list(&evaluation));
            bounded_as::<Object>(&admin, 409, &problem);
        }
    }

    /// Reads an answer as JSON and as a type.
    #[track_caller]
    fn bounded_as<T: DeserializeOwned>(admin: &Admin, status: u16, body: &str) {
        let raw = RawAnswer {
            status: StatusCode::from_u16(status).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::from(body.to_owned()),
            endpoint: 0,
            out_of_time: false,
            skipped_ack: None,
        };
        bounded(&raw, |raw| {
            drop(admin.accepted(raw).map(|raw| admin.answer(raw)))
        });
        bounded(&raw, |raw| {
            let read = admin.accepted(raw).and_then(|raw| admin.read::<T>(&raw));
            assert_eq!(read.is_ok(), status < 400, "{:?}", read.err());
        });
    }
}
