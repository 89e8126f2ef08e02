//! Judges what an environment's applications do: who is gone, whose token expires, and which reads are mistakes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use pennon_client::api::{
    ClientList, ClientStatus, Delivery, Finding, Laggard, LaggardState, Mistake,
};
use pennon_evaluator::Version;
use pennon_raft_store::values::Deployment;

use super::Severity;
use crate::present::words::{age, counted, cut, some_of, some_of_total};
use crate::shell::argument;
use crate::time::moment;

pub const INCOMPLETE: &str = "the list of clients that are gone may be incomplete";
pub const OTHER_CLUSTER_REMEDY: &str = "delete their cache files and bootstrap data and restart them, or restore a backup of their cluster here";
const NAME_CHARS_MAX: usize = 60;
const NAMED_MAX: usize = 5;
const MISTAKES_MAX: usize = 20;
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Who has the last change.
pub fn delivery(env: &str, delivery: &Delivery, version: Version) -> Finding {
    let finding = |severity: Severity, text: String| {
        severity.finding("environment", format!("environment {env}: {text}"))
    };
    let connected = delivery.connected.unwrap_or(0);
    let counts = |one: &&Laggard| one.state != LaggardState::Disconnected;
    let missing: Vec<_> = delivery.laggards.iter().flatten().filter(counts).collect();
    if missing.is_empty() {
        let text = match connected {
            0 if let Some(services) = &delivery.remote_services => remote(services),
            0 => "no named client is connected".to_owned(),
            1 => format!("the connected client has version {version}"),
            n => format!("all {n} connected clients have version {version}"),
        };
        let unnamed = match delivery.unnamed.unwrap_or(0) {
            0 => String::new(),
            n => format!("; {n} unnamed (status unknown)"),
        };
        return finding(Severity::Good, text + &unnamed);
    }
    let named = Vec::from_iter(missing.iter().map(|one| named(one)));
    // A response names only some of a large fleet.
    let lagging = connected.saturating_sub(delivery.acknowledged.unwrap_or(0)) as usize;
    let named = some_of_total(&named, NAMED_MAX, lagging.max(named.len()));
    // Who was connected to a node that is gone has perhaps found another one.
    let is_known = |one: &&Laggard| one.state != LaggardState::NodeUnreachable;
    let state = match missing.iter().any(is_known) {
        true => Severity::Bad,
        false => Severity::Warning,
    };
    let text = format!("version {version} has not reached {named}");
    finding(state, text).with_remedy(format!(
        "Check their logs or restart them. Details: pennon status --env {env}"
    ))
}

/// Names the services that have a node evaluate, and so are in no receipt.
pub fn remote(services: &[String]) -> String {
    let names = some_of(services, NAMED_MAX);
    format!("remote clients ({names}) get changes with their next request")
}

/// A client with its version, and when it was last seen.
fn named(laggard: &Laggard) -> String {
    let seen = laggard.last_seen.map(|seen| {
        let ms = u64::try_from(seen.as_millis()).unwrap_or(u64::MAX);
        format!(", last seen {} ago", age(ms))
    });
    let (name, seen) = (cut(&laggard.id, NAME_CHARS_MAX), seen.unwrap_or_default());
    format!("{name} (at {}{seen})", laggard.version)
}

pub fn of_list(env: &str, list: &ClientList, now: Timestamp) -> Vec<Finding> {
    let mut found = absent(env, list);
    if may_omit_absent(list) {
        let text = format!("environment {env}: {}", incomplete(list));
        found.push(Severity::Unknown.finding("clients", text));
    }
    found.extend(expiring(env, list, now));
    found
}

/// One finding for each service and state.
fn absent(env: &str, list: &ClientList) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for client in list.others.iter().filter(|one| one.excused != Some(true)) {
        let (state, remedy) = match client.state.as_str() {
            "out-of-contact" => ("out of contact", "check their network and logs"),
            "rejected" if client.cause.as_deref() == Some("other-cluster") => (
                "rejected because of a higher version from another cluster",
                OTHER_CLUSTER_REMEDY,
            ),
            "rejected" => (
                "rejected because a token is missing, expired or revoked",
                "give them a new token",
            ),
            _ => continue,
        };
        let noun = if client.language.as_deref() == Some("relay") {
            "relay"
        } else {
            "client"
        };
        groups
            .entry((&client.service, noun, state, remedy))
            .or_default()
            .push(client.id.clone());
    }
    let known = groups
        .into_iter()
        .map(|((service, noun, state, remedy), ids)| {
            let service = service
                .as_ref()
                .map_or(String::new(), |name| format!(" of {name}"));
            let text = format!(
                "environment {env}: {}{service} {state}, and may serve old values: {}",
                counted(ids.len(), noun),
                some_of(&ids, NAMED_MAX)
            );
            let remedy = format!(
                "If they still run, {remedy}; if not, use pennon clients forget. \
             Full list: pennon clients --env {env}"
            );
            Severity::Warning
                .finding("clients", text)
                .with_remedy(remedy)
        });
    let unknown = list.unknown_refused.map(|count| {
        let text = format!("environment {env}: {}", unknown_refused(count));
        Severity::Warning.finding("clients", text).with_remedy(
            "Look for authentication errors in the logs of clients and relays. \
             After a recovery, replace the tokens that are newer than the backup.",
        )
    });
    known.chain(unknown).collect()
}

