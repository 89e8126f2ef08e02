//! Translates the flags of other vendors into Pennon objects. Pure.
//!
//! Every translated object is compiled. A flag is refused if it, or anything that it uses, cannot be expressed, so
//! that no flag is imported with a part missing.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;
// The tests compile the fuzz target, which names this crate.
#[cfg(test)]
extern crate self as pennon_import;

mod condition;
pub mod context;
mod dropped;
mod file;
mod flagd;
mod json_logic;
mod launchdarkly;
#[cfg(test)]
mod tests;
mod unleash;

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{
    Bucketing, Document, Flag, FlagType, Policy, Prerequisite, Rollout, Rule, Segment, SegmentRule,
    Serve, Share,
};
use pennon_evaluator::{
    DEPTH_MAX, EvaluationState, Extended, Fault, FlagConfig, FlagKey, KeyError, Limits, References,
    SUBJECT_KEY, Scheme, SegmentKey, SegmentPolicy, StateKey, TargetingPolicy, Version,
    check_graph,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use self::condition::Condition;
pub use self::file::{VALUES_MAX, check_size, yaml_documents, yaml_documents_as};

/// The variant that serves the caller's default.
const CALLER_DEFAULT: &str = "caller-default";

/// The memory that the rules of one object may take. Flattening copies conditions, so a small file can ask for more.
const OBJECT_MEMORY_MAX: usize = 64 << 20;
const TOO_LARGE: &str = "its rules would be too large";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Vendor {
    Launchdarkly,
    Unleash,
    Flagd,
}

/// A way in which a vendor's SDKs differ from each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Sdk {
    /// flagd before 0.15
    #[value(name = "flagd-before-0.15", alias = "flagd-v1")]
    FlagdV1,
    /// flagd 0.15 to 0.18; with node, its JavaScript core 4
    #[value(name = "flagd-0.15-0.18", alias = "flagd-v2")]
    FlagdV2,
    /// flagd 0.19, which hashes CBOR; with python, its Python core 2
    #[value(name = "flagd-0.19", alias = "flagd-v3")]
    FlagdV3,
    /// Unleash SDKs from before October 2023, whose variants use another seed
    UnleashLegacy,
    /// Python SDKs, which treat some missing attributes differently
    Python,
    /// Node SDKs, which hash non-ASCII keys differently
    Node,
}

impl Sdk {
    /// Each puts the subjects of a `fractional` into other variants.
    pub const FLAGD_GENERATIONS: [Self; 3] = [Self::FlagdV1, Self::FlagdV2, Self::FlagdV3];
}

/// A flag or segment.
#[derive(Clone, Debug)]
pub struct Translated {
    /// `None` for a segment.
    pub flag: Option<Flag>,
    pub policy: Policy,
    pub segment: Segment,
    /// Whether the policy has its default, after which no rule could match.
    is_complete: bool,
    /// Roughly the bytes that its rules take, including those that were not kept because of the limit.
    memory: usize,
    /// How it differs from the original.
    pub approximations: BTreeSet<String>,
    /// What the application must do for it to be exact.
    pub notes: BTreeSet<String>,
    /// Whether its subjects depend on a generation of flagd that was not named.
    pub lacks_generation: bool,
}

/// By key: the object, or why it is refused.
type Objects = BTreeMap<String, Result<Translated, String>>;

#[derive(Debug, Default)]
pub struct Translation {
    pub flags: Objects,
    pub segments: Objects,
    /// The flags that are off at the vendor, including refused ones.
    pub off: BTreeSet<String>,
    /// The flags that the file says browsers must not get, including refused ones.
    pub server_only: BTreeSet<String>,
    /// The flags that the file says do not exist, or are archived. They need not have been imported.
    pub removed: BTreeSet<String>,
    /// Whether flags can exist at the vendor that are not in the file.
    pub is_partial: bool,
    /// Set if the file says that it is only a part of what was asked for: which part, and what to do.
    pub unread: Option<String>,
    /// The project or flag set, if the file names it. Several are joined with `+`.
    pub project: Option<String>,
    /// About the file as a whole.
    pub notes: BTreeSet<String>,
    /// What [`Translation::validate`] checks against.
    pub limits: Limits,
}

/// Why a file as a whole is unusable.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("{0}")]
    Syntax(String),
    #[error("{0}")]
    Form(String),
    #[error("it is in the format of {name}; use --from {name}", name = .0.name())]
    WrongVendor(Vendor),
    /// The file has several environments and none was chosen, or it lacks the chosen one.
    #[error("{}; choose one of: {}", match .wanted {
        Some(wanted) => format!("it has no environment {wanted:?}"),
        None => "it has several environments".into(),
    }, .found.join(", "))]
    Environment {
        wanted: Option<String>,
        found: Vec<String>,
    },
}

