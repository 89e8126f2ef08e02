//! Bounds a member's receipt report, however many clients lag.
//!
//! A report that would name too many clients is sent in pages, in the order of their keys. All members' pages are cut at
//! the same key, so that everything known of one client is merged together, and each page gives an exact result for its clients.

use pennon_raft_store::tail::Field;

use super::Heard;
use crate::protocol::clients::{ClientKey, ClientList};
use crate::protocol::messages::{Tally, TallyQuery};

/// In a query: the first key of the page.
pub(super) const FROM: Field<ClientKey> = Field::new("from");
/// In a report that was cut: the first key of the next page.
pub(super) const NEXT: Field<ClientKey> = Field::new("next");

/// The entries of one page.
pub(super) const ENTRIES_MAX: usize = 2_000;

/// The smallest key.
pub(super) fn first() -> ClientKey {
    ClientKey::plain("")
}

/// Asks for the first page of a summary.
pub(super) fn first_query() -> TallyQuery {
    let mut query = TallyQuery::default();
    query.tail.set(&FROM, &first());
    query
}

/// Reduces a member's report to the page that begins at `from`.
pub(super) fn cut(tally: &mut Tally, from: &ClientKey) {
    let report = &mut tally.said.count;
    let remembered = tally.remembered.iter_mut().map(|(_, list)| list);
    let lost = tally.lost.iter_mut().map(|(_, list, _)| list);
    let mut lists: Vec<&mut ClientList> = remembered.chain(lost).collect();
    report.clients.retain(|one| one.key >= *from);
    for list in &mut lists {
        list.clients.retain(|key| key >= from);
    }
    let mut keys = Vec::from_iter(report.clients.iter().map(|one| &one.key));
    keys.extend(lists.iter().flat_map(|list| &list.clients));
    if keys.len() <= ENTRIES_MAX {
        return;
    }
    let (_, next, _) = keys.select_nth_unstable(ENTRIES_MAX);
    // A key is once in each list, and there are far fewer lists than entries in a page.
    debug_assert!(*next > from);
    let next = (*next).clone();
    report.clients.retain(|one| one.key < next);
    for list in lists {
        list.clients.retain(|key| *key < next);
    }
    tally.tail.set(&NEXT, &next);
}

/// Cuts all members' pages where the shortest ends. Returns the first key of the next page, if there is one.
pub(super) fn align(heard: &mut [Heard], from: &ClientKey) -> Option<ClientKey> {
    let ends = heard.iter().filter_map(|member| member.next.as_ref());
    let next = ends.min().cloned();
    let is_in_page = |key: &ClientKey| key >= from && next.as_ref().is_none_or(|next| key < next);
    for member in heard {
        // These may be this node's own copies, which are whole.
        member.remembered.clients.retain(is_in_page);
        member.lost.present.clients.retain(is_in_page);
        if let Some(said) = &mut member.said {
            said.count.clients.retain(|one| is_in_page(&one.key));
        }
    }
    next
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pennon_cluster::peer::calls::Call;
    use pennon_evaluator::Version;

    use super::super::{Delivery, Lost, merge};
    use super::*;
    use crate::protocol::calls::TallyCall;
    use crate::protocol::clients::{ClientReport, Report};
    use crate::protocol::messages::Said;

    const BOUND: u64 = 10_000;

    /// Every process has the same client id, as replicas often do.
    fn key(n: usize) -> ClientKey {
        ClientKey::new("shop", Some(&format!("{n:032}")))
    }

    fn version() -> Version {
        Version::new(7).unwrap()
    }

    fn tally(clients: impl Iterator<Item = (usize, bool, bool)>) -> Tally {
        let client = |(n, connected, has_it): (usize, bool, bool)| ClientReport {
            key: key(n),
            version: if has_it { version() } else { Version::ZERO },
            connected,
            seen_ms: 0,
            has_ended: false,
            unreadable: Version::ZERO,
        };
        let count = Report {
            clients: clients.map(client).collect(),
            ..Report::default()
        };
        Tally {
            said: Said {
                applied: true,
                count,
            },
            counted: None,
            remembered: Vec::new(),
            lost: Vec::new(),
            tail: Default::default(),
        }
    }

    fn list(clients: impl Iterator<Item = usize>) -> ClientList {
        ClientList {
            clients: clients.map(key).collect(),
            bound_ms: BOUND,
        }
    }

    fn heard(name: &str, tally: Option<Tally>, remembered: ClientList) -> Heard {
        Heard {
            name: name.into(),
            next: tally.as_ref().and_then(|tally| tally.tail.get(&NEXT)),
            said: tally.map(|tally| tally.said),
            counted: None,
            at: Duration::ZERO,
            remembered,
            lost: Lost::default(),
            relays: Vec::new(),
            roster_position: None,
        }
    }

    #[test]
    fn a_report_does_not_grow_with_the_laggards_or_the_lists_that_it_carries() {
        for clients in [10_000, 100_000] {
            let mut tally = tally((0..clients).map(|n| (n, true, false)));
            tally.remembered.push((2, list(0..clients)));
            tally.lost.push((3, list(0..clients), 0));
            cut(&mut tally, &first());
            let named = tally.said.count.clients.len();
            assert_eq!(tally.tail.get(&NEXT), Some(key(named)));
            let bytes = TallyCall::encode_response(tally).unwrap().len();
            assert!(bytes < ENTRIES_MAX * 70, "{bytes}");
        }
    }

    #[test]
    fn pages_give_the_same_result_as_whole_reports() {
        // Some of the first member's receipts reached the second. Half of a dead member's clients moved to the second.
        let streams = tally((0..7_000).map(|n| (n, true, n % 3 == 0)));
        let receipts = (0..7_000).step_by(2).map(|n| (n, false, true));
        let moved = (7_000..10_000).step_by(2).map(|n| (n, true, n % 4 == 0));
        let receipts = tally(receipts.chain(moved));
        let ask = |from: Option<&ClientKey>| {
            let page = |mut tally: Tally| {
                from.inspect(|from| cut(&mut tally, from));
                Some(tally)
            };
            [
                heard("n1", page(streams.clone()), ClientList::default()),
                heard("n2", page(receipts.clone()), ClientList::default()),
                heard("n3", None, list(7_000..10_000)),
            ]
        };
        let merged = |heard: &[Heard]| merge(&"e".parse().unwrap(), version(), heard, BOUND, BOUND);
        let (mut paged, mut pages) = (Delivery::default(), 0);
        let mut next = Some(first());
        while let Some(from) = next {
            let mut heard = ask(Some(&from));
            next = align(&mut heard, &from);
            paged.add(merged(&heard));
            pages += 1;
        }
        paged.laggards.sort_by_key(|one| one.lag);
        assert_eq!(pages, 4);
        assert_eq!(paged, merged(&ask(None)));
    }
}
