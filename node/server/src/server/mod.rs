//! One node from start to stop: directory, formation, Raft, Writer, listeners, drain.
//!
//! Order at start: lock and identify the directory; listen (so that a port in use is found before
//! anything is written); check the releases of the members; form or rejoin the cluster; open the log, the snapshots and the history;
//! start Raft, the proofs of freshness and the Writer; serve. The API answers from the first
//! moment on, and says what it waits for. Order at stop: another voter leads; readiness goes red, streams say goodbye,
//! requests finish within the grace, then Raft, then the log. A node whose Raft ends by itself
//! stops, loudly; it never lingers half-dead.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use pennon_cluster::clock::Clock;
use pennon_cluster::clock::agreed::AgreedClock;
use pennon_cluster::cluster::failover::{self, Failover};
use pennon_cluster::cluster::membership::{self, Membership};
use pennon_cluster::cluster::{autopilot, clocks, health, upgrade};
use pennon_cluster::net::Connect;
use pennon_cluster::peer::{Greeter, PeerClient, Transfers};
use pennon_cluster::store::read_index::ReadIndex;
use pennon_cluster::store::replica::Replica;
use pennon_cluster::store::space::SpaceWatch;
use pennon_cluster::store::verify;
use pennon_cluster::store::writer::Writer;
use pennon_events::exposures::recorder::Recorder;
use pennon_events::exposures::retention::{DAY, DAYS_DEFAULT};
use pennon_events::exposures::sharing::{self, Sharing};
use pennon_events::exposures::{Collector, names};
use pennon_events::sinks::{Sink, Sinks};
use pennon_fleet::context::NodeContext;
use pennon_fleet::reviews::Reviews;
use pennon_fleet::roster::{self, Roster};
use pennon_fleet::streams::delivery::{PeerClientLists, Tracker, copy_client_lists};
use pennon_fleet::streams::hub::Hub;
use pennon_fleet::usage::Usage;
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::disk::Space;
use pennon_raft_store::exposures::ExposureOptions;
use pennon_raft_store::identity::Identity;
use pennon_raft_store::log::{LogOptions, OnWrite};
use pennon_raft_store::raft::{Member, Raft, RaftParts};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::broken::Broken;
use crate::core::Core;
use crate::http::health::fresh_nodes;
use crate::http::{AllowedHosts, App, CorsOrigins};
use crate::plane::DataPlane;
use crate::releases::{finalizer, scheduler, webhooks};
use crate::webhook_queues::WebhookQueues;

mod divergence;
mod fencing;
mod joining;
mod markers;
mod old_members;
mod options;
mod scrape;
pub(crate) mod store;
mod survivors;

pub use options::{Extensions, NodeOptions, Storage, Surroundings};
use store::{Store, identify, open_exposures};

/// Node ids are below this, so that JSON can carry them.
pub const NODE_ID_MAX: u64 = 1 << 53;

/// Between two looks at who is there while the cluster forms.
const BOOTSTRAP_PAUSE: Duration = Duration::from_millis(200);

/// Between two looks at whether the cluster knows where this node is.
const INTRODUCTION_PAUSE: Duration = Duration::from_secs(1);
/// A follower that has not been fresh for this long may be called at a wrong address.
const CUT_OFF: Duration = Duration::from_secs(2);

/// Longest wait for one answer while the cluster forms.
const BOOTSTRAP_MAX: Duration = Duration::from_secs(2);

/// Longest wait for another voter to lead when a leader stops.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// Why a node does not start, or stopped.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeError(pub String);

impl NodeError {
    fn new(why: impl std::fmt::Display) -> Self {
        Self(why.to_string())
    }
}

/// A running node.
pub struct Node {
    shared: Arc<Shared>,
    serving: Vec<tokio::task::JoinHandle<()>>,
    forming: tokio::task::JoinHandle<()>,
    failed: watch::Receiver<Option<String>>,
}

impl Node {
    /// Starts a node and returns as soon as it listens; forming or rejoining the cluster goes on
    /// in the background.
    ///
    /// # Errors
    /// When the directory belongs to somebody else, is in use, or cannot be read.
    pub async fn start(
        options: NodeOptions,
        surroundings: Surroundings,
    ) -> Result<Self, NodeError> {
        Self::start_with(options, surroundings, Extensions::default()).await
    }

