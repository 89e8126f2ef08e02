//! Merges a file from version control with the cluster, three ways. Pure.
//!
//! The base is what the files said last, which the cluster records. For a file without a record, or with a newer export,
//! it is the exported value with the edit of each later apply. A part in which the file differs from the base is a committed
//! edit. A part in which only the cluster differs is drift.

mod base;
mod first_rule;
mod past;
mod records;
pub mod sync;
mod words;

use std::collections::BTreeSet;

use pennon_client::api::{HistoryLine, Origin, Replaced};
use pennon_evaluator::document::{Document, Flag, IMPORTED, Policy};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::legacy::origin::has_applied_reason;
use pennon_raft_store::machine::project_in;
use pennon_raft_store::merge::merge_field;
use pennon_raft_store::plan::Lift;
use pennon_raft_store::values::KillSwitch;
use serde_json::Value;

use self::base::Base;
pub use self::past::Past;
pub use self::records::{Applier, Records};
use crate::visibility;

const ENABLED: &str = "enabled";

/// A file's value, with what must stay of the cluster's. Null is an absent object.
#[derive(Clone, Debug)]
pub struct Merged {
    pub current: Value,
    pub value: Value,
    pub kept: Vec<Kept>,
}

/// A part in which the cluster stays different from the file.
#[derive(Clone, Debug, PartialEq)]
pub struct Kept {
    /// Empty for the whole object.
    pub fields: Vec<String>,
    pub cause: Cause,
    /// Whether the file has an edit there that is not applied. Otherwise it is drift.
    pub is_conflict: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Cause {
    Manual(Box<HistoryLine>),
    /// The history no longer says who made the difference.
    Unknown,
    /// With the change that turned the flag off, if the history has that.
    KillSwitch(KillSwitch, Option<Box<HistoryLine>>),
    /// Another part of the policy is in conflict, and half of an edit can serve what neither side said.
    Incomplete,
}

/// Whether a change came from files.
pub fn is_applied(origin: &Origin) -> bool {
    origin
        .from_files
        .unwrap_or_else(|| has_applied_reason(origin.reason.as_deref()))
}

/// The project of an object, given the stored texts and the files. One that the files move belongs to the project that it leaves.
fn project_of<S: AsRef<str>, F: AsRef<str>>(
    object: &ObjectId,
    stored: impl Fn(&ObjectId) -> Option<S>,
    file: impl Fn(&ObjectId) -> Option<F>,
) -> Option<String> {
    let owner = match object.kind() {
        Kind::Policy => object.sibling(Kind::Flag),
        Kind::Flag | Kind::Segment => object.clone(),
        _ => return None,
    };
    let own = stored(&owner).and_then(|text| project_in(text.as_ref()));
    own.or_else(|| project_in(file(&owner)?.as_ref()))
}

/// The fields in which two values differ.
fn differing<'a>(one: &'a Value, other: &'a Value) -> BTreeSet<&'a str> {
    let names = [one, other]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|fields| fields.keys());
    names
        .filter(|name| one[name] != other[name])
        .map(String::as_str)
        .collect()
}

/// An empty list and an absent one mean the same.
fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether two objects, or nulls, differ at most in how they spell an empty list.
fn means_same(one: &Value, other: &Value) -> bool {
    let mut names = differing(one, other).into_iter();
    one.is_null() == other.is_null()
        && names.all(|name| is_empty(&one[name]) && is_empty(&other[name]))
}

/// Whether an object was changed by hand in a way that its removed file must not overrule. Turning it off is a step
/// towards its removal, and who may see it no longer matters.
fn outlives_its_file(said: &Value, current: &Value) -> bool {
    let is_off = current[ENABLED] == false;
    let mut current = current.clone();
    let switch = [ENABLED, "off_variant"].into_iter().filter(|_| is_off);
    for name in switch.chain([visibility::FIELD]) {
        set_field(&mut current, name, said[name].clone());
    }
    !means_same(said, &current)
}

/// Null removes the field.
fn set_field(object: &mut Value, name: &str, value: Value) {
    match (object.as_object_mut(), value) {
        (Some(fields), Value::Null) => drop(fields.shift_remove(name)),
        (Some(fields), value) => drop(fields.insert(name.into(), value)),
        (None, _) => {}
    }
}

