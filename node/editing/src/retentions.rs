//! Whether a write lowers a limit on stored events or on the history.

use pennon_evaluator::{Retention, Setting};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{EventRetention, StoredValue};

use crate::lint::Objects;

/// The limits of an environment's events, with the node's defaults filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventLimits {
    pub events: u64,
    pub days: u64,
}

impl EventLimits {
    /// These defaults under a retention. `None` if it is invalid, which the planner reports.
    pub fn under(self, retention: Option<&str>) -> Option<Self> {
        let Some(text) = retention else {
            return Some(self);
        };
        let given = EventRetention::parse(text).ok()?;
        Some(Self {
            events: given.events.unwrap_or(self.events),
            days: given.days.map_or(self.days, u64::from),
        })
    }
}

pub fn is_history(object: &ObjectId) -> bool {
    object.kind() == Kind::Setting && object.key() == Setting::History.as_str()
}

/// Whether this new value, or deletion, keeps less than the current one in any respect.
pub fn lowers(
    view: &Machine,
    object: &ObjectId,
    text: Option<&str>,
    defaults: EventLimits,
) -> bool {
    if is_history(object) {
        let [old, new] = [view.text(object), text]
            .map(|text| text.map_or(Retention::DEFAULT, Retention::stored));
        return new.per_object < old.per_object || new.total < old.total || new.days < old.days;
    }
    let environment = ObjectId::environment_object(object.key_arc());
    if object.kind() != Kind::Retention || view.object(&environment).is_none() {
        return false;
    }
    let limits = defaults.under(view.text(object)).zip(defaults.under(text));
    limits.is_some_and(|(old, new)| new.events < old.events || new.days < old.days)
}
