//! The console: a page for people who flip flags, from files in the binary.
//!
//! It is a caller of this API like any other, with the token of whoever looks at it, so it needs no rights and has no
//! state here. What must hold: the page runs nothing and loads nothing that is not of this node, whatever
//! is stored in flags, and no other site can show it in a frame and have somebody press what they do not see (I12).
//!
//! Left out: what the page does (`../../console/`).

use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY};
use http::header::{X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS};
use pennon_editing::kinds::KINDS;

use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::problem::{Problem, Slug};

/// Everything from this node, and nothing that stands in the page itself.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HTML: &str = "text/html";
const STYLE: &str = "text/css";
const SCRIPT: &str = "text/javascript";
const IMAGE: &str = "image/svg+xml";

/// What a part of the page can be.
pub(crate) const MEDIA_TYPES: &[&str] = &[STYLE, SCRIPT, IMAGE];
/// What the page itself is.
pub(crate) const PAGE: &[&str] = &[HTML];

struct Part {
    name: &'static str,
    text: &'static str,
}

macro_rules! parts {
    ($($name:literal)*) => {
        &[$(Part { name: $name, text: include_str!(concat!("../../console/", $name)) }),*]
    };
}

static INDEX: &str = include_str!("../../console/index.html");
static PARTS: &[Part] = parts![
    "api.js" "change.js" "dom.js" "icon.svg" "json.js" "main.js" "receipts.js" "session.js" "store.js"
    "style.css" "builder/definition.js" "builder/managed.js" "builder/policy.js" "builder/rules.js"
    "pages/clients.js" "pages/cluster.js" "pages/experiments.js" "pages/flag.js" "pages/flags.js" "pages/history.js"
    "pages/import.js" "pages/objects.js" "pages/releases.js" "pages/results.js" "pages/rollout.js"
    "pages/segments.js" "pages/tokens.js" "pages/webhooks.js"
    "ui/controls.js" "ui/description.js" "ui/draft.js" "ui/health.js" "ui/layout.js" "ui/plots.js" "ui/review.js"
    "builder/suggestions.js" "pages/cleanup.js" "pages/subject.js" "ui/bulk.js" "ui/filters.js" "ui/palette.js" "ui/picker.js"
    "ui/snippet.js" "ui/subject.js" "ui/switch.js"
    "ui/followers.js" "ui/rights.js" "pages/usage.js" "ui/chart.js"
    "pages/incident.js" "pages/overview.js" "ui/agenda.js" "ui/ramp.js" "ui/saved.js" "ui/sentences.js"
];

const KINDS_MODULE: &str = "kinds.js";

/// Generates the module that names the collection of each exported kind.
fn kinds_module() -> String {
    let exported = KINDS.iter().filter(|spec| spec.exported);
    let collections: serde_json::Value = exported.map(|spec| (spec.name(), spec.plural)).collect();
    format!("export const collections = {collections};\n")
}

/// Gives the page.
pub(crate) async fn page(_call: Call) -> Result<Answer, Problem> {
    Ok(guarded(HTML, INDEX))
}

/// Gives a part of it.
pub(crate) async fn part(call: Call) -> Result<Answer, Problem> {
    let name = call.segment("part").unwrap_or_default();
    if name == KINDS_MODULE {
        return Ok(guarded(SCRIPT, &kinds_module()));
    }
    let Some(part) = PARTS.iter().find(|part| part.name == name) else {
        let detail = format!("unknown console file {name:?}; open /console/");
        return Err(Problem::new(Slug::NotFound, detail));
    };
    let media_type = match part.name.rsplit_once('.') {
        Some((_, "css")) => STYLE,
        Some((_, "svg")) => IMAGE,
        _ => SCRIPT,
    };
    Ok(guarded(media_type, part.text))
}

/// Sends who typed no more than the address of the node to the page. The way is relative, because something in front
/// of the node may have a path of its own.
pub(crate) async fn begin(_call: Call) -> Result<Answer, Problem> {
    let place = HeaderValue::from_static("console/");
    Ok(Answer::empty(StatusCode::SEE_OTHER).header(LOCATION, place))
}

fn guarded(media_type: &'static str, text: &str) -> Answer {
    let guards: [(HeaderName, &'static str); 4] = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    let answer = Answer::text(StatusCode::OK, media_type, text.to_owned());
    guards.into_iter().fold(answer, |answer, (name, value)| {
        answer.header(name, HeaderValue::from_static(value))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_file_of_the_page_is_served() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console");
        let entries = |folder: &std::path::Path| {
            folder
                .read_dir()
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .collect::<Vec<_>>()
        };
        let files = entries(&root).into_iter().flat_map(|path| {
            if path.is_dir() {
                entries(&path)
            } else {
                vec![path]
            }
        });
        let served = PARTS
            .iter()
            .map(|part| part.name)
            .chain(["index.html"])
            .map(|name| root.join(name));
        assert_eq!(BTreeSet::from_iter(files), BTreeSet::from_iter(served));
    }
}
