//! `pennon dev`: a whole cluster in one process, for a laptop.
//!
//! The nodes are real: each has its own ports and directory, and they speak TCP with each other.
//! What must hold: everything is kept between two runs; the sample flags are written once, when
//! the cluster is new, through the same API that everybody uses; a cluster is only ever started
//! again with the number of nodes and the ports it was made with, because its members know each
//! other by them (`DIR/dev.toml`).
//!
//! Left out: what is printed (`screen.rs`).

mod demo;
mod files;
mod screen;
mod simulated;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use futures_util::future::{join_all, select_all};
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::{Terminal, counted};
use pennon_cli::remote::connection::CliContext;
use pennon_cli::signals::Signals;
use pennon_client::api::{WriteOperation, ops};
use pennon_cluster::net::TcpConnect;
use pennon_raft_store::command::Kind;
use pennon_server::server::{Extensions, Node, NodeOptions};
use pennon_server::settings::{Additional, LogFormat};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::net::TcpListener;

use self::files::ServedFiles;
use crate::cli::commands::serve::{self, Wires};
use crate::cli::logging;

/// Nodes of a dev cluster at most.
const NODES_MAX: u16 = 9;

/// What is in the sample, as one change set.
const SAMPLE: &str = include_str!("dev/sample.json");

/// Longest wait for a leader.
const READY_MAX: Duration = Duration::from_secs(30);

/// The file that says how the cluster was made.
const MADE: &str = "dev.toml";

#[derive(Args, Debug)]
#[command(mut_arg("oidc_file", |option| option.hide(true)))]
#[command(after_help = "\
Examples:
  pennon dev                                     three nodes, http://127.0.0.1:7400 to 7402
  pennon dev --demo                              with sample clients, rollouts and an incident
  pennon dev -f flags                            one node that serves exported files
  pennon dev --nodes 1 --no-sample --data /tmp/p one empty node
  rm -r ./pennon-dev                             delete all data")]
pub(crate) struct DevCommand {
    /// Serve this directory of exported files from one node, and load each file again when it is saved
    #[arg(short = 'f', long, value_name = "DIR", conflicts_with_all = ["nodes", "demo"])]
    files: Option<PathBuf>,

    /// Number of nodes [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    nodes: Option<u16>,

    /// Data directory; kept between runs. With --demo, the default is ./pennon-demo, and with --files ./pennon-dev-files
    #[arg(long, value_name = "DIR", default_value = "./pennon-dev")]
    #[arg(default_value_if("demo", "true", "./pennon-demo"))]
    #[arg(default_value_if(
        "files",
        clap::builder::ArgPredicate::IsPresent,
        "./pennon-dev-files"
    ))]
    data: PathBuf,

    /// API port of the first node; other nodes use the following ports [default: 7400]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,

    /// Peer port of the first node; other nodes use the following ports [default: 7500]
    #[arg(long, value_name = "PORT")]
    peer_port: Option<u16>,

    /// IP address of the API ports, such as 0.0.0.0 in a container. Peers stay on loopback
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    listen: IpAddr,
    /// Allow a --listen address other than loopback. Anyone who can reach it has full access
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    additional: Additional,

    /// Do not load the sample flags
    #[arg(long)]
    no_sample: bool,

    /// Also run sample clients with light traffic, two guarded rollouts and a kill switch
    #[arg(long, conflicts_with = "no_sample")]
    demo: bool,

    /// Log level: error, warn, info, debug, trace, or a tracing filter
    #[arg(
        long,
        env = "PENNON_LOG",
        value_name = "LEVEL",
        default_value = "error"
    )]
    log: String,
}

/// How a dev cluster was made; it stays so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Made {
    nodes: u16,
    port: u16,
    peer_port: u16,
}

impl Made {
    fn read(data: &Path) -> Result<Option<Made>, Failure> {
        let file = data.join(MADE);
        let unusable = |why: String| {
            Failure::other(format!("{} cannot be used: {why}", file.display())).hint(
                "This file records the cluster's size and ports. Use another --data directory.",
            )
        };
        match pennon_client::read_text(&file) {
            Ok(text) => toml::from_str(&text)
                .map(Some)
                .map_err(|why| unusable(why.to_string())),
            Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(unusable(why.to_string())),
        }
    }

