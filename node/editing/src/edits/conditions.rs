//! The new conditions of a rule, in a policy or a segment.

use pennon_client::api::TargetingEdit;
use pennon_evaluator::document::{Clause, Document};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Op};
use serde_json::Value;

use super::values::GivenOptions;
use super::{EditError, draft, invalid};
use crate::present::sentence;

#[derive(Clone, Debug, Default)]
pub struct Conditions {
    pub(super) clauses: Vec<Clause>,
    pub(super) options: GivenOptions,
    pub(super) replaces: Replaced,
}

/// The clauses of a rule that new ones replace.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Replaced {
    #[default]
    All,
    /// Each replaces the one on its attribute.
    SameAttribute,
    Nothing,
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
    /// Takes `when`, `conditions` or `and` out of an edit.
    pub(super) fn take(
        given: &mut TargetingEdit,
        notes: &mut Vec<Warning>,
    ) -> Result<Option<Self>, EditError> {
        let (field, replaces, written) =
            match (given.when.take(), given.conditions.take(), given.and.take()) {
                (None, None, None) => return Ok(None),
                (Some(all), None, None) => ("when", Replaced::All, all),
                (None, Some(some), None) => ("conditions", Replaced::SameAttribute, some),
                (None, None, Some(more)) => ("and", Replaced::Nothing, more),
                _ => {
                    return Err(invalid(
                        "give only one of the fields when, conditions or and",
                    ));
                }
            };
        Ok(Some(Self {
            options: GivenOptions::of(&written),
            clauses: read(field, written, notes)?,
            replaces,
        }))
    }

    pub(super) fn apply(mut self, when: &mut Vec<Clause>) -> Result<Vec<Warning>, EditError> {
        if self.replaces == Replaced::Nothing {
            self.clauses.retain(|new| !when.contains(new));
            when.append(&mut self.clauses);
            return Ok(Vec::new());
        }
        self.options.keep_others(when, &mut self.clauses);
        if self.replaces == Replaced::All {
            *when = self.clauses;
            return Ok(Vec::new());
        }
        let mut replaced = Vec::new();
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
            replaced.push(std::mem::replace(&mut when[at], new));
        }
        replaced.retain(|old| !when.iter().any(|new| succeeds(new, old)));
        let warnings = replaced.into_iter().map(|old| {
            Code::DroppedCondition.warning(format!(
                "this drops the condition that {}; to keep it, use --and instead of --condition",
                sentence::of(&[old])
            ))
        });
        Ok(warnings.collect())
    }
}

/// Whether a comparison is a lower bound. `None` if it is no bound.
fn is_lower_bound(clause: &Clause) -> Option<bool> {
    match clause.op {
        Op::Gt | Op::Gte | Op::SemverGt | Op::SemverGte | Op::After => Some(!clause.negate),
        Op::Lt | Op::Lte | Op::SemverLt | Op::SemverLte | Op::Before => Some(clause.negate),
        _ => None,
    }
}

/// Whether a clause is evidently a new version of another, and not a further restriction that was meant to stand beside it.
fn succeeds(new: &Clause, old: &Clause) -> bool {
    if new.attribute != old.attribute {
        return false;
    }
    if is_lower_bound(old).is_some() {
        return is_lower_bound(new) == is_lower_bound(old);
    }
    // All segments count as one attribute, although a subject can be in several.
    let keeps_segments = old
        .segments()
        .all(|key| new.segments().any(|other| other == key));
    new.negate == old.negate && keeps_segments
}

#[cfg(test)]
mod tests {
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
                replaces: Replaced::SameAttribute,
                ..Conditions::default()
            };
            assert_eq!(
                edit.apply(&mut when).ok().map(|_| when),
                expected.map(clauses),
                "{old} with {new}"
            );
        }
    }
}
