//! What was written: history, versions of the past, the audit list, change sets, pages.

use std::time::Duration;

use pennon_client::Version;
use pennon_client::admin::{
    AuditFilter, AuditLine, Change, Collection, Expected, HistoryLine, Kind, Op, Replaced, Resource,
};
use serde_json::{Value, json};

use super::{admin_of, segment};
use crate::support::{Api, flag, furnished, serving};

fn version(number: u64) -> Version {
    Version::new(number).unwrap()
}

fn before(version: Version) -> Version {
    self::version(version.get() - 1)
}

/// What a change replaced, as JSON has it.
fn shown(before: &Replaced) -> Option<Value> {
    match before {
        Replaced::NotRetained => None,
        Replaced::Nothing => Some(Value::Null),
        Replaced::Value(value) => Some(value.clone()),
    }
}

/// Compares a line with what the node says; `raw` has nothing that the line does not.
#[track_caller]
fn same_history(line: &HistoryLine, raw: &Value) {
    let mut said = json!({
        "version": line.version, "updated_at": line.updated_at, "updated_by": line.updated_by,
        "value": line.value, "op": if line.op() == Op::Delete { "delete" } else { "put" },
    });
    optional(
        &mut said,
        line.previous_version,
        &line.reason,
        &line.request_id,
        &line.before,
    );
    assert_eq!(&said, raw);
}

#[track_caller]
fn same_audit(line: &AuditLine, raw: &Value) {
    let op = match line.op() {
        Op::Create => "create",
        Op::Change => "change",
        Op::Delete => "delete",
    };
    let mut said = json!({
        "kind": line.kind, "key": line.key, "version": line.version, "updated_at": line.updated_at,
        "updated_by": line.updated_by, "after": line.after, "op": op,
    });
    if let Some(environment) = &line.environment {
        said["environment"] = json!(environment);
    }
    optional(
        &mut said,
        line.previous_version,
        &line.reason,
        &line.request_id,
        &line.before,
    );
    assert_eq!(&said, raw);
}

fn optional(
    said: &mut Value,
    previous: Option<Version>,
    reason: &Option<String>,
    request_id: &Option<String>,
    before: &Replaced,
) {
    let given = [
        ("previous_version", previous.map(|it| json!(it))),
        ("reason", reason.as_ref().map(|it| json!(it))),
        ("request_id", request_id.as_ref().map(|it| json!(it))),
        ("before", shown(before)),
    ];
    for (name, value) in given {
        if let Some(value) = value {
            said[name] = value;
        }
    }
}

/// Writes with a name and a reason.
async fn write_as(api: &Api, actor: &str, path: &str, value: Value) {
    let headers = [
        ("if-match", "*"),
        ("pennon-actor", actor),
        ("pennon-reason", "because"),
    ];
    api.send("PUT", path, &headers, Some(value)).await.ok();
}

