//! Chooses the hosts of a canary, or says why there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use pennon_fleet::usage::REPORT_DELAY_MS;
use pennon_raft_store::values::CanaryAction;

use super::{CanaryVerdict, Host, Situation, listed, wait};

const NO_READER: &str = "no host has reported reading the flag since the rollout began. Reads of all flags, \
    reads as a prerequisite, and clients that run on demand or are older than 0.4.0 do not count. \
    Advancing the rollout skips the canary, and nothing has been tested then";

/// Whether many machines can have this name at once, as all instances on Cloud Run do.
fn is_ambiguous(host: &str) -> bool {
    match host.parse() {
        Ok(IpAddr::V4(address)) if address.is_link_local() => true,
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => matches!(
            host.to_ascii_lowercase().split('.').next(),
            Some("localhost" | "unknown" | "(none)" | "")
        ),
    }
}

impl Situation<'_> {
    /// Whether a host can show what the variant does. The restarts that an earlier attempt caused do not count against it.
    fn is_fit(&self, name: &str) -> bool {
        let calm_from_ms = self.ago(self.fleet.calm_ms);
        let was_canary = self.canary.hosts.iter().any(|one| one == name);
        let polls = |host: &Host| host.polled_ms > Some(self.ago(REPORT_DELAY_MS));
        let has_history = |host: &Host| self.is_recycled(host) || host.is_mistyped();
        let is_reader = |host: &Host| {
            host.is_reader() && host.is_steady_since(calm_from_ms) && !self.may_hang(name, host)
        };
        // `$host` also reaches the readers there that are not watched.
        let mut readers = self
            .fleet
            .services
            .values()
            .filter_map(|hosts| hosts.get(name));
        self.on(name).any(is_reader)
            && !is_ambiguous(name)
            && !readers.any(|host| host.is_reader() && polls(host))
            && (was_canary || !self.on(name).any(has_history))
    }

    /// Whether every reading service with several hosts keeps a working one without the variant.
    fn spares_one(&self, chosen: &BTreeSet<&str>) -> bool {
        let readers = self.fleet.services.values();
        let mut readers = readers.filter(|hosts| hosts.values().any(|host| host.is_reader()));
        readers.all(|hosts| {
            let up = Vec::from_iter(hosts.iter().filter(|(_, host)| host.is_up()));
            up.len() < 2
                || up.iter().any(|(name, host)| {
                    !chosen.contains(name.as_str()) && !self.may_hang(name, host)
                })
        })
    }

    /// Chooses the earlier canaries, then a host of each service in turn, the only host of a service last. The oldest hosts
    /// come first, because autoscalers remove the newest.
    pub(super) fn serve(&self, failures: u32) -> CanaryVerdict {
        let mut ranked = Vec::new();
        for (_, hosts) in self.watched() {
            let mut fit = Vec::from_iter(hosts.iter().filter(|(name, _)| self.is_fit(name)));
            fit.sort_by_key(|(_, host)| {
                host.running.iter().map(|process| process.started_ms).min()
            });
            let is_alone = hosts.values().filter(|host| host.is_up()).count() == 1;
            let turns = fit.into_iter().enumerate();
            ranked.extend(turns.map(|(turn, (name, _))| {
                (!self.canary.hosts.contains(name), is_alone, turn, name)
            }));
        }
        ranked.sort();
        let mut chosen = BTreeSet::new();
        let mut exposed = BTreeSet::from_iter(&self.canary.exposed);
        for (.., name) in ranked {
            let has_room = exposed.len() < 2 * self.count || exposed.contains(name);
            if chosen.len() < self.count && has_room && chosen.insert(name.as_str()) {
                match self.spares_one(&chosen) {
                    true => exposed.insert(name),
                    false => chosen.remove(name.as_str()),
                };
            }
        }
        if chosen.is_empty() {
            return wait(self.why_no_host());
        }
        let hosts = chosen.into_iter().map(Into::into).collect();
        CanaryVerdict::Act(CanaryAction::Serve { hosts, failures })
    }

    fn why_no_host(&self) -> String {
        let mut reasons = BTreeMap::<_, Vec<_>>::new();
        for (name, host) in self.fleet.services.values().flatten() {
            let reason = match host {
                _ if !host.is_reader() => continue,
                _ if is_ambiguous(name) => {
                    "the name does not tell machines apart, so give each its own PENNON_HOST"
                }
                _ if host.polled_ms > Some(self.ago(REPORT_DELAY_MS)) => "polls",
                _ if !host.is_up() => "is not connected",
                _ if self.may_hang(name, host) => "has not read the flag since it had the variant",
                _ if host.is_mistyped() => "reads the wrong type",
                _ if self.is_recycled(host) => "restarts its processes often",
                _ if !host.is_steady_since(self.ago(self.fleet.calm_ms)) => {
                    "has not been up for long enough"
                }
                _ => {
                    "is the last working host, or its service restarts often or has had enough canaries"
                }
            };
            reasons.entry(reason).or_default().push(name.as_str());
        }
        if reasons.is_empty() {
            return NO_READER.into();
        }
        let reasons = reasons
            .into_iter()
            .map(|(reason, hosts)| format!("{reason}: {}", listed(hosts)));
        format!(
            "no host can be a canary yet ({})",
            Vec::from_iter(reasons).join("; ")
        )
    }
}
