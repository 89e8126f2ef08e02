//! The alerts that have disabled a flag, so that their repeats do not.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoredValue;

/// The alerts that have disabled a flag in an environment. It exists until the policy is deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AlertRecord {
    /// The latest firing of each alert, by start time.
    pub firings: Vec<AlertFiring>,
    /// Alerts that started up to this time are no longer listed, and count as handled. In Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten_ms: Option<u64>,
}

/// One firing of an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertFiring {
    /// The name of the alert.
    pub name: String,
    /// Identifies the labels of the alert.
    pub fingerprint: String,
    /// When it began to fire, by its sender's clock, in Unix milliseconds.
    pub started_ms: u64,
}

impl AlertRecord {
    /// How many alerts are listed.
    pub const FIRINGS_MAX: usize = 100;

    /// Whether this firing, or a later one of the same alert, was handled.
    pub fn has(&self, firing: &AlertFiring) -> bool {
        let covers = |known: &AlertFiring| {
            known.fingerprint == firing.fingerprint && known.started_ms >= firing.started_ms
        };
        self.forgotten_ms >= Some(firing.started_ms) || self.firings.iter().any(covers)
    }

    /// Adds the firings that it lacks, and returns whether there were any.
    pub(crate) fn add(&mut self, mut firings: Vec<AlertFiring>) -> bool {
        firings.retain(|firing| !self.has(firing));
        let is_news = !firings.is_empty();
        for firing in firings {
            self.firings
                .retain(|known| known.fingerprint != firing.fingerprint);
            self.firings.push(firing);
        }
        self.firings.sort_by_key(|firing| firing.started_ms);
        let excess = self.firings.len().saturating_sub(Self::FIRINGS_MAX);
        let forgotten = self.firings.drain(..excess).map(|firing| firing.started_ms);
        self.forgotten_ms = self.forgotten_ms.max(forgotten.max());
        is_news
    }
}

impl StoredValue for AlertRecord {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn firing(alert: u64, started_ms: u64) -> AlertFiring {
        let fingerprint = alert.to_string();
        AlertFiring {
            name: "Errors".into(),
            fingerprint,
            started_ms,
        }
    }

    #[test]
    fn only_a_later_firing_or_another_alert_is_new() {
        let mut record = AlertRecord::default();
        assert!(record.add(vec![firing(1, 10)]));
        assert!(!record.add(vec![firing(1, 10), firing(1, 9)]));
        assert!(record.add(vec![firing(2, 5)]));
        assert!(record.add(vec![firing(1, 11)]));
        assert_eq!(record.firings, [firing(2, 5), firing(1, 11)]);
    }

    #[test]
    fn an_alert_that_is_no_longer_listed_stays_handled() {
        let mut record = AlertRecord::default();
        let all = Vec::from_iter((0..500).map(|alert| firing(alert, alert)));
        assert!(record.add(all.clone()));
        assert_eq!(record.firings.len(), AlertRecord::FIRINGS_MAX);
        assert!(!record.add(all));
        assert!(record.add(vec![firing(0, 600)]));
    }
}
