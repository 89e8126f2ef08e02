//! A kill switch in a partition, over real TCP (`lan.rs`): whom its receipt names, and how long after the
//! partition the last client has the change and calls it FRESH.
//!
//! Three voters and a learner. Each client knows one node, so nobody gets round the partition; where the
//! clients themselves are cut off, some more know all nodes. Times count from before the first link is mended.
//!
//! What must hold, or the run fails: the receipt names exactly those who were cut off (D6), and none of them
//! has the change before the partition ends.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use http::{Method, StatusCode};
use jepsen_like_tests::cluster::answered;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::process::Process;
use jepsen_like_tests::{Failure, Result, binary, say, until};
use pennon_bench::figures::{Quantiles, ms, word};
use pennon_bench::machine;
use pennon_client::{Client, Version};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::lan::{self, Host};
use crate::settings::Partition;
use crate::store::{ANSWER_MAX, ENVIRONMENT, switch_path, write_flags};

const NODES: [Host; 4] = [Host(1), Host(2), Host(3), LEARNER];
const LEARNER: Host = Host(4);
const FLAGS: usize = 100;
/// Clients of each node.
const CLIENTS: usize = 20;
/// Clients come one after the other over this time, so that each is at another point between two heartbeats.
const ARRIVALS: Duration = Duration::from_secs(2);
/// Members ask each other once a second who is connected, and do not say when they have.
const ROLL_CALLS: Duration = Duration::from_secs(2);
/// The time for connected clients to acknowledge a change.
const ACKNOWLEDGEMENTS: Duration = Duration::from_millis(500);

/// Who is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CutOff {
    /// All clients, from all nodes
    Clients,
    /// A follower with its clients, from the other nodes
    Follower,
    /// The leader with its clients
    Leader,
    /// A learner with its clients
    Learner,
}

/// Milliseconds from the end of a partition, for one client that was in it.
struct Healed {
    applied: f64,
    fresh: f64,
}

pub(crate) async fn run(settings: &Partition) -> Result<String> {
    lan::build(&NODES)?;
    let directory = tempfile::Builder::new().prefix("pennon-test-").tempdir()?;
    let _nodes = start(directory.path()).await?;
    let environment = json!({"staleness_bound_ms": settings.bound_ms});
    write_flags(&operator(NODES[0]), &environment, FLAGS).await?;
    let (mut rows, mut number) = (Vec::new(), 0);
    for who in &settings.cut_off {
        let (name, mut all) = (format!("{who:?}").to_lowercase(), Vec::new());
        for lasts in &settings.lasts_ms {
            number += 1;
            let healed = partition(*who, Duration::from_millis(*lasts), number).await?;
            let [applied, fresh] = quantiles(&healed).map(|times| times.max);
            say(format!(
                "{name}, {lasts} ms: applied after {applied:.0} ms, FRESH after {fresh:.0}"
            ));
            all.extend(healed);
        }
        rows.push((name, quantiles(&all)));
    }
    Ok(report(
        settings,
        &machine::environment(directory.path()),
        &rows,
    ))
}

fn operator(node: Host) -> String {
    format!("{}:7400", node.operator_address())
}

async fn start(directory: &Path) -> Result<Vec<Process>> {
    let peer = |node: &Host| format!("{}:7500", node.address());
    let voters = NODES.iter().filter(|node| **node != LEARNER);
    let join = voters.map(peer).collect::<Vec<_>>().join(",");
    let mut nodes = Vec::new();
    for node in NODES {
        let (name, address, peer) = (node.name(), node.address(), peer(&node));
        let role = if node == LEARNER {
            "--learner"
        } else {
            "--expect 3"
        };
        let line = format!(
            "serve --name {name} {role} --insecure --listen 0.0.0.0:7400 --advertise {address}:7400 \
             --peer-listen {peer} --join {join} --data"
        );
        let data = directory.join(name);
        let mut arguments: Vec<String> = line.split(' ').map(String::from).collect();
        arguments.push(data.to_string_lossy().into_owned());
        let mut process = node.process(&binary::pennon()?, arguments, &data.with_extension("log"));
        process.start()?;
        nodes.push(process);
    }
    for (node, process) in NODES.into_iter().zip(&nodes) {
        let ready = ask(&Call::get("/readyz"), node).await;
        ready.map_err(|why| Failure::during(why, process.output()))?;
    }
    Ok(nodes)
}

async fn ask(call: &Call, node: Host) -> Result<Value> {
    let answer = answered(call, &operator(node), StatusCode::OK, ANSWER_MAX).await?;
    Ok(answer.json())
}

/// A node that has this role.
async fn with_role(role: &str) -> Result<Host> {
    let look = || async move {
        let cluster = ask(&Call::get("/v1/cluster"), NODES[0]).await;
        let cluster = cluster.map_err(|why| why.to_string())?;
        let mut members = cluster["members"].as_array().into_iter().flatten();
        let member = members.find(|member| member["role"] == role);
        let is_it = |node: &Host| member.is_some_and(|member| member["name"] == node.name());
        NODES
            .into_iter()
            .find(is_it)
            .ok_or_else(|| cluster.to_string())
    };
    until(role, ANSWER_MAX, look).await
}

