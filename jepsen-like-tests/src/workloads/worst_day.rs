//! Requests and checks for the worst day, which the simulation and chaos runs both end with: a large write over slow
//! links, a restart without a quorum, and a recovery whose old majority returns.

use std::pin::pin;
use std::time::Duration;

use http_body_util::BodyExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::failure::{Failure, Result};
use crate::http1::{Answer, Call, Connection, Dial};

/// The environment of these requests, which no other workload uses.
pub const ENVIRONMENT: &str = "worst-day";
/// The flag that is disabled.
pub const FLAG: &str = "worst-day";
/// 2 Mbit/s.
pub const BYTES_PER_SECOND: usize = 250_000;
/// The ids of a segment that takes over ten seconds at that rate.
pub const IDS: usize = 60_000;
/// The most that a follower may be sent for it: twice the JSON of its ids.
pub const SENT_MAX: u64 = 2 * 39 * IDS as u64;

/// How long a write may wait while the status says healthy.
const HEALTHY_MAX: Duration = Duration::from_secs(5);
const ANSWER_MAX: Duration = Duration::from_secs(70);
const LOOK: Duration = Duration::from_millis(250);

/// One node's API.
#[derive(Clone, Debug)]
pub struct Target {
    /// Opens connections.
    pub dial: Dial,
    /// `host:port`.
    pub address: String,
}

impl Target {
    async fn send(&self, call: &Call) -> Result<Answer> {
        call.over(&self.dial, &self.address, ANSWER_MAX).await
    }

    async fn succeed(&self, what: &str, call: &Call) -> Result<Value> {
        let answer = self.send(call).await?;
        match answer.status.is_success() {
            true => Ok(answer.json()),
            false => Err(Failure::during(what, answer.shown())),
        }
    }

