//! When exposures are sent, where to, and what their answers mean (D8). Pure: no clock, no IO.
//!
//! What must hold (I10): an event has one id for ever, and is sent under it, through whichever node, until
//! an answer says what became of it: accepted, duplicate (it was accepted before) or rejected. One batch
//! is on its way at a time, in the order of the queue. A batch that may have arrived does not grow. Nodes
//! remember ids for days, or minutes when very many come: they are told for how long a batch has been tried, and
//! reject what they may have counted and forgotten since. Memory is bounded: one batch.
//!
//! ```text
//!  Resting ──full, old enough or asked for──► Sending ──outcomes──► Resting
//!                        ▲                       │
//!                        └─── Pausing ◄──────────┘ no answer, no majority, too much: the next endpoint
//! ```
//!
//! Before a batch whose outcomes have attributes, an empty one asks the node which of them it stores. No other is sent.
//!
//! Generated ids are 128 bits of the injected randomness and a number: no clock, no name of a host (D10).
//!
//! Left out: the queue (`exposures.rs`), connections (`sender.rs`).

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, UNIX_EPOCH};

use pennon_evaluator::Code;
use rand::RngExt;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Event, Queued, ids};

/// The most events of a batch; nodes take a thousand.
pub(super) const BATCH_LEN_MAX: usize = 1_000;
/// The most bytes of events in a batch that still grows; nodes take a megabyte in all.
const BATCH_SIZE_MAX: usize = 512 << 10;
/// How long the first event of a batch waits for company.
const GATHER_TIME: Duration = Duration::from_secs(1);
/// The longest time an upload may take.
const SEND_TIME_MAX: Duration = Duration::from_secs(10);
/// The pause after a failure is doubled with each further one, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long after it was first sent a batch is given up: nodes that are not told how long that was remember ids for days.
const HOLD_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Names one upload, so that the late answer to an earlier one is known for what it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadId(u64);

/// A batch to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    pub id: UploadId,
    pub endpoint: usize,
    /// For how long it has been tried, if it may have arrived before.
    pub tried: Option<Duration>,
    /// JSON, as nodes take it.
    pub body: String,
    /// `exposures`, or `events` if the batch has outcomes, units or attributes.
    pub collection: &'static str,
}

/// How an upload went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A node says what became of events.
    Outcomes(Vec<Outcome>),
    /// A node says which attributes of outcomes it stores.
    KeptAttributes(Vec<String>),
    /// There was no answer, or one that says "later". Unless it was `unsent` the events may have been stored.
    Later {
        retry_after: Option<Duration>,
        unsent: bool,
    },
    /// The request was refused for what is in it, which no batch of ours should be.
    Refused,
    /// The endpoint responded with 404 or 405.
    Unknown,
}

/// What became of one event.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Outcome {
    pub id: String,
    pub outcome: Fate,
    /// The [`Code`] of a rejection.
    pub code: Option<String>,
    pub detail: Option<String>,
}

/// What can become of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fate {
    Accepted,
    /// It was accepted before: as good as accepted.
    Duplicate,
    /// It is wrong for ever.
    Rejected,
    /// A word of a later release. The event is sent again.
    #[serde(other)]
    Other,
}

/// What became of the events taken from the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    pub sent: u64,
    pub rejected: u64,
    pub dropped: u64,
}

