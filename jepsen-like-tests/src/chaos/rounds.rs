//! How long a run lasts. A slow machine completes fewer operations in the planned time, and a fault may find no free node.
//! Such a run continues under further rounds of faults until it has the coverage that a verdict needs.

use std::time::Duration;

use crate::checkers::registers;
use crate::history::{Demand, Recorder};
use crate::nemesis::{Kind, Planned, Tally, schedule_all};

/// A run lasts at most this many times its planned length.
const ROUNDS_MAX: u32 = 3;

/// The faults of every round that the run may need. Each round has every kind.
pub(super) fn schedule(seed: u64, length: Duration, kinds: &[Kind]) -> Vec<Planned> {
    let mut planned = Vec::new();
    for round in 0..ROUNDS_MAX {
        let earlier = planned.len() as u64;
        let faults = schedule_all(seed.wrapping_add(round.into()), length, kinds);
        planned.extend(faults.into_iter().map(|fault| Planned {
            number: fault.number + earlier,
            begins: fault.begins + length * round,
            ..fault
        }));
    }
    planned.sort_by_key(|fault| fault.begins);
    planned
}

/// Whether the faults end now. `missing` is what [`missing`] returns.
pub(super) fn is_over(elapsed: Duration, length: Duration, missing: &[&str]) -> bool {
    elapsed >= length * ROUNDS_MAX || (elapsed >= length && missing.is_empty())
}

/// What the run still lacks: register operations, and the kinds of faults that have not acted.
/// The other workloads are not counted. In a run that has registers, they reach their minimums first.
pub(super) fn missing<'a>(demand: &'a Demand, recorder: &Recorder, tally: &Tally) -> Vec<&'a str> {
    let mut missing = Vec::new();
    if !registers::has_enough(&recorder.operations(), demand.into()) {
        missing.push("register operations");
    }
    let kinds = demand.faults.iter().map(String::as_str);
    missing.extend(kinds.filter(|kind| !tally.has_acted(kind)));
    missing
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::history::{Action, Operation, Outcome};

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn the_first_round_is_the_schedule_of_the_seed() {
        let first = schedule_all(32, MINUTE, Kind::ALL);
        assert_eq!(schedule(32, MINUTE, Kind::ALL)[..first.len()], first);
    }

    #[test]
    fn each_round_has_every_kind() {
        let planned = schedule(32, MINUTE, Kind::ALL);
        for round in 0..ROUNDS_MAX {
            let times = MINUTE * round..MINUTE * (round + 1);
            let faults = planned.iter().filter(|fault| times.contains(&fault.begins));
            let kinds = BTreeSet::from_iter(faults.map(|fault| fault.kind));
            assert_eq!(kinds.len(), Kind::ALL.len(), "round {round}");
        }
    }

    #[test]
    fn each_fault_has_its_own_number() {
        let planned = schedule(32, MINUTE, Kind::ALL);
        let numbers = BTreeSet::from_iter(planned.iter().map(|fault| fault.number));
        assert_eq!(numbers.len(), planned.len());
    }

    #[test]
    fn a_run_continues_only_while_it_lacks_coverage_and_has_rounds_left() {
        let cases: [(u64, &[&str], bool); 6] = [
            (59, &[], false),
            (60, &[], true),
            (60, &["register operations"], false),
            (75, &[], true),
            (179, &["cpu"], false),
            (180, &["cpu"], true),
        ];
        for (seconds, missing, expected) in cases {
            let elapsed = Duration::from_secs(seconds);
            assert_eq!(is_over(elapsed, MINUTE, missing), expected, "{seconds} s");
        }
    }

    #[test]
    fn only_acknowledged_writes_count() {
        let demand = Demand {
            writes_min: 1,
            ..Demand::default()
        };
        let recorder = Recorder::default();
        let write = |outcome| {
            recorder.add(Operation {
                client: 0,
                register: "r".into(),
                action: Action::Write {
                    value: None,
                    expected: None,
                },
                invoked: 0,
                completed: 1,
                outcome,
            });
            missing(&demand, &recorder, &Tally::default())
        };
        assert_eq!(write(Outcome::Unknown), ["register operations"]);
        assert!(write(Outcome::Written { version: 1 }).is_empty());
    }

    #[test]
    fn a_fault_that_began_is_missing_until_it_acts() {
        let demand = Demand {
            faults: ["cpu", "files", "lag"].map(String::from).into(),
            ..Demand::default()
        };
        let tally = Tally {
            kinds: [("cpu", (2, 1)), ("files", (1, 0))].into(),
            ..Tally::default()
        };
        let missing = missing(&demand, &Recorder::default(), &tally);
        assert_eq!(missing, ["files", "lag"]);
    }
}
