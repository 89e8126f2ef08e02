//! The SQL that gives the same results as [`pennon_analysis::filters`].

use pennon_analysis::filters::{FilterResult, NUMBER_PATTERN};
use pennon_raft_store::values::{EventCondition, EventOperator};
use serde_json::Value;

use super::literal;

/// The number of a row's [`FilterResult`]. `attribute` gives the text of an attribute.
pub(super) fn result(filter: &[EventCondition], attribute: impl Fn(&str) -> String) -> String {
    let mut lacks = Vec::new();
    let mut passes = Vec::new();
    for condition in filter {
        let text = attribute(&condition.attribute);
        let values = condition.values.iter();
        let tests = Vec::from_iter(values.map(|value| matches(condition.op, &text, value)));
        let not = if condition.negate { "NOT " } else { "" };
        lacks.push(format!("{text} = ''"));
        passes.push(format!("({not}({}))", tests.join(" OR ")));
    }
    format!(
        "multiIf({}, {}, {}, {}, {})",
        lacks.join(" OR "),
        FilterResult::LacksAttribute as u8,
        passes.join(" AND "),
        FilterResult::Passes as u8,
        FilterResult::Rejected as u8
    )
}

fn matches(op: EventOperator, text: &str, value: &Value) -> String {
    let wanted = match value {
        Value::String(wanted) => literal(wanted),
        other => literal(&other.to_string()),
    };
    let comparison = match op {
        EventOperator::In if !value.is_number() => return format!("{text} = {wanted}"),
        EventOperator::Contains => return format!("position({text}, {wanted}) > 0"),
        EventOperator::StartsWith => return format!("startsWith({text}, {wanted})"),
        EventOperator::EndsWith => return format!("endsWith({text}, {wanted})"),
        EventOperator::In => "=",
        EventOperator::Lt => "<",
        EventOperator::Lte => "<=",
        EventOperator::Gt => ">",
        EventOperator::Gte => ">=",
    };
    // ClickHouse does not read text as the nearest number, so 2.5 and 2.50 could differ in their last bit.
    let number = |text: &str| format!("round(toFloat64OrZero({text}), 9)");
    format!(
        "(match({text}, {}) AND {} {comparison} {})",
        literal(NUMBER_PATTERN),
        number(text),
        number(&wanted)
    )
}
