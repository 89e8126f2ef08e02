//! What the members together know about an environment's usage, and in words what they may have missed.

use std::collections::{BTreeMap, BTreeSet};

use pennon_editing::cleanup::Received;
use pennon_evaluator::{EnvironmentKey, StateKey};
use pennon_raft_store::exposures::LastUsed;
use pennon_raft_store::machine::Machine;

use super::{BulkScope, Summary};
use crate::protocol::readers::REPORT_DELAY_MS;
use crate::roster::Census;
use crate::usage_ledger::{ReadResult, Series, Total};

/// Services named in one message.
const NAMED_MAX: usize = 5;

#[derive(Debug, Default)]
pub struct Gathered {
    pub(crate) from_ms: u64,
    pub used: LastUsed,
    pub summary: Summary,
    /// The members that gave nothing.
    pub missing: BTreeSet<String>,
    /// In words, who may have read flags without reporting it.
    unheard: Vec<String>,
}

/// Reads of all the flags that a restricted token can get.
pub struct BulkRead<'a> {
    pub flags: BTreeSet<String>,
    pub services: BTreeMap<&'a str, Total>,
    /// Why one of those flags may have been used without a read of its own.
    pub doubt: String,
}

impl Gathered {
    pub(crate) fn since(from_ms: u64) -> Self {
        Self {
            from_ms,
            ..Self::default()
        }
    }

    /// A stopping node hands over only its counts, and they have more exact times.
    pub(super) fn add_counted_reads(&mut self) {
        for (series, services) in &self.summary.totals {
            let last_ms = services.values().map(|total| total.last_ms).max();
            let known_ms = match series.result {
                ReadResult::Lost => continue,
                ReadResult::Bulk if series.reads_any_flag() => &mut self.used.unreported_ms,
                ReadResult::Bulk => continue,
                _ => self.used.flags.entry(series.flag.clone()).or_default(),
            };
            *known_ms = last_ms.unwrap_or(0).max(*known_ms);
        }
    }

    /// Adds what the roster knows of readers that send no counts.
    pub fn with_roster(mut self, census: &Census, environment: &EnvironmentKey) -> Self {
        self.missing.extend(census.missing.iter().cloned());
        self.unheard.extend(census.unable_to_report(environment));
        let mut services = census.unreported_services(environment, self.from_ms);
        // A stored roster may lack the reports of a service whose counts are stored.
        services.retain(|service| {
            self.summary
                .totals
                .values()
                .all(|readers| !readers.contains_key(service))
        });
        self.unheard
            .extend(services.iter().take(NAMED_MAX).map(|service| {
                format!(
                    "service {service} ends without reporting its reads; close its client \
                     before it exits, or use pennon clients forget if it no longer runs"
                )
            }));
        if let more @ 1.. = services.len().saturating_sub(NAMED_MAX) {
            self.unheard.push(format!(
                "{more} more services end without reporting their reads"
            ));
        }
        self
    }

    /// By flag: its last use, and the flag that was read for it. A prerequisite is in use whenever a flag that needs it is.
    pub fn with_prerequisites(
        &self,
        view: &Machine,
        environment: &EnvironmentKey,
    ) -> BTreeMap<String, (u64, &str)> {
        let own = self.used.flags.iter();
        let mut used =
            BTreeMap::from_iter(own.map(|(flag, at)| (flag.clone(), (*at, flag.as_str()))));
        let mut pending = Vec::from_iter(used.clone());
        while let Some((flag, read)) = pending.pop() {
            let key = flag.parse().ok().map(|flag| StateKey::flag(&flag));
            let state = key.and_then(|key| view.compiled(environment)?.state(&key));
            let uses = state.iter().flat_map(|state| state.uses.iter());
            for needed in uses.filter_map(StateKey::as_flag) {
                if used.get(needed.as_str()).is_none_or(|(at, _)| *at < read.0) {
                    used.insert(needed.to_string(), read);
                    pending.push((needed.to_string(), read));
                }
            }
        }
        used
    }

    /// Whether each service that has read the flag since a time has got only type errors in its latest report.
    pub(crate) fn is_misread_by_all(&self, flag: &str, since_ms: u64) -> bool {
        let last_ms = |service: &str, result: ReadResult| {
            let all = self.summary.totals.iter();
            let own = all.filter(|(series, _)| series.flag == flag && series.result == result);
            own.filter_map(|(_, services)| Some(services.get(service)?.last_ms))
                .max()
        };
        let mut readers = self.summary.readers(flag);
        readers.retain(|_, total| total.last_ms >= since_ms);
        let is_broken = |service: &&str| {
            last_ms(service, ReadResult::WrongType) > last_ms(service, ReadResult::Variant)
        };
        !readers.is_empty() && readers.keys().all(is_broken)
    }

    /// Whether a service has read a flag since a time, and not only in vain.
    pub(crate) fn has_found(&self, service: &str, flag: &str, since_ms: u64) -> bool {
        let first = Series {
            flag: flag.into(),
            ..Series::without_flag(ReadResult::Variant)
        };
        let own = self.summary.totals.range(first..);
        own.take_while(|(series, _)| series.flag == flag)
            .filter(|(series, _)| series.result != ReadResult::NotFound)
            .filter(|(series, _)| series.result != ReadResult::CallerDefault)
            .filter_map(|(_, services)| services.get(service))
            .any(|total| total.last_ms > since_ms)
    }

