//! What the exits of processes mean for a rollout with a canary. Pure.
//!
//! An exit does not say whether it was a crash or a deploy. So the variant is withdrawn first, and the attempt is judged
//! later, when it is known whether the process came back and what happened to the other hosts.

use std::collections::{BTreeMap, BTreeSet};

use pennon_fleet::usage::REPORT_DELAY_MS;
use pennon_raft_store::values::{Canary, CanaryAction};

use super::fleet::{Exit, Fleet, Host, wave};

const MINUTE_MS: u64 = 60_000;
/// A service is calm after this time without a wave, or after the interval if that is shorter.
const CALM_MAX_MS: u64 = 5 * MINUTE_MS;
/// A supervisor gets at least this long to restart a canary, before another host is exposed.
const RESTART_MIN_MS: u64 = MINUTE_MS;
/// How far back routine recycling is looked for: three intervals, within these bounds.
const HISTORY_MS: (u64, u64) = (5 * MINUTE_MS, 360 * MINUTE_MS);
/// So many generations of processes within this time are a crash loop.
const LOOP_GENERATIONS: usize = 3;
const LOOP_MS: u64 = 30 * MINUTE_MS;
const FAILURES_MAX: u32 = 2;
/// Including the attempts whose processes only lost contact.
const ATTEMPTS_MAX: u32 = 5;
const NAMED_MAX: usize = 5;
const NO_READER: &str = "no host has reported reading the flag since the rollout began. Reads of all flags, \
    reads as a prerequisite and clients before 0.4.0 do not count; advance the rollout to skip the canary";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum CanaryVerdict {
    /// The step may end at its time.
    Quiet(String),
    /// It may not end at this moment, but there is nothing to do.
    Unsure(String),
    Act(CanaryAction),
    Harm(String),
}

pub(super) struct Situation<'a> {
    pub(super) canary: &'a Canary,
    /// The number of hosts that the rollout asks for.
    pub(super) count: usize,
    pub(super) every_ms: u64,
    pub(super) is_canary_step: bool,
    pub(super) fleet: &'a Fleet,
}

type Hosts = BTreeMap<String, Host>;

fn wait(why: impl Into<String>) -> CanaryVerdict {
    CanaryVerdict::Act(CanaryAction::Wait(why.into()))
}

fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn counted(hosts: usize) -> String {
    format!("{hosts} {}", if hosts == 1 { "host" } else { "hosts" })
}

