//! The steps of an explanation.

use pennon_evaluator as evaluator;
use schemars::JsonSchema;
use serde_json::Value;

use super::Key;

schema_types! {
    /// A prerequisite check.
    struct PrerequisiteStep {
        step: String [extend("enum" = ["prerequisite"])],
        flag: Key,
        accepts: Vec<String>,
        /// Null if the flag is unknown, archived, disabled or cannot be evaluated.
        found: Option<String>,
        holds: bool,
        /// The trace of that flag; empty if it appears earlier.
        steps: Vec<Step>,
    }

    /// A lookup in the individual targets.
    struct TargetStep {
        step: String [extend("enum" = ["target"])],
        variant: Option<String>,
    }

    /// A rule of a flag.
    struct RuleStep {
        step: String [extend("enum" = ["rule"])],
        rule_id: String,
        experiment?: ExperimentStep,
        #[serde(flatten)]
        rule: SegmentRuleStep,
    }

    /// The default, served if no rule matched.
    struct DefaultStep {
        step: String [extend("enum" = ["default"])],
        rollout?: BucketStep,
    }

    /// A rule of a segment.
    struct SegmentRuleStep {
        /// The zero-based index.
        place: usize,
        /// Up to the first clause that failed.
        clauses: Vec<ClauseStep>,
        rollout?: BucketStep,
        holds: bool,
    }

    /// A clause check.
    struct ClauseStep {
        clause: super::values::Clause,
        /// The number of values omitted from `clause`.
        values_more?: usize [range(min = 1)],
        /// The subject's attribute value.
        found?: Value,
        /// The result before `negate`. With missing or undecided, the clause fails even if negated.
        outcome: String [extend("enum" = ["match", "no_match", "wrong_type", "missing", "undecided"])],
        holds: bool,
        segments?: Vec<SegmentStep>,
    }

    /// A segment membership check.
    struct SegmentStep {
        segment: Key,
        /// Null if the segment cannot be evaluated.
        within: Option<bool>,
        by: String [extend("enum" = ["excluded", "included", "rule", "nothing", "seen_before", "undecidable"])],
        rules?: Vec<SegmentRuleStep>,
    }

    /// An enrollment check. The rule is skipped if the subject is not enrolled.
    struct ExperimentStep {
        key: Key,
        holdout?: HoldoutStep,
        layer?: LayerStep,
        takes_part: bool,
    }

    /// A holdout check.
    struct HoldoutStep {
        held_out: bool,
        segment: Option<SegmentStep>,
    }

    /// The subject's slot in a layer.
    struct LayerStep {
        layer: Key,
        slot: BucketStep,
        range: [u32; 2] [inner(range(max = evaluator::LAYER_SLOTS))],
        within: bool,
    }

    /// A bucket: the hash of `input`, scaled to `total`.
    struct BucketStep {
        algorithm: String [extend("enum" = super::algorithms())],
        bucket_by: String,
        /// Salt and attribute value. Null if the attribute cannot be bucketed.
        input: Option<String>,
        total: u32,
        bucket: Option<u32>,
        shares?: Vec<ShareStep>,
    }

    /// A bucket range, `to` exclusive. Without a variant, it selects segment members.
    struct ShareStep {
        variant?: String,
        from: u32,
        to: u32,
    }
}

/// A step in the evaluation of a flag.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum Step {
    Prerequisite(PrerequisiteStep),
    Target(TargetStep),
    Rule(Box<RuleStep>),
    Default(DefaultStep),
}
