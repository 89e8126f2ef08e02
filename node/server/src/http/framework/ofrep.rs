//! Errors of OFREP's evaluation routes, as its specification has them. They remain problem documents too.

use axum::extract::Request;
use http::Uri;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use pennon_client::api;
use percent_encoding::percent_decode_str;
use serde_json::Map;

use super::answer::Answer;
use super::problem::{Problem, Slug};
use super::route::Route;

const PATH: &str = "/ofrep/v1/evaluate/flags";

pub(crate) fn is_evaluation(route: &Route) -> bool {
    route.path.contains(PATH)
}

/// Some providers append their path to a base URL that ends with a slash, and others need that slash.
pub(super) fn without_doubled_slash(uri: &Uri) -> Option<Uri> {
    let (base, rest) = uri.path_and_query()?.as_str().split_once("//ofrep/")?;
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("{base}/ofrep/{rest}").parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Adds what a provider reads. Some look for metadata in every response.
pub(crate) fn coded(problem: Problem, code: &str) -> Problem {
    let details = problem.detail().to_owned();
    problem.with(build!(api::OpenFeatureError {
        error_code: Some(code.into()),
        error_details: Some(details),
        metadata: Some(Map::new())
    }))
}

/// What the errors of one request depend on. Most requests have none, so it is only read then.
pub(super) struct OfrepErrors {
    uri: Uri,
    accepts_problem: bool,
}

impl OfrepErrors {
    pub(super) fn of(rows: &[&Route], request: &Request) -> Option<Self> {
        rows.iter().find(|route| is_evaluation(route))?;
        let accepted = request.headers().get_all(ACCEPT).iter();
        Some(Self {
            uri: request.uri().clone(),
            accepts_problem: accepted
                .filter_map(|value| value.to_str().ok())
                .any(|value| value.contains("application/problem+json")),
        })
    }

    /// None in a bulk evaluation.
    fn key(&self) -> Option<String> {
        let (_, rest) = self.uri.path().split_once(PATH)?;
        let key = percent_decode_str(rest.strip_prefix('/')?);
        Some(key.decode_utf8_lossy().into_owned())
    }

    /// Also completes the errors that arise before the handler runs.
    pub(super) fn answer(self, problem: Problem) -> Answer {
        let key = self.key();
        let problem = match problem.slug() {
            // The only code that the specification allows with this status.
            Slug::NotFound if key.is_some() => coded(problem, "FLAG_NOT_FOUND"),
            _ if problem.fields().contains_key("errorCode") => problem,
            _ => coded(problem, "GENERAL"),
        };
        let answer = problem
            .with(build!(api::OpenFeatureError { key }))
            .into_answer();
        match self.accepts_problem {
            true => answer,
            false => answer.header(CONTENT_TYPE, HeaderValue::from_static("application/json")),
        }
    }
}
