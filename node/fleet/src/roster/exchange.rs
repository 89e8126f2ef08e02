//! Copies the roster from other members, and keeps it on disk for a restart of the whole cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use pennon_raft_store::exposures::{LossCause, UsagePart};
use pennon_raft_store::raft::MemberStatus;
use tokio::time::{Instant, sleep, timeout};

use super::Roster;
use super::deployment::Awaited;
use crate::protocol::calls::RosterCall;
use crate::protocol::sessions::{Changes, Mark};

const ROUND: Duration = Duration::from_secs(2);
/// A receipt waits no longer for the members' rosters. What has arrived by then is kept.
const REFRESH_MAX: Duration = Duration::from_secs(1);
/// Each round pays for saving this many sessions, so a large roster is saved less often.
const SAVED_PER_ROUND: usize = 2_000;
/// Also an unchanged roster is saved once in so many rounds, since it tells when its streams were last seen.
const ROUNDS_PER_SWEEP: usize = 30;
const STORED_KEY: &[u8] = b"r";

/// How far a member's table was copied.
#[derive(Clone, Copy, Default)]
pub(super) struct CopyPosition {
    run: u64,
    revision: u64,
    /// When it had nothing more.
    completed: Option<Instant>,
    has_lost_copy: bool,
}

impl Roster {
    /// This run, and what the caller has not copied of its table.
    pub async fn serve(&self, call: &RosterCall) -> (u64, Changes) {
        self.load_when_open().await;
        let revision = if call.run == self.local.run {
            call.revision
        } else {
            0
        };
        let has_lost_copy = self.check_own_copy();
        let changes = Changes {
            has_lost_copy,
            ..self.table().changes_after(revision)
        };
        (self.local.run, changes)
    }

    /// The roster is stored with the events. Returns whether those are unreadable, or lost and not yet copied again.
    /// If too few voters had them, the store has recorded a loss, and this marks it in the table.
    fn check_own_copy(&self) -> bool {
        let is_unread = !self.loaded.initialized();
        let Some(store) = self.context.store.get() else {
            return is_unread;
        };
        // In this order, because a store records the loss before it stops lacking events.
        let is_refilling = store.lacks_events();
        for loss in store.all_losses() {
            if loss.cause == LossCause::Damage {
                self.table().mark(Mark::Recovered, loss.until_ms);
            }
        }
        is_unread || is_refilling
    }

    /// The members that may lack rows that they had stored. Call this before reading the table.
    pub(super) fn members_with_lost_copy(&self) -> Vec<u64> {
        let own = self.check_own_copy().then_some(self.context.node);
        let copied = self.copied();
        let others = copied.iter().filter(|(_, position)| position.has_lost_copy);
        others.map(|(member, _)| *member).chain(own).collect()
    }

    fn copied(&self) -> MutexGuard<'_, BTreeMap<u64, CopyPosition>> {
        self.copied.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The run that a member last said it has. Times cannot tell, since clocks can have been wrong.
    pub(super) fn run_of(&self, member: u64) -> Option<u64> {
        match member == self.context.node {
            true => Some(self.local.run),
            false => Some(self.copied().get(&member)?.run),
        }
    }

    /// Reads the stored roster and those of the wanted members. Returns the nodes whose rosters are missing.
    pub(super) async fn catch_up(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let others = self.other_members();
        let copies = others.iter().map(|one| async {
            let name = &one.member.name;
            let is_copied =
                is_wanted(name) && timeout(REFRESH_MAX, self.copy_from(one)).await == Ok(Some(()));
            (!is_copied).then(|| name.clone())
        });
        let own = timeout(REFRESH_MAX, self.load_when_open());
        let (own, late) = join(own, join_all(copies)).await;
        let own = own.is_err().then(|| self.node_name.clone());
        late.into_iter().flatten().chain(own).collect()
    }

    /// The members that have missed several rounds.
    pub(super) fn not_copied_lately(&self) -> Vec<String> {
        let late = self.other_members().into_iter().filter(|one| {
            let completed = self
                .copied()
                .get(&one.id)
                .and_then(|position| position.completed);
            completed.is_none_or(|at| at.elapsed() > 5 * ROUND)
        });
        late.map(|one| one.member.name).collect()
    }

    fn other_members(&self) -> Vec<MemberStatus> {
        let mut members = self.context.raft.status().members;
        members.retain(|one| one.id != self.context.node);
        members.sort_by(|a, b| a.member.name.cmp(&b.member.name));
        members
    }

    async fn copy_from(&self, member: &MemberStatus) -> Option<()> {
        loop {
            let known = self.copied().get(&member.id).copied().unwrap_or_default();
            let call = RosterCall {
                run: known.run,
                revision: known.revision,
            };
            let (run, mut changes) = self.context.ask(&member.member, call).await?;
            // Its streams are alive now, also if its clock is behind.
            if let Some(own) = changes.runs.get_mut(&run) {
                own.alive_ms = own.alive_ms.max(self.context.time_ms());
            }
            let has_more = changes.has_more;
            let position = CopyPosition {
                run,
                revision: changes.revision,
                completed: if has_more {
                    known.completed
                } else {
                    Some(Instant::now())
                },
                has_lost_copy: changes.has_lost_copy,
            };
            self.table().merge(changes);
            self.copied().insert(member.id, position);
            if !has_more {
                return Some(());
            }
        }
    }

    /// Reads the stored roster, once. `None` while the store is unusable.
    async fn load(&self) -> Option<()> {
        let read = async || {
            let stored = self.context.with_store(|store| {
                // The store reports its own failures.
                let found = store.usage_part::<Changes>(STORED_KEY).ok()?;
                let mut all =
                    found.map_or_else(Changes::default, |(all, tail)| all.with_tail(&tail));
                let recovery = store.usage_part(UsagePart::RECOVERY_KEY).ok()?;
                all.marks
                    .extend(recovery.map(|(at_ms, _)| (Mark::Recovered, at_ms)));
                Some(all)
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
            let table = self.table();
            (table.everything(), table.significant_revision)
        };
        if revision == 0 {
            return None;
        }
        let now = self.context.clock.monotonic();
        let stored = self.context.with_store(move |store| {
            let part = UsagePart::put_with_tail(STORED_KEY, &all, &all.tail()).ok()?;
            store.save_usage_parts(vec![part], now).ok()
        });
        stored.await?;
        *saved = revision;
        Some(())
    }

    fn sweep(&self) {
        let census = self.read_cached();
        let awaited = Awaited::of(&self.context.raft.view());
        let mut table = self.table();
        table.keep_conclusions(&census);
        if let forgotten @ 1.. = table.expire(census.now_ms, self.retention_ms, &awaited) {
            tracing::warn!(
                forgotten,
                "the roster is full; the oldest absent clients are no longer listed or counted"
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
                let others = self.other_members();
                join_all(others.iter().map(|one| self.copy_from(one))).await;
            }
            let sweeps = round.is_multiple_of(ROUNDS_PER_SWEEP);
            if sweeps {
                self.sweep();
            }
            credit += SAVED_PER_ROUND;
            let (revision, len) = {
                let table = self.table();
                (table.significant_revision, table.len())
            };
            if sweeps || (saved != revision && credit >= len) {
                credit = 0;
                self.save().await;
            }
            sleep(ROUND).await;
        }
    }
}
