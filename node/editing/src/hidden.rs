//! Keeps the environments that a caller cannot read out of warnings and refusals (I12).
//!
//! The code that words them gets a state without those environments, so no sentence needs a filter of its own.

use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, Fault};
use pennon_raft_store::command::{Kind, ObjectId, Outcome, Refusal};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use pennon_raft_store::values::{PendingAction, PendingChange};

use crate::caller::Caller;

const ELSEWHERE: &str = "an environment that this token cannot read";

fn is_hidden(caller: &Caller, environment: &EnvironmentKey) -> bool {
    !caller.may_see(&ObjectId::environment_object(environment.shared()))
}

/// The state without the environments that the caller cannot read. `None` if there are none.
pub(crate) fn visible_part(view: &Machine, caller: &Caller) -> Option<Machine> {
    let hidden = Vec::from_iter(view.environments().filter(|key| is_hidden(caller, key)));
    (!hidden.is_empty()).then(|| view.without_environments(&hidden))
}

/// Says that warnings may be missing. A preview follows the definitions of its flags, and gets no mention.
pub(crate) fn omission(
    view: &Machine,
    caller: &Caller,
    writes: &[RequestedWrite],
) -> Option<Warning> {
    let reaches_hidden = |write: &&RequestedWrite| {
        let reached = match write.object.kind() {
            Kind::Flag => view.served_by(&write.object),
            _ => view.environments().cloned().collect(),
        };
        reached.iter().any(|key| is_hidden(caller, key))
    };
    let mut shared = writes.iter().filter(|write| write.object.is_shared());
    let object = &shared.find(reaches_hidden)?.object;
    Some(Code::Note.warning(format!(
        "the {object} also applies in {ELSEWHERE}, whose warnings are left out"
    )))
}

/// Why the next step of a pending change would be refused now.
pub(crate) fn why_inapplicable(view: &Machine, caller: &Caller, key: &str) -> Option<String> {
    let why = DraftBatch::on(view).why_inapplicable(key)?;
    let Some(part) = visible_part(view, caller) else {
        return Some(why);
    };
    let visible = DraftBatch::on(&part).why_inapplicable(key);
    Some(visible.unwrap_or_else(|| format!("something in {ELSEWHERE} stops it")))
}

/// Whether the refusal of a request could speak of an environment that the caller cannot read.
pub fn may_be_quoted(view: &Machine, caller: &Caller, request: &Request) -> bool {
    let has_shared = |change: &PendingChange| change.objects().any(|object| object.is_shared());
    let is_shared = |write: &RequestedWrite| match &write.operation {
        Operation::Pending(action) => match &**action {
            PendingAction::Create(change) => has_shared(change),
            _ => view
                .pending(write.object.key())
                .is_some_and(|one| has_shared(one)),
        },
        _ => write.object.is_shared(),
    };
    request.changes().any(is_shared) && view.environments().any(|key| is_hidden(caller, key))
}

/// The planner's refusal as the caller may know it. It keeps its code, unless a visible environment refuses too.
pub fn visible_refusal(
    view: &Machine,
    caller: &Caller,
    request: &Request,
    now_ms: u64,
    refusal: Refusal,
) -> Refusal {
    let part = visible_part(view, caller);
    let Some(part) = part.filter(|_| may_be_quoted(view, caller, request)) else {
        return refusal;
    };
    let why = format!("something in {ELSEWHERE} stops this change");
    let vague = match refusal {
        Refusal::KillSwitch(policy, _) => {
            let why = format!("{why} of the flag {}", policy.key());
            Refusal::KillSwitch(policy, why)
        }
        Refusal::WrongState(object, _) => Refusal::WrongState(object, why),
        Refusal::InUse { object, .. } => Refusal::InUse {
            object,
            users: vec![ELSEWHERE.into()],
        },
        Refusal::Invalid { write, .. } => Refusal::Invalid {
            write,
            faults: vec![Fault::new("", why)],
        },
        // The others name only objects and environments, and those names are public.
        _ => return refusal,
    };
    let mut request = request.clone();
    request.origin.request = None;
    request.overrides_approval = true;
    match DraftBatch::on(&part).unbounded().at(now_ms).plan(&request) {
        Planned::Answered(Outcome::Refused { refusal, .. }) => refusal,
        _ => vague,
    }
}
