//! Environments that are copied and deleted as a whole.

use pennon_client::{BlockingClient, Client, Subject};

use crate::support::{Folder, Single};

const DELETE: &str = "env delete pr-17 --with-policies --yes";

fn with_copy() -> Single {
    let node = Single::with_flag();
    node.run_with(
        "segment put beta -e prod --value",
        &[r#"{"included": ["ada"]}"#],
    )
    .exits(0);
    node.run("flag create half").exits(0);
    node.run("flag rollout half on=50 off=50 -e prod").exits(0);
    node.run("flag enable half -e prod").exits(0);
    node.run("env create pr-17 --from prod --yes").exits(0);
    node
}

fn connect(node: &Single, environment: &str) -> BlockingClient {
    Client::builder([&node.url])
        .environment(environment)
        .connect_blocking()
        .unwrap()
}

#[test]
fn a_copy_serves_the_same_and_its_deletion_names_what_is_lost() {
    let node = with_copy();
    node.run("segment get beta -e pr-17").prints("ada");
    let clients = ["prod", "pr-17"].map(|environment| connect(&node, environment));
    for flag in ["half", "web/new:ui"] {
        let [source, copy] = clients.each_ref().map(|client| {
            let subjects =
                (0..100).map(|n| Subject::new(n.to_string()).with("country", ["DE", "US"][n % 2]));
            Vec::from_iter(subjects.map(|subject| client.is_enabled(flag, &subject)))
        });
        assert_eq!(source, copy);
        assert!(copy.contains(&true) && copy.contains(&false));
    }
    node.run("env create pr-17 --from prod --yes")
        .complains("already exists");

    node.run("metric create purchase --kind conversion")
        .exits(0);
    // Dropping the client sends the outcome.
    connect(&node, "pr-17").track("purchase", &Subject::new("ada"), None);
    node.run(DELETE)
        .exits(0)
        .complains("still has clients")
        .complains("events (1 stored)");
    assert!(!node.run("env list").out.contains("pr-17"));
    node.run("policy get half -e prod").exits(0);
}

#[test]
fn a_deleted_environment_leaves_no_pending_change_or_file() {
    let node = with_copy();
    let folder = Folder::new();
    let export = format!("export -f flags --url {}", node.url);
    node.run(r#"retention put pr-17 --value {"days":3}"#)
        .exits(0);
    folder.run(&export).exits(0);
    for line in [
        "flag disable half",
        "flag enable half --at +1h",
        "rollout start web/new:ui --steps 10,100 --every 1d",
    ] {
        node.run(&format!("{line} -e pr-17")).exits(0);
    }
    node.run("env delete pr-17").complains("--with-policies");
    node.run(DELETE).exits(0);
    let pending = node.run("pending list -o json").exits(0).json();
    assert!(
        pending["items"]
            .as_array()
            .unwrap()
            .iter()
            .all(|one| one["value"]["state"] == "lapsed"),
        "{pending}"
    );
    folder.run(&export).exits(0);
    for path in ["flags/environments/pr-17", "flags/retentions/pr-17.json"] {
        assert!(!folder.path(path).exists(), "{path}");
    }
}

#[test]
fn safeguards_stop_the_deletion() {
    for (safeguard, complaint) in [
        ("env edit pr-17 --protected true", "protected"),
        ("env edit pr-17 --require-approval true", "approval"),
    ] {
        let node = with_copy();
        node.run(safeguard).exits(0);
        let said = node.run(DELETE);
        let text = said.out + &said.err;
        assert!(text.contains(complaint), "{text}");
        node.run("policy get half -e pr-17").exits(0);
    }
}
