//! Boolean combinations of clauses, kept as alternatives so that each becomes one rule.

use pennon_evaluator::document::{Clause, Rule};
use pennon_evaluator::{
    ConfigSnapshot, Limits, Op, Reason, SUBJECT_KEY, Snapshot, Subject, Version,
};
use serde_json::{Map, Value, json};

use super::{OBJECT_MEMORY_MAX, TOO_LARGE, Translated, Translation, memory, variant};

/// More rules than this from one condition would be unreadable.
const ALTERNATIVES_MAX: usize = 256;

/// Holds if all clauses of any alternative do.
#[derive(Clone, Debug)]
pub(super) struct Condition(pub(super) Vec<Vec<Clause>>);

/// An option of a clause.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Matching {
    IgnoreCase,
    Inclusive,
    Lenient,
    WholeItems,
}

impl From<bool> for Condition {
    fn from(holds: bool) -> Self {
        Self(if holds { vec![Vec::new()] } else { Vec::new() })
    }
}

impl Condition {
    /// One clause, with a list of values. An empty subject key counts as missing.
    pub(super) fn test(attribute: &str, op: Op, values: Value, options: &[Matching]) -> Self {
        let values = serde_json::from_value(values).unwrap_or_default();
        let mut clause = Clause::new(Some(attribute), op, values);
        clause.ignore_case = options.contains(&Matching::IgnoreCase);
        clause.inclusive = options.contains(&Matching::Inclusive);
        clause.lenient = options.contains(&Matching::Lenient);
        clause.whole_items = options.contains(&Matching::WholeItems);
        let mut test = Self(vec![vec![clause]]);
        if attribute == SUBJECT_KEY && test.holds(&Subject::new("")) == Some(true) {
            test.0[0].extend(Self::exists(attribute).0.concat());
        }
        test
    }

    pub(super) fn exists(attribute: &str) -> Self {
        let mut clause = Clause::new(Some(attribute), Op::Exists, Vec::new());
        if attribute == SUBJECT_KEY {
            clause.op = Op::In;
            clause.values.push("".into());
            clause.negate = true;
        }
        Self(vec![vec![clause]])
    }

    pub(super) fn in_segment(keys: &[&str]) -> Self {
        let keys = keys.iter().map(|key| Value::from(*key)).collect();
        Self(vec![vec![Clause::new(None, Op::InSegment, keys)]])
    }

    /// Roughly the bytes that it takes.
    pub(super) fn memory(&self) -> usize {
        let clauses = self.0.iter().flatten();
        clauses
            .map(|clause| {
                let name = clause.attribute.as_ref().map_or(0, String::len);
                size_of::<Clause>() + name + clause.values.iter().map(memory).sum::<usize>()
            })
            .sum()
    }

    pub(super) fn or(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(super) fn and(self, other: Self) -> Result<Self, String> {
        if self.0.len() * other.0.len() > ALTERNATIVES_MAX {
            return Err(format!(
                "a condition would need more than {ALTERNATIVES_MAX} rules"
            ));
        }
        if self.memory() * other.0.len() + other.memory() * self.0.len() > OBJECT_MEMORY_MAX {
            return Err(TOO_LARGE.into());
        }
        let both = |a: &Vec<Clause>, b: &Vec<Clause>| {
            a.iter()
                .chain(b.iter().filter(|clause| !a.contains(clause)))
                .cloned()
                .collect()
        };
        Ok(Self(
            self.0
                .iter()
                .flat_map(|a| other.0.iter().map(move |b| both(a, b)))
                .collect(),
        ))
    }

    /// The opposite, also for missing attributes.
    pub(super) fn not(self) -> Result<Self, String> {
        self.toggle(true)
    }

    /// The opposite, where the attributes are present. A missing one still fails.
    pub(super) fn negate(self) -> Result<Self, String> {
        self.toggle(false)
    }

    fn toggle(self, also_if_missing: bool) -> Result<Self, String> {
        let opposite = |mut clause: Clause| {
            let can_be_missing =
                clause.op.compares() && clause.attribute.as_deref() != Some(SUBJECT_KEY);
            clause.negate = !clause.negate;
            clause.if_missing ^= also_if_missing && can_be_missing;
            vec![clause]
        };
        self.0
            .into_iter()
            .try_fold(Self::from(true), |all, clauses| {
                all.and(Self(clauses.into_iter().map(opposite).collect()))
            })
    }

    /// Evaluates the condition; `None` if it does not compile.
    pub(super) fn holds(&self, subject: &Subject) -> Option<bool> {
        let mut flag = Translated::new(true);
        let rules = self
            .0
            .iter()
            .map(|when| Rule::new(when.clone(), variant("v")));
        flag.policy.rules = rules.collect();
        flag.rule(true.into(), &variant("v"));
        flag.define(Map::from_iter([("v".into(), true.into())]), "v", None);
        let environment = "e".parse().ok()?;
        let state = Translation::default()
            .compile("f", &flag, &Limits::GREATEST)
            .ok()?
            .encoded(&environment);
        let snapshot =
            Snapshot::load(&ConfigSnapshot::new(environment, Version::ZERO, vec![state]).ok()?)
                .ok()?;
        Some(snapshot.evaluate("f", subject).reason == Reason::RuleMatch)
    }
}

/// Whether an operator can compare with a value.
pub(super) fn accepts(op: Op, value: &Value) -> bool {
    Condition::test("a", op, json!([value]), &[])
        .holds(&Subject::default())
        .is_some()
}
