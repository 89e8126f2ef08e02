//! Exposures on a real disk and on a simulated one: each id once, counts that stay, reading
//! in order, nodes that copy from each other, damage, and the loss of power.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "helpers of tests may fail the test"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pennon_raft_store::disk::{Fault, FaultAt, Kept, MemoryDisk, Operation, RealDisk, Space};
use pennon_raft_store::exposures::{
    Body, Cursor, Event, ExposureOptions, Exposures, Input, PERIODS, Place, Select, Stored,
};
use proptest::prelude::*;

const NOW: Duration = Duration::ZERO;

/// Where a store is, which outlives it.
enum Home {
    Directory(tempfile::TempDir),
    Memory(MemoryDisk),
}

impl Home {
    fn both() -> [Self; 2] {
        [
            Self::Directory(tempfile::tempdir().unwrap()),
            Self::Memory(MemoryDisk::new()),
        ]
    }

    fn open(&self, options: ExposureOptions) -> Exposures {
        let (store, why) = match self {
            Self::Directory(dir) => open_in(dir.path(), options),
            Self::Memory(disk) => Exposures::open(Arc::new(disk.clone()), options, NOW).unwrap(),
        };
        assert_eq!(why, None);
        assert!(!store.lacks_events());
        store
    }
}

fn open_in(dir: &Path, options: ExposureOptions) -> (Exposures, Option<String>) {
    let disk = Arc::new(RealDisk::new(dir).unwrap());
    Exposures::open(disk, options, NOW).unwrap()
}

/// A store on a disk on which nothing is damaged.
fn open_on(disk: &MemoryDisk, options: ExposureOptions) -> Exposures {
    Home::Memory(disk.clone()).open(options)
}

fn run(run: u64) -> ExposureOptions {
    ExposureOptions {
        run,
        ..ExposureOptions::default()
    }
}

/// Event `n`: of one of three flags, to one of two variants, every fifth in an experiment.
fn event(n: u64) -> Event {
    Event {
        id: format!("id-{n}").into(),
        environment: if n % 7 == 6 { "test" } else { "prod" }.into(),
        subject_key: format!("user-{n}").into(),
        time_ms: 1_000 + n,
        corrects: None,
        body: Body::Exposure {
            flag: format!("flag-{}", n % 3).into(),
            variant: if n.is_multiple_of(2) { "on" } else { "off" }.into(),
            version: n,
            experiment: n.is_multiple_of(5).then(|| "e".into()),
            at: None,
        },
    }
}

fn number_of<S>(event: &Event<S>) -> u64 {
    event.time_ms - 1_000
}

/// Events from a client.
fn sent(events: impl IntoIterator<Item = Event>) -> Input {
    Input {
        events: events.into_iter().map(|event| (None, event)).collect(),
        ..Input::default()
    }
}

/// Events from another node, each with its period.
fn shared(events: impl IntoIterator<Item = (u64, Event)>) -> Input {
    let events = events.into_iter();
    Input {
        events: events
            .map(|(period, event)| (Some(period), event))
            .collect(),
        ..Input::default()
    }
}

fn take(store: &Exposures, numbers: impl IntoIterator<Item = u64>) -> Vec<Stored> {
    let batch = sent(numbers.into_iter().map(event));
    store.ingest(&mut [batch], NOW).unwrap().remove(0)
}

type Counts = BTreeMap<(String, String, String, Option<String>), u64>;

/// What the counts of these events are, in the plainest way.
fn expected(numbers: impl IntoIterator<Item = u64>) -> Counts {
    let mut counts = Counts::new();
    for n in numbers {
        let event = event(n);
        let Body::Exposure {
            flag,
            variant,
            experiment,
            ..
        } = event.body
        else {
            panic!("not an exposure");
        };
        let key = (
            event.environment.into(),
            flag.into(),
            variant.into(),
            experiment.map(Into::into),
        );
        *counts.entry(key).or_default() += 1;
    }
    counts
}

fn counts(store: &Exposures) -> Counts {
    let all = ["prod", "test"].map(|environment| store.counts(environment, None));
    let all = all.into_iter().flatten().map(|(counted, count)| {
        let experiment = counted.experiment.map(Into::into);
        let key = (
            counted.environment.into(),
            counted.flag.into(),
            counted.variant.into(),
            experiment,
        );
        (key, count)
    });
    all.collect()
}