    fn write(self, data: &Path) -> Result<(), Failure> {
        let text = format!(
            "# How this cluster was made by `pennon dev`. Its members know each other by these ports.\n\
             nodes = {}\nport = {}\npeer-port = {}\n",
            self.nodes, self.port, self.peer_port
        );
        let written = pennon_raft_store::disk::create_private_dir(data)
            .and_then(|()| std::fs::write(data.join(MADE), text));
        written.map_err(|why| {
            Failure::other(format!(
                "cannot use the data directory {}: {why}",
                data.display()
            ))
            .hint("Set --data to a writable directory.")
        })
    }

    /// What is asked for now, unless it differs from how the cluster was made.
    fn decide(command: &DevCommand, made: Option<Made>) -> Result<Made, Failure> {
        let base = made.unwrap_or(Made {
            nodes: if command.files.is_some() { 1 } else { 3 },
            port: 7400,
            peer_port: 7500,
        });
        let asked = Made {
            nodes: command.nodes.unwrap_or(base.nodes),
            port: command.port.unwrap_or(base.port),
            peer_port: command.peer_port.unwrap_or(base.peer_port),
        };
        if let Some(made) = made.filter(|made| *made != asked) {
            return Err(Failure::other(format!(
                "the cluster in {} was created with --nodes {} --port {} --peer-port \
                     {}, which cannot be changed",
                command.data.display(),
                made.nodes,
                made.port,
                made.peer_port
            ))
            .hint(
                "Omit these options to restart it, or use another --data \
                 directory for a new cluster.",
            ));
        }
        let first = asked.port.min(asked.peer_port);
        let second = asked.port.max(asked.peer_port);
        let fits = first > 0 && second.checked_add(asked.nodes).is_some();
        if !fits || second - first < asked.nodes {
            return Err(Failure::usage(format!(
                "--port {} and --peer-port {} leave no room for {} ports each",
                asked.port, asked.peer_port, asked.nodes
            )));
        }
        Ok(asked)
    }
}

/// Runs the cluster until a signal ends it.
pub(crate) async fn run(command: DevCommand, terminal: Terminal) -> Result<(), Failure> {
    let made = Made::decide(&command, Made::read(&command.data)?)?;
    let (extensions, log_format) = configure(command.additional.clone(), made.nodes, terminal)?;
    logging::start(&command.log, log_format)?;
    serve::take_files()?;
    let mut signals = Signals::take()?;
    let listeners = listen(&command, made).await?;
    let mut files = match &command.files {
        Some(root) => Some(ServedFiles::open(root, &command.data).await?),
        None => None,
    };
    made.write(&command.data)?;
    let urls: Vec<String> = listeners
        .iter()
        .map(|(api, _)| format!("http://{}", api_address(api)))
        .collect();
    let nodes = start(&command, listeners, extensions, &mut files).await?;
    terminal.note(format!("starting {} …", counted(nodes.len(), "node")));
    let shop = OnceLock::new();
    let life = async {
        tokio::select! {
            why = failed(&nodes, terminal) => Failure::other(why),
            // A cluster that is ready lives until a signal or a failure.
            shown = show(&command, &nodes, &urls, terminal, &shop, files.as_mut()) => match shown {
                Ok(()) => Failure::other(failed(&nodes, terminal).await),
                Err(failure) => failure,
            },
        }
    };
    let failure = tokio::select! {
        _ = signals.next() => None,
        failure = life => Some(failure),
    };
    terminal.note(format!(
        "stopping; data is kept in {} …",
        command.data.display()
    ));
    let end = async {
        if let Some(shop) = shop.get() {
            shop.close().await;
        }
        join_all(nodes.into_iter().map(Node::shutdown)).await;
    };
    signals.unless_impatient(end).await?;
    failure.map_or(Ok(()), Err)
}

/// Gives each node its own sinks and connections, before anything is opened or written.
fn configure(
    mut additional: Additional,
    nodes: u16,
    terminal: Terminal,
) -> Result<(Vec<Extensions>, LogFormat), Failure> {
    if additional.oidc_file.take().is_some() {
        terminal.note(
            "warning: pennon dev ignores --oidc-file: \
             sign-in needs pennon serve --admin-token-file FILE",
        );
    }
    let (first, log_format) = serve::configure(additional.clone())?;
    let mut extensions = vec![first];
    for _ in 1..nodes {
        extensions.push(serve::configure(additional.clone())?.0);
    }
    Ok((extensions, log_format))
}

