//! Applications of the older release that stay connected throughout an upgrade.

use std::path::PathBuf;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::process::Process;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::{Value, json};

use super::{STEP_MAX, create_flag, send};

/// A polling client needs a third of the staleness bound to see a change.
const DELIVERED: &str = "ack=delivered&timeout=50s";
/// How a client's line ends while the flag is disabled.
const ALL_OFF: &str = "off 00000000000000000000";

/// For each program, one process that streams and one that polls.
pub(crate) struct OldClients(Vec<OldClient>);

struct OldClient {
    name: String,
    process: Process,
}

impl OldClient {
    /// Waits for a line with this start and end, and returns its assignments.
    async fn printed(&self, start: &str, end: &str) -> Result<String> {
        let what = format!("the line \"{start}…{end}\" of {}", self.name);
        until(&what, STEP_MAX, async || {
            let output = self.process.output();
            let mut lines = output.lines();
            let line = lines.find(|line| line.starts_with(start) && line.ends_with(end));
            let assignments = line.and_then(|line| line.rsplit(' ').next());
            assignments.map(str::to_owned).ok_or(output.clone())
        })
        .await
    }
}

impl OldClients {
    pub(crate) async fn start(cluster: &Cluster, programs: &[PathBuf]) -> Result<Self> {
        create_flag(cluster, "compat", "split").await?;
        let mut clients = Self(Vec::new());
        clients
            .connect(cluster, &cluster.urls().join(","), programs)
            .await?;
        Ok(clients)
    }

    /// Adds clients that know only these URLs. Call it before the first [`OldClients::follow`].
    pub(crate) async fn connect(
        &mut self,
        cluster: &Cluster,
        urls: &str,
        programs: &[PathBuf],
    ) -> Result<()> {
        for program in programs {
            for mode in ["stream", "poll"] {
                let number = self.0.len();
                let cache = cluster.directory().join(format!("{mode}-{number}"));
                let arguments = [urls, mode, &cache.display().to_string()];
                let mut process = Process::new(program, arguments, cache.with_extension("log"));
                process.start()?;
                let name = format!("{} ({mode} from {urls})", program.display());
                let client = OldClient { name, process };
                // The flag has no policy yet, so its version is 0.
                client.printed("0 FRESH ", "").await?;
                self.0.push(client);
            }
        }
        Ok(())
    }

    /// Rewrites a percentage rollout through a node. Returns the clients' assignments, which must
    /// end with `expected`.
    pub(crate) async fn follow(
        &self,
        cluster: &Cluster,
        at: usize,
        expected: &str,
    ) -> Result<String> {
        let weights = json!([{"variant": "off", "weight": 1}, {"variant": "on", "weight": 1}]);
        let policy = json!({"enabled": true, "default": {"rollout": {"weights": weights}}});
        let writes = json!([
            {"op": "put", "kind": "policy", "environment": "compat", "key": "split", "value": policy},
        ]);
        // With this base, the write ends the kill switch of the round before.
        let seen = send(cluster, at, Call::get("/v1/environments")).await?;
        let path = format!("/v1/changes?{DELIVERED}&base={}", seen["version"]);
        let call = Call::post(path, &writes);
        let written = send(cluster, at, call).await?;
        self.receive("the policy", &written, expected).await
    }

    /// Disables the flag through a node. Every client must then serve the off variant.
    pub(crate) async fn kill_switch(&self, cluster: &Cluster, at: usize) -> Result<()> {
        let path = format!("/v1/environments/compat/flags/split:disable?{DELIVERED}");
        let written = send(cluster, at, Call::new(http::Method::POST, path)).await?;
        self.receive("the kill switch", &written, ALL_OFF).await?;
        Ok(())
    }

    /// The write's receipt must be complete, and all clients must be FRESH at its version and agree.
    async fn receive(&self, what: &str, written: &Value, expected: &str) -> Result<String> {
        let Some(first) = self.0.first() else {
            return Ok(String::new());
        };
        let receipt = &written["delivery"];
        if receipt["complete"] != true {
            return Err(Failure::during("an incomplete receipt", receipt));
        }
        let start = format!("{} FRESH ", written["version"]);
        let assignments = first.printed(&start, expected).await?;
        for client in &self.0 {
            client.printed(&start, expected).await?;
            client.printed(&start, &assignments).await?;
        }
        tool::print(format!(
            "all {} older clients have {what}: {assignments}, {} acknowledged",
            self.0.len(),
            receipt["acknowledged"]
        ))?;
        Ok(assignments)
    }
}
