//! Decides feature flags inside the application, from a streamed and verified snapshot.
//!
//! ```text
//!   Pennon nodes            background task                           your threads
//!  ┌──────┐  hello, snapshot,  ┌───────────┐  swap   ┌──────────┐  load   ┌─────────────────────┐
//!  │ n1   ├──delta, heartbeat─►│  session  ├────────►│  state   │◄────────┤ is_enabled(flag, &s) │
//!  │ n2   │  (one of them)     │ (decides) │         │ + proof  │         │ evaluate, pin, …     │
//!  │ n3   │◄───────────────────┤           │         └──────────┘         └─────────────────────┘
//!  └──────┘  since=V, cluster  └───────────┘
//! ```
//!
//! The state held only ever moves to a later version, whichever node it comes from, and every
//! snapshot and delta is checked against its digest. Each message also proves up to when the state
//! was the newest one; an evaluation is FRESH only if that proof is within the staleness bound at
//! the moment of the evaluation, by a monotonic clock that runs during suspend. When no node can be
//! reached the last good state goes on answering, marked STALE, or gives way to the caller's
//! default; [`StalePolicy`] and the flag's own `on_stale` say which.
//!
//! ```no_run
//! use pennon_client::{Client, Subject};
//! # async fn example() -> Result<(), pennon_client::Error> {
//! let urls = ["http://10.0.0.1:7400", "http://10.0.0.2:7400"];
//! let flags = Client::builder(urls).environment("production").connect().await?;
//! let user = Subject::new("user-42").with("country", "DE");
//! if flags.is_enabled("checkout.new-ui", &user) { /* … */ }
//! flags.close().await;
//! # Ok(()) }
//! ```
//!
//! It needs a tokio runtime (features `macros` and `rt-multi-thread` for `#[tokio::main]`), unless it is a
//! [`BlockingClient`]. Without a node:
//!
//! ```
//! use pennon_client::{Client, Reason, Subject};
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! // Nobody listens on port 1, so this client stays without a state.
//! let flags = Client::builder(["http://127.0.0.1:1"]).environment("production").start()?;
//! let user = Subject::new("user-42").with("country", "DE").with("app_version", "2.4.1");
//! assert_eq!(flags.bool("checkout.new-ui", &user, true), true); // the default given here
//! assert_eq!(flags.evaluate("checkout.new-ui", &user).reason(), Reason::NotReady);
//!
//! // A description that cannot work is refused before anything is sent.
//! let refusal = Client::builder(["ftp://127.0.0.1"]).environment("production").start();
//! assert!(refusal.unwrap_err().is_settings());
//! # Ok::<(), pennon_client::Error>(()) }).unwrap();
//! ```
//!
//! [`testing`] is for application tests and [`admin`] for writes. The feature `openfeature` adds an
//! OpenFeature provider.
//!
//! Source layers, lowest first: `platform`, `net`, `snapshot`, `cache` and `exposures`, `eval` (what applications
//! call), `transport` (the background task), `builder`. The logic without IO is in `pennon-client-core`.

pub mod admin;
pub mod api;
mod blocking;
mod builder;
mod cache;
mod eval;
mod exposures;
mod net;
#[cfg(feature = "openfeature")]
pub mod openfeature;
mod platform;
mod snapshot;
#[cfg(test)]
#[path = "../tests/client/common/states.rs"]
mod states;
pub mod testing;
mod transport;

pub use blocking::BlockingClient;
pub use builder::{CONNECT_DEADLINE_DEFAULT, ClientBuilder};
pub use cache::{CacheFault, CacheStatus, CacheWarning};
pub use error::{Error, Problem};
pub use eval::evaluation::{Evaluation, Page, Reason, StalePolicy};
pub use eval::flags::{Client, Pinned};
pub use eval::status::{Status, StatusWatch};
pub use exposures::{
    EXPOSURE_WINDOW, ExposureCounters, ExposureEvent, Exposures, Flushed, OutcomeEvent,
};
pub use net::endpoint::{Connecting, Connector, ENDPOINTS_MAX, Endpoint, Io, TcpConnector};
pub use net::proxy::ProxyConnector;
#[doc(hidden)]
pub use pennon_client_core::broken;
#[doc(hidden)]
pub use pennon_client_core::compat;
use pennon_client_core::{error, session};
pub use pennon_evaluator::{
    Attribute, AttributeValue, Code, Detail, FlagKey, Freshness, IntoAttribute,
    Reason as DecidedReason, Scalar, Subject, TokenKind, ValueRef, ValueType, Version,
};
pub use platform::clock::{BootClock, CLOCK_ERROR_MAX, Clock};
pub use platform::text_file::read_text;
pub use session::{Counters, Polling};
pub use snapshot::changes::{Change, Changes};
pub use snapshot::held::Source;
