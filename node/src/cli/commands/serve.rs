//! `pennon serve`: one node of a cluster, from the command line to the last request.
//!
//! Order: settings; both listeners, so that a port in use is found before the directory is touched;
//! the node; then one line when it serves, and until then a line about what it waits for. A signal
//! drains; a node that fails by itself says why and the process exits 1.

mod systemd;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use pennon_cli::failure::{Exit, Failure, RENEWAL};
use pennon_cli::signals::Signals;
use pennon_cluster::auth::AdminTokens;
use pennon_cluster::clock::SystemClock;
use pennon_cluster::net::tls::{self, Identity, MemberApiConnect, TlsConnect, TlsListener};
use pennon_cluster::net::{self, Connect, Listen, TcpConnect};
use pennon_cluster::outbound;
use pennon_events::sinks::{self, Sink};
use pennon_raft_store::disk::RealDisk;
use pennon_raft_store::level::{FLOOR, FLOOR_RELEASE};
use pennon_raft_store::raft::RaftOptions;
use pennon_server::broken::{Broken, VARIABLE};
use pennon_server::oidc::Provider;
use pennon_server::releases::webhooks::Webhooks;
use pennon_server::releases::{Integrations, Prometheus};
use pennon_server::server::{Extensions, Node, NodeOptions, Storage, Surroundings};
use pennon_server::setting_digests;
use pennon_server::settings::{self, Additional, Given, LogFormat, Settings, SettingsError};
use pennon_server::workloads::WorkloadsFile;
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::logging;

/// Between two lines about what is still waited for.
const STILL_WAITING: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon serve                                   a single node on this machine
  pennon serve --name n1 --data /var/lib/pennon --admin-token-file /etc/pennon.token \\
      --listen 10.0.0.1:7400 --peer-listen 10.0.0.1:7500 \\
      --join 10.0.0.1:7500,10.0.0.2:7500,10.0.0.3:7500 --expect 3
                                                 one of three; start all with the same --join
  pennon serve --config /etc/pennon.toml         read options from a file: peer-listen = \"…\"

Options override environment variables, which override the file. The first SIGINT or SIGTERM lets
open requests finish; a second one stops the node immediately.")]
pub(crate) struct ServeCommand {
    /// TOML settings file; keys are the names of these options
    #[arg(long, env = "PENNON_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// For a service manager: ignore SIGHUP, and exit with 78 if a restart cannot help, as with invalid
    /// settings or a fenced or diverged node
    #[arg(long)]
    supervised: bool,

    #[command(flatten)]
    given: Given,

    #[command(flatten)]
    additional: Additional,
}

/// Runs a node until a signal ends it.
pub(crate) async fn run(command: ServeCommand) -> Result<(), Failure> {
    let is_supervised = command.supervised;
    if is_supervised {
        // The handler stays installed when its stream is dropped.
        let hangups = signal(SignalKind::hangup());
        drop(hangups.map_err(|why| Failure::other(format!("cannot ignore SIGHUP: {why}")))?);
    }
    serve(command).await.map_err(|failure| {
        systemd::set_status(&failure.text());
        match (failure.exit(), is_supervised) {
            (Exit::Usage, true) => failure.with_exit(Exit::Permanent),
            (Exit::Permanent, false) => failure.with_exit(Exit::Failure),
            _ => failure,
        }
    })
}

