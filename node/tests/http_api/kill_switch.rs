//! A kill switch while a large change set is being planned.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::{Builder, Handle};

use crate::backup::{backup_of, body_of};
use crate::support::{Api, PATIENCE, Reply, flag, furnished, serving};

const POLICY: &str = "/v1/environments/prod/policies/a";

/// Runs a test with one blocking thread, which planning needs.
fn run(test: impl AsyncFnOnce(&Api)) {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).max_blocking_threads(1);
    runtime.enable_all().build().unwrap().block_on(async {
        let (node, api) = furnished().await;
        api.upgraded().await;
        test(&api).await;
        node.shutdown().await;
    });
}

/// Enough to be large for the Writer, in a body that is parsed in place.
fn many_flags() -> Vec<Value> {
    let one = |n| json!({"kind": "flag", "key": format!("many-{n}"), "value": flag()});
    Vec::from_iter((0..600).map(one))
}

fn puts(mut objects: Vec<Value>) -> Value {
    for object in &mut objects {
        object["op"] = "put".into();
    }
    objects.into()
}

/// Posts a large body and holds up its planning. Then disables the flag `a`, and releases the planning when that is
/// answered, or after `hold`. Returns the responses to the body and to the kill switch.
async fn disable_during(api: &Api, path: &str, body: Value, hold: Duration) -> (Reply, Reply) {
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (tell, started) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || (tell.send(()), released.recv()));
    started.await.unwrap();
    let disable = async {
        let is_planning = async {
            while Handle::current().metrics().blocking_queue_depth() == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, is_planning).await.unwrap();
        let disable = api.post("/v1/environments/prod/flags/a:disable", json!({}));
        let mut disable = std::pin::pin!(disable);
        let early = tokio::time::timeout(hold, &mut disable).await;
        drop(release);
        match early {
            Ok(response) => response.ok(),
            Err(_) => disable.await.ok(),
        }
    };
    tokio::join!(api.post(path, body), disable)
}

async fn is_enabled(api: &Api) -> bool {
    api.get(POLICY).await.ok().json["value"]["enabled"] == true
}

#[test]
fn a_kill_switch_is_committed_first_and_the_change_set_after_it() {
    run(async |api| {
        let (large, kill) = disable_during(api, "/v1/changes", puts(many_flags()), PATIENCE).await;
        assert_eq!(large.ok().version(), kill.version() + 1);
        api.get("/v1/flags/many-599").await.ok();
        assert!(!is_enabled(api).await);
    });
}

#[test]
fn a_kill_switch_waits_for_a_change_set_that_would_undo_it() {
    run(async |api| {
        let mut objects = many_flags();
        let policy = serving("off");
        objects.push(json!({"kind": "policy", "environment": "prod", "key": "a", "value": policy}));
        let hold = Duration::from_millis(300);
        let (large, kill) = disable_during(api, "/v1/changes", puts(objects), hold).await;
        assert_eq!(kill.version(), large.ok().version() + 1);
        assert!(!is_enabled(api).await);
    });
}

#[test]
fn a_restore_does_not_undo_the_kill_switch_that_passed_it() {
    run(async |api| {
        let backup = api.get("/v1/backup").await.ok();
        let mut body = body_of(&backup_of(&backup.bytes));
        body["objects"].as_array_mut().unwrap().extend(many_flags());
        let (restore, _) = disable_during(api, "/v1/cluster:restore", body, PATIENCE).await;
        assert_eq!(restore.ok().json["warnings"][0]["code"], "kill-switch");
        assert!(!is_enabled(api).await);
    });
}

