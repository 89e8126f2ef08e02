//! Starts, stops and ships experiments.
//!
//! Each action is one change set, conditional on the versions of the experiment and the policy that it read.

mod results;
mod size;

use std::time::Duration;

use pennon_analysis::query::{self, AUTO_MAX_MS};
use pennon_client::api;
use pennon_editing::lifecycle::Edit;
use pennon_editing::present::words::meant;
use pennon_editing::time::in_words;
use pennon_evaluator::document::{Document, Flag};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Fault, FlagKey};
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::deduplication::Known;
use pennon_raft_store::machine::Object;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{ExperimentConfig, LATE_SECONDS, PhaseSums, StoredValue};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub(crate) use self::results::results;
pub(crate) use self::size::estimate;
use super::write::{self, Submitted};
use super::{ingest, pending};
use crate::core::results::{Backend, Experiment, SumsError, verdict_reason};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::parse::{duration, moment};
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, EnvironmentRead};
use crate::http::framework::route::WAIT_DEFAULT;

/// How long a stop waits for ClickHouse. The final results add what a stop could not get.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// A request about one experiment, and the state that it read.
struct Request {
    call: Call,
    read: EnvironmentRead,
    object: ObjectId,
}

fn invalid(message: String) -> Problem {
    Problem::faults(&[Fault::new("", message)])
}

impl Request {
    async fn new(call: Call) -> Result<Self, Problem> {
        let read = read::environment(&call, Consistency::Linearizable, None).await?;
        let object = ObjectId::new(
            Kind::Experiment,
            Some(read.key.clone()),
            call.segment("experiment").unwrap_or_default(),
        );
        Ok(Self {
            object: object.map_err(|why| Problem::parameter("experiment", why.to_string()))?,
            call,
            read,
        })
    }

