//! Divides the events of a subject key among the units that it was seen in, such as a user's two devices. Pure.

use foldhash::HashMap;

/// An exposure that names its unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Visit<'a> {
    /// The number of its key in the index.
    pub(crate) key: u32,
    pub(crate) time_ms: u64,
    pub(crate) unit: &'a str,
}

/// The keys that have several units. Such a key is a subject in each, and those subjects are numbered after all keys.
#[derive(Default)]
pub(crate) struct SharedKeys<'a> {
    /// By key, oldest first.
    visits: HashMap<u32, Vec<Visit<'a>>>,
    /// By key and unit, the subject's number and the time of its first visit.
    subjects: HashMap<(u32, &'a str), (usize, u64)>,
}

impl<'a> SharedKeys<'a> {
    pub(crate) fn new(mut visits: Vec<Visit<'a>>, keys: usize) -> Self {
        let mut shared = Self::default();
        visits.sort_unstable();
        visits.dedup_by_key(|visit| (visit.key, visit.unit));
        for same_key in visits
            .chunk_by(|a, b| a.key == b.key)
            .filter(|all| all.len() > 1)
        {
            for visit in same_key {
                let number = keys + shared.subjects.len();
                shared
                    .subjects
                    .entry((visit.key, visit.unit))
                    .or_insert((number, visit.time_ms));
            }
            shared.visits.insert(same_key[0].key, same_key.to_vec());
        }
        shared
    }

    pub(crate) fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    /// The subject of an event: that of the unit which it names, if the key was seen there by then. Otherwise it is that
    /// of the key's latest visit, or of its first.
    pub(crate) fn subject(&self, key: u32, time_ms: u64, named: Option<&'a str>) -> usize {
        let Some(visits) = self.visits.get(&key) else {
            return key as usize;
        };
        if let Some((subject, since_ms)) = named.and_then(|unit| self.subjects.get(&(key, unit)))
            && *since_ms <= time_ms
        {
            return *subject;
        }
        let latest = visits
            .partition_point(|visit| visit.time_ms <= time_ms)
            .saturating_sub(1);
        self.subjects[&(key, visits[latest].unit)].0
    }
}
