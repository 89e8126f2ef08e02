//! Tokens: who may do what in a cluster (I12). Source configuration, shared by node and client.
//!
//! A token is a text, `pn_<kind>_<id>_<secret>`, that only its holder has. The cluster stores what it allows
//! and its SHA-256, so nothing that is stored, copied or logged opens anything.
//!
//! What must hold: the secret has far more chance in it than anybody can try, so its plain hash is enough; two
//! hashes are compared in a time that says nothing about where they differ.
//!
//! Left out: which request needs what (the node), where randomness comes from (the client).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::config::check_same_key;
use crate::model::fault::{self, At, Fault, Faults, Fields};
use crate::model::ids::{ApplicationKey, EnvironmentKey};
use crate::model::project::LimitedRole;
use crate::operators::instant::Instant;

/// What a token begins with.
const BEGIN: &str = "pn";

/// Stands for every environment, those to come included.
const EVERYWHERE: &str = "*";

/// What a token is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TokenKind {
    /// Everything.
    Admin,
    /// People and programs that change flags: reads and writes in the environments named.
    Writer,
    /// Applications: streams, snapshots, evaluations and exposures of one environment.
    Server,
    /// What everybody can look into: evaluated values of one environment, never rules.
    Browser,
}

impl TokenKind {
    /// All there are.
    pub const ALL: [TokenKind; 4] = [
        TokenKind::Admin,
        TokenKind::Writer,
        TokenKind::Server,
        TokenKind::Browser,
    ];

    /// Returns the word for it: `admin`, `writer`, `server` or `browser`.
    pub fn as_str(self) -> &'static str {
        match self {
            TokenKind::Admin => "admin",
            TokenKind::Writer => "writer",
            TokenKind::Server => "server",
            TokenKind::Browser => "browser",
        }
    }

    /// Returns the kind of a word.
    pub fn from_word(word: &str) -> Option<TokenKind> {
        let mut all = TokenKind::ALL.into_iter();
        all.find(|kind| kind.as_str() == word)
    }
}

impl fmt::Display for TokenKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What a writer token may do in one environment. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// Reads.
    Viewer,
    /// Writes, schedules and requests approval.
    Editor,
    /// Approves the changes of others.
    Approver,
    /// Overrides the approval requirement.
    Admin,
}

/// Whom a sign-in belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Person {
    id: String,
    name: String,
}

/// The public part of a token, by which it is listed and revoked: 8 to 64 of `a-z` and `0-9`.
///
/// ```
/// use pennon_evaluator::TokenId;
/// let text = "pn_server_k3v9x0q2_5ecre7";
/// assert_eq!(TokenId::of(text).map(|id| id.to_string()), Some("k3v9x0q2".to_owned()));
/// assert!(TokenId::try_from("K3V9").is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId(Arc<str>);

/// A text that is no [`TokenId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a token id must have 8 to 64 characters from a-z and 0-9")]
pub struct TokenIdError;

impl TokenId {
    /// The length of those that are made.
    pub const LEN: usize = 12;

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the text, shared.
    pub fn shared(&self) -> Arc<str> {
        self.0.clone()
    }

    /// Finds the id in the text of a token, whatever its secret is.
    pub fn of(token: &str) -> Option<TokenId> {
        let mut parts = token.splitn(4, '_');
        let (begin, kind, id) = (parts.next()?, parts.next()?, parts.next()?);
        parts.next().filter(|secret| !secret.is_empty())?;
        TokenKind::from_word(kind).filter(|_| begin == BEGIN)?;
        TokenId::try_from(id).ok()
    }
}

impl std::str::FromStr for TokenId {
    type Err = TokenIdError;

    fn from_str(text: &str) -> Result<TokenId, TokenIdError> {
        TokenId::try_from(text)
    }
}

impl TryFrom<&str> for TokenId {
    type Error = TokenIdError;

