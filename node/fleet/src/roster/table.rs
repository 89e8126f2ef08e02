//! The rows of the roster: each client's latest session, the runs of nodes and relays, and marks. Pure.
//!
//! A node writes what it hears, and members merge their tables. So a client stays known when its node is lost, and is no
//! longer absent once it appears at another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::Version;

use super::census::{Census, Client};
use super::deployment::Awaited;
use super::{RECENT_MS, REFRESH_MS};
use crate::protocol::sessions::{Changes, Details, Key, Mark, Presence, Run, Session};

/// The most that are kept of each: silent sessions, closed ones, other ended ones, and marks.
pub(super) const ENDED_MAX: usize = 20_000;
/// Anybody can cause a refusal, so fewer of those are kept.
const REFUSALS_MAX: usize = 1_000;
/// Rows in one message.
const CHANGES_MAX: usize = 5_000;

#[derive(Debug)]
enum RowKey {
    Session(Arc<Key>),
    Run(u64),
    Mark(Mark),
}

/// Each row has the revision of its last change.
#[derive(Debug, Default)]
pub(super) struct RosterTable {
    sessions: BTreeMap<Arc<Key>, (Arc<Session>, u64)>,
    runs: BTreeMap<u64, (Arc<Run>, u64)>,
    marks: BTreeMap<Mark, (u64, u64)>,
    by_revision: BTreeMap<u64, RowKey>,
    revision: u64,
    /// The revision of the last change that was more than a sign of life of a node or relay.
    pub(super) significant_revision: u64,
}

/// A copy of a table, to be judged without its lock.
pub(super) struct Rows {
    pub(super) sessions: Vec<(Arc<Key>, Arc<Session>)>,
    pub(super) runs: BTreeMap<u64, Arc<Run>>,
    pub(super) marks: BTreeMap<Mark, u64>,
}

