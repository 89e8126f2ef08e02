//! Everything that a seed decides, decided at once: sizes, times, which faults there are and when.
//!
//! Not every seed has every kind of fault, or bugs that one kind hides from another are never seen
//! (swarm testing). A plan of faults is a list that does not depend on what happens, so a run can be
//! repeated without some of them.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use pennon_events::exposures::HELD_DEFAULT;
use pennon_raft_store::raft::RaftOptions;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::control::Control;
use super::episodes::Episode;
use super::network::Filter;

/// Two clients send so many in half a minute, and in more than one. With few a period is soon over; with more
/// all members may be replaced within one.
const EXPOSURES_FEW: [u64; 2] = [800, 2_400];

/// A kind of fault, as people name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A process is killed; what it wrote stays.
    Kill,
    /// A machine loses power, now or in the middle of a write.
    Power,
    /// A node is told to stop.
    Stop,
    /// A process is stopped and goes on (SIGSTOP).
    Freeze,
    /// A machine is suspended: its timers stand still, the clock of ages does not.
    Suspend,
    /// Links between nodes are cut, in some shape.
    Partition,
    /// Links between clients and nodes are cut.
    Clients,
    /// Applications stand still: stopped or suspended.
    Applications,
    /// Connections are reset.
    Reset,
    /// Links are slow or lose packets.
    Quality,
    /// The time of day jumps.
    Day,
    /// A clock runs too fast or too slow.
    Rate,
    /// A disk is full.
    Full,
    /// A write or a sync fails.
    Disk,
    /// A node leaves the cluster, loses everything, and comes back as a new member.
    Members,
    /// All nodes are replaced in turn, each when the status is healthy.
    Rolling,
    /// A follower restarts from an older copy of its volume.
    Volume,
    /// A copy of a node's directory is started beside it.
    Copy,
    /// A node is killed, and restarts at another address.
    Address,
    /// The event files of a node are deleted.
    Events,
    /// Links between nodes have little bandwidth, beside a large write.
    Narrow,
    /// The run ends with slow links, a restart without a quorum, and a recovery whose old majority returns.
    WorstDay,
}

/// How many of [`Kind::ALL`] are common. The rest make a run quieter, or exclude others.
const COMMON_LEN: usize = 15;

/// The time without other faults before and after a [lone](Fault::is_lone) one, and how long that lasts.
const LONE_MS: u64 = 3_000;
/// More of them would leave a run little time for its other faults.
const LONE_MAX: usize = 2;

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 22] = [
        Kind::Kill,
        Kind::Power,
        Kind::Stop,
        Kind::Freeze,
        Kind::Suspend,
        Kind::Partition,
        Kind::Clients,
        Kind::Applications,
        Kind::Reset,
        Kind::Quality,
        Kind::Day,
        Kind::Rate,
        Kind::Full,
        Kind::Disk,
        Kind::Members,
        Kind::Rolling,
        Kind::Volume,
        Kind::Copy,
        Kind::Address,
        Kind::Events,
        Kind::Narrow,
        Kind::WorstDay,
    ];

    /// The word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::Power => "power",
            Kind::Stop => "stop",
            Kind::Freeze => "freeze",
            Kind::Suspend => "suspend",
            Kind::Partition => "partition",
            Kind::Clients => "clients",
            Kind::Applications => "applications",
            Kind::Reset => "reset",
            Kind::Quality => "quality",
            Kind::Day => "day",
            Kind::Rate => "rate",
            Kind::Full => "full",
            Kind::Disk => "disk",
            Kind::Members => "members",
            Kind::Rolling => "rolling",
            Kind::Volume => "volume",
            Kind::Copy => "copy",
            Kind::Address => "address",
            Kind::Events => "events",
            Kind::Narrow => "narrow",
            Kind::WorstDay => "worst-day",
        }
    }

    /// The kind of this name.
    pub fn named(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.as_str() == name)
    }
}

/// Whom a fault hits. Who leads is looked up when it begins.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Leader,
    /// A node that does not lead, by this number modulo their count.
    Follower(usize),
    /// Any node, by this number modulo their count.
    Node(usize),
    /// So many nodes, the leader first if the flag says so.
    Some {
        count: usize,
        from: usize,
        leader_first: bool,
    },
    All,
}

/// How links between nodes are cut.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    /// The targets from the rest, both ways.
    Apart,
    /// What the targets send to the rest.
    Sending,
    /// What the rest sends to the targets.
    Hearing,
    /// Two halves that only the first target still reaches.
    Bridge,
    /// Each node reaches its two neighbours only.
    Ring,
}

