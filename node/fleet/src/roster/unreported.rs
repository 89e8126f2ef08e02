//! Who may read flags without any count showing it. Pure.

use std::collections::BTreeMap;

use pennon_evaluator::EnvironmentKey;

use super::census::{Census, Client, ClientState};
use crate::protocol::sessions::Mark;

impl Client {
    /// If it has ended without a last report, when it started. An on-demand instance can end at any time.
    pub(super) fn unreported_ms(&self) -> Option<u64> {
        match self.state {
            _ if self.is_relay || self.is_forgotten || !self.profile().reports_counts => None,
            ClientState::OnDemand => Some(self.seen_ms),
            ClientState::Closed => Some(self.session.started_ms()),
            state if state.is_absent() && (self.is_excused || self.is_expired) => {
                Some(self.session.started_ms())
            }
            _ => None,
        }
    }
}

impl Census {
    /// The services whose processes have only ended without a report: ever, or since `from_ms`.
    pub(crate) fn unreported_services(
        &self,
        environment: &EnvironmentKey,
        from_ms: u64,
    ) -> Vec<String> {
        let mut last_run_ms = BTreeMap::new();
        for (mark, at_ms) in &self.marks {
            if let Mark::Unreported(own, service) = mark
                && own == environment
            {
                last_run_ms.insert(service.into(), *at_ms);
            }
        }
        for client in self.processes_in(environment) {
            if let Some(at_ms) = client.unreported_ms() {
                let known = last_run_ms.entry(client.service()).or_default();
                *known = at_ms.max(*known);
            }
        }
        last_run_ms.retain(|service, run_ms| {
            let time_of = |mark: fn(EnvironmentKey, String) -> Mark| {
                self.marks
                    .get(&mark(environment.clone(), service.to_string()))
                    .copied()
            };
            time_of(Mark::Forgotten) < Some(*run_ms)
                && time_of(Mark::Reported)
                    .is_none_or(|report_ms| report_ms < from_ms && from_ms <= *run_ms)
        });
        last_run_ms.into_keys().map(Into::into).collect()
    }

    /// Names a client that may be reading flags and cannot report that.
    pub(crate) fn unable_to_report(&self, environment: &EnvironmentKey) -> Option<String> {
        let mut warning = self.clients_in(environment).filter(|client| client.warns());
        let Some(first) = warning.next() else {
            let unknown = self.unknown_clients(environment) + self.unknown_relays();
            return (unknown > 0)
                .then(|| "unknown clients are being refused, and cannot report".into());
        };
        let id = first.id();
        Some(match 1 + warning.count() {
            1 => format!("client {id} is out of contact or rejected, and cannot report"),
            count => format!(
                "{count} clients, such as {id}, are out of contact or rejected, and cannot report"
            ),
        })
    }
}
