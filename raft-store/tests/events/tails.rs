//! The tails of events and side records, and what takes their place below feature level 11.

use std::collections::BTreeMap;

use pennon_raft_store::exposures::{Context, Loss, LossCause, Offer, Place};
use pennon_raft_store::level::{ANALYSIS, GUARDS, RELEASES, TAILS};
use pennon_raft_store::tail::{Field, Tail};

use super::*;

const RECORDS: Field<BTreeMap<String, Tail>> = Field::new("records");

fn unit(name: &str) -> Context {
    let mut context = Context::default();
    context.unit = Some(name.into());
    context
}

fn browser_event(level: u32) -> Event {
    let mut event = event("e", 7);
    event.set_context(&unit("a b"));
    event.set_from_browser();
    event.downgrade(level);
    event
}

fn offer(store: &Exposures) -> Offer {
    store.offer(Place::default(), true).unwrap()
}

fn stored_tail(store: &Exposures, name: &str) -> serde_json::Value {
    serde_json::json!(offer(store).tail.get(&RECORDS).unwrap()[name])
}

#[test]
fn each_level_stores_events_that_all_its_nodes_read() {
    for (level, id) in [
        (RELEASES, "7"),
        (GUARDS, "browser/7"),
        (ANALYSIS, r#"browser/7 {"u":"a b"}"#),
        (TAILS - 1, r#"browser/7 {"u":"a b"}"#),
        (TAILS, "7\u{1f}c={\"u\":\"a b\"}\u{1f}b=true"),
    ] {
        let mut event = browser_event(level);
        assert_eq!(event.id, id);
        assert_eq!(event.context() == unit("a b"), level >= ANALYSIS);
        event.set_context(&Context::default());
        assert_eq!(event.encoded_context(), None);
        assert_eq!(event.sent_id(), "7");
        assert_eq!(event.is_from_browser(), level >= GUARDS);
    }
}

#[test]
fn an_event_that_is_sent_again_after_the_upgrade_counts_once() {
    let stored = take(&isolated(1), [TAILS - 1, TAILS].map(browser_event));
    assert!(matches!(stored[..], [Stored::New(_), Stored::Held(_)]));
}

#[test]
fn a_copied_event_keeps_a_field_of_a_later_release() {
    let [from, to] = [1, 2].map(isolated);
    let mut event = event("e", 7);
    event.id = "7\u{1f}later=\"a b\"".into();
    assert_eq!((event.sent_id(), event.encoded_context()), ("7", None));
    take(&from, [event.clone()]);
    copy(&to, 1, &from);
    assert_eq!(offer(&to).events[0].1, event);
}

#[test]
fn numbers_and_losses_continue_across_the_upgrade() {
    let [store, peer] = [1, 2].map(isolated);
    let loss = |until_ms| Loss::new(LossCause::BrowserBudget, 1, until_ms).only("e", None);
    store.set_number("rows", 4);
    store.record_loss(&loss(2));
    assert!(offer(&store).tail.is_empty());
    assert_eq!(store.checkpoint("rows").lost_until_ms, Some(4));
    assert_eq!(store.checkpoint("lost browsers 1 e").lost_until_ms, Some(2));

    store.allow_tails();
    assert_eq!(store.number("rows"), Some(4));
    assert_eq!(store.losses("e", None), [loss(2)]);
    store.set_number("rows", 5);
    store.record_loss(&loss(3));
    copy(&peer, 1, &store);
    assert_eq!(peer.number("rows"), Some(5));
    assert_eq!(peer.losses("e", None), [loss(3)]);
    assert_eq!(peer.checkpoint("rows").lost_until_ms, None);
    let frozen = r#"{"cause":"browsers","since_ms":1,"until_ms":3,"scope":"e"}"#;
    assert_eq!(
        stored_tail(&peer, "lost browsers 1 e"),
        format!("\u{1f}loss={frozen}")
    );
}

#[test]
fn a_side_record_keeps_a_field_of_a_later_release() {
    let later = isolated(1);
    later.set_number("rows", 4);
    let mut tail = Tail::default();
    tail.set(&Field::new("later"), &true);
    let mut offered = offer(&later);
    offered.tail.set(&RECORDS, &[("rows".into(), tail)].into());

    let disk = MemoryDisk::new();
    open(&disk, 2).accept(&offered, Vec::new(), NOW).unwrap();
    let restarted = open(&disk, 3);
    restarted.set_number("rows", 5);
    assert_eq!(
        stored_tail(&restarted, "rows"),
        "\u{1f}later=true\u{1f}number=5"
    );
}
