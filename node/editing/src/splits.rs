//! The attribute that a flag splits by. A new split of another one divides organizations, and takes the variant from some.

use pennon_evaluator::document::{Policy, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, SUBJECT_KEY};
use pennon_raft_store::values::Ramp;

use crate::shell;

/// The rules outside experiments, and then the default as a rule for everyone.
pub(crate) fn plain_rules(policy: &Policy) -> Vec<Rule> {
    let mut rules = policy.rules.clone();
    for rule in rules.iter_mut().filter(|rule| Ramp::has_written(rule)) {
        // A guard only watches the split that its rollout has borrowed.
        if let Serve::Rollout(split) = &mut rule.serve {
            split.experiment.take_if(|guard| {
                guard.layer.is_none() && rule.id.as_deref() == Some(guard.key.as_str())
            });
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

/// The warning about a new split of subject keys in this policy, if the flag splits by an attribute.
pub(crate) fn of_new_key_split(before: &Policy) -> Option<Warning> {
    let attribute = shared_attribute(before)?.swap_remove(0);
    let attribute = shell::argument(&attribute);
    Some(Code::OtherAttribute.warning(format!(
        "this splits by subject key, but the flag splits by {attribute}, so subjects with the same \
         {attribute} get different variants, and some lose theirs. To prevent that, add \
         --bucket-by {attribute}, or bucket_by in a file"
    )))
}

/// The same for the first split of subject keys that a write adds.
pub(crate) fn of_write(before: &Policy, after: &Policy) -> Option<Warning> {
    let mut warning = of_new_key_split(before)?;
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
