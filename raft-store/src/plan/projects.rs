//! The rights of tokens with limited roles (I12).
//!
//! The leader checks them against the state that a request is applied to, so a concurrent move between projects is
//! either wholly before the request or wholly after it. A write needs its role in the project that its object has
//! before the change set, and in the one that it has afterwards.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Document, Policy, Rule};
use pennon_evaluator::{Token, TokenRole};
use serde::Deserialize;

use crate::machine::{Machine, project_in};
use crate::model::command::{Expected, Kind, ObjectId, Refusal};
use crate::model::request::{Operation, Request, RequestedWrite};
use crate::model::values::{AppliedFile, PendingAction, PendingChange, PendingOp, StoredValue};

/// The name of a project, or `None` for what belongs to none.
type Project = Option<String>;

/// A role that a token lacks.
pub(super) struct Missing {
    role: TokenRole,
    object: ObjectId,
    project: Project,
    /// `None` for what all environments share.
    environment: Option<String>,
}

impl Missing {
    /// Such as `the editor role for project checkout in production`.
    pub(super) fn role_words(&self) -> String {
        let role = match self.role {
            TokenRole::Approver => "approver",
            _ => "editor",
        };
        match (&self.project, &self.environment) {
            (Some(project), Some(name)) => {
                format!("the {role} role for project {project} in {name}")
            }
            (Some(project), None) => format!("the {role} role for project {project}"),
            (None, Some(name)) => format!("the {role} role for all projects in {name}"),
            (None, None) => format!("the {role} role for all projects and environments"),
        }
    }

    fn refusal(self, token: &Token) -> Refusal {
        let verb = match self.role {
            TokenRole::Approver => "approving a change of",
            _ => "changing",
        };
        let unassigned = match self.project {
            Some(_) => "",
            None => ", which is or would be in no project,",
        };
        let remedy = match self.role {
            TokenRole::Approver => {
                "; ask an approver of every affected project, or request each project's part separately"
            }
            _ => "",
        };
        let why = format!(
            "{}, but {verb} the {}{unassigned} needs {}{remedy}",
            token.describe_roles(),
            self.object,
            self.role_words()
        );
        // The refusal holds until the object that names the project changes.
        let about = match self.object.kind() {
            Kind::Policy => ObjectId::flag(self.object.key_arc()),
            _ => self.object,
        };
        Refusal::Forbidden(about, why)
    }
}

/// Checks a request against the limited roles of the token that it relies on. Nodes check all other tokens.
///
/// # Errors
/// [`Refusal::Forbidden`], which names the missing role and its project.
pub fn check_projects(machine: &Machine, request: &Request) -> Result<(), Refusal> {
    let relied = request.writes.iter().filter(|write| {
        write.operation == Operation::Rely
            && write.object.kind() == Kind::Token
            && write.expected == Expected::Present
    });
    let tokens = relied.filter_map(|write| machine.token(write.object.key()));
    for token in tokens.filter(|token| token.has_limited_roles()) {
        let rights = Rights::new(machine, token, request.changes());
        for write in request.changes() {
            let checked = rights.check_requested(write);
            checked.map_err(|missing| missing.refusal(token))?;
        }
    }
    Ok(())
}

/// Checks that a token may make the writes of a pending change.
pub(super) fn check_author(
    machine: &Machine,
    token: &Token,
    change: &PendingChange,
) -> Result<(), Box<Missing>> {
    let writes = writes_of(change);
    let rights = Rights::new(machine, token, writes.iter());
    writes.iter().try_for_each(|write| rights.check_edit(write))
}

/// Checks that a token may approve a pending change in each of these environments: for the guarded projects that it
/// affects there or, if there are none, for its own.
pub(super) fn check_approver(
    machine: &Machine,
    token: &Token,
    change: &PendingChange,
    environments: &[String],
) -> Result<(), Box<Missing>> {
    let writes = writes_of(change);
    let rights = Rights::new(machine, token, writes.iter());
    let mut environments = Vec::from_iter(environments.iter().map(|name| Some(&**name)));
    if environments.is_empty() {
        environments.push(None);
    }
    for environment in environments {
        let guarded = environment.map(|name| machine.guarded_projects(change, name));
        if let Some(guarded) = guarded.filter(|projects| !projects.is_empty()) {
            for (project, object) in guarded {
                let projects = BTreeSet::from([project]);
                rights.require(TokenRole::Approver, &object, &projects, environment)?;
            }
            continue;
        }
        for write in &writes {
            let projects = rights.projects(&write.object);
            rights.require(TokenRole::Approver, &write.object, &projects, environment)?;
        }
    }
    Ok(())
}

