use std::io::{Cursor, Write};

use pennon_evaluator::{
    ConfigSnapshot, Extended, FlagConfig, Limits, NoReferences, TargetingPolicy, Version,
};
use serde_json::{Value, json};

use super::summary::{Example, MISSING_FLAGS_MAX};
use super::*;

/// 2026-01-01.
const NOW_MS: u64 = 1_767_225_600_000;

/// Each flag serves its first value if the clause holds, and otherwise its second.
fn comparer(vendor: Option<Vendor>, prefix: &str) -> Comparer {
    let is_ann = json!({"attribute": "subject_key", "op": "in", "values": ["ann"]});
    let is_late = json!({"attribute": "$now", "op": "after", "values": ["2025-01-01T00:00:00Z"]});
    let blue =
        json!({"name": "blue", "enabled": true, "payload": {"type": "string", "value": "b"}});
    let long = json!({"padding": "x".repeat(400), "limits": [1, 2]});
    let flags = [
        ("on", &is_ann, json!([true, false])),
        (
            "on/variant",
            &is_ann,
            json!([blue, {"name": "disabled", "enabled": false}]),
        ),
        ("a:28b:29", &is_ann, json!([true, false])),
        ("plain", &is_ann, json!([true, false])),
        ("number", &is_ann, json!([1, 9_007_199_254_740_993_u64])),
        ("object", &is_ann, json!([{"a": 1, "b": [2.0]}, long])),
        ("optional", &is_ann, json!(["a", null])),
        ("launched", &is_late, json!([true, false])),
        ("web.nav", &is_ann, json!([true, false])),
    ];
    let (env, at): (EnvironmentKey, _) = ("prod".parse().unwrap(), Version::ZERO);
    let states = flags.map(|(key, clause, values)| {
        let config = json!({"type": "json", "variants": {"a": values[0], "b": values[1]},
            "off_variant": "b"});
        let rule = json!({"when": [clause], "serve": {"variant": "a"}});
        let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "b"}});
        let config = Extended::<FlagConfig>::parse(&key.parse().unwrap(), &config.to_string());
        let policy = Extended::<TargetingPolicy>::parse(&policy.to_string()).unwrap();
        let state = policy.compile(&config.unwrap(), [at; 3], &NoReferences, &Limits::default());
        state.unwrap().encoded(&env)
    });
    Comparer {
        snapshot: Snapshot::load(&ConfigSnapshot::new(env, at, states.into()).unwrap()).unwrap(),
        vendor,
        prefix: prefix.into(),
        now_ms: NOW_MS,
    }
}

fn run(comparer: &Comparer, log: impl Into<Vec<u8>>) -> Summary {
    let (summary, read) = replay(comparer, Lines::new(Cursor::new(log.into())).unwrap());
    read.unwrap();
    summary
}

fn line(flag: &str, key: &str, value: Value) -> Value {
    json!({"flag": flag, "context": {"targetingKey": key}, "value": value})
}

fn with(mut line: Value, field: &str, value: Value) -> Value {
    line[field] = value;
    line
}

fn example(line: &Value, flag: &str) -> Box<Example> {
    let mut summary = run(&comparer(None, ""), line.to_string());
    summary.flags.remove(flag).unwrap().example.unwrap()
}

fn exit(summary: &Summary) -> u8 {
    verdict("log", summary).map_or_else(|failure| failure.code(), |()| 0)
}