impl RosterTable {
    pub(super) fn get(&self, key: &Key) -> Option<&Session> {
        self.sessions.get(key).map(|(session, _)| &**session)
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = (&Key, &Session)> {
        let all = self.sessions.iter();
        all.map(|(key, (session, _))| (&**key, &**session))
    }

    pub(super) fn run(&self, id: u64) -> Option<&Run> {
        self.runs.get(&id).map(|(run, _)| &**run)
    }

    pub(super) fn len(&self) -> usize {
        self.by_revision.len()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn rows(&self) -> Rows {
        fn copy<K: Clone, V: Clone>((key, (value, _)): (&K, &(V, u64))) -> (K, V) {
            (key.clone(), value.clone())
        }
        debug_assert_eq!(
            self.len(),
            self.sessions.len() + self.runs.len() + self.marks.len()
        );
        Rows {
            sessions: self.sessions.iter().map(copy).collect(),
            runs: self.runs.iter().map(copy).collect(),
            marks: self.marks.iter().map(copy).collect(),
        }
    }

    /// Gives a row the next revision in place of its previous one.
    fn revise<T>(&mut self, key: RowKey, previous: Option<(T, u64)>) -> u64 {
        if let Some((_, revision)) = previous {
            self.by_revision.remove(&revision);
        }
        self.revision += 1;
        self.by_revision.insert(self.revision, key);
        self.revision
    }

    pub(super) fn put(&mut self, key: Key, session: Session) {
        let known = self.get(&key);
        let merged = known
            .unwrap_or(&session)
            .merged(&session, key.1.has_instance());
        if known == Some(&merged) {
            return;
        }
        // Removed first, so that both maps share one copy of the key.
        let previous = self.sessions.remove(&key);
        let key = Arc::new(key);
        self.significant_revision = self.revise(RowKey::Session(key.clone()), previous);
        self.sessions.insert(key, (Arc::new(merged), self.revision));
    }

    fn put_run(&mut self, id: u64, run: &Run) {
        let known = self.run(id);
        let merged = known.unwrap_or(run).merged(run);
        if known == Some(&merged) {
            return;
        }
        let is_sign_of_life = merged.relay.is_none()
            || known.is_some_and(|known| known.details == merged.details && !merged.has_stopped());
        let previous = self.runs.remove(&id);
        let revision = self.revise(RowKey::Run(id), previous);
        self.runs.insert(id, (Arc::new(merged), revision));
        if !is_sign_of_life {
            self.significant_revision = revision;
        }
    }

    /// Replaces the time of this node's own run, also after its clock was set back.
    pub(super) fn set_alive(&mut self, id: u64, node: &str, alive_ms: u64) {
        let run = Run {
            node: node.into(),
            alive_ms,
            ..Run::default()
        };
        let previous = self.runs.remove(&id);
        let revision = self.revise(RowKey::Run(id), previous);
        self.runs.insert(id, (Arc::new(run), revision));
    }

    /// Keeps the later time.
    pub(super) fn mark(&mut self, mark: Mark, at_ms: u64) {
        let previous = self.marks.get(&mark).copied();
        let is_dropped = match previous {
            Some((known_ms, _)) => known_ms >= at_ms,
            // Refusals sort first.
            None => {
                mark.is_refusal()
                    && self
                        .marks
                        .keys()
                        .nth(REFUSALS_MAX - 1)
                        .is_some_and(Mark::is_refusal)
            }
        };
        if !is_dropped {
            self.significant_revision = self.revise(RowKey::Mark(mark.clone()), previous);
            self.marks.insert(mark, (at_ms, self.revision));
        }
    }

    /// Notes something that happens often. Its time may be a little too early, so that members exchange less.
    pub(super) fn refresh_mark(&mut self, mark: Mark, now_ms: u64) {
        let precision_ms = if mark.is_refusal() {
            REFRESH_MS
        } else {
            RECENT_MS
        };
        if self
            .marks
            .get(&mark)
            .is_none_or(|(known_ms, _)| now_ms >= known_ms + precision_ms)
        {
            self.mark(mark, now_ms);
        }
    }

    /// Adds details to the row of a client or relay.
    pub(super) fn amend(&mut self, client: &Client, details: Details) {
        match client.run.as_deref().filter(|_| client.is_relay) {
            Some(run) => self.put_run(
                client.session.run,
                &Run {
                    details,
                    ..run.clone()
                },
            ),
            None => self.put(
                (*client.key).clone(),
                Session {
                    details,
                    ..(*client.session).clone()
                },
            ),
        }
    }

    /// Notes a receipt. That of a stream reaches other members only when the stream ends, so that a change of a flag
    /// does not make them exchange every session.
    pub(super) fn acknowledge(&mut self, key: Key, version: Version) {
        let Some((session, _)) = self.sessions.get_mut(&key) else {
            return;
        };
        if session.presence != Presence::Streaming {
            let session = (**session).clone();
            self.put(key, Session { version, ..session });
        } else if session.version < version {
            Arc::make_mut(session).version = version;
        }
    }

    pub(super) fn changes_after(&self, revision: u64) -> Changes {
        self.first_changes_after(revision, CHANGES_MAX)
    }

    pub(super) fn everything(&self) -> Changes {
        self.first_changes_after(0, usize::MAX)
    }

    fn first_changes_after(&self, after: u64, most: usize) -> Changes {
        let mut changed = self.by_revision.range(after.saturating_add(1)..);
        let mut changes = Changes {
            revision: after,
            ..Changes::default()
        };
        let mut runs = BTreeSet::new();
        for (revision, key) in changed.by_ref().take(most) {
            match key {
                RowKey::Session(key) => {
                    let session = &*self.sessions[key].0;
                    // Without its run, a stream would look as old as its start, and could expire.
                    runs.insert(session.run);
                    changes.sessions.push(((**key).clone(), session.clone()));
                }
                RowKey::Run(id) => drop(runs.insert(*id)),
                RowKey::Mark(mark) => changes.marks.push((mark.clone(), self.marks[mark].0)),
            }
            changes.revision = *revision;
        }
        let runs = runs
            .into_iter()
            .filter_map(|id| Some((id, (*self.runs.get(&id)?.0).clone())));
        changes.runs = runs.collect();
        changes.has_more = changed.next().is_some();
        changes
    }

    pub(super) fn merge(&mut self, changes: Changes) {
        for (id, run) in &changes.runs {
            self.put_run(*id, run);
        }
        for (key, session) in changes.sessions {
            self.put(key, session);
        }
        for (mark, at_ms) in changes.marks {
            self.mark(mark, at_ms);
        }
    }

    /// Stores the conclusions of a census that must outlast the rows from which they were drawn.
    pub(super) fn keep_conclusions(&mut self, census: &Census) {
        for client in &census.clients {
            let known = client.session.details;
            // A missing member may know that the client is still there.
            let is_excused =
                client.is_excused && client.refused_ms.is_none() && census.missing.is_empty();
            let excused_ms = is_excused.then(|| client.heard_ms());
            let refused_ms = client.refused_ms;
            if excused_ms > known.excused_ms || refused_ms > known.refused_ms {
                self.amend(
                    client,
                    Details {
                        excused_ms,
                        refused_ms,
                        ..Details::default()
                    },
                );
            }
            // A process that has just closed may be changing nodes.
            if let Some(at_ms) = client.unreported_ms().filter(|_| !client.is_recent) {
                self.mark(
                    Mark::Unreported(client.environment().clone(), client.service().into()),
                    at_ms,
                );
            }
        }
    }

    /// Removes what is past the retention, and the oldest rows beyond the limits. Returns how many absent clients and
    /// marks went early. Goodbyes stay that long too, to outrank a returning member's old copy.
    pub(super) fn expire(&mut self, now_ms: u64, retention_ms: u64, awaited: &Awaited) -> usize {
        let before_ms = now_ms.saturating_sub(retention_ms.max(RECENT_MS));
        let is_past = |seen_ms: u64, details: Details| {
            seen_ms < before_ms && details.refused_ms < Some(before_ms)
        };
        let [mut expired, mut silent, mut closed, mut quiet, mut marks] = [const { Vec::new() }; 5];
        let mut runs_in_use = BTreeSet::new();
        for (key, (session, revision)) in &self.sessions {
            let run = self.run(session.run);
            let entry = (session.seen_ms(run), *revision);
            if is_past(entry.0, session.details) && !awaited.keeps(&key.0, session) {
                expired.push(entry);
                continue;
            }
            runs_in_use.insert(session.run);
            match session.presence {
                Presence::Streaming => {}
                Presence::Polling | Presence::Silent => silent.push(entry),
                Presence::Closed => closed.push(entry),
                Presence::Remote | Presence::Left => quiet.push(entry),
            }
        }
        for (id, (run, revision)) in &self.runs {
            if is_past(run.alive_ms, run.details) && !runs_in_use.contains(id) {
                expired.push((run.alive_ms, *revision));
            }
        }
        for (mark, entry) in &self.marks {
            match mark.is_refusal() && entry.0 + RECENT_MS < now_ms {
                true => expired.push(*entry),
                false => marks.push(*entry),
            }
        }
        let early = [&silent, &closed, &marks].map(|rows| rows.len().saturating_sub(ENDED_MAX));
        for mut rows in [silent, closed, quiet, marks] {
            rows.sort_unstable();
            rows.truncate(rows.len().saturating_sub(ENDED_MAX));
            expired.extend(rows);
        }
        for key in expired
            .iter()
            .filter_map(|(_, revision)| self.by_revision.remove(revision))
        {
            match key {
                RowKey::Session(key) => drop(self.sessions.remove(&key)),
                RowKey::Run(id) => drop(self.runs.remove(&id)),
                RowKey::Mark(mark) => drop(self.marks.remove(&mark)),
            }
        }
        early.iter().sum()
    }
}

#[cfg(test)]
mod tests;
