//! Policies and segments in state format 1: the input of the compiler. `document` has the full language.
//!
//! Only lowering a parsed document makes them (`extended.rs`). Whether names exist, values suit their operator and
//! numbers add up is decided when the policy is compiled (`compile.rs`).
//!
//! Left out: what the parts mean for a subject (`eval/decide.rs`).

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::model::ids::{ExperimentKey, FlagKey, LayerKey, SegmentKey};

/// The attribute name, and value of `bucket_by`, that means the subject key itself.
pub const SUBJECT_KEY: &str = "subject_key";

/// OpenFeature's name for the subject key. It means the key unless the subject has such an attribute.
pub const TARGETING_KEY: &str = "targetingKey";

/// The greatest sum of weights, and the greatest `of`: 2^31 - 1.
pub const WEIGHT_SUM_MAX: u32 = (1 << 31) - 1;

/// The number of slots of a layer.
pub const LAYER_SLOTS: u32 = 10_000;

/// What a flag does in one environment. Source configuration.
///
/// ```
/// use pennon_evaluator::{Extended, TargetingPolicy};
/// let text = r#"{"enabled":true,"rules":[{"id":"eu","when":[{"attribute":"country","op":"in",
///   "values":["DE","FR"]}],"serve":{"variant":"on"}}],"default":{"variant":"off"}}"#;
/// assert!(Extended::<TargetingPolicy>::parse(text).is_ok());
///
/// let faults = Extended::<TargetingPolicy>::parse(&text.replace("\"in\"", "\"inn\"")).unwrap_err();
/// assert_eq!(faults[0].pointer, "/rules/0/when/0/op");
/// assert!(faults[0].message.contains("did you mean \"in\"?"));
/// ```
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TargetingPolicy {
    /// The kill switch: a disabled flag serves its off variant.
    pub enabled: bool,
    /// Flags that must be at one of the named variants.
    pub prerequisites: Vec<Prerequisite>,
    /// Subjects with a variant of their own.
    pub targets: Vec<Target>,
    /// Tried in order; the first whose clauses all hold decides.
    pub rules: Vec<Rule>,
    /// Served when nothing else decided.
    pub default: Serve,
}

/// A flag that must be enabled and at one of these variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Prerequisite {
    /// The other flag.
    pub flag: FlagKey,
    /// Its variants that will do; at least one.
    pub variants: Vec<String>,
}

/// Subjects that get one variant whatever the rules say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Target {
    /// The variant they get.
    pub variant: String,
    /// Their subject keys.
    pub subjects: Vec<String>,
}

/// What to serve to subjects for which every clause holds. Without clauses, to everybody.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Rule {
    /// Its id; `rule-<n>` by its place, from 1, when left out.
    pub id: Option<String>,
    /// All of these must hold.
    pub when: Vec<Clause>,
    /// What is served then.
    pub serve: Serve,
}

/// One variant, or a share of subjects each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Serve {
    /// This variant.
    Variant(String),
    /// A variant by bucket.
    Rollout(Rollout),
}

/// A weighted split of subjects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rollout {
    /// The attribute that is bucketed; [`SUBJECT_KEY`] when left out.
    pub bucket_by: String,
    /// How a bucket is computed.
    pub algorithm: Algorithm,
    /// The salt; the flag's when left out.
    pub salt: Option<String>,
    /// The shares, in the order that decides who is in which. A variant may come more than once:
    /// so it can grow at the expense of any other without moving anybody else.
    pub weights: Vec<Weight>,
    /// The experiment that the split is for. Only a rule can have one: who takes no part goes on to
    /// the next rule.
    pub experiment: Option<Experiment>,
}

/// An experiment: who takes part, apart from the clauses of the rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Experiment {
    /// Its key: what exposures are counted under.
    pub key: ExperimentKey,
    /// A share of subjects that it has for itself; everybody when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layer: Option<Layer>,
    /// A segment of subjects that are kept out of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holdout: Option<SegmentKey>,
}

/// A range of a layer's [`LAYER_SLOTS`] slots. Experiments with disjoint ranges of one layer
/// exclude each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The key of the layer; it exists by being named. Its salt is `layer=` and this key.
    pub key: LayerKey,
    /// The first slot.
    pub start: u32,
    /// The slot after the last.
    pub end: u32,
}

/// The share of one variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Weight {
    /// The variant.
    pub variant: String,
    /// Its share of the sum of all weights, from 0.
    pub weight: u32,
}

/// How a bucket is computed from salt and value; never changed under an existing rollout. Stored
/// by position: append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Algorithm {
    /// `murmur3-v1`: see `operators/bucket.rs`.
    #[serde(rename = "murmur3-v1")]
    Murmur3V1,
}

