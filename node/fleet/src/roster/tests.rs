//! The pure roster, fed as a node feeds it, under a clock that the test moves.

mod deployments;
mod journey;
mod rules;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use pennon_client::api::AbsentClients;
use pennon_cluster::clock::Clock;
use pennon_cluster::net::Breakage;
use pennon_evaluator::{EnvironmentKey, Version};

use super::*;
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::{Key, RelayRun};

const DAY: u64 = 24 * 60;
const NODE_RUN: u64 = 1;
const NOBODY: [&str; 0] = [];

#[derive(Debug)]
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

fn production() -> EnvironmentKey {
    "production".parse().unwrap()
}

/// Each service has a token of its name.
fn profile(service: &str, host: &str) -> Profile {
    Profile {
        credential: Credential::Token {
            id: service.into(),
            name: None,
        },
        agent: None,
        service: Some(service.into()),
        host: Some(host.into()),
        reports_counts: true,
        service_version: None,
    }
}

/// Dropping it closes its connection without a goodbye.
struct Process {
    key: Key,
    profile: Profile,
    stream: StreamSession,
}

impl Process {
    fn close(self) {
        self.stream
            .sessions
            .note_report(&production(), &self.profile.service_name());
        self.stream.sessions.note_goodbye(self.key, self.profile);
    }

    fn fall_silent(mut self) -> Key {
        self.stream.is_ended_by_node = true;
        self.key
    }
}

struct RunningRelay {
    name: String,
    token: String,
    sessions: Arc<LocalSessions>,
    revision: u64,
}

struct World {
    clock: Arc<ManualClock>,
    node: Arc<LocalSessions>,
    /// Those that reach the node, by run.
    relays: BTreeMap<u64, RunningRelay>,
    ended_tokens: BTreeSet<&'static str>,
    awaited: Awaited,
}

impl World {
    fn new() -> Self {
        let clock = Arc::new(ManualClock(AtomicU64::new(1_800_000_000_000)));
        Self {
            node: Arc::new(LocalSessions::new(clock.clone(), NODE_RUN)),
            clock,
            relays: BTreeMap::new(),
            ended_tokens: BTreeSet::new(),
            awaited: Awaited::default(),
        }
    }

    /// Lets a millisecond pass, which also gives a unique number.
    fn tick(&self) -> u64 {
        self.clock.0.fetch_add(1, Ordering::Relaxed)
    }

    fn key(&self, id: &str) -> Key {
        (
            production(),
            ClientKey::new(id, Some(&self.tick().to_string())),
        )
    }

    /// Its id is its host's name.
    fn start_at(&self, relay: Option<u64>, service: &str, host: &str) -> Process {
        self.start_with(relay, host, profile(service, host))
    }

    fn start_with(&self, relay: Option<u64>, id: &str, profile: Profile) -> Process {
        let server = relay.map_or(&self.node, |run| &self.relays[&run].sessions);
        let key = self.key(id);
        let stream = server.note_stream(
            key.clone(),
            Version::ZERO,
            profile.clone(),
            true,
            Breakage::default(),
        );
        Process {
            key,
            profile,
            stream,
        }
    }

    fn start(&self, service: &str, host: &str) -> Process {
        self.start_at(None, service, host)
    }

    fn poll_once(&self, service: &str, host: &str) {
        self.node
            .note_poll(self.key(host), Version::ZERO, profile(service, host));
    }

    fn start_relay(&mut self, name: &str, token: &str) -> u64 {
        let run = self.tick();
        let sessions = Arc::new(LocalSessions::new(self.clock.clone(), run));
        self.relays.insert(
            run,
            RunningRelay {
                name: name.into(),
                token: token.into(),
                sessions,
                revision: 0,
            },
        );
        self.report(run, false);
        run
    }

    fn report(&mut self, run: u64, has_stopped: bool) {
        let relay = self.relays.get_mut(&run).unwrap();
        let changes = relay.sessions.changes_after(relay.revision);
        relay.revision = changes.revision;
        let state = RelayRun {
            version: Version::ZERO,
            has_stopped,
            profile: profile(&relay.token, &relay.name),
            floors: [(production(), Version::ZERO)].into(),
        };
        self.node.note_relay((run, 0), &relay.name, state, changes);
    }

    fn stop_relay(&mut self, run: u64) {
        self.report(run, true);
        self.relays.remove(&run);
    }

    fn lose_relay(&mut self, run: u64) {
        self.report(run, false);
        self.relays.remove(&run);
    }

    fn table(&self) -> MutexGuard<'_, RosterTable> {
        self.node.current_table("n1")
    }

    fn census(&self) -> Census {
        let running = self.relays.keys().chain([&NODE_RUN]);
        let situation = Situation {
            now_ms: self.tick(),
            retention_ms: DAY * 60_000,
            bounds_ms: [(production(), 10_000)].into(),
            running: running.map(|run| (*run, u64::MAX)).collect(),
            awaited: &self.awaited,
            is_accepted: &|credential| !self.ended_tokens.contains(credential.token_id().unwrap()),
        };
        Census::of(self.table().rows(), &situation)
    }

    /// Lets time pass, and then does a node's periodic work.
    fn wait(&mut self, minutes: u64) -> Census {
        self.clock.0.fetch_add(minutes * 60_000, Ordering::Relaxed);
        for run in Vec::from_iter(self.relays.keys().copied()) {
            self.report(run, false);
        }
        let census = self.census();
        self.table().keep_conclusions(&census);
        self.table()
            .expire(census.now_ms, DAY * 60_000, &self.awaited);
        census
    }

    fn warnings_after(&mut self, minutes: u64) -> Vec<String> {
        warnings(&self.wait(minutes))
    }

    /// What the receipt of a new version has beside the connected clients. `None` lets it say "to all".
    fn absent(&self) -> Option<AbsentClients> {
        let census = self.census();
        let absences = census.absences(&[production()], Version::MAX, &BTreeSet::new());
        (!absences.is_empty).then_some(absences.counts)
    }

    fn forget(&self, target: ForgetTarget<'_>) -> Option<usize> {
        let census = self.census();
        let dismissal = census.dismissal(&production(), target)?;
        let count = dismissal.clients().len();
        dismissal.apply(&mut self.table());
        Some(count)
    }
}

/// The ids of the clients and relays that warn.
fn warnings(census: &Census) -> Vec<String> {
    let known = census
        .clients()
        .filter(|client| client.warns())
        .map(|client| client.id().to_owned());
    let unknown = census.unknown_clients(&production()) + census.unknown_relays();
    known
        .chain((0..unknown).map(|_| "unknown".into()))
        .collect()
}
