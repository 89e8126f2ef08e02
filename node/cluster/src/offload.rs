//! Keeps long computations off the async workers, which also carry heartbeats and kill switches.
//!
//! A single-threaded runtime, such as the simulator's, does the work in place.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::{Builder, Handle, RuntimeFlavor};

fn has_workers() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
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
pub fn spawn_apart(
    name: &str,
    task: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_task_apart_goes_on_while_every_worker_is_busy() {
        let (sender, receiver) = mpsc::channel();
        let busy = tokio::spawn(async move {
            let task = async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let _ = tokio::spawn(async move { sender.send(()) }).await;
            };
            super::spawn_apart("apart", task).unwrap();
            receiver.recv_timeout(Duration::from_secs(60))
        });
        assert_eq!(busy.await.unwrap(), Ok(()));
    }
}
