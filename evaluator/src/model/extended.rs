//! The constructs of state formats 2 and 3.
//!
//! The layout of format 1 is frozen, and the later formats only append to it. Lowering a document therefore moves the
//! other fields into [`Options`], keyed by position.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{FlagConfig, ValueType};
use super::document::parse::read_flag;
use super::document::{self, Document, FlagType};
use super::fault::{self, Fault, Faults};
use super::ids::FlagKey;
use super::policy::{
    Algorithm, Clause, Op, Prerequisite, Rollout, Rule, SegmentPolicy, SegmentRule, Serve, Share,
    TargetingPolicy,
};
use crate::operators::lenient::{self, LenientVersion};
use crate::operators::scheme::Scheme;

/// The attribute that holds the current time, in Unix milliseconds.
pub const NOW: &str = "$now";

/// The attribute that server clients set to their host, unless the caller does.
pub const HOST: &str = "$host";
/// In place of a rule's position: the policy's default.
pub(crate) const DEFAULT: u32 = u32::MAX;

/// A definition, policy or compiled state in the full language.
///
/// ```
/// use pennon_evaluator::{Extended, SegmentPolicy};
/// let text = r#"{"rules": [{"when": [{"attribute": "plan", "op": "in", "values": ["Pro"], "ignore_case": true}]}]}"#;
/// assert!(Extended::<SegmentPolicy>::parse(text).is_ok());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extended<T> {
    /// The structure. On its own, it may evaluate differently.
    pub base: T,
    pub(crate) options: Options,
}

impl<T> From<T> for Extended<T> {
    fn from(base: T) -> Self {
        Self {
            base,
            options: Options::default(),
        }
    }
}

/// The layout of this type and its parts is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Options {
    /// The flag's type is `json`; the base says `object`.
    pub(crate) is_json: bool,
    /// The positions of negated prerequisites.
    pub(crate) negated: BTreeSet<u32>,
    /// By rule and clause.
    pub(crate) clauses: BTreeMap<(u32, u32), ClauseOptions>,
    /// By rule.
    pub(crate) rollouts: BTreeMap<u32, RolloutOptions>,
    /// The breakdown attributes of experiments, by rule. Format 3 stores them after the layout of format 2.
    #[serde(skip)]
    pub(crate) breakdowns: BTreeMap<u32, Vec<String>>,
    /// A policy's own off variant. The compiler resolves it, so no state has it.
    #[serde(skip)]
    pub(crate) off_variant: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClauseOptions {
    pub(crate) ignore_case: bool,
    pub(crate) lenient: bool,
    pub(crate) inclusive: bool,
    pub(crate) if_missing: bool,
    pub(crate) whole_items: bool,
    pub(crate) is_now: bool,
    /// The values of a lenient version clause. The base has placeholders.
    pub(crate) versions: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolloutOptions {
    pub(crate) scheme: Scheme,
    /// The attributes after the first in `bucket_by`.
    pub(crate) fallbacks: Vec<String>,
    /// `if_missing` in a flag.
    pub(crate) missing_variant: Option<String>,
    /// `if_missing` in a segment.
    pub(crate) includes_missing: bool,
}

impl Extended<FlagConfig> {
    /// Parses a flag definition. The text may omit the key, but must not have another one.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(key: &FlagKey, json: &str) -> Result<Self, Vec<Fault>> {
        let value = fault::parse(json)?;
        Faults::collect(|faults| {
            let config = Self::lower(key, read_flag(Some(key.as_str()), &value, faults)?);
            config.base.check(&config.options, faults);
            Some(config)
        })
    }

    fn lower(key: &FlagKey, flag: document::Flag) -> Self {
        let options = Options {
            is_json: flag.value_type == FlagType::Json,
            ..Options::default()
        };
        let base = FlagConfig {
            key: key.clone(),
            value_type: match flag.value_type {
                FlagType::Boolean => ValueType::Boolean,
                FlagType::String => ValueType::String,
                FlagType::Number => ValueType::Number,
                FlagType::Object | FlagType::Json => ValueType::Object,
            },
            variants: flag.variants.into_iter().collect(),
            off_variant: flag.off_variant,
            description: flag.description,
            tags: flag.tags,
            salt: flag.salt.unwrap_or_else(|| key.as_str().to_owned()),
            on_stale: flag.on_stale,
            archived: flag.archived,
            track: flag.track,
        };
        Self { base, options }
    }
}

