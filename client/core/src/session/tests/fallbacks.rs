//! Endpoints 0 and 1 are first choices, and 2 is a fallback.

use super::*;
use crate::probes::ProbeResult::{self, Failed, Fresh, Stale};

fn session() -> Script {
    let mut s = Script::idle(3);
    s.session.prefer_first(2);
    s
}

/// Runs the probes that are due against endpoints that answer at once, and returns those that were asked.
fn probe(s: &mut Script, answers: [ProbeResult; 3]) -> Vec<usize> {
    let (now, mut asked) = (ms(s.now), Vec::new());
    while let Some(mut probes) = s.session.due_probes(now) {
        while !probes.are_done(now) {
            for endpoint in probes.due(now) {
                asked.push(endpoint);
                probes.on_result(endpoint, answers[endpoint], now);
            }
        }
        if s.session.on_probed(&probes, now) {
            s.tell(Event::Start);
        }
    }
    asked
}

#[test]
fn a_start_takes_a_fallback_only_if_no_first_choice_is_fresh() {
    for (answers, chosen) in [
        ([Failed, Fresh, Fresh], 1),
        ([Fresh, Stale, Fresh], 0),
        ([Stale, Failed, Fresh], 2),
        ([Failed, Stale, Stale], 1),
        ([Failed, Failed, Stale], 2),
    ] {
        let mut s = session();
        let asked = probe(&mut s, answers);
        assert_eq!(s.session.endpoint(), chosen, "{answers:?}");
        assert_eq!(asked.contains(&2), !answers[..2].contains(&Fresh));
    }
}

#[test]
fn failures_lead_through_the_first_choices_to_the_fallback() {
    let mut s = session();
    probe(&mut s, [Fresh, Failed, Fresh]);
    let tried = [(); 2].map(|()| {
        s.fail();
        s.next_connect();
        s.session.endpoint()
    });
    assert_eq!(tried, [1, 2]);
}

#[test]
fn a_fallback_is_left_when_a_first_choice_is_fresh_again() {
    let mut s = session();
    probe(&mut s, [Failed, Failed, Fresh]);
    assert_eq!(probe(&mut s, [Fresh; 3]), [0; 0]);
    s.now += 5_000;
    probe(&mut s, [Stale, Failed, Fresh]);
    assert_eq!(s.session.endpoint(), 2);
    s.now += 5_000;
    probe(&mut s, [Failed, Fresh, Fresh]);
    assert_eq!((s.session.endpoint(), s.session.probes_at()), (1, None));
    assert_eq!(s.session.counters().failures, 0);
}
