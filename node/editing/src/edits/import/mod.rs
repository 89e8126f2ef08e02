//! Plans an import: merges a vendor's translated flags into what a cluster or a directory has. Pure.
//!
//! - Each field is merged three ways, against the `record` of the last import. A local edit stays, and is reported.
//! - A flag that is off at the vendor is disabled, whatever else happens to it.
//! - Definitions are shared, so `definition` changes nothing that another environment uses.
//! - Objects of another `source` are left alone, and so is what would use them.

mod definition;
mod existing;
mod merge;
mod plan;
mod prefix;
mod prune;
mod record;
mod side_effects;
mod source;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Document, Flag, IMPORTED, Policy};
use pennon_evaluator::{EnvironmentKey, FlagKey, KeyError, ProjectError, check_project_name};
use pennon_import::{ReadError, Sdk, Translation, Vendor};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::plan::RuleShare;
use pennon_raft_store::values::KillSwitch;
use serde_json::{Value, json};

use self::existing::Elsewhere;
pub use self::existing::Existing;
pub(crate) use self::existing::named_variants;
use self::merge::SDKS;
use self::plan::Verdict;
pub use self::plan::{Plan, Status, Write};
use self::record::Record;
use crate::compact::Compact;
use crate::stored::variant_flag_key;

/// How many of an object's latest changes are searched for the last import.
pub const HISTORY_MAX: usize = 100;
const SOURCE_LEN_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct Options {
    pub vendor: Vendor,
    pub sdks: Vec<Sdk>,
    pub environment: EnvironmentKey,
    /// The vendor's environment, for a file that holds several.
    pub from_environment: Option<String>,
    /// The name of the vendor's project.
    pub source: Option<String>,
    pub prefix: Option<String>,
    /// The Pennon project of the flags and segments that it creates.
    pub project: Option<String>,
    pub force: bool,
    pub prune: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    File(#[from] ReadError),
    #[error("takes at most one generation, which must be one of {}", .0.name())]
    Sdks(Vendor),
    #[error(
        "must name your version of flagd, because each splits the subjects of {0} differently: \
         flagd-before-0.15, flagd-0.15-0.18 or flagd-0.19"
    )]
    Generation(String),
    #[error("must have 1 to {SOURCE_LEN_MAX} bytes and no control characters")]
    Source,
    #[error("must be the start of a key: {0}")]
    Prefix(KeyError),
    #[error(transparent)]
    Project(ProjectError),
}

impl ImportError {
    /// The option that is wrong, or `None` for the file.
    pub fn option(&self) -> Option<&'static str> {
        match self {
            Self::File(_) => None,
            Self::Sdks(_) | Self::Generation(_) => Some("sdk"),
            Self::Source => Some("source"),
            Self::Prefix(_) => Some("prefix"),
            Self::Project(_) => Some("project"),
        }
    }
}

impl Options {
    fn check(&self) -> Result<(), ImportError> {
        let generations = self
            .sdks
            .iter()
            .filter(|sdk| !matches!(sdk, Sdk::Python | Sdk::Node));
        match (self.vendor, &Vec::from_iter(generations)[..]) {
            (_, [])
            | (Vendor::Unleash, [Sdk::UnleashLegacy])
            | (Vendor::Flagd, [Sdk::FlagdV1 | Sdk::FlagdV2 | Sdk::FlagdV3]) => {}
            _ => return Err(ImportError::Sdks(self.vendor)),
        }
        if let Some(name) = &self.source
            && (name.is_empty() || name.len() > SOURCE_LEN_MAX || name.contains(char::is_control))
        {
            return Err(ImportError::Source);
        }
        if let Some(prefix) = &self.prefix {
            prefix.parse::<FlagKey>().map_err(ImportError::Prefix)?;
        }
        if let Some(project) = &self.project {
            check_project_name(project).map_err(ImportError::Project)?;
        }
        Ok(())
    }
}

/// The SDKs whose behaviour a translation follows, as a record has them. It is stored, so it must never change.
fn recorded_sdks<'a>(sdks: impl IntoIterator<Item = &'a Sdk>) -> Value {
    let names = sdks.into_iter().filter_map(|sdk| match sdk {
        Sdk::FlagdV1 => Some("flagd-v1"),
        Sdk::FlagdV2 => None,
        Sdk::FlagdV3 => Some("flagd-v3"),
        Sdk::UnleashLegacy => Some("unleash-legacy"),
        Sdk::Python => Some("python"),
        Sdk::Node => Some("node"),
    });
    json!(BTreeSet::from_iter(names))
}

/// A translated file, ready to be planned.
pub struct Import {
    options: Options,
    translation: Translation,
    /// `VENDOR/PROJECT`.
    source: String,
}

