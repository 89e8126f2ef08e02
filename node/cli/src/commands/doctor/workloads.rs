//! Judges the workloads file of a node or relay, by its metrics.

use super::finding::{Finding, State};
use super::seen::{Numbers, value};

pub(super) fn problems(numbers: &Numbers) -> Vec<Finding> {
    let mut labels = Vec::from_iter(
        numbers
            .all("pennon_workload_problem")
            .map(|(labels, _)| labels),
    );
    labels.sort_unstable();
    let findings = labels.into_iter().map(|labels| {
        let entry = value(labels, "entry").unwrap_or("?");
        let (text, todo) = match value(labels, "problem") {
            Some("file") => (
                "its workloads file is invalid, so it uses the earlier \
                 entries and cannot restart"
                    .into(),
                "Its log names the mistake.",
            ),
            Some("token") => (
                format!("the token of workload {entry} has expired, was revoked or does not exist"),
                "Remove the entry, or give it the ID of a valid token from \
                 pennon token create --id ID --no-secret.",
            ),
            Some("no-keys") => (
                format!("it has no keys for workload {entry}, so it refuses every JWT of that"),
                "Its log says why. Check the issuer, and the entry's \
                 jwks-file, jwks-url and ca-file.",
            ),
            _ => (
                format!(
                    "the keys of workload {entry} cannot be refreshed, so \
                     a JWT with a new key fails"
                ),
                "Its log says why. Check the issuer, and the entry's \
                 jwks-file, jwks-url and ca-file.",
            ),
        };
        Finding::new(State::Warning, "workloads", text).todo(todo)
    });
    findings.collect()
}
