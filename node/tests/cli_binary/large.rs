//! Large segments, and more writes than one change set takes.

use serde_json::json;

use crate::support::Single;

#[test]
fn a_large_segment_is_edited_undone_and_listed_without_its_values() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let file = directory.path().join("ids.txt");
    std::fs::write(
        &file,
        String::from_iter((0..5_000).map(|n| format!("user-{n}\n"))),
    )
    .unwrap();
    node.run("env create e").exits(0);
    node.run_with("segment add s -e e --from-file", &[file.to_str().unwrap()])
        .exits(0);
    let added = node
        .run("segment add s -e e new user-1 -o json")
        .exits(0)
        .json();
    assert_eq!(added["changes"][0]["op"], "members");
    node.run("segment add s -e e new")
        .exits(0)
        .prints("nothing to change");
    node.run("segment remove s -e e user-7 absent")
        .exits(0)
        .prints("user-7");
    node.run("segment history s -e e")
        .exits(0)
        .prints("(large value)");
    node.run("audit").exits(0).prints("segment s");
    let lengths = |node: &Single| {
        let history = node.run("segment history s -e e -o json").exits(0).json();
        Vec::from_iter(
            history["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|line| line["value"]["included"].as_array().unwrap().len()),
        )
    };
    assert_eq!(lengths(&node), [5_000, 5_001, 5_000]);
    node.run(&format!("segment undo s -e e --to {}", added["version"]))
        .exits(0);
    assert_eq!(lengths(&node.restart()), [5_001, 5_000, 5_001, 5_000]);
}

#[test]
#[ignore = "slow"]
fn apply_and_restore_order_several_change_sets_by_dependency() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let write = |name: String, value: serde_json::Value| {
        std::fs::create_dir_all(directory.path().join(&name).parent().unwrap()).unwrap();
        std::fs::write(path(&name), value.to_string()).unwrap();
    };
    node.run("env create e").exits(0);
    node.run_with("backup", &[&path("empty")]).exits(0);
    node.run_with("export -f", &[&path("files")]).exits(0);
    let (on, count) = (json!({"variant": "on"}), 5_001);
    write(
        "files/environments/e/segments/s.json".into(),
        json!({"included": ["u"]}),
    );
    for n in 0..count {
        // The review of 1,000 flags with targeting would take a debug build most of the timeout.
        let has_targeting = n % 20 == 0;
        // In the order of keys, a flag comes before its prerequisite.
        let prerequisites = Vec::from_iter(
            (has_targeting && n + 2_000 < count)
                .then(|| json!({"flag": format!("f{:04}", n + 2_000), "variants": ["on"]})),
        );
        let rule = json!({"when": [{"op": "in_segment", "values": ["s"]}], "serve": on});
        let rules = Vec::from_iter(has_targeting.then_some(rule));
        write(
            format!("files/flags/f{n:04}.json"),
            json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"}),
        );
        write(
            format!("files/environments/e/policies/f{n:04}.json"),
            json!({"enabled": true, "prerequisites": prerequisites, "rules": rules, "default": {"variant": "off"}}),
        );
    }
    // One of the first change sets turns a flag on, and the last one is invalid.
    node.run("flag create f4000").exits(0);
    node.run("flag rollout f4000 -e e on=0").exits(0);
    let last = "files/environments/e/policies/f1000.json";
    let valid = std::fs::read(path(last)).unwrap();
    let mut invalid: serde_json::Value = serde_json::from_slice(&valid).unwrap();
    invalid["default"]["variant"] = "nope".into();
    write(last.into(), invalid);
    node.run_with("apply --yes --force -f", &[&path("files")])
        .exits(1)
        .complains("need 6 change sets")
        .complains("f1000.json /default/variant");
    node.run("flag get f0000").exits(3);
    std::fs::write(path(last), valid).unwrap();
    node.run_with("apply --yes --force -f", &[&path("files")])
        .exits(0)
        .complains("f4000 in e");
    node.run_with("backup", &[&path("full")]).exits(0);
    node.run_with("restore --yes", &[&path("empty")])
        .exits(0)
        .complains("10003 writes need 6 change sets")
        .complains("change set 6 of 6")
        .prints("10003 deleted");
    node.run("env edit e --require-approval true").exits(0);
    node.run_with("restore --dry-run", &[&path("full")])
        .complains("[approval-required]");
    node.run("env edit e --require-approval false --override --reason test")
        .exits(0);
    node.run("env put e --value {}").exits(0);
    node.run_with("restore --yes", &[&path("full")])
        .exits(0)
        .prints("10003 created");
    node.run_with("restore --dry-run", &[&path("full")])
        .exits(0)
        .prints("no differences");
    assert_eq!(
        node.run("eval f0000 -e e --subject u -o json").json()["variant"],
        "on"
    );
    // Lists of several pages are whole.
    for line in ["flag list -e e", "policy list -e e", "eval --all -e e -s u"] {
        assert_eq!(node.run(line).exits(0).out.lines().count(), count + 1);
        let json = node.run(&format!("{line} -o json")).json();
        assert_eq!(json["items"].as_array().unwrap().len(), count, "{line}");
        assert!(json["version"].is_u64() && json["next"].is_null(), "{line}");
    }
    node.run_with(
        "rule add f4999 -e e --position 1 --serve off --when",
        &["zip starts_with 10"],
    )
    .exits(0);
    node.run("eval --all -e e -s u --attr zip=10115")
        .complains("--attr-str zip=10115");
}

