//! The flags that a plan turns off. The node says which of them need not wait for the rest (S3).

use std::collections::BTreeMap;

use pennon_client::api::Preview;
use pennon_evaluator::document::{is_enabled, with_enabled};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::Value;

use super::plan::Plan;
use crate::commands::change_sets::{ChangeSets, Posted, Write};
use crate::commands::live::LiveArgs;
use crate::commands::write::WriteArgs;
use crate::commands::write::submit::{Outcome, Proposal, Question, Submission, submit};
use crate::failure::Failure;
use crate::output::review::Review;
use crate::output::terminal::{SHOWN_MAX, shown, some_of};
use crate::output::warnings;
use crate::remote::connection::CliContext;
use pennon_editing::compact::Compact;

pub(super) fn names<'o>(objects: impl Iterator<Item = &'o ObjectId>) -> String {
    shown(&some_of(
        &Vec::from_iter(objects.map(ToString::to_string)),
        SHOWN_MAX,
    ))
}

/// The policies that a plan turns off, each with its version and with only that edit.
pub(super) fn switches(plan: &Plan) -> BTreeMap<ObjectId, (u64, Compact)> {
    let switches = plan.differences.iter().filter_map(|one| {
        let (now, then) = (one.now.as_ref()?, one.then.as_ref()?);
        let turns_off =
            one.object.kind() == Kind::Policy && is_enabled(&now.value)? && !is_enabled(then)?;
        let off = serde_json::from_str::<Value>(&with_enabled(&now.value, false)).ok();
        Some((
            one.object.clone(),
            (now.version, Compact::from(off.filter(|_| turns_off)?)),
        ))
    });
    switches.collect()
}

/// Whether a plan does nothing but turn flags off.
pub(super) fn only_disables(plan: &Plan) -> bool {
    let switches = switches(plan);
    plan.conflicts().is_empty()
        && plan.differences.iter().all(|one| {
            let switch = switches.get(&one.object);
            switch.is_some_and(|(_, off)| Some(off) == one.then.as_ref())
        })
}

/// Commits only the edits from on to off that need not wait. The plan is out of date afterwards.
pub(super) async fn write_disables(
    context: &CliContext,
    args: &WriteArgs,
    plan: &Plan,
) -> Result<Option<Posted>, Failure> {
    let no_gate = LiveArgs::default();
    let submitted = submit(context, args, &no_gate, &mut Disables(plan)).await?;
    let Outcome::Written(posted) = submitted.outcome else {
        return Ok(None);
    };
    let version = posted.written.version;
    let terminal = &context.terminal;
    terminal.note(format!(
        "turned off at version {version}; to undo that: pennon undo {version}"
    ));
    warnings::report_general(terminal, &posted.written.warnings);
    Ok(Some(posted))
}

struct Disables<'a>(&'a Plan);

impl Submission for Disables<'_> {
    type Written = Posted;

    async fn propose(
        &mut self,
        _: &CliContext,
        _: &WriteArgs,
        _: bool,
    ) -> Result<Proposal, Failure> {
        Ok(Proposal {
            preview: build!(Preview {
                only_stops: Some(true)
            }),
            question: Some(Question::Always(
                "Turn these flags off now, before the rest?",
            )),
        })
    }

    fn draw(&self, context: &CliContext, _: &Preview) -> Result<(), Failure> {
        let names = names(self.0.disables.iter());
        context.terminal.note(format!("turns off first: {names}"));
        Ok(())
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        _: &Review,
    ) -> Result<Outcome<Posted>, Failure> {
        let plan = self.0;
        let mut switches = switches(plan);
        switches.retain(|policy, _| plan.disables.contains(policy));
        let writes = switches.iter().map(|(object, (version, value))| Write {
            object,
            version: *version,
            before: None,
            after: Some(value.clone()),
        });
        let posted = ChangeSets::new(writes.collect())
            .of_files(&plan.disable_records)
            .based_on(plan.base)
            .post(context, &args.unapproved(), None)
            .await
            .map_err(Failure::for_good)?;
        Ok(Outcome::Written(posted))
    }
}
