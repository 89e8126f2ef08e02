//! Whether any subject can reach the rules of a policy.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Flag, Policy, Prerequisite, Rule};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;

use crate::stored::document;

/// Why none can, apart from its own switch.
pub fn unreached(view: &Machine, policy: &ObjectId) -> Option<String> {
    if document::<Flag>(view, &policy.sibling(Kind::Flag))?.archived {
        return Some("the flag is archived".into());
    }
    let prerequisites = document::<Policy>(view, policy)?.prerequisites;
    let failing = prerequisites
        .iter()
        .find(|one| fails_for_all(view, policy, one))?;
    Some(format!(
        "its prerequisite {} fails for every subject",
        failing.flag
    ))
}

fn fails_for_all(view: &Machine, user: &ObjectId, prerequisite: &Prerequisite) -> bool {
    let Some(environment) = user.environment() else {
        return false;
    };
    let served = served(
        view,
        &ObjectId::policy(environment.clone(), prerequisite.flag.as_str()),
    );
    let is_listed = |variant: &String| prerequisite.variants.contains(variant);
    match prerequisite.negate {
        true => !served.is_empty() && served.iter().all(is_listed),
        false => !served.iter().any(is_listed),
    }
}

/// The variants that a flag can serve as a prerequisite: none while it is off. The planner bounds the recursion.
fn served(view: &Machine, object: &ObjectId) -> BTreeSet<String> {
    let flag = document::<Flag>(view, &object.sibling(Kind::Flag)).filter(|flag| !flag.archived);
    let policy = document::<Policy>(view, object).filter(|policy| policy.enabled);
    let Some((flag, policy)) = flag.zip(policy) else {
        return BTreeSet::new();
    };
    let mut served = BTreeSet::from_iter(policy.prerequisites.first().map(|_| policy.off(&flag)));
    if !policy
        .prerequisites
        .iter()
        .any(|one| fails_for_all(view, object, one))
    {
        let last = policy.rules.iter().position(Rule::matches_everyone);
        let serves = policy
            .rules
            .iter()
            .map(|rule| &rule.serve)
            .chain([&policy.default]);
        let shares = serves
            .take(last.map_or(usize::MAX, |at| at + 1))
            .flat_map(|serve| serve.percentages());
        served.extend(
            shares
                .filter(|(_, percent)| *percent > 0.0)
                .map(|(variant, _)| variant),
        );
        served.extend(policy.targets.iter().map(|target| target.variant.as_str()));
    }
    served.into_iter().map(Into::into).collect()
}
