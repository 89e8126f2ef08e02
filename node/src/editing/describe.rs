//! Objects and their differences in plain words.

use foldhash::HashSet;
use pennon_evaluator::LAYER_SLOTS;
use serde_json::Value;
use similar::{Algorithm, ChangeTag, capture_diff_slices};

use super::{list, rollout};

const SHOWN_MAX: usize = 20;
/// With more lines, a diff lists additions and removals without their order.
const ORDERED_MAX: usize = 2_000;

pub(crate) fn rounded(percent: f64) -> f64 {
    (percent * 1e3).round() / 1e3
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), Into::into)
}

fn joined(values: &Value) -> String {
    list(values)
        .iter()
        .map(plain)
        .collect::<Vec<_>>()
        .join(", ")
}

/// The fields other than those named, in parentheses.
fn options(object: &Value, except: &[&str]) -> String {
    let fields = object
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, value)| !except.contains(&name.as_str()) && **value != false);
    fields
        .map(|(name, value)| {
            if *value == true {
                format!(" ({name})")
            } else {
                format!(" ({name} {})", plain(value))
            }
        })
        .collect()
}

pub(crate) fn condition(when: &Value) -> String {
    let clause = |clause: &Value| {
        let values = list(&clause["values"])
            .iter()
            .map(Value::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        let words = [
            clause["attribute"].as_str(),
            (clause["negate"] == true).then_some("not"),
            clause["op"].as_str(),
            Some(values.as_str()).filter(|text| !text.is_empty()),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
            + &options(clause, &["attribute", "negate", "op", "values"])
    };
    match list(when) {
        [] => "all subjects".into(),
        clauses => clauses.iter().map(clause).collect::<Vec<_>>().join(" and "),
    }
}

pub(crate) fn serve(serve: &Value) -> String {
    serve_rounded(serve, rounded)
}

pub(crate) fn serve_rounded(serve: &Value, rounded: fn(f64) -> f64) -> String {
    let Some(split) = serve.get("rollout") else {
        return plain(&serve["variant"]);
    };
    let mut all = rollout::percentages(serve);
    let shares = rollout::ranges(serve)
        .into_iter()
        .filter_map(|(variant, _)| Some(format!("{}% {variant}", rounded(all.remove(variant)?))));
    let mut text = shares.collect::<Vec<_>>().join(" / ");
    let experiment = &split["experiment"];
    text.extend(
        experiment["key"]
            .as_str()
            .map(|key| format!(" in experiment {key}")),
    );
    if let [Some(from), Some(to)] = [0, 1].map(|at| experiment["layer"]["range"][at].as_f64()) {
        text += &format!(
            ", for {}% of layer {}",
            rounded((to - from) * 100.0 / f64::from(LAYER_SLOTS)),
            plain(&experiment["layer"]["key"])
        );
    }
    text.extend(
        experiment["holdout"]
            .as_str()
            .map(|key| format!(", except holdout {key}")),
    );
    text
}

/// The lines of an object in evaluation order, without its subject keys.
fn lines(object: &Value) -> Vec<String> {
    let served = |one: &Value| {
        format!(
            "serve {}{}",
            serve(one),
            options(&one["rollout"], &["weights", "experiment"])
        )
    };
    let mut lines = Vec::from_iter(
        object["enabled"]
            .as_bool()
            .map(|on| format!("State: {}", if on { "on" } else { "off" })),
    );
    lines.extend(list(&object["prerequisites"]).iter().map(|one| {
        format!(
            "Prerequisite: {} is {}{}",
            plain(&one["flag"]),
            if one["negate"] == true { "not " } else { "" },
            joined(&one["variants"])
        )
    }));
    for rule in list(&object["rules"]) {
        let then = rule.get("serve").map_or_else(
            || format!("include{}", options(&rule["rollout"], &[])),
            served,
        );
        lines.push(format!(
            "Rule{}: {} → {then}",
            rule["id"]
                .as_str()
                .map(|id| format!(" {id}"))
                .unwrap_or_default(),
            condition(&rule["when"])
        ));
    }
    for (name, value) in object.as_object().into_iter().flatten() {
        match name.as_str() {
            "enabled" | "prerequisites" | "rules" | "targets" | "included" | "excluded"
            | "sha256" => {}
            "default" => lines.push(format!("Default: {}", served(value))),
            "variants" => lines.extend(
                value
                    .as_object()
                    .into_iter()
                    .flatten()
                    .map(|(name, value)| format!("variant {name}: {value}")),
            ),
            _ => lines.push(format!("{}: {}", name.replace('_', " "), plain(value))),
        }
    }
    lines
}

/// Subject keys with the label of their list.
fn members(object: &Value) -> Vec<((&str, &str), &str)> {
    let targets = list(&object["targets"]).iter().map(|one| {
        (
            (
                "Targeted with ",
                one["variant"].as_str().unwrap_or_default(),
            ),
            &one["subjects"],
        )
    });
    let lists = targets.chain([
        (("Included", ""), &object["included"]),
        (("Excluded", ""), &object["excluded"]),
    ]);
    lists
        .flat_map(|(label, keys)| {
            list(keys)
                .iter()
                .filter_map(move |key| Some((label, key.as_str()?)))
        })
        .collect()
}

/// Lines that start with `+`, `-` or a space. Null is an absent object.
pub(crate) fn diff(before: &Value, after: &Value) -> Vec<String> {
    let (old, new, mut shown) = (lines(before), lines(after), Vec::new());
    let is_short = old.len() + new.len() <= ORDERED_MAX;
    for op in is_short
        .then(|| capture_diff_slices(Algorithm::Myers, &old, &new))
        .iter()
        .flatten()
    {
        let sign = |tag| match tag {
            ChangeTag::Equal => ' ',
            ChangeTag::Delete => '-',
            ChangeTag::Insert => '+',
        };
        shown.extend(
            op.iter_changes(&old, &new)
                .map(|line| format!("{} {}", sign(line.tag()), line.value())),
        );
    }
    for (sign, (one, lines), (other, known)) in [
        ('-', (before, &old), (after, &new)),
        ('+', (after, &new), (before, &old)),
    ] {
        let known = HashSet::from_iter(known);
        shown.extend(
            lines
                .iter()
                .filter(|line| !is_short && !known.contains(line))
                .map(|line| format!("{sign} {line}")),
        );
        let (mut only, known) = (members(one), HashSet::from_iter(members(other)));
        only.retain(|member| !known.contains(member));
        for run in only.chunk_by(|a, b| a.0 == b.0) {
            let ((label, variant), keys) = (
                run[0].0,
                run.iter()
                    .take(SHOWN_MAX)
                    .map(|member| member.1)
                    .collect::<Vec<_>>(),
            );
            shown.push(format!(
                "{sign} {label}{variant} ({}): {}{}",
                run.len(),
                keys.join(", "),
                if run.len() > SHOWN_MAX { ", …" } else { "" }
            ));
        }
    }
    match (before, after) {
        _ if before == after || shown.iter().any(|line| !line.starts_with(' ')) => {}
        (Value::Null, _) => shown.push("+ Created".into()),
        (_, Value::Null) => shown.push("- Deleted".into()),
        _ => shown.push("+ Bucket ranges, order or notation differ".into()),
    }
    shown
}
