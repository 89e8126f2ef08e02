//! Lists of objects, whole or as tables, and the words in which a table sums an object up.

use std::collections::BTreeMap;

use pennon_client::api::{HistoryPage, List, Object};
use pennon_evaluator::Setting;
use pennon_raft_store::command::ObjectKind;
use serde_json::Value;

use crate::cli::failure::Failure;
use crate::cli::output::terminal::{Cell, Paint, cut, or_dash};
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::pages::{read_list, read_pages};
use crate::cli::remote::place::{Place, collection};

/// The longest description or value shown in a table, in characters.
const TEXT_CHARS_MAX: usize = 60;

/// Lists a kind. One without its own columns shows its values.
pub(crate) async fn run(
    asking: &Asking,
    kind: ObjectKind,
    env: Option<&str>,
) -> Result<(), Failure> {
    let path = &collection(kind, env);
    match kind {
        ObjectKind::Flag => list_flags(asking, path, env).await,
        ObjectKind::Policy => list_policies(asking, path).await,
        ObjectKind::Segment => list_segments(asking, path).await,
        ObjectKind::Environment => list_environments(asking, path).await,
        ObjectKind::Application => list_applications(asking, path).await,
        ObjectKind::Token => list_tokens(asking, path).await,
        // Without the secret.
        ObjectKind::Webhook => {
            list(asking, path, &["WEBHOOK", "URL", "UPDATED"], |item, key| {
                vec![
                    key.into(),
                    item.value["url"].as_str().unwrap_or_default().into(),
                    updated(item),
                ]
            })
            .await
        }
        ObjectKind::Experiment => {
            list(
                asking,
                path,
                &[
                    "EXPERIMENT",
                    "STATE",
                    "PHASE",
                    "FLAG",
                    "METRICS",
                    "DESCRIPTION",
                ],
                |item, key| {
                    [super::experiment::row(key, item), vec![description(item)]]
                        .into_iter()
                        .flatten()
                        .collect()
                },
            )
            .await
        }
        _ => list_values(asking, path, kind).await,
    }
}

/// Prints a list: as the node answered it, all pages together, or as a table.
async fn list(
    asking: &Asking,
    path: &str,
    header: &[&str],
    row: impl Fn(&Object, &str) -> Vec<Cell>,
) -> Result<(), Failure> {
    let body = read_pages(asking, path, "after").await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&body);
    }
    let List { items, .. } = decode(&body)?;
    print_rows(
        asking,
        header,
        items.iter().map(|item| row(item, item.key.as_str())),
    )
}

/// Prints a table.
pub(crate) fn print_rows(
    asking: &Asking,
    header: &[&str],
    rows: impl Iterator<Item = Vec<Cell>>,
) -> Result<(), Failure> {
    let rows: Vec<_> = rows.collect();
    match rows.is_empty() {
        true => {
            asking.terminal.note("no results");
            Ok(())
        }
        false => asking.terminal.line(asking.terminal.table(header, rows)),
    }
}

/// Lists the flags; with an environment also what they do there.
async fn list_flags(asking: &Asking, path: &str, env: Option<&str>) -> Result<(), Failure> {
    let Some(env) = env else {
        let header = ["FLAG", "TYPE", "VERSION", "DESCRIPTION"];
        return list(asking, path, &header, |item, key| {
            vec![key.into(), kind(item), number(item), description(item)]
        })
        .await;
    };
    let mut body = read_pages(asking, path, "after").await?;
    let policies = read_list(asking, &collection(ObjectKind::Policy, Some(env))).await?;
    let policies = policies
        .items
        .iter()
        .map(|policy| (policy.key.as_str(), &policy.value));
    let policies: BTreeMap<&str, &Value> = policies.collect();
    if !asking.terminal.is_table() {
        for flag in body["items"].as_array_mut().into_iter().flatten() {
            let policy = flag["key"].as_str().and_then(|key| policies.get(key));
            flag["enabled"] = policy.map_or(Value::Null, |policy| policy["enabled"].clone());
        }
        return asking.terminal.value(&body);
    }
    let flags: List = decode(&body)?;
    let rows = flags.items.iter().map(|item| {
        let key = item.key.as_str();
        let policy = policies.get(key).copied();
        vec![
            key.into(),
            state(policy),
            kind(item),
            number(item),
            summary(policy).into(),
        ]
    });
    print_rows(
        asking,
        &["FLAG", "STATE", "TYPE", "VERSION", "SERVES"],
        rows,
    )
}

