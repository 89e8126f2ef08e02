//! The receipts of the clients behind relays: how a relay sums them, what a node keeps of them, and how they enter a delivery.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_evaluator::{Environment, EnvironmentKey, Version};
use tokio::sync::watch;

use super::{Delivery, Lag, Laggard, left_of};
use crate::protocol::clients::{ClientKey, Report as Receipts};
use crate::protocol::relays::{Named, RelayPart, Report, Summary, Wanted};
use crate::roster::relay_label;

/// A relay reports every second. After this long it is no longer waited for.
const SILENCE_MAX_MS: u64 = 3_000;
/// The clients that a relay names, and the versions that it tells apart.
const NAMED_MAX: usize = 20;
const VERSIONS_MAX: usize = 32;

/// Sums the receipts of one environment on a relay.
pub fn summarize(
    receipts: Receipts,
    has_left_or_only_polls: impl Fn(&ClientKey) -> bool,
) -> Summary {
    let mut clients = receipts.clients;
    clients.retain(|one| one.connected || one.seen_ms <= receipts.bound_ms);
    let (mut connected, mut gone_ms) = (BTreeMap::new(), BTreeMap::new());
    let unnamed_gone_ms = receipts.untracked_stream_ms.map(|ms| (Version::ZERO, ms));
    let mut streams_gone_ms = BTreeMap::from_iter(unnamed_gone_ms);
    for one in &clients {
        if one.connected {
            *connected.entry(one.version).or_default() += 1;
            continue;
        }
        let keep_least = |by_version: &mut BTreeMap<Version, u64>| {
            let least_ms = by_version.entry(one.version).or_insert(one.seen_ms);
            *least_ms = one.seen_ms.min(*least_ms);
        };
        keep_least(&mut gone_ms);
        if !has_left_or_only_polls(&one.key) {
            keep_least(&mut streams_gone_ms);
        }
    }
    if clients.len() > NAMED_MAX {
        clients.select_nth_unstable_by_key(NAMED_MAX, |one| (!one.connected, one.version));
        clients.truncate(NAMED_MAX);
    }
    let named = clients.into_iter().map(|one| Named {
        id: one.key.id().into(),
        version: one.version,
        connected: one.connected,
        seen_ms: one.seen_ms,
    });
    Summary {
        connected: bounded(connected, u64::saturating_add),
        gone_ms: bounded(gone_ms, u64::min),
        streams_gone_ms: bounded(streams_gone_ms, u64::min),
        named: named.collect(),
        unnamed: receipts.unnamed,
        untracked_ms: receipts
            .untracked_ms
            .into_iter()
            .chain(receipts.on_demand_ms)
            .min(),
        bound_ms: receipts.bound_ms,
    }
}

/// Counts older versions as the oldest one, which credits nobody with more than it has.
fn bounded(
    by_version: BTreeMap<Version, u64>,
    combine: fn(u64, u64) -> u64,
) -> Vec<(Version, u64)> {
    let mut all = Vec::from_iter(by_version);
    let merged = all.drain(..(all.len() + 1).saturating_sub(VERSIONS_MAX).min(all.len()));
    let oldest = merged.reduce(|(version, one), (_, other)| (version, combine(one, other)));
    oldest.into_iter().chain(all).collect()
}

struct Attached {
    name: String,
    sequence: u64,
    reported: Duration,
    served: Duration,
    has_stopped: bool,
    version: Version,
    receipts: BTreeMap<EnvironmentKey, Summary>,
}

/// The relays that have used this node within the longest staleness bound.
#[derive(Default)]
pub struct Relays {
    by_run: watch::Sender<BTreeMap<u64, Attached>>,
    pub wanted: watch::Sender<Wanted>,
}

impl Relays {
    pub fn report(&self, report: &Report, now: Duration) {
        let kept = Duration::from_millis(Environment::STALENESS_BOUND_MS_RANGE.1);
        self.by_run.send_modify(|all| {
            if !all.contains_key(&report.run) {
                all.retain(|_, one| now <= one.served + kept);
            }
            if all
                .get(&report.run)
                .is_none_or(|known| known.sequence <= report.sequence)
            {
                let Report {
                    name,
                    sequence,
                    has_stopped,
                    version,
                    receipts,
                    ..
                } = report;
                let attached = Attached {
                    name: name.clone(),
                    sequence: *sequence,
                    reported: now,
                    served: now,
                    has_stopped: *has_stopped,
                    version: *version,
                    receipts: receipts.clone(),
                };
                all.insert(report.run, attached);
            }
        });
    }

