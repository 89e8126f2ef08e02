//! Takes the evaluation counts that clients report.

use http::StatusCode;
use pennon_client::api;
use pennon_fleet::usage::shortened;
use pennon_fleet::usage_ledger::{ReadResult, Series};

use super::clients::{self, Reports};
use super::preview::invalid;
use super::stream;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let report: api::UsageReport = serde_json::from_slice(&call.body).or_else(|_| {
        // The slower parser locates the error, and accepts a byte order mark.
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)
    })?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let plane = call.plane()?;
    let profile = clients::profile(&call, Reports::Counts);
    plane
        .sessions
        .note_report(&read.key, &profile.service_name());
    if clients::is_on_demand(&call) {
        plane
            .sessions
            .note_service(&read.key, profile.clone(), true);
    } else if let Some(id) = report.client.filter(|_| report.closing == Some(true)) {
        let client = stream::evaluator(&call, &shortened_id(id))?;
        plane
            .sessions
            .note_goodbye((read.key.clone(), client), profile.clone());
    }
    plane.usage.note(&read.key, &report.flags);
    let lost = report.lost.filter(|count| *count > 0);
    let lost = lost.map(|count| (Series::without_flag(ReadResult::Lost), count));
    let counts = report.counts.into_iter().flatten().map(|entry| {
        // A later client may know more results.
        let series = match ReadResult::from_report(&entry.result) {
            Some(ReadResult::Bulk) => Series::without_flag(ReadResult::Bulk),
            Some(result) if !entry.flag.is_empty() => Series {
                flag: shortened(entry.flag),
                result,
                name: shortened(entry.name.unwrap_or_default()),
            },
            _ => Series::without_flag(ReadResult::Lost),
        };
        (series, entry.count)
    });
    let service = profile.service_name().into_owned();
    let counts = Vec::from_iter(counts.chain(lost));
    plane.usage.count(&read.key, &service, profile.host, counts);
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// No stream or poll has a longer id.
fn shortened_id(mut id: String) -> String {
    id.truncate(id.floor_char_boundary(stream::CLIENT_LEN_MAX));
    id
}
