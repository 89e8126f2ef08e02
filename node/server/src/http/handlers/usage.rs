//! Which flags are in use. A flag is called unused only if nothing can have hidden its use.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_client::api;
use pennon_editing::cleanup::{FlagReads, Received, Survey};
use pennon_editing::present::partial_kill_switches;
use pennon_editing::stored::{document, served_policy, served_since_ms};
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::Flag;
use pennon_fleet::protocol::readers::REPORT_DELAY_MS;
use pennon_fleet::roster::{Census, ClientState};
use pennon_fleet::usage::{Gathered, Selection};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;

use super::counts;
use super::objects::{creation, flag_filter, time};
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};

const PERIOD_DEFAULT: Duration = Duration::from_hours(30 * 24);
pub(crate) const PERIOD_MAX: Duration = Duration::from_hours(3_650 * 24);

/// A new member may have to copy a month of counts first.
pub(super) const GATHER_MAX: Duration = Duration::from_secs(4);

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let (core, period) = (
        call.core()?,
        call.duration("period", PERIOD_DEFAULT, PERIOD_MAX)?,
    );
    let read = read::environment(&call, Consistency::Linearizable, None).await?;
    let from = start_of(core, period);
    let (used, mut unknown_because) = gather(core, &read.key, from).await;
    let now_ms = core.sharing.time_ms();
    let text = core.compute(move || {
        let (mistakes, mistakes_total) =
            counts::mistakes(&read.view, &read.key, &used.summary, now_ms);
        let reads = reads(&read.view, &read.key, &used, from, &mut unknown_because);
        let items = reads.into_iter().map(|one| one.usage).collect();
        json::text(&build!(api::UsageList {
            items,
            mistakes,
            mistakes_total,
            unknown_because
        }))
    });
    Ok(Answer::json(
        read.decided,
        text.await.map_err(|why| Problem::internal(&why))?,
    ))
}

/// Lists the flags to remove, judged across all environments.
pub(crate) async fn cleanup(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let from = start_of(core, call.duration("period", PERIOD_DEFAULT, PERIOD_MAX)?);
    let Read { view, decided } = read::global(&call, Consistency::Linearizable).await?;
    let is_visible = |key: &&EnvironmentKey| {
        let object = ObjectId::environment_object(key.shared());
        call.caller.may_see(&object) // I12
    };
    let visible = Vec::from_iter(view.environments().filter(is_visible).cloned());
    let mut unknown_because = Vec::new();
    if visible.len() < view.count(Kind::Environment) {
        unknown_because.push("the token does not cover all environments".to_owned());
    }
    let gathered = join_all(visible.iter().map(|key| gather(core, key, from))).await;
    let young = visible
        .iter()
        .filter(|key| core.usage.is_younger(key, from))
        .cloned()
        .collect();
    let today = time(core.sharing.time_ms());
    let filter = flag_filter(&call);
    let text = core.compute(move || {
        let mut usage = BTreeMap::new();
        for (environment, (used, mut doubts)) in visible.into_iter().zip(gathered) {
            let flags = reads(&view, &environment, &used, from, &mut doubts);
            let flags = flags.into_iter().map(|one| (one.usage.key.clone(), one));
            unknown_because.extend(doubts.iter().map(|why| format!("{environment}: {why}")));
            usage.insert(environment, flags.collect());
        }
        let survey = Survey {
            view: &view,
            usage,
            young,
            today: today.split('T').next().unwrap_or_default(),
        };
        let mut items = survey.items(&filter);
        for item in &mut items {
            (item.created_at, item.created_by) = creation(&view, &item.key);
        }
        json::text(&build!(api::CleanupList {
            items,
            unknown_because
        }))
    });
    let text = text.await.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::json(decided, text))
}

fn start_of(core: &Core, period: Duration) -> u64 {
    let now_ms = core.sharing.time_ms();
    now_ms.saturating_sub(period.as_millis() as u64)
}

