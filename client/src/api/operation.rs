//! What all operations have in common. The operations themselves are in [`ops`](super::ops).

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use pennon_client_core::request::segment;
use pennon_evaluator::Version;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ObjectName, Preview};

/// A request of the HTTP API, for [`Admin::call`](crate::admin::Admin::call).
pub trait Operation: Into<Request> + AsMut<Request> {
    /// The route.
    const SPEC: Spec;
    /// The body of a successful response.
    type Response: DeserializeOwned;

    /// Adds a precondition on the object's version. Putting and deleting an object require one.
    #[must_use]
    fn expecting(self, expected: Expected) -> Self {
        let any = HeaderValue::from_static("*");
        match expected {
            Expected::Absent => self.header(IF_NONE_MATCH, any),
            Expected::Exists => self.header(IF_MATCH, any),
            Expected::At(version) => {
                let tag = HeaderValue::try_from(format!("\"{version}\""));
                let tag = tag.unwrap_or_else(|_| unreachable!("digits are valid in a header"));
                self.header(IF_MATCH, tag)
            }
        }
    }

    /// Sets a request header, such as an `Idempotency-Key` of your own.
    #[must_use]
    fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.as_mut().headers.insert(name, value);
        self
    }
}

/// Checks an operation and shows its effects, without changing anything.
///
/// A node refuses it for an operation that has no dry run. A restore and an import
/// have dry runs of their own.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before Admin::call"]
pub struct DryRun<O>(Request, PhantomData<O>);

impl<O: Operation> DryRun<O> {
    /// Makes the request.
    pub fn new(operation: O) -> Self {
        let mut request: Request = operation.into();
        request.set("dry_run", Some(true));
        Self(request, PhantomData)
    }

    /// Starts or continues the live review of a write. The counts are in [`Preview::live`].
    pub fn live(mut self) -> Self {
        self.0.set("live", Some(true));
        self
    }
}

impl<O: Operation> Operation for DryRun<O> {
    const SPEC: Spec = O::SPEC;
    type Response = Preview;
}

impl<O> From<DryRun<O>> for Request {
    fn from(operation: DryRun<O>) -> Request {
        operation.0
    }
}

impl<O> AsMut<Request> for DryRun<O> {
    fn as_mut(&mut self) -> &mut Request {
        &mut self.0
    }
}

/// An operation that changes the configuration. It waits as [`Admin::with_ack`](crate::admin::Admin::with_ack) says.
///
/// With [`at`](Self::at) or [`Approval::Request`], the node stores a pending change and applies nothing yet; see
/// [`Response::pending`](crate::admin::Response::pending).
pub trait WriteOperation: Operation {
    /// Makes the write fail if anything has changed that the review with this fingerprint has read.
    #[must_use]
    fn reviewed<'a>(mut self, fingerprint: impl Into<Option<&'a str>>) -> Self {
        self.as_mut().set("reviewed", fingerprint.into());
        self
    }

    /// Sets the reason that the history records.
    #[must_use]
    fn reason<'a>(mut self, reason: impl Into<Option<&'a str>>) -> Self {
        // The node cleans it too, but a very long one would not fit into the URL.
        let reason = reason.into().and_then(super::clean_reason);
        self.as_mut().set("reason", reason.as_deref());
        self
    }

    /// Says whether the write applies files from version control.
    #[must_use]
    fn applies_files(self, applies: bool) -> Self {
        let value = HeaderValue::from_static(if applies { "true" } else { "false" });
        self.header(HeaderName::from_static("pennon-from-files"), value)
    }

    /// Lets the write take a flag from a service that read it within 24 hours.
    #[must_use]
    fn remove_in_use(mut self, is_allowed: bool) -> Self {
        self.as_mut()
            .set("remove_in_use", is_allowed.then_some(true));
        self
    }

    /// Lets the write delete stored events or history.
    #[must_use]
    fn delete_data(mut self, is_allowed: bool) -> Self {
        self.as_mut().set("delete_data", is_allowed.then_some(true));
        self
    }

    /// Schedules the write for an RFC 3339 time.
    #[must_use]
    fn at<'a>(mut self, time: impl Into<Option<&'a str>>) -> Self {
        self.as_mut().set("at", time.into());
        self
    }

    /// Requests or overrides another person's approval.
    #[must_use]
    fn approval(mut self, approval: impl Into<Option<Approval>>) -> Self {
        self.as_mut().set("approval", approval.into());
        self
    }
}

