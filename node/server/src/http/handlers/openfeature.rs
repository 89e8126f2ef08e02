//! The OpenFeature Remote Evaluation Protocol (OFREP 0.3): evaluation for the SDKs of other languages.
//!
//! The protocol knows no environments, so a provider is given `…/v1/environments/production` as its base URL; one that
//! does not keep the path of that needs a token of one environment, or the header `Pennon-Environment`.
//! Who may ask and what is decided
//! are as for every other evaluation (I5, I7, I12).
//!
//! A provider falls back to the default in the code when it is told an error, so here a flag that is not there is one. What goes
//! wrong is a problem document as everywhere; `framework/ofrep.rs` gives it the form that the protocol wants.
//!
//! For the same reason a stale node serves its last good state, marked `STALE`: an error would undo a kill switch.

use std::hash::{DefaultHasher, Hash, Hasher};

use http::StatusCode;
use http::header::{ETAG, HeaderValue, IF_NONE_MATCH, USER_AGENT, VARY};
use pennon_client::api;
use pennon_editing::host_values::{Ignored, well_formed};
use pennon_evaluator::{
    Detail, Evaluation, Fault, FlagKey, Freshness, Limits, OnStale, Reason, Subject, json_kind,
};
use serde_json::{Map, Value};

use super::evaluate::{self, Asked};
use super::{ofrep_stream, snapshots};
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::ofrep::coded;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::Consistency;
use crate::http::framework::{gzip, json};
use crate::settings::DisabledReason;

/// OpenFeature's providers for Go and Ruby return the default in the code for the reason `DISABLED`, which undoes a
/// kill switch. They do not name themselves; these are the user agents of their HTTP libraries.
const AGENTS_THAT_DISCARD_DISABLED: [&str; 2] = ["Go-http-client/", "Faraday v"];

/// OpenFeature's Kotlin provider rejects a bulk response that has any field but `flags`. It uses Ktor, which named
/// itself `Ktor client` before version 3.
const AGENTS_THAT_READ_ONLY_FLAGS: [&str; 2] = ["ktor-client", "Ktor client"];

/// Evaluates one flag.
pub(crate) async fn one(call: Call) -> Result<Answer, Problem> {
    let flag = call.flag().map_err(|why| coded(why, "FLAG_NOT_FOUND"))?;
    let caller = call.caller.clone();
    let disabled_as_static = wants_static(&call);
    let decide = move |asked: Asked<'_>, ignored: Option<String>| {
        let evaluation = asked.serve(&caller, &flag, |found| {
            asked.freshness == Freshness::Fresh || found.on_stale == OnStale::Serve
        });
        match (evaluation.reason, evaluation.detail) {
            (Reason::FlagNotFound, Some(Detail::Archived)) => {
                Err(format!("the flag {flag} is archived"))
            }
            (Reason::FlagNotFound, _) => Err(evaluate::why_not_found(&caller, &asked, &flag)),
            _ => {
                let as_float = asked.snapshot.has_float_variant(flag.as_str());
                let mut body = value_of(
                    &flag,
                    &evaluation,
                    asked.freshness,
                    as_float,
                    disabled_as_static,
                );
                body.metadata.ignored = ignored;
                body.metadata.own = asked
                    .metadata(&caller, &evaluation)
                    .cloned()
                    .unwrap_or_default();
                Ok(json::text(&body))
            }
        }
    };
    let (decided, found) = decided(&call, decide).await?;
    match found {
        Ok(text) => Ok(Answer::json(decided, text).named(VARY.as_str(), USER_AGENT)),
        Err(why) => Err(Problem::new(Slug::NotFound, why).decided(decided)),
    }
}

