//! I13: each step of a pending change is applied once, only after its approval, and never after a cancellation or a kill
//! switch. It judges the policy's own history against what the client was told, not the timeline of the change.
//! A change does only what its approver saw, a scheduled disable always happens, and no late enable follows it.
//!
//! I14: a held flag is off until an explicit enable.

use super::{Complaints, Verdict};

/// How the promise was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A step was applied twice.
    Repeated,
    /// The change is recorded as applied, but a step is missing.
    Lost,
    /// A step came without or before another person's approval.
    Unapproved,
    /// A step came after an acknowledged cancellation or kill switch.
    AfterStop,
    /// A change served something else than its approver was shown.
    Unreviewed,
    /// A scheduled disable did not happen.
    DisableLost,
    /// An enable came after the disable that was to follow it.
    Reopened,
    /// An enable neither ran nor was recorded as lapsed.
    Untraced,
    /// Something other than an explicit enable lifted a kill switch.
    Lifted,
}

/// A flag that was disabled, and then written in every way.
#[derive(Clone, Debug, Default)]
pub struct Hold {
    /// The flag.
    pub flag: String,
    /// The version of the acknowledged disable.
    pub held: u64,
    /// The version of the explicit enable in the policy's history.
    pub enabled: Option<u64>,
    /// The versions at which its history has the flag on, or with another off value.
    pub lifts: Vec<u64>,
}

/// A scheduled enable and a later scheduled disable of one flag.
#[derive(Clone, Debug, Default)]
pub struct Window {
    /// The flag.
    pub flag: String,
    /// The key of the enable.
    pub enable: String,
    /// The key of the disable.
    pub disable: String,
    /// The version at which the policy's history has the enable, and whether it has the policy that was approved.
    pub opened: Option<(u64, bool)>,
    /// The version at which the disable ran.
    pub closed: Option<u64>,
    /// Whether the disable still waits for its time.
    pub is_still_scheduled: bool,
    /// Whether the enable's timeline says that it was applied or has lapsed.
    pub is_accounted_for: bool,
}

impl Window {
    fn broken_rule(&self) -> Option<Rule> {
        match (self.opened, self.closed) {
            (Some((_, false)), _) => Some(Rule::Unreviewed),
            (_, None) => (!self.is_still_scheduled).then_some(Rule::DisableLost),
            (Some((opened, _)), Some(closed)) if opened > closed => Some(Rule::Reopened),
            _ => (!self.is_accounted_for).then_some(Rule::Untraced),
        }
    }
}

/// One pending change of a flag that nothing else writes.
#[derive(Clone, Debug, Default)]
pub struct Release {
    /// The flag.
    pub flag: String,
    /// The key of the pending change.
    pub pending: String,
    /// The number of its steps.
    pub steps: usize,
    /// The version of the approval: 0 if its outcome is unknown, `None` if nobody else sent one.
    pub approved: Option<u64>,
    /// The version of an acknowledged cancellation or kill switch.
    pub stopped: Option<u64>,
    /// Whether it ended in the state `applied`.
    pub is_applied: bool,
    /// The versions and values in the history of the policy and its overlay, without those of the cancellation and the kill switch.
    pub writes: Vec<(u64, String)>,
}

/// Judges all releases of a run.
pub fn check(releases: &[Release], windows: &[Window], holds: &[Hold]) -> Verdict<Rule> {
    let mut complaints = Complaints::default();
    for hold in holds {
        let period = hold.held..hold.enabled.unwrap_or(u64::MAX);
        if hold.lifts.iter().any(|version| period.contains(version)) {
            complaints.add(Rule::Lifted, format!("{hold:?}"));
        }
    }
    for window in windows {
        if let Some(rule) = window.broken_rule() {
            complaints.add(rule, format!("{window:?}"));
        }
    }
    for release in releases {
        let (writes, versions) = (&release.writes, || {
            release.writes.iter().map(|write| write.0)
        });
        let broken = [
            (
                Rule::Repeated,
                writes.len() > release.steps
                    || writes.windows(2).any(|pair| pair[0].1 == pair[1].1),
            ),
            (
                Rule::Lost,
                release.is_applied && writes.len() < release.steps,
            ),
            (
                Rule::Unapproved,
                versions()
                    .any(|version| release.approved.is_none_or(|approved| version < approved)),
            ),
            (
                Rule::AfterStop,
                versions().any(|version| release.stopped.is_some_and(|stopped| version > stopped)),
            ),
        ];
        for (rule, _) in broken.into_iter().filter(|(_, is_broken)| *is_broken) {
            let Release {
                pending,
                steps,
                approved,
                stopped,
                ..
            } = release;
            complaints.add(
                rule,
                format!(
                    "{pending} has {steps} steps, approved {approved:?}, stopped {stopped:?}; \
                     written at {:?}",
                    Vec::from_iter(versions().take(10))
                ),
            );
        }
    }
    complaints.verdict(
        || match releases.iter().filter(|release| release.is_applied).count() {
            0 => Verdict::Unknown("no pending change was applied".into()),
            _ if holds.is_empty() => Verdict::Unknown("no flag was held".into()),
            applied => Verdict::Valid(format!(
                "{} pending changes, {applied} of them applied; {} holds; {} windows closed",
                releases.len(),
                holds.len(),
                windows
                    .iter()
                    .filter(|window| window.closed.is_some())
                    .count()
            )),
        },
    )
}
