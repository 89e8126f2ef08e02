//! The ledgers of all members in this node's event store.
//!
//! ```text
//! "h" environment 0 ledger u64 BE                          Head
//! "l" environment 0 ledger u64 BE                          Ledger
//! "s" environment 0 ledger u64 BE  step u8  end u64 BE     Bucket
//! ```

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use pennon_raft_store::exposures::{Exposures, UsagePart};

use crate::usage_ledger::{Bucket, Head, Known, Ledger, Step, Update};

/// Updates in one message take about this many bytes. The rest follows in the next one.
const MESSAGE_LEN: usize = 4 << 20;
/// About what a series or a total takes in a message.
const ENTRY_LEN: usize = 40;

/// One environment's part of the store. The caller keeps concurrent writers away.
#[derive(Clone, Copy)]
pub(super) struct Archive<'a> {
    pub(super) store: &'a Exposures,
    pub(super) environment: &'a str,
}

impl Archive<'_> {
    fn key(&self, kind: u8, id: u64) -> Vec<u8> {
        let environment = self.environment.as_bytes();
        [&[kind], environment, &[0], &id.to_be_bytes()].concat()
    }

    fn bucket_key(&self, id: u64, step: Step, end_ms: u64) -> Vec<u8> {
        let ledger = self.key(b's', id);
        [&ledger[..], &[step as u8], &end_ms.to_be_bytes()].concat()
    }

    pub(super) fn heads(&self) -> io::Result<Vec<Head>> {
        let mut heads = Vec::new();
        let keys = self.key(b'h', 0)..=self.key(b'h', u64::MAX);
        self.store.usage_parts(keys, |_, head| heads.push(head))?;
        Ok(heads)
    }

    pub(super) fn known(&self) -> io::Result<Known> {
        let heads = self.heads()?.into_iter();
        Ok(heads.map(|head| (head.id, head.until_ms)).collect())
    }

    pub(super) fn ledger(&self, id: u64) -> io::Result<Ledger> {
        let key = self.key(b'l', id);
        let mut found = None;
        self.store
            .usage_parts(key.clone()..=key, |_, ledger| found = Some(ledger))?;
        found.ok_or_else(|| io::Error::other("a usage ledger is missing"))
    }

    /// Visits a ledger's buckets that end after a time, oldest first.
    pub(super) fn buckets(
        &self,
        id: u64,
        step: Step,
        after_ms: u64,
        mut visit: impl FnMut(Bucket),
    ) -> io::Result<()> {
        let first = self.bucket_key(id, step, after_ms.saturating_add(1));
        let keys = first..=self.bucket_key(id, step, u64::MAX);
        self.store.usage_parts(keys, |_, bucket| visit(bucket))
    }

    /// Stores an update. False if the copy here does not reach to where the update begins.
    pub(super) fn apply(&self, update: &Update, now: Duration) -> io::Result<bool> {
        let Update { head, .. } = update;
        let have_ms = self.known()?.get(&head.id).copied().unwrap_or(0);
        if have_ms < update.from_ms {
            return Ok(false);
        }
        if have_ms < head.until_ms {
            let mut parts = vec![
                UsagePart::put(self.key(b'h', head.id), head)?,
                UsagePart::put(self.key(b'l', head.id), &update.ledger)?,
            ];
            for bucket in update.buckets.iter().filter(|one| one.end_ms > have_ms) {
                let key = self.bucket_key(head.id, bucket.step, bucket.end_ms);
                parts.push(UsagePart::put(key, bucket)?);
            }
            self.store.save_usage_parts(parts, now)?;
        }
        Ok(true)
    }

    /// What a member lacks, up to the size of a message, and whether it lacks more.
    pub(super) fn updates_for(&self, known: &Known) -> io::Result<(Vec<Update>, bool)> {
        self.updates_within(known, MESSAGE_LEN)
    }

    fn updates_within(&self, known: &Known, len_max: usize) -> io::Result<(Vec<Update>, bool)> {
        let mut updates = Vec::new();
        let mut len = 0;
        for mut head in self.heads()? {
            let from_ms = known.get(&head.id).copied().unwrap_or(0);
            if from_ms >= head.until_ms {
                continue;
            }
            if len > len_max {
                return Ok((updates, true));
            }
            let mut buckets = Vec::new();
            for step in Step::ALL {
                self.buckets(head.id, step, from_ms, |bucket| buckets.push(bucket))?;
            }
            buckets.sort_by_key(|bucket| bucket.end_ms);
            let overflow = buckets.iter().find(|bucket| {
                len += bucket.packed.len();
                len > len_max
            });
            // The copy then ends with that bucket, and the next update goes on from there.
            let cut_ms = overflow.map(|bucket| bucket.end_ms);
            let cut_ms = cut_ms.filter(|end_ms| *end_ms < head.until_ms);
            if let Some(end_ms) = cut_ms {
                buckets.retain(|bucket| bucket.end_ms <= end_ms);
                head.until_ms = end_ms;
                head.is_closed = false;
            }
            let ledger = self.ledger(head.id)?;
            let totals: usize = ledger.totals.values().map(BTreeMap::len).sum();
            len += (ledger.series.len() + totals) * ENTRY_LEN;
            updates.push(Update {
                from_ms,
                head,
                ledger,
                buckets,
            });
            if cut_ms.is_some() {
                return Ok((updates, true));
            }
        }
        Ok((updates, false))
    }
}

