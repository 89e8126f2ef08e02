//! Sign-in through an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! A node keeps nothing between the two requests, so they may go to different nodes. The console or the CLI holds the
//! state, the nonce and the verifier, and checks the state. The result is an ordinary token that expires.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::Request;
use http::header::AUTHORIZATION;
use openidconnect::core::{CoreAuthenticationFlow, CoreClient, CoreProviderMetadata};
use openidconnect::url::{Host, Url};
use openidconnect::{
    AsyncHttpClient, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointMaybeSet,
    EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl, Nonce, OAuth2TokenResponse,
    PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope, TokenResponse,
};
use pennon_client::api;
use pennon_evaluator::{EnvironmentKey, TokenRole};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use crate::net::BoxFuture;
use crate::outbound::{self, OutboundError, Sender, attempt, explained};

const REQUEST_MAX: Duration = Duration::from_secs(4);
const RESPONSE_LEN_MAX: usize = 1 << 20;
/// How long the provider's endpoints and keys, or the failure to get them, are reused.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_MAX: usize = 32;

/// By environment, or `*`.
pub(crate) type Roles = BTreeMap<String, TokenRole>;
type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Config {
    issuer: IssuerUrl,
    client_id: ClientId,
    client_secret_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    scopes: Option<Vec<String>>,
    groups_claim: Option<String>,
    session: Option<String>,
    groups: BTreeMap<String, Roles>,
}

pub(crate) struct Provider {
    config: Config,
    pub(crate) session: Duration,
    sender: Sender,
    metadata: Mutex<Option<(Instant, Result<CoreProviderMetadata, String>)>>,
    turns: Semaphore,
}

pub(crate) enum SignInError {
    /// The provider cannot be reached, or is misconfigured.
    Unavailable(String),
    /// The code or the ID token is not valid.
    Invalid(String),
}

/// Who signed in.
pub(crate) struct Person {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) roles: Roles,
}

impl<'c> AsyncHttpClient<'c> for Provider {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let response = attempt(
                REQUEST_MAX,
                self.sender.send(request.map(Bytes::from), RESPONSE_LEN_MAX),
            )
            .await;
            Ok(response.map_err(io::Error::other)?.map(Vec::from))
        })
    }
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

impl Provider {
    /// Reads `--oidc-file`. The provider is not contacted, so a node starts while it is down.
    pub(crate) fn read(path: &Path) -> Result<Self, OutboundError> {
        let text = pennon_client::read_text(path)?;
        let config: Config = toml::from_str(&text)
            .map_err(|why: toml::de::Error| outbound::toml_error(&text, &why, why.message()))?;
        if config.issuer.url().scheme() != "https" && !is_loopback(config.issuer.url()) {
            return Err("issuer must be an https URL".into());
        }
        for name in config
            .groups
            .values()
            .flat_map(Roles::keys)
            .filter(|name| *name != "*")
        {
            EnvironmentKey::try_from(name.as_str())
                .map_err(|why| format!("environment {name:?}: {why}"))?;
        }
        outbound::password(config.client_secret_file.as_ref())?;
        let session = crate::duration::parse(config.session.as_deref().unwrap_or("12h")).ok();
        Ok(Self {
            session: session
                .filter(|session| (1..=90 * 86_400).contains(&session.as_secs()))
                .ok_or("session must be a duration from 1s to 90d, such as 12h")?,
            sender: Sender::new(config.ca_file.as_ref())?,
            metadata: Mutex::default(),
            turns: Semaphore::new(CONCURRENT_MAX),
            config,
        })
    }

    async fn client(&self, redirect: &str) -> Result<(Client, CoreProviderMetadata), SignInError> {
        let redirect = RedirectUrl::new(redirect.into())
            .map_err(|why| SignInError::Invalid(format!("redirect_uri: {why}")))?;
        let mut known = self.metadata.lock().await;
        let (since, metadata) = match known
            .take()
            .filter(|(since, _)| since.elapsed() < METADATA_AGE_MAX)
        {
            Some(recent) => recent,
            None => {
                let found =
                    CoreProviderMetadata::discover_async(self.config.issuer.clone(), self).await;
                (Instant::now(), found.map_err(|why| explained(&why)))
            }
        };
        *known = Some((since, metadata.clone()));
        let metadata = metadata.map_err(SignInError::Unavailable)?;
        let secret = outbound::password(self.config.client_secret_file.as_ref())
            .map_err(|why| SignInError::Unavailable(why.to_string()))?;
        let secret = (!secret.is_empty()).then(|| ClientSecret::new(secret));
        Ok((
            CoreClient::from_provider_metadata(
                metadata.clone(),
                self.config.client_id.clone(),
                secret,
            )
            .set_redirect_uri(redirect),
            metadata,
        ))
    }

