//! Creates a token whose ID is given, so that a set-up script can run again.

use pennon_client::api::{Expected, Object, ObjectName, ops};
use pennon_evaluator::{SecretHash, Token, TokenId, TokenKind};
use pennon_raft_store::command::Kind;
use serde_json::{Value, json};

use super::{CreateCommand, described};
use crate::commands::write::{self, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::remote::connection::{CliContext, read_token};

/// As many as 128 random bits take in hex. The cluster stores a plain hash, which protects no shorter secret.
const SECRET_LEN_MIN: usize = 32;

pub(super) struct KnownToken {
    id: TokenId,
    /// `None` if it has no secret. It then gets the hash of a random one, from which its streams derive credentials.
    hash: Option<SecretHash>,
}

impl KnownToken {
    /// `None` if the command generates its token.
    pub(super) fn of(command: &CreateCommand, kind: TokenKind) -> Result<Option<Self>, Failure> {
        let Some(file) = &command.from_file else {
            return Ok(command.id.clone().map(|id| Self { id, hash: None }));
        };
        let text = read_token(file)?;
        let with_secret = |id: &TokenId| {
            let secret = text.strip_prefix(&format!("pn_{kind}_{id}_"));
            secret.is_some_and(|secret| {
                secret.len() >= SECRET_LEN_MIN && secret.bytes().all(|byte| byte.is_ascii_graphic())
            })
        };
        let Some(id) = TokenId::of(&text).filter(with_secret) else {
            let text = format!("{} does not contain pn_{kind}_ID_SECRET", file.display());
            return Err(Failure::usage(text).hint(format!(
                "ID has 8 to 64 lowercase letters and digits, and SECRET at \
                 least {SECRET_LEN_MIN} random characters."
            )));
        };
        let hash = Some(SecretHash::of(&text));
        Ok(Some(Self { id, hash }))
    }

    /// `value` has the hash of a random secret.
    pub(super) async fn register(
        &self,
        context: &CliContext,
        why: &WriteArgs,
        mut value: Value,
    ) -> Result<(), Failure> {
        let id = self.id.as_str();
        let name = ObjectName::new(Kind::Token.as_str(), None, id);
        let stored = context.find(&name).await?;
        match (self.hash, &stored) {
            (Some(hash), _) => value["sha256"] = hash.to_string().into(),
            (None, Some(stored)) => value["sha256"] = stored.value["sha256"].clone(),
            (None, None) => {
                let random = SecretHash::of(&value["sha256"].to_string());
                value["sha256"] = random.without_secret().to_string().into();
            }
        }
        let expected = match &stored {
            Some(stored) if self.is_unchanged(stored, &value)? => {
                let result = json!({"key": id, "version": stored.version, "previous_version": stored.version});
                return context.terminal.result(&result, format!("{id}: unchanged"));
            }
            Some(stored) => Expected::At(stored.version),
            None => {
                self.refuse_if_revoked(context, &name).await?;
                Expected::Absent
            }
        };
        let Some(written) = write::put_expecting(context, &name, &value, expected, why).await?
        else {
            return Ok(());
        };
        let verb = if stored.is_some() {
            "updated"
        } else {
            "created"
        };
        write::report(context, id, &written, |(_, version)| {
            format!("{verb} at version {version}. It is {}.", described(&value))
        })
    }

    /// Fails unless they differ at most in what can be edited, such as the name.
    fn is_unchanged(&self, stored: &Object, value: &Value) -> Result<bool, Failure> {
        let [old, new] = [&stored.value, value].map(|one| Token::parse(&self.id, &one.to_string()));
        let difference = match (old, new) {
            (Ok(old), Ok(new)) if old.is_same(&new) => return Ok(old == new),
            (Ok(old), Ok(new)) if old.hash != new.hash => "another secret",
            (Ok(_), Ok(_)) if stored.value["expires_at"] != value["expires_at"] => {
                "another expiry time; to repeat the command, give --expires a \
                 time instead of a duration"
            }
            (Ok(_), Ok(_)) => "other rights",
            // The node says what is wrong with it.
            _ => return Ok(false),
        };
        let text = format!("token {} exists with {difference}", self.id);
        Err(Failure::new(Exit::Conflict, text)
            .hint(format!("It is {}.", described(&stored.value)))
            .hint("A token cannot change. Create one with another ID, and then revoke this one."))
    }

    /// Otherwise the next run of a script would undo the revocation.
    async fn refuse_if_revoked(
        &self,
        context: &CliContext,
        name: &ObjectName,
    ) -> Result<(), Failure> {
        let history = match context.admin.call_all(ops::ListHistory::new(name)).await {
            Err(error) if error.is_not_found() => return Ok(()),
            found => found?.into_inner(),
        };
        let lines = history.items.iter().chain(history.trimmed.iter().flatten());
        let hash = self.hash.map(|hash| hash.to_string());
        // Without a secret, the ID is what workloads hold.
        let is_this = |value: &Value| hash.as_ref().is_none_or(|hash| value["sha256"] == *hash);
        let mut values = lines.flat_map(|line| line.value.iter().chain(line.before.value()));
        if !values.any(is_this) {
            return Ok(());
        }
        let text = format!(
            "token {} was revoked, and would become valid again",
            self.id
        );
        Err(Failure::new(Exit::Conflict, text).hint(match self.hash {
            Some(_) => "Generate a new secret.",
            None => "Choose another ID, and put it into the workloads file.",
        }))
    }
}
