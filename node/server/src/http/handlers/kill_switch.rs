//! Disables flags.

use std::collections::BTreeSet;

use pennon_client::api;
use pennon_editing::stored::document;
use pennon_evaluator::document::Flag;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, Fault, Version};
use pennon_raft_store::command::{Expected, Kind, ObjectId, Refusal};
use pennon_raft_store::machine::{Gates, Machine};
use pennon_raft_store::plan::{Operation, RequestedWrite, is_kill_switch};
use pennon_raft_store::values::{KillSwitch, StoredValue};

use super::preview::invalid;
use super::{changes, partial_kill_switch, write};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

/// A change set may bring back a record only as the history or the current record has it, so that nobody can make one up in another's name.
pub(super) async fn check_restored(
    call: &Call,
    writes: &[RequestedWrite],
    in_list: bool,
) -> Result<(), Problem> {
    for (
        RequestedWrite {
            object, operation, ..
        },
        write,
    ) in writes.iter().zip(0..)
    {
        // The planner refuses every other write of a record.
        if let (Kind::KillSwitch, Operation::Put(text)) = (object.kind(), operation)
            && let Ok(record) = KillSwitch::parse(text)
        {
            let current = call
                .core()?
                .view()
                .kill_switch(&object.sibling(Kind::Policy));
            let nested = current.and_then(|current| current.replaced?.record);
            if nested.is_some_and(|nested| *nested == record) {
                continue;
            }
            let end = Version::new(record.version.saturating_add(1));
            let history = call.core()?.history(object, end, 1).await;
            let found = history.map_err(|why| Problem::unread(&why))?.pop();
            if found.and_then(|change| KillSwitch::parse(&change.value?).ok()) != Some(record) {
                let message = "the history has no such kill switch; disable the flag to make one";
                let faults = vec![Fault::new("", message)];
                return Err(Problem::refusal(
                    &Refusal::Invalid { write, faults },
                    in_list,
                ));
            }
        }
    }
    Ok(())
}

/// Disables the selected flags in one version.
pub(crate) async fn disable_all(call: Call) -> Result<Answer, Problem> {
    let selection: api::FlagSelection =
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)?;
    let environment = call.environment()?;
    let mut notes = Vec::new();
    let mut policies = BTreeSet::new();
    for (at, key) in selection.flags.iter().flatten().enumerate() {
        let policy = ObjectId::new(Kind::Policy, Some(environment.clone()), key);
        let located = |why: String| Problem::faults(&[Fault::new(format!("/flags/{at}"), why)]);
        policies.insert(policy.map_err(|why| located(why.to_string()))?);
    }
    let is_labelled = selection.tag.is_some() || selection.project.is_some();
    let skips = selection.skip_unconfigured == Some(true);
    if is_labelled || skips {
        let view = read::environment(&call, Consistency::Linearizable, None)
            .await?
            .view;
        let mut candidates = if skips {
            std::mem::take(&mut policies)
        } else {
            BTreeSet::new()
        };
        if is_labelled {
            candidates.extend(labelled(&view, &environment, &selection));
        }
        let (selected, mut skipped): (Vec<_>, Vec<_>) =
            candidates
                .into_iter()
                .partition(|policy| match selection.when {
                    Some(_) => view.object(policy).is_some(),
                    None => is_covered(&view, policy),
                });
        skipped.retain(|policy| !policies.contains(policy));
        let unstopped = unstopped(&call, &view, &skipped);
        if selected.is_empty() {
            let which = if is_labelled {
                "flag with that tag or project"
            } else {
                "selected flag"
            };
            let mut why = format!("no {which} has a policy in {environment}; nothing was changed");
            why.extend(unstopped.iter().map(|one| format!("; {}", one.message)));
            return Err(Problem::new(Slug::NotFound, why));
        }
        notes.extend(unstopped);
        if skips && !skipped.is_empty() {
            let keys = Vec::from_iter(skipped.iter().map(ObjectId::key)).join(", ");
            notes.push(Code::Note.warning(format!(
                "skipped, because they have no targeting in {environment}: {keys}"
            )));
        }
        policies.extend(selected);
    }
    if policies.is_empty() {
        return Err(invalid("give flags, a tag or a project"));
    }
    if let Some(when) = selection.when {
        return partial_kill_switch::disable(&call, policies, when, notes).await;
    }
    let asked = Vec::from_iter(policies.iter().map(|policy| (policy.clone(), false)));
    let disable = |policy| RequestedWrite::new(policy, Operation::Enable(false), Expected::Any);
    let writes = policies.into_iter().map(disable).collect();
    let submitted = write::submit_noting(&call, writes, None, false, notes).await?;
    Ok(changes::respond(&asked, submitted))
}

/// A flag without a policy serves nothing, so it is selected only to stop a pending change.
fn is_covered(view: &Machine, policy: &ObjectId) -> bool {
    // Creating a policy could need an approval, which must not hold up the others.
    let is_gated = || !Gates::new(view, []).environments(policy, None).is_empty();
    let is_open = || is_kill_switch(view, policy) || !is_gated();
    view.object(policy).is_some() || view.pending_on(policy).next().is_some() && is_open()
}

/// Names the pending changes of the skipped flags.
fn unstopped(call: &Call, view: &Machine, skipped: &[ObjectId]) -> Vec<Warning> {
    let pending = skipped.iter().flat_map(|policy| view.pending_on(policy));
    let visible = pending
        .filter(|(key, change)| !change.only_disables() && call.caller.may_see_pending(view, key)); // I12
    let warnings = visible.map(|(key, change)| {
        Code::PendingChange.warning(format!(
            "{key} ({}) is not stopped, because its flag has no policy \
             and creating one needs an approval; cancel it",
            change.summary()
        ))
    });
    warnings.collect()
}

/// The policies of the flags with the tag and the project, whether or not they exist.
fn labelled(
    view: &Machine,
    environment: &EnvironmentKey,
    selection: &api::FlagSelection,
) -> Vec<ObjectId> {
    let wanted = || selection.tag.iter().chain(&selection.project);
    let policies = view
        .objects(Kind::Flag, None, None)
        .filter_map(|(id, found)| {
            // Most definitions cannot match, and are not parsed.
            let may_match = found.value.contains('\\')
                || wanted().all(|text| found.value.contains(text.as_str()));
            let flag: Flag = may_match.then(|| document(view, id))??;
            let is_selected = selection
                .tag
                .as_ref()
                .is_none_or(|tag| flag.tags.contains(tag))
                && (selection.project.is_none() || selection.project == flag.project);
            is_selected.then(|| ObjectId::policy(environment.clone(), id.key_arc()))
        });
    policies.collect()
}
