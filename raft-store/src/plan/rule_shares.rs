//! Percentages that a rule keeps in a segment.
//!
//! In Unleash, subjects outside a strategy's percentage continue with the next strategy. A split cannot do that, so an
//! import puts such a percentage into the segment `FLAG/rollout-N`. Whatever changes a flag's percentage must change this
//! one: a second, independent percentage would add to it.

use pennon_evaluator::document::{Clause, Document, Policy, Rollout, Segment, Serve, Share};
use pennon_evaluator::{Fault, Op, StateKey, StateKind};
use serde_json::Value;

use crate::machine::Machine;
use crate::model::command::ObjectId;
use crate::model::course::position;
use crate::model::values::Ramp;

/// A rule that serves one variant to the share of subjects in one of its flag's generated segments.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleShare {
    /// The index of the rule.
    pub rule: usize,
    /// What the rule serves.
    pub variant: String,
    /// The key of the segment.
    pub segment: String,
    /// The project of the segment.
    pub project: Option<String>,
    /// All that the segment consists of.
    pub share: Share,
    /// Whether the rule has no other condition, so that it is a share of all subjects.
    pub is_general: bool,
}

impl RuleShare {
    /// Whether a segment has the key that an import generates for this flag.
    pub fn is_generated(flag: &str, segment: &str) -> bool {
        let suffix = segment.strip_prefix(flag);
        let number = suffix.and_then(|suffix| suffix.strip_prefix("/rollout-"));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }

    /// Those in the policy of `flag`. `read` is asked only for generated segments.
    pub fn find(flag: &str, policy: &Policy, read: impl Fn(&str) -> Option<Segment>) -> Vec<Self> {
        let of_clause = |clause: &Clause| match &clause.values[..] {
            [Value::String(key)]
                if clause.op == Op::InSegment
                    && !clause.negate
                    && Self::is_generated(flag, key) =>
            {
                let segment = read(key)?;
                Some((key.clone(), segment.project.clone(), only_share(segment)?))
            }
            _ => None,
        };
        let found = policy.rules.iter().enumerate().filter_map(|(at, rule)| {
            let (segment, project, share) = rule.when.iter().find_map(of_clause)?;
            Some(Self {
                rule: at,
                variant: rule.serve.variant()?.into(),
                segment,
                project,
                share,
                is_general: rule.when.len() == 1,
            })
        });
        found.collect()
    }

    /// Those in a value of the policy `object`, with the segments that are stored.
    pub fn stored(machine: &Machine, object: &ObjectId, policy: &Policy) -> Vec<Self> {
        Self::find(object.key(), policy, |key| {
            let segment = ObjectId::segment(object.environment()?.clone(), key);
            Segment::parse(&machine.object(&segment)?.value).ok()
        })
    }

    /// The generated segments that a stored policy uses. They are part of its targeting.
    pub fn segments(machine: &Machine, object: &ObjectId) -> Vec<ObjectId> {
        let stored = machine.object(object).map(|found| &*found.value);
        let stored = stored.filter(|text| text.contains("/rollout-"));
        let policy = stored.and_then(|text| Policy::parse(text).ok());
        let (Some(policy), Some(environment)) = (policy, object.environment()) else {
            return Vec::new();
        };
        let own = policy
            .segments()
            .filter(|key| Self::is_generated(object.key(), key));
        own.map(|key| ObjectId::segment(environment.clone(), key))
            .collect()
    }

    /// The share as a percentage.
    pub fn percent(&self) -> f64 {
        f64::from(self.share.share) * 100.0 / f64::from(self.share.of)
    }

    /// The split that serves the rule's variant to the same subjects, and `rest` to the others.
    pub fn as_split(&self, rest: &str) -> Rollout {
        let (share, variant) = (&self.share, self.variant.as_str());
        let outside = share.of.saturating_sub(share.share);
        let mut split = Rollout::new([(variant, share.share), (rest, outside)]);
        split.bucketing = share.bucketing.clone();
        let salt = &mut split.bucketing.salt;
        salt.get_or_insert_with(|| self.segment.clone());
        split.if_missing = Some(if share.if_missing { variant } else { rest }.into());
        split
    }
}

fn only_share(segment: Segment) -> Option<Share> {
    let has_keys = !segment.included.is_empty() || !segment.excluded.is_empty();
    match &segment.rules[..] {
        [rule] if rule.when.is_empty() && !has_keys => rule.rollout.clone(),
        _ => None,
    }
}

/// The policy from which a rollout starts: `written`, with a share of all subjects moved into the default, where the
/// rollout continues it. No subject's variant changes.
pub(super) fn starting_policy(
    machine: &Machine,
    object: &ObjectId,
    ramp: &Ramp,
    written: &Value,
) -> Value {
    let policy = Policy::from_json(written).ok();
    let policy = policy.filter(|_| ramp.rule.is_none());
    let moved = policy.and_then(|policy| moved_into_default(machine, object, policy));
    moved.map_or_else(|| written.clone(), |policy| policy.to_json_like(written))
}

fn moved_into_default(machine: &Machine, object: &ObjectId, mut policy: Policy) -> Option<Policy> {
    let shares = RuleShare::stored(machine, object, &policy);
    let mut general = shares.iter().filter(|one| one.is_general);
    let share = general.next().filter(|_| general.next().is_none())?;
    // The rule's subjects reach the later rules first, so those must serve the same.
    let mut later = policy.rules.iter().skip(share.rule + 1);
    let is_equivalent = later.all(|rule| rule.serve.variant() == Some(share.variant.as_str()));
    // `FLAG/variant` uses the segment to tell which strategy matched, and would not follow the rollout.
    let segment = StateKey::new(StateKind::Segment, share.segment.as_str()).ok()?;
    let is_shared = machine.users_of(object.environment()?, &segment).count() > 1;
    let rest = policy.default.variant()?;
    if !is_equivalent || is_shared || rest == share.variant {
        return None;
    }
    policy.default = Serve::from(share.as_split(rest));
    policy.rules.remove(share.rule);
    Some(policy)
}

/// Refuses a rollout whose percentages would add to a share that its [`starting_policy`] still has.
pub(super) fn check_rollout(
    machine: &Machine,
    object: &ObjectId,
    ramp: &Ramp,
    policy: &Policy,
) -> Result<(), Fault> {
    let is_in_the_way = |one: &RuleShare| match &ramp.rule {
        Some(name) => position(policy, name) == Some(one.rule),
        None => one.is_general && one.share.share > 0,
    };
    let shares = RuleShare::stored(machine, object, policy);
    let Some(share) = shares.into_iter().find(is_in_the_way) else {
        return Ok(());
    };
    let message = format!(
        "rule {} serves {} to the {}% in segment {}, which a rollout cannot continue here; \
         raise or schedule the percentage of that segment instead",
        share.rule + 1,
        share.variant,
        share.percent(),
        share.segment
    );
    Err(Fault::new("", message))
}
