//! Keeps one wrong clock from dating changes and events.
//!
//! Every node reads the voters' clocks once a second, and carries their median forward on its monotonic clock. While its
//! own time of day is far from that, it uses the median instead, and hands leadership over.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use pennon_raft_store::raft::{MemberChange, MemberStatus, Role};
use tokio::time::{Instant, sleep_until};

use super::membership::Membership;
use crate::clock::Clock;
use crate::clock::agreed::SKEW_MAX_MS;
use crate::peer::PeerError;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long the last reading of an unreachable voter counts.
const READING_MAX: Duration = Duration::from_secs(3_600);
/// The rounds for which a leader's clock is wrong before it hands over. Its stamps are right meanwhile.
const SKEWED_ROUNDS_MAX: u32 = 3;

/// Of two in the middle, the one nearer to the last change. That change can itself be dated too late, so a clock that is
/// before it may be right.
fn median(mut origins: Vec<i64>, last_change: i64) -> Option<i64> {
    origins.sort_unstable();
    let middle = [origins.len().checked_sub(1)? / 2, origins.len() / 2].map(|at| origins[at]);
    middle
        .into_iter()
        .min_by_key(|origin| origin.abs_diff(last_change))
}

/// By other voter: when its clock was read, and the origin that follows from that.
#[derive(Default)]
struct Readings(BTreeMap<u64, (Duration, i64)>);

impl Readings {
    fn publish(&mut self, here: &Membership, voters: &[MemberStatus]) {
        let (clock, votes) = (&here.clock, |id: u64| {
            voters.iter().any(|voter| voter.id == id)
        });
        self.0.retain(|id, (at, _)| {
            votes(*id) && clock.monotonic().saturating_sub(*at) < READING_MAX
        });
        let own = votes(here.node).then(|| clock.own_ms() as i64 - clock.monotonic_ms());
        let origins = self
            .0
            .values()
            .map(|(_, origin_ms)| *origin_ms)
            .chain(own)
            .collect();
        let last_change = here.raft.view().time_ms() as i64 - clock.monotonic_ms();
        let origin_ms = median(origins, last_change).filter(|_| !self.0.is_empty());
        clock.set_origin(origin_ms);
    }

    /// Reads the other voters' clocks, and returns a voter whose clock is right.
    async fn round(&mut self, here: &Membership, deadline: Instant) -> Option<u64> {
        let mut voters = here.raft.status().members;
        voters.retain(|member| member.vote.counts());
        let (clock, asked_at) = (&here.clock, here.clock.monotonic());
        let others = voters.iter().filter(|voter| voter.id != here.node);
        let mut asked = FuturesUnordered::from_iter(
            others.map(|voter| async { (voter.id, here.peers.clock(voter, deadline).await) }),
        );
        let mut answered = voters.len() - asked.len();
        loop {
            self.publish(here, &voters);
            if 2 * answered > voters.len() {
                clock.set_checked();
            }
            match asked.next().await {
                // The response may have waited while this process was stopped.
                Some((id, Ok(unix_ms)))
                    if clock.monotonic().saturating_sub(asked_at) <= 2 * INTERVAL =>
                {
                    self.0.insert(
                        id,
                        (
                            asked_at,
                            (unix_ms as i64).saturating_sub(clock.monotonic_ms()),
                        ),
                    );
                    answered += 1;
                }
                Some((_, Err(PeerError::NoSuchCall))) => answered += 1,
                Some(_) => {}
                None => break,
            }
        }
        let mut readings = self.0.iter();
        let right =
            readings.find(|(_, (at, origin_ms))| *at == asked_at && clock.agrees_with(*origin_ms));
        right.map(|(id, _)| *id)
    }
}

/// Compares clocks until the node stops.
pub async fn watch(membership: Weak<Membership>) {
    let (mut readings, mut skewed_rounds) = (Readings::default(), 0);
    while let Some(here) = membership.upgrade() {
        let (deadline, mut leaders) = (Instant::now() + INTERVAL, here.raft.leaders());
        leaders.mark_unchanged();
        let successor = readings.round(&here, deadline).await;
        let skew_ms = here.clock.skew_ms();
        skewed_rounds = if skew_ms.unsigned_abs() > SKEW_MAX_MS {
            skewed_rounds + 1
        } else {
            0
        };
        if skewed_rounds == SKEWED_ROUNDS_MAX {
            tracing::warn!(
                skew_ms,
                "this node's clock is far from those of the voters; it uses their time until it is corrected"
            );
        }
        if let Some(successor) = successor
            && skewed_rounds >= SKEWED_ROUNDS_MAX
            && here.raft.status().role == Role::Leader
            && let Err(why) = here
                .change_member_here(successor, MemberChange::Lead, INTERVAL)
                .await
        {
            tracing::warn!(%why, "a leader with a wrong clock could not hand over");
        }
        let is_checked = here.clock.is_checked();
        drop(here);
        tokio::select! {
            () = sleep_until(deadline) => {}
            // The first write waits for the check.
            Ok(()) = leaders.changed(), if !is_checked => {}
        }
    }
}

/// A skew for people: `400 days ahead`.
pub(super) fn in_words(skew_ms: i64) -> String {
    let seconds = (skew_ms.unsigned_abs() + 500) / 1_000;
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (length, unit) = units
        .into_iter()
        .find(|(length, _)| seconds >= 2 * length)
        .unwrap_or((1, "seconds"));
    format!(
        "{} {unit} {}",
        (seconds + length / 2) / length,
        if skew_ms > 0 { "ahead" } else { "behind" }
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn of_two_clocks_the_one_nearer_to_the_last_change_counts() {
        for (origins, expected) in [
            (vec![900, 10, 11], Some(11)),
            (vec![10, 900], Some(10)),
            (vec![-900, 10], Some(10)),
            (vec![4, 900], Some(4)),
            (vec![], None),
        ] {
            assert_eq!(super::median(origins, 5), expected);
        }
    }
}
