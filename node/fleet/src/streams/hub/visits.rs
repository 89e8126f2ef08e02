//! How long a client may stay that comes to a node which lags (I16). Pure.
//!
//! A node that reaches no other stays in its load balancer, which sends some of the dismissed clients straight back.
//! Those, and new clients, cannot wait for the next dismissal of all, because such dismissals become rare. So each client
//! is turned away at once a few times. One that still returns has found nothing better, as in an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::protocol::clients::ClientKey;

/// Within how long a client that is turned away connects again.
pub(super) const RETRY: Duration = Duration::from_millis(50);

/// With one faulty node of three, a balancer that chooses at random sends one client in 6,500 back more often.
const SHORT_VISITS_MAX: u32 = 8;
/// A client that has been away for so long has found another node, and starts over.
const ABSENCE_MIN: Duration = Duration::from_secs(300);
/// The time between two clients that are turned away. This keeps an outage to 500 more connections a second.
const PACE: Duration = Duration::from_millis(2);
/// Further clients leave only when all are sent away.
const CLIENTS_MAX: usize = 100_000;

#[derive(Default)]
struct Visitor {
    visits: u32,
    last_at: Duration,
}

/// The streams that were opened during one lag. Times are on the node's monotonic clock.
#[derive(Default)]
pub(super) struct Visits {
    visitors: BTreeMap<ClientKey, Visitor>,
    last_end: Duration,
}

impl Visits {
    /// Counts a new stream, and returns when it ends. `None` leaves it to the next dismissal of all.
    pub(super) fn begin(&mut self, client: &ClientKey, now: Duration) -> Option<Duration> {
        if self.visitors.len() >= CLIENTS_MAX && !self.visitors.contains_key(client) {
            return None;
        }
        let visitor = self.visitors.entry(client.clone()).or_default();
        if now >= visitor.last_at + ABSENCE_MIN {
            visitor.visits = 0;
        }
        visitor.last_at = now;
        if visitor.visits == SHORT_VISITS_MAX {
            return None;
        }
        visitor.visits += 1;
        self.last_end = now.max(self.last_end + PACE);
        Some(self.last_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_000);

    #[test]
    fn a_client_that_keeps_returning_may_stay_until_it_has_been_away_for_long() {
        let mut visits = Visits::default();
        let client = ClientKey::plain("shop");
        let short = (0..20).filter_map(|_| visits.begin(&client, NOW));
        assert_eq!(short.count(), 8);
        assert_eq!(visits.begin(&client, NOW + ABSENCE_MIN / 2), None);
        let later = NOW + 2 * ABSENCE_MIN;
        assert_eq!(visits.begin(&client, later), Some(later));
    }

    #[test]
    fn five_hundred_clients_are_turned_away_in_a_second() {
        let mut visits = Visits::default();
        let clients = (0..=500).map(|number| ClientKey::plain(&number.to_string()));
        let ends = clients.filter_map(|client| visits.begin(&client, NOW));
        assert_eq!(ends.max(), Some(NOW + Duration::from_secs(1)));
    }
}
