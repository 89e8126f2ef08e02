//! A request body is never read as a marker of the released peer encoding.

use serde_json::json;

use crate::support::furnished;

#[tokio::test(start_paused = true)]
async fn a_value_that_starts_with_a_marker_is_invalid() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let path = "/v1/environments/prod/segments/beta";
    let headers = [("content-type", "application/json"), ("if-match", "*")];
    for marker in ['\0', '\u{1}', '\u{2}'] {
        let text = format!(r#"{marker}{{"action":"add","ids":["bob"]}}"#);
        let put = api.raw("PUT", path, &headers, text.clone()).await;
        put.problem(400, "validation");
        let mut change = json!({"op": "put", "kind": "segment", "environment": "prod"});
        change["key"] = "beta".into();
        change["value"] = text.into();
        let posted = api.post("/v1/changes", json!([change])).await;
        posted.problem(400, "validation");
    }
    let stored = api.get(path).await.ok().json;
    assert_eq!(stored["value"], json!({"included": ["alice"]}));
    node.shutdown().await;
}
