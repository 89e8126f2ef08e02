//! Sign-in through an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! A node keeps nothing between the two requests, so they may go to different nodes. The console or the CLI holds the
//! state, the nonce and the verifier, and checks the state. The result is an ordinary token that expires.

mod claims;
mod config;
mod roles;
#[cfg(test)]
mod tests;
mod tokens;

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::AUTHORIZATION;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient, CoreProviderMetadata};
use openidconnect::{
    AsyncHttpClient, CsrfToken, DiscoveryError, HttpRequest, HttpResponse, Nonce,
    PkceCodeChallenge, RedirectUrl,
};
use pennon_client::api;
use pennon_cluster::net::BoxFuture;
use pennon_cluster::outbound::{self, OutboundError, Sender, attempt, excerpt, explained};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use self::claims::Claims;
use self::config::Config;
pub(crate) use self::config::is_secure;
use self::roles::Roles;
pub(crate) use self::roles::write_roles;
use self::tokens::TokenClient;

const REQUEST_MAX: Duration = Duration::from_secs(4);
const RESPONSE_LEN_MAX: usize = 1 << 20;
/// How long the provider's endpoints and keys, or the failure to get them, are reused.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_MAX: usize = 32;
const SECRET_FIELDS: [&str; 3] = ["client_secret", "code", "code_verifier"];
/// Anyone can make a sign-in fail, so only this many failures a minute are logged.
const FAILURES_LOGGED_MAX: u32 = 60;

pub struct Provider {
    config: Config,
    pub(crate) session: Duration,
    sender: Sender,
    metadata: Mutex<Option<(Instant, Result<CoreProviderMetadata, String>)>>,
    turns: Semaphore,
    /// The start of the current minute, and its failures.
    failures: Mutex<(Instant, u32)>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SignInError {
    /// The provider cannot be reached, or is misconfigured.
    #[error("the identity provider is unavailable: {0}")]
    Unavailable(String),
    /// The code or the ID token is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The provider knows the person, but the file gives them no role.
    #[error("no group of {name} has a role here; ask an admin ({received})")]
    NoRole {
        id: String,
        name: String,
        received: String,
    },
}

/// Who signed in.
#[derive(Debug)]
pub(crate) struct Person {
    pub(crate) id: String,
    pub(crate) name: String,
    /// Never empty.
    pub(crate) roles: Roles,
    /// Why they may have fewer roles than the file means them to.
    pub(crate) warning: Option<String>,
}

impl<'c> AsyncHttpClient<'c> for Provider {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            // An error page could repeat these from the form.
            let form = String::from_utf8_lossy(request.body());
            let fields = form.split('&').filter_map(|field| field.split_once('='));
            let fields = fields.filter(|(name, _)| SECRET_FIELDS.contains(name));
            let mut secrets = Vec::from_iter(fields.map(|(_, value)| value.to_owned()));
            secrets.extend(outbound::password(self.config.client_secret_file.as_ref()).ok());
            let is_discovery = request.uri().path().ends_with("/openid-configuration");
            let response = attempt(
                REQUEST_MAX,
                self.sender.send(request.map(Bytes::from), RESPONSE_LEN_MAX),
            )
            .await
            .map_err(io::Error::other)?;
            let mut response = outbound::redacted(response, &secrets).map(Vec::from);
            if is_discovery
                && response.status().is_success()
                && let Some(used) = tokens::used_metadata(response.body())
            {
                *response.body_mut() = used;
            }
            Ok(response)
        })
    }
}

impl Provider {
    /// Reads `--oidc-file`. The provider is not contacted, so a node starts while it is down.
    pub fn read(path: &Path) -> Result<Self, OutboundError> {
        let config = Config::parse(&pennon_client::read_text(path)?)?;
        outbound::password(config.client_secret_file.as_ref())?;
        Ok(Self {
            session: config.session()?,
            sender: Sender::new(config.ca_file.as_ref())?,
            metadata: Mutex::default(),
            turns: Semaphore::new(CONCURRENT_MAX),
            failures: Mutex::new((Instant::now(), 0)),
            config,
        })
    }

