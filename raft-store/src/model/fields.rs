//! Finds the fields of a stored object. It passes a list of a million subject keys without parsing them.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// The text of each field of a valid JSON object, as a part of `text`.
pub fn raw_fields(text: &str) -> Option<BTreeMap<String, &str>> {
    let mut fields = BTreeMap::new();
    let mut rest = text.trim_start().strip_prefix('{')?.trim_start();
    while !rest.starts_with('}') {
        let name = serde_json::from_str(take_value(&mut rest)?).ok()?;
        rest = rest.strip_prefix(':')?.trim_start();
        fields.insert(name, take_value(&mut rest)?);
        rest = rest.strip_prefix(',').unwrap_or(rest).trim_start();
    }
    Some(fields)
}

fn take_value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let len = plain_list_len(rest.as_bytes()).or_else(|| {
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        Some(values.byte_offset())
    })?;
    let (value, after) = rest.split_at(len);
    *rest = after.trim_start();
    Some(value)
}

/// The length of a list without escapes or inner lists. Its first `]` ends it, unless a string is open there.
fn plain_list_len(bytes: &[u8]) -> Option<usize> {
    let items = bytes.strip_prefix(b"[")?;
    let end = memchr::memchr3(b']', b'[', b'\\', items)?;
    let quotes = memchr::memchr_iter(b'"', &items[..end]).count();
    (items[end] == b']' && quotes.is_multiple_of(2)).then_some(end + 2)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    proptest! {
        #[test]
        fn the_fields_are_those_of_a_parser(keys in prop::collection::vec(r#"[\[\]\\",}aü]{0,2}"#, 0..3), name in ".{0,2}") {
            let object = json!({"included": keys, name: 1.5, "rules": [{"when": keys}], "last": null});
            for text in [format!("{object}"), format!("{object:#}")] {
                let fields = super::raw_fields(&text).unwrap().into_iter();
                let parsed = fields.map(|(name, text)| (name, text.parse::<Value>().unwrap()));
                prop_assert_eq!(&Value::from_iter(parsed), &object);
            }
        }
    }
}
