//! D6: after a receipt, or after the time it names, nobody acts on an older state as if it were fresh (I5).
//!
//! A receipt says of a version who has it, who does not, and after how long no evaluator can call an
//! older state FRESH: at once when everybody who could has it. So an evaluation that began so long
//! after the receipt came and is called FRESH is made on that version or a later one, whoever made it:
//! evaluators that were cut off, came back, restarted, or were never heard of.
//!
//! A receipt also accounts for every running client that lacks its version, stale or not: by name, or in a count.
//! Exempt from that are one that says that its list is incomplete, and a client that lived through a time when most clocks
//! were wrong, since its entry can have expired.
//!
//! A receipt says "to all" only if no client that was ever served lacks its version, running or not, unless that client said
//! goodbye. Only wrong clocks exempt from that.
//!
//! Left out: whether it names too many (`node/tests/simulation/{receipts,roster}.rs`).

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Complaints, Place, Verdict};
use crate::history::{Evaluation, Fault, FaultStage, ReceiptSeen};

/// A receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    /// The version it is about.
    pub version: u64,
    /// When it was here.
    pub at: u64,
    /// After how long nobody acts on an older state as if it were fresh, as it says.
    pub settled_in: u64,
}

/// An evaluation that was called FRESH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fresh {
    /// Which process evaluated.
    pub process: u32,
    /// Before it began.
    pub began: u64,
    /// The version of the state it was made on.
    pub version: u64,
}

/// How receipts can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Called FRESH on an older state when that could not be any more.
    FreshAfterReceipt,
    /// A running client lacks the version, and the receipt neither names nor counts it.
    Forgotten,
    /// The receipt says "to all", but a client that has not said goodbye lacks the version.
    NotToAll,
}

/// The times at which the clocks of two or more nodes were far off.
pub fn wrong_clocks<'a>(faults: impl Iterator<Item = &'a Fault>) -> Vec<Range<u64>> {
    let (mut active, mut times) = (BTreeMap::new(), Vec::<Range<u64>>::new());
    for step in faults.filter(|step| matches!(&*step.kind, "clock-jump" | "clock-far")) {
        match step.stage {
            FaultStage::Asked => drop(active.insert(step.fault, step.targets.len())),
            FaultStage::Acted { .. } => {}
            FaultStage::Ended => drop(active.remove(&step.fault)),
        }
        if let Some(last) = times.last_mut() {
            last.end = last.end.min(step.at);
        }
        if active.values().sum::<usize>() >= 2 {
            times.push(step.at..u64::MAX);
        }
    }
    times
}

/// Judges the receipts of one environment against the next evaluation of each process.
pub fn check_accounted(
    receipts: &[&ReceiptSeen],
    evaluations: &[&Evaluation],
    wrong_clocks: &[Range<u64>],
) -> Verdict<Rule> {
    let mut by_process = BTreeMap::<u32, Vec<&Evaluation>>::new();
    for one in evaluations {
        by_process.entry(one.client).or_default().push(one);
    }
    for all in by_process.values_mut() {
        all.sort_by_key(|one| one.began);
    }
    let vanished = Vec::from_iter(evaluations.iter().copied().filter(|one| one.vanished));
    let mut complaints = Complaints::default();
    let mut accounted = 0;
    for receipt in receipts {
        let lacks_version = |one: &&Evaluation| one.snapshot_version < receipt.version;
        let must_remember = |since: u64| {
            let overlaps = |time: &Range<u64>| time.start < receipt.at && since < time.end;
            since < receipt.at && !wrong_clocks.iter().any(overlaps)
        };
        // A process never goes back, so its next evaluation shows what it had at most.
        let running = by_process.values().filter_map(|all| {
            all.get(all.partition_point(|one| one.began <= receipt.at))
                .copied()
        });
        if receipt.to_all {
            let ended = vanished
                .iter()
                .copied()
                .filter(|one| one.began <= receipt.at);
            let lagging = running.clone().chain(ended).filter(lacks_version);
            for one in lagging.filter(|one| one.served.is_some_and(must_remember)) {
                let why = format!(
                    "process {} {} says \"to all\"",
                    one.client,
                    contrast(one, receipt)
                );
                complaints.add_at(Place::at(one.client, one.began), Rule::NotToAll, why);
            }
        }
        if receipt.may_omit {
            continue;
        }
        let mut counted = receipt.counted;
        for next in running.filter(lacks_version) {
            let Some((id, _)) = next
                .known
                .as_ref()
                .filter(|(_, since)| must_remember(*since))
            else {
                continue;
            };
            accounted += 1;
            if receipt.laggards.contains(id) {
                continue;
            }
            if counted == 0 {
                let why = format!("{id} {} leaves it out", contrast(next, receipt));
                complaints.add_at(Place::at(next.client, next.began), Rule::Forgotten, why);
            }
            counted = counted.saturating_sub(1);
        }
    }
    complaints.verdict(|| {
        let exempt = receipts.iter().filter(|one| one.may_omit).count();
        let to_all = receipts.iter().filter(|one| one.to_all).count();
        Verdict::Valid(format!(
            "{accounted} times a lagging client was accounted for, \
             {exempt} lists said to be incomplete, {to_all} receipts said \"to all\""
        ))
    })
}

