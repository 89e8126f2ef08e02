//! Who sends a request, and by what right (I12): tokens of the cluster, and the texts of the file that this
//! node was given (`--admin-token-file`).
//!
//! A text of the file is an admin's token on this node alone and in no replicated state: so the first tokens
//! are made, and so an operator gets back in. Nodes show each other a hash of the first one; the text itself
//! goes nowhere.
//!
//! What must hold: whether somebody is let in is decided by one view, and what they are given is not newer than
//! the last view in which they are let in (`Caller::stands`); no text of a token is ever shown or logged.
//!
//! Left out: what each path needs (`http/framework/access.rs`).

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use pennon_evaluator::{SecretHash, Token, TokenId, TokenKind, TokenRole};
use pennon_raft_store::command::{Expected, ObjectId, ObjectKind};
use pennon_raft_store::machine::{Machine, View};
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{PendingChange, PendingScope, StoredValue};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::kinds::KindSpec;

/// The fewest characters of a text in the file: as many as 128 random bits take as hex digits.
pub const ADMIN_TOKEN_LEN_MIN: usize = 32;

/// Where nodes show each other that they were given the same file.
const PEER_KEY: HeaderName = HeaderName::from_static("pennon-peer-key");

/// What is hashed before a text for other nodes, so that they see another hash than is looked for in requests.
const PEER_DOMAIN: &str = "pennon peer key 1\n";

/// Between two lines in the log about peers that show another key.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(10);

/// The texts of `--admin-token-file`; none without a file. Cheap to clone.
#[derive(Clone, Default)]
pub struct AdminTokens(Option<Arc<Texts>>);

struct Texts {
    hashes: Vec<SecretHash>,
    /// What other nodes may show. The first is shown to them.
    peer_keys: Vec<(SecretHash, HeaderValue)>,
    complained: Mutex<Option<Instant>>,
}

impl AdminTokens {
    /// Reads the text of a file: one token, or two on a line each while one takes the place of the other. Each is
    /// accepted; the first is shown to other nodes, as a hash.
    ///
    /// # Errors
    /// One sentence when it has no token, a short one, or too many.
    ///
    /// ```
    /// use pennon_node::auth::AdminTokens;
    /// assert!(AdminTokens::parse(&"new0".repeat(8)).is_ok_and(|tokens| tokens.are_given()));
    /// assert!(AdminTokens::parse("secret").is_err_and(|why| why.contains("32")));
    /// ```
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let lines: Vec<&str> = lines.into_iter().filter(|line| !line.is_empty()).collect();
        if !(1..=2).contains(&lines.len()) {
            let found = lines.len();
            return Err(format!(
                "expected one or two tokens, one per line, found {found}"
            ));
        }
        let good = |line: &&str| {
            line.len() >= ADMIN_TOKEN_LEN_MIN && line.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !lines.iter().all(good) {
            return Err(format!(
                "each token must have at least {ADMIN_TOKEN_LEN_MIN} visible ASCII characters \
                 without spaces; generate one with: openssl rand -hex 32"
            ));
        }
        let peer_keys = lines.iter().map(|line| {
            let hash = SecretHash::of(&format!("{PEER_DOMAIN}{line}"));
            let shown = HeaderValue::try_from(hash.to_string());
            shown
                .map(|shown| (hash, shown))
                .map_err(|why| why.to_string())
        });
        Ok(Self(Some(Arc::new(Texts {
            hashes: lines.iter().map(|line| SecretHash::of(line)).collect(),
            peer_keys: peer_keys.collect::<Result<_, _>>()?,
            complained: Mutex::default(),
        }))))
    }

    /// Whether this node was given any.
    pub fn are_given(&self) -> bool {
        self.0.is_some()
    }

    fn has(&self, hash: SecretHash) -> bool {
        let texts = self.0.as_ref();
        texts.is_some_and(|texts| texts.hashes.contains(&hash))
    }

    /// Shows another node that this one has the file.
    pub fn show_to_peer(&self, headers: &mut HeaderMap) {
        let first = self.0.as_ref().and_then(|texts| texts.peer_keys.first());
        if let Some((_, shown)) = first {
            headers.insert(PEER_KEY, shown.clone());
        }
    }

