//! The accept loops: hyper over whatever a listener accepts.
//!
//! Every connection has a limit for its request head (hyper needs a timer for that), a limit for a
//! reader that stops reading, and a place in a bounded number of connections. On shutdown the
//! listener closes first, open connections finish their request, and streams end themselves
//! because their source says goodbye.

mod http2;

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1::UpgradeableConnection;
use hyper::service::{HttpService, service_fn};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::http::App;
use crate::http::framework::bare::{self, Switch};
use crate::http::framework::dispatch::AtConnectionLimit;
use crate::net::{BoxedIo, Listen, Stalling};
use crate::peer::{self, Answering, BODY_LEN_MAX, line};
use crate::streams::hub::Streaming;

/// Open connections to the API at most; a few more get one request each. Of the files that this process may open they take
/// three quarters at most: without any left, no log and no snapshot can be written.
const API_CONNECTIONS_MAX: Share = Share {
    most: 20_000,
    eighths: 6,
};

/// Open connections from peers at most.
const PEER_CONNECTIONS_MAX: Share = Share {
    most: 1_000,
    eighths: 1,
};

/// Beyond its limit, a listener takes one connection for so many, so that probes and kill switches get through.
const RESERVE_DIVISOR: usize = 32;
/// How long such a connection lasts, and how long it may take for its request head.
const RESERVED_MAX: Duration = Duration::from_secs(15);
const RESERVED_HEAD_MAX: Duration = Duration::from_secs(2);
/// The largest body with which it keeps its place.
const RESERVED_BODY_MAX: u64 = 64 << 10;
/// How long it may take for its request while another connection waits for a place.
const CONTENDED_HEAD_MAX: Duration = Duration::from_millis(100);
/// Between two warnings about the limit.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Whether a connection is within the limit.
enum Place {
    /// With the listener's places, of which HTTP/2 needs one for each further request.
    Regular(Arc<Places>),
    Reserved {
        /// Whether another connection waits for a place.
        is_wanted: watch::Receiver<bool>,
    },
}

/// The places of one listener.
struct Places {
    regular: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    is_wanted: watch::Sender<bool>,
}

impl Places {
    async fn take(self: &Arc<Self>) -> io::Result<(Place, OwnedSemaphorePermit)> {
        if self.regular.available_permits() + self.reserved.available_permits() == 0 {
            self.is_wanted.send_replace(true);
        }
        let (place, permit) = tokio::select! {
            biased;
            permit = self.regular.clone().acquire_owned() => (Place::Regular(self.clone()), permit),
            permit = self.reserved.clone().acquire_owned() => {
                (Place::Reserved { is_wanted: self.is_wanted.subscribe() }, permit)
            }
        };
        self.is_wanted.send_if_modified(std::mem::take);
        Ok((place, permit.map_err(io::Error::other)?))
    }
}

struct Share {
    most: usize,
    eighths: u64,
}

impl Share {
    fn of(&self, files_max: Option<u64>) -> usize {
        let part = files_max.map_or(u64::MAX, |files| files / 8 * self.eighths);
        usize::try_from(part).map_or(self.most, |part| part.min(self.most))
    }

    fn now(&self) -> usize {
        self.of(getrlimit(Resource::Nofile).current)
    }
}

/// Longest wait for a request's head.
const HEAD_MAX: Duration = Duration::from_secs(10);

/// Longest time the other side may take nothing while there is something to send.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Pause after a failed accept (too many files), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Connections accepted before other tasks run. In a burst, heartbeats would otherwise wait behind hundreds of handshakes.
const ACCEPTS_PER_TURN: u64 = 8;

/// Serves the API until `stop`, then until every open connection is done.
pub(crate) async fn serve_api(listener: Box<dyn Listen>, app: Arc<App>, stop: CancellationToken) {
    let most = app.connections_max.unwrap_or(API_CONNECTIONS_MAX.most);
    let limit = Share {
        most,
        ..API_CONNECTIONS_MAX
    }
    .now();
    let open = app.metrics().connections.clone();
    app.metrics().connections_max.set(limit as i64);
    let router = super::routes::router(app);
    accept(
        listener,
        [limit, limit / RESERVE_DIVISOR],
        stop,
        move |io, place, stop| {
            let (router, open) = (router.clone(), open.clone());
            async move {
                open.inc();
                serve_client(Stalling::new(io, STALL_MAX), router, place, stop).await;
                open.dec();
            }
        },
    )
    .await;
}

