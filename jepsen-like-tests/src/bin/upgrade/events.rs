//! Exposures with a unit and attributes, which nodes of either release must copy whole and deduplicate.

use std::time::SystemTime;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool};
use serde_json::{Value, json};

use super::{NODES, await_items, create_flag, send};

const EVENTS: &str = "/v1/environments/events/events";

pub(crate) struct Events {
    sent: Vec<Value>,
    /// The time of every event. Otherwise a retry could get another time, and be listed as a correction.
    time: String,
}

impl Events {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        create_flag(cluster, "events", "measured").await?;
        Ok(Self {
            sent: Vec::new(),
            time: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        })
    }

    pub(crate) async fn write_through_all(&mut self, cluster: &Cluster) -> Result<()> {
        for at in 0..NODES {
            self.write(cluster, at).await?;
        }
        Ok(())
    }

    /// Sends a new event to a node, with all earlier ones as duplicates.
    pub(crate) async fn write(&mut self, cluster: &Cluster, at: usize) -> Result<()> {
        let number = self.sent.len();
        self.sent.push(json!({
            "id": format!("view-{number}"),
            "subject_key": format!("user-{number}"),
            "flag": "measured",
            "variant": "on",
            "version": 1,
            "experiment": "upgrade",
            "unit": format!("org {number}"),
            "attributes": {"node": format!("n{}", at + 1), "plan": "pro ✓"},
        }));
        let mut events = self.sent.clone();
        for event in &mut events {
            event["at"] = json!(self.time);
        }
        let stored = send(cluster, at, Call::post(EVENTS, &json!({"events": events}))).await?;
        if stored["rejected"] != 0 {
            return Err(Failure::during("events were rejected", stored));
        }
        Ok(())
    }

    pub(crate) async fn check(&self, cluster: &Cluster) -> Result<()> {
        await_items(cluster, &format!("{EVENTS}?limit=1000"), &self.sent).await?;
        let count = self.sent.len();
        tool::print(format!("every node has {count} events with attributes"))
    }
}
