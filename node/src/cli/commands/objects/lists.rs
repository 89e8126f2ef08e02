//! Lists of objects, whole or as tables, and the words in which a table sums an object up.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::{
    Application, Environment, FlagConfig, FlagDescription, Object, ObjectName, Token, ops,
};
use pennon_evaluator::Setting;
use pennon_evaluator::document::{Document, Segment};
use pennon_raft_store::command::ObjectKind;
use pennon_raft_store::values::ExperimentConfig;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cli::commands::backup::id_of;
use crate::cli::failure::Failure;
use crate::cli::output::terminal::{Cell, Paint, cut, or_dash};
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::describe;
use crate::present::diff;

/// The longest description or value shown in a table, in characters.
const TEXT_CHARS_MAX: usize = 60;

/// A heading, and the cell of an object.
type Column = (&'static str, fn(&Object) -> Cell);

const VERSION: Column = ("VERSION", number);
const UPDATED: Column = ("UPDATED", updated);
const DESCRIPTION: Column = ("DESCRIPTION", |item| {
    brief(item.value["description"].as_str().unwrap_or_default())
});

/// Lists a kind. One without its own columns shows its values.
pub(crate) async fn run(
    asking: &Asking,
    kind: ObjectKind,
    env: Option<&str>,
) -> Result<(), Failure> {
    let all = asking.list(kind, env).await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&all.json());
    }
    let items = &all.items[..];
    let columns: &[Column] = match kind {
        ObjectKind::Environment => &[
            ("ENVIRONMENT", key),
            ("NAME", |item| text(value::<Environment>(item).name)),
            ("PROTECTED", protected),
            VERSION,
            UPDATED,
        ],
        ObjectKind::Application => &[
            ("APPLICATION", key),
            ("TAGS", |item| {
                brief(&value::<Application>(item).tags.join(", "))
            }),
            VERSION,
            UPDATED,
            DESCRIPTION,
        ],
        // Without the secret.
        ObjectKind::Webhook => &[
            ("WEBHOOK", key),
            ("URL", |item| text(item.value["url"].as_str())),
            UPDATED,
        ],
        ObjectKind::Experiment => &[
            ("EXPERIMENT", key),
            ("STATE", experiment_state),
            ("PHASE", phase),
            ("FLAG", |item| value::<ExperimentConfig>(item).flag.into()),
            ("METRICS", |item| {
                value::<ExperimentConfig>(item).metrics.join(", ").into()
            }),
            DESCRIPTION,
        ],
        ObjectKind::Token => &[
            ("TOKEN", key),
            ("NAME", holder),
            ("KIND", |item| value::<Token>(item).kind.into()),
            ("ENVIRONMENTS", token_environments),
            ("RESTRICTIONS", restrictions),
            UPDATED,
            ("BY", |item| text(item.updated_by.as_deref())),
            DESCRIPTION,
        ],
        ObjectKind::Segment => return list_segments(asking, items),
        ObjectKind::Policy => return list_policies(asking, items, env.unwrap_or_default()).await,
        _ => return list_values(asking, items, kind),
    };
    let header = Vec::from_iter(columns.iter().map(|(heading, _)| *heading));
    let row = |item| columns.iter().map(|(_, cell)| cell(item)).collect();
    print_rows(asking, &header, items.iter().map(row))
}

/// The value of an object. One that this release cannot read leaves its cells empty.
pub(crate) fn value<T: DeserializeOwned + Default>(item: &Object) -> T {
    decode(&item.value).unwrap_or_default()
}

/// Prints a table.
pub(crate) fn print_rows(
    asking: &Asking,
    header: &[&str],
    rows: impl Iterator<Item = Vec<Cell>>,
) -> Result<(), Failure> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        asking.terminal.note("no results");
        return Ok(());
    }
    asking.terminal.line(asking.terminal.table(header, rows))
}

/// Prints a row for each object. After the key come its project and owner, if any of the objects has one.
fn print_labelled<'a>(
    asking: &Asking,
    header: &[&str],
    rows: impl Iterator<Item = (&'a Object, Vec<Cell>)>,
) -> Result<(), Failure> {
    let (mut header, mut rows) = (header.to_vec(), Vec::from_iter(rows));
    for (heading, field) in [("OWNER", "owner"), ("PROJECT", "project")] {
        if rows.iter().any(|(item, _)| item.value[field].is_string()) {
            header.insert(1, heading);
            for (item, row) in &mut rows {
                row.insert(1, or_dash(item.value[field].as_str()).into());
            }
        }
    }
    print_rows(asking, &header, rows.into_iter().map(|(_, row)| row))
}