    /// Logs what in the file has less effect than it seems to.
    pub fn log_warnings(&self) {
        let claim = &self.config.groups_claim;
        if roles::needs_verification(&self.config) {
            tracing::warn!(
                "--oidc-file: users can often edit the claim {claim:?}, so only verified values \
                 give a role; if yours cannot, set trust-groups-claim = true"
            );
        }
    }

    async fn log(&self, why: &SignInError) {
        if let SignInError::NoRole { id, .. } = why {
            return tracing::warn!(subject = id, "sign-in refused: {why}");
        }
        let (since, count) = &mut *self.failures.lock().await;
        if since.elapsed() >= Duration::from_secs(60) {
            (*since, *count) = (Instant::now(), 0);
        }
        *count = count.saturating_add(1);
        if *count <= FAILURES_LOGGED_MAX {
            tracing::warn!("sign-in failed: {why}");
        }
        if *count == FAILURES_LOGGED_MAX {
            tracing::warn!("further failed sign-ins are not logged for up to a minute");
        }
    }

    async fn discover(&self) -> Result<CoreProviderMetadata, String> {
        let found = CoreProviderMetadata::discover_async(self.config.issuer.clone(), self).await;
        found.map_err(|why| match why {
            DiscoveryError::Response(_, body, text) => format!("{text}: {}", excerpt(&body)),
            why => one_line(&why),
        })
    }

    async fn prepare(
        &self,
        redirect: &str,
    ) -> Result<(RedirectUrl, CoreProviderMetadata), SignInError> {
        let redirect = RedirectUrl::new(redirect.into())
            .map_err(|why| SignInError::Invalid(format!("redirect_uri: {why}")))?;
        let mut known = self.metadata.lock().await;
        let (since, metadata) = match known
            .take()
            .filter(|(since, _)| since.elapsed() < METADATA_AGE_MAX)
        {
            Some(recent) => recent,
            None => {
                let found = self.discover().await;
                (Instant::now(), found)
            }
        };
        *known = Some((since, metadata.clone()));
        Ok((redirect, metadata.map_err(SignInError::Unavailable)?))
    }

