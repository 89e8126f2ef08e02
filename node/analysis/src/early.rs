//! Takes back the results that a wrong clock has stored before they were due. Pure.
//!
//! A clock that was ahead cannot be told from one that is now behind. So the sums are kept, and return at the due time
//! unless better ones can be computed then.

use pennon_raft_store::values::{ExperimentConfig, PhaseSums};

use crate::query::{SKEW_MS, final_ms, test_end_ms};
use crate::sums::subjects;

/// The experiment without its early ends and sums, if it has any.
pub fn reopened(config: &ExperimentConfig, now_ms: u64) -> Option<ExperimentConfig> {
    let is_ahead = |ms: u64| ms > now_ms + SKEW_MS;
    let latest = config.phases.last()?;
    // Then the present time is the wrong one.
    if is_ahead(latest.started_ms) {
        return None;
    }
    let mut next = config.clone();
    next.auto_ends_ms.retain(|end_ms| !is_ahead(*end_ms));
    for (phase, stored) in next.phases.iter_mut().zip(&config.phases) {
        let Some(sums) = &stored.sums else {
            continue;
        };
        let end_ms = test_end_ms(config, stored);
        // An earlier phase without an end became final after a stop that is no longer on record.
        let has_due_time = end_ms.is_some() || stored.number == latest.number;
        let is_final_early = has_due_time
            && sums.provisional_at_ms.is_none()
            && final_ms(config, stored, sums).is_some_and(is_ahead);
        if stored.ended_ms.is_none() && end_ms.is_some_and(is_ahead) {
            phase.sums = None;
        } else if is_final_early {
            phase.sums = Some(PhaseSums {
                provisional_at_ms: Some(now_ms),
                ..sums.clone()
            });
        } else {
            continue;
        }
        if phase
            .early_sums
            .as_ref()
            .is_none_or(|kept| may_replace(sums, kept))
        {
            phase.early_sums = Some(sums.clone());
        }
    }
    (next != *config).then_some(next)
}

pub fn may_replace(sums: &PhaseSums, early: &PhaseSums) -> bool {
    sums.incomplete.is_empty() && subjects(sums) >= subjects(early)
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::values::ExperimentPhase;

    use super::*;
    use crate::sums::DAY_MS;

    /// Started on day 10 and stopped on day 20, with final sums that were due on day 22.
    fn stopped() -> ExperimentConfig {
        let phase = build!(ExperimentPhase {
            number: 1,
            started_ms: 10 * DAY_MS,
            ended_ms: Some(20 * DAY_MS),
            sums: Some(PhaseSums::default())
        });
        build!(ExperimentConfig {
            phases: vec![phase],
            late_seconds: Some(2 * 86_400)
        })
    }

    #[test]
    fn final_sums_become_provisional_only_while_they_are_not_due() {
        for (now_ms, is_reopened) in [
            (21 * DAY_MS, true),
            (22 * DAY_MS - 1_000, false),
            (23 * DAY_MS, false),
            (DAY_MS, false),
        ] {
            let found = reopened(&stopped(), now_ms);
            assert_eq!(found.is_some(), is_reopened, "{now_ms}");
            if let Some(config) = found {
                assert!(config.is_stopped() && !config.is_final());
                assert_eq!(config.phases[0].early_sums, stopped().phases[0].sums);
                assert_eq!(reopened(&config, now_ms), None);
            }
        }
    }
}
