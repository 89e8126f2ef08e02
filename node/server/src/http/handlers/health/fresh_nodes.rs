//! How a node or relay that lags tells its own fault from an outage of the whole cluster: it looks for a fresh node.
//!
//! It asks the public `/readyz` too, because the connections for replication may be exactly what is broken. The requests
//! run in the background, so a readiness probe never waits for them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, Method};
use pennon_client::admin::Admin;
use pennon_client::{Connecting, Connector, Endpoint, Io};
use pennon_cluster::net::{BoxFuture, Connect};
use pennon_evaluator::wire::HEADER_CLUSTER;
use pennon_raft_store::raft::MemberStatus;
use tokio::time::{Instant, sleep};

use super::lag::{self, Dismissals, Lag};
use crate::broken::Broken;
use crate::core::Core;
use crate::http::App;

/// Needs no token. The freshest node always passes it, so two nodes that lag cannot hide it from each other.
const PROBE_PATH: &str = "/readyz?for=stream";
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// A process begins to ask this long before it lags, so that it has the answers then.
const ASKS_AHEAD: Duration = Duration::from_millis(500);
/// The time between two rounds is this part of the proof's age: short while an election may end, and long in an outage.
const ROUNDS_PER_AGE: u32 = 10;
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(1);
/// In an outage every member asks, so a large cluster is asked in turns.
const PROBES_PER_ROUND: usize = 16;
/// Another node counts as fresh until its proof is this old. One lost response does not change readiness.
const FRESH_MAX: Duration = Duration::from_secs(4);
/// In an outage, the last proofs of the nodes differ by up to half a second. A smaller lead than this proves nothing.
const LEAD_MIN: Duration = Duration::from_secs(1);

/// After an election, one node is fresh a moment before the others. A lead that ends sooner than this is not a fault.
const LEAD_TIME_MIN: Duration = Duration::from_millis(300);

/// What another node said of itself.
struct Sighting {
    name: String,
    staleness: Duration,
}

type Probe = BoxFuture<'static, Option<Sighting>>;

/// The name of a node that is fresh and clearly ahead of this process, as of the latest look.
#[derive(Default)]
pub(crate) struct FreshNode(Mutex<Option<String>>);

impl FreshNode {
    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.lock().clone()
    }
}

/// What the probes have found. Times are on this process's monotonic clock.
#[derive(Default)]
struct Sightings {
    /// The freshest node, and the time of its proof.
    freshest: Option<(String, Duration)>,
    ahead_since: Option<Duration>,
}

impl Sightings {
    fn note(&mut self, sighting: Sighting, asked_at: Duration) {
        // It answered after it was asked, so its proof is no older than this.
        let Some(fresh_at) = asked_at.checked_sub(sighting.staleness) else {
            return;
        };
        let known = self.freshest.as_ref().map(|(_, known)| *known);
        if known < Some(fresh_at) {
            self.freshest = Some((sighting.name, fresh_at));
        }
    }

    /// The node that is ahead of a process whose own proof is of `own`.
    fn ahead_of(&mut self, own: Option<Duration>, now: Duration) -> Option<String> {
        let (name, fresh_at) = self.freshest.as_ref()?;
        let is_ahead = own.is_none_or(|own| own + LEAD_MIN <= *fresh_at);
        if !is_ahead || now >= *fresh_at + FRESH_MAX {
            self.ahead_since = None;
            return None;
        }
        let since = *self.ahead_since.get_or_insert(now);
        if now < since + LEAD_TIME_MIN {
            return None;
        }
        Some(name.clone())
    }
}

/// Looks among the other members while this node lags. Never returns.
pub(crate) async fn watch_members(app: Arc<App>, core: Arc<Core>, connect: Arc<dyn Connect>) {
    let connector: Arc<dyn Connector> = Arc::new(MemberConnector(connect));
    let probes = || {
        let mut probes = Vec::<Probe>::new();
        let members = core.raft.status().members;
        for member in members.into_iter().filter(|one| one.id != core.node()) {
            // The connector adds TLS where it is used.
            let url = format!("http://{}", member.member.api);
            // No client can use a member whose address is not valid in a URL either.
            if let Ok(node) = Admin::new([url], None, connector.clone()) {
                // Another cluster may have taken over a member's address.
                probes.push(Box::pin(ask(node, Some(core.cluster().to_string()))));
            }
            probes.push(Box::pin(ask_peer(core.clone(), member)));
        }
        probes
    };
    watch(&app, probes).await;
}

