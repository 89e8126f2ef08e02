//! Whether the people behind a pending change still have the roles that it needs (I12).

use pennon_evaluator::{Token, TokenRole};

use crate::machine::Machine;
use crate::model::command::ObjectId;
use crate::model::values::{PendingChange, PendingOp};

/// A holder's token, or a person's latest sign-in. The operator has none.
fn token_of<'a>(machine: &'a Machine, holder: &str) -> Option<&'a Token> {
    let version = |token: &&Token| {
        let found = machine.object(&ObjectId::token(token.id.shared()));
        found.map(|found| found.version)
    };
    let theirs = machine.tokens().filter(|token| token.holder() == holder);
    theirs.map(|token| &**token).max_by_key(version)
}

/// An environment in which its author may not make it.
pub(super) fn author_lacks(machine: &Machine, change: &PendingChange) -> Option<String> {
    let token = token_of(machine, &change.authors.last()?.id).filter(|token| token.has_roles())?;
    let lacks = |name: &String| token.role(name) < Some(TokenRole::Editor);
    change.writes.iter().find_map(|write| {
        let object = write.object()?;
        let value = (write.op == PendingOp::Put).then(|| write.value.to_string());
        let reached = machine.reached_by(&object, value.as_deref());
        let own = write.environment.clone().unwrap_or_else(|| "*".into());
        let mut needed = reached.iter().map(ToString::to_string).chain([own]);
        needed.find(lacks)
    })
}

/// Whether its approver may no longer approve it.
pub(super) fn approver_lacks(machine: &Machine, change: &PendingChange) -> bool {
    let approver = change.approver.as_ref();
    let token = approver.and_then(|approver| token_of(machine, &approver.id));
    token.is_some_and(|token| {
        let mut environments = change.environments.iter();
        environments.any(|name| token.role(name) < Some(TokenRole::Approver))
    })
}
