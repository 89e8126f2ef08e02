//! Edits a policy as the changes that are scheduled before the edit will leave it.

use pennon_client::api::{Change, Environment, ObjectName, Preview};
use pennon_editing::present::diff;
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Kind;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::{PendingChange, PendingWrite};
use serde_json::{Value, json};

use super::{PolicyArgs, ReviewArgs};
use crate::commands::change_sets::id_of;
use crate::commands::write::{self, DRY_RUN, WriteArgs};
use crate::commands::{pending, review};
use crate::failure::Failure;
use crate::remote::connection::{Asking, decode};

/// The value that the policy will have at the time of the edit, if that is not the `current` one.
pub(super) async fn expected(
    asking: &Asking,
    policy: &PolicyArgs,
    why: &WriteArgs,
    current: &Value,
) -> Result<Option<Value>, Failure> {
    let Some(at_ms) = why.at_ms() else {
        return Ok(None);
    };
    let is_earlier = |change: &PendingChange| {
        change.state.is_open()
            && change.rollout.is_none()
            && change.at_ms.is_some_and(|ms| ms <= at_ms)
    };
    let mut earlier = pending::find(asking, is_earlier).await?;
    earlier.sort_by_key(|(_, change)| change.at_ms);
    let object = Some(id_of(&policy.place())?);
    let writes = earlier.iter().flat_map(|(_, change)| &change.writes);
    let effects = writes
        .filter(|write| PendingWrite::object(write) == object)
        .filter_map(|write| write.shown.as_ref());
    let expected = effects.fold(current.clone(), |value, effect| {
        // As on the leader, a default replaces that of an earlier change, also of one that was scheduled afterwards.
        let mut before = effect.before.clone();
        if before.is_object() && value.is_object() && before["default"] != effect.after["default"] {
            before["default"] = value["default"].clone();
        }
        merge(&before, &effect.after, &value).unwrap_or(value)
    });
    Ok(Some(expected).filter(|expected| expected != current && !expected.is_null()))
}

pub(super) fn unchanged() -> Warning {
    let message = "nothing was scheduled: the edit does not change the value at that time";
    Code::NothingScheduled.warning(message.into())
}

impl ReviewArgs {
    /// Reviews and schedules the edit of an [`expected`] value. The node's preview knows only the present.
    pub(super) async fn schedule(
        &self,
        asking: &Asking,
        policy: &PolicyArgs,
        [value, base]: [Value; 2],
        summary: &str,
        mut warnings: Vec<Warning>,
    ) -> Result<(), Failure> {
        let terminal = &asking.terminal;
        if value == base {
            warnings.push(unchanged());
            let preview = build!(Preview { warnings });
            if terminal.is_table() {
                review::print(terminal, &preview)?;
            }
            return terminal.result(&json!(preview), "nothing to change");
        }
        if !self.subjects.is_empty() {
            let text =
                "test subjects are not evaluated for an edit that follows other scheduled changes";
            warnings.push(Code::Note.warning(text.into()));
        }
        let name = ObjectName::new(Kind::Environment.as_str(), None, &policy.scope.env);
        let environment: Environment = decode(&asking.get(&name).await?.value)?;
        let flag = crate::remote::describe::flag_of(asking, &policy.place()).await?;
        let diff = diff::with_flag(flag.as_ref(), &id_of(&policy.place())?, &base, &value);
        let mut change = Change::new(diff.object.clone(), Some(value), None);
        change.base = Some(base);
        let preview = build!(Preview {
            changes: vec![json!(change)],
            diffs: vec![diff],
            warnings,
            protected: Vec::from_iter(
                (environment.protected == Some(true)).then(|| policy.scope.env.clone())
            )
        });
        if terminal.is_table() {
            terminal.line("After the changes that are scheduled before it:")?;
            review::print(terminal, &preview)?;
        }
        let why = self.after_live(asking, &self.why, &preview, false).await?;
        if self.why.is_dry_run() {
            return terminal.result(&json!(preview), DRY_RUN);
        }
        let why = review::confirm(&why, &preview, self.yes, false)?;
        let changes = preview.changes.into();
        write::post(asking, &changes, &why.or(summary.into()))
            .await
            .map(drop)
    }
}
