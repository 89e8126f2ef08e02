//! The Rust client for Pennon. It streams a snapshot of your feature flags and evaluates them inside your process.
//!
//! | To | Use |
//! |---|---|
//! | Evaluate flags | [`Client`], or [`BlockingClient`] without Tokio. [`ClientBuilder`] has the options |
//! | Create, enable and change flags | [`admin`] |
//! | Test your code without a node | [`testing`] |
//!
//! # Evaluate a flag
//!
//! Create one client per process, and close it before the process ends. `pennon dev` starts the nodes for this example.
//!
//! ```no_run
//! use pennon_client::{Client, Subject};
//! # async fn example() -> Result<(), pennon_client::Error> {
//! let urls = ["http://127.0.0.1:7400", "http://127.0.0.1:7401"];
//! let flags = Client::builder(urls).environment("production").connect().await?;
//! let user = Subject::new("user-42").with("country", "DE");
//! if flags.is_enabled("checkout.new-ui", &user) { /* … */ }
//! flags.close().await;
//! # Ok(()) }
//! ```
//!
//! The client needs a Tokio runtime (features `macros` and `rt-multi-thread` for `#[tokio::main]`).
//! `connect` waits for the first snapshot. `start` does not, and evaluations return your defaults until one arrives:
//!
//! ```
//! use pennon_client::{Client, Reason, Subject};
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! // Nobody listens on port 1, so this client never gets a snapshot.
//! let flags = Client::builder(["http://127.0.0.1:1"]).environment("production").start()?;
//! let user = Subject::new("user-42").with("country", "DE").with("app_version", "2.4.1");
//! assert_eq!(flags.bool("checkout.new-ui", &user, true), true); // the default given here
//! assert_eq!(flags.evaluate("checkout.new-ui", &user).reason(), Reason::NotReady);
//!
//! // Invalid options are rejected before anything is sent.
//! let refusal = Client::builder(["ftp://127.0.0.1"]).environment("production").start();
//! assert!(refusal.unwrap_err().is_settings());
//! # Ok::<(), pennon_client::Error>(()) }).unwrap();
//! ```
//!
//! # Updates and outages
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
//! The snapshot only moves to a later version, whichever node it comes from, and every update is checked
//! against its digest. An evaluation is `FRESH` if a node confirmed the snapshot within the staleness bound,
//! measured by a monotonic clock that runs during suspend. Otherwise it is `STALE`, and uses the last good
//! snapshot or your default; [`StalePolicy`] and the flag's own `on_stale` say which.
//!
//! # Logging
//!
//! Warnings go to your `tracing` subscriber. Without one, they go to the `log` crate's logger, such as `env_logger`.
//! Their targets start with `pennon_client`.
//!
//! # Cargo features
//!
//! | Feature | Effect |
//! |---|---|
//! | `tls` | Allows `https://` URLs |
//! | `openfeature` | Adds an OpenFeature provider |
//! | `preserve_order` (default) | Keeps the key order of JSON objects, also in your own use of `serde_json` |
//! | `schema` | Adds JSON Schemas of the [`api`] types |

// Source layers, lowest first: `platform`, `net`, `snapshot`, `cache` and `exposures`, `eval` (what applications
// call), `transport` (the background task), `builder`. The logic without IO is in `pennon-client-core`.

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
pub use eval::subject_flags::SubjectFlags;
pub use exposures::{
    EXPOSURE_WINDOW, ExposureCounters, ExposureEvent, Exposures, Flushed, OutcomeEvent,
};
pub use net::endpoint::{Connecting, Connector, ENDPOINTS_MAX, Endpoint, Io, TcpConnector};
pub use net::proxy::ProxyConnector;
#[doc(hidden)]
pub use pennon_client_core::broken;
use pennon_client_core::{error, session};
pub use pennon_evaluator::{
    Attribute, AttributeValue, Code, Detail, Fault, FlagKey, Freshness, IntoAttribute,
    Reason as DecidedReason, Scalar, Subject, TokenKind, ValueRef, ValueType, Version,
};
pub use platform::clock::{BootClock, CLOCK_ERROR_MAX, Clock};
pub use platform::text_file::read_text;
/// The crate of the JSON values in this API.
pub use serde_json;
pub use session::{Counters, Polling};
pub use snapshot::changes::{Change, Changes};
pub use snapshot::held::Source;
