//! One request, read: what handlers ask instead of touching headers and queries themselves.
//!
//! What must hold: parameters that the route does not know are refused before a handler runs, so
//! that a misspelt one cannot be silently ignored; each value is refused with the name of the
//! parameter or header it stands in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use pennon_cluster::auth::Caller;
use pennon_evaluator::{EnvironmentKey, FlagKey, KeyError, Version};
use pennon_raft_store::command::Expected;

use super::bare::Switch;
use super::parse::{self, Tags};
use super::problem::Problem;
use super::route;
use super::route::{ParamKind, Permission, Route, template_names};
use crate::core::Core;
use crate::http::App;
use crate::plane::DataPlane;

/// Objects in one page of a list unless asked otherwise, and at most.
pub(crate) const LIMIT_DEFAULT: usize = 1_000;
/// Objects in one page of a list at most.
pub(crate) const LIMIT_MAX: usize = 10_000;
/// The header that says how long whoever asks waits.
pub(crate) const TIMEOUT: &str = "Pennon-Timeout";
/// The header that names an environment where the path does not.
pub(crate) const ENVIRONMENT: &str = "Pennon-Environment";

/// One request.
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    pub(crate) route: &'static Route,
    core: Option<Arc<Core>>,
    /// The template's names with their decoded values, in its order.
    path: Vec<(&'static str, String)>,
    query: BTreeMap<String, String>,
    headers: HeaderMap,
    pub(crate) body: Bytes,
    /// That of the body; nothing for a small one.
    pub(crate) size: super::json::Size,
    /// Who sends it, and by what right.
    pub(crate) caller: Caller,
    /// How to make the connection a stream, if that was asked for.
    pub(crate) switch: Option<Switch>,
    pub(crate) breakage: Option<pennon_cluster::net::Breakage>,
    pub(crate) place: Option<Arc<pennon_cluster::net::places::Place>>,
    /// What the history records for its write, after the caller's reason.
    pub(crate) remark: std::sync::OnceLock<String>,
    started: Duration,
}

impl Call {
    /// Reads path and query of a request that fits `route`. `segments` are what stands in place of
    /// the template's names, still encoded.
    pub(crate) fn read(
        app: Arc<App>,
        route: &'static Route,
        segments: &[&str],
        query: &str,
        headers: HeaderMap,
    ) -> Result<Self, Problem> {
        let mut path = Vec::with_capacity(segments.len());
        for (name, segment) in template_names(route.path).zip(segments) {
            let value = parse::percent_decoded(segment);
            path.push((name, value.map_err(|why| Problem::parameter(name, why))?));
        }
        let mut known = BTreeMap::new();
        for (name, value) in
            parse::query_pairs(query).map_err(|why| Problem::parameter("query", why))?
        {
            let param = route.accepted_params().find(|param| param.name == name);
            let param = param.ok_or_else(|| unknown_parameter(route, &name))?;
            check(param.kind, &value).map_err(|why| Problem::parameter(&name, why))?;
            if known.insert(name.clone(), value).is_some() {
                return Err(Problem::parameter(&name, "must not be repeated"));
            }
        }
        let core = app.core();
        let started = app.plane().map_or(Duration::ZERO, |plane| plane.now());
        Ok(Self {
            app,
            route,
            core,
            path,
            query: known,
            headers,
            body: Bytes::new(),
            size: Default::default(),
            caller: Caller::Anybody,
            switch: None,
            breakage: None,
            place: None,
            remark: Default::default(),
            started,
        })
    }

    /// The node's services; a node that does not belong to a cluster yet has none.
    pub(crate) fn core(&self) -> Result<&Arc<Core>, Problem> {
        self.core
            .as_ref()
            .ok_or_else(|| Problem::not_formed(&self.app.waits_for()))
    }

    /// What serves streams and evaluations, on a node or a relay.
    pub(crate) fn plane(&self) -> Result<&Arc<DataPlane>, Problem> {
        self.app
            .plane()
            .ok_or_else(|| Problem::not_formed(&self.app.waits_for()))
    }

    /// When the request began, on the node's monotonic clock.
    pub(crate) fn started(&self) -> Duration {
        self.started
    }

    /// What stands in the path under a name of the template.
    pub(crate) fn segment(&self, name: &str) -> Option<&str> {
        let (_, value) = self.path.iter().find(|(have, _)| *have == name)?;
        Some(value)
    }

