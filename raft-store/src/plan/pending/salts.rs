//! Whether a new rollout may share the buckets of another split in its policy.

use pennon_evaluator::document::{Document, Policy, Segment};
use pennon_evaluator::lint::{self, Documents};
use pennon_evaluator::{Code, EnvironmentKey, Extended, FlagConfig, FlagKey, SegmentKey};

use crate::machine::Machine;
use crate::model::command::ObjectId;
use crate::model::values::PendingChange;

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
    before.rollouts().next()?;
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
    course.apply(
        &mut started,
        course.ramp.steps.iter().position(|step| *step > 0.0)?,
    );
    Some(clashes(&started) > clashes(before))
}
