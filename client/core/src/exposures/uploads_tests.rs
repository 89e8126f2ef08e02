//! Scripts over the uploads: what is sent when, and what each answer means.

use rand::SeedableRng;

use super::*;
use crate::exposures::{ExposureEvent, OutcomeEvent};
use crate::states::version;

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn uploads(endpoints: usize) -> Uploads {
    Uploads::new(endpoints, StdRng::seed_from_u64(7))
}

fn event(n: usize) -> ExposureEvent {
    ExposureEvent {
        flag: "f".to_owned(),
        variant: "on".to_owned(),
        subject_key: format!("user-{n}"),
        version: version(5),
        experiment: None,
        unit: None,
        attributes: BTreeMap::new(),
    }
}

fn add(uploads: &mut Uploads, count: usize, now: Duration) {
    (0..count).for_each(|n| uploads.add(&(Event::Exposure(event(n)), None), now));
}

/// The ids in a batch, in its order.
fn ids(upload: &Upload) -> Vec<String> {
    let body: serde_json::Value = serde_json::from_str(&upload.body).unwrap();
    let events = body["events"].as_array().unwrap().iter();
    events
        .map(|event| event["id"].as_str().unwrap().to_owned())
        .collect()
}

fn outcomes(ids: &[String], outcome: Fate) -> Answer {
    let of = |id: &String| Outcome {
        id: id.clone(),
        outcome,
        code: None,
        detail: None,
    };
    Answer::Outcomes(ids.iter().map(of).collect())
}

/// Sends what is due, whenever that is.
fn send(uploads: &mut Uploads, now: &mut Duration) -> Upload {
    loop {
        if let Some(upload) = uploads.next(*now) {
            return upload;
        }
        *now = uploads.wake_at().unwrap().max(*now);
    }
}

const LATER: Answer = Answer::Later {
    retry_after: None,
    unsent: false,
};

#[test]
fn a_batch_goes_when_it_is_full_or_a_second_old() {
    let mut uploads = uploads(3);
    assert_eq!((uploads.next(ms(5)), uploads.wake_at()), (None, None));
    add(&mut uploads, 2, ms(10));
    assert_eq!(uploads.next(ms(1_009)), None);
    assert_eq!(uploads.wake_at(), Some(ms(1_010)));
    let upload = uploads.next(ms(1_010)).unwrap();
    assert!(!uploads.have_room() && uploads.next(ms(1_011)).is_none());
    let sent = ids(&upload);
    let expected = format!(
        r#"{{"events":[{{"id":"{}","flag":"f","variant":"on","subject_key":"user-0","version":5}},"#,
        sent[0]
    );
    assert!(upload.body.starts_with(&expected), "{}", upload.body);
    uploads.landed(upload.id, outcomes(&sent, Fate::Accepted), ms(1_020));
    assert_eq!(uploads.settled().sent, 2);

    add(&mut uploads, BATCH_LEN_MAX, ms(2_000));
    assert!(!uploads.have_room());
    assert_eq!(ids(&uploads.next(ms(2_000)).unwrap()).len(), BATCH_LEN_MAX);
}

// I10
#[test]
fn an_event_keeps_its_id_until_something_is_said_of_it() {
    let mut uploads = uploads(3);
    let mut now = ms(0);
    add(&mut uploads, 4, now);
    let first = send(&mut uploads, &mut now);
    let sent = ids(&first);
    uploads.landed(first.id, LATER, now);
    let second = send(&mut uploads, &mut now);
    assert_eq!(ids(&second), sent);
    assert_ne!(second.endpoint, first.endpoint);
    // The first one's late answer is nobody's, and the second is never answered.
    uploads.landed(first.id, outcomes(&sent, Fate::Accepted), now);
    assert!(uploads.are_sending());
    let third = send(&mut uploads, &mut now);
    assert_eq!(ids(&third), sent);
    // Half an answer settles half of it.
    uploads.landed(third.id, outcomes(&sent[..1], Fate::Duplicate), now);
    let fourth = send(&mut uploads, &mut now);
    assert_eq!(ids(&fourth), sent[1..]);
    uploads.landed(fourth.id, outcomes(&sent[1..2], Fate::Rejected), now);
    let fifth = send(&mut uploads, &mut now);
    uploads.landed(fifth.id, outcomes(&sent[2..], Fate::Other), now);
    let sixth = send(&mut uploads, &mut now);
    assert_eq!(ids(&sixth), sent[2..]);
    uploads.landed(sixth.id, outcomes(&sent[2..], Fate::Accepted), now);
    let settled = Settled {
        sent: 3,
        rejected: 1,
        dropped: 0,
    };
    assert_eq!((uploads.settled(), uploads.are_empty()), (settled, true));
}