/// An operation whose response is one page, for [`Admin::call_all`](crate::admin::Admin::call_all).
pub trait PagedOperation: Operation {
    /// The query parameter that takes a page's `next`.
    const CURSOR: &'static str;
}

/// What must be so for a conditional write to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The object exists, at any version.
    Exists,
    /// The object does not exist.
    Absent,
    /// The object is at exactly this version.
    At(Version),
}

/// How a write deals with an environment that requires approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Approval {
    /// Stores the write as a pending change that another person approves.
    Request,
    /// Skips the approval. It needs an admin and a reason.
    Override,
}

/// The route of an operation. The node's route table and `/openapi.json` are built from these.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Spec {
    /// The HTTP method.
    pub method: Verb,
    /// The path template. `{object}` and `{collection}` stand for the path of any object kind.
    pub path: &'static str,
    /// The OpenAPI `operationId`.
    pub id: &'static str,
    /// What it changes, which decides how it is retried.
    pub effect: Effect,
    /// The query parameters that the operation's own methods set.
    pub query: &'static [&'static str],
    /// The schema name of the request body; empty without one.
    pub body: &'static str,
    /// The schema name of the response; empty if that is not JSON.
    pub response: &'static str,
}

impl Spec {
    /// A route that has no operation type.
    #[doc(hidden)]
    pub const fn untyped(method: Verb, path: &'static str, id: &'static str) -> Spec {
        Spec {
            method,
            path,
            id,
            effect: Effect::Read,
            query: &[],
            body: "",
            response: "",
        }
    }
}

/// An HTTP method. Unlike `http::Method` it has nothing to drop, so that constant tables can use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names are those of HTTP")]
pub enum Verb {
    Get,
    Put,
    Post,
    Delete,
}

impl Verb {
    /// The method as it is sent.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

impl From<Verb> for Method {
    fn from(verb: Verb) -> Method {
        match verb {
            Verb::Get => Method::GET,
            Verb::Put => Method::PUT,
            Verb::Post => Method::POST,
            Verb::Delete => Method::DELETE,
        }
    }
}

/// What an operation changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// Nothing, even if it is a POST. It is retried freely, and its outcome is never unknown.
    Read,
    /// The configuration; see [`WriteOperation`]. It is retried under one idempotency key.
    Write,
    /// Something else. It is retried under one idempotency key.
    Action,
    /// The membership. Nodes do not recognize a repetition, so it is not retried once it may have arrived.
    Membership,
}

/// An operation with its arguments encoded.
#[derive(Clone)]
pub struct Request {
    pub(crate) spec: Spec,
    path: String,
    query: Vec<(&'static str, String)>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Option<Bytes>,
}

impl Request {
    pub(super) fn new(spec: Spec) -> Request {
        Request {
            spec,
            path: spec.path.to_owned(),
            query: Vec::new(),
            headers: HeaderMap::new(),
            body: None,
        }
    }

    /// Replaces a `{placeholder}`. Encoded text has no braces, so a value cannot add another one.
    pub(super) fn fill(mut self, placeholder: &str, encoded: &str) -> Request {
        self.path = self.path.replace(placeholder, encoded);
        self
    }

    pub(super) fn with_body(mut self, body: &impl Serialize) -> Request {
        let json = serde_json::to_vec(body);
        let json = json.unwrap_or_else(|_| unreachable!("request bodies are plain JSON data"));
        self.body = Some(json.into());
        self
    }

    /// Sets, replaces or removes a query parameter. Returns whether it was set before.
    pub(crate) fn set(&mut self, name: &'static str, value: Option<impl Encode>) -> bool {
        let name = name.trim_start_matches("r#");
        let count = self.query.len();
        self.query.retain(|(other, _)| *other != name);
        let was_set = self.query.len() < count;
        self.query.extend(value.map(|value| (name, value.encode())));
        was_set
    }

    /// The path and the query, encoded.
    pub fn target(&self) -> String {
        let mut target = self.path.clone();
        for (at, (name, value)) in self.query.iter().enumerate() {
            let separator = if at == 0 { '?' } else { '&' };
            target += &format!("{separator}{name}={value}");
        }
        target
    }
}

/// Leaves out the body, which can hold a secret.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.spec.method.as_str(), self.target())
    }
}