    fn body<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_value(json::parse(&self.call.body)?)
            .map_err(|why| invalid(why.to_string()))
    }

    fn find(&self, object: &ObjectId) -> Result<&Object, Problem> {
        Ok(self
            .read
            .view
            .object(object)
            .ok_or_else(|| Problem::missing(object).decided(self.read.decided))?)
    }

    fn stored<T: StoredValue>(&self, object: &ObjectId) -> Result<T, Problem> {
        T::parse(&self.find(object)?.value).map_err(|faults| Problem::faults(&faults))
    }

    fn flag(&self, key: &str) -> Result<Flag, Problem> {
        FlagKey::try_from(key).map_err(|why| invalid(format!("flag: {why}")))?;
        Flag::parse(&self.find(&ObjectId::flag(key))?.value)
            .map_err(|faults| Problem::faults(&faults))
    }

    fn edit(&self, config: &ExperimentConfig) -> Edit<'_> {
        let policy = ObjectId::policy(self.read.key.clone(), config.flag.as_str());
        Edit::new(&self.read.view, policy, self.object.key(), config)
    }

    /// Whether the leader remembers the Idempotency-Key, and so repeats its first response.
    fn is_retry(&self) -> Result<bool, Problem> {
        Ok(write::request_id(&self.call)?
            .is_some_and(|id| !matches!(self.read.view.window().look_up(&id), Known::New)))
    }

    fn put(&self, object: &ObjectId, value: String) -> RequestedWrite {
        let expected = self
            .read
            .view
            .object(object)
            .map_or(Expected::Absent, |found| Expected::At(found.version));
        RequestedWrite::new(object.clone(), Operation::Put(value.into()), expected)
    }

    async fn commit(
        &self,
        config: &ExperimentConfig,
        edit: &Edit<'_>,
        is_edited: bool,
    ) -> Result<Answer, Problem> {
        let found = self
            .read
            .view
            .object(&self.object)
            .map(|found| found.version);
        if let Some(expected) = self.call.expected()?
            && !expected.holds(found)
            && !self.is_retry()?
        {
            return Err(
                Problem::conflict(&self.object, expected, found, None).decided(self.read.decided)
            );
        }
        let mut writes = vec![self.put(&self.object, json::text(config))];
        writes.extend(is_edited.then(|| self.put(&edit.object, edit.text())));
        let notes = Vec::from_iter(edit.warnings());
        let done = match write::submit_noting(&self.call, writes, None, false, notes).await? {
            Submitted::Done(done) => *done,
            Submitted::Deferred(answer) => return Ok(answer),
        };
        let version = done.decided.version;
        let body = build!(api::Written {
            key: self.object.key().into(),
            version,
            previous_version: done.results.first().and_then(|result| result.previous),
            delivery: done.delivery,
            warnings: done.warnings
        });
        Ok(Answer::json(done.decided, json::text(&body)).etag(version))
    }

    /// Waits for the event store, which opens after a node is ready. One that is still closed then reports that itself.
    async fn await_store(&self, wait: Duration) -> Result<(), Problem> {
        let opened = self.call.core()?.exposures().opened();
        let _ = tokio::time::timeout(self.call.patience(wait)? * 3 / 4, opened).await;
        Ok(())
    }

    /// Whether this node now has every accepted event.
    async fn catch_up(&self) -> Result<bool, Problem> {
        self.await_store(WAIT_DEFAULT).await?;
        Ok(self.call.core()?.sharing.catch_up(WAIT_DEFAULT).await)
    }

    /// ClickHouse gets three quarters of `wait`, or of the caller's own timeout, so that there is time left to answer.
    fn experiment<'a>(
        &'a self,
        config: &'a ExperimentConfig,
        wait: Duration,
    ) -> Result<Experiment<'a>, Problem> {
        let spent = self.call.core()?.now().saturating_sub(self.call.started());
        Ok(Experiment {
            view: &self.read.view,
            object: &self.object,
            config,
            selection: None,
            deadline: Instant::now()
                + self.call.patience(wait + spent)?.saturating_sub(spent) * 3 / 4,
        })
    }

    fn check_per_unit(&self, config: &ExperimentConfig, edit: &Edit<'_>) -> Result<(), Problem> {
        let has_unit = edit.design().unit.is_some()
            || config
                .phases
                .iter()
                .any(|phase| phase.design.unit.is_some());
        match config.per_unit && !has_unit {
            true => Err(Problem::faults(&[Fault::new(
                "/per_unit",
                "needs an experiment that buckets by an attribute",
            )])),
            false => Ok(()),
        }
    }

    fn backend(&self) -> Option<Backend> {
        let named = |backend: &Backend| self.call.param("backend") == Some(backend.as_str());
        [Backend::Local, Backend::ClickHouse]
            .into_iter()
            .find(named)
    }

    fn late_seconds(&self) -> Result<Option<u32>, Problem> {
        let late = self
            .call
            .param("late")
            .map(|text| duration(text, Duration::MAX));
        let late = late
            .transpose()
            .map_err(|why| Problem::parameter("late", why))?;
        Ok(late.map(|late| late.as_secs().try_into().unwrap_or(u32::MAX)))
    }

    fn no_sums(&self, why: &SumsError) -> Problem {
        match why {
            SumsError::Missing(object) => Problem::missing(object).decided(self.read.decided),
            SumsError::Store(why) => ingest::refused(why),
            SumsError::NoClickHouse => Problem::parameter("backend", why.to_string()),
            SumsError::ClickHouse(why) => {
                Problem::not_ready("results from ClickHouse", vec![why.clone()])
            }
            SumsError::Reading(why) => Problem::internal(why),
        }
    }

    /// Whether more windows of the latest phase will be complete once an import has brought their outcomes.
    fn awaits_outcomes(&self, config: &ExperimentConfig) -> bool {
        let at = config.phases.len() - 1;
        let query = query::Query::of(&self.read.view, &self.object, config, at, 0);
        !query.is_ok_and(|query| query.awaited().is_none())
    }

    /// The results of the latest phase if it ends now.
    async fn results_at_stop(
        &self,
        config: &ExperimentConfig,
    ) -> Result<Option<api::ExperimentResults>, Problem> {
        let core = self.call.core()?;
        let mut ended = config.clone();
        let Some(phase) = ended.phases.last_mut() else {
            return Ok(None);
        };
        phase.ended_ms.get_or_insert(core.sharing.time_ms());
        let experiment = self.experiment(&ended, STOP_WAIT)?;
        // A stop must not fail for want of its verdict. Reading the results reports the cause.
        let results = core
            .stored_results(experiment, ended.phases.len() - 1)
            .await;
        Ok(results.ok())
    }

    /// Whether an earlier experiment with this key may have left exposures.
    async fn was_key_used(&self, config: &ExperimentConfig) -> Result<bool, Problem> {
        let core = self.call.core()?;
        let environment = self.read.key.as_str();
        if !self.catch_up().await? {
            return Ok(true);
        }
        Ok(core.exposures().store().map_or(true, |store| {
            let mut counts = store.counts(environment, Some(&config.flag)).into_iter();
            counts.any(|(counted, _)| counted.experiment.as_deref() == Some(self.object.key()))
        }))
    }

    /// Whether an experiment with this key has had subjects, on any flag. The key is the default salt.
    fn has_earlier_subjects(&self) -> Result<bool, Problem> {
        let environment = self.read.key.as_str();
        // The node's health reports a store that is not open.
        Ok(self.call.core()?.exposures().store().is_ok_and(|store| {
            let mut counts = store.counts(environment, None);
            counts.extend(store.evicted(environment).counts);
            let mut keys = counts
                .iter()
                .map(|(counted, _)| counted.experiment.as_deref());
            keys.any(|key| key == Some(self.object.key()))
        }))
    }

    /// Refuses an end by which no subject can mature, and otherwise says until when they can enroll.
    fn check_end(
        &self,
        config: &ExperimentConfig,
        is_new: bool,
    ) -> Result<Option<String>, Problem> {
        let start_ms =
            pending::scheduled_ms(&self.call)?.unwrap_or(self.call.core()?.sharing.time_ms());
        let Some(end_ms) = config
            .until_ms
            .or(config.auto_end.then_some(start_ms + AUTO_MAX_MS))
        else {
            return Ok(None);
        };
        let refusal = |why: String| Err(Problem::faults(&[Fault::new("/until", why)]));
        if end_ms <= start_ms {
            return refusal("must be in the future, and after the start".into());
        }
        let find = |key: &str| pennon_editing::stored::metric(&self.read.view, key);
        let key = config.metrics.first().map_or("", String::as_str);
        let metric = find(key).filter(|_| !config.one_time);
        let wait_ms = metric.map_or(0, |metric| query::ratio_wait_ms(&metric, find));
        let last_ms = end_ms.saturating_sub(wait_ms);
        // An experiment that the policy already had also counts its earlier subjects.
        if is_new && last_ms <= start_ms {
            return refusal(format!(
                "no subject would count, because the first window of {key} closes at {}; \
                 choose a time well after that, or a shorter window",
                in_words(start_ms + wait_ms)
            ));
        }
        let condition = match config.target_effect.filter(|_| config.auto_end) {
            Some(effect) => format!(
                "once it can find a lift of {}%, or else ",
                (1e4 * effect).round() / 100.0
            ),
            None => String::new(),
        };
        Ok(Some(format!(
            "the test ends {condition}at {}; subjects count for {key} if they enroll by {}",
            in_words(end_ms),
            in_words(last_ms)
        )))
    }
}

