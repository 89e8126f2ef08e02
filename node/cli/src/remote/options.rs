//! Puts a node's refusal in the terms of the command line: options instead of JSON pointers, and the names that were
//! probably meant.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use pennon_client::api::{NotFoundProblem, ObjectName};
use pennon_editing::edits::list;

use super::connection::CliContext;
use super::hints;
use crate::failure::Failure;

/// An option or argument that was given.
struct Given {
    /// `--off-variant` or `URL`.
    label: String,
    values: Vec<String>,
}

impl Given {
    /// Whether it sets a field, such as `window_seconds` or `tags`.
    fn sets(&self, field: &str) -> bool {
        let name = self
            .label
            .trim_start_matches('-')
            .to_lowercase()
            .replace('-', "_");
        let field = field.trim_end_matches("_seconds").trim_end_matches("_ms");
        name.trim_start_matches("add_").trim_end_matches('s') == field.trim_end_matches('s')
            || (name == "serve" && field == "variant")
            || (name == "condition" && field == "when")
    }
}

fn given(command: &Command, matches: &ArgMatches) -> Vec<Given> {
    if let Some((name, inner)) = matches.subcommand() {
        return command
            .find_subcommand(name)
            .map_or(Vec::new(), |command| given(command, inner));
    }
    let all = command.get_arguments().filter_map(|argument| {
        let id = argument.get_id().as_str();
        matches
            .value_source(id)
            .filter(|source| *source != ValueSource::DefaultValue)?;
        let name = argument
            .get_value_names()
            .and_then(<[_]>::first)
            .map_or(id, |name| name.as_str());
        Some(Given {
            label: argument
                .get_long()
                .map_or(name.to_uppercase(), |long| format!("--{long}")),
            values: matches
                .get_raw(id)?
                .map(|value| value.to_string_lossy().into())
                .collect(),
        })
    });
    // The first argument names the object, and is no field of it.
    all.filter(|one| one.label != "FLAG").collect()
}

pub async fn explained(
    context: &CliContext,
    command: &Command,
    matches: &ArgMatches,
    mut failure: Failure,
) -> Failure {
    let problem = failure.problem();
    if let Ok(NotFoundProblem {
        missing: Some(missing),
        ..
    }) = serde_json::from_value(problem.clone())
    {
        return hints::with_nearest(context, &missing, failure).await;
    }
    let given = given(command, matches);
    let find = |field: &str| given.iter().find(|one| one.sets(field));
    // A pointer is the right way to name a place in a user's own JSON.
    if find("file").or(find("value")).is_some() {
        return failure;
    }
    let option_at = |pointer: &str| pointer.strip_prefix('/')?.rsplit('/').find_map(find);
    let environment = find("env")
        .and_then(|env| env.values.first())
        .map(String::as_str);
    let option = list(&problem["faults"])
        .first()
        .and_then(|fault| option_at(fault["pointer"].as_str()?));
    for missing in option
        .into_iter()
        .flat_map(|option| named_objects(option, environment))
    {
        failure = hints::with_nearest(context, &missing, failure).await;
    }
    failure.with_places(|pointer| match pointer.strip_prefix("/variants/") {
        // The rest is a place in the user's own value.
        Some(place) => Some(format!(
            "{} {place}",
            find("variants").map_or("variant", |one| &one.label)
        )),
        None => Some(option_at(pointer)?.label.clone()),
    })
}

/// The objects that an option refers to.
fn named_objects(option: &Given, environment: Option<&str>) -> Vec<ObjectName> {
    let mut objects = Vec::new();
    for value in &option.values {
        let (kind, environment, keys) = match option.label.as_str() {
            "--when" | "--condition" if let Some((_, keys)) = value.split_once("in_segment ") => {
                ("segment", environment, keys)
            }
            "--holdout" => ("segment", environment, value.as_str()),
            "--denominator" => ("metric", None, value.as_str()),
            "PREREQUISITE" => ("flag", None, value.as_str()),
            _ => continue,
        };
        objects.extend(
            keys.split(',')
                .map(|key| ObjectName::new(kind, environment, key.trim())),
        );
    }
    objects
}
