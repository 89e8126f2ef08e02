//! Says how many subjects and days a test needs, before it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pennon_analysis::audience::Audience;
use pennon_analysis::query::{Query, ratio_wait_ms};
use pennon_analysis::size::{Baseline, Ending, Enrollment, History, Proposal};
use pennon_analysis::statistics::SUBJECTS_MIN;
use pennon_client::api::{ExperimentSize, ExperimentStart};
use pennon_editing::lifecycle::Edit;
use pennon_editing::stored;
use pennon_evaluator::Fault;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::{ExperimentConfig, ExperimentPhase, StoredValue, require};

use super::{Request, pending};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;

/// How long an estimate waits for the first reading of the environment's events, which goes on in the background.
const HISTORY_MAX: Duration = Duration::from_secs(3);

pub(crate) async fn estimate(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let (body, config) = request.proposed()?;
    let mut edit = request.edit(&config);
    edit.start(&request.flag(&body.flag)?, &body, false)
        .map_err(|fault| Problem::faults(&[fault]))?;
    config.check().map_err(|fault| Problem::faults(&[fault]))?;
    let size = request.size(&body, &config, &edit).await?;
    let lacking = Fault::new("/target_effect", "is required, with a metric that exists");
    let size = size.ok_or_else(|| Problem::faults(&[lacking]))?;
    Ok(Answer::json(request.read.decided, json::text(&size)))
}

impl Request {
    /// `None` without a target effect, and for a start that is refused anyway. `edit` has the experiment's rule.
    pub(super) async fn size(
        &self,
        body: &ExperimentStart,
        config: &ExperimentConfig,
        edit: &Edit<'_>,
    ) -> Result<Option<ExperimentSize>, Problem> {
        let refused = |fault| Problem::faults(&[fault]);
        let has_inputs = body.baseline.or(body.daily_subjects).is_some();
        let why = "is required for the estimate of the size";
        require(
            !has_inputs || config.target_effect.is_some(),
            "/target_effect",
            why,
        )
        .map_err(refused)?;
        let core = self.call.core()?;
        let now_ms = core.sharing.time_ms();
        let start_ms = pending::scheduled_ms(&self.call)?.unwrap_or(now_ms);
        let proposal = self.proposal(config, edit, start_ms);
        let Some((proposal, query)) = proposal.zip(self.query(config, edit, now_ms)) else {
            return Ok(None);
        };
        let baseline = given_baseline(body, &proposal).map_err(refused)?;
        let is_positive = body.daily_subjects.is_none_or(|daily| daily > 0.0);
        require(is_positive, "/daily_subjects", "must be above 0").map_err(refused)?;
        let enrollment = body.daily_subjects.map(Enrollment::given);
        if baseline.is_some() && enrollment.is_some() {
            return Ok(Some(proposal.size(baseline.as_ref(), enrollment.as_ref())));
        }

        let flags = BTreeSet::from([config.flag.clone()]);
        let reads = core.reads_per_second(&self.read.key, flags).await;
        let reads = reads.get(&config.flag).filter(|rate| **rate > 0.0);
        let reads = reads.map(|rate| Enrollment::of_reads(rate * 86_400.0));
        let traffic = self.earlier_traffic(&config.flag);
        let sized = core.with_index(query.environment.clone(), move |_, index| {
            let history = History {
                index,
                query: &query,
                traffic: &traffic,
            };
            Ok(history.size(&proposal, baseline, enrollment, reads))
        });
        // A start must not fail or wait for want of its estimate.
        let why = match tokio::time::timeout(HISTORY_MAX, sized).await {
            Ok(Ok(size)) => return Ok(Some(size)),
            Ok(Err(why)) => why.to_string(),
            Err(_) => "this node is still reading its events".into(),
        };
        Ok(Some(build!(ExperimentSize {
            text: format!(
                "the size is not estimated: {why}; try again, or give a baseline and the daily subjects"
            )
        })))
    }

