//! Flags as files: `export`, `diff` and `apply`.

use std::path::PathBuf;

use crate::support::{Said, Single, eventually};

/// A repository with the flags of a node.
struct Repository {
    node: Single,
    directory: tempfile::TempDir,
}

impl Repository {
    fn new() -> Repository {
        let (node, directory) = (Single::with_flag(), tempfile::tempdir().unwrap());
        let repository = Repository { node, directory };
        repository.run("export").exits(0).prints("3 files written");
        repository
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a command about the files.
    fn run(&self, line: &str) -> Said {
        let directory = self.directory.path().to_str().unwrap();
        self.node.run_with(line, &["-f", directory])
    }

    fn edit(&self, name: &str, from: &str, to: &str) {
        let path = self.path(name);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{from:?} is not in {text}");
        std::fs::write(path, text.replace(from, to)).unwrap();
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
    }
}

const POLICY: &str = "environments/prod/policies/web%2Fnew%3Aui.json";
const BOOLEAN: &str =
    r#"{"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"}"#;

#[test]
fn files_are_reviewed_and_applied_as_one_change() {
    let here = Repository::new();
    here.run("diff").exits(0).prints("no differences: 3");
    here.edit(POLICY, r#""variant": "off""#, r#""variant": "on""#);
    here.write("flags/second.json", BOOLEAN);
    here.write(
        "environments/prod/policies/second.json",
        r#"{"enabled": true, "default": {"variant": "on"}}"#,
    );
    let seen = here.run("diff").exits(7);
    let seen = seen
        .prints(r#"-     "variant": "off""#)
        .prints(r#"+     "variant": "on""#);
    seen.prints("2 to create, 1 to change, 0 to delete; 2 unchanged");
    // Nobody is there to be asked.
    here.run("apply").exits(2).complains("--yes");
    here.run("diff").exits(7);
    let applied = here.node.run_with(
        "apply --yes --ack delivered --reason",
        &["release 42", "-f", here.directory.path().to_str().unwrap()],
    );
    applied
        .exits(0)
        .prints("2 to create, 1 to change, 0 to delete")
        .prints("applied as version");
    here.run("diff").exits(0);
    let audit = here.node.run("audit -o json").exits(0).json();
    let newest = &audit["items"].as_array().unwrap()[..3];
    assert!(
        newest
            .iter()
            .all(|one| one["version"] == newest[0]["version"]),
        "{newest:?}"
    );
    assert_eq!(newest[0]["reason"], "applied from files: release 42");

    // What was applied before is no change by hand, although the export is older.
    here.edit(POLICY, r#""variant": "on""#, r#""variant": "off""#);
    here.run("apply --yes").exits(0).prints("1 to change");
}

#[test]
fn a_reason_does_not_make_a_kill_switch_a_change_from_files() {
    let here = Repository::new();
    let reason = "applied from files: bad deploy";
    here.node
        .run_with("flag disable web/new:ui --env prod --reason", &[reason])
        .exits(0);
    here.run("apply --yes --keep")
        .exits(0)
        .prints("nothing to apply");
    here.write("flags/second.json", BOOLEAN);
    here.run("apply --yes --keep").exits(0);
    let audit = here.node.run("audit -o json").exits(0).json();
    assert_eq!(audit["items"][0]["from_files"], true);
    assert_eq!(audit["items"][1]["from_files"], false);
    assert_eq!(audit["items"][1]["reason"], reason);
}

#[test]
fn a_flag_that_somebody_switched_off_is_not_switched_on_by_files() {
    let here = Repository::new();
    here.node
        .run_with(
            "flag disable web/new:ui --env prod --reason",
            &["incident 42"],
        )
        .exits(0);
    here.write("flags/second.json", BOOLEAN);
    here.edit(POLICY, r#""variant": "off""#, r#""variant": "on""#);
    let policy = || {
        let policy = here.node.run("policy get web/new:ui --env prod -o json");
        policy.exits(0).json()["value"].take()
    };
    here.run("diff")
        .exits(7)
        .prints("since the export disabled by tester")
        .prints("incident 42");
    let refused = here.run("apply --yes").exits(4).complains("incident 42");
    refused.complains("--keep");
    here.node.run("flag get second").exits(3);
    let kept = here.run("apply --yes --keep").exits(0);
    kept.prints("1 to create, 1 to change")
        .prints("keep policy web/new:ui in prod");
    assert_eq!(
        (&policy()["enabled"], &policy()["default"]["variant"]),
        (&false.into(), &"on".into())
    );
    // That the policy was applied since does not hide who switched it off.
    here.run("apply --yes").exits(4).complains("incident 42");
    here.run("apply --yes --keep")
        .exits(0)
        .prints("nothing to apply");
    here.run("apply --yes --force")
        .exits(4)
        .complains("incident 42");
    here.node.run("flag enable web/new:ui --env prod").exits(0);
    here.run("apply --yes").exits(0).prints("no differences");

    // An export brings it into the file, and whoever puts the file back undoes nothing.
    let before = std::fs::read_to_string(here.path(POLICY)).unwrap();
    here.node
        .run_with(
            "flag disable web/new:ui --env prod --reason",
            &["incident 43"],
        )
        .exits(0);
    here.run("export")
        .exits(0)
        .prints("write policy web/new:ui in prod");
    here.run("diff").exits(0);
    std::fs::write(here.path(POLICY), before).unwrap();
    here.run("apply --yes").exits(4).complains("incident 43");
    here.node.run("flag enable web/new:ui --env prod").exits(0);

    // So it is with what was deleted, until an export knows of it.
    here.node.run("flag delete second").exits(0);
    here.run("apply --yes")
        .exits(4)
        .complains("deleted by tester");
    here.run("apply --yes --keep").exits(0);
    here.node.run("flag get second").exits(3);
}

#[test]
fn an_export_brings_what_changed_and_leaves_what_was_written() {
    let here = Repository::new();
    let policy = || std::fs::read_to_string(here.path(POLICY)).unwrap();
    here.node.run("flag create second --type boolean").exits(0);
    here.run("export")
        .exits(0)
        .prints("1 file written, 0 removed");
    here.edit(POLICY, r#""variant": "off""#, r#""variant": "on""#);
    here.write("flags/third.json", BOOLEAN);
    here.node.run("flag delete second").exits(0);
    here.node.run("flag disable web/new:ui --env prod").exits(0);
    let said = here
        .run("export")
        .exits(0)
        .prints("not applied yet flag third");
    let said = said.prints("not applied yet policy web/new:ui in prod");
    said.prints("1 file written, 1 removed");
    assert!(here.path("flags/third.json").exists() && !here.path("flags/second.json").exists());
    assert!(policy().contains(r#""variant": "on""#) && policy().contains(r#""enabled": false"#));

    // It goes in a circle: what is applied, and then changed by hand, comes back into the files.
    here.run("apply --yes")
        .exits(0)
        .prints("1 to create, 1 to change");
    here.node.run("flag enable web/new:ui --env prod").exits(0);
    here.node.run("flag delete third").exits(0);
    here.run("export")
        .exits(0)
        .prints("1 file written, 1 removed");
    here.run("diff").exits(0).prints("no differences");

    // Somebody writes that it is to be off; meanwhile it was off and on again, which is no conflict.
    here.edit(POLICY, r#""enabled": true"#, r#""enabled": false"#);
    for word in ["disable", "enable"] {
        here.node
            .run(&format!("flag {word} web/new:ui --env prod"))
            .exits(0);
    }
    here.run("export")
        .exits(0)
        .prints("not applied yet policy web/new:ui in prod");
    here.run("export --force").exits(0);

    // A file that was copied from elsewhere has a version that means nothing here.
    let text = policy();
    let line = text.lines().find(|line| line.contains("exported_version"));
    let foreign = r#"  "exported_version": 9007199254740000,"#;
    here.write(
        POLICY,
        &text
            .replace(line.unwrap(), foreign)
            .replace("\"enabled\": true", "\"enabled\": false"),
    );
    here.run("apply --yes").exits(4).complains("(enabled)");
    here.run("export --force").exits(0);
    let copied = r#"{"exported_version": 9007199254740000, "type": "boolean", "variants": {"on": true}, "off_variant": "on"}"#;
    here.write("flags/copied.json", copied);
    here.run("apply --yes").exits(0).prints("1 to create");
    here.run("export").exits(0);

    // Both changed the same.
    here.edit(POLICY, r#""variant": "on""#, r#""variant": "off""#);
    let other = r#"{"enabled": true, "default": {"rollout": {"weights": [{"variant": "on", "weight": 100000}]}}}"#;
    here.node
        .run_with("policy put web/new:ui --env prod --value", &[other])
        .exits(0);
    here.run("export")
        .exits(4)
        .complains("policy web/new:ui in prod");
    assert!(policy().contains(r#""variant": "off""#));
    here.run("apply --yes")
        .exits(4)
        .complains("changed by tester");
    here.run("export --force").exits(0).prints("1 file written");
    here.run("diff").exits(0);

    // Files of another cluster know nothing of this one.
    here.edit("pennon.json", r#""cluster": ""#, r#""cluster": "0"#);
    here.run("export")
        .exits(4)
        .complains("an export of cluster");
    here.edit(POLICY, r#""enabled": true"#, r#""enabled": false"#);
    here.run("apply --yes")
        .exits(4)
        .complains("changed by tester");
    here.write("flags/theirs.json", BOOLEAN);
    here.run("export --force")
        .exits(0)
        .prints("1 file written, 1 removed");
}

#[test]
fn what_a_token_may_not_see_is_not_gone() {
    let here = Repository::new();
    here.node
        .run_with("env put other --value", &["{}"])
        .exits(0);
    let admin = eventually("a cluster that knows tokens", || {
        let made = here.node.run("token create --kind admin");
        (made.code == Some(0)).then_some(made.out)
    });
    let create = ["--token", admin.trim()];
    let create = here
        .node
        .run_with("token create --kind writer --env other", &create);
    let token = create.exits(0).out;
    let disable = ["incident 42", "--token", admin.trim()];
    let disable = here
        .node
        .run_with("flag disable web/new:ui --env prod --reason", &disable);
    disable.exits(0);
    let directory = here.directory.path().to_str().unwrap();
    let export = [directory, "--token", token.trim()];
    let said = here.node.run_with("export -f", &export).exits(0);
    said.prints("not applied yet policy web/new:ui in prod");
    assert!(here.path(POLICY).exists());
    // Nor does the file know what became of it since.
    let apply = [directory, "--token", admin.trim()];
    let refused = here.node.run_with("apply --yes -f", &apply).exits(4);
    refused.complains("incident 42");
}

#[test]
fn what_has_no_file_is_deleted_only_when_asked_for() {
    let here = Repository::new();
    here.node.run("flag create second --type boolean").exits(0);
    here.node
        .run_with("env put other --value", &["{}"])
        .exits(0);
    here.node.run("flag enable second --env other").exits(0);
    here.run("diff")
        .exits(0)
        .prints("1 without a file (--prune deletes them)");
    here.run("apply --yes").exits(0).prints("no differences");
    // Made by hand after the export; and needed where the files say nothing.
    here.run("apply --yes --prune")
        .exits(4)
        .complains("flag second");
    here.run("apply --yes --prune --force")
        .exits(1)
        .complains("other");
    here.node.run("policy delete second --env other").exits(0);
    here.run("apply --yes --prune --force")
        .exits(0)
        .prints("1 to delete");
    here.node.run("flag get second").exits(3);
    here.node.run("env get other").exits(0);
}

#[test]
fn faults_are_named_by_file() {
    let here = Repository::new();
    here.write("flags/bad.json", r#"{"type": "boolean", "varants": {}}"#);
    let refused = here.run("apply --yes").exits(1);
    refused.complains(r#"flags/bad.json /varants: unknown field "varants""#);
    let refused = here.run("apply --yes -o json").exits(1);
    assert!(!refused.err.contains("/0/value"), "{}", refused.err);
    here.write("flags/bad.json", "{");
    let refused = here.run("apply --yes").exits(2);
    refused.complains(&format!(
        "{} is not JSON",
        here.path("flags/bad.json").display()
    ));
    let nothing = tempfile::tempdir().unwrap();
    let empty = nothing.path().to_str().unwrap();
    here.node
        .run_with("apply --yes -f", &[empty])
        .exits(2)
        .complains("pennon export -f");
}

#[test]
fn a_prune_conflict_does_not_claim_a_change_since_the_export() {
    let here = Repository::new();
    here.node.run("flag create second").exits(0);
    here.run("export").exits(0);
    std::fs::remove_file(here.path("flags/second.json")).unwrap();
    let refused = here.run("apply --yes --prune").exits(4);
    let all = format!("{}{}", refused.out, refused.err);
    assert!(!all.contains("since the export"), "{all}");
    assert!(!all.contains("pennon export"), "{all}");
    refused.complains("pennon flag delete");
    here.node.run("flag delete second").exits(0);
    here.run("apply --yes --prune").exits(0);
}

#[test]
fn a_deferred_apply_names_the_invalid_file() {
    let here = Repository::new();
    here.write("flags/second.json", BOOLEAN);
    here.edit(POLICY, r#""variant": "off""#, r#""variant": "nope""#);
    for when in ["--request-approval", "--at 2099-01-05T09:00:00Z"] {
        for mode in ["--yes", "--dry-run"] {
            here.run(&format!("apply {mode} {when}"))
                .exits(1)
                .complains(&format!("{POLICY} /default/variant"));
        }
    }
}

#[test]
fn a_policy_of_a_missing_flag_is_named_by_its_file() {
    let here = Repository::new();
    let file = "environments/prod/policies/ghost.json";
    here.write(file, r#"{"enabled": true, "default": {"variant": "on"}}"#);
    for mode in ["--yes", "--dry-run", "--yes --request-approval"] {
        here.run(&format!("apply {mode}")).exits(3).complains(file);
    }
}

#[test]
fn pruning_keeps_what_a_kept_policy_uses() {
    let here = Repository::new();
    let policy = r#"{"enabled": true, "default": {"variant": "on"},
        "rules": [{"when": [{"op": "in_segment", "values": ["staff"]}], "serve": {"variant": "off"}}]}"#;
    let files = [
        ("flags/second.json", BOOLEAN),
        ("flags/unused.json", BOOLEAN),
        ("environments/prod/policies/second.json", policy),
        ("environments/prod/segments/staff.json", "{}"),
    ];
    for (name, text) in files {
        here.write(name, text);
    }
    // Only kinds that have files are pruned.
    here.write("environments/prod/segments/other.json", "{}");
    here.run("apply --yes").exits(0);
    here.node
        .run("flag rollout second --env prod on=10")
        .exits(0);
    for (name, _) in files {
        std::fs::remove_file(here.path(name)).unwrap();
    }
    here.run("apply --yes --prune --keep")
        .exits(4)
        .prints("not applied flag second: used by policy second in prod")
        .prints("not applied segment staff in prod: used by policy second in prod");
    here.node.run("flag get second").exits(0);
    here.node.run("flag get unused").exits(0);
}

#[test]
fn a_file_that_adopts_a_manual_change_writes_no_object_and_can_take_it_back() {
    let here = Repository::new();
    here.node
        .run("flag rollout web/new:ui on=100 --env prod")
        .exits(0);
    let policy = || {
        here.node
            .run("policy get web/new:ui --env prod -o json")
            .json()
    };
    let manual = policy();
    let exported = std::fs::read_to_string(here.path(POLICY)).unwrap();
    let mut adopted: serde_json::Value = serde_json::from_str(&exported).unwrap();
    adopted["default"] = manual["value"]["default"].clone();
    here.write(POLICY, &adopted.to_string());
    here.run("apply --yes").exits(0).prints("no differences");
    assert_eq!(policy()["version"], manual["version"]);
    here.write(POLICY, &exported);
    here.run("apply --yes").exits(0).prints("1 to change");
    assert_eq!(policy()["value"]["default"]["variant"], "off");
}

#[test]
fn a_viewer_compares_large_files() {
    let here = Repository::new();
    for key in ["a-manual", "z-manual"] {
        here.node.run(&format!("flag create {key}")).exits(0);
    }
    let mut variants = serde_json::Map::new();
    for n in 0..40 {
        variants.insert(format!("v{n}"), "x".repeat(30_000).into());
    }
    let large = serde_json::json!({"type": "string", "variants": variants, "off_variant": "v0"});
    here.write("flags/large.json", &large.to_string());
    let admin = here.node.run("token create --kind admin").exits(0).out;
    let create = format!(
        "token create --role viewer --env * --token {}",
        admin.trim()
    );
    let viewer = here.node.run(&create).exits(0).out;
    here.run(&format!("diff --prune --token {}", viewer.trim()))
        .exits(7)
        .prints("1 to create, 0 to change, 2 to delete; 3 unchanged");
}

#[test]
fn a_comparison_names_the_file_that_the_token_cannot_read() {
    let here = Repository::new();
    here.node.run("env create other").exits(0);
    let admin = here.node.run("token create --kind admin").exits(0).out;
    let create = format!(
        "token create --kind writer --env other --token {}",
        admin.trim()
    );
    let writer = here.node.run(&create).exits(0).out;
    here.run(&format!("diff --token {}", writer.trim()))
        .exits(6)
        .complains("this token cannot read the")
        .complains("leave its file out");
}
