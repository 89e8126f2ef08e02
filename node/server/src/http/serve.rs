//! The connections of the API: hyper over whatever a listener accepts.
//!
//! Every connection has a limit for its request head (hyper needs a timer for that), a limit for a
//! reader that stops reading, and a place in a bounded number of connections. On shutdown the
//! listener closes first, open connections finish their request, and streams end themselves
//! because their source says goodbye.

mod http2;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use pennon_cluster::net::listener::{Place, Places, STALL_MAX, Share, Upgrade, accept, graceful};
use pennon_cluster::net::{BoxedIo, Listen, Stalling};
use pennon_fleet::streams::hub::Streaming;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::http::App;
use crate::http::framework::bare::{self, Switch};
use crate::http::framework::dispatch::AtConnectionLimit;

/// Open connections to the API at most; a few more get one request each. Of the files that this process may open they take
/// three quarters at most: without any left, no log and no snapshot can be written.
const API_CONNECTIONS_MAX: Share = Share {
    most: 20_000,
    eighths: 6,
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
/// Longest wait for a request's head.
const HEAD_MAX: Duration = Duration::from_secs(10);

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

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use pennon_cluster::net::listener::ACCEPTS_PER_TURN;
    use pennon_cluster::net::{Connect, MemoryNetwork};
    use pennon_cluster::peer::listener::PEER_CONNECTIONS_MAX;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
