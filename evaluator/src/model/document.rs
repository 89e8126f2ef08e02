//! Flags, policies and segments as typed documents, with every option as an ordinary field.
//!
//! A document holds what its author wrote. It has a valid shape; whether its names exist and its values suit their
//! operators is decided when it is compiled.
//!
//! ```
//! use pennon_evaluator::document::{Document, Policy, Serve};
//! let written = serde_json::json!({"enabled": true, "rules": [], "default": {"variant": "off"}});
//! let mut policy = Policy::from_json(&written).unwrap();
//! policy.default = Serve::Variant("on".into());
//! assert_eq!(
//!     policy.to_json_like(&written).to_string(),
//!     r#"{"enabled":true,"rules":[],"default":{"variant":"on"}}"#
//! );
//! ```

mod notation;
pub(super) mod parse;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value};

use self::notation::is_default;
pub use self::notation::{Document, is_enabled, may_split_or_depend, with_enabled};
use super::config::OnStale;
use super::extended::NOW;
use super::ids::FlagKey;
use super::metadata::Metadata;
use super::policy::{Experiment, Op, SUBJECT_KEY, TARGETING_KEY, Target, Weight};
use crate::operators::ranges::Ranges;
use crate::operators::scheme::Scheme;

/// The most attributes that an experiment can declare for breakdowns.
pub const BREAKDOWNS_MAX: usize = 3;

/// The field of a flag, policy or segment in which an import records what it wrote. It does not affect evaluation, so the
/// typed documents omit it, and [`Document::to_json_like`] keeps it.
pub const IMPORTED: &str = "imported";

/// The removal date of a permanent flag.
pub const NEVER: &str = "never";

/// A flag definition, shared by all environments.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Flag {
    /// Optional, since the flag is stored under its key.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<String>,
    /// The type of all its variants.
    #[serde(rename = "type")]
    pub value_type: FlagType,
    /// The values by variant name, in the order written.
    pub variants: Map<String, Value>,
    /// The variant served while the flag is disabled or a prerequisite fails.
    pub off_variant: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// Applications select flags by tag.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    /// The bucketing salt. Default: the key.
    #[serde(skip_serializing_if = "is_default")]
    pub salt: Option<String>,
    /// What a stale client serves.
    #[serde(skip_serializing_if = "is_default")]
    pub on_stale: OnStale,
    /// An archived flag evaluates as not found.
    #[serde(skip_serializing_if = "is_default")]
    pub archived: bool,
    /// Whether every evaluation records an exposure.
    #[serde(skip_serializing_if = "is_default")]
    pub track: bool,
    /// Browser tokens get it as not found. Nodes enforce this, so it is in no compiled state.
    #[serde(skip_serializing_if = "is_default")]
    pub server_only: bool,
    /// The project whose editors may change it. Like the next two, it is in no compiled state.
    #[serde(skip_serializing_if = "is_default")]
    pub project: Option<String>,
    /// Whom to ask about it. It gives no rights.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: Option<String>,
    /// The last day on which it should exist, as `YYYY-MM-DD` in UTC, or [`NEVER`] for a permanent flag.
    #[serde(skip_serializing_if = "is_default")]
    pub remove_by: Option<String>,
    /// A JSON Schema for the values of its variants. The cluster checks it, and it is in no compiled state.
    #[serde(skip_serializing_if = "is_default")]
    pub schema: Option<Value>,
    /// What applications get with an evaluation's details. It travels beside the compiled states.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub metadata: Metadata,
}

/// The type of a flag's variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FlagType {
    /// `true` or `false`.
    #[default]
    Boolean,
    /// Text.
    String,
    /// A JSON number.
    Number,
    /// A JSON object.
    Object,
    /// Any JSON value.
    Json,
}

/// How a flag is served in one environment.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Policy {
    /// The kill switch: a disabled flag serves its off variant.
    pub enabled: bool,
    /// A subject that fails one gets the off variant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prerequisites: Vec<Prerequisite>,
    /// Subjects with a variant of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// The first matching rule applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// Served to all other subjects.
    pub default: Serve,
    /// Replaces the definition's off variant in this environment. See [`Policy::off`].
    #[serde(skip_serializing_if = "is_default")]
    pub off_variant: Option<String>,
}

/// Another flag that must be enabled and serve one of these variants.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Prerequisite {
    /// The other flag.
    pub flag: FlagKey,
    /// Its accepted variants.
    pub variants: Vec<String>,
    /// Requires the opposite.
    #[serde(skip_serializing_if = "is_default")]
    pub negate: bool,
}

/// What to serve to the subjects that match all clauses.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Rule {
    /// See [`Rule::name`].
    #[serde(skip_serializing_if = "is_default")]
    pub id: Option<String>,
    /// The clauses.
    pub when: Vec<Clause>,
    /// What is served.
    pub serve: Serve,
}

