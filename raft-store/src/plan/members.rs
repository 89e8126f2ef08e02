//! Adds and removes the subject keys of a segment without parsing or compiling the whole of it.
//!
//! The self-check (I4) compiles the edited source and compares it with the edited state.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::document::{Document, Segment};
use pennon_evaluator::{
    Fault, ListEdit, MemberAction, MemberEdit, STATE_LEN_MAX, StateKey, StateKind,
};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{Decided, DraftBatch};
use crate::model::command::{CompiledChange, Kind, ObjectId, Refusal};

impl DraftBatch {
    /// The segment's new value, or `None` if the edit changes nothing. Notes its new state in `decided`.
    pub(super) fn edit_members(
        &self,
        at: u32,
        object: &ObjectId,
        edit: &MemberEdit,
        decided: &mut Decided,
    ) -> Result<Option<Arc<str>>, Refusal> {
        let invalid = |pointer: &str, message: &str| Refusal::Invalid {
            write: at,
            faults: vec![Fault::new(pointer, message)],
        };
        let (Kind::Segment, Some(environment), Ok(key)) = (
            object.kind(),
            object.environment(),
            StateKey::new(StateKind::Segment, object.key()),
        ) else {
            return Err(invalid("", "only segments have members"));
        };
        if edit.ids.is_empty() || edit.ids.iter().any(String::is_empty) {
            return Err(invalid(
                "/ids",
                "expected at least one id, and no empty one",
            ));
        }
        let Some(found) = self.machine.object(object) else {
            if edit.action != MemberAction::Add {
                let object = object.clone();
                return Err(Refusal::NotFound { object });
            }
            let mut segment = Segment::default();
            segment.edit_members(edit);
            return Ok(Some(segment.to_json().to_string().into()));
        };
        let unreadable = || invalid("", "the stored segment cannot be edited; replace it");
        let old = self
            .machine
            .compiled(environment)
            .and_then(|here| here.state(&key))
            .ok_or_else(unreadable)?;
        let (state, lists) = old
            .encoded
            .with_members(edit, self.version)
            .ok_or_else(unreadable)?;
        let (mut text, max) = (
            Cow::Borrowed(&*found.value),
            self.machine.limits().subjects_max,
        );
        for list in lists.iter().filter(|list| !list.keys.is_empty()) {
            if list.grows && list.len > max {
                return Err(invalid(
                    "/ids",
                    &format!(
                        "limit exceeded: {} {} subjects, maximum {max}",
                        list.len, list.name
                    ),
                ));
            }
            text = edited_source(&text, list, &edit.ids)
                .ok_or_else(unreadable)?
                .into();
        }
        let Cow::Owned(text) = text else {
            return Ok(None);
        };
        if text.len().max(state.len()) > STATE_LEN_MAX {
            return Err(invalid(
                "/ids",
                &format!("limit exceeded: a segment has at most {STATE_LEN_MAX} bytes"),
            ));
        }
        let change = CompiledChange {
            environment: environment.clone(),
            key,
            state: Some(state),
            uses: old.uses.to_vec(),
        };
        decided.edited.insert(object.clone(), change);
        Ok(Some(text.into()))
    }
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Rewrites one list of compact JSON and keeps every other byte. New keys go to the end, in the order `given`.
fn edited_source(text: &str, list: &ListEdit<'_>, given: &[String]) -> Option<String> {
    let fields = crate::raw_fields(text)?;
    let field = fields.get(list.name).copied();
    let (before, after) = match field {
        Some(field) => {
            let start = field.as_ptr().addr() - text.as_ptr().addr();
            (Cow::Borrowed(&text[..start]), &text[start + field.len()..])
        }
        None => {
            let comma = if fields.is_empty() { "" } else { "," };
            (
                format!("{}{comma}\"{}\":", text.strip_suffix('}')?, list.name).into(),
                "}",
            )
        }
    };
    let old = field.filter(|field| field.starts_with('[')).unwrap_or("[]");
    let mut changed: BTreeSet<&str> = list.keys.iter().copied().collect();
    let items: Vec<Cow<'_, str>> = if list.grows {
        let kept = Some(old.get(1..old.len() - 1)?).filter(|items| !items.is_empty());
        let added = given.iter().filter(|id| changed.remove(id.as_str()));
        kept.map(Cow::from)
            .into_iter()
            .chain(added.map(|id| json!(id).to_string().into()))
            .collect()
    } else if !old.contains('\\') {
        without_keys(old, &changed).map(Cow::from).collect()
    } else {
        let all: Vec<&RawValue> = serde_json::from_str(old).ok()?;
        let is_removed =
            |item: &str| serde_json::from_str(item).is_ok_and(|Key(key)| changed.contains(&*key));
        all.into_iter()
            .map(RawValue::get)
            .filter(|item| !is_removed(item))
            .map(Cow::from)
            .collect()
    };
    let mut out = String::with_capacity(
        before.len() + after.len() + items.iter().map(|item| item.len() + 1).sum::<usize>() + 2,
    );
    out.extend([&*before, "["]);
    for (n, item) in items.iter().enumerate() {
        out.extend([if n > 0 { "," } else { "" }, item]);
    }
    out.extend(["]", after]);
    Some(out)
}

/// The runs of items that stay in a list of strings without escapes.
fn without_keys<'a>(list: &'a str, removed: &BTreeSet<&str>) -> impl Iterator<Item = &'a str> {
    let mut quotes = memchr::memchr_iter(b'"', list.as_bytes());
    let (mut runs, mut start) = (Vec::new(), 1);
    while let Some((open, close)) = quotes.next().zip(quotes.next()) {
        if removed.contains(&list[open + 1..close]) {
            runs.push(&list[start..open]);
            start = close + 1;
        }
    }
    runs.push(&list[start..list.len() - 1]);
    runs.into_iter()
        .map(|run| run.trim_matches(|c: char| c == ',' || c.is_whitespace()))
        .filter(|run| !run.is_empty())
}