impl ReadError {
    fn unsupported(expected: &str) -> Self {
        Self::Form(format!(
            "it has no flags in a supported format; expected {expected}"
        ))
    }
}

impl Vendor {
    pub fn name(self) -> &'static str {
        match self {
            Self::Launchdarkly => "launchdarkly",
            Self::Unleash => "unleash",
            Self::Flagd => "flagd",
        }
    }

    fn reads(self, document: &Value) -> bool {
        match self {
            Self::Launchdarkly => launchdarkly::forms::is_form(document),
            Self::Unleash => unleash::forms::is_form(document),
            Self::Flagd => flagd::forms::is_form(document),
        }
    }

    /// Translates the text of a file. Call [`Translation::validate`] afterwards.
    ///
    /// `environment` is the vendor's name for the one to read, where the file has several. For flagd it is
    /// a flag set, a Kubernetes resource or a namespace.
    pub fn read(
        self,
        text: &str,
        sdks: &[Sdk],
        environment: Option<&str>,
    ) -> Result<Translation, ReadError> {
        let documents = file::documents(text)?;
        if !documents.iter().any(|document| self.reads(document))
            && let Some(other) = [Self::Launchdarkly, Self::Unleash, Self::Flagd]
                .into_iter()
                .find(|other| documents.iter().any(|document| other.reads(document)))
        {
            return Err(ReadError::WrongVendor(other));
        }
        let mut translation = match self {
            Self::Launchdarkly => launchdarkly::translate(&documents, sdks, environment),
            Self::Unleash => unleash::translate(&documents, sdks, environment),
            Self::Flagd => flagd::translate(&documents, sdks, environment),
        }?;
        if let Some(unread) = &translation.unread {
            translation.notes.insert(unread.clone());
        } else if translation.is_partial {
            let note =
                "the file may hold only some of the flags, so absent ones are left as they are";
            translation.notes.insert(note.into());
        }
        for one in translation
            .flags
            .values_mut()
            .chain(translation.segments.values_mut())
            .flatten()
        {
            if self != Self::Launchdarkly && sdks.contains(&Sdk::Node) && one.has_rollout() {
                let caveat = "subjects with non-ASCII keys may move, because the Node SDK hashes \
                              them differently";
                one.approximations.insert(caveat.into());
            }
        }
        Ok(translation)
    }
}

impl References for Translation {
    fn segment_exists(&self, key: &SegmentKey) -> bool {
        self.segments.contains_key(key.as_str())
    }

    fn flag_variants(&self, key: &FlagKey) -> Option<Vec<String>> {
        let flag = self.flags.get(key.as_str())?.as_ref().ok()?.flag.as_ref()?;
        Some(flag.variants.keys().cloned().collect())
    }
}

