//! Which responses to a write have `Pennon-Final`, so that a client may cancel its other attempts.

use serde_json::{Value, json};

use crate::support::{Api, Reply, flag, furnished, serving};

const FLAG: &str = "/v1/environments/prod/flags/a";

async fn keyed(api: &Api, path: &str, key: &str) -> Reply {
    let headers = [("idempotency-key", key)];
    api.send("POST", path, &headers, None).await
}

fn is_final(reply: &Reply) -> bool {
    reply.headers.contains_key("pennon-final")
}

fn warnings(reply: &Reply) -> &Value {
    &reply.json["warnings"]
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_can_lack_warnings_is_not_final() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.post(&format!("{FLAG}:disable"), json!({})).await.ok();
    for verb in ["disable", "enable"] {
        let path = format!("{FLAG}:{verb}");
        let first = keyed(&api, &path, verb).await.ok();
        let repeat = keyed(&api, &path, verb).await.ok();
        let says_already_off = [&first, &repeat].map(|one| one.text.contains("already off"));
        assert_eq!(says_already_off, [verb == "disable", false]);
        assert!(is_final(&first) && !is_final(&repeat), "{verb}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_repeated_kill_switch_is_final_and_has_all_warnings() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "a", "variants": ["on"], "negate": true}]);
    api.create("/v1/flags/fallback", flag()).await.ok();
    let created = api.create("/v1/environments/prod/policies/fallback", policy);
    created.await.ok();
    let path = format!("{FLAG}:disable");
    let first = keyed(&api, &path, "k").await.ok();
    assert!(first.text.contains("turns fallback on"), "{}", first.text);
    let repeat = keyed(&api, &path, "k").await.ok();
    assert_eq!(warnings(&first), warnings(&repeat));
    assert!(is_final(&first) && is_final(&repeat));
    node.shutdown().await;
}

// I9
#[tokio::test(start_paused = true)]
async fn a_refusal_is_final_only_if_the_log_remembers_it() {
    let (node, api) = furnished().await;
    let missing = "/v1/environments/prod/flags/missing:disable";
    let refused = keyed(&api, missing, "k").await;
    assert_eq!((refused.status.as_u16(), is_final(&refused)), (404, true));
    let unkeyed = api.post(missing, json!({})).await;
    assert_eq!((unkeyed.status.as_u16(), is_final(&unkeyed)), (404, false));
    let early = keyed(&api, &format!("{FLAG}:disable?approval=override"), "l").await;
    assert_eq!((early.status.as_u16(), is_final(&early)), (400, false));
    node.shutdown().await;
}