fn contrast(evaluation: &Evaluation, receipt: &ReceiptSeen) -> String {
    format!(
        "serves version {} at {} ms, but the receipt of version {} at {} ms",
        evaluation.snapshot_version,
        ms(evaluation.began),
        receipt.version,
        ms(receipt.at)
    )
}

/// Judges FRESH evaluations against the receipts of their environment. The history shows too little
/// without so many receipts of which the time was over while somebody evaluated.
pub fn check(receipts: &[Received], evaluations: &[Fresh], receipts_min: usize) -> Verdict<Rule> {
    let mut settled: Vec<(u64, Received)> = receipts
        .iter()
        .map(|receipt| (receipt.at.saturating_add(receipt.settled_in), *receipt))
        .collect();
    settled.sort_by_key(|(from, _)| *from);
    // The newest version that is settled from each of them on, and by which receipt.
    let newest = settled.iter().scan(None, |newest, (_, receipt)| {
        let before: Option<Received> = *newest;
        *newest = Some(match before {
            Some(before) if before.version >= receipt.version => before,
            _ => *receipt,
        });
        *newest
    });
    let newest: Vec<Received> = newest.collect();
    let mut complaints = Complaints::default();
    for one in evaluations {
        let over = settled.partition_point(|(from, _)| *from <= one.began);
        let Some(receipt) = over.checked_sub(1).map(|last| newest[last]) else {
            continue;
        };
        if one.version < receipt.version {
            let (process, began, version) = (one.process, ms(one.began), one.version);
            let (wanted, at, settled_in) =
                (receipt.version, ms(receipt.at), ms(receipt.settled_in));
            complaints.add_at(
                Place::at(one.process, one.began),
                Rule::FreshAfterReceipt, // I5
                format!(
                    "process {process}, at {began} ms: FRESH at version {version}, but a receipt \
                     of {at} ms says that {settled_in} ms later nobody acts on less than {wanted}"
                ),
            );
        }
    }
    let judged = outlived(receipts, evaluations);
    let at_once = receipts.iter().filter(|one| one.settled_in == 0).count();
    complaints.verdict(|| match judged >= receipts_min.max(1) {
        true => Verdict::Valid(format!(
            "{} FRESH evaluations beside {judged} receipts, {at_once} of which named no time",
            evaluations.len()
        )),
        false => Verdict::Unknown(format!(
            "of {judged} receipts the time was over while somebody evaluated; {} are needed",
            receipts_min.max(1)
        )),
    })
}

/// Counts the receipts of which the time was over while somebody evaluated.
pub fn outlived(receipts: &[Received], evaluations: &[Fresh]) -> usize {
    let last = evaluations.iter().map(|one| one.began).max();
    let over = |receipt: &&Received| {
        last.is_some_and(|last| receipt.at.saturating_add(receipt.settled_in) <= last)
    };
    receipts.iter().filter(over).count()
}

