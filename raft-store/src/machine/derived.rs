//! What a machine derives from the text of objects, for the leader's plan and for reading.
//!
//! What must hold: nothing here decides what is applied, and nothing here is in a digest: two
//! releases may read a text differently and still hold the same state (I11). Derived again whenever
//! the object changes, and when a snapshot is loaded, so that nobody who asks has to read a text.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::{
    KEY_LEN_MAX, Limits, Metadata, Retention, Setting, StateKey, StateKind, Token, TokenId,
};
use serde::Deserialize;

use super::Machine;
use crate::model::command::{Kind, ObjectId};

impl Machine {
    /// The limits in force: the defaults until the setting `limits` says something else.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// How much of the history is kept: the defaults until the setting `history` says something else.
    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Whether the cluster has any token: then nobody is let in without one (I12).
    pub fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// What a token allows; `None` when there is no such token, or this release cannot read it.
    pub fn token(&self, id: &str) -> Option<&Arc<Token>> {
        self.tokens.get(id)?.as_ref()
    }

    /// What all tokens allow, as far as this release can read them.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.tokens.values().flatten()
    }

    /// Whether both have the same tokens. Costs next to nothing unless one was written in between.
    pub fn has_same_tokens(&self, other: &Self) -> bool {
        self.tokens.ptr_eq(&other.tokens) || self.tokens == other.tokens
    }

    /// Whether a flag is hidden from browser tokens.
    pub fn is_server_only(&self, flag: &str) -> bool {
        self.server_only.contains(flag)
    }

    /// The metadata of a flag, if it has any.
    pub fn metadata(&self, flag: &str) -> Option<&Metadata> {
        self.metadata.get(flag).map(Arc::as_ref)
    }

    /// Takes note of what an object was and is; `None` where it does not exist.
    pub(super) fn derive(&mut self, id: &ObjectId, before: Option<&str>, now: Option<&str>) {
        match id.kind() {
            Kind::Setting if id.key() == Setting::Limits.as_str() => {
                self.limits = now.map_or(Limits::DEFAULT, Limits::stored);
            }
            Kind::Setting if id.key() == Setting::History.as_str() => {
                self.retention = now.map_or(Retention::DEFAULT, Retention::stored);
            }
            Kind::Flag => {
                self.tag(id.key(), before, now);
                self.note_metadata(id, now);
                if now.is_some_and(says_server_only) {
                    self.server_only.insert(id.key_arc());
                } else {
                    self.server_only.remove(id.key());
                }
            }
            Kind::Token => self.admit(id, now),
            Kind::Environment => self.releases.note_environment(id, now),
            Kind::Pending => self.releases.note_pending(id, before, now),
            _ => {}
        }
    }

    fn admit(&mut self, object: &ObjectId, now: Option<&str>) {
        let Some(now) = now else {
            self.tokens.remove(object.key());
            return;
        };
        let id = TokenId::try_from(object.key()).ok();
        let token = id.and_then(|id| Token::parse(&id, now).ok());
        self.tokens.insert(object.key_arc(), token.map(Arc::new));
    }

    /// Leaves the map untouched if nothing differs, so that streams can compare it by its address.
    fn note_metadata(&mut self, flag: &ObjectId, definition: Option<&str>) {
        let metadata = definition.and_then(metadata_in);
        if metadata.as_ref() == self.metadata(flag.key()) {
            return;
        }
        match metadata {
            Some(metadata) => self.metadata.insert(flag.key_arc(), Arc::new(metadata)),
            None => self.metadata.remove(flag.key()),
        };
    }

    fn tag(&mut self, flag: &str, before: Option<&str>, now: Option<&str>) {
        if before == now {
            return;
        }
        let (before, now) = (tags(before), tags(now));
        // What is no key has no state either.
        let Ok(flag) = StateKey::new(StateKind::Flag, flag) else {
            return;
        };
        for gone in before.difference(&now) {
            if let Some(flags) = self.tagged.get_mut(&*gone.0) {
                flags.remove(&flag);
                if flags.is_empty() {
                    self.tagged.remove(&*gone.0);
                }
            }
        }
        for new in now.difference(&before) {
            let flags = self.tagged.entry((&*new.0).into()).or_default();
            flags.insert(flag.clone());
        }
    }
}