impl Translation {
    /// The environment to read, of those in the file; empty if the file names none.
    fn choose_environment<'a>(
        &mut self,
        wanted: Option<&str>,
        found: impl IntoIterator<Item = &'a str>,
    ) -> Result<String, ReadError> {
        let found = BTreeSet::from_iter(found);
        let chosen = match (wanted, found.first()) {
            (None, None) => return Ok(String::new()),
            (Some(wanted), None) => {
                let note = format!("the file names no environment, so it may not be from {wanted}");
                self.notes.insert(note);
                return Ok(String::new());
            }
            (Some(wanted), _) if found.contains(wanted) => wanted,
            (None, Some(only)) if found.len() == 1 => *only,
            _ => {
                return Err(ReadError::Environment {
                    wanted: wanted.map(Into::into),
                    found: found.into_iter().map(Into::into).collect(),
                });
            }
        };
        self.notes.insert(format!("read {chosen} from the file"));
        Ok(chosen.into())
    }

    fn set_project<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        self.project = (!names.is_empty()).then(|| names.join("+"));
    }

    /// Refuses what does not compile or depends on a refused object, and passes caveats on to dependents.
    pub fn validate(&mut self) {
        let compile = |objects: &Objects| {
            objects
                .iter()
                .map(|(key, one)| {
                    one.as_ref()
                        .map_err(Clone::clone)
                        .and_then(|one| self.compile_within_limits(key, one))
                        .map(|state| (state.base.state_key(), state.base.uses()))
                })
                .collect::<Vec<_>>()
        };
        let compiled = [compile(&self.flags), compile(&self.segments)]
            .into_iter()
            .flatten();
        let mut uses = BTreeMap::new();
        for (object, compiled) in self
            .flags
            .values_mut()
            .chain(self.segments.values_mut())
            .zip(compiled)
        {
            match compiled {
                Ok((key, used)) => drop(uses.insert(key, used)),
                Err(why) => *object = Err(why),
            }
        }
        for key in uses.keys() {
            if let Err(fault) = check_graph(
                key,
                &|key| uses.get(key).cloned().unwrap_or_default(),
                DEPTH_MAX,
            ) {
                *self.object(key) = Err(fault.to_string());
            }
        }
        for _ in 0..DEPTH_MAX {
            for (key, used) in uses
                .iter()
                .flat_map(|(key, used)| used.iter().map(move |used| (key, used)))
            {
                let caveats = self
                    .object(used)
                    .as_ref()
                    .map(|one| (one.approximations.clone(), one.notes.clone()))
                    .map_err(|why| format!("{used} is refused: {why}"));
                match (self.object(key), caveats) {
                    (Err(_), _) => {}
                    (Ok(one), Ok((approximations, notes))) => {
                        one.approximations.extend(approximations);
                        one.notes.extend(notes);
                    }
                    (object, Err(why)) => *object = Err(why),
                }
            }
        }
    }

    fn object(&mut self, key: &StateKey) -> &mut Result<Translated, String> {
        let objects = if key.as_flag().is_some() {
            &mut self.flags
        } else {
            &mut self.segments
        };
        objects
            .entry(key.key().into())
            .or_insert_with(|| Err("it is not in the file".into()))
    }

    fn compile_within_limits(
        &self,
        key: &str,
        one: &Translated,
    ) -> Result<Extended<EvaluationState>, String> {
        self.compile(key, one, &self.limits).map_err(|why| {
            match self.compile(key, one, &Limits::GREATEST) {
                Ok(_) => format!("{why}; the cluster's limits setting can raise this"),
                Err(_) => why,
            }
        })
    }

    fn compile(
        &self,
        key: &str,
        one: &Translated,
        limits: &Limits,
    ) -> Result<Extended<EvaluationState>, String> {
        if one.is_too_large() {
            return Err(TOO_LARGE.into());
        }
        let at = Version::ZERO;
        let invalid =
            |faults: Vec<Fault>| faults.first().map(ToString::to_string).unwrap_or_default();
        let Some(flag) = &one.flag else {
            return Extended::<SegmentPolicy>::parse(&one.segment.to_json().to_string())
                .map_err(invalid)?
                .compile(&key.parse().map_err(invalid_key)?, [at; 2], self, limits)
                .map_err(invalid);
        };
        if !one.is_complete {
            return Err("malformed: it has no default for all subjects".into());
        }
        let key = key.parse().map_err(invalid_key)?;
        let config =
            Extended::<FlagConfig>::parse(&key, &flag.to_json().to_string()).map_err(invalid)?;
        let policy = Extended::<TargetingPolicy>::parse(&one.policy.to_json().to_string())
            .map_err(invalid)?;
        for prerequisite in &policy.base.prerequisites {
            if let Some(Err(why)) = self.flags.get(prerequisite.flag.as_str()) {
                return Err(format!("flag/{} is refused: {why}", prerequisite.flag));
            }
        }
        policy
            .compile(&config, [at; 3], self, limits)
            .map_err(invalid)
    }
}

impl Translated {
    /// An empty segment, or a flag that is yet to be defined.
    fn new(enabled: bool) -> Self {
        Self {
            flag: None,
            policy: Policy::serving(CALLER_DEFAULT, enabled),
            segment: Segment::default(),
            is_complete: false,
            lacks_generation: false,
            memory: 0,
            approximations: BTreeSet::new(),
            notes: BTreeSet::new(),
        }
    }

    fn is_too_large(&self) -> bool {
        self.memory > OBJECT_MEMORY_MAX
    }

    fn has_rollout(&self) -> bool {
        let mut segment_rules = self.segment.rules.iter();
        self.policy.rollouts().next().is_some() || segment_rules.any(|rule| rule.rollout.is_some())
    }

    /// Defines the flag, with the narrowest type that holds its variants.
    fn define(
        &mut self,
        mut variants: Map<String, Value>,
        off_variant: &str,
        description: Option<&str>,
    ) {
        if variants.values().any(Value::is_null) {
            self.approximations
                .insert("a null value serves the default in the code".into());
        }
        let values = || variants.values().filter(|value| !value.is_null());
        let types = [
            (FlagType::Boolean, values().all(Value::is_boolean)),
            (FlagType::String, values().all(Value::is_string)),
            (FlagType::Number, values().all(Value::is_number)),
            (FlagType::Object, values().all(Value::is_object)),
        ];
        let value_type = types
            .iter()
            .find(|one| one.1)
            .map_or(FlagType::Json, |one| one.0);
        if off_variant == CALLER_DEFAULT
            || self.policy.to_json().to_string().contains(CALLER_DEFAULT)
        {
            variants.insert(CALLER_DEFAULT.into(), Value::Null);
        }
        self.flag = Some(build!(Flag {
            value_type,
            variants,
            off_variant: off_variant.into(),
            description: description.unwrap_or_default().into()
        }));
    }

