//! Compares the sentence, the title and the status of random ordinary edits with what subjects really get.

mod claims;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use pennon_client::api;
use pennon_evaluator::document::{Document, Policy};
use pennon_evaluator::{Reason, Snapshot, Subject};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::plan::RequestedWrite;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use self::claims::Change;
use super::{
    HERE, WORK_MAX, clause, germans, in_segment, other_flag, own, policy, review, segment,
};
use crate::edits::journey::world::{FLAG, World, policy_id, put};
use crate::present::{status, title};
use crate::stored;

const SUBJECTS_PER_KIND: usize = 150;
const RULES_MAX: usize = 3;
const EDITS_PER_FLAG: usize = 10;
const CUSTOMERS: [&str; 2] = ["acme", "globex"];

struct Person {
    subject: Subject,
    country: &'static str,
    is_pro: bool,
    is_beta: bool,
    is_adult: bool,
}

static PEOPLE: LazyLock<Vec<Person>> = LazyLock::new(|| {
    let mut people = Vec::new();
    for kind in 0..24 {
        let country = ["DE", "FR", "US"][kind / 8];
        let [is_pro, is_beta, is_adult] = [1, 2, 4].map(|bit| kind & bit != 0);
        let keys = (0..SUBJECTS_PER_KIND).map(|n| format!("user-{kind}-{n}"));
        // A customer comes with all kinds of attributes.
        for key in keys.chain(CUSTOMERS.map(String::from)) {
            let subject = Subject::new(key)
                .with("country", country)
                .with("plan", if is_pro { "pro" } else { "free" })
                .with("tester", is_beta)
                .with("age", if is_adult { 30 } else { 15 });
            people.push(Person {
                subject,
                country,
                is_pro,
                is_beta,
                is_adult,
            });
        }
    }
    people
});

/// Who matches a condition.
type Matches = fn(&Person) -> bool;

/// The conditions that the edits use, each with who matches it.
fn audiences() -> [(Vec<Value>, Matches); 7] {
    let pro = || clause("plan", "in", json!(["pro"]));
    [
        (vec![germans()], |one| one.country == "DE"),
        (vec![clause("country", "in", json!(["FR"]))], |one| {
            one.country == "FR"
        }),
        (vec![clause("country", "in", json!(["DE", "FR"]))], |one| {
            one.country != "US"
        }),
        (vec![pro()], |one| one.is_pro),
        (vec![germans(), pro()], |one| {
            one.country == "DE" && one.is_pro
        }),
        (vec![in_segment("beta")], |one| one.is_beta),
        (vec![clause("age", "gte", json!([18]))], |one| one.is_adult),
    ]
}

/// What one person gets, and from where.
struct Result {
    /// The value, as sentences write it.
    value: String,
    reason: Reason,
    rule: Option<usize>,
}

fn results(world: &World) -> Vec<Result> {
    let compiled = world.machine.config_snapshot(&HERE.parse().unwrap());
    let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
    let result = |person: &Person| {
        let decision = snapshot.decide_with_clock(FLAG, &person.subject, &|| None);
        let value = snapshot.value_of(decision).unwrap().as_json();
        Result {
            value: value.to_string().replace('"', ""),
            reason: decision.reason(),
            rule: decision.rule().map(|at| at as usize),
        }
    };
    PEOPLE.iter().map(result).collect()
}

fn new_world(is_boolean: bool) -> World {
    let tester = clause("tester", "in", json!([true]));
    let mut writes = other_flag("half", policy(&[], 50.0));
    writes.extend(other_flag(
        "europe",
        policy(&[(&audiences()[2].0, 100.0)], 0.0),
    ));
    writes.push(segment(json!({"rules": [{"when": [tester]}]})));
    writes.push(own(policy(&[], 0.0)));
    if !is_boolean {
        let variants = json!({"off": "off", "on": "on", "alt": "alt"});
        let flag = json!({"type": "string", "variants": variants, "off_variant": "off"});
        writes.push(put(ObjectId::flag(FLAG), flag));
    }
    super::world(writes)
}

/// A typed edit, as the CLI sends it.
fn random_edit(random: &mut StdRng, rules: usize, variants: &[&str]) -> Value {
    let (when, _) = audiences().choose(random).unwrap().clone();
    let rule = random.random_range(1..=rules.max(1)).to_string();
    let variant = *variants.choose(random).unwrap();
    let percent = *[0, 5, 10, 25, 50, 100].choose(random).unwrap();
    let percentages = json!({*variants[1..].choose(random).unwrap(): percent});
    let subjects = [CUSTOMERS.choose(random).unwrap()];
    let flag = ["half", "europe"].choose(random).unwrap();
    match random.random_range(0..24) {
        0..5 => json!({"op": "set_percentages", "percentages": percentages}),
        5..8 => json!({"op": "set_percentages", "rule": rule, "percentages": percentages}),
        8..12 => json!({"op": "add_rule", "when": when, "variant": variant}),
        12..15 => json!({"op": "add_rule", "when": when, "percentages": percentages}),
        15 | 16 => json!({"op": "change_rule", "rule": rule, "when": when}),
        17 | 18 => json!({"op": "remove_rule", "rule": rule}),
        19 => json!({"op": "move_rule", "rule": rule, "position": 1}),
        20 => json!({"op": "target", "subjects": subjects, "variant": variant}),
        21 => json!({"op": "remove_targets", "subjects": subjects}),
        22 => json!({"op": "require", "flag": flag}),
        _ => json!({"op": "remove_prerequisite", "flag": flag}),
    }
}

