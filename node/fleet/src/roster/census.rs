//! The state of every client at one moment. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_evaluator::{EnvironmentKey, Version};

use super::deployment::Awaited;
use super::relays::{self, Relay};
use super::table::Rows;
use super::{RECENT_MS, REFRESH_MS, excuses};
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::{Credential, Details, Key, Mark, Presence, Profile, Run, Session};

/// A client that refuses the cluster closes its stream at once. A proxy may pass that on later.
const FOREIGN_STREAM_MAX_MS: u64 = 60_000;

/// What the rows of the roster are judged against.
pub(super) struct Situation<'a> {
    pub(super) now_ms: u64,
    pub(super) retention_ms: u64,
    /// The staleness bound of each environment that exists.
    pub(super) bounds_ms: BTreeMap<EnvironmentKey, u64>,
    /// The runs of nodes and relays that are in contact. Streams with a serial below the value are in its tally.
    pub(super) running: BTreeMap<u64, u64>,
    pub(super) awaited: &'a Awaited,
    pub(super) is_accepted: &'a dyn Fn(&Credential) -> bool,
}

impl Situation<'_> {
    pub(super) fn is_recent(&self, time_ms: u64) -> bool {
        self.now_ms <= time_ms.saturating_add(RECENT_MS)
    }

    pub(super) fn is_retained(&self, time_ms: u64) -> bool {
        self.now_ms.saturating_sub(time_ms) <= self.retention_ms.max(REFRESH_MS)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientState {
    Rejected,
    OutOfContact,
    /// Without a goodbye. It has probably exited, but a proxy that stops looks the same.
    Closed,
    Remote,
    OnDemand,
    Polling,
    Streaming,
    /// It said goodbye.
    Left,
}

impl ClientState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::OutOfContact => "out-of-contact",
            Self::Closed => "probably-exited",
            Self::Remote => "remote",
            Self::OnDemand => "on-demand",
            Self::Polling => "polling",
            Self::Streaming => "connected",
            Self::Left => "left",
        }
    }

    pub fn is_live(self) -> bool {
        matches!(
            self,
            Self::Remote | Self::OnDemand | Self::Polling | Self::Streaming
        )
    }

    /// Whether it may be running without getting changes.
    pub fn is_absent(self) -> bool {
        self.can_warn() || self == Self::Closed
    }

    pub(super) fn can_warn(self) -> bool {
        matches!(self, Self::Rejected | Self::OutOfContact)
    }
}

/// A process, a relay in one of its environments, or all remote or on-demand callers of one service and token.
pub struct Client {
    pub(super) key: Arc<Key>,
    pub session: Arc<Session>,
    /// Of its node or relay.
    pub(super) run: Option<Arc<Run>>,
    pub state: ClientState,
    /// It has at least this version.
    pub version: Version,
    /// When it was last served.
    pub seen_ms: u64,
    /// When it was last refused, if that was later.
    pub(super) refused_ms: Option<u64>,
    pub may_be_fresh: bool,
    /// Whether it was seen within ten minutes.
    pub is_recent: bool,
    pub is_relay: bool,
    pub is_excused: bool,
    pub is_forgotten: bool,
    pub(super) is_expired: bool,
    /// Whether its stream began after the tally of its node or relay.
    pub(super) is_after_tally: bool,
}

impl Client {
    pub fn environment(&self) -> &EnvironmentKey {
        &self.key.0
    }

    pub fn id(&self) -> &str {
        self.key.1.id()
    }

    pub fn client_key(&self) -> &ClientKey {
        &self.key.1
    }

    pub(crate) fn takes_proposals(&self) -> bool {
        self.state == ClientState::Streaming && self.session.details.takes_proposals == Some(true)
    }

    /// Whether it has asked for only this application's flags. Its token may restrict it too.
    pub fn has_asked_for(&self, application: &str) -> bool {
        self.session.details.application == Some(Details::application_hash(application))
    }

    pub fn profile(&self) -> &Profile {
        &self.session.profile
    }