#[test]
fn ids_are_of_the_form_that_nodes_take_and_of_one_client_alone() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let mut uploads = Uploads::new(1, StdRng::seed_from_u64(seed));
        add(&mut uploads, 10, ms(0));
        for id in ids(&uploads.next(ms(5_000)).unwrap()) {
            let taken = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
            assert!(id.len() <= 64 && id.bytes().all(taken), "{id}");
            assert!(seen.insert(id));
        }
    }
    assert_eq!(seen.len(), 1_000);
}

#[test]
fn pauses_grow_and_are_never_shorter_than_a_node_asks_for() {
    let mut uploads = uploads(2);
    let mut now = ms(0);
    add(&mut uploads, 1, now);
    let mut pause = |answer: Answer| {
        let upload = send(&mut uploads, &mut now);
        uploads.landed(upload.id, answer, now);
        uploads.wake_at().unwrap() - now
    };
    for least in [200, 400, 800, 1_600] {
        let found = pause(LATER);
        assert!((ms(least)..ms(least * 3 / 2)).contains(&found), "{found:?}");
    }
    let asked_for = |time: Duration| Answer::Later {
        retry_after: Some(time),
        unsent: false,
    };
    assert!(pause(asked_for(ms(20_000))) >= ms(20_000));
    for answer in [asked_for(Duration::MAX), LATER, LATER, LATER, LATER] {
        assert!(pause(answer) <= PAUSE_MAX * 3 / 2);
    }
    // Somebody who waits does not wait for the pause.
    uploads.hurry();
    assert!(uploads.next(now).is_some());
}

#[test]
fn what_no_node_knows_of_is_off_until_the_next_stream() {
    let mut uploads = uploads(2);
    let mut now = ms(0);
    add(&mut uploads, 3, now);
    let first = send(&mut uploads, &mut now);
    uploads.landed(first.id, Answer::Unknown, now);
    assert!(!uploads.are_off(), "one node may be older than the others");
    let second = send(&mut uploads, &mut now);
    assert_eq!(ids(&first), ids(&second));
    uploads.landed(second.id, Answer::Unknown, now);
    assert!(uploads.are_off() && uploads.have_room());
    add(&mut uploads, 1, now);
    assert_eq!((uploads.next(now), uploads.wake_at()), (None, None));
    assert_eq!(uploads.settled().dropped, 4);
    uploads.connected();
    add(&mut uploads, 1, now);
    assert_eq!(ids(&send(&mut uploads, &mut now)).len(), 1);
}

#[test]
fn what_is_refused_as_a_whole_is_given_up() {
    let mut uploads = uploads(1);
    let mut now = ms(0);
    add(&mut uploads, 2, now);
    let upload = send(&mut uploads, &mut now);
    uploads.landed(upload.id, Answer::Refused, now);
    assert_eq!(uploads.settled().rejected, 2);
    assert!(uploads.are_empty());
}

