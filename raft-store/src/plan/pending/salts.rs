//! Whether a new rollout may share the buckets of another split in its policy.

use pennon_evaluator::document::{Document, Policy, Segment, Serve};
use pennon_evaluator::lint::{self, Documents};
use pennon_evaluator::{
    Code, EnvironmentKey, Extended, FlagConfig, FlagKey, SUBJECT_KEY, SegmentKey,
};
use serde_json::Value;

use crate::machine::Machine;
use crate::model::command::ObjectId;
use crate::model::course::position;
use crate::model::values::{PendingChange, Ramp};

/// The stored objects of an environment. The planner has checked them, so each can be parsed.
struct Stored<'a>(&'a Machine, &'a EnvironmentKey);

impl Documents for Stored<'_> {
    fn segment(&self, key: &SegmentKey) -> Option<Segment> {
        let text = &self
            .0
            .object(&ObjectId::segment(self.1.clone(), key.shared()))?
            .value;
        // A long list of keys is not parsed.
        if !text.contains("\"when\"") && !text.contains("\"rollout\"") {
            return None;
        }
        Segment::parse(text).ok()
    }

    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, Policy)> {
        let flag = self.0.object(&ObjectId::flag(key.shared()))?;
        let policy = self
            .0
            .object(&ObjectId::policy(self.1.clone(), key.shared()))?;
        let config = Extended::<FlagConfig>::parse(key, &flag.value).ok()?;
        Some((config.base, Policy::parse(&policy.value).ok()?))
    }
}

/// Whether a segment or prerequisite would select the rollout's audience by the hash that it inherits.
/// `None` if there is nothing to inherit.
pub(super) fn would_be_skewed(
    machine: &Machine,
    object: &ObjectId,
    change: &PendingChange,
) -> Option<bool> {
    let course = change.course()?;
    let before = course.before.as_ref()?;
    if before.rollouts().next().is_none() && change.scheduled_split.is_none() {
        return None;
    }
    let stored = Stored(machine, object.environment()?);
    let (config, _) = stored.flag(&object.key().parse().ok()?)?;
    let clashes = |policy: &Policy| {
        let warnings = lint::check_policy(&config, policy, None, &stored);
        warnings
            .iter()
            .filter(|one| one.is(Code::SharedSalt))
            .count()
    };
    let mut started = before.clone();
    let step = course.ramp.steps.iter().position(|step| *step > 0.0)?;
    let index = course
        .ramp
        .rule
        .as_ref()
        .and_then(|name| position(before, name));
    course.overlay(step, index).lay_over(&mut started).ok()?;
    Some(clashes(&started) > clashes(before))
}

/// The first split by the rollout's attribute that an open change will write. With its buckets, a share that rises from one
/// to the other keeps its subjects (E2).
pub(super) fn scheduled_split(machine: &Machine, object: &ObjectId, ramp: &Ramp) -> Option<Value> {
    let attribute = ramp.bucket_by.as_deref().unwrap_or(SUBJECT_KEY);
    let writes = machine
        .pending_on(object)
        .flat_map(|(_, change)| &change.writes);
    writes
        .filter(|write| write.is_of(object))
        .find_map(|write| {
            let policy = Policy::from_json(&write.value).ok()?;
            let mut splits = policy.rollouts().map(|(_, split)| split);
            let split = splits
                .find(|one| one.experiment.is_none() && one.bucketing.attribute() == attribute)?;
            Some(Serve::from(split.clone()).to_json())
        })
}
