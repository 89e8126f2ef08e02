//! Sends one request to some node, and decides when it may be sent again.
//!
//! What must hold (I9): a write is sent again only when the earlier attempt certainly did not
//! reach a node, or under the same idempotency key; once one attempt may have reached a node, the
//! only thing that makes the outcome known is an answer decided after it by the log. A refusal on
//! the way there (no quorum, a full queue, a token) says nothing about the earlier attempt.
//!
//! `race.rs` starts the attempts of a request and picks its answer. `hedging.rs` says which requests may have several
//! attempts open at once.
//!
//! Order: an idle connection, else a new one; send; read the answer; put the connection back.
//! Connections are kept per endpoint, at most `IDLE_MAX`; beyond it they are closed.

mod hedging;
mod race;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

pub(super) use self::race::ROUNDS_MAX;
use self::race::{Progress, Race};
use super::HEADER_STALENESS_MS;
use crate::api::{Operation, ops};
use crate::error::{Error, Problem};
use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::{self, Connection, NoAnswer, Outgoing};

/// Idle connections kept per endpoint.
const IDLE_MAX: usize = 4;
/// A load balancer or NAT gateway may have forgotten an older connection without closing it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// The longest answer that is read, in bytes: a snapshot of every flag fits.
const ANSWER_LEN_MAX: usize = 256 << 20;
/// The first pause after every endpoint was tried; doubled with each further round.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// The longest pause between rounds.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// For so long after its answer, an endpoint gets a request without a readiness check.
const ANSWER_TRUSTED_FOR: Duration = Duration::from_secs(1);
/// The longest time for the readiness checks of all endpoints.
const CHECK_TIME_MAX: Duration = Duration::from_secs(4);
/// A node that follows its leader lags by less. One that has lost it stays ready for its whole staleness bound.
pub(super) const LAG_MAX: Duration = Duration::from_secs(2);

/// The least time for another attempt.
pub(super) const ATTEMPT_MIN: Duration = Duration::from_millis(100);

/// How often and how long one request is tried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// For everything together.
    pub(crate) timeout: Duration,
    /// For opening one connection.
    pub(crate) connect: Duration,
    /// Attempts on all endpoints together, if the caller has set that.
    pub(crate) attempts_max: Option<u32>,
    /// Whether a body may take any time, if none of its pauses exceeds the timeout.
    pub(crate) allows_slow_body: bool,
    /// Whether another endpoint may be tried while an attempt is open, if the request suits that.
    pub(crate) allows_hedging: bool,
    /// A node that lags by more counts as unavailable.
    pub(crate) staleness_max: Option<Duration>,
}

/// Endpoints and the connections to them.
pub(crate) struct Pool {
    endpoints: Arc<[Endpoint]>,
    connector: Arc<dyn Connector>,
    idle: Vec<Mutex<Vec<(Connection, Instant)>>>,
    preferred: Mutex<Preferred>,
    /// The greatest staleness that an answer had, in milliseconds and one more; 0 before the first.
    stalest: AtomicU64,
    rng: Mutex<StdRng>,
}

/// The endpoint that answered last, or the first one.
#[derive(Default)]
struct Preferred {
    endpoint: usize,
    answered_at: Option<Instant>,
}

/// An answer as it came.
#[derive(Clone, Debug)]
pub(crate) struct RawAnswer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) endpoint: usize,
    /// The node took all the time that it was given.
    pub(crate) out_of_time: bool,
    /// The `ack` of the request, if this attempt left it out and asked only for the commit.
    pub(crate) skipped_ack: Option<String>,
}

impl RawAnswer {
    fn staleness_ms(&self) -> Option<u64> {
        self.headers
            .get(HEADER_STALENESS_MS)?
            .to_str()
            .ok()?
            .parse()
            .ok()
    }
}

/// What one attempt came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    NotSent,
    Lost,
    Answered(StatusCode),
    /// Refused, for want of space on a disk, before it was put to the log.
    DiskFull,
    /// A proxy refused or redirected it, which says nothing about an earlier attempt.
    Intercepted,
}

