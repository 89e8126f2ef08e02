//! Upgrades a cluster of an older release node by node while clients read and write: `scripts/upgrade`.
//!
//! A node is asked to stop and is started with the newer binary on what it left; the next one's turn is
//! when it is ready and clients went on for a while. What must hold: the newer release starts on that
//! data and talks with the older one; what was acknowledged is there (I9) and everything is linearizable
//! throughout (I1, I2); the feature level of the cluster does not change before the last node is upgraded, and
//! is then that of the newer release, which may be the same; at the end all nodes have one digest (I4), and every approval and event as it was written.
//!
//! Rollouts take steps under the older release, wait under a newer leader until the level has risen, and finish afterwards.
//! Their guards roll back harm before and after that. No restart and no new feature level
//! may change a subject's variant. The older CLI edits flags through nodes of both releases, because operators upgrade it last.
//!
//! With `--held-at`, the cluster starts below the newer release's floor. Its level must rise when an upgraded node first leads,
//! although the other nodes hold it, and the older release must run again afterwards.
//!
//! With `--relay-client`, a relay of the older release delivers every change meanwhile, and is upgraded last.
//!
//! With `--faults`, nodes are killed and the leader is frozen whenever the releases are mixed.
//!
//! Left out: faults of the network and the disks, and so many writes that there are snapshots.

mod approvals;
mod assignments;
mod events;
mod faults;
mod harm;
mod held;
mod old_clients;
mod policies;
mod relay;
mod rollout;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use jepsen_like_tests::checkers::judge::{Demand, Judgement, judge};
use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::history::{Header, Operation, Recorder};
use jepsen_like_tests::http1::{Call, Dial};
use jepsen_like_tests::tool::{number, seconds};
use jepsen_like_tests::workloads::registers::{self, Plan};
use jepsen_like_tests::{Failure, Result, binary, tool, until};
use serde_json::{Value, json};

use approvals::Approvals;
use events::Events;
use harm::Harmful;
use old_clients::OldClients;
use policies::Policies;
use relay::Relay;
use rollout::Rollout;

const NODES: usize = 3;
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// How long a node may take to stop, the cluster to find a leader, and the level to rise.
const STEP_MAX: Duration = Duration::from_secs(60);
/// Writes that must be acknowledged in each step.
const WRITES_MIN: usize = 20;

/// Upgrades three nodes of an older release one after the other while clients read and write
#[derive(Clone, Debug, Parser)]
#[command(
    name = "scripts/upgrade",
    bin_name = "scripts/upgrade",
    after_help = "Exits with 0 when everything held, 1 when it did not, 2 when that cannot be said."
)]
struct Settings {
    /// The `pennon` of the older release
    old: PathBuf,
    /// That of the newer one [default: that of this workspace]
    new: Option<PathBuf>,
    /// How long clients work before, between and after the steps
    #[arg(long, value_name = "N", default_value = "5", value_parser = seconds(1..=3_600))]
    seconds: Duration,
    /// Clients
    #[arg(long, value_name = "N", default_value = "8", value_parser = number::<u32>(1..=1_000))]
    clients: u32,
    /// A compat/released_client program of the older release; it streams and polls throughout. May be repeated
    #[arg(long, value_name = "PROGRAM")]
    old_client: Vec<PathBuf>,
    /// The same, behind a relay that is upgraded after the nodes
    #[arg(long, value_name = "PROGRAM")]
    relay_client: Vec<PathBuf>,
    /// First upgrade and return, holding the feature level if it would rise
    #[arg(long)]
    take_back: bool,
    /// The older nodes hold this feature level, which is below their own. The first upgraded leader must raise it
    #[arg(long, value_name = "LEVEL", requires = "take_back")]
    held_at: Option<u64>,
    /// Kill nodes and freeze the leader whenever the releases are mixed
    #[arg(long)]
    faults: bool,
}

/// How far the upgrade has come.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    OlderLeads,
    /// At the older level, where it takes no step of a rollout.
    NewerLeads,
    Raised,
}

fn main() -> ExitCode {
    tool::judge(run)
}