    /// The decoded parts of the path that stand for names.
    pub(crate) fn path_values(&self) -> impl Iterator<Item = &str> {
        self.path.iter().map(|(_, value)| value.as_str())
    }

    /// The environment that the request is about.
    pub(crate) fn environment(&self) -> Result<EnvironmentKey, Problem> {
        if self.segment("environment").is_some() {
            return self.key("environment");
        }
        let wrong = |why: String| Problem::in_header(ENVIRONMENT, why);
        let missing = || wrong("is required, unless the token has only one environment".to_owned());
        let text = self.named_environment().ok_or_else(missing)?;
        EnvironmentKey::try_from(text).map_err(|why| wrong(why.to_string()))
    }

    /// The same as it was given.
    pub(crate) fn named_environment(&self) -> Option<&str> {
        self.environment_named_by(&self.caller)
    }

    /// It is in the path. Some OFREP providers drop that, so an evaluation also goes by a header, or by a token that has only one.
    pub(crate) fn environment_named_by<'a>(&'a self, caller: &'a Caller) -> Option<&'a str> {
        let in_path = self.segment("environment");
        if in_path.is_some() || self.route.permission != Permission::Evaluate {
            return in_path;
        }
        if let Some(name) = self.header(ENVIRONMENT).ok().flatten() {
            return Some(name);
        }
        let token = caller.token().filter(|token| !token.covers_all())?;
        match token.environments() {
            [only] => Some(only.as_str()),
            _ => None,
        }
    }

    /// The flag in the path.
    pub(crate) fn flag(&self) -> Result<FlagKey, Problem> {
        self.key("flag")
    }

    fn key<'a, K: TryFrom<&'a str, Error = KeyError>>(&'a self, name: &str) -> Result<K, Problem> {
        let text = self.segment(name).unwrap_or_default();
        K::try_from(text).map_err(|why| Problem::parameter(name, why.to_string()))
    }

