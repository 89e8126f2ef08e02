//! Protects a node without authentication from DNS rebinding.
//!
//! A web page can point its own domain at 127.0.0.1, but its requests still carry that domain in `Host`.

use std::net::{IpAddr, SocketAddr};

use super::problem::Problem;

/// The host names that a node answers to, besides `localhost` and IP addresses.
pub(crate) struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    /// `None` when any name goes: the node listens beyond loopback and no names were configured.
    pub(crate) fn new(listen: &str, advertise: &str, configured: &[String]) -> Option<Self> {
        let is_loopback = listen
            .parse()
            .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
        let names = configured.iter().map(String::as_str).chain([advertise]);
        (is_loopback || !configured.is_empty()).then(|| Self(names.map(name_of).collect()))
    }

    pub(crate) fn check(&self, host: Option<&str>) -> Result<(), Problem> {
        // Browsers always send the header.
        let name = name_of(host.unwrap_or("localhost"));
        let is_local = name.rsplit('.').next() == Some("localhost");
        match is_local || name.parse::<IpAddr>().is_ok() || self.0.contains(&name) {
            true => Ok(()),
            false => Err(Problem::forbidden(format!(
                "host {name:?} is not allowed while authentication is off; add it with --allowed-host, or create a token"
            ))),
        }
    }
}

/// The name in `HOST[:PORT]`, normalized.
fn name_of(host: &str) -> String {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or_default()
        .trim_end_matches('.')
        .to_ascii_lowercase()
}