fn ms(ns: u64) -> u64 {
    ns / 1_000_000
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn receipt(version: u64, at: u64, settled_in: u64) -> Received {
        Received {
            version,
            at,
            settled_in,
        }
    }

    fn fresh(began: u64, version: u64) -> Fresh {
        Fresh {
            process: 1,
            began,
            version,
        }
    }

    /// A late receipt of an earlier version, one that names a time, one that names none.
    fn judge(evaluations: &[Fresh]) -> Verdict<Rule> {
        let receipts = [
            receipt(7, 1_000, 500),
            receipt(5, 1_200, 0),
            receipt(9, 3_000, 0),
        ];
        check(&receipts, evaluations, 1)
    }

    #[test]
    fn until_a_receipt_is_settled_anybody_may_be_behind() {
        let behind = [
            fresh(1_199, 4),
            fresh(1_200, 5),
            fresh(1_499, 6),
            fresh(1_500, 7),
            fresh(2_999, 8),
            fresh(3_000, 9),
        ];
        assert!(judge(&behind).is_valid());
    }

    #[test]
    fn after_that_nobody_may() {
        for late in [
            fresh(1_200, 4),
            fresh(1_500, 6),
            fresh(2_999, 5),
            fresh(9_000, 8),
        ] {
            let verdict = judge(&[fresh(1_000, 1), late]);
            assert!(
                matches!(&verdict, Verdict::Invalid(c) if c.name(Rule::FreshAfterReceipt)),
                "{late:?}: {verdict:?}"
            );
        }
    }

    /// A known client that serves version 6 after the receipt of [`broken_rules`].
    fn stale() -> Evaluation {
        Evaluation {
            began: 200,
            client: 1,
            environment: "e".into(),
            flag: "f".into(),
            subject: "ada".into(),
            snapshot_version: 6,
            config_version: 6,
            variant: None,
            value: None,
            reason: "STALE".into(),
            fresh: false,
            age: None,
            known: Some(("web".into(), 20)),
            served: Some(10),
            vanished: false,
        }
    }

    /// Judges a receipt of version 7 at time 100.
    fn broken_rules(
        mut said: Value,
        evaluations: &[Evaluation],
        wrong_clocks: Option<Range<u64>>,
    ) -> Vec<Rule> {
        said["complete"] = json!(true);
        said["settled_in_ms"] = json!(0);
        let receipt = ReceiptSeen::read(100, 0, "e".into(), 7, &said).unwrap();
        let evaluations = Vec::from_iter(evaluations);
        let verdict = check_accounted(&[&receipt], &evaluations, wrong_clocks.as_slice());
        let mut rules = vec![Rule::Forgotten, Rule::NotToAll];
        rules.retain(|rule| matches!(&verdict, Verdict::Invalid(all) if all.name(*rule)));
        rules
    }

    fn to_all() -> Value {
        json!({"to_all": true})
    }

    #[test]
    fn no_name_count_or_incomplete_list_excuses_to_all() {
        for absent in [
            json!({"clients": [{"id": "web"}]}),
            json!({"probably_exited": 1}),
            json!({"forgotten": 1}),
            json!({"incomplete": true}),
        ] {
            let said = json!({"to_all": true, "absent": absent});
            assert_eq!(broken_rules(said, &[stale()], None), [Rule::NotToAll]);
        }
    }

    #[test]
    fn to_all_covers_a_client_from_when_it_is_served() {
        for (served, expected) in [
            (Some(99), vec![Rule::NotToAll]),
            (Some(101), vec![]),
            (None, vec![]),
        ] {
            let new = Evaluation {
                known: None,
                served,
                ..stale()
            };
            assert_eq!(broken_rules(to_all(), &[new], None), expected);
        }
    }

    #[test]
    fn to_all_covers_a_process_that_ended_without_a_goodbye() {
        for (vanished, snapshot_version, expected) in [
            (true, 6, vec![Rule::NotToAll]),
            (true, 7, vec![]),
            (false, 6, vec![]),
        ] {
            let last = Evaluation {
                began: 50,
                vanished,
                snapshot_version,
                ..stale()
            };
            let restarted = Evaluation {
                snapshot_version: 7,
                ..stale()
            };
            assert_eq!(broken_rules(to_all(), &[last, restarted], None), expected);
        }
    }

    #[test]
    fn a_client_that_catches_up_just_after_the_receipt_is_not_exempt() {
        let history = [(101, 6), (102, 7)].map(|(began, snapshot_version)| Evaluation {
            began,
            snapshot_version,
            ..stale()
        });
        assert_eq!(
            broken_rules(to_all(), &history, None),
            [Rule::Forgotten, Rule::NotToAll]
        );
    }

    #[test]
    fn each_count_accounts_for_only_so_many_clients() {
        let two = [1, 2].map(|client| Evaluation { client, ..stale() });
        for absent in [
            json!({"probably_exited": 1}),
            json!({"closed_without_goodbye": {"shop": 1}}),
            json!({"closed_without_goodbye": {"shop": 1}, "probably_exited": 1}),
            json!({"unknown_refused": 1}),
            json!({"unconfirmed": 1}),
            json!({"forgotten": 1}),
        ] {
            let said = json!({"absent": absent});
            assert_eq!(broken_rules(said.clone(), &two[..1], None), []);
            assert_eq!(broken_rules(said, &two, None), [Rule::Forgotten]);
        }
    }

    #[test]
    fn a_missing_member_is_no_exemption() {
        let said = json!({"absent": {"missing_members": ["n1"]}});
        assert_eq!(broken_rules(said, &[stale()], None), [Rule::Forgotten]);
    }

    #[test]
    fn wrong_clocks_exempt_only_a_client_that_lived_through_them() {
        assert_eq!(broken_rules(to_all(), &[stale()], Some(30..40)), []);
        for time in [0..5, 150..160] {
            assert_eq!(
                broken_rules(to_all(), &[stale()], Some(time)),
                [Rule::Forgotten, Rule::NotToAll]
            );
        }
    }

    #[test]
    fn clocks_count_as_wrong_only_while_two_are() {
        let step = |at, fault, targets: &[&str], stage| Fault {
            at,
            fault,
            kind: "clock-jump".into(),
            targets: targets.iter().map(|name| (*name).into()).collect(),
            stage,
        };
        let steps = [
            step(1, 1, &["n1"], FaultStage::Asked),
            step(2, 2, &["n2"], FaultStage::Asked),
            step(3, 1, &[], FaultStage::Ended),
            step(4, 2, &[], FaultStage::Ended),
            step(5, 3, &["n1", "n3"], FaultStage::Asked),
        ];
        assert_eq!(wrong_clocks(steps.iter()), [2..3, 5..u64::MAX]);
    }

    #[test]
    fn receipts_that_nobody_outlived_show_nothing() {
        assert!(judge(&[fresh(1_199, 4)]).is_unknown());
        assert!(check(&[], &[fresh(9_000, 8)], 0).is_unknown());
        let two = [receipt(7, 1_000, 500), receipt(9, 3_000, 0)];
        assert!(check(&two, &[fresh(2_000, 7)], 2).is_unknown());
    }
}
