//! Merges the flags and segments that the file has.

use std::borrow::Cow;
use std::collections::BTreeMap;

use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_evaluator::{Extended, FlagConfig};
use pennon_import::{Translated, Vendor};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::plan::Lift;
use serde_json::json;

use super::Planner;
use super::definition::{DESCRIPTION, Definition, METADATA};
use super::existing::{uses, visit_variants};
use super::plan::{Status, Verdict, short_name};
use super::record::Record;
use super::source::Origin;
use crate::edits::{EditError, invalid};

/// The fields that decide what is served, apart from `enabled`.
pub(super) const POLICY_FIELDS: [&str; 5] = [
    "prerequisites",
    "targets",
    "rules",
    "default",
    "off_variant",
];
/// The field of a policy's record for the SDKs that its translation followed.
pub(super) const SDKS: &str = "sdk";
pub(super) const SEGMENT_FIELDS: [&str; 3] = ["included", "excluded", "rules"];

impl Planner<'_> {
    /// Disables what is off at the vendor, also if it is refused or was edited in Pennon.
    pub(super) fn switch_off(&mut self) {
        let translation = &self.import.translation;
        let disabled = translation
            .flags
            .iter()
            .filter(|(_, one)| one.as_ref().is_ok_and(|one| !one.policy.enabled));
        for key in disabled
            .map(|(key, _)| key)
            .chain(&translation.off)
            .chain(&translation.removed)
        {
            let object = self.import.policy(key);
            let enabled = self
                .value(&object)
                .filter(|policy| policy["enabled"] == true);
            let imported = enabled.filter(|_| self.is_imported(&object));
            let Some(mut policy) = imported.map(Cow::into_owned) else {
                continue;
            };
            policy["enabled"] = false.into();
            let mut record = self.base(&object);
            record.set("enabled", &json!(false));
            record.write(&mut policy);
            self.switched.insert(object, policy);
        }
    }

    pub(super) fn merge(&mut self) {
        let import = self.import;
        let flags = import
            .translation
            .flags
            .iter()
            .map(|(key, one)| (import.policy(key), one));
        let segments = import
            .translation
            .segments
            .iter()
            .map(|(key, one)| (import.segment(key), one));
        // First decide what cannot be written: it has a verdict from here on.
        let mut wanted = BTreeMap::new();
        let has_other_project = self.has_unrecorded_project();
        for (object, one) in flags.chain(segments) {
            let checked = match one {
                Ok(one) => self
                    .claim(&object, one, has_other_project)
                    .and_then(|()| self.check(&object, one))
                    .map(|()| one),
                Err(why) => Err(self.refused(&object, why)),
            };
            match checked {
                Ok(one) => drop(wanted.insert(object, one)),
                Err(verdict) => drop(self.verdicts.insert(object, verdict)),
            }
        }
        let checked = wanted.clone();
        self.block_users(&mut wanted);
        for (object, one) in wanted {
            let mut verdict = Verdict {
                status: if one.approximations.is_empty() {
                    Status::Exact
                } else {
                    Status::Approximated
                },
                details: one
                    .approximations
                    .iter()
                    .chain(&one.notes)
                    .cloned()
                    .collect(),
                differs: false,
            };
            match self.definition_of(&object, one) {
                Some(definition) => {
                    self.merge_flag(&object, one, &definition, &checked, &mut verdict)
                }
                None => self.merge_segment(&object, &one.segment, &mut verdict),
            }
            self.verdicts.insert(object, verdict);
        }
    }

    pub(super) fn refused(&self, object: &ObjectId, why: &str) -> Verdict {
        let mut verdict = Verdict::new(Status::Refused, why);
        // After the switch to Pennon, a flag that was never imported serves the default in the code.
        verdict.differs = object.kind() == Kind::Policy;
        if verdict.differs && self.is_imported(object) {
            verdict.details.push(
                match self
                    .value(object)
                    .is_some_and(|policy| policy["enabled"] == true)
                {
                    true => "Pennon still serves the earlier import".into(),
                    false => "it is off in Pennon, and otherwise as imported earlier".into(),
                },
            );
        }
        verdict
    }

    /// Whether this project may write an object.
    fn claim(
        &mut self,
        object: &ObjectId,
        one: &Translated,
        has_other_project: bool,
    ) -> Result<(), Verdict> {
        let is_doubtful = has_other_project
            && matches!(self.origin(object), Origin::Unrecorded)
            && !self.is_as_stored(object, one);
        let doubt = "imported without a record of its project, and differs from the file";
        let doubt = is_doubtful.then(|| doubt.to_owned());
        let Some(why) = self.conflict(object, one).or(doubt) else {
            return Ok(());
        };
        if !self.import.options.force {
            return Err(Verdict::new(Status::Conflict, why));
        }
        if !self.is_as_stored(object, one) {
            self.taken_over.insert(object.clone());
        }
        Ok(())
    }

    /// Whether writing a translation would change nothing that is served, apart from turning it off.
    fn is_as_stored(&self, object: &ObjectId, one: &Translated) -> bool {
        let Some(vendor) = &one.flag else {
            let stored = self.existing.document::<Segment>(object);
            return stored.is_some_and(|stored| has_same_members(&stored, &one.segment));
        };
        let flag = self
            .existing
            .document::<Flag>(&ObjectId::flag(object.key()));
        let (Some(flag), Some(mut policy)) = (flag, self.existing.document::<Policy>(object))
        else {
            return true;
        };
        policy.enabled &= one.policy.enabled;
        let mut variants = vendor.variants.iter();
        policy == one.policy && variants.all(|(name, value)| flag.variants.get(name) == Some(value))
    }

    /// A flag's merged definition. It depends on nothing that is planned, and is large, so it is computed where it is needed.
    fn definition_of(&self, object: &ObjectId, one: &Translated) -> Option<Definition> {
        let mut vendor = one.flag.clone()?;
        // A flag's variants are as private as the flag.
        let parent = self.import.parent(object).map(ObjectId::flag);
        let parent = parent.and_then(|parent| self.existing.document::<Flag>(&parent));
        vendor.server_only |= parent.is_some_and(|parent| parent.server_only);
        Some(self.definition(object.key(), &vendor))
    }

    /// Whether an object can be written.
    fn check(&self, object: &ObjectId, one: &Translated) -> Result<(), Verdict> {
        let Some(definition) = self.definition_of(object, one) else {
            return Ok(());
        };
        if let Err(why) = self.check_definition(object.key(), &definition) {
            return Err(self.refused(object, &why.to_string()));
        }
        self.check_off_value(object, &definition)
    }

    /// Holds a flag under a kill switch if the vendor's definition would change what it serves.
    fn check_off_value(&self, object: &ObjectId, definition: &Definition) -> Result<(), Verdict> {
        let (Some(record), Some(policy)) = (
            self.kill_switch(object),
            self.existing.document::<Policy>(object),
        ) else {
            return Ok(());
        };
        let flag = self.existing.value(&object.sibling(Kind::Flag));
        let flags = [flag.cloned().unwrap_or_default(), definition.flag.to_json()]
            .map(|one| one.to_string());
        let policy = policy.to_json().to_string();
        match Lift::find(
            flags.each_ref().map(|text| Some(&**text)),
            [Some(&policy); 2],
        ) {
            Some(_) => Err(Verdict::new(
                Status::Held,
                format!("the vendor changes its off value, but it was {record}"),
            )),
            None => Ok(()),
        }
    }

    fn check_definition(&self, key: &str, definition: &Definition) -> Result<(), EditError> {
        let flag = &definition.flag;
        let written = self.existing.value(&ObjectId::flag(key));
        written.map(Flag::from_stored).transpose()?;
        let config = Extended::<FlagConfig>::parse(
            &key.parse().map_err(invalid)?,
            &flag.to_json().to_string(),
        )?;
        Ok(config.base.check_within(&self.import.translation.limits)?)
    }

    /// Why an existing object is not this project's to write.
    fn conflict(&self, object: &ObjectId, one: &Translated) -> Option<String> {
        let origin = match (self.origin(object), object.kind()) {
            (Origin::OtherSource(source), _) => Origin::OtherSource(source),
            (origin, Kind::Segment) => origin,
            (origin, _) => match self.origin(&ObjectId::flag(object.key())) {
                // An edit can remove the definition's record and tag, and leave the policy's.
                Origin::Local if matches!(origin, Origin::ThisSource) => origin,
                of_definition => of_definition,
            },
        };
        let is_same = || one.flag.is_none() && self.is_as_stored(object, one);
        match origin {
            // The projects of an Unleash instance share its segments.
            Origin::OtherSource(_)
                if self.import.options.vendor == Vendor::Unleash && is_same() =>
            {
                None
            }
            Origin::OtherSource(source) => Some(format!("imported from another source, {source}")),
            Origin::Local if !is_same() => {
                Some("already exists, and no import of this vendor is recorded for it".into())
            }
            _ => None,
        }
    }

    /// What would use an object that is not written is not written either: it would get a different one of that name.
    fn block_users(&mut self, wanted: &mut BTreeMap<ObjectId, &Translated>) {
        let mut users = BTreeMap::<ObjectId, Vec<ObjectId>>::new();
        for (object, one) in wanted.iter() {
            let value = match one.flag {
                Some(_) => one.policy.to_json(),
                None => json!({"rules": one.segment.rules}),
            };
            let parent = self
                .import
                .parent(object)
                .map(|key| self.import.policy(key));
            for used in uses(object, &value).into_iter().chain(parent) {
                users.entry(used).or_default().push(object.clone());
            }
        }
        let mut queue = Vec::from_iter(
            self.verdicts
                .iter()
                .map(|(object, verdict)| (object.clone(), verdict.status)),
        );
        while let Some((used, status)) = queue.pop() {
            for user in users.remove(&used).unwrap_or_default() {
                if wanted.remove(&user).is_none() {
                    continue;
                }
                let why = format!("needs {}, which is not imported", short_name(&used));
                let verdict = match status {
                    Status::Refused => self.refused(&user, &why),
                    _ => Verdict::new(status, why),
                };
                self.verdicts.insert(user.clone(), verdict);
                queue.push((user, status));
            }
        }
    }

    fn merge_flag(
        &mut self,
        object: &ObjectId,
        one: &Translated,
        definition: &Definition,
        checked: &BTreeMap<ObjectId, &Translated>,
        verdict: &mut Verdict,
    ) {
        verdict.details.extend(definition.notes.iter().cloned());
        definition
            .held
            .iter()
            .for_each(|why| verdict.hold(why.clone()));
        let flag = ObjectId::flag(object.key());
        let value = definition.flag.to_json_like(&self.value_or_null(&flag));
        self.put(flag, value, &definition.record);

        let vendor = renamed(one.policy.clone(), definition, |key| {
            let policy = self.import.policy(key);
            self.definition_of(&policy, checked.get(&policy)?)
        });
        let written = self.value_or_null(object);
        let current = Policy::from_stored(&written).unwrap_or_else(|_| vendor.clone());
        let kill_switch = self.kill_switch(object);
        if let Some(owner) = self.existing.owner(object).filter(|_| current != vendor) {
            let end = if owner.is_rollout() {
                "finish or cancel"
            } else {
                "stop"
            };
            return verdict.hold(format!("managed by {owner}; {end} it first"));
        }
        let force = self.import.options.force;
        let mut record = self.base(object);
        let sdks = super::recorded_sdks(&self.import.options.sdks);
        if record.knows(SDKS) && !record.has(SDKS, &sdks) && current != vendor && !force {
            let why = "the last import named other SDKs, so subjects could move; name the same";
            return verdict.hold(why.into());
        }
        record.set(SDKS, &sdks);
        // Under a kill switch, the off variant waits for the enable.
        let mut fields = Vec::from(POLICY_FIELDS);
        fields.retain(|name| *name != "off_variant" || kill_switch.is_none());
        let (mut merged, edited) = merge_fields(&fields, &current, &vendor, &mut record, force);
        merged.enabled = merge_enabled(current.enabled, vendor.enabled, &mut record, force)
            && kill_switch.is_none();
        if vendor.enabled && !merged.enabled {
            verdict.hold("disabled in Pennon (kill switch), but on at the vendor".into());
            verdict
                .details
                .extend(kill_switch.map(|record| record.to_string()));
        }
        if let Some(why) = &edited {
            verdict.hold(why.clone());
        }
        record.project = self.import.translation.project.clone().or(record.project);
        record.variants = definition.names.values().cloned().collect();
        if let Some(flag) = one
            .flag
            .as_ref()
            .filter(|flag| !flag.description.is_empty())
        {
            record.set(DESCRIPTION, &json!(flag.description));
            if !flag.metadata.is_empty() {
                record.set(METADATA, &json!(flag.metadata));
            }
        }
        self.put(object.clone(), merged.to_json_like(&written), &record);
    }

    fn merge_segment(&mut self, object: &ObjectId, vendor: &Segment, verdict: &mut Verdict) {
        let force = self.import.options.force;
        let written = self.value_or_null(object);
        let current = Segment::from_stored(&written).unwrap_or_else(|_| vendor.clone());
        if let Origin::OtherSource(source) = self.origin(object)
            && has_same_members(&current, vendor)
        {
            return verdict.details.push(format!("shared with {source}"));
        }
        let mut record = self.base(object);
        let (merged, edited) = merge_fields(&SEGMENT_FIELDS, &current, vendor, &mut record, force);
        if let Some(why) = &edited {
            verdict.hold(why.clone());
        }
        self.put(object.clone(), merged.to_json_like(&written), &record);
    }
}