    /// Whether what another node shows is of the same file. Without one everybody is taken for a node.
    pub(crate) fn knows_peer(&self, headers: &HeaderMap) -> bool {
        let Some(texts) = &self.0 else {
            return true;
        };
        let shown = headers.get(PEER_KEY).and_then(|shown| shown.to_str().ok());
        let shown = shown.and_then(SecretHash::parse);
        shown.is_some_and(|shown| texts.peer_keys.iter().any(|(key, _)| *key == shown)) // I12
    }

    /// Says, now and then, that a stranger was turned away.
    pub(crate) fn complain_of_stranger(&self) {
        let Some(texts) = &self.0 else { return };
        let mut last = texts
            .complained
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= COMPLAINT_PAUSE) {
            *last = Some(Instant::now());
            tracing::warn!(
                "rejected an unauthenticated request on the peer port; all nodes must use the same --admin-token-file"
            );
        }
    }
}

impl fmt::Debug for AdminTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Some(_) => "AdminTokens(…)",
            None => "AdminTokens(none)",
        })
    }
}

/// Whoever sends a request. Two words, because every stream has one.
#[derive(Clone, Debug)]
pub enum Caller {
    /// Somebody, while the cluster has no tokens.
    Anybody,
    /// Who has a text of this node's file.
    Operator,
    /// Who has this token.
    Holder(Arc<Token>),
}

impl Caller {
    /// Finds out who shows this text; `None` when nobody is known by it here.
    pub(crate) fn of(text: &str, tokens: &AdminTokens, view: Option<&View>) -> Option<Self> {
        let hash = SecretHash::of(text);
        if tokens.has(hash) {
            return Some(Self::Operator);
        }
        let id = TokenId::of(text)?;
        let token = view?.token(id.as_str())?;
        (token.hash == hash).then(|| Self::Holder(token.clone())) // I12
    }

    /// The credential in the URL of an OFREP event stream, where a browser can send no header. It is derived from a
    /// token, opens only that stream, and ends with the token.
    pub(crate) fn channel(&self, environment: &str) -> Option<String> {
        let Self::Holder(token) = self else {
            return None;
        };
        let secret = SecretHash::of(&format!("ofrep-stream {environment} {}", token.hash));
        Some(format!("{}.{secret}", token.id))
    }

    /// The caller that a channel was made for.
    pub(crate) fn of_channel(channel: &str, environment: &str, view: &View) -> Option<Self> {
        let (id, _) = channel.split_once('.')?;
        let caller = Self::Holder(view.token(id)?.clone());
        // Hashes compare in constant time.
        (SecretHash::of(&caller.channel(environment)?) == SecretHash::of(channel)).then_some(caller) // I12
    }

    /// Whether they would still be let in by what is in a view. What is given to them is no newer than such a
    /// view: so it does not matter how late this node hears that a token was revoked.
    pub(crate) fn stands(&self, view: &Machine) -> bool {
        match self {
            Self::Anybody => !view.has_tokens(),
            Self::Operator => true,
            Self::Holder(token) => {
                let now = view.token(token.id.as_str());
                now.is_some_and(|now| Arc::ptr_eq(now, token) || now.is_same(token)) // I12
            }
        }
    }

    /// What a write of theirs relies on, for the leader, who knows sooner. `None` when that is nothing, or the
    /// cluster cannot have tokens yet.
    pub(crate) fn relies_on(&self, view: &Machine) -> Option<RequestedWrite> {
        let (id, expected) = match self {
            Self::Anybody => (Arc::from(""), Expected::Absent),
            Self::Operator => return None,
            Self::Holder(token) => (token.id.shared(), Expected::Present),
        };
        let known = view.features().of_kind(ObjectKind::Token) <= view.level();
        known.then(|| RequestedWrite::new(ObjectId::token(id), Operation::Rely, expected))
    }

