//! Who the cluster's clients are, and what became of those that are gone.
//!
//! Receipts cover a client only while it can be fresh. But a stale client still serves what it has, so the roster keeps it
//! known for much longer. Nothing waits for the roster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pennon_cluster::store::replica;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::machine::Machine;

pub use self::sessions::{Attendance, Sessions};
use self::table::Table;
use crate::context::NodeContext;
pub use crate::protocol::sessions::{
    Changes, Credential, Key, Presence, Profile, RelayRun, Run, Session,
};

mod exchange;
mod sessions;
mod table;

/// How long a client that is out of contact or rejected stays listed, unless configured.
pub const RETENTION_DEFAULT: Duration = Duration::from_hours(24);
/// How long a client that probably exited, or a caller of remote evaluation, stays listed.
const BRIEFLY_MS: u64 = 10 * 60_000;
/// A client without a stream is noted again only after this time.
const REFRESH_MS: u64 = 10_000;
/// A relay reports every second, and members copy that within two more.
const RELAY_SILENCE_MS: u64 = 6_000;
/// Tells a relay from a node where either can stand.
pub const RELAY_PREFIX: &str = "relay ";
/// A token in use is reported this long before it expires.
const EXPIRY_NOTICE_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientState {
    Rejected,
    OutOfContact,
    ProbablyExited,
    Remote,
    Polling,
    Streaming,
    Left,
}

impl ClientState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::OutOfContact => "out-of-contact",
            Self::ProbablyExited => "probably-exited",
            Self::Remote => "remote",
            Self::Polling => "polling",
            Self::Streaming => "connected",
            Self::Left => "left",
        }
    }

    pub fn is_live(self) -> bool {
        matches!(self, Self::Remote | Self::Polling | Self::Streaming)
    }

    /// Whether it may be running without getting changes.
    pub fn is_missed(self) -> bool {
        matches!(self, Self::Rejected | Self::OutOfContact)
    }
}

/// A client as it is listed.
pub struct Listed<'a> {
    pub environment: &'a EnvironmentKey,
    pub id: &'a str,
    pub node: &'a str,
    pub is_relayed: bool,
    pub contact: ClientState,
    pub seen_ms: u64,
    pub may_be_fresh: bool,
    pub version: Version,
    pub profile: &'a Profile,
}

/// Who was heard from just now. The streams of other members and relays count as lost.
pub struct Reached {
    pub members: BTreeSet<String>,
    /// By run.
    pub relays: BTreeSet<u64>,
}

pub struct Roster {
    context: Arc<NodeContext>,
    node_name: String,
    retention_ms: u64,
    pub local: Arc<Sessions>,
    /// By member: the run and the revision up to which its table was copied.
    copied: Mutex<BTreeMap<u64, (u64, u64)>>,
    /// Set once the stored roster is in the table.
    loaded: tokio::sync::OnceCell<()>,
    /// The revision on disk; 0 until this run has saved one.
    saved: tokio::sync::Mutex<u64>,
}