/// The numbers of all retained events, in the order in which they were stored.
fn read(store: &Exposures) -> Vec<u64> {
    let mut found = BTreeMap::new();
    for environment in ["prod", "test"] {
        let visit = |at, event: &Event<&str>| assert_eq!(found.insert(at, number_of(event)), None);
        store
            .scan_range(environment, Select::All, 0..store.end(), visit)
            .unwrap();
    }
    found.into_values().collect()
}

/// The numbers of the events of `prod` after a cursor, read in pages.
fn read_prod(store: &Exposures, after: &Cursor, limit: usize) -> Vec<u64> {
    let mut after = after.clone();
    let mut found = Vec::new();
    loop {
        let page = store
            .events("prod", Select::All, &after, limit, &[])
            .unwrap();
        assert!(page.events.len() <= limit);
        found.extend(page.events.iter().map(|(_, event)| number_of(event)));
        if !page.more {
            return found;
        }
        after = page.next;
    }
}

/// The numbers of the events that a peer is offered from a place on.
fn offered(store: &Exposures, from: Place) -> Vec<u64> {
    let events = store.offer(from, true).unwrap().events;
    events.iter().map(|(_, event)| number_of(event)).collect()
}

fn in_prod(numbers: impl IntoIterator<Item = u64>) -> Vec<u64> {
    numbers
        .into_iter()
        .filter(|n| event(*n).environment == "prod")
        .collect()
}

#[test]
fn an_id_counts_once_whatever_is_sent_and_however_often_the_store_is_opened() {
    for place in Home::both() {
        let store = place.open(run(1));
        assert_eq!(
            take(&store, [1, 2, 1]),
            [Stored::New(0), Stored::New(0), Stored::Duplicate(0)]
        );
        let said = store
            .ingest(&mut [sent([event(3)]), sent([event(3)])], NOW)
            .unwrap();
        assert_eq!(said, [[Stored::New(0)], [Stored::Duplicate(0)]]);
        drop(store);
        let store = place.open(run(2));
        assert_eq!(take(&store, [3, 4]), [Stored::Duplicate(0), Stored::New(0)]);
        assert_eq!(counts(&store), expected(1..=4));
        // An id means something within its environment.
        let mut other = event(1);
        other.environment = "test".into();
        let said = store.ingest(&mut [sent([other])], NOW).unwrap();
        assert_eq!(said, [[Stored::New(0)]]);
    }
}

#[test]
fn counts_are_told_apart_by_flag_variant_and_experiment() {
    for place in Home::both() {
        let store = place.open(run(1));
        take(&store, 0..60);
        assert_eq!(counts(&store), expected(0..60));
        let one = store.counts("prod", Some("flag-1"));
        assert!(one.iter().all(|(counted, _)| &*counted.flag == "flag-1"));
        let of_one: u64 = one.iter().map(|(_, count)| count).sum();
        assert_eq!(
            of_one,
            (0..60).filter(|n| n % 3 == 1 && n % 7 != 6).count() as u64
        );
        assert_eq!(store.counts("prod", Some("flag")), []);
        assert_eq!(store.counts("pro", None), []);
    }
}

#[test]
fn of_what_is_forgotten_the_counts_stay() {
    let options = |run| ExposureOptions {
        events_max: 80,
        run,
        ..ExposureOptions::default()
    };
    for place in Home::both() {
        let store = place.open(options(1));
        for n in 0..500 {
            take(&store, [n]);
        }
        assert_eq!(counts(&store), expected(0..500));
        let held = read_prod(&store, &Cursor::default(), 1_000);
        assert!((70..=80).contains(&held.len()), "{}", held.len());
        assert_eq!(held.last(), Some(&499));
        assert!(matches!(
            take(&store, [499, held[0]])[..],
            [Stored::Duplicate(_), Stored::Duplicate(_)]
        ));
        drop(store);
        let store = place.open(options(2));
        assert_eq!(counts(&store), expected(0..500));
        assert_eq!(read_prod(&store, &Cursor::default(), 7), held);
        // An event of a period that is over may have been counted, whoever sends it.
        let said = store.ingest(&mut [shared([(0, event(3))])], NOW).unwrap();
        assert_eq!(said, [[Stored::Late]]);
    }
}

