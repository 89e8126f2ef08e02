//! How far a version has come (D6): which nodes have applied it, which clients.
//!
//! The node that is asked asks every member, itself included, and puts the answers together. A few
//! members keep the names of the clients that are connected to each, so that a receipt can name
//! them when it does not answer (`tally`).
//!
//! What must hold: a client is called current only if it acknowledged the version or a later
//! one; whoever is connected to any node and did not is named; how long an older state may still be
//! acted on as fresh is bounded from above: whatever was proved fresh before this node had the
//! version is past the staleness bound by then (I5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_cluster::peer::{ANSWER_MAX, PeerClient};
use pennon_cluster::store::replica::{self, Replica};
use pennon_evaluator::{Environment, EnvironmentKey, Version};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::raft::Change;
use pennon_raft_store::tail::{Field, Tail};
use tokio::time::Instant;

use self::clients::{Known, combine_reports};
use self::inquiry::Inquiry;
pub use self::settlement::Awaited;
use self::settlement::Unsettled;
use crate::protocol::calls;
use crate::protocol::clients::{ClientKey, ClientList};
use crate::protocol::messages::{Said, Tally, TallyQuery};
use crate::protocol::relays::{RELAY_PARTS, RelayPart};
use crate::roster::{Absences, Census, LocalSessions, Roster, Tallied};
use crate::streams::hub::Hub;

mod clients;
mod inquiry;
mod pages;
mod peer_lists;
mod relays;
mod settlement;
mod tally;
#[cfg(test)]
mod tests;

pub use self::peer_lists::{PeerClientLists, copy_client_lists};
pub use self::relays::{Relays, summarize};

/// In a tally: the member's run, and the revision of its roster.
const ROSTER_POSITION: Field<(u64, u64)> = Field::new("roster");
/// Always false. Without it, a member of the previous release warns of old clients whenever one has no name.
const HAS_FORMAT_1_CLIENTS: Field<bool> = Field::new("format_1");
const ON_DEMAND_MS: Field<u64> = Field::new("on_demand_ms");
/// Present only if it differs from the report's `untracked_ms`.
const UNTRACKED_STREAM_MS: Field<Option<u64>> = Field::new("stream_doubt_ms");

/// How often all that the members know is put together while they wait, each for those who are connected
/// to it: behind a balancer a receipt comes to another one.
const LOOK: Duration = Duration::from_millis(250);

/// A look that takes longer is not repeated after the deadline.
const SLOW_LOOK: Duration = Duration::from_millis(100);

/// Between two rounds that wait for relays.
const RELAY_PAUSE: Duration = Duration::from_millis(10);

/// One member's part in a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePart {
    /// Its name.
    pub name: String,
    /// Whether it answered.
    pub answers: bool,
    /// Whether it has applied the version.
    pub applied: bool,
    /// Clients connected to it.
    pub connected: usize,
    /// How long somebody who is known by no name may act on an older state that it has from there: it
    /// left, or was there before the node started. 0 for a node that does not answer.
    pub untracked_ms: u64,
}

/// Why a client counts as a laggard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lag {
    /// It is connected and has not acknowledged the version.
    Connected,
    /// It was connected to a node that does not answer.
    NodeUnreachable,
    /// It has no stream, any more or because it polls.
    Disconnected,
}

impl Lag {
    /// The word shown.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::NodeUnreachable => "node-unreachable",
            Self::Disconnected => "disconnected",
        }
    }
}

/// A client that may still act on an older state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Laggard {
    /// What it calls itself.
    pub id: String,
    /// The environment.
    pub environment: EnvironmentKey,
    /// The node it is or was connected to.
    pub node: String,
    /// The version that it acknowledged last; 0 when none is known.
    pub version: Version,
    /// How long ago it was last heard of, if that is known.
    pub seen_ms: Option<u64>,
    /// Why it counts.
    pub lag: Lag,
    /// How long it may, at most, act on an older state as if that were fresh.
    pub fresh_ms: u64,
}

/// How far a version has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The members.
    pub nodes: Vec<NodePart>,
    /// Clients that are connected, by name.
    pub connected: usize,
    /// Those of them that have acknowledged the version.
    pub acknowledged: usize,
    /// Streams without a name: nothing is known of them.
    pub unnamed: u64,
    /// Who may lag behind, by name.
    pub laggards: Vec<Laggard>,
    /// After so many milliseconds nobody acts on an older state as if it were fresh.
    pub settled_ms: u64,
}

