//! The recipes of docs/operations/sign-in.md against a mock with each provider's discovery document and token.
//!
//! The mock signs with Ed25519, for which a test can generate a key. The suites cover RS256 with real providers.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Json, Response};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use http::{HeaderMap, StatusCode, Uri};
use openidconnect::url::{Url, form_urlencoded};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use super::*;

const SECRET: &str = "s3cret/of+pennon";
const REDIRECT: &str = "http://127.0.0.1:7411/callback";
const BASIC: &str = "client_secret_basic";
const POST: &str = "client_secret_post";
const GROUP_ID: &str = "8f2b6c1e-5d0a-4c37-9b1f-3e7a2d94c6b0";

struct Mock {
    /// What follows the host in the issuer.
    path: &'static str,
    authorize: &'static str,
    /// Those of the discovery document.
    scopes: &'static str,
    methods: &'static [&'static str],
    /// How the client is registered.
    method: &'static str,
    token: Value,
    /// Null makes the endpoint fail.
    user_info: Value,
    /// Replaces the token endpoint with an error page that repeats the request.
    is_broken: bool,
    signs_user_info: bool,
    /// Makes a JWT of a header and claims, given these and the provider's signature.
    seal: fn(&str, &str) -> String,
}

fn mock(token: Value) -> Mock {
    Mock {
        path: "",
        authorize: "/authorize",
        scopes: "openid profile email offline_access",
        methods: &[BASIC, POST, "private_key_jwt"],
        method: BASIC,
        token,
        user_info: Value::Null,
        is_broken: false,
        signs_user_info: false,
        seal: |message, signature| format!("{message}.{signature}"),
    }
}

struct Running {
    mock: Mock,
    origin: String,
    key: KeyPair,
}

fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

impl Running {
    fn issuer(&self) -> String {
        format!("{}{}", self.origin, self.mock.path)
    }

    fn discovery(&self) -> Value {
        let Self { mock, origin, .. } = self;
        json!({
            "issuer": self.issuer(),
            "authorization_endpoint": format!("{origin}{}", mock.authorize),
            "op_policy_uri": "",
            "claims_parameter_supported": "no",
            "token_endpoint": format!("{origin}/token"),
            "userinfo_endpoint": format!("{origin}/userinfo"),
            "jwks_uri": format!("{origin}/keys"),
            "response_types_supported": ["code", "id_token", "code id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256", "EdDSA", "HS256", "none"],
            "scopes_supported": Vec::from_iter(mock.scopes.split_whitespace()),
            "token_endpoint_auth_methods_supported": mock.methods
        })
    }

    /// The code is the nonce, which a real provider would have stored with it.
    fn token(&self, headers: &HeaderMap, body: &str) -> Response {
        if self.mock.is_broken {
            let page = format!("<h1>Blocked</h1>\n{body} {:?}", headers.get(AUTHORIZATION));
            return (StatusCode::BAD_GATEWAY, page).into_response();
        }
        let form = BTreeMap::from_iter(form_urlencoded::parse(body.as_bytes()));
        let basic = BASE64_STANDARD.encode("pennon:s3cret%2Fof%2Bpennon");
        let method = match (headers.get(AUTHORIZATION), form.get("client_secret")) {
            (Some(header), None) if *header == format!("Basic {basic}") => BASIC,
            (None, Some(secret)) if secret == SECRET => POST,
            _ => "none",
        };
        if method != self.mock.method {
            let refusal = Json(json!({"error": "invalid_client"}));
            return (StatusCode::UNAUTHORIZED, refusal).into_response();
        }
        let mut claims = json!({
            "iss": self.issuer(), "sub": "u1", "aud": "pennon", "nonce": form["code"],
            "iat": 1_700_000_000, "exp": 9_000_000_000_u64
        });
        for (name, value) in self.mock.token.as_object().unwrap() {
            claims[name] = value.clone();
        }
        // Sign-in uses neither `expires_in` nor `scope`, whose types are wrong here.
        Json(json!({"access_token": "opaque", "id_token": self.jwt(&claims), "expires_in": "3600", "scope": ["openid"]}))
            .into_response()
    }