async fn serve(command: ServeCommand) -> Result<(), Failure> {
    let file = command
        .config
        .as_deref()
        .map(settings::read_file)
        .transpose()
        .map_err(unusable)?;
    let (given, additional) = file.unwrap_or_default();
    let (extensions, log_format) = configure(command.additional.or(additional))?;
    let settings = command.given.or(given).resolve().map_err(unusable)?;
    if extensions.autopilot && settings.join.len() > settings.expect as usize {
        return Err(Failure::usage(
            "with --autopilot, all --join addresses form the cluster: remove --expect",
        ));
    }
    if extensions.oidc.is_some() && settings.admin_token_file.is_none() {
        return Err(Failure::usage(
            "--oidc-file needs --admin-token-file, which keeps the cluster closed and admits you while the provider is down",
        ));
    }
    let broken = broken()?;
    logging::start(&settings.log, log_format)?;
    if let Some(broken) = broken {
        tracing::warn!("{VARIABLE}={broken}: this node runs with an injected bug");
    }
    take_files()?;
    let mut signals = Signals::take()?;
    let admin_tokens = match &settings.admin_token_file {
        Some(file) => read_tokens(file)?,
        None => AdminTokens::default(),
    };
    // Whoever is given tokens asks for them. (I12)
    let protection = |has_tls: bool, tls_options| Protection {
        authenticates: settings.insecure || admin_tokens.are_given(),
        encrypts: settings.insecure || settings.plaintext || has_tls,
        tls_options,
    };
    let open = async |option, address, protection| match resolve(option, address).await {
        Ok(resolved) => bind(option, address, &resolved, protection),
        // DNS may work after a restart.
        Err(failure) if command.supervised => Err(failure.with_exit(Exit::Failure)),
        Err(failure) => Err(failure),
    };
    let api = protection(settings.tls.is_some(), "--tls-cert and --tls-key");
    let api = open("--listen", &settings.listen, api).await?;
    let peer = protection(
        settings.peer_tls.is_some(),
        "--tls-cert, --tls-key and --peer-ca",
    );
    let peer = open("--peer-listen", &settings.peer_listen, peer).await?;
    let scheme = if settings.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let urls = format!("API {scheme}://{}, peers {}", address(&api), address(&peer));
    let options = NodeOptions {
        advertise_api: settings.advertise.clone(),
        advertise_peer: settings.peer_advertise.clone(),
        join: settings.join.clone(),
        expect: settings.expect,
        learner: settings.learner,
        min_free: settings.min_free,
        exposures_rate: settings.exposures_rate,
        exposures_held: settings.exposures_held,
        admin_tokens,
        raft: RaftOptions::every(settings.snapshot_every),
        broken,
        ..NodeOptions::single(&settings.name)
    };
    let wires = wires(&settings, api, peer)?;
    // Starting reports a directory that cannot be read.
    let stored = pennon_raft_store::identity::Identity::load(&RealDisk::read_only(&settings.data))
        .unwrap_or(None);
    let has_cluster = stored
        .as_ref()
        .is_some_and(|stored| stored.cluster.is_some());
    let is_misnamed = stored.is_some_and(|stored| stored.name != settings.name);
    let node = match start(options, settings.data.clone(), wires, extensions).await {
        Err(failure) if is_misnamed => return Err(failure.with_exit(Exit::Permanent)),
        started => started?,
    };
    tracing::info!(
        "{} is listening: {urls}; data in {}",
        settings.name,
        settings.data.display()
    );
    tokio::select! {
        never = systemd::report(node.app(), has_cluster) => match never {},
        name = signals.next() => {
            systemd::set_status(&format!("stopped by {name}"));
            tracing::info!("{name}: finishing open requests; signal again to stop immediately");
            signals.unless_impatient(node.shutdown()).await?;
            tracing::info!("{} stopped", settings.name);
            Ok(())
        }
        why = lead(&node, &settings, &urls) => {
            let exit = if node.is_barred() { Exit::Permanent } else { Exit::Failure };
            // A second signal may cut the end short; the reason stays the same.
            let _ = signals.unless_impatient(node.shutdown()).await;
            Err(Failure::new(exit, format!("node {} stopped: {why}", settings.name)))
        }
    }
}

