//! Whom a flag is decided for: a subject key and attributes.
//!
//! What must hold: looking up an attribute allocates nothing. An attribute is a string, a number, a
//! boolean or a list of these; nested objects become dotted names, and a missing attribute and `null`
//! are the same. Key, names and texts are hashed when they are set, once, because one subject is
//! evaluated for many flags.
//!
//! Left out: what an attribute is compared with (`evaluate.rs`).

use serde_json::Map;

use crate::model::fault::{At, Fault, Faults, wrong};
use crate::model::ids::KEY_LEN_MAX;
use crate::model::limits::Limits;
use crate::model::policy::{SUBJECT_KEY, TARGETING_KEY};
use crate::operators::bucket::Decimal;
use crate::operators::key_table::{is_same, text_hash};

/// Whom a flag is decided for.
///
/// ```
/// use pennon_evaluator::Subject;
/// let user = Subject::new("user-42").with("country", "DE").with("age", 42).with("tags", ["a", "b"]);
/// assert_eq!(user.key(), "user-42");
///
/// let nested = serde_json::json!({"address": {"city": "Bonn"}});
/// let user = Subject::from_json("user-42", nested.as_object().unwrap()).unwrap();
/// assert_eq!(user.attribute("address.city"), Some(&"Bonn".into()));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Subject {
    key: String,
    key_hash: u64,
    /// Hashes of the names, apart from the entries, so that looking for one reads little memory.
    names: Vec<u64>,
    /// Sorted by name, each once.
    entries: Vec<Entry>,
}

/// An attribute under its name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    name: String,
    value: Attribute,
    /// The hash of a text, the magnitude of an integer beyond 2^53, or 0.
    hash: u64,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Attribute {
    /// One value.
    One(Scalar),
    /// Several: a clause holds when it does for any of them.
    Many(Vec<Scalar>),
}

/// A single value.
#[derive(Clone, Debug, PartialEq)]
pub enum Scalar {
    /// Text.
    String(String),
    /// A number; whole ones are exact to 2^53.
    Number(f64),
    /// `true` or `false`.
    Boolean(bool),
}

/// A text and its hash.
#[derive(Clone, Copy)]
pub(crate) struct TextRef<'a> {
    pub(crate) text: &'a str,
    pub(crate) hash: u64,
}

/// A single value, borrowed.
#[derive(Clone, Copy)]
pub(crate) enum ScalarRef<'a> {
    String(TextRef<'a>),
    Number(f64),
    Boolean(bool),
}