// I10
#[test]
fn nodes_are_told_for_how_long_a_batch_was_tried_that_may_have_arrived() {
    let unsent = || Answer::Later {
        retry_after: None,
        unsent: true,
    };
    let mut uploads = uploads(1);
    let mut now = ms(0);
    add(&mut uploads, 2, now);
    for _ in 0..3 {
        let upload = send(&mut uploads, &mut now);
        assert_eq!(upload.tried, None);
        now += ms(5_000);
        uploads.landed(upload.id, unsent(), now);
        assert!(uploads.have_room(), "nobody has seen it");
    }
    let first = send(&mut uploads, &mut now);
    let began = now;
    uploads.landed(first.id, LATER, now);
    assert!(!uploads.have_room());
    for answer in [unsent(), LATER] {
        let again = send(&mut uploads, &mut now);
        assert_eq!(again.tried, Some(now - began));
        uploads.landed(again.id, answer, now);
    }
    now += HOLD_TIME_MAX / 2;
    let last = send(&mut uploads, &mut now);
    assert_eq!(last.tried, Some(now - began));
    uploads.landed(last.id, LATER, now);
    // It is not tried for ever.
    now += HOLD_TIME_MAX / 2;
    assert_eq!(uploads.next(now), None);
    assert_eq!((uploads.settled().dropped, uploads.are_empty()), (2, true));
    add(&mut uploads, 1, now);
    assert_eq!(send(&mut uploads, &mut now).tried, None);
}

