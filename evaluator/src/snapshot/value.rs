//! The value of a variant, parsed once when its state is loaded, read without cost afterwards.
//!
//! What must hold: the JSON text is handed out exactly as it was compiled; the parsed form is only
//! a faster reading of it.

use std::borrow::Cow;
use std::fmt;

use crate::model::config::ValueType;
use crate::operators::bucket::whole;

/// A parsed value. Objects stay text: who wants one parses it into a type of their own.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Parsed<'a> {
    Boolean(bool),
    String(Cow<'a, str>),
    Number(f64),
    Object,
}

impl<'a> Parsed<'a> {
    /// Reads a value of any type. Lists and null count as objects.
    pub(crate) fn any(json: &'a str) -> Option<Parsed<'a>> {
        match json.bytes().next()? {
            b't' | b'f' => Self::read(ValueType::Boolean, json),
            b'"' => Self::read(ValueType::String, json),
            b'{' | b'[' | b'n' => serde_json::from_str::<serde::de::IgnoredAny>(json)
                .ok()
                .map(|_| Parsed::Object),
            _ => Self::read(ValueType::Number, json),
        }
    }

    /// Parses canonical JSON text as a value of a type; nothing when it is not one.
    pub(crate) fn read(value_type: ValueType, json: &'a str) -> Option<Parsed<'a>> {
        match value_type {
            ValueType::Boolean => match json {
                "true" => Some(Parsed::Boolean(true)),
                "false" => Some(Parsed::Boolean(false)),
                _ => None,
            },
            ValueType::String => read_string(json).map(Parsed::String),
            ValueType::Number => {
                let number: f64 = serde_json::from_str(json).ok()?;
                number.is_finite().then_some(Parsed::Number(number))
            }
            ValueType::Object => {
                let object = json.starts_with('{');
                let parsed = serde_json::from_str::<serde::de::IgnoredAny>(json);
                (object && parsed.is_ok()).then_some(Parsed::Object)
            }
        }
    }
}

fn read_string(json: &str) -> Option<Cow<'_, str>> {
    let inner = json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let special = |byte: u8| byte == b'\\' || byte == b'"' || byte < 0x20;
    match inner {
        Some(plain) if !plain.bytes().any(special) => Some(Cow::Borrowed(plain)),
        _ => serde_json::from_str(json).ok().map(Cow::Owned),
    }
}

/// The value that an evaluation serves. Reading it allocates nothing.
///
/// The readings answer only for values of their own type: a boolean has no `as_str`.
#[derive(Clone, Copy, PartialEq)]
pub struct ValueRef<'a> {
    pub(crate) read: Reading<'a>,
    pub(crate) json: &'a str,
}

/// A parsed value, borrowed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Reading<'a> {
    Boolean(bool),
    String(&'a str),
    Number(f64),
    Object,
}

impl<'a> ValueRef<'a> {
    #[inline]
    pub(crate) fn boolean(value: bool) -> ValueRef<'static> {
        ValueRef {
            read: Reading::Boolean(value),
            // Not by a branch: which of both comes is often a matter of chance.
            json: ["false", "true"][usize::from(value)],
        }
    }

    /// Returns the value of a boolean flag.
    #[inline]
    pub fn as_bool(self) -> Option<bool> {
        match self.read {
            Reading::Boolean(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value of a string flag.
    pub fn as_str(self) -> Option<&'a str> {
        match self.read {
            Reading::String(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value of a number flag.
    pub fn as_f64(self) -> Option<f64> {
        match self.read {
            Reading::Number(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the exact value of an integer that fits, or of a whole float of at most 2^53 either way.
    pub fn as_i64(self) -> Option<i64> {
        let number = self.as_f64()?;
        match whole(number) {
            // 2^53 + 1 is rounded to 2^53, so from there on the digits decide.
            Some(small) if small.unsigned_abs() < 1 << 53 => Some(small),
            rounded => self.json.parse().ok().or(rounded),
        }
    }

    /// As [`ValueRef::as_i64`], for integers from 0 to 2^64 - 1.
    pub fn as_u64(self) -> Option<u64> {
        match self.as_i64() {
            Some(integer) => integer.try_into().ok(),
            None => self.json.parse().ok(),
        }
    }

    /// Returns the value as JSON text, with sorted names and no space, whatever its type.
    pub fn as_json(self) -> &'a str {
        self.json
    }

    /// Parses the value.
    pub fn to_json(self) -> serde_json::Value {
        // The text was parsed when the state was loaded.
        serde_json::from_str(self.json).unwrap_or_default()
    }

    /// Returns the type of the value.
    pub fn value_type(self) -> ValueType {
        match self.read {
            Reading::Boolean(_) => ValueType::Boolean,
            Reading::String(_) => ValueType::String,
            Reading::Number(_) => ValueType::Number,
            Reading::Object => ValueType::Object,
        }
    }
}

impl fmt::Debug for ValueRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.json)
    }
}

impl fmt::Display for ValueRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_exact_to_64_bits() {
        let cases: [(&str, Option<i128>); 9] = [
            ("-3", Some(-3)),
            ("3.0", Some(3)),
            ("9007199254740992.0", Some(1 << 53)),
            ("9007199254740993", Some((1 << 53) + 1)),
            ("1234567890123456789", Some(1_234_567_890_123_456_789)),
            ("-9223372036854775808", Some(i64::MIN.into())),
            ("18446744073709551615", Some(u64::MAX.into())),
            ("1.5", None),
            ("1e18", None),
        ];
        for (json, exact) in cases {
            let read = Reading::Number(json.parse().unwrap());
            let value = ValueRef { read, json };
            assert_eq!(
                value.as_i64(),
                exact.and_then(|n| n.try_into().ok()),
                "{json}"
            );
            assert_eq!(
                value.as_u64(),
                exact.and_then(|n| n.try_into().ok()),
                "{json}"
            );
        }
    }
}
