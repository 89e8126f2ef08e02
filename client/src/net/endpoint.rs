//! Endpoints (where a node listens) and connectors (how to get bytes to it).
//!
//! What must hold: nothing in this crate opens a socket except through a `Connector`, so that a
//! simulation, a test or a proxy can stand in its place.
//!
//! Left out: HTTP (`http1.rs`), deadlines (the callers have them), encryption (`tls.rs`).

use std::fmt;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use pennon_client_core::settings::ENDPOINTS_MAX;
use pennon_client_core::settings::{Address, check_count};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::Error;
use crate::net::socket::Socket;
use crate::net::tls::Tls;

/// The address of one node: host, port, and a path in front of `/v1` if there is one.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    address: Address,
    /// How its connections are encrypted, if they are.
    tls: Option<Tls>,
}

impl Endpoint {
    /// Reads `http://host[:port][/prefix]`, or with the feature `tls` also `https://`; the port is 7400
    /// when left out, with `https://` 443.
    ///
    /// # Errors
    /// When it is no such URL, has a query or names a user.
    pub fn parse(url: &str) -> Result<Endpoint, Error> {
        let secure = url.starts_with("https://");
        if secure && !Tls::IS_BUILT_IN {
            let why = "this build has no TLS support; build pennon-client with the feature `tls`, \
                       or use http:// and a local proxy";
            return Err(Error::settings(format!("{url:?}: {why}")));
        }
        Ok(Endpoint {
            address: Address::parse(url)?,
            tls: secure.then(Tls::of_the_system),
        })
    }

    /// How its connections are encrypted; none when they are not.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The same endpoint with other trust; without effect when nothing is encrypted.
    #[cfg(feature = "tls")]
    pub(crate) fn trusting(self, tls: &Tls) -> Endpoint {
        let tls = self.tls.map(|_| tls.clone());
        Endpoint { tls, ..self }
    }

    /// An endpoint that stands for none: port 1 of a name that no resolver knows.
    pub(crate) fn nowhere() -> Endpoint {
        Endpoint {
            address: Address::nowhere(),
            tls: None,
        }
    }

    /// Reads a list of URLs.
    ///
    /// # Errors
    /// When it is empty, has more than [`ENDPOINTS_MAX`], or one of them is no endpoint.
    pub(crate) fn parse_all<I>(urls: I) -> Result<Arc<[Endpoint]>, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        let parsed: Result<Vec<Endpoint>, Error> = urls
            .into_iter()
            .map(|url| Endpoint::parse(url.as_ref().trim()))
            .collect();
        let endpoints = parsed?;
        check_count(endpoints.len())?;
        Ok(endpoints.into())
    }

    /// Returns the host: a name or an address, an IPv6 address without its brackets.
    pub fn host(&self) -> &str {
        self.address.host()
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.address.port
    }

    /// Returns `host:port`, as it goes into the `Host` header.
    pub fn authority(&self) -> &str {
        &self.address.authority
    }

    /// Returns the path in front of `/v1`, empty or beginning with a slash.
    pub fn prefix(&self) -> &str {
        &self.address.prefix
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({self})")
    }
}

/// A connection: bytes in, bytes out.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// What [`Connector::connect`] returns.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Io>>> + Send + 'a>>;

/// Opens connections to endpoints: bytes as they are sent. What goes to an `https://` endpoint is
/// encrypted before it gets here. It needs no deadline of its own: a caller that has waited long
/// enough drops the future.
pub trait Connector: Send + Sync + 'static {
    /// Opens a connection.
    ///
    /// # Errors
    /// When the endpoint cannot be reached.
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a>;
}

impl<C: Connector + ?Sized> Connector for Arc<C> {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        (**self).connect(endpoint)
    }
}

/// Connects over TCP, with names resolved by the operating system.
///
/// A name may have several addresses, and one whose host is gone answers nothing at all. So they are tried in
/// random order, each a quarter of a second after the one before it or once that one failed, and the first that
/// answers is taken. While none does, all of it is done again a second later, and once more after that, as packets can be lost.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

/// How long an address is waited for before the next is tried as well.
const NEXT_ADDRESS: Duration = Duration::from_millis(250);
/// How long to wait before the name is asked for and its addresses are tried once more.
const AGAIN: Duration = Duration::from_secs(1);
/// How often that is done in all.
const ROUNDS_MAX: usize = 3;

