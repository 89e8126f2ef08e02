//! Gets and verifies the provider's tokens. The library would refuse a response for the type of any standard field, so it
//! sees only the fields that sign-in uses.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use http::Request;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use openidconnect::core::{
    CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKey, CoreJwsSigningAlgorithm, CoreProviderMetadata,
};
use openidconnect::url::form_urlencoded::{Serializer, byte_serialize};
use openidconnect::{AuthType, HttpRequest, JsonWebKey, JwsSigningAlgorithm, Nonce};
use pennon_client::api;
use pennon_cluster::outbound::OutboundError;
use serde_json::{Value, json};

use super::config::Config;
use crate::jwt::Jwt;

/// Reduces a discovery document to the fields in use.
pub(super) fn used_metadata(body: &[u8]) -> Option<Vec<u8>> {
    let found: Value = serde_json::from_slice(body).ok()?;
    let mut used = json!({"response_types_supported": [], "subject_types_supported": []});
    for name in [
        "issuer",
        "authorization_endpoint",
        "token_endpoint",
        "userinfo_endpoint",
        "jwks_uri",
        "scopes_supported",
        "token_endpoint_auth_methods_supported",
        "id_token_signing_alg_values_supported",
        "userinfo_signing_alg_values_supported",
    ] {
        used[name] = found[name].clone();
    }
    Some(used.to_string().into())
}

/// What a node knows of the provider during one sign-in.
pub(super) struct TokenClient<'a> {
    pub(super) config: &'a Config,
    pub(super) metadata: &'a CoreProviderMetadata,
    /// Empty for a public client.
    pub(super) secret: String,
}

impl TokenClient<'_> {
    /// The request that exchanges the code for tokens (RFC 6749, sections 2.3.1 and 4.1.3).
    pub(super) fn exchange(&self, sign_in: &api::SignIn) -> Result<HttpRequest, OutboundError> {
        let url = self
            .metadata
            .token_endpoint()
            .ok_or("it has no token endpoint")?;
        let mut request = Request::post(url.as_str())
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code");
        form.append_pair("code", &sign_in.code);
        form.append_pair("code_verifier", &sign_in.code_verifier);
        let (id, secret) = (self.config.client_id.as_str(), self.secret.as_str());
        if secret.is_empty() {
            form.append_pair("client_id", id);
        } else if matches!(self.config.auth_type(self.metadata), AuthType::RequestBody) {
            form.extend_pairs([("client_id", id), ("client_secret", secret)]);
        } else {
            let pair = [id, secret].map(|text| String::from_iter(byte_serialize(text.as_bytes())));
            let credentials = BASE64_STANDARD.encode(pair.join(":"));
            request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
        }
        form.append_pair("redirect_uri", &sign_in.redirect_uri);
        Ok(request.body(form.finish().into_bytes())?)
    }

    /// Verifies an ID token's signature, issuer, audience, expiry and nonce. Returns its subject and claims.
    pub(super) fn id_token(
        &self,
        jwt: &str,
        nonce: &Nonce,
    ) -> Result<(String, Value), OutboundError> {
        let claims = self.signed(jwt, self.metadata.id_token_signing_alg_values_supported())?;
        // The library requires `iat`, and does not check it.
        let mut used = json!({"iat": 0});
        for name in ["iss", "sub", "aud", "exp", "nonce"] {
            used[name] = claims[name].clone();
        }
        let header = jwt.split('.').next().unwrap_or_default();
        let payload = BASE64_URL_SAFE_NO_PAD.encode(used.to_string());
        let reduced: CoreIdToken = format!("{header}.{payload}.").parse()?;
        // Zitadel lists every client of the project. `azp` says which of them the token was issued to.
        let is_ours = claims["azp"] == self.config.client_id.as_str();
        let (id, issuer) = (self.config.client_id.clone(), self.config.issuer.clone());
        // `signed` has verified the signature, which covers the original claims.
        let verifier = CoreIdTokenVerifier::new_public_client(id, issuer, Default::default())
            .insecure_disable_signature_check()
            .set_other_audience_verifier_fn(move |_| is_ours);
        let subject = reduced.claims(&verifier, nonce)?.subject().to_string();
        Ok((subject, claims))
    }

    /// Reads user info, which is JSON or a signed JWT.
    pub(super) fn user_info(&self, body: &[u8]) -> Result<Value, OutboundError> {
        let text = str::from_utf8(body)?.trim();
        if text.starts_with('{') {
            return Ok(serde_json::from_str(text)?);
        }
        let listed = self.metadata.userinfo_signing_alg_values_supported();
        let algorithms = listed.unwrap_or(self.metadata.id_token_signing_alg_values_supported());
        self.signed(text, algorithms)
    }

    /// The claims of a JWT that the provider has signed with one of these algorithms.
    fn signed(
        &self,
        jwt: &str,
        allowed: &[CoreJwsSigningAlgorithm],
    ) -> Result<Value, OutboundError> {
        let jwt = Jwt::parse(jwt).ok_or("not a JWT")?;
        let Some(algorithm) = jwt.algorithm().filter(|one| allowed.contains(one)) else {
            let name = &jwt.header["alg"];
            return Err(format!("discovery does not list the algorithm {name}").into());
        };
        let keys = match algorithm.uses_shared_secret() {
            true if self.secret.is_empty() => Vec::new(),
            true => vec![CoreJsonWebKey::new_symmetric(
                self.secret.clone().into_bytes(),
            )],
            false => self.metadata.jwks().keys().clone(),
        };
        if !keys.iter().any(|key| jwt.is_signed_by(key)) {
            return Err("no key of the provider verifies the signature".into());
        }
        Ok(jwt.claims)
    }
}
