//! Runs the commands of the object kinds: `pennon flag`, `policy`, `segment` and so on.
//!
//! `-o json` prints the node's response, so scripts see the documented shapes. Tables may change.

pub mod args;
mod autopilot;
mod experiment;
pub(super) mod flag;
mod metric;
mod overview;
pub mod past;
mod setting;
pub(super) mod webhook;

use pennon_client::api::{Object, ObjectName, ops};
use pennon_raft_store::command::Kind;
use serde_json::json;

use self::args::{EnvironmentVerb, ObjectCommand, Verb};
use super::{lists, token, write};
use crate::failure::Failure;
use crate::output::terminal::{Paint, pretty, shown};
use crate::remote::connection::Asking;
use crate::remote::scope;

pub async fn run(command: ObjectCommand, asking: Asking) -> Result<(), Failure> {
    match command {
        ObjectCommand::Generic { kind, env, verb } => {
            generic(&asking, kind, env.as_deref(), verb).await
        }
        ObjectCommand::Experiment(verb) => verb.run(&asking).await,
        ObjectCommand::Autopilot(verb) => verb.run(&asking).await,
        ObjectCommand::Pending(verb) => verb.run(&asking).await,
        ObjectCommand::Webhook(verb) => verb.run(&asking).await,
        ObjectCommand::Metric(verb) => verb.run(&asking).await,
        ObjectCommand::Segment(verb) => verb.run(&asking).await,
        ObjectCommand::ListFlags(list) => list.run(&asking).await,
        ObjectCommand::Flag(verb) => verb.run(&asking).await,
        ObjectCommand::Environment(EnvironmentVerb::Create {
            key,
            from: Some(from),
            preview,
            yes,
            why,
        }) => super::edit::environment::copy(&asking, from, key, preview, why, yes).await,
        ObjectCommand::DeleteEnvironment(command) => {
            super::edit::environment::delete(&asking, command.key, command.why, command.yes).await
        }
        ObjectCommand::Environment(EnvironmentVerb::Create {
            key, preview, why, ..
        }) => {
            let place = ObjectName::new(Kind::Environment.as_str(), None, &key);
            let settings = if preview {
                json!({"preview": true})
            } else {
                json!({})
            };
            write::create(&asking, &place, &settings, &why).await
        }
        ObjectCommand::Environment(EnvironmentVerb::Edit {
            key,
            fields,
            review,
        }) => fields.save(&asking, &key, &review).await,
        ObjectCommand::DeleteWithPolicies(command) => command.run_with_policies(&asking).await,
        ObjectCommand::Token(verb) => token::run(verb, asking).await,
    }
}

async fn generic(
    asking: &Asking,
    kind: Kind,
    env: Option<&str>,
    verb: Verb,
) -> Result<(), Failure> {
    // With --env, a flag's history, diff and undo are those of its policy.
    let place = |key: &str| match (kind, env) {
        (Kind::Flag, Some(env)) => ObjectName::policy(env, key),
        _ => ObjectName::new(kind.as_str(), env, key),
    };
    let suggested = scope::variable().unwrap_or("ENV".into());
    let suggest_policy = |text: &str, command: String| {
        if kind == Kind::Flag && env.is_none() && asking.terminal.is_table() {
            asking
                .terminal
                .note(format!("{text}:\n  pennon flag {}", shown(&command)));
        }
    };
    let note_settings_only = |key: &str, command: &str| {
        if kind == Kind::Environment {
            let text =
                "note: this covers only the environment's settings. For its flags and segments:";
            asking
                .terminal
                .note(format!("{text}\n  pennon {command} {}", shown(key)));
        }
    };
    match verb {
        Verb::List => lists::run(asking, kind, env).await,
        Verb::Get(args) if kind == Kind::Setting => setting::get(asking, &place(&args.key)).await,
        Verb::Get(args) if let (Kind::Flag, Some(env)) = (kind, env) => {
            overview::run(asking, env, &args.key).await
        }
        Verb::Get(args) => {
            get(asking, &place(&args.key)).await?;
            suggest_policy(
                "To see what it serves",
                format!("get {} --env {suggested}", args.key),
            );
            Ok(())
        }
        Verb::Put(command) => command.run(asking, &place(&command.key)).await,
        Verb::Delete(command) => command.run(asking, &place(&command.key)).await,
        Verb::Diff(command) => {
            note_settings_only(&command.key, "audit --env");
            command.run(asking, &place(&command.key)).await
        }
        Verb::History { args, limit } => {
            lists::history(asking, &place(&args.key), limit).await?;
            suggest_policy(
                "To see who enabled it, or changed its targeting",
                format!("history {} --env {suggested}", args.key),
            );
            Ok(())
        }
        Verb::Undo(command) => {
            note_settings_only(&command.key, &format!("undo --since {} --env", command.to));
            command.run(asking, &place(&command.key)).await?;
            suggest_policy(
                "Targeting policies were not changed. To take one back",
                format!("undo {} --env {suggested} --to VERSION", command.key),
            );
            Ok(())
        }
    }
}

/// Shows one object.
async fn get(asking: &Asking, place: &ObjectName) -> Result<(), Failure> {
    let object = asking.call(ops::GetObject::new(place)).await?;
    if !asking.terminal.is_table() {
        return asking.terminal.value(&object.json());
    }

    heading(asking, &object)?;
    asking.terminal.line(shown(&pretty(&object.value)))
}

/// Prints which version of an object this is, and whose.
pub(crate) fn heading(asking: &Asking, object: &Object) -> Result<(), Failure> {
    let text = |text: &Option<String>| text.as_deref().map(shown).unwrap_or_default();
    let head = format!(
        "{}  version {}",
        asking.terminal.paint(shown(&object.key), Paint::Bold),
        object.version
    );
    let since = match (
        text(&object.updated_at).as_str(),
        text(&object.updated_by).as_str(),
    ) {
        ("", _) => String::new(),
        (at, "") => format!("  {at}"),
        (at, by) => format!("  {at} by {by}"),
    };
    asking.terminal.line(format!(
        "{head}{}",
        asking.terminal.paint(since, Paint::Dim)
    ))
}
