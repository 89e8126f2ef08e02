//! What was probably meant, when a flag or an environment does not exist, and why an answer takes long.
//!
//! What must hold: a hint is extra. Whatever goes wrong while looking for one, the failure stays what
//! it was.

use std::collections::BTreeSet;
use std::time::Duration;

use pennon_client::api::{Object, ObjectName, ops};
use pennon_editing::edits::list;
use pennon_editing::kinds::KINDS;
use pennon_raft_store::command::Kind;
use strsim::osa_distance;

use crate::failure::Failure;
use crate::output::terminal::{shown, some_of};
use crate::remote::connection::CliContext;

/// So many flags are compared with what was typed; in a larger cluster only the first ones.
const FLAGS_MAX: u32 = 10_000;

/// So many environments are named.
const ENVIRONMENTS_MAX: usize = 10;

/// A name is meant when at most one in so many of its letters has to change.
const LETTERS_PER_SLIP: usize = 4;

/// The longest name that is compared, in characters: keys may be longer, slips are not.
const CHARS_MAX: usize = 256;

/// So long somebody waits without a word.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Says what is wrong with the cluster when a command takes long, if that is why.
pub async fn why_it_takes_long(context: Option<CliContext>) {
    let Some(context) = context else { return };
    tokio::time::sleep(SILENCE_MAX).await;
    let context = CliContext {
        admin: context.admin.with_timeout(SILENCE_MAX),
        ..context
    };
    if let Ok((cluster, _)) = context.call_freshest(ops::GetCluster::new).await
        && !cluster.is_healthy()
    {
        context
            .terminal
            .note(format!("still waiting; {}", shown(&cluster.verdict)));
    }
}

/// Adds the name that was probably meant in place of one that does not exist.
pub(crate) async fn with_nearest(
    context: &CliContext,
    missing: &ObjectName,
    failure: Failure,
) -> Failure {
    let list = match missing.kind.as_str() {
        "environment" => return with_environment(context, &missing.key, failure).await,
        "pending" => return failure.hint("To find its ID: pennon pending list"),
        "policy" => ops::ListObjects::new("flag", None),
        kind => ops::ListObjects::new(kind, missing.environment.as_deref()),
    };
    match nearest(
        &missing.key,
        &keys(context, list.limit(FLAGS_MAX))
            .await
            .unwrap_or_default(),
    ) {
        Some(meant) => failure.hint(format!("Did you mean {}?", shown(meant))),
        None => failure,
    }
}

/// Warns if nothing uses a project. Projects need not be created, so a mistyped one is valid.
pub async fn check_project(context: &CliContext, project: &str) -> Result<(), Failure> {
    let mut context = context.clone();
    context.admin = context.admin.with_timeout(SILENCE_MAX);
    let first = ops::ListFlags::new().project(project).limit(1);
    if !context.call(first).await?.items.is_empty() {
        return Ok(());
    }
    let mut used = BTreeSet::new();
    let mut visit = |one: Object| {
        used.extend(one.value["project"].as_str().map(String::from));
        let roles = one.value["limited_roles"].as_object().into_iter().flatten();
        let roles = roles.flat_map(|(_, roles)| list(roles));
        used.extend(roles.filter_map(|role| Some(role.as_str()?.split_once(':')?.1.to_owned())));
    };
    context.each(Kind::Flag, None, &mut visit).await?;
    for env in &context.list(Kind::Environment, None).await?.items {
        context
            .each(Kind::Segment, Some(&env.key), &mut visit)
            .await?;
    }
    let users = match context.each(Kind::Token, None, visit).await {
        Ok(()) => "flag, segment or token",
        Err(_) => "flag or segment that you can see",
    };
    if !used.contains(project) {
        let used = Vec::from_iter(used);
        let meant = nearest(project, &used).map(|name| format!("; did you mean {name}?"));
        let text = format!("warning: no {users} uses project {project} yet");
        context
            .terminal
            .note(shown(&(text + &meant.unwrap_or_default())));
    }
    Ok(())
}

/// Adds, to a failure because something does not exist, the environment that was probably meant.
async fn with_environment(context: &CliContext, env: &str, failure: Failure) -> Failure {
    let keys = match keys(context, ops::ListObjects::new("environment", None)).await {
        Some(keys) if keys.is_empty() => {
            return failure.hint(format!(
                "No environments exist yet: pennon env create {}",
                shown(env)
            ));
        }
        Some(keys) if !keys.iter().any(|key| key == env) => keys,
        _ => return failure,
    };
    if let Some(meant) = nearest(env, &keys) {
        return failure.hint(format!("Did you mean {}?", shown(meant)));
    }
    let names = some_of(&keys, ENVIRONMENTS_MAX);
    failure.hint(format!("Available environments: {names}"))
}

/// The command line that applies `verb` to an object.
pub(crate) fn command(object: &ObjectName, verb: &str) -> String {
    let spec = KINDS.iter().find(|spec| spec.name() == object.kind);
    let command = spec.map_or(object.kind.as_str(), |spec| spec.command);
    match &object.environment {
        Some(env) => format!("pennon {command} {verb} {} --env {env}", object.key),
        None => format!("pennon {command} {verb} {}", object.key),
    }
}

/// The keys of the first page of a list; `None` when it cannot be read.
async fn keys(context: &CliContext, list: ops::ListObjects) -> Option<Vec<String>> {
    let list = context.call(list).await.ok()?.into_inner();
    Some(list.items.into_iter().map(|item| item.key).collect())
}

/// The name that is a slip or two away, if it is no other than what was typed.
fn nearest<'a>(typed: &str, names: &'a [String]) -> Option<&'a str> {
    if typed.chars().count() > CHARS_MAX || names.iter().any(|name| name == typed) {
        return None;
    }
    let steps = names.iter().map(|name| (osa_distance(typed, name), name));
    let (steps, name) = steps.min()?;
    let most = (typed.chars().count() / LETTERS_PER_SLIP).max(1);
    (steps <= most).then_some(name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swapped_letters_count_as_one_typo() {
        let names = ["prod".to_owned()];
        assert_eq!(nearest("prdo", &names), Some("prod"));
        assert_eq!(nearest("rpdo", &names), None);
    }

    #[test]
    fn only_what_is_near_is_meant() {
        let names = ["checkout.new-ui", "search.ranking-v2", "a"].map(str::to_owned);
        assert_eq!(nearest("chekcout.new_ui", &names), Some("checkout.new-ui"));
        assert_eq!(nearest("checkout.new-ui", &names), None);
        assert_eq!(nearest("payments", &names), None);
        assert_eq!(nearest(&"a".repeat(CHARS_MAX + 1), &names), None);
        assert_eq!(nearest("x", &[]), None);
    }
}