impl Settled {
    pub fn count(&self) -> u64 {
        self.sent + self.rejected + self.dropped
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Resting,
    /// A question is an empty batch, which asks for the attributes that the node stores.
    Sending {
        id: UploadId,
        since: Duration,
        is_question: bool,
    },
    Pausing {
        until: Duration,
    },
}

/// An event with its id.
#[derive(Debug)]
struct Numbered {
    id: String,
    json: String,
    is_outcome: bool,
    /// Whether it is an exposure with a unit or attributes.
    has_context: bool,
    /// The attributes of an outcome, which are not in `json` until a node has said which it stores.
    withheld: BTreeMap<String, String>,
}

impl Numbered {
    fn disclose(&mut self, names: &[String]) {
        let mut attributes = std::mem::take(&mut self.withheld);
        attributes.retain(|name, _| names.contains(name));
        if !attributes.is_empty() {
            // `Uploads::add` wrote an object with an id.
            self.json.pop();
            self.json += &format!(r#","attributes":{}}}"#, Value::from_iter(attributes));
        }
    }

    /// Removes the time of an exposure that a node rejected for it. True if the exposure should be sent again.
    fn amend(&mut self, rejection: Option<Code>) -> bool {
        // `exposures` would use the node's time for a clock that is ahead, but `events` does so only without `at`.
        if !self.has_context || rejection != Some(Code::FutureTime) {
            return false;
        }
        // `Uploads::add` wrote this object, so it parses.
        let mut fields: Map<String, Value> = serde_json::from_str(&self.json).unwrap_or_default();
        let had_time = fields.remove("at").is_some();
        self.json = Value::from(fields).to_string();
        had_time
    }
}

/// The batch of a client, and how sending it goes.
#[derive(Debug)]
pub struct Uploads {
    rng: StdRng,
    /// What the next generated ids begin with.
    prefix: u128,
    /// Events numbered so far.
    numbered: u64,
    uploads: u64,
    endpoints: usize,
    endpoint: usize,
    phase: Phase,
    batch: Vec<Numbered>,
    /// The bytes of the events in it.
    size: usize,
    /// When its first event came.
    began: Duration,
    /// When it was sent for the first time that it may have arrived. From then on it does not grow.
    tried: Option<Duration>,
    /// Whether somebody waits for everything to be sent.
    hurry: bool,
    failures: u32,
    /// Nodes in a row that knew nothing of exposures.
    unknown: usize,
    /// Whether no node knows of them.
    off: bool,
    settled: Settled,
}

impl Uploads {
    /// Begins without events. There is at least one endpoint.
    pub fn new(endpoints: usize, mut rng: StdRng) -> Uploads {
        Uploads {
            prefix: rng.random(), // I10
            numbered: 0,
            uploads: 0,
            endpoint: rng.random_range(0..endpoints.max(1)),
            endpoints,
            rng,
            phase: Phase::Resting,
            batch: Vec::new(),
            size: 0,
            began: Duration::ZERO,
            tried: None,
            hurry: false,
            failures: 0,
            unknown: 0,
            off: false,
            settled: Settled::default(),
        }
    }

    /// Sends to this endpoint from now on, until it fails.
    pub fn select(&mut self, endpoint: usize) {
        self.endpoint = endpoint;
    }

    /// Sets what the next generated ids begin with. Events that were added keep theirs.
    ///
    /// Call it with new randomness from the operating system before adding events. Processes that are restored from one
    /// memory image, as with Lambda's SnapStart, share every generator that was seeded earlier.
    pub fn renew_prefix(&mut self, random: u128) {
        self.prefix = random; // I10
    }

    /// What became of everything so far.
    pub fn settled(&self) -> Settled {
        self.settled
    }

    /// Whether no node takes exposures.
    pub fn are_off(&self) -> bool {
        self.off
    }

    /// Whether the next event of the queue may come.
    pub fn have_room(&self) -> bool {
        let grows = self.tried.is_none();
        self.off || grows && self.batch.len() < BATCH_LEN_MAX && self.size < BATCH_SIZE_MAX
    }

    /// Whether a batch is on its way.
    pub fn are_sending(&self) -> bool {
        matches!(self.phase, Phase::Sending { .. })
    }

