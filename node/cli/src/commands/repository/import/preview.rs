//! An import's plan in the terminal, and its exit code.

use pennon_client::api::ImportReport;
use pennon_editing::edits::import::{Plan, Status};
use pennon_raft_store::command::{Kind, ObjectId};

use crate::failure::{Exit, Failure};
use crate::output::terminal::{
    Cell, Paint, SHOWN_MAX, Terminal, counted, object_name, shown, some_of,
};

/// The keys that an error lists. The table and the JSON have all.
const NAMED_MAX: usize = 10;

fn name(object: &ObjectId) -> String {
    match object.kind() {
        Kind::Policy => object.key().to_owned(),
        _ => format!("segment {}", object.key()),
    }
}

pub(super) fn show(terminal: &Terminal, plan: &Plan, report: &ImportReport) -> Result<(), Failure> {
    let (flags, segments): (Vec<_>, Vec<_>) = plan
        .verdicts
        .iter()
        .partition(|(object, _)| object.kind() == Kind::Policy);
    let notable = segments
        .iter()
        .filter(|(_, verdict)| !matches!(verdict.status, Status::Exact | Status::Approximated));
    let rows = flags.iter().chain(notable).map(|(object, verdict)| {
        let paint = match verdict.status {
            Status::Exact | Status::Pruned => Paint::Good,
            Status::Approximated | Status::Held | Status::Dropped => Paint::Warn,
            Status::Refused | Status::Conflict => Paint::Bad,
        };
        vec![
            name(object).into(),
            Cell::painted(word(verdict.status), paint),
            verdict.details.join("; ").into(),
        ]
    });
    terminal.line(terminal.table(&["FLAG", "RESULT", "DETAILS"], rows))?;
    let count = |status: Status| {
        let found = flags.iter().filter(|(_, verdict)| verdict.status == status);
        (found.count(), word(status))
    };
    let always = [Status::Exact, Status::Approximated, Status::Refused].map(count);
    let others = [
        Status::Held,
        Status::Conflict,
        Status::Dropped,
        Status::Pruned,
    ]
    .map(count);
    let counts = always
        .into_iter()
        .chain(others.into_iter().filter(|(count, _)| *count > 0));
    let counts = Vec::from_iter(counts.map(|(count, word)| format!("{count} {word}")));
    terminal.line(format!("\n{}", counts.join(", ")))?;
    for note in &report.notes {
        terminal.line(format!("note: {}", shown(note)))?;
    }
    let changes = report.changes.iter();
    let mut named = Vec::from_iter(
        changes.filter(|change| change.op != "create" || change.object.kind == "environment"),
    );
    named.sort_by_key(|change| change.op == "update");
    for change in named.iter().take(SHOWN_MAX) {
        terminal.line(format!(
            "{} {}",
            change.op,
            shown(&object_name(&change.object))
        ))?;
    }
    terminal.more(named.len())?;
    let deleted = match report.deleted {
        0 => String::new(),
        count => format!(", {count} to delete"),
    };
    terminal.line(format!(
        "{} to create, {} to update{deleted}",
        counted(report.created, "object"),
        report.updated
    ))
}

/// On screen, only a kill switch is "held".
fn word(status: Status) -> &'static str {
    if status == Status::Held {
        "blocked"
    } else {
        status.as_str()
    }
}

/// Fails if Pennon may serve something other than the vendor.
pub(super) fn check_in_sync(plan: &Plan, is_forced: bool, prunes: bool) -> Result<(), Failure> {
    let differing = Vec::from_iter(plan.verdicts.iter().filter(|(_, verdict)| verdict.differs));
    if differing.is_empty() {
        return plan
            .unread
            .as_ref()
            .map_or(Ok(()), |why| Err(Failure::new(Exit::CheckFailed, why)));
    }
    let has = |status: Status| {
        differing
            .iter()
            .any(|(_, verdict)| verdict.status == status)
    };
    let names = Vec::from_iter(differing.iter().map(|(object, _)| name(object)));
    let names = some_of(&names, NAMED_MAX);
    let exit = match has(Status::Held) || has(Status::Conflict) {
        true => Exit::Conflict,
        false => Exit::CheckFailed,
    };
    let mut failure = Failure::new(exit, format!("Pennon differs from the vendor in: {names}"));
    if has(Status::Held) {
        failure = failure.hint(match is_forced {
            false => {
                "blocked: make the same edit at the vendor, or overwrite it with --force. \
                 A kill switch stays even then."
            }
            true => {
                "blocked: end its rollout or experiment, \
                 or end its kill switch with pennon flag enable."
            }
        });
    }
    if has(Status::Refused) {
        let way =
            "refused: change it at the vendor, or create it in Pennon and remove it from the file.";
        failure = failure.hint(way);
    }
    if has(Status::Conflict) {
        failure =
            failure.hint("conflict: name the project with --source; --prefix gives it other keys.");
    } else if has(Status::Dropped) && !prunes {
        failure = failure.hint("dropped: remove with --prune.");
    }
    Err(failure)
}
