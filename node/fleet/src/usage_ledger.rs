//! What one run of one node has counted in one environment. Pure.
//!
//! Only that run writes its ledger and its buckets, so other members merge them by taking the newer copy, and no
//! evaluation is counted twice. The layouts are stored, and part of the peer protocol.

use std::collections::BTreeMap;

use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

const SERIES_MAX: usize = 100_000;
const SERVICES_MAX: usize = 1_000;
const TOTALS_MAX: usize = 200_000;
/// Series of flags that do not exist: in all, and added by one service.
const UNKNOWN_MAX: usize = 1_000;
const UNKNOWN_PER_SERVICE_MAX: usize = 100;
/// Stands for the services beyond the limits.
const OTHER_SERVICES: &str = "(other services)";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReadResult {
    Variant,
    Default,
    NotFound,
    WrongType,
    MissingAttribute,
    WrongAttributeType,
    /// A read of all flags.
    Bulk,
    /// Reads that a client or this node could not count.
    Lost,
    /// Counted beside a boolean read. The name is the default that the caller passed. Needs feature level 16.
    CallerDefault,
}

impl ReadResult {
    const REPORTED: [Self; 7] = [
        Self::Variant,
        Self::Default,
        Self::NotFound,
        Self::WrongType,
        Self::MissingAttribute,
        Self::WrongAttributeType,
        Self::Bulk,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Variant => "variant",
            Self::Default => "default",
            Self::NotFound => "not_found",
            Self::WrongType => "wrong_type",
            Self::MissingAttribute => "missing_attribute",
            Self::WrongAttributeType => "wrong_attribute_type",
            Self::Bulk => "bulk",
            Self::Lost => "lost",
            Self::CallerDefault => "caller_default",
        }
    }

    pub fn from_report(word: &str) -> Option<Self> {
        Self::REPORTED.into_iter().find(|one| one.as_str() == word)
    }

    /// Whether it is counted beside the result of a read, not as one.
    pub fn is_beside_read(self) -> bool {
        self.is_about_attribute() || self == Self::CallerDefault
    }

    pub fn is_about_attribute(self) -> bool {
        matches!(self, Self::MissingAttribute | Self::WrongAttributeType)
    }

    pub fn is_mistake(self) -> bool {
        self.is_about_attribute() || matches!(self, Self::NotFound | Self::WrongType)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Series<Text = String> {
    /// Empty for bulk reads and lost ones.
    pub flag: Text,
    pub result: ReadResult,
    /// The variant, the attribute, or the restrictions of a bulk reader.
    pub name: Text,
}

impl<Text: AsRef<str> + Default> Series<Text> {
    pub fn without_flag(result: ReadResult) -> Self {
        Self {
            flag: Text::default(),
            result,
            name: Text::default(),
        }
    }

    /// Whether it counts the bulk reads of a token without restrictions.
    pub fn reads_any_flag(&self) -> bool {
        self.result == ReadResult::Bulk && self.name.as_ref().is_empty()
    }

    /// Identifies the series. `buffer` is scratch space.
    fn digest(&self, buffer: &mut Vec<u8>) -> u128 {
        buffer.clear();
        buffer.extend_from_slice(self.flag.as_ref().as_bytes());
        // UTF-8 never has 0xff, so it marks the end of the flag.
        buffer.extend_from_slice(&[0xff, self.result as u8]);
        buffer.extend_from_slice(self.name.as_ref().as_bytes());
        xxh3_128(buffer)
    }

    /// The same series with another string type, owned or borrowed.
    pub fn convert<'a, Other: From<&'a str>>(&'a self) -> Series<Other> {
        Series {
            flag: self.flag.as_ref().into(),
            result: self.result,
            name: self.name.as_ref().into(),
        }
    }
}

/// A series that borrows from a report, and its number of reads.
pub type ReadCount<'a> = (Series<&'a str>, u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Total {
    pub count: u64,
    pub first_ms: u64,
    pub last_ms: u64,
}

impl Total {
    pub fn at(time_ms: u64, count: u64) -> Self {
        Self {
            count,
            first_ms: time_ms,
            last_ms: time_ms,
        }
    }

    pub fn add(&mut self, other: Self) {
        if *self == Self::default() {
            self.first_ms = other.first_ms;
        }
        self.first_ms = self.first_ms.min(other.first_ms);
        self.count = self.count.saturating_add(other.count);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

/// How far a copy of a ledger reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Identifies the ledger.
    pub id: u64,
    pub node: String,
    pub since_ms: u64,
    /// The copy has everything that was counted before this time.
    pub until_ms: u64,
    /// Whether nothing was counted later.
    pub(crate) is_closed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Only grows, so that a position identifies a series.
    pub series: Vec<Series>,
    /// By service and position.
    pub totals: BTreeMap<String, BTreeMap<u32, Total>>,
    /// When a client that does not report counts was last active, and which.
    pub unreported: Option<(u64, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    Minute,
    Hour,
}

impl Step {
    pub const ALL: [Self; 2] = [Self::Minute, Self::Hour];

    pub const fn ms(self) -> u64 {
        match self {
            Self::Minute => MINUTE_MS,
            Self::Hour => HOUR_MS,
        }
    }

    pub const fn retention_ms(self) -> u64 {
        match self {
            Self::Minute => 3 * HOUR_MS,
            Self::Hour => 30 * DAY_MS,
        }
    }

    /// The end of the bucket that contains this time.
    pub fn end_after(self, time_ms: u64) -> u64 {
        (time_ms / self.ms() + 1) * self.ms()
    }
}

/// The counts of one minute or hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    pub step: Step,
    pub end_ms: u64,
    /// LEB128 numbers in pairs: how many series to skip, and the count of the next one.
    pub(crate) packed: Vec<u8>,
}

impl Bucket {
    fn pack(step: Step, end_ms: u64, counts: &[u64]) -> Self {
        let mut packed = Vec::new();
        let mut skipped = 0;
        for &count in counts {
            if count == 0 {
                skipped += 1;
                continue;
            }
            for mut number in [std::mem::take(&mut skipped), count] {
                while number >= 0x80 {
                    packed.push(number as u8 | 0x80);
                    number >>= 7;
                }
                packed.push(number as u8);
            }
        }
        Self {
            step,
            end_ms,
            packed,
        }
    }

    /// The position and the count of each series that was read.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (u64, u64)> {
        let encoded = self.packed.split_inclusive(|byte| *byte < 0x80);
        let mut numbers = encoded.map(|bytes| {
            let digits = bytes.iter().rev().map(|byte| u64::from(byte & 0x7f));
            digits.fold(0, |number, digit| number << 7 | digit)
        });
        let mut next = 0_u64;
        std::iter::from_fn(move || {
            let position = next.saturating_add(numbers.next()?);
            next = position.saturating_add(1);
            Some((position, numbers.next()?))
        })
    }
}

/// What brings a copy of a ledger up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The copy must reach this far already.
    pub from_ms: u64,
    pub head: Head,
    pub ledger: Ledger,
    /// Those that end after `from_ms`.
    pub buckets: Vec<Bucket>,
}