#[test]
fn a_batch_with_an_outcome_goes_to_the_events_route() {
    let mut uploads = Uploads::new(1, rand::SeedableRng::seed_from_u64(1));
    add(&mut uploads, 1, ms(0));
    let outcome = OutcomeEvent {
        metric: "m".into(),
        subject_key: "s".into(),
        value: None,
        id: None,
        attributes: BTreeMap::new(),
    };
    uploads.add(
        &(
            Event::Outcome(outcome),
            Some(UNIX_EPOCH + ms(1_767_225_600_005)),
        ),
        ms(0),
    );
    let both = uploads.next(GATHER_TIME).unwrap();
    assert_eq!(both.collection, "events");
    assert!(
        both.body.contains(r#""at":"2026-01-01T00:00:00.005Z""#),
        "{}",
        both.body
    );
}

/// One exposure with a unit and an attribute, and one without.
fn with_context() -> Uploads {
    let mut uploads = uploads(1);
    let event = ExposureEvent {
        unit: Some("acme".to_owned()),
        attributes: [("country".to_owned(), "DE".to_owned())].into(),
        ..event(7)
    };
    let time = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    uploads.add(&(Event::Exposure(event), Some(time)), ms(0));
    add(&mut uploads, 1, ms(0));
    uploads
}

/// Rejects the first event of an upload, and accepts the others.
fn reject_first(upload: &Upload, code: &str) -> Answer {
    let outcome = |(n, id)| Outcome {
        id,
        outcome: if n == 0 {
            Fate::Rejected
        } else {
            Fate::Accepted
        },
        code: (n == 0).then(|| code.to_owned()),
        detail: None,
    };
    Answer::Outcomes(ids(upload).into_iter().enumerate().map(outcome).collect())
}

/// The collection of an upload, and the optional fields that it has.
fn shape(upload: &Upload) -> (&'static str, Vec<&'static str>) {
    let has = |name: &&str| upload.body.contains(&format!("\"{name}\":"));
    let fields = ["unit", "attributes", "at"].into_iter().filter(has);
    (upload.collection, fields.collect())
}

#[test]
fn an_exposure_from_the_future_is_sent_again_without_its_time() {
    let (mut uploads, mut now) = (with_context(), ms(0));
    let first = send(&mut uploads, &mut now);
    assert_eq!(shape(&first), ("events", vec!["unit", "attributes", "at"]));
    let body = serde_json::json!({"results": [
        {"id": ids(&first)[0], "outcome": "rejected", "code": "future-time", "detail": "any"},
        {"id": ids(&first)[1], "outcome": "accepted"},
    ]});
    let answer = crate::response::upload_answer(body.to_string().as_bytes()).unwrap();
    uploads.landed(first.id, answer, now);
    let second = uploads.next(now).unwrap();
    assert_eq!(shape(&second), ("events", vec!["unit", "attributes"]));
    assert_eq!(ids(&second), ids(&first)[..1]);
    // There is nothing more to leave out.
    uploads.landed(second.id, reject_first(&second, "future-time"), now);
    let Settled { sent, rejected, .. } = uploads.settled();
    assert_eq!((sent, rejected, uploads.are_empty()), (1, 1, true));
}

#[test]
fn any_other_rejection_of_an_exposure_with_a_unit_is_final() {
    let (mut uploads, mut now) = (with_context(), ms(0));
    let first = send(&mut uploads, &mut now);
    uploads.landed(first.id, reject_first(&first, "unknown-field"), now);
    assert_eq!((uploads.settled().rejected, uploads.are_empty()), (1, true));
}

#[test]
fn only_the_attributes_that_a_node_names_are_sent() {
    let named = Answer::KeptAttributes(vec!["category".into(), "unused".into()]);
    let shoes = serde_json::json!({"category": "shoes"});
    for (answer, expected) in [(named, shoes), (Answer::Outcomes(Vec::new()), Value::Null)] {
        let mut uploads = Uploads::new(1, rand::SeedableRng::seed_from_u64(1));
        let attributes = [("category", "shoes"), ("email", "ada@example.com")];
        let outcome = OutcomeEvent {
            metric: "m".into(),
            subject_key: "s".into(),
            value: None,
            id: None,
            attributes: attributes
                .map(|(name, text)| (name.into(), text.into()))
                .into(),
        };
        let mut now = ms(0);
        uploads.add(&(Event::Outcome(outcome), None), now);
        let question = send(&mut uploads, &mut now);
        assert_eq!(
            (question.collection, &*question.body),
            ("events", r#"{"events":[]}"#)
        );
        uploads.landed(question.id, answer, now);
        let batch = uploads.next(now).unwrap();
        assert_eq!(batch.tried, None);
        let body: Value = serde_json::from_str(&batch.body).unwrap();
        assert_eq!(body["events"][0]["attributes"], expected);
    }
}

fn add_outcome(uploads: &mut Uploads, metric: &str, id: &str) {
    let outcome = OutcomeEvent {
        metric: metric.into(),
        subject_key: "s".into(),
        value: None,
        attributes: BTreeMap::new(),
        id: Some(id.into()),
    };
    uploads.add(&(Event::Outcome(outcome), None), ms(0));
}

#[test]
fn events_that_share_an_id_each_get_their_own_result() {
    let mut uploads = uploads(1);
    add_outcome(&mut uploads, "unknown", "order-1");
    add_outcome(&mut uploads, "purchase", "order-1");
    let upload = uploads.next(GATHER_TIME).unwrap();
    let results = [Fate::Rejected, Fate::Accepted].map(|outcome| Outcome {
        id: "order-1".into(),
        outcome,
        code: None,
        detail: None,
    });
    uploads.landed(upload.id, Answer::Outcomes(results.into()), GATHER_TIME);
    let settled = uploads.settled();
    assert_eq!((settled.sent, settled.rejected), (1, 1));
}

#[test]
fn copies_of_one_memory_image_generate_different_ids() {
    let first_ids = [1, 2].map(|random| {
        let mut restored = uploads(1);
        restored.renew_prefix(random);
        add(&mut restored, 1, ms(0));
        ids(&restored.next(GATHER_TIME).unwrap())
    });
    assert_ne!(first_ids[0], first_ids[1]);
}

#[test]
fn a_retry_keeps_its_ids_after_the_prefix_is_renewed() {
    let mut uploads = uploads(1);
    let mut now = ms(0);
    add(&mut uploads, 2, now);
    let first = send(&mut uploads, &mut now);
    uploads.landed(first.id, LATER, now);
    uploads.renew_prefix(1);
    assert_eq!(ids(&send(&mut uploads, &mut now)), ids(&first));
}
