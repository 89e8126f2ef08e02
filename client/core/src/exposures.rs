//! Exposures: who saw which variant of which flag (D8), from the evaluation to the queue.
//!
//! ```text
//!  evaluation ──due?──► lately.rs ──first time──► queue ──► uploads.rs ──batch──► sender.rs ──► any node
//!  (any thread)         (a table)                 (bounded)  (decides)            (the background task)
//! ```
//!
//! What must hold: an evaluation that asks for no exposure pays for one bit; one whose exposure was
//! recorded lately takes no lock and allocates nothing either; no evaluation ever waits, and only
//! the one that finds the queue filling wakes the uploader. Only the first of its kind copies names and subject key into the queue. What
//! finds the queue full is dropped and counted, and the next evaluation of the kind tries again.
//!
//! Outcomes share the queue, so that they never overtake the exposure that preceded them.

mod ids;
mod lately;
mod losses;
mod queue;
#[cfg(test)]
mod tests;
pub mod uploads;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use pennon_evaluator::{Attribute, Decision, HOST, Scalar, Snapshot, Subject, Version};
use serde::Serialize;
use tokio::sync::{Notify, mpsc, watch};

use self::lately::Lately;
pub use self::losses::LossLog;
use self::losses::{Loss, Losses};
pub use self::queue::{CAPACITY_DEFAULT, Queue, check_capacity};
use self::queue::{Producer, Slot};
use self::uploads::{Settled, Uploads};
use crate::platform::clock::Clock;
use crate::platform::process::Process;
use crate::testing::{Read, ReadLog};
use crate::usage::{Counts, shortened};

/// For how long the same exposure is not recorded again: subject, flag, variant, experiment, unit and the version
/// at which the flag, or what it uses, last changed. It is shorter where there are more than some
/// 20,000 exposures within that time.
pub const EXPOSURE_WINDOW: Duration = Duration::from_secs(600);

/// The longest subject key, in bytes, that is recorded.
const SUBJECT_KEY_LEN_MAX: usize = 1_024;

/// The longest attribute of an outcome that a node stores.
const ATTRIBUTE_LEN_MAX: usize = 1_024;

/// Which evaluations a client records as exposures. See
/// `ClientBuilder::exposures`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Exposures {
    /// Those that ask for it: an experiment decided the flag or a prerequisite, or the flag says `"track": true`.
    #[default]
    Automatic,
    /// Only what `Client::record_exposure` is told.
    Explicit,
    /// None.
    Off,
}

/// "This subject saw this variant of this flag at this version": what experiments are judged by.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ExposureEvent {
    /// The key of the flag.
    pub flag: String,
    /// The name of the variant.
    pub variant: String,
    /// The subject key. Of the subject's attributes, only `unit` and `attributes` leave the process.
    pub subject_key: String,
    /// The version of the state that it was decided on.
    pub version: Version,
    /// The experiment that decided, if one did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub experiment: Option<String>,
    /// The value that the experiment bucketed by, unless its `bucket_by` is the subject key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The attributes that the experiment declares as `breakdowns`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// What `Client::track` records.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct OutcomeEvent {
    /// The key of the metric.
    pub metric: String,
    /// The subject key.
    pub subject_key: String,
    /// The value, for a sum metric.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// What the event was about. Only those that a metric or an experiment names leave the process.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// The id as the application gave it, such as an order's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// The strings, numbers and booleans of a subject, for the clients whose host passes an outcome's attributes as one.
