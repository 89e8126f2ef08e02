//! The warnings about what a write does to projects. The leader enforces their rights.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, StateKey, StateKind};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::{Machine, project_in};
use pennon_raft_store::plan::{Operation, RequestedWrite};

use crate::caller::Caller;
use crate::present::words::some_of;

/// The maximum number of flags that one warning names.
const NAMED_MAX: usize = 5;

/// Names each other project with a flag that uses one of these objects, directly or not.
pub fn dependents<'a>(
    view: &Machine,
    caller: &Caller,
    written: impl IntoIterator<Item = &'a ObjectId>,
) -> Vec<Warning> {
    let mut by_project = BTreeMap::<Option<String>, BTreeMap<ObjectId, Use<'_>>>::new();
    for object in written {
        let mut users = Vec::new();
        for environment in view.served_by(object) {
            users.extend(users_of(view, &environment, object));
        }
        users.retain(|(policy, _)| caller.may_see(policy)); // I12
        if users.is_empty() {
            continue;
        }
        let own = view.project_of(object);
        for (policy, pending) in users {
            let project = view.project_of(&policy);
            if project != own {
                let flags = by_project.entry(project).or_default();
                let pending = pending.map(|key| match caller.may_see_pending(view, &key) {
                    true => format!("pending change {key}"),
                    false => "a pending change".into(), // I12
                });
                flags.entry(policy).or_insert(Use {
                    used: object,
                    pending,
                });
            }
        }
    }
    let warnings = by_project.into_iter().map(|(project, flags)| {
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for (policy, how) in &flags {
            let place = (policy.environment(), how);
            alike
                .entry(place)
                .or_default()
                .push(policy.key().to_owned());
        }
        let mut uses = Vec::from_iter(alike.iter().take(NAMED_MAX).map(
            |((environment, how), keys)| {
                use_in_words(keys, environment.map_or("", |key| key.as_str()), how)
            },
        ));
        if let more @ 1.. = alike.values().skip(NAMED_MAX).map(Vec::len).sum::<usize>() {
            uses.push(format!("and {more} more"));
        }
        let whom = project.map_or("flags without a project".into(), |name| {
            format!("project {name}")
        });
        let message = format!("this affects {whom}: {}", uses.join("; "));
        Code::OtherProject.warning(message)
    });
    warnings.collect()
}

/// What a policy depends on, and the pending change that will make it so.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Use<'a> {
    used: &'a ObjectId,
    pending: Option<String>,
}

fn use_in_words(flags: &[String], environment: &str, Use { used, pending }: &Use<'_>) -> String {
    let kind = match used.kind() {
        Kind::Segment => "segment",
        _ => "prerequisite",
    };
    let verb = if flags.len() == 1 { "uses" } else { "use" };
    let (flag, used) = (some_of(flags, NAMED_MAX), used.key());
    match pending {
        None => format!("{flag} {verb} the {kind} {used} in {environment}"),
        Some(pending) => {
            format!("{flag} will use the {kind} {used} in {environment} after {pending}")
        }
    }
}

/// Whether any policy depends on an object, now or after a pending change.
pub fn is_used(view: &Machine, object: &ObjectId) -> bool {
    let mut environments = view.served_by(object).into_iter();
    environments.any(|environment| !users_of(view, &environment, object).is_empty())
}

/// The policies in an environment that depend on a flag, a policy or a segment, directly or not. Those that do so only
/// after a pending change have its key.
pub(crate) fn users_of(
    view: &Machine,
    environment: &EnvironmentKey,
    object: &ObjectId,
) -> BTreeMap<ObjectId, Option<Arc<str>>> {
    let of_state = |state: &StateKey| match state.kind() {
        StateKind::Flag => ObjectId::policy(environment.clone(), state.shared()),
        _ => ObjectId::segment(environment.clone(), state.shared()),
    };
    let used = match object.kind() {
        Kind::Flag => ObjectId::policy(environment.clone(), object.key_arc()),
        Kind::Policy | Kind::Segment => object.clone(),
        Kind::Overlay | Kind::PartialKillSwitch => object.sibling(Kind::Policy),
        _ => return BTreeMap::new(),
    };
    let mut users = BTreeMap::new();
    // Stored dependencies go to the front, so that all of them are found before any that is only pending.
    let mut unvisited = VecDeque::from([(used, None)]);
    while let Some((used, pending)) = unvisited.pop_front() {
        if users.contains_key(&used) {
            continue;
        }
        let kind = match used.kind() {
            Kind::Policy => StateKind::Flag,
            _ => StateKind::Segment,
        };
        if let Ok(state) = StateKey::new(kind, used.key()) {
            for user in view.users_of(environment, &state) {
                unvisited.push_front((of_state(user), pending.clone()));
            }
        }
        let future = view.future_users_of(&used);
        unvisited.extend(future.map(|(user, key)| (user.clone(), Some(key.clone()))));
        users.insert(used, pending);
    }
    let is_start = |user: &ObjectId| object.kind() != Kind::Segment && user.key() == object.key();
    users.retain(|user, _| user.kind() == Kind::Policy && !is_start(user));
    users
}

/// A value without the field `project` takes its object out of the project, which a replacement can do by mistake.
pub fn left(before: &Machine, write: &RequestedWrite) -> Option<Warning> {
    let object = &write.object;
    let (Kind::Flag | Kind::Segment, Operation::Put(text)) = (object.kind(), &write.operation)
    else {
        return None;
    };
    let project = before.project_of(object)?;
    let message =
        format!("the {object} leaves project {project}, whose editors can no longer change it");
    project_in(text)
        .is_none()
        .then(|| Code::LeavesProject.warning(message))
}
