//! Reads the variants and the schema of a flag from options and files.

use std::path::Path;

use serde_json::Value;

use super::values::split;
use super::{document, size};
use crate::failure::Failure;
use crate::output::terminal::{Terminal, shown};

/// Reads a JSON Schema. The empty path means none.
pub(crate) fn read_schema(file: &str) -> Result<Option<Value>, Failure> {
    let file = Some(Path::new(file)).filter(|_| !file.is_empty());
    file.map(|file| {
        let (name, text) = document::read_text(file)?;
        let len = size::check(&name, &text, document::is_json(&name, &text))?;
        size::check_value(len).map_err(|why| Failure::other(format!("{name}: {why}")))?;
        document::parse(&name, &text)
    })
    .transpose()
}

fn read_value(file: &Path, value_type: &str) -> Result<Value, Failure> {
    let (name, text) = document::read_text(file)?;
    let len = match value_type {
        "string" => text.trim_end().len(),
        _ => size::check(&name, &text, !document::is_yaml(file))?,
    };
    size::check_value(len).map_err(|why| Failure::other(format!("{name}: {why}")))?;
    match value_type {
        "string" => Ok(text.replace("\r\n", "\n").trim_end_matches('\n').into()),
        _ if document::is_yaml(file) => document::parse(&name, &text),
        _ => document::json(&text)
            .map_err(|why| Failure::usage(format!("{name} is not JSON: {why}"))),
    }
}

/// Reads `NAME=VALUE` or `NAME=@FILE` for a flag of a type.
pub(crate) fn read_variant(pair: &str, value_type: &str) -> Result<(String, Value), Failure> {
    let (name, text) = split("--variant", pair)?;
    if let Some(file) = text.strip_prefix('@') {
        // A string such as `@channel` has always been a value, so it must be the path of a file that exists.
        let looks_like_path = ["./", "../", "/"]
            .iter()
            .any(|start| file.starts_with(start));
        let exists = Path::new(file).is_file();
        if value_type != "string" || looks_like_path && exists {
            return Ok((name.to_owned(), read_value(Path::new(file), value_type)?));
        }
        if looks_like_path || exists {
            let why = if exists {
                "to read the file, write @./FILE"
            } else {
                "there is no such file"
            };
            Terminal::aside().note(shown(&format!("warning: {text} is taken as text; {why}")));
        }
    }
    let value = match value_type {
        "string" => text.into(),
        _ => document::json(text).map_err(|why| {
            Failure::usage(format!("--variant {pair:?}: the value is not JSON: {why}"))
                .hint("Plain text needs a flag that was created with --type string.")
        })?,
    };
    Ok((name.to_owned(), value))
}
