//! Converts the fields of a row to an event, and warns about those that look damaged.

use std::collections::BTreeMap;

use pennon_client::api::Event;
use pennon_editing::table::keys::{self, is_float, is_rounded};
use serde_json::Value;

use super::ids::valid_id;
use super::mapping::{ATTRIBUTE, Fields};
use super::number::Numbers;
use super::reader::ReadOptions;
use super::report::quoted;
use super::time;
use crate::input::document;

/// Empties the cells in which a database has written a null. Ids, subjects and times keep them, to be reported.
pub(super) fn clear_nulls(fields: &mut Fields) {
    let is_null = |value: &Value| value == "\\N" || value == "NULL";
    let has_flag = fields
        .get("flag")
        .is_some_and(|flag| flag.is_string() && !is_null(flag));
    for (field, value) in fields {
        let is_empty = match field.as_str() {
            "id" | "subject_key" | "at" => false,
            "variant" if has_flag => false,
            "unit" if has_flag => value == "\\N",
            _ => is_null(value),
        };
        if is_empty {
            *value = Value::Null;
        }
    }
}

pub(super) fn is_outcome(fields: &Fields) -> bool {
    fields
        .get("metric")
        .is_some_and(|metric| !metric.is_null() && metric != "")
}

/// The event has an empty id if the row has no such field.
pub(super) fn event(
    fields: &Fields,
    options: &ReadOptions,
    numbers: &Numbers,
) -> Result<Event, String> {
    let field = |name: &str| text(name, fields.get(name));
    let id = match field("id")? {
        Some(id) if id == "\\N" || is_rounded(&id) && id.contains('+') => {
            return Err(damage("id", &id).unwrap_or_default());
        }
        Some(id) => valid_id(id),
        None if fields.contains_key("id") => {
            return Err("id is empty; fill it in, or derive all ids with --map id=".into());
        }
        None => String::new(),
    };
    let subject_key = field("subject_key")?.ok_or(match fields.contains_key("subject_key") {
        true => "subject_key is empty; leave such rows out of the export",
        false => "subject_key is missing; add it, or pass --map subject_key=COLUMN",
    })?;
    let at = number_text("at", fields)?
        .map(|text| time::parse(&text, options.timezone.as_ref(), options.date_order))
        .transpose()?;
    let value = match fields.get("value") {
        Some(Value::Number(number)) => number.as_f64(),
        Some(Value::Bool(truth)) => Some(f64::from(*truth)),
        _ => number_text("value", fields)?
            .map(|text| numbers.parse(text.trim()))
            .transpose()?,
    };
    // pandas writes the integers of a column with gaps as floats.
    let version = number_text("version", fields)?
        .map(|text| text.strip_suffix(".0").unwrap_or(&text).parse())
        .transpose()
        .map_err(|_| {
            "version must be the version of the evaluated snapshot; if the column \
             means something else, pass --map version="
        })?;
    let event = build!(Event {
        id,
        r#type: field("type")?,
        subject_key,
        at: at.map(|at| at.to_string()),
        metric: field("metric")?,
        value,
        flag: field("flag")?,
        variant: field("variant")?,
        version,
        experiment: field("experiment")?,
        unit: field("unit")?,
        attributes: attributes(fields, numbers)?,
    });
    if event.metric.is_none() && event.flag.is_none() {
        return Err(
            "metric or flag is missing; for a file of one metric, pass --set metric=KEY".into(),
        );
    }
    Ok(event)
}

/// What is suspicious about a row that is valid.
pub(super) fn warnings(fields: &Fields, event: &Event) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in ["id", "subject_key", "unit"] {
        let key = fields.get(name).and_then(Value::as_str);
        // An id only has to be unique, which a trailing `.0` does not affect.
        let key = key.filter(|key| name != "id" || !is_float(key));
        warnings.extend(key.and_then(|key| damage(name, key)));
    }
    match number_text("at", fields).ok().flatten() {
        Some(at) if event.metric.is_some() && time::lacks_seconds(&at) => warnings.push(format!(
            "at {} has no seconds, so the outcome may precede its exposure and not count; export \
             times in full",
            quoted(&at)
        )),
        None if event.id.is_empty() && event.metric.is_some() => warnings.push(
            "the outcome has neither id nor at, so an equal row of another file will count as \
             already recorded; add one of them"
                .into(),
        ),
        None if fields.get("at").is_some() => {
            warnings.push("at is empty, so the event gets the time of the import".into());
        }
        _ => {}
    }
    warnings
}

fn damage(name: &str, key: &str) -> Option<String> {
    keys::damage(key).map(|problem| format!("{name} {} {problem}", quoted(key)))
}

/// JSON integers and booleans are text too. A float has lost the key's exact digits.
fn text(name: &str, value: Option<&Value>) -> Result<Option<String>, String> {
    match value {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
        Some(Value::Number(number)) if number.is_f64() => Err(format!(
            "{name} is the float {number}; export the column as text (pandas: dtype=str)"
        )),
        Some(Value::Number(number)) => Ok(Some(number.to_string())),
        Some(Value::Bool(truth)) if name != "id" && name != "subject_key" => {
            Ok(Some(truth.to_string()))
        }
        Some(_) => Err(format!("{name} must be a string")),
    }
}

fn number_text(name: &str, fields: &Fields) -> Result<Option<String>, String> {
    match fields.get(name) {
        Some(float) if float.is_f64() => Ok(float.as_f64().map(|float| float.to_string())),
        other => text(name, other),
    }
}

fn attributes(
    fields: &Fields,
    numbers: &Numbers,
) -> Result<Option<BTreeMap<String, String>>, String> {
    let whole = match fields.get("attributes") {
        Some(Value::String(text)) if text.is_empty() => Ok(Value::Null),
        Some(Value::String(text)) => document::json(text),
        other => Ok(other.cloned().unwrap_or_default()),
    };
    let mut values = match whole {
        Ok(Value::Object(values)) => values,
        Ok(Value::Null) => serde_json::Map::new(),
        _ => return Err(r#"attributes must be a JSON object, such as {"country":"DE"}"#.into()),
    };
    for (field, value) in fields {
        let Some(name) = field.strip_prefix(ATTRIBUTE) else {
            continue;
        };
        // A filter compares numbers, so an outcome's cell is read with the file's decimal mark.
        let number = match value {
            Value::String(text) if text.contains(',') && is_outcome(fields) => {
                numbers.parse(text).ok()
            }
            _ => None,
        };
        values.insert(
            name.into(),
            number.map_or_else(|| value.clone(), Value::from),
        );
    }
    let mut attributes = BTreeMap::new();
    for (name, value) in values.into_iter().filter(|(_, value)| !value.is_null()) {
        let text = match value {
            // No attribute may cost an outcome, and the node ignores these too.
            Value::Array(_) | Value::Object(_) if is_outcome(fields) => continue,
            Value::Number(number) if is_outcome(fields) && number.is_f64() => {
                number.as_f64().unwrap_or_default().to_string()
            }
            other => text("an attribute", Some(&other))?.unwrap_or_default(),
        };
        attributes.insert(name, text);
    }
    Ok(Some(attributes).filter(|attributes| !attributes.is_empty()))
}
