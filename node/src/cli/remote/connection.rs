//! How a command reaches the cluster: where its nodes are, the token, how long it may take.
//!
//! What must hold: flags win over the environment, the environment over defaults; a token is never
//! shown.
//!
//! Left out: what is asked. A command gets an [`Asking`] and knows nothing of addresses.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use http::{HeaderMap, Method};
use pennon_client::TcpConnector;
use pennon_client::admin::{Admin, Answer};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::terminal::{Format, Terminal, age};

/// The URL of a node that was started without a word about it.
pub(crate) const URL_DEFAULT: &str = "http://127.0.0.1:7400";

/// An age that nobody writes down any more.
const AGE_MAX: Duration = Duration::from_secs(24 * 3_600);

const TOKEN: &str = "PENNON_TOKEN";
const TOKEN_FILE: &str = "PENNON_TOKEN_FILE";
const CA_FILE: &str = "PENNON_CA_FILE";

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct ConnectionArgs {
    /// Comma-separated node URLs, tried in order
    #[arg(long, global = true, env = "PENNON_URL", value_name = "URLS", value_delimiter = ',',
        default_value = URL_DEFAULT)]
    url: Vec<String>,

    /// Access token; visible in the process list, so prefer --token-file [env: PENNON_TOKEN]
    #[arg(
        long,
        global = true,
        value_name = "TOKEN",
        conflicts_with = "token_file"
    )]
    token: Option<String>,

    /// Read the access token from this file [env: PENNON_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// CA certificates (PEM) to trust instead of the system trust store [env: PENNON_CA_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,

    /// Allow stale reads, which work without a quorum
    #[arg(long, global = true)]
    stale: bool,

    /// Request timeout including retries, for example 500ms, 10s or 2m
    #[arg(long, global = true, env = "PENNON_TIMEOUT", value_name = "TIME", default_value = "15s",
        value_parser = parse_duration)]
    timeout: Duration,

    /// Output format: table, json or yaml
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value_t,
        hide_possible_values = true
    )]
    output: Format,

    /// What was made of all this.
    #[arg(skip)]
    made: OnceLock<Asking>,
}

/// What every command that talks to a cluster needs.
#[derive(Clone, Debug)]
pub(crate) struct Asking {
    /// Reads and writes.
    pub(crate) admin: Admin,
    /// Prints.
    pub(crate) terminal: Terminal,
    /// Where the nodes are.
    pub(crate) urls: Vec<String>,
    /// The token, if one was given.
    pub(crate) token: Option<String>,
    /// Whom to trust, as PEM, in the place of those that the system trusts.
    pub(crate) authority: Option<Vec<u8>>,
    /// Longest time for a request.
    pub(crate) timeout: Duration,
}

/// Decodes a response into its API type. `-o json` prints the body instead, to keep unknown fields.
pub(crate) fn decode<T: DeserializeOwned>(body: &Value) -> Result<T, Failure> {
    T::deserialize(body)
        .map_err(|why| Failure::new(Exit::Failure, format!("unexpected response: {why}")))
}

impl Asking {
    /// Sends a request, and waits out a rate limit for up to the timeout. A 429 means that it is safe to send again.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Option<&Value>,
    ) -> Result<Answer, pennon_client::Error> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match self
                .admin
                .request(method.clone(), path, headers.clone(), body)
                .await
            {
                Err(why)
                    if why.status() == Some(429)
                        && !why.outcome_unknown()
                        && Instant::now() < deadline =>
                {
                    tokio::time::sleep(Duration::from_millis(200)).await
                }
                answer => return answer,
            }
        }
    }

    /// Sends a GET request and decodes the response.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        decode(&self.read(path).await?)
    }

    /// Reads what is at a path, as the node says it: for what is printed as it came.
    ///
    /// # Errors
    /// Every answer of 400 and above, and no answer at all.
    pub(crate) async fn read(&self, path: &str) -> Result<Value, Failure> {
        let answer = self.request(Method::GET, path, HeaderMap::new(), None);
        Ok(answer.await?.into_body())
    }

    /// Sends a POST that only asks: whatever becomes of it, nothing was changed.
    ///
    /// # Errors
    /// Every answer of 400 and above, and no answer at all; never an unknown outcome.
    pub(crate) async fn question(&self, path: &str, body: &Value) -> Result<Answer, Failure> {
        let began = Instant::now();
        // Trying out a flag is neither an exposure nor a use. Nodes before 0.3.0 know only the first header.
        let mut headers = HeaderMap::new();
        headers.insert("pennon-record", http::HeaderValue::from_static("false"));
        headers.insert("pennon-trial", http::HeaderValue::from_static("true"));
        let sent = self.request(Method::POST, path, headers, Some(body));
        sent.await
            .map_err(|error| Failure::of_question(error, began.elapsed() >= self.timeout))
    }
}

