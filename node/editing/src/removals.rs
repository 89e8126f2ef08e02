//! The flags that a change set takes from the services that may read them. Pure: the node knows who does.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Document, Flag};
use pennon_evaluator::{EnvironmentKey, StateKey, StateKind};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::{Machine, selectors};
use pennon_raft_store::plan::{Operation, RequestedWrite};

use crate::lint::Objects;
use crate::stored::{self, document};

/// One flag that readers in one environment lose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub environment: EnvironmentKey,
    pub flag: String,
    pub cause: Cause,
    /// The object whose write has this effect.
    pub object: ObjectId,
    /// Whether a recent read refuses the write. Otherwise it is only a warning.
    pub is_protected: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Of the flag, or of its policy.
    Deletion,
    Archive,
    ChangeOfType,
    /// Only the clients of this application lose it.
    LeavesApplication {
        key: String,
        /// A snapshot keeps an untagged prerequisite, but a node evaluates only the tagged flags.
        stays_in_snapshots: bool,
    },
}

/// The new texts of the flags and applications that a change set writes. `None` deletes.
type Texts<'a> = BTreeMap<&'a ObjectId, Option<&'a str>>;

/// Whether an environment serves a flag. Otherwise its readers get their default.
pub fn is_served(view: &Machine, environment: &EnvironmentKey, flag: &str) -> bool {
    let policy = ObjectId::policy(environment.clone(), flag);
    view.object(&policy).is_some()
        && document::<Flag>(view, &ObjectId::flag(flag)).is_some_and(|flag| !flag.archived)
}

/// At most one for each environment, flag and application.
pub fn removals(view: &Machine, writes: &[RequestedWrite]) -> Vec<Removal> {
    let mut texts = Texts::new();
    for RequestedWrite {
        object, operation, ..
    } in writes
    {
        let text = match (object.kind(), operation) {
            _ if view.object(object).is_none() => continue,
            (Kind::Flag | Kind::Application, Operation::Put(text)) => Some(&**text),
            (_, Operation::Delete) => None,
            _ => continue,
        };
        texts.insert(object, text);
    }
    let mut found = BTreeMap::new();
    for (object, text) in &texts {
        let Some(cause) = retirement(view, object, *text) else {
            continue;
        };
        let is_reached = |key: &&EnvironmentKey| object.environment().is_none_or(|own| own == *key);
        for environment in view.environments().filter(is_reached) {
            let removal = removal(view, &texts, environment, object.key(), &cause, object);
            // What happens to the flag itself says more than the deletion of its policy.
            let place = (environment, object.key());
            if object.kind() == Kind::Flag || !found.contains_key(&place) {
                found.insert(place, removal);
            }
        }
    }
    let mut untagged = from_applications(view, &texts);
    untagged.retain(|one| !found.contains_key(&(&one.environment, &*one.flag)));
    found.into_values().chain(untagged).collect()
}

fn removal(
    view: &Machine,
    texts: &Texts<'_>,
    environment: &EnvironmentKey,
    flag: &str,
    cause: &Cause,
    object: &ObjectId,
) -> Removal {
    let settings = ObjectId::environment_object(environment.shared());
    let is_deleted = texts.get(&settings) == Some(&None);
    // A preview has no say in what all environments share.
    let is_overruled = object.is_shared() && view.is_preview(environment.as_str());
    Removal {
        environment: environment.clone(),
        flag: flag.into(),
        cause: cause.clone(),
        object: object.clone(),
        is_protected: !is_deleted && !is_overruled && is_served(view, environment, flag),
    }
}

