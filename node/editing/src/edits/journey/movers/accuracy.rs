//! Compares the reviews of random edits with the evaluation of every subject in a small domain.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use pennon_evaluator::{Snapshot, Subject};
use pennon_import::Vendor;
use pennon_raft_store::command::{Kind, ObjectId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::{
    FLAG, HERE, WORK_MAX, World, clause, in_segment, other_flag, own, put, review, segment, with,
    world,
};
use crate::stored;

const KEYS: [&str; 3] = ["ada", "bob", "eve"];
/// A larger domain is sampled.
const COMBINATIONS_MAX: usize = 20_000;
const VERSIONS: [&str; 7] = [
    "0.0.1", "1.0.0", "1.5.0", "2.0.0", "2.5.0", "3.0.0", "99.0.0",
];

struct Author {
    random: StdRng,
    variants: Vec<String>,
    has_segment: bool,
    /// Whether it also writes lists of 5,000 values and future times.
    has_lists: bool,
}

/// A list has 5,000 consecutive ids. So two of them share none, one, or all but one.
const LIST_STARTS: [usize; 4] = [0, 1, 4_999, 9_998];
const LIST_LEN: usize = 5_000;

fn tenant(n: usize) -> Value {
    format!("t{n}").into()
}

impl Author {
    fn some(&mut self, all: &[&str]) -> Value {
        let count = self.random.random_range(1..3);
        all.sample(&mut self.random, count).copied().collect()
    }

    fn clause(&mut self) -> Value {
        let clause = match self
            .random
            .random_range(0..if self.has_lists { 20 } else { 10 })
        {
            10..17 => {
                let start = *LIST_STARTS.choose(&mut self.random).unwrap();
                clause(
                    "tenant",
                    "in",
                    (start..start + LIST_LEN).map(tenant).collect(),
                )
            }
            17..20 => {
                let op = *["after", "before"].choose(&mut self.random).unwrap();
                let year = 2_030 + 10 * self.random.random_range(0..2);
                clause("$now", op, json!([format!("{year}-01-01T00:00:00Z")]))
            }
            0..3 => clause("country", "in", self.some(&["DE", "FR", "US", "AT"])),
            3 => clause(
                "seats",
                ["gt", "lte"].choose(&mut self.random).unwrap(),
                json!([10 * self.random.random_range(1..4)]),
            ),
            4 => clause("email", "ends_with", self.some(&["@a.test", "@b.test"])),
            5 => clause(
                "app",
                "semver_gte",
                json!([format!("{}.0.0", self.random.random_range(1..4))]),
            ),
            6 | 7 if self.has_segment => in_segment("beta"),
            _ => clause("plan", "in", self.some(&["free", "pro", "team"])),
        };
        with(clause, "negate", self.random.random_bool(0.15).into())
    }

    fn when(&mut self) -> Value {
        (0..self.random.random_range(0..4).max(1))
            .map(|_| self.clause())
            .collect()
    }

    fn variant(&mut self) -> String {
        self.variants.choose(&mut self.random).unwrap().clone()
    }

    fn serve(&mut self) -> Value {
        if self.random.random_bool(0.6) {
            return json!({"variant": self.variant()});
        }
        let share = *[5, 10, 25, 50, 90].choose(&mut self.random).unwrap();
        let weights = json!([{"variant": self.variants[0], "weight": share}, {"variant": self.variants.last(), "weight": 100 - share}]);
        let by = if self.random.random_bool(0.2) {
            "org"
        } else {
            "subject_key"
        };
        json!({"rollout": {"weights": weights, "bucket_by": by, "salt": self.some(&["x", "x", "y"])[0]}})
    }

    fn rule(&mut self) -> Value {
        json!({"when": self.when(), "serve": self.serve()})
    }

    fn policy(&mut self, rules_max: usize) -> Value {
        let rules =
            Vec::from_iter((0..self.random.random_range(0..=rules_max)).map(|_| self.rule()));
        json!({"enabled": true, "rules": rules, "default": self.serve()})
    }

    fn segment(&mut self) -> Value {
        self.has_segment = false;
        let mut rule = json!({"when": self.when()});
        self.has_segment = true;
        if self.random.random_bool(0.25) {
            rule["rollout"] = json!({"share": self.random.random_range(1..10), "of": 10});
        }
        json!({"included": self.some(&KEYS), "rules": [rule]})
    }

    fn edit(&mut self, mut policy: Value) -> Value {
        let mut rules = policy["rules"].as_array().cloned().unwrap_or_default();
        let [at, other] = [(); 2].map(|()| self.random.random_range(0..rules.len().max(1)));
        match self
            .random
            .random_range(0..if rules.is_empty() { 5 } else { 16 })
        {
            13.. => {
                rules.push(json!({"when": self.when(), "serve": {"variant": self.variants.last()}}))
            }
            0 => policy["default"] = self.serve(),
            1 => {
                policy["targets"] =
                    json!([{"variant": self.variant(), "subjects": self.some(&KEYS)}])
            }
            2 => policy["enabled"] = (policy["enabled"] == false).into(),
            3 => rules.insert(at, self.rule()),
            4 => rules.push(self.rule()),
            5 => drop(rules.remove(at)),
            6 => rules.swap(at, other),
            7 => rules[at]["serve"] = self.serve(),
            kind => {
                let mut when = rules[at]["when"].as_array().cloned().unwrap_or_default();
                match (kind, when.pop()) {
                    (8, last) => when.extend(last.into_iter().chain([self.clause()])),
                    (9, Some(last)) => when.push(with(
                        last.clone(),
                        "negate",
                        (last["negate"] != true).into(),
                    )),
                    (10, Some(mut last)) if last["values"][0].is_string() => {
                        last["values"][0] = "IT".into();
                        when.push(last);
                    }
                    (11, _) => when.push(self.clause()),
                    _ => {}
                }
                rules[at]["when"] = when.into();
            }
        }
        with(policy, "rules", rules.into())
    }
}

/// The values of each attribute, read from JSON so that it shares nothing with the review.
#[derive(Default)]
struct Domain {
    values: BTreeMap<String, Vec<Value>>,
    has_split: bool,
}

impl Domain {
    /// In a text, `#` stands for the subject's number.
    fn add(&mut self, name: &str, value: Value) {
        let name = if name == "targetingKey" {
            "subject_key"
        } else {
            name
        };
        let known = self
            .values
            .entry(name.into())
            .or_insert_with(|| vec![Value::Null]);
        if !known.contains(&value) {
            known.push(value);
        }
    }

    fn read(&mut self, part: &Value) {
        let items = |name: &str| part[name].as_array().into_iter().flatten().cloned();
        self.has_split |= part["rollout"].is_object();
        for key in ["subjects", "included", "excluded"]
            .into_iter()
            .flat_map(items)
        {
            self.add("subject_key", key);
        }
        for name in items("bucket_by").chain([part["bucket_by"].clone()]) {
            name.as_str()
                .filter(|name| *name != "subject_key")
                .into_iter()
                .for_each(|name| self.add(name, "any#".into()));
        }
        if let Some((name, op)) = part["attribute"].as_str().zip(part["op"].as_str()) {
            let mut values = Vec::from_iter(items("values"));
            match (op, values.first().cloned().unwrap_or_default()) {
                // Only at the end of a list can two neighbors be in different lists.
                _ if values.len() >= LIST_LEN => {
                    values.retain(|value| value == "IT");
                    let ends = LIST_STARTS
                        .into_iter()
                        .flat_map(|start| [start, start + 1, start + LIST_LEN]);
                    values.extend(ends.map(tenant));
                }
                // The past does not come back.
                _ if name == "$now" => {
                    values = [2_035, 2_045]
                        .map(|year| format!("{year}-01-01T00:00:00Z").into())
                        .into()
                }
                ("before" | "after", _) => {
                    values.extend(["1990-01-01T00:00:00Z", "2090-01-01T00:00:00Z"].map(Value::from))
                }
                _ if op.starts_with("semver") => values.extend(VERSIONS.map(Value::from)),
                (_, Value::Number(number)) => {
                    values.extend([-5.0, 5.0].map(|step| json!(number.as_f64().unwrap() + step)))
                }
                (_, Value::Bool(value)) => values.push((!value).into()),
                ("ends_with" | "contains", Value::String(text)) => {
                    values.extend([format!("#{text}").into(), "any#".into()])
                }
                _ => values.push("any#".into()),
            }
            values.into_iter().for_each(|value| self.add(name, value));
        }
        let inner = part
            .as_array()
            .into_iter()
            .flatten()
            .chain(part.as_object().into_iter().flat_map(Map::values));
        inner.for_each(|one| self.read(one));
    }

    fn combinations(&self) -> usize {
        self.values
            .values()
            .map(Vec::len)
            .fold(1, usize::saturating_mul)
    }

    fn subject(&self, mut combination: usize, number: usize) -> Subject {
        let mut attributes = Map::new();
        for (name, values) in &self.values {
            match &values[combination % values.len()] {
                Value::Null => None,
                Value::String(text) => {
                    attributes.insert(name.clone(), text.replace('#', &number.to_string()).into())
                }
                value => attributes.insert(name.clone(), value.clone()),
            };
            combination /= values.len();
        }
        let key = attributes
            .shift_remove("subject_key")
            .and_then(|key| Some(key.as_str()?.to_owned()));
        Subject::from_json(key.unwrap_or_else(|| format!("k{number}")), &attributes)
            .unwrap()
            .at(0)
    }
}

#[derive(Debug, Default)]
struct Tally {
    edits: usize,
    moving: usize,
    sampled: usize,
    examples: usize,
    /// The edits with a blocking rule that misses some of its subjects.
    incomplete: usize,
    /// The seeds of the edits whose review lacks a direction or an unreached group.
    missed: Vec<u64>,
}

impl Tally {
    /// Under a split, each combination of values gets at least `keys` keys.
    fn judge(
        &mut self,
        before: &World,
        flag: &str,
        (object, value): (ObjectId, Value),
        seed: u64,
        keys: usize,
    ) {
        let write = put(object, value);
        let mut after = before.clone();
        if after.commit(vec![write.clone()]).is_none() {
            return;
        }
        let mut domain = Domain::default();
        let here = HERE.parse().unwrap();
        let snapshots = [&before.machine, &after.machine].map(|view| {
            for input in stored::inputs(view, &here, flag)
                .iter()
                .filter(|one| one.kind() != Kind::Flag)
            {
                domain.read(&stored::value(view, input));
            }
            Snapshot::load(&view.config_snapshot(&here).unwrap()).unwrap()
        });
        let variants = |subject: &Subject| {
            snapshots.each_ref().map(|snapshot| {
                let result = snapshot.evaluate(flag, subject);
                result.value.and(result.variant)
            })
        };
        let all = domain.combinations();
        let count = if domain.has_split {
            all.clamp(200, COMBINATIONS_MAX) * keys
        } else {
            all.min(COMBINATIONS_MAX * keys)
        };
        let mut random = StdRng::seed_from_u64(seed);
        let subjects = Vec::from_iter((0..count).map(|n| {
            domain.subject(
                if count < all {
                    random.random_range(0..all)
                } else {
                    n
                },
                n,
            )
        }));
        let mut directions = BTreeSet::new();
        directions.extend(
            subjects
                .iter()
                .map(variants)
                .filter(|[old, new]| old != new),
        );
        self.edits += 1;
        self.sampled += usize::from(count < all);
        self.moving += usize::from(!directions.is_empty());

        let mut reviewed = review(before, write, WORK_MAX).flags;
        reviewed.retain(|one| one.flag == flag && !one.if_enabled);
        let mut sentences = reviewed.iter().filter_map(|one| one.sentence.as_ref());
        if sentences.any(|one| one.contains("Nobody loses it")) {
            let mut lost = directions.iter().map(|[old, _]| old);
            assert!(lost.all(|old| *old != Some("on")), "seed {seed}");
        }
        for group in reviewed.iter().flat_map(|one| &one.groups) {
            let actual = variants(&subject_of(&group.subject));
            assert_eq!(
                actual,
                [group.before.as_deref(), group.after.as_deref()],
                "seed {seed}: {group:?}"
            );
            directions.remove(&actual);
            self.examples += 1;
        }
        let mut is_missed = !directions.is_empty();
        let unreached = Vec::from_iter(
            reviewed
                .iter()
                .flat_map(|one| one.unreached.iter().flatten()),
        );
        let policy = ObjectId::policy(here.clone(), flag);
        let [old, new] = [before, &after].map(|world| stored::value(&world.machine, &policy));
        let parent = stored::value(&after.machine, &ObjectId::policy(here.clone(), "parent"));
        // A flag that is off is reviewed as if it were on, which these snapshots are not.
        let is_served =
            new["enabled"] == true && (new["prerequisites"].is_null() || parent["enabled"] == true);
        let rules = new["rules"].as_array().filter(|_| is_served);
        for (at, rule) in rules.into_iter().flatten().enumerate() {
            let named = unreached.iter().find(|one| one.rule == Some(at + 1));
            let is_new = !old["rules"]
                .as_array()
                .is_some_and(|rules| rules.contains(rule));
            let blocks = is_new && flag == FLAG && rule["serve"]["variant"] == "off";
            if named.is_none() && !blocks {
                continue;
            }
            // With this rule alone, the evaluator says who matches it.
            let mut alone = after.clone();
            let only = with(
                with(new.clone(), "rules", json!([rule])),
                "targets",
                json!([]),
            );
            alone.commit(vec![put(policy.clone(), only)]).unwrap();
            let alone = Snapshot::load(&alone.machine.config_snapshot(&here).unwrap()).unwrap();
            let is_unreached = |subject: &Subject| {
                let rule_of = |snapshot: &Snapshot| {
                    snapshot.decide_with_clock(flag, subject, &|| None).rule()
                };
                rule_of(&alone) == Some(0) && rule_of(&snapshots[1]) != Some(at as u32)
            };
            for group in named.iter().flat_map(|one| &one.groups) {
                let subject = subject_of(&group.subject);
                assert!(is_unreached(&subject), "seed {seed}: {group:?}");
                assert_eq!(
                    variants(&subject)[1],
                    group.variant.as_deref(),
                    "seed {seed}"
                );
                self.examples += 1;
            }
            let keeps_it =
                |subject: &Subject| is_unreached(subject) && variants(subject)[1] == Some("on");
            if blocks && subjects.iter().any(keeps_it) {
                self.incomplete += 1;
                is_missed |= named.is_none();
            }
        }
        self.missed.extend(is_missed.then_some(seed));
    }

    fn check(&self, missed_percent_max: usize) {
        eprintln!("{self:?}");
        assert!(
            self.moving * 3 > self.edits
                && self.missed.len() * 100 <= self.edits * missed_percent_max
        );
    }
}

fn subject_of(request: &Value) -> Subject {
    let key = request["subject_key"].as_str().unwrap();
    let attributes = request["attributes"].as_object().unwrap();
    Subject::from_json(key, attributes).unwrap().at(0)
}

fn ordinary(seeds: Range<u64>, keys: usize) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let mut author = Author {
            random: StdRng::seed_from_u64(seed),
            variants: vec!["on".into(), "off".into()],
            has_segment: true,
            has_lists: seed % 4 == 0,
        };
        let mut writes = other_flag("parent", author.policy(1));
        let mut policy = author.policy(4);
        let has_parent = author.random.random_bool(0.25);
        if has_parent {
            policy["prerequisites"] = json!([{"flag": "parent", "variants": ["on"]}]);
        }
        writes.extend([segment(author.segment()), own(policy)]);
        let world = world(writes);
        let here = HERE.parse().unwrap();
        let inputs = stored::inputs(&world.machine, &here, FLAG).into_iter();
        let mut objects =
            Vec::from_iter(inputs.filter(|one| matches!(one.kind(), Kind::Policy | Kind::Segment)));
        objects.push(ObjectId::policy(here, FLAG));
        let object = objects.choose(&mut author.random).unwrap().clone();
        let stored = stored::value(&world.machine, &object);
        let field = *["included", "rules"].choose(&mut author.random).unwrap();
        let value = match object.kind() {
            Kind::Segment => with(stored, field, author.segment()[field].take()),
            _ => author.edit(stored),
        };
        tally.judge(&world, FLAG, (object, value), seed, keys);
    }
    tally
}

