//! Serves the results of an experiment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use http::StatusCode;
use pennon_analysis::query::Selection;
use pennon_client::api::{ExperimentResults, ResultsProgress};
use pennon_editing::present::results_csv;
use pennon_evaluator::document::{Document, Segment};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::{ExperimentConfig, METRICS_MAX};
use tokio::time::Instant;

use super::Request;
use crate::core::results::SUMS_MAX;
use crate::core::results_cache::{Finished, Freshness};
use crate::core::results_job::{JobOutcome, ResultsJob};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::parse::{duration, moment};
use crate::http::framework::problem::Problem;

/// How long a caller with `max_age` waits, so that it gets new results if they are quick.
const BRIEF_WAIT: Duration = Duration::from_millis(500);

pub(crate) async fn results(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let mut job = request.job()?;
    // Names an unknown metric before anything slow runs.
    job.exploratory_query(0)
        .map_err(|why| request.no_sums(&why))?;
    let results = if job.needs_events() {
        request.await_store(SUMS_MAX).await?;
        job.is_current = request.catch_up().await?;
        request.computed(job.into()).await?
    } else {
        Arc::new(job)
            .run()
            .await
            .map_err(|why| request.no_sums(&why))?
    };
    if request.call.param("format") != Some("csv") {
        return Ok(Answer::json(request.read.decided, json::text(&results)));
    }
    if results.computing.is_some() && results.age_seconds.is_none() {
        return Err(Problem::not_ready("results", vec![results.verdict.text]));
    }
    let text = results_csv::text(&results);
    Ok(Answer::text(StatusCode::OK, "text/csv; charset=utf-8", text).decided(request.read.decided))
}

impl Request {
    fn job(&self) -> Result<ResultsJob, Problem> {
        let call = &self.call;
        let mut config: ExperimentConfig = self.stored(&self.object)?;
        let at = config.phases.iter().rposition(|phase| {
            call.param("phase")
                .is_none_or(|wanted| wanted.parse() == Ok(phase.number))
        });
        let at = at.ok_or_else(|| {
            Problem::parameter(
                "phase",
                format!(
                    "does not exist; the latest is {}",
                    config.phases.last().map_or(0, |phase| phase.number)
                ),
            )
        })?;
        config.target_effect = self.target_effect()?.or(config.target_effect);
        let keys = call
            .param("metric")
            .into_iter()
            .flat_map(|keys| keys.split(','));
        let more_metrics = Vec::from_iter(keys.map(String::from));
        if more_metrics.len() > METRICS_MAX {
            return Err(Problem::parameter(
                "metric",
                format!("must list at most {METRICS_MAX} metrics"),
            ));
        }
        Ok(ResultsJob {
            core: call.core()?.clone(),
            view: self.read.view.clone(),
            object: self.object.clone(),
            config,
            at,
            selection: self.selection()?,
            backend: self.backend(),
            more_metrics,
            is_current: true,
        })
    }

    /// Results that are as fresh as the caller wants, or else what there is when its time is up.
    async fn computed(&self, job: Arc<ResultsJob>) -> Result<ExperimentResults, Problem> {
        let core = self.call.core()?;
        let max_age = self
            .call
            .param("max_age")
            .map(|text| duration(text, Duration::MAX));
        let max_age = max_age
            .transpose()
            .map_err(|why| Problem::parameter("max_age", why))?;
        let wait = self
            .call
            .patience(max_age.map_or(SUMS_MAX, |_| BRIEF_WAIT))?;
        let spent = core.now().saturating_sub(self.call.started());
        let store = core
            .exposures()
            .store()
            .map_err(|why| self.no_sums(&why.into()))?;
        let freshness = Freshness {
            max_age,
            events: store.end(),
            deadline: Instant::now() + wait.saturating_sub(spent) * 9 / 10,
        };
        let compute = || {
            let outcome = job.clone().run().map(|outcome| match &outcome {
                Ok(results) if !results.incomplete => Ok(outcome.into()),
                _ => Err(outcome.into()),
            });
            outcome.boxed()
        };
        let aged = |finished: &Finished<JobOutcome>| {
            let mut results = (*finished.outcome)
                .as_ref()
                .map_err(|why| self.no_sums(why))?
                .clone();
            results.age_seconds = max_age.map(|_| finished.run.began.elapsed().as_secs_f64());
            Ok(results)
        };
        let entry = match core.results.get(job.key(), freshness, compute).await {
            Ok(finished) => return aged(&finished),
            Err(entry) => entry,
        };
        let latest = entry.latest.filter(|latest| latest.outcome.is_ok());
        let mut results = match &latest {
            Some(latest) if max_age.is_some() => aged(latest)?,
            _ => job.placeholder().await.map_err(|why| self.no_sums(&why))?,
        };
        results.computing = Some(build!(ResultsProgress {
            seconds: entry.running.map_or(0, |run| run.began.elapsed().as_secs()),
            expected_seconds: latest.map(|latest| latest.took.as_secs())
        }));
        Ok(results)
    }

    fn selection(&self) -> Result<Option<Selection>, Problem> {
        let param = |name| self.call.param(name);
        if [
            "exposed_since",
            "exposed_until",
            "exclude",
            "exclude_segment",
        ]
        .map(param)
            == [None; 4]
        {
            return Ok(None);
        }
        let time_ms = |name, default| {
            param(name)
                .map_or(Ok(default), moment)
                .map_err(|why| Problem::parameter(name, why))
        };
        let first_ms = time_ms("exposed_since", 0)?..time_ms("exposed_until", u64::MAX)?;
        if first_ms.is_empty() {
            return Err(Problem::parameter(
                "exposed_until",
                "must be after the start of the selection",
            ));
        }
        let keys = param("exclude")
            .into_iter()
            .flat_map(|keys| keys.split(','));
        let mut excluded_keys: BTreeSet<String> = keys.map(Into::into).collect();
        if let Some(key) = param("exclude_segment") {
            let segment = Segment::parse(
                &self
                    .find(&ObjectId::segment(self.read.key.clone(), key))?
                    .value,
            );
            let segment = segment.map_err(|faults| Problem::faults(&faults))?;
            if !segment.rules.is_empty() {
                return Err(Problem::parameter(
                    "exclude_segment",
                    "must list its members, because events have no attributes for its rules",
                ));
            }
            let outside = BTreeSet::from_iter(segment.excluded);
            excluded_keys.extend(
                segment
                    .included
                    .into_iter()
                    .filter(|key| !outside.contains(key)),
            );
        }
        Ok(Some(Selection {
            first_ms,
            excluded_keys,
        }))
    }

    fn target_effect(&self) -> Result<Option<f64>, Problem> {
        let parse = |text: &str| {
            let effect = text
                .parse()
                .ok()
                .filter(|effect| *effect > 0.0 && *effect <= 1.0);
            effect.ok_or_else(|| {
                Problem::parameter("effect", "must be a fraction above 0 and at most 1")
            })
        };
        self.call.param("effect").map(parse).transpose()
    }
}
