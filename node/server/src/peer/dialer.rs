//! Opens connections to one peer, also when a handshake takes longer than any caller waits.
//!
//! Under load a TLS handshake can outlast the deadline of a call. If each call dropped its own, none would ever finish.
//! So one attempt goes on in the background, and the next call takes it over.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::net::{BoxedIo, Connect};

/// How long an attempt goes on, and how long its connection waits for a caller.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Dialer {
    connect: Arc<dyn Connect>,
    /// Locked by the caller that waits for it.
    attempt: Mutex<Option<Attempt>>,
}

struct Attempt {
    expires: Instant,
    task: JoinHandle<io::Result<BoxedIo>>,
}

impl Dialer {
    pub(super) fn new(connect: Arc<dyn Connect>) -> Self {
        let attempt = Mutex::default();
        Self { connect, attempt }
    }

    /// Connects to the peer. The caller sets the deadline.
    pub(super) async fn dial(&self, address: &str) -> io::Result<BoxedIo> {
        let mut fresh = self.connect.connect(address);
        let Ok(mut attempt) = self.attempt.try_lock() else {
            return fresh.await;
        };
        let now = Instant::now();
        let Some(earlier) = attempt.as_mut().filter(|earlier| now < earlier.expires) else {
            let expires = now + ATTEMPT_MAX;
            let task = tokio::spawn(async move { timeout_at(expires, fresh).await? });
            let connected = (&mut attempt.insert(Attempt { expires, task }).task).await;
            *attempt = None;
            return connected?;
        };
        // After a partition, a fresh attempt is answered sooner than TCP repeats the earlier one.
        let resumed = tokio::select! {
            biased;
            resumed = &mut earlier.task => resumed,
            connected = &mut fresh => return connected,
        };
        *attempt = None;
        match resumed {
            Ok(Ok(io)) => Ok(io),
            // That failure may be old.
            _ => fresh.await,
        }
    }
}
