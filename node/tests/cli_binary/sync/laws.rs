//! Searches seeded sequences for a violation of the laws in "Flags in git" of `docs/reference/guarantees.md`.
//!
//! The oracle never calls the merge. It splits each value into parts, remembers what each directory said last, and compares
//! part by part. `PENNON_SEED` is the first seed, and `PENNON_RUNS` their number.

use std::collections::{BTreeMap, BTreeSet};

use pennon_raft_store::command::{Kind, ObjectId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::{binary::Binary, memory::Memory};

const STEPS: usize = 30;
pub(super) const PROJECT: &str = "shop";

/// The flags, and the policies in `prod`. Each has the version that a current file would name.
pub(super) type Objects = BTreeMap<ObjectId, (u64, Value)>;
type Parts = BTreeMap<String, Value>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    pub(super) prunes: bool,
    pub(super) has_project: bool,
    pub(super) requests_approval: bool,
    /// Whether `prod` requires an approval for this run, and nobody gives it.
    pub(super) is_gated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ended {
    Written,
    Conflict,
    Invalid,
    /// It lacks an approval, or its request is rejected.
    Held,
}

pub(super) trait System {
    fn objects(&self) -> Objects;
    /// By policy, also of a deleted one.
    fn kill_switches(&self) -> BTreeMap<ObjectId, u64>;
    fn version(&self) -> u64;
    /// Null deletes.
    fn write(&mut self, values: Vec<(ObjectId, Value)>);
    fn switch(&mut self, policy: &ObjectId, is_on: bool);
    /// It may be refused.
    fn start_rollout(&mut self, policy: &ObjectId);
    fn sync(&mut self, name: &str, files: &Objects, options: Options) -> Ended;
    /// Approves and applies the request of the last sync, if it made one.
    fn approve(&mut self);
    fn export(&mut self, name: &str, files: &Objects) -> Objects;
    /// Gives a directory a new name in the cluster. Its later runs name the former one.
    fn rename(&mut self, name: &str);
    fn trim_history(&mut self);
    fn back_up(&mut self);
    fn restore(&mut self);
}

/// How often each directory was renamed.
#[derive(Default)]
pub(super) struct Renames(BTreeMap<String, usize>);

impl Renames {
    pub(super) fn add(&mut self, name: &str) {
        *self.0.entry(name.into()).or_default() += 1;
    }

    /// The directory's name in the cluster, and its former one.
    pub(super) fn names(&self, name: &str) -> (String, Option<String>) {
        let count = self.0.get(name).copied().unwrap_or(0);
        let former = count.checked_sub(1).map(|before| format!("{name}{before}"));
        (format!("{name}{count}"), former)
    }
}

pub(super) fn policy_of(key: &str) -> ObjectId {
    ObjectId::policy("prod".parse().unwrap(), key)
}

/// Such a policy is deleted with its file: a killed feature can be retired.
fn is_only_turned_off(base: &Parts, current: &Parts) -> bool {
    let mut off = base.clone();
    off.insert("enabled".into(), false.into());
    off == *current
}

fn parts(value: &Value) -> Parts {
    let mut parts = Parts::new();
    for (name, value) in value.as_object().unwrap() {
        let items = value.as_array().into_iter().flatten();
        match name.as_str() {
            "rules" => {
                parts.extend(items.map(|rule| (format!("rule {}", rule["id"]), rule.clone())))
            }
            "targets" => parts.extend(items.flat_map(|target| {
                let keys = target["subjects"].as_array().unwrap().iter();
                keys.map(|key| (format!("target {key}"), target["variant"].clone()))
            })),
            _ => parts.extend([(name.clone(), value.clone())]),
        }
    }
    parts
}

fn all_parts(objects: &Objects) -> BTreeMap<ObjectId, Parts> {
    objects
        .iter()
        .map(|(id, (_, value))| (id.clone(), parts(value)))
        .collect()
}

/// `Err` on a conflict: base, file and cluster all differ.
fn choose<T: PartialEq>(base: T, file: T, cluster: T) -> Result<T, Ended> {
    match () {
        () if file == base || file == cluster => Ok(cluster),
        () if cluster == base => Ok(file),
        () => Err(Ended::Conflict),
    }
}

#[derive(Clone, Default)]
struct Directory {
    files: Objects,
    /// The trees of earlier runs.
    commits: Vec<Objects>,
    /// The last tree that was applied in full.
    applied: Objects,
    /// What it said last about the objects that it owns, and the highest version that each file has named.
    said: BTreeMap<ObjectId, Parts>,
    versions: BTreeMap<ObjectId, u64>,
    /// What it said last about the objects that it has left to another directory.
    released: BTreeMap<ObjectId, Parts>,
    /// An export that no run has applied yet.
    exported: Option<Objects>,
    /// What a restore has left of the objects whose exported changes it took back. `None` if it deleted one.
    rewound: BTreeMap<ObjectId, Option<Parts>>,
    /// The policies that a refused run has turned off since that export.
    disabled_since_export: BTreeSet<ObjectId>,
    /// The edits that wait, each with the number of the first run that had it. `None` after a restore.
    tried: Option<BTreeMap<ObjectId, (Value, usize)>>,
    /// Whether it was renamed, and no run has moved all of its records yet.
    is_renamed: bool,
}

impl Directory {
    fn exported_parts(&self) -> BTreeMap<ObjectId, Parts> {
        let mut all = all_parts(self.exported.as_ref().unwrap_or(&Objects::new()));
        for id in &self.disabled_since_export {
            if let Some(parts) = all.get_mut(id) {
                parts.insert("enabled".into(), false.into());
            }
        }
        all
    }

    /// What an edit of a file is measured against, and the version that the file knows.
    fn base<'a>(
        &'a self,
        id: &ObjectId,
        exported: &'a BTreeMap<ObjectId, Parts>,
        cluster: &Objects,
    ) -> (Option<&'a Parts>, u64) {
        let known = self.versions.get(id).copied().unwrap_or(0);
        let version = self.files.get(id).map_or(known, |(version, _)| *version);
        let released = self.released.get(id).filter(|_| cluster.contains_key(id));
        let base = match (exported.get(id), self.rewound.get(id)) {
            (Some(_), Some(restored)) if version > known => restored.as_ref(),
            (Some(exported), None) if version > known => Some(exported),
            _ => self.said.get(id).or(released),
        };
        (base, version)
    }
}

