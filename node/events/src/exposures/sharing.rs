//! Exposures between nodes: who takes some has a majority hold them before it says accepted, and every node copies
//! what it missed from the others.
//!
//! What must hold: nobody is told that an event counts before a majority of the voters holds it durably (I10); a
//! node that has just begun takes nothing from clients before it has heard from a majority which period it is, or its
//! events would be of one that is over.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use pennon_cluster::clock::Clock;
use pennon_cluster::clock::agreed::AgreedClock;
use pennon_cluster::cluster::health::EventHealth;
use pennon_cluster::net::BoxFuture;
use pennon_cluster::offload::EVENT_THREADS;
use pennon_cluster::peer::PeerClient;
use pennon_cluster::peer::calls::Call;
use pennon_cluster::peer::messages::{EventCopy, Vitals};
use pennon_cluster::store::read_index::ReadIndex;
use pennon_raft_store::exposures::{Event, Exposures, Input, Loss, LossCause, Offer, Stored};
use pennon_raft_store::raft::{Blocking, Member, MemberStatus, Raft};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::progress::Progress;
use super::quorum::is_majority;
use super::repeats::Repeats;
use super::retention::{self, Retention};
use super::reuse::{self, Taken};
use super::scrub::Scrub;
use super::{Collector, ExposureError, mending};
use crate::exposures::calls::{EvictedCall, HoldEventsCall, OfferCall, StoreResult};

/// Between two looks at what others took.
const PAUSE: Duration = Duration::from_secs(1);
/// The first one: who has just begun takes nothing before it has heard from a majority.
const PAUSE_FIRST: Duration = Duration::from_millis(100);

/// Longest wait for a peer's first reply.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// How long a node that has just started may take for its first round before it says that it is still copying.
const FIRST_ROUND_MAX: Duration = Duration::from_millis(500);

/// Pages read from one member before it is somebody else's turn.
const PAGES_MAX: usize = 16;
const TURN_MAX: Duration = Duration::from_secs(3);

/// Replicates exposures between nodes.
pub struct Sharing {
    pub node: u64,
    pub raft: Raft,
    pub peers: PeerClient,
    pub read_index: ReadIndex,
    pub clock: Arc<AgreedClock>,
    pub blocking: Blocking,
    pub exposures: Collector,
    pub progress: watch::Sender<Progress>,
}

impl Sharing {
    /// The event store, if it is open.
    pub fn store(&self) -> Result<Arc<Exposures>, ExposureError> {
        self.exposures.store()
    }

    /// The time of day, for the times of events and for `$now`.
    pub fn time_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    /// The voters, on which cursors keep a place.
    pub fn voters(&self) -> Vec<u64> {
        let members = self.raft.status().members.into_iter();
        members
            .filter(|member| member.vote.counts())
            .map(|member| member.id)
            .collect()
    }

    /// Whether a peer has every event that it has acknowledged; `None` without an answer. Ask after reading its store:
    /// it may restart with less at any time.
    pub(super) async fn has_own_events(&self, peer: &MemberStatus) -> Option<bool> {
        let vitals = self.peers.vitals(peer, Instant::now() + ANSWER_MAX).await?;
        Some(vitals.has_own_events)
    }

    /// Drops the events that these environments had before they were deleted.
    async fn begin_epochs(
        &self,
        store: &Arc<Exposures>,
        mut environments: Vec<String>,
    ) -> Result<(), ExposureError> {
        let (store, view, now) = (store.clone(), self.raft.view(), self.clock.monotonic());
        environments.retain(|name| !store.has_begun(name, view.event_epoch(name)));
        if environments.is_empty() {
            return Ok(());
        }
        let begun = EVENT_THREADS.run(self.blocking, move || {
            retention::begin_epochs(&store, &view, environments, now)
        });
        begun
            .await
            .flatten()
            .map_err(|why| ExposureError::Unusable(why.to_string()))
    }

    /// The store, without the events that an environment had before it was deleted.
    pub async fn store_of(&self, environment: &str) -> Result<Arc<Exposures>, ExposureError> {
        let store = self.store()?;
        self.begin_epochs(&store, vec![environment.into()]).await?;
        Ok(store)
    }

