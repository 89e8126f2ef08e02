//! A relay that some clients use, and that is killed, paused and cut off from the nodes in turn.

use std::net::SocketAddr;
use std::time::Duration;

use pennon_client::admin::NewToken;
use rand::RngExt;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::fleet::{ENVIRONMENT, Fleet};
use crate::failure::Result;
use crate::http1::Call;
use crate::nemesis::tokens;
use crate::ports;
use crate::process::Process;
use crate::workloads::Site;
use crate::workloads::evaluations::forward;

const STRETCH_MS: u64 = 6_000;

pub(super) struct Relay {
    pub(super) address: String,
    process: Process,
    /// Where it reaches each node, and where that leads.
    links: Vec<(SocketAddr, String)>,
}

impl Relay {
    pub(super) async fn new(fleet: &Fleet) -> Result<Relay> {
        let token = NewToken::server(ENVIRONMENT);
        let mut value = token.value();
        value["relay"] = json!(true);
        let call = Call::put(format!("/v1/tokens/{}", token.id()), &value).if_absent();
        tokens::turn(fleet, &token, &call, false).await?;
        let layout = fleet.layout();
        let path = |name: &str| layout.directory.join(name).display().to_string();
        std::fs::write(path("relay.token"), token.text())?;
        let ports = ports::free(layout.size + 1)?;
        let mut addresses = ports
            .into_iter()
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let nodes = fleet.members()[..layout.size]
            .iter()
            .map(|member| member.api.to_string());
        let links = Vec::from_iter(nodes.zip(&mut addresses).map(|(node, link)| (link, node)));
        let address = String::from_iter(addresses.map(|last| last.to_string()));
        let urls = Vec::from_iter(links.iter().map(|(link, _)| format!("http://{link}"))).join(",");
        let arguments = [
            "relay".into(),
            format!("--url={urls}"),
            format!("--token-file={}", path("relay.token")),
            format!("--listen={address}"),
            format!("--data={}", path("relay")),
        ];
        let process = Process::new(&layout.binary, arguments, path("relay.log"));
        Ok(Relay {
            address,
            process,
            links,
        })
    }

    async fn connect(&self) -> Result<JoinSet<()>> {
        let mut forwarders = JoinSet::new();
        for (link, node) in &self.links {
            forwarders.spawn(forward(TcpListener::bind(link).await?, node.clone()));
        }
        Ok(forwarders)
    }

    /// Runs it until the clients stop.
    pub(super) async fn run(mut self, site: Site) -> Result<()> {
        let mut random = site.random(u32::MAX);
        let mut stretch = || Duration::from_millis(random.random_range(STRETCH_MS / 6..STRETCH_MS));
        let mut forwarders = self.connect().await?;
        self.process.start()?;
        for turn in 0.. {
            site.rest(stretch()).await;
            if site.is_over() {
                break;
            }
            if turn % 3 == 2 {
                self.process.pause()?;
                site.rest(stretch()).await;
                self.process.resume()?;
                continue;
            }
            forwarders.shutdown().await;
            site.rest(stretch() / 2).await;
            // It restarts while it is cut off, so it serves what it has stored.
            if turn % 3 == 0 {
                self.process.kill()?;
                self.process.start()?;
            }
            site.rest(stretch() / 2).await;
            forwarders = self.connect().await?;
        }
        let output = self.process.output();
        if !self.process.is_running()
            || output.contains("panicked")
            || !output.contains("reached the cluster") && site.recorder.now() > 30_000_000_000
        {
            site.complain(format!(
                "the relay ended, panicked or never reconnected:\n{output}"
            ));
        }
        Ok(())
    }
}
