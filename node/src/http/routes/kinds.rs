//! The routes of every object kind.

use super::params::*;
use super::rows::{json, tagged_json};
use crate::http::framework::route::{Body, Conditions, Permission, Route, Verb};
use crate::http::handlers::{history, objects};
use crate::kinds::{Access, KindSpec};

/// List, get, put, delete and history. Called once per process: the names are leaked.
pub(super) fn routes(spec: &'static KindSpec) -> Vec<Route> {
    let (name, title, one) = (spec.name(), spec.title(), spec.with_article());
    let scoped = spec.kind.is_scoped();
    let (read, write) = match spec.is_admin_only() {
        true => (Permission::Admin, Permission::Admin),
        false => (Permission::Read, Permission::Write { scoped }),
    };
    let list = Route {
        method: Verb::Get,
        path: spec.collection_path().leak(),
        permission: read,
        operation: format!("list{}", spec.plural_title()).leak(),
        tag: spec.plural,
        summary: format!("List {}, ordered by key.", spec.plural).leak(),
        body: None,
        query: &[PAGE, READ],
        min_version: true,
        conditions: Conditions::Nothing,
        gives: json(format!("{title}List").leak()),
        errors: READ_ERRORS,
        kind: Some(spec),
        handler: |call| Box::pin(objects::list(call)),
    };
    let get = Route {
        path: spec.object_path().leak(),
        operation: format!("get{title}").leak(),
        summary: format!("Get {one}.").leak(),
        query: &[READ],
        conditions: Conditions::Read,
        gives: tagged_json(format!("{title}Object").leak()),
        handler: |call| Box::pin(objects::get(call)),
        ..list
    };
    let delete = Route {
        method: Verb::Delete,
        permission: write,
        operation: format!("delete{title}").leak(),
        summary: format!("Delete {one} that is no longer referenced.").leak(),
        query: &[WRITE],
        min_version: false,
        conditions: Conditions::WriteRequired,
        gives: json("Written"),
        errors: WRITE_ERRORS,
        handler: |call| Box::pin(objects::delete(call)),
        ..get
    };
    let put = Route {
        method: Verb::Put,
        operation: format!("put{title}").leak(),
        summary: format!("Create or replace {one}.").leak(),
        body: Some(Body {
            schema: spec.schema,
            max: spec.value_len_max,
        }),
        gives: tagged_json("Written"),
        handler: |call| Box::pin(objects::put(call)),
        ..delete
    };
    let history = Route {
        path: format!("{}/history", get.path).leak(),
        operation: format!("{name}History").leak(),
        summary: format!("List the changes to {one}, or get it at a version.").leak(),
        query: &[HISTORY, READ],
        gives: json("History"),
        errors: HISTORY_ERRORS,
        handler: |call| Box::pin(history::of(call)),
        ..list
    };
    match spec.access {
        Access::Actions => vec![list, get, history],
        _ => vec![list, get, put, delete, history],
    }
}