/// Opens all ports, or none.
async fn listen(
    command: &DevCommand,
    made: Made,
) -> Result<Vec<(TcpListener, TcpListener)>, Failure> {
    if !command.listen.is_loopback() && !command.insecure {
        let text = format!(
            "--listen {} lets other machines read and change every flag",
            command.listen
        );
        return Err(
            Failure::usage(text).hint("Add --insecure in a container or on a trusted network.")
        );
    }
    let mut listeners = Vec::new();
    for n in 0..made.nodes {
        let on = async |option, ip: IpAddr, first: u16| {
            serve::listen(
                option,
                &std::net::SocketAddr::new(ip, first + n).to_string(),
                serve::Protection {
                    authenticates: command.insecure,
                    encrypts: command.insecure,
                    tls_options: "",
                },
            )
            .await
        };
        let api = on("--port", command.listen, made.port).await?;
        listeners.push((
            api,
            on("--peer-port", Ipv4Addr::LOCALHOST.into(), made.peer_port).await?,
        ));
    }
    Ok(listeners)
}

/// Where this machine reaches a listener, which may be on all interfaces.
fn api_address(listener: &TcpListener) -> String {
    match listener.local_addr() {
        Ok(address) if address.ip().is_unspecified() => format!("127.0.0.1:{}", address.port()),
        _ => serve::address(listener),
    }
}

async fn start(
    command: &DevCommand,
    listeners: Vec<(TcpListener, TcpListener)>,
    extensions: Vec<Extensions>,
    files: &mut Option<ServedFiles>,
) -> Result<Vec<Node>, Failure> {
    let join: Vec<String> = listeners
        .iter()
        .map(|(_, peer)| serve::address(peer))
        .collect();
    let mut nodes = Vec::new();
    for (n, ((api, peer), extensions)) in listeners.into_iter().zip(extensions).enumerate() {
        let name = format!("n{}", n + 1);
        let expect = u32::try_from(join.len()).unwrap_or(u32::MAX);
        let options = NodeOptions {
            advertise_api: Some(api_address(&api)),
            join: join.clone(),
            expect,
            ..NodeOptions::single(&name)
        };
        let wires = Wires {
            connect: Arc::new(TcpConnect::default()),
            api: match files {
                Some(files) => files.gate(api),
                None => Box::new(api),
            },
            peer: Box::new(peer),
            identities: Vec::new(),
        };
        match serve::start(options, command.data.join(&name), wires, extensions).await {
            Ok(node) => nodes.push(node),
            Err(failure) => {
                join_all(nodes.into_iter().map(Node::shutdown)).await;
                return Err(failure);
            }
        }
    }
    Ok(nodes)
}

/// Waits until a node fails by itself and says which. Who was removed ends, too, and the others go on.
async fn failed(nodes: &[Node], terminal: Terminal) -> String {
    let mut running: Vec<usize> = (0..nodes.len()).collect();
    loop {
        let each = running.iter().map(|&n| {
            let failed = nodes[n].failed();
            Box::pin(async move { (n, failed.await) })
        });
        let ((n, why), _, _) = select_all(each).await;
        running.retain(|one| *one != n);
        let name = format!("n{}", n + 1);
        // Another one of them may have been removed, too, and knows of nothing since.
        let others = running.iter().filter_map(|&n| nodes[n].app().core());
        let newest = others.max_by_key(|core| core.raft.membership_at());
        let is_member = newest.is_none_or(|core| {
            let members = core.status().members;
            members.iter().any(|one| one.member.name == name)
        });
        if is_member {
            return format!("node {name} stopped: {why}");
        }
        terminal.note(why);
    }
}