/// How far each ledger is known, by id.
pub type Known = BTreeMap<u64, u64>;

/// What a member has that the caller lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LedgerNews {
    pub updates: Vec<Update>,
    pub has_more: bool,
    /// What the member has.
    pub known: Known,
    /// The ledger that it is writing.
    pub open: Option<u64>,
}

/// The ledger that this node is writing.
#[derive(Debug, Default)]
pub struct Counter {
    pub head: Head,
    pub ledger: Ledger,
    /// How far the stored copy reaches.
    saved_ms: u64,
    /// By the digest of the series.
    positions: HashMap<u128, u32>,
    /// By end and step. A bucket stays until it has ended and is saved.
    open: BTreeMap<(u64, Step), Vec<u64>>,
    /// How many series of unknown flags each service has added.
    unknown: BTreeMap<String, usize>,
    totals_len: usize,
    has_hit_limit: bool,
}

impl Counter {
    pub fn new(id: u64, node: String, now_ms: u64) -> Self {
        let head = Head {
            id,
            node,
            since_ms: now_ms,
            until_ms: now_ms,
            is_closed: false,
        };
        Self {
            head,
            ..Self::default()
        }
    }

    /// Counts the reads of one series, at `read.last_ms`.
    pub fn add(&mut self, service: &str, series: Series, flag_exists: bool, read: Total) {
        let reads = [(series.convert(), read.count)];
        self.add_report(service, &reads, |_| flag_exists, read.last_ms);
    }

