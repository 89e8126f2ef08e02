//! The planner of `sync` on a state machine, with the writes that the handlers and the CLI make of its plan.

use std::collections::BTreeMap;

use pennon_client::api::{Change, HistoryLine, HistoryPage, SyncPlan, SyncRequest};
use pennon_editing::caller::Caller;
use pennon_editing::edits::files::{Past, sync};
use pennon_editing::edits::review::{Deferral, Editor};
use pennon_editing::present::named;
use pennon_editing::retentions::EventLimits;
use pennon_editing::{movers, restore, stored};
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::codec;
use pennon_raft_store::command::{
    Batch, ClusterId, Command, Expected, Kind, ObjectId, Origin, Outcome, Refusal,
};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::{
    PendingAction, PendingChange, PendingOp, PendingWrite, Ramp, StoredValue,
};
use serde_json::{Value, json};

use super::laws::{Ended, Objects, Options, PROJECT, Renames, System};

pub(super) struct Memory {
    machine: Machine,
    index: u64,
    /// From the oldest.
    history: BTreeMap<ObjectId, Vec<HistoryLine>>,
    /// The pending change of the last run, and its origin.
    request: Option<(String, Origin)>,
    backup: Option<Machine>,
    has_records: bool,
    renames: Renames,
}

fn write(object: ObjectId, value: &Value) -> RequestedWrite {
    let operation = match value {
        Value::Null => Operation::Delete,
        value => Operation::Put(value.to_string().into()),
    };
    RequestedWrite::new(object, operation, Expected::Any)
}

fn id_of(name: &pennon_client::api::ObjectName) -> ObjectId {
    let environment = name.environment.as_ref().map(|key| key.parse().unwrap());
    ObjectId::new(name.kind.parse().unwrap(), environment, &name.key).unwrap()
}

fn from_files(directory: &str, plan: &SyncPlan) -> Origin {
    let mut origin = Origin::new("ci", None);
    origin.set_from_files(true);
    origin.directory = Some(directory.to_owned());
    origin.base = Some(plan.base.get());
    origin
}

fn by_hand() -> Origin {
    Origin::new("ada", None)
}

impl Memory {
    pub(super) fn new() -> Self {
        let mut memory = Self {
            machine: Machine::new(ClusterId::new(1)),
            index: 0,
            history: BTreeMap::new(),
            request: None,
            backup: None,
            has_records: true,
            renames: Renames::default(),
        };
        memory.apply(&Command::Raise(FEATURE_LEVEL));
        memory
    }

    pub(super) fn without_records() -> Self {
        Self {
            has_records: false,
            ..Self::new()
        }
    }

    fn apply(&mut self, command: &Command) {
        self.index += 1;
        let (before, bytes) = (
            self.machine.clone(),
            codec::encode(COMMAND_FORMAT, command).unwrap(),
        );
        let id = LogId {
            term: 1,
            index: self.index,
        };
        for change in self.machine.apply(id, Entry::Command(&bytes)).changes {
            let line = json!({
                "version": change.version, "previous_version": change.previous, "updated_at": "", "updated_by": "",
                "from_files": change.origin.from_files, "directory": change.origin.directory.clone(),
                "backup_version": change.origin.backup_version,
                "before": stored::value(&before, &change.object), "value": stored::value(&self.machine, &change.object),
            });
            self.history
                .entry(change.object)
                .or_default()
                .push(serde_json::from_value(line).unwrap());
        }
    }

    /// Whether it was accepted.
    fn commit(&mut self, request: &Request) -> bool {
        let (base, time_ms) = (self.machine.version(), 1_000);
        match DraftBatch::on(&self.machine).at(time_ms).plan(request) {
            Planned::Batched(item, Outcome::Written { .. }) => {
                self.apply(&Command::Batch(Batch {
                    base,
                    time_ms,
                    items: vec![item],
                }));
                true
            }
            other => matches!(other, Planned::Answered(Outcome::Written { .. })),
        }
    }

    /// The key of the new pending change.
    fn defer(&mut self, change: PendingChange, origin: &Origin) -> Option<String> {
        let create = PendingAction::Create(change.into()).into_write("new", Expected::Any);
        self.commit(&Request::new(vec![create], origin.clone()))
            .then_some(())?;
        let mut all = self.machine.unfinished();
        Some(
            all.find(|(_, change)| change.created() == self.version())?
                .0
                .to_string(),
        )
    }

    fn act(&mut self, key: &str, action: PendingAction, origin: &Origin) {
        assert!(self.commit(&Request::new(
            vec![action.into_write(key, Expected::Any)],
            origin.clone()
        )));
    }