/// Lets this process open as many files as it may at all. The usual limit is for programs that people use by hand, and
/// each client here is a file.
pub(crate) fn take_files() -> Result<(), Failure> {
    let mut limit = getrlimit(Resource::Nofile);
    // macOS reports no hard limit, but can reject a soft limit above OPEN_MAX.
    const MACOS_OPEN_MAX: u64 = 10_240;
    limit.current = match limit.maximum {
        None if cfg!(target_os = "macos") => limit.current.map(|soft| soft.max(MACOS_OPEN_MAX)),
        maximum => maximum,
    };
    if let Err(why) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%why, "cannot raise the open file limit");
    }
    pennon_cluster::net::listener::check_file_limit().map_err(Failure::usage)
}

fn read_tokens(file: &Path) -> Result<AdminTokens, Failure> {
    let wrong = |why: String| {
        let file = file.display();
        Failure::usage(format!("--admin-token-file {file}: {why}"))
    };
    let text = pennon_client::read_text(file).map_err(|why| wrong(why.to_string()))?;
    AdminTokens::parse(&text).map_err(wrong)
}

fn read_sinks(file: Option<PathBuf>) -> Result<Vec<Sink>, Failure> {
    let Some(file) = file else {
        return Ok(Vec::new());
    };
    sinks::config::read(&file)
        .map_err(|why| Failure::usage(format!("--sinks-file {}: {why}", file.display())))
}

/// A member that differs in one of these fails only when a request reaches it, or once it leads.
fn digests_of(settings: &Additional) -> Vec<(&'static str, String)> {
    // Whoever reads a file for its settings reports that it cannot be read.
    let of_file = |file: &Option<PathBuf>| match file.as_deref().map(pennon_client::read_text) {
        Some(Ok(text)) => setting_digests::of_toml(&text),
        Some(Err(_)) | None => setting_digests::UNSET.into(),
    };
    let webhook_allow = settings.webhook_allow.as_deref().unwrap_or_default();
    vec![
        ("sinks-file", of_file(&settings.sinks_file)),
        ("oidc-file", of_file(&settings.oidc_file)),
        ("prometheus-file", of_file(&settings.prometheus_file)),
        (
            "prometheus-url",
            setting_digests::of_list(settings.prometheus_url.as_slice()),
        ),
        ("webhook-allow", setting_digests::of_list(webhook_allow)),
        (
            "cors-origin",
            setting_digests::of_list(&settings.cors_origin),
        ),
        ("autopilot", settings.autopilot.unwrap_or(false).to_string()),
        (
            "ofrep-disabled-reason",
            format!("{:?}", settings.ofrep_disabled_reason.unwrap_or_default()).to_lowercase(),
        ),
    ]
}

