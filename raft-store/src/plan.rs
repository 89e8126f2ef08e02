//! The leader's decision about a change set (D2): check it, compile what follows from it, and say
//! in advance what every node will answer.
//!
//! A [`DraftBatch`] is a clone of the machine that the Writer adds change sets to, one after the other;
//! what it makes becomes one entry. Values are parsed, validated and compiled here and nowhere
//! else, so `apply` never depends on what a release can parse. Whatever is refused leaves the
//! draft as it was.
//!
//! Limits are those of the machine after the change set, so one that raises them may use them.
//! They judge what people write in it. What follows from that and was written before (the policy
//! of a flag whose FlagConfig changes, whoever uses it, a policy that is only switched on or off)
//! is judged by [`Limits::GREATEST`], or lowering a limit would take the kill switch away.
//!
//! Left out: when a batch is closed, proposed and answered (the node's Writer).

mod applied_files;
mod approvals;
mod binding;
mod bounds;
mod checks;
mod combined;
mod derive;
mod experiments;
mod forecast;
mod guards;
mod interruptions;
mod kill_switches;
mod members;
mod metrics;
mod new_fields;
mod next_step;
mod overlays;
mod partial_kill_switches;
mod pauses;
mod pending;
mod phases;
mod previews;
mod projects;
mod reach;
mod rebuilt;
mod retentions;
mod roles;
mod rule_shares;
mod scheduled_removals;
mod switches;
mod tokens;
mod value_schemas;
mod visibility;
mod watermarks;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag};
use pennon_evaluator::{
    EnvironmentKey, Extended, Fault, Limits, STATE_LEN_MAX, Setting, StateKey, Version,
    compact_json,
};

use crate::machine::{Machine, UNPACKED_LEN_MAX};
use crate::model::command::{
    Batch, CompiledChange, Item, Kind, ObjectId, Origin, Outcome, Refusal, Verdict, Write,
    WriteResult,
};
use crate::model::deduplication::Known;
use crate::model::level;
use crate::model::values::PendingChange;

use self::approvals::Approved;
pub use self::binding::{expected_effect, expected_effects};
pub use self::derive::compile_one;
use self::derive::{StateFault, affected, compile_checked, object_of};
pub use self::forecast::{Clash, clashes};
pub use self::kill_switches::{Lift, Lifted, lifted};
pub use self::next_step::step_writes;
pub use self::overlays::{awaits_split, beside, served_with};
pub use self::phases::keeps_subjects;
pub use self::projects::{check_projects, missing_approver_role};
pub use self::reach::unreached;
pub use self::rebuilt::rebuilt;
pub use self::rule_shares::RuleShare;
pub use self::scheduled_removals::scheduled_removals;
pub use self::switches::restore_off_variant;
pub use self::value_schemas::unchecked_formats;
pub use self::{approvals::is_kill_switch, forecast::expected_at};
pub use crate::model::course::ending::release_rule;
pub use crate::model::origin::Approval;
pub use crate::model::request::{Operation, Request, RequestedWrite};

/// Bytes of one batch at most: values as written and compiled states. Half of the longest entry
/// that the log takes, so that what is wrapped around them always fits.
pub const BATCH_BYTES_MAX: usize = crate::storage::log::PAYLOAD_LEN_MAX / 2;

/// A larger change set is an entry of its own, if it is no longer than this after packing.
const PACKED_BYTES_MAX: usize = crate::storage::log::PAYLOAD_LEN_MAX - (4 << 20);

/// Writes in one change set at most.
pub const WRITES_MAX: usize = 10_000;

/// What to do about a change set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every change set is batched, and a box would cost each an allocation"
)]
pub enum Planned {
    /// It goes into this batch, and this will be the answer.
    Batched(Item, Outcome),
    /// It changes nothing; this is the answer once the version it was decided at is known to be
    /// committed.
    Answered(Outcome),
    /// It writes an object that this batch already writes: next batch.
    Later,
}

/// A machine with the batch so far applied.
pub struct DraftBatch {
    machine: Machine,
    base: Version,
    version: Version,
    touched: BTreeSet<ObjectId>,
    bytes: usize,
    /// How much is in the batch.
    items: usize,
    /// The leader's time, in Unix milliseconds.
    time_ms: u64,
    /// Whether a change set must fit into one entry.
    is_bounded: bool,
    /// Whether it is never proposed.
    is_trial: bool,
}