impl Past {
    /// The recorded base, unless a newer export has replaced it. A version that the object never had counts as none.
    pub fn recorded(&self) -> Option<&Value> {
        let is_from_creation = self
            .changes
            .last()
            .is_none_or(|oldest| oldest.previous_version.is_none());
        let is_copy = self.is_whole && self.began_as.is_none() && is_from_creation;
        self.applier
            .said
            .as_ref()
            .filter(|_| !self.applier.is_exported_since || is_copy)
    }

    /// Whether the object has never existed.
    pub(super) fn is_empty(&self) -> bool {
        self.is_whole && self.changes.is_empty() && self.began_as.is_none()
    }

    /// Merges a file, or null for a deleted one. `is_exported`: the file names a version.
    pub fn merge(
        &self,
        object: &ObjectId,
        file: &Value,
        is_exported: bool,
        current: &Value,
    ) -> Merged {
        let recorded = self.recorded();
        let base = match recorded {
            Some(said) => Base::recorded(object, said),
            None => Base::of(object, self, file),
        };
        let mut merged = Merged {
            current: current.clone(),
            value: file.clone(),
            kept: Vec::new(),
        };
        if file.is_null() || current.is_null() {
            let is_manual = match (recorded, self.changes.first()) {
                (Some(said), _) => outlives_its_file(said, current),
                (None, Some(last)) => !self.applier.has_made(last),
                (None, None) => !self.is_whole,
            };
            let is_new = current.is_null() && base.is_absent() && !is_exported;
            if is_manual && !is_new && !self.has_moved_here(current) && file != current {
                let cause = self
                    .changes
                    .first()
                    .map_or(Cause::Unknown, |last| Cause::Manual(last.clone().into()));
                merged.keep(None, cause, file.is_null() || !base.is(file));
            }
            return merged;
        }
        let mut file = file.clone();
        if matches!(object.kind(), Kind::Flag | Kind::Retention) {
            crate::omitted::complete_file(object.kind(), &mut file, current, is_exported);
            merged.value.clone_from(&file);
        }
        let file = &file;
        for name in differing(file, current) {
            let result = base.field(name).and_then(|base| match name {
                visibility::FIELD => Some(self.merge_visibility(base, file, current)),
                "rules" if object.kind() == Kind::Policy => first_rule::merge(
                    base,
                    &file[name],
                    &current[name],
                    current["off_variant"]
                        .as_str()
                        .or(self.off_variant.as_deref()),
                ),
                _ => merge_field(name, base, &file[name], &current[name]),
            });
            let is_conflict = result.is_none();
            let mut result = result.unwrap_or_else(|| current[name].clone());
            if let Some(side) = [file, current]
                .into_iter()
                .find(|side| is_empty(&result) && is_empty(&side[name]))
            {
                result = side[name].clone();
            }
            // An import writes its record by itself.
            if result != file[name] && name != IMPORTED {
                merged.note(Some(name), self.cause(name), is_conflict);
            }
            set_field(&mut merged.value, name, result);
        }
        if object.kind() != Kind::Policy {
            return merged;
        }
        let is_split = merged.has_conflict();
        // For `apply`, a disable without a record counts as a kill switch too, even if it restored what the file had.
        if self.applier.directory.is_none()
            && current[ENABLED] == false
            && merged.value[ENABLED] == true
            && let Some(line) = self.last_change(ENABLED)
            && !is_applied(&line.origin)
        {
            merged.keep(Some(ENABLED), Cause::Manual(line.clone().into()), true);
        }
        if is_split {
            let edited = merged.value.clone();
            for name in differing(&edited, current) {
                if name != ENABLED || edited[name] == true {
                    merged.keep(Some(name), Cause::Incomplete, true);
                }
            }
        }
        merged
    }

    /// Whether another directory has deleted the object, while this one had no file for it. The file has moved, and
    /// that directory's job came first.
    fn has_moved_here(&self, current: &Value) -> bool {
        let had_no_file = self.applier.said.as_ref().is_none_or(Value::is_null);
        let is_pruned = self
            .changes
            .first()
            .is_some_and(|last| last.origin.directory.is_some());
        current.is_null() && self.applier.directory.is_some() && had_no_file && is_pruned
    }

