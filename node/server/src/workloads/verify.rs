//! Checks a JWT against the entries of the file (I12).

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures_util::future::join_all;
use openidconnect::core::{CoreJsonWebKey, CoreJsonWebKeySet, CoreJwsSigningAlgorithm};
use openidconnect::{JsonWebKey, JwsSigningAlgorithm};
use pennon_cluster::outbound::excerpt;
use pennon_evaluator::TokenId;
use serde_json::Value;

use super::config::{Entry, claim_text};
use super::keys::Keys;
use crate::jwt::Jwt;

const LEN_MAX: usize = 16 << 10;
/// How far the issuer's clock may be ahead.
const SKEW_MAX_SECONDS: f64 = 60.0;

/// The check that a JWT failed. It quotes single claims, but never the JWT.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("it is longer than {LEN_MAX} bytes")]
    TooLong,
    #[error("it is malformed")]
    Malformed,
    #[error("its algorithm {0} is not a supported public-key algorithm")]
    Algorithm(String),
    #[error("no workload has its issuer {0}")]
    Issuer(String),
    #[error("no workload of its issuer has its audience {0}")]
    Audience(String),
    #[error("its issuer does not list its key {0}")]
    UnknownKey(String),
    /// The only failure that may pass by itself.
    #[error("its key {key} is unknown, and the issuer's keys cannot be refreshed now")]
    StaleKeys { key: String, cause: String },
    #[error("its signature is wrong")]
    Signature,
    #[error("it has no expiry time")]
    Endless,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet; check this node's clock")]
    Early,
    #[error("no workload matches its claims: {0}")]
    Claims(String),
}

/// The entries of the file, each with its keys.
pub(super) type Entries = Vec<(Entry, Arc<Keys>)>;

/// A JWT that passed.
pub(super) struct Verdict {
    pub(super) token: TokenId,
    expires_ms: u64,
    /// It holds only while these are in use. So a changed file and a withdrawn key end it.
    entries: Weak<Entries>,
    keys: Weak<CoreJsonWebKeySet>,
}

impl Verdict {
    pub(super) fn holds(&self, now_ms: u64) -> bool {
        now_ms < self.expires_ms && self.entries.strong_count() > 0 && self.keys.strong_count() > 0
    }
}

fn quoted(value: &Value) -> String {
    excerpt(value.to_string().as_bytes())
}

pub(super) async fn verify(
    entries: &Arc<Entries>,
    text: &str,
    now_ms: u64,
) -> Result<Verdict, JwtError> {
    let jwt = parse(text)?;
    let claims = &jwt.claims;
    let mut candidates = Vec::from_iter(entries.iter());
    candidates.retain(|(entry, _)| claims["iss"] == entry.source.issuer);
    if candidates.is_empty() {
        return Err(JwtError::Issuer(quoted(&claims["iss"])));
    }
    let audiences = claims["aud"].as_array();
    let audiences = audiences.map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    candidates.retain(|(entry, _)| audiences.iter().any(|one| *one == entry.audience));
    if candidates.is_empty() {
        return Err(JwtError::Audience(quoted(&claims["aud"])));
    }
    // Before the keys, so that a client hears of the expiry even while the issuer is down.
    let expires_ms = check_times(claims, now_ms)?;
    // The signature comes before the claims, so that a stranger cannot probe for those of an entry.
    let mut sources: Vec<&Arc<Keys>> = Vec::new();
    for (_, keys) in &candidates {
        if !sources.iter().any(|known| Arc::ptr_eq(known, keys)) {
            sources.push(keys);
        }
    }
    let signers = signers(&jwt, &sources).await?;
    let mut names = BTreeSet::new();
    for (entry, keys) in candidates {
        let Some((_, set)) = signers.iter().find(|(one, _)| Arc::ptr_eq(one, keys)) else {
            continue;
        };
        let mut wanted = entry.claims.iter();
        if wanted.all(|(path, value)| claim_text(path.find(claims)).as_ref() == Some(value)) {
            return Ok(Verdict {
                token: entry.token.clone(),
                expires_ms,
                entries: Arc::downgrade(entries),
                keys: set.clone(),
            });
        }
        names.extend(entry.claims.keys());
    }
    let received = names
        .iter()
        .map(|path| format!("{path} = {}", quoted(path.find(claims))));
    Err(JwtError::Claims(Vec::from_iter(received).join(", ")))
}

