//! What `pennon dev` prints once the cluster serves: where it is, what is in it, what to try.
//!
//! What must hold: it fits into 80 columns, and every command on it works as it is printed, pasted
//! into another terminal.

use std::ffi::OsString;
use std::path::Path;

use pennon_cli::commands::lists::{describe, status};
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::{Cell, Paint, counted, cut, shown};
use pennon_cli::remote::connection::{CliContext, URL_DEFAULT};
use pennon_client::Version;
use pennon_client::api::Object;
use pennon_raft_store::command::Kind;

/// Flags in the table at most; `pennon flag list` shows them all.
const FLAGS_MAX: usize = 20;

/// The screen is no wider than this, in characters.
const WIDTH: usize = 80;

/// The widest key and the widest name of an environment in the table, in characters.
const KEY_CHARS_MAX: usize = 30;
const ENVIRONMENT_CHARS_MAX: usize = 12;

/// Before the first column.
const GAP: usize = 2;

/// URLs that fit into one line.
const URLS_PER_LINE: usize = 3;

/// The flag and the environment that the commands to try are about.
const FLAG: &str = "checkout.new-ui";
const ENVIRONMENT: &str = "production";

/// The flag with an experiment.
const EXPERIMENT: &str = "search.similar-items";

/// Where the cluster is.
async fn head(context: &CliContext, data: &Path, version: Version) -> Result<Vec<String>, Failure> {
    let cluster = context.admin.cluster().await?;
    let identity = format!("{}, version {version}", shown(&cluster.cluster_id));
    Ok(places(context, data, cluster.members.len(), Some(identity)))
}

/// The screen of a cluster with tokens, which this process cannot read.
pub(super) fn closed(context: &CliContext, data: &Path, is_demo: bool) -> String {
    let mut lines = places(context, data, context.urls.len(), None);
    lines.push("  Authentication is on: give the console and the CLI one of its tokens.".into());
    if is_demo {
        lines.push("  The sample clients have none, so there is no sample traffic.".into());
    }
    lines.extend(last(context));
    lines.join("\n")
}

fn places(context: &CliContext, data: &Path, nodes: usize, cluster: Option<String>) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        format!(
            "{}  {} in this process",
            context.terminal.paint("Pennon is ready.", Paint::Good),
            counted(nodes, "node")
        ),
        String::new(),
    ];
    for (n, urls) in context.urls.chunks(URLS_PER_LINE).enumerate() {
        lines.push(format!(
            "  {:<7}  {}",
            if n == 0 { "API" } else { "" },
            urls.join(" ")
        ));
    }
    let first = context.urls.first().map_or(URL_DEFAULT, String::as_str);
    lines.push(format!("  console  {first}/ in a browser"));
    lines.extend(cluster.map(|cluster| format!("  cluster  {cluster}")));
    lines.push(format!("  data     {}, kept between runs", data.display()));
    lines.push(String::new());
    lines
}

/// The screen of `--demo`. `is_new` says whether its rollouts and its kill switch are still to come.
pub(super) async fn demo(
    context: &CliContext,
    data: &Path,
    is_new: bool,
) -> Result<String, Failure> {
    let version = context.list(Kind::Environment, None).await?.version;
    let mut lines = head(context, data, version).await?;
    lines.push("  Five sample clients of an online shop send sample traffic.".into());
    lines.push(match is_new {
        true => "  Open the console, and watch two rollouts and a kill switch.".into(),
        false => "  To see the rollouts again, stop, delete the data and start again.".into(),
    });
    lines.push(String::new());
    lines.extend(heading(context, "Try, in another terminal:"));
    lines.extend([
        format!("  pennon pending list --all --env {ENVIRONMENT}"),
        format!("  pennon flag disable {FLAG} --env {ENVIRONMENT} --ack delivered"),
        format!("  pennon flag usage {FLAG} --env {ENVIRONMENT}"),
        "  pennon doctor".to_owned(),
    ]);
    lines.extend(last(context));
    lines.push(String::new());
    Ok(lines.join("\n"))
}

/// Makes the screen from what the cluster says.
pub(crate) async fn screen(
    context: &CliContext,
    data: &Path,
    sampled: bool,
) -> Result<String, Failure> {
    let dim = |text: &str| context.terminal.paint(text, Paint::Dim);
    let list = context.list(Kind::Flag, None).await?;
    let flags = &list.items;
    let mut lines = head(context, data, list.version).await?;
    let environments = context.list(Kind::Environment, None).await?;
    let environments = Vec::from_iter(environments.items.iter().map(|one| one.key.as_str()));
    if flags.is_empty() {
        lines.push("  No flags yet.".into());
        lines.push(String::new());
        lines.extend(first_steps(context));
        return Ok(lines.join("\n"));
    }
    if sampled {
        lines.push(dim("  Loaded sample flags for an online shop."));
    }
    lines.push(table(context, flags, &environments).await?);
    lines.push(String::new());
    let has = |key: &str| flags.iter().any(|flag| flag.key == key);
    let has_sample = environments.contains(&ENVIRONMENT) && has(FLAG) && has(EXPERIMENT);
    lines.extend(if has_sample {
        to_try(context)
    } else {
        first_steps(context)
    });
    Ok(lines.join("\n"))
}

