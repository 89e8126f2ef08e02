//! What a pending change does, in the lines that an approver reads.

use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingChange, PendingOp, PendingWrite, Ramp};
use serde_json::{Value, json};

use crate::editing::{describe, stored};

pub(crate) fn lines(view: &Machine, change: &PendingChange, write: &PendingWrite) -> Vec<String> {
    let switched = |before: &Value, on: bool| {
        let mut after = before.clone();
        after["enabled"] = on.into();
        describe::diff(before, &after)
    };
    match (write.op, &change.rollout) {
        (_, Some(ramp)) => {
            let mut lines = if write.before.is_null() {
                Vec::new()
            } else {
                switched(&write.before, true)
            };
            lines.extend(ramp_lines(ramp).into_iter().map(|line| format!("+ {line}")));
            lines
        }
        (PendingOp::Enable | PendingOp::Disable, _) => {
            let (on, policy) = (
                write.op == PendingOp::Enable,
                write.object().map(|object| stored(view, &object)),
            );
            match policy.filter(Value::is_object) {
                Some(mut before) => {
                    before["enabled"] = (!on).into();
                    switched(&before, on)
                }
                None => vec![format!(
                    "+ {}, with a new policy for all subjects",
                    if on { "Enabled" } else { "Disabled" }
                )],
            }
        }
        (PendingOp::Members, _) => match (write.value["action"].as_str(), &write.value["ids"]) {
            (Some("remove"), ids) => describe::diff(&json!({"included": ids}), &json!({})),
            (Some("exclude"), ids) => describe::diff(&json!({}), &json!({"excluded": ids})),
            (_, ids) => describe::diff(&json!({}), &json!({"included": ids})),
        },
        _ => describe::diff(&write.before, &write.value),
    }
}

fn ramp_lines(ramp: &Ramp) -> [String; 2] {
    let steps = Vec::from_iter(ramp.steps.iter().map(|step| format!("{step}%"))).join(", ");
    let every =
        humantime::format_duration(std::time::Duration::from_secs(ramp.every_seconds.into()));
    let guard = match (&ramp.metric, ramp.query.as_ref().zip(ramp.max)) {
        (Some(metric), _) => format!("Roll back if the metric {metric} gets worse"),
        (None, Some((query, max))) => format!("Roll back if {query} exceeds {max}"),
        (None, None) => "No guard".into(),
    };
    [
        format!(
            "Serve {} instead of {} to {steps}, one step every {every}",
            ramp.variant, ramp.control
        ),
        guard,
    ]
}