#[test]
fn events_are_held_for_as_long_as_was_said() {
    let held_min = Duration::from_secs(700);
    let options = ExposureOptions { held_min, ..run(1) };
    for place in Home::both() {
        let store = place.open(options.clone());
        let at = |n: u64| Duration::from_secs(50 * n);
        for n in 0..60 {
            store.ingest(&mut [sent([event(n)])], at(n)).unwrap();
            let held = BTreeSet::from_iter(read(&store));
            let young = (0..=n).filter(|old| at(n) - at(*old) <= held_min);
            assert!(young.into_iter().all(|young| held.contains(&young)), "{n}");
            assert!(in_prod(held).len() <= 18, "{n}");
        }
        drop(store);
        // Time during which it was closed does not count.
        let store = place.open(ExposureOptions {
            run: 2,
            ..options.clone()
        });
        let held = read(&store);
        take(&store, [60]);
        assert_eq!(read(&store).len(), held.len() + 1);
    }
}

/// A member with a new disk holds all that the others do within a minute, and knows of none since when.
// I10
#[test]
fn a_young_store_leaves_what_was_sent_before_it_to_others() {
    let at = Duration::from_secs;
    let store = Home::Memory(MemoryDisk::new()).open(run(1));
    assert!(
        !store.is_too_young(at(60), at(5)),
        "nobody has forgotten anything"
    );
    let copied = shared((0..20).map(|period| (period, event(period))));
    store.ingest(&mut [copied], at(5)).unwrap();
    assert!(store.is_too_young(at(60), at(5)));
    assert!(!store.is_too_young(at(60), at(61)));
    assert!(!store.is_too_young(at(3), at(5)));
    // Who can ask nobody else is answered in the end.
    assert!(!store.is_too_young(at(9_000), at(601)));
    let again = Input {
        tried: Some(at(9_000)),
        ..sent([event(77)])
    };
    assert_eq!(
        store.ingest(&mut [again], at(601)).unwrap(),
        [[Stored::Late]]
    );
}

#[test]
fn a_reader_gets_everything_once_in_order_and_goes_on_after_a_restart() {
    for place in Home::both() {
        let store = place.open(run(1));
        for from in (0..1_000).step_by(250) {
            take(&store, from..from + 250);
        }
        assert_eq!(offered(&store, Place::default()), Vec::from_iter(0..1_000));
        for limit in [1, 7, 128, 1_000] {
            let all = read_prod(&store, &Cursor::default(), limit);
            assert_eq!(all, in_prod(0..1_000), "{limit}");
        }
        let page = store
            .events("prod", Select::All, &Cursor::default(), 300, &[])
            .unwrap();
        let (middle, last_read) = &page.events[199];
        assert_eq!(
            read_prod(&store, middle, 100),
            in_prod(number_of(last_read) + 1..1_000)
        );
        drop(store);
        let store = place.open(run(2));
        take(&store, 1_001..1_002);
        assert_eq!(
            read_prod(&store, &page.next, 100),
            in_prod((349..1_000).chain([1_001]))
        );
        // A place that another store gave is none here.
        let own = Place { run: 1, at: 500 };
        let foreign = Place { run: 77, at: 500 };
        assert_eq!(
            (store.resume(foreign), store.resume(own)),
            (None, Some(500))
        );
        assert_eq!(offered(&store, own)[0], 500);
        assert_eq!(offered(&store, foreign)[0], 0);
    }
}

/// Reads on in another node's store as a node does, first what that has forgotten.
fn copy(to: &Exposures, from: &Exposures, node: u64) {
    for page in 0.. {
        let offer = from.offer(to.reader(node), page > 0).unwrap();
        let lacking = to.lacks_counts(&offer);
        let evicted = lacking.iter().map(|name| from.evicted(name)).collect();
        let next = to.accept(&offer, evicted, NOW).unwrap();
        let batch = Input {
            events: offer.events,
            tried: None,
            copied: Some((node, next)),
        };
        to.ingest(&mut [batch], NOW).unwrap();
        if next.at >= offer.end {
            return;
        }
    }
}

