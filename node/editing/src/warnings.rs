//! The warnings of a change set. Drafts, dry runs, responses to writes and pending changes all get them here.

pub mod consequences;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy, is_enabled, with_enabled};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, FlagKey, MemberAction, SegmentKey, Version};
use pennon_raft_store::command::{Kind, ObjectId, WriteResult};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Lift, Lifted, Operation, RequestedWrite, lifted};
use pennon_raft_store::values::{ExperimentConfig, KillSwitch, PendingAction, Ramp, StoredValue};

use crate::caller::Caller;
use crate::lint::{self, Objects};
use crate::present::{partial_kill_switches, words};
use crate::{bookkeeping, hidden, projects, served, stored};

const WARNINGS_MAX: usize = 100;

/// How a warning about a value says which write it means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    /// There is only one.
    None,
    /// Its pointer leads into the list of writes.
    Index,
    /// Its message starts with the object.
    Object,
}

/// A change set, and who makes it.
pub struct ChangeSet<'a> {
    pub before: &'a Machine,
    pub caller: &'a Caller,
    pub writes: &'a [RequestedWrite],
    pub is_restore: bool,
    /// The key of the pending change that will make it.
    pub pending: Option<&'a str>,
    pub naming: Naming,
}

/// What the planner made of a change set.
pub struct Outcome<'a> {
    /// `None` on a node that does not have it yet.
    pub after: Option<&'a Machine>,
    pub version: Version,
    /// The objects that it wrote, also those that the request did not name.
    pub written: &'a [ObjectId],
    /// The values that it replaced, where the state before it is from a node that lagged.
    pub replaced: BTreeMap<ObjectId, Arc<str>>,
}

/// Whether a disable with these results gets all its warnings from a node that has already applied it.
///
/// No other write does, because their warnings compare with the earlier state.
pub fn survive_a_repeated_disable(results: &[WriteResult]) -> bool {
    results.iter().all(|one| match one.object.kind() {
        // Only the earlier state says whether a flag that was not on had a kill switch.
        Kind::Policy => one.previous.is_some_and(|previous| previous != one.version),
        kind => matches!(kind, Kind::KillSwitch | Kind::Pending),
    })
}

