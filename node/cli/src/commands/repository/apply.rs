//! Writes a plan: now, or as a pending change. Unless it is atomic, the flags that it turns off never wait.

use std::collections::BTreeMap;

use pennon_client::api::{LiveReview, PendingWritten, ops};
use pennon_evaluator::Code;
use pennon_evaluator::document::{is_enabled, with_enabled};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::legacy::origin::has_applied_reason;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::{PendingChange, PendingOp, PendingState, PendingWrite};
use serde_json::{Value, json};

use super::cluster::Held;
use super::plan::{Difference, Plan};
use super::{SETTLE, records};
use crate::commands::change_sets::{ChangeSets, Posted, RecordChanges, Write};
use crate::commands::live::LiveArgs;
use crate::commands::write::consent::{Question, lacks_approval};
use crate::commands::write::{DRY_RUN, WriteArgs};
use crate::commands::{delivery, pending};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{SHOWN_MAX, result_field, shown, some_of};
use crate::output::warnings;
use crate::remote::connection::CliContext;
use pennon_editing::compact::Compact;

/// How a plan is written.
pub(super) struct Options {
    pub(super) why: WriteArgs,
    pub(super) live: LiveArgs,
    pub(super) yes: bool,
    pub(super) atomic: bool,
    pub(super) markdown: bool,
}

/// What became of the flags that a plan turns off, before its other writes.
#[derive(Default)]
struct Disables {
    /// Whether they wait for those.
    are_held_back: bool,
    /// The sentence that says that they were written, and how to undo that.
    written: Option<String>,
}

pub(super) async fn write(
    context: &CliContext,
    plan: &mut Plan,
    options: &Options,
) -> Result<(), Failure> {
    let why = &options.why;
    let switches = switches(plan);
    let only_disables = plan.conflicts().is_empty()
        && plan.differences.iter().all(|one| {
            switches
                .get(&one.object)
                .is_some_and(|(_, off)| Some(off) == one.then.as_ref())
        });
    let mut disables = Disables {
        are_held_back: options.atomic && !only_disables,
        written: None,
    };
    let waiting = (disables.are_held_back && !switches.is_empty()).then(|| {
        format!(
            "These disables wait for the rest: {}. In an emergency, use pennon flag disable.",
            names(switches.keys())
        )
    });
    match write_all(context, plan, options, &mut disables).await {
        Ok(()) => {
            if let Some(waiting) = waiting
                && why.request_approval
            {
                context.terminal.note(waiting);
            }
            Ok(())
        }
        Err(failure) => Err(match (disables.written, waiting) {
            (Some(written), _) => failure.beginning(written),
            // After a timeout or a late receipt, they may have been written.
            (_, Some(waiting))
                if failure.is(Code::ApprovalRequired)
                    || matches!(failure.exit(), Exit::CheckFailed | Exit::Conflict) =>
            {
                failure.hint(waiting)
            }
            _ => failure,
        }),
    }
}

fn check_atomic(plan: &Plan, sets: &ChangeSets<'_>) -> Result<(), Failure> {
    if !sets.is_atomic() {
        let limit = if plan.directory.is_some() {
            "sync writes"
        } else {
            "--atomic allows"
        };
        return Err(Failure::usage(format!(
            "{limit} only one change set; split the commit"
        )));
    }
    if plan.conflicts().is_empty() {
        return Ok(());
    }
    let failure = Failure::new(
        Exit::Conflict,
        "nothing was applied, because these edits conflict with the cluster:",
    );
    Err(plan
        .conflicts()
        .iter()
        .take(SHOWN_MAX)
        .fold(failure, Failure::hint)
        .hint(SETTLE))
}