struct Search<S> {
    system: S,
    random: StdRng,
    directories: BTreeMap<&'static str, Directory>,
    /// The version of the backup, and the directories as they were then.
    backed_up: Option<(u64, BTreeMap<&'static str, Directory>)>,
    backed_up_objects: Objects,
    /// The objects that a run has deleted last.
    pruned: BTreeSet<ObjectId>,
    has_preview: bool,
    flags: usize,
    log: Vec<String>,
    counts: BTreeMap<Ended, usize>,
}

type Broken = Result<(), String>;

fn require(holds: bool, law: impl FnOnce() -> String) -> Broken {
    if holds { Ok(()) } else { Err(law()) }
}

impl<S: System> Search<S> {
    fn new_flag(&mut self) -> Vec<(ObjectId, Value)> {
        self.flags += 1;
        let key = format!("f{}", self.flags);
        let mut flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "server_only": true});
        if self.flags.is_multiple_of(2) {
            flag["project"] = PROJECT.into();
        }
        let policy = json!({"enabled": true, "default": {"variant": "off"}});
        vec![
            (ObjectId::flag(key.as_str()), flag),
            (policy_of(&key), policy),
        ]
    }

    /// Changes one part, of few, so that both sides often meet.
    fn edit(&mut self, object: &ObjectId, value: &mut Value) {
        let variant = *["on", "off"].choose(&mut self.random).unwrap();
        let name = *["a", "b", "c"].choose(&mut self.random).unwrap();
        if object.kind() == Kind::Flag {
            value["description"] = name.into();
            return;
        }
        let list = |field: &str| value[field].as_array().cloned().unwrap_or_default();
        let (field, edited) = match self.random.random_range(0..7) {
            0 => ("enabled", json!(value["enabled"] != true)),
            1 => ("default", json!({"variant": variant})),
            2 => {
                let mut targets = list("targets");
                for target in &mut targets {
                    target["subjects"]
                        .as_array_mut()
                        .unwrap()
                        .retain(|key| key != name);
                }
                targets.retain(|target| target["subjects"] != json!([]));
                match targets
                    .iter_mut()
                    .find(|target| target["variant"] == variant)
                {
                    _ if name == "c" && variant == "off" => {}
                    Some(target) => target["subjects"].as_array_mut().unwrap().push(name.into()),
                    None => targets.push(json!({"variant": variant, "subjects": [name]})),
                }
                ("targets", targets.into())
            }
            kind => {
                let mut rules = list("rules");
                let when = json!([{"attribute": name, "op": "in", "values": ["x"]}]);
                let rule = json!({"id": name, "when": when, "serve": {"variant": variant}});
                match rules.iter().position(|rule| rule["id"] == name) {
                    Some(at) if kind == 3 => rules[at] = rule,
                    Some(at) => drop(rules.remove(at)),
                    // Each id has its place, because the oracle has no part for the order.
                    None => rules.insert(
                        rules.partition_point(|rule| rule["id"].as_str() < Some(name)),
                        rule,
                    ),
                }
                ("rules", rules.into())
            }
        };
        value[field] = edited;
        value
            .as_object_mut()
            .unwrap()
            .retain(|_, value| *value != json!([]));
    }

    fn pick(&mut self, objects: &Objects, kind: Option<Kind>) -> Option<(ObjectId, Value)> {
        let kind = kind.unwrap_or(if self.random.random_ratio(1, 5) {
            Kind::Flag
        } else {
            Kind::Policy
        });
        let all = objects.iter().filter(|(id, _)| id.kind() == kind);
        all.choose(&mut self.random)
            .map(|(id, (_, value))| (id.clone(), value.clone()))
    }

    fn commit(&mut self, name: &'static str) {
        let mut files = self.directories[name].files.clone();
        match self.random.random_range(0..10) {
            0 => files.extend(
                self.new_flag()
                    .into_iter()
                    .map(|(id, value)| (id, (0, value))),
            ),
            1 if files.len() > 4 => {
                let (flag, _) = self.pick(&files, Some(Kind::Flag)).unwrap();
                files.retain(|id, _| id.key() != flag.key());
            }
            // A revert, or a job for an older commit.
            2 => {
                let directory = self.directories.get_mut(name).unwrap();
                files = directory.commits.choose(&mut self.random).unwrap().clone();
                directory.exported = None;
            }
            _ => {
                if let Some((id, mut value)) = self.pick(&files, None) {
                    self.edit(&id, &mut value);
                    files.get_mut(&id).unwrap().1 = value;
                }
            }
        }
        self.log.push(format!(
            "commit in {name}: {}",
            difference(&self.directories[name].files, &files)
        ));
        self.directories.get_mut(name).unwrap().files = files;
    }

    fn by_hand(&mut self) {
        let objects = self.system.objects();
        let Some((policy, _)) = self.pick(&objects, Some(Kind::Policy)) else {
            return;
        };
        let in_preview = |key: &str| ObjectId::policy("pr".parse().unwrap(), key);
        match self.random.random_range(0..14) {
            0 => {
                let values = self.new_flag();
                self.system.write(values);
            }
            1 if objects.len() > 4 => {
                let flag = ObjectId::flag(policy.key());
                self.system
                    .write(vec![(policy, Value::Null), (flag, Value::Null)]);
            }
            2 | 3 => self.system.switch(&policy, false),
            4 => self.system.switch(&policy, true),
            5 => self.system.start_rollout(&policy),
            6 => {
                let mut values = vec![(
                    in_preview(policy.key()),
                    json!({"enabled": true, "default": {"variant": "on"}}),
                )];
                if !std::mem::replace(&mut self.has_preview, true) {
                    values.push((ObjectId::environment_object("pr"), json!({"preview": true})));
                }
                self.system.write(values);
                self.system.switch(&in_preview(policy.key()), false);
            }
            _ => {
                let (id, mut value) = self.pick(&objects, None).unwrap();
                self.edit(&id, &mut value);
                self.system.write(vec![(id, value)]);
            }
        }
        let now = self.system.objects();
        self.pruned.retain(|id| !now.contains_key(id));
        self.log.push(format!(
            "by hand: {}",
            difference(&objects, &self.system.objects())
        ));
    }

    fn is_selected(&self, id: &ObjectId, options: Options) -> bool {
        !options.has_project || id.key()[1..].parse::<usize>().unwrap().is_multiple_of(2)
    }

    /// The cluster after a run, or why the run must be refused.
    fn expected(
        &self,
        name: &str,
        options: Options,
        cluster: &Objects,
    ) -> Result<BTreeMap<ObjectId, Parts>, Ended> {
        let directory = &self.directories[name];
        let (files, mut expected) = (all_parts(&directory.files), all_parts(cluster));
        let exported = directory.exported_parts();
        let kill_switches = self.system.kill_switches();
        let ids = BTreeSet::from_iter(files.keys().chain(directory.said.keys()));
        for id in ids.into_iter().filter(|id| self.is_selected(id, options)) {
            let (base, version) = directory.base(id, &exported, cluster);
            let is_shared = self
                .directories
                .iter()
                .any(|(other, one)| *other != name && one.said.contains_key(id));
            let mut merged = match (files.get(id), expected.get(id)) {
                (None, _) if !options.prunes || is_shared => continue,
                (Some(file), Some(current)) => {
                    let base = base.cloned().unwrap_or_default();
                    let mut merged = Parts::new();
                    for part in base.keys().chain(file.keys()).chain(current.keys()) {
                        let value = choose(base.get(part), file.get(part), current.get(part))?;
                        merged.extend(value.map(|value| (part.clone(), value.clone())));
                    }
                    Some(merged)
                }
                (None, Some(current))
                    if base.is_some_and(|base| is_only_turned_off(base, current)) =>
                {
                    None
                }
                // It has moved here from a directory whose job came first.
                (Some(file), None)
                    if self.pruned.contains(id) && !directory.said.contains_key(id) =>
                {
                    Some(file.clone())
                }
                (file, current) => choose(base, file, current)?.cloned(),
            };
            let lifts = merged
                .as_ref()
                .is_some_and(|parts| parts.get("enabled") == Some(&true.into()));
            if lifts && kill_switches.get(id).is_some_and(|at| *at > version) {
                if cluster.contains_key(id) {
                    return Err(Ended::Conflict);
                }
                // A deleted flag comes back off.
                merged
                    .as_mut()
                    .unwrap()
                    .insert("enabled".into(), false.into());
            }
            match merged {
                Some(merged) => expected.insert(id.clone(), merged),
                None => expected.remove(id),
            };
        }
        let is_valid = expected
            .keys()
            .all(|id| expected.contains_key(&ObjectId::flag(id.key())));
        if is_valid {
            Ok(expected)
        } else {
            Err(Ended::Invalid)
        }
    }

    fn sync(&mut self, name: &'static str, mut options: Options) -> Result<Ended, String> {
        let before = self.system.objects();
        let files = self.directories[name].files.clone();
        options.has_project &= files.keys().any(|id| self.is_selected(id, options));
        let expected = self.expected(name, options, &before);
        let ended = self.system.sync(name, &files, options);
        self.log.push(format!("sync {name} {options:?}: {ended:?}"));
        *self.counts.entry(ended).or_default() += 1;
        let reason = expected.as_ref().err().copied().unwrap_or(Ended::Written);
        let reason = match ended == Ended::Conflict
            && (self.may_lift_block(name, &before) || self.has_replaced_twice(name, &before))
        {
            true => Ended::Conflict,
            false => reason,
        };
        let expected =
            expected.and_then(|parts| (reason == Ended::Written).then_some(parts).ok_or(reason));
        let is_held = ended == Ended::Held && options.is_gated && reason == Ended::Written;
        require(ended == reason || is_held, || {
            format!("law 4 or 5: expected {reason:?}")
        })?;
        let (Ok(mut expected), false) = (expected, is_held) else {
            self.check_disables(name, options, &before)?;
            return Ok(ended);
        };
        options.is_gated = false;
        options.requests_approval = false;
        self.system.approve();
        let after = all_parts(&self.system.objects());
        for (id, parts) in &mut expected {
            // A new default ends the rollout that was replacing the old one, as it does by hand.
            let is_replaced = before
                .get(id)
                .is_some_and(|(_, old)| old.get("default") != parts.get("default"));
            let is_gone = |part: &String| after.get(id).is_some_and(|now| !now.contains_key(part));
            parts.retain(|part, _| !(is_replaced && part.contains("rollout-") && is_gone(part)));
        }
        let mut ids = after.keys().chain(expected.keys());
        if let Some(id) = ids.find(|id| after.get(id) != expected.get(id)) {
            let [found, expected] = [&after, &expected].map(|all| json!(all.get(id)));
            return Err(format!(
                "law 1 or 2: the {id} is {found} instead of {expected}"
            ));
        }

        let version = self.system.version();
        let again = self.system.sync(name, &files, options);
        require(
            (again, self.system.version()) == (Ended::Written, version),
            || "law 6".into(),
        )?;

        self.pruned.retain(|id| !after.contains_key(id));
        self.pruned
            .extend(before.keys().filter(|id| !after.contains_key(id)).cloned());
        let mut directory = self.directories[name].clone();
        if let Some(tried) = &mut directory.tried {
            tried.retain(|id, _| !self.is_selected(id, options));
        }
        for (id, (version, value)) in files.iter().filter(|(id, _)| self.is_selected(id, options)) {
            directory.said.insert(id.clone(), parts(value));
            let known = directory.versions.entry(id.clone()).or_default();
            *known = (*known).max(*version);
        }
        let is_released = |id: &ObjectId| options.prunes || !after.contains_key(id);
        let gone = directory.said.extract_if(.., |id, _| {
            !files.contains_key(id) && self.is_selected(id, options) && is_released(id)
        });
        let gone = Vec::from_iter(gone);
        directory
            .released
            .retain(|id, _| !files.contains_key(id) || !self.is_selected(id, options));
        directory
            .released
            .extend(gone.into_iter().filter(|(id, _)| after.contains_key(id)));
        if !options.has_project {
            directory.commits.push(files.clone());
            directory.applied = files;
            directory.exported = None;
            directory.tried = Some(BTreeMap::new());
            directory.is_renamed = false;
        }
        self.directories.insert(name, directory);
        Ok(ended)
    }

    /// Whether a file begins with a rule that serves `on`, while only the cluster has one that serves `off`. That is a
    /// conflict if the first would overtake the second, which the parts do not tell.
    fn may_lift_block(&self, name: &str, cluster: &Objects) -> bool {
        self.directories[name].files.iter().any(|(id, (_, file))| {
            let Some((_, current)) = cluster.get(id) else {
                return false;
            };
            let own = file["rules"].as_array().cloned().unwrap_or_default();
            let mut others = current["rules"].as_array().into_iter().flatten();
            file["rules"][0]["serve"]["variant"] == "on"
                && current["rules"][0] != file["rules"][0]
                && others.any(|rule| rule["serve"]["variant"] == "off" && !own.contains(rule))
        })
    }

    /// Whether a file and the cluster have each put a rule of their own in the place of the same one. The merge takes
    /// that for two edits of one rule.
    fn has_replaced_twice(&self, name: &str, cluster: &Objects) -> bool {
        let directory = &self.directories[name];
        let exported = directory.exported_parts();
        let rules = |parts: &Parts| {
            BTreeSet::from_iter(
                parts
                    .keys()
                    .filter(|part| part.starts_with("rule "))
                    .cloned(),
            )
        };
        directory.files.iter().any(|(id, (_, file))| {
            let (Some(base), Some((_, current))) =
                (directory.base(id, &exported, cluster).0, cluster.get(id))
            else {
                return false;
            };
            let [base, file, current] = [base, &parts(file), &parts(current)].map(rules);
            base.iter()
                .any(|rule| !file.contains(rule) && !current.contains(rule))
                && !file.is_subset(&base)
                && !current.is_subset(&base)
        })
    }

    /// Law 3, for a run that did not apply its files. Whether another edit raises a flag is for the review to say, so
    /// this knows only the two ends: a disable alone goes ahead, and one that came with an enable waits.
    fn check_disables(&mut self, name: &'static str, options: Options, before: &Objects) -> Broken {
        let mut directory = self.directories[name].clone();
        let exported = directory.exported_parts();
        let [old, new] = [before, &self.system.objects()].map(all_parts);
        let is_on = |parts: Option<&Parts>| parts.is_some_and(|parts| parts["enabled"] == true);
        let run = self.log.len();
        let (mut disables, mut enables, mut others) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut tried = directory.tried.clone().unwrap_or_default();
        for (id, (_, value)) in &directory.files {
            if id.kind() != Kind::Policy || !self.is_selected(id, options) {
                continue;
            }
            let (file, (base, _)) = (parts(value), directory.base(id, &exported, before));
            let is_edit = |part: &String| {
                [base, old.get(id)]
                    .iter()
                    .all(|side| side.and_then(|side| side.get(part)) != file.get(part))
            };
            let is_moved = self.pruned.contains(id) && !directory.said.contains_key(id);
            if !file
                .keys()
                .chain(base.into_iter().flat_map(Parts::keys))
                .any(is_edit)
                && !is_moved
            {
                continue;
            }
            let (_, first) = match tried.get(id) {
                Some(earlier) if earlier.0 == *value => earlier.clone(),
                _ => (Value::Null, run),
            };
            tried.insert(id.clone(), (value.clone(), first));
            let is_switched = is_edit(&"enabled".to_owned());
            match (is_on(old.get(id)), is_on(Some(&file))) {
                (true, false) if is_switched && base.is_some() => {
                    disables.insert(id.clone(), first);
                }
                (false, true) if is_switched && old.contains_key(id) => enables.push(first),
                _ => others.push(first),
            }
        }
        let mut allowed = old.clone();
        for (id, first) in disables {
            let is_off = !is_on(new.get(&id));
            let came_with = |runs: &[usize]| runs.iter().any(|run| *run >= first);
            if directory.tried.is_some() {
                require(!(is_off && came_with(&enables)), || {
                    format!("law 3: the swap of the {id} is split")
                })?;
                require(is_off || came_with(&enables) || came_with(&others), || {
                    format!("law 3: the {id} waits")
                })?;
            }
            if is_off {
                let bases = [
                    allowed.get_mut(&id),
                    directory.said.get_mut(&id),
                    directory.released.get_mut(&id),
                    directory.rewound.get_mut(&id).and_then(Option::as_mut),
                ];
                for parts in bases.into_iter().flatten() {
                    parts.insert("enabled".into(), false.into());
                }
                directory.disabled_since_export.insert(id);
            }
        }
        require(new == allowed, || {
            format!("law 3: {}", difference(before, &self.system.objects()))
        })?;
        directory.tried = directory.tried.map(|_| tried);
        self.directories.insert(name, directory);
        Ok(())
    }

    /// Moves the files of a flag to the other directory, as they are exported now.
    fn move_flag(&mut self, from: &'static str) {
        let Some(to) = self.directories.keys().copied().find(|name| *name != from) else {
            return;
        };
        let (cluster, source) = (self.system.objects(), self.directories[from].files.clone());
        let (flag, _) = self.pick(&source, Some(Kind::Flag)).unwrap();
        let target = self.directories.get_mut(to).unwrap();
        let is_settled = target.files == target.applied && target.exported.is_none();
        if !is_settled
            || source.len() <= 4
            || target.files.contains_key(&flag)
            || target.versions.contains_key(&flag)
        {
            return;
        }
        target
            .files
            .extend(cluster.into_iter().filter(|(id, _)| id.key() == flag.key()));
        target.exported = Some(target.files.clone());
        target.rewound.clear();
        target.disabled_since_export.clear();
        let source = self.directories.get_mut(from).unwrap();
        source.files.retain(|id, _| id.key() != flag.key());
        self.log.push(format!("move {flag} from {from} to {to}"));
    }

    fn export(&mut self, name: &'static str) -> Broken {
        let files = self.system.export(name, &self.directories[name].files);
        let mut cluster = self.system.objects();
        let own = &self.directories[name].files;
        let is_owned = |id: &ObjectId| {
            self.directories
                .values()
                .any(|one| one.said.contains_key(id))
        };
        cluster.retain(|id, _| own.is_empty() || own.contains_key(id) || !is_owned(id));
        self.log.push(format!("export {name}"));
        require(all_parts(&files) == all_parts(&cluster), || {
            format!("law 7: {files:?} instead of {cluster:?}")
        })?;
        let directory = self.directories.get_mut(name).unwrap();
        directory.exported = Some(files.clone());
        directory.rewound.clear();
        directory.disabled_since_export.clear();
        directory.files = files;
        Ok(())
    }

    fn restore(&mut self, backup_version: u64, earlier: BTreeMap<&'static str, Directory>) {
        let before = self.system.objects();
        self.system.restore();
        let after = self.system.objects();
        self.has_preview = false;
        self.pruned.retain(|id| !after.contains_key(id));
        for (name, earlier) in earlier {
            let directory = self.directories.get_mut(name).unwrap();
            // A file that came after the backup is measured against the backup's object.
            let mut later = all_parts(&self.backed_up_objects);
            later.retain(|id, _| directory.said.contains_key(id) && !earlier.said.contains_key(id));
            (directory.said, directory.released) = (earlier.said, earlier.released);
            for (id, parts) in later {
                directory.released.entry(id).or_insert(parts);
            }
            directory.tried = None;
            for (id, (version, _)) in directory.exported.iter().flatten() {
                let [old, new] = [&before, &after].map(|all| all.get(id).map(|(_, value)| value));
                if *version > backup_version && old != new {
                    directory.rewound.insert(id.clone(), new.map(parts));
                }
            }
        }
        self.log.push("restore".into());
    }

    fn step(&mut self) -> Broken {
        let name = match self.directories.contains_key("urgent") && self.random.random_ratio(1, 4) {
            true => "urgent",
            false => "main",
        };
        let has_export = self.directories.values().any(|one| one.exported.is_some());
        match self.random.random_range(0..22) {
            0..5 => self.commit(name),
            5..10 => self.by_hand(),
            10..16 => {
                let options = Options {
                    prunes: self.random.random_ratio(2, 3),
                    has_project: !has_export && self.random.random_ratio(1, 6),
                    requests_approval: self.random.random_ratio(1, 5),
                    is_gated: self.random.random_ratio(1, 3),
                };
                if self.sync(name, options)? != Ended::Written && self.random.random() {
                    let directory = self.directories.get_mut(name).unwrap();
                    directory.files = directory
                        .exported
                        .clone()
                        .unwrap_or(directory.applied.clone());
                    self.log.push(format!("revert {name}"));
                }
            }
            16 => {
                if self.sync(name, Options::default())? == Ended::Written {
                    self.export(name)?;
                }
            }
            // Until a run has followed an export, its base is in the history.
            17 if has_export => {}
            17 => {
                self.system.trim_history();
                self.log.push("trim".into());
            }
            18 => self.move_flag(name),
            19 if self.directories[name].is_renamed => {}
            19 => {
                self.system.rename(name);
                let directory = self.directories.get_mut(name).unwrap();
                directory.is_renamed = true;
                directory.tried = None;
                // A backup has its records under the former name.
                self.backed_up = None;
                self.log.push(format!("rename {name}"));
            }
            _ => match self.backed_up.take() {
                None if self.directories.values().any(|one| one.is_renamed) => {}
                None => {
                    self.system.back_up();
                    self.backed_up_objects = self.system.objects();
                    self.backed_up = Some((self.system.version(), self.directories.clone()));
                    self.log.push("backup".into());
                }
                Some((version, earlier)) => self.restore(version, earlier),
            },
        }
        Ok(())
    }

    fn run(&mut self) -> Broken {
        let mut values = vec![(ObjectId::environment_object("prod"), json!({}))];
        for _ in 0..3 {
            values.extend(self.new_flag());
        }
        self.system.write(values);
        for name in ["main", "urgent"]
            .into_iter()
            .take(self.random.random_range(1..=2))
        {
            self.directories.insert(name, Directory::default());
            self.export(name)?;
            self.sync(name, Options::default())?;
        }
        (0..STEPS).try_for_each(|_| self.step())
    }
}