impl Request {
    /// The body of a start, and the experiment that it would store.
    fn proposed(&self) -> Result<(api::ExperimentStart, ExperimentConfig), Problem> {
        let mut body: api::ExperimentStart = self.body()?;
        // A missing flag is refused below, unless this is a retry.
        if let Ok(flag) = self.flag(&body.flag) {
            let weighted = body
                .weights
                .iter_mut()
                .flatten()
                .map(|one| &mut one.variant);
            for variant in weighted.chain([&mut body.control]) {
                *variant = meant(&flag, variant).into();
            }
        }
        let auto_end = body.until.as_deref() == Some("auto");
        let until_ms = body
            .until
            .as_deref()
            .filter(|_| !auto_end)
            .map(moment)
            .transpose();
        let until_ms = until_ms.map_err(|why| Problem::faults(&[Fault::new("/until", why)]))?;
        let config = build!(ExperimentConfig {
            until_ms,
            auto_end,
            stop_early: auto_end || body.stop_early == Some(true),
            late_seconds: body.late_seconds,
            one_time: body.one_time == Some(true),
            per_unit: body.per_unit == Some(true),
            flag: body.flag.clone(),
            control: body.control.clone(),
            metrics: body.metrics.clone(),
            min_subjects: body.min_subjects,
            description: body.description.clone(),
            cuped_seconds: body.cuped_seconds,
            activation: body.activation.clone(),
            target_effect: body.target_effect
        });
        Ok((body, config))
    }