impl Delivery {
    /// Whether every node that answers has the version.
    pub fn is_applied(&self) -> bool {
        self.nodes.iter().all(|node| node.applied || !node.answers)
    }

    /// Whether everybody who is connected has the version.
    pub fn is_delivered(&self) -> bool {
        self.laggards.iter().all(|one| one.lag == Lag::Disconnected)
            && self.nodes.iter().all(|node| node.answers)
    }

    /// Adds what was found out for another environment, or from another page.
    fn add(&mut self, other: Delivery) {
        if self.nodes.is_empty() {
            self.nodes = other.nodes;
        } else {
            for (mine, theirs) in self.nodes.iter_mut().zip(other.nodes) {
                mine.answers &= theirs.answers;
                mine.applied &= theirs.applied;
                mine.connected += theirs.connected;
                mine.untracked_ms = mine.untracked_ms.max(theirs.untracked_ms);
            }
        }
        self.connected += other.connected;
        self.acknowledged += other.acknowledged;
        self.unnamed += other.unnamed;
        self.laggards.extend(other.laggards);
        self.settled_ms = self.settled_ms.max(other.settled_ms);
    }
}

/// A delivery, and whose reports are in it.
#[derive(Default)]
pub struct Findings {
    pub delivery: Delivery,
    pub tallied: Tallied,
    /// Whether a relay lacks receipts.
    awaits_relays: bool,
    unsettled: Unsettled,
}

impl Findings {
    /// The time until every streaming client has the version, has said goodbye or can no longer be `FRESH`.
    pub async fn settled_in(&self, awaited: Awaited, roster: &Roster) -> Duration {
        let census = match self.unsettled.needs_roster(awaited) {
            true => Some(roster.read_after(&self.tallied).await),
            false => None,
        };
        Duration::from_millis(self.unsettled.remaining_ms(awaited, census.as_ref()))
    }

    pub fn is_complete(&self) -> bool {
        self.delivery.is_delivered() && self.delivery.is_applied()
    }

    fn laggard_ids(&self) -> BTreeSet<(&EnvironmentKey, &str)> {
        let laggards = self.delivery.laggards.iter();
        laggards
            .map(|one| (&one.environment, one.id.as_str()))
            .collect()
    }

    /// Takes out the laggards that have said goodbye.
    pub fn remove_goodbyes(&mut self, census: &Census) {
        // A member names each process. A relay names only ids, and any process with that id may be meant.
        let by_process = self.unsettled.goodbyes(census);
        let by_id = census.with_goodbyes(&self.laggard_ids());
        self.delivery.laggards.retain(|one| {
            let (environment, id) = (&one.environment, one.id.as_str());
            let has_left = by_process.get(&(environment, id, one.node.as_str())) == Some(&true)
                || by_id.contains(&(environment, id));
            one.lag != Lag::Disconnected || !has_left
        });
    }

    /// Completes the receipt with the roster.
    pub fn absences<'a>(
        &mut self,
        census: &'a Census,
        environments: &[EnvironmentKey],
        version: Version,
    ) -> Absences<'a> {
        self.remove_goodbyes(census);
        census.absences(environments, version, &self.laggard_ids())
    }

    /// Whether every client that lacks the version has said goodbye, or runs on demand.
    pub fn is_to_all(&self, absences: &Absences<'_>) -> bool {
        let delivery = &self.delivery;
        self.is_complete()
            && absences.is_empty
            && delivery.laggards.is_empty()
            && delivery.acknowledged == delivery.connected
            && delivery.unnamed == 0
            && delivery.nodes.iter().all(|node| node.untracked_ms == 0)
    }
}

/// A member's answer, or what is remembered of it.
struct Heard {
    name: String,
    said: Option<Said>,
    /// If it left out entries: how many of them are connected, all with the version.
    counted: Option<u64>,
    /// The first key of the next page, if its answer was cut.
    next: Option<ClientKey>,
    /// When the answer arrived, on this node's clock.
    at: Duration,
    /// Who was connected to it, when it does not answer.
    remembered: ClientList,
    /// Who was connected to it before it restarted.
    lost: Lost,
    relays: Vec<RelayPart>,
    roster_position: Option<(u64, u64)>,
}

/// Who was connected to a member before it restarted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Lost {
    present: ClientList,
    /// How long ago that was noticed, in milliseconds.
    noticed_ms: u64,
}

impl Lost {
    /// Whether any of them can still be fresh.
    fn is_recent(&self) -> bool {
        self.noticed_ms <= self.present.bound_ms
    }
}

