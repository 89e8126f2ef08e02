//! Replays `released.jsonl`: requests to a three-node cluster of release 51d35dc, and its responses.
//!
//! Do not record the file again. `{vN}` in a path stands for the `Pennon-Version` of the response on line N.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use pennon_node::net::MemoryNetwork;
use pennon_node::server::NodeOptions;
use pennon_raft_store::raft::RaftOptions;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::{Api, options, start};

/// Fields that hold prose or differ between runs. Only their types are compared.
const VOLATILE: &str = "api peer cluster_id leader term release feature_level verdict name role members \
    title detail message errorDetails users at from to next cursor digest hash onto";

#[derive(Deserialize)]
struct Exchange {
    request: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Value,
    status: u16,
    response: Value,
}

/// Collects what `new` lost or changed. It may add fields, but not turn an omitted one into null.
fn differences(
    old: &Value,
    new: &Value,
    at: &str,
    exact: bool,
    released: &BTreeSet<&str>,
) -> Vec<String> {
    let mut found = Vec::new();
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, value) in old {
                let volatile = VOLATILE.split(' ').any(|field| field == name)
                    || ["version", "_at", "_ms"]
                        .iter()
                        .any(|end| name.ends_with(end))
                    || (name == "id" && value.is_number());
                let at = format!("{at}/{name}");
                match new.get(name) {
                    Some(new) => {
                        found.extend(differences(value, new, &at, exact && !volatile, released))
                    }
                    None => found.push(format!("{at} is missing")),
                }
            }
            for (name, value) in new {
                if value.is_null() && !old.contains_key(name) && released.contains(name.as_str()) {
                    found.push(format!("{at}/{name} was absent and is null"));
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                found.extend(differences(
                    old,
                    new,
                    &format!("{at}/{index}"),
                    exact,
                    released,
                ));
            }
        }
        _ if old == new => {}
        _ if !exact
            && !old.is_array()
            && discriminant(old) == discriminant(new)
            && old.is_f64() == new.is_f64() => {}
        _ => found.push(format!("{at} was {old} and is {new}")),
    }
    found
}

#[tokio::test(start_paused = true)]
async fn released_responses_keep_their_fields() {
    let (network, names) = (MemoryNetwork::new(), ["n1", "n2", "n3"]);
    let mut nodes = Vec::new();
    for (name, seed) in names.into_iter().zip(1..) {
        let options = NodeOptions {
            join: names.map(|name| format!("{name}:peer")).to_vec(),
            expect: 3,
            raft: RaftOptions::default(),
            ..options(name)
        };
        nodes.push(start(&network, options, seed).await);
    }
    let apis = names.map(|name| Api::new(&network, name));
    for api in &apis {
        api.ready().await;
    }
    let api = &apis[0];

    let tour = include_str!("released.jsonl");
    let released = tour
        .split("\":")
        .filter_map(|text| text.rsplit('"').next())
        .collect();
    let (mut versions, mut found) = (Vec::<u64>::new(), Vec::new());
    for line in tour.lines() {
        let old: Exchange = serde_json::from_str(line).unwrap();
        let request = versions
            .iter()
            .zip(1..)
            .fold(old.request, |request, (version, line)| {
                request.replace(&format!("{{v{line}}}"), &version.to_string())
            });
        let (method, path) = request.split_once(' ').unwrap();
        let headers: Vec<_> = old
            .headers
            .iter()
            .map(|(name, value)| (&**name, &**value))
            // The release recorded no exposure of an evaluation.
            .chain([("pennon-record", "false")])
            .collect();
        let body = match old.body {
            Value::Null => String::new(),
            Value::String(text) => text,
            body => body.to_string(),
        };
        if old.status == 410 && path.starts_with("/v1/flags/b/history") {
            // The value before the oldest retained change is kept too, so losing it takes one more write.
            let flag = api.get("/v1/flags/b").await.ok().json["value"].take();
            api.replace("/v1/flags/b", flag).await.ok();
        }
        let new = api.raw(method, path, &headers, body).await;
        assert_eq!(
            new.status, old.status,
            "{request}: {} after {found:#?}",
            new.text
        );
        found.extend(differences(
            &old.response,
            &new.json,
            &format!("{request} "),
            true,
            &released,
        ));
        versions.push(new.version());
        // A follower may respond before it has applied the write.
        nodes[0]
            .app()
            .core()
            .unwrap()
            .at_least(
                new.header("pennon-version").parse().unwrap(),
                crate::support::PATIENCE,
            )
            .await
            .unwrap();
    }
    // This default was raised.
    found.retain(|difference| !difference.ends_with("/subjects was 100000 and is 1000000"));
    assert!(found.is_empty(), "{found:#?}");
    for node in nodes {
        node.shutdown().await;
    }
}

#[test]
fn the_comparison_allows_only_additions() {
    let old = json!({"version": 1, "op": "put", "before": null});
    let count = |new| differences(&old, &new, "", true, &["next"].into()).len();
    assert_eq!(
        count(json!({"version": 2, "op": "put", "before": null, "new": null})),
        0
    );
    assert_eq!(count(json!({"version": "1", "op": "set", "next": null})), 4);
}
