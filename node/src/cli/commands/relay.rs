//! `pennon relay`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use pennon_cli::failure::Failure;
use pennon_cli::remote::connection::ConnectionArgs;
use pennon_cli::signals::Signals;
use pennon_cluster::clock::SystemClock;
use pennon_cluster::net::Listen;
use pennon_cluster::net::tls::{Files, TlsListener};
use pennon_cluster::outbound;
use pennon_editing::duration::Delay;
use pennon_server::relay::{Relay, RelayOptions};
use pennon_server::server::{Extensions, Storage};
use pennon_server::settings::{self, DisabledReason, LogFormat};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::serve::{address, identity, listen, read_workloads, take_files, unusable};
use crate::cli::logging;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  pennon relay --url https://flags.example.com:7400 --token-file relay.token --listen 0.0.0.0:7400 --data /var/lib/pennon

--url names the cluster's nodes. Create the token with pennon token create --kind relay --env ENV.
Clients use the relay's address, and their own tokens.")]
pub(crate) struct RelayCommand {
    /// Name in receipts and pennon cluster status [default: the host's name]
    #[arg(long, env = "PENNON_NAME", value_name = "NAME")]
    name: Option<String>,
    /// Directory for its copy of the flags
    #[arg(
        long,
        env = "PENNON_DATA",
        value_name = "DIR",
        default_value = "./pennon-relay"
    )]
    data: PathBuf,
    /// Address for clients
    #[arg(long, env = "PENNON_LISTEN", value_name = "HOST:PORT", default_value = settings::LISTEN_DEFAULT)]
    listen: String,
    /// Listen beyond this machine without a token or TLS
    #[arg(long, env = "PENNON_INSECURE")]
    insecure: bool,
    /// Listen beyond this machine without TLS, where a service mesh or a proxy encrypts the traffic
    #[arg(long, env = "PENNON_PLAINTEXT", value_parser = clap::builder::BoolishValueParser::new())]
    plaintext: bool,
    /// PEM certificate chain for clients
    #[arg(
        long,
        env = "PENNON_TLS_CERT",
        value_name = "FILE",
        requires = "tls_key"
    )]
    tls_cert: Option<PathBuf>,
    /// Its private key
    #[arg(
        long,
        env = "PENNON_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    tls_key: Option<PathBuf>,
    /// Origin of web pages that may use it, as for pennon serve
    #[arg(
        long,
        env = "PENNON_CORS_ORIGIN",
        value_name = "ORIGIN,…",
        value_delimiter = ','
    )]
    cors_origin: Vec<String>,
    /// TOML file that maps the JWTs of pods to stored tokens, as for pennon serve
    #[arg(long, env = "PENNON_WORKLOADS_FILE", value_name = "FILE")]
    workloads_file: Option<PathBuf>,
    /// CAs to trust for the issuers of workloads, besides the system's
    #[arg(long, env = "PENNON_OUTBOUND_CA_FILE", value_name = "FILE")]
    outbound_ca_file: Option<PathBuf>,
    /// The reason that OFREP gives for a disabled flag, as for pennon serve [default: auto]
    #[arg(long, env = "PENNON_OFREP_DISABLED_REASON", value_name = "REASON")]
    ofrep_disabled_reason: Option<DisabledReason>,
    /// Open connections at most, as for pennon serve [default: 20000]
    #[arg(long, env = "PENNON_MAX_CONNECTIONS", value_name = "N")]
    max_connections: Option<NonZeroUsize>,
    /// How long it still serves after SIGTERM while it reports not ready [default: 0s]
    #[arg(long, env = "PENNON_SHUTDOWN_DELAY", value_name = "DURATION")]
    shutdown_delay: Option<Delay>,
    /// Log level
    #[arg(long, env = "PENNON_LOG", value_name = "LEVEL", default_value = "info")]
    log: String,
    /// Log format [default: text]
    #[arg(long, env = "PENNON_LOG_FORMAT", value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

/// Runs a relay until a signal ends it.
pub(crate) async fn run(command: RelayCommand, connection: &ConnectionArgs) -> Result<(), Failure> {
    let context = connection.context()?;
    let host = || {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    };
    let name = command.name.unwrap_or_else(host);
    logging::start(&command.log, command.log_format.unwrap_or_default())?;
    take_files()?;
    // Issuers are all that a relay reaches through the proxy of the environment.
    if command.workloads_file.is_some() {
        outbound::configure(command.outbound_ca_file.as_deref())
            .map_err(|why| Failure::usage(why.to_string()))?;
        outbound::log_proxies();
    }
    let mut signals = Signals::take()?;
    let mut random: StdRng = rand::make_rng();
    let nodes = context.urls.iter().map(|url| context.admin_for(url, None));
    let mut nodes: Vec<_> = nodes.collect::<Result<_, _>>()?;
    nodes.shuffle(&mut random);
    let protection = super::serve::Protection {
        authenticates: command.insecure || context.token.is_some(),
        encrypts: command.insecure || command.plaintext || command.tls_cert.is_some(),
        tls_options: "--tls-cert and --tls-key",
    };
    let listener = listen("--listen", &command.listen, protection).await?;
    let address = address(&listener);
    let files = command
        .tls_cert
        .zip(command.tls_key)
        .map(|(certificate, key)| Files {
            certificate,
            key,
            authority: None,
        });
    let identity = files.map(|files| identity(&files, None)).transpose()?;
    let api: Box<dyn Listen> = match &identity {
        Some(identity) => Box::new(TlsListener::new(listener, identity.clone())),
        None => Box::new(listener),
    };
    let options = RelayOptions {
        name: name.clone(),
        nodes,
        token: context.token.clone(),
        storage: Storage::Directory(command.data.clone()),
        clock: Arc::new(SystemClock),
        seed: random.random(),
        api,
        extensions: build!(Extensions {
            cors_origins: settings::cors_origins(&command.cors_origin).map_err(unusable)?,
            disabled_reason: command.ofrep_disabled_reason.unwrap_or_default(),
            shutdown_delay: command.shutdown_delay.unwrap_or_default().0,
            // A pipe can be read only once.
            relay_token_file: connection.token_file().filter(|file| file.is_file()),
            workloads: read_workloads(command.workloads_file.as_deref())?,
            connections_max: command.max_connections.map(Into::into),
        }),
    };
    let relay = Relay::start(options)
        .await
        .map_err(|why| Failure::other(format!("relay {name} failed to start: {why}")))?;
    if let Some(identity) = identity {
        super::serve::watch_certificates(relay.app(), &[("api", identity)]);
    }
    tracing::info!(
        "relay {name} is listening on {address}; data in {}",
        command.data.display()
    );
    let signal = signals.next().await;
    tracing::info!("{signal}: finishing open requests; signal again to stop immediately");
    signals.unless_impatient(relay.shutdown()).await
}
