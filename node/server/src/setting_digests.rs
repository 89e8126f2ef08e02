//! Digests of the settings that must be equal on all members, for `pennon doctor` and an alert to compare.

use pennon_evaluator::SecretHash;
use serde_json::{Value, json};

/// Stands for a setting that is not given.
pub const UNSET: &str = "unset";
/// Metrics are public, and a file can have a secret in a URL. So few digits tell files apart, but confirm no guess.
const LEN: usize = 4;

fn of_value(mut value: Value) -> String {
    value.sort_all_objects();
    SecretHash::of(&value.to_string()).to_string()[..LEN].to_owned()
}

/// Of a valid file, whatever its comments, line endings and order of keys.
pub fn of_toml(text: &str) -> String {
    of_value(toml::from_str(text).unwrap_or_else(|_| json!(text)))
}

/// Of a list whose order means nothing.
pub fn of_list(items: &[String]) -> String {
    if items.is_empty() {
        return UNSET.into();
    }
    let mut sorted = items.to_vec();
    sorted.sort();
    sorted.dedup();
    of_value(json!(sorted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_file_says_counts() {
        let digest = of_toml("a = 1\nb = 'x'\n");
        assert_eq!(of_toml("# Ours.\r\nb=\"x\"\r\na=1"), digest);
        assert_ne!(of_toml("a = 2\nb = 'x'\n"), digest);
    }
}