/// The value of an attribute, borrowed.
#[derive(Clone, Copy)]
pub(crate) enum AttributeRef<'a> {
    One(ScalarRef<'a>),
    Many(&'a [Scalar]),
}

impl Subject {
    /// Makes a subject without attributes. With an empty key it is in no rollout by subject key.
    pub fn new(key: impl Into<String>) -> Subject {
        let key = key.into();
        Subject {
            key_hash: text_hash(&key),
            key,
            names: Vec::new(),
            entries: Vec::new(),
        }
    }

    /// Sets an attribute. The name `subject_key` always means the key, so setting it has no effect.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<Attribute>) -> Subject {
        let value = value.into();
        match value.large_integer() {
            Some(exact) => self.set(name.into(), (exact as f64).into(), Some(exact)),
            None => self.set(name.into(), value, None),
        }
        self
    }

    /// Returns the subject key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns an attribute that was set.
    pub fn attribute(&self, name: &str) -> Option<&Attribute> {
        let found = self.place_of(name);
        found.ok().map(|n| &self.entries[n].value)
    }

    /// Returns the exact value of an integer attribute beyond 2^53, which [`Subject::attribute`]
    /// rounds. Rollouts bucket its digits; comparisons use the rounded number.
    ///
    /// ```
    /// let user = pennon_evaluator::Subject::new("u").with("id", u64::MAX);
    /// assert_eq!(user.large_integer("id"), Some(u64::MAX.into()));
    /// ```
    pub fn large_integer(&self, name: &str) -> Option<i128> {
        self.entries[self.place_of(name).ok()?].large_integer()
    }

    /// The digits that a number attribute is bucketed by.
    pub(crate) fn decimal(&self, name: &str) -> Option<Decimal> {
        self.entries[self.place_of(name).ok()?].decimal()
    }

    /// Whether an attribute name in a policy refers to this subject's key.
    pub(crate) fn is_key(&self, name: &str) -> bool {
        name == SUBJECT_KEY
            || (name == TARGETING_KEY && !self.key.is_empty() && self.attribute(name).is_none())
    }

    /// Returns every attribute that was set, by name.
    ///
    /// ```
    /// use pennon_evaluator::Subject;
    /// let user = Subject::new("user-42").with("country", "DE").with("age", 42);
    /// let names: Vec<&str> = user.attributes().map(|(name, _)| name).collect();
    /// assert_eq!(names, ["age", "country"]);
    /// ```
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &Attribute)> {
        self.entries
            .iter()
            .map(|entry| (entry.name.as_str(), &entry.value))
    }

    /// Makes a subject from a JSON object of attributes, within the default [`Limits`].
    ///
    /// # Errors
    /// As [`Subject::from_json_within`].
    pub fn from_json(
        key: impl Into<String>,
        attributes: &Map<String, serde_json::Value>,
    ) -> Result<Subject, Vec<Fault>> {
        Subject::from_json_within(key, attributes, &Limits::default())
    }

    /// Makes a subject from a JSON object of attributes. `null` is the same as leaving out.
    /// `{"org": {"plan": "pro"}}` sets `org.plan`; a less deeply nested field of that name wins.
    ///
    /// # Errors
    /// Every fault found: objects and lists in lists, an attribute named `subject_key`, too many
    /// attributes, too many bytes. Pointers are into the object of attributes.
    pub fn from_json_within(
        key: impl Into<String>,
        attributes: &Map<String, serde_json::Value>,
        limits: &Limits,
    ) -> Result<Subject, Vec<Fault>> {
        let mut faults = Faults::default();
        let mut subject = Subject::new(key);
        subject.read_object("", attributes, &At::ROOT, limits, &mut faults);
        let (found, max) = (
            subject.entries.len().max(attributes.len()),
            limits.attributes_max,
        );
        if found > max {
            let more = if found > attributes.len() {
                " or more"
            } else {
                ""
            };
            faults.push(
                &At::ROOT,
                format!("a subject can have at most {max} attributes, not {found}{more}"),
            );
            return faults.finish(None);
        }
        let lens = subject
            .entries
            .iter()
            .map(|entry| entry.name.len() + entry.value.len());
        let len = subject.key.len() + lens.sum::<usize>();
        if len > limits.context_len_max {
            let max = limits.context_len_max;
            faults.push(
                &At::ROOT,
                format!("a subject must be at most {max} bytes, not {len}"),
            );
        }
        faults.finish(Some(subject))
    }

    /// Adds the fields of an object under a prefix. Stops once there are too many.
    fn read_object(
        &mut self,
        prefix: &str,
        fields: &Map<String, serde_json::Value>,
        at: &At<'_>,
        limits: &Limits,
        faults: &mut Faults,
    ) {
        let nested = fields.iter().filter(|(_, value)| value.is_object());
        let plain = fields.iter().filter(|(_, value)| !value.is_object());
        for (field, value) in nested.chain(plain) {
            if self.entries.len() > limits.attributes_max {
                return;
            }
            let (name, at) = (format!("{prefix}{field}"), at.key(field));
            if name == SUBJECT_KEY {
                faults.push(
                    &at,
                    "the subject key must be passed separately, not as an attribute",
                );
            } else if let Some(fields) = value.as_object() {
                // No rule can name anything longer.
                if name.len() < KEY_LEN_MAX {
                    self.read_object(&(name + "."), fields, &at, limits, faults);
                }
            } else if let Some(attribute) = read_attribute(value, &at, faults) {
                let exact = value.as_number().and_then(serde_json::Number::as_i128);
                self.set(name, attribute, exact.filter(|exact| is_large(*exact)));
            }
        }
    }

    /// Returns the key and its hash.
    #[inline]
    pub(crate) fn key_ref(&self) -> TextRef<'_> {
        TextRef {
            text: &self.key,
            hash: self.key_hash,
        }
    }

    /// Returns the place of an attribute by its name, whose hash is `hash`.
    #[inline]
    pub(crate) fn find(&self, name: &str, hash: u64) -> Option<usize> {
        let mut places = self.names.iter().zip(&self.entries);
        places.position(|(have, entry)| {
            *have == hash && is_same(entry.name.as_bytes(), name.as_bytes())
        })
    }

    /// Returns the attribute at a place.
    #[inline]
    pub(crate) fn entry(&self, place: usize) -> Option<&Entry> {
        self.entries.get(place)
    }

    fn place_of(&self, name: &str) -> Result<usize, usize> {
        self.entries
            .binary_search_by(|have| have.name.as_str().cmp(name))
    }

    fn set(&mut self, name: String, value: Attribute, exact: Option<i128>) {
        let hash = match &value {
            Attribute::One(Scalar::String(text)) => text_hash(text),
            _ => exact.map_or(0, |exact| exact.unsigned_abs() as u64),
        };
        match self.place_of(&name) {
            Ok(n) => self.entries[n] = Entry { name, value, hash },
            Err(n) => {
                self.names.insert(n, text_hash(&name));
                self.entries.insert(n, Entry { name, value, hash });
            }
        }
    }
}

