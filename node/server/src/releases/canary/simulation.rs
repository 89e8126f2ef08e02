//! Whole rollouts through the real judge, in a fleet with deploys, lost hosts, failovers and partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use pennon_fleet::protocol::sessions::{HostReads, Presence, Reader};
use pennon_raft_store::values::{Canary, CanaryAction};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fleet::{Fleet, Process};
use super::judge::{CanaryVerdict, Situation};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const RUNS: u64 = 1_000;
const COUNT: u32 = 2;
/// The canary, then 1%, 25% and 100%.
const STEPS: usize = 4;
/// The fleet has a history before the rollout.
const START: u64 = 4 * HOUR;
const END: u64 = START + 24 * HOUR;
const DEPLOYS_PER_HOUR: f64 = 4.0 / 24.0;
const KILLS_PER_HOST_AND_HOUR: f64 = 0.01;
const FAILOVERS_PER_HOUR: f64 = 0.2;
const PARTITIONS_PER_HOUR: f64 = 0.2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Passed,
    RolledBack,
    NeedsPerson,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// Ends the process of a host without a goodbye, and perhaps replaces the host.
    Stop {
        slot: usize,
        replaces: bool,
    },
    Crash {
        slot: usize,
        process: usize,
    },
    Start {
        slot: usize,
    },
    /// The node of a host dies, or the host cannot reach any node.
    Cut {
        slot: usize,
        is_node_lost: bool,
        for_ms: u64,
    },
    Reconnect {
        slot: usize,
    },
    /// There is no leader for so long.
    Election {
        for_ms: u64,
    },
    Judge,
}

struct Slot {
    name: String,
    /// Its place among the sessions.
    process: Option<usize>,
    is_cut: bool,
    /// Since when its process has the variant.
    variant_ms: Option<u64>,
}

struct World {
    rng: StdRng,
    now_ms: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    slots: Vec<Slot>,
    sessions: Vec<(Reader, Process)>,
    reads: BTreeMap<Reader, HostReads>,
    leaderless_until_ms: u64,
    /// How long a process survives the variant.
    survival_ms: Option<u64>,
    canary: Canary,
    step: usize,
    due_ms: u64,
}

fn reader(host: &str) -> Reader {
    Reader {
        service: "shop".into(),
        host: host.into(),
    }
}

impl World {
    fn new(seed: u64, survival_ms: Option<u64>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let slots = (0..rng.random_range(4..=20)).map(|slot| Slot {
            name: format!("{slot}"),
            process: None,
            is_cut: false,
            variant_ms: None,
        });
        let mut world = Self {
            slots: slots.collect(),
            rng,
            now_ms: 0,
            events: BinaryHeap::new(),
            sessions: Vec::new(),
            reads: BTreeMap::new(),
            leaderless_until_ms: 0,
            survival_ms,
            canary: Canary::default(),
            step: 0,
            due_ms: START + HOUR,
        };
        world.canary.begin_step(true, START);
        world.plan_faults();
        world
    }

    fn at(&mut self, time_ms: u64, event: Event) {
        self.events.push(Reverse((time_ms, event)));
    }

    fn times(&mut self, per_hour: f64) -> Vec<u64> {
        let mut time = 0.0;
        let times = std::iter::repeat_with(|| {
            time -= (1.0 - self.rng.random::<f64>()).ln() / per_hour * HOUR as f64;
            time as u64
        });
        times.take_while(|time_ms| *time_ms < END).collect()
    }

    fn plan_faults(&mut self) {
        let (slots, replaces) = (0..self.slots.len(), self.rng.random_bool(0.5));
        for slot in slots.clone() {
            self.at(0, Event::Start { slot });
            for time_ms in self.times(KILLS_PER_HOST_AND_HOUR) {
                self.at(
                    time_ms,
                    Event::Stop {
                        slot,
                        replaces: true,
                    },
                );
            }
        }
        for time_ms in self.times(DEPLOYS_PER_HOUR) {
            let length_ms = self.rng.random_range(10 * SECOND..10 * MINUTE);
            for slot in slots.clone() {
                let turn_ms = time_ms + self.rng.random_range(0..length_ms);
                self.at(turn_ms, Event::Stop { slot, replaces });
            }
        }
        for (per_hour, is_node_lost, longest_ms) in [
            (FAILOVERS_PER_HOUR, true, 15 * SECOND),
            (PARTITIONS_PER_HOUR, false, 4 * MINUTE),
        ] {
            for time_ms in self.times(per_hour) {
                let for_ms = self.rng.random_range(SECOND..longest_ms);
                if self.rng.random_bool(0.5) {
                    self.at(time_ms, Event::Election { for_ms });
                }
                for slot in slots.clone() {
                    if self.rng.random_ratio(1, 3) {
                        self.at(
                            time_ms,
                            Event::Cut {
                                slot,
                                is_node_lost,
                                for_ms,
                            },
                        );
                    }
                }
            }
        }
        self.at(START, Event::Judge);
    }

