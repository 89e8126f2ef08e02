//! Exposures over HTTP: clients send them, analytics read them, people see the counts.
//!
//! What must hold: each event has an answer of its own, and a client sends one again until it hears accepted,
//! duplicate or rejected; only what is wrong with an event for ever is rejected. A flag or variant that is not there
//! is nothing wrong: it may have been deleted since. A flood is refused before it is parsed (I10).

use std::time::Duration;

use axum::body::Body;
use http::StatusCode;
use pennon_client::api;
use pennon_evaluator::{EnvironmentKey, Fault, FlagKey, KEY_LEN_MAX, Version, json_kind};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Counted, Dated, Exposure, Exposures, Page, Place, Stored};
use serde_json::{Map, Value};

use crate::core::Core;
use crate::exposures::ExposureError;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::parse::duration;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};
use crate::http::framework::route::WAIT_DEFAULT;

/// Events in one request at most.
pub(crate) const EVENTS_MAX: usize = 1_000;
/// Bytes of one request at most.
pub(crate) const BODY_LEN_MAX: usize = 1 << 20;
/// Bytes of an event's id at most.
pub(crate) const ID_LEN_MAX: usize = 64;
/// Bytes of a subject key at most.
pub(crate) const SUBJECT_LEN_MAX: usize = 1_024;
/// Bytes of the client's time at most.
const AT_LEN_MAX: usize = 64;

/// One event a line.
pub(crate) const MEDIA_TYPE_LINES: &str = "application/x-ndjson";
/// Where a page of lines says from where to go on.
pub(crate) const HEADER_NEXT: &str = "Pennon-Next";

/// For how long a client has been sending the same events.
pub(crate) const TRIED_FOR: &str = "Pennon-Tried-For";
/// An event has so many bytes at least, as a rule.
const EVENT_LEN: usize = 100;

/// What may come of an event.
pub(crate) const OUTCOMES: [&str; 3] = ["accepted", "duplicate", "rejected"];

const FIELDS: [&str; 7] = [
    "id",
    "flag",
    "variant",
    "subject_key",
    "version",
    "experiment",
    "at",
];

/// Takes events of a client. Reading and answering a thousand of them would hold up other requests, so it is done
/// apart. (I10)
pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let environment = call.environment()?;
    let core = call.core()?;
    let _permit = core
        .exposures()
        .admit(core.now())
        .map_err(|why| refused(&why))?;
    let tried = call.header(TRIED_FOR)?;
    let tried = tried.map(|text| duration(text, Duration::MAX)).transpose();
    let tried = tried.map_err(|why| Problem::in_header(TRIED_FOR, why))?;
    let object = ObjectId::environment_object(environment.shared());
    read::exists(core, &object, WAIT_DEFAULT).await?;
    let body = call.body.clone();
    let read = core.compute(move || Sent::read(&environment, &body)).await;
    let read = read.map_err(|why| Problem::internal(&why))?;
    // What is wrong was as much work to read.
    let len = match &read {
        Ok((sent, _)) => sent.0.len(),
        Err(_) => call.body.len() / EVENT_LEN,
    };
    core.exposures().count(len, core.now());
    let (sent, good) = read?;
    let stored = core.take_exposures(good, tried, WAIT_DEFAULT).await;
    let stored = stored.map_err(|why| refused(&why))?;
    let text = core
        .compute(move || json::text(&sent.answer(&stored)))
        .await;
    let text = text.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::text(StatusCode::OK, "application/json", text))
}

/// What a client sent: the id of each event, and what is wrong with it for ever.
struct Sent(Vec<(String, Result<(), String>)>);

impl Sent {
    /// Reads a request; also the events with which nothing is wrong, in their order.
    fn read(environment: &EnvironmentKey, body: &[u8]) -> Result<(Self, Vec<Exposure>), Problem> {
        let body = json::parse(body)?;
        let events = events(&body).map_err(|fault| Problem::faults(&[fault]))?;
        let mut good = Vec::with_capacity(events.len());
        let sent = events.iter().map(|sent| {
            let id = sent["id"].as_str().unwrap_or_default().to_owned();
            let read = event(environment, sent).map(|event| good.push(event));
            (id, read)
        });
        let sent = Self(sent.collect());
        Ok((sent, good))
    }

