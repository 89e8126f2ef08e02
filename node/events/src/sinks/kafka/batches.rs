//! Decides which events go to Kafka together, and to which partition.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::sinks::{BATCH_LEN, SinkError};

pub(super) const LEN_MIN: usize = 16;

/// The partition of a key. Consumers may rely on it, so it must never change.
pub(super) fn partition(key: &str, partitions: usize) -> i32 {
    (xxh3_64(key.as_bytes()) % partitions as u64) as i32
}

/// How many events to send next, after a batch of at most `len` that had `sent`.
///
/// A broker enforces a quota by delaying the next request. A batch that outlasts its timeout would be stored and still
/// sent again, so batches grow only while they are fast.
pub(super) fn next_len(len: usize, sent: usize, took: Duration) -> usize {
    let next = match took.as_secs() {
        0..2 if sent == len => len + len / 2,
        0..5 => len,
        _ => len / 2,
    };
    next.clamp(LEN_MIN, BATCH_LEN)
}

/// Produces items in ever smaller groups, and returns those that are too large even alone. `produce` returns the
/// items that the broker rejected for the size of their batch; only those are sent again.
pub(super) async fn split_until_accepted<T, F>(
    items: Vec<T>,
    mut produce: impl FnMut(Vec<T>) -> F,
) -> Result<Vec<T>, SinkError>
where
    F: Future<Output = Result<Vec<T>, SinkError>>,
{
    let mut groups = vec![items];
    let mut oversized = Vec::new();
    while let Some(group) = groups.pop() {
        let is_alone = group.len() == 1;
        let mut rejected = produce(group).await?;
        if is_alone {
            oversized.append(&mut rejected);
        }
        let second_half = rejected.split_off(rejected.len() / 2);
        let halves = [second_half, rejected].into_iter();
        groups.extend(halves.filter(|half| !half.is_empty()));
    }
    Ok(oversized)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[test]
    fn keys_keep_their_partitions() {
        let found = ["e-0", "e-1", "e-2", "e-3", "e-4"].map(|key| partition(key, 60));
        assert_eq!(found, [20, 5, 38, 41, 4]);
    }

    #[test]
    fn batches_grow_while_they_are_full_and_fast() {
        for (len, sent, seconds, next) in [
            (100, 100, 0, 150),
            (100, 3, 0, 100),
            (100, 100, 3, 100),
            (100, 100, 9, 50),
            (LEN_MIN, 1, 40, LEN_MIN),
            (BATCH_LEN, BATCH_LEN, 0, BATCH_LEN),
        ] {
            assert_eq!(next_len(len, sent, Duration::from_secs(seconds)), next);
        }
    }

    /// Sends items of these sizes to a topic that accepts 100 at once. Returns the stored and the oversized ones.
    async fn send(sizes: &[u32]) -> (Vec<u32>, Vec<u32>) {
        let mut stored = Vec::new();
        let oversized = split_until_accepted(sizes.to_vec(), |mut group| {
            if group.iter().sum::<u32>() <= 100 {
                stored.append(&mut group);
            }
            ready(Ok(group))
        });
        let oversized = oversized.await.unwrap();
        (stored, oversized)
    }

    #[tokio::test]
    async fn a_large_batch_is_stored_once_and_in_order() {
        let sizes = Vec::from_iter(1..=100);
        assert_eq!(send(&sizes).await, (sizes, vec![]));
    }

    #[tokio::test]
    async fn only_an_item_that_never_fits_is_left_out() {
        let found = send(&[60, 101, 70, 100, 500]).await;
        assert_eq!(found, (vec![60, 70, 100], vec![101, 500]));
    }

    #[tokio::test]
    async fn the_only_rejected_item_of_a_group_is_tried_alone() {
        let oversized = split_until_accepted(vec![1, 2], |group| ready(Ok(group[1..].to_vec())));
        assert_eq!(oversized.await.unwrap(), [0; 0]);
    }
}
