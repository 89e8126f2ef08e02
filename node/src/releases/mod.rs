//! What the leader does for pending changes, and webhooks. The store decides each transition; this module only asks.

pub(crate) mod finalizer;
pub(crate) mod guard;
mod prometheus;
pub(crate) mod scheduler;
mod watcher;
pub(crate) mod webhooks;

pub(crate) use self::prometheus::Prometheus;

/// The outside systems that this node may contact for releases.
#[derive(Default)]
pub(crate) struct Integrations {
    pub(crate) prometheus: Option<Prometheus>,
    pub(crate) webhooks: webhooks::Webhooks,
}