    /// What came of each event.
    fn answer(&self, stored: &[Stored]) -> api::ExposuresTaken {
        const UNCOUNTED: &str =
            "limit exceeded: too many combinations of flag, variant and experiment";
        const LATE: &str =
            "the event is older than the deduplication window and may already have been counted";
        let (mut stored, mut counts) = (stored.iter(), [0; 3]);
        let results = self.0.iter().map(|(id, read)| {
            let (outcome, detail) = match read {
                Err(why) => (2, Some(why.as_str())),
                Ok(()) => match stored.next() {
                    Some(Stored::New(_)) => (0, None),
                    Some(Stored::Held(_)) => (1, None),
                    Some(Stored::Late) => (2, Some(LATE)),
                    Some(Stored::Uncounted) | None => (2, Some(UNCOUNTED)),
                },
            };
            counts[outcome] += 1;
            build!(api::ExposureResult {
                id: id.clone(),
                outcome: OUTCOMES[outcome].into(),
                detail: detail.map(Into::into)
            })
        });
        let results = results.collect();
        let [accepted, duplicate, rejected] = counts;
        build!(api::ExposuresTaken {
            accepted,
            duplicate,
            rejected,
            results
        })
    }
}

/// The events of a request; what is wrong with it as a whole.
fn events(body: &Value) -> Result<&Vec<Value>, Fault> {
    let Some(fields) = body.as_object() else {
        let message = format!("must be an object {{events}}, not {}", json_kind(body));
        return Err(Fault::new("", message));
    };
    if let Some(name) = fields.keys().find(|name| *name != "events") {
        let message = "unknown field; allowed: events";
        return Err(Fault::new(format!("/{name}"), message));
    }
    let events = body["events"].as_array();
    let events = events.ok_or_else(|| Fault::new("/events", "must be a list of events"))?;
    match events.len() {
        0..=EVENTS_MAX => Ok(events),
        len => {
            let message = format!("has {len} events; send at most {EVENTS_MAX} at once");
            Err(Fault::new("/events", message))
        }
    }
}

/// Reads an event, or says what is wrong with it for ever.
fn event(environment: &EnvironmentKey, sent: &Value) -> Result<Exposure, String> {
    let Some(fields) = sent.as_object() else {
        return Err(format!("must be an object, not {}", json_kind(sent)));
    };
    if let Some(name) = fields.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        let known = FIELDS.join(", ");
        return Err(format!("unknown field {name:?}; allowed: {known}"));
    }
    let id = text(fields, "id", ID_LEN_MAX)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if !id.bytes().all(is_plain) {
        return Err("id may contain only letters, digits and ._:-".to_owned());
    }
    let flag = text(fields, "flag", KEY_LEN_MAX)?;
    FlagKey::try_from(&*flag).map_err(|why| format!("flag: {why}"))?;
    let version = fields.get("version").and_then(Value::as_u64);
    let version = version.and_then(Version::new);
    Ok(Exposure {
        id,
        environment: environment.as_str().into(),
        flag,
        variant: text(fields, "variant", KEY_LEN_MAX)?,
        subject_key: text(fields, "subject_key", SUBJECT_LEN_MAX)?,
        version: version
            .ok_or("version must be the version of the evaluated snapshot")?
            .get(),
        experiment: optional(fields, "experiment", KEY_LEN_MAX)?,
        at: optional(fields, "at", AT_LEN_MAX)?,
    })
}

fn text(fields: &Map<String, Value>, name: &str, max: usize) -> Result<Box<str>, String> {
    let text = fields.get(name).and_then(Value::as_str);
    let text = text.filter(|text| (1..=max).contains(&text.len()));
    text.map(Into::into)
        .ok_or_else(|| format!("{name} must be a string of 1 to {max} bytes"))
}

fn optional(
    fields: &Map<String, Value>,
    name: &str,
    max: usize,
) -> Result<Option<Box<str>>, String> {
    match fields.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(_) => text(fields, name, max).map(Some),
    }
}

/// The events that this node holds, in the order in which it took them.
pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let store = call.core()?.exposures().store();
    let store = store.map_err(|why| refused(&why))?;
    let from = match call.param("after") {
        None => Place::default(),
        Some(text) => place(text)
            .and_then(|place| store.resume(place).map(|_| place))
            .ok_or_else(|| {
                Problem::parameter(
                    "after",
                    "is not a cursor from this node; omit it to start at the oldest event",
                )
            })?,
    };
    let lines = call.header("accept")?;
    let lines = lines.is_some_and(|accept| accept.contains(MEDIA_TYPE_LINES));
    let (limit, environment) = (call.limit()?, read.key.clone());
    let shown = call.core()?.compute(move || {
        let page = store.page(from, Some(environment.as_str()), limit)?;
        Ok::<_, std::io::Error>((page_text(&page, lines), cursor(page.next)))
    });
    let shown = shown
        .await
        .and_then(|shown| shown.map_err(|why| why.to_string()));
    let (text, next) = shown.map_err(|why| Problem::internal(&why))?;
    if lines {
        let answer = Answer::new(StatusCode::OK, MEDIA_TYPE_LINES, Body::from(text));
        return Ok(answer.decided(read.decided).named(HEADER_NEXT, next));
    }
    Ok(Answer::json(read.decided, text))
}

