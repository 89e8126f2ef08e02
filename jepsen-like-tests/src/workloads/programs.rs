//! Applications in other languages. Each is a program that evaluates a flag for `GET /FLAG/SUBJECT` on `$PORT`, with a
//! client configured by the `PENNON_*` variables. It may consist of several processes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use rand::RngExt;
use serde::Deserialize;
use tokio::task::JoinSet;

use super::Site;
use super::evaluations::{SUBJECTS, subject_key};
use super::pairs::{PAIRS, key};
use crate::failure::{Failure, Result};
use crate::history::{Evaluation, Event};
use crate::http1::{Call, Dial};
use crate::process::Process;

/// Concurrent requests, so that every worker of a server gets some.
const BURST: usize = 4;
/// The fewest FRESH evaluations of a program in a valid run.
const FRESH_MIN: usize = 100;
/// Client numbers in the history for each program.
const PROCESSES_MAX: u32 = 100_000;

#[derive(Deserialize)]
struct Evaluated {
    process: u32,
    /// Counts the evaluations of a process.
    sequence: u64,
    version: Option<u64>,
    config_version: u64,
    variant: Option<String>,
    value: Option<serde_json::Value>,
    reason: String,
    fresh: bool,
    age_ms: Option<f64>,
}

/// Starts the programs. They reach the nodes through the proxies of these clients.
pub fn start(site: &Site, programs: &[PathBuf], clients: &[u32]) -> JoinSet<Result<()>> {
    let numbered = programs.iter().zip(clients.iter().cycle()).zip(1..);
    let running = numbered.map(|((path, client), n)| run(site.clone(), path.clone(), *client, n));
    running.collect()
}

async fn run(site: Site, program: PathBuf, client: u32, number: u32) -> Result<()> {
    let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let ways = site.ways[client as usize].iter();
    let urls: Vec<String> = ways.map(|way| format!("http://{way}")).collect();
    let variables = [
        ("PORT", address.port().to_string()),
        ("PENNON_URL", urls.join(",")),
        ("PENNON_ENV", (*site.environment).into()),
        ("PENNON_TOKEN", site.dial.token().unwrap_or_default().into()),
    ];
    let log = site.directory.join(format!("program-{number}.log"));
    let name = program.display().to_string();
    let mut process = Process::new(&program, [""; 0], log).with_environment(variables);
    process.start()?;
    let (mut random, address) = (site.random(number * PROCESSES_MAX), address.to_string());
    let (mut processes, mut fresh) = (BTreeMap::new(), 0);
    while !site.is_over() && process.is_running() {
        site.rest(Duration::from_millis(40)).await;
        let began = site.recorder.now();
        let mut asking = JoinSet::new();
        for _ in 0..BURST {
            let flag = key(random.random_range(0..PAIRS));
            let subject = subject_key(random.random_range(0..SUBJECTS));
            let address = address.clone();
            asking.spawn(async move { (ask(&address, &flag, &subject).await, (flag, subject)) });
        }
        let mut answers = Vec::new();
        for (answer, asked) in asking.join_all().await {
            answers.extend(answer?.map(|answer| (answer, asked)));
        }
        answers.sort_by_key(|(answer, _)| answer.sequence);
        for (answer, (flag, subject)) in answers {
            let next = number * PROCESSES_MAX + processes.len() as u32;
            fresh += usize::from(answer.fresh);
            site.recorder.add_event(Event::Evaluation(Evaluation {
                known: None,
                served: None,
                vanished: false,
                began,
                client: *processes.entry(answer.process).or_insert(next),
                environment: site.environment.clone(),
                flag: flag.into(),
                subject: subject.into(),
                snapshot_version: answer.version.unwrap_or(0),
                config_version: answer.config_version,
                variant: answer.variant.map(Into::into),
                value: answer.value.map(|value| value.to_string().into()),
                reason: answer.reason.into(),
                fresh: answer.fresh,
                age: answer.age_ms.map(|ms| (ms * 1e6) as u64),
            }));
        }
    }
    if !process.is_running() || fresh < FRESH_MIN {
        let output = process.output();
        site.complain(format!(
            "{name} exited, or made too few FRESH evaluations ({fresh}): {output}"
        ));
    }
    // A server stops its workers only if it is asked to stop.
    if process.terminate().is_ok() {
        process.ended(Duration::from_secs(60)).await?;
    }
    Ok(())
}

/// `None` while the program is not listening.
async fn ask(address: &str, flag: &str, subject: &str) -> Result<Option<Evaluated>> {
    let (call, dial) = (Call::get(format!("/{flag}/{subject}")), Dial::default());
    let Ok(answer) = call.over(&dial, address, Duration::from_secs(5)).await else {
        return Ok(None);
    };
    serde_json::from_value(answer.json())
        .map_err(|why| Failure::new(format!("invalid evaluation: {why}: {}", answer.shown())))
}