    /// A metric's key is easily taken for the name of its outcomes.
    fn check_activation(&self, config: &ExperimentConfig) -> Result<(), Problem> {
        let Some(name) = &config.activation else {
            return Ok(());
        };
        match pennon_editing::stored::metric(&self.read.view, name) {
            Some(metric) if metric.event(name) != name => {
                let why = format!(
                    "must name an outcome, and the metric {name} reads {}; use that name",
                    metric.event(name)
                );
                Err(Problem::faults(&[Fault::new("/activation", why)]))
            }
            _ => Ok(()),
        }
    }
}

pub(crate) async fn start(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let (body, mut config) = request.proposed()?;
    let mut edit = request.edit(&config);
    if request.is_retry()? {
        return request.commit(&config, &edit, true).await;
    }
    if let Ok(found) = request.find(&request.object) {
        return Err(Problem::conflict(
            &request.object,
            Expected::Absent,
            Some(found.version),
            None,
        )
        .decided(request.read.decided));
    }
    let view = request.read.view.clone();
    let placeholders =
        super::preview::placeholders(&request.call, view, vec![edit.object.clone()]).await?;
    let is_new = edit
        .start(&request.flag(&body.flag)?, &body, !placeholders.is_empty())
        .map_err(|fault| Problem::faults(&[fault]))?;
    request.check_per_unit(&config, &edit)?;
    request.check_activation(&config)?;
    if let Some(note) = request.check_end(&config, is_new)? {
        edit.note(Code::Note.warning(note));
    }
    if let Some(size) = request.size(&body, &config, &edit).await? {
        edit.note(Code::Note.warning(size.text));
    }
    if let Some(warning) =
        request
            .call
            .core()?
            .eviction_forecast(&request.read.view, &request.object, &config)
    {
        edit.note(warning);
    }
    config.excludes_history = is_new && request.was_key_used(&config).await?;
    if is_new && body.salt.is_none() && request.has_earlier_subjects()? {
        edit.note(Code::Note.warning(format!(
            "earlier exposures have the key {}; they do not count, but with the same \
             weights their subjects keep their variants, and whatever those did to them; \
             to draw anew, choose another key or a new --salt",
            request.object.key()
        )));
    }
    request.commit(&config, &edit, is_new).await
}

pub(crate) async fn edit(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let body: api::ExperimentEdit = request.body()?;
    let mut config: ExperimentConfig = request.stored(&request.object)?;
    let mut edit = request.edit(&config);
    if request.is_retry()? {
        return request.commit(&config, &edit, body.traffic.is_some()).await;
    }
    // A test that has ended still serves its rule, whose traffic can change.
    if config.is_final() && (!config.is_running() || body.one_time.or(body.per_unit).is_some()) {
        return Err(invalid(format!(
            "the results of {} are final",
            request.object
        )));
    }
    if let Some(traffic) = body.traffic {
        edit.set_traffic(traffic)
            .map_err(|fault| Problem::faults(&[fault]))?;
    }
    config.one_time = body.one_time.unwrap_or(config.one_time);
    config.per_unit = body.per_unit.unwrap_or(config.per_unit);
    request.check_per_unit(&config, &edit)?;
    request.commit(&config, &edit, body.traffic.is_some()).await
}

