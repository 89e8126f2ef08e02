//! What web pages read and track.
//!
//! A page has values but no rules, so it cannot tell which exposures a read implies: units, breakdowns and the experiments of
//! prerequisites, which may be hidden from it. The node evaluates the flag again, and records them if the variant is the same.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use pennon_client::api;
use pennon_editing::limits::EVENTS_MAX;
use pennon_evaluator::{Code, Decision, EnvironmentKey, Exposure, Fault, NOW, Snapshot, Subject};
use pennon_events::exposures::names;
use pennon_fleet::usage::default_series;
use pennon_fleet::usage_ledger::{ReadResult, Series};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::deserialize_with_pointer;
use serde_json::{Map, Value, json};

use super::clients::{self, Reports};
use super::evaluate::{self, Asked};
use super::ingest::{self, Batch, Origin};
use super::objects::time;
use super::openfeature;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::Consistency;

/// Separates the id of a read from the number of one of its exposures.
const ID_SEPARATOR: char = '.';

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let call = &call;
    let store = |events, tried| async move {
        let batch = Batch {
            body: json!({ "events": events }).to_string().into(),
            tried,
            origin: Origin::PageReport,
        };
        Ok(ingest::store(call, batch).await?.results)
    };
    let core = call.core()?;
    let environment = call.environment()?;
    let kept = || core.exposures().kept_attributes(&core.view(), &environment);
    let units = || Ok(kept().units.clone());
    let mut result = take(call, core.sharing.time_ms(), units, store).await?;
    result.outcome_attributes = Some(kept().names());
    Ok(Answer::text(
        StatusCode::OK,
        "application/json",
        json::text(&result),
    ))
}

/// Derives the events of a report, and gives them to `store` with the age of the oldest. `unit_names` are the
/// attributes of the context that say on which device, or in which other unit, an outcome happened.
pub(super) async fn take<F: Future<Output = Result<Vec<api::ExposureResult>, Problem>>>(
    call: &Call,
    now_ms: u64,
    unit_names: impl FnOnce() -> Result<BTreeSet<String>, Problem>,
    store: impl FnOnce(Vec<Value>, Option<Duration>) -> F,
) -> Result<api::PageReportResult, Problem> {
    let body = openfeature::parse_body(call)?;
    let report: api::PageReport =
        deserialize_with_pointer(body.clone()).map_err(|fault| Problem::faults(&[fault]))?;
    let lengths = [
        report.events.len(),
        report.counts.len(),
        report.earlier_reads.len(),
    ];
    if lengths.into_iter().any(|len| len > EVENTS_MAX) {
        let why = format!("send at most {EVENTS_MAX} each of events, counts and earlier reads");
        return Err(Problem::faults(&[Fault::new("", why)]));
    }
    let (subject, _) = openfeature::read_context(call, body)?;
    let outcomes = report.events.iter().filter(|event| event.flag.is_none());
    let outcome_ids = Vec::from_iter(outcomes.map(|event| event.id.clone()));
    let mut units = Map::new();
    if !outcome_ids.is_empty() {
        for name in unit_names()? {
            if let Some(unit) = subject.unit(&name) {
                units.insert(name, unit.into());
            }
        }
    }
    let oldest_ms = report.events.iter().map(|event| event.ago_ms).max();

    let plane = call.plane()?.clone();
    let mut earlier_reads = Vec::new();
    for mut read in report.earlier_reads {
        // A browser may not choose the time of an evaluation.
        read.context.remove(NOW);
        let (reader, _) = openfeature::read_context(call, json!({ "context": read.context }))?;
        earlier_reads.push((read, reader.at(plane.time_ms())));
    }
    let service = clients::profile(call, Reports::Counts)
        .service_name()
        .into_owned();
    let read_flags = BTreeSet::from_iter(report.counts.iter().map(|entry| entry.flag.clone()));
    let translate = move |asked: Asked<'_>| {
        // Once, however often the page says that it read a flag: anybody can have a browser token.
        asked.observe(&plane, &service, false, |flag| read_flags.contains(flag));
        let (mut events, rejected) = translate(&asked, report.events, &units, now_ms);
        for (read, reader) in &earlier_reads {
            events.extend(carry_over(&asked, read, reader, now_ms));
        }
        (events, rejected)
    };
    let (_, (events, mut rejected)) =
        evaluate::decided(call, Consistency::LastGood, subject, translate).await?;
    if !events.is_empty() {
        let results = store(events, oldest_ms.map(Duration::from_millis))
            .await?
            .into_iter();
        for mut result in results.filter(|result| result.code.is_some()) {
            // The number would tell of hidden prerequisites. (I12)
            if !outcome_ids.contains(&result.id) {
                result
                    .id
                    .truncate(result.id.find(ID_SEPARATOR).unwrap_or(result.id.len()));
            }
            rejected.push(result);
        }
        rejected.dedup_by(|one, other| one.id == other.id);
    }
    // Last, so that a report that was refused can be repeated.
    count(call, &call.environment()?, report.counts)?;
    Ok(build!(api::PageReportResult { rejected }))
}

