//! Writes snapshots and deltas as JSON, with the optional encodings `tables` and `edits` of `docs/internals/streams.md`.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde_json::{Map, Value, json};

use crate::model::extended::NOW;
use crate::model::ids::StateKey;
use crate::operators::pattern::Pattern;
use crate::snapshot::encoding::{DecodeError, EncodedState, STATE_FORMAT};
use crate::snapshot::list_changes::{EXCLUDED, INCLUDED};
use crate::snapshot::{ConfigSnapshot, Delta};

/// A [`PatternCache`] starts again when it holds more bytes than this.
const CACHED_BYTES_MAX: usize = 32 << 20;

/// Shorter lists are sent whole.
const EDITED_LEN_MIN: usize = 16;

/// Returns the state that a client has under a key, if that is known.
type Bases<'a> = &'a dyn Fn(&StateKey) -> Option<EncodedState>;

/// How states are written for a client of JSON. The default uses no optional encoding.
#[derive(Clone, Copy, Default)]
pub struct JsonEncoder<'a> {
    patterns: Option<&'a PatternCache>,
    bases: Option<Bases<'a>>,
}

impl<'a> JsonEncoder<'a> {
    /// Adds `automata` to every `matches` clause.
    #[must_use]
    pub fn with_tables(mut self, patterns: &'a PatternCache) -> Self {
        self.patterns = Some(patterns);
        self
    }

    /// Replaces long lists by their changes, in each state for which `bases` returns the client's version.
    #[must_use]
    pub fn with_edits(mut self, bases: Bases<'a>) -> Self {
        self.bases = Some(bases);
        self
    }

    /// One state.
    ///
    /// # Errors
    /// The state cannot be decoded.
    pub fn state(&self, state: &EncodedState) -> Result<Value, DecodeError> {
        let base = self.bases.and_then(|bases| bases(state.state_key()));
        let (mut json, base) = match base.as_ref().and_then(|base| edited_segment(state, base)) {
            Some((json, base)) => (json, Some(base)),
            None => (
                state.to_json()?,
                base.map(|base| base.to_json()).transpose()?,
            ),
        };
        if let Some(patterns) = self.patterns {
            add_tables(&mut json, patterns);
            if state.format() == STATE_FORMAT {
                mark_without_clock(&mut json);
            }
        }
        if let Some(base) = base {
            edit_lists(&mut json, &base);
        }
        Ok(json)
    }

    /// An object with the fields of `head`, then those of [`ConfigSnapshot::to_json`].
    ///
    /// # Errors
    /// A state cannot be decoded.
    pub fn snapshot(&self, head: Value, snapshot: &ConfigSnapshot) -> Result<String, DecodeError> {
        self.object([head, snapshot.json_with(Vec::new())], snapshot.states())
    }

    /// An object with the fields of `head`, then those of [`Delta::to_json`].
    ///
    /// # Errors
    /// A state cannot be decoded.
    pub fn delta(&self, head: Value, delta: &Delta) -> Result<String, DecodeError> {
        self.object([head, delta.json_with(Vec::new())], &delta.upserts)
    }

    /// Joins objects, and puts `states` into the field `states` or `upserts`. Each state is written before the next is
    /// converted, because a table takes many times its size as a `Value`.
    pub(super) fn object(
        &self,
        parts: impl IntoIterator<Item = Value>,
        states: &[EncodedState],
    ) -> Result<String, DecodeError> {
        let mut fields = Map::new();
        for part in parts {
            if let Value::Object(part) = part {
                fields.extend(part);
            }
        }
        let comma = |index: usize| if index == 0 { "" } else { "," };
        let mut text = String::from("{");
        for (index, (name, value)) in fields.iter().enumerate() {
            text += &format!("{}{}:", comma(index), json!(name));
            if name != "states" && name != "upserts" {
                text += &value.to_string();
                continue;
            }
            text.push('[');
            for (index, state) in states.iter().enumerate() {
                text += comma(index);
                text += &self.state(state)?.to_string();
            }
            text.push(']');
        }
        text.push('}');
        Ok(text)
    }
}

/// The automata of recently written clauses, so that polls and streams do not build them again.
#[derive(Default)]
pub struct PatternCache(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    by_sources: BTreeMap<Vec<String>, Arc<OnceLock<Option<Pattern>>>>,
    bytes: usize,
}

impl PatternCache {
    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the patterns cannot be built. The clause then has no tables, which clients report.
    fn automata(&self, sources: Vec<String>) -> Option<Value> {
        let slot = Arc::clone(self.lock().by_sources.entry(sources.clone()).or_default());
        // Built outside the lock, so that only callers who need the same patterns wait.
        let pattern = slot.get_or_init(|| {
            let pattern = Pattern::new(&sources).ok();
            let mut cached = self.lock();
            cached.bytes += size_of::<Pattern>() + pattern.as_ref().map_or(0, Pattern::memory);
            cached.bytes += sources.iter().map(String::len).sum::<usize>();
            if cached.bytes > CACHED_BYTES_MAX {
                *cached = Cached::default();
            }
            pattern
        });
        pattern.as_ref().map(Pattern::to_json)
    }
}

fn items<'a>(object: &'a mut Value, name: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let list = object.get_mut(name).and_then(Value::as_array_mut);
    list.into_iter().flatten()
}

