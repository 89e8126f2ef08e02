//! The handle by which a client and its clones stop their background task.

use std::sync::{Arc, Mutex, PoisonError};

use pennon_client_core::stopped::StopCause;
use tokio::sync::oneshot;

use crate::exposures::Recorder;
use crate::platform::process::Process;

#[derive(Debug)]
pub(crate) struct Task {
    /// The task sends its last events and ends when this is dropped.
    alive: Mutex<Option<oneshot::Sender<()>>>,
    recorder: Arc<Recorder>,
    /// The process that has the task's thread; none if it runs on the application's runtime.
    thread_process: Option<Process>,
}

impl Task {
    pub(crate) fn on_runtime(alive: oneshot::Sender<()>, recorder: Arc<Recorder>) -> Task {
        Task {
            alive: Mutex::new(Some(alive)),
            recorder,
            thread_process: None,
        }
    }

    pub(crate) fn on_thread(alive: oneshot::Sender<()>, recorder: Arc<Recorder>) -> Task {
        Task {
            alive: Mutex::new(Some(alive)),
            recorder,
            thread_process: Some(Process::default()),
        }
    }

    /// Tells the task to end, and returns whether the caller can wait for that. A fork does not copy its thread.
    pub(crate) fn stop(&self, cause: StopCause) -> bool {
        // Before the signal, or the task's end would count as the cause.
        self.recorder.counts().mark_stopped(cause);
        if self.has_forked() {
            return false;
        }
        let mut alive = self.alive.lock().unwrap_or_else(PoisonError::into_inner);
        drop(alive.take());
        true
    }

    pub(crate) fn has_forked(&self) -> bool {
        self.thread_process
            .as_ref()
            .is_some_and(Process::has_forked)
    }
}

/// A pin can outlive the last client.
impl Drop for Task {
    fn drop(&mut self) {
        self.recorder.counts().mark_stopped(StopCause::Dropped);
    }
}
