//! The warnings of a write, for every path: write responses, reviews, pending changes and the CLI's plans.

use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, FlagType, IMPORTED, Policy, Segment};
use pennon_evaluator::lint::{self, Documents, Warning};
use pennon_evaluator::{
    Code, EnvironmentKey, Extended, FlagConfig, FlagKey, SegmentKey, StateKey, parse_json,
};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::{Machine, Object};
use pennon_raft_store::plan::{Operation, RequestedWrite, unchecked_formats};
use pennon_raft_store::values::{ExperimentConfig, StoredValue, Webhook};

use crate::managed::{self, Owners};
use crate::present::words;
use crate::{served, splits, stored, visibility};

/// The configuration as it is after a write.
pub trait Objects {
    /// The JSON text of an object.
    fn text(&self, object: &ObjectId) -> Option<&str>;
    /// At least the flags that use a segment, directly or not.
    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey>;
}

/// A new value of an object.
pub struct Write<'a> {
    pub object: &'a ObjectId,
    pub value: &'a str,
    pub previous: Option<&'a str>,
}

impl<'a> Write<'a> {
    /// A write over what `before` has.
    pub(crate) fn over(before: &'a Machine, object: &'a ObjectId, value: &'a str) -> Self {
        Self {
            object,
            value,
            previous: before.text(object),
        }
    }

    /// An invalid value has none: it is refused.
    pub fn warnings(&self, after: &dyn Objects) -> Vec<Warning> {
        [
            lint::key(self.object.key()),
            self.of_value(after).unwrap_or_default(),
        ]
        .concat()
    }

    fn of_value(&self, after: &dyn Objects) -> Option<Vec<Warning>> {
        let key = self.object.key();
        match (self.object.kind(), self.object.environment()) {
            (Kind::Flag, _) => {
                let config = flag_config(&key.parse().ok()?, self.value)?;
                Some(
                    [
                        lint::config(&config),
                        self.of_visibility(after),
                        Vec::from_iter(self.of_schema()),
                    ]
                    .concat(),
                )
            }
            (Kind::Policy, Some(environment)) => self.of_policy(&Scope(after, environment)),
            (Kind::Segment, Some(environment)) => {
                let key = key.parse().ok()?;
                let segment = Segment::parse_stored(self.value).ok()?;
                let dependents = std::iter::once_with(|| after.dependents(environment, &key));
                let scope = Scope(after, environment);
                Some(lint::check_segment(
                    &key,
                    &segment,
                    dependents.flatten(),
                    &scope,
                ))
            }
            (Kind::Webhook, _) => {
                let names = Webhook::parse(self.value).ok()?.environments.into_iter();
                let exists = |name: &str| after.text(&ObjectId::environment_object(name)).is_some();
                let unknown = names.filter(|name| !exists(name)).map(|name| {
                    let message = format!("there is no environment {name:?}, so it has no events");
                    Code::UnknownEnvironment.warning(message)
                });
                Some(unknown.collect())
            }
            _ => None,
        }
    }

    /// Names what a new schema does not check.
    fn of_schema(&self) -> Option<Warning> {
        let schema_in = |text| Flag::parse_stored(text).ok()?.schema;
        if !self.value.contains("schema") && !self.value.contains("\\u") {
            return None;
        }
        let schema = schema_in(self.value)?;
        let unchecked = Vec::from_iter(unchecked_formats(&schema)).join(", ");
        let is_new = self.previous.and_then(schema_in) != Some(schema);
        let message = format!(
            "values are not checked against {}",
            words::cut(&unchecked, 500)
        );
        let mut warning = Code::UncheckedFormat.warning(message);
        warning.pointer = "/schema".into();
        (is_new && !unchecked.is_empty()).then_some(warning)
    }

    /// What showing or hiding a flag means for pages, and what hiding leaves visible.
    fn of_visibility(&self, after: &dyn Objects) -> Vec<Warning> {
        let key = self.object.key();
        let is_hidden = |text: &str| Some(Flag::parse_stored(text).ok()?.server_only);
        // A value that does not set the field keeps the stored one.
        let written: serde_json::Value = serde_json::from_str(self.value).unwrap_or_default();
        let Some(hides) = written[visibility::FIELD].as_bool() else {
            return Vec::new();
        };
        if self.previous.and_then(is_hidden) != Some(!hides) {
            return Vec::new();
        }
        if !hides {
            let message = format!("every visitor of a page can now see {key} and its value");
            return vec![Code::VisibleToBrowsers.warning(message)];
        }
        let message = format!("pages that use {key} now get the default in their code");
        let mut found = vec![Code::HiddenFromBrowsers.warning(message)];
        let variants = ObjectId::flag(stored::variant_flag_key(key).as_str());
        if after.text(&variants).and_then(is_hidden) == Some(false) {
            let message = format!(
                "browser tokens can still read {}; make it server-only too",
                variants.key()
            );
            found.push(Code::VisibleToBrowsers.warning(message));
        }
        found
    }

