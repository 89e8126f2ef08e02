//! Judges what `pennon doctor` was told: addresses, the token, the cluster, clocks.
//!
//! What must hold: it asks nobody and looks at no clock; what could not be looked at is unknown, and never good or
//! bad; whatever is not good says what to do, unless there is nothing to do.
//!
//! Left out: each member (`member.rs`), applications (`environments.rs`).

use jiff::SignedDuration;
use pennon_client::admin::{Cluster, Member};
use pennon_editing::version::{holds_level, mixed_releases};
use pennon_evaluator::Code;

use super::environments::{environments, is_of_clients};
use super::finding::{Finding, State};
use super::member::{self, is_loopback};
use super::seen::{Access, Given, Reached, Ready, Refusal, Seen, Silence};
use super::setup;
use crate::commands::cluster::tolerance;

/// An answer that took longer is worth a look, in milliseconds.
const ANSWER_MS_MAX: u128 = 1_000;

/// Clocks may be so far apart. `Date` tells them to two seconds.
const CLOCKS_APART_MAX: SignedDuration = SignedDuration::from_secs(5);

/// Everything that was found, in the order in which one looks.
pub(super) fn judge(seen: &Seen) -> Vec<Finding> {
    let mut found = addresses(&seen.given);
    let Some(base) = seen.base else {
        return found;
    };
    found.extend(seen.given.iter().filter_map(super::relay::relay));
    found.extend(seen.given.iter().filter_map(super::relay::connections));
    found.extend(seen.given.iter().flat_map(super::relay::workloads));
    if seen.is_at_relay() {
        found.extend(super::environments::at_relay(seen));
        return found;
    }
    let cluster = &seen.given[base].cluster;
    found.push(token(&seen.access, cluster.as_ref().ok()));
    match cluster {
        Ok(cluster) => found.extend(of_cluster(cluster, seen)),
        Err(refusal) => found.push(unseen_cluster(refusal)),
    }
    found.extend(member::all(seen));
    found.extend(setup::settings(seen));
    found.extend(clocks(seen));
    found.extend(environments(seen));
    found.extend(node_findings(seen));
    found
}

/// The findings of the node that are not listed under an environment, and what it did not check.
fn node_findings(seen: &Seen) -> Vec<Finding> {
    let all = match &seen.findings {
        Ok(all) => all,
        Err(refusal) => return vec![not_checked(refusal)],
    };
    let others = all.iter().filter(|one| !is_of_clients(one));
    let mut found: Vec<Finding> = others.cloned().map(Finding::from).collect();
    if seen.access.with.as_ref().is_err_and(Refusal::is_denied) {
        let unchecked = Finding::new(State::Unknown, "webhooks", "webhooks were not checked");
        found.push(unchecked.todo("Use an admin token."));
    }
    found
}

fn not_checked(refusal: &Refusal) -> Finding {
    const WHAT: &str = "clients, policies, events, pending changes and webhooks were not checked";
    let finding = |reason| Finding::new(State::Unknown, "findings", format!("{WHAT}: {reason}"));
    if refusal.is_denied() {
        return finding("not authorized").todo("Use an admin or writer token.");
    }
    finding(&refusal.why)
}

fn addresses(given: &[Given]) -> Vec<Finding> {
    let mut known = given
        .iter()
        .filter_map(|one| Some((one.place.url.as_str(), one.cluster_id()?)));
    let first = known.next();
    let is_member = |name: &str| {
        let clusters = given.iter().filter_map(|one| one.cluster.as_ref().ok());
        clusters
            .flat_map(|cluster| &cluster.members)
            .any(|member| member.name == name)
    };
    given
        .iter()
        .map(|one| address(one, first, is_member))
        .collect()
}

