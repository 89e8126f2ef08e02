//! The routes of sign-in and pending changes.

use pennon_client::api::{Operation, Spec, ops};
use pennon_editing::kinds::KindSpec;
use pennon_raft_store::command::Kind;

use super::params::{
    ACTION, AGENDA, APPROVAL_OVERRIDE, DRY_RUN, FINDINGS, FUTURE, LIVE, NEW_TIME, ONCE, READ,
    RECOVERED, REVIEWED, WRITE,
};
use super::rows::{derived, node, switch};
use crate::http::framework::problem::Slug;
use crate::http::framework::route::{Conditions, Handler, Permission, Route};
use crate::http::handlers::{agenda, findings, live, pending, sign_in};

const BODY_LEN_MAX: usize = 64 << 10;

fn sign_in_step(spec: Spec, summary: &'static str, handler: Handler) -> Route {
    Route {
        tag: "sign-in",

        errors: &[
            Slug::NotFound,
            Slug::Unauthenticated,
            Slug::Forbidden,
            Slug::NotReady,
            Slug::NoQuorum,
            Slug::OutcomeUnknown,
            Slug::QuotaExceeded,
            Slug::FeatureNotEnabled,
        ],
        ..node(spec, summary, handler).body_max(BODY_LEN_MAX)
    }
}

pub(super) fn routes() -> [Route; 18] {
    let kind = Some(KindSpec::of(Kind::Pending));
    let action = |spec, summary| Route {
        permission: Permission::WriteEach,
        tag: "pending-changes",
        query: &[ACTION, DRY_RUN, &[REVIEWED]],
        kind,
        ..switch(spec, summary, |call| Box::pin(pending::act(call))).etag(false)
    };
    [
        Route {
            tag: "pending-changes",
            query: &[WRITE, ONCE, DRY_RUN, LIVE],
            ..switch(
                ops::StartRollout::SPEC,
                "Roll out a variant in steps, optionally with a guard. It enables the flag.",
                |call| Box::pin(pending::start_rollout(call)),
            )
            .body_max(BODY_LEN_MAX)
            .etag(false)
        },
        Route {
            tag: "pending-changes",
            ..switch(
                ops::AdvanceRollout::SPEC,
                "Take the next step of a rollout now, whatever its guards say.",
                |call| Box::pin(pending::take_shortcut(call, false)),
            )
            .etag(false)
        },
        Route {
            tag: "pending-changes",
            ..switch(
                ops::KeepRollout::SPEC,
                "End a rollout at its current percentage.",
                |call| Box::pin(pending::take_shortcut(call, true)),
            )
            .etag(false)
        },
        Route {
            query: &[ACTION, APPROVAL_OVERRIDE, DRY_RUN, &[REVIEWED]],
            ..action(
                ops::ApprovePending::SPEC,
                "Approve another person's change.",
            )
        },
        action(
            ops::CancelPending::SPEC,
            "Cancel or reject a change. A rollout is taken back.",
        ),
        action(ops::PausePending::SPEC, "Hold back further steps."),
        Route {
            query: &[ACTION, RECOVERED, DRY_RUN, &[REVIEWED]],
            ..action(
                ops::ResumePending::SPEC,
                "Resume a paused or suspended change.",
            )
        },
        Route {
            query: &[ACTION, NEW_TIME, DRY_RUN, &[REVIEWED]],
            ..action(
                ops::MovePending::SPEC,
                "Move a change to another time. An approval must be given again.",
            )
        },
        Route {
            tag: "pending-changes",
            conditions: Conditions::Nothing,
            kind,
            ..derived(
                ops::ReviewPending::SPEC,
                "Show what a pending change does.",
                |call| Box::pin(pending::review(call)),
            )
        },
        Route {
            tag: "pending-changes",
            conditions: Conditions::Nothing,
            kind,
            query: &[READ, &[FUTURE]],
            ..derived(
                ops::ReviewPendingLive::SPEC,
                "Start or continue the live review of a pending change.",
                |call| Box::pin(live::of_pending(call)),
            )
        },
        Route {
            tag: "pending-changes",
            conditions: Conditions::Nothing,
            kind,
            ..derived(
                ops::ReadGuards::SPEC,
                "Show what the guards of a rollout see now.",
                |call| Box::pin(pending::guards(call)),
            )
        },
        Route {
            tag: "pending-changes",
            query: &[READ, AGENDA],
            conditions: Conditions::Nothing,
            ..derived(
                ops::GetAgenda::SPEC,
                "List pending changes in the order of their times, with what each does.",
                |call| Box::pin(agenda::get(call)),
            )
        },
        Route {
            tag: "cluster",
            query: &[READ, FINDINGS],
            conditions: Conditions::Nothing,
            ..derived(
                ops::ListFindings::SPEC,
                "List what is wrong, as far as the caller's role shows it. It needs no leader.",
                |call| Box::pin(findings::list(call)),
            )
        },
        Route {
            tag: "sign-in",
            ..node(
                ops::GetSignInOptions::SPEC,
                "Say whether people can sign in.",
                |call| Box::pin(sign_in::options(call)),
            )
        },
        sign_in_step(
            ops::StartSignIn::SPEC,
            "Begin a sign-in with the identity provider.",
            |call| Box::pin(sign_in::start(call)),
        ),
        sign_in_step(
            ops::FinishSignIn::SPEC,
            "Exchange the provider's code for a token.",
            |call| Box::pin(sign_in::finish(call)),
        ),
        Route {
            tag: "sign-in",
            query: &[],
            min_version: false,
            conditions: Conditions::Nothing,
            ..derived(
                ops::GetSession::SPEC,
                "Get the caller's name and roles.",
                |call| Box::pin(sign_in::session(call)),
            )
        },
        Route {
            permission: Permission::WriteEach,
            tag: "sign-in",
            query: &[ACTION],
            conditions: Conditions::WriteInBody,

            ..switch(ops::SignOut::SPEC, "End the caller's sign-in.", |call| {
                Box::pin(sign_in::sign_out(call))
            })
        },
    ]
}
