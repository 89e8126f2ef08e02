//! A seeded week of an ordinary fleet, and the faults that must stand out from it.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::usage::Gathered;

/// In minutes, like all times here.
const STEP: u64 = 3;
/// The longest `for` among the alerts on clients and relays.
const ALERT_DELAY: u64 = 15;
/// `checkout` has a sidecar in each pod, and `legacy` never closes its client.
const SERVICES: [&str; 3] = ["shop", "checkout", "legacy"];

struct Pod {
    process: Process,
    sidecar: Option<u64>,
}

struct Fleet {
    world: World,
    random: StdRng,
    pods: BTreeMap<&'static str, Vec<Pod>>,
    /// The pods of lost machines, with the time at which each is started elsewhere.
    rescheduled: Vec<(u64, &'static str)>,
    minute: u64,
}

impl Fleet {
    fn new(seed: u64) -> Self {
        let mut fleet = Self {
            world: World::new(),
            random: StdRng::seed_from_u64(seed),
            pods: BTreeMap::new(),
            rescheduled: Vec::new(),
            minute: 0,
        };
        for service in SERVICES.repeat(6) {
            fleet.start_pod(service);
        }
        fleet
    }

    fn happens(&mut self, times_a_day: u32) -> bool {
        self.random.random_ratio(times_a_day, (DAY / STEP) as u32)
    }

    fn start_pod(&mut self, service: &'static str) {
        let host = format!("{service}-{}", self.world.tick());
        let sidecar = (service == "checkout").then(|| self.world.start_relay(&host, "sidecars"));
        let process = self.world.start_at(sidecar, service, &host);
        process.stream.sessions.note_report(&production(), service);
        self.pods
            .entry(service)
            .or_default()
            .push(Pod { process, sidecar });
    }

    fn oldest_pod(&mut self, service: &str) -> Pod {
        self.pods.get_mut(service).unwrap().remove(0)
    }

    fn stop_pod(&mut self, service: &str) {
        let Pod { process, sidecar } = self.oldest_pod(service);
        match service {
            "legacy" => drop(process),
            // It drains its requests for longer than its sidecar waits.
            "checkout" if self.random.random_bool(0.5) => drop(process.fall_silent()),
            _ => process.close(),
        }
        if let Some(run) = sidecar {
            self.world.stop_relay(run);
        }
    }

    /// New pods start before the old ones stop.
    fn deploy(&mut self, service: &'static str) {
        for _ in 0..self.pods[service].len().div_ceil(2) {
            self.start_pod(service);
            self.start_pod(service);
            self.stop_pod(service);
            self.stop_pod(service);
        }
    }

    fn autoscale(&mut self, service: &'static str) {
        let target = self.random.random_range(4..10);
        while self.pods[service].len() < target {
            self.start_pod(service);
        }
        while self.pods[service].len() > target {
            self.stop_pod(service);
        }
    }

    fn lose_machine(&mut self) {
        for service in ["shop", "shop", "checkout", "legacy"] {
            let Pod { process, sidecar } = self.oldest_pod(service);
            if let Some(run) = sidecar {
                self.world.lose_relay(run);
            }
            process.fall_silent();
            // That service makes do with one host less, while it has enough.
            if service != "legacy" || self.pods[service].len() < 4 {
                self.rescheduled.push((self.minute + 6, service));
            }
        }
    }

    fn run_jobs(&mut self) {
        let world = &self.world;
        let host = format!("job-{}", world.tick());
        world
            .node
            .note_service(&production(), profile("edge", &host), true);
        world.node.note_report(&production(), "edge");
        // These poll, and exit after their first report.
        for (service, every) in [("hourly", 60), ("nightly", DAY)] {
            if self.minute.is_multiple_of(every) {
                world.poll_once(service, &format!("{service}-{host}"));
                world.node.note_report(&production(), service);
            }
        }
    }

    fn step(&mut self) -> Census {
        for service in SERVICES {
            if self.happens(2) {
                self.deploy(service);
            }
            if self.happens(12) {
                self.autoscale(service);
            }
        }
        if self.minute % 480 == 240 {
            self.lose_machine();
        }
        while let Some((_, service)) = self.rescheduled.pop_if(|(due, _)| *due <= self.minute) {
            self.start_pod(service);
        }
        self.run_jobs();
        self.minute += STEP;
        self.world.wait(STEP)
    }

    /// Runs `fault` before each step. Requires that `id` warns throughout, which fires an alert.
    fn assert_alert(&mut self, id: &str, minutes: u64, fault: impl Fn(&mut Self)) {
        assert!(minutes > ALERT_DELAY);
        for _ in 0..minutes / STEP {
            fault(self);
            let warnings = warnings(&self.step());
            assert!(
                warnings.iter().any(|one| one.starts_with(id)),
                "minute {}: {warnings:?}",
                self.minute
            );
        }
    }

