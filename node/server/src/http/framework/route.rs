//! What a row of the route table says. Types and words only; the rows are in `routes`.
//!
//! What must hold: whoever needs to know something about a path (the router, the OpenAPI document,
//! the check of tokens) reads it from the row; nothing is said twice.

use std::time::Duration;

pub(crate) use pennon_client::api::Verb;
use pennon_client::api::{Operation, ops};
use pennon_cluster::net::BoxFuture;
use pennon_editing::kinds::KindSpec;

use super::answer::Answer;
use super::call::Call;
use super::problem::{Problem, Slug};

/// How long a read waits for freshness unless asked otherwise.
pub(crate) const WAIT_DEFAULT: Duration = Duration::from_secs(5);
/// The longest such wait.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a write waits for its outcome unless asked otherwise.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The longest such wait.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// What a caller must be allowed to do; `access` says who is. Without tokens everybody is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Anybody.
    Public,
    /// Read source configuration and what is derived from it, rules included.
    Read,
    /// Evaluate flags of one environment; never see rules.
    Evaluate,
    /// Receive snapshots and streams of one environment.
    Stream,
    /// Change source configuration; `scoped`: of the environment in the path alone.
    Write {
        /// Whether the environment in the path bounds what is changed.
        scoped: bool,
    },
    /// Change source configuration; the handler holds each write in the body to what it is about.
    WriteEach,
    /// Change the roster of one environment: the editor role for all its projects.
    Roster,
    /// Report events: any token of the environment.
    Report,
    /// Follow the cluster and report for clients: a relay token.
    Relay,
    /// Everything.
    Admin,
}

impl Permission {
    /// The word in documents.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Read => "read",
            Self::Evaluate => "evaluate",
            Self::Stream => "stream",
            Self::Report => "report",
            Self::Roster => "roster",
            Self::Relay => "relay",
            Self::Write { scoped: true } => "write-environment",
            Self::Write { scoped: false } => "write",
            Self::WriteEach => "write-each",
            Self::Admin => "admin",
        }
    }
}

/// What runs a request.
pub(crate) type Handler = fn(Call) -> BoxFuture<'static, Result<Answer, Problem>>;

/// What a query parameter holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ParamKind {
    Text {
        max: usize,
    },
    /// The handler cleans it.
    AnyText,
    Version,
    Integer {
        min: u64,
        max: u64,
    },
    Duration {
        max: Duration,
    },
    Word(&'static [&'static str]),
}

/// One query parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Param {
    pub(crate) name: &'static str,
    pub(crate) kind: ParamKind,
    pub(crate) about: &'static str,
}

/// Which headers of preconditions and repetition a request may carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conditions {
    /// None.
    Nothing,
    /// If-None-Match, answered by 304.
    Read,
    /// A write that must carry one of the preconditions.
    WriteRequired,
    /// A write that may carry one.
    WriteOptional,
    /// A write whose preconditions are in its body.
    WriteInBody,
}

impl Conditions {
    /// Whether the request changes source configuration.
    pub(crate) fn is_write(self) -> bool {
        matches!(
            self,
            Self::WriteRequired | Self::WriteOptional | Self::WriteInBody
        )
    }
}

/// What a request body is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Body {
    /// Its component schema.
    pub(crate) schema: &'static str,
    /// Its length at most, in bytes.
    pub(crate) max: usize,
    /// Whether it grows with an outage. Then whoever may call the route may fill it, with any number of values.
    pub(crate) is_incident: bool,
}

