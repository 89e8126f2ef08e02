//! Receipt reports that name only laggards, and the choice of who keeps a member's client list.
//!
//! A member with many clients counts those that have the version and names the rest. A laggard there may have its
//! receipt or its new stream elsewhere, so all members are asked once more, about those names.

use std::collections::BTreeSet;

use pennon_evaluator::Version;

use super::Heard;
use crate::protocol::clients::{ClientReport, Report};

/// How many other members keep a member's client list, to name its clients if it dies. In a cluster of five, all do.
pub(super) const KEEPERS: usize = 4;

/// A member with no more entries sends them all, which saves the second round.
const NAMED_MAX: usize = 100;

/// With more names than this, the response may not fit one page, so all clients are asked for.
pub(super) const SUSPECTS_MAX: usize = super::pages::ENTRIES_MAX / 2;

/// The members that follow a node in the ring of sorted ids.
pub(super) fn keepers(members: &BTreeSet<u64>, node: u64) -> impl Iterator<Item = u64> {
    let ring = members.range(node..).chain(members.range(..node));
    ring.copied().filter(move |id| *id != node).take(KEEPERS)
}

/// Keeps the entries of possible laggards and of the client ids in `wanted`. Returns how many connected clients were
/// dropped, or `None` if nothing was. `bound_ms` is the longest that a client of this member stays fresh.
pub(super) fn summarize(
    count: &mut Report,
    version: Version,
    bound_ms: u64,
    wanted: &BTreeSet<String>,
) -> Option<u64> {
    if count.clients.len() <= NAMED_MAX {
        return None;
    }
    let lags =
        |one: &&ClientReport| one.version < version && (one.connected || one.seen_ms <= bound_ms);
    let lagging: BTreeSet<String> = count
        .clients
        .iter()
        .filter(lags)
        .map(|one| one.key.id().to_owned())
        .collect();
    let mut counted = 0;
    count.clients.retain(|one| {
        let is_named = [&lagging, wanted]
            .iter()
            .any(|ids| ids.contains(one.key.id()));
        counted += u64::from(!is_named && one.connected);
        is_named
    });
    Some(counted)
}

/// The client ids that could be laggards, going by what was heard so far.
pub(super) fn suspects(heard: &[Heard], version: Version) -> BTreeSet<String> {
    let keys = heard.iter().flat_map(|member| {
        let named = member.said.iter().flat_map(|said| &said.count.clients);
        let lagging = named
            .filter(move |one| one.version < version)
            .map(|one| &one.key);
        let lost = member
            .lost
            .present
            .clients
            .iter()
            .filter(|_| member.lost.is_recent());
        lagging.chain(&member.remembered.clients).chain(lost)
    });
    keys.map(|key| key.id().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::super::{Lost, merge};
    use super::*;
    use crate::protocol::clients::{ClientKey, ClientList};
    use crate::protocol::messages::Said;

    const BOUND: u64 = 10_000;

    #[test]
    fn each_member_has_four_keepers_and_keeps_four_lists() {
        let members = BTreeSet::from_iter((1..=100).map(|n| n * 7));
        assert_eq!(Vec::from_iter(keepers(&members, 693)), [700, 7, 14, 21]);
        let kept = members
            .iter()
            .filter(|node| keepers(&members, **node).any(|id| id == 7));
        assert_eq!(kept.count(), KEEPERS);
        assert_eq!(
            Vec::from_iter(keepers(&BTreeSet::from([1, 2, 3]), 2)),
            [3, 1]
        );
    }

    proptest! {
        /// Each client streams from at most one of three members, and may have left a receipt or an ended stream on
        /// another, or have been on a fourth that is dead.
        #[test]
        fn summaries_give_the_same_report_as_full_lists(
            clients in prop::collection::vec((0..4_usize, 0..12_u64, 0..6_usize, 0..12_u64, 0..BOUND, any::<bool>()), 600)
        ) {
            let (version, mut lists) = (Version::new(1).unwrap(), vec![BTreeMap::new(); 6]);
            for (n, (home, acknowledged, other, left, seen_ms, has_instance)) in clients.into_iter().enumerate() {
                let id = ClientKey::new(&format!("c{n}"), has_instance.then_some("i"));
                let known = |version, connected| ClientReport { key: id.clone(), has_ended: false, unreadable: Version::ZERO, version: Version::new(version).unwrap(), connected, seen_ms };
                lists[other].insert(n, known(left, false));
                lists[home].insert(n, known(acknowledged, true));
            }
            let ask = |wanted: Option<&BTreeSet<String>>| Vec::from_iter(lists.iter().take(4).enumerate().map(|(n, list)| {
                let mut count = Report { clients: list.values().cloned().collect(), ..Report::default() };
                let remembered = ClientList { clients: list.values().filter(|_| n == 3).map(|one| one.key.clone()).collect(), bound_ms: 0 };
                let counted = wanted.filter(|_| n < 3).and_then(|wanted| summarize(&mut count, version, BOUND, wanted));
                Heard { name: format!("n{n}"), said: (n < 3).then_some(Said { applied: true, count }), counted, next: None, at: Duration::ZERO, remembered, lost: Lost::default(), relays: Vec::new(), roster_position: None }
            }));
            let second = ask(Some(&suspects(&ask(Some(&BTreeSet::new())), version)));
            prop_assert!(second[0].counted > Some(0));
            let report = |heard: Vec<Heard>| merge(&"e".parse().unwrap(), version, &heard, BOUND, BOUND);
            prop_assert_eq!(report(second), report(ask(None)));
        }
    }
}
