//! Event stores: retention per environment, gaps, portable cursors and converging times.

mod legacy;
mod tails;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::exposures::{
    Body, Budget, Checkpoint, Cursor, Event, EventPage, ExposureOptions, Exposures, Input, Select,
    Stored,
};
use proptest::prelude::*;

const NOW: Duration = Duration::ZERO;
const DAY: Duration = Duration::from_secs(86_400);

fn open(disk: &MemoryDisk, run: u64) -> Exposures {
    let options = ExposureOptions {
        events_max: 800,
        run,
        ..ExposureOptions::default()
    };
    let (store, damage) = Exposures::open(Arc::new(disk.clone()), options, NOW).unwrap();
    assert_eq!(damage, None);
    store
}

fn empty_store(run: u64) -> Exposures {
    open(&MemoryDisk::new(), run)
}

fn event(environment: &str, n: u64) -> Event {
    let body = Body::Exposure {
        flag: "f".into(),
        variant: "on".into(),
        version: 1,
        experiment: None,
        at: None,
    };
    Event {
        id: n.to_string().into(),
        environment: environment.into(),
        subject_key: "s".into(),
        time_ms: 1_000 + n,
        corrects: None,
        body,
    }
}

fn take(store: &Exposures, events: impl IntoIterator<Item = Event>) -> Vec<Stored> {
    let events = events.into_iter().map(|event| (None, event)).collect();
    store
        .ingest(
            &mut [Input {
                events,
                ..Input::default()
            }],
            NOW,
        )
        .unwrap()
        .remove(0)
}

/// Returns how many events were transferred.
fn copy(to: &Exposures, node: u64, from: &Exposures) -> usize {
    let mut transferred = 0;
    for page in 0.. {
        let offer = from.offer(to.reader(node), page > 0).unwrap();
        let evicted = to
            .lacks_counts(&offer)
            .iter()
            .map(|name| from.evicted(name))
            .collect();
        let next = to.accept(&offer, evicted, NOW).unwrap();
        transferred += offer.events.len();
        to.ingest(
            &mut [Input {
                events: offer.events,
                tried: None,
                copied: Some((node, next)),
            }],
            NOW,
        )
        .unwrap();
        if next.at >= offer.end {
            break;
        }
    }
    transferred
}

fn read(store: &Exposures, environment: &str, after: &Cursor, limit: usize) -> EventPage {
    let page = store
        .events(environment, Select::All, after, limit, &[1, 2, 3])
        .unwrap();
    assert_eq!(
        Cursor::parse(&page.next.to_string()).as_ref(),
        Some(&page.next)
    );
    page
}

#[test]
fn a_flood_evicts_only_its_own_environment_also_from_format_1_chunks() {
    let disk = legacy::disk_with(legacy::FORMAT_1);
    let store = open(&disk, 2);
    let cursors =
        ["production", "staging"].map(|name| read(&store, name, &Cursor::default(), 1).next);
    take(&store, (100..5_080).map(|n| event("staging", n)));
    let new = empty_store(9);
    copy(&new, 1, &store);
    drop(store);
    for (store, unread) in [(open(&disk, 3), 19), (new, 20)] {
        let production = read(&store, "production", &cursors[0], 100);
        assert_eq!(
            (
                production.events.len(),
                production.gap,
                production.events[unread - 1].1.time_ms
            ),
            (unread, false, 1_038)
        );
        let staging = read(&store, "staging", &cursors[1], 100);
        assert!(staging.gap && !read(&store, "staging", &staging.next, 100).gap);
        let usage = store.usage("staging");
        assert_eq!(
            (usage.retained, usage.evicted, usage.evicted_until_ms),
            (800, 4_200, 5_279)
        );
        assert_eq!(
            take(&store, [event("production", 0)]),
            [Stored::Duplicate(0)]
        );
    }
}

#[test]
fn idle_environments_expire_at_their_own_age() {
    let store = empty_store(1);
    take(&store, [event("long", 1), event("short", 1)]);
    let cursor = read(&store, "long", &Cursor::default(), 9).next;
    for day in 1..=80 {
        store
            .maintain(
                vec![(
                    "long".into(),
                    Budget {
                        events: 800,
                        age: 70 * DAY,
                    },
                )],
                day * DAY,
            )
            .unwrap();
        assert_eq!(
            ["long", "short"].map(|name| store.usage(name).retained),
            [day < 80, day < 8].map(u64::from),
            "{day}"
        );
    }
    assert!(
        !read(&store, "long", &cursor, 9).gap,
        "it had read everything"
    );
}

