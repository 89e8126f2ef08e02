//! The routes of webhook delivery.

use pennon_client::api::{Operation, ops};
use pennon_editing::kinds::KindSpec;
use pennon_raft_store::command::Kind;

use super::params::{DRY_RUN, TIMEOUT};
use super::rows::derived;
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Conditions, Param, ParamKind, Permission, Route};
use crate::http::handlers::webhooks;

const EVENT: &[Param] = &[Param {
    name: "id",
    kind: ParamKind::Text { max: 200 },
    about: "Only the event with this `webhook-id`.",
}];

pub(super) fn routes() -> [Route; 6] {
    let read = |spec, summary, handler| Route {
        permission: Permission::Admin,
        tag: "webhooks",
        conditions: Conditions::Nothing,

        kind: Some(KindSpec::of(Kind::Webhook)),
        ..derived(spec, summary, handler)
    };
    let command = |spec, summary| Route {
        query: &[TIMEOUT, DRY_RUN],
        min_version: false,
        errors: &[
            Slug::NotFound,
            Slug::NoQuorum,
            Slug::FeatureNotEnabled,
            Slug::OutcomeUnknown,
        ],
        ..read(spec, summary, |call| Box::pin(webhooks::change_queue(call)))
    };
    [
        read(
            ops::GetWebhookStatus::SPEC,
            "Show how far a webhook has come.",
            |call| Box::pin(webhooks::status(call)),
        ),
        read(
            ops::ListWebhookDeliveries::SPEC,
            "List a webhook's undelivered events.",
            |call| Box::pin(webhooks::deliveries(call)),
        ),
        command(
            ops::EnableWebhook::SPEC,
            "Resume a webhook that a 410 response disabled.",
        ),
        Route {
            query: &[EVENT, TIMEOUT, DRY_RUN],
            ..command(
                ops::RedeliverWebhook::SPEC,
                "Send undelivered events again now, including the failed ones.",
            )
        },
        Route {
            query: &[EVENT, TIMEOUT, DRY_RUN],
            ..command(
                ops::DiscardWebhookEvents::SPEC,
                "Discard the failed events and reset the counts of lost ones, or discard one event in any state.",
            )
        },
        Route {
            query: &[TIMEOUT],
            min_version: false,
            ..read(
                ops::TestWebhook::SPEC,
                "Send a test event from this node, once.",
                |call| Box::pin(webhooks::test(call)),
            )
        },
    ]
}
