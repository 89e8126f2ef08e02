//! Keys come from files, so that time can be paused. One test has an issuer on loopback.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures_util::future::join_all;
use pennon_raft_store::disk::MemoryDisk;
use pennon_raft_store::raft::Blocking;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;

use super::*;

const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
const NOW_MS: u64 = 1_800_000_000_000;
const NOW: u64 = NOW_MS / 1_000;

fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

#[derive(Debug)]
struct StoppedClock;

impl pennon_cluster::clock::Clock for StoppedClock {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn unix_ms(&self) -> u64 {
        NOW_MS
    }
}

struct Signer {
    id: &'static str,
    key: KeyPair,
}

impl Signer {
    fn new(id: &'static str) -> Self {
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        Self { id, key }
    }

    fn public(&self) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "kid": self.id, "x": base64(self.key.public_key_raw())})
    }

    /// A valid JWT, but for these fields of its header and its claims.
    fn sign_with(&self, header: Value, claims: Value) -> String {
        let parts = [
            (json!({"alg": "EdDSA", "kid": self.id}), header),
            (
                json!({"iss": ISSUER, "aud": ["pennon"], "sub": "shop", "exp": NOW + 600}),
                claims,
            ),
        ];
        let parts = parts.map(|(mut usual, own)| {
            let fields = usual.as_object_mut().unwrap();
            fields.extend(own.as_object().unwrap().clone());
            base64(usual.to_string())
        });
        let signed = parts.join(".");
        format!(
            "{signed}.{}",
            base64(self.key.sign(signed.as_bytes()).unwrap())
        )
    }

    fn sign(&self, claims: Value) -> String {
        self.sign_with(json!({}), claims)
    }
}

fn entry(token: &str, more: &str) -> String {
    format!("[[workload]]\nissuer = '{ISSUER}'\naudience = 'pennon'\ntoken = '{token}'\n{more}\n")
}

fn shop(token: &str, keys: &str) -> String {
    entry(token, &format!("claims.sub = 'shop'\njwks-file = '{keys}'"))
}

/// The files and the data directory of a node.
struct Machine {
    files: TempDir,
    disk: Arc<MemoryDisk>,
}

impl Machine {
    fn new(workloads: &str) -> Self {
        let machine = Self {
            files: TempDir::new().unwrap(),
            disk: Arc::new(MemoryDisk::new()),
        };
        machine.write("workloads.toml", workloads);
        machine
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.files.path().join(name), text).unwrap();
    }

    fn publish(&self, name: &str, signers: &[&Signer]) {
        let keys = Vec::from_iter(signers.iter().map(|signer| signer.public()));
        self.write(name, &json!({"keys": keys}).to_string());
    }

    async fn start(&self) -> Arc<Workloads> {
        let file = WorkloadsFile::read(&self.files.path().join("workloads.toml")).unwrap();
        let saved = SavedKeys {
            disk: self.disk.clone(),
            blocking: Blocking::Inline,
            clock: Arc::new(StoppedClock),
        };
        Workloads::start(file, saved, CancellationToken::new()).await
    }
}

async fn one_cluster() -> (Machine, Signer, Arc<Workloads>) {
    let machine = Machine::new(&shop("shoptoken", "keys.json"));
    let signer = Signer::new("k1");
    machine.publish("keys.json", &[&signer]);
    let workloads = machine.start().await;
    sleep(Duration::from_secs(11)).await;
    (machine, signer, workloads)
}

/// The ID of the token or the refusal, as a request gets them.
async fn outcome(workloads: &Workloads, jwt: &str) -> String {
    let token = match workloads.remembered(jwt, NOW_MS) {
        Some(token) => Ok(token),
        None => workloads.verify(jwt, NOW_MS).await,
    };
    token.map_or_else(|why| why.to_string(), |token| token.to_string())
}