    fn try_from(text: &str) -> Result<TokenId, TokenIdError> {
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        match (8..=64).contains(&text.len()) && text.bytes().all(plain) {
            true => Ok(TokenId(text.into())),
            false => Err(TokenIdError),
        }
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The SHA-256 of a secret text. Compared in a time that does not depend on where two differ.
#[derive(Clone, Copy, Eq)]
pub struct SecretHash([u8; 32]);

impl SecretHash {
    /// Hashes a text.
    ///
    /// ```
    /// use pennon_evaluator::SecretHash;
    /// let hash = SecretHash::of("abc");
    /// assert!(hash.to_string().starts_with("ba7816bf"));
    /// assert_eq!(SecretHash::parse(&hash.to_string()), Some(hash));
    /// ```
    pub fn of(text: &str) -> SecretHash {
        SecretHash(hmac_sha256::Hash::hash(text.as_bytes()))
    }

    /// The hash of a token without a secret. Its first 64 bits are zero, which takes too long to find a text for. The
    /// others stay, because the credentials of streams are derived from them.
    #[must_use]
    pub fn without_secret(mut self) -> SecretHash {
        self.0[..8].fill(0);
        self
    }

    /// Whether anybody can know a text with this hash.
    pub fn has_secret(&self) -> bool {
        self.prefix() != 0
    }

    /// The first 64 bits.
    pub fn prefix(&self) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|at| self.0[at]))
    }

    /// Reads 64 hex digits, small letters.
    pub fn parse(hex: &str) -> Option<SecretHash> {
        let digit = |byte: u8| match byte {
            b'0'..=b'9' => Some(byte - b'0'),
            b'a'..=b'f' => Some(byte - b'a' + 10),
            _ => None,
        };
        let (pairs, rest) = hex.as_bytes().as_chunks::<2>();
        let mut hash = [0; 32];
        if pairs.len() != hash.len() || !rest.is_empty() {
            return None;
        }
        for (byte, [high, low]) in hash.iter_mut().zip(pairs) {
            *byte = digit(*high)? << 4 | digit(*low)?;
        }
        Some(SecretHash(hash))
    }
}

impl PartialEq for SecretHash {
    fn eq(&self, other: &SecretHash) -> bool {
        let pairs = self.0.iter().zip(other.0);
        pairs.fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
    }
}

impl fmt::Display for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(…)")
    }
}

/// What a token allows, as people write it. Source configuration.
///
/// ```
/// use pennon_evaluator::{SecretHash, Token, TokenId, TokenKind};
/// let id = TokenId::try_from("k3v9x0q2")?;
/// let hash = SecretHash::of("pn_server_k3v9x0q2_5ecre7");
/// let text = format!(r#"{{"kind":"server","environments":["production"],"sha256":"{hash}"}}"#);
/// let token = Token::parse(&id, &text).unwrap();
/// assert!(token.covers("production") && !token.covers("staging"));
///
/// let faults = Token::parse(&id, &text.replace("server", "admin")).unwrap_err();
/// assert_eq!(faults[0].pointer, "/environments");
/// # Ok::<(), pennon_evaluator::TokenIdError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Its id.
    pub id: TokenId,
    /// What it is for.
    pub kind: TokenKind,
    /// The SHA-256 of its whole text.
    pub hash: SecretHash,
    /// For people.
    pub description: String,
    environments: Environments,
    name: Option<String>,
    service: Option<String>,
    expires_at: Option<Instant>,
    application: Option<ApplicationKey>,
    rate_limit: Option<u32>,
    person: Option<Person>,
    /// By environment, or `*`.
    roles: BTreeMap<String, TokenRole>,
    /// The same. Even if it is empty, the token is no editor by default.
    limited_roles: Option<BTreeMap<String, Vec<LimitedRole>>>,
    is_relay: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Environments {
    Every,
    These(Vec<EnvironmentKey>),
}

impl Token {
    const FIELDS: [&'static str; 14] = [
        "key",
        "kind",
        "environments",
        "sha256",
        "description",
        "name",
        "expires_at",
        "application",
        "rate_limit",
        "person",
        "roles",
        "limited_roles",
        "relay",
        "service",
    ];
    /// The most environments that a token names.
    pub const ENVIRONMENTS_MAX: usize = 100;

    /// Reads a token from JSON. `key` may be left out of the text; when given it must be the id.
    ///
    /// # Errors
    /// Every fault found, each with its JSON pointer.
    pub fn parse(id: &TokenId, json: &str) -> Result<Token, Vec<Fault>> {
        let value = fault::parse(json)?;
        let mut faults = Faults::default();
        let token = Self::read(id, &value, &mut faults);
        faults.finish(token)
    }

    /// Whether it is about an environment. An `admin` token is about all.
    pub fn covers(&self, environment: &str) -> bool {
        match &self.environments {
            Environments::Every => true,
            Environments::These(these) => these.iter().any(|key| key.as_str() == environment),
        }
    }

