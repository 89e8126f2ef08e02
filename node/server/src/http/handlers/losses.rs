//! Refuses the writes that take a flag from a service or delete stored data, and names the clients that a write cuts off.
//!
//! Every path calls [`check`] before anything is written, and every review calls [`of_request`].

use std::borrow::Cow;
use std::collections::BTreeSet;

use futures_util::future::join_all;
use pennon_client::api;
use pennon_editing::present::words;
use pennon_editing::visibility;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, TokenKind};
use pennon_fleet::roster::Client;
use pennon_fleet::usage::readers;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::{PendingAction, PendingChange};

use crate::core::losses::{self, Accepted, Assessment, Loss};
use crate::http::framework::call::Call;
use crate::http::framework::problem::{Problem, Slug};

/// Losses and clients that one message names.
const NAMED_MAX: usize = 10;

/// What the parameters of a write accept.
pub(super) fn accepted(call: &Call) -> Accepted {
    Accepted {
        remove_in_use: call.param("remove_in_use") == Some("true"),
        delete_data: call.param("delete_data") == Some("true"),
    }
}

/// Fails for a loss that the request does not accept. Otherwise returns the warnings.
pub(super) async fn check(
    call: &Call,
    view: &MachineView,
    request: &Request,
) -> Result<Vec<Warning>, Problem> {
    let action = Deferred::of(view, request);
    let Assessment {
        losses,
        mut warnings,
    } = of_request(call, view, request).await?;
    let refused = losses.iter().filter(|loss| match action {
        None => !accepted(call).covers(loss),
        Some(action) => action.is_judged && !Accepted::by(action.change).covers(loss),
    });
    let refused = Vec::from_iter(refused);
    if !refused.is_empty() {
        let is_stored = action.is_some_and(|action| action.is_stored);
        return Err(refusal(&refused, is_stored));
    }
    warnings.splice(0..0, losses.into_iter().map(|loss| loss.warning));
    Ok(warnings)
}

/// The first losses, with the number of the others.
pub(super) fn listed<'a>(losses: impl IntoIterator<Item = &'a Loss>) -> Vec<Warning> {
    let (removals, data): (Vec<_>, Vec<_>) =
        losses.into_iter().partition(|one| one.removal.is_some());
    let named = removals.iter().take(NAMED_MAX).chain(&data);
    let mut all = Vec::from_iter(named.map(|loss| loss.warning.clone()));
    if let more @ 1.. = removals.len().saturating_sub(NAMED_MAX) {
        let message = format!(
            "services lose {} that they read",
            words::counted(more, "more flag")
        );
        all.push(Code::FlagInUse.warning(message));
    }
    all
}

fn refusal(refused: &[&Loss], is_stored: bool) -> Problem {
    let listed = listed(refused.iter().copied());
    let mut parts = Vec::from_iter(listed.iter().map(|one| one.message.as_str())).join("; ");
    let how = if is_stored {
        "request the change again with"
    } else {
        "set"
    };
    if refused.iter().any(|loss| loss.removal.is_some()) {
        parts += &format!(
            ". Remove the flag from the code first, and disable it until then. To remove it anyway, {how} remove_in_use=true"
        );
    }
    if refused.iter().any(|loss| loss.removal.is_none()) {
        parts += &format!(". To delete that data, {how} delete_data=true");
    }
    let code = Code::parse(&listed[0].code).unwrap_or(Code::FlagInUse);
    let problem = Problem::new(Slug::WrongState, parts).with_code(code);
    problem.with(build!(api::WrongStateProblem {
        losses: Some(listed)
    }))
}

/// Adds an assessment to a review, which refuses nothing.
pub(super) fn add_to(preview: &mut api::Preview, found: Assessment) {
    let listed = listed(&found.losses);
    preview.warnings.extend(listed.iter().cloned());
    preview.warnings.extend(found.warnings);
    preview.losses = (!listed.is_empty()).then_some(listed);
}

pub(super) async fn of_request(
    call: &Call,
    view: &MachineView,
    request: &Request,
) -> Result<Assessment, Problem> {
    let (writes, at_ms) = match Deferred::of(view, request) {
        Some(action) => (
            Cow::Owned(losses::writes_of(view, action.change)),
            action.at_ms,
        ),
        None => (Cow::Borrowed(&request.writes[..]), None),
    };
    of_writes(call, view, &writes, at_ms).await
}

/// The warnings for the review of a stored change.
pub(super) async fn of_pending(
    call: &Call,
    view: &MachineView,
    change: &PendingChange,
) -> Result<Vec<Warning>, Problem> {
    if !change.state.is_open() {
        return Ok(Vec::new());
    }
    let found = of_writes(call, view, &losses::writes_of(view, change), change.at_ms).await?;
    Ok([listed(&found.losses), found.warnings].concat())
}

/// The pending change that a request creates or lets go ahead.
#[derive(Clone, Copy)]
struct Deferred<'a> {
    change: &'a PendingChange,
    at_ms: Option<u64>,
    is_stored: bool,
    /// Whether a loss refuses the action. In any case, the change waits while it has one.
    is_judged: bool,
}

