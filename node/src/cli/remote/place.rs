//! The API paths of objects and collections.

use pennon_raft_store::command::{ObjectId, ObjectKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::kinds::KindSpec;

/// Everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// One object as the user named it. The node validates the keys.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) kind: ObjectKind,
    pub(crate) environment: Option<String>,
    pub(crate) key: String,
    /// Its path, encoded.
    pub(crate) path: String,
}

impl Place {
    pub(crate) fn new(kind: ObjectKind, environment: Option<&str>, key: &str) -> Place {
        Place {
            kind,
            environment: environment.map(str::to_owned),
            key: key.to_owned(),
            path: format!("{}/{}", collection(kind, environment), encoded(key)),
        }
    }

    pub(crate) fn of(object: &ObjectId) -> Place {
        let environment = object.environment().map(|key| key.as_str());
        Place::new(object.kind(), environment, object.key())
    }

    pub(crate) fn policy(environment: &str, flag: &str) -> Place {
        Place::new(ObjectKind::Policy, Some(environment), flag)
    }

    /// The command line that applies `verb` to this object, for hints.
    pub(crate) fn command(&self, verb: &str) -> String {
        let command = KindSpec::of(self.kind).command;
        match &self.environment {
            Some(env) => format!("pennon {command} {verb} {} --env {env}", self.key),
            None => format!("pennon {command} {verb} {}", self.key),
        }
    }
}

/// The path that lists a kind. Unscoped kinds ignore the environment.
pub(crate) fn collection(kind: ObjectKind, environment: Option<&str>) -> String {
    let template = KindSpec::of(kind).collection_path();
    template.replace("{environment}", &encoded(environment.unwrap_or_default()))
}

/// Encodes one path segment or query value.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}
