//! Events as JSON. Each event of a batch is parsed on its own, so that an invalid one does not affect the others.

use std::collections::BTreeMap;

use pennon_client::api;
use pennon_editing::limits::EVENTS_MAX;
use pennon_evaluator::{Code, FlagKey, KEY_LEN_MAX, Version};
use pennon_raft_store::exposures::{Body, Context, Event, parse_time};
use pennon_raft_store::values::OUTCOME_ATTRIBUTE_LEN_MAX;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use smol_str::SmolStr;

pub(crate) const SUBJECT_LEN_MAX: usize = 1_024;
const ID_LEN_MAX: usize = 64;
const AT_LEN_MAX: usize = 64;
const ATTRIBUTES_MAX: usize = 3;
const ATTRIBUTE_LEN_MAX: usize = 64;
/// How far a client's clock may be ahead.
const AHEAD_MS_MAX: u64 = 300_000;
/// Keeps sums of squares finite.
const VALUE_MAX: f64 = 1e15;

/// The version of an exposure that has a time but no version, until its experiment is known.
pub(crate) const VERSION_BY_TIME: u64 = u64::MAX;

/// The id as sent, and the event or why it is rejected.
pub type Parsed = (String, Result<Event, EventRejection>);

/// Why one event is not stored.
#[derive(Debug, PartialEq)]
pub struct EventRejection {
    pub code: Code,
    pub detail: String,
}

impl EventRejection {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { code, detail }
    }
}

/// An invalid value that has no narrower code.
impl<T: Into<String>> From<T> for EventRejection {
    fn from(detail: T) -> Self {
        Self::new(Code::Validation, detail)
    }
}

/// Parses the events of one request.
pub struct Parser {
    pub environment: SmolStr,
    pub now_ms: u64,
    /// The default for exposures without a version.
    pub version: Version,
    /// The rules of `/exposures`: no outcomes, `version` is required, and `at` may be any text.
    pub exposures_only: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    id: Value,
    r#type: Value,
    subject_key: Value,
    at: Value,
    metric: Value,
    value: Value,
    flag: Value,
    variant: Value,
    version: Value,
    experiment: Value,
    unit: Value,
    /// Not parsed yet, so that an attribute that an outcome does not keep cannot make it invalid.
    attributes: Option<Box<RawValue>>,
}

impl Parser {
    /// Returns `None` if the body is not a batch. An outcome without a value has NaN, until its metric is known.
    pub fn batch(&self, body: &[u8]) -> Option<Vec<Parsed>> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Batch<'a> {
            #[serde(borrow)]
            events: Vec<&'a RawValue>,
        }
        let parse = |text: &str| {
            let Batch { events } = serde_json::from_str(text).ok()?;
            (text.starts_with('{') && events.len() <= EVENTS_MAX)
                .then(|| events.iter().map(|raw| self.one(raw.get())).collect())
        };
        let text = pennon_evaluator::decode_text(body).ok()?;
        parse(text.trim_start()).or_else(|| parse(&quote_non_finite(text.trim_start())))
    }

    fn one(&self, json: &str) -> Parsed {
        #[derive(Deserialize)]
        struct Id {
            id: String,
        }
        if !json.starts_with('{') {
            return (String::new(), Err("must be an object".into()));
        }
        match serde_json::from_str::<Fields>(json) {
            Ok(fields) => (
                fields.id.as_str().unwrap_or_default().into(),
                self.event(&fields),
            ),
            Err(why) => (
                serde_json::from_str(json)
                    .map(|Id { id }| id)
                    .unwrap_or_default(),
                Err(unreadable(json, &why)),
            ),
        }
    }

    fn event(&self, fields: &Fields) -> Result<Event, EventRejection> {
        let id = text(&fields.id, "id", ID_LEN_MAX)?;
        if !id
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte))
        {
            return Err("id may contain only letters, digits and ._:-".into());
        }
        let at = optional(&fields.at, "at", AT_LEN_MAX)?;
        let time_ms = match at.as_deref().map(parse_time) {
            Some(Some(ms)) if ms <= self.now_ms + AHEAD_MS_MAX => ms,
            Some(Some(_)) if !self.exposures_only => {
                let why = "at is in the future; check the sender's clock";
                return Err(EventRejection::new(Code::FutureTime, why));
            }
            Some(None) if !self.exposures_only => {
                return Err("at must be an RFC 3339 time, such as 2026-03-01T12:00:00Z".into());
            }
            _ => 0,
        };
        let is_exposure = self.exposures_only || fields.metric.is_null() && !fields.flag.is_null();
        let (name, body, foreign): (_, _, &[&Value]) = match is_exposure {
            true => (
                "exposure",
                self.exposure(fields, at)?,
                &[&fields.metric, &fields.value],
            ),
            false => (
                "outcome",
                outcome(fields)?,
                &[
                    &fields.flag,
                    &fields.variant,
                    &fields.version,
                    &fields.experiment,
                    &fields.unit,
                ],
            ),
        };
        if !foreign.iter().all(|field| field.is_null())
            || !fields.r#type.is_null() && fields.r#type != name
        {
            return Err(
                "an event is either an exposure (flag, variant, version, experiment, unit, \
                 attributes) or an outcome (metric, value, attributes)"
                    .into(),
            );
        }
        let mut event = Event {
            id,
            environment: self.environment.clone(),
            subject_key: text(&fields.subject_key, "subject_key", SUBJECT_LEN_MAX)?,
            time_ms,
            corrects: None,
            body,
        };
        let context = match is_exposure {
            true => exposure_context(fields)?,
            false => outcome_context(fields)?,
        };
        if self.exposures_only && context != Context::default() {
            let why = "unknown field: only /events takes unit and attributes";
            return Err(EventRejection::new(Code::UnknownField, why));
        }
        event.set_context(&context);
        Ok(event)
    }

    fn exposure(&self, fields: &Fields, at: Option<SmolStr>) -> Result<Body, String> {
        let flag = text(&fields.flag, "flag", KEY_LEN_MAX)?;
        FlagKey::try_from(&*flag).map_err(|why| format!("flag: {why}"))?;
        let version = match &fields.version {
            Value::Null if !self.exposures_only && at.is_some() => Some(VERSION_BY_TIME),
            Value::Null if !self.exposures_only => Some(self.version.get()),
            given => given.as_u64().and_then(Version::new).map(Version::get),
        };
        Ok(Body::Exposure {
            flag,
            variant: text(&fields.variant, "variant", KEY_LEN_MAX)?,
            version: version.ok_or("version must be the version of the evaluated snapshot")?,
            experiment: optional(&fields.experiment, "experiment", KEY_LEN_MAX)?,
            at: at.filter(|_| self.exposures_only),
        })
    }
}

