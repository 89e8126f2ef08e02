//! A guarded rollout that the older release starts, and that the newer one must roll back in the middle of its step.

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::{Value, json};

use super::{STEP_MAX, create_flag, send};

const ENVIRONMENT: &str = "/v1/environments/harm";
const METRIC: &str = "succeeded";
const SUBJECTS: usize = 300;

/// It is paused at half of the subjects. Its guard goes on.
pub(crate) struct Harmful {
    flag: &'static str,
    path: String,
    experiment: String,
}

impl Harmful {
    pub(crate) async fn start(cluster: &Cluster, flag: &'static str) -> Result<Self> {
        create_flag(cluster, "harm", flag).await?;
        // The flag is on, so only the removal of the step can take the variant back.
        let policy = json!({"enabled": true, "default": {"variant": "off"}});
        let writes = json!([
            {"op": "put", "kind": "metric", "key": METRIC, "value": {"kind": "conversion"}},
            {"op": "put", "kind": "policy", "environment": "harm", "key": flag, "value": policy},
        ]);
        send(cluster, 0, Call::post("/v1/changes", &writes)).await?;
        let request = json!({"steps": [50, 100], "every_seconds": 20, "metric": METRIC});
        let call = Call::post(format!("{ENVIRONMENT}/flags/{flag}:rollout"), &request);
        let started = send(cluster, 0, call).await?;
        let Some(key) = started["pending"].as_str() else {
            return Err(Failure::during("no rollout was started", started));
        };
        let rollout = Self {
            flag,
            path: format!("/v1/pending-changes/{key}"),
            experiment: format!("rollout-{}", started["version"]),
        };
        rollout.await_field(cluster, 0, "step", 1.into()).await?;
        let pause = Call::new(http::Method::POST, format!("{}:pause", rollout.path));
        send(cluster, 0, pause).await?;
        Ok(rollout)
    }

    /// Reports that only the subjects with the control succeed, and waits until nobody has the variant.
    pub(crate) async fn roll_back(&self, cluster: &Cluster, at: usize) -> Result<()> {
        let mut events = Vec::new();
        for (subject, variant) in self.variants(cluster, at).await? {
            let id = format!("{}-{subject}", self.flag);
            events.push(json!({
                "id": id, "subject_key": subject, "flag": self.flag, "variant": variant,
                "experiment": self.experiment,
            }));
            if variant == "off" {
                events.push(json!({"id": id, "subject_key": subject, "metric": METRIC}));
            }
        }
        let report = Call::post(format!("{ENVIRONMENT}/events"), &json!({"events": events}));
        send(cluster, at, report).await?;
        self.await_field(cluster, at, "state", "rolled_back".into())
            .await?;
        let variants = self.variants(cluster, at).await?;
        if let Some((subject, _)) = variants.iter().find(|(_, variant)| variant != "off") {
            return Err(Failure::during("a subject kept the harm", subject));
        }
        tool::print(format!("the guard rolled back {}", self.flag))
    }

    async fn variants(&self, cluster: &Cluster, at: usize) -> Result<Vec<(String, Value)>> {
        let path = format!("{ENVIRONMENT}/evaluate/{}", self.flag);
        let mut variants = Vec::new();
        for number in 0..SUBJECTS {
            let subject = format!("{}-{number}", self.flag);
            let call = Call::post(&path, &json!({"subject_key": subject}));
            let mut result = send(cluster, at, call).await?;
            variants.push((subject, result["variant"].take()));
        }
        Ok(variants)
    }

    async fn await_field(
        &self,
        cluster: &Cluster,
        at: usize,
        name: &str,
        value: Value,
    ) -> Result<()> {
        let has_it = async || match send(cluster, at, Call::get(&self.path)).await {
            Ok(change) if change["value"][name] == value => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until(&format!("the {name} {value}"), STEP_MAX, has_it).await
    }
}
