//! Turns claims into roles.
//!
//! A role never follows from a value that users can choose for themselves: an address counts only when the provider has
//! verified it, and profile fields only when the operator vouches for them (OpenID Connect Core, section 5.7).

use std::collections::{BTreeMap, BTreeSet};

use pennon_cluster::outbound::excerpt;
use pennon_evaluator::{LimitedRole, TokenRole};
use serde::Deserialize;
use serde_json::{Value, json};

use super::claims::Claims;
use super::config::Config;

/// By environment, or `*`.
pub(crate) type Roles = BTreeMap<String, Granted>;

/// The roles in one environment. The file has one word, or a list.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Granted {
    /// For all projects.
    pub(crate) role: TokenRole,
    limited: BTreeSet<LimitedRole>,
}

impl TryFrom<Value> for Granted {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let words = match value {
            Value::Array(words) if !words.is_empty() => words,
            word => vec![word],
        };
        let mut granted = Self {
            role: TokenRole::Viewer,
            limited: BTreeSet::new(),
        };
        for word in &words {
            if let Ok(role) = TokenRole::deserialize(word) {
                granted.role = granted.role.max(role);
            } else if let Ok(limited) = LimitedRole::deserialize(word) {
                granted.limited.insert(limited);
            } else {
                return Err(format!(
                    "unknown role {word}; expected viewer, editor, approver, admin, \
                     editor:PROJECT, approver:PROJECT, on-call or gate"
                ));
            }
        }
        Ok(granted)
    }
}

/// Writes roles into the value of a writer token.
pub(crate) fn write_roles(roles: &Roles, token: &mut Value) {
    let by_environment = |part: fn(&Granted) -> Value| -> Value {
        let parts = roles.iter().map(|(name, one)| (name.clone(), part(one)));
        parts.collect()
    };
    token["roles"] = by_environment(|one| json!(one.role));
    // An empty list stays, because it replaces that of `*`.
    if roles.values().any(|one| !one.limited.is_empty()) {
        token["limited_roles"] = by_environment(|one| json!(one.limited));
    }
}

const GROUPS_NAMED_MAX: usize = 30;
/// The standard profile claims.
const PROFILE_CLAIMS: [&str; 16] = [
    "address",
    "birthdate",
    "family_name",
    "gender",
    "given_name",
    "locale",
    "middle_name",
    "name",
    "nickname",
    "phone_number",
    "picture",
    "preferred_username",
    "profile",
    "unique_name",
    "website",
    "zoneinfo",
];
/// What holds an address or the user's own data, also as a part of a nested or namespaced claim.
const EDITABLE_PARTS: [&str; 6] = [
    "email",
    "emailaddress",
    "emails",
    "mail",
    "upn",
    "user_metadata",
];

/// Whether users can commonly choose the value of this claim.
fn is_editable(claim: &str) -> bool {
    // The host of a namespace, as in https://mail.example.com/groups, says nothing about the claim.
    let name = claim.rsplit(['/', ':']).next().unwrap_or(claim);
    let top = claim.split('.').next().unwrap_or(claim);
    PROFILE_CLAIMS.contains(&top) || name.split('.').any(|part| EDITABLE_PARTS.contains(&part))
}

pub(super) fn needs_verification(config: &Config) -> bool {
    is_editable(&config.groups_claim) && !config.trust_groups_claim
}

/// Whether a value of the groups claim may give a role.
fn counts(config: &Config, claims: &Claims, group: &str) -> bool {
    let claim = config.groups_claim.as_str();
    let email = claims.email();
    let email = email.filter(|email| email.address.eq_ignore_ascii_case(group));
    match email.and_then(|email| email.is_verified) {
        Some(is_verified) => is_verified || claim == "sub",
        None if claim == "phone_number" => claims
            .is_phone_verified(group)
            .unwrap_or(config.trust_groups_claim),
        None => !needs_verification(config),
    }
}

pub(super) fn of(config: &Config, claims: &Claims) -> Roles {
    let groups = claims.values(&config.groups_claim).unwrap_or_default();
    let groups = groups.iter().filter(|group| counts(config, claims, group));
    let mut found = Vec::from_iter(groups.filter_map(|group| config.groups.get(*group)));
    for (table, key) in [
        (&config.emails, claims.verified_address()),
        (&config.domains, claims.verified_domain()),
    ] {
        let Some(key) = key else { continue };
        let rows = table.iter().filter(|row| row.0.eq_ignore_ascii_case(key));
        found.extend(rows.map(|row| row.1));
    }
    merged(found)
}

