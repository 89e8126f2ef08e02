//! The settings of one node: flags over environment over file over defaults.
//!
//! What must hold: a setting has one name, `--peer-listen` on the command line,
//! `PENNON_PEER_LISTEN` in the environment, `peer-listen` in the file; what cannot work is refused
//! before anything is opened, with what to do instead. A cluster takes the same settings on every
//! node but for name, directory and addresses.
//!
//! Left out: opening anything (`cli/commands/serve.rs`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use pennon_cluster::net::tls::Files;
use pennon_editing::duration::Delay;
use pennon_editing::limits::is_everywhere;
use pennon_events::exposures::{HELD_DEFAULT, RATE_DEFAULT};
use serde::Deserialize;

/// Where a node listens for clients unless told otherwise.
pub const LISTEN_DEFAULT: &str = "127.0.0.1:7400";
/// Where a node listens for its peers unless told otherwise.
pub const PEER_LISTEN_DEFAULT: &str = "127.0.0.1:7500";
/// Where a node keeps its data unless told otherwise.
pub const DATA_DEFAULT: &str = "./pennon-data";
/// What a node is called unless told otherwise.
pub const NAME_DEFAULT: &str = "n1";
/// Bytes of the disk below which a node takes no changes, unless told otherwise: enough for the log to
/// go on, for sled to write what is under way, and for a snapshot of some 90 MiB.
pub const MIN_FREE_DEFAULT: u64 = 128 << 20;
/// The most nodes that form a cluster together: more voters only make writes slower.
pub const EXPECT_MAX: u32 = 9;
/// Entries between two snapshots, unless told otherwise.
pub const SNAPSHOT_EVERY_DEFAULT: u64 = 20_000;
/// The fewest: below, a node would write little but snapshots.
pub const SNAPSHOT_EVERY_MIN: u64 = 10;
/// The most: what a restart applies again, and what a log may hold.
pub const SNAPSHOT_EVERY_MAX: u64 = 10_000_000;

/// The most exposures a second: beyond, there is nothing that the setting would hold back.
pub const EXPOSURES_RATE_MAX: u32 = 1_000_000;
/// The fewest exposures held: ids have to be known for as long as clients may send them again.
pub const EXPOSURES_HELD_MIN: u64 = 10_000;
/// The most: each takes some 30 bytes of memory and 200 of the disk.
pub const EXPOSURES_HELD_MAX: u64 = 1_000_000_000;

