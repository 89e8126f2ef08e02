//! The HTTP API. `routes` lists every endpoint, `framework` dispatches requests to `handlers`, `openapi` documents
//! the routes, and `serve` accepts connections.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use pennon_cluster::auth::AdminTokens;
use pennon_cluster::net::places::Places;
use pennon_cluster::peer::upstream::Upstream;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::metrics::Metrics;
use crate::oidc::Provider;
use crate::plane::DataPlane;
use crate::releases::Integrations;
use crate::settings::DisabledReason;
use crate::workloads::Workloads;

mod framework;
mod handlers;
mod openapi;
pub(crate) mod report_queue;
mod routes;
pub mod serve;

pub(crate) use self::framework::cors::CorsOrigins;
pub(crate) use self::framework::hosts::AllowedHosts;
pub(crate) use self::handlers::health;
pub use self::openapi::json_schema;

/// What the HTTP layer serves from. It exists before the node belongs to a cluster, and says what
/// is waited for until then.
pub struct App {
    name: String,
    admin_tokens: AdminTokens,
    core: OnceLock<Arc<Core>>,
    plane: OnceLock<Arc<DataPlane>>,
    /// Set on a relay, which never has a core.
    pub(crate) upstream: Option<Arc<Upstream>>,
    /// Only a relay has one.
    pub(crate) report_queue: Option<Arc<report_queue::ReportQueue>>,
    pub(crate) connections_max: Option<usize>,
    pub(crate) places: OnceLock<Arc<Places>>,
    waiting: Mutex<String>,
    fresh_node: health::fresh_nodes::FreshNode,
    draining: CancellationToken,
    /// Cancelled when the node is about to drain.
    pub(crate) leaving: CancellationToken,
    body_budgets: framework::budget::BodyBudgets,
    metrics: Metrics,
    rate_limits: framework::rate_limit::RateLimits,
    pub(crate) allowed_hosts: Option<AllowedHosts>,
    pub(crate) cors_origins: CorsOrigins,
    pub(crate) oidc: Option<Provider>,
    pub(crate) workloads: Option<Arc<Workloads>>,
    pub(crate) disabled_reason: DisabledReason,
    pub(crate) integrations: Arc<Integrations>,
    /// Whether this node belonged to no cluster when it started.
    pub(crate) began_empty: bool,
    pub(crate) setting_digests: Vec<(&'static str, String)>,
}

impl App {
    /// A node of this name, closed if it was given tokens, that does not serve yet.
    pub fn new(name: String, admin_tokens: AdminTokens) -> Self {
        Self {
            name,
            admin_tokens,
            core: OnceLock::new(),
            plane: OnceLock::new(),
            upstream: None,
            report_queue: None,
            connections_max: None,
            places: OnceLock::new(),
            waiting: Mutex::new("this node is starting".into()),
            fresh_node: Default::default(),
            draining: CancellationToken::new(),
            leaving: CancellationToken::new(),
            body_budgets: Default::default(),
            metrics: Metrics::default(),
            rate_limits: Default::default(),
            allowed_hosts: None,
            cors_origins: CorsOrigins::default(),
            oidc: None,
            workloads: None,
            disabled_reason: DisabledReason::default(),
            integrations: Arc::default(),
            began_empty: false,
            setting_digests: Vec::new(),
        }
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The admin tokens that this node alone was given.
    pub(crate) fn admin_tokens(&self) -> &AdminTokens {
        &self.admin_tokens
    }

    /// The services, once the node belongs to a cluster.
    pub fn core(&self) -> Option<Arc<Core>> {
        self.core.get().cloned()
    }

    /// What the node waits for before it serves; one sentence.
    pub fn waits_for(&self) -> String {
        self.waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Why `/readyz?for=PURPOSE` would fail.
    pub fn obstacles(&self, purpose: &str) -> Vec<String> {
        health::look(self, purpose).reasons
    }

    /// What the node counts.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Cancelled when the node drains.
    pub fn draining(&self) -> &CancellationToken {
        &self.draining
    }

    /// Turns readiness red and tells open streams to say goodbye.
    pub fn drain(&self) {
        self.draining.cancel();
    }

    pub(crate) fn set_core(&self, core: Arc<Core>) {
        // Set once: the server starts Raft once.
        let plane = core.plane.clone();
        let _ = self.core.set(core);
        self.set_plane(plane);
    }

    pub(crate) fn plane(&self) -> Option<&Arc<DataPlane>> {
        self.plane.get()
    }

    pub(crate) fn set_plane(&self, plane: Arc<DataPlane>) {
        let _ = self.plane.set(plane);
    }

    /// Notes what is waited for; true when it is something new.
    pub(crate) fn waiting_for(&self, what: String) -> bool {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let new = *waiting != what;
        *waiting = what;
        new
    }
}
