//! Tombstones that hide a person's events.

use pennon_evaluator::{Fault, SecretHash};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoredValue;

/// Hides the events of one subject up to the time of this write, in all environments. Its key is the first 16
/// hexadecimal digits of the SHA-256 hash of the subject key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Erasure {
    /// When it was requested, in Unix milliseconds. It makes a repeated erasure a change.
    pub requested_ms: u64,
}

impl Erasure {
    /// The number whose hexadecimal form is the key of a subject's erasure.
    pub fn hash(subject_key: &str) -> u64 {
        SecretHash::of(subject_key).prefix()
    }

    /// The key of a subject's erasure.
    pub fn key(subject_key: &str) -> String {
        format!("{:016x}", Self::hash(subject_key))
    }

    pub(crate) fn check_key(key: &str) -> Result<(), String> {
        match key.len() == 16
            && key
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        {
            true => Ok(()),
            false => Err(
                "must be 16 lowercase hexadecimal digits; pennon events erase computes them".into(),
            ),
        }
    }
}

impl StoredValue for Erasure {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}