    /// How many clients with this prefix a receipt names.
    fn named(&self, id: &str) -> usize {
        let census = self.world.census();
        let absences = census.absences(&[production()], Version::MAX, &BTreeSet::new());
        assert!(!absences.is_empty);
        absences
            .clients
            .iter()
            .filter(|one| one.id().starts_with(id))
            .count()
    }

    fn start_region(&mut self, relay: Option<u64>) -> Vec<Process> {
        let region = (0..12)
            .map(|n| self.world.start_at(relay, "shop", &format!("eu-{n}")))
            .collect();
        for _ in 0..20 {
            self.step();
        }
        region
    }
}

#[test]
fn in_an_ordinary_week_no_warning_lasts_and_clean_up_can_call_a_flag_unused() {
    let mut fleet = Fleet::new(83);
    let began_ms = fleet.world.tick();
    let mut streak = 0;
    let mut warned = 0;
    while fleet.minute < 7 * DAY {
        let census = fleet.step();
        let warnings = warnings(&census);
        streak = if warnings.is_empty() {
            0
        } else {
            streak + STEP
        };
        assert!(streak <= 12, "minute {}: {warnings:?}", fleet.minute);
        warned += u64::from(streak > 0) * STEP;
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for (reader, processes) in census.processes_by_host(&production()) {
            services
                .entry(reader.service)
                .or_default()
                .extend(processes);
        }
        assert!(services.contains_key("shop"));
        for (service, processes) in services {
            let lifetimes = crate::exits::Lifetimes::new(&processes, census.now_ms);
            let found = lifetimes.crash_loop(census.now_ms.saturating_sub(600_000)..census.now_ms);
            assert!(
                found.is_none(),
                "minute {}: {service} restarts",
                fleet.minute
            );
        }
        // A flag without reads is unused exactly if there is no blind spot.
        let blind_spots = Gathered::since(began_ms)
            .with_roster(&census, &production())
            .blind_spots();
        assert_eq!(
            blind_spots.is_empty(),
            warnings.is_empty(),
            "{blind_spots:?}"
        );
    }
    assert!(
        (1..7 * DAY / 20).contains(&warned),
        "warnings in {warned} minutes"
    );
}

#[test]
fn the_clients_of_a_stopped_proxy_are_counted_all_day() {
    let mut fleet = Fleet::new(1);
    drop(fleet.start_region(None));
    for _ in 0..23 * 60 / STEP {
        fleet.step();
    }
    let closed = fleet
        .world
        .absent()
        .unwrap()
        .closed_without_goodbye
        .unwrap();
    assert_eq!(closed["shop"], 12);
}

#[test]
fn a_cut_off_region_behind_a_relay_alerts_however_many_clients_start_elsewhere() {
    let mut fleet = Fleet::new(2);
    let relay = fleet.world.start_relay("eu", "eu");
    let _region = fleet.start_region(Some(relay));
    fleet.world.lose_relay(relay);
    fleet.assert_alert("relay eu", 180, |fleet| fleet.start_pod("shop"));
    fleet.assert_alert("eu-", 180, |_| {});
    assert_eq!(fleet.named("eu-"), 12);
}

#[test]
fn a_cut_off_region_without_a_relay_alerts_during_autoscaling_and_stays_in_receipts() {
    let mut fleet = Fleet::new(3);
    for process in fleet.start_region(None) {
        process.fall_silent();
    }
    fleet.assert_alert("eu-", 18, |fleet| fleet.start_pod("shop"));
    for _ in 0..12 {
        fleet.start_pod("shop");
    }
    assert_eq!(warnings(&fleet.step()), NOBODY);
    assert_eq!(fleet.named("eu-"), 12);
}

#[test]
fn a_client_with_an_expired_token_alerts_past_the_retention() {
    let mut fleet = Fleet::new(4);
    let key = fleet.world.start("billing", "billing-1").fall_silent();
    fleet.world.ended_tokens.insert("billing");
    fleet.assert_alert("billing-1", DAY + 60, |fleet| {
        fleet.world.node.note_refusal(key.clone())
    });
    assert_eq!(fleet.named("billing-1"), 1);
}

#[test]
fn a_relay_with_an_expired_token_alerts_past_the_retention() {
    let mut fleet = Fleet::new(5);
    let relay = fleet.world.start_relay("eu", "eu");
    fleet.world.lose_relay(relay);
    fleet.world.ended_tokens.insert("eu");
    fleet.assert_alert("relay eu", DAY + 60, |fleet| {
        fleet.world.node.note_relay_refusal(Some("eu".into()))
    });
    assert_eq!(fleet.named("relay eu"), 1);
}

#[test]
fn a_client_that_a_recovered_cluster_does_not_know_alerts() {
    let mut fleet = Fleet::new(6);
    let key = fleet.world.key("newer-than-the-backup");
    fleet.assert_alert("unknown", 60, |fleet| {
        fleet.world.node.note_refusal(key.clone())
    });
    assert_eq!(fleet.world.absent().unwrap().unknown_refused, Some(1));
}
