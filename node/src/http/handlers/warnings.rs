//! The `warnings` of a write response.
//!
//! The node that took the request computes them after the commit. They cost the leader nothing and
//! cannot fail the write; a node that lags for more than [`WAIT_MAX`] may miss some.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{ObjectId, ObjectKind, WriteResult};
use pennon_raft_store::machine::Object;
use pennon_raft_store::plan::{Operation, RequestedWrite};

use crate::core::Core;
use crate::lint;

const WAIT_MAX: Duration = Duration::from_secs(1);
const WARNINGS_MAX: usize = 100;
/// Outside rollouts and prerequisites, compact JSON needs state format 2 only if it contains one of these.
const FORMAT_2_HINTS: [&str; 9] = [
    "ignore_case",
    "lenient",
    "inclusive",
    "if_missing",
    "whole_items",
    "$now",
    "\"values\":[]",
    ":null",
    "\"json\"",
];
/// Larger writes are checked on a blocking thread.
const INLINE_BYTES_MAX: usize = 4096;

/// The values that a change set writes.
pub(super) struct Review(Vec<Put>);

struct Put {
    index: usize,
    object: ObjectId,
    value: Arc<str>,
    replaced: Option<Arc<Object>>,
}

impl Put {
    /// Whether its warnings can depend on other objects or on the previous value.
    fn needs_context(&self) -> bool {
        self.object.kind().is_scoped()
            && (self.replaced.is_none()
                || self.value.contains("\"rollout\"")
                || self.value.contains("\"flag\""))
    }

    async fn previous(&self, core: &Core, version: Option<Version>) -> Option<Arc<str>> {
        let version =
            version.filter(|_| self.object.kind() == ObjectKind::Policy && self.needs_context())?;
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
                }),
                _ => None,
            });
        Review(puts.collect())
    }

    /// Call after the commit. `in_list`: pointers lead into a change set.
    pub(super) async fn finish(
        self,
        core: &Arc<Core>,
        version: Version,
        results: &[WriteResult],
        in_list: bool,
    ) -> Vec<Warning> {
        let Review(puts) = self;
        let may_withhold = core.view().has_extended_states()
            || puts
                .iter()
                .any(|put| FORMAT_2_HINTS.iter().any(|hint| put.value.contains(hint)));
        let needs_context = may_withhold || puts.iter().any(Put::needs_context);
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
                let mut found =
                    lint::warnings(&*view, &put.object, &put.value, previous.as_deref());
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
                .filter_map(|key| withheld(&node, &view, key, version))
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

/// Names the changed flags that clients of state format 1 cannot evaluate, if there may be such clients.
pub(super) fn withheld(
    core: &Core,
    view: &pennon_raft_store::machine::Machine,
    environment: &pennon_evaluator::EnvironmentKey,
    version: Version,
) -> Option<Warning> {
    let flags =
        Some(view.downgrade(environment)?.withheld(version)).filter(|flags| !flags.is_empty())?;
    if !core.may_have_format_1_clients(environment) {
        return None;
    }
    let mut names: Vec<String> = flags
        .iter()
        .take(WARNINGS_MAX)
        .map(|key| key.key().into())
        .collect();
    if flags.len() > names.len() {
        names.push(format!("and {} more", flags.len() - names.len()));
    }
    Some(Warning::new(
        "needs-newer-client",
        format!(
            "clients without state format 2 serve the default in their code for these flags in {environment}: {}",
            names.join(", ")
        ),
    ))
}
