//! On the leader: asks for the steps that are due, watches the guards, and collects the receipts of rollbacks.
//!
//! Every request is conditional on the version of the pending change, so a repeated or outdated one changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::{Token, Version};
use pennon_raft_store::command::{Expected, ObjectId, ObjectKind, Origin};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::raft::Leader;
use pennon_raft_store::values::{
    PendingAction, PendingChange, PendingOp, PendingState, RollbackReceipt,
};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::Integrations;
use super::guard::{self, Verdict};
use crate::core::Core;
use crate::store::writer::Written;

const TICK: Duration = Duration::from_millis(200);
const WRITE_MAX: Duration = Duration::from_secs(5);
/// A change that is later than this is suspended instead of applied.
const LATE_MAX_MS: u64 = 3_600_000;
const RECEIPT_WAIT: Duration = Duration::from_secs(10);
const LAGGARDS_MAX: usize = 100;
/// How often the reason of a hold is rewritten at most.
const HOLD_REFRESH_MS: u64 = 600_000;
const CLEAN_INTERVAL: Duration = Duration::from_secs(60);
/// Finished changes beyond these are deleted, oldest first. They stay in the history.
const FINISHED_MAX: usize = 1_000;
const SIGN_INS_PER_PERSON: usize = 50;
const DELETIONS_MAX: usize = 1_000;

pub(crate) async fn run(core: Arc<Core>, integrations: Arc<Integrations>) {
    let (mut watchers, mut cleaned) = (BTreeMap::new(), Instant::now());
    loop {
        sleep(TICK).await;
        if !matches!(core.raft.leader(), Leader::Here) {
            watchers.clear();
            continue;
        }
        let (view, now_ms, mut due) = (core.view(), core.replica.clock.unix_ms(), Vec::new());
        watchers.retain(|key: &Arc<str>, _| view.pending(key).is_some());
        for (key, change) in view.unfinished() {
            if change.started_rollout().is_some() {
                let start = || {
                    AbortOnDropHandle::new(tokio::spawn(watch(
                        core.clone(),
                        integrations.clone(),
                        key.clone(),
                    )))
                };
                watchers.entry(key.clone()).or_insert_with(start);
            } else if change.state == PendingState::Active && change.due_ms <= now_ms {
                due.extend(Entry::read(&view, key));
            }
        }
        due.sort_by_key(|entry| (entry.change.due_ms, entry.version));
        for entry in due {
            let only_disables = entry
                .change
                .writes
                .iter()
                .all(|write| write.op == PendingOp::Disable);
            let is_missed = now_ms - entry.change.due_ms > LATE_MAX_MS && !only_disables;
            // A later change must not overtake one whose outcome is unknown.
            if !entry
                .act(
                    &core,
                    if is_missed {
                        PendingAction::Miss
                    } else {
                        PendingAction::Apply(None)
                    },
                )
                .await
            {
                break;
            }
        }
        if cleaned.elapsed() >= CLEAN_INTERVAL {
            cleaned = Instant::now();
            clean(&core, now_ms).await;
        }
    }
}

/// A pending change as it was read.
struct Entry {
    key: Arc<str>,
    change: Arc<PendingChange>,
    version: Version,
    updated_ms: u64,
}

impl Entry {
    fn read(view: &Machine, key: &Arc<str>) -> Option<Self> {
        let found = view.object(&ObjectId::pending(key.clone()))?;
        Some(Self {
            key: key.clone(),
            change: view.pending(key)?.clone(),
            version: found.version,
            updated_ms: found.updated_ms,
        })
    }

    /// Returns whether the leader decided. A step is written in the name of the author.
    async fn act(&self, core: &Core, action: PendingAction) -> bool {
        let (change, mut reason) = (&self.change, format!("pending change {}", self.key));
        let (mut actor, mut expected) = (PendingChange::SCHEDULER, Expected::At(self.version));
        match (&action, change.authors.last()) {
            (PendingAction::Apply(_), Some(author)) => {
                actor = &author.actor;
                reason.extend(
                    change
                        .approved_by
                        .iter()
                        .map(|name| format!(", approved by {name}")),
                );
                // `apply` and `import` recognize their changes by how the reason begins.
                if let Some(why) = &change.reason {
                    reason = format!("{why} ({reason})");
                }
            }
            (PendingAction::RollBack(evidence), _) => {
                tracing::warn!(
                    rollout = &*self.key,
                    evidence = evidence.summary,
                    "rolling back a regression"
                );
                (reason, expected) = (
                    format!("rollback of {reason}: {}", evidence.summary),
                    Expected::Present,
                );
            }
            _ => {}
        }
        write(
            core,
            vec![action.into_write(&self.key, expected)],
            actor,
            reason,
        )
        .await
    }
}

async fn write(core: &Core, writes: Vec<RequestedWrite>, actor: &str, reason: String) -> bool {
    let origin = Origin {
        actor: actor.into(),
        request: None,
        reason: Some(reason.into()),
    };
    let request = Arc::new(Request::new(writes, origin));
    matches!(
        core.writer
            .enqueue(request, Instant::now() + WRITE_MAX)
            .await,
        Written::Outcome(_)
    )
}

