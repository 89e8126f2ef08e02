use super::*;
use crate::protocol::clients::{ClientReport, Report};
use crate::protocol::messages::{ClientLists, Present};

fn e() -> EnvironmentKey {
    "e".parse().unwrap()
}

fn v(n: u64) -> Version {
    Version::new(n).unwrap()
}

fn known(id: &str, version: u64, connected: bool, seen_ms: u64) -> ClientReport {
    ClientReport {
        key: ClientKey::plain(id),
        has_ended: false,
        unreadable: Version::ZERO,
        version: v(version),
        connected,
        seen_ms,
    }
}

fn heard(name: &str, clients: Vec<ClientReport>) -> Heard {
    Heard {
        at: Duration::ZERO,
        counted: None,
        next: None,
        relays: Vec::new(),
        roster_position: None,
        name: name.into(),
        said: Some(Said {
            applied: true,
            count: Report {
                clients,
                ..Report::default()
            },
        }),
        remembered: ClientList::default(),
        lost: Lost::default(),
    }
}

fn laggards(delivery: &Delivery) -> Vec<(&str, &str, u64, &str, u64)> {
    let all = delivery.laggards.iter();
    all.map(|one| {
        let (version, lag) = (one.version.get(), one.lag.as_str());
        (&*one.id, &*one.node, version, lag, one.fresh_ms)
    })
    .collect()
}

#[test]
fn who_has_acknowledged_is_counted_and_who_has_not_is_named() {
    let heard = vec![
        heard("n1", vec![known("a", 7, true, 10), known("b", 6, true, 20)]),
        heard("n2", vec![known("c", 9, true, 10)]),
    ];
    let found = merge(&e(), v(7), &heard, 10_000, 9_000);
    assert_eq!((found.connected, found.acknowledged), (3, 2));
    assert_eq!(laggards(&found), [("b", "n1", 6, "connected", 9_000)]);
    assert!(!found.is_delivered() && found.is_applied());
    assert_eq!(found.settled_ms, 9_000);
}

#[test]
fn who_moved_is_counted_once_and_where_it_is() {
    let instance = |version, connected, seen_ms| ClientReport {
        key: ClientKey::new("b", Some("1")),
        ..known("b", version, connected, seen_ms)
    };
    let heard = vec![
        heard(
            "n1",
            vec![known("a", 6, false, 5_000), instance(7, false, 100)],
        ),
        heard("n2", vec![known("a", 7, true, 10), instance(0, true, 10)]),
    ];
    let found = merge(&e(), v(7), &heard, 10_000, 9_000);
    assert_eq!((found.connected, found.acknowledged), (2, 2));
    assert!(found.is_delivered() && found.settled_ms == 0);
}

#[test]
fn it_does_not_matter_which_node_answers_first() {
    let (here, gone) = (known("a", 6, true, 10), known("a", 5, false, 5_000));
    for nodes in [
        [("n1", &here), ("n2", &gone)],
        [("n2", &gone), ("n1", &here)],
    ] {
        let heard = nodes.map(|(name, known)| heard(name, vec![known.clone()]));
        let found = merge(&e(), v(7), &heard, 10_000, 9_000);
        assert_eq!(laggards(&found), [("a", "n1", 6, "connected", 9_000)]);
    }
}

#[test]
fn who_left_is_named_as_long_as_it_can_act_on_what_it_has() {
    let clients = vec![
        known("acked", 7, false, 100),
        known("long-ago", 6, false, 10_001),
        known("lately", 6, false, 4_000),
    ];
    let found = merge(&e(), v(7), &[heard("n1", clients)], 10_000, 9_000);
    assert_eq!(
        laggards(&found),
        [("lately", "n1", 6, "disconnected", 6_001)]
    );
    assert!(found.is_delivered());
    assert_eq!((found.connected, found.settled_ms), (0, 6_001));
}

