//! The connections of the API: hyper over whatever a listener accepts.
//!
//! Every connection has a limit for its request head and its idle time, a limit for a
//! reader that stops reading, and a place in a bounded number of connections. On shutdown the
//! listener closes first, open connections finish their request, and streams end themselves
//! because their source says goodbye.

mod http2;
mod keep_alive;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use pennon_cluster::net::listener::{STALL_MAX, Share, Upgrade, accept, graceful};
use pennon_cluster::net::places::{Place, Places};
use pennon_cluster::net::{BoxedIo, Listen, Stalling};
use pennon_fleet::streams::hub::Streaming;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use self::keep_alive::{Requests, Responding};
use crate::http::App;
use crate::http::framework::bare::{self, Switch};

/// Open connections to the API at most; a few more get one request each. Of the files that this process may open they take
/// three quarters at most: without any left, no log and no snapshot can be written.
const API_CONNECTIONS_MAX: Share = Share {
    most: 20_000,
    eighths: 6,
};

/// Beyond its limit, a listener takes one connection for so many, so that probes and kill switches get through.
const RESERVE_DIVISOR: usize = 32;
/// How long such a connection lasts.
const RESERVED_MAX: Duration = Duration::from_secs(15);
/// The largest body with which it keeps its place.
const RESERVED_BODY_MAX: u64 = 64 << 10;
/// How long it may take for its request while another connection waits for a place.
const CONTENDED_HEAD_MAX: Duration = Duration::from_millis(100);
/// The longest head of a request, which is hyper's default for HTTP/1.1.
const HEAD_LEN_MAX: u32 = 408 << 10;
/// Longest wait for a request's head.
const HEAD_MAX: Duration = Duration::from_secs(10);
/// Longest wait between two requests. One that crosses the close fails, so the caller must close first, and some load
/// balancers wait for 600 s.
const IDLE_MAX: Duration = Duration::from_secs(620);

/// Serves the API until `stop`, then until every open connection is done.
pub(crate) async fn serve_api(listener: Box<dyn Listen>, app: Arc<App>, stop: CancellationToken) {
    let most = app.connections_max.unwrap_or(API_CONNECTIONS_MAX.most);
    let limit = Share {
        most,
        ..API_CONNECTIONS_MAX
    }
    .now();
    let places = Places::new(limit, (limit / RESERVE_DIVISOR).max(1));
    app.places.get_or_init(|| places.clone());
    let router = super::routes::router(app.clone());
    let dismissals = move || app.plane().map_or(0, |plane| plane.hub.dismissals());
    accept(listener, places, stop, move |io, place, stop| {
        let io = Stalling::new(io, STALL_MAX);
        serve_client(io, router.clone(), dismissals.clone(), place, stop)
    })
    .await;
}

/// Serves one connection of a client: requests, until one of them makes it a stream.
///
/// `dismissals` counts how often this node has sent its clients away because it lags.
async fn serve_client(
    io: Stalling<BoxedIo>,
    router: axum::Router,
    dismissals: impl Fn() -> u64 + Clone + Send + 'static,
    place: Arc<Place>,
    stop: CancellationToken,
) {
    // In an allocation of its own, which is freed before a stream goes on for hours.
    let switched = Box::pin(async move {
        let has_request = CancellationToken::new();
        let closing = stop.child_token();
        let requests = serve_requests(
            io,
            router,
            dismissals,
            place.clone(),
            has_request.clone(),
            closing.clone(),
        );
        tokio::select! {
            biased;
            served = requests => served,
            () = evict(&place, &has_request, &closing) => Ok(None),
        }
    })
    .await;
    let ended = match switched {
        Ok(Some((upgrade, streaming))) => bare::serve(upgrade, streaming).await,
        Ok(None) => Ok(()),
        Err(why) => Err(why),
    };
    if let Err(why) = ended {
        tracing::debug!(%why, "connection closed");
    }
}

/// Asks a connection without a regular place to close, and returns when it must be cut.
async fn evict(place: &Place, has_request: &CancellationToken, closing: &CancellationToken) {
    let reserved = tokio::time::timeout(RESERVED_MAX, async {
        tokio::time::sleep(CONTENDED_HEAD_MAX).await;
        place.places.contended().await;
        if has_request.is_cancelled() {
            closing.cancel();
            std::future::pending::<()>().await;
        }
        // It has sent no whole request. It may be a server in its handshake, so it is cut only if no page can make way.
        place.claim();
    });
    place.admitted.run_until_cancelled(reserved).await;
    if place.admitted.is_cancelled() {
        place.displaced.cancelled().await;
        closing.cancel();
        tokio::time::sleep(RESERVED_MAX).await;
    }
}

