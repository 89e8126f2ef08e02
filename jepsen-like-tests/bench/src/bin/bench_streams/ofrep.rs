//! Throughput and latency of OFREP on one follower, beside `/livez` as the cost of any request.

use std::time::{Duration, Instant};

use jepsen_like_tests::{Failure, Result};
use pennon_bench::figures::{Quantiles, median, ms, round};
use pennon_bench::wire::Wire;
use serde_json::json;
use tokio::task::JoinSet;

use crate::settings::Ofrep;
use crate::store::{ANSWER_MAX, ENVIRONMENT, Store};

/// How long each request is measured in each round.
const ROUND: Duration = Duration::from_secs(2);

pub(crate) async fn run(settings: &Ofrep) -> Result<String> {
    let store = Store::start(None, settings.flags).await?;
    let address = store.cluster.address(store.in_turn()[0]);
    let bulk = format!("POST /v1/environments/{ENVIRONMENT}/ofrep/v1/evaluate/flags");
    let requests = [
        ("livez", "GET /livez".to_owned()),
        ("single", format!("{bulk}/flag-1")),
        ("bulk", bulk),
    ];
    let mut rounds: [Vec<Vec<f64>>; 3] = Default::default();
    for _ in 0..settings.rounds {
        for ((_, head), rounds) in requests.iter().zip(&mut rounds) {
            rounds.push(latencies(address, head, settings.connections).await?);
        }
    }
    let per_second = |rounds: &[Vec<f64>]| {
        median(rounds.iter().map(|one| one.len() as f64)) / ROUND.as_secs_f64()
    };
    let floor = per_second(&rounds[0]);
    let mut table = format!(
        "{} flags, {} connections, medians of {} rounds\n\n request  requests/s   p50 ms   p99 ms  of livez",
        settings.flags, settings.connections, settings.rounds
    );
    let mut rows = Vec::new();
    for ((name, _), rounds) in requests.iter().zip(rounds) {
        let rate = per_second(&rounds);
        let latency = Quantiles::medians(&Vec::from_iter(rounds.into_iter().map(Quantiles::of)));
        let (p50, p99, ratio) = (latency.p50, latency.p99, rate / floor);
        table += &format!("\n{name:>8} {rate:>11.0} {p50:>8.2} {p99:>8.2} {ratio:>9.2}");
        rows.push(json!({"request": name, "per_second": rate.round(),
            "latency": latency.json(), "ratio": round(ratio)}));
    }
    Ok(match settings.json {
        true => json!({"bench": "ofrep", "flags": settings.flags, "rows": rows}).to_string(),
        false => table,
    })
}

/// The milliseconds of every request in one round.
async fn latencies(address: &str, head: &str, connections: usize) -> Result<Vec<f64>> {
    let mut workers = JoinSet::new();
    let end = Instant::now() + ROUND;
    for _ in 0..connections {
        workers.spawn(repeat(Wire::open(address).await?, head.to_owned(), end));
    }
    let mut all = Vec::new();
    while let Some(ended) = workers.join_next().await {
        all.extend(ended.map_err(Failure::new)??);
    }
    Ok(all)
}

/// Each subject is new, fails the flag's rule and reaches its split.
async fn repeat(mut wire: Wire, head: String, end: Instant) -> Result<Vec<f64>> {
    let mut times = Vec::new();
    while Instant::now() < end {
        let subject = times.len();
        let body = match head.starts_with("POST") {
            true => format!(r#"{{"context":{{"targetingKey":"user-{subject}","country":"US"}}}}"#),
            false => String::new(),
        };
        let began = Instant::now();
        let response = wire.ask(&head, "", &body, ANSWER_MAX).await?;
        times.push(ms(began.elapsed()));
        if response.status != 200 {
            return Err(Failure::during(head, response.body));
        }
    }
    Ok(times)
}