impl Import {
    pub fn read(text: &str, options: Options) -> Result<Self, ImportError> {
        options.check()?;
        let from = options.from_environment.as_deref();
        let mut translation = options.vendor.read(text, &options.sdks, from)?;
        if let Some(prefix) = &options.prefix {
            prefix::apply(&mut translation, prefix);
        }
        let source = source::name(&options);
        Ok(Self {
            options,
            translation,
            source,
        })
    }

    /// Reads the text again as the generation of flagd that its source was imported with, unless the options name one.
    /// Fails if a split then has none.
    pub fn with_generation(self, text: &str, existing: &Existing) -> Result<Self, ImportError> {
        let is_named = |generation| self.options.sdks.contains(generation);
        if self.options.vendor != Vendor::Flagd || Sdk::FLAGD_GENERATIONS.iter().any(is_named) {
            return Ok(self);
        }
        if let Some(generation) = self.recorded_generation(existing) {
            let mut options = self.options;
            options.sdks.push(generation);
            return Self::read(text, options);
        }
        let mut flags = self.translation.flags.iter();
        match flags.find(|(_, one)| one.as_ref().is_ok_and(|one| one.lacks_generation)) {
            Some((key, _)) => Err(ImportError::Generation(key.clone())),
            None => Ok(self),
        }
    }

    fn recorded_generation(&self, existing: &Existing) -> Option<Sdk> {
        let objects = existing.objects.iter();
        let mut policies = objects.filter(|(object, _)| object.kind() == Kind::Policy);
        policies.find_map(|(object, (_, value))| {
            let record = Record::read(object, value).filter(|one| one.source == self.source)?;
            let has_split = || Policy::from_json(value).is_ok_and(|one| one.rollouts().count() > 0);
            Sdk::FLAGD_GENERATIONS.into_iter().find(|generation| {
                let sdks = recorded_sdks(self.options.sdks.iter().chain([generation]));
                // A record cannot tell the second generation from none, and only a split had to have one.
                record.has(SDKS, &sdks) && (*generation != Sdk::FlagdV2 || has_split())
            })
        })
    }

    pub fn environment(&self) -> &EnvironmentKey {
        &self.options.environment
    }

    /// How the audit log's reason for the writes begins. It identifies imports that left no record.
    pub fn reason(&self) -> String {
        format!("imported from {}", self.options.vendor.name())
    }

    /// The same for the switches.
    pub fn switch_reason(&self) -> String {
        format!("turned off in {}", self.options.vendor.name())
    }

    /// What an import last wrote, given the reasons and values of an object's changes from the newest. Null is a deletion.
    pub fn last_imported<'a>(
        &self,
        changes: impl Iterator<Item = (&'a str, Value)>,
    ) -> Option<Value> {
        let mut was_switched = false;
        for (reason, mut value) in changes.take_while(|(_, value)| !value.is_null()) {
            // A switch keeps local edits, so only its `enabled` is the vendor's.
            was_switched |= reason.starts_with(&self.switch_reason());
            if reason.starts_with(&self.reason()) {
                if was_switched {
                    value["enabled"] = false.into();
                }
                return Some(value);
            }
        }
        None
    }

    pub fn plan(&mut self, existing: &Existing) -> Plan {
        self.translation.limits = existing.limits();
        self.translation.validate();
        let mut planner = Planner {
            import: self,
            existing,
            elsewhere: existing.elsewhere(self.environment()),
            switched: BTreeMap::new(),
            written: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            taken_over: BTreeSet::new(),
            notes: self.translation.notes.iter().cloned().collect(),
        };
        if planner.is_expected_project() {
            planner.switch_off();
            planner.merge();
            planner.hide_refused();
            planner.report_dropped();
            planner.report_retargeted();
            planner.report_pending();
        }
        let environment = ObjectId::environment_object(self.environment().shared());
        if existing.value(&environment).is_none() {
            planner.written.insert(environment, Some(json!({}).into()));
        }
        planner.finish()
    }

    fn policy(&self, key: &str) -> ObjectId {
        ObjectId::policy(self.environment().clone(), key)
    }

    fn segment(&self, key: &str) -> ObjectId {
        ObjectId::segment(self.environment().clone(), key)
    }

    fn tag(&self) -> String {
        format!("from-{}", self.options.vendor.name())
    }

    /// The flag for which the importer generated this flag or segment.
    fn parent<'a>(&self, object: &'a ObjectId) -> Option<&'a str> {
        let key = Some(object.key()).filter(|_| self.options.vendor == Vendor::Unleash)?;
        match object.kind() {
            Kind::Segment => Some(key.rsplit_once("/rollout-")?.0),
            _ => key.strip_suffix("/variant"),
        }
    }
}