/// Removes what has expired, also in deleted environments.
pub(super) fn expire(store: &Exposures, now_ms: u64, now: Duration) -> io::Result<()> {
    let mut heads = Vec::new();
    store.usage_parts(b"h".to_vec()..=b"i".to_vec(), |key, head: Head| {
        // The kind is in front of the environment, and a zero and the id are behind it.
        let environment = key.get(1..key.len().saturating_sub(9)).unwrap_or_default();
        heads.push((String::from_utf8_lossy(environment).into_owned(), head));
    })?;
    let mut removed = Vec::new();
    for (environment, head) in &heads {
        let archive = Archive { store, environment };
        let is_over = head.until_ms + Step::Hour.retention_ms() < now_ms;
        for step in Step::ALL {
            let last_ms = match is_over {
                true => u64::MAX,
                false => now_ms.saturating_sub(step.retention_ms()),
            };
            let [first, last] = [0, last_ms].map(|ms| archive.bucket_key(head.id, step, ms));
            store.usage_parts(first..=last, |key, _: Bucket| removed.push(key.to_vec()))?;
        }
        if is_over {
            removed.extend([b'h', b'l'].map(|kind| archive.key(kind, head.id)));
        }
    }
    store.save_usage_parts(removed.into_iter().map(UsagePart::removal).collect(), now)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pennon_raft_store::disk::MemoryDisk;

    use super::*;
    use crate::usage_ledger::tests::{read, variant};
    use crate::usage_ledger::{Counter, DAY_MS, HOUR_MS, MINUTE_MS};

    const NOW: Duration = Duration::ZERO;

    fn store() -> Exposures {
        let opened = Exposures::open(Arc::new(MemoryDisk::new()), Default::default(), NOW);
        opened.unwrap().0
    }

    fn archive(store: &Exposures) -> Archive<'_> {
        let environment = "e";
        Archive { store, environment }
    }

    /// Counts one read in each of these minutes, and saves after each.
    fn count(counter: &mut Counter, store: &Exposures, minutes: std::ops::Range<u64>) {
        for now_ms in minutes.map(|minute| minute * MINUTE_MS + 5) {
            counter.add("shop", variant("f", "on"), true, read(1, now_ms));
            let update = counter.update(now_ms + 1);
            assert!(archive(store).apply(&update, NOW).unwrap());
            counter.saved(update.head.until_ms);
        }
    }

    fn sum(store: &Exposures, step: Step) -> u64 {
        let mut sum = 0;
        let add = |bucket: Bucket| sum += bucket.counts().map(|(_, count)| count).sum::<u64>();
        archive(store).buckets(7, step, 0, add).unwrap();
        sum
    }

    /// Copies in messages of a few buckets, and returns how many it took.
    fn copy(from: &Exposures, to: &Exposures) -> usize {
        let known = archive(to).known().unwrap();
        let (updates, has_more) = archive(from).updates_within(&known, 20).unwrap();
        for update in updates.iter().chain(&updates) {
            assert!(archive(to).apply(update, NOW).unwrap());
        }
        1 + if has_more { copy(from, to) } else { 0 }
    }

    #[test]
    fn copies_of_copies_count_each_read_once() {
        let [origin, second, third] = [(); 3].map(|()| store());
        let mut counter = Counter::new(7, "n1".into(), 0);
        count(&mut counter, &origin, 0..70);
        assert!(copy(&origin, &second) > 3);
        copy(&second, &third);
        count(&mut counter, &origin, 70..130);
        copy(&origin, &third);
        copy(&second, &third);
        copy(&third, &second);
        for store in [&origin, &second, &third] {
            assert_eq!(Step::ALL.map(|step| sum(store, step)), [130, 130]);
            assert_eq!(archive(store).ledger(7).unwrap(), counter.ledger);
        }
    }

    #[test]
    fn an_update_that_leaves_a_hole_is_refused() {
        let mut counter = Counter::new(7, "n1".into(), 0);
        count(&mut counter, &store(), 0..2);
        let update = counter.update(HOUR_MS);
        assert!(!archive(&store()).apply(&update, NOW).unwrap());
    }

    #[test]
    fn minutes_expire_after_three_hours_and_the_rest_after_thirty_days() {
        let store = store();
        count(&mut Counter::new(7, "n1".into(), 0), &store, 0..10);
        expire(&store, 3 * HOUR_MS + 4 * MINUTE_MS, NOW).unwrap();
        assert_eq!(Step::ALL.map(|step| sum(&store, step)), [6, 10]);
        expire(&store, 31 * DAY_MS, NOW).unwrap();
        assert_eq!(Step::ALL.map(|step| sum(&store, step)), [0, 0]);
        assert_eq!(archive(&store).heads().unwrap(), []);
    }
}
