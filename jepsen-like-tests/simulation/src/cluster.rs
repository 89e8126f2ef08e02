//! The simulated cluster: nodes on their machines, kept alive as a supervisor would, and watched.
//!
//! Watching looks at what nodes are, not at what they say: two leaders in one term, or two states at
//! one version (I4), are seen whenever they exist for a moment.

mod returning;
mod worst_day;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use jepsen_like_tests::Result;
use pennon_evaluator::Digest;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::disk::{Disk, MemoryDisk};
use pennon_raft_store::level::Features;
use pennon_raft_store::raft::Role;
use pennon_server::http::App;
use pennon_server::server::{Extensions, Node, NodeOptions, Storage, Surroundings};
use tokio_util::sync::CancellationToken;

use super::control::Control;
use super::disk::{SimDisk, Speed};
use super::host::{BEGIN_UNIX_MS, Clocks, Host};
use super::network::Wires;
use super::operator::{Operator, Step};
use super::swarm::Parameters;
use super::universe::{Power, Universe};

pub(crate) const API: u16 = 7400;
const PEER: u16 = 7500;

/// Until a process that ended is started again, in milliseconds.
const SUPERVISOR_MS: u64 = 1_000;
/// What a node complains of whose disk failed when it stored exposures, or when it opened their store.
const EXPOSURES_FAILED: [&str; 2] = ["storing failed", "exposures: Input/output error"];

/// What one life of a node tells the outside.
#[derive(Clone, Default)]
struct Handle(Arc<Mutex<Told>>);

#[derive(Default)]
struct Told {
    app: Option<Arc<App>>,
    /// It stopped as it was told to.
    stopped: bool,
    /// It ended by itself.
    failed: Option<String>,
}

impl Handle {
    fn told(&self) -> std::sync::MutexGuard<'_, Told> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One node.
pub(crate) struct Member {
    pub(crate) host: Host,
    /// What the next life finds.
    memory: MemoryDisk,
    pub(crate) disk: Option<SimDisk>,
    pub(crate) speed: Speed,
    handle: Handle,
    stop: CancellationToken,
    /// When it is started again; none while a fault keeps it down.
    start_at_ms: Option<u64>,
    /// Faults that keep it down.
    pub(crate) held: u32,
    /// Its disk was made to fail in this life, or had no space for its first log, so it may end by itself.
    pub(crate) excused: bool,
    /// It has lost everything once, and joins the cluster without a vote.
    joins: bool,
    /// Its node id when it was last seen.
    id: Option<u64>,
    last_log: u64,
    snapshot: u64,
    peer_port: u16,
}

impl Member {
    fn new(host: Host, memory: MemoryDisk, start_at_ms: u64) -> Member {
        Member {
            host,
            memory,
            disk: None,
            speed: Speed::default(),
            handle: Handle::default(),
            stop: CancellationToken::new(),
            start_at_ms: Some(start_at_ms),
            held: 0,
            excused: false,
            joins: false,
            id: None,
            last_log: 0,
            snapshot: 0,
            peer_port: PEER,
        }
    }

