//! Clusters of three voters below the feature level floor, which are upgraded together. In each, n3 lacks the last changes.

use std::fs;

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::process::Process;
use jepsen_like_tests::shim::{Calls, Control, Library, Moment};
use jepsen_like_tests::{binary, ports, until};
use serde_json::Value;

use super::common::unpack;
use super::{DEADLINE, Released};

const OF_0_1: &str = "51d35dc-three-nodes";
/// Every node of 0.7.0 held level 14.
pub(super) const HELD: &str = "50a34f4a-three-nodes";
const FLOOR: u64 = 15;
const ALL: [usize; 3] = [0, 1, 2];

pub(super) struct ThreeNodes {
    // The processes end before their directory is removed.
    nodes: Vec<Process>,
    addresses: Vec<String>,
    /// Its requests go to the first node that was started.
    pub(super) released: Released,
}

impl ThreeNodes {
    fn unpack(archive: &'static str) -> Self {
        let released = unpack(archive);
        let local = |port: u16| format!("127.0.0.1:{port}");
        let addresses = Vec::from_iter(ports::free(3).unwrap().into_iter().map(local));
        let peers = Vec::from_iter(ports::free(3).unwrap().into_iter().map(local));
        // Tests run side by side, so they cannot listen on the recorded addresses.
        let recorded = ALL.map(|at| format!("127.0.5.{}:7500", at + 1));
        let via = ALL.map(|at| format!("{}={}", recorded[at], peers[at]));
        let via = via.join(",");

        let mut nodes = Vec::new();
        for at in ALL {
            let name = format!("n{}", at + 1);
            let line = format!(
                "serve --name {name} --data {name} --listen {} --peer-listen {} --peer-advertise {} --peer-via {via}",
                addresses[at], peers[at], recorded[at]
            );
            let log = released.path(&format!("{name}.log"));
            let node = Process::new(binary::pennon().unwrap(), line.split(' '), log)
                .in_directory(released.dir.path())
                .with_environment(released.clock.iter().flat_map(Control::environment));
            nodes.push(node);
        }
        Self {
            nodes,
            addresses,
            released,
        }
    }

    /// It stays at the floor, where its policies and versions are as they were recorded.
    fn holding(mut self) -> Self {
        for node in &mut self.nodes {
            node.set_variable("PENNON_MAX_FEATURE_LEVEL", Some(FLOOR.to_string()));
        }
        self
    }

    pub(super) async fn open(archive: &'static str) -> Self {
        let mut cluster = Self::unpack(archive);
        cluster.start(&ALL).await;
        cluster.await_agreement(&ALL).await;
        cluster
    }

    /// Starts these nodes, and waits until the first one knows a leader.
    async fn start(&mut self, nodes: &[usize]) {
        for at in nodes {
            self.nodes[*at].start().unwrap();
        }
        self.released.address = self.addresses[nodes[0]].clone();
        let elected = until("a leader", DEADLINE, async || {
            let status = self.status(nodes[0]).await?;
            let mut members = status["members"].as_array().unwrap().iter();
            match members.any(|member| member["role"] == "leader") {
                true => Ok(()),
                false => Err(status.to_string()),
            }
        });
        elected.await.unwrap();
    }

    async fn status(&self, at: usize) -> Result<Value, String> {
        let token = format!("Bearer {}", self.released.text("token"));
        let call = Call::get("/v1/cluster").header("authorization", &token);
        match call.to(&self.addresses[at], DEADLINE).await {
            Ok(answer) if answer.status.is_success() => Ok(answer.json()),
            Ok(answer) => Err(answer.shown()),
            Err(why) => Err(format!("{why}\n{}", self.nodes[at].output())),
        }
    }

    /// Each of these nodes is at the floor or above, and all have the same version and digest.
    async fn check_agreement(&self, nodes: &[usize]) -> Result<(), String> {
        let mut states = Vec::new();
        for at in nodes {
            let status = self.status(*at).await?;
            if status["feature_level"].as_u64() < Some(FLOOR) {
                return Err(format!("below the floor: {status}"));
            }
            let own = super::since_0_3::find(&status["members"], "name", &format!("n{}", at + 1));
            assert!(own["digest"].is_string(), "{status}");
            states.push((own["applied"].clone(), own["digest"].clone()));
        }
        match states.iter().all(|state| *state == states[0]) {
            true => Ok(()),
            false => Err(format!("{states:?}")),
        }
    }

