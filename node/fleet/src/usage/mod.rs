//! What applications read: when each flag was last evaluated, and how often with which result.
//!
//! Each node records what is reported to it, saves that, and merges it with the other members' records. None of it is in Raft.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::LastUsed;
use pennon_raft_store::raft::Member;
use tokio::time::timeout;

pub use self::bulk::BulkScope;
use self::counts::Counts;
pub use self::defaults::{Defaults, default_series};
pub use self::gathered::{BulkRead, Gathered, describe_readers, minute};
use self::hosts::Hosts;
use self::last_reads::LastReads;
pub use self::recent::RecentReaders;
pub use self::summary::{Selection, Summary};
use crate::context::NodeContext;
use crate::protocol::calls::{ProcessReadsCall, UsageCall};
use crate::protocol::readers::{ProcessReads, Reader};
use crate::usage_ledger::{ReadCount, Series};

mod archive;
mod bulk;
mod counts;
mod defaults;
mod gathered;
mod hosts;
mod last_reads;
pub mod readers;
mod recent;
mod summary;

const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Voters copy from the other members with every save, and learners once in so many saves.
const EXCHANGE_EVERY: u64 = 20;
const FIRST_ROUND_AFTER: Duration = Duration::from_secs(1);
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// A saved time may be this much too early, so that flags in constant use cause few writes.
const SAVED_PRECISION_MS: u64 = 3_600_000;
/// The longest name from a client, in bytes.
const NAME_LEN_MAX: usize = 128;

pub struct Usage {
    context: Arc<NodeContext>,
    pub counts: Counts,
    pub hosts: Hosts,
    environments: Mutex<BTreeMap<String, Record>>,
    /// What is on disk, once that was read.
    saved: tokio::sync::Mutex<Option<BTreeMap<String, LastUsed>>>,
}

#[derive(Default)]
struct Record {
    reads: LastReads,
    /// The names of clients that do not report counts. Each one's stream keeps its name alive.
    unreporting: Vec<Weak<str>>,
    readers: Option<Arc<RecentReaders>>,
}

/// Limits a name from a client.
pub fn shortened(mut name: String) -> String {
    name.truncate(shortened_str(&name).len());
    name
}

/// Limits a borrowed name from a client.
pub fn shortened_str(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_LEN_MAX)]
}

/// The host of a report, and its process if that is known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadOrigin {
    pub host: String,
    pub process: Option<u64>,
}

/// Where the reads that clients report, and those of remote evaluation, go.
pub trait UsageSink: Send + Sync {
    /// Records the use of flags, ignoring those that do not exist.
    fn note(&self, environment: &EnvironmentKey, flags: &[String]);

    /// Counts the reads of a service, perhaps on one host.
    fn count_borrowed(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        host: Option<ReadOrigin>,
        reads: &[ReadCount<'_>],
    );

    /// Like [`Self::count_borrowed`], for owned series.
    fn count(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        host: Option<ReadOrigin>,
        reads: Vec<(Series, u64)>,
    ) {
        let reads = reads
            .iter()
            .map(|(series, count)| (series.convert(), *count));
        self.count_borrowed(environment, service, host, &Vec::from_iter(reads));
    }

    /// Records that a client may use any flag, now and while the result is held.
    fn note_unreported(&self, environment: &EnvironmentKey, client: String) -> Arc<str>;
}

impl UsageSink for Usage {
    fn note(&self, environment: &EnvironmentKey, flags: &[String]) {
        self.note(environment, flags.iter().map(String::as_str));
    }

    fn count_borrowed(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        host: Option<ReadOrigin>,
        reads: &[ReadCount<'_>],
    ) {
        let view = self.context.raft.view();
        let now_ms = self.context.time_ms();
        if let Some(ReadOrigin { host, process }) = host {
            let reader = Reader {
                service: service.into(),
                host,
            };
            self.hosts
                .note(&view, environment, &reader, process, reads, now_ms);
        }
        if reads.is_empty() {
            return;
        }
        self.note(environment, reads.iter().map(|(series, _)| series.flag));
        if reads.iter().any(|(one, _)| one.reads_any_flag()) {
            self.with(environment.as_str(), |record, now| {
                record.reads.note_unreported(now)
            });
        }
        let exists = |flag: &str| flag.is_empty() || view.object(&ObjectId::flag(flag)).is_some();
        self.counts.count(environment.as_str(), |counter| {
            counter.add_report(service, reads, exists, now_ms);
        });
    }

    fn note_unreported(&self, environment: &EnvironmentKey, client: String) -> Arc<str> {
        self.note_unreported(environment, client)
    }
}

impl Usage {
    pub fn new(context: Arc<NodeContext>, node_name: String, run: u64) -> Self {
        Self {
            counts: Counts::new(context.clone(), node_name, run),
            hosts: Hosts::default(),
            context,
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
            self.context.time_ms(),
        )
    }

