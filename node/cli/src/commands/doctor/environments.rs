//! Judges what applications get: whether an environment is served, and who lacks its last change.
//!
//! What must hold: whoever is connected and lacks it is named, some of them at least.

use super::finding::{Finding, State};
use super::judge::unseen;
use super::seen::{Access, EnvironmentSeen, Refusal, Seen};
use super::setup;
use crate::output::terminal::counted;

pub(super) fn environments(seen: &Seen) -> Vec<Finding> {
    const CHECK: &str = "environments";
    if seen.base_node().is_some_and(setup::has_no_data) {
        let text = "not checked, because the node that was asked has no data";
        let todo = "Run doctor with the URLs of all nodes.";
        return vec![Finding::new(State::Unknown, CHECK, text).todo(todo)];
    }
    let all = match &seen.environments {
        Ok(all) => all,
        Err(refusal) => {
            let found = unseen(CHECK, "the list of environments", refusal);
            // A token that may not see all of them may be for one.
            return vec![match refusal.status {
                Some(403) => {
                    found.todo("Specify your client's environment: pennon doctor --env ENV.")
                }
                _ => found,
            }];
        }
    };
    if all.is_empty() {
        let none = Finding::new(State::Warning, CHECK, "no environments exist yet");
        return vec![none.todo("pennon env create production")];
    }
    let each = all.iter().flat_map(|one| environment(one, seen));
    let left = (seen.environments_left > 0).then(|| {
        let left = counted(seen.environments_left, "environment");
        let text = format!("{left} skipped: too many to check at once");
        Finding::new(State::Unknown, CHECK, text).todo("Select one with --env.")
    });
    each.chain(left).collect()
}

/// Whether a relay serves the environment of `--env` to this token.
pub(super) fn at_relay(seen: &Seen) -> impl Iterator<Item = Finding> {
    seen.environments.iter().flatten().map(|one| {
        let (state, text) = match &one.served {
            Ok(()) => (State::Good, "this token can fetch flags".to_owned()),
            Err(refusal) => (
                unserved(&one.name, refusal, &seen.access).0,
                format!("cannot fetch flags: {}", refusal.why),
            ),
        };
        Finding::new(
            state,
            "environment",
            format!("environment {}: {text}", one.name),
        )
    })
}

/// What keeps this token from fetching flags takes the place of the delivery status.
fn environment(one: &EnvironmentSeen, seen: &Seen) -> Vec<Finding> {
    let name = &one.name;
    let mut found: Vec<Finding> = match &seen.findings {
        Ok(all) => all
            .iter()
            .filter(|finding| is_of_clients(finding) && finding.environment.as_ref() == Some(name))
            .cloned()
            .map(Finding::from)
            .collect(),
        Err(_) => {
            let text = format!("environment {name}: this token can fetch flags");
            vec![Finding::new(State::Good, "environment", text)]
        }
    };
    if let Err(refusal) = &one.served {
        let (state, text, todo) = unserved(name, refusal, &seen.access);
        found.retain(|finding| finding.check != "environment");
        found.insert(
            0,
            Finding {
                todo,
                ..Finding::new(state, "environment", format!("environment {name}: {text}"))
            },
        );
    }
    found
}

/// Whether a node's finding is listed under its environment.
pub(super) fn is_of_clients(finding: &pennon_client::api::Finding) -> bool {
    matches!(
        finding.check.as_str(),
        "environment" | "clients" | "token-expiry" | "evaluations"
    )
}

/// What was found of an environment, and what to do.
type Found = (State, String, Option<String>);

/// Why an application that asks now would not get what it wants.
fn unserved(name: &str, refusal: &Refusal, access: &Access) -> Found {
    let why = &refusal.why;
    let (state, text, todo) = match (refusal.status, access.token) {
        (Some(404), _) => (
            State::Bad,
            "not found".to_owned(),
            "List environments with pennon env list.".to_owned(),
        ),
        (Some(503), _) => (
            State::Bad,
            format!("clients cannot fetch fresh flags: {why}"),
            "They keep using cached flags. See the cluster check.".to_owned(),
        ),
        (Some(403), Some(token)) if token.browser => (
            State::Unknown,
            "this is a browser token, which can evaluate flags but cannot fetch snapshots"
                .to_owned(),
            format!("To see values: pennon eval --all --env {name} --subject S"),
        ),
        (Some(401), Some(_)) => (
            State::Bad,
            "this token cannot fetch flags".to_owned(),
            "Use another token.".to_owned(),
        ),
        (Some(403), Some(_)) => (
            State::Bad,
            format!("this token cannot fetch flags: {why}"),
            "Select the token's environment, or use a token for this one.".to_owned(),
        ),
        _ => {
            let text = format!("could not fetch a snapshot: {why}");
            return (State::Unknown, text, None);
        }
    };
    (state, text, Some(todo))
}