impl DraftBatch {
    /// Starts a batch on a machine.
    pub fn on(machine: &Machine) -> Self {
        Self {
            machine: machine.clone(),
            base: machine.version(),
            version: machine.next_version(),
            touched: BTreeSet::new(),
            bytes: 0,
            items: 0,
            time_ms: machine.time_ms(),
            is_bounded: true,
            is_trial: false,
        }
    }

    /// For a review or an explanation: it may write overlays as a rollout would, also before the cluster can store them.
    #[must_use]
    pub fn trial(mut self) -> Self {
        self.machine.raise(level::FEATURE_LEVEL);
        self.is_trial = true;
        self
    }

    /// Accepts change sets of any size, to check those that will be sent in parts. Its items must not be proposed.
    #[must_use]
    pub fn unbounded(self) -> Self {
        Self {
            is_bounded: false,
            ..self
        }
    }

    /// Sets the time at which phases of experiments begin and end. The default is that of the last entry.
    #[must_use]
    pub fn at(self, time_ms: u64) -> Self {
        Self { time_ms, ..self }
    }

    /// The version the batch is decided at.
    pub fn base(&self) -> Version {
        self.base
    }

    /// The state with the change sets so far. Its version is still the base.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Why the writes of an open pending change would be refused now, apart from its approval.
    pub fn why_inapplicable(&self, key: &str) -> Option<String> {
        pending::why_inapplicable(self, key)
    }

    /// Decides one change set.
    pub fn plan(&mut self, request: &Request) -> Planned {
        if request.writes.iter().any(|write| self.is_touched(write)) {
            return Planned::Later;
        }
        if let Some(id) = &request.origin.request {
            match self.machine.window().look_up(id) {
                Known::New => {}
                Known::Repeat(seen) => return Planned::Answered(seen.outcome.clone()), // I9
                Known::Mismatch => {
                    return self.refused(Refusal::IdempotencyMismatch {
                        key: id.key.clone(),
                    });
                }
            }
        }
        if let Some(refusal) = self.fallen(request) {
            if self.items > 0 {
                self.touched.insert(tokens::any());
            }
            return self.refused(refusal); // Not remembered: another token may do it.
        }
        // I12
        if let Err(refusal) = check_projects(&self.machine, request) {
            let refused = Refused::from(refusal);
            self.touch_refused(request, &refused);
            return self.refused(refused.refusal); // Not remembered either.
        }
        if request
            .onto
            .is_some_and(|onto| onto != self.machine.digest())
        {
            return self.refused(Refusal::Moved);
        }
        let remember = request.origin.request.is_some();
        let before = cfg!(debug_assertions).then(|| self.machine.clone());
        let version = self.version;
        let (verdict, outcome) = match self.decide(request) {
            Ok((decided, _)) if decided.writes.is_empty() && !remember => {
                let results = decided.unchanged;
                let version = self.decided_at();
                // So that it is still so when the batch is complete.
                if self.items > 0 {
                    self.touched.extend(written(request).cloned());
                }
                return Planned::Answered(Outcome::Written { version, results });
            }
            Ok((decided, _))
                if self.bytes > 0 && self.bytes + decided.bytes() > BATCH_BYTES_MAX =>
            {
                return Planned::Later;
            }
            Ok((decided, _))
                if decided
                    .implied()
                    .any(|object| self.touched.contains(object)) =>
            {
                return Planned::Later;
            }
            Ok((decided, next)) => {
                debug_assert!(self.is_trial || decided.has_right_overlays(&next));
                self.touched.extend(decided.implied().cloned());
                self.machine = next;
                self.items += 1;
                self.bytes += decided.bytes();
                self.touched.extend(written(request).cloned());
                let results = decided.results(version);
                let verdict = Verdict::Commit {
                    writes: decided.writes,
                    compiled: decided.compiled,
                    unchanged: decided.unchanged,
                };
                (verdict, Outcome::Written { version, results })
            }
            Err(refused) if !remember || matches!(refused.refusal, Refusal::NotEnabled { .. }) => {
                self.touch_refused(request, &refused);
                return self.refused(refused.refusal);
            }
            Err(refused) => {
                self.items += 1;
                self.touch_refused(request, &refused);
                let refusal = refused.refusal;
                let verdict = Verdict::Refuse(refusal.clone());
                (verdict, Outcome::Refused { version, refusal })
            }
        };
        self.machine.remember(&request.origin, &outcome);
        let item = Item {
            origin: request.origin.clone(),
            verdict,
        };
        debug_assert!(before.is_none_or(|before| self.is_what_applies(before, &item, &outcome)));
        Planned::Batched(item, outcome)
    }