impl Attempt {
    fn of(answer: &RawAnswer) -> Attempt {
        let is_disk_full = || {
            let problem = Problem::parse(&answer.body)?;
            let quota = problem.field("quota")?.as_str()?;
            Some(problem.slug() == "quota-exceeded" && quota == "disk")
        };
        // Nodes say what is wrong. Something in between does not, and may have passed the request on before.
        let refusal = Error::unless_accepted(answer.status, &answer.headers, &answer.body);
        let is_from_proxy = refusal.is_some_and(|error| error.proxy_message().is_some());
        match answer.status {
            StatusCode::UNPROCESSABLE_ENTITY if is_disk_full() == Some(true) => Attempt::DiskFull,
            status if status.is_server_error() && is_from_proxy => Attempt::Lost, // I9
            // `decide` knows that these never come from the log.
            status
                if is_from_proxy && !matches!(status.as_u16(), 401 | 403 | 408 | 429 | 600..) =>
            {
                Attempt::Intercepted
            }
            status => Attempt::Answered(status),
        }
    }
}

/// What follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The answer is final.
    Take,
    /// Try another endpoint.
    Again,
    /// Give up; nothing was done.
    Fail,
    /// Give up; the write may have happened.
    Unknown,
}

/// Whether a request may be sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing.
    Safe,
    /// It carries an idempotency key.
    Keyed,
    /// It must not.
    Never,
}

impl Repeat {
    pub(crate) fn of(method: &Method, keyed: bool) -> Repeat {
        match (method.is_safe(), keyed) {
            (true, _) => Repeat::Safe,
            (false, true) => Repeat::Keyed,
            (false, false) => Repeat::Never,
        }
    }
}

/// Decides what follows from an attempt. `doubt`: an earlier attempt may have reached a node.
fn decide(repeat: Repeat, doubt: bool, attempt: Attempt, may_go_on: bool) -> Next {
    let writes = repeat != Repeat::Safe;
    let (again, undecided) = match attempt {
        Attempt::NotSent => (true, doubt),
        Attempt::Lost | Attempt::Answered(StatusCode::GATEWAY_TIMEOUT) => {
            (repeat != Repeat::Never, true) // I9
        }
        // Refused before it was put to the log: says nothing about an earlier attempt.
        Attempt::Answered(StatusCode::SERVICE_UNAVAILABLE | StatusCode::REQUEST_TIMEOUT) => {
            (true, doubt)
        }
        Attempt::DiskFull if doubt => (false, true),
        Attempt::Intercepted if doubt && writes => (false, true),
        Attempt::DiskFull | Attempt::Intercepted => return Next::Take,
        Attempt::Answered(
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS,
        ) => (false, doubt),
        // The node does not know itself how far it came, or says what nobody understands.
        Attempt::Answered(status) if status.as_u16() >= 500 => (false, true),
        Attempt::Answered(_) => return Next::Take,
    };
    match (again && may_go_on, writes && undecided) {
        (true, _) => Next::Again,
        (false, true) => Next::Unknown, // I9
        (false, false) => Next::Fail,
    }
}

impl Pool {
    pub(crate) fn new(endpoints: Arc<[Endpoint]>, connector: Arc<dyn Connector>) -> Pool {
        Pool {
            idle: endpoints.iter().map(|_| Mutex::default()).collect(),
            endpoints,
            connector,
            preferred: Mutex::default(),
            stalest: AtomicU64::new(0),
            rng: Mutex::new(rand::make_rng()),
        }
    }

    /// The same nodes with other trust, and no connection yet.
    #[cfg(feature = "tls")]
    pub(crate) fn trusting(&self, tls: &crate::net::tls::Tls) -> Pool {
        let trusting = self.endpoints.iter().map(|at| at.clone().trusting(tls));
        Pool::new(trusting.collect(), Arc::clone(&self.connector))
    }

    /// How many endpoints there are.
    pub(crate) fn len(&self) -> usize {
        self.endpoints.len()
    }

    pub(crate) fn staleness(&self) -> Option<Duration> {
        let stalest = self.stalest.load(Ordering::Relaxed).checked_sub(1);
        stalest.map(Duration::from_millis)
    }

    /// Opens a connection of its own to an endpoint.
    pub(crate) async fn open(&self, at: usize) -> Result<Connection, Error> {
        match self.endpoints.get(at) {
            Some(endpoint) => Connection::open(self.connector.as_ref(), endpoint).await,
            None => Err(Error::unreachable("there is no such endpoint")),
        }
    }

    pub(crate) fn reseed(&self, seed: u64) {
        *locked(&self.rng) = StdRng::seed_from_u64(seed);
    }

    pub(crate) fn random_key(&self) -> String {
        let number: u128 = locked(&self.rng).random();
        format!("{number:032x}")
    }

    pub(crate) fn endpoint(&self, n: usize) -> Option<&Endpoint> {
        self.endpoints.get(n)
    }

