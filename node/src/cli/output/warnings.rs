//! Shows the warnings of a write, and finds them in a configuration that was read whole.

use std::collections::BTreeMap;

use pennon_evaluator::lint::Warning;
use pennon_evaluator::{EnvironmentKey, FlagKey, SegmentKey};
use pennon_raft_store::command::{ObjectId, ObjectKind};

use crate::cli::compact::Compact;
use crate::cli::output::terminal::{Terminal, shown};
use crate::lint::{self, Objects};
use crate::managed::Owner;

/// Prints the warnings of a write response to stderr.
pub(crate) fn report(terminal: &Terminal, warnings: &[Warning]) {
    for warning in warnings {
        terminal.note(format!("warning: {}", describe(warning)));
    }
}

/// Prints only what a write did to pending changes, other flags and events, for a command that has printed its own review.
pub(crate) fn report_consequences(terminal: &Terminal, warnings: &[Warning], printed: &[Warning]) {
    let is_new = |one: &&Warning| {
        matches!(
            &*one.code,
            "pending-change"
                | "negated-prerequisite"
                | "deletes-events"
                | "other-project"
                | "leaves-project"
        ) && !printed.contains(one)
    };
    report(
        terminal,
        &Vec::from_iter(warnings.iter().filter(is_new).cloned()),
    );
}

/// One line, safe for a terminal.
pub(crate) fn describe(warning: &Warning) -> String {
    let Warning {
        code,
        pointer,
        message,
        ..
    } = warning;
    let separator = if pointer.is_empty() { "" } else { ": " };
    shown(&format!("{pointer}{separator}{message} [{code}]"))
}

/// The JSON text of every object.
pub(crate) struct Configuration(pub(crate) BTreeMap<ObjectId, Compact>);

impl Configuration {
    /// The warnings for writing an object's value over `previous`, which `rollout` manages.
    pub(crate) fn warnings(
        &self,
        object: &ObjectId,
        previous: Option<&str>,
        rollout: Option<Owner>,
    ) -> Vec<Warning> {
        let write = self.text(object).map(|value| lint::Write {
            object,
            value,
            previous,
            rollout,
        });
        write.map_or_else(Vec::new, |write| write.warnings(self))
    }
}

impl Objects for Configuration {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        self.0.get(object).map(|text| &**text)
    }

    fn dependents(&self, environment: &EnvironmentKey, _: &SegmentKey) -> Vec<FlagKey> {
        let first = ObjectId::policy(environment.clone(), "");
        let here = self.0.range(&first..).take_while(|(id, _)| {
            id.kind() == ObjectKind::Policy && id.environment() == Some(environment)
        });
        here.filter_map(|(id, _)| id.key().parse().ok()).collect()
    }
}
