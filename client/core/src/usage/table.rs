//! A hash table of counters without locks. Entries are never removed, so no increment can be lost.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use super::counts::Key;

/// Threads take turns to get a shard, so that they do not write to the same cache line.
const SHARDS: usize = 16;
const PROBES_MAX: usize = 16;
const FREE: u64 = 0;

pub(super) struct Table {
    /// Open addressing. The length is a power of two.
    ids: Box<[AtomicU64]>,
    keys: Box<[OnceLock<Key>]>,
    /// Each is allocated when a thread first uses it.
    shards: [OnceLock<Box<[AtomicU64]>>; SHARDS],
    overflow: OnceLock<Box<Table>>,
}

impl Table {
    pub(super) fn new(capacity: usize) -> Table {
        let len = capacity.next_power_of_two();
        Table {
            ids: defaults(len),
            keys: defaults(len),
            shards: Default::default(),
            overflow: OnceLock::new(),
        }
    }

    /// Adds one to the counter of `hash`, and calls `key` if that is new. Returns false if there is no room.
    #[inline(always)]
    pub(super) fn try_add(&self, hash: u64, key: &dyn Fn() -> Key) -> bool {
        let id = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        for probe in 0..PROBES_MAX {
            let index = ((id >> 32) as usize).wrapping_add(probe) & (self.ids.len() - 1);
            let found = self.ids[index].load(Relaxed);
            if found == id || found == FREE && self.claim(index, id, key) {
                let shard = get_or_make(&self.shards[shard()], || defaults(self.ids.len()));
                shard[index].fetch_add(1, Relaxed);
                return true;
            }
        }
        false
    }

    /// As `try_add`, and grows if necessary.
    #[inline(always)]
    pub(super) fn add(&self, hash: u64, key: &dyn Fn() -> Key) {
        let mut table = self;
        while !table.try_add(hash, key) {
            table = get_or_make::<Box<Table>>(&table.overflow, || {
                Box::new(Table::new(table.ids.len() * 2))
            });
        }
    }

    /// Returns whether the entry belongs to `id`, also if another thread claimed it first.
    #[cold]
    fn claim(&self, index: usize, id: u64, key: &dyn Fn() -> Key) -> bool {
        match self.ids[index].compare_exchange(FREE, id, Relaxed, Relaxed) {
            Ok(_) => self.keys[index].set(key()).is_ok(),
            Err(other) => other == id,
        }
    }

    /// Resets the counters, and passes on their values. An entry whose key is not set yet waits for the next call.
    pub(super) fn drain(&self, each: &mut impl FnMut(&Key, u64)) {
        for (index, key) in self.keys.iter().enumerate() {
            let Some(key) = key.get() else { continue };
            let shards = self.shards.iter().filter_map(OnceLock::get);
            let count = shards.map(|shard| shard[index].swap(0, Relaxed)).sum();
            if count > 0 {
                each(key, count);
            }
        }
        if let Some(overflow) = self.overflow.get() {
            overflow.drain(each);
        }
    }
}

fn defaults<T: Default>(len: usize) -> Box<[T]> {
    std::iter::repeat_with(T::default).take(len).collect()
}

/// Allocates outside the cell, so that no other thread or forked process waits for that.
#[inline(always)]
pub(super) fn get_or_make<T>(cell: &OnceLock<T>, make: impl FnOnce() -> T) -> &T {
    cell.get().unwrap_or_else(|| {
        std::hint::cold_path();
        let made = make();
        cell.get_or_init(|| made)
    })
}

#[inline(always)]
fn shard() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static THREAD: Cell<usize> = const { Cell::new(usize::MAX) };
    }
    if THREAD.get() == usize::MAX {
        THREAD.set(THREADS.fetch_add(1, Relaxed));
    }
    THREAD.get() % SHARDS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage::ReadResult;

    #[test]
    fn no_count_is_lost_while_the_table_grows_and_is_drained() {
        let table = Table::new(16);
        let key = || Key::new("flag".into(), ReadResult::Default, "");
        let mut total = 0;
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..50_000).for_each(|n| table.add(n % 1_000, &key)));
            }
            (0..100).for_each(|_| table.drain(&mut |_, count| total += count));
        });
        table.drain(&mut |_, count| total += count);
        assert_eq!(total, 200_000);
    }
}
