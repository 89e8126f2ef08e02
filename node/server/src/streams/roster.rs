//! Who the cluster's clients are, and what became of those that are gone.
//!
//! Receipts cover a client only while it can be fresh. But a stale client still serves what it has, so the roster keeps it
//! known for much longer. Nothing waits for the roster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::machine::Machine;

use self::table::Table;
use crate::exposures::sharing::Sharing;
use crate::net::Breakage;
use crate::peer::compat::ClientKey;
pub(crate) use crate::peer::sessions::{Changes, Credential, Key, Presence, Profile, Run, Session};
use crate::store::replica;

mod exchange;
mod table;

/// How long a client that is out of contact or rejected stays listed, unless configured.
pub(crate) const RETENTION_DEFAULT: Duration = Duration::from_hours(24);
/// How long a client that probably exited, or a caller of remote evaluation, stays listed.
const BRIEFLY_MS: u64 = 10 * 60_000;
/// A client without a stream is noted again only after this time.
const REFRESH_MS: u64 = 10_000;
/// A client that changes from polls to a stream may poll for so long after the stream began.
const OVERLAP_MS: u64 = 30_000;
/// A token in use is reported this long before it expires.
const EXPIRY_NOTICE_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientState {
    Rejected,
    OutOfContact,
    ProbablyExited,
    Remote,
    Polling,
    Streaming,
    Left,
}

impl ClientState {
    pub(crate) fn as_str(self) -> &'static str {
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

    pub(crate) fn is_live(self) -> bool {
        matches!(self, Self::Remote | Self::Polling | Self::Streaming)
    }

    /// Whether it may be running without getting changes.
    pub(crate) fn is_missed(self) -> bool {
        matches!(self, Self::Rejected | Self::OutOfContact)
    }
}

/// A client as it is listed.
pub(crate) struct Listed<'a> {
    pub(crate) environment: &'a EnvironmentKey,
    pub(crate) id: &'a str,
    pub(crate) node: &'a str,
    pub(crate) contact: ClientState,
    pub(crate) seen_ms: u64,
    pub(crate) may_be_fresh: bool,
    pub(crate) version: Version,
    pub(crate) profile: &'a Profile,
}

pub(crate) struct Roster {
    sharing: Arc<Sharing>,
    node_name: String,
    run: u64,
    retention_ms: u64,
    table: Mutex<Table>,
    /// By member: the run and the revision up to which its table was copied.
    copied: Mutex<BTreeMap<u64, (u64, u64)>>,
    /// The revision on disk, once that was read.
    saved: tokio::sync::Mutex<Option<u64>>,
}

/// Held by a stream. Its drop records how the stream ended.
pub(crate) struct Attendance {
    roster: Arc<Roster>,
    key: Key,
    session: Session,
    breakage: Breakage,
    /// Whether the node ended the stream, so that the client should come back.
    pub(crate) is_dismissed: bool,
}

impl Attendance {
    pub(crate) fn roster(&self) -> Arc<Roster> {
        self.roster.clone()
    }
}

impl Drop for Attendance {
    fn drop(&mut self) {
        let mut session = self.session.clone();
        session.presence = match self.is_dismissed || self.breakage.is_broken() {
            true => Presence::Silent,
            false => Presence::Closed,
        };
        session.seen_ms = self.roster.sharing.time_ms();
        self.roster.table().put(self.key.clone(), session);
    }
}

