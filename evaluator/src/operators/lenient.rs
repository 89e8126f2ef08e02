//! The conversions of clauses with `lenient` or `ignore_case`.

use std::cmp::Ordering;
use std::fmt::Write;

use arrayvec::ArrayString;

use super::instant::Instant;
use super::semver::{compare_identifiers, identifiers_ok, split};

pub(crate) fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Lowercases each character on its own, so both forms of sigma are equal.
pub(crate) fn lowercase(text: &str) -> impl Iterator<Item = char> {
    text.chars()
        .flat_map(char::to_lowercase)
        .map(|c| if c == 'ς' { 'σ' } else { c })
}

/// RFC 3339 in which the time, the seconds, the offset or its colon may be omitted; or Unix milliseconds.
pub(crate) fn time(text: &str) -> Option<Instant> {
    if let Some(exact) = Instant::parse(text).or_else(|| Instant::from_millis(number(text)?)) {
        return Some(exact);
    }
    let (date, rest) = text.split_at_checked(10)?;
    let (clock, offset) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
    let padding = match clock.len() {
        0 => "T00:00:00",
        6 => ":00",
        _ => "",
    };
    let mut full = ArrayString::<64>::new();
    write!(full, "{date}{clock}{padding}").ok()?;
    match offset.len() {
        0 => write!(full, "Z"),
        3 => write!(full, "{offset}:00"),
        5 => write!(full, "{}:{}", offset.get(..3)?, offset.get(3..)?),
        _ => write!(full, "{offset}"),
    }
    .ok()?;
    Instant::parse(&full)
}

/// Compares two versions as a lenient condition does. `None` if either is no version.
pub fn compare_versions(left: &str, right: &str) -> Option<Ordering> {
    Some(LenientVersion::parse(left)?.compare(&LenientVersion::parse(right)?))
}

/// A version with up to six numbers, which may have leading zeros.
pub(crate) struct LenientVersion<'a> {
    numbers: [u64; 6],
    pre: Option<&'a str>,
}

impl<'a> LenientVersion<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (text, build) = split(text.strip_prefix(['v', 'V']).unwrap_or(text), '+');
        let ((core, pre), mut numbers) = (split(text, '-'), [0; 6]);
        for (at, part) in core.split('.').enumerate() {
            *numbers.get_mut(at)? = part.parse().ok()?;
        }
        let is_valid = pre.is_none_or(|pre| identifiers_ok(pre, true))
            && build.is_none_or(|build| identifiers_ok(build, false));
        is_valid.then_some(Self { numbers, pre })
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.numbers
            .cmp(&other.numbers)
            .then_with(|| match (self.pre, other.pre) {
                (Some(a), Some(b)) => compare_identifiers(a, b),
                (a, b) => a.is_none().cmp(&b.is_none()),
            })
    }
}
