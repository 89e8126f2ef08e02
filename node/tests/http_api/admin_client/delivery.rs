//! Receipts and status: who has what.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::admin::{
    Ack, Change, Delivery, Expected, Laggard, LaggardState, NodePart, Resource,
};
use pennon_client::{Client, Version};
use serde_json::{Value, json};

use super::{Wires, admin_of};
use crate::support::{PATIENCE, clock, flag, furnished};

/// What a delivery says, as the node says it.
fn said(delivery: &Delivery) -> Value {
    let laggard = |one: &Laggard| {
        json!({
            "id": one.id, "environment": one.environment, "node": one.node, "version": one.version,
            "state": match &one.state {
                LaggardState::Connected => "connected",
                LaggardState::NodeUnreachable => "node-unreachable",
                LaggardState::Disconnected => "disconnected",
                LaggardState::Other(word) => word,
            },
        })
    };
    let node = |one: &NodePart| {
        json!({"name": one.name, "answers": one.answers, "applied": one.applied, "connected": one.connected,
        "doubt_ms": one.doubt.map(|time| time.as_millis() as u64)})
    };
    json!({
        "connected": delivery.connected, "acknowledged": delivery.acknowledged, "unnamed": delivery.unnamed,
        "laggards": delivery.laggards.iter().map(laggard).collect::<Vec<_>>(),
        "laggards_total": delivery.laggards_total,
        "nodes": delivery.nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

/// The same of the node's own words, without what time changes.
fn without_times(raw: &Value) -> Value {
    let names = [
        "connected",
        "acknowledged",
        "unnamed",
        "laggards",
        "laggards_total",
        "nodes",
    ];
    let mut raw: Value = names
        .iter()
        .map(|name| ((*name).to_owned(), raw[*name].clone()))
        .collect();
    for laggard in raw["laggards"].as_array_mut().unwrap() {
        let laggard = laggard.as_object_mut().unwrap();
        assert!(
            laggard.remove("last_seen_ms").is_some() && laggard.remove("fresh_for_ms").is_some()
        );
    }
    raw
}

#[tokio::test(start_paused = true)]
async fn receipts_and_status_are_what_the_node_says() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let stream = "/v1/environments/prod/stream?since=0&client=cart-7";
    let accept = [("accept", "text/event-stream")];
    let stream = api.open("GET", stream, &accept, Default::default()).await;
    let reason = "/v1/environments/prod/flags/a:disable?reason=it%20hurts";
    let disabled = api.send("POST", reason, &[], None).await.ok();

    let raw = api.get("/v1/environments/prod/receipts").await.ok().json;
    let receipts = admin.receipts("prod", None, Duration::ZERO).await.unwrap();
    assert_eq!(
        (json!(receipts.version), &*receipts.environment),
        (raw["version"].clone(), "prod")
    );
    assert_eq!(said(&receipts.delivery), without_times(&raw));
    assert_eq!(receipts.delivery.missing().collect::<Vec<_>>(), ["cart-7"]);
    assert!(!receipts.delivery.complete && receipts.delivery.settled_in.is_some());
    let laggard = &receipts.delivery.laggards[0];
    assert!(laggard.last_seen.is_some() && laggard.fresh_for.is_some_and(|time| !time.is_zero()));
    let first = Some(Version::ZERO);
    let first = admin.receipts("prod", first, Duration::ZERO).await.unwrap();
    assert!(first.delivery.complete, "{first:?}");

    let raw = api.get("/v1/environments/prod/status").await.ok().json;
    let status = admin.environment_status("prod").await.unwrap();
    assert_eq!(
        json!([
            status.environment,
            status.version,
            status.changed_at,
            status.digest
        ]),
        json!([
            raw["environment"],
            raw["version"],
            raw["changed_at"],
            raw["digest"]
        ])
    );
    let bound = Duration::from_millis(raw["staleness_bound_ms"].as_u64().unwrap());
    assert_eq!(status.staleness_bound, Some(bound));
    assert_eq!(said(&status.delivery), without_times(&raw));

    let event = json!({"id": "1", "flag": "a", "variant": "on", "subject_key": "u", "version": 2, "experiment": "e"});
    let seen = api.post(
        "/v1/environments/prod/exposures",
        json!({"events": [event]}),
    );
    seen.await.ok();
    let raw = api.get("/v1/environments/prod/status/a").await.ok().json;
    let status = admin.flag_status("prod", "a").await.unwrap();
    let seen = status.exposures.as_deref().unwrap();
    let seen: Vec<_> = seen
        .iter()
        .map(|one| (&*one.variant, one.experiment.as_deref(), one.count))
        .collect();
    assert_eq!(seen, [("on", Some("e"), 1)]);
    assert_eq!(
        (status.enabled, status.config_version.get()),
        (false, disabled.version())
    );
    assert_eq!(said(&status.delivery), without_times(&raw));
    let change = status.last_change.unwrap();
    assert_eq!(
        (change.version.get(), change.kind.as_str()),
        (disabled.version(), "policy")
    );
    assert_eq!(
        json!([change.updated_at, change.updated_by, change.reason]),
        json!([
            raw["last_change"]["updated_at"],
            raw["last_change"]["updated_by"],
            "it hurts"
        ])
    );

    // Writes that wait stand, whoever is missing.
    let waiting = admin
        .clone()
        .with_timeout(Duration::from_secs(1))
        .with_ack(Ack::Delivered);
    let written = waiting.enable("prod", "a").await.unwrap();
    let delivery = written.delivery.unwrap();
    assert!(!delivery.complete);
    assert_eq!(delivery.missing().collect::<Vec<_>>(), ["cart-7"]);
    let applied = admin.clone().with_ack(Ack::Applied);
    let set = [Change::put(Resource::flag("c"), flag())];
    let delivery = applied.changes(&set).await.unwrap().delivery.unwrap();
    assert!(delivery.complete && delivery.nodes[0].applied && delivery.settled_in.is_none());
    let (key, value) = (Resource::flag("d"), flag());
    let put = applied.put(&key, &value, Expected::Absent).await.unwrap();
    assert!(put.delivery.is_some_and(|one| one.complete));
    let deleted = admin
        .delete(&Resource::flag("d"), Expected::Exists)
        .await
        .unwrap();
    assert!(deleted.delivery.is_none());

    for refused in [
        admin
            .receipts("nowhere", None, Duration::ZERO)
            .await
            .map(drop),
        admin.environment_status("nowhere").await.map(drop),
        admin.flag_status("prod", "nope").await.map(drop),
        waiting.enable("prod", "nope").await.map(drop),
    ] {
        let refused = refused.unwrap_err();
        assert!(
            refused.is_not_found() && !refused.outcome_unknown(),
            "{refused:?}"
        );
    }
    drop(stream);
    node.shutdown().await;
}

/// They tell of a change by themselves some time later, but at once when somebody looks.
#[tokio::test(start_paused = true)]
async fn who_looks_at_a_status_sees_what_clients_have_now() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let clients: Vec<Client> = (0..8)
        .map(|seed| {
            let wires = Arc::new(Wires(api.network().clone()));
            let client = Client::builder(["http://n1"])
                .clock(clock())
                .connector(wires);
            client.environment("prod").seed(seed).start().unwrap()
        })
        .collect();
    for client in &clients {
        client.ready(PATIENCE).await.unwrap();
    }
    for round in 0..2 {
        let change = match round {
            0 => admin.disable("prod", "a").await,
            _ => admin.enable("prod", "a").await,
        };
        let version = change.unwrap().version;
        for client in &clients {
            client.wait_for(version, PATIENCE).await.unwrap();
        }
        let flag = admin.flag_status("prod", "a").await.unwrap();
        let environment = admin.environment_status("prod").await.unwrap();
        for seen in [flag.delivery, environment.delivery] {
            assert_eq!((seen.connected, seen.acknowledged), (8, 8), "{seen:?}");
        }
    }
    drop(clients);
    node.shutdown().await;
}