impl ChangeSet<'_> {
    /// Without an outcome, the writes are judged as if they were made on top of the current state.
    pub fn warnings(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        // Only a shared object leads to environments that the request does not name.
        if !self.writes.iter().any(|write| write.object.is_shared()) {
            return self.of_all_environments(outcome);
        }
        let before = hidden::visible_part(self.before, self.caller);
        let after = outcome.and_then(|outcome| hidden::visible_part(outcome.after?, self.caller));
        let visible = ChangeSet {
            before: before.as_ref().unwrap_or(self.before),
            ..*self
        };
        let outcome = outcome.map(|outcome| Outcome {
            after: after.as_ref().or(outcome.after),
            replaced: outcome.replaced.clone(),
            ..*outcome
        });
        let mut found = visible.of_all_environments(outcome.as_ref());
        found.extend(hidden::omission(self.before, self.caller, self.writes));
        found
    }

    fn of_all_environments(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        let Self {
            before,
            caller,
            writes,
            ..
        } = *self;
        let after = outcome.and_then(|outcome| outcome.after);
        let mut found = self.kill_switches(outcome);
        found.extend(writes.iter().flat_map(|write| self.rolled_back(write)));
        // Whether a flag will be off already at the turn of a pending change is not known yet.
        let now = after.filter(|_| self.pending.is_none());
        found.extend(now.into_iter().flat_map(|after| self.recorded(after)));
        if let Some(after) = after
            && !self.is_restore
        {
            let retired = lint::retired(before, writes).into_iter();
            found.extend(retired.flat_map(|(id, old)| lint::left_running(after, &id, &old.value)));
        }
        match self.is_restore {
            true => found.extend(consequences::restored(before, writes)),
            false => found.extend(self.lints(outcome)),
        }
        let repeated = outcome.filter(|outcome| before.version() >= outcome.version);
        let already_written = repeated.map_or(&[][..], |outcome| outcome.written);
        found.extend(consequences::foreseen(
            before,
            caller,
            writes,
            self.pending,
            already_written,
        ));
        found.extend(
            writes
                .iter()
                .filter_map(|write| projects::left(before, write)),
        );
        found.extend(projects::unknown(before, writes));
        if let more @ 1.. = found.len().saturating_sub(WARNINGS_MAX) {
            found.truncate(WARNINGS_MAX);
            found.push(Code::Note.warning(format!("{more} more warnings are not shown")));
        }
        found.extend(self.other_projects(outcome));
        found.extend(
            outcome
                .into_iter()
                .flat_map(|outcome| self.implied(outcome)),
        );
        found.extend(self.off_values(after));
        found
    }

    /// Says what each flag that it turns off serves.
    fn off_values(&self, after: Option<&Machine>) -> Vec<Warning> {
        let mut disables = self.writes.iter().filter(|write| match &write.operation {
            Operation::Put(text) if write.object.kind() == Kind::Policy => {
                is_enabled(text) == Some(false)
                    && self.before.text(&write.object).and_then(is_enabled) == Some(true)
            }
            other => *other == Operation::Enable(false),
        });
        let objects = self.overlay(after);
        let notes = disables.by_ref().take(WARNINGS_MAX).filter_map(|write| {
            // On a follower, the objects may not have the write yet.
            let is_kill_switch = write.operation == Operation::Enable(false);
            let value = lint::off_value(&objects, &write.object, is_kill_switch)?;
            Some(format!(
                "while it is off, {} serves {value} to all subjects",
                place(&write.object)
            ))
        });
        let mut notes = Vec::from_iter(notes);
        if let more @ 1.. = disables.count() {
            notes.push(format!("{more} more flags serve their off variant"));
        }
        for write in self.writes.iter().take(WARNINGS_MAX) {
            if let Operation::DisableFor(when) = &write.operation
                && let policy = write.object.sibling(Kind::Policy)
                && let Some(mut value) = lint::off_value(&objects, &policy, true)
            {
                let standing = self.before.partial_kill_switches(&policy);
                if let Some(switch) = standing.find(when).filter(|one| !one.value.is_null()) {
                    value = words::cut(&switch.value.to_string(), 200).to_string();
                }
                let audience = partial_kill_switches::audience(when);
                notes.push(format!(
                    "{} serves {value} where {audience}",
                    place(&policy)
                ));
            }
        }
        Vec::from_iter(notes.into_iter().map(|text| Code::Note.warning(text)))
    }

    fn rolled_back(&self, write: &RequestedWrite) -> Vec<Warning> {
        let policy = &write.object;
        let stored = self.before.text(policy);
        let value = match &write.operation {
            Operation::Put(text) => Some(text.clone()),
            Operation::Enable(true) => stored.map(|text| with_enabled(text, true).into()),
            _ => return Vec::new(),
        };
        served::rolled_back(self.before, policy, self.pending, |variant| {
            let [before, after] = [stored, value.as_deref()].map(|text| Policy::parse(text?).ok());
            match after {
                Some(after) => served::spreads(before.as_ref(), &after, variant),
                None => stored::document::<Flag>(self.before, &policy.sibling(Kind::Flag))
                    .is_some_and(|flag| flag.on_variant() == variant),
            }
        })
    }

    /// The records that the planner cleared, and that the state before the write did not have.
    fn lifted_unseen(&self, outcome: &Outcome<'_>) -> Vec<Lifted> {
        let lifted = self.writes.iter().filter_map(
            |RequestedWrite {
                 object, operation, ..
             }| {
                if object.kind() != Kind::Policy || *operation == Operation::Enable(false) {
                    return None;
                }
                let text = outcome.replaced.get(&object.sibling(Kind::KillSwitch))?;
                let record = KillSwitch::parse(text).ok()?;
                Some(Lifted::cleared(
                    object.clone(),
                    record,
                    *operation == Operation::Delete,
                ))
            },
        );
        lifted.collect()
    }

    fn overlay<'s>(&'s self, after: Option<&'s Machine>) -> Overlay<'s> {
        let puts = self
            .writes
            .iter()
            .filter_map(|write| match &write.operation {
                Operation::Put(text) => Some((&write.object, &**text)),
                _ => None,
            });
        Overlay {
            view: after.unwrap_or(self.before),
            puts: puts.collect(),
        }
    }

    /// Quotes the record of each policy that it writes. Of a change set that is long to read, it also names the other flags that it enables.
    fn kill_switches(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        let before = self.before;
        let values = self.writes.iter().filter_map(|write| {
            let value = match &write.operation {
                Operation::Put(text) => Some(text.clone()),
                Operation::Delete => None,
                Operation::Enable(true) => {
                    Some(with_enabled(before.text(&write.object)?, true).into())
                }
                _ => return None,
            };
            Some((&write.object, value))
        });
        let values = Vec::from_iter(values);
        let values = BTreeMap::from_iter(
            values
                .iter()
                .map(|(object, value)| (*object, value.as_deref())),
        );
        let mut lifted = lifted(before, &values);
        for unseen in outcome.into_iter().flat_map(|one| self.lifted_unseen(one)) {
            lifted.retain(|one| one.policy != unseen.policy);
            lifted.push(unseen);
        }
        let mut found = Vec::from_iter(lifted.iter().map(turns_on));
        let is_bulk = self.is_restore || self.naming == Naming::Object;
        if is_bulk || self.writes.len() > consequences::REVIEWED_WRITES_MAX {
            found.splice(0..0, consequences::enabled_in_bulk(before, &values));
        }
        // A restore names the policies that it leaves off when it adapts the backup.
        if self.is_restore {
            return found;
        }
        for policy in values.keys().filter(|object| object.kind() == Kind::Policy) {
            for switch in before.partial_kill_switches(policy).0.values() {
                let off = partial_kill_switches::in_words(switch);
                let place = place(policy);
                found.push(Code::KillSwitch.warning(match values[policy] {
                    Some(_) => format!("{place} stays {off}"),
                    None => format!(
                        "without a policy, all callers get the default in their code; \
                         with a new one, {place} is again {off}"
                    ),
                }));
            }
        }
        let lifted = BTreeSet::from_iter(lifted.iter().map(|one| &one.policy));
        let others = values
            .keys()
            .filter(|object| object.kind() == Kind::Policy && !lifted.contains(*object));
        found.extend(others.filter_map(|policy| {
            let record = before.kill_switch(policy)?;
            Some(stays_off(policy, &record))
        }));
        found
    }

    /// Says so if a disable makes nothing but a record.
    fn recorded(&self, after: &Machine) -> Vec<Warning> {
        let disables = self
            .writes
            .iter()
            .filter(|write| write.operation == Operation::Enable(false));
        let notes = disables.filter_map(|RequestedWrite { object, .. }| {
            let record = after.kill_switch(object)?;
            // A repeated request finds its own write.
            let is_repeated = self.before.version().get() >= record.version;
            let outcome = match self.before.kill_switch(object) {
                Some(earlier) if earlier.is_same_disable(&record) => "keeps its",
                _ => "has a new",
            };
            let was_off =
                !is_repeated && self.before.text(object).and_then(is_enabled) == Some(false);
            was_off.then(|| {
                Code::Note.warning(format!(
                    "{} was already off, and {outcome} kill switch (version {})",
                    place(object),
                    record.version
                ))
            })
        });
        notes.collect()
    }

    /// The probable mistakes in the new values.
    fn lints(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        let before = self.before;
        let after = outcome.and_then(|outcome| outcome.after);
        let objects = self.overlay(after);
        let mut found = Vec::new();
        for (
            index,
            RequestedWrite {
                object, operation, ..
            },
        ) in self.writes.iter().enumerate()
        {
            match operation {
                _ if found.len() > WARNINGS_MAX => break,
                Operation::Enable(false) => {
                    found.extend(lint::off_is_caller_default(objects.view, object))
                }
                Operation::Members(edit) if edit.action != MemberAction::Remove => {
                    let own = pennon_evaluator::lint::members(&edit.ids).into_iter();
                    found.extend(own.map(|warning| self.named(index, warning)));
                }
                Operation::Put(text) => {
                    let mut write = lint::Write::over(before, object, text);
                    let replaced = outcome.and_then(|outcome| outcome.replaced.get(object));
                    write.previous = replaced.map(|text| &**text).or(write.previous);
                    let of_values = self.edited_values(&write).into_iter().flatten();
                    let own = write.warnings(&objects).into_iter().chain(of_values);
                    found.extend(own.map(|warning| self.named(index, warning)));
                }
                _ => {}
            }
        }
        found
    }

    /// What an edit of a flag's values means for the code that reads them.
    fn edited_values(&self, write: &lint::Write<'_>) -> Option<Vec<Warning>> {
        let previous = write
            .previous
            .filter(|_| write.object.kind() == Kind::Flag)
            .filter(|previous| !stored::has_same_values(previous, write.value))?;
        let (old, new) = Flag::parse(previous)
            .ok()
            .zip(Flag::parse(write.value).ok())?;
        let key = write.object.key();
        let environments = self
            .before
            .environments()
            .filter(|_| old.variants != new.variants);
        let policies = environments.filter_map(|environment| {
            let policy = ObjectId::policy(environment.clone(), key);
            Some((
                environment.as_str(),
                stored::served_policy(self.before, &policy)?,
            ))
        });
        let served = values::served(key, &old, &new, &Vec::from_iter(policies));
        Some([values::shapes(&old, &new), served].concat())
    }

    fn named(&self, index: usize, mut warning: Warning) -> Warning {
        match self.naming {
            Naming::None => {}
            Naming::Index => warning.pointer = format!("/{index}/value{}", warning.pointer),
            Naming::Object => {
                warning.message = format!("{}: {}", self.writes[index].object, warning.message)
            }
        }
        warning
    }

    fn other_projects(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        let view = outcome
            .and_then(|outcome| outcome.after)
            .unwrap_or(self.before);
        let asked = BTreeMap::from_iter(self.writes.iter().map(|write| (&write.object, write)));
        let mut written = match outcome {
            Some(outcome) => Vec::from_iter(outcome.written),
            None => asked.keys().copied().collect(),
        };
        let is_bookkeeping = |object: &ObjectId| {
            outcome.is_none_or(|outcome| !outcome.replaced.contains_key(object))
                && asked
                    .get(object)
                    .is_some_and(|write| bookkeeping::is_write(self.before, write))
        };
        // In this order, because the comparison parses both values and few objects have users.
        written.retain(|object| projects::is_used(view, object) && !is_bookkeeping(object));
        projects::dependents(view, self.caller, written)
    }

    /// What it does to pending changes and experiments.
    fn implied(&self, outcome: &Outcome<'_>) -> Vec<Warning> {
        let Self {
            before,
            caller,
            writes,
            ..
        } = *self;
        let is_implied = |object: &&ObjectId| {
            matches!(object.kind(), Kind::Pending | Kind::Experiment)
                && writes
                    .iter()
                    .all(|write| write.object != **object || spares(write))
        };
        let implied = Vec::from_iter(outcome.written.iter().filter(is_implied));
        let view = outcome.after.unwrap_or(before);
        let mut found = consequences::interrupted(view, caller, outcome.version, implied.clone());
        let Some(after) = outcome.after else {
            return found;
        };
        let experiments = implied.iter().filter(|object| caller.may_see(object));
        let experiments = experiments.filter(|object| object.kind() == Kind::Experiment);
        // The comparison of a guard follows its rollout, which has its own warnings.
        let experiments = experiments.filter(|object| !Ramp::is_guard_name(object.key()));
        found.extend(experiments.filter_map(|object| of_phases(before, after, object)));
        let breaking = writes
            .iter()
            .filter(|write| consequences::can_break(before, write));
        let breaking = Vec::from_iter(breaking.map(|write| write.object.clone()));
        // The review of a pending change names its conflicts with the others itself.
        if self.pending.is_none() && !breaking.is_empty() && after.unfinished().next().is_some() {
            found.extend(consequences::broken(after, caller, &breaking));
        }
        found
    }
}

