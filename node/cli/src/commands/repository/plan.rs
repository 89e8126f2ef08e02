//! The node's plan for a directory, in the form that is drawn and written.

mod markdown;
mod show;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use pennon_client::Version;
use pennon_client::api::{ManualChange, ObjectName, SyncPlan};
use pennon_editing::compact::Compact;
use pennon_editing::edits::files::sync::folder_of;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Gate;
use serde_json::{Value, json};

use super::cluster::Held;
use super::files::Files;
use super::records;
use crate::commands::change_sets::{ChangeSets, RecordChanges, Write};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{SHOWN_MAX, counted, some_of};
use crate::remote::documents::id_of;

/// Everything that differs.
#[derive(Default)]
pub(super) struct Plan {
    /// The name of the directory, for `sync`.
    pub(super) directory: Option<String>,
    pub(super) former_name: Option<String>,
    /// What was changed by hand comes first.
    pub(super) differences: Vec<Difference>,
    same: usize,
    /// The objects that `--prune` would delete.
    without_file: Vec<ObjectId>,
    /// What was changed by hand and stays.
    pub(super) kept: Vec<String>,
    /// The edits in the files that are left out, most of them also in `kept`.
    pub(super) not_applied: Vec<String>,
    /// Why `sync` leaves files for a later run.
    pub(super) left: Vec<Warning>,
    /// How many of those, from the first, only say that a folder without files is left alone.
    undeclared: usize,
    /// The version up to which the writes may lift kill switches.
    pub(super) base: Option<Version>,
    /// The objects that the files cover.
    pub(super) files: BTreeSet<ObjectId>,
    pub(super) records: RecordChanges,
    /// The policies that are turned off, and need not wait for the other writes.
    pub(super) disables: BTreeSet<ObjectId>,
    /// What to record if only those are written.
    pub(super) disable_records: RecordChanges,
    /// What to record if the writes are refused or wait.
    pub(super) tried: RecordChanges,
    /// The policies that only the waiting edits of earlier runs affect.
    pub(super) tried_before: BTreeSet<ObjectId>,
    /// Whether `disables` are the only edits that no earlier run has tried.
    pub(super) has_only_new_disables: bool,
    /// Whether a missing file means that its object is not wanted.
    pub(super) prunes: bool,
    /// Whether it is limited to one project.
    pub(super) is_partial: bool,
    /// Whether pending changes stay, unless it writes their objects.
    pub(super) keeps_pending: bool,
    /// The pending changes that the run cancelled or, in a dry run, would cancel. A comparison has no such list.
    pub(super) cancelled: Option<Vec<Value>>,
}

pub(super) struct Difference {
    pub(super) object: ObjectId,
    /// The file, where there is one.
    path: Option<PathBuf>,
    pub(super) now: Option<Held>,
    pub(super) then: Option<Compact>,
    overwrites: Vec<ManualChange>,
    warnings: Vec<Warning>,
}

impl Plan {
    /// Adds the node's plan for the files, or for a part of them.
    pub(super) fn add(&mut self, files: &Files, planned: SyncPlan) -> Result<(), Failure> {
        self.same += planned.same;
        self.without_file.extend(ids(&planned.without_file)?);
        self.kept.extend(planned.kept);
        self.left.extend(planned.left.unwrap_or_default());
        self.has_only_new_disables = self.base.is_none() && planned.only_new_disables == Some(true);
        // The first part is the oldest, and a later kill switch may concern it.
        self.base = Some(
            self.base
                .map_or(planned.base, |base| base.min(planned.base)),
        );
        self.records.extend(records::by_object(planned.records)?);
        self.disables
            .extend(ids(&planned.disables.unwrap_or_default())?);
        self.disable_records.extend(records::by_object(
            planned.disable_records.unwrap_or_default(),
        )?);
        self.tried
            .extend(records::by_object(planned.tried.unwrap_or_default())?);
        self.tried_before
            .extend(ids(&planned.tried_before.unwrap_or_default())?);
        match &planned.selected {
            Some(selected) => self.files.extend(ids(selected)?),
            None if self.files.is_empty() => self.files.extend(files.objects.keys().cloned()),
            None => {}
        }
        self.is_partial = planned.selected.is_some();
        for one in &planned.conflicts {
            self.not_applied
                .push(format!("{}: {}", id_of(&one.object)?, one.text));
        }
        for one in planned.objects {
            let object = id_of(&one.object)?;
            // Each part of a large directory implies the environments of its files.
            if object.kind() == Kind::Environment
                && let Some(known) = self
                    .differences
                    .iter_mut()
                    .find(|known| known.object == object)
            {
                if one.after != Some(json!({})) {
                    known.then = one.after.map(Compact::from);
                }
                continue;
            }
            let now = one.version.zip(one.before).map(|(version, value)| Held {
                version: version.get(),
                value: value.into(),
            });
            self.differences.push(Difference {
                path: files.objects.get(&object).map(|file| file.path.clone()),
                object,
                now,
                then: one.after.map(Compact::from),
                overwrites: one.overwrites.unwrap_or_default(),
                warnings: one.warnings,
            });
        }
        self.differences
            .sort_by_key(|one| one.overwrites.is_empty());
        Ok(())
    }

