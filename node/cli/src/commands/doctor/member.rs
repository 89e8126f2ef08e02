//! Judges each member: whether it is where it says, gets traffic, keeps up, and has what it needs.
//!
//! What must hold: a member with nothing to say about it has exactly one line, with what was looked at; numbers that it
//! did not give are not judged.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use pennon_client::admin::{Admin, Cluster, Member};
use pennon_editing::limits::WRITE_MAX;
use pennon_editing::limits::is_everywhere;

use super::finding::{Finding, State};
use super::judge::unreached;
use super::seen::{Node, Numbers, Place, Ready, Seen, value};
use super::setup;
use crate::commands::cluster::LAG_USUAL;
use crate::failure::RENEWAL;
use crate::output::terminal::{age, json_name};

/// So much free space, as a multiple of what is kept free, is enough.
const FREE_ENOUGH: f64 = 2.0;

/// The part of the latest writes to the log that may be slow.
const SLOW_PART_MAX: f64 = 0.01;

/// A single write to the log that takes this long is reported.
const VERY_SLOW_SECONDS: f64 = 1.0;
const SLOW_DISK: &str = "Disk latency delays writes. Use a faster or dedicated disk.";

/// Of the files and connections that a process may have open, more than this is worth a look.
const FILES_PART_MAX: f64 = 0.8;

/// So long before its end a certificate is worth a look, as nodes themselves say.
const CERTIFICATE_LEFT_MIN: f64 = 30.0 * DAY;
const EXPIRY: &str = "pennon_certificate_expiry_timestamp_seconds";
const DAY: f64 = 86_400.0;

const MIB: f64 = 1_048_576.0;

/// All members; where nobody may say who they are, the nodes that were found.
pub(super) fn all(seen: &Seen) -> Vec<Finding> {
    let nodes = nodes(seen);
    let Some(cluster) = cluster(seen) else {
        let each = nodes.iter();
        return each
            .flat_map(|(name, node)| of_node(name, node, None, seen.now))
            .collect();
    };
    let mut members: Vec<&Member> = cluster.members.iter().collect();
    members.sort_by_key(|member| &member.name);
    let each = members.into_iter().map(|member| {
        // Everything else that is wrong with it follows from this.
        if setup::is_emptied(seen, member) {
            return vec![setup::emptied(member, cluster)];
        }
        let place = seen.advertised.iter().find(|one| one.id == member.id);
        let mut found: Vec<Finding> = place
            .and_then(|at| {
                whereabouts(
                    member,
                    &at.place,
                    nodes.get(member.name.as_str()).copied(),
                    cluster,
                )
            })
            .into_iter()
            .collect();
        if let Some(node) = nodes.get(member.name.as_str()) {
            let health = of_node(&member.name, node, Some(member), seen.now);
            // That it is well says little where it cannot be found.
            let is_told = |one: &Finding| found.is_empty() || one.state != State::Good;
            let health: Vec<_> = health.into_iter().filter(is_told).collect();
            found.extend(health);
        } else if found.is_empty() {
            let text = "responds, but its metrics are not accessible from this machine";
            found.push(Finding::new(State::Unknown, "member", text).of(&member.name));
        }
        found
    });
    each.flatten().collect()
}

fn cluster(seen: &Seen) -> Option<&Cluster> {
    seen.given.get(seen.base?)?.cluster.as_ref().ok()
}

/// Every node of the cluster that answers from here, by name, wherever it was found.
pub(super) fn nodes(seen: &Seen) -> BTreeMap<&str, &Node> {
    let base = seen.base.and_then(|at| seen.given.get(at));
    let wanted = base.and_then(|base| base.cluster_id());
    let places = seen.given.iter().map(|one| &one.place);
    let places = places.chain(seen.advertised.iter().map(|one| &one.place));
    let nodes = places.filter_map(|place| place.node.as_ref().ok());
    let nodes = nodes.filter(|node| node.numbers.about("cluster") == wanted);
    nodes
        .filter_map(|node| Some((node.numbers.about("node")?, node)))
        .collect()
}

