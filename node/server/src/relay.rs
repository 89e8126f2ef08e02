//! A relay: a node's data plane over a copy of some environments. It is no member, and only dials out.
//!
//! One task follows the cluster and stores each update before it serves it. Another reports for the clients.

mod follower;
mod journal;
mod outbox;
mod reporter;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pennon_client::admin::Admin;
use pennon_cluster::auth::AdminTokens;
use pennon_cluster::clock::Clock;
use pennon_cluster::net::Listen;
use pennon_cluster::offload;
use pennon_cluster::peer::upstream::Upstream;
use pennon_cluster::store::read_index::ReadIndex;
use pennon_events::exposures::recorder::Recorder;
use pennon_fleet::roster::LocalSessions;
use pennon_fleet::streams::hub::Hub;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::machine::{Machine, MachineView};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::follower::Follower;
use self::journal::Journal;
use self::outbox::Outbox;
use self::reporter::Reporter;
use crate::http::health::fresh_nodes;
use crate::http::report_queue::ReportQueue;
use crate::http::{AllowedHosts, App, CorsOrigins};
use crate::plane::DataPlane;
use crate::server::store::Store;
use crate::server::{Extensions, NodeError, Storage};

/// A sidecar gets its signal together with its application, which needs a moment to close its client.
const GOODBYES_MAX: Duration = Duration::from_secs(5);
const GOODBYES_PAUSE: Duration = Duration::from_millis(100);
const DRAIN_MAX: Duration = Duration::from_secs(5);
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// What a relay starts with.
pub struct RelayOptions {
    /// Shown in place of a node's name.
    pub name: String,
    /// A client without a token for each node that it may use.
    pub nodes: Vec<Admin>,
    /// A relay token, unless the cluster has no tokens.
    pub token: Option<String>,
    /// Where its copy is kept.
    pub storage: Storage,
    /// Its clocks.
    pub clock: Arc<dyn Clock>,
    /// Differs between starts.
    pub seed: u64,
    /// Where clients connect.
    pub api: Box<dyn Listen>,
    /// The settings of the API. Those of other services have no effect.
    pub extensions: Extensions,
}

/// A running relay.
pub struct Relay {
    app: Arc<App>,
    plane: Arc<DataPlane>,
    reporter: Arc<Reporter>,
    reports: Arc<ReportQueue>,
    serving: JoinHandle<()>,
    stop_serving: CancellationToken,
    stop: CancellationToken,
    shutdown_delay: Duration,
    /// Holds the directory's lock.
    _store: Store,
}