impl Heard {
    /// The greatest staleness bound that anybody may go by who is or was connected to the member.
    fn bound_ms(&self) -> u64 {
        let said = self.said.as_ref();
        let here = said.map_or(self.remembered.bound_ms, |said| said.count.bound_ms);
        here.max(self.lost.present.bound_ms)
    }
}

/// What is left of a bound after a time that was rounded down, in milliseconds. An age of exactly
/// the bound is still fresh, so it is over only after that. (I5)
fn left_of(bound: u64, passed: u64) -> u64 {
    (bound + 1).saturating_sub(passed)
}

/// Puts the answers of all members together. `bound` is the staleness bound and `left` what is left
/// of it since this node had the version, both in milliseconds.
fn merge(
    environment: &EnvironmentKey,
    version: Version,
    heard: &[Heard],
    bound: u64,
    left: u64,
) -> Delivery {
    let mut delivery = Delivery::default();
    let mut by_id = combine_reports(heard);
    for member in heard {
        let said = member.said.as_ref();
        let untracked_ms = said.and_then(|said| said.count.untracked_ms);
        let of = |said: &Said| {
            said.count
                .clients
                .iter()
                .filter(|one| one.connected)
                .count()
        };
        let counted = member.counted.unwrap_or(0) as usize;
        delivery.connected += counted;
        delivery.acknowledged += counted;
        delivery.nodes.push(NodePart {
            name: member.name.clone(),
            answers: said.is_some(),
            applied: said.is_some_and(|said| said.applied),
            connected: said.map_or(0, of) + counted,
            untracked_ms: untracked_ms.map_or(0, |passed| left.min(left_of(bound, passed))),
        });
        let Some(said) = said else {
            let lost = unreachable(environment, version, member, &mut by_id, left);
            delivery.laggards.extend(lost);
            continue;
        };
        delivery.unnamed += said.count.unnamed;
    }
    for (id, one) in by_id {
        delivery.connected += usize::from(one.connected);
        if one.version >= version {
            delivery.acknowledged += usize::from(one.connected);
            continue;
        }
        // What was sent to it last was proved before it left. (I5)
        let (lag, fresh_ms) = match one.connected {
            true => (Lag::Connected, left),
            false => (Lag::Disconnected, left.min(left_of(bound, one.seen_ms))),
        };
        if lag == Lag::Disconnected && fresh_ms == 0 {
            continue;
        }
        delivery.laggards.push(Laggard {
            id: id.id().to_owned(),
            environment: environment.clone(),
            node: one.node,
            // A connected laggard that has the version is shown as needing an upgrade.
            version: match one.unreadable >= version && one.connected {
                true => one.unreadable,
                false => one.version,
            },
            seen_ms: Some(one.seen_ms),
            lag,
            fresh_ms,
        });
    }
    // Who comes to a node that has not applied it is served less. (I5)
    let lacks = |node: &NodePart| !node.answers || !node.applied;
    let unknown = match delivery.unnamed > 0 || delivery.nodes.iter().any(lacks) {
        true => left,
        false => 0,
    };
    let laggards = delivery.laggards.iter().map(|one| one.fresh_ms);
    let untracked = delivery.nodes.iter().map(|node| node.untracked_ms);
    let on_demand = heard
        .iter()
        .filter_map(|member| member.said.as_ref()?.count.on_demand_ms);
    let untracked = untracked.chain(on_demand.map(|passed| left.min(left_of(bound, passed))));
    delivery.settled_ms = laggards.chain(untracked).max().unwrap_or(0).max(unknown);
    delivery
        .laggards
        .sort_by(|a, b| (a.lag, &a.id).cmp(&(b.lag, &b.id)));
    delivery
}

/// Who was connected to a member that does not answer, and is not known to have the version or to be
/// connected elsewhere. They are taken out of `by_id`.
fn unreachable(
    environment: &EnvironmentKey,
    version: Version,
    member: &Heard,
    by_id: &mut BTreeMap<ClientKey, Known>,
    left: u64,
) -> Vec<Laggard> {
    let mut lost = Vec::new();
    for id in &member.remembered.clients {
        let has_it = |one: &Known| one.connected || one.version >= version;
        if by_id.get(id).is_some_and(has_it) {
            continue;
        }
        let known = by_id.remove(id);
        lost.push(Laggard {
            id: id.id().to_owned(),
            environment: environment.clone(),
            node: member.name.clone(),
            version: known.as_ref().map_or(Version::ZERO, |one| one.version),
            seen_ms: known.map(|one| one.seen_ms),
            lag: Lag::NodeUnreachable,
            fresh_ms: left,
        });
    }
    lost
}

