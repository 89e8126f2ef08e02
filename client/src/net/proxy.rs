//! Connections through an HTTP proxy, by `CONNECT`.

use std::io;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::{StatusCode, Uri};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::error::Error;
use crate::net::endpoint::{Connecting, Connector, Endpoint, Io, TcpConnector};

/// The longest response head of a proxy, in bytes.
const HEAD_LEN_MAX: usize = 16 << 10;

/// Tunnels every connection through an HTTP proxy. TLS stays end to end.
///
/// ```
/// use pennon_client::ProxyConnector;
/// assert!(ProxyConnector::new("http://ada:secret@proxy.example:3128").is_ok());
/// let error = ProxyConnector::new("socks5://ada:secret@proxy.example").unwrap_err();
/// assert!(error.is_settings() && !error.to_string().contains("secret"));
/// ```
pub struct ProxyConnector {
    proxy: Endpoint,
    /// A `Proxy-Authorization` header line, or nothing.
    authorization: String,
    connector: Arc<dyn Connector>,
}

impl ProxyConnector {
    /// Reads `http://[user:password@]host[:port]`. The default port is 80.
    ///
    /// # Errors
    /// `is_settings()` for any other URL.
    pub fn new(url: &str) -> Result<ProxyConnector, Error> {
        ProxyConnector::over(url, Arc::new(TcpConnector))
    }

    pub(crate) fn over(url: &str, connector: Arc<dyn Connector>) -> Result<ProxyConnector, Error> {
        // The URL is not repeated, because it can contain a password.
        let invalid =
            || Error::settings("invalid proxy URL: expected http://[user:password@]host[:port]");
        let uri: Uri = url.trim().parse().map_err(|_| invalid())?;
        let (Some("http"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(invalid());
        };
        let credentials = authority.as_str().rsplit_once('@').map(|(user, _)| {
            let encoded = BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(user)));
            format!("Proxy-Authorization: Basic {encoded}\r\n")
        });
        let (host, port) = (authority.host(), authority.port_u16().unwrap_or(80));
        Ok(ProxyConnector {
            proxy: Endpoint::parse(&format!("http://{host}:{port}")).map_err(|_| invalid())?,
            authorization: credentials.unwrap_or_default(),
            connector,
        })
    }

    async fn tunnel(&self, endpoint: &Endpoint) -> io::Result<Box<dyn Io>> {
        let mut io = self.connector.connect(&self.proxy).await?;
        let (to, authorization) = (endpoint.authority(), &self.authorization);
        let request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{authorization}\r\n");
        io.write_all(request.as_bytes()).await?;
        // Reading ahead loses nothing: a node sends no byte before the client does.
        let mut head = Vec::with_capacity(512);
        while !head.windows(4).any(|end| end == b"\r\n\r\n") {
            if head.len() > HEAD_LEN_MAX || io.read_buf(&mut head).await? == 0 {
                return Err(io::Error::other("invalid response to CONNECT"));
            }
        }
        let status = head.split(u8::is_ascii_whitespace).nth(1);
        match StatusCode::from_bytes(status.unwrap_or_default()) {
            Ok(status) if status.is_success() => Ok(io),
            Ok(status) => Err(io::Error::other(format!("CONNECT failed with {status}"))),
            Err(_) => Err(io::Error::other("invalid response to CONNECT")),
        }
    }
}

impl Connector for ProxyConnector {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        let named = |e: io::Error| io::Error::new(e.kind(), format!("proxy {}: {e}", self.proxy));
        Box::pin(async move { self.tunnel(endpoint).await.map_err(named) })
    }
}

impl std::fmt::Debug for ProxyConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ProxyConnector").field(&self.proxy).finish()
    }
}
