//! Patches in place of large states, in the `upserts` of a delta. Only clients that ask for them get any.
//!
//! ```text
//! 0xff, which is no state format | state key and patch in bincode
//! ```

use bincode::Options;
use bytes::Bytes;

use super::wire::StreamMessage;
use crate::model::ids::{EnvironmentKey, StateKey};
use crate::snapshot::Delta;
use crate::snapshot::encoding::{DecodeError, EncodedState, malformed, positional};
use crate::snapshot::patch::Patch;

const MARKER: u8 = 0xff;

impl StreamMessage {
    /// As [`StreamMessage::delta`], with a patch for each state that `patch_of` has one for.
    pub fn patched_delta(delta: &Delta, patch_of: impl Fn(&StateKey) -> Option<Patch>) -> Self {
        let mut message = Self::delta(delta);
        if let Self::Delta { upserts, .. } = &mut message {
            for (bytes, state) in upserts.iter_mut().zip(&delta.upserts) {
                let key = state.state_key();
                if let Some(Ok(encoded)) =
                    patch_of(key).map(|patch| positional(u64::MAX).serialize(&(MARKER, key, patch)))
                {
                    *bytes = encoded.into();
                }
            }
        }
        message
    }

    /// As [`StreamMessage::into_delta`], applying patches to the states that `base` returns. The digest of the delta
    /// shows whether those were the right ones.
    ///
    /// # Errors
    /// A state or patch cannot be read, or a patch does not fit its base.
    pub fn into_patched_delta<'a>(
        mut self,
        environment: &EnvironmentKey,
        base: impl Fn(&StateKey) -> Option<&'a EncodedState>,
    ) -> Result<Option<Delta>, DecodeError> {
        if let Self::Delta { upserts, .. } = &mut self {
            let mut total = 0;
            for bytes in upserts
                .iter_mut()
                .filter(|bytes| bytes.first() == Some(&MARKER))
            {
                let (_, key, patch): (u8, StateKey, Patch) = positional(bytes.len() as u64)
                    .deserialize(bytes)
                    .map_err(|why| malformed(&why))?;
                let state = base(&key).and_then(|base| patch.apply(base.bytes()));
                *bytes = state.map(Bytes::from).ok_or(DecodeError::Invalid {
                    what: "a patch does not fit its state",
                })?;
                total += bytes.len();
                if total > super::wire::FRAME_LEN_MAX_DEFAULT as usize {
                    return Err(DecodeError::Invalid {
                        what: "the patched states are too large",
                    });
                }
            }
        }
        self.into_delta(environment)
    }
}
