//! The last good keys of an issuer of JWTs, for the processes that cannot fetch them.

use pennon_evaluator::{Fault, SecretHash};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::StoredValue;

/// The public keys that a member has fetched for an entry of its workloads file. The key of the object is the SHA-256
/// hash of the entry's issuer, URL and CA.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuerKeys {
    /// The `iss` of its JWTs.
    pub issuer: String,
    /// JSON Web Keys.
    pub keys: Vec<Map<String, Value>>,
    /// When the issuer was known to have exactly these, in Unix milliseconds. It is renewed once a day.
    pub fetched_ms: u64,
}

impl IssuerKeys {
    /// Where a node or relay saves its own copies, in its data directory.
    pub const DIRECTORY: &str = "workload-keys";

    pub(crate) fn check_key(key: &str) -> Result<(), String> {
        match SecretHash::parse(key) {
            Some(_) => Ok(()),
            None => Err("must be 64 lowercase hexadecimal digits".into()),
        }
    }
}

impl StoredValue for IssuerKeys {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}
