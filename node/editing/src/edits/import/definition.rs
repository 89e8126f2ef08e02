//! Merges a vendor's flag into the definition that all environments share.
//!
//! A variant that another environment uses keeps its value. This environment then gets its own, such as `url#2`, and if
//! its off variant differs, its policy overrides the definition's.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Flag, FlagType, Policy};
use pennon_raft_store::command::ObjectId;
use serde_json::{Value, json};

use super::Planner;
use super::record::{Record, is_same, variant_field};

/// The field of a policy's record for the description that the vendor has in its environment.
pub(super) const DESCRIPTION: &str = "description";
pub(super) const METADATA: &str = "metadata";

pub(super) struct Definition {
    pub(super) flag: Flag,
    pub(super) record: Record,
    /// Pennon's name for each of the vendor's variants.
    pub(super) names: BTreeMap<String, String>,
    /// For [`Policy::off_variant`].
    pub(super) own_off_variant: Option<String>,
    /// The local edits that stay.
    pub(super) held: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Who uses a definition.
struct Usage {
    /// The variants of this environment.
    own: BTreeSet<String>,
    /// The variants that must not change: those of other environments, and of a rollout or experiment in this one.
    pinned: BTreeSet<String>,
    /// Whether anything is pinned.
    is_shared: bool,
    has_own_off_variant: bool,
}

impl Planner<'_> {
    pub(super) fn definition(&self, key: &str, vendor: &Flag) -> Definition {
        let (object, policy) = (ObjectId::flag(key), self.import.policy(key));
        let force = self.import.options.force;
        let own = self.existing.variants_of(&policy);
        let mut pinned = self
            .elsewhere
            .get(key)
            .map(|uses| uses.variants.clone())
            .unwrap_or_default();
        if self.existing.owner(&policy).is_some() {
            pinned.extend(own.iter().cloned());
        }
        let usage = Usage {
            own,
            is_shared: !pinned.is_empty(),
            pinned,
            has_own_off_variant: self
                .existing
                .document::<Policy>(&policy)
                .is_some_and(|one| one.off_variant.is_some()),
        };
        let mut merged = Definition {
            flag: self
                .existing
                .document(&object)
                .unwrap_or_else(|| vendor.clone()),
            record: self.base(&object),
            names: BTreeMap::new(),
            own_off_variant: None,
            held: Vec::new(),
            notes: Vec::new(),
        };
        for (name, value) in &vendor.variants {
            let placed = merged.place_variant(name, value, vendor, &usage, force);
            merged.names.insert(name.clone(), placed);
        }
        if !merged
            .flag
            .variants
            .values()
            .all(|value| admits(merged.flag.value_type, value))
        {
            merged.flag.value_type = narrowest_type(&merged.flag);
        }
        merged.merge_off_variant(vendor, &usage, force);
        merged.merge_visibility(vendor, &usage);
        merged.merge_archived(&usage, force);
        // Environments may describe a flag differently, so only a change in this one counts.
        if !self
            .base(&policy)
            .has(DESCRIPTION, &json!(vendor.description))
        {
            merged.merge_description(vendor, force);
        }
        if !self.base(&policy).has(METADATA, &json!(vendor.metadata)) {
            merged.merge_metadata(vendor, force);
        }
        if merged.flag.project.is_none() && vendor.project.is_some() {
            let chosen = self.import.options.project.clone();
            merged.flag.project = chosen.or_else(|| vendor.project.clone());
        }
        merged.flag.track |= vendor.track;
        for tag in vendor.tags.iter().cloned().chain([self.import.tag()]) {
            if !merged.flag.tags.contains(&tag) {
                merged.flag.tags.push(tag);
            }
        }
        merged
    }
}

impl Definition {
    /// Finds or makes the variant that has this value, and returns its name.
    fn place_variant(
        &mut self,
        name: &str,
        value: &Value,
        vendor: &Flag,
        usage: &Usage,
        force: bool,
    ) -> String {
        let is_candidate = |other: &str| {
            other == name || stem(other) == name && !vendor.variants.contains_key(other)
        };
        let candidates = Vec::from_iter(
            self.flag
                .variants
                .iter()
                .filter(|(other, _)| is_candidate(other)),
        );
        let is_edited =
            |other: &str, current: &Value| !self.record.has(&variant_field(other), current);
        let edited = candidates.iter().find(|(other, current)| {
            usage.own.contains(*other) && is_edited(other, current) && !is_same(current, value)
        });
        if let Some((other, _)) = edited.filter(|_| !force) {
            self.held
                .push(format!("variant {other} was edited in Pennon"));
            return (*other).clone();
        }
        let equal = candidates
            .iter()
            .find(|(_, current)| is_same(current, value));
        let is_free = |other: &String| match self.flag.variants.get(other) {
            None => true,
            Some(current) => {
                !usage.pinned.contains(other)
                    && (!is_edited(other, current) || usage.own.contains(other))
            }
        };
        let placed = match equal {
            Some((other, _)) => (*other).clone(),
            None => {
                let numbered = (2..).map(|n| format!("{name}#{n}"));
                let mut names = std::iter::once(name.to_owned()).chain(numbered);
                let free = names
                    .find(|other| is_candidate(other) && is_free(other))
                    .unwrap_or_default();
                self.flag.variants.insert(free.clone(), value.clone());
                free
            }
        };
        self.record.set(&variant_field(&placed), value);
        if placed != name {
            self.notes.push(format!(
                "variant {name} is named {placed} here, since environments share variant names"
            ));
        }
        placed
    }