/// Edits each flag of the vendors' files in a folder six times.
fn imported(folder: &Path, mut seed: u64, keys: usize) -> Tally {
    let mut tally = Tally::default();
    let files = BTreeSet::from_iter(
        folder
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    for file in files.iter().filter(|file| file.is_file()) {
        let text = std::fs::read_to_string(file).unwrap();
        let vendors = [Vendor::Launchdarkly, Vendor::Unleash, Vendor::Flagd];
        let read = |environment| {
            vendors
                .iter()
                .find_map(|vendor| vendor.read(&text, &[], environment).ok())
        };
        let mut translation = read(None)
            .or_else(|| read(Some("production")))
            .unwrap_or_else(|| panic!("{file:?}"));
        translation.validate();
        translation.flags.retain(|_, one| one.is_ok());
        translation.segments.retain(|_, one| one.is_ok());
        let world = world(World::new().writes_of(&translation, &HERE.parse().unwrap()));
        for key in translation.flags.keys().flat_map(|key| [key.as_str(); 6]) {
            seed += 1;
            let object = ObjectId::policy(HERE.parse().unwrap(), key);
            let variants = stored::flag_of(&world.machine, &object)
                .unwrap()
                .variants
                .keys()
                .cloned()
                .collect();
            let mut author = Author {
                random: StdRng::seed_from_u64(seed),
                variants,
                has_segment: false,
                has_lists: false,
            };
            let value = author.edit(stored::value(&world.machine, &object));
            tally.judge(&world, key, (object, value), seed, keys);
        }
    }
    tally
}

fn own_samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../import/src/tests/forms")
}

#[test]
fn reviews_of_ordinary_edits_find_every_direction_and_true_examples() {
    let tally = ordinary(0..60, 1);
    tally.check(2);
    assert!(tally.incomplete > 0);
}

#[test]
#[ignore = "slow"]
fn reviews_of_imported_flags_do_too() {
    imported(&own_samples(), 0, 1).check(5);
}

/// `PENNON_SEED` gives the first seed, and `PENNON_IMPORTS` a folder with other vendors' files.
#[test]
#[ignore = "needs an optimized build: scripts/check review-accuracy"]
fn reviews_of_many_edits_rarely_miss_a_direction() {
    let first = std::env::var("PENNON_SEED").map_or(0, |seed| seed.parse().unwrap());
    let folder = std::env::var_os("PENNON_IMPORTS").map_or_else(own_samples, PathBuf::from);
    imported(&folder, first, 20).check(1);
    let tally = ordinary(first..first + 2_100, 20);
    tally.check(1);
    assert!(tally.incomplete >= 50);
}