    /// As [`Node::start`], with further options.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_with(
        mut options: NodeOptions,
        surroundings: Surroundings,
        extensions: Extensions,
    ) -> Result<Self, NodeError> {
        let Extensions {
            allowed_hosts,
            cors_origins,
            autopilot,
            sinks,
            oidc,
            workloads,
            disabled_reason,
            integrations,
            setting_digests,
            shutdown_delay,
            client_retention,
            connections_max,
            feature_level_max,
            relay_token_file: _,
            connect_api,
        } = extensions;
        if let Some(level) = feature_level_max {
            options.features = options.features.with_level_max(level);
        }
        let Surroundings {
            storage,
            clock,
            connect,
            seed,
            api,
            peer,
        } = surroundings;
        let store = Store::open(storage).await?;
        store.refuse_if_of("a relay", store::RELAY_FILE)?;
        let member = Member {
            name: options.name.clone(),
            api: options
                .advertise_api
                .clone()
                .unwrap_or_else(|| api.address()),
            peer: options
                .advertise_peer
                .clone()
                .unwrap_or_else(|| peer.address()),
        };
        let mut random = StdRng::seed_from_u64(seed);
        let identity = identify(&store, &options.name, &mut random).await?;
        let (failed_tx, failed) = watch::channel(None);
        let stop = CancellationToken::new();
        let mut app = App::new(options.name.clone(), options.admin_tokens.clone());
        app.allowed_hosts = AllowedHosts::new(&api.address(), &member.api, &allowed_hosts);
        app.cors_origins = CorsOrigins(cors_origins);
        app.disabled_reason = disabled_reason;
        app.connections_max = connections_max;
        app.began_empty = identity.cluster.is_none();
        app.setting_digests = setting_digests;
        let exposures_held = options.exposures_held.to_string();
        app.setting_digests.push(("exposures-held", exposures_held));
        app.workloads = store.start_workloads(workloads, clock.clone(), &stop).await;
        (app.oidc, app.integrations) = (oidc, Arc::new(integrations));
        let shared = Arc::new(Shared {
            app: Arc::new(app),
            greeter: Greeter::new(connect.clone(), options.admin_tokens.clone()),
            identity: Mutex::new(identity),
            raft: OnceLock::new(),
            starting: Arc::default(),
            core_ready: watch::channel(false).0,
            drain: options.drain,
            shutdown_delay,
            client_retention: client_retention.unwrap_or(roster::RETENTION_DEFAULT),
            sinks: sinks.into(),
            autopilot,
            survivors: Default::default(),
            successor: watch::Sender::default(),
            options,
            member,
            store,
            clock,
            connect_api: connect_api.unwrap_or_else(|| connect.clone()),
            connect,
            seed,
            stop: stop.clone(),
            stop_serving: CancellationToken::new(),
            failed: failed_tx,
            is_barred: AtomicBool::new(false),
            unusable: watch::channel(None).0,
        });
        let serving = vec![
            tokio::spawn(crate::http::serve::serve_api(
                api,
                shared.app.clone(),
                shared.stop_serving.clone(),
            )),
            tokio::spawn(pennon_cluster::peer::listener::serve_peers(
                peer,
                shared.clone(),
                shared.stop_serving.clone(),
            )),
        ];
        let forming = tokio::spawn(shared.clone().form_and_watch(random));
        Ok(Self {
            shared,
            serving,
            forming,
            failed,
        })
    }

    /// The services, once the node belongs to a cluster.
    pub async fn core(&self) -> Arc<Core> {
        let mut ready = self.shared.core_ready.subscribe();
        loop {
            if let Some(core) = self.shared.app.core() {
                return core;
            }
            if ready.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// What the API serves from: the services once they exist, and what is waited for before.
    pub fn app(&self) -> &Arc<App> {
        &self.shared.app
    }

    /// Waits until the node fails by itself and says why.
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        match failed.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            Err(_) => "the node has stopped".into(),
        }
    }

    /// Whether it has failed because it is fenced, has diverged or is no member, which no restart changes.
    pub fn is_barred(&self) -> bool {
        self.shared.is_barred.load(Ordering::Relaxed)
    }

    /// Stops: another voter leads, readiness red, goodbye to streams, open requests finish within the grace, then
    /// consensus and the log.
    pub async fn shutdown(self) {
        let Self {
            shared,
            serving,
            forming,
            ..
        } = self;
        if !shared.shutdown_delay.is_zero() {
            // A load balancer needs a moment to notice.
            shared.app.leaving.cancel();
            tokio::time::sleep(shared.shutdown_delay).await;
        }
        if let Some(core) = shared.app.core() {
            core.membership.step_down(HAND_OVER_MAX).await;
        }
        shared.app.drain();
        shared.stop_serving.cancel();
        if let Some(core) = shared.app.core() {
            // The disk works while clients are waited for, not after that. What fails here is said at the close.
            tokio::spawn(async move { core.consult(Changes::settle).await });
        }
        let all = futures_util::future::join_all(serving);
        if tokio::time::timeout(shared.drain, all).await.is_err() {
            tracing::warn!("aborted requests that did not finish within the shutdown grace period");
        }
        if let Some(core) = shared.app.core()
            && tokio::time::timeout(HAND_OVER_MAX, async {
                tokio::join!(
                    core.recorder.flush(),
                    core.usage.close(),
                    core.roster.save()
                )
            })
            .await
            .is_err()
        {
            tracing::warn!(
                "some exposures or evaluation counts of this node could not be replicated before it stopped"
            );
        }
        shared.stop.cancel();
        if let Err(why) = forming.await
            && why.is_panic()
        {
            tracing::error!(%why, "the node's task panicked");
        }
        if let Some(raft) = shared.raft.get() {
            raft.shutdown().await;
        }
    }
}

