//! Sends the probes that choose an endpoint. The decisions are in `pennon_client_core::probes`.

use std::sync::Arc;

use pennon_client_core::probes::{self, ProbeResult, Probes};
use tokio::task::JoinSet;

use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::Connection;
use crate::platform::clock::Clock;

/// Returns the probes once they are done. The remaining ones are cancelled then, or when the future is dropped.
pub(super) async fn run(
    connector: Arc<dyn Connector>,
    endpoints: Arc<[Endpoint]>,
    mut probes: Probes,
    clock: Arc<dyn Clock>,
) -> Probes {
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
    probes
}

/// Returns none without a response. If that matters, the session's attempt fails too and reports why.
async fn probe(connector: Arc<dyn Connector>, endpoint: Endpoint) -> Option<ProbeResult> {
    let mut connection = Connection::open_here(&*connector, &endpoint).await.ok()?;
    let response = connection.send(&probes::request(), &endpoint).await.ok()?;
    Some(ProbeResult::of(response.status(), response.headers()))
}
