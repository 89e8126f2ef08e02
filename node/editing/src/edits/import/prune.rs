//! Reports, and on request removes, the flags, segments and variants that the vendor dropped.
//!
//! Pruning a flag deletes its policy, so it is not found in this environment, as at the vendor. Its definition is
//! archived once no environment has it.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::json;

use super::Planner;
use super::definition::{narrowest_type, stem};
use super::existing::named_variants;
use super::merge::{POLICY_FIELDS, SEGMENT_FIELDS};
use super::plan::{Status, Verdict, short_name};
use super::record::{is_same, variant_field};
use super::source::Origin;

impl Planner<'_> {
    pub(super) fn report_dropped(&mut self) {
        let mut removable = BTreeSet::new();
        for object in self.dropped() {
            let mut verdict = Verdict::new(Status::Dropped, "the vendor no longer has it");
            // A segment serves nothing by itself, and an archived flag is not found, as at the vendor.
            let is_archived = self
                .value(&ObjectId::flag(object.key()))
                .is_some_and(|flag| flag["archived"] == true);
            verdict.differs = object.kind() == Kind::Policy && !is_archived;
            if self.import.options.prune {
                match self.obstacle(&object) {
                    Some(why) => verdict.details.push(format!("not pruned: {why}")),
                    None => drop(removable.insert(object.clone())),
                }
            }
            self.verdicts.insert(object, verdict);
        }
        self.keep_used(&mut removable);
        removable.into_iter().for_each(|object| self.remove(object));
        self.report_variants();
        self.note_unrecorded();
        if self.import.translation.is_partial && self.import.options.prune {
            let note =
                "the file may not be the whole project, so flags that it lacks are not pruned";
            self.notes.push(note.into());
        }
    }

    /// What the vendor no longer has. What was generated for a flag that is now refused is refused with it.
    fn dropped(&mut self) -> Vec<ObjectId> {
        let translation = &self.import.translation;
        let removed = translation
            .removed
            .iter()
            .map(|key| self.import.policy(key));
        let mut missing = BTreeSet::from_iter(removed.filter(|object| self.is_imported(object)));
        missing.extend(self.missing());
        let mut dropped = Vec::new();
        for object in missing {
            let key = self.import.parent(&object).unwrap_or(object.key());
            let is_segment = object.kind() == Kind::Segment && key == object.key();
            let parent = self
                .verdicts
                .get(&self.import.policy(key))
                .filter(|_| key != object.key());
            let is_known = !is_segment && (parent.is_some() || translation.removed.contains(key));
            if parent.is_some_and(|parent| parent.status == Status::Refused) {
                let verdict = self.refused(&object, &format!("flag {key} is refused"));
                self.verdicts.insert(object, verdict);
            } else if is_known || !translation.is_partial {
                dropped.push(object);
            }
        }
        dropped
    }

    /// Why an object must stay, apart from its users.
    fn obstacle(&self, object: &ObjectId) -> Option<String> {
        if let Some(owner) = self.existing.owner(object) {
            return Some(format!("it is managed by {owner}"));
        }
        if self.import.options.force {
            return None;
        }
        let (record, value) = (self.base(object), &*self.value(object)?);
        let (fields, current) = match object.kind() {
            Kind::Policy => (
                &POLICY_FIELDS[..],
                Policy::from_stored(value).ok()?.to_json(),
            ),
            _ => (
                &SEGMENT_FIELDS[..],
                Segment::from_stored(value).ok()?.to_json(),
            ),
        };
        // A disable may have chosen the off variant.
        let is_killed = self.kill_switch(object).is_some();
        let edited = fields
            .iter()
            .filter(|name| !is_killed || **name != "off_variant")
            .find(|name| !record.has(name, &current[**name]))?;
        Some(format!("edited in Pennon: {edited}"))
    }

    /// Takes out what an object that stays uses, directly or not.
    fn keep_used(&mut self, removable: &mut BTreeSet<ObjectId>) {
        if removable.is_empty() {
            return;
        }
        let uses = self.uses();
        let mut staying = Vec::from_iter(uses.keys().filter(|object| !removable.contains(*object)));
        while let Some(user) = staying.pop() {
            for used in uses.get(user).into_iter().flatten() {
                if removable.remove(used)
                    && let Some(verdict) = self.verdicts.get_mut(used)
                {
                    verdict
                        .details
                        .push(format!("not pruned: {} uses it", short_name(user)));
                    staying.push(used);
                }
            }
        }
    }

    fn remove(&mut self, object: ObjectId) {
        let definition = ObjectId::flag(object.key());
        let written = self.value_or_null(&definition);
        let what = match (
            object.kind(),
            self.elsewhere.get(object.key()),
            Flag::from_stored(&written),
        ) {
            (Kind::Policy, None, Ok(mut flag)) => {
                let mut record = self.base(&definition);
                if !flag.archived {
                    record.set("archived", &json!(true));
                }
                flag.archived = true;
                self.put(definition, flag.to_json_like(&written), &record);
                "archived".into()
            }
            (Kind::Policy, Some(uses), _) => {
                let environments = Vec::from_iter(uses.environments.iter().cloned()).join(", ");
                format!(
                    "removed from this environment; not archived, since it is still in {environments}"
                )
            }
            _ => "deleted".into(),
        };
        self.written.insert(object.clone(), None);
        self.verdicts
            .insert(object, Verdict::new(Status::Pruned, what));
    }

    fn report_variants(&mut self) {
        // The variants that this environment names after the import, by flag.
        let mut named = BTreeMap::<String, BTreeSet<String>>::new();
        for object in self
            .uses()
            .into_keys()
            .filter(|object| object.kind() == Kind::Policy)
        {
            let Some(Ok(policy)) = self.value(&object).as_deref().map(Policy::from_stored) else {
                continue;
            };
            for one in &policy.prerequisites {
                named
                    .entry(one.flag.to_string())
                    .or_default()
                    .extend(one.variants.iter().cloned());
            }
            named
                .entry(object.key().into())
                .or_default()
                .extend(named_variants(policy));
        }
        for (key, one) in &self.import.translation.flags {
            let object = self.import.policy(key);
            let is_merged =
                |verdict: &Verdict| !matches!(verdict.status, Status::Refused | Status::Conflict);
            let vendor = one.as_ref().ok().and_then(|one| one.flag.as_ref());
            if let Some(vendor) =
                vendor.filter(|_| self.verdicts.get(&object).is_some_and(is_merged))
            {
                let details =
                    self.drop_variants(&object, vendor, &named.remove(key).unwrap_or_default());
                self.verdicts
                    .entry(object)
                    .and_modify(|verdict| verdict.details.extend(details));
            }
        }
    }

    /// Returns a sentence for each imported variant that the vendor does not have in this environment.
    fn drop_variants(
        &mut self,
        policy: &ObjectId,
        vendor: &Flag,
        named: &BTreeSet<String>,
    ) -> Vec<String> {
        let (object, options) = (ObjectId::flag(policy.key()), &self.import.options);
        let written = self.value_or_null(&object);
        let Ok(mut flag) = Flag::from_stored(&written) else {
            return Vec::new();
        };
        let before = self.existing.variants_of(policy);
        let (mut record, now) = (self.base(&object), self.base(policy).variants);
        let (mut details, count) = (Vec::new(), flag.variants.len());
        for (name, value) in flag.variants.clone() {
            let field = variant_field(&name);
            let vendors = Vec::from_iter(
                [name.as_str(), stem(&name)]
                    .into_iter()
                    .filter_map(|name| vendor.variants.get(name)),
            );
            let is_renamed = !vendors.is_empty();
            if !record.knows(&field)
                || now.contains(&name)
                || vendors.iter().any(|other| is_same(other, &value))
            {
                continue;
            }
            let is_elsewhere = self
                .elsewhere
                .get(policy.key())
                .is_some_and(|uses| uses.variants.contains(&name));
            let is_edited = !record.has(&field, &value) && !options.force;
            if is_elsewhere || named.contains(&name) || flag.off_variant == name || is_edited {
                if before.contains(&name) && !is_renamed {
                    details.push(format!(
                        "the vendor dropped variant {name}, which stays since it is in use or \
                         was edited"
                    ));
                } else if is_renamed && named.contains(&name) {
                    details.push(format!(
                        "a rule or prerequisite from Pennon still names variant {name}, which \
                         has an earlier value"
                    ));
                }
            } else if options.prune {
                flag.variants.shift_remove(&name);
                record.forget(&field);
                details.push(format!("variant {name} is pruned"));
            } else if is_renamed {
                details.push(format!(
                    "variant {name} has an earlier value, and can be pruned"
                ));
            } else {
                details.push(format!(
                    "the vendor dropped variant {name}, which can be pruned"
                ));
            }
        }
        if flag.variants.len() < count {
            flag.value_type = narrowest_type(&flag);
            self.put(object, flag.to_json_like(&written), &record);
        }
        details
    }

    /// A named project cannot tell which of the flags without a record were its own.
    fn note_unrecorded(&mut self) {
        let is_unclaimed = |object: &&ObjectId| {
            object.kind() == Kind::Policy
                && !self.verdicts.contains_key(*object)
                && matches!(self.origin(object), Origin::Unrecorded)
        };
        let unclaimed = self
            .existing
            .within(self.import.environment())
            .filter(is_unclaimed);
        let keys = Vec::from_iter(unclaimed.map(ObjectId::key));
        if !keys.is_empty() && !self.import.translation.is_partial {
            self.notes.push(format!(
                "not in the file, and imported without a record of their project, so left as \
                 they are: {}",
                keys.join(", ")
            ));
        }
    }
}
