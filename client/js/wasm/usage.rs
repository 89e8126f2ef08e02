//! Decides which evaluated flags to report, and when.

use std::collections::BTreeSet;
use std::time::Duration;

use pennon_client_core::usage::UsedFlags;

/// How long a client that runs on demand does not report a flag again.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) flags: UsedFlags,
    /// What `take_new` has returned, and until when it is remembered.
    reported: BTreeSet<String>,
    reported_until: Duration,
}

impl Usage {
    /// Takes the flags that were not reported lately. An edge client cannot hold any back, because it may never run again.
    pub(crate) fn take_new(&mut self, now: Duration) -> Vec<String> {
        if now >= self.reported_until {
            self.reported.clear();
            self.reported_until = now + REPEAT_AFTER;
        }
        let mut used = self.flags.take(Duration::MAX);
        used.retain(|flag| self.reported.insert(flag.clone()));
        used
    }

    /// Keeps the flags of a failed report for the next one.
    pub(crate) fn put_back(&mut self, used: Vec<String>) {
        for flag in &used {
            self.reported.remove(flag);
        }
        self.flags.put_back(used);
    }
}
