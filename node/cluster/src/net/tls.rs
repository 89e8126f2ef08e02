//! Encryption: certificates from files, and connections that use them.
//!
//! What must hold: a port that was given certificates takes nothing unencrypted, and between nodes each
//! side has shown a certificate of the cluster's own authority before anything else is said (I12).
//! Files that change are read again, without a restart; while what they say cannot be used, what they
//! said before stays in force.
//!
//! Whoever accepts a connection does not wait for its handshake: that comes with the first read.
//!
//! Left out: making certificates (`cli/commands/tls.rs`), how clients trust a node (`client/src/net/tls.rs`).

mod authority;
mod members;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, ClientConfig, InvalidMessage, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::oneshot;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use self::members::MemberApiConnect;
use crate::net::{BoxFuture, BoxedIo, Connect, Listen};

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// So long before its end a certificate is complained of.
const LEFT_MIN: Duration = Duration::from_secs(30 * DAY.as_secs());
/// How often, as long as nothing changes.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

/// How often the same is said of connections that fail.
const REPEAT_PAUSE: Duration = Duration::from_secs(60);
/// How much is said in that time at most: anybody can knock.
const SAID_MAX: usize = 16;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest time for a handshake.
const GREETING_MAX: Duration = Duration::from_secs(10);

/// Connections between nodes that may be in their handshake at once. With more, the one that began first is given up:
/// nodes need some milliseconds, so whoever waits longest is none. (I12)
const GREETED_AT_ONCE: usize = 100;

/// The first byte of every connection that is encrypted.
const HANDSHAKE: u8 = 22;

/// What a certificate is read from. All are PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificate, and behind it those that lead to an authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Between nodes: the authorities by which the other side's certificate has to be signed.
    pub authority: Option<PathBuf>,
}

/// What files say that cannot be used: which file, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", file.display())]
pub struct FileError {
    /// The file.
    pub file: PathBuf,
    /// Why it cannot be used.
    pub why: String,
}

/// Who a port is, for those who connect to it, and whom it takes.
pub struct Identity {
    files: Files,
    /// The host that other nodes know it by.
    own: Option<String>,
    current: Mutex<Arc<Current>>,
    /// Whether the files were unusable when they were last read.
    has_failed: AtomicBool,
    /// What was complained of lately, and when.
    said: Mutex<BTreeMap<String, Instant>>,
}

/// What the files said when they were read last.
struct Current {
    texts: Texts,
    chain: Vec<CertificateDer<'static>>,
    authority_end: Option<Duration>,
    accept: Arc<ServerConfig>,
    /// The same, without asking the other side for a certificate.
    accept_clients: Arc<ServerConfig>,
    connect: Option<Arc<ClientConfig>>,
}

#[derive(PartialEq, Eq)]
struct Texts {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Option<Vec<u8>>,
}

impl Identity {
    /// Reads the files. `own` is the host by which other nodes know this one, if it shows them its
    /// certificate.
    ///
    /// # Errors
    /// Which file cannot be read or used.
    pub fn read(files: Files, own: Option<&str>) -> Result<Arc<Identity>, FileError> {
        let current = Current::of(&files, texts(&files)?, own)?;
        Ok(Arc::new(Identity {
            files,
            own: own.map(str::to_owned),
            current: Mutex::new(Arc::new(current)),
            said: Mutex::default(),
            has_failed: AtomicBool::new(false),
        }))
    }

    /// Whether it still serves an earlier certificate, because its files cannot be used.
    pub fn has_failed_reload(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// When the CA that issued its certificate ends, since 1970. Only an identity for peers knows its CA.
    pub fn authority_end(&self) -> Option<Duration> {
        self.current().authority_end
    }

    fn current(&self) -> Arc<Current> {
        let current = self.current.lock();
        Arc::clone(&current.unwrap_or_else(PoisonError::into_inner))
    }

    /// Tells whoever runs the node why another one is not reached, or turned away; once in a while.
    fn complain(&self, text: String) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.retain(|_, last| last.elapsed() < REPEAT_PAUSE);
        if said.len() < SAID_MAX && !said.contains_key(&text) {
            tracing::warn!("{text}");
            said.insert(text, Instant::now());
        }
    }