/// Says so if the provider left out the groups, because they are too many.
pub(super) fn overage(config: &Config, claims: &Claims) -> Option<String> {
    let claim = &config.groups_claim;
    let is_left_out = claims.values(claim).is_none() && claims.has_overage(claim);
    is_left_out.then(|| {
        format!(
            "the provider left out the claim {claim:?}, as Entra ID does above 200 groups: \
             have it send only the groups assigned to the application, or use app roles"
        )
    })
}

/// Says what was received, for a person who got no role.
pub(super) fn explain(config: &Config, claims: &Claims) -> String {
    let claim = &config.groups_claim;
    let mut reasons = Vec::new();
    match claims.values(claim) {
        None if let Some(why) = overage(config, claims) => reasons.push(why),
        None if config.groups.is_empty() => {}
        None => reasons.push(format!(
            "the provider sent no claim {claim:?}, only {}: check groups-claim and scopes",
            listed(&claims.names())
        )),
        Some(groups) => {
            reasons.push(format!("received in {claim:?}: {}", listed(&groups)));
            if groups.iter().any(|group| !counts(config, claims, group)) {
                reasons.push("a value that the provider has not verified gives no role".into());
            }
        }
    }
    if config.has_address_roles() {
        reasons.push(match (claims.email(), claims.verified_address()) {
            (None, _) => "the provider sent no email address".into(),
            (Some(email), None) => format!("{} is not verified", listed(&[email.address])),
            (_, Some(address)) if claims.verified_domain().is_none() => {
                format!("{} is not a Google Workspace account", listed(&[address]))
            }
            (_, Some(address)) => format!("{} is not in emails or domains", listed(&[address])),
        });
    }
    reasons.join("; ")
}

fn listed(values: &[&str]) -> String {
    let quoted = values.iter().take(GROUPS_NAMED_MAX);
    let quoted = Vec::from_iter(quoted.map(|value| format!("{:?}", excerpt(value.as_bytes()))));
    match values.len() - quoted.len() {
        0 if values.is_empty() => "none".into(),
        0 => quoted.join(", "),
        more => format!("{} and {more} more", quoted.join(", ")),
    }
}