    fn proposal(
        &self,
        config: &ExperimentConfig,
        edit: &Edit<'_>,
        start_ms: u64,
    ) -> Option<Proposal> {
        config.check().ok()?;
        let find = |key: &str| stored::metric(&self.read.view, key);
        let metric_key = config.metrics.first()?;
        let metric = find(metric_key)?;
        let mut rules = edit.rules().iter();
        let rule = rules.find(|rule| rule.has_experiment(self.object.key()))?;
        let mut weights = rule.serve.rollout()?.weights.clone();
        weights.retain(|share| share.weight > 0);
        let control = weights
            .iter()
            .position(|share| share.variant == config.control)?;
        weights.swap(0, control);
        let total: f64 = weights.iter().map(|share| f64::from(share.weight)).sum();
        let ending = match config.until_ms {
            Some(until_ms) => Ending::After {
                length_ms: until_ms.saturating_sub(start_ms),
                may_stop_early: config.stop_early,
            },
            None if config.auto_end => Ending::Automatic,
            None => Ending::Never,
        };
        Some(Proposal {
            metric_key: metric_key.clone(),
            wait_ms: ratio_wait_ms(&metric, find),
            metric,
            is_one_time: config.one_time,
            has_activation: config.activation.is_some(),
            target_effect: config.target_effect?,
            shares: weights
                .iter()
                .map(|share| f64::from(share.weight) / total)
                .collect(),
            audience: Audience::in_rules(edit.rules(), self.object.key())?,
            ending,
            min_subjects: config.min_subjects.unwrap_or(SUBJECTS_MIN),
            unit: edit.design().unit,
        })
    }

    /// The query of the first metric, for a test without an end.
    fn query(&self, config: &ExperimentConfig, edit: &Edit<'_>, now_ms: u64) -> Option<Query> {
        let mut config = config.clone();
        config.until_ms = None;
        config.metrics.truncate(1);
        config.phases = vec![build!(ExperimentPhase {
            number: 1,
            started_ms: now_ms,
            design: edit.design()
        })];
        let mut query = Query::of(&self.read.view, &self.object, &config, 0, now_ms).ok()?;
        query.design.breakdowns.clear();
        Some(query)
    }

    /// For the flag's experiments that were open to all its subjects, the fraction of the traffic.
    fn earlier_traffic(&self, flag: &str) -> BTreeMap<String, f64> {
        let view = &self.read.view;
        let mut traffic = BTreeMap::new();
        for (id, object) in view.objects(Kind::Experiment, Some(&self.read.key), None) {
            if let Ok(config) = ExperimentConfig::parse(&object.value)
                && config.flag == flag
                && let Some(audience) = Audience::of(view, id, &config)
                && !audience.is_narrowed
            {
                traffic.insert(id.key().to_owned(), audience.traffic);
            }
        }
        traffic
    }
}

fn given_baseline(body: &ExperimentStart, proposal: &Proposal) -> Result<Option<Baseline>, Fault> {
    let key = &proposal.metric_key;
    let Some(mean) = body.baseline else {
        require(
            body.baseline_deviation.is_none(),
            "/baseline",
            "is required with a deviation",
        )?;
        return Ok(None);
    };
    if proposal.is_rate() {
        let why = format!(
            "must be between 0 and 100%, because {key} is a conversion rate; write it as a fraction, such as 0.2"
        );
        require(mean > 0.0 && mean < 1.0, "/baseline", why)?;
    }
    require(
        mean != 0.0,
        "/baseline",
        "must not be 0, because the target effect is a share of it",
    )?;
    match body.baseline_deviation {
        Some(deviation) => {
            require(deviation > 0.0, "/baseline_deviation", "must be above 0")?;
            Ok(Some(Baseline {
                mean,
                variance: deviation.powi(2),
                source: None,
            }))
        }
        None if proposal.is_rate() => Ok(Some(Baseline::of_rate(mean))),
        None => Err(Fault::new(
            "/baseline_deviation",
            format!(
                "is required, because {key} is not a conversion rate; give the standard deviation of a subject's value"
            ),
        )),
    }
}
