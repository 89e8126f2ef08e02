//! Generates and checks the files of the conformance kit in `client/conformance`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use pennon_evaluator::wire::{JsonEncoder, PatternCache};
use pennon_evaluator::{EncodedState, Op, Scheme, StateKey, Subject};
use serde_json::{Value, json};

use crate::catalogue::themes;
use crate::common::{World, object, serving, switch};
use crate::worlds::seeded::Generator;

/// Writes an object with each item of its lists on one line, and compares it with the kit's file.
fn assert_current(name: &str, contents: &Value) {
    let fields = contents.as_object().unwrap().iter().map(|(name, value)| {
        let Some(items) = value.as_array() else {
            return format!("\"{name}\":{value}");
        };
        let lines = Vec::from_iter(items.iter().map(Value::to_string));
        format!("\"{name}\":[\n{}\n]", lines.join(",\n"))
    });
    let text = format!("{{{}}}\n", Vec::from_iter(fields).join(","));
    let kit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client/conformance");
    let path = kit.join(name);
    if std::env::var_os("PENNON_UPDATE").is_some() {
        fs::write(&path, &text).unwrap();
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|found| found == text);
    assert!(
        is_current,
        "{name} is out of date; run this test with PENNON_UPDATE=1"
    );
}

fn with_tables(world: &World) -> Value {
    let patterns = PatternCache::default();
    let encoder = JsonEncoder::default().with_tables(&patterns);
    let text = encoder.snapshot(json!({}), &world.snapshot(1_000)).unwrap();
    serde_json::from_str(&text).unwrap()
}

fn with_clause(clause: Value) -> Value {
    json!({"enabled": true, "rules": [{"when": [clause], "serve": {"variant": "on"}}], "default": {"variant": "off"}})
}

#[test]
fn the_compiled_catalogue_is_current() {
    for theme in themes() {
        assert_current(
            &format!("catalogue/{}.json", theme.name),
            &with_tables(&theme.world),
        );
    }
}

#[test]
fn without_encodings_the_json_is_unchanged() {
    for theme in themes() {
        let snapshot = theme.world.snapshot(1_000);
        let text = JsonEncoder::default()
            .snapshot(json!({}), &snapshot)
            .unwrap();
        assert_eq!(text, snapshot.to_json().unwrap().to_string());
    }
}

/// The search of `docs/internals/streams.md`.
fn accepts(automaton: &Value, text: &str) -> bool {
    let number = |value: &Value| value.as_u64().unwrap() as usize;
    let (table, width) = (&automaton["table"], number(&automaton["width"]));
    let starts = automaton["starts"].as_array().unwrap();
    let mut state = number(&automaton["start"]);
    for character in text.chars() {
        if state <= 1 {
            break;
        }
        let run = starts.partition_point(|start| number(start) <= character as usize) - 1;
        state = number(&table[state * width + number(&automaton["letters"][run])]);
    }
    table[state * width + width - 1] == 0
}

#[test]
fn tables_accept_what_the_regex_crate_matches() {
    let texts = [
        "",
        "a",
        "QA-17",
        "qa-٣",
        "qa-17\n",
        "x 1",
        "x1",
        "straße",
        "\u{212a}",
        "👩‍🚀",
        "ab cd",
    ];
    let patterns = [
        "",
        "^$",
        r"^qa-\d+$",
        r"(?-u:\b)1",
        "ß",
        "k",
        "^.‍.$",
        "a.*d",
        r"[^\s\S]",
    ];
    for (pattern, ignore_case) in patterns
        .into_iter()
        .flat_map(|one| [(one, false), (one, true)])
    {
        let clause = json!({"attribute": "a", "op": "matches", "values": [pattern], "ignore_case": ignore_case});
        let world = World::default().with_flag("f", 1, switch(), with_clause(clause));
        let snapshot = with_tables(&world);
        let automata = snapshot["states"][0]["rules"][0]["when"][0]["automata"]
            .as_array()
            .unwrap();
        let regex = regex::RegexBuilder::new(pattern)
            .case_insensitive(ignore_case)
            .build()
            .unwrap();
        for text in texts {
            let is_accepted = automata.iter().any(|one| accepts(one, text));
            assert_eq!(is_accepted, regex.is_match(text), "{pattern:?} on {text:?}");
        }
    }
}