/// Serves one connection of a client: requests, until one of them makes it a stream.
async fn serve_client(
    io: Stalling<BoxedIo>,
    router: axum::Router,
    place: Place,
    stop: CancellationToken,
) {
    // In a place of its own, which is given back before a stream goes on for hours.
    let switched = match place {
        Place::Regular(places) => {
            Box::pin(serve_requests(io, router, Admission::Regular(places), stop)).await
        }
        Place::Reserved { is_wanted } => {
            Box::pin(serve_reserved(io, router, is_wanted, stop)).await
        }
    };
    let ended = match switched {
        Ok(Some((upgrade, streaming))) => bare::serve(upgrade, streaming).await,
        Ok(None) => Ok(()),
        Err(why) => Err(why),
    };
    if let Err(why) = ended {
        tracing::debug!(%why, "connection closed");
    }
}

/// Serves one request beyond the limit. A connection that sends none, or only a part, makes way for the next one.
async fn serve_reserved(
    io: Stalling<BoxedIo>,
    router: axum::Router,
    mut is_wanted: watch::Receiver<bool>,
    stop: CancellationToken,
) -> io::Result<Option<(OnUpgrade, Streaming)>> {
    let has_request = CancellationToken::new();
    let displaced = has_request.run_until_cancelled(async {
        tokio::time::sleep(CONTENDED_HEAD_MAX).await;
        is_wanted.wait_for(|is_wanted| *is_wanted).await.is_ok()
    });
    tokio::select! {
        biased;
        served = serve_requests(io, router, Admission::Reserved(has_request.clone()), stop) => served,
        Some(true) = displaced => Ok(None),
        () = tokio::time::sleep(RESERVED_MAX) => Ok(None),
    }
}

/// On what terms the requests of a connection are served.
enum Admission {
    Regular(Arc<Places>),
    /// Beyond the limit. The token is cancelled when a whole request has arrived.
    Reserved(CancellationToken),
}

async fn serve_requests(
    mut io: Stalling<BoxedIo>,
    router: axum::Router,
    admission: Admission,
    stop: CancellationToken,
) -> io::Result<Option<(OnUpgrade, Streaming)>> {
    let (places, reserved, head_max) = match admission {
        Admission::Regular(places) => (Some(places), None, HEAD_MAX),
        Admission::Reserved(has_request) => (None, Some(has_request), RESERVED_HEAD_MAX),
    };
    let (switch, upgrade) = (Switch::default(), Upgrade::default());
    let (to, asked) = (switch.clone(), upgrade.clone());
    let breakage = io.breakage.clone();
    let respond = move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(breakage.clone());
        if reserved.is_some() {
            request.extensions_mut().insert(AtConnectionLimit);
        } else if bare::is_asked_for(&request) {
            asked.of(&mut request);
            request.extensions_mut().insert(to.clone());
        }
        let (router, reserved) = (router.clone(), reserved.clone());
        async move {
            let request = match reserved {
                Some(has_request) => received(request, &has_request).await?,
                None => request.map(axum::body::Body::new),
            };
            let Ok(response) = router.oneshot(request).await;
            Ok::<_, hyper::Error>(response)
        }
    };
    let is_http2 = tokio::select! {
        biased;
        is_http2 = tokio::time::timeout(head_max, io.begins_with(http2::PREFACE_START)) => is_http2??,
        () = stop.cancelled() => return Ok(None),
    };
    if is_http2 {
        return Box::pin(http2::serve(io, respond, places, stop))
            .await
            .map(|()| None);
    }
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(head_max)
        .keep_alive(places.is_some())
        .serve_connection(TokioIo::new(io), service_fn(respond))
        .with_upgrades();
    graceful(connection, stop).await?;
    Ok(upgrade.take().zip(switch.take()))
}

/// Waits for a small body, and then secures the connection's place. One with a larger body can always be displaced.
async fn received(
    request: Request<Incoming>,
    has_request: &CancellationToken,
) -> hyper::Result<Request<axum::body::Body>> {
    let (head, body) = request.into_parts();
    if hyper::body::Body::size_hint(&body)
        .upper()
        .is_none_or(|len| len > RESERVED_BODY_MAX)
    {
        return Ok(Request::from_parts(head, axum::body::Body::new(body)));
    }
    let body = http_body_util::BodyExt::collect(body).await?.to_bytes();
    has_request.cancel();
    Ok(Request::from_parts(head, body.into()))
}

/// What a connection is to be once its request is answered, as far as hyper knows.
#[derive(Clone, Default)]
struct Upgrade(Arc<Mutex<Option<OnUpgrade>>>);

impl Upgrade {
    fn of(&self, request: &mut Request<Incoming>) {
        let upgrade = hyper::upgrade::on(request);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(upgrade);
    }

