//! Whose approval a write needs (I13).
//!
//! An environment guards all of its projects or some. A write needs the approval of each guarded project whose flags it
//! can change: the project that its object leaves or enters, and those whose flags depend on the object.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::EnvironmentKey;
use serde_json::Value;

use super::{Machine, project_in, selectors};
use crate::model::command::{Kind, ObjectId};
use crate::model::values::{PendingChange, PendingOp};

/// The name of a project, or `None` for what belongs to none.
type Project = Option<String>;

/// What an environment requires approval for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gate {
    /// Everything that it serves.
    Whole,
    /// The flags and segments of these projects, and what those use.
    Projects(BTreeSet<String>),
}

impl Gate {
    /// The fields of an environment that set it.
    pub const FIELDS: [&str; 2] = ["require_approval", "require_approval_for"];

    /// The gate that an environment's value sets, if any.
    pub fn of(settings: &Value) -> Option<Self> {
        if settings["require_approval"] == true {
            return Some(Self::Whole);
        }
        let names = settings["require_approval_for"].as_array()?;
        let names = BTreeSet::from_iter(names.iter().filter_map(Value::as_str).map(String::from));
        (!names.is_empty()).then_some(Self::Projects(names))
    }

    fn guards(&self, project: &Project) -> bool {
        match self {
            Self::Whole => true,
            Self::Projects(names) => project.as_ref().is_some_and(|name| names.contains(name)),
        }
    }
}

/// The gates of a cluster, as they apply to one change set.
pub struct Gates<'a> {
    machine: &'a Machine,
    /// By flag, the project that the change set gives it.
    assigned: BTreeMap<String, Project>,
}

