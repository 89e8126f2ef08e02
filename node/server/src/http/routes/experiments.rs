//! The routes of events and experiments.

use std::time::Duration;

use pennon_client::api::{Operation, ops};

use super::params::*;
use super::rows::{derived, sdk_post, switch};
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Conditions, Gives, Param, ParamKind, Permission, Route};
use crate::http::handlers::ingest::{self, Origin};
use crate::http::handlers::{events, experiments, exposures, page_reports};

const BACKEND: &[Param] = &[Param {
    name: "backend",
    kind: ParamKind::Word(&["local", "clickhouse"]),
    about: "Where to sum the events. Default: the final sums if stored; otherwise local, or ClickHouse after an eviction.",
}];
const LATE: &[Param] = &[Param {
    name: "late",
    kind: ParamKind::Duration {
        max: Duration::from_secs(90 * 86_400),
    },
    about: "How long to wait for late events after the stop. Default: 2d.",
}];
const EFFECT: &[Param] = &[Param {
    name: "effect",
    kind: ParamKind::Text { max: 32 },
    about: "The target effect, as a fraction of the control's mean. Default: the experiment's.",
}];
const SELECTION: &[Param] = &[
    Param {
        name: "exposed_since",
        kind: ParamKind::Text { max: 64 },
        about: "Only the subjects that were first exposed at this time or later. Makes the results exploratory, as do the next three.",
    },
    Param {
        name: "exposed_until",
        kind: ParamKind::Text { max: 64 },
        about: "Only those that were first exposed before this time.",
    },
    Param {
        name: "exclude",
        kind: ParamKind::Text { max: 4_096 },
        about: "Subject keys to leave out, separated by commas.",
    },
    Param {
        name: "exclude_segment",
        kind: ParamKind::Text {
            max: pennon_evaluator::KEY_LEN_MAX,
        },
        about: "A segment without rules, whose members are left out.",
    },
];
const RESULTS: &[Param] = &[
    Param {
        name: "metric",
        kind: ParamKind::Text { max: 4_096 },
        about: "Metrics to add as exploratory ones, separated by commas. They need the events.",
    },
    Param {
        name: "max_age",
        kind: ParamKind::Duration {
            max: Duration::from_secs(7 * 86_400),
        },
        about: "Answer at once with the latest results, and compute new ones in the background if they are older than this.",
    },
    Param {
        name: "format",
        kind: ParamKind::Word(&["json", "csv"]),
        about: "With csv, one row per metric and variant, in total and for each breakdown value.",
    },
];

const PHASE: &[Param] = &[Param {
    name: "phase",
    kind: ParamKind::Integer {
        min: 1,
        max: u32::MAX as u64,
    },
    about: "Default: the latest.",
}];

/// A read of this node's event store.
const fn stored(query: &'static [&'static [Param]], route: Route) -> Route {
    Route {
        tag: "exposures",
        query,
        min_version: false,
        conditions: Conditions::Nothing,
        errors: &[Slug::NotFound, Slug::NotReady],
        ..route
    }
}

/// A page of stored events, as JSON or one event per line.
const fn lines(mut route: Route) -> Route {
    if let Gives::Json { schema, .. } = route.gives {
        route.gives = Gives::Lines { schema };
    }
    stored(&[EXPOSURES], route)
}

const fn report(route: Route) -> Route {
    Route {
        permission: Permission::Report,

        errors: EXPOSURE_ERRORS,
        ..stored(&[], route)
    }
}

pub(super) const ROUTES: &[Route] = &[
    report(derived(
        sdk_post(
            "/v1/environments/{environment}/exposures",
            "postExposures",
            "Exposures",
            "ExposuresTaken",
        ),
        "Record exposures, deduplicated by id. Retry until every event has a result.",
        |call| Box::pin(ingest::post(call, Origin::Exposures)),
    )),
    lines(derived(
        ops::ListExposures::SPEC,
        "List this node's exposures in the order received.",
        |call| Box::pin(exposures::list(call)),
    )),
    stored(
        &[EXPOSURE_COUNTS],
        derived(
            ops::CountExposures::SPEC,
            "Get total exposures per variant.",
            |call| Box::pin(exposures::counts(call)),
        ),
    ),
    report(derived(
        ops::PostEvents::SPEC,
        "Record outcomes and exposures. Retry until every event has a result.",
        |call| Box::pin(ingest::post(call, Origin::Events)),
    )),
    report(derived(
        ops::CheckEvents::SPEC,
        "Check outcomes and exposures without recording them. A valid one is reported as accepted.",
        |call| Box::pin(ingest::post(call, Origin::DryRun)),
    )),
    report(derived(
        sdk_post(
            "/v1/environments/{environment}/page-reports",
            "postPageReport",
            "PageReport",
            "PageReportResult",
        ),
        "Record what a web page read and tracked. Retry until the status is 200.",
        |call| Box::pin(page_reports::post(call)),
    )),
    lines(derived(
        ops::ListEvents::SPEC,
        "List exposures and outcomes, at least once each.",
        |call| Box::pin(events::list(call)),
    )),
    stored(
        &[],
        derived(
            ops::GetEventStatus::SPEC,
            "Get the retention, evictions and sink lag of an environment.",
            |call| Box::pin(events::status(call)),
        ),
    ),
    Route {
        tag: "experiments",
        ..switch(ops::StartExperiment::SPEC, "Start an experiment.", |call| {
            Box::pin(experiments::start(call))
        })
    },
    Route {
        tag: "experiments",
        conditions: Conditions::Nothing,
        ..derived(
            ops::EstimateExperiment::SPEC,
            "Estimate the subjects and the days that an experiment would need.",
            |call| Box::pin(experiments::estimate(call)),
        )
    },
    Route {
        tag: "experiments",
        ..switch(
            ops::EditExperiment::SPEC,
            "Change the traffic or the analysis of an experiment.",
            |call| Box::pin(experiments::edit(call)),
        )
    },
    Route {
        tag: "experiments",
        query: &[WRITE, BACKEND, LATE, DRY_RUN, LIVE],
        ..switch(
            ops::StopExperiment::SPEC,
            "Remove an experiment from its policy. Its results become final when late events have had their time.",
            |call| Box::pin(experiments::finish(call, false)),
        )
    },
    Route {
        tag: "experiments",
        query: &[WRITE, BACKEND, LATE, DRY_RUN, LIVE],
        ..switch(
            ops::ShipExperiment::SPEC,
            "Stop an experiment and serve one variant to its audience.",
            |call| Box::pin(experiments::finish(call, true)),
        )
    },
    Route {
        tag: "experiments",
        query: &[READ, BACKEND, PHASE, EFFECT, SELECTION, RESULTS],
        gives: Gives::Table {
            schema: "ExperimentResults",
        },
        conditions: Conditions::Nothing,
        errors: &[
            Slug::NotFound,
            Slug::NoQuorum,
            Slug::NotFreshEnough,
            Slug::NotReady,
        ],
        ..derived(
            ops::GetExperimentResults::SPEC,
            "Get the results and verdict of an experiment.",
            |call| Box::pin(experiments::results(call)),
        )
    },
];
