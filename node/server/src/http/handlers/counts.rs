//! Evaluation counts: the traffic of one flag, the mistakes of applications, and Prometheus.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use http::StatusCode;
use pennon_client::api;
use pennon_editing::findings::optional_attributes;
use pennon_editing::removals::is_served;
use pennon_editing::stored::served_policy;
use pennon_evaluator::{EnvironmentKey, HOST};
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_fleet::roster::{Census, ClientState};
use pennon_fleet::usage::readers::browser_services;
use pennon_fleet::usage::{Selection, Summary};
use pennon_fleet::usage_ledger::{HOUR_MS, ReadResult, Series, Step, Total};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::PendingWrite;

use super::objects::time;
use super::usage::GATHER_MAX;
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};
use crate::metrics::fleet::FleetSample;

const PERIOD_DEFAULT: Duration = Duration::from_millis(Step::Minute.retention_ms());
pub(crate) const PERIOD_MAX: Duration = Duration::from_millis(Step::Hour.retention_ms());
const RECENT_MINUTES: usize = 30;
const CHANGES_MAX: usize = 100;
const MISTAKES_MAX: usize = 100;
/// A mistake that has not recurred for so long counts as fixed.
const MISTAKE_AGE_MAX_MS: u64 = HOUR_MS;

fn reader(service: &str, series: &Series, total: &Total) -> api::ServiceReads {
    build!(api::ServiceReads {
        service: service.into(),
        result: series.result.as_str().into(),
        name: Some(series.name.clone()).filter(|name| !name.is_empty()),
        count: total.count,
        last_at: time(total.last_ms)
    })
}

