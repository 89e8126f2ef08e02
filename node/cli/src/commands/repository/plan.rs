//! What files say otherwise than the cluster, and what of that somebody did by hand.
//!
//! Hands are told from files field by field: who has last changed `enabled` is another question than who has last changed
//! `rules`. So a flag that was switched off stays off when somebody applies a rule to it, and a switch that
//! is as the files say stands in nobody's way.
//!
//! What must hold: a field whose last change since the export did not come from files is never overwritten unless that is
//! asked for; where the history cannot say so any more it counts as changed by hand.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_client::api::Replaced;
use pennon_editing::edits::import::keep_record;
use pennon_editing::managed::Owner;
use pennon_editing::present::named;
use pennon_editing::stored::used_by;
use pennon_evaluator::document::IMPORTED;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Map, Value, json};

use super::cluster::{Cluster, Held, Past, deleted_by_hand, rollout_of, who};
use super::files::{Exported, Files};
use super::{ASKED_MAX, is_applied};
use crate::commands::change_sets::{ChangeSets, Write};
use crate::compact::Compact;
use crate::failure::{Exit, Failure};
use crate::output::differ::{self, print_lines};
use crate::output::terminal::{Paint, SHOWN_MAX, shown};
use crate::output::warnings::{Configuration, describe};
use crate::remote::connection::{Asking, decode};

/// One request for an object's history costs about as much as reading so many lines of the audit log.
const LINES_PER_REQUEST: u64 = 20;
/// Up to so many new files cost no more than its first page.
const NEW_ASKED_MAX: usize = 50;

/// Everything that differs.
pub(super) struct Plan {
    /// What was changed by hand comes first.
    differences: Vec<Difference>,
    same: usize,
    /// Objects without a file that stay.
    only_there: usize,
    /// What was changed by hand and stays.
    pub(super) kept: Vec<String>,
    /// The cluster once the plan is applied.
    after: Configuration,
    /// The rollouts that manage changed policies.
    rollouts: BTreeMap<ObjectId, Owner>,
}

struct Difference {
    object: ObjectId,
    /// The file, where there is one.
    path: Option<PathBuf>,
    now: Option<Held>,
    then: Option<Compact>,
    /// The version that the file knows.
    since: u64,
    by_hand: Vec<ByHand>,
}

/// Fields that were last changed by hand.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ByHand {
    /// None: the whole object, which is not there any more.
    fields: Vec<String>,
    /// As the history has it; `null` when it does not have it any more.
    change: Value,
}

