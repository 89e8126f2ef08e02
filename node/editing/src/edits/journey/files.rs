//! Seeded commits to a policy's file, applied with `--keep` while people edit the same policy by hand.
//!
//! A committed edit is served, or named with a real conflict.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Document, Policy};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::AppliedFile;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::world::{FLAG, World, policy_id, put};
use super::{Step, Story, rule};
use crate::edits::files::{Merged, Past, Records, spare};
use crate::edits::targeting::Edit;
use crate::{edits::list, stored};

const SEEDS: u64 = 200;
const MOVES: usize = 25;
pub(super) const ENVIRONMENT: &str = "production";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Commit {
    Add(Value),
    Remove(Value),
    Set(&'static str, Value),
}

impl Commit {
    fn field(&self) -> &'static str {
        match self {
            Self::Add(_) | Self::Remove(_) => "rules",
            Self::Set(field, _) => field,
        }
    }

    fn is_in(&self, policy: &Value) -> bool {
        match self {
            Self::Add(rule) => list(&policy["rules"]).contains(rule),
            Self::Remove(rule) => !list(&policy["rules"]).contains(rule),
            Self::Set(field, value) => policy[field] == *value,
        }
    }
}

/// The file of the policy.
#[derive(Clone)]
pub(super) struct Repository {
    file: Value,
    exported: Value,
    version: u64,
    commits: usize,
}

impl Repository {
    pub(super) fn export(world: &World) -> Self {
        let object = policy_id(ENVIRONMENT);
        let file = stored::value(&world.machine, &object);
        let record = world
            .machine
            .kill_switch(&object)
            .map(|record| record.version);
        let version = world
            .machine
            .object(&object)
            .map(|found| found.version.get());
        Self {
            exported: file.clone(),
            file,
            version: version.max(record).unwrap_or(0),
            commits: 0,
        }
    }

    /// Makes one edit. Returns `None` if there is no file.
    pub(super) fn commit(&mut self, random: &mut StdRng) -> Option<Commit> {
        let mut rules = self
            .file
            .as_object()
            .map(|_| list(&self.file["rules"]).to_vec())?;
        self.commits += 1;
        let commit = match random.random_range(0..6) {
            0 => Commit::Set("enabled", json!(self.file["enabled"] != true)),
            1 => {
                let variant = if self.file["default"]["variant"] == "on" {
                    "off"
                } else {
                    "on"
                };
                Commit::Set("default", json!({"variant": variant}))
            }
            2 | 3 if !rules.is_empty() => {
                Commit::Remove(rules.remove(random.random_range(0..rules.len())))
            }
            _ => {
                let when = json!([{"attribute": "plan", "op": "in", "values": [format!("{}-{}", self.version, self.commits)]}]);
                let rule = json!({"when": when, "serve": {"variant": "on"}});
                rules.insert(random.random_range(0..=rules.len()), rule.clone());
                Commit::Add(rule)
            }
        };
        match &commit {
            Commit::Set(field, value) => self.file[field] = value.clone(),
            _ => self.file["rules"] = rules.into(),
        }
        Some(commit)
    }

    fn records<'a>(&self, world: &World, object: &'a ObjectId) -> Records<'a> {
        Records {
            directory: None,
            cluster: "journey",
            object,
            version: self.version,
            own: world.machine.applied_file(AppliedFile::SHARED, object),
            inherited: None,
            was: None,
        }
    }

    fn past(&self, world: &World) -> Past {
        let object = policy_id(ENVIRONMENT);
        let current = world.machine.object(&object).map(|found| &*found.value);
        Past {
            applier: self.records(world, &object).applier(current),
            changes: world.lines(&policy_id(ENVIRONMENT), self.version),
            is_whole: true,
            began_as: Some(self.exported.clone()).filter(|value| !value.is_null()),
            began_like: None,
            off_variant: None,
        }
    }

    fn merge(&self, world: &World) -> Merged {
        let object = policy_id(ENVIRONMENT);
        let current = stored::value(&world.machine, &object);
        let mut merged = self.past(world).merge(&object, &self.file, true, &current);
        if let Some(record) = world
            .machine
            .kill_switch(&object)
            .filter(|record| record.version > self.version)
        {
            let flag = stored::value(&world.machine, &ObjectId::flag(FLAG));
            spare(&record, &mut Merged::unchanged(flag), &mut merged);
        }
        merged
    }

    /// Writes as `apply` does. Returns `None` if the leader refuses.
    fn write(&self, world: &mut World, value: &Value, base: Option<u64>) -> Option<()> {
        let object = policy_id(ENVIRONMENT);
        let current = stored::value(&world.machine, &object);
        if value.is_null() {
            return None;
        }
        let text = value.to_string();
        let written = (*value != current).then_some(Some(&*text));
        let stored = world.machine.object(&object);
        let stored = stored.map(|found| (found.version.get(), &*found.value));
        let file = self.file.to_string();
        let records = self.records(world, &object);
        let record = records.changes(Some(&file), stored, written).pop()?;
        let id = AppliedFile::id(AppliedFile::SHARED, &object);
        let mut writes = vec![put(id, record.value?)];
        writes.extend(written.map(|_| put(object, value)));
        let done = world.commit_with(writes, |origin| {
            origin.set_from_files(true);
            origin.base = base;
        });
        done.map(drop)
    }

    pub(super) fn apply(&self, world: &mut World, is_forced: bool) -> Option<()> {
        match is_forced {
            true => self.write(world, &self.file, Some(self.version)),
            false => self.write(world, &self.merge(world).value, Some(self.version)),
        }
    }
}