#[test]
fn the_lowercase_table_is_current() {
    // The compiler lowercases a clause's values with the function that evaluation uses.
    let cased = Vec::from_iter(
        ('\0'..=char::MAX).filter(|c| c.is_lowercase() || !c.to_lowercase().eq([*c])),
    );
    let values = Vec::from_iter(cased.iter().map(|c| format!("{:06x}{c}", u32::from(*c))));
    let clause = json!({"attribute": "a", "op": "in", "values": values, "ignore_case": true});
    let snapshot = with_tables(&World::default().with_flag("f", 1, switch(), with_clause(clause)));
    let lowered = snapshot["states"][0]["rules"][0]["when"][0]["values"]
        .as_array()
        .unwrap();
    let mut expansions = Vec::new();
    let mut runs: Vec<[i64; 4]> = Vec::new();
    for (from, text) in cased.iter().zip(lowered) {
        let from = i64::from(u32::from(*from));
        let to = Vec::from_iter(
            text.as_str().unwrap()[6..]
                .chars()
                .map(|c| i64::from(u32::from(c))),
        );
        match (&to[..], runs.last_mut()) {
            ([to], _) if *to == from => {}
            ([to], Some([first, last, step, delta]))
                if to - from == *delta
                    && (from - *last == *step || first == last && from - *last == 2) =>
            {
                (*step, *last) = (from - *last, from);
            }
            ([to], _) => runs.push([from, from, 1, to - from]),
            _ => expansions.push([vec![from], to].concat()),
        }
    }
    let (major, minor, patch) = char::UNICODE_VERSION;
    let unicode = format!("{major}.{minor}.{patch}");
    assert_current(
        "lowercase.json",
        &json!({"unicode": unicode, "expansions": expansions, "runs": runs}),
    );
}

#[test]
fn the_edit_vectors_are_current() {
    let keys = |range: std::ops::Range<u32>| Vec::from_iter(range.map(|n| format!("é{n}")));
    let only = |world: World| world.snapshot(1_000).states()[0].clone();
    let segment = |at, included, excluded| {
        let policy = json!({"included": keys(included), "excluded": keys(excluded)});
        only(World::default().with_segment("s", at, policy))
    };
    let flag = |at, subjects, values| {
        let mut policy = with_clause(json!({"attribute": "a", "op": "in", "values": keys(values)}));
        policy["targets"] = json!([{"variant": "on", "subjects": keys(subjects)}]);
        only(World::default().with_flag("f", at, switch(), policy))
    };
    let case = |why: &str, base: EncodedState, result: EncodedState| {
        let bases = |_: &StateKey| Some(base.clone());
        let upsert = JsonEncoder::default()
            .with_edits(&bases)
            .state(&result)
            .unwrap();
        json!({"why": why, "base": base.to_json().unwrap(), "upsert": upsert, "result": result.to_json().unwrap()})
    };
    let mut cases = vec![
        case(
            "added and removed keys",
            segment(1, 0..16, 0..0),
            segment(2, 1..18, 0..1),
        ),
        case(
            "an unchanged list",
            segment(1, 0..16, 20..36),
            segment(2, 0..16, 20..37),
        ),
        case(
            "targets and clause values",
            flag(1, 0..16, 20..37),
            flag(2, 0..17, 21..37),
        ),
    ];
    assert_eq!(
        cases[0]["upsert"]["included"],
        json!({"add": ["é16", "é17"], "remove": ["é0"], "count": 17})
    );
    assert_eq!(cases[0]["upsert"]["base"], cases[0]["base"]["hash"]);
    for (why, from, pointer, value) in [
        ("another base", 0, "/upsert/base", json!("0".repeat(32))),
        ("no such state", 0, "/upsert/key", json!("other")),
        ("a wrong count", 0, "/upsert/included/count", json!(18)),
        (
            "an added key is present",
            0,
            "/upsert/included/add/0",
            json!("é5"),
        ),
        (
            "a removed key is absent",
            0,
            "/upsert/included/remove/0",
            json!("ada"),
        ),
        ("no list at the position", 2, "/base/rules", json!([])),
    ] {
        let mut broken = cases[from].clone();
        *broken.pointer_mut(pointer).unwrap() = value;
        broken["why"] = why.into();
        broken["result"] = Value::Null;
        cases.push(broken);
    }
    assert_current("edits.json", &json!({"cases": cases}));
}

