//! The pending changes that `apply` and `sync` have made from files.

use std::collections::BTreeMap;

use pennon_client::api::{PendingWritten, ops};
use pennon_raft_store::legacy::origin::has_applied_reason;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::{PendingChange, PendingOp, PendingState, PendingWrite};
use serde_json::json;

use super::plan::{Difference, Plan};
use crate::commands::change_sets::Posted;
use crate::commands::live::LiveArgs;
use crate::commands::pending;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::terminal::shown;
use crate::remote::connection::CliContext;

/// Cancels the open changes of earlier applies that the files have overtaken. Returns one that is identical to the plan.
/// Without `may_cancel`, it only looks for that one.
pub(super) async fn replace(
    context: &CliContext,
    plan: &mut Plan,
    why: &WriteArgs,
    may_cancel: bool,
) -> Result<Option<Posted>, Failure> {
    let is_applied = |change: &PendingChange| {
        change
            .from_files
            .unwrap_or_else(|| has_applied_reason(change.reason.as_deref()))
    };
    let open = pending::find(context, |change| {
        let is_former = plan.former_name.is_some() && change.directory == plan.former_name;
        change.state.is_open()
            && is_applied(change)
            && (change.directory == plan.directory || is_former)
    })
    .await?;
    if open.is_empty() {
        return Ok(None);
    }
    // The real run would be refused before it cancels anything.
    if why.is_dry_run() && why.lacks_approval(&plan.change_sets().preview(context, true).await?) {
        return Ok(None);
    }
    let command = if plan.directory.is_some() {
        "sync"
    } else {
        "apply"
    };
    let differences = BTreeMap::from_iter(plan.differences.iter().map(|one| (&one.object, one)));
    let holder = context.call(ops::GetSession::new()).await?.into_inner().id;
    let mut identical = None;
    for (object, change) in open {
        let is_same = |write: &PendingWrite| {
            write
                .object()
                .and_then(|object| differences.get(&object))
                .is_some_and(|one| has_same_result(write, one))
        };
        let is_identical = why.is_deferred()
            && change.directory == plan.directory
            && change.state != PendingState::Suspended
            && change.at_ms == why.at_ms()
            && (change.needs_approval || !why.request_approval)
            && change.writes.len() == differences.len()
            && change.writes.iter().all(is_same);
        if is_identical && identical.is_none() {
            let written = build!(PendingWritten {
                version: object.version,
                pending: object.key,
                change: Some(object.value)
            });
            identical = Some(Posted {
                written: Default::default(),
                json: json!(written),
                pending: Some(written),
            });
            continue;
        }
        if !may_cancel {
            continue;
        }
        let is_own = change
            .authors
            .first()
            .is_some_and(|author| author.id == holder || author.id.starts_with("name/"));
        let has_file = change.objects().any(|object| plan.files.contains(&object));
        // A reverted creation leaves no file, and neither does that of another repository.
        let creates = |write: &PendingWrite| write.op == PendingOp::Put && write.before.is_null();
        let may_be_reverted = is_own && change.writes.iter().any(creates);
        let is_replaced = change
            .objects()
            .any(|object| differences.contains_key(&object));
        if !is_replaced && !has_file && !may_be_reverted {
            continue;
        }
        let reason = match is_replaced {
            true if !why.is_deferred() => format!("a later {command} made its changes at once"),
            true => format!("replaced by a later {command}"),
            false => "the files no longer have this change".into(),
        };
        let what = format!("{} ({})", object.key, change.summary());
        // Someone else may have deferred it on purpose, from other files.
        let is_same_kind =
            why.is_deferred() && (is_replaced || change.at_ms.is_some() == why.is_scheduled());
        let covers = |object| plan.files.contains(&object) || differences.contains_key(&object);
        let has_other_projects = plan.is_partial && !change.objects().all(covers);
        let is_reverted = !plan.keeps_pending && (has_file || plan.prunes);
        let is_ours = (is_replaced || is_reverted) && !has_other_projects;
        let cancels = is_ours && (is_same_kind || is_own);
        let text = match (cancels, why.is_dry_run()) {
            (false, _) => {
                format!("warning: {what} is still pending, and differs from these files")
            }
            (true, true) => format!("this would cancel {what}: {reason}"),
            (true, false) => {
                context
                    .call(ops::CancelPending::new(&object.key).reason(reason.as_str()))
                    .await?;
                format!("cancelled {what}: {reason}")
            }
        };
        context.terminal.note(shown(&text));
        if cancels {
            let entry =
                json!({"pending": object.key, "summary": change.summary(), "reason": reason});
            plan.cancelled.get_or_insert_default().push(entry);
        }
    }
    Ok(identical)
}

fn has_same_result(write: &PendingWrite, difference: &Difference) -> bool {
    let [now, then] = difference.values().map(Option::unwrap_or_default);
    merge(&write.before, &write.value, &now) == Some(then)
}

/// Where approval is required, an editor gets live counts only for a stored request. So the gate runs again on that.
pub(super) async fn judge(
    context: &CliContext,
    live: &LiveArgs,
    key: &str,
    is_new: bool,
) -> Result<(), Failure> {
    context
        .terminal
        .note(shown(&format!("the gate now judges request {key}")));
    let counted = live.of_pending(context, key).await;
    match counted.and_then(|counts| live.judge(context, counts.as_ref())) {
        Ok(()) => Ok(()),
        Err(failure) if failure.exit() == Exit::CheckFailed && !is_new => Err(failure.hint(
            format!("Request {key} is from an earlier run, and stays pending."),
        )),
        Err(failure) if failure.exit() == Exit::CheckFailed => {
            let cancel = ops::CancelPending::new(key).reason("it does not pass --max-moved");
            context.call(cancel).await?;
            Err(failure.hint(format!("Request {key} is cancelled.")))
        }
        Err(failure) => Err(failure.hint(format!(
            "Request {key} is pending, but the gate has not judged it. Run the command again."
        ))),
    }
}
