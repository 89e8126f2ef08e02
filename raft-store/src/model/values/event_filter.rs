//! The conditions by which a metric selects outcomes.

use pennon_evaluator::{Fault, KEY_LEN_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::require;

const CONDITIONS_MAX: usize = 5;
const VALUES_MAX: usize = 100;
/// The longest value of an outcome's attribute, in bytes.
pub const OUTCOME_ATTRIBUTE_LEN_MAX: usize = 1_024;

/// A test of one attribute of an outcome. An outcome without the attribute never matches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventCondition {
    /// The name of the attribute.
    pub attribute: String,
    /// How it is compared. A number also matches its digits as text.
    pub op: EventOperator,
    /// Strings, numbers or booleans, of which one must match.
    pub values: Vec<Value>,
    /// Whether none must match instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub negate: bool,
}

/// The operators of flags' clauses that a metric can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "documented on the field, so that the schema is a plain enum"
)]
pub enum EventOperator {
    In,
    Contains,
    StartsWith,
    EndsWith,
    Lt,
    Lte,
    Gt,
    Gte,
}

impl EventCondition {
    fn check(&self, pointer: &str) -> Result<(), Fault> {
        require(
            (1..=KEY_LEN_MAX).contains(&self.attribute.len()),
            &format!("{pointer}/attribute"),
            format!("must have 1 to {KEY_LEN_MAX} bytes"),
        )?;
        let pointer = format!("{pointer}/values");
        require(
            (1..=VALUES_MAX).contains(&self.values.len()),
            &pointer,
            format!("must list 1 to {VALUES_MAX} values"),
        )?;
        let is_text = |value: &Value| {
            let length = value.as_str().map_or(0, str::len);
            (1..=OUTCOME_ATTRIBUTE_LEN_MAX).contains(&length)
        };
        let texts = format!("strings of 1 to {OUTCOME_ATTRIBUTE_LEN_MAX} bytes");
        let mut values = self.values.iter();
        let (fits, expected) = match self.op {
            EventOperator::In => (
                values.all(|one| is_text(one) || one.is_number() || one.is_boolean()),
                format!("numbers, booleans or {texts}"),
            ),
            EventOperator::Contains | EventOperator::StartsWith | EventOperator::EndsWith => {
                (values.all(is_text), texts)
            }
            EventOperator::Lt | EventOperator::Lte | EventOperator::Gt | EventOperator::Gte => {
                (values.all(Value::is_number), "numbers".into())
            }
        };
        require(fits, &pointer, format!("must be {expected}"))
    }
}

pub(super) fn check_filter(conditions: &[EventCondition]) -> Result<(), Fault> {
    require(
        conditions.len() <= CONDITIONS_MAX,
        "/where",
        format!("must have at most {CONDITIONS_MAX} conditions"),
    )?;
    for (at, condition) in conditions.iter().enumerate() {
        condition.check(&format!("/where/{at}"))?;
    }
    Ok(())
}
