//! The queue's bounds, and that every loss is reported.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::uploads::Answer;
use super::*;

#[derive(Debug)]
struct Still;

impl Clock for Still {
    fn now(&self) -> Duration {
        Duration::ZERO
    }
}

fn recorder(capacity: usize) -> (Recorder, Queue) {
    Recorder::with_capacity(Exposures::Automatic, Arc::new(Still), capacity)
}

fn track(recorder: &Recorder, key: &str, times: usize) {
    let subject = Subject::new(key);
    for _ in 0..times {
        recorder.track("purchase", &subject, None);
    }
}

#[test]
fn the_default_queue_holds_a_batch_job() {
    let (recorder, queue) = recorder(CAPACITY_DEFAULT);
    track(&recorder, "0b1f6a1e-52b5-4c59-9f0e-3f6f0a8f2d11", 200_000);
    assert_eq!((queue.len(), recorder.take_lost()), (200_000, 0));
}

#[test]
fn long_keys_reach_the_text_limit_until_they_are_taken() {
    let (recorder, mut queue) = recorder(5_000);
    let key = "k".repeat(1_024 - "purchase".len());
    for _ in 0..2 {
        track(&recorder, &key, 2_000);
        assert_eq!((queue.len(), recorder.take_lost()), (1_024, 976));
        while queue.try_recv().is_some() {}
    }
}

#[test]
fn a_queue_is_filling_at_one_batch_or_half_its_capacity() {
    for (capacity, filling) in [(CAPACITY_DEFAULT, 1_000), (10, 5), (1, 1)] {
        let (recorder, _queue) = recorder(capacity);
        track(&recorder, "ada", filling - 1);
        assert!(!recorder.is_filling(), "{capacity}");
        track(&recorder, "ada", 1);
        assert!(recorder.is_filling(), "{capacity}");
    }
}

#[test]
fn the_warning_names_each_cause() {
    let (recorder, mut queue) = recorder(5);
    track(&recorder, "ada", 9);
    track(&recorder, "", 6);
    let mut uploads = Uploads::new(1, StdRng::seed_from_u64(1));
    for (events, answer) in [(2, Answer::Refused), (1, Answer::Unknown)] {
        for _ in 0..events {
            uploads.add(&queue.try_recv().unwrap(), Duration::ZERO);
        }
        uploads.hurry();
        let upload = uploads.next(Duration::ZERO).unwrap();
        uploads.landed(upload.id, answer, Duration::ZERO);
    }
    recorder.follow(&uploads);
    recorder.abandon();
    recorder.abandon();
    drop(queue);
    track(&recorder, "ada", 1);
    assert_eq!(
        LossLog::default()
            .warning(&recorder, Duration::ZERO)
            .unwrap(),
        "dropped 16 exposures or outcomes: 4 did not fit in the queue (raise the exposure capacity); \
         6 had an invalid subject key, metric or value; 3 were not sent before the client stopped; \
         2 were rejected by a node; 1 were not accepted by any node"
    );
    let counters = recorder.counters();
    assert_eq!((counters.dropped, counters.rejected), (14, 2));
    assert_eq!((recorder.take_lost(), recorder.take_lost()), (16, 0));
}

#[test]
fn warnings_are_rate_limited_and_leave_nothing_out() {
    let (recorder, _queue) = recorder(1);
    let mut log = LossLog::default();
    let mut counts = Vec::new();
    for now in (0..25).map(Duration::from_secs).chain([Duration::MAX]) {
        track(&recorder, "", 1);
        let warning = log.warning(&recorder, now);
        counts.extend(warning.map(|text| text.split(' ').nth(1).unwrap().to_owned()));
    }
    assert_eq!(counts, ["1", "10", "10", "5"]);
    assert_eq!(log.warning(&recorder, Duration::MAX), None);
}