impl Default for Subject {
    fn default() -> Subject {
        Subject::new("")
    }
}

/// Whether a 64-bit integer is beyond what `f64` holds exactly.
fn is_large(integer: i128) -> bool {
    integer.unsigned_abs() > 1 << 53 && (i64::MIN.into()..=u64::MAX.into()).contains(&integer)
}

impl Entry {
    fn large_integer(&self) -> Option<i128> {
        match self.value {
            Attribute::One(Scalar::Number(number)) if self.hash != 0 => {
                Some(i128::from(self.hash) * number.signum() as i128)
            }
            _ => None,
        }
    }

    /// The digits of a whole number.
    pub(crate) fn decimal(&self) -> Option<Decimal> {
        match (self.large_integer(), &self.value) {
            (Some(exact), _) => Some(Decimal::write(exact)),
            (None, Attribute::One(Scalar::Number(number))) => Decimal::of(*number),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn borrow(&self) -> AttributeRef<'_> {
        match &self.value {
            Attribute::One(Scalar::String(text)) => AttributeRef::One(ScalarRef::String(TextRef {
                text,
                hash: self.hash,
            })),
            Attribute::One(Scalar::Number(number)) => AttributeRef::One(ScalarRef::Number(*number)),
            Attribute::One(Scalar::Boolean(value)) => AttributeRef::One(ScalarRef::Boolean(*value)),
            Attribute::Many(values) => AttributeRef::Many(values),
        }
    }
}

impl Attribute {
    /// Recognizes what converting an integer beyond 2^53 gives.
    fn large_integer(&self) -> Option<i128> {
        let Attribute::Many(values) = self else {
            return None;
        };
        let [Scalar::Number(rounded), Scalar::String(digits)] = values.as_slice() else {
            return None;
        };
        digits
            .parse()
            .ok()
            .filter(|exact| is_large(*exact) && *exact as f64 == *rounded)
    }

    /// Its size in bytes, numbers and booleans counted as eight.
    fn len(&self) -> usize {
        match self {
            Attribute::One(value) => value.len(),
            Attribute::Many(values) => values.iter().map(Scalar::len).sum(),
        }
    }
}

impl Scalar {
    fn len(&self) -> usize {
        match self {
            Scalar::String(text) => text.len(),
            Scalar::Number(_) | Scalar::Boolean(_) => 8,
        }
    }

    pub(crate) fn borrow(&self) -> ScalarRef<'_> {
        match self {
            Scalar::String(text) => ScalarRef::String(TextRef {
                text,
                hash: text_hash(text),
            }),
            Scalar::Number(number) => ScalarRef::Number(*number),
            Scalar::Boolean(value) => ScalarRef::Boolean(*value),
        }
    }
}

fn read_attribute(
    value: &serde_json::Value,
    at: &At<'_>,
    faults: &mut Faults,
) -> Option<Attribute> {
    let serde_json::Value::Array(items) = value else {
        return read_scalar(value).map(Attribute::One);
    };
    let mut values = Vec::with_capacity(items.len());
    for (n, item) in items.iter().enumerate() {
        match read_scalar(item) {
            Some(value) => values.push(value),
            None if item.is_null() => {}
            None => faults.push(&at.index(n), wrong("a string, number or boolean", item)),
        }
    }
    Some(Attribute::Many(values))
}

