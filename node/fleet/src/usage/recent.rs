//! Which services have read which flags within a day.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::EnvironmentKey;

use super::{Selection, Usage};
use crate::usage_ledger::ReadResult;

const PERIOD_MS: u64 = 24 * 3_600_000;
/// A member that takes longer is left out. Voters have copies of all but its latest counts.
const GATHER_MAX: Duration = Duration::from_secs(1);

pub struct RecentReaders {
    /// By flag. The empty key has those that read all flags at once.
    services: BTreeMap<String, BTreeSet<String>>,
    gathered_at: Duration,
}

impl RecentReaders {
    pub fn of(&self, flag: &str) -> impl Iterator<Item = &String> {
        self.services.get(flag).into_iter().flatten()
    }

    /// `None` if it may read any flag: it reads them all at once, or has not reported.
    pub fn flags_of(&self, service: &str) -> Option<Vec<&str>> {
        let read = self
            .services
            .iter()
            .filter(|(_, services)| services.contains(service));
        let flags = Vec::from_iter(read.map(|(flag, _)| flag.as_str()));
        (!flags.first()?.is_empty()).then_some(flags)
    }
}

impl Usage {
    /// Reuses a result that is younger than `age_max`.
    pub async fn recent_readers(
        &self,
        environment: &EnvironmentKey,
        age_max: Duration,
    ) -> Arc<RecentReaders> {
        let gathered_at = self.context.clock.monotonic();
        let cached = self.with(environment.as_str(), |record, _| record.readers.clone());
        if let Some(cached) = cached.filter(|one| gathered_at < one.gathered_at + age_max) {
            return cached;
        }
        let selection = Selection::since(self.context.time_ms().saturating_sub(PERIOD_MS));
        let mut services = BTreeMap::<_, BTreeSet<_>>::new();
        for (series, totals) in self
            .gather(environment, selection, GATHER_MAX)
            .await
            .summary
            .totals
        {
            if series.result != ReadResult::Lost {
                services
                    .entry(series.flag)
                    .or_default()
                    .extend(totals.into_keys());
            }
        }
        let readers = Arc::new(RecentReaders {
            services,
            gathered_at,
        });
        self.with(environment.as_str(), |record, _| {
            record.readers = Some(readers.clone())
        });
        readers
    }
}
