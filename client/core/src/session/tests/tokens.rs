//! Rejected and rotated tokens.

use super::*;

fn denied(status: u16) -> Error {
    Error::refused(status.try_into().unwrap(), None, b"")
}

#[test]
fn a_token_is_rejected_until_a_node_accepts_it() {
    for status in [401, 403] {
        let mut s = Script::holding(2, 5);
        s.fail_with(bad_gateway());
        assert!(!s.session.is_token_rejected());
        for error in [denied(status), failed_connection()] {
            s.next_connect();
            s.open();
            s.fail_with(error);
            assert!(s.session.is_token_rejected());
        }
        s.reopen(0);
        assert!(!s.session.is_token_rejected());
    }
}

#[test]
fn a_poll_shows_that_a_token_is_accepted() {
    let mut s = Script::with_polling(Polling::Only, None);
    s.open();
    s.fail_with(denied(401));
    assert!(s.session.is_token_rejected());
    s.next_connect();
    s.polled("A", snapshot_message(0, 5), 0);
    assert!(!s.session.is_token_rejected());
}

#[test]
fn a_new_token_is_tried_at_once_and_a_wrong_one_only_once() {
    let mut s = Script::holding(1, 5);
    s.fail_with(denied(401));
    s.pass(1_000);
    s.token_changed();
    assert_eq!(s.next_connect().0, 0);
    assert!(s.session.is_token_rejected(), "no node has accepted it yet");
    s.open();
    s.fail_with(denied(401));
    assert!(s.next_connect().0 >= 5_000);
}

#[test]
fn the_rejection_of_a_replaced_token_is_no_failure() {
    let mut s = Script::new(1);
    s.open();
    s.token_changed();
    s.fail_with(denied(401));
    assert!(!s.session.is_token_rejected());
    assert_eq!((s.next_connect().0, s.session.counters().failures), (0, 0));
}

#[test]
fn a_new_token_does_not_shorten_other_delays() {
    let mut s = Script::holding(1, 5);
    s.message(StreamMessage::Goodbye { retry_ms: 2_000 });
    s.token_changed();
    assert!(s.next_connect().0 >= 2_000);
}

traces!("tokens":
    a_token_is_rejected_until_a_node_accepts_it,
    a_poll_shows_that_a_token_is_accepted,
    a_new_token_is_tried_at_once_and_a_wrong_one_only_once,
    the_rejection_of_a_replaced_token_is_no_failure,
    a_new_token_does_not_shorten_other_delays,
);