fn unreadable(json: &str, why: &serde_json::Error) -> EventRejection {
    // Each field takes any value, and a `Value` repeats no name, so only an unknown name fails here.
    match serde_json::from_str::<Value>(json).map(Fields::deserialize) {
        Ok(Err(_)) => EventRejection::new(Code::UnknownField, why.to_string()),
        _ => why.to_string().into(),
    }
}

fn exposure_context(fields: &Fields) -> Result<Context, String> {
    let unit = optional(&fields.unit, "unit", SUBJECT_LEN_MAX)?;
    let mut context = Context {
        unit: unit.map(Into::into),
        ..Context::default()
    };
    let Some(attributes) = &fields.attributes else {
        return Ok(context);
    };
    let invalid = || {
        format!(
            "attributes must be an object with at most {ATTRIBUTES_MAX} strings of up to \
             {ATTRIBUTE_LEN_MAX} bytes"
        )
    };
    context.attributes = serde_json::from_str(attributes.get()).map_err(|_| invalid())?;
    let fits = |(name, value): (&String, &String)| {
        name.len() <= KEY_LEN_MAX && value.len() <= ATTRIBUTE_LEN_MAX
    };
    match context.attributes.len() <= ATTRIBUTES_MAX && context.attributes.iter().all(fits) {
        true => Ok(context),
        false => Err(invalid()),
    }
}

/// The attributes that an outcome could keep. [`KeptAttributes`](super::attributes::KeptAttributes) says which it does.
fn outcome_context(fields: &Fields) -> Result<Context, String> {
    let mut context = Context::default();
    let Some(attributes) = &fields.attributes else {
        return Ok(context);
    };
    let attributes: BTreeMap<String, &RawValue> =
        serde_json::from_str(attributes.get()).map_err(|_| "attributes must be an object")?;
    for (name, value) in attributes {
        if let Some(text) =
            attribute_text(value).filter(|text| text.len() <= OUTCOME_ATTRIBUTE_LEN_MAX)
        {
            context.attributes.insert(name, text);
        }
    }
    Ok(context)
}

