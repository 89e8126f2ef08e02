//! A hash table of counters without locks.
//!
//! Each thread has its own shard, so an increment needs no atomic read-modify-write, which would take as long as a
//! third of an evaluation. Entries are never removed and counters never reset, so no increment can be lost.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use super::counts::Key;

const SHARDS: usize = u64::BITS as usize;
const NO_SHARD: usize = SHARDS;
const PROBES_MAX: usize = 16;
const FREE: u64 = 0;

/// A bit for each shard that a thread owns, in all tables.
static OWNED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Apart from the lease, because a variable with a destructor is slower to read.
    static SHARD: Cell<usize> = const { Cell::new(NO_SHARD) };
    static LEASE: Lease = Lease::take();
}

/// Owns a shard until the thread ends, if one was free.
struct Lease;

impl Lease {
    fn take() -> Lease {
        // Adding one sets the lowest free bit.
        let take = |owned: u64| Some(owned | owned.checked_add(1)?);
        if let Ok(before) = OWNED.try_update(Acquire, Relaxed, take) {
            SHARD.set(before.trailing_ones() as usize);
        }
        Lease
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let shard = SHARD.replace(NO_SHARD);
        if shard != NO_SHARD {
            OWNED.fetch_and(!(1 << shard), Release);
        }
    }
}

#[derive(Default)]
struct Counter {
    id: AtomicU64,
    count: AtomicU64,
}

#[derive(Default)]
struct Entry {
    /// Assigns the position to an id, and counts for threads without a shard.
    shared: Counter,
    key: OnceLock<Key>,
    drained: AtomicU64,
}

pub(super) struct Table {
    /// Open addressing. The length is a power of two.
    entries: OnceLock<Box<[Entry]>>,
    /// Each has the positions of `entries`, and is allocated when it is first used.
    shards: [OnceLock<Box<[Counter]>>; SHARDS],
    overflow: OnceLock<Box<Table>>,
}

impl Default for Table {
    fn default() -> Table {
        Table {
            entries: OnceLock::new(),
            shards: [const { OnceLock::new() }; SHARDS],
            overflow: OnceLock::new(),
        }
    }
}

impl Table {
    /// The fast path: adds one if this thread has counted `hash` before, in its first or second position.
    #[inline(always)]
    pub(super) fn add_again(&self, hash: u64) -> bool {
        let Some(shard) = self.shards.get(SHARD.get()).and_then(OnceLock::get) else {
            return false;
        };
        let id = id_of(hash);
        for probe in 0..2 {
            if let Some(counter) = shard.get(position(id, probe, shard.len()))
                && counter.id.load(Relaxed) == id
            {
                counter
                    .count
                    .store(counter.count.load(Relaxed) + 1, Relaxed);
                return true;
            }
        }
        false
    }

    /// Adds one, or returns false if there is no room. `capacity` is called for the first entry, and `key` for each new one.
    pub(super) fn try_add(
        &self,
        hash: u64,
        capacity: &dyn Fn() -> usize,
        key: &dyn Fn() -> Key,
    ) -> bool {
        let entries = get_or_make(&self.entries, || defaults(capacity().next_power_of_two()));
        let id = id_of(hash);
        let mut positions = (0..PROBES_MAX).map(|probe| position(id, probe, entries.len()));
        let Some(index) = positions.find(|index| entries[*index].claim(id, key)) else {
            return false;
        };
        // It fails while the thread ends, which then has no shard.
        let _ = LEASE.try_with(|_| ());
        match self.shards.get(SHARD.get()) {
            Some(shard) => {
                let counter = &get_or_make(shard, || defaults(entries.len()))[index];
                counter.id.store(id, Relaxed);
                counter
                    .count
                    .store(counter.count.load(Relaxed) + 1, Relaxed);
            }
            None => _ = entries[index].shared.count.fetch_add(1, Relaxed),
        }
        true
    }

    /// As `try_add`, and grows if necessary.
    pub(super) fn add(&self, hash: u64, capacity: &dyn Fn() -> usize, key: &dyn Fn() -> Key) {
        if !self.try_add(hash, capacity, key) {
            let doubled = || 2 * self.entries.get().map_or(0, |entries| entries.len());
            get_or_make(&self.overflow, Box::default).add(hash, &doubled, key);
        }
    }

    /// Passes on what was added since the last call. An entry whose key is not set yet waits for the next one.
    /// Only one thread may call it at a time.
    pub(super) fn drain(&self, each: &mut impl FnMut(&Key, u64)) {
        let shards = Vec::from_iter(self.shards.iter().filter_map(OnceLock::get));
        for (index, entry) in self.entries.get().into_iter().flatten().enumerate() {
            let Some(key) = entry.key.get() else { continue };
            let counters = shards
                .iter()
                .map(|shard| &shard[index])
                .chain([&entry.shared]);
            let total: u64 = counters.map(|counter| counter.count.load(Relaxed)).sum();
            let added = total - entry.drained.swap(total, Relaxed);
            if added > 0 {
                each(key, added);
            }
        }
        if let Some(overflow) = self.overflow.get() {
            overflow.drain(each);
        }
    }
}

impl Entry {
    /// Takes the entry if it is free, and returns whether it belongs to `id`.
    fn claim(&self, id: u64, key: &dyn Fn() -> Key) -> bool {
        let owner = self.shared.id.load(Relaxed);
        if owner != FREE {
            return owner == id;
        }
        match self.shared.id.compare_exchange(FREE, id, Relaxed, Relaxed) {
            Ok(_) => self.key.set(key()).is_ok(),
            Err(owner) => owner == id,
        }
    }
}

#[inline(always)]
fn id_of(hash: u64) -> u64 {
    hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1
}

#[inline(always)]
fn position(id: u64, probe: usize, len: usize) -> usize {
    ((id >> 32) as usize).wrapping_add(probe) & len.wrapping_sub(1)
}

fn defaults<T: Default>(len: usize) -> Box<[T]> {
    std::iter::repeat_with(T::default).take(len).collect()
}

/// Allocates outside the cell, so that no other thread or forked process waits for that.
fn get_or_make<T>(cell: &OnceLock<T>, make: impl FnOnce() -> T) -> &T {
    cell.get().unwrap_or_else(|| {
        let made = make();
        cell.get_or_init(|| made)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::usage::ReadResult;

    #[test]
    fn no_count_is_lost_while_the_table_grows_and_threads_outnumber_shards() {
        let table = Table::default();
        let key = || Key::new("flag".into(), ReadResult::Default, "");
        let all_running = Barrier::new(SHARDS + 6);
        let count = || {
            for n in 0..2_000 {
                if !table.add_again(n % 500) {
                    table.add(n % 500, &|| 16, &key);
                }
            }
            all_running.wait();
        };
        let mut total = 0;
        // The second round takes over the shards of the first.
        for _ in 0..2 {
            std::thread::scope(|scope| {
                for _ in 0..SHARDS + 6 {
                    scope.spawn(count);
                    table.drain(&mut |_, count| total += count);
                }
            });
        }
        table.drain(&mut |_, count| total += count);
        assert_eq!(total, 2 * 70 * 2_000);
    }
}
