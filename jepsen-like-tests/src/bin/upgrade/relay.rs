//! A relay of the older release, which follows the nodes through their upgrade and is upgraded last.

use std::net::TcpListener;
use std::path::Path;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::process::Process;
use jepsen_like_tests::{Failure, Result, ports, tool, until};
use serde_json::{Value, json};

use super::{ANSWER_MAX, STEP_MAX, await_items};

const NAME: &str = "relay-1";
const SNAPSHOT: &str = "/v1/environments/compat/snapshot?consistency=stale";

pub(crate) struct Relay {
    address: String,
    process: Process,
}

impl Relay {
    pub(crate) async fn start(cluster: &Cluster, binary: &Path) -> Result<Self> {
        let address = format!("127.0.0.1:{}", ports::free(1)?[0]);
        let data = cluster.directory().join(NAME);
        let arguments = [
            "relay",
            "--name",
            NAME,
            "--url",
            &cluster.urls().join(","),
            "--listen",
            &address,
            "--data",
            &data.display().to_string(),
        ];
        let mut process = Process::new(binary, arguments, data.with_extension("log"));
        process.start()?;
        let relay = Self { address, process };
        relay.await_fresh(cluster).await?;
        Ok(relay)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Restarts it with another binary on the same directory.
    pub(crate) async fn upgrade(&mut self, cluster: &Cluster, new: &Path) -> Result<()> {
        let before = self.get(SNAPSHOT).await?;
        self.process.run_with(new);

        // A relay that reaches a node fetches what it cannot read, so it first gets an upstream that never responds.
        let silent = TcpListener::bind("127.0.0.1:0")?;
        self.restart(format!("http://{}", silent.local_addr()?))
            .await?;
        let after = self.get(SNAPSHOT).await?;
        if !after["digest"].is_string() || after["digest"] != before["digest"] {
            let change = format!("it served {before}, and now {after}");
            return Err(Failure::during("the relay lost its state", change));
        }
        drop(silent);

        self.restart(cluster.urls().join(",")).await?;
        self.await_fresh(cluster).await?;
        tool::print("the relay changed its release, and kept its state")
    }

    async fn restart(&mut self, upstream: String) -> Result<()> {
        self.process.terminate()?;
        self.process.ended(STEP_MAX).await?;
        self.process.set_option("--url", upstream);
        self.process.start()
    }

    /// Waits until it is fresh, and every node lists it once.
    async fn await_fresh(&self, cluster: &Cluster) -> Result<()> {
        self.get("/readyz?for=stream").await?;
        await_items(cluster, "/v1/cluster/relays", &[json!({"name": NAME})]).await
    }

    /// Repeats a request until it succeeds.
    async fn get(&self, path: &str) -> Result<Value> {
        let call = Call::get(path);
        let succeeds = async || match call.to(&self.address, ANSWER_MAX).await {
            Ok(answer) if answer.status.is_success() => Ok(answer.json()),
            Ok(answer) => Err(answer.shown()),
            Err(why) => Err(format!("{why}\n{}", self.process.output())),
        };
        until(&format!("{path} on the relay"), STEP_MAX, succeeds).await
    }
}
