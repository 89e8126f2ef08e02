//! A state machine with one flag in two environments, and the users' steps as the handlers and the CLI take them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_client::api;
use pennon_evaluator::document::{Document, Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Digest, EnvironmentKey, Snapshot, Subject};
use pennon_import::{Translation, Vendor};
use pennon_raft_store::codec;
use pennon_raft_store::command::{
    Batch, Change, ClusterId, Command, Expected, Kind, ObjectId, Origin, Outcome,
};
use pennon_raft_store::level::{FEATURE_LEVEL, Features, Planted};
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::{
    Author, Evidence, ExperimentConfig, PendingAction, PendingChange, PendingOp, PendingWrite,
    PhaseSums, Ramp, StoredValue,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Step;
use crate::caller::Caller;
use crate::edits::review::Editor;
use crate::edits::targeting::Edit;
use crate::edits::typed::PolicyEdits;
use crate::lifecycle;
use crate::managed::{self, Owner, Owners};
use crate::present::named;
use crate::removals::{Removal, removals};
use crate::retentions::{self, EventLimits};
use crate::warnings::consequences;
use crate::{lint, projects, splits, stored};

pub(super) const ENVIRONMENTS: [&str; 2] = ["staging", "production"];
pub(super) const COUNTRIES: [&str; 3] = ["DE", "FR", "US"];
pub(super) const FLAG: &str = "f";
pub(super) const CROWD: usize = 1_000;
pub(super) const DEFAULT_LIMITS: EventLimits = EventLimits {
    events: 20_000,
    days: 90,
};

/// The variant of each subject; `None` is the default in the code.
pub(super) type Results = BTreeMap<String, Option<String>>;

/// What the user was told about a step.
#[derive(Default)]
pub(super) struct Done {
    pub(super) review: Option<api::Preview>,
    pub(super) warnings: Vec<Warning>,
}

/// How a step is written.
#[derive(Clone)]
pub(super) enum Manner {
    Direct,
    Overriding,
    /// As a pending change, perhaps with a time.
    Deferred(Author, Option<u64>),
    /// As a pending change that waits for an approval.
    Requested(Author),
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) machine: Machine,
    pub(super) now_ms: u64,
    /// Who takes the steps.
    pub(super) caller: Caller,
    /// Whether reviews evaluate subjects.
    pub(super) has_test_subjects: bool,
    pub(super) manner: Manner,
    /// The environment in which a service reads the flag, through every application that has it.
    pub(super) reader: Option<&'static str>,
    /// Whether a lower retention would evict events.
    pub(super) has_events: bool,
    origin: Origin,
    index: u64,
    /// The vendor's form of the flag, if it came from one.
    imported: Option<Arc<Translation>>,
    /// The changes of each entry, with what they replaced.
    history: Vec<Arc<Vec<(Change, api::Replaced)>>>,
}

fn subjects() -> Vec<Subject> {
    let anonymous = (0..12).map(|n| Subject::new(format!("anonymous-{n}")));
    let located = COUNTRIES.into_iter().flat_map(|country| {
        (0..6).map(move |n| Subject::new(format!("{country}-{n}")).with("country", country))
    });
    anonymous.chain(located).collect()
}

pub(super) fn policy_id(environment: &str) -> ObjectId {
    ObjectId::policy(environment.parse().unwrap(), FLAG)
}

pub(super) fn write(object: ObjectId, operation: Operation) -> RequestedWrite {
    RequestedWrite::new(object, operation, Expected::Any)
}

