//! What a stream is told next, decided from the version its client has. Pure.
//!
//! What must hold: ordered, gapless, whole versions (I3, I8), never below what the client has (I6),
//! and never longer silent than the heartbeat that was promised.

use std::time::Duration;

use pennon_evaluator::Version;
use pennon_evaluator::wire::Intent;

use super::published::{PublishedView, Standing, heartbeat_of};

/// When a heartbeat is due that nothing has to pass for.
const AT_ONCE: Duration = Duration::ZERO;

/// Where one stream stands.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cursor {
    /// The version the client has; `None` before its first snapshot.
    version: Option<Version>,
    /// The staleness bound that it was told.
    bound: Option<Duration>,
    next_heartbeat: Duration,
    /// The proof that was sent last, if it does not last until then.
    running_out: Option<Option<Duration>>,
    /// The part that is left out of an interval that begins with something all streams get at once.
    skipped: f64,
    /// Receipts were asked for up to this version.
    asked: Version,
}

/// What a stream does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Say hello, or say it again with another staleness bound: this will follow.
    Hello(Intent),
    /// Send everything.
    Snapshot,
    /// Send what changed since this version.
    Delta(Version),
    /// Say that nothing changed up to the version shown.
    Heartbeat,
    /// Ask for a receipt of this version.
    Acknowledge(Version),
    /// The environment is gone, or the client is ahead of anything this node can prove.
    Reset(&'static str),
    /// Wait for a change, at most until this moment of the cursor's clock.
    Wait(Duration),
}

impl Cursor {
    /// Starts a stream for a client that has `since`. The first heartbeat, and the first one after
    /// a change, comes earlier by `skipped` of the interval, 0 to 1: streams that were opened
    /// together, or told something together, must not all beat together from then on.
    pub(crate) fn new(since: Option<Version>, skipped: f64) -> Self {
        Self {
            version: since,
            bound: None,
            next_heartbeat: AT_ONCE,
            running_out: None,
            skipped: skipped.clamp(0.0, 1.0),
            asked: Version::ZERO,
        }
    }

    /// Makes the next heartbeat due at once.
    pub(crate) fn hurry(&mut self) {
        self.next_heartbeat = AT_ONCE;
    }

    /// Decides what comes next and assumes that it is sent; `now` is a reading of any monotonic clock.
    pub(crate) fn next(&mut self, published: &PublishedView, now: Duration) -> Step {
        if self
            .running_out
            .is_some_and(|sent| published.fresh_at > sent)
        {
            self.next_heartbeat = AT_ONCE;
        }
        let step = self.step(published, now);
        if !matches!(step, Step::Wait(_)) {
            self.running_out = published.runs_out(now).then_some(published.fresh_at);
        }
        step
    }

    fn step(&mut self, published: &PublishedView, now: Duration) -> Step {
        let standing = published.standing(self.version);
        if standing == Standing::Gone {
            return Step::Reset("the environment or the application does not exist");
        }
        if standing == Standing::Ahead {
            return Step::Reset("this node is behind the client's version"); // I6
        }
        let heartbeat = heartbeat_of(published.bound());
        if self.bound != Some(published.bound()) {
            // Under the old one the client would call answers FRESH that no longer are. (I5)
            let due = now + heartbeat.mul_f64(1.0 - self.skipped);
            let first = self.bound.replace(published.bound()).is_none();
            let lacks_nothing = standing == Standing::Nothing;
            self.next_heartbeat = match first {
                // It has all there is, and does not know it: it would be stale until the next heartbeat.
                true if lacks_nothing && self.version < Some(published.view.version()) => AT_ONCE,
                true => due,
                false => self.next_heartbeat.min(due),
            };
            return Step::Hello(match standing {
                Standing::Nothing => Intent::None,
                Standing::Changes => Intent::Changes,
                _ => Intent::Full,
            });
        }
        let step = match (standing, self.version) {
            (Standing::Changes, Some(have)) => Step::Delta(have),
            (Standing::Nothing, Some(have)) if self.asks(published.wanted, have) => {
                return Step::Acknowledge(published.wanted);
            }
            (Standing::Nothing, _) if now >= self.next_heartbeat => Step::Heartbeat,
            (Standing::Nothing, _) => return Step::Wait(self.next_heartbeat),
            _ => Step::Snapshot,
        };
        // Whatever is sent carries the ages and brings the client to the version shown.
        self.version = Some(published.view.version());
        self.next_heartbeat = now
            + match step {
                Step::Heartbeat if self.next_heartbeat > AT_ONCE => heartbeat,
                _ => heartbeat.mul_f64(1.0 - self.skipped),
            };
        step
    }