    /// Whether it is about all environments, and so about what belongs to none.
    pub fn covers_all(&self) -> bool {
        self.environments == Environments::Every
    }

    /// The environments that it names. It names none if it [covers all](Self::covers_all), or if its own were deleted.
    pub fn environments(&self) -> &[EnvironmentKey] {
        match &self.environments {
            Environments::Every => &[],
            Environments::These(these) => these,
        }
    }

    /// Its name in lists and in the history.
    pub fn name(&self) -> Option<&str> {
        self.person
            .as_ref()
            .map(|person| &person.name)
            .or(self.name.as_ref())
            .map(String::as_str)
    }

    /// The service of the clients that use it, whatever they call themselves.
    pub fn service(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// Whether a person got it by signing in.
    pub fn is_sign_in(&self) -> bool {
        self.person.is_some()
    }

    /// Identifies its holder: the person for all of their sign-ins, otherwise the token.
    pub fn holder(&self) -> String {
        self.person.as_ref().map_or_else(
            || format!("token/{}", self.id),
            |person| format!("person/{}", person.id),
        )
    }

    /// Its role in an environment or, for `*`, in what all environments share. A writer token without roles is an editor.
    /// [Limited roles](Self::role_for) do not count.
    pub fn role(&self, environment: &str) -> Option<TokenRole> {
        let given = self
            .roles
            .get(environment)
            .or(self.roles.get(EVERYWHERE))
            .copied();
        match self.kind {
            TokenKind::Admin => Some(TokenRole::Admin),
            TokenKind::Writer if !self.covers(environment) => None,
            TokenKind::Writer if !self.has_roles() => Some(TokenRole::Editor),
            TokenKind::Writer => Some(given.unwrap_or(TokenRole::Viewer)),
            TokenKind::Server | TokenKind::Browser => None,
        }
    }

    /// Whether it has roles that are limited to projects or to disabling flags.
    pub fn has_limited_roles(&self) -> bool {
        self.limited_roles.is_some()
    }

    /// Those roles in an environment. The environment's own list replaces that of `*`.
    pub fn limited_roles(&self, environment: &str) -> &[LimitedRole] {
        let all = self.limited_roles.as_ref();
        let all = all.filter(|_| self.covers(environment));
        let here = all.and_then(|all| all.get(environment).or(all.get(EVERYWHERE)));
        here.map_or(&[], Vec::as_slice)
    }

    /// Its limited roles in all environments, possibly repeated.
    fn all_limited_roles(&self) -> impl Iterator<Item = &LimitedRole> {
        let named = self.limited_roles.iter().flat_map(BTreeMap::keys);
        let covered = self.environments().iter().map(EnvironmentKey::as_str);
        let names = named.map(String::as_str).chain(covered);
        names.flat_map(|name| self.limited_roles(name))
    }

    /// Its role in an environment for the objects of a project, or for those without one.
    pub fn role_for(&self, environment: &str, project: Option<&str>) -> Option<TokenRole> {
        let limited = self.limited_roles(environment).iter();
        let limited = highest(limited, |name| Some(name) == project);
        self.role(environment).max(limited)
    }

    /// Its role for the flag definitions of a project. A role for the project in any environment counts.
    pub fn shared_role_for(&self, project: Option<&str>) -> Option<TokenRole> {
        let limited = highest(self.all_limited_roles(), |name| Some(name) == project);
        self.role(EVERYWHERE).max(limited)
    }

    /// Its highest role for any project, in an environment or else for flag definitions.
    pub fn best_role(&self, environment: Option<&str>) -> Option<TokenRole> {
        let limited = match environment {
            Some(name) => highest(self.limited_roles(name).iter(), |_| true),
            None => highest(self.all_limited_roles(), |_| true),
        };
        self.role(environment.unwrap_or(EVERYWHERE)).max(limited)
    }

    /// Whether it may disable any flag in an environment, without being an editor.
    pub fn is_on_call(&self, environment: &str) -> bool {
        self.limited_roles(environment)
            .contains(&LimitedRole::OnCall)
    }

    /// Whether it may count live reads in an environment, without being an editor.
    pub fn is_gate(&self, environment: &str) -> bool {
        self.limited_roles(environment).contains(&LimitedRole::Gate)
    }

    /// Whether it has that role in any environment.
    pub fn is_gate_anywhere(&self) -> bool {
        let mut roles = self.limited_roles.iter().flat_map(BTreeMap::values);
        roles.any(|roles| roles.contains(&LimitedRole::Gate))
    }

    /// Its holder and limited roles, for a refusal: `token ID is limited to editor:checkout in production`.
    pub fn describe_roles(&self) -> String {
        let holder = match (&self.person, &self.name) {
            (Some(person), _) => person.name.clone(),
            (None, Some(name)) => format!("token {} ({name})", self.id),
            (None, None) => format!("token {}", self.id),
        };
        let all = self.limited_roles.iter().flatten();
        let listed = all.filter(|(_, roles)| !roles.is_empty());
        let listed = Vec::from_iter(listed.map(|(name, roles)| {
            let roles = Vec::from_iter(roles.iter().map(ToString::to_string)).join(", ");
            match name.as_str() {
                EVERYWHERE => roles,
                name => format!("{roles} in {name}"),
            }
        }));
        match listed.is_empty() {
            true => format!("{holder} has no role for any project"),
            false => format!("{holder} is limited to {}", listed.join(" and ")),
        }
    }

    /// Whether it has at least the editor role in some environment.
    pub fn is_editor_anywhere(&self) -> bool {
        match self.kind {
            TokenKind::Admin => true,
            TokenKind::Writer => {
                !self.has_roles() || self.roles.values().any(|role| *role >= TokenRole::Editor)
            }
            TokenKind::Server | TokenKind::Browser => false,
        }
    }

    /// Whether it has roles of its own.
    pub fn has_roles(&self) -> bool {
        !self.roles.is_empty() || self.has_limited_roles()
    }

    /// Whether it is the sign-in `before`, with an earlier end.
    pub fn is_signed_out(&self, before: &Token) -> bool {
        let unshortened = Token {
            expires_at: before.expires_at,
            ..self.clone()
        };
        self.is_sign_in()
            && self.expires()
            && self.expires_at < before.expires_at
            && unshortened.is_same(before)
    }

    /// Whether it has an expiry time.
    pub fn expires(&self) -> bool {
        self.expires_at.is_some()
    }

    /// Orders tokens by their expiry time.
    pub fn expiry_order(&self) -> impl Ord + use<> {
        self.expires_at
    }

    /// Whether it has expired at this time, in Unix milliseconds.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at
            .is_some_and(|end| Instant::from_millis(now_ms as f64).is_none_or(|now| now >= end))
    }

