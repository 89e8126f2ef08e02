//! Opens connections to one peer, also when a handshake takes longer than any caller waits.
//!
//! On a busy CPU a TLS handshake can outlast the deadline of a call. If each call began its own and dropped it, the
//! handshakes would use up the CPU and none would finish. So attempts run in the background, any caller takes the next
//! connection, and the slower handshakes are, the less often one begins.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use crate::net::{BoxedIo, Connect};

/// How long an attempt goes on, and how long its connection waits for a caller.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// The assumed duration of a handshake until one has finished.
const FIRST_ESTIMATE: Duration = Duration::from_secs(1);

pub(super) struct Dialer {
    connect: Arc<dyn Connect>,
    attempts: Mutex<Attempts>,
    ended: Notify,
}

struct Attempts {
    begun: u64,
    running: usize,
    last_began: Instant,
    /// When the newest successful attempt began, and how long it took.
    measured: Option<(Instant, Duration)>,
    /// Unclaimed connections, each with its expiry.
    ready: Vec<(Instant, BoxedIo)>,
    /// The number of the last attempt that failed, and its error.
    failed: Option<(u64, io::Error)>,
}

impl Attempts {
    /// Allows about two at a time. On a fast link that is hardly a limit, which matters after a partition: a new attempt
    /// is answered sooner than TCP repeats an earlier one.
    fn next_allowed(&self) -> Instant {
        let took = self.measured.map_or(FIRST_ESTIMATE, |(_, took)| took);
        match self.running {
            0 => self.last_began,
            _ => self.last_began + took / 2,
        }
    }

    /// The result for a caller, if there is one. The failures of the `earlier` attempts may be outdated.
    fn take(&mut self, earlier: u64) -> Option<io::Result<BoxedIo>> {
        self.ready.retain(|(expires, _)| Instant::now() < *expires);
        if let Some((_, io)) = self.ready.pop() {
            return Some(Ok(io));
        }
        let (number, why) = self.failed.as_ref()?;
        (*number > earlier).then(|| Err(io::Error::new(why.kind(), why.to_string())))
    }

    fn end(&mut self, number: u64, began: Instant, connected: io::Result<BoxedIo>) {
        self.running -= 1;
        match connected {
            Ok(io) => {
                self.measured = self.measured.max(Some((began, began.elapsed())));
                self.ready.push((Instant::now() + ATTEMPT_MAX, io));
            }
            Err(why) => self.failed = Some((number, why)),
        }
    }
}

impl Dialer {
    pub(super) fn new(connect: Arc<dyn Connect>) -> Self {
        let attempts = Attempts {
            begun: 0,
            running: 0,
            last_began: Instant::now(),
            measured: None,
            ready: Vec::new(),
            failed: None,
        };
        Self {
            connect,
            attempts: Mutex::new(attempts),
            ended: Notify::new(),
        }
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects to the peer. The caller sets the deadline.
    pub(super) async fn dial(self: Arc<Self>, address: &str) -> io::Result<BoxedIo> {
        let earlier = self.attempts().begun;
        let mut has_begun = false;
        loop {
            let ended = self.ended.notified();
            let allowed = {
                let mut attempts = self.attempts();
                if let Some(result) = attempts.take(earlier) {
                    return result;
                }
                // Another caller may have taken the connection.
                has_begun &= attempts.running > 0;
                if !has_begun && attempts.next_allowed() <= Instant::now() {
                    has_begun = true;
                    attempts.begun += 1;
                    attempts.running += 1;
                    attempts.last_began = Instant::now();
                    tokio::spawn(self.clone().attempt(attempts.begun, address.to_owned()));
                }
                attempts.next_allowed()
            };
            tokio::select! {
                biased;
                () = ended => {}
                () = sleep_until(allowed), if !has_begun => {}
            }
        }
    }

    async fn attempt(self: Arc<Self>, number: u64, address: String) {
        let began = Instant::now();
        let connected = timeout(ATTEMPT_MAX, self.connect.connect(&address)).await;
        let connected = connected.unwrap_or_else(|late| Err(late.into()));
        self.attempts().end(number, began, connected);
        self.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::BoxFuture;

    /// Handshakes that share one CPU, which also works for those that were given up.
    struct BusyPeer {
        cost: Duration,
        free_at: Mutex<Instant>,
    }

    impl Connect for BusyPeer {
        fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<BoxedIo>> {
            let mut free_at = self.free_at.lock().unwrap();
            *free_at = Instant::now().max(*free_at) + self.cost;
            let done = *free_at;
            Box::pin(async move {
                sleep_until(done).await;
                Ok(Box::new(tokio::io::duplex(1).0) as BoxedIo)
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn impatient_callers_do_not_overload_a_slow_peer() {
        let dialer = Arc::new(Dialer::new(Arc::new(BusyPeer {
            cost: Duration::from_secs(1),
            free_at: Mutex::new(Instant::now()),
        })));
        let mut calls = Vec::new();
        for _ in 0..600 {
            let dial = dialer.clone().dial("peer");
            calls.push(tokio::spawn(timeout(Duration::from_millis(500), dial)));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let results = futures_util::future::join_all(calls.split_off(300)).await;
        let connected = results.iter().filter(|one| matches!(one, Ok(Ok(Ok(_)))));
        // The peer can do 30 in that time.
        assert!(connected.count() >= 28);
    }
}
