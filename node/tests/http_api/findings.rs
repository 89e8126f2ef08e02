//! What each role sees of `/v1/findings`.

use pennon_client::admin::NewToken;
use serde_json::json;

use crate::guards::{admin, issue};
use crate::support::furnished;

#[tokio::test(start_paused = true)]
async fn a_writer_sees_only_its_environments() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/environments/secret", json!({})).await;
    let writer = issue(&admin, NewToken::writer(["prod"]), json!({})).await;
    for (holder, sees_all) in [(&admin, true), (&writer, false)] {
        let text = holder.get("/v1/findings").await.ok().json.to_string();
        assert!(text.contains("environment prod"));
        assert_eq!(text.contains("secret"), sees_all, "{text}");
    }
    assert_eq!(
        writer.get("/v1/findings?environment=secret").await.status,
        403
    );
    node.shutdown().await;
}
