//! FlagConfig, Environment, Application and settings as people write them. Source configuration.
//!
//! What must hold: parsing collects every fault with its place and gives a value only when there
//! is none; a FlagConfig that was parsed is sound in itself (its off variant exists, its values
//! have its type). Sizes are bounded when it is compiled, because bounds belong to the cluster.
//!
//! Left out: everything that needs a second document (`compile.rs`), what the setting `limits` says
//! (`limits.rs`), and storing: the cluster keeps the text as it was written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::extended::Options;
use crate::model::fault::{self, At, Fault, Faults, Fields};
use crate::model::ids::{ApplicationKey, EnvironmentKey, FlagKey, KEY_LEN_MAX};
use crate::model::limits::Limits;
use crate::model::project::check_project_name;
use crate::model::retention::Retention;

/// The type that every variant of a flag has. Stored by position: append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ValueType {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// A JSON number, read as f64.
    Number,
    /// A JSON object.
    Object,
}

impl ValueType {
    /// Returns the word for it: `boolean`, `string`, `number` or `object`.
    pub fn as_str(self) -> &'static str {
        match self {
            ValueType::Boolean => "boolean",
            ValueType::String => "string",
            ValueType::Number => "number",
            ValueType::Object => "object",
        }
    }

    /// Says whether a JSON value is of this type.
    pub fn admits(self, value: &Value) -> bool {
        match self {
            ValueType::Boolean => value.is_boolean(),
            ValueType::String => value.is_string(),
            ValueType::Number => value.is_number(),
            ValueType::Object => value.is_object(),
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What a client answers with when its snapshot is older than the staleness bound. Stored by
/// position: append only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnStale {
    /// The last good answer, marked STALE.
    #[default]
    Serve,
    /// The caller's default.
    Default,
}

impl OnStale {
    /// Returns `serve` or `default`.
    pub fn as_str(self) -> &'static str {
        match self {
            OnStale::Serve => "serve",
            OnStale::Default => "default",
        }
    }
}

/// What a flag is. Source configuration, one per flag, shared by all environments.
///
/// ```
/// use pennon_evaluator::{Extended, FlagConfig, FlagKey};
/// let key: FlagKey = "checkout.new-ui".parse()?;
/// let text = r#"{"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off"}"#;
/// assert_eq!(Extended::<FlagConfig>::parse(&key, text).map(|c| c.base.salt), Ok("checkout.new-ui".to_owned()));
///
/// let faults = Extended::<FlagConfig>::parse(&key, &text.replace("false", "\"no\"")).unwrap_err();
/// assert_eq!(faults[0].pointer, "/variants/off");
/// # Ok::<(), pennon_evaluator::KeyError>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct FlagConfig {
    /// Its key.
    pub key: FlagKey,
    /// The type of all its variants.
    pub value_type: ValueType,
    /// The variants by name: at least one, names of 1 to 256 bytes.
    pub variants: BTreeMap<String, Value>,
    /// The variant served while the flag is disabled or a prerequisite fails.
    pub off_variant: String,
    /// For people.
    pub description: String,
    /// For people, in the order written.
    pub tags: Vec<String>,
    /// What subjects are bucketed with unless a rollout has its own salt: 1 to 256 bytes, the key
    /// when left out. Immutable after creation; the leader's Writer sees to that.
    pub salt: String,
    /// What a stale client answers.
    pub on_stale: OnStale,
    /// An archived flag answers `FLAG_NOT_FOUND`.
    pub archived: bool,
    /// Whether every evaluation asks for an ExposureEvent.
    pub track: bool,
}

