//! Attribute values on both sides of a clause. Only the evaluator knows which of them match.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use jiff::Timestamp;
use pennon_evaluator::Op;
use pennon_evaluator::document::Clause;
use regex_syntax::hir::{Class, Hir, HirKind};
use serde_json::Value;

/// Of a longer list, only so many values are tried. Those that change have a list of their own.
pub(super) const VALUES_MAX: usize = 1_000;
/// The most values of one list that are counted.
pub(super) const LISTED_MAX: usize = 20_000;
const PATTERN_SAMPLES: usize = 4;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Candidate {
    Exact(Value),
    /// A text around the subject's number, so that it falls into every bucket.
    Numbered {
        prefix: String,
        suffix: String,
    },
}

impl Candidate {
    pub(super) fn numbered(prefix: &str, suffix: &str) -> Self {
        Self::Numbered {
            prefix: prefix.into(),
            suffix: suffix.into(),
        }
    }

    fn exact(value: impl Into<Value>) -> Self {
        Self::Exact(value.into())
    }

    pub(super) fn value(&self, number: u32) -> Value {
        match self {
            Self::Exact(value) => value.clone(),
            Self::Numbered { prefix, suffix } => format!("{prefix}{number}{suffix}").into(),
        }
    }

    pub(super) fn text(&self, number: u32) -> String {
        match self.value(number) {
            Value::String(text) => text,
            other => other.to_string(),
        }
    }
}

/// The values of a clause and their neighbors.
pub(super) fn of_clause(clause: &Clause, now_ms: u64) -> Vec<Candidate> {
    let earliest_ms = if clause.is_on_clock() {
        now_ms as i64
    } else {
        i64::MIN
    };
    let mut all = Vec::new();
    for value in clause.values.iter().take(VALUES_MAX) {
        let text = value.as_str().unwrap_or_default();
        match clause.op {
            Op::StartsWith => all.push(Candidate::numbered(text, "")),
            Op::EndsWith => all.push(Candidate::numbered("user-", text)),
            Op::Contains => all.extend([
                Candidate::numbered("user-", text),
                Candidate::numbered(text, ""),
            ]),
            Op::Matches => all.extend(matching(text).into_iter().map(Candidate::exact)),
            Op::InCidr => all.extend(
                addresses(text)
                    .into_iter()
                    .flatten()
                    .map(|one| Candidate::exact(one.to_string())),
            ),
            op if op.is_numeric() => {
                all.extend(numbers(value).into_iter().flatten().map(Candidate::Exact))
            }
            op if op.is_semver() => all.extend(versions(text).into_iter().map(Candidate::exact)),
            op if op.is_temporal() => all.extend(times(value, earliest_ms).map(Candidate::exact)),
            _ => all.push(Candidate::Exact(value.clone())),
        }
        if clause.ignore_case && clause.op != Op::Matches {
            all.extend([text.to_lowercase(), text.to_uppercase()].map(Candidate::exact));
        }
    }
    all
}

/// A value of the same type that the clause does not name. An ordered comparison has its neighbors instead.
pub(super) fn other(clause: &Clause) -> Option<Candidate> {
    if !clause.op.is_textual() && clause.op != Op::Exists {
        return None;
    }
    Some(match clause.values.first() {
        Some(Value::Bool(value)) => Candidate::exact(!value),
        Some(Value::Number(_)) => {
            let largest = clause
                .values
                .iter()
                .filter_map(Value::as_f64)
                .fold(0.0, f64::max);
            Candidate::exact((largest + 1.0) as i64)
        }
        _ => Candidate::numbered("other-", ""),
    })
}

fn numbers(bound: &Value) -> Option<[Value; 3]> {
    if let Some(whole) = bound.as_i64() {
        return Some([0, 1, -1].map(|step| whole.saturating_add(step).into()));
    }
    let bound = bound.as_f64().or_else(|| bound.as_str()?.parse().ok())?;
    let near = |step: f64| ((bound * 1e3).round() + step) / 1e3;
    Some([bound, near(1.0), near(-1.0)].map(Value::from))
}

