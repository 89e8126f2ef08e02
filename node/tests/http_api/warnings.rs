//! Legal writes that are probably mistakes succeed with `warnings`.

use serde_json::{Value, json};

use crate::support::{Reply, flag, furnished, rollout, serving};

const SEGMENT: &str = "/v1/environments/prod/segments/beta";
const POLICY: &str = "/v1/environments/prod/policies/beta";

fn warnings(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text);
    let all = reply.json["warnings"].as_array().into_iter().flatten();
    all.map(|one| json!([one["code"], one["pointer"]]))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_shared_salt_is_reported_whichever_side_is_written() {
    let (node, api) = furnished().await;
    api.create("/v1/flags/beta", flag()).await;
    let mut policy = serving("off");
    let serve = rollout(&[("on", 50), ("off", 50)]);
    policy["rules"] = json!([{"when": [{"op": "in_segment", "values": ["beta"]}], "serve": serve}]);
    assert_eq!(
        warnings(&api.create(POLICY, policy.clone()).await),
        json!([])
    );
    let fifth = json!({"rules": [{"when": [], "rollout": {"share": 20, "of": 100}}]});
    assert_eq!(
        warnings(&api.replace(SEGMENT, fifth).await),
        json!([["shared-salt", "/rules/0/rollout"]])
    );
    let write = json!({"op": "put", "kind": "policy", "environment": "prod", "key": "beta", "value": policy});
    assert_eq!(
        warnings(&api.post("/v1/changes", json!([write])).await),
        json!([["shared-salt", "/0/value/rules/0/serve/rollout"]])
    );
    policy["rules"][0]["serve"]["rollout"]["salt"] = "flag=beta".into();
    assert_eq!(warnings(&api.replace(POLICY, policy).await), json!([]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn weights_that_move_subjects_needlessly_come_with_better_ones() {
    let (node, api) = furnished().await;
    let config =
        json!({"type": "number", "variants": {"a": 1, "b": 2, "c": 3}, "off_variant": "a"});
    api.create("/v1/flags/beta", config).await;
    let policy = |weights: &[(&str, u32)]| json!({"enabled": true, "default": rollout(weights)});
    let first = policy(&[("a", 80), ("b", 10), ("c", 10)]);
    api.create(POLICY, first.clone()).await;
    let reply = api
        .replace(POLICY, policy(&[("a", 60), ("b", 20), ("c", 20)]))
        .await;
    assert_eq!(
        warnings(&reply),
        json!([["needless-reassignment", "/default/rollout/weights"]])
    );
    assert!(
        reply
            .text
            .contains("30% of subjects change variant, 10% needlessly"),
        "{}",
        reply.text
    );
    assert!(
        reply.text.contains("a=60 b=10 c=10 b=10 c=10"),
        "{}",
        reply.text
    );
    api.replace(POLICY, first).await.ok();
    let better = policy(&[("a", 60), ("b", 10), ("c", 10), ("b", 10), ("c", 10)]);
    assert_eq!(warnings(&api.replace(POLICY, better).await), json!([]));
    node.shutdown().await;
}