    fn merge_off_variant(&mut self, vendor: &Flag, usage: &Usage, force: bool) {
        let wanted = self
            .names
            .get(&vendor.off_variant)
            .unwrap_or(&vendor.off_variant)
            .clone();
        if wanted != self.flag.off_variant {
            let is_edited = !self
                .record
                .has("off_variant", &json!(self.flag.off_variant));
            if is_edited && !force && !usage.has_own_off_variant {
                self.held
                    .push("the off variant was edited in Pennon".into());
                return;
            }
            if usage.is_shared || is_edited && !force {
                self.own_off_variant = Some(wanted);
                return;
            }
        }
        self.record.set("off_variant", &json!(wanted));
        self.flag.off_variant = wanted;
    }

    /// Hiding always arrives. Only a flag that an import hid is shown again, and only if that affects no other environment.
    fn merge_visibility(&mut self, vendor: &Flag, usage: &Usage) {
        let was_imported = self.record.has("server_only", &json!(true));
        match (vendor.server_only, self.flag.server_only) {
            (false, true) if !was_imported => {
                self.notes
                    .push("stays server-only, as set in Pennon".into());
                return;
            }
            (false, true) if usage.is_shared => {
                let why = "stays server-only, although browsers get it from the vendor; showing it affects every \
                           environment, so edit its definition";
                self.held.push(why.into());
                return;
            }
            // It was hidden in Pennon first, so the vendor must not show it again.
            (true, true) if self.record.has("server_only", &json!(false)) => return,
            _ => self.flag.server_only = vendor.server_only,
        }
        self.record.set("server_only", &json!(vendor.server_only));
    }

    fn merge_archived(&mut self, usage: &Usage, force: bool) {
        let was_pruned = self.record.has("archived", &json!(true));
        match self.flag.archived {
            true if usage.is_shared => self
                .held
                .push("archived in Pennon; restoring it affects every environment".into()),
            true if !was_pruned && !force => self.held.push("archived in Pennon".into()),
            _ => {
                self.flag.archived = false;
                self.record.forget("archived");
            }
        }
    }

    fn merge_description(&mut self, vendor: &Flag, force: bool) {
        let current = &self.flag.description;
        let is_edited = !current.is_empty()
            && *current != vendor.description
            && !self.record.has(DESCRIPTION, &json!(current));
        // Some forms of a vendor's file have no descriptions.
        if vendor.description.is_empty() {
            return;
        }
        if is_edited && !force {
            self.notes
                .push("keeps the description that it has in Pennon".into());
            return;
        }
        self.flag.description.clone_from(&vendor.description);
        self.record.set(DESCRIPTION, &json!(vendor.description));
    }

    fn merge_metadata(&mut self, vendor: &Flag, force: bool) {
        let current = &self.flag.metadata;
        let is_imported = self.record.has(METADATA, &json!(current));
        if vendor.metadata.is_empty() && !is_imported {
            return;
        }
        let is_edited = !current.is_empty() && *current != vendor.metadata && !is_imported;
        if is_edited && !force {
            self.notes
                .push("keeps the metadata that it has in Pennon".into());
            return;
        }
        self.flag.metadata.clone_from(&vendor.metadata);
        self.record.set(METADATA, &json!(vendor.metadata));
    }
}

/// `url` for `url#2`.
pub(super) fn stem(name: &str) -> &str {
    let split = name
        .rsplit_once('#')
        .filter(|(_, number)| number.parse::<u32>().is_ok());
    split.map_or(name, |(stem, _)| stem)
}

fn admits(value_type: FlagType, value: &Value) -> bool {
    match value_type {
        _ if value.is_null() => true,
        FlagType::Boolean => value.is_boolean(),
        FlagType::String => value.is_string(),
        FlagType::Number => value.is_number(),
        FlagType::Object => value.is_object(),
        _ => true,
    }
}

pub(super) fn narrowest_type(flag: &Flag) -> FlagType {
    let types = [
        FlagType::Boolean,
        FlagType::String,
        FlagType::Number,
        FlagType::Object,
    ];
    let fits = |value_type: &FlagType| {
        flag.variants
            .values()
            .all(|value| admits(*value_type, value))
    };
    types.into_iter().find(fits).unwrap_or(FlagType::Json)
}