/// Returns the events as `POST …/events` takes them, and the reads that are rejected.
fn translate(
    asked: &Asked<'_>,
    sent: Vec<api::PageEvent>,
    units: &Map<String, Value>,
    now_ms: u64,
) -> (Vec<Value>, Vec<api::ExposureResult>) {
    let (mut events, mut rejected) = (Vec::new(), Vec::new());
    let (snapshot, subject) = (asked.snapshot, asked.subject);
    for event in sent {
        let at_ms = now_ms.saturating_sub(event.ago_ms);
        let Some(flag) = event.flag else {
            let mut attributes = units.clone();
            attributes.extend(event.attributes.unwrap_or_default());
            events.push(json!({
                "id": event.id, "at": time(at_ms), "subject_key": subject.key(),
                "metric": event.metric, "value": event.value, "attributes": attributes,
            }));
            continue;
        };
        let decision = asked.decide(&flag);
        if snapshot.variant_of(decision) != event.variant.as_deref() {
            rejected.push(build!(api::ExposureResult {
                id: event.id,
                outcome: "rejected".into(),
                code: Some(Code::VersionConflict.as_str().into()),
                detail: Some("the flag now gives this context another variant".into())
            }));
            continue;
        }
        let exposures = due_decisions(snapshot, decision, subject)
            .into_iter()
            .filter_map(|one| snapshot.exposure(one, subject));
        let version = snapshot.version().get();
        events.extend(exposure_events(
            &event.id, at_ms, version, subject, exposures,
        ));
    }
    (events, rejected)
}

/// Copies the exposures of an earlier read to the report's subject, so that its outcomes count for the unit that both share.
///
/// A copy keeps the time and version of the read, so a login enrolls no unit in a phase that it has not seen.
fn carry_over(
    asked: &Asked<'_>,
    read: &api::EarlierRead,
    reader: &Subject,
    now_ms: u64,
) -> Vec<Value> {
    let snapshot = asked.snapshot;
    let decision = asked.decide_for(&read.flag, reader);
    if snapshot.variant_of(decision) != Some(read.variant.as_str()) {
        return Vec::new();
    }
    let due = due_decisions(snapshot, decision, reader);
    let exposures = due.into_iter().filter_map(|one| {
        let exposure = snapshot.exposure(one, reader)?;
        let unit_now = snapshot.exposure(one, asked.subject)?.unit?;
        // The experiment may have started or grown since the read. A page is not told the experiments of prerequisites.
        let was_enrolled = exposure.experiment == read.experiment.as_deref()
            || snapshot.answer(one).config_version.get() <= read.version;
        (was_enrolled && exposure.unit == Some(unit_now)).then_some(exposure)
    });
    let at_ms = now_ms.saturating_sub(read.ago_ms);
    let version = read.version.min(snapshot.version().get());
    // The read itself may be stored under this id, and so may its copy for another key.
    let id = format!(
        "{}{ID_SEPARATOR}{:08x}",
        read.id,
        crc32fast::hash(asked.subject.key().as_bytes())
    );
    exposure_events(&id, at_ms, version, asked.subject, exposures)
}

/// The decisions of a flag and of its prerequisites that have an exposure.
fn due_decisions(snapshot: &Snapshot, decision: Decision, subject: &Subject) -> Vec<Decision> {
    let mut due = Vec::from_iter(decision.exposure_due().then_some(decision));
    snapshot.prerequisite_exposures(decision, subject, &|| None, &mut |one| due.push(one));
    due
}

fn exposure_events<'a>(
    read_id: &str,
    at_ms: u64,
    version: u64,
    subject: &Subject,
    exposures: impl Iterator<Item = Exposure<'a>>,
) -> Vec<Value> {
    if subject.key().is_empty() {
        return Vec::new();
    }
    Vec::from_iter(exposures.enumerate().map(|(number, exposure)| {
        json!({
            "id": format!("{read_id}{ID_SEPARATOR}{number}"), "at": time(at_ms),
            "subject_key": subject.key(), "flag": exposure.flag, "variant": exposure.variant,
            "version": version, "experiment": exposure.experiment,
            "unit": exposure.unit, "attributes": exposure.attributes,
        })
    }))
}

/// Anybody can have a browser token, so only existing flags and variants get a series.
fn count(
    call: &Call,
    environment: &EnvironmentKey,
    counts: Vec<api::UsageCount>,
) -> Result<(), Problem> {
    let plane = call.plane()?;
    let view = plane.view();
    let is_visible = call.caller.visible_flags(&view);
    let series = counts.into_iter().filter_map(|entry| {
        view.object(&ObjectId::flag(entry.flag.as_str()))?;
        let result = ReadResult::from_report(&entry.result)?;
        // `doctor` names a hidden flag that pages ask for. The response does not tell it from a missing one.
        if !is_visible(&entry.flag) && result != ReadResult::NotFound {
            return None;
        }
        let name = match result {
            ReadResult::Variant => {
                let state = names::flag_state(&view, environment, &entry.flag)?;
                entry
                    .name
                    .filter(|variant| names::has(&state, variant, None))?
            }
            ReadResult::Default | ReadResult::NotFound | ReadResult::WrongType => String::new(),
            _ => return None,
        };
        let flag = entry.flag;
        let series = Series { flag, result, name };
        let default = default_series(&view, &series.convert(), entry.default);
        let default = default.map(|beside| (beside.convert(), entry.count));
        Some([Some((series, entry.count)), default])
    });
    let series = series.flatten().flatten();
    let service = evaluate::note_caller(call, plane, environment);
    plane
        .usage
        .count(environment, &service, None, Vec::from_iter(series));
    Ok(())
}