/// What is wrong with where a member is, from here and from the others. It may be `found` at a forwarded port.
fn whereabouts(
    member: &Member,
    place: &Place,
    found: Option<&Node>,
    cluster: &Cluster,
) -> Option<Finding> {
    const ADVERTISE: &str = "Set --advertise HOST:PORT to an address that clients can reach.";
    if cluster.members.len() < 2 {
        return None; // It is the one that was asked, wherever it says that it is.
    }
    let (api, peer) = (&member.api, &member.peer);
    let finding = |state, text: String| Finding::new(state, "reached", text).of(&member.name);
    let is_apart = || {
        cluster
            .members
            .iter()
            .any(|one| !is_loopback(&one.api) || !is_loopback(&one.peer))
    };
    if is_everywhere(api) || is_loopback(api) && is_apart() {
        let text = format!("advertises its API at {api}, which other machines cannot reach");
        return Some(finding(State::Warning, text).todo(ADVERTISE));
    }
    if let Ok(node) = &place.node
        && let Some(stranger) = stranger(member, node, cluster)
    {
        return Some(stranger);
    }
    let reached = place.node.as_ref().or_else(|silence| found.ok_or(silence));
    match (reached, member.answers) {
        (Err(silence), false) => {
            let (why, _) = unreached(silence);
            let text = format!("unreachable from its peers and from this machine; {api}: {why}");
            let todo = match cluster.failure_tolerance {
                // Nobody decides about members now.
                ..0 => "Restart the node.".to_owned(),
                _ if !member.voter => format!(
                    "Restart this learner. If it is permanently lost: pennon cluster remove {}",
                    member.name
                ),
                _ => format!(
                    "Start the node, or if it runs, check its network and firewall. If it is permanently lost, start a new node. \
                     Without autopilot, give it --learner, then: pennon cluster replace {} NEW",
                    member.name
                ),
            };
            Some(finding(State::Bad, text).todo(todo))
        }
        (Ok(node), false) if has_leader(node) => {
            let text = "follows a leader, but is unreachable from the queried node";
            Some(finding(State::Warning, text.to_owned()).todo("See the cluster check."))
        }
        (Ok(_), false) => {
            let text = format!("reachable from this machine, but not from its peers at {peer}");
            Some(
                finding(State::Bad, text)
                    .todo("Allow traffic between the nodes' peer ports, and check their logs."),
            )
        }
        (Err(silence), true) => {
            let (why, _) = unreached(silence);
            let text = format!("reachable from its peers, but not from this machine; {api}: {why}");
            // Whoever restarts it takes a vote away for nothing.
            Some(finding(State::Warning, text).todo(
                "The node is running. Check its --advertise address and the network \
                 path that applications use.",
            ))
        }
        (Ok(_), true) => None,
    }
}

/// Whether a node knows who leads.
pub(super) fn has_leader(node: &Node) -> bool {
    node.numbers.get("pennon_has_leader") == Some(1.0)
}

/// What is wrong when it is not the member itself that answers where it says that it is, or not as a member.
fn stranger(member: &Member, node: &Node, cluster: &Cluster) -> Option<Finding> {
    let finding = |state, text: String| Finding::new(state, "reached", text).of(&member.name);
    let api = &member.api;
    let (name, its) = (node.numbers.about("node")?, node.numbers.about("cluster"));
    match (its, &node.ready) {
        (None, Ready::No(why)) => {
            let text = format!("{name} responds at {api} but has not joined a cluster: {why}");
            Some(finding(State::Bad, text))
        }
        (Some(its), _) if its != cluster.cluster_id || name != member.name => {
            let whose = match its == cluster.cluster_id {
                true => "",
                false => " of another cluster",
            };
            let text = format!("{name}{whose} responds at this member's advertised address {api}");
            let todo =
                "Correct --advertise HOST:PORT, or check whether the address was reassigned.";
            Some(finding(State::Warning, text).todo(todo))
        }
        _ => None,
    }
}

