//! Which process has replaced which, for the absent ones that hold a deployment. Pure.
//!
//! Each start replaces one end. The ends that hold nothing, such as goodbyes, choose first. Otherwise the replacements of
//! nine hosts would also stand for a tenth that the deployment never reached.
//!
//! A process that fell silent may run on a host that is cut off, and a start elsewhere may be a scale-up. So only a start
//! on its own host replaces it.

use std::collections::{BTreeMap, BTreeSet};

use super::{is_running, version_of};
use crate::protocol::sessions::Presence;
use crate::roster::RECENT_MS;
use crate::roster::census::Client;

/// A node takes up to this long to notice an exit, so a restart can seem to come before it.
const NOTICE_MS: u64 = 35_000;

/// By the position of each ended process that `holds` selects: when its replacement started, if it has one.
pub(super) fn replacements(
    processes: &[&Client],
    holds: impl Fn(&Client) -> bool,
) -> BTreeMap<usize, Option<u64>> {
    let mut found = BTreeMap::new();
    let mut ended = Vec::from_iter((0..processes.len()).filter(|at| !is_running(processes[*at])));
    if !ended.iter().any(|at| holds(processes[*at])) {
        return found;
    }
    let needs_own_host = |old: &Client| holds(old) && old.session.presence != Presence::Closed;
    // Of those that hold it, the ones with the fewest candidates choose first.
    ended.sort_by_cached_key(|at| {
        let old = processes[*at];
        (holds(old), !needs_own_host(old), old.heard_ms())
    });
    let starts = processes.iter().map(|one| one.session.started_ms());
    let mut unused = BTreeSet::from_iter(starts.zip(0_usize..));
    for at in ended {
        let old = processes[at];
        // An end that holds nothing may be a scale-in, and must not use up a start of hours later.
        let latest_ms = match holds(old) {
            true => u64::MAX,
            false => old.heard_ms() + RECENT_MS,
        };
        let later = unused.range((old.session.started_ms() + 1, 0)..);
        let mut in_time = later.take_while(|(started_ms, _)| *started_ms <= latest_ms);
        let next = in_time.find(|(_, next)| {
            let next = processes[*next];
            can_replace(next, old) && (!needs_own_host(old) || has_same_host(next, old))
        });
        let next = next.copied();
        if let Some(start) = next {
            unused.remove(&start);
        }
        if holds(old) {
            found.insert(at, next.map(|(started_ms, _)| started_ms));
        }
    }
    found
}

/// For a process that started later than the other.
fn can_replace(next: &Client, old: &Client) -> bool {
    let started_ms = next.session.started_ms();
    let ended_ms = old.heard_ms();
    if started_ms >= ended_ms {
        return true;
    }
    if !is_running(next) && next.heard_ms() <= ended_ms {
        return false;
    }
    // Two processes of one version that run together are siblings, unless one is the restart of the other.
    let is_restart = has_same_host(next, old) && started_ms + NOTICE_MS >= ended_ms;
    is_restart || version_of(next) != version_of(old)
}

fn has_same_host(one: &Client, other: &Client) -> bool {
    let host = &one.profile().host;
    host.is_some() && *host == other.profile().host
}