/// Turns the settings that `serve` and `dev` share into what a node starts with, and reads the files that they name.
pub(crate) fn configure(additional: Additional) -> Result<(Extensions, LogFormat), Failure> {
    let setting_digests = digests_of(&additional);
    // No `..` here: a new setting must fail to compile until it has an effect.
    let Additional {
        allowed_host,
        cors_origin,
        sinks_file,
        autopilot,
        oidc_file,
        workloads_file,
        prometheus_url,
        prometheus_file,
        webhook_allow,
        outbound_ca_file,
        ofrep_disabled_reason,
        shutdown_delay,
        client_retention,
        max_connections,
        max_feature_level,
        log_format,
    } = additional;
    if max_feature_level.is_some_and(|level| level < FLOOR) {
        return Err(Failure::usage(format!(
            "--max-feature-level must be at least {FLOOR}. Set it to {FLOOR} to keep the way back to {FLOOR_RELEASE}, \
             or unset it; either ends the way back to earlier releases"
        )));
    }
    // First, because the senders below take their proxy and CAs from it.
    outbound::configure(outbound_ca_file.as_deref())
        .map_err(|why| Failure::usage(why.to_string()))?;
    let invalid = |option: &'static str| move |why| Failure::usage(format!("{option}: {why}"));
    let oidc = oidc_file.as_deref().map(Provider::read).transpose();
    let prometheus = match (prometheus_url, prometheus_file) {
        (Some(_), Some(_)) => {
            return Err(Failure::usage(
                "give --prometheus-url or --prometheus-file, not both",
            ));
        }
        (Some(url), None) => Some(Prometheus::new(&url).map_err(invalid("--prometheus-url"))?),
        (None, Some(file)) => Some(Prometheus::read(&file).map_err(invalid("--prometheus-file"))?),
        (None, None) => None,
    };
    let webhooks = Webhooks::new(&webhook_allow.unwrap_or_default());
    let extensions = build!(Extensions {
        allowed_hosts: settings::allowed_hosts(&allowed_host).map_err(unusable)?,
        cors_origins: settings::cors_origins(&cors_origin).map_err(unusable)?,
        autopilot: autopilot.unwrap_or(false),
        sinks: read_sinks(sinks_file)?,
        oidc: oidc.map_err(invalid("--oidc-file"))?,
        workloads: read_workloads(workloads_file.as_deref())?,
        disabled_reason: ofrep_disabled_reason.unwrap_or_default(),
        shutdown_delay: shutdown_delay.unwrap_or_default().0,
        client_retention: client_retention.map(|time| time.0),
        connections_max: max_connections.map(Into::into),
        feature_level_max: max_feature_level,
        setting_digests,
        integrations: Integrations {
            prometheus,
            webhooks: webhooks.map_err(invalid("--webhook-allow"))?,
        },
    });
    Ok((extensions, log_format.unwrap_or_default()))
}

/// What the environment asks to be broken; a release build refuses (I1, I9).
fn broken() -> Result<Option<Broken>, Failure> {
    let asked = std::env::var_os(VARIABLE).map(|asked| asked.to_string_lossy().into_owned());
    Broken::read(asked.as_deref(), cfg!(debug_assertions))
        .map_err(|why| Failure::usage(why).hint(format!("Start it without {VARIABLE}.")))
}

/// Says what is waited for, then that the node serves; returns why when it fails.
async fn lead(node: &Node, settings: &Settings, urls: &str) -> String {
    tokio::select! {
        why = node.failed() => return why,
        () = announce(node, &settings.name, urls) => {}
    }
    node.failed().await
}

async fn announce(node: &Node, name: &str, urls: &str) {
    let ready = async {
        let core = node.core().await;
        while core.proved(Duration::from_secs(3600)).await.is_err() {}
        core
    };
    tokio::pin!(ready);
    // The node logs by itself what is new; what goes on for long is said again.
    let core = loop {
        match tokio::time::timeout(STILL_WAITING, &mut ready).await {
            Ok(core) => break core,
            Err(_) => tracing::info!("still waiting: {}", node.app().waits_for()),
        }
    };
    let level = core.view().level();
    if level > core.view().features().allowed_level() {
        tracing::warn!("--max-feature-level comes too late: the cluster is at {level}");
    }
    let (cluster, role) = (core.cluster(), core.status().role);
    tracing::info!(
        "{name} is ready: {} of cluster {cluster}, version {}; {urls}",
        role.as_str(),
        core.view().version()
    );
}

