//! The running rollout of a policy as its edits meet it, and what earlier rollouts have left in earlier values (E3). Pure.

use pennon_evaluator::Version;
use pennon_evaluator::document::{Flag, Policy, Rule};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::release_rule;
use pennon_raft_store::values::{Beside, Overlay, PendingChange, PendingState, Ramp, StoredValue};

use crate::managed::Owner;
use crate::stored;

/// A rollout that has taken a step. The planner lets any write make it lapse, so edits that mean something else refuse that.
#[derive(Clone, Debug)]
pub struct Running {
    pub(crate) key: String,
    /// The version of its first step.
    pub(crate) started: u64,
    /// The id of the rule that it adds, unless it follows one.
    rule_id: String,
    overlay: Overlay,
    stored: Policy,
}

impl Running {
    pub(crate) fn of(view: &Machine, policy: &ObjectId) -> Option<Self> {
        let (key, change) = view.running_rollout(policy)?;
        Some(Self {
            key: key.to_string(),
            started: change.started()?,
            rule_id: change.rule_name(),
            overlay: view.overlay(policy)?,
            stored: stored::policy(view, policy)?,
        })
    }

    pub(crate) fn owner(&self) -> Owner {
        let key = self.key.clone();
        Owner::Rollout { key }
    }

    pub(crate) fn has_default(&self) -> bool {
        self.overlay.default.is_some()
    }

    /// Whether a rule of the served policy serves its step.
    pub(crate) fn serves_in(&self, index: usize, rule: &Rule) -> bool {
        self.overlay.index() == Some(index) || rule.id.as_ref() == Some(&self.rule_id)
    }

    /// Whether this is the id or the position of the rule that it adds after these.
    pub(crate) fn adds(&self, name: &str, rules: &[Rule]) -> bool {
        let is_named = name == self.rule_id || name.parse() == Ok(rules.len() + 1);
        is_named && self.overlay.rule.is_some()
    }

    /// The index of the rule that it follows in an edited policy.
    pub(crate) fn followed_in(&self, edited: &Policy) -> Option<usize> {
        self.overlay.beside(&self.stored, edited).overlay()?.index()
    }

    /// Whether writing this policy, or deleting it, would make the rollout lapse.
    pub(crate) fn lapses_with(&self, written: Option<&Policy>) -> bool {
        written.is_none_or(|policy| self.overlay.beside(&self.stored, policy) == Beside::Lapses)
    }
}

/// The retained rollouts of a policy that have started.
pub(crate) fn of<'a>(
    view: &'a Machine,
    policy: &'a ObjectId,
) -> impl Iterator<Item = PendingChange> {
    // They are in the index, so they parse.
    view.rollouts_of(policy).filter_map(|(_, key)| {
        PendingChange::parse(&view.object(&ObjectId::pending(key))?.value).ok()
    })
}

/// The rollout that was running at a version.
pub(crate) fn at(view: &Machine, policy: &ObjectId, version: Version) -> Option<PendingChange> {
    let version = version.get();
    of(view, policy).find(|rollout| {
        let has_started = rollout.started().is_some_and(|started| started <= version);
        has_started && rollout.ended().is_none_or(|ended| ended > version)
    })
}

/// Whether a rollout has ended, and not at its percentage.
pub(crate) fn is_taken_back(rollout: &PendingChange) -> bool {
    !rollout.state.is_open() && rollout.state != PendingState::Applied
}

/// The rollout that a rule is named after.
fn of_rule(view: &Machine, policy: &ObjectId, rule: &Rule) -> Option<PendingChange> {
    if !Ramp::has_written(rule) {
        return None;
    }
    of(view, policy).find(|rollout| rule.id == Some(rollout.rule_name()))
}

/// Takes a step out of a value that release 0.7.0 or an earlier one wrote, and returns its rollout.
///
/// At 100% a step had no rule, so only the version that wrote the value shows it.
pub(crate) fn take_step_out(
    view: &Machine,
    object: &ObjectId,
    flag: &Flag,
    earlier: &mut Policy,
    written_at: Option<Version>,
) -> Option<PendingChange> {
    if let Some(version) = written_at
        && let Some(rollout) = at(view, object, version)
        && rollout
            .overlaid_since
            .is_none_or(|since| version.get() < since)
    {
        rollout.take_step_out(earlier, flag);
        return Some(rollout);
    }
    let rule = earlier.rules.iter().rfind(|rule| Ramp::has_written(rule))?;
    if stored::policy(view, object).is_some_and(|current| current.rules.contains(rule)) {
        return None;
    }
    let rollout = of_rule(view, object, rule)?;
    // Early releases left the rule of a rollout that was kept, and from then on its percentage was somebody's choice.
    let is_after_end = written_at.is_some_and(|version| Some(version.get()) >= rollout.ended());
    match rollout.state == PendingState::Applied && is_after_end {
        true => rollout.release_step(earlier),
        false => rollout.take_step_out(earlier, flag),
    }
    Some(rollout)
}

/// Makes plain splits of the rules that the rollouts of earlier releases have left in a policy. No subject moves.
pub(crate) fn release_all(view: &Machine, object: &ObjectId, policy: &mut Policy) {
    for at in (0..policy.rules.len()).rev() {
        match of_rule(view, object, &policy.rules[at]) {
            Some(rollout) => rollout.release_step(policy),
            None if Ramp::has_written(&policy.rules[at]) => release_rule(policy, at, None),
            None => {}
        }
    }
}

/// Whether an ended rollout has left this split of all subjects. It stands in for the default.
pub(crate) fn is_general(rule: &Rule) -> bool {
    Ramp::has_written(rule) && rule.when.is_empty() && rule.serve.rollout().is_some()
}