    /// Whether the request must change nothing.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.param("dry_run") == Some("true") || self.is_live_review()
    }

    pub(crate) fn is_live_review(&self) -> bool {
        self.param("live") == Some("true")
    }

    /// A parameter of the query.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Replaces a parameter that writes read, such as their reason.
    pub(crate) fn set_param(&mut self, name: &str, value: String) {
        self.query.insert(name.into(), value);
    }

    /// A duration in the query.
    pub(crate) fn duration(
        &self,
        name: &str,
        default: Duration,
        max: Duration,
    ) -> Result<Duration, Problem> {
        self.param(name).map_or(Ok(default), |text| {
            parse::duration(text, max).map_err(|why| Problem::parameter(name, why))
        })
    }

    /// How long this request may wait: a duration in the query, cut to the caller's own timeout.
    pub(crate) fn time_limit(
        &self,
        name: &str,
        default: Duration,
        max: Duration,
    ) -> Result<Duration, Problem> {
        self.patience(self.duration(name, default, max)?)
    }

    /// A duration, cut to the caller's own timeout.
    pub(crate) fn patience(&self, given: Duration) -> Result<Duration, Problem> {
        let Some(text) = self.header(TIMEOUT)? else {
            return Ok(given);
        };
        let patience = parse::duration(text, Duration::MAX);
        let patience = patience.map_err(|why| Problem::in_header(TIMEOUT, why))?;
        // Somebody who has no time left did not ask for something wrong.
        Ok(given.min(patience.max(Duration::from_millis(1))))
    }

    /// A version in the query.
    pub(crate) fn version(&self, name: &str) -> Result<Option<Version>, Problem> {
        let read = |text: &str| version(text).map_err(|why| Problem::parameter(name, why));
        self.param(name).map(read).transpose()
    }

    /// How many items a page has.
    pub(crate) fn limit(&self) -> Result<usize, Problem> {
        let Some(text) = self.param("limit") else {
            return Ok(LIMIT_DEFAULT);
        };
        whole_number(text, 1, LIMIT_MAX as u64)
            .map(|limit| limit as usize)
            .map_err(|why| Problem::parameter("limit", why))
    }

    /// How long the request may wait for freshness.
    pub(crate) fn wait(&self) -> Result<Duration, Problem> {
        self.time_limit("wait", route::WAIT_DEFAULT, route::WAIT_MAX)
    }

    /// The version the answer must have reached, from the query or the header; the greater one.
    pub(crate) fn min_version(&self) -> Result<Version, Problem> {
        let query = self.version("min_version")?;
        Ok(query
            .max(self.version_header("Pennon-Min-Version")?)
            .unwrap_or(Version::ZERO))
    }

    /// A version in a header.
    pub(crate) fn version_header(&self, name: &str) -> Result<Option<Version>, Problem> {
        let read = |text: &str| version(text).map_err(|why| Problem::in_header(name, why));
        self.header(name)?.map(read).transpose()
    }

    /// All headers.
    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// A header that must be text and come once.
    pub(crate) fn header(&self, name: &str) -> Result<Option<&str>, Problem> {
        let mut values = self.each_header_value(name);
        match (values.next().transpose()?, values.next().transpose()?) {
            (_, Some(_)) => Err(Problem::in_header(name, "must not be repeated")),
            (value, None) => Ok(value),
        }
    }

    fn header_values(&self, name: &str) -> Result<Vec<&str>, Problem> {
        self.each_header_value(name).collect()
    }

    /// A request has few headers, so comparing names is faster than normalizing and hashing this one.
    fn each_header_value(&self, name: &str) -> impl Iterator<Item = Result<&str, Problem>> {
        let all = self.headers.iter();
        let named = all.filter(move |(other, _)| other.as_str().eq_ignore_ascii_case(name));
        named.map(
            move |(_, value)| match std::str::from_utf8(value.as_bytes()) {
                Ok(text) => Ok(text.trim()),
                Err(_) => Err(Problem::in_header(name, "is not UTF-8 text")),
            },
        )
    }

    /// The precondition of a write; `None` when there is none.
    pub(crate) fn expected(&self) -> Result<Option<Expected>, Problem> {
        let (if_match, if_none) = (
            self.header_values(IF_MATCH.as_str())?,
            self.header_values(IF_NONE_MATCH.as_str())?,
        );
        let header = if if_match.is_empty() {
            "If-None-Match"
        } else {
            "If-Match"
        };
        parse::expected(&if_match, &if_none).map_err(|why| Problem::in_header(header, why))
    }

    /// The versions in If-Match when there are several; [`Call::expected`] names only the newest.
    pub(crate) fn alternatives(&self) -> Result<Vec<Version>, Problem> {
        let versions = parse::strong_versions(&self.header_values(IF_MATCH.as_str())?);
        Ok(versions
            .filter(|versions| versions.len() > 1)
            .unwrap_or_default())
    }

    /// What the caller of a read has already.
    pub(crate) fn tags(&self) -> Result<Tags, Problem> {
        Ok(parse::tags(&self.header_values(IF_NONE_MATCH.as_str())?))
    }
}

/// Says what is wrong with a value of a parameter; what a text must be beyond its length is the
/// handler's to say.
fn check(kind: ParamKind, text: &str) -> Result<(), String> {
    match kind {
        ParamKind::Word(words) if words.contains(&text) => Ok(()),
        ParamKind::Word(words) => Err(format!("{text:?} is not one of {}", words.join(", "))),
        ParamKind::Text { .. } if text.is_empty() => Err("must not be empty".to_owned()),
        ParamKind::Text { max } if text.len() > max => {
            Err(format!("is longer than the {max} bytes allowed"))
        }
        ParamKind::Text { .. } | ParamKind::AnyText => Ok(()),
        ParamKind::Version => version(text).map(drop),
        ParamKind::Integer { min, max } => whole_number(text, min, max).map(drop),
        ParamKind::Duration { max } => parse::duration(text, max).map(drop),
    }
}

fn version(text: &str) -> Result<Version, String> {
    text.parse().map_err(|why| format!("{text:?}: {why}"))
}

fn whole_number(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let number = text.parse().ok();
    let number = number.filter(|number| digits && (min..=max).contains(number));
    number.ok_or_else(|| format!("{text:?} is not an integer from {min} to {max}"))
}

fn unknown_parameter(route: &Route, name: &str) -> Problem {
    let known: Vec<_> = route.params().map(|param| param.name).collect();
    let known = match known.is_empty() {
        true => "this path accepts none".to_owned(),
        false => format!("allowed: {}", known.join(", ")),
    };
    Problem::parameter(name, format!("unknown query parameter; {known}"))
}