/// One condition on the subject.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Clause {
    /// The attribute; none for [`Op::InSegment`].
    #[serde(skip_serializing_if = "is_default")]
    pub attribute: Option<String>,
    /// The comparison.
    pub op: Op,
    /// The clause matches if any value does.
    pub values: Vec<Value>,
    /// Inverts the result. It does not affect a missing attribute.
    #[serde(skip_serializing_if = "is_default")]
    pub negate: bool,
    /// Compares text in lowercase.
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_case: bool,
    /// Converts between types, and accepts more forms of times and versions.
    #[serde(skip_serializing_if = "is_default")]
    pub lenient: bool,
    /// With `before` and `after`, an equal time matches too.
    #[serde(skip_serializing_if = "is_default")]
    pub inclusive: bool,
    /// Whether the clause matches when the attribute is missing.
    #[serde(skip_serializing_if = "is_default")]
    pub if_missing: bool,
    /// With `contains`, an item of a list must equal a value.
    #[serde(skip_serializing_if = "is_default")]
    pub whole_items: bool,
}

/// One variant, or a split.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Serve {
    /// This variant.
    Variant(String),
    /// A variant by bucket.
    Rollout(Box<Rollout>),
}

/// A weighted split of subjects.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Rollout {
    /// How subjects are assigned to buckets.
    pub bucketing: Bucketing,
    /// Consecutive bucket ranges. A variant may have several.
    pub weights: Vec<Weight>,
    /// The variant for subjects without a bucketing value.
    pub if_missing: Option<String>,
    /// Subjects outside the experiment continue with the next rule.
    pub experiment: Option<Experiment>,
    /// The attributes that the experiment's exposures carry. In JSON it is a field of the experiment.
    pub breakdowns: Vec<String>,
}

/// How subjects are assigned to buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Bucketing {
    /// The first usable one of these attributes is hashed. Empty means the subject key.
    #[serde(skip_serializing_if = "is_default")]
    #[serde(serialize_with = "notation::one_or_many")]
    pub bucket_by: Vec<String>,
    /// The hash function.
    #[serde(skip_serializing_if = "is_default")]
    #[serde(serialize_with = "notation::algorithm")]
    pub algorithm: Scheme,
    /// Default: the flag's salt, or the segment's key.
    #[serde(skip_serializing_if = "is_default")]
    pub salt: Option<String>,
}

/// The members of a segment in one environment. Exclusion wins over inclusion, and both over rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Segment {
    /// Subject keys that belong to it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub included: Vec<String>,
    /// Subject keys that do not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
    /// A subject belongs to it if any of these includes it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<SegmentRule>,
    /// The project whose editors may change it. It is in no compiled state.
    #[serde(skip_serializing_if = "is_default")]
    pub project: Option<String>,
}

/// Includes the subjects that match all clauses, or a share of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct SegmentRule {
    /// The clauses.
    pub when: Vec<Clause>,
    /// The share. Default: all.
    #[serde(skip_serializing_if = "is_default")]
    pub rollout: Option<Share>,
}

/// The subjects whose bucket, out of `of`, is below `share`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Share {
    /// How subjects are assigned to buckets.
    #[serde(flatten)]
    pub bucketing: Bucketing,
    /// The number of included buckets.
    pub share: u32,
    /// The number of buckets.
    pub of: u32,
    /// Whether subjects without a bucketing value are included.
    #[serde(skip_serializing_if = "is_default")]
    pub if_missing: bool,
}

impl Flag {
    /// What enabling the flag serves while it has no policy: the other one of two variants, else the off variant.
    pub fn on_variant(&self) -> &str {
        let off = &self.off_variant;
        let mut others = self.variants.keys().filter(|name| *name != off);
        match (others.next(), others.next()) {
            (Some(only), None) => only,
            _ => off,
        }
    }

    /// The definition as it applies in the environment of a policy, which may have its own off variant.
    #[must_use]
    pub fn under(mut self, policy: Option<&Policy>) -> Self {
        if let Some(own) = policy.and_then(|policy| policy.off_variant.clone()) {
            self.off_variant = own;
        }
        self
    }

    /// Whether a variant's value is null, which serves the default in the caller's code.
    pub fn is_caller_default(&self, variant: &str) -> bool {
        self.variants.get(variant).is_some_and(Value::is_null)
    }

    /// Whether it is a number flag whose values are all whole, so that callers can read it as an integer.
    pub fn is_integer(&self) -> bool {
        self.value_type == FlagType::Number && !self.variants.values().any(Value::is_f64)
    }