pub(super) async fn gather_with_roster(
    core: &Core,
    environment: &EnvironmentKey,
    selection: Selection,
) -> (Gathered, Census) {
    let (gathered, census) = tokio::join!(
        core.usage.gather(environment, selection, GATHER_MAX),
        core.roster.read()
    );
    (gathered.with_roster(&census, environment), census)
}

/// The last use of each flag, and why a flag without one may still have been used since `from`.
async fn gather(core: &Core, environment: &EnvironmentKey, from: u64) -> (Gathered, Vec<String>) {
    let (gathered, census) = gather_with_roster(core, environment, Selection::since(from)).await;
    let mut unknown_because = gathered.doubts();
    let has_reporting_client = census
        .clients_in(environment)
        .any(|client| matches!(client.state, ClientState::Streaming | ClientState::Polling));
    if core.sharing.time_ms() < from + REPORT_DELAY_MS && has_reporting_client {
        unknown_because.push("clients report once a minute, so the period is too short".into());
    }
    (gathered, unknown_because)
}

/// `doubts` has those about every flag, and gets those about some.
fn reads(
    view: &Machine,
    environment: &EnvironmentKey,
    gathered: &Gathered,
    from: u64,
    doubts: &mut Vec<String>,
) -> Vec<FlagReads> {
    let is_certain = doubts.is_empty();
    let used = gathered.with_prerequisites(view, environment);
    let bulk_reads = gathered.bulk_reads(view, environment);
    doubts.extend(bulk_reads.iter().map(|read| read.doubt.clone()));
    let unrestricted = gathered.unrestricted_bulk_readers();
    let mut all = Vec::new();
    for (id, _) in view.objects(Kind::Flag, None, None) {
        let Some(flag) = document::<Flag>(view, id).filter(|flag| !flag.archived) else {
            continue;
        };
        let key = id.key();
        let restricted = bulk_reads.iter().filter(|read| read.flags.contains(key));
        let restricted = restricted.flat_map(|read| read.services.keys());
        let bulk_readers = Vec::from_iter(restricted.chain(unrestricted.keys()));
        let last = used.get(key).map(|(at_ms, _)| *at_ms);
        let status = if last >= Some(from) {
            "used"
        } else if !is_certain || !bulk_readers.is_empty() {
            "unknown"
        } else if !has_existed_since(view, id, from) {
            "new"
        } else {
            "unused"
        };
        let policy = ObjectId::policy(environment.clone(), key);
        let single_variant = served_since_ms(view, &policy)
            .filter(|since_ms| *since_ms <= from)
            .filter(|_| partial_kill_switches::exceptions(view, &policy).is_none())
            .and_then(|_| Some(served_policy(view, &policy)?.single_variant(&flag)?.into()));
        let named = Vec::from_iter(gathered.summary.readers(key).into_keys().map(Into::into));
        let usage = build!(api::FlagUsage {
            services: Some(named).filter(|all| !all.is_empty()),
            key: key.into(),
            status: status.into(),
            last_used_at: last.map(time),
            single_variant
        });
        let mut services = gathered.received(key);
        for name in bulk_readers {
            services.insert((name.to_string(), Received::InBulk));
        }
        all.push(FlagReads { usage, services });
    }
    all
}

/// A later edit of the definition, such as a new owner, does not make a flag new.
fn has_existed_since(view: &Machine, flag: &ObjectId, from: u64) -> bool {
    if let Some(creation) = view.creation(flag.key()) {
        return creation.at_ms <= from;
    }
    // An early release has created it. It is at least as old as its last edit, and as each of its policies.
    let environments = view.environments().cloned();
    let policies = environments.map(|key| ObjectId::policy(key, flag.key_arc()));
    policies.chain([flag.clone()]).any(|object| {
        view.object(&object)
            .is_some_and(|found| found.updated_ms <= from)
    })
}