async fn table(
    context: &CliContext,
    flags: &[Object],
    environments: &[&str],
) -> Result<String, Failure> {
    // More than two would not fit.
    let mut environments = environments.to_vec();
    environments.sort_by_key(|name| *name != ENVIRONMENT);
    let shown = &flags[..flags.len().min(FLAGS_MAX)];
    let (mut header, mut policies) = (vec!["FLAG".to_owned()], Vec::new());
    for environment in environments.into_iter().take(2) {
        header.push(cut(&environment.to_uppercase(), ENVIRONMENT_CHARS_MAX));
        policies.push(describe(context, Some(environment), shown).await?);
    }
    let rows = shown.iter().map(|flag| {
        let mut row: Vec<Cell> = vec![cut(&flag.key, KEY_CHARS_MAX).into()];
        let described = policies.iter().map(|all| all.get(&flag.key));
        row.extend(described.map(|one| one.map_or("-".into(), status)));
        row
    });
    let header = Vec::from_iter(header.iter().map(String::as_str));
    let table = context.terminal.within(WIDTH - GAP).table(&header, rows);
    let mut table = format!("  {}", table.replace('\n', "\n  "));
    if flags.len() > FLAGS_MAX {
        table.push_str(&format!(
            "\n  … and {} more: pennon flag list",
            flags.len() - FLAGS_MAX
        ));
    }
    Ok(table)
}

fn to_try(context: &CliContext) -> Vec<String> {
    let url = context.urls.first().map_or(URL_DEFAULT, String::as_str);
    let commands = [
        format!("pennon watch --env {ENVIRONMENT}"),
        format!("pennon flag disable {FLAG} --env {ENVIRONMENT}"),
        format!("pennon eval --all --env {ENVIRONMENT} --subject user-42 --attr country=DE"),
        format!("pennon explain {EXPERIMENT} --env {ENVIRONMENT} --subject user-42"),
        format!("pennon experiment results similar-items --env {ENVIRONMENT}    # simulated data"),
        "pennon cluster status".to_owned(),
        format!("curl -N '{url}/v1/environments/{ENVIRONMENT}/stream'"),
    ];
    let mut lines = heading(context, "Try, in another terminal:");
    lines.extend(commands.iter().map(|command| format!("  {command}")));
    lines.push(String::new());
    lines.extend(heading(context, "In a Rust program (crate pennon-client):"));
    lines.extend([
        format!("  let flags = Client::builder([\"{url}\"])"),
        format!("      .environment(\"{ENVIRONMENT}\").connect().await?;"),
        "  let user = Subject::new(\"user-42\").with(\"country\", \"DE\");".to_owned(),
        format!("  if flags.is_enabled(\"{FLAG}\", &user) {{ /* … */ }}"),
    ]);
    lines.extend(last(context));
    lines
}

fn first_steps(context: &CliContext) -> Vec<String> {
    let mut lines = heading(context, "Try, in another terminal:");
    lines.extend([
        format!("  pennon env create {ENVIRONMENT}"),
        format!("  pennon flag create {FLAG}"),
        format!("  pennon flag enable {FLAG} --env {ENVIRONMENT}"),
    ]);
    lines.extend(last(context));
    lines
}

fn heading(context: &CliContext, text: &str) -> Vec<String> {
    let mut lines = vec![context.terminal.paint(text, Paint::Bold)];
    let url = context.urls.first().map_or(URL_DEFAULT, String::as_str);
    if text.starts_with("Try") {
        lines.extend(std::env::args_os().next().and_then(alias));
        if url != URL_DEFAULT {
            lines.push(format!("  export PENNON_URL={url}"));
        }
    }
    lines
}

/// Lets a shell find the program by its name. Whoever called it by its place, as cargo does, may not have it
/// where shells look. Nothing for a place that is too long for the screen or needs quotes.
fn alias(called: OsString) -> Option<String> {
    let called = called.into_string().ok().filter(|it| it.contains('/'))?;
    let place = std::path::absolute(called).ok()?;
    let place = place.to_str()?;
    let is_plain = place
        .chars()
        .all(|c| c.is_alphanumeric() || "/._+-".contains(c));
    let line = format!("  alias pennon={place}");
    (is_plain && line.chars().count() <= WIDTH).then_some(line)
}

fn last(context: &CliContext) -> Vec<String> {
    vec![
        String::new(),
        context.terminal.paint("Press Ctrl-C to stop.", Paint::Dim),
    ]
}
