//! The data of 0.1.0 opens directly, without passing through a later release.

use jepsen_like_tests::http1::Call;
use pennon_client::Subject;
use serde_json::Value;

use super::{DEADLINE, Released};

pub(super) const COMMIT: &str = "51d35dc";

async fn assert_items(released: &Released, path: &str, file: &str) {
    let anonymous = Call::get(path).to(&released.address, DEADLINE).await;
    assert_eq!(anonymous.unwrap().status, 401);
    let recorded: Value = serde_json::from_str(&released.text(file)).unwrap();
    assert!(recorded["items"].as_array().unwrap().len() > 10);
    let served = released.send("token", Call::get(path)).await.json();
    // Exposure cursors name the start of the node that issued them.
    let [served, recorded] = [served, recorded].map(|mut page| {
        for item in page["items"].as_array_mut().unwrap() {
            item["cursor"] = Value::Null;
        }
        page["items"].take()
    });
    assert_eq!(served, recorded);
}

async fn assert_assignments(released: &Released, cache: &str) {
    let client = released.client(cache).await;
    let on = |n| u8::from(client.is_enabled("split", &Subject::new(format!("user-{n}"))));
    let assignments: String = (0..20).map(|n| on(n).to_string()).collect();
    assert_eq!(
        released.text("assignments").rsplit(' ').next(),
        Some(&*assignments)
    );
}

async fn assert_whole(released: &Released) {
    assert_items(released, "/v1/audit", "audit.json").await;
    let exposures = "/v1/environments/compat/exposures";
    assert_items(released, exposures, "exposures.json").await;
    released.run("diff -f export");
    assert_assignments(released, "new-cache").await;
    released.assert_self_check_passes().await;
}

#[tokio::test]
async fn its_data_directory_opens_with_tokens_history_and_exposures() {
    let mut released = Released::unpack(COMMIT);
    released.serve("data").await;
    assert_whole(&released).await;
    released.run("diff --prune -f export");
}

#[tokio::test]
async fn its_snapshot_and_log_give_the_same_without_the_history_database() {
    let mut released = Released::unpack(COMMIT);
    std::fs::remove_dir_all(released.path("data/state")).unwrap();
    released.serve("data").await;
    assert_whole(&released).await;
    released.run("diff --prune -f export");
}

#[tokio::test]
async fn its_data_directory_recovers_a_cluster_with_its_exposures() {
    let mut released = Released::unpack(COMMIT);
    released.run("recover --survivor data --data recovered");
    released.serve("recovered").await;
    assert_whole(&released).await;
}

#[tokio::test]
async fn its_backup_recovers_a_cluster() {
    let mut released = Released::unpack(COMMIT);
    released.run("recover --backup backup --data recovered");
    released.serve("recovered").await;
    assert_items(&released, "/v1/audit", "audit.json").await;
    released.run("diff -f export");
    assert_assignments(&released, "new-cache").await;
    released.assert_self_check_passes().await;
}

#[tokio::test]
async fn its_backup_and_its_export_fill_an_empty_cluster() {
    for command in ["restore backup --yes", "apply -f export --yes"] {
        let mut released = Released::unpack(COMMIT);
        released.serve("empty").await;
        released.run(command);
        released.run("diff -f export");
        assert_assignments(&released, "new-cache").await;
    }
}

#[tokio::test]
async fn its_client_cache_serves_without_a_node() {
    assert_assignments(&Released::unpack(COMMIT), "cache").await;
}
