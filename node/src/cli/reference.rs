//! Generates `docs/reference/cli.md` from the command definitions, and checks that it is up to date.

use clap::{Arg, Args, Command};
use pennon_cli::commands::edit::ReviewArgs;
use pennon_cli::commands::objects::past::{DiffCommand, RevertCommand};
use pennon_cli::commands::write::{DeleteCommand, PutCommand, WriteArgs};
use pennon_cli::input::values::AttributeArgs;
use pennon_server::settings::Additional;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
const REGENERATE: &str =
    "PENNON_FREEZE=1 cargo test --lib -p pennon-node -p pennon-shared-build cli::reference";

const INTRODUCTION: &str = "\
The options of [`pennon serve`](#pennon-serve) are the [node settings](settings.md).
The options of `pennon` itself apply to every command that connects to a cluster.
";

const TABLE: &str =
    "\n| Argument | Environment variable | Default | Description |\n|---|---|---|---|\n";

/// The options that several commands share, with their rows. A group follows those that it contains.
fn shared_options() -> Vec<(&'static str, String)> {
    let groups = [
        ("Write", WriteArgs::augment_args as fn(_) -> _),
        ("Attribute", AttributeArgs::augment_args),
        ("Review", ReviewArgs::augment_args),
        ("Put", PutCommand::augment_args),
        ("Delete", DeleteCommand::augment_args),
        ("Diff", DiffCommand::augment_args),
        ("Undo", RevertCommand::augment_args),
        ("Node", Additional::augment_args),
    ];
    let mut shared = Vec::new();
    for (name, augment) in groups {
        let mut command = augment(Command::new(name)).disable_help_flag(true);
        command.build();
        let options = command.get_arguments().filter(|arg| !arg.is_positional());
        shared.push((name, rows(options, &shared)));
    }
    shared
}

/// The rows of arguments, with a link in place of each shared group.
fn rows<'a>(args: impl Iterator<Item = &'a Arg>, shared: &[(&str, String)]) -> String {
    let all = args.filter(|arg| !arg.is_hide_set()).map(row).collect();
    shared.iter().fold(all, |all: String, (name, rows)| {
        let anchor = name.to_lowercase();
        all.replace(
            rows,
            &format!("| [{name} options](#{anchor}-options) | | | |\n"),
        )
    })
}

fn section(page: &mut String, command: &Command, path: &str, shared: &[(&str, String)]) {
    let depth = path.split(' ').count();
    let heading = "#".repeat(depth.max(2));
    let about = command.get_about().expect("every command has a summary");
    let usage = command.clone().render_usage();
    *page += &format!("\n{heading} {path}\n\n{about}.\n\n```text\n{usage}\n```\n");

    let mut children: Vec<_> = command
        .get_subcommands()
        .filter(|child| child.get_name() != "help" && !child.is_hide_set())
        .collect();
    children.sort_by_key(|child| child.get_display_order());
    if depth == 1 {
        *page += "\n| Command | Description |\n|---|---|\n";
        for child in &children {
            let (name, about) = (child.get_name(), child.get_about().unwrap());
            *page += &format!("| [`{name}`](#pennon-{name}) | {about} |\n");
        }
    }
    let is_own = |arg: &&Arg| arg.get_id() != "help" && (depth == 1 || !arg.is_global_set());
    let rows = rows(command.get_arguments().filter(is_own), shared);
    if !rows.is_empty() {
        *page += &format!("{TABLE}{rows}");
    }
    if let Some(examples) = command.get_after_help() {
        *page += &format!("\n```text\n{examples}\n```\n");
    }
    for child in children {
        section(page, child, &format!("{path} {}", child.get_name()), shared);
    }
}

fn row(arg: &Arg) -> String {
    let mut help = arg.get_help().expect("every argument has help").to_string();
    let takes_values = arg.get_action().takes_values();
    let variable = match arg.get_env() {
        Some(name) => format!("`{}`", name.display()),
        None => take_note(&mut help, "env"),
    };
    let default = match arg.get_default_values() {
        [value] if takes_values => format!("`{}`", value.display()),
        _ => take_note(&mut help, "default"),
    };
    let values = arg.get_possible_values();
    if !values.is_empty() && !arg.is_hide_possible_values_set() {
        let names: Vec<_> = values.iter().map(|value| value.get_name()).collect();
        help += &format!(": `{}`", names.join("`, `"));
    }
    let short = arg
        .get_short()
        .map_or_else(String::new, |short| format!("`-{short}`, "));
    let help = help.replace('|', "\\|");
    format!("| {short}`{arg}` | {variable} | {default} | {help} |\n")
}

/// Removes a trailing `[label: value]` from a help text and returns the value as Markdown.
fn take_note(help: &mut String, label: &str) -> String {
    let note = help
        .strip_suffix(']')
        .and_then(|text| text.split_once(&format!(" [{label}: ")));
    let Some((text, value)) = note else {
        return String::new();
    };
    let quote = if value.contains(' ') { "" } else { "`" };
    let value = format!("{quote}{value}{quote}");
    help.truncate(text.len());
    value
}

#[test]
fn the_reference_is_up_to_date() {
    let mut command = super::command();
    command.build();
    let mut page = format!("# CLI reference\n\n<!-- Generated by: {REGENERATE} -->\n\n");
    page += INTRODUCTION;
    let shared = shared_options();
    section(&mut page, &command, "pennon", &shared);
    for (name, rows) in shared {
        page += &format!("\n## {name} options\n{TABLE}{rows}");
    }
    assert!(page.contains("| `PENNON_PEER_LISTEN` | `127.0.0.1:7500` |"));
    if std::env::var_os("PENNON_FREEZE").is_some_and(|value| value == "1") {
        std::fs::write(PAGE, &page).unwrap();
    }
    let stored = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert!(
        stored == page,
        "docs/reference/cli.md is out of date; run {REGENERATE}"
    );
}
