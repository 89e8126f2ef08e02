//! Looks for probable mistakes in stored flags, policies and segments.

use super::finding::{Finding, State};
use crate::cli::commands::repository::configuration;
use crate::cli::output::warnings::describe;
use crate::cli::remote::connection::Asking;

const CHECK: &str = "policies";

pub(super) async fn check(asking: &Asking, environment: Option<&str>) -> Vec<Finding> {
    let Ok(Ok(stored)) = tokio::time::timeout(asking.timeout, configuration(asking)).await else {
        let text =
            "policies were not checked: reading them needs a quorum and a writer or admin token";
        return vec![Finding::new(State::Unknown, CHECK, text)];
    };
    let mut found = Vec::new();
    for (object, value) in &stored.0 {
        if object
            .environment()
            .zip(environment)
            .is_none_or(|(of, wanted)| of.as_str() == wanted)
        {
            let warnings = stored.warnings(object, Some(value), None).into_iter();
            found.extend(warnings.map(|warning| {
                Finding::new(
                    State::Warning,
                    CHECK,
                    format!("{object} {}", describe(&warning)),
                )
            }));
        }
    }
    if found.is_empty() {
        found.push(Finding::new(
            State::Good,
            CHECK,
            "no warnings in stored policies",
        ));
    }
    found
}