fn read_scalar(value: &serde_json::Value) -> Option<Scalar> {
    match value {
        serde_json::Value::String(text) => Some(Scalar::String(text.clone())),
        serde_json::Value::Number(number) => number.as_f64().map(Scalar::Number),
        serde_json::Value::Bool(value) => Some(Scalar::Boolean(*value)),
        _ => None,
    }
}

macro_rules! scalar_from {
    ($($from:ty => |$value:ident| $scalar:expr),* $(,)?) => { $(
        impl From<$from> for Scalar {
            fn from($value: $from) -> Scalar {
                $scalar
            }
        }

        impl From<$from> for Attribute {
            fn from(value: $from) -> Attribute {
                Attribute::One(value.into())
            }
        }
    )* };
}

scalar_from! {
    &str => |text| Scalar::String(text.to_owned()),
    String => |text| Scalar::String(text),
    &String => |text| Scalar::String(text.clone()),
    bool => |value| Scalar::Boolean(value),
    f64 => |number| Scalar::Number(number),
    f32 => |number| Scalar::Number(f64::from(number)),
    u8 => |number| Scalar::Number(f64::from(number)),
    i32 => |number| Scalar::Number(f64::from(number)),
    u32 => |number| Scalar::Number(f64::from(number)),
}

macro_rules! integer_from {
    ($($from:ty),*) => { $(
        /// Exact to 2^53, the nearest number beyond.
        impl From<$from> for Scalar {
            fn from(integer: $from) -> Scalar {
                Scalar::Number(integer as f64)
            }
        }

        /// [`Scalar`] cannot hold an integer beyond 2^53, so that converts to a pair of the nearest
        /// number and the digits. [`Subject::with`] stores the pair as one exact number.
        impl From<$from> for Attribute {
            fn from(integer: $from) -> Attribute {
                match is_large(integer as i128) {
                    true => Attribute::Many(vec![integer.into(), integer.to_string().into()]),
                    false => Attribute::One(integer.into()),
                }
            }
        }
    )* };
}

integer_from!(i64, u64, usize);

impl From<Scalar> for Attribute {
    fn from(value: Scalar) -> Attribute {
        Attribute::One(value)
    }
}

impl<T: Into<Scalar>> From<Vec<T>> for Attribute {
    fn from(values: Vec<T>) -> Attribute {
        Attribute::Many(values.into_iter().map(Into::into).collect())
    }
}

impl<T: Into<Scalar>, const N: usize> From<[T; N]> for Attribute {
    fn from(values: [T; N]) -> Attribute {
        Attribute::Many(values.into_iter().map(Into::into).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(attributes: serde_json::Value) -> Result<Subject, Vec<Fault>> {
        Subject::from_json("u", attributes.as_object().unwrap())
    }

    #[test]
    fn json_and_builder_give_the_same_subject() {
        let json =
            json!({"z": "DE", "a": 42, "b": true, "list": ["x", 1.5, false, null], "n": null});
        let list = vec![Scalar::from("x"), Scalar::from(1.5), Scalar::from(false)];
        let built = Subject::new("u")
            .with("a", 42)
            .with("z", "FR")
            .with("list", list);
        assert_eq!(read(json).unwrap(), built.with("b", true).with("z", "DE"));
    }

    #[test]
    fn what_cannot_be_an_attribute_is_refused_with_its_place() {
        let faults =
            read(json!({"o": {}, "l": [1, [2], {"x": 1}], "subject_key": "v"})).unwrap_err();
        let pointers: Vec<&str> = faults.iter().map(|fault| fault.pointer.as_str()).collect();
        assert_eq!(pointers, ["/l/1", "/l/2", "/subject_key"]);
    }

    #[test]
    fn count_and_size_are_limited() {
        let many: Map<String, serde_json::Value> =
            (0..257).map(|n| (format!("a{n}"), json!(1))).collect();
        assert!(
            Subject::from_json("u", &many).unwrap_err()[0]
                .message
                .contains("256 attributes")
        );
        assert!(read(json!({"a": "x".repeat((64 << 10) - 2)})).is_ok());
        let faults = read(json!({"a": "x".repeat((64 << 10) - 1)})).unwrap_err();
        assert!(faults[0].message.contains("65536 bytes"), "{faults:?}");
    }
}