#[tokio::test(start_paused = true)]
async fn the_history_of_every_kind_is_read_as_the_node_says_it() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let paths = [
        (Resource::flag("b/x:y"), flag()),
        (Resource::environment("prod"), json!({"name": "p"})),
        (Resource::policy("prod", "b/x:y"), serving("off")),
        (segment(), json!({"included": ["bob"]})),
    ];
    for (resource, value) in &paths {
        let first = admin.get(resource).await.unwrap();
        write_as(&api, "alice", &resource.path(), value.clone()).await;
        let raw = api.get(&format!("{}/history", resource.path())).await.ok();
        let raw = raw.json["items"].as_array().unwrap();
        let lines = admin.history(resource).items(10).await.unwrap();
        assert_eq!((lines.len(), raw.len()), (2, 2), "{resource:?}");
        lines
            .iter()
            .zip(raw)
            .for_each(|(line, raw)| same_history(line, raw));
        assert_eq!((lines[0].op(), lines[1].op()), (Op::Change, Op::Create));
        assert_eq!(lines[0].reason.as_deref(), Some("because"));
        assert_eq!(lines[0].before.value(), Some(&first.value));
        // As of any version in between it was what it was.
        let then = before(lines[0].version);
        assert_eq!(admin.get_at(resource, then).await.unwrap(), first);
        let now = admin.get_at(resource, lines[0].version).await.unwrap();
        assert_eq!(
            (now.updated_by.as_deref(), &now.value),
            (Some("alice"), value)
        );
    }
    let never = admin.history(&Resource::flag("never")).next().await;
    let never = never.unwrap_err();
    assert!(never.is_not_found() && !never.is_not_retained(), "{never}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_object_as_of_a_version_or_what_can_be_asked_instead() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let first = admin.get(&segment()).await.unwrap();
    let gone = admin.delete(&segment(), Expected::At(first.version)).await;
    let gone = gone.unwrap().version;
    let lines = admin.history(&segment()).items(10).await.unwrap();
    assert_eq!((lines[0].op(), &lines[0].value), (Op::Delete, &None));
    assert!(lines[0].request_id.is_some(), "writes carry a key");

    let deleted = admin.get_at(&segment(), gone).await.unwrap_err();
    assert!(deleted.is_not_found() && !deleted.is_retryable());
    assert_eq!(
        (deleted.deleted_version(), deleted.status()),
        (Some(gone), Some(404))
    );
    let asked = before(deleted.deleted_version().unwrap());
    assert_eq!(admin.get_at(&segment(), asked).await.unwrap(), first);
    let never = admin.get_at(&segment(), before(first.version)).await;
    let never = never.unwrap_err();
    assert!(never.is_not_found() && never.deleted_version().is_none());

    // A version that nobody has yet.
    let hasty = admin
        .clone()
        .with_attempts_max(1)
        .with_timeout(Duration::from_millis(200));
    let future = hasty.get_at(&segment(), version(9_000_000)).await;
    assert!(future.unwrap_err().is_retryable());

    // Two changes are kept of what had four.
    let key = Resource::flag("a");
    for _ in 0..3 {
        admin.put(&key, &flag(), Expected::Exists).await.unwrap();
    }
    let all = admin.history(&key).items(10).await.unwrap();
    let kept =
        json!([{"op": "put", "kind": "setting", "key": "history", "value": {"per_object": 2}}]);
    let path = "/v1/changes?delete_data=true";
    admin
        .request(
            http::Method::POST,
            path,
            http::HeaderMap::new(),
            Some(&kept),
        )
        .await
        .unwrap();
    let lines = admin.history(&key).items(10).await.unwrap();
    assert_eq!(lines.len(), 2);
    assert_ne!(lines[1].before, Replaced::NotRetained);
    assert_eq!(lines[1].before, all[1].before);
    assert_eq!(lines[1].op(), Op::Change);
    let lost = admin.get_at(&key, all[3].version).await.unwrap_err();
    assert!(lost.is_not_retained() && !lost.is_not_found() && !lost.is_retryable());
    assert_eq!(lost.oldest_version(), Some(all[1].version));
    let oldest = admin.get_at(&key, lost.oldest_version().unwrap()).await;
    assert_eq!(oldest.unwrap().version, all[1].version);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_audit_list_is_filtered_and_read_in_pages_of_any_length() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let both = ["p/1", "p/2"].map(|key| Change::put(Resource::flag(key), flag()));
    let together = admin.changes(&both).await.unwrap().version;
    let switched = admin.disable("prod", "a").await.unwrap().version;
    write_as(&api, "alice b&c", "/v1/environments/prod", json!({})).await;
    let raw = api.get("/v1/audit").await.ok();
    let raw = raw.json["items"].as_array().unwrap();
    assert_eq!(raw.len(), 10);
    for len in [1, 2, 3, 9, 10, 1_000] {
        let mut pages = admin.audit(&AuditFilter::new()).page_len(len);
        let mut lines = Vec::new();
        while let Some(page) = pages.next().await.unwrap() {
            assert!(
                page.items.len() <= len as usize + 1,
                "the rest of a change set at most"
            );
            assert!(page.scanned >= page.items.len() as u64);
            lines.extend(page.items);
        }
        assert_eq!(lines.len(), raw.len(), "pages of {len}");
        lines
            .iter()
            .zip(raw)
            .for_each(|(line, raw)| same_audit(line, raw));
        assert_eq!(lines[2].resource(), Some(Resource::flag("p/2")));
        assert_eq!((lines[2].version, lines[3].version), (together, together));
    }

    let told = async |filter: AuditFilter| {
        let lines = admin.audit(&filter).items(100).await.unwrap();
        let told = lines
            .iter()
            .map(|line| format!("{:?} {} {}", line.op(), line.kind, line.key));
        told.collect::<Vec<_>>().join(", ")
    };
    let all = AuditFilter::new;
    let of_environment = "Change environment prod";
    assert_eq!(told(all().by("alice b&c")).await, of_environment);
    assert_eq!(told(all().after(switched)).await, of_environment);
    let policy = Resource::policy("prod", "a");
    let of_policy = "Change policy a, Create policy a";
    assert_eq!(told(all().of(&policy)).await, of_policy);
    let of_key = format!("{of_policy}, Create flag a");
    assert_eq!(told(all().of_key("a")).await, of_key);
    assert_eq!(told(all().of(&Resource::flag("a"))).await, "Create flag a");
    let of_kind = all().of_kind(Kind::Segment).in_environment("prod");
    assert_eq!(told(of_kind.clone()).await, "Create segment beta");
    assert_eq!(told(of_kind.before(version(1))).await, "");
    assert_eq!(told(all().in_environment("staging")).await, "");
    // By time: from the moment of a line on it is there, before it it is not.
    let lines = admin.audit(&all().of(&policy)).items(1).await.unwrap();
    let moment = lines[0].updated_at.as_str();
    let of_policy_from = all().of(&policy).from_time(moment);
    assert!(told(of_policy_from).await.starts_with("Change policy a"));
    let until = told(all().of(&policy).to_time(moment)).await;
    assert!(!until.contains("Change"), "{until}");
    let in_1970 = all().to_time(std::time::UNIX_EPOCH + Duration::from_secs(1));
    assert_eq!(told(in_1970).await, "");

    let refused = admin.audit(&all().from_time("yesterday")).next().await;
    let refused = refused.unwrap_err();
    let parameter = refused.problem().unwrap().field("faults").unwrap();
    assert!(refused.is_invalid(), "{refused}");
    assert_eq!(parameter[0]["parameter"], "from");
    let refused = admin.audit(&all()).page_len(0).next().await;
    assert!(refused.unwrap_err().is_invalid());
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_set_says_what_became_of_each_and_all_objects_are_listed() {
    let (node, api) = furnished().await;
    let admin = admin_of(&api);
    let first = admin.get(&segment()).await.unwrap();
    let changes = [
        Change::delete(segment()).expecting(first.version),
        Change::put(Resource::flag("c"), flag()).expecting(Version::ZERO),
        Change::put(Resource::policy("prod", "c"), serving("on")),
    ];
    let written = admin.changes(&changes).await.unwrap();
    let results = written.results.iter();
    let results: Vec<_> = results
        .map(|it| (it.resource().unwrap(), it.version, it.previous_version))
        .collect();
    let at = written.version;
    let expected = [
        (segment(), at, Some(first.version)),
        (Resource::flag("c"), at, None),
        (Resource::policy("prod", "c"), at, None),
    ];
    assert_eq!(results, expected);
    let again = admin.changes(&changes[1..]).await.unwrap_err();
    assert!(again.is_conflict() && !again.outcome_unknown(), "{again}");
    let missing = admin.changes(&changes[..1]).await.unwrap_err();
    assert!(missing.is_conflict() || missing.is_not_found(), "{missing}");
    assert!(admin.changes(&[]).await.unwrap_err().is_invalid());

    let mut flags = admin.pages(&Collection::Flags).page_len(2);
    let some = flags.items(1).await.unwrap();
    assert_eq!((some.len(), flags.is_done()), (2, false));
    let rest = flags.items(100).await.unwrap();
    assert_eq!((rest[0].key.as_str(), flags.is_done()), ("c", true));
    let resumed = admin.pages(&Collection::Flags).resume(&some[0].key);
    let resumed = { resumed }.items(100).await.unwrap();
    assert_eq!(resumed, [&some[1..], &rest[..]].concat());
    node.shutdown().await;
}