/// Lists these flags of a response's `body`, with what they do in an environment if they are `described`.
pub(crate) fn flags(
    asking: &Asking,
    mut body: Value,
    items: &[Object],
    described: Option<&BTreeMap<String, FlagDescription>>,
) -> Result<(), Failure> {
    if !asking.terminal.is_table() {
        let keys = BTreeSet::from_iter(items.iter().map(|item| item.key.as_str()));
        let mut shown: Vec<Value> = decode(&body["items"])?;
        shown.retain(|flag| flag["key"].as_str().is_some_and(|key| keys.contains(key)));
        for (flag, item) in shown.iter_mut().zip(items).filter(|_| described.is_some()) {
            let one = described.and_then(|all| all.get(&item.key));
            flag["enabled"] = json!(one.and_then(|one| one.enabled));
            flag["state"] = json!(one.map(|one| &one.state));
            flag["activity"] = json!(one.map(|one| &one.activity));
        }
        body["items"] = shown.into();
        return asking.terminal.value(&body);
    }
    let header: &[&str] = match described {
        Some(_) => &["FLAG", "STATE", "TYPE", "VERSION", "SERVES"],
        None => &["FLAG", "TYPE", "VERSION", "DESCRIPTION"],
    };
    let rows = items.iter().filter_map(|item| {
        let mut row = vec![key(item), flag_type(item), number(item)];
        if let Some(described) = described {
            let one = described.get(&item.key)?;
            row.insert(1, state(one));
            row.push(summary(one).into());
        } else {
            row.push(DESCRIPTION.1(item));
        }
        Some((item, row))
    });
    print_labelled(asking, header, rows)
}

/// Lists what the flags do in an environment.
async fn list_policies(asking: &Asking, items: &[Object], env: &str) -> Result<(), Failure> {
    let described = describe(asking, env, items).await?;
    let rows = items.iter().filter_map(|item| {
        let one = described.get(&item.key)?;
        Some(vec![
            key(item),
            state(one),
            number(item),
            updated(item),
            summary(one).into(),
        ])
    });
    let header = ["FLAG", "STATE", "VERSION", "UPDATED", "SERVES"];
    print_rows(asking, &header, rows)
}

/// The flags with the keys of these objects, in words.
pub(crate) async fn describe(
    asking: &Asking,
    env: &str,
    objects: &[Object],
) -> Result<BTreeMap<String, FlagDescription>, Failure> {
    let keys = Vec::from_iter(objects.iter().map(|item| item.key.clone()));
    let described = describe::flags(asking, env, &keys).await?.into_iter();
    Ok(described.map(|one| (one.key.clone(), one)).collect())
}

/// Lists the segments of an environment.
fn list_segments(asking: &Asking, items: &[Object]) -> Result<(), Failure> {
    let header = [
        "SEGMENT", "INCLUDED", "EXCLUDED", "RULES", "VERSION", "UPDATED",
    ];
    let rows = items.iter().map(|item| {
        let counts = Segment::from_json(&item.value).map(|one| {
            [one.included.len(), one.excluded.len(), one.rules.len()].map(|n| n.to_string())
        });
        let mut row = vec![key(item), number(item), updated(item)];
        row.splice(
            1..1,
            counts.unwrap_or(["?"; 3].map(String::from)).map(Cell::from),
        );
        (item, row)
    });
    print_labelled(asking, &header, rows)
}

/// Lists keys and values. Settings that are not stored are listed too.
fn list_values(asking: &Asking, items: &[Object], kind: ObjectKind) -> Result<(), Failure> {
    let row = |one| {
        vec![
            key(one),
            number(one),
            updated(one),
            brief(&one.value.to_string()),
        ]
    };
    let unset = Setting::ALL
        .into_iter()
        .filter(|_| kind == ObjectKind::Setting)
        .filter(|setting| !items.iter().any(|item| item.key == setting.as_str()));
    let unset = unset.map(|setting| {
        let dim = |text: &str| Cell::painted(text, Paint::Dim);
        let see = format!("defaults; see pennon setting get {setting}");
        vec![setting.as_str().into(), dim("-"), dim("-"), dim(&see)]
    });
    let name = kind.as_str().to_uppercase();
    let header = [name.as_str(), "VERSION", "UPDATED", "VALUE"];
    print_rows(asking, &header, items.iter().map(row).chain(unset))
}

