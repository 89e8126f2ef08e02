//! A pipeline in GitHub Actions, against a mock of GitHub. `scripts/suite sdks` has pods, with a real API server.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::json;

use crate::support::{Folder, Process, Single, eventually, respond_with, run};
use crate::tokens::{closed, with_token};

const AUDIENCE: &str = "https://flags.example.com";

fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

struct Pipeline {
    node: Single,
    admin: String,
    github: String,
    /// How many JWTs GitHub has issued.
    issued: Arc<AtomicUsize>,
    folder: Folder,
}

impl Pipeline {
    /// Only the main branch of the repository 4711 has an entry.
    fn new() -> Self {
        Self::with_lifetime(300)
    }

    /// Each JWT lasts so many seconds.
    fn with_lifetime(lifetime: i64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let github = format!("http://{}", listener.local_addr().unwrap());
        let issued = Arc::new(AtomicUsize::new(0));
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let (issuer, count) = (github.clone(), issued.clone());
        respond_with(listener, move |head, _| {
            let path = head.split(' ').nth(1).unwrap();
            let body = match path.strip_prefix("/job?branch=") {
                Some(query) if head.contains("Bearer job-secret") => {
                    let (branch, audience) = query.split_once("&audience=").unwrap();
                    let audience =
                        percent_encoding::percent_decode_str(audience).decode_utf8_lossy();
                    let now = jiff::Timestamp::now().as_second();
                    // It seems to last three seconds, so that the CLI renews it soon.
                    let claims = json!({
                        "iss": issuer, "aud": audience, "repository_id": "4711", "ref": format!("refs/heads/{branch}"),
                        "sub": "repo:acme/flags", "actor": "ada", "run_id": "42",
                        "iat": now + lifetime - 3, "exp": now + lifetime,
                    });
                    let header = base64(r#"{"alg":"EdDSA","kid":"k"}"#);
                    let signed = format!("{header}.{}", base64(claims.to_string()));
                    let signature = base64(key.sign(signed.as_bytes()).unwrap());
                    count.fetch_add(1, Ordering::Relaxed);
                    json!({"value": format!("{signed}.{signature}")})
                }
                None if path == "/keys" => {
                    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": base64(key.public_key_raw())}]})
                }
                _ => json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}),
            };
            body.to_string()
        });
        let folder = Folder::new();
        let file = folder.path("workloads.toml");
        let entry = format!(
            "[[workload]]\nissuer = '{github}'\naudience = '{AUDIENCE}'\ntoken = 'pipeline'\n\
             claims = {{ repository_id = 4711, ref = 'refs/heads/main' }}\n"
        );
        std::fs::write(&file, entry).unwrap();
        let (node, admin) = closed(&[("PENNON_WORKLOADS_FILE", file.to_str().unwrap())]);
        Self {
            node,
            admin,
            github,
            issued,
            folder,
        }
    }

    fn as_admin(&self, line: &str) -> crate::support::Said {
        with_token(&self.node, &self.admin, line)
    }

    fn create_token(&self) {
        let create = "token create --kind writer -e prod --id pipeline --no-secret";
        self.as_admin(create).exits(0);
    }

    /// Gives `start` the arguments and the environment of a job.
    fn in_job<T>(
        &self,
        branch: &str,
        line: &str,
        start: impl Fn(&[&str], &[(&str, &str)]) -> T,
    ) -> T {
        let url = format!("{}/job?branch={branch}", self.github);
        let variables = [
            ("PENNON_URL", self.node.url.as_str()),
            ("PENNON_AUDIENCE", AUDIENCE),
            ("ACTIONS_ID_TOKEN_REQUEST_URL", &url),
            ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job-secret"),
        ];
        start(&Vec::from_iter(line.split(' ')), &variables)
    }
}

#[test]
fn a_job_acts_as_its_stored_token_while_that_exists() {
    let pipeline = Pipeline::new();
    let job = |branch, line| pipeline.in_job(branch, line, run);
    let missing = "the token of workload 1 has expired, was revoked or does not exist";
    pipeline.as_admin("doctor").prints(missing);
    pipeline.create_token();
    assert!(!pipeline.as_admin("doctor").out.contains("workload"));
    job("main", "flag enable f -e prod").exits(0);
    pipeline
        .as_admin("audit -e prod --actor token/pipeline")
        .prints("token/pipeline (repo:acme/flags, run 42 by ada");
    job("main", "env create other").exits(6);
    job("fork", "flag list")
        .exits(6)
        .complains(r#"no workload matches its claims: ref = "refs/heads/fork""#);
    job("main", "flag list --audience other")
        .exits(6)
        .complains("its audience");
    pipeline.as_admin("token revoke pipeline").exits(0);
    job("main", "flag list").exits(6).complains("was revoked");
    let log = pipeline.node.process.err();
    assert!(
        log.contains("refused a JWT") && !log.contains("eyJ"),
        "{log}"
    );
}

#[test]
fn a_long_command_renews_its_jwt() {
    let pipeline = Pipeline::new();
    pipeline.create_token();
    let _status = pipeline.in_job("main", "cluster status --watch", Process::start);
    eventually("two renewals", || {
        (pipeline.issued.load(Ordering::Relaxed) >= 3).then_some(())
    });
}

#[test]
fn an_audience_matters_only_to_a_command_that_connects_without_a_token() {
    let (node, admin) = closed(&[]);
    let outside = [("PENNON_URL", &*node.url), ("PENNON_AUDIENCE", AUDIENCE)];
    run(&["flag", "list"], &outside)
        .exits(6)
        .complains("id-token: write");
    run(&["flag", "list", "--token", &admin], &outside).exits(0);
    run(&["completions", "bash"], &outside).exits(0);
}

#[test]
fn watch_connects_again_after_its_first_jwt_has_expired() {
    let mut pipeline = Pipeline::with_lifetime(6);
    pipeline.create_token();
    let mut watch = pipeline.in_job("main", "watch -e prod", Process::start);
    watch.says("connected");
    // It renews its JWT about once a second.
    eventually("the end of the first JWT", || {
        (pipeline.issued.load(Ordering::Relaxed) > 9).then_some(())
    });
    let file = pipeline.folder.path("workloads.toml");
    pipeline.node = pipeline
        .node
        .restart_with(&[("PENNON_WORKLOADS_FILE", file.to_str().unwrap())]);
    pipeline.as_admin("flag disable f -e prod").exits(0);
    pipeline.as_admin("flag create late").exits(0);
    pipeline.as_admin("flag enable late -e prod").exits(0);
    watch.says("late");
}
