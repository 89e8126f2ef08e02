//! Judges a rollout by the sequential test on a metric, or by a Prometheus query. Only data makes it healthy.

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Uri};
use pennon_client::api::ExperimentResults;
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::{
    Evidence, ExperimentConfig, MetricDirection, PendingChange, StoredValue,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::core::Core;
use crate::editing::list;
use crate::experiments::statistics::SUBJECTS_MIN;
use crate::experiments::{report, sums::Query};
use crate::outbound::{OutboundError, Sender, attempt};
use crate::stored;

const WAIT_MAX: Duration = Duration::from_secs(5);
const RESPONSE_LEN_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) enum Verdict {
    Healthy(Option<Evidence>),
    Regression(Evidence),
    /// Data is missing.
    Unknown(String),
}

pub(super) async fn judge(
    core: &Core,
    prometheus: Option<&Prometheus>,
    change: &PendingChange,
) -> Verdict {
    let verdict = match change.rollout.as_ref() {
        Some(ramp) if ramp.metric.is_some() => {
            by_metric(core, change, ramp.min_subjects.unwrap_or(SUBJECTS_MIN)).await
        }
        Some(ramp) if let (Some(query), Some(max)) = (&ramp.query, ramp.max) => match prometheus {
            Some(server) => attempt(WAIT_MAX, server.query(query))
                .await
                .and_then(|data| by_samples(&data, max)),
            None => Err("the leader has no --prometheus-url".into()),
        },
        _ => Ok(Verdict::Healthy(None)),
    };
    let is_archived = |policy: ObjectId| {
        let flag = stored::document::<Flag>(&core.view(), &ObjectId::flag(policy.key()));
        flag.is_some_and(|flag| flag.archived)
    };
    match verdict.unwrap_or_else(Verdict::Unknown) {
        // No subject gets the variant, so restoring the flag must not find it further along.
        Verdict::Healthy(_) if change.objects().any(is_archived) => {
            Verdict::Unknown("the flag is archived".into())
        }
        verdict => verdict,
    }
}

async fn by_metric(
    core: &Core,
    change: &PendingChange,
    subjects_min: u64,
) -> Result<Verdict, String> {
    let is_current = core.sharing.catch_up(WAIT_MAX).await;
    let (view, name) = (core.view(), change.rule_name());
    let object = change.objects().next().and_then(|policy| {
        Some(ObjectId::experiment(
            policy.environment()?.clone(),
            name.as_str(),
        ))
    });
    let found = object.and_then(|object| {
        Some((
            ExperimentConfig::parse(&view.object(&object)?.value).ok()?,
            object,
        ))
    });
    let (config, object) = found.ok_or(format!("there is no experiment {name}"))?;
    let at = config
        .phases
        .len()
        .checked_sub(1)
        .ok_or("the experiment has not begun")?;
    let query = Query::of(&view, &object, &config, at)
        .map_err(|missing| format!("there is no {missing}"))?;
    let direction = query
        .metrics
        .first()
        .map(|(_, metric)| metric.direction)
        .unwrap_or_default();
    let store = core.exposures().store().map_err(|why| why.to_string())?;
    let mut results = report::results(&config, &config.phases[at], &core.sums(store, query).await?);
    results.incomplete |= !is_current;
    by_results(&results, direction, subjects_min, change.evidence.as_ref())
}

