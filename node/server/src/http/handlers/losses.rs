//! The warnings of a write that the configuration alone cannot give: about events, history, clients and readers.
//!
//! Every path gets them from [`of_request`] before anything is written. No handler chooses among them.

use std::borrow::Cow;

use pennon_editing::present::words;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Retention, Setting};
use pennon_fleet::usage::retirement::{Findings, Retirements};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::{EventRetention, PendingAction, PendingChange, StoredValue};

use crate::core::Core;
use crate::http::framework::call::Call;
use crate::http::framework::problem::{Problem, Slug};

/// Fails if the request retires a flag that an environment protects, because it is read.
pub(super) async fn of_request(
    call: &Call,
    view: &MachineView,
    request: &Request,
) -> Result<Vec<Warning>, Problem> {
    let (writes, at_ms) = match deferred(view, request) {
        Some((change, at_ms)) => (Cow::Owned(writes_of(change)), at_ms),
        None => (Cow::Borrowed(&request.writes[..]), None),
    };
    let findings = find(
        call,
        view,
        &writes,
        at_ms,
        Retirements::of_request(view, request),
    )
    .await?;
    match findings.refusal {
        Some(why) => Err(Problem::new(Slug::WrongState, why).with_code(Code::FlagInUse)),
        None => Ok(findings.warnings),
    }
}

/// The same for the review of a stored change, which refuses nothing.
pub(super) async fn of_pending(
    call: &Call,
    view: &MachineView,
    change: &PendingChange,
) -> Result<Vec<Warning>, Problem> {
    if !change.state.is_open() {
        return Ok(Vec::new());
    }
    let retired = Retirements::of_pending(view, change);
    Ok(find(call, view, &writes_of(change), change.at_ms, retired)
        .await?
        .warnings)
}

/// The pending change that a request creates or lets go ahead, and its time.
fn deferred<'a>(
    view: &'a MachineView,
    request: &'a Request,
) -> Option<(&'a PendingChange, Option<u64>)> {
    request.writes.iter().find_map(|write| {
        let Operation::Pending(action) = &write.operation else {
            return None;
        };
        let stored = || view.pending(write.object.key()).map(|change| &**change);
        match &**action {
            PendingAction::Create(change) => Some((&**change, change.at_ms)),
            PendingAction::Move(_, at_ms) => Some((stored()?, Some(*at_ms))),
            PendingAction::Approve { .. } | PendingAction::Resume(_) => {
                Some((stored()?, stored()?.at_ms))
            }
            _ => None,
        }
    })
}

fn writes_of(change: &PendingChange) -> Vec<RequestedWrite> {
    change
        .writes
        .iter()
        .filter_map(|write| write.asked(&write.value))
        .collect()
}

async fn find(
    call: &Call,
    view: &MachineView,
    writes: &[RequestedWrite],
    at_ms: Option<u64>,
    retired: Retirements,
) -> Result<Findings, Problem> {
    let core = call.core()?;
    let mut warnings = Vec::new();
    // A review is open to any reader, who must learn nothing of other environments. (I12)
    let may_see = |object: &ObjectId| call.caller.may_see(object);
    for write in writes.iter().filter(|write| may_see(&write.object)) {
        let key = write.object.key();
        match write.object.kind() {
            Kind::Environment if write.operation == Operation::Delete => {
                warnings.extend(deleted_events(core, key));
                warnings.extend(connected_clients(core, key).await);
            }
            Kind::Retention => warnings.extend(evicted_events(core, write)),
            Kind::Setting if key == Setting::History.as_str() => {
                warnings.extend(trimmed_history(core, &write.operation).await);
            }
            _ => {}
        }
    }
    let at_ms = at_ms.unwrap_or_else(|| core.sharing.time_ms());
    warnings.extend(pennon_analysis::windows::outlasting(
        view, writes, at_ms, may_see,
    ));
    let mut findings = retired
        .check(&core.usage, &core.roster, view, &call.caller)
        .await;
    findings.warnings.splice(0..0, warnings);
    Ok(findings)
}

/// Says how much of the history a new retention deletes.
async fn trimmed_history(core: &Core, operation: &Operation) -> Option<Warning> {
    let retention = match operation {
        // The planner refuses an invalid one.
        Operation::Put(text) => Retention::parse(text).ok()?,
        Operation::Delete => Retention::DEFAULT,
        _ => return None,
    };
    let now_ms = core.sharing.time_ms();
    let message = match core
        .consult(move |changes| changes.losses(&retention, now_ms))
        .await
    {
        Ok((0, _)) => return None,
        Ok((lost, all)) => format!("this deletes {lost} of the history's {all} changes for good"),
        Err(why) => format!("this may delete history, which cannot be read now: {why}"),
    };
    Some(Code::DeletesHistory.warning(message))
}

/// Names the clients that the deletion of an environment cuts off.
async fn connected_clients(core: &Core, environment: &str) -> Option<Warning> {
    const NAMED_MAX: usize = 10;
    let census = core.roster.read().await;
    let live = census.clients().filter(|one| {
        one.environment().as_str() == environment && one.state.is_live() && !one.is_relay
    });
    let names = Vec::from_iter(live.map(|one| format!("{} ({})", one.id(), one.service())));
    let listed = words::some_of(&names, NAMED_MAX);
    (!names.is_empty()).then(|| {
        Code::LeftRunning.warning(format!(
            "{environment} still has clients, which will get no more changes: {listed}"
        ))
    })
}

/// Warns if an environment has events, which its deletion takes along.
fn deleted_events(core: &Core, environment: &str) -> Option<Warning> {
    let stored = match core
        .exposures()
        .store()
        .map(|store| store.usage(environment))
    {
        Ok(usage) if usage.retained + usage.evicted == 0 => return None,
        Ok(usage) => format!("{} stored", usage.retained),
        Err(_) => "if it has any".into(),
    };
    let message = format!(
        "deleting {environment} also deletes its events ({stored}) and their counts; no backup restores them"
    );
    Some(Code::DeletesEvents.warning(message))
}

/// Warns if the write of a retention lowers an environment's event limit below what it has stored.
fn evicted_events(core: &Core, write: &RequestedWrite) -> Option<Warning> {
    let given = match &write.operation {
        // The planner refuses an invalid one.
        Operation::Put(text) => EventRetention::parse(text).ok()?.events,
        Operation::Delete => None,
        _ => return None,
    };
    let environment = write.object.key();
    let store = core.exposures().store().ok()?;
    let usage = store.usage(environment);
    let limit = given.unwrap_or(store.default_budget().events);
    (limit < usage.budget.events && limit < usage.retained).then(|| {
        Code::DeletesEvents.warning(format!(
            "{environment} has {} events, and a limit of {limit} evicts whole periods, \
             which can be all of them; no backup restores them",
            usage.retained
        ))
    })
}
