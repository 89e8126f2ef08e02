//! Plans of lasting faults (I16). In each episode, a majority of the voters stays sound and fully connected.

use std::collections::BTreeSet;
use std::time::Duration;

use jepsen_like_tests::checkers::kill_switch::bound_ms;
use pennon_raft_store::raft::RaftOptions;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::network::{Filter, Ports};
use super::swarm::{Fault, Parameters, Planned, Shape, Target};

/// The cluster forms, and the workloads create their objects.
const START_MS: u64 = 4_000;

/// How long an episode outlasts the checker's bound, to show that the leader stays.
const SETTLED_MS: u64 = 12_000;

/// When the leader fails or hands over in an episode of slow disks.
const LEADER_CHANGE_MS: u64 = 6_000;

/// How long the one slow sync of [`Disks::SlowOnce`] takes.
const SLOW_ONCE_MS: u64 = 3_000;

/// A write that takes longer than an episode to leave the leader, on a link that still carries the answers to reads.
pub(crate) const TRICKLE: Fault = Fault::Narrow {
    bytes_per_second: 60_000,
    ids: 40_000,
};

/// A time during which the same faults last.
#[derive(Clone, Debug)]
pub(crate) struct Episode {
    pub(crate) what: String,
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
    /// The time of each sync on the sound voters, or 0 for their usual time.
    pub(crate) sync_ms: u64,
    /// Whether the leader is not at fault, so that any election is wrong.
    pub(crate) keeps_leader: bool,
}

/// How long the syncs of the sound voters take, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Disks {
    Usual,
    AllSlow(u64),
    /// Those of one follower.
    OneSlow(u64),
    /// One sync is slow on all nodes, and the leader fails meanwhile.
    SlowOnce,
}

/// The faults of one episode.
pub(crate) struct Scenario {
    pub(crate) disks: Disks,
    pub(crate) leader: Option<Fault>,
    pub(crate) followers: Vec<Fault>,
}

impl Scenario {
    fn draw(random: &mut StdRng, nodes: usize) -> Scenario {
        let minority = (nodes - 1) / 2;
        if random.random_range(0..5) == 0 {
            let sync_ms = choose(random, &[130, 260, 350, 600, 1_000, 2_000]);
            let leader = match random.random_range(0..5) {
                0 => None,
                1 => Some(Fault::Kill),
                2 => Some(Fault::Transfer),
                _ => Some(node_fault(random)),
            };
            let disks = match random.random_range(0..4) {
                0 => Disks::OneSlow(sync_ms),
                1 => Disks::SlowOnce,
                _ => Disks::AllSlow(sync_ms),
            };
            return Scenario {
                disks,
                leader,
                followers: Vec::new(),
            };
        }
        let leader = match random.random_range(0..20) {
            0..3 => None,
            3 => Some(TRICKLE),
            _ => Some(node_fault(random)),
        };
        let followers = minority - usize::from(leader.is_some());
        Scenario {
            disks: Disks::Usual,
            leader,
            followers: (0..followers).map(|_| node_fault(random)).collect(),
        }
    }
}

fn choose<T: Clone>(random: &mut StdRng, from: &[T]) -> T {
    let chosen = from.choose(random);
    chosen.unwrap_or(&from[0]).clone()
}

/// What can be wrong with one node.
fn node_fault(random: &mut StdRng) -> Fault {
    let ports = choose(random, &[Ports::Peer, Ports::Peer, Ports::All, Ports::Api]);
    let sync_ms = choose(random, &[350, 2_000]);
    let faults = [
        Fault::Filter(Filter::Inbound(Ports::Peer)),
        Fault::Filter(Filter::Inbound(ports)),
        Fault::Filter(Filter::Outbound),
        Fault::Filter(Filter::LargePackets),
        Fault::Filter(Filter::LargePackets),
        Fault::Filter(Filter::Unanswered(ports)),
        Fault::SlowSync { sync_ms },
        Fault::FrozenVolume,
        Fault::FrozenVolume,
        Fault::Kill,
        Fault::Freeze,
        Fault::Partition(Shape::Apart),
    ];
    choose(random, &faults)
}

