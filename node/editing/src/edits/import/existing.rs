//! What an import finds: the objects of a cluster or of a directory.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Document, Flag, Policy, Segment, Serve};
use pennon_evaluator::{EnvironmentKey, Limits, Setting};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{KillSwitch, PendingChange, Ramp};
use serde::Deserialize;
use serde_json::Value;

use super::record::Record;
use crate::managed::{Owner, Owners};
use crate::stored;

#[derive(Clone, Debug, Default)]
pub struct Existing {
    /// With their versions.
    pub objects: BTreeMap<ObjectId, (u64, Value)>,
    /// For [objects without a record](super::Import::unrecorded): what an import last wrote, if the history has it.
    pub last_imported: BTreeMap<ObjectId, Value>,
    /// The open pending changes, by key.
    pub pending: BTreeMap<String, PendingChange>,
}

/// How the environments that an import does not write use one flag.
#[derive(Debug, Default)]
pub(super) struct Elsewhere {
    /// Those that have a policy for it, or a prerequisite on it.
    pub(super) environments: BTreeSet<String>,
    /// The variants that must keep their names and values.
    pub(super) variants: BTreeSet<String>,
}

impl Existing {
    /// The objects that an import into this environment can depend on.
    pub fn of(view: &Machine, environment: &EnvironmentKey) -> Self {
        let mut existing = Self {
            pending: view
                .unfinished()
                .filter(|(_, change)| change.state.is_open())
                .map(|(key, change)| (key.to_string(), PendingChange::clone(change)))
                .collect(),
            ..Self::default()
        };
        for (object, found) in view.all_objects() {
            let is_here = object.environment() == Some(environment);
            let is_needed = match object.kind() {
                Kind::Flag | Kind::Policy | Kind::Environment | Kind::Setting => true,
                _ => is_here,
            };
            if is_needed {
                existing.objects.insert(
                    object.clone(),
                    (found.version.get(), stored::value(view, object)),
                );
            }
        }
        existing
    }

    pub(super) fn value(&self, object: &ObjectId) -> Option<&Value> {
        self.objects.get(object).map(|(_, value)| value)
    }

    pub(super) fn document<D: Document>(&self, object: &ObjectId) -> Option<D> {
        D::from_stored(self.value(object)?).ok()
    }

    pub(super) fn record(&self, object: &ObjectId) -> Option<Record> {
        Record::read(object, self.value(object)?)
    }

    pub(super) fn kill_switch(&self, policy: &ObjectId) -> Option<KillSwitch> {
        KillSwitch::deserialize(self.value(&policy.sibling(Kind::KillSwitch))?).ok()
    }

    pub(super) fn limits(&self) -> Limits {
        let setting = self.value(&ObjectId::setting(Setting::Limits.as_str()));
        setting.map_or(Limits::DEFAULT, |value| Limits::stored(&value.to_string()))
    }

    /// The policies and segments of an environment.
    pub(super) fn within<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a ObjectId> {
        self.objects.keys().filter(move |object| {
            object.environment() == Some(environment)
                && matches!(object.kind(), Kind::Policy | Kind::Segment)
        })
    }

    /// The running rollout of a policy, with its key.
    fn rollout(&self, policy: &ObjectId) -> Option<(&String, &Ramp)> {
        self.pending.iter().find_map(|(key, change)| {
            let ramp = change.started_rollout()?;
            let is_own = change.objects().any(|object| object == *policy);
            is_own.then_some((key, ramp))
        })
    }

    /// The rollout or experiment that manages a policy.
    pub(super) fn owner(&self, object: &ObjectId) -> Option<Owner> {
        if let Some((key, _)) = self.rollout(object) {
            return Some(Owner::Rollout { key: key.clone() });
        }
        let policy: Policy = self.document(object)?;
        let environment = object.environment()?;
        let experiments = policy.rules.iter().filter_map(|rule| {
            let id = ObjectId::experiment(environment.clone(), rule.experiment()?.key.as_str());
            let text = self.value(&id)?.to_string();
            Some((id, text))
        });
        let experiments = BTreeMap::from_iter(experiments);
        let text = |id: &ObjectId| experiments.get(id).map(String::as_str);
        Owners::find(object, &policy.rules, text)
            .0
            .into_iter()
            .next()
    }