    /// A file that begins to set the field is obeyed, unless it would show a flag that was hidden by hand meanwhile.
    fn merge_visibility(&self, base: &Value, file: &Value, current: &Value) -> Value {
        let name = visibility::FIELD;
        let is_edit = match base {
            Value::Null => visibility::is_hidden(file) || self.cause(name) == Cause::Unknown,
            base => *base != file[name],
        };
        if is_edit { &file[name] } else { &current[name] }.clone()
    }

    fn changes_of(&self, field: &str) -> impl Iterator<Item = &HistoryLine> {
        self.changes.iter().filter(move |line| match &line.before {
            Replaced::NotRetained => !self.applier.has_made(line),
            before => {
                let [old, new] = [before.value(), line.value.as_ref()].map(|side| side?.get(field));
                old != new
            }
        })
    }

    fn last_change(&self, field: &str) -> Option<&HistoryLine> {
        self.changes_of(field).next()
    }

    fn cause(&self, field: &str) -> Cause {
        let manual = self
            .changes_of(field)
            .find(|line| !self.applier.has_made(line));
        manual.map_or(Cause::Unknown, |line| Cause::Manual(line.clone().into()))
    }
}

impl Merged {
    /// An object that no file changes.
    pub fn unchanged(current: Value) -> Self {
        Self {
            value: current.clone(),
            current,
            kept: Vec::new(),
        }
    }

    pub fn has_conflict(&self) -> bool {
        self.kept.iter().any(|kept| kept.is_conflict)
    }

    /// Takes a field, or the whole object, from the cluster.
    fn keep(&mut self, field: Option<&str>, cause: Cause, is_conflict: bool) {
        match field {
            Some(name) => set_field(&mut self.value, name, self.current[name].clone()),
            None => self.value = self.current.clone(),
        }
        self.note(field, cause, is_conflict);
    }

    fn note(&mut self, field: Option<&str>, cause: Cause, is_conflict: bool) {
        let fields = Vec::from_iter(field.map(String::from));
        match self
            .kept
            .iter_mut()
            .find(|kept| kept.cause == cause && kept.is_conflict == is_conflict)
        {
            Some(kept) => kept.fields.extend(fields),
            None => self.kept.push(Kept {
                fields,
                cause,
                is_conflict,
            }),
        }
    }
}

/// Takes out of a flag and its policy every edit that would turn it on, or change what it serves while it is off.
pub(super) fn spare(record: &KillSwitch, flag: &mut Merged, policy: &mut Merged) {
    for kept in policy
        .kept
        .iter_mut()
        .filter(|kept| kept.fields == [ENABLED])
    {
        if let Cause::Manual(line) = &kept.cause {
            kept.cause = Cause::KillSwitch(record.clone(), Some(line.clone()));
        }
    }
    let cause = || Cause::KillSwitch(record.clone(), None);
    let lift = |flag: &Merged, policy: &Merged| {
        let [flag, policy] = [flag, policy].map(|one| {
            [&one.current, &one.value].map(|side| (!side.is_null()).then(|| side.to_string()))
        });
        Lift::find(
            flag.each_ref().map(Option::as_deref),
            policy.each_ref().map(Option::as_deref),
        )
        .filter(|lift| !lift.retires())
    };
    if lift(flag, policy) == Some(Lift::Enables) && policy.current.is_null() {
        // No conflict: until the policy is back, nobody could end its kill switch or export it.
        policy.value[ENABLED] = false.into();
        policy.note(Some(ENABLED), cause(), false);
    } else if lift(flag, policy) == Some(Lift::Enables) {
        policy.keep(Some(ENABLED), cause(), true);
    }
    if lift(flag, policy).is_some() && policy.value["off_variant"] != policy.current["off_variant"]
    {
        policy.keep(Some("off_variant"), cause(), true);
    }
    if lift(flag, policy).is_some() && flag.value["off_variant"] != flag.current["off_variant"] {
        flag.keep(Some("off_variant"), cause(), true);
    }
    if let (Some(_), Ok(definition), Ok(current)) = (
        lift(flag, policy),
        Flag::from_stored(&flag.current),
        Policy::from_stored(&policy.current),
    ) {
        let off = current.off(&definition);
        flag.value["variants"][off] = flag.current["variants"][off].clone();
        flag.note(Some("variants"), cause(), true);
    }
}

#[cfg(test)]
mod tests;