/// Connects to whatever this name stands for.
async fn connect_to(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut rounds = JoinSet::new(); // Dropped, it gives up what is left.
    loop {
        rounds.spawn(resolve_and_connect(host.to_owned(), port));
        let wait = match rounds.len() {
            ROUNDS_MAX => Duration::MAX,
            _ => AGAIN,
        };
        if let Ok(Some(outcome)) = timeout(wait, rounds.join_next()).await {
            return outcome?;
        }
    }
}

async fn resolve_and_connect(host: String, port: u16) -> io::Result<TcpStream> {
    let addresses = lookup_host((host.as_str(), port)).await?;
    let mut addresses: Vec<SocketAddr> = addresses.collect();
    // One that takes connections and hangs is not always the first.
    addresses.shuffle(&mut rand::make_rng::<StdRng>());
    connect_any(addresses).await
}

/// Connects to whichever of these addresses answers first.
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut why = io::Error::new(
        ErrorKind::NotFound,
        "the host name did not resolve to an address",
    );
    let (mut connecting, mut left) = (JoinSet::new(), addresses.into_iter());
    loop {
        let next = match left.next() {
            Some(address) => {
                connecting.spawn(TcpStream::connect(address));
                timeout(NEXT_ADDRESS, connecting.join_next()).await
            }
            None => Ok(connecting.join_next().await),
        };
        match next {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(failed)))) => why = failed,
            Ok(Some(Err(gone))) => why = gone.into(),
            Ok(None) => return Err(why),
            Err(_) => {}
        }
    }
}

impl Connector for TcpConnector {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            let stream = connect_to(endpoint.host(), endpoint.port()).await?;
            // A request is one small write that waits for its answer.
            stream.set_nodelay(true)?;
            Ok(Box::new(Socket::new(stream)) as Box<dyn Io>)
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// A listener that nobody accepts from, and connections that fill it: what else comes is not answered.
    async fn full() -> (TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut waiting = Vec::new();
        while let Ok(connected) = timeout(NEXT_ADDRESS, TcpStream::connect(address)).await {
            waiting.push(connected.unwrap());
        }
        (listener, waiting)
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_is_not_waited_for() {
        let (silent, _waiting) = full().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [silent, good, refusing] =
            [&silent, &listener, &closed].map(|one| one.local_addr().unwrap());
        drop(closed);
        for addresses in [[silent, good], [refusing, good], [good, silent]] {
            let stream = connect_any(addresses.to_vec()).await.unwrap();
            assert_eq!(stream.peer_addr().unwrap(), good);
        }
        let refused = connect_any(vec![refusing, refusing]).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        let none = connect_any(Vec::new()).await.unwrap_err();
        assert!(none.to_string().contains("did not resolve"), "{none}");
    }

    #[test]
    fn a_url_gives_host_port_and_prefix() {
        let parts = |url: &str| {
            let e = Endpoint::parse(url).unwrap();
            (
                e.host().to_owned(),
                e.port(),
                e.prefix().to_owned(),
                e.to_string(),
            )
        };
        let node = (
            "n1".to_owned(),
            7400,
            String::new(),
            "http://n1:7400".to_owned(),
        );
        assert_eq!(parts("http://n1"), node);
        assert_eq!(parts("http://n1:7400/"), node);
        let v6 = (
            "::1".to_owned(),
            80,
            "/pennon".to_owned(),
            "http://[::1]:80/pennon".to_owned(),
        );
        assert_eq!(parts("http://[::1]:80/pennon/"), v6);
    }

    #[test]
    fn what_is_no_endpoint_is_refused_with_the_reason() {
        let refusal = |url: &str| Endpoint::parse(url).unwrap_err().to_string();
        if Tls::IS_BUILT_IN {
            let node = Endpoint::parse("https://n1/flags").unwrap();
            assert_eq!(
                (node.port(), node.to_string().as_str()),
                (443, "https://n1:443/flags")
            );
        } else {
            assert!(refusal("https://n1").contains("the feature `tls`"));
        }
        assert!(refusal("n1:7400").contains("http://"));
        for url in ["http://", "http://u:p@n1", "http://n1/?a=1", "http://n 1"] {
            assert!(Endpoint::parse(url).is_err(), "{url}");
        }
        assert!(Endpoint::parse_all(Vec::<String>::new()).is_err());
        assert!(Endpoint::parse_all(vec!["http://n1"; ENDPOINTS_MAX + 1]).is_err());
        assert_eq!(
            Endpoint::parse_all([" http://a ", "http://b"])
                .unwrap()
                .len(),
            2
        );
    }
}
