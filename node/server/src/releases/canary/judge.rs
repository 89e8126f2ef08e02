//! What the exits and reports of processes mean for a rollout with a canary. Pure.
//!
//! An exit does not say whether it was a crash or a deploy. So the variant is withdrawn first, and the attempt is judged
//! later, when it is known whether the process came back and what happened to the other hosts.

mod choice;
mod crashes;
mod later;

use std::collections::BTreeSet;

use pennon_fleet::exits::Process;
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_raft_store::values::{Canary, CanaryAction};

use super::fleet::{Fleet, Hosts};
use super::host::{FULL_LIFE, Host, RESTART_MIN_MS};
use super::rivals::Rival;

const MINUTE_MS: u64 = 60_000;
/// A long step takes restarts for a routine after this time, because the roster may have lost the earlier ones.
const RECYCLING_MEMORY_MS: u64 = 120 * MINUTE_MS;
const FAILURES_MAX: u32 = 2;
/// Including the attempts that a deploy or a lost connection interrupted.
const ATTEMPTS_MAX: u32 = 5;
const NAMED_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum CanaryVerdict {
    /// The step may end at its time.
    Quiet(String),
    /// The same, but a service that streams the flag was not tested.
    Untested(String),
    /// It may not end yet, and all goes as expected.
    Running(String),
    /// It may not end at this moment, but there is nothing to do.
    Unsure(String),
    Act(CanaryAction),
    Harm(String),
}

