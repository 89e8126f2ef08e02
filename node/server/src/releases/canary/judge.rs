//! What the exits and reports of processes mean for a rollout with a canary. Pure.
//!
//! An exit does not say whether it was a crash or a deploy. So the variant is withdrawn first, and the attempt is judged
//! later, when it is known whether the process came back and what happened to the other hosts.

mod choice;
mod later;

use std::collections::BTreeSet;

use pennon_fleet::usage::REPORT_DELAY_MS;
use pennon_raft_store::values::{Canary, CanaryAction};

use super::fleet::{Fleet, Host, Hosts, Process};

const MINUTE_MS: u64 = 60_000;
/// A supervisor gets at least this long to restart a canary, before another host is exposed.
const RESTART_MIN_MS: u64 = MINUTE_MS;
/// How far back routine recycling is looked for: three intervals, within these bounds.
const HISTORY_MS: (u64, u64) = (5 * MINUTE_MS, 360 * MINUTE_MS);
const FAILURES_MAX: u32 = 2;
/// Including the attempts whose processes only lost contact.
const ATTEMPTS_MAX: u32 = 5;
const NAMED_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum CanaryVerdict {
    /// The step may end at its time.
    Quiet(String),
    /// It may not end yet, and all goes as expected.
    Running(String),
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
    /// When the interval ends.
    pub(super) due_ms: u64,
    pub(super) is_canary_step: bool,
    pub(super) fleet: &'a Fleet,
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

    fn is_recycled(&self, host: &Host) -> bool {
        let history_ms = (3 * self.every_ms).clamp(HISTORY_MS.0, HISTORY_MS.1);
        host.is_recycled(self.ago(history_ms), self.fleet.now_ms)
    }

    /// The readers that are not watched yet, unless they are jobs or recycle their workers, whose exits mean nothing.
    fn new_services(&self) -> Vec<String> {
        let is_watchable = |hosts: &Hosts| {
            let up = Vec::from_iter(hosts.values().filter(|host| host.is_up()));
            let recycled = up.iter().filter(|host| self.is_recycled(host)).count();
            // After a skipped canary, a service that has just started is better than none.
            let is_needed = !self.is_canary_step && self.canary.services.is_empty();
            let from_ms = self.ago(if is_needed { 0 } else { self.fleet.calm_ms });
            let is_steady = |host: &&Host| host.is_steady_since(from_ms);
            hosts.values().any(|host| host.is_reader())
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
    fn exits_on<'s>(&'s self, name: &'s str, until_ms: u64) -> impl Iterator<Item = &'s Process> {
        let exits = self
            .on(name)
            .flat_map(|host| host.exits_since(self.canary.since_ms));
        exits.filter(move |exit| exit.seen_ms <= until_ms)
    }

    /// What went wrong in the latest attempt, which lasted until then.
    fn failure(&self, until_ms: u64) -> Option<String> {
        let ended = self.canaries_where(|name| {
            self.exits_on(name, until_ms).next().is_some() || !self.on(name).any(Host::is_up)
        });
        let mistyped = self.canaries_where(|name| {
            self.on(name)
                .any(|host| host.reads.times.wrong_type_ms >= self.canary.since_ms)
        });
        let hung = self.canaries_where(|name| self.hangs(name, until_ms));
        let ended = ended.map(|hosts| format!("a process ended or lost contact on {hosts}"));
        ended
            .or(mistyped.map(|hosts| format!("the flag was read with the wrong type on {hosts}")))
            .or(hung.map(|hosts| format!("reads of the flag stopped on {hosts}")))
    }

    /// Whether a canary was silent at a time, and most other hosts of its service were not. Otherwise traffic may have
    /// stopped, or come in bursts.
    fn hangs(&self, name: &str, at_ms: u64) -> bool {
        self.watched().any(|(_, hosts)| {
            let peers = self.steady_peers(hosts, at_ms.saturating_sub(2 * REPORT_DELAY_MS));
            hosts
                .get(name)
                .zip(peers)
                .is_some_and(|(host, peers)| host.is_silent_at(at_ms, &peers))
        })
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

    /// The hosts of a service that have had time to report, and have never had the variant.
    fn unexposed<'h>(&self, hosts: &'h Hosts) -> Vec<&'h Host> {
        let others = hosts
            .iter()
            .filter(|(name, _)| !self.canary.exposed.contains(name));
        others
            .map(|(_, host)| host)
            .filter(|host| host.has_run_since(self.ago(2 * REPORT_DELAY_MS)))
            .collect()
    }

    fn attempt(&self) -> CanaryVerdict {
        if let Some(why) = self.failure(self.fleet.now_ms) {
            return CanaryVerdict::Act(CanaryAction::Withdraw(why));
        }
        if let Some(hosts) = self.canaries_where(|name| self.on(name).any(|host| host.is_unsure)) {
            return CanaryVerdict::Unsure(format!("a process on {hosts} is not connected"));
        }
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
        let is_overdue = from_ms < self.ago(2 * REPORT_DELAY_MS);
        match (unreported, is_waiting) {
            (None, true) => {
                CanaryVerdict::Act(CanaryAction::Proceed(format!("{all} served the variant")))
            }
            (None, false) => {
                CanaryVerdict::Quiet(format!("{all} still served the variant after the interval"))
            }
            (Some(hosts), true) if is_overdue => wait(format!(
                "waiting for {hosts} to report serving the variant; traffic is low, earlier rules match it all, or the variant hangs"
            )),
            (Some(hosts), false) if is_overdue => CanaryVerdict::Unsure(format!(
                "no read of the variant was reported by {hosts} after the interval; traffic is low, or the variant hangs"
            )),
            (Some(_), true) => {
                CanaryVerdict::Running(format!("waiting for {all} to report serving the variant"))
            }
            (Some(_), false) => CanaryVerdict::Running(format!(
                "no process has ended on {all}; it passes with a report of the variant after the interval"
            )),
        }
    }

    /// Such as `web-1, web-2 (2 of 8 hosts of shop)`.
    fn canaries_with_shares(&self) -> String {
        let readers = self
            .fleet
            .services
            .iter()
            .filter(|(_, hosts)| hosts.values().any(Host::is_reader));
        let shares = Vec::from_iter(readers.map(|(service, hosts)| {
            let up = hosts.iter().filter(|(_, host)| host.is_up());
            let own = up
                .clone()
                .filter(|(name, _)| self.canary.hosts.contains(name));
            format!("{} of {} of {service}", own.count(), counted(up.count()))
        }));
        let [hosts, shares] =
            [&self.canary.hosts, &shares].map(|all| listed(all.iter().map(String::as_str)));
        format!("{hosts} ({shares})")
    }

    /// Every reader reports within the delay. A short interval does not wait that long once there are enough hosts.
    fn first_attempt(&self) -> CanaryVerdict {
        let verdict = self.serve(0);
        let is_full = matches!(&verdict, CanaryVerdict::Act(CanaryAction::Serve { hosts, .. }) if hosts.len() == self.count);
        let wait_ms = if is_full {
            self.every_ms.min(REPORT_DELAY_MS)
        } else {
            REPORT_DELAY_MS
        };
        match self.ago(wait_ms) < self.canary.since_ms {
            true => CanaryVerdict::Running(
                "waiting for clients to report which hosts read the flag".into(),
            ),
            false => verdict,
        }
    }

    fn withdrawn(&self) -> CanaryVerdict {
        let Canary {
            withdrawn_ms,
            attempts,
            ..
        } = *self.canary;
        let calm_from_ms = self.ago(self.fleet.calm_ms);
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
        let is_restarting = self.canaries_where(|name| {
            !self
                .on(name)
                .any(|host| host.is_steady_since(calm_from_ms) && !self.may_hang(name, host))
        });
        let may_return = self.ago((2 * self.fleet.calm_ms).max(RESTART_MIN_MS)) < withdrawn_ms;
        let has_wave = self
            .watched()
            .any(|(_, hosts)| self.fleet.wave(hosts.values(), calm_from_ms).is_some());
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
            let is_alone = self
                .watched()
                .all(|(_, hosts)| self.unexposed(hosts).is_empty());
            let is_silent = own.iter().any(|name| self.hangs(name, *withdrawn_ms));
            return (is_alone && is_silent)
                .then(|| "no other host shows that traffic went on".into());
        }
        if exits.iter().all(|exit| exit.is_node_lost()) {
            return Some("its node failed too".into());
        }
        // With few reads, a canary lasts for hours, on whichever hosts have read. Some are then removed by chance.
        let is_gone = own.iter().any(|name| !self.on(name).any(Host::is_up));
        if is_gone
            && self
                .watched()
                .all(|(_, hosts)| self.steady_peers(hosts, self.fleet.now_ms).is_none())
        {
            return Some("traffic is low, and the host may only have been removed".into());
        }
        let from_ms = withdrawn_ms.saturating_sub(self.fleet.calm_ms);
        self.watched().find_map(|(service, hosts)| {
            let others = hosts.iter().filter(|(name, _)| !own.contains(name));
            let hit = self.fleet.wave(others.map(|(_, host)| host), from_ms)?;
            Some(format!(
                "processes of {service} ended on {} besides",
                counted(hit)
            ))
        })
    }
}
