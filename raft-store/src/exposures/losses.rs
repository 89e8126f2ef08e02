//! Spans of time of which events may be missing for another reason than eviction.
//!
//! Each is a [side record](super::side_records).

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Exposures, lock};
use crate::legacy::events as legacy;
use crate::storage::tail::Field;

const LOSS: Field<Loss> = Field::new("loss");
/// A loss that follows another one within this time extends it, which bounds their number.
const GAP_MAX_MS: u64 = 86_400_000;

/// Why events may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LossCause {
    /// The cluster was recovered from a backup or a survivor.
    Recovery,
    /// The experiment was restored from a backup, which has no events.
    Restore,
    /// The only copy of the events was damaged.
    Damage,
    /// Events of browser tokens were rejected, because their budget was full.
    #[serde(rename = "browsers")]
    BrowserBudget,
    /// A member stopped, because the others had forgotten writes, and so perhaps events.
    Divergence,
}

/// A span of time, in Unix milliseconds, of which events may be missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Why.
    pub cause: LossCause,
    /// Its start; 0 for all that was before its end.
    pub since_ms: u64,
    /// Its end.
    pub until_ms: u64,
    /// Empty for all environments; else an environment, or that and an experiment, with a space between them.
    pub(super) scope: String,
}

impl Loss {
    /// A loss in all environments.
    pub fn new(cause: LossCause, since_ms: u64, until_ms: u64) -> Self {
        let scope = String::new();
        Self {
            cause,
            since_ms,
            until_ms,
            scope,
        }
    }

    /// The same in one environment, and perhaps in one of its experiments.
    #[must_use]
    pub fn only(self, environment: &str, experiment: Option<&str>) -> Self {
        let scope = experiment.map_or(environment.into(), |key| format!("{environment} {key}"));
        Self { scope, ..self }
    }

    /// The name of its side record. It omits the end, so that an extension replaces the record.
    fn record_name(&self) -> String {
        let cause = serde_json::json!(self.cause);
        let cause = cause.as_str().unwrap_or_default();
        format!("lost {cause} {} {}", self.since_ms, self.scope)
    }
}

impl Exposures {
    /// The losses of every environment.
    pub fn all_losses(&self) -> Vec<Loss> {
        let side_records = lock(&self.side_records);
        let losses = side_records.iter().filter_map(|(name, record)| {
            let loss = record.tail.get(&LOSS);
            loss.or_else(|| legacy::loss(name, record.checkpoint.lost_until_ms))
        });
        losses.collect()
    }

    /// The losses of an environment, and those of one of its experiments.
    pub fn losses(&self, environment: &str, experiment: Option<&str>) -> Vec<Loss> {
        let mut losses = self.all_losses();
        losses.retain(|loss| match loss.scope.split_once(' ') {
            Some((name, key)) => name == environment && Some(key) == experiment,
            None => loss.scope.is_empty() || loss.scope == environment,
        });
        losses
    }

    /// Records a loss. It is saved with the next write, and copied by the other nodes.
    pub fn record_loss(&self, loss: &Loss) {
        let is_extended = |earlier: &Loss| {
            (earlier.cause, &earlier.scope) == (loss.cause, &loss.scope)
                && (earlier.since_ms..earlier.until_ms.saturating_add(GAP_MAX_MS))
                    .contains(&loss.since_ms)
        };
        let earlier = self.all_losses().into_iter().find(is_extended);
        let since_ms = earlier.map_or(loss.since_ms, |earlier| earlier.since_ms);
        let loss = Loss {
            since_ms,
            ..loss.clone()
        };
        let name = loss.record_name();
        let mut side_records = lock(&self.side_records);
        let mut record = side_records.with_field(&name, &LOSS, &loss);
        // Of two records, the one that ends later holds.
        record.checkpoint.sequence = loss.until_ms;
        side_records.keep(&name, record);
    }

    /// Whether this store has lost events that it had made durable, because its files were damaged, deleted or truncated.
    /// That holds across restarts, until [`Exposures::settle_loss`].
    pub fn lacks_events(&self) -> bool {
        self.log.has_lost()
    }

    /// Ends [`Exposures::lacks_events`], once the events were copied again or their loss was recorded.
    ///
    /// # Errors
    /// As [`Exposures::ingest`].
    pub fn settle_loss(&self, now: Duration) -> io::Result<()> {
        self.save(now)?;
        self.log.accept_loss()
    }

    /// Saves what was recorded.
    pub(crate) fn save(&self, now: Duration) -> io::Result<()> {
        self.update(now, |_, _| {})
    }
}
