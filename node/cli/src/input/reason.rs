//! Reads `--reason`, which must not be what stops a kill switch.

use clap::builder::{OsStringValueParser, TypedValueParser};

/// Takes any text, also a list item such as `- errors since 14:05`, or one that is not UTF-8.
///
/// A single word that looks like an option is refused: after an empty shell variable, it could be `--dry-run`.
pub(crate) fn parser() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().try_map(|text| {
        let text = text.to_string_lossy().into_owned();
        let name = text.trim_start_matches('-');
        let is_word = name.starts_with(char::is_alphabetic) && !name.contains(char::is_whitespace);
        if text.starts_with('-') && is_word {
            return Err("this looks like an option; give a reason, without the leading hyphen");
        }
        Ok(text)
    })
}
