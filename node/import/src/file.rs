//! Splits the text of a file into documents: JSON, YAML or server-sent events.

use pennon_evaluator::StrictJson;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::ReadError;

/// What aliases may add to the strings of a YAML file.
const ALIAS_BYTES_MAX: usize = 16 << 20;

/// The values of a file that is read on the user's machine. They take about a gigabyte.
pub const VALUES_MAX: usize = 10_000_000;

/// Refuses a JSON or YAML text with more values than `max`, before parsing turns each into about 100 bytes. Strings count too,
/// because they can hold documents.
pub fn check_size(text: &str, max: usize) -> Result<(), String> {
    let begins_value = |pair: &&[u8]| {
        matches!(
            pair,
            [b',' | b':' | b'[' | b'{', _] | [b'-' | b'?', b' ' | b'\r' | b'\n' | b'\\']
        )
    };
    match text.as_bytes().windows(2).filter(begins_value).count() {
        count if count > max => Err(format!(
            "limit exceeded: it has about {count} values, maximum {max}"
        )),
        _ => Ok(()),
    }
}

pub(super) fn documents(text: &str) -> Result<Vec<Value>, ReadError> {
    let text = text.trim_start_matches('\u{feff}');
    check_size(text, VALUES_MAX).map_err(ReadError::Syntax)?;
    let documents = if is_event_stream(text) {
        events(text)?
    } else if is_json(text) {
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .map(|document| document.map(|StrictJson(value)| value))
            .collect::<Result<_, _>>()
            .map_err(|why| ReadError::Syntax(format!("invalid JSON: {why}")))?
    } else {
        yaml_documents(text).map_err(|why| ReadError::Syntax(format!("invalid YAML: {why}")))?
    };
    if documents.is_empty() {
        return Err(ReadError::Syntax("it is empty".into()));
    }
    Ok(documents)
}

/// The documents in a string of another document. Each such string would get its own allowance for
/// aliases, so its size is checked.
pub(super) fn embedded(text: &str) -> Result<Vec<Value>, ReadError> {
    let documents = documents(text)?;
    if documents.iter().map(super::memory).sum::<usize>() > text.len() * size_of::<Value>() {
        return Err(ReadError::Syntax("its aliases expand too far".into()));
    }
    Ok(documents)
}

/// Text that starts like JSON must be JSON, because YAML gives many typing errors in it another meaning.
fn is_json(text: &str) -> bool {
    let text = text.trim_start();
    let starts_like_json = match text.strip_prefix('{') {
        Some(fields) => fields.trim_start().starts_with(['"', '}']),
        None => text.starts_with('['),
    };
    starts_like_json && !text.lines().any(|line| line == "---")
}

fn is_event_stream(text: &str) -> bool {
    let first = text.trim_start().lines().next().unwrap_or_default();
    match first.split_once(':') {
        Some(("" | "event" | "id" | "retry", _)) => true,
        Some(("data", data)) => data.trim_start().starts_with("{\""),
        _ => false,
    }
}

/// The data of each event. Its fields tell the kinds of events apart, so their names are not needed.
fn events(text: &str) -> Result<Vec<Value>, ReadError> {
    let mut documents = Vec::new();
    let mut data = String::new();
    for line in text.lines().chain([""]) {
        if let Some(part) = line.strip_prefix("data:") {
            data.extend([part, "\n"]);
        } else if line.is_empty() && !data.trim().is_empty() {
            let StrictJson(value) = serde_json::from_str(&data).map_err(|why| {
                let number = documents.len() + 1;
                ReadError::Syntax(format!("invalid JSON in event {number}: {why}"))
            })?;
            documents.push(value);
            data.clear();
        }
    }
    Ok(documents)
}

/// Parses YAML, without its empty documents. Refuses duplicate keys.
pub fn yaml_documents(text: &str) -> Result<Vec<Value>, Box<serde_saphyr::Error>> {
    let documents = yaml_documents_as(text)?;
    Ok(documents.into_iter().map(|StrictJson(one)| one).collect())
}

/// The same for any type of document.
pub fn yaml_documents_as<T: DeserializeOwned>(
    text: &str,
) -> Result<Vec<T>, Box<serde_saphyr::Error>> {
    let mut options = serde_saphyr::Options::default();
    // `on`, `off`, `NO`, `007` and `1_2` are variants, countries and ids.
    options.strict_booleans = true;
    options.leading_zero_numbers_as_strings = true;
    options.underscored_numbers_as_strings = true;
    options.reject_unsupported_tags = true;
    options.with_snippet = false;
    if let Some(budget) = &mut options.budget {
        // Large segments fit; aliases still cannot expand without bound.
        budget.max_nodes += text.len();
        budget.max_events += text.len();
        budget.max_documents += text.len();
        budget.max_total_scalar_bytes = text.len() + ALIAS_BYTES_MAX;
        budget.max_depth = 128;
    }
    Ok(serde_saphyr::from_multiple_with_options(text, options)?)
}
