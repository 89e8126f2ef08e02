//! What a pin does past the staleness bound.
//!
//! A pin is meant for one request, but nothing stops an application from keeping one. So that a kill switch still
//! arrives, a stale pin reads the flags that it affects from the client's current snapshot. A fresh pin never comes here.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use pennon_evaluator::Snapshot;

use crate::snapshot::held::ClientSnapshot;

const WARNING: &str = "a pin is older than the staleness bound: it follows kill switches but no other change; \
                       pin for each request instead of keeping one";

/// Gives a pin the newest snapshot of its client.
pub trait CurrentSnapshot: Sync {
    fn get(&self) -> Option<Arc<ClientSnapshot>>;
}

impl CurrentSnapshot for Option<Arc<ClientSnapshot>> {
    fn get(&self) -> Option<Arc<ClientSnapshot>> {
        self.clone()
    }
}

impl CurrentSnapshot for ArcSwapOption<ClientSnapshot> {
    fn get(&self) -> Option<Arc<ClientSnapshot>> {
        self.load_full()
    }
}

/// Whether a flag, or one that it now needs as a prerequisite, was disabled after the pin was made.
///
/// A flag that was archived or deleted counts too. Otherwise, cleaning up after a kill switch would turn it on again.
pub(crate) fn is_disabled_since(pinned: Option<&Snapshot>, current: &Snapshot, flag: &str) -> bool {
    if pinned.is_some_and(|pinned| pinned.digest() == current.digest()) {
        return false;
    }
    // Flags can share prerequisites, so a walk without `seen` could take exponential time.
    let mut seen = BTreeSet::new();
    let mut waiting = Vec::new();
    let mut next = Some(flag);
    while let Some(flag) = next {
        let was_enabled = pinned.and_then(|pinned| pinned.is_policy_enabled(flag));
        match (was_enabled, current.is_policy_enabled(flag)) {
            (Some(false), _) | (None, None) => {}
            (_, Some(false) | None) => return true,
            (_, Some(true)) => {
                for prerequisite in current.prerequisites(flag) {
                    if seen.insert(prerequisite) {
                        waiting.push(prerequisite);
                    }
                }
            }
        }
        next = waiting.pop();
    }
    false
}

/// What the stale pins of one client share.
#[derive(Debug, Default)]
pub(crate) struct StalePins {
    has_warned: AtomicBool,
    strings: OnceLock<Box<KeptString>>,
}

#[derive(Debug)]
struct KeptString {
    text: Box<str>,
    next: OnceLock<Box<KeptString>>,
}

impl StalePins {
    /// Returns the warning to one caller.
    pub(crate) fn take_warning(&self) -> Option<&'static str> {
        // Loads first, so that later reads write to no shared memory.
        if self.has_warned.load(Relaxed) || self.has_warned.swap(true, Relaxed) {
            return None;
        }
        Some(WARNING)
    }

    /// Returns a copy that lives as long as the client, for `Page::str`, whose result can outlive the current snapshot.
    /// Each distinct value is kept once.
    pub(crate) fn keep(&self, text: &str) -> &str {
        let mut link = &self.strings;
        loop {
            let kept = link.get_or_init(|| {
                Box::new(KeptString {
                    text: text.into(),
                    next: OnceLock::new(),
                })
            });
            if &*kept.text == text {
                return &kept.text;
            }
            link = &kept.next;
        }
    }
}
