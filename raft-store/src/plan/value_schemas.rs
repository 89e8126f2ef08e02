//! Checks the values of a flag against its JSON Schema.
//!
//! This runs in the leader's Writer, so the work is bounded before it starts: at worst, every part of the schema is applied
//! to every part of a value.

mod generated;

use jsonschema::{Draft, Keyword, PatternOptions, ValidationError};
use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Flag};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

pub use self::generated::unchecked_formats;

const SCHEMA_LEN_MAX: usize = 64 << 10;
/// With its references expanded.
const SCHEMA_WEIGHT_MAX: usize = 10_000;
const DEPTH_MAX: usize = 64;
/// A pattern must also be compiled.
const PATTERN_WEIGHT: usize = 50;
const PATTERN_SIZE_MAX: usize = 1 << 20;
/// The weight of the schema times that of the values.
const WORK_MAX: usize = 20_000_000;
/// The standard keywords that check nothing.
const ANNOTATIONS: &str = "$comment $defs $id $vocabulary default deprecated description examples readOnly title writeOnly";
const FAULTS_MAX: usize = 10;
const MESSAGE_LEN_MAX: usize = 300;
/// The keyword of [`WholeNumber`].
const WHOLE: &str = "x-pennon-whole";

/// A variant that is null serves the caller's default, and is not checked. Nor is a definition that has the schema and
/// the values of the `stored` one, so that what an earlier release accepted can still be edited and archived.
pub(super) fn check(definition: &str, stored: Option<&str>) -> Result<(), Vec<Fault>> {
    if !definition.contains("schema") && !definition.contains("\\u") {
        return Ok(());
    }
    let flag = Flag::parse(definition)?;
    let Some(schema) = &flag.schema else {
        return Ok(());
    };
    let is_same = |old: Flag| old.schema == flag.schema && old.variants == flag.variants;
    if stored.is_some_and(|text| Flag::parse(text).is_ok_and(is_same)) {
        return Ok(());
    }
    let invalid = |message: String| vec![Fault::new("/schema", message)];
    let len = schema.to_string().len();
    if len > SCHEMA_LEN_MAX {
        return Err(invalid(format!(
            "a schema must be at most {SCHEMA_LEN_MAX} bytes, not {len}"
        )));
    }
    let weight = schema_weight(schema, schema, 0).map_err(|why| invalid(why.to_string()))?;
    let values: usize = flag.variants.values().map(value_weight).sum();
    if weight.saturating_mul(values) > WORK_MAX {
        return Err(invalid(
            "the schema and the values together are too large to check".into(),
        ));
    }
    let mut translation = generated::translate(schema);
    visit(&mut translation.schema, &mut WholeNumber::require);
    let schema = &translation.schema;
    let validator = jsonschema::options()
        .with_keyword(WHOLE, |_, _, _| Ok(Box::new(WholeNumber)))
        .offline()
        .with_pattern_options(PatternOptions::regex().size_limit(PATTERN_SIZE_MAX))
        .should_validate_formats(true)
        .should_ignore_unknown_formats(false)
        .build(schema)
        .map_err(|error| vec![located("/schema", "invalid JSON Schema", &error)])?;
    if let Some(name) = unknown_keyword(Draft::default().detect(schema), schema) {
        return Err(invalid(format!(
            "unknown keyword {name:.100?}, which would check nothing; correct it, or begin it with x-"
        )));
    }
    let mut faults = Vec::new();
    for (name, value) in flag.variants.iter().filter(|(_, value)| !value.is_null()) {
        let variant = format!("/variants/{}", name.replace('~', "~0").replace('/', "~1"));
        let errors = validator.iter_errors(value).take(FAULTS_MAX - faults.len());
        faults.extend(errors.map(|error| located(&variant, "violates the schema", &error)));
    }
    match faults.is_empty() {
        true => Ok(()),
        false => Err(faults),
    }
}

/// Edits a schema and each of its subschemas, innermost first.
fn visit(schema: &mut Value, edit: &mut impl FnMut(&mut Map<String, Value>)) {
    const WITH_NAMED_SCHEMAS: &str =
        "$defs definitions dependencies dependentSchemas patternProperties properties";
    const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema else if \
        items not oneOf prefixItems propertyNames then unevaluatedItems unevaluatedProperties";
    let keywords = match schema {
        Value::Array(parts) => return parts.iter_mut().for_each(|part| visit(part, edit)),
        Value::Object(keywords) => keywords,
        _ => return,
    };
    for (name, value) in keywords.iter_mut() {
        if is_listed(WITH_SCHEMAS, name) {
            visit(value, edit);
        } else if is_listed(WITH_NAMED_SCHEMAS, name)
            && let Value::Object(parts) = value
        {
            parts.values_mut().for_each(|part| visit(part, edit));
        }
    }
    edit(keywords);
}

fn is_listed(names: &str, name: &str) -> bool {
    names.split(' ').any(|one| one == name)
}