/// Settings as they are given: on the command line and in the environment, or in a file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Given {
    /// Node name, unique in the cluster [default: n1 without --join]
    #[arg(long, env = "PENNON_NAME", value_name = "NAME")]
    pub name: Option<String>,

    /// Data directory [default: ./pennon-data]
    #[arg(long, env = "PENNON_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,

    /// Address to listen on for clients [default: 127.0.0.1:7400]
    #[arg(long, env = "PENNON_LISTEN", value_name = "HOST:PORT")]
    pub listen: Option<String>,

    /// Address to listen on for other nodes [default: 127.0.0.1:7500]
    #[arg(long, env = "PENNON_PEER_LISTEN", value_name = "HOST:PORT")]
    pub peer_listen: Option<String>,

    /// Address to advertise to clients, if different from --listen
    #[arg(long, env = "PENNON_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,

    /// Address to advertise to other nodes, if different from --peer-listen
    #[arg(long, env = "PENNON_PEER_ADVERTISE", value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,

    /// Peer addresses of all initial members; use the same list on every node
    #[arg(
        long,
        env = "PENNON_JOIN",
        value_name = "HOST:PORT,…",
        value_delimiter = ','
    )]
    pub join: Option<Vec<String>>,

    /// Connect to a peer through another address, such as a local tunnel endpoint. Applies to --join
    /// and to peers discovered later
    #[arg(
        long,
        env = "PENNON_PEER_VIA",
        value_name = "PEER=ADDRESS,…",
        value_delimiter = ','
    )]
    pub peer_via: Option<Vec<String>>,

    /// Number of initial members [default: the number of --join addresses]
    #[arg(long, env = "PENNON_EXPECT", value_name = "N")]
    pub expect: Option<u32>,

    /// Join an existing cluster as a non-voting member, which serves streams and evaluations but does
    /// not count toward quorum
    #[arg(long, env = "PENNON_LEARNER", num_args = 0..=1, default_missing_value = "true", require_equals = true,
        value_name = "BOOL", hide_possible_values = true)]
    pub learner: Option<bool>,

    /// File containing an admin token of at least 32 characters; use the same file on every node. Turns
    /// on authentication for clients and peers. To rotate the token, add a second line
    #[arg(long, env = "PENNON_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,

    /// Allow non-loopback addresses without --admin-token-file or TLS. Anyone who can reach a port has full
    /// access while the cluster has no tokens
    #[arg(long, env = "PENNON_INSECURE", num_args = 0..=1, default_missing_value = "true", require_equals = true,
        value_name = "BOOL", hide_possible_values = true)]
    pub insecure: Option<bool>,

    /// Allow non-loopback addresses without TLS, where a service mesh or a proxy encrypts the traffic
    #[arg(long, env = "PENNON_PLAINTEXT", num_args = 0..=1, default_missing_value = "true", require_equals = true,
        value_name = "BOOL", hide_possible_values = true, value_parser = clap::builder::BoolishValueParser::new())]
    pub plaintext: Option<bool>,

    /// Certificate chain for HTTPS (PEM; see pennon tls create). Reloaded when the file changes
    #[arg(long, env = "PENNON_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// Private key for --tls-cert (PEM)
    #[arg(long, env = "PENNON_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// CA certificates for mutual TLS between nodes (PEM). Each node must present a certificate signed
    /// by one of them and valid for the host of its peer address
    #[arg(long, env = "PENNON_PEER_CA", value_name = "FILE")]
    pub peer_ca: Option<PathBuf>,

    /// Certificate to present to other nodes [default: --tls-cert]
    #[arg(long, env = "PENNON_PEER_CERT", value_name = "FILE")]
    pub peer_cert: Option<PathBuf>,

    /// Private key for --peer-cert [default: --tls-key]
    #[arg(long, env = "PENNON_PEER_KEY", value_name = "FILE")]
    pub peer_key: Option<PathBuf>,

    /// Reject writes when free disk space is below this size; reads, evaluations and streams continue.
    /// Bytes, or a number with KiB, MiB or GiB; 0 disables the check [default: 128MiB]
    #[arg(long, env = "PENNON_MIN_FREE", value_name = "SIZE")]
    #[serde(default, deserialize_with = "size_or_bytes")]
    pub min_free: Option<String>,

    /// Log entries between snapshots. Twice as many are retained before the latest snapshot, so that a
    /// briefly disconnected member can catch up from the log [default: 20000]
    #[arg(long, env = "PENNON_SNAPSHOT_EVERY", value_name = "N")]
    pub snapshot_every: Option<u64>,

    /// Maximum events per second that this node accepts for each environment; above it, clients are asked to retry later
    /// [default: 20000]
    #[arg(long, env = "PENNON_EXPOSURES_RATE", value_name = "N")]
    pub exposures_rate: Option<u32>,

    /// Events to retain per environment, unless `pennon retention` sets its own limit. Use the
    /// same value on every node [default: 5000000]
    #[arg(long, env = "PENNON_EXPOSURES_HELD", value_name = "N")]
    pub exposures_held: Option<u64>,

    /// Log level: error, warn, info, debug, trace, or a tracing filter [default: info]
    #[arg(long, env = "PENNON_LOG", value_name = "LEVEL")]
    pub log: Option<String>,
}

/// Reads a size with its unit, or a number.
fn size_or_bytes<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Some(match serde_json::Value::deserialize(from)? {
        serde_json::Value::String(size) => size,
        other => other.to_string(),
    }))
}

