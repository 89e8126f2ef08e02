//! What a change does, in one line: the title of an entry in a timeline.

use pennon_evaluator::document::{Document, Policy, Rule};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::{PendingChange, PendingOp, Ramp};
use serde::Deserialize;
use serde_json::Value;

use super::diff;
use super::words::{condition, cut, serve, shares};

const PARTS_MAX: usize = 2;
const PART_CHARS_MAX: usize = 90;

/// Null is an absent object. The object's name is left to the caller.
pub fn of(object: &ObjectId, before: &Value, after: &Value) -> String {
    let parts = match (object.stored_kind(), before, after) {
        (_, _, Value::Null) => vec!["delete".into()],
        (Kind::Policy, ..) if let Ok(after) = Policy::from_json(after) => {
            of_policy(Policy::from_json(before).ok().as_ref(), &after)
        }
        (Kind::Pending, ..) if let Ok(change) = PendingChange::deserialize(after) => {
            let event = change
                .timeline
                .last()
                .map(|last| last.event.replace('_', " "));
            return format!("{}: {}", event.unwrap_or_default(), of_pending(&change));
        }
        (_, Value::Null, _) => vec!["create".into()],
        _ => Vec::new(),
    };
    let parts = match parts.is_empty() {
        true => of_lines(&diff::of(object, before, after).lines),
        false => parts,
    };
    let shown = parts.iter().take(PARTS_MAX);
    let mut shown = Vec::from_iter(shown.map(|part| cut(part, PART_CHARS_MAX)));
    if parts.len() > PARTS_MAX {
        shown.push(format!("and {} more", parts.len() - PARTS_MAX));
    }
    shown.join("; ")
}

/// The summary of a pending change. That of one plain edit also says what the edit does.
pub fn of_pending(change: &PendingChange) -> String {
    let summary = change.summary();
    match &change.writes[..] {
        [write]
            if write.op == PendingOp::Put
                && change.shortcut.is_none()
                && let Some(object) = write.object() =>
        {
            format!("{summary}: {}", of(&object, &write.before, &write.value))
        }
        _ => summary,
    }
}

/// Where a pending change stands in a timeline: when it next acts or is meant to, or else when it ended.
pub fn time_ms(change: &PendingChange) -> u64 {
    let last_event = change.timeline.last().map_or(0, |event| event.at_ms);
    match (change.state.is_open(), change.step) {
        (true, 0) => change.at_ms.unwrap_or(last_event),
        (true, _) => change.due_ms,
        (false, _) => last_event,
    }
}

/// Empty if only something changed that these words leave out.
fn of_policy(before: Option<&Policy>, after: &Policy) -> Vec<String> {
    let mut parts = Vec::new();
    if before.is_some_and(|policy| policy.enabled) != after.enabled {
        parts.push(if after.enabled { "turn on" } else { "turn off" }.into());
    }
    let old_rules = before.map_or(&[][..], |policy| &policy.rules);
    let added = Vec::from_iter(after.rules.iter().filter(|rule| !old_rules.contains(rule)));
    parts.extend(added.iter().map(|rule| match &rule.when[..] {
        // The rest of its split is the control group.
        _ if Ramp::has_written(rule)
            && let Some(share) = shares(&rule.serve).first() =>
        {
            format!("roll out {share}")
        }
        [] => format!("serve {}", serve(&rule.serve)),
        when => format!("serve {} if {}", serve(&rule.serve), condition(when)),
    }));
    let is_edited = |old: &Rule| {
        let is_same = |new: &&Rule| new.when == old.when || new.id.is_some() && new.id == old.id;
        added.iter().any(is_same)
    };
    let removed = old_rules
        .iter()
        .filter(|rule| !after.rules.contains(rule) && !is_edited(rule));
    parts.extend(removed.map(|rule| match Ramp::has_written(rule) {
        true => "end the rollout".into(),
        false => format!("remove the rule for {}", condition(&rule.when)),
    }));
    if before.is_none_or(|policy| policy.default != after.default) {
        parts.push(format!("serve {} by default", serve(&after.default)));
    }
    if before.map_or(&[][..], |policy| &policy.targets) != after.targets {
        parts.push("change the individual targets".into());
    }
    if before.map_or(&[][..], |policy| &policy.prerequisites) != after.prerequisites {
        parts.push("change the prerequisites".into());
    }
    parts
}

/// The added lines of a diff, or else the removed ones.
fn of_lines(lines: &[String]) -> Vec<String> {
    let signed = |sign: &'static str| lines.iter().filter_map(move |line| line.strip_prefix(sign));
    let added = Vec::from_iter(signed("+ ").map(String::from));
    let removed = Vec::from_iter(signed("- ").map(|line| format!("remove {line}")));
    match (added.is_empty(), removed.is_empty()) {
        (false, _) => added,
        (true, false) => removed,
        (true, true) => vec!["no difference".into()],
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::values::{PendingState, PendingWrite};
    use serde_json::json;

    use super::*;

    fn policy() -> ObjectId {
        ObjectId::policy("prod".parse().unwrap(), "f")
    }

    fn rule(country: &str, variant: &str) -> Value {
        let when = json!([{"attribute": "country", "op": "in", "values": [country]}]);
        json!({"when": when, "serve": {"variant": variant}})
    }

    fn base() -> Value {
        json!({"enabled": true, "rules": [rule("DE", "on")], "default": {"variant": "off"}})
    }

    fn with(field: &str, value: Value) -> Value {
        let mut policy = base();
        policy[field] = value;
        policy
    }

    fn half() -> Value {
        let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]);
        with("default", json!({"rollout": {"weights": weights}}))
    }

    #[test]
    fn a_policy_change_is_titled_by_what_it_changes() {
        let many = json!([rule("A", "on"), rule("B", "on"), rule("C", "on")]);
        for (after, title) in [
            (with("enabled", json!(false)), "turn off"),
            (half(), "serve 50% on / 50% off by default"),
            (
                with("rules", json!([rule("DE", "off")])),
                r#"serve off if country in "DE""#,
            ),
            (
                with("rules", json!([])),
                r#"remove the rule for country in "DE""#,
            ),
            (
                with("rules", many),
                r#"serve on if country in "A"; serve on if country in "B"; and 2 more"#,
            ),
            (with("off_variant", json!("on")), "When off: serve on"),
            (base(), "no difference"),
            (Value::Null, "delete"),
        ] {
            assert_eq!(of(&policy(), &base(), &after), title);
        }
    }

    #[test]
    fn a_changed_value_is_named_by_its_field() {
        let flag = |timeout: u32| json!({"variants": {"a": {"timeout": timeout, "retries": 3}}});
        let object = ObjectId::flag("f");
        assert_eq!(of(&object, &flag(1), &flag(2)), "variant a: timeout = 2");
        assert_eq!(of(&object, &Value::Null, &flag(2)), "create");
    }

    #[test]
    fn a_scheduled_edit_names_its_percentage_and_stands_at_its_time() {
        let mut write = PendingWrite::new(&policy(), PendingOp::Put, half());
        write.before = base();
        let mut change = PendingChange::default();
        (change.state, change.at_ms) = (PendingState::AwaitingApproval, Some(7));
        change.writes.push(write);
        assert_eq!(
            of_pending(&change),
            "change policy f in prod: serve 50% on / 50% off by default"
        );
        assert_eq!(time_ms(&change), 7);
    }
}