/// What a successful answer is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Gives {
    /// JSON of a component schema; `etag`: with an entity tag.
    Json { schema: &'static str, etag: bool },
    /// JSON of a component schema, or its items one a line.
    Lines { schema: &'static str },
    /// JSON of a component schema, or its figures as CSV.
    Table { schema: &'static str },
    /// JSON of a ConfigSnapshot with an entity tag, and which cluster its version is of; `newest`: with
    /// the staleness bound.
    Snapshot { schema: &'static str, newest: bool },
    /// A stream of messages.
    Stream,
    /// A file of this media type.
    Bytes(&'static str),
    /// Text for people.
    Text,
    /// What a browser shows, of one of these media types.
    Page(&'static [&'static str]),
    /// Another path to ask.
    Elsewhere,
    /// No body.
    Nothing,
}

/// One row.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) method: Verb,
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
    pub(crate) operation: &'static str,
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) body: Option<Body>,
    pub(crate) query: &'static [&'static [Param]],
    /// Whether `Pennon-Min-Version` is heard.
    pub(crate) min_version: bool,
    pub(crate) conditions: Conditions,
    pub(crate) gives: Gives,
    pub(crate) errors: &'static [Slug],
    /// The object kind, for the routes that every kind has.
    pub(crate) kind: Option<&'static KindSpec>,
    pub(crate) handler: Handler,
}

impl Route {
    /// The same row with another limit for its body, in bytes.
    pub(crate) const fn body_max(mut self, max: usize) -> Route {
        if let Some(body) = &mut self.body {
            body.max = max;
        }
        self
    }

    /// The same row, whose body describes an incident of any size.
    pub(crate) const fn for_incidents(mut self) -> Route {
        if let Some(body) = &mut self.body {
            body.is_incident = true;
        }
        // About 45,000 alerts.
        self.body_max(32 << 20)
    }

    /// The same row, whose JSON response has an entity tag or has none.
    pub(crate) const fn etag(mut self, is_tagged: bool) -> Route {
        if let Gives::Json { etag, .. } = &mut self.gives {
            *etag = is_tagged;
        }
        self
    }

    /// Whether the request changes anything: source configuration, the membership, what is known of an
    /// evaluator, exposures.
    pub(crate) fn is_change(&self) -> bool {
        let tells = matches!(
            self.permission,
            Permission::Admin
                | Permission::Stream
                | Permission::Report
                | Permission::Roster
                | Permission::Relay
                | Permission::Public
        );
        self.conditions.is_write() || (tells && self.method != Verb::Get)
    }

    /// The query parameters that have an effect.
    pub(crate) fn params(&self) -> impl Iterator<Item = &'static Param> {
        self.accepted_params()
            .filter(|param| !param.about.is_empty())
    }

    /// With those that are ignored.
    pub(crate) fn accepted_params(&self) -> impl Iterator<Item = &'static Param> {
        self.query.iter().flat_map(|group| group.iter())
    }

    /// The template as documents show it.
    pub(crate) fn shown_path(&self) -> String {
        self.path.replace("{*", "{")
    }

    /// Splits `…/{flag}:enable` into the template without its action, and the action.
    pub(crate) fn action(&self) -> (&'static str, Option<&'static str>) {
        // Every request asks this, and a search for a character is far cheaper than one for a string.
        match self.path.rsplit_once(':') {
            Some((stem, action)) if stem.ends_with('}') => (stem, Some(action)),
            _ => (self.path, None),
        }
    }

    /// Whether it is a kill switch.
    pub(crate) fn disables(&self) -> bool {
        self.path.ends_with(":disable") || self.operation == ops::PostAlerts::SPEC.id
    }
}

/// The names in a template, in order. `{*name}` stands for the rest of the path.
pub(crate) fn template_names(template: &str) -> impl Iterator<Item = &str> {
    let parts = template.split('{').skip(1);
    parts.filter_map(|part| Some(part.split_once('}')?.0.trim_start_matches('*')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_with_and_without_an_action() {
        let names: Vec<_> =
            template_names("/v1/environments/{environment}/flags/{flag}:enable").collect();
        assert_eq!(names, ["environment", "flag"]);
        assert_eq!(template_names("/livez").count(), 0);
        assert_eq!(template_names("/a/{*rest}").collect::<Vec<_>>(), ["rest"]);
    }
}
