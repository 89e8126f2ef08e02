//! Reads what a provider says about a person, in the shapes that providers use.

use serde_json::Value;

const GOOGLE: &str = "https://accounts.google.com";

/// The verified ID token, then the user info if that was requested. They are not merged, so that a verification stays
/// with the address that it is about.
pub(super) struct Claims(Vec<Value>);

#[derive(Clone, Copy)]
pub(super) struct Email<'a> {
    pub(super) address: &'a str,
    /// None if the provider does not say.
    pub(super) is_verified: Option<bool>,
}

impl Claims {
    pub(super) fn new(id_token: Value) -> Self {
        Self(vec![id_token])
    }

    pub(super) fn add_user_info(&mut self, user_info: Value) {
        self.0.push(user_info);
    }

    fn get(&self, path: &str) -> Option<&Value> {
        self.0.iter().find_map(|source| find(source, path))
    }

    pub(super) fn is_phone_verified(&self, number: &str) -> Option<bool> {
        let mut sources = self.0.iter().filter(|one| one["phone_number"] == number);
        sources.find_map(|source| boolean(&source["phone_number_verified"]))
    }

    /// The strings of a claim, or None if it is missing.
    pub(super) fn values(&self, path: &str) -> Option<Vec<&str>> {
        self.get(path).map(strings)
    }

    /// The names of the claims that were received, without those that every ID token has.
    pub(super) fn names(&self) -> Vec<&str> {
        let sources = self.0.iter().filter_map(Value::as_object);
        let mut names = Vec::from_iter(sources.flat_map(|one| one.keys().map(String::as_str)));
        names.retain(|name| !["aud", "exp", "iat", "iss", "nonce"].contains(name));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Whether the provider refers to another service for this claim (OpenID Connect Core, section 5.6.2).
    pub(super) fn has_overage(&self, claim: &str) -> bool {
        let referred = self.get("_claim_names").and_then(|names| names.get(claim));
        referred.is_some()
            || (claim == "groups" && self.get("hasgroups").and_then(boolean) == Some(true))
    }

    pub(super) fn email(&self) -> Option<Email<'_>> {
        let mut emails = self.0.iter().filter_map(|source| {
            Some(Email {
                address: source["email"].as_str().filter(|text| !text.is_empty())?,
                // Entra ID has its own claim for this.
                is_verified: boolean(&source["email_verified"]).or(boolean(&source["xms_edov"])),
            })
        });
        let first = emails.clone().next();
        emails.find(|email| email.is_verified.is_some()).or(first)
    }

    pub(super) fn verified_address(&self) -> Option<&str> {
        let email = self.email()?;
        (email.is_verified == Some(true)).then_some(email.address)
    }

    pub(super) fn verified_domain(&self) -> Option<&str> {
        // A private Google account keeps its verified work address after its owner has left. Only Workspace sets `hd`.
        let is_google = self.get("iss").and_then(Value::as_str) == Some(GOOGLE);
        if is_google && self.get("hd").is_none() {
            return None;
        }
        Some(self.verified_address()?.rsplit_once('@')?.1)
    }

    /// For the history only. A person's identity is their subject.
    pub(super) fn display_name(&self) -> Option<&str> {
        let email = self.email().filter(|one| one.is_verified != Some(false));
        let names = ["preferred_username", "name"].into_iter();
        let mut names = names.filter_map(|name| self.get(name)?.as_str());
        // Whoever chose an unverified address can choose a name that looks like one.
        let is_unverified = self.email().is_some() && email.is_none();
        let is_usable = |name: &&str| !(name.is_empty() || is_unverified && name.contains('@'));
        (email.map(|email| email.address)).or_else(|| names.find(is_usable))
    }
}

/// Follows a dotted path. Names can contain dots themselves, as URLs do, and the whole name is tried first.
fn find<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    value.get(path).filter(|one| !one.is_null()).or_else(|| {
        path.match_indices('.')
            .find_map(|(at, _)| find(value.get(&path[..at])?, &path[at + 1..]))
    })
}

/// Zitadel's roles are the keys of an object, each with the organizations that granted it.
fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => {
            let granted = fields.iter().filter(|(_, by)| by.is_object());
            granted.map(|(name, _)| name.as_str()).collect()
        }
        _ => Vec::new(),
    }
}

/// Some providers send booleans as text.
fn boolean(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unverified_address_is_no_display_name_in_any_claim() {
        let claims = Claims::new(json!({
            "email": "kate@example.com", "email_verified": false,
            "preferred_username": "kate@example.com", "name": "Eve"
        }));
        assert_eq!(claims.display_name(), Some("Eve"));
    }

    #[test]
    fn a_claim_is_found_by_its_name_or_path() {
        let claims = Claims::new(json!({
            "one": "a",
            "a.b": ["whole"],
            "a": {"b": ["nested"], "c": ["x", 1]},
            "resource_access": {"flags.example.com": {"roles": ["r"]}},
            "granted": {"admin": {"1": "org.example"}, "editor": false},
            "nothing": null
        }));
        for (path, expected) in [
            ("one", Some(vec!["a"])),
            ("a.b", Some(vec!["whole"])),
            ("a.c", Some(vec!["x"])),
            ("resource_access.flags.example.com.roles", Some(vec!["r"])),
            ("granted", Some(vec!["admin"])),
            ("one.two", None),
            ("nothing", None),
        ] {
            assert_eq!(claims.values(path), expected, "{path}");
        }
    }
}
