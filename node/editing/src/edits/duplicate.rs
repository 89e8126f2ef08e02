//! Copies a flag and its targeting under a new key: disabled, and with salts of its own.

use pennon_evaluator::document::{Document, Flag, IMPORTED};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::plan::RuleShare;
use serde_json::Value;

use super::promote::copy_of;
use super::review::Editor;
use super::targeting::without_layer;
use super::{EditError, Edited, note};
use crate::rollouts;
use crate::stored::{self, document};

pub(super) fn duplicate(
    editor: &Editor,
    source: &ObjectId,
    target: &ObjectId,
) -> Result<Edited, EditError> {
    let Editor { view, caller, .. } = editor;
    let mut flag: Flag =
        document(view, source).ok_or_else(|| EditError::Missing(source.clone()))?;
    if view.object(target).is_some() {
        return Err(EditError::Conflict(target.clone(), "already exists"));
    }
    flag.key = Some(target.key().into());
    // The key is the default salt.
    flag.salt = None;
    flag.archived = false;
    flag.server_only = true;
    flag.remove_by = None;
    let mut edited = Edited::default();
    edited.values.push((target.clone(), flag.to_json()));
    let mut renaming = Renaming {
        from: source.key(),
        to: target.key(),
        salts: Vec::new(),
    };
    for environment in view.environments() {
        let [from, to] =
            [source, target].map(|flag| ObjectId::policy(environment.clone(), flag.key()));
        if view.object(&from).is_none() || !caller.may_see(&from) {
            continue;
        }
        if !caller.may_write(&to) {
            edited.notes.push(note(format!(
                "the targeting in {environment} is not copied, because you cannot edit it"
            )));
            continue;
        }
        let (mut policy, owners) = copy_of(editor, &from, &flag)?;
        if let Some(kept) = policy.rules.pop_if(|rule| rollouts::is_general(rule)) {
            policy.default = without_layer(&kept).into();
        }
        let rules = policy.rules.len();
        // An experiment's key and layer belong to one flag.
        policy.rules.retain(|rule| rule.experiment().is_none());
        if policy.rules.len() < rules || !owners.0.is_empty() {
            edited.notes.push(note(format!(
                "the rules of rollouts and experiments in {environment} are not copied"
            )));
        }
        policy.enabled = false;
        edited.values.push((to, renaming.applied(policy.to_json())));
        for key in std::collections::BTreeSet::from_iter(policy.segments()) {
            if let Some(new_key) = renaming.segment(key) {
                let segment = stored::value(view, &ObjectId::segment(environment.clone(), key));
                edited.values.push((
                    ObjectId::segment(environment.clone(), new_key),
                    renaming.applied(segment),
                ));
            }
        }
    }
    for fields in edited
        .values
        .iter_mut()
        .filter_map(|(_, value)| value.as_object_mut())
    {
        fields.shift_remove(IMPORTED);
    }
    Ok(edited)
}

/// Replaces what ties targeting to its flag: its salts, and the segments in which an import keeps its percentages.
struct Renaming<'a> {
    from: &'a str,
    to: &'a str,
    /// The old salts. Splits that shared one also share the new one.
    salts: Vec<Value>,
}

impl Renaming<'_> {
    fn segment(&self, key: &str) -> Option<String> {
        RuleShare::is_generated(self.from, key).then(|| key.replacen(self.from, self.to, 1))
    }

    fn salt(&mut self, old: Value) -> Value {
        let number = self.salts.iter().take_while(|salt| **salt != old).count() + 1;
        self.salts.push(old);
        format!("{:.240}#{number}#", self.to).into()
    }

    fn applied(&mut self, value: Value) -> Value {
        match value {
            Value::String(text) => self.segment(&text).unwrap_or(text).into(),
            Value::Array(items) => items.into_iter().map(|item| self.applied(item)).collect(),
            Value::Object(fields) => Value::from_iter(fields.into_iter().map(|(name, field)| {
                let field = if name == "salt" {
                    self.salt(field)
                } else {
                    self.applied(field)
                };
                (name, field)
            })),
            other => other,
        }
    }
}
