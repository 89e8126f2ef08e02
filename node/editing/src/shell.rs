//! Users' text in the commands that a warning suggests.

use std::borrow::Cow;

/// One argument for a POSIX shell. It is quoted unless it is plain.
pub fn argument(text: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "=._-/:@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}

/// The command that targets subjects with a variant, or without one stops targeting them. It lacks only `--env`.
///
/// `None` if the keys are too many to read, or one would be taken for an option.
pub(crate) fn target_command(flag: &str, keys: &[&str], variant: Option<&str>) -> Option<String> {
    const KEYS_MAX: usize = 20;
    if keys.len() > KEYS_MAX || keys.iter().any(|key| key.starts_with('-')) {
        return None;
    }
    let keys = Vec::from_iter(keys.iter().map(|key| argument(key))).join(" ");
    let action = variant.map_or("--remove".into(), |name| {
        format!("--serve {}", argument(name))
    });
    Some(format!("pennon flag target {flag} {keys} {action}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_one_argument() {
        for (text, expected) in [
            ("on=5.5", "on=5.5"),
            ("", "''"),
            ("$(id) it's", r"'$(id) it'\''s'"),
        ] {
            assert_eq!(argument(text), expected);
        }
    }
}
