//! The one list of what is wrong. It needs no leader, and a check that takes too long is reported as unknown.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use pennon_client::api::{self, Finding};
use pennon_editing::findings::{self, Severity, clients};
use pennon_editing::{removals, stored};
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_fleet::exits::BASELINE_MS;
use pennon_fleet::roster::Census;
use pennon_fleet::usage::Selection;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::values::{PendingChange, PendingState, Predecessor, StoredValue};

use super::{agenda, counts, receipts, roster, webhooks};
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};
use crate::releases::deployments;

const CHECK_MAX: Duration = Duration::from_secs(10);
/// How long the other members are awaited.
const PEERS_MAX: Duration = Duration::from_secs(1);
/// A new service has this long to start, before a change that waits for it is reported.
const STUCK_AFTER_MS: u64 = 600_000;
const MISTAKES_PERIOD_MS: u64 = 3_600_000;

/// The error says why a check could not be made.
type Checked = Result<Vec<Finding>, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    // The rest of the caller's time is for the response.
    let deadline = tokio::time::Instant::now() + call.patience(CHECK_MAX)? * 9 / 10;
    let has_leader = call.plane()?.confirmed(PEERS_MAX).await.is_ok();
    let Read { view, decided } = read::global(&call, Consistency::Stale).await?;
    let only = agenda::environment(&call)?;
    if let Some(key) = only.as_ref().filter(|key| view.compiled(key).is_none()) {
        return Err(Problem::missing(&ObjectId::environment_object(
            key.shared(),
        )));
    }
    let environments = view.environments().filter(|key| {
        let is_visible = call
            .caller
            .may_see(&ObjectId::environment_object(key.shared())); // I12
        is_visible && only.as_ref().is_none_or(|only| only == *key)
    });
    let checks = Checks {
        call: &call,
        core,
        environments: environments.cloned().collect(),
        view,
        deadline,
    };
    let mut items = match call.param("check") {
        Some(check) => checks.run(check, checks.restarts()).await,
        None => checks.all().await,
    };
    if !has_leader {
        let text = format!(
            "node {} cannot reach a leader, so its findings may be out of date",
            core.name()
        );
        items.push(
            Severity::Unknown
                .finding("freshness", text)
                .with_remedy("See: pennon cluster status"),
        );
    }
    Ok(Answer::json(
        decided,
        json::text(&build!(api::FindingList { items })),
    ))
}

struct Checks<'a> {
    call: &'a Call,
    core: &'a Arc<Core>,
    view: MachineView,
    /// Those that the caller asks for and may see.
    environments: Vec<EnvironmentKey>,
    deadline: tokio::time::Instant,
}

