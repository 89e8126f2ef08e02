//! Which absent processes do not warn, because their service has gone on without them. Pure.
//!
//! An excuse is a guess, so it never changes a receipt.

use std::collections::{BTreeMap, BTreeSet};

use super::census::{Client, ClientState, Situation};
use super::relays::{Relay, relay_label};
use super::{RECENT_MS, REFRESH_MS};
use crate::protocol::sessions::Presence;

/// A deploy starts a process before it stops the old one, and a node takes half a minute to notice a silent stream.
const HEAD_START_MS: u64 = 2 * 60_000;

/// A process or the run of a relay.
#[derive(Clone, Copy)]
pub(super) struct Lifetime {
    pub(super) index: usize,
    pub(super) started_ms: u64,
    pub(super) seen_ms: u64,
    pub(super) is_live: bool,
}

/// Pairs lost ones with those of `all` that started later. By index.
pub(super) fn successors(lost: &[Lifetime], all: &[Lifetime]) -> BTreeMap<usize, usize> {
    pair(
        lost.iter().map(|one| (one.seen_ms, one.index)),
        all.iter().map(|one| (one.started_ms, one.index)),
    )
}

/// As [`successors`], and then with those that started just before the loss and still run.
pub(super) fn replacements(lost: &[Lifetime], all: &[Lifetime]) -> BTreeMap<usize, usize> {
    let mut pairs = successors(lost, all);
    let used = BTreeSet::from_iter(pairs.values());
    // Those that started together are siblings, of which none replaces another.
    let earliest_ms = |one: &Lifetime| {
        one.seen_ms
            .saturating_sub(HEAD_START_MS)
            .max(one.started_ms + HEAD_START_MS)
    };
    let unpaired = lost.iter().filter(|one| !pairs.contains_key(&one.index));
    let unused = all
        .iter()
        .filter(|one| one.is_live && !used.contains(&one.index));
    let early = pair(
        unpaired.map(|one| (earliest_ms(one), one.index)),
        unused.map(|one| (one.started_ms, one.index)),
    );
    pairs.extend(early);
    pairs
}

/// Pairs each start with the latest earlier loss that has no pair yet. Both are a time and an index.
///
/// Taking the latest keeps the pairs the same when older losses leave the roster.
fn pair(
    losses: impl Iterator<Item = (u64, usize)>,
    starts: impl Iterator<Item = (u64, usize)>,
) -> BTreeMap<usize, usize> {
    let mut events = Vec::from_iter(losses.map(|(at_ms, index)| (at_ms, true, index)));
    events.extend(starts.map(|(at_ms, index)| (at_ms, false, index)));
    events.sort_unstable();
    let mut waiting = Vec::new();
    let mut pairs = BTreeMap::new();
    for (_, is_loss, index) in events {
        if is_loss {
            waiting.push(index);
        } else if let Some(lost) = waiting.pop() {
            debug_assert_ne!(lost, index, "nothing starts after it was last seen");
            pairs.insert(lost, index);
        }
    }
    pairs
}

pub(super) fn judge(clients: &mut [Client], relays: &[Relay], situation: &Situation<'_>) {
    let silent_relays = relays.iter().filter(|relay| relay.state.can_warn());
    let silent_relays = BTreeMap::from_iter(silent_relays.map(|relay| (relay.id, relay)));
    let mut excused = Vec::new();
    let mut services = BTreeMap::<_, Service>::new();
    for (index, client) in clients
        .iter()
        .enumerate()
        .filter(|(_, one)| one.state.can_warn())
    {
        let relay = silent_relays.get(&client.session.run);
        if let Some(relay) = relay.filter(|relay| was_lost_with(client, relay, situation)) {
            excused.extend(relay.is_excused.then_some(index));
        } else if let Some(refused_ms) = client.refused_ms {
            // A running client keeps retrying.
            excused.extend((!situation.is_recent(refused_ms)).then_some(index));
        } else {
            let service = services
                .entry((client.environment(), client.service()))
                .or_default();
            service.lost.push(index);
        }
    }
    for (index, client) in clients.iter().enumerate() {
        if !services.is_empty()
            && client.session.presence != Presence::Remote
            && let Some(service) = services.get_mut(&(client.environment(), client.service()))
        {
            service.processes.push(index);
        }
    }
    for service in services.into_values() {
        excused.extend(service.excused(clients, situation));
    }
    for index in excused {
        clients[index].is_excused = true;
    }
}

/// Whether it was in contact with the relay when that last reported.
fn was_lost_with(client: &Client, relay: &Relay, situation: &Situation<'_>) -> bool {
    let silence_ms = relay.seen_ms().saturating_sub(client.seen_ms);
    match client.session.presence {
        Presence::Streaming => true,
        Presence::Polling => silence_ms <= situation.bounds_ms[client.environment()] + REFRESH_MS,
        _ => false,
    }
}

/// Positions in the list of all clients.
#[derive(Default)]
struct Service {
    processes: Vec<usize>,
    lost: Vec<usize>,
}

impl Service {
    fn excused(self, clients: &[Client], situation: &Situation<'_>) -> Vec<usize> {
        let processes = || self.processes.iter().map(|index| &clients[*index]);
        let is_running = processes().any(|one| one.state.is_live());
        let last_seen_ms = processes().map(|one| one.seen_ms).max().unwrap_or(0);
        let lifetime = |index: &usize| {
            let client = &clients[*index];
            let is_live = client.state.is_live();
            let seen_ms = if is_live {
                situation.now_ms
            } else {
                client.seen_ms
            };
            Lifetime {
                index: *index,
                started_ms: client.session.started_ms(),
                seen_ms,
                is_live,
            }
        };
        let all = Vec::from_iter(self.processes.iter().map(lifetime));
        let is_job = all
            .iter()
            .all(|one| one.seen_ms < one.started_ms + RECENT_MS)
            && all.iter().any(|one| !situation.is_recent(one.started_ms));
        let replaced = replacements(&Vec::from_iter(self.lost.iter().map(lifetime)), &all);
        // Nobody can see the exit of a process that polls, or that outlives its sidecar.
        let (mut excused, mut rest): (Vec<_>, Vec<_>) = self.lost.iter().partition(|index| {
            let client = &clients[**index];
            replaced.contains_key(index)
                || is_job && client.session.presence == Presence::Polling
                || is_running && outlived_its_sidecar(client)
        });
        rest.sort_by_key(|index: &usize| clients[*index].seen_ms);
        // Hosts that fall silent together suggest a cut-off network, and one alone a lost machine.
        let host = |index: usize| {
            clients[index]
                .profile()
                .host
                .as_deref()
                .unwrap_or(clients[index].id())
        };
        for together in rest.chunk_by(|a, b| clients[*b].seen_ms - clients[*a].seen_ms <= RECENT_MS)
        {
            if together
                .iter()
                .all(|index| host(*index) == host(together[0]))
            {
                let is_survived =
                    |index: &&usize| last_seen_ms - clients[**index].seen_ms > RECENT_MS;
                excused.extend(together.iter().filter(is_survived));
            }
        }
        excused
    }
}

/// A relay is named after its host by default.
fn outlived_its_sidecar(client: &Client) -> bool {
    let host = client.profile().host.as_deref();
    client.state == ClientState::OutOfContact
        && client.run.as_ref().is_some_and(|run| run.has_stopped())
        && host.is_some_and(|host| relay_label(host) == client.node())
}