impl Extended<TargetingPolicy> {
    /// Parses a flag's policy.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        document::Policy::parse(json).map(Self::lower)
    }

    fn lower(policy: document::Policy) -> Self {
        let mut options = Options {
            off_variant: policy.off_variant,
            ..Options::default()
        };
        let prerequisites = (0..).zip(policy.prerequisites).map(|(at, one)| {
            options.negated.extend(one.negate.then_some(at));
            Prerequisite {
                flag: one.flag,
                variants: one.variants,
            }
        });
        let prerequisites = prerequisites.collect();
        let rules = (0..).zip(policy.rules).map(|(at, rule)| Rule {
            id: rule.id,
            when: options.lower_clauses(at, rule.when),
            serve: options.lower_serve(at, rule.serve),
        });
        let base = TargetingPolicy {
            enabled: policy.enabled,
            prerequisites,
            targets: policy.targets,
            rules: rules.collect(),
            default: options.lower_serve(DEFAULT, policy.default),
        };
        Self { base, options }
    }
}

impl Extended<SegmentPolicy> {
    /// Parses a segment.
    ///
    /// # Errors
    /// Every invalid field.
    pub fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        document::Segment::parse(json).map(Self::lower)
    }

    fn lower(segment: document::Segment) -> Self {
        let mut options = Options::default();
        let rules = (0..).zip(segment.rules).map(|(at, rule)| SegmentRule {
            when: options.lower_clauses(at, rule.when),
            rollout: rule.rollout.map(|share| options.lower_share(at, share)),
        });
        let base = SegmentPolicy {
            included: segment.included,
            excluded: segment.excluded,
            rules: rules.collect(),
        };
        Self { base, options }
    }
}

