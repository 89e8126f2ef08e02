//! For how long a node has refused every request with events.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long a refusal counts when no further request comes.
const RECENT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct Refusals(Mutex<Option<Streak>>);

struct Streak {
    first: Instant,
    last: Instant,
    why: String,
}

impl Refusals {
    /// Notes the end of a request that `began` then.
    pub(super) fn note(&self, began: Instant, refusal: Option<&impl ToString>) {
        let mut streak = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = streak
            .take()
            .filter(|streak| streak.last.elapsed() < RECENT);
        *streak = refusal.map(|why| Streak {
            first: recent.map_or(began, |streak| streak.first),
            last: Instant::now(),
            why: why.to_string(),
        });
    }

    /// The milliseconds from the first refusal to the latest, and the latest reason.
    pub(crate) fn streak(&self) -> Option<(u64, String)> {
        let streak = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let streak = streak
            .as_ref()
            .filter(|streak| streak.last.elapsed() < RECENT)?;
        Some((
            (streak.last - streak.first).as_millis() as u64,
            streak.why.clone(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_streak_ends_with_a_success_or_when_requests_stop() {
        let refusals = Refusals::default();
        let refuse = async || {
            let began = Instant::now();
            tokio::time::sleep(Duration::from_secs(2)).await;
            refusals.note(began, Some(&"full"));
        };
        refuse().await;
        refuse().await;
        assert_eq!(refusals.streak(), Some((4_000, "full".into())));
        refusals.note(Instant::now(), None::<&String>);
        assert_eq!(refusals.streak(), None);
        refuse().await;
        tokio::time::sleep(RECENT).await;
        assert_eq!(refusals.streak(), None);
    }
}