    fn plan(&self, name: &str, files: &Objects, options: Options) -> SyncPlan {
        let files = files.iter().map(|(id, (version, value))| {
            let mut file = json!(named(id));
            (file["exported_version"], file["value"]) = (json!(version), value.clone());
            file
        });
        let (directory, was) = self.renames.names(name);
        let request = json!({
            "directory": directory, "was": was, "cluster": self.machine.cluster().to_string(), "files": Vec::from_iter(files),
            "prune": options.prunes, "project": options.has_project.then_some(PROJECT),
        });
        let request: SyncRequest = serde_json::from_value(request).unwrap();
        let read_past =
            |object: &ObjectId, since, applier| Ok(self.past(object, since, Past::new(applier)));
        let editor = Editor {
            view: self.machine.clone().into(),
            history: Box::new(|_, _| Ok(None)),
            caller: Caller::Operator,
            now_ms: 1_000,
            deferral: Deferral::default(),
            subjects: Vec::new(),
            work_left: movers::WORK_MAX.into(),
            loaded: Box::new(|_| None),
            in_use: Vec::new(),
        };
        let left = Default::default();
        let mut plan =
            sync::plan(&self.machine, &editor.caller, &request, &left, &read_past).unwrap();
        sync::add_disables(&editor, &request, &mut plan);
        plan
    }

    fn records(&self, changes: Option<&[Change]>) -> Vec<RequestedWrite> {
        let changes = changes.into_iter().flatten().filter(|_| self.has_records);
        changes
            .map(|one| write(id_of(&one.object), one.value.as_ref().unwrap_or_default()))
            .collect()
    }

    /// Whether `prod` would refuse these writes for lack of an approval, if it required one.
    fn lacks_approval(&self, writes: &[RequestedWrite], origin: &Origin) -> bool {
        let mut draft = DraftBatch::on(&self.machine);
        let gate = write(
            ObjectId::environment_object("prod"),
            &json!({"require_approval": true}),
        );
        draft.plan(&Request::new(vec![gate], by_hand()));
        let planned =
            DraftBatch::on(draft.machine()).plan(&Request::new(writes.to_vec(), origin.clone()));
        matches!(
            planned,
            Planned::Answered(Outcome::Refused {
                refusal: Refusal::ApprovalRequired(..),
                ..
            })
        )
    }

    fn apply_plan(&mut self, directory: &str, plan: &SyncPlan, options: Options) -> Ended {
        if !plan.conflicts.is_empty() {
            return Ended::Conflict;
        }
        let as_write =
            |name, value: &Option<Value>| write(id_of(name), value.as_ref().unwrap_or_default());
        let mut writes = Vec::from_iter(
            plan.objects
                .iter()
                .map(|one| as_write(&one.object, &one.after)),
        );
        let records = plan.records.iter().filter(|_| self.has_records);
        let (records, seeds): (Vec<_>, Vec<_>) = records
            .map(|one| as_write(&one.object, &one.value))
            .partition(|record| {
                let object =
                    pennon_raft_store::values::AppliedFile::subject_or_self(&record.object);
                writes.iter().any(|write| write.object == object)
            });
        let origin = from_files(directory, plan);
        if options.is_gated && self.lacks_approval(&writes, &origin) {
            return Ended::Held;
        }
        let is_accepted = if options.requests_approval && !writes.is_empty() {
            let change = PendingChange {
                writes: writes.iter().map(PendingWrite::deferred).collect(),
                applied_files: records.iter().map(PendingWrite::deferred).collect(),
                needs_approval: true,
                ..PendingChange::default()
            };
            self.request = self.defer(change, &origin).map(|key| (key, origin));
            self.request.is_some()
        } else {
            writes.extend(records);
            self.commit(&Request::new(writes, origin))
        };
        if !is_accepted {
            return Ended::Invalid;
        }
        assert!(self.commit(&Request::new(seeds, Origin::new("ci", None))));
        Ended::Written
    }

    fn past(&self, object: &ObjectId, since: u64, mut past: Past) -> Past {
        let mut page = HistoryPage::default();
        page.items = self
            .history
            .get(object)
            .into_iter()
            .flatten()
            .rev()
            .cloned()
            .collect();
        let mut disables = self.history.get(&object.sibling(match object.kind() {
            Kind::Policy => Kind::KillSwitch,
            kind => kind,
        }));
        let was_disabled = disables
            .take()
            .into_iter()
            .flatten()
            .any(|line| line.version.get() == since);
        if !past.read(page, since, was_disabled) {
            past.is_whole = past.reaches(since).unwrap_or(since == 0);
        }
        past
    }
}

impl System for Memory {
    fn objects(&self) -> Objects {
        let (prod, kill_switches) = ("prod".parse().unwrap(), self.kill_switches());
        let flags = self.machine.objects(Kind::Flag, None, None);
        let all = flags.chain(self.machine.objects(Kind::Policy, Some(&prod), None));
        all.map(|(id, found)| {
            let version = found
                .version
                .get()
                .max(kill_switches.get(id).copied().unwrap_or(0));
            (id.clone(), (version, stored::value(&self.machine, id)))
        })
        .collect()
    }

