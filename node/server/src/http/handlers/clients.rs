//! What a request says about the client that sent it.

use http::header::USER_AGENT;
use pennon_cluster::auth::Caller;
use pennon_evaluator::TokenId;
use pennon_evaluator::wire::HEADER_USAGE;
use pennon_fleet::protocol::clients::ClientKey;
use pennon_fleet::roster::{Credential, Profile};
use pennon_fleet::usage::shortened;
use percent_encoding::percent_decode;

use super::stream;
use crate::http::framework::access;
use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;
use crate::http::framework::route::Permission;

const ON_DEMAND: &str = "Pennon-On-Demand";
pub(crate) const SERVICE: &str = "Pennon-Service";
pub(crate) const SERVICE_VERSION: &str = "Pennon-Service-Version";
pub(crate) const HOST: &str = "Pennon-Host";

/// What a client reports about its evaluations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reports {
    Nothing,
    /// It is a tool that evaluates no flag, and no application.
    NoEvaluations,
    Keys,
    Counts,
}

impl Reports {
    /// What the client says that it reports.
    pub(super) fn agreed(call: &Call) -> Result<Self, Problem> {
        Ok(match call.header(HEADER_USAGE)?.map(str::parse::<u8>) {
            None => Self::Nothing,
            Some(Ok(0)) => Self::NoEvaluations,
            Some(Ok(2..)) => Self::Counts,
            Some(_) => Self::Keys,
        })
    }

    /// The value of the response header.
    pub(super) fn number(self) -> u8 {
        if self == Self::Counts { 2 } else { 1 }
    }

    /// A client that reports keys leaves out its bulk reads.
    pub(super) fn may_hide_reads(self) -> bool {
        matches!(self, Self::Nothing | Self::Keys)
    }
}

/// Headers that only describe a client never fail its request.
fn text(call: &Call, header: &str) -> Option<String> {
    let value = call
        .headers()
        .get(header)
        .filter(|value| !value.is_empty())?;
    Some(shortened(
        percent_decode(value.as_bytes())
            .decode_utf8_lossy()
            .into_owned(),
    ))
}

pub(super) fn profile(call: &Call, reports: Reports) -> Profile {
    // A browser's text is anybody's.
    let told = |header| text(call, header).filter(|_| call.caller.may_see_rules());
    let credential = match &call.caller {
        Caller::Anybody => Credential::None,
        Caller::Operator => Credential::Operator,
        Caller::Holder(token) => Credential::Token {
            id: token.id.to_string(),
            name: token.name().map(Into::into),
        },
    };
    let named_by_token = call.caller.token().and_then(|token| token.service());
    Profile {
        credential,
        agent: told(USER_AGENT.as_str()),
        service: named_by_token.map(Into::into).or_else(|| told(SERVICE)),
        // An instance that may be frozen is no host for a canary.
        host: told(HOST).filter(|_| !is_on_demand(call)),
        reports_counts: reports == Reports::Counts,
        service_version: told(SERVICE_VERSION),
    }
}

/// Names a client in a message.
pub(super) fn described(client: Option<&ClientKey>, profile: &Profile) -> String {
    let id = client.map_or("without an id", ClientKey::id);
    format!("client {id} ({})", profile.service_name())
}

/// Whether the client says that it runs on demand.
pub(super) fn is_on_demand(call: &Call) -> bool {
    call.headers()
        .get(ON_DEMAND)
        .is_some_and(|value| value == "1")
}

/// Tells the roster of a request that was refused for its token, if it is a relay's, or a client's stream or poll.
pub(crate) fn note_refusal(call: &Call) -> Result<(), Problem> {
    let plane = call.plane()?;
    match call.route.permission {
        Permission::Relay => {
            let token = access::bearer(call)?.and_then(TokenId::of);
            plane
                .sessions
                .note_relay_refusal(token.map(|id| id.to_string()));
        }
        Permission::Stream if Reports::agreed(call)? != Reports::NoEvaluations => {
            let environment = call.environment()?;
            if let Some(client) = stream::client(call)?
                && plane.view().compiled(&environment).is_some()
            {
                plane.sessions.note_refusal((environment, client));
            }
        }
        _ => {}
    }
    Ok(())
}
