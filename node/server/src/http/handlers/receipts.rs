//! Receipts and status (D6): clients say what they have applied, writers wait for it, people ask
//! who has what.
//!
//! What must hold: waiting never undoes a write, and an answer that is not complete says so and
//! names who is missing; a list of names is bounded, with their number beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use pennon_client::api;
use pennon_editing::present::partial_kill_switches;
use pennon_editing::stored;
use pennon_evaluator::Fault;
use pennon_evaluator::{EnvironmentKey, Subject, Version, json_kind};
use pennon_fleet::protocol::clients::ClientReport;
use pennon_fleet::roster::ClientState;
use pennon_fleet::streams::delivery::{Findings, Lag, Laggard, NodePart, environments_of};
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::plan::WRITES_MAX;
use serde_json::Value;
use tokio::time::Instant;

use super::objects::time;
use super::stream::{self, CLIENT_LEN_MAX};
use super::{clients, exposures, roster, settlement};
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};
use crate::http::framework::route::WAIT_MAX;

/// Laggards named in one answer at most.
const NAMED_MAX: usize = 1_000;
const REMOTE_SERVICES_MAX: usize = 100;

/// How long who looks waits for clients to say what they have. They tell of a change by themselves
/// only within a heartbeat, so that they do not all do so at once.
pub(super) const LOOK_TIME: Duration = Duration::from_millis(500);

/// How long a receipt waits for this node to have its version.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// Versions told apart in a status at most.
const VERSIONS_MAX: usize = 20;

/// What a write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ack {
    /// It is durable on a majority: what every write waits for.
    Committed,
    /// Every node that answers has applied it.
    Applied,
    /// Every connected client has acknowledged it, and none that is reconnecting can be `FRESH` without it.
    Delivered,
    /// Every streaming client has it, has said goodbye or can no longer be `FRESH`.
    Settled,
}

/// The words for it.
pub(crate) const ACKS: [&str; 4] = ["committed", "applied", "delivered", "settled"];

/// What the caller wants to wait for.
pub(crate) fn ack(call: &Call) -> Ack {
    match call.param("ack") {
        Some("applied") => Ack::Applied,
        Some("delivered") => Ack::Delivered,
        Some("settled") => Ack::Settled,
        _ => Ack::Committed,
    }
}

/// Waits for what the caller asked to wait for; nothing when that is only the commit.
pub(crate) async fn waited(
    core: &Core,
    ack: Ack,
    written: &[ObjectId],
    version: Version,
    within: Duration,
) -> Option<api::WriteDelivery> {
    match ack {
        Ack::Committed => None,
        Ack::Applied => {
            let nodes = core.applied_everywhere(version, within).await;
            let complete = nodes.iter().all(|node| node.applied);
            Some(build!(api::WriteDelivery {
                r#for: "applied".into(),
                complete,
                delivery: build!(api::Delivery {
                    nodes: shown_nodes(&nodes)
                })
            }))
        }
        Ack::Delivered | Ack::Settled => {
            let collect = |within| core.tracker.delivery_of(written, version, within);
            let (found, complete) = collected(core, ack, within, collect).await;
            let environments = environments_of(&core.view(), written);
            Some(build!(api::WriteDelivery {
                r#for: waited_for(ack).into(),
                complete,
                delivery: shown(core, &environments, found, version).await
            }))
        }
    }
}

/// Waits for clients. Returns their receipts, and whether the wait succeeded.
async fn collected<F: Future<Output = Findings>>(
    core: &Core,
    ack: Ack,
    within: Duration,
    collect: impl Fn(Duration) -> F,
) -> (Findings, bool) {
    // Boxed, so that the future of an ordinary write is small.
    match ack {
        Ack::Settled => Box::pin(settlement::settled(core, within, collect)).await,
        Ack::Delivered => Box::pin(settlement::delivered(core, within, collect)).await,
        Ack::Committed | Ack::Applied => {
            let found = collect(within).await;
            let complete = found.is_complete();
            (found, complete)
        }
    }
}

/// What [`collected`] waits for.
fn waited_for(ack: Ack) -> &'static str {
    match ack {
        Ack::Settled => "settled",
        _ => "delivered",
    }
}

