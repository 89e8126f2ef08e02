//! Secrets and subject keys stay private.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;

use super::Company;
use crate::support::{Folder, free_ports};

fn is_private(path: &Path) -> bool {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o077 == 0
}

#[test]
fn only_the_owner_can_read_data_backups_and_exported_events() {
    let company = Company::new();
    company.all(&[
        "backup DIR/backup",
        "events export -e prod --file DIR/events",
        "recover --data DIR/recovered --backup DIR/backup",
    ]);
    let data = company.node.data.path().join("n1");
    let own = ["backup", "events", "recovered"].map(|name| company.path(name));
    for path in own.iter().chain([&data, &data.join("state")]) {
        assert!(is_private(path), "{}", path.display());
    }
}

#[test]
fn a_token_has_no_rights_in_a_later_environment_of_the_same_name() {
    for company in [Company::new(), Company::at_the_floor()] {
        let secret = |line: &str| company.json(line)["token"].as_str().unwrap().to_owned();
        let admin = format!("--token {}", secret("token create --kind admin"));
        let [only, both] = ["-e staging", "-e staging -e prod"]
            .map(|scope| secret(&format!("token create --kind writer {scope} {admin}")));
        let by_role = "pn_writer_abcdefgh_secret".to_owned();
        let token = json!({"kind": "writer", "environments": ["*"], "roles": {"staging": "editor"},
            "sha256": pennon_evaluator::SecretHash::of(&by_role).to_string()});
        let change = json!([{"op": "put", "kind": "token", "key": "abcdefgh", "value": token}]);
        std::fs::write(company.path("change.json"), change.to_string()).unwrap();
        company.all(&[&format!("change -f DIR/change.json {admin}")]);
        for line in [
            "flag create f",
            "env delete staging --yes",
            "env create staging",
        ] {
            company.all(&[&format!("{line} {admin}")]);
        }
        let enable = |environment: &str, token: &str| {
            company.run(&format!("flag enable f -e {environment} --token {token}"))
        };
        for token in [&only, &both, &by_role] {
            enable("staging", token).exits(6);
        }
        enable("prod", &only).exits(6);
        enable("prod", &by_role).exits(6);
        enable("prod", &both).exits(0);
        company.all(&[&format!("token list {admin}")]);
    }
}

#[test]
fn a_new_token_needs_an_environment() {
    let company = Company::new();
    let admin = company.json("token create --kind admin")["token"].take();
    let token = json!({"kind": "writer", "environments": [], "sha256": "0".repeat(64)});
    let change = json!([{"op": "put", "kind": "token", "key": "abcdefgh", "value": token}]);
    std::fs::write(company.path("change.json"), change.to_string()).unwrap();
    let line = format!(
        "change -f DIR/change.json --token {}",
        admin.as_str().unwrap()
    );
    company
        .run(&line)
        .exits(1)
        .complains("needs an environment");
}

#[test]
fn beyond_loopback_a_node_and_a_relay_need_tls() {
    let folder = Folder::new();
    std::fs::write(folder.path("token"), "0123456789abcdef".repeat(4)).unwrap();
    let port = free_ports(1);
    let serve = "serve --data data --admin-token-file token";
    let api = format!(
        "{serve} --listen 0.0.0.0:{port} --advertise 127.0.0.1:{port} --peer-listen 127.0.0.1:0"
    );
    let peer = format!(
        "{serve} --listen 127.0.0.1:0 --peer-listen 0.0.0.0:{port} --peer-advertise 127.0.0.1:{port}"
    );
    let relay = format!(
        "relay --data relay --token-file token --url http://127.0.0.1:1 --listen 0.0.0.0:{port}"
    );
    for line in [&api, &peer, &relay] {
        folder.run(line).exits(2).complains("PENNON_PLAINTEXT");
    }
    folder
        .start(&api, &[("PENNON_PLAINTEXT", "true")])
        .says("is ready");
}

#[test]
fn a_token_without_environments_reads_nothing() {
    let company = Company::new();
    let secret = |line: &str| company.json(line)["token"].as_str().unwrap().to_owned();
    let admin = secret("token create --kind admin");
    let writer = secret(&format!(
        "token create --kind writer -e staging --token {admin}"
    ));
    company.all(&[&format!("env delete staging --yes --token {admin}")]);
    for line in ["flag list", "audit", "flag create f"] {
        company
            .run(&format!("{line} --token {writer}"))
            .exits(6)
            .complains("were deleted");
    }
}
