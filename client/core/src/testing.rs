//! Compiles flags that a test sets from code into a real snapshot, on top of those of a snapshot file.

mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pennon_evaluator::{
    AgeBound, ConfigSnapshot, EncodedState, EnvironmentKey, Extended, FlagConfig, FlagKey, Limits,
    NoReferences, Snapshot, StateKey, TargetingPolicy, Version,
};
use serde_json::{Map, Value, json};

pub use self::reads::Read;
pub(crate) use self::reads::ReadLog;
use crate::cache;
use crate::error::Error;
use crate::snapshot::held::{ClientSnapshot, Source};

/// The staleness bound, and an age beyond it.
const BOUND: Duration = Duration::from_secs(10);
const AGE_STALE: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default)]
pub struct State {
    pub flags: BTreeMap<FlagKey, Flag>,
    pub version: u64,
    pub stale: bool,
    /// The content of a snapshot file. Each of `flags` replaces its flag of that key.
    pub file: Option<ConfigSnapshot>,
    /// The flags of the file that the test has removed.
    pub removed: BTreeSet<FlagKey>,
}

#[derive(Clone, Default)]
pub struct Flag {
    pub value: Option<Value>,
    pub by_subject: BTreeMap<String, Value>,
    pub track: bool,
    pub changed_at: u64,
}

impl State {
    /// Starts from the bytes that `bootstrap` takes, of any environment and application.
    pub fn from_snapshot(bytes: &[u8]) -> Result<State, Error> {
        let restored = cache::read_snapshot_file(bytes, None)
            .map_err(|why| Error::settings(format!("invalid snapshot file: {why}")))?;
        Ok(State {
            version: restored.snapshot.version().get(),
            file: Some(restored.snapshot.to_config_snapshot()),
            ..State::default()
        })
    }

    pub fn load(&self) -> Result<Snapshot, String> {
        let environment = match &self.file {
            Some(file) => file.environment().clone(),
            None => EnvironmentKey::try_from("test").map_err(|e| e.to_string())?,
        };
        let hidden = self.flags.keys().chain(&self.removed);
        let hidden: BTreeSet<StateKey> = hidden.map(StateKey::flag).collect();
        let mut states = Vec::new();
        if let Some(file) = &self.file {
            states = file.states().to_vec();
            states.retain(|state| !hidden.contains(state.state_key()));
        }
        for (key, flag) in &self.flags {
            states.push(flag.state(key, &environment, &self.variants_in_file(key)?)?);
        }
        let version = Version::new(self.version).unwrap_or(Version::MAX);
        let config = ConfigSnapshot::new(environment, version, states);
        Snapshot::load(&config.map_err(|e| e.to_string())?).map_err(|e| e.to_string())
    }

    /// The variants that the file has for a flag, by name.
    fn variants_in_file(&self, flag: &FlagKey) -> Result<Map<String, Value>, String> {
        let key = StateKey::flag(flag);
        let Some(state) = self.file.as_ref().and_then(|file| file.state(&key)) else {
            return Ok(Map::new());
        };
        let mut state = state.to_json().map_err(|e| e.to_string())?;
        serde_json::from_value(state["variants"].take()).map_err(|e| e.to_string())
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
    fn state(
        &self,
        key: &FlagKey,
        environment: &EnvironmentKey,
        variants_in_file: &Map<String, Value>,
    ) -> Result<EncodedState, String> {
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
        let mut add_variant = |own_name: String, value: &Value| {
            // The file's flags name the variants of their prerequisites, so a value keeps the name that it has there.
            let in_file = variants_in_file.iter().find(|(_, found)| *found == value);
            let mut name = in_file.map_or(own_name, |(name, _)| name.clone());
            while in_file.is_none() && variants_in_file.contains_key(&name) {
                name += "-set";
            }
            variants.insert(name.clone(), value.clone());
            name
        };
        let common = add_variant("value".to_owned(), self.value.as_ref().unwrap_or(&neutral));
        let mut subjects: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (n, (subject, value)) in self.by_subject.iter().enumerate() {
            let variant = add_variant(format!("value-{n}"), value);
            subjects.entry(variant).or_default().push(subject);
        }
        let targets: Vec<Value> = subjects
            .iter()
            .map(|(variant, subjects)| json!({"variant": variant, "subjects": subjects}))
            .collect();
        let config = json!({
            "type": value_type, "variants": variants, "off_variant": common, "track": self.track,
        });
        let default = json!({"variant": common});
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