impl FlagConfig {
    /// Checks what can be checked on the FlagConfig alone.
    pub(crate) fn check(&self, options: &Options, faults: &mut Faults) {
        let root = At::ROOT;
        let variants = root.key("variants");
        if self.variants.is_empty() {
            faults.push(&variants, "a flag must have at least one variant");
        }
        for (name, value) in &self.variants {
            let at = variants.key(name);
            check_name(name, "the name of a variant", &at, faults);
            // Null serves the default in the caller's code, so it suits every type.
            if !self.value_type.admits(value) && !options.is_json && !value.is_null() {
                let wanted = format!("a value of the flag's type {}", self.value_type);
                faults.push(&at, fault::wrong(&wanted, value));
            }
        }
        if !self.variants.is_empty() && !self.variants.contains_key(&self.off_variant) {
            faults.push(&root.key("off_variant"), self.no_variant(&self.off_variant));
        }
        if !self.salt.is_empty() {
            check_name(&self.salt, "a salt", &root.key("salt"), faults);
        }
    }

    /// Checks the sizes that a cluster limits.
    ///
    /// # Errors
    /// Every fault found.
    ///
    /// ```
    /// use pennon_evaluator::{Extended, FlagConfig, Limits};
    /// let text = r#"{"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off"}"#;
    /// let config = Extended::<FlagConfig>::parse(&"new-ui".parse().unwrap(), text).unwrap().base;
    /// assert!(config.check_within(&Limits::default()).is_ok());
    ///
    /// let one = Limits::parse(r#"{"variants": 1}"#).unwrap();
    /// assert_eq!(config.check_within(&one).unwrap_err()[0].pointer, "/variants");
    /// ```
    pub fn check_within(&self, limits: &Limits) -> Result<(), Vec<Fault>> {
        let mut faults = Faults::default();
        self.canonical_variants(limits, &mut faults);
        faults.finish(Some(()))
    }

    /// Returns the variants with their values as canonical JSON, and complains about sizes.
    pub(crate) fn canonical_variants(
        &self,
        limits: &Limits,
        faults: &mut Faults,
    ) -> Vec<(&str, String)> {
        let root = At::ROOT;
        let at = root.key("variants");
        let (found, max) = (self.variants.len(), limits.variants_max);
        fault::check_count(found, max, "variants", &at, faults);
        let mut variants = Vec::with_capacity(found);
        for (name, value) in &self.variants {
            let (value, max) = (fault::canonical(value), limits.variant_value_len_max);
            if value.len() > max {
                let len = value.len();
                let message = format!("a variant value must be at most {max} bytes, not {len}");
                faults.push(&at.key(name), message);
            }
            variants.push((name.as_str(), value));
        }
        variants
    }

    /// Says that there is no such variant, and which there are.
    pub(crate) fn no_variant(&self, name: &str) -> String {
        let known: Vec<&str> = self.variants.keys().map(String::as_str).collect();
        format!(
            "the flag has no variant {name:?}; {}",
            fault::offer(name, &known)
        )
    }
}

/// What an environment is. Source configuration.
///
/// ```
/// use pennon_evaluator::{Environment, EnvironmentKey};
/// let key: EnvironmentKey = "production".parse()?;
/// let production = Environment::parse(&key, r#"{"protected":true}"#).unwrap_or_default();
/// assert_eq!((production.protected, production.staleness_bound_ms), (true, 10_000));
///
/// let faults = Environment::parse(&key, r#"{"staleness_bound_ms":5}"#).unwrap_err();
/// assert_eq!(faults[0].pointer, "/staleness_bound_ms");
/// # Ok::<(), pennon_evaluator::KeyError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environment {
    /// A name for people.
    pub name: Option<String>,
    /// For people.
    pub description: String,
    /// Whether changes here need more care than elsewhere.
    pub protected: bool,
    /// The staleness bound in milliseconds, 1,000 to 600,000; 10,000 when left out.
    pub staleness_bound_ms: u64,
}

impl Environment {
    const FIELDS: [&'static str; 12] = [
        "key",
        "name",
        "description",
        "protected",
        "preview",
        "always_confirm",
        "require_approval",
        "require_approval_for",
        "hold_disables",
        "protect_read_flags",
        "live_review",
        "staleness_bound_ms",
    ];
    /// The staleness bound of an environment that does not name one.
    pub const STALENESS_BOUND_MS_DEFAULT: u64 = 10_000;
    /// The least and the greatest staleness bound: three heartbeats need some time, and an answer
    /// that may be ten minutes old is no longer worth calling fresh.
    pub const STALENESS_BOUND_MS_RANGE: (u64, u64) = (1_000, 600_000);

