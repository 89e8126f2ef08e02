//! Where the events of a test client go instead of a node.

use super::{Event, ExposureEvent, OutcomeEvent, Queue};

#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) exposures: Vec<ExposureEvent>,
    pub(crate) outcomes: Vec<OutcomeEvent>,
    /// `None` once the client is closed.
    pub(crate) waiting: Option<Queue>,
}

impl Collected {
    pub(crate) fn take_waiting(&mut self) {
        while let Some((event, _)) = self.waiting.as_mut().and_then(|queue| queue.try_recv()) {
            match event {
                Event::Exposure(event) => self.exposures.push(event),
                Event::Outcome(event) => self.outcomes.push(event),
            }
        }
    }
}