/// What the tasks of one node share.
struct Shared {
    app: Arc<App>,
    options: NodeOptions,
    member: Member,
    store: Store,
    identity: Mutex<Identity>,
    greeter: Greeter,
    sinks: Arc<[Sink]>,
    autopilot: bool,
    survivors: survivors::Survivors,
    successor: watch::Sender<Option<fencing::Successor>>,
    raft: OnceLock<Raft>,
    /// Held while Raft is being started, which an invitation and the node itself may both want.
    starting: Arc<tokio::sync::Mutex<()>>,
    core_ready: watch::Sender<bool>,
    clock: Arc<dyn Clock>,
    connect: Arc<dyn Connect>,
    connect_api: Arc<dyn Connect>,
    seed: u64,
    drain: Duration,
    shutdown_delay: Duration,
    client_retention: Duration,
    stop: CancellationToken,
    stop_serving: CancellationToken,
    failed: watch::Sender<Option<String>>,
    is_barred: AtomicBool,
    /// Why the history, which is opened in the background, cannot be.
    unusable: watch::Sender<Option<String>>,
}

impl Shared {
    fn identity(&self) -> Identity {
        self.identity
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    async fn form_and_watch(self: Arc<Self>, mut random: StdRng) {
        let stop = self.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            // What it waits for ends with `stop`, too.
            why = self.run(&mut random) => if !stop.is_cancelled() {
                tracing::error!(%why, "this node stops");
                self.failed.send_replace(Some(why));
            }
        }
    }

    /// Forms or rejoins, then waits for Raft to end by itself. Returns why the node cannot go on.
    async fn run(&self, random: &mut StdRng) -> String {
        if let Err(why) = self.check_not_diverged().await {
            return why;
        }
        if let Err(why) = self.check_not_replaced().await {
            return why;
        }
        if let Err(why) = self.check_releases().await {
            return why;
        }
        if let Some(cluster) = self.identity().cluster
            && let Err(why) = self.start_raft(ClusterId::new(cluster)).await
        {
            return why;
        }
        tokio::select! {
            biased;
            successor = self.meet_successor() => self.stop_replaced(successor).await,
            Err(old) = self.reach_floor() => self.stop_beside(old).await,
            why = self.take_part(random) => why,
        }
    }

    async fn take_part(&self, random: &mut StdRng) -> String {
        if let Err(why) = self.check_neighbours().await {
            return why;
        }
        loop {
            match self.bootstrap_step(random).await {
                Ok(true) => break,
                Ok(false) => tokio::time::sleep(BOOTSTRAP_PAUSE).await,
                Err(why) => return why,
            }
        }
        let Some(core) = self.app.core() else {
            return "consensus was never started".into();
        };
        tokio::select! {
            why = core.raft.stopped() => format!("consensus stopped: {why}"),
            finding = divergence::found(&core) => self.stop_diverged(&core, finding).await,
            why = self.unusable() => why,
            why = self.introduce(&core) => why,
            why = self.announce_cluster() => why,
            // They end by themselves only when they panic, and nothing would do their work.
            () = core.writer.ended() => "the writer task exited unexpectedly".into(),
            () = core.replica.read_index.ended() => "the ReadIndex task exited unexpectedly".into(),
        }
    }

