//! Counts evaluations on this node, saves its ledgers, and exchanges ledgers with a member.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::raft::Member;
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::archive::{self, Archive};
use crate::context::NodeContext;
use crate::protocol::calls::UsageCountsCall;
use crate::usage_ledger::{Counter, LedgerNews, Update};

pub struct Counts {
    context: Arc<NodeContext>,
    pub(super) node_name: String,
    seed: u64,
    counters: Mutex<BTreeMap<String, Counter>>,
    /// Held for each use of the store, so that a ledger and its buckets fit together.
    turn: tokio::sync::Mutex<()>,
    /// A ledger has begun. Until it is saved, its loss in a crash would leave no trace.
    pub(super) begun: Notify,
}

impl Counts {
    pub(super) fn new(context: Arc<NodeContext>, node_name: String, seed: u64) -> Self {
        Self {
            context,
            node_name,
            seed,
            counters: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            begun: Notify::new(),
        }
    }

    pub fn counters(&self) -> MutexGuard<'_, BTreeMap<String, Counter>> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, environment: &str, work: impl FnOnce(&mut Counter)) {
        let mut counters = self.counters();
        work(counters.entry(environment.into()).or_insert_with(|| {
            self.begun.notify_one();
            let now_ms = self.context.time_ms();
            let id = xxh3_64_with_seed(&now_ms.to_le_bytes(), self.seed);
            Counter::new(id, self.node_name.clone(), now_ms)
        }));
    }

    pub(super) fn open_ledger(&self, environment: &str) -> Option<u64> {
        Some(self.counters().get(environment)?.head.id)
    }

    /// Reads or writes stored ledgers; `None` while the store is unusable.
    pub(super) async fn with_archive<T: Send + 'static>(
        &self,
        environment: &str,
        work: impl FnOnce(Archive<'_>) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let _turn = self.turn.lock().await;
        self.in_turn(environment, work).await
    }

    async fn in_turn<T: Send + 'static>(
        &self,
        environment: &str,
        work: impl FnOnce(Archive<'_>) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let environment = environment.to_owned();
        let done = self.context.with_store(move |store| {
            let environment = &environment;
            // The store reports its own failures, and callers report this node as missing.
            work(Archive { store, environment }).ok()
        });
        done.await
    }

    /// Saves this node's ledger. With `closes`, or when the ledger is worn, the next count begins a new one.
    pub(super) async fn save(&self, environment: &str, closes: bool) -> Option<()> {
        let _turn = self.turn.lock().await;
        let now_ms = self.context.time_ms();
        let update = {
            let mut counters = self.counters();
            let Some(counter) = counters.get_mut(environment) else {
                return Some(());
            };
            counter.head.is_closed = closes || counter.is_worn(now_ms);
            let update = counter.update(now_ms);
            if update.head.is_closed {
                counters.remove(environment);
            }
            update
        };
        let head = update.head.clone();
        let now = self.context.clock.monotonic();
        let fits = self.in_turn(environment, move |archive| archive.apply(&update, now));
        let fits = fits.await?;
        let mut counters = self.counters();
        match counters.get_mut(environment) {
            Some(counter) if counter.head.id != head.id => {}
            Some(counter) if fits => counter.saved(head.until_ms),
            // The store was replaced. The other members' copy stays unclosed, which shows as a gap.
            _ => drop(counters.remove(environment)),
        }
        Some(())
    }

    pub(super) async fn expire(&self) -> Option<()> {
        let now_ms = self.context.time_ms();
        let now = self.context.clock.monotonic();
        self.with_archive("", move |all| archive::expire(all.store, now_ms, now))
            .await
    }

    /// Takes what the caller offers, and replies with what it lacks.
    pub async fn serve(&self, call: UsageCountsCall) -> Option<LedgerNews> {
        let environment = call.environment.as_str();
        self.save(environment, false).await?;
        let open = self.open_ledger(environment);
        let now = self.context.clock.monotonic();
        let news = self.with_archive(environment, move |archive| {
            for update in &call.offered {
                archive.apply(update, now)?;
            }
            let (updates, has_more) = archive.updates_for(&call.known)?;
            Ok(LedgerNews {
                updates,
                has_more,
                known: archive.known()?,
                open,
            })
        });
        news.await
    }

    /// Copies what a member has and this node lacks, and returns its last reply.
    pub(super) async fn pull(
        &self,
        environment: &EnvironmentKey,
        from: &Member,
    ) -> Option<LedgerNews> {
        loop {
            let mut news = self.call(environment, from, Vec::new()).await?;
            let updates = std::mem::take(&mut news.updates);
            let now = self.context.clock.monotonic();
            let applied = self.with_archive(environment.as_str(), move |archive| {
                let mut updates = updates.iter();
                updates.try_for_each(|update| archive.apply(update, now).map(drop))
            });
            applied.await?;
            if !news.has_more {
                return Some(news);
            }
        }
    }

    /// Gives a member what it lacks, because it cannot pull from a node that has stopped.
    pub(super) async fn hand_over(&self, environment: &EnvironmentKey, to: &Member) -> Option<()> {
        let mut known = self.pull(environment, to).await?.known;
        loop {
            let lacking = move |archive: Archive<'_>| archive.updates_for(&known);
            let (updates, has_more) = self.with_archive(environment.as_str(), lacking).await?;
            known = self.call(environment, to, updates).await?.known;
            if !has_more {
                return Some(());
            }
        }
    }

    async fn call(
        &self,
        environment: &EnvironmentKey,
        member: &Member,
        offered: Vec<Update>,
    ) -> Option<LedgerNews> {
        let known = self.with_archive(environment.as_str(), |archive| archive.known());
        let call = UsageCountsCall {
            environment: environment.clone(),
            known: known.await?,
            offered,
        };
        self.context.ask(member, call).await
    }
}