impl<'a> Gates<'a> {
    /// `puts` are the values that the change set stores.
    pub fn new<'w>(
        machine: &'a Machine,
        puts: impl IntoIterator<Item = (&'w ObjectId, &'w str)>,
    ) -> Self {
        let flags = puts.into_iter().filter(|(id, _)| id.kind() == Kind::Flag);
        let assigned = flags.map(|(id, text)| (id.key().to_owned(), project_in(text)));
        Self {
            machine,
            assigned: assigned.collect(),
        }
    }

    /// For the writes of a pending change.
    pub fn of_pending(machine: &'a Machine, change: &PendingChange) -> Self {
        let mut assigned = BTreeMap::new();
        for write in change.writes.iter().filter(|one| one.op == PendingOp::Put) {
            if let Some(flag) = write.object().filter(|id| id.kind() == Kind::Flag) {
                let project = write.value["project"].as_str().map(String::from);
                assigned.insert(flag.key().to_owned(), project);
            }
        }
        Self { machine, assigned }
    }

    /// The environments that require approval for a write. `value` is what it stores, if that is known.
    pub fn environments(&self, object: &ObjectId, value: Option<&str>) -> Vec<String> {
        let mut reached = self.reached(object, value);
        reached.retain(
            |environment| match self.machine.gate(environment.as_str()) {
                None => false,
                // This spares the search for dependents.
                Some(Gate::Whole) => true,
                Some(gate) => !self.guarded(gate, environment, object, value).is_empty(),
            },
        );
        reached.iter().map(ToString::to_string).collect()
    }

    /// The projects for which an approver of a write needs the role in an environment. Empty if it needs no approval there.
    pub fn projects(
        &self,
        environment: &str,
        object: &ObjectId,
        value: Option<&str>,
    ) -> BTreeSet<Project> {
        let Some(gate) = self.machine.gate(environment) else {
            return BTreeSet::new();
        };
        let reached = self.reached(object, value);
        match reached.iter().find(|key| key.as_str() == environment) {
            Some(key) => self.guarded(gate, key, object, value),
            None => BTreeSet::new(),
        }
    }

    /// The environments whose gates have a say.
    fn reached(&self, object: &ObjectId, value: Option<&str>) -> Vec<EnvironmentKey> {
        let machine = self.machine;
        let mut reached = machine.reached_by(object, value);
        if object.kind() != Kind::Flag {
            return reached;
        }
        let before = machine.project_of(object);
        let after = self.assigned.get(object.key());
        if after.is_none_or(|after| *after == before) {
            return reached;
        }
        // Even without a policy, because the flag's first one would need no approval after the move.
        for environment in machine.environments() {
            let gate = machine.gate(environment.as_str());
            let is_left = gate.is_some_and(|gate| *gate != Gate::Whole && gate.guards(&before));
            if is_left && !reached.contains(environment) {
                reached.push(environment.clone());
            }
        }
        reached
    }

    fn guarded(
        &self,
        gate: &Gate,
        environment: &EnvironmentKey,
        object: &ObjectId,
        value: Option<&str>,
    ) -> BTreeSet<Project> {
        let machine = self.machine;
        let dependents = machine.dependents_of(environment, object).into_keys();
        let mut projects = BTreeSet::from_iter(dependents.flat_map(|one| self.of_flag(one.key())));
        match object.kind() {
            Kind::Flag | Kind::Policy | Kind::Overlay | Kind::PartialKillSwitch => {
                projects.extend(self.of_flag(object.key()));
            }
            Kind::Segment => {
                let own = [machine.project_of(object), value.and_then(project_in)];
                projects.extend(own.into_iter().filter(Option::is_some));
                // A shared segment is approved by those who use it, and only an unused one by nobody in particular.
                if projects.is_empty() {
                    projects.insert(None);
                }
            }
            Kind::Application if *gate != Gate::Whole => {
                for flag in self.reselected(environment, object, value) {
                    projects.extend(self.of_flag(flag));
                }
            }
            // The environment's settings and the limits concern every project.
            _ => return BTreeSet::from([None]),
        }
        projects.retain(|project| gate.guards(project));
        projects
    }

    /// The projects of a flag before and after the change set.
    fn of_flag(&self, key: &str) -> impl Iterator<Item = Project> + use<> {
        let stored = self.machine.object(&ObjectId::flag(key));
        let before = stored.map(|found| project_in(&found.value));
        before.into_iter().chain(self.assigned.get(key).cloned())
    }

    /// The flags of an environment that enter or leave an application with its new value, or with its deletion.
    fn reselected(
        &self,
        environment: &EnvironmentKey,
        application: &ObjectId,
        value: Option<&str>,
    ) -> Vec<&'a str> {
        let machine = self.machine;
        let stored = machine.object(application).map(|found| &*found.value);
        let [before, after] = [stored, value].map(|text| {
            let tags = selectors(text).into_iter();
            let flags = tags.filter_map(|tag| machine.tagged.get(tag.as_str()));
            BTreeSet::from_iter(flags.flatten())
        });
        let here = machine.compiled(environment);
        before
            .symmetric_difference(&after)
            .filter(|flag| here.is_some_and(|here| here.state(flag).is_some()))
            .map(|flag| flag.key())
            .collect()
    }
}

impl Machine {
    /// Where the approver of a change needs the role: in its environments that require approval of it, or else in all of them.
    pub fn approver_environments(&self, change: &PendingChange) -> Vec<String> {
        let mut gated = change.environments.clone();
        gated.retain(|name| match self.gate(name) {
            None => false,
            Some(Gate::Whole) => true,
            Some(Gate::Projects(_)) => !self.guarded_projects(change, name).is_empty(),
        });
        match gated.is_empty() {
            true => change.environments.clone(),
            false => gated,
        }
    }

    /// Whether a change in an environment would need an approval if the environment had this gate.
    pub fn would_guard(&self, gate: &Gate, environment: &str, change: &PendingChange) -> bool {
        let mut later = self.clone();
        later
            .releases
            .gates
            .insert(environment.into(), gate.clone());
        *gate == Gate::Whole || !later.guarded_projects(change, environment).is_empty()
    }

    /// The projects whose approval a change needs in an environment, each with an object that causes that.
    pub fn guarded_projects(
        &self,
        change: &PendingChange,
        environment: &str,
    ) -> BTreeMap<Project, ObjectId> {
        let gates = Gates::of_pending(self, change);
        let mut found = BTreeMap::new();
        for write in &change.writes {
            let Some(object) = write.object() else {
                continue;
            };
            let value = (write.op == PendingOp::Put).then(|| write.value.to_string());
            for project in gates.projects(environment, &object, value.as_deref()) {
                found.entry(project).or_insert_with(|| object.clone());
            }
        }
        found
    }
}
