//! The values that a server embeds in a page, for the web provider to start from.

use pennon_evaluator::{HOST, OnStale, Subject};
use serde_json::{Map, Value, json};

use super::{Evaluation, Page};
use crate::snapshot::held::Source;

impl Page<'_> {
    /// As `Client::browser_flags`.
    pub fn browser_flags(&self, subject: &Subject, application: Option<&str>) -> String {
        self.warn_if_stopped_and_stale();
        let Some(held) = self
            .held
            .filter(|held| held.visibility.is_some() || held.source == Source::Code)
        else {
            return Value::Null.to_string(); // I12
        };
        // Only the flags of a test have none, and they are all visible.
        let visibility = held.visibility.as_deref();
        if let Some((name, visibility)) = application.zip(visibility)
            && !visibility.applications.contains_key(name)
        {
            let warning = format!(
                "no browser token of this environment has the application {name:?}, so its pages get no flags"
            );
            self.terms
                .exposures
                .counts()
                .warn_once(&warning, || warning.clone());
        }
        // A browser cannot enter a canary.
        let hostless = subject
            .attribute(HOST)
            .map(|_| subject.clone().with(HOST, ""));
        let all = self.decide_all(hostless.as_ref().unwrap_or(subject), None);
        let visible =
            all.filter(|(flag, _)| visibility.is_none_or(|one| one.shows(flag, application)));
        let flags = Vec::from_iter(visible.filter_map(|(flag, found)| ofrep_result(flag, &found)));
        let json = json!({ "version": held.snapshot.version(), "subject_key": subject.key(), "flags": flags });
        script_safe(&json.to_string())
    }
}

fn ofrep_result(flag: &str, found: &Evaluation<'_>) -> Option<Value> {
    let answer = found.answer()?;
    let mut metadata =
        Map::from_iter([("config_version".to_owned(), json!(answer.config_version))]);
    let optional = [
        ("experiment", answer.experiment),
        ("detail", answer.detail.map(|detail| detail.as_str())),
        (
            "on_stale",
            (answer.on_stale == OnStale::Default).then_some("default"),
        ),
    ];
    metadata.extend(
        optional
            .into_iter()
            .filter_map(|(name, text)| Some((name.to_owned(), json!(text?)))),
    );
    let reason = answer.reason.for_openfeature(found.freshness());
    let mut result =
        json!({ "key": flag, "reason": reason, "variant": answer.variant, "metadata": metadata });
    if let Some(value) = found.value() {
        result["value"] = value.to_json();
    }
    Some(result)
}

/// In JSON these characters occur only inside strings, where an escape means the same.
fn script_safe(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                safe += &format!("\\u{:04x}", u32::from(character))
            }
            _ => safe.push(character),
        }
    }
    safe
}
