//! The [worst day](crate::workloads::worst_day) with real processes. It comes last, because it ends the cluster.

use std::process::Command;
use std::time::Duration;

use super::fleet::{Fleet, LOOK_MAX};
use crate::failure::{Failure, Result};
use crate::http1::Call;
use crate::proxy::{Mode, Slow};
use crate::until;
use crate::workloads::worst_day::{BYTES_PER_SECOND, ENVIRONMENT, FLAG, SENT_MAX, Target};

const WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns the promises that were broken.
pub(super) async fn run(fleet: &Fleet) -> Result<Vec<String>> {
    let others = || fleet.alive().into_iter().filter(|at| *at != 1);
    let _claims = Vec::from_iter(fleet.alive().into_iter().map(|at| fleet.claim(at)));
    let slow = slow_links(fleet).await;
    fleet.net().heal();

    let survivor = target(fleet, 1);
    survivor.enable_flag().await?;
    let cluster = fleet.ask(1, &Call::get("/v1/cluster"), LOOK_MAX).await?;
    let majority = Vec::from_iter(others());
    majority.iter().try_for_each(|at| fleet.pause(*at))?;
    fleet.kill(1)?;
    fleet.start(1)?;
    let outage = survivor.check_outage().await;

    let id = cluster["cluster_id"].as_str().unwrap_or_default();
    let recovered = recovery(fleet, id, &majority).await;
    let stages = [
        ("slow links", slow),
        ("an outage", outage),
        ("a recovery", recovered),
    ];
    let broken = stages.map(|(stage, result)| Some(format!("{stage}: {}", result.err()?)));
    Ok(broken.into_iter().flatten().collect())
}

fn target(fleet: &Fleet, at: usize) -> Target {
    Target {
        dial: fleet.dial(),
        address: fleet.members()[at].api.to_string(),
    }
}

async fn slow_links(fleet: &Fleet) -> Result<()> {
    target(fleet, 1).enable_flag().await?;
    let leader = fleet.leader().ok_or_else(|| Failure::new("no leader"))?.at;
    let followers = fleet.alive().into_iter().filter(|at| *at != leader);
    let wires = followers.map(|at| fleet.net().wire(fleet.name(leader), fleet.name(at)));
    let wires = Vec::from_iter(wires.map(|wire| (wire.counts().passed, wire)));
    // Short gaps, or a heartbeat would cost as much as a full chunk.
    let slow = Slow::dripping(BYTES_PER_SECOND / 100, Duration::from_millis(10));
    wires
        .iter()
        .for_each(|(_, wire)| wire.set(Mode::Slow(slow)));
    target(fleet, leader)
        .check_slow_links(fleet.layout().seed)
        .await?;
    let sent = wires
        .iter()
        .map(|(before, wire)| wire.counts().passed - before);
    match sent.max().filter(|sent| *sent > SENT_MAX) {
        Some(sent) => Err(Failure::new(format!("a follower was sent {sent} bytes"))),
        None => Ok(()),
    }
}

async fn recovery(fleet: &Fleet, cluster: &str, majority: &[usize]) -> Result<()> {
    fleet.kill(1)?;
    let recovered = fleet.layout().directory.join("recovered");
    let mut recover = Command::new(&fleet.layout().binary);
    recover.args(["recover", "--name", fleet.name(1), "--replace", cluster]);
    recover.args(["--disable", &format!("{ENVIRONMENT}/{FLAG}")]);
    recover.arg("--survivor").arg(fleet.data(1));
    let output = recover.arg("--data").arg(&recovered).output()?;
    if !output.status.success() {
        return Err(Failure::during(
            "pennon recover",
            String::from_utf8_lossy(&output.stderr),
        ));
    }
    fleet.wipe(1)?;
    crate::nemesis::copy_directory(&recovered, &fleet.data(1))?;
    fleet.start(1)?;
    let survivor = target(fleet, 1);
    let is_disabled = async || {
        survivor
            .check_disabled("recover")
            .await
            .map_err(|why| why.to_string())
    };
    until("the new cluster", WAIT_MAX, is_disabled).await?;
    majority.iter().try_for_each(|at| fleet.resume(*at))?;
    for at in majority {
        until("the end of an old member", WAIT_MAX, async || {
            let has_ended = fleet.has_ended(*at, "replaced");
            let output = fleet.output(*at);
            (has_ended && output.contains("was replaced by cluster"))
                .then_some(())
                .ok_or(output)
        })
        .await?;
    }
    survivor.check_disabled("recover").await
}
