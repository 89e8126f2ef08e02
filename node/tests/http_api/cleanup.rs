//! The lifecycle of flags: owners, creation, list filters and the clean-up.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::backup::{backup_of, body_of};
use crate::guards::{admin, issue};
use crate::support::{Api, PATIENCE, Reply, flag, furnished, serving};

fn definition(project: &str, owner: &str) -> Value {
    let mut value = flag();
    value["project"] = project.into();
    value["owner"] = owner.into();
    value["remove_by"] = "2020-01-31".into();
    value
}

fn keys(reply: Reply) -> Vec<Value> {
    let items = reply.ok().json["items"].take();
    Vec::from_iter(
        items
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["key"].clone()),
    )
}

async fn add_flags(api: &Api) -> Holder<'_> {
    let admin = admin(api).await;
    for (key, project, owner) in [
        ("cart", "checkout", "Ada L"),
        ("pay", "checkout", "bob"),
        ("rank", "search", "Ada L"),
    ] {
        let path = format!("/v1/flags/{key}");
        admin.create(&path, definition(project, owner)).await;
    }
    admin
}

async fn item(holder: &Holder<'_>, period: &str, key: &str) -> Value {
    let list = holder
        .get(&format!("/v1/cleanup?period={period}"))
        .await
        .ok();
    let mut items = list.json["items"].as_array().unwrap().iter();
    let found = items.find(|one| one["key"] == key);
    found.cloned().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn lists_are_filtered_before_they_are_paged() {
    let (node, api) = furnished().await;
    let admin = add_flags(&api).await;
    for (query, expected) in [
        ("project=checkout", vec!["cart", "pay"]),
        ("owner=Ada%20L", vec!["cart", "rank"]),
        ("project=search&owner=bob", vec![]),
    ] {
        for path in ["flags", "cleanup"] {
            let listed = admin.get(&format!("/v1/{path}?{query}")).await;
            assert_eq!(keys(listed), expected, "{path} {query}");
        }
    }
    let page = admin.get("/v1/flags?project=search&limit=1").await;
    assert!(page.json["next"].is_null());
    assert_eq!(keys(page), ["rank"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_creator_stays_through_edits_backups_and_restores() {
    let (node, api) = furnished().await;
    let admin = add_flags(&api).await;
    let ada = issue(&admin, NewToken::writer(["*"]), json!({"name": "ada"})).await;
    ada.create("/v1/flags/new", definition("search", "bob"))
        .await;
    let describe = async || {
        let path = "/v1/environments/prod/describe";
        admin.post(path, json!({"flags": ["new"]})).await.ok().json["items"][0].take()
    };
    let first = describe().await;
    assert!(first["created_by"].as_str().unwrap().ends_with("(ada)"));
    assert!(first["created_at"].is_string());
    assert_eq!([&first["project"], &first["owner"]], ["search", "bob"]);
    let backup = backup_of(&admin.get("/v1/backup").await.ok().bytes);
    let stored = backup.machine().creation("new").unwrap();
    assert_eq!(first["created_by"], *stored.by);
    let any = [("if-match", "*")];
    admin
        .send("PUT", "/v1/flags/new", &any, Some(flag()))
        .await
        .ok();
    admin
        .post("/v1/cluster:restore", body_of(&backup))
        .await
        .ok();
    assert_eq!(describe().await, first);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_or_needed_flag_is_never_offered_for_archiving() {
    let (node, api) = furnished().await;
    let admin = add_flags(&api).await;
    admin.create("/v1/environments/test", json!({})).await;
    let partial = issue(&admin, NewToken::writer(["prod"]), json!({})).await;
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "pay", "variants": ["on"]}]);
    admin
        .create("/v1/environments/test/policies/rank", policy)
        .await;
    admin
        .create("/v1/flags/tested", definition("search", "bob"))
        .await;
    admin
        .create("/v1/environments/test/policies/tested", serving("off"))
        .await;
    admin
        .create("/v1/metrics/buy", json!({"kind": "conversion"}))
        .await;
    let experiment = json!({"flag": "tested", "control": "off", "metrics": ["buy"]});
    admin
        .post("/v1/environments/test/experiments/x:start", experiment)
        .await
        .ok();
    let has_aged = async {
        for key in ["cart", "tested"] {
            while item(&admin, "1ms", key).await["usage"] != "unused" {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        }
    };
    tokio::time::timeout(PATIENCE, has_aged).await.unwrap();
    for (holder, period, key, expected) in [
        (&admin, "1ms", "cart", json!(["unused", true])),
        (&admin, "1ms", "pay", json!(["unused", false])),
        (&admin, "1ms", "tested", json!(["unused", false])),
        // The node has recorded usage for far less than this period.
        (&admin, "30d", "cart", json!(["unknown", false])),
        (&partial, "1ms", "cart", json!(["unknown", false])),
    ] {
        let found = item(holder, period, key).await;
        assert_eq!(json!([found["usage"], found["can_archive"]]), expected);
        assert_eq!(found["reasons"][0], "overdue");
    }
    for (key, user) in [
        ("pay", "flag rank in test"),
        ("tested", "experiment x in test"),
    ] {
        assert_eq!(item(&admin, "1ms", key).await["needed_by"], json!([user]));
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_environment_leaves_unused_and_rolled_out_flags_listed() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/flags/old", flag()).await;
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    let before = item(&admin, "70s", "old").await;
    assert_eq!(before["usage"], "unused");
    admin.create("/v1/environments/preview", json!({})).await;
    assert_eq!(item(&admin, "70s", "old").await, before);
    assert_eq!(item(&admin, "70s", "a").await["variant"], "on");
    let policy = "/v1/environments/preview/policies/a";
    admin.create(policy, crate::support::serving("on")).await;
    assert_eq!(item(&admin, "70s", "a").await["variant"], "on");
    admin.create("/v1/environments/other", json!({})).await;
    admin
        .create(
            &policy.replace("preview", "other"),
            crate::support::serving("off"),
        )
        .await;
    assert!(item(&admin, "70s", "a").await["variant"].is_null());
    node.shutdown().await;
}
