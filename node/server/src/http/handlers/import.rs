//! Imports a vendor's file: plans it on a current view, and writes the plan as conditional change sets.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use http::StatusCode;
use pennon_client::api;
use pennon_editing::edits::import::{
    Existing, HISTORY_MAX, Import, ImportError, Options, Plan, Write,
};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Fault, Version};
use pennon_import::ReadError;
use pennon_raft_store::command::{Change, Expected, ObjectId, Origin, Refusal};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite, WRITES_MAX};

use super::write::{self, Submitted};
use super::{changes, pending, preview, receipts};
use crate::http::framework::access;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

fn invalid(field: &str, why: impl ToString) -> Problem {
    Problem::faults(&[Fault::new(format!("/{field}"), why.to_string())])
}

pub(crate) async fn post(mut call: Call) -> Result<Answer, Problem> {
    if call.expected()?.is_some() {
        return Err(Problem::in_header(
            "If-Match",
            "is not supported for an import; send the plan of a dry run",
        ));
    }
    let request: api::ImportRequest = changes::read_body(&call, |text| {
        serde_json::from_str(text).map_err(|why| vec![Fault::new("", why.to_string())])
    })
    .await?;
    let options = options(&request)?;
    if !call
        .caller
        .may_write(&ObjectId::policy(options.environment.clone(), ""))
    {
        let why = format!(
            "{}, and this needs the editor role in {}",
            access::described(&call.caller),
            options.environment
        );
        return Err(Problem::forbidden(why)); // I12
    }
    let values_max = json::values_max(call.core()?.view().limits());
    let import = call.core()?.compute(move || {
        let too_large = |why| invalid("text", format!("{why}; pennon import reads larger files"));
        pennon_import::check_size(&request.text, values_max).map_err(too_large)?;
        let import = Import::read(&request.text, options).map_err(|why| unreadable(&why))?;
        Ok::<_, Problem>((import, request.text))
    });
    let (import, text) = import.await.map_err(|why| Problem::internal(&why))??;
    let reasons = [import.switch_reason(), import.reason()];
    let (decided, mut plan) = plan(&call, import, text).await?;
    if call.param("at").is_some() {
        plan.join();
    }
    let mut report = plan.report();
    let mut warnings = review(&call, &plan).await?;
    if request.dry_run == Some(true) || report.changes.is_empty() {
        plan.name_places(&mut warnings);
        report.warnings.extend(warnings);
        return Ok(Answer::json(decided, json::text(&report)));
    }
    // The write returns the warnings about values again.
    warnings.retain(|one| one.pointer.is_empty());
    report.warnings.extend(warnings);
    if request.plan.is_some_and(|expected| expected != report.plan) {
        let why = "the file or the configuration changed after the preview; nothing was imported; preview it again";
        return Err(Problem::new(Slug::StateMoved, why));
    }
    // An override needs the caller's own reason, which is replaced below.
    write::origin(&call)?;
    let given = write::given_reason(&call);
    let [switch_reason, reason] = reasons.map(|start| match &given {
        Some(given) => format!("{start}: {given}"),
        None => start,
    });
    call.set_param("reason", reason);
    if !plan.switches.is_empty() {
        let decided = switch_off(&call, &mut plan, switch_reason, &mut report).await?;
        if plan.writes.is_empty() {
            return Ok(Answer::json(decided, json::text(&report)));
        }
    }
    let written = write_rest(&call, &mut plan, report).await;
    written.map_err(|problem| match plan.switched_note() {
        Some(note) => {
            let detail = format!("{}. {note}", problem.detail());
            problem.reworded(detail)
        }
        None => problem,
    })
}

fn unreadable(why: &ImportError) -> Problem {
    let problem = invalid(why.option().unwrap_or("text"), why);
    match why {
        ImportError::File(ReadError::WrongVendor(vendor)) => problem
            .with_code(Code::WrongVendor)
            .with(serde_json::json!({"vendor": vendor.name()})),
        _ => problem,
    }
}

fn options(request: &api::ImportRequest) -> Result<Options, Problem> {
    fn word<T: ValueEnum>(field: &str, word: &str) -> Result<T, Problem> {
        T::from_str(word, false).map_err(|_| {
            let known = T::value_variants()
                .iter()
                .filter_map(ValueEnum::to_possible_value);
            let known = Vec::from_iter(known.map(|one| one.get_name().to_owned()));
            invalid(
                field,
                format!("unknown value {word:?}; allowed: {}", known.join(", ")),
            )
        })
    }
    let sdks = request.sdk.iter().flatten().map(|name| word("sdk", name));
    Ok(Options {
        vendor: word("from", &request.from)?,
        sdks: sdks.collect::<Result<_, _>>()?,
        environment: request
            .environment
            .parse()
            .map_err(|why| invalid("environment", why))?,
        from_environment: request.from_environment.clone(),
        source: request.source.clone(),
        prefix: request.prefix.clone(),
        project: request.project.clone(),
        force: request.force == Some(true),
        prune: request.prune == Some(true),
    })
}

