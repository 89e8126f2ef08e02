//! The tails of events and side records.

use std::collections::BTreeMap;

use pennon_raft_store::exposures::{Context, Loss, LossCause, Offer, Place};
use pennon_raft_store::tail::{Field, Tail};

use super::*;

const RECORDS: Field<BTreeMap<String, Tail>> = Field::new("records");

fn unit(name: &str) -> Context {
    Context {
        unit: Some(name.into()),
        ..Context::default()
    }
}

fn offer(store: &Exposures) -> Offer {
    store.offer(Place::default(), true).unwrap()
}

fn stored_tail(store: &Exposures, name: &str) -> serde_json::Value {
    serde_json::json!(offer(store).tail.get(&RECORDS).unwrap()[name])
}

#[test]
fn the_tail_of_an_event_is_frozen() {
    let mut event = event("e", 7);
    event.set_context(&unit("a b"));
    event.set_from_browser();
    assert_eq!(event.id, "7\u{1f}c={\"u\":\"a b\"}\u{1f}b=true");
    assert_eq!(event.context(), unit("a b"));
    event.set_context(&Context::default());
    assert_eq!(event.encoded_context(), None);
    assert_eq!(event.sent_id(), "7");
    assert!(event.is_from_browser());
}

#[test]
fn a_copied_event_keeps_a_field_of_a_later_release() {
    let [from, to] = [1, 2].map(empty_store);
    let mut event = event("e", 7);
    event.id = "7\u{1f}later=\"a b\"".into();
    assert_eq!((event.sent_id(), event.encoded_context()), ("7", None));
    take(&from, [event.clone()]);
    copy(&to, 1, &from);
    assert_eq!(offer(&to).events[0].1, event);
}

#[test]
fn the_tail_of_a_loss_is_frozen() {
    let store = empty_store(1);
    store.record_loss(&Loss::new(LossCause::BrowserBudget, 1, 3).only("e", None));
    let frozen = r#"{"cause":"browsers","since_ms":1,"until_ms":3,"scope":"e"}"#;
    assert_eq!(
        stored_tail(&store, "lost browsers 1 e"),
        format!("\u{1f}loss={frozen}")
    );
}

#[test]
fn a_side_record_keeps_a_field_of_a_later_release() {
    let later = empty_store(1);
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