/// A fault.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Kill,
    /// Before so many disk operations from then, 0 for at once.
    Power {
        operations: u64,
    },
    Stop,
    Freeze,
    Suspend,
    Partition(Shape),
    Clients,
    Applications {
        suspended: bool,
    },
    Reset,
    Quality {
        delay_ms: (u64, u64),
        lost_permille: u32,
    },
    Day {
        jump_ms: i64,
    },
    Rate {
        ppm: u64,
    },
    Full {
        left: u64,
    },
    Disk {
        sync: bool,
        nth: u64,
    },
    /// One at a time; others that it hits are passed over.
    Replace {
        /// It still runs when it is taken out.
        alive: bool,
    },
    Rolling,
    Volume,
    Copy,
    Address,
    Events,
    Narrow {
        bytes_per_second: usize,
        ids: usize,
    },
    /// Some of a node's packets do not arrive.
    Filter(Filter),
    /// Each sync takes this long.
    SlowSync {
        sync_ms: u64,
    },
    /// No write of the log or the history ends.
    FrozenVolume,
    /// An operator moves the leadership to the next node.
    Transfer,
}

impl Fault {
    /// Whether the guarantees hold only if nothing else goes wrong meanwhile.
    fn is_lone(&self) -> bool {
        matches!(self, Fault::Volume | Fault::Copy)
    }

    /// The name under which it is counted.
    pub(crate) fn name(&self) -> &'static str {
        let kind = match self {
            Fault::Filter(filter) => return filter.name(),
            Fault::SlowSync { .. } => return "slow-sync",
            Fault::FrozenVolume => return "frozen-volume",
            Fault::Transfer => return "transfer",
            Fault::Kill => Kind::Kill,
            Fault::Power { .. } => Kind::Power,
            Fault::Stop => Kind::Stop,
            Fault::Freeze => Kind::Freeze,
            Fault::Suspend => Kind::Suspend,
            Fault::Partition(_) => Kind::Partition,
            Fault::Clients => Kind::Clients,
            Fault::Applications { .. } => Kind::Applications,
            Fault::Reset => Kind::Reset,
            Fault::Quality { .. } => Kind::Quality,
            Fault::Day { .. } => Kind::Day,
            Fault::Rate { .. } => Kind::Rate,
            Fault::Full { .. } => Kind::Full,
            Fault::Disk { .. } => Kind::Disk,
            Fault::Replace { .. } => Kind::Members,
            Fault::Rolling => Kind::Rolling,
            Fault::Volume => Kind::Volume,
            Fault::Copy => Kind::Copy,
            Fault::Address => Kind::Address,
            Fault::Events => Kind::Events,
            Fault::Narrow { .. } => Kind::Narrow,
        };
        kind.as_str()
    }
}

/// A fault, when and for how long.
#[derive(Clone, Debug)]
pub(crate) struct Planned {
    pub(crate) number: usize,
    pub(crate) at_ms: u64,
    pub(crate) for_ms: u64,
    pub(crate) target: Target,
    pub(crate) fault: Fault,
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "fault {} at {} ms for {} ms: {:?} of {:?}",
            self.number, self.at_ms, self.for_ms, self.fault, self.target
        )
    }
}

/// What a seed decides.
#[derive(Clone, Debug)]
pub struct Parameters {
    /// The seed.
    pub seed: u64,
    /// Simulated seconds with faults.
    pub seconds: u64,
    /// Nodes.
    pub nodes: usize,
    /// Times and sizes of consensus.
    pub raft: RaftOptions,
    /// Bytes of a file of the log.
    pub segment_bytes: u64,
    /// Bytes below which a disk is nearly full.
    pub min_free: u64,
    /// Exposures that a node holds; of those before it has the counts.
    pub exposures_held: u64,
    /// Milliseconds that a sync of the log takes, at least and at most.
    pub sync_ms: (u64, u64),
    /// The usual delay of a packet in milliseconds.
    pub delay_ms: (u64, u64),
    /// Clients that read and write registers.
    pub clients: u32,
    /// Registers that are never deleted.
    pub lasting: usize,
    /// Registers that are.
    pub passing: usize,
    /// Between two operations of a client.
    pub pause: Duration,
    /// Whether all clients begin at one node.
    pub crowded: bool,
    /// Applications with the client library.
    pub evaluators: usize,
    /// The staleness bound of their environment in milliseconds.
    pub bound_ms: u64,
    /// Whether clocks that are off are far off: then nothing follows from ages.
    pub wild: bool,
    /// Which faults there are.
    pub kinds: BTreeSet<Kind>,
    /// Milliseconds between two faults, at least and at most.
    pub gap_ms: (u64, u64),
    /// Milliseconds that a fault lasts, at least and at most.
    pub lasts_ms: (u64, u64),
    /// Faults written down, instead of those that the seed plans; in order of time.
    pub(crate) written: Option<Vec<Planned>>,
    /// The times during which written faults last beside a sound majority.
    pub(crate) episodes: Vec<Episode>,
    /// What is broken on purpose; no seed decides that.
    pub(crate) control: Option<Control>,
    /// Whether autopilot changes the members instead of an operator.
    pub(crate) autopilot: bool,
    /// Whether pending changes are made and judged too.
    pub releases: bool,
}

