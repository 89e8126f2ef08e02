//! An upgrade that is taken back. If the newer release has a higher feature level, one node holds the older one.

use std::path::Path;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::{Result, tool};

use super::approvals::Approvals;
use super::events::Events;
use super::old_clients::OldClients;
use super::policies::Policies;
use super::relay::Relay;
use super::rollout::Rollout;
use super::{NODES, STEP_MAX, Settings, Stage, await_level, make_leader, supported_level};

const HOLD: &str = "PENNON_MAX_FEATURE_LEVEL";
pub(crate) const HOLD_OPTION: &str = "--max-feature-level";

/// The work that goes on meanwhile.
pub(crate) struct Workloads<'a> {
    pub(crate) clients: &'a OldClients,
    pub(crate) assignments: &'a str,
    pub(crate) rollout: &'a Rollout,
    pub(crate) policies: &'a mut Policies,
    pub(crate) approvals: &'a mut Approvals,
    pub(crate) events: &'a mut Events,
}

pub(crate) async fn there_and_back(
    cluster: &mut Cluster,
    mut relay: Option<&mut Relay>,
    settings: &Settings,
    new: &Path,
    work: Workloads<'_>,
) -> Result<()> {
    let old = settings.old.as_path();
    // This is also the floor of the newer release.
    let level = supported_level(old)?;
    let new_level = supported_level(new)?;
    // Without a new level, the way back must work for an operator who has prepared nothing.
    let hold = (new_level > level).then(|| level.to_string());
    // It stays set for the older release, which must start with it.
    cluster.process(1).set_variable(HOLD, hold);
    for binary in [new, old] {
        for at in 0..NODES {
            cluster.process(at).terminate()?;
            cluster.process(at).ended(STEP_MAX).await?;
            cluster.process(at).run_with(binary);
            if let Some(held) = settings.held_at {
                // The newer release refuses a hold below its floor.
                let limit = if binary == new { level } else { held };
                cluster
                    .process(at)
                    .set_option(HOLD_OPTION, limit.to_string());
            }
            cluster.restart(at).await?;
            if settings.held_at.is_some() && binary == new && at == 0 {
                make_leader(cluster, at).await?;
                await_level(cluster, level).await?;
                tool::print(format!("n1 raised the level to {level} despite two holds"))?;
                work.clients.kill_switch(cluster, NODES - 1).await?;
                work.clients.follow(cluster, 0, work.assignments).await?;
            }
            if settings.faults && at + 1 < NODES {
                super::faults::inject(cluster).await?;
            }
            work.policies.check_unchanged(cluster, at).await?;
        }
        if let Some(relay) = &mut relay {
            relay.upgrade(cluster, binary).await?;
        }
        make_leader(cluster, 0).await?;
        match binary == new {
            true => work.policies.begin_while_held(cluster, new).await?,
            false => work.policies.continue_after_return(cluster, old).await?,
        }
        work.clients.kill_switch(cluster, 0).await?;
        work.clients.follow(cluster, 0, work.assignments).await?;
        let stage = match binary == new {
            true => Stage::NewerLeads,
            false => Stage::OlderLeads,
        };
        work.rollout.advance(cluster, 0, stage).await?;
        work.policies.note_served(cluster).await?;
        work.approvals.write_through_all(cluster).await?;
        work.events.write_through_all(cluster).await?;
        work.approvals.check(cluster).await?;
        work.events.check(cluster).await?;
        await_level(cluster, level).await?;
    }
    cluster.process(1).set_variable(HOLD, None);
    if settings.held_at.is_some() {
        for at in 0..NODES {
            cluster
                .process(at)
                .set_option(HOLD_OPTION, new_level.to_string());
        }
    }
    tool::print(format!(
        "the upgrade was taken back, at feature level {level}"
    ))
}
