//! `for_subject`: a pin with the subject of its request. `pins.rs` has what it does when it is stale.

use pennon_client::Subject;
use pennon_client::testing::TestClient;
use serde_json::{Value, json};

#[test]
fn every_getter_reads_for_the_subject() {
    let flags = TestClient::new()
        .set_for("ada", "dark", true)
        .set_for("ada", "rows", 20)
        .set_for("ada", "color", "blue")
        .set_for("ada", "sizes", json!([1, 2]));
    let ada = Subject::new("ada");
    let request = flags.for_subject(&ada);
    assert!(request.is_enabled("dark") && request.bool("missing", true));
    assert_eq!(request.integer("rows", 0), 20);
    assert_eq!(request.number("rows", 0.0), 20.0);
    assert_eq!(request.string("color", ""), "blue");
    assert_eq!(request.json("sizes", Value::Null), json!([1, 2]));
    assert_eq!(request.value::<Vec<u8>>("sizes", Vec::new()), [1, 2]);
    assert_eq!(json!(request.evaluate("rows"))["value"], 20);
    assert_eq!(json!(request.all_flags())["color"]["value"], "blue");
    assert_eq!(request.browser_flags(None), flags.browser_flags(&ada, None));
}

#[test]
fn it_keeps_its_version() {
    let flags = TestClient::new().set("dark", true);
    let ada = Subject::new("ada");
    let request = flags.for_subject(&ada);
    flags.set("dark", false);
    assert!(request.is_enabled("dark"));
    assert!(request.version() < flags.version());
}

#[test]
fn exposures_and_outcomes_are_those_of_the_subject() {
    let flags = TestClient::new().set("dark", true);
    let ada = Subject::new("ada");
    let request = flags.for_subject(&ada);
    request.record_exposure(&request.evaluate("dark"));
    assert_eq!(flags.exposures()[0].subject_key, "ada");

    request.track("a", None);
    request.track_with("b", 1.5, [("size", 42)]);
    request.track_once("c", 1001, None);
    request.track_once_with("d", "order 7", 2.5, [("size", 43)]);
    let expected = json!([
        {"metric": "a", "subject_key": "ada"},
        {"metric": "b", "subject_key": "ada", "value": 1.5, "attributes": {"size": "42"}},
        {"metric": "c", "subject_key": "ada", "id": "1001"},
        {"metric": "d", "subject_key": "ada", "value": 2.5, "attributes": {"size": "43"}, "id": "order 7"},
    ]);
    assert_eq!(json!(flags.outcomes()), expected);
}

#[tokio::test]
async fn a_task_can_keep_it_across_an_await() {
    let flags = TestClient::new().set("dark", true).client();
    let handler = tokio::spawn(async move {
        let ada = Subject::new("ada");
        let request = flags.for_subject(&ada);
        tokio::task::yield_now().await;
        request.is_enabled("dark")
    });
    assert!(handler.await.unwrap());
}
