//! Tagged fields after a positional record, so that it can grow without a new format.
//!
//! A tail is text: for each field U+001F, its tag, `=` and its value in JSON, which has no control characters. A reader
//! skips the tags that it does not know, and setting a field keeps the bytes of all others.
//!
//! An encoded record has its tail [after its body](super::codec::encode_with_tail). `Origin` and `Event` are stored
//! inside other records, so theirs follows the text of `reason` and of `id`.

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) const SEPARATOR: char = '\u{1f}';

/// A tag and the type of its value. A released tag keeps its type, and is never reused.
#[derive(Debug)]
pub struct Field<T> {
    tag: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Field<T> {
    /// Declares a field. Its tag consists of letters, digits and underscores.
    pub const fn new(tag: &'static str) -> Self {
        Self {
            tag,
            value: PhantomData,
        }
    }

    fn value_of<'a>(&self, field: &'a str) -> Option<&'a str> {
        field.strip_prefix(self.tag)?.strip_prefix('=')
    }

    /// The JSON of this field in a text that may end with a tail.
    pub(crate) fn json<'a>(&self, text: &'a str) -> Option<&'a str> {
        let mut fields = text.split(SEPARATOR).skip(1);
        fields.find_map(|field| self.value_of(field))
    }

    pub(crate) fn read(&self, text: &str) -> Option<T> {
        // Checksums find damage, so this fails only if a writer changed the type. The rest of the record is still valid.
        serde_json::from_str(self.json(text)?)
            .inspect_err(|why| tracing::error!(tag = self.tag, %why, "ignored an invalid field"))
            .ok()
    }

    /// The text with this field replaced or, for `None`, removed.
    pub(crate) fn write(&self, text: &str, value: Option<&T>) -> String {
        debug_assert!(!self.tag.contains([SEPARATOR, '=']));
        let mut written = head(text).to_owned();
        let own = value.map(|value| format!("{}={}", self.tag, serde_json::json!(value)));
        let fields = text.split(SEPARATOR).skip(1);
        let others = fields.filter(|field| self.value_of(field).is_none());
        for field in others.chain(own.as_deref()) {
            written.push(SEPARATOR);
            written.push_str(field);
        }
        written
    }
}

/// A text without its tail.
pub(crate) fn head(text: &str) -> &str {
    text.split_once(SEPARATOR).map_or(text, |(head, _)| head)
}

/// The tagged fields of one record or message.
///
/// ```
/// use pennon_raft_store::tail::{Field, Tail};
/// const RETRIES: Field<u32> = Field::new("retries");
/// let mut tail = Tail::default();
/// assert_eq!(tail.get(&RETRIES), None);
/// tail.set(&RETRIES, &3);
/// assert_eq!(tail.get(&RETRIES), Some(3));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail(String);

impl Tail {
    /// Whether it has no field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of a field.
    pub fn get<T: Serialize + DeserializeOwned>(&self, field: &Field<T>) -> Option<T> {
        field.read(&self.0)
    }

    /// Sets a field, and keeps all others.
    pub fn set<T: Serialize + DeserializeOwned>(&mut self, field: &Field<T>, value: &T) {
        self.0 = field.write(&self.0, Some(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE: Field<String> = Field::new("n");

    #[test]
    fn unknown_fields_keep_their_bytes() {
        let text = "n=head\u{1f}next=[1.50, 2]\u{1f}n=\"old\"";
        assert_eq!(NOTE.read(text).unwrap(), "old");
        assert_eq!(
            NOTE.write(text, Some(&"new".into())),
            text.replace("old", "new")
        );
        assert_eq!(NOTE.write(text, None), "n=head\u{1f}next=[1.50, 2]");
    }

    #[test]
    fn a_value_cannot_add_a_field() {
        let value = "\u{1f}other=true".to_owned();
        let text = NOTE.write("", Some(&value));
        assert_eq!(NOTE.read(&text), Some(value));
        assert_eq!(Field::<bool>::new("other").json(&text), None);
    }
}