/// Within a group, an environment's own role replaces that of `*`. Across groups, the highest one counts, and
/// all limited ones.
fn merged(groups: Vec<&Roles>) -> Roles {
    let highest = |name: &String| {
        groups
            .iter()
            .filter_map(|roles| roles.get(name).or(roles.get("*")))
            .cloned()
            .reduce(|mut all, one| {
                all.role = all.role.max(one.role);
                all.limited.extend(one.limited);
                all
            })
    };
    groups
        .iter()
        .flat_map(|roles| roles.keys())
        .filter_map(|name| Some((name.clone(), highest(name)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token_of(groups: Vec<&Roles>) -> Value {
        let mut token = json!({});
        write_roles(&merged(groups), &mut token);
        token
    }

    #[test]
    fn limited_roles_add_up_across_groups_and_give_no_other_right() {
        let config = config(
            "groups.checkout = { '*' = 'editor:checkout', prod = 'viewer' }\n\
             groups.sre = { prod = ['on-call', 'approver:infra'] }",
        );
        let [checkout, sre] = ["checkout", "sre"].map(|name| &config.groups[name]);
        let roles = json!({"*": "viewer", "prod": "viewer"});
        assert_eq!(
            token_of(vec![checkout]),
            json!({"roles": roles, "limited_roles": {"*": ["editor:checkout"], "prod": []}})
        );
        assert_eq!(
            token_of(vec![checkout, sre])["limited_roles"],
            json!({"*": ["editor:checkout"], "prod": ["approver:infra", "on-call"]})
        );
    }

    fn config(settings: &str) -> Config {
        let text = format!("issuer = 'https://a.example'\nclient-id = 'pennon'\n{settings}");
        Config::parse(&text).unwrap()
    }

    fn has_role(settings: &str, token: Value) -> bool {
        !of(&config(settings), &Claims::new(token)).is_empty()
    }

    fn by_claim(claim: &str, trust: bool) -> String {
        format!(
            "groups-claim = '{claim}'\ntrust-groups-claim = {trust}\n\
             groups.'ada@example.com'.'*' = 'admin'"
        )
    }

    #[test]
    fn only_a_verified_address_gives_a_role() {
        for settings in [
            by_claim("email", false).as_str(),
            "emails.'Ada@example.com'.'*' = 'admin'",
            "domains.'EXAMPLE.com'.'*' = 'admin'",
        ] {
            for (mut token, expected) in [
                (json!({"email_verified": true}), true),
                (json!({"email_verified": "true"}), true),
                (json!({"xms_edov": true}), true),
                (json!({"email_verified": false}), false),
                (json!({"email_verified": "false"}), false),
                (json!({"email_verified": false, "xms_edov": true}), false),
                (json!({"email_verified": null}), false),
                (json!({}), false),
            ] {
                token["email"] = "ada@example.com".into();
                let found = has_role(settings, token.clone());
                assert_eq!(found, expected, "{settings} {token}");
            }
        }
    }

    #[test]
    fn a_verification_belongs_to_the_address_beside_it() {
        let mut claims = Claims::new(json!({"email": "ada@example.com"}));
        claims.add_user_info(json!({"email": "eve@example.org", "email_verified": true}));
        assert!(of(&config(&by_claim("email", false)), &claims).is_empty());
        let by_domain = config("domains.'example.com'.'*' = 'admin'");
        assert!(of(&by_domain, &claims).is_empty());
    }

    #[test]
    fn a_claim_that_users_edit_needs_the_operators_trust() {
        for claim in [
            "email",
            "preferred_username",
            "name",
            "nickname",
            "upn",
            "phone_number",
            "https://example.com/email",
            "user_metadata.team",
        ] {
            let token = json!({claim: "ada@example.com"});
            assert!(!has_role(&by_claim(claim, false), token.clone()), "{claim}");
            assert!(has_role(&by_claim(claim, true), token), "{claim}");
        }
        for claim in ["sub", "hd", "https://mail.example.com/groups"] {
            assert!(!is_editable(claim), "{claim}");
        }
    }

    #[test]
    fn an_address_known_to_be_unverified_counts_in_no_claim() {
        for claim in ["email", "preferred_username", "login"] {
            let mut token = json!({"email": "ada@example.com", "email_verified": false});
            token[claim] = "ada@example.com".into();
            assert!(!has_role(&by_claim(claim, true), token.clone()), "{claim}");
            token["email_verified"] = true.into();
            assert!(has_role(&by_claim(claim, false), token), "{claim}");
        }
    }

    #[test]
    fn only_a_verified_phone_number_gives_a_role() {
        let settings = "groups-claim = 'phone_number'\ngroups.'+1555'.'*' = 'admin'";
        for is_verified in [true, false] {
            let token = json!({"phone_number": "+1555", "phone_number_verified": is_verified});
            assert_eq!(has_role(settings, token), is_verified);
        }
    }

    #[test]
    fn a_domain_matches_whole() {
        for email in [
            "a@notexample.com",
            "a@sub.example.com",
            "a@example.com.example.org",
            "\"a@example.com\"@example.org",
            "example.com",
        ] {
            let token = json!({"email": email, "email_verified": true});
            assert!(!has_role("domains.'example.com'.'*' = 'admin'", token));
        }
    }

    #[test]
    fn a_private_google_account_is_not_in_its_addresses_domain() {
        let settings = "domains.'example.com'.'*' = 'admin'";
        let mut token = json!({
            "iss": "https://accounts.google.com", "email": "a@example.com", "email_verified": true
        });
        assert!(!has_role(settings, token.clone()));
        token["hd"] = "example.com".into();
        assert!(has_role(settings, token));
    }

    #[test]
    fn an_explanation_is_bounded_and_printable() {
        let groups = Vec::from_iter((0..500).map(|n| format!("g\n\u{1b}{n}")));
        let claims = Claims::new(json!({ "groups": groups }));
        let text = explain(&config("[groups]"), &claims);
        assert!(text.starts_with(r#"received in "groups": "g 0", "g 1""#));
        assert!(text.ends_with(r#""g 29" and 470 more"#), "{text}");
    }

    #[test]
    fn a_named_environment_narrows_its_own_group_only() {
        let [developers, leads, staging] = [
            json!({"*": "editor", "prod": "viewer"}),
            json!({"*": "approver"}),
            json!({"staging": "admin"}),
        ]
        .map(|roles| Roles::deserialize(roles).unwrap());
        assert_eq!(
            token_of(vec![&developers, &staging])["roles"],
            json!({"*": "editor", "prod": "viewer", "staging": "admin"})
        );
        assert_eq!(
            token_of(vec![&developers, &leads]),
            json!({"roles": {"*": "approver", "prod": "approver"}})
        );
    }
}