impl Checks<'_> {
    async fn all(&self) -> Vec<Finding> {
        let environments = self.environments.iter().map(|key| self.environment(key));
        let others = [
            self.run("restarts", self.restarts()).boxed(),
            self.run("deployments", self.undone_deployments()).boxed(),
            self.run("policies", self.policies()).boxed(),
            self.run("events", self.events()).boxed(),
            self.run("experiments", self.experiments()).boxed(),
            self.run("releases", async { self.releases() }).boxed(),
            self.run("recovery", async { self.recovery() }).boxed(),
            self.run("webhooks", self.webhooks()).boxed(),
        ];
        let (environments, others) = tokio::join!(join_all(environments), join_all(others));
        environments.into_iter().chain(others).flatten().collect()
    }

    async fn run(&self, check: &str, findings: impl Future<Output = Checked>) -> Vec<Finding> {
        let result = tokio::time::timeout_at(self.deadline, findings).await;
        let result = result.unwrap_or_else(|_| Err("it took too long".into()));
        result.unwrap_or_else(|why| {
            vec![
                Severity::Unknown
                    .finding(check, format!("the {check} check could not be made: {why}")),
            ]
        })
    }

    fn covers(&self, environment: &str) -> bool {
        self.environments
            .iter()
            .any(|key| key.as_str() == environment)
    }

    /// The objects of a kind that the caller may see.
    fn visible<T: StoredValue>(&self, kind: Kind) -> Result<Vec<(&str, T)>, String> {
        let all = self.view.objects(kind, None, None);
        let visible =
            all.filter(|(id, object)| self.call.caller.may_see_value(id, Some(&object.value))); // I12
        visible
            .map(|(id, object)| Ok((id.key(), parsed(id, &object.value)?)))
            .collect()
    }

    async fn environment(&self, key: &EnvironmentKey) -> Vec<Finding> {
        let Self { core, view, .. } = self;
        let name = key.as_str();
        let now_ms = core.sharing.time_ms();
        let (delivery, absent, mistakes) = tokio::join!(
            self.run("environment", async {
                let version = view
                    .compiled(key)
                    .map_or(Version::ZERO, |here| here.changed_at());
                Ok(vec![clients::delivery(
                    name,
                    &lasting_delivery(core, key, version).await,
                    version,
                )])
            }),
            self.run("clients", async {
                let now = jiff::Timestamp::from_millisecond(now_ms as i64)?;
                Ok(clients::of_list(
                    name,
                    &roster::clients(core, view, key).await,
                    now,
                ))
            }),
            self.run("evaluations", async {
                let selection = Selection::since(now_ms.saturating_sub(MISTAKES_PERIOD_MS));
                let usage = core.usage.gather(key, selection, PEERS_MAX).await;
                let (mistakes, total) = counts::mistakes(view, key, &usage.summary, now_ms);
                let mut found = Vec::from_iter(clients::mistakes(name, &mistakes, total));
                let mut differing = usage.summary.differing_defaults();
                differing.retain(|flag, _| removals::is_served(view, key, flag));
                found.extend(clients::differing_defaults(name, &differing));
                Ok(found)
            }),
        );
        let mut all = [delivery, absent, mistakes].concat();
        all.iter_mut()
            .for_each(|finding| finding.environment = Some(name.into()));
        all
    }

    async fn restarts(&self) -> Checked {
        let census = self.core.roster.read().await;
        if census.is_incomplete {
            return Err(format!("the clients of {} are unknown", census.missing_names()).into());
        }
        let mut found = Vec::new();
        for key in &self.environments {
            self.core.update_restarts(&census, key).await?;
            for (service, one) in self.core.restarts.of(key) {
                found.push(findings::restarting(
                    &self.view,
                    key,
                    &service,
                    one.crash_loop.since_ms,
                    &one.changes,
                ));
            }
        }
        found.extend(too_many_exits(&census));
        Ok(found)
    }

    /// Names the changes that no deployment will make due.
    fn stuck_deployments(&self) -> Vec<Finding> {
        let census = LazyCell::new(|| self.core.roster.read_cached());
        let now_ms = self.core.sharing.time_ms();
        let mut found = Vec::new();
        for (key, change) in self.view.unfinished() {
            let created_ms = change.timeline.first().map_or(0, |event| event.at_ms);
            if let Some(deployment) = change.required_deployment()
                && let [environment] = &change.environments[..]
                && self.covers(environment)
                && now_ms >= created_ms + STUCK_AFTER_MS
                && let Some(progress) = deployments::progress(&census, change)
                && progress.is_stuck
            {
                let holds = progress.holds.join("; ");
                found.push(clients::stuck(environment, key, deployment, &holds));
            }
        }
        found
    }

    /// Names the flags that waited for a deployment, and are served to an older program by now.
    async fn undone_deployments(&self) -> Checked {
        let mut latest = BTreeMap::new();
        for (id, object) in self.view.objects(Kind::Pending, None, None) {
            // Few changes have the field, and an old cluster has a thousand finished ones.
            if !object.value.contains(r#""once":"#) {
                continue;
            }
            let change: PendingChange = parsed(id, &object.value)?;
            let is_served = change.state == PendingState::Applied || change.state.is_open();
            if let (Some(deployment), Some(policy)) = (&change.once, change.objects().next())
                && let Some(started) = change.started().filter(|_| is_served)
            {
                let known = latest.entry((policy, deployment.service.clone()));
                let known = known.or_insert((started, deployment.clone()));
                if started > known.0 {
                    *known = (started, deployment.clone());
                }
            }
        }
        if latest.is_empty() {
            return Ok(Vec::new());
        }
        let census = self.core.roster.read().await;
        let mut found = Vec::new();
        for ((policy, _), (_, deployment)) in latest {
            let is_on = stored::policy(&self.view, &policy).is_some_and(|one| one.enabled);
            if let Some(environment) = policy.environment().filter(|key| self.covers(key.as_str()))
                && is_on
                && removals::is_served(&self.view, environment, policy.key())
                && let Some(names) = census.not_deployed(environment, &deployment)
            {
                let name = environment.as_str();
                found.push(clients::returned(name, policy.key(), &deployment, &names));
            }
        }
        Ok(found)
    }

    /// Every open console asks often, so the results are kept.
    async fn policies(&self) -> Checked {
        let mut found = Vec::new();
        for scope in [None]
            .into_iter()
            .chain(self.environments.iter().cloned().map(Some))
        {
            let mut cache = self.core.stored_warnings.clone().lock_owned().await;
            let view = self.view.clone();
            let own = self.core.compute(move || cache.of(&view, scope).to_vec());
            found.extend(own.await?);
        }
        Ok(findings::policies(found))
    }

    async fn events(&self) -> Checked {
        let mut all = Vec::new();
        for name in self.environments.iter().map(EnvironmentKey::as_str) {
            let store = self.core.sharing.store_of(name).await?;
            all.push((name, self.core.event_status(&store, name)));
        }
        Ok(findings::events(&all))
    }

    /// Stored results can be long, so they are parsed on a blocking thread.
    async fn experiments(&self) -> Checked {
        let core = self.core.clone();
        let view = self.view.clone();
        let environments = self.environments.clone();
        let found = self.core.compute(move || {
            let mut found = Vec::new();
            for (id, object) in environments
                .iter()
                .flat_map(|key| view.objects(Kind::Experiment, Some(key), None))
            {
                found.extend(core.experiment_findings(&view, id, &parsed(id, &object.value)?));
            }
            Ok(found)
        });
        found.await?
    }

    fn releases(&self) -> Checked {
        let current = self.view.unfinished().chain(self.view.lapsed());
        let visible = current.filter(|(key, _)| self.call.caller.may_see_pending(&self.view, key)); // I12
        let mut all = Vec::from_iter(visible.map(|(key, change)| (&**key, &**change)));
        all.sort_by_key(|(_, change)| change.created());
        let mut found = findings::releases(
            &self.view,
            all,
            self.call.param("environment"),
            self.core.sharing.time_ms(),
        );
        let stuck = self.stuck_deployments();
        if !stuck.is_empty() {
            found.retain(|one| one.severity != "good");
        }
        found.extend(stuck);
        Ok(found)
    }

    fn recovery(&self) -> Checked {
        let predecessors = self.visible::<Predecessor>(Kind::Predecessor)?;
        let all = predecessors
            .iter()
            .flat_map(|(_, one)| &one.lost_kill_switches);
        let mut found = Vec::new();
        for lost in all.filter(|lost| self.covers(&lost.environment)) {
            let id = ObjectId::policy(lost.environment.parse()?, lost.flag.as_str());
            let Some((object, policy)) = self
                .view
                .object(&id)
                .zip(stored::served_policy(&self.view, &id))
            else {
                continue;
            };
            found.extend(findings::lost_kill_switch(lost, &policy, object.version));
        }
        Ok(found)
    }

    async fn webhooks(&self) -> Checked {
        let all = self.visible(Kind::Webhook)?;
        let version = self.view.version();
        let statuses = join_all(
            all.iter()
                .map(|(key, webhook)| webhooks::status_of(self.core, key, webhook, version)),
        )
        .await;
        Ok(findings::webhooks(&Vec::from_iter(
            all.iter().map(|(key, _)| *key).zip(statuses),
        )))
    }
}

/// Names only the clients that lag at two looks, because a worker may just have started.
async fn lasting_delivery(core: &Core, key: &EnvironmentKey, version: Version) -> api::Delivery {
    let first = receipts::look(core, key, version).await;
    let Some(earlier @ [_, ..]) = first.laggards.as_deref() else {
        return first;
    };
    let mut second = receipts::look(core, key, version).await;
    if let Some(laggards) = &mut second.laggards {
        laggards.retain(|one| earlier.iter().any(|other| other.id == one.id));
    }
    second
}

fn parsed<T: StoredValue>(id: &ObjectId, text: &str) -> Result<T, String> {
    T::parse(text).map_err(|_| format!("the {id} cannot be read"))
}

fn too_many_exits(census: &Census) -> Option<Finding> {
    let text = "processes end so often that the cluster remembers less than 30 minutes of them, and may miss a crash loop";
    let finding = Severity::Unknown.finding("restarts", text).with_remedy(
        "See which service ends most often with pennon status, and let its workers run for longer.",
    );
    (census.exits_known_since_ms() > census.now_ms.saturating_sub(BASELINE_MS)).then_some(finding)
}
