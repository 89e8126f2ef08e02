//! RFC 9110: entity tag lists, weak tags and HEAD.

use crate::support::{flag, furnished};

#[tokio::test(start_paused = true)]
async fn preconditions_take_lists_and_if_match_compares_strongly() {
    let (node, api) = furnished().await;
    for (header, tags, status) in [
        ("if-match", r#""999", "NOW""#, 200),
        ("if-match", r#"W/"1", "a,b",, "NOW""#, 200),
        ("if-match", r#""998", "999""#, 412),
        ("if-match", r#"W/"NOW""#, 412),
        ("if-match", r#""other""#, 412),
        ("if-match", r#""NOW" "999""#, 400),
        ("if-match", "NOW", 400),
    ] {
        let before = api.get("/v1/flags/a").await.json["version"].clone();
        let tags = tags.replace("NOW", &before.to_string());
        let key = format!("{before}-{}", tags.replace(' ', ""));
        let headers = [(header, tags.as_str()), ("idempotency-key", key.as_str())];
        for attempt in ["first", "retry"] {
            let reply = api.send("PUT", "/v1/flags/a", &headers, Some(flag())).await;
            assert_eq!(reply.status, status, "{tags} {attempt}: {}", reply.text);
        }
        let after = api.get("/v1/flags/a").await.json["version"].clone();
        assert_eq!(after != before, status == 200, "{tags}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn head_has_the_content_length_of_get_or_none() {
    let (node, api) = furnished().await;
    for path in [
        "/v1/flags/a",
        "/v1/flags/missing",
        "/missing",
        "/openapi.json",
        "/v1/backup",
        "/",
    ] {
        let head = api.send("HEAD", path, &[], None).await;
        assert_eq!(
            head.header("content-length"),
            api.get(path).await.bytes.len().to_string(),
            "{path}"
        );
    }
    let stream = api
        .send("HEAD", "/v1/environments/prod/stream", &[], None)
        .await;
    assert_eq!(stream.ok().header("content-length"), "");
    let cached = api
        .send("HEAD", "/v1/flags/a", &[("if-none-match", "*")], None)
        .await;
    assert_eq!(
        (cached.status.as_u16(), cached.header("content-length")),
        (304, "")
    );
    node.shutdown().await;
}
