//! Reads the values of a newer node, with the same serde types that reject unknown fields in input.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

/// Skips the unknown fields of structs, also within lists and maps. Any other mismatch is an error.
///
/// The result lacks those fields, so make an edit in the JSON value.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    T::deserialize(Tolerant(value))
}

struct Tolerant<'a>(&'a Value);

type Names = &'static [&'static str];

impl<'a> Deserializer<'a> for Tolerant<'a> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &str,
        known: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Value::Object(fields) = self.0 else {
            return self.deserialize_any(visitor);
        };
        let fields = fields.iter().map(|(name, value)| (&**name, Self(value)));
        MapDeserializer::new(fields.filter(|(name, _)| known.contains(name)))
            .deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(all) => {
                SeqDeserializer::new(all.iter().map(Self)).deserialize_any(visitor)
            }
            Value::Object(all) => {
                let entries = all.iter().map(|(key, value)| (&**key, Self(value)));
                MapDeserializer::new(entries).deserialize_any(visitor)
            }
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &str, to: V) -> Result<V::Value, Error> {
        to.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

impl<'a> IntoDeserializer<'a, Error> for Tolerant<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