/// Judges an address beside the first one of which the cluster is known.
fn address(
    given: &Given,
    first: Option<(&str, &str)>,
    is_member: impl Fn(&str) -> bool,
) -> Finding {
    const CHECK: &str = "address";
    let url = &given.place.url;
    let node = match &given.place.node {
        Ok(node) => node,
        Err(silence) => {
            let (text, todo) = unreached(silence);
            return Finding::new(State::Bad, CHECK, format!("{url}: {text}")).todo(todo);
        }
    };
    if let (Some((other, theirs)), Some(its)) = (first, given.cluster_id())
        && its != theirs
    {
        let text =
            format!("{url} belongs to a different cluster than {other}: {its}, not {theirs}");
        return Finding::new(State::Bad, CHECK, text).todo(
            "Remove one of them from --url or PENNON_URL to avoid mixing flags from two clusters.",
        );
    }
    if let Some(name) = node.numbers.relay_name() {
        return Finding::new(State::Good, CHECK, format!("{url}: relay {name} responds"));
    }
    let name = node.numbers.about("node").unwrap_or("a node");
    // The member check names it.
    if first.is_some() && setup::has_no_data(node) && is_member(name) {
        return Finding::new(State::Good, CHECK, format!("{url}: {name} responds"));
    }
    if let (Some(_), None, Ready::No(why)) = (first, given.cluster_id(), &node.ready) {
        // Only its metrics can show that it has no cluster.
        if node.numbers.about("node").is_none() {
            let text = format!("{url}: {name} responds but is not ready: {why}");
            return Finding::new(State::Bad, CHECK, text).todo(
                "Its metrics did not arrive either. Check its links, also for the \
                 loss of large packets.",
            );
        }
        let text = format!("{url}: {name} responds but has not joined a cluster: {why}");
        return Finding::new(State::Bad, CHECK, text);
    }
    let text = format!("{url}: {name} responds");
    let Some(ms) = node.took.map(|took| took.as_millis()) else {
        return Finding::new(State::Good, CHECK, text);
    };
    let text = format!("{text} in {ms} ms");
    match ms > ANSWER_MS_MAX {
        true => Finding::new(State::Warning, CHECK, text)
            .todo("Retry. If latency stays high, check the network and the node's load."),
        false => Finding::new(State::Good, CHECK, text),
    }
}

/// What it means that no node is known to be at an address, and what to do.
pub(super) fn unreached(silence: &Silence) -> (String, &'static str) {
    let why = silence.why.trim_start_matches("cannot connect: ");
    match silence.reached {
        Reached::Nothing => (
            format!("cannot resolve the host name: {why}"),
            "Check the spelling and this machine's DNS configuration.",
        ),
        Reached::Named => (
            format!("connection failed: {why}"),
            "Check that the host is up and that no firewall blocks the port.",
        ),
        Reached::Refused => (
            "connection refused".to_owned(),
            "Start the node or correct the address. If the node exited, check its log.",
        ),
        Reached::Connected if silence.code == Some(Code::TlsRequired) => (
            "the server requires TLS".to_owned(),
            "Use https:// in the URL.",
        ),
        Reached::Connected if silence.code == Some(Code::TlsUnsupported) => (
            "the server does not use TLS".to_owned(),
            "Use http:// in the URL.",
        ),
        Reached::Connected if silence.code == Some(Code::UntrustedCertificate) => (
            format!("the server certificate is not trusted: {why}"),
            "If it has expired, renew it with pennon init --renew, pennon tls create --dir DIR or \
             its issuer. Otherwise pass its CA with --ca-file FILE, and use a name that it lists.",
        ),
        Reached::Connected if silence.code == Some(Code::TimedOut) => (
            "connected, but the request timed out".to_owned(),
            "Check the port. If it is correct, the node is unresponsive: save its log and restart it.",
        ),
        Reached::Connected => (
            format!("connected, but the response is not from a Pennon node: {why}"),
            "Check the port and any proxy between this machine and the node.",
        ),
    }
}

fn token(access: &Access, cluster: Option<&Cluster>) -> Finding {
    const CHECK: &str = "token";
    let finding = |state, text: &str| Finding::new(state, CHECK, text);
    let close = "To turn on authentication: pennon serve --admin-token-file FILE on every node.";
    let refusal = match (&access.token, &access.with) {
        (None, Ok(())) => {
            let members = cluster.map_or(&[][..], |cluster| &cluster.members);
            let text = "authentication is off: anyone who can reach a node has full access";
            return match members.iter().all(|member| is_loopback(&member.api)) {
                true => finding(State::Good, text),
                false => finding(State::Warning, text).todo(close),
            };
        }
        (Some(token), Ok(())) if token.needless => {
            let text = "the token is ignored because authentication is off: anyone who can reach a node has full access";
            return finding(State::Warning, text).todo(close);
        }
        (Some(_), Ok(())) => return finding(State::Good, "the token has admin access"),
        (_, Err(refusal)) => refusal,
    };
    match (&access.token, refusal.status) {
        (None, Some(401 | 403)) => finding(
            State::Warning,
            "the cluster requires a token, but none was provided",
        )
        .todo("Provide one with --token-file, --token or PENNON_TOKEN."),
        (Some(_), Some(401)) => finding(
            State::Bad,
            &format!("the token was rejected: {}", refusal.why),
        )
        .todo("Ask a cluster administrator for a new one: pennon token create."),
        (Some(_), Some(403)) => {
            finding(State::Good, refusal.caller.as_ref().unwrap_or(&refusal.why))
        }
        _ => unseen(CHECK, "the token's permissions", refusal),
    }
}

