//! Starts, stops and ships experiments, and serves their results.
//!
//! Each action is one change set, conditional on the versions of the experiment and the policy that it read.

use pennon_client::api;
use pennon_evaluator::document::{Document, Flag};
use pennon_evaluator::{Fault, FlagKey};
use pennon_raft_store::command::{Expected, ObjectId, ObjectKind};
use pennon_raft_store::machine::Object;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{ExperimentConfig, PhaseSums, StoredValue};
use pennon_raft_store::window::Known;
use serde::de::DeserializeOwned;

use super::ingest;
use super::write::{self, Submitted};
use crate::experiments::lifecycle::Edit;
use crate::experiments::report;
use crate::experiments::sums::Query;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, EnvironmentRead};
use crate::http::framework::route::WAIT_DEFAULT;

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
            ObjectKind::Experiment,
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
        let mut done = match write::submit(&self.call, writes, None, false).await? {
            Submitted::Done(done) => *done,
            Submitted::Deferred(answer) => return Ok(answer),
        };
        done.warnings.extend(edit.warnings());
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

    /// Whether this node now has every accepted event.
    async fn catch_up(&self) -> Result<bool, Problem> {
        Ok(self.call.core()?.sharing.catch_up(WAIT_DEFAULT).await)
    }

    async fn sums(&self, config: &ExperimentConfig, at: usize) -> Result<PhaseSums, Problem> {
        let core = self.call.core()?;
        let query = Query::of(&self.read.view, &self.object, config, at)
            .map_err(|missing| Problem::missing(&missing).decided(self.read.decided))?;
        let store = core
            .exposures()
            .store()
            .map_err(|why| ingest::refused(&why))?;
        if self.call.param("backend") == Some("clickhouse") {
            let sums = core.sinks.sums(&store, &query).await.ok_or_else(|| {
                Problem::parameter(
                    "backend",
                    "this node has no ClickHouse sink for the environment; see --sinks-file",
                )
            })?;
            return sums.map_err(|why| Problem::not_ready("results from ClickHouse", vec![why]));
        }
        core.sums(store, query)
            .await
            .map_err(|why| Problem::internal(&why))
    }
}

pub(crate) async fn start(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let body: api::ExperimentStart = request.body()?;
    let config = build!(ExperimentConfig {
        flag: body.flag.clone(),
        control: body.control.clone(),
        metrics: body.metrics.clone(),
        min_subjects: body.min_subjects,
        description: body.description.clone()
    });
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
    let is_new = edit
        .start(&request.flag(&body.flag)?, &body)
        .map_err(|fault| Problem::faults(&[fault]))?;
    request.commit(&config, &edit, is_new).await
}

/// Stops an experiment and stores its final sums; with `ship`, also serves the variant in the body.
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
        edit.ship(
            &request.flag(&config.flag)?,
            &config.removed_rules,
            &variant,
        )
        .map_err(|fault| Problem::faults(&[fault]))?;
        config.shipped = Some(variant);
    }
    if !config.is_final() && !request.catch_up().await? {
        return Err(Problem::not_ready(
            "final results",
            vec!["this node could not copy the latest events; retry, or disable the flag".into()],
        ));
    }
    for at in 0..config.phases.len() {
        if config.phases[at].sums.is_none() {
            config.phases[at].sums = Some(request.sums(&config, at).await?);
        }
    }
    request
        .commit(&config, &edit, ship || config.is_running())
        .await
}

pub(crate) async fn results(call: Call) -> Result<Answer, Problem> {
    let request = Request::new(call).await?;
    let (call, config) = (
        &request.call,
        request.stored::<ExperimentConfig>(&request.object)?,
    );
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
    let (backend, sums) = match (call.param("backend"), &config.phases[at].sums) {
        (None, Some(sums)) => ("final", sums.clone()),
        (backend, _) => {
            let is_current = request.catch_up().await?;
            let mut sums = request.sums(&config, at).await?;
            sums.incomplete.extend(
                (!is_current)
                    .then(|| "this node could not copy the latest events from a majority".into()),
            );
            (backend.unwrap_or("local"), sums)
        }
    };
    let names = (request.object.key().into(), backend.into());
    let text = call.core()?.compute(move || {
        let mut results = report::results(&config, &config.phases[at], &sums);
        (results.experiment, results.backend) = names;
        json::text(&results)
    });
    Ok(Answer::json(
        request.read.decided,
        text.await.map_err(|why| Problem::internal(&why))?,
    ))
}
