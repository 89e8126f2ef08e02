//! W9 at the end of a run: a backup that was taken under faults is restored while applications are
//! connected and the leader dies.
//!
//! What must hold: the command says that it is done, and then there is exactly what the backup has, at one
//! version beyond all before (I2, I3); what was there instead is in the history; no application goes back, and
//! all move on (I6).
//!
//! It comes after everything was read: a restore writes old values again, which the checkers of registers
//! and pairs would take for values from nowhere.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pennon_client::{Client, Version};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::Instant;

use super::finish;
use super::fleet::{Fleet, LOOK_MAX};
use super::run::ENVIRONMENT;
use crate::failure::{Failure, Result};
use crate::http1::Call;

/// Who is connected meanwhile.
const APPLICATIONS: usize = 3;
/// Longest wait for an application to have a version.
const MOVES_MAX: Duration = Duration::from_secs(10);
/// Objects that are looked for in the history.
const LOOKED_FOR: usize = 10;

/// Restores a backup; what came of it, in words.
///
/// # Errors
/// When a promise was broken, or the cluster does not answer.
pub(super) async fn restore(fleet: &Fleet, backup: &Path) -> Result<String> {
    let (before, _) = finish::agree(fleet).await?;
    let began = Instant::now();
    let look = pennon(fleet, backup, "--dry-run").await?;
    let looked = began.elapsed();
    let differing = look["objects"].as_array().cloned().unwrap_or_default();
    if differing.is_empty() {
        return Ok("the last backup was not restored: it is what is there".to_owned());
    }
    let applications = (0..APPLICATIONS).map(|client| Application::start(fleet, client));
    let applications = applications.collect::<Result<Vec<_>>>()?;
    for application in &applications {
        application.reach(before).await?;
    }

    let leader = fleet.leader();
    let leader = leader.ok_or_else(|| Failure::new("nobody leads"))?.at;
    let mut random = StdRng::seed_from_u64(fleet.layout().seed);
    // Whoever restores looks first, so that takes twice as long.
    let dies = random.random_range(Duration::ZERO..2 * looked);
    let began = Instant::now();
    let (done, died) = tokio::join!(pennon(fleet, backup, "--yes"), async {
        tokio::time::sleep(dies).await;
        fleet.kill(leader)
    });
    died?;
    let (done, took) = (done?, began.elapsed());
    fleet.start(leader)?;

    let version = done["version"].as_u64().unwrap_or_default();
    if version <= before {
        return Err(Failure::new(format!(
            "restored as version {version}, which is not beyond {before}" // I2
        )));
    }
    for application in &applications {
        application.reach(version).await?;
        application.check()?; // I6
    }
    finish::agree(fleet).await?;
    let left = pennon(fleet, backup, "--dry-run").await?;
    if left["objects"]
        .as_array()
        .is_none_or(|left| !left.is_empty())
    {
        let what = "after a restore something differs from the backup";
        return Err(Failure::during(what, &left)); // I3
    }
    for object in differing.iter().take(LOOKED_FOR) {
        look_for(fleet, object).await?;
    }
    let count = |name: &str| done[name].as_u64().unwrap_or_default();
    Ok(format!(
        "the last backup was restored as version {version} after {before} in {} ms, the leader died after {}: {} objects created, {} changed, {} deleted",
        took.as_millis(),
        dies.as_millis(),
        count("created"),
        count("changed"),
        count("deleted")
    ))
}

/// Runs `pennon restore`, as people do, and reads what it says.
async fn pennon(fleet: &Fleet, backup: &Path, how: &str) -> Result<Value> {
    let alive = fleet.alive().into_iter();
    let urls: Vec<String> = alive
        .map(|at| format!("http://{}", fleet.members()[at].api))
        .collect();
    let mut command = Command::new(&fleet.layout().binary);
    command
        .arg("restore")
        .arg(backup)
        .args(["--override", "--reason", "drill"])
        .args([how, "-o", "json", "--url", &urls.join(",")])
        .envs(
            fleet
                .layout()
                .token
                .iter()
                .map(|token| ("PENNON_TOKEN", token)),
        )
        .stdin(Stdio::null());
    let output = tokio::task::spawn_blocking(move || command.output());
    let output = output.await.map_err(Failure::new)??;
    match output.status.success() {
        true => serde_json::from_slice(&output.stdout).map_err(Failure::new),
        false => {
            let said = String::from_utf8_lossy(&output.stderr);
            let what = format!("pennon restore {how}, {}", output.status);
            Err(Failure::during(what, said.trim()))
        }
    }
}

/// Whether what was replaced is still known at its version.
async fn look_for(fleet: &Fleet, object: &Value) -> Result<()> {
    let text = |name: &str| object[name].as_str().unwrap_or_default();
    let (key, environment) = (text("key"), text("environment"));
    let path = match text("kind") {
        "flag" => format!("/v1/flags/{key}"),
        "policy" => format!("/v1/environments/{environment}/policies/{key}"),
        "segment" => format!("/v1/environments/{environment}/segments/{key}"),
        _ => return Ok(()),
    };
    let Some(version) = object["version"].as_u64() else {
        return Ok(()); // It was not there.
    };
    let address = &fleet.members()[0].api.to_string();
    let call = Call::get(format!("{path}/history?at={version}"));
    let answer = call.over(&fleet.dial(), address, LOOK_MAX).await?;
    match answer.json()["version"].as_u64() == Some(version) {
        true => Ok(()),
        false => Err(Failure::during(
            format!("{path} at {version}, which a restore replaced"),
            answer.shown(),
        )),
    }
}

/// An application that notes every version it acts on.
struct Application {
    client: Client,
    versions: Arc<Mutex<Vec<Version>>>,
}

impl Application {
    fn start(fleet: &Fleet, client: usize) -> Result<Application> {
        let ways = fleet.ways(client).into_iter();
        let versions: Arc<Mutex<Vec<Version>>> = Arc::default();
        let seen = Arc::clone(&versions);
        let note = move |version| {
            seen.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(version)
        };
        let client = Client::builder(ways.map(|way| format!("http://{way}")))
            .environment(ENVIRONMENT)
            .client_id(format!("restored-{client}"))
            .seed(client as u64)
            .on_version(note);
        let client = match &fleet.layout().token {
            Some(token) => client.token(token),
            None => client,
        };
        let client = client.start().map_err(Failure::new)?;
        Ok(Application { client, versions })
    }

    async fn reach(&self, version: u64) -> Result<()> {
        let version = Version::new(version);
        let version = version.ok_or_else(|| Failure::new("a version beyond all"))?;
        let reached = self.client.wait_for(version, MOVES_MAX).await;
        reached.map(drop).map_err(Failure::new)
    }

    /// Whether every version was later than the one before.
    fn check(&self) -> Result<()> {
        let versions = self.versions.lock();
        let versions = versions.unwrap_or_else(PoisonError::into_inner);
        match versions.is_sorted_by(|one, next| one < next) {
            true => Ok(()),
            false => Err(Failure::during(
                "an application went back",
                format!("{versions:?}"),
            )),
        }
    }
}