/// I10: a client had no answer, perhaps because its node was cut off, and sent the event to another one, where a period
/// had begun meanwhile. So one forgets it before the other.
#[test]
#[ignore = "slow"]
fn an_event_that_two_nodes_took_in_two_periods_counts_once() {
    let options = |run| ExposureOptions {
        events_max: 80,
        ..self::run(run)
    };
    let nodes = [1, 2].map(|run| Home::Memory(MemoryDisk::new()).open(options(run)));
    take(&nodes[0], [0]);
    take(&nodes[1], 1..12);
    let said = take(&nodes[1], [0, 12]);
    assert_eq!(said, [Stored::New(1), Stored::New(1)]);
    for n in 13..200 {
        take(&nodes[n as usize % 2], [n]);
        copy(&nodes[0], &nodes[1], 1);
        copy(&nodes[1], &nodes[0], 0);
        let new = Home::Memory(MemoryDisk::new()).open(options(3));
        for (from, node) in (0..).zip(&nodes) {
            copy(&new, node, from);
            assert_eq!(counts(node), expected(0..=n), "{n}");
            let held = read(node);
            let each: BTreeSet<u64> = held.iter().copied().collect();
            assert_eq!(held.len(), each.len(), "{held:?}");
        }
        // Whoever takes over from both, one of which forgot it first. (I10)
        assert_eq!(counts(&new), expected(0..=n), "{n}, a new disk");
    }
}

