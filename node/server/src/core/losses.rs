//! What a change set takes away that the configuration alone does not show: flags that services read, events and history.
//!
//! Requests, reviews and the scheduler all ask [`assess`].

use std::time::Duration;

use pennon_cluster::auth::Caller;
use pennon_editing::present::words;
use pennon_editing::removals::{Removal, removals};
use pennon_editing::retentions::{self, EventLimits};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Retention};
use pennon_fleet::usage::readers;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::exposures::Budget;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::merge::merge;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{PendingChange, PendingOp};

use super::Core;

const DAY_SECONDS: u64 = 86_400;

/// The losses that the author of a write accepts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Accepted {
    pub(crate) remove_in_use: bool,
    pub(crate) delete_data: bool,
}

impl Accepted {
    pub(crate) fn by(change: &PendingChange) -> Self {
        Self {
            remove_in_use: change.remove_in_use,
            delete_data: change.delete_data,
        }
    }

    pub(crate) fn covers(self, loss: &Loss) -> bool {
        match loss.removal {
            Some(_) => self.remove_in_use,
            None => self.delete_data,
        }
    }
}

/// A reason to refuse a write that does not accept it.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    /// The object whose write causes it.
    pub(crate) object: ObjectId,
    /// `None` for a loss of data.
    pub(crate) removal: Option<Removal>,
    pub(crate) warning: Warning,
}

#[derive(Debug, Default)]
pub(crate) struct Assessment {
    pub(crate) losses: Vec<Loss>,
    /// What may be lost, or is lost by a write that says so.
    pub(crate) warnings: Vec<Warning>,
}

pub(crate) async fn assess(
    core: &Core,
    view: &Machine,
    caller: &Caller,
    writes: &[RequestedWrite],
) -> Assessment {
    let mut found = Assessment::default();
    let is_deleted = |environment: &str| {
        let object = ObjectId::environment_object(environment);
        let mut deletions = writes
            .iter()
            .filter(|one| one.operation == Operation::Delete);
        deletions.any(|one| one.object == object)
    };
    // A review is open to any reader, who must learn nothing of other environments. (I12)
    for write in writes.iter().filter(|write| caller.may_see(&write.object)) {
        let object = &write.object;
        let text = match &write.operation {
            Operation::Put(text) => Some(&**text),
            Operation::Delete => None,
            _ => continue,
        };
        let lost = match object.kind() {
            Kind::Environment if text.is_none() => {
                found.warnings.extend(deleted_events(core, object.key()));
                None
            }
            Kind::Retention if !is_deleted(object.key()) => {
                evicted_events(core, view, object, text)
            }
            _ if retentions::is_history(object) => trimmed_history(core, view, text).await,
            _ => None,
        };
        found.losses.extend(lost.map(|warning| Loss {
            object: object.clone(),
            removal: None,
            warning,
        }));
    }
    let removals = removals(view, writes);
    let readers = readers::find(removals, &core.usage, &core.roster, view, caller).await;
    let warnings = readers.warnings.into_iter();
    found
        .warnings
        .extend(warnings.map(|text| Code::FlagInUse.warning(text)));
    for (removal, text) in readers.in_use {
        found.losses.push(Loss {
            object: removal.object.clone(),
            removal: Some(removal),
            warning: Code::FlagInUse.warning(text),
        });
    }
    found
}

/// The writes that a pending change would make now.
pub(crate) fn writes_of(view: &Machine, change: &PendingChange) -> Vec<RequestedWrite> {
    let writes = change.writes.iter().filter_map(|write| {
        let object = write.object()?;
        if write.op != PendingOp::Put || object.kind().is_scoped() || write.before.is_null() {
            return write.asked(&write.value);
        }
        // A put changes only the parts that differ from its base. After a conflict, the change lapses.
        let current = pennon_editing::stored::value(view, &object);
        write.asked(&merge(&write.before, &write.value, &current)?)
    });
    writes.collect()
}

/// The limits of an environment without a retention. A node without a store has no events to lose.
pub(crate) fn default_limits(core: &Core) -> EventLimits {
    let budget = core.exposures().store().map(|store| store.default_budget());
    EventLimits {
        events: budget.as_ref().map_or(0, |budget| budget.events),
        days: budget
            .as_ref()
            .map_or(0, |budget| budget.age.as_secs() / DAY_SECONDS),
    }
}

/// Says how much of the history a new retention deletes.
async fn trimmed_history(core: &Core, view: &Machine, text: Option<&str>) -> Option<Warning> {
    let retention = match text {
        // The planner refuses an invalid one.
        Some(text) => Retention::parse(text).ok()?,
        None => Retention::DEFAULT,
    };
    if retention == *view.retention() {
        return None;
    }
    let now_ms = core.sharing.time_ms();
    let counted = core.consult(move |changes| changes.losses(&retention, now_ms));
    let message = match counted.await {
        Ok((0, _)) => return None,
        Ok((lost, all)) => format!("this deletes {lost} of the history's {all} changes for good"),
        Err(why) => format!("this may delete history, which cannot be read now: {why}"),
    };
    Some(Code::DeletesHistory.warning(message))
}

/// Says so if an environment has events, which its deletion takes along.
pub(crate) fn deleted_events(core: &Core, environment: &str) -> Option<Warning> {
    let usage = core
        .exposures()
        .store()
        .map(|store| store.usage(environment));
    let stored = match usage {
        Ok(usage) if usage.retained + usage.evicted == 0 => return None,
        Ok(usage) => format!("{} stored", usage.retained),
        Err(_) => "if it has any".into(),
    };
    let message = format!(
        "deleting {environment} also deletes its events ({stored}) and their counts; no backup restores them"
    );
    Some(Code::DeletesEvents.warning(message))
}

/// Says so if a retention lowers a limit below what its environment has stored.
fn evicted_events(
    core: &Core,
    view: &Machine,
    object: &ObjectId,
    text: Option<&str>,
) -> Option<Warning> {
    let defaults = default_limits(core);
    if !retentions::lowers(view, object, text, defaults) {
        return None;
    }
    let environment = object.key();
    let EventLimits { events, days } = defaults.under(text)?;
    let budget = Budget {
        events,
        age: Duration::from_secs(days * DAY_SECONDS),
    };
    let stored = match core.exposures().store() {
        Ok(store) if !store.would_evict(environment, budget, core.now()) => return None,
        Ok(store) => words::counted(store.usage(environment).retained as usize, "event"),
        Err(_) => "events that this node cannot count".into(),
    };
    Some(Code::DeletesEvents.warning(format!(
        "{environment} has {stored}, and a limit of {events} events and {days} days evicts whole periods, \
         which can be all of them; no backup restores them"
    )))
}
