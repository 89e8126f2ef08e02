//! Carries a large request or response in pieces, one at a time.
//!
//! Each piece is acknowledged, so a call fails on silence and not on an assumed bandwidth, and a lost connection costs one
//! piece. A piece is only as large as the link carries in a moment, so heartbeats never queue behind more than that.

mod pace;
#[cfg(test)]
mod tests;
mod transfers;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use tokio::time::{Instant, sleep};

pub(super) use self::pace::{FIRST_LEN, Paces};
pub use self::transfers::Transfers;
pub(super) use self::transfers::serve;
use super::calls::{Call, PieceCall};
use super::messages::{PieceReply, PieceState};
use super::transport::{BODY_LEN_MAX, PeerError, read_answer};

/// How long a transfer that has begun outlasts silence.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The wait for one piece. It doubles after each timeout.
const WAIT_MIN: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The peer was silent for too long; the request may have arrived.
pub(super) struct Elapsed;

/// The response to one request, or why there is none.
pub(super) type Carried = Result<Result<Bytes, PeerError>, Elapsed>;

/// One call in pieces.
pub(super) struct Transfer<'a> {
    pub(super) paces: &'a Paces,
    pub(super) address: &'a str,
    pub(super) path: &'a str,
    pub(super) body: Bytes,
    /// The wait for the first reply. The peer may also work on the request for this long, or for [`SILENCE_MAX`].
    pub(super) within: Duration,
}

impl<'a> Transfer<'a> {
    /// `carry` sends one request to a path, and waits for its response until a deadline.
    pub(super) async fn run<F>(self, carry: impl Fn(&'a str, Bytes, Instant) -> F) -> Carried
    where
        F: Future<Output = Carried>,
    {
        let (mut transfer, mut sent, mut response) = (None, 0, BytesMut::new());
        let (mut heard, mut moved_at) = (Instant::now(), Instant::now());
        let mut wait = self.within;
        let mut may_have_arrived = false;
        let failed = loop {
            let len = self.paces.len(self.address);
            let end = self.body.len().min(sent + len);
            let call = PieceCall {
                transfer,
                path: self.path.into(),
                length: self.body.len() as u64,
                offset: sent as u64,
                bytes: self.body.slice(sent..end),
                received: response.len() as u64,
                wanted: len as u64,
            };
            let began = Instant::now();
            let reply = ask(call, began + wait, &carry).await;
            may_have_arrived |=
                end == self.body.len() && !matches!(reply, Ok(Err(PeerError::NotSent(_))));
            let reply = match reply {
                Ok(Ok(Some(reply))) => reply,
                Ok(Ok(None)) => break Ok(PeerError::Unanswered("the peer has restarted".into())),
                Ok(Err(why @ (PeerError::NoSuchCall | PeerError::Stranger(_)))) => {
                    return Ok(Err(why));
                }
                Ok(Err(why)) if transfer.is_none() || heard.elapsed() > SILENCE_MAX => {
                    break Ok(why);
                }
                Ok(Err(_)) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(Elapsed) => {
                    self.paces.start_over(self.address);
                    if transfer.is_none() || heard.elapsed() > SILENCE_MAX {
                        break Err(Elapsed);
                    }
                    wait = (2 * wait).min(WAIT_MAX);
                    continue;
                }
            };
            heard = Instant::now();
            let took = heard - began;
            wait = (3 * took).clamp(WAIT_MIN, WAIT_MAX);
            transfer = Some(reply.transfer);
            // The time of the last piece of a request includes the work on it.
            let includes_work = end == self.body.len() && response.is_empty();
            let before = sent + response.len();
            match reply.state {
                PieceState::Has(has) => sent = self.body.len().min(has as usize),
                PieceState::Response {
                    status,
                    length,
                    bytes,
                } => {
                    sent = self.body.len();
                    response.extend_from_slice(&bytes);
                    if response.len() as u64 >= length.min(BODY_LEN_MAX as u64) {
                        let moved = (sent + response.len()).saturating_sub(before);
                        self.paces.note(self.address, moved, took, includes_work);
                        let status =
                            StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
                        return Ok(read_answer(status, response.freeze()));
                    }
                }
            }
            let moved = (sent + response.len()).saturating_sub(before);
            self.paces.note(self.address, moved, took, includes_work);
            if moved > 0 {
                moved_at = heard;
            } else if moved_at.elapsed() > self.within.max(SILENCE_MAX) {
                break Err(Elapsed);
            }
        };
        match failed {
            _ if may_have_arrived => failed.map(|why| Err(PeerError::Unanswered(why.to_string()))),
            Ok(why) => Ok(Err(PeerError::NotSent(why.to_string()))), // I9
            Err(Elapsed) => Ok(Err(PeerError::NotSent("the peer is silent".into()))),
        }
    }
}

async fn ask<'a, F: Future<Output = Carried>>(
    call: PieceCall,
    deadline: Instant,
    carry: &impl Fn(&'a str, Bytes, Instant) -> F,
) -> Result<Result<Option<PieceReply>, PeerError>, Elapsed> {
    let body = match call.encode(()) {
        Ok(body) => body,
        Err(why) => return Ok(Err(PeerError::NotSent(why.to_string()))),
    };
    let decode = |reply: Bytes| {
        PieceCall::decode_response(&reply).map_err(|why| PeerError::Unanswered(why.to_string()))
    };
    Ok(carry(PieceCall::PATH, body, deadline)
        .await?
        .and_then(decode))
}
