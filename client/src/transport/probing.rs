//! Sends the probes that choose the first endpoint. The decisions are in `pennon_client_core::probes`.

use std::sync::Arc;

use pennon_client_core::probes::{self, ProbeResult, Probes};
use tokio::task::JoinSet;

use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::Connection;
use crate::platform::clock::Clock;

/// Returns the endpoint to start at. The remaining probes are cancelled then, or when the future is dropped.
pub(super) async fn choose_endpoint(
    connector: Arc<dyn Connector>,
    endpoints: Arc<[Endpoint]>,
    first: usize,
    clock: Arc<dyn Clock>,
) -> usize {
    let mut probes = Probes::new(endpoints.len(), first, clock.now());
    let mut running = JoinSet::new();
    while !probes.are_done(clock.now()) {
        for index in probes.due(clock.now()) {
            let probe = probe(Arc::clone(&connector), endpoints[index].clone());
            running.spawn(async move { (index, probe.await.unwrap_or(ProbeResult::Failed)) });
        }
        let wait = probes.wake_at().saturating_sub(clock.now());
        tokio::select! {
            biased;
            Some(Ok((index, result))) = running.join_next() => probes.on_result(index, result, clock.now()),
            () = tokio::time::sleep(wait) => {}
        }
    }
    probes.best()
}

/// Returns none without a response. If that matters, the session's attempt fails too and reports why.
async fn probe(connector: Arc<dyn Connector>, endpoint: Endpoint) -> Option<ProbeResult> {
    let mut connection = Connection::open_here(&*connector, &endpoint).await.ok()?;
    let response = connection.send(&probes::request(), &endpoint).await.ok()?;
    Some(ProbeResult::of(response.status(), response.headers()))
}