/// Says that a check could not be made, which is nobody's failure.
pub(super) fn unseen(check: &'static str, what: &str, refusal: &Refusal) -> Finding {
    let finding = |text| Finding::new(State::Unknown, check, text);
    match refusal.status {
        Some(401 | 403) => finding(format!("not authorized to read {what}")),
        // What is said of the nodes tells why, once.
        Some(503) => finding(format!("could not read {what}: temporarily unavailable")),
        _ => finding(format!("could not read {what}: {}", refusal.why)),
    }
}

fn unseen_cluster(refusal: &Refusal) -> Finding {
    let found = unseen("cluster", "the cluster status", refusal);
    match refusal.is_denied() {
        true => found.todo("Use an admin or writer token."),
        false => found,
    }
}

fn of_cluster(cluster: &Cluster, seen: &Seen) -> Vec<Finding> {
    let cause = cut_off(cluster, seen).or_else(|| setup::lost_majority(seen, cluster));
    let found = [cause.unwrap_or_else(|| verdict(cluster))].into_iter();
    let more = [
        voters(cluster),
        changing(cluster),
        releases(cluster),
        held_level(cluster),
    ];
    found.chain(more.into_iter().flatten()).collect()
}

/// What there is to say when the node that was asked has lost a cluster that goes on.
fn cut_off(cluster: &Cluster, seen: &Seen) -> Option<Finding> {
    if cluster.failure_tolerance >= 0 && cluster.leader.is_some() {
        return None;
    }
    let asked = &seen.given.get(seen.base?)?.place.node;
    let asked = asked.as_ref().ok()?.numbers.about("node")?;
    let nodes = member::nodes(seen).into_iter();
    let others = nodes.filter(|(name, node)| *name != asked && member::has_leader(node));
    let others: Vec<&str> = others.map(|(name, _)| name).collect();
    if others.is_empty() {
        return None;
    }
    let others = others.join(", ");
    let text =
        format!("{asked} is partitioned from the cluster, which is still available at {others}");
    let todo = format!("Check the network of {asked}. To query another node, use --url.");
    Some(Finding::new(State::Bad, "cluster", text).todo(todo))
}

fn verdict(cluster: &Cluster) -> Finding {
    const CHECK: &str = "cluster";
    if cluster.is_healthy() {
        let may = tolerance(cluster);
        let text = format!(
            "the cluster is healthy, at version {}; {may}",
            cluster.version
        );
        return Finding::new(State::Good, CHECK, text);
    }
    let todo = match (cluster.failure_tolerance, cluster.leader) {
        (..0, _) => {
            "Start the unreachable nodes, or repair their peer connections. See docs/runbook.md#pennonquorumlost."
        }
        (_, None) => {
            "An election takes a few seconds, and longer on slow disks. If none ends, see docs/runbook.md#no-leader."
        }
        _ => "See the member checks below, and docs/runbook.md.",
    };
    Finding::new(
        State::Bad,
        CHECK,
        format!("the cluster: {}", cluster.verdict),
    )
    .todo(todo)
}

/// A number of voters that lets no more fail than one voter less would.
fn voters(cluster: &Cluster) -> Option<Finding> {
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    let is_odd = !voters.is_multiple_of(2) && voters != 1;
    if is_odd || voters == 0 || cluster.changing {
        return None;
    }
    let text = match voters {
        1 => "there is only 1 voter: writes fail while it is down".to_owned(),
        2 => "there are 2 voters: writes fail while either is down".to_owned(),
        n => format!(
            "there are {n} voters, which tolerate no more failures than {}",
            n - 1
        ),
    };
    let todo = match voters {
        1 | 2 => {
            "Three voters tolerate one failure. Start another node, and without autopilot run: \
             pennon cluster add NAME."
        }
        _ => "Use an odd number of voters: pennon cluster add NAME, pennon cluster demote NAME.",
    };
    Some(Finding::new(State::Warning, "voters", text).todo(todo))
}