fn page_text(page: &Page, lines: bool) -> String {
    let items = page
        .events
        .iter()
        .map(|(place, dated)| shown(*place, dated));
    if lines {
        return items.map(|item| json::text(&item) + "\n").collect();
    }
    json::text(&build!(api::ExposureList {
        items: items.collect(),
        next: cursor(page.next),
        more: page.more
    }))
}

fn cursor(place: Place) -> String {
    format!("{:x}-{:x}", place.run, place.at)
}

fn place(cursor: &str) -> Option<Place> {
    let number = |text| u64::from_str_radix(text, 16).ok();
    let (run, at) = cursor.split_once('-')?;
    let (run, at) = (number(run)?, number(at)?);
    Some(Place { run, at })
}

fn shown(place: Place, dated: &Dated) -> api::StoredExposure {
    let event = &dated.event;
    let event = build!(api::Exposure {
        id: event.id.to_string(),
        flag: event.flag.to_string(),
        variant: event.variant.to_string(),
        subject_key: event.subject_key.to_string(),
        version: event.version,
        experiment: event.experiment.as_deref().map(Into::into),
        at: event.at.as_deref().map(Into::into)
    });
    build!(api::StoredExposure {
        cursor: cursor(place),
        event
    })
}

/// How often each variant was seen.
pub(crate) async fn counts(call: Call) -> Result<Answer, Problem> {
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let store = call.core()?.exposures().store();
    let store = store.map_err(|why| refused(&why))?;
    let items = counted(&store, &read.key, call.param("flag"));
    let body = build!(api::ExposureCounts {
        environment: read.key.to_string(),
        items
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// The counts of an environment, or of one flag in it.
fn counted(
    store: &Exposures,
    environment: &EnvironmentKey,
    flag: Option<&str>,
) -> Vec<api::ExposureCount> {
    let counts = store.counts(environment.as_str(), flag);
    counts.iter().map(count).collect()
}

/// The counts of a flag as its status shows them; null while this node cannot tell.
pub(super) fn of_flag(
    core: &Core,
    environment: &EnvironmentKey,
    flag: &FlagKey,
) -> Option<Vec<api::ExposureCount>> {
    let store = core.exposures().store().ok()?;
    Some(counted(&store, environment, Some(flag.as_str())))
}

fn count((counted, count): &(Counted, u64)) -> api::ExposureCount {
    build!(api::ExposureCount {
        flag: counted.flag.to_string(),
        variant: counted.variant.to_string(),
        count: *count,
        experiment: counted.experiment.as_deref().map(Into::into)
    })
}

fn refused(why: &ExposureError) -> Problem {
    match why {
        ExposureError::Busy(wait) => {
            Problem::flooded(&why.to_string(), (*wait).max(Duration::from_secs(1)))
        }
        ExposureError::NoMajority => Problem::unheld(&why.to_string()),
        ExposureError::Unusable(why) => Problem::not_ready("exposures", vec![why.clone()]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn good() -> Value {
        json!({"id": "c1:f0.A_-17", "flag": "search/similar", "variant": "on", "subject_key": "ü 42", "version": 812})
    }

    #[test]
    fn an_event_is_read_or_it_is_said_what_is_wrong() {
        let environment: EnvironmentKey = "prod".parse().unwrap();
        let read = event(&environment, &good()).unwrap();
        assert_eq!(
            (&*read.environment, read.version, read.at),
            ("prod", 812, None)
        );
        let mut full = good();
        full["experiment"] = json!("e");
        full["at"] = json!("2026-11-22T10:00:00Z");
        assert_eq!(
            event(&environment, &full).unwrap().experiment.as_deref(),
            Some("e")
        );
        for (field, value, said) in [
            ("id", json!(""), "id must be"),
            ("id", json!("a b"), "letters, digits"),
            ("id", json!("x".repeat(ID_LEN_MAX + 1)), "1 to 64"),
            ("flag", json!("ü"), "flag: "),
            ("variant", json!(1), "variant must be"),
            ("subject_key", json!(""), "subject_key must be"),
            ("version", json!(-1), "version must be"),
            ("version", json!(1_u64 << 53), "version must be"),
            ("experiment", json!(""), "experiment must be"),
            ("colour", json!("red"), "unknown field \"colour\""),
        ] {
            let mut bad = good();
            bad[field] = value;
            let why = event(&environment, &bad).unwrap_err();
            assert!(why.contains(said), "{field}: {why}");
        }
        assert!(event(&environment, &json!("id")).is_err());
    }

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        let place_ = Place {
            run: u64::MAX,
            at: 26,
        };
        assert_eq!(cursor(place_), "ffffffffffffffff-1a");
        assert_eq!(place(&cursor(place_)), Some(place_));
        for text in ["", "-", "1", "1-x", "1-2-3", "+1-", "10000000000000000-1"] {
            assert_eq!(place(text), None, "{text}");
        }
    }
}
