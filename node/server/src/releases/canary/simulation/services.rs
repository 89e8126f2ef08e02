//! The services of a run, and what happens to them whatever the flag serves.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::world::{Event, World};
use super::{Disturbance, HOUR, MINUTE, SECOND, START};

const DEPLOYS_PER_HOUR: f64 = 4.0 / 24.0;
const KILLS_PER_HOST_AND_HOUR: f64 = 0.01;
const FAILOVERS_PER_HOUR: f64 = 0.2;
const PARTITIONS_PER_HOUR: f64 = 0.2;
const SCALE_OUTS_PER_HOUR: f64 = 1.5;
const JOBS_PER_HOUR: f64 = 6.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Restart {
    /// Within so long.
    Within(u64),
    /// After ten seconds, and twice as long each time, up to five minutes.
    BackOff,
    Never,
}

#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) hosts: usize,
    pub(super) workers: usize,
    /// After so long, a worker is recycled.
    pub(super) life_ms: Option<u64>,
    /// Whether a host has another name after a deploy, or after a crash of its only worker.
    pub(super) renames: bool,
    pub(super) says_goodbye: bool,
    pub(super) crashes_with_goodbye: bool,
    pub(super) restart: Restart,
    /// Whether it runs on the machines of other such services.
    pub(super) shares_hosts: bool,
}

impl Service {
    pub(super) fn steady(rng: &mut StdRng) -> Self {
        Self {
            hosts: rng.random_range(4..=20),
            workers: 1,
            life_ms: None,
            renames: rng.random_bool(0.5),
            says_goodbye: false,
            crashes_with_goodbye: false,
            restart: Restart::Within(40 * SECOND),
            shares_hosts: false,
        }
    }

    pub(super) fn any(rng: &mut StdRng) -> Self {
        let life_ms = *[20 * SECOND, 2 * MINUTE, 10 * MINUTE, HOUR]
            .choose(rng)
            .unwrap();
        let says_goodbye = rng.random_bool(0.7);
        let renames = rng.random_bool(0.5);
        Self {
            hosts: *[1, 2, 3, 5, 10].choose(rng).unwrap(),
            workers: *[1, 2, 4].choose(rng).unwrap(),
            life_ms: rng.random_bool(0.5).then_some(life_ms),
            renames,
            says_goodbye,
            crashes_with_goodbye: says_goodbye && rng.random_bool(0.5),
            restart: match rng.random_range(0..10) {
                0 => Restart::Never,
                1..4 => Restart::BackOff,
                _ => Restart::Within(3 * SECOND),
            },
            shares_hosts: !renames && rng.random_bool(0.5),
        }
    }
}

impl World {
    fn times(&mut self, per_hour: f64, from_ms: u64) -> Vec<u64> {
        let end_ms = self.scenario.end_ms();
        let mut time_ms = from_ms;
        let times = std::iter::repeat_with(|| {
            time_ms += self.wait_ms(HOUR as f64 / per_hour);
            time_ms
        });
        times.take_while(|time_ms| *time_ms < end_ms).collect()
    }

    pub(super) fn plan_service(&mut self, service: usize) {
        let Service {
            hosts,
            life_ms,
            shares_hosts,
            ..
        } = self.scenario.services[service];
        // No rule looks further back on workers that are recycled so often.
        let from_ms = life_ms.map_or(0, |ms| START.saturating_sub(40 * MINUTE + 4 * ms));
        for number in 0..hosts {
            let name = if shares_hosts {
                format!("vm{number}")
            } else {
                format!("s{service}-{number}")
            };
            let host = self.add_host(service, name, from_ms);
            for time_ms in self.times(KILLS_PER_HOST_AND_HOUR, from_ms) {
                self.at(time_ms, Event::Kill { host });
            }
        }
        for time_ms in self.times(DEPLOYS_PER_HOUR, from_ms) {
            self.plan_deploy(service, time_ms);
        }
        // Half of the services have jobs, and half have an autoscaler that adds up to half as many hosts again.
        let own = self.hosts_of(service);
        if self.rng.random_bool(0.5) {
            for time_ms in self.times(JOBS_PER_HOUR, START - HOUR) {
                let host = own[..hosts.min(4)].choose(&mut self.rng).copied();
                let host = if self.rng.random_bool(0.7) {
                    host
                } else {
                    None
                };
                self.at(time_ms, Event::Job { service, host });
            }
        }
        if hosts >= 4 && self.rng.random_bool(0.5) {
            for time_ms in self.times(SCALE_OUTS_PER_HOUR, from_ms.max(START - HOUR)) {
                let end_ms = time_ms + self.rng.random_range(2 * MINUTE..40 * MINUTE);
                for _ in 0..self.rng.random_range(2..=hosts / 2) {
                    self.plan_visit(service, time_ms, end_ms);
                }
            }
        }
    }