    pub fn service(&self) -> Cow<'_, str> {
        self.profile().service_name()
    }

    /// The node or relay that served it last.
    pub fn node(&self) -> &str {
        self.run.as_ref().map_or("", |run| &run.node)
    }

    /// Whether it is rejected because it holds the state of another cluster, and not for its token.
    pub fn refuses_cluster(&self) -> bool {
        self.state == ClientState::Rejected
            && self.session.details.is_foreign
            && self.refused_ms == Some(self.seen_ms)
    }

    pub fn is_relayed(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.relay.is_some())
    }

    /// One that is silent but can still be fresh is probably changing nodes.
    pub fn warns(&self) -> bool {
        let is_reconnecting = self.state == ClientState::OutOfContact && self.may_be_fresh;
        self.state.can_warn() && !(self.is_excused || self.is_forgotten || is_reconnecting)
    }

    pub(super) fn heard_ms(&self) -> u64 {
        self.refused_ms.unwrap_or(self.seen_ms)
    }

    fn new(
        (key, session): (Arc<Key>, Arc<Session>),
        run: Option<Arc<Run>>,
        refused_elsewhere_ms: Option<u64>,
        situation: &Situation<'_>,
    ) -> Option<Self> {
        let bound_ms = *situation.bounds_ms.get(&key.0)?;
        let seen_ms = session.seen_ms(run.as_deref());
        let age_ms = situation.now_ms.saturating_sub(seen_ms);
        let details = session.details;
        // It accepts after all if this cluster's version passes its own before the first message.
        let refuses_cluster = details.is_foreign
            && session.version == Version::ZERO
            && seen_ms < session.began_ms + FOREIGN_STREAM_MAX_MS;
        let refused_ms = details
            .refused_ms
            .max(refused_elsewhere_ms)
            .max(refuses_cluster.then_some(seen_ms))
            .filter(|ms| *ms >= seen_ms);
        let is_accepted = || (situation.is_accepted)(&session.profile.credential);
        let tally = situation.running.get(&session.run);
        let state = match session.presence {
            Presence::Left => ClientState::Left,
            Presence::Remote if details.is_on_demand => ClientState::OnDemand,
            Presence::Remote => ClientState::Remote,
            _ if refuses_cluster => ClientState::Rejected,
            Presence::Streaming if tally.is_some() && is_accepted() => ClientState::Streaming,
            _ if refused_ms.is_some() => ClientState::Rejected,
            Presence::Closed => ClientState::Closed,
            _ if !is_accepted() => ClientState::Rejected,
            Presence::Polling if age_ms <= bound_ms + REFRESH_MS => ClientState::Polling,
            Presence::Streaming | Presence::Polling | Presence::Silent => ClientState::OutOfContact,
        };
        let heard_ms = refused_ms.unwrap_or(seen_ms);
        let is_listed = match state {
            ClientState::Left | ClientState::Streaming | ClientState::Polling => true,
            ClientState::Remote => situation.is_recent(seen_ms) && is_accepted(),
            ClientState::OnDemand => situation.is_retained(seen_ms) && is_accepted(),
            _ if situation.is_retained(heard_ms) => true,
            _ if situation.awaited.lists(&key.0, &session) => true,
            ClientState::Closed => situation.is_recent(seen_ms),
            _ => refused_ms.is_some_and(|ms| situation.is_recent(ms)),
        };
        let is_after_tally = details
            .serial
            .zip(tally)
            .is_some_and(|(own, tally)| own >= *tally);
        let relay = run.as_ref().and_then(|run| run.relay.as_ref());
        let floor = relay.and_then(|relay| relay.floors.get(&key.0).copied());
        let floor = floor.filter(|_| session.presence == Presence::Streaming && !is_after_tally);
        Some(Self {
            state,
            version: session.version.max(floor.unwrap_or(Version::ZERO)),
            seen_ms,
            refused_ms,
            may_be_fresh: age_ms <= bound_ms,
            is_recent: situation.is_recent(seen_ms),
            is_relay: false,
            is_excused: state.can_warn() && details.excused_ms >= Some(heard_ms),
            is_forgotten: state.is_absent() && details.forgotten_ms >= Some(heard_ms),
            is_expired: !is_listed,
            is_after_tally,
            key,
            session,
            run,
        })
    }
}

/// One read of the roster.
pub struct Census {
    /// The members whose rosters did not arrive. Clients that came to them lately are not here.
    pub missing: Vec<String>,
    /// Whether those are half of the voters, or include one that has just responded to a receipt.
    pub is_incomplete: bool,
    /// Whether half of the voters are missing or have lost their stored roster.
    pub(super) has_few_copies: bool,
    pub now_ms: u64,
    pub(super) clients: Vec<Client>,
    pub(super) relays: Vec<Relay>,
    /// Of the refusals, only the recent ones that match no client or relay.
    pub(super) marks: BTreeMap<Mark, u64>,
}

impl Census {
    /// The missing members in words. A node without data knows no names.
    pub fn missing_names(&self) -> String {
        if self.missing.is_empty() {
            return "the other nodes".into();
        }
        self.missing.join(", ")
    }

