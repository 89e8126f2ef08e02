//! Bounds the memory that request bodies take together: their bytes, and the JSON values that parsing makes of them.
//!
//! Browser tokens and large bodies have pools of their own, so neither holds up other requests. Small bodies, such as that of
//! a kill switch, take nothing.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::problem::Problem;

/// Bodies up to this length take nothing from a pool.
pub(super) const FREE_LEN_MAX: usize = 8 << 10;
/// Longer bodies are large.
pub(super) const USUAL_LEN_MAX: usize = 1 << 20;
const WAIT_MAX: Duration = Duration::from_secs(45);

/// An amount that requests share. One that needs more than all of it runs alone.
pub(super) struct Share {
    free: Semaphore,
    all: u32,
}

impl Share {
    fn new(all: u32) -> Self {
        Self {
            free: Semaphore::new(all as usize),
            all,
        }
    }

    pub(super) async fn take(&self, wanted: usize) -> Result<SemaphorePermit<'_>, Problem> {
        let wanted = u32::try_from(wanted).map_or(self.all, |wanted| wanted.min(self.all));
        let taken = tokio::time::timeout(WAIT_MAX, self.free.acquire_many(wanted)).await;
        let busy = || {
            Problem::flooded(
                "this node is receiving too many large requests",
                Duration::from_secs(5),
            )
        };
        taken.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

pub(super) struct Pool {
    pub(super) bytes: Share,
    /// A parsed value takes about 100 bytes.
    pub(super) values: Share,
}

pub(crate) struct BodyBudgets {
    browsers: Pool,
    usual: Pool,
    large: Pool,
}

impl Default for BodyBudgets {
    fn default() -> Self {
        let pool = |mebibytes: u32, values| Pool {
            bytes: Share::new(mebibytes << 20),
            values: Share::new(values),
        };
        Self {
            browsers: pool(16, 250_000),
            usual: pool(32, 500_000),
            large: pool(64, 2_000_000),
        }
    }
}

impl BodyBudgets {
    pub(super) fn pool(&self, len: usize, from_browser: bool) -> &Pool {
        match (from_browser, len > USUAL_LEN_MAX) {
            (true, _) => &self.browsers,
            (false, false) => &self.usual,
            (false, true) => &self.large,
        }
    }
}