    fn of_policy(&self, scope: &Scope<'_>) -> Option<Vec<Warning>> {
        let config = scope.config(&self.object.key().parse().ok()?)?;
        let policy = Policy::parse_stored(self.value).ok()?;
        let previous = self
            .previous
            .and_then(|text| Policy::parse_stored(text).ok());
        let rules = previous.iter().chain([&policy]).flat_map(|one| &one.rules);
        let owners = Owners::find(self.object, rules, |id| scope.0.text(id));
        let mut found = owners.warnings(previous.as_ref(), &policy);
        found.truncate(lint::WARNINGS_MAX);
        found.extend(lint::check_policy(
            &config,
            &policy,
            previous.as_ref(),
            scope,
        ));
        // A first import changes no share: it is what the vendor serves.
        let is_first_import = previous.is_none() && self.value.contains(IMPORTED);
        if policy.rollouts().next().is_some() && !is_first_import {
            let flag = Flag::parse_stored(scope.0.text(&self.object.sibling(Kind::Flag))?).ok()?;
            found.extend(served::off_variant_split(flag, previous.as_ref(), &policy));
            found.extend(
                previous
                    .as_ref()
                    .and_then(|previous| splits::of_write(previous, &policy)),
            );
        }
        found.extend(previous.and_then(|previous| self.of_variants(scope, &previous, &policy)));
        Some(found)
    }

    /// `FLAG/variant` repeats the conditions of Unleash's strategies, and does not follow an edit of the flag's own.
    fn of_variants(&self, scope: &Scope<'_>, before: &Policy, after: &Policy) -> Option<Warning> {
        let key = stored::variant_flag_key(self.object.key());
        let text = scope
            .0
            .text(&ObjectId::policy(scope.1.clone(), key.as_str()))?;
        let variants = Policy::parse_stored(text).ok()?;
        let record = |text: &str| Some(parse_json(text).ok()?.get(IMPORTED)?.clone());
        let is_edit = record(self.value) == self.previous.and_then(record);
        let is_retargeted = (&before.targets, &before.rules, &before.default)
            != (&after.targets, &after.rules, &after.default);
        let has_gap = !variants.rules.is_empty() && variants.default.variant() == Some("disabled");
        let message = format!(
            "{key} has its own rules, and serves disabled to the subjects that they do not match; \
             edit it too"
        );
        (is_edit && is_retargeted && has_gap).then(|| Code::VariantsNotUpdated.warning(message))
    }
}

/// The objects that these writes may archive or delete, with their values so far.
pub fn retired(before: &Machine, writes: &[RequestedWrite]) -> Vec<(ObjectId, Arc<Object>)> {
    let retired = writes.iter().filter(|write| match &write.operation {
        Operation::Put(value) => {
            write.object.kind() == Kind::Flag
                && (value.contains("archived") || value.contains("\\u"))
                && before.object(&write.object).is_some()
                && Flag::parse_stored(value).is_ok_and(|flag| flag.archived)
        }
        other => *other == Operation::Delete,
    });
    retired
        .filter_map(|write| Some((write.object.clone(), before.object(&write.object)?.clone())))
        .collect()
}

/// What archiving a flag, or deleting a policy or an experiment, leaves running. `previous` is the replaced value.
pub fn left_running(after: &Machine, object: &ObjectId, previous: &str) -> Vec<Warning> {
    let messages = match (object.kind(), after.object(object)) {
        (Kind::Flag, Some(now)) => {
            let is_archived = |text| Flag::parse_stored(text).is_ok_and(|flag| flag.archived);
            let environments = after
                .environments()
                .filter(|_| is_archived(&now.value) && !is_archived(previous));
            let policies = environments.map(|key| ObjectId::policy(key.clone(), object.key()));
            let owners = policies.flat_map(|id| {
                let rules = stored::policy(after, &id).map(|policy| policy.rules);
                let experiments = Owners::of(after, &id, &rules.unwrap_or_default()).0;
                managed::rollout(after, &id).into_iter().chain(experiments)
            });
            owners
                .map(|owner| {
                    format!(
                        "{owner} gets no subjects while the flag is archived, and \
                     continues if it is restored"
                    )
                })
                .collect()
        }
        (Kind::Policy, None) => ended_experiments(after, object, previous),
        (Kind::Experiment, None) => Vec::from_iter(orphaned_rule(after, object, previous)),
        _ => Vec::new(),
    };
    let warning = |message| Code::LeftRunning.warning(message);
    messages.into_iter().map(warning).collect()
}