impl Parameters {
    /// The same cluster under lasting faults, one episode after another. None begins after `seconds`.
    #[must_use]
    pub fn with_lasting_faults(self) -> Parameters {
        let random = &mut StdRng::seed_from_u64(self.seed ^ 0x6c61_7374_696e_6700);
        let latest_ms = self.seconds * 1_000;
        let mut parameters = self.without_episodes();
        while parameters.seconds * 1_000 < latest_ms {
            let scenario = Scenario::draw(random, parameters.nodes);
            let first_follower = random.random_range(0..parameters.nodes);
            parameters.add_episode(scenario, first_follower);
        }
        parameters
    }

    /// The start of a plan. The guarantee is about the timeouts of a real node.
    pub(crate) fn without_episodes(self) -> Parameters {
        Parameters {
            seconds: START_MS / 1_000,
            raft: RaftOptions {
                snapshot_every: self.raft.snapshot_every,
                ..RaftOptions::default()
            },
            // Faults here outlast the time for which few events are held.
            exposures_held: pennon_events::exposures::HELD_DEFAULT,
            // The episodes bring writers of their own.
            clients: 2,
            evaluators: 1,
            pause: Duration::from_millis(200),
            kinds: BTreeSet::new(),
            written: Some(Vec::new()),
            ..self
        }
    }

    /// Extends the run by one episode. `first_follower` chooses the faulty followers.
    pub(crate) fn add_episode(&mut self, scenario: Scenario, first_follower: usize) {
        let start_ms = self.seconds * 1_000;
        let (sync_ms, fail_ms) = match scenario.disks {
            Disks::Usual => (0, start_ms),
            Disks::AllSlow(ms) | Disks::OneSlow(ms) => (ms, start_ms + LEADER_CHANGE_MS),
            Disks::SlowOnce => (0, start_ms + SLOW_ONCE_MS / 2),
        };
        let from_ms = match scenario.disks {
            // Until that sync has ended, no voter is sound.
            Disks::SlowOnce => fail_ms + SLOW_ONCE_MS,
            _ => fail_ms,
        };
        if matches!(scenario.disks, Disks::SlowOnce) {
            // A purge would add slow syncs of its own.
            self.raft.snapshot_every = RaftOptions::default().snapshot_every;
        }
        let until_ms = from_ms + bound_ms(sync_ms) + SETTLED_MS;
        self.episodes.push(Episode {
            what: format!(
                "{:?} disks, {:?} of the leader and {:?} of followers",
                scenario.disks, scenario.leader, scenario.followers
            ),
            from_ms,
            until_ms,
            sync_ms,
            keeps_leader: scenario.leader.is_none(),
        });

        let mut faults = Vec::new();
        let slow = |sync_ms| Fault::SlowSync { sync_ms };
        match scenario.disks {
            Disks::Usual => {}
            Disks::AllSlow(ms) => faults.push((start_ms..until_ms, Target::All, slow(ms))),
            Disks::OneSlow(ms) => {
                let target = Target::Follower(first_follower);
                faults.push((start_ms..until_ms, target, slow(ms)));
            }
            Disks::SlowOnce => faults.push((start_ms..fail_ms, Target::All, slow(SLOW_ONCE_MS))),
        }
        // Followers come first, because they are found by the leader, which its own fault may end.
        for (number, fault) in (first_follower..).zip(scenario.followers) {
            faults.push((fail_ms..until_ms, Target::Follower(number), fault));
        }
        if let Some(fault) = scenario.leader {
            faults.push((fail_ms..until_ms, Target::Leader, fault));
        }
        let plan = self.written.get_or_insert_default();
        for (during, target, fault) in faults {
            if matches!(fault, Fault::SlowSync { sync_ms: 1_000.. }) {
                // Each new segment takes several syncs. With a thousandth of the real size, the workload alone would
                // exceed what the log can take, and the disk would still be busy long after the fault.
                self.segment_bytes = self.segment_bytes.max(1 << 20);
            }
            plan.push(Planned {
                number: plan.len(),
                at_ms: during.start,
                for_ms: during.end - during.start,
                target,
                fault,
            });
        }
        // The next episode may need the nodes that were faulty, so they get a moment to finish a sync and to catch up.
        self.seconds = (until_ms + 2 * sync_ms).div_ceil(1_000) + 4;
    }
}