pub(super) struct Situation<'a> {
    pub(super) canary: &'a Canary,
    /// The number of hosts that the rollout asks for; `None` for one of each service.
    pub(super) count: Option<usize>,
    /// When the interval ends.
    pub(super) due_ms: u64,
    pub(super) is_canary_step: bool,
    /// When the first step after the canary began.
    pub(super) percentages_ms: u64,
    pub(super) fleet: &'a Fleet,
    pub(super) rivals: &'a [Rival],
}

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

    /// Whether another canary's variant may explain what happens on a host.
    fn had_rival(&self, name: &String) -> bool {
        self.rivals.iter().any(|rival| rival.exposed.contains(name))
    }

    /// The hosts of a service that have had no canary's variant, and so show what is usual.
    fn controls<'h>(&self, hosts: &'h Hosts) -> impl Iterator<Item = &'h Host> + Clone {
        let others = hosts
            .iter()
            .filter(|(name, _)| !self.canary.exposed.contains(name) && !self.had_rival(name));
        others.map(|(_, host)| host)
    }

    /// Whether a service replaces its workers as a routine. Its hosts count by their uptime, because new ones show nothing yet.
    fn is_recycling(&self, hosts: &Hosts) -> bool {
        let mut uptimes_ms = [0, 0];
        for (name, host) in hosts {
            // Exits that a variant may have caused are no routine.
            let has_variant = self.canary.hosts.contains(name) || self.had_rival(name);
            let at_ms = match self.is_canary_step && !has_variant {
                true => self.fleet.now_ms,
                false => self.canary.since_ms.max(self.ago(RECYCLING_MEMORY_MS)),
            };
            uptimes_ms[usize::from(host.is_recycled_at(at_ms))] += host.recent_uptime_ms(at_ms);
        }
        let [steady_ms, recycled_ms] = uptimes_ms;
        recycled_ms > steady_ms
    }

    /// The steady readers that are not watched yet.
    fn new_services(&self) -> Vec<String> {
        // After a skipped canary, a service that has just started is better than none.
        let is_needed = !self.is_canary_step && self.canary.services.is_empty();
        let from_ms = self.ago(if is_needed { 0 } else { self.fleet.calm_ms });
        let new = self.fleet.services.iter().filter(|(name, hosts)| {
            !self.canary.services.contains(name)
                && hosts.values().any(Host::is_reader)
                && hosts.values().any(|host| host.is_steady_since(from_ms))
                && !self.is_recycling(hosts)
                && !self.fleet.is_job(hosts)
        });
        new.map(|(name, _)| name.clone()).collect()
    }

    /// The services in which any wave of exits is unusual.
    fn watched(&self) -> impl Iterator<Item = (&String, &Hosts)> {
        let services = self.fleet.services.iter();
        services.filter(|(name, hosts)| {
            self.canary.services.contains(name) && !self.is_recycling(hosts)
        })
    }

    /// The services that have canaries. Without a record of them, these are the ones that read the flag on its hosts.
    fn tested(&self) -> impl Iterator<Item = (&String, &Hosts)> {
        self.fleet
            .services
            .iter()
            .filter(|(name, hosts)| match &self.canary.tested {
                Some(tested) => tested.contains(name),
                None => {
                    self.canaries(hosts)
                        .any(|(_, host)| host.is_reader() || self.canary.services.contains(name))
                        && !self.fleet.is_job(hosts)
                }
            })
    }

    fn is_tested(&self, service: &str) -> bool {
        self.tested().any(|(name, _)| name == service)
    }

    /// The hosts of a service in the latest attempt.
    fn canaries<'h>(&self, hosts: &'h Hosts) -> impl Iterator<Item = (&'h String, &'h Host)> {
        let own = self
            .canary
            .hosts
            .iter()
            .filter_map(|name| hosts.get_key_value(name));
        let from_ms = if self.is_canary_step {
            self.canary.since_ms
        } else {
            self.fleet.tracked_ms
        };
        own.filter(move |(_, host)| host.is_present(from_ms))
    }

    /// The tested services on one host.
    fn on<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Host> {
        self.tested().filter_map(move |(_, hosts)| hosts.get(name))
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
    fn exits_on<'h>(&self, host: &'h Host, until_ms: u64) -> impl Iterator<Item = &'h Process> {
        let exits = host.exits_since(self.canary.since_ms).iter();
        exits.filter(move |exit| exit.seen_ms <= until_ms)
    }

    /// What went wrong in the latest attempt. `has_exits` says which exits on a canary of a service count.
    fn failure(&self, has_exits: impl Fn(&Hosts, &Host) -> bool, until_ms: u64) -> Option<String> {
        let ended = self.tested().find_map(|(service, hosts)| {
            let hit = self
                .canaries(hosts)
                .filter(|(_, host)| has_exits(hosts, host));
            let hit = listed(hit.map(|(name, _)| name.as_str()));
            (!hit.is_empty())
                .then(|| format!("a process ended or lost contact on {hit} ({service})"))
        });
        let mistyped = self.canaries_where(|name| {
            self.on(name)
                .any(|host| host.reads.times.wrong_type_ms >= self.canary.since_ms)
        });
        let hung = self.canaries_where(|name| self.hangs(name, until_ms));

        ended
            .or(mistyped.map(|hosts| format!("the flag was read with the wrong type on {hosts}")))
            .or(hung.map(|hosts| format!("reads of the flag stopped on {hosts}")))
    }

    fn hangs(&self, name: &str, at_ms: u64) -> bool {
        self.tested()
            .any(|(_, hosts)| self.hangs_in(hosts, name, at_ms))
    }

    /// Whether a canary was silent at a time, and most other hosts of its service were not. Otherwise traffic may have
    /// stopped, or come in bursts.
    fn hangs_in(&self, hosts: &Hosts, name: &str, at_ms: u64) -> bool {
        let Some(host) = hosts.get(name) else {
            return false;
        };
        let peers = self.steady_peers(hosts, at_ms.saturating_sub(2 * REPORT_DELAY_MS));
        peers.is_some_and(|peers| host.is_silent_at(at_ms, &peers))
    }

    /// The unexposed hosts that have read steadily since a time, unless they are fewer than half.
    fn steady_peers<'h>(&self, hosts: &'h Hosts, since_ms: u64) -> Option<Vec<&'h Host>> {
        let mut peers = self.unexposed(hosts);
        let count = peers.len();
        peers.retain(|host| host.reads_steadily(since_ms, self.fleet.now_ms));
        (2 * peers.len() >= count).then_some(peers)
    }

    /// Whether it has had the variant, and has neither restarted nor reported a read since the withdrawal.
    fn may_hang(&self, name: &str, host: &Host) -> bool {
        self.canary.exposed.iter().any(|one| one == name)
            && host.has_run_since(self.canary.withdrawn_ms)
            && host.reads.times.read_ms <= self.canary.withdrawn_ms
    }

    /// The controls of a service that have had time to report.
    fn unexposed<'h>(&self, hosts: &'h Hosts) -> Vec<&'h Host> {
        self.controls(hosts)
            .filter(|host| host.is_up() && host.up_since_ms() <= self.ago(2 * REPORT_DELAY_MS))
            .collect()
    }

    fn attempt(&self) -> CanaryVerdict {
        if let Some(why) = self.failure(
            |hosts, host| self.is_interrupted(hosts, host),
            self.fleet.now_ms,
        ) {
            return CanaryVerdict::Act(CanaryAction::Withdraw(why));
        }
        let awaited = match self.extension() {
            Some(verdict @ CanaryVerdict::Act(_)) => return verdict,
            other => other,
        };
        let all = self.canaries_with_shares();
        let Canary {
            since_ms,
            is_waiting,
            ..
        } = *self.canary;
        // An earlier report than this may have only reads from before the interval's end.
        let from_ms = if is_waiting {
            since_ms
        } else {
            self.due_ms + REPORT_DELAY_MS
        };
        let unreported = self.canaries_where(|name| {
            let served = self
                .on(name)
                .map(|host| host.reads.times.served_ms)
                .filter(|ms| *ms > since_ms);
            served.min().is_none_or(|ms| ms <= from_ms)
        });
        // On a shared host, one service's report says nothing of another.
        let unreported = unreported.or_else(|| {
            self.canary.tested.as_ref()?;
            let (service, _) = self.tested().find(|(_, hosts)| {
                self.canaries(hosts)
                    .all(|(_, host)| host.reads.times.served_ms <= from_ms)
            })?;
            Some(service.clone())
        });
        let is_overdue = from_ms < self.ago(2 * REPORT_DELAY_MS);
        match (unreported, is_waiting) {
            (None, true) => {
                CanaryVerdict::Act(CanaryAction::Proceed(format!("{all} served the variant")))
            }
            (None, false) => awaited.or_else(|| self.disconnected()).unwrap_or_else(|| {
                self.quiet(format!("{all} still served the variant after the interval"))
            }),
            (Some(hosts), true) if is_overdue => wait(format!(
                "waiting for {hosts} to report serving the variant; traffic is low, earlier rules match it all, or the variant hangs"
            )),
            (Some(hosts), false) if is_overdue => CanaryVerdict::Unsure(format!(
                "no read of the variant was reported by {hosts} after the interval; traffic is low, or the variant hangs"
            )),
            (Some(_), true) => CanaryVerdict::Running(format!(
                "waiting for {all} to report serving the variant{}",
                self.left_out()
            )),
            (Some(_), false) => CanaryVerdict::Running(format!(
                "no crash on {all}; it passes with a report of the variant after the interval{}",
                self.left_out()
            )),
        }
    }

    /// A canary of a steady service does not pass while it may just have crashed.
    fn disconnected(&self) -> Option<CanaryVerdict> {
        let mut canaries = self.watched().flat_map(|(_, hosts)| self.canaries(hosts));
        let (name, _) = canaries.find(|(_, host)| host.unsure_ms.is_some())?;
        Some(CanaryVerdict::Running(format!(
            "a process on {name} is not connected"
        )))
    }

    /// Such as `web-1, web-2 (2 of 8 hosts of shop)`.
    fn canaries_with_shares(&self) -> String {
        let shares = Vec::from_iter(self.tested().map(|(service, hosts)| {
            let up = hosts
                .iter()
                .filter(|(_, host)| host.is_present(self.fleet.now_ms));
            let own = up
                .clone()
                .filter(|(name, _)| self.canary.hosts.contains(name));
            format!("{} of {} of {service}", own.count(), counted(up.count()))
        }));
        let [hosts, shares] =
            [&self.canary.hosts, &shares].map(|all| listed(all.iter().map(String::as_str)));
        format!("{hosts} ({shares})")
    }

    /// Every reader reports within the delay.
    fn first_attempt(&self) -> CanaryVerdict {
        match self.ago(REPORT_DELAY_MS) < self.canary.since_ms {
            true => CanaryVerdict::Running(
                "waiting for clients to report which hosts read the flag".into(),
            ),
            false => self.serve(0),
        }
    }

    fn withdrawn(&self) -> CanaryVerdict {
        let Canary {
            withdrawn_ms,
            attempts,
            ..
        } = *self.canary;
        let calm_from_ms = self.ago(self.fleet.calm_ms);
        let failure = self.failure(|hosts, host| self.has_crashed(hosts, host), withdrawn_ms);
        let cause = failure
            .as_deref()
            .unwrap_or("a canary was restarted or lost contact");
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
                "the variant is withdrawn after attempt {attempts}: {cause}, but {why}; resume to try again"
            );
            CanaryVerdict::Act(CanaryAction::Suspend(why))
        };
        // Only an exit needs a second attempt: no deploy leaves a process running without reads.
        let is_hung = self
            .canaries_where(|name| self.hangs(name, withdrawn_ms))
            .is_some();
        if failures >= FAILURES_MAX || is_hung {
            return match self.other_cause() {
                Some(why) => suspend(&why),
                None if is_hung => CanaryVerdict::Harm(cause.into()),
                None => CanaryVerdict::Harm(format!("in the second attempt too, {cause}")),
            };
        }
        if attempts >= ATTEMPTS_MAX {
            return suspend("it is not known why");
        }
        let is_restarting = self.tested().any(|(_, hosts)| {
            let recycles = self.is_recycling(hosts);
            self.canaries(hosts)
                .any(|(name, host)| self.obstacle(name, host, recycles).is_some())
        });
        // A restarted host qualifies only with its next report. Until then, a retry would crash further hosts.
        let return_ms = RESTART_MIN_MS + choice::STARTUP_MS + REPORT_DELAY_MS;
        let may_return = self.ago((2 * self.fleet.calm_ms).max(return_ms)) < withdrawn_ms;
        let has_wave = self
            .watched()
            .any(|(_, hosts)| self.fleet.wave(hosts.values(), calm_from_ms).is_some());
        match has_wave || is_restarting && may_return {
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
        let Some((service, hosts)) = self.tested().find(|(_, hosts)| {
            self.canaries(hosts)
                .any(|(_, host)| self.has_crashed(hosts, host))
        }) else {
            let mut silent = self
                .tested()
                .filter(|(_, hosts)| {
                    own.iter()
                        .any(|name| self.hangs_in(hosts, name, *withdrawn_ms))
                })
                .peekable();
            let is_alone = silent.peek().is_some()
                && silent.all(|(_, hosts)| self.unexposed(hosts).is_empty());
            return is_alone.then(|| "no other host shows that traffic went on".into());
        };
        if self.is_recycling(hosts) {
            return None;
        }
        let mut exits = self
            .canaries(hosts)
            .flat_map(|(_, host)| self.exits_on(host, *withdrawn_ms));
        if exits.all(Process::is_node_lost) {
            return Some("its node failed too".into());
        }
        // With few reads, a canary lasts for hours, on whichever hosts have read. Some are then removed by chance.
        let is_gone = self.canaries(hosts).any(|(_, host)| !host.is_up());
        if is_gone && self.steady_peers(hosts, self.fleet.now_ms).is_none() {
            return Some("traffic is low, and the host may only have been removed".into());
        }
        let from_ms = withdrawn_ms.saturating_sub(self.fleet.calm_ms);
        let others = hosts
            .iter()
            .filter(|(name, _)| !own.contains(name) && !self.had_rival(name));
        let hit = self.fleet.wave(others.map(|(_, host)| host), from_ms)?;
        Some(format!(
            "processes of {service} ended on {} besides",
            counted(hit)
        ))
    }
}
