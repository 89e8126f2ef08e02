//! HTTP/2 under the limits of HTTP/1.1. Each concurrent request takes the place of a connection. A connection ends when it is
//! idle. A response that is not read ends alone, because a proxy shares one connection among its clients.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pennon_cluster::net::places::IdleMark;
use pennon_cluster::net::{BoxedIo, Stalling};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{HEAD_LEN_MAX, HEAD_MAX, IDLE_MAX, Place, STALL_MAX};

/// How a connection of HTTP/2 begins. No method of HTTP/1.1 does.
pub(super) const PREFACE_START: &[u8; 3] = b"PRI";

/// A body is handed over in pieces of this size, so that a slow reader can be told from one that has stopped.
const PIECE_LEN_MAX: usize = 16 << 10;
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn serve<F>(
    io: Stalling<BoxedIo>,
    respond: impl Fn(Request<Incoming>, Arc<Place>) -> F + Clone + Send + 'static,
    place: Arc<Place>,
    stop: CancellationToken,
) -> io::Result<()>
where
    F: Future<Output = hyper::Result<Response<Body>>> + Send + 'static,
{
    // Java's client has one connection to a host, and fails the requests beyond this number.
    let requests_max = u32::try_from(place.places.waiting_max()).unwrap_or(u32::MAX);
    let activity = Arc::new(Mutex::new(Activity {
        open: Vec::new(),
        busy_at: Instant::now(),
        idle_max: HEAD_MAX,
        idle_mark: None,
    }));
    let own = place.clone();
    let own_turn = Arc::new(Semaphore::new(1));
    let watched = activity.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let reading = watched
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .begin();
        let respond = respond.clone();
        let taken = take_place(place.clone(), own_turn.clone());
        async move {
            let _ = reading.end.set(END_OF_STREAM.get());
            let (place, turn) = taken.await?;
            copy_authority(&mut request);
            let responding = respond(request, place.clone());
            let response = responding.await.map_err(io::Error::other)?;
            Ok::<_, io::Error>(response.map(|body| Watched {
                body,
                rest: Bytes::new(),
                reading,
                _place: place,
                _turn: turn,
            }))
        }
    });
    let mut connection = pin!(
        hyper::server::conn::http2::Builder::new(StreamTasks)
            .max_concurrent_streams(requests_max)
            .max_header_list_size(HEAD_LEN_MAX)
            .serve_connection(TokioIo::new(io), service)
    );
    let mut is_closing = false;
    loop {
        tokio::select! {
            served = connection.as_mut() => return served.map_err(io::Error::other),
            () = stop.cancelled(), if !is_closing => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let mut activity = activity.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = activity.idle_time();
        if idle >= CHECK_INTERVAL {
            activity.idle_mark.get_or_insert_with(|| own.mark_idle());
        }
        if !is_closing && (stop.is_cancelled() || idle >= activity.idle_max) {
            is_closing = true;
            connection.as_mut().graceful_shutdown();
        }
        // A graceful shutdown waits for the other side, which may never answer.
        if idle >= activity.idle_max + HEAD_MAX || (stop.is_cancelled() && idle >= CHECK_INTERVAL) {
            return Ok(());
        }
    }
}

/// The connection's own place if it is free, or else another one.
async fn take_place(
    own: Arc<Place>,
    own_turn: Arc<Semaphore>,
) -> io::Result<(Arc<Place>, Option<OwnedSemaphorePermit>)> {
    tokio::select! {
        biased;
        turn = own_turn.acquire_owned() => Ok((own.clone(), Some(turn.map_err(io::Error::other)?))),
        other = own.places.take_for_request() => Ok((other?, None)),
    }
}

/// The check against DNS rebinding reads `Host`, which HTTP/2 calls `:authority`.
fn copy_authority(request: &mut Request<Incoming>) {
    let authority = request.uri().authority();
    if let Some(Ok(host)) = authority.map(|one| HeaderValue::from_str(one.as_str())) {
        request.headers_mut().insert(HOST, host);
    }
}

tokio::task_local! {
    /// Ends the task of the current stream.
    static END_OF_STREAM: CancellationToken;
}

/// hyper runs each stream as a task of this executor, and resets the stream when that task is dropped.
#[derive(Clone)]
struct StreamTasks;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamTasks {
    fn execute(&self, stream: F) {
        let end = CancellationToken::new();
        let stream = END_OF_STREAM.scope(end.clone(), stream);
        tokio::spawn(end.run_until_cancelled_owned(stream));
    }
}

/// Whether one response is being read.
#[derive(Default)]
struct Reading {
    /// When a piece was handed over, until the next one is asked for.
    unread_since: Mutex<Option<Instant>>,
    /// Set when the task of its stream starts.
    end: OnceLock<CancellationToken>,
}

