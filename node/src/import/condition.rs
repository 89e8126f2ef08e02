//! Boolean combinations of clauses, kept as alternatives so that each becomes one rule.

use pennon_evaluator::{ConfigSnapshot, Reason, SUBJECT_KEY, Snapshot, Subject, Version};
use serde_json::{Value, json};

use super::{Translation, variant, with_policy};

/// More rules than this from one condition would be unreadable.
const ALTERNATIVES_MAX: usize = 256;

/// Holds if all clauses of any alternative do.
#[derive(Clone, Debug)]
pub(super) struct Condition(pub(super) Vec<Vec<Value>>);

impl From<bool> for Condition {
    fn from(holds: bool) -> Self {
        Self(if holds { vec![Vec::new()] } else { Vec::new() })
    }
}

impl Condition {
    /// One clause with the named options. An empty subject key counts as missing.
    pub(super) fn test(attribute: &str, op: &str, values: Value, options: &[&str]) -> Self {
        let mut clause = json!({"attribute": attribute, "op": op, "values": values});
        options.iter().for_each(|name| clause[name] = true.into());
        let mut test = Self(vec![vec![clause]]);
        if attribute == SUBJECT_KEY && test.holds(&Subject::new("")) == Some(true) {
            test.0[0].extend(Self::exists(attribute).0.concat());
        }
        test
    }

    pub(super) fn exists(attribute: &str) -> Self {
        Self(vec![vec![match attribute {
            SUBJECT_KEY => {
                json!({"attribute": attribute, "op": "in", "values": [""], "negate": true})
            }
            _ => json!({"attribute": attribute, "op": "exists"}),
        }]])
    }

    pub(super) fn in_segment(keys: &[&str]) -> Self {
        Self(vec![vec![json!({"op": "in_segment", "values": keys})]])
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
        let both = |a: &Vec<Value>, b: &Vec<Value>| {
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
        self.toggle(&["negate", "if_missing"])
    }

    /// The opposite, where the attributes are present. A missing one still fails.
    pub(super) fn negate(self) -> Result<Self, String> {
        self.toggle(&["negate"])
    }

    fn toggle(self, options: &[&str]) -> Result<Self, String> {
        let opposite = |mut clause: Value| {
            let is_total = clause["op"] == "exists"
                || clause["op"] == "in_segment"
                || clause["attribute"] == SUBJECT_KEY;
            for name in options
                .iter()
                .filter(|name| **name == "negate" || !is_total)
            {
                if clause
                    .as_object_mut()
                    .and_then(|fields| fields.shift_remove(*name))
                    .is_none()
                {
                    clause[name] = true.into();
                }
            }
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
        let rules: Value = self
            .0
            .iter()
            .map(|when| json!({"when": when, "serve": variant("v")}))
            .collect();
        let mut flag =
            with_policy(json!({"enabled": true, "rules": rules, "default": variant("v")}));
        flag.config = json!({"type": "boolean", "variants": {"v": true}, "off_variant": "v"});
        let environment = "e".parse().ok()?;
        let state = Translation::default()
            .compile("f", &flag)
            .ok()?
            .encoded(&environment);
        let snapshot =
            Snapshot::load(&ConfigSnapshot::new(environment, Version::ZERO, vec![state]).ok()?)
                .ok()?;
        Some(snapshot.evaluate("f", subject).reason == Reason::RuleMatch)
    }
}

/// Whether an operator can compare with a value.
pub(super) fn accepts(op: &str, value: &Value) -> bool {
    Condition::test("a", op, json!([value]), &[])
        .holds(&Subject::default())
        .is_some()
}