    fn kill_switches(&self) -> BTreeMap<ObjectId, u64> {
        let all = self.machine.all_objects();
        let records = all.filter(|(id, _)| id.kind() == Kind::KillSwitch);
        records
            .map(|(id, _)| id.sibling(Kind::Policy))
            .filter_map(|id| Some((id.clone(), self.machine.lasting_kill_switch(&id)?.version)))
            .collect()
    }

    fn version(&self) -> u64 {
        self.machine.version().get()
    }

    fn write(&mut self, values: Vec<(ObjectId, Value)>) {
        let writes = values
            .into_iter()
            .map(|(object, value)| write(object, &value));
        let mut origin = by_hand();
        origin.base = Some(self.version());
        assert!(self.commit(&Request::new(writes.collect(), origin)));
    }

    fn switch(&mut self, policy: &ObjectId, is_on: bool) {
        let switch = RequestedWrite::new(policy.clone(), Operation::Enable(is_on), Expected::Any);
        assert!(self.commit(&Request::new(vec![switch], by_hand())));
    }

    fn start_rollout(&mut self, policy: &ObjectId) {
        let mut change = PendingChange {
            writes: vec![PendingWrite::new(policy, PendingOp::Rollout, Value::Null)],
            ..PendingChange::default()
        };
        change.rollout =
            Ramp::parse(r#"{"steps": [10, 100], "every_seconds": 86400, "variant": "on"}"#).ok();
        assert!(change.rollout.is_some());
        if let Some(key) = self.defer(change, &by_hand()) {
            self.act(&key, PendingAction::Apply(None), &by_hand());
        }
    }

    fn sync(&mut self, name: &str, files: &Objects, options: Options) -> Ended {
        let (directory, _) = self.renames.names(name);
        let plan = self.plan(name, files, options);
        let ended = self.apply_plan(&directory, &plan, options);
        if ended == Ended::Written {
            return ended;
        }
        let mut writes = Vec::new();
        for name in plan.disables.iter().flatten() {
            let mut policy = stored::value(&self.machine, &id_of(name));
            policy["enabled"] = false.into();
            writes.push(write(id_of(name), &policy));
        }
        writes.extend(self.records(plan.disable_records.as_deref()));
        assert!(self.commit(&Request::new(writes, from_files(&directory, &plan))));
        let tried = self.records(self.plan(name, files, options).tried.as_deref());
        assert!(self.commit(&Request::new(tried, Origin::new("ci", None))));
        ended
    }

    fn rename(&mut self, name: &str) {
        self.renames.add(name);
    }

    fn approve(&mut self) {
        if let Some((key, origin)) = self.request.take() {
            self.act(
                &key,
                PendingAction::Approve {
                    id: "grace".into(),
                    is_override: false,
                },
                &by_hand(),
            );
            self.act(&key, PendingAction::Apply(None), &origin);
        }
    }

    fn export(&mut self, _: &str, files: &Objects) -> Objects {
        let mut objects = self.objects();
        objects.retain(|id, _| {
            files.is_empty() || files.contains_key(id) || self.machine.owners(id).is_empty()
        });
        objects
    }

    fn trim_history(&mut self) {
        // Harder than retention, which spares some values: only each object's current one stays.
        self.history.retain(|object, lines| {
            lines.drain(..lines.len() - 1);
            lines[0].before = pennon_client::api::Replaced::NotRetained;
            self.machine.object(object).is_some()
        });
    }

    fn back_up(&mut self) {
        self.backup = Some(self.machine.clone());
    }

    fn restore(&mut self) {
        let backup = self.backup.take().unwrap();
        let texts = |is_wanted: fn(Kind) -> bool| {
            let all = backup.all_objects().filter(|(id, _)| is_wanted(id.kind()));
            restore::Wanted::from_iter(all.map(|(id, found)| (id.clone(), found.value.clone())))
        };
        let backed_up = texts(|kind| !kind.is_operational());
        let mut wanted = backed_up.clone();
        let limits = EventLimits {
            events: 1_000_000,
            days: 90,
        };
        restore::adapt(&self.machine, &mut wanted, None, limits, &|_| None);
        let mut writes = Vec::from_iter(
            differences(&self.machine, &wanted)
                .iter()
                .map(Difference::to_write),
        );
        let records = texts(|kind| kind == Kind::AppliedFile);
        writes.extend(restore::applied_files(
            &self.machine,
            &records,
            &backed_up,
            &wanted,
        ));
        let mut request = Request::new(writes, by_hand());
        request.onto = Some(self.machine.digest());
        request.origin.backup_version = Some(backup.version().get());
        assert!(self.commit(&request));
    }
}
