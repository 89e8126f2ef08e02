//! Recognizes keys that a tool has changed.

/// Says how a tool has probably changed a key, and what to do.
pub fn damage(key: &str) -> Option<&'static str> {
    let problem = if is_float(key) {
        "looks like an integer written as a float; export the column as text (pandas: dtype=str)"
    } else if is_rounded(key) {
        "looks like a number that a spreadsheet rounded; export the column as text"
    } else if [
        "\\N",
        "NULL",
        "null",
        "NaN",
        "nan",
        "None",
        "<NA>",
        "#N/A",
        "#REF!",
        "#VALUE!",
        "#DIV/0!",
        "undefined",
    ]
    .contains(&key)
    {
        "looks like a missing value; leave such rows out of the export"
    } else {
        return None;
    };
    Some(problem)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub fn is_float(key: &str) -> bool {
    let whole = [".0", ",0", ".00", ",00"]
        .iter()
        .find_map(|end| key.strip_suffix(end));
    whole.is_some_and(|whole| is_digits(whole.trim_start_matches('-')))
}

/// Scientific notation. `12e45` is more likely a hexadecimal key.
pub fn is_rounded(key: &str) -> bool {
    key.split_once(['e', 'E'])
        .is_some_and(|(digits, exponent)| {
            key.contains(['.', ',', '+'])
                && digits.split(['.', ',']).all(is_digits)
                && is_digits(exponent.trim_start_matches('+'))
        })
}