    /// The application to whose flags it is restricted.
    pub fn application(&self) -> Option<&ApplicationKey> {
        self.application.as_ref()
    }

    /// The requests per second that each node accepts with it.
    pub fn rate_limit(&self) -> Option<u32> {
        self.rate_limit
    }

    /// Whether both allow the same to the same holder.
    pub fn is_same(&self, other: &Token) -> bool {
        let what = |token: &Token| (token.kind, token.hash, token.expires_at);
        what(self) == what(other)
            && self.application == other.application
            && self.environments == other.environments
            && (&self.person, &self.roles) == (&other.person, &other.roles)
            && self.limited_roles == other.limited_roles
            && self.is_relay == other.is_relay
    }

    /// Whether it is a server token that a relay can run with. It may have several environments.
    pub fn is_relay(&self) -> bool {
        self.is_relay
    }

    fn read(id: &TokenId, value: &Value, faults: &mut Faults) -> Option<Token> {
        let root = At::ROOT;
        let fields = Fields::open(value, &root, &Self::FIELDS, faults)?;
        check_same_key(&fields, id.as_str(), faults);
        let kind = fields.required_string("kind", faults).and_then(|word| {
            let kind = TokenKind::from_word(&word);
            if kind.is_none() {
                let offer = fault::offer(&word, &TokenKind::ALL.map(TokenKind::as_str));
                let message = format!("unknown token kind {word:?}; {offer}");
                faults.push(&root.key("kind"), message);
            }
            kind
        });
        let hash = fields.required_string("sha256", faults).and_then(|hex| {
            let hash = SecretHash::parse(&hex);
            if hash.is_none() {
                let message = "must be the SHA-256 of the whole token: 64 lowercase hex digits";
                faults.push(&root.key("sha256"), message);
            }
            hash
        });
        let names = fields.strings("environments", faults);
        let is_relay = fields.optional("relay").is_some_and(|value| {
            if *value != true
                || kind != Some(TokenKind::Server)
                || fields.optional("application").is_some()
            {
                faults.push(
                    &root.key("relay"),
                    "must be true, and only on a server token without an application",
                );
            }
            true
        });
        let like = if is_relay { TokenKind::Writer } else { kind? };
        // Its environments were deleted.
        let is_emptied =
            like != TokenKind::Admin && value["environments"] == Value::Array(Vec::new());
        let environments = match is_emptied {
            true => Some(Environments::These(Vec::new())),
            false => read_environments(like, &names, &root.key("environments"), faults),
        };
        let mut optional = |field, wanted: &str, is_valid: &dyn Fn(&str) -> bool| {
            let text = fields.string(field, faults)?;
            if !is_valid(&text) {
                faults.push(&root.key(field), format!("must be {wanted}"));
            }
            Some(text)
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
        let is_name = |name: &str| (1..=64).contains(&name.len()) && name.chars().all(is_plain);
        let name = optional(
            "name",
            "1 to 64 letters, digits or any of . _ - @",
            &is_name,
        );
        let expires_at = optional(
            "expires_at",
            "an RFC 3339 time, such as 2027-01-05T09:00:00Z",
            &|time| Instant::parse(time).is_some(),
        );
        let application = optional(
            "application",
            "the key of an application, and only on a server or browser token",
            &|key| {
                ApplicationKey::try_from(key).is_ok()
                    && matches!(kind, Some(TokenKind::Server | TokenKind::Browser))
            },
        );
        let service = optional(
            "service",
            "1 to 64 letters, digits or any of . _ - @, and only on a server or browser token",
            &|name| is_name(name) && matches!(like, TokenKind::Server | TokenKind::Browser),
        );
        let rate_limit = fields
            .optional("rate_limit")
            .and_then(|rate| fault::integer(rate, &root.key("rate_limit"), (1, 1_000_000), faults));
        let person = fields.optional("person").and_then(|value| {
            let is_text =
                |text: &String| (1..=255).contains(&text.len()) && !text.contains(char::is_control);
            let person = Person::deserialize(value)
                .ok()
                .filter(|person| is_text(&person.id) && is_text(&person.name));
            if person.is_none() {
                faults.push(
                    &root.key("person"),
                    "must have an id and a name, of 1 to 255 bytes without control characters",
                );
            }
            person
        });
        let roles = fields.optional("roles").and_then(|value| {
            let roles = BTreeMap::deserialize(value)
                .ok()
                .filter(|_| kind == Some(TokenKind::Writer));
            if roles.is_none() {
                faults.push(
                    &root.key("roles"),
                    "must map environments or \"*\" to viewer, editor, approver or admin, and \
                     only on a writer token",
                );
            }
            roles
        });
        let limited_roles = fields.optional("limited_roles").and_then(|value| {
            let read = match kind {
                Some(TokenKind::Writer) => {
                    BTreeMap::deserialize(value).map_err(|why| why.to_string())
                }
                _ => Err("is allowed only on a writer token".into()),
            };
            read.map_err(|why| faults.push(&root.key("limited_roles"), why))
                .ok()
        });
        Some(Token {
            is_relay,
            limited_roles,
            person,
            roles: roles.unwrap_or_default(),
            name,
            service,
            expires_at: expires_at.and_then(|time| Instant::parse(&time)),
            application: application.and_then(|key| key.parse().ok()),
            rate_limit: rate_limit.map(|rate| rate as u32),
            id: id.clone(),
            kind: kind?,
            hash: hash?,
            description: fields.string("description", faults).unwrap_or_default(),
            environments: environments?,
        })
    }
}

/// The highest of these roles in the projects that `counts` accepts.
fn highest<'a>(
    roles: impl Iterator<Item = &'a LimitedRole>,
    counts: impl Fn(&str) -> bool,
) -> Option<TokenRole> {
    let roles = roles.filter_map(|role| match role {
        LimitedRole::Editor(project) if counts(project) => Some(TokenRole::Editor),
        LimitedRole::Approver(project) if counts(project) => Some(TokenRole::Approver),
        _ => None,
    });
    roles.max()
}

