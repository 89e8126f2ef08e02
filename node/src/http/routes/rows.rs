//! The shapes of rows: what reading, writing, listing have in common whatever they are about.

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

pub(super) const fn switch(
    path: &'static str,
    operation: &'static str,
    summary: &'static str,
    handler: Handler,
) -> Route {
    Route {
        method: Verb::Post,
        path,
        permission: Permission::Write { scoped: true },
        operation,
        tag: "policies",
        summary,
        body: None,
        query: &[WRITE],
        min_version: false,
        conditions: Conditions::WriteOptional,
        gives: tagged_json("Written"),
        errors: WRITE_ERRORS,
        kind: None,
        handler,
    }
}

/// A change of the membership.
pub(super) const fn membership(
    method: Verb,
    path: &'static str,
    operation: &'static str,
    summary: &'static str,
    handler: Handler,
) -> Route {
    Route {
        method,
        path,
        permission: Permission::Admin,
        operation,
        tag: "cluster",
        summary,
        body: None,
        query: &[TIMEOUT],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: json("MemberChanged"),
        errors: &[
            Slug::NotFound,
            Slug::MembershipRefused,
            Slug::NoQuorum,
            Slug::OutcomeUnknown,
        ],
        kind: None,
        handler,
    }
}

/// A GET of something derived, in an environment.
pub(super) const fn derived(
    path: &'static str,
    operation: &'static str,
    summary: &'static str,
    handler: Handler,
) -> Route {
    Route {
        method: Verb::Get,
        path,
        permission: Permission::Read,
        operation,
        tag: "evaluation",
        summary,
        body: None,
        query: &[READ],
        min_version: true,
        conditions: Conditions::Read,
        gives: Gives::Text,
        errors: READ_ERRORS,
        kind: None,
        handler,
    }
}

/// What a provider of OpenFeature sends.
const OPENFEATURE_CONTEXT: Body = Body {
    schema: "OpenFeatureContext",
    max: 512 << 10,
};

pub(super) const fn openfeature_one(
    path: &'static str,
    operation: &'static str,
    handler: Handler,
) -> Route {
    Route {
        body: Some(OPENFEATURE_CONTEXT),
        summary: "Evaluate a flag over OFREP. Errors also have `key`, `errorCode` and `errorDetails`.",
        ..evaluation(path, operation, "OpenFeatureEvaluation", handler)
    }
}

pub(super) const fn openfeature_all(
    path: &'static str,
    operation: &'static str,
    handler: Handler,
) -> Route {
    let schema = "OpenFeatureEvaluations";
    Route {
        body: Some(OPENFEATURE_CONTEXT),
        query: &[READ, REFETCH],
        summary: "Evaluate all flags that are not archived over OFREP.",
        conditions: Conditions::Read,
        gives: Gives::Json { schema, etag: true },
        ..evaluation(path, operation, schema, handler)
    }
}

pub(super) const fn evaluation(
    path: &'static str,
    operation: &'static str,
    schema: &'static str,
    handler: Handler,
) -> Route {
    Route {
        method: Verb::Post,
        permission: Permission::Evaluate,
        body: Some(Body {
            schema: "EvaluationRequest",
            max: 512 << 10,
        }),
        conditions: Conditions::Nothing,
        gives: Gives::Json {
            schema,
            etag: false,
        },
        ..derived(
            path,
            operation,
            "Evaluate on this node. Bounded staleness by default.",
            handler,
        )
    }
}

pub(super) const fn node(
    path: &'static str,
    operation: &'static str,
    summary: &'static str,
    handler: Handler,
) -> Route {
    Route {
        method: Verb::Get,
        path,
        permission: Permission::Public,
        operation,
        tag: "node",
        summary,
        body: None,
        query: &[],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: Gives::Text,
        errors: &[],
        kind: None,
        handler,
    }
}