    /// Waits until the history turns out to be unusable, and says why.
    async fn unusable(&self) -> String {
        let mut unusable = self.unusable.subscribe();
        let told = unusable.wait_for(Option::is_some).await;
        // The sender is this node's own.
        told.map_or_else(|_| None, |why| why.clone())
            .unwrap_or_default()
    }

    /// Addresses may change between two starts. Peers are looked for at the addresses of `--join`
    /// too, and the leader is told where this node is now. Returns why the node cannot go on.
    async fn introduce(&self, core: &Core) -> String {
        loop {
            // The disk had no space for it when it became one.
            if self.identity().asking
                && let Err(why) = self.ask_no_more().await
            {
                return why;
            }
            let status = core.raft.status();
            let entry = status
                .members
                .iter()
                .find(|member| member.id == core.node());
            let known = entry.is_none_or(|entry| entry.member == self.member);
            if !known
                && core
                    .membership
                    .runs_elsewhere(core.node(), &self.member)
                    .await
            {
                return format!(
                    "this data directory is a copy of that of {}, which is running; to add a node, give it an \
                     empty directory and its own --name, and to rehearse a restore, use pennon recover",
                    self.options.name
                );
            }
            // This node's own log may be too old to tell where the others call it. A leader checks too, because it
            // would not notice that they also follow a copy of it.
            let is_following = status.leader.is_some_and(|leader| leader != core.node())
                && core.staleness().is_some_and(|age| age < CUT_OFF);
            let elsewhere = match is_following {
                true => BTreeSet::new(),
                false => core.membership.other_addresses(&self.member.peer).await,
            };
            for address in &elsewhere {
                let hello = self.greeter.hello(address, BOOTSTRAP_MAX).await;
                if hello.is_ok_and(|hello| hello.node == core.node() && hello.member != self.member)
                {
                    return format!(
                        "another process with a copy of this data directory runs as {} at {address}, \
                         and the cluster uses that one; do not start both. Writes that this process acknowledged \
                         in its last seconds may be lost; look for them with pennon audit",
                        self.options.name
                    );
                }
            }
            let known = known && elsewhere.is_empty();
            if status.leader.is_none() {
                for address in &self.options.join {
                    match self.greeter.hello(address, BOOTSTRAP_MAX).await {
                        Ok(hello) if hello.cluster.is_some_and(|id| id != core.cluster()) => {}
                        Ok(hello) => core.peers.learn(&status.members, &hello.member),
                        Err(why) => self.note_stranger(&why),
                    }
                }
            }
            if !known && core.store_member(self.member.clone(), BOOTSTRAP_MAX).await {
                tracing::info!(api = %self.member.api, peer = %self.member.peer, "updated this node's addresses in the cluster");
            }
            if core.membership.is_removed().await {
                if !self.autopilot {
                    self.bar();
                    return format!(
                        "{} was removed from the cluster; this node must rejoin as a new member, with an empty data directory",
                        self.options.name
                    );
                }
                // Its log and vote are intact, so to Raft it is a member that was partitioned.
                let members = status
                    .members
                    .iter()
                    .map(|member| member.member.peer.clone());
                if let Err(why) = self.ask_in(members.collect()).await {
                    return why;
                }
            }
            tokio::time::sleep(INTRODUCTION_PAUSE).await;
        }
    }