/// The experiments that lost their rule with a deleted policy, without having been stopped.
fn ended_experiments(after: &Machine, policy: &ObjectId, previous: &str) -> Vec<String> {
    let rules = Policy::parse_stored(previous).map_or(Vec::new(), |policy| policy.rules);
    let owners = Owners::of(after, policy, &rules).0.into_iter();
    owners
        .map(|owner| format!("{owner} was not stopped, and gets no more subjects"))
        .collect()
}

fn orphaned_rule(after: &Machine, experiment: &ObjectId, previous: &str) -> Option<String> {
    let flag = ExperimentConfig::parse(previous).ok()?.flag;
    let id = ObjectId::policy(experiment.environment()?.clone(), flag.as_str());
    let rules = stored::served_policy(after, &id)?.rules;
    let position = 1 + rules
        .iter()
        .position(|rule| rule.has_experiment(experiment.key()))?;
    Some(format!(
        "rule {position} of {flag} still splits subjects for this experiment; remove it"
    ))
}

/// What a policy serves while it is off. A kill switch replaces the caller's default with false.
pub fn off_value(objects: &dyn Objects, policy: &ObjectId, is_kill_switch: bool) -> Option<String> {
    let flag = Flag::parse_stored(objects.text(&policy.sibling(Kind::Flag))?).ok()?;
    let policy = objects
        .text(policy)
        .and_then(|text| Policy::parse_stored(text).ok());
    let mut flag = flag.under(policy.as_ref());
    if is_kill_switch && flag.value_type == FlagType::Boolean {
        flag.off_variant = flag.control_variant().to_owned();
    }
    Some(words::off_value(&flag))
}

/// Warns if disabling this policy leaves the result to the callers, whose default may be "on".
pub fn off_is_caller_default(view: &Machine, policy: &ObjectId) -> Option<Warning> {
    let flag: Flag = stored::document(view, &ObjectId::flag(policy.key()))?;
    let flag = flag.under(stored::policy(view, policy).as_ref());
    // A disable gives a boolean its false variant.
    if flag.value_type == FlagType::Boolean && flag.variants.values().any(|value| *value == false) {
        return None;
    }
    let message = format!(
        "the off variant of {} is {}, so callers get the default in their code; to force a \
         value, change the flag's off variant",
        policy.key(),
        flag.off_variant
    );
    let is_null = flag.is_caller_default(&flag.off_variant);
    is_null.then(|| Code::OffIsCallerDefault.warning(message))
}

/// A definition from a newer node is checked without its unknown fields.
fn flag_config(key: &FlagKey, text: &str) -> Option<FlagConfig> {
    let parse = |text: &str| Extended::<FlagConfig>::parse(key, text);
    let config = parse(text).or_else(|_| parse(&Flag::parse_stored(text)?.to_json().to_string()));
    Some(config.ok()?.base)
}

struct Scope<'a>(&'a dyn Objects, &'a EnvironmentKey);

impl Scope<'_> {
    fn config(&self, key: &FlagKey) -> Option<FlagConfig> {
        flag_config(key, self.0.text(&ObjectId::flag(key.shared()))?)
    }
}

impl Documents for Scope<'_> {
    fn segment(&self, key: &SegmentKey) -> Option<Segment> {
        let object = ObjectId::segment(self.1.clone(), key.shared());
        stored::segment_rules(self.0.text(&object)?)
    }

    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, Policy)> {
        let object = ObjectId::policy(self.1.clone(), key.shared());
        self.config(key)
            .zip(Policy::parse_stored(self.0.text(&object)?).ok())
    }
}

impl Objects for Machine {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        self.object(object).map(|found| &*found.value)
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        let (mut seen, mut queue) = (BTreeSet::new(), vec![StateKey::segment(segment)]);
        while let Some(key) = queue.pop() {
            queue.extend(
                self.users_of(environment, &key)
                    .filter(|user| seen.insert((*user).clone()))
                    .cloned(),
            );
        }
        seen.iter().filter_map(StateKey::as_flag).collect()
    }
}
