//! The attribute that a flag splits by. A new split takes it, because another one would divide organizations.

use pennon_evaluator::document::{Policy, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, SUBJECT_KEY};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::Ramp;

use crate::stored;

/// The rules outside experiments, and then the default as a rule for everyone.
pub(crate) fn plain_rules(policy: &Policy) -> Vec<Rule> {
    let mut rules = policy.rules.clone();
    for rule in rules.iter_mut().filter(|rule| Ramp::has_written(rule)) {
        // A guard only watches the split of its rollout.
        if let Serve::Rollout(split) = &mut rule.serve {
            split
                .experiment
                .take_if(|guard| guard.layer.is_none() && Ramp::is_name(guard.key.as_str()));
        }
    }
    rules.retain(|rule| rule.experiment().is_none());
    rules.push(Rule::new(Vec::new(), policy.default.clone()));
    rules
}

/// The `bucket_by` that all splits outside experiments have, unless it is the subject key.
pub(crate) fn shared_attribute(policy: &Policy) -> Option<Vec<String>> {
    // Most policies have none, and so need no copy of their rules.
    policy
        .rollouts()
        .find(|(_, split)| split.bucketing.attribute() != SUBJECT_KEY)?;
    let rules = plain_rules(policy);
    let mut splits = rules.iter().filter_map(|rule| rule.serve.rollout());
    let first = &splits.next()?.bucketing;
    let is_shared = splits.all(|split| split.bucketing.bucket_by == first.bucket_by);
    (is_shared && first.attribute() != SUBJECT_KEY).then(|| first.bucket_by.clone())
}

/// The `bucket_by` of a new split: the attribute that was asked for, or else the one that the flag splits by.
pub(crate) fn for_new(policy: &Policy, asked: Option<&str>) -> Vec<String> {
    match asked {
        None => shared_attribute(policy).unwrap_or_default(),
        Some(SUBJECT_KEY) => Vec::new(),
        Some(attribute) => vec![attribute.into()],
    }
}

/// Gives a new rollout the attribute that its flag splits by, unless it names one.
pub fn complete_rollout(view: &Machine, policy: &ObjectId, ramp: &mut Ramp) {
    let shared = stored::policy(view, policy).and_then(|policy| shared_attribute(&policy));
    if ramp.bucket_by.is_none() {
        ramp.bucket_by = shared.and_then(|names| names.into_iter().next());
    }
}

/// Warns of the first split of subject keys that a whole policy adds, if the flag splits by an attribute.
pub(crate) fn of_write(before: &Policy, after: &Policy) -> Option<Warning> {
    let attribute = shared_attribute(before)?.swap_remove(0);
    let mut warning = Code::OtherAttribute.warning(format!(
        "this splits by subject key, but the flag splits by {attribute}, so subjects with the same \
         {attribute} get different variants, and some lose theirs. To prevent that, set bucket_by"
    ));
    // Whoever changes the attribute of an existing split has chosen to.
    let was_split = |place: Option<usize>| match place {
        None => before.default.rollout().is_some(),
        Some(at) => before
            .rules
            .iter()
            .any(|old| old.serve.rollout().is_some() && old.when == after.rules[at].when),
    };
    let (place, _) = after.rollouts().find(|(place, split)| {
        split.experiment.is_none()
            && split.bucketing.attribute() == SUBJECT_KEY
            && !was_split(*place)
    })?;
    warning.pointer = place.map_or("/default".into(), |at| format!("/rules/{at}/serve"));
    Some(warning)
}