/// Waits for a leader, writes the sample if the cluster is new, and prints what there is. A demo then runs for good.
async fn show(
    command: &DevCommand,
    nodes: &[Node],
    urls: &[String],
    terminal: Terminal,
    shop: &OnceLock<demo::Shop>,
    files: Option<&mut ServedFiles>,
) -> Result<(), Failure> {
    let all = join_all(nodes.iter().map(|node| async {
        let core = node.core().await;
        // Raising the feature level is a version of its own; whoever looks on should find the same ones each time.
        let mut views = core.views();
        let is_raised = views.wait_for(|view| view.level() >= view.features().allowed_level());
        core.proved(READY_MAX).await.is_ok() && is_raised.await.is_ok()
    }));
    let ready = tokio::time::timeout(READY_MAX, all)
        .await
        .unwrap_or_default();
    if ready.is_empty() || ready.contains(&false) {
        let waits = nodes
            .first()
            .map(|node| node.app().waits_for())
            .unwrap_or_default();
        return Err(Failure::other(format!(
            "the cluster has no leader after {READY_MAX:?}: {waits}"
        ))
        .hint("Run it again with --log info to see why."));
    }

    let own_urls = files
        .as_ref()
        .map_or(urls, |files| std::slice::from_ref(&files.own_url));
    let mut admin = CliContext::admin(own_urls, None, READY_MAX)?;
    if command.demo {
        admin = admin.with_actor("demo")?;
    }
    let context = CliContext {
        stale: false,
        admin,
        terminal,
        urls: urls.to_vec(),
        token: None,
        renewed_token: None,
        authority: None,
        ca_file: None,
        timeout: READY_MAX,
    };
    if let (Some(files), Some(node)) = (files, nodes.first()) {
        return files.serve(&context, &*node.core().await).await;
    }
    if let Some(node) = nodes.first()
        && node.core().await.view().has_tokens()
    {
        return terminal.line(screen::closed(&context, &command.data, command.demo));
    }
    let environments = context.list(Kind::Environment, None).await?;
    let flags = context.list(Kind::Flag, None).await?;
    let is_new = environments.items.is_empty() && flags.items.is_empty();
    let sampled = is_new && !command.no_sample;
    if sampled {
        let mut sample: Vec<Value> = serde_json::from_str(SAMPLE)
            .map_err(|why| Failure::other(format!("the sample is not JSON: {why}")))?;
        if command.demo {
            demo::extend(&mut sample);
        }
        let sample = Value::from(sample);
        context
            .call(ops::PostChanges::new(&sample).reason("sample of pennon dev"))
            .await?;
        if let Some(node) = nodes.first() {
            simulated::load(&*node.core().await).await?;
        }
    }
    if command.demo {
        return demo::run(&context, &command.data, sampled, shop).await;
    }
    let screen = screen::screen(&context, &command.data, sampled).await?;
    terminal.line(screen)
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::{Extended, FlagConfig, TargetingPolicy};

    use super::*;

    fn command(nodes: Option<u16>, port: Option<u16>) -> DevCommand {
        DevCommand {
            listen: Ipv4Addr::LOCALHOST.into(),
            insecure: false,
            files: None,
            nodes,
            data: "d".into(),
            port,
            peer_port: None,
            no_sample: false,
            demo: false,
            additional: Additional::default(),
            log: "off".into(),
        }
    }

    #[test]
    fn a_cluster_stays_as_it_was_made() {
        let made = Made {
            nodes: 5,
            port: 8000,
            peer_port: 8100,
        };
        assert_eq!(
            Made::decide(&command(None, None), Some(made)).unwrap(),
            made
        );
        assert_eq!(
            Made::decide(&command(Some(5), Some(8000)), Some(made)).unwrap(),
            made
        );
        let refusal = Made::decide(&command(Some(3), None), Some(made)).unwrap_err();
        assert!(refusal.text().contains("--nodes 5"), "{}", refusal.text());
        assert_eq!(
            Made::decide(&command(None, None), None).unwrap(),
            Made {
                nodes: 3,
                port: 7400,
                peer_port: 7500
            }
        );
    }

    #[test]
    fn ports_that_overlap_are_refused() {
        for port in [7498, 7500, 7502, 65535, 0] {
            assert_eq!(
                Made::decide(&command(Some(3), Some(port)), None)
                    .unwrap_err()
                    .code(),
                2,
                "{port}"
            );
        }
        assert!(Made::decide(&command(Some(3), Some(7497)), None).is_ok());
    }

    #[test]
    fn the_sample_is_sound() {
        let sample: Vec<Value> = serde_json::from_str(SAMPLE).unwrap();
        let of = |kind: &'static str| sample.iter().filter(move |change| change["kind"] == kind);
        assert!(of("flag").count() >= 8);
        assert_eq!(of("policy").count(), 2 * of("flag").count());
        for flag in of("flag") {
            let key = flag["key"].as_str().unwrap().parse().unwrap();
            let config = Extended::<FlagConfig>::parse(&key, &flag["value"].to_string());
            assert!(config.is_ok(), "{key}: {config:?}");
        }
        for policy in of("policy") {
            let parsed = Extended::<TargetingPolicy>::parse(&policy["value"].to_string());
            assert!(parsed.is_ok(), "{}: {parsed:?}", policy["key"]);
        }
        // A newcomer finds an experiment in a layer with a holdout, and a comparison of dates.
        let has = |pointer: &str| of("policy").any(|policy| policy.pointer(pointer).is_some());
        let experiment = "/value/rules/0/serve/rollout/experiment";
        assert!(has(&format!("{experiment}/layer/range")) && has(&format!("{experiment}/holdout")));
        assert!(SAMPLE.contains("\"op\":\"before\""));
    }
}