impl Roster {
    /// `run` differs between the starts of a node.
    pub fn new(
        context: Arc<NodeContext>,
        node_name: String,
        run: u64,
        retention: Duration,
    ) -> Self {
        Self {
            local: Arc::new(Sessions::new(context.clock.clone(), run)),
            context,
            node_name,
            retention_ms: retention.as_millis() as u64,
            copied: Mutex::default(),
            loaded: tokio::sync::OnceCell::new(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.local.table()
    }

    /// Takes in the sessions of a relay, which is running now.
    pub fn absorb(&self, run: u64, name: &str, relay: RelayRun, mut sessions: Vec<(Key, Session)>) {
        sessions
            .iter_mut()
            .for_each(|(_, session)| session.run = run);
        let alive = Run {
            node: relay_label(name),
            alive_ms: self.context.time_ms(),
            relay: Some(relay),
        };
        self.table().merge(Changes {
            sessions,
            runs: [(run, alive)].into(),
            ..Changes::default()
        });
    }

    /// The latest run of each relay that has not stopped, whether it is in contact, and the number of its streams.
    pub fn relays(&self) -> Vec<(Run, bool, usize)> {
        let running = self.relays_in_contact();
        let table = self.table();
        let mut streams = BTreeMap::<u64, usize>::new();
        for (_, session) in table
            .sessions()
            .filter(|(_, one)| one.presence == Presence::Streaming)
        {
            *streams.entry(session.run).or_default() += 1;
        }
        Vec::from_iter(
            current_relays(&table, &running)
                .into_iter()
                .map(|(id, run)| {
                    (
                        run.clone(),
                        running.contains(id),
                        streams.get(id).copied().unwrap_or(0),
                    )
                }),
        )
    }

    fn relays_in_contact(&self) -> BTreeSet<u64> {
        let (table, now_ms) = (self.table(), self.context.time_ms());
        let runs = table.runs.iter();
        let in_contact = runs.filter(|(_, run)| is_in_contact(run, now_ms));
        in_contact.map(|(id, _)| *id).collect()
    }

    /// The table, in which this run is alive now.
    fn current_table(&self) -> MutexGuard<'_, Table> {
        let run = Run {
            node: self.node_name.clone(),
            alive_ms: self.context.time_ms(),
            relay: None,
        };
        let mut table = self.table();
        table.runs.insert(self.local.run, run);
        table
    }

    /// Visits the latest session of every process in an environment, also of those that are no longer listed, with the
    /// time at which it was last known to be there.
    pub fn sessions(&self, environment: &EnvironmentKey, mut visit: impl FnMut(&Session, u64)) {
        let table = self.current_table();
        for (_, session) in table.sessions().filter(|(key, _)| key.0 == *environment) {
            visit(session, table.seen_ms(session));
        }
    }

    /// Visits the clients as this node knows them.
    pub fn list(&self, reached: &Reached, mut visit: impl FnMut(Listed<'_>)) {
        let view = self.context.raft.view();
        let now_ms = self.context.time_ms();
        if !self.is_kept() {
            return;
        }
        let bounds =
            BTreeMap::from_iter(view.environments().filter_map(|key| {
                Some((key, replica::environment(&view, key)?.staleness_bound_ms))
            }));
        let mut running = self.current_runs(&reached.members);
        running.extend(&reached.relays);
        let table = self.current_table();
        for (key, session) in table.sessions() {
            let (environment, client) = key;
            let Some(bound_ms) = bounds.get(environment) else {
                continue;
            };
            let seen_ms = table.seen_ms(session);
            let age_ms = now_ms.saturating_sub(seen_ms);
            let contact = match session.presence {
                Presence::Left => ClientState::Left,
                Presence::Closed | Presence::Remote if age_ms > BRIEFLY_MS => continue,
                Presence::Closed => ClientState::ProbablyExited,
                _ if age_ms > self.retention_ms.max(REFRESH_MS) => continue,
                presence if !is_accepted(&session.profile.credential, &view, now_ms) => {
                    match presence {
                        // Its requests fail, so it serves nothing old.
                        Presence::Remote => continue,
                        _ => ClientState::Rejected,
                    }
                }
                Presence::Remote => ClientState::Remote,
                Presence::Streaming if running.contains(&session.run) => ClientState::Streaming,
                Presence::Polling if age_ms <= bound_ms + REFRESH_MS => ClientState::Polling,
                Presence::Streaming | Presence::Polling | Presence::Silent => {
                    ClientState::OutOfContact
                }
            };
            let contact = match contact.is_missed() && table.is_replaced(key, session) {
                true if age_ms > BRIEFLY_MS || !client.has_instance() => continue,
                true => ClientState::ProbablyExited,
                false => contact,
            };
            let relay = table
                .runs
                .get(&session.run)
                .and_then(|run| run.relay.as_ref());
            let floor = relay.and_then(|relay| relay.floors.get(environment).copied());
            let floor = floor.filter(|_| session.presence == Presence::Streaming);
            visit(Listed {
                may_be_fresh: age_ms <= *bound_ms,
                environment,
                id: client.id(),
                node: table.runs.get(&session.run).map_or("", |run| &run.node),
                is_relayed: relay.is_some(),
                contact,
                seen_ms,
                version: session.version.max(floor.unwrap_or(Version::ZERO)),
                profile: &session.profile,
            });
        }
        // A relay is a client too: it holds flags, and evaluates them for callers that are in no receipt.
        for (id, run) in current_relays(&table, &running) {
            let age_ms = now_ms.saturating_sub(run.alive_ms);
            let Some(relay) = run
                .relay
                .as_ref()
                .filter(|_| age_ms <= self.retention_ms.max(REFRESH_MS))
            else {
                continue;
            };
            let contact = match running.contains(id) {
                _ if !is_accepted(&relay.profile.credential, &view, now_ms) => {
                    ClientState::Rejected
                }
                true => ClientState::Streaming,
                false => ClientState::OutOfContact,
            };
            for (environment, bound_ms) in bounds
                .iter()
                .filter(|(key, _)| relay.floors.contains_key(**key))
            {
                visit(Listed {
                    may_be_fresh: age_ms <= *bound_ms,
                    environment,
                    id: &run.node,
                    node: &run.node,
                    is_relayed: true,
                    contact,
                    seen_ms: run.alive_ms,
                    version: relay.version,
                    profile: &relay.profile,
                });
            }
        }
    }

    /// As [`Self::list`], taking every member for running, and every relay that has reported lately.
    pub fn list_unchecked(&self, visit: impl FnMut(Listed<'_>)) {
        let members = self.context.raft.status().members;
        let reached = Reached {
            members: members.into_iter().map(|one| one.member.name).collect(),
            relays: self.relays_in_contact(),
        };
        self.list(&reached, visit);
    }

    /// How many tokens that clients use expire soon.
    pub fn expiring_tokens(&self) -> usize {
        let mut in_use = BTreeSet::new();
        self.list_unchecked(|client| {
            if let Credential::Token { id, .. } = &client.profile.credential
                && client.contact.is_live()
            {
                in_use.insert(id.clone());
            }
        });
        let view = self.context.raft.view();
        let soon_ms = self.context.time_ms() + EXPIRY_NOTICE_MS;
        let tokens = in_use.iter().filter_map(|id| view.token(id));
        tokens
            .filter(|token| !token.is_sign_in() && token.is_expired(soon_ms))
            .count()
    }
}

/// How a relay is shown in place of a node.
pub(crate) fn relay_label(name: &str) -> String {
    format!("{RELAY_PREFIX}{name}")
}

/// The latest run of each relay, unless that has stopped.
fn current_relays<'a>(table: &'a Table, running: &BTreeSet<u64>) -> Vec<(&'a u64, &'a Run)> {
    let mut all = Vec::from_iter(table.runs.iter().filter(|(_, run)| run.relay.is_some()));
    all.sort_by_key(|(_, run)| (&run.node, std::cmp::Reverse(run.alive_ms)));
    // Relays that run at the same time can share a name.
    all.dedup_by(|(id, earlier), (_, later)| earlier.node == later.node && !running.contains(id));
    all.retain(|(_, run)| run.relay.as_ref().is_some_and(|relay| !relay.has_stopped));
    all
}

fn is_in_contact(run: &Run, now_ms: u64) -> bool {
    run.relay.as_ref().is_some_and(|relay| !relay.has_stopped)
        && now_ms <= run.alive_ms + RELAY_SILENCE_MS
}

fn is_accepted(credential: &Credential, view: &Machine, now_ms: u64) -> bool {
    match credential {
        Credential::None => !view.has_tokens(),
        Credential::Operator => true,
        Credential::Token { id, .. } => view
            .token(id)
            .is_some_and(|token| !token.is_expired(now_ms)),
    }
}