/// Evaluates every flag that is not archived, for those who then decide by themselves. They ask again now and then, and hear
/// whether anything is different.
pub(crate) async fn all(call: Call) -> Result<Answer, Problem> {
    // The event may have come from a node that is ahead of this one.
    if let Some(Ok(version)) = call.param("flagConfigEtag").map(str::parse) {
        let reached = call.plane()?.at_least(version, call.wait()?).await;
        reached.map_err(|why| Problem::read(&why))?;
    }
    let reads_more = !is_agent(&call, &AGENTS_THAT_READ_ONLY_FLAGS);
    let event_streams = ofrep_stream::advertised(&call).filter(|_| reads_more);
    let caller = call.caller.clone();
    let disabled_as_static = wants_static(&call);
    let decide = move |asked: Asked<'_>, ignored: Option<String>| {
        let flags = asked.snapshot.flags().filter_map(|flag| {
            let evaluation = asked.assign(&caller, flag);
            let as_float = asked.snapshot.has_float_variant(flag.as_str());
            // Of the flags that are there, only archived ones are not found.
            (evaluation.reason != Reason::FlagNotFound).then(|| {
                let mut body = value_of(
                    flag,
                    &evaluation,
                    asked.freshness,
                    as_float,
                    disabled_as_static,
                );
                body.metadata.own = asked
                    .metadata(&caller, &evaluation)
                    .cloned()
                    .unwrap_or_default();
                body
            })
        });
        let metadata = ignored.map(|ignored| build!(api::OpenFeatureSetMetadata { ignored }));
        json::text(&build!(api::OpenFeatureEvaluations {
            flags: flags.collect(),
            event_streams,
            metadata: metadata.filter(|_| reads_more)
        }))
    };
    let (decided, text) = decided(&call, decide).await?;
    // The tag is a hash of the body, so callers that get different reasons never share one.
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let tag = format!("\"{:016x}\"", hasher.finish());
    let known = call.header(IF_NONE_MATCH.as_str())?.unwrap_or_default();
    let mut known = known.split(',').map(str::trim);
    let answer = match known.any(|one| one.strip_prefix("W/").unwrap_or(one) == tag) {
        true => Answer::empty(StatusCode::NOT_MODIFIED).decided(decided),
        false if gzip::is_accepted(call.headers()) && text.len() >= gzip::LEN_MIN => {
            snapshots::rendered(&call, decided, || Ok(text)).await?
        }
        false => Answer::json(decided, text),
    };
    let tag = HeaderValue::try_from(tag).map_err(|why| Problem::internal(&why.to_string()))?;
    Ok(answer
        .header(ETAG, tag)
        .named(VARY.as_str(), "user-agent, accept-encoding"))
}

/// Whether this caller gets the reason `STATIC` for a disabled flag.
fn wants_static(call: &Call) -> bool {
    match call.app.disabled_reason {
        DisabledReason::Static => true,
        DisabledReason::Disabled => false,
        DisabledReason::Auto => is_agent(call, &AGENTS_THAT_DISCARD_DISABLED),
    }
}

/// Whether the caller's `User-Agent` contains one of these names.
fn is_agent(call: &Call, names: &[&str]) -> bool {
    let agent = call.header(USER_AGENT.as_str()).ok().flatten();
    agent.is_some_and(|agent| names.iter().any(|name| agent.contains(name)))
}

/// Decides for whom the body is about. `decide` also gets the names of what was ignored.
async fn decided<T: Send + 'static>(
    call: &Call,
    decide: impl FnOnce(Asked<'_>, Option<String>) -> T + Send + 'static,
) -> Result<(Decided, T), Problem> {
    let (subject, ignored) = read_context(call, parse_body(call)?)?;
    let ignored = ignored.into_names().map(|names| names.join(", "));
    evaluate::decided(call, Consistency::LastGood, subject, |asked| {
        decide(asked, ignored)
    })
    .await
}

pub(super) fn parse_body(call: &Call) -> Result<Value, Problem> {
    json::parse(&well_formed(&call.body)).map_err(|why| coded(why, "PARSE_ERROR"))
}

/// The subject of a body with a `context`, without what the caller may not set.
pub(super) fn read_context(call: &Call, mut body: Value) -> Result<(Subject, Ignored), Problem> {
    evaluate::drop_browser_host(call, body.get_mut("context"));
    let subject = subject(body, call.plane()?.view().limits());
    subject.map_err(|why| coded(Problem::faults(&why), "INVALID_CONTEXT"))
}

/// Reads `{context: {targetingKey?, …}}`; what else is in the context are attributes.
fn subject(body: Value, limits: &Limits) -> Result<(Subject, Ignored), Vec<Fault>> {
    let wrong = |at: &str, wanted: &str, found: &Value| {
        let found = json_kind(found);
        let why = format!("must be {wanted}, not {found}");
        Err(vec![Fault::new(at, why)])
    };
    let Value::Object(mut body) = body else {
        return wrong("", "an object {context}", &body);
    };
    let context = match body.remove("context") {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(context)) => context,
        Some(other) => return wrong("/context", "an object", &other),
    };
    pennon_editing::openfeature::read(context, limits)
}

