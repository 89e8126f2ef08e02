//! A connected client that starts again in a forked process, and the thread that calls its listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, Guard};
use pennon_client::{BlockingClient, Client, ClientBuilder};
use pennon_client_core::platform::process::Process;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::options::Options;
use crate::results;

pub(crate) struct Live {
    options: Options,
    listener: Arc<Py<PyAny>>,
    running: ArcSwap<Running>,
    closed: AtomicBool,
}

pub(crate) struct Running {
    pub(crate) client: BlockingClient,
    process: Process,
}

impl Live {
    pub(crate) fn start(options: Options, listener: Py<PyAny>) -> PyResult<Live> {
        let listener = Arc::new(listener);
        Ok(Live {
            running: ArcSwap::new(run(options.builder()?, &listener)?),
            options,
            listener,
            closed: AtomicBool::new(false),
        })
    }

    /// This process's client. It also notices forks that skip Python's hooks, such as those of uWSGI.
    #[inline]
    pub(crate) fn running(&self) -> Guard<Arc<Running>> {
        let running = self.running.load();
        if running.process.has_forked() && !self.closed.load(Ordering::Relaxed) {
            self.restart(&running);
            return self.running.load();
        }
        running
    }

    #[cold]
    fn restart(&self, inherited: &Arc<Running>) {
        // Its threads do not exist here, and may have held locks that dropping it would take.
        std::mem::forget(Arc::clone(inherited));
        let builder = self.options.builder();
        // If no thread can be started, the inherited snapshot stays, as STALE, and the next call tries again.
        if let Ok(running) = builder.and_then(|b| run(b.inherit(&inherited.client), &self.listener))
        {
            self.running.store(running);
        }
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        let running = self.running.load_full();
        running.client.close();
        if running.process.has_forked() {
            std::mem::forget(running);
        }
    }
}

fn run(builder: ClientBuilder, listener: &Arc<Py<PyAny>>) -> PyResult<Arc<Running>> {
    let client = builder.start_blocking();
    let client = client.map_err(|why| PyValueError::new_err(why.to_string()))?;
    notify(&client, Arc::clone(listener))?;
    let process = Process::default();
    Ok(Arc::new(Running { client, process }))
}

/// Calls the listener from a thread of its own, so that neither a callback nor the GIL delays updates and receipts.
fn notify(client: &Client, listener: Arc<Py<PyAny>>) -> std::io::Result<()> {
    let (mut changes, mut statuses) = (client.changes(), client.status_watch());
    let call = move |method: &dyn Fn(&Bound<'_, PyAny>) -> PyResult<()>| {
        // Does nothing while the interpreter shuts down.
        Python::try_attach(|py| method(listener.bind(py)).map_err(|e| e.write_unraisable(py, None)))
    };
    let watch = async move {
        loop {
            tokio::select! {
                change = changes.next() => {
                    let change = results::change(&change?);
                    call(&|listener| listener.call_method1("changed", change.clone()).map(drop));
                }
                status = statuses.next() => {
                    let status = status?;
                    call(&|listener| {
                        let status = results::status(listener.py(), &status)?;
                        listener.call_method1("status_changed", (status,)).map(drop)
                    });
                }
            }
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let thread = std::thread::Builder::new().name("pennon-callbacks".to_owned());
    // Python code expects the stack of a Python thread.
    let thread = thread.stack_size(8 << 20);
    thread.spawn(move || -> Option<()> { runtime.block_on(watch) })?;
    Ok(())
}