/// Connects the clients of the partition with this number; returns those that will be in it, and the others.
async fn connect(alone: Host, number: usize) -> Result<[Vec<(String, Client)>; 2]> {
    let mut groups: Vec<&[Host]> = NODES.chunks(1).collect();
    groups.extend((alone == Host::HERE).then_some(&NODES[..]));
    let (mut inside, mut outside) = (Vec::new(), Vec::new());
    for n in 0..CLIENTS {
        for (group, nodes) in groups.iter().enumerate() {
            let id = format!("{number}-{group}-{n}");
            let urls = nodes
                .iter()
                .map(|node| format!("http://{}:7400", node.address()));
            let builder = Client::builder(urls)
                .environment(ENVIRONMENT)
                .client_id(&id);
            let client = builder.connect().await.map_err(Failure::new)?;
            match alone == Host::HERE || **nodes == [alone] {
                true => inside.push((id, client)),
                false => outside.push((id, client)),
            }
        }
        tokio::time::sleep(ARRIVALS / CLIENTS as u32).await;
    }
    tokio::time::sleep(ROLL_CALLS).await;
    Ok([inside, outside])
}

/// One partition; it lasts until the kill switch has its receipt, if that takes longer.
async fn partition(who: CutOff, lasts: Duration, number: usize) -> Result<Vec<Healed>> {
    let alone = match who {
        CutOff::Clients => Host::HERE,
        CutOff::Follower => with_role("follower").await?,
        CutOff::Leader => with_role("leader").await?,
        CutOff::Learner => LEARNER,
    };
    let [inside, _outside] = connect(alone, number).await?;
    let others = NODES.into_iter().filter(|node| *node != alone);
    let links: Vec<(Host, Host)> = others.map(|node| (node, alone)).collect();
    lan::cut(&links, true)?;
    let end = tokio::time::Instant::now() + lasts;
    let by = links[0].0;
    let version = switch(by, number).await?;
    let cut_off: BTreeSet<String> = inside.iter().map(|(id, _)| id.clone()).collect();
    check_receipt(by, version, number, &cut_off).await?;
    tokio::time::sleep_until(end).await;
    let (mended, mut healing) = (Instant::now(), JoinSet::new());
    for (id, client) in inside {
        if client.version() >= Some(version) {
            return Err(Failure::new(format!("{id} was not cut off")));
        }
        healing.spawn(heal(client, version, mended));
    }
    lan::cut(&links, false)?;
    healing.join_all().await.into_iter().collect()
}

/// Flips the flag.
async fn switch(by: Host, number: usize) -> Result<Version> {
    let call = Call::new(Method::POST, switch_path(number % 2 == 1));
    let written = ask(&call.request_id(&number.to_string()), by).await?;
    serde_json::from_value(written["version"].clone()).map_err(Failure::new)
}

/// Every receipt must name all clients that are cut off. An early one may also name others, whose acknowledgements are on their way.
async fn check_receipt(
    by: Host,
    version: Version,
    number: usize,
    cut_off: &BTreeSet<String>,
) -> Result<()> {
    let mut named = laggards(by, version, number).await?;
    if named != *cut_off && named.is_superset(cut_off) {
        tokio::time::sleep(ACKNOWLEDGEMENTS).await;
        named = laggards(by, version, number).await?;
    }
    if named != *cut_off {
        let wrong: Vec<_> = named.symmetric_difference(cut_off).collect();
        return Err(Failure::new(format!(
            "the receipt is wrong about {wrong:?}"
        )));
    }
    Ok(())
}

/// The clients of this partition that the version's receipt names.
async fn laggards(by: Host, version: Version, number: usize) -> Result<BTreeSet<String>> {
    let path = format!("/v1/environments/{ENVIRONMENT}/receipts?version={version}");
    let receipt = ask(&Call::get(path), by).await?;
    let laggards = receipt["laggards"].as_array().into_iter().flatten();
    let ids = laggards.filter_map(|laggard| laggard["id"].as_str());
    // Those of the partition before have left, and are rightly named until their state is stale.
    let ours = ids.filter(|id| id.starts_with(&format!("{number}-")));
    Ok(ours.map(String::from).collect())
}

async fn heal(client: Client, version: Version, mended: Instant) -> Result<Healed> {
    client
        .wait_for(version, ANSWER_MAX)
        .await
        .map_err(Failure::new)?;
    let applied = ms(mended.elapsed());
    let look = async || match client.status() {
        status if status.is_fresh() => Ok(ms(mended.elapsed())),
        status => Err(format!("{status:?}")),
    };
    let fresh = until("FRESH", ANSWER_MAX, look).await?;
    Ok(Healed { applied, fresh })
}

fn quantiles(all: &[Healed]) -> [Quantiles; 2] {
    let of = |time: fn(&Healed) -> f64| Quantiles::of(all.iter().map(time));
    [of(|one| one.applied), of(|one| one.fresh)]
}

fn report(settings: &Partition, machine: &Value, rows: &[(String, [Quantiles; 2])]) -> String {
    let (bound_ms, lasts_ms) = (settings.bound_ms, &settings.lasts_ms);
    let mut all = json!({"bench": "partition", "environment": machine, "bound_ms": bound_ms, "lasts_ms": lasts_ms});
    let mut table = format!(
        "partitions of {lasts_ms:?} ms, staleness bound {bound_ms} ms; {} cores ({})\n\
         every receipt named exactly the clients that were cut off\n\
         from the end of a partition until such a client has applied the change, and calls it FRESH, ms\n\n\
         cut off   applied p50     max   FRESH p50     max",
        word(machine, "cores"),
        word(machine, "cpu"),
    );
    for (name, [applied, fresh]) in rows {
        all["cut_off"][name] = json!({"applied": applied.json(), "fresh": fresh.json()});
        table += &format!(
            "\n{name:<9} {:>11.0} {:>7.0} {:>11.0} {:>7.0}",
            applied.p50, applied.max, fresh.p50, fresh.max
        );
    }
    if settings.json {
        all.to_string()
    } else {
        table
    }
}
