//! The values that a server embeds in a page, for the web provider to start from.

use pennon_evaluator::{HOST, OnStale, Subject};
use serde_json::{Map, Value, json};

use super::{Evaluation, Page};
use crate::snapshot::held::{ClientSnapshot, Source};

impl Page<'_> {
    /// As `Client::browser_flags`.
    pub fn browser_flags(&self, subject: &Subject, application: Option<&str>) -> String {
        let judgement = self.judge();
        let Some(held) = self
            .held
            .filter(|held| held.visibility.is_some() || held.source == Source::Code)
        else {
            return Value::Null.to_string(); // I12
        };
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
        let all = self.decide_all(judgement, hostless.as_ref().unwrap_or(subject), None);
        // A stale pin takes some results from a later snapshot, in which a flag may have become server-only.
        let visible = all.filter(|(flag, found)| {
            let source = found.held.get().unwrap_or(held);
            shows(held, flag, application) && shows(source, flag, application) // I12
        });
        let flags = Vec::from_iter(visible.filter_map(|(flag, found)| ofrep_result(flag, &found)));
        let json = json!({ "version": held.snapshot.version(), "subject_key": subject.key(), "flags": flags });
        script_safe(&json.to_string())
    }
}

fn shows(held: &ClientSnapshot, flag: &str, application: Option<&str>) -> bool {
    match &held.visibility {
        Some(visibility) => visibility.shows(flag, application),
        // The flags of a test are all visible.
        None => held.source == Source::Code,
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