/// Beyond the limit, `has_request` is cancelled when a whole request has arrived.
async fn serve_requests(
    mut io: Stalling<BoxedIo>,
    router: axum::Router,
    dismissals: impl Fn() -> u64 + Clone + Send + 'static,
    place: Arc<Place>,
    has_request: CancellationToken,
    stop: CancellationToken,
) -> io::Result<Option<(OnUpgrade, Box<Streaming>)>> {
    let is_http2 = tokio::select! {
        biased;
        is_http2 = tokio::time::timeout(HEAD_MAX, io.begins_with(http2::PREFACE_START)) => is_http2??,
        () = stop.cancelled() => return Ok(None),
    };
    let (switch, upgrade) = (Switch::default(), Upgrade::default());
    let (to, asked) = (switch.clone(), upgrade.clone());
    let breakage = io.breakage.clone();
    let dismissals_before = dismissals();
    let closing = stop.clone();
    let respond = move |mut request: Request<Incoming>, place: Arc<Place>| {
        request.extensions_mut().insert(breakage.clone());
        request.extensions_mut().insert(place.clone());
        if bare::is_asked_for(&request) {
            asked.of(&mut request);
            request.extensions_mut().insert(to.clone());
        }
        let router = router.clone();
        let dismissals = dismissals.clone();
        let closing = closing.clone();
        let has_request = (!place.is_regular()).then(|| has_request.clone());
        async move {
            let request = match has_request {
                Some(has_request) => received(request, &has_request).await?,
                None => request.map(axum::body::Body::new),
            };
            let Ok(mut response) = router.oneshot(request).await;
            // With a new connection, a load balancer chooses again. Closing an idle one could fail a request that crosses it.
            let is_dismissed = dismissals() > dismissals_before
                && response.status() != http::StatusCode::SWITCHING_PROTOCOLS;
            if is_http2 && is_dismissed {
                closing.cancel();
            }
            if !is_http2 && (is_dismissed || !place.is_regular()) {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, hyper::Error>(response)
        }
    };
    if is_http2 {
        return Box::pin(http2::serve(io, respond, place, stop))
            .await
            .map(|()| None);
    }
    let requests = Requests::new(io.has_read.clone());
    let service = service_fn(|request| {
        let _request = requests.begin();
        respond(request, place.clone())
            .map_ok(|response| response.map(|body| Responding { body, _request }))
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .header_read_timeout(None)
        .max_buf_size(HEAD_LEN_MAX as usize)
        .serve_connection(TokioIo::new(io), service)
        .with_upgrades();
    tokio::select! {
        biased;
        served = graceful(connection, stop) => served?,
        () = requests.expired(&place) => return Ok(None),
    }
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

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use pennon_cluster::net::listener::ACCEPTS_PER_TURN;
    use pennon_cluster::net::{Connect, MemoryNetwork};
    use pennon_cluster::peer::listener::PEER_CONNECTIONS_MAX;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::watch;

    use super::*;

    /// Serves with one regular and two reserved connections, and opens so many that send nothing.
    async fn with_idle_connections(count: usize) -> (MemoryNetwork, Vec<BoxedIo>) {
        let network = MemoryNetwork::new();
        let listener = Box::new(network.listen("node:1"));
        let slow = async || tokio::time::sleep(Duration::from_secs(5)).await;
        let router = axum::Router::new()
            .route("/", get(async || ()))
            .route("/slow", get(slow));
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
            Places::new(1, 2),
            CancellationToken::new(),
            serve,
        ));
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
    async fn slow_handshakes_at_the_limit_displace_pages_and_not_each_other() {
        let network = MemoryNetwork::new();
        let listener = Box::new(network.listen("node:1"));
        let places = Places::new(8, 1);
        for _ in 0..8 {
            let page = places.take_for_request().await.unwrap();
            page.offer();
            tokio::spawn(async move { page.displaced.cancelled().await });
        }
        let router = axum::Router::new().route("/", get(async || ()));
        let serve = move |io, place, stop| {
            serve_client(
                Stalling::new(io, STALL_MAX),
                router.clone(),
                || 0,
                place,
                stop,
            )
        };
        tokio::spawn(accept(listener, places, CancellationToken::new(), serve));
        let request = async |_| {
            let io = network.connect("node:1").await.unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
            is_served(io, "/").await
        };
        assert_eq!(
            futures_util::future::join_all((0..6).map(request)).await,
            [true; 6]
        );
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
        tokio::time::sleep(HEAD_MAX / 2).await;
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
            Places::new(1_000, 0),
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

    /// Returns the head of the response, which is empty if the connection is closed.
    async fn exchange(io: &mut BoxedIo, text: &str) -> String {
        let mut head = [0; 1_000];
        if !text.is_empty() {
            io.write_all(text.as_bytes()).await.unwrap();
            io.flush().await.unwrap();
        }
        let len = io.read(&mut head).await.unwrap_or(0);
        String::from_utf8_lossy(&head[..len]).into()
    }

    const REQUEST: &str = "GET / HTTP/1.1\r\nhost: node\r\n\r\n";

    #[tokio::test(start_paused = true)]
    async fn only_the_wait_between_requests_has_the_long_limit() {
        for (requests, rest, limit) in [
            (0, "", HEAD_MAX),
            (0, "GET /", HEAD_MAX),
            (2, "GET /", HEAD_MAX),
            (2, "", IDLE_MAX),
        ] {
            let (_network, mut open) = with_idle_connections(1).await;
            for pauses in 0..requests {
                tokio::time::sleep(Duration::from_secs(600 * pauses)).await;
                assert!(exchange(&mut open[0], REQUEST).await.contains("200 OK"));
            }
            let began = tokio::time::Instant::now();
            assert_eq!(exchange(&mut open[0], rest).await, "");
            assert_eq!(began.elapsed().as_secs(), limit.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_between_requests_gives_up_its_place_at_the_limit() {
        let (network, mut open) = with_idle_connections(1).await;
        exchange(&mut open[0], REQUEST).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let mut newer = network.connect("node:1").await.unwrap();
        let head = exchange(&mut newer, REQUEST).await;
        assert!(head.contains("200 OK") && !head.contains("close"), "{head}");
        let closed = tokio::time::timeout(HEAD_MAX, exchange(&mut open[0], "")).await;
        assert_eq!(closed.as_deref(), Ok(""));
    }
}
