//! Turns the history lines of one version into webhook events. They name objects and never carry their values.

use pennon_raft_store::changes::Line;
use pennon_raft_store::command::{Change, ObjectKind};
use pennon_raft_store::values::{PendingChange, StoredValue, Webhook};
use serde_json::{Value, json};

/// The objects that one event lists at most.
const OBJECTS_MAX: usize = 100;

pub(super) struct Event {
    kind: String,
    time_ms: u64,
    /// Empty if it affects all.
    environments: Vec<String>,
    text: String,
    data: Value,
}

pub(super) fn of(lines: &[Line]) -> Vec<Event> {
    let mut sets: Vec<Vec<&Line>> = Vec::new();
    for line in lines
        .iter()
        .filter(|line| !line.change.object.kind().is_operational())
    {
        match sets
            .iter_mut()
            .find(|set| set[0].change.origin == line.change.origin)
        {
            Some(set) => set.push(line),
            None => sets.push(vec![line]),
        }
    }
    let pending = lines
        .iter()
        .map(|line| &line.change)
        .filter(|change| change.object.kind() == ObjectKind::Pending);
    sets.iter()
        .map(|set| applied(set))
        .chain(pending.flat_map(transitions))
        .chain(sets.iter().filter_map(|set| overridden(set, lines)))
        .collect()
}

/// The event of an override without a pending change, whose timeline would have it.
fn overridden(set: &[&Line], lines: &[Line]) -> Option<Event> {
    let Change {
        origin, version, ..
    } = &set[0].change;
    origin.approval().filter(|approval| approval.is_override)?;
    let is_step = |line: &Line| {
        let change = line
            .change
            .value
            .as_deref()
            .filter(|_| line.change.object.kind() == ObjectKind::Pending);
        let change = change.and_then(|text| PendingChange::parse(text).ok());
        let last = change.as_ref().and_then(|change| change.timeline.last());
        line.change.origin == *origin
            && last.is_some_and(|event| matches!(&*event.event, "step" | "applied"))
    };
    if lines.iter().any(is_step) {
        return None;
    }
    let mut event = applied(set);
    let mut environments = event.environments.clone();
    environments.sort();
    environments.dedup();
    event.kind = "approval.overridden".into();
    event.data = json!({
        "version": version,
        "actor": origin.actor,
        "summary": match set.len() - 1 {
            0 => format!("change the {}", set[0].change.object),
            more => format!("change the {}, and {more} more", set[0].change.object),
        },
        "detail": origin.stated_reason(),
        "state": "applied",
        "environments": environments,
        "objects": event.data["objects"],
    });
    Some(event)
}

fn applied(set: &[&Line]) -> Event {
    let Change {
        version,
        origin,
        time_ms,
        object,
        ..
    } = &set[0].change;
    let describe = |line: &&Line| {
        let Change {
            object,
            previous,
            value,
            ..
        } = &line.change;
        let op = match (value.is_some() || line.omits_value, previous) {
            (false, _) => "delete",
            (true, None) => "create",
            (true, Some(_)) => "change",
        };
        let mut shown = json!({"kind": object.kind().as_str(), "environment": object.environment().map(|key| key.as_str()), "key": object.key(), "op": op});
        if let (ObjectKind::Policy, Some(value)) = (object.kind(), value) {
            shown["enabled"] = pennon_evaluator::document::is_enabled(value).into();
        }
        shown
    };
    let objects = Vec::from_iter(set.iter().take(OBJECTS_MAX).map(describe));
    let mut text = format!(
        "{} {}d the {object}",
        origin.actor,
        objects[0]["op"].as_str().unwrap_or_default()
    );
    text.extend(
        objects[0]["enabled"]
            .as_bool()
            .map(|on| if on { " (on)" } else { " (off)" }),
    );
    text.extend((set.len() > 1).then(|| format!(", and {} more", set.len() - 1)));
    text.extend(origin.stated_reason().map(|reason| format!(": {reason}")));
    let environments: Option<Vec<String>> = set
        .iter()
        .map(|line| line.change.object.environment().map(ToString::to_string))
        .collect();
    Event {
        kind: "change.applied".into(),
        time_ms: *time_ms,
        environments: environments.unwrap_or_default(),
        text,
        data: json!({
            "version": version,
            "actor": origin.actor,
            "reason": origin.stated_reason(),
            "approved_by": origin.approval().map(|approval| approval.by),
            "is_override": origin.approval().is_some_and(|approval| approval.is_override),
            "objects": objects,
            "objects_total": set.len(),
        }),
    }
}

fn transitions(line: &Change) -> Vec<Event> {
    let Some(Ok(change)) = line.value.as_deref().map(PendingChange::parse) else {
        return Vec::new();
    };
    let (key, summary) = (line.object.key(), change.summary());
    let new = change
        .timeline
        .iter()
        .filter(|event| event.version == line.version.get());
    new.map(|event| {
        let group = match event.event.as_str() {
            "requested" | "approved" | "overridden" => "approval",
            _ if change.rollout.is_some() => "rollout",
            _ => "pending",
        };
        let detail = if event.detail.is_empty() {
            String::new()
        } else {
            format!(": {}", event.detail)
        };
        Event {
            kind: format!("{group}.{}", event.event),
            time_ms: line.time_ms,
            environments: change.environments.clone(),
            text: format!(
                "{key} ({summary}): {} by {}{detail}",
                event.event.replace('_', " "),
                event.by
            ),
            data: json!({
                "version": line.version,
                "actor": event.by,
                "pending": key,
                "summary": summary,
                "detail": event.detail,
                "state": change.state,
                "environments": change.environments,
                "evidence": change.evidence,
                "receipt": change.receipt,
            }),
        }
    })
    .collect()
}

impl Event {
    pub(super) fn is_for(&self, webhook: &Webhook) -> bool {
        let is_wanted = webhook.events.is_empty()
            || webhook
                .events
                .iter()
                .any(|group| self.kind.starts_with(group));
        is_wanted
            && (webhook.environments.is_empty()
                || self.environments.is_empty()
                || self
                    .environments
                    .iter()
                    .any(|name| webhook.environments.contains(name)))
    }

    pub(super) fn body(&self, is_slack: bool) -> String {
        let time = jiff::Timestamp::from_millisecond(self.time_ms as i64).unwrap_or_default();
        let body = match is_slack {
            // Users' text must not become a mention or a link.
            true => {
                json!({"text": self.text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"), "mrkdwn": false})
            }
            false => json!({"type": self.kind, "timestamp": time.to_string(), "data": self.data}),
        };
        body.to_string()
    }
}
