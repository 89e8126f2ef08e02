//! What is in a cluster, and what became of it since an export.
//!
//! What must hold: a value comes with the version that it has; what the history does not have any more is never taken for
//! something that did not happen.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_client::api::{Object, ops};
use pennon_editing::edits::files::{Applier, Past};
use pennon_editing::present::named;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::project_in;
use pennon_raft_store::values::KillSwitch;

use super::files::{Files, exported_kinds, object_of};
use crate::failure::{Exit, Failure};
use crate::output::warnings::Configuration;
use crate::remote::connection::{CliContext, decode};
use pennon_editing::compact::Compact;

/// Changes read at a time.
const PAGE: u32 = 50;

/// The source configuration of a cluster, but for its tokens.
pub(super) struct Cluster {
    pub(super) id: String,
    /// The version that the cluster had before it was read.
    pub(super) version: Version,
    pub(super) objects: BTreeMap<ObjectId, Held>,
    /// By policy.
    pub(super) kill_switches: BTreeMap<ObjectId, KillSwitch>,
}

/// What is at a place now.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) version: u64,
    pub(super) value: Compact,
}

impl Cluster {
    /// Reads it. What equals one of the `files` shares its memory.
    pub(super) async fn read(context: &CliContext, files: &Files) -> Result<Cluster, Failure> {
        let status = context.admin.cluster().await?;
        let mut cluster = Cluster {
            id: status.cluster_id,
            version: status.version,
            objects: BTreeMap::new(),
            kill_switches: BTreeMap::new(),
        };
        for spec in exported_kinds(false) {
            cluster.add(context, files, spec.kind, None).await?;
        }
        let environments = cluster.objects.keys();
        let environments = environments.filter(|object| object.kind() == Kind::Environment);
        // They came from a node, which has no other ones.
        let environments = environments.filter_map(|one| EnvironmentKey::try_from(one.key()).ok());
        for within in environments.collect::<Vec<_>>() {
            for spec in exported_kinds(true) {
                cluster
                    .add(context, files, spec.kind, Some(&within))
                    .await?;
            }
            let records = context
                .list(Kind::KillSwitch, Some(within.as_str()))
                .await?;
            for record in records.into_inner().items {
                cluster.kill_switches.insert(
                    ObjectId::policy(within.clone(), record.key),
                    decode(&record.value)?,
                );
            }
        }
        Ok(cluster)
    }

    /// Forgets the preview environments that have no files.
    pub(super) fn leave_out_previews(&mut self, files: &Files) {
        let previews = self.objects.iter().filter(|(object, held)| {
            object.kind() == Kind::Environment
                && held.value.value()["preview"] == true
                && !files.has_environment(object.key())
        });
        for name in Vec::from_iter(previews.map(|(object, _)| object.key_arc())) {
            self.objects.retain(|object, _| match object.kind() {
                Kind::Environment | Kind::Retention => object.key() != &*name,
                _ => object
                    .environment()
                    .is_none_or(|key| key.as_str() != &*name),
            });
        }
    }

    fn project_of(&self, object: &ObjectId) -> Option<String> {
        let owner = match object.kind() {
            Kind::Policy => object.sibling(Kind::Flag),
            Kind::Flag | Kind::Segment => object.clone(),
            _ => return None,
        };
        project_in(&self.objects.get(&owner)?.value)
    }

    /// Fails for a project that nothing has, which is probably mistyped.
    pub(super) fn check_projects(&self, names: &[String]) -> Result<(), Failure> {
        for name in names {
            let mut projects = self.objects.keys().filter_map(|one| self.project_of(one));
            if !projects.any(|project| project == *name) {
                let text = format!("no flag or segment has project {name}");
                return Err(Failure::new(Exit::NotFound, text));
            }
        }
        Ok(())
    }

    /// Forgets what has no file, and is in none of the directory's projects.
    pub(super) fn leave_out_other_projects(&mut self, files: &Files) {
        let projects = &files.exported.projects;
        if projects.is_empty() {
            return;
        }
        let others = self.objects.keys().filter(|object| {
            let is_wanted = self
                .project_of(object)
                .is_some_and(|name| projects.contains(&name));
            !is_wanted && !files.objects.contains_key(object)
        });
        for object in Vec::from_iter(others.cloned()) {
            self.objects.remove(&object);
        }
    }