#[tokio::test(start_paused = true)]
async fn a_refusal_says_which_check_failed() {
    let (_machine, signer, workloads) = one_cluster().await;
    let with_header = |header| signer.sign_with(header, json!({}));
    for (jwt, expected) in [
        (signer.sign(json!({})), "shoptoken"),
        (
            signer.sign(json!({"aud": "pennon", "nbf": NOW + 59})),
            "shoptoken",
        ),
        (
            signer.sign(json!({"iss": "https://a.example"})),
            "its issuer \"https://a.example\"",
        ),
        (
            signer.sign(json!({"aud": ["api"]})),
            "its audience [\"api\"]",
        ),
        (signer.sign(json!({"aud": null})), "its audience null"),
        (
            signer.sign(json!({"sub": "shop2"})),
            "its claims: sub = \"shop2\"",
        ),
        (signer.sign(json!({"sub": ["shop"]})), "its claims"),
        (signer.sign(json!({"exp": NOW})), "has expired"),
        (signer.sign(json!({"exp": null})), "no expiry time"),
        (signer.sign(json!({"nbf": NOW + 61})), "not valid yet"),
        (
            signer.sign(json!({"padding": "x".repeat(13_000)})),
            "longer than",
        ),
        (
            with_header(json!({"alg": "none"})),
            "its algorithm \"none\"",
        ),
        (
            with_header(json!({"alg": "HS256"})),
            "its algorithm \"HS256\"",
        ),
        (with_header(json!({"alg": "RS256"})), "signature is wrong"),
        (with_header(json!({"crit": ["b64"]})), "malformed"),
        (Signer::new("k1").sign(json!({})), "signature is wrong"),
        (
            Signer::new("k2").sign(json!({})),
            "does not list its key \"k2\"",
        ),
        ("eyJ.e30.".into(), "malformed"),
    ] {
        let outcome = outcome(&workloads, &jwt).await;
        assert!(outcome.contains(expected), "{expected}: {outcome}");
        assert!(!outcome.contains(&jwt));
    }
}

