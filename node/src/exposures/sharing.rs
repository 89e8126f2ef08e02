//! Exposures between nodes: who takes some has a majority hold them before it says accepted, and every node copies
//! what it missed from the others.
//!
//! What must hold: nobody is told that an event counts before a majority of the voters holds it durably (I10); a
//! node that has just begun takes nothing from clients before it has heard from a majority which period it is, or its
//! events would be of one that is over.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use pennon_raft_store::codec;
use pennon_raft_store::exposures::{Batch, Dated, Exposure, Exposures, Place, Stored};
use pennon_raft_store::raft::{Blocking, Member, MemberStatus, Raft};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use super::quorum::is_majority;
use super::{Collector, ExposureError};
use crate::clock::Clock;
use crate::peer::PeerClient;
use crate::peer::messages::{
    FORMAT, Held, HoldCall, Missed, MissedCall, OldCounts, decoded, encoded,
};

/// Between two looks at what others took.
const PAUSE: Duration = Duration::from_secs(1);
/// The first one: who has just begun takes nothing before it has heard from a majority.
const PAUSE_FIRST: Duration = Duration::from_millis(100);

/// Longest wait for one answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Pages read from one member before it is somebody else's turn.
const PAGES_MAX: usize = 16;

/// Events of one page.
const PAGE_LEN: usize = 1_000;

/// Replicates exposures between nodes.
pub(crate) struct Sharing {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) peers: PeerClient,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) blocking: Blocking,
    pub(crate) exposures: Collector,
}

impl Sharing {
    /// Takes exposures of a client: stores them here, then at the other voters, and returns when a majority holds
    /// them. What it says of each is in their order. `tried`: for how long the client has been sending them, if this is
    /// not the first time.
    pub(crate) async fn take_exposures(
        &self,
        events: Vec<Exposure>,
        tried: Option<Duration>,
        within: Duration,
    ) -> Result<Vec<Stored>, ExposureError> {
        let deadline = Instant::now() + within;
        self.exposures.ready(deadline).await?;
        let is_too_young = |tried| {
            let store = self.exposures.store();
            store.is_ok_and(|store| store.is_too_young(tried, self.clock.monotonic()))
        };
        if tried.is_some_and(is_too_young) {
            return Err(ExposureError::NoMajority);
        }
        let events = Arc::new(events);
        let batch = match tried {
            None => Batch::New(events.clone()),
            Some(tried) => Batch::Again(events.clone(), tried),
        };
        let taken = timeout_at(deadline, self.exposures.submit(batch)).await;
        let said = taken.unwrap_or(Err(ExposureError::NoMajority))?;
        let (cluster, periods) = (self.raft.cluster(), said.clone());
        let call = self.blocking.run(move || {
            let held = events.iter().zip(periods);
            let held = held.filter_map(|(event, said)| {
                let (period, event) = (said.period()?, event.clone());
                Some(Dated { period, event })
            });
            let events = held.collect();
            HoldCall { cluster, events }
        });
        let call = call
            .await
            .map_err(|why| ExposureError::Unusable(why.to_string()))?;
        if !call.events.is_empty() {
            let call = encoded(self.blocking, call).await;
            self.share(call.map_err(ExposureError::Unusable)?, deadline)
                .await?;
        }
        Ok(said)
    }

    /// Has the other voters hold events, and waits until a majority does. (I10)
    async fn share(&self, call: Bytes, deadline: Instant) -> Result<(), ExposureError> {
        let mut holders = BTreeSet::from([self.node]);
        let mut asked = FuturesUnordered::new();
        for voter in self.raft.status().members {
            if voter.vote.counts() && voter.id != self.node {
                let (peers, call) = (self.peers.clone(), call.clone());
                // Goes on when enough others have answered: what it stores need not be copied later.
                let answer = tokio::spawn(async move {
                    let to = &voter.member;
                    let answer = peers.about_exposures(to, "exposures-hold", call, deadline);
                    codec::decode::<Held>(FORMAT, &answer.await.ok()?).ok()
                });
                asked.push(async move { (voter.id, answer.await.ok().flatten()) });
            }
        }
        while !is_majority(&self.raft.status().members, &holders) {
            match timeout_at(deadline, asked.next()).await {
                Ok(Some((voter, Some(Held::All)))) => drop(holders.insert(voter)),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(ExposureError::NoMajority),
            }
        }
        Ok(())
    }

