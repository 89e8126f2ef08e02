//! Reading request bodies, so that everything wrong with them can be located.
//!
//! What must hold: a name given twice in one object is refused, and a syntax error names its line
//! and column. What JSON is here, the evaluator says.

use pennon_evaluator::{CompactJson, Fault, Limits, StrictJson, decode_text};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::problem::Problem;

/// Parses a body.
pub(crate) fn parse(body: &[u8]) -> Result<Value, Problem> {
    read(body).map(|StrictJson(value)| value)
}

/// The text of a body without spaces.
pub(crate) fn compact(body: &[u8]) -> Result<String, Problem> {
    read(body).map(|CompactJson(text)| text)
}

/// Parses a body into a type, without a tree of all its values.
pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    // A file may be sent as it was saved. The parser locates bytes that do not decode.
    let decoded = decode_text(body);
    serde_json::from_slice(decoded.as_deref().map_or(body, str::as_bytes)).map_err(|error| {
        let reason = match &decoded {
            Ok(_) => error.to_string(),
            Err(encoding) => encoding.to_string(),
        };
        Problem::malformed(&reason, error.line(), error.column())
    })
}

/// About how many values a JSON text has. It is counted without building anything, whether or not the text is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// Names of fields count too.
    pub(crate) values: usize,
    /// The items of the outermost list, or the fields of the outermost object; at least one.
    pub(crate) items: usize,
    /// The values in the largest of those.
    pub(crate) largest_item: usize,
}

impl Size {
    pub(crate) fn of_body(body: &[u8]) -> Self {
        Self::of(decode_text(body).as_deref().map_or(body, str::as_bytes))
    }

    pub(crate) fn of(text: &[u8]) -> Self {
        let (mut size, mut depth, mut before_item) = (
            Self {
                values: 1,
                items: 1,
                largest_item: 0,
            },
            0_usize,
            0,
        );
        let mut at = 0;
        while at < text.len() {
            match text[at] {
                b'"' => {
                    at += 1;
                    while at < text.len() && text[at] != b'"' {
                        at += if text[at] == b'\\' { 2 } else { 1 };
                    }
                }
                b'[' | b'{' => (depth, size.values) = (depth + 1, size.values + 1),
                b']' | b'}' => depth = depth.saturating_sub(1),
                b',' if depth == 1 => {
                    size.largest_item = size.largest_item.max(size.values - before_item);
                    (before_item, size.items) = (size.values, size.items + 1);
                    size.values += 1;
                }
                b',' | b':' => size.values += 1,
                _ => {}
            }
            at += 1;
        }
        size.largest_item = size.largest_item.max(size.values - before_item);
        size
    }
}

/// How many values one object can have.
pub(crate) fn values_max(limits: &Limits) -> usize {
    2 * limits.subjects_max + 4 * limits.values_max.max(Limits::DEFAULT.values_max)
}

/// Refuses more values than one object can have, which parsing would turn into gigabytes.
pub(crate) fn check_values(count: usize, limits: &Limits) -> Result<(), Problem> {
    let max = values_max(limits);
    match count <= max {
        true => Ok(()),
        false => Err(Problem::faults(&[Fault::new(
            "",
            format!(
                "limit exceeded: an object has about {count} JSON values, maximum {max}; a segment or a policy can list {} subjects",
                limits.subjects_max
            ),
        )])),
    }
}

/// Serializes a response body.
pub(crate) fn text(body: &impl Serialize) -> String {
    serde_json::to_string(body)
        .unwrap_or_else(|why| unreachable!("API types have only string keys: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_numbers_are_kept() {
        let text = r#"{"b":[1,-2,2.5],"a":null}"#;
        assert_eq!(
            parse(text.as_bytes())
                .map(|value| value.to_string())
                .ok()
                .as_deref(),
            Some(text)
        );
    }

    #[test]
    fn values_are_counted_outside_of_strings() {
        let size = Size::of(br#"[1, {"a": [2, 3]}, "x,\",[y"]"#);
        assert_eq!(
            size,
            Size {
                values: 8,
                items: 3,
                largest_item: 5
            }
        );
    }

    #[test]
    fn faults_have_a_place() {
        let at = |text: &str| {
            let fields = parse(text.as_bytes()).unwrap_err().fields().clone();
            (
                fields["line"].as_u64().unwrap(),
                fields["column"].as_u64().unwrap(),
            )
        };
        assert_eq!(at("{\n  \"a\": tru }"), (2, 11));
        assert_eq!(at(""), (1, 0));
        assert_eq!(at("{\"a\":1,\"a\":2}").0, 1);
        assert!(parse("[".repeat(100_000).as_bytes()).is_err());
        assert!(parse(b"\"\xff\"").is_err());
    }
}
