//! What a machine derives for approvals and pending changes. Like all derived data, it is in no digest.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use pennon_evaluator::EnvironmentKey;
use serde_json::Value;

use super::Machine;
use crate::model::command::{ObjectId, ObjectKind};
use crate::model::values::{PendingChange, StoredValue};

#[derive(Clone, Debug, Default)]
pub(super) struct Releases {
    /// The environments that require approval.
    gated: OrdSet<Arc<str>>,
    /// The pending changes that are open or await a receipt.
    unfinished: OrdMap<Arc<str>, Arc<PendingChange>>,
    by_object: OrdSet<(ObjectId, Arc<str>)>,
    /// The length of their values.
    bytes: usize,
}

impl Releases {
    pub(super) fn note_environment(&mut self, id: &ObjectId, now: Option<&str>) {
        match now.and_then(|text| serde_json::from_str::<Value>(text).ok()) {
            Some(value) if value["require_approval"] == true => self.gated.insert(id.key_arc()),
            _ => self.gated.remove(id.key()),
        };
    }

    pub(super) fn note_pending(&mut self, id: &ObjectId, before: Option<&str>, now: Option<&str>) {
        if let Some(was) = self.unfinished.remove(id.key()) {
            self.bytes -= before.map_or(0, str::len);
            for object in was.objects() {
                self.by_object.remove(&(object, id.key_arc()));
            }
        }
        let parsed = now.and_then(|text| PendingChange::parse(text).ok());
        if let Some(change) =
            parsed.filter(|change| change.state.is_open() || change.awaits_receipt())
        {
            self.bytes += now.map_or(0, str::len);
            self.by_object
                .extend(change.objects().map(|object| (object, id.key_arc())));
            self.unfinished.insert(id.key_arc(), Arc::new(change));
        }
    }
}

impl Machine {
    /// Whether changes in an environment need an approval.
    pub fn requires_approval(&self, environment: &str) -> bool {
        self.releases.gated.contains(environment)
    }

    pub(crate) fn has_approvals(&self) -> bool {
        !self.releases.gated.is_empty()
    }

    /// The environments in which a write of this object can change what is served.
    pub fn served_by(&self, object: &ObjectId) -> Vec<EnvironmentKey> {
        let is_affected = |environment: &&EnvironmentKey| match object.kind() {
            ObjectKind::Policy | ObjectKind::Segment => object.environment() == Some(environment),
            ObjectKind::Environment => object.key() == environment.as_str(),
            ObjectKind::Flag => {
                let policy = ObjectId::policy((*environment).clone(), object.key_arc());
                self.object(&policy).is_some() || self.pending_on(&policy).next().is_some()
            }
            ObjectKind::Application => self.object(object).is_some(),
            _ => false,
        };
        self.environments().filter(is_affected).cloned().collect()
    }

    /// The pending changes that are open or await a receipt, by key.
    pub fn unfinished(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<PendingChange>)> {
        self.releases.unfinished.iter()
    }

    /// One of those.
    pub fn pending(&self, key: &str) -> Option<&Arc<PendingChange>> {
        self.releases.unfinished.get(key)
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.releases.bytes
    }

    /// The open pending changes that write an object.
    pub fn pending_on<'a>(
        &'a self,
        object: &'a ObjectId,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<PendingChange>)> {
        let keys = self
            .releases
            .by_object
            .range((object.clone(), Arc::<str>::from(""))..)
            .take_while(move |(found, _)| found == object);
        keys.filter_map(|(_, key)| Some((key, self.pending(key)?)))
            .filter(|(_, change)| change.state.is_open())
    }
}