    /// Sends a request until an answer is final or the limits are reached.
    pub(crate) async fn send(
        &self,
        outgoing: &Outgoing,
        repeat: Repeat,
        mut limits: Limits,
    ) -> Result<RawAnswer, Error> {
        let deadline = Instant::now() + limits.timeout;
        limits.allows_hedging &= repeat != Repeat::Never && hedging::suits(outgoing);
        if !limits.allows_hedging {
            self.choose_endpoint(limits).await;
        }
        let answer = Race::new(self, outgoing, repeat, limits, deadline);
        let answer = answer.run().await?;
        self.note_staleness(&answer);
        Ok(answer)
    }

    /// Returns the endpoint for a request that goes to one node at a time.
    ///
    /// Nobody can tell whether such a request is slow or its node hangs. So unless a node has just answered, a
    /// readiness check goes first, and that is hedged.
    pub(crate) async fn choose_endpoint(&self, limits: Limits) -> usize {
        let answered_at = locked(&self.preferred).answered_at;
        let is_recent = answered_at.is_some_and(|at| at.elapsed() < ANSWER_TRUSTED_FOR);
        if !is_recent && self.len() > 1 && limits.attempts_max != Some(1) {
            let check = Outgoing {
                method: Method::GET,
                path: ops::CheckReady::SPEC.path.to_owned(),
                headers: HeaderMap::new(),
                body: Bytes::new(),
            };
            let limits = Limits {
                timeout: (limits.timeout / 3).min(CHECK_TIME_MAX),
                attempts_max: u32::try_from(self.len()).ok(),
                allows_hedging: true,
                staleness_max: Some(LAG_MAX),
                ..limits
            };
            let deadline = Instant::now() + limits.timeout;
            // If no node is ready, the request itself succeeds or reports why.
            let _ = Race::new(self, &check, Repeat::Safe, limits, deadline)
                .run()
                .await;
        }
        locked(&self.preferred).endpoint
    }

    /// Makes the next request start at this endpoint.
    fn prefer(&self, endpoint: usize) {
        let answered_at = Some(Instant::now());
        *locked(&self.preferred) = Preferred {
            endpoint,
            answered_at,
        };
    }

    fn note_staleness(&self, answer: &RawAnswer) {
        let stalest = answer.staleness_ms().map_or(0, |ms| ms.saturating_add(1));
        self.stalest.fetch_max(stalest, Ordering::Relaxed);
    }

    /// The pause after so many attempts: none within a round, and longer after each round.
    fn pause(&self, tried: u32, round_len: u32) -> Duration {
        if !tried.is_multiple_of(round_len) {
            return Duration::ZERO;
        }
        let rounds = (tried / round_len - 1).min(16);
        let longest = PAUSE_FIRST.saturating_mul(1 << rounds).min(PAUSE_MAX);
        longest.mul_f64(locked(&self.rng).random())
    }

    /// Makes one attempt.
    async fn attempt(
        &self,
        n: usize,
        idle: Option<Connection>,
        outgoing: &Outgoing,
        deadline: Instant,
        limits: Limits,
        progress: &Progress,
    ) -> Result<RawAnswer, NoAnswer> {
        let endpoint = &self.endpoints[n];
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        // An endpoint that hangs must leave time for the others. They need not wait for a hedged write, and giving
        // that up would not help: on slow disks, a repeat takes as long as the first attempt did.
        let is_hedged_write = limits.allows_hedging && !outgoing.method.is_safe();
        let leaves_time = self.endpoints.len() > 1 && !is_hedged_write;
        let until = now + if leaves_time { left / 2 } else { left };
        let late = |what: &str| Error::timed_out(format!("{what} took too long")).at(endpoint);

        let mut connection = match idle {
            Some(connection) => connection,
            None => {
                let open = Connection::open(&*self.connector, endpoint);
                match tokio::time::timeout_at(until.min(now + limits.connect), open).await {
                    Ok(opened) => opened.map_err(NoAnswer::NotSent)?,
                    Err(_) => return Err(NoAnswer::NotSent(late("connecting"))),
                }
            }
        };
        // What comes a moment before its time is up still gets here.
        let sent = Instant::now();
        progress.note_sending();
        let within = until.saturating_duration_since(sent).mul_f64(0.9);
        let response = connection.send_within(outgoing, endpoint, Some(within));
        let response = tokio::time::timeout_at(until, response).await;
        let (head, body) = response
            .map_err(|_| NoAnswer::Lost(late("the answer")))??
            .into_parts();
        let next_piece_by = || {
            // It is called after the head, and after each piece.
            progress.note_received();
            match limits.allows_slow_body {
                true => Some(Instant::now() + limits.timeout),
                false => Some(until),
            }
        };
        let body = http1::read_body_by(body, ANSWER_LEN_MAX, next_piece_by).await;
        let body = body.map_err(|e| NoAnswer::Lost(e.at(endpoint)))?;
        // Behind a load balancer, a new connection may lead to a node that can serve.
        if head.status != StatusCode::SERVICE_UNAVAILABLE {
            self.put_back(n, connection);
        }
        Ok(RawAnswer {
            status: head.status,
            headers: head.headers,
            body,
            endpoint: n,
            // It is told in whole milliseconds.
            out_of_time: sent.elapsed().as_millis() >= within.as_millis(),
            skipped_ack: None,
        })
    }

