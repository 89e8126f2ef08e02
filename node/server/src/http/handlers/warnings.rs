//! The `warnings` of a write response.
//!
//! The node that took the request computes them after the commit. They cost the leader nothing and
//! cannot fail the write; a node that lags for more than [`WAIT_MAX`] may miss some.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pennon_editing::lint;
use pennon_editing::managed::{self, Owner};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version, document};
use pennon_raft_store::command::{Kind, ObjectId, WriteResult};
use pennon_raft_store::level::GUARDS;
use pennon_raft_store::machine::Object;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{PendingChange, PendingOp};

use crate::core::Core;

const WAIT_MAX: Duration = Duration::from_secs(1);
const WARNINGS_MAX: usize = 100;
/// Larger writes are checked on a blocking thread.
const INLINE_BYTES_MAX: usize = 4096;

/// Warns if this is an environment with events, which its deletion takes along. Call before the write.
pub(super) fn deleted_events(core: &Core, deleted: &ObjectId) -> Option<Warning> {
    if deleted.stored_kind() != Kind::Environment || core.view().level() < GUARDS {
        return None;
    }
    let environment = deleted.key();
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

/// The same for the writes of a pending change.
pub(super) fn events_deleted_by(core: &Core, change: &PendingChange) -> Vec<Warning> {
    let deletions = change
        .writes
        .iter()
        .filter(|one| one.op == PendingOp::Delete);
    Vec::from_iter(deletions.filter_map(|one| deleted_events(core, &one.object()?)))
}

/// The values that a change set writes.
pub(super) struct Review {
    puts: Vec<Put>,
    /// The objects that it may archive or delete, with their values so far.
    retired: Vec<(ObjectId, Arc<Object>)>,
    /// The policies that it disables.
    disabled: Vec<ObjectId>,
}

struct Put {
    index: usize,
    object: ObjectId,
    value: Arc<str>,
    replaced: Option<Arc<Object>>,
    rollout: Option<Owner>,
}

impl Put {
    /// Whether its warnings can depend on other objects or on the previous value.
    fn needs_context(&self) -> bool {
        if self.object.stored_kind() == Kind::Flag {
            let mut texts = self
                .replaced
                .iter()
                .map(|old| &old.value)
                .chain([&self.value]);
            return texts.any(|text| text.contains("server_only") || text.contains("\\u"));
        }
        self.object.stored_kind().is_scoped()
            && self.replaced.as_ref().is_none_or(|old| {
                document::may_split_or_depend(&old.value)
                    || document::may_split_or_depend(&self.value)
            })
    }

    async fn previous(&self, core: &Core, version: Option<Version>) -> Option<Arc<str>> {
        let is_compared = matches!(self.object.stored_kind(), Kind::Policy | Kind::Flag);
        let version = version.filter(|_| is_compared && self.needs_context())?;
        if let Some(replaced) = self.replaced.as_ref().filter(|one| one.version == version) {
            return Some(replaced.value.clone());
        }
        let history = core.history(&self.object, version.checked_add(1), 1);
        tokio::time::timeout(WAIT_MAX, history)
            .await
            .ok()?
            .ok()?
            .pop()?
            .value
    }
}

impl Review {
    /// Call before the write.
    pub(super) fn begin(core: &Core, writes: &[RequestedWrite]) -> Review {
        let view = core.view();
        let puts = writes
            .iter()
            .enumerate()
            .filter_map(|(index, write)| match &write.operation {
                Operation::Put(value) => Some(Put {
                    index,
                    object: write.object.clone(),
                    value: value.clone(),
                    replaced: view.object(&write.object).cloned(),
                    rollout: managed::rollout(&view, &write.object),
                }),
                _ => None,
            });
        let disabled = writes
            .iter()
            .filter(|write| write.operation == Operation::Enable(false));
        Review {
            puts: puts.collect(),
            retired: lint::retired(&view, writes),
            disabled: disabled.map(|write| write.object.clone()).collect(),
        }
    }

    /// Call after the commit. `in_list`: pointers lead into a change set.
    pub(super) async fn finish(
        self,
        core: &Arc<Core>,
        version: Version,
        results: &[WriteResult],
        in_list: bool,
    ) -> Vec<Warning> {
        let Review {
            puts,
            retired,
            disabled,
        } = self;
        let may_withhold = core.view().has_extended_states()
            || puts
                .iter()
                .any(|put| document::may_need_format_2(&put.value));
        let needs_context =
            may_withhold || !retired.is_empty() || puts.iter().any(Put::needs_context);
        let scopes: BTreeSet<_> = results
            .iter()
            .map(|one| one.object.environment().cloned())
            .collect();
        if needs_context && core.at_least(version, WAIT_MAX).await.is_err() {
            return Vec::new();
        }
        let replaced: BTreeMap<_, _> = results
            .iter()
            .filter_map(|one| Some((&one.object, one.previous?)))
            .collect();
        let mut previous = Vec::with_capacity(puts.len());
        for put in &puts {
            previous.push(put.previous(core, replaced.get(&put.object).copied()).await);
        }
        let bytes: usize = puts.iter().map(|put| put.value.len()).sum();
        let view = core.view();
        let node = core.clone();
        let check = move || {
            let all = puts.iter().zip(previous).flat_map(|(put, previous)| {
                let write = lint::Write {
                    object: &put.object,
                    value: &put.value,
                    previous: previous.as_deref(),
                    // If this node lagged, it has only now learned of the rollout.
                    rollout: put
                        .rollout
                        .clone()
                        .or_else(|| managed::rollout(&view, &put.object)),
                };
                let mut found = write.warnings(&*view);
                for warning in found.iter_mut().filter(|_| in_list) {
                    warning.pointer = format!("/{}/value{}", put.index, warning.pointer);
                }
                found
            });
            let environments = view.environments().filter(|key| {
                scopes
                    .iter()
                    .any(|scope| scope.as_ref().is_none_or(|scope| scope == *key))
            });
            environments
                .filter_map(|key| {
                    lint::withheld(&view, key, version)
                        .filter(|_| node.may_have_format_1_clients(key))
                })
                .chain(
                    retired
                        .iter()
                        .flat_map(|(id, old)| lint::left_running(&view, id, &old.value)),
                )
                .chain(
                    disabled
                        .iter()
                        .take(WARNINGS_MAX)
                        .filter_map(|policy| lint::off_is_caller_default(&view, policy)),
                )
                .chain(all)
                .take(WARNINGS_MAX)
                .collect()
        };
        match needs_context || bytes > INLINE_BYTES_MAX {
            true => core.compute(check).await.unwrap_or_default(),
            false => check(),
        }
    }
}