/// I10: machines are replaced one after another, each with an empty disk, before the first new one has forgotten anything
/// itself. The counts of years are then only what one tells the next.
#[test]
fn counts_outlive_all_the_disks_that_took_the_events() {
    let options = |run| ExposureOptions {
        events_max: 80,
        ..self::run(run)
    };
    let open = |run| Home::Memory(MemoryDisk::new()).open(options(run));
    let mut nodes = [1, 2, 3].map(open);
    let exchange = |nodes: &[Exposures; 3]| {
        for (to, from) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            copy(&nodes[to], &nodes[from], from as u64);
        }
    };
    for n in 0..100 {
        take(&nodes[n as usize % 3], [n]);
        exchange(&nodes);
    }
    for replaced in [1, 0, 2, 1] {
        nodes[replaced] = open(10 + replaced as u64);
        // What others take reaches it before it has asked anybody.
        let period = take(&nodes[(replaced + 1) % 3], [99])[0].period().unwrap();
        nodes[replaced]
            .ingest(&mut [shared([(period, event(99))])], NOW)
            .unwrap();
        exchange(&nodes);
        for node in &nodes {
            assert_eq!(counts(node), expected(0..100), "replaced {replaced}");
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// A client sends some events to a node, which sends them to another one.
    Take { node: usize, from: u64, len: u64 },
    /// A node that is cut off takes some, and the client hears nothing of it. Later it sends them to another node,
    /// which took more meanwhile and may be in the next period.
    TakeTwice {
        node: usize,
        len: u64,
        meanwhile: u64,
    },
    /// All read from all.
    Exchange,
    /// A node loses its disk.
    Wipe { node: usize },
    /// A node is started again.
    Restart { node: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..3_usize, 0..400_u64, 1..12_u64).prop_map(|(node, from, len)| Step::Take { node, from, len }),
        2 => (0..3_usize, 1..6_u64, 0..25_u64).prop_map(|(node, len, meanwhile)| Step::TakeTwice { node, len, meanwhile }),
        2 => Just(Step::Exchange),
        1 => (0..3_usize).prop_map(|node| Step::Wipe { node }),
        1 => (0..3_usize).prop_map(|node| Step::Restart { node }),
    ];
    prop::collection::vec(step, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whoever is wiped, restarted or late: in the end all hold the same, and count each id once. Ids are not sent
    /// again after they were forgotten, which clients do not do either.
    #[test]
    fn nodes_that_copy_from_each_other_agree(steps in steps()) {
        let options = |run| ExposureOptions { events_max: 80, run, ..ExposureOptions::default() };
        let mut runs = 0..;
        let mut next_run = || runs.next().unwrap();
        let mut disks: Vec<MemoryDisk> = (0..3).map(|_| MemoryDisk::new()).collect();
        let mut open = |disk: &MemoryDisk| {
            open_on(disk, options(next_run()))
        };
        let mut nodes: Vec<Exposures> = disks.iter().map(&mut open).collect();
        let mut sent = BTreeSet::new();
        let exchange = |nodes: &[Exposures]| {
            for _ in 0..2 {
                for to in 0..3 {
                    for from in (0..3).filter(|from| *from != to) {
                        copy(&nodes[to], &nodes[from], from as u64);
                    }
                }
            }
        };
        let mut base = 0;
        for step in steps.into_iter().chain([Step::Exchange]) {
            match step {
                Step::Take { node, from, len } => {
                    // Some of them lately sent by another node.
                    let numbers: Vec<u64> = (0..len).map(|n| base + n).chain([base.saturating_sub(from % 9)]).collect();
                    base += len;
                    let said = take(&nodes[node], numbers.iter().copied());
                    let events = numbers.iter().zip(said);
                    let events = events.map(|(n, said)| (said.period().unwrap(), event(*n)));
                    let other = &nodes[(node + 1) % 3];
                    let there = other.ingest(&mut [shared(events)], NOW).unwrap();
                    prop_assert!(there[0].iter().all(|one| one.period().is_some()));
                    sent.extend(numbers);
                    // What a member missed, it has a second later.
                    exchange(&nodes);
                }
                Step::TakeTwice { node, len, meanwhile } => {
                    let twice = base..base + len;
                    take(&nodes[node], twice.clone());
                    let others = [1, 2].map(|n| (node + n) % 3);
                    for n in (twice.end..twice.end + meanwhile).chain(twice) {
                        take(&nodes[others[0]], [n]);
                        copy(&nodes[others[1]], &nodes[others[0]], others[0] as u64);
                    }
                    sent.extend(base..base + len + meanwhile);
                    base += len + meanwhile;
                    exchange(&nodes);
                }
                Step::Exchange => exchange(&nodes),
                Step::Wipe { node } => {
                    disks[node] = MemoryDisk::new();
                    nodes[node] = open(&disks[node]);
                    exchange(&nodes);
                }
                Step::Restart { node } => nodes[node] = open(&disks[node]),
            }
        }
        for node in &nodes {
            prop_assert_eq!(counts(node), expected(sent.iter().copied()));
            prop_assert_eq!(node.generation("prod"), nodes[0].generation("prod"));
        }
    }
}

#[test]
fn what_was_acknowledged_survives_the_loss_of_power_at_any_moment() {
    let disk = MemoryDisk::new();
    disk.record();
    let store = open_on(&disk, run(1));
    let mut acknowledged = Vec::new();
    for n in 0..12 {
        take(&store, [2 * n, 2 * n + 1]);
        acknowledged.push((disk.journal_len(), 2 * n + 2));
    }
    let journal = disk.journal();
    let now = MemoryDisk::new();
    for done in 1..=journal.len() {
        now.replay(&journal[done - 1..done]);
        let by_then = acknowledged.iter().rev().find(|(at, _)| *at <= done);
        let by_then = by_then.map_or(0, |(_, numbers)| *numbers);
        for kept in [Kept::Nothing, Kept::All, Kept::Prefix(40), Kept::Sectors(1)] {
            let store = open_on(&now.crash(|_| kept), run(2));
            let held = read(&store);
            assert!(
                held.len() as u64 >= by_then,
                "after {done}, {kept:?}: {held:?}"
            );
            assert_eq!(held, (0..held.len() as u64).collect::<Vec<_>>());
            assert_eq!(counts(&store), expected(held));
            take(&store, 0..24);
            assert_eq!(counts(&store), expected(0..24));
        }
    }
}

/// The same while files are begun, and taken away with what is forgotten.
#[test]
fn nothing_is_lost_with_the_power_while_files_go() {
    let options = |run| ExposureOptions {
        events_max: 80,
        ..self::run(run)
    };
    let disk = MemoryDisk::new();
    let store = open_on(&disk, options(1));
    let long = |n| Event {
        subject_key: "s".repeat(4_000).into(),
        ..event(n)
    };
    let take = |n: u64| {
        let events = (10 * n..10 * n + 10).map(long);
        store.ingest(&mut [sent(events)], NOW).unwrap();
    };
    (0..16).for_each(take);
    let now = disk.copy();
    disk.record();
    let mut acknowledged = Vec::new();
    for n in 16..30 {
        acknowledged.push((disk.journal_len(), 10 * n));
        take(n);
    }
    let journal = disk.journal();
    let goes = |done: &Operation| matches!(done, Operation::Remove { .. });
    assert!(journal.iter().any(goes), "no file went");
    for done in 1..=journal.len() {
        now.replay(&journal[done - 1..done]);
        let by_then = acknowledged.iter().rev().find(|(at, _)| *at <= done);
        let by_then = by_then.map_or(0, |(_, numbers)| *numbers);
        for kept in [Kept::Nothing, Kept::All, Kept::Sectors(1)] {
            let store = open_on(&now.crash(|_| kept), options(2));
            let held = counts(&store);
            let known = [by_then, by_then + 10].map(|n| expected(0..n));
            assert!(
                known.contains(&held),
                "after {done} of {}, {kept:?}: {held:?}",
                journal.len()
            );
        }
    }
}

/// I10: a node whose disk did not take a batch is started again, has it still in the memory of the system, and says
/// that it holds what is sent again.
#[test]
fn what_is_said_to_be_held_after_a_failed_sync_survives_the_loss_of_power() {
    let disk = MemoryDisk::new();
    let open = |disk: &MemoryDisk, n| open_on(disk, run(n));
    let store = open(&disk, 1);
    take(&store, 0..4);
    disk.fail(Fault {
        at: FaultAt::Sync,
        nth: 1,
        errno: 5,
        sticky: false,
    });
    let events = (4..8).map(event);
    let refused = store.ingest(&mut [sent(events)], NOW);
    assert!(refused.is_err() && store.failed().is_some());
    drop(store);
    let store = open(&disk, 2);
    let said = take(&store, 4..8);
    let power = disk.crash_synced();
    let held = read(&open(&power, 3));
    assert_eq!(held, (0..8).collect::<Vec<_>>(), "said {said:?}");
}

#[test]
fn a_closed_store_takes_nothing_and_has_not_failed() {
    for place in Home::both() {
        let store = place.open(run(1));
        take(&store, 0..4);
        store.close();
        let events = [event(4)];
        assert!(store.ingest(&mut [sent(events)], NOW).is_err());
        assert_eq!(store.failed(), None);
    }
}

#[test]
fn a_store_that_is_opened_on_a_full_disk_takes_events_when_there_is_space() {
    let disk = MemoryDisk::new();
    let open = |n| {
        let space = Space::new(Arc::new(disk.clone()), 10_000);
        let options = ExposureOptions { space, ..run(n) };
        open_on(&disk, options)
    };
    take(&open(1), 0..4);
    disk.set_capacity(Some(disk.used_bytes()));
    let store = open(2);
    assert_eq!(read(&store), [0, 1, 2, 3]);
    let events = [event(4)];
    assert!(store.ingest(&mut [sent(events)], NOW).is_err());
    disk.set_capacity(None);
    assert_eq!(take(&store, 3..5), [Stored::Duplicate(0), Stored::New(0)]);
}

#[test]
fn who_read_what_was_then_lost_reads_what_took_its_place() {
    let disk = MemoryDisk::new();
    let open = |disk: &MemoryDisk, n| open_on(disk, run(n));
    let store = open(&disk, 1);
    take(&store, 0..10);
    let before = MemoryDisk::clone(&disk).crash_synced();
    take(&store, 10..20);
    let place = Place {
        run: 1,
        at: store.end(),
    };
    // The disk gives back an older state; then the store goes on, more than once.
    let store = open(&before, 2);
    take(&store, 30..50);
    drop(store);
    let store = open(&before, 3);
    assert_eq!(offered(&store, place), (30..50).collect::<Vec<_>>());
}

/// The files of a store, oldest first.
fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let names = fs::read_dir(dir.join("exposures")).unwrap();
    let mut files: Vec<_> = names.map(|name| name.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|suffix| suffix == "log"));
    files.sort();
    files
}

