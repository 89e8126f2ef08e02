//! A rollout that the older release starts, and that goes on under whichever release leads.
//!
//! A rollout lapses if the leader does not recognize the rule that the previous step wrote.

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::json;

use super::{STEP_MAX, create_flag, send};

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

    /// Lets it take at least one more step.
    pub(crate) async fn advance(&self, cluster: &Cluster, at: usize) -> Result<()> {
        let step = self.step(cluster, at).await?;
        self.act(cluster, at, "resume").await?;
        self.pause_after(cluster, at, step).await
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