/// The settings that `pennon dev` accepts as well as `pennon serve`. Both read them only through `serve::configure`.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Additional {
    /// Host name to accept while authentication is off, such as that of a proxy. Loopback listeners
    /// otherwise accept only localhost, IP addresses and --advertise, to prevent DNS rebinding
    #[arg(
        long,
        env = "PENNON_ALLOWED_HOST",
        value_name = "HOST,…",
        value_delimiter = ','
    )]
    pub allowed_host: Vec<String>,

    /// Origin of web pages that may use OFREP and send events, such as `https://shop.example.com` or `https://*.preview.example.com`, or `*` for all
    #[arg(
        long,
        env = "PENNON_CORS_ORIGIN",
        value_name = "ORIGIN,…",
        value_delimiter = ','
    )]
    pub cors_origin: Vec<String>,

    /// TOML file of the ClickHouse, Kafka and file sinks that receive events. Use the same one on every node
    #[arg(long, env = "PENNON_SINKS_FILE", value_name = "FILE")]
    pub sinks_file: Option<PathBuf>,

    /// Join and repair the cluster automatically: replace voters that lost their data, keep the voter
    /// target of pennon autopilot, and remove learners that are gone. Use it on every node
    #[arg(long, env = "PENNON_AUTOPILOT", num_args = 0..=1, default_missing_value = "true", require_equals = true,
        value_name = "BOOL", hide_possible_values = true)]
    pub autopilot: Option<bool>,

    /// TOML file with the OpenID Connect provider and the roles of its groups. Needs --admin-token-file
    #[arg(long, env = "PENNON_OIDC_FILE", value_name = "FILE")]
    pub oidc_file: Option<PathBuf>,

    /// TOML file that maps the JWTs of pods and pipelines to stored tokens. Use the same one on every node
    #[arg(long, env = "PENNON_WORKLOADS_FILE", value_name = "FILE")]
    pub workloads_file: Option<PathBuf>,

    /// Prometheus server for the guards of rollouts
    #[arg(long, env = "PENNON_PROMETHEUS_URL", value_name = "URL")]
    pub prometheus_url: Option<String>,

    /// TOML file with the url, credentials, headers and CA of that server, instead of --prometheus-url
    #[arg(long, env = "PENNON_PROMETHEUS_FILE", value_name = "FILE")]
    pub prometheus_file: Option<PathBuf>,

    /// URL prefixes that webhooks may be sent to [default: none]
    #[arg(
        long,
        env = "PENNON_WEBHOOK_ALLOW",
        value_name = "URL,…",
        value_delimiter = ','
    )]
    pub webhook_allow: Option<Vec<String>>,

    /// PEM file of CAs to trust, besides the system's, for issuers, Prometheus, sinks and webhooks
    #[arg(long, env = "PENNON_OUTBOUND_CA_FILE", value_name = "FILE")]
    pub outbound_ca_file: Option<PathBuf>,

    /// The reason that OFREP gives for a disabled flag. The Go and Ruby providers discard the value of
    /// a DISABLED result, so auto gives them STATIC [default: auto]
    #[arg(long, env = "PENNON_OFREP_DISABLED_REASON", value_name = "REASON")]
    pub ofrep_disabled_reason: Option<DisabledReason>,

    /// How long the node still serves after SIGTERM while it reports not ready, so that a load balancer
    /// can remove it first [default: 0s]
    #[arg(long, env = "PENNON_SHUTDOWN_DELAY", value_name = "DURATION")]
    pub shutdown_delay: Option<Delay>,

    /// How long a client that is out of contact or rejected stays listed [default: 24h, the maximum]
    #[arg(long, env = "PENNON_CLIENT_RETENTION", value_name = "DURATION")]
    pub client_retention: Option<Delay>,

    /// Open API connections at most, and never over three quarters of the open-file limit [default: 20000]
    #[arg(long, env = "PENNON_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<std::num::NonZeroUsize>,

    /// Hold the cluster at this feature level, so that an upgrade can be taken back
    #[arg(long, env = "PENNON_MAX_FEATURE_LEVEL", value_name = "LEVEL")]
    pub max_feature_level: Option<u32>,

    /// Log format [default: text]
    #[arg(long, env = "PENNON_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

/// The values of `--ofrep-disabled-reason`.
#[derive(Clone, Copy, Debug, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum DisabledReason {
    #[default]
    Auto,
    Static,
    Disabled,
}

/// Normalizes an origin to the form that browsers send.
fn cors_origin(given: &str) -> Result<String, SettingsError> {
    let origin = given
        .strip_suffix('/')
        .unwrap_or(given)
        .to_ascii_lowercase();
    let is_host = |host: &str| {
        let host = host.strip_prefix("*.").unwrap_or(host);
        !host.contains(['*', '@']) && host.parse::<http::uri::Authority>().is_ok()
    };
    let default_port = match origin.split_once("://") {
        None if origin == "*" => "",
        Some(("http", host)) if is_host(host) => ":80",
        Some(("https", host)) if is_host(host) => ":443",
        // Such as capacitor://localhost, in a mobile web view.
        Some((scheme, host)) if !scheme.is_empty() && is_host(host) => "",
        _ => {
            return refused(format!(
                "invalid --cors-origin {given:?}: expected * or an origin without a path, \
                 such as https://shop.example.com or https://*.example.com"
            ));
        }
    };
    Ok(origin.strip_suffix(default_port).unwrap_or(&origin).into())
}

/// Checks and normalizes the values of `--cors-origin`.
pub fn cors_origins(given: &[String]) -> Result<Vec<String>, SettingsError> {
    non_empty(given).map(cors_origin).collect()
}

/// Checks the values of `--allowed-host`.
pub fn allowed_hosts(given: &[String]) -> Result<Vec<String>, SettingsError> {
    if let Some(host) = non_empty(given).find(|host| host.contains(['/', '*', ' ', ','])) {
        return refused(format!(
            "invalid --allowed-host {host:?}: expected a host name such as flags.example.com"
        ));
    }
    Ok(non_empty(given).map(str::to_owned).collect())
}