    /// Whether they may see an object with this value. A pending change in several environments needs each of them.
    pub(crate) fn may_see_value(&self, object: &ObjectId, value: Option<&str>) -> bool {
        if self.may_see(object) {
            return true;
        }
        let is_several = object.kind() == ObjectKind::Pending
            && PendingScope::of(object.key()) == PendingScope::Several;
        let change = value.filter(|_| is_several && self.may_see_flags());
        let change = change.and_then(|text| PendingChange::parse(text).ok());
        change.is_some_and(|change| change.objects().all(|one| self.may_see(&one))) // I12
    }

    /// [`Self::may_see_value`] for a stored pending change.
    pub(crate) fn may_see_pending(&self, view: &Machine, key: &str) -> bool {
        let object = ObjectId::pending(key);
        self.may_see_value(&object, view.object(&object).map(|found| &*found.value))
    }

    /// Whether they may see an object whatever its value is.
    pub(crate) fn may_see(&self, object: &ObjectId) -> bool {
        let Self::Holder(token) = self else {
            return true;
        };
        match (token.kind, object.kind()) {
            (TokenKind::Admin, _) => true,
            (TokenKind::Server | TokenKind::Browser, _) => false,
            (TokenKind::Writer, kind) if KindSpec::of(kind).is_admin_only() => false,
            (TokenKind::Writer, ObjectKind::Environment) => token.covers(object.key()),
            (TokenKind::Writer, ObjectKind::Pending) => match PendingScope::of(object.key()) {
                PendingScope::Shared => true,
                PendingScope::Environment(environment) => token.covers(environment),
                PendingScope::Several => token.covers_all(),
            },
            (TokenKind::Writer, _) => {
                let environment = object.environment();
                environment.is_none_or(|environment| token.covers(environment.as_str()))
            }
        }
    }

    /// Whether they may write it, if it is in the right project. The leader checks the project.
    pub(crate) fn may_write(&self, object: &ObjectId) -> bool {
        let Self::Holder(token) = self else {
            return true;
        };
        match (token.kind, object.kind()) {
            (TokenKind::Admin, _) => true,
            (TokenKind::Server | TokenKind::Browser, _) => false,
            (TokenKind::Writer, kind) if KindSpec::of(kind).write_requires_admin(object.key()) => {
                false
            }
            (TokenKind::Writer, ObjectKind::Environment | ObjectKind::Retention) => {
                self.is_editor("*") && self.is_editor(object.key())
            }
            (TokenKind::Writer, kind) if kind == ObjectKind::Flag || kind.is_scoped() => {
                self.best_role(object.environment().map(|key| key.as_str()))
                    >= Some(TokenRole::Editor)
            }
            (TokenKind::Writer, _) => self.is_editor("*"),
        }
    }

    /// Their highest role for any project, in an environment or else for flag definitions.
    pub(crate) fn best_role(&self, environment: Option<&str>) -> Option<TokenRole> {
        self.token()
            .map_or(Some(TokenRole::Admin), |token| token.best_role(environment))
    }

    pub(crate) fn has_limited_roles(&self) -> bool {
        self.token().is_some_and(Token::has_limited_roles)
    }

    /// Their role in an environment or, for `*`, in what all environments share.
    pub(crate) fn role(&self, environment: &str) -> Option<TokenRole> {
        self.token()
            .map_or(Some(TokenRole::Admin), |token| token.role(environment))
    }

    pub(crate) fn is_editor(&self, environment: &str) -> bool {
        self.role(environment) >= Some(TokenRole::Editor)
    }

    /// Tells people apart for approvals. Without authentication, there is only the name that they claim.
    pub(crate) fn holder(&self, claimed: Option<&str>) -> String {
        match self {
            Self::Anybody => format!("name/{}", claimed.unwrap_or_default()),
            Self::Operator => OPERATOR.into(),
            Self::Holder(token) => token.holder(),
        }
    }

    pub(crate) fn token(&self) -> Option<&Token> {
        match self {
            Self::Holder(token) => Some(token),
            Self::Anybody | Self::Operator => None,
        }
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.token()
            .is_none_or(|token| token.kind == TokenKind::Admin)
    }

    /// The application to whose flags they are restricted.
    pub(crate) fn application(&self) -> Option<&str> {
        self.token()?.application().map(|key| key.as_str())
    }

    /// Whether some flags of their environment can be hidden from them.
    pub(crate) fn has_hidden_flags(&self) -> bool {
        self.application().is_some() || !self.may_see_rules()
    }