/// Says how many subjects of each metric will never be compared, because the stop ends their windows.
fn never_matured(sums: &PhaseSums, unit: Option<&str>) -> Option<Warning> {
    let all: u64 = sums
        .cohorts
        .iter()
        .map(|one| one.units.unwrap_or(one.subjects))
        .sum();
    let counts = sums
        .metrics
        .iter()
        .enumerate()
        .filter_map(|(column, metric)| {
            let matured = sums
                .cohorts
                .iter()
                .filter_map(|one| one.moments.get(column)?.first());
            let left_out = all.saturating_sub(matured.sum::<f64>() as u64);
            (left_out > 0).then(|| format!("{left_out} for {metric}"))
        });
    let counts = Vec::from_iter(counts).join(", ");
    let noun = unit.map_or("subjects".into(), |unit| format!("values of {unit}"));
    (!counts.is_empty()).then(|| {
        Code::Note.warning(format!(
            "of {all} {noun}, these have no complete window and will never count: {counts}"
        ))
    })
}

/// Stops an experiment and stores its sums; with `ship`, also serves the variant in the body.
pub(crate) async fn finish(call: Call, ship: bool) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let mut config: ExperimentConfig = request.stored(&request.object)?;
    let mut edit = request.edit(&config);
    if request.is_retry()? {
        return request.commit(&config, &edit, true).await;
    }
    if config.is_running() {
        config.removed_rules = edit.stop().map_err(|fault| Problem::faults(&[fault]))?;
    }
    let was_decided = config
        .phases
        .last()
        .is_some_and(|phase| phase.sums.is_some());
    let late_seconds = request.late_seconds()?;
    if ship {
        let api::ExperimentShip { variant, .. } = request.body()?;
        if config.shipped.is_some() || config.removed_rules.is_empty() {
            return Err(invalid(format!(
                "{} has {} and its rule is gone; edit the policy of {} instead",
                request.object,
                config.state(),
                config.flag
            )));
        }
        let flag = request.flag(&config.flag)?;
        let variant = meant(&flag, &variant);
        edit.ship(&flag, &config, variant)
            .map_err(|fault| Problem::faults(&[fault]))?;
        config.shipped = Some(variant.into());
    }
    if config.is_final() && (!ship || late_seconds.is_some()) {
        edit.note(Code::Note.warning("the results are already final, and do not change".into()));
    }
    let is_settled = config.is_final() && !config.is_running();
    // A later due time would make final results look early.
    if !config.is_final() {
        config.late_seconds = late_seconds.or(config.late_seconds).or(Some(LATE_SECONDS));
    }
    // A ship after a stop leaves the sums alone, so that it can wait for an approval while they change.
    if !(is_settled || ship && config.is_stopped()) {
        if !request.catch_up().await? {
            return Err(Problem::not_ready(
                "final results",
                vec![
                    "this node could not copy the latest events; retry, or disable the flag".into(),
                ],
            ));
        }
        let summed = request.call.core()?.with_sums(
            request.experiment(&config, STOP_WAIT)?,
            request.backend(),
            |_| true,
        );
        config = summed.await.map_err(|why| request.no_sums(&why))?;
    }
    let latest = config.phases.last().and_then(|phase| phase.sums.as_ref());
    for reason in latest.iter().flat_map(|sums| &sums.incomplete) {
        let message = format!("the results are incomplete: {reason}");
        edit.note(Code::Note.warning(message));
    }
    let results = request.results_at_stop(&config).await?;
    let codes = results
        .as_ref()
        .and_then(|results| results.warning_codes.as_deref());
    let is_stalled =
        codes.is_some_and(|codes| codes.contains(&Code::StalledOutcomes.as_str().into()));
    if let Some((sums, phase)) = latest.zip(config.phases.last())
        && config.is_running()
        && !was_decided
        && !is_stalled
        && !request.awaits_outcomes(&config)
        && !pending::is_deferred(&request.call)
        && !config.one_time
        && let Some(warning) = never_matured(sums, phase.design.unit.as_deref())
    {
        edit.note(warning);
    }
    if let Some(results) = results {
        if results.comparisons.iter().any(|one| one.outcome == "worse") {
            edit.note(Code::Note.warning(results.verdict.text.clone()));
        }
        // An approver reads it in the request's reason. A stop that waits gets another verdict when it is applied.
        let occasion = match config.is_running() && !pending::is_deferred(&request.call) {
            true => "results at the stop",
            false => "results when requested",
        };
        let remark = || verdict_reason(occasion, &config, &results);
        request.call.remark.get_or_init(remark);
    }
    request
        .commit(&config, &edit, ship || config.is_running())
        .await
}