impl<'a> Deferred<'a> {
    fn of(view: &'a MachineView, request: &'a Request) -> Option<Self> {
        let (object, action) = request
            .writes
            .iter()
            .find_map(|write| match &write.operation {
                Operation::Pending(action) => Some((&write.object, &**action)),
                _ => None,
            })?;
        let change = match action {
            PendingAction::Create(change) => &**change,
            _ => &**view.pending(object.key())?,
        };
        let (at_ms, is_judged) = match action {
            PendingAction::Create(_) | PendingAction::Approve { .. } => (change.at_ms, true),
            PendingAction::Move(_, at_ms) => (Some(*at_ms), false),
            PendingAction::Resume(_) => (change.at_ms, false),
            _ => return None,
        };
        Some(Self {
            change,
            at_ms,
            is_stored: !matches!(action, PendingAction::Create(_)),
            is_judged,
        })
    }
}

async fn of_writes(
    call: &Call,
    view: &MachineView,
    writes: &[RequestedWrite],
    at_ms: Option<u64>,
) -> Result<Assessment, Problem> {
    let core = call.core()?;
    let mut found = losses::assess(core, view, &call.caller, writes).await;
    let at_ms = at_ms.unwrap_or_else(|| core.sharing.time_ms());
    let may_see = |object: &ObjectId| call.caller.may_see(object);
    let outlasting = pennon_analysis::windows::outlasting(view, writes, at_ms, may_see);
    found.warnings.extend(outlasting);
    found
        .warnings
        .extend(affected_clients(call, view, writes).await?);
    Ok(found)
}

/// Names the clients of what is deleted, and the pages that a flag is hidden from. None of this refuses a write.
async fn affected_clients(
    call: &Call,
    view: &MachineView,
    writes: &[RequestedWrite],
) -> Result<Vec<Warning>, Problem> {
    // The revocation of a leaked token must not wait for the roster.
    let is_review = call.is_dry_run() || !call.route.conditions.is_write();
    let affecting = writes.iter().filter(|write| {
        let object = &write.object;
        let has_effect = match (object.kind(), &write.operation) {
            (Kind::Environment | Kind::Application, Operation::Delete) => true,
            (Kind::Token, Operation::Delete) => is_review,
            (Kind::Flag, Operation::Put(text)) => hides(view, object, text),
            _ => false,
        };
        has_effect && call.caller.may_see(object) // I12
    });
    let affecting = Vec::from_iter(affecting.map(|write| &write.object));
    if affecting.is_empty() {
        return Ok(Vec::new());
    }
    let census = call.core()?.roster.read().await;
    let token_of = |client: &Client| view.token(client.profile().credential.token_id()?);
    let mut warnings = Vec::new();
    for object in affecting {
        let key = object.key();
        if object.kind() == Kind::Flag {
            warnings.extend(page_fallbacks(call, view, key).await?);
        }
        let is_affected = |client: &&Client| match object.kind() {
            Kind::Environment => client.environment().as_str() == key && !client.is_relay,
            Kind::Token => client.profile().credential.token_id() == Some(key),
            Kind::Application => {
                let own = token_of(client).and_then(|token| token.application());
                client.has_asked_for(key) || own.is_some_and(|own| own.as_str() == key)
            }
            _ => token_of(client).is_some_and(|token| {
                token.kind == TokenKind::Browser
                    && token
                        .application()
                        .is_none_or(|own| view.tagged_for(own.as_str())(key))
            }),
        };
        let is_visible = |client: &&Client| {
            let environment = ObjectId::environment_object(client.environment().shared());
            call.caller.may_see(&environment) // I12
        };
        let live = census.clients().filter(|client| client.state.is_live());
        let names = live
            .filter(is_affected)
            .filter(is_visible)
            .map(|client| match object.kind() {
                Kind::Flag => format!("{} in {}", client.service(), client.environment()),
                _ => format!("{} ({})", client.id(), client.service()),
            });
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        if names.is_empty() {
            continue;
        }
        let names = words::some_of(&names, NAMED_MAX);
        warnings.push(match object.kind() {
            Kind::Flag => Code::HiddenFromBrowsers
                .warning(format!("these pages no longer get {key}: {names}")),
            Kind::Environment => Code::LeftRunning.warning(format!(
                "{key} still has clients, which will get no more changes: {names}"
            )),
            _ => Code::LeftRunning.warning(format!(
                "the {object} still has clients, which will get no more changes: {names}"
            )),
        });
    }
    Ok(warnings)
}

/// Says what pages get in each environment once a flag is hidden from them.
async fn page_fallbacks(
    call: &Call,
    view: &MachineView,
    flag: &str,
) -> Result<Vec<Warning>, Problem> {
    let usage = &call.core()?.usage;
    let visible = view.environments().filter(|key| {
        let environment = ObjectId::environment_object(key.shared());
        call.caller.may_see(&environment) // I12
    });
    let found = visible.map(async |environment| {
        let fallbacks = readers::page_fallbacks(usage, view, environment, flag).await?;
        let text = format!("without {flag} in {environment}, {fallbacks}");
        Some(Code::HiddenFromBrowsers.warning(text))
    });
    let found = join_all(Vec::from_iter(found)).await;
    Ok(Vec::from_iter(found.into_iter().flatten()))
}

/// Whether a definition hides a flag that browsers can see.
fn hides(view: &MachineView, flag: &ObjectId, text: &str) -> bool {
    text.contains(visibility::FIELD)
        && !view.is_server_only(flag.key())
        && view.object(flag).is_some()
        && serde_json::from_str(text).is_ok_and(|value| visibility::is_hidden(&value))
}
