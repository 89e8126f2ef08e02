//! Which objects belong to the project that is imported, and what was last imported into them.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Document, Flag, IMPORTED, Policy, Segment};
use pennon_import::Vendor;
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Value, json};

use super::merge::{POLICY_FIELDS, SEGMENT_FIELDS};
use super::plan::{Status, Verdict};
use super::record::{Record, variant_field};
use super::{Existing, Import, Options, Planner};
use crate::edits::list;

/// The project of an import that names none.
const DEFAULT: &str = "default";

pub(super) fn name(options: &Options) -> String {
    let project = options.source.as_ref().or(options.prefix.as_ref());
    format!(
        "{}/{}",
        options.vendor.name(),
        project.map_or(DEFAULT, String::as_str)
    )
}

pub(super) enum Origin {
    Absent,
    ThisSource,
    /// Imported from this vendor without a record, which stored objects can lack.
    Unrecorded,
    OtherSource(String),
    Local,
}

impl Import {
    /// The objects whose history is needed for [`Existing::last_imported`].
    pub fn unrecorded(&self, existing: &Existing) -> Vec<ObjectId> {
        let mut objects = Vec::new();
        for object in existing.within(self.environment()) {
            let definition = ObjectId::flag(object.key());
            if object.kind() == Kind::Segment {
                let is_generated =
                    self.parent(object).is_some() || object.key().starts_with("unleash-");
                if is_generated || self.translation.segments.contains_key(object.key()) {
                    objects.push(object.clone());
                }
            } else if self.is_tagged(existing, &definition) {
                objects.push(object.clone());
                if !self.translation.flags.contains_key(object.key()) {
                    objects.push(definition);
                }
            }
        }
        let definitions = self
            .translation
            .flags
            .keys()
            .map(|key| ObjectId::flag(key.as_str()));
        objects.extend(definitions.filter(|object| self.is_tagged(existing, object)));
        objects.retain(|object| existing.record(object).is_none());
        objects
    }

    fn is_default_project(&self) -> bool {
        let project = self.source.split_once('/').map(|(_, project)| project);
        project == Some(DEFAULT)
    }

    fn is_tagged(&self, existing: &Existing, definition: &ObjectId) -> bool {
        existing
            .value(definition)
            .is_some_and(|flag| list(&flag["tags"]).contains(&self.tag().into()))
    }
}

