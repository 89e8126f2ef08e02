//! Shows the warnings of a write, and finds them in a configuration that was read whole.

use std::collections::{BTreeMap, BTreeSet};

use pennon_editing::lint::Objects;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, FlagKey, SegmentKey};
use pennon_raft_store::command::{Kind, ObjectId};

use crate::output::terminal::{Terminal, shown};
use pennon_editing::compact::Compact;

/// Prints warnings to stderr, each once.
pub fn report<'a>(terminal: &Terminal, warnings: impl IntoIterator<Item = &'a Warning>) {
    let mut printed = BTreeSet::new();
    for warning in warnings {
        let text = match warning.is(Code::Note) && warning.pointer.is_empty() {
            true => format!("note: {}", shown(&warning.message)),
            false => format!("warning: {}", describe(warning)),
        };
        if printed.insert(text.clone()) {
            terminal.note(terminal.wrap(&text));
        }
    }
}

/// Keeps only what a write did to pending changes, projects, other flags and events, for a command that has printed its own review.
pub(crate) fn keep_consequences(warnings: &mut Vec<Warning>) {
    let codes = [
        Code::PendingChange,
        Code::NegatedPrerequisite,
        Code::DeletesEvents,
        Code::OtherProject,
        Code::LeavesProject,
        Code::TurnsOn,
    ];
    warnings.retain(|one| codes.iter().any(|code| one.is(*code)));
}

/// Prints the warnings that are not about a place in a written value.
pub(crate) fn report_general(terminal: &Terminal, warnings: &[Warning]) {
    report(
        terminal,
        warnings.iter().filter(|one| one.pointer.is_empty()),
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
#[derive(Default)]
pub struct Configuration(pub BTreeMap<ObjectId, Compact>);

impl Objects for Configuration {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        self.0.get(object).map(|text| &**text)
    }

    fn dependents(&self, environment: &EnvironmentKey, _: &SegmentKey) -> Vec<FlagKey> {
        let first = ObjectId::policy(environment.clone(), "");
        let here = self.0.range(&first..).take_while(|(id, _)| {
            id.kind() == Kind::Policy && id.environment() == Some(environment)
        });
        here.filter_map(|(id, _)| id.key().parse().ok()).collect()
    }
}
