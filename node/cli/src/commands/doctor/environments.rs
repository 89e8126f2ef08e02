//! Judges what applications get: whether an environment is served, and who lacks its last change.
//!
//! What must hold: whoever is connected and lacks it is named, some of them at least.

use pennon_client::admin::{EnvironmentStatus, Laggard, LaggardState};

use super::applications::applications;
use super::finding::{Finding, State};
use super::judge::unseen;
use super::seen::{Access, EnvironmentSeen, Refusal, Seen};
use crate::output::terminal::{age, counted, cut, some_of_total};

/// So many of those who lack a version are named.
const NAMED_MAX: usize = 5;

/// The longest name of an application that is shown, in characters.
const NAME_CHARS_MAX: usize = 60;

pub(super) fn environments(seen: &Seen) -> Vec<Finding> {
    const CHECK: &str = "environments";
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
    let each = all.iter().flat_map(|one| {
        let served = std::iter::once(environment(one, &seen.access));
        served.chain(applications(one, seen.now))
    });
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

fn environment(seen: &EnvironmentSeen, access: &Access) -> Finding {
    let (state, text, todo) = match (&seen.served, &seen.status) {
        (Err(refusal), _) => unserved(&seen.name, refusal, access),
        (Ok(()), Ok(status)) => who_has_it(status),
        (Ok(()), Err(refusal)) if refusal.is_denied() => {
            let text = "this token can fetch flags but cannot read delivery status";
            (State::Good, text.to_owned(), None)
        }
        (Ok(()), Err(refusal)) => {
            let text = format!("could not read delivery status: {}", refusal.why);
            (State::Unknown, text, None)
        }
    };
    let text = format!("environment {}: {text}", seen.name);
    Finding {
        todo,
        ..Finding::new(state, "environment", text)
    }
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

fn who_has_it(status: &EnvironmentStatus) -> Found {
    let (delivery, version) = (&status.delivery, status.changed_at);
    let counts = |one: &&Laggard| one.state != LaggardState::Disconnected;
    let missing: Vec<_> = delivery.laggards.iter().filter(counts).collect();
    if missing.is_empty() {
        let text = match delivery.connected {
            0 => "no named client is connected".to_owned(),
            1 => format!("the connected client has version {version}"),
            n => format!("all {n} connected clients have version {version}"),
        };
        let unnamed = match delivery.unnamed {
            0 => String::new(),
            n => format!("; {n} unnamed (status unknown)"),
        };
        return (State::Good, text + &unnamed, None);
    }
    let named = Vec::from_iter(missing.iter().map(|one| named(one)));
    // A response names only some of a large fleet.
    let lagging = delivery.connected.saturating_sub(delivery.acknowledged) as usize;
    let named = some_of_total(&named, NAMED_MAX, lagging.max(named.len()));
    // Who was connected to a node that is gone has perhaps found another one.
    let is_known = |one: &&Laggard| one.state != LaggardState::NodeUnreachable;
    let state = match missing.iter().any(is_known) {
        true => State::Bad,
        false => State::Warning,
    };
    let text = format!("version {version} has not reached {named}");
    let all = format!("Details: pennon status --env {}", status.environment);
    let todo = format!("Check their logs or restart them. {all}");
    (state, text, Some(todo))
}

/// Who lacks a version, what he has, and when he was heard of.
fn named(laggard: &Laggard) -> String {
    let seen = laggard.last_seen.map(|seen| {
        let ms = u64::try_from(seen.as_millis()).unwrap_or(u64::MAX);
        format!(", last seen {} ago", age(ms))
    });
    let (name, seen) = (cut(&laggard.id, NAME_CHARS_MAX), seen.unwrap_or_default());
    format!("{name} (at {}{seen})", laggard.version)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn laggards_that_a_response_does_not_name_are_counted() {
        let laggard = json!({"id": "shop", "environment": "e", "node": "n1", "version": 6, "state": "connected", "last_seen_ms": null});
        let status = json!({
            "environment": "e", "version": 7, "changed_at": 7, "digest": "", "staleness_bound_ms": 10_000,
            "connected": 4_000, "acknowledged": 0, "laggards": vec![laggard; 1_000], "laggards_total": 4_000,
        });
        let (_, text, _) = super::who_has_it(&serde_json::from_value(status).unwrap());
        assert!(text.ends_with("shop (at 6) and 3995 more"), "{text}");
    }
}