impl Algorithm {
    /// Returns the name that is written: `murmur3-v1`.
    pub fn as_str(self) -> &'static str {
        match self {
            Algorithm::Murmur3V1 => "murmur3-v1",
        }
    }
}

/// One condition on the subject.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Clause {
    /// The attribute to look at; none for [`Op::InSegment`].
    pub attribute: Option<String>,
    /// The comparison.
    pub op: Op,
    /// What to compare with: any of these.
    pub values: Vec<Value>,
    /// Whether the answer is turned round. A missing attribute stays a non-match.
    pub negate: bool,
}

/// A comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    /// Equal, within one JSON type.
    In,
    /// The text has this part.
    Contains,
    /// The text begins so.
    StartsWith,
    /// The text ends so.
    EndsWith,
    /// The text has a match of the regular expression.
    Matches,
    /// The number is less.
    Lt,
    /// The number is less or equal.
    Lte,
    /// The number is greater.
    Gt,
    /// The number is greater or equal.
    Gte,
    /// The same semantic version.
    SemverEq,
    /// An earlier semantic version.
    SemverLt,
    /// An earlier or the same semantic version.
    SemverLte,
    /// A later semantic version.
    SemverGt,
    /// A later or the same semantic version.
    SemverGte,
    /// The time is before.
    Before,
    /// The time is after.
    After,
    /// The address is in the network.
    InCidr,
    /// The subject is in the segment.
    InSegment,
    /// The attribute is there.
    Exists,
}

impl Op {
    /// Every operator, in the order they are documented.
    pub const ALL: [Op; 19] = [
        Op::In,
        Op::Contains,
        Op::StartsWith,
        Op::EndsWith,
        Op::Matches,
        Op::Lt,
        Op::Lte,
        Op::Gt,
        Op::Gte,
        Op::SemverEq,
        Op::SemverLt,
        Op::SemverLte,
        Op::SemverGt,
        Op::SemverGte,
        Op::Before,
        Op::After,
        Op::InCidr,
        Op::InSegment,
        Op::Exists,
    ];

    /// The operator with this name.
    pub fn named(word: &str) -> Option<Op> {
        Op::ALL.into_iter().find(|op| op.as_str() == word)
    }

    /// Whether it compares an attribute with values.
    pub fn compares(self) -> bool {
        !matches!(self, Op::InSegment | Op::Exists)
    }

    /// Whether it can compare text as text.
    pub fn is_textual(self) -> bool {
        matches!(
            self,
            Op::In | Op::Contains | Op::StartsWith | Op::EndsWith | Op::Matches
        )
    }

    /// Whether it orders numbers.
    pub fn is_numeric(self) -> bool {
        matches!(self, Op::Lt | Op::Lte | Op::Gt | Op::Gte)
    }

    /// Whether it orders times.
    pub fn is_temporal(self) -> bool {
        matches!(self, Op::Before | Op::After)
    }

    /// Whether it compares semantic versions.
    pub fn is_semver(self) -> bool {
        self.as_str().starts_with("semver_")
    }

    /// Returns the word that is written.
    pub fn as_str(self) -> &'static str {
        match self {
            Op::In => "in",
            Op::Contains => "contains",
            Op::StartsWith => "starts_with",
            Op::EndsWith => "ends_with",
            Op::Matches => "matches",
            Op::Lt => "lt",
            Op::Lte => "lte",
            Op::Gt => "gt",
            Op::Gte => "gte",
            Op::SemverEq => "semver_eq",
            Op::SemverLt => "semver_lt",
            Op::SemverLte => "semver_lte",
            Op::SemverGt => "semver_gt",
            Op::SemverGte => "semver_gte",
            Op::Before => "before",
            Op::After => "after",
            Op::InCidr => "in_cidr",
            Op::InSegment => "in_segment",
            Op::Exists => "exists",
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Who belongs to a segment in one environment. Source configuration. Excluded beats included beats rules.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SegmentPolicy {
    /// Subject keys that belong to it.
    pub included: Vec<String>,
    /// Subject keys that do not.
    pub excluded: Vec<String>,
    /// A subject belongs to it when any of these takes it in.
    pub rules: Vec<SegmentRule>,
}

/// Takes in the subjects for which every clause holds, or a share of them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SegmentRule {
    /// All of these must hold.
    pub when: Vec<Clause>,
    /// The share taken in; all when left out.
    pub rollout: Option<Share>,
}

/// A share of subjects: those with a bucket below `share`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Share {
    /// The attribute that is bucketed; [`SUBJECT_KEY`] when left out.
    pub bucket_by: String,
    /// How a bucket is computed.
    pub algorithm: Algorithm,
    /// The salt; the segment's key when left out.
    pub salt: Option<String>,
    /// How many of `of`, from 0 to `of`.
    pub share: u32,
    /// The number of buckets, from 1 to [`WEIGHT_SUM_MAX`].
    pub of: u32,
}
