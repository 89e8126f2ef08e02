//! What must hold between tokens (I12).
//!
//! A token is made and revoked, and nothing else ever happens to it but to its name, service, description and rate limit: so whoever reads
//! the history knows what it allowed. As long as there are tokens one of them is an admin's, or nobody could
//! revoke the others. Without any the cluster is open.

use pennon_evaluator::{Fault, Token, TokenId, TokenKind, Version};

use super::{Decided, Refused};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Refusal, Write};

/// Tokens in one cluster at most.
pub(super) const COUNT_MAX: usize = 10_000;

/// Stands for all tokens, and comes before each.
pub(super) fn any() -> ObjectId {
    ObjectId::token("")
}

/// The version of a token, or of one of them when asked about all.
pub(super) fn found(machine: &Machine, token: &ObjectId) -> Option<Version> {
    let object = match token.key() {
        "" => machine
            .objects(Kind::Token, None, None)
            .map(|(_, object)| object)
            .next(),
        _ => machine.object(token),
    };
    object.map(|object| object.version)
}

/// At the limit, deletes the longest expired tokens. Those of an unfinished change stay, so that they can still be revoked.
pub(super) fn make_room(machine: &Machine, now_ms: u64, decided: &mut Decided) {
    let mut count = machine.count(Kind::Token);
    for write in decided
        .writes
        .iter()
        .filter(|write| write.object.kind() == Kind::Token)
    {
        count = count + usize::from(write.value.is_some())
            - usize::from(machine.object(&write.object).is_some());
    }
    if count <= COUNT_MAX {
        return;
    }
    let needed = machine.accountable_holders();
    let mut expired = Vec::from_iter(
        machine
            .tokens()
            .filter(|token| token.is_expired(now_ms) && !needed.contains(&*token.holder())),
    );
    expired.sort_by_key(|token| token.expiry_order());
    let objects = expired
        .iter()
        .map(|token| ObjectId::token(token.id.shared()));
    let objects = objects
        .filter(|object| !decided.index.contains_key(object))
        .take(count - COUNT_MAX);
    decided.writes.extend(objects.map(|object| Write {
        object,
        value: None,
        expected: Expected::Any,
    }));
}

/// Checks the tokens that a change set writes.
pub(super) fn check(before: &Machine, next: &Machine, decided: &Decided) -> Result<(), Refused> {
    let tokens = || {
        let writes = decided.writes.iter();
        writes.filter(|write| write.object.kind() == Kind::Token)
    };
    let Some(first) = tokens().next() else {
        return Ok(());
    };
    for write in tokens() {
        if let Some(now) = parsed(write) {
            check_one(before, next, decided, write, &now)?;
        }
    }
    // Nodes with sign-in have an admin token file.
    if next.tokens().filter(|token| token.is_sign_in()).count() == next.count(Kind::Token)
        || next
            .tokens()
            .any(|token| token.kind == TokenKind::Admin && !token.expires())
    {
        return Ok(());
    }
    let deleted = tokens().find(|write| write.value.is_none());
    let Some(deleted) = deleted else {
        let message = "the first token must be an admin token that does not expire";
        return Err(invalid(decided, first, Fault::new("/kind", message)));
    };
    let others = next.objects(Kind::Token, None, None);
    let users = others.map(|(id, _)| {
        format!("{id}, which could not be revoked without an admin token that does not expire")
    });
    Err(Refusal::InUse {
        object: deleted.object.clone(),
        users: users.collect(),
    }
    .into())
}

fn parsed(write: &Write) -> Option<Token> {
    let id = TokenId::try_from(write.object.key()).ok()?;
    Token::parse(&id, write.value.as_deref()?).ok()
}

fn check_one(
    before: &Machine,
    next: &Machine,
    decided: &Decided,
    write: &Write,
    now: &Token,
) -> Result<(), Refused> {
    if before.object(&write.object).is_some() {
        let was = before.token(write.object.key());
        return match was.is_some_and(|was| was.is_same(now) || now.is_signed_out(was)) {
            true => Ok(()),
            false => {
                let message = "only the name, description and rate limit of a token can change; revoke it and create a new one";
                Err(invalid(decided, write, Fault::new("", message)))
            }
        };
    }
    // Groups may name environments that do not exist yet.
    if now.is_sign_in() {
        return Ok(());
    }
    let environments = now
        .environments()
        .iter()
        .map(|key| ObjectId::environment_object(key.shared()));
    let mut named = environments.chain(
        now.application()
            .map(|key| ObjectId::application(key.shared())),
    );
    if let Some(object) = named.find(|object| next.object(object).is_none()) {
        return Err(Refusal::NotFound { object }.into());
    }
    Ok(())
}

fn invalid(decided: &Decided, write: &Write, fault: Fault) -> Refused {
    let faults = vec![fault];
    Refusal::Invalid {
        write: decided.at(&write.object),
        faults,
    }
    .into()
}