    /// Reads the files again if they changed, and says whether they had.
    ///
    /// # Errors
    /// Which cannot be read or used; what was read before stays in force.
    pub fn renew(&self) -> Result<bool, FileError> {
        let texts = texts(&self.files)?;
        if texts == self.current().texts {
            return Ok(false);
        }
        let new = Arc::new(Current::of(&self.files, texts, self.own.as_deref())?);
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(true)
    }

    /// Reads the files again whenever they change, and says when their time is nearly over. `tell` hears when that is, since
    /// 1970. Never returns.
    pub async fn keep(self: Arc<Self>, tell: impl Fn(Duration) + Send) {
        let (mut failed, mut complained) = (None, None);
        loop {
            let this = Arc::clone(&self);
            let looked =
                tokio::task::spawn_blocking(move || (this.renew(), end_of(&this.current().chain)));
            let Ok((renewed, end)) = looked.await else {
                return; // The runtime is stopping.
            };
            self.has_failed.store(renewed.is_err(), Ordering::Relaxed);
            end.into_iter().for_each(&tell);
            let file = self.files.certificate.display();
            match &renewed {
                Ok(true) => {
                    complained = None;
                    tracing::info!("reloaded {file}");
                }
                Err(why) if failed.as_ref() != Some(why) => {
                    tracing::error!(
                        "certificate reload failed; keeping the current certificate: {why}"
                    );
                }
                _ => {}
            }
            failed = renewed.err();
            let now = tokio::time::Instant::now();
            let is_due = complained.is_none_or(|last| now.duration_since(last) >= COMPLAINT_PAUSE);
            if let Some(ends) = end.map(time_until).and_then(complaint)
                && is_due
            {
                complained = Some(now);
                tracing::warn!("{file} {ends}: replace the file; no restart is needed");
            }
            if let Some(ends) = self.authority_end().map(time_until).and_then(complaint)
                && is_due
            {
                complained = Some(now);
                tracing::warn!(
                    "the CA of {file} {ends}: replace it as in docs/operations/security.md#tls"
                );
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

impl Current {
    fn of(files: &Files, texts: Texts, own: Option<&str>) -> Result<Current, FileError> {
        let wrong = |file: &Path, why: &dyn Display| FileError {
            file: file.to_owned(),
            why: why.to_string(),
        };
        let chain = certificates(&files.certificate, &texts.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&texts.key)
            .map_err(|_| wrong(&files.key, &"no private key found in PEM format"))?;
        let provider = provider();
        let accept = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|why| wrong(&files.certificate, &why))?;
        let for_clients = accept.clone().with_no_client_auth();
        let (accept, trusted) = match (&files.authority, &texts.authority) {
            (Some(file), Some(text)) => {
                let trusted = Arc::new(roots(file, text)?);
                let verifier = WebPkiClientVerifier::builder_with_provider(
                    Arc::clone(&trusted),
                    Arc::clone(&provider),
                );
                let verifier = verifier.build().map_err(|why| wrong(file, &why))?;
                (accept.with_client_cert_verifier(verifier), Some(trusted))
            }
            _ => (accept.with_no_client_auth(), None),
        };
        let mut accept = accept
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(|why| match why {
                rustls::Error::InconsistentKeys(_) => {
                    let of = files.certificate.display();
                    wrong(&files.key, &format!("the private key does not match {of}"))
                }
                why => wrong(&files.key, &why),
            })?;
        // Peers offer no protocol, and so use HTTP/1.1.
        accept.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut accept_clients = for_clients.with_cert_resolver(accept.cert_resolver.clone());
        accept_clients
            .alpn_protocols
            .clone_from(&accept.alpn_protocols);
        if let (Some(trusted), Some(own)) = (&trusted, own) {
            verify_both(&chain, trusted, own).map_err(|why| {
                let why = format!("other nodes would reject this certificate for {own}: {why}");
                wrong(&files.certificate, &why)
            })?;
        }
        let connect = trusted.map(|trusted| {
            let connect = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_root_certificates(trusted)
                .with_client_auth_cert(chain.clone(), key)?;
            Ok(Arc::new(connect))
        });
        let connect = connect.transpose();
        let connect = connect.map_err(|why: rustls::Error| wrong(&files.certificate, &why))?;
        let authorities = match (&files.authority, &texts.authority) {
            (Some(file), Some(text)) => certificates(file, text)?,
            _ => Vec::new(),
        };
        Ok(Current {
            authority_end: authority::end_of_issuer(&chain, &authorities),
            texts,
            chain,
            accept: Arc::new(accept),
            accept_clients: Arc::new(accept_clients),
            connect,
        })
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn read(file: &Path) -> Result<Vec<u8>, FileError> {
    // Comments around PEM blocks may be in any encoding.
    let text = pennon_client::read_text(file).map(String::into_bytes);
    text.or_else(|_| std::fs::read(file))
        .map_err(|why| FileError {
            file: file.to_owned(),
            why: why.to_string(),
        })
}

fn texts(files: &Files) -> Result<Texts, FileError> {
    Ok(Texts {
        certificate: read(&files.certificate)?,
        key: read(&files.key)?,
        authority: files.authority.as_deref().map(read).transpose()?,
    })
}

/// The certificates in a PEM text, at least one.
fn certificates(file: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = crate::outbound::joined_pem(&String::from_utf8_lossy(text));
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(FileError {
            file: file.to_owned(),
            why: "no certificate found in PEM format".to_owned(),
        }),
    }
}

fn roots(file: &Path, text: &[u8]) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file, text)? {
        roots.add(certificate).map_err(|why| FileError {
            file: file.to_owned(),
            why: why.to_string(),
        })?;
    }
    Ok(roots)
}

/// Whether nodes with these authorities take a certificate for that of a host, on both sides of a
/// connection.
fn verify_both(
    chain: &[CertificateDer<'_>],
    roots: &Arc<RootCertStore>,
    host: &str,
) -> Result<(), rustls::Error> {
    let now = UnixTime::now();
    verify(chain, Arc::clone(roots), host, now)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
    let verifier = verifier.build();
    let verifier = verifier.map_err(|why| rustls::Error::General(why.to_string()))?;
    match chain {
        [certificate, others @ ..] => verifier.verify_client_cert(certificate, others, now),
        [] => Err(rustls::Error::NoCertificatesPresented),
    }
    .map(drop)
}

fn verify(
    chain: &[CertificateDer<'_>],
    roots: Arc<RootCertStore>,
    host: &str,
    at: UnixTime,
) -> Result<(), rustls::Error> {
    let [certificate, others @ ..] = chain else {
        return Err(rustls::Error::NoCertificatesPresented);
    };
    let host = ServerName::try_from(host)
        .map_err(|_| rustls::Error::General("invalid host name".to_owned()))?;
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider());
    let verifier = verifier.build();
    let verifier = verifier.map_err(|why| rustls::Error::General(why.to_string()))?;
    let verified = verifier.verify_server_cert(certificate, others, &host, &[], at);
    verified.map(drop)
}

/// The earliest expiry in a chain, since 1970; `None` when none can be read.
fn end_of(chain: &[CertificateDer<'static>]) -> Option<Duration> {
    chain.iter().filter_map(expiry).min()
}

fn expiry(certificate: &CertificateDer<'static>) -> Option<Duration> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let seconds = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
    Some(Duration::from_secs(seconds))
}

/// From now on; nothing when it is over.
fn time_until(end: Duration) -> Duration {
    end.saturating_sub(Duration::from_secs(UnixTime::now().as_secs()))
}

/// What to say of a certificate that is good for as long as this: that it ends, when that is near.
fn complaint(left: Duration) -> Option<String> {
    match left {
        Duration::ZERO => Some("has expired".to_owned()),
        left if left < 2 * DAY => Some("expires within two days".to_owned()),
        left if left < LEFT_MIN => {
            let days = left.as_secs() / DAY.as_secs();
            Some(format!("expires in {days} days"))
        }
        _ => None,
    }
}

/// Accepts encrypted connections and no others.
pub struct TlsListener<L> {
    inner: L,
    identity: Arc<Identity>,
    /// Of the newest connections between nodes. What goes from here ends its handshake.
    greeted: VecDeque<oneshot::Sender<()>>,
    is_for_peers: bool,
}

impl<L> TlsListener<L> {
    /// Listens as this identity.
    pub fn new(inner: L, identity: Arc<Identity>) -> TlsListener<L> {
        TlsListener {
            inner,
            is_for_peers: identity.files.authority.is_some(),
            identity,
            greeted: VecDeque::new(),
        }
    }

    /// Listens for clients, with an identity that may also be the one for peers.
    pub fn for_clients(inner: L, identity: Arc<Identity>) -> TlsListener<L> {
        TlsListener {
            is_for_peers: false,
            ..Self::new(inner, identity)
        }
    }
}

impl<L> TlsListener<L> {
    /// Ends when too many others have come after this moment. Of clients there may be thousands at once.
    fn other_comes(&mut self) -> impl Future<Output = ()> + use<L> {
        let (keeping, gone) = oneshot::channel::<()>();
        let is_bounded = self.is_for_peers;
        if is_bounded {
            self.greeted.push_back(keeping);
            let surplus = self.greeted.len().saturating_sub(GREETED_AT_ONCE);
            self.greeted.drain(..surplus);
        }
        async move {
            match is_bounded {
                true => drop(gone.await),
                false => std::future::pending().await,
            }
        }
    }
}

impl<L: Listen> Listen for TlsListener<L> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, String)>> {
        Box::pin(async move {
            let (io, from) = self.inner.accept().await?;
            let greeting = greet(
                io,
                Arc::clone(&self.identity),
                self.is_for_peers,
                from.clone(),
            );
            let given_up = self.other_comes();
            // Who never says who he is must not keep a place that others need.
            let greeting = async {
                tokio::select! {
                    greeted = greeting => greeted,
                    () = given_up => Err(io::ErrorKind::TimedOut.into()),
                    () = tokio::time::sleep(GREETING_MAX) => Err(io::ErrorKind::TimedOut.into()),
                }
            };
            let arriving = Arriving::Greeting(Box::pin(greeting));
            Ok((Box::new(arriving) as BoxedIo, from))
        })
    }

    fn address(&self) -> String {
        self.inner.address()
    }
}

/// Opens encrypted connections, to hosts that show a certificate of the identity's authority.
pub struct TlsConnect<C> {
    inner: C,
    identity: Arc<Identity>,
}

impl<C> TlsConnect<C> {
    /// Connects as this identity.
    pub fn new(inner: C, identity: Arc<Identity>) -> TlsConnect<C> {
        TlsConnect { inner, identity }
    }
}

impl<C: Connect> Connect for TlsConnect<C> {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let host = ServerName::try_from(host_of(address).to_owned());
        let config = self.identity.current().connect.clone();
        let connecting = self.inner.connect(address);
        let (identity, address) = (Arc::clone(&self.identity), address.to_owned());
        Box::pin(async move {
            let host = host.map_err(io::Error::other)?;
            let config = config.ok_or_else(|| io::Error::other("no CA certificate configured"))?;
            let io = connecting.await?;
            match TlsConnector::from(config).connect(host, io).await {
                Ok(io) => Ok(Box::new(io) as BoxedIo),
                Err(why) => {
                    identity.complain(format!(
                        "TLS handshake with peer {address} failed: {}",
                        told(&why)
                    ));
                    Err(why)
                }
            }
        })
    }
}

/// The host of `host:port`, an IPv6 address without its brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// What is said of somebody who does not encrypt.
const PLAIN: &str = "the peer does not use TLS";

/// What somebody hears who speaks HTTP to an encrypted port.
const SPEAK_HTTPS: &str = r#"{"type":"/problems/validation","code":"tls-required","title":"the request is not valid","status":400,"detail":"this port requires TLS: write https:// in the URL"}"#;

/// Has the handshake of a connection that was accepted.
async fn greet(
    mut io: BoxedIo,
    identity: Arc<Identity>,
    is_for_peers: bool,
    from: String,
) -> io::Result<TlsStream<Begun>> {
    let first = io.read_u8().await?;
    let greeted = match (first, is_for_peers) {
        (HANDSHAKE, _) => {
            let current = identity.current();
            let config = Arc::clone(if is_for_peers {
                &current.accept
            } else {
                &current.accept_clients
            });
            let first = Some(first);
            TlsAcceptor::from(config).accept(Begun { first, io }).await
        }
        (_, true) => Err(io::Error::other(PLAIN)),
        (_, false) => {
            refuse_plain(io).await?;
            Err(io::Error::other(PLAIN))
        }
    };
    if let (Err(why), true) = (&greeted, is_for_peers) {
        let from = host_of(&from);
        let why = told(why);
        identity.complain(format!("rejected a peer connection from {from}: {why}"));
    }
    greeted
}

/// Why a handshake failed, in words for whoever runs the node.
fn told(why: &io::Error) -> String {
    let known = why.get_ref().and_then(|why| why.downcast_ref());
    match known {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its certificate was not signed by a CA in --peer-ca".to_owned()
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => PLAIN.to_owned(),
        _ => why.to_string(),
    }
}

/// Tells somebody who speaks HTTP to an encrypted port what to do.
async fn refuse_plain(mut io: BoxedIo) -> io::Result<()> {
    // What was sent is read first: else the answer may be lost with the connection.
    let _ = io.read(&mut [0; 4096]).await?;
    let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\n\
                connection: close\r\ncontent-length:";
    let answer = format!("{head} {}\r\n\r\n{SPEAK_HTTPS}", SPEAK_HTTPS.len());
    io.write_all(answer.as_bytes()).await?;
    io.shutdown().await
}

/// A connection of which the first byte was read.
struct Begun {
    first: Option<u8>,
    io: BoxedIo,
}

impl AsyncRead for Begun {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Begun {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// A connection that has its handshake when it is first used.
enum Arriving {
    Greeting(BoxFuture<'static, io::Result<TlsStream<Begun>>>),
    Open(Box<TlsStream<Begun>>),
    Failed,
}

impl Arriving {
    fn poll_open(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut TlsStream<Begun>>>> {
        if let Arriving::Greeting(greeting) = self {
            let greeted = ready!(greeting.as_mut().poll(context));
            *self = Arriving::Failed;
            *self = Arriving::Open(Box::new(greeted?));
        }
        Poll::Ready(match self {
            Arriving::Open(open) => Ok(Pin::new(open)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for Arriving {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Arriving {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true // As every encrypted connection: what is written is copied anyway.
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Arriving::Open(open) => Pin::new(open).poll_flush(context),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Arriving::Open(open) => Pin::new(open).poll_shutdown(context),
            _ => Poll::Ready(Ok(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use tempfile::TempDir;

    use super::*;
    use crate::net::MemoryNetwork;

    /// A new certificate in a directory, by the authority there.
    fn made(dir: &TempDir, host: &str, days: u16) -> Files {
        let write = |name: &str, text: String| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority
            .distinguished_name
            .push(DnType::CommonName, dir.path().display().to_string());
        if !dir.path().join("ca.key").exists() {
            let key = KeyPair::generate().unwrap();
            write("ca.key", key.serialize_pem());
            write("ca.pem", authority.self_signed(&key).unwrap().pem());
        }
        let ca_key = std::fs::read_to_string(dir.path().join("ca.key")).unwrap();
        let issuer = Issuer::new(authority, KeyPair::from_pem(&ca_key).unwrap());
        let mut node = CertificateParams::new([host.to_owned()]).unwrap();
        let today = (UnixTime::now().as_secs() / DAY.as_secs()) as u32;
        node.not_after = rcgen::date_time_ymd(1970, 1, 1) + DAY * (today + u32::from(days));
        let key = KeyPair::generate().unwrap();
        Files {
            certificate: write("node.pem", node.signed_by(&key, &issuer).unwrap().pem()),
            key: write("node.key", key.serialize_pem()),
            authority: Some(dir.path().join("ca.pem")),
        }
    }

    fn identity(dir: &TempDir, host: &str) -> Arc<Identity> {
        Identity::read(made(dir, host, 100), Some(host)).unwrap()
    }

    #[test]
    fn a_certificate_is_complained_of_a_month_before_its_end() {
        let days = |days: u32| complaint(days * DAY);
        assert_eq!(days(30), None);
        let nearly = complaint(30 * DAY - Duration::from_secs(1));
        assert_eq!(nearly.as_deref(), Some("expires in 29 days"));
        assert_eq!(days(2).as_deref(), Some("expires in 2 days"));
        assert_eq!(days(1).as_deref(), Some("expires within two days"));
        assert_eq!(days(0).as_deref(), Some("has expired"));
    }

    /// A node that listens as `here` at host `a`, asked by one that is `there`: what each of them got.
    async fn meet(
        here: &Arc<Identity>,
        there: &Arc<Identity>,
    ) -> (io::Result<String>, io::Result<String>) {
        let network = MemoryNetwork::new();
        let mut listener = TlsListener::new(network.listen("a:1"), Arc::clone(here));
        let connect = TlsConnect::new(network, Arc::clone(there));
        let accepting = async {
            let (mut io, _) = listener.accept().await?;
            let mut text = [0; 4];
            io.read_exact(&mut text).await?;
            io.write_all(b"pong").await?;
            io.shutdown().await?;
            Ok(String::from_utf8_lossy(&text).into_owned())
        };
        let connecting = async {
            let mut io = connect.connect("a:1").await?;
            io.write_all(b"ping").await?;
            io.flush().await?;
            let mut text = String::new();
            io.read_to_string(&mut text).await?;
            Ok(text)
        };
        tokio::join!(accepting, connecting)
    }

    #[tokio::test]
    async fn nodes_of_one_authority_take_each_other_and_nobody_else() {
        let (ours, theirs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let us = identity(&ours, "a");
        let (heard, answered) = meet(&us, &us).await;
        assert_eq!(
            (heard.unwrap(), answered.unwrap()),
            ("ping".into(), "pong".into())
        );

        let wrong_host = Identity::read(us.files.clone(), Some("b")).err();
        let wrong_host = wrong_host.unwrap().to_string();
        assert!(
            wrong_host.contains("reject this certificate for b"),
            "{wrong_host}"
        );
        let elsewhere = identity(&ours, "b");
        let (heard, answered) = meet(&elsewhere, &us).await;
        assert!(heard.is_err(), "{heard:?}");
        let why = answered.unwrap_err().to_string();
        assert!(why.contains("not valid for name"), "{why}");

        let strangers = identity(&theirs, "a");
        for (here, there) in [(&us, &strangers), (&strangers, &us)] {
            let (heard, answered) = meet(here, there).await;
            assert!(
                heard.is_err() && answered.is_err(),
                "{heard:?} {answered:?}"
            );
        }
    }

    #[tokio::test]
    async fn who_does_not_encrypt_hears_so_from_the_api_and_nothing_from_the_peer_port() {
        let dir = TempDir::new().unwrap();
        let of_peers = made(&dir, "a", 100);
        let of_api = Files {
            authority: None,
            ..of_peers.clone()
        };
        for (files, said) in [(of_api, "write https://"), (of_peers, "")] {
            let network = MemoryNetwork::new();
            let identity = Identity::read(files, None).unwrap();
            let mut listener = TlsListener::new(network.listen("a:1"), identity);
            let mut io = network.connect("a:1").await.unwrap();
            io.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
                .await
                .unwrap();
            io.flush().await.unwrap();
            let (mut accepted, _) = listener.accept().await.unwrap();
            let taken = accepted.read_u8().await.unwrap_err();
            assert!(taken.to_string().contains("does not use TLS"), "{taken}");
            assert!(accepted.read_u8().await.is_err(), "and it stays so");
            drop(accepted);
            let mut answer = String::new();
            io.read_to_string(&mut answer).await.unwrap();
            assert!(answer.contains(said) && answer.is_empty() == said.is_empty());
            if let Some((head, body)) = answer.split_once("\r\n\r\n") {
                assert!(
                    head.contains(&format!("content-length: {}", body.len())),
                    "{head}"
                );
                assert!(serde_json::from_str::<serde_json::Value>(body).is_ok());
            }
        }
    }

    // I12
    #[tokio::test(start_paused = true)]
    async fn who_says_nothing_does_not_keep_a_place_that_nodes_need() {
        let dir = TempDir::new().unwrap();
        let network = MemoryNetwork::new();
        let mut listener = TlsListener::new(network.listen("a:1"), identity(&dir, "a"));
        let (mut silent, mut greeted) = (Vec::new(), Vec::new());
        for _ in 0..=GREETED_AT_ONCE {
            silent.push(network.connect("a:1").await.unwrap());
            let (mut accepted, _) = listener.accept().await.unwrap();
            greeted.push(tokio::spawn(async move { accepted.read_u8().await }));
        }
        let begun = tokio::time::Instant::now();
        let mut ended = Vec::new();
        for greeted in greeted {
            assert!(greeted.await.unwrap().is_err());
            ended.push(begun.elapsed());
        }
        // The first one, when so many others had come; the rest in their time.
        assert_eq!(ended[0], Duration::ZERO);
        assert!(ended[1..].iter().all(|after| *after >= GREETING_MAX));
    }

    #[tokio::test]
    async fn files_that_change_are_used_and_ones_that_are_wrong_are_not() {
        let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let files = made(&dir, "b", 100);
        let identity = Identity::read(files.clone(), Some("b")).unwrap();
        assert_eq!(identity.renew(), Ok(false));
        std::fs::write(&files.certificate, "nothing").unwrap();
        let wrong = identity.renew().unwrap_err().to_string();
        assert!(
            wrong.ends_with("node.pem: no certificate found in PEM format"),
            "{wrong}"
        );
        // The key of another certificate.
        made(&dir, "b", 100);
        std::fs::copy(made(&other, "b", 100).key, &files.key).unwrap();
        let wrong = identity.renew().unwrap_err().to_string();
        assert!(
            wrong.contains("node.key: the private key does not match"),
            "{wrong}"
        );
        let before = identity.current().chain.clone();
        // One that works, for another node.
        made(&dir, "a", 100);
        let wrong = identity.renew().unwrap_err().to_string();
        assert!(
            wrong.contains("would reject this certificate for b"),
            "{wrong}"
        );
        assert_eq!(identity.current().chain, before, "as before");
        made(&dir, "b", 100);
        assert_eq!(identity.renew(), Ok(true));
        assert_ne!(identity.current().chain, before);
        std::fs::remove_file(&files.key).unwrap();
        assert!(identity.renew().is_err());
    }

    #[test]
    fn the_end_of_a_certificate_is_seen_coming() {
        let dir = TempDir::new().unwrap();
        let left = |days| {
            let identity = Identity::read(made(&dir, "a", days), None).unwrap();
            time_until(end_of(&identity.current().chain).unwrap())
        };
        // It ends with the beginning of its last day.
        for days in [1_u16, 10, 1_000] {
            let left = left(days);
            let all = DAY * u32::from(days);
            assert!(left <= all && left + DAY >= all, "{left:?}");
        }
        assert_eq!(end_of(&[]), None);
    }

    #[test]
    fn an_intermediate_that_expires_first_ends_the_chain() {
        let dir = TempDir::new().unwrap();
        let identity = Identity::read(made(&dir, "a", 100), None).unwrap();
        let mut intermediate = CertificateParams::default();
        intermediate.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        intermediate.not_after = rcgen::date_time_ymd(2_000, 1, 1);
        let intermediate = intermediate
            .self_signed(&KeyPair::generate().unwrap())
            .unwrap();
        let chain = [
            identity.current().chain[0].clone(),
            intermediate.der().clone(),
        ];
        assert_eq!(end_of(&chain), Some(Duration::from_secs(946_684_800)));
    }

    #[test]
    fn the_host_of_an_address_is_what_a_certificate_names() {
        for (address, host) in [
            ("a:1", "a"),
            ("10.0.0.1:7500", "10.0.0.1"),
            ("[::1]:1", "::1"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}
