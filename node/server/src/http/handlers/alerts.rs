//! Disables flags for the alerts of Alertmanager and Grafana. The planner tells a repeat from a new firing.

use std::collections::BTreeMap;

use pennon_client::api::{self, AlertResult, NotifiedAlert};
use pennon_editing::lint::off_value;
use pennon_evaluator::{EnvironmentKey, Fault};
use pennon_fleet::usage::shortened;
use pennon_fleet::usage_ledger::{ReadResult, Series};
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::{AlertFiring, AlertRecord};
use xxhash_rust::xxh3::xxh3_64;

use super::write;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

const FLAG_LABEL: &str = "pennon_flag";
/// Grafana sends these with the labels of a rule that it could not evaluate.
const WITHOUT_DATA: [&str; 2] = ["DatasourceNoData", "DatasourceError"];

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let notification: api::AlertNotification = json::read(&call.body)?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let alerts = &notification.alerts;
    let mut items = Vec::from_iter(alerts.iter().map(screen));
    let mut by_flag = BTreeMap::<_, Vec<_>>::new();
    for (at, item) in items
        .iter()
        .enumerate()
        .filter(|(_, item)| item.outcome.is_empty())
    {
        by_flag
            .entry(item.flag.clone().unwrap_or_default())
            .or_default()
            .push(at);
    }
    for (flag, places) in by_flag {
        let own = Vec::from_iter(places.iter().map(|at| &alerts[*at]));
        let disabled = disable(&call, &read.key, &flag, &own).await;
        let serves = disabled.as_ref().ok().cloned().flatten();
        let (outcome, detail) = match disabled {
            Ok(_) => ("disabled", None),
            Err(problem) if problem.slug() == Slug::WrongState => ("repeated", None),
            // The sender repeats the notification, and can be told of its token only this way.
            Err(problem) if is_about_all(&problem) => return Err(problem),
            Err(problem) => ("failed", Some(problem.detail().to_owned())),
        };
        for at in places {
            items[at].outcome = outcome.into();
            items[at].detail.clone_from(&detail);
            items[at].serves.clone_from(&serves);
        }
    }
    let truncated = notification.truncated_alerts.unwrap_or(0);
    report(&call, &read.key, &items, truncated)?;
    Ok(Answer::json(
        read.decided,
        json::text(&build!(api::AlertResults { items, truncated })),
    ))
}

fn is_about_all(problem: &Problem) -> bool {
    let slug = problem.slug();
    slug.status().is_server_error()
        || matches!(
            slug,
            Slug::Unauthenticated | Slug::Forbidden | Slug::RateLimited
        )
}

fn name(alert: &NotifiedAlert) -> &str {
    alert
        .labels
        .get("alertname")
        .map_or("without a name", String::as_str)
}

/// A Grafana rule whose error state is "Alerting" fires under its own name, and gives the cause only in an annotation.
fn is_query_error(alert: &NotifiedAlert) -> bool {
    let annotations = alert.annotations.as_ref();
    let reason = annotations.and_then(|all| all.get("grafana_state_reason"));
    reason.is_some_and(|reason| reason.contains("Error"))
}

/// The outcome is empty for an alert that asks for a disable.
fn screen(alert: &NotifiedAlert) -> AlertResult {
    let flag = alert.labels.get(FLAG_LABEL).filter(|flag| !flag.is_empty());
    let (outcome, detail) = match alert.status.as_str() {
        "resolved" => ("resolved", None),
        "firing" if WITHOUT_DATA.contains(&name(alert)) || is_query_error(alert) => {
            ("skipped", Some("its query had no data or failed".into()))
        }
        "firing" if flag.is_none() => ("skipped", Some(format!("it has no label {FLAG_LABEL}"))),
        "firing" => match firing(alert) {
            Some(_) => ("", None),
            None => (
                "failed",
                Some("startsAt must be an RFC 3339 time after 1970".into()),
            ),
        },
        _ => (
            "failed",
            Some("its status must be firing or resolved".into()),
        ),
    };
    build!(AlertResult {
        alert: name(alert).into(),
        flag: flag.cloned(),
        outcome: outcome.into(),
        detail
    })
}

/// The fingerprint is computed here, so that it has one length and every sender has one.
fn firing(alert: &NotifiedAlert) -> Option<AlertFiring> {
    let started: jiff::Timestamp = alert.starts_at.parse().ok()?;
    Some(build!(AlertFiring {
        name: shortened(name(alert).into()),
        fingerprint: format!("{:016x}", xxh3_64(json::text(&alert.labels).as_bytes())),
        started_ms: started.as_millisecond().try_into().ok()?
    }))
}

/// Returns what the flag serves now, unless this node does not have it yet.
async fn disable(
    call: &Call,
    environment: &EnvironmentKey,
    flag: &str,
    alerts: &[&NotifiedAlert],
) -> Result<Option<String>, Problem> {
    let policy = ObjectId::new(Kind::Policy, Some(environment.clone()), flag).map_err(|why| {
        Problem::faults(&[Fault::new(format!("/labels/{FLAG_LABEL}"), why.to_string())])
    })?;
    let record = call.core()?.view().alert_record(&policy);
    let mut firings = Vec::from_iter(
        alerts
            .iter()
            .filter_map(|alert| Some((firing(alert)?, *alert))),
    );
    // New ones first. One more than a record lists is enough, because it then counts all older ones as handled.
    firings.sort_by_key(|(firing, _)| (record.has(firing), std::cmp::Reverse(firing.started_ms)));
    firings.truncate(AlertRecord::FIRINGS_MAX + 1);
    let reason = firings.first().and_then(|(_, alert)| reason(alert));
    let mut origin = Origin::new(&write::origin(call)?.actor, reason.as_deref());
    origin.alerts = Some(firings.into_iter().map(|(firing, _)| firing).collect());
    let write = RequestedWrite::new(policy.clone(), Operation::Enable(false), Expected::Any);
    write::decide(call, Request::new(vec![write], origin), false).await?;
    Ok(off_value(&*call.core()?.view(), &policy, true))
}

fn reason(alert: &NotifiedAlert) -> Option<String> {
    let mut reason = format!("alert {}", name(alert));
    if let Some(summary) = alert
        .annotations
        .as_ref()
        .and_then(|all| all.get("summary"))
    {
        reason = format!("{reason}: {summary}");
    }
    api::clean_reason(&reason)
}

/// Senders do not show the response. So what had no effect is logged, and an unknown flag is also a mistake that `doctor` names.
fn report(
    call: &Call,
    environment: &EnvironmentKey,
    items: &[AlertResult],
    truncated: u64,
) -> Result<(), Problem> {
    let core = call.core()?;
    if truncated > 0 {
        tracing::warn!(
            truncated,
            "a notification leaves out alerts, whose flags are not disabled; remove max_alerts"
        );
    }
    let unheeded = items.iter().filter(|item| item.detail.is_some());
    for item in
        BTreeMap::from_iter(unheeded.map(|item| ((&item.alert, &item.flag), item))).into_values()
    {
        tracing::warn!(
            alert = item.alert,
            flag = item.flag,
            why = item.detail,
            "an alert disabled no flag"
        );
        let is_unknown =
            |flag: &String| core.view().object(&ObjectId::flag(flag.as_str())).is_none();
        if let Some(flag) = item.flag.clone().filter(is_unknown) {
            let series = Series {
                flag: shortened(flag),
                ..Series::without_flag(ReadResult::NotFound)
            };
            core.usage.count(
                environment,
                &shortened(format!("alert {}", item.alert)),
                vec![(series, 1)],
            );
        }
    }
    Ok(())
}