/// Lists what the flags do in an environment.
async fn list_policies(asking: &Asking, path: &str) -> Result<(), Failure> {
    list(
        asking,
        path,
        &["FLAG", "STATE", "VERSION", "UPDATED", "SERVES"],
        |item, key| {
            let policy = Some(&item.value);
            vec![
                key.into(),
                state(policy),
                number(item),
                updated(item),
                summary(policy).into(),
            ]
        },
    )
    .await
}

/// Lists the segments of an environment.
async fn list_segments(asking: &Asking, path: &str) -> Result<(), Failure> {
    let count =
        |item: &Object, name: &str| item.value[name].as_array().map_or(0, Vec::len).to_string();
    list(
        asking,
        path,
        &[
            "SEGMENT", "INCLUDED", "EXCLUDED", "RULES", "VERSION", "UPDATED",
        ],
        |item, key| {
            let counts = ["included", "excluded", "rules"].map(|name| count(item, name).into());
            let [included, excluded, rules] = counts;
            vec![
                key.into(),
                included,
                excluded,
                rules,
                number(item),
                updated(item),
            ]
        },
    )
    .await
}

/// Lists the environments.
async fn list_environments(asking: &Asking, path: &str) -> Result<(), Failure> {
    list(
        asking,
        path,
        &["ENVIRONMENT", "NAME", "PROTECTED", "VERSION", "UPDATED"],
        |item, key| {
            let protected = match item.value["protected"].as_bool() {
                Some(true) => Cell::painted("yes", Paint::Warn),
                _ => Cell::painted("no", Paint::Dim),
            };
            let name = item.value["name"].as_str().unwrap_or_default();
            vec![
                key.into(),
                name.into(),
                protected,
                number(item),
                updated(item),
            ]
        },
    )
    .await
}

/// Lists the applications.
async fn list_applications(asking: &Asking, path: &str) -> Result<(), Failure> {
    let header = ["APPLICATION", "TAGS", "VERSION", "UPDATED", "DESCRIPTION"];
    list(asking, path, &header, |item, key| {
        let tags = item.value["tags"].as_array().into_iter().flatten();
        let tags: Vec<&str> = tags.filter_map(Value::as_str).collect();
        vec![
            key.into(),
            cut(&tags.join(", "), TEXT_CHARS_MAX).into(),
            number(item),
            updated(item),
            description(item),
        ]
    })
    .await
}

/// Lists keys and values. Settings that are not stored are listed too.
async fn list_values(asking: &Asking, path: &str, kind: ObjectKind) -> Result<(), Failure> {
    let body = read_pages(asking, path, "after").await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&body);
    }
    let List { items, .. } = decode(&body)?;
    let stored = items.iter().map(|item| {
        let key = item.key.as_str();
        let value = cut(&item.value.to_string(), TEXT_CHARS_MAX);
        vec![key.into(), number(item), updated(item), value.into()]
    });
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
    print_rows(asking, &header, stored.chain(unset))
}

/// Lists the tokens.
async fn list_tokens(asking: &Asking, path: &str) -> Result<(), Failure> {
    let header = [
        "TOKEN",
        "NAME",
        "KIND",
        "ENVIRONMENTS",
        "RESTRICTIONS",
        "UPDATED",
        "BY",
        "DESCRIPTION",
    ];
    list(asking, path, &header, |item, key| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let environments = item.value["environments"].as_array();
        let environments: Vec<String> = environments.into_iter().flatten().map(text).collect();
        let restrictions = [
            item.value["application"]
                .as_str()
                .map(|app| format!("app {app}")),
            item.value["expires_at"]
                .as_str()
                .map(|time| format!("until {time}")),
            item.value["rate_limit"]
                .as_u64()
                .map(|rate| format!("{rate}/s")),
            item.value["roles"].as_object().map(|roles| {
                Vec::from_iter(
                    roles
                        .iter()
                        .map(|(name, role)| format!("{} in {name}", text(role))),
                )
                .join(", ")
            }),
        ];
        vec![
            key.into(),
            text(
                item.value
                    .get("person")
                    .map_or(&item.value["name"], |person| &person["name"]),
            )
            .into(),
            text(&item.value["kind"]).into(),
            cut(&environments.join(", "), TEXT_CHARS_MAX).into(),
            Vec::from_iter(restrictions.into_iter().flatten())
                .join(", ")
                .into(),
            updated(item),
            item.updated_by.as_deref().unwrap_or_default().into(),
            description(item),
        ]
    })
    .await
}