fn read_environments(
    kind: TokenKind,
    names: &[String],
    at: &At<'_>,
    faults: &mut Faults,
) -> Option<Environments> {
    let every = names == [EVERYWHERE];
    let wrong = match (kind, names.len()) {
        (TokenKind::Admin, 0) => return Some(Environments::Every),
        (TokenKind::Admin, _) => "an admin token applies to all environments; omit this field",
        (TokenKind::Writer, _) if every => return Some(Environments::Every),
        (TokenKind::Writer, 0) => "list the environments of the token, or \"*\" for all",
        (TokenKind::Server | TokenKind::Browser, count) if count != 1 || every => {
            "exactly one environment is required"
        }
        _ => "",
    };
    if !wrong.is_empty() {
        faults.push(at, wrong);
        return None;
    }
    fault::check_count(
        names.len(),
        Token::ENVIRONMENTS_MAX,
        "environments",
        at,
        faults,
    );
    let mut these = Vec::new();
    for (n, name) in names.iter().enumerate().take(Token::ENVIRONMENTS_MAX) {
        match EnvironmentKey::try_from(name.as_str()) {
            Ok(key) if these.contains(&key) => {
                faults.push(&at.index(n), format!("duplicate environment {name:?}"));
            }
            Ok(key) => these.push(key),
            Err(why) => faults.push(&at.index(n), why.to_string()),
        }
    }
    Some(Environments::These(these))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pointers(value: Value) -> Vec<String> {
        let id = TokenId::try_from("abcd1234").unwrap();
        let faults = Token::parse(&id, &value.to_string());
        let faults = faults.err().unwrap_or_default().into_iter();
        faults.map(|fault| fault.pointer).collect()
    }

    #[test]
    fn each_kind_has_the_environments_that_it_can_have() {
        let hash = SecretHash::of("x").to_string();
        let token = |kind: &str, environments: &[&str]| {
            pointers(json!({"kind": kind, "environments": environments, "sha256": hash}))
        };
        let (none, one, two, every): (&[&str], &[&str], &[&str], &[&str]) =
            (&[], &["a"], &["a", "b"], &["*"]);
        for (kind, right, wrong) in [
            ("admin", vec![none], vec![one, every]),
            // The deletion of its last environment leaves a token with none.
            ("writer", vec![none, one, two, every], vec![]),
            ("server", vec![none, one], vec![two, every]),
            ("browser", vec![none, one], vec![two, every]),
        ] {
            for these in right {
                assert!(token(kind, these).is_empty(), "{kind} {these:?}");
            }
            for these in wrong {
                assert_eq!(token(kind, these), ["/environments"], "{kind} {these:?}");
            }
        }
        let twice = ["/environments/1", "/environments/2", "/environments/3"];
        assert_eq!(token("writer", &["a", "a", "*", "b c"]), twice);
    }

    #[test]
    fn what_is_no_token_is_refused_with_every_fault() {
        let expected = ["/color", "/key", "/kind", "/sha256"];
        let wrong = json!({"key": "other", "kind": "root", "sha256": "AB", "color": 1});
        assert_eq!(pointers(wrong), expected);
        assert_eq!(pointers(json!({})), ["/kind", "/sha256"]);
    }

    #[test]
    fn hashes_are_equal_only_as_a_whole_and_do_not_show() {
        let (one, other) = (SecretHash::of("one"), SecretHash::of("other"));
        assert!(one == SecretHash::of("one") && one != other);
        let mut near = one;
        near.0[31] ^= 1;
        assert!(near != one);
        assert!(!format!("{one:?}").contains(&one.to_string()[..4]));
        for wrong in [
            "",
            "ab",
            &"g".repeat(64),
            &"AB".repeat(32),
            &"ab".repeat(33),
        ] {
            assert_eq!(SecretHash::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_id_of_a_token_is_found_in_its_text_and_nowhere_else() {
        let id = |text: &str| TokenId::of(text).map(|id| id.to_string());
        assert_eq!(id("pn_admin_abcd1234_a_b").as_deref(), Some("abcd1234"));
        for wrong in [
            "",
            "abcd1234",
            "pn_admin_abcd1234",
            "pn_admin_abcd1234_",
            "pn_root_abcd1234_x",
            "xx_admin_abcd1234_x",
            "pn_admin_ABCD1234_x",
            "pn_admin__x",
        ] {
            assert_eq!(id(wrong), None, "{wrong}");
        }
    }
}
