//! Judges what an environment's applications do: who is gone, whose token expires, and which reads are mistakes.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use pennon_client::api::{ClientList, Mistake, UsageList};

use super::finding::{Finding, State};
use super::seen::EnvironmentSeen;
use crate::commands::clients::{
    client_name, incomplete, is_service, may_omit_absent, unknown_refused,
};
use crate::commands::objects::lists::moment;
use crate::output::terminal::{counted, some_of};

const NAMED_MAX: usize = 5;
const MISTAKES_MAX: usize = 20;
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);

pub(super) fn applications(seen: &EnvironmentSeen, now: Timestamp) -> Vec<Finding> {
    let env = &seen.name;
    let mut found = Vec::new();
    if let Ok(list) = &seen.clients {
        found.extend(absent(env, list));
        if may_omit_absent(list) {
            let text = format!("environment {env}: {}", incomplete(list));
            found.push(Finding::new(State::Unknown, "clients", text));
        }
        found.extend(expiring(env, list, now));
    }
    if let Ok(list) = &seen.usage {
        found.extend(mistakes(env, list));
    }
    // What keeps the status from being read is reported with it.
    let failure = seen.clients.as_ref().err().or(seen.usage.as_ref().err());
    if let Some(refusal) = failure.filter(|_| seen.status.is_ok()) {
        let text = format!(
            "environment {env}: could not read its clients or their usage: {}",
            refusal.why
        );
        found.push(Finding::new(State::Unknown, "clients", text));
    }
    found
}

/// One finding for each service and state.
fn absent(env: &str, list: &ClientList) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for client in list.others.iter().filter(|one| one.excused != Some(true)) {
        let (state, todo) = match client.state.as_str() {
            "out-of-contact" => ("out of contact", "check their network and logs"),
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
            .entry((&client.service, noun, state, todo))
            .or_default()
            .push(client.id.clone());
    }
    let known = groups
        .into_iter()
        .map(|((service, noun, state, todo), ids)| {
            let service = service
                .as_ref()
                .map_or(String::new(), |name| format!(" of {name}"));
            let text = format!(
                "environment {env}: {}{service} {state}, and may serve old values: {}",
                counted(ids.len(), noun),
                some_of(&ids, NAMED_MAX)
            );
            let todo = format!(
                "If they still run, {todo}; if not, use pennon clients forget. \
             Full list: pennon clients --env {env}"
            );
            Finding::new(State::Warning, "clients", text).todo(todo)
        });
    let unknown = list.unknown_refused.map(|count| {
        let text = format!("environment {env}: {}", unknown_refused(count));
        Finding::new(State::Warning, "clients", text).todo(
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
        Finding::new(State::Warning, "token-expiry", text)
            .todo("Give them a new token before then.")
    });
    findings.collect()
}

fn mistakes(env: &str, list: &UsageList) -> impl Iterator<Item = Finding> {
    let listed = list.mistakes.iter().take(MISTAKES_MAX).map(move |mistake| {
        let (what, todo) = explained(env, mistake);
        let reads = &mistake.reads;
        let text = format!(
            "environment {env}: {} {what} ({}, last at {})",
            reads.service,
            counted(reads.count as usize, "time"),
            moment(&reads.last_at)
        );
        Finding::new(State::Warning, "evaluations", text).todo(todo)
    });
    let more = list
        .mistakes_total
        .checked_sub(MISTAKES_MAX)
        .filter(|more| *more > 0);
    listed.chain(more.map(|more| {
        let text = format!("environment {env}: {more} less frequent mistakes are not shown");
        Finding::new(State::Warning, "evaluations", text)
    }))
}

/// What the service does, and what to do about it.
fn explained(env: &str, mistake: &Mistake) -> (String, String) {
    let flag = &mistake.flag;
    let attribute = mistake.reads.name.as_deref().unwrap_or_default();
    let deleted = format!("If it was deleted, see: pennon audit --key {flag}");
    match mistake.reads.result.as_str() {
        "not_found" if mistake.exists => (
            format!(
                "gets its default for {flag}, which is archived, has no policy here, or is outside its application"
            ),
            "Serve the flag to it, or remove the flag from its code.".into(),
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
        "missing_attribute" => (
            format!("evaluates {flag} without the attribute {attribute}"),
            "Supply the attribute, or set if_missing in the clause if it is optional.".into(),
        ),
        _ => (
            format!("evaluates {flag} with an attribute {attribute} of the wrong type"),
            format!("See what the rule compares: pennon policy get {flag} --env {env}"),
        ),
    }
}
