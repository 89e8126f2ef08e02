//! N14: a node is alive but useless for longer than a kill switch may take. The other nodes are sound, or all are
//! equally slow. Each fault records one [`LastingFault`], which the checker of I16 judges.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;

use super::fleet::{Fleet, client_host};
use super::kill_switches::Operator;
use super::{Act, Kind};
use crate::failure::{Failure, Result};
use crate::history::{Event, LastingFault};
use crate::http1::Call;
use crate::proxy::Mode;
use crate::shim::{Calls, Control};
use crate::workloads::worst_day::Target;

/// The largest packet that a broken link carries.
const PACKET_MAX: usize = 1_400;
/// The ids of a segment of about 20 KB.
const LARGE_IDS: usize = 500;
const ONE_SYNC_MS: u32 = 2_000;
const ALL_SYNCS_MS: u32 = 400;
/// More than the 1,024 entries that a node queues for its history.
const FROZEN_ENTRIES: u64 = 1_100;
/// Before a transfer that had no effect is requested again.
const TRANSFER_AGAIN: Duration = Duration::from_secs(3);

/// What is wrong, whichever node has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    Unreachable,
    LosesLargePackets,
    SlowSyncs,
    AllSyncsSlow,
    Frozen,
    SilentPort,
    UnreadLogs,
}

pub(super) async fn perform(act: &mut Act) -> Result<()> {
    let arena = Arc::clone(&act.arena);
    let fleet = &*arena.fleet;
    let kind = act.planned.kind;
    let leader = act.leader().await?;
    let follower = (leader + 1) % fleet.layout().size;
    let (defect, at) = match kind {
        Kind::UnreachableLeader => (Defect::Unreachable, leader),
        Kind::UnreachableFollower => (Defect::Unreachable, follower),
        Kind::MtuLeader => (Defect::LosesLargePackets, leader),
        Kind::MtuFollower => (Defect::LosesLargePackets, follower),
        Kind::SlowSyncsLeader => (Defect::SlowSyncs, leader),
        Kind::SlowSyncsFollower => (Defect::SlowSyncs, follower),
        Kind::SlowSyncsAll => (Defect::AllSyncsSlow, leader),
        Kind::FrozenLeader => (Defect::Frozen, leader),
        Kind::FrozenFollower => (Defect::Frozen, follower),
        Kind::SilentLeader => (Defect::SilentPort, leader),
        Kind::SilentFollower => (Defect::SilentPort, follower),
        Kind::UnreadLogs => (Defect::UnreadLogs, leader),
        _ => return Err(Failure::new("it is not a lasting fault")),
    };
    // The faulty node is the first URL, which is the worst case for a client.
    let operator = Operator::new(fleet, at).await?;
    let mut fault = LastingFault {
        what: format!("{} ({})", kind.name(), fleet.name(at)).into(),
        ..LastingFault::default()
    };
    if defect == Defect::AllSyncsSlow {
        fault.sync_ms = ALL_SYNCS_MS.into();
    }
    act.asked(&[at]);
    let before = interventions(fleet)?;
    let elections = watch_elections(fleet, &mut fault.elections);
    inject(fleet, defect, at)?;
    fault.from = fleet.recorder().now();
    let lasts = act.planned.lasts;
    let observed = tokio::select! {
        () = last(fleet, &operator, defect, at, lasts) => Ok(()),
        failed = operator.send_kill_switches() => failed,
        failed = elections => failed,
    };
    fault.until = fleet.recorder().now();
    fault.kill_switches = operator.sent();
    let count = interventions(fleet)? - before;
    heal(fleet, defect, at)?;
    observed?;
    act.acted("calls, connections or bytes were held up", count);
    fleet.recorder().add_event(Event::Lasting(fault));
    Ok(())
}

