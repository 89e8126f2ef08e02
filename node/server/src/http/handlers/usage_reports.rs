//! Takes the evaluation counts that clients report.

use http::StatusCode;
use pennon_client::api;
use pennon_fleet::usage::{BulkScope, ReadOrigin, default_series, shortened_str};
use pennon_fleet::usage_ledger::{ReadCount, ReadResult, Series};
use serde::Deserialize;

use super::clients::{self, Reports};
use super::preview::invalid;
use super::stream;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};

/// An [`api::UsageReport`] whose counts borrow from the body, which saves three allocations for each.
#[derive(Debug, PartialEq, Deserialize)]
struct BorrowedReport<'a> {
    flags: Vec<String>,
    #[serde(borrow)]
    counts: Option<Vec<BorrowedCount<'a>>>,
    lost: Option<u64>,
    client: Option<String>,
    closing: Option<bool>,
    proposals: Option<Vec<serde_json::Value>>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct BorrowedCount<'a> {
    flag: &'a str,
    result: &'a str,
    name: Option<&'a str>,
    default: Option<bool>,
    count: u64,
}

impl<'a> BorrowedReport<'a> {
    /// Borrows from the body if it can. A name with an escape, for example, needs a copy in `owned`.
    fn parse(body: &'a [u8], owned: &'a mut Option<api::UsageReport>) -> Result<Self, Problem> {
        if let Ok(text) = str::from_utf8(body)
            && let Ok(report) = serde_json::from_str(text)
        {
            return Ok(report);
        }
        let report = owned.insert(serde_json::from_slice(body).or_else(|_| {
            // The slower parser locates the error, and accepts a byte order mark.
            serde_json::from_value(json::parse(body)?).map_err(invalid)
        })?);
        let counts = report.counts.iter().flatten().map(|entry| BorrowedCount {
            flag: &entry.flag,
            result: &entry.result,
            name: entry.name.as_deref(),
            default: entry.default,
            count: entry.count,
        });
        Ok(Self {
            flags: std::mem::take(&mut report.flags),
            counts: Some(counts.collect()),
            lost: report.lost,
            client: report.client.take(),
            closing: report.closing,
            proposals: report.proposals.take(),
        })
    }
}

impl<'a> BorrowedCount<'a> {
    fn reads(self, bulk_scope: &'a str) -> ReadCount<'a> {
        // A later client may know more results.
        let series = match ReadResult::from_report(self.result) {
            Some(ReadResult::Bulk) => Series {
                name: bulk_scope,
                ..Series::without_flag(ReadResult::Bulk)
            },
            Some(result) if !self.flag.is_empty() => Series {
                flag: shortened_str(self.flag),
                result,
                name: shortened_str(self.name.unwrap_or_default()),
            },
            _ => Series::without_flag(ReadResult::Lost),
        };
        (series, self.count)
    }
}

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let mut owned = None;
    let report = BorrowedReport::parse(&call.body, &mut owned)?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let plane = call.plane()?;
    let profile = clients::profile(&call, Reports::Counts);
    if let Some(proposals) = report.proposals.filter(|all| !all.is_empty()) {
        let counts: Vec<_> = serde_json::from_value(proposals.into()).map_err(invalid)?;
        let client = stream::client_key(&call, &report.client.unwrap_or_default())?;
        plane
            .hub
            .leases
            .note_report(&read.key, &profile.service_name(), &client, &counts);
        return Ok(Answer::empty(StatusCode::NO_CONTENT));
    }
    plane
        .sessions
        .note_report(&read.key, &profile.service_name());
    // Only a goodbye is refused for an invalid instance.
    let client = report
        .client
        .map(|id| stream::client_key(&call, &shortened_id(id)));
    let process = client
        .iter()
        .flatten()
        .next()
        .map(|client| client.process_id());
    if clients::is_on_demand(&call) {
        plane
            .sessions
            .note_service(&read.key, profile.clone(), true);
    } else if let Some(client) = client.filter(|_| report.closing == Some(true)) {
        plane
            .sessions
            .note_goodbye((read.key.clone(), client?), profile.clone());
    }
    plane.usage.note(&read.key, &report.flags);
    let lost = report.lost.filter(|count| *count > 0);
    let lost = lost.map(|count| (Series::without_flag(ReadResult::Lost), count));
    let bulk_scope = BulkScope::of(&call.caller).name();
    let mut counts = Vec::new();
    for entry in report.counts.unwrap_or_default() {
        let default = entry.default;
        let (series, count) = entry.reads(&bulk_scope);
        counts.push((series, count));
        if let Some(beside) = default_series(&read.view, &series, default) {
            counts.push((beside, count));
        }
    }
    counts.extend(lost);
    let service = profile.service_name().into_owned();
    plane.usage.count_borrowed(
        &read.key,
        &service,
        profile.host.map(|host| ReadOrigin { host, process }),
        &counts,
    );
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// No stream or poll has a longer id.
fn shortened_id(mut id: String) -> String {
    id.truncate(id.floor_char_boundary(stream::CLIENT_LEN_MAX));
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"{"flags": ["old"], "lost": 2, "client": "c", "closing": true, "counts": [
        {"flag": "f", "result": "variant", "name": "on", "count": 3},
        {"flag": "", "result": "bulk", "count": 1}]}"#;

    #[test]
    fn a_plain_report_is_not_copied() {
        let mut owned = None;
        BorrowedReport::parse(REPORT.as_bytes(), &mut owned).unwrap();
        assert_eq!(owned, None);
    }

    #[test]
    fn an_escape_or_a_byte_order_mark_gives_the_same_report() {
        for text in [
            REPORT.replace("on", r"\u006fn"),
            format!("\u{feff}{REPORT}"),
        ] {
            assert_eq!(
                BorrowedReport::parse(text.as_bytes(), &mut None).unwrap(),
                serde_json::from_str(REPORT).unwrap()
            );
        }
    }
}