fn non_empty(values: &[String]) -> impl Iterator<Item = &str> {
    let trimmed = values.iter().map(|value| value.trim());
    trimmed.filter(|value| !value.is_empty())
}

impl Additional {
    /// Takes from `below` what is not given here.
    pub fn or(self, below: Additional) -> Additional {
        let list = |own: Vec<String>, below| if own.is_empty() { below } else { own };
        Additional {
            allowed_host: list(self.allowed_host, below.allowed_host),
            cors_origin: list(self.cors_origin, below.cors_origin),
            sinks_file: self.sinks_file.or(below.sinks_file),
            autopilot: self.autopilot.or(below.autopilot),
            oidc_file: self.oidc_file.or(below.oidc_file),
            workloads_file: self.workloads_file.or(below.workloads_file),
            prometheus_url: self.prometheus_url.or(below.prometheus_url),
            prometheus_file: self.prometheus_file.or(below.prometheus_file),
            webhook_allow: self.webhook_allow.or(below.webhook_allow),
            outbound_ca_file: self.outbound_ca_file.or(below.outbound_ca_file),
            ofrep_disabled_reason: self.ofrep_disabled_reason.or(below.ofrep_disabled_reason),
            shutdown_delay: self.shutdown_delay.or(below.shutdown_delay),
            client_retention: self.client_retention.or(below.client_retention),
            max_connections: self.max_connections.or(below.max_connections),
            max_feature_level: self.max_feature_level.or(below.max_feature_level),
            log_format: self.log_format.or(below.log_format),
        }
    }
}

/// Reads a settings file.
pub fn read_file(file: &Path) -> Result<(Given, Additional), SettingsError> {
    let name = file.display();
    let text = pennon_client::read_text(file)
        .map_err(|why| SettingsError(format!("the settings file {name} cannot be read: {why}")))?;
    parse_file(&text).map_err(|why| SettingsError(format!("invalid settings file {name}: {why}")))
}

fn parse_file(text: &str) -> Result<(Given, Additional), SettingsError> {
    let additional = Additional::augment_args(clap::Command::new("file"));
    let names = Vec::from_iter(additional.get_arguments().filter_map(clap::Arg::get_long));
    let given = Given::augment_args(clap::Command::new("file"));
    let known = Vec::from_iter(given.get_arguments().filter_map(clap::Arg::get_long));
    let mut unknown_spans = Vec::new();
    let parsed = toml::de::DeTable::parse(text).and_then(|mut table| {
        for name in &names {
            table.get_mut().remove(*name);
        }
        let keys = table.get_ref().keys();
        let unknown = keys.filter(|key| !known.contains(&key.get_ref().as_ref()));
        unknown_spans.extend(unknown.map(toml::Spanned::span));
        Ok((
            Given::deserialize(toml::de::Deserializer::from(table))?,
            toml::from_str(text)?,
        ))
    });
    parsed.map_err(|mut why| {
        why.set_input(Some(text));
        let mut message = why.to_string().trim_end().to_owned();
        // The message ends with the keys of `Given`.
        if why.span().is_some_and(|span| unknown_spans.contains(&span)) {
            message.extend(names.iter().map(|name| format!(", `{name}`")));
        }
        SettingsError(message)
    })
}

/// Settings with nothing left open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name of the node, 1 to 255 bytes.
    pub name: String,
    /// Its directory.
    pub data: PathBuf,
    /// Where it listens for clients.
    pub listen: String,
    /// Where it listens for peers.
    pub peer_listen: String,
    /// Where clients reach it, if not there.
    pub advertise: Option<String>,
    /// Where peers reach it, if not there.
    pub peer_advertise: Option<String>,
    /// Who forms the cluster; empty for a single node.
    pub join: Vec<String>,
    /// By which address another node's peer address is reached, where that is another one.
    pub peer_via: BTreeMap<String, String>,
    /// How many form it, from 1.
    pub expect: u32,
    /// Whether it joins a cluster without a vote.
    pub learner: bool,
    /// The file with its admin tokens, if it has any.
    pub admin_token_file: Option<PathBuf>,
    /// Whether it may listen beyond loopback without those.
    pub insecure: bool,
    /// Whether it may do so without TLS.
    pub plaintext: bool,
    /// What it speaks https with, if it does.
    pub tls: Option<Files>,
    /// What it encrypts with between nodes, if it does.
    pub peer_tls: Option<Files>,
    /// Bytes of the disk below which no changes are taken; 0 for no such mark.
    pub min_free: u64,
    /// Entries between two snapshots, and kept behind the newest one.
    pub snapshot_every: u64,
    /// Exposures taken from clients a second.
    pub exposures_rate: u32,
    /// Exposures held, about.
    pub exposures_held: u64,
    /// What to log.
    pub log: String,
}

