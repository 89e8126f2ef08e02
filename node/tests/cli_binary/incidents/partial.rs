//! Kill switches for some subjects.

use super::*;

const IOS: &str = "platform in ios";

impl Site {
    fn when(&self, line: &str, condition: &str) -> Said {
        self.node.run_with(line, &["--when", condition])
    }

    /// Returns the version.
    fn disable_for(&self, condition: &str) -> u64 {
        let line = "flag disable f -e prod --reason INC-7 -o json";
        let written = self.when(line, condition).exits(0).json();
        written["version"].as_u64().unwrap()
    }

    /// Whether `f` is true for the subject `u` on iOS, Android and the web.
    fn served(&self) -> [bool; 3] {
        ["iOS", "android", "web"].map(|platform| {
            let line = format!("explain f -e prod --subject u --attr platform={platform} -o json");
            self.run(&line).exits(0).json()["value"] == true
        })
    }
}

#[test]
fn it_comes_before_targets_and_every_screen_shows_it() {
    let site = Site::new();
    site.all(&["flag target f u -e prod --serve on"]);
    site.when("rule add f -e prod --serve off", "country in DE")
        .exits(0);
    let said = site.when("flag disable f -e prod --reason INC-7", IOS);
    said.exits(0)
        .prints("f: disabled in prod where platform is ios")
        .complains("a read without platform keeps the feature")
        .complains("to undo this: pennon undo");
    assert_eq!(site.served(), [false, true, true]);
    for (line, text) in [
        (
            "flag get f -e prod",
            "off where platform is ios, disabled by",
        ),
        ("flag list -e prod", "but off where platform is ios"),
        ("partial-kill-switch list -e prod", "INC-7"),
        ("kill-switch list -e prod", "partial-kill-switch list"),
        ("status f -e prod", "but off where platform is ios"),
        (
            "rule list f -e prod",
            "in prod it is off where platform is ios",
        ),
        (
            "policy history f -e prod",
            "in prod it is off where platform is ios",
        ),
        (
            "env create copy --from prod --yes",
            "the kill switch where platform is ios is not copied",
        ),
        (
            "flag compare f --from copy --to prod",
            "in prod it is off where platform is ios",
        ),
        (
            "policy delete f -e prod --dry-run",
            "all callers get the default in their code",
        ),
        ("audit -e prod --flag f", "+ Off where platform is ios"),
        (
            "explain f -e prod --subject u --attr platform=ios",
            "kill switch for some subjects: serves false",
        ),
        (
            "explain f -e prod --subject v --attr country=DE",
            "rule 1: serves false",
        ),
        (
            "flag target f v -e prod --serve off --dry-run",
            "It stays off where platform is ios.",
        ),
    ] {
        site.run(line).exits(0).complains_or_prints(text);
    }
}

#[test]
fn each_ends_only_by_its_own_command_or_undo() {
    let site = Site::new();
    site.all(&["backup DIR/backup"]);
    let before = site.version("flag enable f -e prod");
    let first = site.disable_for(IOS);
    let then = jiff::Timestamp::now();
    site.disable_for("platform in Android, tv");
    site.commit(POLICY, "rules", json!([rule("DE")]));
    for line in [
        "apply -f DIR/files --yes",
        "flag disable f -e prod",
        "flag enable f -e prod",
        "restore DIR/backup --yes",
        &format!("undo --since {before} -e prod --yes"),
    ] {
        site.run(line).exits(0);
        assert_eq!(site.served()[..2], [false, false], "{line}");
    }
    site.all(&[
        "policy delete f -e prod --yes",
        "rollout start f -e prod --steps 100 --every 1d --yes",
    ]);
    assert_eq!(site.served(), [false, false, true]);

    site.all(&[&format!("undo {first} -e prod --yes")]);
    assert_eq!(site.served(), [true, false, true]);
    site.when("flag enable f -e prod", IOS)
        .exits(1)
        .complains("it has one where platform is android or tv");
    let line = "flag enable f -e prod -o json";
    let ended = site.when(line, "platform is TV or android").exits(0).json();
    assert_eq!(site.served(), [true, true, true]);
    site.all(&[&format!("undo {} -e prod --yes", ended["version"])]);
    assert_eq!(site.served(), [true, false, true]);
    site.all(&[&format!("undo --since {first} -e prod --yes")]);
    assert_eq!(site.served()[..2], [false, false]);
    let line = format!("explain f -e prod --subject u --attr platform=ios --as-of {then} -o json");
    assert_eq!(site.run(&line).exits(0).json()["value"], false);
}

