//! Judges what members report of their set-up: an empty data directory, and the settings that must be equal.

use std::collections::BTreeMap;

use pennon_client::admin::{Cluster, Member};

use super::finding::{Finding, State};
use super::member;
use super::seen::{Node, Seen, value};

/// Whether a node runs under a member's name, but on an empty directory.
pub(super) fn is_emptied(seen: &Seen, member: &Member) -> bool {
    let given = seen.given.iter().map(|one| &one.place);
    let places = given.chain(seen.advertised.iter().map(|one| &one.place));
    let mut nodes = places.filter_map(|place| place.node.as_ref().ok());
    !member.answers
        && nodes.any(|node| has_no_data(node) && node.numbers.about("node") == Some(&member.name))
}

pub(super) fn has_no_data(node: &Node) -> bool {
    node.numbers.get("pennon_has_data") == Some(0.0)
}

pub(super) fn emptied(member: &Member, cluster: &Cluster) -> Finding {
    let text = "has no data: it was started with an empty data directory";
    let finding = Finding::new(State::Bad, "data", text).of(&member.name);
    if cluster.failure_tolerance < 0 {
        return finding.todo("If its old directory still exists, start it on that.");
    }
    finding.todo(format!(
        "With autopilot, it rejoins by itself. Otherwise start it with --learner \
         and another --name, then: pennon cluster replace {} NEW",
        member.name
    ))
}

/// Names the survivors if so many voters have lost their data that no majority can return.
pub(super) fn lost_majority(seen: &Seen, cluster: &Cluster) -> Option<Finding> {
    let voters = Vec::from_iter(cluster.members.iter().filter(|one| one.voter));
    let empty = Vec::from_iter(voters.iter().filter(|one| is_emptied(seen, one)));
    if empty.is_empty() || 2 * empty.len() < voters.len() {
        return None;
    }
    let mut survivors = Vec::from_iter(member::nodes(seen));
    survivors.retain(|(_, node)| !has_no_data(node));
    let version = |node: &Node| node.numbers.get("pennon_version").unwrap_or(0.0);
    let (survivor, _) = survivors
        .into_iter()
        .max_by(|one, other| version(one.1).total_cmp(&version(other.1)))?;
    let mut names = Vec::from_iter(empty.iter().map(|one| one.name.as_str()));
    names.sort_unstable();
    let text = format!(
        "the data of {} is lost, so the cluster cannot get a quorum again; {survivor} has the newest state",
        names.join(", ")
    );
    let todo = format!(
        "Unless the old directories still exist, follow docs/runbook.md#recover-from-a-lost-majority. \
         Stop the empty nodes and then {survivor}, and run there: pennon recover --survivor DATA_DIR --data NEW_DIR --name {survivor} --replace {} \
         (with relays, add --url RELAY --relay-token-file FILE)",
        cluster.cluster_id
    );
    Some(Finding::new(State::Bad, "cluster", text).todo(todo))
}

/// One finding for each setting in which members differ.
pub(super) fn settings(seen: &Seen) -> Vec<Finding> {
    let mut by_setting = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for (name, node) in member::nodes(seen) {
        for (labels, _) in node.numbers.all("pennon_setting_info") {
            if let Some((setting, digest)) = value(labels, "setting").zip(value(labels, "digest")) {
                let by_digest = by_setting.entry(setting).or_default();
                by_digest.entry(digest).or_default().push(name);
            }
        }
    }
    by_setting.retain(|_, by_digest| by_digest.len() > 1);
    let findings = by_setting.into_iter().map(|(setting, by_digest)| {
        let text = difference(setting, &by_digest);
        let todo = "Give every member the same setting. \
                    All but --workloads-file are read only at a start.";
        Finding::new(State::Warning, "settings", text).todo(todo)
    });
    findings.collect()
}

fn difference(setting: &str, by_digest: &BTreeMap<&str, Vec<&str>>) -> String {
    if let (Some(lacking), 2) = (by_digest.get("unset"), by_digest.len()) {
        let others = by_digest.values().filter(|names| *names != lacking);
        let others = Vec::from_iter(others.flatten().copied()).join(", ");
        return format!(
            "--{setting} is missing on {}, but set on {others}",
            lacking.join(", ")
        );
    }
    // The odd ones come first.
    let mut groups = Vec::from_iter(by_digest.values());
    groups.sort_by_key(|names| (names.len(), *names));
    let groups = Vec::from_iter(groups.iter().map(|names| names.join(", ")));
    format!(
        "--{setting} on {} differs from that on {}",
        groups[0],
        groups[1..].join(", and on ")
    )
}
