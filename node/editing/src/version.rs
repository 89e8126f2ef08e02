//! The release that a node runs.

use std::collections::BTreeMap;

use pennon_client::api::{Cluster, Member};
use pennon_raft_store::level::FEATURE_LEVEL;

/// Whether a member reports a lower feature level than its release has, and thereby holds the cluster.
pub fn holds_level(member: &Member) -> bool {
    member.release.as_deref() == Some(env!("CARGO_PKG_VERSION"))
        && member
            .feature_level
            .is_some_and(|level| level < FEATURE_LEVEL)
}

/// Lists the members of each release, if the reachable members run more than one.
pub fn mixed_releases(cluster: &Cluster) -> Option<String> {
    let mut members = BTreeMap::<&str, Vec<&str>>::new();
    for member in &cluster.members {
        if let Some(release) = &member.release {
            members.entry(release).or_default().push(&member.name);
        }
    }
    if members.len() < 2 {
        return None;
    }
    let groups = members.into_iter().map(|(release, mut names)| {
        names.sort_unstable();
        format!("{release} on {}", names.join(", "))
    });
    let groups = groups.collect::<Vec<_>>().join("; ");
    Some(format!("nodes run different releases: {groups}"))
}
