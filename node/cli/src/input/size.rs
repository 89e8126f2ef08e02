//! Refuses a document that no cluster accepts, before parsing takes 100 bytes of memory for each of its values.

use std::fmt;

use pennon_evaluator::Limits;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use crate::failure::Failure;

const VARIANT_LEN_MAX: usize = Limits::GREATEST.variant_value_len_max;
const SUBJECTS_MAX: usize = Limits::GREATEST.subjects_max;

/// Checks the variants and lists in a document. Returns a lower bound of its length as compact JSON.
pub(crate) fn check(name: &str, text: &str, is_json: bool) -> Result<usize, Failure> {
    if text.len() <= VARIANT_LEN_MAX {
        return Ok(0);
    }
    let failure = |why: &dyn fmt::Display| Failure::usage(format!("{name}: {why}"));
    let documents: Vec<Size> = match is_json {
        true => vec![serde_json::from_str(text).map_err(|why| failure(&why))?],
        false => pennon_import::yaml_documents_as(text).map_err(|why| failure(&why))?,
    };
    // The exit code is that of a node's refusal.
    if let Some(why) = documents.iter().find_map(|size| size.excess.as_ref()) {
        return Err(Failure::other(format!("{name}: {why}")));
    }
    Ok(documents.iter().map(|size| size.len).sum())
}

pub(crate) fn check_value(len: usize) -> Result<(), String> {
    match len > VARIANT_LEN_MAX {
        true => Err(format!(
            "limit exceeded: a value has more than {VARIANT_LEN_MAX} bytes"
        )),
        false => Ok(()),
    }
}

#[derive(Default)]
struct Size {
    /// The bytes of strings, names and separators.
    len: usize,
    items: usize,
    largest_field: usize,
    /// The first limit that a part of it exceeds.
    excess: Option<String>,
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self {
            len: 1,
            ..Self::default()
        })
    }
}

macro_rules! scalars {
    ($($visit:ident($($scalar:ty)?)),*) => {
        $(fn $visit<E>(self $(, _: $scalar)?) -> Result<Self, E> { Ok(self) })*
    };
}

impl<'de> Visitor<'de> for Size {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON value")
    }

    scalars! { visit_unit(), visit_none(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64) }

    fn visit_str<E>(mut self, text: &str) -> Result<Self, E> {
        self.len = text.len() + 2;
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(item) = items.next_element::<Self>()? {
            self.len += item.len + 1;
            self.items += 1;
            self.excess = self.excess.or(item.excess);
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = fields.next_entry::<String, Self>()? {
            let excess = match name.as_str() {
                "included" | "excluded" | "subjects" | "values" if value.items > SUBJECTS_MAX => {
                    Some(format!(
                        "limit exceeded: {name} has {} items, maximum {SUBJECTS_MAX}",
                        value.items
                    ))
                }
                "schema" => check_value(value.len).err(),
                "variants" => check_value(value.largest_field).err(),
                _ => None,
            };
            self.excess = self.excess.or(value.excess).or(excess);
            self.len += name.len() + value.len + 4;
            self.largest_field = self.largest_field.max(value.len);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::document::parse;

    #[test]
    fn a_variant_or_list_past_the_greatest_limit_is_refused() {
        let long = "x".repeat(VARIANT_LEN_MAX);
        let ids = r#""abc","#.repeat(SUBJECTS_MAX);
        for text in [
            format!(r#"[{{"value": {{"variants": {{"a": ["{long}"]}}}}}}]"#),
            format!("1: [~, true, -1, 1.5]\nvariants:\n  a: {long}"),
            format!(r#"{{"included": [{ids}"a"]}}"#),
        ] {
            let why = parse("f", &text).map(drop).unwrap_err().text();
            assert!(why.contains("limit exceeded"), "{why}");
        }
    }

    #[test]
    fn indentation_does_not_count() {
        let compact = r#"{"variants":{"a":[1,"x"]}}"#;
        let text = compact.replace(':', &format!(":{}", " ".repeat(VARIANT_LEN_MAX)));
        assert_eq!(check("f", &text, true).unwrap(), compact.len());
    }
}