    /// Whether every node will do with an item what was done here, and answer the same. (I4)
    fn is_what_applies(&self, mut before: Machine, item: &Item, outcome: &Outcome) -> bool {
        let applied = before.apply_item(self.version, item.clone(), &mut Vec::new());
        applied == *outcome && before.digest() == self.machine.digest()
    }

    /// Whether the batch already decided something about this object.
    fn is_touched(&self, asked: &RequestedWrite) -> bool {
        match (asked.object.kind(), &asked.operation) {
            // Judged by the batch so far, so that all writes of one token fit into a batch.
            (_, Operation::Rely) => false,
            // Which tokens there may be depends on which there are.
            (Kind::Token, _) => {
                let mut tokens = self.touched.range(tokens::any()..);
                let first = tokens.next();
                first.is_some_and(|object| object.kind() == Kind::Token)
            }
            _ => self.touched.contains(&asked.object),
        }
    }

    /// What a change set relies on and is no longer so.
    fn fallen(&self, request: &Request) -> Option<Refusal> {
        let relied = request
            .writes
            .iter()
            .filter(|write| write.operation == Operation::Rely);
        relied
            .map(|write| (write, tokens::found(&self.machine, &write.object)))
            .find(|(write, found)| !write.expected.holds(*found))
            .map(|(write, found)| Refusal::Conflict {
                object: write.object.clone(),
                expected: write.expected,
                found,
            })
    }

    fn refused(&self, refusal: Refusal) -> Planned {
        let version = self.decided_at();
        Planned::Answered(Outcome::Refused { version, refusal })
    }

    /// The version of the state that decisions are made against now: the base, or that of the
    /// batch as soon as there is something in it (I2).
    fn decided_at(&self) -> Version {
        if self.items == 0 {
            self.base
        } else {
            self.version
        }
    }

    /// A refusal that is stamped with the version of the batch must still be true when the batch
    /// is complete: what it speaks of is not written by this batch any more.
    fn touch_refused(&mut self, request: &Request, refused: &Refused) {
        if self.items == 0 {
            return;
        }
        let asked = written(request);
        self.touched.extend(asked.chain(&refused.about).cloned());
        let about = match &refused.refusal {
            Refusal::ApprovalRequired(object, _)
            | Refusal::WrongState(object, _)
            | Refusal::KillSwitch(object, _)
            | Refusal::Forbidden(object, _)
            | Refusal::Conflict { object, .. }
            | Refusal::NotFound { object }
            | Refusal::InUse { object, .. } => object.clone(),
            // Other limits might allow it.
            Refusal::Invalid { .. } | Refusal::Quota { .. } => {
                ObjectId::setting(Setting::Limits.as_str())
            }
            Refusal::IdempotencyMismatch { .. } | Refusal::Moved | Refusal::NotEnabled { .. } => {
                return;
            }
        };
        self.touched.insert(about);
    }

    /// What to write, and the machine with that written.
    fn decide(&self, request: &Request) -> Result<(Decided, Machine), Refused> {
        let mut changes = request.changes();
        if let (Some(write), None) = (changes.next(), changes.next())
            && let Operation::Pending(action) = &write.operation
            && write.object.kind() == Kind::Pending
        {
            return pending::decide(self, &request.origin, write, action);
        }
        let approved = match request.overrides_approval {
            true => Approved::Everywhere,
            false => Approved::In(&[]),
        };
        let authority = Authority {
            approved,
            pending: None,
            is_rollback: false,
        };
        let is_action = |write: &RequestedWrite| matches!(write.operation, Operation::Pending(_));
        if request.changes().any(is_action) {
            return combined::decide(self, request, authority);
        }
        self.decide_writes(request, authority)
    }