#[test]
fn a_store_that_cannot_be_used_is_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let filled = |run_id| {
        let (store, why) = open_in(dir.path(), run(run_id));
        for n in 0..50 {
            take(&store, [n]);
        }
        why
    };
    assert_eq!(filled(1), None);
    for round in 2..4 {
        let first = &files(dir.path())[0];
        let mut bytes = fs::read(first).unwrap();
        bytes[20] ^= 1;
        fs::write(first, bytes).unwrap();
        let why = filled(round).expect("it says why");
        assert!(why.contains("exposures/*.damaged"), "{why}");
        let names = fs::read_dir(dir.path().join("exposures")).unwrap().count();
        assert_eq!(names, 2, "one store is set aside at most");
    }
    let (store, why) = open_in(dir.path(), run(9));
    assert_eq!((why, counts(&store)), (None, expected(0..50)));
}

#[test]
fn a_deleted_file_is_known_until_the_loss_is_settled() {
    let options = |run| ExposureOptions {
        events_max: 4_000,
        ..self::run(run)
    };
    for deleted in [0..1, 1..2, 2..3, 0..3] {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open_in(dir.path(), options(1));
        for n in 0..150 {
            take(&store, [n]);
        }
        drop(store);
        let all = files(dir.path());
        assert_eq!(all.len(), 3);
        for file in &all[deleted.clone()] {
            fs::remove_file(file).unwrap();
        }
        let (store, _) = open_in(dir.path(), options(2));
        assert!(store.lacks_events(), "{deleted:?}");
        // More batches than there were before.
        for n in 200..360 {
            take(&store, [n]);
        }
        drop(store);
        let (store, _) = open_in(dir.path(), options(3));
        assert!(store.lacks_events(), "{deleted:?}");
        store.settle_loss(NOW).unwrap();
        drop(store);
        assert!(!open_in(dir.path(), options(4)).0.lacks_events());
    }
}

