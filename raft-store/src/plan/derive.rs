//! What follows from writes: which states they change, what those compile to, and who would be
//! left with a reference to nothing.
//!
//! Pure functions of the source configuration after the writes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{
    DEPTH_MAX, EnvironmentKey, EvaluationState, Extended, Fault, FlagConfig, FlagKey, Limits,
    References, SegmentKey, SegmentPolicy, StateKey, StateKind, TargetingPolicy, Version,
};

use super::partial_kill_switches;
use crate::machine::Machine;
use crate::model::command::{CompiledChange, Kind, ObjectId, Write};
use crate::model::level::Planted;
use crate::model::values::{Overlay, PartialKillSwitches, StoredValue};

/// A compile fault and the object it is in.
pub(super) enum StateFault {
    In(ObjectId, Vec<Fault>),
}

/// The states that these writes can change, each with the write that does.
pub(super) fn affected(
    before: &Machine,
    next: &Machine,
    writes: &[Write],
) -> Vec<(EnvironmentKey, StateKey, ObjectId)> {
    let mut found = BTreeMap::new();
    for write in writes {
        let Some(key) = state_key(&write.object) else {
            continue;
        };
        match write.object.environment() {
            Some(environment) => {
                found.insert((environment.clone(), key), write.object.clone());
                if write.object.kind() != Kind::Policy {
                    continue;
                }
                let prerequisites = partial_kill_switches::prerequisites_to_recompile(
                    [before, next],
                    environment,
                    &write.object,
                );
                for key in prerequisites.iter().filter_map(state_key) {
                    found
                        .entry((environment.clone(), key))
                        .or_insert_with(|| write.object.clone());
                }
            }
            None => {
                for environment in next.environments() {
                    let policy = ObjectId::policy(environment.clone(), write.object.key_arc());
                    if next.object(&policy).is_some() {
                        found
                            .entry((environment.clone(), key.clone()))
                            .or_insert_with(|| write.object.clone());
                    }
                }
            }
        }
    }
    // A disable of a flag that is off writes only its record. The state's version moves all the same, because
    // that is how a recovery learns of the kill switch from a relay.
    for Write { object, value, .. } in writes {
        if object.kind() == Kind::KillSwitch
            && value.is_some()
            && let Some(environment) = object.environment()
            && let Some(key) = state_key(&object.sibling(Kind::Policy))
        {
            found
                .entry((environment.clone(), key))
                .or_insert_with(|| object.clone());
        }
    }
    found
        .into_iter()
        .map(|((environment, key), cause)| (environment, key, cause))
        .collect()
}

/// Compiles one state from the source configuration of a machine, at the version `changed_at`. `None` when
/// there is nothing to compile. Used by every node to check itself (I4). Whatever the limits are
/// now, what was accepted under others is compiled: no setting goes beyond [`Limits::GREATEST`].
pub fn compile_one(
    machine: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    changed_at: Version,
) -> Result<Option<Extended<EvaluationState>>, String> {
    compile_state(machine, environment, key, changed_at, &Limits::GREATEST).map_err(
        |StateFault::In(object, faults)| {
            let faults: Vec<_> = faults.iter().map(ToString::to_string).collect();
            format!("{object}: {}", faults.join("; "))
        },
    )
}

/// Compiles a state for a write. A policy must also compile without its overlay, so that a rollback is always valid (R1).
///
/// The limits are for what people wrote. A switch changes nothing of that, and must work whatever it is.
pub(super) fn compile_checked(
    next: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    changed_at: Version,
    limits: &Limits,
    is_switch: bool,
) -> Result<Option<Extended<EvaluationState>>, StateFault> {
    let bare = Layers::default();
    if Layers::of(next, environment, key) == bare {
        return compile_under(next, environment, key, changed_at, limits, bare);
    }
    if !is_switch && !next.features().has(Planted::SkipsBareCheck) {
        compile_under(next, environment, key, changed_at, limits, bare)?;
    }
    compile_state(next, environment, key, changed_at, &Limits::GREATEST)
}

/// The texts of the objects that the compiler lays over a policy, in this order.
#[derive(Clone, Copy, Default, PartialEq)]
struct Layers<'a> {
    overlay: Option<&'a str>,
    partial_kill_switches: Option<&'a str>,
}