    /// Starts a life as the node with this number.
    fn start(&mut self, at: usize, parameters: &Parameters, universe: &Universe) -> Result<()> {
        let options = NodeOptions {
            join: (0..parameters.nodes)
                .map(|at| format!("n{at}:{PEER}"))
                .collect(),
            expect: parameters.nodes as u32,
            learner: self.joins,
            raft: parameters.raft.clone(),
            segment_bytes: parameters.segment_bytes,
            min_free: parameters.min_free,
            exposures_held: parameters.exposures_held,
            features: Features::THIS.with_planted(parameters.control.and_then(Control::planted)),
            broken: parameters.control.and_then(Control::of_nodes),
            ..NodeOptions::single(format!("n{at}"))
        };
        let disk = SimDisk::new(
            self.memory.clone(),
            self.host.machine,
            universe.clone(),
            self.host.roll(),
        );
        let disk = disk.that_takes(parameters.sync_ms, self.speed.clone());
        let disk = match parameters.control {
            Some(Control::Fsync) => disk.that_lies(),
            _ => disk,
        };
        self.disk = Some(disk.clone());
        self.handle = Handle::default();
        self.stop = CancellationToken::new();
        // Without space for a log a new node cannot begin, and says so.
        let is_new = self.memory.contents("log/MANIFEST").is_none();
        let is_short = matches!(self.memory.free_bytes(), Ok(Some(_)));
        (self.start_at_ms, self.excused) = (None, is_new && is_short);
        (self.last_log, self.snapshot) = (u64::MAX, u64::MAX);
        let life = Life {
            autopilot: parameters.autopilot,
            options,
            disk,
            wires: Wires {
                universe: universe.clone(),
                machine: self.host.machine,
            },
            peer_port: self.peer_port,
            seed: self.host.roll(),
            handle: self.handle.clone(),
            stop: self.stop.clone(),
        };
        self.host.start(|clocks| life.live(clocks))
    }

    /// Its disk has space again, fails no more and keeps its power; also the one of its next life.
    pub(crate) fn heal_disk(&self) {
        for memory in self.disk.iter().map(SimDisk::memory).chain([&self.memory]) {
            memory.heal();
            memory.set_capacity(None);
        }
        if let Some(disk) = &self.disk {
            disk.keep_power();
        }
    }
}

/// What was seen of the nodes.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    cluster: Option<ClusterId>,
    leaders: BTreeMap<u64, usize>,
    /// When each of them was first seen, in milliseconds.
    pub(crate) elections_ms: Vec<u64>,
    /// The followers with a fault that have not led since it began.
    pub(crate) untried_followers: BTreeSet<usize>,
    /// The elections that one of those has won.
    pub(crate) faulty_elections_ms: Vec<u64>,
    states: BTreeMap<u64, (Digest, usize)>,
    /// The nodes whose time of day has ever jumped.
    pub(crate) wrong_clocks: BTreeSet<usize>,
    /// What must never be.
    pub(crate) wrong: Vec<String>,
}

pub(crate) struct Cluster {
    pub(crate) universe: Universe,
    pub(crate) parameters: Parameters,
    pub(crate) members: Vec<Member>,
    operator: Operator,
    /// Sends large writes, and the requests of the worst day.
    visitor: Host,
    /// A node that is to leave: and whether it is kept down until then.
    leaving: Option<(usize, bool)>,
    /// What autopilot is given to do next.
    next: Option<(usize, Step)>,
    voter_target: usize,
    /// The nodes that a rolling replacement has yet to replace, the next one last.
    pub(crate) rolling: Vec<usize>,
    returns: returning::Returns,
    pub(crate) seen: Seen,
}

/// More than a node may be from the median, and than a fast clock gains during a run.
const AHEAD_MAX_MS: u64 = 3_600_000;

/// Where clients reach each node.
pub(crate) fn addresses(nodes: usize) -> Vec<String> {
    (0..nodes).map(|at| format!("n{at}:{API}")).collect()
}

impl Cluster {
    pub(crate) fn new(universe: &Universe, parameters: &Parameters) -> Cluster {
        let members = (0..parameters.nodes).map(|at| {
            let host = Host::new(universe, &format!("n{at}"), parameters.seed);
            Member::new(host, MemoryDisk::new(), 1 + at as u64 * 20)
        });
        let members: Vec<Member> = members.collect();
        let operator = Operator::new(universe, addresses(members.len()), parameters.seed);
        Cluster {
            universe: universe.clone(),
            parameters: parameters.clone(),
            members,
            operator,
            visitor: Host::new(universe, "visitor", parameters.seed),
            leaving: None,
            next: None,
            voter_target: parameters.nodes,
            rolling: Vec::new(),
            returns: Default::default(),
            seen: Seen::default(),
        }
    }

