//! The one reader for JSON and YAML input. Like the HTTP API, it refuses duplicate keys.

use std::io::Read;
use std::path::Path;

use pennon_evaluator::{StrictJson, decode_text};
use pennon_import::yaml_documents;
use serde_json::Value;

use crate::failure::Failure;

/// More than a node accepts.
const INPUT_LEN_MAX: usize = 256 << 20;

/// The field that `pennon export` adds to a value.
pub(crate) const EXPORTED_VERSION: &str = "exported_version";

/// Reads a file; `-` is stdin.
pub(crate) fn read_file(file: &Path) -> Result<Value, Failure> {
    let (name, text) = read_text(file)?;
    parse(&name, &text)
}

/// The display name and the decoded text of a file; `-` is stdin.
pub(crate) fn read_text(file: &Path) -> Result<(String, String), Failure> {
    let (name, bytes) = match file == Path::new("-") {
        true => ("stdin".to_owned(), read_bytes(std::io::stdin().lock())),
        false => (
            file.display().to_string(),
            std::fs::File::open(file).and_then(read_bytes),
        ),
    };
    let bytes = bytes.map_err(|why| Failure::usage(format!("{name} cannot be read: {why}")))?;
    let text = decode_text(&bytes).map_err(|why| Failure::usage(format!("{name}: {why}")))?;
    Ok((name, text.to_string()))
}

fn read_bytes(from: impl Read) -> std::io::Result<Vec<u8>> {
    // Most files then take one read.
    let mut bytes = Vec::with_capacity(4096);
    match from.take(INPUT_LEN_MAX as u64).read_to_end(&mut bytes)? {
        INPUT_LEN_MAX => Err(std::io::ErrorKind::FileTooLarge.into()),
        _ => Ok(bytes),
    }
}

/// The field with which an editor finds the schema of a file.
pub(crate) const SCHEMA: &str = "$schema";

/// Whether a file name says YAML.
pub(crate) fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"))
}

pub(crate) fn is_json(name: &str, text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && !is_yaml(Path::new(name))
}

/// Parses a document. Text that starts like JSON must be JSON unless `name` says YAML, because YAML
/// would accept many typing errors in it with another meaning.
pub(crate) fn parse(name: &str, text: &str) -> Result<Value, Failure> {
    if text.trim().is_empty() {
        return Err(Failure::usage(format!(
            "{name} is empty; expected JSON or YAML"
        )));
    }
    pennon_import::check_size(text, pennon_import::VALUES_MAX)
        .map_err(|why| Failure::usage(format!("{name}: {why}")))?;
    let text = without_heading(text);
    let is_json = is_json(name, text);
    super::size::check(name, text, is_json)?;
    if is_json {
        return json(text).map_err(|why| Failure::usage(format!("{name} is not JSON: {why}")));
    }
    let why = match yaml(text) {
        Ok(value) if value.is_object() || value.is_array() => return Ok(value),
        Ok(_) => "expected an object or a list".to_owned(),
        Err(why) => why.to_string(),
    };
    Err(Failure::usage(format!("{name} is not JSON or YAML: {why}")))
}

/// Parses any JSON value.
pub(crate) fn json(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(|StrictJson(value)| value)
}

fn yaml(text: &str) -> Result<Value, String> {
    let mut documents = yaml_documents(text).map_err(|why| why.to_string())?;
    match documents.len() {
        0 | 1 => Ok(documents.pop().unwrap_or_default()),
        count => Err(format!(
            "it has {count} documents, separated by ---; expected one"
        )),
    }
}

/// Skips the `KEY  version N …` line that `get` prints above a value. Line numbers stay.
fn without_heading(text: &str) -> &str {
    let (first, rest) = text.split_at(text.find('\n').unwrap_or(0));
    let words: Vec<&str> = first.split_whitespace().take(3).collect();
    match words[..] {
        [_, "version", n] if n.parse::<u64>().is_ok() && rest.starts_with("\n{") => rest,
        _ => text,
    }
}

/// Returns the value inside what `get` prints or `export` writes. No value has any of these fields.
pub(crate) fn without_envelope(mut document: Value) -> Result<Value, Failure> {
    let has = |field| document.get(field).is_some();
    if has("version") && has("value") {
        return Ok(document["value"].take());
    }
    if has("version") && has("effective") {
        return setting(&document);
    }
    if let Some(fields) = document.as_object_mut() {
        fields.shift_remove(EXPORTED_VERSION);
        fields.shift_remove(SCHEMA);
    }
    Ok(document)
}

/// `setting get` shows a number both as stored and as effective. Neither edit may be lost.
fn setting(shown: &Value) -> Result<Value, Failure> {
    let mut stored = shown["stored"]["value"].as_object().into_iter().flatten();
    if let Some((name, _)) = stored.find(|(name, value)| shown["effective"][name] != **value) {
        return Err(Failure::usage(format!(
            "{name:?} differs between \"stored\" and \"effective\"; make them equal or remove \"stored\""
        )));
    }
    let fields = shown["effective"].as_object().into_iter().flatten();
    let set = fields.filter(|(name, value)| {
        shown["default"][name] != **value || shown["stored"]["value"].get(name).is_some()
    });
    Ok(Value::Object(
        set.map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_keeps_words_and_ids_as_text() {
        let read = parse(
            "a",
            "on: [off, NO, 007, 1_2, 2030-01-01T00:00:00Z, 1.2.3, true, 5]\n1: x",
        );
        assert_eq!(
            read.unwrap(),
            json!({"on": ["off", "NO", "007", "1_2", "2030-01-01T00:00:00Z", "1.2.3", true, 5], "1": "x"})
        );
        for bad in [
            "a: 1\na: 2",
            "a: 1\n---\na: 2",
            "a: .inf",
            "a: !ref b",
            r#"{"a": [1 2]}"#,
        ] {
            assert!(parse("a", bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn printed_yaml_reads_back(
            text in "(?s:.){0,6}|[0-9xoe_.+: \n#~<-]{0,5}|null|true|on|<<",
            float in any::<f64>(),
            integer in any::<u64>(),
        ) {
            let value = json!({"all": [text, float, integer, 1.0, {}, []], text.clone(): text});
            prop_assert_eq!(yaml(&serde_saphyr::to_string(&value).unwrap()), Ok(value));
        }
    }
}