impl Plan {
    /// Compares the files of a directory with a cluster.
    pub(super) async fn make(asking: &Asking, root: &Path, prune: bool) -> Result<Plan, Failure> {
        let mut files = Files::read(root)?;
        if files.objects.is_empty() {
            let text = format!("{} contains no configuration files", root.display());
            let make = format!("To create them: pennon export -f {}", root.display());
            return Err(Failure::usage(text).hint(make));
        }
        let mut cluster = Cluster::read(asking, &files).await?;
        let exported = files.exported.take();
        let is_ours = |from: &Exported| from.cluster == cluster.id;
        // Versions of another cluster say nothing about this one.
        let is_known = exported.as_ref().is_some_and(is_ours);
        if prune && !exported.is_some_and(|from| is_known && from.is_whole) {
            let text = format!(
                "{} is not a complete export of this cluster",
                root.display()
            );
            let hint = "--prune requires a complete export. Run pennon export first.";
            return Err(Failure::usage(text).hint(hint));
        }
        let missed = cluster.objects.keys().filter(|object| files.miss(object));
        let missed: Vec<ObjectId> = missed.cloned().collect();
        let mut plan = Plan {
            differences: Vec::new(),
            same: 0,
            only_there: if prune { 0 } else { missed.len() },
            kept: Vec::new(),
            after: cluster.configuration(),
            rollouts: BTreeMap::new(),
        };
        for (object, mut file) in files.objects {
            // A file without an import record is an edit of the object, and does not remove the record.
            let held = cluster.objects.get(&object);
            if let Some(held) = held.filter(|held| held.value.contains(IMPORTED))
                && file.value.value().get(IMPORTED).is_none()
            {
                file.value = with_record(&file.value, held);
            }
            match cluster.objects.remove(&object) {
                Some(held) if held.value == file.value => plan.same += 1,
                now => plan.differences.push(Difference {
                    object,
                    path: Some(file.path),
                    now,
                    then: Some(file.value),
                    since: if is_known { file.version } else { 0 },
                    by_hand: Vec::new(),
                }),
            }
        }
        for object in missed.into_iter().filter(|_| prune) {
            plan.differences.push(Difference {
                now: cluster.objects.remove(&object),
                object,
                path: None,
                then: None,
                since: 0,
                by_hand: Vec::new(),
            });
        }
        // A new file conflicts only with a deletion. For many files, the audit log finds those faster.
        let is_new = |one: &Difference| one.now.is_none() && one.since == 0;
        let deleted = match plan.differences.iter().filter(|one| is_new(one)).count() {
            ..=NEW_ASKED_MAX => None,
            new => deleted_by_hand(asking, new as u64 * LINES_PER_REQUEST).await,
        };
        let unsure = plan.differences.iter_mut().filter(|one| {
            !is_new(one) || deleted.as_ref().is_none_or(|all| all.contains(&one.object))
        });
        let asked = stream::iter(unsure).map(|one| one.find_by_hand(asking));
        asked.buffered(ASKED_MAX).try_collect::<()>().await?;
        let count = plan.differences.len();
        plan.differences.retain(Difference::is_some);
        plan.same += count - plan.differences.len();
        plan.differences.sort_by_key(|one| one.by_hand.is_empty());
        plan.project();
        plan.add_experiments(asking, cluster).await?;
        for one in &plan.differences {
            let Some(now) = &one.now else { continue };
            let rollout = rollout_of(asking, &one.object, &now.value).await?;
            plan.rollouts
                .extend(rollout.map(|owner| (one.object.clone(), owner)));
        }
        Ok(plan)
    }

    /// Experiments have no files, but the warnings must know which rules they manage.
    async fn add_experiments(
        &mut self,
        asking: &Asking,
        mut cluster: Cluster,
    ) -> Result<(), Failure> {
        let with_rule = self.differences.iter().filter(|one| {
            let mut values = one.now.iter().map(|held| &held.value).chain(&one.then);
            values.any(|value| value.contains("\"experiment\""))
        });
        cluster.objects.clear();
        for within in BTreeSet::from_iter(with_rule.filter_map(|one| one.object.environment())) {
            cluster
                .add(asking, &Files::default(), Kind::Experiment, Some(within))
                .await?;
        }
        self.after.0.extend(cluster.configuration().0);
        Ok(())
    }

    fn project(&mut self) {
        for one in &self.differences {
            match &one.then {
                Some(value) => self.after.0.insert(one.object.clone(), value.clone()),
                None => self.after.0.remove(&one.object),
            };
        }
    }

    fn warnings(&self, one: &Difference) -> Vec<Warning> {
        let previous = one.now.as_ref().map(|held| &*held.value);
        let rollout = self.rollouts.get(&one.object).cloned();
        self.after.warnings(&one.object, previous, rollout)
    }

    /// Whether there is nothing to apply.
    pub(super) fn is_empty(&self) -> bool {
        self.differences.is_empty()
    }

    /// Leaves out what was changed by hand.
    pub(super) fn keep(&mut self) {
        let mut kept_objects = Vec::new();
        for (at, one) in self.differences.iter_mut().enumerate() {
            kept_objects.extend((!one.by_hand.is_empty()).then_some(at));
            let kept = one
                .by_hand
                .iter()
                .map(|by_hand| format!("{}: {by_hand}", one.object));
            self.kept.extend(kept);
            one.keep();
        }
        self.keep_used_by(kept_objects);
        self.project();
        self.differences.retain(Difference::is_some);
    }