/// Shows the history of one object, from the newest.
pub(crate) async fn history(asking: &Asking, place: &Place) -> Result<(), Failure> {
    let body = read_pages(asking, &format!("{}/history", place.path), "before").await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&body);
    }
    let history: HistoryPage = decode(&body)?;
    let rows = history.items.into_iter().map(|line| {
        let value = match line.value {
            None if line.op == "put" => Cell::painted("(large value)", Paint::Dim),
            None => Cell::painted("deleted", Paint::Warn),
            Some(value) => cut(&value.to_string(), TEXT_CHARS_MAX).into(),
        };
        vec![
            line.version.to_string().into(),
            or_dash(line.previous_version).into(),
            Cell::painted(moment(&line.origin.updated_at), Paint::Dim),
            line.origin.updated_by.into(),
            line.origin.reason.unwrap_or_default().into(),
            value,
        ]
    });
    print_rows(
        asking,
        &["VERSION", "BEFORE", "WHEN", "WHO", "WHY", "VALUE"],
        rows,
    )
}

fn kind(item: &Object) -> Cell {
    item.value["type"].as_str().unwrap_or("?").into()
}

fn number(item: &Object) -> Cell {
    item.version.to_string().into()
}

fn description(item: &Object) -> Cell {
    cut(
        item.value["description"].as_str().unwrap_or_default(),
        TEXT_CHARS_MAX,
    )
    .into()
}

fn updated(item: &Object) -> Cell {
    Cell::painted(
        moment(item.updated_at.as_deref().unwrap_or_default()),
        Paint::Dim,
    )
}

/// Shows a time to the minute.
pub(crate) fn moment(text: &str) -> String {
    match text.parse::<jiff::Timestamp>() {
        Ok(at) => at.strftime("%Y-%m-%d %H:%MZ").to_string(),
        Err(_) => text.to_owned(),
    }
}

/// Whether a flag is on where this is its policy.
pub(crate) fn state(policy: Option<&Value>) -> Cell {
    match policy.map(|policy| policy["enabled"].as_bool()) {
        Some(Some(true)) => Cell::painted("on", Paint::Good),
        Some(_) => Cell::painted("off", Paint::Warn),
        None => Cell::painted("-", Paint::Dim),
    }
}

/// What a policy serves, in a few words.
pub(crate) fn summary(policy: Option<&Value>) -> String {
    let Some(policy) = policy else {
        return String::new();
    };
    let mut parts = Vec::new();
    for (name, one, many) in [
        ("prerequisites", "prerequisite", "prerequisites"),
        ("targets", "target", "targets"),
        ("rules", "rule", "rules"),
    ] {
        match policy[name].as_array().map_or(0, Vec::len) {
            0 => {}
            1 => parts.push(format!("1 {one}")),
            n => parts.push(format!("{n} {many}")),
        }
    }
    parts.push(crate::editing::describe::serve_rounded(
        &policy["default"],
        |percent| (percent * 10.0).round() / 10.0,
    ));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_policy_is_summed_up_in_a_few_words() {
        let policy = json!({"rules": [{}, {}], "targets": [{}], "default": {"rollout": {"weights": [
            {"variant": "on", "weight": 1}, {"variant": "off", "weight": 7}, {"variant": "x", "weight": 0}]}}});
        assert_eq!(
            summary(Some(&policy)),
            "1 target, 2 rules, 12.5% on / 87.5% off"
        );
        assert_eq!(
            summary(Some(&json!({"default": {"variant": "off"}}))),
            "off"
        );
        assert_eq!(summary(None), "");
    }
}