/// How a node is reached, and reaches others.
pub(crate) struct Wires {
    pub(crate) connect: Arc<dyn Connect>,
    pub(crate) api: Box<dyn Listen>,
    pub(crate) peer: Box<dyn Listen>,
    /// Whose certificates are used, by what for.
    pub(crate) identities: Vec<(&'static str, Arc<Identity>)>,
}

impl Wires {
    /// Connects to the API of other members, which uses TLS if this node's does.
    fn connect_api(&self) -> Arc<dyn Connect> {
        let identity = |purpose: &str| {
            let found = self.identities.iter().find(|(own, _)| *own == purpose);
            found.map(|(_, identity)| Arc::clone(identity))
        };
        match identity("api") {
            Some(api) => Arc::new(MemberApiConnect::new(api, identity("peers"))),
            None => Arc::new(TcpConnect::default()),
        }
    }
}

/// Encrypts what the settings say.
fn wires(settings: &Settings, api: TcpListener, peer: TcpListener) -> Result<Wires, Failure> {
    let connect = TcpConnect::via(settings.peer_via.clone());
    // What this node tells the others: an address, where --peer-listen has a name.
    let own = settings
        .peer_advertise
        .clone()
        .unwrap_or_else(|| Listen::address(&peer));
    let for_peers = settings
        .peer_tls
        .as_ref()
        .map(|files| identity(files, Some(&own)))
        .transpose()?;
    let mut identities = Vec::new();
    let api: Box<dyn Listen> = match &settings.tls {
        Some(files) => {
            // A certificate that peers refuse would lock clients out too.
            let identity = match (&settings.peer_tls, &for_peers) {
                (Some(theirs), Some(shared))
                    if theirs.certificate == files.certificate && theirs.key == files.key =>
                {
                    Arc::clone(shared)
                }
                _ => identity(files, None)?,
            };
            identities.push(("api", Arc::clone(&identity)));
            Box::new(TlsListener::for_clients(api, identity))
        }
        None => Box::new(api),
    };
    let Some(identity) = for_peers else {
        return Ok(Wires {
            connect: Arc::new(connect),
            api,
            peer: Box::new(peer),
            identities,
        });
    };
    identities.push(("peers", Arc::clone(&identity)));
    Ok(Wires {
        connect: Arc::new(TlsConnect::new(connect, Arc::clone(&identity))),
        api,
        peer: Box::new(TlsListener::new(peer, identity)),
        identities,
    })
}

/// Reads certificates; `own` is where other nodes reach this one, if they are for those.
pub(super) fn identity(files: &tls::Files, own: Option<&str>) -> Result<Arc<Identity>, Failure> {
    let host = own.map(tls::host_of);
    Identity::read(files.clone(), host).map_err(|why| {
        let failure = Failure::usage(format!("invalid node certificate: {why}"))
            .hint(RENEWAL)
            .hint("For a new cluster: pennon tls create HOST…");
        match own {
            Some(own) => failure.hint(format!(
                "Other nodes reach this one at {own} (--peer-advertise, else --peer-listen)."
            )),
            None => failure,
        }
    })
}

pub(super) fn read_workloads(file: Option<&Path>) -> Result<Option<WorkloadsFile>, Failure> {
    let read = file.map(WorkloadsFile::read).transpose();
    read.map_err(|why| Failure::usage(format!("--workloads-file: {why}")))
}

/// Starts a node on a directory, with randomness of the system. Certificates are read again when they change.
pub(crate) async fn start(
    options: NodeOptions,
    data: PathBuf,
    wires: Wires,
    mut extensions: Extensions,
) -> Result<Node, Failure> {
    extensions.connect_api = Some(wires.connect_api());
    outbound::log_proxies();
    if let Some(provider) = &extensions.oidc {
        provider.log_warnings();
    }
    let mut random: StdRng = rand::make_rng();
    let surroundings = Surroundings {
        storage: Storage::Directory(data),
        clock: Arc::new(SystemClock),
        connect: wires.connect,
        seed: random.random(),
        api: wires.api,
        peer: wires.peer,
    };
    let name = options.name.clone();
    let started = Node::start_with(options, surroundings, extensions).await;
    let node =
        started.map_err(|why| Failure::other(format!("node {name} failed to start: {why}")))?;
    watch_certificates(node.app(), &wires.identities);
    Ok(node)
}

/// Reloads each identity when its files change, and reports it under each of its purposes.
pub(super) fn watch_certificates(
    app: &pennon_server::http::App,
    identities: &[(&'static str, Arc<Identity>)],
) {
    for shared in identities.chunk_by(|one, other| Arc::ptr_eq(&one.1, &other.1)) {
        let metrics = app.metrics().clone();
        let purposes = shared.to_vec();
        tokio::spawn(Arc::clone(&shared[0].1).keep(move |end| {
            for (purpose, identity) in &purposes {
                if let Some(end) = identity.authority_end() {
                    metrics.certificate_ends("ca", end);
                }
                metrics.certificate_ends(purpose, end);
                metrics.certificate_reloaded(purpose, !identity.has_failed_reload());
            }
        }));
    }
}

/// Opens a listener, or says in one sentence why not. `beyond`: others than this machine may reach it.
pub(crate) async fn listen(
    option: &str,
    address: &str,
    protection: Protection,
) -> Result<TcpListener, Failure> {
    bind(
        option,
        address,
        &resolve(option, address).await?,
        protection,
    )
}

async fn resolve(option: &str, address: &str) -> Result<Vec<SocketAddr>, Failure> {
    match tokio::net::lookup_host(address).await {
        Ok(resolved) => Ok(resolved.collect()),
        Err(why) => Err(Failure::usage(format!("{option} {address}: {why}"))),
    }
}

/// What a listener needs beyond loopback. Each holds also if the operator has waived it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Protection {
    pub(super) authenticates: bool,
    pub(super) encrypts: bool,
    /// The options that turn on TLS for it.
    pub(super) tls_options: &'static str,
}

fn bind(
    option: &str,
    address: &str,
    resolved: &[SocketAddr],
    protection: Protection,
) -> Result<TcpListener, Failure> {
    let open = resolved.iter().find(|one| !one.ip().is_loopback());
    if let Some(open) = open.filter(|_| !protection.authenticates) {
        return Err(Failure::usage(format!(
            "{option} {address} is reachable from other machines ({}) without \
             authentication: anyone could read and change every flag",
            open.ip()
        ))
        .hint(
            "Create an admin token: openssl rand -hex 32 > FILE, then \
             pass --admin-token-file FILE on every node.",
        )
        .hint("Alternatively, listen on 127.0.0.1, or pass --insecure on a trusted network."));
    }
    if let Some(open) = open.filter(|_| !protection.encrypts) {
        return Err(Failure::usage(format!(
            "{option} {address} is reachable from other machines ({}) without TLS: \
             anyone on the network could read tokens and flags",
            open.ip()
        ))
        .hint(format!(
            "Create a certificate with pennon tls create, and set {}.",
            protection.tls_options
        ))
        .hint("If a service mesh or a proxy encrypts this traffic, set PENNON_PLAINTEXT=true."));
    }
    net::listen(resolved).map_err(|why| cannot_listen(option, address, &why))
}

fn cannot_listen(option: &str, address: &str, why: &io::Error) -> Failure {
    let port = address.rsplit(':').next().unwrap_or_default();
    match why.kind() {
        io::ErrorKind::AddrInUse => {
            let text = format!("{address} is in use by another process; nothing was changed");
            let see =
                format!("See which one with: ss -ltnp 'sport = :{port}'   (or: lsof -i :{port})");
            let other = format!("Choose another address with {option}.");
            Failure::other(text).hint(see).hint(other)
        }
        io::ErrorKind::AddrNotAvailable => {
            Failure::other(format!("{address} is not an address of this machine"))
                .hint(format!("Choose a local address with {option}."))
        }
        io::ErrorKind::PermissionDenied => {
            Failure::other(format!("not permitted to listen on {address}: {why}"))
                .hint(format!("Choose port 1024 or higher with {option}."))
        }
        _ => Failure::other(format!("cannot listen on {address} ({option}): {why}")),
    }
}

/// Where a listener really is; differs from what was asked for with port 0.
pub(crate) fn address(listener: &TcpListener) -> String {
    listener
        .local_addr()
        .map_or_else(|_| "?".to_owned(), |address| address.to_string())
}

pub(super) fn unusable(error: SettingsError) -> Failure {
    Failure::usage(error.to_string())
}