    /// Records the use of flags, ignoring those that do not exist.
    pub fn note<'a>(&self, environment: &EnvironmentKey, flags: impl IntoIterator<Item = &'a str>) {
        let view = self.context.raft.view();
        let exists = |flag: &str| view.object(&ObjectId::flag(flag)).is_some();
        self.with(environment.as_str(), |record, now| {
            record.reads.note(flags, view.version(), exists, now);
        });
    }

    /// Counts the reads of a service.
    pub fn count(&self, environment: &EnvironmentKey, service: &str, reads: Vec<(Series, u64)>) {
        UsageSink::count(self, environment, service, None, reads);
    }

    /// Records that a client may use any flag, now and while the result is held.
    pub fn note_unreported(&self, environment: &EnvironmentKey, client: String) -> Arc<str> {
        let name = Arc::from(client);
        self.with(environment.as_str(), |record, _| {
            // Only before the list would grow, so that a call takes constant time on average.
            if record.unreporting.len() == record.unreporting.capacity() {
                record.unreporting.retain(|name| name.strong_count() > 0);
                record.unreporting.reserve(record.unreporting.len());
            }
            record.unreporting.push(Arc::downgrade(&name));
        });
        self.note_active(environment, &name);
        name
    }

    fn note_active(&self, environment: &EnvironmentKey, client: &str) {
        let now_ms = self.with(environment.as_str(), |record, now| {
            record.reads.note_unreported(now);
            now
        });
        self.counts.count(environment.as_str(), |counter| {
            counter.ledger.unreported = Some((now_ms, client.into()));
        });
    }

    /// Dates the activity of a connected client that does not report counts to now.
    fn note_streams(&self, environment: &EnvironmentKey) {
        let client = self.with(environment.as_str(), |record, _| {
            record.unreporting.iter().find_map(Weak::upgrade)
        });
        if let Some(client) = client {
            self.note_active(environment, &client);
        }
    }

    /// This node's record; `None` while its store is unusable.
    pub async fn local(&self, environment: &EnvironmentKey) -> Option<LastUsed> {
        let mut saved = self.saved.lock().await;
        if saved.is_none() {
            let all = self
                .context
                .with_store(|store| store.last_used().ok())
                .await?;
            for (name, used) in saved.insert(BTreeMap::from_iter(all)).iter() {
                self.with(name, |record, _| record.reads.flushed().merge(used.clone()));
            }
        }
        let view = self.context.raft.view();
        view.compiled(environment)?;
        self.note_streams(environment);
        Some(self.with(environment.as_str(), |record, now| {
            let used = record.reads.flushed();
            used.since_ms.get_or_insert(now);
            used.clone()
        }))
    }

    /// Merges a member's record and counts. Returns the ledger that it is writing, if any.
    async fn copy_from(
        &self,
        environment: &EnvironmentKey,
        member: &Member,
    ) -> Option<Option<u64>> {
        let call = UsageCall {
            environment: environment.clone(),
        };
        let used = self.context.ask(member, call).await?;
        self.with(environment.as_str(), |record, _| {
            record.reads.flushed().merge(used)
        });
        Some(self.counts.pull(environment, member).await?.open)
    }

    /// What all members know, as far as they answer in time.
    pub async fn gather(
        &self,
        environment: &EnvironmentKey,
        selection: Selection,
        within: Duration,
    ) -> Gathered {
        let members = self.context.other_members();
        let copies = members
            .iter()
            .map(|one| timeout(within, self.copy_from(environment, one)));
        let mut gathered = Gathered::since(selection.from_ms);
        let mut open = Vec::new();
        for (member, copied) in members.iter().zip(join_all(copies).await) {
            match copied {
                Ok(Some(ledger)) => open.extend(ledger),
                Ok(None) | Err(_) => drop(gathered.missing.insert(member.name.clone())),
            }
        }
        let name = environment.as_str();
        let is_recorded = self.local(environment).await.is_some();
        let is_saved = self.counts.save(name, false).await.is_some();
        open.extend(self.counts.open_ledger(name));
        let summary = self
            .counts
            .with_archive(name, move |archive| Summary::read(archive, &selection));
        let summary = summary.await;
        if !(is_recorded && is_saved && summary.is_some()) {
            gathered.missing.insert(self.counts.node_name.clone());
        }
        gathered.summary = summary.unwrap_or_default();
        gathered
            .summary
            .unclosed
            .retain(|head| !open.contains(&head.id));
        gathered.used = self.with(name, |record, _| record.reads.flushed().clone());
        gathered.used.since_ms = self.recorded_since_ms();
        gathered.add_counted_reads();
        gathered
    }