fn expiring(env: &str, list: &ClientList, now: Timestamp) -> Vec<Finding> {
    let is_soon = |time: &&String| {
        let time = time.parse::<Timestamp>();
        time.is_ok_and(|time| now < time && now.duration_until(time) < EXPIRY_NOTICE)
    };
    let remote = list.others.iter().filter(|one| is_service(one));
    let mut tokens = BTreeMap::<_, Vec<_>>::new();
    for client in list.items.iter().chain(remote) {
        let token = client.token_name.as_ref().or(client.token.as_ref());
        if let Some(token) = token.zip(client.token_expires_at.as_ref().filter(is_soon)) {
            tokens.entry(token).or_default().push(client_name(client));
        }
    }
    let findings = tokens.into_iter().map(|((token, time), users)| {
        let text = format!(
            "environment {env}: the token {token} expires at {} and is in use by {}",
            moment(time),
            some_of(&users, NAMED_MAX)
        );
        Severity::Warning
            .finding("token-expiry", text)
            .with_remedy("Give them a new token before then.")
    });
    findings.collect()
}

/// A change waits for more than the deployment of a version.
pub fn stuck(env: &str, key: &str, deployment: &Deployment, holds: &str) -> Finding {
    let text = format!("environment {env}: {key} waits for {deployment}: {holds}");
    let remedy = format!("Settle that, or cancel the change: pennon pending cancel {key}");
    let mut finding = Severity::Warning
        .finding("releases", text)
        .with_remedy(remedy);
    finding.pending = Some(key.into());
    finding.environment = Some(env.into());
    finding
}

/// A flag is on for clients that lack the deployment that it waited for.
pub fn returned(env: &str, flag: &str, deployment: &Deployment, clients: &str) -> Finding {
    let text = format!(
        "environment {env}: {flag} was enabled for {deployment}, \
         but is now served to {clients}"
    );
    let remedy = format!(
        "If the service was rolled back, run: pennon flag disable {flag} --env {env}. \
         Then enable it again with --once."
    );
    let mut finding = Severity::Warning
        .finding("deployments", text)
        .with_remedy(remedy);
    finding.flag = Some(flag.into());
    finding.environment = Some(env.into());
    finding
}

pub fn mistakes(env: &str, all: &[Mistake], total: usize) -> impl Iterator<Item = Finding> {
    // Each kind has its own limit, so that neither hides the other.
    let (mut missing, mut shown): (Vec<_>, Vec<_>) = all
        .iter()
        .partition(|one| one.reads.result == "missing_attribute");
    shown.truncate(MISTAKES_MAX);
    missing.truncate(MISTAKES_MAX);
    shown.extend(missing);
    let more = total.checked_sub(shown.len()).filter(|more| *more > 0);
    let listed = shown.into_iter().map(move |mistake| {
        let (what, remedy) = explained(env, mistake);
        let reads = &mistake.reads;
        let text = format!(
            "environment {env}: {} {what} ({}, last at {})",
            reads.service,
            counted(reads.count as usize, "time"),
            moment(&reads.last_at)
        );
        let mut finding = Severity::Warning
            .finding("evaluations", text)
            .with_remedy(remedy);
        finding.flag = mistake.exists.then(|| mistake.flag.clone());
        finding
    });
    listed.chain(more.map(|more| {
        let text = format!("environment {env}: {more} more mistakes are not shown");
        Severity::Warning
            .finding("evaluations", text)
            .with_remedy("The console's page Clients lists up to 100.")
    }))
}

/// Names the services that would get different values if a flag could not be read. The defaults are by flag and service.
pub fn differing_defaults(
    env: &str,
    all: &BTreeMap<&str, BTreeMap<&str, BTreeSet<bool>>>,
) -> Vec<Finding> {
    let mut found = Vec::new();
    for (flag, defaults) in all.iter().take(MISTAKES_MAX) {
        let [with_true, with_false] = [true, false].map(|value| {
            let services = defaults.iter().filter(|(_, own)| own.contains(&value));
            let services = services.map(|(service, own)| match own.len() {
                1 => (*service).to_owned(),
                _ => format!("some reads of {service}"),
            });
            let services = Vec::from_iter(services);
            some_of(&services, NAMED_MAX)
        });
        let text = format!(
            "environment {env}: the default of {flag} in the code is true in {with_true}, \
             but false in {with_false}"
        );
        let mut finding = Severity::Warning.finding("defaults", text).with_remedy(
            "Use one default, or they disagree when the flag is removed \
             or a process starts in an outage.",
        );
        finding.flag = Some((*flag).into());
        found.push(finding);
    }
    if let more @ 1.. = all.len().saturating_sub(MISTAKES_MAX) {
        let text = format!("environment {env}: the defaults of {more} more flags differ");
        found.push(Severity::Warning.finding("defaults", text));
    }
    found
}