/// Starts an experiment, or ships the one that runs.
fn with_experiment(random: &mut StdRng, old: &Policy, variants: &[&str], key: &str) -> Value {
    let mut value = old.to_json();
    let mut rules = Vec::from_iter(old.rules.iter().map(|rule| json!(rule)));
    match old
        .rules
        .iter()
        .position(|rule| rule.experiment().is_some())
    {
        Some(at) if old.rules[at].when.is_empty() => {
            rules.remove(at);
            value["default"] = json!({"variant": "on"});
        }
        Some(at) => rules[at]["serve"] = json!({"variant": "on"}),
        None => {
            let (when, _) = audiences().choose(random).unwrap().clone();
            let when = if random.random() { when } else { Vec::new() };
            let weights = variants
                .iter()
                .map(|name| json!({"variant": name, "weight": 1}));
            let layer = json!({"key": key, "range": [0, *[1_000, 5_000].choose(random).unwrap()]});
            let experiment = json!({"key": key, "layer": layer});
            let split =
                json!({"weights": Vec::from_iter(weights), "salt": key, "experiment": experiment});
            rules.push(json!({"when": when, "serve": {"rollout": split}}));
        }
    }
    value["rules"] = rules.into();
    value
}

/// `None` if the edit is refused, changes nothing, or makes too many rules.
fn random_write(random: &mut StdRng, world: &World, variants: &[&str]) -> Option<RequestedWrite> {
    let old = world.policy(HERE).unwrap();
    let mut value = old.to_json();
    match random.random_range(0..20) {
        _ if !old.enabled => value["enabled"] = true.into(),
        0 => value["enabled"] = false.into(),
        1 | 2 => {
            let key = format!("x{}", world.machine.version());
            value = with_experiment(random, &old, variants, &key);
        }
        3 => {
            let mut value = stored::value(&world.machine, &segment(Value::Null).object);
            value["included"] = json!([format!("member-{}", world.machine.version())]);
            return Some(segment(value)).filter(|_| old.segments().next().is_some());
        }
        _ => {
            let edit = random_edit(random, old.rules.len(), variants);
            let edit = build!(api::FlagEdit {
                environment: HERE.into(),
                flag: FLAG.into(),
                edits: vec![serde_json::from_value(edit).unwrap()]
            });
            let preview = world.editor().edit(&edit).ok()?;
            value = preview.changes.first()?["value"].clone();
        }
    }
    let rules = value["rules"].as_array().map_or(0, Vec::len);
    (rules <= RULES_MAX).then(|| own(value))
}

/// Returns the percentage of sentences that say only "some users".
fn search(seeds: std::ops::Range<u64>) -> f64 {
    let mut falsehoods = Vec::new();
    let mut counts = BTreeMap::<_, usize>::new();
    let edits = seeds.clone().count() * EDITS_PER_FLAG;
    for seed in seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let is_boolean = seed % 3 != 0;
        let variants = &["off", "on", "alt"][..if is_boolean { 2 } else { 3 }];
        let mut world = new_world(is_boolean);
        let mut before = results(&world);
        let mut taken = 0;
        while taken < EDITS_PER_FLAG {
            let Some(write) = random_write(&mut random, &world, variants) else {
                continue;
            };
            let mut next = world.clone();
            if next.commit(vec![write.clone()]).is_none() {
                continue;
            }
            taken += 1;
            let object = policy_id(HERE);
            let policies = [&world, &next].map(|side| side.policy(HERE).unwrap());
            let [old, new] = [&world, &next].map(|side| stored::value(&side.machine, &object));
            let after = results(&next);
            let change = Change {
                policies: &policies,
                results: [&before, &after],
            };
            let flag = next.flag();
            let sentence = review(&world, write, WORK_MAX).sentence.unwrap();
            let title = title::with_flag(Some(&flag), &object, &old, &new);
            let status = status::of(&next.machine, &object, &flag, Some(&policies[1])).text;
            let checked = [
                (change.check_sentence(&sentence), &sentence),
                (change.check_title(&title), &title),
                (change.check_status(&status), &status),
            ];
            for (checked, text) in checked {
                if let Err(why) = checked {
                    falsehoods.push(format!("seed {seed}: {text}\n  {why}\n  {old}\n  {new}"));
                }
            }
            *counts.entry(sentence.contains("some users")).or_default() += 1;
            (world, before) = (next, after);
        }
    }
    let vague = 100.0 * counts.get(&true).copied().unwrap_or(0) as f64 / edits as f64;
    println!(
        "{edits} edits, {} false, {vague:.1}% vague",
        falsehoods.len()
    );
    assert!(
        falsehoods.is_empty(),
        "{}",
        falsehoods[..falsehoods.len().min(12)].join("\n")
    );
    vague
}

#[test]
fn no_sentence_of_a_few_ordinary_edits_is_false() {
    search(0..6);
}

#[test]
#[ignore = "takes minutes; scripts/check review-accuracy runs it"]
fn the_accuracy_of_many_sentences_is_complete_and_few_are_vague() {
    assert!(search(5_000..5_200) <= 15.0);
}
