//! Records when each flag was last evaluated, saves that, and merges it with the other members' records.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::LastUsed;

use super::sharing::Sharing;
use crate::clock::Clock;
use crate::peer::calls::UsageCall;

const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Members exchange their records once in so many saves.
const EXCHANGE_EVERY: u64 = 20;
/// A saved time may be this much too early, so that flags in constant use cause few writes.
const SAVED_PRECISION_MS: u64 = 3_600_000;

pub(crate) struct Usage {
    sharing: Arc<Sharing>,
    environments: Mutex<BTreeMap<String, Record>>,
    /// What is on disk, once that was read.
    saved: tokio::sync::Mutex<Option<BTreeMap<String, LastUsed>>>,
}

#[derive(Default)]
struct Record {
    used: LastUsed,
    /// Each stream of a client that does not report holds a clone.
    silent: Arc<()>,
}

impl Usage {
    pub(crate) fn new(sharing: Arc<Sharing>) -> Self {
        Self {
            sharing,
            environments: Mutex::default(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    fn with<T>(&self, environment: &str, work: impl FnOnce(&mut Record, u64) -> T) -> T {
        let mut all = self
            .environments
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        work(
            all.entry(environment.into()).or_default(),
            self.sharing.time_ms(),
        )
    }

    /// Records the use of flags, ignoring those that do not exist.
    pub(crate) fn note<'a>(
        &self,
        environment: &EnvironmentKey,
        flags: impl IntoIterator<Item = &'a str>,
    ) {
        let view = self.sharing.raft.view();
        let known = flags
            .into_iter()
            .filter(|flag| view.object(&ObjectId::flag(*flag)).is_some());
        self.with(environment.as_str(), |record, now| {
            record
                .used
                .flags
                .extend(known.map(|flag| (flag.into(), now)))
        });
    }

    /// Records that any flag may be in use, now and while the result is held.
    pub(crate) fn note_unreported(&self, environment: &EnvironmentKey) -> Arc<()> {
        self.with(environment.as_str(), |record, now| {
            record.used.unreported_ms = now;
            record.silent.clone()
        })
    }

    /// This node's record; `None` while its store is unusable or the cluster is being upgraded.
    pub(crate) async fn local(&self, environment: &EnvironmentKey) -> Option<LastUsed> {
        let mut saved = self.saved.lock().await;
        if saved.is_none() {
            let all = self
                .sharing
                .with_store(|store| store.last_used().ok().filter(|_| store.is_isolated()))
                .await?;
            for (name, used) in saved.insert(BTreeMap::from_iter(all)).iter() {
                self.with(name, |record, _| record.used.merge(used.clone()));
            }
        }
        let view = self.sharing.raft.view();
        view.compiled(environment)?;
        Some(
            self.with(environment.as_str(), |Record { used, silent }, now| {
                used.since_ms.get_or_insert(now);
                if Arc::strong_count(silent) > 1 {
                    used.unreported_ms = now;
                }
                used.clone()
            }),
        )
    }

    /// The merged records of all members, and the names of those that gave none.
    pub(crate) async fn gather(&self, environment: &EnvironmentKey) -> (LastUsed, Vec<String>) {
        let (sharing, members) = (&self.sharing, self.sharing.raft.status().members);
        let answers = members.iter().map(|one| async {
            let used = match one.id == sharing.node {
                true => self.local(environment).await,
                false => {
                    let environment = environment.clone();
                    let call = UsageCall { environment };
                    sharing.ask_exposures(&one.member, call).await
                }
            };
            match used {
                Some(used) => self.with(environment.as_str(), |record, _| {
                    record.used.merge(used);
                    None
                }),
                None => Some(one.member.name.clone()),
            }
        });
        let missing = join_all(answers).await.into_iter().flatten().collect();
        (
            self.with(environment.as_str(), |record, _| record.used.clone()),
            missing,
        )
    }

    /// Saves the records that advanced by more than `precision_ms`.
    pub(crate) async fn save(&self, precision_ms: u64) -> Option<()> {
        let (view, now) = (self.sharing.raft.view(), self.sharing.clock.monotonic());
        for environment in view.environments() {
            let mut used = self.local(environment).await?;
            let mut saved = self.saved.lock().await;
            let (name, old) = (
                environment.to_string(),
                saved.as_mut()?.entry(environment.to_string()).or_default(),
            );
            // A deleted flag's time is kept for a while, because this node may only be lagging.
            used.flags.retain(|flag, at| {
                at.saturating_add(SAVED_PRECISION_MS) > view.time_ms()
                    || view.object(&ObjectId::flag(flag.as_str())).is_some()
            });
            let has_advanced = used
                .flags
                .iter()
                .map(|(flag, at)| (at, old.flags.get(flag).unwrap_or(&0)))
                .chain([(&used.unreported_ms, &old.unreported_ms)])
                .any(|(new, old)| new.saturating_sub(*old) > precision_ms);
            if has_advanced || used.since_ms != old.since_ms {
                *old = self
                    .sharing
                    .with_store(move |store| {
                        store.save_last_used(&name, &used, now).ok().map(|()| used)
                    })
                    .await?;
            }
        }
        Some(())
    }

    pub(crate) async fn run(self: Arc<Self>) {
        for round in 1_u64.. {
            tokio::time::sleep(SAVE_INTERVAL).await;
            if round.is_multiple_of(EXCHANGE_EVERY) {
                let view = self.sharing.raft.view();
                for environment in view.environments() {
                    self.gather(environment).await;
                }
            }
            self.save(SAVED_PRECISION_MS).await;
        }
    }
}
