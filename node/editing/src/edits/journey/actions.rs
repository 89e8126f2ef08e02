//! The steps of the journeys that take several requests, or read the history.

use pennon_client::api;
use pennon_evaluator::document::is_enabled;
use pennon_raft_store::command::Expected;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{
    Author, KillSwitch, PendingAction, PendingChange, PendingOp, PendingState, PendingWrite,
    Shortcut,
};
use serde_json::Value;

use super::world::{Done, World, policy_id};
use crate::earlier::{Earlier, concerns};
use crate::lint::Objects;

pub(super) fn second_author() -> Author {
    Author {
        id: "name/second".into(),
        actor: "second".into(),
    }
}

impl World {
    /// Resumes and approves a change as needed, and applies it. `None` if it has lapsed.
    pub(super) fn land(&mut self, key: &str) -> Option<Done> {
        let state = |world: &World| world.machine.pending(key).map(|change| change.state);
        if state(self)? == PendingState::Suspended {
            self.act_on(key, PendingAction::Resume(second_author()))?;
        }
        if state(self)? == PendingState::AwaitingApproval {
            let approval = PendingAction::Approve {
                id: "name/first".into(),
                is_override: false,
            };
            self.act_on(key, approval)?;
        }
        let done = self.act_on(key, PendingAction::Apply(None))?;
        (self.changes()[key].state == PendingState::Applied).then_some(done)
    }

    pub(super) fn keep(&mut self, here: &str) -> Option<Done> {
        let change = build!(PendingChange {
            writes: vec![PendingWrite::new(
                &policy_id(here),
                PendingOp::Put,
                Value::Null
            )],
            shortcut: Some(build!(Shortcut { keeps: true }))
        });
        self.commit(vec![
            PendingAction::Create(change.into()).into_write("new", Expected::Any),
        ])?;
        self.land(&format!("{here}-{}", self.machine.version()))
    }

    /// What the history says of an environment in an earlier state.
    pub(super) fn earlier(&self, here: &str, then: &Machine) -> Earlier {
        let environment = here.parse().unwrap();
        let now = &self.machine;
        let objects = then
            .all_objects()
            .chain(now.all_objects())
            .map(|(object, _)| object);
        let changed = objects
            .filter(|one| concerns(one, &environment) && then.object(one) != now.object(one));
        let value = |object| {
            then.object(object)
                .map(|found| (found.version, found.value.clone()))
        };
        let is_off = now.text(&policy_id(here)).and_then(is_enabled) == Some(false);
        Earlier {
            changed: changed
                .map(|object| (object.clone(), value(object)))
                .collect(),
            disables: is_off
                .then(|| (policy_id(here), KillSwitch::default()))
                .into_iter()
                .collect(),
            trimmed: Vec::new(),
            version: then.version(),
            environment,
        }
    }

    pub(super) fn undo_since(&mut self, here: &str, then: &Machine) -> Option<Done> {
        let earlier = self.earlier(here, then);
        let edit = build!(api::UndoSinceEdit {
            environment: here.into()
        });
        let review = self.editor().undo_since(&earlier, &edit).ok()?;
        self.save(review)
    }
}
