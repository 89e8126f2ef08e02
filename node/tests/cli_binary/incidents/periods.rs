//! `undo --since`, with and without `--all`.

use super::*;

/// A site with the string flag `s`, and the command that undoes what follows.
fn site(setup: &[&str]) -> (Site, String) {
    let site = Site::new();
    site.all(&[
        "flag create s --type string --variant a=x --variant b=good",
        "flag create h",
    ]);
    site.all(setup);
    let version = site.version("flag enable s -e prod");
    (site, format!("undo --since {version} -e prod --yes"))
}

#[test]
fn all_undoes_values_and_archiving_but_no_description() {
    let (site, undo) = site(&[]);
    site.all(&[
        "flag edit s --variant b=bad --description kept",
        "flag archive f",
        &undo,
    ]);
    site.run("flag get s").prints("good").prints("kept");
    site.run("eval f -e prod -s u").prints("f = true");
}

#[test]
fn it_cancels_only_the_rollouts_that_began_in_the_period() {
    let start = |flag| format!("rollout start {flag} -e prod --steps 5,50,100 --every 1d");
    let (site, undo) = site(&[&start("h")]);
    let before = site.policy("f");
    site.all(&[
        "flag rollout f -e prod on=0",
        &start("f"),
        "rollout advance h -e prod",
    ]);
    site.run(&format!("{undo} --dry-run"))
        .exits(7)
        .complains("this also cancels");
    assert_eq!(site.pending().len(), 2);
    let said = site.run(&format!("{undo} -o json")).exits(7);
    assert_eq!(
        said.json()["remaining"],
        json!(["pennon rollout cancel h --env=prod"])
    );
    assert_eq!(site.policy("f"), before);
    site.run("rollout get f -e prod").prints("cancelled at 5%");
    site.all(&["rollout cancel h -e prod", &undo]);
    assert!(!site.policy("h").to_string().contains("rollout"));
}

#[test]
fn a_kill_switch_and_a_schedule_are_named_but_are_nothing_to_undo() {
    let (site, undo) = site(&[]);
    site.all(&["flag disable g -e prod", "flag enable h -e prod --at +1d"]);
    site.run(&undo)
        .exits(0)
        .complains("pennon flag enable g --env=prod")
        .complains("pennon pending cancel");
}

#[test]
fn the_printed_commands_undo_what_remains() {
    let (site, undo) = site(&[
        "env create test",
        "flag enable s -e test",
        "metric create buy --kind conversion",
    ]);
    site.all(&[
        "flag edit s --variant b=bad",
        "env edit prod --description changed",
        "experiment start x -e prod --flag f --control off --metric buy",
    ]);
    let all = site.run(&undo).exits(7);
    let commands = Vec::from_iter(
        all.err
            .lines()
            .filter_map(|line| line.strip_prefix("  pennon ")),
    );
    assert_eq!(commands.len(), 3, "{all:?}");
    site.all(&commands);
    site.all(&[&undo]);
}

#[test]
fn all_does_not_change_the_value_of_an_older_kill_switch() {
    let (site, _) = site(&[]);
    let version = site.version("flag disable s -e prod --reason INC-7");
    site.all(&["flag edit s --variant a=repaired"]);
    site.run(&format!("undo --since {version} -e prod --yes"))
        .exits(7)
        .complains("INC-7");
    site.run("flag get s").prints("repaired");
}

#[test]
fn a_flag_that_was_turned_off_by_hand_needs_no_record_to_stay_off() {
    let (site, undo) = site(&[]);
    site.all(&[
        r#"policy put f -e prod --value {"enabled":false,"default":{"variant":"on"}}"#,
        &undo,
    ]);
    assert!(!site.is_on("f"));
}

#[test]
fn enabling_a_flag_after_its_rollout_was_killed_and_undone_launches_nothing() {
    let (site, undo) = site(&[]);
    site.all(&["rollout start h -e prod --steps 5,100 --every 1d"]);
    site.run(&format!("{undo} --dry-run"))
        .prints("Everyone gets the default in the code.");
    site.all(&["flag disable h -e prod", &undo, "flag enable h -e prod"]);
    site.run("eval h -e prod -s u").prints("h = false");
}