async fn write_all(
    context: &CliContext,
    plan: &mut Plan,
    options: &Options,
    disables: &mut Disables,
) -> Result<(), Failure> {
    let &Options {
        ref why,
        ref live,
        yes,
        atomic,
        ..
    } = options;
    let sets = plan.change_sets();
    if atomic {
        check_atomic(plan, &sets)?;
    }
    sets.announce(context);
    // The log of a gated job has the review, unless a disable would wait for it.
    let shows_review = live.is_gate() && (disables.are_held_back || switches(plan).is_empty());
    // The gate of a real run comes later, after the disables that must not wait for it.
    let early = if why.is_dry_run() || !live.is_gate() {
        why.with_live(live.clone())
    } else {
        why.clone()
    };
    let question = Question::Own("Apply?", "use --yes to apply or --dry-run to preview");
    let question = question.unless(yes || plan.is_empty());
    let agreed = sets
        .consent(context, &early, question, yes && !shows_review)
        .await;
    agreed.map_err(|failure| plan.explained(failure))?;
    if why.is_dry_run() {
        replace_requests(context, plan, why, true).await?;
        if !plan.is_empty() {
            context.terminal.note(DRY_RUN);
        }
        return Ok(());
    }
    // The plan was the output if it is empty.
    let is_empty = plan.is_empty();
    let mut posted = None;
    if (why.request_approval || live.is_gate()) && !why.is_scheduled() {
        let awaited = if live.is_gate() {
            "the live review"
        } else {
            "approval"
        };
        posted = switch_off(context, plan, why, awaited, disables).await?;
    }
    let why = &match live.is_gate() {
        true => plan
            .change_sets()
            .gate(context, &why.with_live(live.clone()))
            .await
            .map_err(|failure| plan.explained(failure))?,
        false => why.clone(),
    };
    // Only `sync` promises that a request which fails the gate does not stay pending.
    let judges_request = plan.directory.is_some() && live.is_gate() && lacks_live_counts();
    // A refusal must leave the earlier requests, so they are cancelled only once the gate has passed. (S3)
    let cancels_first = why.is_deferred() && !judges_request;
    let existing = match why.is_deferred() {
        true => replace_requests(context, plan, why, cancels_first).await?,
        false => None,
    };
    let is_new = existing.is_none();
    if existing.is_some() {
        posted = existing;
    } else if !plan.is_empty() {
        posted = Some(post(context, plan, why, disables).await?);
    }
    // Nothing waits any longer, whatever fails from here on.
    disables.written = None;

    if judges_request && let Some(request) = posted.as_ref().and_then(|one| one.pending.as_ref()) {
        judge_request(context, live, &request.pending, is_new).await?;
    }
    if !cancels_first {
        replace_requests(context, plan, why, true).await?;
    }
    seed(context, plan).await?;
    match posted.filter(|_| !is_empty) {
        Some(posted) => report(context, plan, posted).await,
        None => Ok(()),
    }
}

fn lacks_live_counts() -> bool {
    let review: Option<LiveReview> = result_field("live");
    let mut environments = review.iter().flat_map(|review| &review.environments);
    environments.any(|one| one.state == "unavailable")
}