/// What people did by hand since the export.
#[derive(Default)]
struct ByHand {
    /// Adding a rule conflicts with nothing, so it is not here.
    fields: BTreeSet<&'static str>,
    rules: Vec<Value>,
}

impl ByHand {
    fn edit(&mut self, world: &mut World, random: &mut StdRng) -> Step {
        let country = &format!("C{}", world.machine.next_version());
        let (step, field) = match random.random_range(0..6) {
            0 => (Step::Switch(random.random()), Some("enabled")),
            1 => (Step::Edit(super::percentage(10.0, None)), Some("default")),
            2 => (Step::Edit(Edit::RemoveRule("1".into())), Some("rules")),
            _ => (Step::Edit(rule(country, "off", None)), None),
        };
        let rules = |world: &World| {
            list(&stored::value(&world.machine, &policy_id(ENVIRONMENT))["rules"]).to_vec()
        };
        let before = rules(world);
        world.take(ENVIRONMENT, &step);
        let after = rules(world);
        self.fields.extend(field);
        self.rules.retain(|rule| after.contains(rule));
        self.rules
            .extend(after.into_iter().filter(|rule| !before.contains(rule)));
        step
    }
}

/// `tamper` changes each result of the merge. Returns the counts of edits that landed beside manual changes, and of conflicts.
fn run(seeds: u64, tamper: fn(&mut Merged)) -> [usize; 2] {
    let mut counts = [0; 2];
    for seed in 0..seeds {
        let (mut random, mut world) = (StdRng::seed_from_u64(seed), World::new());
        let mut story = Story(format!("seed {seed}"));
        world.take(ENVIRONMENT, &Step::Switch(true)).unwrap();
        let (mut repository, mut by_hand) = (Repository::export(&world), ByHand::default());
        for _ in 0..MOVES {
            if random.random_ratio(1, 3) {
                story.0 += &format!("\nby hand: {:?}", by_hand.edit(&mut world, &mut random));
                continue;
            }
            let commit = repository.commit(&mut random).unwrap();
            let mut merged = repository.merge(&world);
            tamper(&mut merged);
            story.0 += &format!(
                "\ncommit: {commit:?} gives {:?}",
                Vec::from_iter(
                    merged
                        .kept
                        .iter()
                        .map(|kept| (&kept.fields, kept.is_conflict))
                )
            );
            repository.write(&mut world, &merged.value, Some(repository.version));
            let served = stored::value(&world.machine, &policy_id(ENVIRONMENT));
            Policy::from_json(&served).unwrap();
            assert!(
                by_hand
                    .rules
                    .iter()
                    .all(|rule| list(&served["rules"]).contains(rule)),
                "a manual rule was overwritten"
            );
            if commit.is_in(&served) {
                counts[0] += usize::from(!merged.kept.is_empty());
            } else {
                let field = commit.field();
                let is_named = merged
                    .kept
                    .iter()
                    .any(|kept| kept.is_conflict && kept.fields.iter().any(|one| one == field));
                assert!(is_named, "a committed edit was dropped in silence");
                let has_record = world
                    .machine
                    .object(&policy_id(ENVIRONMENT).sibling(Kind::KillSwitch))
                    .is_some();
                assert!(
                    by_hand.fields.contains(field) || field == "enabled" && has_record,
                    "the conflict is not real"
                );
                counts[1] += 1;
            }
            if merged.has_conflict() || random.random_ratio(1, 20) {
                story.0 += "\nexport";
                (repository, by_hand) = (Repository::export(&world), ByHand::default());
            }
        }
    }
    counts
}

#[test]
fn a_few_committed_edits_are_served_or_named_with_a_real_conflict() {
    let counts = run(SEEDS / 10, |_| {});
    assert!(counts.iter().sum::<usize>() > 0, "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn a_committed_edit_is_served_or_named_with_a_real_conflict() {
    let counts = run(SEEDS, |_| {});
    assert!(counts.iter().all(|count| *count >= 30), "{counts:?}");
}

#[test]
#[should_panic(expected = "dropped in silence")]
fn a_merge_that_keeps_whole_fields_is_seen() {
    run(SEEDS, |merged| {
        for field in merged.kept.iter().flat_map(|kept| &kept.fields) {
            if !merged.current[field].is_null() {
                merged.value[field] = merged.current[field].clone();
            }
        }
    });
}
