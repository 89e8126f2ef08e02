//! Reads a page of events from the member that gave the previous one.
//!
//! Each node stores events in another order. A reader behind a load balancer would otherwise get them once from each.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use pennon_cluster::offload::EVENT_THREADS;
use pennon_cluster::peer::messages::EventCopy;
use pennon_raft_store::exposures::{Cursor, EventPage, Exposures, Select};
use pennon_raft_store::raft::Member;
use serde::{Deserialize, Serialize};

use super::Core;

pennon_cluster::calls! {
    /// Only the member that has issued the cursor responds with a page.
    "event-page", Bulk: EventPageCall { environment: String, select: Select, after: Cursor, limit: usize } -> Option<NodePage>;
}

const CALL_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(unreachable_pub, reason = "the response of a call must be public")]
pub struct NodePage {
    pub(crate) page: EventPage,
    /// Whether the node has yet to copy some events.
    pub(crate) is_behind: bool,
}

impl Core {
    pub(crate) async fn own_event_page(
        &self,
        store: Arc<Exposures>,
        call: EventPageCall,
    ) -> io::Result<NodePage> {
        let is_behind = self.membership.events.copied() != EventCopy::Complete;
        let voters = self.sharing.voters();
        let page = EVENT_THREADS.run(self.blocking, move || {
            store.events(
                &call.environment,
                call.select,
                &call.after,
                call.limit,
                &voters,
            )
        });
        let page = page.await.flatten()?;
        Ok(NodePage { page, is_behind })
    }

    /// If the cursor's member does not respond, this node continues in its own order, and events can repeat.
    pub(crate) async fn next_event_page(
        &self,
        store: Arc<Exposures>,
        call: EventPageCall,
    ) -> io::Result<NodePage> {
        if !store.has_issued(&call.after) {
            let members = self.raft.status().members;
            let others = members.iter().filter(|one| one.id != self.sharing.node);
            let requests = others.map(|one| self.ask_for_event_page(&one.member, call.clone()));
            let mut responses = FuturesUnordered::from_iter(requests);
            while let Some(response) = responses.next().await {
                if let Some(page) = response {
                    return Ok(page);
                }
            }
        }
        self.own_event_page(store, call).await
    }

    async fn ask_for_event_page(&self, member: &Member, call: EventPageCall) -> Option<NodePage> {
        let request = self.peers.encode(call, self.blocking).await.ok()?;
        self.peers.ask_bulk(member, request, CALL_MAX).await.ok()?
    }

    pub(super) async fn serve_event_page(&self, call: EventPageCall) -> Option<NodePage> {
        let store = self.sharing.store_of(&call.environment).await.ok()?;
        if !store.has_issued(&call.after) {
            return None;
        }
        // After a failure, the caller reads its own store.
        self.own_event_page(store, call).await.ok()
    }
}
