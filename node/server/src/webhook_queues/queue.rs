//! The delivery state of one webhook, as a pure state machine.
//!
//! Events are sent in order, and wait together through an outage. An event leaves that order once it is known to be the
//! problem: the receiver called it invalid, or accepted a later one. It is then retried on its own schedule.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The first and the longest pause during an outage.
const PAUSE_MIN_MS: u64 = 500;
const PAUSE_MAX_MS: u64 = 30 * SECOND_MS;
const RETRY_AFTER_MAX_MS: u64 = HOUR_MS;
/// The delays of a rejected event, from the Standard Webhooks specification.
const SCHEDULE_MS: [u64; 9] = [
    5 * SECOND_MS,
    5 * MINUTE_MS,
    30 * MINUTE_MS,
    2 * HOUR_MS,
    5 * HOUR_MS,
    10 * HOUR_MS,
    14 * HOUR_MS,
    20 * HOUR_MS,
    24 * HOUR_MS,
];
const DELAY_MAX_MS: u64 = 24 * HOUR_MS;
/// How long an event is retried during an outage.
const OUTAGE_MAX_MS: u64 = 72 * HOUR_MS;
/// The failures of the first event after which a later one is tried, to tell an outage from a bad event.
const PROBE_AFTER: u32 = 3;
/// The same while the receiver asks for fewer requests.
const THROTTLED_PROBE_EVERY: u32 = 10;
/// The bounds of the waiting events, and separately of the failed ones.
const EVENTS_MAX: usize = 1_000;
const BYTES_MAX: usize = 4 << 20;

/// Its JSON form is stored and sent to peers, so a new field needs a default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Queue {
    /// The events up to this version were taken from the history.
    pub(crate) cursor: u64,
    /// Oldest first.
    pub(crate) deliveries: Vec<Delivery>,
    pub(crate) is_disabled: bool,
    pub(crate) missed: Missed,
    /// The version of the webhook's settings.
    configured: u64,
    /// Why the history cannot be read.
    unreadable: Option<Failure>,
    /// The consecutive failures of queued events.
    streak: u32,
    /// No queued event is sent before this time.
    paused_until_ms: u64,
    /// Nothing is sent before this time.
    throttled_until_ms: u64,
    /// Whether the next attempt skips the first event. A new leader starts with the first one again.
    #[serde(skip)]
    is_probing: bool,
}

/// The events that can no longer be delivered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Missed {
    pub(crate) dropped: u64,
    pub(crate) history_gaps: u64,
    first_version: Option<u64>,
}

/// An event as one webhook receives it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) id: String,
    pub(crate) event: String,
    pub(crate) version: u64,
    pub(crate) body: Arc<str>,
    /// A hash of the filters and the format that it was made for.
    pub(crate) audience: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) message: Message,
    pub(crate) state: DeliveryState,
    pub(crate) attempts: u32,
    pub(crate) failure: Option<Failure>,
    /// Whether the receiver accepted another event after this one failed.
    is_overtaken: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DeliveryState {
    #[default]
    Queued,
    Rejected {
        /// The next entry of the schedule.
        step: usize,
        due_ms: u64,
    },
    Failed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) error: String,
}

/// Why a request was not accepted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SendError {
    /// `None` without a response.
    pub(crate) status: Option<u16>,
    pub(crate) retry_after_ms: Option<u64>,
    pub(crate) text: String,
}

/// What an admin asks for. Without an id, it applies to all events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum QueueCommand {
    Enable,
    Redeliver(Option<String>),
    Discard(Option<String>),
}

#[derive(Debug)]
pub(crate) enum QueueEvent {
    /// The webhook's settings have this version.
    Configured(u64),
    /// Some leader has delivered everything up to this version.
    Checkpoint(u64),
    /// The history up to a version has these further events.
    Read(u64, Vec<Message>),
    /// The history lacks changes from this version on.
    Gap(u64),
    Unreadable(String),
    Delivered(String),
    /// The edited webhook no longer wants this event.
    Unwanted(String),
    Refused {
        id: String,
        error: SendError,
        random: u64,
    },
    Command(QueueCommand),
}