async fn run(settings: Settings) -> Result<Judgement> {
    let new = match &settings.new {
        Some(new) => new.clone(),
        None => binary::pennon()?,
    };
    let mut options = Options {
        binary: Some(settings.old.clone()),
        ..Options::default()
    };
    if let Some(level) = settings.held_at {
        options.arguments = vec![held::HOLD_OPTION.into(), level.to_string()];
    }
    let mut cluster = Cluster::start(NODES, options).await?;
    let mut old = OldClients::start(&cluster, &settings.old_client).await?;
    let mut relay = None;
    if !settings.relay_client.is_empty() {
        let started = Relay::start(&cluster, &settings.old).await?;
        old.connect(&cluster, &started.url(), &settings.relay_client)
            .await?;
        relay = Some(started);
    }
    let recorder = Recorder::default();
    let plan = plan(&cluster, settings.clients);
    let clients = registers::start(&plan, &recorder);
    let upgraded = upgrade(
        &mut cluster,
        relay.as_mut(),
        &new,
        &recorder,
        &old,
        &settings,
    )
    .await;
    clients.stop().await?;
    let agreed = match upgraded {
        Ok(()) => cluster.converged(STEP_MAX).await, // I4
        Err(why) => Err(why),
    };
    let (version, digest) = match agreed {
        Ok(agreed) => agreed,
        Err(why) => {
            cluster.keep_data();
            tool::print(format!("BROKEN: {why}\nverdict: {}", Judgement::Invalid))?;
            return Ok(Judgement::Invalid);
        }
    };
    tool::print(format!("digest {digest} at version {version}"))?;
    registers::read_all(&plan, &recorder).await?;
    let pause = longest_pause(&recorder.operations());
    tool::print(format!("longest time without a write: {pause:?}"))?;
    let demand = Demand {
        writes_min: WRITES_MIN * NODES,
        reads_min: WRITES_MIN,
        conflicts_min: 1,
        finals_min: plan.lasting.len() + plan.passing.len(),
        ..Demand::default()
    };
    let nodes = (1..=NODES).map(|at| format!("n{at}")).collect();
    let report = judge(&recorder.history(Header::new(plan.seed, nodes, demand)));
    tool::print(&report)?;
    if report.overall != Judgement::Valid {
        cluster.keep_data();
    }
    tool::print(format!("verdict: {}", report.overall))?;
    Ok(report.overall)
}

fn plan(cluster: &Cluster, clients: u32) -> Plan {
    let names = |what: &str, count: usize| {
        let names = (0..count).map(|at| Arc::from(format!("{what}-{at}")));
        names.collect()
    };
    Plan {
        addresses: cluster.addresses(),
        own: Vec::new(),
        lasting: names("lasting", 4),
        passing: names("passing", 2),
        clients,
        retries_max: 5,
        pause: Duration::from_millis(10),
        seed: 1,
        dial: Dial::default(),
    }
}