/// Shows the history of one object, from the newest.
pub(crate) async fn history(asking: &Asking, place: &ObjectName) -> Result<(), Failure> {
    let list = ops::ListHistory::new(place).values(asking.values());
    let history = asking.admin.call_all(list).await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&history.json());
    }
    let id = id_of(place)?;
    let rows = history.into_inner().items.into_iter().map(|line| {
        let value = match line.value {
            None if line.op == "put" => Cell::painted("(large value)", Paint::Dim),
            None => Cell::painted("deleted", Paint::Warn),
            Some(value) => {
                let mut lines =
                    diff::of(&id, line.before.value().unwrap_or(&json!(null)), &value).lines;
                lines.retain(|line| !line.starts_with(' '));
                cut(&lines.join("; "), 2 * TEXT_CHARS_MAX).into()
            }
        };
        vec![
            line.version.to_string().into(),
            or_dash(line.previous_version).into(),
            Cell::painted(moment(&line.origin.updated_at), Paint::Dim),
            crate::cli::commands::audit::who(&line.origin).into(),
            line.origin.reason.unwrap_or_default().into(),
            value,
        ]
    });
    let header = ["VERSION", "BEFORE", "WHEN", "WHO", "WHY", "CHANGE"];
    print_rows(asking, &header, rows)
}

fn flag_type(item: &Object) -> Cell {
    let flag: FlagConfig = value(item);
    match flag.server_only {
        Some(true) => format!("{} (server-only)", flag.r#type).into(),
        _ => flag.r#type.into(),
    }
}

fn number(item: &Object) -> Cell {
    item.version.to_string().into()
}

fn key(item: &Object) -> Cell {
    item.key.as_str().into()
}

fn text(text: Option<impl Into<Cell>>) -> Cell {
    text.map_or_else(|| "".into(), Into::into)
}

fn brief(text: &str) -> Cell {
    cut(text, TEXT_CHARS_MAX).into()
}

fn protected(item: &Object) -> Cell {
    match value::<Environment>(item).protected {
        Some(true) => Cell::painted("yes", Paint::Warn),
        _ => Cell::painted("no", Paint::Dim),
    }
}

fn experiment_state(item: &Object) -> Cell {
    let config: ExperimentConfig = value(item);
    match &config.shipped {
        Some(variant) => format!("shipped {variant}").into(),
        None => config.state().into(),
    }
}

fn phase(item: &Object) -> Cell {
    let config: ExperimentConfig = value(item);
    or_dash(config.phases.last().map(|phase| phase.number)).into()
}

fn holder(item: &Object) -> Cell {
    let token: Token = value(item);
    text(token.person.map(|person| person.name).or(token.name))
}

fn token_environments(item: &Object) -> Cell {
    let token: Token = value(item);
    brief(&token.environments.unwrap_or_default().join(", "))
}

fn restrictions(item: &Object) -> Cell {
    let token: Token = value(item);
    let mut all = token_roles(&token);
    all.extend(token.application.map(|app| format!("app {app}")));
    all.extend(token.expires_at.map(|time| format!("until {time}")));
    all.extend(token.rate_limit.map(|rate| format!("{rate}/s")));
    all.join(", ").into()
}

/// A role under `*` holds in the token's environments, which need not be all.
pub(crate) fn token_roles(token: &Token) -> Vec<String> {
    let limited = token.limited_roles.iter().flatten();
    let limited = limited.flat_map(|(name, roles)| roles.iter().map(move |role| (name, role)));
    let all = token.roles.iter().flatten().chain(limited);
    Vec::from_iter(all.map(|(name, role)| match name.as_str() {
        "*" => role.to_string(),
        _ => format!("{role} in {name}"),
    }))
}

fn updated(item: &Object) -> Cell {
    let time = item.updated_at.as_deref().unwrap_or_default();
    Cell::painted(moment(time), Paint::Dim)
}

/// Shows a time to the minute.
pub(crate) fn moment(text: &str) -> String {
    match text.parse::<jiff::Timestamp>() {
        Ok(at) => at.strftime("%Y-%m-%d %H:%MZ").to_string(),
        Err(_) => text.to_owned(),
    }
}

/// Whether a flag is on.
pub(crate) fn state(flag: &FlagDescription) -> Cell {
    match flag.state.as_str() {
        "on" => Cell::painted("on", Paint::Good),
        "off" => Cell::painted("off", Paint::Warn),
        "unconfigured" => Cell::painted("-", Paint::Dim),
        other => Cell::painted(other, Paint::Dim),
    }
}

/// What a flag serves, and what is happening to it.
pub(crate) fn summary(flag: &FlagDescription) -> String {
    let activity = flag.activity.iter().map(|one| format!(" [{}]", one.text));
    flag.summary.clone() + &activity.collect::<String>()
}
