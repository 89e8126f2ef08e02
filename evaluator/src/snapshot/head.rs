//! Reads the first fields of an encoded state without decoding the rest.

use bincode::Options;
use serde::Deserialize;

use super::encoding::{EncodedState, STATE_LEN_MAX, positional};
use crate::model::config::ValueType;
use crate::model::ids::Version;

/// The salts that mark a substitute: a flag that lacks its rules, and one that lacks its breakdowns.
const SUBSTITUTE_SALTS: [&str; 2] = ["pennon:needs-state-format-2", "pennon:needs-state-format-3"];

/// The first fields of a state, which all formats share.
#[derive(Deserialize)]
enum Head<'a> {
    Flag {
        _key: &'a str,
        versions: [Version; 3],
        _value_type: ValueType,
        _variants: Vec<(&'a str, &'a str)>,
        _off_variant: u32,
        salt: &'a str,
    },
    Segment {
        _key: &'a str,
        versions: [Version; 2],
    },
}

impl EncodedState {
    fn head(&self) -> Option<Head<'_>> {
        positional(STATE_LEN_MAX as u64)
            .allow_trailing_bytes()
            .deserialize(self.bytes().get(1..)?)
            .ok()
    }

    /// The version at which the state was compiled.
    pub fn changed_at(&self) -> Option<Version> {
        let (Head::Flag {
            versions: [.., last],
            ..
        }
        | Head::Segment {
            versions: [_, last],
            ..
        }) = self.head()?;
        Some(last)
    }

    /// Whether this flag is a simplified stand-in for the true state. No node sends one, but stored caches and
    /// bootstrap files can hold them, and a client must then ask for a full snapshot.
    pub fn is_substitute(&self) -> bool {
        matches!(self.head(), Some(Head::Flag { salt, .. }) if SUBSTITUTE_SALTS.contains(&salt))
    }
}