/// Whether a write only takes subjects out of a schedule. That is part of an edit, and so one of its consequences.
pub(crate) fn spares(write: &RequestedWrite) -> bool {
    matches!(&write.operation, Operation::Pending(action) if matches!(**action, PendingAction::Spare(_)))
}

/// A view with new values.
struct Overlay<'a> {
    view: &'a Machine,
    puts: BTreeMap<&'a ObjectId, &'a str>,
}

impl Objects for Overlay<'_> {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        let put = self.puts.get(object).copied();
        put.or_else(|| self.view.text(object))
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        self.view.dependents(environment, segment)
    }
}

/// What a write of its flag or policy does to an experiment.
fn of_phases(before: &Machine, after: &Machine, experiment: &ObjectId) -> Option<Warning> {
    let [old, new] = [before, after].map(|view| {
        let config = ExperimentConfig::parse(&view.object(experiment)?.value).ok()?;
        Some(config.phases.last().filter(|_| config.is_running())?.number)
    });
    match new {
        _ if new == old => None,
        None => Some(Code::Note.warning(format!("this ends {experiment}"))),
        Some(number) => Some(Code::Note.warning(format!(
            "this begins phase {number} of {experiment}; its results start again"
        ))),
    }
}

/// Says that a write leaves a kill switch in place.
pub(crate) fn stays_off(policy: &ObjectId, record: &KillSwitch) -> Warning {
    Code::Note.warning(format!("{} stays off: it was {record}", place(policy)))
}

/// Quotes a kill switch that a write ends, and says so if that launches a flag instead of bringing it back.
pub fn turns_on(lifted: &Lifted) -> Warning {
    let mut message = format!("this {lifted}");
    if lifted.lift == Lift::Enables && lifted.record.was_not_on() {
        message += ". It was not on before that disable, so this launches it";
    }
    Code::TurnsOn.warning(message)
}

/// `FLAG in ENVIRONMENT`.
fn place(policy: &ObjectId) -> String {
    format!(
        "{} in {}",
        policy.key(),
        policy.environment().map_or("", |key| key.as_str())
    )
}
