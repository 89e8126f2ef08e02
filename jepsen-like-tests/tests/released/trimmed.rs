//! A history that was trimmed at level 13, which kept no values for an undo or for `apply`.

use serde_json::json;

use super::Released;

async fn open() -> Released {
    let mut released = Released::unpack("50a34f4a-trimmed");
    released.serve("data --admin-token-file token").await;
    released.await_raise().await;
    released
}

#[tokio::test]
async fn a_flag_can_be_undone_after_its_next_edit() {
    let released = open().await;
    let path = "/v1/environments/compat/policies/pay";
    let before = released.get(path).await;
    let history = released.get("/v1/audit").await;
    assert!(!history.to_string().contains("pay"), "{history}");

    released.run("flag rollout pay on=50 --env compat");
    let edit = released.get(path).await["version"].take();
    released.run(&format!("undo {edit} --yes"));
    assert_eq!(released.get(path).await["value"], before["value"]);
}

#[tokio::test]
async fn an_export_gives_a_version_to_a_file_whose_creation_is_gone() {
    let released = open().await;
    released.run("export -f files");
    let file = "files/environments/compat/segments/new.json";
    let mut segment: serde_json::Value = released.text(file).parse().unwrap();
    segment["included"] = json!(["bob"]);
    std::fs::write(released.path(file), segment.to_string()).unwrap();

    released.run("apply -f files --yes --keep --strict");
    let stored = released.get("/v1/environments/compat/segments/new").await;
    assert_eq!(stored["value"]["included"], json!(["bob"]));
}