    pub(super) fn of(rows: Rows, situation: &Situation<'_>) -> Self {
        let Rows {
            sessions,
            runs,
            mut marks,
        } = rows;
        let relays = relays::judge(&runs, &mut marks, situation);
        let has_refusals = marks.keys().any(Mark::is_refusal);
        let mut clients = Vec::with_capacity(sessions.len());
        for row in sessions {
            let refusal = has_refusals.then(|| Mark::refused(&row.0));
            let refused_ms = refusal.and_then(|mark| marks.remove(&mark));
            let run = runs.get(&row.1.run).cloned();
            clients.extend(Client::new(row, run, refused_ms, situation));
        }
        marks.retain(|mark, at_ms| match mark {
            Mark::Recovered => situation.is_retained(*at_ms),
            _ => !mark.is_refusal() || situation.is_recent(*at_ms),
        });
        excuses::judge(&mut clients, &relays, situation);
        let is_namesake =
            |a: &Client, b: &Client| a.id() == b.id() && a.environment() == b.environment();
        clients.chunk_by_mut(is_namesake).for_each(close_restarted);
        clients.extend(relays.iter().flat_map(|relay| relay.as_clients(situation)));
        debug_assert!(
            clients
                .iter()
                .all(|one| one.state.is_absent() || !(one.is_excused || one.is_forgotten)),
            "only an absent client is excused or forgotten"
        );
        Self {
            missing: Vec::new(),
            is_incomplete: false,
            has_few_copies: false,
            now_ms: situation.now_ms,
            clients,
            relays,
            marks,
        }
    }

    /// Whether there may be absent clients that this census does not know.
    pub fn may_omit_absent(&self) -> bool {
        self.is_incomplete || self.has_few_copies || self.marks.contains_key(&Mark::Recovered)
    }

    /// The clients of all environments, without those that are past the retention.
    pub fn clients(&self) -> impl Iterator<Item = &Client> {
        self.clients.iter().filter(|client| !client.is_expired)
    }

    pub fn clients_in(&self, environment: &EnvironmentKey) -> impl Iterator<Item = &Client> {
        self.clients()
            .filter(move |client| client.environment() == environment)
    }

    /// Also those past the retention, as far as they are still known, and no relays.
    pub fn processes_in(&self, environment: &EnvironmentKey) -> impl Iterator<Item = &Client> {
        self.clients
            .iter()
            .filter(move |client| !client.is_relay && client.environment() == environment)
    }

    /// The relays that have not stopped, or been replaced or forgotten. By name.
    pub fn relays(&self) -> impl Iterator<Item = &Relay> {
        self.relays
            .iter()
            .filter(|relay| relay.is_listed && !relay.is_forgotten)
    }

    /// The number of streams that each relay had when it last reported, by run.
    pub fn relayed_streams(&self) -> BTreeMap<u64, u64> {
        let mut streams = BTreeMap::new();
        for client in self
            .clients
            .iter()
            .filter(|one| !one.is_relay && one.session.presence == Presence::Streaming)
        {
            *streams.entry(client.session.run).or_default() += 1;
        }
        streams
    }

    /// How many clients that the roster does not know were refused lately.
    pub fn unknown_clients(&self, environment: &EnvironmentKey) -> u64 {
        let is_here = |mark: &&Mark| matches!(mark, Mark::Refused(own, _) if own == environment);
        self.marks.keys().filter(is_here).count() as u64
    }

    /// The same for relays, by token. They may serve any environment.
    pub fn unknown_relays(&self) -> u64 {
        let is_relay = |mark: &&Mark| matches!(mark, Mark::RefusedRelay(_));
        self.marks.keys().filter(is_relay).count() as u64
    }
}

/// Among the processes with one id, closes each that a later one on its host has replaced.
fn close_restarted(namesakes: &mut [Client]) {
    if !namesakes.iter().any(|one| one.state.can_warn()) {
        return;
    }
    let mut last_start_ms = BTreeMap::new();
    for one in namesakes.iter().filter(|one| one.profile().host.is_some()) {
        let known = last_start_ms.entry(one.profile().host.clone()).or_default();
        *known = one.session.started_ms().max(*known);
    }
    let is_shared = namesakes.len() > 1;
    for one in namesakes.iter_mut().filter(|one| one.state.can_warn()) {
        // Tools poll without an instance beside their stream.
        one.is_expired |= is_shared && !one.key.1.has_instance();
        if last_start_ms.get(&one.profile().host) > Some(&one.heard_ms()) {
            one.state = ClientState::Closed;
        }
    }
}
