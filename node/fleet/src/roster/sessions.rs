//! Records what one node or relay hears from clients.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::net::Breakage;
use pennon_evaluator::{EnvironmentKey, Version};

use super::deployment::Awaited;
use super::table::RosterTable;
use super::{REFRESH_MS, relay_label};
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::{
    Changes, Details, Key, Mark, Presence, Profile, RelayRun, Run, Session,
};

/// A client that changes from polls to a stream may poll for so long after the stream began.
const OVERLAP_MS: u64 = 30_000;

pub struct LocalSessions {
    clock: Arc<dyn Clock>,
    /// Differs between the starts of a process.
    pub(super) run: u64,
    table: Mutex<RosterTable>,
}

/// Held by a stream. Its drop records how the stream ended.
pub struct StreamSession {
    pub(crate) sessions: Arc<LocalSessions>,
    key: Key,
    session: Session,
    breakage: Breakage,
    /// If so, the client should come back.
    pub(crate) is_ended_by_node: bool,
}

impl Drop for StreamSession {
    fn drop(&mut self) {
        let mut session = self.session.clone();
        session.presence = match self.is_ended_by_node || self.breakage.is_broken() {
            true => Presence::Silent,
            false => Presence::Closed,
        };
        session.seen_ms = self.sessions.time_ms();
        self.sessions.table().put(self.key.clone(), session);
    }
}

impl LocalSessions {
    pub fn new(clock: Arc<dyn Clock>, run: u64) -> Self {
        Self {
            clock,
            run,
            table: Mutex::default(),
        }
    }

