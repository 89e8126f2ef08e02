//! The times in which an experiment's groups were treated alike.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoredValue;

/// When no subject reached the experiment with the same key. It exists until the experiment is deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PauseRecord {
    /// Oldest first.
    pub pauses: Vec<Pause>,
}

/// One pause.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pause {
    /// The start, in Unix milliseconds.
    pub since_ms: u64,
    /// The end, unless it goes on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Why it began.
    pub cause: String,
}

impl PauseRecord {
    /// Beyond this number, the two pauses with the least time between them become one.
    pub const PAUSES_MAX: usize = 100;

    /// Begins a pause if there is a cause, and ends one if there is none. Returns whether that is a change.
    pub fn set(&mut self, cause: Option<String>, now_ms: u64) -> bool {
        let open = self
            .pauses
            .last_mut()
            .filter(|pause| pause.until_ms.is_none());
        match (open, cause) {
            (Some(open), None) => open.until_ms = Some(now_ms.max(open.since_ms)),
            (None, Some(cause)) => self.pauses.push(Pause {
                since_ms: now_ms,
                until_ms: None,
                cause,
            }),
            _ => return false,
        }
        let gap = |at: &usize| {
            self.pauses[*at]
                .since_ms
                .saturating_sub(self.pauses[at - 1].until_ms.unwrap_or(0))
        };
        if self.pauses.len() > Self::PAUSES_MAX
            && let Some(at) = (1..self.pauses.len()).min_by_key(gap)
        {
            self.pauses[at - 1].until_ms = self.pauses.remove(at).until_ms;
        }
        true
    }

    /// Opens a pause in the past, in place of those that began later.
    pub(crate) fn open_since(&mut self, cause: &str, since_ms: u64) {
        self.pauses.retain(|pause| pause.since_ms < since_ms);
        match self.pauses.last_mut() {
            Some(last) if last.until_ms.is_none_or(|until_ms| until_ms >= since_ms) => {
                last.until_ms = None;
            }
            _ => _ = self.set(Some(cause.into()), since_ms),
        }
    }
}

impl StoredValue for PauseRecord {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_pauses_merge_where_they_are_closest() {
        let mut record = PauseRecord::default();
        for n in 0..=PauseRecord::PAUSES_MAX as u64 {
            assert!(record.set(Some("off".into()), n * 10));
            assert!(!record.set(Some("still off".into()), n * 10 + 1));
            assert!(record.set(None, n * 10 + if n == 7 { 9 } else { 2 }));
        }
        assert_eq!(record.pauses.len(), PauseRecord::PAUSES_MAX);
        assert_eq!(
            (record.pauses[7].since_ms, record.pauses[7].until_ms),
            (70, Some(82))
        );
    }
}