/// Looks among a relay's nodes while it lags. Never returns.
pub(crate) async fn watch_upstream(app: &App, nodes: Vec<Admin>) {
    // Its URLs define the cluster, whose id changes with a recovery.
    let probe = |node: &Admin| Box::pin(ask(node.clone(), None)) as Probe;
    watch(app, || nodes.iter().map(probe).collect()).await;
}

async fn watch(app: &App, probes: impl Fn() -> Vec<Probe>) {
    let mut dismissals = Dismissals::default();
    let mut sightings = Sightings::default();
    let mut open = FuturesUnordered::new();
    let mut next_round = Duration::ZERO;
    let mut asked = 0_usize;
    let mut looked_at = None;
    loop {
        tokio::select! {
            biased;
            Some((answer, asked_at)) = open.next() => {
                if let Some(sighting) = answer {
                    sightings.note(sighting, asked_at);
                }
            }
            () = sleep(LOOK_INTERVAL) => {}
        }
        let Some(plane) = app.plane() else {
            continue;
        };
        let now = plane.now();
        let previous_look = looked_at.replace(now).unwrap_or(now);
        let was_paused = lag::is_pause(now.saturating_sub(previous_look));
        let age = lag::age(plane);
        if age + ASKS_AHEAD >= lag::sound_age_max(app) && now >= next_round {
            next_round = now + ROUND_PAUSE_MAX.min(age / ROUNDS_PER_AGE);
            let mut round = probes();
            let first = asked.checked_rem(round.len()).unwrap_or(0);
            round.rotate_left(first);
            round.truncate(PROBES_PER_ROUND);
            asked = first + round.len();
            // A node that hangs must not hold up the next round.
            for probe in round {
                open.push(async move { (probe.await, now) });
            }
        }
        let fresher_node = sightings.ahead_of(plane.fresh_at(), now);
        app.fresh_node.lock().clone_from(&fresher_node);
        let lag = Lag {
            excess: lag::excess(app, plane),
            has_fresher_node: fresher_node.is_some(),
            is_at_fault: was_paused || lag::was_just_replaced(app),
            streams: plane.hub.streams(),
        };
        if lag.excess.is_none() {
            plane.hub.end_dismissals();
        }
        if dismissals.are_due(lag, now) && !Broken::KeepsClients.is(plane.broken) {
            plane.hub.dismiss();
        }
    }
}

async fn ask_peer(core: Arc<Core>, member: MemberStatus) -> Option<Sighting> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let status = core.membership.peers.status(&member, deadline).await?;
    Some(Sighting {
        name: member.member.name,
        staleness: Duration::from_millis(status.staleness_ms?),
    })
}

async fn ask(node: Admin, cluster: Option<String>) -> Option<Sighting> {
    let node = node.with_timeout(PROBE_TIMEOUT).with_attempts_max(1);
    let response = node.request(Method::GET, PROBE_PATH, HeaderMap::new(), None);
    // Failures are normal in an outage, and leave this process ready.
    let response = response
        .await
        .inspect_err(|why| tracing::debug!(%why, "a node is not ready or not reachable"))
        .ok()?;
    if cluster.is_some_and(|own| response.header(HEADER_CLUSTER) != Some(&own)) {
        return None;
    }
    Some(Sighting {
        name: response.node()?.to_owned(),
        staleness: response.staleness()?,
    })
}

/// Lets the admin client use the node's way to the members' API.
struct MemberConnector(Arc<dyn Connect>);

impl Connector for MemberConnector {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        let connecting = self.0.connect(endpoint.authority());
        Box::pin(async move { Ok(Box::new(connecting.await?) as Box<dyn Io>) })
    }
}
