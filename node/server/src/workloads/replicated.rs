//! Shares the keys of issuers through the cluster, so that a process that cannot fetch them still verifies JWTs.
//!
//! Any member stores what it has fetched. Stored keys count only where the last fetch has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::SecretHash;
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::IssuerKeys;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::Workloads;
use super::config::{KeyPlace, KeySource};
use super::keys::KeyState;
use crate::core::Core;

const DAY_MS: u64 = 86_400_000;
/// Keys that no member has renewed for this long belong to no entry any more.
const UNUSED_MS: u64 = 7 * DAY_MS;
/// A later time than this after the present comes from a wrong clock.
const SKEW_MAX_MS: u64 = 3_600_000;
const LOOK_PERIOD: Duration = Duration::from_secs(1);
const WRITE_MAX: Duration = Duration::from_secs(5);

/// The keys that the cluster stores, by the name of their source.
#[derive(Default)]
pub(crate) struct StoredKeys {
    pub(crate) revision: u64,
    pub(crate) by_source: BTreeMap<String, IssuerKeys>,
}

/// The key under which the cluster stores the keys of a source. A file has none, because it is the operator's own choice.
///
/// Every Kubernetes cluster has the same issuer, URL and path of its CA. So the name depends on the CA itself.
pub(super) fn name(source: &KeySource) -> Option<String> {
    let url = match &source.place {
        KeyPlace::File(_) => return None,
        KeyPlace::Url(url) | KeyPlace::Discovery(url) => url,
    };
    // The fetch reports a file that cannot be read.
    let authority = match &source.ca_file {
        Some(file) => pennon_client::read_text(file).ok()?,
        None => String::new(),
    };
    let authority = String::from_iter(authority.split_whitespace());
    let text = format!("{}\n{url}\n{authority}", source.issuer);
    Some(SecretHash::of(&text).to_string())
}

/// Whether keys that were fetched at `own_ms` are more recent than the stored ones.
fn is_newer(own_ms: u64, stored: &IssuerKeys, now_ms: u64) -> bool {
    own_ms > stored.fetched_ms || stored.fetched_ms > now_ms + SKEW_MAX_MS
}

/// Issuers list their keys in any order.
fn sorted_keys(state: &KeyState) -> Vec<Map<String, Value>> {
    let keys = state.keys.keys().iter();
    let mut keys = Vec::from_iter(keys.filter_map(|key| json!(key).as_object().cloned()));
    keys.sort_by_cached_key(|key| json!(key).to_string());
    keys
}

impl Workloads {
    /// On a member: takes the cluster's keys as they change, and stores its own.
    pub(crate) async fn replicate(self: Arc<Self>, core: Arc<Core>) {
        tokio::join!(self.follow_stored(&core), self.store_own(&core));
    }

    /// At once, so that a new member has them when it becomes ready.
    async fn follow_stored(&self, core: &Core) {
        let mut views = core.views();
        loop {
            let view = views.borrow_and_update().clone();
            let revision = view.issuer_keys_revision();
            if revision != self.stored_revision() {
                let by_source = view.issuer_keys();
                self.set_stored(StoredKeys {
                    revision,
                    by_source,
                });
            }
            drop(view);
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    async fn store_own(&self, core: &Core) {
        loop {
            sleep(LOOK_PERIOD).await;
            let writes = self.writes(&core.view(), core.replica.clock.unix_ms());
            if writes.is_empty() {
                continue;
            }
            let actor = format!("node {}", core.name());
            let origin = Origin::new(&actor, Some("keep the keys of issuers current"));
            // A write that fails or meets another member's is decided anew at the next look.
            let _ = core.submit(Request::new(writes, origin), WRITE_MAX).await;
        }
    }

    /// What brings the stored keys in line with this member's fetches.
    fn writes(&self, view: &Machine, now_ms: u64) -> Vec<RequestedWrite> {
        if view.level() < FEATURE_LEVEL {
            return Vec::new();
        }
        let mut stored = view.issuer_keys();
        let mut operations = BTreeMap::new();
        let entries = self.entries();
        let own = BTreeMap::from_iter(entries.iter().filter_map(|(entry, keys)| {
            let state = keys.state();
            Some((state.name.clone()?, (&entry.source.issuer, state)))
        }));
        for (name, (issuer, state)) in own {
            let stored = stored.remove(&name);
            if state.error.is_some() {
                continue;
            }
            let keys = sorted_keys(&state);
            let is_due = stored.is_none_or(|stored| {
                let is_old = state.fetched_ms.abs_diff(stored.fetched_ms) > DAY_MS;
                is_newer(state.fetched_ms, &stored, now_ms) && (is_old || keys != stored.keys)
            });
            if is_due {
                let value = json!(IssuerKeys {
                    issuer: issuer.clone(),
                    keys,
                    fetched_ms: state.fetched_ms,
                });
                operations.insert(name, Operation::Put(value.to_string().into()));
            }
        }
        // Until each source has a name, keys that seem unused may be the only ones of an issuer that is down.
        let knows_all = entries.iter().all(|(entry, keys)| {
            matches!(entry.source.place, KeyPlace::File(_)) || keys.state().name.is_some()
        });
        for (name, unused) in stored {
            if knows_all && now_ms > unused.fetched_ms.saturating_add(UNUSED_MS) {
                operations.insert(name, Operation::Delete);
            }
        }
        let writes = operations.into_iter().filter_map(|(name, operation)| {
            let object = ObjectId::new(Kind::IssuerKeys, None, &name).ok()?;
            let found = view.object(&object);
            let expected = found.map_or(Expected::Absent, |found| Expected::At(found.version));
            Some(RequestedWrite::new(object, operation, expected))
        });
        writes.collect()
    }

    pub(crate) fn stored_revision(&self) -> u64 {
        self.stored.borrow().revision
    }

    pub(crate) fn set_stored(&self, stored: StoredKeys) {
        self.stored.send_replace(stored);
    }
}