/// Takes a receipt.
pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let environment = call.environment()?;
    let (client, version) =
        receipt(&json::parse(&call.body)?).map_err(|faults| Problem::faults(&faults))?;
    let plane = call.plane()?;
    let mut view = plane.view();
    if view.compiled(&environment).is_none() {
        let object = ObjectId::environment_object(environment.shared());
        return Err(Problem::missing(&object));
    }
    if clients::is_on_demand(&call) {
        return Ok(Answer::empty(StatusCode::NO_CONTENT));
    }
    let client = stream::client_key(&call, &client)?;
    if version > view.version() {
        // A load balancer may bring it to a node that lags. A client repeats a receipt only if it is refused.
        let wait = match plane.hub.is_dismissing() {
            true => Duration::ZERO,
            false => CATCH_UP_MAX,
        };
        view = plane
            .confirmed(wait)
            .await
            .map_err(|why| Problem::read(&why))?;
    }
    // Nobody has what the cluster does not have.
    let version = version.min(view.version());
    plane
        .hub
        .receipts()
        .acknowledge_on(None, &environment, &client, version, plane.now());
    plane.sessions.acknowledge(&environment, &client, version);
    stream::note_needs_upgrade(&call, &client)?;
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// Reads `{client, version}`.
fn receipt(body: &Value) -> Result<(String, Version), Vec<Fault>> {
    let Some(fields) = body.as_object() else {
        let message = format!(
            "must be an object {{client, version}}, not {}",
            json_kind(body)
        );
        return Err(vec![Fault::new("", message)]);
    };
    let mut faults = Vec::new();
    let unknown = fields
        .keys()
        .filter(|name| !["client", "version"].contains(&name.as_str()));
    faults.extend(unknown.map(|name| {
        Fault::new(
            format!("/{name}"),
            "unknown field; allowed: client, version",
        )
    }));
    let client = fields.get("client").and_then(Value::as_str);
    let client = client.filter(|client| (1..=CLIENT_LEN_MAX).contains(&client.len()));
    if client.is_none() {
        let message = format!("must be a string of 1 to {CLIENT_LEN_MAX} bytes");
        faults.push(Fault::new("/client", message));
    }
    let version = fields.get("version").and_then(Value::as_u64);
    let version = version.and_then(Version::new);
    if version.is_none() {
        faults.push(Fault::new(
            "/version",
            "must be a version: an integer below 2^53",
        ));
    }
    match (client, version) {
        (Some(client), Some(version)) if faults.is_empty() => Ok((client.to_owned(), version)),
        _ => Err(faults),
    }
}

/// What a request for receipts asks.
struct ReceiptsQuery {
    ack: Ack,
    version: Option<Version>,
    deadline: Instant,
}

impl ReceiptsQuery {
    fn of(call: &Call) -> Result<Self, Problem> {
        let ack = ack(call);
        let default = match ack {
            Ack::Settled => WAIT_MAX,
            _ => LOOK_TIME,
        };
        Ok(Self {
            ack,
            version: call.version("version")?,
            deadline: Instant::now() + call.time_limit("wait", default, WAIT_MAX)?,
        })
    }

    /// A node that lags would take an earlier change for the last one, and find that settled.
    fn consistency(&self) -> Consistency {
        match (self.ack, self.version) {
            (Ack::Settled, None) => Consistency::Linearizable,
            _ => Consistency::Stale,
        }
    }

    /// Waits for the clients of some environments. Also returns whether the wait succeeded.
    async fn wait(
        &self,
        core: &Core,
        scope: &[EnvironmentKey],
        version: Version,
    ) -> (api::Delivery, bool) {
        let within = self.deadline.saturating_duration_since(Instant::now());
        let collect = |within| core.tracker.delivery(scope, version, within);
        let (found, complete) = collected(core, self.ack, within, collect).await;
        (shown(core, scope, found, version).await, complete)
    }
}

