//! Keeps long computations off the async workers, which also carry heartbeats and kill switches.
//!
//! A single-threaded runtime, such as the simulator's, does the work in place.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::{Handle, RuntimeFlavor};

fn has_workers() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
}

/// Works on this thread, while another takes over its tasks.
pub(crate) fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match has_workers() {
        true => tokio::task::block_in_place(work),
        false => work(),
    }
}

/// Runs every step of a future [`in_place`].
pub(crate) async fn each_poll<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| in_place(|| future.as_mut().poll(context))).await
}

/// Works on another thread, so that the caller can stop waiting. `None` if the runtime shuts down first.
pub(crate) async fn detached<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if !has_workers() {
        return Some(work());
    }
    match tokio::task::spawn_blocking(work).await {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        joined => joined.ok(),
    }
}
