//! The routes that relays call, and those that they serve.

use std::sync::LazyLock;

use pennon_client::api::{Operation, ops};
use pennon_fleet::protocol::relays::{EVENTS_PATH, FOLLOW_PATH, REPORT_PATH};

use super::rows::{MIB, node, sdk_post};
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Gives, Handler, Permission, Route};
use crate::http::handlers::{relayed, relays};

const fn internal(path: &'static str, id: &'static str, gives: Gives, handler: Handler) -> Route {
    let summary = "Part of the protocol of `pennon relay`, which is not for other programs.";
    Route {
        permission: Permission::Relay,
        tag: "cluster",
        gives,
        errors: &[Slug::NoQuorum, Slug::NotFreshEnough, Slug::NotReady],
        ..node(sdk_post(path, id, "RelayMessage", ""), summary, handler).body_max(16 * MIB)
    }
}

pub(super) static ROUTES: &[Route] = &[
    internal(
        FOLLOW_PATH,
        "followAsRelay",
        Gives::Bytes(relays::MEDIA_TYPE),
        |call| Box::pin(relays::follow(call)),
    ),
    internal(REPORT_PATH, "reportAsRelay", Gives::Nothing, |call| {
        Box::pin(relays::report(call))
    }),
    internal(EVENTS_PATH, "recordAsRelay", Gives::Text, |call| {
        Box::pin(relays::record(call))
    }),
    Route {
        permission: Permission::Read,
        tag: "cluster",
        ..node(
            ops::ListRelays::SPEC,
            "List the relays and whether they are in contact.",
            |call| Box::pin(relays::list(call)),
        )
    },
];

/// A node's routes for clients and for probes.
pub(super) static SERVED: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let served = super::ROUTES.iter().filter_map(|route| {
        let handler: Handler = match (route.permission, route.path) {
            (Permission::Evaluate | Permission::Stream, _)
            | (_, "/livez" | "/metrics" | "/problems/{slug}") => route.handler,
            _ if route.operation == "postPageReport" => |call| Box::pin(relayed::page_report(call)),
            (Permission::Report, _) => |call| Box::pin(relayed::forward(call)),
            (_, "/readyz") => |call| Box::pin(relayed::ready(call)),
            _ => return None,
        };
        Some(Route { handler, ..*route })
    });
    served.collect()
});