    /// Appends one rule per alternative of a condition. A rule for everyone becomes the default and ends the list.
    fn rule(&mut self, when: Condition, serve: &Serve) {
        self.memory += when.memory();
        if let Serve::Rollout(rollout) = serve {
            let weights = rollout.weights.iter();
            let one_copy: usize = weights
                .map(|one| size_of_val(one) + one.variant.len())
                .sum();
            self.memory += when.0.len() * one_copy;
        }
        for clauses in when.0 {
            if self.is_complete || self.is_too_large() {
                return;
            }
            let rule = Rule::new(clauses, serve.clone());
            self.is_complete = rule.matches_everyone();
            match self.is_complete {
                true => self.policy.default = rule.serve,
                false => self.policy.rules.push(rule),
            }
        }
    }

    fn segment_rule(&mut self, when: Condition, share: Option<&Share>) {
        self.memory += when.memory();
        if self.is_too_large() {
            return;
        }
        let rules = when.0.into_iter().map(|when| {
            build!(SegmentRule {
                when,
                rollout: share.cloned()
            })
        });
        self.segment.rules.extend(rules);
    }

    fn require(&mut self, flag: &str, variants: Vec<String>, negate: bool) -> Result<(), String> {
        let prerequisite = Prerequisite::new(flag.parse().map_err(invalid_key)?, variants, negate);
        self.policy.prerequisites.push(prerequisite);
        Ok(())
    }

    /// Rewrites word boundaries, of which Pennon has only the ASCII form.
    fn pattern(&mut self, source: &str) -> String {
        let parts = source
            .split(r"\\")
            .map(|part| part.replace(r"\b", r"(?-u:\b)").replace(r"\B", r"(?-u:\B)"));
        let rewritten = parts.collect::<Vec<_>>().join(r"\\");
        if rewritten != source {
            self.approximations
                .insert(r"\b treats only ASCII characters as letters".into());
        }
        rewritten
    }
}

/// The items of a value, if it is a list.
fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The fields of a value, if it is an object.
fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Roughly the bytes that a value takes.
fn memory(value: &Value) -> usize {
    let text = value.as_str().map_or(0, str::len);
    let items: usize = list(value).map(memory).sum();
    let named = fields(value).map(|(name, field)| size_of::<String>() + name.len() + memory(field));
    size_of::<Value>() + text + items + named.sum::<usize>()
}

fn invalid_key(why: KeyError) -> String {
    format!("invalid key: {why}")
}

fn variant(name: &str) -> Serve {
    Serve::Variant(name.into())
}

fn bucketing(algorithm: Scheme, salt: String, mut bucket_by: Vec<String>) -> Bucketing {
    if bucket_by == [SUBJECT_KEY] {
        bucket_by.clear();
    }
    build!(Bucketing {
        algorithm,
        bucket_by,
        salt: Some(salt)
    })
}

/// A weight that is too large stays so, and the compiler refuses it.
fn rollout(bucketing: Bucketing, shares: &[(String, u64)], if_missing: Option<String>) -> Serve {
    let weights = shares
        .iter()
        .map(|(name, weight)| (name.as_str(), u32::try_from(*weight).unwrap_or(u32::MAX)));
    let mut rollout = Rollout::new(weights);
    rollout.bucketing = bucketing;
    rollout.if_missing = if_missing;
    rollout.into()
}

/// Refuses the attribute names that mean something else in Pennon.
fn attribute(name: String) -> Result<String, String> {
    match name.as_str() {
        "subject_key" | "targetingKey" | "$now" => {
            Err(format!("the attribute name {name} is reserved"))
        }
        _ => Ok(name),
    }
}

/// Reads a vendor's object, in which null means absent.
fn read<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    fn without_nulls(value: &Value) -> Value {
        match value {
            Value::Array(items) => items.iter().map(without_nulls).collect(),
            Value::Object(fields) => fields
                .iter()
                .filter(|(_, field)| !field.is_null())
                .map(|(name, field)| (name, without_nulls(field)))
                .collect(),
            other => other.clone(),
        }
    }
    serde_json::from_value(without_nulls(value)).map_err(|why| format!("malformed: {why}"))
}
