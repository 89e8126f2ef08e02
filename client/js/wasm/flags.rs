//! What evaluations read: the current snapshot and pinned ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_client_core::evaluation::{Page, StalePolicy, Terms};
use pennon_client_core::exposures::{Exposures, Queued, Recorder};
use pennon_client_core::platform::clock::Clock;
use pennon_client_core::snapshot::held::Held;
use pennon_evaluator::{Freshness, Subject};
use serde_json::json;
use tokio::sync::mpsc::Receiver;

use crate::clock::{HostClock, to_ms};

pub(crate) struct Flags {
    pub(crate) held: Option<Arc<Held>>,
    pub(crate) pins: BTreeMap<u32, Arc<Held>>,
    policy: StalePolicy,
    pub(crate) recorder: Recorder,
    pub(crate) queue: Receiver<Queued>,
}

impl Flags {
    pub(crate) fn new(policy: StalePolicy, exposures: Exposures) -> Flags {
        let (recorder, queue) = Recorder::new(exposures, Arc::new(HostClock));
        Flags {
            held: None,
            pins: BTreeMap::new(),
            policy,
            recorder,
            queue,
        }
    }

    #[inline(always)]
    pub(crate) fn page(&self, pin: u32) -> Page<'_> {
        let held = match pin {
            0 => self.held.as_ref(),
            _ => self.pins.get(&pin),
        };
        let terms = Terms {
            clock: &HostClock,
            policy: self.policy,
            exposures: &self.recorder,
        };
        Page::new(held.map(Arc::as_ref), terms)
    }

    /// The JSON of `Details` in `src/types.ts`.
    pub(crate) fn details(&self, pin: u32, flag: &str, subject: &Subject, record: bool) -> String {
        let found = self.page(pin).evaluate(flag, subject);
        if let Some((snapshot, decision)) = found.seen().filter(|_| record) {
            let now = HostClock.now();
            self.recorder.record(snapshot, decision, subject, now);
        }
        let mut details = json!({
            "variant": found.variant(),
            "reason": found.reason().as_str(),
            "enabled": found.enabled(),
            "ruleId": found.rule_id(),
            "experiment": found.experiment(),
            "detail": found.detail().map(|detail| detail.as_str()),
            "bucket": found.bucket(),
            "exposureDue": found.exposure_due(),
            "configVersion": found.config_version(),
            "version": found.snapshot_version(),
            "fresh": found.freshness() == Freshness::Fresh,
            "ageMs": found.age().map(to_ms),
        });
        if let Some(fields) = details.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
            fields.extend(found.value().map(|value| ("value".into(), value.to_json())));
        }
        details.to_string()
    }
}