    /// Leaves out the deletions of what these differences use, directly or not.
    fn keep_used_by(&mut self, mut users: Vec<usize>) {
        let deletions = self.differences.iter().enumerate();
        let mut deletions: BTreeMap<ObjectId, usize> = deletions
            .filter(|(_, one)| one.now.is_some() && one.then.is_none())
            .map(|(at, one)| (one.object.clone(), at))
            .collect();
        while let Some(at) = users.pop() {
            let user = self.differences[at].object.clone();
            let Some(value) = &self.differences[at].then else {
                continue;
            };
            for used in used_by(&user, value) {
                let Some(at) = deletions.remove(&used) else {
                    continue;
                };
                let one = &mut self.differences[at];
                one.then = one.now.as_ref().map(|held| held.value.clone());
                self.kept.push(format!("{used}: used by {user}"));
                users.push(at);
            }
        }
    }

    /// The failure to be had when something was changed by hand.
    pub(super) fn conflict(&self) -> Option<Failure> {
        let by_hand = self
            .differences
            .iter()
            .filter(|one| !one.by_hand.is_empty());
        let objects = match by_hand.clone().count() {
            0 => return None,
            1 => "1 object was".to_owned(),
            n => format!("{n} objects were"),
        };
        // A missing file has no version, so a change before the export looks like one after it.
        let prunes = by_hand.clone().any(|one| one.path.is_none());
        let when = if prunes { "" } else { " since the export" };
        let text = format!(
            "{objects} changed manually{when}, in conflict with the files; nothing was applied"
        );
        let mut failure = Failure::new(Exit::Conflict, text);
        for one in by_hand.take(SHOWN_MAX) {
            for by_hand in &one.by_hand {
                failure = failure.hint(format!("{}: {by_hand}", one.object));
            }
        }
        if prunes {
            failure = failure.hint(
                "--prune deletes only what apply wrote last. Delete other objects directly, \
                 for example with pennon flag delete, and apply again.",
            );
        }
        let failure = failure.hint(
            "Use --keep to keep these changes and apply the rest, or --force to overwrite them.",
        );
        // An export would bring back the files that were deleted.
        Some(match prunes {
            true => failure,
            false => failure.hint("To merge them into the files: pennon export."),
        })
    }

