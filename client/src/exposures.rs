//! Uploads the exposure queue of `pennon-client-core`.

pub(crate) mod collected;
mod sender;

pub use pennon_client_core::exposures::{
    EXPOSURE_WINDOW, ExposureCounters, ExposureEvent, Exposures, OutcomeEvent,
};
pub(crate) use pennon_client_core::exposures::{Event, LossLog, Queue, Recorder, uploads};

pub(crate) use self::sender::{Destination, Sender};

/// The result of [`Client::flush`](crate::Client::flush).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "events may have been lost"]
#[non_exhaustive]
pub struct Flushed {
    /// Exposures and outcomes that were dropped or rejected since the last flush that succeeded.
    pub lost: u64,
}