/// Settings that cannot work; one sentence for people, with what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(String);

impl Given {
    /// Reads a settings file (TOML).
    ///
    /// # Errors
    /// When it cannot be read, is no TOML, or has a setting that does not exist.
    pub fn read(file: &Path) -> Result<Given, SettingsError> {
        read_file(file).map(|(given, _)| given)
    }

    /// Reads settings from TOML.
    ///
    /// # Errors
    /// When it is no TOML, or has a setting that does not exist.
    ///
    /// ```
    /// use pennon_server::settings::Given;
    /// let given = Given::parse("name = \"a\"\njoin = [\"n1:7500\", \"n2:7500\"]")?;
    /// assert_eq!(given.or(Given::default()).resolve()?.expect, 2);
    /// assert!(Given::parse("nmae = \"a\"").is_err_and(|why| why.to_string().contains("nmae")));
    /// # Ok::<(), pennon_server::settings::SettingsError>(())
    /// ```
    pub fn parse(text: &str) -> Result<Given, SettingsError> {
        parse_file(text).map(|(given, _)| given)
    }

    /// Takes from `below` what is not given here.
    #[must_use]
    pub fn or(self, below: Given) -> Given {
        Given {
            name: self.name.or(below.name),
            data: self.data.or(below.data),
            listen: self.listen.or(below.listen),
            peer_listen: self.peer_listen.or(below.peer_listen),
            advertise: self.advertise.or(below.advertise),
            peer_advertise: self.peer_advertise.or(below.peer_advertise),
            join: self.join.or(below.join),
            peer_via: self.peer_via.or(below.peer_via),
            expect: self.expect.or(below.expect),
            learner: self.learner.or(below.learner),
            admin_token_file: self.admin_token_file.or(below.admin_token_file),
            insecure: self.insecure.or(below.insecure),
            plaintext: self.plaintext.or(below.plaintext),
            tls_cert: self.tls_cert.or(below.tls_cert),
            tls_key: self.tls_key.or(below.tls_key),
            peer_ca: self.peer_ca.or(below.peer_ca),
            peer_cert: self.peer_cert.or(below.peer_cert),
            peer_key: self.peer_key.or(below.peer_key),
            min_free: self.min_free.or(below.min_free),
            snapshot_every: self.snapshot_every.or(below.snapshot_every),
            exposures_rate: self.exposures_rate.or(below.exposures_rate),
            exposures_held: self.exposures_held.or(below.exposures_held),
            log: self.log.or(below.log),
        }
    }

    /// Fills in the defaults and checks what can be checked without opening anything.
    ///
    /// # Errors
    /// When the settings contradict each other.
    pub fn resolve(self) -> Result<Settings, SettingsError> {
        let join: Vec<String> = self.join.unwrap_or_default();
        let join: Vec<String> = join
            .iter()
            .map(|address| address.trim().to_owned())
            .filter(|a| !a.is_empty())
            .collect();
        let learner = self.learner.unwrap_or(false);
        if learner && self.expect.is_some() {
            return refused(
                "--learner joins an existing cluster: remove --expect, which applies only to a new cluster",
            );
        }
        let expect = self
            .expect
            .unwrap_or_else(|| u32::try_from(join.len()).unwrap_or(u32::MAX).max(1));
        let name = match self.name {
            Some(name) => name,
            None if join.is_empty() => NAME_DEFAULT.to_owned(),
            None => return refused("--join requires a unique --name for each node"),
        };
        let tls = pair("--tls-cert", self.tls_cert, "--tls-key", self.tls_key)?;
        let own = pair("--peer-cert", self.peer_cert, "--peer-key", self.peer_key)?;
        let has_own = own.is_some();
        let peer_tls = match (self.peer_ca, own.or_else(|| tls.clone())) {
            (Some(authority), Some((certificate, key))) => Some(Files {
                certificate,
                key,
                authority: Some(authority),
            }),
            (Some(_), None) => {
                return refused(
                    "--peer-ca requires a certificate for this node: set --tls-cert and --tls-key, \
                     or --peer-cert and --peer-key",
                );
            }
            (None, _) if has_own => {
                return refused(
                    "--peer-cert needs --peer-ca: the CA that signed the other nodes' certificates",
                );
            }
            (None, _) => None,
        };
        let settings = Settings {
            name,
            data: self.data.unwrap_or_else(|| DATA_DEFAULT.into()),
            listen: self.listen.unwrap_or_else(|| LISTEN_DEFAULT.to_owned()),
            peer_listen: self
                .peer_listen
                .unwrap_or_else(|| PEER_LISTEN_DEFAULT.to_owned()),
            advertise: self.advertise,
            peer_advertise: self.peer_advertise,
            join,
            peer_via: parse_via(&self.peer_via.unwrap_or_default())?,
            expect,
            learner,
            admin_token_file: self.admin_token_file,
            insecure: self.insecure.unwrap_or(false),
            plaintext: self.plaintext.unwrap_or(false),
            tls: tls.map(|(certificate, key)| Files {
                certificate,
                key,
                authority: None,
            }),
            peer_tls,
            min_free: match self.min_free {
                Some(text) => parse_size("--min-free", &text)?,
                None => MIN_FREE_DEFAULT,
            },
            snapshot_every: self.snapshot_every.unwrap_or(SNAPSHOT_EVERY_DEFAULT),
            exposures_rate: self.exposures_rate.unwrap_or(RATE_DEFAULT),
            exposures_held: self.exposures_held.unwrap_or(HELD_DEFAULT),
            log: self.log.unwrap_or_else(|| "info".to_owned()),
        };
        settings.check()?;
        Ok(settings)
    }
}