    fn decide_writes(
        &self,
        request: &Request,
        authority: Authority<'_>,
    ) -> Result<(Decided, Machine), Refused> {
        let mut decided = Decided {
            is_action: authority.pending.is_some(),
            ..Decided::default()
        };
        checks::check_shape(request, self.is_bounded)?;
        for (at, asked) in request.writes.iter().enumerate() {
            if asked.operation == Operation::Rely {
                continue; // It holds (`fallen`).
            }
            self.resolve(at as u32, asked, &request.origin, &mut decided)?;
        }
        visibility::update(self, request.onto.is_some(), &mut decided);
        retentions::update(&self.machine, &mut decided);
        previews::update(self, &mut decided);
        tokens::leave_deleted_environments(&self.machine, &mut decided);
        overlays::update(self, request, authority, &mut decided)?;
        partial_kill_switches::sign(self, &request.origin, &mut decided);
        metrics::check(self, &decided)?;
        guards::check(self, &decided, authority, request.onto.is_some())?;
        phases::update(self, request, &mut decided)?;
        webhooks::update(self, &mut decided);
        interruptions::update(self, request, authority, &mut decided)?;
        kill_switches::update(self, request, authority, &mut decided)?;
        pauses::update(self, &mut decided)?;
        watermarks::update(self, &mut decided)?;
        applied_files::update(self, request, &mut decided)?;
        tokens::make_room(&self.machine, self.time_ms, &mut decided);
        let mut next = self.machine.clone();
        for write in &decided.writes {
            let previous = next.put_object(self.version, &request.origin, write);
            decided.previous.push(previous);
        }
        // What was there is accepted again, whatever the limits are by now.
        let restores = request.onto.is_some();
        let limits = match restores || authority.is_rollback {
            true => Limits::GREATEST,
            false => *next.limits(),
        };
        for write in &decided.writes {
            self.check_alone(&next, &decided, write, &limits, restores)?;
        }
        tokens::check(&self.machine, &next, &decided)?;
        tokens::check_way_in(&self.machine, &next, request, &decided)?;
        self.check_quotas(&next, &limits)?;
        decided.compiled = self.compile(&next, &decided, &limits)?;
        // Nothing is proposed that a member cannot read (I4).
        level::check(level::needed_by(&decided.writes), next.level())?;
        new_fields::check(&decided, next.level())?;
        next.put_compiled(self.version, &decided.compiled);
        self.check_references(&next, &decided, restores)?;
        if !restores {
            bounds::check_dependents(&self.machine, &next, &decided)?;
        }
        experiments::check(&self.machine, &next, &decided, restores)?;
        approvals::check(&self.machine, &decided, authority.approved)?;
        if self.is_bounded
            && decided.bytes() > BATCH_BYTES_MAX
            && !self.fits_packed(request, &decided)
        {
            let what = "bytes of values and compiled states in one change set";
            let (what, max) = (what.into(), BATCH_BYTES_MAX as u64);
            return Err(Refusal::Quota { what, max }.into());
        }
        Ok((decided, next))
    }

    fn fits_packed(&self, request: &Request, decided: &Decided) -> bool {
        let verdict = Verdict::Commit {
            writes: decided.writes.clone(),
            compiled: decided.compiled.clone(),
            unchanged: decided.unchanged.clone(),
        };
        let batch = Batch {
            base: self.base,
            time_ms: self.time_ms,
            items: vec![Item {
                origin: request.origin.clone(),
                verdict,
            }],
        };
        decided.bytes() <= UNPACKED_LEN_MAX
            && self
                .machine
                .encode_batch(batch)
                .is_ok_and(|entry| entry.len() <= PACKED_BYTES_MAX)
    }

