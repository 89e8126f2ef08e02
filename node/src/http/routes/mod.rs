//! The route table: every path of the surface, once.
//!
//! The router, the OpenAPI document and the check of tokens are made from these rows. A
//! path that is not here does not exist. Keys in paths may hold `/` (as `%2F`) and `:`; an action
//! is what follows the last colon. What rows have in common is in `routes/`.

mod kinds;
mod params;
mod rows;

use std::sync::{Arc, LazyLock};

use self::params::*;
use self::rows::*;
use crate::http::App;
use crate::http::framework::dispatch;
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Body, Conditions, Gives, Permission, Route, Verb};
use crate::http::handlers::{
    audit, backup, changes, cluster, console, evaluate, exposures, health, objects, openfeature,
    receipts, settings, snapshots, states, stream,
};
use crate::http::openapi;
use crate::kinds::KINDS;
use crate::metrics;

/// Every path and method.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let of_kinds = KINDS.iter().flat_map(kinds::routes);
    of_kinds.chain(OTHER_ROUTES.iter().copied()).collect()
});

/// The routes that do not follow from the table of object kinds.
static OTHER_ROUTES: &[Route] = &[
    Route {
        tag: "settings",
        conditions: Conditions::Nothing,
        gives: json("EffectiveSetting"),
        ..derived(
            "/v1/settings/{setting}/effective",
            "effectiveSetting",
            "Get the effective, default and maximum values of a setting.",
            |call| Box::pin(settings::effective(call)),
        )
    },
    Route {
        tag: "history",
        query: &[AUDIT, READ],
        conditions: Conditions::Nothing,
        gives: json("Audit"),
        errors: &[Slug::NoQuorum, Slug::NotFreshEnough, Slug::NotReady],
        ..derived(
            "/v1/audit",
            "audit",
            "Who changed what, when and why, before and after, from newest, over all objects.",
            |call| Box::pin(audit::list(call)),
        )
    },
    switch(
        "/v1/environments/{environment}/flags/{flag}:enable",
        "enableFlag",
        "Switches the flag on here. Without a policy yet it gets one: of two variants it serves the other one than the off variant, of more that one. Idempotent.",
        |call| Box::pin(objects::set_enabled(call, true)),
    ),
    switch(
        "/v1/environments/{environment}/flags/{flag}:disable",
        "disableFlag",
        "The kill switch: the flag serves its off variant here. Idempotent.",
        |call| Box::pin(objects::set_enabled(call, false)),
    ),
    Route {
        body: Some(Body {
            schema: "ChangeSet",
            max: 16 * MIB,
        }),
        conditions: Conditions::WriteInBody,
        permission: Permission::WriteEach,
        gives: json("ChangesWritten"),
        tag: "changes",
        ..switch(
            "/v1/changes",
            "postChanges",
            "Makes several writes that happen together or not at all, across environments.",
            |call| Box::pin(changes::post(call)),
        )
    },
    Route {
        query: &[PAGE, READ],
        conditions: Conditions::Nothing,
        gives: json("StateList"),
        ..derived(
            "/v1/environments/{environment}/states",
            "listStates",
            "Lists the compiled states, flags before segments; linearizable unless asked otherwise.",
            |call| Box::pin(states::list(call)),
        )
    },
    Route {
        gives: tagged_json("EvaluationState"),
        ..derived(
            "/v1/environments/{environment}/states/{flag}",
            "getState",
            "The compiled state of a flag; linearizable unless asked otherwise.",
            |call| Box::pin(states::get(call)),
        )
    },
    Route {
        query: &[SNAPSHOT, READ],
        permission: Permission::Stream,
        gives: Gives::Snapshot {
            schema: "SnapshotAnswer",
            newest: true,
        },
        ..derived(
            "/v1/environments/{environment}/snapshot",
            "getSnapshot",
            "The newest ConfigSnapshot, or what takes the caller there from ?since=V; bounded unless asked otherwise.",
            |call| Box::pin(snapshots::newest(call)),
        )
    },
    Route {
        query: &[&[APP, WAIT]],
        min_version: false,
        permission: Permission::Stream,
        gives: Gives::Snapshot {
            schema: "ConfigSnapshot",
            newest: false,
        },
        ..derived(
            "/v1/environments/{environment}/snapshots/{version}",
            "getSnapshotAt",
            "The ConfigSnapshot at one version; it never changes, so caches may keep it.",
            |call| Box::pin(snapshots::at(call)),
        )
    },
    Route {
        query: &[STREAM],
        min_version: false,
        permission: Permission::Stream,
        conditions: Conditions::Nothing,
        gives: Gives::Stream,
        errors: &[
            Slug::NotFound,
            Slug::NoQuorum,
            Slug::NotFreshEnough,
            Slug::NotAcceptable,
        ],
        ..derived(
            "/v1/environments/{environment}/stream",
            "openStream",
            "Streams hello, then a snapshot or deltas, then deltas and heartbeats, each with its age.",
            |call| Box::pin(stream::open(call)),
        )
    },
    Route {
        method: Verb::Post,
        permission: Permission::Stream,
        body: Some(Body {
            schema: "Receipt",
            max: 4 << 10,
        }),
        query: &[],
        min_version: false,
        gives: Gives::Nothing,
        errors: &[Slug::NotFound],
        ..derived(
            "/v1/environments/{environment}/receipts",
            "postReceipt",
            "An evaluator says which version it has applied; to the node that its stream is from.",
            |call| Box::pin(receipts::post(call)),
        )
    },
    Route {
        query: &[RECEIPTS],
        min_version: false,
        gives: json("Receipts"),
        ..derived(
            "/v1/environments/{environment}/receipts",
            "getReceipts",
            "Who has a version: how many evaluators acknowledged it, and by name who has not.",
            |call| Box::pin(receipts::get(call)),
        )
    },
    Route {
        query: &[],
        min_version: false,
        gives: json("EnvironmentStatus"),
        ..derived(
            "/v1/environments/{environment}/status",
            "getStatus",
            "How an environment is: what is served, who has it, and who lags behind.",
            |call| Box::pin(receipts::status(call)),
        )
    },
    Route {
        query: &[],
        min_version: false,
        gives: json("FlagStatus"),
        errors: &[Slug::NotFound, Slug::NotReady],
        ..derived(
            "/v1/environments/{environment}/status/{flag}",
            "getFlagStatus",
            "How a flag is: when it last changed, by whom, who has that, and who lags behind.",
            |call| Box::pin(receipts::flag_status(call)),
        )
    },
    Route {
        method: Verb::Post,
        permission: Permission::Stream,
        tag: "exposures",
        body: Some(Body {
            schema: "Exposures",
            max: exposures::BODY_LEN_MAX,
        }),
        query: &[],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: json("ExposuresTaken"),
        errors: EXPOSURE_ERRORS,
        ..derived(
            "/v1/environments/{environment}/exposures",
            "postExposures",
            "Takes who saw which variant, each event once by its id. Send the same events again until each has an outcome.",
            |call| Box::pin(exposures::post(call)),
        )
    },
    Route {
        tag: "exposures",
        query: &[EXPOSURES],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: Gives::Lines {
            schema: "ExposureList",
        },
        errors: &[Slug::NotFound, Slug::NotReady],
        ..derived(
            "/v1/environments/{environment}/exposures",
            "listExposures",
            "The exposures that this node holds, in the order in which it took them; for analytics.",
            |call| Box::pin(exposures::list(call)),
        )
    },
    Route {
        tag: "exposures",
        query: &[EXPOSURE_COUNTS],
        min_version: false,
        conditions: Conditions::Nothing,
        gives: json("ExposureCounts"),
        errors: &[Slug::NotFound, Slug::NotReady],
        ..derived(
            "/v1/environments/{environment}/exposures/counts",
            "countExposures",
            "How often each variant was seen, ever.",
            |call| Box::pin(exposures::counts(call)),
        )
    },
    evaluation(
        "/v1/environments/{environment}/evaluate/{flag}",
        "evaluateFlag",
        "EvaluationAnswer",
        |call| Box::pin(evaluate::one(call)),
    ),
    Route {
        permission: Permission::Read,
        summary: "Evaluates by this node as evaluate does, and says how it was decided.",
        ..evaluation(
            "/v1/environments/{environment}/explain/{flag}",
            "explainFlag",
            "Explanation",
            |call| Box::pin(evaluate::explain(call)),
        )
    },
    Route {
        query: &[PAGE, READ],
        ..evaluation(
            "/v1/environments/{environment}/evaluate",
            "evaluateFlags",
            "EvaluationList",
            |call| Box::pin(evaluate::all(call)),
        )
    },
    openfeature_one(
        "/v1/environments/{environment}/ofrep/v1/evaluate/flags/{*flag}",
        "openFeatureFlag",
        |call| Box::pin(openfeature::one(call)),
    ),
    openfeature_one(
        "/ofrep/v1/evaluate/flags/{*flag}",
        "openFeatureFlagByHeader",
        |call| Box::pin(openfeature::one(call)),
    ),
    openfeature_all(
        "/v1/environments/{environment}/ofrep/v1/evaluate/flags",
        "openFeatureFlags",
        |call| Box::pin(openfeature::all(call)),
    ),
    openfeature_all(
        "/ofrep/v1/evaluate/flags",
        "openFeatureFlagsByHeader",
        |call| Box::pin(openfeature::all(call)),
    ),
    Route {
        permission: Permission::Read,
        gives: json("Cluster"),
        errors: &[Slug::NoQuorum],
        ..node(
            "/v1/cluster",
            "getCluster",
            "Who is in the cluster and how they are.",
            |call| Box::pin(cluster::get(call)),
        )
    },
    Route {
        query: &[TRANSFER, TIMEOUT],
        ..membership(
            Verb::Post,
            "/v1/cluster:transfer-leader",
            "transferLeader",
            "Has another voter lead, without waiting for an election.",
            |call| Box::pin(cluster::transfer_leader(call)),
        )
    },
    membership(
        Verb::Post,
        "/v1/cluster/members/{member}:promote",
        "promoteMember",
        "Gives a learner that has caught up a vote.",
        |call| Box::pin(cluster::promote(call)),
    ),
    membership(
        Verb::Post,
        "/v1/cluster/members/{member}:demote",
        "demoteMember",
        "Takes the vote of a member; it goes on as a learner.",
        |call| Box::pin(cluster::demote(call)),
    ),
    membership(
        Verb::Delete,
        "/v1/cluster/members/{member}",
        "removeMember",
        "Takes a member out of the cluster, by its name or id. It ends when it learns that, within seconds.",
        |call| Box::pin(cluster::remove(call)),
    ),
    Route {
        permission: Permission::Admin,
        tag: "cluster",
        query: &[READ],
        min_version: true,
        gives: Gives::Bytes(backup::MEDIA_TYPE),
        errors: READ_ERRORS,
        ..node(
            "/v1/backup",
            "backup",
            "Everything with its history, at one version, as a file for `pennon backup verify`, `restore` and `recover`.",
            |call| Box::pin(backup::backup(call)),
        )
    },
    Route {
        method: Verb::Post,
        permission: Permission::Admin,
        tag: "cluster",
        body: Some(Body {
            schema: "RestoreRequest",
            max: RESTORE_LEN_MAX,
        }),
        query: &[RESTORE, WRITE],
        conditions: Conditions::WriteInBody,
        gives: json("Restored"),
        errors: RESTORE_ERRORS,
        ..node(
            "/v1/cluster:restore",
            "restore",
            "Makes the ground state exactly this, as one change; what is not in the body is deleted.",
            |call| Box::pin(backup::restore(call)),
        )
    },
    Route {
        gives: json("Alive"),
        ..node("/livez", "livez", "Whether the process answers.", |call| {
            Box::pin(health::live(call))
        })
    },
    Route {
        gives: Gives::Bytes(metrics::MEDIA_TYPE),
        ..node(
            "/metrics",
            "metrics",
            "The numbers of this node, as Prometheus reads them.",
            |call| Box::pin(health::metrics(call)),
        )
    },
    Route {
        query: &[PURPOSE],
        gives: json("Ready"),
        errors: &[Slug::NotReady],
        ..node(
            "/readyz",
            "readyz",
            "Whether the node should get traffic, and if not, why.",
            |call| Box::pin(health::ready(call)),
        )
    },
    Route {
        gives: json("OpenApi"),
        ..node("/openapi.json", "openapi", "This document.", |call| {
            Box::pin(openapi::get(call))
        })
    },
    Route {
        tag: "console",
        gives: Gives::Elsewhere,
        ..node("/", "begin", "Sends a browser to the console.", |call| {
            Box::pin(console::begin(call))
        })
    },
    Route {
        tag: "console",
        gives: Gives::Elsewhere,
        ..node(
            "/console",
            "beginConsole",
            "Sends a browser to the console.",
            |call| Box::pin(console::begin(call)),
        )
    },
    Route {
        tag: "console",
        gives: Gives::Page(console::PAGE),
        ..node(
            "/console/",
            "openConsole",
            "A page for people who flip flags; it asks for a token where one is needed.",
            |call| Box::pin(console::page(call)),
        )
    },
    Route {
        tag: "console",
        gives: Gives::Page(console::MEDIA_TYPES),
        errors: &[Slug::NotFound],
        ..node(
            "/console/{part}",
            "consolePart",
            "A file that the console is made of.",
            |call| Box::pin(console::part(call)),
        )
    },
    Route {
        errors: &[Slug::NotFound],
        ..node(
            "/problems/{slug}",
            "explainProblem",
            "What an error means and what to do about it.",
            |call| Box::pin(openapi::explain(call)),
        )
    },
];

