//! Disables flags, and keeps trying to lift their kill switches, so that the attempts meet later leaders.

use std::sync::{MutexGuard, PoisonError};

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ENVIRONMENT, PAUSE, Releases};
use crate::checkers::releases::Hold;
use crate::failure::{Failure, Result};
use crate::http1::Call;

const EXPLICIT: &str = "explicit";
const HOLDS_MAX: usize = 4;

/// Writes that would lift a kill switch, by authors who have not seen it.
fn attempts(flag: &str) -> [Value; 3] {
    let policy = |value: Value| json!({"op": "put", "kind": "policy", "environment": "releases", "key": flag, "value": value});
    let definition =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "on"});
    [
        policy(json!({"enabled": true, "default": {"variant": "on"}})),
        policy(json!({"enabled": false, "default": {"variant": "on"}, "off_variant": "on"})),
        json!({"op": "put", "kind": "flag", "key": flag, "value": definition}),
    ]
}

impl Releases {
    fn holds(&self) -> MutexGuard<'_, Vec<Hold>> {
        self.holds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn keep_holding(&self) {
        let mut random = self.site.random(self.client + 600);
        for round in (0..).take_while(|_| !self.site.is_over()) {
            sleep(20 * PAUSE).await;
            self.hold(round, &mut random).await;
        }
    }

    /// Holds another flag, and then writes one of those that were held.
    async fn hold(&self, round: u64, random: &mut StdRng) -> Option<()> {
        if self.holds().len() < HOLDS_MAX {
            self.add_hold(format!("held-{round}")).await?;
        }
        let holds = self.holds().clone();
        let flag = &holds[random.random_range(0..holds.len())].flag;
        for attempt in attempts(flag) {
            let path = format!("/v1/changes?approval=override&reason=attempt-{round}");
            self.post("author", path, json!([attempt])).await;
        }
        if random.random_ratio(1, 8) {
            let path =
                format!("{ENVIRONMENT}/flags/{flag}:enable?approval=override&reason={EXPLICIT}");
            self.post("author", path, json!({})).await;
        }
        Some(())
    }

    async fn add_hold(&self, flag: String) -> Option<()> {
        self.create_flag(&flag).await?;
        let path = format!("{ENVIRONMENT}/flags/{flag}:disable");
        let held = self.post("author", path, json!({})).await?["version"].as_u64()?;
        self.holds().push(Hold {
            flag,
            held,
            ..Hold::default()
        });
        Some(())
    }

    /// Reads the history of each held flag. The healed cluster holds one more.
    pub(super) async fn inspect_holds(&self) -> Result<Vec<Hold>> {
        self.add_hold("held-last".into()).await;
        let mut holds = self.holds().clone();
        for hold in &mut holds {
            let path = format!("/v1/audit?key={}&limit=1000", hold.flag);
            let history = self.send("author", Call::get(&path), 20).await;
            let history = history.ok_or_else(|| Failure::new(format!("cannot read {path}")))?;
            for line in history["items"].as_array().into_iter().flatten() {
                let (after, version) = (&line["after"], line["version"].as_u64().unwrap_or(0));
                let is_lifted = match line["kind"].as_str() {
                    Some("policy") => after["enabled"] != false || after["off_variant"] == "on",
                    Some("flag") => after["off_variant"] != "off",
                    _ => false,
                };
                if line["reason"]
                    .as_str()
                    .is_some_and(|reason| reason.starts_with(EXPLICIT))
                {
                    hold.enabled = Some(version);
                } else if is_lifted {
                    hold.lifts.push(version);
                }
            }
        }
        Ok(holds)
    }
}
