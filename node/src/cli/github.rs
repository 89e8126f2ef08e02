//! The JWT of a job in GitHub Actions. It lasts five minutes and a command can take longer, so a thread renews it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::Request;
use http::header::AUTHORIZATION;
use pennon_cli::output::terminal::Terminal;
use pennon_client::admin::RenewedToken;
use pennon_cluster::outbound::{self, OutboundError, Sender, attempt, excerpt};
use pennon_server::workloads;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::sleep;

const URL: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
const BEARER: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";
const REQUEST_MAX: Duration = Duration::from_secs(10);
const RESPONSE_LEN_MAX: usize = 64 << 10;
const ATTEMPTS_MAX: u32 = 3;
const RENEWAL_MIN: Duration = Duration::from_secs(1);

/// GitHub's endpoint for one audience.
struct Endpoint {
    url: String,
    bearer: String,
    sender: Sender,
}

impl Endpoint {
    fn of_job(audience: &str) -> Result<Self, OutboundError> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (url, bearer) = variable(URL).zip(variable(BEARER)).ok_or(
            "this is not a job in GitHub Actions with \"permissions: id-token: write\"; \
             add that, or give a token",
        )?;
        outbound::configure(None)?;
        let separator = if url.contains('?') { '&' } else { '?' };
        let audience = utf8_percent_encode(audience, NON_ALPHANUMERIC);
        Ok(Self {
            url: format!("{url}{separator}audience={audience}"),
            bearer,
            sender: Sender::new(None)?,
        })
    }

    async fn ask(&self) -> Result<String, OutboundError> {
        let request = Request::get(&self.url)
            .header(AUTHORIZATION, format!("Bearer {}", self.bearer))
            .body(Default::default())?;
        let response = self.sender.send(request, RESPONSE_LEN_MAX).await?;
        let status = response.status();
        if !status.is_success() {
            return Err(format!("GitHub returned {status}: {}", excerpt(response.body())).into());
        }
        // The body is not quoted, because it may hold a JWT.
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok(body["value"]
            .as_str()
            .ok_or("GitHub returned no JWT")?
            .into())
    }

    async fn fetch(&self) -> Result<String, String> {
        for failures in 1..ATTEMPTS_MAX {
            match attempt(REQUEST_MAX, self.ask()).await {
                Ok(jwt) => return Ok(jwt),
                Err(_) => sleep(Duration::from_millis(500) * failures).await,
            }
        }
        attempt(REQUEST_MAX, self.ask()).await
    }

    /// Renews after a third of the lifetime, which leaves time for a second try.
    async fn keep_renewing(&self, current: &Mutex<String>, terminal: Terminal) {
        let lock = || current.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let lifetime = workloads::lifetime(&lock()).unwrap_or(Duration::from_secs(300));
            sleep((lifetime / 3).max(RENEWAL_MIN)).await;
            match self.fetch().await {
                Ok(jwt) => *lock() = jwt,
                Err(why) => terminal.note(format!("warning: cannot renew the job's JWT: {why}")),
            }
        }
    }
}

/// Fetches the first JWT, and keeps it current for the rest of the process.
pub(super) fn job_token(audience: &str, terminal: Terminal) -> Result<RenewedToken, String> {
    let start = || -> Result<RenewedToken, OutboundError> {
        let endpoint = Endpoint::of_job(audience)?;
        // The command's own thread stands still while it asks a question or reads files.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let current = Arc::new(Mutex::new(runtime.block_on(endpoint.fetch())?));
        let renewed = current.clone();
        std::thread::Builder::new()
            .spawn(move || runtime.block_on(endpoint.keep_renewing(&renewed, terminal)))?;
        Ok(RenewedToken::new(move || {
            Some(
                current
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .clone(),
            )
        }))
    };
    start().map_err(|why| format!("cannot get a JWT for --audience: {why}"))
}
