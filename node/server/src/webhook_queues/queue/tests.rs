use super::*;

const START_MS: u64 = 1_800_000_000_000;

/// Runs a queue against a receiver on a simulated clock. Version `n` has the event `n`.
#[derive(Default)]
struct Run {
    queue: Queue,
    elapsed_ms: u64,
    latest: u64,
    /// The time and the version of each request.
    requests: Vec<(u64, u64)>,
    delivered: Vec<u64>,
    effects: Vec<Effect>,
}

fn status(code: u16) -> Option<SendError> {
    Some(SendError {
        status: Some(code).filter(|code| *code > 0),
        retry_after_ms: None,
        text: format!("status {code}"),
    })
}

fn retry_after(code: u16, ms: u64) -> Option<SendError> {
    status(code).map(|error| SendError {
        retry_after_ms: Some(ms),
        ..error
    })
}

fn message(version: u64) -> Message {
    Message {
        id: version.to_string(),
        version,
        ..Message::default()
    }
}

impl Run {
    fn of(latest: u64) -> Self {
        Self {
            latest,
            ..Self::default()
        }
    }

    fn apply(&mut self, event: QueueEvent) {
        let effects = self.queue.on_event(event, START_MS + self.elapsed_ms);
        self.effects.extend(effects);
    }

    fn command(&mut self, command: QueueCommand) {
        self.apply(QueueEvent::Command(command));
    }

    fn health(&self) -> QueueHealth {
        self.queue.health(START_MS + self.elapsed_ms)
    }

    fn during(&mut self, ms: u64, receiver: impl Fn(u64) -> Option<SendError>) {
        let end_ms = self.elapsed_ms + ms;
        while self.elapsed_ms < end_ms {
            while self.queue.cursor < self.latest && self.queue.has_room() {
                let version = self.queue.cursor + 1;
                self.apply(QueueEvent::Read(version, vec![message(version)]));
            }
            let Some(next) = self.queue.next(START_MS + self.elapsed_ms).cloned() else {
                self.elapsed_ms += (ms / 2_000).max(100);
                continue;
            };
            self.requests.push((self.elapsed_ms, next.version));
            let (id, random) = (next.id, self.requests.len() as u64 * 7_919_003);
            match receiver(next.version) {
                Some(error) => self.apply(QueueEvent::Refused { id, error, random }),
                None => {
                    self.delivered.push(next.version);
                    self.apply(QueueEvent::Delivered(id));
                }
            }
        }
    }

    fn delays(&self) -> Vec<u64> {
        let pairs = self.requests.windows(2);
        pairs.map(|pair| pair[1].0 - pair[0].0).collect()
    }
}

#[test]
fn a_bad_event_does_not_block_later_ones_whatever_its_status() {
    for code in [0, 302, 400, 403, 404, 413, 422, 500, 503] {
        let mut run = Run::of(5);
        run.during(10 * SECOND_MS, |n| status(code).filter(|_| n <= 2));
        assert_eq!(run.delivered, [3, 4, 5], "{code}");
        assert_eq!(run.health().waiting, 2);
        assert_eq!(run.queue.delivered_version(), 0);
    }
}

#[test]
fn a_bad_event_with_retry_after_does_not_block_later_ones() {
    let mut run = Run::of(3);
    run.during(5 * MINUTE_MS, |n| retry_after(503, 1).filter(|_| n == 1));
    assert_eq!(run.delivered, [2, 3]);
}

#[test]
fn an_event_that_arrives_later_passes_a_bad_one() {
    let mut run = Run::of(1);
    let receiver = |n| status(500).filter(|_| n == 1);
    run.during(HOUR_MS, receiver);
    run.latest = 2;
    run.during(PAUSE_MAX_MS + SECOND_MS, receiver);
    assert_eq!(run.delivered, [2]);
}

#[test]
fn an_outage_of_hours_loses_nothing_and_keeps_the_order() {
    for code in [0, 404, 500, 502] {
        let mut run = Run::of(1_200);
        run.during(6 * HOUR_MS, |_| status(code));
        assert!(run.requests.len() < 2 * 6 * 150, "{}", run.requests.len());
        assert_eq!(run.health().waiting, 1_000);
        assert_eq!(run.health().failing_seconds, Some(6 * 3_600));
        run.during(PAUSE_MAX_MS + SECOND_MS, |_| None);
        assert_eq!(run.delivered, Vec::from_iter(1..=1_200), "{code}");
        assert_eq!(run.health(), QueueHealth::default());
        assert_eq!(run.queue.delivered_version(), 1_200);
    }
}

#[test]
fn an_outage_that_rejects_everything_loses_nothing() {
    let mut run = Run::of(2_100);
    run.during(HOUR_MS, |_| status(400));
    run.during(3 * HOUR_MS, |_| None);
    let health = run.health();
    assert_eq!(health.missed, Missed::default());
    assert_eq!((run.delivered.len(), health.failed), (2_100, 0));
}

