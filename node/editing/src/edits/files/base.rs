//! What the files said last about one object, as its history tells.

use pennon_client::api::Replaced;
use pennon_raft_store::changes::fingerprint;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::merge::merge_field;
use serde_json::{Map, Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Past, differing};
use crate::edits::list;
use crate::visibility;

pub(super) struct Base<'a> {
    object: &'a ObjectId,
    /// Null stands for an absent field.
    fields: Map<String, Value>,
    /// Whether the other fields are absent. Otherwise they are unknown.
    is_complete: bool,
}

impl<'a> Base<'a> {
    pub(super) fn of(object: &'a ObjectId, past: &Past, file: &Value) -> Self {
        let is_from_creation = past
            .changes
            .last()
            .is_none_or(|oldest| oldest.previous_version.is_none());
        let mut base = Self {
            object,
            fields: Map::new(),
            is_complete: past.is_whole && is_from_creation,
        };
        if let Some(exported) = &past.began_as {
            base.replace(exported);
        }
        if let Some((version, fingerprints)) = &past.began_like {
            let values = past.changes.iter().flat_map(|line| &line.value);
            base.recognize(*version, fingerprints, values.chain([file]));
        }
        for line in past
            .changes
            .iter()
            .rev()
            .filter(|line| past.applier.has_made(line))
        {
            let after = line.value.as_ref().unwrap_or(&Value::Null);
            let marks = line.origin.agreed.as_deref().unwrap_or_default();
            match &line.before {
                Replaced::NotRetained => {}
                before => base.advance(before.value().unwrap_or(&Value::Null), after, marks),
            }
        }
        base
    }

    pub(super) fn recorded(object: &'a ObjectId, said: &Value) -> Self {
        Self {
            object,
            fields: said.as_object().cloned().unwrap_or_default(),
            is_complete: true,
        }
    }

    /// Takes the fields that any of these values shares with the exported one.
    fn recognize<'v>(
        &mut self,
        version: u64,
        fingerprints: &[u32],
        values: impl Iterator<Item = &'v Value>,
    ) {
        let holds = |fact| fingerprints.contains(&fingerprint(fact));
        for (name, value) in values.filter_map(Value::as_object).flatten() {
            if holds(json!([version, name, value])) {
                self.fields.insert(name.clone(), value.clone());
            } else if holds(json!([version])) && !holds(json!([version, name])) {
                self.fields.insert(name.clone(), Value::Null);
            }
        }
    }

    /// `None` if it is unknown.
    pub(super) fn field(&self, name: &str) -> Option<&Value> {
        self.fields
            .get(name)
            .or(self.is_complete.then_some(&Value::Null))
    }

    pub(super) fn is_absent(&self) -> bool {
        self.is(&Value::Null)
    }

    /// Whether it is known to equal a file, apart from the visibility, which only one of them may spell out.
    pub(super) fn is(&self, file: &Value) -> bool {
        let own = Value::from(self.fields.clone());
        let mut names = differing(&own, file).into_iter();
        self.is_complete && names.all(|name| name == visibility::FIELD)
    }

    fn replace(&mut self, value: &Value) {
        self.fields = value.as_object().cloned().unwrap_or_default();
        self.is_complete = true;
    }

    /// Follows an apply. Its result can include manual changes, which the files do not have.
    ///
    /// `marks` are hashes, in some stored changes, of the manual changes that their files had adopted.
    fn advance(&mut self, before: &Value, after: &Value, marks: &[u32]) {
        if before.is_null() || after.is_null() || marks.contains(&self.mark(json!([]))) {
            return self.replace(after);
        }
        let known = Value::from(self.fields.clone());
        for name in &differing(before, after) | &differing(&known, after) {
            let next = match self.field(name) {
                _ if marks.contains(&self.mark(json!([name]))) => None,
                None => continue,
                Some(base) => {
                    let before = self.without_marked(name, base, &before[name], marks);
                    // The apply's edit on top of the base, or else its result without the manual changes.
                    merge_field(name, &before, &after[name], base)
                        .or_else(|| merge_field(name, &before, base, &after[name]))
                }
            };
            self.fields
                .insert(name.into(), next.unwrap_or_else(|| after[name].clone()));
        }
    }

    /// A list as it would be without the manual changes that the files have adopted, so that they count as their edit.
    fn without_marked(&self, name: &str, base: &Value, before: &Value, marks: &[u32]) -> Value {
        if marks.is_empty() || !before.is_array() {
            return before.clone();
        }
        let is_marked = |item: &Value| marks.contains(&self.mark(json!([name, item])));
        // A stored mark can name a whole list of targets, or one subject.
        let [before, base] = [before, base].map(|side| {
            list(side).iter().flat_map(|item| {
                if is_marked(item) {
                    vec![item.clone()]
                } else {
                    parts(item)
                }
            })
        });
        before
            .filter(|item| !is_marked(item))
            .chain(base.filter(is_marked))
            .collect()
    }

    /// Stored in the history, so it must never change. `part` is `[]`, `[field]` or `[field, item]`.
    fn mark(&self, mut part: Value) -> u32 {
        part.sort_all_objects();
        let object = [self.object.history_key(), part.to_string().into_bytes()];
        xxh3_64(&object.concat()) as u32
    }
}

/// The parts of an item that merge separately. A list of targets has one for each subject.
fn parts(item: &Value) -> Vec<Value> {
    match item["subjects"].as_array() {
        Some(keys) => keys
            .iter()
            .map(|key| json!({"variant": item["variant"], "subjects": [key]}))
            .collect(),
        None => vec![item.clone()],
    }
}