    pub(crate) async fn start(&self, redirect: &str) -> Result<api::SignInStarted, SignInError> {
        let (client, _) = self.client(redirect).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let scopes = self
            .config
            .scopes
            .clone()
            .unwrap_or_else(|| ["email", "profile", "groups"].map(String::from).into());
        let (url, state, nonce) = client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                CsrfToken::new_random,
                Nonce::new_random,
            )
            .add_scopes(
                scopes
                    .into_iter()
                    .filter(|scope| scope != "openid")
                    .map(Scope::new),
            )
            .set_pkce_challenge(challenge)
            .url();
        Ok(build!(api::SignInStarted {
            url: url.into(),
            state: state.secret().clone(),
            nonce: nonce.secret().clone(),
            code_verifier: verifier.secret().clone()
        }))
    }

    /// Exchanges the code, and verifies the ID token's signature, issuer, audience, expiry and nonce.
    pub(crate) async fn finish(&self, request: api::SignIn) -> Result<Person, SignInError> {
        use SignInError::{Invalid, Unavailable};
        let _turn = self
            .turns
            .try_acquire()
            .map_err(|_| Unavailable("too many sign-ins at once".into()))?;
        let (client, metadata) = self.client(&request.redirect_uri).await?;
        if request
            .iss
            .is_some_and(|issuer| issuer != **metadata.issuer())
        {
            return Err(Invalid("the response is from another issuer".into()));
        }
        let exchange = client
            .exchange_code(AuthorizationCode::new(request.code))
            .map_err(|why| Unavailable(explained(&why)))?;
        let response = exchange
            .set_pkce_verifier(PkceCodeVerifier::new(request.code_verifier))
            .request_async(self)
            .await
            .map_err(|why| match why {
                RequestTokenError::ServerResponse(refusal) => {
                    Invalid(format!("the provider refused the code: {refusal}"))
                }
                why => Unavailable(explained(&why)),
            })?;
        let token = response
            .id_token()
            .ok_or_else(|| Invalid("the provider returned no ID token".into()))?;
        let id = token
            .claims(&client.id_token_verifier(), &Nonce::new(request.nonce))
            .map_err(|why| Invalid(format!("invalid ID token: {}", explained(&why))))?
            .subject()
            .to_string();
        // The library's type has only the standard claims.
        let payload = token
            .to_string()
            .split('.')
            .nth(1)
            .and_then(|part| BASE64_URL_SAFE_NO_PAD.decode(part).ok());
        let mut claims: Value = payload
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let groups_claim = self.config.groups_claim.as_deref().unwrap_or("groups");
        if let (Value::Null, Some(url)) = (&claims[groups_claim], metadata.userinfo_endpoint()) {
            let more = attempt(
                REQUEST_MAX,
                self.user_info(url, response.access_token().secret()),
            )
            .await
            .map_err(Unavailable)?;
            if more["sub"] != id {
                return Err(Invalid("the user info is of another person".into()));
            }
            claims = more;
        }
        let names = ["email", "preferred_username", "name"]
            .into_iter()
            .filter(|name| *name != "email" || claims["email_verified"] != false);
        let name = names
            .filter_map(|name| claims[name].as_str())
            .find(|name| !name.is_empty())
            .unwrap_or(&id);
        let groups = claims[groups_claim]
            .as_array()
            .map_or(std::slice::from_ref(&claims[groups_claim]), Vec::as_slice);
        Ok(Person {
            name: name.chars().filter(|c| !c.is_control()).take(63).collect(),
            roles: merged(Vec::from_iter(
                groups
                    .iter()
                    .filter_map(|group| self.config.groups.get(group.as_str()?)),
            )),
            id,
        })
    }

    async fn user_info(&self, url: &str, token: &str) -> Result<Value, OutboundError> {
        let request = Request::get(url)
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .body(Bytes::new())?;
        let response = self.sender.send(request, RESPONSE_LEN_MAX).await?;
        match response.status() {
            status if status.is_success() => Ok(serde_json::from_slice(response.body())?),
            status => Err(format!("the user info endpoint returned {status}").into()),
        }
    }
}

/// Within a group, an environment's own role replaces that of `*`. Across groups, the highest one counts.
fn merged(groups: Vec<&Roles>) -> Roles {
    let highest = |name: &String| {
        groups
            .iter()
            .filter_map(|roles| roles.get(name).or(roles.get("*")))
            .max()
            .copied()
    };
    groups
        .iter()
        .flat_map(|roles| roles.keys())
        .filter_map(|name| Some((name.clone(), highest(name)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_named_environment_narrows_its_own_group_only() {
        let [developers, leads, staging] = [
            json!({"*": "editor", "prod": "viewer"}),
            json!({"*": "approver"}),
            json!({"staging": "admin"}),
        ]
        .map(|roles| Roles::deserialize(roles).unwrap());
        assert_eq!(
            json!(merged(vec![&developers, &staging])),
            json!({"*": "editor", "prod": "viewer", "staging": "admin"})
        );
        assert_eq!(
            json!(merged(vec![&developers, &leads])),
            json!({"*": "approver", "prod": "approver"})
        );
    }
}
