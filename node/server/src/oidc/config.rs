//! The contents of `--oidc-file`, and the defaults that follow from the provider's discovery document.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use openidconnect::core::{CoreClientAuthMethod, CoreProviderMetadata};
use openidconnect::url::{Host, Url};
use openidconnect::{AuthType, ClientId, IssuerUrl, Scope};
use pennon_cluster::outbound::{OutboundError, toml_error};
use pennon_evaluator::EnvironmentKey;
use serde::Deserialize;

use super::roles::Roles;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Config {
    pub(super) issuer: IssuerUrl,
    pub(super) client_id: ClientId,
    pub(super) client_secret_file: Option<PathBuf>,
    client_auth: Option<ClientAuth>,
    pub(super) ca_file: Option<PathBuf>,
    scopes: Option<Vec<String>>,
    #[serde(default = "default_groups_claim")]
    pub(super) groups_claim: String,
    #[serde(default)]
    pub(super) trust_groups_claim: bool,
    session: Option<String>,
    #[serde(default)]
    pub(super) groups: BTreeMap<String, Roles>,
    #[serde(default)]
    pub(super) emails: BTreeMap<String, Roles>,
    #[serde(default)]
    pub(super) domains: BTreeMap<String, Roles>,
}

#[derive(Deserialize)]
enum ClientAuth {
    #[serde(rename = "client_secret_basic")]
    Basic,
    #[serde(rename = "client_secret_post")]
    Post,
}

fn default_groups_claim() -> String {
    "groups".into()
}

/// Whether nobody can alter what a URL returns: it uses TLS, or stays on this machine.
pub(crate) fn is_secure(url: &Url) -> bool {
    match url.host() {
        _ if url.scheme() == "https" => true,
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

impl Config {
    pub(super) fn parse(text: &str) -> Result<Self, OutboundError> {
        let wrong = |why: toml::de::Error| toml_error(text, &why, why.message());
        let config: Self = toml::from_str(text).map_err(wrong)?;
        let keys: toml::Table = toml::from_str(text).map_err(wrong)?;
        if !keys.contains_key("groups") && !config.has_address_roles() {
            return Err("nobody has a role: add [groups], [emails] or [domains]".into());
        }
        if !is_secure(config.issuer.url()) {
            return Err("issuer must be an https URL".into());
        }
        let tables = [&config.groups, &config.emails, &config.domains];
        let roles = tables.into_iter().flat_map(BTreeMap::values);
        for name in roles.flat_map(Roles::keys).filter(|name| *name != "*") {
            EnvironmentKey::try_from(name.as_str())
                .map_err(|why| format!("environment {name:?}: {why}"))?;
        }
        let is_address = |key: &str| key.contains('@') && !key.starts_with(['@', '*']);
        if let Some(key) = config.emails.keys().find(|key| !is_address(key)) {
            return Err(format!("emails: {key:?} must look like ada@example.com").into());
        }
        let is_domain = |key: &str| !key.contains(['@', '*']) && !key.starts_with('.');
        if let Some(key) = config.domains.keys().find(|key| !is_domain(key)) {
            return Err(format!("domains: {key:?} must look like example.com").into());
        }
        Ok(config)
    }

    pub(super) fn has_address_roles(&self) -> bool {
        !self.emails.is_empty() || !self.domains.is_empty()
    }

    pub(super) fn session(&self) -> Result<Duration, OutboundError> {
        let session =
            pennon_editing::duration::parse(self.session.as_deref().unwrap_or("12h")).ok();
        Ok(session
            .filter(|session| (1..=90 * 86_400).contains(&session.as_secs()))
            .ok_or("session must be a duration from 1s to 90d, such as 12h")?)
    }

    /// The scopes besides `openid`. Many providers refuse the whole request for one that they lack.
    pub(super) fn scopes(&self, metadata: &CoreProviderMetadata) -> Vec<Scope> {
        if let Some(scopes) = &self.scopes {
            let scopes = scopes.iter().filter(|scope| *scope != "openid");
            return scopes.cloned().map(Scope::new).collect();
        }
        // Okta leaves out scopes that work. It can have any domain, so its endpoint identifies it.
        let path = metadata.authorization_endpoint().url().path();
        let is_okta = path.starts_with("/oauth2/") && path.ends_with("/v1/authorize");
        let listed = metadata
            .scopes_supported()
            .filter(|listed| !listed.is_empty() && !is_okta);
        let mut scopes = Vec::from_iter(["email", "profile"].map(|name| Scope::new(name.into())));
        if !self.groups.is_empty() {
            scopes.push(Scope::new("groups".into()));
        }
        scopes.retain(|scope| listed.is_none_or(|listed| listed.contains(scope)));
        scopes
    }

    pub(super) fn auth_type(&self, metadata: &CoreProviderMetadata) -> AuthType {
        let offered = metadata.token_endpoint_auth_methods_supported();
        let is_post_only = offered.is_some_and(|offered| {
            offered.contains(&CoreClientAuthMethod::ClientSecretPost)
                && !offered.contains(&CoreClientAuthMethod::ClientSecretBasic)
        });
        match self.client_auth {
            Some(ClientAuth::Post) => AuthType::RequestBody,
            None if is_post_only => AuthType::RequestBody,
            Some(ClientAuth::Basic) | None => AuthType::BasicAuth,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_file_is_refused_with_what_is_expected() {
        for (settings, expected) in [
            ("", "nobody has a role"),
            ("emails.ada.'*' = 'admin'", "ada@example.com"),
            ("emails.'*@a.example'.'*' = 'admin'", "ada@example.com"),
            ("domains.'@a.example'.'*' = 'admin'", "like example.com"),
            ("domains.'a.example'.'no way' = 'admin'", "environment"),
            ("groups.a.'*' = 'admin:shop'", "editor:PROJECT"),
            ("groups.a.'*' = []", "editor:PROJECT"),
            ("client-auth = 'jwt'", "client_secret_post"),
        ] {
            let text = format!("issuer = 'https://a.example'\nclient-id = 'p'\n{settings}");
            let why = Config::parse(&text).err().unwrap().to_string();
            assert!(why.contains(expected), "{settings}: {why}");
        }
    }
}
