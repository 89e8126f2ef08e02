//! Whom a flag is decided for: a subject key and attributes.
//!
//! What must hold: looking up an attribute allocates nothing. An attribute is a string, a number, a
//! boolean or a list of these; nested objects become dotted names, and a missing attribute and `null`
//! are the same. Key, names and texts are hashed when they are set, once, because one subject is
//! evaluated for many flags.
//!
//! Left out: what an attribute is compared with (`evaluate.rs`).

use std::fmt::{self, Write as _};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use arrayvec::ArrayString;
use serde_json::Map;
use smallvec::SmallVec;

use crate::model::fault::{At, Fault, Faults, wrong};
use crate::model::ids::KEY_LEN_MAX;
use crate::model::limits::Limits;
use crate::model::policy::{SUBJECT_KEY, TARGETING_KEY};
use crate::operators::bucket::Decimal;
use crate::operators::key_table::{is_same, text_hash};

/// Whom a flag is decided for.
///
/// ```
/// # use pennon_evaluator as pennon_client;
/// use pennon_client::Subject;
/// let user = Subject::new("user-42").with("country", "DE").with("age", 42).with("tags", ["a", "b"]);
/// assert_eq!(user.key(), "user-42");
///
/// use std::collections::HashMap;
/// let nested = HashMap::from([("address", HashMap::from([("city", "Bonn")]))]);
/// let user = Subject::from_serde(42, &nested).unwrap();
/// assert_eq!(user.attribute("address.city"), Some(&"Bonn".into()));
/// ```
#[derive(Clone)]
pub struct Subject {
    key: Stored,
    key_hash: u64,
    /// In the order in which they were set.
    entries: SmallVec<[Entry; 8]>,
    now_ms: Option<u64>,
    /// The entries' values, made when a caller first asks for an inline text as an [`Attribute`].
    owned: OnceLock<Box<[Attribute]>>,
}

#[derive(Clone)]
enum Stored {
    Inline(ArrayString<64>),
    Owned(Attribute),
}

#[derive(Clone)]
enum Name {
    Inline(ArrayString<24>),
    Long(Box<str>),
}

impl std::ops::Deref for Name {
    type Target = str;

    #[inline(always)]
    fn deref(&self) -> &str {
        match self {
            Name::Inline(name) => name,
            Name::Long(name) => name,
        }
    }
}

impl Stored {
    /// Writes in place, because moving bytes that were just copied stalls the CPU.
    #[inline(always)]
    fn copy_from(&mut self, text: &str) {
        match self {
            Stored::Inline(inline) if inline.is_empty() && text.len() <= inline.capacity() => {
                inline.push_str(text)
            }
            _ => *self = Stored::Owned(text.into()),
        }
    }

    #[inline]
    fn text(&self) -> Option<&str> {
        match self {
            Stored::Inline(text) => Some(text),
            Stored::Owned(Attribute::One(Scalar::String(text))) => Some(text),
            Stored::Owned(_) => None,
        }
    }
}

/// A value for [`Subject::borrowed`]. Make one with `.into()` from a text, number, boolean or [`Attribute`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AttributeValue<'a> {
    /// A borrowed text.
    Text(&'a str),
    /// Any other value.
    Owned(Attribute),
}

/// A value for [`Subject::with`]: a text, number, boolean or [`SystemTime`], a list of those, or an `Option` of either.
///
/// ```
/// use std::time::{Duration, UNIX_EPOCH};
/// # use pennon_evaluator as pennon_client;
/// use pennon_client::Subject;
/// let roles = vec!["admin".to_owned()];
/// let user = Subject::new("ada")
///     .with("plan", None::<String>)
///     .with("roles", &roles[..])
///     .with("since", UNIX_EPOCH + Duration::from_secs(2));
/// assert_eq!(user, Subject::new("ada").with("roles", ["admin"]).with("since", 2_000));
/// ```
pub trait IntoAttribute {
    /// The attribute, or `None` if the subject does not have it.
    fn into_attribute(self) -> Option<Attribute>;
}

impl<T: Into<Attribute>> IntoAttribute for T {
    fn into_attribute(self) -> Option<Attribute> {
        Some(self.into())
    }
}

impl<T: Into<Attribute>> IntoAttribute for Option<T> {
    fn into_attribute(self) -> Option<Attribute> {
        self.map(Into::into)
    }
}

impl<T: Clone + Into<Attribute>> IntoAttribute for &Option<T> {
    fn into_attribute(self) -> Option<Attribute> {
        self.clone().map(Into::into)
    }
}

