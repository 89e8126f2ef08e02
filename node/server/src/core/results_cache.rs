//! Runs each slow computation once, in the background, and keeps its latest outcome.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// Beyond this number, the entry that was asked for longest ago is dropped.
const ENTRIES_MAX: usize = 64;
/// How long a caller can take to ask again, for a computation that it waited for or for one that has failed.
const RETURN_MAX: Duration = Duration::from_secs(5);

pub(crate) struct ResultsCache<T> {
    entries: Mutex<BTreeMap<u64, watch::Sender<Entry<T>>>>,
    stop: CancellationToken,
}

/// What a caller accepts.
#[derive(Clone, Copy)]
pub(crate) struct Freshness {
    /// Without it, only a computation that has all of `events` will do, and it is cancelled when its callers have left.
    pub(crate) max_age: Option<Duration>,
    /// The end of the node's events.
    pub(crate) events: u64,
    pub(crate) deadline: Instant,
}

impl Freshness {
    fn is_recent(self, run: &Run) -> bool {
        self.max_age
            .is_some_and(|max_age| run.began.elapsed() < max_age)
    }
}

#[derive(Clone)]
pub(crate) struct Entry<T> {
    pub(crate) latest: Option<Finished<T>>,
    /// The latest that has not failed.
    succeeded: Option<Finished<T>>,
    pub(crate) running: Option<Run>,
    asked: Instant,
}

#[derive(Clone, Copy)]
pub(crate) struct Run {
    pub(crate) began: Instant,
    events: u64,
    /// Counts the finished runs of its entry, from 1.
    number: u64,
}

#[derive(Clone)]
pub(crate) struct Finished<T> {
    pub(crate) run: Run,
    pub(crate) took: Duration,
    pub(crate) outcome: T,
}

impl<T> Entry<T> {
    fn finished_runs(&self) -> u64 {
        self.latest.as_ref().map_or(0, |latest| latest.run.number)
    }

    /// The number of the first run that a caller accepts.
    fn wanted_run(&self, freshness: Freshness) -> u64 {
        let is_recent = |run: &Run| freshness.is_recent(run);
        if let Some(kept) = self.succeeded.as_ref().filter(|kept| is_recent(&kept.run)) {
            return kept.run.number;
        }
        let is_kept = |failed: &Finished<T>| failed.run.began.elapsed() < failed.took + RETURN_MAX;
        match (&self.latest, self.running) {
            (Some(latest), _) if is_recent(&latest.run) && is_kept(latest) => latest.run.number,
            (_, Some(run)) if is_recent(&run) || run.events == freshness.events => run.number,
            (_, Some(run)) => run.number + 1,
            (_, None) => self.finished_runs() + 1,
        }
    }
}

impl<T: Clone + Send + Sync + 'static> ResultsCache<T> {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self {
            entries: Mutex::default(),
            stop,
        }
    }

    /// Returns an outcome that is fresh enough, or else what there is at the deadline. An `Err` of `compute` is an outcome
    /// that is soon computed again.
    pub(crate) async fn get(
        &self,
        key: u64,
        freshness: Freshness,
        compute: impl Fn() -> BoxFuture<'static, Result<T, T>>,
    ) -> Result<Finished<T>, Entry<T>> {
        let shared = self.entry(key);
        let mut changes = shared.subscribe();
        let mut wanted = shared.borrow().wanted_run(freshness);
        loop {
            let mut started = None;
            shared.send_if_modified(|entry| {
                entry.asked = Instant::now();
                if entry.running.is_none() && entry.finished_runs() < wanted {
                    wanted = entry.finished_runs() + 1;
                    started = Some(Run {
                        began: entry.asked,
                        events: freshness.events,
                        number: wanted,
                    });
                    entry.running = started;
                }
                false
            });
            if let Some(run) = started {
                let task = finish(shared.clone(), run, freshness.max_age.is_none(), compute());
                tokio::spawn(self.stop.clone().run_until_cancelled_owned(task));
            }
            let entry = shared.borrow().clone();
            let mut outcomes = entry.succeeded.iter().chain(&entry.latest);
            if let Some(found) = outcomes.find(|one| one.run.number >= wanted) {
                return Ok(found.clone());
            }
            if timeout_at(freshness.deadline, changes.changed())
                .await
                .is_err()
            {
                return Err(entry);
            }
        }
    }

    fn entry(&self, key: u64) -> watch::Sender<Entry<T>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&key) {
            let oldest = entries
                .iter()
                .min_by_key(|(_, entry)| entry.borrow().asked)
                .map(|(key, _)| *key);
            entries.retain(|key, _| Some(*key) != oldest);
        }
        let new = || {
            watch::Sender::new(Entry {
                latest: None,
                succeeded: None,
                running: None,
                asked: Instant::now(),
            })
        };
        entries.entry(key).or_insert_with(new).clone()
    }
}

