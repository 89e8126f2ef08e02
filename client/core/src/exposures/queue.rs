//! The bounded queue between evaluations and uploads. It allocates memory only for the events in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc::{self, error::TrySendError};

use super::losses::Loss;
use super::uploads::BATCH_LEN_MAX;
use super::{Event, Queued};
use crate::error::Error;

/// How many events can wait. It holds an exposure and an outcome for 100,000 subjects even if nothing is
/// uploaded meanwhile, as in a synchronous loop in Node.js.
pub const CAPACITY_DEFAULT: usize = 250_000;
const CAPACITY_MAX: usize = 10_000_000;
/// The limit on the text of all events, in bytes: per unit of capacity, and at least.
const TEXT_PER_EVENT: u64 = 128;
const TEXT_MIN: u64 = 1 << 20;

/// Validates the option `exposure_capacity`.
pub fn check_capacity(capacity: usize) -> Result<(), Error> {
    if !(1..=CAPACITY_MAX).contains(&capacity) {
        let why = format!("the exposure capacity must be 1 to {CAPACITY_MAX}, not {capacity}");
        return Err(Error::settings(why));
    }
    Ok(())
}

pub(super) fn new(capacity: usize) -> (Producer, Queue) {
    let capacity = capacity.clamp(1, CAPACITY_MAX);
    let (sender, receiver) = mpsc::channel(capacity);
    let text = Arc::new(AtomicU64::new(0));
    let producer = Producer {
        events: sender,
        text: Arc::clone(&text),
        text_max: (capacity as u64 * TEXT_PER_EVENT).max(TEXT_MIN),
    };
    let queue = Queue {
        events: receiver,
        text,
    };
    (producer, queue)
}

/// The end that evaluations write to.
pub(super) struct Producer {
    events: mpsc::Sender<Queued>,
    text: Arc<AtomicU64>,
    pub(super) text_max: u64,
}

/// Room for one event.
pub(super) struct Slot<'a> {
    permit: mpsc::Permit<'a, Queued>,
    text: &'a AtomicU64,
}

impl Producer {
    pub(super) fn reserve(&self) -> Result<Slot<'_>, Loss> {
        let text = &*self.text;
        match self.events.try_reserve() {
            Ok(permit) if text.load(Ordering::Relaxed) < self.text_max => Ok(Slot { permit, text }),
            Ok(_) | Err(TrySendError::Full(())) => Err(Loss::Full),
            Err(TrySendError::Closed(())) => Err(Loss::Closed),
        }
    }

    /// Whether a whole batch is waiting, or half of what fits.
    pub(super) fn is_filling(&self) -> bool {
        let capacity = self.events.max_capacity();
        let len = capacity - self.events.capacity();
        len >= BATCH_LEN_MAX.min(capacity.div_ceil(2))
            || self.text.load(Ordering::Relaxed) >= self.text_max / 2
    }
}

impl Slot<'_> {
    pub(super) fn fill(self, queued: Queued) {
        self.text.fetch_add(text_len(&queued.0), Ordering::Relaxed);
        self.permit.send(queued);
    }
}

/// The end that uploads read from.
#[derive(Debug)]
pub struct Queue {
    pub(super) events: mpsc::Receiver<Queued>,
    text: Arc<AtomicU64>,
}

impl Queue {
    /// Takes the oldest event.
    pub fn try_recv(&mut self) -> Option<Queued> {
        let queued = self.events.try_recv().ok()?;
        self.text.fetch_sub(text_len(&queued.0), Ordering::Relaxed);
        Some(queued)
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }
}

fn text_len(event: &Event) -> u64 {
    let len: usize = match event {
        Event::Outcome(outcome) => {
            let attributes = outcome
                .attributes
                .iter()
                .flat_map(|(name, text)| [name, text]);
            let texts = [&outcome.metric, &outcome.subject_key]
                .into_iter()
                .chain(&outcome.id)
                .chain(attributes);
            texts.map(String::len).sum()
        }
        Event::Exposure(exposure) => {
            let names = [&exposure.flag, &exposure.variant, &exposure.subject_key];
            let attributes = &exposure.attributes;
            let texts = names
                .into_iter()
                .chain(&exposure.experiment)
                .chain(&exposure.unit)
                .chain(attributes.keys())
                .chain(attributes.values());
            texts.map(String::len).sum()
        }
    };
    len as u64
}
