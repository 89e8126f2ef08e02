//! Keeps the variants that rollouts, pending changes and experiments depend on.

use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_raft_store::command::{ObjectId, Refusal};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request};
use serde_json::Value;

use super::{EditError, invalid};
use crate::caller::Caller;
use crate::managed::{self, Owners};
use crate::stored::{self, document};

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

/// The planner stops at the first policy that needs a removed variant. This adds those of the other environments.
pub(super) fn name_all_users(
    view: &Machine,
    caller: &Caller,
    request: &Request,
    refusal: &mut Refusal,
) {
    let Refusal::InUse { object, users } = refusal else {
        return;
    };
    let after = request.changes().find_map(|write| match &write.operation {
        Operation::Put(text) if write.object == *object => Flag::parse(text).ok(),
        _ => None,
    });
    let (Some(before), Some(after)) = (document::<Flag>(view, object), after) else {
        return;
    };
    for environment in view.environments() {
        let id = ObjectId::policy(environment.clone(), object.key());
        let prefix = format!("{id}: ");
        let is_covered = users.iter().any(|user| user.starts_with(&prefix))
            || request.changes().any(|write| write.object == id);
        let mut removed = before
            .variants
            .keys()
            .filter(|name| !after.variants.contains_key(*name));
        // I12
        if !is_covered
            && caller.may_see(&id)
            && let Some(policy) = stored::policy(view, &id)
            && let Some(variant) = removed.find(|variant| names(&policy, variant))
        {
            users.push(format!("{prefix}it serves {variant}"));
        }
    }
}

/// What uses a variant in one environment, and the verb that ends it.
fn user_of(view: &Machine, object: &ObjectId, variant: &str) -> Option<(String, &'static str)> {
    if let Some((_, change)) = view.running_rollout(object)
        && let Some(ramp) = &change.rollout
        && (ramp.variant == variant || ramp.control == variant)
    {
        return Some((managed::rollout(view, object)?.to_string(), "cancel"));
    }
    let policy = stored::policy(view, object);
    let is_default = |policy: &Policy| policy.default.variants().any(|one| one == variant);
    if let Some(policy) = &policy {
        let owners = Owners::of(view, object, &policy.rules);
        let rules = policy.rules.iter();
        let mut serving = rules.filter(|rule| rule.serve.variants().any(|one| one == variant));
        if let Some(owner) = serving.find_map(|rule| owners.of_rule(rule)) {
            return Some((owner.to_string(), "stop"));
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
