//! Moving a schedule, and what `apply` does to one.

use super::*;

fn schedule(site: &Site, line: &str) -> String {
    format!("prod-{}", site.version(line))
}

#[test]
fn a_moved_change_runs_at_its_new_time() {
    let site = Site::new();
    let id = schedule(&site, "flag disable f -e prod --at +1d");
    site.run(&format!("pending move {id} --at 2099-01-04T09:00Z"))
        .exits(0)
        .prints("scheduled for 2099-01-04");
    site.all(&[&format!("pending move {id} --at +1s")]);
    eventually("the disable", || (!site.is_on("f")).then_some(()));
}

#[test]
fn a_moved_change_needs_a_new_approval() {
    let site = Site::new();
    site.all(&["env edit prod --require-approval true"]);
    let id = schedule(
        &site,
        "flag rollout f -e prod on=5 --at +1d --override --reason test",
    );
    site.run(&format!("pending move {id} --at +2d"))
        .exits(0)
        .prints("awaiting approval");
}

#[test]
fn a_started_rollout_cannot_be_moved() {
    let site = Site::new();
    site.all(&["flag create h"]);
    let id = schedule(&site, "rollout start h -e prod --steps 5,100 --every 1d");
    site.run(&format!("pending move {id} --at +2d"))
        .exits(1)
        .complains("has started");
}

#[test]
fn an_enable_is_suspended_when_its_targeting_moves_behind_it() {
    let site = Site::new();
    site.all(&["flag disable f -e prod"]);
    let id = schedule(&site, "flag rollout f -e prod on=5 --at +1d");
    site.all(&["flag enable f -e prod --at +2d"]);
    site.run(&format!("pending move {id} --at +3d"))
        .exits(0)
        .complains("is suspended");
}

#[test]
fn an_enable_is_suspended_when_it_moves_before_its_targeting() {
    let site = Site::new();
    site.all(&[
        "flag disable f -e prod",
        "flag rollout f -e prod on=5 --at +2d",
    ]);
    let id = schedule(&site, "flag enable f -e prod --at +3d");
    for (time, state) in [("+4d", "scheduled for"), ("+1d", "suspended")] {
        site.run(&format!("pending move {id} --at {time}"))
            .exits(0)
            .prints(state);
    }
}

#[test]
fn a_change_cannot_move_behind_one_that_builds_on_it() {
    let site = Site::new();
    let id = schedule(&site, "flag rollout f -e prod on=5 --at +1d");
    site.all(&["flag rollout f -e prod on=50 --at +2d"]);
    site.run(&format!("pending move {id} --at +3d"))
        .exits(1)
        .complains("builds on");
}

#[test]
fn a_new_schedule_names_the_others() {
    let site = Site::new();
    let id = schedule(&site, "flag enable f -e prod --at 2099-01-04T09:00Z");
    site.run("flag enable f -e prod --at +10d")
        .exits(0)
        .complains(&format!(
            "{id} (enable f in prod) is also scheduled, for 2099-01-04"
        ));
}

#[test]
fn apply_lists_its_cancellations_and_keep_pending_prevents_them() {
    let site = Site::new();
    let cancelled =
        |options| site.apply(&format!("-o json {options}")).exits(0).json()["cancelled"].take();
    site.commit(POLICY, "rules", json!([rule("DE")]));
    let id = schedule(&site, "apply -f DIR/files --yes --at +7d");
    site.commit(POLICY, "rules", Value::Null);
    site.apply("--keep-pending")
        .exits(0)
        .complains("is still pending");
    assert_eq!(cancelled("--keep-pending"), json!([]));
    assert_eq!(cancelled("--dry-run")[0]["pending"], id);
    assert_eq!(cancelled("")[0]["pending"], id);
    site.commit(POLICY, "rules", json!([rule("DE")]));
    let id = schedule(&site, "apply -f DIR/files --yes --at +7d");
    assert_eq!(cancelled("--keep-pending --at +8d")[0]["pending"], id);
}

#[test]
fn a_trial_cannot_be_moved_past_its_end() {
    let site = Site::new();
    site.all(&["segment add trial ada -e prod"]);
    for [begin, finish, other] in [
        [
            "flag target f c3 --serve on",
            "flag target f c3 --remove",
            "flag target f c4 --serve on",
        ],
        [
            "segment add trial c3",
            "segment remove trial c3",
            "segment add trial c4",
        ],
    ] {
        let start = schedule(&site, &format!("{begin} -e prod --at +2d"));
        let end = schedule(&site, &format!("{finish} -e prod --at +5d"));
        site.run(&format!("pending move {start} --at +7d"))
            .complains(&format!("cannot pass {end}"));
        site.run(&format!("pending move {end} --at +1d"))
            .complains(&format!("cannot pass {start}"));
        let other = schedule(&site, &format!("{other} -e prod --at +6d"));
        site.all(&[&format!("pending move {other} --at +1d")]);
    }
}

#[test]
fn a_scheduled_rule_gets_a_position_instead_of_a_command_that_acts_now() {
    let site = Site::new();
    let add = |options: &str, when| {
        let line = format!("rule add f -e prod --yes {options} --when");
        site.node.run_with(&line, &[when])
    };
    add("--serve on", "plan in pro").exits(0);
    add("--serve off --position 2 --dry-run", "country in FR")
        .prints("pennon rule move f 2 --to 1");
    let run = add(
        "--serve off --position 2 --dry-run --at +1d",
        "country in FR",
    );
    let run = run.exits(0).prints("put the rule at position 1");
    assert!(!run.out.contains("rule move"), "{}", run.out);
}

#[test]
fn a_sale_cannot_be_moved_past_its_end() {
    let site = Site::new();
    site.all(&["flag create sale"]);
    let start = schedule(&site, "flag enable sale -e prod --at +2d");
    let end = schedule(&site, "flag disable sale -e prod --at +3d");
    site.run(&format!("pending move {start} --at +7d"))
        .complains(&format!("cannot pass {end}"));
    site.run(&format!("pending move {end} --at +1d"))
        .complains(&format!("cannot pass {start}"));
    site.all(&[
        &format!("pending move {end} --at +9d"),
        &format!("pending move {start} --at +7d"),
    ]);
}