impl Situation<'_> {
    pub(super) fn judge(&self) -> CanaryVerdict {
        let verdict = match (self.is_canary_step, self.canary.is_serving) {
            (false, _) => self.later_step(),
            (true, true) => self.attempt(),
            (true, false) if self.canary.attempts == 0 => self.first_attempt(),
            (true, false) => self.withdrawn(),
        };
        let is_urgent = matches!(
            verdict,
            CanaryVerdict::Harm(_) | CanaryVerdict::Act(CanaryAction::Withdraw(_))
        );
        match self.new_services() {
            services if services.is_empty() || is_urgent => verdict,
            services => CanaryVerdict::Act(CanaryAction::Watch(services)),
        }
    }

    fn ago(&self, ms: u64) -> u64 {
        self.fleet.now_ms.saturating_sub(ms)
    }

    fn calm_ms(&self) -> u64 {
        self.every_ms.min(CALM_MAX_MS)
    }

    fn is_recycled(&self, host: &Host) -> bool {
        let history_ms = (3 * self.every_ms).clamp(HISTORY_MS.0, HISTORY_MS.1);
        host.is_recycled(self.ago(history_ms), self.fleet.now_ms)
    }

    /// The readers that are not watched yet, unless they are jobs or recycle their workers, whose exits mean nothing.
    fn new_services(&self) -> Vec<String> {
        let is_watchable = |hosts: &Hosts| {
            let up = Vec::from_iter(hosts.values().filter(|host| host.is_up()));
            let recycled = up.iter().filter(|host| self.is_recycled(host)).count();
            let is_steady = |host: &&Host| host.is_steady_since(self.ago(self.calm_ms()));
            hosts.values().any(|host| host.reads.read_ms > 0)
                && up.iter().any(is_steady)
                && 2 * recycled <= up.len()
                && recycled < up.len()
        };
        let services = self.fleet.services.iter();
        let new = services
            .filter(|(name, hosts)| !self.canary.services.contains(name) && is_watchable(hosts));
        new.map(|(name, _)| name.clone()).collect()
    }

    fn watched(&self) -> impl Iterator<Item = (&String, &Hosts)> {
        let services = self.fleet.services.iter();
        services.filter(|(name, _)| self.canary.services.contains(name))
    }

    /// The watched services on one host.
    fn on<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Host> {
        self.watched().filter_map(move |(_, hosts)| hosts.get(name))
    }

    fn canaries_where(&self, holds: impl Fn(&str) -> bool) -> Option<String> {
        let names = Vec::from_iter(
            self.canary
                .hosts
                .iter()
                .map(String::as_str)
                .filter(|name| holds(name)),
        );
        (!names.is_empty()).then(|| listed(names))
    }

    /// The exits on a canary host during the latest attempt, which lasted until then.
    fn exits_on<'s>(&'s self, name: &'s str, until_ms: u64) -> impl Iterator<Item = &'s Exit> {
        let exits = self
            .on(name)
            .flat_map(|host| host.exits_since(self.canary.since_ms));
        exits.filter(move |exit| exit.at_ms <= until_ms)
    }

    /// What went wrong in the latest attempt, which lasted until then.
    fn failure(&self, until_ms: u64) -> Option<String> {
        let ended = self.canaries_where(|name| {
            self.exits_on(name, until_ms).next().is_some() || !self.on(name).any(Host::is_up)
        });
        let mistyped = self.canaries_where(|name| {
            self.on(name)
                .any(|host| host.reads.wrong_type_ms >= self.canary.since_ms)
        });
        let ended = ended.map(|hosts| format!("a process ended or lost contact on {hosts}"));
        ended.or(mistyped.map(|hosts| format!("the flag was read with the wrong type on {hosts}")))
    }

    fn attempt(&self) -> CanaryVerdict {
        if let Some(why) = self.failure(u64::MAX) {
            return CanaryVerdict::Act(CanaryAction::Withdraw(why));
        }
        if let Some(hosts) = self.canaries_where(|name| self.on(name).any(|host| host.is_unsure)) {
            return CanaryVerdict::Unsure(format!("a process on {hosts} is not connected"));
        }
        let all = listed(self.canary.hosts.iter().map(String::as_str));
        if !self.canary.is_waiting {
            return CanaryVerdict::Quiet(format!("no process has ended on {all}"));
        }
        let has_served = |host: &Host| host.reads.served_ms > self.canary.since_ms;
        match self.canaries_where(|name| !self.on(name).any(has_served)) {
            Some(hosts) => wait(format!(
                "waiting for {hosts} to report serving the variant to a subject \
                 that no earlier rule matches"
            )),
            None => CanaryVerdict::Act(CanaryAction::Proceed(format!("{all} served the variant"))),
        }
    }

    fn first_attempt(&self) -> CanaryVerdict {
        if self.ago(self.every_ms.min(REPORT_DELAY_MS)) < self.canary.since_ms {
            return wait("waiting for clients to report which hosts read the flag");
        }
        self.serve(0)
    }

    fn withdrawn(&self) -> CanaryVerdict {
        let Canary {
            withdrawn_ms,
            attempts,
            ..
        } = *self.canary;
        let calm_from_ms = self.ago(self.calm_ms());
        let failure = self.failure(withdrawn_ms);
        let cause = failure.as_deref().unwrap_or("a canary lost contact");
        let pause = || {
            wait(format!(
                "the variant is withdrawn until the service is calm: {cause}"
            ))
        };
        if calm_from_ms < withdrawn_ms {
            return pause();
        }
        let failures = self.canary.failures + u32::from(failure.is_some());
        let suspend = |why: &str| {
            let why = format!(
                "the variant is withdrawn after {attempts} attempts: {cause}, but {why}; resume to try again"
            );
            CanaryVerdict::Act(CanaryAction::Suspend(why))
        };
        if failures >= FAILURES_MAX {
            return match self.other_cause() {
                Some(why) => suspend(&why),
                None => CanaryVerdict::Harm(format!("in the second attempt too, {cause}")),
            };
        }
        if attempts >= ATTEMPTS_MAX {
            return suspend("it is not known why");
        }
        let is_restarting = self
            .canaries_where(|name| !self.on(name).any(|host| host.is_steady_since(calm_from_ms)));
        let may_return = self.ago((2 * self.calm_ms()).max(RESTART_MIN_MS)) < withdrawn_ms;
        let has_wave = self
            .watched()
            .any(|(_, hosts)| wave(hosts.values(), calm_from_ms).is_some());
        match has_wave || is_restarting.is_some() && may_return {
            true => pause(),
            false => self.serve(failures),
        }
    }

    /// Why the variant may not be to blame for the exits of the latest attempt.
    fn other_cause(&self) -> Option<String> {
        let Canary {
            hosts: own,
            withdrawn_ms,
            ..
        } = self.canary;
        let exits = Vec::from_iter(
            own.iter()
                .flat_map(|name| self.exits_on(name, *withdrawn_ms)),
        );
        if exits.is_empty() {
            return None;
        }
        if exits.iter().all(|exit| exit.is_node_lost) {
            return Some("its node failed too".into());
        }
        let from_ms = withdrawn_ms.saturating_sub(self.calm_ms());
        self.watched().find_map(|(service, hosts)| {
            let others = hosts.iter().filter(|(name, _)| !own.contains(name));
            let hit = wave(others.map(|(_, host)| host), from_ms)?;
            Some(format!(
                "processes of {service} ended on {} besides",
                counted(hit)
            ))
        })
    }

    /// Whether a host can show what the variant does. The restarts that an earlier attempt caused do not count against it.
    fn is_fit(&self, name: &str) -> bool {
        let calm_from_ms = self.ago(self.calm_ms());
        let was_canary = self.canary.hosts.iter().any(|one| one == name);
        let polls = |host: &Host| host.polled_ms > Some(self.ago(REPORT_DELAY_MS));
        let has_history = |host: &Host| self.is_recycled(host) || host.is_mistyped();
        let is_reader = |host: &Host| host.reads.read_ms > 0 && host.is_steady_since(calm_from_ms);
        // `$host` also reaches the readers there that are not watched.
        let mut readers = self
            .fleet
            .services
            .values()
            .filter_map(|hosts| hosts.get(name));
        self.on(name).any(is_reader)
            && !readers.any(|host| host.reads.read_ms > 0 && polls(host))
            && (was_canary || !self.on(name).any(has_history))
    }

    /// Whether every reading service with several hosts keeps one without the variant.
    fn spares_one(&self, chosen: &BTreeSet<&str>) -> bool {
        let readers = self.fleet.services.values();
        let mut readers = readers.filter(|hosts| hosts.values().any(|host| host.reads.read_ms > 0));
        readers.all(|hosts| {
            let up = Vec::from_iter(hosts.iter().filter(|(_, host)| host.is_up()));
            up.len() < 2 || up.iter().any(|(name, _)| !chosen.contains(name.as_str()))
        })
    }

    /// Chooses the earlier canaries, then a host of each service in turn, the only host of a service last. The oldest hosts
    /// come first, because autoscalers remove the newest.
    fn serve(&self, failures: u32) -> CanaryVerdict {
        let mut ranked = Vec::new();
        for (_, hosts) in self.watched() {
            let mut fit = Vec::from_iter(hosts.iter().filter(|(name, _)| self.is_fit(name)));
            fit.sort_by_key(|(_, host)| host.up_since_ms);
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
                _ if host.reads.read_ms == 0 => continue,
                _ if host.polled_ms > Some(self.ago(REPORT_DELAY_MS)) => "polls",
                _ if !host.is_up() => "is not connected",
                _ if host.is_mistyped() => "reads the wrong type",
                _ if self.is_recycled(host) => "restarts its processes often",
                _ if !host.is_steady_since(self.ago(self.calm_ms())) => {
                    "has not been up for long enough"
                }
                _ => "the other hosts of its service restart often, or already were canaries",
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

    fn later_step(&self) -> CanaryVerdict {
        let loop_from_ms = self.canary.since_ms.max(self.ago(LOOP_MS));
        for (service, hosts) in self.watched() {
            let looping = hosts
                .iter()
                .filter(|(_, host)| host.generations_since(loop_from_ms) >= LOOP_GENERATIONS);
            let looping = Vec::from_iter(looping.map(|(name, _)| name.as_str()));
            // One host alone may have a fault of its own.
            let has_others = hosts
                .iter()
                .any(|(name, host)| host.is_up() && !looping.contains(&name.as_str()));
            if looping.len() > usize::from(has_others) {
                return CanaryVerdict::Harm(format!(
                    "the processes of {service} keep restarting on {}",
                    listed(looping)
                ));
            }
        }
        if let Some(why) = self
            .watched()
            .find_map(|(service, hosts)| self.trouble(service, hosts))
        {
            return wait(why);
        }
        // Reports come once a minute, so a shorter time could miss one.
        let recent_ms = self
            .canary
            .since_ms
            .max(self.ago(self.calm_ms().max(REPORT_DELAY_MS)));
        let hosts = self.fleet.services.values().flatten();
        let mistyped = hosts.filter(|(_, host)| host.reads.wrong_type_ms > recent_ms);
        let mistyped = listed(mistyped.map(|(name, _)| name.as_str()));
        if !mistyped.is_empty() {
            return wait(format!(
                "the flag is read with the wrong type on {mistyped}"
            ));
        }
        if self.canary.is_waiting {
            return CanaryVerdict::Act(CanaryAction::Proceed("the services are calm again".into()));
        }
        if self
            .watched()
            .flat_map(|(_, hosts)| hosts.values())
            .any(|host| host.is_unsure && host.reads.read_ms > 0)
        {
            return CanaryVerdict::Unsure("a process is not connected".into());
        }
        CanaryVerdict::Quiet(match self.canary.services.is_empty() {
            true => "no steady service has reported reading the flag".into(),
            false => format!(
                "no wave of exits in {}",
                listed(self.canary.services.iter().map(String::as_str))
            ),
        })
    }

    /// A wave that is going on, or from which a service has not recovered.
    fn trouble(&self, service: &str, hosts: &Hosts) -> Option<String> {
        let since_ms = self.canary.since_ms;
        if let Some(hit) = wave(hosts.values(), since_ms.max(self.ago(self.calm_ms()))) {
            return Some(format!(
                "processes of {service} ended on {}; waiting until it is calm",
                counted(hit)
            ));
        }
        let exits = hosts.values().flat_map(|host| host.exits_since(since_ms));
        let last_ms = exits.map(|exit| exit.at_ms).max()?;
        let from_ms = since_ms.max(last_ms.saturating_sub(CALM_MAX_MS));
        let lost = hosts
            .values()
            .filter(|host| !host.is_up() && !host.exits_since(from_ms).is_empty());
        let (lost, up) = (
            lost.count(),
            hosts.values().filter(|host| host.is_up()).count(),
        );
        (lost > 0 && 2 * up <= lost).then(|| {
            format!(
                "{service} lost {} and has {up}; waiting until it recovers",
                counted(lost)
            )
        })
    }
}
