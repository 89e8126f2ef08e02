//! The headings of `pennon --help`, and the one-line examples of `examples.txt`.

use clap::Command;

/// Everyday work comes first. The remaining commands follow under "Other".
const GROUPS: [(&str, &str); 7] = [
    ("Flags", "flag rule segment policy env undo"),
    (
        "Releases",
        "rollout pending experiment metric events watermark erasure",
    ),
    (
        "Checking",
        "eval explain status watch clients audit kill-switch",
    ),
    (
        "Files and migration",
        "export sync diff apply change import replay schema",
    ),
    ("Access", "login logout whoami token"),
    ("Settings", "app webhook setting retention autopilot"),
    (
        "Running a cluster",
        "dev init serve relay cluster doctor backup restore recover tls",
    ),
];

const FLAG_GROUPS: [(&str, &str); 4] = [
    (
        "Daily work",
        "list get create enable disable rollout target require",
    ),
    ("Across environments", "compare promote"),
    ("History", "history diff undo"),
    ("Upkeep", "edit duplicate usage cleanup archive delete"),
];

pub(super) fn grouped(command: Command) -> Command {
    let command = command.mut_subcommand("flag", |flag| {
        with_headings(flag, &FLAG_GROUPS, "Global options")
    });
    with_headings(command, &GROUPS, "Options")
}

/// clap has no headings for commands, so the list is a part of the template.
fn with_headings(command: Command, groups: &[(&str, &str)], options_heading: &str) -> Command {
    let bold = *command.get_styles().get_header();
    let mut rest = Vec::from_iter(command.get_subcommands().filter(|one| !one.is_hide_set()));
    let mut list = String::new();
    let line = |one: &Command| {
        let about = one.get_about().cloned().unwrap_or_default();
        format!("  {:<12} {about}\n", one.get_name())
    };
    for (heading, names) in groups {
        list += &format!("\n{bold}{heading}:{bold:#}\n");
        for name in names.split(' ') {
            list.extend(rest.extract_if(.., |one| one.get_name() == name).map(line));
        }
    }
    list += &format!("\n{bold}Other:{bold:#}\n");
    list.extend(rest.into_iter().map(line));
    let head = "{about}\n\n{usage-heading} {usage}";
    let options = "{options}{after-help}";
    command.help_template(format!(
        "{head}\n{list}\n{bold}{options_heading}:{bold:#}\n{options}"
    ))
}

/// Each line of the file, and for a `put` also the `delete` and `undo` of its object.
fn examples() -> impl Iterator<Item = String> {
    include_str!("examples.txt").lines().flat_map(|line| {
        let object = line.split_once(" -f ").or(line.split_once(" --value "));
        let put = object.and_then(|(start, _)| start.split_once(" put "));
        let others = put.map(|(kind, key)| {
            [
                format!("{kind} delete {key}"),
                format!("{kind} undo {key} --to 1200"),
            ]
        });
        others.into_iter().flatten().chain([line.to_owned()])
    })
}

pub(super) fn with_examples(command: Command) -> Command {
    examples().fold(command, |command, line| with_example(command, &line, &line))
}

/// Adds the example to the subcommand that `rest` begins with, unless that has a longer one.
fn with_example(command: Command, line: &str, rest: &str) -> Command {
    let (word, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    if command.find_subcommand(word).is_some() {
        return command.mut_subcommand(word, |inner| with_example(inner, line, rest));
    }
    match command.get_after_help().map(ToString::to_string) {
        Some(text) if text.contains("Example") => command,
        Some(text) => command.after_help(format!("Example:\n  pennon {line}\n\n{text}")),
        None => command.after_help(format!("Example:\n  pennon {line}")),
    }
}

#[test]
fn every_example_is_a_valid_command_line() {
    for line in examples() {
        // Every second part is inside quotes.
        let words = line
            .split('\'')
            .enumerate()
            .flat_map(|(at, part)| match at % 2 {
                0 => part.split_whitespace().collect(),
                _ => vec![part],
            });
        let parsed = super::command().try_get_matches_from(["pennon"].into_iter().chain(words));
        assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
    }
}

#[test]
fn the_manual_teaches_no_hidden_command() {
    let pages = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs")).unwrap();
    let pages = pages
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension() == Some("md".as_ref()));
    let manual = String::from_iter(pages.map(|path| std::fs::read_to_string(path).unwrap()));
    let mut taught = Vec::new();
    for kind in super::command().get_subcommands() {
        let hidden = kind
            .get_subcommands()
            .filter(|verb| kind.is_hide_set() || verb.is_hide_set());
        taught.extend(hidden.map(|verb| format!("pennon {} {}", kind.get_name(), verb.get_name())));
    }
    assert!(taught.contains(&"pennon predecessor put".into()));
    taught.retain(|line| manual.contains(line));
    assert!(taught.is_empty(), "{taught:?}");
}