    /// Reads an environment from JSON. `key` may be left out of the text; when given it must be
    /// the same.
    ///
    /// # Errors
    /// Every fault found, each with its JSON pointer.
    pub fn parse(key: &EnvironmentKey, json: &str) -> Result<Environment, Vec<Fault>> {
        let value = fault::parse(json)?;
        let mut faults = Faults::default();
        let environment = Self::read(key, &value, &mut faults);
        faults.finish(environment)
    }

    /// Returns the staleness bound.
    pub fn staleness_bound(&self) -> Duration {
        Duration::from_millis(self.staleness_bound_ms)
    }

    fn read(key: &EnvironmentKey, value: &Value, faults: &mut Faults) -> Option<Environment> {
        let fields = Fields::open(value, &At::ROOT, &Self::FIELDS, faults)?;
        check_same_key(&fields, key.as_str(), faults);
        let bound = fields.optional("staleness_bound_ms").map(|value| {
            let at = fields.at.key("staleness_bound_ms");
            fault::integer(value, &at, Self::STALENESS_BOUND_MS_RANGE, faults)
        });
        // Only the store reads these.
        fields.boolean_or("require_approval", false, faults);
        read_projects(&fields, "require_approval_for", faults);
        fields.boolean_or("always_confirm", false, faults);
        fields.boolean_or("preview", false, faults);
        fields.boolean_or("live_review", true, faults);
        // Stored environments and files have these two. Nothing reads them, because they describe the default.
        fields.boolean_or("hold_disables", false, faults);
        fields.boolean_or("protect_read_flags", false, faults);
        Some(Environment {
            name: fields.string("name", faults),
            description: fields.string("description", faults).unwrap_or_default(),
            protected: fields.boolean_or("protected", false, faults),
            staleness_bound_ms: bound.flatten().unwrap_or(Self::STALENESS_BOUND_MS_DEFAULT),
        })
    }
}

impl Default for Environment {
    fn default() -> Environment {
        Environment {
            name: None,
            description: String::new(),
            protected: false,
            staleness_bound_ms: Self::STALENESS_BOUND_MS_DEFAULT,
        }
    }
}

/// What one application needs: the flags with any of its tags or projects, and whatever those use. Source configuration.
///
/// ```
/// use pennon_evaluator::{Application, ApplicationKey};
/// let key: ApplicationKey = "shop/web".parse()?;
/// let shop = Application::parse(&key, r#"{"tags":["checkout","search"]}"#).unwrap();
/// assert_eq!(shop.tags, ["checkout", "search"]);
///
/// let faults = Application::parse(&key, r#"{"tags":["checkout","checkout"]}"#).unwrap_err();
/// assert_eq!(faults[0].pointer, "/tags/1");
/// # Ok::<(), pennon_evaluator::KeyError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Application {
    /// Its key.
    pub key: ApplicationKey,
    /// Up to 100 tags of 1 to 256 bytes, each once, in the order written. Empty only if it selects by project.
    pub tags: Vec<String>,
    /// For people.
    pub description: String,
}