/// What the service does, and what to do about it.
fn explained(env: &str, mistake: &Mistake) -> (String, String) {
    let flag = &mistake.flag;
    let attribute = mistake.reads.name.as_deref().unwrap_or_default();
    let deleted = format!("If it was deleted, see: pennon audit --key {flag}");
    match mistake.reads.result.as_str() {
        "not_found" if mistake.is_hidden == Some(true) => (
            format!("gets its default for {flag}, which is hidden from browsers"),
            format!("If every visitor may see it: pennon flag visibility {flag} all"),
        ),
        "not_found" if mistake.exists => (
            format!(
                "gets its default for {flag}, which is archived, has no policy here, or is outside its application"
            ),
            format!(
                "Serve the flag to it, or remove the flag from its code. Before a launch, \
                 this gives everyone the off value: pennon flag disable {} --env {env}",
                argument(flag)
            ),
        ),
        "not_found" => (
            format!("reads {flag}, which does not exist"),
            match &mistake.nearest {
                Some(nearest) => format!("Did it mean {nearest}? {deleted}"),
                None => format!(
                    "Create the flag, or correct the code or alert that names it. {deleted}"
                ),
            },
        ),
        "wrong_type" => (
            format!("reads {flag} as the wrong type, and gets its default"),
            format!("See the flag's type: pennon flag get {flag}"),
        ),
        "missing_attribute" => {
            let others = mistake.other_flags.map_or(String::new(), |count| {
                format!(" and {}", counted(count, "other flag"))
            });
            let mut remedy = "Supply the attribute, which rules, splits \
                              and kill switches for some subjects need."
                .to_owned();
            if let Some(command) = &mistake.if_optional {
                remedy += &format!(" If it is optional, this changes no result: {command}");
            }
            let what = format!("evaluates {flag}{others} without the attribute {attribute}");
            (what, remedy)
        }
        _ => (
            format!("evaluates {flag} with an attribute {attribute} of the wrong type"),
            format!("See what the rule compares: pennon policy get {flag} --env {env}"),
        ),
    }
}

/// `ID (SERVICE)`.
pub fn client_name(client: &ClientStatus) -> String {
    match client
        .service
        .as_ref()
        .filter(|service| **service != client.id)
    {
        Some(service) => format!("{} ({service})", client.id),
        None => client.id.clone(),
    }
}

pub fn incomplete(list: &ClientList) -> String {
    let text = INCOMPLETE;
    match &list.missing_members {
        Some(names) => format!("{text}: no list from {}", names.join(", ")),
        None => text.into(),
    }
}

pub fn is_service(client: &ClientStatus) -> bool {
    matches!(client.state.as_str(), "remote" | "on-demand")
}

/// Whether the list may lack clients that are gone, because a node's list was late or the response was truncated.
pub fn may_omit_absent(list: &ClientList) -> bool {
    list.others_incomplete == Some(true)
        || list.missing_members.is_some()
        || list.others.len() < list.others_total
}

pub fn unknown_refused(count: u64) -> String {
    let clients = counted(count as usize, "unknown client");
    format!("{clients} rejected in the last 10 minutes, for a token that is missing or invalid")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_laggard_is_judged_by_its_state() {
        for (state, severity, text) in [
            ("disconnected", "good", "no named client is connected"),
            ("node-unreachable", "warning", "has not reached cart"),
            ("connected", "bad", "cart (at 70, last seen 900ms ago)"),
        ] {
            let laggard = json!({"id": "cart", "state": state, "version": 70, "last_seen_ms": 900});
            let status = serde_json::from_value(json!({"laggards": [laggard]})).unwrap();
            let found = delivery("prod", &status, Version::MAX);
            assert_eq!(found.severity, severity);
            assert!(found.text.contains(text), "{}", found.text);
        }
    }

    #[test]
    fn an_incomplete_or_truncated_list_is_not_good() {
        let incomplete = build!(ClientList {
            others_incomplete: Some(true)
        });
        let truncated = build!(ClientList { others_total: 1 });
        for list in [incomplete, truncated] {
            let found = of_list("prod", &list, Timestamp::UNIX_EPOCH);
            assert_eq!(found.len(), 1);
            assert_eq!(found[0].severity, "unknown");
            assert_eq!(found[0].text, format!("environment prod: {INCOMPLETE}"));
        }
    }

    #[test]
    fn laggards_that_a_response_does_not_name_are_counted() {
        let laggard = json!({"id": "shop", "environment": "e", "node": "n1", "version": 6, "state": "connected", "last_seen_ms": null});
        let status = json!({
            "environment": "e", "version": 7, "changed_at": 7, "digest": "", "staleness_bound_ms": 10_000,
            "connected": 4_000, "acknowledged": 0, "laggards": vec![laggard; 1_000], "laggards_total": 4_000,
        });
        let text = super::delivery(
            "e",
            &serde_json::from_value(status).unwrap(),
            super::Version::MAX,
        )
        .text;
        assert!(text.ends_with("shop (at 6) and 3995 more"), "{text}");
    }
}
