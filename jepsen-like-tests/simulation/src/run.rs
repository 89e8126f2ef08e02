//! One seed from beginning to end: faults while clients work, then healing, then the reckoning.
//!
//! 1. The cluster forms; clients read and write.
//! 2. For the time that was asked for, faults begin and end.
//! 3. Everything is healed. Within [`RECOVER_MS`] a write must be acknowledged, and all nodes must be
//!    in one state behind one leader.
//! 4. Clients stop; every register is read through every node.
//! 5. A quiet phase must produce a receipt "to all"; the history is judged.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use jepsen_like_tests::Result;
use jepsen_like_tests::checkers::judge::{self, Demand};
use jepsen_like_tests::checkers::kill_switch::longest_wait;
use jepsen_like_tests::history::{Event, Header, History, Outcome, Recorder};
use jepsen_like_tests::workloads::quiet;

use super::clients::Clients;
use super::cluster::{Cluster, addresses};
use super::faults::Faults;
use super::kill_switches::KillSwitches;
use super::relays::SimRelay;
use super::swarm::{Kind, Parameters, Planned};
use super::trace::Trace;
use super::universe::Universe;

/// After healing, until writes go on and all nodes are in one state.
const RECOVER_MS: u64 = 10_000;

/// Longest time, from healing, until a node that is being replaced is a member again.
const REPLACED_MS: u64 = 30_000;

/// After that clients go on for as long, without faults.
const CALM_MS: u64 = 2_000;

/// Between two looks at what was seen.
const LOOK_MS: u64 = 250;

/// Longest time for the last reads.
const LAST_READS_MS: u64 = 20_000;

/// A run of fewer acknowledged writes shows too little.
const WRITES_MIN: usize = 10;

/// How a seed is run.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the trace is written as text.
    pub trace: Option<PathBuf>,
    /// Numbers of planned faults that are left out.
    pub without: Vec<usize>,
}

/// What came of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// Every promise was kept, and enough was seen.
    Valid,
    /// One was broken.
    Invalid,
    /// It cannot be said.
    Unknown,
}

/// A run, told.
#[derive(Clone, Debug)]
pub struct Report {
    /// The verdict.
    pub judgement: Judgement,
    /// What is wrong, or what is missing.
    pub complaints: Vec<String>,
    /// How often what happened.
    pub counts: BTreeMap<String, u64>,
    /// The digest over everything that happened, and of how many events.
    pub trace: (u64, u64),
    /// Simulated milliseconds.
    pub simulated_ms: u64,
}

/// The world of one seed.
struct World {
    universe: Universe,
    cluster: Cluster,
    clients: Clients,
    relays: Vec<SimRelay>,
    faults: Faults,
    /// Only in a run with episodes.
    kill_switches: Option<KillSwitches>,
    recorder: Recorder,
}

/// The faults that a seed plans, as lines.
pub fn planned(parameters: &Parameters) -> Vec<String> {
    parameters.plan().iter().map(Planned::to_string).collect()
}

/// Runs a seed.
///
/// # Errors
/// When the simulation itself cannot run; that is no verdict.
pub fn run(parameters: &Parameters, options: &Options) -> Result<Report> {
    let panics = count_panics();
    super::log::watch_over();
    let trace = match &options.trace {
        Some(path) => Trace::to_file(path)?,
        None => Trace::default(),
    };
    pennon_raft_store::dice::load(parameters.seed);
    let mut world = World::new(parameters, options, trace)?;
    let mut complaints = world.play(parameters)?;
    let mut unknown = Vec::new();
    complaints.append(&mut world.cluster.seen.wrong);
    world.judge(&mut complaints, &mut unknown);
    if parameters.kinds.contains(&Kind::WorstDay) && complaints.is_empty() {
        complaints.extend(world.cluster.worst_day()?);
    }
    let panicked = panics.load(Ordering::Relaxed);
    if panicked > 0 {
        complaints.push(format!("{panicked} panics"));
    }
    let judgement = match (complaints.is_empty(), unknown.is_empty()) {
        (false, _) => Judgement::Invalid,
        (true, false) => Judgement::Unknown,
        (true, true) => Judgement::Valid,
    };
    complaints.append(&mut unknown);
    let mut state = world.universe.lock();
    Ok(Report {
        judgement,
        complaints,
        counts: state.counts.clone(),
        trace: state.trace.digest(),
        simulated_ms: state.now_ms,
    })
}

/// Counts panics from now on, of nodes and clients alike; each is printed as usual.
fn count_panics() -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let usual = std::panic::take_hook();
    let counted = count.clone();
    std::panic::set_hook(Box::new(move |info| {
        counted.fetch_add(1, Ordering::Relaxed);
        usual(info);
    }));
    count
}

