//! Both sides of a transfer, over a link with a rate and faults.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::time::timeout_at;

use super::*;

const MEGABYTE: usize = 1_000_000;

/// What happens to the piece with a number.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Arrives,
    RequestLost,
    ReplyLost,
    PeerRestarts,
}

struct Link {
    bytes_per_second: f64,
    /// How long the handler takes, and the length of its response.
    handler: (Duration, usize),
    fate: fn(usize) -> Fate,
    transfers: Mutex<Arc<Transfers>>,
    pieces: AtomicUsize,
    sent: AtomicUsize,
    handled: Arc<AtomicUsize>,
    longest: Mutex<Duration>,
}

fn pattern(len: usize) -> Bytes {
    Vec::from_iter((0..len).map(|at| (at % 251) as u8)).into()
}

impl Link {
    fn new(bytes_per_second: f64) -> Self {
        Self {
            bytes_per_second,
            handler: (Duration::ZERO, 10),
            fate: |_| Fate::Arrives,
            transfers: Mutex::new(Arc::new(Transfers::new(1))),
            pieces: AtomicUsize::new(0),
            sent: AtomicUsize::new(0),
            handled: Arc::default(),
            longest: Mutex::default(),
        }
    }

    async fn pass(&self, bytes: &Bytes) {
        self.sent.fetch_add(bytes.len(), Relaxed);
        let time = Duration::from_secs_f64(bytes.len() as f64 / self.bytes_per_second);
        let longest = time.max(*self.longest.lock().unwrap());
        *self.longest.lock().unwrap() = longest;
        sleep(time).await;
    }

    async fn carry(&self, body: Bytes) -> Result<Bytes, PeerError> {
        let fate = (self.fate)(self.pieces.fetch_add(1, Relaxed));
        self.pass(&body).await;
        if fate == Fate::RequestLost {
            return std::future::pending().await;
        }
        if fate == Fate::PeerRestarts {
            *self.transfers.lock().unwrap() = Arc::new(Transfers::new(2));
        }
        let transfers = self.transfers.lock().unwrap().clone();
        let ((), call) = PieceCall::decode(&body).unwrap();
        let ((work, len), handled) = (self.handler, self.handled.clone());
        let reply = serve(&transfers, call, async move |_, request| {
            assert!(request == pattern(request.len()));
            handled.fetch_add(1, Relaxed);
            sleep(work).await;
            Ok(pattern(len))
        });
        let reply = PieceCall::encode_response(reply.await).unwrap();
        self.pass(&reply).await;
        if fate == Fate::ReplyLost {
            return std::future::pending().await;
        }
        Ok(reply)
    }

    /// `None` after a timeout.
    async fn call(&self, len: usize) -> Option<Result<Bytes, PeerError>> {
        let paces = Paces::default();
        paces.note("peer", 100, Duration::from_millis(1), true);
        let transfer = Transfer {
            paces: &paces,
            address: "peer",
            path: "any",
            body: pattern(len),
            within: Duration::from_secs(1),
        };
        let carry = |_, body, deadline| async move {
            timeout_at(deadline, self.carry(body))
                .await
                .map_err(|_| Elapsed)
        };
        transfer.run(carry).await.ok()
    }
}

#[tokio::test(start_paused = true)]
async fn any_bandwidth_carries_both_directions_once_and_in_short_pieces() {
    for (rate, piece_ms) in [(16_000.0, 600), (250_000.0, 100), (1e8, 20)] {
        let link = Link {
            handler: (Duration::ZERO, MEGABYTE),
            ..Link::new(rate)
        };
        assert!(link.call(MEGABYTE).await.unwrap().unwrap() == pattern(MEGABYTE));
        assert!(link.sent.load(Relaxed) < 2 * MEGABYTE * 11 / 10, "{rate}");
        let longest = *link.longest.lock().unwrap();
        assert!(longest.as_millis() < piece_ms, "{rate}: {longest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_link_needs_few_pieces() {
    let link = Link::new(1e8);
    link.call(4 * MEGABYTE).await.unwrap().unwrap();
    assert_eq!(link.pieces.load(Relaxed), 10);
}

#[tokio::test(start_paused = true)]
async fn lost_pieces_are_repeated_and_the_handler_runs_once() {
    let link = Link {
        fate: |number| [Fate::Arrives, Fate::ReplyLost, Fate::RequestLost][number % 3],
        ..Link::new(250_000.0)
    };
    for len in [9_000, 20_000, 200_000] {
        link.pieces.store(0, Relaxed);
        assert_eq!(link.call(len).await.unwrap().unwrap(), pattern(10));
        assert_eq!(link.handled.swap(0, Relaxed), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_is_waited_for_and_a_stuck_one_is_not() {
    for (seconds, is_answered) in [(8, true), (60, false)] {
        let link = Link {
            handler: (Duration::from_secs(seconds), 10),
            ..Link::new(1e8)
        };
        assert_eq!(link.call(MEGABYTE).await.is_some(), is_answered);
        assert_eq!(link.handled.load(Relaxed), 1);
    }
}

// I9
#[tokio::test(start_paused = true)]
async fn only_an_incomplete_request_is_reported_as_not_sent() {
    let silent = |number| {
        if number == 0 {
            Fate::Arrives
        } else {
            Fate::ReplyLost
        }
    };
    let link = || Link {
        fate: silent,
        ..Link::new(1e8)
    };
    assert!(matches!(
        link().call(MEGABYTE).await,
        Some(Err(PeerError::NotSent(_)))
    ));
    assert!(link().call(FIRST_LEN + 1).await.is_none());

    let restarts = |number| {
        if number == 1 {
            Fate::PeerRestarts
        } else {
            Fate::Arrives
        }
    };
    let link = Link {
        fate: restarts,
        ..Link::new(1e8)
    };
    assert!(matches!(
        link.call(MEGABYTE).await,
        Some(Err(PeerError::NotSent(_)))
    ));
    assert_eq!(link.handled.load(Relaxed), 0);
}
