//! Which flags a read of all flags can have got. The name of its series says what restricts its token.

use std::collections::BTreeSet;

use pennon_editing::caller::Caller;
use pennon_editing::stored;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;

const BROWSER: &str = "browser";
const SERVER: &str = "server";

/// The restrictions of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkScope<'a> {
    is_browser: bool,
    application: Option<&'a str>,
}

impl<'a> BulkScope<'a> {
    pub fn of(caller: &'a Caller) -> Self {
        Self {
            is_browser: !caller.may_see_rules(),
            application: caller.application(),
        }
    }

    /// The name of the series. It is empty without a restriction.
    pub fn name(self) -> String {
        let kind = if self.is_browser { BROWSER } else { SERVER };
        match self.application {
            Some(application) => format!("{kind} {application}"),
            None if self.is_browser => kind.into(),
            None => String::new(),
        }
    }

    /// `None` for a read that can have got any flag.
    pub(super) fn from_name(name: &'a str) -> Option<Self> {
        let (kind, application) = match name.split_once(' ') {
            Some((kind, application)) => (kind, Some(application)),
            None => (name, None),
        };
        let is_browser = kind == BROWSER;
        (is_browser || application.is_some()).then_some(Self {
            is_browser,
            application,
        })
    }

    /// The flags that such a token can get, also those without a policy, and their prerequisites.
    pub(super) fn flags(self, view: &Machine, environment: &EnvironmentKey) -> BTreeSet<String> {
        let is_selected = self.application.map(|key| view.tagged_for(key));
        let mut flags = BTreeSet::new();
        for (flag, _) in view.objects(Kind::Flag, None, None) {
            let is_hidden = self.is_browser && view.is_server_only(flag.key());
            if is_hidden || is_selected.as_ref().is_some_and(|has| !has(flag.key())) {
                continue;
            }
            let inputs = stored::inputs(view, environment, flag.key()).into_iter();
            let policies = inputs.filter(|input| input.kind() == Kind::Policy);
            flags.extend(policies.map(|policy| policy.key().to_owned()));
        }
        flags
    }

    /// Such as `the flags of application shop`.
    pub(super) fn words(self) -> String {
        match self.application {
            Some(application) => format!("the flags of application {application}"),
            None => "the flags that browsers see".into(),
        }
    }
}
