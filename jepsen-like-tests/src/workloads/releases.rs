//! Requests, approves, cancels and kills pending changes in an environment that requires approval.

mod holds;
mod windows;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::windows::Disturbance;
use super::Site;
use crate::checkers::releases::{Hold, Release, Window, check};
use crate::failure::{Failure, Result};
use crate::http1::{Call, Dial};

const ENVIRONMENT: &str = "/v1/environments/releases";
const ANSWER_MAX: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// The reason that tells a cancellation or kill switch from a step.
const STOP: &str = "stop";

/// An author and an approver.
#[derive(Clone, Debug)]
pub struct Releases {
    site: Site,
    approver: Dial,
    client: u32,
    made: Arc<Mutex<Vec<Release>>>,
    windows: Arc<Mutex<Vec<Window>>>,
    holds: Arc<Mutex<Vec<Hold>>>,
}

impl Releases {
    /// The author uses the site's token.
    pub fn new(site: &Site, approver: Dial, client: u32) -> Self {
        Self {
            site: site.clone(),
            approver,
            client,
            made: Arc::default(),
            windows: Arc::default(),
            holds: Arc::default(),
        }
    }

    fn made(&self) -> MutexGuard<'_, Vec<Release>> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn windows(&self) -> MutexGuard<'_, Vec<Window>> {
        self.windows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tries the nodes in turn. Returns the body of a success.
    async fn send(&self, actor: &str, call: Call, tries: usize) -> Option<Value> {
        let dial = if actor == "approver" {
            &self.approver
        } else {
            &self.site.dial
        };
        let (call, first) = (call.header("pennon-actor", actor), self.made().len());
        for node in first..first + tries {
            match call
                .over(dial, &self.site.way(self.client, node).1, ANSWER_MAX)
                .await
            {
                Ok(answer) if answer.status.is_success() => return Some(answer.json()),
                Ok(answer) if answer.status.is_client_error() => return None,
                _ => sleep(PAUSE).await,
            }
        }
        None
    }

    async fn post(&self, actor: &str, path: String, body: Value) -> Option<Value> {
        let id = format!(
            "{actor}-{:x}",
            xxhash_rust::xxh3::xxh3_64(format!("{path}{body}").as_bytes())
        );
        self.send(actor, Call::post(path, &body).request_id(&id), 4)
            .await
    }

    async fn create_flag(&self, flag: &str) -> Option<()> {
        if self.made().is_empty() {
            let create = Call::put(ENVIRONMENT, &json!({"require_approval": true})).if_absent();
            self.send("author", create, 4).await;
            self.send("author", Call::get(ENVIRONMENT), 4).await?;
        }
        let config = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let put = json!([{"op": "put", "kind": "flag", "key": flag, "value": config}]);
        self.post("author", "/v1/changes".into(), put)
            .await
            .map(drop)
    }

    /// By the leader's clock.
    async fn created_at(&self, flag: &str) -> Option<SystemTime> {
        let stored = self
            .send("author", Call::get(format!("/v1/flags/{flag}")), 4)
            .await?;
        humantime::parse_rfc3339(stored["updated_at"].as_str()?).ok()
    }

    /// Works until the site stops.
    pub async fn run(self) -> Result<()> {
        tokio::join!(self.release(), self.keep_holding());
        Ok(())
    }

    async fn release(&self) {
        let mut disturbances = Disturbance::ALL.into_iter().cycle();
        let mut random = self.site.random(self.client + 500);
        for round in (0..).take_while(|_| !self.site.is_over()) {
            if self
                .round(&format!("release-{round}"), Some(&mut random))
                .await
                .is_none()
            {
                sleep(5 * PAUSE).await;
            } else if let Some(disturbance) =
                (round % 3 == 0).then(|| disturbances.next()).flatten()
            {
                self.window(&format!("window-{round}"), disturbance).await;
            }
        }
    }

    /// Without randomness, it is approved and applied at once.
    async fn round(&self, flag: &str, mut random: Option<&mut StdRng>) -> Option<()> {
        let mut pick = |count: u64| {
            random
                .as_mut()
                .map_or(0, |random| random.random_range(0..count))
        };
        self.create_flag(flag).await?;
        let policy = json!([{"op": "put", "kind": "policy", "environment": "releases", "key": flag, "value": {"enabled": true, "default": {"variant": "on"}}}]);
        let (path, body, steps) = match pick(3) {
            0 => ("/v1/changes?approval=request".into(), policy, 1),
            1 => {
                let at = self.created_at(flag).await? + Duration::from_millis(800);
                (
                    format!(
                        "{ENVIRONMENT}/flags/{flag}:enable?at={}",
                        humantime::format_rfc3339_millis(at)
                    ),
                    json!({}),
                    1,
                )
            }
            _ => (
                format!("{ENVIRONMENT}/flags/{flag}:rollout"),
                json!({"steps": [10, 50, 100], "every_seconds": 1}),
                3,
            ),
        };
        let pending = self.post("author", path, body).await?["pending"]
            .as_str()?
            .to_owned();
        let (action, mut approved) = (
            |verb: &str| format!("/v1/pending-changes/{pending}:{verb}"),
            None,
        );
        let version = |body: Option<Value>| body.and_then(|body| body["version"].as_u64());
        if pick(5) < 4 {
            approved = Some(
                version(self.post("approver", action("approve"), json!({})).await).unwrap_or(0),
            );
        } else {
            // Neither of these may have an effect.
            self.post("author", action("approve"), json!({})).await;
            self.post(
                "author",
                format!("{ENVIRONMENT}/flags/{flag}:enable"),
                json!({}),
            )
            .await;
        }
        sleep(Duration::from_millis(pick(1_200))).await;
        let stopped = match pick(3) {
            0 => None,
            1 => version(
                self.post(
                    "author",
                    format!("{}?reason={STOP}", action("cancel")),
                    json!({}),
                )
                .await,
            ),
            _ => version(
                self.post(
                    "author",
                    format!("{ENVIRONMENT}/flags/{flag}:disable?reason={STOP}"),
                    json!({}),
                )
                .await,
            ),
        };
        self.made().push(Release {
            flag: flag.into(),
            pending,
            steps,
            approved,
            stopped,
            ..Release::default()
        });
        Some(())
    }

    /// Makes one more release in the healed cluster, reads the histories and judges them. What is still open is cancelled.
    ///
    /// # Errors
    /// When the cluster does not answer.
    pub async fn finish(&self) -> Result<String> {
        for attempt in 0..10 {
            if self
                .round(&format!("release-last-{attempt}"), None)
                .await
                .is_some()
            {
                break;
            }
        }
        let mut releases = self.made().clone();
        for release in &mut releases {
            let path = format!("/v1/pending-changes/{}", release.pending);
            self.send(
                "author",
                Call::post(format!("{path}:cancel?reason={STOP}"), &json!({})),
                20,
            )
            .await;
            let state = self
                .send("author", Call::get(&path), 20)
                .await
                .ok_or_else(|| Failure::new(format!("cannot read {path}")))?;
            release.is_applied = state["value"]["state"] == "applied";
            let history = self
                .send(
                    "author",
                    Call::get(format!(
                        "/v1/audit?environment=releases&flag={}",
                        release.flag
                    )),
                    20,
                )
                .await;
            let history = history.ok_or_else(|| {
                Failure::new(format!("cannot read the history of {}", release.flag))
            })?;
            let steps = history["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|line| line["kind"] == "policy" || line["kind"] == "overlay")
                .filter(|line| line["reason"] != STOP);
            release.writes = steps
                .map(|line| {
                    (
                        line["version"].as_u64().unwrap_or(0),
                        line["after"].to_string(),
                    )
                })
                .collect();
        }
        let mut windows = self.windows().clone();
        for window in &mut windows {
            self.inspect(window).await?;
        }
        let verdict = check(&releases, &windows, &self.inspect_holds().await?);
        if !verdict.is_valid() {
            self.site.complain(format!("releases: {verdict}"));
        }
        Ok(format!("releases: {verdict}"))
    }
}
