//! What the leader does for pending changes, and webhooks. The store decides each transition; this module only asks.

pub(crate) mod canary;
pub(crate) mod deployments;
pub(crate) mod finalizer;
pub(crate) mod guard;
mod prometheus;
pub(crate) mod scheduler;
mod watcher;
pub mod webhooks;

pub use self::prometheus::Prometheus;

/// The outside systems that this node may contact for releases.
#[derive(Default)]
pub struct Integrations {
    pub prometheus: Option<Prometheus>,
    pub webhooks: webhooks::Webhooks,
}
