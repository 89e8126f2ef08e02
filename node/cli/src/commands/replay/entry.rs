//! One line of a log.

use std::borrow::Cow;

use jiff::Timestamp;
use pennon_editing::openfeature;
use pennon_evaluator::{Limits, Subject};
use pennon_import::Vendor;
use pennon_import::context::{ContextError, to_openfeature};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Parsed JSON can be 40 times the size of its text.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Other fields, such as those that a logging library adds, are ignored.
#[derive(Deserialize)]
struct Fields<'a> {
    #[serde(borrow)]
    flag: Cow<'a, str>,
    context: Map<String, Value>,
    value: Value,
    #[serde(default)]
    default: Value,
    #[serde(default)]
    at: Value,
}

/// An evaluation by the vendor's SDK.
pub(super) struct Entry<'a> {
    pub(super) flag: Cow<'a, str>,
    pub(super) subject: Subject,
    pub(super) value: Value,
    /// The default in the code, or null.
    pub(super) default: Value,
    /// Whether the line says when it was recorded.
    pub(super) has_time: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error("longer than 1 MiB; write one evaluation per line")]
    TooLong,
    #[error("invalid text encoding; save it as UTF-8")]
    Encoding,
    #[error("not a JSON object; write one evaluation per line")]
    NoObject,
    #[error("{}", .0.to_string().replace(" at line 1 column", " at column"))]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error("{0}")]
    Subject(pennon_evaluator::Fault),
    #[error("\"at\" must be like 2026-03-01T12:00:00Z, or Unix seconds or milliseconds")]
    Time,
}

impl<'a> Entry<'a> {
    /// Returns `None` for a blank line. A line without a time is evaluated at `now_ms`.
    pub(super) fn parse(
        line: &'a [u8],
        vendor: Option<Vendor>,
        now_ms: u64,
    ) -> Result<Option<Self>, LineError> {
        let line = str::from_utf8(line).map_err(|_| LineError::Encoding)?;
        // Concatenated files have byte order marks in the middle.
        let line = line.strip_prefix('\u{feff}').unwrap_or(line);
        let fields: Fields<'a> = match line.trim_ascii_start().bytes().next() {
            None => return Ok(None),
            _ if line.len() > LINE_BYTES_MAX => return Err(LineError::TooLong),
            Some(b'{') => serde_json::from_str(line.trim_ascii_end())?,
            Some(_) => return Err(LineError::NoObject),
        };
        let context = match vendor {
            Some(vendor) => to_openfeature(vendor, fields.context)?,
            None => fields.context,
        };
        let subject = openfeature::subject(context, &Limits::GREATEST)
            .map_err(|mut faults| LineError::Subject(faults.swap_remove(0)))?;
        let at = unix_ms(&fields.at)?;
        Ok(Some(Self {
            flag: fields.flag,
            subject: subject.at(at.unwrap_or(now_ms)),
            value: fields.value,
            default: fields.default,
            has_time: at.is_some(),
        }))
    }
}

fn unix_ms(at: &Value) -> Result<Option<u64>, LineError> {
    let ms = match at {
        Value::Null => return Ok(None),
        Value::String(text) => (text.parse::<Timestamp>().ok())
            .and_then(|time| u64::try_from(time.as_millisecond()).ok()),
        // Both ranges run from 1973 to the year 5138, so the unit is never in doubt.
        other => match other.as_f64() {
            Some(seconds @ 1e8..1e11) => Some((seconds * 1000.0) as u64),
            Some(ms @ 1e11..1e14) => Some(ms as u64),
            _ => None,
        },
    };
    ms.map(Some).ok_or(LineError::Time)
}
