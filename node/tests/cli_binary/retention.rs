//! Undo and `apply` for a flag whose changes the history has trimmed.

use serde_json::{Value, json};

use crate::support::{Folder, Said, Single};

struct Aging {
    node: Single,
    folder: Folder,
}

impl Aging {
    /// The flag `pay` is at 10%, and is exported.
    fn new() -> Self {
        let this = Self {
            node: Single::with_flag(),
            folder: Folder::new(),
        };
        for line in [
            r#"setting put history --value {"total":3}"#,
            "flag create pay",
            "flag rollout pay on=10 -e prod",
            "flag enable pay -e prod",
        ] {
            this.run(line);
        }
        this.files("export").exits(0);
        this
    }

    fn run(&self, line: &str) -> Said {
        self.node.run(line).exits(0)
    }

    fn files(&self, line: &str) -> Said {
        self.node.run(&format!(
            "{line} -f {}",
            self.folder.path("files").display()
        ))
    }

    /// Trims all earlier changes, and returns the version.
    fn age(&self) -> u64 {
        for _ in 0..3 {
            self.run("flag disable web/new:ui -e prod");
        }
        self.run("audit -o json").json()["items"][0]["version"]
            .as_u64()
            .unwrap()
    }

    fn commit(&self, file: &str, field: &str, value: Value) -> Said {
        let path = self
            .folder
            .path(&format!("files/environments/prod/{file}.json"));
        let mut object: Value = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        object[field] = value;
        std::fs::write(path, object.to_string()).unwrap();
        self.files("apply --yes --keep --strict")
    }

    fn policy(&self) -> Value {
        self.run("policy get pay -e prod -o json").json()["value"].take()
    }
}

#[test]
fn the_newest_edit_of_a_quiet_flag_can_be_undone() {
    let aging = Aging::new();
    let before = aging.policy();
    for (undo, offset) in [("undo", 1), ("undo -e prod --all --yes --since", 0)] {
        let version = aging.age() + offset;
        aging.run("flag rollout pay on=90 -e prod");
        aging.run(&format!("{undo} {version}"));
        assert_eq!(aging.policy(), before);
    }
}

#[test]
fn so_can_that_of_a_large_segment() {
    let aging = Aging::new();
    let ids = Vec::from_iter((0..6_000).map(|n| format!("customer-{n}")));
    aging.run(&format!("segment add all -e prod {}", ids.join(" ")));
    let version = aging.age() + 1;
    aging.run("segment add all -e prod ada");
    aging.run(&format!("undo {version}"));
    assert_eq!(
        aging.run("segment get all -e prod -o json").json()["value"]["included"],
        json!(ids)
    );
}

#[test]
fn commits_apply_and_keep_a_manual_change_however_much_was_trimmed() {
    let aging = Aging::new();
    for (round, variant) in ["on", "off", "on", "off"].into_iter().enumerate() {
        if round == 2 {
            aging.run("flag target pay ada --serve on -e prod");
        }
        aging.age();
        aging
            .commit("policies/pay", "default", json!({"variant": variant}))
            .exits(0);
        assert_eq!(aging.policy()["default"]["variant"], variant);
    }
    assert_eq!(aging.policy()["targets"][0]["subjects"], json!(["ada"]));
}

#[test]
fn a_trimmed_manual_change_still_conflicts() {
    let aging = Aging::new();
    aging.run("flag rollout pay on=1 -e prod --reason INC-7");
    aging.age();
    aging
        .commit("policies/pay", "default", json!({"variant": "on"}))
        .exits(4)
        .prints("INC-7");
}

#[test]
fn a_period_that_is_partly_lost_is_undone_only_on_request() {
    let aging = Aging::new();
    let before = aging.policy();
    aging.run("segment add lost -e prod ada");
    let undo = format!("undo -e prod --yes --since {}", aging.age());
    aging.run("segment add lost -e prod bob");
    aging.age();
    aging.run("flag rollout pay on=90 -e prod");
    aging.node.run(&undo).exits(3).complains("add --partial");
    assert_ne!(aging.policy(), before);
    aging
        .node
        .run(&format!("{undo} --partial"))
        .exits(7)
        .complains("segment lost in prod is left alone");
    assert_eq!(aging.policy(), before);
}

#[test]
fn a_new_setting_first_says_how_much_goes() {
    let node = Single::with_flag();
    for n in 0..4 {
        node.run(&format!("segment add s -e prod id-{n}")).exits(0);
    }
    node.run(r#"setting put history --dry-run --delete-data --value {"per_object":2}"#)
        .exits(0)
        .complains("this deletes 2 of the history's");
}

#[test]
fn an_undo_brings_back_a_kill_switch_that_was_trimmed() {
    let aging = Aging::new();
    aging.run("flag disable pay -e prod --reason INC-7");
    let version = aging.age() + 1;
    aging.run("flag enable pay -e prod");
    aging.run(&format!("undo {version}"));
    aging.run("flag get pay -e prod").prints("INC-7");
}

#[test]
fn an_export_is_still_the_base_after_many_manual_changes() {
    let aging = Aging::new();
    for percent in 11..22 {
        aging.run(&format!("flag rollout pay on={percent} -e prod"));
    }
    aging.age();
    let mut expected = aging.policy();
    expected["targets"] = json!([{"variant": "on", "subjects": ["ada"]}]);
    aging
        .commit("policies/pay", "targets", expected["targets"].clone())
        .exits(0);
    assert_eq!(aging.policy(), expected);
    aging
        .commit("policies/pay", "default", json!({"variant": "on"}))
        .exits(4);
}
