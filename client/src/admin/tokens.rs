//! Tokens: made here, known to the cluster by their hash (I12).
//!
//! What must hold: the text of a token is made by whoever creates it and never sent to be stored; it does not
//! show in `Debug`; creating the same one twice is creating it once.
//!
//! Left out: what each kind allows (the node decides), and lists, which are those of any
//! [`Collection`](super::Collection).

use std::fmt;

use pennon_evaluator::{SecretHash, TokenId, TokenKind, Version};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use serde_json::{Value, json};

use super::{Admin, Expected, Resource, Written};
use crate::error::Error;
use crate::net::token::RenewedToken;

/// Of what ids are made.
const LETTERS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// A token that is about to be created, and its text.
///
/// ```
/// use pennon_client::admin::NewToken;
/// let token = NewToken::server("production").described("the shop");
/// assert!(token.text().starts_with("pn_server_") && token.text().contains(token.id()));
/// // Neither the cluster nor a log gets to see it.
/// assert!(!token.value().to_string().contains(token.text()));
/// assert!(!format!("{token:?}").contains(token.text()));
/// ```
#[derive(Clone)]
pub struct NewToken {
    id: TokenId,
    kind: TokenKind,
    environments: Vec<String>,
    description: Option<String>,
    text: String,
}

impl NewToken {
    /// Makes one for everything.
    pub fn admin() -> NewToken {
        NewToken::of(TokenKind::Admin, Vec::new())
    }

    /// Makes one that reads and writes in these environments; in all, and what belongs to none, with `"*"`.
    pub fn writer<I: IntoIterator<Item: Into<String>>>(environments: I) -> NewToken {
        let environments = environments.into_iter().map(Into::into).collect();
        NewToken::of(TokenKind::Writer, environments)
    }

    /// Makes one for an application that evaluates flags of an environment by itself.
    pub fn server(environment: impl Into<String>) -> NewToken {
        NewToken::of(TokenKind::Server, vec![environment.into()])
    }

    /// Makes one with which a node evaluates flags of an environment, and that shows no rules.
    pub fn browser(environment: impl Into<String>) -> NewToken {
        NewToken::of(TokenKind::Browser, vec![environment.into()])
    }

    /// Makes one of any kind. Whether it can have these environments is for the node to say.
    pub fn of(kind: TokenKind, environments: Vec<String>) -> NewToken {
        // Seeded by the operating system with as many bits as the secret has.
        NewToken::by(kind, environments, &mut rand::make_rng::<StdRng>())
    }

    fn by(kind: TokenKind, environments: Vec<String>, random: &mut impl Rng) -> NewToken {
        let letter = |_| char::from(LETTERS[random.random_range(0..LETTERS.len())]);
        let id: String = (0..TokenId::LEN).map(letter).collect();
        let secret: [u128; 2] = random.random();
        let [first, second] = secret;
        let text = format!("pn_{kind}_{id}_{first:032x}{second:032x}");
        NewToken {
            // Letters and digits, and enough of them.
            id: TokenId::of(&text).unwrap_or_else(|| unreachable!("it was made by the rule")),
            kind,
            environments,
            description: None,
            text,
        }
    }

    /// Says what it is for, to people.
    #[must_use]
    pub fn described(mut self, description: impl Into<String>) -> NewToken {
        self.description = Some(description.into());
        self
    }

    /// Returns the part by which it is listed and revoked.
    pub fn id(&self) -> &str {
        self.id.as_str()
    }

    /// Returns the text that its holder shows. Nobody can find it out later.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns what the cluster is told.
    pub fn value(&self) -> Value {
        let hash = SecretHash::of(&self.text).to_string();
        let mut value = json!({"kind": self.kind.as_str(), "sha256": hash});
        if !self.environments.is_empty() {
            value["environments"] = json!(self.environments);
        }
        if let Some(description) = &self.description {
            value["description"] = json!(description);
        }
        value
    }
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken")
            .field("id", &self.id.as_str())
            .field("kind", &self.kind)
            .field("environments", &self.environments)
            .finish_non_exhaustive()
    }
}

impl Admin {
    /// Asks for the token before each request.
    #[doc(hidden)]
    #[must_use]
    pub fn with_renewed_token(mut self, token: Option<RenewedToken>) -> Admin {
        self.renewed_token = token;
        self
    }

    /// Creates a token. Of an unknown outcome the same one can be created again.
    ///
    /// # Errors
    /// `is_not_found()` when it names an environment that does not exist, `is_invalid()` when its kind cannot have
    /// these environments, or it would be the first and no admin's, `is_denied()` without an admin's token, or as
    /// [`Admin::request`].
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// use pennon_client::admin::NewToken;
    /// let token = NewToken::server("production").described("the shop");
    /// admin.create_token(&token).await?;
    /// println!("{}", token.text());
    /// admin.revoke_token(token.id()).await?;
    /// // Refused: there is no such environment.
    /// let refusal = admin.create_token(&NewToken::browser("prodution")).await.unwrap_err();
    /// assert!(refusal.is_not_found());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn create_token(&self, token: &NewToken) -> Result<Written, Error> {
        let (resource, value) = (Resource::token(token.id()), token.value());
        let created = self.put(&resource, &value, Expected::Absent).await;
        created.or_else(|error| match created_before(&error, &value) {
            Some(version) => Ok(Written {
                key: token.id().to_owned(),
                version,
                previous_version: None,
                delivery: None,
            }),
            None => Err(error),
        })
    }

    /// Revokes a token: its streams end, and what it sends from then on is refused.
    ///
    /// # Errors
    /// `is_conflict()` when there is none, `is_invalid()` for the last admin's as long as there are others, or as
    /// [`Admin::request`].
    pub async fn revoke_token(&self, id: &str) -> Result<Written, Error> {
        self.delete(&Resource::token(id), Expected::Exists).await
    }
}

/// The version at which this very token was created, if that is why it could not be.
fn created_before(error: &Error, value: &Value) -> Option<Version> {
    let current = error.problem().filter(|_| error.is_conflict())?;
    let current = current.field("current")?;
    let ours = current["value"]["sha256"] == value["sha256"];
    current["version"]
        .as_u64()
        .and_then(Version::new)
        .filter(|_| ours)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn a_token_is_new_each_time_and_what_its_hash_says() {
        let (one, other) = (NewToken::admin(), NewToken::admin());
        assert!(one.id() != other.id() && one.text() != other.text());
        let mut random = StdRng::seed_from_u64(7);
        let token = NewToken::by(TokenKind::Writer, vec!["*".to_owned()], &mut random);
        assert_eq!(
            token.text().len(),
            "pn_writer_".len() + TokenId::LEN + 1 + 64
        );
        let (id, value) = (token.id.clone(), token.described("ci").value());
        let parsed = pennon_evaluator::Token::parse(&id, &value.to_string()).unwrap();
        assert!(parsed.covers_all() && parsed.description == "ci");
    }
}