/// An attribute under its name.
#[derive(Clone)]
pub(crate) struct Entry {
    name: Name,
    name_hash: u64,
    value: Stored,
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
        Subject::keyed(Stored::Owned(key.into().into()))
    }

    #[inline(always)]
    fn keyed(key: Stored) -> Subject {
        Subject {
            key_hash: text_hash(key.text().unwrap_or_default()),
            key,
            entries: SmallVec::new(),
            now_ms: None,
            owned: OnceLock::new(),
        }
    }

    /// Builds a subject from borrowed data. It does not allocate for up to 8 attributes with names of up to 24 bytes,
    /// if the key and the texts have up to 64.
    ///
    /// ```
    /// # use pennon_evaluator as pennon_client;
    /// use pennon_client::Subject;
    /// let user = Subject::borrowed("user-42", [("country", "DE".into()), ("seats", 12.into())]);
    /// assert_eq!(user, Subject::new("user-42").with("seats", 12).with("country", "DE"));
    /// ```
    #[inline(always)]
    pub fn borrowed<'a>(
        key: &str,
        attributes: impl IntoIterator<Item = (&'a str, AttributeValue<'a>)>,
    ) -> Subject {
        let mut subject = Subject::keyed(Stored::Inline(ArrayString::new()));
        subject.key.copy_from(key);
        subject.key_hash = text_hash(key);
        for (name, value) in attributes {
            match value {
                AttributeValue::Text(text) => subject.slot(name, text_hash(text)).copy_from(text),
                AttributeValue::Owned(value) => subject.set_converted(name, value),
            }
        }
        subject
    }

    /// Sets the time, in Unix milliseconds, that `$now` has unless it is an attribute. Clients default to their clock.
    #[must_use]
    pub fn at(mut self, unix_ms: u64) -> Subject {
        self.now_ms = Some(unix_ms);
        self
    }

    pub(crate) fn now_ms(&self) -> Option<u64> {
        self.now_ms
    }

    /// Sets an attribute, or with `None` removes it. The name `subject_key` always means the key, so setting it has no effect.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl IntoAttribute) -> Subject {
        self.owned.take();
        let name = name.into();
        match value.into_attribute() {
            Some(value) => self.set_converted(&name, value),
            None => self.entries.retain(|entry| *entry.name != *name),
        }
        self
    }

    /// Returns the subject key.
    #[inline]
    pub fn key(&self) -> &str {
        self.key.text().unwrap_or_default()
    }

    /// Returns an attribute that was set.
    pub fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.find(name.as_bytes(), text_hash(name))
            .map(|place| self.value(place))
    }

    fn value(&self, place: usize) -> &Attribute {
        let owned = |entry: &Entry| match &entry.value {
            Stored::Inline(text) => text.as_str().into(),
            Stored::Owned(value) => value.clone(),
        };
        match &self.entries[place].value {
            Stored::Owned(value) => value,
            Stored::Inline(_) => &self
                .owned
                .get_or_init(|| self.entries.iter().map(owned).collect())[place],
        }
    }

    /// Returns the exact value of an integer attribute beyond 2^53, which [`Subject::attribute`]
    /// rounds. Rollouts bucket its digits; comparisons use the rounded number.
    ///
    /// ```
    /// # use pennon_evaluator as pennon_client;
    /// use pennon_client::Subject;
    /// let user = Subject::new("u").with("id", u64::MAX);
    /// assert_eq!(user.large_integer("id"), Some(u64::MAX.into()));
    /// ```
    pub fn large_integer(&self, name: &str) -> Option<i128> {
        self.named(name)?.large_integer()
    }

    /// The digits that a number attribute is bucketed by.
    pub(crate) fn decimal(&self, name: &str) -> Option<Decimal> {
        self.named(name)?.decimal()
    }

    /// Whether an attribute name in a policy refers to this subject's key.
    pub(crate) fn is_key(&self, name: &str) -> bool {
        name == SUBJECT_KEY
            || (name == TARGETING_KEY && !self.key().is_empty() && self.named(name).is_none())
    }

    /// Returns every attribute that was set, by name.
    ///
    /// ```
    /// # use pennon_evaluator as pennon_client;
    /// use pennon_client::Subject;
    /// let user = Subject::new("user-42").with("country", "DE").with("age", 42);
    /// let names: Vec<&str> = user.attributes().map(|(name, _)| name).collect();
    /// assert_eq!(names, ["age", "country"]);
    /// ```
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &Attribute)> {
        let entries = self.entries.iter().enumerate();
        let mut sorted: SmallVec<[_; 8]> = entries
            .map(|(place, entry)| (&*entry.name, self.value(place)))
            .collect();
        sorted.sort_unstable_by_key(|(name, _)| *name);
        sorted.into_iter()
    }

    /// Makes a subject from a key, such as an integer or a UUID, and from the JSON form of a struct or map.
    ///
    /// Nested fields get dotted names. As over OFREP, it skips what no rule can test: objects and lists within a list,
    /// and a field named `subject_key`. A value that serializes as text, as most dates and decimals do, stays text.
    ///
    /// # Errors
    /// The value has no JSON form, or that form is neither an object nor null.
    pub fn from_serde(
        key: impl fmt::Display,
        attributes: &(impl serde::Serialize + ?Sized),
    ) -> Result<Subject, serde_json::Error> {
        // Through text, because a `Value` would widen an `f32`.
        let fields: Option<Map<_, _>> = serde_json::from_slice(&serde_json::to_vec(attributes)?)?;
        let limits = Limits {
            attributes_max: usize::MAX,
            ..Limits::default()
        };
        let mut subject = Subject::new(key.to_string());
        subject.read_object(
            "",
            &fields.unwrap_or_default(),
            &At::ROOT,
            &limits,
            &mut Faults::default(),
        );
        Ok(subject)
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
            .attributes()
            .map(|(name, value)| name.len() + value.len());
        let len = subject.key().len() + lens.sum::<usize>();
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
                self.set(&name, attribute, exact.filter(|exact| is_large(*exact)));
            }
        }
    }

    /// Returns the key and its hash.
    #[inline]
    pub(crate) fn key_ref(&self) -> TextRef<'_> {
        TextRef {
            text: self.key(),
            hash: self.key_hash,
        }
    }

    /// Returns the place of an attribute by its name, whose hash is `hash`.
    #[inline(always)]
    pub(crate) fn find(&self, name: &[u8], hash: u64) -> Option<usize> {
        self.entries
            .iter()
            .position(|entry| entry.name_hash == hash && is_same(entry.name.as_bytes(), name))
    }

    /// Returns the attribute at a place.
    #[inline]
    pub(crate) fn entry(&self, place: usize) -> Option<&Entry> {
        self.entries.get(place)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Entry> {
        self.entry(self.find(name.as_bytes(), text_hash(name))?)
    }

    #[inline(always)]
    fn set_converted(&mut self, name: &str, value: Attribute) {
        match value.large_integer() {
            Some(exact) => self.set(name, (exact as f64).into(), Some(exact)),
            None => self.set(name, value, None),
        }
    }

    #[inline(always)]
    fn set(&mut self, name: &str, value: Attribute, exact: Option<i128>) {
        let hash = match &value {
            Attribute::One(Scalar::String(text)) => text_hash(text),
            _ => exact.map_or(0, |exact| exact.unsigned_abs() as u64),
        };
        *self.slot(name, hash) = Stored::Owned(value);
    }

    /// Where the value of an attribute goes, given its hash.
    #[inline(always)]
    fn slot(&mut self, name: &str, hash: u64) -> &mut Stored {
        let name_hash = text_hash(name);
        let place = self
            .find(name.as_bytes(), name_hash)
            .unwrap_or(self.entries.len());
        if place == self.entries.len() {
            self.entries.push(Entry {
                name: Name::Inline(ArrayString::new()),
                name_hash,
                value: Stored::Inline(ArrayString::new()),
                hash,
            });
            match &mut self.entries[place].name {
                Name::Inline(inline) if name.len() <= inline.capacity() => inline.push_str(name),
                long => *long = Name::Long(name.into()),
            }
        }
        let entry = &mut self.entries[place];
        entry.hash = hash;
        &mut entry.value
    }
}

