//! The data of 0.5.0: feature level 13.

use super::mid_life::{self, assert_serves};

pub(super) const COMMIT: &str = "b3288691";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);
super::since_0_5::tests!(COMMIT);
super::mid_life::tests!(COMMIT);

/// Later releases end the guard when a rollout is kept.
#[tokio::test]
async fn stopping_the_guard_of_a_kept_rollout_moves_nobody() {
    let released = mid_life::open(COMMIT).await;
    for flag in [
        "kept-guarded",
        "kept-guarded-rule",
        "kept-guarded-continued",
    ] {
        let policy = released
            .get(&format!("/v1/environments/compat/policies/{flag}"))
            .await;
        let mut rules = policy["value"]["rules"].as_array().unwrap().iter();
        let guard = rules.find_map(|rule| rule.pointer("/serve/rollout/experiment/key")?.as_str());
        released.run(&format!("experiment stop {} -e compat", guard.unwrap()));
    }
    assert_serves(&released, "stored").await;
}