#[test]
fn many_new_files_do_not_bring_back_a_flag_that_was_deleted_by_hand() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let root = directory.path().display();
    node.run("flag create f7").exits(0);
    let flag = node.run("flag get f7 -o json").json()["value"].take();
    node.run("flag delete f7").exits(0);
    std::fs::create_dir(directory.path().join("flags")).unwrap();
    std::fs::write(format!("{root}/flags/f7.json"), flag.to_string()).unwrap();
    // The files never had it, so this is their edit.
    node.run(&format!("apply --yes -f {root}")).exits(0);
    node.run("flag delete f7").exits(0);
    for n in 0..60 {
        let mut flag = flag.clone();
        flag["key"] = format!("f{n}").into();
        std::fs::write(format!("{root}/flags/f{n}.json"), flag.to_string()).unwrap();
    }
    node.run(&format!("apply --yes -f {root}"))
        .exits(4)
        .complains("1 object was changed manually")
        .complains("flag f7: deleted by");
    let applied = node
        .run(&format!("apply --yes --keep -f {root} -o json"))
        .exits(0)
        .json();
    assert_eq!(applied["results"].as_array().unwrap().len(), 59);
}

#[test]
fn autopilot_goals_are_set_one_at_a_time_and_survive_a_restore() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let backup = directory.path().join("backup");
    node.run("env create e").exits(0);
    node.run("autopilot set --voters 3").exits(0);
    node.run_with("backup", &[backup.to_str().unwrap()])
        .exits(0);
    node.run("autopilot set --voters 4").complains("--voters");
    node.run("autopilot set --remove-after 1h").exits(0);
    node.run_with("restore --yes", &[backup.to_str().unwrap()])
        .exits(0)
        .prints("no differences");
    assert_eq!(
        node.run("autopilot get cluster -o json").json()["value"],
        json!({"voters": 3, "remove_after_seconds": 3600})
    );
}

#[test]
fn a_rate_limited_token_is_printed_alone_and_its_commands_wait() {
    let node = crate::import::node();
    let admin = node
        .run("token create --kind admin --name ci --rate-limit 2 --ack applied")
        .exits(0)
        .out;
    assert_eq!(admin.lines().count(), 1, "{admin}");
    for n in 0..5 {
        node.run(&format!("env create e{n} --token {}", admin.trim()))
            .exits(0);
    }
    node.run(&format!("token list --token {}", admin.trim()))
        .exits(0)
        .prints("2/s");
    node.run("token create --kind admin --expires 2001-01-01T00:00:00Z")
        .exits(2)
        .complains("has passed");
}

#[test]
#[ignore = "slow"]
fn writes_with_more_values_than_one_request_takes_are_not_sent_for_review() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let root = directory.path().to_str().unwrap();
    node.run_with("export -f", &[root]).exits(0);
    let flag = json!({"type": "json", "variants": {"a": vec![0; 250]}, "off_variant": "a"});
    let flag = flag.to_string();
    std::fs::create_dir(directory.path().join("flags")).unwrap();
    for n in 0..10_001 {
        std::fs::write(directory.path().join(format!("flags/f{n}.json")), &flag).unwrap();
    }
    node.run_with("apply --dry-run -f", &[root])
        .exits(0)
        .complains("not validated: they are too large for one request");
}

#[test]
fn the_undo_of_a_small_edit_uploads_only_its_ids() {
    let node = crate::import::node();
    node.run("env create e").exits(0);
    let ids = String::from_iter((0..2_000).map(|n| format!(" user-{n}")));
    node.run(&format!("segment add s -e e {ids}")).exits(0);
    for (edit, id, reverse) in [
        ("add", "new", "remove"),
        ("remove", "user-1", "add"),
        ("exclude", "user-2", "add"),
    ] {
        let version = node
            .run(&format!("segment {edit} s {id} -e e -o json"))
            .json()["version"]
            .take();
        let undone = node.run(&format!("undo {version} -o json")).exits(0).json();
        assert_eq!(
            undone["changes"][0]["value"],
            json!({"action": reverse, "ids": [id]})
        );
    }
}
