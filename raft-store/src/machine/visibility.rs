//! Which flags of an environment browsers may see, for clients that render pages. (I12)

use std::collections::BTreeSet;

use pennon_evaluator::wire::Visibility;
use pennon_evaluator::{EnvironmentKey, Metadata, StateKey, StateKind, TokenKind};

use super::Machine;
use crate::model::command::Kind;

impl Machine {
    /// The visibility of an environment's flags, or of those among `members`. It names no other flag.
    pub fn visibility(
        &self,
        environment: &EnvironmentKey,
        members: Option<&BTreeSet<StateKey>>,
    ) -> Visibility {
        let here = self.compiled(environment);
        let is_sent = |key: &StateKey| {
            here.is_some_and(|here| here.state(key).is_some())
                && members.is_none_or(|keys| keys.contains(key))
        };
        let mut visibility = Visibility::default();
        let hidden = self
            .server_only
            .iter()
            .filter_map(|flag| StateKey::new(StateKind::Flag, flag).ok());
        visibility.server_only = hidden
            .filter(is_sent)
            .map(|key| key.key().to_owned())
            .collect();
        for (flag, metadata) in &self.metadata {
            if StateKey::new(StateKind::Flag, flag).is_ok_and(|key| is_sent(&key)) {
                let entries = Metadata::clone(metadata);
                visibility.metadata.insert(flag.to_string(), entries);
            }
        }
        for application in self.browser_applications(environment) {
            let flags = self.tagged_sets(application).into_iter().flatten();
            let flags = flags
                .filter(|key| is_sent(key))
                .map(|key| key.key().to_owned());
            visibility
                .applications
                .insert(application.to_owned(), flags.collect());
        }
        visibility
    }

    /// Whether no application and no flag's tags, visibility or metadata differ. It can be false although none does.
    pub fn has_same_visibility(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|view| {
            let applications = view.objects(Kind::Application, None, None);
            applications.map(|(id, object)| (id, object.version))
        });
        self.server_only.ptr_eq(&other.server_only)
            && self.tagged.ptr_eq(&other.tagged)
            && self.metadata.ptr_eq(&other.metadata)
            && ours.eq(theirs)
    }

    /// Leaving out the other applications keeps the message small, since every change sends all of it.
    fn browser_applications(&self, environment: &EnvironmentKey) -> BTreeSet<&str> {
        if !self.has_tokens() {
            let all = self.objects(Kind::Application, None, None);
            return all.map(|(id, _)| id.key()).collect();
        }
        let tokens = self
            .tokens()
            .filter(|token| token.kind == TokenKind::Browser && token.covers(environment.as_str()));
        tokens
            .filter_map(|token| Some(token.application()?.as_str()))
            .collect()
    }
}
