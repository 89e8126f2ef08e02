//! Judges the response to a Prometheus query. Pure.

use bytes::Bytes;
use http::{Response, StatusCode};
use pennon_editing::releases::wording::amount;
use pennon_raft_store::values::RolloutGuard;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{GuardVerdict, Reading};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Body<'a> {
    status: String,
    error: Option<String>,
    /// Thanos and Mimir name the stores that did not answer here.
    warnings: Option<Vec<String>>,
    /// VictoriaMetrics says so here.
    is_partial: bool,
    #[serde(borrow)]
    data: Option<Data<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Data<'a> {
    result_type: String,
    #[serde(borrow)]
    result: &'a RawValue,
}

#[derive(Deserialize)]
struct Series<'a> {
    #[serde(borrow)]
    metric: Option<&'a RawValue>,
    /// A native histogram has none.
    value: Option<(f64, String)>,
}

impl<'a> Data<'a> {
    fn series(&self) -> Option<Vec<Series<'a>>> {
        let text = self.result.get();
        match self.result_type.as_str() {
            "vector" => serde_json::from_str(text).ok(),
            "scalar" => Some(vec![Series {
                metric: None,
                value: serde_json::from_str(text).ok(),
            }]),
            _ => None,
        }
    }
}

impl Series<'_> {
    fn number(&self) -> Option<f64> {
        let number = self.value.as_ref()?.1.parse::<f64>().ok();
        number.filter(|number| !number.is_nan())
    }

    /// ` for {"pod":"a"}`, or nothing without labels.
    fn place(&self) -> String {
        let labels = self
            .metric
            .map(RawValue::get)
            .filter(|labels| *labels != "{}");
        labels.map_or(String::new(), |labels| format!(" for {labels:.200}"))
    }
}

/// A regular expression for these hosts. Clients choose their names, so it has no quote or backslash, which could end a
/// string of the query.
pub(super) fn any_of(hosts: &[String]) -> String {
    let literal = |character: char| match character {
        '.' => "[.]".into(),
        _ if character.is_alphanumeric() || "-_:/".contains(character) => character.to_string(),
        _ => ".".into(),
    };
    let hosts = hosts
        .iter()
        .map(|host| String::from_iter(host.chars().map(literal)));
    format!("({})", Vec::from_iter(hosts).join("|"))
}

pub(super) fn judge(guard: &RolloutGuard, response: &Response<Bytes>) -> Reading {
    let name = guard.query.as_deref().unwrap_or_default();
    let body: Body<'_> = serde_json::from_slice(response.body()).unwrap_or_default();
    let Some(data) = body.data.as_ref().filter(|_| body.status == "success") else {
        let status = response.status();
        let is_transient = status.is_server_error()
            || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        let verdict = if is_transient {
            GuardVerdict::Blind
        } else {
            GuardVerdict::Rejected
        };
        let why = body.error.as_ref().map(String::as_bytes);
        let why = pennon_cluster::outbound::excerpt(why.unwrap_or(response.body()));
        return Reading::new(
            name,
            verdict,
            format!("Prometheus returned {status}: {why}"),
        );
    };
    let Some(series) = data.series() else {
        let why = "the query must return a scalar or an instant vector";
        return Reading::new(name, GuardVerdict::Rejected, why);
    };
    let mut reading = of_series(guard, &series);
    // What did arrive can fail, but cannot vouch for the rest. An info is only advice on the query.
    let mut warnings = body.warnings.iter().flatten().map(String::as_str);
    let gap = warnings.find(|text| !text.starts_with("PromQL info"));
    let gap = gap.or(body
        .is_partial
        .then_some("some storage nodes did not answer"));
    if let Some(gap) = gap.filter(|_| reading.verdict != GuardVerdict::Failing) {
        reading.verdict = GuardVerdict::Blind;
        reading.text = format!("the answer may be partial: {gap:.300}");
    }
    reading
}

