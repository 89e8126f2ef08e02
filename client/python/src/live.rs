//! A connected client. It replaces a task that was inherited or has died, and calls the listener.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use pennon_client::Status;
use pennon_client_core::platform::process::Process;
use pyo3::exceptions::{PyTimeoutError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use tokio::runtime::{Builder, Runtime};

use crate::options::Options;
use crate::task::{Task, Updates, wait_until};
use crate::{os, results};

/// The pause between restarts of a task that keeps dying, or cannot start.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// For how long after a fork the parent's outage is assumed to go on.
const OUTAGE_MEMORY: Duration = Duration::from_secs(1);
/// How long `close` waits for a running callback, which could be waiting for the caller.
const CALLBACK_WAIT_MAX: Duration = Duration::from_secs(1);

thread_local! {
    static IS_CALLBACK_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(crate) struct Live {
    options: Options,
    fork_timeout: Duration,
    listener: Py<PyAny>,
    task: ArcSwap<Task>,
    is_closed: AtomicBool,
    has_warned_of_late_events: AtomicBool,
    /// Events of dead tasks that no flush has reported.
    lost: AtomicU64,
    /// Locked only with the GIL and never across a call into Python, so a fork finds it free.
    restarts: Mutex<Restarts>,
}

#[derive(Default)]
struct Restarts {
    /// When this process was forked, if its parent could reach no node then.
    forked_in_outage: Option<Instant>,
    /// The last restart that failed or replaced a dead task.
    last_trouble: Option<(Process, Instant)>,
    has_warned_of_failure: bool,
}

impl Live {
    pub(crate) fn start(options: Options, listener: Py<PyAny>) -> PyResult<Arc<Live>> {
        let fork_timeout = options.fork_timeout()?;
        let (task, updates) = Task::start(options.builder()?).map_err(PyValueError::new_err)?;
        let live = Arc::new(Live {
            options,
            fork_timeout,
            listener,
            task: ArcSwap::new(Arc::clone(&task)),
            is_closed: AtomicBool::new(false),
            has_warned_of_late_events: AtomicBool::new(false),
            lost: AtomicU64::new(0),
            restarts: Mutex::default(),
        });
        live.start_callbacks(task, updates)?;
        Ok(live)
    }

    /// Runs with this process's task. It also notices forks that skip Python's hooks, such as those of uWSGI.
    #[inline]
    pub(crate) fn with_task<T>(
        self: &Arc<Live>,
        py: Python<'_>,
        run: impl FnOnce(&Arc<Task>) -> T,
    ) -> T {
        let mut task = self.task.load();
        let mut events_before = None;
        if !task.is_running() {
            events_before = self.recover(py);
            task = self.task.load();
        }
        let result = run(&task);
        if let Some(before) = events_before {
            self.warn_of_late_events(py, &task, before);
        }
        result
    }

    /// Restarts the task if necessary, and waits for it to settle. A closed client returns its number of events instead.
    #[cold]
    fn recover(self: &Arc<Live>, py: Python<'_>) -> Option<u64> {
        let task = self.task.load_full();
        if self.is_closed.load(Ordering::Relaxed) {
            let has_warned = self.has_warned_of_late_events.load(Ordering::Relaxed);
            return (!has_warned).then(|| event_count(&task));
        }
        if task.is_inherited() || task.end.has_come() {
            self.restart(py, &task);
        }
        let task = self.task.load_full();
        if !task.is_inherited() {
            let is_settled = || !task.is_settling.load(Ordering::Acquire);
            py.detach(|| wait_until(is_settled, self.fork_timeout));
            // The callback thread ends the wait too, but on a busy machine so late that the next call would wait again.
            task.is_settling.store(false, Ordering::Release);
        }
        None
    }

    #[cold]
    fn warn_of_late_events(&self, py: Python<'_>, task: &Task, before: u64) {
        if event_count(task) != before
            && !self.has_warned_of_late_events.swap(true, Ordering::Relaxed)
        {
            let warning = "the client is closed, so new exposures and outcomes are dropped";
            self.call(py, "warn", (warning,));
        }
    }

    fn restarts(&self) -> MutexGuard<'_, Restarts> {
        self.restarts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn note_fork(&self) {
        // Cleared, because it says nothing about the time of a later fork.
        let is_in_outage = self.task.load().is_in_outage.swap(false, Ordering::Relaxed);
        self.restarts().forked_in_outage = is_in_outage.then(Instant::now);
    }

    /// Holds the GIL until the new task is stored, so that only one thread restarts.
    fn restart(self: &Arc<Live>, py: Python<'_>, old: &Arc<Task>) {
        let mut restarts = self.restarts();
        if let Some((process, at)) = &restarts.last_trouble
            && !process.has_forked()
            && at.elapsed() < RESTART_PAUSE
        {
            return;
        }
        // With a fork per job, waiting during an outage would delay every job.
        let forked_in_outage = restarts.forked_in_outage.take();
        let must_settle = forked_in_outage.is_none_or(|at| at.elapsed() > OUTAGE_MEMORY);
        let replaced = self.replace(old, must_settle);
        if replaced.is_err() || !old.is_inherited() {
            restarts.last_trouble = Some((Process::default(), Instant::now()));
        }
        let has_warned = std::mem::replace(&mut restarts.has_warned_of_failure, replaced.is_err());
        drop(restarts);

        match replaced {
            Err(_) if has_warned => {}
            Err(why) => {
                let warning = format!(
                    "cannot restart the client, so flags are stale and events are dropped: {why}"
                );
                self.call(py, "warn", (warning,));
            }
            Ok(()) if old.is_inherited() => {
                self.lost.store(0, Ordering::Relaxed);
                self.call(py, "restarted", ());
            }
            Ok(()) => self.report_death(py, old),
        }
    }

    fn replace(self: &Arc<Live>, old: &Arc<Task>, must_settle: bool) -> PyResult<()> {
        let (builder, warning) = self.options.restart_builder()?;
        let started = Task::start(builder.inherit(&old.client));
        let (task, updates) = started.map_err(PyValueError::new_err)?;
        if let Some(warning) = warning {
            task.log.add(warning);
        }
        task.is_settling.store(must_settle, Ordering::Release);
        self.start_callbacks(Arc::clone(&task), updates)?;
        if old.is_inherited() {
            // Dropping it would take its locks.
            std::mem::forget(Arc::clone(old));
        }
        self.task.store(task);
        Ok(())
    }

    fn report_death(&self, py: Python<'_>, task: &Task) {
        let lost = task.client.abandon();
        self.lost.fetch_add(lost, Ordering::Relaxed);
        let warning = format!(
            "the client's background task stopped, probably because its file descriptors were closed; \
             events lost: {lost}"
        );
        self.call(py, "warn", (warning,));
    }

    pub(crate) fn flush(self: &Arc<Live>, py: Python<'_>, timeout: Duration) -> PyResult<u64> {
        // A process that has made no call has nothing to send.
        if self.task.load().is_inherited() {
            return Ok(0);
        }
        let task = self.with_task(py, Arc::clone);
        let runtime = timers()?;
        let flush = || runtime.block_on(async { task.client.flush(timeout).await });
        let flushed = py.detach(|| task.log.collect(flush));
        self.log(py, &task);
        let flushed = flushed.map_err(|why| PyTimeoutError::new_err(why.to_string()))?;
        Ok(flushed.lost + self.lost.swap(0, Ordering::Relaxed))
    }

    pub(crate) fn close(&self, py: Python<'_>) {
        let was_closed = self.is_closed.swap(true, Ordering::SeqCst);
        let task = self.task.load_full();
        task.client.mark_closed();
        if task.is_inherited() {
            std::mem::forget(task);
            return;
        }
        py.detach(|| task.stop());
        // The interpreter may shut down next, and a thread that enters it meanwhile can crash the process.
        if !IS_CALLBACK_THREAD.get() {
            let is_outside = || !task.is_calling_back.load(Ordering::SeqCst);
            py.detach(|| wait_until(is_outside, CALLBACK_WAIT_MAX));
        }
        self.log(py, &task);
        if task.end.is_abnormal() && !was_closed {
            self.report_death(py, &task);
        }
    }

    fn log(&self, py: Python<'_>, task: &Task) {
        for warning in task.log.take() {
            self.call(py, "warn", (warning,));
        }
    }

    fn call<'py, A>(&self, py: Python<'py>, method: &str, arguments: A)
    where
        A: IntoPyObject<'py, Output = Bound<'py, PyTuple>>,
    {
        if let Err(error) = os::call_until_shutdown(self.listener.bind(py), method, arguments) {
            error.write_unraisable(py, None);
        }
    }

    /// Calls the listener from a thread of its own, so that neither a callback nor the GIL delays updates and receipts.
    fn start_callbacks(self: &Arc<Live>, task: Arc<Task>, updates: Updates) -> std::io::Result<()> {
        let live = Arc::clone(self);
        let runtime = timers()?;
        let thread = std::thread::Builder::new().name("pennon-callbacks".to_owned());
        // Python code expects the stack of a Python thread.
        thread.stack_size(8 << 20).spawn(move || {
            IS_CALLBACK_THREAD.set(true);
            runtime.block_on(async {
                tokio::select! {
                    _ = live.follow(&task, updates) => {}
                    () = task.end.wait() => {}
                }
            });
            task.is_settling.store(false, Ordering::Release);
            live.revive(&task);
        })?;
        Ok(())
    }

    /// Enters the interpreter from the callback thread, unless the client is closed.
    fn call_back<T>(&self, task: &Task, run: impl FnOnce(Python<'_>) -> T) -> Option<T> {
        // `close` uses the two flags in the opposite order, so at least one thread sees the other's.
        task.is_calling_back.store(true, Ordering::SeqCst);
        let mut result = None;
        if !self.is_closed.load(Ordering::SeqCst) {
            result = Python::try_attach(run);
        }
        task.is_calling_back.store(false, Ordering::SeqCst);
        result
    }

    async fn follow(&self, task: &Task, mut updates: Updates) -> Option<()> {
        // Subscribers do not hear that the snapshot is stale while calls wait for a node.
        if task.is_settling.load(Ordering::Acquire) {
            let settled = async {
                while let Some(status) = updates.statuses.next().await
                    && !status.is_fresh()
                    && status.counters.failures < self.options.endpoints()
                {}
            };
            let _ = tokio::time::timeout(self.fork_timeout, settled).await;
            task.is_settling.store(false, Ordering::Release);
            self.report_status(task, &task.client.status());
        }
        loop {
            tokio::select! {
                change = updates.changes.next() => {
                    let change = results::change(&change?);
                    self.call_back(task, |py| self.call(py, "changed", change));
                }
                status = updates.statuses.next() => self.report_status(task, &status?),
                () = task.log.added.notified() => {
                    // `close` logs the last warnings itself, because the process may end right after it.
                    self.call_back(task, |py| self.log(py, task));
                }
            }
        }
    }

    fn report_status(&self, task: &Task, status: &Status) {
        let is_failing = status.counters.failures > 0 && !status.is_connected();
        let is_in_outage = is_failing && !status.is_fresh();
        task.is_in_outage.store(is_in_outage, Ordering::Relaxed);
        self.call_back(task, |py| match results::status(py, status) {
            Ok(status) => self.call(py, "status_changed", (status,)),
            Err(error) => error.write_unraisable(py, None),
        });
    }

    /// Replaces a dead task even if the application makes no call.
    fn revive(self: &Arc<Live>, dead: &Arc<Task>) {
        while !self.is_closed.load(Ordering::Relaxed) && Arc::ptr_eq(&self.task.load(), dead) {
            // The application may still be closing descriptors.
            std::thread::sleep(RESTART_PAUSE);
            if self.call_back(dead, |py| self.recover(py)).is_none() {
                return;
            }
        }
    }
}

/// A runtime without IO, and so without descriptors.
fn timers() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_time().build()
}

fn event_count(task: &Task) -> u64 {
    let counters = task.client.status().exposures;
    counters.recorded + counters.dropped
}
