//! Who works on a simulated cluster: the workloads of this crate, as over sockets, and applications
//! with the client library, each on a machine of its own.
//!
//! At the end every workload reads what it wrote, through every node.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jepsen_like_tests::history::{Event, Fault, FaultStage, Recorder, SubjectSeen};
use jepsen_like_tests::http1::{Call, Connection, Dial};
use jepsen_like_tests::workloads::evaluations::Observer;
use jepsen_like_tests::workloads::registers::{self, Plan};
use jepsen_like_tests::workloads::releases::Releases;
use jepsen_like_tests::workloads::{Site, ended, exposures, pairs, quiet, streams};
use jepsen_like_tests::{Failure, Result};
use pennon_client::{Client, ClientBuilder, Connector};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cluster::addresses;
use super::control::Control;
use super::host::{Clocks, Host, Still};
use super::network::Wires;
use super::proxy::Proxy;
use super::relays::relay_address;
use super::swarm::Parameters;
use super::universe::Universe;

const ENVIRONMENT: &str = "production";
/// Machines of workloads; the rest are applications.
const WORKLOADS: usize = 4;
const PAIR_WRITERS: u32 = 2;
const PAIR_READERS: u32 = 1;
const STREAMS: u32 = 4;
const SENDERS: u32 = 2;
const SUBJECTS: usize = 6;

/// How often what is read at the end is tried.
const READ_TRIES_MAX: usize = 20;
const READ_PAUSE: Duration = Duration::from_millis(200);

/// What the clients are to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Work,
    /// Stop, then read everything.
    Reckon,
}

/// All clients.
pub(crate) struct Clients {
    /// Registers, pairs, streams, exposures, then applications.
    pub(crate) hosts: Vec<Host>,
    universe: Universe,
    phase: watch::Sender<Phase>,
    site: Site,
    done: Done,
}

/// What came of each workload's last reads.
#[derive(Clone, Default)]
pub(crate) struct Done(Arc<Mutex<Vec<Result<()>>>>);

