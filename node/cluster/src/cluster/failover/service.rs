//! Measures whether the leader serves one voter. It has no IO, and takes one [`Look`] at a time.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

/// The time between two looks.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a leader may make no progress, at first and at most.
const PATIENCE_MIN: Duration = Duration::from_secs(3);
const PATIENCE_MAX: Duration = Duration::from_secs(48);

/// Why a voter wants its leader replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Exited,
    /// It has answered none of this voter's ReadIndex calls for so long.
    Unanswered(Duration),
    /// It has had an entry and applied none for so long, while this voter had nothing to do.
    Stalled(Duration),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited => write!(f, "has exited, restarted or stepped down"),
            Self::Unanswered(time) => write!(
                f,
                "has not answered this node's reads for {} s (check its peer port, and its links for packet loss)",
                time.as_secs()
            ),
            Self::Stalled(time) => write!(
                f,
                "has not completed a write for {} s (check its disk, and its links for packet loss)",
                time.as_secs()
            ),
        }
    }
}

/// What a voter sees at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    /// When it sent the first ReadIndex call since the last answer.
    pub(super) unanswered_since: Option<Instant>,
    /// The stall that the leader reports; `None` without an answer.
    pub(super) stall: Option<Duration>,
    /// See [`Raft::idle_mark`](pennon_raft_store::raft::Raft::idle_mark).
    pub(super) idle_mark: Option<u64>,
    /// See [`Raft::disk_allowance`](pennon_raft_store::raft::Raft::disk_allowance).
    pub(super) disk_allowance: Duration,
}

#[derive(Debug, Default)]
pub(super) struct ServiceMeter {
    /// Leaders in a row that were replaced for a lack of progress, without good service in between.
    replacements: u32,
    term: TermMeasures,
}

/// Times are sums of look intervals and not differences of a clock, so a pause of this process is not held against the leader.
#[derive(Debug, Default)]
struct TermMeasures {
    previous: Look,
    unanswered: Duration,
    idle: Duration,
    served: Duration,
    /// The latest report. It stays while the leader does not answer.
    stall: Duration,
}

/// Extends a time by one interval, or starts it over.
fn extend(time: &mut Duration, continues: bool) {
    *time = match continues {
        true => *time + LOOK_INTERVAL,
        false => Duration::ZERO,
    };
}

impl ServiceMeter {
    /// Returns why the leader should be replaced, if it should.
    pub(super) fn on_look(&mut self, look: Look) -> Option<Cause> {
        let term = &mut self.term;
        let previous = std::mem::replace(&mut term.previous, look);
        let is_unanswered =
            look.unanswered_since.is_some() && look.unanswered_since == previous.unanswered_since;
        let is_idle = look.idle_mark.is_some() && look.idle_mark == previous.idle_mark;
        extend(&mut term.unanswered, is_unanswered);
        extend(&mut term.idle, is_idle);
        term.stall = look.stall.unwrap_or(term.stall);

        // A stall counts only while this voter waits too. On slow disks, on a narrow link and for a costly entry, the
        // followers are what the leader waits for, and another leader would do no better.
        let stalled = term.stall.min(term.idle);
        // Unanswered calls count in any case: a leader that nobody can call may still replicate its own clients' writes.
        let unanswered = term.unanswered;

        extend(&mut term.served, unanswered.max(stalled) < LOOK_INTERVAL);
        if term.served >= PATIENCE_MIN {
            self.replacements = 0;
        }

        let patience = self.patience().max(look.disk_allowance);
        debug_assert!((PATIENCE_MIN..=PATIENCE_MAX).contains(&patience));
        if unanswered >= patience {
            return Some(Cause::Unanswered(unanswered));
        }
        (stalled >= patience).then_some(Cause::Stalled(stalled))
    }

    /// Starts over for the next leader. `was_replaced` says that this voter had found no progress.
    pub(super) fn on_term_ended(&mut self, was_replaced: bool) {
        self.term = TermMeasures::default();
        self.replacements = self.replacements.saturating_add(was_replaced.into());
    }

    fn patience(&self) -> Duration {
        // Whether a replacement helped is known only from the next leader. If that one is replaced too, the cause may
        // not be the leader, so each further one gets twice the time.
        let unhelpful = self.replacements.saturating_sub(1);
        PATIENCE_MAX.min(PATIENCE_MIN.saturating_mul(2u32.saturating_pow(unhelpful)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn unanswered() -> Look {
        Look {
            unanswered_since: Some(Instant::now()),
            ..Look::default()
        }
    }

    fn stalled(idle_mark: Option<u64>) -> Look {
        Look {
            stall: Some(MINUTE),
            idle_mark,
            ..Look::default()
        }
    }

    /// The seconds until the meter finds a cause, if it does within two minutes.
    fn seconds_until_cause(meter: &mut ServiceMeter, look: impl Fn(u64) -> Look) -> Option<u64> {
        let found = (0..240).find(|number| meter.on_look(look(*number)).is_some());
        found.map(|looks| looks / 2)
    }

    #[test]
    fn unanswered_reads_count_while_entries_arrive() {
        let first = unanswered();
        let busy = |number| Look {
            idle_mark: Some(number),
            ..first
        };
        assert_eq!(
            seconds_until_cause(&mut ServiceMeter::default(), busy),
            Some(3)
        );
    }

    #[test]
    fn a_leader_that_answers_now_and_then_stays() {
        let start = Instant::now();
        let answered_every_two_seconds = |number| Look {
            unanswered_since: Some(start + Duration::from_secs(number / 4)),
            ..Look::default()
        };
        let found = seconds_until_cause(&mut ServiceMeter::default(), answered_every_two_seconds);
        assert_eq!(found, None);
    }

    #[test]
    fn a_stall_counts_only_while_the_voter_is_idle() {
        let found = |look: fn(u64) -> Look| seconds_until_cause(&mut ServiceMeter::default(), look);
        assert_eq!(found(|_| stalled(Some(7))), Some(3));
        assert_eq!(found(|_| stalled(None)), None, "it syncs or applies");
        assert_eq!(
            found(|number| stalled(Some(number / 5))),
            None,
            "pieces arrive"
        );
    }

    #[test]
    fn a_slow_disk_extends_the_patience() {
        let look = Look {
            disk_allowance: Duration::from_secs(12),
            ..unanswered()
        };
        assert_eq!(
            seconds_until_cause(&mut ServiceMeter::default(), |_| look),
            Some(12)
        );
    }

    #[test]
    fn patience_grows_only_when_a_replacement_did_not_help() {
        let mut meter = ServiceMeter::default();
        let look = unanswered();
        for expected in [3, 3, 6, 12, 24, 48, 48] {
            assert_eq!(seconds_until_cause(&mut meter, |_| look), Some(expected));
            meter.on_term_ended(true);
        }
        for _ in 0..3 {
            assert_eq!(seconds_until_cause(&mut meter, |_| Look::default()), None);
            assert_eq!(seconds_until_cause(&mut meter, |_| look), Some(3));
            meter.on_term_ended(true);
        }
    }
}