    /// The variant for subjects who do not get the feature. It is the off variant, unless that serves the caller's
    /// default and another variant is `false`, as in flags that were imported from flagd.
    pub fn control_variant(&self) -> &str {
        let mut variants = self.variants.iter();
        match variants.find(|(_, value)| **value == false) {
            Some((name, _)) if self.is_caller_default(&self.off_variant) => name,
            _ => &self.off_variant,
        }
    }

    /// Whether a variant is the off variant or the [`Flag::control_variant`].
    pub fn is_off(&self, variant: &str) -> bool {
        variant == self.off_variant || variant == self.control_variant()
    }

    /// The variant besides the off variant and [`Flag::control_variant`], if there is exactly one.
    pub fn treatment_variant(&self) -> Option<&str> {
        let known = [self.off_variant.as_str(), self.control_variant()];
        let names = self.variants.keys().map(String::as_str);
        let mut others = names.filter(|name| !known.contains(name));
        others.next().filter(|_| others.next().is_none())
    }
}

impl Policy {
    /// A policy that serves one variant to all subjects while it is enabled.
    pub fn serving(variant: &str, enabled: bool) -> Self {
        Self {
            enabled,
            prerequisites: Vec::new(),
            targets: Vec::new(),
            rules: Vec::new(),
            default: Serve::Variant(variant.into()),
            off_variant: None,
        }
    }

    /// The variant served while it is disabled or a prerequisite fails.
    pub fn off<'a>(&'a self, flag: &'a Flag) -> &'a str {
        self.off_variant.as_ref().unwrap_or(&flag.off_variant)
    }

    /// Whether it is what enabling or disabling a flag without a policy creates.
    pub fn is_untargeted(&self, flag: &Flag) -> bool {
        *self == Self::serving(flag.on_variant(), self.enabled)
    }

    /// The segments that its clauses and holdouts name.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().flat_map(Rule::segments)
    }

    /// The rollouts, each with the index of its rule; `None` for the default.
    pub fn rollouts(&self) -> impl Iterator<Item = (Option<usize>, &Rollout)> {
        let rules = self.rules.iter().enumerate();
        rules
            .map(|(at, rule)| (Some(at), &rule.serve))
            .chain([(None, &self.default)])
            .filter_map(|(at, serve)| Some((at, serve.rollout()?)))
    }

    /// The variant that it serves to all subjects, if there is only one.
    pub fn single_variant<'a>(&'a self, flag: &'a Flag) -> Option<&'a str> {
        let off = self.off(flag);
        if !self.enabled {
            return Some(off);
        }
        let mut served = (self.default.variants())
            .chain(self.rules.iter().flat_map(|rule| rule.serve.variants()))
            .chain(self.targets.iter().map(|target| target.variant.as_str()))
            .chain(self.prerequisites.first().map(|_| off));
        let first = served.next()?;
        served.all(|other| other == first).then_some(first)
    }
}

impl Prerequisite {
    /// Requires that `flag` serves one of the variants or, with `negate`, that it does not.
    pub fn new(flag: FlagKey, variants: Vec<String>, negate: bool) -> Self {
        Self {
            flag,
            variants,
            negate,
        }
    }
}

impl Rule {
    /// A rule without an id.
    pub fn new(when: Vec<Clause>, serve: Serve) -> Self {
        let id = None;
        Self { id, when, serve }
    }

    /// Its id, or else `rule-1` for the rule at index 0.
    pub fn name(&self, index: usize) -> String {
        let positional = || format!("rule-{}", index + 1);
        self.id.clone().unwrap_or_else(positional)
    }

    /// The experiment that it assigns.
    pub fn experiment(&self) -> Option<&Experiment> {
        self.serve.rollout()?.experiment.as_ref()
    }

    /// The attributes that the exposures of its experiment carry.
    pub fn breakdowns(&self) -> &[String] {
        self.serve.rollout().map_or(&[], |one| &one.breakdowns)
    }

    /// Replaces [`Rule::breakdowns`]. They are written only if the rule has an experiment.
    pub fn set_breakdowns(&mut self, attributes: Vec<String>) {
        if let Serve::Rollout(rollout) = &mut self.serve {
            rollout.breakdowns = attributes;
        }
    }

    /// Whether it assigns the experiment with this key.
    pub fn has_experiment(&self, key: &str) -> bool {
        self.experiment().is_some_and(|one| one.key.as_str() == key)
    }

    /// Whether no subject continues with the next rule. Some do with a layer or a holdout.
    pub fn matches_everyone(&self) -> bool {
        let is_open = |one: &Experiment| one.layer.is_none() && one.holdout.is_none();
        self.when.is_empty() && self.experiment().is_none_or(is_open)
    }

    /// The segments that its clauses and its holdout name.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        let holdout = self.experiment().and_then(|one| one.holdout.as_ref());
        let named = self.when.iter().flat_map(Clause::segments);
        named.chain(holdout.map(|key| key.as_str()))
    }
}