#[test]
fn the_unreadable_vectors_are_current() {
    let pattern = json!({"attribute": "plan", "op": "matches", "values": ["^p"]});
    let mut policy = with_clause(pattern.clone());
    policy["default"] = json!({"rollout": {"weights": [{"variant": "on", "weight": 1}]}});
    let mut child = serving("on");
    child["prerequisites"] = json!([{"flag": "a", "variants": ["on"], "negate": true}]);
    let world = |enabled: bool| {
        let mut policy = policy.clone();
        policy["enabled"] = enabled.into();
        let in_segment = with_clause(json!({"op": "in_segment", "values": ["s"]}));
        World::default()
            .with_flag("a", 1, switch(), policy)
            .with_flag("child", 1, switch(), child.clone())
            .with_flag("other", 1, switch(), in_segment)
            .with_segment("s", 1, json!({"rules": [{"when": [pattern]}]}))
    };
    let case = |why: &str, world: &World, states: Value, blocked: &[&str]| {
        let snapshot = world.load();
        let subject = Subject::new("ada").with("plan", "pro");
        let decisions = ["a", "child", "other"].map(|flag| {
            let mut answer = object(match blocked.contains(&flag) {
                true => json!({"flag": flag, "enabled": false, "variant": null, "value": null,
                    "reason": "FLAG_NOT_FOUND", "detail": "NEEDS_UPGRADE"}),
                false => snapshot.evaluate(flag, &subject).to_json(flag),
            });
            answer.shift_remove("config_version");
            let written = json!({"key": "ada", "attributes": {"plan": "pro"}});
            json!({"flag": flag, "subject": written, "answer": answer})
        });
        json!({"why": why, "states": states, "blocked": blocked, "decisions": decisions})
    };
    let changed = |world: &World, pointer: &str, field: &str, value: Value| {
        let mut states = with_tables(world)["states"].take();
        states.pointer_mut(pointer).unwrap()[field] = value;
        states
    };
    let (on, off) = (world(true), world(false));
    let plain = |world: &World| world.snapshot(1_000).to_json().unwrap()["states"].take();
    let mut cases = vec![
        case(
            "a node that sends no tables",
            &on,
            plain(&on),
            &["a", "child", "other"],
        ),
        case(
            "a kill switch without tables",
            &off,
            plain(&off),
            &["other"],
        ),
    ];
    for (why, pointer, field, value) in [
        (
            "an unknown operator",
            "/0/rules/0/when/0",
            "op",
            json!("sounds_like"),
        ),
        (
            "an unknown option",
            "/0/rules/0/when/0",
            "trim",
            json!(true),
        ),
        ("an unknown field", "/0", "schedule", json!({})),
        (
            "an unknown algorithm",
            "/0/default/rollout",
            "algorithm",
            json!("md5"),
        ),
        (
            "a start outside the table",
            "/0/rules/0/when/0/automata/0",
            "start",
            json!(99),
        ),
    ] {
        cases.push(case(
            why,
            &on,
            changed(&on, pointer, field, value.clone()),
            &["a", "child"],
        ));
        let disabled = changed(&off, pointer, field, value);
        cases.push(case(
            &format!("{why} in a disabled flag"),
            &off,
            disabled,
            &[],
        ));
    }
    let states = changed(&on, "/3", "expires", json!(1));
    cases.push(case(
        "an unknown field in a segment",
        &on,
        states,
        &["other"],
    ));
    let mut states = with_tables(&on)["states"].take();
    let unknown = json!({"kind": "list", "key": "a", "hash": "1".repeat(32)});
    states.as_array_mut().unwrap().push(unknown);
    cases.push(case("an unknown kind", &on, states, &[]));
    assert_current("unreadable.json", &json!({"cases": cases}));
}

/// Collects every field name, and `name=value` for every string.
fn vocabulary(value: &Value, found: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        vocabulary(item, found);
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        found.extend((!value.is_null()).then(|| name.clone()));
        found.extend(value.as_str().map(|text| format!("{name}={text}")));
        vocabulary(value, found);
    }
}

#[test]
fn random_cases_repeat_and_cover_the_language() {
    assert_eq!(Generator::new(1).case(), Generator::new(1).case());
    assert_ne!(Generator::new(1).case(), Generator::new(2).case());
    let mut generator = Generator::new(1);
    let mut found = BTreeSet::new();
    for _ in 0..100 {
        vocabulary(&generator.case(), &mut found);
    }
    let words = "ignore_case lenient inclusive if_missing whole_items automata layer holdout breakdowns share unit \
        attribute=$now type=json detail=ARCHIVED detail=BUCKETING_KEY_MISSING reason=DISABLED reason=STATIC \
        reason=PREREQUISITE_FAILED reason=TARGET_MATCH reason=RULE_MATCH reason=SPLIT reason=DEFAULT";
    let wanted = words.split(' ').map(str::to_owned);
    let wanted = wanted.chain(Op::ALL.map(|op| format!("op={op}")));
    let wanted = wanted.chain(
        Scheme::ALL
            .iter()
            .map(|(_, name)| format!("algorithm={name}")),
    );
    assert_eq!(
        Vec::from_iter(wanted.filter(|word| !found.contains(word))),
        [""; 0]
    );
}

/// The cases of `usage.json` are edited in place. Only its snapshot is generated.
#[test]
fn the_usage_snapshot_is_current() {
    let text = include_str!("../../client/conformance/usage.json");
    let mut kit: Value = serde_json::from_str(text).unwrap();
    let mut world = World::default();
    for (kind, sources) in [("flag", &kit["flags"]), ("segment", &kit["segments"])] {
        for source in sources.as_array().unwrap() {
            let key = source["key"].as_str().unwrap();
            let at = source["changed_at"].as_u64().unwrap();
            let policy = source["policy"].clone();
            world = match kind {
                "flag" => world.with_flag(key, at, source["config"].clone(), policy),
                _ => world.with_segment(key, at, policy),
            };
        }
    }
    kit["snapshot"] = with_tables(&world);
    assert_current("usage.json", &kit);
}

#[test]
fn a_fault_names_the_first_unusable_attribute() {
    let clause = json!({"attribute": "age", "op": "gte", "values": [18]});
    let world = World::default().with_flag("f", 1, switch(), with_clause(clause));
    let snapshot = world.load();
    for (subject, expected) in [
        (Subject::new("ada"), Some(("age", true))),
        (Subject::new("ada").with("age", "30"), Some(("age", false))),
        (Subject::new("ada").with("age", 7), None),
    ] {
        let (_, fault) = snapshot.decide_with_fault("f", &subject, &|| None);
        assert_eq!(fault.map(|fault| (fault.name, fault.is_missing)), expected);
    }
}
