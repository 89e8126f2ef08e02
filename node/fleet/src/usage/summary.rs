//! Adds up the stored ledgers of an environment.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::archive::Archive;
use crate::usage_ledger::{Head, ReadResult, Series, Step, Total};

/// What the ledgers say about the selected series since a time.
#[derive(Debug, Default)]
pub struct Summary {
    /// By series and service, for the services that read since then. A count also includes their earlier reads.
    pub totals: BTreeMap<Series, BTreeMap<String, Total>>,
    /// By series and the end of the bucket, if asked for.
    pub buckets: BTreeMap<Series, BTreeMap<u64, u64>>,
    /// When a client that does not report counts was last active, and which.
    pub unreported: Option<(u64, String)>,
    /// Ledgers that may have had more than is stored.
    pub(crate) unclosed: Vec<Head>,
}

pub struct Selection {
    pub from_ms: u64,
    /// Series without a flag are always selected.
    pub flags: Option<BTreeSet<String>>,
    /// The buckets to read.
    pub step: Option<Step>,
}

impl Selection {
    /// All flags, without buckets.
    pub fn since(from_ms: u64) -> Self {
        Self {
            from_ms,
            flags: None,
            step: None,
        }
    }
}

impl Summary {
    pub(super) fn read(archive: Archive<'_>, selection: &Selection) -> io::Result<Self> {
        let Selection { from_ms, flags, .. } = selection;
        let is_selected = |series: &Series| {
            series.flag.is_empty() || flags.as_ref().is_none_or(|all| all.contains(&series.flag))
        };
        let mut summary = Self::default();
        for head in archive.heads()? {
            if head.until_ms < *from_ms {
                continue;
            }
            let ledger = archive.ledger(head.id)?;
            let selected = (0..)
                .zip(&ledger.series)
                .filter(|(_, one)| is_selected(one));
            let selected: BTreeMap<u64, &Series> = selected.collect();
            for (service, totals) in &ledger.totals {
                for (position, total) in totals.iter().filter(|(_, one)| one.last_ms >= *from_ms) {
                    if let Some(series) = selected.get(&u64::from(*position)) {
                        let services = summary.totals.entry((*series).clone()).or_default();
                        services.entry(service.clone()).or_default().add(*total);
                    }
                }
            }
            if let Some(step) = selection.step {
                archive.buckets(head.id, step, *from_ms, |bucket| {
                    for (position, count) in bucket.counts() {
                        if let Some(series) = selected.get(&position) {
                            let buckets = summary.buckets.entry((*series).clone()).or_default();
                            let sum = buckets.entry(bucket.end_ms).or_default();
                            *sum = sum.saturating_add(count);
                        }
                    }
                })?;
            }
            let unreported = ledger.unreported.filter(|(at_ms, _)| at_ms >= from_ms);
            summary.unreported = summary.unreported.max(unreported);
            summary.unclosed.extend((!head.is_closed).then_some(head));
        }
        Ok(summary)
    }

    /// The series of a flag, each with its totals by service.
    pub(super) fn series_of<'a>(
        &'a self,
        flag: &str,
    ) -> impl Iterator<Item = (&'a Series, &'a BTreeMap<String, Total>)> {
        let first = Series {
            flag: flag.into(),
            ..Series::without_flag(ReadResult::Variant)
        };
        let all = self.totals.range(first..);
        all.take_while(move |(series, _)| series.flag == flag)
    }

    /// The reads of a flag by service. With the empty key, the bulk reads.
    pub fn readers(&self, flag: &str) -> BTreeMap<&str, Total> {
        let reads = self
            .series_of(flag)
            .filter(|(series, _)| !series.result.is_beside_read())
            .filter(|(series, _)| series.result != ReadResult::Lost);
        let mut readers = BTreeMap::<_, Total>::new();
        for (service, total) in reads.flat_map(|(_, services)| services) {
            readers.entry(service.as_str()).or_default().add(*total);
        }
        readers
    }
}