impl Done {
    fn say(&self, what: Result<()>) {
        self.lock().push(what);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Result<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clients {
    pub(crate) fn new(
        universe: &Universe,
        parameters: &Parameters,
        recorder: &Recorder,
    ) -> Clients {
        let applications = parameters.evaluators + usize::from(parameters.has_proxy());
        let applications = (0..applications).map(|at| format!("e{at}"));
        let names = ["c0", "c1", "c2", "c3"].map(str::to_owned);
        let hosts = names
            .into_iter()
            .chain(applications)
            .map(|name| Host::new(universe, &name, parameters.seed));
        let others = PAIR_WRITERS + PAIR_READERS + STREAMS + SENDERS;
        let count = (parameters.clients + others) as usize;
        let site = Site {
            recorder: recorder.clone(),
            environment: ENVIRONMENT.into(),
            ways: Arc::new(vec![addresses(parameters.nodes); count]),
            dial: Dial::default(),
            seed: parameters.seed,
            directory: PathBuf::new(),
            stop: Arc::new(AtomicBool::new(false)),
            complaints: Arc::default(),
        };
        Clients {
            hosts: hosts.collect(),
            universe: universe.clone(),
            phase: watch::channel(Phase::Work).0,
            site,
            done: Done::default(),
        }
    }

    /// Lets everybody begin.
    pub(crate) fn start(&mut self, parameters: &Parameters) -> Result<()> {
        for subject in 0..SUBJECTS {
            self.site.recorder.add_event(Event::Subject(SubjectSeen {
                key: subject_key(subject).into(),
                attributes: Map::new(),
            }));
        }
        for at in 0..self.hosts.len() {
            let wires = Wires {
                universe: self.universe.clone(),
                machine: self.hosts[at].machine,
            };
            let site = Site {
                dial: Dial::by(Arc::new(wires.clone())),
                ..self.site.clone()
            };
            let relays = Vec::from_iter((0..parameters.relays()).map(relay_address));
            let (phase, done) = (self.phase.subscribe(), self.done.clone());
            let plan = plan(parameters, &site);
            let host = &mut self.hosts[at];
            let roll = host.roll();
            match at {
                0 => {
                    let bound_ms = parameters.bound_ms;
                    host.start(|_| work_on_registers(plan, bound_ms, site, phase, done))?;
                }
                1 => {
                    let releases = parameters
                        .releases
                        .then(|| Releases::new(&site, site.dial.clone(), plan.clients));
                    host.start(|_| work_on_pairs(plan.clients, releases, site, phase, done))?;
                }
                2 => {
                    let first = plan.clients + PAIR_WRITERS + PAIR_READERS;
                    host.start(|_| hold_streams(first, site.with_ways(&relays), phase, done))?;
                }
                3 => {
                    let first = plan.clients + PAIR_WRITERS + PAIR_READERS + STREAMS;
                    let may_forget = parameters.may_forget();
                    host.start(|_| send_exposures(first, may_forget, site, phase, done))?;
                }
                _ => {
                    let client = plan.clients + 100 + at as u32;
                    let application = Application {
                        client,
                        random: site.random(client),
                        has_proxy: at == WORKLOADS + parameters.evaluators,
                        relay: relays.get(at - WORKLOADS).cloned(),
                        wires,
                        site,
                        seed: roll,
                        control: parameters.control,
                    };
                    host.start(|clocks| application.run(clocks, phase, done))?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn tick(&mut self) {
        for host in &mut self.hosts {
            host.tick();
        }
    }

    /// Has every application stand still; returns how many did.
    pub(crate) fn stand_still(&mut self, suspended: bool) -> u64 {
        let still = if suspended {
            Still::Suspended
        } else {
            Still::Stopped
        };
        let mut count = 0;
        for host in self.hosts.iter_mut().skip(WORKLOADS) {
            count += u64::from(host.is_up() && !host.is_still());
            host.stand_still(still);
        }
        count
    }

    /// Ends that.
    pub(crate) fn go_on(&mut self) {
        self.hosts.iter_mut().for_each(Host::go_on);
    }

    /// Records the start or the end of a clock jump, which the receipts checker needs to know.
    pub(crate) fn record_clock_jump(&self, number: usize, nodes: &[usize], stage: FaultStage) {
        self.site.recorder.add_event(Event::Fault(Fault {
            at: self.site.recorder.now(),
            fault: number as u64,
            kind: "clock-jump".into(),
            targets: nodes.iter().map(|at| format!("n{at}").into()).collect(),
            stage,
        }));
    }

    /// Has everybody stop and read what is there.
    pub(crate) fn reckon(&self) {
        self.site.stop.store(true, Ordering::Relaxed);
        self.phase.send_replace(Phase::Reckon);
    }

    /// Starts the quiet phase on a machine whose workload is done.
    pub(crate) fn start_quiet_phase(&mut self) -> Result<()> {
        let universe = self.universe.clone();
        let wires = Wires {
            universe: universe.clone(),
            machine: self.hosts[0].machine,
        };
        let site = Site {
            dial: Dial::by(Arc::new(wires)),
            ..self.site.clone()
        };
        let done = self.done.clone();
        self.hosts[0].start(|_| async move {
            let nodes = &site.ways[0];
            let end = quiet::run(&site, &nodes[0], &nodes[nodes.len() - 1]).await;
            done.say(end.map(|end| universe.count(&format!("quiet phases with {end:?}"), 1)));
        })
    }

    pub(crate) fn is_quiet_phase_done(&self) -> bool {
        self.done.lock().len() > self.hosts.len()
    }

    /// Whether everybody is done.
    pub(crate) fn are_done(&self) -> bool {
        self.done.lock().len() >= self.hosts.len()
    }

    /// What went wrong with clients, in words.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let complaints = self.site.complaints.lock();
        let mut all = complaints.unwrap_or_else(PoisonError::into_inner).clone();
        let failed = self.done.lock();
        all.extend(failed.iter().filter_map(|done| {
            let why = done.as_ref().err()?;
            Some(format!("a workload: {why}"))
        }));
        all
    }
}

fn plan(parameters: &Parameters, site: &Site) -> Plan {
    let names = |prefix: &str, count| {
        let name = |at| Arc::from(format!("{prefix}{at}"));
        (0..count).map(name).collect::<Vec<Arc<str>>>()
    };
    let crowd = |client: u32| {
        // Turned so that this client begins at the first node, as all others do.
        let mut turned = addresses(parameters.nodes);
        turned.rotate_right(client as usize % parameters.nodes);
        turned
    };
    Plan {
        addresses: addresses(parameters.nodes),
        own: match parameters.crowded {
            true => (0..parameters.clients).map(crowd).collect(),
            false => Vec::new(),
        },
        lasting: names("lasting", parameters.lasting),
        passing: names("passing", parameters.passing),
        clients: parameters.clients,
        retries_max: 5,
        pause: parameters.pause,
        seed: parameters.seed,
        dial: site.dial.clone(),
    }
}

async fn until_reckoning(mut phase: watch::Receiver<Phase>) {
    // The world outlives its machines.
    let _ = phase.wait_for(|phase| *phase == Phase::Reckon).await;
}

/// Does something that needs every node to be ready again until it succeeds.
async fn again<F: Future<Output = Result<()>>>(mut attempt: impl FnMut() -> F) -> Result<()> {
    let mut last = Failure::new("never tried");
    for _ in 0..READ_TRIES_MAX {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(why) => last = why,
        }
        tokio::time::sleep(READ_PAUSE).await;
    }
    Err(last)
}

async fn work_on_registers(
    plan: Plan,
    bound_ms: u64,
    site: Site,
    phase: watch::Receiver<Phase>,
    done: Done,
) {
    make_environment(&plan, &site, bound_ms).await;
    let running = registers::start(&plan, &site.recorder);
    until_reckoning(phase).await;
    let stopped = running.stop().await;
    let read = async {
        stopped?;
        for at in 0..plan.addresses.len() {
            let mut through = plan.clone();
            through.addresses.rotate_left(at);
            let read = async || {
                let read = registers::read_all(&through, &site.recorder).await;
                read.map(|_| ())
            };
            again(read).await?;
        }
        Ok(())
    };
    done.say(read.await);
}

/// Makes the environment, with its bound, and has the cluster keep every change of an object.
async fn make_environment(plan: &Plan, site: &Site, bound_ms: u64) {
    let bound = json!({"staleness_bound_ms": bound_ms});
    for (path, value) in [
        (
            "/v1/settings/history".to_owned(),
            json!({"per_object": 10_000}),
        ),
        (format!("/v1/environments/{}", site.environment), bound),
    ] {
        let call = Call::put(&path, &value).if_absent().request_id(&path);
        for address in plan.addresses.iter().cycle().take(100) {
            if let Ok(mut connection) = Connection::dial(&site.dial, address).await
                && let Ok(answer) = connection.send(&call, Duration::from_secs(2)).await
                && answer.status.is_success()
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn work_on_pairs(
    first: u32,
    releases: Option<Releases>,
    site: Site,
    phase: watch::Receiver<Phase>,
    done: Done,
) {
    let changes = pairs::Pairs::default();
    let writers: Vec<u32> = (first..first + PAIR_WRITERS).collect();
    let readers: Vec<u32> = (first + PAIR_WRITERS..first + PAIR_WRITERS + PAIR_READERS).collect();
    let mut working = pairs::start(&site, &writers, &readers, &changes);
    if let Some(releases) = &releases {
        working.spawn(releases.clone().run());
    }
    until_reckoning(phase).await;
    let nodes: Vec<(u32, String)> = (0..).zip(site.ways[0].iter().cloned()).collect();
    let read = async {
        ended(working).await?;
        if let Some(releases) = &releases {
            releases.finish().await?;
        }
        again(|| pairs::read_end(&site, &nodes, &changes)).await
    };
    done.say(read.await);
}

async fn hold_streams(first: u32, site: Site, phase: watch::Receiver<Phase>, done: Done) {
    let clients: Vec<u32> = (first..first + STREAMS).collect();
    let holding: Result<JoinSet<Result<()>>> = streams::start(&site, &clients);
    until_reckoning(phase).await;
    done.say(async { ended(holding?).await }.await);
}

async fn send_exposures(
    first: u32,
    may_forget: bool,
    site: Site,
    phase: watch::Receiver<Phase>,
    done: Done,
) {
    let clients: Vec<u32> = (first..first + SENDERS).collect();
    let sending = exposures::start(&site, &clients, may_forget);
    until_reckoning(phase).await;
    let nodes: Vec<(u32, String)> = (0..).zip(site.ways[0].iter().cloned()).collect();
    let read = async {
        ended(sending).await?;
        exposures::read_end(&site, &nodes).await
    };
    done.say(read.await);
}

fn subject_key(subject: usize) -> String {
    format!("user-{subject}")
}

/// An application with the client library.
struct Application {
    client: u32,
    /// Its first choice, if it has one. Every other application then has no fallback.
    relay: Option<String>,
    has_proxy: bool,
    random: StdRng,
    wires: Wires,
    site: Site,
    seed: u64,
    control: Option<Control>,
}

impl Application {
    async fn run(mut self, clocks: Clocks, phase: watch::Receiver<Phase>, done: Done) {
        let working = async {
            if self.has_proxy {
                return self.run_behind_proxy(&clocks).await;
            }
            let (client, mut observer) = self.start(&clocks, self.wires.clone())?;
            self.evaluate_for(&client, &mut observer, Duration::MAX)
                .await;
            Ok(())
        };
        tokio::select! {
        biased;
        () = until_reckoning(phase) => done.say(Ok(())),
        result = working => done.say(result),
        }
    }

    /// Runs one process after another. Each may lose its proxy for a time, and then says goodbye.
    async fn run_behind_proxy(&mut self, clocks: &Clocks) -> Result<()> {
        let proxy = Proxy::new(self.wires.clone());
        loop {
            let (client, mut observer) = self.start(clocks, proxy.clone())?;
            let time = self.stretch();
            self.evaluate_for(&client, &mut observer, time).await;
            if self.random.random_bool(0.5) {
                proxy.stop();
                let time = 2 * self.stretch();
                self.evaluate_for(&client, &mut observer, time).await;
                proxy.restart();
                let time = self.stretch();
                self.evaluate_for(&client, &mut observer, time).await;
            }
            client.close().await;
            self.wires.universe.count("closed clients", 1);
            // The next process has no cache, so it can start at an older version.
            self.client += 1;
            self.seed = self.random.random();
        }
    }

    fn stretch(&mut self) -> Duration {
        Duration::from_millis(self.random.random_range(1_000..15_000))
    }

    fn start(&self, clocks: &Clocks, connector: impl Connector) -> Result<(Client, Observer)> {
        let urls = self.site.ways[0].iter().map(|way| format!("http://{way}"));
        let client = match &self.relay {
            Some(relay) => {
                let fallbacks = urls.filter(|_| self.seed.is_multiple_of(2));
                Client::builder([format!("http://{relay}")]).fallback_urls(fallbacks)
            }
            None => Client::builder(urls),
        };
        let id = format!("application-{}", self.client);
        let client = client
            .environment(&*self.site.environment)
            .client_id(&id)
            .connector(connector)
            .clock(clocks.clone())
            .seed(self.seed);
        let client = broken(client, self.control).start().map_err(Failure::new)?;
        Ok((client, Observer::new(&self.site, self.client, &id)))
    }

    async fn evaluate_for(&mut self, client: &Client, observer: &mut Observer, time: Duration) {
        let began = tokio::time::Instant::now();
        while began.elapsed() < time {
            let flag = pairs::key(self.random.random_range(0..pairs::PAIRS));
            let subject = subject_key(self.random.random_range(0..SUBJECTS));
            let evaluation = observer.evaluate(client, flag, subject);
            self.site.recorder.add_event(Event::Evaluation(evaluation));
            let pause = Duration::from_millis(self.random.random_range(20..200));
            tokio::time::sleep(pause).await;
        }
    }
}

/// Breaks an application as the control says; a release build has no such thing.
fn broken(builder: ClientBuilder, control: Option<Control>) -> ClientBuilder {
    #[cfg(debug_assertions)]
    if let Some(broken) = control.and_then(Control::of_applications) {
        return builder.broken(broken);
    }
    #[cfg(not(debug_assertions))]
    let _ = control;
    builder
}
