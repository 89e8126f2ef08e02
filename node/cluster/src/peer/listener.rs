//! Serves the connections of peers.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio_util::sync::CancellationToken;

use crate::net::listener::{LOG_TARGET, STALL_MAX, Share, Upgrade, accept, graceful};
use crate::net::places::Places;
use crate::net::{BoxedIo, Listen, Stalling};
use crate::peer::{self, Answering, BODY_LEN_MAX, line};

/// Open connections from peers at most.
pub const PEER_CONNECTIONS_MAX: Share = Share {
    most: 1_000,
    eighths: 1,
};

/// Serves the peers until `stop`, then until every open connection is done.
pub async fn serve_peers(
    listener: Box<dyn Listen>,
    node: Arc<dyn Answering>,
    stop: CancellationToken,
) {
    accept(
        listener,
        Places::new(PEER_CONNECTIONS_MAX.now(), 0),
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
        tracing::debug!(target: LOG_TARGET, %why, "peer connection closed");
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
