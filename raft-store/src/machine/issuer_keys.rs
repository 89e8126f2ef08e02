//! The stored keys of issuers.

use std::collections::BTreeMap;

use super::Machine;
use crate::model::command::Kind;
use crate::model::values::{IssuerKeys, StoredValue};

impl Machine {
    /// All of them, by the key of their object. The planner stores only those that can be read.
    pub fn issuer_keys(&self) -> BTreeMap<String, IssuerKeys> {
        let stored = self.objects(Kind::IssuerKeys, None, None);
        let parsed = stored.filter_map(|(id, object)| {
            Some((id.key().to_owned(), IssuerKeys::parse(&object.value).ok()?))
        });
        parsed.collect()
    }

    /// Changes whenever one of them is written or deleted. It is 0 if there are none.
    pub fn issuer_keys_revision(&self) -> u64 {
        let mut revision = 0;
        for (id, object) in self.objects(Kind::IssuerKeys, None, None) {
            revision ^=
                xxhash_rust::xxh3::xxh3_64_with_seed(id.key().as_bytes(), object.version.get());
        }
        revision
    }
}