/// `earlier` is the evidence of the last step.
fn by_results(
    results: &ExperimentResults,
    direction: MetricDirection,
    subjects_min: u64,
    earlier: Option<&Evidence>,
) -> Result<Verdict, String> {
    let ([control, variant], Some(comparison)) =
        (&results.variants[..], results.comparisons.first())
    else {
        return Err("the experiment no longer has two variants".into());
    };
    let [(base, base_sum), (mean, sum)] =
        [control, variant].map(|one| (one.metrics[0].mean.unwrap_or(0.0), one.metrics[0].sum));
    let evidence = Evidence {
        summary: format!(
            "{} is {mean:.4} with {} ({} subjects) and {base:.4} with {} ({})",
            comparison.metric, variant.variant, variant.subjects, control.variant, control.subjects
        ),
        details: json!({"phase": results.phase, "subjects": variant.subjects, "total": base_sum + sum, "comparison": comparison, "variants": results.variants}),
    };
    if comparison.outcome == "worse" {
        return Ok(Verdict::Regression(evidence));
    }
    let is_stale = |name: &str| {
        earlier.is_some_and(|earlier| {
            ["phase", name]
                .iter()
                .all(|name| earlier.details[name] == evidence.details[name])
        })
    };
    let looks_worse = mean != base && (mean < base) == (direction == MetricDirection::Increase);
    let is_undecidable = comparison.outcome == "not_enough_data";
    let holds = [
        (results.incomplete, "the leader lacks some events".into()),
        (
            control.subjects.min(variant.subjects) < subjects_min,
            format!(
                "each variant needs {subjects_min} subjects: {}",
                evidence.summary
            ),
        ),
        (
            results.srm.mismatch,
            "the subjects per variant do not match the split (sample ratio mismatch)".into(),
        ),
        (
            base_sum == 0.0 && sum == 0.0,
            format!("no outcome of {} has arrived", comparison.metric),
        ),
        (
            is_stale("subjects") || is_stale("total"),
            "no new subjects or no new outcomes have arrived since the last step".into(),
        ),
        (
            is_undecidable && looks_worse,
            format!(
                "it looks worse, with too few outcomes to decide: {}",
                evidence.summary
            ),
        ),
    ];
    match holds.into_iter().find(|(holds, _)| *holds) {
        Some((_, why)) => Err(why),
        None => Ok(Verdict::Healthy(Some(evidence))),
    }
}

/// Judges the `data` of an instant query.
fn by_samples(data: &Value, max: f64) -> Result<Verdict, String> {
    let samples = match data["resultType"].as_str() {
        Some("scalar") => vec![(&data["result"], &Value::Null)],
        Some("vector") => list(&data["result"])
            .iter()
            .map(|series| (&series["value"], &series["metric"]))
            .collect(),
        _ => return Err("the query must return a scalar or an instant vector".into()),
    };
    let numbers = samples.into_iter().filter_map(|(sample, labels)| {
        Some((
            sample[1]
                .as_str()?
                .parse::<f64>()
                .ok()
                .filter(|number| !number.is_nan())?,
            labels,
        ))
    });
    let (highest, labels) = numbers
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .ok_or("the query returned no data")?;
    let evidence = Evidence {
        summary: format!("the query returned {highest:.4}, and the maximum is {max}"),
        details: json!({"value": highest.to_string(), "labels": labels}),
    };
    Ok(if highest > max {
        Verdict::Regression(evidence)
    } else {
        Verdict::Healthy(Some(evidence))
    })
}

/// The server of `--prometheus-url`. Rollouts name only a query, never a destination.
pub(crate) struct Prometheus {
    url: Uri,
    sender: Sender,
}

impl Prometheus {
    pub(crate) fn new(url: &str) -> Result<Self, OutboundError> {
        let parsed = format!("{}/api/v1/query", url.trim_end_matches('/'))
            .parse::<Uri>()
            .ok();
        let parsed = parsed.filter(|parsed| {
            matches!(parsed.scheme_str(), Some("http" | "https")) && !url.contains(['@', '?', '#'])
        });
        Ok(Self {
            url: parsed.ok_or("must look like http://prometheus:9090")?,
            sender: Sender::new(None)?,
        })
    }

