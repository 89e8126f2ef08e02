//! Decides which outcomes pass a metric's filter. Pure.
//!
//! Attributes are stored as text, so that a number from a client equals the same number from a CSV file.

use pennon_raft_store::values::{EventCondition, EventOperator};
use serde_json::Value;

/// The texts that are numbers, for a backend that has regular expressions. `number` accepts the same.
pub const NUMBER_PATTERN: &str = r"^-?[0-9]+(\.[0-9]+)?$";

/// What a filter makes of an outcome. The worst result of its conditions holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FilterResult {
    Passes = 0,
    Rejected = 1,
    LacksAttribute = 2,
}

pub(crate) fn apply<'a>(
    filter: &[EventCondition],
    attribute: impl Fn(&str) -> Option<&'a str>,
) -> FilterResult {
    let results = filter.iter().map(|condition| {
        // An empty cell of a file, and a missing attribute in ClickHouse, read as the empty text.
        let Some(text) = attribute(&condition.attribute).filter(|text| !text.is_empty()) else {
            return FilterResult::LacksAttribute;
        };
        let mut values = condition.values.iter();
        match values.any(|value| matches(condition.op, text, value)) == condition.negate {
            true => FilterResult::Rejected,
            false => FilterResult::Passes,
        }
    });
    results.max().unwrap_or(FilterResult::Passes)
}

fn matches(op: EventOperator, text: &str, value: &Value) -> bool {
    let order = || number(text)?.partial_cmp(&value.as_f64()?);
    match (op, value) {
        (EventOperator::In, Value::String(wanted)) => text == wanted,
        (EventOperator::In, Value::Bool(wanted)) => text.parse() == Ok(*wanted),
        (EventOperator::In, _) => order().is_some_and(|order| order.is_eq()),
        (EventOperator::Contains, Value::String(part)) => text.contains(part),
        (EventOperator::StartsWith, Value::String(part)) => text.starts_with(part),
        (EventOperator::EndsWith, Value::String(part)) => text.ends_with(part),
        (EventOperator::Lt, _) => order().is_some_and(|order| order.is_lt()),
        (EventOperator::Lte, _) => order().is_some_and(|order| order.is_le()),
        (EventOperator::Gt, _) => order().is_some_and(|order| order.is_gt()),
        (EventOperator::Gte, _) => order().is_some_and(|order| order.is_ge()),
        // A stored metric has no other values for the operators on text.
        _ => false,
    }
}

fn number(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|one| one.is_ascii_digit());
    if !unsigned.splitn(2, '.').all(is_digits) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::FilterResult::*;
    use super::*;

    #[test]
    fn each_operator_reads_text_and_numbers() {
        for (op, value, text, expected) in [
            ("in", json!("shoes"), "shoes", Passes),
            ("in", json!("shoes"), "Shoes", Rejected),
            ("in", json!("007"), "7", Rejected),
            ("in", json!(2), "2.00", Passes),
            ("in", json!(true), "true", Passes),
            ("contains", json!("ho"), "shoes", Passes),
            ("starts_with", json!("/cart"), "/x/cart", Rejected),
            ("ends_with", json!("/cart"), "/x/cart", Passes),
            ("gt", json!(9.5), "10", Passes),
            ("gt", json!(9.5), "1e3", Rejected),
            ("gte", json!(-1), "-1", Passes),
            ("lt", json!(1), "1", Rejected),
            ("lte", json!(1), "1.", Rejected),
            ("lte", json!(1), "", LacksAttribute),
        ] {
            let written = json!({"attribute": "a", "op": op, "values": [value]});
            let mut condition: EventCondition = serde_json::from_value(written).unwrap();
            let found = apply(&[condition.clone()], |_| Some(text));
            assert_eq!(found, expected, "{text} {op} {value}");
            condition.negate = true;
            let negated = apply(&[condition], |_| Some(text));
            assert_eq!(negated == Passes, expected == Rejected, "{text} not {op}");
        }
    }
}
