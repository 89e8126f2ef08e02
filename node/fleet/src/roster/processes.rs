//! The roster as the lifetimes of processes. Pure.

use std::collections::BTreeMap;

use pennon_evaluator::EnvironmentKey;

use super::census::Census;
use super::table::ENDED_MAX;
use crate::exits::Process;
use crate::protocol::readers::Reader;
use crate::protocol::sessions::Presence;

impl Census {
    /// The processes that report their reads, and name their service and host.
    pub fn processes_by_host(
        &self,
        environment: &EnvironmentKey,
    ) -> BTreeMap<Reader, Vec<Process>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for client in self.processes_in(environment) {
            let profile = client.profile();
            let (Some(service), Some(host), true) =
                (&profile.service, &profile.host, profile.reports_counts)
            else {
                continue;
            };
            all.entry((service, host)).or_default().push(Process {
                id: client.client_key().process_id(),
                started_ms: client.session.started_ms(),
                seen_ms: client.seen_ms,
                presence: client.session.presence,
            });
        }
        let owned = all.into_iter().map(|((service, host), processes)| {
            (
                Reader {
                    service: service.clone(),
                    host: host.clone(),
                },
                processes,
            )
        });
        owned.collect()
    }

    /// Earlier exits may have been dropped, because the roster keeps only so many.
    pub fn exits_known_since_ms(&self) -> u64 {
        let oldest_if_full = |kinds: &[Presence]| {
            let rows = self
                .clients
                .iter()
                .filter(|one| kinds.contains(&one.session.presence));
            // The rows of deleted environments count toward the limit too.
            let is_full = rows.clone().count() >= ENDED_MAX / 10 * 9;
            if is_full {
                rows.map(|one| one.seen_ms).min()
            } else {
                None
            }
        };
        let with_goodbye = oldest_if_full(&[Presence::Left, Presence::Remote]);
        with_goodbye
            .max(oldest_if_full(&[Presence::Closed]))
            .unwrap_or(0)
    }
}
