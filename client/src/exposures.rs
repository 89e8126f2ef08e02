//! Uploads the exposure queue of `pennon-client-core`.

mod sender;

pub use pennon_client_core::exposures::{
    EXPOSURE_WINDOW, ExposureCounters, ExposureEvent, Exposures, OutcomeEvent,
};
pub(crate) use pennon_client_core::exposures::{Event, Queued, Recorder, uploads};

pub(crate) use self::sender::{Destination, Sender};