fn strings(list: &Value) -> Option<Vec<&str>> {
    list.as_array()?.iter().map(Value::as_str).collect()
}

fn clauses(state: &mut Value) -> impl Iterator<Item = &mut Value> {
    items(state, "rules").flat_map(|rule| items(rule, "when"))
}

/// In state format 1, `$now` is an ordinary attribute. Nothing else in the JSON shows that.
fn mark_without_clock(state: &mut Value) {
    for clause in clauses(state).filter(|one| one["attribute"] == NOW && one["op"] != "exists") {
        clause["no_clock"] = true.into();
    }
}

fn add_tables(state: &mut Value, patterns: &PatternCache) {
    for clause in clauses(state).filter(|clause| clause["op"] == "matches") {
        let sources = strings(&clause["values"]).unwrap_or_default();
        let sources = sources.into_iter().map(str::to_owned).collect();
        if let Some(automata) = patterns.automata(sources) {
            clause["automata"] = automata;
        }
    }
}

/// A segment with the changes of its members, and its base without members. Neither is decoded whole.
fn edited_segment(state: &EncodedState, base: &EncodedState) -> Option<(Value, Value)> {
    let lists = state.members()?;
    let changes = state.changes_since(base, usize::MAX)?;
    let mut json = state.json_of(&changes.outline);
    let mut base = base.json_of(&base.outline()?);
    for ((name, mark), keys) in [("included", INCLUDED), ("excluded", EXCLUDED)]
        .into_iter()
        .zip(lists)
    {
        let [add, remove] = [true, false].map(|is_gained| {
            let own = changes
                .toggled
                .iter()
                .filter(|one| one.mark == mark && one.is_gained == is_gained);
            Vec::from_iter(own.map(|one| one.key))
        });
        base[name] = Value::Null;
        match short_edit(&add, &remove, keys.clone().count()) {
            Some(edit) => {
                json[name] = edit;
                json["base"] = base["hash"].clone();
            }
            None => json[name] = keys.map(String::from_utf8_lossy).collect(),
        }
    }
    Some((json, base))
}

/// `None` unless the changes are much shorter than the new list.
fn short_edit(add: &[&str], remove: &[&str], count: usize) -> Option<Value> {
    (count >= EDITED_LEN_MIN && add.len() + remove.len() <= count / 2)
        .then(|| json!({ "add": add, "remove": remove, "count": count }))
}

fn edit_lists(state: &mut Value, base: &Value) {
    let mut is_edited = false;
    let mut edit = |object: &mut Value, base: &Value, name: &str| {
        if let Some(changes) = list_changes(&base[name], &object[name]) {
            object[name] = changes;
            is_edited = true;
        }
    };
    edit(state, base, "included");
    edit(state, base, "excluded");
    for (index, target) in items(state, "targets").enumerate() {
        edit(target, &base["targets"][index], "subjects");
    }
    for (index, rule) in items(state, "rules").enumerate() {
        let base_clauses = &base["rules"][index]["when"];
        for (index, clause) in items(rule, "when").enumerate() {
            edit(clause, &base_clauses[index], "values");
        }
    }
    if is_edited {
        state["base"] = base["hash"].clone();
    }
}

/// `None` unless both are lists of distinct strings, and the changes are much shorter than the new list.
fn list_changes(old: &Value, new: &Value) -> Option<Value> {
    let new = strings(new).filter(|new| new.len() >= EDITED_LEN_MIN)?;
    let old = strings(old)?;
    let old_set: HashSet<&str> = old.iter().copied().collect();
    let new_set: HashSet<&str> = new.iter().copied().collect();
    let add = Vec::from_iter(new.iter().copied().filter(|key| !old_set.contains(key)));
    let remove = Vec::from_iter(old.iter().copied().filter(|key| !new_set.contains(key)));
    let are_distinct = old_set.len() == old.len() && new_set.len() == new.len();
    are_distinct.then(|| short_edit(&add, &remove, new.len()))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_builds_once_and_is_bounded() {
        let cache = PatternCache::default();
        let first = cache.automata(vec!["^a".into()]);
        let bytes = cache.lock().bytes;
        assert_eq!(cache.automata(vec!["^a".into()]), first);
        assert_eq!(cache.lock().bytes, bytes);

        cache.lock().bytes = CACHED_BYTES_MAX;
        assert!(cache.automata(vec!["^b".into()]).is_some());
        assert!(cache.lock().by_sources.is_empty());
    }

    #[test]
    fn only_long_similar_lists_of_distinct_strings_are_edited() {
        let keys =
            |range: std::ops::Range<u32>| Vec::from_iter(range.map(|n| json!(n.to_string())));
        let changes = |old: Vec<Value>, new: Vec<Value>| list_changes(&old.into(), &new.into());
        assert_eq!(
            changes(keys(0..20), keys(1..21)),
            Some(json!({"add": ["20"], "remove": ["0"], "count": 20}))
        );
        for new in [
            keys(0..5),
            keys(10..30),
            [keys(0..20), keys(0..1)].concat(),
            [keys(0..20), vec![json!(1)]].concat(),
        ] {
            assert_eq!(changes(keys(0..20), new), None);
        }
    }
}
