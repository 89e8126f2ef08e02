//! Collects the Rust client's warnings for Python's `logging`, which its threads must not wait for.

use std::cell::RefCell;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};

use pennon_client::CacheFault;
use pyo3::prelude::*;
use tokio::sync::Notify;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, span};

use crate::os::call_until_shutdown;

/// How many warnings can wait while a callback blocks.
const WARNINGS_MAX: usize = 256;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Log>>> = const { RefCell::new(None) };
    /// They wait until the evaluation has ended, because a log handler could change the subject that it borrows.
    static OF_EVALUATION: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The warnings of one task.
#[derive(Default)]
pub(crate) struct Log {
    warnings: Mutex<Vec<String>>,
    pub(crate) added: Notify,
}

impl Log {
    /// Collects the warnings that `run` gives on this thread.
    pub(crate) fn collect<T>(self: &Arc<Log>, run: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(Arc::clone(self)));
        let result = run();
        CURRENT.set(outer);
        result
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn add(&self, warning: String) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.len() == WARNINGS_MAX {
            warnings.remove(0);
            warnings[0] = "earlier warnings were dropped, because a callback blocked".to_owned();
        }
        warnings.push(warning);
        self.added.notify_one();
    }
}

/// Logs the warnings of this thread's last evaluation.
#[inline]
pub(crate) fn after_evaluation(py: Python<'_>) -> PyResult<()> {
    if OF_EVALUATION.with_borrow(Vec::is_empty) {
        return Ok(());
    }
    log_evaluation_warnings(py)
}

#[cold]
fn log_evaluation_warnings(py: Python<'_>) -> PyResult<()> {
    for warning in OF_EVALUATION.take() {
        let logger = py.import("pennon._listener")?.getattr("logger")?;
        call_until_shutdown(&logger, "warning", ("%s", warning))?;
    }
    Ok(())
}

/// The subscriber is global to this library only, which has its own copy of `tracing`.
pub(crate) fn install() {
    // It is set already if the module was imported before.
    let _ = tracing::subscriber::set_global_default(Collector);
}

struct Collector;

impl tracing::Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("pennon")
    }

    fn event(&self, event: &Event<'_>) {
        let mut warning = Warning::default();
        event.record(&mut warning);
        // Processes that share a cache file leave the writing to one of them.
        if warning.is_repeated || warning.is_cache_in_use {
            return;
        }
        if event.metadata().target() == "pennon_client::evaluation" {
            OF_EVALUATION.with_borrow_mut(|warnings| warnings.push(warning.message));
        } else if let Some(log) = CURRENT.with_borrow(Clone::clone) {
            log.add(warning.message);
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct Warning {
    message: String,
    /// A connection error is logged once per outage.
    is_repeated: bool,
    is_cache_in_use: bool,
}

impl Visit for Warning {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.is_repeated |= field.name() == "times" && value > 1;
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.is_cache_in_use |=
            field.name() == "cache_fault" && value == CacheFault::InUse.as_str();
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        }
    }
}