impl World {
    fn new(parameters: &Parameters, options: &Options, trace: Trace) -> Result<World> {
        let universe = Universe::new(parameters.seed, trace);
        universe.lock().net.usual.delay_ms = parameters.delay_ms;
        universe.note(format_args!("{parameters}"));
        let cluster = Cluster::new(&universe, parameters);
        let times = universe.clone();
        let recorder = Recorder::with_times(move || times.now());
        let mut world = World {
            cluster,
            clients: Clients::new(&universe, parameters, &recorder),
            relays: SimRelay::all(&universe, parameters),
            faults: Faults::new(Vec::new(), Vec::new()),
            kill_switches: (!parameters.episodes.is_empty())
                .then(|| KillSwitches::new(&universe, parameters.seed)),
            recorder,
            universe,
        };
        let machines = world
            .clients
            .hosts
            .iter()
            .chain(world.relays.iter().map(|relay| &relay.host))
            .map(|host| host.machine)
            .collect();
        let mut plan = parameters.plan();
        plan.retain(|planned| !options.without.contains(&planned.number));
        world.faults = Faults::new(plan, machines);
        Ok(world)
    }

    fn step(&mut self) -> Result<u64> {
        self.universe.tick();
        let now_ms = self.universe.lock().now_ms;
        self.faults
            .tick(&mut self.cluster, &mut self.clients, now_ms);
        self.cluster.tick(now_ms)?;
        for relay in &mut self.relays {
            relay.tick(now_ms)?;
        }
        self.clients.tick();
        if let Some(kill_switches) = &mut self.kill_switches {
            kill_switches.host.tick();
        }
        Ok(now_ms)
    }

    /// Steps until a condition holds; false when time is up first.
    fn step_until(&mut self, until_ms: u64, holds: impl Fn(&World) -> bool) -> Result<bool> {
        loop {
            if holds(self) {
                return Ok(true);
            }
            if self.step()? >= until_ms {
                return Ok(false);
            }
        }
    }

    fn acknowledged(&self) -> usize {
        self.recorder.count(|operation| operation.is_acknowledged())
    }

    /// Whether somebody has evaluated when the time was over that a receipt names.
    fn has_outlived(&self) -> bool {
        let off_ms = self.cluster.parameters.clocks_off_ms();
        let (mut settled, mut last) = (u64::MAX, 0);
        self.recorder.look(|event| match event {
            Event::Receipt(one) => {
                let after = one.at + (one.settled_in_ms + off_ms) * 1_000_000;
                settled = settled.min(after);
            }
            Event::Evaluation(one) if one.fresh => last = last.max(one.began),
            _ => {}
        });
        settled <= last
    }

    /// Stops the kill switches, and adds what they met to the history.
    fn record_episodes(&mut self, parameters: &Parameters, wrong: &mut Vec<String>) {
        let Some(kill_switches) = &mut self.kill_switches else {
            return;
        };
        kill_switches.stop();
        for episode in &parameters.episodes {
            // A follower's fault may show only once it leads, as with the first large entry. So if the leader must go,
            // each faulty follower may win once, and the time to settle counts from the first other election.
            let mut elections_ms = self.cluster.seen.elections_ms.clone();
            if !episode.keeps_leader {
                elections_ms.retain(|ms| !self.cluster.seen.faulty_elections_ms.contains(ms));
            }
            let seen = kill_switches.seen_during(episode, &elections_ms);
            if episode.keeps_leader && !seen.elections.is_empty() {
                wrong.push(format!("a sound leader was replaced during {}", seen.what));
            }
            let waited_ms = longest_wait(&seen).map_or(0, |(_, waited)| waited / 1_000_000);
            let elections = seen.elections.len();
            tracing::info!(waited_ms, elections, "{}", seen.what);
            self.universe.count("episodes", 1);
            self.recorder.add_event(Event::Lasting(seen));
        }
    }