    async fn query(&self, query: &str) -> Result<Value, OutboundError> {
        let body = Bytes::from(format!(
            "query={}",
            utf8_percent_encode(query, NON_ALPHANUMERIC)
        ));
        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body)?;
        let response = self.sender.send(request, RESPONSE_LEN_MAX).await?;
        let mut body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        match body["status"] == "success" {
            true => Ok(body["data"].take()),
            false => Err(format!(
                "Prometheus returned {}: {:.300}",
                response.status(),
                body["error"].as_str().unwrap_or_default()
            )
            .into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::values::{CohortSums, ExperimentPhase, Metric, PhaseSums};

    use super::*;

    fn word(verdict: Result<Verdict, String>) -> String {
        match verdict {
            Ok(Verdict::Healthy(_)) => "healthy".into(),
            Ok(Verdict::Regression(_)) => "regression".into(),
            Ok(Verdict::Unknown(why)) | Err(why) => why,
        }
    }

    /// Subjects and errors of the control and of the variant.
    fn errors(arms: [(u64, u32); 2], earlier: Option<&Evidence>) -> Result<Verdict, String> {
        let config = build!(ExperimentConfig {
            control: "off".into()
        });
        let phase = build!(ExperimentPhase {
            variants: vec!["off".into(), "on".into()],
            weights: vec![1, 1]
        });
        let cohorts = (0..2).map(|variant| {
            build!(CohortSums {
                variant,
                subjects: arms[variant].0,
                sums: vec![[arms[variant].1.into(); 2]]
            })
        });
        let metric = Metric::parse(r#"{"kind": "conversion", "direction": "decrease"}"#).unwrap();
        let sums = build!(PhaseSums {
            metrics: vec!["errors".into()],
            definitions: vec![metric],
            cohorts: cohorts.collect()
        });
        by_results(
            &report::results(&config, &phase, &sums),
            MetricDirection::Decrease,
            150,
            earlier,
        )
    }

    #[test]
    fn a_metric_rolls_back_only_on_a_regression_and_holds_without_data() {
        for (arms, expected) in [
            ([(1000, 50), (1000, 200)], "regression"),
            ([(1000, 50), (1000, 55)], "healthy"),
            ([(1000, 200), (1000, 50)], "healthy"),
            ([(1000, 2), (1000, 1)], "healthy"),
            ([(1000, 0), (1000, 4)], "too few outcomes"),
            ([(1000, 0), (1000, 0)], "no outcome of errors"),
            ([(100, 5), (100, 5)], "needs 150 subjects"),
            ([(2000, 100), (1000, 50)], "sample ratio mismatch"),
        ] {
            let found = word(errors(arms, None));
            assert!(found.contains(expected), "{arms:?}: {found}");
        }
        let Ok(Verdict::Healthy(earlier)) = errors([(1000, 50), (1000, 50)], None) else {
            panic!("equal variants are healthy");
        };
        for (arms, expected) in [
            ([(1000, 60), (1000, 60)], "no new"),
            ([(2000, 50), (2000, 50)], "no new"),
            ([(2000, 99), (2000, 99)], "healthy"),
        ] {
            assert!(
                word(errors(arms, earlier.as_ref())).contains(expected),
                "{arms:?}"
            );
        }
    }

    #[test]
    fn the_highest_sample_decides_and_nan_is_no_data() {
        for (values, expected) in [
            (&["0.1", "0.6"][..], "regression"),
            (&["0.5", "NaN"], "healthy"),
            (&["+Inf"], "regression"),
            (&["NaN"], "no data"),
            (&[], "no data"),
        ] {
            let result = Vec::from_iter(
                values
                    .iter()
                    .map(|value| json!({"metric": {}, "value": [1, value]})),
            );
            assert!(
                word(by_samples(
                    &json!({"resultType": "vector", "result": result}),
                    0.5
                ))
                .contains(expected),
                "{values:?}"
            );
        }
        assert_eq!(
            word(by_samples(
                &json!({"resultType": "scalar", "result": [1, "2"]}),
                1.0
            )),
            "regression"
        );
    }
}