/// What the caller reports.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    Failing(String),
    Disabled,
    GaveUp(String),
    Dropped(String),
    Gap(u64),
    /// A command affected this many events.
    Affected(u64),
}

/// What status responses and metrics show.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct QueueHealth {
    pub(crate) error: Option<String>,
    pub(crate) failing_seconds: Option<u64>,
    pub(crate) is_disabled: bool,
    pub(crate) waiting: u64,
    pub(crate) failed: u64,
    pub(crate) missed: Missed,
}

impl SendError {
    /// Whether the receiver blames the event. Any other status may be an outage.
    fn is_about_event(&self) -> bool {
        matches!(self.status, Some(400 | 409 | 413 | 415 | 422))
    }

    fn is_throttling(&self) -> bool {
        !self.is_about_event() && (self.status == Some(429) || self.retry_after_ms.is_some())
    }
}

impl Failure {
    /// Returns whether the error differs from the last one.
    fn record(slot: &mut Option<Self>, error: &str, now_ms: u64) -> bool {
        let earlier = slot.take();
        *slot = Some(Self {
            first_ms: earlier.as_ref().map_or(now_ms, |one| one.first_ms),
            last_ms: now_ms,
            error: error.into(),
        });
        earlier.is_none_or(|one| one.error != error)
    }
}

impl Missed {
    fn note(&mut self, version: u64) {
        self.first_version = Some(self.first_version.unwrap_or(version).min(version));
    }
}

impl Delivery {
    fn new(message: Message) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }

    fn is_failed(&self) -> bool {
        self.state == DeliveryState::Failed
    }

    fn is_queued(&self) -> bool {
        self.state == DeliveryState::Queued
    }

    fn give_up(&mut self) -> Effect {
        self.state = DeliveryState::Failed;
        Effect::GaveUp(self.message.id.clone())
    }
}

/// Shortens a delay by up to a fifth.
fn jittered(delay_ms: u64, random: u64) -> u64 {
    delay_ms - random % (delay_ms / 5 + 1)
}

/// A time that is further away than any delay was set by a clock that ran ahead.
fn has_come(time_ms: u64, delay_max_ms: u64, now_ms: u64) -> bool {
    time_ms <= now_ms || time_ms > now_ms + delay_max_ms + MINUTE_MS
}

