//! What a pending change does, in the lines and warnings that an approver reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_client::api::ObjectDiff;
use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{EnvironmentKey, FlagKey, MemberAction, MemberEdit, SegmentKey};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{
    PendingChange, PendingOp, PendingState, PendingWrite, Ramp, StoredValue,
};
use serde::Deserialize;

use crate::auth::Caller;
use crate::lint::{self, Objects};
use crate::present::diff::{self, Outline};
use crate::stored::document;

const WARNINGS_MAX: usize = 100;

pub(crate) fn diff(
    view: &Machine,
    change: &PendingChange,
    write: &PendingWrite,
) -> Option<ObjectDiff> {
    let object = write.object()?;
    let lines = match (write.op, &change.rollout) {
        (_, Some(ramp)) => ramp_lines(ramp, Policy::from_json(&write.before).ok()),
        (PendingOp::Enable | PendingOp::Disable, _) => {
            switch_lines(view, &object, write.op == PendingOp::Enable)
        }
        (PendingOp::Members, _) => member_lines(MemberEdit::deserialize(&write.value).ok()?),
        _ => return Some(diff::of(&object, &write.before, &write.value)),
    };
    Some(diff::with_lines(&object, lines))
}

fn switch_lines(view: &Machine, object: &ObjectId, on: bool) -> Vec<String> {
    let Some(mut policy) = document::<Policy>(view, object) else {
        let flag: Option<Flag> = document(view, &ObjectId::flag(object.key()));
        let created = flag.map(|flag| Policy::serving(flag.on_variant(), on).into());
        return Outline::default().diff(&created.unwrap_or_default());
    };
    policy.enabled = !on;
    let before = Outline::from(policy.clone());
    policy.enabled = on;
    before.diff(&policy.into())
}

fn member_lines(mut edit: MemberEdit) -> Vec<String> {
    let removes = edit.action == MemberAction::Remove;
    if removes {
        edit.action = MemberAction::Add;
    }
    let mut listed = Segment::default();
    listed.edit_members(&edit);
    match removes {
        true => Outline::from(listed).diff(&Outline::default()),
        false => Outline::default().diff(&listed.into()),
    }
}

fn ramp_lines(ramp: &Ramp, before: Option<Policy>) -> Vec<String> {
    let mut lines = before.map_or_else(Vec::new, |before| {
        let mut after = before.clone();
        after.enabled = true;
        after.default = Policy::serving(&ramp.control, true).default;
        Outline::from(before).diff(&after.into())
    });
    let steps = Vec::from_iter(ramp.steps.iter().map(|step| format!("{step}%"))).join(", ");
    let every = std::time::Duration::from_secs(ramp.every_seconds.into());
    lines.push(format!(
        "+ Serve {} instead of {} to {steps}, one step every {}",
        ramp.variant,
        ramp.control,
        humantime::format_duration(every)
    ));
    lines.push(match (&ramp.metric, ramp.query.as_ref().zip(ramp.max)) {
        (Some(metric), _) => format!("+ Roll back if the metric {metric} gets worse"),
        (None, Some((query, max))) => format!("+ Roll back if {query} exceeds {max}"),
        (None, None) => "+ No guard".into(),
    });
    lines
}

/// The warnings that its writes would get now. A change that is no longer open has none.
pub(crate) fn warnings(view: &Machine, change: &PendingChange) -> Vec<Warning> {
    let puts = change
        .writes
        .iter()
        .filter(|write| write.op == PendingOp::Put && change.state.is_open());
    let puts = puts.filter_map(|write| Some((write.object()?, write.value.to_string())));
    let after = Applied {
        view,
        puts: puts.collect(),
    };
    let writes = after
        .puts
        .iter()
        .map(|(object, value)| lint::Write::over(view, object, value));
    writes
        .flat_map(|write| write.warnings(&after))
        .take(WARNINGS_MAX)
        .collect()
}

/// The other open changes of its objects that the caller may see, once each.
fn rivals<'a>(
    view: &'a Machine,
    caller: &Caller,
    key: &str,
    change: &PendingChange,
) -> BTreeMap<Arc<str>, &'a PendingChange> {
    let objects = Vec::from_iter(change.objects());
    let others = objects
        .iter()
        .flat_map(|object| Vec::from_iter(view.pending_on(object).map(|(key, _)| key.clone())));
    let visible =
        others.filter(|other| **other != *key && caller.may_see(&ObjectId::pending(other.clone()))); // I12
    visible
        .take(WARNINGS_MAX)
        .filter_map(|other| Some((other.clone(), &**view.pending(&other)?)))
        .collect()
}

/// Which other open changes cannot be applied together with the open change `key`.
pub(crate) fn conflicts(
    view: &Machine,
    caller: &Caller,
    key: &str,
    change: &PendingChange,
) -> Vec<Warning> {
    // A started rollout survives edits of other parts of its policy.
    let can_lapse =
        |one: &PendingChange| one.step == 0 && one.writes.iter().any(PendingWrite::is_bound);
    let rivals = rivals(view, caller, key, change)
        .into_iter()
        .filter(|_| change.state.is_open());
    let warnings = rivals.filter_map(|(key, other)| {
        let consequence = match (can_lapse(change), can_lapse(other)) {
            (true, true) => "whichever is applied first makes the other lapse",
            (true, false) => "this change lapses if that one writes it first",
            (false, true) => "that change lapses if this one writes it first",
            (false, false) => return None,
        };
        let message = format!(
            "pending change {key} ({}) writes the same object; {consequence}",
            other.summary()
        );
        Some(Warning::new("pending-conflict", message))
    });
    warnings.collect()
}

/// The other changes that an action on the change `key` has ended. `views` are the states before and after it.
pub(crate) fn ended(
    views: [&Machine; 2],
    caller: &Caller,
    key: &str,
    change: &PendingChange,
) -> Vec<Warning> {
    let has_lapsed = |key: &Arc<str>| {
        let found = views[1].object(&ObjectId::pending(key.clone()));
        let now = found.and_then(|found| PendingChange::parse(&found.value).ok());
        now.is_some_and(|now| now.state == PendingState::Lapsed)
    };
    let rivals = rivals(views[0], caller, key, change).into_iter();
    let warnings = rivals
        .filter(|(key, _)| has_lapsed(key))
        .map(|(key, other)| {
            let message = format!("this made pending change {key} ({}) lapse", other.summary());
            Warning::new("pending-change", message)
        });
    warnings.collect()
}

/// A view with the values of a pending change.
struct Applied<'a> {
    view: &'a Machine,
    puts: BTreeMap<ObjectId, String>,
}

impl Objects for Applied<'_> {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        let put = self.puts.get(object).map(String::as_str);
        put.or_else(|| self.view.text(object))
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        self.view.dependents(environment, segment)
    }
}