/// A vendor's segment has no project, so that is no difference.
fn has_same_members(one: &Segment, other: &Segment) -> bool {
    one.included == other.included && one.excluded == other.excluded && one.rules == other.rules
}

/// The vendor's policy, with Pennon's names for its variants and for those of its prerequisites.
fn renamed(
    mut policy: Policy,
    definition: &Definition,
    definition_of: impl Fn(&str) -> Option<Definition>,
) -> Policy {
    let rename = |name: &mut String, definition: &Definition| {
        if let Some(placed) = definition.names.get(name) {
            name.clone_from(placed);
        }
    };
    visit_variants(&mut policy, |name| rename(name, definition));
    policy.off_variant.clone_from(&definition.own_off_variant);
    for prerequisite in &mut policy.prerequisites {
        if let Some(other) = definition_of(prerequisite.flag.as_str()) {
            prerequisite
                .variants
                .iter_mut()
                .for_each(|name| rename(name, &other));
        }
    }
    policy
}

/// Returns the merged document, and a sentence about the local edits that stay.
fn merge_fields<D: Document + Clone>(
    names: &[&str],
    current: &D,
    vendor: &D,
    record: &mut Record,
    force: bool,
) -> (D, Option<String>) {
    let (mut merged, wanted) = (current.to_json(), vendor.to_json());
    let mut edited = Vec::new();
    for name in names {
        if !record.merge(name, &mut merged[*name], &wanted[*name], force) {
            edited.push(*name);
        }
    }
    let why = match edited.iter().all(|name| record.knows(name)) {
        true => "edited in Pennon",
        false => "differs, and what was last imported is unknown",
    };
    let sentence = (!edited.is_empty()).then(|| format!("{why}: {}", edited.join(", ")));
    // Each field comes from a valid document, and null means absent.
    (
        D::from_stored(&merged).unwrap_or_else(|_| current.clone()),
        sentence,
    )
}

/// Off always wins, except over an off that an import wrote.
fn merge_enabled(current: bool, vendor: bool, record: &mut Record, force: bool) -> bool {
    // A kill switch stays on record while the vendor is off too, or the vendor's next "on" would undo it.
    let is_killed = match vendor {
        true => !record.has("enabled", &json!(false)),
        false => record.has("enabled", &json!(true)),
    };
    if !current && is_killed && !force {
        return false;
    }
    record.set("enabled", &json!(vendor));
    vendor
}