#[test]
fn values_are_compared_as_the_application_sees_them() {
    let comparer = comparer(None, "");
    for (line, differences) in [
        (line("on", "ann", json!(true)), 0),
        (line("on", "bob", json!(true)), 1),
        (line("on", "ann", json!(1)), 1),
        (line("on", "ann", json!("true")), 1),
        (line("number", "ann", json!(1.0)), 0),
        (line("number", "ann", json!(1.000_000_1)), 1),
        (line("number", "bob", json!(9_007_199_254_740_992_u64)), 1),
        (line("object", "ann", json!({"b": [2], "a": 1.0})), 0),
        (line("object", "ann", json!({"a": 1})), 1),
        (line("object", "ann", json!({"a": 1, "b": [2, 3]})), 1),
        (line("optional", "bob", Value::Null), 0),
        (line("optional", "bob", json!("mine")), 1),
        (
            with(
                line("optional", "bob", json!("mine")),
                "default",
                json!("mine"),
            ),
            0,
        ),
        (
            with(
                line("optional", "ann", json!("mine")),
                "default",
                json!("mine"),
            ),
            1,
        ),
        (line("gone", "ann", json!(false)), 1),
        (
            with(line("gone", "ann", json!(false)), "default", json!(false)),
            0,
        ),
        (
            with(line("gone", "ann", json!(true)), "default", json!(false)),
            1,
        ),
        (line("launched", "ann", json!(true)), 0),
        (
            with(
                line("launched", "ann", json!(true)),
                "at",
                json!(1_750_000_000.5),
            ),
            0,
        ),
        (
            with(
                line("launched", "ann", json!(false)),
                "at",
                json!("2024-12-31T23:00:00Z"),
            ),
            0,
        ),
        (
            with(
                line("launched", "ann", json!(true)),
                "at",
                json!(1_700_000_000_000_u64),
            ),
            1,
        ),
    ] {
        let summary = run(&comparer, line.to_string());
        assert_eq!(
            (summary.evaluations, summary.differences),
            (1, differences),
            "{line}"
        );
    }
}

#[test]
fn unleash_results_are_compared_with_both_flags() {
    let comparer = comparer(Some(Vendor::Unleash), "");
    let blue =
        json!({"name": "blue", "enabled": true, "payload": {"type": "string", "value": "b"}});
    let disabled = json!({"name": "disabled", "enabled": false, "payload": null});
    for (flag, user, value, differing) in [
        ("on", "ann", json!(true), None),
        ("a(b)", "ann", json!(true), None),
        ("gone", "ann", json!(false), None),
        ("gone", "ann", json!(true), Some("gone")),
        ("on", "ann", with(blue.clone(), "weight", json!(500)), None),
        ("on/variant", "ann", blue.clone(), None),
        ("on", "bob", blue.clone(), Some("on/variant")),
        (
            "on",
            "ann",
            with(
                blue.clone(),
                "payload",
                json!({"type": "string", "value": "c"}),
            ),
            Some("on/variant"),
        ),
        (
            "on",
            "bob",
            with(
                disabled.clone(),
                "payload",
                json!({"type": "", "value": ""}),
            ),
            None,
        ),
        (
            "on",
            "bob",
            with(disabled.clone(), "featureEnabled", json!(true)),
            Some("on"),
        ),
        (
            "plain",
            "ann",
            with(disabled.clone(), "feature_enabled", json!(true)),
            None,
        ),
        (
            "plain",
            "ann",
            with(disabled, "feature_enabled", json!(false)),
            Some("plain"),
        ),
        ("plain", "ann", blue, Some("plain/variant")),
    ] {
        let line = json!({"flag": flag, "context": {"userId": user}, "value": value});
        let summary = run(&comparer, line.to_string());
        let mut all = summary.flags.iter().chain(&summary.missing_flags);
        let found = all.find(|(_, tally)| tally.differences > 0);
        assert_eq!(summary.evaluations, 1, "{line}");
        assert_eq!(found.map(|(key, _)| key.as_str()), differing, "{line}");
    }
}

#[test]
fn a_prefix_selects_the_imported_flags() {
    let summary = run(
        &comparer(None, "web."),
        line("nav", "ann", json!(true)).to_string(),
    );
    assert_eq!(summary.flags.keys().collect::<Vec<_>>(), ["web.nav"]);
    assert_eq!(exit(&summary), 0);
}

#[test]
fn a_log_that_proves_nothing_does_not_pass() {
    let unknown = with(line("gone", "ann", json!(false)), "default", json!(false));
    for (log, code) in [
        ("", 2),
        ("\n \r\n", 2),
        ("oops", 2),
        (&unknown.to_string(), 7),
    ] {
        assert_eq!(exit(&run(&comparer(None, ""), log)), code, "{log:?}");
    }
}

