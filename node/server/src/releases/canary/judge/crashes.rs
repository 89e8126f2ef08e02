//! Compares the exits on a canary with those on the other hosts of its service.

use pennon_fleet::exits::{BASELINE_MS, ExitRate, Exits, Process};
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;

use super::{FULL_LIFE, Host, Hosts, RECYCLING_MEMORY_MS, Situation};

/// A canary fails if its processes clearly end more than so many times as often as usual.
const CANARY_FACTOR: f64 = 3.0;

impl Situation<'_> {
    /// Whether the attempt must end now. That is cheap, so in a steady service any exit is enough.
    pub(super) fn is_interrupted(&self, hosts: &Hosts, canary: &Host) -> bool {
        let now_ms = self.fleet.now_ms;
        if !canary.is_present(now_ms) {
            return true;
        }
        let exits = || self.exits_on(canary, now_ms);
        if !self.is_recycling(hosts) {
            return exits().next().is_some();
        }
        let age_ms = canary.routine_age_ms(self.canary.since_ms);
        // A restart may have ended a hang, and the new worker's first read would pass for proof.
        let was_silent = |exit: &Process| {
            let silent_from_ms = exit.seen_ms.saturating_sub(REPORT_DELAY_MS);
            exit.started_ms < silent_from_ms
                && canary.last_heard_ms(silent_from_ms) < Some(silent_from_ms)
                && self.steady_peers(hosts, now_ms).is_some()
        };
        exits().any(|exit| !exit.has_lived(age_ms))
            || self.exits_stand_out(hosts, canary, now_ms)
            || exits().last().is_some_and(was_silent)
    }

    /// Whether the exits before the withdrawal count against the variant, now that the other hosts' exits are known.
    pub(super) fn has_crashed(&self, hosts: &Hosts, canary: &Host) -> bool {
        let withdrawn_ms = self.canary.withdrawn_ms;
        let from_ms = self.canary.since_ms.saturating_sub(BASELINE_MS);
        let peers = self.controls(hosts);
        // Jobs, and hosts that an autoscaler removed long before, explain no exit.
        let has_other_exits = self.is_recycling(hosts)
            || peers
                .clone()
                .any(|host| host.is_up() && !host.exits_since(from_ms).is_empty())
            || self
                .fleet
                .wave(peers, withdrawn_ms.saturating_sub(self.fleet.calm_ms))
                .is_some();
        if has_other_exits {
            return self.exits_stand_out(hosts, canary, withdrawn_ms);
        }
        self.exits_on(canary, withdrawn_ms).next().is_some()
    }

    /// Up to when a canary's exits show what is usual. Those of an earlier attempt may have been crashes too.
    fn past_end_ms(&self, canary: &Host) -> u64 {
        let since_ms = self.canary.since_ms;
        let start_ms = self
            .fleet
            .tracked_ms
            .max(since_ms.saturating_sub(RECYCLING_MEMORY_MS));
        let has_past = canary.recent_uptime_ms(start_ms) > 0;
        if self.canary.attempts > 1 && has_past {
            start_ms
        } else {
            since_ms
        }
    }

    fn exits_stand_out(&self, hosts: &Hosts, canary: &Host, until_ms: u64) -> bool {
        let since_ms = self.canary.since_ms;
        let now_ms = self.fleet.now_ms;
        let own = self.fleet.lifetimes([canary]);
        let peers = self.fleet.lifetimes(self.controls(hosts));
        Exits::BOTH.into_iter().any(|kind| {
            let past = own.rate_before(kind, self.past_end_ms(canary));
            let is_early = |exit: &&Process| {
                (since_ms..=until_ms).contains(&exit.seen_ms)
                    && kind.include(exit, now_ms)
                    && !(canary.is_recycled_at(since_ms)
                        && exit.has_lived((FULL_LIFE / past.per_ms()) as u64))
            };
            let rate = ExitRate {
                exits: canary.processes.iter().filter(is_early).count() as f64,
                ..own.rate(kind, since_ms..until_ms)
            };
            // Its own past stands in for missing peers, and excuses a host that gets more traffic than they do.
            let others = peers.rate(kind, since_ms.saturating_sub(BASELINE_MS)..now_ms);
            let usual = if others.process_ms < past.process_ms / 2.0 {
                past
            } else {
                others
            };
            rate.clearly_exceeds(CANARY_FACTOR, usual)
                && rate.per_ms() > CANARY_FACTOR * past.per_ms()
                && rate.per_ms() > CANARY_FACTOR * peers.rate(kind, since_ms..until_ms).per_ms()
        })
    }
}
