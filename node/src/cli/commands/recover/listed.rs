//! What a recovery takes over that may be out of date: open changes, and the keys of issuers.

use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::{Terminal, shown};
use pennon_raft_store::backup::Recovered;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::PendingState;
use serde_json::{Value, json};

use super::age;

pub(super) fn print_changes(terminal: &Terminal, recovered: &Recovered) -> Result<(), Failure> {
    for (key, change) in &recovered.open_changes {
        let mut line = format!("{key} ({}): ", change.summary());
        line += &match change.state {
            PendingState::Active => "goes on".into(),
            state => state.words(),
        };
        if let Some(step) = change.step_name() {
            line += &format!(" at {step}");
        } else if let Some(at_ms) = change.at_ms {
            let at = jiff::Timestamp::from_second((at_ms / 1_000) as i64).unwrap_or_default();
            line += &format!(", for {at}");
        }
        terminal.line(shown(&line))?;
    }
    Ok(())
}

pub(super) fn changes_as_json(recovered: &Recovered) -> Value {
    let changes = recovered.open_changes.iter().map(|(key, change)| {
        json!({
            "pending": key,
            "summary": change.summary(),
            "state": change.state,
            "suspended_by_recovery": change.awaits_recovery(),
        })
    });
    changes.collect()
}

/// The issuer may have withdrawn a key since.
pub(super) fn key_ages(old: &Machine, now_ms: u64) -> Vec<String> {
    let lines = old.issuer_keys().into_values().map(|keys| {
        format!(
            "note: the stored keys of {} are {}; they are used until that issuer responds",
            keys.issuer,
            age(keys.fetched_ms, now_ms)
        )
    });
    lines.collect()
}
