//! How a stale node or relay tells its own fault from an outage of the whole cluster: it looks for a fresh node.
//!
//! It asks the public `/readyz`, because the connections for replication may be exactly what is broken. The requests
//! run in the background, so a readiness probe never waits for them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use http::{HeaderMap, Method};
use pennon_client::admin::Admin;
use pennon_client::{Connecting, Connector, Endpoint, Io};
use pennon_cluster::net::Connect;
use pennon_evaluator::wire::HEADER_CLUSTER;
use tokio::time::{Instant, sleep};

use super::stale;
use crate::core::Core;
use crate::http::App;

/// Needs no token, and depends only on that node's own freshness, so two stale nodes cannot affect each other.
const PROBE_PATH: &str = "/readyz?for=stream";
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// In an outage every member asks, so a large cluster is asked in turns.
const NODES_PER_ROUND: usize = 8;
/// Longer than two rounds, so that one lost response does not change readiness.
const SIGHTING_MAX: Duration = Duration::from_secs(7);
/// In an outage, nodes turn stale at slightly different times. A smaller lead than this proves nothing.
const LEAD_MIN: Duration = Duration::from_secs(3);

/// The last node that was found fresh while this process was stale.
#[derive(Default)]
pub(crate) struct FreshNode(Mutex<Option<(String, Instant)>>);

impl FreshNode {
    /// Its name, if it was found lately.
    pub(crate) fn name(&self) -> Option<String> {
        let sighting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, at) = sighting.as_ref()?;
        (at.elapsed() < SIGHTING_MAX).then(|| name.clone())
    }

    fn note(&self, name: String) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((name, Instant::now()));
    }
}

/// Looks among the other members while this node is stale. Never returns.
pub(crate) async fn watch_members(app: Arc<App>, core: Arc<Core>, connect: Arc<dyn Connect>) {
    let connector: Arc<dyn Connector> = Arc::new(MemberConnector(connect));
    let members = || {
        let members = core.raft.status().members;
        let others = members.iter().filter(|one| one.id != core.node());
        // The connector adds TLS where it is used.
        let urls = others.map(|one| format!("http://{}", one.member.api));
        // No client can use a member whose address is not valid in a URL either.
        let clients = urls.filter_map(|url| Admin::new([url], None, connector.clone()).ok());
        clients.collect()
    };
    // Another cluster may have taken over a member's address.
    watch(&app, members, Some(core.cluster().to_string())).await;
}

/// Looks among a relay's nodes while it is stale. Never returns.
pub(crate) async fn watch_upstream(app: &App, nodes: Vec<Admin>) {
    // Its URLs define the cluster, whose id changes with a recovery.
    watch(app, || nodes.clone(), None).await;
}

async fn watch(app: &App, nodes: impl Fn() -> Vec<Admin>, cluster: Option<String>) {
    let mut asked = 0_usize;
    loop {
        sleep(ROUND_PAUSE).await;
        let Some(plane) = app.plane() else {
            continue;
        };
        if stale(plane, plane.fresh_at(), &plane.view()).is_none() {
            continue;
        }
        let mut nodes = nodes();
        let first = asked.checked_rem(nodes.len()).unwrap_or(0);
        nodes.rotate_left(first);
        nodes.truncate(NODES_PER_ROUND);
        asked = first + nodes.len();
        let own_staleness = plane.staleness();
        let probes = nodes.into_iter().map(|node| async {
            if let Some(name) = ask(node, own_staleness, cluster.as_deref()).await {
                app.fresh_node.note(name);
            }
        });
        join_all(probes).await;
    }
}

/// The node's name, if it is fresh and clearly ahead of this process.
async fn ask(
    node: Admin,
    own_staleness: Option<Duration>,
    cluster: Option<&str>,
) -> Option<String> {
    let node = node.with_timeout(PROBE_TIMEOUT).with_attempts_max(1);
    let response = node.request(Method::GET, PROBE_PATH, HeaderMap::new(), None);
    // Failures are normal in an outage, and leave this process ready.
    let response = response
        .await
        .inspect_err(|why| tracing::debug!(%why, "a node is not ready or not reachable"))
        .ok()?;
    if cluster.is_some_and(|own| response.header(HEADER_CLUSTER) != Some(own)) {
        return None;
    }
    let staleness = response.staleness()?;
    if own_staleness.is_some_and(|own| own < staleness.saturating_add(LEAD_MIN)) {
        return None;
    }
    Some(response.node()?.to_owned())
}

/// Lets the admin client use the node's way to the members' API.
struct MemberConnector(Arc<dyn Connect>);

impl Connector for MemberConnector {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        let connecting = self.0.connect(endpoint.authority());
        Box::pin(async move { Ok(Box::new(connecting.await?) as Box<dyn Io>) })
    }
}