fn inject(fleet: &Fleet, defect: Defect, at: usize) -> Result<()> {
    let (net, name) = (fleet.net(), fleet.name(at));
    let nodes = || 0..fleet.layout().size;
    let peers = || nodes().filter(|peer| *peer != at).map(|at| fleet.name(at));
    let silence_client_port = || {
        for client in 0..fleet.layout().clients {
            net.silence(&client_host(client), name, true);
        }
    };
    match defect {
        Defect::Unreachable => {
            silence_client_port();
            peers().for_each(|peer| net.silence(peer, name, true));
        }
        Defect::SilentPort => silence_client_port(),
        Defect::LosesLargePackets => {
            for peer in peers() {
                net.wire(name, peer).set(Mode::LoseAbove(PACKET_MAX));
                net.wire(peer, name).set(Mode::LoseAbove(PACKET_MAX));
            }
        }
        Defect::SlowSyncs => control(fleet, at)?.delay_syncs(ONE_SYNC_MS)?,
        Defect::AllSyncsSlow => {
            nodes().try_for_each(|at| control(fleet, at)?.delay_syncs(ALL_SYNCS_MS))?;
        }
        Defect::Frozen => {
            control(fleet, at)?.hold(&[Calls::Write, Calls::Sync, Calls::Name], "")?;
        }
        Defect::UnreadLogs => {
            nodes().try_for_each(|at| control(fleet, at)?.hold_log())?;
            fleet.kill(at)?;
        }
    }
    Ok(())
}

fn heal(fleet: &Fleet, defect: Defect, at: usize) -> Result<()> {
    fleet.net().heal();
    (0..fleet.layout().size).try_for_each(|at| control(fleet, at)?.disarm())?;
    if defect == Defect::UnreadLogs {
        fleet.start(at)?;
    }
    Ok(())
}

/// Waits until the fault has lasted, and meanwhile makes the requests without which it would be harmless.
///
/// The fault may make those requests fail. That is no failure of the harness, and the kill switches show the effect.
async fn last(fleet: &Fleet, operator: &Operator, defect: Defect, at: usize, time: Duration) {
    if defect == Defect::Frozen {
        let _ = operator.write_entries(FROZEN_ENTRIES).await;
    }
    let provoke = async {
        match defect {
            Defect::LosesLargePackets => {
                let target = Target {
                    dial: fleet.dial(),
                    address: fleet.members()[at].api.to_string(),
                };
                let _ = target
                    .write_segment(LARGE_IDS, fleet.recorder().now())
                    .await;
            }
            Defect::AllSyncsSlow => {
                let call = Call::post("/v1/cluster:transfer-leader", &Value::Null).text("");
                while fleet.leader().is_some_and(|leader| leader.at == at) {
                    let _ = fleet.ask(at, &call, time).await;
                    sleep(TRANSFER_AGAIN).await;
                }
            }
            _ => {}
        }
        std::future::pending().await
    };
    tokio::select! {
        () = sleep(time) => {}
        () = provoke => {}
    }
}

/// Notes when a leader of a later term than the present one is first seen, until it is dropped.
fn watch_elections(fleet: &Fleet, seen: &mut Vec<u64>) -> impl Future<Output = Result<()>> {
    let mut leaders = fleet.leaders();
    let mut term = leaders.borrow_and_update().map_or(0, |leader| leader.term);
    async move {
        loop {
            leaders.changed().await.map_err(Failure::new)?;
            let leader = *leaders.borrow_and_update();
            if let Some(leader) = leader.filter(|leader| leader.term > term) {
                term = leader.term;
                seen.push(fleet.recorder().now());
            }
        }
    }
}

/// How often the proxies and the preload library have held something up. A rise proves that a fault acted.
fn interventions(fleet: &Fleet) -> Result<u64> {
    let network = fleet.net().counts();
    let mut count = network.held + network.stalled;
    for at in 0..fleet.layout().size {
        count += control(fleet, at)?.calls_held()?;
    }
    Ok(count)
}

fn control(fleet: &Fleet, at: usize) -> Result<&Control> {
    let control = fleet.control(at);
    control.ok_or_else(|| Failure::new("the nodes run without the preload library"))
}
