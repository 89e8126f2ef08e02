//! Validates the settings that every client has.

use std::fmt;
use std::sync::Arc;

use http::Uri;
use pennon_evaluator::{EnvironmentKey, FlagKey};
use percent_encoding::percent_decode_str;

use crate::cache::Identity;
use crate::error::Error;

/// The most endpoints one client takes; beyond it the list is refused.
pub const ENDPOINTS_MAX: usize = 64;
/// The longest client id, in bytes.
pub const CLIENT_ID_LEN_MAX: usize = 256;

/// A node's URL.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    /// `host:port`.
    pub authority: Arc<str>,
    host_len: usize,
    pub port: u16,
    /// The path in front of `/v1`.
    pub prefix: Arc<str>,
    pub secure: bool,
}

impl Address {
    /// Reads `http[s]://host[:port][/prefix]`. The default port is 7400, or 443 with TLS.
    pub fn parse(url: &str) -> Result<Address, Error> {
        let secure = url.starts_with("https://");
        if !secure && !url.starts_with("http://") {
            return Err(Error::settings(format!(
                "{url:?} does not start with http://"
            )));
        }
        let uri: Uri = url
            .parse()
            .map_err(|e| Error::settings(format!("{url:?}: {e}")))?;
        let host = uri.host().unwrap_or("");
        let user = uri
            .authority()
            .is_some_and(|authority| authority.as_str().contains('@'));
        if host.is_empty() || user || uri.query().is_some() {
            let why = "is not of the form http://host[:port][/prefix]";
            return Err(Error::settings(format!("{url:?} {why}")));
        }
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 7400 });
        let authority = format!("{host}:{port}");
        let prefix = uri.path().trim_end_matches('/');
        let (host_len, authority) = (host.len(), Arc::from(authority));
        Ok(Address {
            authority,
            host_len,
            port,
            prefix: Arc::from(prefix),
            secure,
        })
    }

    /// An address that no resolver knows.
    pub fn nowhere() -> Address {
        Address {
            authority: Arc::from("nowhere.invalid:1"),
            host_len: "nowhere.invalid".len(),
            port: 1,
            prefix: Arc::from(""),
            secure: false,
        }
    }

    /// A name or an address; IPv6 without brackets.
    pub fn host(&self) -> &str {
        self.authority[..self.host_len]
            .trim_start_matches('[')
            .trim_end_matches(']')
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.secure { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority, self.prefix)
    }
}

/// The first choices, and after them the fallbacks that are not among those.
pub fn with_fallbacks<'a>(
    urls: &'a [String],
    fallbacks: &'a [String],
) -> impl Iterator<Item = &'a str> {
    let first = urls.iter().map(|url| url.trim());
    let is_new = |url: &&str| !url.is_empty() && urls.iter().all(|one| one.trim() != *url);
    // Without a first choice there is no endpoint, which is an error.
    first.chain(
        fallbacks
            .iter()
            .map(|url| url.trim())
            .filter(is_new)
            .filter(|_| !urls.is_empty()),
    )
}

/// The program's version: the option, or else `service.version` in the value of `OTEL_RESOURCE_ATTRIBUTES`.
pub fn service_version(option: Option<&str>, resource_attributes: Option<&str>) -> Option<String> {
    if let Some(version) = option.filter(|version| !version.trim().is_empty()) {
        return Some(version.to_owned());
    }
    // As in OpenTelemetry's SDKs, the last entry with a key wins.
    let entries = resource_attributes?.rsplit(',');
    let mut pairs = entries.filter_map(|entry| entry.split_once('='));
    let (_, encoded) = pairs.find(|(key, _)| key.trim() == "service.version")?;
    let version = percent_decode_str(encoded.trim()).decode_utf8_lossy();
    if version.trim().is_empty() {
        return None;
    }
    Some(version.into_owned())
}

/// Checks the number of endpoints.
pub fn check_count(endpoints: usize) -> Result<(), Error> {
    match endpoints {
        0 => Err(Error::settings("no endpoint is configured")),
        n if n > ENDPOINTS_MAX => Err(Error::settings(format!(
            "too many endpoints: {n}, at most {ENDPOINTS_MAX}"
        ))),
        _ => Ok(()),
    }
}

pub fn check_client_id(client_id: &str) -> Result<(), Error> {
    if client_id.is_empty() || client_id.len() > CLIENT_ID_LEN_MAX {
        let why = format!("a client id must be 1 to {CLIENT_ID_LEN_MAX} bytes");
        return Err(Error::settings(why));
    }
    Ok(())
}

/// Checks the environment and application.
pub fn identity(environment: Option<&str>, application: Option<String>) -> Result<Identity, Error> {
    let environment = environment.ok_or_else(|| Error::settings("no environment is configured"))?;
    let environment = EnvironmentKey::try_from(environment)
        .map_err(|e| Error::settings(format!("environment {environment:?}: {e}")))?;
    if let Some(application) = &application {
        // Applications are named as flags are.
        FlagKey::try_from(application.as_str())
            .map_err(|e| Error::settings(format!("application {application:?}: {e}")))?;
    }
    Ok(Identity {
        environment,
        application,
    })
}
