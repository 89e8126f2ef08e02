//! One run, from the seed to the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pennon_client::admin::NewToken;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::clients::{Clients, Numbers, Tokens};
use super::finish;
use super::fleet::{Fleet, Layout, keep_binary, names};
use super::relay::Relay;
use super::restore::restore;
use super::rounds;
use super::screen::Screen;
use super::settings::{Parameters, Settings};
use crate::checkers::judge::Demand;
use crate::failure::{Failure, Result};
use crate::history::{Header, Phase, Recorder};
use crate::http1::Call;
use crate::mounts::SmallDisk;
use crate::nemesis::{Arena, Family, Kind, Planned, Tally, demanded, tokens};
use crate::shim::Library;
use crate::workloads::access::ELSEWHERE;
use crate::workloads::backups;
use crate::{binary, say, until};

pub use super::fleet::ENVIRONMENT;

/// Nodes that may join beside those that form the cluster.
const SPARES: usize = 1;
/// Room for a long run's log, snapshots and history.
const DISK_MIB: u64 = 512;
/// Below that a node takes no changes.
const MIN_FREE: &str = "24MiB";
/// Changes of an object that its history keeps: as many as can be.
const HISTORY_MAX: u64 = 10_000;
/// Longest wait until a new cluster takes requests.
const FORMED_MAX: Duration = Duration::from_secs(60);
/// How long clients go on after everything was mended.
const CALM: Duration = Duration::from_secs(3);
const SHOW_EVERY: Duration = Duration::from_millis(250);

/// What came of a run, beside its history.
#[derive(Debug)]
pub struct Ran {
    /// Where history, logs and data are.
    pub directory: PathBuf,
    /// How many nodes formed the cluster.
    pub nodes: usize,
    /// Promises that were broken and that no history shows: nodes that ended, panicked, or did not
    /// come back.
    pub broken: Vec<String>,
    /// What came of the faults.
    pub tally: Tally,
    /// How long it took until all nodes were back.
    pub back: Option<Duration>,
    /// What to say beside that.
    pub notes: Vec<String>,
}

/// Does everything but judging.
///
/// # Errors
/// When the harness could not do its part; then there is no verdict.
pub async fn run(settings: &Settings, directory: &Path) -> Result<Ran> {
    run_with(settings, directory, false).await
}

/// As [`run`]. With `autopilot`, a node that loses its directory is only started again, and no operator changes members.
///
/// # Errors
/// As [`run`].
pub async fn run_with(settings: &Settings, directory: &Path, autopilot: bool) -> Result<Ran> {
    let mut parameters = Parameters::new(settings);
    // Before the nodes, so that these end first.
    let disks = small_disks(directory, &parameters)?;
    if disks.is_empty() {
        parameters.kinds.retain(|kind| *kind != Kind::DiskFull);
    }
    let library = library(directory, &parameters)?;
    parameters
        .kinds
        .retain(|kind| !autopilot || *kind != Kind::AddRemove);
    let planned = rounds::schedule(settings.seed, settings.seconds, &parameters.kinds);
    let binary = keep_binary(&binary::pennon()?, directory)?;
    let mut header = Header::new(
        settings.seed,
        names(parameters.nodes, SPARES),
        demand(settings, &parameters, &planned),
    );
    header.parameters = parameters.shown(settings);
    header.release = release(&binary)?;
    show_parameters(settings.seed, &header);
    let recorder = Recorder::default().to_file(&directory.join("history.jsonl"), &header)?;
    let (token, file) = admin_token(directory)?;
    let arguments = ["--min-free", MIN_FREE, "--admin-token-file", &file];
    let mut arguments: Vec<String> = arguments.map(str::to_owned).into();
    arguments.extend(autopilot.then(|| "--autopilot".to_owned()));
    if parameters.encrypted {
        arguments.extend(certificates(directory)?);
    }
    let layout = Layout {
        binary,
        directory: directory.to_owned(),
        size: parameters.nodes,
        spares: SPARES,
        clients: Numbers::new(parameters.writers).count(),
        snapshot_every: parameters.snapshot_every,
        arguments,
        token: Some(token),
        seed: settings.seed,
        library,
        power: powered(&parameters, &disks),
    };
    let fleet = Arc::new(Fleet::new(layout, recorder).await?);
    let mut watchers = JoinSet::new();
    for at in 0..fleet.members().len() {
        let fleet = Arc::clone(&fleet);
        watchers.spawn(async move { fleet.watch(at).await });
    }
    let arena = Arena::new(Arc::clone(&fleet), settings.seed, disks);
    let ran = work(settings, &parameters, planned, &header.demand, &arena).await;
    watchers.shutdown().await;
    arena.close()?;
    let ran = ran?;
    fleet.recorder().close()?;
    Ok(Ran {
        directory: directory.to_owned(),
        ..ran
    })
}

