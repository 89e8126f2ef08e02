//! Chooses the forward proxy of a request, from the environment.
//!
//! `PENNON_PROXY` is meant for Pennon and applies to every destination. The standard variables are often set for a whole
//! machine or namespace, so they leave out what is evidently on the local network.

use std::fmt;
use std::net::IpAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;
use reqwest::Url;

const OWN_VARIABLE: &str = "PENNON_PROXY";
const LOCAL_SUFFIXES: [&str; 3] = [".svc", ".local", ".internal"];

/// The value is not repeated, because it can contain a password.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid {0}: expected http://[user:password@]host[:port], with a percent-encoded password"
)]
pub(crate) struct InvalidProxy(&'static str);

pub(super) struct Proxy {
    variable: &'static str,
    /// With the user and the password, if there are any.
    pub(super) url: Url,
}

impl Proxy {
    fn parse(variable: &'static str, value: &str) -> Option<Self> {
        let url = match value.contains("://") {
            true => value.to_owned(),
            false => format!("http://{value}"),
        };
        let url = Url::parse(&url).ok()?;
        // With a bare / ? or # in the password, its first part would pass for the port and be shown.
        let is_whole = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        if url.scheme() != "http" || !is_whole {
            return None;
        }
        Some(Self { variable, url })
    }

    /// The user and the password as `Proxy-Authorization` carries them.
    pub(super) fn credential(&self) -> Option<String> {
        let user = self.url.username();
        let password = self.url.password().unwrap_or_default();
        if user.is_empty() && password.is_empty() {
            return None;
        }
        let pair = format!("{user}:{password}");
        let decoded = percent_decode_str(&pair).decode_utf8_lossy();
        Some(BASE64_STANDARD.encode(decoded.as_bytes()))
    }

    fn address(&self) -> String {
        let host = self.url.host_str().unwrap_or_default();
        format!("{host}:{}", port(&self.url))
    }

    fn serves(&self, destination: &str) -> bool {
        if self.variable != OWN_VARIABLE {
            return !is_local(destination);
        }
        // Elsewhere the address means the proxy's own machine, which no allow-list has named.
        !is_loopback(destination) || is_loopback(&host(&self.url))
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.address(), self.variable)
    }
}

#[derive(Default)]
pub(super) struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    no_proxy: String,
    /// Standard variables that cannot be used. They may be meant for other programs, so the node starts.
    ignored: Vec<&'static str>,
}

impl Proxies {
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, InvalidProxy> {
        let first = |names: &[&'static str]| {
            names.iter().find_map(|name| {
                let value = variable(name)?.trim().to_owned();
                (!value.is_empty()).then_some((*name, value))
            })
        };
        let mut ignored = Vec::new();
        let mut choose = |upper, lower| {
            let names = [OWN_VARIABLE, upper, lower, "ALL_PROXY", "all_proxy"];
            let Some((name, value)) = first(&names) else {
                return Ok(None);
            };
            match Proxy::parse(name, &value) {
                None if name == OWN_VARIABLE => return Err(InvalidProxy(name)),
                None => ignored.push(name),
                proxy => return Ok(proxy),
            }
            Ok(None)
        };
        let http = choose("HTTP_PROXY", "http_proxy")?;
        let https = choose("HTTPS_PROXY", "https_proxy")?;
        ignored.dedup();
        Ok(Self {
            http,
            https,
            no_proxy: first(&["NO_PROXY", "no_proxy"]).unwrap_or_default().1,
            ignored,
        })
    }

    pub(super) fn log(&self) {
        for name in &self.ignored {
            tracing::warn!("{}; outbound requests ignore it", InvalidProxy(name));
        }
        for entry in self.exemptions().filter(|one| one.ends_with(".*")) {
            tracing::warn!(
                entry,
                "NO_PROXY has no such patterns; use a network like 10.0.0.0/8"
            );
        }
        for (scheme, proxy) in [("http", &self.http), ("https", &self.https)] {
            if let Some(proxy) = proxy {
                let no_proxy = &self.no_proxy;
                tracing::info!(no_proxy, "outbound {scheme} uses the proxy {proxy}");
            }
        }
    }

    fn exemptions(&self) -> impl Iterator<Item = &str> {
        self.no_proxy.split([',', ';', ' '])
    }

    pub(super) fn choose(&self, url: &Url) -> Option<&Proxy> {
        let proxy = match url.scheme() {
            "https" => self.https.as_ref()?,
            "http" => self.http.as_ref()?,
            _ => return None,
        };
        (proxy.serves(&host(url)) && !self.is_exempt(url)).then_some(proxy)
    }

    /// The library matches domains, addresses and networks. This adds ports, `*.domain`, and `*` for addresses.
    fn is_exempt(&self, url: &Url) -> bool {
        let port = format!(":{}", port(url));
        let entries = self.exemptions().map(|entry| match entry {
            "*" => "*,0.0.0.0/0,::/0",
            _ if entry.parse::<IpAddr>().is_ok() => entry,
            _ => (entry.strip_suffix(&port).unwrap_or(entry)).trim_matches(['*', '[', ']']),
        });
        let matcher = Matcher::builder()
            .all("http://proxy.invalid")
            .no(Vec::from_iter(entries).join(","));
        let origin = url.origin().ascii_serialization().parse::<Uri>();
        origin.is_ok_and(|origin| matcher.build().intercept(&origin).is_none())
    }
}