    fn take_idle(&self, n: usize) -> Option<Connection> {
        let mut idle = locked(&self.idle[n]);
        while let Some((connection, since)) = idle.pop() {
            if connection.is_usable() && since.elapsed() < IDLE_TIME_MAX {
                return Some(connection);
            }
        }
        None
    }

    fn put_back(&self, n: usize, connection: Connection) {
        let mut idle = locked(&self.idle[n]);
        if idle.len() < IDLE_MAX {
            idle.push((connection, Instant::now()));
        }
    }
}

/// Nothing that holds one of these locks can leave half a change behind.
fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(status: u16) -> Attempt {
        Attempt::Answered(StatusCode::from_u16(status).unwrap())
    }

    #[test]
    fn a_write_without_a_key_is_sent_again_only_when_it_was_never_sent() {
        let decide = |doubt, attempt| decide(Repeat::Never, doubt, attempt, true);
        assert_eq!(decide(false, Attempt::NotSent), Next::Again);
        assert_eq!(decide(false, Attempt::Lost), Next::Unknown);
        assert_eq!(decide(false, answered(504)), Next::Unknown);
        assert_eq!(decide(false, answered(503)), Next::Again);
        assert_eq!(decide(false, answered(500)), Next::Unknown);
        assert_eq!(decide(false, answered(412)), Next::Take);
    }

    #[test]
    fn a_keyed_write_goes_on_but_doubt_stays_until_the_log_answers() {
        let decide = |doubt, attempt, on| decide(Repeat::Keyed, doubt, attempt, on);
        assert_eq!(decide(false, Attempt::Lost, true), Next::Again);
        assert_eq!(decide(true, Attempt::NotSent, false), Next::Unknown);
        assert_eq!(decide(true, answered(503), false), Next::Unknown);
        assert_eq!(decide(true, answered(401), true), Next::Unknown);
        assert_eq!(decide(true, answered(429), true), Next::Unknown);
        assert_eq!(decide(true, answered(412), true), Next::Take);
        assert_eq!(decide(true, answered(200), true), Next::Take);
        assert_eq!(decide(false, Attempt::NotSent, false), Next::Fail);
        assert_eq!(decide(false, answered(503), false), Next::Fail);
        assert_eq!(decide(false, answered(403), true), Next::Fail);
    }

    #[test]
    fn a_read_is_never_of_unknown_outcome() {
        for doubt in [false, true] {
            for on in [false, true] {
                for attempt in [
                    Attempt::Lost,
                    Attempt::NotSent,
                    answered(504),
                    answered(500),
                ] {
                    let next = decide(Repeat::Safe, doubt, attempt, on);
                    assert_ne!(next, Next::Unknown, "{attempt:?}");
                    let again = on && attempt != answered(500);
                    assert_eq!(next == Next::Again, again, "{attempt:?}");
                }
            }
        }
    }

    #[test]
    fn a_refusal_by_a_proxy_settles_no_earlier_attempt() {
        for status in [308, 400, 404, 413] {
            let answer = RawAnswer {
                status: StatusCode::from_u16(status).unwrap(),
                headers: HeaderMap::from_iter([(
                    "location".parse().unwrap(),
                    "/".parse().unwrap(),
                )]),
                body: Bytes::new(),
                endpoint: 0,
                out_of_time: false,
                skipped_ack: None,
            };
            let next =
                [false, true].map(|doubt| decide(Repeat::Keyed, doubt, Attempt::of(&answer), true));
            assert_eq!(next, [Next::Take, Next::Unknown], "{status}");
        }
    }
}
