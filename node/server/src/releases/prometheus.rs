//! The Prometheus server of query guards. Its address and credentials are local to a node; rollouts name only a query.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri};
use pennon_cluster::outbound::{self, OutboundError, Sender, attempt, toml_error};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

const WAIT_MAX: Duration = Duration::from_secs(5);
/// About 100,000 series.
const RESPONSE_LEN_MAX: usize = 32 << 20;

/// The contents of `--prometheus-file`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Config {
    url: String,
    user: Option<String>,
    password_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

pub struct Prometheus {
    config: Config,
    url: Uri,
    sender: Sender,
}

impl Prometheus {
    /// A server without credentials.
    pub fn new(url: &str) -> Result<Self, OutboundError> {
        Self::open(Config {
            url: url.into(),
            ..Config::default()
        })
    }

    /// Reads a file. The files that it names are relative to it.
    pub fn read(path: &Path) -> Result<Self, OutboundError> {
        let text = pennon_client::read_text(path)?;
        let mut config: Config =
            toml::from_str(&text).map_err(|why| toml_error(&text, &why, why.message()))?;
        let named = [
            &mut config.password_file,
            &mut config.token_file,
            &mut config.ca_file,
        ];
        for file in named.into_iter().flatten() {
            *file = path.with_file_name(&*file);
        }
        Self::open(config)
    }

    fn open(config: Config) -> Result<Self, OutboundError> {
        let url = format!("{}/api/v1/query", config.url.trim_end_matches('/'));
        let url = url.parse::<Uri>().ok().filter(|url| {
            matches!(url.scheme_str(), Some("http" | "https"))
                && !config.url.contains(['@', '?', '#'])
        });
        let url = url.ok_or(
            "the URL must look like http://prometheus:9090; \
             credentials belong in --prometheus-file",
        )?;
        if config.ca_file.is_some() && url.scheme_str() == Some("http") {
            return Err("ca-file needs an https url".into());
        }
        let server = Self {
            url,
            sender: Sender::new(config.ca_file.as_ref())?,
            config,
        };
        server.headers()?;
        Ok(server)
    }

    /// Secrets are read for each request, so they can be rotated without a restart.
    fn headers(&self) -> Result<HeaderMap, OutboundError> {
        let Config {
            user,
            password_file,
            token_file,
            ..
        } = &self.config;
        let mut headers = HeaderMap::new();
        for (name, value) in &self.config.headers {
            let invalid = || format!("invalid header {name:?}");
            let mut value = HeaderValue::try_from(value).map_err(|_| invalid())?;
            value.set_sensitive(true);
            headers.insert(HeaderName::try_from(name).map_err(|_| invalid())?, value);
        }
        let credentials = match (user, password_file, token_file) {
            (None, None, None) => return Ok(headers),
            (None, None, Some(_)) => format!("Bearer {}", outbound::password(token_file.as_ref())?),
            (Some(user), Some(_), None) => {
                let pair = format!("{user}:{}", outbound::password(password_file.as_ref())?);
                format!("Basic {}", BASE64_STANDARD.encode(pair))
            }
            _ => return Err("give either user and password-file, or token-file".into()),
        };
        let mut credentials = HeaderValue::try_from(credentials)
            .map_err(|_| "token-file must have one line of ASCII")?;
        credentials.set_sensitive(true);
        headers.insert(AUTHORIZATION, credentials);
        Ok(headers)
    }

    /// Sends an instant query. An error says why there is no response.
    pub(super) async fn query(&self, query: &str) -> Result<Response<Bytes>, String> {
        let send = async {
            let body = format!("query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
            let mut request = Request::post(&self.url)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(Bytes::from(body))?;
            request.headers_mut().extend(self.headers()?);
            let secrets = outbound::credentials(request.headers());
            let response = self.sender.send(request, RESPONSE_LEN_MAX).await?;
            // A gateway can send its error page with 200.
            Ok(
                match str::from_utf8(response.body())
                    .is_ok_and(|text| text.contains("\"resultType\""))
                {
                    true => response,
                    false => response.map(|body| outbound::without(body, &secrets)),
                },
            )
        };
        attempt(WAIT_MAX, send).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<HeaderMap, String> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("secret"), "\u{feff}s3cret\r\n").unwrap();
        std::fs::write(folder.path().join("p.toml"), text).unwrap();
        let server = Prometheus::read(&folder.path().join("p.toml"));
        server
            .and_then(|server| server.headers())
            .map_err(|why| why.to_string())
    }

    #[test]
    fn credentials_and_headers_come_from_the_file() {
        let bearer =
            read("url='http://p'\ntoken-file='secret'\n[headers]\nX-Scope-OrgID='shop'").unwrap();
        assert_eq!(bearer[AUTHORIZATION], "Bearer s3cret");
        assert_eq!(bearer["x-scope-orgid"], "shop");
        let basic = read("url='http://p'\nuser='u'\npassword-file='secret'").unwrap();
        assert_eq!(basic[AUTHORIZATION], "Basic dTpzM2NyZXQ=");
    }

    #[tokio::test]
    async fn an_error_page_does_not_repeat_a_header() {
        for status in [http::StatusCode::FORBIDDEN, http::StatusCode::OK] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let page = move || async move { (status, "bad keys: first-key, second-key") };
            let server = axum::serve(listener, axum::Router::new().fallback(page));
            let server = tokio::spawn(server.into_future());
            let headers = [
                ("X-Key", "first-key"),
                ("Authorization", "ApiKey second-key"),
            ];
            let headers = BTreeMap::from(headers.map(|(name, value)| (name.into(), value.into())));
            let prometheus = Prometheus::open(Config {
                url,
                headers,
                ..Config::default()
            });
            let response = prometheus.unwrap().query("up").await.unwrap();
            assert_eq!(response.body(), "bad keys: [redacted], [redacted]");
            server.abort();
        }
    }

    #[test]
    fn a_wrong_file_is_refused_without_quoting_a_secret() {
        for (text, expected) in [
            ("url='http://u:hunter2@p'", "must look like"),
            ("url='http://p'\npassword='hunter2'", "line 2"),
            ("url='http://p'\nuser='u'", "either"),
            ("url='http://p'\ntoken-file='missing'", "cannot read"),
            ("url='http://p'\nca-file='secret'", "https"),
            ("url='http://p'\nheaders='X-Key: hunter2'", "line 2"),
            (
                "url='http://p'\n[headers]\nA=\"hunter2\\n\"",
                "invalid header",
            ),
        ] {
            let why = read(text).unwrap_err();
            assert!(
                why.contains(expected) && !why.contains("hunter2"),
                "{text}: {why}"
            );
        }
    }
}
