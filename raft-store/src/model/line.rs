//! One change as the history stores it.
//!
//! In format 2, a large value is not in its own line. The next line of the object has the patch that leads back to
//! it, and the newest value is the machine's. So trimming the oldest lines never strands a patch.

use bytes::Bytes;
use pennon_evaluator::Patch;
use serde::{Deserialize, Serialize};

use super::command::{CHANGE_FORMAT, Change};
use crate::storage::codec::{self, Unreadable};

const PATCHED_FORMAT: u8 = 2;

/// A change that may lack its value; [`Changes::resolve`](crate::changes::Changes::resolve) supplies it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Line {
    /// The change. An omitted value is empty.
    pub change: Change,
    /// Whether the value is omitted.
    pub omits_value: bool,
    /// From this value, or from nothing after a deletion, to the previous one if that was large.
    pub(crate) undo: Option<Patch>,
}

impl Line {
    /// Whether the value has at least [`Patch::VALUE_LEN_MIN`] bytes.
    pub fn is_large(&self) -> bool {
        self.omits_value
            || self
                .change
                .value
                .as_ref()
                .is_some_and(|value| value.len() >= Patch::VALUE_LEN_MIN)
    }

    /// Encodes a change in the lowest format that holds it. `replaced` is the previous value, if it was large.
    pub(crate) fn encode(
        change: &Change,
        omits_value: bool,
        replaced: Option<&str>,
    ) -> Result<Bytes, Unreadable> {
        if !omits_value && replaced.is_none() {
            return codec::encode(CHANGE_FORMAT, change);
        }
        let new = change.value.as_deref().unwrap_or_default().as_bytes();
        let undo = replaced.map(|old| {
            Patch::between(new, old.as_bytes())
                .unwrap_or_else(|| Patch::replacing(new.len(), old.as_bytes()))
        });
        let mut change = change.clone();
        if omits_value {
            change.value = Some("".into());
        }
        codec::encode(
            PATCHED_FORMAT,
            &Self {
                change,
                omits_value,
                undo,
            },
        )
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, Unreadable> {
        match body.first() {
            Some(&PATCHED_FORMAT) => codec::decode(PATCHED_FORMAT, body),
            _ => Ok(Self {
                change: codec::decode(CHANGE_FORMAT, body)?,
                omits_value: false,
                undo: None,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::command::{ObjectId, Origin};
    use pennon_evaluator::Version;

    #[test]
    fn format_2_is_frozen() {
        let old = "a".repeat(Patch::VALUE_LEN_MIN);
        let new = format!("{old}b");
        let change = Change {
            object: ObjectId::flag("f"),
            version: Version::new(2).unwrap(),
            previous: Version::new(1),
            time_ms: 3,
            origin: Origin::new("ana", None),
            value: Some(old.as_str().into()),
        };
        let bytes = Line::encode(&change, true, Some(&new)).unwrap();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            include_str!("../../testdata/vectors/change-2.hex").trim()
        );

        let line = Line::decode(&bytes).unwrap();
        assert!(line.omits_value);
        assert_eq!(
            line.change,
            Change {
                value: Some("".into()),
                ..change
            }
        );
        assert_eq!(
            line.undo.unwrap().apply(old.as_bytes()).unwrap(),
            new.as_bytes()
        );
    }
}