impl ConnectionArgs {
    /// Returns where to print.
    pub(crate) fn terminal(&self) -> Terminal {
        Terminal::new(self.output)
    }

    /// Says how old what was read may be, if it may be of any age.
    pub(crate) fn tell_staleness(&self) {
        let made = self.made.get().filter(|_| self.stale);
        let Some(staleness) = made.and_then(|asking| asking.admin.staleness()) else {
            return;
        };
        let said = match u64::try_from(staleness.as_millis()) {
            Ok(ms) if staleness < AGE_MAX => {
                format!("this result may lag behind the cluster by {}", age(ms))
            }
            _ => "this result may be stale; the node's lag is unknown".to_owned(),
        };
        self.terminal().note(said);
    }

    /// Makes the client, or returns the one that was made. Nothing is sent yet.
    pub(crate) fn asking(&self) -> Result<Asking, Failure> {
        match self.made.get() {
            Some(made) => Ok(made.clone()),
            None => self
                .make()
                .map(|made| self.made.get_or_init(|| made).clone()),
        }
    }

    fn make(&self) -> Result<Asking, Failure> {
        let authority = self.authority()?;
        let scheme = if authority.is_some() { "https" } else { "http" };
        let urls = self.url.iter().map(|url| with_scheme(scheme, url));
        let urls: Vec<String> = urls.collect();
        let token = self.token()?.or_else(|| super::credentials::find(&urls));
        let admin = Admin::new(&urls, token.as_deref(), Arc::new(TcpConnector))?;
        let mut admin = admin.with_timeout(self.timeout);
        if let Some(authority) = &authority {
            admin = admin.with_root_certificate(authority)?;
        }
        if self.stale {
            admin = admin.with_stale_reads();
        }
        Ok(Asking {
            admin,
            terminal: self.terminal(),
            urls,
            token,
            authority,
            timeout: self.timeout,
        })
    }

    fn authority(&self) -> Result<Option<Vec<u8>>, Failure> {
        let file = self.ca_file.clone();
        let Some(file) = file.or_else(|| of_environment(CA_FILE).map(PathBuf::from)) else {
            return Ok(None);
        };
        let text = std::fs::read(&file);
        text.map(Some).map_err(|why| {
            let file = file.display();
            Failure::usage(format!("cannot read CA file {file}: {why}"))
        })
    }

    fn token(&self) -> Result<Option<String>, Failure> {
        if let Some(token) = &self.token {
            return Ok(Some(token.clone()));
        }
        if let Some(file) = &self.token_file {
            return read_token(file).map(Some);
        }
        if let Some(token) = of_environment(TOKEN) {
            let token = token.into_string();
            return token
                .map(Some)
                .map_err(|_| Failure::usage(format!("{TOKEN} is not valid UTF-8")));
        }
        of_environment(TOKEN_FILE)
            .map(|file| read_token(Path::new(&file)))
            .transpose()
    }
}

/// A variable that is set to something.
fn of_environment(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

fn read_token(file: &Path) -> Result<String, Failure> {
    let text = pennon_client::read_text(file).map_err(|why| {
        Failure::usage(format!(
            "the token file {} cannot be read: {why}",
            file.display()
        ))
    })?;
    // The first of two, in a file of a node where one takes the place of the other.
    match text.trim().lines().next().unwrap_or_default().trim() {
        "" => Err(Failure::usage(format!(
            "the token file {} is empty",
            file.display()
        ))),
        token => Ok(token.to_owned()),
    }
}

/// Takes `host:port` for the URL that is meant. Who says whom to trust means an encrypted one, and shows no token
/// to anybody else. (I12)
fn with_scheme(scheme: &str, url: &str) -> String {
    let url = url.trim();
    match url.contains("://") || url.is_empty() {
        true => url.to_owned(),
        false => format!("{scheme}://{url}"),
    }
}

/// Reads a duration that is greater than zero.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    match crate::duration::parse(text)? {
        Duration::ZERO => Err("the duration must be greater than zero".into()),
        duration => Ok(duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_as_people_do() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("1d"), Ok(Duration::from_hours(24)));
        for wrong in ["5", "", "0s", "-3s", "soon"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_bare_address_is_a_url() {
        assert_eq!(with_scheme("http", " n1:7400"), "http://n1:7400");
        assert_eq!(with_scheme("https", "n1"), "https://n1");
        assert_eq!(with_scheme("http", "https://n1"), "https://n1");
    }
}
