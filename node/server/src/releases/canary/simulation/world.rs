//! Processes that start, report and end, as the roster and the nodes see them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use pennon_fleet::exits::Process;
use pennon_fleet::protocol::readers::{HostReads, ProcessReads, Reader};
use pennon_fleet::protocol::sessions::Presence;
use rand::RngExt;
use rand::rngs::StdRng;

use super::super::fleet::Fleet;
use super::rollout::Rollout;
use super::services::{Restart, Service};
use super::{MINUTE, Outcome, SECOND, START, Scenario, Variant};

const FIRST_REPORT_MS: u64 = 5 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// Starts a worker, unless the host has them all.
    Start {
        host: usize,
    },
    Deploy {
        host: usize,
    },
    /// The machine dies, and another takes its place.
    Kill {
        host: usize,
    },
    Remove {
        host: usize,
    },
    /// Its processes crash for a time, whatever the flag serves.
    Sicken {
        host: usize,
        for_ms: u64,
        life_ms: u64,
    },
    Recycle {
        process: usize,
    },
    Crash {
        process: usize,
    },
    /// The variant does its harm, if the process still has it.
    Harm {
        process: usize,
        since_ms: u64,
    },
    Report {
        process: usize,
    },
    /// A short process with the service's name has ended, on a host or on one of its own. It has not read the flag.
    Job {
        service: usize,
        host: Option<usize>,
    },
    /// The node of a host dies, or the host cannot reach any node.
    Cut {
        host: usize,
        is_node_lost: bool,
    },
    Reconnect {
        host: usize,
    },
    /// There is no leader for so long.
    Election {
        for_ms: u64,
    },
    TripleTraffic,
    Judge,
}

#[derive(Default)]
struct Machine {
    service: usize,
    name: String,
    /// Positions among the sessions.
    workers: Vec<usize>,
    is_cut: bool,
    is_removed: bool,
    crashes: u32,
    /// Until when its processes crash, and after how long on average.
    sickness: (u64, u64),
}

#[derive(Default)]
struct Worker {
    host: usize,
    /// The step at which it got the variant, and when.
    variant: Option<(usize, u64)>,
    /// Since when it hangs, which a withdrawal does not end.
    hung_ms: Option<u64>,
    reported_ms: u64,
}

pub(super) struct World {
    pub(super) rng: StdRng,
    pub(super) scenario: Scenario,
    now_ms: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    hosts: Vec<Machine>,
    /// The running ones, by their position among the sessions.
    workers: BTreeMap<usize, Worker>,
    sessions: Vec<(Reader, Process)>,
    /// The same as the roster has them, once they have ended.
    ended: BTreeMap<Reader, Vec<Process>>,
    reads: BTreeMap<Reader, ProcessReads>,
    known_readers: BTreeSet<String>,
    leaderless_until_ms: u64,
    next_round_ms: u64,
    traffic: u64,
    rollout: Rollout,
}

impl World {
    pub(super) fn new(rng: StdRng, scenario: Scenario) -> Self {
        let mut world = Self {
            rng,
            now_ms: 0,
            events: BinaryHeap::new(),
            hosts: Vec::new(),
            workers: BTreeMap::new(),
            sessions: Vec::new(),
            ended: BTreeMap::new(),
            reads: BTreeMap::new(),
            known_readers: BTreeSet::new(),
            leaderless_until_ms: 0,
            next_round_ms: START,
            traffic: 1,
            rollout: Rollout::new(&scenario),
            scenario,
        };
        (0..world.scenario.services.len()).for_each(|service| world.plan_service(service));
        world.plan_cluster_faults();
        if world.scenario.has_cron {
            world.plan_runs(
                (START - 42 * MINUTE..world.scenario.end_ms()).step_by(10 * MINUTE as usize),
            );
        }
        if let Some(disturbance) = world.scenario.disturbance {
            world.plan_disturbance(disturbance);
        }
        world.at(START, Event::Judge);
        world
    }

    pub(super) fn at(&mut self, time_ms: u64, event: Event) {
        self.events.push(Reverse((time_ms, event)));
    }

    /// The time until a random event.
    pub(super) fn wait_ms(&mut self, mean_ms: f64) -> u64 {
        1 + (-(1.0 - self.rng.random::<f64>()).ln() * mean_ms) as u64
    }