impl<'a> Layers<'a> {
    fn of(machine: &'a Machine, environment: &EnvironmentKey, key: &StateKey) -> Self {
        let Some(flag) = key.as_flag() else {
            return Self::default();
        };
        let text = |kind| {
            let object = ObjectId::unchecked(kind, Some(environment.clone()), flag.shared());
            machine.object(&object).map(|found| &*found.value)
        };
        Self {
            overlay: text(Kind::Overlay),
            partial_kill_switches: text(Kind::PartialKillSwitch),
        }
    }
}

fn compile_state(
    next: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    changed_at: Version,
    limits: &Limits,
) -> Result<Option<Extended<EvaluationState>>, StateFault> {
    let layers = Layers::of(next, environment, key);
    compile_under(next, environment, key, changed_at, limits, layers)
}

fn compile_under(
    next: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    changed_at: Version,
    limits: &Limits,
    layers: Layers<'_>,
) -> Result<Option<Extended<EvaluationState>>, StateFault> {
    let references = GroundReferences {
        machine: next,
        environment,
    };
    let Some(policy_id) = object_of(environment, key) else {
        return Ok(None);
    };
    let Some(policy_object) = next.object(&policy_id) else {
        return Ok(None);
    };
    let in_policy = |faults| StateFault::In(policy_id.clone(), faults);
    let state = match (key.as_flag(), key.as_segment()) {
        (Some(flag), _) => {
            let flag_id = ObjectId::flag(flag.shared());
            let Some(config_object) = next.object(&flag_id) else {
                return Ok(None);
            };
            let mut definition = Cow::Borrowed(&*config_object.value);
            let mut served = Cow::Borrowed(&*policy_object.value);
            if let Some(overlay) = layers.overlay {
                served = Overlay::served_text(&served, overlay)
                    .map_err(in_policy)?
                    .into();
            }
            if let Some(switches) = layers.partial_kill_switches {
                let switches = PartialKillSwitches::parse(switches).map_err(in_policy)?;
                let texts = [&*definition, &*served];
                let laid = partial_kill_switches::laid_over(next, &policy_id, &switches, texts);
                [definition, served] = laid.map_err(in_policy)?.map(Cow::Owned);
            }
            let config = Extended::<FlagConfig>::parse(&flag, &definition)
                .map_err(|faults| StateFault::In(flag_id, faults))?;
            let policy = Extended::<TargetingPolicy>::parse(&served).map_err(in_policy)?;
            let (config_at, policy_at) = (config_object.version, policy_object.version);
            policy.compile(
                &config,
                [config_at, policy_at, changed_at],
                &references,
                limits,
            )
        }
        (None, Some(segment)) => {
            let policy =
                Extended::<SegmentPolicy>::parse(&policy_object.value).map_err(in_policy)?;
            policy.compile(
                &segment,
                [policy_object.version, changed_at],
                &references,
                limits,
            )
        }
        (None, None) => return Ok(None),
    };
    state.map(Some).map_err(in_policy)
}

/// Answers the compiler's questions from source configuration.
struct GroundReferences<'a> {
    machine: &'a Machine,
    environment: &'a EnvironmentKey,
}

impl References for GroundReferences<'_> {
    fn segment_exists(&self, segment: &SegmentKey) -> bool {
        self.machine
            .object(&ObjectId::segment(
                self.environment.clone(),
                segment.shared(),
            ))
            .is_some()
    }

    fn flag_variants(&self, flag: &FlagKey) -> Option<Vec<String>> {
        let object = self.machine.object(&ObjectId::flag(flag.shared()))?;
        let config = Extended::<FlagConfig>::parse(flag, &object.value)
            .ok()?
            .base;
        Some(config.variants.into_keys().collect())
    }
}

/// Who still refers to what this write takes away.
pub(super) fn users_left(before: &Machine, next: &Machine, write: &Write) -> Vec<String> {
    let object = &write.object;
    let deleted = write.value.is_none();
    match (object.kind(), object.environment()) {
        (Kind::Environment, _) if deleted => {
            let Ok(environment) = EnvironmentKey::try_from(object.key()) else {
                return Vec::new();
            };
            let kinds = Kind::ALL.into_iter().rev();
            let inside = kinds.flat_map(|kind| next.objects(kind, Some(&environment), None));
            inside.map(|(id, _)| id.to_string()).collect()
        }
        (Kind::Metric, _) if deleted => super::phases::users_of_metric(next, object.key()),
        // Its users name its variants and nothing else of it. It may be large, and most have no users.
        (Kind::Flag, _)
            if !deleted && (!is_used(next, object) || keeps_variants(before, next, object)) =>
        {
            Vec::new()
        }
        (Kind::Flag, _) => {
            let mut users = Vec::new();
            for environment in next.environments() {
                let policy = ObjectId::policy(environment.clone(), object.key_arc());
                if deleted && next.object(&policy).is_some() {
                    users.push(policy.to_string());
                }
                users.extend(broken_users(next, environment, object, deleted));
            }
            users
        }
        (Kind::Overlay | Kind::PartialKillSwitch, _) => Vec::new(),
        (_, Some(environment)) if deleted => broken_users(next, environment, object, true),
        _ => Vec::new(),
    }
}

