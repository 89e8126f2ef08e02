//! The console: a page for people who flip flags, from files in the binary.
//!
//! It is a caller of this API like any other, with the token of whoever looks at it, so it needs no rights and has no
//! state here. What must hold: the page runs nothing and loads nothing that is not of this node, whatever
//! is stored in flags, and no other site can show it in a frame and have somebody press what they do not see (I12).
//!
//! Left out: what the page does (`node/console`).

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

const KINDS_MODULE: &str = "kinds.js";

/// Generates the module that names the collection of each exported kind.
fn kinds_module() -> String {
    let exported = KINDS.iter().filter(|spec| spec.exported);
    let collections: serde_json::Value = exported.map(|spec| (spec.name(), spec.plural)).collect();
    format!("export const collections = {collections};\n")
}

/// Gives the page.
pub(crate) async fn page(_call: Call) -> Result<Answer, Problem> {
    Ok(guarded(HTML, pennon_console::INDEX))
}

/// Gives a part of it.
pub(crate) async fn part(call: Call) -> Result<Answer, Problem> {
    let name = call.segment("part").unwrap_or_default();
    if name == KINDS_MODULE {
        return Ok(guarded(SCRIPT, &kinds_module()));
    }
    let Some(text) = pennon_console::file(name) else {
        let detail = format!("unknown console file {name:?}; open /console/");
        return Err(Problem::new(Slug::NotFound, detail));
    };
    let media_type = match name.rsplit_once('.') {
        Some((_, "css")) => STYLE,
        Some((_, "svg")) => IMAGE,
        _ => SCRIPT,
    };
    Ok(guarded(media_type, text))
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