/// The router of the API.
pub(crate) fn router(app: Arc<App>) -> axum::Router {
    dispatch::router(&ROUTES, app)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_method_of_a_path_is_in_the_table_once() {
        let mut seen = BTreeSet::new();
        let mut operations = BTreeSet::new();
        for route in ROUTES.iter() {
            assert!(
                seen.insert((route.method.as_str(), route.path)),
                "{} {}",
                route.method.as_str(),
                route.path
            );
            assert!(operations.insert(route.operation), "{}", route.operation);
        }
    }

    #[test]
    fn writes_take_what_a_write_takes() {
        for route in ROUTES.iter() {
            let writes = matches!(
                route.permission,
                Permission::Write { .. } | Permission::WriteEach
            );
            let admin = route.permission == Permission::Admin;
            assert!(!writes || route.conditions.is_write(), "{}", route.path);
            assert!(
                writes || admin || !route.conditions.is_write(),
                "{}",
                route.path
            );
            let waits = writes || (admin && route.method != Verb::Get);
            let timeout = route.params().any(|param| param.name == "timeout");
            assert_eq!(waits, timeout, "{}", route.path);
            assert!(!waits || route.is_change(), "{}", route.path);
            let scoped = route.permission == Permission::Write { scoped: true };
            assert!(
                !scoped || route.path.contains("{environment}"),
                "{}",
                route.path
            );
        }
    }
}