/// How a node is by its own words; one line when all is well.
fn of_node(name: &str, node: &Node, member: Option<&Member>, now: Timestamp) -> Vec<Finding> {
    let numbers = &node.numbers;
    let found = [
        ready(node).or_else(|| stale(node)),
        lag(member),
        disk(numbers),
        writes(numbers).or_else(|| last_write(numbers)),
        hung_disk(numbers),
        files(numbers),
        connections(numbers),
        certificate(numbers, now),
        authority(numbers, now),
        failed_reload(numbers),
        complaint(node),
    ];
    let mut found: Vec<Finding> = found.into_iter().flatten().collect();
    // An empty node lacks every token.
    if !setup::has_no_data(node) {
        found.extend(super::workloads::problems(numbers));
    }
    let found = match found.is_empty() {
        true => vec![Finding::new(State::Good, "member", facts(node, member))],
        false => found,
    };
    found.into_iter().map(|one| one.of(name)).collect()
}

/// What was looked at, of a node that is well.
fn facts(node: &Node, member: Option<&Member>) -> String {
    let numbers = &node.numbers;
    let role = member.map(|member| json_name(&member.role));
    let is_ready = matches!(node.ready, Ready::Yes { .. });
    let ready = is_ready.then(|| "ready".to_owned());
    let stale = numbers.get("pennon_staleness_seconds");
    let stale = stale.map(|seconds| format!("at most {} behind", age((seconds * 1_000.0) as u64)));
    let free = numbers.get("pennon_disk_free_bytes");
    let free = free.map(|bytes| format!("{:.0} MiB free", bytes / MIB));
    let release = numbers
        .about("release")
        .map(|release| format!("release {release}"));
    let all = [role, ready, stale, free, release];
    all.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn ready(node: &Node) -> Option<Finding> {
    let Ready::No(why) = &node.ready else {
        return None;
    };
    let text = format!("not ready for traffic: {why}");
    let found = Finding::new(State::Bad, "ready", text);
    Some(found.todo("If this persists, see the cluster check and the node's log."))
}

fn stale(node: &Node) -> Option<Finding> {
    let lag = node.lag().filter(|lag| *lag > Admin::LAG_MAX)?;
    let lag = age(u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
    let text = format!("has not caught up with a leader for {lag}, so it may lack later changes");
    Some(Finding::new(State::Warning, "stale", text).todo(
        "If this persists, check its links to the other nodes, also for the loss of large packets.",
    ))
}

fn lag(member: Option<&Member>) -> Option<Finding> {
    let lag = member?.lag.filter(|lag| *lag > LAG_USUAL)?;
    let found = Finding::new(
        State::Warning,
        "lag",
        format!("{lag} versions behind the other nodes"),
    );
    Some(found.todo("Run this again. If the lag is not shrinking, check the node's disk and load."))
}

fn disk(numbers: &Numbers) -> Option<Finding> {
    let free = numbers.get("pennon_disk_free_bytes")?;
    let kept = numbers.get("pennon_disk_kept_bytes")?;
    let (state, so) = match free {
        free if free < kept => (State::Bad, "so writes are rejected"),
        free if free < kept * FREE_ENOUGH => (State::Warning, "so writes will soon be rejected"),
        _ => return None,
    };
    let text = format!(
        "the disk has {:.0} MiB free and the minimum is {:.0} MiB, {so}",
        free / MIB,
        kept / MIB
    );
    Some(
        Finding::new(state, "disk", text)
            .todo("Free up space on the --data disk. No restart is needed."),
    )
}

fn writes(numbers: &Numbers) -> Option<Finding> {
    let slow = numbers.get("pennon_log_slow_writes_ratio")?;
    if slow <= SLOW_PART_MAX {
        return None;
    }
    let text = format!(
        "{:.0}% of recent log writes took more than {} s",
        (slow * 100.0).ceil(),
        WRITE_MAX.as_secs_f64()
    );
    Some(Finding::new(State::Warning, "log", text).todo(SLOW_DISK))
}

/// A cluster with few writes takes long to move the ratio of slow ones.
fn last_write(numbers: &Numbers) -> Option<Finding> {
    let seconds = numbers.get("pennon_log_last_write_seconds")?;
    if seconds < VERY_SLOW_SECONDS {
        return None;
    }
    let text = format!("its last log write took {seconds:.1} s");
    Some(Finding::new(State::Warning, "log", text).todo(SLOW_DISK))
}

fn hung_disk(numbers: &Numbers) -> Option<Finding> {
    let seconds = numbers
        .get("pennon_disk_hung_seconds")
        .filter(|seconds| *seconds > 0.0)?;
    let text = format!("a write to its disk has hung for {seconds:.0} s");
    Some(
        Finding::new(State::Bad, "disk", text)
            .todo("Stop no other node. Check this disk, then restart or replace this node."),
    )
}

pub(super) fn connections(numbers: &Numbers) -> Option<Finding> {
    let limit = numbers.get("pennon_connections_limit")?;
    let open = numbers
        .get("pennon_connections")
        .filter(|open| *open > limit * FILES_PART_MAX)?;
    let text = format!("{open} of {limit} connections are in use; at the limit, pages poll");
    Some(
        Finding::new(State::Warning, "connections", text)
            .todo("Raise --max-connections and the open-file limit, or add relays."),
    )
}

fn files(numbers: &Numbers) -> Option<Finding> {
    let open = numbers.get("process_open_fds")?;
    let most = numbers.get("process_max_fds")?;
    let text = || format!("{open} of {most} file descriptors are in use");
    let found = || Finding::new(State::Warning, "files", text());
    (open > most * FILES_PART_MAX)
        .then(|| found().todo("Raise the limit with LimitNOFILE= in systemd, or ulimit -n."))
}

fn certificate(numbers: &Numbers, now: Timestamp) -> Option<Finding> {
    let all = numbers.all(EXPIRY);
    let all = all.filter(|(labels, _)| value(labels, "for") != Some("ca"));
    let (labels, end) = all.min_by(|one, other| one.1.total_cmp(&other.1))?;
    let left = end - now.as_second() as f64;
    let whom = value(labels, "for").unwrap_or("all");
    let (state, text) = match left {
        left if left <= 0.0 => (
            State::Bad,
            format!("its certificate for {whom} has expired"),
        ),
        left if left < CERTIFICATE_LEFT_MIN => {
            let days = (left / DAY).floor();
            (
                State::Warning,
                format!("its certificate for {whom} expires in {days} days"),
            )
        }
        _ => return None,
    };
    Some(Finding::new(state, "certificate", text).todo(RENEWAL))
}

/// A renewal would not help here, so it has a remedy of its own.
fn authority(numbers: &Numbers, now: Timestamp) -> Option<Finding> {
    let mut all = numbers.all(EXPIRY);
    let (_, end) = all.find(|(labels, _)| value(labels, "for") == Some("ca"))?;
    let text = match end - now.as_second() as f64 {
        ..=0.0 => "the CA of its certificate has expired, so many clients refuse the node".into(),
        left if left < CERTIFICATE_LEFT_MIN => {
            format!(
                "the CA of its certificate expires in {} days",
                (left / DAY).floor()
            )
        }
        _ => return None,
    };
    Some(
        Finding::new(State::Warning, "ca", text)
            .todo("Replace the CA; see docs/operations/security.md#tls."),
    )
}

fn failed_reload(numbers: &Numbers) -> Option<Finding> {
    numbers
        .all("pennon_certificate_reload_failed")
        .find(|(_, failed)| *failed > 0.0)?;
    let text = "its certificate could not be reloaded, so it serves the previous one and \
                cannot restart; its log says why";
    Some(Finding::new(State::Warning, "certificate-reload", text.to_owned()).todo(RENEWAL))
}

fn complaint(node: &Node) -> Option<Finding> {
    let text = match &node.ready {
        Ready::Yes {
            warning: Some(warning),
        } => format!("reports: {warning}"),
        _ if node.numbers.get("pennon_complains") == Some(1.0) => {
            "reports a health error".to_owned()
        }
        _ => return None,
    };
    Some(Finding::new(State::Bad, "complaint", text).todo("Check the node's log."))
}

/// Whether an address is found by its own machine alone.
pub(super) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