    /// Whether there is nothing to be sent.
    pub fn are_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Takes an event from the queue. Only while there is room.
    pub fn add(&mut self, (event, time): &Queued, now: Duration) {
        #[derive(Serialize)]
        struct Sent<'a> {
            id: &'a str,
            #[serde(flatten)]
            event: &'a Event,
            #[serde(skip_serializing_if = "Option::is_none")]
            at: Option<String>,
        }
        if self.off {
            self.settled.dropped += 1;
            return;
        }
        // A clock that was never set, or that RFC 3339 cannot express, leaves the time to the node.
        let is_plausible = |since: Duration| (1 << 30..1 << 37).contains(&since.as_secs());
        let time = time.filter(|time| time.duration_since(UNIX_EPOCH).is_ok_and(is_plausible));
        let at = time.map(|time| humantime::format_rfc3339_millis(time).to_string());
        let mut withheld = BTreeMap::new();
        let mut own_id = None;
        let mut sent = Cow::Borrowed(event);
        if matches!(event, Event::Outcome(outcome) if !outcome.attributes.is_empty() || outcome.id.is_some())
            && let Event::Outcome(outcome) = sent.to_mut()
        {
            withheld = std::mem::take(&mut outcome.attributes);
            own_id = outcome.id.take();
        }
        self.numbered += 1;
        let id = match own_id {
            Some(id) => ids::encoded(&id),
            None => format!("{:032x}-{}", self.prefix, self.numbered),
        };
        // Texts, numbers and nothing else: it cannot fail.
        let json = serde_json::to_string(&Sent {
            id: &id,
            event: &sent,
            at,
        })
        .unwrap_or_default();
        if self.batch.is_empty() {
            self.began = now;
        }
        self.size += json.len();
        self.size += withheld
            .iter()
            .map(|(name, text)| name.len() + text.len())
            .sum::<usize>();
        self.batch.push(Numbered {
            id,
            json,
            is_outcome: matches!(event, Event::Outcome(_)),
            has_context: match event {
                Event::Exposure(one) => one.unit.is_some() || !one.attributes.is_empty(),
                Event::Outcome(_) => false,
            },
            withheld,
        });
    }

    /// A stream was opened: its node, or the cluster, may be another one than before.
    pub fn connected(&mut self) {
        (self.off, self.unknown) = (false, 0);
    }

    /// Has everything sent at once that is there.
    pub fn hurry(&mut self) {
        (self.hurry, self.failures) = (true, 0);
        if let Phase::Pausing { .. } = self.phase {
            self.phase = Phase::Resting;
        }
    }

    /// Returns when something is to be done, if nothing happens until then.
    pub fn wake_at(&self) -> Option<Duration> {
        match self.phase {
            Phase::Sending { since, .. } => Some(since.saturating_add(SEND_TIME_MAX)),
            Phase::Pausing { until } => Some(until),
            Phase::Resting if self.batch.is_empty() => None,
            Phase::Resting => Some(self.due_at()),
        }
    }

    fn due_at(&self) -> Duration {
        let waits = self.tried.is_none() && !self.hurry && self.have_room();
        match waits {
            true => self.began.saturating_add(GATHER_TIME),
            false => Duration::ZERO,
        }
    }

    /// Returns what to send now, if anything. The queue was looked at before.
    pub fn next(&mut self, now: Duration) -> Option<Upload> {
        match self.phase {
            Phase::Sending { id, since, .. } if now >= since.saturating_add(SEND_TIME_MAX) => {
                let no_answer = Answer::Later {
                    retry_after: None,
                    unsent: false,
                };
                self.landed(id, no_answer, now);
                return None;
            }
            Phase::Sending { .. } => return None,
            Phase::Pausing { until } if now < until => return None,
            Phase::Pausing { .. } | Phase::Resting => self.phase = Phase::Resting,
        }
        let tried = self.tried.map(|tried| now.saturating_sub(tried)); // I10
        if tried.is_some_and(|tried| tried > HOLD_TIME_MAX) {
            self.settled.dropped += self.batch.len() as u64;
            self.clear();
        }
        if self.batch.is_empty() {
            self.hurry = false;
            return None;
        }
        if now < self.due_at() {
            return None;
        }
        self.uploads += 1;
        let id = UploadId(self.uploads);
        let is_question = self.batch.iter().any(|one| !one.withheld.is_empty());
        self.phase = Phase::Sending {
            id,
            since: now,
            is_question,
        };
        let mut events = Vec::new();
        if !is_question {
            self.tried.get_or_insert(now);
            events.extend(self.batch.iter().map(|one| one.json.as_str()));
        }
        let needs_events = |one: &Numbered| one.is_outcome || one.has_context;
        Some(Upload {
            id,
            endpoint: self.endpoint,
            tried,
            collection: match self.batch.iter().any(needs_events) {
                true => "events",
                false => "exposures",
            },
            body: format!("{{\"events\":[{}]}}", events.join(",")),
        })
    }

