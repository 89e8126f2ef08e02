//! Records the session's tests as the traces in `client/conformance/sessions`, whose README has the format.

use std::cell::RefCell;
use std::path::Path;

use pennon_evaluator::wire::SharedEvent;
use serde_json::{Value, json};

use super::*;

/// The largest integer that every JSON parser reads exactly.
const NUMBER_MAX: u64 = (1 << 53) - 1;
/// Longer tests are cut off, to keep the files small.
const STEPS_MAX: usize = 120;
const TRACES_PER_TEST_MAX: usize = 8;

thread_local! {
    /// The file that this thread is recording, if any.
    static FILE: RefCell<Option<File>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct File {
    messages: Vec<Value>,
    /// Each trace's head, with its name, and its steps.
    traces: Vec<(Value, Vec<Value>)>,
    test: &'static str,
    traces_of_test: usize,
}

/// The trace of one script.
pub(super) struct Trace {
    index: usize,
    state: Value,
}

impl Trace {
    /// Begins a trace if this thread is recording.
    pub(super) fn begin(session: &mut Session) -> Option<Trace> {
        FILE.with_borrow_mut(|file| {
            let file = file.as_mut()?;
            if file.traces_of_test == TRACES_PER_TEST_MAX {
                return None;
            }
            let settings = &session.settings;
            let head = json!({
                "name": format!("{}/{}", file.test, file.traces_of_test),
                "settings": {
                    "environment": settings.environment,
                    "endpoints": settings.endpoints.len(),
                    "staleness_max_ms": settings.staleness_max.map(millis),
                    "polling": format!("{:?}", settings.polling).to_lowercase(),
                },
                "draws": std::mem::take(&mut session.rng.drawn),
            });
            file.traces_of_test += 1;
            file.traces.push((head, Vec::new()));
            Some(Trace {
                index: file.traces.len() - 1,
                state: state(session, 0),
            })
        })
    }

    /// Adds a step, given what [`describe`] returned for its event.
    pub(super) fn step(
        &mut self,
        now: u64,
        event: Value,
        effects: &[Effect],
        session: &mut Session,
    ) {
        let after = state(session, now);
        let mut changed = after.as_object().unwrap().clone();
        changed.retain(|name, value| self.state[name] != *value);
        self.state = after;
        let draws = std::mem::take(&mut session.rng.drawn);
        if event["event"] == "tick" && effects.is_empty() && changed.is_empty() {
            return;
        }
        let mut step = json!({ "at_ms": now });
        let fields = step.as_object_mut().unwrap();
        fields.extend(event.as_object().unwrap().clone());
        if !draws.is_empty() {
            step["draws"] = draws.into();
        }
        if !effects.is_empty() {
            step["effects"] = effects.iter().map(effect).collect();
        }
        step["state"] = changed.into();
        FILE.with_borrow_mut(|file| {
            let file = file.as_mut().unwrap();
            let steps = &mut file.traces[self.index].1;
            if steps.len() == STEPS_MAX {
                return;
            }
            if let Some(message) = step.get_mut("message") {
                if !file.messages.contains(message) {
                    file.messages.push(message.clone());
                }
                *message = json!(file.messages.iter().position(|known| known == message));
            }
            steps.push(step);
        });
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn state(session: &Session, now: u64) -> Value {
    let held = session.held();
    let age = held.map(|held| millis(held.freshness(ms(now)).0));
    let age = age.filter(|age| *age <= 1_000_000_000_000);
    let wake = session.wake_at(ms(now));
    json!({
        "wake_ns": wake.map(|at| u64::try_from(at.as_nanos()).unwrap()),
        "version": held.map(|held| held.snapshot.version()),
        "digest": held.map(|held| held.snapshot.digest()),
        "fresh": held.is_some_and(|held| held.freshness(ms(now)).1 == Freshness::Fresh),
        "proved_ms": age.and_then(|age| now.checked_signed_diff(age)),
        "connected": session.connected_since().is_some(),
        // Initially false in every trace, so that readers need not derive it from the settings.
        "polling": now > 0 && session.is_polling(),
        "token_rejected": session.is_token_rejected(),
        "acknowledged": session.acknowledged(),
        "failures": session.counters().failures,
    })
}

/// A message as the JSON stream carries it, without its ages.
fn sent(message: &StreamMessage) -> Value {
    let event = SharedEvent::encode(&environment(), message).unwrap();
    let mut data: Value = serde_json::from_slice(&[b"{", &event.tail()[..]].concat()).unwrap();
    if let StreamMessage::Goodbye { retry_ms } = message {
        data["retry_ms"] = NUMBER_MAX.min(*retry_ms).into();
    }
    json!({ "event": message.name(), "data": data })
}

pub(super) fn describe(event: &Event) -> Value {
    match event {
        Event::Restored(restored) => json!({
            "event": "restored",
            "message": sent(&StreamMessage::snapshot(&restored.snapshot.to_config_snapshot())),
            "cluster_id": restored.cluster_id.as_deref(),
            "staleness_bound_ms": millis(restored.bound),
        }),
        Event::Caching => json!({ "event": "caching" }),
        Event::Start => json!({ "event": "start" }),
        Event::Tick => json!({ "event": "tick" }),
        Event::Reached { attempt } => json!({ "event": "reached", "attempt": attempt.0 }),
        Event::Requested { attempt } => json!({ "event": "requested", "attempt": attempt.0 }),
        Event::Bytes { attempt } => json!({ "event": "bytes", "attempt": attempt.0 }),
        Event::Message {
            attempt,
            ages,
            message,
        } => json!({
            "event": "message",
            "attempt": attempt.0,
            "message": sent(message),
            "open_ms": ages.open_ms,
            "fresh_age_ms": ages.fresh_age_ms.min(NUMBER_MAX),
        }),
        Event::Polled { attempt, polled } => json!({
            "event": "polled",
            "attempt": attempt.0,
            "message": sent(&polled.message),
            "cluster_id": &*polled.meta.cluster_id,
            "staleness_bound_ms": polled.meta.bound_ms,
            "fresh_age_ms": polled.fresh_age_ms.min(NUMBER_MAX),
        }),
        Event::Failed {
            attempt,
            error,
            retry_after,
        } => json!({
            "event": "failed",
            "attempt": attempt.0,
            "error": match error.status() {
                Some(_) => "refused",
                None if error.is_unanswered() => "unreachable",
                None if error.is_timeout() => "timeout",
                None => "protocol",
            },
            "status": error.status(),
            "retry_after_ms": retry_after.map(millis),
        }),
        Event::Receipt { receipt, outcome } => {
            json!({ "event": "receipt", "receipt": receipt.0, "ok": outcome.is_ok() })
        }
        Event::ReceiptSent { .. } => panic!("the JSON stream carries no receipts"),
        Event::Saved { done } => json!({ "event": "saved", "ok": done }),
    }
}

fn effect(effect: &Effect) -> Value {
    match effect {
        Effect::Connect {
            attempt,
            endpoint,
            since,
            cluster_id,
        }
        | Effect::Poll {
            attempt,
            endpoint,
            since,
            cluster_id,
        } => json!({
            "effect": if matches!(effect, Effect::Poll { .. }) { "poll" } else { "connect" },
            "attempt": attempt.0,
            "endpoint": endpoint,
            "since": since,
            "cluster_id": cluster_id.as_deref(),
        }),
        Effect::Acknowledge {
            receipt,
            endpoint,
            version,
        } => json!({
            "effect": "acknowledge",
            "receipt": receipt.0,
            "endpoint": endpoint,
            "version": version,
        }),
        Effect::Disconnect => json!({ "effect": "disconnect" }),
        Effect::Publish => json!({ "effect": "publish" }),
        Effect::Save => json!({ "effect": "save" }),
    }
}

/// One message or step per line, so that a change has a readable diff.
fn text(file: &File) -> String {
    let lines = |values: &[Value]| Vec::from_iter(values.iter().map(Value::to_string)).join(",\n");
    let traces = file.traces.iter().map(|(head, steps)| {
        let head = head.to_string();
        let head = head.strip_suffix('}').unwrap();
        format!("{head},\"steps\":[\n{}\n]}}", lines(steps))
    });
    format!(
        "{{\"format\":1,\"messages\":[\n{}\n],\"traces\":[\n{}\n]}}\n",
        lines(&file.messages),
        Vec::from_iter(traces).join(",\n")
    )
}

/// Runs tests, and compares their traces with the file of this name.
pub(super) fn check(name: &str, tests: &[(&'static str, fn())]) {
    FILE.set(Some(File::default()));
    for (test, run) in tests {
        FILE.with_borrow_mut(|file| {
            let file = file.as_mut().unwrap();
            (file.test, file.traces_of_test) = (test, 0);
        });
        run();
    }
    let text = text(&FILE.take().unwrap());
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../conformance/sessions");
    let path = folder.join(format!("{name}.json"));
    if std::env::var_os("PENNON_UPDATE").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let stored = std::fs::read_to_string(&path).unwrap();
    assert!(
        stored.lines().eq(text.lines()),
        "{name}.json is out of date: run this test with PENNON_UPDATE=1, then the tests of the ports"
    );
}

/// Declares the test that keeps a file of traces current.
macro_rules! traces {
    ($name:literal: $($test:ident),+ $(,)?) => {
        #[test]
        fn traces_are_current() {
            $crate::session::tests::traces::check($name, &[$((stringify!($test), $test)),+]);
        }
    };
}
pub(super) use traces;