    fn take(&self) -> Option<OnUpgrade> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Serves the peers until `stop`, then until every open connection is done.
pub(crate) async fn serve_peers(
    listener: Box<dyn Listen>,
    node: Arc<dyn Answering>,
    stop: CancellationToken,
) {
    accept(
        listener,
        [PEER_CONNECTIONS_MAX.now(), 0],
        stop,
        move |io, _, stop| serve_peer(Stalling::new(io, STALL_MAX), node.clone(), stop),
    )
    .await;
}

/// Serves one connection of a peer: requests, until one of them asks for a line.
async fn serve_peer(io: Stalling<BoxedIo>, node: Arc<dyn Answering>, stop: CancellationToken) {
    let upgrade = Upgrade::default();
    let asked = upgrade.clone();
    let answering = node.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let node = answering.clone();
        // No node sends `Origin`; a web page that reaches this port does.
        let is_browser = request.headers().contains_key(http::header::ORIGIN);
        let response = match !is_browser && node.tokens().knows_peer(request.headers()) {
            false => Some(turned_away(&*node)), // I12
            true if asks_for_line(&request) => {
                asked.of(&mut request);
                Some(switching())
            }
            true => None,
        };
        async move {
            let mut response = match response {
                Some(response) => response,
                None => answer_peer(node.clone(), request).await?,
            };
            node.tokens().show_to_peer(response.headers_mut());
            Ok::<_, Infallible>(response)
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(io), service)
        .with_upgrades();
    let served = graceful(connection, stop.clone()).await;
    let ended = match (served, upgrade.take()) {
        (Ok(()), Some(upgrade)) => serve_line(upgrade, node, stop).await,
        (served, _) => served,
    };
    if let Err(why) = ended {
        tracing::debug!(%why, "peer connection closed");
    }
}

async fn serve_line(
    upgrade: OnUpgrade,
    node: Arc<dyn Answering>,
    stop: CancellationToken,
) -> io::Result<()> {
    let io = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let answer = async |path: String, body: Bytes| peer::answer(&*node, &path, &body).await;
    line::serve(io, stop, answer).await
}

fn asks_for_line(request: &Request<Incoming>) -> bool {
    request.uri().path() == "/peer/line"
        && request
            .headers()
            .get(UPGRADE)
            .is_some_and(|protocol| protocol == line::PROTOCOL)
}

fn turned_away(node: &dyn Answering) -> Response<Full<Bytes>> {
    node.tokens().complain_of_stranger();
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}

fn switching() -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(line::PROTOCOL));
    response
}

