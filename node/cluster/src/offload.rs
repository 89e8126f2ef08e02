//! Keeps long computations and file calls off the async workers, which also carry heartbeats and kill switches.
//!
//! A single-threaded runtime, such as the simulator's, does the work in place.

use std::future::poll_fn;
use std::io;
use std::pin::pin;

use pennon_raft_store::raft::Blocking;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// For reads of the history.
pub static HISTORY_THREADS: ThreadLimit = ThreadLimit::new(64);
/// For calls of the event store, which also holds the roster and evaluation counts.
pub static EVENT_THREADS: ThreadLimit = ThreadLimit::new(64);

/// Limits how many of the process's 512 blocking threads wait for one store.
///
/// A call on a frozen volume keeps its thread after its request has timed out. Without a limit, the periodic calls of
/// peers alone would take every thread, and stop name lookups and the encoding of streams.
pub struct ThreadLimit(Semaphore);

impl ThreadLimit {
    const fn new(threads: usize) -> Self {
        Self(Semaphore::const_new(threads))
    }

    /// As [`Blocking::run`], once a thread is free.
    pub async fn run<T: Send + 'static>(
        &'static self,
        blocking: Blocking,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = match blocking {
            Blocking::Threads => Some(self.0.acquire().await.map_err(io::Error::other)?),
            // Simulations in one process must not affect each other.
            Blocking::Inline => None,
        };
        let work = move || {
            let _permit = permit;
            work()
        };
        blocking.run(work).await
    }
}

fn has_workers() -> bool {
    Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Works on this thread, while another takes over its tasks.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match has_workers() {
        true => tokio::task::block_in_place(work),
        false => work(),
    }
}

/// Runs every step of a future [`in_place`].
pub async fn each_poll<F: Future>(future: F) -> F::Output {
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

/// Spawns a task with threads of its own, so that none of its steps waits behind those of thousands of streams.
pub fn spawn_apart(name: &str, task: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
    if !has_workers() {
        tokio::spawn(task);
        return Ok(());
    }
    let mut builder = Builder::new_multi_thread();
    let runtime = builder
        .worker_threads(1)
        .thread_name(name)
        .enable_all()
        .build()?;
    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(move || runtime.block_on(task)).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_hung_call_counts_against_the_limit_after_its_caller_has_given_up() {
        static LIMIT: ThreadLimit = ThreadLimit::new(1);
        let (thaw, frozen) = mpsc::channel::<()>();
        let hung = LIMIT.run(Blocking::Threads, move || frozen.recv());
        assert!(hung.now_or_never().is_none());
        assert_eq!(LIMIT.0.available_permits(), 0);
        drop(thaw);
        assert_eq!(LIMIT.run(Blocking::Threads, || 1).await.unwrap(), 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_task_apart_goes_on_while_every_worker_is_busy() {
        let (sender, receiver) = mpsc::channel();
        let busy = tokio::spawn(async move {
            let task = async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let _ = tokio::spawn(async move { sender.send(()) }).await;
            };
            spawn_apart("apart", task).unwrap();
            receiver.recv_timeout(Duration::from_secs(60))
        });
        assert_eq!(busy.await.unwrap(), Ok(()));
    }
}