pub(super) fn put(object: ObjectId, value: impl ToString) -> RequestedWrite {
    write(object, Operation::Put(value.to_string().into()))
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self::empty();
        world.apply(&Command::Raise(FEATURE_LEVEL));
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "server_only": false});
        let mut writes =
            Vec::from(ENVIRONMENTS.map(|key| put(ObjectId::environment_object(key), "{}")));
        writes.push(put(ObjectId::flag(FLAG), flag));
        writes.push(put(ObjectId::metric("m"), json!({"kind": "conversion"})));
        world.commit(writes).unwrap();
        world.history.clear();
        world
    }

    /// The world after a stored log, for objects that the planner no longer makes. Each line is an entry in hexadecimal.
    pub(super) fn replaying(log: &str) -> Self {
        let mut world = Self::empty();
        for line in log.lines() {
            let pairs = (0..line.len()).step_by(2).map(|at| &line[at..at + 2]);
            let bytes = Vec::from_iter(pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()));
            let before = world.machine.clone();
            let changes = world.apply_bytes(&bytes);
            if !changes.is_empty() {
                world.record(&before, changes);
            }
        }
        world.apply(&Command::Raise(FEATURE_LEVEL));
        world
    }

    fn empty() -> Self {
        Self {
            machine: Machine::new(ClusterId::new(1)),
            now_ms: 1_000,
            caller: Caller::Operator,
            has_test_subjects: true,
            manner: Manner::Direct,
            reader: None,
            has_events: false,
            origin: Origin::new("journey", None),
            index: 0,
            imported: None,
            history: Vec::new(),
        }
    }

    /// A world whose flag was imported into the first environment.
    pub(super) fn importing(vendor: Vendor, document: &Value) -> Self {
        let mut translation = vendor.read(&document.to_string(), &[], None).unwrap();
        translation.validate();
        let mut world = Self::new();
        world.imported = Some(Arc::new(translation));
        // A flag's salt is fixed at its creation.
        world
            .commit(vec![write(ObjectId::flag(FLAG), Operation::Delete)])
            .unwrap();
        world.import(policy_id(ENVIRONMENTS[0])).unwrap();
        world.history.clear();
        world
    }

    pub(super) fn with_planted(mut self, planted: Option<Planted>) -> Self {
        self.machine = self
            .machine
            .with_features(Features::THIS.with_planted(planted));
        self
    }

    /// The same with an admin token, and an environment that requires approval.
    pub(super) fn with_approvals(mut self, environment: &str, planted: Option<Planted>) -> Self {
        self = self.with_planted(planted);
        self.issue_token();
        let object = ObjectId::environment_object(environment);
        self.commit(vec![put(object, json!({"require_approval": true}))])
            .unwrap();
        self
    }

    /// The same with another policy.
    pub(super) fn with_policy(&self, environment: &str, policy: &Value) -> Option<Self> {
        let mut other = self.clone();
        other.manner = Manner::Overriding;
        other.commit(vec![put(policy_id(environment), policy)])?;
        Some(other)
    }

    /// Creates an admin token, and returns its holder.
    pub(super) fn issue_token(&mut self) -> String {
        let id: String = format!("{:08}", self.index)
            .bytes()
            .map(|digit| char::from(digit - b'0' + b'a'))
            .collect();
        let token = json!({"kind": "admin", "sha256": "0".repeat(64)});
        self.commit(vec![put(ObjectId::token(id.as_str()), token)])
            .unwrap();
        format!("token/{id}")
    }

    pub(super) fn revoke_token(&mut self, holder: &str) -> Option<Done> {
        let object = ObjectId::token(holder.strip_prefix("token/")?);
        self.commit(vec![write(object, Operation::Delete)])
    }

    /// All pending changes, also the finished ones.
    pub(super) fn changes(&self) -> BTreeMap<String, PendingChange> {
        let all = self.machine.objects(Kind::Pending, None, None);
        all.map(|(id, found)| (id.key().into(), serde_json::from_str(&found.value).unwrap()))
            .collect()
    }

    pub(super) fn act_on(&mut self, key: &str, action: PendingAction) -> Option<Done> {
        self.commit(vec![action.into_write(key, Expected::Any)])
    }

    pub(super) fn take_as(
        &mut self,
        manner: Manner,
        environment: &str,
        step: &Step,
    ) -> Option<Done> {
        self.manner = manner;
        let done = self.take(environment, step);
        self.manner = Manner::Direct;
        done
    }

    /// Commits with more facts in the origin.
    pub(super) fn commit_with(
        &mut self,
        writes: Vec<RequestedWrite>,
        mark: impl FnOnce(&mut Origin),
    ) -> Option<Done> {
        let plain = self.origin.clone();
        mark(&mut self.origin);
        let done = self.commit(writes);
        self.origin = plain;
        done
    }

    /// The changes of one version, with what they replaced.
    pub(super) fn changes_at(&self, version: u64) -> Vec<(Change, api::Replaced)> {
        let changes = self.history.iter().flat_map(|entry| entry.iter());
        changes
            .filter(|(change, _)| change.version.get() == version)
            .cloned()
            .collect()
    }

    /// The version that [`Step::Undo`] undoes.
    pub(super) fn version_before(&self, back: usize) -> Option<u64> {
        let (change, _) = self.history.iter().nth_back(back - 1)?.first()?;
        Some(change.version.get())
    }

    /// The changes of an object after a version, from the newest.
    pub(super) fn lines(&self, object: &ObjectId, since: u64) -> Vec<api::HistoryLine> {
        let changes = self.history.iter().rev().flat_map(|entry| entry.iter());
        let own =
            changes.filter(|(change, _)| change.object == *object && change.version.get() > since);
        own.map(|(change, before)| {
            build!(api::HistoryLine {
                version: change.version,
                previous_version: change.previous,
                origin: build!(api::Origin {
                    from_files: change.origin.from_files,
                    agreed: change.origin.agreed.clone()
                }),
                before: before.clone(),
                value: change
                    .value
                    .as_deref()
                    .map(|text| serde_json::from_str(text).unwrap())
            })
        })
        .collect()
    }

    pub(super) fn flag(&self) -> Flag {
        stored::document(&self.machine, &ObjectId::flag(FLAG)).unwrap()
    }

    pub(super) fn policy(&self, environment: &str) -> Option<Policy> {
        stored::served_policy(&self.machine, &policy_id(environment))
    }

    pub(super) fn rollout(&self, environment: &str) -> Option<Owner> {
        managed::rollout(&self.machine, &policy_id(environment))
    }

    /// The salts of the rules that a rollout or an experiment made, and that nothing here manages.
    pub(super) fn orphans(&self, environment: &str) -> Vec<Option<String>> {
        let stored = stored::policy(&self.machine, &policy_id(environment));
        let rules = stored.map(|policy| policy.rules).unwrap_or_default();
        let owners = Owners::of(&self.machine, &policy_id(environment), &rules);
        let orphans = rules.iter().filter(|rule| match owners.of_rule(rule) {
            Some(_) => Ramp::has_written(rule),
            None => Ramp::has_written(rule) || rule.experiment().is_some(),
        });
        orphans
            .map(|rule| rule.serve.rollout()?.bucketing.salt.clone())
            .collect()
    }

    pub(super) fn results(&self, environment: &str) -> Results {
        self.results_of(environment, FLAG)
    }

    pub(super) fn results_of(&self, environment: &str, flag: &str) -> Results {
        let compiled = self.machine.config_snapshot(&environment.parse().unwrap());
        let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
        let result = |subject: Subject| {
            let variant = snapshot.evaluate(flag, &subject).variant.map(Into::into);
            (subject.key().to_owned(), variant)
        };
        subjects().into_iter().map(result).collect()
    }

    /// The variants of a flag for [`CROWD`] subjects without attributes.
    pub(super) fn crowd(&self, environment: &str, flag: &str) -> Vec<Option<String>> {
        let compiled = self.machine.config_snapshot(&environment.parse().unwrap());
        let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
        let subjects = (0..CROWD).map(|n| Subject::new(format!("user-{n}")));
        subjects
            .map(|subject| snapshot.evaluate(flag, &subject).variant.map(Into::into))
            .collect()
    }

    /// Those of them that get a variant of the flag.
    pub(super) fn getting(&self, environment: &str, variant: &str) -> BTreeSet<usize> {
        let results = self.crowd(environment, FLAG).into_iter().enumerate();
        let found = results.filter(|(_, got)| got.as_deref() == Some(variant));
        found.map(|(n, _)| n).collect()
    }

    /// `None` if the step is refused.
    pub(super) fn take(&mut self, environment: &str, step: &Step) -> Option<Done> {
        let object = policy_id(environment);
        match step {
            Step::Create => {
                let rules = self.policy(environment)?.rules;
                let is_idle = Owners::of(&self.machine, &object, &rules).0.is_empty();
                is_idle.then(|| self.commit(vec![write(object, Operation::Delete)]))?
            }
            Step::Edit(edit) => self.edit(environment, edit.clone()),
            Step::GuardedRollout => {
                let ramp = json!({"steps": [10, 40, 100], "every_seconds": 60, "metric": "m"});
                self.start_rollout(&object, &ramp)
            }
            Step::Advance => self.act(environment, PendingAction::Apply(None)),
            Step::RollBack => self.act(environment, PendingAction::RollBack(Evidence::default())),
            Step::StartExperiment { traffic } => self.start_experiment(object, *traffic),
            Step::StopExperiment { ship } => self.stop_experiment(object, *ship),
            Step::Promote => {
                let edit = build!(api::PromoteEdit {
                    flag: FLAG.into(),
                    from: ENVIRONMENTS[usize::from(environment == ENVIRONMENTS[0])].into(),
                    to: environment.into()
                });
                self.save(self.editor().promote(&edit).ok()?)
            }
            Step::Import => self.import(object),
            Step::Undo(back) => {
                let changes = self.history.iter().nth_back(back - 1)?.to_vec();
                self.undo(changes)
            }
            Step::Switch(on) => self.commit(vec![write(object, Operation::Enable(*on))]),
            Step::Archive(archived) => {
                let mut flag = self.flag();
                let base = stored::value(&self.machine, &ObjectId::flag(FLAG));
                flag.archived = *archived;
                let value = flag.to_json_like(&base);
                self.save_draft(&ObjectId::flag(FLAG), base, value)
            }
        }
    }

    fn edit(&mut self, environment: &str, edit: Edit) -> Option<Done> {
        let edits = PolicyEdits {
            edits: vec![edit],
            notes: Vec::new(),
        };
        self.save(
            self.editor()
                .review_edits(&policy_id(environment), edits)
                .ok()?,
        )
    }

    /// As the handler does for a new pending change.
    fn with_placeholder(&self, mut write: PendingWrite) -> PendingWrite {
        let object = write.object().unwrap();
        if write.op != PendingOp::Delete && self.editor().is_placeholder(&object).unwrap() {
            write.placeholder = Some(self.machine.object(&object).unwrap().version.get());
        }
        write
    }

    pub(super) fn start_rollout(&mut self, object: &ObjectId, ramp: &Value) -> Option<Done> {
        let mut ramp = Ramp::parse(&ramp.to_string()).ok()?;
        splits::complete_rollout(&self.machine, object, &mut ramp);
        let change = build!(PendingChange {
            writes: vec![self.with_placeholder(PendingWrite::new(
                object,
                PendingOp::Rollout,
                Value::Null
            ))],
            rollout: Some(ramp)
        });
        self.commit(vec![
            PendingAction::Create(change.into()).into_write("new", Expected::Any),
        ])?;
        let key = format!("{}-{}", object.environment()?, self.machine.version());
        let apply = PendingAction::Apply(None).into_write(&key, Expected::Any);
        let mut done = self.commit(vec![apply]).unwrap();
        // Of the step's warnings, the response to the start has only these.
        done.warnings.retain(|one| one.code == "other-project");
        Some(done)
    }

    /// The scheduler's writes have no response, and so no warnings.
    pub(super) fn act(&mut self, environment: &str, action: PendingAction) -> Option<Done> {
        let Owner::Rollout { key, .. } = self.rollout(environment)? else {
            return None;
        };
        self.act_on(&key, action).map(|_| Done::default())
    }

    fn start_experiment(&mut self, object: ObjectId, traffic: f64) -> Option<Done> {
        let key = format!("x{}", self.index);
        let id = ObjectId::experiment(object.environment()?.clone(), key.as_str());
        let request = json!({"flag": FLAG, "control": "off", "metrics": ["m"]});
        let config = ExperimentConfig::parse(&request.to_string()).unwrap();
        let mut start = api::ExperimentStart::deserialize(&request).unwrap();
        start.traffic = Some(traffic);
        let mut edit = lifecycle::Edit::new(&self.machine, object.clone(), &key, &config);
        let is_placeholder = self.editor().is_placeholder(&object).unwrap();
        edit.start(&self.flag(), &start, is_placeholder).ok()?;
        let writes = vec![put(id, request), put(object, edit.text())];
        self.commit(writes)
    }

    fn stop_experiment(&mut self, object: ObjectId, ship: bool) -> Option<Done> {
        let policy = stored::served_policy(&self.machine, &object)?;
        let key = policy
            .rules
            .iter()
            .filter_map(Rule::experiment)
            .max_by_key(|one| one.key.as_str().starts_with('x'))?
            .key
            .to_string();
        let id = ObjectId::experiment(object.environment()?.clone(), key.as_str());
        let mut config = ExperimentConfig::parse(&self.machine.object(&id)?.value).unwrap();
        let mut edit = lifecycle::Edit::new(&self.machine, object.clone(), &key, &config);
        config.removed_rules = edit.stop().ok()?;
        if ship {
            edit.ship(&self.flag(), &config, "on").ok()?;
        }
        for phase in &mut config.phases {
            phase.sums.get_or_insert_with(PhaseSums::default);
        }
        let writes = vec![put(id, json!(config)), put(object, edit.text())];
        self.commit(writes)
    }

    /// An import replaces the whole policy, like any raw write.
    fn import(&mut self, object: ObjectId) -> Option<Done> {
        if let Some(translation) = self.imported.clone() {
            return self.commit(self.writes_of(&translation, object.environment()?));
        }
        let targeting = json!({"if": [{"==": [{"var": "country"}, "FR"]}, "on", null]});
        let flag = json!({"state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "off", "targeting": targeting});
        let translation = Vendor::Flagd
            .read(&json!({"flags": {FLAG: flag}}).to_string(), &[], None)
            .unwrap();
        let translated = translation.flags[FLAG].as_ref().unwrap();
        self.commit(vec![put(object, translated.policy.to_json())])
    }

    pub(super) fn writes_of(
        &self,
        translation: &Translation,
        to: &EnvironmentKey,
    ) -> Vec<RequestedWrite> {
        let mut writes = Vec::new();
        for (key, one) in &translation.segments {
            let segment = one.as_ref().unwrap().segment.to_json();
            writes.push(put(ObjectId::segment(to.clone(), key.as_str()), segment));
        }
        for (key, one) in &translation.flags {
            let one = one.as_ref().unwrap();
            let definition = ObjectId::flag(key.as_str());
            if self.machine.object(&definition).is_none() {
                writes.push(put(definition, one.flag.as_ref().unwrap().to_json()));
            }
            writes.push(put(
                ObjectId::policy(to.clone(), key.as_str()),
                one.policy.to_json(),
            ));
        }
        writes
    }

    pub(super) fn editor(&self) -> Editor {
        let history = self.history.clone();
        Editor {
            history: Box::new(move |object, version| {
                let mut changes = history
                    .iter()
                    .rev()
                    .flat_map(|entry| entry.iter())
                    .map(|(change, _)| change);
                Ok(changes
                    .find(|change| change.object == *object && change.version <= version)
                    .cloned())
            }),
            view: Arc::new(self.machine.clone()),
            caller: self.caller.clone(),
            now_ms: 0,
            deferral: Default::default(),
            subjects: if self.has_test_subjects {
                subjects()
            } else {
                Vec::new()
            },
            in_use: Vec::new(),
            work_left: 0.into(),
            loaded: Box::new(|_| None),
        }
    }

    /// Undoes the changes of one version, as the node does: again if a service reads what that removes.
    pub(super) fn undo(&mut self, changes: Vec<(Change, api::Replaced)>) -> Option<Done> {
        let version = changes.first()?.0.version.get();
        let edit = build!(api::UndoEdit { version });
        let mut editor = self.editor();
        let review = editor.undo(&edit, changes.clone()).ok()?;
        editor.in_use = self.in_use(&Self::writes_in(&review));
        if editor.in_use.is_empty() {
            return self.save(review);
        }
        self.save(editor.undo(&edit, changes).ok()?)
    }

    /// What these writes take from the service of [`Self::reader`].
    fn in_use(&self, writes: &[RequestedWrite]) -> Vec<Removal> {
        let Some(environment) = self.reader else {
            return Vec::new();
        };
        let mut found = removals(&self.machine, writes);
        found.retain(|one| one.is_protected && one.environment.as_str() == environment);
        found
    }

    /// Whether the node refuses these writes for what it knows of usage and of stored events.
    fn has_loss(&self, writes: &[RequestedWrite]) -> bool {
        let evicts = |write: &RequestedWrite| {
            let text = match &write.operation {
                Operation::Put(text) => Some(&**text),
                _ => None,
            };
            self.has_events
                && retentions::lowers(&self.machine, &write.object, text, DEFAULT_LIMITS)
        };
        !self.in_use(writes).is_empty() || writes.iter().any(evicts)
    }

    pub(super) fn save_draft(
        &mut self,
        object: &ObjectId,
        base: Value,
        value: Value,
    ) -> Option<Done> {
        let edit = build!(api::DraftEdit {
            object: named(object),
            base: Some(base),
            value: Some(value)
        });
        self.save(self.editor().draft(edit).ok()?)
    }

    fn writes_in(review: &api::Preview) -> Vec<RequestedWrite> {
        let writes = review.changes.iter().map(|change| {
            let name = api::ObjectName::deserialize(change).unwrap();
            let environment = name.environment.map(|key| key.parse().unwrap());
            let object = ObjectId::new(name.kind.parse().unwrap(), environment, &name.key).unwrap();
            let value = &change["value"];
            let action = |action: PendingAction| action.into_write(&name.key, Expected::Any);
            match change["op"].as_str().unwrap() {
                "put" => put(object, value),
                "delete" => write(object, Operation::Delete),
                "members" => write(
                    object,
                    Operation::Members(Deserialize::deserialize(value).unwrap()),
                ),
                "cancel" => action(PendingAction::Cancel),
                "spare" => action(PendingAction::Spare(
                    Deserialize::deserialize(value).unwrap(),
                )),
                other => panic!("unknown op {other}"),
            }
        });
        writes.collect()
    }

    /// Posts the change set of a review. The leader must accept it.
    pub(super) fn save(&mut self, review: api::Preview) -> Option<Done> {
        let writes = Self::writes_in(&review);
        if self.has_loss(&writes) {
            return None;
        }
        self.commit_with(writes, |origin| origin.base = review.base)
            .unwrap();
        Some(Done {
            warnings: review.warnings.clone(),
            review: Some(review),
        })
    }

    /// Plans and applies a change set, and returns the warnings of its response.
    pub(super) fn commit(&mut self, writes: Vec<RequestedWrite>) -> Option<Done> {
        self.commit_onto(writes, None)
    }

    /// The same for the change set of a restore.
    pub(super) fn restore(&mut self, writes: Vec<RequestedWrite>) -> Option<Done> {
        self.commit_onto(writes, Some(self.machine.digest()))
    }

    fn commit_onto(
        &mut self,
        mut writes: Vec<RequestedWrite>,
        onto: Option<Digest>,
    ) -> Option<Done> {
        if self.has_loss(&writes) {
            return None;
        }
        let deferred = match &self.manner {
            Manner::Deferred(author, at_ms) => Some((author, *at_ms)),
            Manner::Requested(author) => Some((author, None)),
            Manner::Direct | Manner::Overriding => None,
        };
        if let (Some((author, at_ms)), [_, ..]) = (deferred, &writes[..]) {
            let change = build!(PendingChange {
                authors: vec![author.clone()],
                writes: writes
                    .iter()
                    .map(|write| self.with_placeholder(PendingWrite::deferred(write)))
                    .collect(),
                needs_approval: matches!(self.manner, Manner::Requested(_)),
                at_ms
            });
            writes = vec![PendingAction::Create(change.into()).into_write("new", Expected::Any)];
        }
        let mut request = Request::new(writes, self.origin.clone());
        if self.caller.token().is_some() {
            request.writes.extend(self.caller.relies_on());
        }
        request.onto = onto;
        request.overrides_approval = matches!(self.manner, Manner::Overriding);
        let before = self.machine.clone();
        let items = match DraftBatch::on(&before).at(self.now_ms).plan(&request) {
            Planned::Batched(item, Outcome::Written { .. }) => vec![item],
            Planned::Answered(Outcome::Written { .. }) => return Some(Done::default()),
            _ => return None,
        };
        let base = before.version();
        let changes = self.apply(&Command::Batch(Batch {
            base,
            time_ms: self.now_ms,
            items,
        }));
        let objects = changes.iter().map(|change| &change.object);
        let mut warnings = consequences::interrupted(
            &self.machine,
            &Caller::Operator,
            before.next_version(),
            objects,
        );
        let written = changes.iter().map(|change| &change.object);
        warnings.extend(projects::dependents(&self.machine, &self.caller, written));
        for change in &changes {
            if let Some(value) = &change.value {
                warnings.extend(
                    lint::Write::over(&before, &change.object, value).warnings(&self.machine),
                );
            }
        }
        self.record(&before, changes);
        Some(Done {
            review: None,
            warnings,
        })
    }

    /// Adds the changes of one entry to the history.
    fn record(&mut self, before: &Machine, changes: Vec<Change>) {
        let mut recorded = Vec::new();
        for change in changes {
            let replaced = match stored::value(before, &change.object) {
                Value::Null => api::Replaced::Nothing,
                value => api::Replaced::Value(value),
            };
            recorded.push((change, replaced));
        }
        self.history.push(recorded.into());
    }

    fn apply(&mut self, command: &Command) -> Vec<Change> {
        self.apply_bytes(&codec::encode(COMMAND_FORMAT, command).unwrap())
    }

    fn apply_bytes(&mut self, bytes: &[u8]) -> Vec<Change> {
        self.index += 1;
        let id = LogId {
            term: 1,
            index: self.index,
        };
        self.machine.apply(id, Entry::Command(bytes)).changes
    }
}
