//! Measures whether the leader serves one voter. It has no IO, and takes one [`Look`] at a time.

use std::fmt;
use std::time::Duration;

use pennon_raft_store::raft::Activity;

use crate::store::read_index::Calls;

/// The time between two looks.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two ReadIndex calls of an idle node.
const CALL_INTERVAL: Duration = Duration::from_millis(500);

/// So much good service resets the patience.
const SERVICE_MIN: Duration = Duration::from_secs(3);

/// How long a leader may make no progress, at first and at most.
const PATIENCE_MIN: Duration = Duration::from_millis(1_500);
const PATIENCE_MAX: Duration = Duration::from_secs(48);

/// Why a voter wants its leader replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Exited,
    /// It has answered none of this voter's ReadIndex calls for so long.
    Unanswered(Duration),
    /// It has had an entry and applied none for so long, while this voter had nothing to do.
    Stalled(Duration),
    /// A kill switch has waited for so long, while this voter had nothing to sync or apply.
    KillSwitchWaits(Duration),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited => write!(f, "has exited, restarted or stepped down"),
            Self::Unanswered(time) => write!(
                f,
                "has not answered this node's reads for {:.1} s (check its peer port, and its links for packet loss)",
                time.as_secs_f64()
            ),
            Self::Stalled(time) => write!(
                f,
                "has not completed a write for {:.1} s (check its disk, and its links for packet loss)",
                time.as_secs_f64()
            ),
            Self::KillSwitchWaits(time) => write!(
                f,
                "has let a kill switch wait for {:.1} s (check its links for packet loss, and for a large write)",
                time.as_secs_f64()
            ),
        }
    }
}

/// What a voter sees at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    pub(super) calls: Calls,
    /// How long, by the leader's report, its oldest entry and its oldest kill switch have waited.
    pub(super) stall: Duration,
    pub(super) kill_switch_wait: Duration,
    /// `None` while this voter has something to sync or apply.
    pub(super) activity: Option<Activity>,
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
    since_answer: Duration,
    /// Since this voter last had something to store or apply.
    since_stored: Duration,
    /// Since it last had that, or received a piece of an entry.
    idle: Duration,
    served: Duration,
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
        let both = look.activity.zip(previous.activity);
        extend(&mut term.idle, both.is_some_and(|(now, then)| now == then));
        let has_nothing_to_store = both.is_some_and(|(now, then)| now.stored == then.stored);
        extend(&mut term.since_stored, has_nothing_to_store);
        extend(
            &mut term.since_answer,
            look.calls.answered == previous.calls.answered,
        );
        // A voter that is slow to apply makes no call meanwhile, which is not the leader's fault.
        if !look.calls.is_waiting {
            term.since_answer = term.since_answer.min(CALL_INTERVAL);
        }

        // Unanswered calls count in any case: a leader that nobody can call may still replicate its own clients' writes.
        let unanswered = term.since_answer;
        // A stall counts only while this voter waits too. On slow disks, on a narrow link and for a costly entry, the
        // followers are what the leader waits for, and another leader would do no better.
        let stalled = look.stall.min(term.idle);
        // For a kill switch it would: a successor lacks the large entry that is on its way, and commits the kill switch first.
        let waited = look.kill_switch_wait.min(term.since_stored);

        let is_served = unanswered < 2 * CALL_INTERVAL && stalled.max(waited) < CALL_INTERVAL;
        extend(&mut term.served, is_served);
        if term.served >= SERVICE_MIN {
            self.replacements = 0;
        }

        let patience = self.patience().max(look.disk_allowance);
        debug_assert!((PATIENCE_MIN..=PATIENCE_MAX).contains(&patience));
        if unanswered >= patience {
            Some(Cause::Unanswered(unanswered))
        } else if stalled >= patience {
            Some(Cause::Stalled(stalled))
        } else if waited >= patience {
            Some(Cause::KillSwitchWaits(waited))
        } else {
            None
        }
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

    fn calls(answered: u64, is_waiting: bool) -> Calls {
        Calls {
            answered,
            is_waiting,
        }
    }

    fn unanswered(_: u64) -> Look {
        Look {
            calls: calls(0, true),
            ..Look::default()
        }
    }

    fn activity(stored: u64, pieces: u64) -> Option<Activity> {
        Some(Activity { stored, pieces })
    }

    /// The tenths of a second until the meter finds a cause, if it does within two minutes.
    fn tenths_in(meter: &mut ServiceMeter, look: impl Fn(u64) -> Look) -> Option<u64> {
        (1..1_200).find(|number| meter.on_look(look(*number)).is_some())
    }

    fn tenths(look: impl Fn(u64) -> Look) -> Option<u64> {
        tenths_in(&mut ServiceMeter::default(), look)
    }

    #[test]
    fn unanswered_reads_count_while_entries_arrive() {
        let busy = |number| Look {
            activity: activity(number, number),
            ..unanswered(number)
        };
        assert_eq!(tenths(busy), Some(15));
    }

    #[test]
    fn patience_counts_from_the_last_answer_but_not_while_no_call_is_due() {
        for (first_call, expected) in [(5, 15), (40, 50)] {
            let look = |number| Look {
                calls: calls(0, number > first_call),
                ..Look::default()
            };
            assert_eq!(tenths(look), Some(expected));
        }
    }

    #[test]
    fn a_leader_that_answers_now_and_then_stays() {
        let answered_every_second = |number| Look {
            calls: calls(number / 10, true),
            ..Look::default()
        };
        assert_eq!(tenths(answered_every_second), None);
    }

    #[test]
    fn a_stall_counts_only_while_the_voter_is_idle() {
        let stalled = |activity| Look {
            stall: MINUTE,
            activity,
            ..Look::default()
        };
        assert_eq!(tenths(|_| stalled(activity(7, 7))), Some(16));
        assert_eq!(tenths(|_| stalled(None)), None, "it syncs or applies");
        let pieces_arrive = |number| stalled(activity(7, number / 10));
        assert_eq!(tenths(pieces_arrive), None);
    }

    #[test]
    fn a_kill_switch_counts_while_pieces_arrive() {
        let waits = |activity| Look {
            kill_switch_wait: MINUTE,
            activity,
            ..Look::default()
        };
        assert_eq!(tenths(|number| waits(activity(7, number))), Some(16));
        assert_eq!(tenths(|_| waits(None)), None, "it syncs or applies");
        let entries_are_stored = |number| waits(activity(number / 10, 7));
        assert_eq!(tenths(entries_are_stored), None);
    }

    #[test]
    fn a_slow_vote_extends_the_patience() {
        let look = |number| Look {
            disk_allowance: Duration::from_secs(12),
            ..unanswered(number)
        };
        assert_eq!(tenths(look), Some(120));
    }

    #[test]
    fn patience_grows_only_when_a_replacement_did_not_help() {
        let mut meter = ServiceMeter::default();
        for expected in [15, 15, 30, 60, 120, 240, 480, 480] {
            assert_eq!(tenths_in(&mut meter, unanswered), Some(expected));
            meter.on_term_ended(true);
        }
        for _ in 0..3 {
            assert_eq!(tenths_in(&mut meter, |_| Look::default()), None);
            assert_eq!(tenths_in(&mut meter, unanswered), Some(10));
            meter.on_term_ended(true);
        }
    }
}
