//! The routes of every object kind.

use pennon_client::api::{Operation, Spec, ops};
use pennon_editing::kinds::{Access, KindSpec};
use pennon_raft_store::command::Kind;

use super::params::*;
use super::rows::{json, node, tagged_json};
use crate::http::framework::route::{Body, Conditions, Handler, Permission, Route};
use crate::http::handlers::{history, objects};

/// The path template of a generic operation for one kind.
pub(super) fn path(kind: &KindSpec, operation: &Spec) -> String {
    let path = operation.path.replace("{object}", &kind.object_path());
    path.replace("{collection}", &kind.collection_path())
}

/// List, get, put, delete and history. Called once per process: the names are leaked.
pub(super) fn routes(spec: &'static KindSpec) -> Vec<Route> {
    let (title, one) = (spec.title(), spec.with_article());
    let name = &format!("{}{}", &spec.name()[..1], &title[1..]);
    let scoped = spec.kind.is_scoped();
    let (read, write) = match spec.is_admin_only() {
        true => (Permission::Admin, Permission::Admin),
        false => (Permission::Read, Permission::Write { scoped }),
    };
    let row = |operation: Spec, summary: String, handler: Handler| {
        let id = operation.id.replace("{Kinds}", &spec.plural_title());
        Route {
            path: path(spec, &operation).leak(),
            permission: read,
            operation: id.replace("{Kind}", &title).replace("{kind}", name).leak(),
            tag: spec.plural,
            min_version: true,
            errors: READ_ERRORS,
            kind: Some(spec),
            ..node(operation, summary.leak(), handler)
        }
    };
    let writing = |route| Route {
        permission: write,
        query: &[WRITE, DRY_RUN, LIVE],
        min_version: false,
        conditions: Conditions::WriteRequired,
        errors: WRITE_ERRORS,
        ..route
    };
    let list = Route {
        query: match spec.kind {
            Kind::Flag => &[PAGE, FLAG_FILTER, TARGETING_SEARCH, READ],
            _ => &[PAGE, READ],
        },
        gives: json(format!("{title}List").leak()),
        ..row(
            ops::ListObjects::SPEC,
            format!("List {}, ordered by key.", spec.plural),
            |call| Box::pin(objects::list(call)),
        )
    };
    let get = Route {
        query: &[READ],
        conditions: Conditions::Read,
        gives: tagged_json(format!("{title}Object").leak()),
        ..row(ops::GetObject::SPEC, format!("Get {one}."), |call| {
            Box::pin(objects::get(call))
        })
    };
    let delete = writing(row(
        ops::DeleteObject::SPEC,
        format!("Delete {one} that is no longer referenced."),
        |call| Box::pin(objects::delete(call)),
    ));
    let put = writing(Route {
        body: Some(Body {
            is_incident: false,
            schema: spec.schema,
            max: spec.value_len_max,
        }),
        ..row(
            ops::PutObject::SPEC,
            format!("Create or replace {one}."),
            |call| Box::pin(objects::put(call)),
        )
        .etag(true)
    });
    let history = Route {
        query: &[HISTORY, READ],
        errors: HISTORY_ERRORS,
        ..row(
            ops::ListHistory::SPEC,
            format!("List the changes to {one}, or get it at a version."),
            |call| Box::pin(history::of(call)),
        )
    };
    match spec.access {
        Access::Actions => vec![list, get, history],
        _ => vec![list, get, put, delete, history],
    }
}
