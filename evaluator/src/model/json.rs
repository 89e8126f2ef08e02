//! JSON as every document here is read: nothing may be said twice.
//!
//! What must hold: a name given twice in one object is an error of the parser, with its line and
//! column; the order of names is kept, because a value is stored as it was written.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::map::Entry;
use serde_json::{Map, Value};

/// A JSON value in which no object names a field twice; parsers elsewhere disagree about which of
/// the two counts. Key order is kept.
///
/// ```
/// use pennon_evaluator::StrictJson;
/// assert!(serde_json::from_str::<StrictJson>(r#"{"a":1,"b":[2]}"#).is_ok());
/// assert!(serde_json::from_str::<StrictJson>(r#"{"a":1,"a":2}"#).is_err());
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct StrictJson(pub Value);

impl<'de> Deserialize<'de> for StrictJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StrictJson, D::Error> {
        deserializer.deserialize_any(StrictVisitor).map(StrictJson)
    }
}

struct StrictVisitor;

impl<'de> Visitor<'de> for StrictVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(StrictJson(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            let StrictJson(value) = fields.next_value()?;
            match map.entry(name) {
                Entry::Vacant(free) => free.insert(value),
                Entry::Occupied(taken) => return Err(given_twice(taken.key())),
            };
        }
        Ok(Value::Object(map))
    }
}

fn given_twice<E: Error>(name: &str) -> E {
    E::custom(format!("the field {name:?} is given twice"))
}

/// The text of a [`StrictJson`] without spaces, in one pass: no value is built.
///
/// ```
/// use pennon_evaluator::CompactJson;
/// let CompactJson(text) = serde_json::from_str(r#"{"b": [1, 2.50], "a": "\u0061"}"#).unwrap();
/// assert_eq!(text, r#"{"b":[1,2.5],"a":"a"}"#);
/// assert!(serde_json::from_str::<CompactJson>(r#"{"a":1,"a":2}"#).is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactJson(pub String);

impl<'de> Deserialize<'de> for CompactJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CompactJson, D::Error> {
        let mut text = Vec::new();
        Writing(&mut text).deserialize(deserializer)?;
        String::from_utf8(text)
            .map(CompactJson)
            .map_err(D::Error::custom)
    }
}

/// Writes what is read to a text.
struct Writing<'a>(&'a mut Vec<u8>);

impl Writing<'_> {
    fn write<E: Error>(self, value: impl Serialize) -> Result<(), E> {
        serde_json::to_writer(self.0, &value).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Writing<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writing<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.write(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.write(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.write(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let text = self.0;
        text.push(b'[');
        let empty = text.len();
        while items.next_element_seed(Writing(text))?.is_some() {
            text.push(b',');
        }
        close(text, empty, b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        /// Most names stand in the text as they are read.
        #[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

        let text = self.0;
        text.push(b'{');
        let empty = text.len();
        let mut names = BTreeSet::new();
        while let Some(name) = fields.next_key::<Name<'_>>()? {
            Writing(text).write(&*name.0)?;
            text.push(b':');
            fields.next_value_seed(Writing(text))?;
            text.push(b',');
            if let Some(Name(name)) = names.replace(name) {
                return Err(given_twice(&name));
            }
        }
        close(text, empty, b'}');
        Ok(())
    }
}

/// Ends a list or an object, in which a comma follows everything.
fn close(text: &mut Vec<u8>, empty: usize, end: u8) {
    if text.len() > empty {
        text.pop();
    }
    text.push(end);
}

/// Names the JSON type of a value.
pub fn json_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        /// Both say the same of every text: its compact form, or what is wrong with it and where.
        #[test]
        fn a_text_is_made_compact_as_its_value_is_written(
            parts in prop::collection::vec(prop::sample::select(vec![
                "{", "}", "[", "]", ",", ":", " ", "\n", "\"a\"", "\"a\"", "\"b\"", "\"\\u0061\"",
                "\"\\n\\\"ü\\ud83d\\ude00\"", "{\"a\":", "{\"a\":1}", ",\"b\":", ",\"a\":", "[1,", "0", "-0", "-0.0", "1e3",
                "0.1", "1.50", "18446744073709551616", "-7", "null", "true", "false", "x",
            ]), 0..9),
        ) {
            let text = parts.concat();
            let value = serde_json::from_str(&text).map(|StrictJson(value)| value.to_string());
            let compact = serde_json::from_str(&text).map(|CompactJson(text)| text);
            prop_assert_eq!(
                compact.map_err(|why| why.to_string()),
                value.map_err(|why| why.to_string()),
                "{}", text
            );
        }
    }
}
