//! Pending changes on the terminal.

use pennon_client::Version;
use pennon_client::api::{Object, PendingReview, PendingWritten};
use pennon_raft_store::values::{PendingChange, PendingState};
use serde_json::{Value, json};

use crate::cli::commands::edit::print_diff;
use crate::cli::commands::objects::lists::print_rows;
use crate::cli::failure::Failure;
use crate::cli::output::terminal::{Cell, Paint, object_name, shown};
use crate::cli::output::warnings;
use crate::cli::remote::connection::{Asking, decode};

fn time(ms: u64) -> String {
    jiff::Timestamp::from_second((ms / 1_000) as i64)
        .unwrap_or_default()
        .to_string()
}

/// Where it stands, and what comes next.
fn status(change: &PendingChange) -> String {
    let reached = change
        .started_rollout()
        .and_then(|ramp| ramp.steps.get(change.step - 1))
        .map_or(String::new(), |percent| format!(" at {percent}%"));
    match (change.state, &change.held) {
        (PendingState::Active, Some(_)) => format!("held{reached}"),
        (PendingState::Active, _) if change.step > 0 => {
            format!("running{reached}, next step at {}", time(change.due_ms))
        }
        (PendingState::Active, _) => format!("scheduled for {}", time(change.due_ms)),
        (PendingState::AwaitingApproval, _)
            if let (Some(at_ms), 0) = (change.at_ms, change.step) =>
        {
            format!("awaiting approval, for {}", time(at_ms))
        }
        (state, _) => format!("{}{reached}", state.words()),
    }
}

pub(super) fn list(asking: &Asking, found: &[(Object, PendingChange)]) -> Result<(), Failure> {
    if !asking.terminal.is_table() {
        return asking
            .terminal
            .value(&json!({"items": Vec::from_iter(found.iter().map(|(object, _)| object))}));
    }
    let rows = found.iter().map(|(object, change)| {
        let author = change
            .authors
            .last()
            .map(|author| author.actor.clone())
            .unwrap_or_default();
        Vec::from([object.key.clone(), status(change), change.summary(), author].map(Cell::from))
    });
    print_rows(asking, &["ID", "STATE", "CHANGE", "AUTHOR"], rows)
}

/// Shows one change, and returns the version that was shown.
pub(super) async fn show(asking: &Asking, path: &str) -> Result<Version, Failure> {
    let (terminal, body) = (&asking.terminal, asking.read(path).await?);
    let object: Object = decode(&body)?;
    if !terminal.is_table() {
        return terminal.value(&body).map(|()| object.version);
    }
    let (change, review): (PendingChange, PendingReview) = (
        decode(&object.value)?,
        asking.get(&format!("{path}/review")).await?,
    );
    terminal.line(format!(
        "{}  {}",
        terminal.paint(shown(&object.key), Paint::Bold),
        status(&change)
    ))?;
    for text in [
        &change.held,
        &change
            .evidence
            .as_ref()
            .map(|evidence| format!("Guard: {}", evidence.summary)),
    ]
    .into_iter()
    .flatten()
    {
        terminal.line(shown(text))?;
    }
    terminal.line("")?;
    review
        .diffs
        .iter()
        .try_for_each(|diff| print_diff(terminal, &object_name(&diff.object), &diff.lines))?;
    warnings::report(terminal, &review.warnings);
    terminal.line("")?;
    let rows = change.timeline.iter().map(|event| {
        Vec::from(
            [
                time(event.at_ms),
                event.event.replace('_', " "),
                event.by.clone(),
                event.detail.clone(),
            ]
            .map(Cell::from),
        )
    });
    print_rows(asking, &["TIME", "EVENT", "BY", "DETAIL"], rows).map(|()| object.version)
}

/// Prints the response to a creation or an action.
pub(crate) fn report(
    asking: &Asking,
    body: &Value,
    written: &PendingWritten,
) -> Result<(), Failure> {
    let (terminal, id) = (&asking.terminal, shown(&written.pending));
    let change = match &written.change {
        _ if !terminal.is_table() => return terminal.value(body),
        Some(value) => decode::<PendingChange>(value)?,
        None => return terminal.line(format!("{id}: recorded as version {}", written.version)),
    };
    terminal.line(shown(&format!(
        "{id} ({}): {}",
        change.summary(),
        status(&change)
    )))?;
    warnings::report(terminal, &written.warnings);
    match (change.state, change.timeline.last()) {
        (PendingState::AwaitingApproval, _) => terminal.note(format!(
            "Nothing is applied until another person runs: pennon approval approve {id}"
        )),
        (PendingState::Suspended | PendingState::Lapsed, Some(event)) => {
            terminal.note(shown(&event.detail))
        }
        _ => {}
    }
    Ok(())
}
