//! HTTP requests to systems outside the cluster: sinks, webhooks, Prometheus and the identity provider. Redirects are
//! never followed, so a request reaches only the URL that its caller checked, with or without a proxy.

mod proxy;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use reqwest::{Body, Client, redirect, retry};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use self::proxy::Proxies;

const AGENT: &str = concat!("pennon/", env!("CARGO_PKG_VERSION"));
const EXCERPT_CHARS_MAX: usize = 300;
/// Shorter secrets are not removed from error bodies, where they would match ordinary text.
const SECRET_LEN_MIN: usize = 8;

pub type OutboundError = Box<dyn Error + Send + Sync>;

/// What all outbound connections of this process share.
#[derive(Default)]
struct Network {
    proxies: Proxies,
    /// Trusted besides those of the system.
    authorities: Vec<CertificateDer<'static>>,
}

static NETWORK: OnceLock<Arc<Network>> = OnceLock::new();

/// Reads the proxy variables and `--outbound-ca-file`, for the senders that are made afterwards. The first call counts.
pub fn configure(ca_file: Option<&Path>) -> Result<(), OutboundError> {
    let authorities = ca_file.map(certificates).transpose();
    let authorities = authorities.map_err(|why| format!("--outbound-ca-file: {why}"))?;
    let network = Network {
        proxies: Proxies::read(|name| std::env::var(name).ok())?,
        authorities: authorities.unwrap_or_default(),
    };
    NETWORK.get_or_init(|| Arc::new(network));
    Ok(())
}

fn network() -> Arc<Network> {
    NETWORK.get().cloned().unwrap_or_default()
}

/// Logs the proxies in use, and the variables that are ignored.
pub fn log_proxies() {
    network().proxies.log();
}

#[derive(Clone)]
pub struct Sender {
    client: Client,
    network: Arc<Network>,
}

impl Sender {
    pub fn new(ca_file: Option<&PathBuf>) -> Result<Self, OutboundError> {
        Self::on(network(), ca_file)
    }

    fn on(network: Arc<Network>, ca_file: Option<&PathBuf>) -> Result<Self, OutboundError> {
        let shared = Arc::clone(&network);
        // A custom proxy also keeps reqwest from reading the proxy variables by its own rules.
        let proxy = reqwest::Proxy::custom(move |url| {
            shared.proxies.choose(url).map(|proxy| proxy.url.clone())
        });
        let client = Client::builder()
            .tls_backend_preconfigured(network.tls(ca_file)?)
            .proxy(proxy)
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .user_agent(AGENT)
            // Servers close idle connections after a few seconds, which would fail requests at random.
            .pool_max_idle_per_host(0)
            .build()?;
        Ok(Self { client, network })
    }

    /// Sends a request, and reads at most `len_max` bytes of the response.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        len_max: usize,
    ) -> Result<Response<Bytes>, OutboundError> {
        let (response, secrets) = self.begin(request).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, len_max).collect().await?.to_bytes();
        Ok(redacted(Response::from_parts(head, body), &secrets))
    }

    /// Sends a request, keeps the first `len_max` bytes of the response, and does not wait for the rest.
    ///
    /// For callers that go by the status. A body that breaks off is no error: some servers end it by dropping TLS.
    pub async fn send_truncated(
        &self,
        request: Request<Bytes>,
        len_max: usize,
    ) -> Result<Response<Bytes>, OutboundError> {
        let (response, secrets) = self.begin(request).await?;
        let (head, mut body) = response.into_parts();
        let mut kept = Vec::new();
        while kept.len() < len_max
            && let Some(Ok(frame)) = body.frame().await
        {
            kept.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        kept.truncate(len_max);
        Ok(redacted(Response::from_parts(head, kept.into()), &secrets))
    }

    /// Returns the head of the response, and the credentials that were sent for it.
    async fn begin(
        &self,
        request: Request<Bytes>,
    ) -> Result<(Response<Body>, Vec<String>), OutboundError> {
        let request = reqwest::Request::try_from(request)?;
        let mut secrets = credentials(request.headers());
        let proxy = self.network.proxies.choose(request.url());
        // The URL of a webhook can be a credential, so errors must not repeat it.
        let sent = self.client.execute(request).await;
        let sent = sent.map_err(reqwest::Error::without_url);
        let Some(proxy) = proxy else {
            return Ok((sent?.into(), secrets));
        };
        secrets.extend(proxy.credential());
        let failed = |reason: String| format!("through the proxy {proxy}: {reason}");
        let response = sent.map_err(|error| failed(explained(&error)))?;
        if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Err(failed(response.status().to_string()).into());
        }
        Ok((response.into(), secrets))
    }
}

