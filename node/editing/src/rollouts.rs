//! Finds the record of the rollout in a policy, for the undos, restores and copies that must take it out (E3). Pure.

use pennon_evaluator::Version;
use pennon_evaluator::document::{Flag, Policy, Rule};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::release_rule;
use pennon_raft_store::values::{PendingChange, PendingState, Ramp, StoredValue};

use crate::lint::Objects;
use crate::stored;

/// The retained rollouts of a policy that have started.
pub(crate) fn of<'a>(
    view: &'a Machine,
    policy: &'a ObjectId,
) -> impl Iterator<Item = PendingChange> {
    // They are in the index, so they parse.
    view.rollouts_of(policy)
        .filter_map(|(_, key)| PendingChange::parse(view.text(&ObjectId::pending(key))?).ok())
}

/// The rollout that wrote a rule.
pub(crate) fn of_rule(view: &Machine, policy: &ObjectId, rule: &Rule) -> Option<PendingChange> {
    if !Ramp::has_written(rule) {
        return None;
    }
    of(view, policy).find(|rollout| rule.id == Some(rollout.rule_name()))
}

/// The rollout in an earlier value of a policy, unless its rule is still served. At 100% it has no rule, so only the
/// version of the value shows it.
pub(crate) fn in_earlier(
    view: &Machine,
    object: &ObjectId,
    earlier: &Policy,
    version: Option<Version>,
) -> Option<PendingChange> {
    if let Some(rule) = earlier.rules.iter().rfind(|rule| Ramp::has_written(rule)) {
        let current = stored::document::<Policy>(view, object);
        if !current.is_some_and(|current| current.rules.contains(rule)) {
            return of_rule(view, object, rule);
        }
    }
    let version = version?.get();
    of(view, object).find(|rollout| {
        let has_rule = earlier
            .rules
            .iter()
            .any(|rule| rule.id == Some(rollout.rule_name()));
        !has_rule
            && rollout.started().is_some_and(|started| started <= version)
            && rollout.ended() > Some(version)
    })
}

/// Makes plain splits of the rules that rollouts have left in a policy, as those of earlier releases did. No subject moves.
pub(crate) fn release_all(view: &Machine, object: &ObjectId, flag: &Flag, policy: &mut Policy) {
    for at in (0..policy.rules.len()).rev() {
        match of_rule(view, object, &policy.rules[at]) {
            Some(mut rollout) => {
                rollout.state = PendingState::Applied;
                rollout.return_split(policy, flag, true);
            }
            None if Ramp::has_written(&policy.rules[at]) => release_rule(policy, at, None),
            None => {}
        }
    }
}

/// Whether a rollout wrote this split of all subjects. Outside a running rollout, it stands in for the default.
pub(crate) fn is_general(rule: &Rule) -> bool {
    Ramp::has_written(rule) && rule.when.is_empty() && rule.serve.rollout().is_some()
}