/// Whether a flag definition sets `server_only`. A value that cannot be read hides the flag.
fn says_server_only(definition: &str) -> bool {
    #[derive(Deserialize)]
    struct Visibility {
        server_only: Option<bool>,
    }
    let may_say = definition.contains("server_only") || definition.contains('\\');
    may_say
        && serde_json::from_str::<Visibility>(definition)
            .map_or(true, |read| read.server_only == Some(true))
}

/// The planner stores only metadata that can be read.
fn metadata_in(definition: &str) -> Option<Metadata> {
    #[derive(Deserialize)]
    struct Described {
        metadata: Option<Metadata>,
    }
    if !definition.contains("metadata") && !definition.contains('\\') {
        return None;
    }
    let read: Described = serde_json::from_str(definition).ok()?;
    read.metadata.filter(|entries| !entries.is_empty())
}

/// Makes a tag of a project's name. No application can name such a tag, because it is a control character.
const PROJECT_PREFIX: char = '\0';

/// A tag; most stand in the text as they are read.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tag<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

/// The tags in a FlagConfig or an application, as far as they can be read and asked for.
///
/// A flag's project and an application's projects count as tags. So one index serves both, and a relay needs no more.
pub(super) fn tags(value: Option<&str>) -> BTreeSet<Tag<'_>> {
    /// No more of it than is needed; the rest may be of another release.
    #[derive(Default, Deserialize)]
    struct Tagged<'a> {
        #[serde(borrow)]
        tags: Option<Vec<Tag<'a>>>,
        project: Option<String>,
        projects: Option<Vec<String>>,
    }
    // Most have none, and are not read: the name is in the text, or written with an escape.
    let may_have =
        |text: &&str| text.contains("tags") || text.contains("project") || text.contains('\\');
    let tagged: Tagged<'_> = value
        .filter(may_have)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let projects = tagged.projects.into_iter().flatten().chain(tagged.project);
    let projects = projects.map(|name| Tag(format!("{PROJECT_PREFIX}{name}").into()));
    let tags = tagged.tags.into_iter().flatten();
    tags.filter(|tag| (1..=KEY_LEN_MAX).contains(&tag.0.len()))
        .chain(projects)
        .collect()
}

/// The tags and projects of a flag or an application. An application selects the flags that share one with it.
pub fn selectors(value: Option<&str>) -> BTreeSet<String> {
    let all = tags(value).into_iter();
    all.map(|tag| tag.0.into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::{says_server_only, tags};

    #[test]
    fn server_only_is_found_however_it_is_written() {
        for (text, expected) in [
            (r#"{"server_only" : true}"#, true),
            (r#"{"server\u005fonly":true}"#, true),
            (r#"{"server_only":"unreadable"}"#, true),
            (r#"{"server_only":false}"#, false),
            (r#"{"server_only":null}"#, false),
            (r#"{"variants":{"server_only":true}}"#, false),
            (r#"{"description":"a\nb"}"#, false),
        ] {
            assert_eq!(says_server_only(text), expected, "{text}");
        }
    }

    #[test]
    fn tags_are_found_however_they_are_written() {
        let found = |text| Vec::from_iter(tags(Some(text)).into_iter().map(|tag| tag.0));
        assert_eq!(found(r#"{"tags":["a","b"]}"#), ["a", "b"]);
        assert_eq!(found(r#"{"x":1, "tags" : ["a"]}"#), ["a"]);
        assert_eq!(found(r#"{"t\u0061gs":["a"]}"#), ["a"]);
        assert_eq!(found(r#"{"tags":["\u0061"]}"#), ["a"]);
        assert!(found(r#"{"x":"tags"}"#).is_empty());
        assert!(found(r#"{"x":{"tags":["a"]}}"#).is_empty());
        assert!(found(r#"{"tags":["a"]"#).is_empty());
        assert!(tags(None).is_empty());
    }
}