    pub fn unreachable(&self) -> impl Iterator<Item = String> {
        let names = self.missing.iter();
        names.map(|name| format!("node {name} is unreachable or records no usage"))
    }

    fn unreported(&self) -> Option<String> {
        let (at_ms, client) = self.summary.unreported.as_ref()?;
        Some(format!(
            "{client} does not report counts, and was active at {}",
            minute(*at_ms)
        ))
    }

    /// Why a flag without a read may still have been used in the period.
    pub fn doubts(&self) -> Vec<String> {
        let since = self.used.since_ms.filter(|since| *since > self.from_ms);
        let since = since.map(|ms| format!("usage is recorded only since {}", minute(ms)));
        self.unreachable()
            .chain(since)
            .chain(self.blind_spots())
            .collect()
    }

    /// The bulk reads of restricted tokens. Each casts doubt only on its own flags.
    pub fn bulk_reads(&self, view: &Machine, environment: &EnvironmentKey) -> Vec<BulkRead<'_>> {
        let mut found = Vec::new();
        for (series, services) in self.summary.series_of("") {
            if series.result == ReadResult::Bulk
                && let Some(scope) = BulkScope::from_name(&series.name)
            {
                let services = by_name(services);
                let readers = describe_readers(&services);
                found.push(BulkRead {
                    flags: scope.flags(view, environment),
                    services,
                    doubt: format!("{} were read in bulk by {readers}", scope.words()),
                });
            }
        }
        found
    }

    /// The services that have read in bulk with a token that gets every flag.
    pub fn unrestricted_bulk_readers(&self) -> BTreeMap<&str, Total> {
        let all = self
            .summary
            .totals
            .get(&Series::without_flag(ReadResult::Bulk));
        all.map(by_name).unwrap_or_default()
    }

    /// What each service got in the latest report in which it read a flag by its key.
    pub fn received(&self, flag: &str) -> BTreeSet<(String, Received)> {
        let mut last_ms = BTreeMap::<(&str, Received), u64>::new();
        for (series, services) in self.summary.series_of(flag) {
            let received = match series.result {
                ReadResult::Variant => Received::Variant,
                result if result.is_beside_read() => continue,
                _ => Received::CodeDefault,
            };
            for (service, total) in services {
                let known_ms = last_ms.entry((service, received)).or_default();
                *known_ms = total.last_ms.max(*known_ms);
            }
        }
        // The instances of a service report at different times within a minute.
        let is_current = |service: &str, at_ms: u64| {
            let both = [Received::Variant, Received::CodeDefault];
            let mut times = both.iter().filter_map(|one| last_ms.get(&(service, *one)));
            times.all(|other_ms| at_ms + REPORT_DELAY_MS >= *other_ms)
        };
        last_ms
            .iter()
            .filter(|((service, _), at_ms)| is_current(service, **at_ms))
            .map(|((service, received), _)| (service.to_string(), *received))
            .collect()
    }

    /// Who may have read any flag without a count for it.
    pub fn blind_spots(&self) -> Vec<String> {
        let bulk = self.unrestricted_bulk_readers();
        let mut all = Vec::from_iter(self.unreported());
        if !bulk.is_empty() {
            all.push(format!(
                "all flags were read in bulk by {}",
                describe_readers(&bulk)
            ));
        }
        if all.is_empty() && self.used.unreported_ms >= self.from_ms {
            all.push(format!(
                "a client that does not report usage, or evaluates in bulk, was active at {}",
                minute(self.used.unreported_ms)
            ));
        }
        all.extend(self.unheard.iter().cloned());
        all
    }

    /// Why the counts of a flag may be too low. The summary must have buckets.
    pub fn gaps(&self) -> impl Iterator<Item = String> {
        let lost = Series::without_flag(ReadResult::Lost);
        let buckets = self.summary.buckets.get(&lost);
        let lost = buckets
            .zip(self.summary.totals.get(&lost))
            .map(|(buckets, services)| {
                let count = buckets
                    .values()
                    .fold(0, |sum, count| count.saturating_add(sum));
                let services = services.iter().map(|(name, total)| (name.as_str(), *total));
                format!(
                    "up to {count} evaluations of any flag are not counted, from {}",
                    describe_readers(&services.collect())
                )
            });
        let unclosed = self.summary.unclosed.iter().map(|head| {
            format!(
                "counts that node {} received after {} \
                 and before it stopped or lost contact are missing",
                head.node,
                minute(head.until_ms)
            )
        });
        self.unreachable()
            .chain(unclosed)
            .chain(lost)
            .chain(self.unreported())
            .chain(self.unheard.iter().cloned())
    }
}

fn by_name(services: &BTreeMap<String, Total>) -> BTreeMap<&str, Total> {
    let all = services.iter();
    all.map(|(name, total)| (name.as_str(), *total)).collect()
}

/// The latest readers, each with its last read.
pub fn describe_readers(readers: &BTreeMap<&str, Total>) -> String {
    let mut latest = Vec::from_iter(readers);
    latest.sort_by_key(|(_, total)| std::cmp::Reverse(total.last_ms));
    let named = latest.iter().take(NAMED_MAX);
    let named =
        named.map(|(service, total)| format!("{service} (last at {})", minute(total.last_ms)));
    let named = Vec::from_iter(named).join(", ");
    match readers.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Reports come once a minute, so seconds would be misleading.
pub fn minute(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok();
    let time = time.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(
        || time_ms.to_string(),
        |time| time.strftime("%F %R UTC").to_string(),
    )
}
