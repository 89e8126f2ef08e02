//! The parts of a signed JWT, for sign-in and for workloads.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use openidconnect::JsonWebKey;
use openidconnect::core::{CoreJsonWebKey, CoreJwsSigningAlgorithm};
use serde::Deserialize;
use serde_json::Value;

/// Decoded, but not verified.
pub(crate) struct Jwt<'a> {
    pub(crate) header: Value,
    pub(crate) claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part| {
            let json = BASE64_URL_SAFE_NO_PAD.decode(part).ok()?;
            serde_json::from_slice(&json).ok().filter(Value::is_object)
        };
        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature: BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?,
        })
    }

    pub(crate) fn algorithm(&self) -> Option<CoreJwsSigningAlgorithm> {
        CoreJwsSigningAlgorithm::deserialize(&self.header["alg"]).ok()
    }

    /// A key refuses an algorithm of another key type, and `none`.
    pub(crate) fn is_signed_by(&self, key: &CoreJsonWebKey) -> bool {
        self.algorithm().is_some_and(|algorithm| {
            key.verify_signature(&algorithm, self.signed.as_bytes(), &self.signature)
                .is_ok()
        })
    }
}
