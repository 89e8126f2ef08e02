//! Compiles flags that a test sets from code into a real snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_evaluator::{
    AgeBound, ConfigSnapshot, EncodedState, EnvironmentKey, Extended, FlagConfig, FlagKey, Limits,
    NoReferences, Snapshot, TargetingPolicy, Version,
};
use serde_json::{Map, Value, json};

use crate::snapshot::held::{ClientSnapshot, Source};

/// The staleness bound, and an age beyond it.
const BOUND: Duration = Duration::from_secs(10);
const AGE_STALE: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default)]
pub struct State {
    pub flags: BTreeMap<FlagKey, Flag>,
    pub version: u64,
    pub stale: bool,
}

#[derive(Clone, Default)]
pub struct Flag {
    pub value: Option<Value>,
    pub by_subject: BTreeMap<String, Value>,
    pub track: bool,
    pub changed_at: u64,
}

impl State {
    pub fn load(&self) -> Result<Snapshot, String> {
        let environment = EnvironmentKey::try_from("test").map_err(|e| e.to_string())?;
        let flags = self.flags.iter();
        let states: Result<Vec<EncodedState>, String> = flags
            .map(|(key, flag)| flag.state(key, &environment))
            .collect();
        let version = Version::new(self.version).unwrap_or(Version::MAX);
        let config = ConfigSnapshot::new(environment, version, states?);
        Snapshot::load(&config.map_err(|e| e.to_string())?).map_err(|e| e.to_string())
    }

    pub fn hold(&self, snapshot: Snapshot) -> ClientSnapshot {
        let age = if self.stale {
            AGE_STALE
        } else {
            Duration::ZERO
        };
        let proof = AgeBound::new(Duration::ZERO, Duration::ZERO, age);
        let mut held = ClientSnapshot::new(snapshot, "test".into(), proof, BOUND, None);
        held.source = Source::Code;
        held
    }
}

impl Flag {
    /// Compiles the flag: a variant for everybody, and one for each subject.
    fn state(&self, key: &FlagKey, environment: &EnvironmentKey) -> Result<EncodedState, String> {
        let first = self.value.as_ref().or(self.by_subject.values().next());
        let (value_type, neutral) = match first {
            Some(Value::Bool(_)) => ("boolean", json!(false)),
            Some(Value::Number(_)) => ("number", json!(0)),
            Some(Value::String(_)) => ("string", json!("")),
            Some(Value::Object(_)) => ("object", json!({})),
            Some(Value::Array(_)) => ("json", json!([])),
            other => return Err(format!("{key}: unsupported flag value {other:?}")),
        };
        let mut variants = Map::new();
        variants.insert("value".to_owned(), self.value.clone().unwrap_or(neutral));
        let mut targets = Vec::new();
        for (n, (subject, value)) in self.by_subject.iter().enumerate() {
            let variant = format!("value-{n}");
            targets.push(json!({"variant": variant, "subjects": [subject]}));
            variants.insert(variant, value.clone());
        }
        let config = json!({
            "type": value_type, "variants": variants, "off_variant": "value", "track": self.track,
        });
        let default = json!({"variant": "value"});
        let policy = json!({"enabled": true, "targets": targets, "default": default});
        let faults = |faults: Vec<pennon_evaluator::Fault>| {
            let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
            format!("{key}: {}", faults.join("; "))
        };
        let config = Extended::<FlagConfig>::parse(key, &config.to_string()).map_err(faults)?;
        let policy = Extended::<TargetingPolicy>::parse(&policy.to_string()).map_err(faults)?;
        let at = Version::new(self.changed_at).unwrap_or(Version::MAX);
        let limits = Limits {
            variants_max: usize::MAX,
            ..Limits::default()
        };
        let state = policy.compile(&config, [at; 3], &NoReferences, &limits);
        Ok(state.map_err(faults)?.encoded(environment))
    }
}