fn changing(cluster: &Cluster) -> Option<Finding> {
    let found = || {
        Finding::new(State::Warning, "change", "membership change in progress")
            .todo("It completes once the new voters have caught up: pennon cluster status --watch.")
    };
    cluster.changing.then(found)
}

/// Members of several releases: an upgrade that was begun.
fn releases(cluster: &Cluster) -> Option<Finding> {
    let text = mixed_releases(cluster)?;
    let todo =
        "Upgrade the remaining nodes one at a time. Some features need all nodes to be upgraded.";
    Some(Finding::new(State::Warning, "release", text).todo(todo))
}

/// A hold on some members ends for good when those are rebuilt without it.
fn held_level(cluster: &Cluster) -> Option<Finding> {
    const CHECK: &str = "feature-level";
    let level = cluster.feature_level;
    // A hold below the cluster's level came too late, and holds nothing.
    let holds = |member: &&Member| holds_level(member) && member.feature_level >= Some(level);
    let (holders, others): (Vec<_>, Vec<_>) = cluster.members.iter().partition(holds);
    let names = |members: &[&Member]| {
        Vec::from_iter(members.iter().map(|one| one.name.as_str())).join(", ")
    };
    let late = Vec::from_iter(others.iter().copied().filter(|one| holds_level(one)));
    if !late.is_empty() {
        let text = format!(
            "PENNON_MAX_FEATURE_LEVEL on {} comes too late: the cluster is at level {level}",
            names(&late)
        );
        let todo = "The upgrade cannot be taken back. Remove the setting.";
        return Some(Finding::new(State::Warning, CHECK, text).todo(todo));
    }
    let held = format!("feature level {level} is held by PENNON_MAX_FEATURE_LEVEL on");
    // Neither a member of an older release nor one that is down can say whether it has the setting.
    let mut lacking = others.clone();
    lacking.retain(|one| one.feature_level > Some(level));
    let text = match (&holders[..], &others[..], &lacking[..]) {
        ([], ..) => return None,
        (_, [], _) => format!("{held} every member, so the upgrade can be taken back"),
        (_, _, []) => format!(
            "{held} {}, so the upgrade can be taken back",
            names(&holders)
        ),
        _ => {
            let text = format!("{held} {}, but not on {}", names(&holders), names(&lacking));
            return Some(Finding::new(State::Warning, CHECK, text).todo(
                "Set it on every member, or replacing a machine can raise the \
                 level for good. To keep the release, remove it everywhere.",
            ));
        }
    };
    let text = format!("{text}; meanwhile no rollout starts or takes a step");
    Some(Finding::new(State::Good, CHECK, text))
}

/// The clocks of all nodes against each other, and against the one here.
fn clocks(seen: &Seen) -> Option<Finding> {
    const CHECK: &str = "clocks";
    const TODO: &str = "Synchronize clocks with NTP. Certificate validation and history timestamps depend on them.";
    let clocks: Vec<_> = member::nodes(seen)
        .into_iter()
        .filter_map(|(name, node)| Some((name, node.clock?)))
        .collect();
    let ahead = clocks.iter().max_by_key(|(_, clock)| clock.least)?;
    let behind = clocks.iter().min_by_key(|(_, clock)| clock.most)?;
    let apart = ahead.1.least - behind.1.most;
    let warning = |text: String| Some(Finding::new(State::Warning, CHECK, text).todo(TODO));
    if apart > CLOCKS_APART_MAX {
        let (ahead, behind) = (ahead.0, behind.0);
        return warning(format!(
            "the clock of {ahead} is at least {} s ahead of {behind}",
            apart.as_secs()
        ));
    }
    let off = |by: SignedDuration, how: &str| {
        let by = by.as_secs();
        warning(format!(
            "the clock of this machine is at least {by} s {how} the nodes"
        ))
    };
    let all = || clocks.iter().map(|(_, clock)| clock);
    let (least, most) = (
        all().map(|one| one.least).min()?,
        all().map(|one| one.most).max()?,
    );
    if least > CLOCKS_APART_MAX {
        return off(least, "behind");
    }
    if -most > CLOCKS_APART_MAX {
        return off(-most, "ahead of");
    }
    let within = most.max(-least);
    let text = format!(
        "node clocks are within {} s of the local clock",
        within.as_secs() + 1
    );
    Some(Finding::new(State::Good, CHECK, text))
}

#[cfg(test)]
mod tests;