    /// Notes that a relay is given a proof, on which it may serve these environments before it has reported here. (I5)
    pub fn serve(
        &self,
        run: u64,
        name: &str,
        environments: impl Iterator<Item = EnvironmentKey>,
        now: Duration,
    ) {
        self.by_run.send_if_modified(|all| {
            let attached = all.entry(run).or_insert_with(|| Attached {
                name: name.into(),
                sequence: 0,
                reported: now,
                served: now,
                has_stopped: false,
                version: Version::ZERO,
                receipts: BTreeMap::new(),
            });
            attached.served = now;
            for environment in environments {
                attached.receipts.entry(environment).or_default();
            }
            false
        });
    }

    /// Asks the relays for receipts, and waits for the next report unless all that are attached have the version.
    pub async fn delivered(&self, environment: &EnvironmentKey, version: Version, now: Duration) {
        let mut reports = self.by_run.subscribe();
        self.wanted.send_if_modified(|wanted| {
            let known = wanted.entry(environment.clone()).or_insert(Version::ZERO);
            version > std::mem::replace(known, version.max(*known))
        });
        if self
            .parts(environment, version, now)
            .iter()
            .any(|part| is_awaited(part, version))
        {
            // Behind a load balancer the report can go to another node, so the caller asks everyone again.
            let _ = tokio::time::timeout(super::LOOK, reports.changed()).await;
        }
    }

    pub(crate) fn parts(
        &self,
        environment: &EnvironmentKey,
        version: Version,
        now: Duration,
    ) -> Vec<RelayPart> {
        let since = |then: Duration| now.saturating_sub(then).as_millis() as u64;
        let all = self.by_run.borrow();
        let parts = all.iter().filter_map(|(run, one)| {
            let summary = one.receipts.get(environment)?;
            let count = |least: Version| {
                summary
                    .connected
                    .iter()
                    .filter(|(has, _)| *has >= least)
                    .map(|(_, count)| count)
                    .sum()
            };
            let least_ms = |gone_ms: &[(Version, u64)]| {
                let lacking = gone_ms.iter().filter(|(has, _)| *has < version);
                lacking.map(|(_, ms)| *ms).min()
            };
            let gone_ms = least_ms(&summary.gone_ms);
            let stream_gone_ms = least_ms(&summary.streams_gone_ms);
            Some(RelayPart {
                name: one.name.clone(),
                run: *run,
                sequence: one.sequence,
                reported_ms: since(one.reported),
                served_ms: since(one.served),
                has_stopped: one.has_stopped,
                version: one.version,
                connected: count(Version::ZERO),
                acknowledged: count(version),
                unnamed: summary.unnamed,
                laggards: summary
                    .named
                    .iter()
                    .filter(|one| one.version < version)
                    .cloned()
                    .collect(),
                untracked_ms: gone_ms.into_iter().chain(summary.untracked_ms).min(),
                untracked_stream_ms: Some(stream_gone_ms.unwrap_or(u64::MAX)),
                bound_ms: summary.bound_ms,
            })
        });
        parts.collect()
    }
}

pub(super) fn is_attached(part: &RelayPart) -> bool {
    !part.has_stopped && part.reported_ms <= SILENCE_MAX_MS
}

pub(super) fn is_awaited(part: &RelayPart, version: Version) -> bool {
    is_attached(part) && (part.version < version || part.acknowledged < part.connected)
}

/// The latest report of each relay, with the last time at which any member served it.
pub(super) fn latest(parts: impl Iterator<Item = RelayPart>) -> Vec<RelayPart> {
    let mut by_run = BTreeMap::<u64, RelayPart>::new();
    for part in parts {
        let known = by_run.entry(part.run).or_insert_with(|| part.clone());
        let served_ms = known.served_ms.min(part.served_ms);
        if part.sequence > known.sequence {
            *known = part;
        }
        known.served_ms = served_ms;
    }
    by_run.into_values().collect()
}

