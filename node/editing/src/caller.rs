//! Who sends a request, and what they may see and write (I12).

use std::sync::Arc;

use pennon_evaluator::{SecretHash, Token, TokenKind, TokenRole};
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::{Machine, MachineView};
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{AppliedFile, PendingChange, PendingScope, StoredValue};

use crate::kinds::KindSpec;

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
    /// The credential in the URL of an OFREP event stream, where a browser can send no header. It is derived from a
    /// token, opens only that stream, and ends with the token.
    pub fn channel(&self, environment: &str) -> Option<String> {
        let Self::Holder(token) = self else {
            return None;
        };
        let secret = SecretHash::of(&format!("ofrep-stream {environment} {}", token.hash));
        Some(format!("{}.{secret}", token.id))
    }

    /// The caller that a channel was made for.
    pub fn of_channel(channel: &str, environment: &str, view: &MachineView) -> Option<Self> {
        let (id, _) = channel.split_once('.')?;
        let caller = Self::Holder(view.token(id)?.clone());
        // Hashes compare in constant time.
        (SecretHash::of(&caller.channel(environment)?) == SecretHash::of(channel)).then_some(caller) // I12
    }

    /// Whether they would still be let in by what is in a view. What is given to them is no newer than such a
    /// view: so it does not matter how late this node hears that a token was revoked.
    pub fn stands(&self, view: &Machine) -> bool {
        match self {
            Self::Anybody => !view.has_tokens(),
            Self::Operator => true,
            Self::Holder(token) => {
                let now = view.token(token.id.as_str());
                now.is_some_and(|now| Arc::ptr_eq(now, token) || now.is_same(token)) // I12
            }
        }
    }

    /// What a write of theirs relies on, for the leader, who knows sooner. `None` when that is nothing.
    pub fn relies_on(&self) -> Option<RequestedWrite> {
        let (id, expected) = match self {
            Self::Anybody => (Arc::from(""), Expected::Absent),
            Self::Operator => return None,
            Self::Holder(token) => (token.id.shared(), Expected::Present),
        };
        Some(RequestedWrite::new(
            ObjectId::token(id),
            Operation::Rely,
            expected,
        ))
    }

    /// Whether they may see an object with this value. A pending change in several environments needs each of them.
    pub fn may_see_value(&self, object: &ObjectId, value: Option<&str>) -> bool {
        if self.may_see(object) {
            return true;
        }
        let is_several = object.kind() == Kind::Pending
            && PendingScope::of(object.key()) == PendingScope::Several;
        let change = value.filter(|_| is_several && self.may_see_flags());
        let change = change.and_then(|text| PendingChange::parse(text).ok());
        change.is_some_and(|change| change.objects().all(|one| self.may_see(&one))) // I12
    }

    /// [`Self::may_see_value`] for a stored pending change.
    pub fn may_see_pending(&self, view: &Machine, key: &str) -> bool {
        let object = ObjectId::pending(key);
        self.may_see_value(&object, view.object(&object).map(|found| &*found.value))
    }

    /// Whether they may see an object whatever its value is.
    pub fn may_see(&self, object: &ObjectId) -> bool {
        let Self::Holder(token) = self else {
            return true;
        };
        match (token.kind, object.kind()) {
            (TokenKind::Admin, _) => true,
            (TokenKind::Server | TokenKind::Browser, _) => false,
            (TokenKind::Writer, kind) if KindSpec::of(kind).is_admin_only() => false,
            (TokenKind::Writer, Kind::AppliedFile) => {
                AppliedFile::subject(object).is_some_and(|(_, object)| self.may_see(&object))
            }
            (TokenKind::Writer, Kind::Environment | Kind::Retention) => token.covers(object.key()),
            (TokenKind::Writer, Kind::Pending) => match PendingScope::of(object.key()) {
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
    pub fn may_write(&self, object: &ObjectId) -> bool {
        let Self::Holder(token) = self else {
            return true;
        };
        match (token.kind, object.kind()) {
            (TokenKind::Admin, _) => true,
            (TokenKind::Server | TokenKind::Browser, _) => false,
            (TokenKind::Writer, Kind::AppliedFile) => {
                AppliedFile::subject(object).is_some_and(|(_, object)| self.may_write(&object))
            }
            // An undo brings back a record with its policy.
            (TokenKind::Writer, Kind::KillSwitch | Kind::PartialKillSwitch) => {
                self.may_write(&object.sibling(Kind::Policy))
            }
            (TokenKind::Writer, kind) if KindSpec::of(kind).write_requires_admin(object.key()) => {
                false
            }
            (TokenKind::Writer, Kind::Environment | Kind::Retention) => {
                self.is_editor("*") && self.is_editor(object.key())
            }
            (TokenKind::Writer, kind) if kind == Kind::Flag || kind.is_scoped() => {
                self.best_role(object.environment().map(|key| key.as_str()))
                    >= Some(TokenRole::Editor)
            }
            (TokenKind::Writer, _) => self.is_editor("*"),
        }
    }

    /// Why they may not write a shared object for an environment that it reaches. For limited roles, the leader checks that.
    pub fn lacks_reach(
        &self,
        view: &Machine,
        object: &ObjectId,
        value: Option<&str>,
    ) -> Option<String> {
        let object = &AppliedFile::subject_or_self(object);
        let is_checked = match object.kind() {
            Kind::Flag | Kind::Application => !self.has_limited_roles(),
            kind => kind == Kind::Setting,
        };
        if !is_checked || !self.token().is_some_and(Token::has_roles) {
            return None;
        }
        let mut reached = view.reached_by(object, value).into_iter();
        let environment = reached.find(|key| !self.is_editor(key.as_str()))?;
        Some(match object.kind() {
            Kind::Setting => format!(
                "lower limits for subjects can fail evaluations in {environment}, so they need the editor role there"
            ),
            _ => format!(
                "the {object} is in use in {environment}, so changing it needs the editor role there"
            ),
        }) // I12
    }

    /// Their highest role for any project, in an environment or else for flag definitions.
    pub fn best_role(&self, environment: Option<&str>) -> Option<TokenRole> {
        self.token()
            .map_or(Some(TokenRole::Admin), |token| token.best_role(environment))
    }

    pub fn has_limited_roles(&self) -> bool {
        self.token().is_some_and(Token::has_limited_roles)
    }

    /// Their role in an environment or, for `*`, in what all environments share.
    pub fn role(&self, environment: &str) -> Option<TokenRole> {
        self.token()
            .map_or(Some(TokenRole::Admin), |token| token.role(environment))
    }

    pub fn is_editor(&self, environment: &str) -> bool {
        self.role(environment) >= Some(TokenRole::Editor)
    }

    /// Tells people apart for approvals. Without authentication, there is only the name that they claim.
    pub fn holder(&self, claimed: Option<&str>) -> String {
        match self {
            Self::Anybody => format!("name/{}", claimed.unwrap_or_default()),
            Self::Operator => OPERATOR.into(),
            Self::Holder(token) => token.holder(),
        }
    }

    pub fn token(&self) -> Option<&Token> {
        match self {
            Self::Holder(token) => Some(token),
            Self::Anybody | Self::Operator => None,
        }
    }

    pub fn is_admin(&self) -> bool {
        self.token()
            .is_none_or(|token| token.kind == TokenKind::Admin)
    }

    /// The application to whose flags they are restricted.
    pub fn application(&self) -> Option<&str> {
        self.token()?.application().map(|key| key.as_str())
    }

    /// Whether some flags of their environment can be hidden from them.
    pub fn has_hidden_flags(&self) -> bool {
        self.application().is_some() || !self.may_see_rules()
    }

    /// Tells whether they may evaluate a flag: it is in their application and, for a browser, not server-only. Any other
    /// flag must look like a missing one. (I12)
    pub fn visible_flags<'a>(&self, view: &'a Machine) -> impl Fn(&str) -> bool + use<'a> {
        let tagged = self.application().map(|key| view.tagged_for(key));
        let is_browser = !self.may_see_rules();
        move |flag| {
            !(is_browser && view.is_server_only(flag))
                && tagged.as_ref().is_none_or(|has| has(flag))
        }
    }

    /// Whether they may see rules, and not only what comes of them.
    pub fn may_see_rules(&self) -> bool {
        !matches!(self, Self::Holder(token) if token.kind == TokenKind::Browser)
    }

    /// Whether they may know of flags that other environments have.
    pub fn may_see_flags(&self) -> bool {
        self.may_see(&ObjectId::flag(""))
    }

    /// Who they are, for the history: nobody else can have this name there.
    pub fn name(&self) -> Option<String> {
        match self {
            Self::Anybody => None,
            Self::Operator => Some(OPERATOR.to_owned()),
            Self::Holder(token) => Some(format!("{HOLDER}{}", token.id)),
        }
    }

    /// Returns `alice` for the actor `token/ID (alice)` or `operator (alice)`.
    pub fn claimed_name(actor: &str) -> Option<&str> {
        let (_, name) = actor.split_once(" (").filter(|_| Self::is_taken(actor))?;
        name.strip_suffix(')')
    }

    /// Whether a name that somebody gives himself is one of those above.
    pub fn is_taken(name: &str) -> bool {
        name.starts_with(HOLDER) || name == OPERATOR || name.starts_with(&format!("{OPERATOR} ("))
    }
}

const OPERATOR: &str = "operator";
const HOLDER: &str = "token/";
