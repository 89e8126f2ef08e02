//! The roster as gauges. Every voter exports the whole cluster's.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::EnvironmentKey;
use pennon_fleet::roster::{Census, Client, ClientState};
use pennon_raft_store::machine::Machine;
use prometheus_client::metrics::family::Family;

use super::{Labels, Page, Value, whole};

/// A token in use is reported this long before it expires.
const EXPIRY_NOTICE_MS: u64 = 7 * 24 * 3_600_000;
const EXCUSED: &str = "excused";
/// Exported also when they are zero.
const MAIN_STATES: [ClientState; 3] = [
    ClientState::Streaming,
    ClientState::OutOfContact,
    ClientState::Rejected,
];

/// Each count is by state.
#[derive(Default)]
pub(crate) struct FleetSample {
    clients: BTreeMap<(EnvironmentKey, &'static str), u64>,
    pub(crate) services: BTreeMap<(EnvironmentKey, String, &'static str), u64>,
    relays: BTreeMap<&'static str, u64>,
    missing_members: u64,
    restarting: BTreeMap<EnvironmentKey, usize>,
    pub(super) expiring_tokens: u64,
}

impl FleetSample {
    /// Adds the number of services in a crash loop.
    pub(crate) fn with_restarting(
        mut self,
        counts: impl Iterator<Item = (EnvironmentKey, usize)>,
    ) -> Self {
        self.restarting.extend(counts);
        self
    }

    pub(crate) fn of(census: &Census, view: &Machine) -> Self {
        let mut sample = Self {
            missing_members: census.missing.len() as u64,
            expiring_tokens: expiring_tokens(census, view),
            ..Self::default()
        };
        // To a node that is cut off, the clients of all others look absent.
        if census.is_incomplete {
            return sample;
        }
        for state in MAIN_STATES {
            let unknown = |count| {
                if state == ClientState::Rejected {
                    count
                } else {
                    0
                }
            };
            sample
                .relays
                .insert(state.as_str(), unknown(census.unknown_relays()));
            for key in view.environments() {
                sample.clients.insert(
                    (key.clone(), state.as_str()),
                    unknown(census.unknown_clients(key)),
                );
            }
        }
        for (client, state) in census
            .clients()
            .filter_map(|one| Some((one, state_label(one)?)))
        {
            let key = client.environment();
            *sample.clients.entry((key.clone(), state)).or_default() += 1;
            *sample
                .services
                .entry((key.clone(), client.service().into(), state))
                .or_default() += 1;
        }
        for relay in census.relays() {
            let state = if relay.is_excused {
                EXCUSED
            } else {
                relay.state.as_str()
            };
            *sample.relays.entry(state).or_default() += 1;
        }
        sample
    }
}

fn state_label(client: &Client) -> Option<&'static str> {
    match client.state {
        _ if client.is_relay || client.is_forgotten => None,
        ClientState::Left => None,
        ClientState::Closed => Some("closed"),
        state if state.is_absent() && !client.warns() => Some(EXCUSED),
        state => Some(state.as_str()),
    }
}

fn expiring_tokens(census: &Census, view: &Machine) -> u64 {
    let live = census.clients().filter(|client| client.state.is_live());
    let in_use =
        BTreeSet::from_iter(live.filter_map(|client| client.profile().credential.token_id()));
    let tokens = in_use.into_iter().filter_map(|id| view.token(id));
    let soon_ms = census.now_ms + EXPIRY_NOTICE_MS;
    tokens
        .filter(|token| !token.is_sign_in() && token.is_expired(soon_ms))
        .count() as u64
}

impl Page {
    pub(super) fn fleet(&mut self, sample: &FleetSample) {
        let clients = Family::<Labels<2>, Value>::default();
        for ((environment, state), count) in &sample.clients {
            let labels = [
                ("environment", environment.to_string()),
                ("state", state.to_string()),
            ];
            clients.get_or_create(&labels).set(whole(*count));
        }
        self.0
            .register("pennon_clients", "Clients of the whole cluster", clients);
        let relays = sample
            .relays
            .iter()
            .map(|(state, count)| ("state", *state, whole(*count)));
        self.several("pennon_relays", "Relays of the whole cluster", relays);
        let restarting = sample
            .restarting
            .iter()
            .map(|(key, count)| ("environment", key.as_str(), whole(*count as u64)));
        self.several(
            "pennon_services_restarting",
            "Services that keep restarting since a change of something that they read",
            restarting,
        );
        let help = "Members whose list of clients this node has not copied lately";
        self.one(
            "pennon_roster_missing_members",
            help,
            whole(sample.missing_members),
        );
    }
}