    fn stop(&mut self, slot: usize, replaces: bool) {
        let host = &mut self.slots[slot];
        let Some(process) = host.process.take() else {
            return;
        };
        if !host.is_cut {
            let session = &mut self.sessions[process].1;
            (session.presence, session.seen_ms) = (Presence::Closed, self.now_ms);
        }
        (host.is_cut, host.variant_ms) = (false, None);
        if replaces {
            host.name.push('+');
        }
        let restart_ms = self.now_ms + self.rng.random_range(SECOND..40 * SECOND);
        self.at(restart_ms, Event::Start { slot });
    }

    fn connected(&self) -> Process {
        Process {
            began_ms: self.now_ms,
            seen_ms: self.now_ms,
            presence: Presence::Streaming,
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Stop { slot, replaces } => self.stop(slot, replaces),
            Event::Crash { slot, process } if self.slots[slot].process == Some(process) => {
                self.stop(slot, false)
            }
            Event::Start { slot } => {
                self.slots[slot].process = Some(self.sessions.len());
                self.sessions
                    .push((reader(&self.slots[slot].name), self.connected()));
            }
            Event::Cut {
                slot,
                is_node_lost,
                for_ms,
            } if let (Some(process), false) =
                (self.slots[slot].process, self.slots[slot].is_cut) =>
            {
                let (reader, session) = &mut self.sessions[process];
                session.seen_ms = self.now_ms;
                match is_node_lost {
                    true => drop(self.reads.remove(reader)),
                    false => session.presence = Presence::Silent,
                }
                self.slots[slot].is_cut = true;
                self.at(self.now_ms + for_ms, Event::Reconnect { slot });
            }
            Event::Reconnect { slot }
                if let (Some(process), true) =
                    (self.slots[slot].process, self.slots[slot].is_cut) =>
            {
                self.sessions[process].1 = self.connected();
                self.slots[slot].is_cut = false;
            }
            Event::Election { for_ms } => self.leaderless_until_ms = self.now_ms + for_ms,
            _ => {}
        }
    }

    /// Connected processes get the current policy, and report once a minute.
    fn exchange(&mut self) {
        for slot in 0..self.slots.len() {
            let host = &mut self.slots[slot];
            let Some(process) = host.process.filter(|_| !host.is_cut) else {
                continue;
            };
            let (reader, session) = &mut self.sessions[process];
            session.seen_ms = self.now_ms;
            let report_ms = self.now_ms - (self.now_ms - session.began_ms) % MINUTE;
            if report_ms > START {
                let reads = self.reads.entry(reader.clone()).or_default();
                reads.read_ms = report_ms;
                if host.variant_ms.is_some_and(|since_ms| since_ms < report_ms) {
                    reads.served_ms = report_ms;
                }
            }
            let has_variant =
                self.step > 0 || self.canary.is_serving && self.canary.hosts.contains(&host.name);
            let is_new = has_variant && host.variant_ms.is_none();
            host.variant_ms = has_variant.then(|| host.variant_ms.unwrap_or(self.now_ms));
            if let Some(survival_ms) = self.survival_ms.filter(|_| is_new) {
                self.at(self.now_ms + survival_ms, Event::Crash { slot, process });
            }
        }
    }