impl Settings {
    fn check(&self) -> Result<(), SettingsError> {
        if self.name.is_empty() || self.name.len() > 255 || self.name.chars().any(char::is_control)
        {
            return refused("--name must be 1 to 255 bytes long, without control characters");
        }
        if !(SNAPSHOT_EVERY_MIN..=SNAPSHOT_EVERY_MAX).contains(&self.snapshot_every) {
            return refused(format!(
                "--snapshot-every must be from {SNAPSHOT_EVERY_MIN} to {SNAPSHOT_EVERY_MAX}"
            ));
        }
        if !(1..=EXPOSURES_RATE_MAX).contains(&self.exposures_rate) {
            return refused(format!(
                "--exposures-rate must be from 1 to {EXPOSURES_RATE_MAX}"
            ));
        }
        if !(EXPOSURES_HELD_MIN..=EXPOSURES_HELD_MAX).contains(&self.exposures_held) {
            return refused(format!(
                "--exposures-held must be from {EXPOSURES_HELD_MIN} to {EXPOSURES_HELD_MAX}"
            ));
        }
        if self.learner && self.join.is_empty() {
            return refused("--learner needs --join with the peer addresses of existing members");
        }
        if self.learner {
            return self.check_addresses();
        }
        if self.expect == 0 || self.expect > EXPECT_MAX {
            return refused(format!(
                "--expect must be from 1 to {EXPECT_MAX}; 3 or 5 is typical"
            ));
        }
        if self.join.is_empty() && self.expect > 1 {
            return refused(format!(
                "--expect {} needs --join with the peer addresses of all {} nodes",
                self.expect, self.expect
            ));
        }
        if !self.join.is_empty() && self.join.len() < self.expect as usize {
            return refused(format!(
                "--join lists {} of the {} nodes that --expect requires: list all of them, including this node",
                self.join.len(),
                self.expect
            ));
        }
        self.check_addresses()
    }

    fn check_addresses(&self) -> Result<(), SettingsError> {
        if self.listen == self.peer_listen && !self.listen.ends_with(":0") {
            return refused(format!(
                "--listen and --peer-listen are both {}: use different addresses",
                self.listen
            ));
        }
        let given = [
            ("--advertise", &self.advertise),
            ("--peer-advertise", &self.peer_advertise),
        ];
        let addresses = [
            ("--listen", Some(&self.listen)),
            ("--peer-listen", Some(&self.peer_listen)),
        ];
        let given = given
            .into_iter()
            .map(|(name, value)| (name, value.as_ref()));
        let joined = self.join.iter().map(|address| ("--join", Some(address)));
        for (name, address) in given.chain(addresses).chain(joined) {
            check_address(name, address)?;
        }
        self.check_reachable()
    }

    /// "Every address" is where one listens, not where others connect to.
    fn check_reachable(&self) -> Result<(), SettingsError> {
        let peer = self.peer_advertise.as_ref().unwrap_or(&self.peer_listen);
        if !self.join.is_empty() && is_everywhere(peer) {
            return refused(format!(
                "the other nodes cannot connect to {peer}: set this machine's address with --peer-advertise HOST:PORT"
            ));
        }
        let api = self.advertise.as_ref().unwrap_or(&self.listen);
        if !self.join.is_empty() && is_everywhere(api) {
            return refused(format!(
                "clients cannot connect to {api}: set this machine's address with --advertise HOST:PORT"
            ));
        }
        Ok(())
    }
}