pub fn outcome_attributes(subject: &Subject) -> BTreeMap<String, String> {
    let texts = subject.attributes().filter_map(|(name, value)| {
        let text = match &value {
            Attribute::One(Scalar::String(text)) => text.clone(),
            Attribute::One(Scalar::Boolean(value)) => value.to_string(),
            // A whole number has all its digits, as the unit of an exposure does.
            Attribute::One(Scalar::Number(number)) => {
                subject.unit(name).unwrap_or_else(|| number.to_string())
            }
            Attribute::Many(_) => subject.unit(name)?,
        };
        Some((name.to_owned(), text))
    });
    texts.collect()
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Event {
    Exposure(ExposureEvent),
    Outcome(OutcomeEvent),
}

/// An event and its time of day.
pub type Queued = (Event, Option<SystemTime>);

/// What became of the exposures and outcomes of a client since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct ExposureCounters {
    /// Recorded: they were put on the queue.
    pub recorded: u64,
    /// Stored by the nodes, once each.
    pub sent: u64,
    /// Refused by a node for what is in them, or because they may have been counted already: they were sent first so
    /// long ago that the nodes have forgotten since.
    pub rejected: u64,
    /// Lost: the queue was full, the event was invalid, the client stopped first, or no node accepted them.
    pub dropped: u64,
}

/// What evaluations record: exposures, and their counts.
pub struct Recorder {
    counts: Counts,
    /// Only a test client has this.
    read_log: OnceLock<ReadLog>,
    mode: Exposures,
    /// Whether nodes take exposures, as far as is known.
    taken: AtomicBool,
    /// Has the attribute `$host`.
    host: OnceLock<Subject>,
    /// Made for the first exposure, because most clients have none.
    lately: OnceLock<Lately>,
    queue: Producer,
    clock: Arc<dyn Clock>,
    recorded: AtomicU64,
    /// Losses other than those of uploads.
    lost: Losses<AtomicU64>,
    /// Events that were still waiting when the client stopped.
    abandoned: AtomicU64,
    /// The losses that `take_lost` has returned.
    lost_taken: AtomicU64,
    /// What became of those on the queue.
    settled: watch::Sender<Settled>,
    flush: Notify,
    filling: Notify,
    /// Whether the uploader has room for events and was not woken yet.
    may_wake: AtomicBool,
    process: Process,
}

impl Recorder {
    /// As [`Recorder::with_capacity`], with the default capacity and no limit on the size of events.
    pub fn new(mode: Exposures, clock: Arc<dyn Clock>) -> (Recorder, mpsc::Receiver<Queued>) {
        let (mut recorder, queue) = Recorder::with_capacity(mode, clock, CAPACITY_DEFAULT);
        recorder.queue.text_max = u64::MAX;
        (recorder, queue.events)
    }

    /// Makes a recorder and the queue that it writes to. See [`check_capacity`].
    pub fn with_capacity(
        mode: Exposures,
        clock: Arc<dyn Clock>,
        capacity: usize,
    ) -> (Recorder, Queue) {
        let (queue, waiting) = queue::new(capacity);
        let recorder = Recorder {
            counts: Counts::default(),
            read_log: OnceLock::new(),
            mode,
            taken: AtomicBool::new(true),
            host: OnceLock::new(),
            lately: OnceLock::new(),
            clock,
            queue,
            recorded: AtomicU64::new(0),
            lost: Losses::default(),
            abandoned: AtomicU64::new(0),
            lost_taken: AtomicU64::new(0),
            settled: watch::Sender::new(Settled::default()),
            flush: Notify::new(),
            filling: Notify::new(),
            may_wake: AtomicBool::new(true),
            process: Process::default(),
        };
        (recorder, waiting)
    }

    /// The evaluation counts.
    #[inline]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Lists every read from now on, for a test client.
    pub fn log_reads(&self) {
        self.read_log.get_or_init(ReadLog::default);
    }

    /// The latest 10,000 reads of single flags since [`Recorder::log_reads`], oldest first.
    pub fn reads(&self) -> Vec<Read> {
        self.read_log().map_or_else(Vec::new, ReadLog::to_vec)
    }

    #[inline(always)]
    pub(crate) fn read_log(&self) -> Option<&ReadLog> {
        self.read_log.get()
    }

    /// Sets the value of `$host` for subjects without one. It is cut like the name that nodes are told.
    pub fn supply_host(&self, host: &str) {
        let with_host = || Subject::new("").with(HOST, shortened(host));
        self.host.get_or_init(with_host);
    }

    #[inline]
    pub(crate) fn supplied(&self) -> Option<&Subject> {
        self.host.get()
    }

