//! The flags that a plan turns off. In `apply` they do not wait for a gate, an approval or a conflict of the rest.

use std::collections::BTreeMap;

use pennon_client::api::Preview;
use pennon_evaluator::document::{Document, Flag, Policy, is_enabled, with_enabled};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::Value;

use super::cluster::Held;
use super::plan::{Difference, Plan};
use crate::commands::change_sets::{ChangeSets, Posted, RecordChanges, Write};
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

/// Whether the disables of a plan make sense only with its other writes: those give users another flag, or change what
/// a disabled flag serves.
pub(super) fn is_swap(plan: &Plan, preview: &Preview) -> bool {
    let switches = switches(plan);
    let changes_off_value = plan.differences.iter().any(|one| {
        let [Some(now), Some(then)] = one.values() else {
            return false;
        };
        match one.object.kind() {
            Kind::Policy if switches.contains_key(&one.object) => {
                let off = |value| Policy::from_json(value).ok().map(|one| one.off_variant);
                off(&now) != off(&then)
            }
            Kind::Flag if switches.keys().any(|off| off.key() == one.object.key()) => {
                let off = |value| {
                    let flag = Flag::from_json(value).ok()?;
                    flag.variants.get(flag.off_variant.as_str()).cloned()
                };
                off(&now) != off(&then)
            }
            _ => false,
        }
    });
    let flags = preview.movers.iter().flat_map(|movers| &movers.flags);
    let mut groups = flags
        .filter(|flag| !flag.if_enabled)
        .flat_map(|flag| &flag.groups);
    changes_off_value || groups.any(|group| group.direction == "gain")
}

/// Whether a plan that cannot be written whole has disables for now that make sense without the rest.
pub(super) async fn has_free_disables(context: &CliContext, args: &WriteArgs, plan: &Plan) -> bool {
    if args.is_dry_run() || args.is_scheduled() || switches(plan).is_empty() {
        return false;
    }
    // A rest that cannot be reviewed gives nobody another flag.
    let preview = plan.change_sets().preview(context, false).await;
    !is_swap(plan, &preview.unwrap_or_default())
}

/// Commits only the edits from on to off, and takes them out of the plan.
pub(super) async fn write_disables(
    context: &CliContext,
    args: &WriteArgs,
    plan: &mut Plan,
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

struct Disables<'a>(&'a mut Plan);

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
        let names = names(switches(self.0).keys());
        context.terminal.note(format!("turns off first: {names}"));
        Ok(())
    }

    async fn write(
        &mut self,
        context: &CliContext,
        args: &WriteArgs,
        _: &Review,
    ) -> Result<Outcome<Posted>, Failure> {
        let plan = &mut *self.0;
        let switches = switches(plan);
        let writes = switches.iter().map(|(object, (version, value))| Write {
            object,
            version: *version,
            before: None,
            after: Some(value.clone()),
        });
        // A file that has other edits is not applied yet.
        let complete = plan.differences.iter().filter(|one| {
            switches
                .get(&one.object)
                .is_some_and(|(_, off)| Some(off) == one.then.as_ref())
        });
        let records = RecordChanges::from_iter(
            complete.filter_map(|one| plan.records.remove_entry(&one.object)),
        );
        let posted = ChangeSets::new(writes.collect())
            .of_files(&records)
            .based_on(plan.base)
            .post(context, &args.unapproved(), None)
            .await
            .map_err(Failure::for_good)?;
        let results = posted.written.results.iter();
        let versions = BTreeMap::from_iter(results.map(|one| {
            (
                (one.object.environment.as_deref(), &*one.object.key),
                one.version.get(),
            )
        }));
        for one in &mut plan.differences {
            let version = versions.get(&(
                one.object.environment().map(|key| key.as_str()),
                one.object.key(),
            ));
            if let Some(((_, value), version)) = switches.get(&one.object).zip(version) {
                one.now = Some(Held {
                    version: *version,
                    value: value.clone(),
                });
            }
        }
        plan.differences.retain(Difference::is_some);
        Ok(Outcome::Written(posted))
    }
}