/// JSON Schema takes `100.0` for an integer, but the decoders of Go and Rust do not, and it makes a number flag a float.
struct WholeNumber;

impl WholeNumber {
    fn require(schema: &mut Map<String, Value>) {
        let allows = |name: &str| match schema.get("type") {
            Some(Value::Array(types)) => types.contains(&name.into()),
            only => only.is_some_and(|only| only == name),
        };
        if allows("integer") && !allows("number") {
            schema.insert(WHOLE.into(), true.into());
        }
    }
}

impl<'i> Keyword<'i> for WholeNumber {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        match self.is_valid(value) {
            true => Ok(()),
            false => Err(ValidationError::custom(format!(
                "{value} is not an integer; write it without a decimal point or exponent"
            ))),
        }
    }

    /// The keyword `type` reports a real fraction.
    fn is_valid(&self, value: &'i Value) -> bool {
        !value.is_f64() || value.as_f64().is_some_and(|number| number.fract() != 0.0)
    }
}

/// JSON Schema ignores these, so a typing error would turn a check off.
fn unknown_keyword(draft: Draft, schema: &Value) -> Option<&str> {
    let mut names = schema.as_object()?.keys().map(String::as_str);
    let is_known = |name: &&str| {
        draft.is_known_keyword(name) || name.starts_with("x-") || is_listed(ANNOTATIONS, name)
    };
    let below = || {
        draft
            .subresources_of(schema)
            .find_map(|part| unknown_keyword(draft, part))
    };
    names.find(|name| !is_known(name)).or_else(below)
}

fn located(within: &str, what: &str, error: &ValidationError<'_>) -> Fault {
    let mut why = error.to_string();
    if why.len() > MESSAGE_LEN_MAX {
        why = format!("{:.MESSAGE_LEN_MAX$}", error.masked().to_string());
    }
    Fault::new(
        format!("{within}{}", error.instance_path()),
        format!("{what}: {why}"),
    )
}

#[derive(Debug, thiserror::Error)]
enum Unbounded {
    #[error(
        "{0} is not supported: a reference must be a $ref to a part of this schema, such as #/$defs/name"
    )]
    Reference(String),
    #[error("a schema must not refer to itself, or be more than {DEPTH_MAX} levels deep")]
    Depth,
    #[error("with its references expanded, the schema is too large")]
    Weight,
}

/// It does not tell keywords from data, and so can only overestimate.
fn schema_weight(root: &Value, part: &Value, depth: usize) -> Result<usize, Unbounded> {
    if depth > DEPTH_MAX {
        return Err(Unbounded::Depth);
    }
    let mut weight = 1;
    let mut add = |more: usize| {
        weight += more;
        (weight <= SCHEMA_WEIGHT_MAX)
            .then_some(())
            .ok_or(Unbounded::Weight)
    };
    for item in part.as_array().into_iter().flatten() {
        add(schema_weight(root, item, depth + 1)?)?;
    }
    // These two evaluate their neighbors a second time.
    let repeats = ["unevaluatedProperties", "unevaluatedItems"].iter();
    let factor = 1 + repeats.filter(|name| part.get(name).is_some()).count();
    for (name, value) in part.as_object().into_iter().flatten() {
        let own = match (name.as_str(), value) {
            ("$ref", Value::String(reference)) => {
                let decoded = percent_decode_str(reference).decode_utf8_lossy();
                let target = decoded.strip_prefix('#').and_then(|at| root.pointer(at));
                let target =
                    target.ok_or_else(|| Unbounded::Reference(format!("{reference:.100?}")))?;
                schema_weight(root, target, depth + 1)?
            }
            ("$id", Value::String(_)) if depth == 0 => 0,
            ("$id" | "$dynamicRef" | "$recursiveRef", Value::String(_)) => {
                return Err(Unbounded::Reference(name.clone()));
            }
            ("pattern", Value::String(_)) => PATTERN_WEIGHT,
            ("patternProperties", Value::Object(patterns)) => {
                PATTERN_WEIGHT * patterns.len() + schema_weight(root, value, depth + 1)?
            }
            _ => schema_weight(root, value, depth + 1)?,
        };
        add(factor * own)?;
    }
    Ok(weight)
}

