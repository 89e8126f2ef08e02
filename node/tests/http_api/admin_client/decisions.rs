//! What a node decides, why, and the snapshot that a client begins with.

use std::sync::Arc;

use pennon_client::admin::{Evaluation, Expected, Resource};
use pennon_client::{Client, DecidedReason, Freshness, Source, Subject};
use pennon_cluster::net::MemoryNetwork;
use serde_json::{Value, json};

use super::{Wires, admin_of};
use crate::support::{PATIENCE, clock, furnished};

/// An evaluation of a list, as the node says it.
fn evaluated(one: &Evaluation) -> Value {
    let mut said = json!({
        "flag": one.flag, "enabled": one.enabled, "variant": one.variant, "value": one.value,
        "config_version": one.config_version, "reason": one.reason,
    });
    let given = [
        ("rule_id", one.rule_id.as_ref().map(|it| json!(it))),
        ("bucket", one.bucket.map(|it| json!(it))),
        ("detail", one.detail.as_ref().map(|it| json!(it))),
        ("experiment", one.experiment.as_ref().map(|it| json!(it))),
    ];
    for (name, value) in given {
        if let Some(value) = value {
            said[name] = value;
        }
    }
    said
}

#[tokio::test(start_paused = true)]
async fn a_node_evaluates_one_flag_or_all() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let split = json!({"enabled": true, "default": {"variant": "off"}, "rules": [{"id": "grown-up",
        "when": [{"attribute": "age", "op": "gte", "values": [18]},
            {"attribute": "groups", "op": "in", "values": ["beta"]}],
        "serve": {"rollout": {"experiment": {"key": "exp"}, "weights": [
            {"variant": "on", "weight": 50_000}, {"variant": "off", "weight": 50_000}]}}}]});
    let policy = Resource::policy("prod", "a");
    let written = admin.put(&policy, &split, Expected::Exists).await.unwrap();
    let user = Subject::new("user-42")
        .with("age", 42)
        .with("groups", ["x", "beta"]);
    let body =
        json!({"subject_key": "user-42", "attributes": {"age": 42, "groups": ["x", "beta"]}});

    let mut raw = api
        .post("/v1/environments/prod/evaluate/a", body.clone())
        .await
        .ok()
        .json;
    let one = admin.evaluate("prod", "a", &user).await.unwrap();
    assert_eq!(one.decided_by(), Some(DecidedReason::Split));
    assert_eq!(
        (one.rule_id.as_deref(), one.experiment.as_deref()),
        (Some("grown-up"), Some("exp"))
    );
    assert!(one.bucket.is_some());
    assert_eq!(
        (one.config_version, one.freshness),
        (written.version, Freshness::Fresh)
    );
    assert_eq!(json!(one.snapshot_version), raw["snapshot_version"]);
    assert_eq!(raw["freshness"], "FRESH");
    for name in ["snapshot_version", "freshness"] {
        raw.as_object_mut().unwrap().remove(name);
    }
    assert_eq!(evaluated(&one), raw);

    let raw = api
        .post("/v1/environments/prod/evaluate", body)
        .await
        .ok()
        .json;
    let mut pages = admin.evaluate_all("prod", &user).unwrap().page_len(1);
    let first = pages.next().await.unwrap().unwrap();
    assert_eq!(
        (json!(first.version), first.freshness),
        (raw["version"].clone(), Freshness::Fresh)
    );
    assert_eq!(first.items[0].snapshot_version, first.version);
    let all = [first.items, pages.items(100).await.unwrap()].concat();
    assert_eq!(
        Value::Array(all.iter().map(evaluated).collect()),
        raw["items"]
    );
    assert_eq!((all[0].flag.as_str(), all[1].flag.as_str()), ("a", "b/x:y"));
    assert_eq!(all[0], one);

    let unknown = admin.evaluate("prod", "nope", &user).await.unwrap();
    assert!(unknown.is_not_found() && unknown.value.is_none() && unknown.detail.is_some());
    let nowhere = admin.evaluate("nowhere", "a", &user).await.unwrap_err();
    assert!(nowhere.is_not_found() && !nowhere.outcome_unknown());
    let huge = Subject::new("u").with("text", "x".repeat(1 << 20));
    assert!(
        admin
            .evaluate("prod", "a", &huge)
            .await
            .unwrap_err()
            .is_invalid()
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_says_why_a_flag_is_what_it_is() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let policy = json!({"enabled": true, "default": {"variant": "off"}, "rules": [{"id": "grown-up",
        "when": [{"attribute": "age", "op": "gte", "values": [18]}], "serve": {"variant": "on"}}]});
    let resource = Resource::policy("prod", "a");
    admin
        .put(&resource, &policy, Expected::Exists)
        .await
        .unwrap();
    for (age, steps) in [(42, 1), (17, 2)] {
        let user = Subject::new("user-42").with("age", age);
        let body = json!({"subject_key": "user-42", "attributes": {"age": age}});
        let raw = api.post("/v1/environments/prod/explain/a", body).await.ok();
        let why = admin.explain("prod", "a", &user).await.unwrap();
        let decided = admin.evaluate("prod", "a", &user).await.unwrap();
        assert_eq!(why.evaluation, decided);
        let trace = json!({"steps": why.trace.steps, "truncated": why.trace.truncated});
        assert_eq!(trace, raw.json["trace"]);
        assert_eq!(why.trace.steps.len(), steps, "{trace}");
        assert_eq!(why.trace.steps[0]["rule_id"], "grown-up");
        assert_eq!(why.trace.steps[0]["clauses"][0]["found"], f64::from(age));
    }
    let unknown = admin.explain("prod", "nope", &Subject::new("u")).await;
    let unknown = unknown.unwrap();
    assert!(unknown.evaluation.is_not_found() && unknown.trace.steps.is_empty());
    let nowhere = admin.explain("nowhere", "a", &Subject::new("u")).await;
    assert!(nowhere.unwrap_err().is_not_found());
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_whole_and_a_client_begins_with_it() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let tagged = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off",
        "tags": ["shop"]});
    let key = Resource::flag("a");
    admin.put(&key, &tagged, Expected::Exists).await.unwrap();
    let shop = Resource::application("shop");
    let tags = json!({"tags": ["shop"]});
    let last = admin.put(&shop, &tags, Expected::Absent).await.unwrap();

    let raw = api.get("/v1/environments/prod/snapshot").await.ok().json;
    let all = admin.snapshot("prod", None).await.unwrap();
    assert_eq!(
        (json!(all.version()), json!(all.digest())),
        (raw["version"].clone(), raw["digest"].clone())
    );
    assert_eq!(
        serde_json::from_slice::<Value>(all.as_bytes()).unwrap(),
        raw
    );
    assert_eq!((all.len(), all.is_empty()), (3, false));
    let part = admin.snapshot("prod", Some("shop")).await.unwrap();
    assert_eq!((part.len(), part.version()), (1, all.version()));
    assert_ne!(part.digest(), all.digest());

    // What it says goes on being there under its version.
    let then = admin
        .snapshot_at("prod", None, all.version())
        .await
        .unwrap();
    assert_eq!(
        (then.version(), then.digest()),
        (all.version(), all.digest())
    );
    admin.disable("prod", "a").await.unwrap();
    let gone = admin
        .snapshot_at("prod", None, all.version())
        .await
        .unwrap_err();
    assert!(gone.is_not_found(), "{gone}");
    for (environment, application) in [("nowhere", None), ("prod", Some("nothing"))] {
        let refused = admin.snapshot(environment, application).await.unwrap_err();
        assert!(refused.is_not_found(), "{refused}");
    }
    let refused = admin.snapshot("no environment", None).await.unwrap_err();
    assert!(refused.is_settings(), "{refused}");
    assert!(last.version <= all.version());

    // Where no node can be reached, a client begins with it.
    let silent = Arc::new(Wires(MemoryNetwork::new()));
    let flags = Client::builder(["http://n9"])
        .clock(clock())
        .connector(silent)
        .environment("prod");
    let flags = flags.bootstrap(all.into_bytes()).start().unwrap();
    flags.ready(PATIENCE).await.unwrap();
    let user = Subject::new("user-42");
    assert!(flags.bool("a", &user, false));
    assert_eq!(flags.status().source, Some(Source::Bootstrap));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_bundled_snapshot_has_the_flags_of_later_state_formats() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let upgraded = async {
        while api.get("/v1/cluster").await.json["feature_level"].as_u64() < Some(5) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, upgraded).await.unwrap();
    let clause =
        json!({"attribute": "$now", "op": "after", "values": ["2020-01-01"], "lenient": true});
    let rules = json!([{"when": [clause], "serve": {"variant": "on"}}]);
    let policy = json!({"enabled": true, "rules": rules, "default": {"variant": "off"}});
    api.replace("/v1/environments/prod/policies/a", policy)
        .await
        .ok();

    let newest = admin.snapshot("prod", None).await.unwrap();
    let pinned = admin.snapshot_at("prod", None, newest.version()).await;
    let oldest = admin.snapshot_in_format("prod", None, 1).await;
    for snapshot in [Ok(newest), pinned, oldest] {
        let flags = Client::builder(["http://n9"])
            .clock(clock())
            .connector(Arc::new(Wires(MemoryNetwork::new())))
            .environment("prod");
        let flags = flags
            .bootstrap(snapshot.unwrap().into_bytes())
            .start()
            .unwrap();
        flags.ready(PATIENCE).await.unwrap();
        assert!(flags.is_enabled("a", &Subject::new("u")));
    }
    node.shutdown().await;
}
