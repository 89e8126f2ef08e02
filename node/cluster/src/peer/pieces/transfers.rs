//! The receiving side of pieces: joins a request, runs its handler once, and hands out the response.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use http::StatusCode;
use tokio::time::{Instant, timeout};

use crate::peer::calls::PieceCall;
use crate::peer::messages::{PieceReply, PieceState};
use crate::peer::transport::BODY_LEN_MAX;

/// How long a piece waits for the handler before its reply says that the work goes on.
const WORK_MAX: Duration = Duration::from_millis(400);
/// How long a transfer is kept after its last piece.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Beyond so many transfers, or so many bytes of requests, the one that has been idle longest is dropped.
const OPEN_MAX: usize = 1_024;
const BYTES_MAX: usize = 2 * BODY_LEN_MAX;

type Response = Shared<BoxFuture<'static, (StatusCode, Bytes)>>;

/// The transfers that peers have begun.
pub struct Transfers(Mutex<State>);

struct State {
    next: u64,
    open: BTreeMap<u64, Open>,
}

struct Open {
    request: BytesMut,
    /// Once the request is complete.
    response: Option<Response>,
    used: Instant,
}

impl Transfers {
    /// Ids begin at a random number, so that those from before a restart mean nothing.
    pub fn new(seed: u64) -> Self {
        let next = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes());
        Self(Mutex::new(State {
            next,
            open: BTreeMap::new(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn begin(&mut self) -> u64 {
        self.open.retain(|_, open| open.used.elapsed() < IDLE_MAX);
        let bytes: usize = self.open.values().map(|open| open.request.len()).sum();
        if self.open.len() >= OPEN_MAX || bytes > BYTES_MAX {
            let idlest = self.open.iter().min_by_key(|(_, open)| open.used);
            if let Some(id) = idlest.map(|(id, _)| *id) {
                self.open.remove(&id);
            }
        }
        self.next = self.next.wrapping_add(1);
        let open = Open {
            request: BytesMut::new(),
            response: None,
            used: Instant::now(),
        };
        self.open.insert(self.next, open);
        self.next
    }
}

/// Takes one piece. `None` if its transfer is unknown. `handle` is given the path and the complete request.
pub(in crate::peer) async fn serve<F>(
    transfers: &Transfers,
    call: PieceCall,
    handle: impl FnOnce(String, Bytes) -> F,
) -> Option<PieceReply>
where
    F: Future<Output = Result<Bytes, (StatusCode, String)>> + Send + 'static,
{
    let length = usize::try_from(call.length)
        .ok()
        .filter(|length| *length <= BODY_LEN_MAX)?;
    let (transfer, response) = {
        let mut state = transfers.lock();
        let transfer = call.transfer.unwrap_or_else(|| state.begin());
        let open = state.open.get_mut(&transfer)?;
        open.used = Instant::now();
        // A piece at another offset is a repetition.
        if open.response.is_none() && call.offset == open.request.len() as u64 {
            open.request.extend_from_slice(&call.bytes);
            if open.request.len() >= length {
                let request = std::mem::take(&mut open.request).freeze();
                open.response = Some(spawn(handle(call.path, request)));
            }
        }
        let Some(response) = open.response.clone() else {
            let state = PieceState::Has(open.request.len() as u64);
            return Some(PieceReply { transfer, state });
        };
        (transfer, response)
    };
    let Ok((status, body)) = timeout(WORK_MAX, response).await else {
        let state = PieceState::Has(call.length);
        return Some(PieceReply { transfer, state });
    };
    let at = |offset: u64| offset.min(body.len() as u64) as usize;
    let (start, end) = (
        at(call.received),
        at(call.received.saturating_add(call.wanted)),
    );
    // The small response to a long request is kept: if it is lost, the request need not be sent again.
    let is_kept = call.transfer.is_some() && call.received == 0;
    if end == body.len() && !is_kept {
        transfers.lock().open.remove(&transfer);
    }
    let state = PieceState::Response {
        status: status.as_u16(),
        length: body.len() as u64,
        bytes: body.slice(start..end),
    };
    Some(PieceReply { transfer, state })
}

/// The handler goes on between two pieces.
fn spawn(
    handling: impl Future<Output = Result<Bytes, (StatusCode, String)>> + Send + 'static,
) -> Response {
    let response = tokio::spawn(handling).map(|handled| match handled {
        Ok(Ok(body)) => (StatusCode::OK, body),
        Ok(Err((status, why))) => (status, why.into()),
        Err(why) => (StatusCode::INTERNAL_SERVER_ERROR, why.to_string().into()),
    });
    response.boxed().shared()
}