    pub(super) fn add_host(&mut self, service: usize, name: String, start_ms: u64) -> usize {
        self.hosts.push(Machine {
            service,
            name,
            ..Machine::default()
        });
        self.start_workers(self.hosts.len() - 1, start_ms);
        self.hosts.len() - 1
    }

    pub(super) fn host_count(&self) -> usize {
        self.hosts.len()
    }

    /// Without those of an autoscaler.
    pub(super) fn hosts_of(&self, service: usize) -> Vec<usize> {
        let own = (0..self.hosts.len()).filter(|host| self.hosts[*host].service == service);
        own.take(self.scenario.services[service].hosts).collect()
    }

    fn service(&self, host: usize) -> Service {
        self.scenario.services[self.hosts[host].service].clone()
    }

    fn start_workers(&mut self, host: usize, time_ms: u64) {
        for _ in 0..self.service(host).workers {
            self.at(time_ms, Event::Start { host });
        }
    }

    fn add_session(
        &mut self,
        service: usize,
        host: String,
        age_ms: u64,
        presence: Presence,
    ) -> usize {
        let id = self.sessions.len();
        let process = Process {
            id: id as u64,
            started_ms: self.now_ms - age_ms,
            seen_ms: self.now_ms,
            presence,
        };
        self.sessions.push((
            Reader {
                service: format!("s{service}"),
                host,
            },
            process,
        ));
        id
    }

    fn start(&mut self, host: usize) {
        let machine = &self.hosts[host];
        if machine.is_cut {
            return self.at(self.now_ms + 5 * SECOND, Event::Start { host });
        }
        if machine.is_removed || machine.workers.len() >= self.service(host).workers {
            return;
        }
        let process = self.add_session(
            machine.service,
            machine.name.clone(),
            0,
            Presence::Streaming,
        );
        self.hosts[host].workers.push(process);
        let skipped_ms = (START - 10 * MINUTE).saturating_sub(self.now_ms) / MINUTE * MINUTE;
        self.workers.insert(
            process,
            Worker {
                host,
                reported_ms: self.now_ms,
                ..Worker::default()
            },
        );
        self.at(
            self.now_ms + skipped_ms + FIRST_REPORT_MS,
            Event::Report { process },
        );
        if let Some(life_ms) = self.service(host).life_ms {
            let life_ms = self.rng.random_range(life_ms * 9 / 10..life_ms * 11 / 10) / self.traffic;
            self.at(self.now_ms + life_ms, Event::Recycle { process });
        }
        self.plan_sick_crash(host, process);
        self.deliver(process);
    }

    fn plan_sick_crash(&mut self, host: usize, process: usize) {
        let (until_ms, life_ms) = self.hosts[host].sickness;
        let time_ms = self.now_ms + self.wait_ms(life_ms as f64);
        if time_ms < until_ms {
            self.at(time_ms, Event::Crash { process });
        }
    }

    fn end(&mut self, process: usize, says_goodbye: bool) {
        if says_goodbye {
            self.report(process);
        }
        let worker = self.workers.remove(&process).unwrap();
        let machine = &mut self.hosts[worker.host];
        machine.workers.retain(|other| *other != process);
        if !machine.is_cut {
            let session = &mut self.sessions[process].1;
            session.presence = if says_goodbye {
                Presence::Left
            } else {
                Presence::Closed
            };
            session.seen_ms = self.now_ms;
        }
        self.retire(process);
        // Routine exits are most likely to mislead early in an attempt.
        let is_routine = self.service(worker.host).life_ms.is_some()
            && self.now_ms > self.rollout.canary.since_ms + MINUTE;
        if !is_routine && worker.variant.is_some_and(|(step, _)| step == 0) {
            self.judge_within(4 * SECOND);
        }
    }

    fn retire(&mut self, process: usize) {
        let (reader, session) = self.sessions[process].clone();
        self.ended.entry(reader).or_default().push(session);
    }

    fn replace(&mut self, host: usize, says_goodbye: bool, renames: bool) {
        for process in self.hosts[host].workers.clone() {
            self.end(process, says_goodbye);
        }
        self.hosts[host].name.extend(renames.then_some('+'));
        let restart_ms = self.now_ms + self.rng.random_range(SECOND..40 * SECOND);
        self.start_workers(host, restart_ms);
    }

