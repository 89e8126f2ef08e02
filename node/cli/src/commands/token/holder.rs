//! `pennon token revoke --all`: removes one person.

use std::collections::BTreeMap;

use pennon_client::api::{Change, Object, ObjectName, Token, ops};
use pennon_raft_store::command::Kind;
use serde_json::json;

use crate::commands::write::{self, WriteArgs};
use crate::commands::{delivery, lists};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{counted, shown};
use crate::output::warnings;
use crate::remote::connection::{CliContext, decode};

const AT_THE_PROVIDER: &str =
    "Remove the person at the identity provider too. Otherwise they can sign in again.";

/// The provider's ID of a sign-in's person, who may have had several names. Any other token is its own holder.
fn holder(token: &Object) -> (bool, String) {
    // A token that cannot be read must not block a revocation.
    match decode::<Token>(&token.value)
        .ok()
        .and_then(|one| one.person)
    {
        Some(person) => (true, person.id),
        None => (false, token.key.clone()),
    }
}

/// `wanted` is a name, or the ID of one of the holder's tokens.
pub(super) async fn revoke(
    context: &CliContext,
    why: &WriteArgs,
    wanted: &str,
    all: &[Object],
) -> Result<(), Failure> {
    let has_name =
        |one: &&Object| matches!(lists::holder(&one.value), Ok(Some(name)) if name == wanted);
    let matching = match all.iter().find(|one| one.key == wanted) {
        Some(token) => vec![token],
        None => all.iter().filter(has_name).collect(),
    };
    let holders = BTreeMap::from_iter(matching.iter().map(|one| (holder(one), &one.key)));
    let name = shown(wanted);
    let Some(only) = holders.keys().next() else {
        let text = format!("nobody with the name {name} has a token or a sign-in");
        return Err(Failure::new(Exit::NotFound, text)
            .hint(
                "Check the name with pennon token list. It keeps the \
                 authors and approvers of open changes.",
            )
            .hint(AT_THE_PROVIDER));
    };
    if holders.len() > 1 {
        let text = format!("{} holders have the name {name}", holders.len());
        let choices = holders.iter().map(|((is_person, id), token)| {
            let what = if *is_person {
                "the person"
            } else {
                "the token"
            };
            format!(
                "For {what} {}: pennon token revoke {token} --all",
                shown(id)
            )
        });
        return Err(choices.fold(Failure::usage(text), Failure::hint));
    }
    let theirs = all.iter().filter(|one| holder(one) == *only);
    let deletions = Vec::from_iter(theirs.map(|one| {
        let token = ObjectName::new(Kind::Token.as_str(), None, &one.key);
        Change::new(token, None, Some(one.version))
    }));
    let post = ops::PostChanges::new(&json!(deletions));
    let Some(written) = write::stop(context, post, why).await? else {
        return Ok(());
    };
    let (is_person, _) = *only;
    let terminal = &context.terminal;
    let revoked = counted(deletions.len(), if is_person { "sign-in" } else { "token" });
    let text = format!("{name}: revoked {revoked} at version {}", written.version);
    terminal.result(&written.json(), text)?;
    if terminal.is_table() {
        warnings::report(terminal, &written.warnings);
    }
    if is_person {
        terminal.note(AT_THE_PROVIDER);
    }
    delivery::report(context, written.delivery.clone())
}
