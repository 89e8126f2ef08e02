//! A canary beside that of another rollout.

use super::*;

fn rival(host: &str, is_earlier: bool) -> [Rival; 1] {
    [Rival {
        key: "prod-7".into(),
        claimed: vec![host.into()],
        exposed: vec![host.into()],
        is_earlier,
    }]
}

fn verdict(rivals: &[Rival], canary: &Canary, rows: &[Row]) -> String {
    let reads = HostReads {
        served_ms: NOW,
        ..READ
    };
    format!(
        "{:?}",
        judge_beside(rivals, canary, true, rows, |_| Some((reads, 1)))
    )
}

#[test]
fn it_takes_another_host_and_together_they_spare_one() {
    let rows = ["shop/a", "shop/b", "shop/c"].map(up);
    let found = verdict(&rival("a", true), &begun(true), &rows);
    assert!(found.contains(r#"hosts: ["b"]"#), "{found}");
}

#[test]
fn without_a_host_to_spare_it_waits_and_names_the_other_rollout() {
    let rows = ["shop/a", "shop/b", "mail/c", "mail/d"].map(up);
    for (rows, is_earlier) in [(&rows[..1], true), (&rows[..2], false), (&rows[..], true)] {
        let found = verdict(&rival("a", is_earlier), &begun(true), rows);
        let why = "Wait(\"waiting for the canary of rollout prod-7 on a, because shop has";
        assert!(found.contains(why), "{found}");
    }
}

#[test]
fn of_two_attempts_that_grow_into_each_other_only_the_later_one_waits() {
    let rows = ["shop/a", "shop/b", "mail/c"].map(up);
    let mut canary = serving(0);
    canary.is_waiting = false;
    let later = verdict(&rival("c", true), &canary, &rows);
    assert!(
        later.starts_with("Unsure(\"waiting for the canary"),
        "{later}"
    );
    let earlier = verdict(&rival("c", false), &canary, &rows);
    assert!(earlier.starts_with("Untested"), "{earlier}");
    assert!(
        earlier.contains("mail (another rollout has a canary there)"),
        "{earlier}"
    );
}

#[test]
fn the_crashes_of_another_canary_excuse_none_of_its_own() {
    let mut rows = [restarted("shop/a"), restarted("shop/b")].concat();
    rows.push(up("shop/c"));
    assert!(!verdict(&[], &withdrawn(1), &rows).starts_with("Harm"));
    let found = verdict(&rival("b", true), &withdrawn(1), &rows);
    assert!(found.starts_with("Harm"), "{found}");
}

#[test]
fn a_host_that_another_variant_left_hanging_is_neither_chosen_nor_the_spare_one() {
    let rows = ["shop/a", "shop/b", "shop/c"].map(up);
    let report = |row: &Row| {
        let read_ms = if row.0 == "shop/a" {
            NOW - 10 * MINUTE
        } else {
            NOW
        };
        Some((HostReads { read_ms, ..READ }, 100))
    };
    let found = format!("{:?}", judge_reports(&begun(true), true, &rows, report));
    assert!(found.contains(r#"hosts: ["b"]"#), "{found}");
}