/// Runs a computation to its end, unless nobody can use it any more.
async fn finish<T: Clone>(
    shared: watch::Sender<Entry<T>>,
    run: Run,
    needs_caller: bool,
    computation: BoxFuture<'static, Result<T, T>>,
) {
    let abandoned = async {
        loop {
            shared.closed().await;
            sleep(RETURN_MAX).await;
            let is_unused = shared.is_closed() && shared.borrow().asked.elapsed() >= RETURN_MAX;
            let is_evicted = shared.sender_count() == 1;
            if is_unused && needs_caller || is_evicted {
                return;
            }
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = computation => Some(outcome),
        () = abandoned => None,
    };
    shared.send_modify(|entry| {
        entry.running = None;
        if let Some(outcome) = outcome {
            let has_succeeded = outcome.is_ok();
            entry.latest = Some(Finished {
                run,
                took: run.began.elapsed(),
                outcome: outcome.unwrap_or_else(|failure| failure),
            });
            if has_succeeded {
                entry.succeeded.clone_from(&entry.latest);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::FutureExt;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// A computation that takes a minute, and whose outcome is how many have begun.
    struct Slow {
        cache: ResultsCache<u64>,
        begun: AtomicU64,
        fails: bool,
    }

    fn slow() -> Slow {
        Slow {
            cache: ResultsCache::new(CancellationToken::new()),
            begun: 0.into(),
            fails: false,
        }
    }

    impl Slow {
        async fn ask(
            &self,
            max_age: Option<Duration>,
            events: u64,
            wait_seconds: u64,
        ) -> Result<u64, Option<u64>> {
            let deadline = Instant::now() + Duration::from_secs(wait_seconds);
            let compute = || {
                let number = self.begun.fetch_add(1, Ordering::Relaxed) + 1;
                let outcome = if self.fails { Err(number) } else { Ok(number) };
                sleep(MINUTE).map(move |()| outcome).boxed()
            };
            match self
                .cache
                .get(
                    0,
                    Freshness {
                        max_age,
                        events,
                        deadline,
                    },
                    compute,
                )
                .await
            {
                Ok(finished) => Ok(finished.outcome),
                Err(entry) => Err(entry.latest.map(|latest| latest.outcome)),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_computation_that_has_their_events() {
        let slow = slow();
        let all = [7, 7, 8, 9].map(|events| slow.ask(None, events, 600));
        assert_eq!(
            futures_util::future::join_all(all).await,
            [Ok(1), Ok(1), Ok(2), Ok(2)]
        );
        assert_eq!(slow.ask(None, 9, 600).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn max_age_gets_the_latest_outcome_while_the_next_is_computed() {
        let slow = slow();
        for expected in [Err(None), Ok(1), Err(Some(1)), Ok(2)] {
            assert_eq!(slow.ask(Some(3 * MINUTE), 0, 1).await, expected);
            sleep(2 * MINUTE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_computation_is_cancelled_when_its_caller_has_left() {
        let slow = slow();
        assert_eq!(slow.ask(None, 0, 20).await, Err(None));
        sleep(2 * MINUTE).await;
        assert_eq!(slow.ask(Some(9 * MINUTE), 0, 1).await, Err(None));
    }

    #[tokio::test(start_paused = true)]
    async fn polling_keeps_a_computation_alive() {
        let slow = slow();
        let mut found = slow.ask(None, 0, 20).await;
        while found.is_err() {
            sleep(Duration::from_secs(2)).await;
            found = slow.ask(Some(9 * MINUTE), 1, 0).await;
        }
        assert_eq!(found, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_leaves_a_recent_outcome_to_those_who_accept_it() {
        let mut slow = slow();
        assert_eq!(slow.ask(None, 0, 600).await, Ok(1));
        slow.fails = true;
        assert_eq!(slow.ask(None, 0, 600).await, Ok(2));
        assert_eq!(slow.ask(Some(60 * MINUTE), 0, 600).await, Ok(1));
        assert_eq!(slow.ask(Some(MINUTE), 0, 600).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_reported_and_then_tried_again() {
        let slow = Slow {
            fails: true,
            ..slow()
        };
        for expected in [Ok(1), Ok(1), Ok(2)] {
            assert_eq!(slow.ask(Some(60 * MINUTE), 0, 600).await, expected);
            sleep(Duration::from_secs(3)).await;
        }
    }
}