    pub(super) fn change_sets(&self) -> ChangeSets<'_> {
        ChangeSets::new(self.differences.iter().map(Difference::write).collect())
    }

    /// A refusal with the files in the place of numbers.
    pub(super) fn explained(&self, mut failure: Failure) -> Failure {
        let missing = failure.problem()["missing"].clone();
        let needs_it = |object: &ObjectId| match missing["kind"].as_str() {
            Some("flag") => object.stored_kind() == Kind::Policy && missing["key"] == object.key(),
            Some("environment") => {
                object.environment().map(|key| key.as_str()) == missing["key"].as_str()
            }
            _ => false,
        };
        let mut dependents = self.differences.iter().filter(|one| needs_it(&one.object));
        if let Some(path) = dependents.find_map(|one| one.path.as_ref()) {
            failure = failure.hint(format!("{} needs it.", path.display()));
        }
        failure.with_places(|pointer| {
            let pointer = pointer.strip_prefix('/')?;
            let (at, rest) = pointer.split_once('/').unwrap_or((pointer, ""));
            let one = self.differences.get(at.parse::<usize>().ok()?)?;
            let rest = rest.strip_prefix("value").unwrap_or(rest);
            Some(match &one.path {
                Some(path) if rest.is_empty() => path.display().to_string(),
                Some(path) => format!("{} {rest}", path.display()),
                None => one.object.to_string(),
            })
        })
    }

    /// Prints it.
    pub(super) fn show(&self, asking: &Asking) -> Result<(), Failure> {
        let terminal = &asking.terminal;
        if !terminal.is_table() {
            let objects = Vec::from_iter(self.differences.iter().map(|one| self.json(one)));
            let rest =
                json!({"same": self.same, "without_file": self.only_there, "kept": self.kept});
            return terminal.list("objects", &objects, &rest);
        }
        for kept in &self.kept {
            let kept = format!("{} {}", terminal.paint("keep", Paint::Warn), shown(kept));
            terminal.line(kept)?;
        }
        for (n, one) in self.differences.iter().enumerate() {
            // By hand is never too much to say.
            if n >= SHOWN_MAX && one.by_hand.is_empty() {
                terminal.line(format!("… and {} more", self.differences.len() - n))?;
                break;
            }
            let (op, paint) = match one.op() {
                "create" => ("create", Paint::Good),
                "delete" => ("delete", Paint::Bad),
                op => (op, Paint::Bold),
            };
            let object = shown(&one.object.to_string());
            terminal.line(format!("{} {object}", terminal.paint(op, paint)))?;
            let when = match one.path {
                Some(_) => "since the export",
                None => "last",
            };
            for by_hand in &one.by_hand {
                let text = format!("  {when} {}", shown(&by_hand.to_string()));
                terminal.line(terminal.paint(text, Paint::Warn))?;
            }
            if let [Some(now), Some(then)] = one.values() {
                print_lines(terminal, "  ", &differ::lines(Some(&now), Some(&then)))?;
            }
        }
        for one in &self.differences {
            for warning in self.warnings(one) {
                let label = terminal.paint("warning:", Paint::Warn);
                terminal.line(format!(
                    "{label} {}: {}",
                    shown(&one.object.to_string()),
                    describe(&warning)
                ))?;
            }
        }
        let only_there = match self.only_there {
            0 => String::new(),
            n => format!("; {n} without a file (--prune deletes them)"),
        };
        let same = format!("{} unchanged{only_there}", self.same);
        if self.differences.is_empty() {
            let word = if self.kept.is_empty() {
                "no differences"
            } else {
                "nothing to apply"
            };
            return terminal.line(format!("{word}: {same}"));
        }
        let counts = ["create", "change", "delete"].map(|op| {
            let count = self.differences.iter().filter(|one| one.op() == op).count();
            format!("{count} to {op}")
        });
        terminal.line(format!("{}; {same}", counts.join(", ")))
    }

    fn json(&self, one: &Difference) -> Compact {
        let mut line = json!(named(&one.object));
        line["op"] = one.op().into();
        line["file"] = json!(one.path);
        line["version"] = json!(one.now.as_ref().map(|held| held.version));
        let [now, then] = one.values();
        line["changes"] = differ::pointers(now.as_ref(), then.as_ref()).into();
        let by_hand = one.by_hand.iter();
        let by_hand = by_hand.map(|by| json!({"fields": by.fields, "change": by.change}));
        line["by_hand"] = by_hand.collect();
        line["warnings"] = json!(self.warnings(one));
        line.into()
    }
}

/// A value with the import record that the cluster has.
fn with_record(value: &Compact, held: &Held) -> Compact {
    let mut value = value.value();
    keep_record(&mut value, &held.value.value());
    value.into()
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
    fn values(&self) -> [Option<Value>; 2] {
        let now = self.now.as_ref().map(|held| &held.value);
        [now, self.then.as_ref()].map(|side| side.map(Compact::value))
    }

    fn is_some(&self) -> bool {
        self.now.as_ref().map(|held| &held.value) != self.then.as_ref()
    }

    fn write(&self) -> Write<'_> {
        Write {
            object: &self.object,
            version: self.now.as_ref().map_or(0, |held| held.version),
            before: self.now.as_ref().map(|held| held.value.clone()),
            after: self.then.clone(),
        }
    }

    async fn find_by_hand(&mut self, asking: &Asking) -> Result<(), Failure> {
        let version = self.now.as_ref().map(|held| held.version);
        if version == Some(self.since) {
            return Ok(());
        }
        let past = Past::of(asking, &self.object, self.since).await?;
        self.compare_with(past);
        Ok(())
    }

    fn compare_with(&mut self, mut past: Past) {
        match (&self.now, past.changes.first()) {
            // It was written after it was read.
            (Some(held), Some((newest, _))) if newest.version.get() > held.version => {
                self.now = newest.value.as_ref().map(|value| Held {
                    version: newest.version.get(),
                    value: Compact::of(value),
                });
            }
            (Some(held), Some((newest, _))) if newest.version.get() == held.version => {}
            // The history is from a node that lags behind.
            (Some(_), _) => past = Past::default(),
            (None, _) => {}
        }
        let [now, then] = self.values();
        self.by_hand = by_hand(now.as_ref(), then.as_ref(), &past);
        self.keep_newer_record();
    }

    /// An import record that was written since the export is no manual change. It stays.
    fn keep_newer_record(&mut self) {
        let (Some(now), Some(then)) = (&self.now, &mut self.then) else {
            return;
        };
        self.by_hand.retain_mut(|by_hand| {
            let Some(at) = by_hand.fields.iter().position(|field| field == IMPORTED) else {
                return true;
            };
            *then = with_record(then, now);
            by_hand.fields.remove(at);
            !by_hand.fields.is_empty()
        });
    }

    /// Takes over from the cluster what was changed there by hand.
    fn keep(&mut self) {
        if self.by_hand.is_empty() {
            return;
        }
        self.then = match self.values() {
            [Some(Value::Object(now)), Some(Value::Object(mut then))] => {
                let fields = self.by_hand.iter().flat_map(|by_hand| &by_hand.fields);
                for field in fields {
                    match now.get(field) {
                        Some(value) => then.insert(field.clone(), value.clone()),
                        None => then.shift_remove(field),
                    };
                }
                Some(Value::Object(then).into())
            }
            [now, _] => now.map(Compact::from),
        };
        self.by_hand.clear();
    }
}