impl Roster {
    /// `run` differs between the starts of a node.
    pub(crate) fn new(
        sharing: Arc<Sharing>,
        node_name: String,
        run: u64,
        retention: Duration,
    ) -> Self {
        Self {
            sharing,
            node_name,
            run,
            retention_ms: retention.as_millis() as u64,
            table: Mutex::default(),
            copied: Mutex::default(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The table, in which this run is alive now.
    fn current_table(&self) -> MutexGuard<'_, Table> {
        let run = Run {
            node: self.node_name.clone(),
            alive_ms: self.sharing.time_ms(),
        };
        let mut table = self.table();
        table.runs.insert(self.run, run);
        table
    }

    fn begin(&self, key: &Key, presence: Presence, version: Version, profile: Profile) -> Session {
        let now_ms = self.sharing.time_ms();
        let mut table = self.table();
        // Another node's clock may be ahead.
        let earliest_ms = table.get(key).map_or(0, |known| known.began_ms + 1);
        let session = Session {
            run: self.run,
            began_ms: now_ms.max(earliest_ms),
            seen_ms: now_ms,
            presence,
            version,
            profile,
        };
        table.put(key.clone(), session.clone());
        session
    }

    /// Notes that a stream was opened by a client that has `version`.
    pub(crate) fn streams(
        self: &Arc<Self>,
        key: Key,
        version: Version,
        profile: Profile,
        breakage: Breakage,
    ) -> Attendance {
        Attendance {
            roster: self.clone(),
            session: self.begin(&key, Presence::Streaming, version, profile),
            key,
            breakage,
            is_dismissed: false,
        }
    }

    /// Notes a poll or a remote evaluation.
    pub(crate) fn calls(&self, key: Key, presence: Presence, version: Version, profile: Profile) {
        let now_ms = self.sharing.time_ms();
        let is_known = self
            .table()
            .get(&key)
            .is_some_and(|known| match known.presence {
                Presence::Streaming => now_ms < known.began_ms + OVERLAP_MS,
                _ => {
                    (known.presence, &known.profile) == (presence, &profile)
                        && known.version >= version
                        && now_ms < known.seen_ms + REFRESH_MS
                }
            });
        if !is_known {
            self.begin(&key, presence, version, profile);
        }
    }

    /// Notes a goodbye. Without an instance it could be that of another process.
    pub(crate) fn leaves(&self, key: &Key, profile: Profile) {
        if !key.1.has_instance() {
            return;
        }
        let now_ms = self.sharing.time_ms();
        let mut table = self.table();
        let session = Session {
            run: self.run,
            began_ms: table.get(key).map_or(now_ms, |known| known.began_ms),
            seen_ms: now_ms,
            presence: Presence::Left,
            version: Version::ZERO,
            profile,
        };
        table.put(key.clone(), session);
    }

    /// Visits the latest session of every process in an environment, also of those that are no longer listed, with the
    /// time at which it was last known to be there.
    pub(crate) fn sessions(
        &self,
        environment: &EnvironmentKey,
        mut visit: impl FnMut(&Session, u64),
    ) {
        let table = self.current_table();
        for (_, session) in table.sessions().filter(|(key, _)| key.0 == *environment) {
            visit(session, table.seen_ms(session));
        }
    }

    pub(crate) fn acknowledge(
        &self,
        environment: &EnvironmentKey,
        client: &ClientKey,
        version: Version,
    ) {
        let key = (environment.clone(), client.clone());
        self.table().acknowledge(key, version);
    }

    /// Visits the clients as this node knows them. The streams of nodes that are not `answering` count as lost.
    pub(crate) fn list(&self, answering: &BTreeSet<&str>, mut visit: impl FnMut(Listed<'_>)) {
        let view = self.sharing.raft.view();
        let now_ms = self.sharing.time_ms();
        if !self.is_kept() {
            return;
        }
        let bounds =
            BTreeMap::from_iter(view.environments().filter_map(|key| {
                Some((key, replica::environment(&view, key)?.staleness_bound_ms))
            }));
        let table = self.current_table();
        let running = table.current_runs(answering);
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
            visit(Listed {
                may_be_fresh: age_ms <= *bound_ms,
                environment,
                id: client.id(),
                node: table.runs.get(&session.run).map_or("", |run| &run.node),
                contact,
                seen_ms,
                version: session.version,
                profile: &session.profile,
            });
        }
    }

    /// As [`Self::list`], taking every member for running.
    pub(crate) fn list_unchecked(&self, visit: impl FnMut(Listed<'_>)) {
        let members = self.sharing.raft.status().members;
        let names = members.iter().map(|one| one.member.name.as_str());
        self.list(&names.collect(), visit);
    }

    /// How many tokens that clients use expire soon.
    pub(crate) fn expiring_tokens(&self) -> usize {
        let mut in_use = BTreeSet::new();
        self.list_unchecked(|client| {
            if let Credential::Token { id, .. } = &client.profile.credential
                && client.contact.is_live()
            {
                in_use.insert(id.clone());
            }
        });
        let view = self.sharing.raft.view();
        let soon_ms = self.sharing.time_ms() + EXPIRY_NOTICE_MS;
        let tokens = in_use.iter().filter_map(|id| view.token(id));
        tokens
            .filter(|token| !token.is_sign_in() && token.is_expired(soon_ms))
            .count()
    }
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
