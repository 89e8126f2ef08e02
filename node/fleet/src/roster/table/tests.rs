use proptest::prelude::*;

use super::Presence::*;
use super::*;
use crate::protocol::clients::ClientKey;
use crate::protocol::sessions::Profile;

fn key(id: &str) -> Key {
    ("e".parse().unwrap(), ClientKey::new(id, Some("1")))
}

fn session(run: u64, began_ms: u64, presence: Presence) -> Session {
    Session::new(
        run,
        began_ms,
        presence,
        Version::new(began_ms).unwrap(),
        Profile::default(),
    )
}

#[test]
fn a_late_timeout_at_the_old_node_does_not_outrank_the_exit_at_the_new_one() {
    let mut table = RosterTable::default();
    table.put(key("a"), session(2, 20, Closed));
    let mut timed_out = session(1, 10, Silent);
    timed_out.seen_ms = 40;
    table.put(key("a"), timed_out);
    let known = table.get(&key("a")).unwrap();
    assert_eq!((known.run, known.presence, known.seen_ms), (2, Closed, 20));
    assert_eq!(known.started_ms(), 10);
}

#[test]
fn a_stream_is_remembered_from_the_time_that_its_node_was_last_alive() {
    let mut table = RosterTable::default();
    table.set_alive(1, "n1", 500);
    table.put(key("a"), session(1, 10, Streaming));
    table.put(key("b"), session(1, 10, Silent));
    table.expire(RECENT_MS + 500, 0, &Awaited::default());
    assert_eq!(
        Vec::from_iter(table.sessions().map(|(key, _)| key)),
        [&key("a")]
    );
    table.expire(RECENT_MS + 501, 0, &Awaited::default());
    assert_eq!((table.len(), table.runs.len()), (0, 0));
}

#[test]
fn deploys_do_not_displace_a_client_that_is_out_of_contact() {
    let mut table = RosterTable::default();
    table.put(key("cut off"), session(1, 1, Silent));
    for n in 0..ENDED_MAX as u64 + 5 {
        table.put(key(&n.to_string()), session(1, 10 + n, Closed));
    }
    assert_eq!(table.expire(RECENT_MS, 0, &Awaited::default()), 5);
    assert_eq!(table.len(), ENDED_MAX + 1);
    assert!(table.get(&key("cut off")).is_some() && table.get(&key("4")).is_none());
}

proptest! {
    #[test]
    fn tables_converge_and_then_exchange_nothing(
        writes in prop::collection::vec((0..2_usize, 0..4_u8, 0..5_u64, 0..6_usize), 0..40)
    ) {
        let mut tables = [RosterTable::default(), RosterTable::default()];
        for (node, id, began_ms, presence) in writes {
            let presence = [Remote, Polling, Streaming, Silent, Closed, Left][presence];
            tables[node].mark(Mark::refused(&key(&id.to_string())), began_ms);
            tables[node].put(key(&id.to_string()), session(node as u64, began_ms, presence));
        }
        let [first, second] = &mut tables;
        let mut revision = 0;
        while revision < second.revision {
            let changes = second.first_changes_after(revision, 2);
            revision = changes.revision;
            first.merge(changes);
        }
        second.merge(first.everything());
        let settled = first.revision;
        first.merge(second.everything());
        prop_assert_eq!(first.revision, settled);
        prop_assert_eq!(first.rows().marks, second.rows().marks);
        prop_assert_eq!(Vec::from_iter(first.sessions()), Vec::from_iter(second.sessions()));
    }
}