fn value_weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / 64,
        Value::Array(items) => items.iter().map(value_weight).sum(),
        Value::Object(fields) => fields.values().map(value_weight).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn faults(schema: Value, value: Value) -> String {
        let variants = json!({"a/b": value, "unset": null});
        let flag =
            json!({"type": "json", "variants": variants, "off_variant": "unset", "schema": schema});
        let faults = check(&flag.to_string(), None).err().unwrap_or_default();
        Vec::from_iter(
            faults
                .iter()
                .map(|one| format!("{} {}", one.pointer, one.message)),
        )
        .join("\n")
    }

    #[test]
    fn a_fault_points_to_the_field() {
        let schema = json!({
            "$id": "https://example.com/pool.json",
            "title": "Pool",
            "x-owner": {"team": "storage"},
            "properties": {"size": {"$ref": "#/$defs/size"}, "admin": {"format": "email"}},
            "$defs": {"size": {"type": "integer"}},
        });
        assert_eq!(faults(schema.clone(), json!({"size": 2})), "");
        assert_eq!(
            faults(schema.clone(), json!({"size": "2"})),
            r#"/variants/a~1b/size violates the schema: "2" is not of type "integer""#
        );
        assert!(faults(schema, json!({"admin": "ada"})).starts_with("/variants/a~1b/admin "));
    }

    #[test]
    fn the_schemas_of_generators_check_what_they_mean() {
        let definitions = json!({"Limits<number>": {"type": "number"}});
        let reference = "#/definitions/Limits%3Cnumber%3E";
        for (schema, valid, invalid) in [
            (
                json!({"type": "string", "format": "path"}),
                json!("/a"),
                json!(1),
            ),
            (
                json!({"format": "uint32", "minimum": 0, "example": 1}),
                json!(0),
                json!(-1),
            ),
            (
                json!({"oneOf": [{"const": 1}], "discriminator": {}}),
                json!(1),
                json!(2),
            ),
            (json!({"type": "integer", "ge": 1}), json!(1), json!(0)),
            (
                json!({"minimum": 0, "exclusiveMinimum": true}),
                json!(1),
                json!(0),
            ),
            (
                json!({"format": "hostname", "pattern": "^(?=.{1,253})"}),
                json!("a.de"),
                json!("a b"),
            ),
            (
                json!({"items": {"type": "string", "enum": ["a"], "nullable": true}}),
                json!(["a", null]),
                json!(["b"]),
            ),
            (
                json!({"items": {"allOf": [{"const": 1}], "nullable": true}}),
                json!([1, null]),
                json!([2]),
            ),
            (
                json!({"properties": {"example": {"format": "int32", "const": 1}}}),
                json!({"example": 1}),
                json!({"example": 2}),
            ),
            (
                json!({"$ref": reference, "definitions": definitions}),
                json!(1),
                json!("1"),
            ),
        ] {
            assert_eq!(faults(schema.clone(), valid), "", "{schema}");
            assert!(
                faults(schema.clone(), invalid).contains("violates"),
                "{schema}"
            );
        }
    }

    #[test]
    fn an_integer_has_no_decimal_point() {
        for (schema, value, count) in [
            (json!({"type": "integer"}), json!(100), 0),
            (json!({"type": "integer"}), json!(100.0), 1),
            (json!({"type": "integer"}), json!(100.5), 1),
            (
                json!({"items": {"type": ["integer", "null"]}}),
                json!([1.0]),
                1,
            ),
            (json!({"type": ["integer", "number"]}), json!(100.0), 0),
        ] {
            assert_eq!(
                faults(schema.clone(), value).lines().count(),
                count,
                "{schema}"
            );
        }
    }

    #[test]
    fn stored_values_do_not_block_other_edits() {
        let mut flag = json!({"type": "number", "variants": {"a": 1.0}, "off_variant": "a"});
        flag["schema"] = json!({"type": "integer"});
        let stored = flag.to_string();
        flag["archived"] = true.into();
        assert!(check(&flag.to_string(), Some(&stored)).is_ok());
    }

    #[test]
    fn a_schema_that_is_invalid_remote_or_unbounded_is_refused() {
        let doubling = (0..30).map(|n| {
            let next = json!({"$ref": format!("#/$defs/{}", n + 1)});
            (n.to_string(), json!({"allOf": [next, next]}))
        });
        let mut doubling = serde_json::Map::from_iter(doubling.skip(14));
        doubling.insert("30".into(), json!({}));
        for (schema, expected) in [
            (json!({"type": "int"}), "/schema/type invalid JSON Schema"),
            (
                json!({"properties": {"a": {"maximun": 3}}}),
                r#"unknown keyword "maximun""#,
            ),
            (json!({"pattern": "(?=a)"}), "invalid JSON Schema"),
            (
                json!({"$schema": "https://example.com/meta"}),
                "invalid JSON Schema",
            ),
            (
                json!({"$ref": "https://example.com/a.json"}),
                "not supported",
            ),
            (json!({"$ref": "file:///etc/passwd"}), "not supported"),
            (json!({"items": {"$id": "other"}}), "not supported"),
            (json!({"items": {"$ref": "#"}}), "refer to itself"),
            (json!({"$defs": doubling}), "too large"),
            (json!({"title": "x".repeat(SCHEMA_LEN_MAX)}), "at most"),
        ] {
            let found = faults(schema, json!("a"));
            assert!(found.contains(expected), "{expected}: {found}");
        }
        let wide = json!({"items": {"allOf": vec![json!({}); 5_000]}});
        assert!(faults(wide, json!(vec![0; 5_000])).contains("too large to check"));
    }
}
