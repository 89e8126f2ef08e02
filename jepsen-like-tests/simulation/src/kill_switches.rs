//! The workload of [episodes](super::episodes): kill switches, beside small and large writes through every node.

use std::sync::Arc;
use std::time::Duration;

use jepsen_like_tests::Result;
use jepsen_like_tests::history::{KillSwitchSent, LastingFault};
use jepsen_like_tests::http1::{Call, Dial};
use jepsen_like_tests::workloads::kill_switches::{ENVIRONMENT, Record, Responder};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep;

use super::cluster::addresses;
use super::episodes::Episode;
use super::host::{Clocks, Host};
use super::network::Wires;
use super::swarm::Parameters;
use super::universe::{Power, Universe};

const WRITE_PAUSE_MS: std::ops::Range<u64> = 50..500;
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);
/// One write in so many needs several packets.
const LARGE_EVERY: u32 = 12;
const LARGE_IDS: usize = 150;
const NANOSECONDS_PER_MS: u64 = 1_000_000;

/// The machine that sends these requests.
pub(crate) struct KillSwitches {
    pub(crate) host: Host,
    universe: Universe,
    record: Record,
}

impl KillSwitches {
    pub(crate) fn new(universe: &Universe, seed: u64) -> KillSwitches {
        KillSwitches {
            host: Host::new(universe, "responder", seed),
            universe: universe.clone(),
            record: Record::default(),
        }
    }

    pub(crate) fn start(&mut self, parameters: &Parameters) -> Result<()> {
        let universe = self.universe.clone();
        let responder = Responder {
            addresses: addresses(parameters.nodes),
            connector: Arc::new(Wires {
                universe: universe.clone(),
                machine: self.host.machine,
            }),
            token: None,
            seed: self.host.roll(),
            now: Arc::new(move || universe.lock().now_ms * NANOSECONDS_PER_MS),
            record: self.record.clone(),
        };
        self.host.start(|clocks| async move {
            // Without kill switches, the checker's verdict is "unknown", which fails the seed.
            if let Err(why) = work(responder, clocks).await {
                tracing::error!(%why, "the kill switches have stopped");
            }
        })
    }

    pub(crate) fn stop(&mut self) {
        self.host.end(Power::NoProcess);
    }

    /// What was seen during an episode, given the times of all elections.
    pub(crate) fn seen_during(&self, episode: &Episode, elections_ms: &[u64]) -> LastingFault {
        let from = episode.from_ms * NANOSECONDS_PER_MS;
        let until = episode.until_ms * NANOSECONDS_PER_MS;
        let sent = self.record.all();
        let overlaps =
            |one: &&KillSwitchSent| one.sent < until && one.delivered.is_none_or(|at| at >= from);
        let elections = elections_ms.iter().map(|ms| ms * NANOSECONDS_PER_MS);
        LastingFault {
            what: episode.what.as_str().into(),
            from,
            until,
            sync_ms: episode.sync_ms,
            kill_switches: sent.iter().filter(overlaps).copied().collect(),
            elections: elections.filter(|at| (from..until).contains(at)).collect(),
        }
    }
}

async fn work(responder: Responder, clocks: Clocks) -> Result<()> {
    let preparing = responder.prepare(|builder| builder.clock(clocks.clone()));
    let applications = preparing.await?;
    for (node, address) in (0..).zip(&responder.addresses) {
        let dial = Dial::by(responder.connector.clone());
        let random = StdRng::seed_from_u64(responder.seed ^ node);
        tokio::spawn(write_through(dial, address.clone(), node, random));
    }
    responder.run(&applications).await
}

/// Keeps one node busy, whatever becomes of the writes.
async fn write_through(dial: Dial, address: String, node: u64, mut random: StdRng) {
    loop {
        let ids = match random.random_ratio(1, LARGE_EVERY) {
            true => LARGE_IDS,
            false => 1,
        };
        let ids = (0..ids).map(|_| format!("{:032x}", random.random::<u128>()));
        let segment = json!({"included": Vec::from_iter(ids)});
        let key = format!("through-{node}");
        let changes = json!([{"op": "put", "kind": "segment", "environment": ENVIRONMENT, "key": key, "value": segment}]);
        let call = Call::post("/v1/changes", &changes);
        let _ = call.over(&dial, &address, WRITE_WAIT_MAX).await;
        sleep(Duration::from_millis(random.random_range(WRITE_PAUSE_MS))).await;
    }
}
