//! I16: while a majority of the voters is sound and fully connected, a kill switch reaches every streaming client in time,
//! and the leader stays.
//!
//! This judges the time during a fault. [`liveness`](super::liveness) judges the time after it.

use super::{Complaints, Place, Verdict};
use crate::history::{Event, LastingFault};

const MILLISECOND: u64 = 1_000_000;

/// The bound with fast disks, in milliseconds.
const BOUND_MS: u64 = 5_000;

/// The syncs that the bound allows for. An election and the kill switch's own write take about six. The voters may first
/// wait for a vote of their own, and an election can be lost.
const SYNCS_MAX: u64 = 20;

/// How the guarantee can be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A kill switch was not acknowledged and delivered within the bound.
    Late,
    /// A leader was elected after the cluster had had its time to settle.
    LeaderChanged,
}

/// The longest that a kill switch may take, in milliseconds, if each sync takes `sync_ms`.
pub fn bound_ms(sync_ms: u64) -> u64 {
    BOUND_MS + SYNCS_MAX * sync_ms
}

/// The kill switch that waited longest during a fault: when it was sent, and for how long it waited until it was
/// delivered or the fault ended.
pub fn longest_wait(fault: &LastingFault) -> Option<(u64, u64)> {
    let waits = fault.kill_switches.iter().map(|one| {
        // Waiting before the fault belongs to the previous one, and an answer after it may be due to the healing.
        let from = one.sent.max(fault.from);
        let until = one.delivered.unwrap_or(u64::MAX).min(fault.until);
        (from, until.saturating_sub(from))
    });
    waits.max_by_key(|(_, waited)| *waited)
}

/// Judges each lasting fault of a history.
pub fn check(events: &[Event]) -> Verdict<Rule> {
    let faults = events.iter().filter_map(|event| match event {
        Event::Lasting(fault) => Some(fault),
        _ => None,
    });
    let faults: Vec<&LastingFault> = faults.collect();
    let mut complaints = Complaints::default();
    for fault in &faults {
        check_fault(fault, &mut complaints);
    }
    complaints.verdict(|| {
        if let Some(fault) = faults.iter().find(|fault| !is_covered(fault)) {
            let what = &fault.what;
            return Verdict::Unknown(format!("too little was seen during {what}"));
        }
        let waits = faults.iter().filter_map(|fault| longest_wait(fault));
        match waits.map(|(_, waited)| waited).max() {
            Some(longest) => Verdict::Valid(format!(
                "{} lasting faults, the slowest kill switch {} ms",
                faults.len(),
                longest / MILLISECOND
            )),
            None => Verdict::Unknown("no fault lasted".to_owned()),
        }
    })
}

fn check_fault(fault: &LastingFault, complaints: &mut Complaints<Rule>) {
    let bound = bound_ms(fault.sync_ms) * MILLISECOND;
    if let Some((sent, waited)) = longest_wait(fault).filter(|(_, waited)| *waited > bound) {
        let mut sent_by_then = fault.kill_switches.iter().filter(|one| one.sent <= sent);
        let acknowledged = match sent_by_then.next_back().and_then(|one| one.acknowledged) {
            Some(at) => format!("acknowledged at {} ms", at / MILLISECOND),
            None => "never acknowledged".to_owned(),
        };
        let what = format!(
            "during {}, the kill switch of {} ms ({acknowledged}) waited {} ms; the bound is {} ms",
            fault.what,
            sent / MILLISECOND,
            waited / MILLISECOND,
            bound / MILLISECOND
        );
        complaints.add_at(Place::at(0, sent), Rule::Late, what);
    }
    // A fault can take any time to stop the leader, as a frozen volume does. So the first election may come late,
    // and the time to settle counts from it.
    let during = |at: &&u64| (fault.from..=fault.until).contains(at);
    let elections = || fault.elections.iter().filter(during);
    let Some(first) = elections().min() else {
        return;
    };
    if let Some(late) = elections().find(|at| **at > first + bound) {
        let what = format!(
            "during {}, leaders were elected at {} ms and again at {} ms",
            fault.what,
            first / MILLISECOND,
            late / MILLISECOND
        );
        complaints.add_at(Place::at(0, *late), Rule::LeaderChanged, what);
    }
}

/// Whether the fault outlasted the bound, and a kill switch succeeded during it.
fn is_covered(fault: &LastingFault) -> bool {
    let lasted = fault.until.saturating_sub(fault.from);
    let has_success = fault
        .kill_switches
        .iter()
        .any(|one| one.sent >= fault.from && one.delivered.is_some_and(|at| at <= fault.until));
    has_success && lasted > bound_ms(fault.sync_ms) * MILLISECOND
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::KillSwitchSent;

    const S: u64 = 1_000_000_000;

    /// A fault from second 10 to second 70, with kill switches as pairs of seconds.
    fn fault(switches: &[(u64, Option<u64>)], elections: &[u64]) -> LastingFault {
        let switches = switches.iter().map(|(sent, acknowledged)| KillSwitchSent {
            sent: sent * S,
            acknowledged: acknowledged.map(|at| at * S),
            delivered: acknowledged.map(|at| at * S),
        });
        LastingFault {
            what: "a test".into(),
            from: 10 * S,
            until: 70 * S,
            sync_ms: 0,
            kill_switches: switches.collect(),
            elections: elections.iter().map(|at| at * S).collect(),
        }
    }

    fn verdict(fault: LastingFault) -> Verdict<Rule> {
        check(&[Event::Lasting(fault)])
    }

    fn breaks(fault: LastingFault, rule: Rule) -> bool {
        matches!(verdict(fault), Verdict::Invalid(complaints) if complaints.name(rule))
    }

    #[test]
    fn a_kill_switch_within_the_bound_is_valid() {
        assert!(verdict(fault(&[(11, Some(16)), (65, None)], &[14])).is_valid());
    }

    #[test]
    fn a_late_or_missing_acknowledgement_is_invalid() {
        for acknowledged in [Some(17), Some(71), None] {
            assert!(breaks(fault(&[(11, acknowledged)], &[]), Rule::Late));
        }
    }

    #[test]
    fn an_acknowledgement_without_delivery_is_invalid() {
        let mut fault = fault(&[(11, Some(12))], &[]);
        fault.kill_switches[0].delivered = None;
        assert!(breaks(fault, Rule::Late));
    }

    #[test]
    fn the_bound_grows_with_the_time_of_a_sync() {
        let mut slow = fault(&[(11, Some(30))], &[]);
        slow.sync_ms = 1_000;
        assert!(verdict(slow).is_valid());
    }

    #[test]
    fn elections_that_continue_are_invalid() {
        let switches = [(11, Some(12))];
        assert!(verdict(fault(&switches, &[40, 45])).is_valid());
        assert!(breaks(fault(&switches, &[14, 40]), Rule::LeaderChanged));
    }

    #[test]
    fn a_short_or_untried_fault_is_unknown() {
        let mut short = fault(&[(11, Some(12))], &[]);
        short.until = 14 * S;
        assert!(verdict(short).is_unknown());
        assert!(verdict(fault(&[], &[])).is_unknown());
    }
}
