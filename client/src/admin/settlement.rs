//! The wait of [`Admin::with_ack_settled`].
//!
//! The wait can take as long as the staleness bound, which would leave a write no time for its retries. So the write is
//! sent without `ack`, and a read of the receipts follows with a timeout of its own, on any node that responds.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use pennon_evaluator::Version;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::attempts::RawAnswer;
use super::{Admin, unexpected};
use crate::api::WriteDelivery;
use crate::error::Error;
use crate::net::http1::{self, NoAnswer, Outgoing};

const SETTLED: &str = "settled";
/// The longest wait in one request, so that a node that hangs leaves time for another. Nodes count from the write,
/// so a new request loses nothing.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// After its wait, a node may still need this long for members that do not respond.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// Between the starts of two requests.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// A receipt names up to 2,000 clients.
const RESPONSE_LEN_MAX: usize = 16 << 20;

impl Admin {
    /// Makes every write wait until each streaming client has it, has said goodbye or can no longer be `FRESH`.
    /// Unlike [`Ack::Delivered`](super::Ack::Delivered), this covers clients that are reconnecting, and those of a node
    /// or relay that has restarted or does not respond. It replaces [`Admin::with_ack`].
    ///
    /// The wait has the whole [timeout](Admin::with_timeout) again after the commit. It can take as long as the
    /// environment's staleness bound, so keep the timeout a few seconds above that. The response's `delivery` has the
    /// result, and the write stays applied either way.
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// let written = admin.with_ack_settled().disable("production", "checkout.new-ui").await?;
    /// if written.delivery.is_some_and(|delivery| delivery.complete) {
    ///     println!("no streaming client serves the old value as FRESH");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_ack_settled(mut self) -> Admin {
        self.ack = None;
        self.awaits_settlement = true;
        self
    }

    /// Waits after a write, and adds the result to its response.
    pub(super) async fn settle(&self, write: &Outgoing, mut raw: RawAnswer) -> RawAnswer {
        let (path, query) = write.path.split_once('?').unwrap_or((&write.path, ""));
        if !raw.status.is_success() || query.split('&').any(|pair| pair == "dry_run=true") {
            return raw;
        }
        let Ok(mut body) = serde_json::from_slice::<Map<String, Value>>(&raw.body) else {
            // The caller fails on the same body.
            return raw;
        };
        let delivery = match http1::version_of(&raw.headers) {
            _ if raw.status == StatusCode::ACCEPTED => unconfirmed("the change is applied later"),
            Some(version) => self.await_receipts(path, version, raw.endpoint).await,
            None => unconfirmed("the response does not state its version"),
        };
        body.insert("delivery".into(), json!(delivery));
        raw.body = Bytes::from(Value::Object(body).to_string());
        raw
    }

    /// Asks one node after another, from the one that took the write, until one finds it settled or the time is over.
    async fn await_receipts(
        &self,
        write_path: &str,
        version: Version,
        first: usize,
    ) -> WriteDelivery {
        let deadline = Instant::now() + self.limits.timeout;
        let path = receipts_path(write_path);
        let mut endpoint = first;
        let mut last_receipt = None;
        let mut refusals = 0;
        loop {
            let began = Instant::now();
            let wait_ms = WAIT_MAX
                .min(deadline.saturating_duration_since(began))
                .as_millis();
            let target = format!("{path}?ack={SETTLED}&version={version}&wait={wait_ms}ms");
            let give_up = deadline.min(began + WAIT_MAX) + RESPONSE_MAX;
            let response = timeout_at(give_up, self.read_receipts(endpoint, &target)).await;
            let failure = match response {
                Ok(Ok(receipt)) if receipt.complete => return receipt,
                Ok(Ok(receipt)) => {
                    last_receipt = Some(receipt);
                    refusals = 0;
                    None
                }
                Ok(Err(error)) => Some(error),
                Err(_) => Some(Error::timed_out("the response took too long")),
            };
            if let Some(error) = &failure {
                // Unlike an outage, a refusal lasts. But it may come from a relay, which lacks the route.
                refusals += u32::from(matches!(error.status(), Some(400..=404)));
                endpoint = (endpoint + 1) % self.pool.len();
            }
            let next = Instant::now().max(began + INTERVAL_MIN);
            let by_default = super::attempts::ROUNDS_MAX * self.pool.len() as u32;
            if next >= deadline || refusals >= self.limits.attempts_max.unwrap_or(by_default) {
                let reason = failure.map_or("no node responded".into(), |error| error.to_string());
                return last_receipt.unwrap_or_else(|| unconfirmed(&reason));
            }
            sleep_until(next).await;
        }
    }

    /// One request to one node. The pool would take a relay's refusal as final.
    async fn read_receipts(&self, at: usize, target: &str) -> Result<WriteDelivery, Error> {
        let endpoint = self.pool.endpoint(at);
        let endpoint = endpoint.ok_or_else(|| Error::unreachable("there is no such endpoint"))?;
        let outgoing = self.outgoing(Method::GET, target, HeaderMap::new(), None)?;
        let mut connection = self.pool.open(at).await?;
        let response = connection.send(&outgoing, endpoint).await;
        let (head, body) = response.map_err(NoAnswer::into_error)?.into_parts();
        let body = http1::read_body(body, RESPONSE_LEN_MAX).await?;
        if let Some(error) = Error::unless_accepted(head.status, &head.headers, &body) {
            return Err(error.at(endpoint));
        }
        let receipt: WriteDelivery = serde_json::from_slice(&body).map_err(|e| unexpected(&e))?;
        // If a proxy drops the parameter, `complete` means only delivered.
        match receipt.r#for == SETTLED {
            true => Ok(receipt),
            false => Err(Error::protocol("the node waited for something else").at(endpoint)),
        }
    }
}

/// The receipts of the environment that a write is in, or else of all.
fn receipts_path(write_path: &str) -> String {
    let rest = write_path.strip_prefix("/v1/environments/");
    match rest.and_then(|rest| rest.split_once('/')) {
        Some((environment, _)) => format!("/v1/environments/{environment}/receipts"),
        None => "/v1/receipts".into(),
    }
}

fn unconfirmed(why: &str) -> WriteDelivery {
    WriteDelivery {
        r#for: SETTLED.into(),
        unconfirmed: Some(why.into()),
        ..WriteDelivery::default()
    }
}