    async fn start_raft(&self, cluster: ClusterId) -> Result<(), String> {
        let turn = self.starting.clone().lock_owned().await;
        if self.raft.get().is_some() {
            return Ok(());
        }
        let identity = self.identity();
        let (node, first) = (identity.node, !identity.log_begun);
        let space = Space::new(self.store.disk.clone(), self.options.min_free);
        let metrics = self.app.metrics().clone();
        let log = LogOptions {
            segment_bytes: self.options.segment_bytes,
            on_write: OnWrite::new(move |took| metrics.log_written(took)),
            ..LogOptions::default()
        };
        // Last to be dropped, also when whoever asked for this gives up in the middle.
        let _turn;
        let opened = self
            .store
            .open_log(turn, identity, log, space.clone(), self.unusable.clone())
            .await?;
        let (log, snapshots, history, identity);
        (log, snapshots, history, identity, _turn) = opened;
        *self.identity.lock().unwrap_or_else(PoisonError::into_inner) = identity;
        let tokens = self.options.admin_tokens.clone();
        let peers = PeerClient::new(self.connect.clone(), cluster, tokens);
        let parts = RaftParts {
            node,
            cluster,
            options: self.options.raft.clone(),
            log: Arc::new(log),
            snapshots,
            history,
            transport: Arc::new(peers.clone()),
            blocking: self.store.blocking,
            space,
            features: self.options.features_of_raft(),
        };
        let raft = Raft::start(parts).await.map_err(|why| why.to_string())?;
        let core = self.start_services(node, &raft, peers, first);
        self.raft
            .set(raft)
            .map_err(|_| "consensus was started twice".to_owned())?;
        let peer_lists = copy_client_lists(Arc::downgrade(&core.tracker));
        let failover = failover::watch(Arc::downgrade(&core.failover));
        let exposures = sharing::copy(Arc::downgrade(&core.sharing));
        let upgrade = upgrade::watch(Arc::downgrade(&core.membership));
        let membership = membership::watch(Arc::downgrade(&core.membership));
        let clocks = clocks::watch(Arc::downgrade(&core.membership));
        let health = health::probe(Arc::downgrade(&core.membership), core.probes.clone());
        if self.autopilot {
            let autopilot = autopilot::run(
                Arc::downgrade(&core.membership),
                core.writer.clone(),
                core.probes.subscribe(),
            );
            self.spawn(autopilot);
        }
        self.spawn(async move {
            tokio::join!(
                peer_lists, failover, upgrade, membership, exposures, health, clocks
            );
        });
        self.spawn(core.recorder.clone().run());
        self.spawn(core.usage.clone().run());
        self.spawn(core.roster.clone().run());
        self.spawn(core.sinks.clone().run());
        self.spawn(core.webhook_queues.clone().run());
        let (core, integrations) = (Arc::new(core), &self.app.integrations);
        self.spawn(core.clone().watch_restarts());
        self.spawn(scheduler::run(core.clone(), integrations.clone()));
        self.spawn(webhooks::run(core.clone(), integrations.clone()));
        self.spawn(finalizer::run(core.clone()));
        if let Some(workloads) = &self.app.workloads {
            self.spawn(workloads.clone().replicate(core.clone()));
        }
        self.spawn(fresh_nodes::watch_members(
            self.app.clone(),
            core.clone(),
            self.connect_api.clone(),
        ));
        self.app.set_core(core);
        self.core_ready.send_replace(true);
        Ok(())
    }