/// A role that a token lacks to approve a pending change, in words.
pub fn missing_approver_role(
    machine: &Machine,
    token: &Token,
    change: &PendingChange,
) -> Option<String> {
    let environments = machine.approver_environments(change);
    let missing = check_approver(machine, token, change, &environments).err()?;
    Some(missing.role_words())
}

/// The writes of a pending change, as far as they decide which projects it touches.
fn writes_of(change: &PendingChange) -> Vec<RequestedWrite> {
    let writes = change.writes.iter().filter_map(|write| {
        let operation = match write.op {
            PendingOp::Put => Operation::Put(write.value.to_string().into()),
            PendingOp::Delete => Operation::Delete,
            // The others keep the project of their object.
            _ => Operation::Enable(true),
        };
        Some(RequestedWrite::new(
            write.object()?,
            operation,
            Expected::Any,
        ))
    });
    writes.collect()
}

/// One token and one change set.
struct Rights<'a> {
    machine: &'a Machine,
    token: &'a Token,
    /// The values that the change set puts.
    puts: BTreeMap<&'a ObjectId, Vec<&'a str>>,
    /// The stored experiments by the key of their flag.
    experiments: OnceCell<BTreeMap<String, Vec<ObjectId>>>,
}

impl<'a> Rights<'a> {
    fn new(
        machine: &'a Machine,
        token: &'a Token,
        writes: impl Iterator<Item = &'a RequestedWrite>,
    ) -> Self {
        let mut puts = BTreeMap::<_, Vec<_>>::new();
        for write in writes {
            if let Operation::Put(text) = &write.operation {
                puts.entry(&write.object).or_default().push(&**text);
            }
        }
        Self {
            machine,
            token,
            puts,
            experiments: OnceCell::new(),
        }
    }

    fn check_requested(&self, write: &RequestedWrite) -> Result<(), Box<Missing>> {
        let object = &write.object;
        let is_on_call = |name: &str| self.token.is_on_call(name);
        match (&write.operation, object.kind()) {
            (Operation::Pending(action), _) => self.check_action(object, action),
            (Operation::Enable(false), Kind::Policy) | (Operation::DisableFor(_), _)
                if object
                    .environment()
                    .is_some_and(|key| is_on_call(key.as_str())) =>
            {
                Ok(())
            }
            // A sign-out. No write can change the roles of a token.
            (Operation::Put(_), Kind::Token)
                if self.token.is_sign_in() && object.key() == self.token.id.as_str() =>
            {
                Ok(())
            }
            // A record decides what its directory's next run does to the object.
            (_, Kind::AppliedFile) => {
                let object = AppliedFile::subject_or_self(object);
                self.check_edit(&RequestedWrite::new(
                    object,
                    Operation::Delete,
                    Expected::Any,
                ))
            }
            _ => self.check_edit(write),
        }
    }

    fn check_action(&self, id: &ObjectId, action: &PendingAction) -> Result<(), Box<Missing>> {
        let (machine, token) = (self.machine, self.token);
        if let PendingAction::Create(change) = action {
            return check_author(machine, token, change);
        }
        let stored = machine.object(id);
        // The planner refuses an action on what is missing or unreadable.
        let Some(change) = stored.and_then(|found| PendingChange::parse(&found.value).ok()) else {
            return Ok(());
        };
        let approves_in = |names: &[String]| check_approver(machine, token, &change, names);
        match action {
            PendingAction::Approve { .. } => approves_in(&machine.approver_environments(&change)),
            PendingAction::Cancel if approves_in(&change.environments).is_ok() => Ok(()),
            _ => check_author(machine, token, &change),
        }
    }

    fn check_edit(&self, write: &RequestedWrite) -> Result<(), Box<Missing>> {
        let object = &write.object;
        let value = match &write.operation {
            Operation::Put(text) => Some(&**text),
            _ => None,
        };
        let projects = self.projects(object);
        let own = object.environment().map(|key| key.as_str());
        self.require(TokenRole::Editor, object, &projects, own)?;
        for environment in self.machine.reached_by(object, value) {
            let environment = Some(environment.as_str());
            self.require(TokenRole::Editor, object, &projects, environment)?;
        }
        // Exposures under the key of another project's experiment would count in its results.
        for experiment in self.joined_experiments(object, value) {
            let projects = self.projects(&experiment);
            self.require(TokenRole::Editor, &experiment, &projects, own)?;
        }
        // The experiments of a deleted flag are in no project, and would join that of a new flag with its key.
        if object.kind() == Kind::Flag && self.machine.object(object).is_none() {
            for orphan in self.experiments_on(object.key()) {
                let environment = orphan.environment().map(|key| key.as_str());
                self.require(
                    TokenRole::Editor,
                    orphan,
                    &BTreeSet::from([None]),
                    environment,
                )?;
            }
        }
        Ok(())
    }

