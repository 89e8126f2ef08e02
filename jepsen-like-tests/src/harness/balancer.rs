//! A TCP load balancer in front of the nodes, set up as the manual says. It chooses a node for each connection.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_client::{Connecting, Connector, Endpoint};
use tokio::time::{Instant, sleep_until, timeout};

use crate::failure::{Failure, Result};
use crate::http1::{Call, Dial};

/// The one URL of its clients.
pub(crate) const URL: &str = "http://balancer";

/// The time between two health checks, and the longest wait for one, or for a connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Backend {
    endpoint: Endpoint,
    is_ready: AtomicBool,
}

/// It goes through the ready nodes in turn. All handles share the turn, so a client can be sent straight back.
pub(crate) struct Balancer {
    backends: Arc<[Backend]>,
    connector: Arc<dyn Connector>,
    turn: Arc<AtomicUsize>,
    /// The node for this handle's first connection.
    first: Mutex<Option<usize>>,
}

impl Balancer {
    /// All nodes count as ready until [`Self::check_health`] finds otherwise.
    ///
    /// # Errors
    /// When an address is invalid.
    pub(crate) fn new(addresses: &[String], connector: Arc<dyn Connector>) -> Result<Balancer> {
        let mut backends = Vec::new();
        for address in addresses {
            backends.push(Backend {
                endpoint: Endpoint::parse(&format!("http://{address}")).map_err(Failure::new)?,
                is_ready: AtomicBool::new(true),
            });
        }
        Ok(Balancer {
            backends: backends.into(),
            connector,
            turn: Arc::default(),
            first: Mutex::default(),
        })
    }

    /// A handle whose first connection goes to this node, if that is ready.
    #[must_use]
    pub(crate) fn starting_at(&self, node: usize) -> Balancer {
        Balancer {
            backends: self.backends.clone(),
            connector: self.connector.clone(),
            turn: self.turn.clone(),
            first: Mutex::new(Some(node)),
        }
    }

    fn next_turn(&self) -> usize {
        let mut first = self.first.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = || self.turn.fetch_add(1, Ordering::Relaxed);
        first.take().unwrap_or_else(shared)
    }

    /// Checks each node once a second. It never returns.
    pub(crate) async fn check_health(&self, dial: &Dial) {
        let check = async |backend: &Backend| loop {
            let next = Instant::now() + CHECK_INTERVAL;
            let call = Call::get("/readyz?for=ofrep");
            let answer = call.over(dial, backend.endpoint.authority(), CHECK_INTERVAL);
            let answer = timeout(CHECK_INTERVAL, answer).await;
            let is_ready = matches!(answer, Ok(Ok(answer)) if answer.status.is_success());
            backend.is_ready.store(is_ready, Ordering::Relaxed);
            sleep_until(next).await;
        };
        let _: Vec<()> = join_all(self.backends.iter().map(check)).await;
    }
}

impl Connector for Balancer {
    fn connect<'a>(&'a self, _: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            // One round, and one more turn for a first connection.
            for _ in 0..=self.backends.len() {
                let backend = &self.backends[self.next_turn() % self.backends.len()];
                if !backend.is_ready.load(Ordering::Relaxed) {
                    continue;
                }
                let connecting = self.connector.connect(&backend.endpoint);
                if let Ok(Ok(connection)) = timeout(CHECK_INTERVAL, connecting).await {
                    return Ok(connection);
                }
            }
            Err(io::ErrorKind::ConnectionReset.into())
        })
    }
}
