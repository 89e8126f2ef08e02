//! The values of stored objects, as [`Object::value`](super::Object::value) holds them.
//!
//! These types skip unknown fields. To edit a value and keep those, change its JSON. Policies and segments are in
//! [`pennon_evaluator::document`].

#![allow(
    missing_docs,
    reason = "a field's comment would become part of the schema"
)]

use serde_json::{Map, Value};

#[cfg(feature = "schema")]
use super::schema;

api_types! {
    /// A flag definition, shared by all environments.
    #[serde(default)]
    struct FlagConfig {
        key?: String as "schema::Key",
        r#type: String [extend("enum" = ["boolean", "string", "number", "object", "json"])],
        /// Values by variant name, all of the flag's type. Null serves the caller's default.
        variants: Map<String, Value> [extend("minProperties" = 1)],
        /// The variant served while the flag is disabled.
        off_variant: String,
        description?: String,
        /// Applications select flags by tag.
        tags?: Vec<String>,
        /// Hides the flag from browser tokens.
        server_only?: bool,
        /// The project whose editors may change it.
        project?: String [pattern("^[A-Za-z0-9._-]{1,64}$")],
        /// Whom to ask about it. It gives no rights.
        owner?: String,
        /// The last day on which it should exist, in UTC, or `never` for a permanent flag.
        remove_by?: String [pattern("^([0-9]{4}-[0-9]{2}-[0-9]{2}|never)$")],
        /// Up to 32 strings, numbers and booleans that applications get with an evaluation's details. No browser gets them.
        metadata?: Map<String, Value> [extend("additionalProperties" = {"type": ["string", "number", "boolean"]})],
        /// A JSON Schema that every value but null must satisfy.
        schema?: Value,
        /// The bucketing salt. Defaults to the key and cannot change.
        salt?: String,
        /// Whether a stale client serves the last known value or the default in the code.
        on_stale?: String [extend("enum" = ["serve", "default"])],
        /// An archived flag evaluates as not found.
        archived?: bool,
        /// Whether evaluations record exposures.
        track?: bool,
        /// Written by imports: the source, and hashes of what was last imported. Keep it when you edit the object.
        imported?: Value,
    }

    /// The input of the OpenFeature CLI, which generates typed accessors.
    struct FlagManifest {
        /// By key: `flagType`, `defaultValue` and `description`.
        flags: Map<String, Value>,
    }

    /// An environment.
    #[serde(default)]
    struct Environment {
        key?: String as "schema::Key",
        name?: String,
        description?: String,
        /// Warns users before a change. It does not restrict writes.
        protected?: bool,
        /// Whether it is a short-lived copy. It is not exported, and has no say in the definitions of flags.
        preview?: bool,
        /// Whether changes to what it serves need another person's approval.
        require_approval?: bool,
        /// The same for only the flags and segments of these projects, and for what those use.
        require_approval_for?: Vec<String> [inner(pattern("^[A-Za-z0-9._-]{1,64}$"))],
        /// Ignored.
        hold_disables?: bool,
        /// Ignored.
        protect_read_flags?: bool,
        /// Whether applications evaluate proposed changes for live reviews. The default is true.
        live_review?: bool,
        /// The maximum lag at which clients report FRESH. Default: 10000.
        staleness_bound_ms?: u32 [range(min = 1_000, max = 600_000)],
    }

    /// Selects the flags with any of these tags or projects, and their dependencies.
    #[serde(default)]
    struct Application {
        key?: String as "schema::Key",
        tags: Vec<String>
            [length(max = pennon_evaluator::Application::TAGS_MAX),
             inner(length(min = 1, max = pennon_evaluator::KEY_LEN_MAX)), extend("uniqueItems" = true)],
        projects?: Vec<String> [inner(pattern("^[A-Za-z0-9._-]{1,64}$"))],
        description?: String,
    }

    /// The permissions of a token. Only the name, service, description and rate limit can change after creation.
    #[serde(default)]
    struct Token {
        key?: String as "schema::Key",
        /// admin: everything. writer: reads and writes in its environments. server: streams, snapshots, evaluations and
        /// exposures of one environment. browser: evaluated values of one environment, never rules.
        kind: String [extend("enum" = pennon_evaluator::TokenKind::ALL.map(pennon_evaluator::TokenKind::as_str))],
        /// None for admin; one or more, or "*", for writer; exactly one otherwise.
        environments?: Vec<String> [length(max = pennon_evaluator::Token::ENVIRONMENTS_MAX)],
        /// The hash of the whole token, `pn_<kind>_<id>_<secret>`.
        sha256: String [pattern("^[0-9a-f]{64}$")],
        description?: String,
        /// Shown in lists and in the history.
        name?: String [pattern("^[A-Za-z0-9._@-]{1,64}$")],
        /// The time from which the token is rejected, in RFC 3339.
        expires_at?: String,
        /// Restricts a server or browser token to the flags of this application.
        application?: String as "schema::Key",
        /// The requests per second that each node accepts with the token.
        rate_limit?: u32 [range(min = 1, max = 1_000_000)],
        /// Whose sign-in it is.
        person?: Person,
        /// Of a writer token: viewer, editor, approver or admin, by environment or "*". Default: editor.
        roles?: std::collections::BTreeMap<String, String>,
        /// Of a writer token: editor:PROJECT, approver:PROJECT, on-call or gate, by environment or "*". With this field, the
        /// default of `roles` is viewer.
        limited_roles?: std::collections::BTreeMap<String, Vec<String>>,
        /// Lets `pennon relay` run with a server token, which can then have several environments.
        relay?: bool,
        /// Of a server or browser token: the service of its clients, in place of the name that they send.
        service?: String [pattern("^[A-Za-z0-9._@-]{1,64}$")],
    }

    /// A person, as the identity provider names them.
    #[serde(default)]
    struct Person {
        id: String,
        name: String,
    }
}
