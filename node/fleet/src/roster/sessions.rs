//! Records the sessions of the clients that one node or relay serves.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::net::Breakage;
use pennon_evaluator::{EnvironmentKey, Version};

use super::table::Table;
use super::{Changes, Key, Presence, Profile, REFRESH_MS, Run, Session};
use crate::protocol::compat::ClientKey;

/// A client that changes from polls to a stream may poll for so long after the stream began.
const OVERLAP_MS: u64 = 30_000;

pub struct Sessions {
    clock: Arc<dyn Clock>,
    /// Differs between the starts of a process.
    pub(super) run: u64,
    table: Mutex<Table>,
}

/// Held by a stream. Its drop records how the stream ended.
pub struct Attendance {
    sessions: Arc<Sessions>,
    key: Key,
    session: Session,
    breakage: Breakage,
    /// Whether the node ended the stream, so that the client should come back.
    pub(crate) is_dismissed: bool,
}

impl Attendance {
    pub fn sessions(&self) -> Arc<Sessions> {
        self.sessions.clone()
    }
}

impl Drop for Attendance {
    fn drop(&mut self) {
        let mut session = self.session.clone();
        session.presence = match self.is_dismissed || self.breakage.is_broken() {
            true => Presence::Silent,
            false => Presence::Closed,
        };
        session.seen_ms = self.sessions.time_ms();
        self.sessions.table().put(self.key.clone(), session);
    }
}

impl Sessions {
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

    /// What a relay has not passed on yet.
    pub fn changes_after(&self, revision: u64) -> Changes {
        self.table().changes_after(revision)
    }

    /// Forgets the sessions that ended long enough ago to have been passed on.
    pub fn forget_ended(&self, retention: Duration) {
        let time_ms = self.time_ms();
        let mut table = self.table();
        table.runs.insert(
            self.run,
            Run {
                alive_ms: time_ms,
                ..Run::default()
            },
        );
        table.forget(time_ms.saturating_sub(retention.as_millis() as u64));
    }

    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self, key: &Key, presence: Presence, version: Version, profile: Profile) -> Session {
        let now_ms = self.time_ms();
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
    pub fn streams(
        self: &Arc<Self>,
        key: Key,
        version: Version,
        profile: Profile,
        breakage: Breakage,
    ) -> Attendance {
        Attendance {
            sessions: self.clone(),
            session: self.begin(&key, Presence::Streaming, version, profile),
            key,
            breakage,
            is_dismissed: false,
        }
    }

    /// Notes a poll or a remote evaluation.
    pub fn calls(&self, key: Key, presence: Presence, version: Version, profile: Profile) {
        let now_ms = self.time_ms();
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
    pub fn leaves(&self, key: &Key, profile: Profile) {
        if !key.1.has_instance() {
            return;
        }
        let now_ms = self.time_ms();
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

    pub fn acknowledge(&self, environment: &EnvironmentKey, client: &ClientKey, version: Version) {
        let key = (environment.clone(), client.clone());
        self.table().acknowledge(key, version);
    }
}
