//! The order in which voters stand to replace a leader. Each computes it from its own poll.

use std::cmp::Reverse;

use crate::peer::messages::Judgement;

/// The place of `node` among the successors, from 0. `None` if it must not stand.
///
/// `judgements` has the voters that answered, including `node`. Among equal logs, the lowest id from `first_id` on goes first.
pub(super) fn place(
    node: u64,
    judgements: &[(u64, Judgement)],
    voters: usize,
    first_id: u64,
) -> Option<u32> {
    debug_assert!(judgements.len() < voters, "the leader is not asked");
    let majority = voters / 2 + 1;
    let (_, own) = judgements.iter().find(|(id, _)| *id == node)?;
    let agreeing = judgements.iter().filter(|(_, one)| one.gone).count();
    if !own.gone || agreeing < majority {
        return None;
    }
    // A voter with a longer log refuses its vote. To stand without a majority would end the leader's term, and elect nobody.
    let would_vote = judgements.iter().filter(|(_, one)| one.last <= own.last);
    if would_vote.count() < majority {
        return None;
    }
    // Voters that do not agree count too. One may have started its election just before it answered, and all voters
    // must arrive at the same order.
    let rank = |id: u64, one: &Judgement| (one.last, Reverse(id.wrapping_sub(first_id)));
    let ahead = judgements
        .iter()
        .filter(|(id, one)| rank(*id, one) > rank(node, own));
    Some(ahead.count() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The places of voters 1, 2 and so on, given whether each agrees and the index of its last entry.
    fn places(answers: &[(bool, u64)], voters: usize, first_id: u64) -> Vec<Option<u32>> {
        let judgement = |(gone, index): &(bool, u64)| Judgement {
            gone: *gone,
            last: Some((1, *index)),
        };
        let judgements = Vec::from_iter((1..).zip(answers.iter().map(judgement)));
        let ids = judgements.iter().map(|(id, _)| *id);
        ids.map(|id| place(id, &judgements, voters, first_id))
            .collect()
    }

    #[test]
    fn nobody_stands_without_a_majority_of_all_voters() {
        assert_eq!(places(&[(true, 5), (false, 5)], 3, 0), [None, None]);
        assert_eq!(places(&[(true, 5), (true, 5)], 5, 0), [None, None]);
    }

    #[test]
    fn the_longest_log_goes_first_and_one_that_cannot_win_never_stands() {
        let answers = [(true, 4), (true, 5), (true, 6), (true, 5)];
        assert_eq!(places(&answers, 5, 0), [None, Some(1), Some(0), Some(2)]);
    }

    #[test]
    fn equal_logs_take_turns_from_the_given_id() {
        let answers = [(true, 5); 4];
        assert_eq!(places(&answers, 5, 0), [0, 1, 2, 3].map(Some));
        assert_eq!(places(&answers, 5, 3), [2, 3, 0, 1].map(Some));
    }

    #[test]
    fn a_voter_that_is_already_standing_keeps_its_place() {
        let answers = [(false, 5), (true, 5), (true, 5), (true, 5)];
        assert_eq!(places(&answers, 5, 0), [None, Some(1), Some(2), Some(3)]);
    }
}
