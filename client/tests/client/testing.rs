//! The client for tests of applications.

use std::time::Duration;

use pennon_client::testing::TestClient;
use pennon_client::{Client, Freshness, Reason, Source, StalePolicy, Subject};
use serde_json::json;

/// As an application would have it: it knows nothing of tests.
struct Shop {
    flags: Client,
}

impl Shop {
    fn price(&self, user: &Subject) -> i64 {
        let discount = self.flags.integer("discount", user, 0);
        100 - discount
    }
}

#[test]
fn every_type_and_subject_gets_what_was_set() {
    let flags = TestClient::new()
        .set("on", true)
        .set("color", "blue")
        .set("discount", 7)
        .set("ratio", 0.25)
        .set("limits", json!({"rows": [1, 2]}))
        .set_for("anna", "discount", 20)
        .set_for("ben", "discount", 30)
        .set_for("anna", "only-anna", true);
    let shop = Shop {
        flags: flags.client(),
    };
    let subjects = ["anna", "ben", "carl"].map(Subject::new);
    assert_eq!(
        subjects.each_ref().map(|user| shop.price(user)),
        [80, 70, 93]
    );
    let [anna, _, carl] = &subjects;
    assert!(flags.is_enabled("on", carl));
    assert_eq!(flags.string("color", carl, ""), "blue");
    assert_eq!(flags.number("ratio", carl, 0.0), 0.25);
    assert_eq!(flags.json("limits", carl, json!(null))["rows"][1], 2);
    let only = |user| flags.bool("only-anna", user, true);
    assert!(only(anna) && !only(carl));
    assert_eq!(flags.integer("color", carl, 5), 5, "of another type");
    assert_eq!(
        flags.evaluate("nobody", anna).reason().as_str(),
        "FLAG_NOT_FOUND"
    );
}

#[tokio::test]
async fn it_is_the_real_client() {
    let flags = TestClient::with_policy(StalePolicy::ReturnDefault).set("on", true);
    let user = Subject::new("u");
    let (page, mut changes) = (flags.pin(), flags.changes());
    let before = flags.version().unwrap();
    flags.set("on", false).set("other", 1);
    assert!(page.is_enabled("on", &user) && !flags.is_enabled("on", &user));
    let change = changes.next().await.unwrap();
    assert!(change.affects("on") && change.affects("other"));
    let now = flags.wait_for(before, Duration::ZERO).await.unwrap();
    assert!(now > before);
    assert!(flags.evaluate("on", &user).config_version() > before);
    flags.fresh(Duration::ZERO).await.unwrap();
    let status = flags.status();
    assert!(status.is_fresh() && status.source == Some(Source::Code));

    flags.set_stale(true);
    let evaluation = flags.evaluate("other", &user);
    assert_eq!(
        (evaluation.freshness(), evaluation.reason()),
        (Freshness::Stale, Reason::Stale)
    );
    assert_eq!(flags.integer("other", &user, 9), 9);
    assert!(!flags.status().is_fresh());
    flags.set_stale(false).remove("on");
    assert_eq!(flags.integer("other", &user, 9), 1);
    assert!(flags.bool("on", &user, true), "gone");
}

#[test]
fn what_no_flag_can_be_is_refused_with_its_name() {
    let refusal = |set: fn(&TestClient)| {
        let flags = TestClient::new();
        let flags = std::panic::AssertUnwindSafe(&flags);
        let refused = std::panic::catch_unwind(|| set(&flags)).unwrap_err();
        *refused.downcast::<String>().unwrap()
    };
    let text = refusal(|flags| drop(flags.set("two words", true)));
    assert!(text.contains("invalid flag key \"two words\""), "{text}");
    let text = refusal(|flags| drop(flags.set("null", json!(null))));
    assert!(text.contains("null: unsupported flag value"), "{text}");
    let text = refusal(|flags| drop(flags.set("x", 1).set_for("u", "x", "text")));
    assert!(text.contains("/variants/value-0"), "{text}");
}

#[test]
fn a_status_and_an_evaluation_serialize() {
    let client = TestClient::new().set("limits", json!({"rows": 2})).client();
    let evaluation = json!(client.evaluate("limits", &Subject::new("ada")));
    assert_eq!(evaluation["value"], json!({"rows": 2}));
    let status = json!(client.status());
    assert_eq!([&status["source"], &status["freshness"]], ["code", "FRESH"]);
    assert_eq!(status["version"], evaluation["snapshot_version"]);
}

#[test]
fn only_the_feature_changes_the_order_of_an_applications_json() {
    let is_sorted = json!({"zone": 1, "amount": 2})
        .to_string()
        .starts_with(r#"{"amount""#);
    assert_eq!(is_sorted, !cfg!(feature = "preserve_order"));
}

#[tokio::test(start_paused = true)]
async fn flush_and_close_work_as_with_a_cluster() {
    let flags = TestClient::new().set("on", true);
    let client = flags.client();
    let mut changes = client.changes();
    client.track("purchase", &Subject::new("ada"), 3.0);
    assert_eq!(client.flush(Duration::from_secs(1)).await.unwrap().lost, 0);
    client.close().await;
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(1), changes.next()).await,
        Ok(None)
    );
    client.track("purchase", &Subject::new("bob"), 3.0);
    assert_eq!(flags.outcomes().len(), 1);
    assert_eq!(client.status().exposures.dropped, 1);
    assert!(client.is_enabled("on", &Subject::new("ada")));
}

#[test]
fn a_subject_from_serde_follows_the_rule_of_ofrep() {
    let fields = json!({"org": {"plan": "pro"}, "roles": ["admin", {"id": 1}], "price": "149.90", "day": "2030-01-01", "none": null});
    let subject = Subject::from_serde(42, &fields).unwrap();
    let expected = Subject::new("42")
        .with("org.plan", "pro")
        .with("roles", ["admin"])
        .with("price", "149.90")
        .with("day", "2030-01-01");
    assert_eq!(subject, expected);

    let rated = Subject::new("u").with("rating", 4.7);
    assert_eq!(Subject::new("u").with("rating", 4.7_f32), rated);
    let fields = std::collections::HashMap::from([("rating", 4.7_f32)]);
    assert_eq!(Subject::from_serde("u", &fields).unwrap(), rated);
    assert!(Subject::from_serde("u", &[1]).is_err());
}

#[test]
fn debug_of_an_evaluation_shows_its_value_and_reason_and_no_internals() {
    let flags = TestClient::new().set("color", "blue");
    let ada = Subject::new("ada");
    assert_eq!(
        format!("{:?}", flags.evaluate("color", &ada)),
        "Evaluation { value: Some(\"blue\"), variant: Some(\"value\"), reason: STATIC, detail: None, \
         rule_id: None, experiment: None, bucket: None, config_version: 2, snapshot_version: Some(2), \
         age: Some(0ns), freshness: Fresh }"
    );
    let missing = format!("{:?}", flags.pin().evaluate("typo", &ada));
    let start = "Evaluation { value: None, variant: None, reason: FLAG_NOT_FOUND,";
    assert!(missing.starts_with(start), "{missing}");
}