    /// Takes the answer to an upload. That of one that was given up changes nothing.
    pub fn landed(&mut self, upload: UploadId, answer: Answer, now: Duration) {
        let (since, is_question) = match self.phase {
            Phase::Sending {
                id,
                since,
                is_question,
            } if id == upload => (since, is_question),
            _ => return,
        };
        self.phase = Phase::Resting;
        match answer {
            Answer::KeptAttributes(names) if is_question => self.disclose(&names),
            // The node has named none.
            Answer::Outcomes(_) if is_question => self.disclose(&[]),
            Answer::Outcomes(outcomes) if self.settle(&outcomes) => {
                (self.failures, self.unknown) = (0, 0);
            }
            Answer::Outcomes(_) | Answer::KeptAttributes(_) => self.pause(None, now),
            Answer::Later {
                retry_after,
                unsent,
            } => {
                // Nothing is known of attempts before this one.
                self.tried = self.tried.filter(|tried| !unsent || *tried < since);
                self.pause(retry_after, now);
            }
            Answer::Refused => {
                self.settled.rejected += self.batch.len() as u64;
                self.clear();
            }
            Answer::Unknown => {
                self.unknown += 1;
                self.endpoint = (self.endpoint + 1) % self.endpoints.max(1);
                if self.unknown >= self.endpoints {
                    self.off = true;
                    self.unknown = 0;
                    self.settled.dropped += self.batch.len() as u64;
                    self.clear();
                }
            }
        }
    }

    fn disclose(&mut self, names: &[String]) {
        for event in &mut self.batch {
            event.disclose(names);
        }
    }

    /// Takes out what has an outcome, or amends it; says whether that was anything.
    fn settle(&mut self, outcomes: &[Outcome]) -> bool {
        // One order's id can be in a batch for several metrics. Its results come in the order of its events.
        let mut by_id: BTreeMap<&str, VecDeque<&Outcome>> = BTreeMap::new();
        for outcome in outcomes {
            by_id.entry(&outcome.id).or_default().push_back(outcome);
        }
        let before = self.batch.len();
        let settled = &mut self.settled;
        let mut is_amended = false;
        self.batch.retain_mut(|event| {
            let results = by_id.get_mut(event.id.as_str());
            let Some(found) = results.and_then(VecDeque::pop_front) else {
                return true; // I10
            };
            let code = found.code.as_deref().and_then(Code::parse);
            match found.outcome {
                Fate::Accepted | Fate::Duplicate => settled.sent += 1,
                Fate::Rejected if event.amend(code) => {
                    is_amended = true;
                    return true;
                }
                Fate::Rejected => settled.rejected += 1,
                Fate::Other => return true, // I10
            }
            false
        });
        let moved = is_amended || self.batch.len() < before;
        if self.batch.is_empty() {
            self.clear();
        }
        moved
    }

    fn clear(&mut self) {
        self.batch = Vec::new();
        (self.size, self.tried) = (0, None);
    }

    /// Waits before the same events are sent again, to the next endpoint.
    fn pause(&mut self, retry_after: Option<Duration>, now: Duration) {
        let pause = PAUSE_MIN.saturating_mul(1 << self.failures.min(16));
        let asked = retry_after.unwrap_or_default();
        let pause = pause.max(asked).min(PAUSE_MAX);
        // Never shorter than what was asked for, and not all clients at once.
        let pause = pause.mul_f64(self.rng.random_range(1.0..1.5));
        self.failures = self.failures.saturating_add(1);
        self.endpoint = (self.endpoint + 1) % self.endpoints.max(1);
        let until = now.saturating_add(pause);
        self.phase = Phase::Pausing { until };
    }
}

#[cfg(test)]
#[path = "uploads_tests.rs"]
mod tests;
