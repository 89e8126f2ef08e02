//! One run of the Rust client's background task, in one process.
//!
//! It takes two threads. Waking a tokio runtime writes to a descriptor, and the application's threads must not do that
//! (see `descriptors.rs`). So `pennon-io` runs the runtime, and `pennon` polls the task and sleeps on a condition
//! variable. The application only ever wakes the second.

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use pennon_client::{Changes, Client, ClientBuilder, StatusWatch};
use pennon_client_core::platform::process::Process;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};

use crate::descriptors::Descriptors;
use crate::log::Log;

/// Longer than the client's own limits for the last cache write and upload.
const STOP_TIME_MAX: Duration = Duration::from_secs(75);

pub(crate) struct Task {
    pub(crate) client: Client,
    pub(crate) log: Arc<Log>,
    /// Whether calls wait, because no node has confirmed the inherited snapshot yet.
    pub(crate) is_settling: AtomicBool,
    /// Whether the snapshot is stale and the last connection attempt failed.
    pub(crate) is_in_outage: AtomicBool,
    /// Whether the callback thread is in the interpreter, or about to enter it.
    pub(crate) is_calling_back: AtomicBool,
    pub(crate) end: Arc<End>,
    process: Process,
    /// Dropping it stops the task.
    stop: Mutex<Option<oneshot::Sender<()>>>,
}

/// Whether the task has ended, for whatever reason.
#[derive(Default)]
pub(crate) struct End {
    has_come: AtomicBool,
    is_abnormal: AtomicBool,
    watch: watch::Sender<bool>,
}

impl End {
    fn announce(&self, is_abnormal: bool) {
        self.is_abnormal.store(is_abnormal, Ordering::Relaxed);
        self.has_come.store(true, Ordering::Release);
        self.watch.send_replace(true);
    }

    #[inline]
    pub(crate) fn has_come(&self) -> bool {
        self.has_come.load(Ordering::Acquire)
    }

    pub(crate) fn is_abnormal(&self) -> bool {
        self.has_come() && self.is_abnormal.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait(&self) {
        // The sender outlives this call.
        let _ = self.watch.subscribe().wait_for(|ended| *ended).await;
    }
}

/// Subscriptions that were made before the task ran, and so miss nothing.
pub(crate) struct Updates {
    pub(crate) changes: Changes,
    pub(crate) statuses: StatusWatch,
}

type Started = Result<(Client, Updates), String>;

impl Task {
    pub(crate) fn start(builder: ClientBuilder) -> Result<(Arc<Task>, Updates), String> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = mpsc::channel();
        let log = Arc::<Log>::default();
        let end = Arc::<End>::default();
        let run = {
            let (log, end) = (Arc::clone(&log), Arc::clone(&end));
            move || {
                if let Err(why) = log.collect(|| run(builder, stopped, &report, end)) {
                    let _ = report.send(Err(why));
                }
            }
        };
        let thread = thread::Builder::new().name("pennon".to_owned());
        thread.spawn(run).map_err(cannot_start)?;
        let (client, updates) = started.recv().map_err(cannot_start)??;
        let task = Task {
            client,
            log,
            is_settling: AtomicBool::new(false),
            is_in_outage: AtomicBool::new(false),
            is_calling_back: AtomicBool::new(false),
            end,
            process: Process::default(),
            stop: Mutex::new(Some(stop)),
        };
        Ok((Arc::new(task), updates))
    }

    /// Whether a call can use the client at once.
    #[inline]
    pub(crate) fn is_running(&self) -> bool {
        !self.is_inherited() && !self.end.has_come() && !self.is_settling.load(Ordering::Acquire)
    }

    /// If so, its threads do not exist here, and any of its locks may be held for ever.
    #[inline]
    pub(crate) fn is_inherited(&self) -> bool {
        self.process.has_forked()
    }

    /// Waits for the cache and the remaining events to be written.
    pub(crate) fn stop(&self) {
        self.stop
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        wait_until(|| self.end.has_come(), STOP_TIME_MAX);
    }
}

pub(crate) fn wait_until(condition: impl Fn() -> bool, timeout: Duration) {
    let started = Instant::now();
    while !condition() && started.elapsed() < timeout {
        thread::sleep(Duration::from_micros(250).max(started.elapsed() / 64));
    }
}

fn cannot_start(why: impl std::fmt::Display) -> String {
    format!("cannot start the client's threads: {why}")
}

/// What both threads check before they use a descriptor.
struct Guard {
    descriptors: Descriptors,
    end: Arc<End>,
}

impl Guard {
    /// Never returns if the descriptors are gone: unwinding would close the files that now have their numbers.
    fn check(&self) {
        if !self.descriptors.are_intact() {
            self.end.announce(true);
            loop {
                thread::park();
            }
        }
    }
}

/// The thread `pennon`. Every descriptor is opened and closed on it, or on a thread that it starts.
fn run(
    builder: ClientBuilder,
    stopped: oneshot::Receiver<()>,
    report: &mpsc::Sender<Started>,
    end: Arc<End>,
) -> Result<(), String> {
    let descriptors = Descriptors::isolate().map_err(cannot_start)?;
    let guard = Arc::new(Guard { descriptors, end });
    let (client, task) = builder.into_task(stopped).map_err(|why| why.to_string())?;
    let (runtime, mut io_alive) = start_io(&guard).map_err(cannot_start)?;
    let updates = Updates {
        changes: client.changes(),
        statuses: client.status_watch(),
    };
    let _ = report.send(Ok((client, updates)));

    let mut task = Box::pin(task);
    let checked = poll_fn(|context| {
        guard.check();
        task.as_mut().poll(context)
    });
    let finished = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            tokio::select! {
                () = checked => true,
                () = io_alive.closed() => false,
            }
        })
    }));
    guard.check();
    drop(task);
    guard.end.announce(!finished.unwrap_or(false));
    Ok(())
}

/// Starts the thread `pennon-io`, which ends when the sender is dropped.
fn start_io(guard: &Arc<Guard>) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let check = {
        let guard = Arc::clone(guard);
        move || guard.check()
    };
    let runtime = Builder::new_current_thread()
        .enable_all()
        .on_thread_park(check.clone())
        .on_thread_unpark(check.clone())
        .build()?;
    let handle = runtime.handle().clone();
    let (alive, done) = oneshot::channel();
    let thread = thread::Builder::new().name("pennon-io".to_owned());
    thread.spawn(move || {
        let _ = catch_unwind(AssertUnwindSafe(|| runtime.block_on(done)));
        check();
        // Does not wait for a name lookup that hangs.
        runtime.shutdown_background();
    })?;
    Ok((handle, alive))
}
