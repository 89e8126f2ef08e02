//! Ids for rows that have none, or one that a node would refuse.
//!
//! Imports by different releases must agree on these ids, so the hashes are frozen.

use std::collections::HashMap;

use pennon_client::api::Event;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

const ID_LEN_MAX: usize = 64;
/// 32 MiB, in which under 1% of 20 million rows look like repeats.
const FILTER_WORDS: usize = 1 << 22;

/// The id itself if it is valid, else its valid characters and a hash of all of it.
pub(super) fn valid_id(id: String) -> String {
    let is_valid = |c: &char| c.is_ascii_alphanumeric() || "._:-".contains(*c);
    if id.len() <= ID_LEN_MAX && id.chars().all(|c| is_valid(&c)) {
        return id;
    }
    let readable: String = id.chars().filter(is_valid).take(31).collect();
    format!("{readable}:{:032x}", xxh3_128(id.as_bytes()))
}

/// Derives an id from a row's contents and the number of identical rows before it.
///
/// Counting every row would take memory in proportion to the file. So the first pass finds the rows that may repeat
/// with a Bloom filter, and only those are counted. A false positive costs memory and changes no id.
#[derive(Default)]
pub(super) struct DerivedIds {
    filter: Vec<u64>,
    /// For each hash without the value that may repeat, how often each full hash has occurred.
    repeats: HashMap<u128, HashMap<u128, u64>>,
}

impl DerivedIds {
    /// Leaves the value out, because it cannot be parsed before the file's decimal mark is known.
    pub(super) fn observe(&mut self, event: &Event) {
        if self.filter.is_empty() {
            self.filter = vec![0; FILTER_WORDS];
        }
        let hash = content_hash(event, None);
        let mut is_known = true;
        for shift in [0, 32, 64, 96] {
            let bit = (hash >> shift) as usize % (FILTER_WORDS * 64);
            let word = &mut self.filter[bit / 64];
            is_known &= *word & (1 << (bit % 64)) != 0;
            *word |= 1 << (bit % 64);
        }
        if is_known {
            self.repeats.entry(hash).or_default();
        }
    }

    /// The id, and whether an earlier row was identical.
    pub(super) fn derive(&mut self, event: &Event) -> (String, bool) {
        let hash = content_hash(event, event.value);
        let occurrence = match self.repeats.get_mut(&content_hash(event, None)) {
            Some(counts) => *counts
                .entry(hash)
                .and_modify(|count| *count += 1)
                .or_insert(1),
            None => 1,
        };
        (format!("row:{hash:032x}:{occurrence}"), occurrence > 1)
    }
}

fn content_hash(event: &Event, value: Option<f64>) -> u128 {
    let at = event
        .at
        .as_deref()
        .and_then(pennon_raft_store::exposures::parse_time);
    let value = value.map(f64::to_bits);
    let Event {
        subject_key,
        flag,
        variant,
        experiment,
        metric,
        ..
    } = event;
    let content = json!([subject_key, at, flag, variant, experiment, metric, value]);
    xxh3_128(content.to_string().as_bytes())
}