/// Makes the admin token of the nodes: clients need tokens of their own.
fn admin_token(directory: &Path) -> Result<(String, String)> {
    let token = NewToken::admin().text().to_owned();
    let file = directory.join("operator.token");
    std::fs::write(&file, &token)?;
    Ok((token, file.to_string_lossy().into_owned()))
}

/// The PEM files of a CA and a node. They are valid for centuries, unlike those of `pennon tls create`:
/// clock faults jump by ten years, and a node refuses to start outside its certificate's validity.
fn lasting_certificates() -> Result<[(&'static str, String); 3], rcgen::Error> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "chaos CA");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let key = KeyPair::generate()?;
    let node = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?;
    Ok([
        ("ca.pem", ca.pem()),
        ("node.pem", node.pem()),
        ("node.key", key.serialize_pem()),
    ])
}

/// Writes certificates for all nodes; returns the options that use them.
fn certificates(directory: &Path) -> Result<Vec<String>> {
    let directory = directory.join("tls");
    std::fs::create_dir_all(&directory)?;
    for (file, pem) in lasting_certificates().map_err(Failure::new)? {
        std::fs::write(directory.join(file), pem)?;
    }
    let options = [
        ("--peer-cert", "node.pem"),
        ("--peer-key", "node.key"),
        ("--peer-ca", "ca.pem"),
    ];
    let options = options.map(|(option, file)| {
        let file = directory.join(file).to_string_lossy().into_owned();
        [option.to_owned(), file]
    });
    Ok(options.into_iter().flatten().collect())
}

/// Finds the preload library if a fault needs it.
fn library(directory: &Path, parameters: &Parameters) -> Result<Option<Library>> {
    let is_needed = parameters.kinds.iter().any(|kind| kind.needs_library());
    is_needed.then(|| Library::find(directory)).transpose()
}

/// Nodes that can lose power. What a small disk loses cannot be kept beside it.
fn powered(parameters: &Parameters, disks: &BTreeMap<usize, SmallDisk>) -> BTreeSet<usize> {
    let cut = |kind: &Kind| kind.family() == Family::Power;
    match parameters.kinds.iter().any(cut) {
        true => (0..parameters.nodes + SPARES)
            .filter(|at| !disks.contains_key(at))
            .collect(),
        false => BTreeSet::new(),
    }
}

fn show_parameters(seed: u64, header: &Header) {
    say(format!("seed {seed}, {}", header.release));
    for (name, value) in &header.parameters {
        match value.as_array() {
            Some(all) => {
                let all: Vec<String> = all.iter().map(shown).collect();
                let separator = if name == "left_out" { "\n    " } else { ", " };
                let begin = if name == "left_out" { separator } else { " " };
                say(format!("  {name}:{begin}{}", all.join(separator)));
            }
            None => say(format!("  {name}: {}", shown(value))),
        }
    }
}

fn shown(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Gives a minority of the nodes a small disk each, if one is to be filled; none where nothing can be
/// mounted.
fn small_disks(directory: &Path, parameters: &Parameters) -> Result<BTreeMap<usize, SmallDisk>> {
    let mut disks = BTreeMap::new();
    if !parameters.kinds.contains(&Kind::DiskFull) {
        return Ok(disks);
    }
    let names = names(parameters.nodes, 0);
    for (at, name) in names.iter().enumerate().take((parameters.nodes - 1) / 2) {
        if let Some(disk) = SmallDisk::mount(directory.join(name), DISK_MIB)? {
            disks.insert(at, disk);
        }
    }
    Ok(disks)
}

/// What the run has to show.
fn demand(settings: &Settings, parameters: &Parameters, planned: &[Planned]) -> Demand {
    let seconds = settings.seconds.as_secs() as usize;
    let does = |name: &str| settings.workloads.iter().any(|one| one == name);
    let if_does = |name: &str, count: usize| if does(name) { count } else { 0 };
    let changes = does("pairs") || does("streams") || does("evaluations");
    let if_changes = |count: usize| if changes { count } else { 0 };
    let registers = (parameters.lasting + parameters.passing) as usize;
    Demand {
        writes_min: if_does("registers", 5 * seconds),
        reads_min: if_does("registers", 5 * seconds),
        conflicts_min: if_does("registers", seconds),
        change_sets_min: if_changes(seconds),
        // They are read for a quarter of the time (`workloads/pairs.rs`).
        read_sets_min: if_changes(seconds / 2),
        recomputed_min: if_changes(3),
        stream_items_min: if_does("streams", 10 * seconds),
        resumes_min: if_does("streams", seconds / 5),
        rises_min: if_does("evaluations", seconds),
        fresh_min: if_does("evaluations", 10 * seconds),
        receipts_min: match does("evaluations") {
            true => seconds / 5,
            false => 0,
        },
        shared_evaluations_min: if_does("evaluations", seconds),
        bound_ms: parameters.bound.as_millis() as u64,
        liveness: true,
        finals_min: if_does("registers", registers),
        exposures_min: if_does("exposures", 5 * seconds),
        exposures_again_min: if_does("exposures", seconds / 5),
        refused_min: if_does("access", seconds),
        revoked_min: usize::from(parameters.kinds.contains(&Kind::Revoke)),
        faults: demanded(planned)
            .into_iter()
            .chain(lasting(parameters).map(|kind| kind.name().to_owned()))
            .collect(),
        ..Demand::default()
    }
}

fn release(binary: &Path) -> Result<String> {
    let output = std::process::Command::new(binary)
        .arg("--version")
        .output()?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

async fn work(
    settings: &Settings,
    parameters: &Parameters,
    planned: Vec<Planned>,
    demand: &Demand,
    arena: &Arc<Arena>,
) -> Result<Ran> {
    let fleet = arena.fleet();
    let tokens = form(fleet, parameters).await?;
    let relay = Relay::new(fleet).await?;
    finish::phase(fleet, Phase::Working);
    let mut clients = Clients::start(settings, parameters, fleet, tokens, relay)?;
    let mut begin = Instant::now();
    let mut broken = Vec::new();
    if let Err(why) = run_lasting(parameters, planned.len() as u64 + 1, arena).await {
        broken.push(why.to_string());
    }
    // A schedule needs all its time. Without one, the time of the lasting faults counts.
    if !planned.is_empty() {
        begin = Instant::now();
    }
    let acting = tokio::spawn(Arc::clone(arena).run(planned));
    let mut notes = await_coverage(begin, settings.seconds, demand, arena).await;
    arena.stop();
    acting.await.map_err(Failure::new)??;

    finish::mend(fleet)?;
    let back = match finish::converge(fleet).await {
        Ok(back) => Some(back),
        Err(why) => {
            broken.push(why.to_string());
            None
        }
    };
    tokio::time::sleep(CALM).await;
    clients.stop().await?;
    finish::phase(fleet, Phase::Stopped);
    if back.is_some() {
        match finish::agree(fleet).await {
            Ok((version, digest)) => notes.push(format!(
                "all nodes have digest {digest} at version {version}"
            )),
            Err(why) => broken.push(why.to_string()),
        }
        if let Err(why) = clients.read_end(fleet).await {
            broken.push(format!("what is there at the end cannot be read: {why}"));
        }
        match clients.quiet_phase(fleet).await {
            Ok(end) => notes.push(end),
            Err(why) => broken.push(format!("the quiet phase: {why}")),
        }
        let backup = backups::last(&fleet.layout().directory);
        if backup.exists() {
            match restore(fleet, &backup).await {
                Ok(restored) => notes.push(restored),
                Err(why) => broken.push(format!("a restore at the end: {why}")),
            }
        }
    }
    broken.extend(finish::said_by_nodes(fleet));
    if settings.worst_day && back.is_some() {
        broken.extend(super::worst_day::run(fleet).await?);
    }
    let tally = arena.tally();
    broken.extend(tally.complaints.clone());
    broken.extend(clients.complaints());
    if clients.hostile() > 0 {
        notes.push(format!("{} hostile messages were sent", clients.hostile()));
    }
    Ok(Ran {
        directory: PathBuf::new(),
        nodes: parameters.nodes,
        broken,
        tally,
        back,
        notes,
    })
}

fn lasting(parameters: &Parameters) -> impl Iterator<Item = Kind> {
    let kinds = parameters.kinds.iter().copied();
    kinds.filter(|kind| kind.is_lasting())
}

/// Runs the lasting faults one at a time. All nodes catch up after each, so that the next one finds a sound majority.
async fn run_lasting(parameters: &Parameters, first_number: u64, arena: &Arc<Arena>) -> Result<()> {
    for (number, kind) in (first_number..).zip(lasting(parameters)) {
        tokio::time::sleep(CALM).await;
        say(format!("lasting fault: {}", kind.name()));
        arena.run_lasting(number, kind).await;
        let caught_up = finish::catch_up(arena.fleet()).await;
        caught_up.map_err(|why| Failure::during(format!("after {}", kind.name()), why))?;
    }
    Ok(())
}

/// Starts the nodes that form the cluster and makes what clients work on, and their tokens.
async fn form(fleet: &Fleet, parameters: &Parameters) -> Result<Tokens> {
    for at in 0..fleet.layout().size {
        fleet.start(at)?;
    }
    for at in 0..fleet.layout().size {
        until("a node that is ready", FORMED_MAX, async || {
            match fleet.ask(at, &Call::get("/readyz"), FORMED_MAX).await {
                Ok(_) => Ok(()),
                Err(why) => Err(format!("{why}\n{}", fleet.output(at))),
            }
        })
        .await?;
    }
    let address = fleet.members()[0].api.to_string();
    let bound = parameters.bound.as_millis() as u64;
    for (path, value) in [
        (
            format!("/v1/environments/{ENVIRONMENT}"),
            json!({"staleness_bound_ms": bound}),
        ),
        (format!("/v1/environments/{ELSEWHERE}"), json!({})),
        // So that whole histories can be read at the end.
        (
            "/v1/settings/history".to_owned(),
            json!({"per_object": HISTORY_MAX}),
        ),
    ] {
        let made = Call::put(&path, &value).if_absent().request_id(&path);
        let answer = made.over(&fleet.dial(), &address, FORMED_MAX).await?;
        if !answer.status.is_success() {
            return Err(Failure::during(path, answer.shown()));
        }
    }
    let tokens = Tokens::new();
    // The first one is an admin's; the others wait until all nodes are known to know tokens.
    for token in std::iter::once(&NewToken::admin()).chain(tokens.all()) {
        tokens::create(fleet, token).await?;
    }
    fleet.wallet().fill(tokens.held.clone());
    Ok(tokens)
}

/// Shows the progress until the faults may end. Returns a note for each round that left the run short of coverage.
async fn await_coverage(
    begin: Instant,
    length: Duration,
    demand: &Demand,
    arena: &Arena,
) -> Vec<String> {
    let recorder = arena.fleet().recorder();
    let mut screen = Screen::new(length);
    let mut notes = Vec::new();
    for round in 1..=rounds::ROUNDS_MAX {
        while begin.elapsed() < length * round {
            screen.show(recorder.count(|_| true), &arena.tally());
            tokio::time::sleep(SHOW_EVERY).await;
        }
        let missing = rounds::missing(demand, recorder, &arena.tally());
        if missing.is_empty() {
            break;
        }
        notes.push(format!(
            "after round {round} of at most {}, the run lacked: {}",
            rounds::ROUNDS_MAX,
            missing.join(", ")
        ));
    }
    screen.clear();
    notes
}