#[test]
fn it_suspends_a_rollout_whose_rollback_leaves_it() {
    let site = Site::new();
    site.all(&[
        "policy delete f -e prod --yes",
        "rollout start f -e prod --steps 99,100 --every 1d --yes",
    ]);
    assert_eq!(site.served(), [true; 3]);
    site.disable_for(IOS);
    assert_eq!(site.pending()[0]["value"]["state"], "suspended");
    assert_eq!(site.served(), [false, true, true]);
    site.all(&[
        "rollout cancel f -e prod",
        "flag target f u -e prod --serve on",
    ]);
    site.all(&["flag enable f -e prod"]);
    assert_eq!(site.served(), [false, true, true]);
}

#[test]
fn on_call_makes_one_without_approval_and_its_end_needs_both() {
    let site = Site::new();
    site.all(&["env edit prod --require-approval true"]);
    let admin = site.run("token create --kind admin").exits(0).out;
    let [on_call, editor] = ["on-call", "editor"].map(|role| {
        let line = format!("token create --kind writer --env prod --role {role} --token {admin}");
        site.run(&line).exits(0).out
    });
    let run = |token: &str, line: &str| site.when(&format!("{line} --token {token}"), IOS);
    let is_on_for_ios = || {
        let line =
            format!("explain f -e prod --subject u --attr platform=ios -o json --token {admin}");
        site.run(&line).exits(0).json()["value"] == true
    };
    run(&on_call, "flag disable --tag web -e prod").exits(0);
    run(&on_call, "flag enable f -e prod").exits(6);
    run(&editor, "flag enable f -e prod").complains("requires approval");
    let request = || {
        let line = "flag enable f -e prod --request-approval -o json";
        let requested = run(&editor, line).exits(0).json();
        format!(
            "pending approve {} --yes --token {admin}",
            requested["pending"].as_str().unwrap()
        )
    };

    // A repeated disable is newer than the request.
    let approve = request();
    run(&on_call, "flag disable f -e prod").exits(0);
    assert_ne!(site.run(&approve).code, Some(0));
    assert!(!is_on_for_ios());
    site.run(&request()).exits(0);
    assert!(is_on_for_ios());
}

#[test]
fn a_restore_into_another_cluster_brings_it_along() {
    let site = Site::new();
    site.disable_for(IOS);
    site.all(&["backup DIR/backup"]);
    let other = Site {
        node: crate::import::node(),
        directory: site.directory,
    };
    other
        .run("restore DIR/backup --yes")
        .exits(0)
        .complains("INC-7");
    assert_eq!(other.served(), [false, true, true]);
}

#[test]
fn a_refusal_names_a_way_forward() {
    let site = Site::new();
    site.all(&["flag create new", "segment add beta u -e prod"]);
    for (line, condition, way) in [
        ("f", "in_segment beta", "name attributes or subject keys"),
        ("new", IOS, "disable the flag for all subjects"),
        ("f --at +1h", IOS, "schedule a rule"),
    ] {
        let said = site.when(&format!("flag disable {line} -e prod"), condition);
        assert_ne!(said.complains(way).code, Some(0));
    }
    assert_eq!(site.served(), [true; 3]);

    let floor = pennon_raft_store::level::FLOOR.to_string();
    let held = Single::start_with(&[("PENNON_MAX_FEATURE_LEVEL", &floor)]);
    for line in ["env create prod", "flag create f", "flag enable f -e prod"] {
        held.run(line).exits(0);
    }
    held.run_with("flag disable f -e prod", &["--when", IOS])
        .complains("pennon flag disable f --env prod");
}