/// The fields that are to be changed and were last changed by hand.
pub(super) fn by_hand(now: Option<&Value>, then: Option<&Value>, past: &Past) -> Vec<ByHand> {
    if now.is_none() || then.is_none() {
        // It is gone, or would be: whoever had it last.
        return match past.changes.first() {
            Some((last, _)) if is_applied(&last.origin) => Vec::new(),
            None if past.is_whole => Vec::new(),
            last => vec![ByHand {
                fields: Vec::new(),
                change: last.map(|(_, json)| json.clone()).unwrap_or_default(),
            }],
        };
    }
    let mut open = differing(now, then);
    let mut found = Vec::new();
    for (change, json) in &past.changes {
        let touched = match &change.before {
            // What it replaced is not kept any more, and so nobody knows what came from files.
            Replaced::NotRetained if is_applied(&change.origin) => BTreeSet::new(),
            Replaced::NotRetained => open.clone(),
            before => differing(before.value(), change.value.as_ref()),
        };
        let (fields, rest) = open.into_iter().partition(|field| touched.contains(field));
        open = rest;
        let fields: BTreeSet<String> = fields;
        if !fields.is_empty() && !is_applied(&change.origin) {
            found.push(ByHand {
                fields: fields.into_iter().collect(),
                change: json.clone(),
            });
        }
    }
    if !open.is_empty() && !past.is_whole {
        found.push(ByHand {
            fields: open.into_iter().collect(),
            change: Value::Null,
        });
    }
    found
}

/// The fields in which two values differ.
pub(super) fn differing(one: Option<&Value>, other: Option<&Value>) -> BTreeSet<String> {
    let none = Map::new();
    let [one, other] = [one, other].map(|value| value.and_then(Value::as_object).unwrap_or(&none));
    let names = one.keys().chain(other.keys());
    let differ = names.filter(|name| one.get(*name) != other.get(*name));
    differ.cloned().collect()
}