    /// Does what the watcher and the planner do with a verdict.
    fn judge(&mut self) -> Option<Outcome> {
        let mut fleet = Fleet::new(self.now_ms, self.reads.clone());
        for (reader, process) in &self.sessions {
            fleet.add(reader.clone(), *process);
        }
        let situation = Situation {
            canary: &self.canary,
            count: COUNT as usize,
            every_ms: HOUR,
            is_canary_step: self.step == 0,
            fleet: &fleet,
        };
        match situation.judge() {
            CanaryVerdict::Harm(_) => return Some(Outcome::RolledBack),
            CanaryVerdict::Act(CanaryAction::Suspend(_)) => return Some(Outcome::NeedsPerson),
            CanaryVerdict::Act(action) => {
                self.canary
                    .take(&action, COUNT, self.now_ms)
                    .expect("at most 2N hosts are exposed");
                if let CanaryAction::Proceed(_) = action {
                    self.due_ms = self
                        .due_ms
                        .max(self.now_ms + self.canary.remaining_ms(HOUR));
                }
            }
            CanaryVerdict::Quiet(_) if self.now_ms >= self.due_ms => {
                assert!(
                    self.survival_ms.is_none(),
                    "a crashing variant passed its canary"
                );
                self.step += 1;
                self.canary.begin_step(false, self.now_ms);
                self.due_ms = self.now_ms + HOUR;
            }
            CanaryVerdict::Quiet(_) | CanaryVerdict::Unsure(_) => {}
        }
        (self.step == STEPS).then_some(Outcome::Passed)
    }

    /// A leader judges every second. Here it does so after each event that can start a withdrawal, and otherwise rarely.
    fn run(mut self) -> Outcome {
        let mut next_round_ms = START;
        while let Some(Reverse((time_ms, event))) = self.events.pop().filter(|next| next.0.0 < END)
        {
            self.now_ms = time_ms;
            self.happen(event);
            if time_ms < START {
                continue;
            }
            self.exchange();
            let delay_ms = match event {
                Event::Stop { slot, .. } | Event::Crash { slot, .. } if self.is_canary(slot) => {
                    Some(4 * SECOND)
                }
                Event::Cut { slot, .. } if self.is_canary(slot) => Some(11 * SECOND),
                Event::Judge if time_ms >= next_round_ms => {
                    let pause_ms = if self.canary.is_waiting {
                        2 * MINUTE
                    } else {
                        4 * MINUTE
                    };
                    next_round_ms = time_ms + pause_ms;
                    Some(pause_ms)
                }
                _ => None,
            };
            if let Some(delay_ms) = delay_ms {
                self.at(time_ms + delay_ms, Event::Judge);
            }
            if event == Event::Judge && time_ms >= self.leaderless_until_ms {
                if let Some(outcome) = self.judge() {
                    return outcome;
                }
                self.exchange();
            }
        }
        Outcome::NeedsPerson
    }

    fn is_canary(&self, slot: usize) -> bool {
        let name = &self.slots[slot].name;
        let is_same_slot = |host: &String| host.trim_end_matches('+') == name.trim_end_matches('+');
        self.canary.is_serving && self.canary.hosts.iter().any(is_same_slot)
    }
}

fn outcomes(name: &str, survival_ms: impl Fn(u64) -> Option<u64>) -> impl Fn(Outcome) -> u64 {
    let mut counts = BTreeMap::new();
    for seed in 0..RUNS {
        *counts
            .entry(World::new(seed, survival_ms(seed)).run())
            .or_insert(0) += 1;
    }
    println!("{name}: {counts:?}");
    move |outcome| counts.get(&outcome).copied().unwrap_or(0)
}

#[test]
fn a_healthy_variant_usually_passes_unaided_and_is_rarely_rolled_back() {
    let runs = outcomes("healthy", |_| None);
    assert!(runs(Outcome::RolledBack) <= RUNS * 2 / 100);
    assert!(runs(Outcome::Passed) >= RUNS * 85 / 100);
}

#[test]
fn a_variant_that_crashes_at_once_never_passes() {
    let runs = outcomes("crashes at once", |_| Some(50));
    assert_eq!(runs(Outcome::Passed), 0);
    assert!(runs(Outcome::RolledBack) >= RUNS * 9 / 10);
}

#[test]
fn a_variant_that_crashes_within_the_interval_never_passes() {
    let runs = outcomes("crashes after 10 s to 50 min", |seed| {
        Some(10 * SECOND + seed * 3 * SECOND)
    });
    assert_eq!(runs(Outcome::Passed), 0);
    assert!(runs(Outcome::RolledBack) >= RUNS * 8 / 10);
}
