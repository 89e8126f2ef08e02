//! Expands the shorthands of a draft: `values` as people type them, and `percentages`.

use pennon_raft_store::command::{ObjectId, ObjectKind};
use pennon_raft_store::machine::Machine;
use serde_json::{Number, Value};

use super::{list, rollout, stored};

fn items<'a>(object: &'a mut Value, name: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object
        .get_mut(name)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// Anything malformed is left for the compiler to report.
pub(crate) fn expand(view: &Machine, object: &ObjectId, draft: &mut Value) -> Result<(), String> {
    let (ObjectKind::Policy | ObjectKind::Segment, Some(environment), key) =
        (object.kind(), object.environment(), object.key())
    else {
        return Ok(());
    };
    let flag = stored(view, &ObjectId::flag(key));
    let taken: Vec<_> = list(&draft["rules"])
        .iter()
        .map(|rule| &rule["serve"])
        .chain([&draft["default"]])
        .map(|serve| serve["rollout"]["salt"].clone())
        .collect();
    let mut salts = (1..)
        .map(|n| format!("{key:.240}#{n}#"))
        .filter(|salt| !taken.iter().any(|one| one == salt));
    let mut expand_serve = |serve: Option<&mut Value>, needs_salt: bool| {
        if let Some(serve) = serve
            && let Some(given) = serve
                .as_object_mut()
                .and_then(|fields| fields.shift_remove("percentages"))
        {
            *serve = rollout::apply(
                serve,
                &given,
                &flag,
                needs_salt.then(|| salts.next()).flatten(),
            )?;
        }
        Ok::<_, String>(())
    };
    for rule in items(draft, "rules") {
        for clause in items(rule, "when") {
            if let Some(text) = clause["values"].as_str() {
                clause["values"] = values(clause, text)?.into();
            }
        }
        expand_serve(rule.get_mut("serve"), true)?;
    }
    // The flag's own salt is independent, unless a segment has the same.
    expand_serve(
        draft.get_mut("default"),
        view.object(&ObjectId::segment(environment.clone(), key))
            .is_some(),
    )
}

fn values(clause: &Value, text: &str) -> Result<Vec<Value>, String> {
    let (op, mut values) = (clause["op"].as_str().unwrap_or_default(), Vec::new());
    let is_key = clause["attribute"] == "subject_key" || clause["attribute"] == "targetingKey";
    for (word, is_quoted) in words(text, op == "matches")? {
        let exact = word.parse::<Number>().ok().filter(|number| {
            number.to_string() == word && number.as_f64().is_some_and(|number| number.abs() < 9e15)
        });
        match (op, exact.map(Value::from).or(word.parse::<bool>().ok().map(Value::from))) {
("lt" | "lte" | "gt" | "gte", _) => values.push(word.parse::<Number>().map_err(|_| format!("{word:?} is not a number; for versions use semver_{op}, for times before or after"))?.into()),
("before" | "after", Some(typed)) => values.push(typed),
// Applications may pass either type.
("in", Some(typed)) if !is_quoted && !is_key => values.extend([typed, word.into()]),
_ => values.push(word.into()),
}
    }
    match values.len() {
        0 if op != "exists" => Err(format!("the operator {op} needs a value")),
        2.. if matches!(op, "lt" | "lte" | "gt" | "gte") => {
            Err(format!("{op} takes one number, written without commas"))
        }
        _ => Ok(values),
    }
}

/// Splits at line breaks and, except in a pattern, at commas. A JSON string is one word.
fn words(text: &str, is_pattern: bool) -> Result<Vec<(String, bool)>, String> {
    let is_separator = |c: char| c == '\n' || c == ',' && !is_pattern;
    let (mut rest, mut words) = (text, Vec::new());
    loop {
        rest = rest.trim_start_matches(|c: char| is_separator(c) || c.is_whitespace());
        let mut quoted = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let mut end = rest.find(is_separator).unwrap_or(rest.len());
        match rest.chars().next() {
            None => return Ok(words),
            Some('"') => {
                words.push((
                    quoted
                        .next()
                        .and_then(Result::ok)
                        .ok_or_else(|| format!("unclosed quote or invalid escape in {rest:.60}"))?,
                    true,
                ));
                end = quoted.byte_offset();
            }
            Some(_) => words.push((rest[..end].trim_end().into(), false)),
        }
        rest = &rest[end..];
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn values_are_typed_by_their_operator() {
        for (op, text, expected) in [
            (
                "in",
                r#"New York, 7,007 "x", "a, b", "8""#,
                json!(["New York", 7, "7", "007 \"x\"", "a, b", "8"]),
            ),
            (
                "in",
                "9007199254740993\r\n1.10",
                json!(["9007199254740993", "1.10"]),
            ),
            ("semver_gte", "2.1", json!(["2.1"])),
            ("matches", r"^\d{2,3}$", json!([r"^\d{2,3}$"])),
            ("gt", "1.5", json!([1.5])),
            ("gt", "1,500", json!(null)),
            ("in", "\"open", json!(null)),
            ("in", " ", json!(null)),
        ] {
            assert_eq!(
                json!(super::values(&json!({"op": op}), text).ok()),
                expected
            );
        }
    }
}