fn of_series(guard: &RolloutGuard, series: &[Series<'_>]) -> Reading {
    let name = guard.query.as_deref().unwrap_or_default();
    let above = |value: f64| guard.max.map_or(f64::NEG_INFINITY, |max| value - max);
    let below = |value: f64| guard.min.map_or(f64::NEG_INFINITY, |min| min - value);
    let excess = |value: f64| above(value).max(below(value));
    let numbers = || series.iter().filter_map(|one| Some((one.number()?, one)));
    let Some((value, worst)) = numbers().max_by(|a, b| excess(a.0).total_cmp(&excess(b.0))) else {
        let what = if series.is_empty() {
            "no data"
        } else {
            "only NaN"
        };
        return Reading::new(
            name,
            GuardVerdict::NoData,
            format!("the query returned {what}"),
        );
    };
    let bound = match (guard.min, guard.max) {
        (Some(min), max) if max.is_none() || below(value) > above(value) => {
            format!("the minimum is {min}")
        }
        (_, max) => format!("the maximum is {}", max.unwrap_or_default()),
    };
    let mut text = format!(
        "the query returned {}{}, and {bound}",
        amount(value),
        worst.place()
    );
    let failing = numbers().filter(|(value, _)| excess(*value) > 0.0).count();
    let verdict = match series.iter().find(|one| one.number().is_none()) {
        _ if failing > 0 => GuardVerdict::Failing,
        Some(unknown) => {
            text = format!("the query returned NaN{}", unknown.place());
            GuardVerdict::NoData
        }
        None => GuardVerdict::Safe,
    };
    text.extend((failing > 1).then(|| format!("; {failing} series fail")));
    let labels = worst.metric.filter(|labels| labels.get().len() < 4096);
    let labels = labels.and_then(|labels| serde_json::from_str::<Value>(labels.get()).ok());
    Reading {
        details: json!({"value": value.to_string(), "labels": labels}),
        // JSON has no infinity.
        gauge: value.is_finite().then(|| {
            build!(pennon_client::api::GuardGauge {
                value,
                max: guard.max,
                min: guard.min
            })
        }),
        ..Reading::new(name, verdict, text)
    }
}

#[cfg(test)]
mod tests {
    use GuardVerdict::{Blind, Failing, NoData, Rejected, Safe};

    use super::*;

    fn verdict(bounds: Value, status: u16, body: impl ToString) -> GuardVerdict {
        let response = Response::builder()
            .status(status)
            .body(body.to_string().into());
        judge(&serde_json::from_value(bounds).unwrap(), &response.unwrap()).verdict
    }

    fn vector(values: &[&str]) -> Value {
        let series = values
            .iter()
            .map(|value| json!({"metric": {}, "value": [1, value]}));
        json!({"status": "success", "data": {"resultType": "vector", "result": Vec::from_iter(series)}})
    }

    #[test]
    fn the_worst_sample_decides_and_nan_is_never_healthy() {
        let (max, min) = (json!({"max": 0.5}), json!({"min": 0.5}));
        let both = json!({"min": 0.2, "max": 0.5});
        for (bounds, values, expected) in [
            (&max, &["0.1", "0.6"][..], Failing),
            (&max, &["0.1", "0.5"], Safe),
            (&max, &["0.5", "NaN"], NoData),
            (&max, &["0.6", "NaN"], Failing),
            (&max, &["+Inf"], Failing),
            (&max, &["NaN"], NoData),
            (&max, &[], NoData),
            (&min, &["0.9", "0.4"], Failing),
            (&min, &["0.5", "+Inf"], Safe),
            (&min, &["-Inf"], Failing),
            (&both, &["0.3", "0.1"], Failing),
            (&both, &["0.3", "0.4"], Safe),
        ] {
            assert_eq!(
                verdict(bounds.clone(), 200, vector(values)),
                expected,
                "{bounds} {values:?}"
            );
        }
        let scalar =
            json!({"status": "success", "data": {"resultType": "scalar", "result": [1, "2"]}});
        assert_eq!(verdict(max, 200, scalar), Failing);
    }

    #[test]
    fn a_partial_answer_can_fail_but_not_pass() {
        for (field, content, value, expected) in [
            ("warnings", json!(["store is down"]), "0.1", Blind),
            ("warnings", json!(["store is down"]), "0.9", Failing),
            (
                "warnings",
                json!(["PromQL info: might not be a counter"]),
                "0.1",
                Safe,
            ),
            ("isPartial", json!(true), "0.1", Blind),
        ] {
            let mut body = vector(&[value]);
            body[field] = content;
            assert_eq!(verdict(json!({"max": 0.5}), 200, &body), expected, "{body}");
        }
    }

    #[test]
    fn only_a_transient_error_is_worth_waiting_for() {
        let matrix = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;
        for (status, body, expected) in [
            (400, r#"{"status":"error","error":"parse error"}"#, Rejected),
            (401, "Unauthorized", Rejected),
            (200, "<html>", Rejected),
            (200, matrix, Rejected),
            (429, "", Blind),
            (503, "starting", Blind),
        ] {
            assert_eq!(verdict(json!({"max": 1}), status, body), expected, "{body}");
        }
    }

    #[test]
    fn a_host_name_cannot_leave_its_string_in_a_query() {
        let hosts = ["web-1.eu", r#"a"} or x{y="\"#].map(String::from);
        assert_eq!(any_of(&hosts), "(web-1[.]eu|a...or.x.y...)");
    }
}
