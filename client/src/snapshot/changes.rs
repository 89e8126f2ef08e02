//! Waits for changes of flags. A slow reader gets fewer and larger changes, so there is no queue.

use std::sync::Arc;

pub use pennon_client_core::snapshot::changes::Change;
use tokio::sync::watch;

use crate::snapshot::held::ClientSnapshot;

/// Waits for flags to change.
///
/// ```no_run
/// # async fn example(flags: pennon_client::Client) {
/// let mut changes = flags.changes();
/// while let Some(change) = changes.next().await {
///     if change.affects("checkout.new-ui") {
///         println!("looked at again, as of version {}", change.version());
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Changes {
    ended: watch::Receiver<bool>,
    held: watch::Receiver<Option<Arc<ClientSnapshot>>>,
    /// What the reader knows of.
    seen: Option<Arc<ClientSnapshot>>,
}

impl Changes {
    pub(crate) fn new(
        mut held: watch::Receiver<Option<Arc<ClientSnapshot>>>,
        ended: watch::Receiver<bool>,
    ) -> Changes {
        let seen = held.borrow_and_update().clone();
        Changes { ended, held, seen }
    }

    /// Waits for the next change: all flags at first, if there was no state when this began. Changes
    /// that came in between are one; what was changed and changed back is none. `None` once the
    /// client is gone.
    ///
    /// It compares what changed with what was there. Only when a flag or segment is gone, or the state
    /// came whole, all states of the environment are compared: some milliseconds for ten thousand.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            tokio::select! {
                biased;
                changed = self.held.changed() => changed.ok()?,
                _ = self.ended.wait_for(|ended| *ended) => return None,
            }
            let Some(now) = self.held.borrow_and_update().clone() else {
                continue;
            };
            let before = self.seen.replace(Arc::clone(&now));

            if let Some(change) = Change::of_held(before.as_deref(), &now) {
                return Some(change);
            }
        }
    }
}