/// Follows a rollout from its first step on. Its guard also watches while it is paused or suspended.
async fn watch(core: Arc<Core>, integrations: Arc<Integrations>, key: Arc<str>) {
    let (mut waiting, mut next_check, mut was_due) = ((0, Instant::now()), Instant::now(), false);
    while let Some(entry) = Entry::read(&core.view(), &key) {
        let (change, now_ms) = (&entry.change, core.replica.clock.unix_ms());
        let every = Duration::from_secs(
            change
                .rollout
                .as_ref()
                .map_or(0, |ramp| ramp.every_seconds)
                .into(),
        );
        if waiting.0 != change.due_ms {
            waiting = (change.due_ms, Instant::now());
        }
        // The monotonic clock ends the wait if the wall clock was set back.
        let is_due = change.state == PendingState::Active
            && (change.due_ms <= now_ms || waiting.1.elapsed() >= every);
        if change.awaits_receipt() {
            let receipt = receipt(&core, change).await;
            entry.act(&core, PendingAction::Receipt(receipt)).await;
        } else if Instant::now() >= next_check || (is_due && !was_due) {
            let verdict = guard::judge(&core, integrations.prometheus.as_ref(), change).await;
            next_check = Instant::now()
                + (every / 10).clamp(Duration::from_secs(1), Duration::from_secs(30));
            let is_news = |why: &String| {
                change.held.as_ref().is_none_or(|held| {
                    held != why && now_ms.abs_diff(entry.updated_ms) >= HOLD_REFRESH_MS
                })
            };
            let action = match verdict {
                Verdict::Regression(evidence) => Some(PendingAction::RollBack(evidence)),
                Verdict::Healthy(evidence) => is_due.then_some(PendingAction::Apply(evidence)),
                Verdict::Unknown(why) => {
                    (is_due && is_news(&why)).then_some(PendingAction::Hold(why))
                }
            };
            if let Some(action) = action {
                entry.act(&core, action).await;
            }
        }
        was_due = is_due;
        sleep(TICK).await;
    }
}

async fn receipt(core: &Core, change: &PendingChange) -> RollbackReceipt {
    let version = change
        .timeline
        .last()
        .and_then(|event| Version::new(event.version))
        .unwrap_or(Version::ZERO);
    let delivery = core
        .delivery_of(&Vec::from_iter(change.objects()), version, RECEIPT_WAIT)
        .await;
    build!(RollbackReceipt {
        complete: delivery.is_delivered() && delivery.is_applied(),
        connected: delivery.connected,
        acknowledged: delivery.acknowledged,
        laggards: delivery
            .laggards
            .iter()
            .take(LAGGARDS_MAX)
            .map(|one| one.id.clone())
            .collect(),
        unreachable_nodes: delivery
            .nodes
            .iter()
            .filter(|node| !node.answers)
            .map(|node| node.name.clone())
            .collect(),
        settled_in_ms: delivery.settled_ms
    })
}

async fn clean(core: &Core, now_ms: u64) {
    let objects = obsolete(&core.view(), now_ms)
        .into_iter()
        .take(DELETIONS_MAX);
    let writes = Vec::from_iter(
        objects.map(|object| RequestedWrite::new(object, Operation::Delete, Expected::Present)),
    );
    if !writes.is_empty() {
        write(
            core,
            writes,
            PendingChange::SCHEDULER,
            "remove ended sign-ins and old pending changes".into(),
        )
        .await;
    }
}

/// Ended sign-ins and old finished changes. An author's latest sign-in stays, so that an admin can still revoke them.
fn obsolete(view: &Machine, now_ms: u64) -> Vec<ObjectId> {
    let newest_first = |kind| {
        let mut objects = Vec::from_iter(view.objects(kind, None, None));
        objects.sort_by_key(|(_, object)| std::cmp::Reverse(object.version));
        objects.into_iter().map(|(id, _)| id)
    };
    let authors = BTreeSet::from_iter(
        view.unfinished()
            .filter_map(|(_, change)| Some(&change.authors.last()?.id)),
    );
    let mut counts = BTreeMap::new();
    let mut has_ended = |token: &Token| {
        let count = counts.entry(token.holder()).or_insert(0);
        *count += 1;
        *count > SIGN_INS_PER_PERSON
            || (token.is_expired(now_ms) && !(*count == 1 && authors.contains(&token.holder())))
    };
    let sign_ins = newest_first(ObjectKind::Token).filter(|id| {
        view.token(id.key())
            .is_some_and(|token| token.is_sign_in() && has_ended(token))
    });
    let finished = newest_first(ObjectKind::Pending).filter(|id| view.pending(id.key()).is_none());
    sign_ins
        .chain(finished.skip(FINISHED_MAX))
        .cloned()
        .collect()
}
