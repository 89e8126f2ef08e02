//! Replays the requests that a release answered, and compares the responses.

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::until;
use serde::Deserialize;
use serde_json::Value;

use super::{DEADLINE, Released, since_0_4, v0_2, v0_3, v0_4, v0_5, v0_6, v0_7};

/// One line of `transcripts/NAME.jsonl`.
#[derive(Deserialize)]
pub(super) struct Exchange {
    /// The file with the caller's token.
    token: String,
    method: String,
    pub(super) path: String,
    pub(super) body: Option<Value>,
    /// The part of the response that was recorded.
    pointer: String,
    pub(super) response: Value,
}

impl Released {
    pub(super) fn transcript(&self, name: &str) -> Vec<Exchange> {
        let text = self.text(&format!("transcripts/{name}.jsonl"));
        assert!(!text.is_empty(), "the transcript {name} is empty");
        let lines = text.lines();
        let mut exchanges = Vec::from_iter(lines.map(|line| serde_json::from_str(line).unwrap()));
        for exchange in &mut exchanges {
            match self.commit {
                v0_2::COMMIT => v0_2::adapt(exchange),
                v0_3::COMMIT => v0_3::adapt(exchange),
                v0_4::COMMIT | v0_5::COMMIT | v0_6::COMMIT | v0_7::COMMIT => {
                    since_0_4::adapt(exchange)
                }
                _ => {}
            }
            let is_before_0_5 = matches!(self.commit, v0_2::COMMIT | v0_3::COMMIT | v0_4::COMMIT);
            if exchange.path.contains("/results") && is_before_0_5 {
                remove_relative_intervals(&mut exchange.response);
            }
            if exchange.path.contains("/results") {
                remove_later_intervals(&mut exchange.response);
                remove_key_warning(&mut exchange.response);
            }
            remove_guard_reports(&mut exchange.response);
            remove_credentials(&mut exchange.response);
        }
        exchanges
    }

    /// Repeats each GET until it matches, because the leader applies steps in the background.
    pub(super) async fn replay(&self, name: &str) {
        self.replay_exchanges(name, &self.transcript(name)).await;
    }

    /// The same after the raise. Policies no longer have the steps, and versions differ, so it compares the states of the rollouts and what subjects get.
    pub(super) async fn replay_rollouts(&self, name: &str) {
        self.await_raise().await;
        let mut exchanges = self.transcript(name);
        exchanges.retain(|exchange| !exchange.path.contains("/policies/"));
        for exchange in &mut exchanges {
            let Some(response) = exchange.response.as_object_mut() else {
                continue;
            };
            if exchange.pointer == "/value" {
                response
                    .retain(|name, _| ["state", "step", "rollout", "evidence"].contains(&&**name));
            } else if exchange.method == "POST" && exchange.path.starts_with("/v1/pending-changes/")
            {
                response.retain(|name, _| name == "pending");
            }
        }
        self.replay_exchanges(name, &exchanges).await;
    }

    /// After a recovery, a running experiment has the same figures, but is marked as incomplete.
    pub(super) async fn replay_events_after_recovery(&self) {
        let mut exchanges = self.transcript("events");
        for exchange in &mut exchanges {
            if let Some(results) = exchange.response.as_object_mut()
                && exchange.path.ends_with("/results")
            {
                results.retain(|name, _| name == "variants");
            }
        }
        self.replay_exchanges("events", &exchanges).await;
    }

    async fn replay_exchanges(&self, name: &str, exchanges: &[Exchange]) {
        for (index, exchange) in exchanges.iter().enumerate() {
            let outcome = match exchange.method.as_str() {
                "GET" => until("the recorded response", DEADLINE, || self.repeat(exchange))
                    .await
                    .map_err(|why| why.to_string()),
                _ => self.repeat(exchange).await,
            };
            if let Err(why) = outcome {
                panic!("{name}.jsonl:{}: {}: {why}", index + 1, exchange.path);
            }
        }
    }

    /// The newest version in the recorded audit log.
    fn last_change(&self) -> u64 {
        let objects = self.transcript("objects");
        let audit = objects.iter().find(|one| one.path.starts_with("/v1/audit"));
        let lines = audit.unwrap().response["items"].as_array().unwrap().iter();
        let versions = lines.filter_map(|line| line["version"].as_u64());
        versions.max().unwrap()
    }