/// The environments that these objects can be seen in. One that was deleted is among them: its applications go on with
/// what they have, for a while.
pub fn environments_of(view: &MachineView, written: &[ObjectId]) -> Vec<EnvironmentKey> {
    let of = |object: &ObjectId| match object.kind() {
        Kind::Environment => EnvironmentKey::try_from(object.key()).ok(),
        _ => object.environment().cloned(),
    };
    let mut found: BTreeSet<EnvironmentKey> = written.iter().filter_map(of).collect();
    if written.iter().any(|object| object.environment().is_none()) {
        found.extend(view.environments().cloned());
    }
    found.into_iter().collect()
}

/// Collects receipts from all members.
pub struct Tracker {
    pub replica: Replica,
    pub peers: PeerClient,
    pub hub: Arc<Hub>,
    pub sessions: Arc<LocalSessions>,
    pub peer_lists: PeerClientLists,
    pub relays: Relays,
}

impl Tracker {
    /// Waits until every member that answers has applied a version, at most for `within`; says
    /// which have.
    pub async fn applied_everywhere(&self, version: Version, within: Duration) -> Vec<NodePart> {
        let deadline = Instant::now() + within;
        let status = self.replica.raft.status();
        let parts = status.members.iter().map(|member| async {
            let applied = match member.id == self.replica.node {
                true => Some(self.replica.at_least(version, within).await.is_ok()),
                false => {
                    let ask = |until| calls::applied(&self.peers, &member.member, version, until);
                    // Only a member that has answered is waited for to the end.
                    match ask(deadline - ANSWER_MAX.min(within)).await {
                        Some(false) => ask(deadline).await,
                        known => known,
                    }
                }
            };
            NodePart {
                name: member.member.name.clone(),
                answers: applied.is_some(),
                applied: applied == Some(true),
                connected: 0,
                untracked_ms: 0,
            }
        });
        let mut parts = join_all(parts).await;
        parts.sort_by(|a, b| a.name.cmp(&b.name));
        parts
    }

    /// Finds out how far what was written at a version has come, as [`Self::delivery`].
    pub async fn delivery_of(
        &self,
        written: &[ObjectId],
        version: Version,
        within: Duration,
    ) -> Findings {
        let deadline = Instant::now() + within;
        // Who only passed the write on may know nothing yet, not even where it can be seen. (I5)
        let there = self.replica.at_least(version, within).await;
        let knows = there.is_ok();
        let view = there.unwrap_or_else(|_| self.replica.raft.view());
        let left = deadline.saturating_duration_since(Instant::now());
        let environments = environments_of(&view, written);
        let mut found = self.delivery(&environments, version, left).await;
        if !knows {
            let (_, longest) = Environment::STALENESS_BOUND_MS_RANGE;
            found.delivery.settled_ms = found.delivery.settled_ms.max(left_of(longest, 0));
            found.unsettled.extend_to(left_of(longest, 0));
        }
        found
    }

    /// Finds out how far a version has come in some environments. Waits at most for `within` until
    /// everybody who is connected has it; receipts are asked for if there is something to wait for.
    pub async fn delivery(
        &self,
        environments: &[EnvironmentKey],
        version: Version,
        within: Duration,
    ) -> Findings {
        let found = environments
            .iter()
            .map(|environment| self.delivery_in(environment, version, within));
        let mut all = Findings::default();
        for found in join_all(found).await {
            all.delivery.add(found.delivery);
            all.tallied.merge(found.tallied);
            all.unsettled.add(found.unsettled);
        }
        if environments.is_empty() {
            all.delivery.nodes = self.applied_everywhere(version, within).await;
        }
        for node in &all.delivery.nodes {
            match node.answers {
                true => drop(all.tallied.members.entry(node.name.clone()).or_default()),
                false => drop(all.tallied.members.remove(&node.name)),
            }
        }
        all
    }

