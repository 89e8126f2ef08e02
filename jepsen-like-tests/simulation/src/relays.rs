//! Relays between the cluster and some clients. Each has faults of its own, one at a time, beside those of the run.

use std::sync::Arc;

use jepsen_like_tests::{Failure, Result};
use pennon_client::admin::Admin;
use pennon_raft_store::disk::MemoryDisk;
use pennon_server::relay::{Relay, RelayOptions};
use pennon_server::server::{Extensions, Storage};
use tokio_util::sync::CancellationToken;

use super::cluster::{API, addresses};
use super::host::{Host, Still};
use super::network::Wires;
use super::swarm::Parameters;
use super::universe::{Power, Universe};

const FAULTS: [Fault; 5] = [
    Fault::Kill,
    Fault::Power,
    Fault::Stop,
    Fault::Freeze,
    Fault::Cut,
];
/// How long a fault, and the calm after it, last at most.
const STRETCH_MS: u64 = 8_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Power,
    Stop,
    Freeze,
    /// From the nodes, but not from its clients.
    Cut,
}

pub(crate) fn relay_address(at: usize) -> String {
    format!("r{at}:{API}")
}

pub(crate) struct SimRelay {
    pub(crate) host: Host,
    at: usize,
    nodes: usize,
    universe: Universe,
    disk: MemoryDisk,
    stop: CancellationToken,
    fault: Option<Fault>,
    /// When the fault ends, or the next begins.
    next_ms: u64,
}

impl SimRelay {
    pub(crate) fn all(universe: &Universe, parameters: &Parameters) -> Vec<SimRelay> {
        let relay = |at| SimRelay {
            host: Host::new(universe, &format!("r{at}"), parameters.seed),
            at,
            nodes: parameters.nodes,
            universe: universe.clone(),
            disk: MemoryDisk::new(),
            stop: CancellationToken::new(),
            // Its end starts the relay.
            fault: Some(Fault::Kill),
            next_ms: 0,
        };
        (0..parameters.relays()).map(relay).collect()
    }

    pub(crate) fn tick(&mut self, now_ms: u64) -> Result<()> {
        if now_ms >= self.next_ms {
            match self.fault {
                Some(_) => self.end_fault(now_ms)?,
                None => self.begin_fault(),
            }
            self.next_ms = now_ms + 1 + self.host.roll() % STRETCH_MS;
        }
        self.host.tick();
        Ok(())
    }

    pub(crate) fn heal(&mut self, now_ms: u64) -> Result<()> {
        self.next_ms = u64::MAX;
        self.end_fault(now_ms)
    }

    fn begin_fault(&mut self) {
        let fault = FAULTS[self.host.roll() as usize % FAULTS.len()];
        self.universe
            .note(format_args!("r{} has the fault {fault:?}", self.at));
        self.universe.count("faults of relays", 1);
        match fault {
            Fault::Kill => self.host.end(Power::NoProcess),
            Fault::Power => {
                self.host.end(Power::Off);
                self.disk = self.disk.crash_synced();
            }
            Fault::Stop => self.stop.cancel(),
            Fault::Freeze => self.host.stand_still(Still::Stopped),
            Fault::Cut => {
                let mut state = self.universe.lock();
                for (from, to) in self.links() {
                    state.net.link_mut(from, to).cuts += 1;
                }
            }
        }
        self.fault = Some(fault);
    }

    fn end_fault(&mut self, now_ms: u64) -> Result<()> {
        match self.fault.take() {
            Some(Fault::Kill | Fault::Power | Fault::Stop) => {
                self.host.end(Power::NoProcess);
                return self.start();
            }
            Some(Fault::Freeze) => self.host.go_on(),
            Some(Fault::Cut) => {
                let mut state = self.universe.lock();
                for (from, to) in self.links() {
                    let link = state.net.link_mut(from, to);
                    link.cuts -= 1;
                    if link.cuts == 0 {
                        state.net.resend(now_ms, from, to);
                    }
                }
            }
            None => {}
        }
        Ok(())
    }

    fn links(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let own = self.host.machine;
        (0..self.nodes).flat_map(move |node| [(own, node), (node, own)])
    }

    fn start(&mut self) -> Result<()> {
        let wires = Wires {
            universe: self.universe.clone(),
            machine: self.host.machine,
        };
        let node =
            |address| Admin::new([format!("http://{address}")], None, Arc::new(wires.clone()));
        let nodes: Result<Vec<_>, _> = addresses(self.nodes).into_iter().map(node).collect();
        let mut nodes = nodes.map_err(Failure::new)?;
        let seed = self.host.roll();
        nodes.rotate_left(seed as usize % self.nodes);
        self.stop = CancellationToken::new();
        let (name, disk, stop) = (
            format!("r{}", self.at),
            self.disk.clone(),
            self.stop.clone(),
        );
        self.host.start(|clocks| async move {
            let options = RelayOptions {
                name,
                nodes,
                token: None,
                storage: Storage::Memory(Arc::new(disk)),
                clock: Arc::new(clocks),
                seed,
                api: Box::new(wires.listen(API)),
                extensions: Extensions::default(),
            };
            #[expect(clippy::expect_used, reason = "a panic makes the run invalid")]
            let relay = Relay::start(options).await.expect("a relay starts");
            stop.cancelled().await;
            relay.shutdown().await;
        })
    }
}
