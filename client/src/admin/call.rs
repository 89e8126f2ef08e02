//! Sends typed operations.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use super::attempts::{RawAnswer, Repeat};
use super::{Admin, unexpected};
use crate::api::{Effect, Operation, PendingWritten, Request};
use crate::error::Error;

/// The pause before a rate-limited request is sent again.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(200);

/// A successful response. It dereferences to the typed body, and keeps the JSON that the node sent.
#[derive(Clone, Debug)]
pub struct Response<T> {
    pub(super) typed: T,
    pub(super) bytes: Bytes,
    status: StatusCode,
}

impl<T> Response<T> {
    /// Returns the typed body.
    pub fn into_inner(self) -> T {
        self.typed
    }

    /// Returns the body as JSON, including the fields that this release does not know.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes).unwrap_or_default()
    }

    /// Returns the body as it was sent.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the pending change, if the write was scheduled or awaits approval. The typed body then has only the
    /// version that recorded it.
    ///
    /// # Errors
    /// When the response has another format.
    pub fn pending(&self) -> Result<Option<PendingWritten>, Error> {
        match self.status {
            StatusCode::ACCEPTED => serde_json::from_slice(&self.bytes).map_err(|e| unexpected(&e)),
            _ => Ok(None),
        }
    }

    /// Converts the typed body, and keeps the JSON.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Response<U> {
        Response {
            typed: convert(self.typed),
            bytes: self.bytes,
            status: self.status,
        }
    }
}

impl<T> Deref for Response<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

/// A response that is no refusal, with what an error about its body must say.
pub(super) struct Accepted {
    pub(super) raw: RawAnswer,
    repeat: Repeat,
    idempotency_key: Option<String>,
}

impl Accepted {
    pub(super) fn new(raw: RawAnswer, repeat: Repeat, idempotency_key: Option<&str>) -> Self {
        Self {
            raw,
            repeat,
            idempotency_key: idempotency_key.map(String::from),
        }
    }

    fn unreadable(&self, error: Error) -> Error {
        let error = match self.repeat {
            Repeat::Safe => error,
            // The write may have been applied, because the node did not refuse it. (I9)
            Repeat::Keyed | Repeat::Never => error.into_outcome_unknown(),
        };
        match &self.idempotency_key {
            Some(key) => error.for_write(key),
            None => error,
        }
    }
}

impl Admin {
    /// Sends any operation of [`api::ops`](crate::api::ops), which has an example.
    ///
    /// # Errors
    /// Every response of 400 and above, no response, and one of another format. See [`Error::outcome_unknown`].
    pub async fn call<O: Operation>(&self, operation: O) -> Result<Response<O::Response>, Error> {
        self.send(&operation.into()).await
    }

    /// Names the actor in the history, after the token's id if there is a token.
    ///
    /// # Errors
    /// When the name cannot be sent in a header.
    pub fn with_actor(mut self, name: &str) -> Result<Admin, Error> {
        let invalid = |_| Error::settings(format!("invalid actor name {name:?}"));
        self.actor = Some(HeaderValue::try_from(name).map_err(invalid)?);
        Ok(self)
    }

    /// Retries an operation that a rate limit refuses, for up to the timeout, instead of returning the 429.
    #[must_use]
    pub fn with_rate_limit_retries(mut self) -> Admin {
        self.retries_rate_limits = true;
        self
    }

    /// Sends an operation and converts the response to one of this module's types.
    pub(super) async fn typed<O: Operation, T: From<O::Response>>(
        &self,
        operation: O,
    ) -> Result<T, Error> {
        Ok(self.call(operation).await?.typed.into())
    }

    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<Response<T>, Error> {
        let accepted = self.send_untyped(request).await?;
        let typed = self.read(&accepted.raw);
        Ok(Response {
            typed: typed.map_err(|error| accepted.unreadable(error))?,
            bytes: accepted.raw.body,
            status: accepted.raw.status,
        })
    }

    /// Not generic, so that it is compiled once instead of for each type of response.
    async fn send_untyped(&self, request: &Request) -> Result<Accepted, Error> {
        let effect = request.spec.effect;
        let mut target = request.target();
        if let (Some(ack), Effect::Write) = (self.ack, effect) {
            target.push(if target.contains('?') { '&' } else { '?' });
            target += &ack.query(self.limits.timeout);
        }
        let mut headers = request.headers.clone();
        if let (Some(actor), Effect::Write | Effect::Action) = (&self.actor, effect) {
            headers.insert("pennon-actor", actor.clone());
        }
        let deadline = Instant::now() + self.limits.timeout;
        loop {
            let method = request.spec.method.into();
            let outgoing = self.outgoing(method, &target, headers.clone(), request.body.clone())?;
            match self.exchange(outgoing, effect).await {
                // A 429 after an attempt that may have arrived is an unknown outcome, and a new key would write twice. (I9)
                Err(error)
                    if self.retries_rate_limits
                        && error.status() == Some(429)
                        && !error.outcome_unknown()
                        && Instant::now() < deadline => {}
                result => return result,
            }
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
        }
    }
}
