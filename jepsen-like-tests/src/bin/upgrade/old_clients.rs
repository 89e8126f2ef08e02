//! Applications of the older release that stay connected throughout an upgrade.

use std::path::Path;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::process::Process;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::{Value, json};

use super::STEP_MAX;

/// One that streams and one that polls, or none.
pub(crate) struct OldClients(Vec<Process>);

impl OldClients {
    pub(crate) async fn start(cluster: &Cluster, program: Option<&Path>) -> Result<Self> {
        let Some(program) = program else {
            return Ok(Self(Vec::new()));
        };
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        put(
            cluster,
            0,
            json!({"kind": "environment", "key": "compat", "value": {}}),
        )
        .await?;
        put(
            cluster,
            0,
            json!({"kind": "flag", "key": "split", "value": flag}),
        )
        .await?;
        let start = |mode: &str| {
            let cache = cluster.directory().join(mode);
            let arguments = [
                cluster.urls().join(","),
                mode.into(),
                cache.display().to_string(),
            ];
            let mut process = Process::new(program, arguments, cache.with_extension("log"));
            process.start().map(|()| process)
        };
        Ok(Self(vec![start("stream")?, start("poll")?]))
    }

    /// Rewrites a rollout through a node. Every client must get it, be FRESH and print a line that
    /// ends with `expected`, and the receipt must be complete. Returns their assignments.
    pub(crate) async fn follow(
        &self,
        cluster: &Cluster,
        at: usize,
        expected: &str,
    ) -> Result<String> {
        let mut assignments = String::new();
        if self.0.is_empty() {
            return Ok(assignments);
        }
        let weights = json!([{"variant": "off", "weight": 1}, {"variant": "on", "weight": 1}]);
        let policy = json!({"enabled": true, "default": {"rollout": {"weights": weights}}});
        let written = put(
            cluster,
            at,
            json!({"kind": "policy", "environment": "compat", "key": "split", "value": policy}),
        )
        .await?;
        let (version, receipt) = (&written["version"], &written["delivery"]);
        if receipt["complete"] != true {
            return Err(Failure::during("an incomplete receipt", receipt));
        }
        for client in &self.0 {
            assignments = until("an older client with the change", STEP_MAX, async || {
                let output = client.output();
                let line = output.lines().find(|line| {
                    line.contains(&format!("{version} FRESH ")) && line.ends_with(expected)
                });
                line.and_then(|line| line.rsplit(' ').next())
                    .map(str::to_owned)
                    .ok_or(output.clone())
            })
            .await?;
        }
        tool::print(format!(
            "older clients have version {version}: {assignments}, {} acknowledged",
            receipt["acknowledged"]
        ))?;
        Ok(assignments)
    }
}

async fn put(cluster: &Cluster, at: usize, mut write: Value) -> Result<Value> {
    write["op"] = "put".into();
    let answer = Call::post("/v1/changes?ack=delivered", &json!([write]))
        .to(cluster.address(at), STEP_MAX)
        .await?;
    match answer.status.is_success() {
        true => Ok(answer.json()),
        false => Err(Failure::new(answer.shown())),
    }
}
