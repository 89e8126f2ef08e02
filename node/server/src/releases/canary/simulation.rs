//! Whole rollouts through the real judge, in a fleet with deploys, lost hosts, failovers, partitions, autoscaling and jobs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::releases::guard::metric::{Arms, Finding, Observed, Terms};
use pennon_analysis::statistics::{SUBJECTS_MIN, Sample};
use pennon_fleet::protocol::readers::{HostReads, ProcessReads, Reader};
use pennon_fleet::protocol::sessions::Presence;
use pennon_raft_store::values::{Canary, CanaryAction, MetricDirection, MetricKind, Tolerance};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fleet::{Fleet, Process};
use super::judge::{CanaryVerdict, Situation};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const RUNS: u64 = 1_000;
const COUNT: u32 = 2;
/// The canary comes first.
const PERCENTS: [f64; 4] = [0.0, 5.0, 25.0, 100.0];
/// The fleet has a history before the rollout.
const START: u64 = 4 * HOUR;
const END: u64 = START + 12 * HOUR;
const DEPLOYS_PER_HOUR: f64 = 4.0 / 24.0;
const KILLS_PER_HOST_AND_HOUR: f64 = 0.01;
const FAILOVERS_PER_HOUR: f64 = 0.2;
const PARTITIONS_PER_HOUR: f64 = 0.2;
const SCALE_OUTS_PER_HOUR: f64 = 1.5;
const JOBS_PER_HOUR: f64 = 6.0;
const ERROR_RATE: f64 = 0.02;

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Healthy,
    Crashes { after_ms: u64 },
    Hangs { after_ms: u64 },
    FailsRequests,
}

#[derive(Clone, Copy)]
struct Scenario {
    variant: Variant,
    /// The variant is healthy before this step.
    faulty_step: usize,
    /// Of each host. A request reads the flag several times.
    requests_per_minute: f64,
    reads_per_request: u64,
    has_metric: bool,
}

impl Scenario {
    fn of(variant: Variant, seed: u64) -> Self {
        Self {
            variant,
            faulty_step: 0,
            requests_per_minute: 60.0,
            reads_per_request: 1 + seed % 3 * 20,
            has_metric: seed % 2 == 1,
        }
    }