/// How a write takes a flag from all of its readers.
fn retirement(view: &Machine, object: &ObjectId, text: Option<&str>) -> Option<Cause> {
    let text = match (object.kind(), text) {
        (Kind::Flag | Kind::Policy, None) => return Some(Cause::Deletion),
        (Kind::Flag, Some(text)) => text,
        _ => return None,
    };
    let stored = view.text(object)?;
    if stored::has_same_values(stored, text) {
        return None;
    }
    // The planner refuses a definition that cannot be read.
    let old = Flag::parse_stored(stored).ok()?;
    let new = Flag::parse(text).ok()?;
    if new.archived && !old.archived {
        return Some(Cause::Archive);
    }
    let is_retyped = (new.value_type, new.is_integer()) != (old.value_type, old.is_integer());
    is_retyped.then_some(Cause::ChangeOfType)
}

fn from_applications(view: &Machine, texts: &Texts<'_>) -> Vec<Removal> {
    let mut found = Vec::new();
    // Every write comes here, and a count would visit all objects.
    if view.objects(Kind::Application, None, None).next().is_none() {
        return found;
    }
    let tags_after =
        |object: &ObjectId| selectors(texts.get(object).copied().unwrap_or(view.text(object)));
    let loses_tag =
        |object: &ObjectId| !selectors(view.text(object)).is_subset(&tags_after(object));
    let edited = texts
        .iter()
        .filter(|(object, text)| object.kind() == Kind::Flag && text.is_some());
    let untagged = Vec::from_iter(edited.map(|(flag, _)| *flag).filter(|flag| loses_tag(flag)));
    for (application, _) in view.objects(Kind::Application, None, None) {
        let was_tagged = view.tagged_for(application.key());
        let is_narrowed = texts.contains_key(application) && loses_tag(application);
        let candidates = match is_narrowed {
            true => Vec::from_iter(view.objects(Kind::Flag, None, None).map(|(flag, _)| flag)),
            false => untagged.clone(),
        };
        let wanted = tags_after(application);
        let mut lost = BTreeMap::new();
        for flag in candidates.into_iter().filter(|flag| was_tagged(flag.key())) {
            if tags_after(flag).is_disjoint(&wanted) {
                let is_own_write = untagged.contains(&flag) && !is_narrowed;
                lost.insert(flag.key(), if is_own_write { flag } else { application });
            }
        }
        if lost.is_empty() {
            continue;
        }
        for environment in view.environments() {
            for (flag, object, stays_in_snapshots) in lost_in(view, environment, application, &lost)
            {
                let cause = Cause::LeavesApplication {
                    key: application.key().into(),
                    stays_in_snapshots,
                };
                found.push(removal(view, texts, environment, &flag, &cause, object));
            }
        }
    }
    found
}

/// The flags that lose their tag, and the prerequisites that only they need. Each has the object whose write causes
/// that, and whether another flag still needs it.
fn lost_in<'a>(
    view: &Machine,
    environment: &EnvironmentKey,
    application: &ObjectId,
    untagged: &BTreeMap<&str, &'a ObjectId>,
) -> Vec<(String, &'a ObjectId, bool)> {
    let was_tagged = view.tagged_for(application.key());
    let members = view
        .members(environment, application.key())
        .unwrap_or_default();
    let flags = Vec::from_iter(
        members
            .into_iter()
            .filter(|key| key.kind() == StateKind::Flag),
    );
    let needed_by =
        |keys: Vec<StateKey>| stored::reachable(keys, |key| stored::uses(view, environment, key));
    let still_tagged = flags
        .iter()
        .filter(|key| was_tagged(key.key()) && !untagged.contains_key(key.key()));
    let remaining = needed_by(still_tagged.cloned().collect());
    let mut lost = BTreeMap::new();
    for key in &flags {
        let Some(object) = untagged.get(key.key()) else {
            continue;
        };
        lost.insert(key.key().to_owned(), (*object, remaining.contains(key)));
        for needed in needed_by(vec![key.clone()]).difference(&remaining) {
            if needed.kind() == StateKind::Flag {
                lost.entry(needed.key().into()).or_insert((*object, false));
            }
        }
    }
    let lost = lost.into_iter();
    lost.map(|(flag, (object, stays))| (flag, object, stays))
        .collect()
}
