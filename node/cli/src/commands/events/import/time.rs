//! Times as warehouses, pandas and spreadsheets write them.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use super::report::quoted;

/// The order of a date such as 03/01/2026.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum DateOrder {
    Dmy,
    Mdy,
}

/// Parses an IANA name or an offset.
pub(super) fn parse_zone(text: &str) -> Result<TimeZone, String> {
    // The bundled zones give the same result on every system.
    let zone =
        DateTimeParser::new().parse_time_zone_with(&jiff::tz::TimeZoneDatabase::bundled(), text);
    zone.map_err(|_| {
        "expected UTC, a name such as Europe/Berlin, or an offset such as +02:00".into()
    })
}

/// Why a time cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum TimeError {
    #[error("is not a known form of time; write it like 2026-03-01T12:00:00Z")]
    Unknown,
    #[error("has no time zone; pass --timezone, such as UTC or Europe/Berlin")]
    NoZone,
    #[error("may start with the day or the month; pass --date-order dmy or --date-order mdy")]
    DateOrder,
    #[error("occurs twice, because clocks went back; add its offset, or export times in UTC")]
    Repeated,
    #[error("does not exist, because clocks went forward; check --timezone")]
    Skipped,
}

pub(super) fn parse(
    text: &str,
    zone: Option<&TimeZone>,
    order: Option<DateOrder>,
) -> Result<Timestamp, String> {
    instant(text.trim(), zone, order).map_err(|why| format!("at {} {why}", quoted(text)))
}

/// Whether it is a date, or a time in whole minutes.
pub(super) fn lacks_seconds(text: &str) -> bool {
    match text.split_once(':') {
        Some((_, rest)) => rest.get(2..3) != Some(":"),
        None => {
            text.len() <= "2026-03-01".len() && (text.len() < 10 || text.parse::<f64>().is_err())
        }
    }
}

pub(super) fn instant(
    text: &str,
    default_zone: Option<&TimeZone>,
    order: Option<DateOrder>,
) -> Result<Timestamp, TimeError> {
    if let Some(instant) = text.parse().ok().or_else(|| epoch(text)) {
        return Ok(instant);
    }
    let (text, zone) = split_zone(text);
    if let (Some(_), Ok(instant)) = (&zone, text.replace(" +", "+").replace(" -", "-").parse()) {
        // Both an offset and a name, as in `+0000 UTC`.
        return Ok(instant);
    }
    let local = match excel_serial(text) {
        Some(local) => local,
        None => {
            let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
            let time = parse_clock(time.trim()).ok_or(TimeError::Unknown)?;
            parse_date(date.trim_end_matches(','), order)?.to_datetime(time)
        }
    };
    let zone = zone.as_ref().or(default_zone).ok_or(TimeError::NoZone)?;
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => {
            offset.to_timestamp(local).map_err(|_| TimeError::Unknown)
        }
        AmbiguousOffset::Fold { .. } => Err(TimeError::Repeated),
        AmbiguousOffset::Gap { .. } => Err(TimeError::Skipped),
    }
}

/// Splits off a last word that is a zone. Abbreviations such as CST and IST have several meanings, so they are not.
fn split_zone(text: &str) -> (&str, Option<TimeZone>) {
    let Some((rest, word)) = text.rsplit_once(' ') else {
        return (text, None);
    };
    let zone = match word {
        "UTC" | "GMT" | "Z" => Some(TimeZone::UTC),
        _ if word.starts_with(['+', '-']) || word.contains('/') => parse_zone(word).ok(),
        _ => None,
    };
    (if zone.is_some() { rest } else { text }, zone)
}

/// The number of digits gives the unit, from 2001 to 2286.
fn epoch(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = whole
        .bytes()
        .chain(fraction.bytes())
        .all(|byte| byte.is_ascii_digit());
    if !is_number || whole.starts_with('0') || !matches!(whole.len(), 10 | 13 | 16 | 19) {
        return None;
    }
    let digits = format!("{whole}{fraction}");
    Timestamp::from_nanosecond(format!("{digits:0<19.19}").parse().ok()?).ok()
}

/// Days since 1899-12-30, from 2000 to 2099.
fn excel_serial(text: &str) -> Option<DateTime> {
    let days: f64 = text.replace(',', ".").parse().ok()?;
    if !(36_526.0..73_051.0).contains(&days) {
        return None;
    }
    let since = SignedDuration::from_millis((days * 86_400_000.0).round() as i64);
    DateTime::constant(1899, 12, 30, 0, 0, 0, 0)
        .checked_add(since)
        .ok()
}

fn parse_clock(text: &str) -> Option<Time> {
    // Unlike `Time::from_str`, these do not accept and drop an offset.
    ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"]
        .iter()
        .find_map(|format| Time::strptime(format, text).ok())
}

fn parse_date(text: &str, order: Option<DateOrder>) -> Result<Date, TimeError> {
    let parts: Vec<_> = text.split(['-', '/', '.']).collect();
    let [first, second, third] = parts[..] else {
        return Err(TimeError::Unknown);
    };
    let date = |year: &str, month: &str, day: &str| {
        let year = match year.len() {
            2 => 2000 + year.parse::<i16>().ok()?,
            4 => year.parse().ok()?,
            _ => return None,
        };
        Date::new(year, month.parse().ok()?, day.parse().ok()?).ok()
    };
    let day_first = date(third, second, first);
    let month_first = date(third, first, second);
    let date = match (order, day_first, month_first) {
        _ if first.len() == 4 => date(first, second, third),
        (Some(DateOrder::Dmy), ..) => day_first,
        (Some(DateOrder::Mdy), ..) => month_first,
        (None, None, None) => None,
        // A short year could also be the first number.
        _ if third.len() == 2 => return Err(TimeError::DateOrder),
        _ if text.contains('.') => day_first,
        (None, Some(one), Some(other)) if one != other => return Err(TimeError::DateOrder),
        _ => day_first.or(month_first),
    };
    date.ok_or(TimeError::Unknown)
}
