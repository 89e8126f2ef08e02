//! What the archives of 0.4.0 and later add: feature levels 11 and 12, and a relay's directory.
//!
//! The transcripts `objects` and `events`, which the common tests replay, also have its kill switches, pauses and erasures.

use std::fs;

use jepsen_like_tests::http1::Call;
use serde_json::json;

use super::Released;
use super::common::{LATER, unpack};
use super::mock::Mock;
use super::since_0_3::{PLACES, assert_history, find, from_each_source};
use super::transcript::Exchange;

const COMPAT: &str = "/v1/environments/compat";

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(since_0_4, $commit:
            its_history_and_its_safeguards_are_the_same_from_each_source
            its_evaluation_counts_clients_and_relays_are_listed
            its_recovered_cluster_keeps_its_predecessor_and_continues_its_canary
            a_relay_serves_from_its_directory_without_a_node
        );
    };
}
pub(super) use tests;

/// Removes the wording of warnings. Another test checks the losses that they name.
pub(super) fn adapt(exchange: &mut Exchange) {
    if let Some(response) = exchange.response.as_object_mut() {
        response.remove("warnings");
    }
    // A hold had a line of its own beside that of its policy. `its_hold_is_a_kill_switch` reads that record.
    if exchange.path.starts_with("/v1/audit")
        && let Some(lines) = exchange.response["items"].as_array_mut()
    {
        let policies = lines.iter().filter(|line| line["kind"] == "policy");
        let switched = Vec::from_iter(policies.map(|line| line["version"].clone()));
        lines.retain(|line| line["kind"] != "kill-switch" || !switched.contains(&line["version"]));
    }
}

pub(super) async fn its_history_and_its_safeguards_are_the_same_from_each_source(
    commit: &'static str,
) {
    for released in from_each_source(commit).await {
        assert_history(&released).await;
        // An alert that has fired before does not disable its flag again.
        released.replay("alerts").await;
        for place in PLACES {
            its_history_has_the_tags_of_apply(&released, place).await;
            its_hold_is_a_kill_switch(&released, place).await;
            its_schema_refuses_a_wrong_value(&released, place).await;
            an_enable_ends_its_open_pause(&released, place).await;
        }
    }
}

async fn its_history_has_the_tags_of_apply(released: &Released, place: &str) {
    let path = format!("{COMPAT}/segments/agreed-{place}/history");
    let history = released.get(&path).await;
    assert_eq!(history["items"][0]["agreed"], json!([7, u32::MAX]));
}

async fn its_hold_is_a_kill_switch(released: &Released, place: &str) {
    let path = format!("{COMPAT}/policies/held-{place}");
    let mut policy = released.get(&path).await;
    policy["value"]["enabled"] = json!(true);
    let enable = Call::put(&path, &policy["value"]).if_at(policy["version"].as_u64().unwrap());
    let answer = released.send("token", enable).await;
    assert_eq!(answer.json()["code"], "kill-switch", "{}", answer.shown());
}

async fn its_schema_refuses_a_wrong_value(released: &Released, place: &str) {
    let path = format!("/v1/flags/pool-{place}");
    let mut flag = released.get(&path).await;
    for (size, expected) in [(json!("20"), 400), (json!(20), 200)] {
        flag["value"]["variants"]["small"]["size"] = size;
        let edit = Call::put(&path, &flag["value"]).if_at(flag["version"].as_u64().unwrap());
        let answer = released.send("token", edit).await;
        assert_eq!(answer.status, expected, "{}", answer.shown());
    }
}

async fn an_enable_ends_its_open_pause(released: &Released, place: &str) {
    let path = format!("{COMPAT}/pauses/paused-{place}");
    let before = released.get(&path).await["value"]["pauses"].take();
    assert!(before[1]["until_ms"].is_null(), "{before}");
    act(released, format!("{COMPAT}/flags/paused-{place}:enable")).await;
    let after = released.get(&path).await["value"]["pauses"].take();
    assert_eq!(after[1]["since_ms"], before[1]["since_ms"]);
    assert!(after[1]["until_ms"].is_u64(), "{after}");
}

async fn act(released: &Released, path: String) {
    let answer = released
        .send("token", Call::new(http::Method::POST, path))
        .await;
    assert!(answer.status.is_success(), "{}", answer.shown());
}

pub(super) async fn its_evaluation_counts_clients_and_relays_are_listed(commit: &'static str) {
    let mut released = unpack(commit);
    // By then, the state of each client no longer depends on how long the test takes.
    released.set_clock(LATER);
    released.serve("data").await;
    released.replay("usage").await;
    let usage = released.get(&format!("{COMPAT}/flags/counted/usage")).await;
    let reader = find(&usage["readers"], "result", "variant");
    assert_eq!(reader["service"], "shop");
    assert_eq!(reader["count"], 912);

    let path = format!("{COMPAT}/clients");
    for (id, state, node) in [
        ("shop-polling", "out-of-contact", "n1"),
        ("shop-rejected", "rejected", "n1"),
        ("shop-relayed", "out-of-contact", "relay eu-1"),
    ] {
        let clients = released
            .get_when(&path, |list| list["others"].to_string().contains(id))
            .await;
        let client = find(&clients["others"], "id", id);
        assert_eq!(client["state"], state, "{client}");
        assert_eq!(client["node"], node, "{client}");
        assert_eq!(client["service"], "shop", "{client}");
        assert_eq!(client["library_version"], "0.4.0", "{client}");
    }
}

pub(super) async fn its_recovered_cluster_keeps_its_predecessor_and_continues_its_canary(
    commit: &'static str,
) {
    let mut released = unpack(commit);
    fs::copy(released.path("tokens/successor"), released.path("token")).unwrap();
    released.set_clock(LATER);
    released.serve_as_stored("successor").await;
    released.replay("successor").await;
    released.replay("canary").await;

    // The canary's host is gone, so the variant is withdrawn from it.
    let rollout = &released.transcript("canary")[0];
    let host = rollout.response["exposed"][0].as_str().unwrap();
    let policy = format!("{COMPAT}/policies/risky");
    released
        .get_when(&policy, |policy| {
            !policy["value"].to_string().contains(host)
        })
        .await;

    released.finish_upgrade("successor").await;
    act(&released, format!("{COMPAT}/flags/risky:advance")).await;
    released
        .get_when(&rollout.path, |change| {
            change["value"]["step"].as_u64() >= Some(2)
        })
        .await;
}

pub(super) async fn a_relay_serves_from_its_directory_without_a_node(commit: &'static str) {
    let unavailable = Mock::start(Box::new(|_| None)).await;
    let mut released = unpack(commit);
    released.relay(&unavailable.url).await;
    released.replay("relay").await;

    let subject = json!({"subject_key": "user-1"});
    let evaluate = Call::post(format!("{COMPAT}/evaluate?consistency=stale"), &subject);
    for (token, sees_hidden) in [("tokens/server", true), ("tokens/browser", false)] {
        let answer = released.send(token, evaluate.clone()).await.json();
        let mut flags = answer["items"].as_array().unwrap().iter();
        assert_eq!(
            flags.any(|one| one["flag"] == "hidden"),
            sees_hidden,
            "{token}"
        );
    }
}
