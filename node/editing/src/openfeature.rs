//! Reads an OpenFeature evaluation context as a subject, for OFREP and `pennon replay` alike.

use pennon_evaluator::{Fault, Limits, Subject, TARGETING_KEY, json_kind};
use serde_json::{Map, Value};

use crate::host_values::{Ignored, key_text};

/// As [`read`], for a caller that does not report what is ignored. An unusable key is an error instead.
pub fn subject(context: Map<String, Value>, limits: &Limits) -> Result<Subject, Vec<Fault>> {
    match context.get(TARGETING_KEY) {
        Some(key) if !key.is_null() && key_text(key).is_none() => {
            let why = format!("must be a string or a whole number, not {}", json_kind(key));
            Err(vec![Fault::new("/context/targetingKey", why)])
        }
        _ => read(context, limits).map(|(subject, _)| subject),
    }
}

/// `targetingKey` is the subject key, and the other fields are attributes. Faults point below `/context`.
pub fn read(
    mut context: Map<String, Value>,
    limits: &Limits,
) -> Result<(Subject, Ignored), Vec<Fault>> {
    let mut ignored = Ignored::default();
    let key = context.remove(TARGETING_KEY);
    let key = key.map_or_else(String::new, |key| ignored.key(TARGETING_KEY, &key));
    ignored.prune(&mut context);
    let subject = within(key, &context, limits).map_err(|faults| {
        let located = faults.into_iter();
        Vec::from_iter(
            located.map(|fault| Fault::new(format!("/context{}", fault.pointer), fault.message)),
        )
    })?;
    Ok((subject, ignored))
}

/// Nested fields count against the hard maximum only, since SDKs add them to every context.
fn within(
    key: String,
    context: &Map<String, Value>,
    limits: &Limits,
) -> Result<Subject, Vec<Fault>> {
    if *limits == Limits::GREATEST || !context.values().any(Value::is_object) {
        return Subject::from_json_within(key, context, limits);
    }
    let mut flat = context.clone();
    flat.retain(|_, value| !value.is_object());
    Subject::from_json_within(&key, &flat, limits)?;
    Subject::from_json_within(key, context, &Limits::GREATEST)
}