/// Upgrades the nodes, then the relay; fails when something that must hold does not.
async fn upgrade(
    cluster: &mut Cluster,
    mut relay: Option<&mut Relay>,
    new: &Path,
    recorder: &Recorder,
    old: &OldClients,
    settings: &Settings,
) -> Result<()> {
    let between = settings.seconds;
    let old_level = supported_level(&settings.old)?;
    let last_level = supported_level(new)?;
    await_level(cluster, settings.held_at.unwrap_or(old_level)).await?;
    work(recorder, between).await?;
    let before = level(cluster, 0).await?;
    // A subject without a key gets the first variant of the split.
    let assignments = format!("off {}", old.follow(cluster, 0, "").await?);
    let rollout = Rollout::start(cluster).await?;
    let mut policies = Policies::start(cluster, &settings.old).await?;
    let before_raise = Harmful::start(cluster, "before-raise").await?;
    let after_raise = Harmful::start(cluster, "after-raise").await?;
    let mut approvals = Approvals::start(cluster).await?;
    let mut events = Events::start(cluster).await?;
    approvals.write_through_all(cluster).await?;
    events.write_through_all(cluster).await?;
    tool::print(format!("three nodes of the older release, {before}"))?;
    if settings.take_back {
        let work = held::Workloads {
            clients: old,
            assignments: &assignments,
            rollout: &rollout,
            policies: &mut policies,
            approvals: &mut approvals,
            events: &mut events,
        };
        held::there_and_back(cluster, relay.as_deref_mut(), settings, new, work).await?;
    }
    for at in 0..NODES {
        let began = Instant::now();
        cluster.process(at).terminate()?;
        cluster.process(at).ended(STEP_MAX).await?;
        // The upgraded node must catch up on these.
        approvals.write(cluster, (at + 1) % NODES).await?;
        events.write(cluster, (at + 1) % NODES).await?;
        cluster.process(at).run_with(new);
        cluster.restart(at).await?;
        let away = began.elapsed();
        let last = at + 1 == NODES;
        if !last {
            if settings.faults {
                faults::inject(cluster).await?;
            }
            // First the upgraded node leads two older ones, then the last older node leads two upgraded ones.
            make_leader(cluster, if at == 0 { 0 } else { NODES - 1 }).await?;
            work(recorder, between).await?;
        } else {
            await_level(cluster, last_level).await?;
        }
        let stage = [Stage::NewerLeads, Stage::OlderLeads, Stage::Raised][at];
        let now = level(cluster, at).await?;
        tool::print(format!("n{} was away for {away:?}, then {now}", at + 1))?;
        old.kill_switch(cluster, at).await?;
        old.follow(cluster, at, &assignments).await?;
        policies.check_unchanged(cluster, at).await?;
        rollout.advance(cluster, at, stage).await?;
        policies.edit_and_advance(cluster, at, stage).await?;
        match stage {
            Stage::NewerLeads => before_raise.roll_back(cluster, at).await?,
            Stage::OlderLeads => {}
            Stage::Raised => after_raise.roll_back(cluster, at).await?,
        }
        approvals.write_through_all(cluster).await?;
        events.write_through_all(cluster).await?;
        approvals.check(cluster).await?;
        events.check(cluster).await?;
        if !last && now.cluster != old_level {
            return Err(Failure::new("the feature level rose before the last node"));
        }
    }
    let at = NODES - 1;
    tool::print(format!(
        "all nodes are upgraded, at feature level {last_level}"
    ))?;
    policies.check_unchanged(cluster, at).await?;
    rollout.finish(cluster, at).await?;
    policies.finish(cluster, at, new).await?;
    old.follow(cluster, at, &assignments).await?;
    old.kill_switch(cluster, at).await?;
    if let Some(relay) = relay {
        relay.upgrade(cluster, new).await?;
        old.follow(cluster, at, &assignments).await?;
        old.kill_switch(cluster, at).await?;
    }
    approvals.write_through_all(cluster).await?;
    events.write_through_all(cluster).await?;
    work(recorder, between).await?;
    approvals.check(cluster).await?;
    events.check(cluster).await
}

async fn make_leader(cluster: &Cluster, at: usize) -> Result<()> {
    let name = format!("n{}", at + 1);
    let transfer = format!("/v1/cluster:transfer-leader?to={name}");
    let leads = async || {
        let status = send(cluster, at, Call::get("/v1/cluster")).await;
        let status = status.map_err(|why| why.to_string())?;
        let mut members = status["members"].as_array().into_iter().flatten();
        if members.any(|one| one["name"] == *name && one["role"] == "leader") {
            return Ok(());
        }
        let response = send(cluster, at, Call::post(&transfer, &json!({}))).await;
        Err(format!("{response:?}"))
    };
    until("the chosen leader", STEP_MAX, leads).await?;
    tool::print(format!("{name} leads"))
}

/// The feature level that a binary prints with `--version`.
fn supported_level(binary: &Path) -> Result<u64> {
    let output = Command::new(binary).arg("--version").output()?;
    let version = String::from_utf8_lossy(&output.stdout);
    let level = version
        .split_once("feature level ")
        .and_then(|(_, rest)| rest.trim_end().strip_suffix(')')?.parse().ok());
    level.ok_or_else(|| Failure::during("no feature level in --version", version))
}

/// Waits until every node reports that the cluster is at this feature level.
async fn await_level(cluster: &Cluster, expected: u64) -> Result<()> {
    for at in 0..NODES {
        let what = format!("feature level {expected} on n{}", at + 1);
        until(&what, STEP_MAX, async || match level(cluster, at).await {
            Ok(now) if now.cluster == expected => Ok(()),
            Ok(now) => Err(now.to_string()),
            Err(why) => Err(why.to_string()),
        })
        .await?;
    }
    Ok(())
}

