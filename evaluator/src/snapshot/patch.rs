//! Binary patches, so that a small edit of a large value is small in the log, the history and streams.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::encoding::STATE_LEN_MAX;

/// The shortest run that is searched for after a difference. Longer than two ids, so that ids with a common prefix
/// are not taken for each other.
const BLOCK: usize = 512;
/// The encoded size of a piece without its bytes, at most.
const PIECE_LEN: usize = 20;
/// The multiplier of the rolling hash.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Turns one byte string into another.
///
/// ```
/// use pennon_evaluator::Patch;
/// let old: String = (0..5_000).map(|n| format!("user-{n},")).collect();
/// let new = old.replace("user-2500,", "");
/// let patch = Patch::between(old.as_bytes(), new.as_bytes()).unwrap();
/// assert!(patch.encoded_len() < 100);
/// assert_eq!(patch.apply(old.as_bytes()).unwrap(), new.as_bytes());
/// assert_eq!(patch.apply(b"another base"), None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    base_len: usize,
    pieces: Vec<Piece>,
}

/// Stored by position: append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Piece {
    Copy { from: usize, len: usize },
    Insert(Bytes),
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Self::Copy { len, .. } => *len,
            Self::Insert(bytes) => bytes.len(),
        }
    }
}

impl Patch {
    /// Shorter values are always stored and sent whole.
    pub const VALUE_LEN_MIN: usize = 16 << 10;

    /// The patch from `old` to `new`, unless it would exceed a quarter of `new`. Takes linear time.
    pub fn between(old: &[u8], new: &[u8]) -> Option<Self> {
        let mut patch = Self::empty(old.len());
        let suffix = common_suffix(old, new);
        let (old_end, new_end) = (old.len() - suffix, new.len() - suffix);
        let (mut at_old, mut at_new, mut budget) = (0, 0, new.len() / 4);
        while at_new < new_end {
            let same = common_prefix(&old[at_old..old_end], &new[at_new..new_end]);
            patch.copy(at_old, same);
            (at_old, at_new) = (at_old + same, at_new + same);
            let (old, new) = (&old[at_old..old_end], &new[at_new..new_end]);
            let (skipped, inserted) =
                next_match(old, new, budget).unwrap_or((old.len(), new.len()));
            budget = budget.checked_sub(inserted + 2 * PIECE_LEN)?;
            patch.insert(Bytes::copy_from_slice(&new[..inserted]));
            (at_old, at_new) = (at_old + skipped, at_new + inserted);
        }
        patch.copy(old_end, suffix);
        Some(patch)
    }

    /// A patch that holds all of `new`, for a base of this length.
    pub fn replacing(base_len: usize, new: &[u8]) -> Self {
        let mut patch = Self::empty(base_len);
        patch.insert(Bytes::copy_from_slice(new));
        patch
    }

    /// The result, or `None` if the patch is for a base of another length, is malformed, or gives more than 64 MiB.
    pub fn apply(&self, base: &[u8]) -> Option<Vec<u8>> {
        let len = self
            .pieces
            .iter()
            .map(Piece::len)
            .try_fold(0, usize::checked_add)?;
        if base.len() != self.base_len || len > STATE_LEN_MAX {
            return None;
        }
        // The result is allocated only once every range is known to exist.
        let parts = self.pieces.iter().map(|piece| match piece {
            Piece::Copy { from, len } => base.get(*from..)?.get(..*len),
            Piece::Insert(bytes) => Some(&bytes[..]),
        });
        Some(parts.collect::<Option<Vec<_>>>()?.concat())
    }

