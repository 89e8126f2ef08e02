//! Event data without tails, and chunks of format 1, as earlier releases stored them.

use pennon_raft_store::disk::{Disk, Open};
use pennon_raft_store::exposures::{Loss, LossCause};

use super::*;

/// The events 0 to 39, alternating between `production` and `staging`; the number `rows`; and a loss in `e`.
pub(super) const FORMAT_1: &[u8] = include_bytes!("../../testdata/events/format-1.bin");
/// The same with 50 events, of which the first 34 were evicted from periods that both environments shared.
const FORMAT_1_EVICTED: &[u8] = include_bytes!("../../testdata/events/format-1-evicted.bin");

pub(super) fn disk_with(bytes: &[u8]) -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_dir_all("exposures").unwrap();
    let path = "exposures/0000000000000001.log";
    let file = disk.open(path, Open::CreateNew).unwrap();
    file.write_at(bytes, 0).unwrap();
    disk
}

#[test]
fn a_store_with_shared_periods_keeps_its_events_and_counts() {
    let disk = disk_with(FORMAT_1_EVICTED);
    let store = open(&disk, 2);
    assert_eq!(
        take(&store, [event("staging", 49)]),
        [Stored::Duplicate(24)]
    );
    assert_eq!(take(&store, [event("staging", 51)]), [Stored::New(24)]);
    let peer = empty_store(3);
    copy(&peer, 1, &store);
    drop(store);
    for store in [open(&disk, 4), peer] {
        for (environment, retained, count) in [("production", 8, 25), ("staging", 9, 26)] {
            let page = read(&store, environment, &Cursor::default(), 100);
            assert_eq!(page.events.len(), retained, "{environment}");
            assert_eq!(store.counts(environment, None)[0].1, count, "{environment}");
        }
    }
}

#[test]
fn markers_in_an_id_are_read() {
    for (id, is_from_browser, unit) in [
        ("7", false, None),
        ("browser/7", true, None),
        (r#"7 {"u":"a b"}"#, false, Some("a b")),
        (r#"browser/7 {"u":"a b"}"#, true, Some("a b")),
    ] {
        let mut event = event("e", 7);
        event.id = id.into();
        assert_eq!(event.sent_id(), "7");
        assert_eq!(event.is_from_browser(), is_from_browser, "{id}");
        assert_eq!(event.context().unit.as_deref(), unit, "{id}");
    }
}

#[test]
fn an_event_with_markers_counts_once_if_it_is_sent_again() {
    let mut marked = event("e", 7);
    marked.id = r#"browser/7 {"u":"a b"}"#.into();
    let stored = take(&empty_store(1), [marked, from_browser(7)]);
    assert_eq!(stored, [Stored::New(0), Stored::Duplicate(0)]);
}

#[test]
fn numbers_and_losses_without_tails_are_read_and_replaced() {
    let loss = |until_ms| Loss::new(LossCause::BrowserBudget, 1, until_ms).only("e", None);
    let store = open(&disk_with(FORMAT_1), 2);
    assert_eq!(store.number("rows"), Some(4));
    assert_eq!(store.losses("e", None), [loss(2)]);

    store.set_number("rows", 5);
    store.record_loss(&loss(3));
    let peer = empty_store(3);
    copy(&peer, 1, &store);
    assert_eq!(peer.number("rows"), Some(5));
    assert_eq!(peer.losses("e", None), [loss(3)]);
    assert_eq!(peer.checkpoint("rows").lost_until_ms, None);
}