/// Where approval is required, an editor gets live counts only for a stored request. So the gate runs again on that.
async fn judge_request(
    context: &CliContext,
    live: &LiveArgs,
    key: &str,
    is_new: bool,
) -> Result<(), Failure> {
    context
        .terminal
        .note(shown(&format!("the gate now judges request {key}")));
    match live.of_pending(context, key, false).await {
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

/// Records the files that change no object.
async fn seed(context: &CliContext, plan: &mut Plan) -> Result<(), Failure> {
    for one in &plan.differences {
        plan.records.remove(&one.object);
    }
    let seeded = records::seed(context, &plan.records).await;
    seeded.map_err(|failure| {
        failure.hint("Any changes were written, but some files are not recorded. Run it again.")
    })
}

async fn post(
    context: &CliContext,
    plan: &mut Plan,
    why: &WriteArgs,
    disables: &mut Disables,
) -> Result<Posted, Failure> {
    let failure = match plan.change_sets().post(context, why, false).await {
        Ok(posted) => return Ok(posted),
        Err(failure) => plan.explained(failure),
    };
    if failure.is(Code::ApprovalRequired)
        && switch_off(context, plan, why, "approval", disables)
            .await?
            .is_some()
    {
        return Err(failure.reworded(
            "only the flags that the files turn off were changed; the rest needs approval".into(),
        ));
    }
    Err(failure)
}

fn names<'o>(objects: impl Iterator<Item = &'o ObjectId>) -> String {
    shown(&some_of(
        &Vec::from_iter(objects.map(ToString::to_string)),
        SHOWN_MAX,
    ))
}

/// The policies that a plan turns off, each with its version and with only that edit.
fn switches(plan: &Plan) -> BTreeMap<ObjectId, (u64, Compact)> {
    let switches = plan.differences.iter().filter_map(|one| {
        let (now, then) = (one.now.as_ref()?, one.then.as_ref()?);
        let turns_off =
            one.object.kind() == Kind::Policy && is_enabled(&now.value)? && !is_enabled(then)?;
        let off = serde_json::from_str::<Value>(&with_enabled(&now.value, false)).ok();
        Some((
            one.object.clone(),
            (now.version, Compact::from(off.filter(|_| turns_off)?)),
        ))
    });
    switches.collect()
}

/// Commits the edits from on to off, which need no approval, and names what still waits.
async fn switch_off(
    context: &CliContext,
    plan: &mut Plan,
    why: &WriteArgs,
    awaited: &str,
    disables: &mut Disables,
) -> Result<Option<Posted>, Failure> {
    let switches = switches(plan);
    if switches.is_empty() || disables.are_held_back {
        return Ok(None);
    }
    let writes = switches.iter().map(|(object, (version, value))| Write {
        object,
        version: *version,
        before: None,
        after: Some(value.clone()),
    });
    // A file that has other edits is not applied yet.
    let complete = plan.differences.iter().filter(|one| {
        switches
            .get(&one.object)
            .is_some_and(|(_, off)| Some(off) == one.then.as_ref())
    });
    let records =
        RecordChanges::from_iter(complete.filter_map(|one| plan.records.remove_entry(&one.object)));
    let posted = ChangeSets::new(writes.collect())
        .recording(&records)
        .post(context, &why.unapproved(), false)
        .await?;
    let results = posted.written.results.iter();
    let versions = BTreeMap::from_iter(results.map(|one| {
        (
            (one.object.environment.as_deref(), &*one.object.key),
            one.version.get(),
        )
    }));
    for one in &mut plan.differences {
        let version = versions.get(&(
            one.object.environment().map(|key| key.as_str()),
            one.object.key(),
        ));
        if let Some(((_, value), version)) = switches.get(&one.object).zip(version) {
            one.now = Some(Held {
                version: *version,
                value: value.clone(),
            });
        }
    }
    plan.differences.retain(Difference::is_some);
    if !plan.is_empty() {
        let terminal = &context.terminal;
        let version = posted.written.version;
        let written = format!(
            "turned off at version {version}: {}; to undo that: pennon undo {version}",
            names(switches.keys())
        );
        terminal.note(&written);
        disables.written = Some(format!("the commit is only partly applied. It {written}"));
        terminal.note(format!(
            "waits for {awaited}: {}",
            names(plan.differences.iter().map(|one| &one.object))
        ));
        warnings::report_general(terminal, &posted.written.warnings);
    }
    Ok(Some(posted))
}

/// Cancels the open changes of earlier applies that the files have overtaken. Returns one that is identical to the plan.
/// Without `may_cancel`, it only looks for that one.
async fn replace_requests(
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
        change.state.is_open() && is_applied(change) && change.directory == plan.directory
    })
    .await?;
    if open.is_empty() {
        return Ok(None);
    }
    // The real run would be refused before it cancels anything.
    if why.is_dry_run() && lacks_approval(why, &plan.change_sets().preview(context, true).await?) {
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

async fn report(
    context: &CliContext,
    plan: &Plan,
    Posted {
        written,
        pending,
        mut json,
    }: Posted,
) -> Result<(), Failure> {
    json["cancelled"] = json!(plan.cancelled);
    json["kept"] = plan.kept.clone().into();
    json["not_applied"] = plan.not_applied.clone().into();
    if let Some(pending) = pending {
        return pending::report(context, &json, &pending).await;
    }
    let terminal = &context.terminal;
    if terminal.is_table() {
        terminal.line(format!("applied as version {}", written.version))?;
        warnings::report_general(terminal, &written.warnings);
    } else {
        json.as_object_mut().map(|all| all.shift_remove("results"));
        terminal.list("results", &written.results, &json)?;
    }
    delivery::report(context, written.delivery)
}
