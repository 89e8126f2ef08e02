//! The warnings about what a write does to projects. The leader enforces their rights.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::lint::Warning;
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind};
use pennon_raft_store::command::{ObjectId, ObjectKind};
use pennon_raft_store::machine::{Machine, project_in};
use pennon_raft_store::plan::{Operation, Rejection, Request, RequestedWrite, check_projects};

use crate::auth::Caller;
use crate::bookkeeping;

/// The maximum number of flags that one warning names.
const NAMED_MAX: usize = 5;

/// Refuses a request as the leader would for its projects, or else returns the warnings about them.
pub(crate) fn review(
    view: &Machine,
    caller: &Caller,
    mut request: Request,
) -> Result<Vec<Warning>, Rejection> {
    request.writes.extend(caller.relies_on(view));
    check_projects(view, &request)?; // I12
    let written = request
        .changes()
        .filter(|write| !bookkeeping::is_write(view, write));
    let mut warnings = dependents(view, caller, written.map(|write| &write.object));
    warnings.extend(request.changes().filter_map(|write| left(view, write)));
    Ok(warnings)
}

/// Names each other project with a flag that uses one of these objects, directly or not.
pub(crate) fn dependents<'a>(
    view: &Machine,
    caller: &Caller,
    written: impl IntoIterator<Item = &'a ObjectId>,
) -> Vec<Warning> {
    let mut by_project = BTreeMap::<Option<String>, BTreeMap<ObjectId, &ObjectId>>::new();
    for object in written {
        let mut users = Vec::new();
        for environment in view.served_by(object) {
            users.extend(users_of(view, &environment, object));
        }
        users.retain(|policy| caller.may_see(policy)); // I12
        if users.is_empty() {
            continue;
        }
        let own = view.project_of(object);
        for policy in users {
            let project = view.project_of(&policy);
            if project != own {
                let flags = by_project.entry(project).or_default();
                flags.entry(policy).or_insert(object);
            }
        }
    }
    let warnings = by_project.into_iter().map(|(project, flags)| {
        let mut uses = Vec::from_iter(flags.iter().take(NAMED_MAX).map(use_in_words));
        if flags.len() > NAMED_MAX {
            uses.push(format!("and {} more", flags.len() - NAMED_MAX));
        }
        let whom = project.map_or("flags without a project".into(), |name| {
            format!("project {name}")
        });
        let message = format!("this affects {whom}: {}", uses.join("; "));
        Warning::new("other-project", message)
    });
    warnings.collect()
}

fn use_in_words((policy, used): (&ObjectId, &&ObjectId)) -> String {
    let kind = match used.kind() {
        ObjectKind::Segment => "segment",
        _ => "prerequisite",
    };
    let environment = policy.environment().map_or("", |key| key.as_str());
    format!(
        "{} uses the {kind} {} in {environment}",
        policy.key(),
        used.key()
    )
}

/// The policies in an environment that depend on a flag, a policy or a segment.
fn users_of(view: &Machine, environment: &EnvironmentKey, object: &ObjectId) -> Vec<ObjectId> {
    let kind = match object.kind() {
        ObjectKind::Flag | ObjectKind::Policy => StateKind::Flag,
        ObjectKind::Segment => StateKind::Segment,
        _ => return Vec::new(),
    };
    let Ok(used) = StateKey::new(kind, object.key()) else {
        return Vec::new();
    };
    let mut users = BTreeSet::new();
    let mut unvisited = vec![&used];
    while let Some(next) = unvisited.pop() {
        let found = view.users_of(environment, next);
        unvisited.extend(found.filter(|user| users.insert(*user)));
    }
    let flags = users.into_iter().filter_map(StateKey::as_flag);
    flags
        .map(|flag| ObjectId::policy(environment.clone(), flag.shared()))
        .collect()
}

/// A value without the field `project` takes its object out of the project, which a replacement can do by mistake.
pub(crate) fn left(before: &Machine, write: &RequestedWrite) -> Option<Warning> {
    let object = &write.object;
    let (ObjectKind::Flag | ObjectKind::Segment, Operation::Put(text)) =
        (object.kind(), &write.operation)
    else {
        return None;
    };
    let project = before.project_of(object)?;
    let message =
        format!("the {object} leaves project {project}, whose editors can no longer change it");
    project_in(text)
        .is_none()
        .then(|| Warning::new("leaves-project", message))
}
