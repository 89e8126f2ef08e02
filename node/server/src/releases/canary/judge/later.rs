//! The steps after the canary. They judge each service as a whole, because a replacement may have another host name.

use pennon_fleet::protocol::sessions::Presence;
use pennon_fleet::usage::REPORT_DELAY_MS;
use pennon_raft_store::values::CanaryAction;

use super::{CanaryVerdict, Host, Hosts, MINUTE_MS, Process, Situation, counted, listed, wait};

/// In a crash loop, so many replacements end for each process that the service has lost within this time.
const LOOP_REPLACEMENTS: usize = 2;
const LOOP_MS: u64 = 30 * MINUTE_MS;

impl Situation<'_> {
    pub(super) fn later_step(&self) -> CanaryVerdict {
        for (service, hosts) in self.watched() {
            if let Some(names) = self.crash_loop(hosts) {
                return CanaryVerdict::Harm(format!(
                    "the processes of {service} keep restarting on {names}"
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
            .any(|host| host.is_unsure && host.is_reader())
        {
            return CanaryVerdict::Unsure("a process is not connected".into());
        }
        CanaryVerdict::Quiet(match self.canary.services.is_empty() {
            true => {
                "nothing is tested, because no steady service has reported reading the flag".into()
            }
            false => format!(
                "no wave of exits in {}",
                listed(self.canary.services.iter().map(String::as_str))
            ),
        })
    }

    /// The hosts on which replacements keep ending. A crash loop first takes processes that had been running, which jobs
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