/// Damage is never taken for what a power cut leaves: it would take away what was accepted, and say nothing.
#[test]
fn flipped_bytes_never_give_a_wrong_count_and_take_nothing_away_in_silence() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open_in(dir.path(), run(1));
    for n in 0..40 {
        take(&store, [n]);
    }
    drop(store);
    let file = &files(dir.path())[0];
    let good = fs::read(file).unwrap();
    for at in (0..good.len()).step_by(37) {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        fs::write(file, &bad).unwrap();
        let (store, why) = open_in(dir.path(), run(2));
        let held = read(&store);
        let (is_last, len) = (at >= good.len() - 512, held.len());
        assert!(len == 40 || store.lacks_events(), "flip at {at}");
        assert!(
            len == 40 || why.is_some() || is_last && len == 39,
            "flip at {at}: {held:?}"
        );
        assert_eq!(counts(&store), expected(held), "flip at {at}");
        take(&store, 0..40);
        assert_eq!(counts(&store), expected(0..40), "flip at {at}");
        drop(store);
        fs::remove_dir_all(dir.path().join("exposures")).unwrap();
        fs::create_dir(dir.path().join("exposures")).unwrap();
    }
}

/// What is held is bounded, and so is what is on the disk; what came early and still stands outlives its file.
#[test]
fn files_go_when_what_is_in_them_does() {
    for place in Home::both() {
        let options = |run| ExposureOptions {
            events_max: 80,
            ..self::run(run)
        };
        let store = place.open(options(1));
        let next = Place { run: 5, at: 7 };
        let batch = Input {
            copied: Some((9, next)),
            ..Input::default()
        };
        store.ingest(&mut [batch], NOW).unwrap();
        for n in 0..2_000 {
            take(&store, [n]);
        }
        drop(store);
        if let Home::Directory(dir) = &place {
            let lens = files(dir.path()).into_iter();
            let len: u64 = lens.map(|file| file.metadata().unwrap().len()).sum();
            assert!(len < 200_000, "{len}");
        }
        let store = place.open(options(2));
        assert_eq!(
            (store.reader(9), counts(&store)),
            (next, expected(0..2_000))
        );
    }
}

#[test]
fn nothing_is_stored_on_the_space_that_configuration_needs() {
    let disk = MemoryDisk::new();
    let space = Space::new(Arc::new(disk.clone()), 1_000);
    let options = ExposureOptions {
        space: space.clone(),
        ..run(1)
    };
    let store = open_on(&disk, options);
    disk.set_capacity(Some(1_999));
    assert!(!space.is_low(), "the node still takes changes");
    let full = store.ingest(&mut [sent([event(1)])], NOW).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    disk.set_capacity(None);
    assert_eq!(
        take(&store, [1]),
        [Stored::New(0)],
        "nothing has to be started again"
    );
}

#[test]
fn periods_are_eight() {
    assert_eq!(
        PERIODS, 8,
        "what was folded by one release is not held by another"
    );
}