    /// The patch that turns the result back into `base`. `None` if this patch does not fit `base`.
    ///
    /// ```
    /// use pennon_evaluator::Patch;
    /// let old: String = (0..5_000).map(|n| format!("user-{n},")).collect();
    /// let new = old.replace("user-10,", "").replace("user-2500,", "ada,");
    /// let patch = Patch::between(old.as_bytes(), new.as_bytes()).unwrap();
    /// let undo = patch.inverse(old.as_bytes()).unwrap();
    /// assert_eq!(undo.apply(new.as_bytes()).unwrap(), old.as_bytes());
    /// ```
    pub fn inverse(&self, base: &[u8]) -> Option<Self> {
        if base.len() != self.base_len {
            return None;
        }
        let mut inverse = Self::empty(0);
        let mut restored = 0;
        for piece in &self.pieces {
            if let Piece::Copy { from, len } = *piece
                && from >= restored
            {
                inverse.insert(Bytes::copy_from_slice(base.get(restored..from)?));
                inverse.copy(inverse.base_len, len);
                restored = from.checked_add(len)?;
            }
            inverse.base_len = inverse.base_len.checked_add(piece.len())?;
        }
        inverse.insert(Bytes::copy_from_slice(base.get(restored..)?));
        Some(inverse)
    }

    /// One patch with the effect of these in order. `None` if there are none, or one does not follow its predecessor.
    pub fn chain(patches: &[&Self]) -> Option<Self> {
        match patches {
            [] => None,
            [only] => Some((*only).clone()),
            // By halves, because each step costs the pieces of both sides.
            _ => {
                let (first, second) = patches.split_at(patches.len() / 2);
                Self::chain(first)?.then(&Self::chain(second)?)
            }
        }
    }

    /// An upper bound on its size when encoded.
    pub fn encoded_len(&self) -> usize {
        let inserted = self
            .pieces
            .iter()
            .filter(|piece| matches!(piece, Piece::Insert(_)));
        inserted.map(Piece::len).sum::<usize>() + (self.pieces.len() + 1) * PIECE_LEN
    }

    fn then(&self, next: &Self) -> Option<Self> {
        let (mut starts, mut end) = (Vec::with_capacity(self.pieces.len()), 0_usize);
        for piece in &self.pieces {
            starts.push(end);
            end = end.checked_add(piece.len())?;
        }
        if end != next.base_len {
            return None;
        }
        let mut both = Self::empty(self.base_len);
        for piece in &next.pieces {
            let (mut at, until) = match piece {
                Piece::Copy { from, len } => {
                    (*from, from.checked_add(*len).filter(|until| *until <= end)?)
                }
                Piece::Insert(bytes) => {
                    both.insert(bytes.clone());
                    continue;
                }
            };
            while at < until {
                let index = starts.partition_point(|start| *start <= at) - 1;
                let (source, offset) = (&self.pieces[index], at - starts[index]);
                let len = (source.len() - offset).min(until - at);
                match source {
                    Piece::Copy { from, .. } => both.copy(from.checked_add(offset)?, len),
                    Piece::Insert(bytes) => both.insert(bytes.slice(offset..offset + len)),
                }
                at += len;
            }
        }
        Some(both)
    }

    fn empty(base_len: usize) -> Self {
        Self {
            base_len,
            pieces: Vec::new(),
        }
    }

    fn copy(&mut self, from: usize, len: usize) {
        self.pieces
            .extend((len > 0).then_some(Piece::Copy { from, len }));
    }

    fn insert(&mut self, bytes: Bytes) {
        self.pieces
            .extend((!bytes.is_empty()).then_some(Piece::Insert(bytes)));
    }
}

pub(super) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    // WebAssembly's library compares byte by byte, whereas arrays of this size are compared as numbers.
    const LEN: usize = if cfg!(target_family = "wasm") {
        8
    } else {
        BLOCK
    };
    let blocks = a.as_chunks::<LEN>().0.iter().zip(b.as_chunks::<LEN>().0);
    let whole = blocks.take_while(|(a, b)| a == b).count() * LEN;
    whole
        + a[whole..]
            .iter()
            .zip(&b[whole..])
            .take_while(|(a, b)| a == b)
            .count()
}

fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.rchunks_exact(BLOCK).zip(b.rchunks_exact(BLOCK));
    let whole = blocks.take_while(|(a, b)| a == b).count() * BLOCK;
    let [a, b] = [a, b].map(|bytes| bytes.iter().rev().skip(whole));
    whole + a.zip(b).take_while(|(a, b)| a == b).count()
}

fn hash(block: &[u8]) -> u64 {
    block.iter().fold(0, |hash: u64, byte| {
        hash.wrapping_add((*byte).into()).wrapping_mul(FACTOR)
    })
}