/// Waits until every node lists exactly the expected items, in any order. Items may have more fields.
async fn await_items(cluster: &Cluster, path: &str, expected: &[Value]) -> Result<()> {
    for at in 0..NODES {
        until(&format!("{path} on n{}", at + 1), STEP_MAX, async || {
            let items = read_items(cluster, at, path).await;
            let items = items.map_err(|why| why.to_string())?;
            let shown = json!(items);
            let is_listed = |one: &Value| items.iter().any(|item| has_fields(item, one));
            if let Some(missing) = expected.iter().find(|one| !is_listed(one)) {
                return Err(format!("{missing} is missing from {shown}"));
            }
            if items.len() != expected.len() {
                return Err(format!("expected {} items in {shown}", expected.len()));
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn read_items(cluster: &Cluster, at: usize, path: &str) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    let mut page_path = path.to_owned();
    loop {
        let page = send(cluster, at, Call::get(&page_path)).await?;
        let Some(listed) = page["items"].as_array() else {
            return Err(Failure::during("no items", page));
        };
        items.extend_from_slice(listed);
        // A page of the audit log covers 10,000 changes, and the load makes more on a fast machine.
        match page["next"].as_str() {
            Some(next) if path.starts_with("/v1/audit?") => {
                page_path = format!("{path}&before={next}")
            }
            _ => return Ok(items),
        }
    }
}

fn has_fields(item: &Value, fields: &Value) -> bool {
    let fields = fields.as_object();
    fields.is_some_and(|fields| fields.iter().all(|(name, value)| item[name] == *value))
}

/// Sends a request to one node, and returns the body of a successful response.
///
/// A restart can cause an election, so it retries 503 and 504 with the same idempotency key.
async fn send(cluster: &Cluster, at: usize, call: Call) -> Result<Value> {
    static SENT: AtomicU64 = AtomicU64::new(0);
    let number = SENT.fetch_add(1, Ordering::Relaxed);
    let call = call.request_id(&format!("upgrade-{number}"));
    let answer = until("a definite response", 2 * STEP_MAX, async || {
        match call.to(cluster.address(at), STEP_MAX).await {
            Ok(answer) if matches!(answer.status.as_u16(), 503 | 504) => Err(answer.shown()),
            other => other.map_err(|why| why.to_string()),
        }
    })
    .await?;
    match answer.status.is_success() {
        true => Ok(answer.json()),
        false => Err(Failure::new(answer.shown())),
    }
}

/// Creates an environment with a boolean flag.
async fn create_flag(cluster: &Cluster, environment: &str, flag: &str) -> Result<()> {
    let variants = json!({"on": true, "off": false});
    let definition = json!({"type": "boolean", "variants": variants, "off_variant": "off"});
    let writes = json!([
        {"op": "put", "kind": "environment", "key": environment, "value": {}},
        {"op": "put", "kind": "flag", "key": flag, "value": definition},
    ]);
    send(cluster, 0, Call::post("/v1/changes", &writes)).await?;
    Ok(())
}

/// Lets clients work, and waits until they were heard.
async fn work(recorder: &Recorder, how_long: Duration) -> Result<()> {
    let before = recorder.count(Operation::is_acknowledged);
    tokio::time::sleep(how_long).await;
    let enough = || async {
        let more = recorder.count(Operation::is_acknowledged) - before;
        (more >= WRITES_MIN)
            .then_some(())
            .ok_or_else(|| format!("{more} writes"))
    };
    until("enough writes", STEP_MAX, enough).await
}

/// The feature levels that one node reports.
#[derive(Clone, Copy)]
struct Level {
    cluster: u64,
    /// The highest that the node allows.
    node: u64,
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { cluster, node } = self;
        write!(f, "feature level {cluster}, the node allows {node}")
    }
}

async fn level(cluster: &Cluster, at: usize) -> Result<Level> {
    let answer = Call::get("/v1/cluster")
        .to(cluster.address(at), ANSWER_MAX)
        .await;
    let status = answer.map_err(Failure::new)?.json();
    let mut members = status["members"].as_array().into_iter().flatten();
    let name = format!("n{}", at + 1);
    let own = members.find(|member| member["name"] == *name);
    let node_level = own.and_then(|member| member["feature_level"].as_u64());
    match (status["feature_level"].as_u64(), node_level) {
        (Some(cluster), Some(node)) => Ok(Level { cluster, node }),
        _ => Err(Failure::during("no feature level in the status", status)),
    }
}

/// Between two acknowledged writes.
fn longest_pause(operations: &[Operation]) -> Duration {
    let acknowledged = operations.iter().filter(|one| one.is_acknowledged());
    let mut times: Vec<u64> = acknowledged.map(|one| one.completed).collect();
    times.sort_unstable();
    let pauses = times.windows(2).map(|two| two[1] - two[0]);
    Duration::from_nanos(pauses.max().unwrap_or(0))
}
