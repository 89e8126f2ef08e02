//! Replaces a damaged event store with a copy from the other voters, or records the loss if there are none.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_raft_store::exposures::{Loss, LossCause};
use pennon_raft_store::raft::MemberStatus;
use tokio::time::Instant;

use super::progress::Progress;
use super::sharing::Sharing;
use crate::peer::messages::EventCopy;

const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Returns whether the store is being replaced.
pub(super) async fn mend(here: &Sharing, members: &[MemberStatus]) -> bool {
    let Ok(store) = here.store() else {
        return false;
    };
    let others = Vec::from_iter(
        members
            .iter()
            .filter(|one| one.id != here.node && one.vote.counts()),
    );
    if here.exposures.was_reset.swap(false, Ordering::Relaxed) && others.is_empty() {
        store.record_loss(&Loss::new(LossCause::Damage, 0, here.time_ms()));
    }
    let Some(damage) = store.damage().filter(|_| !others.is_empty()) else {
        return false;
    };
    // The rest of this store may be the only copy of some events, unless every other voter has its own.
    let deadline = Instant::now() + ANSWER_MAX;
    let vitals = join_all(others.iter().map(|voter| here.vitals_of(voter, deadline))).await;
    if !vitals
        .iter()
        .all(|said| said.is_some_and(|said| said.events == EventCopy::Complete))
    {
        return false;
    }
    tracing::error!(damage, "copying the events from the other voters again");
    here.progress.send_replace(Progress::default());
    here.exposures.reopen();
    true
}
