//! The versions and record sizes of each object, in memory.

use std::collections::VecDeque;

use foldhash::{HashMap, HashSet};

use super::{Keep, spared};

/// Holds no object without a record.
#[derive(Debug, Default)]
pub(super) struct Index {
    lines: HashMap<Vec<u8>, Records>,
    /// The objects with a [spared] record.
    spared: HashSet<Vec<u8>>,
}

#[derive(Clone, Debug, Default)]
struct Records {
    /// Version and size, oldest first.
    list: VecDeque<(u64, u64)>,
    bytes: u64,
}

impl Records {
    fn find(&self, version: u64) -> Result<usize, usize> {
        // Writes add at the back, and a refill at the front. A search would miss the CPU's caches at each step.
        match (self.list.front(), self.list.back()) {
            (Some(oldest), _) if version < oldest.0 => Err(0),
            (_, Some(newest)) if version > newest.0 => Err(self.list.len()),
            _ => self
                .list
                .binary_search_by_key(&version, |(version, _)| *version),
        }
    }

    fn add(&mut self, version: u64, size: u64) {
        self.bytes += size;
        match self.find(version) {
            Ok(at) => self.bytes -= std::mem::replace(&mut self.list[at].1, size),
            Err(at) => self.list.insert(at, (version, size)),
        }
    }

    /// `older` goes before the list, and `newer` continues it.
    fn expired(&self, older: &[(u64, u64)], newer: &[(u64, u64)], keep: &Keep) -> Vec<u64> {
        let all = older.iter().chain(&self.list).chain(newer);
        let count = (older.len() + self.list.len() + newer.len()) as u64;
        let added_bytes: u64 = older.iter().chain(newer).map(|(_, size)| size).sum();
        let bytes = self.bytes + added_bytes;
        let excess = keep.excess(count, bytes, all.clone().map(|(_, size)| *size));
        all.take(excess).map(|(version, _)| *version).collect()
    }
}

impl Index {
    pub(super) fn versions(&self, object: &[u8]) -> impl DoubleEndedIterator<Item = u64> {
        let records = self.lines.get(object).into_iter();
        records
            .flat_map(|records| &records.list)
            .map(|(version, _)| *version)
    }

    pub(super) fn has(&self, object: &[u8], version: u64) -> bool {
        if version == spared::VERSION {
            return self.spared.contains(object);
        }
        self.lines
            .get(object)
            .is_some_and(|records| records.find(version).is_ok())
    }

    pub(super) fn ending_with(&self, suffix: &[u8]) -> Vec<Vec<u8>> {
        let found = self.lines.keys().filter(|object| object.ends_with(suffix));
        sorted(found)
    }

    pub(super) fn spared_count(&self) -> u64 {
        self.spared.len() as u64
    }

    pub(super) fn count(&self, object: &[u8]) -> u64 {
        self.lines
            .get(object)
            .map_or(0, |records| records.list.len()) as u64
    }

    /// The objects with more than `max` versions.
    pub(super) fn longer_than(&self, max: usize) -> Vec<Vec<u8>> {
        let long = self
            .lines
            .iter()
            .filter(|(_, records)| records.list.len() > max);
        sorted(long.map(|(object, _)| object))
    }

    /// The versions that an object loses when it gains `staged`: versions and sizes, oldest first.
    pub(super) fn expired(&self, object: &[u8], staged: &[(u64, u64)], keep: &Keep) -> Vec<u64> {
        let none = Records::default();
        let records = self.lines.get(object).unwrap_or(&none);
        let (Some(first), Some(last)) = (staged.first(), staged.last()) else {
            return records.expired(&[], &[], keep);
        };
        if records.find(first.0) == Err(records.list.len()) {
            return records.expired(&[], staged, keep);
        }
        if records.find(last.0) == Err(0) {
            return records.expired(staged, &[], keep);
        }
        // A refill may come in any order.
        let mut merged = records.clone();
        for (version, size) in staged {
            merged.add(*version, *size);
        }
        merged.expired(&[], &[], keep)
    }

    pub(super) fn add(&mut self, object: &[u8], version: u64, size: usize) {
        if version == spared::VERSION {
            self.spared.insert(object.to_vec());
            return;
        }
        let records = match self.lines.get_mut(object) {
            Some(records) => records,
            None => self.lines.entry(object.to_vec()).or_default(),
        };
        records.add(version, size as u64);
    }

    pub(super) fn remove(&mut self, object: &[u8], version: u64) {
        if version == spared::VERSION {
            self.spared.remove(object);
            return;
        }
        let Some(records) = self.lines.get_mut(object) else {
            return;
        };
        if let Some((_, size)) = records
            .find(version)
            .ok()
            .and_then(|at| records.list.remove(at))
        {
            records.bytes -= size;
        }
        if records.list.is_empty() {
            self.lines.remove(object);
        }
    }
}

/// The order of a hash map would make a simulation differ between two runs.
fn sorted<'a>(objects: impl Iterator<Item = &'a Vec<u8>>) -> Vec<Vec<u8>> {
    let mut objects = Vec::from_iter(objects.cloned());
    objects.sort();
    objects
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_versions_expire_wherever_the_new_ones_go() {
        let keep = Keep {
            per_object_max: 2,
            ..Keep::ALL
        };
        let mut index = Index::default();
        index.add(b"a", 5, 1);
        index.add(b"a", 7, 1);
        for (staged, expired) in [
            ([1, 2], [1, 2]),
            ([4, 6], [4, 5]),
            ([4, 8], [4, 5]),
            ([8, 9], [5, 7]),
        ] {
            let staged = staged.map(|version| (version, 1));
            assert_eq!(index.expired(b"a", &staged, &keep), expired, "{staged:?}");
        }
    }

    #[test]
    fn the_index_keeps_versions_in_order() {
        let mut index = Index::default();
        for version in [5, 9, 7, 9, 1] {
            index.add(b"a", version, 1);
        }
        index.add(b"b", 3, 1);
        assert_eq!(index.versions(b"a").collect::<Vec<_>>(), [1, 5, 7, 9]);
        assert_eq!(index.longer_than(1), [b"a"]);
        for version in [7, 8, 1, 0, 10] {
            index.remove(b"a", version);
        }
        assert_eq!(index.versions(b"a").collect::<Vec<_>>(), [5, 9]);
        index.remove(b"b", 3);
        assert_eq!((index.count(b"a"), index.count(b"b")), (2, 0));
        assert_eq!(index.lines.len(), 1);
    }
}