    fn crash(&mut self, process: usize) {
        let host = self.workers[&process].host;
        let service = self.service(host);
        self.end(process, service.crashes_with_goodbye);
        let machine = &mut self.hosts[host];
        machine
            .name
            .extend((service.renames && service.workers == 1).then_some('+'));
        let delay_ms = match service.restart {
            Restart::Within(ms) => self.rng.random_range(SECOND..ms),
            Restart::BackOff => {
                ((10 * SECOND) << (machine.crashes / service.workers as u32).min(5)).min(5 * MINUTE)
            }
            Restart::Never => return,
        };
        machine.crashes += 1;
        self.at(self.now_ms + delay_ms, Event::Start { host });
    }

    fn is_vulnerable(&self, host: usize) -> bool {
        self.hosts[host].service == 0
            && host.is_multiple_of(self.scenario.one_host_in)
            && self.rollout.step >= self.scenario.faulty_step
    }

    /// Gives a connected process the current policy.
    fn deliver(&mut self, process: usize) {
        let worker = self.workers.get_mut(&process).unwrap();
        let host = worker.host;
        let share = self.rollout.share_on(&self.hosts[host].name);
        let step = (share > 0.0).then_some(self.rollout.step);
        if self.hosts[host].is_cut || worker.variant.map(|(step, _)| step) == step {
            return;
        }
        worker.variant = step.map(|step| (step, self.now_ms));
        let after_ms = match self.scenario.variant {
            _ if step.is_none() || !self.is_vulnerable(host) => return,
            Variant::CrashesOnEveryRead => {
                self.wait_ms(MINUTE as f64 / self.scenario.requests_per_minute / share)
            }
            Variant::Crashes { after_ms } | Variant::Hangs { after_ms } => after_ms,
            Variant::Healthy | Variant::FailsRequests | Variant::HasWrongType => return,
        };
        self.at(
            self.now_ms + after_ms,
            Event::Harm {
                process,
                since_ms: self.now_ms,
            },
        );
    }

    fn report(&mut self, process: usize) {
        let host = self.workers[&process].host;
        let is_mistyped =
            self.scenario.variant == Variant::HasWrongType && self.is_vulnerable(host);
        let worker = self.workers.get_mut(&process).unwrap();
        if self.hosts[host].is_cut || worker.hung_ms.is_some_and(|ms| ms <= worker.reported_ms) {
            return;
        }
        let span_ms = self.now_ms - std::mem::replace(&mut worker.reported_ms, self.now_ms);
        let requests = self.scenario.requests_per_minute * span_ms as f64 / MINUTE as f64;
        if !self.rng.random_bool(requests.min(1.0)) {
            return;
        }
        let reader = &self.sessions[process].0;
        self.known_readers.insert(reader.service.clone());
        if self.now_ms < START {
            return;
        }
        let variant_ms = worker.variant.map_or(0, |_| self.now_ms);
        let (served_ms, wrong_type_ms) = if is_mistyped {
            (0, variant_ms)
        } else {
            (variant_ms, 0)
        };
        let times = HostReads {
            read_ms: self.now_ms,
            served_ms,
            wrong_type_ms,
        };
        let count = requests.ceil() as u64 * self.scenario.reads_per_request;
        let reads = self.reads.entry(reader.clone()).or_default();
        reads.merge(ProcessReads::new(times, count, Some(process as u64)));
    }

