//! The values of stored objects.

use pennon_evaluator as evaluator;
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use super::Key;
use crate::api::Weight;

schema_types! {
    /// How a flag is served in one environment.
    struct TargetingPolicy {
        enabled: bool,
        prerequisites?: Vec<Prerequisite>,
        targets?: Vec<Target>,
        /// The first matching rule applies.
        rules?: Vec<Rule>,
        default: Serve,
        /// The variant served while the flag is disabled. In a policy, it replaces the definition's.
        off_variant?: String,
        /// Written by imports: the source, and hashes of what was last imported. Keep it when you edit the object.
        imported?: Value,
    }

    /// Another flag that must evaluate to one of these variants.
    struct Prerequisite {
        flag: Key,
        variants: Vec<String>,
        /// Requires the opposite: the flag is disabled or serves another variant.
        negate?: bool,
    }

    /// Assigns a variant to individual subjects.
    struct Target {
        variant: String,
        subjects: Vec<String>,
    }

    /// Applies if all clauses match.
    struct Rule {
        id?: String,
        when: Vec<Clause>,
        serve: RuleServe,
    }

    /// A condition on the subject.
    struct Clause {
        /// `subject_key`, `$now` or an attribute name. Not used by in_segment.
        attribute?: String,
        /// in: equality within one JSON type. contains, starts_with, ends_with: substrings. matches: a regular
        /// expression search (Rust regex syntax, up to 4,096 bytes). lt, lte, gt, gte: numbers. semver_*: semantic
        /// versions. before, after: RFC 3339 times or Unix milliseconds. in_cidr: networks such as 10.0.0.0/8.
        /// in_segment: segment membership. exists: the attribute is present.
        op: String [extend("enum" = evaluator::Op::ALL.map(evaluator::Op::as_str))],
        /// The clause matches if any value does. Not used by exists.
        values?: Vec<Scalar>,
        /// Inverts the result. It does not affect a missing attribute.
        negate?: bool,
        /// Whether the clause matches when the attribute is missing. Default: false.
        if_missing?: bool,
        /// Compares texts in lowercase.
        ignore_case?: bool,
        /// Converts between texts, numbers and booleans, and accepts more forms of times and versions.
        lenient?: bool,
        /// With before and after, an equal time matches too.
        inclusive?: bool,
        /// With contains, an item of a list must equal a value.
        whole_items?: bool,
    }

    /// Serves one variant.
    struct ServeVariant {
        variant: String,
    }

    /// Serves a rollout.
    struct ServeRollout {
        rollout: Rollout,
    }

    /// Serves a rollout or an experiment.
    struct ServeRuleRollout {
        rollout: RuleRollout,
    }

    /// How subjects are assigned to buckets.
    struct Bucketing {
        /// The attribute to hash, or a list of which the first usable one is hashed. Default: the subject key.
        bucket_by?: BucketBy,
        algorithm?: String [extend("enum" = super::algorithms())],
        /// Defaults to the flag's salt or the segment's key. Rollouts with the same salt select the same subjects.
        #[serde(skip_serializing_if = "Option::is_none")]
        salt: Option<String>,
    }

    /// A weighted split of subjects.
    struct Rollout {
        #[serde(flatten)]
        bucketing: Bucketing,
        weights: Vec<Weight>,
        /// The variant for subjects without a bucketing value.
        if_missing?: String,
    }

    /// A weighted split, optionally as an experiment.
    struct RuleRollout {
        #[serde(flatten)]
        rollout: Rollout,
        experiment?: Experiment,
    }

    /// An experiment. Subjects outside it continue with the next rule.
    struct Experiment {
        key: Key,
        layer?: Layer,
        /// A segment that is excluded.
        holdout?: Key,
        /// The attributes that its exposures carry, to break results down by.
        breakdowns?: Vec<String> [length(min = 1, max = 3)],
    }

    /// A slot range. Experiments in one layer have disjoint ranges and bucket by the same attribute.
    struct Layer {
        key: Key,
        /// Only in compiled states.
        salt?: String [extend("readOnly" = true)],
        /// The first slot (inclusive) and the last (exclusive).
        range: [u32; 2] [inner(range(max = evaluator::LAYER_SLOTS))],
    }

    /// The members of a segment.
    struct SegmentPolicy {
        included?: Vec<String>,
        excluded?: Vec<String>,
        rules?: Vec<SegmentRule>,
        /// The project whose editors may change it.
        project?: String [pattern("^[A-Za-z0-9._-]{1,64}$")],
        /// Written by imports: the source, and hashes of what was last imported. Keep it when you edit the object.
        imported?: Value,
    }

    /// Includes the subjects that match all clauses, or a share of them.
    struct SegmentRule {
        when: Vec<Clause>,
        rollout?: Share,
    }

    /// The subjects whose bucket, out of `of`, is below `share`.
    struct Share {
        #[serde(flatten)]
        bucketing: Bucketing,
        /// Whether subjects without a bucketing value are included. Default: false.
        if_missing?: bool,
        share: u32 [range(max = evaluator::WEIGHT_SUM_MAX)],
        of: u32 [range(min = 1, max = evaluator::WEIGHT_SUM_MAX)],
    }

    /// The `limits` setting. Limits apply to new writes; stored objects are still served.
    #[schemars(extend("properties" = setting_fields(evaluator::Limits::DEFAULT.list())))]
    struct Limits {
    }

    /// The `history` setting. Trimmed history cannot be recovered.
    #[schemars(extend("properties" = setting_fields(evaluator::Retention::DEFAULT.list())))]
    struct Retention {
    }
}

/// A variant or a rollout.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum Serve {
    Variant(ServeVariant),
    Rollout(ServeRollout),
}

/// A variant, a rollout or an experiment.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum RuleServe {
    Variant(ServeVariant),
    Rollout(Box<ServeRuleRollout>),
}

/// One attribute, or several in order of preference.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum BucketBy {
    One(String),
    Several(Vec<String>),
}

/// A value in a clause.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum Scalar {
    String(String),
    Number(f64),
    Boolean(bool),
}

/// The value of a setting. Omitted fields have their defaults.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum Setting {
    Limits(Limits),
    History(Retention),
}

fn setting_fields(fields: impl Iterator<Item = evaluator::Limit>) -> Map<String, Value> {
    let field = |limit: evaluator::Limit| {
        let about = format!(
            "Maximum number of {}. Default: {}.",
            limit.about, limit.default
        );
        let schema = json!({ "type": "integer", "minimum": 1, "maximum": limit.greatest, "description": about });
        (limit.name.to_owned(), schema)
    };
    fields.map(field).collect()
}