/// The secrets among some headers. A value that begins with a scheme, such as `ApiKey`, also counts without it.
pub fn credentials(headers: &HeaderMap) -> Vec<String> {
    let secret = headers
        .iter()
        .filter(|(name, value)| *name == AUTHORIZATION || value.is_sensitive());
    let mut found = Vec::from_iter(secret.filter_map(|(_, value)| credential(value)));
    let bare = found.iter().filter_map(|text| text.split_once(' '));
    found.extend(Vec::from_iter(bare.map(|(_, rest)| rest.to_owned())));
    found
}

fn credential(value: &HeaderValue) -> Option<String> {
    let text = value.to_str().ok()?;
    let bare = text.strip_prefix("Bearer ").or(text.strip_prefix("Basic "));
    Some(bare.unwrap_or(text).to_owned())
}

/// Error pages may repeat the request, and end up in messages and logs.
pub fn redacted(response: Response<Bytes>, secrets: &[String]) -> Response<Bytes> {
    match response.status().is_success() {
        true => response,
        false => response.map(|body| without(body, secrets)),
    }
}

pub fn without(mut body: Bytes, secrets: &[String]) -> Bytes {
    for secret in secrets.iter().filter(|one| one.len() >= SECRET_LEN_MIN) {
        body = String::from_utf8_lossy(&body)
            .replace(secret, "[redacted]")
            .into();
    }
    body
}

/// The start of an error body, as one printable line for a message or the log.
pub fn excerpt(body: &[u8]) -> String {
    // Besides control characters: those that are invisible or reorder the text around them.
    let is_gap = |c: char| {
        c.is_whitespace()
            || c.is_control()
            || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    let start = &body[..body.len().min(16 * EXCERPT_CHARS_MAX)];
    let text = String::from_utf8_lossy(start);
    let line = Vec::from_iter(text.split(is_gap).filter(|word| !word.is_empty())).join(" ");
    let mut excerpt = String::from_iter(line.chars().take(EXCERPT_CHARS_MAX));
    if excerpt.len() < line.len() || start.len() < body.len() {
        excerpt.push('…');
    }
    excerpt
}

/// Bounds a call, and describes its error with the causes.
pub async fn attempt<T>(
    within: Duration,
    call: impl Future<Output = Result<T, OutboundError>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(within, call)
        .await
        .map_err(|_| format!("no response within {within:?}"))?;
    result.map_err(|why| explained(&*why))
}

/// An error with its causes.
pub fn explained(why: &dyn Error) -> String {
    let causes =
        std::iter::successors(why.source(), |cause| (*cause).source()).map(ToString::to_string);
    causes.fold(why.to_string(), |text, cause| {
        if text.contains(&cause) {
            text
        } else {
            format!("{text}: {cause}")
        }
    })
}

fn read_text(path: &Path) -> Result<String, OutboundError> {
    // Secrets are read while serving requests, possibly from a network volume.
    Ok(crate::offload::in_place(|| pennon_client::read_text(path))
        .map_err(|why| format!("cannot read {}: {why}", path.display()))?)
}

/// Reads a password. It is read for each connection, so it can be rotated without a restart.
pub fn password(file: Option<&PathBuf>) -> Result<String, OutboundError> {
    Ok(file
        .map(|path| read_text(path))
        .transpose()?
        .unwrap_or_default()
        .trim()
        .to_owned())
}

/// The CAs to trust where no `ca-file` is set.
pub fn default_authorities() -> Vec<CertificateDer<'static>> {
    network().default_authorities()
}

impl Network {
    fn default_authorities(&self) -> Vec<CertificateDer<'static>> {
        let system = rustls_native_certs::load_native_certs().certs;
        [system, self.authorities.clone()].concat()
    }

    /// Trusts the certificates in a file, or else those of the system and of `--outbound-ca-file`.
    fn tls(&self, ca_file: Option<&PathBuf>) -> Result<ClientConfig, OutboundError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match ca_file {
            Some(path) => certificates(path).map_err(|why| format!("ca-file {why}"))?,
            None => self.default_authorities(),
        });
        let builder =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        Ok(builder
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth())
    }
}

/// Concatenated files keep their byte order marks, and parsers skip a block that starts with one.
pub fn joined_pem(text: &str) -> String {
    text.replace('\u{feff}', "")
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, OutboundError> {
    let text = joined_pem(&read_text(path)?);
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>()?;
    match RootCertStore::empty().add_parsable_certificates(found.clone()) {
        (0, _) => Err("contains no certificate".into()),
        _ => Ok(found),
    }
}

/// Describes an error in a TOML file without quoting the line, which could hold a misplaced password.
pub fn toml_error(text: &str, why: &toml::de::Error, message: &str) -> String {
    let before = text.bytes().take(why.span().unwrap_or_default().start);
    // A message about a type quotes the value.
    let message = match message.rsplit_once(", expected ") {
        Some((_, expected)) if message.starts_with("invalid type") => {
            format!("invalid type, expected {expected}")
        }
        _ => message.to_owned(),
    };
    format!(
        "line {}: {message}",
        before.filter(|byte| *byte == b'\n').count() + 1
    )
}