impl fmt::Display for Parameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<&str> = self.kinds.iter().map(|kind| kind.as_str()).collect();
        let faults = match &self.written {
            Some(written) => format!("{} faults written down", written.len()),
            None => format!(
                "a fault every {:?} ms for {:?} ms: {}",
                self.gap_ms,
                self.lasts_ms,
                kinds.join(" ")
            ),
        };
        let raft = &self.raft;
        write!(
            f,
            "seed {}, {} s, {} nodes, heartbeat {:?}, elections {:?} to {:?}, a snapshot every {}, segments of {} KiB, \
             {} exposures, syncs {:?} ms, delay {:?} ms, {} clients on {}+{} registers every {:?}{}, {} applications with a bound of {} ms, {}",
            self.seed,
            self.seconds,
            self.nodes,
            raft.heartbeat,
            raft.election_min,
            raft.election_max,
            raft.snapshot_every,
            self.segment_bytes >> 10,
            self.exposures_held,
            self.sync_ms,
            self.delay_ms,
            self.clients,
            self.lasting,
            self.passing,
            self.pause,
            if self.crowded { " at one node" } else { "" },
            self.evaluators,
            self.bound_ms,
            faults
        )
    }
}

fn ms(random: &mut StdRng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

fn pick<T: Copy>(random: &mut StdRng, from: &[T], otherwise: T) -> T {
    from.choose(random).copied().unwrap_or(otherwise)
}

impl Parameters {
    /// Derives everything from a seed; `kinds` are those that may be chosen.
    pub fn new(seed: u64, seconds: u64, kinds: &BTreeSet<Kind>) -> Parameters {
        let random = &mut StdRng::seed_from_u64(seed ^ 0x7377_6172_6d00_0000);
        let nodes = pick(random, &[3, 3, 3, 5, 5], 3);
        let heartbeat = ms(random, 50..200);
        let election_min = heartbeat * 2 + ms(random, 50..300);
        let raft = RaftOptions {
            heartbeat,
            election_min,
            election_max: election_min + ms(random, 100..500),
            snapshot_every: pick(random, &[10, 50, 200, 1000, 20_000], 50),
        };
        // Without this draw, every recorded seed would get other faults.
        pick(random, &[0, 1, 10, 100], 10);
        let (common, rare) = Kind::ALL.split_at(COMMON_LEN);
        let apart = &mut StdRng::seed_from_u64(seed ^ 0x7261_7265_0000_0000);
        let mut chosen: BTreeSet<Kind> = common
            .iter()
            .filter(|_| random.random_range(0..5) < 2)
            .chain(rare.iter().filter(|_| apart.random_range(0..5) == 0))
            .filter(|kind| kinds.contains(kind))
            .copied()
            .collect();
        if chosen.is_empty() {
            chosen.clone_from(kinds);
        }
        // A node that was down meanwhile does not know which members have left with the last copy of an event.
        let loses_events = chosen.contains(&Kind::Events);
        chosen.retain(|kind| !(loses_events && matches!(kind, Kind::Members | Kind::Rolling)));
        // A leader with much shorter timeouts than a real node's cannot share a slow link.
        let raft = match chosen.contains(&Kind::WorstDay) {
            true => RaftOptions {
                snapshot_every: raft.snapshot_every,
                ..RaftOptions::default()
            },
            false => raft,
        };
        let least = pick(random, &[1, 1, 2, 20], 1);
        let gap = pick(random, &[300, 1_000, 3_000, 8_000], 1_000);
        let lasts = pick(random, &[500, 2_000, 6_000, 15_000], 2_000);
        Parameters {
            seed,
            seconds,
            nodes,
            raft,
            segment_bytes: pick(random, &[16 << 10, 64 << 10, 1 << 20], 64 << 10),
            min_free: 256 << 10,
            // Nobody may be cut off for as long as events are held. Drawn apart: other things stay what they were.
            exposures_held: match StdRng::seed_from_u64(!seed).random_range(0..4) {
                few @ 0..2 if lasts <= 2 * gap && !loses_events => EXPOSURES_FEW[few],
                _ => HELD_DEFAULT,
            },
            delay_ms: (least, least + pick(random, &[1, 5, 30], 1)),
            clients: random.random_range(2..12),
            lasting: random.random_range(1..6),
            passing: random.random_range(1..4),
            pause: ms(random, 10..150),
            crowded: random.random_range(0..4) == 0,
            evaluators: random.random_range(1..4),
            bound_ms: pick(random, &[2_000, 5_000, 10_000], 5_000),
            wild: random.random_range(0..2) == 0,
            kinds: chosen,
            gap_ms: (gap / 3, gap * 2),
            lasts_ms: (lasts / 10, lasts),
            sync_ms: pick(random, &[(0, 0), (0, 0), (1, 3), (1, 20), (0, 60)], (0, 0)),
            written: None,
            episodes: Vec::new(),
            control: None,
            autopilot: false,
            releases: false,
        }
    }

    /// Whether one more application runs as a series of processes behind a proxy. Not in a written case or a control.
    pub(crate) fn has_proxy(&self) -> bool {
        self.written.is_none() && self.control.is_none()
    }

    /// Every other seed has relays, unless it is a written case or a control.
    pub(crate) fn relays(&self) -> usize {
        match self.seed % 2 == 1 && self.written.is_none() && self.control.is_none() {
            true => 2,
            false => 0,
        }
    }

    /// Whether nodes forget exposures but for their counts.
    pub(crate) fn may_forget(&self) -> bool {
        self.exposures_held < HELD_DEFAULT
    }

    /// The same of a system that breaks a promise, or keeps all of them.
    #[must_use]
    pub fn with_control(self, control: Option<Control>) -> Parameters {
        Parameters { control, ..self }
    }

    /// The same with autopilot on every node. Nodes lose their volumes, and five change between three and five voters.
    #[must_use]
    pub fn with_autopilot(mut self) -> Parameters {
        self.kinds.insert(Kind::Members);
        self.kinds.remove(&Kind::Events);
        Parameters {
            autopilot: true,
            ..self
        }
    }

    /// How old an answer called FRESH can be by true time, in milliseconds: the bound, a step of the
    /// world or two, and what clocks are off.
    pub(crate) fn bound_at_most_ms(&self) -> u64 {
        self.bound_ms + 20 + self.clocks_off_ms()
    }

    /// By how much the difference of two readings of a clock can be wrong. A clock that goes at twice or
    /// half its rate says nothing about ages, in a node as in an application.
    pub(crate) fn clocks_off_ms(&self) -> u64 {
        // Everything, healing and the last reads included.
        let all_ms = (self.seconds + 60) * 1000;
        match self.kinds.contains(&Kind::Rate) {
            false => 0,
            true if self.wild => all_ms,
            true => all_ms / 50,
        }
    }

    /// Whether evaluators must outlive what a receipt says of them. In a short run they may not, and where
    /// clocks go at any rate a time that a node names says nothing.
    pub(crate) fn settles(&self) -> bool {
        let is_wild = self.wild && self.kinds.contains(&Kind::Rate);
        !is_wild && self.seconds * 1000 > 4 * self.bound_ms
    }

    /// The faults, in order of time.
    pub(crate) fn plan(&self) -> Vec<Planned> {
        if let Some(written) = &self.written {
            return written.clone();
        }
        let random = &mut StdRng::seed_from_u64(self.seed ^ 0x706c_616e_0000_0000);
        let kinds: Vec<Kind> = self.kinds.iter().copied().collect();
        let mut plan: Vec<Planned> = Vec::new();
        // The cluster forms first.
        let mut at_ms = 5_000;
        while let Some(kind) = kinds.choose(random).copied() {
            at_ms += random.random_range(self.gap_ms.0..=self.gap_ms.1);
            if at_ms >= self.seconds * 1000 {
                break;
            }
            let mut for_ms = random.random_range(self.lasts_ms.0..=self.lasts_ms.1);
            let (target, fault) = (self.target(random), self.fault(random, kind));
            let mut begins_ms = at_ms;
            if fault.is_lone() {
                let ends = plan.iter().map(|earlier| earlier.at_ms + earlier.for_ms);
                (begins_ms, for_ms) = (ends.fold(at_ms, u64::max) + LONE_MS, LONE_MS);
                let quiet_until_ms = begins_ms + 2 * LONE_MS;
                let lone = plan.iter().filter(|earlier| earlier.fault.is_lone());
                if quiet_until_ms >= self.seconds * 1000 || lone.count() == LONE_MAX {
                    continue;
                }
                at_ms = quiet_until_ms;
            }
            plan.push(Planned {
                number: plan.len(),
                at_ms: begins_ms,
                for_ms,
                target,
                fault,
            });
        }
        plan
    }

    fn target(&self, random: &mut StdRng) -> Target {
        let minority = (self.nodes - 1) / 2;
        let some = |count, random: &mut StdRng| Target::Some {
            count,
            from: random.random_range(0..self.nodes),
            leader_first: random.random_range(0..2) == 0,
        };
        match random.random_range(0..10) {
            0..=2 => Target::Leader,
            3..=5 => Target::Node(random.random_range(0..self.nodes)),
            6 | 7 => some(minority, random),
            8 => some(minority + 1, random),
            _ => Target::All,
        }
    }

    fn fault(&self, random: &mut StdRng, kind: Kind) -> Fault {
        match kind {
            Kind::Kill => Fault::Kill,
            Kind::Power => Fault::Power {
                operations: pick(random, &[0, 1, 2, 3, 5, 8, 13, 30], 1),
            },
            Kind::Stop => Fault::Stop,
            Kind::Freeze => Fault::Freeze,
            Kind::Suspend => Fault::Suspend,
            Kind::Partition => Fault::Partition(pick(
                random,
                &[
                    Shape::Apart,
                    Shape::Apart,
                    Shape::Sending,
                    Shape::Hearing,
                    Shape::Bridge,
                    Shape::Ring,
                ],
                Shape::Apart,
            )),
            Kind::Clients => Fault::Clients,
            Kind::Applications => Fault::Applications {
                suspended: random.random_range(0..2) == 0,
            },
            Kind::Reset => Fault::Reset,
            Kind::Quality => {
                let least = pick(random, &[1, 10, 100], 1);
                Fault::Quality {
                    delay_ms: (least, least * pick(random, &[1, 3, 10], 1)),
                    lost_permille: pick(random, &[0, 5, 50, 200], 5),
                }
            }
            Kind::Day => Fault::Day {
                jump_ms: random.random_range(-40 * 86_400_000..40 * 86_400_000),
            },
            Kind::Rate => Fault::Rate {
                ppm: match self.wild {
                    true => pick(random, &[500_000, 900_000, 1_100_000, 2_000_000], 900_000),
                    false => pick(random, &[990_000, 999_900, 1_000_100, 1_010_000], 990_000),
                },
            },
            Kind::Full => Fault::Full {
                left: pick(random, &[0, 10 << 10, 100 << 10, 200 << 10], 0),
            },
            Kind::Disk => Fault::Disk {
                sync: random.random_range(0..2) == 0,
                nth: random.random_range(1..20),
            },
            Kind::Members => Fault::Replace {
                alive: random.random_range(0..2) == 0,
            },
            Kind::Rolling => Fault::Rolling,
            Kind::Volume => Fault::Volume,
            Kind::Copy => Fault::Copy,
            Kind::Address => Fault::Address,
            Kind::Events => Fault::Events,
            // The worst day itself comes after the plan.
            Kind::Narrow | Kind::WorstDay => Fault::Narrow {
                bytes_per_second: pick(random, &[30_000, 100_000, 250_000], 100_000),
                ids: pick(random, &[300, 1_000, 3_000], 1_000),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_decides_everything_and_seeds_differ() {
        let all = Kind::ALL.into_iter().collect();
        let shown = |seed| {
            let parameters = Parameters::new(seed, 100, &all);
            let plan: Vec<String> = parameters.plan().iter().map(Planned::to_string).collect();
            format!("{parameters}\n{}", plan.join("\n"))
        };
        assert_eq!(shown(1), shown(1));
        assert_ne!(shown(1), shown(2));
        let kinds: BTreeSet<Kind> = (0..100)
            .flat_map(|seed| Parameters::new(seed, 100, &all).kinds)
            .collect();
        assert_eq!(kinds, all, "each kind comes up");
        assert_eq!(Kind::named("power"), Some(Kind::Power));
        assert_eq!(Kind::named("coffee"), None);
    }
}