    fn jwt(&self, claims: &Value) -> String {
        let header = base64(r#"{"alg":"EdDSA","kid":"k","typ":"JWT"}"#);
        let signed = format!("{header}.{}", base64(claims.to_string()));
        let signature = base64(self.key.sign(signed.as_bytes()).unwrap());
        (self.mock.seal)(&signed, &signature)
    }
}

async fn respond(
    State(running): State<Arc<Running>>,
    url: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    let path = running.mock.path.trim_end_matches('/');
    let found = match url.path() {
        "/token" => return running.token(&headers, &body),
        "/userinfo" if running.mock.signs_user_info => {
            return running.jwt(&running.mock.user_info).into_response();
        }
        "/userinfo" => running.mock.user_info.clone(),
        "/keys" => json!({"keys": [{
            "kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": "k",
            "x": base64(running.key.public_key_raw())
        }]}),
        other if other == format!("{path}/.well-known/openid-configuration") => running.discovery(),
        _ => Value::Null,
    };
    match found {
        Value::Null => (StatusCode::NOT_FOUND, "no such\r\npage").into_response(),
        found => Json(found).into_response(),
    }
}

/// The first TOML block under a heading of the manual, without the lines that differ in a test.
fn recipe(heading: &str) -> String {
    let manual = include_str!("../../../../docs/operations/sign-in.md");
    let (_, section) = manual.split_once(&format!("# {heading}\n")).unwrap();
    let (_, block) = section.split_once("```toml\n").unwrap();
    let lines = block.lines().take_while(|line| *line != "```");
    let own = |line: &str| {
        ["issuer", "client-id", "client-secret-file"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    Vec::from_iter(lines.filter(|line| !own(line))).join("\n")
}

/// Returns the requested scopes, and the outcome.
async fn sign_in(settings: &str, mock: Mock) -> (String, Result<Person, SignInError>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let running = Arc::new(Running {
        mock,
        origin: format!("http://{}", listener.local_addr().unwrap()),
        key: KeyPair::generate_for(&PKCS_ED25519).unwrap(),
    });
    let issuer = running.issuer();
    let router = axum::Router::new().fallback(respond).with_state(running);
    let _server = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future()));

    let folder = tempfile::tempdir().unwrap();
    let [secret, file] = ["secret", "oidc.toml"].map(|name| folder.path().join(name));
    std::fs::write(&secret, SECRET).unwrap();
    let head =
        format!("issuer = '{issuer}'\nclient-id = 'pennon'\nclient-secret-file = {secret:?}");
    std::fs::write(&file, format!("{head}\n{settings}")).unwrap();
    let provider = Provider::read(&file).unwrap();

    let started = provider.start(REDIRECT).await.unwrap();
    let url = Url::parse(&started.url).unwrap();
    let query = BTreeMap::from_iter(url.query_pairs());
    let request = build!(api::SignIn {
        code: query["nonce"].to_string(),
        redirect_uri: REDIRECT.into(),
        nonce: started.nonce,
        code_verifier: started.code_verifier
    });
    (query["scope"].to_string(), provider.finish(request).await)
}

/// Expects Ada as an admin, and returns the requested scopes.
async fn admits(settings: &str, mock: Mock) -> String {
    let (scopes, outcome) = sign_in(settings, mock).await;
    let person = outcome.unwrap();
    assert_eq!(person.name, "ada@example.com");
    assert_eq!(person.roles, roles_everywhere("admin"));
    scopes
}

async fn refusal(settings: &str, mock: Mock) -> String {
    sign_in(settings, mock).await.1.unwrap_err().to_string()
}

/// Adds a verified address.
fn roles_everywhere(role: &str) -> Roles {
    serde_json::from_value(json!({"*": role})).unwrap()
}

fn ada(mut claims: Value) -> Value {
    claims["email"] = "ada@example.com".into();
    claims["email_verified"] = true.into();
    claims
}

fn member() -> Mock {
    mock(ada(json!({"groups": ["platform"]})))
}

#[tokio::test]
async fn keycloak_is_not_asked_for_a_groups_scope() {
    let keycloak = Mock {
        path: "/realms/company",
        scopes: "openid acr basic email profile roles web-origins microprofile-jwt",
        ..mock(ada(
            json!({"typ": "ID", "azp": "pennon", "groups": ["/platform"]}),
        ))
    };
    let scopes = admits(&recipe("Keycloak"), keycloak).await;
    assert_eq!(scopes, "openid email profile");
}

#[tokio::test]
async fn roles_come_from_a_nested_claim() {
    let token = ada(json!({"realm_access": {"roles": ["offline_access", "platform"]}}));
    let settings = "groups-claim = 'realm_access.roles'\ngroups.platform.'*' = 'admin'";
    admits(settings, mock(token)).await;
}

fn entra(mut token: Value) -> Mock {
    token["ver"] = "2.0".into();
    token["name"] = "Ada".into();
    token["preferred_username"] = "ada@example.com".into();
    Mock {
        path: "/tenant/v2.0",
        methods: &[POST, "private_key_jwt", BASIC],
        ..mock(token)
    }
}

#[tokio::test]
async fn entra_sends_group_ids_and_no_verified_address() {
    let scopes = admits(&recipe("Entra ID"), entra(json!({"groups": [GROUP_ID]}))).await;
    assert_eq!(scopes, "openid email profile");
}

#[tokio::test]
async fn entras_overage_is_explained() {
    let sources = json!({"src1": {"endpoint": "https://graph.invalid/getMemberObjects"}});
    for token in [
        json!({"_claim_names": {"groups": "src1"}, "_claim_sources": sources}),
        json!({"hasgroups": true}),
    ] {
        let why = refusal(&recipe("Entra ID"), entra(token)).await;
        assert!(why.contains("above 200 groups"), "{why}");
    }
}

#[tokio::test]
async fn an_overage_is_explained_to_someone_who_keeps_a_lesser_role() {
    let settings = "groups.sre.'*' = 'editor'\ndomains.'example.com'.'*' = 'viewer'";
    for (claims, is_warned) in [
        (json!({"_claim_names": {"groups": "src1"}}), true),
        (json!({"groups": []}), false),
    ] {
        let person = sign_in(settings, mock(ada(claims))).await.1.unwrap();
        assert_eq!(person.roles, roles_everywhere("viewer"));
        let explains = |warning: String| warning.contains("above 200 groups");
        assert_eq!(person.warning.is_some_and(explains), is_warned);
    }
}

/// In the code flow, Okta's ID token is thin.
fn okta() -> Mock {
    Mock {
        authorize: "/oauth2/default/v1/authorize",
        scopes: "openid email profile address phone offline_access",
        user_info: ada(json!({"sub": "u1", "updated_at": 1_700_000_000, "groups": ["platform"]})),
        ..mock(json!({"ver": 1, "amr": ["pwd"], "idp": "00o1", "email": "ada@example.com"}))
    }
}

#[tokio::test]
async fn okta_has_groups_and_the_verification_in_the_user_info() {
    let scopes = admits(&recipe("Okta"), okta()).await;
    assert_eq!(scopes, "openid email profile groups");
    admits("domains.'example.com'.'*' = 'admin'", okta()).await;
    let released = "groups-claim = 'email'\ngroups.'ada@example.com'.'*' = 'admin'";
    admits(released, okta()).await;
}

#[tokio::test]
async fn auth0_sends_a_text_timestamp_and_a_namespaced_claim() {
    let auth0 = Mock {
        path: "/",
        method: POST,
        ..mock(ada(json!({
            "sub": "auth0|1", "nickname": "ada", "updated_at": "2025-03-04T05:06:07.890Z",
            "https://flags.example.com/roles": ["platform"]
        })))
    };
    admits(&recipe("Auth0"), auth0).await;
}

#[tokio::test]
async fn google_has_no_groups() {
    let google = |email: &str, is_verified: bool| Mock {
        scopes: "openid email profile",
        ..mock(json!({
            "azp": "pennon", "hd": "example.com", "email": email, "email_verified": is_verified
        }))
    };
    let settings = recipe("Google");
    let scopes = admits(&settings, google("ada@example.com", true)).await;
    assert_eq!(scopes, "openid email profile");
    let (_, colleague) = sign_in(&settings, google("bob@example.com", true)).await;
    assert_eq!(colleague.unwrap().roles, roles_everywhere("viewer"));
    let why = refusal(&settings, google("ada@example.com", false)).await;
    assert!(
        why.contains(r#""ada@example.com" is not verified"#),
        "{why}"
    );
}

#[tokio::test]
async fn dex_is_asked_for_groups() {
    let dex = Mock {
        path: "/dex",
        scopes: "openid email groups profile offline_access",
        ..mock(ada(json!({"name": "Ada", "groups": ["example:platform"]})))
    };
    let scopes = admits(&recipe("Dex"), dex).await;
    assert_eq!(scopes, "openid email profile groups");
}

#[tokio::test]
async fn zitadel_has_several_audiences_and_roles_as_keys() {
    let roles = json!({"platform": {"2019": "example.zitadel.cloud"}});
    let zitadel = Mock {
        user_info: ada(json!({"sub": "u1", "urn:zitadel:iam:org:project:roles": roles})),
        ..mock(json!({"aud": ["pennon", "2018"], "azp": "pennon", "client_id": "pennon"}))
    };
    admits(&recipe("Zitadel"), zitadel).await;
}

#[tokio::test]
async fn a_token_for_another_client_is_refused() {
    for token in [
        json!({"aud": ["pennon", "other"]}),
        json!({"aud": ["pennon", "other"], "azp": "other"}),
        json!({"aud": "other", "azp": "pennon"}),
    ] {
        let why = refusal(&recipe("Set up"), mock(token)).await;
        assert!(why.contains("audience"), "{why}");
    }
}

#[tokio::test]
async fn the_secret_is_posted_where_only_that_is_offered() {
    let post = |methods| Mock {
        methods,
        method: POST,
        ..member()
    };
    admits(&recipe("Set up"), post(&[POST])).await;
    let why = refusal(&recipe("Set up"), post(&[BASIC, POST])).await;
    assert!(why.contains("invalid_client"), "{why}");
}

#[tokio::test]
async fn default_scopes_follow_discovery() {
    for (scopes, expected) in [
        ("", "openid email profile groups"),
        ("openid email phone profile", "openid email profile"),
        ("openid groups email", "openid email groups"),
    ] {
        let scopes = admits(&recipe("Set up"), Mock { scopes, ..member() }).await;
        assert_eq!(scopes, expected);
    }
    let settings = "scopes = ['openid', 'groups']\ngroups.platform.'*' = 'admin'";
    assert_eq!(admits(settings, member()).await, "openid groups");
}

#[tokio::test]
async fn a_refusal_names_what_was_received() {
    let other = mock(ada(json!({"groups": ["/platform", "sales"]})));
    assert_eq!(
        refusal(&recipe("Set up"), other).await,
        "no group of ada@example.com has a role here; ask an admin \
         (received in \"groups\": \"/platform\", \"sales\")"
    );
    let without = Mock {
        user_info: json!({"sub": "u1"}),
        ..mock(json!({"roles": ["platform"]}))
    };
    let why = refusal(&recipe("Set up"), without).await;
    assert!(why.contains(r#"no claim "groups", only "roles", "sub""#));
}

#[tokio::test]
async fn the_user_info_of_another_person_is_refused() {
    let mut okta = okta();
    okta.user_info["sub"] = "u2".into();
    let why = refusal(&recipe("Okta"), okta).await;
    assert!(why.contains("another person"), "{why}");
}

#[tokio::test]
async fn an_error_page_is_quoted_without_the_secret() {
    let why = refusal(&recipe("Set up"), mock(json!({}))).await;
    assert!(why.ends_with("404 Not Found: no such page"), "{why}");
    for method in [BASIC, POST] {
        let broken = Mock {
            is_broken: true,
            ..member()
        };
        let why = refusal(&format!("client-auth = '{method}'\n[groups]"), broken).await;
        assert!(why.contains("<h1>Blocked</h1> grant_type="), "{why}");
        assert!(why.contains("&code=[redacted]&"), "{why}");
        let secret = match method {
            BASIC => r#"Some("Basic [redacted]")"#,
            _ => "&client_secret=[redacted]&",
        };
        assert!(why.contains(secret) && !why.contains("s3cret"), "{why}");
    }
}

#[tokio::test]
async fn unused_claims_can_have_any_type() {
    let token = ada(json!({
        "groups": ["platform"], "amr": "pwd", "address": "Main Street", "phone_number": 5_550_100,
        "updated_at": "1700000000", "locale": {"language": "en"}, "auth_time": "now", "acr": 1
    }));
    admits(&recipe("Set up"), mock(token)).await;
}

#[tokio::test]
async fn user_info_can_be_signed() {
    let signing = Mock {
        signs_user_info: true,
        ..okta()
    };
    admits(&recipe("Okta"), signing).await;
}

#[tokio::test]
async fn the_verified_claims_must_be_right() {
    for (token, expected) in [
        (json!({"exp": 1_700_000_001}), "expired"),
        (json!({"nonce": "other"}), "nonce mismatch"),
        (json!({"nonce": null}), "missing nonce"),
        (json!({"iss": "https://other.example"}), "issuer"),
    ] {
        let why = refusal(&recipe("Set up"), mock(token)).await;
        assert!(
            why.starts_with("invalid ID token") && why.contains(expected),
            "{why}"
        );
    }
}

/// The same claims, signed with a shared secret under another algorithm's name.
fn resealed(message: &str, algorithm: &str, secret: &str) -> String {
    let header = base64(json!({"alg": algorithm}).to_string());
    let message = format!("{header}.{}", message.split_once('.').unwrap().1);
    let signature = base64(hmac_sha256::HMAC::mac(&message, secret));
    format!("{message}.{signature}")
}

#[tokio::test]
async fn the_client_secret_can_sign() {
    let seal: fn(&str, &str) -> String = |message, _| resealed(message, "HS256", SECRET);
    admits(&recipe("Set up"), Mock { seal, ..member() }).await;
}

#[tokio::test]
async fn a_wrong_signature_is_refused() {
    let seals: [fn(&str, &str) -> String; 5] = [
        |message, _| format!("{message}.{}", base64([7; 64])),
        |message, _| format!("{message}."),
        |message, _| resealed(message, "HS256", "another secret"),
        |message, _| resealed(message, "RS256", SECRET),
        |message, _| resealed(message, "none", SECRET),
    ];
    for seal in seals {
        let why = refusal(&recipe("Set up"), Mock { seal, ..member() }).await;
        assert!(why.contains("verifies the signature"), "{why}");
    }
}
