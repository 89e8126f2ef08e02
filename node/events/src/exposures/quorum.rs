//! When enough nodes hold an event: a majority of the voters, and while votes change hands, of those before and
//! of those after. So what was accepted survives the loss of fewer than half of the disks. PURE.

use std::collections::BTreeSet;

use pennon_raft_store::raft::{MemberStatus, Vote};

/// Whether these nodes are a majority of the voters.
pub(super) fn is_majority(members: &[MemberStatus], nodes: &BTreeSet<u64>) -> bool {
    let most = |votes: fn(Vote) -> bool| {
        let voters = members.iter().filter(|member| votes(member.vote));
        let (all, have) = voters.fold((0, 0), |(all, have), member| {
            (all + 1, have + usize::from(nodes.contains(&member.id)))
        });
        have > all / 2
    };
    most(Vote::is_held) && most(Vote::stays)
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::raft::Member;

    use super::*;

    #[test]
    fn a_majority_is_one_before_and_after_a_change() {
        let members = |votes: &[Vote]| -> Vec<MemberStatus> {
            let ids = 1..;
            let votes = ids.zip(votes);
            votes
                .map(|(id, vote)| MemberStatus {
                    id,
                    vote: *vote,
                    member: Member::default(),
                    matched: Option::None,
                })
                .collect()
        };
        let is = |votes: &[Vote], nodes: &[u64]| {
            is_majority(&members(votes), &nodes.iter().copied().collect())
        };
        use Vote::{Gaining, Losing, None, Voter};
        assert!(is(&[Voter], &[1]) && !is(&[Voter], &[]) && !is(&[], &[]));
        let three = [Voter, Voter, Voter, None];
        assert!(is(&three, &[1, 3]) && !is(&three, &[2, 4]));
        assert!(!is(&[Voter, Voter], &[1]));
        // One is replaced by another: 1 and 4 are a majority after, not before.
        let changing = [Voter, Voter, Losing, Gaining];
        assert!(is(&changing, &[1, 2]));
        assert!(!is(&changing, &[1, 4]) && !is(&changing, &[1, 3]));
        assert!(is(&changing, &[1, 3, 4]));
    }
}
