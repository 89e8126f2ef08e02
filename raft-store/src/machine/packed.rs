//! Log entries of format 2: a batch whose large values are patches against its base version, or compressed.
//!
//! A batch applies only at its base version (D2), so every node has the values that the patches start from.

use bytes::Bytes;
use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use pennon_evaluator::{Patch, STATE_LEN_MAX};
use serde::{Deserialize, Serialize};

use super::{COMMAND_FORMAT, Machine};
use crate::model::command::{Batch, Command, Verdict};
use crate::storage::codec::{self, Unreadable};

const PACKED_FORMAT: u8 = 2;

/// Values from this size are compressed if they have no patch.
const COMPRESSED_LEN_MIN: usize = 1 << 20;

/// The most bytes that the values of one entry expand to.
pub(crate) const UNPACKED_LEN_MAX: usize = 256 << 20;

/// Whether applying this entry can take milliseconds: it is long, expands to large values, or is a raise, which reads the history.
pub(crate) fn is_costly(entry: &[u8]) -> bool {
    const RAISE_LEN_MAX: usize = 16;
    let is_raise = entry.len() <= RAISE_LEN_MAX
        && matches!(codec::decode(COMMAND_FORMAT, entry), Ok(Command::Raise(_)));
    entry.len() >= 128 << 10 || entry.first() == Some(&PACKED_FORMAT) || is_raise
}

/// Stands for one empty value or state of the batch, in order. Stored by position: append only.
#[derive(Serialize, Deserialize)]
enum Packed {
    Patch(Patch),
    Deflated(Bytes),
}

impl Packed {
    fn of(old: Option<&[u8]>, new: &[u8]) -> Option<Self> {
        let old = old.filter(|_| new.len() >= Patch::VALUE_LEN_MIN);
        let patch = old
            .and_then(|old| Patch::between(old, new))
            .map(Self::Patch);
        patch.or_else(|| {
            (new.len() >= COMPRESSED_LEN_MIN)
                .then(|| Self::Deflated(compress_to_vec(new, 1).into()))
        })
    }

    fn unpack(&self, old: Option<&[u8]>) -> Option<Vec<u8>> {
        match self {
            Self::Patch(patch) => patch.apply(old?),
            Self::Deflated(bytes) => decompress_to_vec_with_limit(bytes, STATE_LEN_MAX).ok(),
        }
    }
}

impl Machine {
    /// Encodes a batch that was planned on this machine, in the lowest format that keeps it small.
    ///
    /// # Errors
    /// The batch is too long to encode.
    pub fn encode_batch(&self, mut batch: Batch) -> Result<Bytes, Unreadable> {
        let mut parts = Vec::new();
        self.replace_values(&mut batch, |old, new| {
            parts.push(Packed::of(old, new)?);
            Some(Vec::new())
        });
        match parts.is_empty() {
            true => codec::encode(COMMAND_FORMAT, &Command::Batch(batch)),
            false => codec::encode(PACKED_FORMAT, &(batch, parts)),
        }
    }

    /// Decodes an entry for this machine.
    pub(super) fn decode_command(&self, bytes: &[u8]) -> Result<Command, Unreadable> {
        if bytes.first() != Some(&PACKED_FORMAT) {
            return codec::decode(COMMAND_FORMAT, bytes);
        }
        let (mut batch, parts): (Batch, Vec<Packed>) = codec::decode(PACKED_FORMAT, bytes)?;
        if batch.base != self.version() {
            return Ok(Command::Batch(batch)); // It is not applied.
        }
        let (mut parts, mut total, mut is_whole) = (parts.iter(), 0, true);
        let is_text = self.replace_values(&mut batch, |old, new| {
            if !new.is_empty() || !is_whole {
                return None;
            }
            let value = parts.next().and_then(|part| part.unpack(old));
            total += value.as_ref().map_or(0, Vec::len);
            is_whole = value.is_some() && total <= UNPACKED_LEN_MAX;
            value
        });
        match is_text && is_whole && parts.next().is_none() {
            true => Ok(Command::Batch(batch)),
            false => Err(Unreadable::Body),
        }
    }

    /// Offers each value and state with its predecessor here. False if a value's replacement is not UTF-8.
    fn replace_values(
        &self,
        batch: &mut Batch,
        mut replace: impl FnMut(Option<&[u8]>, &[u8]) -> Option<Vec<u8>>,
    ) -> bool {
        for item in &mut batch.items {
            let Verdict::Commit {
                writes, compiled, ..
            } = &mut item.verdict
            else {
                continue;
            };
            for write in writes {
                let old = self.large.get(&write.object).map(|old| old.as_bytes());
                if let Some(bytes) = write
                    .value
                    .as_ref()
                    .and_then(|new| replace(old, new.as_bytes()))
                {
                    let Ok(text) = String::from_utf8(bytes) else {
                        return false;
                    };
                    write.value = Some(text.into());
                }
            }
            for change in compiled {
                let old = self
                    .compiled(&change.environment)
                    .and_then(|here| here.state(&change.key));
                let old = old.map(|old| &old.encoded.bytes()[..]);
                if let Some(bytes) = change.state.as_ref().and_then(|new| replace(old, new)) {
                    change.state = Some(bytes.into());
                }
            }
        }
        true
    }
}
