//! Keeps nodes with `--autopilot` and empty data directories from forming a second cluster.
//!
//! A cluster forms only when every `--join` address is empty. Because the surviving members may all be outside that
//! list, members call those addresses, and an empty node waits for such a call before it bootstraps.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;

use super::{BOOTSTRAP_MAX, INTRODUCTION_PAUSE, Shared};

/// How long all `--join` addresses respond before a cluster forms. Members call them in a third of this time.
const QUIET: Duration = Duration::from_secs(3);
const ADDRESSES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Survivors(Mutex<State>);

#[derive(Default)]
struct State {
    /// The peer addresses of members.
    addresses: BTreeSet<String>,
    /// Since when every `--join` address has responded.
    complete_since: Option<Duration>,
}

impl Survivors {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, address: String) {
        let addresses = &mut self.lock().addresses;
        if addresses.len() >= ADDRESSES_MAX && !addresses.contains(&address) {
            addresses.pop_first();
        }
        addresses.insert(address);
    }

    pub(super) fn addresses(&self) -> BTreeSet<String> {
        self.lock().addresses.clone()
    }

    /// Why no cluster may form yet, given the `--join` addresses that did not respond.
    pub(super) fn obstacle(&self, silent: &[String], now: Duration) -> Option<String> {
        let mut state = self.lock();
        if !silent.is_empty() {
            state.complete_since = None;
            return Some(format!(
                "no response from {}; a new cluster needs every --join address",
                silent.join(", ")
            ));
        }
        let since = *state.complete_since.get_or_insert(now);
        (now < since + QUIET || !state.addresses.is_empty())
            .then(|| "listening for members of an existing cluster".into())
    }
}

impl Shared {
    /// Tells the `--join` addresses that the cluster exists. Never returns.
    pub(super) async fn announce_cluster(&self) -> String {
        if !self.autopilot {
            return std::future::pending().await;
        }
        loop {
            let others = self
                .options
                .join
                .iter()
                .filter(|address| **address != self.member.peer);
            let calls = others.map(|address| {
                self.greeter
                    .announce_cluster(address, &self.member.peer, BOOTSTRAP_MAX / 2)
            });
            tokio::join!(join_all(calls), tokio::time::sleep(INTRODUCTION_PAUSE));
        }
    }
}
