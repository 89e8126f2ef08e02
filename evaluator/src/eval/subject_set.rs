//! The keys that a segment lists or a flag targets, each with a [mark](crate::snapshot::list_changes).
//!
//! Versions of a large set share the table that was loaded. Each has a small one with the keys that differ from it.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::operators::key_table::{KeyTable, text_hash};
use crate::snapshot::list_changes::Toggle;

/// A set is loaded again when more than one of so many keys differs.
const KEYS_PER_EDIT: usize = 64;

#[derive(Clone)]
pub(crate) struct SubjectSet {
    loaded: Arc<KeyTable>,
    edits: Option<Arc<Edits>>,
    /// How many more keys may differ.
    pub(crate) room: usize,
}

struct Edits {
    /// For each key, the bits in which its mark differs from the loaded one.
    table: KeyTable,
    /// A bit for each of those keys, and 31 or more clear ones. So the lookup of another key takes one predictable branch.
    filter: Box<[u32]>,
}

/// The word and the bit of a hash, in a filter whose length is a power of two.
#[inline(always)]
fn filter_bit(hash: u64, words: usize) -> (usize, u32) {
    ((hash >> 32) as usize & (words - 1), 1 << (hash % 32))
}

impl SubjectSet {
    pub(crate) fn new<'a>(keys: impl ExactSizeIterator<Item = (&'a str, u32)> + Clone) -> Self {
        Self {
            room: keys.len() / KEYS_PER_EDIT,
            loaded: Arc::new(KeyTable::new(keys)),
            edits: None,
        }
    }

    /// The mark of a key, or 0.
    #[inline(always)]
    pub(crate) fn mark(&self, key: &str, hash: u64) -> u32 {
        let loaded = self.loaded.find(key, hash).unwrap_or(0);
        let Some(edits) = &self.edits else {
            return loaded;
        };
        let (word, bit) = filter_bit(hash, edits.filter.len());
        if edits.filter[word] & bit == 0 {
            return loaded;
        }
        loaded ^ edits.difference(key, hash)
    }

    /// The set after keys have gained or lost these marks. There must be room for them.
    pub(crate) fn with(&self, toggled: &[Toggle<'_>]) -> Self {
        if toggled.is_empty() {
            return self.clone();
        }
        let mut differing =
            BTreeMap::from_iter(self.edits.iter().flat_map(|edits| edits.table.iter()));
        let capacity = self.room + differing.len();
        for Toggle { key, mark, .. } in toggled {
            *differing.entry(key).or_default() ^= mark;
        }
        differing.retain(|_, bits| *bits != 0);
        let mut filter = vec![0; differing.len().max(64).next_power_of_two()];
        for key in differing.keys() {
            let (word, bit) = filter_bit(text_hash(key), filter.len());
            filter[word] |= bit;
        }
        let table = KeyTable::new(differing.iter().map(|(key, bits)| (*key, *bits)));
        Self {
            loaded: self.loaded.clone(),
            edits: Some(Arc::new(Edits {
                table,
                filter: filter.into(),
            })),
            room: capacity - differing.len(),
        }
    }
}

impl Edits {
    #[cold]
    fn difference(&self, key: &str, hash: u64) -> u32 {
        self.table.find(key, hash).unwrap_or(0)
    }
}
