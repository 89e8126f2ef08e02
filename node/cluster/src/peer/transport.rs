//! HTTP/1.1 requests to peers over pooled connections.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, Error as ClientError};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};

use super::dialer::Dialer;
use crate::auth::AdminTokens;
use crate::net::{BoxFuture, BoxedIo, Connect};

/// Longest body taken from a peer, in bytes: an entry of the largest batch with room to spare.
pub const BODY_LEN_MAX: usize = 256 << 20;

/// Longest wait for a connection.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Idle connections kept per peer.
const IDLE_CONNECTIONS_MAX: usize = 16;

/// Why a call to a peer has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// It was certainly not sent.
    #[error("not sent: {0}")]
    NotSent(String),
    /// It may have arrived.
    #[error("no response: {0}")]
    Unanswered(String),
    /// One of the two nodes was given an admin token file that the other was not.
    #[error("peer authentication with {0} failed: all nodes must use the same --admin-token-file")]
    Stranger(String),
    /// The peer's release does not know it; nothing was done.
    #[error("the peer does not support this request")]
    NoSuchCall,
}

/// Calls over HTTP. Cheap to clone.
#[derive(Clone)]
pub(super) struct Http {
    connect: Arc<dyn Connect>,
    /// One for each address: a client closes its connections to several in an order that nobody can repeat.
    clients: Arc<Mutex<BTreeMap<String, PeerHttp>>>,
    tokens: AdminTokens,
}

type PeerHttp = Client<Connector, Full<Bytes>>;

impl Http {
    pub(super) fn new(connect: Arc<dyn Connect>, tokens: AdminTokens) -> Self {
        let clients = Arc::default();
        Self {
            connect,
            clients,
            tokens,
        }
    }

    fn client(&self, address: &str) -> PeerHttp {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(address) {
            return client.clone();
        }
        let dialer = Arc::new(Dialer::new(self.connect.clone()));
        let client: PeerHttp = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(Connector { dialer });
        clients.insert(address.to_owned(), client.clone());
        client
    }

    /// Sends a request, and takes an answer from a node with the same admin token file alone.
    pub(super) async fn request(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, PeerError> {
        self.tokens.show_to_peer(request.headers_mut());
        let at = request.uri().authority().map(ToString::to_string);
        let at = at.unwrap_or_default();
        let sent = self.client(&at).request(request).await;
        let response = sent.map_err(|why: ClientError| match why.is_connect() {
            true => PeerError::NotSent(chain(&why)),
            false => PeerError::Unanswered(chain(&why)),
        })?;
        let is_refused = response.status() == StatusCode::UNAUTHORIZED;
        match is_refused || !self.tokens.knows_peer(response.headers()) {
            true => Err(PeerError::Stranger(at)), // I12
            false => Ok(response),
        }
    }
}

pub(super) async fn post(
    http: &Http,
    address: &str,
    path: &str,
    body: Bytes,
) -> Result<Bytes, PeerError> {
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("http://{address}/peer/{path}"))
        .body(Full::new(body))
        .map_err(|why| PeerError::NotSent(why.to_string()))?;
    let unanswered = |why: &dyn std::fmt::Display| PeerError::Unanswered(why.to_string());
    let response = http.request(request).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), BODY_LEN_MAX)
        .collect()
        .await;
    let body = body.map_err(|why| unanswered(&why))?.to_bytes();
    read_answer(status, body)
}

pub(super) fn read_answer(status: StatusCode, body: Bytes) -> Result<Bytes, PeerError> {
    match status {
        StatusCode::OK => Ok(body),
        StatusCode::NOT_FOUND => Err(PeerError::NoSuchCall),
        _ => {
            let why = format!("{status}: {}", String::from_utf8_lossy(&body));
            Err(PeerError::Unanswered(why))
        }
    }
}

pub(super) fn chain(why: &dyn std::error::Error) -> String {
    let mut text = why.to_string();
    let mut source = why.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

/// hyper's connector over ours.
#[derive(Clone)]
struct Connector {
    dialer: Arc<Dialer>,
}

impl tower::Service<http::Uri> for Connector {
    type Response = PeerIo;
    type Error = std::io::Error;
    type Future = BoxFuture<'static, std::io::Result<PeerIo>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let address = uri
            .authority()
            .map_or_else(String::new, ToString::to_string);
        let dialer = self.dialer.clone();
        Box::pin(async move {
            let late = |_| {
                std::io::Error::new(
                    std::io::ErrorKind::TimedOut,
                    format!("connection to {address} timed out"),
                )
            };
            let io = tokio::time::timeout(CONNECT_MAX, dialer.dial(&address))
                .await
                .map_err(late)??;
            Ok(PeerIo(TokioIo::new(io)))
        })
    }
}

/// A connection as hyper's pool wants it.
struct PeerIo(TokioIo<BoxedIo>);

impl Connection for PeerIo {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for PeerIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for PeerIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
