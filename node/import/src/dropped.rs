//! Names the fields of a vendor's objects that are not imported.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// More names than this in one note are counted.
const NAMED_MAX: usize = 20;

/// By the path of an object, its fields that are imported or are only bookkeeping, separated by spaces.
/// Lists do not appear in a path, and the root is `""`. Fields whose path is not listed are not searched.
pub(super) type Known = [(&'static str, &'static str)];

/// By the path of a field, the objects that set it.
#[derive(Default)]
pub(super) struct Dropped(BTreeMap<String, BTreeSet<String>>);

impl Dropped {
    pub(super) fn search(&mut self, owner: &str, object: &Value, known: &Known) {
        self.visit(owner, "", object, known);
    }

    fn visit(&mut self, owner: &str, path: &str, value: &Value, known: &Known) {
        let Some((_, names)) = known.iter().find(|(listed, _)| *listed == path) else {
            return;
        };
        for item in super::list(value) {
            self.visit(owner, path, item, known);
        }
        for (name, field) in super::fields(value).filter(|(_, field)| is_set(field)) {
            let path = match path {
                "" => name.clone(),
                _ => format!("{path}.{name}"),
            };
            if names.split(' ').any(|listed| listed == name) {
                self.visit(owner, &path, field, known);
            } else {
                self.0.entry(path).or_default().insert(owner.into());
            }
        }
    }

    pub(super) fn notes(self) -> impl Iterator<Item = String> {
        self.0
            .into_iter()
            .map(|(path, owners)| format!("not imported: {path} of {}", named(&owners)))
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(_) => true,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

/// `a, b and 3 more`.
pub(super) fn named(names: &BTreeSet<String>) -> String {
    let shown: Vec<_> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