/// Who gets which result of a flag, over time. The flag need not exist, since applications may still ask for it.
pub(crate) async fn of_flag(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let flag = call.flag()?;
    let period = call.duration("period", PERIOD_DEFAULT, PERIOD_MAX)?;
    let step = if period <= PERIOD_DEFAULT {
        Step::Minute
    } else {
        Step::Hour
    };
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let end_ms = step.end_after(core.sharing.time_ms());
    let len = (period.as_millis() as u64).div_ceil(step.ms()).max(1);
    let from_ms = end_ms.saturating_sub(len * step.ms());
    let selection = Selection {
        from_ms,
        flags: Some([flag.to_string()].into()),
        step: Some(step),
    };
    let (gathered, census) = super::usage::gather_with_roster(core, &read.key, selection).await;
    let Summary {
        totals, buckets, ..
    } = &gathered.summary;
    let is_own = |series: &Series| {
        series.flag == flag.as_str() && series.result != ReadResult::CallerDefault
    };
    let object = ObjectId::flag(flag.shared());
    if read.view.object(&object).is_none() && !totals.keys().any(is_own) {
        return Err(Problem::missing(&object).decided(read.decided));
    }
    let series = buckets.iter().filter(|(series, _)| is_own(series));
    let series = series.map(|(series, by_end)| {
        let mut counts = vec![0; len as usize];
        add_buckets(&mut counts, by_end, from_ms, step);
        build!(api::ResultSeries {
            result: series.result.as_str().into(),
            name: Some(series.name.clone()).filter(|name| !name.is_empty()),
            total: counts
                .iter()
                .fold(0, |sum, count: &u64| count.saturating_add(sum)),
            first_at: time(
                by_end
                    .keys()
                    .next()
                    .map_or(from_ms, |end_ms| end_ms - step.ms())
            ),
            counts
        })
    });
    let readers = totals
        .iter()
        .filter(|(series, _)| is_own(series) || series.reads_any_flag());
    let readers = readers.flat_map(|(series, services)| {
        services
            .iter()
            .map(|(service, total)| reader(service, series, total))
    });
    let mut readers = Vec::from_iter(readers);
    let bulk = Series::without_flag(ReadResult::Bulk);
    for one in gathered.bulk_reads(&read.view, &read.key) {
        if one.flags.contains(flag.as_str()) {
            let services = one.services.iter();
            readers.extend(services.map(|(service, total)| reader(service, &bulk, total)));
        }
    }
    let policy = ObjectId::policy(read.key.clone(), flag.shared());
    let gaps = gathered
        .gaps()
        .chain(exits(&census, &read.key))
        .chain(indirect_reads(&read.view, &read.key, flag.as_str()));
    let defaults = gathered.summary.defaults(flag.as_str()).into_iter();
    let defaults = Vec::from_iter(defaults.map(|(service, values)| {
        build!(api::ServiceDefault {
            service: service.into(),
            values: values.into_iter().collect()
        })
    }));
    let body = build!(api::FlagTraffic {
        defaults: (!defaults.is_empty()).then_some(defaults),
        flag: flag.to_string(),
        environment: read.key.to_string(),
        start: time(from_ms),
        step_seconds: step.ms() / 1_000,
        series: series.collect(),
        readers,
        gaps: gaps.collect(),
        changes: changes_since(core, &policy, from_ms).await?
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// Adds buckets, by their end, to the counts that start at `from_ms`.
fn add_buckets(counts: &mut [u64], by_end: &BTreeMap<u64, u64>, from_ms: u64, step: Step) {
    for (end_ms, count) in by_end {
        // A node whose clock is ahead adds to the last bucket.
        let index = ((end_ms - from_ms) / step.ms()).clamp(1, counts.len() as u64) as usize - 1;
        counts[index] = counts[index].saturating_add(*count);
    }
}

/// The reads of each flag in each of the last minutes, and why they may be too low.
pub(super) async fn recent_reads(
    core: &Core,
    environment: &EnvironmentKey,
    flags: &[String],
) -> (BTreeMap<String, Vec<u64>>, Vec<String>) {
    let step = Step::Minute;
    let end_ms = step.end_after(core.sharing.time_ms());
    let from_ms = end_ms.saturating_sub(RECENT_MINUTES as u64 * step.ms());
    let selection = Selection {
        from_ms,
        flags: Some(flags.iter().cloned().collect()),
        step: Some(step),
    };
    let gathered = core.usage.gather(environment, selection, GATHER_MAX).await;
    let empty = |flag: &String| (flag.clone(), vec![0; RECENT_MINUTES]);
    let mut reads = BTreeMap::from_iter(flags.iter().map(empty));
    for (series, by_end) in &gathered.summary.buckets {
        if let Some(counts) = reads.get_mut(&series.flag)
            && !series.result.is_beside_read()
        {
            add_buckets(counts, by_end, from_ms, step);
        }
    }
    (reads, gathered.gaps().collect())
}

/// Clients count only the flag that the application names.
fn indirect_reads(view: &Machine, environment: &EnvironmentKey, flag: &str) -> Option<String> {
    let policies = view.objects(Kind::Policy, Some(environment), None);
    let candidates = policies.filter(|(_, object)| object.value.contains("prerequisites"));
    let dependent = candidates.map(|(id, _)| id).find(|id| {
        served_policy(view, id).is_some_and(|policy| {
            policy
                .prerequisites
                .iter()
                .any(|one| one.flag.as_str() == flag)
        })
    })?;
    Some(format!(
        "it is a prerequisite of other flags, such as {}, whose reads count only for those",
        dependent.key()
    ))
}

/// A process that is killed sends no last report.
fn exits(census: &Census, environment: &EnvironmentKey) -> Option<String> {
    let closed = census
        .clients_in(environment)
        .filter(|client| client.state == ClientState::Closed);
    let count = closed
        .filter(|client| client.is_recent && client.profile().reports_counts)
        .count();
    (count > 0).then(|| {
        format!("clients that exited in the last 10 minutes without a last report: {count}; up to a minute of their counts is missing")
    })
}

async fn changes_since(
    core: &Core,
    policy: &ObjectId,
    from_ms: u64,
) -> Result<Vec<api::LastChange>, Problem> {
    let mut by_version = BTreeMap::new();
    for kind in [
        Kind::Flag,
        Kind::Overlay,
        Kind::PartialKillSwitch,
        Kind::Policy,
    ] {
        let object = policy.sibling(kind);
        let found = core.history(&object, None, CHANGES_MAX).await;
        let found = found.map_err(|why| Problem::unread(&why))?;
        let recent = found.into_iter().filter(|change| change.time_ms >= from_ms);
        by_version.extend(recent.map(|change| (change.version, change)));
    }
    Ok(by_version
        .values()
        .map(super::receipts::shown_change)
        .collect())
}

/// The mistakes of the last hour that no edit of the flag can have fixed, and how many there are.
///
/// A missing attribute is often optional, and one segment repeats it for many flags. So those come last, once for each service.
pub(super) fn mistakes(
    view: &Machine,
    environment: &EnvironmentKey,
    summary: &Summary,
    now_ms: u64,
) -> (Vec<api::Mistake>, usize) {
    let pages = browser_services(view, environment);
    let is_hidden =
        |flag: &str, service: &str| view.is_server_only(flag) && pages.contains(service);
    let mut found = Vec::new();
    for (series, services) in summary
        .totals
        .iter()
        // A caller without a host is meant to get the control of a canary.
        .filter(|(one, _)| one.result.is_mistake() && one.name != HOST)
    {
        let flag = series.flag.as_str();
        let objects = [
            ObjectId::flag(flag),
            ObjectId::policy(environment.clone(), flag),
        ];
        let edits = objects
            .iter()
            .filter_map(|id| Some(view.object(id)?.updated_ms));
        let edited_ms = edits.max().unwrap_or(0);
        let is_found_now =
            series.result == ReadResult::NotFound && is_served(view, environment, flag);
        // Code is deployed ahead of its launch, which is no mistake unless its default launches the feature at once.
        let mut pending = view.pending_on(&objects[1]);
        let awaits_launch = series.result == ReadResult::NotFound
            && !is_found_now
            && pending.any(|(_, change)| change.writes.iter().any(PendingWrite::enables));
        let is_intended = |service: &str| {
            let defaults = || summary.defaults(flag).remove(service);
            awaits_launch && !defaults().is_some_and(|own| own.contains(&true))
        };
        let recent = services.iter().filter(|(service, total)| {
            // The next report after a fix still has reads from before it.
            let may_be_fixed =
                total.first_ms <= edited_ms || is_found_now && !is_hidden(flag, service);
            total.last_ms + MISTAKE_AGE_MAX_MS >= now_ms
                && !is_intended(service)
                && !(may_be_fixed && total.last_ms < edited_ms + REPORT_DELAY_MS)
        });
        found.extend(recent.map(|(service, total)| (series, service, total)));
    }
    found.sort_by_key(|(.., total)| Reverse(total.count));
    let mut joined = Vec::<(&Series, &String, Total, usize)>::new();
    let mut positions = BTreeMap::new();
    for (series, service, total) in found {
        if series.result == ReadResult::MissingAttribute {
            let at = *positions
                .entry((service, &series.name))
                .or_insert(joined.len());
            if let Some((.., sum, other_flags)) = joined.get_mut(at) {
                sum.add(*total);
                *other_flags += 1;
                continue;
            }
        }
        joined.push((series, service, *total, 0));
    }
    joined.sort_by_key(|(series, _, total, _)| {
        let is_missing = series.result == ReadResult::MissingAttribute;
        (is_missing, Reverse(total.count))
    });
    let listed = joined
        .iter()
        .take(MISTAKES_MAX)
        .map(|(series, service, total, other_flags)| {
            let exists = view.object(&ObjectId::flag(series.flag.as_str())).is_some();
            build!(api::Mistake {
                flag: series.flag.clone(),
                exists,
                is_hidden: is_hidden(&series.flag, service).then_some(true),
                nearest: if exists {
                    None
                } else {
                    nearest(view, &series.flag)
                },
                if_optional: match series.result {
                    ReadResult::MissingAttribute =>
                        optional_attributes::command(view, environment, &series.flag, &series.name),
                    _ => None,
                },
                other_flags: (*other_flags > 0).then_some(*other_flags),
                reads: reader(service, series, total)
            })
        });
    (listed.collect(), joined.len())
}

/// The key that differs least, if that is about one letter in four or less.
fn nearest(view: &Machine, typed: &str) -> Option<String> {
    let keys = view.objects(Kind::Flag, None, None).map(|(id, _)| id.key());
    pennon_editing::present::words::nearest(typed, keys).map(Into::into)
}

/// This node's own counts, so that Prometheus can sum the nodes and detect their restarts.
pub(crate) async fn prometheus(call: Call) -> Result<Answer, Problem> {
    const NAME: &str = "pennon_flag_evaluations_total";
    let core = call.core()?;
    let ledgers = core
        .usage
        .counts
        .counters()
        .iter()
        .filter(|(environment, _)| {
            call.caller
                .may_see(&ObjectId::environment_object(environment.as_str()))
        }) // I12
        .map(|(environment, counter)| (environment.clone(), counter.ledger.clone()))
        .collect::<Vec<_>>();
    let mut clients = FleetSample::of(&core.roster.read_cached(), &core.view()).services;
    clients.retain(|(environment, ..), _| {
        call.caller
            .may_see(&ObjectId::environment_object(environment.as_str()))
    }); // I12
    let text = core.compute(move || {
        let mut text = format!(
            "# HELP {NAME} Evaluations that were reported to this node or made by it.\n\
             # TYPE {NAME} counter\n"
        );
        for (environment, ledger) in ledgers {
            for (service, totals) in &ledger.totals {
                for (position, total) in totals {
                    let series = &ledger.series[*position as usize];
                    // Existing queries that sum this metric would count each boolean read twice.
                    if series.result == ReadResult::CallerDefault {
                        continue;
                    }
                    let [service, flag, name] =
                        [service, &series.flag, &series.name].map(|text| label(text));
                    let result = series.result.as_str();
                    // Writing to a string cannot fail.
                    let _ = writeln!(
                        text,
                        "{NAME}{{environment=\"{environment}\",flag=\"{flag}\",\
                         result=\"{result}\",name=\"{name}\",service_name=\"{service}\"}} {}",
                        total.count
                    );
                }
            }
        }
        text += "# HELP pennon_service_clients Clients of the whole cluster.\n\
                 # TYPE pennon_service_clients gauge\n";
        for ((environment, service, state), count) in clients {
            let labels = format!(
                r#"environment="{environment}",service_name="{}",state="{state}""#,
                label(&service)
            );
            let _ = writeln!(text, "pennon_service_clients{{{labels}}} {count}");
        }
        text
    });
    let text = text.await.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::text(
        StatusCode::OK,
        crate::metrics::CONTENT_TYPE,
        text,
    ))
}

fn label(text: &str) -> String {
    text.replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}