async fn plan(call: &Call, import: Import, text: String) -> Result<(Decided, Plan), Problem> {
    let core = call.core()?;
    let read = read::global(call, Consistency::Linearizable).await?;
    let view = read.view;
    let found = core.compute(move || {
        let existing = Existing::of(&view, import.environment());
        let import = import.with_generation(&text, &existing);
        let import = import.map_err(|why| unreadable(&why))?;
        let unrecorded = import.unrecorded(&existing);
        Ok::<_, Problem>((import, existing, unrecorded))
    });
    let (mut import, mut existing, unrecorded) =
        found.await.map_err(|why| Problem::internal(&why))??;
    for object in unrecorded {
        let changes = core.history(&object, None, HISTORY_MAX).await;
        let changes = changes.map_err(|why| Problem::unread(&why))?;
        let value = |change: &Change| serde_json::from_str(change.value.as_deref()?).ok();
        let changes = changes.iter().map(|change| {
            (
                change.origin.reason.as_deref().unwrap_or_default(),
                value(change).unwrap_or_default(),
            )
        });
        existing
            .last_imported
            .extend(import.last_imported(changes).map(|value| (object, value)));
    }
    let plan = core.compute(move || import.plan(&existing)).await;
    Ok((read.decided, plan.map_err(|why| Problem::internal(&why))?))
}

/// Refuses the whole plan if the leader would refuse a part for its project. Returns its warnings, whose pointers lead into the writes.
async fn review(call: &Call, plan: &Plan) -> Result<Vec<Warning>, Problem> {
    let view = call.core()?.view();
    let written = BTreeSet::from_iter(plan.writes.iter().map(|write| &write.object));
    let switches = plan.switches.iter();
    let only_switched = switches.filter(|write| !written.contains(&write.object));
    let writes = plan.writes.iter().chain(only_switched).map(unconditional);
    let request = Request::new(writes.collect(), write::origin(call)?);
    preview::check_projects(call, view.clone(), &request)?;
    // A refusal for its values is left to the write, which locates it.
    let reviewed = preview::summary(call, view, request, preview::Extent::Warnings).await;
    let mut warnings = reviewed.map_or(Vec::new(), |preview| preview.warnings);
    // The caller may be about to request the approval.
    warnings.retain(|one| !one.is(Code::ApprovalRequired));
    Ok(warnings)
}

fn unconditional(write: &Write) -> RequestedWrite {
    let operation = match &write.value {
        Some(value) => Operation::Put(value.to_string().into()),
        None => Operation::Delete,
    };
    RequestedWrite::new(write.object.clone(), operation, Expected::Any)
}

/// The writes as one change set, if the caller may make it.
fn requested(call: &Call, writes: &[Write]) -> Result<Vec<RequestedWrite>, Problem> {
    if let Some(write) = writes
        .iter()
        .find(|write| !call.caller.may_write(&write.object))
    {
        let why = format!(
            "the import writes the {}, which needs the editor role for all environments",
            write.object
        );
        return Err(Problem::forbidden(why)); // I12
    }
    if writes.len() > WRITES_MAX {
        let what = "writes in one import over HTTP (pennon import has no such limit)".into();
        return Err(Problem::refusal(
            &Refusal::Quota {
                what,
                max: WRITES_MAX as u64,
            },
            false,
        ));
    }
    let requested = writes.iter().map(|write| {
        let version = Version::new(write.version).filter(|_| !write.is_new);
        let mut requested = unconditional(write);
        requested.expected = version.map_or(Expected::Absent, Expected::At); // I2
        requested
    });
    Ok(requested.collect())
}

/// Commits the switches at once, even if the rest waits for an approval.
async fn switch_off(
    call: &Call,
    plan: &mut Plan,
    reason: String,
    report: &mut api::ImportReport,
) -> Result<Decided, Problem> {
    // The request id belongs to the other writes. A retry plans again, and finds these done.
    let origin = Origin::new(&write::origin(call)?.actor, Some(&reason));
    let request = Request::new(requested(call, &plan.switches)?, origin);
    let (decided, results, _) = write::decide(call, request, false).await?;
    let versions = BTreeMap::from_iter(
        results
            .into_iter()
            .map(|result| (result.object, result.version.get())),
    );
    plan.switched(|object| versions.get(object).copied());
    report.version = Some(decided.version);
    if plan.writes.is_empty() {
        let objects = Vec::from_iter(versions.into_keys());
        let (ack, timeout) = (receipts::ack(call), write::ack_timeout(call)?);
        report.delivery =
            receipts::waited(call.core()?, ack, &objects, decided.version, timeout).await;
    }
    Ok(decided)
}

/// The report may already name the projects that the switches affect.
fn add_warnings(report: &mut api::ImportReport, warnings: Vec<Warning>) {
    report.warnings.retain(|known| !warnings.contains(known));
    report.warnings.extend(warnings);
}

async fn write_rest(
    call: &Call,
    plan: &mut Plan,
    mut report: api::ImportReport,
) -> Result<Answer, Problem> {
    let writes = requested(call, &plan.writes)?;
    if pending::is_deferred(call) {
        write::check(call, &writes, true).await?;
        let (decided, written) = pending::store(call, writes, BTreeMap::new()).await?;
        plan.deferred(&written.pending);
        plan.judge(&mut report);
        report.version = Some(written.version);
        report.pending = Some(written.pending);
        add_warnings(&mut report, written.warnings);
        return Ok(Answer::json(decided, json::text(&report)).with_status(StatusCode::ACCEPTED));
    }
    let mut done = match write::submit(call, writes, None, true).await? {
        Submitted::Done(done) => *done,
        Submitted::Deferred(answer) => return Ok(answer),
    };
    plan.name_places(&mut done.warnings);
    report.version = Some(done.decided.version);
    add_warnings(&mut report, done.warnings);
    report.delivery = done.delivery;
    Ok(Answer::json(done.decided, json::text(&report)))
}
