//! The `warnings` of a write response that follow from the configuration. `losses` has the others.
//!
//! The node that took the request computes them after the commit. They cost the leader nothing and
//! cannot fail the write; a node that lags for more than [`WAIT_MAX`] may miss some.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_cluster::auth::Caller;
use pennon_editing::lint;
use pennon_editing::warnings::consequences;
use pennon_editing::warnings::{ChangeSet, Naming, Outcome};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version, document};
use pennon_raft_store::command::{Kind, ObjectId, WriteResult};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, Request};

use crate::core::Core;
use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;

const WAIT_MAX: Duration = Duration::from_secs(1);
/// Larger writes are checked on a blocking thread.
const INLINE_BYTES_MAX: usize = 4096;

/// A change set on its way to the leader.
pub(super) struct Review {
    core: Arc<Core>,
    before: MachineView,
    caller: Caller,
    request: Request,
    naming: Naming,
}

impl Review {
    /// Call before the write. `in_list`: pointers lead into a change set.
    pub(super) fn begin(call: &Call, request: &Request, in_list: bool) -> Result<Self, Problem> {
        let core = call.core()?.clone();
        Ok(Self {
            before: core.view(),
            core,
            caller: call.caller.clone(),
            request: request.clone(),
            naming: if in_list { Naming::Index } else { Naming::None },
        })
    }

    fn puts(&self) -> impl Iterator<Item = (&ObjectId, &str)> {
        self.request
            .writes
            .iter()
            .filter_map(|write| match &write.operation {
                Operation::Put(text) => Some((&write.object, &**text)),
                _ => None,
            })
    }

    /// Whether the warnings of a value can depend on other objects or on the previous value.
    fn needs_context(&self, object: &ObjectId, value: &str) -> bool {
        let old = self.before.object(object).map(|found| &*found.value);
        if object.kind() == Kind::Flag {
            // Only hiding a flag has such a warning.
            let is_visible = old.is_some() && !self.before.is_server_only(object.key());
            return is_visible && value.contains(r#""server_only":true"#);
        }
        object.kind().is_scoped()
            && old.is_none_or(|old| [old, value].into_iter().any(document::may_split_or_depend))
    }

    /// Whether the warnings need the state after the write, and may take long.
    fn is_involved(&self) -> bool {
        let writes = &self.request.writes;
        let may_break = self.before.unfinished().next().is_some()
            && writes
                .iter()
                .any(|write| consequences::can_break(&self.before, write));
        may_break
            || !lint::retired(&self.before, writes).is_empty()
            || self
                .puts()
                .any(|(object, text)| self.needs_context(object, text))
    }

    /// The replaced values that this node did not have yet.
    async fn replaced(&self, results: &[WriteResult]) -> BTreeMap<ObjectId, Arc<str>> {
        let mut replaced = BTreeMap::new();
        for WriteResult {
            object, previous, ..
        } in results
        {
            let known = self.before.object(object).map(|found| found.version);
            let is_compared = matches!(object.kind(), Kind::Policy | Kind::Flag | Kind::KillSwitch);
            let Some(version) = previous.filter(|version| is_compared && Some(*version) != known)
            else {
                continue;
            };
            let history = self.core.history(object, version.checked_add(1), 1);
            if let Ok(Ok(mut changes)) = tokio::time::timeout(WAIT_MAX, history).await {
                replaced.extend(
                    changes
                        .pop()
                        .and_then(|change| Some((change.object, change.value?))),
                );
            }
        }
        replaced
    }

    /// Call after the commit.
    pub(super) async fn finish(self, version: Version, results: &[WriteResult]) -> Vec<Warning> {
        let lifts = !self.request.is_kill_switch()
            && results
                .iter()
                .any(|one| one.object.kind() == Kind::KillSwitch);
        let is_involved = lifts || self.is_involved();
        let interrupts = results.iter().any(|one| one.object.kind() == Kind::Pending);
        // A project's editor must also learn of a dependency that was added just before the write.
        let is_limited = self.caller.has_limited_roles();
        let core = self.core.clone();
        let view = match is_involved || interrupts || is_limited {
            true => core
                .at_least(version, WAIT_MAX)
                .await
                .unwrap_or_else(|_| core.view()),
            false => core.view(),
        };
        let after = Some(view).filter(|view| view.version() >= version);
        let lag = match after {
            None if is_limited => Some(Code::OtherProject.warning(
                "this node lags, so it may not name every project that this affects".into(),
            )),
            None if is_involved || interrupts => Some(Code::Note.warning(
                "this node lags, so it may not list every warning about this change".into(),
            )),
            _ => None,
        };
        let replaced = match is_involved && after.is_some() {
            true => self.replaced(results).await,
            false => BTreeMap::new(),
        };
        let written = results
            .iter()
            .filter(|one| one.version == version && one.previous != Some(version));
        let written = Vec::from_iter(written.map(|one| one.object.clone()));
        let sizes = self
            .request
            .writes
            .iter()
            .map(|write| match &write.operation {
                Operation::Put(text) => text.len(),
                Operation::Members(edit) => edit.ids.iter().map(String::len).sum(),
                _ => 0,
            });
        let bytes: usize = sizes.sum();
        // A kill switch must not wait for a blocking thread.
        let is_slow = (is_involved || bytes > INLINE_BYTES_MAX) && !self.request.is_kill_switch();
        let check = move || {
            let set = ChangeSet {
                before: &self.before,
                caller: &self.caller,
                writes: &self.request.writes,
                is_restore: self.request.onto.is_some(),
                pending: None,
                naming: self.naming,
            };
            let mut warnings = set.warnings(Some(&Outcome {
                after: after.as_deref(),
                version,
                written: &written,
                replaced,
            }));
            warnings.extend(lag);
            warnings
        };
        match is_slow {
            true => core.compute(check).await.unwrap_or_default(),
            false => check(),
        }
    }
}