    async fn await_agreement(&self, nodes: &[usize]) {
        let agreed = until("one digest", DEADLINE, || self.check_agreement(nodes));
        agreed.await.unwrap();
    }

    /// Every node has the recorded objects, history and assignments.
    async fn assert_whole(&mut self) {
        self.await_agreement(&ALL).await;
        for address in &self.addresses {
            self.released.address = address.clone();
            self.released.replay("objects").await;
            self.released.replay("assignments").await;
        }
    }
}

#[tokio::test]
async fn they_agree_on_the_digest_and_have_every_change() {
    for archive in [OF_0_1, HELD] {
        let mut cluster = ThreeNodes::unpack(archive).holding();
        cluster.start(&ALL).await;
        cluster.assert_whole().await;
        cluster.released.assert_self_check_passes().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn they_have_every_change_without_their_history_databases() {
    for archive in [OF_0_1, HELD] {
        let mut cluster = ThreeNodes::unpack(archive).holding();
        for name in ["n1/state", "n2/state", "n3/state"] {
            fs::remove_dir_all(cluster.released.path(name)).unwrap();
        }
        cluster.start(&ALL).await;
        cluster.assert_whole().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_kill_switch_does_not_wait_for_a_member_that_is_down() {
    for archive in [OF_0_1, HELD] {
        for (running, down) in [([0, 1], 2), ([2, 0], 1), ([1, 2], 0)] {
            let mut cluster = ThreeNodes::unpack(archive);
            cluster.start(&running).await;
            let released = &cluster.released;
            released.run("flag disable split -e compat --reason Incident --timeout 5s");
            let switch = released.get("/v1/environments/compat/kill-switches/split");
            assert!(switch.await.to_string().contains("Incident"));
            cluster.await_agreement(&running).await;

            cluster.start(&[down]).await;
            cluster.await_agreement(&ALL).await;
            let policy = cluster
                .released
                .get("/v1/environments/compat/policies/split");
            assert_eq!(policy.await["value"]["enabled"], false);
        }
    }
}

/// Starts the nodes, and kills them all once one of them has made its n-th write to the log.
/// Returns whether that happened before the raise was complete.
async fn kill_at_write(cluster: &mut ThreeNodes, nth: u64, moment: Moment) -> bool {
    let library = Library::find(cluster.released.dir.path()).unwrap();
    let mut controls = Vec::new();
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        let data = cluster.released.path(&format!("n{}", at + 1));
        let control = Control::new(&library, &data, false).unwrap();
        // Not the next segment, which a node fills with zeros in hundreds of writes.
        let active = "0000000000000001.seg";
        control.kill_at(Calls::Write, nth, moment, active).unwrap();
        // This replaces the recorded clock, on which the data of 0.1.0 does not depend.
        for (name, value) in control.environment() {
            node.set_variable(name, Some(value.display().to_string()));
        }
        node.start().unwrap();
        controls.push(control);
    }
    let was_killed = until("a kill or the raise", DEADLINE, async || {
        if controls.iter().any(|one| one.counts().unwrap().kills > 0) {
            return Ok(true);
        }
        cluster.check_agreement(&ALL).await.map(|()| false)
    });
    let was_killed = was_killed.await.unwrap();
    for (node, control) in cluster.nodes.iter_mut().zip(controls) {
        // It fails for a node that has ended already.
        let _ = node.kill();
        control.disarm().unwrap();
    }
    was_killed
}

/// The kill moves one write further in each run, until the raise is complete before it.
#[tokio::test]
#[ignore = "slow"]
async fn a_kill_during_the_raise_loses_nothing() {
    for moment in [Moment::Half, Moment::After] {
        for nth in 1.. {
            assert!(nth < 40, "the raise needs only a few writes");
            let mut cluster = ThreeNodes::unpack(OF_0_1);
            let was_killed = kill_at_write(&mut cluster, nth, moment).await;
            cluster.start(&ALL).await;
            cluster.assert_whole().await;
            if !was_killed {
                // The leader's first entry and the raise are at least two writes.
                assert!(nth > 2, "only {} runs had a kill", nth - 1);
                break;
            }
        }
    }
}