fn check_address(name: &str, address: Option<&String>) -> Result<(), SettingsError> {
    let Some(address) = address else {
        return Ok(());
    };
    let good = address.rsplit_once(':').is_some_and(|(host, port)| {
        let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
        !host.is_empty() && !bare_v6 && !host.contains('/') && port.parse::<u16>().is_ok()
    });
    match good {
        true => Ok(()),
        false => refused(format!(
            "invalid {name} {address:?}: expected HOST:PORT, for example 127.0.0.1:7400"
        )),
    }
}

/// Two files that are given together or not at all.
fn pair(
    one: &str,
    first: Option<PathBuf>,
    other: &str,
    second: Option<PathBuf>,
) -> Result<Option<(PathBuf, PathBuf)>, SettingsError> {
    match (first, second) {
        (Some(first), Some(second)) => Ok(Some((first, second))),
        (None, None) => Ok(None),
        (Some(_), None) => refused(format!(
            "{one} needs {other}, the certificate's private key"
        )),
        (None, Some(_)) => refused(format!("{other} needs {one}, the matching certificate")),
    }
}

/// Reads `PEER=ADDRESS` pairs.
fn parse_via(pairs: &[String]) -> Result<BTreeMap<String, String>, SettingsError> {
    let mut via = BTreeMap::new();
    for pair in pairs
        .iter()
        .map(|pair| pair.trim())
        .filter(|pair| !pair.is_empty())
    {
        let Some((peer, address)) = pair.split_once('=') else {
            return refused(format!(
                "invalid --peer-via {pair:?}: expected PEER=ADDRESS, for example 10.0.0.2:7500=127.0.0.1:9500"
            ));
        };
        let (peer, address) = (peer.trim().to_owned(), address.trim().to_owned());
        check_address("--peer-via", Some(&peer))?;
        check_address("--peer-via", Some(&address))?;
        if let Some(other) = via.insert(peer.clone(), address) {
            return refused(format!(
                "--peer-via lists {peer} twice, once as {other}: remove one"
            ));
        }
    }
    Ok(via)
}

/// Reads `128MiB` and the like.
fn parse_size(name: &str, text: &str) -> Result<u64, SettingsError> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit: Option<u64> = match text[digits.len()..].trim() {
        "" | "B" => Some(1),
        "KiB" => Some(1 << 10),
        "MiB" => Some(1 << 20),
        "GiB" => Some(1 << 30),
        _ => None,
    };
    let size = digits.parse::<u64>().ok().zip(unit);
    match size.and_then(|(number, unit)| number.checked_mul(unit)) {
        Some(size) => Ok(size),
        None => refused(format!(
            "invalid {name} {text:?}: expected bytes, or a number with KiB, MiB or GiB, for example 128MiB"
        )),
    }
}

