//! The JSON of objects that only nodes read, flags with a JSON Schema, and tagged fields.

use std::fmt::Debug;
use std::sync::LazyLock;

use pennon_raft_store::codec;
use pennon_raft_store::command::{Command, Kind, ObjectId, Verdict};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Planned, Request};
use pennon_raft_store::tail::{Field, Tail};
use pennon_raft_store::values::{
    AlertRecord, AppliedFile, Erasure, ExperimentConfig, IssuerKeys, KillSwitch, PauseRecord,
    PendingChange, Predecessor, StoredValue, Watermark,
};
use serde::Serialize;

use super::commands::{self, next_id, origin, put};
use crate::targets::snapshots::{positional, to_positional};
use crate::targets::{DECODING, READING_JSON, Seen, USING_PATTERNS};

/// A value that is accepted reads the same after it was stored.
pub(crate) fn stored_value(bytes: &[u8], seen: &mut Seen) {
    let json = String::from_utf8_lossy(bytes);
    round_trip::<AlertRecord>(&json, seen);
    round_trip::<Erasure>(&json, seen);
    round_trip::<Watermark>(&json, seen);
    round_trip::<ExperimentConfig>(&json, seen);
    round_trip::<IssuerKeys>(&json, seen);
    round_trip::<KillSwitch>(&json, seen);
    round_trip::<PauseRecord>(&json, seen);
    round_trip::<Predecessor>(&json, seen);
    round_trip::<PendingChange>(&json, seen);
}

fn round_trip<T: StoredValue + Serialize + PartialEq + Debug>(json: &str, seen: &mut Seen) {
    let Ok(value) = READING_JSON.bounds_reading(json.len(), || T::parse(json)) else {
        return;
    };
    seen.note("value");
    let stored = serde_json::to_string(&value).unwrap();
    assert_eq!(T::parse(&stored), Ok(value));
}

pub(crate) fn stored_values() -> Vec<Vec<u8>> {
    let seeds = [
        r#"{"firings":[{"name":"errors","fingerprint":"a1","started_ms":5}],"forgotten_ms":1}"#,
        r#"{"requested_ms":5}"#,
        r#"{"issuer":"https://issuer.example","keys":[{"kty":"RSA","kid":"a","n":"AQAB","e":"AQAB"}],"fetched_ms":5}"#,
        r#"{"complete_until":"2030-01-01T00:00:00Z"}"#,
        r#"{"flag":"f","control":"off","metrics":["m"],"auto_end":true,"stop_early":true,"target_effect":0.05}"#,
        r#"{"by":"ada","at_ms":5,"reason":"errors","version":7,"hold":true}"#,
        r#"{"pauses":[{"since_ms":1,"until_ms":2,"cause":"off"},{"since_ms":3,"cause":"off"}]}"#,
        r#"{"version":7,"replaced":true,"peers":["n1:7850"]}"#,
        r#"{"version":7,"replaced":true,"lost_kill_switches":[{"environment":"e","flag":"f","record":"","hold":true,"reported_at":9}]}"#,
        r#"{"state":"active","authors":[{"id":"a","actor":"ada"}],"environments":["e"],"step":0,"due_ms":5,"timeline":[],
            "needs_approval":true,"from_files":true,"directory":"shop","keeps_attribute":true,"names_last_step":true,
            "writes":[{"kind":"policy","environment":"e","key":"f","op":"put","value":{"enabled":true},"only_targets":true}],
            "applied_files":[{"kind":"applied-file","key":"shop policy e f","op":"put","value":{"exported_version":3}}]}"#,
    ];
    accepted(&seeds, stored_value, "value")
}

/// The first line is the key of a record, and the rest its value. Both read the same after they were stored.
pub(crate) fn applied_file(bytes: &[u8], seen: &mut Seen) {
    let text = String::from_utf8_lossy(bytes);
    let (key, json) = text.split_once('\n').unwrap_or((&text, ""));
    let Ok(id) = ObjectId::new(Kind::AppliedFile, None, key) else {
        return seen.note("invalid key");
    };
    let (directory, object) = AppliedFile::subject(&id).unwrap();
    assert_eq!(AppliedFile::id(directory, &object), id);
    let Ok(record) = READING_JSON.bounds_reading(json.len(), || AppliedFile::parse(json)) else {
        return seen.note("invalid value");
    };
    seen.note("record");
    let stored = record.to_text();
    assert_eq!(AppliedFile::parse(&stored).unwrap().to_text(), stored);
}

