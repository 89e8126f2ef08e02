//! The roster's part of a receipt: who may lack a version without being a laggard. Pure.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::AbsentClients;
use pennon_evaluator::{EnvironmentKey, Version};

use super::census::{Census, Client, ClientState};
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::Mark;

pub struct Absences<'a> {
    /// Without the list of clients.
    pub counts: AbsentClients,
    /// Those that are rejected or out of contact. The ones that warn come first.
    pub clients: Vec<&'a Client>,
    /// Whether every client that lacks the version is a laggard, has said goodbye or runs on demand.
    pub is_empty: bool,
}

impl Census {
    /// `laggards` are the ids that the tallies name.
    pub fn absences(
        &self,
        environments: &[EnvironmentKey],
        version: Version,
        laggards: &BTreeSet<(&EnvironmentKey, &str)>,
    ) -> Absences<'_> {
        let mut counts = AbsentClients::default();
        let mut clients = Vec::new();
        let lacks = |client: &&Client| {
            client.version < version && environments.contains(client.environment())
        };
        for client in self.clients().filter(lacks) {
            let is_laggard = laggards.contains(&(client.environment(), client.id()));
            match client.state {
                ClientState::Remote | ClientState::OnDemand | ClientState::Left => {}
                _ if client.is_forgotten => *counts.forgotten.get_or_insert(0) += 1,
                ClientState::Rejected => {
                    counts.rejected += 1;
                    clients.push(client);
                }
                // If it cannot be fresh, the laggard is another process with its id.
                ClientState::Closed if !(is_laggard && client.may_be_fresh) => {
                    let services = counts.closed_without_goodbye.get_or_insert_default();
                    *services.entry(client.service().into()).or_default() += 1;
                    counts.probably_exited += u64::from(client.is_recent);
                }
                _ if is_laggard => {}
                // A poller that is no laggard has been silent for the staleness bound.
                ClientState::OutOfContact | ClientState::Polling => {
                    counts.out_of_contact += 1;
                    clients.push(client);
                }
                ClientState::Streaming if client.is_after_tally => {
                    *counts.unconfirmed.get_or_insert(0) += 1
                }
                ClientState::Streaming | ClientState::Closed => {}
            }
        }
        clients.sort_by_key(|client| client.is_excused);
        let unknown: u64 = environments
            .iter()
            .map(|key| self.unknown_clients(key))
            .sum();
        counts.unknown_refused = Some(unknown + self.unknown_relays()).filter(|count| *count > 0);
        counts.recovered = self.marks.contains_key(&Mark::Recovered).then_some(true);
        counts.incomplete = self.may_omit_absent().then_some(true);
        counts.missing_members = counts.incomplete.map(|_| self.missing.clone());
        debug_assert_eq!(
            clients.len() as u64,
            counts.rejected + counts.out_of_contact
        );
        Absences {
            is_empty: counts == AbsentClients::default() && self.missing.is_empty(),
            counts,
            clients,
        }
    }

    /// The clients that have said goodbye.
    pub(crate) fn left(&self) -> BTreeSet<(&EnvironmentKey, &ClientKey)> {
        self.clients()
            .filter(|client| client.state == ClientState::Left)
            .map(|client| (client.environment(), client.client_key()))
            .collect()
    }

    /// The clients that have said goodbye, or have never had a stream.
    pub(crate) fn left_or_only_polling(&self) -> BTreeSet<(&EnvironmentKey, &ClientKey)> {
        // A goodbye is final, but a missing member may know of a stream.
        let knows_all_streams = self.missing.is_empty();
        let exempt = self.clients().filter(|client| {
            client.state == ClientState::Left
                || knows_all_streams && client.session.details.only_polls
        });
        exempt
            .map(|client| (client.environment(), client.client_key()))
            .collect()
    }

    /// Of these ids, the ones whose processes have all said goodbye or are connected.
    pub(crate) fn with_goodbyes(
        &self,
        ids: &BTreeSet<(&EnvironmentKey, &str)>,
    ) -> BTreeSet<(&EnvironmentKey, &str)> {
        let mut have_left = BTreeMap::new();
        for client in self.clients() {
            let id = (client.environment(), client.id());
            let is_long_closed = client.state == ClientState::Closed && !client.is_recent;
            if ids.contains(&id) && client.state != ClientState::Streaming && !is_long_closed {
                *have_left.entry(id).or_insert(true) &= client.state == ClientState::Left;
            }
        }
        for relay in self.relays.iter().filter(|relay| !relay.state.is_live()) {
            for environment in relay.environments() {
                *have_left
                    .entry((environment, &relay.run.node))
                    .or_insert(true) &= relay.state == ClientState::Left;
            }
        }
        have_left.retain(|id, have_left| *have_left && ids.contains(id));
        have_left.into_keys().collect()
    }
}