    fn set_contact(&mut self, host: usize, is_cut: bool, presence: Presence) {
        self.hosts[host].is_cut = is_cut;
        for process in self.hosts[host].workers.clone() {
            let (reader, session) = &mut self.sessions[process];
            session.seen_ms = self.now_ms;
            session.presence = presence;
            if is_cut && session.is_node_lost() {
                self.reads.remove(reader);
            }
            self.deliver(process);
        }
        self.judge_within(11 * SECOND);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Recycle { process }
            | Event::Crash { process }
            | Event::Harm { process, .. }
            | Event::Report { process }
                if !self.workers.contains_key(&process) => {}
            Event::Start { host } => self.start(host),
            Event::Deploy { host } => self.replace(
                host,
                self.service(host).says_goodbye,
                self.service(host).renames,
            ),
            Event::Kill { host } => self.replace(host, false, true),
            Event::Remove { host } => {
                self.hosts[host].is_removed = true;
                self.replace(host, self.service(host).says_goodbye, false);
            }
            Event::Sicken {
                host,
                for_ms,
                life_ms,
            } => {
                self.hosts[host].sickness = (self.now_ms + for_ms, life_ms);
                for process in self.hosts[host].workers.clone() {
                    self.plan_sick_crash(host, process);
                }
            }
            Event::Recycle { process } => {
                if let Worker {
                    host,
                    hung_ms: None,
                    ..
                } = self.workers[&process]
                {
                    self.end(process, self.service(host).says_goodbye);
                    self.at(self.now_ms + SECOND, Event::Start { host });
                }
            }
            Event::Crash { process } => self.crash(process),
            Event::Harm { process, since_ms } => self.harm(process, since_ms),
            Event::Report { process } => {
                self.report(process);
                self.at(self.now_ms + MINUTE, event);
            }
            Event::Job { service, host } => {
                let name = host.map_or(format!("job-{}", self.now_ms), |host| {
                    self.hosts[host].name.clone()
                });
                let age_ms = self.rng.random_range(SECOND..2 * MINUTE);
                let presence = if self.rng.random_bool(0.5) {
                    Presence::Left
                } else {
                    Presence::Closed
                };
                let process = self.add_session(service, name, age_ms, presence);
                self.retire(process);
            }
            Event::Cut {
                host,
                is_node_lost: true,
            } => self.set_contact(host, true, Presence::Streaming),
            Event::Cut { host, .. } => self.set_contact(host, true, Presence::Silent),
            Event::Reconnect { host } => self.set_contact(host, false, Presence::Streaming),
            Event::Election { for_ms } => self.leaderless_until_ms = self.now_ms + for_ms,
            Event::TripleTraffic => self.traffic = 3,
            Event::Judge => {}
        }
    }

    fn harm(&mut self, process: usize, since_ms: u64) {
        let worker = self.workers.get_mut(&process).unwrap();
        match self.scenario.variant {
            _ if worker.variant.is_none_or(|(_, ms)| ms != since_ms) => {}
            Variant::Hangs { .. } => worker.hung_ms = worker.hung_ms.or(Some(self.now_ms)),
            _ => self.crash(process),
        }
    }

    /// A leader judges every second. Here it does so after each event that can start a withdrawal, and otherwise rarely.
    fn judge_within(&mut self, delay_ms: u64) {
        if self.now_ms >= START && self.now_ms + delay_ms < self.next_round_ms {
            self.next_round_ms = self.now_ms + delay_ms;
            self.at(self.next_round_ms, Event::Judge);
        }
    }

    fn judge(&mut self) -> Option<Outcome> {
        self.next_round_ms = u64::MAX;
        let longest_ms = if self.rollout.canary.is_waiting {
            MINUTE
        } else {
            4 * MINUTE
        };
        self.judge_within((self.scenario.every_ms / 10).clamp(15 * SECOND, longest_ms));
        if self.now_ms < self.leaderless_until_ms {
            return None;
        }
        for (process, worker) in &self.workers {
            if !self.hosts[worker.host].is_cut {
                self.sessions[*process].1.seen_ms = self.now_ms;
            }
        }
        let running = self.workers.keys().map(|process| &self.sessions[*process]);
        let running = running.map(|(reader, session)| (reader.clone(), vec![*session]));
        let fleet = Fleet::new(self.now_ms, START, self.scenario.every_ms).with(
            self.known_readers.clone(),
            self.reads.clone(),
            self.ended.clone().into_iter().chain(running),
        );
        let exposed = self
            .workers
            .values()
            .filter(|worker| worker.variant.is_some())
            .count();
        let before = self.rollout.canary.clone();
        let outcome = self
            .rollout
            .judge(&self.scenario, &fleet, exposed, &mut self.rng);
        if self.rollout.canary != before {
            self.judge_within(SECOND);
        }
        for process in Vec::from_iter(self.workers.keys().copied()) {
            self.deliver(process);
        }
        outcome
    }

    pub(super) fn run(mut self) -> (Outcome, Rollout) {
        while let Some(Reverse((time_ms, event))) = self.events.pop()
            && time_ms < self.scenario.end_ms()
        {
            self.now_ms = time_ms;
            self.happen(event);
            if event == Event::Judge
                && time_ms == self.next_round_ms
                && let Some(outcome) = self.judge()
            {
                return (outcome, self.rollout);
            }
        }
        (Outcome::NeedsPerson, self.rollout)
    }
}