impl Application {
    const FIELDS: [&'static str; 4] = ["key", "tags", "projects", "description"];
    /// The most tags that an application has.
    pub const TAGS_MAX: usize = 100;

    /// Reads an application from JSON. `key` may be left out of the text; when given it must be the
    /// same.
    ///
    /// # Errors
    /// Every fault found, each with its JSON pointer.
    pub fn parse(key: &ApplicationKey, json: &str) -> Result<Application, Vec<Fault>> {
        let value = fault::parse(json)?;
        let mut faults = Faults::default();
        let application = Self::read(key, &value, &mut faults);
        faults.finish(application)
    }

    fn read(key: &ApplicationKey, value: &Value, faults: &mut Faults) -> Option<Application> {
        let root = At::ROOT;
        let fields = Fields::open(value, &root, &Self::FIELDS, faults)?;
        check_same_key(&fields, key.as_str(), faults);
        let at = root.key("tags");
        let projects = read_projects(&fields, "projects", faults);
        if projects.is_empty() {
            fields.required("tags", faults)?;
        }
        let count = value["tags"].as_array().map_or(0, Vec::len);
        fault::check_count(count, Self::TAGS_MAX, "tags", &at, faults);
        if count > Self::TAGS_MAX {
            return None;
        }
        let mut seen = BTreeSet::new();
        let tags = fields.list("tags", faults, |value, at, faults| {
            let tag = fault::string(value, at, faults)?;
            check_name(&tag, "a tag", at, faults);
            if !seen.insert(tag.clone()) {
                faults.push(at, format!("duplicate tag {tag:?}"));
            }
            Some(tag)
        });
        if value["tags"] == Value::Array(Vec::new()) && projects.is_empty() {
            faults.push(&at, "at least one tag or project is required");
        }
        Some(Application {
            key: key.clone(),
            tags,
            description: fields.string("description", faults).unwrap_or_default(),
        })
    }
}

/// Something that is set once for a whole cluster. Source configuration, one object per name.
///
/// ```
/// use pennon_evaluator::Setting;
/// let limits: Setting = "limits".parse()?;
/// assert!(limits.check(r#"{"rules": 2000}"#).is_ok());
/// assert_eq!(limits.check(r#"{"rules": 0}"#).unwrap_err()[0].pointer, "/rules");
///
/// let refusal = "colours".parse::<Setting>().unwrap_err();
/// assert_eq!(refusal.to_string(), "unknown setting \"colours\"; allowed: limits, history");
/// # Ok::<(), pennon_evaluator::UnknownSetting>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// How large things may be: [`Limits`].
    Limits,
    /// How much of the history is kept: [`Retention`].
    History,
}

impl Setting {
    /// All there are.
    pub const ALL: [Setting; 2] = [Setting::Limits, Setting::History];

    /// Returns its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Setting::Limits => "limits",
            Setting::History => "history",
        }
    }

    /// Checks a value.
    ///
    /// # Errors
    /// Every fault found, each with its JSON pointer.
    pub fn check(self, json: &str) -> Result<(), Vec<Fault>> {
        match self {
            Setting::Limits => Limits::parse(json).map(drop),
            Setting::History => Retention::parse(json).map(drop),
        }
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Setting {
    type Err = UnknownSetting;

    fn from_str(name: &str) -> Result<Setting, UnknownSetting> {
        let found = Setting::ALL
            .into_iter()
            .find(|setting| setting.as_str() == name);
        found.ok_or_else(|| UnknownSetting { name: name.into() })
    }
}

/// A name that no setting has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown setting {name:?}; allowed: {}", Setting::ALL.map(Setting::as_str).join(", "))]
pub struct UnknownSetting {
    name: String,
}

/// An optional list of project names.
fn read_projects(fields: &Fields<'_>, name: &str, faults: &mut Faults) -> Vec<String> {
    fields.list(name, faults, |value, at, faults| {
        let project = fault::string(value, at, faults)?;
        if let Err(error) = check_project_name(&project) {
            faults.push(at, error.to_string());
        }
        Some(project)
    })
}

/// Checks a name that people choose freely: 1 to 256 bytes without control characters.
pub(crate) fn check_name(name: &str, what: &str, at: &At<'_>, faults: &mut Faults) {
    if name.is_empty() {
        faults.push(at, format!("{what} must not be empty"));
    } else if name.len() > KEY_LEN_MAX {
        let len = name.len();
        faults.push(
            at,
            format!("{what} must be at most {KEY_LEN_MAX} bytes, not {len}"),
        );
    } else if name.chars().any(char::is_control) {
        faults.push(at, format!("{what} must not have control characters"));
    }
}

pub(crate) fn check_same_key(fields: &Fields<'_>, key: &str, faults: &mut Faults) {
    if let Some(given) = fields.string("key", faults)
        && given != key
    {
        let message = format!("must match the object's key {key:?}, not {given:?}");
        faults.push(&fields.at.key("key"), message);
    }
}