#[test]
fn a_poll_without_a_name_counts_as_untracked_while_it_can_be_fresh() {
    let polled = |untracked_ms, left| {
        let mut heard = heard("n1", Vec::new());
        if let Some(said) = &mut heard.said {
            said.count.untracked_ms = untracked_ms;
        }
        merge(&e(), v(7), &[heard], 10_000, left).settled_ms
    };
    assert_eq!(polled(None, 9_000), 0);
    assert_eq!(polled(Some(4_000), 9_000), 6_001);
    assert_eq!(polled(Some(100), 9_000), 9_000);
    assert_eq!(polled(Some(10_001), 9_000), 0);
}

#[test]
fn who_was_there_before_a_restart_is_named_unless_it_is_somewhere() {
    let mut restarted = heard("n2", vec![known("late", 6, true, 10)]);
    if let Some(said) = &mut restarted.said {
        said.count.untracked_ms = Some(3_000);
    }
    restarted.lost = Lost {
        present: ClientList {
            clients: ["cut", "late", "moved", "old"].map(ClientKey::plain).into(),
            bound_ms: 10_000,
        },
        noticed_ms: 2_500,
    };
    // `old` was at the other one long ago.
    let elsewhere = vec![known("moved", 7, false, 10), known("old", 6, false, 60_000)];
    let other = heard("n1", elsewhere);
    let found = merge(&e(), v(7), &[other, restarted], 10_000, 9_000);
    let expected = [
        ("late", "n2", 6, "connected", 9_000),
        ("cut", "n2", 0, "disconnected", 7_501),
        ("old", "n2", 0, "disconnected", 7_501),
    ];
    assert_eq!(laggards(&found), expected);
    assert_eq!(found.nodes[1].untracked_ms, 7_001);
}

#[test]
fn a_node_that_lacks_the_version_may_serve_less() {
    let mut behind = heard("n2", Vec::new());
    if let Some(said) = &mut behind.said {
        said.applied = false;
    }
    let found = merge(
        &e(),
        v(7),
        &[heard("n1", Vec::new()), behind],
        10_000,
        9_000,
    );
    assert_eq!(found.settled_ms, 9_000);
}

#[test]
fn those_of_a_silent_node_are_named_unless_they_are_elsewhere() {
    let silent = Heard {
        at: Duration::ZERO,
        counted: None,
        next: None,
        relays: Vec::new(),
        roster_position: None,
        name: "n3".into(),
        said: None,
        remembered: ClientList {
            clients: ["cut", "moved", "left"].map(ClientKey::plain).into(),
            bound_ms: 10_000,
        },
        lost: Lost::default(),
    };
    let elsewhere = vec![known("moved", 6, true, 10), known("left", 5, false, 10)];
    let found = merge(&e(), v(7), &[heard("n1", elsewhere), silent], 10_000, 9_000);
    let expected = [
        ("moved", "n1", 6, "connected", 9_000),
        ("cut", "n3", 0, "node-unreachable", 9_000),
        ("left", "n3", 5, "node-unreachable", 9_000),
    ];
    assert_eq!(laggards(&found), expected);
    assert!(!found.is_delivered());
    assert!(found.is_applied(), "as far as nodes answer");
}

#[test]
fn a_bound_that_a_member_told_before_its_restart_is_remembered() {
    let client_lists = |generation, bound_ms| ClientLists {
        generation,
        environments: vec![(
            e(),
            Present {
                clients: Vec::new(),
                bound_ms,
            },
        )],
    };
    let at = Duration::from_secs;
    let peer_lists = PeerClientLists::default();
    peer_lists.keep(3, client_lists(1 << 40, 600_000), at(1));
    peer_lists.keep(3, client_lists(2 << 40, 10_000), at(100));
    assert_eq!(peer_lists.bound_ms(&e(), at(150)), 600_000); // I5
    assert_eq!(peer_lists.bound_ms(&e(), at(701)), 10_000);
}

#[test]
fn a_silent_node_without_known_clients_may_have_untracked_ones() {
    let silent = Heard {
        at: Duration::ZERO,
        counted: None,
        next: None,
        relays: Vec::new(),
        roster_position: None,
        name: "n3".into(),
        said: None,
        remembered: ClientList::default(),
        lost: Lost::default(),
    };
    let found = merge(&e(), v(7), &[silent], 10_000, 9_000);
    assert!(!found.is_delivered());
    assert_eq!(found.settled_ms, 9_000);
}
