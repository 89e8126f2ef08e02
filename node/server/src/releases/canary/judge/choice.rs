//! Chooses the hosts of a canary, and names the readers that have none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_raft_store::legacy;
use pennon_raft_store::values::CanaryAction;

use super::{CanaryVerdict, Host, Hosts, Rival, Situation, listed, wait};

/// A report within this time of a start may have only the reads of the startup.
pub(super) const STARTUP_MS: u64 = 20_000;
const NO_READER: &str = "no host has reported reading the flag since the rollout began. Reads of all flags, \
    reads as a prerequisite, and clients that run on demand do not count. \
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

/// Why a host cannot be a canary. The later ones are closer to being one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostObstacle {
    Gone,
    Job,
    Polls,
    NoReads,
    AmbiguousName,
    StartupReads,
    Mistyped,
    MayHang,
    Silent,
    New,
    Taken,
}

impl HostObstacle {
    fn text(self) -> &'static str {
        match self {
            Self::Gone => "has no open stream",
            Self::Job => "runs as a job",
            Self::Polls => "polls",
            Self::NoReads => "has not read the flag since the rollout began",
            Self::AmbiguousName => {
                "the name does not tell machines apart, so give each its own PENNON_HOST"
            }
            Self::StartupReads => "has read the flag only at startup",
            Self::Mistyped => "reads the wrong type",
            Self::MayHang => "has not read the flag since it had the variant",
            Self::Silent => "has stopped reading the flag",
            Self::New => "has not been up for long enough",
            Self::Taken => "another rollout has a canary there",
        }
    }
}

/// By service, its hosts with what keeps each from being a canary.
type Candidates<'a> = BTreeMap<&'a str, Vec<(&'a str, Option<HostObstacle>)>>;

#[derive(Default)]
struct Choice<'a> {
    hosts: BTreeSet<&'a str>,
    services: BTreeSet<&'a str>,
}

impl Choice<'_> {
    fn served(self, failures: u32) -> CanaryVerdict {
        CanaryVerdict::Act(CanaryAction::Cover {
            hosts: self.hosts.into_iter().map(Into::into).collect(),
            services: self.services.into_iter().map(Into::into).collect(),
            failures,
        })
    }
}