fn refused<T>(why: impl Into<String>) -> Result<T, SettingsError> {
    Err(SettingsError(why.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(text: &str) -> Result<Settings, String> {
        Given::parse(text)
            .unwrap()
            .resolve()
            .map_err(|why| why.to_string())
    }

    #[test]
    fn an_unknown_key_lists_every_key() {
        let message = parse_file("autopilott = true").unwrap_err().to_string();
        assert!(message.contains("`log`, `allowed-host`"), "{message}");
    }

    #[test]
    fn what_is_given_higher_up_wins() {
        let flags = Given {
            name: Some("flag".into()),
            ..Given::default()
        };
        let file =
            Given::parse("name = \"file\"\nlisten = \"127.0.0.1:1\"\ninsecure = true").unwrap();
        let settings = flags.or(file).resolve().unwrap();
        assert_eq!(
            (settings.name.as_str(), settings.listen.as_str()),
            ("flag", "127.0.0.1:1")
        );
        assert_eq!(
            (settings.peer_listen.as_str(), settings.insecure),
            (PEER_LISTEN_DEFAULT, true)
        );
        assert_eq!(settings.data, Path::new(DATA_DEFAULT));
    }

    #[test]
    fn ways_to_peers_are_pairs() {
        let via = resolved("peer-via = [\"a:1=b:2\", \" [::1]:3 = c:4 \"]")
            .unwrap()
            .peer_via;
        let pair = |peer: &str, address: &str| (peer.to_owned(), address.to_owned());
        assert_eq!(via, [pair("a:1", "b:2"), pair("[::1]:3", "c:4")].into());
    }

    #[test]
    fn nodes_show_each_other_the_certificate_that_clients_see_or_one_of_their_own() {
        let tls = "tls-cert = \"c\"\ntls-key = \"k\"\n";
        let files = |certificate: &str, key: &str, authority: Option<&str>| {
            Some(Files {
                certificate: certificate.into(),
                key: key.into(),
                authority: authority.map(PathBuf::from),
            })
        };
        let settings = resolved(tls).unwrap();
        assert_eq!(
            (settings.tls, settings.peer_tls),
            (files("c", "k", None), None)
        );
        let settings = resolved(&format!("{tls}peer-ca = \"a\"")).unwrap();
        assert_eq!(settings.peer_tls, files("c", "k", Some("a")));
        let own = "peer-ca = \"a\"\npeer-cert = \"pc\"\npeer-key = \"pk\"";
        let settings = resolved(&format!("{tls}{own}")).unwrap();
        assert_eq!(settings.peer_tls, files("pc", "pk", Some("a")));
        assert_eq!(resolved(own).unwrap().tls, None);
    }

    #[test]
    fn sizes_have_units() {
        for (text, size) in [
            ("0", 0),
            ("4096", 4096),
            ("64 KiB", 64 << 10),
            ("1GiB", 1 << 30),
        ] {
            let settings = resolved(&format!("min-free = {text:?}")).unwrap();
            assert_eq!(settings.min_free, size, "{text}");
        }
        for text in ["", "MiB", "1MB", "-1", "1.5GiB", "99999999999GiB"] {
            let why = resolved(&format!("min-free = {text:?}")).unwrap_err();
            assert!(
                why.contains("--min-free") && why.contains("128MiB"),
                "{why}"
            );
        }
        assert_eq!(resolved("min-free = 0").unwrap().min_free, 0);
        assert_eq!(resolved("").unwrap().min_free, MIN_FREE_DEFAULT);
    }

    #[test]
    fn a_single_node_needs_no_settings_at_all() {
        let settings = resolved("").unwrap();
        assert_eq!(
            (settings.name.as_str(), settings.expect, settings.join.len()),
            (NAME_DEFAULT, 1, 0)
        );
    }

    #[test]
    fn what_cannot_work_is_refused_with_what_to_do() {
        let join = "join = [\"a:1\", \"b:1\", \"c:1\"]\n";
        for (text, said) in [
            (join.to_owned(), "--name"),
            (format!("{join}name = \"a\"\nexpect = 5"), "3 of the 5"),
            ("expect = 3".to_owned(), "--join"),
            ("learner = true".to_owned(), "--join"),
            (
                format!("{join}name = \"a\"\nlearner = true\nexpect = 3"),
                "remove --expect",
            ),
            ("expect = 0".to_owned(), "--expect"),
            ("snapshot-every = 9".to_owned(), "from 10"),
            ("exposures-rate = 0".to_owned(), "from 1 to"),
            ("exposures-held = 9".to_owned(), "from 10000"),
            ("listen = \"localhost\"".to_owned(), "HOST:PORT"),
            ("listen = \"::1:7400\"".to_owned(), "HOST:PORT"),
            ("advertise = \"http://a:1\"".to_owned(), "--advertise"),
            ("tls-cert = \"a\"".to_owned(), "needs --tls-key"),
            ("tls-key = \"a\"".to_owned(), "needs --tls-cert"),
            ("peer-ca = \"a\"".to_owned(), "requires a certificate"),
            (
                "peer-cert = \"a\"\npeer-key = \"b\"".to_owned(),
                "needs --peer-ca",
            ),
            ("peer-via = [\"a:1\"]".to_owned(), "PEER=ADDRESS"),
            ("peer-via = [\"a:1=b\"]".to_owned(), "HOST:PORT"),
            ("peer-via = [\"a:1=b:1\", \"a:1=c:1\"]".to_owned(), "twice"),
            (
                "listen = \"127.0.0.1:7500\"".to_owned(),
                "both 127.0.0.1:7500",
            ),
            (
                format!("{join}name = \"a\"\npeer-listen = \"0.0.0.0:7500\""),
                "--peer-advertise",
            ),
        ] {
            let why = resolved(&text).unwrap_err();
            assert!(why.contains(said), "{text}: {why}");
        }
    }

    #[test]
    fn cors_origins_are_normalized_or_rejected() {
        let read = |origin: &str| {
            let (_, file) = parse_file(&format!("cors-origin = [{origin:?}]")).unwrap();
            let settings = Additional::default().or(file);
            cors_origins(&settings.cors_origin).map(|origins| origins.concat())
        };
        for (given, expected) in [
            ("*", "*"),
            ("https://Shop.Example:443/", "https://shop.example"),
            ("http://[::1]:8080", "http://[::1]:8080"),
            ("https://*.Preview.example", "https://*.preview.example"),
        ] {
            assert_eq!(read(given).unwrap(), expected);
        }
        for wrong in ["shop.example", "https://a/b", "https://a.*.b", "https://"] {
            assert!(read(wrong).unwrap_err().0.contains("--cors-origin"));
        }
    }
}