    /// Whether a receipt is wanted that was not asked for. Only of a version that was sent.
    fn asks(&mut self, wanted: Version, have: Version) -> bool {
        let asks = wanted > self.asked && have >= wanted;
        if asks {
            self.asked = wanted;
        }
        asks
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use pennon_evaluator::EnvironmentKey;
    use pennon_raft_store::command::{ClusterId, Expected, ObjectId, Origin};
    use pennon_raft_store::log::LogId;
    use pennon_raft_store::machine::{COMMAND_FORMAT, Entry, Machine};
    use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
    use pennon_raft_store::{codec, command};

    use super::*;
    use crate::streams::hub::published::Scope;

    /// The interval for the bound that the environment has here.
    const BEAT: Duration = Duration::from_secs(1);

    pub(in crate::streams::hub) fn e() -> EnvironmentKey {
        "e".parse().unwrap()
    }

    pub(in crate::streams::hub) fn write(machine: &mut Machine, object: ObjectId, json: &str) {
        let writes = vec![RequestedWrite {
            object,
            operation: Operation::Put(json.into()),
            expected: Expected::Any,
        }];
        let origin = Origin::new("t", None);
        let mut draft = DraftBatch::on(machine);
        let Planned::Batched(item, _) = draft.plan(&Request {
            overrides_approval: false,
            writes,
            onto: None,
            origin,
        }) else {
            panic!()
        };
        let batch = command::Batch {
            base: machine.version(),
            time_ms: 0,
            items: vec![item],
        };
        let bytes = codec::encode(COMMAND_FORMAT, &command::Command::Batch(batch)).unwrap();
        let index = machine.version().get() + 1;
        machine.apply(LogId { term: 1, index }, Entry::Command(&bytes));
    }

    /// A machine with two environments and one segment in `e`, at version 3.
    pub(in crate::streams::hub) fn machine() -> Machine {
        let mut machine = Machine::new(ClusterId::new(1));
        let environment = ObjectId::environment_object("e");
        write(&mut machine, environment, r#"{"staleness_bound_ms":4000}"#);
        write(&mut machine, ObjectId::environment_object("other"), "{}");
        write(&mut machine, ObjectId::segment(e(), "s"), "{}");
        machine
    }

    pub(in crate::streams::hub) fn whole() -> Scope {
        Scope {
            environment: e(),
            application: None,
        }
    }

    pub(in crate::streams::hub) fn published(machine: &Machine) -> PublishedView {
        PublishedView::new(whole(), Arc::new(machine.clone()), None)
    }

    fn cursor(since: Option<u64>) -> Cursor {
        Cursor::new(since.map(|v| Version::new(v).unwrap()), 0.0)
    }

    #[test]
    fn a_new_stream_gets_hello_a_snapshot_and_then_what_happens() {
        let mut machine = machine();
        let mut cursor = cursor(None);
        let now = Duration::ZERO;
        assert_eq!(
            cursor.next(&published(&machine), now),
            Step::Hello(Intent::Full)
        );
        assert_eq!(cursor.next(&published(&machine), now), Step::Snapshot);
        assert_eq!(cursor.next(&published(&machine), now), Step::Wait(BEAT));
        write(
            &mut machine,
            ObjectId::segment(e(), "s"),
            r#"{"included":["a"]}"#,
        );
        write(&mut machine, ObjectId::segment(e(), "t"), "{}");
        // A slow reader: both changes in one delta, from exactly what it has. (I8)
        assert_eq!(
            cursor.next(&published(&machine), now),
            Step::Delta(Version::new(3).unwrap())
        );
        assert_eq!(cursor.next(&published(&machine), now), Step::Wait(BEAT));
    }

    #[test]
    fn a_change_elsewhere_is_told_by_the_next_heartbeat() {
        let mut machine = machine();
        let mut cursor = cursor(Some(3));
        assert_eq!(
            cursor.next(&published(&machine), Duration::ZERO),
            Step::Hello(Intent::None)
        );
        write(
            &mut machine,
            ObjectId::segment("other".parse().unwrap(), "s"),
            "{}",
        );
        assert_eq!(
            cursor.next(&published(&machine), Duration::ZERO),
            Step::Wait(BEAT)
        );
        assert_eq!(cursor.next(&published(&machine), BEAT), Step::Heartbeat);
        assert_eq!(
            cursor.next(&published(&machine), BEAT),
            Step::Wait(2 * BEAT)
        );
        // The heartbeat carried version 4: the next delta starts there.
        write(&mut machine, ObjectId::segment(e(), "t"), "{}");
        assert_eq!(
            cursor.next(&published(&machine), BEAT),
            Step::Delta(Version::new(4).unwrap())
        );
    }

    /// Else it would be stale for as long, although nothing that it has changed while it was away.
    #[test]
    fn who_comes_back_and_lacks_nothing_is_told_the_version_at_once() {
        let machine = machine();
        let mut cursor = Cursor::new(Version::new(3), 0.25);
        let mut later = machine.clone();
        write(
            &mut later,
            ObjectId::segment("other".parse().unwrap(), "s"),
            "{}",
        );
        let now = 9 * BEAT;
        assert_eq!(
            cursor.next(&published(&later), now),
            Step::Hello(Intent::None)
        );
        assert_eq!(cursor.next(&published(&later), now), Step::Heartbeat);
        let due = now + BEAT.mul_f64(0.75); // not together with all who came back with it
        assert_eq!(cursor.next(&published(&later), now), Step::Wait(due));
        assert_eq!(cursor.next(&published(&later), due), Step::Heartbeat);
        assert_eq!(cursor.next(&published(&later), due), Step::Wait(due + BEAT));
        // Who has the version itself knows it by the hello.
        let mut cursor = Cursor::new(Version::new(3), 0.25);
        assert_eq!(
            cursor.next(&published(&machine), now),
            Step::Hello(Intent::None)
        );
        assert_eq!(cursor.next(&published(&machine), now), Step::Wait(due));
    }

    #[test]
    fn a_new_proof_is_told_at_once_only_where_the_last_one_runs_out() {
        let mut published = published(&machine());
        let mut cursor = cursor(Some(3));
        let mut next = |proved: u32, now: u32| {
            published.fresh_at = Some(proved * BEAT);
            cursor.next(&published, now * BEAT)
        };
        assert_eq!(next(1, 2), Step::Hello(Intent::None));
        assert_eq!(next(2, 2), Step::Wait(3 * BEAT));
        // The bound is four beats.
        assert_eq!(next(2, 5), Step::Heartbeat);
        assert_eq!(next(2, 5), Step::Wait(6 * BEAT));
        assert_eq!(next(4, 5), Step::Heartbeat);
        assert_eq!(next(5, 5), Step::Wait(6 * BEAT));
    }

    #[test]
    fn streams_that_were_told_a_change_together_do_not_beat_together() {
        let mut machine = machine();
        let mut cursors = [0.0, 0.25].map(|skipped| Cursor::new(Version::new(3), skipped));
        let early = BEAT.mul_f64(0.75);
        for cursor in &mut cursors {
            cursor.next(&published(&machine), Duration::ZERO);
        }
        write(&mut machine, ObjectId::segment(e(), "t"), "{}");
        let now = 9 * BEAT;
        let published = published(&machine);
        let due = cursors.each_mut().map(|cursor| {
            assert!(matches!(cursor.next(&published, now), Step::Delta(_)));
            cursor.next(&published, now)
        });
        assert_eq!(due, [Step::Wait(now + BEAT), Step::Wait(now + early)]);
        let [_, other] = &mut cursors;
        assert_eq!(other.next(&published, now + early), Step::Heartbeat);
        let next = Step::Wait(now + early + BEAT);
        assert_eq!(other.next(&published, now + early), next, "and stay apart");
    }

    #[test]
    fn a_resumer_gets_what_it_missed_or_a_snapshot_and_never_something_older() {
        let mut machine = machine();
        write(&mut machine, ObjectId::segment(e(), "t"), "{}");
        let mut behind = cursor(Some(3));
        assert_eq!(
            behind.next(&published(&machine), Duration::ZERO),
            Step::Hello(Intent::Changes)
        );
        assert_eq!(
            behind.next(&published(&machine), Duration::ZERO),
            Step::Delta(Version::new(3).unwrap())
        );
        let mut ancient = cursor(Some(0));
        assert_eq!(
            ancient.next(&published(&machine), Duration::ZERO),
            Step::Hello(Intent::Full)
        );
        assert_eq!(
            ancient.next(&published(&machine), Duration::ZERO),
            Step::Snapshot
        );
        let mut ahead = cursor(Some(9));
        assert!(matches!(
            ahead.next(&published(&machine), Duration::ZERO),
            Step::Reset(_)
        )); // I6
    }

    #[test]
    fn a_deleted_environment_ends_the_stream() {
        let mut machine = Machine::new(ClusterId::new(1));
        write(&mut machine, ObjectId::environment_object("e"), "{}");
        let mut cursor = cursor(None);
        assert_eq!(
            cursor.next(&published(&machine), Duration::ZERO),
            Step::Hello(Intent::Full)
        );
        assert_eq!(
            cursor.next(&published(&machine), Duration::ZERO),
            Step::Snapshot
        );
        let gone = Machine::new(ClusterId::new(1));
        assert!(matches!(
            cursor.next(&published(&gone), Duration::ZERO),
            Step::Reset(_)
        ));
    }

    #[test]
    fn a_receipt_is_asked_for_once_and_only_of_what_was_sent() {
        let mut machine = machine();
        let mut cursor = cursor(Some(3));
        let now = Duration::ZERO;
        let wanting = |machine: &Machine, version| {
            let mut published = published(machine);
            published.wanted = Version::new(version).unwrap();
            published
        };
        assert_eq!(
            cursor.next(&published(&machine), now),
            Step::Hello(Intent::None)
        );
        assert_eq!(cursor.next(&wanting(&machine, 4), now), Step::Wait(BEAT));
        write(&mut machine, ObjectId::segment(e(), "t"), "{}");
        let (three, four) = (Version::new(3).unwrap(), Version::new(4).unwrap());
        assert_eq!(cursor.next(&wanting(&machine, 4), now), Step::Delta(three));
        assert_eq!(
            cursor.next(&wanting(&machine, 4), now),
            Step::Acknowledge(four)
        );
        assert_eq!(cursor.next(&wanting(&machine, 4), now), Step::Wait(BEAT));
    }
}
