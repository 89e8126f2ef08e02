//! Copies the roster from other members, and keeps it on disk for a restart of the whole cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use pennon_raft_store::exposures::UsagePart;
use pennon_raft_store::level::USAGE_COUNTS;
use pennon_raft_store::raft::MemberStatus;
use tokio::time::{sleep, timeout};

use super::{Changes, Reached, Roster};
use crate::protocol::calls::RosterCall;

const ROUND: Duration = Duration::from_secs(2);
/// A receipt waits no longer for the members' rosters. What has arrived by then is kept.
const REFRESH_MAX: Duration = Duration::from_secs(1);
/// Each round pays for saving this many sessions, so a large roster is saved less often.
const SAVED_PER_ROUND: usize = 2_000;
/// Also an unchanged roster is saved once in so many rounds, since it tells when its streams were last seen.
const ROUNDS_PER_SWEEP: usize = 30;
const STORED_KEY: &[u8] = b"r";

impl Roster {
    /// Whether every member keeps a roster. Until then, a client that moved to an older node would look lost.
    pub(super) fn is_kept(&self) -> bool {
        self.context.raft.view().level() >= USAGE_COUNTS
    }

    /// This run, and what the caller has not copied of its table.
    pub async fn serve(&self, call: &RosterCall) -> (u64, Changes) {
        self.load_when_open().await;
        let revision = if call.run == self.local.run {
            call.revision
        } else {
            0
        };
        (self.local.run, self.current_table().changes_after(revision))
    }

    /// This node's run, and the ones that these members last said they have. Times cannot tell, since clocks can have been wrong.
    pub(super) fn current_runs(&self, names: &BTreeSet<String>) -> BTreeSet<u64> {
        let members = self.context.raft.status().members;
        let copied = self.copied.lock().unwrap_or_else(PoisonError::into_inner);
        let named = members
            .iter()
            .filter(|one| names.contains(&one.member.name));
        let runs = named.filter_map(|one| Some(copied.get(&one.id)?.0));
        runs.chain([self.local.run]).collect()
    }

    /// Catches up with the members that were reached. Returns whether the list is complete: none was late, and most voters
    /// were among them.
    pub async fn refresh(&self, reached: &Reached) -> bool {
        let is_reached = |name: &str| reached.members.contains(name);
        let mut voters = self.context.raft.status().members;
        voters.retain(|one| one.vote.counts());
        let answering = voters.iter().filter(|one| is_reached(&one.member.name));
        let has_majority = 2 * answering.count() > voters.len();
        self.catch_up(is_reached).await.is_empty() && has_majority
    }

    /// Reads the stored roster and those of the wanted members. Returns the nodes whose rosters did not arrive in time.
    pub async fn catch_up(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let others = self.other_members(is_wanted);
        let copies = others.iter().map(|one| async {
            let copied = timeout(REFRESH_MAX, self.copy_from(one)).await;
            (copied != Ok(Some(()))).then(|| one.member.name.clone())
        });
        let own = timeout(REFRESH_MAX, self.load_when_open());
        let (own, late) = join(own, join_all(copies)).await;
        let own = own.is_err().then(|| self.node_name.clone());
        late.into_iter().flatten().chain(own).collect()
    }

    fn other_members(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<MemberStatus> {
        let mut members = self.context.raft.status().members;
        members.retain(|one| one.id != self.context.node);
        members.retain(|one| self.is_kept() && is_wanted(&one.member.name));
        members
    }

    async fn copy_from(&self, member: &MemberStatus) -> Option<()> {
        let copied = || self.copied.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let (run, revision) = copied().get(&member.id).copied().unwrap_or_default();
            let call = RosterCall { run, revision };
            let (run, mut changes) = self.context.ask(&member.member, call).await?;
            // Its streams are alive now, also if its clock is behind.
            if let Some(own) = changes.runs.get_mut(&run) {
                own.alive_ms = own.alive_ms.max(self.context.time_ms());
            }
            let (revision, has_more) = (changes.revision, changes.has_more);
            self.table().merge(changes);
            copied().insert(member.id, (run, revision));
            if !has_more {
                return Some(());
            }
        }
    }

    /// Reads the stored roster, once. `None` while the store is unusable.
    async fn load(&self) -> Option<()> {
        let read = async || {
            let stored = self.context.with_store(|store| {
                let mut found = Changes::default();
                let keys = STORED_KEY.to_vec()..=STORED_KEY.to_vec();
                store.usage_parts(keys, |_, all| found = all).ok()?;
                Some(found)
            });
            let stored = stored.await.ok_or(())?;
            self.table().merge(stored);
            Ok::<_, ()>(())
        };
        self.loaded.get_or_try_init(read).await.ok().copied()
    }

    /// A node serves requests while its store is still opening. One whose store has failed goes by the other members.
    async fn load_when_open(&self) {
        if !self.loaded.initialized() {
            self.context.store.opened().await;
            self.load().await;
        }
    }

    pub async fn save(&self) -> Option<()> {
        self.load().await?;
        let mut saved = self.saved.lock().await;
        let (all, revision) = {
            let table = self.current_table();
            (table.everything(), table.revision)
        };
        if !self.is_kept() || (*saved == 0 && all.sessions.is_empty()) {
            return None;
        }
        let now = self.context.clock.monotonic();
        let stored = self.context.with_store(move |store| {
            let part = UsagePart::put(STORED_KEY.to_vec(), &all).ok()?;
            store.save_usage_parts(vec![part], now).ok()
        });
        stored.await?;
        *saved = revision;
        Some(())
    }

    fn sweep(&self) {
        let before_ms = self
            .context
            .time_ms()
            .saturating_sub(self.retention_ms.max(super::BRIEFLY_MS));
        let forgotten = self.current_table().forget(before_ms);
        if forgotten > 0 {
            tracing::warn!(
                forgotten,
                "too many clients are out of contact; the oldest are no longer listed"
            );
        }
    }

    /// Voters keep their rosters current. A learner catches up when it is asked for a receipt.
    pub async fn run(self: Arc<Self>) {
        let mut credit = 0;
        for round in 1_usize.. {
            self.load().await;
            let saved = *self.saved.lock().await;
            if self.context.is_voter() {
                let others = self.other_members(|_| true);
                join_all(others.iter().map(|one| self.copy_from(one))).await;
            }
            let sweeps = round.is_multiple_of(ROUNDS_PER_SWEEP);
            if sweeps {
                self.sweep();
            }
            credit += SAVED_PER_ROUND;
            let (revision, len) = {
                let table = self.table();
                (table.revision, table.len())
            };
            if sweeps || (saved != revision && credit >= len) {
                credit = 0;
                self.save().await;
            }
            sleep(ROUND).await;
        }
    }
}