    /// Writes the visibility into every definition, so that its file means the same in any cluster.
    pub(super) fn spell_out_visibility(&mut self) {
        for (object, held) in &mut self.objects {
            if object.kind() == Kind::Flag {
                let mut value = held.value.value();
                pennon_editing::visibility::spell_out(&mut value);
                held.value = value.into();
            }
        }
    }

    /// The version that a current file of an object names. Disabling a flag that is off raises it too.
    pub(super) fn file_version(&self, object: &ObjectId, held: &Held) -> u64 {
        let record = self.kill_switches.get(object);
        record.map_or(held.version, |record| record.version.max(held.version))
    }

    /// The values alone.
    pub(super) fn configuration(&self) -> Configuration {
        let objects = self.objects.iter();
        Configuration(
            objects
                .map(|(object, held)| (object.clone(), held.value.clone()))
                .collect(),
        )
    }

    pub(super) async fn add(
        &mut self,
        context: &CliContext,
        files: &Files,
        kind: Kind,
        environment: Option<&EnvironmentKey>,
    ) -> Result<(), Failure> {
        let visit = |one: Object| {
            let Some(object) = object_of(kind, environment, &one.key) else {
                return;
            };
            let (version, value) = (one.version.get(), Compact::of(&one.value));
            let (object, value) = match files.objects.get_key_value(&object) {
                Some((same, file)) if *file.value == *value => (same.clone(), file.value.clone()),
                _ => (object, value),
            };
            self.objects.insert(object, Held { version, value });
        };
        let within = environment.map(EnvironmentKey::as_str);
        context.each(kind, within, visit).await
    }
}

/// Reads what became of an object after the version of its file; all of it when it never had that one.
pub(super) async fn past_of(
    context: &CliContext,
    object: &ObjectId,
    since: u64,
    applier: Applier,
) -> Result<Past, Failure> {
    let mut past = Past::new(applier);
    let mut before: Option<String> = None;
    loop {
        let read = ops::ListHistory::new(&named(object)).limit(PAGE);
        let mut page = match context.call(read.before(before.as_deref())).await {
            Err(failure) if failure.exit() == Exit::NotFound => break,
            page => page?.into_inner(),
        };
        before = page.next.take();
        let was_disabled =
            Past::skips(&page, since) && was_disabled_at(context, object, since).await;
        if past.read(page, since, was_disabled) {
            return Ok(past);
        }
        if before.is_none() {
            break;
        }
    }
    past.is_whole = match past.reaches(since) {
        Some(reaches) => reaches,
        None => was_missing(context, object, since).await?,
    };
    Ok(past)
}

/// Whether a policy's kill switch was written at this version. If that is unknown, its file counts as a copy.
async fn was_disabled_at(context: &CliContext, object: &ObjectId, at: u64) -> bool {
    let (Kind::Policy, Some(at)) = (object.kind(), Version::new(at)) else {
        return false;
    };
    let get = ops::GetObjectAt::new(&named(&object.sibling(Kind::KillSwitch)), at);
    let found = context.call(get.wait(Duration::from_millis(1))).await;
    found.is_ok_and(|record| record.version == at)
}

/// Whether it is certain that an object was not there at a version.
async fn was_missing(context: &CliContext, object: &ObjectId, at: u64) -> Result<bool, Failure> {
    if at == 0 {
        return Ok(true);
    }
    let get = ops::GetObjectAt::new(&named(object), Version::new(at).unwrap_or(Version::MAX));
    match context.call(get.wait(Duration::from_millis(1))).await {
        Ok(_) => Ok(false),
        Err(failure) if failure.refusal().r#type == "/problems/not-retained" => Ok(false),
        // No object had a version yet that the cluster has not reached.
        Err(failure) if matches!(failure.exit(), Exit::NotFound | Exit::Stale) => Ok(true),
        Err(failure) => Err(failure),
    }
}