    /// Holds events that another node took.
    pub(crate) async fn hold_exposures(&self, events: Vec<Dated>) -> Held {
        match self.exposures.submit(Batch::Held(events)).await {
            Ok(said) if said.iter().all(|said| said.period().is_some()) => Held::All,
            Err(ExposureError::Busy(_)) => Held::Busy,
            Ok(_) | Err(_) => Held::Not,
        }
    }

    /// What this node took after a place; none while it cannot tell.
    pub(crate) async fn exposures_after(&self, from: Place) -> Option<Missed> {
        let store = self.exposures.store().ok()?;
        let read = self.blocking.run(move || {
            let page = store.page(from, None, PAGE_LEN).ok()?;
            let events = page.events.into_iter().map(|(_, dated)| dated);
            Some(Missed {
                newest: store.newest(),
                has_forgotten: page.has_forgotten,
                events: events.collect(),
                next: page.next,
                more: page.more,
            })
        });
        read.await.ok().flatten()
    }

    /// The counts of what this node does not hold any more; none while it cannot tell.
    pub(crate) async fn old_exposures(&self) -> Option<OldCounts> {
        let store = self.exposures.store().ok()?;
        self.blocking.run(move || store.old_counts()).await.ok()
    }

    /// Asks a member about exposures; `None` without an answer, and when it cannot tell.
    async fn ask_exposures<Q, A>(&self, to: &Member, path: &str, call: Q) -> Option<A>
    where
        Q: Serialize + Send + 'static,
        A: DeserializeOwned + Send + 'static,
    {
        let deadline = Instant::now() + ANSWER_MAX;
        let call = encoded(self.blocking, call).await.ok()?;
        let answer = self.peers.about_exposures(to, path, call, deadline).await;
        decoded::<Option<A>>(self.blocking, answer.ok()?)
            .await
            .ok()?
    }

    /// Copies from a member what it took since this was done last; `None` when it did not answer or nothing can be
    /// stored here.
    async fn copy_from(&self, store: &Arc<Exposures>, member: &MemberStatus) -> Option<()> {
        let (to, cluster) = (&member.member, self.raft.cluster());
        for _ in 0..PAGES_MAX {
            let from = store.reader(member.id);
            let call = MissedCall { cluster, from };
            let missed: Missed = self.ask_exposures(to, "exposures-missed", call).await?;
            // Only then: two nodes may have taken an event in two periods, and one of them forgets it first. (I10)
            let lacks_counts = missed.has_forgotten || store.has_missed(missed.newest);
            if lacks_counts || missed.newest > store.newest() {
                let (newest, counts): OldCounts = match lacks_counts {
                    true => self.ask_exposures(to, "exposures-old", cluster).await?,
                    false => (missed.newest, Vec::new()),
                };
                let (store, now) = (store.clone(), self.clock.monotonic());
                let merged = self.blocking.run(move || store.merge(newest, counts, now));
                merged.await.ok()?.ok()?;
            }
            if missed.next != from {
                let (node, next, events) = (member.id, missed.next, missed.events);
                let batch = Batch::Copied { node, next, events };
                self.exposures.submit_in_turn(batch).await.ok()?;
            }
            if !missed.more {
                break;
            }
        }
        Some(())
    }
}

/// Copies what others took, for ever. Voters copy from every member; learners, of which there may be many, from
/// voters.
pub(crate) async fn copy(sharing: Weak<Sharing>) {
    let (mut heard, mut pause) = (BTreeSet::new(), PAUSE_FIRST);
    loop {
        let Some(here) = sharing.upgrade() else {
            return;
        };
        let members = here.raft.status().members;
        if let Ok(store) = here.exposures.store() {
            let votes = |id| {
                let mut members = members.iter();
                members.any(|member| member.id == id && member.vote.counts())
            };
            let others = members.iter().filter(|member| {
                member.id != here.node && (votes(here.node) || member.vote.counts())
            });
            let copied = others
                .map(|member| async { here.copy_from(&store, member).await.map(|()| member.id) });
            heard.extend(join_all(copied).await.into_iter().flatten());
            heard.insert(here.node);
            if is_majority(&members, &heard) {
                here.exposures.set_ready();
            }
        }
        drop(here);
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE);
    }
}