    /// Turns what was asked into a concrete write, or into the answer that nothing needs doing.
    fn resolve(
        &self,
        at: u32,
        asked: &RequestedWrite,
        origin: &Origin,
        decided: &mut Decided,
    ) -> Result<(), Refusal> {
        let object = &asked.object;
        let found = self.machine.object(object);
        let version = found.map(|object| object.version);
        let conflict = |expected| Refusal::Conflict {
            object: object.clone(),
            expected,
            found: version,
        };
        if !asked.expected.holds(version) {
            return Err(conflict(asked.expected)); // I2
        }
        let unchanged = || {
            let version = version.unwrap_or(self.base);
            WriteResult {
                object: object.clone(),
                version,
                previous: Some(version),
            }
        };
        let value = match &asked.operation {
            Operation::Pending(_) => {
                let message = "a pending change cannot act on another";
                let faults = vec![Fault::new("", message)];
                return Err(Refusal::Invalid { write: at, faults });
            }
            Operation::Members(edit) => match self.edit_members(at, object, edit, decided)? {
                None => {
                    decided.unchanged.push(unchanged());
                    return Ok(());
                }
                text => text,
            },
            Operation::Put(text) if text.len() > STATE_LEN_MAX => {
                return Err(Refusal::Quota {
                    what: "bytes of one value".into(),
                    max: STATE_LEN_MAX as u64,
                });
            }
            Operation::Put(text) => {
                let invalid = |faults| Refusal::Invalid { write: at, faults };
                Some(compact_json(text).map_err(invalid)?.into())
            }
            // A record may have been invalidated since it was read.
            Operation::Delete if found.is_none() && object.kind() != Kind::AppliedFile => {
                return Err(Refusal::NotFound {
                    object: object.clone(),
                });
            }
            Operation::Delete => None,
            Operation::Rely => return Ok(()),
            Operation::DisableFor(when) => {
                let text = partial_kill_switches::disabled_for(self, origin, object, when)?;
                decided.switched.insert(object.clone());
                decided.switched.insert(object.sibling(Kind::Policy));
                Some(text)
            }
            Operation::Enable(on) => match switches::switched(&self.machine, object, *on)? {
                Some(text) => {
                    decided.switched.insert(object.clone());
                    Some(text.into())
                }
                None => {
                    decided.unchanged.push(unchanged());
                    return Ok(());
                }
            },
        };
        decided.index.insert(object.clone(), at);
        decided.writes.push(Write {
            object: object.clone(),
            value,
            expected: asked.expected,
        });
        Ok(())
    }

    /// Compiles every state that the writes can change, against the source configuration after them.
    fn compile(
        &self,
        next: &Machine,
        decided: &Decided,
        limits: &Limits,
    ) -> Result<Vec<CompiledChange>, Refusal> {
        let mut changes = Vec::new();
        for (environment, key, cause) in affected(&self.machine, next, &decided.writes) {
            if let Some(edited) = decided.edited.get(&cause) {
                changes.push(edited.clone());
                continue;
            }
            let before = self
                .machine
                .compiled(&environment)
                .and_then(|here| here.state(&key));
            let limits = decided.limits_of(&environment, &key, limits);
            let is_switch = decided.switched.contains(&cause) || cause.kind() == Kind::KillSwitch;
            let state = compile_checked(next, &environment, &key, self.version, &limits, is_switch)
                .map_err(|fault| self.located(decided, &cause, fault))?;
            if state.is_none() && before.is_none() {
                continue;
            }
            let state = state.map(Extended::with_explicit_fallbacks);
            let uses = state
                .as_ref()
                .map_or_else(Vec::new, |state| state.base.uses());
            let state = state.map(|state| state.encode());
            changes.push(CompiledChange {
                environment,
                key,
                state,
                uses,
            });
        }
        Ok(changes)
    }

    /// A compile fault belongs to the write that caused it; when that write is the flag's config
    /// and the fault is in a policy that was not touched, the policy is a user of what went away.
    fn located(&self, decided: &Decided, cause: &ObjectId, fault: StateFault) -> Refusal {
        match fault {
            StateFault::In(object, faults) if decided.index.contains_key(&object) => {
                Refusal::Invalid {
                    write: decided.at(&object),
                    faults,
                }
            }
            StateFault::In(object, faults) => {
                let users = faults
                    .iter()
                    .map(|fault| format!("{object}: {fault}"))
                    .collect();
                Refusal::InUse {
                    object: cause.clone(),
                    users,
                }
            }
        }
    }
}

/// By what right a change set is decided.
#[derive(Clone, Copy)]
struct Authority<'a> {
    approved: Approved<'a>,
    /// The pending change whose action it is, as it is afterwards.
    pending: Option<(&'a ObjectId, &'a PendingChange)>,
    /// Like a kill switch, a rollback works whatever the limits are by now.
    is_rollback: bool,
}

/// A refusal on its way to an answer, and the objects that it speaks of besides those asked for.
struct Refused {
    refusal: Refusal,
    about: Vec<ObjectId>,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        let about = Vec::new();
        Self { refusal, about }
    }
}