impl Queue {
    pub(crate) fn on_event(&mut self, event: QueueEvent, now_ms: u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            QueueEvent::Configured(version) if version <= self.configured => {}
            QueueEvent::Configured(version) => {
                self.configured = version;
                self.retry_now();
            }
            QueueEvent::Checkpoint(version) => {
                self.cursor = self.cursor.max(version);
                self.deliveries.retain(|one| one.message.version > version);
            }
            QueueEvent::Read(version, messages) => {
                self.unreadable = None;
                let new = messages.into_iter().filter(|one| one.version > self.cursor);
                self.deliveries.extend(new.map(Delivery::new));
                self.cursor = self.cursor.max(version);
            }
            QueueEvent::Gap(version) => {
                self.missed.history_gaps += 1;
                self.missed.note(version);
                effects.push(Effect::Gap(version));
            }
            QueueEvent::Unreadable(error) => {
                if Failure::record(&mut self.unreadable, &error, now_ms) {
                    effects.push(Effect::Failing(error));
                }
            }
            QueueEvent::Delivered(id) => self.on_delivered(&id, now_ms),
            QueueEvent::Unwanted(id) => self.deliveries.retain(|one| one.message.id != id),
            QueueEvent::Refused { id, error, random } => {
                effects = self.on_refused(&id, &error, random, now_ms);
            }
            QueueEvent::Command(command) => {
                effects.push(Effect::Affected(self.on_command(&command)));
            }
        }
        self.enforce_bounds(&mut effects);
        effects
    }

    /// The event to send now.
    pub(crate) fn next(&self, now_ms: u64) -> Option<&Message> {
        if self.is_disabled || !has_come(self.throttled_until_ms, RETRY_AFTER_MAX_MS, now_ms) {
            return None;
        }
        let mut queued = self.deliveries.iter().filter(|one| one.is_queued());
        let first = queued.next();
        if self.is_probing
            && let Some(probe) = queued.min_by_key(|one| one.attempts)
        {
            return Some(&probe.message);
        }
        let is_due = |one: &&Delivery| match one.state {
            DeliveryState::Rejected { due_ms, .. } => has_come(due_ms, DELAY_MAX_MS, now_ms),
            _ => false,
        };
        first
            .filter(|_| has_come(self.paused_until_ms, PAUSE_MAX_MS, now_ms))
            .or_else(|| self.deliveries.iter().find(is_due))
            .map(|one| &one.message)
    }

    /// Without room, further events wait in the history.
    pub(crate) fn has_room(&self) -> bool {
        let (events, bytes) = self.size(|one| !one.is_failed());
        events < EVENTS_MAX && bytes < BYTES_MAX
    }

    /// Everything up to this version was delivered or discarded.
    pub(crate) fn delivered_version(&self) -> u64 {
        let kept = self.deliveries.first().map(|one| one.message.version);
        let undelivered = kept.into_iter().chain(self.missed.first_version);
        undelivered.fold(self.cursor, |until, version| {
            until.min(version.saturating_sub(1))
        })
    }

    pub(crate) fn health(&self, now_ms: u64) -> QueueHealth {
        let waiting = self.deliveries.iter().filter(|one| !one.is_failed());
        let failures = waiting.clone().filter_map(|one| one.failure.as_ref());
        let failures = failures.chain(&self.unreadable);
        let since_ms = failures.clone().map(|one| one.first_ms).min();
        QueueHealth {
            error: failures
                .max_by_key(|one| one.last_ms)
                .map(|one| one.error.clone()),
            failing_seconds: since_ms.map(|ms| now_ms.saturating_sub(ms) / SECOND_MS),
            is_disabled: self.is_disabled,
            waiting: waiting.count() as u64,
            failed: self.size(Delivery::is_failed).0 as u64,
            missed: self.missed.clone(),
        }
    }

    /// The number and the bytes of some events.
    fn size(&self, counts: impl Fn(&Delivery) -> bool) -> (usize, usize) {
        let counted = self.deliveries.iter().filter(|one| counts(one));
        counted.fold((0, 0), |(events, bytes), one| {
            (events + 1, bytes + one.message.body.len())
        })
    }

    fn position(&self, id: &str) -> Option<usize> {
        self.deliveries.iter().position(|one| one.message.id == id)
    }

    fn end_pause(&mut self) {
        self.streak = 0;
        self.paused_until_ms = 0;
        self.is_probing = false;
    }

    fn retry_now(&mut self) {
        self.end_pause();
        self.throttled_until_ms = 0;
        for one in &mut self.deliveries {
            if let DeliveryState::Rejected { due_ms, .. } = &mut one.state {
                *due_ms = 0;
            }
        }
    }

    fn on_delivered(&mut self, id: &str, now_ms: u64) {
        let Some(at) = self.position(id) else { return };
        let was_queued = self.deliveries.remove(at).is_queued();
        if was_queued {
            self.end_pause();
        }
        for (n, one) in self.deliveries.iter_mut().enumerate() {
            one.is_overtaken |= one.failure.is_some();
            if was_queued && n < at && one.is_queued() && one.failure.is_some() {
                let due_ms = now_ms + SCHEDULE_MS[0];
                one.state = DeliveryState::Rejected { step: 1, due_ms };
            }
        }
    }

    fn on_refused(&mut self, id: &str, error: &SendError, random: u64, now_ms: u64) -> Vec<Effect> {
        let Some(at) = self.position(id) else {
            return Vec::new();
        };
        let is_first = self.deliveries.iter().position(Delivery::is_queued) == Some(at);
        let asked_ms = error.retry_after_ms.unwrap_or(0).min(RETRY_AFTER_MAX_MS);
        let mut effects = Vec::new();
        self.is_probing = false;

        let delivery = &mut self.deliveries[at];
        delivery.attempts = delivery.attempts.saturating_add(1);
        let is_new = Failure::record(&mut delivery.failure, &error.text, now_ms);
        if error.status == Some(410) {
            self.is_disabled = true;
            return vec![Effect::Disabled];
        }
        if is_new && (is_first || !delivery.is_queued()) {
            effects.push(Effect::Failing(error.text.clone()));
        }

        let step = match delivery.state {
            DeliveryState::Rejected { step, .. } => Some(step),
            _ => error.is_about_event().then_some(0),
        };
        if let Some(step) = step {
            match SCHEDULE_MS.get(step) {
                Some(delay_ms) => {
                    delivery.state = DeliveryState::Rejected {
                        step: step + 1,
                        due_ms: now_ms + jittered(*delay_ms, random).max(asked_ms),
                    }
                }
                None => effects.push(delivery.give_up()),
            }
        } else {
            // The attempts count too, so that a jump of the clock gives nothing up.
            let first_ms = delivery.failure.as_ref().map_or(now_ms, |one| one.first_ms);
            if now_ms.saturating_sub(first_ms) >= OUTAGE_MAX_MS
                && delivery.attempts as usize > SCHEDULE_MS.len()
            {
                effects.push(delivery.give_up());
            }
            if is_first {
                self.pause(error, random, now_ms);
            }
        }
        if error.is_throttling() {
            let pause_ms = self.paused_until_ms.saturating_sub(now_ms);
            self.throttled_until_ms = now_ms + asked_ms.max(pause_ms).max(PAUSE_MIN_MS);
        }
        effects
    }

    /// Backs off after the first event has failed. A probe follows at once, so that the end of an outage rarely falls
    /// between the two and changes the order.
    fn pause(&mut self, error: &SendError, random: u64, now_ms: u64) {
        let pause_ms = (PAUSE_MIN_MS << self.streak.min(16)).min(PAUSE_MAX_MS);
        self.paused_until_ms = now_ms + jittered(pause_ms, random);
        self.streak = self.streak.saturating_add(1);
        let is_time = match error.is_throttling() {
            true => self.streak.is_multiple_of(THROTTLED_PROBE_EVERY),
            false => self.streak >= PROBE_AFTER,
        };
        self.is_probing = is_time && self.size(Delivery::is_queued).0 > 1;
    }

    /// Returns the number of affected events.
    pub(crate) fn on_command(&mut self, command: &QueueCommand) -> u64 {
        let before = self.deliveries.len();
        let affected = match command {
            QueueCommand::Enable => {
                self.is_disabled = false;
                self.retry_now();
                self.size(|one| !one.is_failed()).0
            }
            QueueCommand::Redeliver(id) => {
                let mut affected = 0;
                for one in &mut self.deliveries {
                    if id.as_ref().is_none_or(|id| *id == one.message.id) {
                        *one = Delivery::new(one.message.clone());
                        affected += 1;
                    }
                }
                if affected > 0 {
                    self.end_pause();
                    self.throttled_until_ms = 0;
                }
                affected
            }
            QueueCommand::Discard(Some(id)) => {
                self.deliveries.retain(|one| one.message.id != *id);
                before - self.deliveries.len()
            }
            QueueCommand::Discard(None) => {
                self.missed = Missed::default();
                self.deliveries.retain(|one| !one.is_failed());
                before - self.deliveries.len()
            }
        };
        affected as u64
    }

    fn enforce_bounds(&mut self, effects: &mut Vec<Effect>) {
        // Rejected events make room for new ones, unless the receiver has accepted nothing since, which is an outage.
        while !self.has_room() && !self.deliveries.iter().any(Delivery::is_queued) {
            let mut rejected = self.deliveries.iter_mut().filter(|one| !one.is_failed());
            let Some(oldest) = rejected.find(|one| one.is_overtaken) else {
                break;
            };
            effects.push(oldest.give_up());
        }
        while let (events, bytes) = self.size(Delivery::is_failed)
            && (events > EVENTS_MAX || bytes > BYTES_MAX)
            && let Some(oldest) = self.deliveries.iter().position(Delivery::is_failed)
        {
            let message = self.deliveries.remove(oldest).message;
            self.missed.dropped += 1;
            self.missed.note(message.version);
            effects.push(Effect::Dropped(message.id));
        }
    }
}

#[cfg(test)]
mod tests;