pub(crate) fn applied_files() -> Vec<Vec<u8>> {
    let seeds = [
        ("- flag f", r#"{"is_removed":true}"#),
        ("shop segment e s", r#"{"is_released":true,"value":{}}"#),
        ("shop environment e", r#"{"object_version":4}"#),
        (
            "shop policy e f",
            r#"{"cluster":"1","exported_version":3,"value":{"enabled":true}}"#,
        ),
    ];
    let seeds = seeds.map(|(key, value)| format!("{key}\n{value}"));
    accepted(
        &seeds.each_ref().map(String::as_str),
        applied_file,
        "record",
    )
}

fn accepted(seeds: &[&str], target: fn(&[u8], &mut Seen), answer: &str) -> Vec<Vec<u8>> {
    for seed in seeds {
        let mut seen = Seen::default();
        target(seed.as_bytes(), &mut seen);
        assert!(seen.0.contains_key(answer), "not accepted: {seed}");
    }
    seeds.iter().map(|seed| seed.as_bytes().to_vec()).collect()
}

/// The leader plans a flag within bounded memory, whatever its schema.
pub(crate) fn value_schema(bytes: &[u8], seen: &mut Seen) {
    static MACHINE: LazyLock<Machine> = LazyLock::new(|| {
        let mut machine = commands::machine().clone();
        let raise = codec::encode(COMMAND_FORMAT, &Command::Raise(FEATURE_LEVEL)).unwrap();
        machine.apply(next_id(&machine), Entry::Command(&raise));
        machine
    });
    let request = Request {
        overrides_approval: false,
        onto: None,
        writes: vec![put(ObjectId::flag("g"), &String::from_utf8_lossy(bytes))],
        origin: origin(None),
    };
    let mut draft = DraftBatch::on(&MACHINE);
    match USING_PATTERNS.bounds(bytes.len(), || draft.plan(&request)) {
        Planned::Batched(item, _) if matches!(item.verdict, Verdict::Commit { .. }) => {
            seen.note("committed");
        }
        _ => seen.note("refused"),
    }
}

pub(crate) fn value_schemas() -> Vec<Vec<u8>> {
    let seeds = [
        r##"{"type":"json","variants":{"a":{"host":"a.example","ports":[1,2]}},"off_variant":"a","schema":{
            "type":"object","required":["host"],"unevaluatedProperties":false,"$defs":{"port":{"type":"integer","minimum":1,"multipleOf":0.5}},
            "properties":{"host":{"format":"hostname","pattern":"^[a-z.]+$"},"ports":{"items":{"$ref":"#/$defs/port"},"uniqueItems":true}}}}"##,
        r#"{"type":"string","variants":{"a":"red","b":"blue"},"off_variant":"a","schema":{
            "$schema":"http://json-schema.org/draft-07/schema#","oneOf":[{"const":"red"},{"enum":["blue"],"not":{"maxLength":1}}]}}"#,
    ];
    accepted(&seeds, value_schema, "committed")
}

const NUMBERS: Field<Vec<u64>> = Field::new("numbers");
const NAME: Field<String> = Field::new("name");

/// Setting a field changes no other, whatever the tail had.
pub(crate) fn tail(bytes: &[u8], seen: &mut Seen) {
    let Ok(mut tail) = DECODING.bounds_reading(bytes.len(), || positional::<Tail>(bytes)) else {
        return seen.note("unreadable");
    };
    seen.note("tail");
    let numbers = tail.get(&NUMBERS);
    let name = String::from_utf8_lossy(bytes).into_owned();
    tail.set(&NAME, &name);
    assert_eq!(tail.get(&NAME), Some(name));
    assert_eq!(tail.get(&NUMBERS), numbers);
}

pub(crate) fn tails() -> Vec<Vec<u8>> {
    let mut tail = Tail::default();
    tail.set(&NUMBERS, &vec![1, 2]);
    tail.set(&NAME, &"ada".to_owned());
    vec![to_positional(&tail)]
}