/// In lowercase, without brackets or a final dot.
fn host(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    host.trim_matches(['[', ']', '.']).to_ascii_lowercase()
}

fn port(url: &Url) -> u16 {
    url.port_or_known_default().unwrap_or(80)
}

fn is_loopback(host: &str) -> bool {
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

fn is_local(host: &str) -> bool {
    is_loopback(host)
        || match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(IpAddr::V4(ip)) => {
                let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
                ip.is_private() || ip.is_link_local() || is_shared
            }
            Ok(IpAddr::V6(ip)) => ip.is_unique_local() || ip.is_unicast_link_local(),
            Err(_) => !host.contains('.') || LOCAL_SUFFIXES.iter().any(|end| host.ends_with(end)),
        }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Reads `NAME=value` pairs, separated by semicolons.
    pub(in crate::outbound) fn read(environment: &str) -> Result<Proxies, InvalidProxy> {
        Proxies::read(|name| {
            let mut pairs = environment.split(';').filter_map(|one| one.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1.into())
        })
    }

    fn chosen(environment: &str, url: &str) -> Option<String> {
        let proxies = read(environment).unwrap();
        let proxy = proxies.choose(&url.parse().unwrap());
        proxy.map(Proxy::address)
    }

    #[test]
    fn the_most_specific_variable_wins() {
        for (environment, expected) in [
            ("", None),
            ("HTTP_PROXY=a:1", None),
            ("HTTPS_PROXY=;all_proxy=a:1", Some("a:1")),
            ("ALL_PROXY=a:1;https_proxy=http://u:p@b/", Some("b:80")),
            ("https_proxy=b:1;HTTPS_PROXY=c:1", Some("c:1")),
            ("HTTPS_PROXY=c:1;PENNON_PROXY=[::1]:2", Some("[::1]:2")),
        ] {
            let found = chosen(environment, "https://a.example");
            assert_eq!(found.as_deref(), expected, "{environment}");
        }
        assert_eq!(chosen("HTTPS_PROXY=a:1", "http://a.example"), None);
        assert!(chosen("http_proxy=a:1", "http://a.example").is_some());
    }

    #[test]
    fn only_pennons_own_variable_applies_to_the_local_network() {
        for host in [
            "clickhouse",
            "prometheus.monitoring.svc",
            "a.b.svc.Cluster.Local.",
            "db.internal",
            "10.1.2.3",
            "100.64.0.1",
            "[fd00::1]",
        ] {
            let url = format!("http://{host}:8123");
            assert_eq!(chosen("HTTP_PROXY=p:1", &url), None, "{host}");
            assert!(chosen("PENNON_PROXY=p:1", &url).is_some(), "{host}");
        }
    }

    #[test]
    fn loopback_never_goes_to_another_machine() {
        for host in ["localhost", "127.0.0.2", "[::1]", "[::ffff:127.0.0.1]"] {
            let url = format!("http://{host}:9090");
            assert_eq!(chosen("HTTP_PROXY=127.0.0.1:1", &url), None, "{host}");
            assert_eq!(chosen("PENNON_PROXY=p:1", &url), None, "{host}");
            assert!(chosen("PENNON_PROXY=127.0.0.1:1", &url).is_some(), "{host}");
        }
    }

    #[test]
    fn no_proxy_has_domains_networks_and_ports() {
        for (list, host, is_direct) in [
            ("corp.example", "a.CORP.example", true),
            ("x, .corp.example", "corp.example", true),
            ("*.corp.example", "a.corp.example", true),
            ("corp.example", "notcorp.example", false),
            ("corp.example:443", "corp.example", true),
            ("corp.example:8443", "corp.example", false),
            ("192.0.2.0/24", "192.0.2.7", true),
            ("192.0.2.0/24", "198.51.100.7", false),
            ("2001:db8::1", "[2001:db8::1]", true),
            ("[2001:db8::1]:443", "[2001:db8::1]", true),
            ("*", "192.0.2.7", true),
            ("*", "a.example", true),
        ] {
            let environment = format!("PENNON_PROXY=p:1;no_proxy={list}");
            let found = chosen(&environment, &format!("https://{host}/"));
            assert_eq!(found.is_none(), is_direct, "{list} {host}");
        }
    }

    #[test]
    fn an_unusable_value_is_reported_without_its_password() {
        for value in [
            "socks5://u:hunter2@p",
            "https://u:hunter2@p",
            "http://u:12/hunter2@p",
            "http://u:12#hunter2@p",
            "http://u:hunter2",
        ] {
            let why = read(&format!("PENNON_PROXY={value}")).err().unwrap();
            assert!(!why.to_string().contains("hunter2"));
            let proxies = read(&format!("ALL_PROXY={value}")).unwrap();
            assert!(proxies.http.is_none() && proxies.https.is_none());
            assert_eq!(proxies.ignored, ["ALL_PROXY"]);
        }
    }
}