    /// The subject with what is supplied, since an experiment may bucket or break down by that.
    fn completed<'a>(&self, subject: &'a Subject) -> Cow<'a, Subject> {
        match self.supplied().and_then(|one| one.attribute(HOST)) {
            Some(host) if subject.attribute(HOST).is_none() => {
                Cow::Owned(subject.clone().with(HOST, host.clone()))
            }
            _ => Cow::Borrowed(subject),
        }
    }

    /// Records what an evaluation asks for. `now` may be a quick reading.
    #[inline(never)]
    pub fn due(&self, on: &Snapshot, decision: Decision, subject: &Subject, now: Duration) {
        if self.mode != Exposures::Automatic {
            return;
        }
        self.record_prerequisites(on, decision, subject, now);
        if decision.exposure_due() {
            self.record_one(on, decision, subject, now);
        }
    }

    /// Records what a subject saw, even if the flag does not ask for it, and the experiments of its prerequisites.
    pub fn record(&self, on: &Snapshot, decision: Decision, subject: &Subject, now: Duration) {
        self.record_prerequisites(on, decision, subject, now);
        self.record_one(on, decision, subject, now);
    }

    fn record_prerequisites(
        &self,
        on: &Snapshot,
        decision: Decision,
        subject: &Subject,
        now: Duration,
    ) {
        let mut record = |prerequisite| self.record_one(on, prerequisite, subject, now);
        let clock = || self.clock.unix_ms();
        on.prerequisite_exposures_with(decision, subject, self.supplied(), &clock, &mut record);
    }

    /// Queues one exposure, if it was not recorded lately.
    fn record_one(&self, on: &Snapshot, decision: Decision, subject: &Subject, now: Duration) {
        let taken = self.taken.load(Ordering::Relaxed);
        if self.mode == Exposures::Off || !taken || subject.key().is_empty() {
            return;
        }
        let hash = on.exposure_hash(decision, subject);
        let lately = match self.lately.get() {
            Some(lately) => lately,
            // Made out here, so that nobody waits for longer than a pointer takes to be stored.
            None => {
                let made = Lately::new(EXPOSURE_WINDOW);
                self.lately.get_or_init(|| made)
            }
        };
        if lately.knows(hash, now) {
            return;
        }
        // Room first: what is dropped was not recorded, and the next evaluation tries again.
        let Some(slot) = self.reserve(subject.key().len() <= SUBJECT_KEY_LEN_MAX) else {
            return;
        };
        if lately.note(hash, now)
            && let Some(event) = event(on, decision, &self.completed(subject))
        {
            self.push(slot, Event::Exposure(event));
        }
    }

    /// Queues an outcome, or counts it as dropped.
    pub fn track(&self, metric: &str, subject: &Subject, value: Option<f64>) {
        self.track_with(metric, subject, value, BTreeMap::new());
    }

    /// The same with attributes.
    pub fn track_with(
        &self,
        metric: &str,
        subject: &Subject,
        value: Option<f64>,
        attributes: BTreeMap<String, String>,
    ) {
        self.track_once(metric, subject, "", value, attributes);
    }

    /// The same with an id, which nodes count once for each metric. If it is empty, the upload generates one.
    pub fn track_once(
        &self,
        metric: &str,
        subject: &Subject,
        id: &str,
        value: Option<f64>,
        mut attributes: BTreeMap<String, String>,
    ) {
        attributes.retain(|_, text| text.len() <= ATTRIBUTE_LEN_MAX);
        let is_valid = (1..=SUBJECT_KEY_LEN_MAX).contains(&subject.key().len())
            && metric.len() <= pennon_evaluator::KEY_LEN_MAX
            && value.is_none_or(f64::is_finite);
        let Some(slot) = self.reserve(is_valid) else {
            return;
        };
        let event = OutcomeEvent {
            metric: metric.to_owned(),
            subject_key: subject.key().to_owned(),
            value,
            attributes,
            id: (!id.is_empty()).then(|| id.to_owned()),
        };
        self.push(slot, Event::Outcome(event));
    }

    /// Finds room for an event, or counts it as lost.
    fn reserve(&self, is_valid: bool) -> Option<Slot<'_>> {
        let slot = match is_valid {
            true => self.queue.reserve(),
            false => Err(Loss::Invalid),
        };
        slot.inspect_err(|loss| self.lose(*loss, 1)).ok()
    }

    fn lose(&self, loss: Loss, count: u64) {
        self.lost[loss as usize].fetch_add(count, Ordering::Relaxed);
    }

    fn push(&self, slot: Slot<'_>, event: Event) {
        self.recorded.fetch_add(1, Ordering::Relaxed);
        slot.fill((event, self.clock.time_of_day()));
        // Waking writes to a file descriptor, which a forked child may have reused.
        if self.is_filling()
            && self.may_wake.swap(false, Ordering::Relaxed)
            && !self.process.has_forked()
        {
            self.filling.notify_one();
        }
    }

    /// Whether the queue should be read now rather than at the next timer.
    pub fn is_filling(&self) -> bool {
        self.queue.is_filling()
    }

    /// Waits until the queue is filling while uploads have room.
    pub async fn filling(&self) {
        self.filling.notified().await;
    }

    fn losses(&self) -> Losses {
        let settled = *self.settled.borrow();
        let mut losses = self.lost.each_ref().map(|n| n.load(Ordering::Relaxed));
        losses[Loss::Rejected as usize] = settled.rejected;
        losses[Loss::Undelivered as usize] = settled.dropped;
        losses
    }

    /// Returns how many events were dropped or rejected since the last call.
    pub fn take_lost(&self) -> u64 {
        let lost: u64 = self.losses().iter().sum();
        lost.saturating_sub(self.lost_taken.fetch_max(lost, Ordering::Relaxed))
    }

    /// Counts the events that are still waiting as dropped. Call it when uploads have stopped for good.
    pub fn abandon(&self) {
        let recorded = self.recorded.load(Ordering::Relaxed);
        let left = recorded.saturating_sub(self.settled());
        self.lose(Loss::Closed, left);
        self.abandoned.fetch_add(left, Ordering::Relaxed);
    }

    /// Returns what became of everything so far.
    pub fn counters(&self) -> ExposureCounters {
        let settled = *self.settled.borrow();
        let lost: u64 = self.lost.iter().map(|n| n.load(Ordering::Relaxed)).sum();
        ExposureCounters {
            recorded: self.recorded.load(Ordering::Relaxed),
            sent: settled.sent,
            rejected: settled.rejected,
            dropped: settled.dropped + lost,
        }
    }

    /// Has everything recorded so far sent now, and waits until it is settled.
    pub async fn flush(&self) {
        let recorded = self.recorded.load(Ordering::Relaxed);
        let mut settled = self.settled.subscribe();
        self.flush.notify_one();
        // The queue is first in, first out, and one batch is sent after the other.
        let _ = settled.wait_for(|all| all.count() >= recorded).await;
    }

    /// Waits until somebody calls `flush`.
    pub async fn flush_requested(&self) {
        self.flush.notified().await;
    }

    /// How many recorded events have left the queue for good.
    pub fn settled(&self) -> u64 {
        self.settled.borrow().count() + self.abandoned.load(Ordering::Relaxed)
    }

    /// Lets evaluations and the status know how uploads are going.
    pub fn follow(&self, uploads: &Uploads) {
        let settled = uploads.settled();
        self.taken.store(!uploads.are_off(), Ordering::Relaxed);
        self.may_wake.store(uploads.have_room(), Ordering::Relaxed);
        self.settled
            .send_if_modified(|before| std::mem::replace(before, settled) != settled);
    }
}

/// Copies what there is to say; none when there is no such variant.
fn event(on: &Snapshot, decision: Decision, subject: &Subject) -> Option<ExposureEvent> {
    let exposure = on.exposure(decision, subject)?;
    Some(ExposureEvent {
        flag: exposure.flag.to_owned(),
        variant: exposure.variant.to_owned(),
        subject_key: subject.key().to_owned(),
        version: on.version(),
        experiment: exposure.experiment.map(ToOwned::to_owned),
        unit: exposure.unit,
        attributes: exposure.attributes,
    })
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("mode", &self.mode)
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
