//! Disables flags.

use std::collections::BTreeSet;

use pennon_client::api;
use pennon_editing::stored::document;
use pennon_evaluator::document::Flag;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, Fault, Version};
use pennon_raft_store::command::{Expected, Kind, ObjectId, Refusal};
use pennon_raft_store::level::KILL_SWITCHES;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{KillSwitch, StoredValue};

use super::preview::invalid;
use super::{changes, pending, write};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

/// Checks the parameter `hold`. During an upgrade the flag is still disabled, with this warning.
pub(super) fn check_hold(call: &Call) -> Result<Vec<Warning>, Problem> {
    if call.param("hold") != Some("true") {
        return Ok(Vec::new());
    }
    if pending::is_deferred(call) {
        return Err(Problem::parameter(
            "hold",
            "is only for a disable that takes effect at once",
        ));
    }
    let message = format!(
        "a hold needs feature level {KILL_SWITCHES}; repeat it once all nodes are upgraded"
    );
    let is_early = call.core()?.view().level() < KILL_SWITCHES;
    Ok(Vec::from_iter(
        is_early.then(|| Code::NotHeld.warning(message)),
    ))
}

/// A change set may bring back a record only as the history has it, so that nobody can make one up in another's name.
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
        if let (Kind::KillSwitch, Operation::Put(text)) = (object.stored_kind(), operation)
            && let Ok(record) = KillSwitch::parse(text)
        {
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
    let notes = check_hold(&call)?;
    let mut policies = BTreeSet::new();
    for (at, key) in selection.flags.iter().flatten().enumerate() {
        let policy = ObjectId::of_kind(Kind::Policy, Some(environment.clone()), key);
        let located = |why: String| Problem::faults(&[Fault::new(format!("/flags/{at}"), why)]);
        policies.insert(policy.map_err(|why| located(why.to_string()))?);
    }
    if selection.tag.is_some() || selection.project.is_some() {
        let view = read::environment(&call, Consistency::Linearizable, None)
            .await?
            .view;
        let selected = selected(&view, &environment, &selection);
        if selected.is_empty() {
            let why = format!(
                "no flag with that tag or project has a policy in {environment}; nothing was changed"
            );
            return Err(Problem::new(Slug::NotFound, why));
        }
        policies.extend(selected);
    }
    if policies.is_empty() {
        return Err(invalid("give flags, a tag or a project"));
    }
    let asked = Vec::from_iter(policies.iter().map(|policy| (policy.clone(), false)));
    let disable = |policy| RequestedWrite::new(policy, Operation::Enable(false), Expected::Any);
    let writes = policies.into_iter().map(disable).collect();
    let submitted = write::submit_noting(&call, writes, None, false, notes).await?;
    Ok(changes::respond(&asked, submitted))
}

/// A flag without a policy serves nothing, so it is selected only to stop a pending change.
fn selected(
    view: &Machine,
    environment: &EnvironmentKey,
    selection: &api::FlagSelection,
) -> Vec<ObjectId> {
    let wanted = || selection.tag.iter().chain(&selection.project);
    let policies = view
        .objects_of(Kind::Flag, None, None)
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
    // Creating a policy could need an approval, which must not hold up the others.
    let is_open = !view.requires_approval(environment.as_str());
    let serves = |policy: &ObjectId| {
        view.object(policy).is_some() || is_open && view.pending_on(policy).next().is_some()
    };
    policies.filter(serves).collect()
}