    /// The variants that a policy names, or that the vendor had in its environment.
    pub(super) fn variants_of(&self, object: &ObjectId) -> BTreeSet<String> {
        let flag = self.document::<Flag>(&ObjectId::flag(object.key()));
        let (Some(flag), Some(policy)) = (flag, self.document::<Policy>(object)) else {
            return BTreeSet::new();
        };
        let mut names = self.record(object).unwrap_or_default().variants;
        names.insert(policy.off(&flag).into());
        names.extend(named_variants(policy));
        if let Some((_, ramp)) = self.rollout(object) {
            names.extend([ramp.variant.clone(), ramp.control.clone()]);
        }
        names
    }

    /// By flag key.
    pub(super) fn elsewhere(&self, except: &EnvironmentKey) -> BTreeMap<String, Elsewhere> {
        let mut all = BTreeMap::<String, Elsewhere>::new();
        let policies = self
            .objects
            .keys()
            .filter(|object| object.kind() == Kind::Policy);
        for object in policies {
            let Some(environment) = object.environment().filter(|one| *one != except) else {
                continue;
            };
            let mut add = |flag: &str, variants: BTreeSet<String>| {
                let uses = all.entry(flag.into()).or_default();
                uses.environments.insert(environment.to_string());
                uses.variants.extend(variants);
            };
            add(object.key(), self.variants_of(object));
            for one in self
                .document::<Policy>(object)
                .into_iter()
                .flat_map(|policy| policy.prerequisites)
            {
                add(one.flag.as_str(), one.variants.into_iter().collect());
            }
        }
        let waiting = self.pending.values().flat_map(|change| &change.writes);
        for write in waiting.filter(|write| write.environment.as_deref() != Some(except.as_str())) {
            if let (Some(environment), Ok(policy)) =
                (&write.environment, Policy::from_stored(&write.value))
            {
                let uses = all.entry(write.key.clone()).or_default();
                uses.environments.insert(environment.clone());
                let flag = self.document::<Flag>(&ObjectId::flag(write.key.as_str()));
                uses.variants.extend(flag.map(|flag| flag.off_variant));
                uses.variants.extend(named_variants(policy));
            }
        }
        all
    }
}

/// Visits each place where a policy names one of its flag's variants.
pub(super) fn visit_variants(policy: &mut Policy, mut visit: impl FnMut(&mut String)) {
    let serves = policy.rules.iter_mut().map(|rule| &mut rule.serve);
    for serve in serves.chain([&mut policy.default]) {
        if let Serve::Variant(name) = serve {
            visit(name);
        } else if let Serve::Rollout(rollout) = serve {
            let weights = rollout.weights.iter_mut().map(|one| &mut one.variant);
            weights.chain(&mut rollout.if_missing).for_each(&mut visit);
        }
    }
    let targets = policy.targets.iter_mut().map(|target| &mut target.variant);
    targets.chain(&mut policy.off_variant).for_each(visit);
}

pub(crate) fn named_variants(mut policy: Policy) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit_variants(&mut policy, |name| {
        names.insert(name.clone());
    });
    names
}

/// The segments and the policies of prerequisites that a policy or segment uses directly.
pub(super) fn uses(object: &ObjectId, value: &Value) -> Vec<ObjectId> {
    let Some(environment) = object.environment() else {
        return Vec::new();
    };
    let segment = |key: &str| ObjectId::segment(environment.clone(), key);
    if object.kind() == Kind::Segment {
        let parsed = Segment::from_stored(value);
        return parsed.unwrap_or_default().segments().map(segment).collect();
    }
    let Ok(policy) = Policy::from_stored(value) else {
        return Vec::new();
    };
    let flags = policy.prerequisites.iter();
    let flags = flags.map(|one| ObjectId::policy(environment.clone(), one.flag.as_str()));
    flags.chain(policy.segments().map(segment)).collect()
}
