//! Keeps the variants that rollouts, pending changes and experiments depend on.

use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use serde_json::Value;

use super::{EditError, invalid};
use crate::caller::Caller;
use crate::managed::Owners;
use crate::stored::document;

/// Refuses a flag's new definition if it lacks a variant that is in such use.
pub(super) fn check_draft(
    view: &Machine,
    caller: &Caller,
    flag: &ObjectId,
    value: &Value,
) -> Result<(), EditError> {
    let (Some(before), Ok(after)) = (document::<Flag>(view, flag), Flag::from_json(value)) else {
        return Ok(());
    };
    let names = before.variants.keys();
    for variant in names.filter(|name| !after.variants.contains_key(*name)) {
        for environment in view.environments() {
            let policy = ObjectId::policy(environment.clone(), flag.key());
            // I12
            if caller.may_see(&policy)
                && let Some((user, remedy)) = user_of(view, &policy, variant)
            {
                return Err(invalid(format!(
                    "variant {variant} cannot be renamed or removed while {user} in \
                     {environment} uses it; {remedy} that first"
                )));
            }
        }
    }
    Ok(())
}

/// What uses a variant in one environment, and the verb that ends it.
fn user_of(view: &Machine, object: &ObjectId, variant: &str) -> Option<(String, &'static str)> {
    let policy: Option<Policy> = document(view, object);
    let is_default = |policy: &Policy| policy.default.variants().any(|one| one == variant);
    if let Some(policy) = &policy {
        let owners = Owners::of(view, object, &policy.rules);
        let rules = policy.rules.iter();
        let mut serving = rules.filter(|rule| rule.serve.variants().any(|one| one == variant));
        if let Some(owner) = serving.find_map(|rule| owners.of_rule(rule)) {
            let remedy = if owner.is_rollout() { "cancel" } else { "stop" };
            return Some((owner.to_string(), remedy));
        }
    }
    let (key, _) = view.pending_on(object).find(|(_, change)| {
        let is_rolled_out = change
            .rollout
            .as_ref()
            .is_some_and(|ramp| ramp.variant == variant || policy.as_ref().is_some_and(is_default));
        let writes = change.writes.iter();
        let own = writes.filter(|write| write.object().as_ref() == Some(object));
        let mut written = own.filter_map(|write| Policy::from_json(&write.value).ok());
        is_rolled_out || written.any(|policy| names(&policy, variant))
    })?;
    Some((format!("pending change {key}"), "cancel"))
}

fn names(policy: &Policy, variant: &str) -> bool {
    let serves = policy.rules.iter().map(|rule| &rule.serve);
    let mut served = serves
        .chain([&policy.default])
        .flat_map(|one| one.variants());
    served.any(|one| one == variant)
        || policy.targets.iter().any(|one| one.variant == variant)
        || policy.off_variant.as_deref() == Some(variant)
}