/// Says who has a version.
pub(crate) async fn get(call: Call) -> Result<Answer, Problem> {
    let query = ReceiptsQuery::of(&call)?;
    // The environment may be as new as the write.
    let since = query.version.filter(|_| query.ack == Ack::Settled);
    let read = read::environment(&call, query.consistency(), since).await?;
    let compiled = read.view.compiled(&read.key);
    let newest = compiled.map_or(Version::ZERO, |compiled| compiled.changed_at());
    let version = query.version.unwrap_or(newest);
    let scope = std::slice::from_ref(&read.key);
    let (delivery, complete) = query.wait(call.core()?, scope, version).await;
    let body = build!(api::Receipts {
        environment: read.key.to_string(),
        version,
        r#for: call.param("ack").map(Into::into),
        complete,
        delivery
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// Says who has a version, in all environments that the caller may see.
pub(crate) async fn get_all(call: Call) -> Result<Answer, Problem> {
    let query = ReceiptsQuery::of(&call)?;
    let read = read::global_at(&call, query.consistency(), query.version).await?;
    let version = query.version.unwrap_or(read.view.version());
    let core = call.core()?;
    // The clients of an environment that this version deleted keep their state.
    let before = version.checked_add(1);
    let lines = core.consult(move |changes| changes.lines(None, before, WRITES_MAX));
    let lines = lines.await.map_err(|why| Problem::unread(&why))?;
    let changes = lines.into_iter().map(|line| line.change);
    let written = changes.filter(|change| change.version == version);
    let written = Vec::from_iter(written.map(|change| change.object));
    let mut scope = BTreeSet::from_iter(environments_of(&read.view, &written));
    scope.extend(read.view.environments().cloned());
    scope.retain(|key| {
        call.caller
            .may_see(&ObjectId::environment_object(key.shared()))
    });
    let (delivery, complete) = query.wait(core, &Vec::from_iter(scope), version).await;
    let body = build!(api::WriteDelivery {
        r#for: waited_for(query.ack).into(),
        complete,
        delivery
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// Says how an environment is: what is served, and to whom.
pub(crate) async fn status(call: Call) -> Result<Answer, Problem> {
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let compiled = read.view.compiled(&read.key);
    let changed_at = compiled.map_or(Version::ZERO, |compiled| compiled.changed_at());
    let core = call.core()?;
    let delivery = look(core, &read.key, changed_at).await;
    let digest = compiled.map(|compiled| compiled.digest());
    let here = core.hub().receipts().report(&read.key, core.now());
    let body = build!(api::EnvironmentStatus {
        delivery,
        environment: read.key.to_string(),
        version: read.decided.version,
        changed_at,
        digest: digest.unwrap_or_default().to_string(),
        staleness_bound_ms: Some(read.environment.staleness_bound().as_millis() as u64),
        here: build!(api::LocalClients {
            node: core.name().into(),
            versions: by_version(&here.clients)
        })
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// Says how a flag is: when it last changed, and who has that.
pub(crate) async fn flag_status(call: Call) -> Result<Answer, Problem> {
    let flag = call.flag()?;
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let core = call.core()?;
    let snapshot = core.snapshot(&read.view, &read.key);
    let found = snapshot
        .as_ref()
        .map(|snapshot| snapshot.evaluate(flag.as_str(), &Subject::default()))
        .filter(|found| found.flag_known());
    let policy = ObjectId::policy(read.key.clone(), flag.shared());
    let Some(found) = found else {
        return Err(Problem::missing(&policy).decided(read.decided));
    };
    let (enabled, version) = (found.enabled, found.config_version);
    let delivery = look(core, &read.key, version).await;
    let body = build!(api::FlagStatus {
        delivery,
        flag: flag.to_string(),
        environment: read.key.to_string(),
        enabled,
        off_for: partial_kill_switches::exceptions(&read.view, &policy),
        config_version: version,
        exposures: exposures::of_flag(core, &read.key, &flag),
        last_change: last_change(core, &policy).await?
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// The newest change of a policy, of what lies over it or of its flag; `null` when the history has none of them any more.
async fn last_change(core: &Core, policy: &ObjectId) -> Result<Option<api::LastChange>, Problem> {
    let mut newest: Option<Change> = None;
    for kind in [
        Kind::Overlay,
        Kind::PartialKillSwitch,
        Kind::Policy,
        Kind::Flag,
    ] {
        let object = policy.sibling(kind);
        let found = core.history(&object, None, 1).await;
        let found = found.map_err(|why| Problem::unread(&why))?;
        let found = found.into_iter().next();
        newest = newest
            .into_iter()
            .chain(found)
            .max_by_key(|change| change.version);
    }
    Ok(newest.as_ref().map(shown_change))
}

pub(super) fn shown_change(change: &Change) -> api::LastChange {
    api::LastChange {
        kind: stored::shown_as(&change.object).kind().as_str().into(),
        version: change.version,
        updated_at: time(change.time_ms),
        updated_by: change.origin.actor.to_string(),
        reason: change.origin.reason.as_deref().map(Into::into),
    }
}

/// How many clients that are connected have which version, from newest.
fn by_version(clients: &[ClientReport]) -> Vec<api::VersionCount> {
    let mut counts: BTreeMap<Version, usize> = BTreeMap::new();
    for known in clients.iter().filter(|known| known.connected) {
        *counts.entry(known.version).or_default() += 1;
    }
    let newest = counts.into_iter().rev().take(VERSIONS_MAX);
    newest
        .map(|(version, evaluators)| {
            build!(api::VersionCount {
                version,
                evaluators
            })
        })
        .collect()
}

pub(super) async fn look(
    core: &Core,
    environment: &EnvironmentKey,
    version: Version,
) -> api::Delivery {
    let scope = std::slice::from_ref(environment);
    let found = core.tracker.delivery(scope, version, LOOK_TIME).await;
    shown(core, scope, found, version).await
}

/// A delivery as it is shown.
async fn shown(
    core: &Core,
    environments: &[EnvironmentKey],
    mut found: Findings,
    version: Version,
) -> api::Delivery {
    let view = core.view();
    let mut census = core.roster.read_after(&found.tallied).await;
    // A node that passed the write on may not even know the environments yet.
    census.is_incomplete |= view.version() < version;
    let absences = found.absences(&census, environments, version);
    let to_all = found.is_to_all(&absences);
    let have_it = || {
        census
            .clients()
            .filter(|one| one.version >= version && environments.contains(one.environment()))
    };
    let polled = have_it().filter(|one| one.state == ClientState::Polling);
    let relays = have_it().filter(|one| one.is_relay && one.state.is_live());
    let relays = BTreeSet::from_iter(relays.map(|one| one.session.run));
    let remote = census
        .clients()
        .filter(|one| one.state == ClientState::Remote && environments.contains(one.environment()));
    let remote = BTreeSet::from_iter(remote.map(|one| one.service().into_owned()));
    let remote = Vec::from_iter(remote.into_iter().take(REMOTE_SERVICES_MAX));
    let mut absent = absences.counts;
    for client in absences.clients.into_iter().take(NAMED_MAX) {
        let mut status = roster::shown(&view, client, version);
        status.state = client.state.min(ClientState::OutOfContact).as_str().into();
        absent.clients.push(status);
    }
    let delivery = found.delivery;
    let named = delivery.laggards.iter().take(NAMED_MAX);
    // A relay names only some of its laggards.
    let connected = delivery
        .laggards
        .iter()
        .filter(|one| one.lag == Lag::Connected)
        .count();
    let unlisted = delivery
        .connected
        .saturating_sub(delivery.acknowledged + connected);
    let mut nodes = shown_nodes(&delivery.nodes);
    for (shown, node) in nodes.iter_mut().zip(&delivery.nodes) {
        shown.doubt = Some(Duration::from_millis(node.untracked_ms));
    }
    build!(api::Delivery {
        connected: Some(delivery.connected as u64),
        acknowledged: Some(delivery.acknowledged as u64),
        unnamed: Some(delivery.unnamed),
        laggards: Some(named.map(|one| shown_laggard(one, version)).collect()),
        laggards_total: Some((delivery.laggards.len() + unlisted) as u64),
        nodes,
        polled: Some(polled.count() as u64).filter(|count| *count > 0),
        relays: Some(relays.len() as u64).filter(|count| *count > 0),
        remote_services: (!remote.is_empty()).then_some(remote),
        to_all: Some(to_all),
        settled_in_ms: Some(delivery.settled_ms),
        absent: Some(absent).filter(|absent| *absent != Default::default())
    })
}

fn shown_laggard(laggard: &Laggard, version: Version) -> api::Laggard {
    let needs_upgrade = laggard.lag == Lag::Connected && laggard.version >= version;
    api::Laggard {
        id: laggard.id.clone(),
        environment: laggard.environment.to_string(),
        node: laggard.node.clone(),
        version: laggard.version,
        last_seen: laggard.seen_ms.map(Duration::from_millis),
        state: if needs_upgrade {
            "needs-upgrade"
        } else {
            laggard.lag.as_str()
        }
        .to_owned()
        .into(),
        fresh_for: Some(Duration::from_millis(laggard.fresh_ms)),
    }
}

fn shown_nodes(nodes: &[NodePart]) -> Vec<api::NodePart> {
    let shown = |node: &NodePart| api::NodePart {
        name: node.name.clone(),
        answers: node.answers,
        applied: node.applied,
        connected: node.connected as u64,
        doubt: None,
    };
    nodes.iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_receipt_is_read_and_every_fault_in_it_named() {
        let read = receipt(&json!({"client": "a", "version": 7})).unwrap();
        assert_eq!((read.0.as_str(), read.1.get()), ("a", 7));
        let pointers = |body: Value| -> Vec<String> {
            let faults = receipt(&body).unwrap_err();
            faults
                .into_iter()
                .map(|fault| fault.pointer.to_string())
                .collect()
        };
        assert_eq!(pointers(json!([])), [""]);
        assert_eq!(pointers(json!({})), ["/client", "/version"]);
        let long = "x".repeat(CLIENT_LEN_MAX + 1);
        assert_eq!(pointers(json!({"client": long, "version": 1})), ["/client"]);
        let wrong = json!({"client": "", "version": -1, "v": 2});
        assert_eq!(pointers(wrong), ["/v", "/client", "/version"]);
    }

    #[test]
    fn versions_are_counted_from_the_newest() {
        let known = |version, connected| ClientReport {
            key: pennon_fleet::protocol::clients::ClientKey::plain(""),
            has_ended: false,
            unreadable: Version::ZERO,
            version: Version::new(version).unwrap(),
            connected,
            seen_ms: 0,
        };
        let all = [
            known(7, true),
            known(9, true),
            known(7, true),
            known(8, false),
        ];
        let expected = [
            json!({"version": 9, "evaluators": 1}),
            json!({"version": 7, "evaluators": 2}),
        ];
        assert_eq!(json!(by_version(&all)), json!(expected));
    }
}
