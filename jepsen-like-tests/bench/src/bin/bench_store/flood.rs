//! How writes fare while exposures come in a flood (I10, W6): the same writers with and without it, in turns.
//!
//! A flood does not listen: who is told to come later sends the next ones at once, at the same pace.

use std::time::Duration;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::{Call, Connection};
use jepsen_like_tests::{Failure, Result};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::load::{ANSWER_MAX, Engine, Measured, Work, measure};
use crate::settings::Flood;

const ENVIRONMENT: &str = "flooded";
/// Events sent at once.
const BATCH_LEN: u32 = 500;
/// Connections to each node, so that one slow answer does not end the flood.
const CONNECTIONS: u32 = 4;

/// One round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    pub(crate) quiet: Measured,
    pub(crate) flooded: Measured,
    /// Events a second, all nodes together.
    pub(crate) sent: f64,
    pub(crate) accepted: f64,
}

/// Makes the environment that exposures are of.
pub(crate) async fn prepare(cluster: &Cluster) -> Result<()> {
    let made = Call::put(format!("/v1/environments/{ENVIRONMENT}"), &json!({})).if_absent();
    let answer = made.to(cluster.address(0), ANSWER_MAX).await?;
    match answer.status.is_success() {
        true => Ok(()),
        false => Err(Failure::during("making an environment", answer.shown())),
    }
}

/// Writers alone, then the same in a flood; the other way round in every other round.
pub(crate) async fn round(asked: &Flood, cluster: &Cluster, number: usize) -> Result<Round> {
    let addresses = cluster.addresses();
    let write = async |name: &str| {
        let name = format!("flood-{number}-{name}");
        let (workers, seconds) = (asked.workers, asked.seconds);
        measure(
            Engine::Pennon,
            Work::Write,
            &addresses,
            &name,
            workers,
            seconds,
        )
        .await
    };
    let quiet = async || write("quiet").await;
    let flooded = async || {
        let mut floods = JoinSet::new();
        for (address, n) in addresses.iter().zip(0..) {
            for connection in 0..CONNECTIONS {
                let name = format!("{number}-{n}-{connection}");
                let connection = Connection::open(address).await?;
                let pace = Duration::from_secs(1) * BATCH_LEN * CONNECTIONS / asked.offered;
                floods.spawn(flood(connection, name, pace, asked.seconds));
            }
        }
        let measured = write("flooded").await?;
        let (mut sent, mut accepted) = (0, 0);
        while let Some(ended) = floods.join_next().await {
            let ended = ended.map_err(Failure::new)??;
            (sent, accepted) = (sent + ended.0, accepted + ended.1);
        }
        let a_second = |events: u64| events as f64 / asked.seconds.as_secs_f64();
        Ok::<_, Failure>((measured, a_second(sent), a_second(accepted)))
    };
    let (quiet, (flooded, sent, accepted)) = match number % 2 {
        0 => {
            let first = quiet().await?;
            (first, flooded().await?)
        }
        _ => {
            let first = flooded().await?;
            (quiet().await?, first)
        }
    };
    Ok(Round {
        quiet,
        flooded,
        sent,
        accepted,
    })
}

/// Sends events for a while; returns how many it sent, and how many were accepted.
async fn flood(
    mut connection: Connection,
    name: String,
    pace: Duration,
    how_long: Duration,
) -> Result<(u64, u64)> {
    let end = tokio::time::Instant::now() + how_long;
    let mut ticks = interval(pace);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut sent, mut accepted) = (0, 0);
    while ticks.tick().await < end {
        let events: Vec<Value> = (sent..sent + u64::from(BATCH_LEN))
            .map(|n| event(&name, n))
            .collect();
        let path = format!("/v1/environments/{ENVIRONMENT}/exposures");
        let call = Call::post(path, &json!({ "events": events }));
        let answer = connection
            .send(&call, ANSWER_MAX)
            .await
            .map_err(Failure::new)?;
        sent += u64::from(BATCH_LEN);
        accepted += answer.json()["accepted"].as_u64().unwrap_or(0);
        match answer.status.as_u16() {
            200 | 429 | 503 => {}
            _ => return Err(Failure::during("sending exposures", answer.shown())),
        }
    }
    Ok((sent, accepted))
}

fn event(name: &str, n: u64) -> Value {
    json!({"id": format!("{name}-{n}"), "flag": "checkout", "variant": "on", "subject_key": format!("user-{n}"), "version": 1})
}
