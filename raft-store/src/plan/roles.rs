//! Whether the people behind a pending change still have the roles that it needs (I12).

use std::slice;

use pennon_evaluator::{Token, TokenRole};

use super::projects;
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

/// A role that its author needs and does not have, in words.
pub(super) fn author_lacks(machine: &Machine, change: &PendingChange) -> Option<String> {
    let token = token_of(machine, &change.authors.last()?.id).filter(|token| token.has_roles())?;
    if token.has_limited_roles() {
        let missing = projects::check_author(machine, token, change).err()?;
        return Some(missing.role_words());
    }
    let lacks = |name: &String| token.role(name) < Some(TokenRole::Editor);
    change.writes.iter().find_map(|write| {
        let object = write.object()?;
        let value = (write.op == PendingOp::Put).then(|| write.value.to_string());
        let reached = machine.reached_by(&object, value.as_deref());
        let own = write.environment.clone().unwrap_or_else(|| "*".into());
        let mut needed = reached.iter().map(ToString::to_string).chain([own]);
        Some(format!("the editor role in {}", needed.find(lacks)?))
    })
}

/// Whether its author may still write a policy once the flag is in this project.
pub(super) fn author_keeps(
    machine: &Machine,
    change: &PendingChange,
    environment: &str,
    project: Option<&str>,
) -> bool {
    let Some(author) = change.authors.last() else {
        return true;
    };
    match token_of(machine, &author.id) {
        Some(token) => token.role_for(environment, project) >= Some(TokenRole::Editor),
        // The roles of a revoked author are unknown.
        None => !author.id.starts_with("token/") && !author.id.starts_with("person/"),
    }
}

fn may_approve_in(
    machine: &Machine,
    token: &Token,
    change: &PendingChange,
    environments: &[String],
) -> bool {
    if token.has_limited_roles() {
        return projects::check_approver(machine, token, change, environments).is_ok();
    }
    let mut names = environments.iter();
    names.all(|name| token.role(name) >= Some(TokenRole::Approver))
}

/// The environments of a change that its approval by this holder does not cover, and need not.
pub(super) fn uncovered(machine: &Machine, holder: &str, change: &PendingChange) -> Vec<String> {
    let Some(token) = token_of(machine, holder) else {
        return Vec::new();
    };
    let needed = machine.approver_environments(change);
    let mut names = change.environments.clone();
    names.retain(|name| {
        !needed.contains(name) && !may_approve_in(machine, token, change, slice::from_ref(name))
    });
    names
}

/// The environments of a change that its approval covers.
pub(super) fn covered(change: &PendingChange) -> Vec<String> {
    let mut names = change.environments.clone();
    if let Some(approver) = &change.approver {
        names.retain(|name| !approver.uncovered.contains(name));
    }
    names
}

/// Whether its approver may no longer approve it.
pub(super) fn approver_lacks(machine: &Machine, change: &PendingChange) -> bool {
    let approver = change.approver.as_ref();
    let token = approver.and_then(|approver| token_of(machine, &approver.id));
    token.is_some_and(|token| !may_approve_in(machine, token, change, &covered(change)))
}