/// A plan in the making.
struct Planner<'a> {
    import: &'a Import,
    existing: &'a Existing,
    elsewhere: BTreeMap<String, Elsewhere>,
    /// The policies after the switches.
    switched: BTreeMap<ObjectId, Value>,
    /// The objects after the other writes. `None` is deleted.
    written: BTreeMap<ObjectId, Option<Compact>>,
    verdicts: BTreeMap<ObjectId, Verdict>,
    /// The objects of others that `force` changes.
    taken_over: BTreeSet<ObjectId>,
    notes: Vec<String>,
}

impl Planner<'_> {
    /// An object as the plan so far leaves it.
    fn value(&self, object: &ObjectId) -> Option<Cow<'_, Value>> {
        match self.written.get(object) {
            Some(written) => Some(Cow::Owned(written.as_ref()?.value())),
            None => {
                let value = self.switched.get(object).or(self.existing.value(object));
                value.map(Cow::Borrowed)
            }
        }
    }

    /// The same, or null if there is none.
    fn value_or_null(&self, object: &ObjectId) -> Value {
        self.value(object).unwrap_or_default().into_owned()
    }

    /// The kill switch that the import must leave in place.
    fn kill_switch(&self, object: &ObjectId) -> Option<KillSwitch> {
        let record = self.existing.kill_switch(object)?;
        (object.kind() == Kind::Policy).then_some(record)
    }

    /// The project of a flag or segment that is created. What is generated for a flag joins that flag's project.
    fn project_of_new(&self, key: &str) -> Option<String> {
        let parent = key.rsplit_once('/').map(|(flag, _)| flag);
        let parent = parent
            .filter(|flag| key == variant_flag_key(flag) || RuleShare::is_generated(flag, key));
        let at_vendor = || {
            let translated = self.import.translation.flags.get(parent?)?.as_ref().ok()?;
            translated.flag.as_ref()?.project.clone()
        };
        match parent.and_then(|flag| self.existing.document::<Flag>(&ObjectId::flag(flag))) {
            Some(flag) => flag.project.or_else(at_vendor),
            None => self.import.options.project.clone().or_else(at_vendor),
        }
    }

    fn put(&mut self, object: ObjectId, mut value: Value, record: &record::Record) {
        // A new flag is as visible as at the vendor.
        if object.kind() == Kind::Flag && self.existing.value(&object).is_none() {
            crate::visibility::spell_out(&mut value);
        }
        if matches!(object.kind(), Kind::Flag | Kind::Segment)
            && self.existing.value(&object).is_none()
            && let Some(project) = self.project_of_new(object.key())
        {
            value["project"] = json!(project);
        }
        record.write(&mut value);
        self.written.remove(&object);
        if self.value(&object).as_deref() != Some(&value) {
            self.written.insert(object, Some(value.into()));
        }
    }

    /// The environment's policies and segments as the plan so far leaves them, each with what it uses.
    fn uses(&self) -> BTreeMap<ObjectId, Vec<ObjectId>> {
        let written = self
            .written
            .keys()
            .filter(|object| object.environment().is_some());
        let objects = self
            .existing
            .within(self.import.environment())
            .chain(written);
        let uses = |object: &ObjectId| {
            Some((
                object.clone(),
                existing::uses(object, &*self.value(object)?),
            ))
        };
        objects.filter_map(uses).collect()
    }

    fn finish(self) -> Plan {
        let mut users = BTreeMap::<ObjectId, Vec<ObjectId>>::new();
        for (user, uses) in self.uses() {
            for used in uses {
                users.entry(used).or_default().push(user.clone());
            }
        }
        let write = |(object, value): (ObjectId, Option<Compact>)| {
            let version = self
                .existing
                .objects
                .get(&object)
                .map(|(version, _)| *version);
            let deleted = self
                .existing
                .value(&object)
                .filter(|_| value.is_none())
                .map(Compact::of);
            Write {
                object,
                version: version.unwrap_or(0),
                is_new: version.is_none(),
                value,
                deleted,
            }
        };
        let switches = self
            .switched
            .into_iter()
            .map(|(object, value)| (object, Some(value.into())));
        let mut plan = Plan {
            unread: self.import.translation.unread.clone(),
            source: self.import.source.clone(),
            verdicts: self.verdicts,
            notes: self.notes,
            switches: switches.map(write).collect(),
            writes: self.written.into_iter().map(write).collect(),
            users,
        };
        plan.spread_differences(Some(Status::Held));
        plan
    }
}

/// Gives a value that replaces `current` the import record of `current`, so that the next import sees an edit as one.
pub fn keep_record(value: &mut Value, current: &Value) {
    let Some(fields) = value.as_object_mut() else {
        return;
    };
    match current.get(IMPORTED) {
        Some(record) => fields.insert(IMPORTED.into(), record.clone()),
        None => fields.shift_remove(IMPORTED),
    };
}
