//! Reads `--reason`, which must not be what stops a kill switch.

use clap::builder::{OsStringValueParser, TypedValueParser};

/// Takes any text, also a list item such as `- errors since 14:05`, or one that is not UTF-8.
///
/// A separate argument that looks like an option is refused: after an empty shell variable, it could be `--dry-run`.
pub fn parser() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().try_map(|given| {
        let text = given.to_string_lossy().into_owned();
        let name = text.trim_start_matches('-');
        let is_word = name.starts_with(char::is_alphabetic) && !name.contains(char::is_whitespace);
        // clap does not say whether a value was attached with `=`.
        let is_separate = std::env::args_os().any(|argument| argument == given);
        if text.starts_with('-') && is_word && is_separate {
            return Err(format!(
                "this looks like an option; if it is the reason, write --reason={text}"
            ));
        }
        Ok(text)
    })
}