#[tokio::test(start_paused = true)]
async fn a_jwt_that_is_cut_or_changed_at_any_byte_is_refused() {
    let (_machine, signer, workloads) = one_cluster().await;
    let jwt = signer.sign(json!({}));
    assert_eq!(outcome(&workloads, &jwt).await, "shoptoken");
    for at in 0..jwt.len() {
        let (before, after) = (&jwt[..at], &jwt[at + 1..]);
        let changed = ["A", "_", ".", "é"].map(|text| format!("{before}{text}{after}"));
        for damaged in changed.iter().map(String::as_str).chain([before]) {
            let is_accepted = outcome(&workloads, damaged).await == "shoptoken";
            assert_eq!(is_accepted, damaged == jwt, "{damaged}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_verdict_ends_with_its_jwt() {
    let (_machine, signer, workloads) = one_cluster().await;
    let jwt = signer.sign(json!({}));
    let token = workloads.verify(&jwt, NOW_MS).await.ok();
    assert_eq!(workloads.remembered(&jwt, NOW_MS + 599_999), token);
    assert_eq!(workloads.remembered(&jwt, NOW_MS + 600_000), None);
}

#[tokio::test(start_paused = true)]
async fn keys_belong_to_their_entry_and_not_to_the_issuers_name() {
    let staging = entry(
        "stagingtoken",
        "claims.sub = 'test'\njwks-file = 'staging.json'",
    );
    let machine = Machine::new(&(shop("productiontoken", "production.json") + &staging));
    let [production, staging] = ["k1", "k1"].map(Signer::new);
    machine.publish("production.json", &[&production]);
    machine.publish("staging.json", &[&staging]);
    let workloads = machine.start().await;
    for (signer, subject, expected) in [
        (&production, "shop", "productiontoken"),
        (&staging, "test", "stagingtoken"),
        (
            &staging,
            "shop",
            "no workload matches its claims: sub = \"shop\"",
        ),
    ] {
        let jwt = signer.sign(json!({"sub": subject}));
        assert_eq!(outcome(&workloads, &jwt).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_key_works_at_once_and_a_withdrawn_one_ends() {
    let (machine, old, workloads) = one_cluster().await;
    let old = old.sign(json!({}));
    assert_eq!(outcome(&workloads, &old).await, "shoptoken");
    let new = Signer::new("k2");
    machine.publish("keys.json", &[&new]);
    assert_eq!(outcome(&workloads, &new.sign(json!({}))).await, "shoptoken");
    sleep(Duration::from_secs(11)).await;
    assert!(outcome(&workloads, &old).await.contains("does not list"));
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_unknown_keys_causes_one_fetch_in_ten_seconds() {
    let (_machine, _, workloads) = one_cluster().await;
    let jwt = Signer::new("unknown").sign(json!({}));
    let fetches = || workloads.entries()[0].1.state().fetches;
    let before = fetches();
    for _ in 0..295 {
        let refusals = join_all((0..5).map(|_| workloads.verify(&jwt, NOW_MS))).await;
        assert!(refusals.iter().all(Result::is_err));
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(fetches() - before, 3);
}

#[tokio::test(start_paused = true)]
async fn saved_keys_outlast_a_restart_without_the_issuer() {
    let (machine, signer, _) = one_cluster().await;
    machine.write("keys.json", "Bad Gateway");
    let workloads = machine.start().await;
    assert_eq!(
        outcome(&workloads, &signer.sign(json!({}))).await,
        "shoptoken"
    );
    let unknown = Signer::new("k2").sign(json!({}));
    let refused = workloads.verify(&unknown, NOW_MS).await;
    assert!(matches!(refused, Err(JwtError::StaleKeys { .. })));
    assert_eq!(workloads.problems(None, NOW_MS), [(1, "keys")]);
}

#[tokio::test(start_paused = true)]
async fn a_jwt_that_can_never_pass_is_refused_for_good_while_the_issuer_is_down() {
    let (machine, _, _) = one_cluster().await;
    machine.write("keys.json", "Bad Gateway");
    let workloads = machine.start().await;
    for (claims, expected) in [
        (json!({"iat": NOW - 1}), "does not list its key"),
        (json!({"exp": NOW}), "has expired"),
        (json!({"iat": NOW}), "cannot be refreshed now"),
    ] {
        let outcome = outcome(&workloads, &Signer::new("k0").sign(claims)).await;
        assert!(outcome.contains(expected), "{outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_file_counts_within_thirty_seconds_unless_it_is_invalid() {
    let (machine, signer, workloads) = one_cluster().await;
    let jwt = signer.sign(json!({}));
    assert_eq!(outcome(&workloads, &jwt).await, "shoptoken");
    for (text, expected, problems) in [
        ("[[workload]".into(), "shoptoken", vec![(0, "file")]),
        (shop("othertoken", "keys.json"), "othertoken", vec![]),
        (String::new(), "no workload has its issuer", vec![]),
    ] {
        machine.write("workloads.toml", &text);
        sleep(RELOAD_PERIOD).await;
        assert!(outcome(&workloads, &jwt).await.starts_with(expected));
        assert_eq!(workloads.problems(None, NOW_MS), problems);
    }
}

#[test]
fn a_wrong_file_is_refused_with_what_is_expected() {
    for (text, expected) in [
        (
            entry("shoptoken", "claims.ref = 'refs/heads/main'"),
            "must name the owner",
        ),
        (
            entry("shoptoken", "claims.repository = 'a/b'"),
            "must name the owner",
        ),
        (
            entry("shoptoken", "claims.sub = 'repo:a/*'"),
            "compared exactly",
        ),
        (entry("shoptoken", "claims.sub = ['a', 'b']"), "one text"),
        (entry("shoptoken", "claims.sub = ''"), "one text"),
        ("[workload]".into(), "double brackets"),
        (entry("shoptoken", ""), "missing field `claims`"),
        (
            entry("pn_server_abcdefgh_secret", "claims.sub = 'a'"),
            "the ID of a stored token",
        ),
        (
            entry(
                "shoptoken",
                "claims.sub = 'a'\njwks-url = 'http://a.example'",
            ),
            "https URL",
        ),
        (
            shop("shoptoken", "k").replace("'pennon'", "''"),
            "must not be empty",
        ),
    ] {
        let why = config::parse(&text, Path::new("/")).err().unwrap();
        assert!(why.contains(expected) && !why.contains("secret"), "{why}");
    }
}

#[tokio::test]
async fn discovery_finds_keys_only_at_the_issuer() {
    let signer = Signer::new("k1");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let mut router = axum::Router::new();
    let mut serve = |path: &str, body: Value| {
        let handler = axum::routing::get(async move || axum::Json(body));
        router = std::mem::take(&mut router).route(path, handler);
    };
    serve("/keys", json!({"keys": [signer.public()]}));
    let elsewhere = origin.replace("127.0.0.1", "localhost");
    for (name, issuer, host) in [
        ("good", "good", &origin),
        ("moved", "moved", &elsewhere),
        ("other", "good", &origin),
    ] {
        let document =
            json!({"issuer": format!("{origin}/{issuer}"), "jwks_uri": format!("{host}/keys")});
        serve(
            &format!("/{name}/.well-known/openid-configuration"),
            document,
        );
    }
    let _server = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future()));
    for (name, expected) in [
        ("good", "pipelinetoken"),
        ("moved", "set jwks-url"),
        ("other", "that of the issuer"),
        ("missing", "404"),
    ] {
        let issuer = format!("{origin}/{name}");
        let file = entry("pipelinetoken", "claims.repository_id = 4711").replace(ISSUER, &issuer);
        let machine = Machine::new(&file);
        let jwt = signer.sign(json!({"iss": issuer, "repository_id": "4711"}));
        let outcome = match machine.start().await.verify(&jwt, NOW_MS).await {
            Err(JwtError::StaleKeys { cause, .. }) => cause,
            other => other.unwrap().to_string(),
        };
        assert!(outcome.contains(expected), "{name}: {outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_can_match_a_namespace() {
    let claims = "claims = { 'kubernetes.io' = { namespace = 'shop' } }\njwks-file = 'keys.json'";
    let machine = Machine::new(&entry("shoptoken", claims));
    let signer = Signer::new("k1");
    machine.publish("keys.json", &[&signer]);
    let workloads = machine.start().await;
    let refusal = r#"no workload matches its claims: "kubernetes.io".namespace = "#;
    for (claim, expected) in [
        (
            json!({"namespace": "shop", "pod": {"name": "a"}}),
            "shoptoken".to_owned(),
        ),
        (
            json!({"namespace": "shop-2"}),
            format!("{refusal}\"shop-2\""),
        ),
        (json!("shop"), format!("{refusal}null")),
    ] {
        let jwt = signer.sign(json!({"kubernetes.io": claim}));
        assert_eq!(outcome(&workloads, &jwt).await, expected);
    }
}

/// What a cluster would store of this signer, fetched a second ago.
fn stored(name: String, signer: &Signer) -> StoredKeys {
    let keys = pennon_raft_store::values::IssuerKeys {
        issuer: ISSUER.into(),
        keys: vec![signer.public().as_object().unwrap().clone()],
        fetched_ms: NOW_MS - 1_000,
    };
    StoredKeys {
        revision: 1,
        by_source: [(name, keys)].into(),
    }
}

#[tokio::test]
async fn stored_keys_stand_in_only_for_their_own_url_and_never_for_a_file() {
    // It is bound, so that no other test gets it, but refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap().port();
    let url = |path: &str| {
        format!("claims.sub = '{path}'\njwks-url = 'http://127.0.0.1:{closed}/{path}'")
    };
    let entries = [
        entry("shoptoken", &url("shop")),
        entry("othertoken", &url("other")),
        entry(
            "filetoken",
            "claims.sub = 'file'\njwks-file = 'missing.json'",
        ),
    ];
    let machine = Machine::new(&entries.concat());
    let workloads = machine.start().await;
    let names = Vec::from_iter(
        workloads
            .entries()
            .iter()
            .map(|(entry, _)| replicated::name(&entry.source)),
    );
    assert_eq!(names[2], None);
    let signer = Signer::new("k1");
    workloads.set_stored(stored(names[0].clone().unwrap(), &signer));
    assert_eq!(
        outcome(&workloads, &signer.sign(json!({}))).await,
        "shoptoken"
    );
    for subject in ["other", "file"] {
        let refusal = outcome(&workloads, &signer.sign(json!({"sub": subject}))).await;
        assert!(refusal.starts_with("no workload matches"), "{refusal}");
    }
}
