//! What evaluations read: the current snapshot and pinned ones.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use pennon_client_core::evaluation::{Evaluation, Getter, Page, StalePolicy, Terms};
use pennon_client_core::exposures::{Exposures, LossLog, Queue, Queued, Recorder};
use pennon_client_core::platform::clock::Clock;
use pennon_client_core::snapshot::held::ClientSnapshot;
use pennon_evaluator::{Freshness, Subject};
use serde_json::{Value, json};

use crate::clock::{HostClock, to_ms};

thread_local! {
    /// The warnings of the last evaluation, until JavaScript fetches them.
    pub(crate) static WARNINGS: RefCell<VecDeque<String>> = const { RefCell::new(VecDeque::new()) };
}

pub(crate) struct Flags {
    pub(crate) held: Option<Arc<ClientSnapshot>>,
    pub(crate) pins: BTreeMap<u32, Arc<ClientSnapshot>>,
    policy: StalePolicy,
    pub(crate) recorder: Recorder,
    /// None once the client is closed.
    queue: Option<Queue>,
    losses: LossLog,
}

impl Flags {
    pub(crate) fn new(policy: StalePolicy, exposures: Exposures, capacity: usize) -> Flags {
        let (recorder, queue) = Recorder::with_capacity(exposures, Arc::new(HostClock), capacity);
        recorder
            .counts()
            .warn_with(|warning| WARNINGS.with_borrow_mut(|all| all.push_back(warning.to_owned())));
        Flags {
            held: None,
            pins: BTreeMap::new(),
            policy,
            recorder,
            queue: Some(queue),
            losses: LossLog::default(),
        }
    }

    pub(crate) fn next_event(&mut self) -> Option<Queued> {
        self.queue.as_mut()?.try_recv()
    }

    /// Counts the waiting events as lost, and all later ones.
    pub(crate) fn abandon(&mut self) {
        self.recorder.abandon();
        self.queue = None;
    }

    /// `Duration::MAX` ignores the rate limit.
    pub(crate) fn loss_warning(&mut self, now: Duration) -> Option<String> {
        self.losses.warning(&self.recorder, now)
    }

    #[inline(always)]
    pub(crate) fn page(&self, pin: u32) -> Page<'_> {
        let terms = Terms {
            clock: &HostClock,
            policy: self.policy,
            exposures: &self.recorder,
        };
        if pin == 0 {
            return Page::new(self.held.as_deref(), terms);
        }
        let pinned = self.pins.get(&pin).map(Arc::as_ref);
        Page::new(pinned, terms).pinned(&self.held)
    }

    pub(crate) fn details(
        &self,
        pin: u32,
        flag: &str,
        subject: &Subject,
        getter: Getter,
        record: bool,
    ) -> String {
        let (found, _) = self
            .page(pin)
            .with_default(getter.boolean_default())
            .evaluate_as(flag, subject, |value| getter.accept(value).map(drop));
        if let Some((snapshot, decision)) = found.seen().filter(|_| record) {
            let now = HostClock.now();
            self.recorder.record(snapshot, decision, subject, now);
        }
        describe(&found).to_string()
    }

    /// The JSON of a list of flag keys with their details.
    pub(crate) fn all(&self, pin: u32, subject: &Subject) -> String {
        let found = self.page(pin).all_flags(subject);
        let pairs = found.map(|(flag, found)| json!([flag, describe(&found)]));
        pairs.collect::<Value>().to_string()
    }
}

/// `RawDetails` in `src/core.ts`.
fn describe(found: &Evaluation) -> Value {
    let mut details = json!({
        "json": found.value().map(|value| value.as_json()),
        "variant": found.variant(),
        "reason": found.reason().as_str(),
        "enabled": found.enabled(),
        "ruleId": found.rule_id(),
        "experiment": found.experiment(),
        "detail": found.detail().map(|detail| detail.as_str()),
        "bucket": found.bucket(),
        "exposureDue": found.exposure_due(),
        "configVersion": found.config_version(),
        "metadata": found.metadata(),
        "version": found.snapshot_version(),
        "fresh": found.freshness() == Freshness::Fresh,
        "ageMs": found.age().map(to_ms),
    });
    if let Some(fields) = details.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    details
}
