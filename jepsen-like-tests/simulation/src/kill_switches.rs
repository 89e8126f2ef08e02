//! The workload of [episodes](super::episodes): kill switches to all URLs, beside small and large writes through every node.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jepsen_like_tests::history::{KillSwitchSent, LastingFault};
use jepsen_like_tests::http1::{Call, Dial};
use jepsen_like_tests::{Failure, Result};
use pennon_client::admin::Admin;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::addresses;
use super::episodes::Episode;
use super::host::Host;
use super::network::Wires;
use super::swarm::Parameters;
use super::universe::{Power, Universe};

const ENVIRONMENT: &str = "episodes";
/// The flags are disabled in turn, so that the next one is still enabled when writes stop.
const FLAGS: u64 = 4;
const KILL_SWITCH_PAUSE: Duration = Duration::from_millis(700);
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
    sent: Arc<Mutex<Vec<KillSwitchSent>>>,
}

impl KillSwitches {
    pub(crate) fn new(universe: &Universe, seed: u64) -> KillSwitches {
        KillSwitches {
            host: Host::new(universe, "responder", seed),
            universe: universe.clone(),
            sent: Arc::default(),
        }
    }

    pub(crate) fn start(&mut self, parameters: &Parameters) -> Result<()> {
        let sender = Sender {
            wires: Wires {
                universe: self.universe.clone(),
                machine: self.host.machine,
            },
            nodes: addresses(parameters.nodes),
            sent: self.sent.clone(),
            seed: self.host.roll(),
        };
        self.host.start(|_| sender.run())
    }

    pub(crate) fn stop(&mut self) {
        self.host.end(Power::NoProcess);
    }

    /// What was seen during an episode, given the times of all elections.
    pub(crate) fn seen_during(&self, episode: &Episode, elections_ms: &[u64]) -> LastingFault {
        let from = episode.from_ms * NANOSECONDS_PER_MS;
        let until = episode.until_ms * NANOSECONDS_PER_MS;
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let overlaps = |one: &&KillSwitchSent| {
            one.sent < until && one.acknowledged.is_none_or(|at| at >= from)
        };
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

#[derive(Clone)]
struct Sender {
    wires: Wires,
    nodes: Vec<String>,
    sent: Arc<Mutex<Vec<KillSwitchSent>>>,
    seed: u64,
}

fn flag_key(turn: u64) -> String {
    format!("switch-{}", turn % FLAGS)
}

impl Sender {
    async fn run(self) {
        let mut changes =
            vec![json!({"op": "put", "kind": "environment", "key": ENVIRONMENT, "value": {}})];
        for key in (0..FLAGS).map(flag_key) {
            let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
            let policy = json!({"enabled": true, "default": {"variant": "on"}});
            changes.push(json!({"op": "put", "kind": "flag", "key": key, "value": flag}));
            let mut put = json!({"op": "put", "kind": "policy", "key": key, "value": policy});
            put["environment"] = ENVIRONMENT.into();
            changes.push(put);
        }
        let changes = Value::Array(changes);
        while !self.post(0, &changes).await {
            sleep(Duration::from_millis(100)).await;
        }
        for node in 0..self.nodes.len() {
            tokio::spawn(self.clone().write_through(node));
        }
        self.send_kill_switches().await;
    }

    async fn post(&self, node: usize, changes: &Value) -> bool {
        let dial = Dial::by(Arc::new(self.wires.clone()));
        let call = Call::post("/v1/changes", changes);
        let answer = call.over(&dial, &self.nodes[node], WRITE_WAIT_MAX).await;
        answer.is_ok_and(|answer| answer.status.is_success())
    }

    /// Keeps one node busy, whatever becomes of the writes.
    async fn write_through(self, node: usize) {
        let mut random = StdRng::seed_from_u64(self.seed ^ node as u64);
        loop {
            let ids = match random.random_ratio(1, LARGE_EVERY) {
                true => LARGE_IDS,
                false => 1,
            };
            let ids = (0..ids).map(|_| format!("{:032x}", random.random::<u128>()));
            let segment = json!({"included": Vec::from_iter(ids)});
            let key = format!("through-{node}");
            let changes = json!([{"op": "put", "kind": "segment", "environment": ENVIRONMENT, "key": key, "value": segment}]);
            self.post(node, &changes).await;
            sleep(Duration::from_millis(random.random_range(WRITE_PAUSE_MS))).await;
        }
    }

    /// A new client for each request, as the CLI has: it knows nothing of which nodes work.
    fn admin(&self, random: &mut StdRng) -> Result<Admin> {
        let urls = self.nodes.iter().map(|node| format!("http://{node}"));
        let admin = Admin::new(urls, None, Arc::new(self.wires.clone()));
        Ok(admin.map_err(Failure::new)?.with_seed(random.random()))
    }

    async fn send_kill_switches(&self) {
        let mut random = StdRng::seed_from_u64(!self.seed);
        let now = || self.wires.universe.lock().now_ms * NANOSECONDS_PER_MS;
        let record = || self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        for flag in (0..).map(flag_key) {
            let sent = now();
            record().push(KillSwitchSent {
                sent,
                acknowledged: None,
            });
            // With slow disks, the bound is longer than the client's timeout.
            let admin = loop {
                if let Ok(admin) = self.admin(&mut random)
                    && admin.disable(ENVIRONMENT, &flag).await.is_ok()
                {
                    break admin;
                }
                sleep(Duration::from_millis(100)).await;
            };
            let acknowledged = Some(now());
            if let Some(last) = record().last_mut() {
                last.acknowledged = acknowledged;
            }
            // An enable that fails only makes a later kill switch of this flag cheaper.
            tokio::spawn(async move { drop(admin.enable(ENVIRONMENT, &flag).await) });
            sleep(KILL_SWITCH_PAUSE).await;
        }
    }
}
