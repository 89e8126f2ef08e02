//! `pennon clients forget`: a person says that absent clients need no attention. Pure.

use std::collections::BTreeSet;

use pennon_evaluator::EnvironmentKey;

use super::census::{Census, Client};
use super::relays::relay_label;
use super::table::RosterTable;
use crate::protocol::sessions::{Details, Mark};

#[derive(Clone, Copy, Debug)]
pub enum ForgetTarget<'a> {
    Client(&'a str),
    Service(&'a str),
    /// With the clients that it served last, in all its environments.
    Relay(&'a str),
}

/// What a target stands for.
pub struct Dismissal<'a> {
    clients: Vec<&'a Client>,
    service: Option<Mark>,
    now_ms: u64,
}

impl Census {
    /// `None` if nothing absent has that name.
    pub fn dismissal(
        &self,
        environment: &EnvironmentKey,
        target: ForgetTarget<'_>,
    ) -> Option<Dismissal<'_>> {
        let is_named = |client: &Client| match target {
            ForgetTarget::Client(id) => client.id() == id,
            ForgetTarget::Service(name) => !client.is_relay && client.service() == name,
            ForgetTarget::Relay(name) => client.node() == relay_label(name),
        };
        let absent = || self.clients().filter(|client| client.state.is_absent());
        let is_target = |client: &Client| client.environment() == environment && is_named(client);
        let relays = absent().filter(|client| client.is_relay && is_target(client));
        let runs = BTreeSet::from_iter(relays.map(|relay| relay.session.run));
        let clients = Vec::from_iter(
            absent().filter(|one| is_target(one) || runs.contains(&one.session.run)),
        );
        let mut is_known = !clients.is_empty();
        let mut service = None;
        if let ForgetTarget::Service(name) = target {
            let is_unreported = |one: &Client| is_target(one) && one.unreported_ms().is_some();
            is_known |= self.clients.iter().any(is_unreported)
                || self
                    .marks
                    .contains_key(&Mark::Unreported(environment.clone(), name.into()));
            service = Some(Mark::Forgotten(environment.clone(), name.into()));
        }
        is_known.then_some(Dismissal {
            clients,
            service,
            now_ms: self.now_ms,
        })
    }
}

impl Dismissal<'_> {
    pub fn clients(&self) -> &[&Client] {
        &self.clients
    }

    pub(super) fn apply(self, table: &mut RosterTable) {
        for client in self.clients {
            debug_assert!(client.state.is_absent());
            let forgotten_ms = Some(self.now_ms.max(client.heard_ms()));
            table.amend(
                client,
                Details {
                    forgotten_ms,
                    ..Details::default()
                },
            );
        }
        if let Some(mark) = self.service {
            table.mark(mark, self.now_ms);
        }
    }
}