/// What a provider is told of a flag.
fn value_of(
    flag: &FlagKey,
    evaluation: &Evaluation<'_>,
    freshness: Freshness,
    as_float: bool,
    disabled_as_static: bool,
) -> api::OpenFeatureEvaluation {
    let metadata = build!(api::OpenFeatureMetadata {
        config_version: evaluation.config_version,
        experiment: evaluation.experiment.map(Into::into),
        on_stale: (evaluation.on_stale == OnStale::Default).then(|| "default".into()),
        detail: evaluation.detail.map(|detail| detail.as_str().into())
    });
    let mut told = build!(api::OpenFeatureEvaluation {
        key: flag.to_string(),
        reason: evaluation.reason.for_openfeature(freshness).into(),
        variant: evaluation.variant.map(Into::into),
        metadata
    });
    // I5: without a value the default in the code holds.
    let is_served = freshness == Freshness::Fresh || evaluation.on_stale == OnStale::Serve;
    if let Some(value) = evaluation.value.filter(|_| is_served) {
        // Some SDKs tell `1` from `1.0`, so all variants of a flag are the same kind of number.
        told.value = Some(match value.as_f64() {
            Some(number) if as_float => number.into(),
            _ => value.to_json(),
        });
        // Without a value the reason stays: then the default in the code is the right result.
        if disabled_as_static && told.reason == "DISABLED" {
            told.reason = "STATIC".into();
            told.metadata.disabled = Some(true);
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::{
        ConfigSnapshot, Extended, FlagConfig, NoReferences, Snapshot, TargetingPolicy, Version,
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn a_context_is_a_subject() {
        let read = |body| subject(body, &Limits::default()).map(|(subject, _)| subject);
        let body = json!({"context": {"targetingKey": "u", "country": "DE", "age": null}});
        assert_eq!(read(body), Ok(Subject::new("u").with("country", "DE")));
        for nobody in [
            json!({}),
            json!({"context": null}),
            json!({"context": {}, "new": 1}),
            json!({"context": {"targetingKey": true, "subject_key": "u"}}),
        ] {
            assert_eq!(read(nobody), Ok(Subject::new("")));
        }
        let long = "x".repeat(Limits::default().context_len_max);
        for (body, at) in [
            (json!([]), ""),
            (json!({"context": 1}), "/context"),
            (json!({"context": {"long": long}}), "/context"),
        ] {
            let faults = read(body).unwrap_err();
            assert_eq!(faults[0].pointer, at);
        }
    }

    #[test]
    fn a_flag_that_may_not_be_stale_leaves_it_to_the_code() {
        let served = |on_stale: &str, freshness| {
            let config = json!({"type": "boolean", "variants": {"on": true}, "off_variant": "on", "on_stale": on_stale});
            let (flag, at) = ("a".try_into().unwrap(), Version::ZERO);
            let config = Extended::<FlagConfig>::parse(&flag, &config.to_string()).unwrap();
            let policy = Extended::<TargetingPolicy>::parse(
                r#"{"enabled":true,"default":{"variant":"on"}}"#,
            );
            let (policy, limits) = (policy.unwrap(), Limits::default());
            let state = policy
                .compile(&config, [at; 3], &NoReferences, &limits)
                .unwrap();
            let environment = "e".try_into().unwrap();
            let states = vec![state.encoded(&environment)];
            let snapshot = ConfigSnapshot::new(environment, at, states).unwrap();
            let snapshot = Snapshot::load(&snapshot).unwrap();
            let evaluation = snapshot.evaluate("a", &Subject::default());
            let told = value_of(&flag, &evaluation, freshness, false, false);
            (told.value.is_some(), told.reason)
        };
        let stale = Freshness::Stale;
        assert_eq!(served("serve", stale), (true, "STALE".into()));
        assert_eq!(served("default", stale), (false, "STALE".into()));
        let fresh = served("default", Freshness::Fresh);
        assert_eq!(fresh, (true, "STATIC".into()));
    }
}