impl Planner<'_> {
    /// The object's own record, or the one that it had before an edit removed it.
    fn record(&self, object: &ObjectId) -> Option<Record> {
        let former = || Record::read(object, self.existing.last_imported.get(object)?);
        Record::read(object, &*self.value(object)?).or_else(former)
    }

    pub(super) fn origin(&self, object: &ObjectId) -> Origin {
        let existing = self.existing;
        let Some(value) = existing.value(object) else {
            return Origin::Absent;
        };
        match (self.record(object), object.kind()) {
            (Some(record), _) if record.source == self.import.source => Origin::ThisSource,
            (Some(record), _) => Origin::OtherSource(record.source),
            (None, Kind::Policy) => match self.origin(&ObjectId::flag(object.key())) {
                Origin::Absent => Origin::Local,
                of_definition => of_definition,
            },
            // A copy of an imported flag has its tag, and a record that is not its own.
            (None, _) if value.get(IMPORTED).is_some() => Origin::Local,
            (None, Kind::Flag) if self.import.is_tagged(existing, object) => Origin::Unrecorded,
            (None, _) if existing.last_imported.contains_key(object) => Origin::Unrecorded,
            (None, _) => Origin::Local,
        }
    }

    /// Whether this project has the object, if the file is to be believed. Without a record, an object belongs to the
    /// first project whose file has it.
    pub(super) fn is_imported(&self, object: &ObjectId) -> bool {
        matches!(self.origin(object), Origin::ThisSource | Origin::Unrecorded)
    }

    /// The policies and segments that this project had and the file lacks.
    pub(super) fn missing(&self) -> Vec<ObjectId> {
        let import = self.import;
        let is_default = import.is_default_project();
        let is_own = |object: &&ObjectId| match self.origin(object) {
            Origin::ThisSource => true,
            Origin::Unrecorded => is_default,
            _ => false,
        };
        let absent = self
            .existing
            .within(import.environment())
            .filter(|object| !self.is_in_file(object));
        absent.filter(is_own).cloned().collect()
    }

    /// Whether some flags without a record are not this project's, so that others may not be either.
    pub(super) fn has_unrecorded_project(&self) -> bool {
        let is_unclaimed = |object: &ObjectId| {
            object.kind() == Kind::Policy
                && !self.is_in_file(object)
                && matches!(self.origin(object), Origin::Unrecorded)
        };
        let mut objects = self.existing.within(self.import.environment());
        !self.import.is_default_project() && objects.any(is_unclaimed)
    }

    pub(super) fn is_in_file(&self, object: &ObjectId) -> bool {
        match object.kind() {
            Kind::Segment => self.import.translation.segments.contains_key(object.key()),
            _ => self.import.translation.flags.contains_key(object.key()),
        }
    }

    /// What was last imported into an object. A field that it does not know counts as edited.
    pub(super) fn base(&self, object: &ObjectId) -> Record {
        if let Some(record) = self
            .record(object)
            .filter(|record| record.source == self.import.source)
        {
            return record;
        }
        let mut record = Record::new(&self.import.source, object);
        let Some(value) = self.existing.last_imported.get(object) else {
            return record;
        };
        let mut set = |names: &[&str], document: Value| {
            names
                .iter()
                .for_each(|name| record.set(name, &document[*name]));
        };
        if let Ok(policy) = Policy::from_stored(value) {
            set(&["enabled"], policy.to_json());
            set(&POLICY_FIELDS, policy.to_json());
        } else if let Ok(flag) = Flag::from_stored(value) {
            record.set("off_variant", &json!(flag.off_variant));
            for (name, value) in &flag.variants {
                record.set(&variant_field(name), value);
            }
        } else if let Ok(segment) = Segment::from_stored(value) {
            set(&SEGMENT_FIELDS, segment.to_json());
        }
        record
    }

    /// Whether the file is of the project that was imported before. If that is in doubt, the user must say so, and every
    /// flag is reported as a conflict.
    pub(super) fn is_expected_project(&mut self) -> bool {
        let Import {
            options,
            translation,
            source,
        } = self.import;
        if options.source.is_some() || options.force {
            return true;
        }
        let Some(doubt) = self
            .other_project_name()
            .or_else(|| self.little_in_common())
        else {
            return true;
        };
        let project = source
            .split_once('/')
            .map_or(DEFAULT, |(_, project)| project);
        self.notes.push(format!(
            "{doubt}. If it is the same project, import it with the source name \
             \"{project}\". If it is another, choose a new source name, \
             and a prefix if keys collide"
        ));
        let flags = translation.flags.keys().map(|key| self.import.policy(key));
        let segments = translation
            .segments
            .keys()
            .map(|key| self.import.segment(key));
        for object in flags.chain(segments) {
            self.verdicts.insert(
                object,
                Verdict::new(Status::Conflict, "the file may be of another project"),
            );
        }
        for object in self.missing() {
            self.verdicts
                .insert(object, Verdict::new(Status::Dropped, "not in the file"));
        }
        false
    }

    fn other_project_name(&self) -> Option<String> {
        // An Unleash instance has one namespace, however many of its projects a file holds.
        let name = self
            .import
            .translation
            .project
            .as_ref()
            .filter(|_| self.import.options.vendor != Vendor::Unleash)?;
        let records = self
            .existing
            .within(self.import.environment())
            .filter_map(|object| self.existing.record(object));
        let own = records.filter(|record| record.source == self.import.source);
        let earlier = BTreeSet::from_iter(own.filter_map(|record| record.project));
        let other = earlier.first().filter(|_| !earlier.contains(name))?;
        Some(format!(
            "the file is of the project {name}, but the earlier import was of {other}"
        ))
    }

    /// Most files do not name their project. One that has new flags and lacks half of the old is more likely another
    /// project than a large change.
    fn little_in_common(&self) -> Option<String> {
        let translation = Some(&self.import.translation).filter(|one| !one.is_partial)?;
        let is_vendors = |object: &ObjectId| {
            object.kind() == Kind::Policy && self.import.parent(object).is_none()
        };
        let mut missing = self.missing();
        missing.retain(|object| is_vendors(object) && !translation.removed.contains(object.key()));
        let in_file = translation
            .flags
            .iter()
            .map(|(key, one)| (self.import.policy(key), one.is_ok()));
        let (known, new): (Vec<_>, Vec<_>) = in_file
            .filter(|(object, _)| is_vendors(object))
            .partition(|(object, _)| self.is_imported(object));
        // A refused flag is new every time.
        let has_new = new
            .iter()
            .any(|(_, is_translated)| *is_translated || known.is_empty());
        (has_new && missing.len() >= known.len().max(1)).then(|| {
            let (lacks, all) = (missing.len(), missing.len() + known.len());
            format!(
                "the file has new flags, and lacks {lacks} of the {all} that were imported earlier"
            )
        })
    }
}