    /// Runs blocking work on the store; `None` while it is unusable.
    pub async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Exposures) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let store = self.store().ok()?;
        EVENT_THREADS
            .run(self.blocking, move || work(&store))
            .await
            .ok()?
    }

    /// Takes exposures of a client: stores them here, then at the other voters, and returns when a majority holds
    /// them. What it says of each is in their order. `tried`: for how long the client has been sending them, if this is
    /// not the first time.
    pub async fn take_exposures(
        &self,
        events: Vec<Event>,
        tried: Option<Duration>,
        within: Duration,
    ) -> Result<Vec<Taken>, ExposureError> {
        let began = Instant::now();
        let taken = self.store_on_majority(events, tried, within).await;
        self.exposures.refusals.note(began, taken.as_ref().err());
        taken
    }

    async fn store_on_majority(
        &self,
        events: Vec<Event>,
        tried: Option<Duration>,
        within: Duration,
    ) -> Result<Vec<Taken>, ExposureError> {
        let deadline = Instant::now() + within;
        self.exposures.ready(deadline).await?;
        let store = self.store()?;
        if tried.is_some_and(|tried| store.is_too_young(tried, self.clock.monotonic())) {
            return Err(ExposureError::NoMajority);
        }
        // A request is of one environment, but this node's own exposures can be of several.
        let environments =
            BTreeSet::from_iter(events.iter().map(|event| event.environment.as_str()));
        self.begin_epochs(&store, environments.into_iter().map(Into::into).collect())
            .await?;
        let first_sent_ms = self
            .time_ms()
            .saturating_sub(tried.unwrap_or_default().as_millis() as u64)
            .max(1);
        let mut events = Vec::from_iter(events.into_iter().map(|event| (None, event)));
        let sent_ms = Vec::from_iter(events.iter().map(|(_, event)| event.time_ms));
        for (_, event) in events.iter_mut().filter(|(_, event)| event.time_ms == 0) {
            event.time_ms = first_sent_ms;
        }
        let taken = timeout_at(
            deadline,
            self.store_here(Input {
                events,
                tried,
                copied: None,
            }),
        )
        .await;
        let (Input { mut events, .. }, said) = taken.unwrap_or(Err(ExposureError::NoMajority))?;
        let rejected = events
            .iter()
            .zip(&said)
            .filter(|((_, event), said)| **said == Stored::Uncounted && event.is_from_browser());
        for environment in BTreeSet::from_iter(rejected.map(|((_, event), _)| &event.environment)) {
            let loss = Loss::new(LossCause::BrowserBudget, first_sent_ms, self.time_ms());
            store.record_loss(&loss.only(environment, None));
        }
        let said = reuse::sort_out(&store, &mut events, said, &sent_ms);
        events.retain(|(period, _)| period.is_some());
        if events.is_empty() {
            return Ok(said);
        }
        self.share(HoldEventsCall { events }, deadline).await?;
        Ok(said)
    }

    /// Stores a client's events on this node, without the [repeats](Repeats) that their environment does not keep.
    async fn store_here(&self, mut batch: Input) -> Result<(Input, Vec<Stored>), ExposureError> {
        let view = self.raft.view();
        let mut repeats = Repeats::new(&view);
        let events = batch.events.iter_mut().enumerate();
        let mut renamed = Vec::from_iter(
            events.filter_map(|(at, (_, event))| Some((at, repeats.rename(event)?, event.time_ms))),
        );
        let (mut batch, mut said) = self.exposures.submit(batch).await?;
        // A duplicate now has the stored time. One that was earlier is no repeat, and is stored with its own id.
        renamed.retain(|(at, _, time_ms)| *time_ms < batch.events[*at].1.time_ms);
        if renamed.is_empty() {
            return Ok((batch, said));
        }
        let earlier = renamed.iter().cloned().map(|(at, id, time_ms)| {
            (
                None,
                Event {
                    id,
                    time_ms,
                    ..batch.events[at].1.clone()
                },
            )
        });
        let earlier = Input {
            events: earlier.collect(),
            ..batch
        };
        let (earlier, results) = self.exposures.submit(earlier).await?;
        for (((at, ..), event), stored) in renamed.into_iter().zip(earlier.events).zip(results) {
            batch.events[at] = event;
            said[at] = stored;
        }
        Ok((batch, said))
    }

    /// Has the other voters hold events, and waits until a majority does. (I10)
    async fn share(&self, call: HoldEventsCall, deadline: Instant) -> Result<(), ExposureError> {
        let call = self.peers.encode(call, self.blocking).await;
        let call = call.map_err(|why| ExposureError::Unusable(why.to_string()))?;
        let mut holders = BTreeSet::from([self.node]);
        let mut asked = FuturesUnordered::new();
        for voter in self.raft.status().members {
            if voter.vote.counts() && voter.id != self.node {
                let (peers, call) = (self.peers.clone(), call.clone());
                // Goes on when enough others have answered: what it stores need not be copied later.
                let answer = tokio::spawn(async move {
                    let to = &voter.member;
                    let within = deadline.saturating_duration_since(Instant::now());
                    // The deadline bounds how many of these there are. Copying brings the rest.
                    timeout_at(deadline, peers.ask_bulk(to, call, within))
                        .await
                        .ok()?
                        .ok()
                });
                asked.push(async move { (voter.id, answer.await.ok().flatten()) });
            }
        }
        while !is_majority(&self.raft.status().members, &holders) {
            match timeout_at(deadline, asked.next()).await {
                Ok(Some((voter, Some(StoreResult::Stored)))) => drop(holders.insert(voter)),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(ExposureError::NoMajority),
            }
        }
        Ok(())
    }

    /// Holds events that another node took.
    pub async fn hold_events(&self, events: Vec<(Option<u64>, Event)>) -> StoreResult {
        if self.store().is_err() {
            return StoreResult::Failed;
        }
        let batch = Input {
            events,
            ..Input::default()
        };
        match self.exposures.submit(batch).await {
            Ok((_, said)) if said.iter().all(|said| said.period().is_some()) => StoreResult::Stored,
            Err(ExposureError::Busy(_)) => StoreResult::Busy,
            Ok(_) | Err(_) => StoreResult::Failed,
        }
    }

    /// Asks a member about exposures; `None` without an answer, and when it cannot tell.
    pub(crate) async fn ask_exposures<A>(
        &self,
        to: &Member,
        call: impl Call<Response = Option<A>>,
    ) -> Option<A> {
        let call = self.peers.encode(call, self.blocking).await.ok()?;
        self.peers.ask_bulk(to, call, ANSWER_MAX).await.ok()?
    }

    /// Copies from a member, up to `end` in its store, which the first response sets. Returns whether that was
    /// reached; `None` if the member or this store failed.
    async fn sync_with(&self, member: &MemberStatus, end: &mut Option<u64>) -> Option<bool> {
        let store = self.store().ok()?;
        let to = &member.member;
        let began = Instant::now();
        // A slow link to one member must not hold up the round.
        for page in (0..PAGES_MAX).take_while(|_| began.elapsed() < TURN_MAX) {
            let from = store.reader(member.id);
            let with_events = page > 0;
            let offer: Offer = self
                .ask_exposures(to, OfferCall { from, with_events })
                .await?;
            let mut evicted = Vec::new();
            for environment in store.lacks_counts(&offer) {
                evicted.push(self.ask_exposures(to, EvictedCall { environment }).await?);
            }
            let (end, now) = (*end.get_or_insert(offer.end), self.clock.monotonic());
            let (next, events) = self
                .with_store(move |store| {
                    Some((store.accept(&offer, evicted, now).ok()?, offer.events))
                })
                .await?;
            if next != from {
                self.exposures
                    .submit_in_turn(
                        &store,
                        Input {
                            events,
                            tried: None,
                            copied: Some((member.id, next)),
                        },
                    )
                    .await
                    .ok()?;
            }
            self.progress
                .send_modify(|progress| progress.note(member.id, next.at, end));
            if next.at >= end {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Copies from a majority of the voters, so that this node has every event accepted before the call. Returns
    /// whether that succeeded in time. A voter that has lost events does not count.
    pub async fn catch_up(&self, within: Duration) -> bool {
        let (members, deadline) = (self.raft.status().members, Instant::now() + within);
        if let Ok(store) = self.store()
            && self
                .begin_epochs(&store, store.environments())
                .await
                .is_err()
        {
            return false;
        }
        let others = members
            .iter()
            .filter(|member| member.id != self.node && member.vote.counts());
        let mut copying = FuturesUnordered::new();
        for member in others {
            copying.push(async move {
                let mut end = None;
                while !self.sync_with(member, &mut end).await? {}
                self.has_own_events(member).await?.then_some(member.id)
            });
        }
        let is_short = self.store().is_ok_and(|store| store.lacks_events());
        let mut heard = BTreeSet::from_iter((!is_short).then_some(self.node));
        while !is_majority(&members, &heard) {
            match timeout_at(deadline, copying.next()).await {
                Ok(Some(member)) => heard.extend(member),
                _ => return false,
            }
        }
        true
    }
}

impl EventHealth for Sharing {
    /// A store that has failed holds none.
    fn copied(&self) -> EventCopy {
        match self.exposures.complaint() {
            None => self.progress.borrow().report(),
            Some(_) => EventCopy::Percent(0),
        }
    }

    fn vitals(&self) -> BoxFuture<'_, Vitals> {
        Box::pin(async {
            let mut progress = self.progress.subscribe();
            let complete = progress.wait_for(|now| now.report() == EventCopy::Complete);
            let _ = tokio::time::timeout(FIRST_ROUND_MAX, complete).await;
            Vitals {
                events: self.copied(),
                has_own_events: self.store().is_ok_and(|store| !store.lacks_events()),
                skew_ms: self.clock.skew_ms(),
                disk_hung: None,
            }
        })
    }

    fn refusals(&self) -> Option<(u64, String)> {
        self.exposures.refusals.streak()
    }
}

/// Copies what others took, for ever. Voters copy from every member; learners, of which there may be many, from
/// voters.
pub async fn copy(sharing: Weak<Sharing>) {
    let (mut heard, mut pause) = (BTreeSet::new(), PAUSE_FIRST);
    let mut retention = Retention::default();
    let mut refill = mending::Refill::default();
    let mut scrub = Scrub::new();
    loop {
        let Some(here) = sharing.upgrade() else {
            return;
        };
        // Until then, the members may be those of long ago.
        let is_current = here.read_index.fresh_at().is_some();
        let members = here.raft.status().members;
        scrub.step(&here).await;
        if is_current && mending::replace_damaged(&here, &members) {
            heard.clear();
        }
        if here.store().is_ok() {
            let votes = |id| {
                let mut members = members.iter();
                members.any(|member| member.id == id && member.vote.counts())
            };
            let others = members.iter().filter(|member| {
                member.id != here.node && (votes(here.node) || member.vote.counts())
            });
            let copied = others.map(|member| async {
                Some((member.id, here.sync_with(member, &mut None).await?))
            });
            let round = Vec::from_iter(join_all(copied).await.into_iter().flatten());
            if is_current && !refill.on_round(&here, &members, &round).await {
                here.progress
                    .send_modify(|progress| progress.on_round(here.node, &members, &round));
            }
            for (member, is_complete) in round {
                heard.insert(member);
                if !is_complete {
                    pause = PAUSE_FIRST;
                }
            }
            heard.insert(here.node);
            // Before the first ReadIndex, the replicated budgets may be missing, and the default could evict too much.
            let knows_budgets = here.read_index.fresh_at().is_some();
            if knows_budgets {
                retention.apply(&here).await;
            }
            if !is_current {
                pause = PAUSE_FIRST;
            }
            if knows_budgets && is_majority(&members, &heard) {
                here.clock.checked().await;
                here.exposures.set_ready();
            }
        } else {
            pause = PAUSE_FIRST;
        }
        drop(here);
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE);
    }
}