fn versions(bound: &str) -> [String; 3] {
    let mut parts = bound.trim_start_matches(['v', 'V']).split(['.', '-', '+']);
    let numbers: [u64; 3] =
        std::array::from_fn(|_| parts.next().and_then(|part| part.parse().ok()).unwrap_or(0));
    let earlier = match numbers {
        [major, 0, 0] => format!("{}.99.0", major.saturating_sub(1)),
        [major, minor, 0] => format!("{major}.{}.99", minor - 1),
        [major, minor, patch] => format!("{major}.{minor}.{}", patch - 1),
    };
    let [major, minor, patch] = numbers;
    [
        bound.into(),
        format!("{major}.{minor}.{}", patch.saturating_add(1)),
        earlier,
    ]
}

/// The time in a clause, in Unix milliseconds. Without a zone, it is UTC.
pub(crate) fn bound_ms(bound: &Value) -> Option<i64> {
    bound.as_i64().or_else(|| {
        let text = bound.as_str()?;
        let in_utc = |_| jiff::tz::Offset::UTC.to_timestamp(text.parse()?);
        Some(
            text.parse::<Timestamp>()
                .or_else(in_utc)
                .ok()?
                .as_millisecond(),
        )
    })
}

fn times(bound: &Value, earliest_ms: i64) -> impl Iterator<Item = String> {
    let near = bound_ms(bound)
        .into_iter()
        .flat_map(|ms| [0, 1_000, -1_000].map(|step| ms.saturating_add(step)));
    near.filter(move |ms| *ms >= earliest_ms)
        .flat_map(Timestamp::from_millisecond)
        .map(|time| time.to_string())
}

/// The first and last addresses of a network, and the one after it.
fn addresses(network: &str) -> Option<[IpAddr; 3]> {
    let (address, length) = network.split_once('/').unwrap_or((network, "128"));
    let length = length.parse().ok()?;
    Some(match address.parse().ok()? {
        IpAddr::V4(first) => {
            let last = first.to_bits() | u32::MAX.checked_shr(length).unwrap_or(0);
            [first, last.into(), last.wrapping_add(1).into()].map(Ipv4Addr::into)
        }
        IpAddr::V6(first) => {
            let last = first.to_bits() | u128::MAX.checked_shr(length).unwrap_or(0);
            [first, last.into(), last.wrapping_add(1).into()].map(Ipv6Addr::into)
        }
    })
}

/// Short texts that probably match a regular expression.
fn matching(pattern: &str) -> Vec<String> {
    let parsed = regex_syntax::parse(pattern);
    let samples = parsed
        .iter()
        .flat_map(|tree| (0..PATTERN_SAMPLES).map(|branch| sample(tree, branch)));
    let mut samples = Vec::from_iter(samples);
    samples.dedup();
    samples
}

fn sample(tree: &Hir, branch: usize) -> String {
    match tree.kind() {
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into(),
        HirKind::Class(Class::Unicode(class)) => {
            let is_member = |c: &char| {
                class
                    .iter()
                    .any(|range| (range.start()..=range.end()).contains(c))
            };
            let readable = ('a'..='z').chain('0'..='9').find(is_member);
            String::from_iter(readable.or(class.iter().next().map(|range| range.start())))
        }
        HirKind::Repetition(repeated) => {
            let once = sample(&repeated.sub, branch);
            let count = repeated.min.max(u32::from(branch.is_multiple_of(2))) as usize;
            once.repeat(count.min(VALUES_MAX / once.len().max(1)))
        }
        HirKind::Capture(group) => sample(&group.sub, branch),
        HirKind::Concat(parts) => parts.iter().map(|part| sample(part, branch)).collect(),
        HirKind::Alternation(parts) => sample(&parts[branch % parts.len()], branch),
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => String::new(),
    }
}