    /// All phases; what was wrong with liveness.
    fn play(&mut self, parameters: &Parameters) -> Result<Vec<String>> {
        let mut wrong = Vec::new();
        if !self.step_until(5_000, |world| world.cluster.converged())? {
            wrong.push("no cluster formed within 5 s".to_owned());
        }
        self.clients.start(parameters)?;
        if let Some(kill_switches) = &mut self.kill_switches {
            kill_switches.start(parameters)?;
        }
        self.step_until(parameters.seconds * 1000, |_| false)?;
        self.record_episodes(parameters, &mut wrong);
        let healed_ms = self.universe.lock().now_ms;
        self.universe.note(format_args!("healed"));
        self.faults
            .heal(&mut self.cluster, &mut self.clients, healed_ms);
        for relay in &mut self.relays {
            relay.heal(healed_ms)?;
        }
        let before = self.acknowledged();
        let recover_ms = healed_ms + RECOVER_MS;
        if !self.step_until(recover_ms, |world| world.acknowledged() > before)? {
            wrong.push(format!("no write within {RECOVER_MS} ms of healing"));
        }
        let written_ms = self.universe.lock().now_ms - healed_ms;
        self.universe
            .count("ms until a write after healing", written_ms);
        let replaced_ms = healed_ms + REPLACED_MS;
        if !self.step_until(replaced_ms, |world| world.cluster.is_whole())? {
            wrong.push(format!("no new member within {REPLACED_MS} ms of healing"));
        }
        let calm_ms = healed_ms + written_ms + CALM_MS;
        self.step_until(calm_ms, |_| false)?;
        // Faults may have left time for so little that nobody has heard of a receipt and outlived it.
        // Receipts time out while a member is missing, so this time counts from its replacement.
        let end_ms = self.universe.lock().now_ms + 2 * parameters.bound_ms + CALM_MS;
        while parameters.settles() && !self.has_outlived() {
            let next_ms = self.universe.lock().now_ms + LOOK_MS;
            if next_ms > end_ms {
                break;
            }
            self.step_until(next_ms, |_| false)?;
        }
        // The last reads are many; they need not be slow.
        self.universe.lock().net.all_quick();
        self.clients.reckon();
        let end_ms = self.universe.lock().now_ms + LAST_READS_MS;
        if !self.step_until(end_ms, |world| world.clients.are_done())? {
            wrong.push(format!("the last reads took more than {LAST_READS_MS} ms"));
            return Ok(wrong);
        }
        self.clients.start_quiet_phase()?;
        let end_ms = self.universe.lock().now_ms + 2 * quiet::WAIT_MAX.as_millis() as u64;
        if !self.step_until(end_ms, |world| world.clients.is_quiet_phase_done())? {
            wrong.push("the quiet phase did not end".into());
        }
        let end_ms = self.universe.lock().now_ms + CALM_MS;
        if !self.step_until(end_ms, |world| world.cluster.converged())? {
            let states = self.cluster.states();
            wrong.push(format!("no convergence after healing: {states:?}"));
        }
        Ok(wrong)
    }

    fn judge(&self, complaints: &mut Vec<String>, unknown: &mut Vec<String>) {
        let operations = self.recorder.operations();
        let mut state = self.universe.lock();
        let mut count = |name: &str, holds: fn(&Outcome) -> bool| {
            let found = operations.iter().filter(|one| holds(&one.outcome)).count();
            state.count(name, found as u64);
        };
        count("writes", |outcome| {
            matches!(outcome, Outcome::Written { .. })
        });
        count("reads", |outcome| matches!(outcome, Outcome::Read { .. }));
        count("conflicts", |outcome| {
            matches!(outcome, Outcome::Conflict { .. })
        });
        count("unknown outcomes", |outcome| *outcome == Outcome::Unknown);
        count("not done", |outcome| *outcome == Outcome::NotDone);
        drop(state);
        let parameters = &self.cluster.parameters;
        let nodes = addresses(parameters.nodes);
        let demand = Demand {
            writes_min: WRITES_MIN,
            reads_min: 1,
            bound_ms: parameters.bound_at_most_ms(),
            clocks_off_ms: parameters.clocks_off_ms(),
            finals_min: parameters.lasting + parameters.passing,
            change_sets_min: 1,
            exposures_min: 1,
            exposures_may_go: parameters.may_forget(),
            exposures_gap_until: self.cluster.stated_gap_ms() * 1_000_000,
            stream_items_min: 1,
            rises_min: 1,
            receipts_min: usize::from(parameters.settles()),
            ..Demand::default()
        };
        let header = Header::new(parameters.seed, nodes, demand);
        let history = self.recorder.history(header);
        self.count_exposures(&history);
        let is_to_all = |event: &&Event| matches!(event, Event::Receipt(one) if one.to_all);
        let to_all = history.events.iter().filter(is_to_all).count();
        self.universe.count("receipts to all", to_all as u64);
        for line in judge::judge(&history).lines {
            let said = || {
                let complaints = line.complaints.iter();
                let complaints = complaints.map(|(rule, what, _)| format!("\n  {rule}: {what}"));
                format!(
                    "{}: {}{}",
                    line.checker,
                    line.shows,
                    complaints.collect::<String>()
                )
            };
            match line.judgement {
                judge::Judgement::Invalid => complaints.push(said()),
                judge::Judgement::Unknown => unknown.push(said()),
                judge::Judgement::Valid | judge::Judgement::NotAsked => {}
            }
        }
        complaints.extend(self.clients.complaints());
        let terms = self.cluster.terms_led();
        if terms == 0 {
            unknown.push("nobody ever led".to_owned());
        }
    }

    /// Notes how many exposures count in the end, and how many of them nodes have forgotten.
    fn count_exposures(&self, history: &History) {
        let mut held = history.events.iter().filter_map(|event| match event {
            Event::ExposuresHeld(held) => Some(held),
            _ => None,
        });
        if let Some(held) = held.next() {
            let counted: u64 = held.counts.iter().map(|one| one.count).sum();
            let shown = held.events.len() as u64;
            self.universe.count("exposures", counted);
            self.universe
                .count("exposures forgotten", counted.saturating_sub(shown));
        }
    }
}
