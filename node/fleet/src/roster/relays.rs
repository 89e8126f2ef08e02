//! The state of every run of a relay. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::{EnvironmentKey, Version};

use super::census::{Client, ClientState, Situation};
use super::excuses::{Lifetime, replacements, successors};
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::{Mark, Presence, Run, Session};

const RELAY_PREFIX: &str = "relay ";

/// How a relay is shown in place of a node or a client.
pub fn relay_label(name: &str) -> String {
    format!("{RELAY_PREFIX}{name}")
}

/// One run of a relay.
pub struct Relay {
    pub id: u64,
    pub(super) run: Arc<Run>,
    pub version: Version,
    pub state: ClientState,
    /// When its token was last refused, if that was after its last report.
    pub(super) refused_ms: Option<u64>,
    pub is_excused: bool,
    pub(super) is_forgotten: bool,
    pub(super) is_listed: bool,
}

impl Relay {
    pub fn name(&self) -> &str {
        self.run
            .node
            .strip_prefix(RELAY_PREFIX)
            .unwrap_or(&self.run.node)
    }

    /// When it last reported.
    pub fn seen_ms(&self) -> u64 {
        self.run.alive_ms
    }

    pub(super) fn heard_ms(&self) -> u64 {
        self.refused_ms.unwrap_or(self.seen_ms())
    }

    pub(super) fn environments(&self) -> impl Iterator<Item = &EnvironmentKey> {
        self.run.relay.iter().flat_map(|relay| relay.floors.keys())
    }

    fn token(&self) -> Option<&str> {
        self.run.relay.as_ref()?.profile.credential.token_id()
    }

    /// A relay is a client too: it holds flags, and evaluates them for callers that are in no receipt.
    pub(super) fn as_clients(&self, situation: &Situation<'_>) -> impl Iterator<Item = Client> {
        self.environments().filter_map(|environment| {
            let relay = self.run.relay.as_ref().filter(|_| self.is_listed)?;
            let bound_ms = situation.bounds_ms.get(environment)?;
            let seen_ms = self.seen_ms();
            let session = Session::new(
                self.id,
                seen_ms,
                Presence::Streaming,
                self.version,
                relay.profile.clone(),
            );
            Some(Client {
                key: Arc::new((environment.clone(), ClientKey::plain(&self.run.node))),
                session: Arc::new(session),
                run: Some(self.run.clone()),
                state: self.state,
                version: self.version,
                seen_ms,
                refused_ms: self.refused_ms,
                may_be_fresh: situation.now_ms <= seen_ms + bound_ms,
                is_recent: situation.is_recent(seen_ms),
                is_relay: true,
                is_excused: self.is_excused,
                is_forgotten: self.is_forgotten,
                is_expired: false,
                is_after_tally: false,
            })
        })
    }
}

/// Returns the runs by name, and takes their refusals out of `marks`.
pub(super) fn judge(
    runs: &BTreeMap<u64, Arc<Run>>,
    marks: &mut BTreeMap<Mark, u64>,
    situation: &Situation<'_>,
) -> Vec<Relay> {
    let mut relays = Vec::from_iter(runs.iter().filter_map(|(id, run)| {
        let relay = run.relay.as_ref()?;
        let state = match situation.running.contains_key(id) {
            _ if relay.has_stopped => ClientState::Left,
            _ if !(situation.is_accepted)(&relay.profile.credential) => ClientState::Rejected,
            true => ClientState::Streaming,
            false => ClientState::OutOfContact,
        };
        Some(Relay {
            id: *id,
            run: run.clone(),
            version: relay.version,
            state,
            refused_ms: None,
            is_excused: state.can_warn() && run.details.excused_ms >= Some(run.alive_ms),
            is_forgotten: false,
            is_listed: state != ClientState::Left,
        })
    }));
    relays.sort_by(|a, b| a.name().cmp(b.name()));
    if relays.iter().any(|relay| relay.state.can_warn()) {
        excuse_replaced(&mut relays);
    }
    let mut known = BTreeSet::new();
    for relay in relays.iter_mut().filter(|relay| relay.state.can_warn()) {
        let details = relay.run.details;
        // A refused request has only its token to say which relay sent it.
        let refusal = Mark::RefusedRelay(relay.token().map(Into::into));
        if relay.state == ClientState::Rejected && !relay.is_excused {
            let refused_ms = details.refused_ms.max(marks.get(&refusal).copied());
            relay.refused_ms = refused_ms.filter(|ms| *ms >= relay.seen_ms());
            relay.is_excused = relay.refused_ms.is_some_and(|ms| !situation.is_recent(ms));
            known.insert(refusal);
        }
        relay.is_forgotten = details.forgotten_ms >= Some(relay.heard_ms());
        relay.is_listed &= situation.is_retained(relay.heard_ms())
            || relay.refused_ms.is_some_and(|ms| situation.is_recent(ms));
    }
    // The refusals of a relay that was then restarted with a new token are over.
    for old in relays
        .iter()
        .filter(|relay| relay.state == ClientState::Rejected && !relay.is_listed)
    {
        let refusal = Mark::RefusedRelay(old.token().map(Into::into));
        let is_after = |new: &Relay| {
            new.name() == old.name() && Some(&new.run.started_ms()) >= marks.get(&refusal)
        };
        if marks.contains_key(&refusal) && relays.iter().any(is_after) {
            known.insert(refusal);
        }
    }
    marks.retain(|mark, _| !known.contains(mark));
    relays
}

/// A start replaces one namesake that had ended. Otherwise it excuses one silent relay with its token, so the restart
/// of one relay says nothing about another.
fn excuse_replaced(relays: &mut [Relay]) {
    let mut restarts = BTreeMap::new();
    for all in groups(relays, Relay::name) {
        let ended = Vec::from_iter(all.iter().copied().filter(|one| !one.is_live));
        restarts.extend(successors(&ended, &all));
    }
    let restarted = BTreeSet::from_iter(restarts.values());
    let is_lost =
        |one: &Lifetime| relays[one.index].state.can_warn() && !restarts.contains_key(&one.index);
    let mut moves = BTreeMap::new();
    for mut all in groups(relays, Relay::token) {
        let lost = Vec::from_iter(all.iter().copied().filter(is_lost));
        all.retain(|one| !restarted.contains(&one.index));
        moves.extend(replacements(&lost, &all));
    }
    for (index, relay) in relays.iter_mut().enumerate() {
        relay.is_listed &= !restarts.contains_key(&index);
        relay.is_excused |= restarts.contains_key(&index) || moves.contains_key(&index);
    }
}

fn groups<'a, G: Ord>(relays: &'a [Relay], group: impl Fn(&'a Relay) -> G) -> Vec<Vec<Lifetime>> {
    let mut groups = BTreeMap::<G, Vec<_>>::new();
    for (index, relay) in relays.iter().enumerate() {
        groups.entry(group(relay)).or_default().push(Lifetime {
            index,
            started_ms: relay.run.started_ms(),
            seen_ms: relay.seen_ms(),
            is_live: relay.state.is_live(),
        });
    }
    groups.into_values().collect()
}
