//! Looks for probable mistakes in stored flags, policies and segments.

use super::finding::{Checked, Finding, State, checked};
use crate::commands::repository::configuration;
use crate::output::warnings::describe;
use crate::remote::connection::Asking;

const CHECK: &str = "policies";

pub(super) async fn check(asking: &Asking, environment: Option<&str>) -> Vec<Finding> {
    let unknown =
        "policies were not checked: reading them needs a quorum and a writer or admin token";
    checked(asking, CHECK, unknown, findings(asking, environment)).await
}

async fn findings(asking: &Asking, environment: Option<&str>) -> Checked {
    let (stored, mut found) = (configuration(asking).await?, Vec::new());
    for (object, value) in &stored.0 {
        let both = object.environment().zip(environment);
        if both.is_none_or(|(of, wanted)| of.as_str() == wanted) {
            for warning in stored.warnings(object, Some(value), None) {
                let text = format!("{object} {}", describe(&warning));
                found.push(Finding::new(State::Warning, CHECK, text));
            }
        }
    }
    Ok((found, Some("no warnings in stored policies".into())))
}