    async fn repeat(&self, exchange: &Exchange) -> Result<(), String> {
        let method = exchange.method.parse().unwrap();
        let format = match self.commit {
            v0_2::COMMIT => "2",
            _ => "3",
        };
        let mut call = Call::new(method, &exchange.path).header("pennon-state-format", format);
        if let Some(body) = &exchange.body {
            call = call.json(body);
        }
        let answer = self.send(&exchange.token, call).await;
        if !answer.status.is_success() {
            return Err(answer.shown());
        }
        let mut body = answer.json();
        remove_recovery(&mut body, &exchange.response);
        remove_guard_reports(&mut body);
        remove_credentials(&mut body);
        // After the last change come only versions without any, which depend on the release that starts the node.
        if let Some(delivered) = body.get_mut("delivered_version")
            && delivered.as_u64() >= Some(self.last_change())
        {
            *delivered = exchange.response["delivered_version"].clone();
        }
        let served = body.pointer(&exchange.pointer).unwrap_or(&Value::Null);
        compare("", &exchange.response, served)
    }
}

/// A recovery from a backup suspends the open changes. This takes that back in a list of them, and in the newest lines
/// of the audit log, so that everything else about those changes is still compared.
fn remove_recovery(served: &mut Value, recorded: &Value) {
    let Some(items) = served.get_mut("items").and_then(Value::as_array_mut) else {
        return;
    };
    let is_audit_line = |item: &Value| item["op"].is_string();
    items.retain(|item| !(is_audit_line(item) && item["after"]["suspended_by_recovery"] == true));
    for (at, item) in items.iter_mut().enumerate() {
        if item["value"]["suspended_by_recovery"] != true {
            continue;
        }
        let before = &recorded["items"][at];
        assert_eq!(item["value"]["state"], "suspended");
        for name in ["version", "updated_at", "updated_by"] {
            item[name] = before[name].clone();
        }
        let change = item["value"].as_object_mut().unwrap();
        change.remove("suspended_by_recovery");
        for name in ["state", "held"] {
            if let Some(value) = before["value"].get(name) {
                change.insert(name.into(), value.clone());
            }
        }
        let timeline = change["timeline"].as_array_mut().unwrap();
        let suspension = timeline.iter().rposition(|one| one["event"] == "suspended");
        timeline.remove(suspension.unwrap());
    }
}

fn is_by_scheduler(audit_line: &Value) -> bool {
    audit_line["kind"] == "pending" && audit_line["updated_by"] == "scheduler"
}

/// After a start, the leader rewrites why a rollout is held, and records that its guard is blind. When it does so varies,
/// so this removes those reports from a list of pending changes, and from the newest lines of the audit log.
fn remove_guard_reports(response: &mut Value) {
    let Some(items) = response.get_mut("items").and_then(Value::as_array_mut) else {
        return;
    };
    let reports = items
        .iter()
        .take_while(|line| is_by_scheduler(line))
        .count();
    items.drain(..reports);
    for item in items {
        let rollout = &item["value"]["rollout"];
        let is_guarded = ["guards", "metric", "query"]
            .iter()
            .any(|name| !rollout[name].is_null());
        if item["value"]["state"] != "active" || !is_guarded {
            continue;
        }
        for name in ["version", "updated_at", "updated_by"] {
            item[name] = Value::Null;
        }
        let change = item["value"].as_object_mut().unwrap();
        change.remove("blind");
        if let Some(held) = change.get_mut("held") {
            *held = Value::Null;
        }
        let timeline = change["timeline"].as_array_mut().unwrap();
        timeline.retain(|event| event["event"] != "blind");
    }
}

/// Releases up to 0.4.0 treated the control's mean as exact in them. The absolute intervals are still compared.
fn remove_relative_intervals(results: &mut Value) {
    match results {
        Value::Object(fields) => {
            fields.remove("relative_interval");
            fields.values_mut().for_each(remove_relative_intervals);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_relative_intervals),
        _ => {}
    }
}

