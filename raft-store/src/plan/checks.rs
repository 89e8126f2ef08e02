//! What every change set must pass, whatever its kinds: its shape, its values, the quotas and the references.

use std::collections::BTreeSet;

use pennon_evaluator::{DEPTH_MAX, Fault, Limits, StateKey, check_graph};

use super::derive::{depth_below, name_of, object_of, user_too_far_above, users_left};
use super::{Decided, DraftBatch, WRITES_MAX, bounds, flag_of, tokens, value_schemas, written};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Refusal, Write};
use crate::model::kind::parse_flag;
use crate::model::request::{Operation, Request};

impl DraftBatch {
    /// Checks a value that needs nothing else to be judged.
    pub(super) fn check_alone(
        &self,
        next: &Machine,
        decided: &Decided,
        write: &Write,
        limits: &Limits,
        restores: bool,
    ) -> Result<(), Refusal> {
        let object = &write.object;
        if let (Some(environment), Some(_)) = (object.environment(), &write.value) {
            let environment = ObjectId::environment_object(environment.shared());
            if next.object(&environment).is_none() {
                return Err(Refusal::NotFound {
                    object: environment,
                });
            }
        }
        let Some(value) = &write.value else {
            return Ok(());
        };
        let invalid = |faults| Refusal::Invalid {
            write: decided.at(object),
            faults,
        };
        let check_value =
            || (object.kind().spec().check_value)(object.key(), value).map_err(invalid);
        match object.kind() {
            Kind::Flag => {
                let config = parse_flag(object.key(), value).map_err(invalid)?;
                config.check_within(limits).map_err(invalid)?;
                if !restores {
                    bounds::check_nesting(&config).map_err(invalid)?;
                    let stored = self.machine.object(object).map(|found| &*found.value);
                    value_schemas::check(value, stored).map_err(invalid)?;
                }
                match self.salt_of(object).filter(|was| *was != config.salt) {
                    Some(was) if !restores => Err(invalid(vec![salt_fault(&was)])),
                    _ => Ok(()),
                }
            }
            Kind::Policy => {
                let flag = ObjectId::flag(object.key_arc());
                match next.object(&flag) {
                    None => Err(Refusal::NotFound { object: flag }),
                    // It is parsed when it is compiled, and nobody wrote it.
                    Some(_) if decided.switched.contains(object) => Ok(()),
                    Some(_) => check_value(),
                }
            }
            Kind::Retention if !restores => {
                let object = ObjectId::environment_object(object.key_arc());
                next.object(&object).ok_or(Refusal::NotFound { object })?;
                check_value()
            }
            // The machine has just parsed it.
            Kind::Pending if next.pending(object.key()).is_some() => Ok(()),
            _ if decided.edited.contains_key(object) => Ok(()),
            _ => check_value(),
        }
    }

    /// The salt that a flag has had so far. It stays what it was: it decides who gets what. (I7)
    fn salt_of(&self, flag: &ObjectId) -> Option<String> {
        let salt = flag_of(&self.machine, flag).ok()?.salt;
        Some(salt.unwrap_or_else(|| flag.key().to_owned()))
    }

    /// Nobody adds what would be too many; what is there already may change.
    pub(super) fn check_quotas(&self, next: &Machine, limits: &Limits) -> Result<(), Refusal> {
        for (kind, what, max) in [
            (Kind::Flag, "flags", limits.flags_max),
            (Kind::Environment, "environments", limits.environments_max),
            (Kind::Token, "tokens", tokens::COUNT_MAX),
        ] {
            let count = next.count(kind);
            if count > max && count > self.machine.count(kind) {
                let (what, max) = (what.into(), max as u64);
                return Err(Refusal::Quota { what, max });
            }
        }
        Ok(())
    }

    /// Nothing may be left dangling and nothing may be cyclic, also between two change sets of one
    /// batch: the draft holds them all.
    pub(super) fn check_references(
        &self,
        next: &Machine,
        decided: &Decided,
        restores: bool,
    ) -> Result<(), Refusal> {
        for write in &decided.writes {
            // A flag can be a prerequisite before it has a policy: a restore goes back to that.
            if restores && write.object.kind() == Kind::Policy {
                continue;
            }
            let users = users_left(&self.machine, next, write);
            if !users.is_empty() {
                return Err(Refusal::InUse {
                    object: write.object.clone(),
                    users,
                });
            }
        }
        for change in &decided.compiled {
            // A kill switch has to work, whatever somebody made of the states that a flag uses; and it changes none.
            let object = object_of(&change.environment, &change.key);
            if object.is_some_and(|policy| decided.switched.contains(&policy)) {
                continue;
            }
            let uses = |key: &StateKey| bounds::dependencies(next, &change.environment, key);
            if uses(&change.key).is_empty() {
                continue;
            }
            let invalid = |message: String| {
                let object = object_of(&change.environment, &change.key);
                let write = object.map_or(0, |object| decided.at(&object));
                let faults = vec![Fault::new("", message)];
                Refusal::Invalid { write, faults }
            };
            check_graph(&change.key, &uses, DEPTH_MAX)
                .map_err(|fault| invalid(fault.to_string()))?;
            let below = depth_below(&change.key, &uses);
            if let Some(user) = user_too_far_above(next, change, DEPTH_MAX - below) {
                let user = name_of(&change.environment, &user);
                return Err(invalid(format!(
                    "with this change, the dependencies of {user} would be deeper than {DEPTH_MAX}"
                )));
            }
        }
        Ok(())
    }
}

pub(super) fn check_shape(request: &Request, is_bounded: bool) -> Result<(), Refusal> {
    let counted = written(request).filter(|object| object.kind() != Kind::AppliedFile);
    if is_bounded && request.onto.is_none() && counted.count() > WRITES_MAX {
        return Err(Refusal::Quota {
            what: "writes in one change set".into(),
            max: WRITES_MAX as u64,
        });
    }
    let mut seen = BTreeSet::new();
    let writes = request.writes.iter().enumerate();
    for (at, write) in writes.filter(|(_, write)| write.operation != Operation::Rely) {
        if !seen.insert(&write.object) {
            let fault = Fault::new(
                "",
                format!("{} is written twice in one change set", write.object),
            );
            return Err(Refusal::Invalid {
                write: at as u32,
                faults: vec![fault],
            });
        }
    }
    Ok(())
}

fn salt_fault(salt: &str) -> Fault {
    let message = format!(
        "the salt is fixed at creation ({salt:?}); changing it would reassign subjects. Omit it or use the same value"
    );
    Fault::new("/salt", message)
}
