//! Request rate limits per token, counted on each node.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use pennon_evaluator::{Token, TokenId};
use pennon_events::exposures::rate::Rate;

use super::problem::Problem;

/// Twice the tokens that a cluster can have. More entries are those of revoked tokens.
const ENTRIES_MAX: usize = 20_000;

#[derive(Default)]
pub(crate) struct RateLimits(Mutex<BTreeMap<(TokenId, u32), Rate>>);

impl RateLimits {
    /// Counts a request, or refuses it. A second's worth may come at once.
    pub(super) fn admit(&self, token: &Token, now: Duration) -> Result<(), Problem> {
        let Some(limit) = token.rate_limit() else {
            return Ok(());
        };
        let mut rates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if rates.len() >= ENTRIES_MAX {
            rates.clear();
        }
        let rate = rates
            .entry((token.id.clone(), limit))
            .or_insert_with(|| Rate::new(limit));
        let exceeded = |wait| {
            Problem::flooded(
                &format!(
                    "token {} exceeded its limit of {limit} requests per second",
                    token.id
                ),
                wait,
            )
        };
        rate.admit(now).map_err(exceeded)?;
        rate.count(1, now);
        Ok(())
    }
}