    /// Counts the reads of one report. What exceeds a limit is counted as lost, or for "other services".
    pub(crate) fn add_report(
        &mut self,
        service: &str,
        reads: &[ReadCount<'_>],
        flag_exists: impl Fn(&str) -> bool,
        now_ms: u64,
    ) {
        let is_crowded =
            self.ledger.totals.len() >= SERVICES_MAX && !self.ledger.totals.contains_key(service);
        let service = if is_crowded { OTHER_SERVICES } else { service };
        self.has_hit_limit |= is_crowded;
        let mut counts = Vec::with_capacity(reads.len());
        for (&(series, count), known) in reads.iter().zip(self.known_positions(reads)) {
            debug_assert!(
                known.is_none_or(|at| self.ledger.series[at as usize].convert() == series)
            );
            let mut position = known.or_else(|| self.position(service, series, &flag_exists));
            self.has_hit_limit |= position.is_none();
            if position.is_none() && !series.result.is_beside_read() {
                position = self.position(service, Series::without_flag(ReadResult::Lost), |_| true);
            }
            counts.extend(position.map(|position| (position, count)));
        }
        if !counts.is_empty() {
            self.add_to_totals(service, &counts, now_ms);
            self.add_to_buckets(&counts, now_ms);
        }
    }

    fn known_positions(&self, reads: &[ReadCount<'_>]) -> Vec<Option<u32>> {
        let mut buffer = Vec::new();
        let digests = Vec::from_iter(reads.iter().map(|(series, _)| series.digest(&mut buffer)));
        // Most lookups miss the CPU's caches. In a short loop of their own, the misses overlap.
        let position = |digest| self.positions.get(digest).copied();
        digests.iter().map(position).collect()
    }

    fn add_to_totals(&mut self, service: &str, counts: &[(u32, u64)], now_ms: u64) {
        let mut totals = self.ledger.totals.get_mut(service);
        for &(position, count) in counts {
            let read = Total::at(now_ms, count);
            if let Some(total) = totals.as_mut().and_then(|all| all.get_mut(&position)) {
                total.add(read);
            } else {
                self.new_total(service, position).add(read);
                totals = self.ledger.totals.get_mut(service);
            }
        }
    }

    fn add_to_buckets(&mut self, counts: &[(u32, u64)], now_ms: u64) {
        // A clock that was set back must not reopen a saved bucket.
        let time_ms = now_ms.max(self.head.until_ms);
        for step in Step::ALL {
            let bucket = self.open.entry((step.end_after(time_ms), step));
            let bucket = bucket.or_default();
            bucket.resize(self.ledger.series.len(), 0);
            for &(position, count) in counts {
                let sum = &mut bucket[position as usize];
                *sum = sum.saturating_add(count);
            }
        }
    }

    fn position(
        &mut self,
        service: &str,
        series: Series<&str>,
        flag_exists: impl Fn(&str) -> bool,
    ) -> Option<u32> {
        let key = series.digest(&mut Vec::new());
        if let Some(position) = self.positions.get(&key) {
            return Some(*position);
        }
        if self.positions.len() >= SERIES_MAX && !series.flag.is_empty() {
            return None;
        }
        if !flag_exists(series.flag) {
            let in_all: usize = self.unknown.values().sum();
            let added = self.unknown.entry(service.into()).or_default();
            if in_all >= UNKNOWN_MAX || *added >= UNKNOWN_PER_SERVICE_MAX {
                return None;
            }
            *added += 1;
        }
        let position = self.ledger.series.len() as u32;
        self.ledger.series.push(series.convert());
        self.positions.insert(key, position);
        Some(position)
    }

    fn new_total(&mut self, mut service: &str, position: u32) -> &mut Total {
        if self.totals_len >= TOTALS_MAX {
            self.has_hit_limit = true;
            service = OTHER_SERVICES;
        }
        self.totals_len += 1;
        let of_service = self.ledger.totals.entry(service.into()).or_default();
        of_service.entry(position).or_default()
    }

    /// Whether to begin a new ledger, which frees the places of flags and services that are gone.
    pub(crate) fn is_worn(&self, now_ms: u64) -> bool {
        let age_ms = now_ms.saturating_sub(self.head.since_ms);
        age_ms > Step::Hour.retention_ms() || (self.has_hit_limit && age_ms > DAY_MS)
    }

    /// What to save. Call `saved` when it is stored.
    pub fn update(&mut self, now_ms: u64) -> Update {
        self.head.until_ms = now_ms.max(self.head.until_ms + 1);
        self.open
            .retain(|(end_ms, step), _| end_ms + step.retention_ms() > now_ms);
        let buckets = self.open.iter();
        let buckets = buckets.map(|((end_ms, step), counts)| Bucket::pack(*step, *end_ms, counts));
        Update {
            from_ms: self.saved_ms,
            head: self.head.clone(),
            ledger: self.ledger.clone(),
            buckets: buckets.collect(),
        }
    }

    pub(crate) fn saved(&mut self, until_ms: u64) {
        self.saved_ms = until_ms;
        self.open.retain(|(end_ms, _), _| *end_ms > until_ms);
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub(crate) fn variant(flag: &str, name: &str) -> Series {
        Series {
            flag: flag.into(),
            result: ReadResult::Variant,
            name: name.into(),
        }
    }

    pub fn read(count: u64, last_ms: u64) -> Total {
        Total::at(last_ms, count)
    }

    #[test]
    fn the_bytes_of_a_bucket_are_frozen() {
        let bucket = Bucket::pack(Step::Minute, 0, &[5, 0, 0, 300, 0, u64::MAX]);
        assert_eq!(bucket.packed[..7], [0, 5, 2, 0xac, 0x02, 1, 0xff]);
        let counts = Vec::from_iter(bucket.counts());
        assert_eq!(counts, [(0, 5), (3, 300), (5, u64::MAX)]);
    }

    #[test]
    fn a_service_with_random_keys_loses_them_and_does_not_hide_the_typo_of_another() {
        let mut counter = Counter::new(1, "n1".into(), 0);
        for n in 0..5_000 {
            counter.add("noisy", variant(&format!("k{n}"), ""), false, read(1, 0));
        }
        counter.add("shop", variant("typo", ""), false, read(1, 0));
        let Ledger { series, totals, .. } = &counter.ledger;
        assert_eq!(series.len(), 102);
        assert_eq!(series[100], Series::without_flag(ReadResult::Lost));
        assert_eq!(totals["noisy"][&100].count, 4_900);
        assert_eq!(series[101].flag, "typo");
        assert!(!counter.is_worn(DAY_MS) && counter.is_worn(DAY_MS + 1));
    }

    #[test]
    fn services_beyond_the_limit_are_counted_together() {
        let mut counter = Counter::new(1, "n1".into(), 0);
        for n in 0..SERVICES_MAX + 7 {
            counter.add(&format!("pod-{n}"), variant("f", "on"), true, read(1, 0));
        }
        assert_eq!(counter.ledger.totals[OTHER_SERVICES][&0].count, 7);
    }

    #[test]
    fn a_series_that_a_report_repeats_has_one_total() {
        let mut counter = Counter::new(1, "n1".into(), 0);
        let [on, off] = ["on", "off"].map(|name| variant("f", name));
        let reads = [(on.convert(), 1), (off.convert(), 2), (on.convert(), 4)];
        counter.add_report("shop", &reads, |_| true, 10);
        assert_eq!(counter.ledger.series, [on, off]);
        let totals = [(0, read(5, 10)), (1, read(2, 10))];
        assert_eq!(counter.ledger.totals["shop"], totals.into());
        assert_eq!(Vec::from_iter(counter.open.into_values()), [[5, 2], [5, 2]]);
    }

    #[test]
    fn a_report_that_reaches_the_limit_of_totals_keeps_its_earlier_ones() {
        let mut counter = Counter::new(1, "n1".into(), 0);
        counter.totals_len = TOTALS_MAX - 1;
        let [on, off] = ["on", "off"].map(|name| variant("f", name));
        let reads = [(on.convert(), 1), (off.convert(), 2), (on.convert(), 4)];
        counter.add_report("shop", &reads, |_| true, 10);
        let totals = &counter.ledger.totals;
        assert_eq!(totals["shop"], [(0, read(5, 10))].into());
        assert_eq!(totals[OTHER_SERVICES], [(1, read(2, 10))].into());
    }

    #[test]
    fn a_digest_depends_on_the_result_and_on_where_the_flag_ends() {
        let digest = |series: Series| series.digest(&mut Vec::new());
        assert_ne!(digest(variant("a\0", "b")), digest(variant("a", "\0b")));
        let bulk = Series::without_flag(ReadResult::Bulk);
        assert_ne!(digest(variant("", "")), digest(bulk));
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_overwrite_a_saved_bucket() {
        let mut counter = Counter::new(1, "n1".into(), 0);
        counter.add("shop", variant("f", "on"), true, read(5, 10));
        let until_ms = counter.update(MINUTE_MS).head.until_ms;
        counter.saved(until_ms);
        counter.add("shop", variant("f", "on"), true, read(2, 20));
        let buckets = counter.update(30).buckets;
        let buckets = buckets.iter().map(|one| (one.end_ms, one.counts().next()));
        let expected = [(2 * MINUTE_MS, Some((0, 2))), (HOUR_MS, Some((0, 7)))];
        assert_eq!(Vec::from_iter(buckets), expected);
    }
}
