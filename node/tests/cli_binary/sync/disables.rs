//! A disable in git waits only in a swap (S3).

use serde_json::json;

use super::{POLICY, Pipeline, SYNC, rule};

const OTHER: &str = "main/environments/prod/policies/b.json";
const REQUEST: &str = "sync -f DIR/main --yes --request-approval";

fn is_on(pipeline: &Pipeline, flag: &str) -> bool {
    pipeline.policy(flag)["enabled"] == true
}

/// `a` is on, and `b` is off or at 0%. Changes need an approval.
fn gated(b: &str) -> Pipeline {
    let pipeline = Pipeline::new();
    pipeline.all(&[
        b,
        "export -f DIR/main",
        SYNC,
        "env edit prod --require-approval true",
    ]);
    pipeline
}

#[test]
fn it_does_not_wait_for_an_earlier_launch_and_a_revert_ends_it() {
    let pipeline = gated("flag disable b -e prod");
    pipeline.commit(OTHER, "enabled", json!(true));
    pipeline.all(&[REQUEST]);
    pipeline.commit(POLICY, "enabled", json!(false));
    pipeline.commit(POLICY, "rules", json!([rule("late")]));
    pipeline
        .run(REQUEST)
        .exits(0)
        .complains("turned off at version");
    assert!(!is_on(&pipeline, "a") && !is_on(&pipeline, "b"));
    assert!(pipeline.rules().is_empty());

    pipeline.commit(POLICY, "enabled", json!(true));
    pipeline.commit(POLICY, "rules", json!([]));
    let request = pipeline.run(&format!("{REQUEST} -o json")).exits(0).json();
    pipeline.approve(request["pending"].as_str().unwrap());
    assert!(is_on(&pipeline, "a") && is_on(&pipeline, "b"));
}

#[test]
fn a_swap_waits_also_in_a_rerun_and_holds_no_later_disable() {
    for (before, field, value) in [
        ("flag disable b -e prod", "enabled", json!(true)),
        (
            "flag rollout b on=0 -e prod",
            "default",
            json!({"variant": "on"}),
        ),
    ] {
        let pipeline = gated(before);
        pipeline.all(&[
            "flag create c",
            "flag enable c -e prod --override --reason test",
            "export -f DIR/main",
        ]);
        pipeline.commit(OTHER, field, value);
        pipeline.commit(POLICY, "enabled", json!(false));
        for _ in 0..2 {
            pipeline
                .run(REQUEST)
                .exits(7)
                .complains("These disables wait");
            assert!(is_on(&pipeline, "a"));
        }
        pipeline.commit(
            "main/environments/prod/policies/c.json",
            "enabled",
            json!(false),
        );
        pipeline.run(REQUEST).exits(7);
        assert!(is_on(&pipeline, "a") && !is_on(&pipeline, "c"));
    }
}

#[test]
fn it_waits_for_its_new_off_variant() {
    let pipeline = gated("flag disable b -e prod");
    pipeline.commit(POLICY, "enabled", json!(false));
    pipeline.commit(POLICY, "off_variant", json!("on"));
    pipeline
        .run(REQUEST)
        .exits(7)
        .complains("These disables wait");
    assert!(is_on(&pipeline, "a"));
}

#[test]
fn it_waits_for_no_conflict_and_no_invalid_file() {
    for (variant, exit_code) in [("off", 4), ("unknown", 1)] {
        let pipeline = Pipeline::new();
        pipeline.all(&[SYNC]);
        if exit_code == 4 {
            pipeline.all(&["flag rollout b on=30 -e prod"]);
        }
        pipeline.commit(OTHER, "default", json!({"variant": variant}));
        pipeline.commit(POLICY, "enabled", json!(false));
        pipeline
            .run(SYNC)
            .exits(exit_code)
            .complains("only partly applied");
        assert!(!is_on(&pipeline, "a"));
    }
}

#[test]
fn a_swap_stays_whole_beside_a_conflict_or_an_invalid_file() {
    const THIRD: &str = "main/environments/prod/policies/c.json";
    for (is_conflict, exit_code) in [(true, 4), (false, 1)] {
        let pipeline = Pipeline::new();
        pipeline.all(&[
            "flag rollout b on=0 -e prod",
            "flag create c",
            "flag enable c -e prod",
            "export -f DIR/main",
            SYNC,
        ]);
        if is_conflict {
            pipeline.all(&["flag rollout b on=1 -e prod"]);
        } else {
            pipeline.commit(THIRD, "default", json!({"variant": "unknown"}));
        }
        pipeline.commit(OTHER, "default", json!({"variant": "on"}));
        pipeline.commit(POLICY, "enabled", json!(false));
        pipeline.run(SYNC).exits(exit_code);
        assert!(is_on(&pipeline, "a"), "conflict: {is_conflict}");
    }
}

#[test]
fn a_run_that_nothing_holds_up_stays_one_change_set() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.commit(OTHER, "default", json!({"variant": "off"}));
    pipeline.commit(POLICY, "enabled", json!(false));
    let version = pipeline.version();
    pipeline.all(&[REQUEST]);
    assert_eq!(pipeline.version(), version + 1);
    assert_eq!(pipeline.policy("b")["default"], json!({"variant": "off"}));
}

#[test]
fn a_launch_of_another_project_in_the_same_run_is_no_swap() {
    let pipeline = gated("flag disable b -e prod");
    pipeline.all(&["flag edit b --project search --override --reason test"]);
    pipeline.commit(OTHER, "enabled", json!(true));
    pipeline.commit(POLICY, "enabled", json!(false));
    pipeline.all(&[REQUEST]);
    assert!(!is_on(&pipeline, "a") && !is_on(&pipeline, "b"));
}

#[test]
fn its_dry_run_passes_while_an_earlier_commit_is_in_conflict() {
    const DRY_RUN: &str = "sync -f DIR/main --dry-run";
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, "flag rollout b on=30 -e prod"]);
    pipeline.commit(OTHER, "default", json!({"variant": "off"}));
    pipeline.run(SYNC).exits(4);
    pipeline.run(DRY_RUN).exits(4);
    pipeline.commit(POLICY, "enabled", json!(false));
    let said = pipeline.run(DRY_RUN).exits(0);
    assert!(
        !said
            .complains("still turn off at once")
            .err
            .contains("disables wait")
    );
    pipeline.commit(POLICY, "rules", json!([rule("more")]));
    pipeline.run(DRY_RUN).exits(4);
}
