//! The release that a node runs.

use std::collections::BTreeMap;

use pennon_client::api::{Cluster, Member};
use pennon_raft_store::level::{FEATURE_LEVEL, RELEASES};
use serde_json::Value;

/// Ends a sentence about what differs below this release's feature level.
pub const UNTIL_UPGRADED: &str =
    "until all nodes are upgraded and none holds the feature level with PENNON_MAX_FEATURE_LEVEL";

/// Whether a member reports a lower feature level than its release has, and thereby holds the cluster.
pub fn holds_level(member: &Member) -> bool {
    member.release.as_deref() == Some(env!("CARGO_PKG_VERSION"))
        && member
            .feature_level
            .is_some_and(|level| level < FEATURE_LEVEL)
}

/// The release that a node runs. Release 0.2.0 reports 0.1.0, and only its feature level tells them apart.
pub fn release(reported: &str, feature_level: Option<u32>) -> &str {
    match (reported, feature_level) {
        ("0.1.0", Some(RELEASES)) => "0.2.0",
        ("0.1.0", None) => "0.1.0 or 0.2.0",
        _ => reported,
    }
}

/// Corrects the releases in a node's answer to `GET /v1/cluster`, and keeps every other field.
pub fn with_true_releases(mut cluster: Value) -> Value {
    let members = cluster.get_mut("members").and_then(Value::as_array_mut);
    for member in members.into_iter().flatten() {
        let level = member["feature_level"].as_u64();
        if let (Some(reported), Some(Ok(level))) =
            (member["release"].as_str(), level.map(u32::try_from))
        {
            member["release"] = release(reported, Some(level)).into();
        }
    }
    cluster
}

/// Lists the members of each release, if the reachable members run more than one.
pub fn mixed_releases(cluster: &Cluster) -> Option<String> {
    let mut members = BTreeMap::<&str, Vec<&str>>::new();
    for member in &cluster.members {
        if let Some(reported) = &member.release {
            let release = release(reported, member.feature_level);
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_output_names_the_true_release_when_an_old_node_answers() {
        let cluster = |second: &str| {
            json!({"term": 3, "members": [
                {"release": "0.1.0", "feature_level": 2},
                {"release": second, "feature_level": 7},
                {"release": "0.3.0", "feature_level": 7},
                {"name": "unreachable"},
            ]})
        };
        assert_eq!(with_true_releases(cluster("0.1.0")), cluster("0.2.0"));
    }
}