#[test]
fn a_rejected_event_follows_the_schedule_and_is_then_kept() {
    let mut run = Run::of(1);
    run.during(100 * HOUR_MS, |_| status(400));
    assert_eq!(run.requests.len(), 10);
    let tick_ms = 100 * HOUR_MS / 2_000;
    for (delay, planned) in run.delays().into_iter().zip(SCHEDULE_MS) {
        assert!((planned * 4 / 5..=planned + tick_ms).contains(&delay));
    }
    assert_eq!(run.effects.last(), Some(&Effect::GaveUp("1".into())));
    assert_eq!((run.health().failed, run.health().error), (1, None));

    run.command(QueueCommand::Redeliver(None));
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.delivered, [1]);
    assert_eq!(run.queue.delivered_version(), 1);
}

#[test]
fn an_outage_of_days_gives_up_and_keeps_the_events() {
    let mut run = Run::of(2);
    run.during(71 * HOUR_MS, |_| status(0));
    assert_eq!(run.health().failed, 0);
    run.during(2 * HOUR_MS, |_| status(0));
    assert_eq!((run.health().waiting, run.health().failed), (0, 2));
}

#[test]
fn delays_have_jitter() {
    assert_eq!(
        [0, 77, 200, 201].map(|random| jittered(1_000, random)),
        [1_000, 923, 800, 1_000]
    );
}

#[test]
fn retry_after_pauses_every_event_for_at_most_an_hour() {
    for (asked, waited) in [(30 * SECOND_MS, 30 * SECOND_MS), (u64::MAX, HOUR_MS)] {
        let mut run = Run::of(3);
        run.during(waited - SECOND_MS, |_| retry_after(429, asked));
        assert_eq!(run.requests.len(), 1);
        run.during(5 * SECOND_MS, |_| None);
        assert_eq!(run.delivered, [1, 2, 3]);
    }
}

#[test]
fn a_new_leader_keeps_waiting_but_an_edit_ends_the_wait() {
    let mut run = Run::of(1);
    run.apply(QueueEvent::Configured(7));
    run.during(SECOND_MS, |_| retry_after(503, HOUR_MS));
    run.queue = serde_json::from_value(serde_json::json!(run.queue)).unwrap();
    run.apply(QueueEvent::Configured(7));
    run.during(SECOND_MS, |_| None);
    assert!(run.delivered.is_empty());
    run.apply(QueueEvent::Configured(8));
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.delivered, [1]);
}

#[test]
fn gone_disables_until_it_is_enabled() {
    let mut run = Run::of(3);
    run.during(100 * HOUR_MS, |_| status(410));
    assert_eq!(run.requests.len(), 1);
    assert_eq!(run.effects, [Effect::Disabled]);
    assert!(run.health().is_disabled);
    run.command(QueueCommand::Enable);
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.delivered, [1, 2, 3]);
}

#[test]
fn rejected_events_beyond_the_bounds_are_counted_and_block_nothing() {
    let mut run = Run::of(2_500);
    run.during(SECOND_MS, |n| status(400).filter(|_| n % 10 != 0));
    let health = run.health();
    assert_eq!(run.delivered.len(), 250);
    assert_eq!(health.failed, 1_000);
    assert_eq!(health.waiting + health.missed.dropped, 1_250);
    assert!(health.waiting < 1_000);

    run.command(QueueCommand::Discard(None));
    let after = run.health();
    assert_eq!((after.waiting, after.failed), (health.waiting, 0));
    assert_eq!(after.missed, Missed::default());
}

#[test]
fn large_bodies_fill_the_queue_sooner() {
    let mut queue = Queue::default();
    let body = "x".repeat(BYTES_MAX).into();
    queue.on_event(QueueEvent::Read(1, vec![Message { body, ..message(1) }]), 0);
    assert!(!queue.has_room());
}

#[test]
fn a_gap_holds_the_delivered_version_until_it_is_discarded() {
    let mut run = Run::of(9);
    run.apply(QueueEvent::Gap(4));
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.health().missed.history_gaps, 1);
    assert_eq!(run.queue.delivered_version(), 3);
    run.command(QueueCommand::Discard(None));
    assert_eq!(run.queue.delivered_version(), 9);
}

#[test]
fn commands_with_an_id_affect_only_that_event() {
    let mut run = Run::of(3);
    run.during(SECOND_MS, |_| status(400));
    run.effects.clear();
    run.command(QueueCommand::Redeliver(Some("2".into())));
    run.command(QueueCommand::Discard(Some("1".into())));
    run.command(QueueCommand::Discard(Some("9".into())));
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.effects, [1, 1, 0].map(Effect::Affected));
    assert_eq!(run.delivered, [2]);
    assert_eq!(run.queue.delivered_version(), 2);
}

#[test]
fn what_an_older_release_delivered_is_not_sent_again() {
    let mut run = Run::of(3);
    run.during(SECOND_MS, |_| status(0));
    run.latest = 6;
    run.apply(QueueEvent::Checkpoint(5));
    run.during(5 * SECOND_MS, |_| None);
    assert_eq!(run.delivered, [6]);
}

#[test]
fn a_clock_that_ran_ahead_neither_gives_up_nor_stalls() {
    let mut run = Run::of(1);
    run.during(SECOND_MS, |_| status(0));
    run.elapsed_ms += 1_000 * HOUR_MS;
    run.during(SECOND_MS, |_| retry_after(503, HOUR_MS));
    run.elapsed_ms -= 1_000 * HOUR_MS;
    run.during(SECOND_MS, |_| None);
    assert_eq!(run.delivered, [1]);
}