/// The offsets of the nearest run that both have, within `budget` bytes of `new`.
fn next_match(old: &[u8], new: &[u8], budget: usize) -> Option<(usize, usize)> {
    let new = &new[..new.len().min(budget + 2 * BLOCK)];
    let mut window = 8 * BLOCK;
    loop {
        if let Some((at_old, at_new)) =
            find_block(&old[..window.min(old.len())], &new[..window.min(new.len())])
        {
            let before = common_suffix(&old[..at_old], &new[..at_new]);
            return Some((at_old - before, at_new - before));
        }
        if window >= old.len().max(new.len()) {
            return None;
        }
        window *= 8;
    }
}

/// The first place in `new` that has one of the aligned blocks of `old`.
fn find_block(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let mut rolling = hash(new.get(..BLOCK)?);
    let mut blocks = vec![None; old.len() / BLOCK * 8 + 1];
    let slots = blocks.len();
    let slot = |hash: u64| ((u128::from(hash) * slots as u128) >> 64) as usize;
    for (index, block) in old.chunks_exact(BLOCK).enumerate() {
        let hash = hash(block);
        blocks[slot(hash)].get_or_insert((hash, index * BLOCK));
    }
    let leaving = FACTOR.wrapping_pow(BLOCK as u32);
    for (at, block) in new.windows(BLOCK).enumerate() {
        if let Some((hash, from)) = blocks[slot(rolling)]
            && hash == rolling
            && old[from..from + BLOCK] == *block
        {
            return Some((from, at));
        }
        let rest = rolling.wrapping_sub(leaving.wrapping_mul(block[0].into()));
        rolling = rest
            .wrapping_add((*new.get(at + BLOCK)?).into())
            .wrapping_mul(FACTOR);
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list(prefix: &str, ids: &[u32]) -> Vec<u8> {
        ids.iter()
            .flat_map(|id| format!("\"{prefix}{id}\",").into_bytes())
            .collect()
    }

    #[test]
    fn scattered_edits_stay_small_when_ids_share_a_long_prefix() {
        let (prefix, ids) = ("a".repeat(200), Vec::from_iter(0..5_000));
        let mut edited = ids.clone();
        edited.retain(|id| id % 1_000 != 7 && !(2_000..2_500).contains(id));
        edited.insert(3_000, 99_999);
        let (old, new) = (list(&prefix, &ids), list(&prefix, &edited));
        let patch = Patch::between(&old, &new).unwrap();
        assert!(patch.encoded_len() < 600, "{patch:?}");
        assert_eq!(patch.apply(&old).unwrap(), new);
        assert_eq!(Patch::between(&old, &list("b", &ids)), None);
    }

    #[test]
    fn malformed_patches_are_refused() {
        for (from, len) in [(2, 2), (usize::MAX, 2), (0, usize::MAX)] {
            let patch = Patch {
                base_len: 3,
                pieces: vec![Piece::Copy { from, len }],
            };
            assert_eq!(patch.apply(b"abc"), None);
            assert_eq!(Patch::chain(&[&Patch::replacing(0, b"abc"), &patch]), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn patches_and_their_chain_reproduce_every_version(
            edits in prop::collection::vec((0..3_000_usize, 0..300_usize, prop::collection::vec(any::<u32>(), 0..50)), 1..12)
        ) {
            let mut ids = Vec::from_iter(0..3_000);
            let (first, mut patches) = (list("user-", &ids), Vec::new());
            for edits in edits.chunks(3) {
                let old = list("user-", &ids);
                for (at, removed, added) in edits {
                    ids.splice((*at).min(ids.len())..(at + removed).min(ids.len()), added.iter().copied());
                }
                let new = list("user-", &ids);
                let patch = Patch::between(&old, &new).unwrap_or_else(|| Patch::replacing(old.len(), &new));
                prop_assert_eq!(patch.apply(&old), Some(new));
                patches.push(patch);
            }
            let chain = Patch::chain(&Vec::from_iter(&patches)).unwrap();
            prop_assert_eq!(chain.apply(&first), Some(list("user-", &ids)));
        }
    }
}
