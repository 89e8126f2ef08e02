//! How long a streaming client may still be `FRESH` without a version. Pure.
//!
//! Unlike [`Delivery::settled_ms`](super::Delivery::settled_ms), this leaves out the clients that only poll, run on
//! demand or have said goodbye.

use std::collections::BTreeMap;

use pennon_evaluator::{EnvironmentKey, Version};

use super::clients::combine_reports;
use super::{Heard, left_of};
use crate::protocol::clients::ClientKey;
use crate::protocol::relays::RelayPart;
use crate::roster::Census;

/// What one round of receipts is about.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) environment: &'a EnvironmentKey,
    pub(super) version: Version,
    /// The greatest staleness bound that any client uses.
    pub(super) bound_ms: u64,
    /// What is left of that bound since this node had the version.
    pub(super) left_ms: u64,
}

impl Target<'_> {
    /// How long a client can stay fresh on an older version, if it was last served `passed_ms` ago. (I5)
    fn fresh_ms(&self, passed_ms: u64) -> u64 {
        self.left_ms.min(left_of(self.bound_ms, passed_ms))
    }
}

/// The streaming clients that may be `FRESH` without a version.
#[derive(Default)]
pub(super) struct Unsettled {
    /// The longest time among those that the roster cannot rule out.
    longest_ms: u64,
    /// The same among those whose stream has ended.
    reconnecting_ms: u64,
    /// The named clients without a stream. The roster knows which of them matter.
    disconnected: Vec<Disconnected>,
}

/// The streaming clients that a wait is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    All,
    /// Those without a stream, which may be on their way to another node.
    Reconnecting,
}

struct Disconnected {
    environment: EnvironmentKey,
    key: ClientKey,
    node: String,
    fresh_ms: u64,
}

impl Unsettled {
    pub(super) fn extend_to(&mut self, ms: u64) {
        self.longest_ms = self.longest_ms.max(ms);
    }

    pub(super) fn add(&mut self, other: Self) {
        self.extend_to(other.longest_ms);
        self.reconnecting_ms = self.reconnecting_ms.max(other.reconnecting_ms);
        self.disconnected.extend(other.disconnected);
    }

    /// Adds one page of the members' reports.
    pub(super) fn add_members(&mut self, heard: &[Heard], target: Target<'_>) {
        for member in heard {
            let fresh_ms = match &member.said {
                Some(said) if said.applied && said.count.unnamed == 0 => {
                    let passed_ms = said.count.untracked_stream_ms;
                    let fresh_ms = passed_ms.map_or(0, |passed_ms| target.fresh_ms(passed_ms));
                    self.reconnecting_ms = self.reconnecting_ms.max(fresh_ms);
                    fresh_ms
                }
                // It may be serving an older version to clients that nobody can name.
                _ => target.left_ms,
            };
            self.extend_to(fresh_ms);
        }
        for (key, client) in combine_reports(heard) {
            let has_version = client.version >= target.version;
            let cannot_read = !has_version && client.unreadable >= target.version;
            let passed_ms = if client.connected { 0 } else { client.seen_ms };
            let fresh_ms = match (cannot_read, has_version) {
                // Heartbeats keep it fresh without the change, so the time of the write sets no limit.
                (true, _) => left_of(target.bound_ms, passed_ms),
                (false, true) => 0,
                (false, false) => target.fresh_ms(passed_ms),
            };
            if client.connected {
                self.extend_to(fresh_ms);
            } else if fresh_ms > 0 {
                self.disconnected.push(Disconnected {
                    environment: target.environment.clone(),
                    key,
                    node: client.node,
                    fresh_ms,
                });
            }
        }
    }

    /// Adds a relay's last report, however old that is.
    pub(super) fn add_relay(&mut self, relay: &RelayPart, target: Target<'_>) {
        let may_serve_older = relay.version < target.version
            || relay.acknowledged < relay.connected
            || relay.unnamed > 0;
        let passed_ms = match may_serve_older {
            // Ages add up, so its clients are no fresher than the last proof that it got. (I5)
            true => Some(relay.served_ms),
            false => relay
                .untracked_stream_ms
                .map(|ms| ms.saturating_add(relay.reported_ms)),
        };
        let fresh_ms = passed_ms.map_or(0, |passed_ms| target.fresh_ms(passed_ms));
        if !may_serve_older {
            self.reconnecting_ms = self.reconnecting_ms.max(fresh_ms);
        }
        self.extend_to(fresh_ms);
    }

    fn unnamed_ms(&self, awaited: Awaited) -> u64 {
        match awaited {
            Awaited::All => self.longest_ms,
            Awaited::Reconnecting => self.reconnecting_ms,
        }
    }

    /// Whether the roster can shorten the wait.
    pub(super) fn needs_roster(&self, awaited: Awaited) -> bool {
        let mut clients = self.disconnected.iter();
        clients.any(|one| one.fresh_ms > self.unnamed_ms(awaited))
    }

    /// By environment, client id and member: whether all of the disconnected processes have said goodbye.
    pub(super) fn goodbyes(
        &self,
        census: &Census,
    ) -> BTreeMap<(&EnvironmentKey, &str, &str), bool> {
        let left = census.left();
        let mut have_left = BTreeMap::new();
        for one in &self.disconnected {
            let laggard = (&one.environment, one.key.id(), one.node.as_str());
            *have_left.entry(laggard).or_insert(true) &=
                left.contains(&(&one.environment, &one.key));
        }
        have_left
    }

    /// The milliseconds until none of them can be `FRESH`. Without a roster, every disconnected client counts.
    pub(super) fn remaining_ms(&self, awaited: Awaited, census: Option<&Census>) -> u64 {
        let exempt = census.map(Census::left_or_only_polling).unwrap_or_default();
        let named = self
            .disconnected
            .iter()
            .filter(|one| !exempt.contains(&(&one.environment, &one.key)));
        named.fold(self.unnamed_ms(awaited), |longest, one| {
            longest.max(one.fresh_ms)
        })
    }
}