    /// A host that exists only for a time.
    fn plan_visit(&mut self, service: usize, from_ms: u64, until_ms: u64) {
        let name = format!("extra{}", self.rng.random::<u32>());
        let host = self.add_host(service, name, from_ms);
        self.at(until_ms, Event::Remove { host });
    }

    fn plan_deploy(&mut self, service: usize, time_ms: u64) {
        let length_ms = self.rng.random_range(10 * SECOND..10 * MINUTE);
        for host in self.hosts_of(service) {
            let turn_ms = time_ms + self.rng.random_range(0..length_ms);
            self.at(turn_ms, Event::Deploy { host });
        }
    }

    /// A service that reads the flag in short runs, each on a new host.
    pub(super) fn plan_runs(&mut self, starts: impl Iterator<Item = u64>) {
        let service = self.scenario.services.len();
        self.scenario.services.push(Service {
            says_goodbye: true,
            ..Service::steady(&mut self.rng)
        });
        let length_ms = self.rng.random_range(10 * SECOND..3 * MINUTE);
        for start_ms in starts {
            self.plan_visit(service, start_ms, start_ms + length_ms);
        }
    }

    pub(super) fn plan_cluster_faults(&mut self) {
        for (per_hour, is_node_lost, longest_ms) in [
            (FAILOVERS_PER_HOUR, true, 15 * SECOND),
            (PARTITIONS_PER_HOUR, false, 4 * MINUTE),
        ] {
            for time_ms in self.times(per_hour, START - HOUR) {
                let for_ms = self.rng.random_range(SECOND..longest_ms);
                if self.rng.random_bool(0.5) {
                    self.at(time_ms, Event::Election { for_ms });
                }
                for host in 0..self.host_count() {
                    if self.rng.random_ratio(1, 3) {
                        self.at(time_ms, Event::Cut { host, is_node_lost });
                        self.at(time_ms + for_ms, Event::Reconnect { host });
                    }
                }
            }
        }
    }

    /// It hits the first service, at some time during the rollout.
    pub(super) fn plan_disturbance(&mut self, disturbance: Disturbance) {
        let time_ms = START
            + self
                .rng
                .random_range(0..4 * self.scenario.every_ms + 3 * MINUTE);
        let hosts = self.hosts_of(0);
        let sick = |host, for_ms, life_ms| Event::Sicken {
            host,
            for_ms,
            life_ms,
        };
        match disturbance {
            Disturbance::RecentDeploy => self.plan_deploy(0, START - 2 * MINUTE),
            Disturbance::HourlyDeploys => {
                for time_ms in self.times(1.0, 0) {
                    self.plan_deploy(0, time_ms);
                }
            }
            Disturbance::TripledTraffic => self.at(time_ms, Event::TripleTraffic),
            Disturbance::Outage => hosts
                .iter()
                .for_each(|host| self.at(time_ms, sick(*host, 3 * MINUTE, 5 * SECOND))),
            Disturbance::CrashingDeploy => {
                for host in hosts {
                    let turn_ms = time_ms + self.rng.random_range(0..2 * MINUTE);
                    self.at(turn_ms, sick(host, 15 * MINUTE, SECOND));
                }
            }
            Disturbance::FaultyHost => {
                let host = *hosts.choose(&mut self.rng).unwrap();
                self.at(time_ms, sick(host, 12 * HOUR, 2 * MINUTE));
            }
            Disturbance::Batch => {
                self.plan_runs((0..50).map(|number| time_ms + number * 5 * SECOND))
            }
        }
    }
}