/// Releases up to 0.7.0 did not correct the metrics after the first for their number. Their sums and outcomes are still compared.
fn remove_later_intervals(results: &mut Value) {
    match results {
        Value::Object(fields) => {
            if let Some(Value::Array(comparisons)) = fields.get_mut("comparisons") {
                let first = comparisons.first().map(|one| one["metric"].clone());
                let all = comparisons.iter_mut().filter_map(Value::as_object_mut);
                for later in all.filter(|one| one.get("metric") != first.as_ref()) {
                    later.remove("interval");
                    later.remove("relative_interval");
                }
            }
            fields.values_mut().for_each(remove_later_intervals);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_later_intervals),
        _ => {}
    }
}

/// Releases up to 0.7.0 warned of the outcomes of subjects that a test does not enroll.
fn remove_key_warning(results: &mut Value) {
    if let Some(fields) = results.as_object_mut()
        && fields.get("warning_codes") == Some(&serde_json::json!(["unmatched-outcomes"]))
    {
        fields.remove("warning_codes");
    }
}

/// Releases up to 0.3.0 showed the credentials of webhooks in lists and in the audit log.
fn remove_credentials(response: &mut Value) {
    let items = response.get_mut("items").and_then(Value::as_array_mut);
    let items = items.into_iter().flatten().filter_map(Value::as_object_mut);
    let values = items.flat_map(|item| item.values_mut());
    for webhook in values.filter(|value| value["secret"].is_string()) {
        webhook["secret"] = Value::Null;
        webhook["previous_secret"] = Value::Null;
        if webhook["slack"] == true {
            webhook["url"] = Value::Null;
        }
    }
}

/// Names the first difference. A response may gain fields, but the `value` of an object may not:
/// nodes of the older release compare stored values, for example to continue a rollout.
fn compare(at: &str, recorded: &Value, served: &Value) -> Result<(), String> {
    match (recorded, served) {
        (Value::Object(recorded), Value::Object(served)) => {
            let is_stored = at.split('/').any(|name| name == "value");
            let added = served.keys().find(|name| !recorded.contains_key(*name));
            if let Some(name) = added.filter(|_| is_stored) {
                return Err(format!("{at}/{name} was added"));
            }
            recorded.iter().try_for_each(|(name, recorded)| {
                let served = served.get(name).ok_or(format!("{at}/{name} is missing"))?;
                compare(&format!("{at}/{name}"), recorded, served)
            })
        }
        (Value::Array(recorded), Value::Array(served)) if recorded.len() == served.len() => {
            let mut pairs = recorded.iter().zip(served).enumerate();
            pairs.try_for_each(|(index, (recorded, served))| {
                compare(&format!("{at}/{index}"), recorded, served)
            })
        }
        _ if recorded == served || is_same_number(recorded, served) => Ok(()),
        _ => Err(format!("{at} was {recorded}, and is {served}")),
    }
}

/// jq, which wrote the transcripts, turns 1.0 into 1. The last digits of a p-value vary by platform.
fn is_same_number(recorded: &Value, served: &Value) -> bool {
    let numbers = recorded.as_f64().zip(served.as_f64());
    let tolerance = if served.is_f64() { 1e-9 } else { 0.0 };
    numbers.is_some_and(|(old, new)| (old - new).abs() <= old.abs() * tolerance)
}

#[test]
fn a_response_may_gain_fields_and_nothing_else_may_change() {
    let recorded = r#"{"digest": "a", "value": {"steps": [10]}}"#.parse().unwrap();
    for (served, is_same) in [
        (
            r#"{"digest": "a", "value": {"steps": [10.0]}, "new": 1}"#,
            true,
        ),
        (r#"{"digest": "b", "value": {"steps": [10]}}"#, false),
        (
            r#"{"digest": "a", "value": {"steps": [10], "new": 1}}"#,
            false,
        ),
        (r#"{"digest": "a", "value": {"steps": [10, 20]}}"#, false),
        (r#"{"digest": "a", "value": {"steps": [10.01]}}"#, false),
        (r#"{"value": {"steps": [10]}}"#, false),
    ] {
        let outcome = compare("", &recorded, &served.parse().unwrap());
        assert_eq!(outcome.is_ok(), is_same, "{served}: {outcome:?}");
    }
}
