//! What a cluster stores and reads follows its state and its retained history, and not its age.

use std::fs;
use std::sync::Arc;

use pennon_client::TcpConnector;
use pennon_client::admin::Admin;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use crate::support::{Folder, Single};

/// 2,000 ids in a random order, of which each `round` replaces ten.
fn members(round: usize) -> Vec<String> {
    let numbers = 10 * round..10 * round + 2_000;
    let mut ids = Vec::from_iter(numbers.map(|n| format!("customer-{n:024}")));
    ids.shuffle(&mut rand::rng());
    ids
}

fn sorted(ids: &Value) -> Vec<String> {
    let mut ids: Vec<String> = serde_json::from_value(ids.clone()).unwrap();
    ids.sort();
    ids
}

#[test]
fn a_list_in_another_order_stores_only_its_difference() {
    let (node, folder) = (Single::with_flag(), Folder::new());
    let run = |line: &str| folder.run(&format!("{line} --url {}", node.url)).exits(0);
    let backup_bytes = || {
        run("backup b --force -o json").json()["bytes"]
            .as_u64()
            .unwrap()
    };
    let put = |round| {
        let segment = json!({"included": members(round)}).to_string();
        fs::write(folder.path("segment.json"), segment).unwrap();
        run("segment put paying -e prod -f segment.json --yes");
    };
    put(0);
    let before = backup_bytes();
    (1..=5).for_each(put);
    let growth = backup_bytes() - before;
    assert!(growth < 20_000, "five puts of 70 KB added {growth} bytes");
    let stored = run("segment get paying -e prod -o json").json();
    assert_eq!(
        sorted(&stored["value"]["included"]),
        sorted(&json!(members(5)))
    );
}

#[test]
fn a_file_with_a_list_in_another_order_is_applied_once() {
    let (node, folder) = (Single::with_flag(), Folder::new());
    let run = |line: &str| folder.run(&format!("{line} --url {}", node.url)).exits(0);
    run("export -f files --name files");
    let path = folder.path("files/environments/prod/segments/paying.json");
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    for (round, command) in ["apply", "apply", "sync", "sync"].into_iter().enumerate() {
        let segment = json!({"included": members(round)}).to_string();
        fs::write(&path, segment).unwrap();
        run(&format!("{command} -f files --yes"));
        run("diff -f files");
        let stored = run("segment get paying -e prod -o json").json();
        assert_eq!(
            sorted(&stored["value"]["included"]),
            sorted(&json!(members(round)))
        );
        run(&format!("{command} -f files --yes"));
        let again = run("segment get paying -e prod -o json").json();
        assert_eq!(
            again["version"], stored["version"],
            "{command} in round {round}"
        );
    }
}

#[test]
fn a_file_replaces_the_members_and_keeps_the_other_exclusions() {
    let (node, folder) = (Single::with_flag(), Folder::new());
    let run = |line: &str| folder.run(&format!("{line} -e prod --url {}", node.url));
    run("segment add paying ada bo").exits(0);
    run("segment exclude paying cy di").exits(0);
    fs::write(folder.path("ids.csv"), "id\nbo\ncy\n").unwrap();
    run("segment add paying --replace --from-file ids.csv --yes").exits(0);
    let stored = run("segment get paying -o json").json();
    assert_eq!(stored["value"]["included"], json!(["bo", "cy"]));
    assert_eq!(stored["value"]["excluded"], json!(["di"]));

    // The query that makes the file has failed.
    for (text, cause) in [
        ("id\n", "ids.csv"),
        ("ERROR: no such table\n", "remove 2 of the 2"),
        ("ed\n", "--force"),
    ] {
        fs::write(folder.path("ids.csv"), text).unwrap();
        let refused = run("segment add paying --replace --from-file ids.csv --yes");
        assert_ne!(refused.code, Some(0), "{refused:?}");
        assert!(refused.err.contains(cause), "{refused:?}");
        assert_eq!(run("segment get paying -o json").json(), stored);
    }
    run("segment add paying --replace --force ed --yes").exits(0);
    let stored = run("segment get paying -o json").json();
    assert_eq!(stored["value"]["included"], json!(["ed"]));
}

#[test]
fn the_replacement_of_a_long_list_can_be_undone() {
    let (node, folder) = (Single::with_flag(), Folder::new());
    let run = |line: &str| folder.run(&format!("{line} --url {}", node.url)).exits(0);
    for round in 0..2 {
        fs::write(folder.path("ids"), members(round).join("\n")).unwrap();
        run("segment add paying -e prod --replace --from-file ids --yes");
    }
    let replaced = run("segment get paying -e prod -o json").json();
    run(&format!("undo {} --yes", replaced["version"]));
    let stored = run("segment get paying -e prod -o json").json();
    assert_eq!(
        sorted(&stored["value"]["included"]),
        sorted(&json!(members(0)))
    );
}

#[test]
fn only_one_replacement_waits_at_a_time() {
    let node = Single::with_flag();
    node.run("segment add paying ada bo -e prod").exits(0);
    let replace = |ids: &str| {
        let line = format!("segment add paying {ids} -e prod --replace --at +1d --yes -o json");
        node.run(&line)
    };
    let first = replace("ada cy").exits(0).json();
    let first = first["pending"].as_str().unwrap();
    let refused = replace("ada di");
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert!(format!("{refused:?}").contains(first), "{refused:?}");
    node.run(&format!("pending cancel {first}")).exits(0);
    replace("ada di").exits(0);
}

#[test]
fn the_audit_of_a_key_or_up_to_a_time_reads_only_its_answer() {
    let node = Single::with_flag();
    for line in [
        "env create gone",
        "flag create old",
        "flag enable old -e gone",
    ] {
        node.run(line).exits(0);
    }
    node.run("policy delete old -e gone --yes").exits(0);
    node.run("env delete gone --yes").exits(0);
    let to = jiff::Timestamp::now();
    let boolean =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let admin = Admin::new([&node.url], None, Arc::new(TcpConnector)).unwrap();
    let send = |method, path: &str, body: Option<Value>| {
        let request = admin.request(method, path, Default::default(), body.as_ref());
        runtime.block_on(request).unwrap().json::<Value>().unwrap()
    };
    for set in 0..20 {
        let put = |n| json!({"op": "put", "kind": "flag", "key": format!("f{set}-{n}"), "value": boolean});
        send(
            http::Method::POST,
            "/v1/changes",
            Some((0..20).map(put).collect()),
        );
    }
    for (query, at_least) in [("key=old".into(), 3), (format!("to={to:.3}"), 6)] {
        let page = send(http::Method::GET, &format!("/v1/audit?{query}"), None);
        assert!(
            page["items"].as_array().unwrap().len() >= at_least,
            "{page}"
        );
        assert!(
            page["scanned"].as_u64().unwrap() < 60,
            "{query}: {}",
            page["scanned"]
        );
    }
}