/// Whether any state in any environment uses a flag.
fn is_used(machine: &Machine, flag: &ObjectId) -> bool {
    let key = state_key(flag);
    key.is_some_and(|key| {
        let mut environments = machine.environments();
        environments.any(|environment| machine.users_of(environment, &key).next().is_some())
    })
}

/// Whether a flag has every variant that it had before.
fn keeps_variants(before: &Machine, next: &Machine, flag: &ObjectId) -> bool {
    let Ok(key) = FlagKey::try_from(flag.key()) else {
        return false;
    };
    let variants = |machine: &Machine| {
        let config = Extended::<FlagConfig>::parse(&key, &machine.object(flag)?.value)
            .ok()?
            .base;
        Some(config.variants)
    };
    let Some(had) = variants(before) else {
        return before.object(flag).is_none();
    };
    variants(next).is_some_and(|has| had.keys().all(|name| has.contains_key(name)))
}

/// The states in an environment that use this object and cannot go on doing so.
fn broken_users(
    next: &Machine,
    environment: &EnvironmentKey,
    object: &ObjectId,
    deleted: bool,
) -> Vec<String> {
    let Some(key) = state_key(object) else {
        return Vec::new();
    };
    let users = next.users_of(environment, &key).filter_map(|user| {
        if deleted {
            return Some(name_of(environment, user));
        }
        // The user is not what is written, so no limit that came after it speaks against it.
        match compile_state(next, environment, user, next.version(), &Limits::GREATEST) {
            Ok(_) => None,
            Err(StateFault::In(object, faults)) => {
                let why = faults.first().map(ToString::to_string).unwrap_or_default();
                Some(format!("{object}: {why}"))
            }
        }
    });
    users.collect()
}

fn state_key(object: &ObjectId) -> Option<StateKey> {
    match object.kind() {
        Kind::Flag | Kind::Policy | Kind::Overlay | Kind::PartialKillSwitch => {
            StateKey::new(StateKind::Flag, object.key()).ok()
        }
        Kind::Segment => StateKey::new(StateKind::Segment, object.key()).ok(),
        _ => None,
    }
}

/// The object that a state is compiled from. Layers and experiments have neither.
pub(super) fn object_of(environment: &EnvironmentKey, key: &StateKey) -> Option<ObjectId> {
    match key.kind() {
        StateKind::Flag => Some(ObjectId::policy(environment.clone(), key.shared())),
        StateKind::Segment => Some(ObjectId::segment(environment.clone(), key.shared())),
        StateKind::Layer | StateKind::Experiment => None,
    }
}

/// What people know a state by.
pub(super) fn name_of(environment: &EnvironmentKey, key: &StateKey) -> String {
    object_of(environment, key).map_or_else(|| key.to_string(), |object| object.to_string())
}

/// The longest chain below a state, in steps. The graph below is known to be acyclic and bounded.
pub(super) fn depth_below(key: &StateKey, uses: &dyn Fn(&StateKey) -> Vec<StateKey>) -> usize {
    let mut level = BTreeSet::from([key.clone()]);
    let mut depth = 0;
    while depth < DEPTH_MAX {
        level = level.iter().flat_map(uses).collect();
        if level.is_empty() {
            break;
        }
        depth += 1;
    }
    depth
}

/// A state more than `steps` above this one, if there is any.
pub(super) fn user_too_far_above(
    next: &Machine,
    change: &CompiledChange,
    steps: usize,
) -> Option<StateKey> {
    let mut level = BTreeSet::from([change.key.clone()]);
    for _ in 0..=steps {
        level = level
            .iter()
            .flat_map(|key| next.users_of(&change.environment, key).cloned())
            .collect();
        if level.is_empty() {
            return None;
        }
    }
    level.pop_first()
}
