//! Evaluation counts and the roster of clients, as values under ordered keys. The node defines their layout.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::log::Change;
use super::{Exposures, lock, records};
use crate::codec;
use crate::tail::Tail;

/// A new value for a key, or its removal.
pub struct UsagePart(Change);

impl UsagePart {
    /// Holds the time of a recovery from a backup, which has no roster.
    pub const RECOVERY_KEY: &[u8] = b"b";

    /// # Errors
    /// The value is too large.
    pub fn put(key: Vec<u8>, value: &impl Serialize) -> io::Result<Self> {
        Ok(Self((stored_key(&key), Some(records::encode(value)?))))
    }

    /// As [`Self::put`], with tagged fields.
    pub fn put_with_tail(key: &[u8], value: &impl Serialize, tail: &Tail) -> io::Result<Self> {
        let bytes =
            codec::encode_with_tail(records::FORMAT, value, tail).map_err(io::Error::other)?;
        Ok(Self((stored_key(key), Some(bytes.to_vec()))))
    }

    /// Removes a key.
    pub fn removal(key: Vec<u8>) -> Self {
        Self((stored_key(&key), None))
    }
}

fn stored_key(key: &[u8]) -> Vec<u8> {
    [&[records::USAGE_PART], key].concat()
}

impl Exposures {
    /// Visits the values of these keys, in order.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn usage_parts<T: DeserializeOwned>(
        &self,
        keys: RangeInclusive<Vec<u8>>,
        mut visit: impl FnMut(&[u8], T),
    ) -> io::Result<()> {
        let mut end = stored_key(keys.end());
        end.push(0);
        self.log
            .scan(stored_key(keys.start()), end, &mut |key, value| {
                visit(&key[1..], records::decode_with_tail(value)?.0);
                Ok(true)
            })
    }

    /// The value of one key, with its tagged fields.
    pub fn usage_part<T: DeserializeOwned>(&self, key: &[u8]) -> io::Result<Option<(T, Tail)>> {
        let mut found = None;
        let end = stored_key(&[key, &[0]].concat());
        self.log.scan(stored_key(key), end, &mut |_, value| {
            found = Some(records::decode_with_tail(value)?);
            Ok(false)
        })?;
        Ok(found)
    }

    /// Stores all of these or none.
    ///
    /// # Errors
    /// As [`Exposures::ingest`].
    pub fn save_usage_parts(&self, parts: Vec<UsagePart>, now: Duration) -> io::Result<()> {
        if parts.is_empty() {
            return Ok(());
        }
        let mut writing = lock(&self.writing);
        writing.check()?;
        self.check_space()?;
        let changes = parts.into_iter().map(|part| part.0).collect();
        self.finish(&mut writing, lock(&self.index), changes, now)
    }
}