/// `bound` is the staleness bound and `left` what is left of it since this node had the version, both in milliseconds.
pub(super) fn add(
    delivery: &mut Delivery,
    part: RelayPart,
    environment: &EnvironmentKey,
    version: Version,
    [bound, left]: [u64; 2],
) {
    let node = relay_label(&part.name);
    let mut lags = |id: String, has: Version, connected: bool, seen_ms: u64| {
        let (lag, fresh_ms) = match connected {
            true => (Lag::Connected, left),
            false => (Lag::Disconnected, left.min(left_of(bound, seen_ms))),
        };
        if connected || fresh_ms > 0 {
            delivery.settled_ms = delivery.settled_ms.max(fresh_ms);
            delivery.laggards.push(Laggard {
                id,
                environment: environment.clone(),
                node: node.clone(),
                version: has,
                seen_ms: Some(seen_ms),
                lag,
                fresh_ms,
            });
        }
    };
    if !is_attached(&part) {
        // Ages add up, so its clients are fresh no longer than the last proof that it got. (I5)
        if part.version < version
            || part.acknowledged < part.connected
            || part.unnamed > 0
            || part.untracked_ms.is_some_and(|ms| ms <= bound)
        {
            lags(node.clone(), part.version, false, part.served_ms);
        }
        return;
    }
    if part.version < version
        && part.laggards.iter().all(|one| !one.connected)
        && version < Version::MAX
    {
        lags(node.clone(), part.version, true, part.reported_ms);
    }
    for one in part.laggards {
        lags(one.id, one.version, one.connected, one.seen_ms);
    }
    delivery.connected += part.connected as usize;
    delivery.acknowledged += part.acknowledged as usize;
    delivery.unnamed += part.unnamed;
    let untracked_ms = if part.unnamed > 0 {
        Some(0)
    } else {
        part.untracked_ms
    };
    delivery.settled_ms = delivery
        .settled_ms
        .max(untracked_ms.map_or(0, |passed| left.min(left_of(bound, passed))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::clients::ClientReport;

    const BOUND: u64 = 10_000;

    fn v(number: u64) -> Version {
        Version::new(number).unwrap()
    }

    /// A relay at version 7, whose connected clients have these versions.
    fn relays(versions: impl Iterator<Item = u64>) -> Relays {
        let client = |(n, version)| ClientReport {
            key: ClientKey::plain(&format!("c{n}")),
            version: v(version),
            connected: true,
            seen_ms: 0,
            has_ended: false,
            unreadable: Version::ZERO,
        };
        let receipts = Receipts {
            clients: versions.enumerate().map(client).collect(),
            bound_ms: BOUND,
            ..Receipts::default()
        };
        let report = Report {
            proposals: BTreeMap::new(),
            name: "eu".into(),
            run: 1,
            sequence: 1,
            version: v(7),
            has_stopped: false,
            receipts: [("e".parse().unwrap(), summarize(receipts, |_| false))].into(),
            sessions: Vec::new(),
            sessions_tail: Default::default(),
            has_more_sessions: false,
            usage: Vec::new(),
        };
        let relays = Relays::default();
        relays.report(&report, Duration::ZERO);
        relays
    }

    fn delivery(relays: &Relays, version: u64, now_ms: u64) -> Delivery {
        let (mut delivery, environment) = (Delivery::default(), "e".parse().unwrap());
        for part in relays.parts(&environment, v(version), Duration::from_millis(now_ms)) {
            add(
                &mut delivery,
                part,
                &environment,
                v(version),
                [BOUND, BOUND],
            );
        }
        delivery
    }

    #[test]
    fn clients_are_counted_and_those_that_lag_most_are_named() {
        let found = delivery(
            &relays((0..5_000).map(|n| if n % 100 == 0 { 6 } else { 7 })),
            7,
            0,
        );
        assert_eq!(
            (found.connected, found.acknowledged, found.laggards.len()),
            (5_000, 4_950, NAMED_MAX)
        );
        assert!(!found.is_delivered());
    }

    #[test]
    fn a_relay_without_clients_is_waited_for_until_it_has_the_version() {
        let relays = relays(0..0);
        assert!(delivery(&relays, 7, 0).is_delivered());
        assert_eq!(delivery(&relays, 8, 0).laggards[0].id, "relay eu");
    }

    #[test]
    fn a_silent_relay_is_not_waited_for_but_may_be_fresh_for_the_bound() {
        let relays = relays(7..8);
        let found = delivery(&relays, 8, 4_000);
        assert!(found.is_delivered());
        assert_eq!((found.connected, found.settled_ms), (0, 6_001));
        assert_eq!(delivery(&relays, 8, BOUND + 1), Delivery::default());
    }

    #[test]
    fn many_versions_credit_nobody_with_more_than_it_has() {
        let relays = relays(1..=100);
        assert_eq!(
            [2, 90].map(|version| delivery(&relays, version, 0).acknowledged),
            [31, 11]
        );
    }
}
