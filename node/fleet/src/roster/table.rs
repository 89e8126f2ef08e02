//! The last known session of every client of the cluster. Pure.
//!
//! A node writes the sessions that it serves, and members merge tables by keeping each client's latest session. So a
//! client stays known when its node is lost, and is no longer missed once it appears at another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::Version;

use crate::protocol::compat::ClientKey;
use crate::protocol::sessions::{Changes, Key, Presence, Run, Session};

/// Ended sessions that are kept at most, of those that warn and of those that do not.
const ENDED_MAX: usize = 20_000;
/// How many processes that share a client id are compared.
const NAMESAKES_MAX: usize = 100;
/// Sessions in one message.
const CHANGES_MAX: usize = 5_000;

#[derive(Debug, Default)]
pub(super) struct Table {
    /// Each with the revision of its last change.
    sessions: BTreeMap<Arc<Key>, (Session, u64)>,
    by_revision: BTreeMap<u64, Arc<Key>>,
    pub revision: u64,
    pub runs: BTreeMap<u64, Run>,
}

impl Table {
    pub(super) fn get(&self, key: &Key) -> Option<&Session> {
        self.sessions.get(key).map(|(session, _)| session)
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = (&Key, &Session)> {
        let all = self.sessions.iter();
        all.map(|(key, (session, _))| (&**key, session))
    }

    pub(super) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Keeps the later of this session and the known one.
    pub(super) fn put(&mut self, key: Key, session: Session) {
        let known = self.get(&key);
        let mut merged = match known {
            Some(known) if known.order() >= session.order() => known.clone(),
            _ => session.clone(),
        };
        // Without an instance, another session may be another process.
        let is_same_process =
            |one: &&Session| key.1.has_instance() || one.order() == merged.order();
        let versions = known.into_iter().chain([&session]).filter(is_same_process);
        merged.version = versions.fold(merged.version, |most, one| most.max(one.version));
        if known == Some(&merged) {
            return;
        }
        self.revision += 1;
        let key = Arc::new(key);
        // Removed first, so that both maps share one copy of the key.
        if let Some((_, revision)) = self.sessions.remove(&key) {
            self.by_revision.remove(&revision);
        }
        self.sessions.insert(key.clone(), (merged, self.revision));
        self.by_revision.insert(self.revision, key);
    }

    /// Notes a receipt. That of a stream reaches other members only when the stream ends, so that a change of a flag
    /// does not make them exchange every session.
    pub(super) fn acknowledge(&mut self, key: Key, version: Version) {
        let Some((session, _)) = self.sessions.get_mut(&key) else {
            return;
        };
        if session.presence == Presence::Streaming {
            session.version = session.version.max(version);
        } else {
            let session = session.clone();
            self.put(key, Session { version, ..session });
        }
    }

    pub(super) fn changes_after(&self, revision: u64) -> Changes {
        self.first_changes_after(revision, CHANGES_MAX)
    }

    pub(crate) fn everything(&self) -> Changes {
        self.first_changes_after(0, usize::MAX)
    }

    fn first_changes_after(&self, after: u64, most: usize) -> Changes {
        let mut changed = self.by_revision.range(after.saturating_add(1)..);
        let mut changes = Changes {
            runs: self.runs.clone(),
            revision: after,
            ..Changes::default()
        };
        for (revision, key) in changed.by_ref().take(most) {
            let session = self.get(key).cloned();
            changes
                .sessions
                .extend(session.map(|session| ((**key).clone(), session)));
            changes.revision = *revision;
        }
        changes.has_more = changed.next().is_some();
        changes
    }

    pub(crate) fn merge(&mut self, changes: Changes) {
        for (id, run) in changes.runs {
            if self
                .runs
                .get(&id)
                .is_none_or(|known| known.alive_ms <= run.alive_ms)
            {
                self.runs.insert(id, run);
            }
        }
        for (key, session) in changes.sessions {
            self.put(key, session);
        }
    }

    /// When the client was last known to be there. A stream lasted as long as its node.
    pub(crate) fn seen_ms(&self, session: &Session) -> u64 {
        let run = self.runs.get(&session.run);
        let run = run.filter(|_| session.presence == Presence::Streaming);
        run.map_or(session.seen_ms, |run| run.alive_ms.max(session.seen_ms))
    }

    /// Whether the process was restarted: a later one has its id and its host. A session without an instance is also
    /// replaced by any with one, because tools poll beside their stream.
    pub(crate) fn is_replaced(&self, key: &Key, session: &Session) -> bool {
        let (environment, client) = key;
        let first = (environment.clone(), ClientKey::plain(client.id()));
        let all = self.sessions.range::<Key, _>(&first..).take(NAMESAKES_MAX);
        let mut namesakes =
            all.take_while(|(other, _)| other.0 == *environment && other.1.id() == client.id());
        let host = &session.profile.host;
        namesakes.any(|(other, (later, _))| {
            let is_restart = host.is_some()
                && later.profile.host == *host
                && later.began_ms >= self.seen_ms(session);
            **other != *key && (is_restart || !client.has_instance())
        })
    }

    /// Forgets what was last seen before a time, and the oldest ended sessions beyond the limit. Returns how many that
    /// would warn were forgotten early. Exited clients stay that long too, to outrank a returning member's old copy.
    pub(crate) fn forget(&mut self, before_ms: u64) -> usize {
        let (mut expired, mut silent, mut quiet) = (Vec::new(), Vec::new(), Vec::new());
        for (session, revision) in self.sessions.values() {
            let entry = (self.seen_ms(session), *revision);
            match session.presence {
                _ if entry.0 < before_ms => expired.push(entry),
                Presence::Streaming => {}
                Presence::Polling | Presence::Silent => silent.push(entry),
                Presence::Remote | Presence::Closed | Presence::Left => quiet.push(entry),
            }
        }
        let early = silent.len().saturating_sub(ENDED_MAX);
        for mut ended in [silent, quiet] {
            ended.sort_unstable();
            ended.truncate(ended.len().saturating_sub(ENDED_MAX));
            expired.extend(ended);
        }
        for (_, revision) in expired {
            if let Some(key) = self.by_revision.remove(&revision) {
                self.sessions.remove(&key);
            }
        }
        let in_use = BTreeSet::from_iter(self.sessions().map(|(_, session)| session.run));
        self.runs
            .retain(|id, run| run.alive_ms >= before_ms || in_use.contains(id));
        early
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Presence::*;
    use super::*;
    use crate::protocol::sessions::Profile;

    fn key(id: &str) -> Key {
        ("e".parse().unwrap(), ClientKey::new(id, Some("1"), 2))
    }

    fn session(run: u64, began_ms: u64, presence: Presence) -> Session {
        Session {
            run,
            began_ms,
            seen_ms: began_ms,
            presence,
            version: Version::new(began_ms).unwrap(),
            profile: Profile::default(),
        }
    }

    #[test]
    fn a_late_timeout_at_the_old_node_does_not_outrank_the_exit_at_the_new_one() {
        let mut table = Table::default();
        table.put(key("a"), session(2, 20, Closed));
        let mut timed_out = session(1, 10, Silent);
        timed_out.seen_ms = 40;
        table.put(key("a"), timed_out);
        assert_eq!(table.get(&key("a")), Some(&session(2, 20, Closed)));
    }

    #[test]
    fn a_stream_is_remembered_from_the_time_that_its_node_was_last_alive() {
        let mut table = Table::default();
        let (node, alive_ms) = ("n1".into(), 500);
        table.runs.insert(
            1,
            Run {
                node,
                alive_ms,
                relay: None,
            },
        );
        table.put(key("a"), session(1, 10, Streaming));
        table.put(key("b"), session(1, 10, Silent));
        table.forget(500);
        assert_eq!(
            Vec::from_iter(table.sessions().map(|(key, _)| key)),
            [&key("a")]
        );
        table.forget(501);
        assert_eq!((table.len(), table.runs.len()), (0, 0));
    }

    #[test]
    fn only_a_later_process_with_the_same_id_on_the_same_host_replaces_one() {
        let on = |host: &str, began_ms| {
            let mut session = session(1, began_ms, Polling);
            session.profile.host = Some(host.into());
            session
        };
        for (id, other, expected) in [
            ("a", on("web-1", 20), true),
            ("a", on("web-1", 5), false),
            ("a", on("web-2", 20), false),
            ("b", on("web-1", 20), false),
        ] {
            let mut table = Table::default();
            table.put(key("a"), on("web-1", 10));
            table.put((key(id).0, ClientKey::new(id, Some("2"), 2)), other);
            assert_eq!(table.is_replaced(&key("a"), &on("web-1", 10)), expected);
            let plain = (key("a").0, ClientKey::plain("a"));
            assert!(table.is_replaced(&plain, &session(1, 99, Polling)));
        }
    }

    #[test]
    fn deploys_do_not_displace_a_client_that_is_out_of_contact() {
        let mut table = Table::default();
        table.put(key("cut off"), session(1, 1, Silent));
        for n in 0..ENDED_MAX as u64 + 5 {
            table.put(key(&n.to_string()), session(1, 10 + n, Closed));
        }
        assert_eq!(table.forget(0), 0);
        assert_eq!(table.len(), ENDED_MAX + 1);
        assert!(table.get(&key("cut off")).is_some() && table.get(&key("4")).is_none());
    }

    proptest! {
        #[test]
        fn tables_converge_and_then_exchange_nothing(
            writes in prop::collection::vec((0..2_usize, 0..4_u8, 0..5_u64, 0..6_usize), 0..40)
        ) {
            let mut tables = [Table::default(), Table::default()];
            for (node, id, began_ms, presence) in writes {
                let presence = [Remote, Polling, Streaming, Silent, Closed, Left][presence];
                tables[node].put(key(&id.to_string()), session(node as u64, began_ms, presence));
            }
            let [first, second] = &mut tables;
            let mut revision = 0;
            while revision < second.revision {
                let changes = second.first_changes_after(revision, 2);
                revision = changes.revision;
                first.merge(changes);
            }
            second.merge(first.everything());
            let settled = first.revision;
            first.merge(second.everything());
            prop_assert_eq!(first.revision, settled);
            prop_assert_eq!(Vec::from_iter(first.sessions()), Vec::from_iter(second.sessions()));
        }
    }
}
