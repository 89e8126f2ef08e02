//! The one registry of a cluster's clients: who is present, who is absent, and which absences warn.
//!
//! A stale client still serves what it has, so the roster keeps it for much longer than it can be fresh. Every read
//! returns a [`Census`], which names the members that it lacks. No write waits for an absent client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pennon_cluster::store::replica;
use pennon_raft_store::machine::Machine;

use self::census::Situation;
pub use self::census::{Census, Client, ClientState};
use self::deployment::Awaited;
pub use self::deployment::{Progress, STEADY_TIME, Steadiness};
use self::exchange::CopyPosition;
pub use self::forget::{Dismissal, ForgetTarget};
pub use self::receipt::Absences;
pub use self::relays::{Relay, relay_label};
pub use self::sessions::{LocalSessions, StreamSession};
use self::table::RosterTable;
use crate::context::NodeContext;
pub use crate::protocol::sessions::{Credential, Presence, Profile};

mod census;
mod deployment;
mod exchange;
mod excuses;
mod forget;
mod processes;
mod receipt;
mod relays;
mod sessions;
mod table;
#[cfg(test)]
mod tests;
mod unreported;

/// How long an absent client stays in the roster, unless configured.
pub const RETENTION_DEFAULT: Duration = Duration::from_hours(24);
/// How long a refusal, an exit or a call counts as recent, and a lost host warns.
const RECENT_MS: u64 = 10 * 60_000;
/// A client without a stream is noted again only after this time.
const REFRESH_MS: u64 = 10_000;
/// A relay reports every second, and members copy that within two more.
const SILENCE_MAX_MS: u64 = 6_000;

/// Whose tallies a receipt has. The streams of other members and relays count as lost.
#[derive(Default)]
pub struct Tallied {
    /// By name, with its run and the revision of its roster. A member that was only asked whether it has the version states neither.
    pub members: BTreeMap<String, Option<(u64, u64)>>,
    /// By run, with the sequence number of its report.
    pub(crate) relays: BTreeMap<u64, u64>,
}

impl Tallied {
    /// Keeps the earlier of two tallies, since a stream that began between them is missing from one.
    pub(crate) fn merge(&mut self, other: Self) {
        for (name, position) in other.members {
            let known = self.members.entry(name).or_insert(position);
            *known = position.min(*known);
        }
        for (run, sequence) in other.relays {
            let known = self.relays.entry(run).or_insert(sequence);
            *known = sequence.min(*known);
        }
    }
}

pub struct Roster {
    context: Arc<NodeContext>,
    node_name: String,
    retention_ms: u64,
    pub local: Arc<LocalSessions>,
    /// By member.
    copied: Mutex<BTreeMap<u64, CopyPosition>>,
    /// Set once the stored roster is in the table.
    loaded: tokio::sync::OnceCell<()>,
    /// The revision on disk; 0 until this run has saved one.
    saved: tokio::sync::Mutex<u64>,
}

impl Roster {
    /// `run` differs between the starts of a node.
    pub fn new(
        context: Arc<NodeContext>,
        node_name: String,
        run: u64,
        retention: Duration,
    ) -> Self {
        Self {
            local: Arc::new(LocalSessions::new(context.clock.clone(), run)),
            context,
            node_name,
            retention_ms: retention.as_millis() as u64,
            copied: Mutex::default(),
            loaded: tokio::sync::OnceCell::new(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    /// Asks every member.
    pub async fn read(&self) -> Census {
        let missing = self.catch_up(|_| true).await;
        self.census(missing, None)
    }

    /// Asks the members whose tallies a receipt has.
    pub async fn read_after(&self, tallied: &Tallied) -> Census {
        let is_tallied = |name: &str| tallied.members.contains_key(name);
        let missing = self.catch_up(is_tallied).await;
        let mut census = self.census(missing, Some(tallied));
        census.is_incomplete |= census.missing.iter().any(|name| is_tallied(name));
        census
    }

    /// Asks nobody. A voter's copy is a few seconds old.
    pub fn read_cached(&self) -> Census {
        self.census(self.not_copied_lately(), None)
    }

    /// Dismisses absent clients until they are heard again.
    pub async fn forget(&self, dismissal: Dismissal<'_>) {
        dismissal.apply(&mut self.table());
        // If the store is unusable, the other members still copy and save it.
        self.save().await;
    }

    fn table(&self) -> MutexGuard<'_, RosterTable> {
        self.local.current_table(&self.node_name)
    }

    fn census(&self, missing: Vec<String>, tallied: Option<&Tallied>) -> Census {
        let view = self.context.raft.view();
        let now_ms = self.context.time_ms();
        let with_lost_copy = self.members_with_lost_copy();
        let rows = self.table().rows();
        let is_heard = |run: &u64| {
            let run = rows.runs.get(run);
            run.is_some_and(|run| now_ms <= run.alive_ms + SILENCE_MAX_MS)
        };
        let mut running = BTreeMap::from([(self.local.run, u64::MAX)]);
        let members = self.context.raft.status().members;
        for member in &members {
            let name = &member.member.name;
            let Some(run) = self.run_of(member.id) else {
                continue;
            };
            let revision = match tallied.map(|tallied| tallied.members.get(name)) {
                Some(Some(Some((same, revision)))) if *same == run => *revision,
                // It has restarted since its tally.
                Some(Some(Some(_))) => 0,
                Some(Some(None)) => u64::MAX,
                None if !missing.contains(name) || is_heard(&run) => u64::MAX,
                Some(None) | None => continue,
            };
            running.insert(run, revision);
        }
        match tallied {
            Some(tallied) => running.extend(&tallied.relays),
            None => {
                let relays = rows
                    .runs
                    .iter()
                    .filter(|(id, run)| run.relay.is_some() && is_heard(id));
                running.extend(relays.map(|(id, _)| (*id, u64::MAX)));
            }
        }
        let bounds = view.environments().filter_map(|key| {
            Some((
                key.clone(),
                replica::environment(&view, key)?.staleness_bound_ms,
            ))
        });
        let situation = Situation {
            now_ms,
            retention_ms: self.retention_ms,
            bounds_ms: bounds.collect(),
            running,
            awaited: &Awaited::of(&view),
            is_accepted: &|credential| is_accepted(credential, &view, now_ms),
        };
        let voters = members.iter().filter(|member| member.vote.counts());
        let (absent, present): (Vec<_>, Vec<_>) =
            voters.partition(|voter| missing.contains(&voter.member.name));
        let intact = present
            .iter()
            .filter(|voter| !with_lost_copy.contains(&voter.id));
        let is_majority = |count: usize| 2 * count > absent.len() + present.len();
        Census {
            is_incomplete: !is_majority(present.len()),
            has_few_copies: !is_majority(intact.count()),
            missing,
            ..Census::of(rows, &situation)
        }
    }
}

fn is_accepted(credential: &Credential, view: &Machine, now_ms: u64) -> bool {
    match credential {
        Credential::None => !view.has_tokens(),
        Credential::Operator => true,
        Credential::Token { id, .. } => view
            .token(id)
            .is_some_and(|token| !token.is_expired(now_ms)),
    }
}
