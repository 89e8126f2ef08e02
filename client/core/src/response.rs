//! Interprets the responses to the requests of [`crate::request`].

use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, StatusCode};
use pennon_evaluator::wire::{
    Frame, FrameDecoder, HEADER_CLUSTER, HEADER_STALENESS_BOUND_MS, HEADER_STALENESS_MS,
    MEDIA_TYPE_FRAMES, StreamMessage, Visibility,
};
use pennon_evaluator::{EnvironmentKey, Version};
use serde::Deserialize;

use crate::error::Error;
use crate::exposures::uploads::{self, Outcome};
use crate::session::{Attempt, Event, Meta, Polled};
use crate::snapshot::readable::{self, Answer};

/// A request that was rejected or got no response.
pub struct Refusal {
    pub error: Error,
    pub retry_after: Option<Duration>,
}

impl Refusal {
    pub fn no_answer(error: Error) -> Refusal {
        Refusal {
            error,
            retry_after: None,
        }
    }

    /// Reads the error response to a request for `path`.
    pub fn read(status: StatusCode, headers: &HeaderMap, body: &[u8], path: &str) -> Refusal {
        let retry_after = headers.get(RETRY_AFTER);
        let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        let error = Error::of_response(status, headers, body);
        Refusal {
            error: error.during(path.split('?').next().unwrap_or_default()),
            retry_after: seconds.map(Duration::from_secs),
        }
    }

    /// The event that tells the session.
    pub fn of(self, attempt: Attempt) -> Event {
        Event::Failed {
            attempt,
            error: self.error,
            retry_after: self.retry_after,
        }
    }

    /// Whether the node certainly stored nothing of an upload that should be retried.
    pub fn is_unsent(&self) -> bool {
        self.error.status() == Some(429)
    }

    /// The result of an upload that must not be retried as it is.
    pub fn final_upload_answer(&self) -> Option<uploads::Answer> {
        match self.error.status()? {
            404 | 405 => Some(uploads::Answer::Unknown),
            400 | 413 | 422 => Some(uploads::Answer::Refused),
            _ => None,
        }
    }
}

/// Reads the version that an answer was decided at.
pub fn version_of(headers: &HeaderMap) -> Option<Version> {
    let text = headers.get(pennon_evaluator::wire::HEADER_VERSION)?;
    text.to_str().ok()?.parse().ok()
}

/// Checks that the body of a successful response is a stream of frames.
pub fn expect_frames(headers: &HeaderMap) -> Result<(), Error> {
    let media_type = headers.get(CONTENT_TYPE);
    match media_type.and_then(|value| value.to_str().ok()) {
        Some(found) if found.starts_with(MEDIA_TYPE_FRAMES) => Ok(()),
        found => Err(Error::protocol(format!(
            "the response is {:?}, not a stream of frames",
            found.unwrap_or("nothing")
        ))),
    }
}

/// Takes the next complete message from the bytes of a stream.
pub fn pull(attempt: Attempt, decoder: &mut FrameDecoder) -> Option<Event> {
    pull_with(attempt, decoder, &mut drop)
}

/// The same for a stream that also says what browsers may see.
pub fn pull_with(
    attempt: Attempt,
    decoder: &mut FrameDecoder,
    on_visibility: &mut dyn FnMut(Visibility),
) -> Option<Event> {
    pull_frames(attempt, decoder, &mut |frame| {
        if let Frame::Visibility(visibility) = frame {
            on_visibility(visibility);
        }
    })
}

/// As [`pull_with`], for every frame that is no event. A proposal gives a tick, because it starts a timer.
pub fn pull_frames(
    attempt: Attempt,
    decoder: &mut FrameDecoder,
    on_frame: &mut dyn FnMut(Frame),
) -> Option<Event> {
    match decoder.pull_frame() {
        Ok(Some(Frame::Message(ages, message))) => Some(Event::Message {
            attempt,
            ages,
            message,
        }),
        Ok(Some(proposal @ Frame::Proposal(_))) => {
            on_frame(proposal);
            Some(Event::Tick)
        }
        Ok(Some(other)) => {
            on_frame(other);
            pull_frames(attempt, decoder, on_frame)
        }
        Ok(None) => None,
        Err(error) => {
            let error = Error::protocol(format!("the stream is damaged: {error}"));
            Some(Refusal::no_answer(error).of(attempt))
        }
    }
}

/// Reads the response to a poll as the message that a stream would have brought. A 304 has no body.
pub fn polled(
    headers: &HeaderMap,
    body: Option<&[u8]>,
    environment: &EnvironmentKey,
) -> Result<Polled, Error> {
    let (meta, fresh_age_ms) = said(headers)?;
    let message = match body.map(|text| readable::answer(text, environment)) {
        None => StreamMessage::Heartbeat {
            version: version_of(headers)
                .ok_or_else(|| Error::protocol("the response is missing its version"))?,
        },
        Some(answer) => match answer? {
            Answer::Full(snapshot) => StreamMessage::snapshot(&snapshot),
            Answer::Changes(delta) => StreamMessage::delta(&delta),
            Answer::Nothing { version } => StreamMessage::Heartbeat { version },
        },
    };
    Ok(Polled {
        meta,
        fresh_age_ms,
        message,
    })
}

/// Reads what browsers may see from the body of a poll's response.
pub fn visibility(body: Option<&[u8]>) -> Result<Option<Visibility>, Error> {
    #[derive(Deserialize)]
    struct Beside {
        visibility: Option<Visibility>,
    }
    let beside = body.map(serde_json::from_slice::<Beside>).transpose();
    let beside = beside.map_err(|why| Error::protocol(format!("invalid visibility: {why}")))?;
    Ok(beside.and_then(|beside| beside.visibility))
}

/// What an answer says of itself: its cluster, the staleness bound, its age in milliseconds.
fn said(headers: &HeaderMap) -> Result<(Meta, u64), Error> {
    let said = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let number = |name| said(name).and_then(|text| text.parse().ok());
    let none = |what| Error::protocol(format!("the response is missing {what}"));
    let age_ms = number(HEADER_STALENESS_MS).ok_or_else(|| none("its age"))?; // I5
    let cluster_id = said(HEADER_CLUSTER).ok_or_else(|| none("its cluster id"))?; // I6
    let bound_ms = number(HEADER_STALENESS_BOUND_MS);
    let meta = Meta {
        cluster_id: cluster_id.into(),
        bound_ms: bound_ms.ok_or_else(|| none("its staleness bound"))?,
    };
    Ok((meta, age_ms))
}

/// Reads the successful response to an upload.
pub fn upload_answer(body: &[u8]) -> Result<uploads::Answer, Error> {
    #[derive(Deserialize)]
    struct Outcomes {
        results: Vec<Outcome>,
        outcome_attributes: Option<Vec<String>>,
    }
    let outcomes: Outcomes = serde_json::from_slice(body)
        .map_err(|e| Error::protocol(format!("invalid response to an exposure upload: {e}")))?;
    Ok(match outcomes.outcome_attributes {
        Some(names) => uploads::Answer::KeptAttributes(names),
        None => uploads::Answer::Outcomes(outcomes.results),
    })
}