    /// Creates the environment, and the flag as enabled.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn enable_flag(&self) -> Result<()> {
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let changes = json!([
            {"op": "put", "kind": "environment", "key": ENVIRONMENT, "value": {}},
            {"op": "put", "kind": "flag", "key": FLAG, "value": flag},
        ]);
        let creation = Call::post("/v1/changes", &changes);
        self.succeed("creating the flag", &creation).await?;
        let path = format!("/v1/environments/{ENVIRONMENT}/flags/{FLAG}:enable?ack=applied");
        let call = Call::post(path, &json!({}));
        self.succeed("enabling the flag", &call).await.map(drop)
    }

    /// Replaces a segment with random ids.
    ///
    /// # Errors
    /// When the write fails, or its outcome is unknown after a minute.
    pub async fn write_segment(&self, ids: usize, seed: u64) -> Result<()> {
        let mut random = StdRng::seed_from_u64(seed);
        let id = |_| format!("user{:032x}", random.random::<u128>());
        let segment = json!({"included": Vec::from_iter((0..ids).map(id))});
        let changes = json!([
            {"op": "put", "kind": "environment", "key": ENVIRONMENT, "value": {}},
            {"op": "put", "kind": "segment", "environment": ENVIRONMENT, "key": "large", "value": segment},
        ]);
        let call = Call::post("/v1/changes?timeout=60s", &changes);
        self.succeed("a large write", &call).await.map(drop)
    }

    /// On the leader, with slow links: a large write commits, the status shows the wait, and a kill switch whose caller
    /// has given up commits next.
    ///
    /// # Errors
    /// The first of these that does not hold.
    pub async fn check_slow_links(&self, seed: u64) -> Result<()> {
        let writing = self.write_segment(IDS, seed);
        let (written, watched) = tokio::join!(writing, self.watch_status());
        match (written, watched) {
            (Err(write), Err(status)) => Err(Failure::new(format!("{write}; {status}"))),
            (written, watched) => written.and(watched),
        }?;
        sleep(Duration::from_secs(2)).await;
        self.check_disabled("a kill switch behind a large write")
            .await
    }

    /// Waits for an uncommitted entry, sends a kill switch behind it, and checks the status until the entry commits.
    async fn watch_status(&self) -> Result<()> {
        let waiting = async {
            while !self.has_uncommitted().await? {
                sleep(LOOK).await;
            }
            Ok::<_, Failure>(Instant::now())
        };
        let since = timeout(ANSWER_MAX, waiting).await.map_err(Failure::new)??;
        let path = format!("/v1/environments/{ENVIRONMENT}/flags/{FLAG}:disable?timeout=1s");
        self.send(&Call::post(path, &Value::Null).text("")).await?;
        while since.elapsed() < ANSWER_MAX {
            let waited = since.elapsed();
            let cluster = self.succeed("status", &Call::get("/v1/cluster")).await?;
            if !self.has_uncommitted().await? {
                return Ok(());
            }
            if waited > HEALTHY_MAX && cluster["verdict"] != "healthy" {
                return Ok(());
            }
            if waited > HEALTHY_MAX {
                let why =
                    format!("the status is healthy, and no write has committed for {waited:?}");
                return Err(Failure::new(why));
            }
            sleep(LOOK).await;
        }
        Ok(())
    }

    async fn has_uncommitted(&self) -> Result<bool> {
        let metrics = self.send(&Call::get("/metrics")).await?;
        let text = String::from_utf8_lossy(&metrics.body);
        let value = |name: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(name));
            let number = found.and_then(|rest| rest.trim().parse::<f64>().ok());
            number.ok_or_else(|| Failure::new(format!("the metrics have no {name}")))
        };
        Ok(value("pennon_log_last_index ")? > value("pennon_log_applied_index ")?)
    }

    /// A linearizable read finds the flag disabled.
    ///
    /// # Errors
    /// When it does not.
    pub async fn check_disabled(&self, by: &str) -> Result<()> {
        let call = Call::get(format!("/v1/environments/{ENVIRONMENT}/policies/{FLAG}"));
        match self.succeed(by, &call).await?["value"]["enabled"].as_bool() {
            Some(false) => Ok(()),
            _ => Err(Failure::new(format!("{by} has not disabled the flag"))),
        }
    }

    /// On a node that has restarted without a quorum: a stream has the state, and bounded reads are refused.
    ///
    /// # Errors
    /// The first of these that does not hold.
    pub async fn check_outage(&self) -> Result<()> {
        let ready = Call::get("/readyz?for=ofrep");
        let has_state = async {
            while !self
                .send(&ready)
                .await
                .is_ok_and(|answer| answer.status.is_success())
            {
                sleep(LOOK).await;
            }
        };
        timeout(ANSWER_MAX, has_state).await.map_err(Failure::new)?;
        let streamed = timeout(ANSWER_MAX, self.stream_flag()).await;
        streamed.map_err(Failure::new)??;
        for consistency in ["bounded", "linearizable"] {
            let path = format!("/v1/flags/{FLAG}?consistency={consistency}&wait=100ms");
            let answer = self.send(&Call::get(path)).await?;
            if answer.status.as_u16() != 503 {
                return Err(Failure::during(
                    format!("a {consistency} read"),
                    answer.shown(),
                ));
            }
        }
        Ok(())
    }

    async fn stream_flag(&self) -> Result<()> {
        let call = Call::get(format!("/v1/environments/{ENVIRONMENT}/stream"))
            .header("accept", "text/event-stream");
        let mut connection = Connection::dial(&self.dial, &self.address).await?;
        let response = connection
            .begin(&call)
            .await
            .map_err(|why| Failure::new(format!("{why:?}")))?;
        if !response.status().is_success() {
            return Err(Failure::during(
                "a stream without a quorum",
                response.status(),
            ));
        }
        let mut body = pin!(response.into_body());
        while let Some(frame) = body.frame().await {
            let bytes = frame.map_err(Failure::new)?.into_data().unwrap_or_default();
            if String::from_utf8_lossy(&bytes).contains("snapshot") {
                return Ok(());
            }
        }
        Err(Failure::new(
            "a stream without a quorum ended without a snapshot",
        ))
    }
}
