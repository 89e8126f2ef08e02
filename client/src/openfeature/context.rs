//! Converts an evaluation context by the rule for subjects in `docs/reference/policies.md`.

use std::collections::VecDeque;

use open_feature::{EvaluationContext, EvaluationContextFieldValue, StructValue, Value};
use pennon_evaluator::{Attribute, Scalar, Subject};

const DEPTH_MAX: usize = 16;
const RECORDS_MAX: usize = 256;

#[derive(Default)]
struct Conversion<'a> {
    attributes: Vec<(String, Attribute)>,
    /// Structures that are still to be read, with their names and depths; the least nested first.
    records: VecDeque<(String, &'a StructValue, usize)>,
    records_found: usize,
    ignored: Vec<String>,
}

/// Returns the subject, and the names of the fields that were ignored in whole or in part.
pub(super) fn convert(context: &EvaluationContext) -> (Subject, Vec<String>) {
    let mut conversion = Conversion::default();
    let mut fields = Vec::from_iter(&context.custom_fields);
    fields.sort_by_key(|(name, _)| *name);
    for (name, value) in fields {
        conversion.add_field(name.clone(), value);
    }
    while let Some((prefix, record, depth)) = conversion.records.pop_front() {
        let mut fields = Vec::from_iter(&record.fields);
        fields.sort_by_key(|(name, _)| *name);
        for (name, value) in fields {
            conversion.add_value(format!("{prefix}.{name}"), value, depth + 1);
        }
    }
    // In reverse, so that the less nested of two equal names is set last.
    let attributes = conversion.attributes.into_iter().rev();
    let subject = Subject::new(context.targeting_key.clone().unwrap_or_default());
    let subject = attributes.fold(subject, |subject, (name, value)| subject.with(name, value));
    (subject, conversion.ignored)
}

impl<'a> Conversion<'a> {
    fn add_field(&mut self, name: String, value: &'a EvaluationContextFieldValue) {
        let attribute = match value {
            _ if name == "subject_key" => None,
            EvaluationContextFieldValue::Bool(value) => Some((*value).into()),
            EvaluationContextFieldValue::Int(value) => Some((*value).into()),
            EvaluationContextFieldValue::Float(value) => value.is_finite().then(|| (*value).into()),
            EvaluationContextFieldValue::String(value) => Some(value.into()),
            EvaluationContextFieldValue::DateTime(value) => {
                let millis = value.unix_timestamp_nanos().div_euclid(1_000_000);
                // Exact: its years have at most six digits.
                Some((millis as f64).into())
            }
            EvaluationContextFieldValue::Struct(value) => {
                if let Some(record) = value.downcast_ref() {
                    return self.add_record(name, record, 1);
                }
                if let Some(value) = value.downcast_ref() {
                    return self.add_value(name, value, 1);
                }
                value.downcast_ref::<Attribute>().cloned()
            }
        };
        self.add(name, attribute);
    }

    fn add_value(&mut self, name: String, value: &'a Value, depth: usize) {
        let attribute = match value {
            Value::Struct(record) => return self.add_record(name, record, depth),
            Value::Array(items) => {
                let usable: Vec<Scalar> = items.iter().filter_map(scalar).collect();
                if usable.len() < items.len() {
                    self.ignored.push(name.clone());
                }
                Some(Attribute::Many(usable))
            }
            Value::Int(exact) => Some((*exact).into()),
            value => scalar(value).map(Attribute::One),
        };
        self.add(name, attribute);
    }

    fn add_record(&mut self, name: String, record: &'a StructValue, depth: usize) {
        self.records_found += 1;
        match depth < DEPTH_MAX && self.records_found <= RECORDS_MAX {
            true => self.records.push_back((name, record, depth)),
            false => self.ignored.push(name),
        }
    }

    fn add(&mut self, name: String, attribute: Option<Attribute>) {
        match attribute {
            Some(attribute) => self.attributes.push((name, attribute)),
            None => self.ignored.push(name),
        }
    }
}