    /// Runs a background task until the node stops. Boxed, because tokio compiles a whole task for each type of future.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(task.boxed()));
    }

    /// Builds the services on a running Raft. `first` says that this node has never served streams.
    fn start_services(&self, node: u64, raft: &Raft, peers: PeerClient, first: bool) -> Core {
        let agreed = Arc::new(AgreedClock::new(self.clock.clone()));
        let (clock, stop) = (|| agreed.clone() as Arc<dyn Clock>, || self.stop.clone());
        let (blocking, interval) = (self.store.blocking, self.options.confirm_interval);
        let read_index = ReadIndex::start(raft.clone(), peers.clone(), clock(), interval, stop());
        let exposures = self.collect_exposures(raft);
        let space = SpaceWatch::start(raft.clone(), peers.clone(), stop());
        let hub = Hub::over(read_index.clone(), clock(), first, stop());
        let complaint = verify::start(raft.clone(), read_index.clone(), blocking, stop());
        let unchecked = agreed.clone();
        let checked = Box::pin(async move { unchecked.checked().await });
        let writer = Writer::start(raft.clone(), clock(), space.clone(), stop(), checked);
        let (connect, heartbeat) = (self.connect.clone(), self.options.raft.heartbeat);
        let mut failover = Failover::new(
            raft.clone(),
            peers.clone(),
            read_index.clone(),
            connect,
            heartbeat,
        );
        failover.keeps_useless_leader = Broken::UselessLeader.is(self.options.broken);
        failover.ignores_kill_switches = Broken::TrickleExcuses.is(self.options.broken);
        if Broken::HastyElections.is(self.options.broken) {
            raft.plant_hasty_elections();
        }
        let replica = Replica {
            node,
            raft: raft.clone(),
            read_index: read_index.clone(),
            clock: clock(),
        };
        let sharing = Arc::new(Sharing {
            node,
            raft: raft.clone(),
            peers: peers.clone(),
            read_index: read_index.clone(),
            clock: agreed.clone(),
            blocking,
            exposures,
            progress: watch::Sender::default(),
        });
        let name = &self.options.name;
        // A simulation may start a node with the same seed again.
        let run = self.seed ^ sharing.time_ms();
        let context = Arc::new(NodeContext {
            node,
            raft: raft.clone(),
            peers: peers.clone(),
            read_index: read_index.clone(),
            clock: clock(),
            blocking,
            store: Box::new(store::EventStore(sharing.clone())),
        });
        let usage = Arc::new(Usage::new(context.clone(), name.clone(), run));
        let roster = Arc::new(Roster::new(
            context.clone(),
            name.clone(),
            run,
            self.client_retention,
        ));
        let recorder = Arc::new(Recorder::new(sharing.clone(), clock(), node, self.seed));
        let plane = DataPlane {
            read_index: read_index.clone(),
            clock: clock(),
            started: self.clock.monotonic(),
            hub: hub.clone(),
            sessions: roster.local.clone(),
            usage: usage.clone(),
            recorder: recorder.clone(),
            draining: self.app.draining().clone(),
            loaded: Mutex::default(),
            blocking,
            broken: self.options.broken,
        };
        Core {
            name: name.clone(),
            plane: Arc::new(plane),
            reviews: Arc::new(Reviews {
                context,
                leases: hub.leases.clone(),
                roster: roster.clone(),
                usage: usage.clone(),
            }),
            tracker: Arc::new(Tracker {
                replica: replica.clone(),
                peers: peers.clone(),
                hub: hub.clone(),
                sessions: roster.local.clone(),
                peer_lists: PeerClientLists::default(),
                relays: Default::default(),
            }),
            membership: Arc::new(Membership {
                node,
                raft: raft.clone(),
                peers: peers.clone(),
                read_index,
                writer: writer.clone(),
                clock: agreed.clone(),
                events: sharing.clone(),
                autopilot: self.autopilot,
                is_learner: self.options.learner,
                successors: Mutex::default(),
                commits: Default::default(),
                disk_writes: Default::default(),
            }),
            probes: watch::Sender::default(),
            transfers: Transfers::new(self.seed),
            recorder,
            sinks: Arc::new(Sinks::new(sharing.clone(), self.sinks.clone())),
            indexes: Arc::default(),
            restarts: Default::default(),
            stored_warnings: Arc::default(),
            guard_readings: Default::default(),
            results: crate::core::results_cache::ResultsCache::new(stop()),
            webhook_queues: Arc::new(WebhookQueues::open(
                sharing.clone(),
                self.store.disk.clone(),
            )),
            usage,
            roster,
            sharing,
            failover: Arc::new(failover),
            raft: raft.clone(),
            replica,
            hub,
            complaint,
            writer,
            space,
            peers,
            draining: self.app.draining().clone(),
            blocking,
        }
    }

    fn collect_exposures(&self, raft: &Raft) -> Collector {
        let options = ExposureOptions {
            events_max: self.options.exposures_held,
            space: Space::new(self.store.disk.clone(), self.options.min_free),
            run: self.seed,
            held_min: DAY * DAYS_DEFAULT,
        };
        let (disk, clock, views) = (self.store.disk.clone(), self.clock.clone(), raft.views());
        let open = move |count: u64| {
            // Peers tell by the run that their places in an earlier store no longer hold.
            let options = ExposureOptions {
                run: options.run ^ (count << 48),
                ..options.clone()
            };
            let store = open_exposures(disk.clone(), options, clock.monotonic())?;
            let views = views.clone();
            store.always_admit(move |event| {
                let view = views.borrow().clone();
                names::is_configured(&view, event)
            });
            Ok(store)
        };
        Collector::start(
            open,
            self.options.exposures_rate,
            self.store.blocking,
            self.clock.clone(),
            self.stop.clone(),
        )
    }
}