/// A value in a path or a query.
pub(crate) trait Encode {
    fn encode(&self) -> String;
}

macro_rules! encode_as_text {
    ($($type:ty),*) => {$(
        impl Encode for $type {
            fn encode(&self) -> String {
                segment(&self.to_string()).to_string()
            }
        }
    )*};
}

encode_as_text!(&str, bool, u32, f64, Version);

impl Encode for Duration {
    fn encode(&self) -> String {
        format!("{}ms", self.as_millis())
    }
}

impl Encode for Approval {
    fn encode(&self) -> String {
        match self {
            Approval::Request => "request".into(),
            Approval::Override => "override".into(),
        }
    }
}

impl Encode for &ObjectName {
    fn encode(&self) -> String {
        let collection = collection_path(&self.kind, self.environment.as_deref());
        format!("{collection}/{}", segment(&self.key))
    }
}

/// It follows a rule, so that it also holds for the kinds of later releases.
pub(crate) fn collection_path(kind: &str, environment: Option<&str>) -> String {
    let plural = match kind {
        "policy" => "policies".into(),
        "pending" => "pending-changes".into(),
        "kill-switch" | "partial-kill-switch" => format!("{kind}es"),
        _ => format!("{}s", segment(kind)),
    };
    match environment {
        Some(environment) => format!("/v1/environments/{}/{plural}", segment(environment)),
        None => format!("/v1/{plural}"),
    }
}

/// Declares operation types:
///
/// ```text
/// Name "operationId": Effect Method "/path/{part}" new(part: Type; body: Type) -> Response { query: Type };
/// ```
///
/// `as "Schema"` after the type of a body or a response names its schema, if that is not the type's name.
macro_rules! operations {
    ($(
        $(#[$doc:meta])*
        $name:ident $id:literal: $effect:ident $method:ident $path:literal
        $(new($($part:ident: $part_type:ty),* $(; $body:ident: $body_type:ty $(as $body_schema:literal)?)?))?
        -> $response:ty $(as $schema:literal)?
        $({ $($query:ident: $query_type:ty),* })?;
    )*) => {
        /// The routes of all operations.
        pub const ALL: &[Spec] = &[$($name::SPEC),*];
        $(
            $(#[$doc])*
            #[doc = concat!("\n\nThe OpenAPI operation `", $id, "` at `", $path, "`.")]
            #[derive(Clone, Debug)]
            #[must_use = "nothing is sent before Admin::call"]
            pub struct $name(Request);

            #[allow(clippy::new_without_default, clippy::extra_unused_lifetimes, reason = "one form for all")]
            impl $name {
                $(
                    /// Makes the request.
                    pub fn new($($part: $part_type,)* $($body: &$body_type)?) -> Self {
                        Self(Request::new(Self::SPEC)
                            $(.fill(concat!("{", stringify!($part), "}"), &$part.encode()))*
                            $(.with_body($body))?)
                    }
                )?
                $($(
                    #[doc = concat!("Sets the query parameter `", stringify!($query), "`.")]
                    pub fn $query<'a>(mut self, value: impl Into<Option<$query_type>>) -> Self {
                        self.0.set(stringify!($query), value.into());
                        self
                    }
                )*)?
            }

            impl Operation for $name {
                const SPEC: Spec = Spec {
                    method: Verb::$method,
                    path: $path,
                    id: $id,
                    effect: Effect::$effect,
                    query: &[$($(stringify!($query)),*)?],
                    body: concat!($($(operations!(@schema $body_type $(, $body_schema)?))?)?),
                    response: operations!(@schema $response $(, $schema)?),
                };
                type Response = $response;
            }

            impl From<$name> for Request {
                fn from(operation: $name) -> Request {
                    operation.0
                }
            }

            impl AsMut<Request> for $name {
                fn as_mut(&mut self) -> &mut Request {
                    &mut self.0
                }
            }

            operations!(@effect $effect $name);
        )*
    };
    (@schema $type:ty) => { stringify!($type) };
    (@schema $type:ty, $schema:literal) => { $schema };
    (@effect Write $name:ident) => { impl WriteOperation for $name {} };
    (@effect $other:ident $name:ident) => {};
}
