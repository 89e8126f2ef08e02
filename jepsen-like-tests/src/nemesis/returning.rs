//! N13: a node comes back different: from an older volume, as a copy, or at another address.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fleet::{Fleet, LOOK_MAX, State};
use super::members::{member, view};
use super::resources::{one, opened};
use super::{Act, Kind, TARGET_MAX};
use crate::failure::{Failure, Result};
use crate::http1::Call;
use crate::ports;

/// More versions than can be on their way to a node when it is killed.
const VERSIONS_AHEAD: u64 = 10;
/// Longest time for a copy to stop, while other faults take its time.
const STOPS_MAX: Duration = Duration::from_secs(30);
/// Longest time for a node to rejoin at a new address, once no other fault is under way.
const REJOINS_MAX: Duration = Duration::from_secs(45);
const LOOK: Duration = Duration::from_millis(100);

pub(super) async fn perform(act: &mut Act) -> Result<()> {
    match act.planned.kind {
        Kind::OldVolume => old_volume(act).await,
        Kind::CopiedDirectory => copied_directory(act).await,
        _ => new_address(act).await,
    }
}

/// The volume is put back only once all other nodes have what this one acknowledged. Otherwise writes may be lost.
async fn old_volume(act: &mut Act) -> Result<()> {
    let arena = Arc::clone(&act.arena);
    let Ok(_alone) = arena.losing.try_lock() else {
        return Err(Failure::new("another node is losing what it has"));
    };
    let fleet = &arena.fleet;
    let claim = one(act, fleet, fleet.alive()).await?;
    let at = claim.at;
    act.asked(&[at]);
    let volume = image(act, at)?;
    act.rest(act.planned.lasts).await;
    fleet.kill(at)?;
    if have_others_moved_on(act, at).await {
        fleet.wipe(at)?;
        copy(&volume, &fleet.data(at))?;
        act.acted(format!("{} has an older volume", fleet.name(at)), 1);
    }
    fleet.start(at)?;
    until(act, || fleet.is_ready(at)).await;
    Ok(std::fs::remove_dir_all(volume)?)
}

/// Whether every other node comes to apply a version that was proposed after this call.
async fn have_others_moved_on(act: &Act, at: usize) -> bool {
    let fleet = act.fleet();
    let others =
        (0..fleet.members().len()).filter(|one| *one != at && fleet.state(*one) != State::Spare);
    let mut versions = BTreeMap::from_iter(others.map(|other| (other, None)));
    let mut wanted = None;
    let end = Instant::now() + TARGET_MAX;
    while Instant::now() < end && !act.is_over() {
        for (other, version) in &mut versions {
            *version = (*version).max(version_of(fleet, *other).await);
        }
        let known: Option<Vec<u64>> = versions.values().copied().collect();
        if let Some(known) = known {
            let newest = known.iter().copied().max().unwrap_or_default();
            let wanted = *wanted.get_or_insert(newest + VERSIONS_AHEAD);
            if known.iter().all(|version| *version >= wanted) {
                return true;
            }
        }
        act.rest(LOOK).await;
    }
    false
}

async fn version_of(fleet: &Fleet, at: usize) -> Option<u64> {
    fleet.ask(at, &Call::get("/readyz"), LOOK_MAX).await.ok()?["version"].as_u64()
}

/// The copy must stop by itself. It reaches its original past all proxies.
async fn copied_directory(act: &mut Act) -> Result<()> {
    let arena = Arc::clone(&act.arena);
    let fleet = &arena.fleet;
    let claim = one(act, fleet, fleet.alive()).await?;
    let (at, name) = (claim.at, fleet.name(claim.at));
    opened(act, fleet, at).await?;
    act.asked(&[at]);
    let data = image(act, at)?;
    let mut process = fleet.sibling(at, data.with_extension("log"));
    process.set_option("--data", &data);
    process.set_option("--listen", free_address()?);
    process.set_option("--peer-listen", free_address()?);
    process.start()?;
    // If the original has just moved, the copy has its former address, and learns of it from a peer instead.
    let reasons = ["is a copy", "another process with a copy"];
    match (process.ended(STOPS_MAX).await, process.output()) {
        (Ok(_), output) if reasons.iter().any(|why| output.contains(why)) => {
            act.acted(format!("a copy of {name} has stopped"), 1);
        }
        (_, output) => act.complain(format!("a copy of {name} did not stop as one: {output}")),
    }
    drop(process);
    Ok(std::fs::remove_dir_all(data)?)
}

/// The node moves back afterwards, because the new address has no proxies.
async fn new_address(act: &mut Act) -> Result<()> {
    let arena = Arc::clone(&act.arena);
    let Ok(_alone) = arena.moving.try_lock() else {
        return Err(Failure::new("another node has a new address"));
    };
    let fleet = &arena.fleet;
    // A former leader has nobody to follow, so it has the hardest way back.
    let wanted = match act.chance(3) {
        true => fleet.alive(),
        false => vec![act.leader().await?],
    };
    let claim = one(act, fleet, wanted).await?;
    let (at, name) = (claim.at, fleet.name(claim.at));
    act.asked(&[at]);
    let restart_at = |address: &str| {
        fleet.kill(at)?;
        fleet.listen_at(at, address);
        fleet.start(at)
    };
    let address = free_address()?;
    restart_at(&address)?;
    let is_known = || async {
        let cluster = view(fleet).await.unwrap_or_default();
        member(&cluster, name).is_some_and(|member| member["peer"] == *address)
    };
    // Other faults can delay it for any time, but they all end, some only a while after the run.
    let mut end = Instant::now() + REJOINS_MAX;
    loop {
        if is_known().await {
            act.acted(format!("the cluster has {name} at {address}"), 1);
            act.rest(act.planned.lasts).await;
            break;
        }
        if arena.tally().now.len() > 1 {
            end = Instant::now() + REJOINS_MAX;
        }
        if Instant::now() >= end {
            act.complain(format!("{name} did not rejoin at {address}"));
            break;
        }
        tokio::time::sleep(LOOK).await;
    }
    restart_at(&fleet.members()[at].peer.to_string())
}

/// Waits a while for a condition; whether it came to hold.
async fn until<F: Future<Output = bool>>(act: &Act, holds: impl Fn() -> F) -> bool {
    let end = Instant::now() + TARGET_MAX;
    while Instant::now() < end && !act.is_over() {
        if holds().await {
            return true;
        }
        act.rest(LOOK).await;
    }
    false
}

/// Copies the directory of a running node at one moment, as a volume snapshot does.
fn image(act: &Act, at: usize) -> Result<PathBuf> {
    let fleet = act.fleet();
    let image = fleet
        .layout()
        .directory
        .join(format!("image-{}", act.planned.number));
    fleet.pause(at)?;
    let copied = copy(&fleet.data(at), &image);
    fleet.resume(at)?;
    copied.map(|()| image)
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp")
        .arg("-R")
        .arg(from.join("."))
        .arg(to)
        .output()?;
    match copied.status.success() {
        true => Ok(()),
        false => Err(Failure::during(
            "cp",
            String::from_utf8_lossy(&copied.stderr),
        )),
    }
}

fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", ports::free(1)?[0]))
}