impl Clause {
    /// A clause without options.
    pub fn new(attribute: Option<&str>, op: Op, values: Vec<Value>) -> Self {
        Self {
            attribute: attribute.map(Into::into),
            op,
            values,
            negate: false,
            ignore_case: false,
            lenient: false,
            inclusive: false,
            if_missing: false,
            whole_items: false,
        }
    }

    /// The names of the options that are set.
    pub fn options(&self) -> impl Iterator<Item = &'static str> + use<> {
        let set = [
            self.ignore_case,
            self.lenient,
            self.inclusive,
            self.if_missing,
            self.whole_items,
        ];
        let named = parse::CLAUSE_OPTIONS.iter().zip(set);
        named.filter_map(|(name, is_set)| is_set.then_some(*name))
    }

    /// Whether it tests the subject key.
    pub fn is_on_key(&self) -> bool {
        matches!(self.attribute.as_deref(), Some(SUBJECT_KEY | TARGETING_KEY))
    }

    /// Whether the attribute's name suggests a version, such as `app_version`.
    pub fn is_on_version(&self) -> bool {
        let name = self.attribute.as_deref().unwrap_or_default();
        name.to_lowercase().ends_with("version")
    }

    /// Whether it compares the current time.
    pub fn is_on_clock(&self) -> bool {
        self.op.compares() && self.attribute.as_deref() == Some(NOW)
    }

    /// The segments that it names.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        let values = self.values.iter().take_while(|_| self.op == Op::InSegment);
        values.filter_map(Value::as_str)
    }
}

impl Serve {
    /// The variant, unless it is a split.
    pub fn variant(&self) -> Option<&str> {
        match self {
            Self::Variant(variant) => Some(variant),
            Self::Rollout(_) => None,
        }
    }

    /// The split, if it is one.
    pub fn rollout(&self) -> Option<&Rollout> {
        match self {
            Self::Variant(_) => None,
            Self::Rollout(rollout) => Some(rollout),
        }
    }

    /// The bucket ranges that are not empty. One variant has one bucket.
    pub fn ranges(&self) -> Ranges<'_> {
        match self {
            Self::Variant(variant) => vec![(variant, 1)],
            Self::Rollout(rollout) => rollout.ranges(),
        }
    }

    /// The percentage of each variant, over all its ranges.
    pub fn percentages(&self) -> BTreeMap<&str, f64> {
        let ranges = self.ranges();
        let total: u64 = ranges.iter().map(|(_, length)| length).sum();
        let mut all = BTreeMap::new();
        for (variant, length) in ranges {
            *all.entry(variant).or_default() += length as f64 * 100.0 / total as f64;
        }
        all
    }

    /// The variants that a subject can get, possibly repeated.
    pub fn variants(&self) -> impl Iterator<Item = &str> {
        let fallback = self.rollout().and_then(|one| one.if_missing.as_deref());
        let ranges = self.ranges().into_iter();
        ranges.map(|(variant, _)| variant).chain(fallback)
    }
}

impl From<Rollout> for Serve {
    fn from(rollout: Rollout) -> Self {
        Self::Rollout(Box::new(rollout))
    }
}

impl Rollout {
    /// A split of subject keys by these weights.
    pub fn new<'a>(weights: impl IntoIterator<Item = (&'a str, u32)>) -> Self {
        let weights = weights.into_iter().map(|(variant, weight)| Weight {
            variant: variant.into(),
            weight,
        });
        Self {
            weights: weights.collect(),
            ..Self::default()
        }
    }

    /// The bucket ranges that are not empty.
    pub fn ranges(&self) -> Ranges<'_> {
        let served = self.weights.iter().filter(|one| one.weight > 0);
        served
            .map(|one| (one.variant.as_str(), one.weight.into()))
            .collect()
    }
}

impl Bucketing {
    /// The preferred attribute.
    pub fn attribute(&self) -> &str {
        self.bucket_by.first().map_or(SUBJECT_KEY, String::as_str)
    }

    /// Whether buckets are remainders, so that another sum of weights reassigns every subject.
    pub fn has_fixed_total(&self) -> bool {
        matches!(self.algorithm, Scheme::Unleash | Scheme::UnleashVariant)
    }

    /// Whether both put every subject at the same place. `salt` is the default salt.
    pub fn hashes_like(&self, other: &Self, salt: &str) -> bool {
        self.algorithm == other.algorithm
            && self.attribute() == other.attribute()
            && self
                .bucket_by
                .iter()
                .skip(1)
                .eq(other.bucket_by.iter().skip(1))
            && self.salt.as_deref().unwrap_or(salt) == other.salt.as_deref().unwrap_or(salt)
    }
}

impl Segment {
    /// The segments that its clauses name.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        let clauses = self.rules.iter().flat_map(|rule| &rule.when);
        clauses.flat_map(Clause::segments)
    }
}
