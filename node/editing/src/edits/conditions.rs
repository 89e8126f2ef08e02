//! The new conditions of a rule, in a policy or a segment.

use pennon_client::api::TargetingEdit;
use pennon_evaluator::document::{Clause, Document};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Op};
use serde_json::Value;

use super::values::GivenOptions;
use super::{EditError, draft, invalid, list, mistakes};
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

/// The conditions of a new rule or experiment.
pub(crate) fn read_new(
    mut when: Vec<Value>,
    notes: &mut Vec<Warning>,
) -> Result<Vec<Clause>, EditError> {
    let clauses = read("when", &mut when, notes)?;
    mistakes::check_together(&clauses).map_err(|why| why.in_field("when"))?;
    Ok(clauses)
}

/// A new comparison accepts numbers as text and the common forms of times and versions, unless it says otherwise.
fn read(
    field: &'static str,
    when: &mut [Value],
    notes: &mut Vec<Warning>,
) -> Result<Vec<Clause>, EditError> {
    notes.extend(draft::expand_clauses(&mut *when).map_err(|why| why.in_field(field))?);
    let mut clauses = Vec::new();
    for written in when {
        turn_around(written);
        let mut clause =
            Clause::from_json(written).map_err(|why| EditError::from(why).in_field(field))?;
        let op = clause.op;
        if written.get("lenient").is_none() {
            clause.lenient = op.is_numeric() || op.is_temporal() || op.is_semver();
        }
        clauses.push(clause);
    }
    Ok(clauses)
}

/// Writes a negated comparison as its opposite. `not lt 18` would also match a value that is no number, and `gte 18` does not.
pub(super) fn turn_around(written: &mut Value) {
    // With several bounds, a comparison matches any of them, and its negation none.
    if written["negate"] != true || list(&written["values"]).len() != 1 {
        return;
    }
    let opposite = match written["op"].as_str().and_then(Op::named) {
        Some(Op::Lt) => Op::Gte,
        Some(Op::Lte) => Op::Gt,
        Some(Op::Gt) => Op::Lte,
        Some(Op::Gte) => Op::Lt,
        Some(Op::SemverLt) => Op::SemverGte,
        Some(Op::SemverLte) => Op::SemverGt,
        Some(Op::SemverGt) => Op::SemverLte,
        Some(Op::SemverGte) => Op::SemverLt,
        Some(Op::Before) => Op::After,
        Some(Op::After) => Op::Before,
        _ => return,
    };
    written["op"] = opposite.to_string().into();
    if opposite.is_temporal() {
        written["inclusive"] = (written["inclusive"] != true).into();
    }
    if let Some(fields) = written.as_object_mut() {
        fields.shift_remove("negate");
    }
}

/// Whether two rules have the same conditions, in any order. An earlier release stored number conditions as strict.
pub(super) fn are_same(one: &[Clause], other: &[Clause]) -> bool {
    let has = |all: &[Clause], clause: &Clause| {
        all.iter().any(|candidate| {
            let mut candidate = candidate.clone();
            candidate.lenient = clause.lenient;
            candidate == *clause
        })
    };
    one.iter().all(|clause| has(other, clause)) && other.iter().all(|clause| has(one, clause))
}

impl Conditions {
    /// Takes `when`, `conditions` or `and` out of an edit.
    pub(super) fn take(
        given: &mut TargetingEdit,
        notes: &mut Vec<Warning>,
    ) -> Result<Option<Self>, EditError> {
        let (field, replaces, mut written) =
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
        let clauses = read(field, &mut written, notes)?;
        Ok(Some(Self {
            options: GivenOptions::of(&written),
            clauses,
            replaces,
        }))
    }

    pub(super) fn apply(self, when: &mut Vec<Clause>) -> Result<Vec<Warning>, EditError> {
        let field = match self.replaces {
            Replaced::All => "when",
            Replaced::SameAttribute => "conditions",
            Replaced::Nothing => "and",
        };
        let warnings = self.replace(when)?;
        mistakes::check_together(when).map_err(|why| why.in_field(field))?;
        Ok(warnings)
    }

    fn replace(mut self, when: &mut Vec<Clause>) -> Result<Vec<Warning>, EditError> {
        if self.replaces == Replaced::Nothing {
            self.clauses.retain(|new| !when.contains(new));
            for new in self.clauses {
                // Conditions are tested in order, so only there does it keep the attribute from being counted as missing.
                let is_guard = new.op == Op::Exists && !new.negate;
                let at = if is_guard { 0 } else { when.len() };
                when.insert(at, new);
            }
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
                vec![words[2].parse().unwrap_or(words[2].into())],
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
