//! `pennon login`, `logout` and `whoami`. The provider sends the browser back to a listener on loopback (RFC 8252).

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use axum::extract::Query;
use clap::Args;
use http::StatusCode;
use pennon_client::api::{Session, SignIn, SignInStart, ops};
use pennon_evaluator::Code;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::failure::{Exit, Failure};
use crate::output::terminal::shown;
use crate::remote::connection::CliContext;
use crate::remote::credentials;

const BROWSER_WAIT_MAX: Duration = Duration::from_secs(300);

#[derive(Args, Debug)]
#[command(
    after_help = "Later commands use the sign-in for the same --url, unless a token is given. It is stored in
$XDG_CONFIG_HOME/pennon/credentials.json, by default under ~/.config."
)]
pub struct LoginCommand {
    /// Port of the redirect URI, http://127.0.0.1:PORT/callback
    #[arg(long, default_value_t = 7411)]
    port: u16,
    /// Only print the address to open
    #[arg(long)]
    no_browser: bool,
}

impl LoginCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let listener = TcpListener::bind(("127.0.0.1", self.port))
            .await
            .map_err(|why| Failure::usage(format!("cannot listen on port {}: {why}", self.port)))?;
        let redirect_uri = format!("http://{}/callback", listener.local_addr()?);
        let start = build!(SignInStart {
            redirect_uri: redirect_uri.clone()
        });
        let started = context
            .question(ops::StartSignIn::new(&start))
            .await?
            .into_inner();
        context.terminal.note(format!(
            "Open this address to sign in:\n  {}",
            shown(&started.url)
        ));
        if !self.no_browser
            && ["https://", "http://"]
                .iter()
                .any(|scheme| started.url.starts_with(scheme))
        {
            let mut open = std::process::Command::new(if cfg!(target_os = "macos") {
                "open"
            } else {
                "xdg-open"
            });
            // Without a browser, the printed address remains.
            let _ = open
                .arg(&started.url)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
        }
        let mut query = callback(listener, started.state).await.ok_or_else(|| {
            Failure::new(
                Exit::Timeout,
                "the browser did not come back within 5 minutes",
            )
        })?;
        let refusal = query
            .remove("error_description")
            .or(query.remove("error"))
            .unwrap_or_default();
        let code = query.remove("code").ok_or_else(|| {
            Failure::new(
                Exit::Denied,
                format!("the identity provider refused: {refusal}"),
            )
        })?;
        let request = build!(SignIn {
            code,
            iss: query.remove("iss"),
            redirect_uri,
            nonce: started.nonce,
            code_verifier: started.code_verifier
        });
        let session = context
            .question(ops::FinishSignIn::new(&request))
            .await
            .map_err(refused)?;
        credentials::store(&context.urls, session.token.as_deref())?;
        let mut body = session.json();
        if let Some(fields) = body.as_object_mut() {
            fields.shift_remove("token");
        }
        if let Some(warning) = &session.warning {
            context
                .terminal
                .note(format!("warning: {}", shown(warning)));
        }
        print(context, &session, &body)
    }
}

/// The usual advice for a denied request is to sign in.
fn refused(failure: Failure) -> Failure {
    match (failure.exit(), failure.refusal().detail) {
        (Exit::Denied, why) if !why.is_empty() => {
            failure.reworded(format!("sign-in refused: {why}"))
        }
        _ => failure,
    }
}

/// Waits for the request with this state, and returns its query.
async fn callback(listener: TcpListener, state: String) -> Option<BTreeMap<String, String>> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let handler = move |Query(query): Query<BTreeMap<String, String>>| async move {
        match query.get("state") == Some(&state) && sender.try_send(query).is_ok() {
            true => (
                StatusCode::OK,
                "You can close this tab and return to the terminal.\n",
            ),
            false => (
                StatusCode::BAD_REQUEST,
                "This is not the sign-in that pennon login started.\n",
            ),
        }
    };
    let router = axum::Router::new().route("/callback", axum::routing::get(handler));
    tokio::spawn(axum::serve(listener, router).into_future());
    tokio::time::timeout(BROWSER_WAIT_MAX, receiver.recv())
        .await
        .ok()?
}

fn print(context: &CliContext, session: &Session, body: &Value) -> Result<(), Failure> {
    let Session { name, roles, .. } = session;
    let limited = session.limited_roles.iter().flatten();
    let limited = limited.flat_map(|(name, roles)| roles.iter().map(move |role| (name, role)));
    let roles = roles.iter().chain(limited);
    let roles = Vec::from_iter(roles.map(|(name, role)| format!("{role} in {name}")));
    let name = if name.is_empty() { "anyone" } else { name };
    let text = match roles.is_empty() {
        true => format!("{name}: no role in any existing environment"),
        false => format!("{name}: {}", roles.join(", ")),
    };
    context.terminal.result(body, shown(&text))
}

pub async fn whoami(context: &CliContext) -> Result<(), Failure> {
    let session = context.call(ops::GetSession::new()).await?;
    print(context, &session, &session.json())
}

pub async fn logout(context: &CliContext) -> Result<(), Failure> {
    match context.call(ops::SignOut::new()).await {
        Err(failure) if failure.is(Code::NotSignedIn) => {
            return Err(failure.reworded("you are not signed in with pennon login".into()));
        }
        Err(failure) if failure.exit() != Exit::Denied => return Err(failure),
        _ => credentials::store(&context.urls, None)?,
    }
    context.terminal.note("signed out");
    Ok(())
}
