//! Applies the rule for subjects in `docs/reference/policies.md` to JSON, so that nodes read a subject as the clients do.

use std::borrow::Cow;

use pennon_evaluator::{KEY_LEN_MAX, SUBJECT_KEY};
use serde_json::{Map, Value};

/// The most names that one response reports.
const IGNORED_MAX: usize = 20;

/// From here on, a float may be a rounded integer.
const FLOAT_KEY_END: f64 = (1_u64 << 53) as f64;

/// The names of what a subject had, and evaluation cannot use.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ignored(Vec<String>);

impl Ignored {
    /// The text of a subject key. An unusable one is noted under `field`, and is empty.
    pub fn key(&mut self, field: &str, value: &Value) -> String {
        key_text(value).unwrap_or_else(|| {
            self.note(field);
            String::new()
        })
    }

    /// Removes and notes what is unusable in attributes.
    pub fn prune(&mut self, attributes: &mut Map<String, Value>) {
        if attributes.shift_remove(SUBJECT_KEY).is_some() {
            self.note(SUBJECT_KEY);
        }
        self.prune_below("", attributes);
    }

    fn prune_below(&mut self, prefix: &str, fields: &mut Map<String, Value>) {
        for (field, value) in fields {
            match value {
                // Subjects skip objects with longer names, which no rule can name.
                Value::Object(nested) if prefix.len() + field.len() < KEY_LEN_MAX => {
                    self.prune_below(&format!("{prefix}{field}."), nested);
                }
                Value::Array(items) => {
                    let len = items.len();
                    items.retain(|item| !item.is_object() && !item.is_array());
                    if items.len() < len {
                        self.note(&format!("{prefix}{field}"));
                    }
                }
                _ => {}
            }
        }
    }

    fn note(&mut self, name: &str) {
        if self.0.len() < IGNORED_MAX && !self.0.iter().any(|known| known == name) {
            self.0.push(name.to_owned());
        }
    }

    /// The names, unless there are none.
    pub fn into_names(self) -> Option<Vec<String>> {
        (!self.0.is_empty()).then_some(self.0)
    }
}

/// The text of a string or whole number.
pub(crate) fn key_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(integer) if !integer.is_f64() => Some(integer.to_string()),
        _ => {
            let float = value.as_f64()?;
            let is_whole = float.fract() == 0.0 && float.abs() < FLOAT_KEY_END;
            is_whole.then(|| (float as i64).to_string())
        }
    }
}

/// Replaces the escapes of unpaired surrogates with that of U+FFFD, so that the JSON parses.
///
/// JavaScript writes one for a name that was cut inside an emoji.
pub fn well_formed(json: &[u8]) -> Cow<'_, [u8]> {
    let unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut replaced = Cow::Borrowed(json);
    let mut at = 0;
    while at < json.len() {
        if json[at] != b'\\' {
            at += 1;
            continue;
        }
        at += match (unit(at), unit(at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                replaced.to_mut()[at + 2..at + 6].copy_from_slice(b"fffd");
                6
            }
            _ => 2,
        };
    }
    replaced
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_report_is_bounded() {
        let mut attributes: Map<_, _> = (0..100).map(|n| (n.to_string(), json!([{}]))).collect();
        let mut ignored = Ignored::default();
        ignored.prune(&mut attributes);
        assert!(attributes.values().all(|list| *list == json!([])));
        assert_eq!(ignored.into_names().unwrap().len(), IGNORED_MAX);
    }
}