impl PartialEq for Subject {
    fn eq(&self, other: &Subject) -> bool {
        (self.key(), self.now_ms) == (other.key(), other.now_ms)
            && self.attributes().eq(other.attributes())
            && self
                .entries
                .iter()
                .all(|entry| entry.large_integer() == other.large_integer(&entry.name))
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subject")
            .field("key", &self.key())
            .field("attributes", &self.attributes().collect::<Vec<_>>())
            .finish_non_exhaustive()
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
            Stored::Owned(Attribute::One(Scalar::Number(number))) if self.hash != 0 => {
                Some(i128::from(self.hash) * number.signum() as i128)
            }
            _ => None,
        }
    }

    /// The digits of a whole number.
    pub(crate) fn decimal(&self) -> Option<Decimal> {
        match (self.large_integer(), &self.value) {
            (Some(exact), _) => Some(Decimal::write(exact)),
            (None, Stored::Owned(Attribute::One(Scalar::Number(number)))) => Decimal::of(*number),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn borrow(&self) -> AttributeRef<'_> {
        let value = match &self.value {
            Stored::Owned(value) => value,
            Stored::Inline(text) => {
                return AttributeRef::One(ScalarRef::String(TextRef {
                    text,
                    hash: self.hash,
                }));
            }
        };
        match value {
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

/// The number with the same shortest decimal form. A plain conversion makes 4.7 less than a rule's 4.7.
fn as_written(number: f32) -> f64 {
    let mut text = ArrayString::<24>::new();
    match write!(text, "{number:e}").map(|()| text.parse()) {
        Ok(Ok(written)) => written,
        _ => f64::from(number),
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
    f32 => |number| Scalar::Number(as_written(number)),
    u8 => |number| Scalar::Number(f64::from(number)),
    i8 => |number| Scalar::Number(f64::from(number)),
    u16 => |number| Scalar::Number(f64::from(number)),
    i16 => |number| Scalar::Number(f64::from(number)),
    i32 => |number| Scalar::Number(f64::from(number)),
    u32 => |number| Scalar::Number(f64::from(number)),
    SystemTime => |time| Scalar::Number(match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_millis() as f64,
        Err(before) => -(before.duration().as_millis() as f64),
    }),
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

integer_from!(i64, u64, usize, isize);

macro_rules! wide_integer_from {
    ($($from:ty => $to:ty),*) => { $(
        /// Beyond 64 bits it is its digits as text, so that a rollout still tells ids apart.
        impl From<$from> for $to {
            fn from(integer: $from) -> $to {
                match (i64::try_from(integer), u64::try_from(integer)) {
                    (Ok(signed), _) => signed.into(),
                    (_, Ok(unsigned)) => unsigned.into(),
                    _ => integer.to_string().into(),
                }
            }
        }
    )* };
}

wide_integer_from!(i128 => Scalar, i128 => Attribute, u128 => Scalar, u128 => Attribute);

macro_rules! value_from {
    ($variant:ident: $($from:ty),*) => { $(
        impl<'a> From<$from> for AttributeValue<'a> {
            #[inline]
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )* };
}

value_from!(Text: &'a str);
value_from!(Owned: bool, f64, f32, u8, i32, u32, i64, u64, usize, String, Attribute);
value_from!(Owned: i8, u16, i16, isize, i128, u128, SystemTime);

impl<'a> From<&'a String> for AttributeValue<'a> {
    fn from(text: &'a String) -> Self {
        Self::Text(text)
    }
}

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

impl<T: Clone + Into<Scalar>> From<&[T]> for Attribute {
    fn from(values: &[T]) -> Attribute {
        values.to_vec().into()
    }
}

impl<T: Clone + Into<Scalar>> From<&Vec<T>> for Attribute {
    fn from(values: &Vec<T>) -> Attribute {
        values.clone().into()
    }
}

impl<T: Clone + Into<Scalar>, const N: usize> From<&[T; N]> for Attribute {
    fn from(values: &[T; N]) -> Attribute {
        values.to_vec().into()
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
    fn with_takes_whatever_converts_to_an_attribute() {
        fn generic(value: impl Into<Attribute>) -> Subject {
            Subject::new("ada").with("seats", value)
        }
        assert_eq!(generic(3).attribute("seats"), Some(&3.into()));
    }

    #[test]
    fn none_removes_an_attribute() {
        let subject = Subject::new("ada")
            .with("plan", Some("pro"))
            .with("seats", 3_u16);
        assert_eq!(subject.attribute("plan"), Some(&"pro".into()));
        assert_eq!(
            subject.with("plan", None::<&str>),
            Subject::new("ada").with("seats", 3)
        );
    }

    #[test]
    fn wide_integers_keep_their_digits() {
        assert_eq!(Attribute::from(-7_i128), Attribute::from(-7));
        assert_eq!(
            Attribute::from(u128::from(u64::MAX)),
            Attribute::from(u64::MAX)
        );
        assert_eq!(
            Attribute::from(u128::MAX),
            Attribute::from(u128::MAX.to_string())
        );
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
