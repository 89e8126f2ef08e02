//! Refills an event store that was damaged, deleted or truncated from the other voters, or records the loss. (I10)
//!
//! Each accepted event was on a majority of the voters. It can be missing here only if none of those was read: so only
//! while the voters that were not read, or have lost events themselves, are a majority.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use pennon_cluster::clock::Clock;
use pennon_raft_store::exposures::{Loss, LossCause};
use pennon_raft_store::raft::MemberStatus;

use super::progress::Progress;
use super::quorum::is_majority;
use super::sharing::Sharing;

/// Sets damaged files aside when there are other voters to copy from. Their intact events are kept. Returns whether it did.
pub(super) fn replace_damaged(here: &Sharing, members: &[MemberStatus]) -> bool {
    let has_peer = members
        .iter()
        .any(|one| one.id != here.node && one.vote.counts());
    let damage = here.store().ok().and_then(|store| store.damage());
    let Some(damage) = damage.filter(|_| has_peer) else {
        return false;
    };
    tracing::error!(damage, "copying the events from the other voters again");
    here.progress.send_replace(Progress::default());
    here.exposures.reopen();
    true
}

/// Follows the copy into a store that has lost events.
#[derive(Default)]
pub(super) struct Refill {
    /// The members when the loss was noticed. One that leaves afterwards may take the last copy of an event along.
    members: Option<Vec<MemberStatus>>,
}

#[derive(Debug, PartialEq, Eq)]
enum RefillVerdict {
    Complete,
    /// A voter that was not read may have the rest.
    Waiting,
    Lost,
}

impl Refill {
    /// Takes a round of copying, as [`Progress::on_round`] does. Returns whether this store still lacks events.
    pub(super) async fn on_round(
        &mut self,
        here: &Sharing,
        members: &[MemberStatus],
        round: &[(u64, bool)],
    ) -> bool {
        if here.store().is_ok_and(|store| !store.lacks_events()) {
            self.members = None;
            return false;
        }
        let read = members
            .iter()
            .filter(|one| round.contains(&(one.id, true)))
            .map(async |one| Some((one.id, here.has_own_events(one).await?)));
        let read = Vec::from_iter(join_all(read).await.into_iter().flatten());
        let before = self.members.get_or_insert_with(|| members.to_vec());
        let loss = match judge(here.node, before, members, &read) {
            RefillVerdict::Waiting => return true,
            RefillVerdict::Complete => None,
            RefillVerdict::Lost => Some(Loss::new(LossCause::Damage, 0, here.time_ms())),
        };
        let now = here.clock.monotonic();
        let settled = here.with_store(move |store| {
            loss.iter().for_each(|loss| store.record_loss(loss));
            // The node's health reports a full or failed disk.
            store.settle_loss(now).ok()?;
            if loss.is_some() {
                tracing::error!("lost events may be on no other voter; results are incomplete");
            }
            Some(())
        });
        settled.await.is_none()
    }
}

/// `read`: the members that were read to the end, and whether each has its own events.
fn judge(
    node: u64,
    before: &[MemberStatus],
    members: &[MemberStatus],
    read: &[(u64, bool)],
) -> RefillVerdict {
    let ids = before.iter().map(|one| one.id);
    let uncertain = BTreeSet::from_iter(ids.filter(|id| !read.contains(&(*id, true))));
    if !is_majority(before, &uncertain) {
        return RefillVerdict::Complete;
    }
    let is_unread = |id| id != node && read.iter().all(|(member, _)| *member != id);
    match members
        .iter()
        .any(|one| one.vote.counts() && is_unread(one.id))
    {
        true => RefillVerdict::Waiting,
        false => RefillVerdict::Lost,
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::raft::{Member, Vote};

    use super::RefillVerdict::{Complete, Lost, Waiting};
    use super::*;

    #[test]
    fn a_refill_is_complete_once_every_majority_has_a_voter_that_was_read() {
        let voters = |count| {
            Vec::from_iter((1..=count).map(|id| MemberStatus {
                id,
                vote: Vote::Voter,
                member: Member::default(),
                matched: None,
            }))
        };
        for (before, now, read, verdict) in [
            (1, 1, &[][..], Lost),
            (2, 2, &[], Waiting),
            (2, 2, &[(2, true)], Complete),
            (3, 3, &[(2, true)], Waiting),
            (3, 3, &[(2, true), (3, true)], Complete),
            (3, 3, &[(2, true), (3, false)], Lost),
            (3, 2, &[(2, true)], Lost),
            (5, 5, &[(2, true), (3, true), (4, false)], Waiting),
            (5, 5, &[(2, true), (3, true), (4, true)], Complete),
        ] {
            let found = judge(1, &voters(before), &voters(now), read);
            assert_eq!(found, verdict, "{before} voters, then {now}: {read:?}");
        }
    }
}