impl std::fmt::Display for ByHand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match decode(&self.change) {
            Err(_) => f.write_str("changed by an unknown actor (history no longer retained)")?,
            Ok(change) => f.write_str(&who(&change))?,
        }
        match self.fields.is_empty() {
            true => Ok(()),
            false => write!(f, " ({})", self.fields.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(version: u64, reason: &str, before: Value, value: Value) -> Value {
        json!({"version": version, "op": "put", "reason": reason, "updated_at": "t", "updated_by": "ana", "before": before, "value": value})
    }

    fn whole(changes: &[Value]) -> Past {
        Past {
            changes: changes
                .iter()
                .map(|json| (decode(json).unwrap(), json.clone()))
                .collect(),
            is_whole: true,
            began_as: None,
        }
    }

    fn fields(found: &[ByHand]) -> Vec<&str> {
        let fields = found.iter().flat_map(|one| &one.fields);
        fields.map(String::as_str).collect()
    }

    #[test]
    fn a_kill_switch_between_reading_and_comparing_keeps_only_its_own_field() {
        let value = |enabled: bool, rules: u64| json!({"enabled": enabled, "rules": rules});
        let mut difference = Difference {
            object: ObjectId::policy("e".parse().unwrap(), "f"),
            path: None,
            now: Some(Held {
                version: 9,
                value: value(true, 1).into(),
            }),
            then: Some(value(true, 2).into()),
            since: 0,
            by_hand: Vec::new(),
        };
        let off = change(10, "incident 42", value(true, 1), value(false, 1));
        difference.compare_with(whole(&[off]));
        assert_eq!(fields(&difference.by_hand), ["enabled"]);
        difference.keep();
        let write = difference.write();
        assert_eq!(write.version, 10);
        assert_eq!(write.after.unwrap().value(), value(false, 2));
    }

    #[test]
    fn a_switch_stays_by_hand_when_files_change_another_field() {
        let value = |enabled: bool, rules: u64| json!({"enabled": enabled, "rules": rules});
        let off = change(10, "incident 42", value(true, 1), value(false, 1));
        let rule = change(
            12,
            "applied from files: x",
            value(false, 1),
            value(false, 2),
        );
        let past = whole(&[rule.clone(), off.clone()]);
        let (now, then) = (value(false, 2), value(true, 3));
        let found = by_hand(Some(&now), Some(&then), &past);
        assert_eq!(fields(&found), ["enabled"]);
        assert_eq!(found[0].change, off);
        // It was undone from files, on purpose.
        let undone = change(13, "applied from files", value(false, 2), value(true, 2));
        let past = whole(&[undone, rule.clone(), off.clone()]);
        assert_eq!(
            by_hand(Some(&value(true, 2)), Some(&value(false, 2)), &past),
            []
        );
        // It was off and on again: nobody's change is in the way of a new rule.
        let on = change(11, "", value(false, 1), value(true, 1));
        assert_eq!(
            by_hand(
                Some(&value(true, 1)),
                Some(&value(true, 2)),
                &whole(&[on, off])
            ),
            []
        );
    }

    #[test]
    fn what_is_not_kept_any_more_counts_as_done_by_hand() {
        let (now, then) = (json!({"a": 1, "b": 1}), json!({"a": 2, "b": 2}));
        let mut newest = change(
            9,
            "applied from files",
            json!({"a": 0, "b": 1}),
            now.clone(),
        );
        let mut past = whole(std::slice::from_ref(&newest));
        assert_eq!(by_hand(Some(&now), Some(&then), &past), []);
        past.is_whole = false;
        assert_eq!(fields(&by_hand(Some(&now), Some(&then), &past)), ["b"]);
        assert_eq!(
            fields(&by_hand(Some(&now), Some(&then), &Past::default())),
            ["a", "b"]
        );
        newest.as_object_mut().unwrap().remove("before");
        past.changes = whole(std::slice::from_ref(&newest)).changes;
        let found = by_hand(Some(&now), Some(&then), &past);
        assert_eq!(
            fields(&found),
            ["a", "b"],
            "what was before it may have been by hand"
        );
        newest["reason"] = "applied from filesystem".into();
        assert_eq!(
            fields(&by_hand(Some(&now), Some(&then), &whole(&[newest]))),
            ["a", "b"]
        );
        // The same for what is gone.
        assert_eq!(by_hand(None, Some(&then), &Past::default()).len(), 1);
        assert_eq!(by_hand(None, Some(&then), &whole(&[])), []);
    }

    #[test]
    fn to_keep_is_to_take_over_those_fields_alone() {
        let mut one = Difference {
            object: ObjectId::flag("a"),
            path: None,
            since: 0,
            now: Some(Held {
                version: 3,
                value: json!({"enabled": false, "rules": 1, "note": "x"}).into(),
            }),
            then: Some(json!({"enabled": true, "rules": 2, "targets": 1}).into()),
            by_hand: vec![ByHand {
                fields: vec!["enabled".into(), "targets".into()],
                change: Value::Null,
            }],
        };
        one.keep();
        assert_eq!(one.then, Some(json!({"enabled": false, "rules": 2}).into()));
        assert!(one.is_some());
    }
}