#[tokio::test(start_paused = true)]
async fn a_large_change_set_names_the_kill_switch_that_it_ends() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let mut objects = many_flags()[..50].to_vec();
    objects
        .push(json!({"kind": "policy", "environment": "prod", "key": "a", "value": serving("on")}));
    for time in ["&at=2099-01-01T00:00:00Z", ""] {
        let disable = api.post("/v1/environments/prod/flags/a:disable", json!({}));
        let version = disable.await.ok().version();
        let path = format!("/v1/changes?base={version}{time}");
        let Reply { json, text, .. } = api.post(&path, puts(objects.clone())).await;
        let message = json["warnings"][0]["message"].as_str().unwrap_or_default();
        assert!(
            message.starts_with("this enables a in prod, which was disabled")
                && message.ends_with(&format!("(version {version})")),
            "{path}: {text}"
        );
    }
    node.shutdown().await;
}

/// Uses the routes for kill switches, reviews and the steps of a rollout.
pub(crate) async fn exercise(api: &Api) {
    let (prod, none) = ("/v1/environments/prod", json!({}));
    let create = puts(vec![json!({"kind": "flag", "key": "k", "value": flag()})]);
    let review = api
        .post("/v1/changes:review", create.clone())
        .await
        .ok()
        .json;
    assert_eq!(
        [&review["allowed"], &review["needs_approval"]],
        [true, false]
    );
    api.post("/v1/changes", create).await.ok();
    let ramp = json!({"steps": [5, 20, 100], "every_seconds": 3600});
    for (action, body) in [("rollout", ramp), ("advance", none.clone()), ("keep", none)] {
        let done = api.post(&format!("{prod}/flags/k:{action}"), body).await;
        assert!(done.status.is_success(), "{}", done.text);
        if action == "advance" {
            for path in ["", "/k", "/k/history"] {
                let read = api.get(&format!("{prod}/overlays{path}")).await.ok();
                assert!(read.text.contains(r#""weight":2000"#), "{}", read.text);
            }
        }
    }
    api.post(&format!("{prod}/flags:disable"), json!({"flags": ["k"]}))
        .await
        .ok();
    for path in ["", "/k", "/k/history"] {
        let read = api.get(&format!("{prod}/kill-switches{path}")).await.ok();
        assert!(read.text.contains(r#""replaced":"#), "{}", read.text);
    }
    api.post(&format!("{prod}/flags/k:enable"), json!({}))
        .await
        .ok();
    let when = json!([{"attribute": "platform", "op": "in", "values": ["ios"]}]);
    let for_ios = json!({"flags": ["k"], "when": when});
    api.post(&format!("{prod}/flags:disable"), for_ios)
        .await
        .ok();
    for path in ["", "/k", "/k/history"] {
        let path = format!("{prod}/partial-kill-switches{path}");
        let read = api.get(&path).await.ok();
        assert!(read.text.contains(r#""ios""#), "{}", read.text);
    }
    api.post(&format!("{prod}/flags/k:enable-for"), json!({"when": when}))
        .await
        .ok();
    let delete = json!([{"op": "delete", "kind": "policy", "environment": "prod", "key": "k"}]);
    api.post("/v1/changes", delete).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_resumed_restore_leaves_a_kill_switch_that_came_after_its_start() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let mut restore = body_of(&backup_of(&api.get("/v1/backup").await.ok().bytes));
    let base = api.get(POLICY).await.ok().version();
    let flags = many_flags();
    restore["objects"]
        .as_array_mut()
        .unwrap()
        .extend(flags[..2].to_vec());
    let first = format!("/v1/changes?restore=true&continues=true&base={base}");
    api.post(&first, puts(flags[..1].to_vec())).await.ok();
    api.post("/v1/environments/prod/flags/a:disable", json!({}))
        .await
        .ok();
    let resumed = api
        .post("/v1/cluster:restore", restore.clone())
        .await
        .ok()
        .json;
    assert_eq!(
        (&resumed["created"], &resumed["warnings"][0]["code"]),
        (&json!(1), &json!("kill-switch"))
    );
    assert!(!is_enabled(&api).await);
    api.post("/v1/cluster:restore?force=true", restore)
        .await
        .ok();
    assert!(!is_enabled(&api).await);
    node.shutdown().await;
}
