//! What browsers may see is always that of the snapshot held.

use pennon_evaluator::wire::Visibility;

use super::*;

impl Script {
    fn hide(&mut self, flag: &str) {
        let mut visibility = Visibility::default();
        visibility.server_only.insert(flag.into());
        let attempt = self.attempt();
        self.session.on_visibility(attempt, Some(visibility));
    }

    fn hidden(&self) -> Option<&str> {
        let visibility = self.session.held()?.visibility.as_ref()?;
        visibility.server_only.first().map(String::as_str)
    }
}

#[test]
fn visibility_applies_with_the_next_message_that_is_not_older() {
    let mut s = Script::holding(1, 5);
    s.hide("a");
    assert_eq!(s.hidden(), None);
    s.message(heartbeat(5));
    assert_eq!(s.hidden(), Some("a"));
    s.hide("b");
    s.message(heartbeat(4));
    assert_eq!(s.hidden(), Some("a"));
    s.message(delta_message(0, 5, 7));
    assert_eq!(s.hidden(), Some("b"));
}

#[test]
fn a_change_from_a_node_that_sends_no_visibility_makes_it_unknown() {
    let mut s = Script::holding(2, 5);
    s.hide("a");
    s.message(heartbeat(5));
    s.fail();
    s.next_connect();
    s.open();
    s.message(hello_of("A", Intent::Changes, 7));
    assert_eq!(s.hidden(), Some("a"));
    s.message(delta_message(0, 5, 7));
    assert_eq!(s.hidden(), None);
}
