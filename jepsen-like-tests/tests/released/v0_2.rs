//! The data of 0.2.0, and the two ways in which later releases respond differently on purpose.

use jepsen_like_tests::http1::Call;
use serde_json::{Value, json};

use super::common::unpack;
use super::since_0_3::{PLACES, find};
use super::transcript::Exchange;

pub(super) const COMMIT: &str = "bebf037";

/// Each of its two data directories has an environment that was deleted and created again, with events from both times.
const RECREATED: &str = "bebf037-recreated";

super::common::tests!(COMMIT);

/// Later releases drop the events of an environment that is deleted. Replaying an old deletion must not.
#[tokio::test]
async fn a_recreated_environment_keeps_its_events() {
    for place in PLACES {
        let mut released = unpack(RECREATED);
        released.serve(place).await;
        released.assert_self_check_passes().await;
        released.replay(place).await;
        let events = "/v1/environments/compat/events";
        let recorded = released.get(&format!("{events}?limit=1000")).await;

        // A write makes the event store compare its epoch with the environment's.
        let event = json!({"id": "new", "subject_key": "user-1", "metric": "purchase"});
        let post = Call::post(events, &json!({"events": [event]}));
        assert_eq!(released.send("token", post).await.json()["accepted"], 1);

        let listed = released.get(&format!("{events}?limit=1000")).await;
        let count = |page: &Value| page["items"].as_array().unwrap().len();
        assert_eq!(count(&listed), count(&recorded) + 1, "{place}");
        find(&listed["items"], "id", "after-a-on-0");
    }
}

/// Turns a recorded exchange into the one that is expected today.
pub(super) fn adapt(exchange: &mut Exchange) {
    exchange.body = exchange.body.as_ref().map(with_more_subjects);
    exchange.response = without_open_windows(exchange);
}

/// The experiment that was running has a metric whose windows may be open. 0.2.0 judged those, and made them final at a stop.
fn without_open_windows(exchange: &Exchange) -> Value {
    let mut recorded = exchange.response.clone();
    let forget = |results: &mut Value| {
        let comparisons = results["comparisons"].as_array_mut().into_iter().flatten();
        for comparison in comparisons.filter(|one| one["metric"] == "purchase") {
            *comparison = serde_json::json!({"metric": "purchase"});
        }
    };
    if exchange.path.ends_with("/experiments/experiment/results") {
        forget(&mut recorded);
        recorded["daily"]
            .as_array_mut()
            .into_iter()
            .flatten()
            .for_each(forget);
        let fields = recorded.as_object_mut().unwrap();
        fields.retain(|name, _| name != "verdict" && name != "backend");
    }
    recorded
}

/// A guard needs more evidence for a step than it did in 0.2.0. So events are repeated for other subjects, up to a full batch.
fn with_more_subjects(body: &Value) -> Value {
    let events = body["events"].as_array().into_iter().flatten();
    let is_of_guard = |event: &Value| {
        event["id"]
            .as_str()
            .is_some_and(|id| id.starts_with("guarded-"))
    };
    let events = Vec::from_iter(events.filter(|event| is_of_guard(event)));
    if events.is_empty() {
        return body.clone();
    }
    let copies = (0..1_000 / events.len()).flat_map(|copy| {
        events.iter().map(move |event| {
            let mut event = Value::clone(event);
            for name in ["id", "subject_key"] {
                event[name] = format!("{}-{copy}", event[name].as_str().unwrap()).into();
            }
            event
        })
    });
    serde_json::json!({"events": Value::from_iter(copies)})
}