    fn experiments_on(&self, flag: &str) -> &[ObjectId] {
        let by_flag = self.experiments.get_or_init(|| {
            let mut by_flag = BTreeMap::<_, Vec<_>>::new();
            for environment in self.machine.environments() {
                for (id, stored) in self
                    .machine
                    .objects(Kind::Experiment, Some(environment), None)
                {
                    let flag = flag_of_experiment(&stored.value);
                    by_flag.entry(flag).or_default().push(id.clone());
                }
            }
            by_flag
        });
        by_flag.get(flag).map_or(&[], Vec::as_slice)
    }

    /// The stored experiments that a policy names for the first time.
    fn joined_experiments(&self, object: &ObjectId, value: Option<&str>) -> Vec<ObjectId> {
        let (Kind::Policy, Some(environment), Some(value)) =
            (object.kind(), object.environment(), value)
        else {
            return Vec::new();
        };
        let named = |text: &str| {
            let rules = Policy::parse(text).map_or(Vec::new(), |policy| policy.rules);
            let experiments = rules.iter().filter_map(Rule::experiment);
            BTreeSet::from_iter(experiments.map(|one| one.key.shared()))
        };
        let stored = self.machine.object(object);
        let known = stored.map(|found| named(&found.value)).unwrap_or_default();
        named(value)
            .difference(&known)
            .map(|key| ObjectId::experiment(environment.clone(), key.clone()))
            .filter(|experiment| self.machine.object(experiment).is_some())
            .collect()
    }

    /// The texts of an object before and after the change set.
    fn texts(&self, object: &ObjectId) -> impl Iterator<Item = &str> {
        let stored = self.machine.object(object).map(|found| &*found.value);
        let put = self.puts.get(object).into_iter().flatten().copied();
        stored.into_iter().chain(put)
    }

    /// The projects of an object before and after the change set.
    ///
    /// The policy of a flag that does not exist has none, so that the planner reports the missing flag.
    fn projects(&self, object: &ObjectId) -> BTreeSet<Project> {
        let of_flag = |key: &str| {
            let flag = ObjectId::flag(key);
            BTreeSet::from_iter(self.texts(&flag).map(project_in))
        };
        let or_unassigned = |projects: BTreeSet<Project>| match projects.is_empty() {
            true => BTreeSet::from([None]),
            false => projects,
        };
        match object.kind() {
            Kind::Flag
            | Kind::Policy
            | Kind::KillSwitch
            | Kind::Overlay
            | Kind::PartialKillSwitch => of_flag(object.key()),
            // An edit of members creates a missing segment without a project.
            Kind::Segment => or_unassigned(self.texts(object).map(project_in).collect()),
            Kind::Experiment => {
                let flags = self.texts(object).map(flag_of_experiment);
                or_unassigned(flags.flat_map(|key| or_unassigned(of_flag(&key))).collect())
            }
            _ => BTreeSet::from([None]),
        }
    }

    /// Requires a role for each project, in one environment or else in what all share.
    fn require(
        &self,
        role: TokenRole,
        object: &ObjectId,
        projects: &BTreeSet<Project>,
        environment: Option<&str>,
    ) -> Result<(), Box<Missing>> {
        let held = |project: Option<&str>| match environment {
            Some(name) => self.token.role_for(name, project),
            None => self.token.shared_role_for(project),
        };
        match projects
            .iter()
            .find(|one| held(one.as_deref()) < Some(role))
        {
            None => Ok(()),
            Some(project) => Err(Box::new(Missing {
                role,
                object: object.clone(),
                project: project.clone(),
                environment: environment.map(Into::into),
            })),
        }
    }
}

/// Empty if the text names none.
fn flag_of_experiment(text: &str) -> String {
    #[derive(Deserialize)]
    struct OnFlag {
        flag: String,
    }
    serde_json::from_str::<OnFlag>(text).map_or(String::new(), |read| read.flag)
}