impl Reading {
    fn unread_since(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.unread_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The requests of one connection.
struct Activity {
    open: Vec<Weak<Reading>>,
    busy_at: Instant,
    /// Short until the first request.
    idle_max: Duration,
    idle_mark: Option<IdleMark>,
}

impl Activity {
    /// The request is open for as long as the result is kept.
    fn begin(&mut self) -> Arc<Reading> {
        let request = Arc::default();
        self.open.push(Arc::downgrade(&request));
        self.idle_max = IDLE_MAX;
        self.idle_mark = None;
        self.busy_at = Instant::now();
        request
    }

    /// For how long no request was open. Ends the responses that have stalled.
    fn idle_time(&mut self) -> Duration {
        self.open.retain(|one| one.strong_count() > 0);
        for reading in self.open.iter().filter_map(Weak::upgrade) {
            let since = *reading.unread_since();
            if since.is_some_and(|since| since.elapsed() > STALL_MAX)
                && let Some(end) = reading.end.get()
            {
                end.cancel();
            }
            self.busy_at = Instant::now();
        }
        self.busy_at.elapsed()
    }
}

/// A response body that keeps its place, and notes whether it is being read.
struct Watched {
    body: Body,
    /// What is left of the body's last frame.
    rest: Bytes,
    reading: Arc<Reading>,
    _place: Arc<Place>,
    _turn: Option<OwnedSemaphorePermit>,
}

impl http_body::Body for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        *self.reading.unread_since() = None;
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        *self.reading.unread_since() = Some(Instant::now());
        let len = self.rest.len().min(PIECE_LEN_MAX);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::new, |len| {
            SizeHint::with_exact(len + self.rest.len() as u64)
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use h2::client::SendRequest;
    use pennon_cluster::net::{Connect, MemoryNetwork};
    use tokio::task::JoinHandle;

    use super::super::{Places, accept, serve_client};
    use super::*;

    /// Connects to a server with two regular places and one in reserve. The task ends with the connection.
    async fn connect() -> (SendRequest<Bytes>, JoinHandle<()>) {
        let network = MemoryNetwork::new();
        let listener = Box::new(network.listen("node:1"));
        let stream = async |request: Request<Body>| {
            let is_limited = !request
                .extensions()
                .get::<Arc<Place>>()
                .unwrap()
                .is_regular();
            let never = futures_util::stream::pending::<io::Result<Bytes>>();
            (
                [("limited", is_limited.to_string())],
                Body::from_stream(never),
            )
        };
        let host = async |request: Request<Body>| request.headers()[HOST].as_bytes().to_vec();
        let router = axum::Router::new()
            .route("/host", get(host))
            .route("/stream", get(stream))
            .route("/large", get(async || vec![0_u8; 1 << 20]));
        let serve = move |io, place, stop| {
            serve_client(
                Stalling::new(io, STALL_MAX),
                router.clone(),
                || 0,
                place,
                stop,
            )
        };
        tokio::spawn(accept(
            listener,
            Places::new(2, 1),
            CancellationToken::new(),
            serve,
        ));
        let io = network.connect("node:1").await.unwrap();
        let (client, connection) = h2::client::handshake(io).await.unwrap();
        let connection = tokio::spawn(async move { drop((connection.await, network)) });
        (client, connection)
    }

    async fn fetch(client: &SendRequest<Bytes>, path: &str) -> Response<h2::RecvStream> {
        let request = Request::get(format!("https://flags.example:1{path}"))
            .body(())
            .unwrap();
        let mut client = client.clone().ready().await.unwrap();
        client.send_request(request, true).unwrap().0.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn the_authority_is_the_host() {
        let (client, _connection) = connect().await;
        let host = fetch(&client, "/host").await.into_body().data().await;
        assert_eq!(host.unwrap().unwrap(), "flags.example:1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_beyond_the_limit_waits_and_is_served() {
        let (client, _connection) = connect().await;
        let burst = futures_util::future::join_all((0..500).map(|_| fetch(&client, "/host"))).await;
        assert!(burst.iter().all(|response| response.status() == 200));
        assert_eq!(client.current_max_send_streams(), 1_024);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_cookie_is_accepted() {
        let (client, _connection) = connect().await;
        let request =
            Request::get("https://flags.example/host").header("cookie", "a".repeat(300_000));
        let sent = client
            .ready()
            .await
            .unwrap()
            .send_request(request.body(()).unwrap(), true);
        assert_eq!(sent.unwrap().0.await.unwrap().status(), 200);
    }

    #[tokio::test(start_paused = true)]
    async fn each_concurrent_request_takes_a_place() {
        let (client, _connection) = connect().await;
        let mut streams = Vec::new();
        for is_limited in ["false", "false", "true"] {
            streams.push(fetch(&client, "/stream").await);
            assert_eq!(streams.last().unwrap().headers()["limited"], is_limited);
        }
        streams.clear();
        tokio::time::sleep(CHECK_INTERVAL).await;
        assert_eq!(
            fetch(&client, "/stream").await.headers()["limited"],
            "false"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_ends_but_a_quiet_stream_does_not() {
        let (client, connection) = connect().await;
        let stream = fetch(&client, "/stream").await;
        tokio::time::sleep(STALL_MAX * 3).await;
        assert!(!connection.is_finished());
        drop(stream);
        tokio::time::sleep(IDLE_MAX - HEAD_MAX).await;
        assert!(!connection.is_finished());
        tokio::time::sleep(HEAD_MAX + CHECK_INTERVAL * 2).await;
        assert!(connection.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_served_and_one_that_stops_ends_alone() {
        let (client, connection) = connect().await;
        let mut quiet = fetch(&client, "/stream").await.into_body();
        let mut body = fetch(&client, "/large").await.into_body();
        for _ in 0..40 {
            let len = body.data().await.unwrap().unwrap().len();
            tokio::time::sleep(STALL_MAX / 10).await;
            body.flow_control().release_capacity(len).unwrap();
        }
        assert!(!connection.is_finished());
        tokio::time::sleep(STALL_MAX + CHECK_INTERVAL * 2).await;
        let reset = loop {
            if let Err(reset) = body.data().await.unwrap() {
                break reset;
            }
        };
        assert!(reset.is_reset(), "{reset}");
        assert!(!connection.is_finished());
        let waited = tokio::time::timeout(CHECK_INTERVAL, quiet.data()).await;
        assert!(waited.is_err(), "the other stream is still open");
    }
}
