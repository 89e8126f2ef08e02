//! Resumes the changes that a recovery from a backup has suspended.

use pennon_client::api::ops::ResumePending;
use pennon_raft_store::values::PendingChange;
use serde_json::json;

use super::action::AsWrite;
use super::{find, now_ms, print};
use crate::commands::live::LiveArgs;
use crate::commands::write::{self, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{agree, counted, shown};
use crate::remote::connection::CliContext;

/// Resumes all of them, or `only` the one with that id.
pub(super) async fn resume(
    context: &CliContext,
    only: Option<&str>,
    args: &WriteArgs,
) -> Result<(), Failure> {
    let terminal = &context.terminal;
    let mut found = find(context, PendingChange::awaits_recovery).await?;
    if let Some(id) = only {
        found.retain(|(object, _)| object.key == id);
        if found.is_empty() {
            let text = format!("{id} is not suspended by a recovery");
            let hint = format!("See: pennon pending get {id}");
            return Err(Failure::new(Exit::NotFound, text).hint(hint));
        }
    }
    // A change whose time has passed runs when it is resumed, so this keeps the order in which they would have run.
    found.sort_by_key(|(_, change)| change.at_ms);
    if found.is_empty() {
        return terminal.result(
            &json!({"items": []}),
            "no change is suspended by a recovery",
        );
    }
    if terminal.is_table() || args.is_dry_run() {
        print::list(context, &found).await?;
    }
    let is_late = |change: &PendingChange| {
        change.step == 0 && change.at_ms.is_some_and(|at_ms| at_ms <= now_ms())
    };
    for (object, _) in found.iter().filter(|(_, change)| is_late(change)) {
        let id = shown(&object.key);
        terminal.note(format!(
            "warning: the time of {id} has passed, so it is due at once"
        ));
    }
    if args.is_dry_run() {
        return Ok(());
    }
    if !args.yes {
        let question = format!("Resume {}?", counted(found.len(), "change"));
        agree(&question, "nothing was changed; use --yes to resume them")?;
    }

    let mut agreed = args.clone();
    agreed.yes = true;
    let mut items = Vec::new();
    let mut refused = Vec::new();
    for (object, _) in &found {
        let operation = AsWrite(ResumePending::new(&object.key).recovered(true));
        match write::send(context, operation, &agreed, &LiveArgs::default()).await {
            Ok(Some(saved)) if terminal.is_table() => {
                print::report(context, &saved.json(), &saved, &saved.review).await?;
            }
            Ok(saved) => items.extend(saved.map(|saved| saved.json())),
            // The others would fail in the same way.
            Err(failure) if matches!(failure.exit(), Exit::Denied | Exit::Unreachable) => {
                return Err(failure);
            }
            Err(failure) => {
                terminal.note(failure.text_as("warning"));
                refused.push(object.key.as_str());
            }
        }
    }
    if !terminal.is_table() {
        terminal.value(&json!({"items": items}))?;
    }
    if !refused.is_empty() {
        return Err(Failure::other(format!(
            "not resumed: {}",
            refused.join(", ")
        )));
    }
    Ok(())
}