/// A change set on its way to an item.
#[derive(Default)]
struct Decided {
    writes: Vec<Write>,
    /// The version that each of them replaces.
    previous: Vec<Option<Version>>,
    compiled: Vec<CompiledChange>,
    unchanged: Vec<WriteResult>,
    index: BTreeMap<ObjectId, u32>,
    /// Policies that nobody wrote: they are only switched on or off. Also the records of a disable for some subjects.
    switched: BTreeSet<ObjectId>,
    /// Policies in which the rule of a rollout gets other conditions.
    retargeted: BTreeSet<ObjectId>,
    /// The states of segments whose members were edited.
    edited: BTreeMap<ObjectId, CompiledChange>,
    /// Whether an action on a pending change made it.
    is_action: bool,
}

impl Decided {
    /// The written objects that the request may not have named.
    fn implied(&self) -> impl Iterator<Item = &ObjectId> {
        let objects = self.writes.iter().map(|write| &write.object);
        objects.filter(|object| {
            let kind = object.kind();
            self.is_action
                || matches!(kind, Kind::Policy | Kind::Token) && !self.index.contains_key(object)
                || matches!(
                    kind,
                    Kind::Experiment
                        | Kind::Pending
                        | Kind::KillSwitch
                        | Kind::Alert
                        | Kind::Pause
                        | Kind::Watermark
                        | Kind::AppliedFile
                        | Kind::Overlay
                        | Kind::PartialKillSwitch
                )
        })
    }

    /// The new values. `None` deletes.
    fn values(&self) -> BTreeMap<&ObjectId, Option<&str>> {
        let writes = self.writes.iter();
        writes
            .map(|write| (&write.object, write.value.as_deref()))
            .collect()
    }

    /// The value that an object has once these writes are made.
    fn value_after(&self, machine: &Machine, object: &ObjectId) -> Option<Arc<str>> {
        match self.writes.iter().find(|write| write.object == *object) {
            Some(write) => write.value.clone(),
            None => machine.object(object).map(|found| found.value.clone()),
        }
    }

    fn experiments(&self) -> impl Iterator<Item = &ObjectId> {
        self.writes
            .iter()
            .map(|write| &write.object)
            .filter(|object| object.kind() == Kind::Experiment)
    }

    /// The limits for compiling a state: they bound its policy when that is written here. A
    /// FlagConfig that is written was held against them before (`check_alone`).
    fn limits_of(&self, environment: &EnvironmentKey, key: &StateKey, limits: &Limits) -> Limits {
        let written = object_of(environment, key).is_some_and(|policy| {
            self.index.contains_key(&policy) && !self.switched.contains(&policy)
        });
        match written {
            true => Limits {
                variants_max: Limits::GREATEST.variants_max,
                variant_value_len_max: Limits::GREATEST.variant_value_len_max,
                ..*limits
            },
            false => Limits::GREATEST,
        }
    }

    /// What is answered once all of it is written at this version.
    fn results(&self, version: Version) -> Vec<WriteResult> {
        let written = self.writes.iter().zip(&self.previous);
        let written = written.map(|(write, previous)| WriteResult {
            object: write.object.clone(),
            version,
            previous: *previous,
        });
        self.unchanged.iter().cloned().chain(written).collect()
    }

    /// Bytes of values and compiled states.
    fn bytes(&self) -> usize {
        let values = self.writes.iter().filter_map(|write| write.value.as_ref());
        let states = self
            .compiled
            .iter()
            .filter_map(|change| change.state.as_ref());
        let values = values.map(|value| value.len());
        values.chain(states.map(|state| state.len())).sum()
    }

    fn at(&self, object: &ObjectId) -> u32 {
        self.index.get(object).copied().unwrap_or(0)
    }
}

/// What a change set is to write.
fn written(request: &Request) -> impl Iterator<Item = &ObjectId> {
    request.changes().map(|write| &write.object)
}

/// The definition of the flag with this object's key.
fn flag_of(machine: &Machine, object: &ObjectId) -> Result<Flag, Refusal> {
    let object = ObjectId::flag(object.key_arc());
    let found = machine.object(&object);
    let flag = found.and_then(|found| Flag::parse(&found.value).ok());
    flag.ok_or(Refusal::NotFound { object })
}