    pub(crate) async fn start(&self, redirect: &str) -> Result<api::SignInStarted, SignInError> {
        let (redirect, metadata) = match self.prepare(redirect).await {
            Ok(found) => found,
            Err(why) => {
                self.log(&why).await;
                return Err(why);
            }
        };
        let scopes = self.config.scopes(&metadata);
        let client =
            CoreClient::from_provider_metadata(metadata, self.config.client_id.clone(), None)
                .set_redirect_uri(redirect);
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let (url, state, nonce) = client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                CsrfToken::new_random,
                Nonce::new_random,
            )
            .add_scopes(scopes)
            .set_pkce_challenge(challenge)
            .url();
        Ok(build!(api::SignInStarted {
            url: url.into(),
            state: state.secret().clone(),
            nonce: nonce.secret().clone(),
            code_verifier: verifier.secret().clone()
        }))
    }

    /// Exchanges the code for a person with roles. A refusal is logged.
    pub(crate) async fn finish(&self, request: api::SignIn) -> Result<Person, SignInError> {
        let outcome = self.identify(request).await;
        if let Err(why) = &outcome {
            self.log(why).await;
        }
        outcome
    }

    async fn identify(&self, request: api::SignIn) -> Result<Person, SignInError> {
        use SignInError::{Invalid, Unavailable};
        let _turn = self
            .turns
            .try_acquire()
            .map_err(|_| Unavailable("too many sign-ins at once".into()))?;
        let (_, metadata) = self.prepare(&request.redirect_uri).await?;
        if request
            .iss
            .as_ref()
            .is_some_and(|issuer| *issuer != **metadata.issuer())
        {
            return Err(Invalid("the response is from another issuer".into()));
        }
        let client = TokenClient {
            config: &self.config,
            metadata: &metadata,
            secret: outbound::password(self.config.client_secret_file.as_ref())
                .map_err(|why| Unavailable(why.to_string()))?,
        };
        let exchange = client
            .exchange(&request)
            .map_err(|why| Unavailable(one_line(&*why)))?;
        let tokens = self.tokens(exchange).await?;
        let token = tokens["id_token"]
            .as_str()
            .ok_or_else(|| Invalid("the provider returned no ID token".into()))?;
        let (id, claims) = client
            .id_token(token, &Nonce::new(request.nonce))
            .map_err(|why| Invalid(format!("invalid ID token: {}", one_line(&*why))))?;
        let mut claims = Claims::new(claims);
        if self.needs_user_info(&claims)
            && let Some(url) = metadata.userinfo_endpoint()
        {
            let asking = self.user_info(
                &client,
                url,
                tokens["access_token"].as_str().unwrap_or_default(),
            );
            match attempt(REQUEST_MAX, asking).await {
                Ok(more) if more["sub"] == id => claims.add_user_info(more),
                Ok(_) => return Err(Invalid("the user info is of another person".into())),
                // Entra ID has no groups there either, and the overage is the better explanation.
                Err(_) if claims.has_overage(&self.config.groups_claim) => {}
                Err(why) => return Err(Unavailable(why)),
            }
        }
        let name = claims.display_name().unwrap_or(&id);
        let name = name.chars().filter(|c| !c.is_control()).take(63).collect();
        let roles = roles::of(&self.config, &claims);
        if roles.is_empty() {
            let received = roles::explain(&self.config, &claims);
            return Err(SignInError::NoRole { id, name, received });
        }
        let warning = roles::overage(&self.config, &claims)
            .filter(|_| !self.config.groups.is_empty())
            .map(|why| format!("{name} has no role from a group, because {why}"));
        if let Some(warning) = &warning {
            tracing::warn!(subject = id, "sign-in: {warning}");
        }
        Ok(Person {
            id,
            name,
            roles,
            warning,
        })
    }

    async fn user_info(
        &self,
        client: &TokenClient<'_>,
        url: &str,
        token: &str,
    ) -> Result<Value, OutboundError> {
        let request = Request::get(url)
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .body(Bytes::new())?;
        let response = self.sender.send(request, RESPONSE_LEN_MAX).await?;
        let status = response.status();
        if !status.is_success() {
            let body = excerpt(response.body());
            return Err(format!("the user info endpoint returned {status}: {body}").into());
        }
        client
            .user_info(response.body())
            .map_err(|why| format!("invalid user info: {}", one_line(&*why)).into())
    }

    /// The successful response of the token endpoint.
    async fn tokens(&self, exchange: HttpRequest) -> Result<Value, SignInError> {
        use SignInError::{Invalid, Unavailable};
        let response = self
            .call(exchange)
            .await
            .map_err(|why| Unavailable(one_line(&why)))?;
        let (status, body) = (response.status(), response.body());
        // Anything but JSON is quoted below.
        let fields: Value = serde_json::from_slice(body).unwrap_or_default();
        if status.is_success() && fields["access_token"].is_string() {
            return Ok(fields);
        }
        if fields["error"].is_string() {
            let parts = ["error", "error_description"].map(|name| fields[name].as_str());
            let refusal = Vec::from_iter(parts.into_iter().flatten()).join(": ");
            return Err(Invalid(format!(
                "the provider refused the code: {}",
                excerpt(refusal.as_bytes())
            )));
        }
        Err(Unavailable(match holds_tokens(body) {
            true => format!("the token endpoint returned {status} with an invalid body"),
            false => format!("the token endpoint returned {status}: {}", excerpt(body)),
        }))
    }

    /// Whether the ID token lacks something that roles depend on.
    fn needs_user_info(&self, claims: &Claims) -> bool {
        let claim = &self.config.groups_claim;
        let lacks_groups = claims.values(claim).is_none();
        let uses_address =
            self.config.has_address_roles() || roles::needs_verification(&self.config);
        let verdict = claims.email().and_then(|email| email.is_verified);
        (lacks_groups && !self.config.groups.is_empty()) || (uses_address && verdict.is_none())
    }
}

/// The library's errors quote the provider.
fn one_line(why: &dyn std::error::Error) -> String {
    excerpt(explained(why).as_bytes())
}

fn holds_tokens(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    ["access_token", "id_token", "refresh_token"]
        .iter()
        .any(|name| text.contains(name))
}
