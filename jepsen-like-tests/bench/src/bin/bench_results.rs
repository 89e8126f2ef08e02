//! Measures the time and memory of experiment results on one real node.

use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool, until};
use pennon_bench::machine;
use serde_json::{Value, json};

const WAIT: Duration = Duration::from_secs(120);
const METRICS: [&str; 3] = ["conversion", "count", "sum"];
const EXPERIMENT: &str = "/v1/environments/e/experiments/x";

/// Each subject has one exposure, and three in ten have an outcome of one of three metrics.
#[derive(Parser)]
struct Settings {
    /// The number of subjects
    #[arg(long, default_value_t = 1_000_000)]
    subjects: usize,
}

fn main() -> ExitCode {
    tool::run(run)
}

async fn run(settings: Settings) -> Result<()> {
    let arguments = ["--exposures-rate=1000000", "--exposures-held=100000000"]
        .map(String::from)
        .into();
    let mut cluster = Cluster::start(
        1,
        Options {
            arguments,
            ..Options::default()
        },
    )
    .await?;
    let process = cluster
        .process(0)
        .id()
        .ok_or_else(|| Failure::new("the node is not running"))?;
    let send = async |call: Call| {
        until("a response", WAIT, async || {
            let answer = call
                .to(cluster.address(0), WAIT)
                .await
                .map_err(|why| why.to_string())?;
            answer
                .status
                .is_success()
                .then(|| answer.json())
                .ok_or_else(|| answer.shown())
        })
        .await
    };
    let flag =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    send(Call::put("/v1/environments/e", &json!({})).if_absent()).await?;
    send(Call::put("/v1/flags/f", &flag).if_absent()).await?;
    for kind in METRICS {
        send(Call::put(format!("/v1/metrics/{kind}"), &json!({"kind": kind})).if_absent()).await?;
    }
    send(Call::post(
        format!("{EXPERIMENT}:start"),
        &json!({"flag": "f", "control": "off", "metrics": METRICS}),
    ))
    .await?;
    let load = async |subjects: Range<usize>| {
        for first in subjects.clone().step_by(750) {
            let events: Value = (first..subjects.end.min(first + 750))
                .flat_map(events)
                .collect();
            send(Call::post(
                "/v1/environments/e/events",
                &Value::from_iter([("events", events)]),
            ))
            .await?;
        }
        Ok::<_, Failure>(())
    };
    // The time of a request, and the most resident memory during it.
    let request = async |subjects: usize| {
        let (began, mut peak) = (Instant::now(), 0);
        let mut request = std::pin::pin!(send(Call::get(format!("{EXPERIMENT}/results"))));
        let results = loop {
            peak = machine::resident(process).max(peak);
            if let Ok(results) = tokio::time::timeout(Duration::from_millis(5), &mut request).await
            {
                break results?;
            }
        };
        match results["variants"][0]["subjects"] == subjects / 2 {
            true => Ok((began.elapsed(), peak)),
            false => Err(Failure::during(
                "counting subjects",
                results["variants"].to_string(),
            )),
        }
    };
    let (mut loaded, empty) = (settings.subjects, machine::resident(process));
    load(0..loaded).await?;
    let stored = machine::resident(process);
    let ((first, peak), mut times) = (request(loaded).await?, Vec::new());
    for _ in 0..5 {
        let more = loaded + settings.subjects / 100;
        load(loaded..more).await?;
        loaded = more;
        times.push(request(loaded).await?.0);
    }
    times.sort();
    let [stored, peak] =
        [stored, peak].map(|bytes| bytes.saturating_sub(empty) / settings.subjects.max(1) as u64);
    tool::print(format!(
        "{} subjects: {first:.2?} at first, {:.2?} after 1% more (median of 5); \
         resident bytes per subject: {stored} stored, {peak} at the peak\n",
        settings.subjects, times[2]
    ))
}

fn events(n: usize) -> impl Iterator<Item = Value> {
    let (id, subject, variant) = (
        format!("{n:040}"),
        format!("user-{n}"),
        ["on", "off"][n % 2],
    );
    let outcome = METRICS
        .get(n / 2 % 10)
        .map(|metric| json!({"id": id, "subject_key": subject, "metric": metric, "value": n % 97}));
    [json!({"id": id, "subject_key": subject, "flag": "f", "variant": variant, "experiment": "x"})]
        .into_iter()
        .chain(outcome)
}
