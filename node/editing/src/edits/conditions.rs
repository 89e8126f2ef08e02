//! The new conditions of a rule, in a policy or a segment.

use pennon_client::api::TargetingEdit;
use pennon_evaluator::document::{Clause, Document};
use pennon_evaluator::lint::Warning;
use serde_json::Value;

use super::values::GivenOptions;
use super::{EditError, draft, invalid};

#[derive(Clone, Debug, Default)]
pub struct Conditions {
    pub(super) clauses: Vec<Clause>,
    pub(super) options: GivenOptions,
    /// Whether each replaces only the clause on its attribute.
    pub(super) keeps_others: bool,
}

/// A new condition accepts the common forms of times and versions, unless it says otherwise.
pub(super) fn read(
    field: &'static str,
    mut when: Vec<Value>,
    notes: &mut Vec<Warning>,
) -> Result<Vec<Clause>, EditError> {
    notes.extend(draft::expand_clauses(&mut when).map_err(|why| why.in_field(field))?);
    let read = |written: &Value| {
        let mut clause =
            Clause::from_json(written).map_err(|why| EditError::from(why).in_field(field))?;
        clause.lenient |=
            written.get("lenient").is_none() && (clause.op.is_temporal() || clause.op.is_semver());
        Ok(clause)
    };
    when.iter().map(read).collect()
}

impl Conditions {
    /// Takes `when` or `conditions` out of an edit.
    pub(super) fn take(
        given: &mut TargetingEdit,
        notes: &mut Vec<Warning>,
    ) -> Result<Option<Self>, EditError> {
        let keeps_others = given.conditions.is_some();
        let (field, written) = match (given.when.take(), given.conditions.take()) {
            (None, None) => return Ok(None),
            (Some(all), None) => ("when", all),
            (None, Some(some)) => ("conditions", some),
            _ => return Err(invalid("give either when or conditions")),
        };
        Ok(Some(Self {
            options: GivenOptions::of(&written),
            clauses: read(field, written, notes)?,
            keeps_others,
        }))
    }

    pub(super) fn apply(mut self, when: &mut Vec<Clause>) -> Result<(), EditError> {
        self.options.keep_others(when, &mut self.clauses);
        if !self.keeps_others {
            *when = self.clauses;
            return Ok(());
        }
        let mut unreplaced = Vec::from_iter(0..when.len());
        for new in self.clauses {
            let mut found = unreplaced.clone();
            found.retain(|at| when[*at].attribute == new.attribute);
            if found.is_empty() {
                when.push(new);
                continue;
            }
            // Such as the two ends of a range.
            if found.len() > 1 {
                found.retain(|at| (when[*at].op, when[*at].negate) == (new.op, new.negate));
            }
            let [at] = found[..] else {
                let name = new.attribute.as_deref().unwrap_or("segments");
                let why = format!(
                    "the rule has several conditions on {name}, and the operator does not single one out; \
                     replace all its conditions instead"
                );
                return Err(invalid(why).in_field("conditions"));
            };
            unreplaced.retain(|other| *other != at);
            when[at] = new;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::Op;

    use super::*;

    fn clauses(text: &str) -> Vec<Clause> {
        let clause = |text: &str| {
            let words = Vec::from_iter(text.split(' '));
            Clause::new(
                Some(words[0]),
                Op::named(words[1]).unwrap(),
                vec![words[2].into()],
            )
        };
        text.split(", ").map(clause).collect()
    }

    #[test]
    fn a_condition_replaces_only_the_one_on_its_attribute() {
        for (old, new, expected) in [
            ("a in 1, b in 2", "a in 3", Some("a in 3, b in 2")),
            ("a in 1, b in 2", "b gt 3", Some("a in 1, b gt 3")),
            ("a in 1", "b in 2", Some("a in 1, b in 2")),
            ("a gt 1, a lt 9", "a lt 5", Some("a gt 1, a lt 5")),
            ("a gt 1", "a gt 2, a lt 5", Some("a gt 2, a lt 5")),
            ("a gt 1, a lt 9", "a in 5", None),
            ("a contains x, a contains y", "a contains z", None),
        ] {
            let mut when = clauses(old);
            let edit = Conditions {
                clauses: clauses(new),
                keeps_others: true,
                ..Conditions::default()
            };
            assert_eq!(
                edit.apply(&mut when).ok().map(|()| when),
                expected.map(clauses),
                "{old} with {new}"
            );
        }
    }
}
