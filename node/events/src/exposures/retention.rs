//! Applies the replicated retention settings to this node's event store, and reports evictions.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Kind;
use pennon_raft_store::exposures::{Budget, Exposures, Loss, LossCause, Usage};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{EventRetention, StoredValue};

use super::sharing::Sharing;

pub const DAY: Duration = Duration::from_secs(86_400);
/// Covers a 60-day experiment and its analysis.
pub const DAYS_DEFAULT: u32 = 90;

/// Remembers how many evictions were logged per environment.
#[derive(Default)]
pub(super) struct Retention(Option<BTreeMap<String, u64>>);

impl Retention {
    pub(super) async fn apply(&mut self, sharing: &Sharing) {
        let (view, now) = (sharing.raft.view(), sharing.clock.monotonic());
        let evicted = sharing.with_store(move |store| {
            if let Err(why) = begin_epochs(store, &view, store.environments(), now) {
                tracing::debug!(%why, "the events of a deleted environment are not dropped yet");
            }
            let default = store.default_budget();
            let budgets = view
                .objects(Kind::Retention, None, None)
                .filter_map(|(id, object)| {
                    let given = EventRetention::parse(&object.value).ok()?;
                    Some((
                        id.key().to_owned(),
                        Budget {
                            events: given.events.unwrap_or(default.events),
                            age: given.days.map_or(default.age, |days| DAY * days),
                        },
                    ))
                });
            // The node's health reports a full or failed disk.
            store.maintain(budgets.collect(), now).ok()?;
            let environments = store.environments().into_iter();
            Some(
                environments
                    .map(|name| (name.clone(), store.usage(&name).evicted))
                    .collect::<BTreeMap<_, _>>(),
            )
        });
        let Some(evicted) = evicted.await else { return };
        for (environment, total) in &evicted {
            let events = total.saturating_sub(
                *self
                    .0
                    .as_ref()
                    .unwrap_or(&evicted)
                    .get(environment)
                    .unwrap_or(&0),
            );
            if events > 0 {
                tracing::warn!(
                    environment,
                    events,
                    "evicted the oldest events; see pennon events status"
                );
            }
        }
        self.0 = Some(evicted);
    }
}

/// Drops the events that these environments had before they were deleted.
pub(super) fn begin_epochs(
    store: &Exposures,
    view: &Machine,
    environments: Vec<String>,
    now: Duration,
) -> io::Result<()> {
    for environment in environments {
        let epoch = view.event_epoch(&environment);
        if !store.has_begun(&environment, epoch) {
            store.begin_epoch(&environment, epoch, now)?;
        }
    }
    Ok(())
}

/// The command that makes a change to an environment's retention, and keeps the rest of it.
pub(super) fn put_command(
    view: &Machine,
    environment: &str,
    change: impl FnOnce(&mut EventRetention),
) -> String {
    let (value, version) = view.event_retention(environment).unzip();
    let mut value = value.unwrap_or_default();
    change(&mut value);
    let condition = version.map_or(String::new(), |version| format!(" --if-version {version}"));
    format!(
        "pennon retention put {environment} --value '{}'{condition}",
        serde_json::json!(value)
    )
}

fn doubling_command(view: &Machine, environment: &str, budget: Budget) -> String {
    put_command(view, environment, |value| {
        value.events = Some(budget.events.saturating_mul(2).clamp(10_000, 1_000_000_000))
    })
}

/// The reasons for which an environment rejects events, or has lately lost some.
pub fn refusals(view: &Machine, store: &Exposures, environment: &str, now_ms: u64) -> Vec<Warning> {
    let mut found = Vec::new();
    let is_recent = |loss: &Loss| {
        loss.cause == LossCause::BrowserBudget
            && now_ms.saturating_sub(loss.until_ms) < DAY.as_millis() as u64
    };
    if store.losses(environment, None).iter().any(is_recent) {
        found.push(Code::BrowserBudgetFull.warning(format!(
            "browser events were rejected, because their budget is full; raise it with: {}",
            doubling_command(view, environment, store.usage(environment).budget)
        )));
    }
    let is_lost = |loss: &Loss| {
        matches!(loss.cause, LossCause::Damage | LossCause::Divergence)
            && now_ms.saturating_sub(loss.until_ms) < DAY.as_millis() as u64
    };
    if store.losses(environment, None).iter().any(is_lost) {
        found.push(
            Code::IncompleteEvents.warning(
                "events may have been lost within the last day, \
             so exports and results can be incomplete"
                    .into(),
            ),
        );
    }
    if !store.has_room_for_names(environment) {
        found.push(
            Code::QuotaExceeded.warning(
                "too many distinct names were reported, \
             so exposures of flags and variants that do not exist are rejected"
                    .into(),
            ),
        );
    }
    found
}

/// Warns if the size limit evicts events before their age does, or soon will.
pub fn warning(view: &Machine, environment: &str, usage: Usage, now_ms: u64) -> Option<String> {
    let Usage {
        retained,
        evicted,
        budget,
        ..
    } = usage;
    let is_full = retained >= budget.events / 4 * 3;
    let is_early =
        Duration::from_millis(now_ms.saturating_sub(usage.evicted_until_ms)) + DAY < budget.age;
    let problem = match evicted {
        1.. if !is_full && is_early => {
            return Some(format!(
                "{evicted} events were evicted early, and {retained} of at most {} are stored",
                budget.events
            ));
        }
        1.. if is_full => format!("{evicted} events were evicted"),
        0 if is_full => format!("{retained} events are stored"),
        _ => return None,
    };
    Some(format!(
        "{problem}, with a limit of {}; raise it with: {}",
        budget.events,
        doubling_command(view, environment, budget)
    ))
}