#[test]
fn it_keeps_its_value_when_the_off_variant_changes() {
    let site = Site::new();
    site.all(&[
        "flag create s --type string --variant a=old --variant b=new",
        "flag enable s -e prod",
        "flag rollout s -e prod b=100",
    ]);
    site.when("flag disable f s -e prod", IOS).exits(0);
    site.commit(POLICY, "off_variant", json!("on"));
    site.all(&["apply -f DIR/files --yes"]);
    assert_eq!(site.served(), [false, true, true]);

    let explain = "explain s -e prod --subject u --attr platform=ios -o json";
    for edit in ["--off-variant b", "--variant a=other"] {
        site.all(&[&format!("flag edit s {edit} --yes")]);
        assert_eq!(site.run(explain).exits(0).json()["value"], "old", "{edit}");
    }
    site.when("flag disable s -e prod", IOS)
        .complains("serves \"old\" where platform is ios");
    assert_eq!(site.run(explain).exits(0).json()["value"], "old");
    site.when("flag enable s -e prod --dry-run", IOS).exits(0);
}

#[test]
fn an_undo_leaves_the_one_of_another_incident() {
    let site = Site::new();
    let first = site.disable_for(IOS);
    let disable_again = || {
        let said = site.when("flag disable f -e prod --reason INC-8 -o json", IOS);
        said.exits(0).json()["version"].clone()
    };
    site.all(&[&format!("undo {} -e prod --yes", disable_again())]);
    assert_eq!(site.served(), [false, true, true]);
    disable_again();
    site.all(&[&format!("undo {first} -e prod --yes")]);
    assert_eq!(site.served(), [false, true, true]);
    let listed = site.run("partial-kill-switch list -e prod").exits(0).out;
    assert!(listed.contains("INC-8") && !listed.contains("INC-7"));

    site.disable_for(IOS);
    site.when("flag enable f -e prod", IOS)
        .exits(0)
        .complains("INC-7")
        .complains("INC-8");
    assert_eq!(site.served(), [true; 3]);
}

#[test]
fn its_end_names_another_that_keeps_the_same_subjects_off() {
    let site = Site::new();
    site.disable_for(IOS);
    site.disable_for("platform in ios, android");
    site.when("flag enable f -e prod --dry-run", IOS)
        .exits(0)
        .complains_or_prints(
            "unless another kill switch applies. It stays off where platform is android or ios.",
        );
}

#[test]
fn the_status_of_a_dependent_does_not_credit_its_last_editor_with_the_disable() {
    let site = Site::new();
    let requires = json!([{"flag": "f", "variants": ["on"]}]);
    site.commit(
        "environments/prod/policies/g.json",
        "prerequisites",
        requires,
    );
    site.all(&["apply -f DIR/files --yes"]);
    let version = site.disable_for(IOS);
    site.run("status g -e prod")
        .prints(&format!("since version {version}; last edited at version"));
}

#[test]
fn it_names_a_flag_that_it_turns_on() {
    let site = Site::new();
    let negated = json!([{"flag": "f", "variants": ["on"], "negate": true}]);
    site.commit(
        "environments/prod/policies/g.json",
        "prerequisites",
        negated,
    );
    site.all(&["apply -f DIR/files --yes"]);
    site.when("flag disable f -e prod", IOS)
        .complains("turns g on");
}

#[test]
fn a_reason_may_begin_with_a_hyphen_but_is_no_option() {
    let site = Site::new();
    let disable = |reason| {
        site.node
            .run_with("flag disable f -e prod --reason", &[reason])
    };
    disable("--dry-run").exits(2);
    assert_eq!(site.served(), [true; 3]);
    disable("- errors since 14:05").exits(0);
    site.run("kill-switch list -e prod").prints("- errors");
    site.run("flag disable f -e prod --reason=-word").exits(0);
    site.run("kill-switch list -e prod").prints("-word");
}