fn items<'a>(
    object: &'a mut Value,
    name: &str,
) -> impl Iterator<Item = (u32, &'a mut Value)> + use<'a> {
    (0..).zip(
        object
            .get_mut(name)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten(),
    )
}

impl RolloutOptions {
    fn of(bucketing: &document::Bucketing) -> Self {
        Self {
            scheme: bucketing.algorithm,
            fallbacks: bucketing.bucket_by.iter().skip(1).cloned().collect(),
            ..Self::default()
        }
    }
}

impl ClauseOptions {
    /// Rewrites a value as format 1 reads it. Doing so twice changes nothing, since clients recompile shown states.
    /// A value that cannot be converted stays, and the compiler reports it.
    fn normalize(&mut self, op: Op, value: &mut Value) {
        let converted = match (op, value.as_str()) {
            _ if !self.lenient => None,
            (Op::Lt | Op::Lte | Op::Gt | Op::Gte, Some(text)) => {
                lenient::number(text).map(Value::from)
            }
            (Op::Before | Op::After, Some(text)) => lenient::time(text).map(|time| time.to_json()),
            (Op::Contains | Op::StartsWith | Op::EndsWith, None) => {
                value.as_number().map(|number| number.to_string().into())
            }
            (_, Some(text)) if op.is_semver() => LenientVersion::parse(text).map(|_| {
                self.versions.push(text.into());
                "0".into()
            }),
            _ => None,
        };
        if let Some(converted) = converted {
            *value = converted;
        }
        match (self.ignore_case, op, value) {
            (true, Op::Matches, Value::String(text)) => {
                *text = format!("(?i){}", text.trim_start_matches("(?i)"))
            }
            (true, _, Value::String(text)) => *text = lenient::lowercase(text).collect(),
            _ => {}
        }
    }

    /// Puts the options back into a shown clause.
    pub(crate) fn show(&self, clause: &mut Value) {
        for (name, is_set) in [
            ("ignore_case", self.ignore_case),
            ("lenient", self.lenient),
            ("inclusive", self.inclusive),
            ("if_missing", self.if_missing),
            ("whole_items", self.whole_items),
        ] {
            if is_set {
                clause[name] = true.into();
            }
        }
        if !self.versions.is_empty() {
            clause["values"] = json!(self.versions);
        }
    }
}

impl Options {
    /// Puts the options back into a shown state.
    pub(crate) fn show(&self, state: &mut Value) {
        if self.is_json {
            state["type"] = "json".into();
        }
        for (_, prerequisite) in
            items(state, "prerequisites").filter(|(n, _)| self.negated.contains(n))
        {
            prerequisite["negate"] = true.into();
        }
        for ((rule, at), options) in &self.clauses {
            if let Some(clause) = state.pointer_mut(&format!("/rules/{rule}/when/{at}")) {
                options.show(clause);
            }
        }
        for (rule, names) in &self.breakdowns {
            let pointer = rollout_pointer(*rule, false) + "/experiment";
            if let Some(experiment) = state.pointer_mut(&pointer) {
                experiment["breakdowns"] = json!(names);
            }
        }
        for (rule, options) in &self.rollouts {
            let pointer = rollout_pointer(*rule, state["kind"] == "segment");
            let Some(rollout) = state.pointer_mut(&pointer) else {
                continue;
            };
            rollout["algorithm"] = options.scheme.as_str().into();
            if !options.fallbacks.is_empty() {
                rollout["bucket_by"] = [rollout["bucket_by"].take()]
                    .into_iter()
                    .chain(options.fallbacks.iter().map(|name| json!(name)))
                    .collect();
            }
            if let Some(variant) = &options.missing_variant {
                rollout["if_missing"] = json!(variant);
            }
            if options.includes_missing {
                rollout["if_missing"] = true.into();
            }
        }
    }

    fn lower_clauses(&mut self, rule: u32, clauses: Vec<document::Clause>) -> Vec<Clause> {
        let lower = |(at, mut clause): (u32, document::Clause)| {
            let mut options = ClauseOptions {
                ignore_case: clause.ignore_case,
                lenient: clause.lenient,
                inclusive: clause.inclusive,
                if_missing: clause.if_missing,
                whole_items: clause.whole_items,
                is_now: clause.is_on_clock(),
                versions: Vec::new(),
            };
            if options != ClauseOptions::default() {
                for value in &mut clause.values {
                    options.normalize(clause.op, value);
                }
                self.clauses.insert((rule, at), options);
            }
            Clause {
                attribute: clause.attribute,
                op: clause.op,
                values: clause.values,
                negate: clause.negate,
            }
        };
        (0..).zip(clauses).map(lower).collect()
    }

    fn lower_serve(&mut self, rule: u32, serve: document::Serve) -> Serve {
        let rollout = match serve {
            document::Serve::Variant(variant) => return Serve::Variant(variant),
            document::Serve::Rollout(rollout) => *rollout,
        };
        let options = RolloutOptions {
            missing_variant: rollout.if_missing,
            ..RolloutOptions::of(&rollout.bucketing)
        };
        self.keep_rollout(rule, options);
        if !rollout.breakdowns.is_empty() {
            self.breakdowns.insert(rule, rollout.breakdowns);
        }
        Serve::Rollout(Rollout {
            bucket_by: rollout.bucketing.attribute().into(),
            algorithm: Algorithm::Murmur3V1,
            salt: rollout.bucketing.salt,
            weights: rollout.weights,
            experiment: rollout.experiment,
        })
    }

    fn lower_share(&mut self, rule: u32, share: document::Share) -> Share {
        let options = RolloutOptions {
            includes_missing: share.if_missing,
            ..RolloutOptions::of(&share.bucketing)
        };
        self.keep_rollout(rule, options);
        Share {
            bucket_by: share.bucketing.attribute().into(),
            algorithm: Algorithm::Murmur3V1,
            salt: share.bucketing.salt,
            share: share.share,
            of: share.of,
        }
    }

    /// A state without options has format 1, so defaults are not stored.
    fn keep_rollout(&mut self, rule: u32, options: RolloutOptions) {
        if options != RolloutOptions::default() {
            self.rollouts.insert(rule, options);
        }
    }
}

pub(crate) fn rollout_pointer(rule: u32, in_segment: bool) -> String {
    match (rule, in_segment) {
        (DEFAULT, _) => "/default/rollout".into(),
        (_, true) => format!("/rules/{rule}/rollout"),
        (_, false) => format!("/rules/{rule}/serve/rollout"),
    }
}