fn scalar(value: &Value) -> Option<Scalar> {
    match value {
        Value::Bool(value) => Some((*value).into()),
        Value::Int(value) => Some((*value).into()),
        Value::Float(value) => value.is_finite().then(|| (*value).into()),
        Value::String(value) => Some(value.into()),
        Value::Array(_) | Value::Struct(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, UNIX_EPOCH};

    use serde_json::Value as Json;

    use super::*;

    #[test]
    fn a_context_is_a_subject() {
        assert_eq!(convert(&EvaluationContext::default()).0, Subject::new(""));
        let millis = 1_795_370_400_250;
        let since = UNIX_EPOCH + Duration::from_millis(millis) + Duration::from_micros(999);
        let groups = Attribute::from(["beta", "staff"]);
        let context = EvaluationContext::default()
            .with_targeting_key("u")
            .with_custom_field("country", "DE")
            .with_custom_field("age", 42)
            .with_custom_field("ratio", 0.5)
            .with_custom_field("staff", true)
            .with_custom_field("since", EvaluationContextFieldValue::DateTime(since.into()))
            .with_custom_field("groups", Arc::new(groups.clone()))
            .with_custom_field("nothing", f64::NAN)
            .with_custom_field("device", Arc::new("linux"));
        let expected = Subject::new("u")
            .with("country", "DE")
            .with("age", 42)
            .with("ratio", 0.5)
            .with("staff", true)
            .with("since", millis)
            .with("groups", groups);
        let ignored = vec!["device".to_owned(), "nothing".to_owned()];
        assert_eq!(convert(&context), (expected, ignored));
    }

    /// The SDK's value for that of a vector; none if the SDK has no such type.
    fn native(json: &Json) -> Option<Value> {
        let fields = match json {
            Json::Array(items) => {
                return Some(Value::Array(
                    items.iter().map(native).collect::<Option<_>>()?,
                ));
            }
            Json::Object(fields) => fields,
            scalar => return super::super::converted(scalar.clone()),
        };
        if let Some(text) = json["$float"].as_str() {
            return Some(Value::Float(text.parse().unwrap()));
        }
        if let Some(record) = fields.get("$record") {
            return native(record);
        }
        let fields = fields
            .iter()
            .map(|(name, value)| match name.starts_with('$') {
                true => None,
                false => Some((name.clone(), native(value)?)),
            });
        let fields = fields.collect::<Option<_>>()?;
        Some(Value::Struct(StructValue { fields }))
    }

    #[test]
    fn attributes_match_the_host_value_vectors() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/conformance/host-values.json");
        let vectors: Json = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        let mut checked = 0;
        for vector in vectors["attributes"].as_array().unwrap() {
            let Some(Value::Struct(given)) = native(&vector["value"]) else {
                continue;
            };
            let mut context = EvaluationContext::default();
            for (name, value) in given.fields {
                context.add_custom_field(name, Arc::new(value));
            }
            let (subject, ignored) = convert(&context);
            let expected = Subject::from_json("", vector["attributes"].as_object().unwrap());
            assert_eq!(Ok(subject), expected, "{}", vector["why"]);
            assert_eq!(Json::from(ignored), vector["ignored"], "{}", vector["why"]);
            checked += 1;
        }
        assert!(checked >= 14, "{checked}");
    }

    #[test]
    fn deep_structures_are_cut_off_and_reported() {
        let nest = |inner: StructValue, _| {
            StructValue::default()
                .with_field("a", inner)
                .with_field("n", 1)
        };
        let deep = (0..40).fold(StructValue::default(), nest);
        let context = EvaluationContext::default().with_custom_field("a", Arc::new(deep));
        let (subject, ignored) = convert(&context);
        assert_eq!(subject.attributes().count(), 15);
        assert_eq!(ignored, [["a"; 16].join(".")]);
    }
}
