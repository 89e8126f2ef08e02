//! The one grammar of times in options: absolute, or relative to now.

use jiff::Timestamp;

use crate::duration;

/// What a duration without a sign means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Past,
    Future,
}

/// A time in a sentence that people read in a terminal and in the console.
pub fn in_words(unix_ms: u64) -> String {
    let time = Timestamp::from_millisecond(unix_ms as i64).unwrap_or(Timestamp::MAX);
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// As [`moment`].
pub(crate) fn to_the_minute(unix_ms: u64) -> String {
    in_words(unix_ms).replace(" UTC", "Z")
}

/// Shows a time to the minute.
pub fn moment(text: &str) -> String {
    match text.parse::<jiff::Timestamp>() {
        Ok(at) => at.strftime("%Y-%m-%d %H:%MZ").to_string(),
        Err(_) => text.to_owned(),
    }
}

/// Parses `2026-11-22T10:00:00Z`, `+7d`, `-2h`, `2h ago`, or a bare duration in the option's own direction.
pub fn parse(text: &str, now: Timestamp, bare: Direction) -> Result<Timestamp, String> {
    let text = text.trim();
    let relative = || {
        let past = text.strip_prefix('-').or(text.strip_suffix(" ago"));
        let (direction, amount) = match (past, text.strip_prefix('+')) {
            (Some(amount), _) => (Direction::Past, amount),
            (_, Some(amount)) => (Direction::Future, amount),
            _ => (bare, text),
        };
        let amount = duration::parse(amount).ok()?;
        match direction {
            Direction::Past => now.checked_sub(amount).ok(),
            Direction::Future => now.checked_add(amount).ok(),
        }
    };
    let example = match bare {
        Direction::Past => "2h",
        Direction::Future => "+7d",
    };
    // Reviews print a time as `in_words` does.
    let absolute = text.replace(" UTC", "Z").parse().ok();
    absolute.or_else(relative).ok_or_else(|| {
        format!("expected a time with its time zone, such as 2026-11-22T10:00+01:00, or a relative one, such as {example}")
    })
}

#[cfg(test)]
mod tests {
    use super::Direction::{Future, Past};
    use super::*;

    #[test]
    fn a_time_is_absolute_or_relative() {
        let now = "2026-01-10T12:00:00Z".parse().unwrap();
        for (text, bare, expected) in [
            ("2026-02-01T10:00+01:00", Past, Some("2026-02-01T09:00:00Z")),
            ("2h", Past, Some("2026-01-10T10:00:00Z")),
            ("2h", Future, Some("2026-01-10T14:00:00Z")),
            ("+7d", Past, Some("2026-01-17T12:00:00Z")),
            ("-1h 30m", Future, Some("2026-01-10T10:30:00Z")),
            ("90s ago", Future, Some("2026-01-10T11:58:30Z")),
            ("2026-02-01T10:00", Future, None),
            ("+99999999d", Future, None),
            ("+-1h", Future, None),
            ("5", Past, None),
        ] {
            let parsed = parse(text, now, bare).ok().map(|time| time.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }
}