async fn accept<F>(
    mut listener: Box<dyn Listen>,
    [regular, reserved]: [usize; 2],
    stop: CancellationToken,
    serve: impl Fn(BoxedIo, Place, CancellationToken) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let places = Arc::new(Places {
        regular: Arc::new(Semaphore::new(regular)),
        reserved: Arc::new(Semaphore::new(reserved)),
        is_wanted: watch::Sender::new(false),
    });
    let (tasks, mut warned) = (TaskTracker::new(), None::<tokio::time::Instant>);
    for count in 1_u64.. {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = accept_one(&mut listener, &places) => accepted,
        };
        match accepted {
            Ok((io, place, permit)) => {
                if matches!(place, Place::Reserved { .. })
                    && warned.is_none_or(|at| at.elapsed() > WARNING_PAUSE)
                {
                    warned = Some(tokio::time::Instant::now());
                    tracing::warn!(
                        limit = regular,
                        "the connection limit is reached; new streams are refused. Raise --max-connections and the open-file limit, or add relays"
                    );
                }
                let connection = serve(io, place, stop.clone());
                tasks.spawn(async move {
                    connection.await;
                    drop(permit);
                });
            }
            Err(why) => {
                tracing::warn!(%why, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
        if count.is_multiple_of(ACCEPTS_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    drop(listener);
    tasks.close();
    tasks.wait().await;
}

async fn accept_one(
    listener: &mut Box<dyn Listen>,
    places: &Arc<Places>,
) -> io::Result<(BoxedIo, Place, OwnedSemaphorePermit)> {
    let (io, _from) = listener.accept().await?;
    let (place, permit) = places.take().await?;
    Ok((io, place, permit))
}

/// Runs a connection; on `stop` it finishes the request it is at and closes.
async fn graceful<I, S, B>(
    connection: UpgradeableConnection<I, S>,
    stop: CancellationToken,
) -> io::Result<()>
where
    I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    S: HttpService<Incoming, ResBody = B>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: http_body::Body + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    tokio::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    served.map_err(io::Error::other)
}

async fn answer_peer(
    node: Arc<dyn Answering>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let path = request
        .uri()
        .path()
        .strip_prefix("/peer/")
        .unwrap_or_default()
        .to_owned();
    let answered = match Limited::new(request.into_body(), BODY_LEN_MAX)
        .collect()
        .await
    {
        Ok(body) => peer::answer(node.as_ref(), &path, &body.to_bytes()).await,
        Err(why) => Err((StatusCode::PAYLOAD_TOO_LARGE, why.to_string())),
    };
    let (status, body) = match answered {
        Ok(body) => (StatusCode::OK, body),
        Err((status, why)) => (status, Bytes::from(why)),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::net::{Connect, MemoryNetwork};

    /// Serves with one regular and two reserved connections, and opens so many that send nothing.
    async fn with_idle_connections(count: usize) -> (MemoryNetwork, Vec<BoxedIo>) {
        let network = MemoryNetwork::new();
        let listener = Box::new(network.listen("node:1"));
        let slow = async || tokio::time::sleep(Duration::from_secs(5)).await;
        let router = axum::Router::new()
            .route("/", get(async || ()))
            .route("/slow", get(slow));
        let serve = move |io, place, stop| {
            serve_client(Stalling::new(io, STALL_MAX), router.clone(), place, stop)
        };
        tokio::spawn(accept(listener, [1, 2], CancellationToken::new(), serve));
        let mut idle = Vec::new();
        for _ in 0..count {
            idle.push(network.connect("node:1").await.unwrap());
        }
        (network, idle)
    }

    async fn is_served(mut io: BoxedIo, path: &str) -> bool {
        let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\n\r\n");
        let mut status = [0; 12];
        io.write_all(request.as_bytes()).await.is_ok()
            && io.flush().await.is_ok()
            && io.read_exact(&mut status).await.is_ok()
            && status == *b"HTTP/1.1 200"
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_at_the_limit_make_way_for_a_request() {
        let (network, _idle) = with_idle_connections(11).await;
        let probe = is_served(network.connect("node:1").await.unwrap(), "/");
        let served = tokio::time::timeout(Duration::from_secs(1), probe).await;
        assert_eq!(served, Ok(true));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_at_the_limit_make_way_for_a_request() {
        let (network, mut stalled) = with_idle_connections(7).await;
        for io in &mut stalled {
            let head = "GET /slow HTTP/1.1\r\nhost: node\r\ncontent-length: 9\r\n\r\n{";
            io.write_all(head.as_bytes()).await.unwrap();
            io.flush().await.unwrap();
        }
        let probe = is_served(network.connect("node:1").await.unwrap(), "/");
        let served = tokio::time::timeout(Duration::from_secs(1), probe).await;
        assert_eq!(served, Ok(true));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_at_the_limit_wait_for_each_other() {
        let (network, _idle) = with_idle_connections(1).await;
        let request = async || is_served(network.connect("node:1").await.unwrap(), "/slow").await;
        let served = futures_util::future::join_all((0..5).map(|_| request())).await;
        assert_eq!(served, [true; 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_at_the_limit_is_served_while_nobody_waits() {
        let (network, _idle) = with_idle_connections(2).await;
        let io = network.connect("node:1").await.unwrap();
        tokio::time::sleep(RESERVED_HEAD_MAX / 2).await;
        assert!(is_served(io, "/").await);
    }

    #[tokio::test(start_paused = true)]
    async fn other_tasks_run_during_a_burst_of_connections() {
        let network = MemoryNetwork::new();
        let listener = Box::new(network.listen("node:1"));
        let mut burst = Vec::new();
        for _ in 0..200 {
            burst.push(network.connect("node:1").await.unwrap());
        }
        let (count, served) = watch::channel(0);
        let serve = move |_, _, _| {
            count.send_modify(|count| *count += 1);
            async {}
        };
        tokio::spawn(accept(
            listener,
            [1_000, 0],
            CancellationToken::new(),
            serve,
        ));
        let other = tokio::spawn(async move { *served.borrow() });
        assert_eq!(other.await.unwrap(), ACCEPTS_PER_TURN);
    }

    #[test]
    fn connections_leave_files_for_the_log() {
        for (files, clients, peers) in [
            (Some(1_024), 768, 128),
            (Some(20_000), 15_000, 1_000),
            (Some(1 << 20), 20_000, 1_000),
            (None, 20_000, 1_000),
        ] {
            let places = [API_CONNECTIONS_MAX, PEER_CONNECTIONS_MAX].map(|share| share.of(files));
            assert_eq!(places, [clients, peers], "{files:?}");
        }
    }
}
