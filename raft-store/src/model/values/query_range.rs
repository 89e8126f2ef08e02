//! How far back a Prometheus query looks.

use std::time::Duration;

/// The longest range or subquery of a query, such as `[5m]` or `[1h:1m]`. An offset adds nothing.
pub(super) fn longest_range(query: &str) -> Duration {
    // No rollout starts with an unreadable range, but one from the previous release may have it.
    let ranges = ranges(query);
    let lengths = ranges.iter().filter_map(|range| duration(range));
    lengths.max().unwrap_or_default()
}

/// The first range of a query whose length is unknown, such as the expression `5m*2`.
pub fn unreadable_range(query: &str) -> Option<String> {
    let mut ranges = ranges(query).into_iter();
    ranges.find(|range| duration(range).is_none())
}

fn ranges(query: &str) -> Vec<String> {
    let mut ranges = Vec::new();
    let mut characters = query.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' | '\'' | '`' => {
                while let Some(inner) = characters.next().filter(|inner| *inner != character) {
                    if inner == '\\' && character != '`' {
                        characters.next();
                    }
                }
            }
            '#' => drop(characters.find(|inner| *inner == '\n')),
            '[' => {
                let inside = characters
                    .by_ref()
                    .take_while(|inner| !":]".contains(*inner));
                ranges.push(String::from_iter(inside).trim().to_owned());
            }
            _ => {}
        }
    }
    ranges
}

/// A number alone is seconds.
fn duration(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => humantime::parse_duration(text).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::longest_range;

    #[test]
    fn the_longest_range_is_found_outside_strings_and_comments() {
        for (query, seconds) in [
            ("up", 0),
            ("sum(rate(errors[5m]))", 300),
            ("rate(a[30s]) / rate(b[ 1h30m ])", 5_400),
            ("max_over_time(rate(a[1m])[10m:15s])", 600),
            ("rate(a[1m] offset 1d)", 60),
            ("rate(a[90])", 90),
            ("rate(a[1w])", 604_800),
            (r#"rate(a{path=~"x[9h]\"[8h]", b='[7h]', c=`\`}[2m])"#, 120),
            ("rate(a[1m]) # was [1h]\n / rate(b[2m])", 120),
        ] {
            assert_eq!(longest_range(query).as_secs(), seconds, "{query}");
        }
    }
}
