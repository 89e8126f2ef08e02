//! Chooses the next membership change. Pure.
//!
//! No change is made without a reachable quorum, and none leaves the cluster without one. Only a lower voter target
//! reduces the number of failures that the cluster tolerates.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_raft_store::raft::MemberChange;

/// How long a member stays reachable, or unreachable, before that is acted on.
const STABLE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub(super) voters: usize,
    pub(super) remove_after: Duration,
}

/// One member in one round of probes.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) is_voter: bool,
    pub(super) is_reachable: bool,
    /// A learner that has the log and the events, is healthy, and was not started with `--learner`.
    pub(super) is_spare: bool,
    /// A node with another id asks to join under its name.
    pub(super) has_successor: bool,
}

#[derive(Debug)]
pub(super) struct Action<'a> {
    pub(super) member: &'a Observation,
    pub(super) change: MemberChange,
    pub(super) reason: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct Planner {
    /// By member: whether it is reachable, and for how long that has been so.
    streaks: BTreeMap<u64, (bool, Duration)>,
}

impl Planner {
    /// Time advances by `interval` for each round, so a suspended leader does not count its own absence.
    pub(super) fn on_round<'a>(
        &mut self,
        goal: Goal,
        members: &'a [Observation],
        interval: Duration,
    ) -> Option<Action<'a>> {
        let streak = |member: &Observation| match self.streaks.get(&member.id) {
            Some((was, time)) if *was == member.is_reachable => (*was, *time + interval),
            _ => (member.is_reachable, Duration::ZERO),
        };
        self.streaks = members
            .iter()
            .map(|member| (member.id, streak(member)))
            .collect();
        self.plan(goal, members)
    }

    fn plan<'a>(&self, goal: Goal, members: &'a [Observation]) -> Option<Action<'a>> {
        let is = |reachable: bool, time: Duration| {
            move |member: &&Observation| {
                self.streaks
                    .get(&member.id)
                    .is_some_and(|streak| streak.0 == reachable && streak.1 >= time)
            }
        };
        let action = |member: Option<&'a Observation>, change, reason| {
            Some(Action {
                member: member?,
                change,
                reason,
            })
        };
        let mut members = Vec::from_iter(members);
        // pennon-9 comes before pennon-10. A StatefulSet removes its highest ordinals first.
        members.sort_by_key(|member| (member.name.len(), &member.name));
        let voters = || members.iter().copied().filter(|member| member.is_voter);
        let learners = || members.iter().copied().filter(|member| !member.is_voter);
        let count = voters().count();
        if voters().filter(|member| member.is_reachable).count() <= count / 2 {
            return None;
        }
        let gone = learners().find(is(false, goal.remove_after));
        // Removing a dead voter costs no tolerance, and frees its name for the successor to join as a learner.
        let replaced = voters()
            .filter(is(false, STABLE))
            .find(|member| member.has_successor);
        let dead = voters().find(is(false, goal.remove_after));
        let spares = Vec::from_iter(
            learners()
                .filter(is(true, STABLE))
                .filter(|member| member.is_spare),
        );
        let is_even = count.is_multiple_of(2);
        if gone.is_some() {
            action(gone, MemberChange::Remove, "the learner is gone")
        } else if replaced.is_some() {
            action(
                replaced,
                MemberChange::Remove,
                "a node with a new data directory has its name",
            )
        } else if count > goal.voters {
            let highest = voters()
                .next_back()
                .filter(|_| voters().all(|member| is(true, STABLE)(&member)));
            action(
                voters().rfind(is(false, STABLE)).or(highest),
                MemberChange::Demote,
                "more voters than the target",
            )
        } else if dead.is_some() && (is_even || !spares.is_empty()) {
            // Before any promotion: if a spare's idle disk turns out to hang, the sound voters are still a majority.
            action(dead, MemberChange::Demote, "the voter is gone")
        } else if count < goal.voters && spares.len() >= if is_even { 1 } else { 2 } {
            action(
                spares.first().copied(),
                MemberChange::Promote,
                "fewer voters than the target",
            )
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One letter a member. V: voter, S: spare, L: learner, R: replaced voter. Lowercase: unreachable.
    fn cluster(letters: &str) -> Vec<Observation> {
        let member = |(id, letter): (u64, char)| Observation {
            id,
            name: format!("n{}", id + 8),
            is_voter: "VvRr".contains(letter),
            is_reachable: letter.is_uppercase(),
            is_spare: letter == 'S',
            has_successor: "Rr".contains(letter),
        };
        (0..).zip(letters.chars()).map(member).collect()
    }

    fn tolerance(members: &[Observation]) -> i64 {
        let voters = || members.iter().filter(|member| member.is_voter);
        voters().filter(|member| member.is_reachable).count() as i64
            - (voters().count() as i64 / 2 + 1)
    }

    /// Runs for some seconds, checking each step, and returns the changes.
    fn run(letters: &str, voters: usize, seconds: u32) -> String {
        let (mut planner, mut members, mut done) =
            (Planner::default(), cluster(letters), Vec::new());
        let goal = Goal {
            voters,
            remove_after: 30 * SECOND,
        };
        for _ in 0..=seconds {
            let before = members.clone();
            let Some(Action { member, change, .. }) = planner.on_round(goal, &before, SECOND)
            else {
                continue;
            };
            let at = members.iter().position(|one| one.id == member.id).unwrap();
            match change {
                MemberChange::Remove => drop(members.remove(at)),
                _ => {
                    (members[at].is_voter, members[at].is_spare) = (
                        change == MemberChange::Promote,
                        member.is_voter && member.is_reachable,
                    )
                }
            }
            assert!(
                tolerance(&before) >= 0,
                "{letters}: a change without quorum"
            );
            assert!(
                tolerance(&members) >= tolerance(&before).min(voters as i64 / 2),
                "{letters}: {change:?} of {}",
                member.id
            );
            done.push(format!("{change:?} {}", member.id));
        }
        done.join(", ")
    }

    #[test]
    fn membership_converges_on_the_target() {
        for (letters, voters, seconds, expected) in [
            ("VVVSS", 5, 4, ""),
            ("VVVSS", 5, 9, "Promote 3, Promote 4"),
            ("VVVSL", 5, 99, ""),
            ("VVVVV", 3, 99, "Demote 4, Demote 3"),
            ("vVVVV", 3, 9, "Demote 0, Demote 4"),
            ("VVVvv", 3, 99, "Demote 4, Demote 3, Remove 3, Remove 4"),
            ("VVr", 3, 4, ""),
            ("VVr", 3, 5, "Remove 2"),
            ("VVR", 3, 99, ""),
            ("Vrr", 3, 99, ""),
            ("VVS", 3, 5, "Promote 2"),
            ("VVv", 3, 99, ""),
            ("VVvS", 3, 29, ""),
            ("VVvS", 3, 99, "Demote 2, Remove 2, Promote 3"),
            ("VVvS", 5, 99, "Demote 2, Remove 2, Promote 3"),
            ("VVVl", 3, 29, ""),
            ("VVVl", 3, 30, "Remove 3"),
        ] {
            assert_eq!(
                run(letters, voters, seconds),
                expected,
                "{letters} toward {voters} for {seconds} s"
            );
        }
    }

    #[test]
    fn a_member_that_responds_again_starts_its_time_anew() {
        let (mut planner, goal) = (
            Planner::default(),
            Goal {
                voters: 3,
                remove_after: 30 * SECOND,
            },
        );
        for second in 0..200 {
            let members = cluster(if second % 25 == 0 { "VVVL" } else { "VVVl" });
            assert!(planner.on_round(goal, &members, SECOND).is_none());
        }
    }

    proptest! {
        #[test]
        fn no_change_endangers_quorum_and_changes_end(letters in "V[VVvSLlRr]{0,9}", half in 0..5_usize) {
            prop_assert_eq!(run(&letters, 2 * half + 1, 100), run(&letters, 2 * half + 1, 200));
        }
    }
}