#[test]
fn the_earliest_time_wins_and_a_reused_id_changes_nothing() {
    let (disk, early) = (MemoryDisk::new(), empty_store(2));
    let late = open(&disk, 1);
    take(
        &late,
        [1, 2].map(|n| Event {
            time_ms: 9_000,
            ..event("e", n)
        }),
    );
    take(
        &early,
        [
            event("e", 1),
            Event {
                subject_key: "other".into(),
                ..event("e", 2)
            },
        ],
    );
    copy(&late, 2, &early);
    drop(late);
    let late = open(&disk, 3);
    copy(&late, 7, &early);
    let times: Vec<_> = read(&late, "e", &Cursor::default(), 9)
        .events
        .iter()
        .map(|(_, one)| (one.time_ms, one.corrects))
        .collect();
    assert_eq!(times, [(9_000, None), (9_000, None), (1_001, Some(9_000))]);
    assert_eq!(late.counts("e", None)[0].1, 2);
}

#[test]
fn a_checkpoint_reaches_a_replica_and_resumes_there_without_repeats() {
    let (leader, disk) = (empty_store(1), MemoryDisk::new());
    let follower = open(&disk, 2);
    for store in [&leader, &follower] {
        take(store, (0..300).map(|n| event("e", n)));
    }
    assert_eq!(
        copy(&leader, 2, &follower),
        0,
        "equal chunks are not transferred"
    );
    let cursor = read(&leader, "e", &Cursor::default(), 999).next;
    leader.set_checkpoint(
        "sink",
        &Checkpoint {
            sequence: 1,
            cursor,
            lost_until_ms: None,
        },
    );
    take(&leader, [event("e", 300)]);
    copy(&follower, 1, &leader);
    let follower = open(&disk.crash_synced(), 4);
    assert_eq!(
        follower.unread("e", &follower.checkpoint("sink").cursor, follower.end()),
        1
    );
}

proptest! {
    #[test]
    fn a_reader_that_changes_nodes_gets_every_event_or_a_gap(
        steps in prop::collection::vec((0..3, 0..3_usize, 0..3_usize, 1..200_u64), 0..60),
    ) {
        check_reader(steps);
    }
}

#[test]
fn a_gap_is_reported_after_reading_a_node_that_never_had_the_evicted_events() {
    let writes = [(2, 153), (0, 172), (0, 134), (0, 120), (2, 85), (0, 137)]
        .map(|(node, len)| (0, node, 0, len));
    check_reader([&writes[..], &[(2, 1, 1, 1), (0, 0, 0, 1)]].concat());
}

fn check_reader(steps: Vec<(i32, usize, usize, u64)>) {
    let stores = [1, 2, 3].map(empty_store);
    let (mut made, mut cursor, mut seen, mut gap) = (0, Cursor::default(), BTreeSet::new(), false);
    let mut advance = |store, limit| {
        let page = read(store, "e", &cursor, limit);
        seen.extend(page.events.into_iter().map(|(_, event)| event.id));
        (cursor, gap) = (page.next, gap || page.gap);
    };
    for (action, a, b, len) in steps {
        match action {
            0 => {
                // Accepted means that a second node holds the batch.
                let mut batch = [Input {
                    events: (made..made + len).map(|n| (None, event("e", n))).collect(),
                    ..Input::default()
                }];
                for other in [(a + 1) % 3, (a + 2) % 3] {
                    if stores[other].usage("e").retained >= 500 {
                        copy(&stores[a], other as u64 + 1, &stores[other]);
                    }
                }
                for store in [a, (a + 1 + b % 2) % 3] {
                    stores[store].ingest(&mut batch, NOW).unwrap();
                }
                made += len;
            }
            1 if a != b => drop(copy(&stores[a], b as u64 + 1, &stores[b])),
            _ => advance(&stores[a], 5 * len as usize),
        }
    }
    for from in [1, 2] {
        copy(&stores[0], from as u64 + 1, &stores[from]);
    }
    advance(&stores[0], usize::MAX);
    assert!(gap || seen.len() as u64 == made, "{} of {made}", seen.len());
    assert!(!gap || stores[0].usage("e").evicted > 0);
}

fn from_browser(n: u64) -> Event {
    let mut event = event("e", n);
    event.set_from_browser();
    event
}

#[test]
fn browser_events_have_their_own_budget_and_evict_none_of_a_server() {
    let store = empty_store(1);
    take(&store, (0..50).map(|n| event("e", n)));
    let stored = take(&store, (100..5_000).map(from_browser));
    assert_eq!(
        stored.iter().filter(|one| one.period().is_some()).count(),
        800
    );
    assert_eq!(
        (store.usage("e").retained, store.usage("e").evicted),
        (850, 0)
    );
}

#[test]
fn browser_events_alone_evict_each_other() {
    let store = empty_store(1);
    assert!(
        take(&store, (0..5_000).map(from_browser))
            .iter()
            .all(|one| one.period().is_some())
    );
    assert_eq!(store.usage("e").retained, 800);
}

#[test]
fn large_events_are_limited_by_their_bytes() {
    let store = empty_store(1);
    let subject_key = "s".repeat(1_000);
    take(
        &store,
        (0..800).map(|n| Event {
            subject_key: subject_key.as_str().into(),
            ..event("e", n)
        }),
    );
    assert!(
        (150..=250).contains(&store.usage("e").retained),
        "{:?}",
        store.usage("e")
    );
}
