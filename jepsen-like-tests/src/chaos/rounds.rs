//! How long a run lasts. A slow machine completes fewer operations in the planned time, and a fault may find no free node.
//! Such a run repeats its schedule until it has the coverage that a verdict needs. It ends only after a whole round,
//! because the schedule leaves its last faults time to finish.

use std::time::Duration;

use crate::checkers::registers;
use crate::history::{Demand, Recorder};
use crate::nemesis::{Kind, Planned, Tally, schedule_all};

/// A run lasts at most this many times its planned length.
pub(super) const ROUNDS_MAX: u32 = 3;

/// The faults of every round that the run may need.
pub(super) fn schedule(seed: u64, length: Duration, kinds: &[Kind]) -> Vec<Planned> {
    let faults = schedule_all(seed, length, kinds);
    let mut planned = Vec::new();
    for round in 0..ROUNDS_MAX {
        let earlier = planned.len() as u64;
        planned.extend(faults.iter().map(|fault| Planned {
            number: fault.number + earlier,
            begins: fault.begins + length * round,
            ..*fault
        }));
    }
    planned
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
    fn each_round_repeats_the_schedule_of_the_seed() {
        let first = schedule_all(32, MINUTE, Kind::ALL);
        let planned = schedule(32, MINUTE, Kind::ALL);
        assert_eq!(planned.len(), 3 * first.len());
        assert_eq!(planned[..first.len()], first);
        for (fault, next) in planned.iter().zip(&planned[first.len()..]) {
            assert_eq!(next.kind, fault.kind);
            assert_eq!(next.begins, fault.begins + MINUTE);
            assert_eq!(next.lasts, fault.lasts);
        }
    }

    #[test]
    fn each_fault_has_its_own_number() {
        let planned = schedule(32, MINUTE, Kind::ALL);
        let numbers = BTreeSet::from_iter(planned.iter().map(|fault| fault.number));
        assert_eq!(numbers.len(), planned.len());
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
