//! What the leader does for pending changes, and webhooks. The store decides each transition; this module only asks.

mod guard;
pub(crate) mod review;
pub(crate) mod scheduler;
pub(crate) mod webhooks;

pub(crate) use self::guard::Prometheus;

/// The outside systems that this node may contact for releases.
#[derive(Default)]
pub(crate) struct Integrations {
    pub(crate) prometheus: Option<Prometheus>,
    pub(crate) webhooks: webhooks::Webhooks,
}
