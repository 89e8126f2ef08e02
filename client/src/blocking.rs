//! A client with its own thread, for programs without tokio.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use pennon_client_core::stopped::StopCause;
use pennon_evaluator::Version;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::error::Error;
use crate::eval::flags::{Client, TaskGuard};
use crate::eval::task::Task;
use crate::exposures::Flushed;
use crate::platform::logging::emit;
use crate::transport::Driver;

const DROP_WAIT_MAX: Duration = Duration::from_secs(2);

/// A [`Client`] that runs on its own thread. It dereferences to one for evaluations, and its waiting methods block.
///
/// Updates stop when it is closed or dropped, also for clones of the inner client, whose first stale read then logs a
/// warning. To share it, put it in an [`Arc`]. Dropping it sends the last events and a goodbye, and waits for up to two
/// seconds. [`BlockingClient::close`] waits longer, and so does [`Client::close`] on a clone.
///
/// ```no_run
/// use pennon_client::{Client, Subject};
/// let builder = Client::builder(["http://127.0.0.1:7400"]).environment("production");
/// let flags = builder.connect_blocking()?;
/// println!("{}", flags.is_enabled("checkout.new-ui", &Subject::new("user-42")));
/// flags.close();
/// # Ok::<(), pennon_client::Error>(())
/// ```
#[derive(Debug)]
pub struct BlockingClient {
    client: Client,
    runtime: Handle,
    task: Arc<Task>,
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
}

impl BlockingClient {
    pub(crate) fn start(driver: Driver) -> Result<BlockingClient, Error> {
        let failed = |e| Error::settings(format!("cannot start the client's thread: {e}"));
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let (handle, shared) = (runtime.handle().clone(), Arc::clone(&driver.shared));
        let (alive, gone) = oneshot::channel();
        let guard = TaskGuard(Arc::downgrade(&shared));
        let thread = std::thread::Builder::new().name("pennon".to_owned());
        let thread = thread.spawn(move || {
            runtime.block_on(driver.run(gone, guard));
            // Does not wait for a name lookup that hangs.
            runtime.shutdown_background();
        });
        let task = Arc::new(Task::on_thread(alive, Arc::clone(&shared.exposures)));
        Ok(BlockingClient {
            client: Client::new(shared, Some(Arc::clone(&task))),
            runtime: handle,
            task,
            thread: Mutex::new(Some(thread.map_err(failed)?)),
        })
    }

    /// Runs a wait on the client's thread, so that it also works inside another runtime.
    pub(crate) fn wait<T, F>(&self, wait: impl FnOnce(Client) -> F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        if self.task.has_forked() {
            return Err(Error::forked());
        }
        let (done, result) = mpsc::channel();
        let waiting = wait(self.client.clone());
        self.runtime.spawn(async move { done.send(waiting.await) });
        result.recv().unwrap_or_else(|_| Err(Error::stopped()))
    }

    /// Waits for the first snapshot.
    ///
    /// # Errors
    /// As [`Client::ready`].
    pub fn ready(&self, timeout: Duration) -> Result<(), Error> {
        self.wait(async move |client| client.ready(timeout).await)
    }

    /// Waits for a snapshot within the staleness bound.
    ///
    /// # Errors
    /// As [`Client::fresh`].
    pub fn fresh(&self, timeout: Duration) -> Result<(), Error> {
        self.wait(async move |client| client.fresh(timeout).await)
    }

    /// Waits for this version or a later one.
    ///
    /// # Errors
    /// As [`Client::wait_for`].
    pub fn wait_for(&self, version: Version, timeout: Duration) -> Result<Version, Error> {
        self.wait(async move |client| client.wait_for(version, timeout).await)
    }

    /// Sends the exposures and outcomes recorded so far, and reports how many were lost.
    ///
    /// # Errors
    /// As [`Client::flush`].
    pub fn flush(&self, timeout: Duration) -> Result<Flushed, Error> {
        self.wait(async move |client| client.flush(timeout).await)
    }

    /// As [`BlockingClient::flush`], but losses are only logged.
    ///
    /// # Errors
    /// As [`Client::flush_exposures`].
    pub fn flush_exposures(&self, timeout: Duration) -> Result<(), Error> {
        self.wait(async move |client| client.flush_exposures(timeout).await)
    }

    /// Disconnects, writes the cache and sends the remaining events. It gives up after five seconds without
    /// progress, or after a minute.
    pub fn close(&self) {
        if !self.task.stop(StopCause::Closed) {
            return;
        }
        let mut running = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = running.take() {
            // A panic of the thread is reported by the status.
            let _ = thread.join();
        }
    }
}

impl Drop for BlockingClient {
    fn drop(&mut self) {
        if !self.task.stop(StopCause::BlockingClientDropped) {
            return;
        }
        let running = self
            .thread
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(thread) = running.take() else {
            return;
        };
        // A callback may hold the last reference, and its thread cannot wait for itself.
        if thread.thread().id() == std::thread::current().id() {
            return;
        }
        let deadline = Instant::now() + DROP_WAIT_MAX;
        while !thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        if let left @ 1.. = self.client.unsent_events() {
            emit!(
                warn,
                "{left} exposures or outcomes are still unsent, and are dropped if the process ends now"
            );
        }
    }
}

impl Deref for BlockingClient {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}