impl Relay {
    /// Starts to serve what it has stored, if anything, and to follow the cluster.
    ///
    /// # Errors
    /// The token is malformed, or the directory is unusable.
    pub async fn start(options: RelayOptions) -> Result<Self, NodeError> {
        let RelayOptions {
            name,
            nodes,
            token,
            storage,
            clock,
            seed,
            api,
            extensions,
        } = options;
        let upstream = Arc::new(
            Upstream::new(nodes.clone(), token.as_deref(), extensions.relay_token_file)
                .map_err(NodeError)?,
        );
        let store = Store::open(storage).await?;
        store.refuse_if_of("a node", "identity")?;
        let disk = store.disk.clone();
        let opened = store
            .blocking
            .run(move || Journal::open(disk))
            .await
            .flatten();
        let (journal, stored) =
            opened.map_err(|why| NodeError(format!("cannot open its data directory: {why}")))?;
        let is_first = stored.is_none();
        let views = watch::Sender::new(MachineView::new(
            stored.unwrap_or_else(|| Machine::new(ClusterId::new(0))),
        ));
        let (read_index, prover) = ReadIndex::driven(views.subscribe());

        let mut app = App::new(name.clone(), AdminTokens::default());
        app.allowed_hosts =
            AllowedHosts::new(&api.address(), &api.address(), &extensions.allowed_hosts);
        app.cors_origins = CorsOrigins(extensions.cors_origins);
        app.disabled_reason = extensions.disabled_reason;
        app.connections_max = extensions.connections_max;
        app.upstream = Some(upstream.clone());
        let reports = Arc::new(ReportQueue::new(upstream.clone()));
        app.report_queue = Some(reports.clone());
        app.waiting_for("this relay has not reached the cluster yet".into());
        let stop = CancellationToken::new();
        app.workloads = store
            .start_workloads(extensions.workloads, clock.clone(), &stop)
            .await;
        let app = Arc::new(app);
        let outbox = Arc::new(Outbox::new(upstream.clone(), clock.clone()));
        let plane = Arc::new(DataPlane {
            hub: Hub::over(read_index.clone(), clock.clone(), is_first, stop.clone()),
            read_index,
            started: clock.monotonic(),
            sessions: Arc::new(LocalSessions::new(clock.clone(), seed)),
            usage: outbox.clone(),
            recorder: Arc::new(Recorder::new(outbox.clone(), clock.clone(), 0, seed)),
            clock,
            draining: app.draining().clone(),
            loaded: Mutex::default(),
            blocking: store.blocking,
            broken: None,
        });
        if !is_first {
            app.set_plane(plane.clone());
        }
        let reporter = Arc::new(Reporter::new(
            name,
            seed,
            upstream.clone(),
            plane.clone(),
            outbox.clone(),
        ));
        let follower = Follower {
            app: app.clone(),
            upstream,
            plane: plane.clone(),
            reporter: reporter.clone(),
            outbox,
            views,
            prover,
            journal: tokio::sync::Mutex::new(journal).into(),
        };
        let tasks = (reporter.clone(), plane.recorder.clone(), reports.clone());
        let upstream_tasks = stop.clone().run_until_cancelled_owned(async move {
            tokio::join!(
                follower.follow(),
                follower.confirm(),
                tasks.0.run(),
                tasks.1.run(),
                tasks.2.run(),
                fresh_nodes::watch_upstream(&follower.app, nodes)
            )
        });
        // Among its streams, a busy relay would report so late that the cluster takes it for lost.
        offload::spawn_apart("pennon-upstream", async { _ = upstream_tasks.await })
            .map_err(|why| NodeError(format!("cannot start a thread: {why}")))?;
        let stop_serving = CancellationToken::new();
        let serving = tokio::spawn(crate::http::serve::serve_api(
            api,
            app.clone(),
            stop_serving.clone(),
        ));
        Ok(Self {
            app,
            plane,
            reporter,
            reports,
            serving,
            stop_serving,
            stop,
            shutdown_delay: extensions.shutdown_delay,
            _store: store,
        })
    }

    /// Its HTTP side.
    pub fn app(&self) -> &Arc<App> {
        &self.app
    }

    /// Waits briefly for goodbyes, ends its streams, and passes on what its clients have reported.
    pub async fn shutdown(self) {
        self.app.leaving.cancel();
        let goodbyes = async {
            while self.plane.sessions.awaits_goodbyes() {
                sleep(GOODBYES_PAUSE).await;
            }
            // A client may close its stream just before its goodbye.
            sleep(2 * GOODBYES_PAUSE).await;
        };
        // Clients that stay are sent elsewhere afterwards.
        let _ = tokio::join!(sleep(self.shutdown_delay), timeout(GOODBYES_MAX, goodbyes));
        self.app.drain();
        self.stop_serving.cancel();
        let is_drained = timeout(DRAIN_MAX, self.serving).await.is_ok();
        let last = async {
            tokio::join!(
                self.plane.recorder.flush(),
                self.reports.flush(),
                self.reporter.close()
            )
        };
        if timeout(HAND_OVER_MAX, last).await.is_err() || !is_drained {
            tracing::warn!(
                queued_events = self.reports.waiting(),
                "some exposures or evaluation counts did not reach the cluster before this relay stopped"
            );
        }
        self.stop.cancel();
    }
}