    /// Whether an environment is known to have been created after a time.
    pub fn is_younger(&self, environment: &EnvironmentKey, than_ms: u64) -> bool {
        let own_ms = self.with(environment.as_str(), |record, _| {
            record.reads.flushed().since_ms
        });
        own_ms.is_none_or(|ms| ms > than_ms)
            && self.recorded_since_ms().is_some_and(|ms| ms <= than_ms)
    }

    /// Nodes record all environments alike, so a record that begins later is that of an environment that did not exist.
    fn recorded_since_ms(&self) -> Option<u64> {
        let mut all = self
            .environments
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.values_mut()
            .filter_map(|record| record.reads.flushed().since_ms)
            .min()
    }

    /// Who reads the flag of a rollout with a canary, as far as the members answer in time.
    pub async fn readers(&self, rollout: &str, within: Duration) -> BTreeMap<Reader, ProcessReads> {
        let members = self.context.other_members();
        let asked = members.iter().map(|member| {
            let call = ProcessReadsCall {
                rollout: rollout.into(),
            };
            timeout(within, self.context.ask(member, call))
        });
        let answers = join_all(asked)
            .await
            .into_iter()
            .filter_map(|answer| answer.ok()?);
        let mut readers = self.hosts.of(rollout);
        for (reader, reads) in answers.flatten() {
            readers.entry(reader).or_default().merge(reads);
        }
        readers
    }

    /// Saves the records that advanced by more than `precision_ms`.
    async fn save(&self, precision_ms: u64) -> Option<()> {
        let (view, now) = (self.context.raft.view(), self.context.clock.monotonic());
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
                    .context
                    .with_store(move |store| {
                        store.save_last_used(&name, &used, now).ok().map(|()| used)
                    })
                    .await?;
            }
        }
        Some(())
    }

    async fn save_counts(&self, closes: bool) {
        let environments = Vec::from_iter(self.counts.counters().keys().cloned());
        for environment in environments {
            let view = self.context.raft.view();
            let is_deleted = view
                .object(&ObjectId::environment_object(environment.as_str()))
                .is_none();
            self.counts.save(&environment, closes || is_deleted).await;
        }
    }

    /// Saves everything, and gives the counts to the other members, because this node may never return.
    pub async fn close(&self) {
        self.save(0).await;
        let view = self.context.raft.view();
        let counted = Vec::from_iter(
            view.environments()
                .filter(|key| self.counts.open_ledger(key.as_str()).is_some()),
        );
        self.save_counts(true).await;
        let members = self.context.raft.status().members;
        let voters = members
            .iter()
            .filter(|one| one.vote.counts() && one.id != self.context.node);
        let handed = voters.flat_map(|voter| {
            counted
                .iter()
                .map(|key| self.counts.hand_over(key, &voter.member))
        });
        // Without this, they get the counts when this node returns, or else show a gap.
        let _ = timeout(HAND_OVER_MAX, join_all(handed)).await;
    }

    pub async fn run(self: Arc<Self>) {
        let first_saves = async {
            loop {
                self.counts.begun.notified().await;
                self.save_counts(false).await;
            }
        };
        tokio::join!(first_saves, self.rounds());
    }

    async fn rounds(&self) {
        // A new member copies as soon as it knows the environments, because the old ones may be replaced next.
        let _ = timeout(SAVE_INTERVAL, self.context.read_index.first_proof()).await;
        tokio::time::sleep(FIRST_ROUND_AFTER).await;
        for round in 0_u64.. {
            let is_full = round.is_multiple_of(EXCHANGE_EVERY);
            if is_full || self.context.is_voter() {
                let members = self.context.other_members();
                for environment in self.context.raft.view().environments() {
                    join_all(members.iter().map(|one| self.copy_from(environment, one))).await;
                }
            }
            self.save(SAVED_PRECISION_MS).await;
            self.save_counts(false).await;
            if is_full {
                self.counts.expire().await;
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }
}