fn difference(before: &Objects, after: &Objects) -> String {
    let ids = BTreeSet::from_iter(before.keys().chain(after.keys()));
    let changed = ids.into_iter().filter(|id| before.get(id) != after.get(id));
    let lines = changed.map(|id| match after.get(id) {
        Some((version, value)) => format!("{id} @{version} = {value}"),
        None => format!("{id} is gone"),
    });
    Vec::from_iter(lines).join("; ")
}

/// The violations, each with its sequence.
fn search<S: System>(runs: u64, system: impl Fn() -> S) -> Vec<String> {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, mut counts) = (setting("PENNON_SEED", 0), BTreeMap::new());
    let seeds = first..first + setting("PENNON_RUNS", runs);
    let violations = Vec::from_iter(seeds.filter_map(|seed| {
        let mut search = Search {
            system: system(),
            random: StdRng::seed_from_u64(seed),
            directories: BTreeMap::new(),
            backed_up: None,
            backed_up_objects: Objects::new(),
            pruned: BTreeSet::new(),
            has_preview: false,
            flags: 0,
            log: Vec::new(),
            counts: std::mem::take(&mut counts),
        };
        let broken = search.run().err();
        counts = search.counts;
        Some(format!(
            "seed {seed}:\n{}\n{}",
            search.log.join("\n"),
            broken?
        ))
    }));
    println!(
        "runs of sync: {counts:?}; sequences with a violation: {}",
        violations.len()
    );
    violations
}

#[track_caller]
fn assert_none(violations: &[String]) {
    for violation in violations {
        let last = violation.lines().next_back().unwrap();
        println!("{} {last:.100}", violation.lines().next().unwrap());
    }
    if let Some(shortest) = violations.iter().min_by_key(|text| text.lines().count()) {
        panic!("{shortest}");
    }
}

#[test]
fn no_sequence_in_memory_breaks_a_law() {
    assert_none(&search(60, Memory::new));
}

#[test]
#[ignore = "slow"]
fn no_sequence_with_the_binary_breaks_a_law() {
    assert_none(&search(2, Binary::new));
}

#[test]
fn a_base_that_is_reconstructed_from_the_history_breaks_laws() {
    assert!(!search(10, Memory::without_records).is_empty());
}