    /// A request every 2 to 60 minutes.
    fn quiet(variant: Variant, seed: u64) -> Self {
        Self {
            requests_per_minute: 1.0 / (2 + seed % 59) as f64,
            has_metric: false,
            ..Self::of(variant, seed)
        }
    }
}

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
    /// An autoscaler removes the host.
    Remove {
        slot: usize,
    },
    /// A short process with the service's name has ended, on this host or on one of its own. It has not read the flag.
    Job {
        slot: Option<usize>,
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

#[derive(Default)]
struct Slot {
    name: String,
    /// Its place among the sessions.
    process: Option<usize>,
    is_cut: bool,
    /// Since when its process has the variant.
    variant_ms: Option<u64>,
    /// From when its process hangs, which a withdrawal does not end.
    hung_ms: Option<u64>,
    reported_ms: u64,
    is_removed: bool,
}

struct World {
    rng: StdRng,
    now_ms: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    slots: Vec<Slot>,
    sessions: Vec<(Reader, Process)>,
    reads: BTreeMap<Reader, ProcessReads>,
    leaderless_until_ms: u64,
    scenario: Scenario,
    /// Whether the next process after a deploy or a crash has another host name.
    renames: bool,
    /// The errors of the control and the variant at this step.
    errors: Arms,
    judged_ms: u64,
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
    fn new(seed: u64, scenario: Scenario) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let slots = (0..rng.random_range(4..=20)).map(|slot| Slot {
            name: format!("{slot}"),
            ..Slot::default()
        });
        let mut world = Self {
            slots: slots.collect(),
            renames: rng.random_bool(0.5),
            rng,
            now_ms: 0,
            events: BinaryHeap::new(),
            sessions: Vec::new(),
            reads: BTreeMap::new(),
            leaderless_until_ms: 0,
            scenario,
            errors: Arms::default(),
            judged_ms: START,
            canary: Canary::default(),
            step: 0,
            due_ms: START + HOUR,
        };
        world.canary.begin_step(true, START);
        world.plan_faults();
        world.plan_short_lives();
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
        let (slots, replaces) = (0..self.slots.len(), self.renames);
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

    /// Half of the fleets have jobs, and half have an autoscaler that adds up to half as many hosts again.
    fn plan_short_lives(&mut self) {
        let size = self.slots.len();
        if self.rng.random_bool(0.5) {
            for time_ms in self
                .times(JOBS_PER_HOUR)
                .into_iter()
                .filter(|ms| *ms > START - HOUR)
            {
                let slot = self
                    .rng
                    .random_bool(0.7)
                    .then(|| self.rng.random_range(0..size.min(4)));
                self.at(time_ms, Event::Job { slot });
            }
        }
        if self.rng.random_bool(0.5) {
            for time_ms in self
                .times(SCALE_OUTS_PER_HOUR)
                .into_iter()
                .filter(|ms| *ms > START - HOUR)
            {
                let end_ms = time_ms + self.rng.random_range(2 * MINUTE..40 * MINUTE);
                for _ in 0..self.rng.random_range(2..=size / 2) {
                    let slot = self.slots.len();
                    self.slots.push(Slot {
                        name: format!("{slot}"),
                        ..Slot::default()
                    });
                    self.at(time_ms, Event::Start { slot });
                    self.at(end_ms, Event::Remove { slot });
                }
            }
        }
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
        (host.is_cut, host.variant_ms, host.hung_ms) = (false, None, None);
        if replaces {
            host.name.push('+');
        }
        let restart_ms = self.now_ms + self.rng.random_range(SECOND..40 * SECOND);
        self.at(restart_ms, Event::Start { slot });
    }

    fn connected(&self) -> Process {
        Process {
            id: self.sessions.len() as u64,
            started_ms: self.now_ms,
            began_ms: self.now_ms,
            seen_ms: self.now_ms,
            presence: Presence::Streaming,
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Stop { slot, replaces } => self.stop(slot, replaces),
            Event::Crash { slot, process } if self.slots[slot].process == Some(process) => {
                self.stop(slot, self.renames)
            }
            Event::Remove { slot } => {
                self.stop(slot, false);
                self.slots[slot].is_removed = true;
            }
            Event::Job { slot } => {
                let mut job = self.connected();
                job.started_ms -= self.rng.random_range(SECOND..2 * MINUTE);
                job.began_ms = job.started_ms;
                job.presence = if self.rng.random_bool(0.5) {
                    Presence::Left
                } else {
                    Presence::Closed
                };
                let host = slot.map_or(format!("job-{}", job.id), |slot| {
                    self.slots[slot].name.clone()
                });
                self.sessions.push((reader(&host), job));
            }
            Event::Start { slot } if !self.slots[slot].is_removed => {
                self.slots[slot].reported_ms = self.now_ms.max(START - self.now_ms % MINUTE);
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
                let session = &mut self.sessions[process].1;
                session.began_ms = self.now_ms;
                session.presence = Presence::Streaming;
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
            let requests = self.scenario.requests_per_minute;
            while host.reported_ms + MINUTE <= self.now_ms {
                let is_hung = host.hung_ms.is_some_and(|ms| ms < host.reported_ms);
                host.reported_ms += MINUTE;
                if is_hung || !self.rng.random_bool(requests.min(1.0)) {
                    continue;
                }
                let since_ms = host.variant_ms.filter(|ms| *ms < host.reported_ms);
                let times = HostReads {
                    read_ms: host.reported_ms,
                    served_ms: since_ms.map_or(0, |_| host.reported_ms),
                    wrong_type_ms: 0,
                };
                let count = requests.ceil() as u64 * self.scenario.reads_per_request;
                self.reads
                    .entry(reader.clone())
                    .or_default()
                    .merge(ProcessReads::new(times, count, Some(session.id)));
                if let Variant::Hangs { after_ms } = self.scenario.variant
                    && since_ms.is_some_and(|ms| ms + after_ms < host.reported_ms)
                {
                    host.hung_ms = Some(host.reported_ms - 1);
                }
            }
            let has_variant =
                self.step > 0 || self.canary.is_serving && self.canary.hosts.contains(&host.name);
            let is_new = has_variant && host.variant_ms.is_none();
            host.variant_ms = has_variant.then(|| host.variant_ms.unwrap_or(self.now_ms));
            if let Variant::Crashes { after_ms } = self.scenario.variant
                && is_new
                && self.step >= self.scenario.faulty_step
            {
                self.at(self.now_ms + after_ms, Event::Crash { slot, process });
            }
        }
    }

    /// Adds the subjects since the last round, one for every ten requests, and has the real metric guard judge them.
    fn judge_metric(&mut self) -> Finding {
        let minutes = (self.now_ms - std::mem::replace(&mut self.judged_ms, self.now_ms)) as f64
            / MINUTE as f64;
        let Some(&percent) = PERCENTS
            .get(self.step + 1)
            .filter(|_| self.scenario.has_metric)
        else {
            return Finding::Safe;
        };
        let hosts = self
            .slots
            .iter()
            .filter(|host| host.variant_ms.is_some())
            .count() as f64;
        let share = if self.step == 0 {
            0.5
        } else {
            PERCENTS[self.step] / 100.0
        };
        let subjects =
            (minutes * self.scenario.requests_per_minute / 10.0 * hosts * share).round() as u64;
        let variant_rate = if self.scenario.variant == Variant::FailsRequests {
            1.0
        } else {
            ERROR_RATE
        };
        for (arm, rate) in self.errors.iter_mut().zip([ERROR_RATE, variant_rate]) {
            let sum = arm.sum + (0..subjects).filter(|_| self.rng.random_bool(rate)).count() as f64;
            *arm = Sample {
                subjects: arm.subjects + subjects,
                sum,
                sum_squares: sum,
                is_proportion: true,
            };
        }
        let terms = Terms {
            kind: MetricKind::Conversion,
            direction: MetricDirection::Decrease,
            tolerance: Tolerance::Absolute(0.05),
            percent,
            subjects_min: SUBJECTS_MIN,
            noun: "subjects",
            metrics: 1,
            steps: PERCENTS.len(),
        };
        match self.step {
            0 if terms.is_step_harmed(self.errors) => Finding::Harm,
            0 => Finding::Safe,
            _ => terms.decide(&Observed {
                all: self.errors,
                step: self.errors,
                is_mismatched: false,
            }),
        }
    }

    /// Does what the watcher and the planner do with a verdict.
    fn judge(&mut self) -> Option<Outcome> {
        let metric = self.judge_metric();
        if matches!(metric, Finding::Harm | Finding::HarmAtThisStep) {
            return Some(Outcome::RolledBack);
        }
        // No rule looks further back.
        let from_ms = self
            .canary
            .since_ms
            .min(self.now_ms - if self.step == 0 { 3 * HOUR } else { HOUR });
        self.reads.retain(|_, reads| reads.times.read_ms >= from_ms);
        let sessions = self
            .sessions
            .iter()
            .filter(|(_, process)| process.seen_ms >= from_ms);
        let fleet =
            Fleet::new(self.now_ms, START, HOUR).with(self.reads.clone(), sessions.cloned());
        let situation = Situation {
            canary: &self.canary,
            count: COUNT as usize,
            every_ms: HOUR,
            due_ms: self.due_ms,
            is_canary_step: self.step == 0,
            fleet: &fleet,
        };
        match situation.judge() {
            CanaryVerdict::Harm(_) => return Some(Outcome::RolledBack),
            CanaryVerdict::Act(CanaryAction::Suspend(_)) => return Some(Outcome::NeedsPerson),
            CanaryVerdict::Act(action) => {
                if let CanaryAction::Proceed(_) = action {
                    self.due_ms = self.canary.due_after_wait(self.due_ms, HOUR, self.now_ms);
                }
                self.canary
                    .take(&action, COUNT, self.now_ms)
                    .expect("at most 2N hosts are exposed");
            }
            CanaryVerdict::Quiet(_) if self.now_ms >= self.due_ms && metric == Finding::Safe => {
                let is_faulty = self.scenario.variant != Variant::Healthy
                    && self.step >= self.scenario.faulty_step;
                assert!(!is_faulty, "a faulty variant passed step {}", self.step);
                self.step += 1;
                self.canary.begin_step(false, self.now_ms);
                self.due_ms = self.now_ms + HOUR;
                self.errors = Arms::default();
                self.slots
                    .iter_mut()
                    .for_each(|host| host.variant_ms = None);
            }
            CanaryVerdict::Quiet(_) | CanaryVerdict::Running(_) | CanaryVerdict::Unsure(_) => {}
        }
        (self.step == PERCENTS.len()).then_some(Outcome::Passed)
    }

    /// A leader judges every second. Here it does so after each event that can start a withdrawal, and otherwise rarely.
    fn run(mut self) -> Outcome {
        let mut next_round_ms = START;
        while let Some(Reverse((time_ms, event))) = self.events.pop().filter(|next| next.0.0 < END)
        {
            self.now_ms = time_ms;
            if time_ms > START && event != Event::Judge {
                self.exchange();
            }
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

/// The percentage of runs with each outcome. A faulty variant that passes a step fails its run.
fn outcomes(name: &str, scenario: impl Fn(u64) -> Scenario) -> impl Fn(Outcome) -> f64 {
    let mut counts = BTreeMap::new();
    for seed in 0..RUNS {
        *counts
            .entry(World::new(seed, scenario(seed)).run())
            .or_insert(0) += 1;
    }
    println!("{name}: {counts:?}");
    move |outcome| 100.0 * f64::from(counts.get(&outcome).copied().unwrap_or(0)) / RUNS as f64
}

/// At once in half of the runs, and otherwise after up to 50 minutes.
fn onset_ms(seed: u64) -> u64 {
    50 + seed.saturating_sub(RUNS / 2) * 6 * SECOND
}

#[test]
fn a_healthy_variant_usually_passes_unaided_and_is_rarely_rolled_back() {
    let percent = outcomes("healthy", |seed| Scenario::of(Variant::Healthy, seed));
    assert!(percent(Outcome::RolledBack) <= 2.0);
    assert!(percent(Outcome::Passed) >= 90.0);
}

#[test]
fn low_traffic_is_not_taken_for_a_hang() {
    let percent = outcomes("healthy, low traffic", |seed| {
        Scenario::quiet(Variant::Healthy, seed)
    });
    assert!(percent(Outcome::RolledBack) <= 2.0);
}

#[test]
fn a_variant_that_crashes_never_passes() {
    let percent = outcomes("crashes", |seed| {
        Scenario::of(
            Variant::Crashes {
                after_ms: onset_ms(seed),
            },
            seed,
        )
    });
    assert!(percent(Outcome::RolledBack) >= 80.0);
}

#[test]
fn a_variant_that_hangs_never_passes() {
    let percent = outcomes("hangs", |seed| {
        Scenario::of(
            Variant::Hangs {
                after_ms: onset_ms(seed),
            },
            seed,
        )
    });
    assert!(percent(Outcome::RolledBack) >= 80.0);
}

#[test]
fn a_variant_that_hangs_never_passes_at_low_traffic() {
    let percent = outcomes("hangs, low traffic", |seed| {
        Scenario::quiet(Variant::Hangs { after_ms: 0 }, seed)
    });
    assert_eq!(percent(Outcome::Passed), 0.0);
}

#[test]
fn a_variant_that_fails_every_request_never_passes_a_metric_guard() {
    let scenario = |seed| Scenario {
        has_metric: true,
        ..Scenario::of(Variant::FailsRequests, seed)
    };
    assert!(outcomes("fails every request", scenario)(Outcome::RolledBack) >= 95.0);
}

#[test]
fn a_crash_loop_after_the_canary_is_rolled_back() {
    let scenario = |seed| Scenario {
        faulty_step: 1,
        ..Scenario::of(
            Variant::Crashes {
                after_ms: onset_ms(seed) / 10,
            },
            seed,
        )
    };
    assert!(outcomes("crashes from 5% on", scenario)(Outcome::RolledBack) >= 90.0);
}
