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

async fn after_two_minutes(admin: &Holder<'_>, reads: &[(&str, &str, &str, &str)]) {
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    for (environment, service, key, result) in reads {
        let counts = json!([{"flag": key, "result": result, "name": "", "count": 1}]);
        let path = format!("/v1/environments/{environment}/usage");
        let body = Some(json!({"flags": [], "counts": counts}));
        let headers = [("pennon-service", *service)];
        assert_eq!(admin.send("POST", &path, &headers, body).await.status, 204);
    }
}

async fn reasons(admin: &Holder<'_>, key: &str) -> Value {
    item(admin, "70s", key).await["reasons"].take()
}

async fn edit_definition(admin: &Holder<'_>, key: &str, name: &str, value: &str) {
    let path = format!("/v1/flags/{key}");
    let mut definition = admin.get(&path).await.ok().json["value"].take();
    definition[name] = value.into();
    let any = [("if-match", "*")];
    admin.send("PUT", &path, &any, Some(definition)).await.ok();
}

async fn read_in_bulk(reader: &Holder<'_>, environment: &str) {
    let path = format!("/v1/environments/{environment}/ofrep/v1/evaluate/flags");
    let body = Some(json!({"context": {"targetingKey": "ada"}}));
    reader
        .send("POST", &path, &[("pennon-service", "app")], body)
        .await
        .ok();
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_does_not_hide_a_flag_but_permanence_does() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    after_two_minutes(&admin, &[]).await;
    edit_definition(&admin, "a", "owner", "ada").await;
    assert_eq!(reasons(&admin, "a").await, json!(["unused", "rolled_out"]));
    edit_definition(&admin, "a", "remove_by", "never").await;
    assert!(item(&admin, "70s", "a").await.is_null());
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_environment_without_a_policy_counts_only_if_it_is_protected_or_read() {
    for (settings, reader, is_rolled_out) in [
        (json!({}), None, true),
        (json!({"protected": true}), None, false),
        (json!({}), Some("by key"), false),
        (json!({}), Some("in bulk"), false),
    ] {
        let (node, api) = furnished().await;
        api.upgraded().await;
        let admin = admin(&api).await;
        admin.create("/v1/environments/test", settings).await;
        let mut reads = vec![("prod", "shop", "a", "variant")];
        reads.extend((reader == Some("by key")).then_some(("test", "shop", "a", "not_found")));
        after_two_minutes(&admin, &reads).await;
        if reader == Some("in bulk") {
            read_in_bulk(
                &issue(&admin, NewToken::server("test"), json!({})).await,
                "test",
            )
            .await;
        }
        let is_listed = reasons(&admin, "a").await == json!(["rolled_out"]);
        assert_eq!(is_listed, is_rolled_out, "{reader:?}");
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_feature_that_is_off_and_read_is_withdrawn_with_advice_for_each_service() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    admin
        .post("/v1/environments/prod/flags/a:disable", json!({}))
        .await
        .ok();
    let reads = [
        ("prod", "shop", "a", "variant"),
        ("prod", "web", "a", "not_found"),
        ("prod", "jobs", "a", "variant"),
        ("prod", "jobs", "a", "wrong_type"),
    ];
    after_two_minutes(&admin, &reads).await;
    let found = item(&admin, "70s", "a").await;
    assert_eq!(found["reasons"], json!(["withdrawn"]));
    let expected = [
        "keep variant false in the code of shop",
        "check each read in jobs: some get variant false, and some the default in the code",
        "keep the default in the code of web, which gets no variant",
    ];
    assert_eq!(found["advice"], json!(expected));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_bulk_read_casts_doubt_only_on_the_flags_of_its_token() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = add_flags(&api).await;
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "a", "variants": ["on"]}]);
    admin
        .create("/v1/environments/prod/policies/rank", policy)
        .await;
    admin
        .create("/v1/applications/finder", json!({"projects": ["search"]}))
        .await;
    let reader = issue(
        &admin,
        NewToken::server("prod"),
        json!({"application": "finder"}),
    )
    .await;
    after_two_minutes(&admin, &[]).await;
    read_in_bulk(&reader, "prod").await;
    for (key, usage) in [("rank", "unknown"), ("a", "unknown"), ("cart", "unused")] {
        assert_eq!(item(&admin, "70s", key).await["usage"], usage, "{key}");
        let path = format!("/v1/flags/{key}?dry_run=true");
        let mut archived = admin.get(&format!("/v1/flags/{key}")).await.json["value"].take();
        archived["archived"] = true.into();
        let review = admin
            .send("PUT", &path, &[("if-match", "*")], Some(archived))
            .await;
        assert!(
            key != "cart" || !review.text.contains("in bulk"),
            "{}",
            review.text
        );
        assert!(
            key != "rank" || review.text.contains("in bulk"),
            "{}",
            review.text
        );
    }
    node.shutdown().await;
}
