//! Translates what Pydantic, Zod, schemars and OpenAPI generators write into standard JSON Schema.

use std::collections::BTreeSet;

use jsonschema::Draft;
use serde_json::{Map, Value, json};

use super::{is_listed, visit};

/// Their keywords that check nothing.
const ANNOTATIONS: &str = "contentEncoding contentMediaType discriminator enumNames example externalDocs id markdownDescription xml";

pub(super) struct Translation {
    pub(super) schema: Value,
    unchecked: BTreeSet<String>,
}

/// Names the formats of a schema that no value is checked against.
pub fn unchecked_formats(schema: &Value) -> BTreeSet<String> {
    translate(schema).unchecked
}

pub(super) fn translate(written: &Value) -> Translation {
    let draft = Draft::default().detect(written);
    let mut schema = written.clone();
    let mut unchecked = BTreeSet::new();
    visit(&mut schema, &mut |part| {
        part.retain(|name, _| draft.is_known_keyword(name) || !is_listed(ANNOTATIONS, name));
        remove_unchecked(draft, part, &mut unchecked);
        if draft != Draft::Draft4 {
            translate_bound(part, ["minimum", "exclusiveMinimum"], ["ge", "gt"]);
            translate_bound(part, ["maximum", "exclusiveMaximum"], ["le", "lt"]);
        }
        if part.shift_remove("nullable") == Some(true.into()) {
            allow_null(part);
        }
    });
    Translation { schema, unchecked }
}

fn text<'a>(part: &'a Map<String, Value>, keyword: &str) -> Option<&'a str> {
    part.get(keyword)?.as_str()
}

fn remove_unchecked(draft: Draft, part: &mut Map<String, Value>, unchecked: &mut BTreeSet<String>) {
    let Some(format) = text(part, "format").map(String::from) else {
        return;
    };
    if !jsonschema::options().is_known_format(draft, &format) {
        part.shift_remove("format");
        unchecked.insert(format!("format {format:?}"));
    }
    // Zod repeats a format as a pattern. One with lookahead cannot be matched in bounded time.
    if text(part, "pattern").is_some_and(|one| one.contains("(?=") || one.contains("(?!")) {
        part.shift_remove("pattern");
        unchecked.insert(format!(
            "the pattern with lookahead beside format {format:?}"
        ));
    }
}

/// Both lists have the inclusive keyword and then the exclusive one.
fn translate_bound(part: &mut Map<String, Value>, standard: [&str; 2], pydantic: [&str; 2]) {
    let [inclusive, exclusive] = standard;
    // In OpenAPI 3.0, the exclusive keyword is a boolean that modifies the inclusive one.
    if let Some(&Value::Bool(is_exclusive)) = part.get(exclusive) {
        part.shift_remove(exclusive);
        if is_exclusive {
            rename(part, inclusive, exclusive);
        }
    }
    rename(part, pydantic[0], inclusive);
    rename(part, pydantic[1], exclusive);
}

fn rename(part: &mut Map<String, Value>, from: &str, to: &str) {
    if !part.contains_key(to)
        && let Some(value) = part.shift_remove(from)
    {
        part.insert(to.into(), value);
    }
}

/// Only the keywords that can refuse null move into an `else`, so that references to properties still resolve.
fn allow_null(part: &mut Map<String, Value>) {
    let names = "$ref allOf anyOf const else enum if not oneOf then type".split(' ');
    let moved = Map::from_iter(names.filter_map(|name| part.shift_remove_entry(name)));
    part.insert("if".into(), json!({"type": "null"}));
    part.insert("else".into(), moved.into());
}