impl Situation<'_> {
    pub(super) fn obstacle(&self, name: &str, host: &Host, recycles: bool) -> Option<HostObstacle> {
        let calm_from_ms = self.ago(self.fleet.calm_ms);
        let was_canary = self.canary.hosts.iter().any(|one| one == name);
        // `$host` also reaches the other readers there.
        let mut neighbors = self
            .fleet
            .services
            .values()
            .filter_map(|hosts| hosts.get(name));
        let polls =
            |host: &Host| host.is_reader() && host.polled_ms > Some(self.ago(REPORT_DELAY_MS));
        let reads_after_startup = match recycles {
            true => host.is_reader(),
            false => {
                host.has_run_since(host.reads.times.read_ms.saturating_sub(STARTUP_MS))
                    && host.is_reader()
            }
        };
        let has_settled = |from_ms| match recycles {
            true => host.is_up() && host.up_since_ms() <= from_ms,
            false => host.is_steady_since(from_ms),
        };
        let was_brief = host
            .uptimes
            .last()
            .is_none_or(|up| up.end < up.start + self.fleet.calm_ms);
        Some(match host {
            _ if was_canary && self.canary.is_serving && host.is_reader() && !was_brief => {
                return None;
            }
            _ if neighbors.any(polls) => HostObstacle::Polls,
            _ if !host.is_present(self.fleet.now_ms) || was_brief && !host.is_up() => {
                HostObstacle::Gone
            }
            _ if is_ambiguous(name) => HostObstacle::AmbiguousName,
            _ if self.may_hang(name, host) => HostObstacle::MayHang,
            _ if self.is_silent(name, host) => HostObstacle::Silent,
            _ if host.is_mistyped() && !was_canary => HostObstacle::Mistyped,
            _ if reads_after_startup && has_settled(calm_from_ms) => return None,
            _ if reads_after_startup || !has_settled(self.ago(STARTUP_MS + REPORT_DELAY_MS)) => {
                HostObstacle::New
            }
            _ if host.is_reader() => HostObstacle::StartupReads,
            _ => HostObstacle::NoReads,
        })
    }

    /// Whether a host fell silent before it had this variant, as after another canary's hang.
    fn is_silent(&self, name: &str, host: &Host) -> bool {
        self.canary.exposed.iter().all(|one| one != name)
            && host.is_silent_at(self.fleet.now_ms, &[])
    }

    fn is_taken(&self, name: &str) -> bool {
        // Canaries from before 0.7.0 may share a host already.
        let is_own = self.canary.is_serving && self.canary.hosts.iter().any(|one| one == name);
        let mut claimed = self.rivals.iter().flat_map(|rival| &rival.claimed);
        !is_own && claimed.any(|one| one == name)
    }

    /// The earlier canaries come first, and then the oldest hosts, because autoscalers remove the newest.
    fn candidates(&self) -> Candidates<'_> {
        let mut all = Candidates::new();
        for (service, hosts) in &self.fleet.services {
            let is_job = !self.is_tested(service) && self.fleet.is_job(hosts);
            let recycles = self.is_recycling(hosts);
            let mut hosts = Vec::from_iter(hosts);
            hosts.sort_by_key(|(name, host)| {
                (!self.canary.hosts.contains(name), host.up_since_ms())
            });
            let hosts = hosts.into_iter().map(|(name, host)| match is_job {
                true => (name.as_str(), Some(HostObstacle::Job)),
                false if self.is_taken(name) => (name.as_str(), Some(HostObstacle::Taken)),
                false => (name.as_str(), self.obstacle(name, host, recycles)),
            });
            all.insert(service, hosts.collect());
        }
        all
    }

    /// Whether every reading service with several hosts keeps a working one without any canary.
    fn spares_one(&self, chosen: &BTreeSet<&str>) -> bool {
        let mut readers = self
            .fleet
            .services
            .values()
            .filter(|hosts| chosen.iter().any(|name| hosts.contains_key(*name)));
        readers.all(|hosts| {
            let up = Vec::from_iter(hosts.iter().filter(|(_, host)| host.is_up()));
            up.len() < 2
                || up.iter().any(|(name, host)| {
                    !chosen.contains(name.as_str())
                        && !self.is_taken(name)
                        && !self.may_hang(name, host)
                        && !self.is_silent(name, host)
                })
        })
    }

    /// Chooses a host of each service, and further ones up to the number. Hosts with a `tolerated` obstacle qualify too.
    fn choose<'c>(&self, candidates: &Candidates<'c>, tolerated: &[HostObstacle]) -> Choice<'c> {
        let mut readers_on = BTreeMap::<_, Vec<_>>::new();
        let mut ranked = Vec::new();
        for (&service, hosts) in candidates {
            let size = up_hosts(&self.fleet.services[service]);
            let is_new = !self.is_tested(service);
            let fit = hosts
                .iter()
                .filter(|(_, obstacle)| obstacle.is_none_or(|one| tolerated.contains(&one)));
            for (turn, &(name, _)) in fit.enumerate() {
                readers_on.entry(name).or_default().push(service);
                ranked.push((is_new, size, turn, name, service));
            }
        }
        // A retry tests the same services. Otherwise the hosts with the most readers come first, and then the largest services.
        let was_canary = |name: &str| self.canary.hosts.iter().any(|one| one == name);
        ranked.sort_by_key(|&(is_new, size, turn, name, _)| {
            (
                is_new,
                !was_canary(name),
                Reverse(readers_on[name].len()),
                turn,
                Reverse(size),
                name,
            )
        });
        let mut choice = Choice::default();
        let mut exposed = BTreeSet::from_iter(self.canary.exposed.iter().map(String::as_str));
        for is_first_round in [true, false] {
            for &(.., name, service) in &ranked {
                let is_wanted = match is_first_round {
                    true => {
                        !choice.services.contains(service)
                            || self.keeps_choice() && was_canary(name)
                    }
                    false => self.count.is_some(),
                };
                let has_room = self.count.is_none_or(|count| {
                    choice.hosts.len() < count
                        && (exposed.len() < 2 * count || exposed.contains(name))
                });
                if !(is_wanted && has_room && choice.hosts.insert(name)) {
                    continue;
                }
                if self.spares_one(&choice.hosts) {
                    exposed.insert(name);
                    choice.services.extend(&readers_on[name]);
                } else {
                    choice.hosts.remove(name);
                }
            }
        }
        choice
    }

    /// Whether the hosts stay as they were chosen, because nothing says which services they test.
    fn keeps_choice(&self) -> bool {
        let has_chosen = self.canary.attempts > 0;
        legacy::pending::has_unrecorded_services(has_chosen, self.canary.tested.is_some())
    }

    /// Says what to wait for, if that lets the canary test more services than `covered`.
    fn awaited(&self, candidates: &Candidates<'_>, covered: &BTreeSet<&str>) -> Option<String> {
        let Some(names) = self.gained_later(candidates, covered) else {
            return self.awaited_rivals(covered);
        };
        Some(format!(
            "waiting for {names}, whose hosts have not been up for long enough"
        ))
    }

    /// The further services that it can test once the hosts that were just deployed have settled.
    fn gained_later(
        &self,
        candidates: &Candidates<'_>,
        covered: &BTreeSet<&str>,
    ) -> Option<String> {
        let later = self.choose(candidates, &[HostObstacle::New]).services;
        if self.keeps_choice() || later.len() <= covered.len() {
            return None;
        }
        Some(listed(later.difference(covered).copied()))
    }

    fn awaited_rivals(&self, covered: &BTreeSet<&str>) -> Option<String> {
        // A canary that holds hosts waits only for earlier rollouts, so no circle of waits can form.
        let rivals = self.rivals.iter().filter(|one| !one.claimed.is_empty());
        let (awaited, others): (Vec<Rival>, _) = rivals
            .cloned()
            .partition(|rival| rival.is_earlier || !self.canary.is_serving);
        let has_host = |name: &String| {
            self.fleet
                .services
                .values()
                .any(|hosts| hosts.contains_key(name))
        };
        let rival = awaited
            .iter()
            .find(|one| one.claimed.iter().any(has_host))?;
        let afterwards = Situation {
            rivals: &others,
            ..*self
        };
        let names = afterwards.gained_later(&afterwards.candidates(), covered)?;
        Some(format!(
            "waiting for the canary of rollout {} on {}, because {names} has no further host to spare",
            rival.key,
            listed(rival.claimed.iter().map(String::as_str))
        ))
    }

    pub(super) fn serve(&self, failures: u32) -> CanaryVerdict {
        let candidates = self.candidates();
        let choice = self.choose(&candidates, &[]);
        if let Some(why) = self.awaited(&candidates, &choice.services) {
            return wait(why);
        }
        // Otherwise a service that the variant has brought down would be left out, and the retry would pass.
        let lost = self.tested().map(|(name, _)| name.as_str());
        let lost = Vec::from_iter(lost.filter(|name| !choice.services.contains(name)));
        if lost.is_empty() && !choice.hosts.is_empty() {
            return choice.served(failures);
        }
        let has_host = |name: &&str| {
            candidates[name]
                .iter()
                .any(|(_, obstacle)| obstacle.is_none())
        };
        if !lost.is_empty() && lost.iter().all(has_host) {
            return CanaryVerdict::Act(CanaryAction::Suspend(format!(
                "the canaries of {} are gone, and no further host may get the variant; resume to try again",
                listed(lost)
            )));
        }
        if candidates.is_empty() {
            return wait(NO_READER);
        }
        let (reasons, _) = self.describe_left_out(&candidates, &choice.services, &[]);
        wait(format!(
            "no host can be a canary yet{reasons}. Advancing the rollout skips the canary"
        ))
    }

    /// During an attempt, adds a service that has begun to read the flag, or waits for it.
    pub(super) fn extension(&self) -> Option<CanaryVerdict> {
        let tested = BTreeSet::from_iter(self.canary.tested.as_ref()?.iter().map(String::as_str));
        let candidates = self.candidates();
        let choice = self.choose(&candidates, &[]);
        if choice.services.len() > tested.len() && choice.services.is_superset(&tested) {
            return Some(choice.served(self.canary.failures));
        }
        self.awaited(&candidates, &tested)
            .map(CanaryVerdict::Unsure)
    }

    /// Before the start: the readers that will probably get no canary.
    pub(in crate::releases::canary) fn forecast(&self) -> Option<String> {
        let tolerated = [HostObstacle::New, HostObstacle::NoReads];
        let candidates = self.candidates();
        let covered = self.choose(&candidates, &tolerated).services;
        let (text, _) = self.describe_left_out(&candidates, &covered, &tolerated);
        (!text.is_empty())
            .then(|| format!("the canary does not cover every reader of the flag{text}"))
    }

    /// The verdict when no exit or report speaks against the step.
    pub(super) fn quiet(&self, text: String) -> CanaryVerdict {
        let tested = BTreeSet::from_iter(self.tested().map(|(name, _)| name.as_str()));
        let (left_out, is_streaming) = self.describe_left_out(&self.candidates(), &tested, &[]);
        match is_streaming || tested.is_empty() {
            true => CanaryVerdict::Untested(text + &left_out),
            false => CanaryVerdict::Quiet(text + &left_out),
        }
    }

    pub(super) fn left_out(&self) -> String {
        let tested = BTreeSet::from_iter(self.tested().map(|(name, _)| name.as_str()));
        self.describe_left_out(&self.candidates(), &tested, &[]).0
    }

    /// Such as `; not tested: mail (polls)`, and whether any of those services streams.
    fn describe_left_out(
        &self,
        candidates: &Candidates<'_>,
        covered: &BTreeSet<&str>,
        tolerated: &[HostObstacle],
    ) -> (String, bool) {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        let mut is_streaming = false;
        for (service, hosts) in candidates
            .iter()
            .filter(|(name, _)| !covered.contains(*name))
        {
            let obstacles = hosts
                .iter()
                .map(|(_, obstacle)| obstacle.filter(|one| !tolerated.contains(one)));
            let closest = obstacles
                .collect::<Option<Vec<_>>>()
                .map(|all| all.into_iter().max().unwrap_or(HostObstacle::Gone));
            is_streaming |=
                closest != Some(HostObstacle::Job) && up_hosts(&self.fleet.services[*service]) > 0;
            let reason = match closest {
                None | Some(HostObstacle::New) if !self.is_canary_step => "had no canary",
                Some(obstacle) => obstacle.text(),
                None if hosts.iter().any(|(name, _)| self.is_taken(name)) => {
                    HostObstacle::Taken.text()
                }
                None if self.count.is_some() => {
                    "the number of hosts is too low; a canary in each service would test it"
                }
                None => "its hosts are the last ones of another service",
            };
            by_reason.entry(reason).or_default().push(*service);
        }
        let parts = by_reason
            .into_iter()
            .map(|(reason, names)| format!("; not tested: {} ({reason})", names.join(", ")));
        (parts.collect(), is_streaming)
    }
}

fn up_hosts(hosts: &Hosts) -> usize {
    hosts.values().filter(|host| host.is_up()).count()
}