    /// Names, by folder, the objects that `--prune` leaves because their folder is empty.
    pub(super) fn note_unowned(&mut self, objects: &[ObjectName]) -> Result<(), Failure> {
        let mut by_folder = BTreeMap::<String, Vec<String>>::new();
        for object in ids(objects)? {
            let environment = object.environment().map(|key| key.as_str());
            let folder = folder_of(object.kind(), environment);
            let keys = by_folder.entry(folder).or_default();
            keys.push(object.key().into());
        }
        self.undeclared = by_folder.len();
        let sentences = by_folder.into_iter().map(|(folder, keys)| {
            let keys = some_of(&keys, SHOWN_MAX);
            format!(
                "{folder} has no files, but its objects stay: {keys}. \
                 To delete them, add the folder to \"owns\" in pennon.json"
            )
        });
        self.not_applied.splice(0..0, sentences);
        Ok(())
    }

    /// Whether there is nothing to apply.
    pub(super) fn is_empty(&self) -> bool {
        self.differences.is_empty()
    }

    /// The edits in the files that are left out.
    pub(super) fn conflicts(&self) -> &[String] {
        &self.not_applied[self.undeclared..]
    }

    /// Whether it would overwrite something that was changed by hand.
    pub(super) fn overwrites(&self) -> bool {
        let mut differences = self.differences.iter();
        differences.any(|one| !one.overwrites.is_empty())
    }

    /// The refusal of such a plan.
    pub(super) fn manual_changes(&self, outcome: &str) -> Failure {
        let differences = self.differences.iter();
        let by_hand = differences.filter(|one| !one.overwrites.is_empty());
        let objects = match by_hand.clone().count() {
            1 => "1 object was".to_owned(),
            n => format!("{n} objects were"),
        };
        // A missing file has no version, so a change before the export looks like one after it.
        let prunes = by_hand.clone().any(|one| one.path.is_none());
        let when = if prunes { "" } else { " since the export" };
        let text =
            format!("{objects} changed manually{when}, in conflict with the files; {outcome}");
        let mut failure = Failure::new(Exit::Conflict, text);
        for one in by_hand.take(SHOWN_MAX) {
            for change in &one.overwrites {
                failure = failure.hint(format!("{}: {}", one.object, change.text));
            }
        }
        if prunes {
            failure = failure.hint(
                "--prune deletes only what is as apply last saw it. Delete other objects directly, \
                 for example with pennon flag delete, and apply again.",
            );
        }
        let failure = failure.hint(
            "Use --keep to merge the files with these changes, or --force to overwrite them.",
        );
        // An export would bring back the files that were deleted.
        match prunes {
            true => failure,
            false => failure.hint("To merge them into the files: pennon export."),
        }
    }

    /// Takes new approval settings out of the plan, so that they cannot refuse its later change sets. The next plan has
    /// them again. Returns whether there were any.
    pub(super) fn postpone_approval(&mut self) -> bool {
        let mut has_any = false;
        for one in &mut self.differences {
            if one.object.kind() != Kind::Environment {
                continue;
            }
            let [now, Some(mut then)] = one.values() else {
                continue;
            };
            if Gate::of(&then).is_none() || now.as_ref().and_then(Gate::of).is_some() {
                continue;
            }
            if let Some(fields) = then.as_object_mut() {
                fields.retain(|name, _| !Gate::FIELDS.contains(&name.as_str()));
            }
            has_any = true;
            // An earlier run has created it. Its file must not count as applied.
            if now.as_ref() == Some(&then) {
                self.records.remove(&one.object);
                one.then = one.now.as_ref().map(|held| held.value.clone());
            } else {
                one.then = Some(then.into());
            }
        }
        self.differences.retain(Difference::is_some);
        has_any
    }