    /// Tells whether they may evaluate a flag: it is in their application and, for a browser, not server-only. Any other
    /// flag must look like a missing one. (I12)
    pub(crate) fn visible_flags<'a>(&self, view: &'a Machine) -> impl Fn(&str) -> bool + use<'a> {
        let tagged = self.application().map(|key| view.tagged_for(key));
        let is_browser = !self.may_see_rules();
        move |flag| {
            !(is_browser && view.is_server_only(flag))
                && tagged.as_ref().is_none_or(|has| has(flag))
        }
    }

    /// Whether their token has expired, by this node's wall clock. The log's time would keep a leader's wrong clock.
    pub(crate) fn is_expired(&self, clock: &dyn Clock) -> bool {
        self.token()
            .is_some_and(|token| token.expires() && token.is_expired(clock.unix_ms()))
    }

    /// Whether they may see rules, and not only what comes of them.
    pub(crate) fn may_see_rules(&self) -> bool {
        !matches!(self, Self::Holder(token) if token.kind == TokenKind::Browser)
    }

    /// Whether they may know of flags that other environments have.
    pub(crate) fn may_see_flags(&self) -> bool {
        self.may_see(&ObjectId::flag(""))
    }

    /// Who they are, for the history: nobody else can have this name there.
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Self::Anybody => None,
            Self::Operator => Some(OPERATOR.to_owned()),
            Self::Holder(token) => Some(format!("{HOLDER}{}", token.id)),
        }
    }

    /// Returns `alice` for the actor `token/ID (alice)` or `operator (alice)`.
    pub(crate) fn claimed_name(actor: &str) -> Option<&str> {
        let (_, name) = actor.split_once(" (").filter(|_| Self::is_taken(actor))?;
        name.strip_suffix(')')
    }

    /// Whether a name that somebody gives himself is one of those above.
    pub(crate) fn is_taken(name: &str) -> bool {
        name.starts_with(HOLDER) || name == OPERATOR || name.starts_with(&format!("{OPERATOR} ("))
    }
}

const OPERATOR: &str = "operator";
const HOLDER: &str = "token/";

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> AdminTokens {
        AdminTokens::parse(text).unwrap()
    }

    fn shown(tokens: &AdminTokens) -> HeaderMap {
        let mut headers = HeaderMap::new();
        tokens.show_to_peer(&mut headers);
        headers
    }

    #[test]
    fn a_file_has_one_token_or_two() {
        let (one, two) = ("a".repeat(32), "b".repeat(40));
        for good in [one.clone(), format!("{one}\n"), format!("\n{one}\n{two}\n")] {
            assert!(AdminTokens::parse(&good).is_ok(), "{good:?}");
        }
        let spaced = format!("{one} {two}");
        for bad in [
            "",
            "\n",
            &one[1..],
            &spaced,
            &format!("{one}\n{two}\n{one}"),
        ] {
            let why = AdminTokens::parse(bad).unwrap_err();
            assert!(!why.contains(&one[1..]), "{why}");
        }
        assert!(!format!("{:?}", file(&one)).contains('a'.to_string().repeat(4).as_str()));
    }

    #[test]
    fn nodes_know_each_other_while_a_token_takes_the_place_of_another() {
        let (old, new) = ("old1".repeat(8), "new1".repeat(8));
        let steps = [
            file(&old),
            file(&format!("{old}\n{new}")),
            file(&format!("{new}\n{old}")),
            file(&new),
        ];
        for pair in steps.windows(2) {
            assert!(pair[0].knows_peer(&shown(&pair[1])));
            assert!(pair[1].knows_peer(&shown(&pair[0])));
        }
        assert!(!steps[0].knows_peer(&shown(&steps[3])));
        let none = AdminTokens::default();
        assert!(none.knows_peer(&shown(&none)) && none.knows_peer(&shown(&steps[0])));
        assert!(!steps[0].knows_peer(&shown(&none)));
        let headers = shown(&steps[0]);
        let key = headers[PEER_KEY].to_str().unwrap();
        assert!(!old.contains(key) && key != SecretHash::of(&old).to_string());
    }
}