/// A whole number has the digits with which an exposure names it as its unit.
fn attribute_text(value: &RawValue) -> Option<String> {
    match serde_json::from_str(value.get()).ok()? {
        Value::String(text) => Some(text),
        Value::Bool(value) => Some(value.to_string()),
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Number(integer) => Some(integer.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn outcome(fields: &Fields) -> Result<Body, String> {
    let value = match &fields.value {
        Value::Null => f64::NAN,
        given => given
            .as_f64()
            .filter(|value| value.abs() <= VALUE_MAX)
            .ok_or("value must be a number from -1e15 to 1e15")?,
    };
    Ok(Body::Outcome {
        metric: text(&fields.metric, "metric", KEY_LEN_MAX)?,
        value,
    })
}

fn text(field: &Value, name: &str, max: usize) -> Result<SmolStr, String> {
    let text = field
        .as_str()
        .filter(|text| (1..=max).contains(&text.len()));
    text.map(Into::into)
        .ok_or_else(|| format!("{name} must be a string of 1 to {max} bytes"))
}

fn optional(field: &Value, name: &str, max: usize) -> Result<Option<SmolStr>, String> {
    (!field.is_null())
        .then(|| text(field, name, max))
        .transpose()
}

/// Wraps the bare `NaN` and `Infinity` that Python writes, so that only their events are rejected.
fn quote_non_finite(mut rest: &str) -> String {
    let (mut out, mut in_string, mut escaped) = (String::new(), false, false);
    while let Some(next) = rest.chars().next() {
        let word = ["NaN", "Infinity", "-Infinity"]
            .into_iter()
            .find_map(|word| rest.strip_prefix(word));
        if let Some(after) = word.filter(|_| !in_string) {
            // A list is invalid in every field, whereas a string would pass as a subject key.
            out.push_str("[\"NaN\"]");
            rest = after;
            continue;
        }
        in_string ^= next == '"' && !escaped;
        escaped = next == '\\' && !escaped;
        out.push(next);
        rest = &rest[next.len_utf8()..];
    }
    out
}

/// An event as exports and sinks show it.
pub fn shown(event: &Event) -> api::Event {
    let some = |text: &str| Some(text.to_owned());
    let mut shown = match &event.body {
        Body::Exposure {
            flag,
            variant,
            version,
            experiment,
            ..
        } => build!(api::Event {
            r#type: some("exposure"),
            flag: some(flag),
            variant: some(variant),
            version: Some(*version),
            experiment: experiment.as_deref().and_then(some)
        }),
        Body::Outcome { metric, value } => build!(api::Event {
            r#type: some("outcome"),
            metric: some(metric),
            value: Some(*value)
        }),
    };
    (shown.id, shown.subject_key, shown.at) = (
        event.sent_id().to_owned(),
        event.subject_key.to_string(),
        event.time(),
    );
    let context = event.context();
    shown.unit = context.unit;
    shown.attributes = Some(context.attributes).filter(|all| !all.is_empty());
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_exposure_names_its_field() {
        let parser = Parser {
            environment: "prod".into(),
            now_ms: 0,
            version: Version::ZERO,
            exposures_only: true,
        };
        let good = json!({"id": "c1:f0.A_-17", "flag": "search/similar", "variant": "on", "subject_key": "ü 42", "version": 812, "at": "yesterday"});
        let read = parser.one(&good.to_string()).1.unwrap();
        let Body::Exposure { version, at, .. } = read.body else {
            panic!("not an exposure");
        };
        assert_eq!((version, at.as_deref()), (812, Some("yesterday")));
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
            ("metric", json!("m"), "either an exposure"),
            ("unit", json!(7), "unit must be"),
            ("attributes", json!({"plan": 7}), "attributes must be"),
            (
                "attributes",
                json!({"a": "", "b": "", "c": "", "d": ""}),
                "at most 3",
            ),
            ("colour", json!("red"), "unknown field `colour`"),
        ] {
            let mut bad = good.clone();
            bad[field] = value;
            let why = parser.one(&bad.to_string()).1.unwrap_err().detail;
            assert!(why.contains(said), "{field}: {why}");
        }
    }

    #[test]
    fn an_exposure_keeps_its_id_unit_and_attributes() {
        let parser = Parser {
            environment: "prod".into(),
            now_ms: 0,
            version: Version::ZERO,
            exposures_only: false,
        };
        let sent = json!({"id": "browser", "type": "exposure", "flag": "f", "variant": "on", "subject_key": "u",
            "version": 3, "unit": "acme inc/eu", "attributes": {"country": "DE"}});
        let mut event = parser.one(&sent.to_string()).1.unwrap();
        assert!(!event.is_from_browser());
        assert_eq!(json!(shown(&event)), sent);
        event.set_from_browser();
        assert_eq!(json!(shown(&event)), sent);
    }

    #[test]
    fn a_number_that_json_cannot_express_rejects_only_its_event() {
        let parser = Parser {
            environment: "prod".into(),
            now_ms: 0,
            version: Version::ZERO,
            exposures_only: false,
        };
        let events = ["NaN", "-Infinity", "1e999", "2.5"].map(|value| {
            format!(r#"{{"id":"i","metric":"m","subject_key":"\"NaN\\","value":{value}}}"#)
        });
        let parsed = parser
            .batch(format!(r#"{{"events":[{}]}}"#, events.join(",")).as_bytes())
            .unwrap();
        assert!(
            parsed[..3]
                .iter()
                .all(|(id, event)| id == "i" && event.is_err())
        );
        assert_eq!(parsed[3].1.as_ref().unwrap().subject_key, "\"NaN\\");
    }
}