    /// Refuses a plan of `sync` that needs several change sets, unless clients can lose nothing between them.
    pub(super) fn check_size(&self) -> Result<(), Failure> {
        let edits = self.differences.iter().filter(|one| one.now.is_some());
        let edits = Vec::from_iter(edits.map(|one| one.object.to_string()));
        if self.directory.is_none() || edits.is_empty() {
            return Ok(());
        }
        let sets = self.change_sets();
        if sets.is_atomic() {
            return Ok(());
        }
        let text = format!(
            "{}, and only a run that just creates objects may use several",
            sets.excess()
        );
        let names = some_of(&edits, SHOWN_MAX);
        Err(Failure::usage(text)
            .hint(format!(
                "It changes or deletes {}: {names}.",
                counted(edits.len(), "object")
            ))
            .hint("Split the commit, or run sync for one --project at a time."))
    }

    pub(super) fn change_sets(&self) -> ChangeSets<'_> {
        ChangeSets::new(self.differences.iter().map(Difference::write).collect())
            .of_files(&self.records)
            .based_on(self.base)
    }

    /// A refusal with the files in the place of numbers.
    pub(super) fn explained(&self, failure: Failure) -> Failure {
        with_paths(
            failure,
            &Vec::from_iter(
                self.differences
                    .iter()
                    .map(|one| (&one.object, one.path.clone())),
            ),
        )
    }
}

/// Names the files in the refusal of these writes.
pub(super) fn with_paths(mut failure: Failure, writes: &[(&ObjectId, Option<PathBuf>)]) -> Failure {
    let missing = failure.problem()["missing"].clone();
    let needs_it = |object: &ObjectId| match missing["kind"].as_str() {
        Some("flag") => object.kind() == Kind::Policy && missing["key"] == object.key(),
        Some("environment") => {
            object.environment().map(|key| key.as_str()) == missing["key"].as_str()
        }
        _ => false,
    };
    let mut dependents = writes.iter().filter(|(object, _)| needs_it(object));
    if let Some(path) = dependents.find_map(|(_, path)| path.as_ref()) {
        failure = failure.hint(format!("{} needs it.", path.display()));
        if missing["kind"] == "environment" {
            failure = failure.hint(
                "Correct the folder's name, or add an environment.json with {} to create it.",
            );
        }
    }
    failure.with_places(|pointer| {
        let pointer = pointer.strip_prefix('/')?;
        let (at, rest) = pointer.split_once('/').unwrap_or((pointer, ""));
        let (object, path) = writes.get(at.parse::<usize>().ok()?)?;
        let rest = rest.strip_prefix("value").unwrap_or(rest);
        Some(match path {
            Some(path) if rest.is_empty() => path.display().to_string(),
            Some(path) => format!("{} {rest}", path.display()),
            None => object.to_string(),
        })
    })
}

fn ids(names: &[ObjectName]) -> Result<Vec<ObjectId>, Failure> {
    names.iter().map(id_of).collect()
}

impl Difference {
    fn op(&self) -> &'static str {
        match (&self.now, &self.then) {
            (None, _) => "create",
            (Some(_), Some(_)) => "change",
            (Some(_), None) => "delete",
        }
    }

    /// Now and then.
    pub(super) fn values(&self) -> [Option<Value>; 2] {
        let now = self.now.as_ref().map(|held| &held.value);
        [now, self.then.as_ref()].map(|side| side.map(Compact::value))
    }

    pub(super) fn is_some(&self) -> bool {
        self.now.as_ref().map(|held| &held.value) != self.then.as_ref()
    }

    pub(super) fn write(&self) -> Write<'_> {
        Write {
            object: &self.object,
            version: self.now.as_ref().map_or(0, |held| held.version),
            before: self.now.as_ref().map(|held| held.value.clone()),
            after: self.then.clone(),
        }
    }
}
