//! The contents of `--workloads-file`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use openidconnect::url::Url;
use pennon_cluster::outbound::toml_error;
use pennon_evaluator::TokenId;
use serde::Deserialize;
use serde_json::Value;

use crate::oidc::is_secure;

/// The claims that say whose workload it is. Anyone can choose GitHub's audience, and the name of a branch.
const OWNER_CLAIMS: [&[&str]; 7] = [
    &["sub"],
    &["repository_id"],
    &["repository_owner_id"],
    &["project_id"],
    &["namespace_id"],
    &["kubernetes.io", "namespace"],
    &["kubernetes.io", "serviceaccount", "uid"],
];

/// The names that lead to a claim, from the outermost one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClaimPath(Vec<String>);

impl ClaimPath {
    pub(super) fn find<'a>(&self, claims: &'a Value) -> &'a Value {
        self.0.iter().fold(claims, |outer, name| &outer[name])
    }
}

/// As a key in TOML: `"kubernetes.io".namespace`.
impl fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.0.iter().map(|name| match name.contains('.') {
            true => format!("{name:?}"),
            false => name.clone(),
        });
        f.write_str(&Vec::from_iter(names).join("."))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    workload: Vec<WrittenEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct WrittenEntry {
    issuer: String,
    audience: String,
    claims: BTreeMap<String, Value>,
    token: String,
    jwks_file: Option<PathBuf>,
    jwks_url: Option<String>,
    ca_file: Option<PathBuf>,
    bearer_file: Option<PathBuf>,
}

/// Which JWTs stand for one stored token.
pub(super) struct Entry {
    pub(super) audience: String,
    pub(super) claims: BTreeMap<ClaimPath, String>,
    pub(super) token: TokenId,
    pub(super) source: KeySource,
}

/// Where the keys of an entry come from. Entries share keys only if all of this is equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeySource {
    pub(super) issuer: String,
    pub(super) place: KeyPlace,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) bearer_file: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyPlace {
    File(PathBuf),
    Url(Url),
    /// The URL of the issuer's discovery document.
    Discovery(Url),
}

/// A claim as it is compared. GitHub sends its ids as text, and people write them as numbers.
pub(super) fn claim_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// Relative paths start in `directory`.
pub(super) fn parse(text: &str, directory: &Path) -> Result<Vec<Entry>, String> {
    if text.lines().any(|line| line.trim() == "[workload]") {
        return Err("begin each entry with [[workload]], in double brackets".into());
    }
    let file: File = toml::from_str(text).map_err(|why| toml_error(text, &why, why.message()))?;
    let numbered = file.workload.into_iter().zip(1..);
    numbered
        .map(|(written, number)| {
            let checked = written.checked(directory);
            checked.map_err(|why| format!("workload {number}: {why}"))
        })
        .collect()
}

fn secure_url(field: &str, text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(is_secure);
    url.ok_or_else(|| format!("{field} must be an https URL"))
}

impl WrittenEntry {
    fn checked(self, directory: &Path) -> Result<Entry, String> {
        if self.issuer.is_empty() || self.audience.is_empty() {
            return Err("issuer and audience must not be empty".into());
        }
        let claims = self.checked_claims()?;
        // The message leaves out the value, which may be a whole token.
        let token = TokenId::try_from(self.token.as_str())
            .map_err(|_| "token must be the ID of a stored token, as pennon token list shows it")?;
        let place = match (self.jwks_file, self.jwks_url) {
            (Some(_), Some(_)) => return Err("give jwks-file or jwks-url, not both".into()),
            (Some(file), None) => KeyPlace::File(directory.join(file)),
            (None, Some(url)) => KeyPlace::Url(secure_url("jwks-url", &url)?),
            (None, None) => {
                let issuer = self.issuer.trim_end_matches('/');
                let document = format!("{issuer}/.well-known/openid-configuration");
                KeyPlace::Discovery(secure_url(
                    "without jwks-file or jwks-url, issuer",
                    &document,
                )?)
            }
        };
        Ok(Entry {
            audience: self.audience,
            claims,
            token,
            source: KeySource {
                issuer: self.issuer,
                place,
                ca_file: self.ca_file.map(|file| directory.join(file)),
                bearer_file: self.bearer_file.map(|file| directory.join(file)),
            },
        })
    }

    fn checked_claims(&self) -> Result<BTreeMap<ClaimPath, String>, String> {
        let mut checked = BTreeMap::new();
        for (name, value) in &self.claims {
            add_claims(ClaimPath(vec![name.clone()]), value, &mut checked)?;
        }
        let owners =
            OWNER_CLAIMS.map(|names| ClaimPath(names.iter().map(|&name| name.into()).collect()));
        if !owners.iter().any(|owner| checked.contains_key(owner)) {
            return Err(format!(
                "claims must name the owner with one of {}; otherwise a stranger's JWT could match",
                owners.map(|owner| owner.to_string()).join(", ")
            ));
        }
        Ok(checked)
    }
}

/// Adds a claim, or those of a table.
fn add_claims(
    path: ClaimPath,
    value: &Value,
    checked: &mut BTreeMap<ClaimPath, String>,
) -> Result<(), String> {
    if let Some(table) = value.as_object().filter(|table| !table.is_empty()) {
        for (name, inner) in table {
            let mut longer = path.clone();
            longer.0.push(name.clone());
            add_claims(longer, inner, checked)?;
        }
        return Ok(());
    }
    match claim_text(value) {
        Some(text) if text.contains('*') => Err(format!(
            "the claim {path} is compared exactly, so it cannot contain \
             *; use several entries, or another claim"
        )),
        Some(text) if !text.is_empty() => {
            checked.insert(path, text);
            Ok(())
        }
        _ => Err(format!(
            "the claim {path} must be one text, number or boolean"
        )),
    }
}