    fn time_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    fn table(&self) -> MutexGuard<'_, RosterTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The table, in which this run is alive now.
    pub(super) fn current_table(&self, name: &str) -> MutexGuard<'_, RosterTable> {
        let mut table = self.table();
        table.set_alive(self.run, name, self.time_ms());
        table
    }

    /// This run and its revision. A tally that is taken afterwards has every stream with a lower serial.
    pub(crate) fn position(&self) -> (u64, u64) {
        (self.run, self.table().revision())
    }

    /// What a relay has not passed on yet.
    pub fn changes_after(&self, revision: u64) -> Changes {
        self.table().changes_after(revision)
    }

    /// Removes a relay's sessions that ended long enough ago to have been passed on.
    pub fn expire(&self, retention: Duration) {
        self.current_table("").expire(
            self.time_ms(),
            retention.as_millis() as u64,
            &Awaited::default(),
        );
    }

    /// Whether a client that can say goodbye streams or polls here.
    pub fn awaits_goodbyes(&self) -> bool {
        let now_ms = self.time_ms();
        self.table()
            .sessions()
            .any(|(key, session)| match session.presence {
                _ if !key.1.has_instance() => false,
                Presence::Polling => now_ms < session.seen_ms + OVERLAP_MS,
                presence => presence == Presence::Streaming,
            })
    }

    /// Whether a client has said goodbye here, or has never had a stream here.
    pub fn has_left_or_only_polls(&self, key: &Key) -> bool {
        let table = self.table();
        let session = table.get(key);
        session.is_some_and(|known| known.presence == Presence::Left || known.details.only_polls)
    }

    fn session(&self, presence: Presence, version: Version, profile: Profile) -> Session {
        Session::new(self.run, self.time_ms(), presence, version, profile)
    }

    fn begin(&self, key: Key, mut session: Session) -> Session {
        let mut table = self.table();
        // Another node's clock may be ahead.
        let earliest_ms = table.get(&key).map_or(0, |known| known.began_ms + 1);
        session.began_ms = session.began_ms.max(earliest_ms);
        session.details.serial = Some(table.revision());
        table.put(key, session.clone());
        session
    }

    /// Notes the stream of a client that has `version`. The hub must have the stream already, so that tallies do.
    pub fn note_stream(
        self: &Arc<Self>,
        key: Key,
        version: Version,
        profile: Profile,
        takes_proposals: bool,
        breakage: Breakage,
    ) -> StreamSession {
        let mut session = self.session(Presence::Streaming, version, profile);
        session.details.takes_proposals = Some(takes_proposals);
        StreamSession {
            sessions: self.clone(),
            session: self.begin(key.clone(), session),
            key,
            breakage,
            is_ended_by_node: false,
        }
    }

    pub fn note_poll(&self, key: Key, version: Version, profile: Profile) {
        let mut session = self.session(Presence::Polling, version, profile);
        session.details.only_polls = true;
        self.refresh(key, session);
    }

    /// Notes that the client of the stream or poll that was just noted will refuse this cluster.
    pub fn note_foreign(&self, key: Key) {
        let mut table = self.table();
        if let Some(mut session) = table.get(&key).cloned() {
            session.details.is_foreign = true;
            table.put(key, session);
        }
    }

    /// Notes the application that the client which was just noted has asked for.
    pub fn note_application(&self, key: Key, application: Option<&str>) {
        let Some(hash) = application.map(Details::application_hash) else {
            return;
        };
        let mut table = self.table();
        let known = table.get(&key);
        if let Some(mut session) = known
            .filter(|one| one.details.application != Some(hash))
            .cloned()
        {
            session.details.application = Some(hash);
            table.put(key, session);
        }
    }

    /// Notes a caller that has a node evaluate, or runs on demand. One entry stands for all processes of its service.
    pub fn note_service(
        &self,
        environment: &EnvironmentKey,
        profile: Profile,
        is_on_demand: bool,
    ) -> Key {
        let token = profile.credential.token_id().unwrap_or_default();
        let client = ClientKey::service(&profile.service_name(), token);
        let profile = Profile {
            agent: None,
            host: None,
            service_version: None,
            ..profile
        };
        let mut session = self.session(Presence::Remote, Version::ZERO, profile);
        session.details.is_on_demand = is_on_demand;
        session.details.takes_proposals = Some(true);
        let key = (environment.clone(), client);
        self.refresh(key.clone(), session);
        key
    }

    fn refresh(&self, key: Key, session: Session) {
        let is_current = |known: &Session| match known.presence {
            Presence::Streaming => session.seen_ms < known.began_ms + OVERLAP_MS,
            presence => {
                presence == session.presence
                    && known.profile == session.profile
                    && known.version >= session.version
                    && session.seen_ms < known.seen_ms + REFRESH_MS
            }
        };
        let is_current = self.table().get(&key).is_some_and(is_current);
        if !is_current {
            self.begin(key, session);
        }
    }

    /// Without an instance, a goodbye could be that of another process.
    pub fn note_goodbye(&self, key: Key, profile: Profile) {
        if !key.1.has_instance() {
            return;
        }
        let mut session = self.session(Presence::Left, Version::ZERO, profile);
        let mut table = self.table();
        session.began_ms = table
            .get(&key)
            .map_or(session.began_ms, |known| known.began_ms);
        table.put(key, session);
    }

    /// Notes that a service has reported its reads.
    pub fn note_report(&self, environment: &EnvironmentKey, service: &str) {
        self.table().refresh_mark(
            Mark::Reported(environment.clone(), service.into()),
            self.time_ms(),
        );
    }

    /// Notes a stream or poll that was refused for its token.
    pub fn note_refusal(&self, key: Key) {
        let now_ms = self.time_ms();
        let mut table = self.table();
        match table.get(&key) {
            None => table.refresh_mark(Mark::refused(&key), now_ms),
            Some(known)
                if known
                    .details
                    .refused_ms
                    .is_some_and(|ms| now_ms < ms + REFRESH_MS) => {}
            Some(known) => {
                let mut session = known.clone();
                session.details.refused_ms = Some(now_ms);
                table.put(key, session);
            }
        }
    }

    /// The same for a relay, with the id of the token that it sent.
    pub fn note_relay_refusal(&self, token: Option<String>) {
        self.table()
            .refresh_mark(Mark::RefusedRelay(token), self.time_ms());
    }

    /// Whether the roster has this run in all of these environments.
    pub fn knows_relay(&self, run: u64, relay: &RelayRun) -> bool {
        let table = self.table();
        let known = table.run(run).and_then(|run| run.relay.as_ref());
        known.is_some_and(|known| {
            relay
                .floors
                .keys()
                .all(|key| known.floors.contains_key(key))
        })
    }

    /// Takes in a relay's report.
    pub fn note_relay(
        &self,
        (run, sequence): (u64, u64),
        name: &str,
        relay: RelayRun,
        mut changes: Changes,
    ) {
        let is_own = |environment: &EnvironmentKey| relay.floors.contains_key(environment);
        changes
            .sessions
            .retain(|((environment, _), _)| is_own(environment));
        for (_, session) in &mut changes.sessions {
            session.run = run;
            // A relay sums its receipts before it lists its sessions, so only its next report is sure to count this one.
            session.details = Details {
                serial: Some(sequence),
                excused_ms: None,
                forgotten_ms: None,
                ..session.details
            };
        }
        changes.marks.retain(|(mark, _)| match mark {
            Mark::Refused(key, _) | Mark::Reported(key, _) => is_own(key),
            _ => false,
        });
        let alive = Run {
            node: relay_label(name),
            alive_ms: self.time_ms(),
            relay: Some(relay),
            details: Details::default(),
        };
        changes.runs = [(run, alive)].into();
        self.table().merge(changes);
    }

    pub fn acknowledge(&self, environment: &EnvironmentKey, client: &ClientKey, version: Version) {
        let key = (environment.clone(), client.clone());
        self.table().acknowledge(key, version);
    }
}