    /// A millisecond in the life of all nodes.
    pub(crate) fn tick(&mut self, now_ms: u64) -> Result<()> {
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            if member.start_at_ms.is_some_and(|start| start <= now_ms) && member.held == 0 {
                member.start(at, &self.parameters, &self.universe)?;
            }
            self.members[at].host.tick();
            self.bury(at, now_ms);
        }
        self.tick_copy()?;
        self.visitor.tick();
        self.operate(now_ms)?;
        if now_ms.is_multiple_of(20) {
            self.watch(now_ms);
        }
        Ok(())
    }

    /// Cleans up after a life that ended by itself or with the power.
    fn bury(&mut self, at: usize, now_ms: u64) {
        let machine = self.members[at].host.machine;
        let doomed = {
            let mut state = self.universe.lock();
            let before = state.doomed.len();
            state.doomed.retain(|doomed| *doomed != machine);
            state.doomed.len() < before
        };
        if doomed {
            self.universe.count("fault power", 1);
            self.universe.count("power lost in the middle", 1);
            return self.end(at, Power::Off, now_ms);
        }
        let member = &self.members[at];
        let (stopped, failed) = {
            let told = member.handle.told();
            (told.stopped, told.failed.clone())
        };
        if !member.host.is_up() || !(stopped || failed.is_some()) {
            return;
        }
        if let Some(why) = failed {
            self.universe.note(format_args!("n{at} failed: {why}"));
            self.universe.count("nodes that ended by themselves", 1);
            // Who was removed ends, and the operator may not know yet that it was.
            let is_leaving = self.leaving.is_some_and(|(who, _)| who == at);
            if !member.excused && !is_leaving {
                let wrong = format!("at {now_ms} ms n{at} ended by itself: {why}");
                self.seen.wrong.push(wrong);
            }
        }
        self.end(at, Power::NoProcess, now_ms);
    }

    /// Ends the life of a node; the supervisor starts it again when nothing holds it.
    pub(crate) fn end(&mut self, at: usize, power: Power, now_ms: u64) {
        let member = &mut self.members[at];
        if !member.host.is_up() {
            // A machine whose process was gone can still lose power.
            if power == Power::Off {
                self.universe.lock().machines[member.host.machine].power = Power::Off;
                member.memory = member.memory.crash_synced();
            }
            return;
        }
        // The power goes before the process notices anything.
        if power == Power::Off {
            self.universe.lock().machines[member.host.machine].mute = true;
            if let Some(disk) = &member.disk {
                member.memory = disk.without_power();
            }
        }
        member.host.end(power);
        if let Some(disk) = member.disk.take()
            && power != Power::Off
        {
            member.memory = disk.memory().copy();
        }
        member.handle = Handle::default();
        member.start_at_ms = Some(now_ms + SUPERVISOR_MS);
    }

    /// Begins to replace a node, if none is being replaced.
    pub(crate) fn replace(&mut self, at: usize, alive: bool, now_ms: u64) {
        if !self.is_idle() {
            return;
        }
        if self.parameters.autopilot && alive && self.members.len() == 5 {
            self.voter_target = 8 - self.voter_target;
            self.next = Some((at, Step::Resizes(self.voter_target)));
            return;
        } else if self.parameters.autopilot {
            self.end(at, Power::NoProcess, now_ms);
            self.members[at].memory = MemoryDisk::new();
            self.next = Some((at, Step::Heals(self.members[at].id)));
            return;
        }
        if !alive {
            self.members[at].held += 1;
            self.end(at, Power::NoProcess, now_ms);
        }
        self.leaving = Some((at, !alive));
    }

    /// Whether nobody is on the way out of the cluster or into it.
    pub(crate) fn is_whole(&self) -> bool {
        let has_all =
            || Some(self.app(self.leader()?)?.core()?.status().members.len() == self.members.len());
        self.is_idle() && (!self.parameters.autopilot || has_all() == Some(true))
    }

    fn is_idle(&self) -> bool {
        self.leaving.is_none() && self.next.is_none() && self.operator.is_idle()
    }

    /// What the operator does: a node leaves, is wiped, and gets a vote as another member.
    fn operate(&mut self, now_ms: u64) -> Result<()> {
        if let Some((at, step)) = self.next.take() {
            self.operator.begin(at, step)?;
        }
        match self.operator.tick() {
            Some((_, Step::Resizes(_), _)) => {
                self.universe.count("voter targets reached", 1);
                Ok(())
            }
            Some((_, Step::AwaitsHealth, _)) => {
                if let Some(at) = self.rolling.pop() {
                    self.universe.count("fault rolling", 1);
                    self.replace(at, false, now_ms);
                }
                Ok(())
            }
            Some((at, Step::Leaves, old)) => {
                self.end(at, Power::NoProcess, now_ms);
                let member = &mut self.members[at];
                (member.memory, member.joins) = (MemoryDisk::new(), true);
                if self.leaving.take().is_some_and(|(_, held)| held) {
                    self.let_go(at, now_ms);
                }
                self.operator.begin(at, Step::Joins(old))
            }
            Some((at, Step::Joins(_) | Step::Heals(_), id)) => {
                self.universe.note(format_args!("n{at} is member {id:?}"));
                self.universe.count("fault members", 1);
                Ok(())
            }
            None if !self.operator.is_idle() => Ok(()),
            None => match (self.leaving, self.rolling.last()) {
                (Some((at, _)), _) => self.operator.begin(at, Step::Leaves),
                (None, Some(at)) => self.operator.begin(*at, Step::AwaitsHealth),
                (None, None) => Ok(()),
            },
        }
    }

    /// Tells a node to stop; true when it is there to be told.
    pub(crate) fn tell_to_stop(&mut self, at: usize) -> bool {
        let member = &self.members[at];
        member.stop.cancel();
        member.host.is_up()
    }

    /// A node that nothing holds any more starts at once.
    pub(crate) fn let_go(&mut self, at: usize, now_ms: u64) {
        let member = &mut self.members[at];
        member.held = member.held.saturating_sub(1);
        if member.held == 0 && !member.host.is_up() {
            member.start_at_ms = Some(now_ms);
        }
    }

    fn app(&self, at: usize) -> Option<Arc<App>> {
        self.members[at].handle.told().app.clone()
    }

    /// The node that leads in the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leading = (0..self.members.len()).filter_map(|at| {
            let status = self.app(at)?.core()?.status();
            (status.role == Role::Leader).then_some((status.term, at))
        });
        leading.max().map(|(_, at)| at)
    }

    /// Version and digest of each node; none where there is no node or it belongs to nothing.
    pub(crate) fn states(&self) -> Vec<Option<(u64, Digest)>> {
        let state = |at| {
            let view = self.app(at)?.core()?.view();
            Some((view.version().get(), view.digest()))
        };
        (0..self.members.len()).map(state).collect()
    }

    /// Whether every node is there, in the same state, and follows one leader.
    pub(crate) fn converged(&self) -> bool {
        let states = self.states();
        let same = states
            .iter()
            .all(|state| state.is_some() && *state == states[0]);
        let leader = self
            .leader()
            .and_then(|at| Some(self.app(at)?.core()?.node()));
        let follows = |at| {
            let status = self.app(at)?.core()?.status();
            Some(status.leader == leader && status.members.len() == self.members.len())
        };
        let follow = (0..self.members.len()).all(|at| follows(at) == Some(true));
        same && leader.is_some() && follow
    }

    fn watch(&mut self, now_ms: u64) {
        for at in 0..self.members.len() {
            let Some(core) = self.app(at).and_then(|app| app.core()) else {
                continue;
            };
            self.members[at].id = Some(core.node());
            if *self.seen.cluster.get_or_insert(core.cluster()) != core.cluster() {
                self.seen
                    .wrong
                    .push(format!("n{at} is in a second cluster"));
            }
            let status = core.status();
            if status.role == Role::Leader {
                match self.seen.leaders.get(&status.term) {
                    None => {
                        self.seen.leaders.insert(status.term, at);
                        self.seen.elections_ms.push(now_ms);
                        if self.seen.untried_followers.remove(&at) {
                            self.seen.faulty_elections_ms.push(now_ms);
                        }
                        let mut state = self.universe.lock();
                        state.note(format_args!("n{at} leads term {}", status.term));
                        state.count("leaders", 1);
                    }
                    Some(other) if *other != at => self
                        .seen
                        .wrong
                        .push(format!("n{at} and n{other} both lead term {}", status.term)),
                    Some(_) => {}
                }
            }
            let view = core.view();
            let (version, digest) = (view.version().get(), view.digest());
            let (first, by) = *self.seen.states.entry(version).or_insert((digest, at));
            // I4
            if first != digest {
                self.seen.wrong.push(format!(
                    "at version {version} n{at} has the digest {digest:?}, n{by} {first:?}"
                ));
            }
            let ahead_ms = view.time_ms().saturating_sub(BEGIN_UNIX_MS + now_ms);
            if self.seen.wrong_clocks.len() <= 1 && ahead_ms > AHEAD_MAX_MS {
                let wrong = "one wrong clock has dated a change in the future";
                self.seen.wrong.push(wrong.into());
            }
            if core.log_reversions() > self.returns.volumes_restored {
                self.seen.wrong.push(format!(
                    "n{at} found a member without entries that it had acknowledged"
                )); // I9
            }
            let complaint = core.complaint();
            let is_failed = |why: &String| EXPOSURES_FAILED.iter().any(|text| why.contains(text));
            if self.members[at].excused && complaint.as_ref().is_some_and(is_failed) {
                // Its log says that it has to be started again, so whoever runs it does that.
                self.universe.count("nodes without exposures", 1);
                self.end(at, Power::NoProcess, now_ms);
                continue;
            }
            // That it is short of space is no fault of its own.
            if let Some(complaint) = complaint.filter(|why| !why.contains("nearly full")) {
                self.seen
                    .wrong
                    .push(format!("n{at} complains: {complaint}"));
            }
            let member = &mut self.members[at];
            let purged = status.purged.unwrap_or(0);
            if purged > member.last_log {
                self.universe.count("snapshots installed", 1);
            }
            let snapshot = status.snapshot.unwrap_or(0);
            if snapshot > member.snapshot {
                self.universe.count("snapshots", 1);
            }
            (member.last_log, member.snapshot) = (status.last_log.unwrap_or(0), snapshot);
        }
        self.seen.wrong.dedup();
        self.seen.wrong.truncate(20);
    }

    /// The next term's worth of leaders so far.
    pub(crate) fn terms_led(&self) -> usize {
        self.seen.leaders.len()
    }
}

/// What one life of a node is given.
struct Life {
    autopilot: bool,
    options: NodeOptions,
    disk: SimDisk,
    wires: Wires,
    peer_port: u16,
    seed: u64,
    handle: Handle,
    stop: CancellationToken,
}

impl Life {
    async fn live(self, clocks: Clocks) {
        let surroundings = Surroundings {
            storage: Storage::Memory(Arc::new(self.disk)),
            clock: Arc::new(clocks),
            connect: Arc::new(self.wires.clone()),
            seed: self.seed,
            api: Box::new(self.wires.listen(API)),
            peer: Box::new(self.wires.listen(self.peer_port)),
        };
        let extensions = Extensions {
            autopilot: self.autopilot,
            ..Extensions::default()
        };
        let node = match Node::start_with(self.options, surroundings, extensions).await {
            Ok(node) => node,
            Err(why) => {
                self.handle.told().failed = Some(format!("it does not start: {why}"));
                return;
            }
        };
        self.handle.told().app = Some(node.app().clone());
        tokio::select! {
            biased;
            why = node.failed() => self.handle.told().failed = Some(why),
            () = self.stop.cancelled() => {
                node.shutdown().await;
                self.handle.told().stopped = true;
            }
        }
    }
}
