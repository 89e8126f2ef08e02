//! The steps after the canary. They judge each service as a whole, because a replacement may have another host name.

use pennon_fleet::exits::{Exits, LOOP_FACTOR, Lifetimes};
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_fleet::protocol::sessions::Presence;
use pennon_raft_store::values::CanaryAction;

use super::{
    CanaryVerdict, Host, Hosts, MINUTE_MS, Process, RESTART_MIN_MS, Situation, counted, listed,
    wait,
};

/// In a crash loop, so many replacements end for each process that the service has lost within this time.
const LOOP_REPLACEMENTS: usize = 2;
const LOOP_MS: u64 = 30 * MINUTE_MS;

impl Situation<'_> {
    pub(super) fn later_step(&self) -> CanaryVerdict {
        let mut suspicion = None;
        for (service, hosts) in &self.fleet.services {
            let lifetimes = self.fleet.lifetimes(hosts.values());
            let is_watched = self.watched().any(|(name, _)| name == service);
            let names = match self.turnover(hosts, &lifetimes) {
                None if is_watched => self.crash_loop(hosts),
                names => names,
            };
            if let Some(names) = names {
                return CanaryVerdict::Harm(format!(
                    "the processes of {service} keep restarting on {names}"
                ));
            }
            if !self.is_tested(service) {
                suspicion = suspicion.or_else(|| self.suspicion(service, hosts, &lifetimes));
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
            .max(self.ago(self.fleet.calm_ms.max(REPORT_DELAY_MS)));
        let hosts = self.fleet.services.values().flatten();
        let mistyped = hosts.filter(|(_, host)| host.reads.times.wrong_type_ms > recent_ms);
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
            .any(|host| host.unsure_ms.is_some_and(|ms| ms <= self.due_ms) && host.is_reader())
        {
            return CanaryVerdict::Running("a process is not connected".into());
        }
        if let Some(why) = suspicion {
            return CanaryVerdict::Unsure(why);
        }
        let readers = self
            .fleet
            .services
            .iter()
            .filter(|(_, hosts)| hosts.values().any(Host::is_up));
        let readers = listed(readers.map(|(name, _)| name.as_str()));
        self.quiet(match readers.is_empty() {
            true => "nothing is tested, because no streaming service has reported reading the flag"
                .into(),
            false => format!("no crash loop in {readers}"),
        })
    }

    /// The hosts of a crash loop that began at the step's start, or at any minute of the last half hour. With short steps,
    /// that can be in an earlier one.
    fn turnover(&self, hosts: &Hosts, lifetimes: &Lifetimes) -> Option<String> {
        let from_ms = self.percentages_ms.max(self.ago(LOOP_MS));
        let starts = (from_ms..self.fleet.now_ms).step_by(MINUTE_MS as usize);
        let mut starts = starts.chain([self.canary.since_ms.max(from_ms)]);
        let found =
            starts.find_map(|start_ms| lifetimes.crash_loop(start_ms..self.fleet.now_ms))?;
        let is_hit = |process: &Process| {
            process.started_ms >= found.since_ms && process.has_ended(self.fleet.now_ms)
        };
        let hit = hosts
            .iter()
            .filter(|(_, host)| host.processes.iter().any(is_hit));
        Some(listed(hit.map(|(name, _)| name.as_str())))
    }

    /// Why a service without a canary may be in a loop that cannot be proven yet. A supervisor's back-off can outlast the steps.
    fn suspicion(&self, service: &str, hosts: &Hosts, lifetimes: &Lifetimes) -> Option<String> {
        let start_ms = self.percentages_ms;
        let mut uptimes = hosts.values().flat_map(|host| &host.uptimes);
        // A deploy may have had it down at that moment.
        let was_running =
            uptimes.any(|up| up.start < start_ms && start_ms < up.end + RESTART_MIN_MS);
        if !was_running || self.fleet.is_job(hosts) {
            return None;
        }
        // The recent past is the time in which its processes last ran, however long ago that is.
        let ends = hosts.values().filter_map(|host| host.uptimes.last());
        let last_ms = ends.map(|uptime| uptime.end).max()?;
        let recent = last_ms
            .saturating_sub(self.fleet.calm_ms)
            .max(self.canary.since_ms.min(last_ms))..self.fleet.now_ms;
        let is_unusual = Exits::BOTH.into_iter().any(|kind| {
            let usual = lifetimes.rate_before(kind, start_ms);
            lifetimes
                .rate(kind, recent.clone())
                .clearly_exceeds(LOOP_FACTOR, usual)
        });
        let settled_ms = self.ago(self.fleet.calm_ms.min(RESTART_MIN_MS));
        let is_down = !hosts
            .values()
            .any(|host| host.is_up() && host.up_since_ms() <= settled_ms);
        (is_unusual || is_down).then(|| format!("processes of {service}, which had no canary, ended unusually early; waiting until they stay up"))
    }

    /// The hosts of a steady service on which replacements keep ending, also if they are too few for the turnover rule.
    /// A crash loop first takes processes that had been running, which jobs
    /// and autoscaling do not do, and a deploy does only once.
    fn crash_loop(&self, hosts: &Hosts) -> Option<String> {
        let calm_ms = self.fleet.calm_ms;
        let from_ms = self.canary.since_ms.max(self.ago(LOOP_MS));
        let exits = |from_ms, selects: &dyn Fn(&Process) -> bool| {
            let mut all = Vec::new();
            for (name, host) in hosts {
                let own = host
                    .exits_since(from_ms)
                    .iter()
                    .filter(|exit| !exit.is_node_lost() && selects(exit));
                all.extend(own.map(|exit| (name.as_str(), *exit)));
            }
            all
        };
        // While some processes survive, only quick exits tell a loop from the ordinary turnover.
        let has_survivor = hosts.values().any(|host| host.has_run_since(from_ms));
        let span_ms = if has_survivor { calm_ms } else { LOOP_MS };
        let lost = exits(from_ms, &|exit| match has_survivor {
            true => exit.has_lived(calm_ms),
            false => exit.started_ms <= from_ms,
        });
        let first_ms = lost.iter().map(|(_, exit)| exit.seen_ms).min()?;
        let replacements = exits(self.ago(span_ms), &|exit| {
            exit.started_ms >= first_ms && !exit.has_lived(span_ms)
        });
        let usual_from_ms = first_ms.saturating_sub(
            self.fleet
                .now_ms
                .saturating_sub(first_ms)
                .clamp(calm_ms, span_ms),
        );
        let usual = exits(usual_from_ms, &|exit| {
            exit.seen_ms < first_ms && !exit.has_lived(calm_ms)
        });
        // One host alone may have a fault of its own.
        let is_widespread = |exits: &[(&str, Process)]| {
            let is_other = |name: &str| exits.first().is_some_and(|(first, _)| *first != name);
            exits.iter().any(|(name, _)| is_other(name))
                || !hosts
                    .iter()
                    .any(|(name, host)| is_other(name) && host.has_run_since(self.ago(calm_ms)))
        };
        // Hosts that an autoscaler adds and removes together are no series.
        let ended_ms = replacements.iter().map(|(_, exit)| exit.seen_ms).min()?;
        let is_series = replacements
            .iter()
            .any(|(_, exit)| exit.started_ms >= ended_ms);
        let is_loop =
            is_series && replacements.len() >= LOOP_REPLACEMENTS * (lost.len() + usual.len());
        (is_loop && is_widespread(&lost) && is_widespread(&replacements))
            .then(|| listed(replacements.iter().map(|(name, _)| *name)))
    }

    /// A wave that is going on or from which a service has not recovered, or the end of all its reads.
    fn trouble(&self, service: &str, hosts: &Hosts) -> Option<String> {
        let since_ms = self.canary.since_ms;
        let calm_ms = self.fleet.calm_ms;
        if let Some(hit) = self
            .fleet
            .wave(hosts.values(), since_ms.max(self.ago(calm_ms)))
        {
            return Some(format!(
                "processes of {service} ended on {}; waiting until it is calm",
                counted(hit)
            ));
        }
        let mut readers = hosts
            .values()
            .filter(|host| host.is_up() && host.is_reader())
            .peekable();
        if readers.peek().is_some() && readers.all(|host| host.is_silent_at(self.fleet.now_ms, &[]))
        {
            return Some(format!(
                "{service} has stopped reading the flag; waiting until it reads again"
            ));
        }
        let lost_ms = |host: &Host| {
            let mut exits = host.exits_since(since_ms).iter().rev();
            exits
                .find(|exit| exit.has_lived(calm_ms))
                .map(|exit| (exit.seen_ms, exit.presence))
        };
        let is_steady = |host: &&Host| host.has_run_since(self.ago(calm_ms));
        let mut lost = Vec::from_iter(
            hosts
                .values()
                .filter(|host| !is_steady(host))
                .filter_map(lost_ms),
        );
        let (last_ms, _) = *lost.iter().max()?;
        lost.retain(|(at_ms, _)| at_ms + calm_ms >= last_ms);
        // A service that goes on with fewer hosts was scaled in.
        let is_suspect = last_ms > self.ago(LOOP_MS)
            && lost.iter().any(|(_, presence)| *presence != Presence::Left);
        let steady = hosts.values().filter(is_steady).count();
        (steady == 0 || is_suspect && 2 * steady < lost.len()).then(|| {
            format!(
                "{service} lost {} and has {steady}; waiting until it recovers",
                counted(lost.len())
            )
        })
    }
}
