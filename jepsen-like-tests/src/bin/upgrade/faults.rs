//! Crashes and a frozen leader, while the nodes run different releases.

use std::time::Duration;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::{Result, tool};

use super::{NODES, STEP_MAX};

/// Long enough for an election, and for writes that the node must catch up on.
const OUTAGE: Duration = Duration::from_secs(3);

/// Freezes the leader, and then kills each node in turn. All nodes are ready afterwards.
pub(crate) async fn inject(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader(STEP_MAX).await?;
    cluster.process(leader).pause()?;
    tokio::time::sleep(OUTAGE).await;
    cluster.process(leader).resume()?;

    for at in 0..NODES {
        cluster.kill(at)?;
        tokio::time::sleep(OUTAGE).await;
        cluster.restart(at).await?;
    }
    tool::print(format!(
        "n{} was frozen as the leader, and each node was killed once",
        leader + 1
    ))
}
