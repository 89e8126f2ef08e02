//! Who still reads a flag that a write archives, deletes or gives another type.
//!
//! Usage is outside Raft, so the planner cannot check this. Requests and scheduled changes are checked just before they go to
//! the leader. A disable never is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_editing::caller::Caller;
use pennon_editing::present::words::counted;
use pennon_editing::stored::{self, document};
use pennon_evaluator::document::{Document, Flag};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request};
use pennon_raft_store::values::{PendingAction, PendingChange, PendingOp};
use serde_json::Value;

use super::{Gathered, Selection, Usage, describe_readers, minute};
use crate::roster::Roster;
use crate::usage_ledger::{DAY_MS, Step};

/// The setting of an environment that turns the warning into a refusal.
const PROTECTION: &str = "protect_read_flags";
const CHANGE_OF_TYPE: &str = "change of type";
/// Only a read within this time causes a refusal.
const PROTECTED_MS: u64 = DAY_MS;
/// A review is no place to wait for a member that does not answer.
const GATHER_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Retirements {
    /// By environment and flag: what the write does to it there.
    flags: BTreeMap<EnvironmentKey, BTreeMap<String, &'static str>>,
    /// The environments that it deletes.
    deleted: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Findings {
    pub warnings: Vec<Warning>,
    pub refusal: Option<String>,
}

impl Retirements {
    pub fn of_request(view: &Machine, request: &Request) -> Self {
        let mut found = Self::default();
        // A restore has several change sets, and must not stop halfway.
        for write in request.writes.iter().filter(|_| request.onto.is_none()) {
            match &write.operation {
                Operation::Delete => found.add(view, &write.object, None),
                Operation::Put(text) if write.object.kind() == Kind::Flag => {
                    if view
                        .object(&write.object)
                        .is_none_or(|old| pennon_editing::stored::has_same_values(&old.value, text))
                    {
                        continue;
                    }
                    // The leader refuses what is not JSON.
                    let value = serde_json::from_str(text).unwrap_or_default();
                    found.add(view, &write.object, Some(&value));
                }
                Operation::Pending(action) => match &**action {
                    PendingAction::Create(change) => found.add_pending(view, change),
                    PendingAction::Approve { .. } => {
                        if let Some(change) = view.pending(write.object.key()) {
                            found.add_pending(view, change);
                        }
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        found
    }

    pub fn of_pending(view: &Machine, change: &PendingChange) -> Self {
        let mut found = Self::default();
        found.add_pending(view, change);
        found
    }

    fn add_pending(&mut self, view: &Machine, change: &PendingChange) {
        for write in &change.writes {
            match (write.object(), write.op) {
                (Some(object), PendingOp::Put) => self.add(view, &object, Some(&write.value)),
                (Some(object), PendingOp::Delete) => self.add(view, &object, None),
                _ => {}
            }
        }
    }

    /// Adds a write of `value`, or a deletion.
    fn add(&mut self, view: &Machine, object: &ObjectId, value: Option<&Value>) {
        let key = object.key();
        let old = || document::<Flag>(view, &ObjectId::flag(key));
        let action = match (object.kind(), value) {
            (Kind::Environment, None) => {
                self.deleted.insert(key.into());
                return;
            }
            (Kind::Flag, None) => "deletion",
            (Kind::Policy, None) => "deletion of its policy",
            (Kind::Flag, Some(value)) => match old().zip(Flag::from_json(value).ok()) {
                Some((old, new)) if new.archived && !old.archived => "archive",
                Some((old, new))
                    if (new.value_type, new.is_integer()) != (old.value_type, old.is_integer()) =>
                {
                    CHANGE_OF_TYPE
                }
                _ => return,
            },
            _ => return,
        };
        if view.object(object).is_none() {
            return;
        }
        let is_reached = |one: &&EnvironmentKey| object.environment().is_none_or(|own| own == *one);
        for environment in view.environments().filter(is_reached) {
            let flags = self.flags.entry(environment.clone()).or_default();
            // What happens to the flag itself says more than the deletion of its policy.
            if object.kind() == Kind::Flag || !flags.contains_key(key) {
                flags.insert(key.into(), action);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.flags.is_empty()
    }

    /// Only those that can be refused.
    pub fn protected(mut self, view: &Machine) -> Self {
        self.flags
            .retain(|environment, _| is_protected(view, environment));
        self
    }

    /// Asks the members who reads the flags.
    pub async fn check(
        &self,
        usage: &Usage,
        roster: &Roster,
        view: &Machine,
        caller: &Caller,
    ) -> Findings {
        if self.is_empty() {
            return Findings::default();
        }
        let now_ms = usage.context.time_ms();
        let from_ms = now_ms.saturating_sub(Step::Hour.retention_ms());
        let gathered = self.flags.keys().map(|environment| {
            let selection = Selection::since(from_ms);
            usage.gather(environment, selection, GATHER_MAX)
        });
        let (gathered, census) = tokio::join!(join_all(gathered), roster.read());
        let mut findings = Findings::default();
        for ((environment, flags), gathered) in self.flags.iter().zip(gathered) {
            let gathered = gathered.with_roster(&census, environment);
            let is_visible = caller.may_see(&ObjectId::environment_object(environment.shared())); // I12
            let mut messages = Vec::new();
            let used = gathered.with_prerequisites(view, environment);
            for (flag, action) in flags {
                // A dependent names only the variants of its prerequisite, whatever their type.
                let is_retyped = *action == CHANGE_OF_TYPE;
                let last = match is_retyped {
                    true => gathered.used.flags.get(flag).map(|at| (*at, flag.as_str())),
                    false => used.get(flag).copied(),
                };
                let Some((last_ms, read)) = last.filter(|(at, _)| *at >= from_ms) else {
                    continue;
                };
                let place = match read == flag {
                    true => format!("in {environment}"),
                    false => format!("as a prerequisite of {read} in {environment}"),
                };
                let readers = match (is_visible, gathered.summary.readers(read)) {
                    (false, _) => "in an environment that this token does not cover".into(),
                    (true, none) if none.is_empty() => format!(
                        "{place} by a client that does not report counts (last at {})",
                        minute(last_ms)
                    ),
                    (true, readers) => format!("{place} by {}", describe_readers(&readers)),
                };
                messages.push(format!("{flag} was read {readers}"));
                // Readers that get only errors have nothing to lose, and this may be their repair.
                let since_ms = now_ms.saturating_sub(PROTECTED_MS);
                if last_ms > since_ms
                    && !(is_retyped && gathered.is_misread_by_all(flag, since_ms))
                    && is_protected(view, environment)
                    && is_served(view, environment, flag)
                {
                    findings.refusal = Some(format!(
                        "{flag} was read {readers}. That environment protects flags that were read within 24 hours, so the {action} \
                         is refused. Remove the flag from the code first, or turn off the environment's setting \
                         \"Protect flags in use\" ({PROTECTION})"
                    ));
                }
            }
            // All of its flags go, and a line for each would bury the other warnings.
            if self.deleted.contains(environment.as_str()) && messages.len() > 1 {
                let others = counted(messages.drain(1..).len(), "more flag");
                messages[0] += &format!(", and so were {others}");
            }
            messages.extend(doubts(&gathered, environment));
            if is_visible {
                findings.warnings.extend(
                    messages
                        .into_iter()
                        .map(|message| Code::FlagInUse.warning(message)),
                );
            }
        }
        findings
    }
}

/// Why there may be readers that no count shows.
fn doubts(gathered: &Gathered, environment: &EnvironmentKey) -> impl Iterator<Item = String> {
    let all = gathered.unreachable().chain(gathered.blind_spots());
    all.map(move |why| format!("{environment} may have other readers: {why}"))
}

fn is_protected(view: &Machine, environment: &EnvironmentKey) -> bool {
    stored::value(view, &ObjectId::environment_object(environment.shared()))[PROTECTION] == true
}

/// Otherwise its readers get their default.
pub fn is_served(view: &Machine, environment: &EnvironmentKey, flag: &str) -> bool {
    view.object(&ObjectId::policy(environment.clone(), flag))
        .is_some()
        && document::<Flag>(view, &ObjectId::flag(flag)).is_some_and(|flag| !flag.archived)
}
