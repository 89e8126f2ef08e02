//! The shapes of rows: what reading, writing, listing have in common whatever they are about.

use pennon_client::api::Spec;

use super::params::*;
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Body, Conditions, Gives, Handler, Permission, Route, Verb};

pub(super) const MIB: usize = 1 << 20;

pub(super) const fn json(schema: &'static str) -> Gives {
    Gives::Json {
        schema,
        etag: false,
    }
}

/// JSON with an ETag.
pub(super) const fn tagged_json(schema: &'static str) -> Gives {
    Gives::Json { schema, etag: true }
}

pub(super) const fn switch(spec: Spec, summary: &'static str, handler: Handler) -> Route {
    Route {
        permission: Permission::Write { scoped: true },
        tag: "policies",
        query: &[WRITE, DRY_RUN, LIVE],
        conditions: Conditions::WriteOptional,
        errors: WRITE_ERRORS,
        ..node(spec, summary, handler).etag(true)
    }
}

/// A change of the membership.
pub(super) const fn membership(spec: Spec, summary: &'static str, handler: Handler) -> Route {
    Route {
        permission: Permission::Admin,
        tag: "cluster",
        query: &[TIMEOUT, DRY_RUN],
        errors: &[
            Slug::NotFound,
            Slug::MembershipRefused,
            Slug::NoQuorum,
            Slug::OutcomeUnknown,
        ],
        ..node(spec, summary, handler)
    }
}

/// A GET of something derived, in an environment.
pub(super) const fn derived(spec: Spec, summary: &'static str, handler: Handler) -> Route {
    Route {
        permission: Permission::Read,
        tag: "evaluation",
        query: &[READ],
        min_version: true,
        conditions: Conditions::Read,
        errors: READ_ERRORS,
        ..node(spec, summary, handler)
    }
}

/// A GET whose response is not JSON, and that therefore has no operation type.
pub(super) const fn untyped_get(path: &'static str, id: &'static str) -> Spec {
    Spec::untyped(Verb::Get, path, id)
}

/// A POST that only the SDKs send, and that therefore has no operation type.
pub(super) const fn sdk_post(
    path: &'static str,
    id: &'static str,
    body: &'static str,
    response: &'static str,
) -> Spec {
    let mut spec = Spec::untyped(Verb::Post, path, id);
    spec.body = body;
    spec.response = response;
    spec
}

pub(super) const fn openfeature_one(
    path: &'static str,
    id: &'static str,
    handler: Handler,
) -> Route {
    let spec = sdk_post(path, id, "OpenFeatureContext", "OpenFeatureEvaluation");
    Route {
        summary: "Evaluate a flag over OFREP. Errors also have `key`, `errorCode` and `errorDetails`.",
        ..evaluation(spec, handler)
    }
}

pub(super) const fn openfeature_all(
    path: &'static str,
    id: &'static str,
    handler: Handler,
) -> Route {
    let spec = sdk_post(path, id, "OpenFeatureContext", "OpenFeatureEvaluations");
    Route {
        query: &[READ, REFETCH],
        summary: "Evaluate all flags that are not archived over OFREP.",
        conditions: Conditions::Read,
        ..evaluation(spec, handler).etag(true)
    }
}

pub(super) const fn evaluation(spec: Spec, handler: Handler) -> Route {
    let summary = "Evaluate on this node. Bounded staleness by default.";
    Route {
        permission: Permission::Evaluate,
        conditions: Conditions::Nothing,
        ..derived(spec, summary, handler).body_max(512 << 10)
    }
}

/// A public route. Every row starts here, and so takes its method, path, id and schemas from its operation.
pub(super) const fn node(spec: Spec, summary: &'static str, handler: Handler) -> Route {
    Route {
        method: spec.method,
        path: spec.path,
        permission: Permission::Public,
        operation: spec.id,
        tag: "node",
        summary,
        body: match spec.body.is_empty() {
            true => None,
            false => Some(Body {
                schema: spec.body,
                max: MIB,
                is_incident: false,
            }),
        },
        query: &[],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: match spec.response.is_empty() {
            true => Gives::Text,
            false => json(spec.response),
        },
        errors: &[],
        kind: None,
        handler,
    }
}