    async fn delivery_in(
        &self,
        environment: &EnvironmentKey,
        version: Version,
        within: Duration,
    ) -> Findings {
        let deadline = Instant::now() + within;
        let inquiry = || Inquiry::new(self, environment, version);
        let looks = async {
            loop {
                tokio::time::sleep(LOOK).await;
                let began = Instant::now();
                let found = inquiry().run(began).await;
                if found.is_complete() {
                    return found;
                }
                // The wait below ends this long after the deadline, when the caller may have given up.
                let delay = match found.delivery.nodes.iter().all(|node| node.answers) {
                    true => began.elapsed(),
                    false => ANSWER_MAX,
                };
                if delay > SLOW_LOOK && Instant::now() + LOOK + delay > deadline {
                    tokio::time::sleep_until(deadline).await;
                    return found;
                }
            }
        };
        let waits = async {
            loop {
                let found = inquiry().run(deadline).await;
                if !found.awaits_relays {
                    return found;
                }
                // A caller with several URLs asks again only if the node has used all of its time.
                if Instant::now() + RELAY_PAUSE >= deadline {
                    tokio::time::sleep_until(deadline).await;
                    return found;
                }
                tokio::time::sleep(RELAY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            found = looks => found,
            found = waits => found,
        }
    }

    /// As `say`, naming only what `query` needs, with the client lists that the caller may lack.
    pub async fn tally(
        &self,
        environment: &EnvironmentKey,
        version: Version,
        query: &TallyQuery,
        deadline: Instant,
    ) -> Tally {
        if deadline > Instant::now() {
            let asked = self
                .relays
                .delivered(environment, version, self.replica.now());
            let _ = tokio::time::timeout_at(deadline, asked).await;
        }
        let (mut said, position) = self.say(environment, version, deadline).await;
        let mut tail = Tail::default();
        tail.set(&ROSTER_POSITION, &position);
        if let Some(passed_ms) = said.count.on_demand_ms {
            tail.set(&ON_DEMAND_MS, &passed_ms);
        }
        if said.count.untracked_stream_ms != said.count.untracked_ms {
            tail.set(&UNTRACKED_STREAM_MS, &said.count.untracked_stream_ms);
        }
        let parts = self.relays.parts(environment, version, self.replica.now());
        if !parts.is_empty() {
            tail.set(&RELAY_PARTS, &parts);
        }
        let bound =
            replica::environment(&self.replica.raft.view(), environment).unwrap_or_default();
        let bound_ms = bound.staleness_bound_ms.max(said.count.bound_ms);
        tail.set(&HAS_FORMAT_1_CLIENTS, &false);
        let counted = (!query.all)
            .then(|| tally::summarize(&mut said.count, version, bound_ms, &query.clients));
        let members = self.replica.raft.status().members;
        let is_large = members.len() > tally::KEEPERS + 1;
        let lost = members.iter().filter(|_| is_large).map(|member| {
            (
                member.id,
                self.peer_lists
                    .lost(member.id, environment, self.replica.now()),
            )
        });
        let mut tally = Tally {
            tail,
            said,
            counted: counted.flatten(),
            remembered: query
                .members
                .iter()
                .filter_map(|node| Some((*node, self.peer_lists.of(*node, environment)?)))
                .collect(),
            lost: lost
                .filter(|(_, lost)| lost.is_recent() && !lost.present.clients.is_empty())
                .map(|(node, lost)| (node, lost.present, lost.noticed_ms))
                .collect(),
        };
        let from = query.tail.get(&pages::FROM).unwrap_or_else(pages::first);
        pages::cut(&mut tally, &from);
        tally
    }

    fn note_members(&self) {
        let status = self.replica.raft.status();
        let members = status.members.iter().map(|member| member.id).collect();
        let settled = status.change == Change::Settled;
        self.hub
            .receipts()
            .members(members, settled, self.replica.now());
    }

    /// What this node says of a version, after waiting for it and for its clients until the
    /// deadline, with the position of its roster just before.
    async fn say(
        &self,
        environment: &EnvironmentKey,
        version: Version,
        deadline: Instant,
    ) -> (Said, (u64, u64)) {
        let left = deadline.saturating_duration_since(Instant::now());
        let applied = self.replica.at_least(version, left).await.is_ok();
        let receipts = self.hub.receipts();
        if applied {
            receipts.say(environment, version); // I5
        }
        if applied && deadline > Instant::now() {
            self.hub.want(environment, version);
            // When the time is over, who is missing is in the count.
            let delivered = receipts.delivered(environment, version);
            let _ = tokio::time::timeout_at(deadline, delivered).await;
        }
        self.note_members();
        let position = self.sessions.position();
        let mut count = receipts.report(environment, self.replica.now());
        // Whoever asks may have been started after a member that told a greater one. (I5)
        let elsewhere = self.peer_lists.bound_ms(environment, self.replica.now());
        count.bound_ms = count.bound_ms.max(elsewhere);
        (Said { applied, count }, position)
    }
}