#[test]
fn an_invalid_line_is_named_and_the_rest_is_compared() {
    let good = line("on", "ann", json!(true));
    let changed = |field, value| with(good.clone(), field, value).to_string().into_bytes();
    for (bad, error) in [
        (
            br#"{"flag": "on", "cont"#.to_vec(),
            "EOF while parsing a string at column 20",
        ),
        (br#"["on", {}, true]"#.to_vec(), "not a JSON object"),
        (
            br#"{"flag": "on", "context": {}}"#.to_vec(),
            "missing field `value`",
        ),
        (
            br#"{"flag": "on", "value": true}"#.to_vec(),
            "missing field `context`",
        ),
        (b"{\"flag\": \"\xff\"}".to_vec(), "save it as UTF-8"),
        (
            changed("context", json!({"targetingKey": true})),
            "targetingKey: must be a string",
        ),
        (changed("at", json!("2026-01-01 12:00")), "Unix seconds"),
        (
            changed("at", json!(1_767_225_600_000_000_u64)),
            "Unix seconds",
        ),
        (
            changed("value", json!("x".repeat(1 << 20))),
            "longer than 1 MiB",
        ),
    ] {
        let log = [b"\n", &bad[..], format!("\n{good}\n").as_bytes()].concat();
        let summary = run(&comparer(None, ""), log);
        let invalid = &summary.invalid_examples[0];
        assert!(invalid.error.contains(error), "{}", invalid.error);
        assert_eq!(
            (invalid.line, summary.evaluations, exit(&summary)),
            (2, 1, 7)
        );
    }
}

#[test]
fn encodings_and_compression_read_alike() {
    let text = format!("\u{feff}{}\r\n", line("on", "änn", json!(false))).repeat(2);
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text.as_bytes()).unwrap();
    let gzip = gzip.finish().unwrap();
    let cut_off = Cursor::new(gzip[..gzip.len() - 4].to_vec());
    for log in [text.into_bytes(), utf16, gzip] {
        let summary = run(&comparer(None, ""), log);
        assert_eq!((summary.evaluations, exit(&summary)), (2, 0));
    }
    let read = Lines::new(cut_off).and_then(|lines| replay(&comparer(None, ""), lines).1);
    assert!(read.unwrap_err().to_string().contains("incomplete"));
}

#[test]
fn the_summary_does_not_grow_with_the_log() {
    let long = "x".repeat(2_000);
    let lines = (0..3 * MISSING_FLAGS_MAX).map(|n| {
        format!(
            "{}\noops\n",
            line(&format!("{n}{long}"), &long, json!([long]))
        )
    });
    let summary = run(&comparer(None, ""), lines.collect::<String>());
    assert_eq!(summary.missing_flags.len(), MISSING_FLAGS_MAX);
    assert_eq!(summary.more_missing_flags.differences, 2_000);
    assert_eq!((summary.differences, summary.invalid_lines), (3_000, 3_000));
    assert!(json!(summary).to_string().len() < 1_200 * MISSING_FLAGS_MAX);
}

#[test]
fn an_example_shows_where_long_values_differ() {
    let logged = json!({"padding": "x".repeat(400), "limits": [1, 3]});
    let example = example(&line("object", "bob", logged), "object");
    assert_eq!(example.pointer, "/limits");
    assert_eq!(
        (example.logged, example.served),
        (json!([1, 3]), json!([1, 2]))
    );
}

#[test]
fn an_example_names_what_the_log_lacks() {
    let unmapped = with(
        line("on", "", json!(true)),
        "context",
        json!({"key": "ann"}),
    );
    let timed = with(line("launched", "ann", json!(false)), "at", json!(NOW_MS));
    for (line, hint) in [
        (line("launched", "ann", json!(false)), Some("\"at\"")),
        (line("optional", "bob", json!("mine")), Some("\"default\"")),
        (unmapped, Some("--from")),
        (timed, None),
        (line("on", "bob", json!(true)), None),
    ] {
        let hints = example(&line, line["flag"].as_str().unwrap()).hints;
        assert_eq!(
            hints.len(),
            usize::from(hint.is_some()),
            "{line}: {hints:?}"
        );
        assert!(
            hints.concat().contains(hint.unwrap_or_default()),
            "{hints:?}"
        );
    }
}
