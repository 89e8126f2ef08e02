//! A rollout that the older release starts, and that goes on whenever the leader can take its steps.

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::json;

use super::{STEP_MAX, Stage, create_flag, send};

/// It is paused between the calls of [`Rollout::advance`], so that it lasts through a slow upgrade.
pub(crate) struct Rollout {
    path: String,
}

impl Rollout {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        create_flag(cluster, "rollouts", "gradual").await?;
        let steps: Vec<u32> = (5..=100).step_by(5).collect();
        let request = json!({"steps": steps, "every_seconds": 2});
        let call = Call::post("/v1/environments/rollouts/flags/gradual:rollout", &request);
        let started = send(cluster, 0, call).await?;
        let Some(key) = started["pending"].as_str() else {
            return Err(Failure::during("no rollout was started", started));
        };
        let path = format!("/v1/pending-changes/{key}");
        let rollout = Self { path };
        rollout.pause_after(cluster, 0, 0).await?;
        Ok(rollout)
    }

    /// Lets it take at least one more step, or else say that it waits for the upgrade.
    pub(crate) async fn advance(&self, cluster: &Cluster, at: usize, stage: Stage) -> Result<()> {
        let step = self.step(cluster, at).await?;
        self.act(cluster, at, "resume").await?;
        if stage != Stage::NewerLeads {
            return self.pause_after(cluster, at, step).await;
        }
        let waits = async || {
            let read = send(cluster, at, Call::get(&self.path)).await;
            let change = read.map_err(|why| why.to_string())?["value"].take();
            match change["step"] == step && change["held"].to_string().contains("upgrade") {
                true => Ok(()),
                false => Err(change.to_string()),
            }
        };
        until("the wait for the upgrade", STEP_MAX, waits).await?;
        self.act(cluster, at, "pause").await?;
        tool::print(format!("the rollout waits for the upgrade at step {step}"))
    }

    /// Lets it take all remaining steps.
    pub(crate) async fn finish(&self, cluster: &Cluster, at: usize) -> Result<()> {
        self.act(cluster, at, "resume").await?;
        let finished = async || match send(cluster, at, Call::get(&self.path)).await {
            Ok(change) if change["value"]["state"] == "applied" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("the end of the rollout", 2 * STEP_MAX, finished).await?;
        tool::print("the rollout finished")
    }

    async fn pause_after(&self, cluster: &Cluster, at: usize, step: u64) -> Result<()> {
        let stepped = async || match self.step(cluster, at).await {
            Ok(now) if now > step => Ok(now),
            Ok(now) => Err(format!("step {now}")),
            Err(why) => Err(why.to_string()),
        };
        let now = until("the next step of the rollout", STEP_MAX, stepped).await?;
        self.act(cluster, at, "pause").await?;
        tool::print(format!("the rollout took step {now}"))
    }

    async fn act(&self, cluster: &Cluster, at: usize, action: &str) -> Result<()> {
        let path = format!("{}:{action}", self.path);
        send(cluster, at, Call::new(http::Method::POST, path)).await?;
        Ok(())
    }

    async fn step(&self, cluster: &Cluster, at: usize) -> Result<u64> {
        let change = send(cluster, at, Call::get(&self.path)).await?;
        let step = change["value"]["step"].as_u64();
        step.ok_or_else(|| Failure::during("a rollout without a step", change))
    }
}
