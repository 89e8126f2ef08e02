//! Whether this node has copied the events that were accepted without it. Pure.
//!
//! Each accepted event is on a majority of the voters. So a node has them all once it has read a majority to the end.
//! A store that has lost events of its own needs more first: see `mending.rs`.

use std::collections::{BTreeMap, BTreeSet};

use pennon_cluster::peer::messages::EventCopy;
use pennon_raft_store::raft::MemberStatus;

use super::quorum::is_majority;

/// What this node has read since it started.
#[derive(Debug, Default)]
pub struct Progress {
    /// By member: how far its store was read, and where that ends.
    places: BTreeMap<u64, (u64, u64)>,
    /// The members that were read to the end.
    finished: BTreeSet<u64>,
    is_complete: bool,
}

impl Progress {
    pub(super) fn note(&mut self, member: u64, at: u64, end: u64) {
        self.places.insert(member, (at.min(end), end));
    }

    /// Takes a round of copying: each member that answered, and whether its end was reached.
    pub(super) fn on_round(&mut self, node: u64, members: &[MemberStatus], round: &[(u64, bool)]) {
        let votes = |id: u64| members.iter().any(|one| one.id == id && one.vote.counts());
        // A voter also reads the store of each new peer, which has nothing that it lacks.
        if self.is_complete && votes(node) {
            return;
        }
        for (member, is_finished) in round {
            match is_finished {
                true => self.finished.insert(*member),
                false => self.finished.remove(member),
            };
        }
        self.finished.insert(node);
        // This node's own store may be new, so it also finishes what it has begun.
        let is_reading = round
            .iter()
            .any(|(member, is_finished)| votes(*member) && !is_finished);
        self.is_complete = is_majority(members, &self.finished) && !is_reading;
    }

    pub fn report(&self) -> EventCopy {
        let (read, all) = self
            .places
            .values()
            .fold((0, 0), |sum, place| (sum.0 + place.0, sum.1 + place.1));
        match self.is_complete {
            true => EventCopy::Complete,
            false => EventCopy::Percent((100 * read / all.max(1)).min(99) as u8),
        }
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::raft::{Member, Vote};

    use super::*;

    /// The report of a node after these rounds, where 1, 2 and 3 vote.
    fn report(node: u64, rounds: &[&[(u64, bool)]]) -> EventCopy {
        let members = [1, 2, 3].map(|id| MemberStatus {
            id,
            vote: Vote::Voter,
            member: Member::default(),
            matched: None,
        });
        let mut progress = Progress::default();
        progress.note(2, 10, 40);
        for round in rounds {
            progress.on_round(node, &members, round);
        }
        progress.report()
    }

    #[test]
    fn a_learner_needs_a_majority_of_the_voters_and_must_keep_up() {
        let both = [(2, true), (3, true)];
        assert_eq!(report(4, &[&[(2, true)]]), EventCopy::Percent(25));
        assert_eq!(report(4, &[&both]), EventCopy::Complete);
        assert_eq!(report(4, &[&both, &[(2, false)]]), EventCopy::Percent(25));
    }

    #[test]
    fn a_voter_finishes_every_store_that_answers_and_then_stays_complete() {
        assert_eq!(report(1, &[&[]]), EventCopy::Percent(25));
        assert_eq!(
            report(1, &[&[(2, true), (3, false)]]),
            EventCopy::Percent(25)
        );
        assert_eq!(
            report(1, &[&[(2, true)], &[(3, false)]]),
            EventCopy::Complete
        );
    }
}