fn parse(text: &str) -> Result<Jwt<'_>, JwtError> {
    if text.len() > LEN_MAX {
        return Err(JwtError::TooLong);
    }
    // `crit` names extensions that a verifier must understand, and this one knows none.
    let jwt = Jwt::parse(text).filter(|jwt| jwt.header.get("crit").is_none());
    let jwt = jwt.ok_or(JwtError::Malformed)?;
    match jwt.algorithm() {
        Some(one) if one != CoreJwsSigningAlgorithm::None && !one.uses_shared_secret() => Ok(jwt),
        _ => Err(JwtError::Algorithm(quoted(&jwt.header["alg"]))),
    }
}

type Signer<'a> = (&'a Arc<Keys>, Weak<CoreJsonWebKeySet>);

/// The sources with a key that signed it. Only if none knows its key are they refreshed.
async fn signers<'a>(
    jwt: &Jwt<'_>,
    sources: &[&'a Arc<Keys>],
) -> Result<Vec<Signer<'a>>, JwtError> {
    if let Some(signers) = known_signers(jwt, sources)? {
        return Ok(signers);
    }
    let refreshed = join_all(sources.iter().map(|keys| keys.refresh())).await;
    if let Some(signers) = known_signers(jwt, sources)? {
        return Ok(signers);
    }
    let key = quoted(&jwt.header["kid"]);
    // A JWT from before the last fetch has no new key, but a withdrawn one. Only that refusal makes a client read its file again.
    let issued_ms = jwt.claims["iat"]
        .as_f64()
        .map_or(f64::MAX, |seconds| seconds * 1e3);
    let mut unsure = sources
        .iter()
        .zip(refreshed)
        .filter_map(|(keys, refreshed)| {
            refreshed
                .err()
                .filter(|_| issued_ms >= keys.state().fetched_ms as f64)
        });
    Err(match unsure.next() {
        Some(cause) => JwtError::StaleKeys { key, cause },
        None => JwtError::UnknownKey(key),
    })
}

/// `None` if its key is unknown.
fn known_signers<'a>(
    jwt: &Jwt<'_>,
    sources: &[&'a Arc<Keys>],
) -> Result<Option<Vec<Signer<'a>>>, JwtError> {
    let id = jwt.header["kid"].as_str();
    let is_named = |key: &CoreJsonWebKey| key.key_id().is_some_and(|own| Some(own.as_str()) == id);
    let mut signers = Vec::new();
    let mut is_known = false;
    for source in sources {
        let set = source.state().keys;
        is_known |= set.keys().iter().any(is_named);
        let mut keys = set.keys().iter();
        let may_be_it = |key| id.is_none() || is_named(key) || key.key_id().is_none();
        if keys.any(|key| may_be_it(key) && jwt.is_signed_by(key)) {
            signers.push((*source, Arc::downgrade(&set)));
        }
    }
    match (signers.is_empty(), is_known) {
        (false, _) => Ok(Some(signers)),
        (true, true) => Err(JwtError::Signature),
        (true, false) => Ok(None),
    }
}

/// Returns its end in Unix milliseconds.
fn check_times(claims: &Value, now_ms: u64) -> Result<u64, JwtError> {
    let expires_ms = (claims["exp"].as_f64().ok_or(JwtError::Endless)? * 1e3) as u64;
    if now_ms >= expires_ms {
        return Err(JwtError::Expired);
    }
    let begins = match &claims["nbf"] {
        Value::Null => 0.0,
        time => time.as_f64().ok_or(JwtError::Malformed)?,
    };
    if begins > now_ms as f64 / 1e3 + SKEW_MAX_SECONDS {
        return Err(JwtError::Early);
    }
    Ok(expires_ms)
}
